//! Finds out whether a resource in AWS belongs to another stack, or is about to.

use cdkd_aws::Invocation;
use cdkd_aws::store::stack::Session;
use cdkd_core::name::RecordKey;
use cdkd_core::protocol::claim::Claim;
use cdkd_core::stack_plan::identity::ResourceIdentity;
use cdkd_core::state::Record;
use cdkd_core::state::lock::Lock;
use cdkd_core::{Code, Error, Result, format};

/// Reserves a resource for the stack. Returns `false` if another one is about to create it.
pub(crate) async fn claim(session: &Session, identity: &ResourceIdentity) -> Result<bool> {
    let Invocation { aws, settings, .. } = &session.invocation;
    let own = Claim { stack: session.key.clone(), execution: session.run.execution.clone() };
    let key = own.key(identity);
    let take = async |found: Option<&[u8]>| {
        if let Some(found) = found {
            let found: Claim = format::read(found)
                .map_err(|error| error.into_error(&format!("`{key}`"), "delete it from the runs bucket"))?;
            let lock = aws.store.get(&settings.state_bucket, &found.stack.lock(&settings.prefix)).await?;
            let lock = lock.map(|lock| Lock::parse(&lock.body, &found.stack)).transpose()?;
            if found.excludes(&own, lock.as_ref().and_then(Lock::execution)) {
                return Ok(None);
            }
        }
        Ok(Some(format::write(&own)))
    };
    aws.store.change(&settings.runs_bucket, &key, take).await
}

/// Returns what a record owns that could not be read. Fails unless it was only too new, because it may own anything.
pub(crate) async fn read_newer(invocation: &Invocation, key: &RecordKey, error: Error) -> Result<Record> {
    let Invocation { aws, settings, .. } = invocation;
    if error.code() != Code::UnsupportedStateVersion {
        return Err(error);
    }
    let object = aws.store.get(&settings.state_bucket, &key.state(&settings.prefix)).await?;
    object.and_then(|object| Record::resources_of_newer(&object.body, key)).ok_or(error)
}
