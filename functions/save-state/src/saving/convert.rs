//! The action `convert` adopts stacks that a newer version of the separate `cdkd` command line tool (npm) has deployed.
//! It rewrites their state records in this installation's format, and changes no resource.

use cdkd_aws::store::stack::{lock_owner, take_lock, unlock_stack};
use cdkd_aws::store::{Condition, Written};
use cdkd_aws::{Invocation, system};
use cdkd_core::name::RecordKey;
use cdkd_core::run::documents::result::{Outcome, StackSummary};
use cdkd_core::run::{Run, StackRef};
use cdkd_core::state::conversion;
use cdkd_core::{Code, Error, Result};
use serde::{Deserialize, Serialize};

use crate::each;

#[derive(Deserialize)]
pub(crate) struct Payload {
    run: Run,
    stacks: Vec<StackRef>,
}

#[derive(Serialize)]
pub(crate) struct ConvertResponse {
    #[serde(rename = "rows")]
    summaries: Vec<StackSummary>,
}

/// Converts the records of each stack under its lock.
pub(crate) async fn convert(
    Payload { run, stacks }: Payload,
    invocation: &Invocation,
) -> Result<ConvertResponse> {
    let run = &run;
    let summaries = each(&stacks, |stack| async move {
        let key = stack.key();
        // The command line tool uses the same lock, so it cannot deploy the stack during the conversion.
        let taken = take_lock(invocation, &key, &lock_owner(run)?).await?;
        let written = convert_records(invocation, &key).await;
        unlock_stack(invocation, &key, &run.execution, &taken.nonce).await?;
        written.map(|()| StackSummary::new(&key, Outcome::Deployed))
    });
    Ok(ConvertResponse { summaries: Error::collect(summaries.await)? })
}

/// Converts the records of a stack and its nested stacks, and writes none unless all can be converted. The root's
/// record is written last, so that a retry finds the rest.
async fn convert_records(invocation: &Invocation, root: &RecordKey) -> Result<()> {
    let settings = &invocation.settings;
    let tree = invocation.state.other_records().tree(root, &[]).await?;
    let converted = tree.to_convert(root).into_iter().map(|(key, loaded)| {
        Ok((conversion::convert(&settings.account, &key, &loaded.record)?, key, loaded.etag.as_deref()))
    });

    for (mut record, key, etag) in Error::collect(converted)? {
        record.touch(system::now());
        let object_key = key.state(&settings.prefix);
        let condition = etag.map_or(Condition::Absent, Condition::Matches);
        let written =
            invocation.aws.store.put(&settings.state_bucket, &object_key, record.to_bytes(), condition);
        if !matches!(written.await?, Written::Yes(_)) {
            let message = format!("something else changed the state of {key} during the adoption");
            return Err(Error::new(Code::StateConflict, message).hint("start the adoption again"));
        }
    }
    Ok(())
}
