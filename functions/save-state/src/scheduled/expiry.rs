//! The schedule warns of stacks that are about to [expire](cdkd_core::run::expiry). A later pass starts their destroy.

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

pub(crate) async fn sweep(invocation: &Invocation) -> Result<()> {
    let regions = View::new(invocation).all_extracts().await?;
    let records: Vec<Extract<'_>> = regions.iter().flat_map(|region| region.iter()).collect();
    let now = settings::now();
    let ending = ending(&records, now);
    let found = each(&ending, |key| warn(invocation, key, now)).await;
    let mut ends = BTreeMap::new();
    let mut results = Vec::new();
    for (key, end) in ending.into_iter().zip(found) {
        results.push(end.map(|end| ends.extend(end.map(|end| (key.clone(), end)))));
    }
    let groups = Vec::from_iter(unused(&ends.keys().cloned().collect(), &records));
    results.extend(each(&groups, |group| start_destroy(invocation, group, &ends, now)).await);
    all_of(results)
}

/// Warns of the end of a stack, unless an earlier pass has done so. In that case, returns the end if the stack may go.
async fn warn(invocation: &Invocation, key: &RecordKey, now: Timestamp) -> Result<Option<Timestamp>> {
    let store = &invocation.aws.store;
    let installation = &invocation.settings;
    let tree = invocation.state.records().tree(key, &[]).await?;
    let deploy = tree.merged().and_then(|record| record.deploy()).unwrap_or_default();
    let Some(end) = deploy.expiry() else { return Ok(None) };
    let warned = warning_marker(key, &installation.prefix, end);
    if store.is_listed(&installation.state_bucket, &warned).await? {
        return Ok(is_over(&deploy, now).then_some(end));
    }
    let revisions = invocation.state.revisions(key);
    let revision = revisions.read_if_any(&revisions.source(tree.all()), Fetched::new()).await?;
    let own_topics = revision.into_iter().flat_map(|revision| revision.notification_arns);
    let topics: BTreeSet<String> = own_topics.chain(installation.notice_topic.clone()).collect();
    let notice = Notice::for_expiry(key, &settings::iso_8601(end));
    let mut errors = Vec::new();
    for topic in &topics {
        errors.extend(publish(invocation, topic, &notice).await.err());
    }
    // A stack stays if nobody could be warned.
    if errors.is_empty() || errors.len() < topics.len() {
        store.put(&installation.state_bucket, &warned, b"{}".to_vec(), Condition::Always).await?;
    }
    Error::first(errors).map(|()| None)
}

async fn start_destroy(
    invocation: &Invocation,
    group: &BTreeSet<RecordKey>,
    ends: &BTreeMap<RecordKey, Timestamp>,
    now: Timestamp,
) -> Result<()> {
    let end = group.iter().filter_map(|key| ends.get(key)).max().copied().unwrap_or(now);
    let (name, input) = destroy_of(group, end, now);
    let region = &invocation.settings.region;
    let account = &invocation.settings.account;
    let arn =
        format!("arn:{}:states:{region}:{account}:execution:cdkd-destroy:{name}", region.partition().name);
    invocation.aws.executions.start(region, &arn, &json!(input)).await
}
