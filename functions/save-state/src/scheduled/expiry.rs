//! Destroys stacks that have [expired](cdkd_core::run::expiry), as part of the scheduled `sweep`. A deploy can give a
//! temporary stack an expiry date. One pass sends a warning to SNS and leaves a marker object, and only a later pass
//! starts the destroy.

use std::collections::{BTreeMap, BTreeSet};

use cdkd_aws::clients::topics::publish;
use cdkd_aws::references::View;
use cdkd_aws::store::Condition;
use cdkd_aws::store::revisions::Fetched;
use cdkd_aws::{Invocation, settings, system};
use cdkd_core::name::RecordKey;
use cdkd_core::references::edges::Extract;
use cdkd_core::render::notice::Notice;
use cdkd_core::run::expiry::{
    destroy_run_for, destroyable_groups, expiring_or_expired, is_expired_and_unprotected, warning_marker,
};
use cdkd_core::timestamp::Timestamp;
use cdkd_core::{Error, Result};
use serde_json::json;

use crate::{all_of, each};

/// Warns about the stacks that expire soon, and starts a destroy for those that have expired and that no other stack
/// uses.
pub(crate) async fn sweep(invocation: &Invocation) -> Result<()> {
    let regions = View::new(invocation).all_extracts().await?;
    let records: Vec<Extract<'_>> = regions.iter().flat_map(|region| region.iter()).collect();
    let now = system::now();

    // These are the stacks that expire within a day, or have expired.
    let expiring_stacks = expiring_or_expired(&records, now);
    let outcomes = each(&expiring_stacks, |key| warn_and_decide(invocation, key, now)).await;

    let mut expiry_times = BTreeMap::new();
    let mut results = Vec::new();
    for (key, outcome) in expiring_stacks.into_iter().zip(outcomes) {
        match outcome {
            Ok(Verdict::Destroy { expired_at }) => {
                expiry_times.insert(key.clone(), expired_at);
            }
            Ok(Verdict::Keep) => {}
            Err(error) => results.push(Err(error)),
        }
    }

    // `destroyable_groups` leaves out the stacks that another stack still needs, and groups the others. Each group gets one
    // destroy. A group has several stacks only if they use each other in a cycle.
    let expired_stacks: BTreeSet<RecordKey> = expiry_times.keys().cloned().collect();
    let groups = Vec::from_iter(destroyable_groups(&expired_stacks, &records));
    results.extend(each(&groups, |group| start_destroy(invocation, group, &expiry_times, now)).await);
    all_of(results)
}

/// What this pass may do with a stack that has an expiry date.
enum Verdict {
    Keep,
    /// The stack has expired, and an earlier pass has sent the warning.
    Destroy {
        expired_at: Timestamp,
    },
}

/// Sends the warning for a stack, unless an earlier pass has done so. Returns whether the stack may be destroyed now.
async fn warn_and_decide(invocation: &Invocation, key: &RecordKey, now: Timestamp) -> Result<Verdict> {
    let store = &invocation.aws.store;
    let installation = &invocation.settings;
    let tree = invocation.state.records().tree(key, &[]).await?;
    let deploy = tree.merged().and_then(|record| record.deploy()).unwrap_or_default();
    // The stack was chosen from an extract of its record. Since then, it may have lost its expiry or been destroyed.
    let Some(expires_at) = deploy.expiry() else { return Ok(Verdict::Keep) };

    let marker_key = warning_marker(key, &installation.prefix, expires_at);
    let was_warned = store.is_listed(&installation.state_bucket, &marker_key).await?;
    if was_warned {
        // Besides the date, this checks that the stack has no termination protection, and no deploy that has not
        // finished monitoring its alarms.
        let may_be_destroyed = is_expired_and_unprotected(&deploy, now);
        return Ok(if may_be_destroyed {
            Verdict::Destroy { expired_at: expires_at }
        } else {
            Verdict::Keep
        });
    }

    // The warning goes to the stack's own notification topics, and to that of the installation.
    let revisions = invocation.state.revisions(key);
    let revision = revisions.read_if_any(&revisions.source(tree.all()), Fetched::new()).await?;
    let own_topics = revision.into_iter().flat_map(|revision| revision.notification_arns);
    let topics: BTreeSet<String> = own_topics.chain(installation.notice_topic.clone()).collect();
    let notice = Notice::for_expiry(key, &settings::iso_8601(expires_at));
    let mut errors = Vec::new();
    for topic in &topics {
        errors.extend(publish(invocation, topic, &notice).await.err());
    }

    // Without the marker, the stack is not destroyed, and the next pass sends the warning again.
    let any_topic_was_reached = errors.len() < topics.len();
    if topics.is_empty() || any_topic_was_reached {
        store.put(&installation.state_bucket, &marker_key, b"{}".to_vec(), Condition::Always).await?;
    }
    Error::first(errors)?;
    Ok(Verdict::Keep)
}

/// Starts an execution of `cdkd-destroy` for a group of expired stacks.
async fn start_destroy(
    invocation: &Invocation,
    group: &BTreeSet<RecordKey>,
    expiry_times: &BTreeMap<RecordKey, Timestamp>,
    now: Timestamp,
) -> Result<()> {
    let latest_expiry = group.iter().filter_map(|key| expiry_times.get(key)).max().copied().unwrap_or(now);
    // All passes of a day compute the same name, so Step Functions starts the execution only once.
    let (name, input) = destroy_run_for(group, latest_expiry, now);
    let region = &invocation.settings.region;
    let account = &invocation.settings.account;
    let arn =
        format!("arn:{}:states:{region}:{account}:execution:cdkd-destroy:{name}", region.partition().name);
    invocation.aws.executions.start(region, &arn, &json!(input)).await
}
