//! The tools that an [experiment](super::experiments) of `verify` works with.
//!
//! A [`Workbench`] deploys a plain template as one stack, with cdkd or with CloudFormation. It reads the live resources, times the steps,
//! and removes all of its stacks at the end.

use std::pin::Pin;
use std::time::Duration;

use cdkd_archive::Archive;
use cdkd_client::{Client, Error, Machine, Result};
use cdkd_core::Code;
use cdkd_core::name::RecordKey;
use cdkd_http::Failure;
use cdkd_http::stacks::{OnFailure, StackDriver, StackSettings, TemplateSource};
use serde_json::{Value, json};

use super::compare;
use super::leftovers::Inventory;
use super::timings::Timings;

/// The time between two polls.
pub const PAUSE: Duration = Duration::from_millis(500);

pub struct Workbench<'w> {
    pub client: &'w Client,
    /// The experiment's stack.
    pub key: RecordKey,
    pub inventory: &'w Inventory,
    /// The names of the stacks that exist in CloudFormation, and have to be deleted there.
    pub cloudformation_stacks: Vec<String>,
    pub timings: Timings,
}

/// Fails with the message `failure_message` unless the condition holds.
pub fn expect(condition: bool, failure_message: &str) -> Result<()> {
    if condition { Ok(()) } else { Err(Error::with_code(Code::Unexpected, failure_message)) }
}

/// Fails unless the run has failed with this code.
pub fn expect_error(outcome: Result<Value>, code: Code) -> Result<()> {
    match outcome {
        Err(error) if error.is(code) => Ok(()),
        Err(error) => Err(error),
        Ok(_) => Err(Error::with_code(
            Code::Unexpected,
            format!(
                "a deploy or destroy of the scenario succeeded, but should have failed with `{}`",
                code.name()
            ),
        )),
    }
}

fn cloudformation_error(failure: Failure) -> Error {
    Error::with_code(Code::CloudFormation, failure.message)
}

impl Workbench<'_> {
    pub fn name(&self) -> String {
        self.key.stack.to_string()
    }

    /// Uploads the template as a minimal cloud assembly, starts its deploy, and returns the ARN of the execution.
    pub async fn start_deploy(&self, template: &Value) -> Result<String> {
        let stack_artifact = json!({
            "type": "aws:cloudformation:stack", "environment": "aws://unknown-account/unknown-region",
            "properties": { "templateFile": "template.json" },
        });
        let manifest = json!({ "version": "36.0.0", "artifacts": { self.name(): stack_artifact } });
        let archive = Archive::default()
            .file("manifest.json", manifest.to_string().into_bytes())
            .file("template.json", template.to_string().into_bytes());

        let compression_level = 6;
        let zip = archive
            .zip(compression_level)
            .map_err(|error| Error::with_code(Code::Unexpected, error.to_string()))?;
        let assembly = self.client.upload_zip(zip).await?;
        self.client.start(Machine::Deploy, &json!({ "assembly": assembly, "allowDataLoss": ["**"] })).await
    }

    /// Deploys a template with cdkd, and returns the output of the run.
    pub async fn deploy(&self, template: &Value) -> Result<Value> {
        let execution = self.start_deploy(template).await?;
        let outcome = self.client.follow(&execution).await?;
        // The inventory remembers the resources, even of a failed deploy, so that `verify` can later look for any that
        // were left behind.
        self.inventory.add_resources_of(self.client, &self.name()).await;
        outcome.output()
    }

    /// Awaits `work`, and records its measured and its modelled duration under the name `step`.
    pub async fn time<T>(&self, step: &'static str, work: Pin<Box<impl Future<Output = T>>>) -> T {
        self.timings.time(step, self.client, &[self.name()], work).await
    }

    /// Runs a state machine for the stack.
    pub async fn run(&self, machine: Machine, mut input: Value) -> Result<Value> {
        input["stacks"] = json!([self.name()]);
        let execution = self.client.start(machine, &input).await?;
        self.client.follow(&execution).await?.output()
    }

    /// Destroys the stack. This is timed only if the stack has a state record.
    pub async fn destroy(&self) -> Result<Value> {
        let run = Box::pin(self.run(Machine::Destroy, json!({})));
        let has_record = self.client.record(&self.key).await.is_ok();
        if has_record { self.time("destroy", run).await } else { run.await }
    }

    /// Returns the live properties of a resource of the stack, from Cloud Control.
    pub async fn live_properties(&self, logical_id: &str) -> Result<Value> {
        let state = self.client.record(&self.key).await?.resource(logical_id);
        let state = state.ok_or_else(|| {
            Error::with_code(
                Code::Unexpected,
                format!("the sample stack was deployed, but has no resource `{logical_id}`"),
            )
        })?;
        Ok(compare::read(self.client, state.type_name(), state.id()).await?.unwrap_or_default())
    }

    pub async fn create_in_cloudformation(&mut self, name: String, template: &Value) -> Result<()> {
        let stack_driver = self.driver(&name);
        let body = TemplateSource::Body(template.to_string());
        stack_driver
            .create(body, &StackSettings::default(), OnFailure::RollBack)
            .await
            .map_err(cloudformation_error)?;
        self.cloudformation_stacks.push(name.clone());
        self.wait_for_status(&name, "CREATE_COMPLETE").await
    }

    /// Removes all stacks of the experiment. The other CloudFormation stacks go first, because they import from the experiment's stack.
    pub async fn clean_up(&self) -> Result<()> {
        let (own_stack, consumers): (Vec<_>, Vec<_>) =
            self.cloudformation_stacks.iter().partition(|name| **name == self.name());
        for name in consumers {
            self.delete_in_cloudformation(name).await?;
        }

        match self.destroy().await {
            Err(error) if !error.is(Code::StackNotFound) => return Err(error),
            _ => {}
        }
        for name in own_stack {
            self.delete_in_cloudformation(name).await?;
        }
        Ok(())
    }

    async fn delete_in_cloudformation(&self, name: &str) -> Result<()> {
        self.driver(name).delete().await.map_err(cloudformation_error)?;
        self.wait_for_status(name, "DELETE_COMPLETE").await
    }

    async fn wait_for_status(&self, name: &str, wanted: &str) -> Result<()> {
        match self.driver(name).wait().await.map_err(cloudformation_error)? {
            status if status == wanted => Ok(()),
            status => Err(Error::with_code(
                Code::CloudFormation,
                format!("the sample CloudFormation stack `{name}` is {status} instead of {wanted}"),
            )
            .hint("the events of that stack in CloudFormation say why")),
        }
    }

    fn driver(&self, name: &str) -> StackDriver {
        let token = format!("verify-{}", uuid::Uuid::new_v4());
        StackDriver::new(self.client.config(), &self.client.region, name).with_client_token(&token)
    }
}
