//! Keeps two stacks from owning the same AWS resource, for example two that declare the same fixed name. Before a
//! create, a stack writes a *claim* on the resource to the runs bucket. Another stack's claim counts if it comes from
//! the same run, or while its run still holds that stack's lock.

use cdkd_aws::Invocation;
use cdkd_aws::store::stack::Session;
use cdkd_core::name::RecordKey;
use cdkd_core::protocol::claim::Claim;
use cdkd_core::stack_plan::identity::ResourceIdentity;
use cdkd_core::state::Record;
use cdkd_core::state::lock::Lock;
use cdkd_core::{Code, Error, Result, format};

/// Claims a resource for the session's stack. Returns `false` if another stack is about to create it.
pub(crate) async fn claim(session: &Session, identity: &ResourceIdentity) -> Result<bool> {
    let Invocation { aws, settings, .. } = &session.invocation;
    let own_claim = Claim { stack: session.key.clone(), execution: session.run.execution.clone() };
    let key = own_claim.key(identity);
    // `change` passes the stored claim, if there is one, and writes what the closure returns. With `None`, it writes
    // nothing and returns `false`.
    let take_if_free = async |existing: Option<&[u8]>| {
        if let Some(existing) = existing {
            let existing = parse_claim(existing, &key)?;
            let lock = read_lock(&session.invocation, &existing.stack).await?;
            let locking_run = lock.as_ref().and_then(Lock::execution);
            if existing.excludes(&own_claim, locking_run) {
                return Ok(None);
            }
        }
        Ok(Some(format::write(&own_claim)))
    };
    aws.store.change(&settings.runs_bucket, &key, take_if_free).await
}

fn parse_claim(body: &[u8], key: &str) -> Result<Claim> {
    let hint = "delete that file from cdkd's S3 bucket for working files (the runs bucket), and deploy again";
    format::read(body).map_err(|error| error.into_error(&format!("`{key}`"), hint))
}

async fn read_lock(invocation: &Invocation, stack: &RecordKey) -> Result<Option<Lock>> {
    let Invocation { aws, settings, .. } = invocation;
    let object = aws.store.get(&settings.state_bucket, &stack.lock(&settings.prefix)).await?;
    let Some(object) = object else { return Ok(None) };
    let lock = Lock::parse(&object.body, stack)?;
    Ok(Some(lock))
}

/// Handles the `error` of reading another stack's state record. If a newer cdkd version wrote the record, returns just
/// its resources. Any other error is returned, because an unreadable record may own any resource.
pub(crate) async fn read_if_newer_version(
    invocation: &Invocation,
    key: &RecordKey,
    error: Error,
) -> Result<Record> {
    let Invocation { aws, settings, .. } = invocation;
    if error.code() != Code::UnsupportedStateVersion {
        return Err(error);
    }
    let object = aws.store.get(&settings.state_bucket, &key.state(&settings.prefix)).await?;
    object.and_then(|object| Record::resources_of_newer(&object.body, key)).ok_or(error)
}
