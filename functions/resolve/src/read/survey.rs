//! Reads the facts about the account that the core needs to [judge](cdkd_core::run::plan::judge()) a plan, that is, to
//! find all reasons to refuse it. Examples are who imports an export that the plan removes, and whether an alarm is
//! already firing. The plan says which facts it needs, so a simple deploy reads almost nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use cdkd_aws::clients::{alarms, reviewer};
use cdkd_aws::references::View;
use cdkd_aws::settings;
use cdkd_aws::store::catalog::RegionReferences;
use cdkd_core::name::RecordKey;
use cdkd_core::provider::single_resource_stack;
use cdkd_core::references::scan::Scan;
use cdkd_core::run::guards::alarms::AlarmProblem;
use cdkd_core::run::plan::{
    DoomedResource, ExternalState, Paths, Prediction, RunPlan, SharedWithCloudFormation, Timing, UpdateReads,
};
use cdkd_core::run::steps::resolve::fixed_names::{names_to_check, predict};
use cdkd_core::state::Record;
use cdkd_core::state::lock::Lock;
use cdkd_core::{Error, Kind, Result};
use serde_json::Value;

use super::Reader;
use super::hotfixes::FoundHotfixes;
use crate::each;

/// The facts that were read. The core borrows them as an [`ExternalState`], which documents each field.
#[derive(Default)]
pub(crate) struct Survey<'v> {
    regions: Vec<Rc<RegionReferences>>,
    locks: Vec<(&'v RecordKey, Result<&'v Lock, &'v Error>)>,
    importers: BTreeMap<RecordKey, Result<Scan>>,
    partners: BTreeMap<RecordKey, Record>,
    producers: Vec<(Record, Paths)>,
    in_cloudformation: BTreeMap<RecordKey, SharedWithCloudFormation>,
    predictions: Vec<Prediction>,
    hotfixes: FoundHotfixes,
    not_imported: Vec<RecordKey>,
    alarm: Option<Result<AlarmProblem>>,
}

impl Survey<'_> {
    pub fn external_state(&self) -> ExternalState<'_> {
        ExternalState {
            records: self.regions.iter().flat_map(|region| region.iter()).collect(),
            locks: self.locks.clone(),
            importers: self.importers.clone(),
            partners: self.partners.clone(),
            producers: &self.producers,
            in_cloudformation: self.in_cloudformation.clone(),
            predictions: &self.predictions,
            hotfixes: self.hotfixes.by_stack.clone(),
            not_imported: &self.not_imported,
            alarm: self.alarm.clone(),
            review: None,
            now: settings::now(),
        }
    }

    /// Returns a notice if some of the resources to update could not be read.
    pub fn notice_of_failed_reads(&self) -> Option<String> {
        self.hotfixes.notice.clone()
    }
}

impl Reader {
    /// Reads all that the plan [requires](RunPlan::required_reads) for its verdict.
    pub async fn survey<'v>(
        &self,
        view: &'v View<'_>,
        plan: &RunPlan<'_>,
        timing: Timing,
    ) -> Result<Survey<'v>> {
        // A resource that the plan creates may really be moving from a stack whose state record is lost.
        Box::pin(self.refuse_lost_sources(plan)).await?;

        let required = plan.required_reads(timing);
        let mut survey = Survey::default();

        // A stack that is handed over to CloudFormation must have been imported there.
        let cloudformation = &self.invocation.cloudformation;
        let are_imported =
            each(&required.handed_over, |key| cloudformation.has_resources(&key.region, key.stack.as_str()))
                .await;
        for (key, is_imported) in required.handed_over.iter().zip(Error::collect(are_imported)?) {
            if !is_imported {
                survey.not_imported.push(key.clone());
            }
        }

        if required.locks {
            survey.locks = view.locks().await?;
        }
        // The locks have to be read before the records. An extract is what a record says about imports and exports.
        if required.all_records {
            survey.regions = view.all_extracts().await?;
        } else {
            for region in &required.regions {
                survey.regions.push(view.extracts_of(region).await?);
            }
        }

        if required.locks {
            // A stack whose record somebody has deleted is still deployed, so the imports of its last record count too.
            for region in plan.stacks.iter().map(|stack| &stack.key().region).collect::<BTreeSet<_>>() {
                survey.regions.push(view.missing_extracts(region).await?);
            }
        }

        // Find the CloudFormation stacks that import the exports.
        for (key, exports) in required.proxied {
            let importers =
                propagate_if_retryable(self.invocation.cloudformation.importers(&key, exports).await)?;
            survey.importers.insert(key, importers);
        }

        // Partners are stacks outside the run with which a resource move is unfinished.
        for key in required.partners {
            let partner_records = self.records_with(&key, Vec::new()).await?;
            survey.partners.extend(partner_records.root.map(|record| (key, record)));
        }

        let producers = Vec::from_iter(required.producers);
        let producer_reads = each(&producers, |key| self.records_and_paths(key, Vec::new())).await;
        // If a producer cannot be read, the plan shows its ids as they are.
        for (records, paths) in producer_reads.into_iter().flatten() {
            survey.producers.extend(records.root.map(|record| (record, paths)));
        }

        // The plan must not delete resources that CloudFormation manages too.
        let to_delete = Vec::from_iter(required.doomed);
        let answers =
            each(&to_delete, |(key, resources)| self.first_owned_by_cloudformation(key, resources)).await;
        for ((key, _), answer) in to_delete.iter().zip(answers) {
            // Without the permission to ask, cdkd acts as if there were no CloudFormation.
            if let Ok(Some(resource)) = propagate_if_retryable(answer)? {
                survey.in_cloudformation.insert(key.clone(), resource);
            }
        }

        // Predict which creates would fail because their names are taken.
        if required.predictions {
            let all_names = names_to_check(plan, &self.settings().account);
            for (deployment, names) in plan.deployments().zip(all_names) {
                let taken = self.taken_names(deployment.stack.key(), &names).await;
                survey.predictions.push(predict(deployment, taken));
            }
        }

        // Find the changes made by hand that the updates would overwrite.
        if required.updates != UpdateReads::Nothing {
            survey.hotfixes = Box::pin(self.hotfixes(plan, required.updates)).await;
        }
        if let Some(triggers) = &plan.guards.triggers {
            survey.alarm =
                propagate_if_retryable(alarms::first_problem(&self.invocation, triggers, None).await)?
                    .transpose();
        }
        Ok(survey)
    }

    /// Asks the review function of the installation about a plan.
    pub async fn review(&self, function: &str, event: &Value) -> Result<Value, String> {
        reviewer::ask(&self.invocation, function, event).await
    }

    /// Returns the first of the resources that a CloudFormation stack owns. A data store may have been imported into
    /// any stack. Other resources are checked only if CloudFormation has a stack of the same name, as after an
    /// interrupted release or adoption.
    async fn first_owned_by_cloudformation(
        &self,
        key: &RecordKey,
        resources: &[DoomedResource],
    ) -> Result<Option<SharedWithCloudFormation>> {
        let cloudformation = &self.invocation.cloudformation;
        let has_namesake = cloudformation.has_resources(&key.region, key.stack.as_str()).await?;

        for resource in resources.iter().filter(|resource| has_namesake || resource.is_store) {
            let owner = cloudformation.owner(&key.region, &resource.type_name, &resource.physical_id).await?;

            // A single-resource stack is how cdkd itself manages the resource.
            if let Some(owner) = owner.filter(|owner| !single_resource_stack::is_name(&owner.as_str().into()))
            {
                return Ok(Some(SharedWithCloudFormation {
                    physical_id: resource.physical_id.clone(),
                    owner,
                }));
            }
        }
        Ok(None)
    }
}

/// Returns a retryable error as the outer error, so that the step is retried. Any other error stays in the inner
/// result, for the core to report.
fn propagate_if_retryable<T>(answer: Result<T>) -> Result<Result<T>> {
    match answer {
        Err(error) if error.kind() == Kind::Retryable => Err(error),
        answer => Ok(answer),
    }
}
