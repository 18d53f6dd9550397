//! Records that look like those of applications, for benches with many stacks.

use cdkd_aws::Invocation;
use cdkd_aws::edge::StartupError;
use cdkd_aws::store::Condition;
use cdkd_core::name::RecordKey;
use futures::stream::{self, StreamExt as _};
use serde_json::{Map, Value, json};

use crate::told;

/// The number of concurrent requests, as in a scan.
pub const AT_ONCE: usize = 256;
pub const REGION: &str = "us-east-1";
/// The numbers of resources and outputs in a record, and of the stacks from which a third of the others import.
pub const RESOURCES: usize = 20;
pub const OUTPUTS: usize = 5;
pub const PRODUCERS: usize = 10;

/// Writes records. `change` may change each before it is written.
///
/// # Errors
/// Returns any error, because a bench does not handle them.
pub async fn put(
    invocation: &Invocation,
    numbers: std::ops::Range<usize>,
    stamp: &str,
    change: impl Fn(usize, &mut Value),
) -> Result<(), StartupError> {
    let store = &invocation.aws.store;
    let bucket = &invocation.settings.state_bucket;
    let change = &change;
    let puts = numbers.map(|number| async move {
        let object_key = key(number)?.state(&invocation.settings.prefix);
        let mut record = record(number, stamp);
        change(number, &mut record);
        let body = serde_json::to_vec_pretty(&record)?;
        store.put(bucket, &object_key, body, Condition::Always).await.map_err(|error| told(&error))?;
        Ok::<_, StartupError>(())
    });
    each(puts, 32).await
}

/// Reads records without doing anything with them.
///
/// # Errors
/// Returns any error, because a bench does not handle them.
pub async fn get(invocation: &Invocation, numbers: std::ops::Range<usize>) -> Result<(), StartupError> {
    read(invocation, numbers, |_| Ok(())).await
}

/// Reads records, and parses them as JSON.
///
/// # Errors
/// Returns any error, because a bench does not handle them.
pub async fn parse(invocation: &Invocation, numbers: std::ops::Range<usize>) -> Result<(), StartupError> {
    read(invocation, numbers, |body| serde_json::from_slice::<Value>(body).map(drop)).await
}

async fn read(
    invocation: &Invocation,
    numbers: std::ops::Range<usize>,
    then: fn(&[u8]) -> serde_json::Result<()>,
) -> Result<(), StartupError> {
    let store = &invocation.aws.store;
    let bucket = &invocation.settings.state_bucket;
    let gets = numbers.map(|number| async move {
        let object_key = key(number)?.state(&invocation.settings.prefix);
        let found = store.get(bucket, &object_key).await.map_err(|error| told(&error))?;
        found.map(|object| then(&object.body)).transpose()?;
        Ok::<_, StartupError>(())
    });
    each(gets, AT_ONCE).await
}

/// Runs all futures, at most `at_once` at a time.
///
/// # Errors
/// Returns the first error.
pub async fn each(
    work: impl Iterator<Item = impl Future<Output = Result<(), StartupError>>>,
    at_once: usize,
) -> Result<(), StartupError> {
    let mut done = stream::iter(work).buffer_unordered(at_once);
    while let Some(one) = done.next().await {
        one?;
    }
    Ok(())
}

/// Returns the key of a record.
///
/// # Errors
/// Never fails, because the names are valid.
pub fn key(number: usize) -> Result<RecordKey, StartupError> {
    RecordKey::parse(&format!("Stack{number:05}"), REGION).map_err(|error| told(&error))
}

pub fn export(number: usize, output: usize) -> String {
    format!("Stack{number:05}:ExportsOutputFnGetAttResource{output}Arn")
}

/// Returns the producer from which a stack imports. Only a third of the stacks import anything.
pub fn producer_of(number: usize) -> Option<usize> {
    (number >= PRODUCERS && number.is_multiple_of(3)).then_some(number / 3 % PRODUCERS)
}

/// Returns a record of about 27 KB.
pub fn record(number: usize, stamp: &str) -> Value {
    let name = format!("Stack{number:05}");
    let resources: Map<String, Value> = (0..RESOURCES)
        .map(|resource| {
            let id = format!("Resource{resource}8F3A51C2");
            let arn = format!("arn:aws:lambda:{REGION}:123456789012:function:{name}-{id}");
            let variables: Map<String, Value> =
                (0..10).map(|at| (format!("VARIABLE_{at}"), json!(format!("{arn}/{at}")))).collect();
            let row = json!({
                "physicalId": format!("{name}-{id}"), "resourceType": "AWS::Lambda::Function",
                "properties": {
                    "FunctionName": format!("{name}-{id}"), "Handler": "index.handler", "Runtime": "nodejs22.x",
                    "Environment": {"Variables": variables}, "Description": stamp,
                },
                "attributes": {"Arn": arn}, "dependencies": [], "provisionedBy": "cloud-control",
            });
            (id, row)
        })
        .collect();
    let exports: Vec<String> = (0..OUTPUTS).map(|output| export(number, output)).collect();
    let outputs: Map<String, Value> = exports
        .iter()
        .map(|export| {
            (export.clone(), json!(format!("arn:aws:lambda:{REGION}:123456789012:function:{export}")))
        })
        .collect();
    let imports: Vec<Value> = producer_of(number)
        .into_iter()
        .flat_map(|producer| {
            (0..OUTPUTS).map(move |output| {
                let source = format!("Stack{producer:05}");
                json!({"exportName": export(producer, output), "sourceStack": source, "sourceRegion": REGION})
            })
        })
        .collect();
    json!({
        "version": 9, "stackName": name, "region": REGION, "resources": resources, "outputs": outputs,
        "exportNames": exports, "imports": imports, "lastModified": 1_796_070_352_000_u64,
    })
}
