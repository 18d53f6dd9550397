//! The check of the scenario `secret` of `verify`: a secret must reach the Lambda function that uses it, and must not appear in plain text
//! in cdkd's buckets, execution histories or logs.

use std::time::Duration;

use cdkd_client::{Client, Error, Result};
use cdkd_core::Code;
use cdkd_core::local::FUNCTION;
use cdkd_core::name::RecordKey;
use cdkd_core::state::Record;
use cdkd_core::timestamp::Timestamp;
use cdkd_core::value::Secret;

use super::compare;

/// How far this machine's clock may be ahead of that of AWS, which accepts requests up to this difference.
const CLOCK_SKEW: Duration = Duration::from_mins(15);

/// Fails if the sample app's function has not received the secret, or if its plaintext is in anything that cdkd has
/// written since `began`, the start of the scenario.
pub async fn search(client: &Client, stack: &str, began: Timestamp) -> Result<()> {
    let record = client.record(&RecordKey::parse(stack, client.region.as_str())?).await?;
    let secret_id = physical_id(&record, stack, "Password")?;
    // This is a dynamic reference to the secret, in the account and region of the stack.
    let reference = Secret::own(format!("{{{{resolve:secretsmanager:{secret_id}}}}}"));
    let plaintext = client.read_secret(&reference, &client.region).await?;

    // The search proves something only if cdkd has really handled the secret.
    let function_name = physical_id(&record, stack, "Reader")?;
    let function = compare::read(client, FUNCTION, function_name).await?.unwrap_or_default();
    if function["Environment"]["Variables"]["PASSWORD"] != plaintext {
        return Err(unexpected(
            "the sample Lambda function did not receive the secret in its environment".to_owned(),
        ));
    }

    let places = client.places_with(&plaintext, (began - CLOCK_SKEW).as_secs()).await?;
    if places.is_empty() {
        return Ok(());
    }
    Err(unexpected(format!(
        "the sample secret must never be stored in plain text, but it is stored in:\n  {}",
        places.join("\n  ")
    )))
}

/// Returns the physical id of the resource that a construct of the sample app has created.
fn physical_id<'r>(record: &'r Record, stack: &str, construct: &str) -> Result<&'r str> {
    for (logical_id, state) in record.resource_states() {
        if is_of_construct(logical_id, construct) {
            return Ok(state.id().as_str());
        }
    }
    Err(unexpected(format!("the sample stack `{stack}` was deployed, but has no resource `{construct}`")))
}

fn unexpected(message: String) -> Error {
    Error::with_code(Code::Unexpected, message)
}

/// Whether a logical id belongs to this construct. CDK appends a hash of eight hexadecimal digits to the name.
fn is_of_construct(logical_id: &str, construct: &str) -> bool {
    logical_id.strip_prefix(construct).is_some_and(|hash| hash.len() == 8)
}
