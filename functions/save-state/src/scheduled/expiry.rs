//! Destroys stacks that have [expired](cdkd_core::run::expiry), as part of the scheduled `sweep`. A deploy can give a
//! temporary stack an expiry date. One pass sends a warning to SNS and leaves a marker object, and only a later pass
//! starts the destroy.

use std::collections::{BTreeMap, BTreeSet};

use cdkd_aws::clients::topics::publish;
use cdkd_aws::references::View;
use cdkd_aws::store::Condition;
use cdkd_aws::store::revisions::Fetched;
use cdkd_aws::{Invocation, settings};
use cdkd_core::name::RecordKey;
use cdkd_core::references::edges::Extract;
use cdkd_core::render::notice::Notice;
use cdkd_core::run::expiry::{destroy_of, ending, is_over, unused, warning_marker};
use cdkd_core::timestamp::Timestamp;
use cdkd_core::{Error, Result};
use serde_json::json;

use crate::{all_of, each};

/// Warns about the stacks that expire soon, and starts a destroy for those that have expired and that no other stack
/// uses.
pub(crate) async fn sweep(invocation: &Invocation) -> Result<()> {
    let regions = View::new(invocation).all_extracts().await?;
    let records: Vec<Extract<'_>> = regions.iter().flat_map(|region| region.iter()).collect();
    let now = settings::now();

    // These stacks expire soon or have expired.
    let ending = ending(&records, now);
    let found = each(&ending, |key| warn(invocation, key, now)).await;

    let mut expiry_times = BTreeMap::new();
    let mut results = Vec::new();
    for (key, outcome) in ending.into_iter().zip(found) {
        match outcome {
            Ok(Some(expires_at)) => {
                expiry_times.insert(key.clone(), expires_at);
            }
            Ok(None) => {}
            Err(error) => results.push(Err(error)),
        }
    }

    // Of the expired stacks, keep those that no other stack uses. Each group gets one destroy.
    let groups = Vec::from_iter(unused(&expiry_times.keys().cloned().collect(), &records));
    results.extend(each(&groups, |group| start_destroy(invocation, group, &expiry_times, now)).await);
    all_of(results)
}

/// Sends the warning for a stack, unless an earlier pass has done so. Returns the expiry time if the warning was sent
/// earlier and the stack has now expired.
async fn warn(invocation: &Invocation, key: &RecordKey, now: Timestamp) -> Result<Option<Timestamp>> {
    let store = &invocation.aws.store;
    let installation = &invocation.settings;
    let tree = invocation.state.records().tree(key, &[]).await?;
    let deploy = tree.merged().and_then(|record| record.deploy()).unwrap_or_default();
    let Some(expires_at) = deploy.expiry() else { return Ok(None) };
    let marker_key = warning_marker(key, &installation.prefix, expires_at);
    if store.is_listed(&installation.state_bucket, &marker_key).await? {
        return Ok(is_over(&deploy, now).then_some(expires_at));
    }

    let revisions = invocation.state.revisions(key);
    let revision = revisions.read_if_any(&revisions.source(tree.all()), Fetched::new()).await?;
    let own_topics = revision.into_iter().flat_map(|revision| revision.notification_arns);
    let topics: BTreeSet<String> = own_topics.chain(installation.notice_topic.clone()).collect();
    let notice = Notice::for_expiry(key, &settings::iso_8601(expires_at));
    let mut errors = Vec::new();
    for topic in &topics {
        errors.extend(publish(invocation, topic, &notice).await.err());
    }

    // If no topic received the warning, no marker is written, so the stack is not destroyed.
    if errors.is_empty() || errors.len() < topics.len() {
        store.put(&installation.state_bucket, &marker_key, b"{}".to_vec(), Condition::Always).await?;
    }
    Error::first(errors).map(|()| None)
}

/// Starts an execution of `cdkd-destroy` for a group of expired stacks.
async fn start_destroy(
    invocation: &Invocation,
    group: &BTreeSet<RecordKey>,
    expiry_times: &BTreeMap<RecordKey, Timestamp>,
    now: Timestamp,
) -> Result<()> {
    let end = group.iter().filter_map(|key| expiry_times.get(key)).max().copied().unwrap_or(now);
    let (name, input) = destroy_of(group, end, now);
    let region = &invocation.settings.region;
    let account = &invocation.settings.account;
    let arn =
        format!("arn:{}:states:{region}:{account}:execution:cdkd-destroy:{name}", region.partition().name);
    invocation.aws.executions.start(region, &arn, &json!(input)).await
}
