//! Keeps track of resources that AWS is still creating when their deploy ends (requirement P31).
//!
//! `commit` lists them in a document in the state bucket. The scheduled `sweep` then asks Cloud Control about them, and
//! logs an error if a create has failed, which raises an alarm. The state record changes only with the next deploy,
//! which gets the same answer and creates the resource again.

use cdkd_aws::Invocation;
use cdkd_aws::store::Condition;
use cdkd_core::name::RecordKey;
use cdkd_core::protocol::stabilization::{Stabilization, StabilizingStack, folder, stabilization_of};
use cdkd_core::state::Record;
use cdkd_core::{Result, format};

use crate::{all_of, each};

/// Writes the document that lists the resources of a stack on which AWS still works, if there are any. [`check_stabilizing_resources`]
/// checks them later.
pub(crate) async fn write_stabilizing_resources(
    invocation: &Invocation,
    key: &RecordKey,
    record: &Record,
) -> Result<()> {
    match StabilizingStack::from_record(key, record) {
        Some(stack) => write(invocation, &stack).await,
        None => Ok(()),
    }
}

/// Asks Cloud Control about the resources in the documents of all stacks, and reports those whose create has failed.
pub(crate) async fn check_stabilizing_resources(invocation: &Invocation) -> Result<()> {
    let settings = &invocation.settings;
    let listed = invocation.aws.store.list(&settings.state_bucket, &folder(&settings.prefix)).await?;
    all_of(each(&listed, |object| follow_stack(invocation, &object.key)).await)
}

/// Checks the resources in one stack's document, and removes those that have finished or failed.
async fn follow_stack(invocation: &Invocation, document: &str) -> Result<()> {
    let store = &invocation.aws.store;
    let settings = &invocation.settings;
    let Some(object) = store.get(&settings.state_bucket, document).await? else { return Ok(()) };

    // A document that cannot be read may come from a newer version of cdkd. Skipping it is safe, because the next run
    // checks the record anyway.
    let Ok(mut stabilizing) = format::read::<StabilizingStack>(&object.body) else { return Ok(()) };
    let Ok(key) = RecordKey::parse(&stabilizing.stack, &stabilizing.region) else { return Ok(()) };

    let cloud = invocation.aws.cloud_control.for_region(&key.region);
    let count_before = stabilizing.resources.len();
    let responses = each(&stabilizing.resources, |resource| cloud.status(&resource.request_token)).await;

    // `retain` visits the resources in order, so each gets its own response.
    let mut responses = responses.iter().map(stabilization_of);
    stabilizing.resources.retain(|resource| {
        let stabilization = responses.next().unwrap_or(Stabilization::No);
        if stabilization == Stabilization::Failed {
            // What Cloud Control says may repeat a secret, so it is not in the log.
            tracing::error!(
                not_stable = 1,
                stack = %key,
                resource = %resource.address,
                request = resource.request_token,
                "a deploy ended while AWS was still setting up a resource, and that resource has now failed to stabilize; deploy \
                 the stack again to replace it"
            );
        }
        // A resource stays in the document while AWS still works on it (`No`), or refuses to tell (`Unknown`). It is
        // removed once its create has succeeded (`Yes`) or failed (`Failed`).
        matches!(stabilization, Stabilization::No | Stabilization::Unknown)
    });

    // An empty document is deleted with all its S3 versions. Any other is written only if it has lost a resource.
    if stabilizing.resources.is_empty() {
        let keep_current = false;
        return store.purge(&settings.state_bucket, document, keep_current).await;
    }
    if stabilizing.resources.len() < count_before { write(invocation, &stabilizing).await } else { Ok(()) }
}

async fn write(invocation: &Invocation, stack: &StabilizingStack) -> Result<()> {
    let settings = &invocation.settings;
    let body = format::write(stack);
    let document = stack.key(&settings.prefix);
    invocation.aws.store.put(&settings.state_bucket, &document, body, Condition::Always).await.map(drop)
}
