//! Finds out whether CloudFormation lets an export in use become a literal with the same value. An adoption needs that to leave a
//! proxy stack, and no document of AWS promises it.

use std::time::Duration;

use aws_sdk_cloudformation::Client as CloudFormation;
use aws_sdk_cloudformation::error::DisplayErrorContext;
use cdkd_client::{Client, Error, Machine, Result};
use cdkd_core::Code;
use serde_json::{Value, json};

pub const NAME: &str = "literals";
pub const ABOUT: &str = "the assumption that CloudFormation lets an export in use become a literal";

const PAUSE: Duration = Duration::from_millis(500);

pub struct Literals<'c> {
    client: &'c Client,
    cloudformation: CloudFormation,
    producer: String,
    consumer: String,
    /// The stacks that this scenario has created.
    created: Vec<String>,
}

pub fn stacks(prefix: &str) -> [String; 2] {
    ["Producer", "Consumer"].map(|name| format!("{prefix}Literal{name}"))
}

fn failed(error: impl std::error::Error) -> Error {
    Error::of(Code::CloudFormation, DisplayErrorContext(error).to_string())
}

impl<'c> Literals<'c> {
    pub fn new(client: &'c Client, prefix: &str) -> Self {
        let [producer, consumer] = stacks(prefix);
        Self {
            client,
            cloudformation: CloudFormation::new(client.config()),
            producer,
            consumer,
            created: Vec::new(),
        }
    }

    pub async fn play(&mut self) -> Result<()> {
        let output =
            json!({ "Value": { "Fn::GetAtt": ["Queue", "Arn"] }, "Export": { "Name": self.producer } });
        let producer =
            json!({ "Resources": { "Queue": { "Type": "AWS::SQS::Queue" } }, "Outputs": { "Arn": output } });
        // A proxy stack holds its imports in the same way.
        let consumer = json!({
            "Resources": { "Nothing": { "Type": "AWS::CloudFormation::WaitConditionHandle" } },
            "Outputs": { "Imported": { "Value": { "Fn::ImportValue": self.producer } } },
        });
        self.create(self.producer.clone(), &producer).await?;
        self.create(self.consumer.clone(), &consumer).await?;
        self.run(Machine::Deploy, &json!({ "adopt": true, "stacks": [self.producer] })).await?;
        match self.destroy().await {
            Err(error) if error.code == "StackHasActiveImportsError" => Ok(()),
            other => other.and(Err(Error::of(Code::Unexpected, "the import has not protected its producer"))),
        }
    }

    pub async fn clean_up(&self) -> Result<()> {
        for name in self.created.iter().rev() {
            if *name == self.producer {
                self.destroy()
                    .await
                    .or_else(|error| if error.code == "StackNotFound" { Ok(()) } else { Err(error) })?;
            }
            self.cloudformation.delete_stack().stack_name(name).send().await.map_err(failed)?;
            self.settled(name).await?;
        }
        Ok(())
    }

    async fn destroy(&self) -> Result<()> {
        self.run(Machine::Destroy, &json!({ "stacks": [self.producer] })).await
    }

    async fn run(&self, machine: Machine, input: &Value) -> Result<()> {
        let execution = self.client.start(machine, input).await?;
        self.client.follow(&execution).await?.output().map(drop)
    }

    async fn create(&mut self, name: String, template: &Value) -> Result<()> {
        let create = self.cloudformation.create_stack().stack_name(&name).template_body(template.to_string());
        create.send().await.map_err(failed)?;
        self.created.push(name.clone());
        match self.settled(&name).await?.as_str() {
            "CREATE_COMPLETE" => Ok(()),
            status => Err(Error::of(Code::CloudFormation, format!("the stack `{name}` is {status}"))),
        }
    }

    /// Waits until CloudFormation does nothing to a stack, and returns its status.
    async fn settled(&self, name: &str) -> Result<String> {
        loop {
            let found = self.cloudformation.describe_stacks().stack_name(name).send().await.map_err(failed);
            let status = match found {
                Ok(found) => {
                    found.stacks().first().and_then(|stack| stack.stack_status()).map(ToString::to_string)
                }
                Err(error) if error.message.contains("does not exist") => None,
                Err(error) => return Err(error),
            };
            if !status.as_ref().is_some_and(|status| status.ends_with("_IN_PROGRESS")) {
                return Ok(status.unwrap_or_default());
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
}
