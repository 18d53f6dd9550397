//! Fetches what the core has to know about the account to [judge] a plan.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use cdkd_aws::clients::{alarms, reviewer};
use cdkd_aws::references::View;
use cdkd_aws::store::catalog::RegionReferences;
use cdkd_aws::{Invocation, settings};
use cdkd_core::name::RecordKey;
use cdkd_core::provider::single_resource_stack;
use cdkd_core::references::scan::Scan;
use cdkd_core::run::guards::alarms::AlarmProblem;
use cdkd_core::run::guards::rules::review_request;
use cdkd_core::run::plan::{
    DoomedResource, ExternalState, Paths, Prediction, RunPlan, SharedWithCloudFormation, Timing, UpdateReads,
    Verdict, judge,
};
use cdkd_core::state::Record;
use cdkd_core::state::lock::Lock;
use cdkd_core::{Error, Kind, Result};

use crate::hotfixes::{self, FoundHotfixes};
use crate::predictions::predict;
use crate::{each, lost_sources, read};

/// Owns what was read of the account, which an [`ExternalState`] borrows.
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

/// Returns all that speaks against a plan.
pub(crate) async fn verdict(
    invocation: &Invocation,
    view: &View<'_>,
    plan: &RunPlan<'_>,
    timing: Timing,
) -> Result<Verdict> {
    let survey = Box::pin(Survey::take(invocation, view, plan, timing)).await?;
    Ok(Box::pin(survey.judge(invocation, plan)).await)
}

impl<'v> Survey<'v> {
    pub async fn take(
        invocation: &Invocation,
        view: &'v View<'_>,
        plan: &RunPlan<'_>,
        timing: Timing,
    ) -> Result<Self> {
        Box::pin(lost_sources::refuse(invocation, plan)).await?;

        let required = plan.required_reads(timing);
        let mut survey = Self::default();

        let cloudformation = &invocation.cloudformation;
        let answers =
            each(&required.handed_over, |key| cloudformation.has_resources(&key.region, key.stack.as_str()))
                .await;
        for (key, is_imported) in required.handed_over.iter().zip(Error::collect(answers)?) {
            if !is_imported {
                survey.not_imported.push(key.clone());
            }
        }

        if required.locks {
            survey.locks = view.locks().await?;
        }
        if required.all_records {
            survey.regions = view.all_extracts().await?;
        } else {
            for region in &required.regions {
                survey.regions.push(view.extracts_of(region).await?);
            }
        }

        if required.locks {
            for region in plan.stacks.iter().map(|stack| &stack.key().region).collect::<BTreeSet<_>>() {
                survey.regions.push(view.missing_extracts(region).await?);
            }
        }

        for (key, exports) in required.proxied {
            let importers = lasting(invocation.cloudformation.importers(&key, exports).await)?;
            survey.importers.insert(key, importers);
        }

        for key in required.partners {
            let found = read::records_with(invocation, &key, Vec::new()).await?;
            survey.partners.extend(found.root.map(|record| (key, record)));
        }

        let producers = Vec::from_iter(required.producers);
        let found = each(&producers, |key| read::records_and_paths(invocation, key, Vec::new())).await;
        // If a producer cannot be read, the plan shows its ids as they are.
        for (records, paths) in found.into_iter().flatten() {
            survey.producers.extend(records.root.map(|record| (record, paths)));
        }

        let doomed = Vec::from_iter(required.doomed);
        let answers = each(&doomed, |(key, resources)| in_cloudformation(invocation, key, resources)).await;
        for ((key, _), answer) in doomed.iter().zip(answers) {
            // Without the permission to ask, cdkd acts as if there were no CloudFormation.
            if let Ok(Some(resource)) = lasting(answer)? {
                survey.in_cloudformation.insert(key.clone(), resource);
            }
        }

        if required.predictions {
            survey.predictions = predict(invocation, plan).await;
        }
        if required.updates != UpdateReads::Nothing {
            survey.hotfixes = Box::pin(hotfixes::find(invocation, plan, required.updates)).await;
        }
        if let Some(triggers) = &plan.guards.triggers {
            survey.alarm = lasting(alarms::first_problem(invocation, triggers, None).await)?.transpose();
        }
        Ok(survey)
    }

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

    /// Says that some of the resources to update could not be read.
    pub fn notice_of_failed_reads(&self) -> Option<String> {
        self.hotfixes.notice.clone()
    }

    /// Judges the plan, with the response of the review function if that has a say.
    pub async fn judge(&self, invocation: &Invocation, plan: &RunPlan<'_>) -> Verdict {
        let mut external = self.external_state();
        let verdict = judge(plan, &external);
        let Some(function) = &verdict.reviewer else { return verdict };
        let config = plan.config;
        let event = review_request(&config.run, config.action(), config.claims(), &plan.views(&external));
        external.review = Some(reviewer::ask(invocation, function, &event).await);
        judge(plan, &external)
    }
}

/// Returns one of the resources that CloudFormation has. It may have imported a store into any stack. It has other resources only after a
/// release or an adoption that was interrupted.
async fn in_cloudformation(
    invocation: &Invocation,
    key: &RecordKey,
    resources: &[DoomedResource],
) -> Result<Option<SharedWithCloudFormation>> {
    let cloudformation = &invocation.cloudformation;
    let has_namesake = cloudformation.has_resources(&key.region, key.stack.as_str()).await?;

    for resource in resources.iter().filter(|resource| has_namesake || resource.is_store) {
        let owner = cloudformation.owner(&key.region, &resource.type_name, &resource.physical_id).await?;

        // A single-resource stack is how cdkd itself manages the resource.
        if let Some(owner) = owner.filter(|owner| !single_resource_stack::is_name(&owner.as_str().into())) {
            return Ok(Some(SharedWithCloudFormation { physical_id: resource.physical_id.clone(), owner }));
        }
    }
    Ok(None)
}

/// Fails with an error that may pass, so that the step is tried again. Any other is an answer, which the verdict reports.
fn lasting<T>(answer: Result<T>) -> Result<Result<T>> {
    match answer {
        Err(error) if error.kind() == Kind::Retryable => Err(error),
        answer => Ok(answer),
    }
}
