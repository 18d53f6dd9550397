//! Reads the live resources of one stack, and compares them with the stack's state record. `check` uses the result for
//! the report, and `accept` to update the record. The modules `code`, `rotation` and `versions` add the comparisons of
//! Lambda code, of secrets, and of the settings of Lambda versions.

use std::time::Duration;

use cdkd_aws::providers::live::LiveResources;
use cdkd_aws::providers::schedules::Schedule;
use cdkd_aws::secrets::SecretReader;
use cdkd_aws::store::other_stacks::OtherStacks;
use cdkd_aws::system;
use cdkd_aws::tasks::concurrently;
use cdkd_core::drift::aliases::treat_manual_moves_as_drift;
use cdkd_core::drift::not_compared::NotCompared;
use cdkd_core::drift::observations::DriftBaseline;
use cdkd_core::drift::secrets::{StackSecrets, secrets_of};
use cdkd_core::stack_plan::changes::kept_values::kept_in_model;
use cdkd_core::stack_plan::changes::snapshots::published_function;
use cdkd_core::stack_plan::live::compare::{Differences, compare};
use cdkd_core::stack_plan::live::owners::{
    has_difference_in_resource_list, list_item_resources, remove_foreign_list_items, with_lists_of_others,
};
use cdkd_core::stack_plan::live::resource::Resource;
use cdkd_core::state::{Record, ResourceState};
use cdkd_core::timestamp::Timestamp;
use cdkd_core::{Result, direct_calls, schema};
use serde_json::Value;

use crate::check::Checker;
use crate::findings::{Findings, ReadOutcome, unreadable};

/// How many resources of a stack are read at the same time.
const MAX_CONCURRENT_READS: usize = 32;
/// How long to wait before a resource counts as deleted.
const RECHECK_DELAY: Duration = Duration::from_secs(2);

/// One pass over the resources of a stack and of its nested stacks.
///
/// [`Self::begin`] prepares the pass, and [`Self::read_and_compare_all`] carries it out. A *model* is a resource's properties as
/// AWS returns them.
pub(crate) struct StackReading<'r> {
    pub checker: &'r Checker<'r>,
    pub record: &'r Record,
    /// What AWS had at an earlier check. The comparison uses it besides the recorded properties.
    pub baseline: &'r DriftBaseline,
    /// Masks the secrets in everything that is read. It also knows the values that the secrets had before a rotation.
    pub secrets: StackSecrets,
    /// Reads the current values of the secrets. Unlike `secrets`, it serves the comparison: `rotation` uses it to find
    /// the properties that still have an old value.
    pub current_secrets: SecretReader,
    /// The deadline for downloading assets, so that large ones leave time for the rest of the check.
    pub downloads_until: Timestamp,
    /// The stack's resources that AWS may also show inside another resource, such as an ingress rule inside its
    /// security group.
    own_list_items: Vec<Resource>,
}

/// A Lambda version, with the function from which it was published.
pub(crate) struct PublishedVersion<'v> {
    pub version: &'v Resource,
    pub function: &'v Resource,
    pub function_state: &'v ResourceState,
    /// This is `None` if the function is deleted or could not be read.
    pub function_findings: Option<&'v Findings>,
}

impl<'v> PublishedVersion<'v> {
    /// Returns `None` unless `version` is a Lambda version whose function is among `resources`, and has not changed on
    /// record since the version was published. `outcomes` has the result for each of `resources`.
    fn find(
        record: &'v Record,
        version: &'v Resource,
        resources: &'v [Resource],
        outcomes: &'v [ReadOutcome],
    ) -> Option<Self> {
        let (address, function_state) = published_function(record, &version.address)?;
        let (function, function_outcome) =
            resources.iter().zip(outcomes).find(|(resource, _)| resource.address == *address)?;

        let function_findings = match function_outcome {
            ReadOutcome::Exists(findings) => Some(&**findings),
            ReadOutcome::Deleted | ReadOutcome::NotCompared(_) => None,
        };
        Some(Self { version, function, function_state, function_findings })
    }
}

impl<'r> StackReading<'r> {
    /// Prepares the pass by reading the stack's secrets.
    pub async fn begin(checker: &'r Checker<'r>, record: &'r Record, baseline: &'r DriftBaseline) -> Self {
        let invocation = checker.invocation;
        let region = &checker.key.region;
        let no_generated_secrets = &[];
        let secret_read =
            checker.secret_values.read_all(&secrets_of(record), region, no_generated_secrets).await;
        // The redactor can mask a secret only if it knows the value. So it is not used if the read has failed, or if a
        // secret is `lost`, such as a deleted one. Without a redactor, `StackSecrets` hides every text that is not in
        // the record.
        let redactor = match secret_read {
            Ok(values) if values.lost.is_empty() => Some(values.redactor),
            _ => None,
        };

        Self {
            checker,
            record,
            baseline,
            secrets: StackSecrets::new(record, redactor),
            current_secrets: SecretReader::new(invocation, checker.run, region, record),
            downloads_until: system::now() + invocation.time_left(Duration::ZERO) / 3,
            own_list_items: list_item_resources(record),
        }
    }

    /// Returns what AWS has for each of the resources, in their order.
    pub async fn read_and_compare_all(
        &self,
        resources: &[Resource],
        other_stacks: &OtherStacks<'_>,
    ) -> Vec<ReadOutcome> {
        let reads = resources.iter().map(|resource| async move {
            let outcome = self.read_and_compare(resource, other_stacks).await;
            outcome.unwrap_or_else(|error| ReadOutcome::NotCompared(unreadable(resource, &error)))
        });
        let mut outcomes = concurrently(MAX_CONCURRENT_READS, reads).await;

        // A Lambda version is compared after its function, because the comparison needs the function's findings.
        self.compare_versions(resources, &mut outcomes).await;
        outcomes
    }

    /// Compares the secrets, the code and the settings of each Lambda version, and adds the results to its outcome.
    async fn compare_versions(&self, resources: &[Resource], outcomes: &mut [ReadOutcome]) {
        let versions = self.published_versions(resources, outcomes);
        let reads = versions
            .iter()
            .map(|version| async move { self.compare_secrets_of_version(version.as_ref()?).await });
        let secret_findings = concurrently(MAX_CONCURRENT_READS, reads).await;
        let reads = versions
            .iter()
            .map(|version| async move { self.compare_code_of_version(version.as_ref()?).await });
        let code_findings = concurrently(MAX_CONCURRENT_READS, reads).await;
        let reads = versions
            .iter()
            .map(|version| async move { self.compare_settings_of_version(version.as_ref()?).await });
        let setting_findings = concurrently(MAX_CONCURRENT_READS, reads).await;

        // `versions` borrows `outcomes`, so the findings are added only after all three comparisons.
        add_to_outcomes(outcomes, secret_findings);
        add_to_outcomes(outcomes, code_findings);
        add_to_outcomes(outcomes, setting_findings);
    }

    /// Returns the result of `PublishedVersion::find` for each resource.
    fn published_versions<'v>(
        &'v self,
        resources: &'v [Resource],
        outcomes: &'v [ReadOutcome],
    ) -> Vec<Option<PublishedVersion<'v>>> {
        resources
            .iter()
            .map(|resource| PublishedVersion::find(self.record, resource, resources, outcomes))
            .collect()
    }

    /// Reads one resource, and compares it with the record.
    async fn read_and_compare(
        &self,
        resource: &Resource,
        other_stacks: &OtherStacks<'_>,
    ) -> Result<ReadOutcome> {
        let state = self.record.view(&resource.address);
        let schedule = state.and_then(Schedule::from_state);
        let mut live_model = self.read_live_model(resource, schedule.as_ref()).await?;
        if live_model.is_none() {
            // Cloud Control may not find a new resource at once.
            system::sleep(RECHECK_DELAY).await;
            live_model = self.read_live_model(resource, schedule.as_ref()).await?;
        }

        let Some(mut model) = live_model else { return Ok(ReadOutcome::Deleted) };
        if direct_calls::lacks_cloud_control(&resource.type_name) {
            let reason = "AWS only reports that it exists";
            return Ok(ReadOutcome::NotCompared(NotCompared::new(
                resource.name(),
                resource.type_name.clone(),
                reason,
            )));
        }

        // A list item that is a resource of its own is not drift. For example, AWS shows an `AWS::IAM::Policy` among
        // the policies of its role. The first comparison leaves out the items that this stack manages. If such a list
        // still differs, another stack may manage the item, and only then are the records of all stacks read.
        let mut differences = self.compare_without_list_items(resource, &mut model, &self.own_list_items);
        if has_difference_in_resource_list(&resource.type_name, &differences.deployed) {
            differences = self.compare_without_list_items(resource, &mut model, other_stacks.listed().await?);
        }

        // Changes to the traffic of a Lambda alias are drift, unless CodeDeploy may have made them.
        treat_manual_moves_as_drift(self.record, &resource.address, &mut differences);
        self.secrets.hide_in_differences(&mut differences);

        // The model keeps its plaintexts until `compare_secrets` has compared them, and is masked afterwards.
        let mut findings = Findings { model, differences, ..Findings::default() };
        if let Some(state) = state {
            findings.kept = kept_in_model(state, &findings.model);
            self.compare_secrets(resource, state, &mut findings).await;
            self.compare_code(resource, state, &mut findings).await;
        }
        self.secrets.hide(&mut findings.model);
        Ok(ReadOutcome::Exists(Box::new(findings)))
    }

    /// Removes from `model` the items that the resources `list_items` manage, and compares the rest with the record.
    fn compare_without_list_items(
        &self,
        resource: &Resource,
        model: &mut Value,
        list_items: &[Resource],
    ) -> Differences {
        let schema = schema::lookup(&resource.type_name).unwrap_or_default();
        let baseline_model = self.baseline.model_of(resource);
        remove_foreign_list_items(resource, model, list_items);
        // The comparison ignores properties that the template does not set. For example, a security group may get all
        // its ingress rules from separate resources. `with_lists_of_others` then expects an empty list of rules, so
        // that a rule which was added by hand still shows.
        let with_all_lists = with_lists_of_others(resource, list_items);
        // The baseline serves twice. `expected` takes the values of accepted properties from it, and `compare` uses it
        // to find changes of values that the template does not set.
        let expected = with_all_lists.expected(baseline_model);
        compare(&schema, &expected, baseline_model, model)
    }

    /// Reads a resource from AWS. Returns `None` if it does not exist. `schedule` is set for an EventBridge
    /// Scheduler schedule that Cloud Control cannot find.
    async fn read_live_model(
        &self,
        resource: &Resource,
        schedule: Option<&Schedule>,
    ) -> Result<Option<Value>> {
        let Checker { invocation, key, rates, .. } = self.checker;
        let region = &key.region;
        let cloud = invocation.aws.cloud_control.for_region(region);
        let services = invocation.aws.own_service_apis();
        let live =
            LiveResources { cloud: &cloud, services: &services, account: self.checker.account(), region };

        live.read_at_rate(invocation, rates, resource, schedule).await
    }
}

/// Adds the findings about Lambda versions to their outcomes. Both lists have one entry for each resource.
fn add_to_outcomes(outcomes: &mut [ReadOutcome], findings_by_resource: Vec<Option<Findings>>) {
    for (outcome, version_findings) in outcomes.iter_mut().zip(findings_by_resource) {
        if let (ReadOutcome::Exists(findings), Some(version_findings)) = (outcome, version_findings) {
            findings.add_version_findings(version_findings);
        }
    }
}
