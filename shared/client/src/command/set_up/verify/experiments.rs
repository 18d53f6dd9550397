//! The *experiments* of `verify`: short scenarios that each test one assumption that cdkd makes about real AWS.
//!
//! Unlike the sample apps, an experiment has a small template in `experiments.json` and its own steps. [`Experiment::about`] says what each
//! one checks, and [`Workbench`] deploys and removes its stacks. Strings such as `Setting` (an SSM parameter) and `Closed` (a security
//! group) are logical ids in these templates.

use std::time::Instant;

use cdkd_client::{Error, Machine, Result};
use cdkd_core::Code;
use cdkd_http::Failure;
use serde_json::{Value, json};

use super::release::release_repository;
use super::workbench::{PAUSE, Workbench, expect, expect_error};

/// For each experiment, this has two fields. `template` is deployed first. `later` has the resources that a later step
/// adds or changes, or for the experiment `literals` the resources of a second stack.
const TEMPLATES: &str = include_str!("experiments.json");

#[derive(Clone, Copy)]
pub enum Experiment {
    Literals,
    Handover,
    Cancel,
    Restore,
    Closed,
    Kept,
    Deletes,
    Release,
}

impl Experiment {
    pub const ALL: [Self; 8] = [
        Self::Literals,
        Self::Handover,
        Self::Cancel,
        Self::Restore,
        Self::Closed,
        Self::Kept,
        Self::Deletes,
        Self::Release,
    ];

    pub const fn name(self) -> &'static str {
        match self {
            Self::Literals => "literals",
            Self::Handover => "handover",
            Self::Cancel => "cancel",
            Self::Restore => "restore",
            Self::Closed => "closed",
            Self::Kept => "kept",
            Self::Deletes => "deletes",
            Self::Release => "release",
        }
    }

    pub const fn about(self) -> &'static str {
        match self {
            Self::Literals => "checks that CloudFormation lets an export in use become a literal value",
            Self::Handover => "a custom resource is adopted, updated and released without a second create",
            Self::Cancel => "a hanging deploy is cancelled during a slow update, and rolled back",
            Self::Restore => "the state file of a sample stack is deleted and restored",
            Self::Closed => "a security group without outbound access stays closed after a rollback",
            Self::Kept => "a rollback restores the path of a health check, which AWS would keep",
            Self::Deletes => "checks that a temporary CloudFormation stack can pass options to a delete",
            Self::Release => {
                "an ECR repository returns to CloudFormation, and keeps a policy that the app lacks"
            }
        }
    }

    pub fn stack(self, prefix: &str) -> String {
        format!("{prefix}-{}", self.name())
    }

    pub fn resource_count(self) -> usize {
        self.changed_template()["Resources"].as_object().map_or(0, serde_json::Map::len)
    }

    /// Returns the field `template` or `later` of this experiment.
    fn json_field(self, name: &str) -> Value {
        TEMPLATES.parse::<Value>().unwrap_or_default()[self.name()][name].take()
    }

    /// Returns the template with the resources of `later` applied.
    fn changed_template(self) -> Value {
        let mut template = self.json_field("template");
        for (logical_id, resource) in self.json_field("later").as_object().into_iter().flatten() {
            template["Resources"][logical_id] = resource.clone();
        }
        template
    }

    /// Deploys the first template, with CloudFormation if the experiment adopts it, and then runs the experiment's own steps.
    pub async fn run_steps(self, bench: &mut Workbench<'_>) -> Result<()> {
        let template = self.json_field("template");
        let begins_with_adoption = matches!(self, Self::Literals | Self::Handover);
        if begins_with_adoption {
            bench.create_in_cloudformation(bench.name(), &template).await?;
        } else {
            bench.time("deploy", Box::pin(bench.deploy(&template))).await?;
        }

        match self {
            Self::Literals => adopt_producer(bench, &self.json_field("later")).await,
            Self::Handover => Box::pin(adopt_and_release(bench, template)).await,
            Self::Cancel => cancel_hanging_deploy(bench, &self.changed_template()).await,
            Self::Restore => delete_and_restore_record(bench, &template).await,
            Self::Closed => undo_outbound_rule(bench, &self.changed_template()).await,
            Self::Kept => undo_kept_property(bench, &self.changed_template()).await,
            Self::Deletes => delete_with_option(bench).await,
            Self::Release => Box::pin(release_repository(bench)).await,
        }
    }
}

/// Adopts a stack whose export another CloudFormation stack imports.
///
/// The export is the ARN of a queue, written as `Fn::GetAtt`. The adoption leaves a *proxy stack* in CloudFormation,
/// which has the same ARN as a literal string. No AWS documentation promises that this is allowed for an export in use.
///
/// A stack needs at least one resource, so `consumer_resources` gives the consumer a wait condition handle.
async fn adopt_producer(bench: &mut Workbench<'_>, consumer_resources: &Value) -> Result<()> {
    // The consumer holds its import in an output, as a proxy stack does.
    let consumer = json!({
        "Resources": consumer_resources,
        "Outputs": { "Imported": { "Value": { "Fn::ImportValue": bench.name() } } },
    });
    bench.create_in_cloudformation(format!("{}-Consumer", bench.name()), &consumer).await?;

    bench.run(Machine::Deploy, json!({ "adopt": true })).await?;
    // The consumer still imports the export from the proxy stack, so cdkd has to refuse the destroy.
    expect_error(bench.run(Machine::Destroy, json!({})).await, Code::StackHasActiveImportsError)
}

/// Adopts, updates and releases a custom resource. Each call of its handler returns a new random value, which is stored
/// in the SSM parameter `Setting`. So the parameter changes exactly if the handler was called.
async fn adopt_and_release(bench: &Workbench<'_>, mut template: Value) -> Result<()> {
    let Workbench { client, key, .. } = bench;
    bench.run(Machine::Deploy, json!({ "adopt": true })).await?;
    let value_after_adoption = bench.live_properties("Setting").await?["Value"].take();

    // The handler ignores the property `Round`, which only causes an update.
    template["Resources"]["Custom"]["Properties"]["Round"] = json!("2");
    bench.time("change", Box::pin(bench.deploy(&template))).await?;
    let value_after_update = bench.live_properties("Setting").await?["Value"].take();
    expect(
        value_after_update != value_after_adoption,
        "after an update, the new value of the custom resource did not reach the resource that uses it",
    )?;

    // The stack is released as `cdkdctl release` does it. It is then adopted again, because `live_properties` finds a
    // resource through the state record, which the release deletes.
    let plans = client.plan_release(key).await?;
    client.import_stacks(&Vec::from_iter(&plans), |_| {}).await?;
    bench.run(Machine::Destroy, json!({ "retainAll": true })).await?;
    let other_unfinished_stacks = &[];
    client.finish_release(key, other_unfinished_stacks).await?;

    bench.run(Machine::Deploy, json!({ "adopt": true })).await?;
    expect(
        bench.live_properties("Setting").await?["Value"] == value_after_update,
        "returning the stack to CloudFormation invoked its custom resource again, which it must not",
    )
}

/// Cancels a deploy during an update that cannot be aborted: DynamoDB refuses other changes while it switches a table's billing mode.
///
/// The template `hanging` changes the parameter and the table, and adds a wait condition that nobody signals.
async fn cancel_hanging_deploy(bench: &Workbench<'_>, hanging: &Value) -> Result<()> {
    let client = bench.client;
    let before = live_values_of_changed_properties(bench).await?;

    // Wait until the parameter has changed. The update of the table begins at the same time, and is still in progress then.
    let execution = bench.start_deploy(hanging).await?;
    let mut last_response = Instant::now();
    loop {
        let is_unchanged =
            bench.live_properties("Setting").await.is_ok_and(|model| model["Value"] == before["Value"]);
        if !is_unchanged {
            break;
        }
        let is_running = matches!(client.poll_with_retries(&execution, &mut last_response).await, Ok(None));
        if !is_running {
            break;
        }
        tokio::time::sleep(PAUSE).await;
    }

    // The run is awaited even if the request to cancel has failed, because the wait condition ends it after its time
    // limit. Only then is that failure returned.
    let cancelled = client.cancel(&execution).await;
    let outcome = client.follow(&execution).await?.output();
    cancelled?;
    expect_error(outcome, Code::Cancelled)?;

    let after = live_values_of_changed_properties(bench).await?;
    expect(
        after == before,
        &format!("the cancelled deploy was not fully rolled back: AWS has {after} instead of {before}"),
    )
}

/// Returns what AWS has for the properties that the cancelled deploy changes.
async fn live_values_of_changed_properties(bench: &Workbench<'_>) -> Result<Value> {
    let setting = bench.live_properties("Setting").await?;
    let table = bench.live_properties("Table").await?;

    Ok(json!({
        "Value": setting["Value"],
        "BillingMode": table["BillingMode"],
        "ProvisionedThroughput": table["ProvisionedThroughput"],
    }))
}

/// Deletes the state record of a stack, and checks that deploys are refused until it is restored.
async fn delete_and_restore_record(bench: &Workbench<'_>, template: &Value) -> Result<()> {
    let (s3, bucket, key) = bench.client.locate_record(&bench.key).await?;
    let record_metadata = s3.head_object().bucket(&bucket).key(&key).send().await;
    let has_versions = record_metadata.is_ok_and(|found| found.version_id().is_some_and(|id| id != "null"));
    expect(
        has_versions,
        "the state bucket shows no object versions, so the deleted state of a stack could not be restored; check its versioning",
    )?;

    let deleted = s3.delete_object().bucket(bucket).key(key).send().await;
    deleted.map_err(|error| Error::with_code(Code::AccessDenied, Failure::from_sdk(&error).message))?;

    // The clean-up needs the state record. So the record is restored first, and the outcome of this deploy is checked
    // afterwards.
    let deploy_without_record = bench.deploy(template).await;
    let request = json!({ "action": "restore", "stack": bench.name(), "region": bench.key.region });
    bench.client.invoke("cdkd-save-state", &request).await?;
    let is_refused = match deploy_without_record {
        Ok(_) => false,
        Err(error) if error.is(Code::StateRecordLost) => true,
        Err(error) => return Err(error),
    };
    expect(
        is_refused,
        "a stack whose state file was deleted was deployed as a new stack, which cdkd should have refused",
    )?;
    expect(
        bench.deploy(template).await?["outcome"] == "unchanged",
        "after the state of the stack was restored, a deploy of the same app found changes",
    )
}

/// Checks that the rollback of a failed deploy restores the outbound rules of a security group. The template `failing`
/// first adds a rule to the group. It then creates a queue with an invalid `DelaySeconds`, which fails the deploy.
async fn undo_outbound_rule(bench: &Workbench<'_>, failing: &Value) -> Result<()> {
    let before = bench.live_properties("Closed").await?["SecurityGroupEgress"].take();
    expect(
        !before.to_string().contains("0.0.0.0/0"),
        "a security group with one narrow outbound rule was created with all outbound traffic allowed",
    )?;

    expect_error(bench.deploy(failing).await, Code::ProvisioningFailed)?;
    let after = bench.live_properties("Closed").await?["SecurityGroupEgress"].take();
    expect(
        after == before,
        &format!(
            "the rollback did not restore the outbound rules of the security group, which are now {after}"
        ),
    )
}

/// Checks that the rollback of a failed deploy restores a property that the first template does not set. The template
/// `failing` gives a target group a `HealthCheckPath`, and then creates a queue with an invalid `DelaySeconds`.
async fn undo_kept_property(bench: &Workbench<'_>, failing: &Value) -> Result<()> {
    let before = bench.live_properties("Targets").await?["HealthCheckPath"].take();
    expect_error(bench.deploy(failing).await, Code::ProvisioningFailed)?;

    let after = bench.live_properties("Targets").await?["HealthCheckPath"].take();
    expect(
        after == before,
        &format!("the rollback left the path {after} of a health check, which was {before}"),
    )
}

/// Destroys an Athena work group that contains a query, which succeeds only with `RecursiveDeleteOption`. The query is
/// retained, so the destroy does not delete it first. The experiment also fails if a warning of the destroy names that
/// option.
async fn delete_with_option(bench: &Workbench<'_>) -> Result<()> {
    let warnings = bench.destroy().await?["warnings"].to_string();
    expect(!warnings.contains("RecursiveDeleteOption"), &warnings)
}
