//! The parts of the demo that show cdkd as a service: executions, its asset storage, S3 events and the scrub.

use std::thread;
use std::time::{Duration, Instant};

use cdkd_test_support::{ACCOUNT, Json, REGION};
use serde_json::{Value, json};

use super::{Demo, Result};

/// An app whose function has its code and a file as assets.
const APP_WITH_ASSETS: &str = "tests/apps/assets/cdk.out";
/// An app whose function has a generated password in its environment.
const APP_WITH_SECRET: &str = "tests/apps/secret/cdk.out";
/// The stacks that these parts deploy.
pub(super) const STACKS: &[&str] = &["Greeter", "Phrases", "Vault"];

const EVENT_TIMEOUT: Duration = Duration::from_mins(1);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

impl Demo {
    pub(super) fn deploy_by_execution(&mut self) -> Result<()> {
        let assembly = self.aws.upload_assembly_zip(APP_WITH_ASSETS)?;
        self.execute("cdkd-deploy", &json!({ "assembly": assembly }))?;

        let greeting = self.greet()?;
        let words = greeting["says"].as_str().unwrap_or_default();
        self.check(format!("the deployed function says \"{words}\""), words == "good morning, Ada");
        Ok(())
    }

    pub(super) fn check_asset_storage(&mut self) -> Result<()> {
        let bucket = format!("cdkd-assets-{ACCOUNT}-{REGION}");
        let greeting = self.greet()?;
        let address = greeting["data"].as_str().unwrap_or_default();

        let is_stored = match address.strip_prefix(&format!("s3://{bucket}/")) {
            Some(key) => self.aws.api().get_object(&bucket, key)?.is_some(),
            None => false,
        };
        self.check(format!("the function finds its file in {bucket}"), is_stored);
        Ok(())
    }

    pub(super) fn repair_index(&mut self, producer: &str) -> Result<()> {
        let api = self.aws.api().clone();
        let bucket = self.aws.state_bucket().to_owned();
        let index = format!("cdkd/_index/{REGION}/exports.json");

        api.delete_object(&bucket, &index)?;
        // No run is in progress, so nothing but the event of this write can bring the index back.
        self.write_record(producer, &self.aws.record(producer)?.unwrap_or_default())?;

        let began = Instant::now();
        let mut is_repaired = false;
        while !is_repaired && began.elapsed() < EVENT_TIMEOUT {
            thread::sleep(POLL_INTERVAL);
            let text = api.get_object(&bucket, &index)?.unwrap_or_default();
            is_repaired = lists_export(&serde_json::from_slice(&text).unwrap_or_default(), producer);
        }
        self.check(format!("the index has the export of {producer} again"), is_repaired);
        Ok(())
    }

    pub(super) fn scrub_planted_secret(&mut self) -> Result<()> {
        self.command(&["deploy", APP_WITH_SECRET, "--yes"])?;
        let mut record = self.aws.record("Vault")?.unwrap_or_default();

        let secret = resource_of_type(&mut record, "AWS::SecretsManager::Secret")?["physicalId"].clone();
        let value =
            self.aws.api().json(Json::SecretsManager, "GetSecretValue", &json!({ "SecretId": secret }))?;
        let password = value["SecretString"].as_str().ok_or("the secret has no value")?;
        self.check("the deploy has stored the password nowhere", self.aws.objects_with(password)?.is_empty());

        let function = resource_of_type(&mut record, "AWS::Lambda::Function")?;
        function["properties"]["Environment"]["Variables"]["PASSWORD"] = json!(password);
        self.write_record("Vault", &record)?;
        self.check("now a state record has it", !self.aws.objects_with(password)?.is_empty());

        self.execute("cdkd-scrub", &json!({}))?;
        self.check("no version of any object has it any more", self.aws.objects_with(password)?.is_empty());
        Ok(())
    }

    /// Runs a state machine, which has to succeed.
    fn execute(&self, machine: &str, input: &Value) -> Result<()> {
        let api = self.aws.api();
        let arn = api.machine_arn(machine);
        println!(
            "   $ aws stepfunctions start-execution --state-machine-arn {arn} \\\n       --input '{input}'"
        );

        let outcome = api.wait(&api.start_execution(machine, input)?)?;
        println!("     {}", outcome.status);
        if outcome.succeeded() { Ok(()) } else { Err(format!("{machine} has failed: {outcome}")) }
    }

    fn greet(&self) -> Result<Value> {
        let record = self.aws.record("Greeter")?.unwrap_or_default();
        let function = record["outputs"]["Function"].as_str().ok_or("Greeter has no output `Function`")?;

        Ok(self.aws.api().invoke(function, &json!({ "name": "ada" }))?)
    }

    /// Writes a state record, as another tool would.
    fn write_record(&self, stack: &str, record: &Value) -> Result<()> {
        let key = format!("cdkd/{stack}/{REGION}/state.json");
        self.aws.api().put_object(self.aws.state_bucket(), &key, record.to_string().as_bytes())?;
        Ok(())
    }
}

fn lists_export(index: &Value, producer: &str) -> bool {
    let Some(exports) = index["exports"].as_object() else { return false };
    exports.values().any(|export| export["producerStack"] == producer)
}

fn resource_of_type<'r>(record: &'r mut Value, type_name: &str) -> Result<&'r mut Value> {
    let resources = record["resources"].as_object_mut().ok_or("the record has no resources")?;
    let found = resources.values_mut().find(|resource| resource["resourceType"] == type_name);
    found.ok_or_else(|| format!("the record has no {type_name}"))
}
