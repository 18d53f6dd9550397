//! Measures a search for secrets in many records, outside of Lambda, and bare calls of the client that it uses.
//!
//! The only argument is a document `{records: N, steps: [step]}`. The step `bare` lists all versions of the records, reads them
//! and parses their JSON. The program does the steps in turn and
//! prints `{steps: {step: [seconds]}, resident}`: how long each step took each time, and the largest number
//! of bytes that the process has had in memory.

use std::collections::BTreeMap;
use std::time::Instant;

use cdkd_aws::edge::StartupError;
use cdkd_aws::{Invocation, settings, system};
use cdkd_bench::records::{self, AT_ONCE, REGION};
use cdkd_bench::{resident, told};
use cdkd_core::scrub::clean;
use serde_json::{Value, json};

/// The numbers of records that change between two searches, and of the secrets to which every tenth stack refers.
const CHANGED: usize = 10;
const SECRETS: usize = 20;

fn main() -> Result<(), StartupError> {
    cdkd_bench::run(work)
}

async fn work(task: Value, invocation: Invocation) -> Result<Value, StartupError> {
    let count = usize::try_from(task["records"].as_u64().unwrap_or_default())?;
    // The connections are opened before anything is measured.
    records::get(&invocation, 0..count.min(AT_ONCE)).await?;
    let mut steps: BTreeMap<&str, Vec<f64>> = BTreeMap::new();
    for step in task["steps"].as_array().into_iter().flatten().filter_map(Value::as_str) {
        let began = Instant::now();
        match step {
            "write" => records::put(&invocation, 0..count, "first", refer).await?,
            "change" => {
                records::put(&invocation, 0..CHANGED, &system::now().as_millis().to_string(), refer).await?;
            }
            "forget" => forget(&invocation).await?,
            "bare" => read_and_parse(&invocation).await?,
            "search" => search(&invocation, count).await?,
            other => return Err(format!("there is no step `{other}`").into()),
        }
        steps.entry(step).or_default().push(began.elapsed().as_secs_f64());
    }
    Ok(json!({ "steps": steps, "resident": resident()? }))
}

/// Does what any search has to do with a record before it can tell to which secrets that refers.
async fn read_and_parse(invocation: &Invocation) -> Result<(), StartupError> {
    let store = &invocation.aws.store;
    let bucket = &invocation.settings.state_bucket;

    let mut versions = Vec::new();
    let listed = store.all_versions(bucket, "", |object| versions.push(object)).await;
    listed.map_err(|error| told(&error))?;

    let reads = versions.iter().map(|object| async move {
        let read = store.get_version(bucket, &object.key, object.version.as_deref()).await;
        if let Some(found) = read.map_err(|error| told(&error))? {
            serde_json::from_slice::<Value>(&found.body)?;
        }
        Ok::<_, StartupError>(())
    });
    records::each(reads, AT_ONCE).await
}

/// Lets every tenth stack refer to a secret.
fn refer(number: usize, record: &mut Value) {
    if number.is_multiple_of(10) {
        let secret = number / 10 % SECRETS;
        record["outputs"]["Password"] = json!(format!("{{{{resolve:secretsmanager:bench/{secret}}}}}"));
    }
}

/// Deletes what earlier searches have found clean.
async fn forget(invocation: &Invocation) -> Result<(), StartupError> {
    let region = REGION.parse().map_err(|error| told(&error))?;
    let object_key = clean::object_key(&invocation.settings.prefix, &region);
    let purged = invocation.aws.store.purge(&invocation.settings.state_bucket, &object_key, false).await;
    purged.map_err(|error| told(&error))
}

/// Does what an execution of `cdkd-scrub` does, one batch after the other.
async fn search(invocation: &Invocation, count: usize) -> Result<(), StartupError> {
    let call =
        async |payload: Value| scrub::handle(payload, invocation.clone()).await.map_err(|error| told(&error));
    let name = settings::nonce().map_err(|error| told(&error))?;
    let execution =
        format!("arn:aws:states:{REGION}:{}:execution:cdkd-scrub:{name}", invocation.settings.account);
    let listed = call(json!({"action": "list", "execution": execution, "name": name, "input": {}})).await?;
    for batch in listed["batches"].as_array().into_iter().flatten() {
        let mut payload = batch.clone();
        loop {
            payload["action"] = json!("examine");
            payload = call(payload).await?;
            if payload["status"] == "done" {
                break;
            }
        }
    }
    let finished = call(json!({"action": "finish", "run": listed["run"]})).await?;
    if finished["answer"]["counts"]["clean"] == count {
        return Ok(());
    }
    Err(finished.to_string().into())
}
