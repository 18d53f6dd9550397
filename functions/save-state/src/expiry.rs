//! The schedule warns of stacks that are about to expire. A later pass starts their destroy.

use cdkd_aws::clients::topics::publish;
use cdkd_aws::references::View;
use cdkd_aws::store::Condition;
use cdkd_aws::store::revisions::Fetched;
use cdkd_aws::{Invocation, settings};
use cdkd_core::digest::Digest;
use cdkd_core::input::execution::StartDestroy;
use cdkd_core::name::RecordKey;
use cdkd_core::references::scan;
use cdkd_core::run::reports::notice::Notice;
use cdkd_core::{Error, Result};
use serde_json::json;

use crate::{all_of, each};

/// How long before its end a stack is warned of, and how often a destroy that has failed is tried again, in milliseconds.
const DAY: i64 = 24 * 60 * 60 * 1000;

pub(crate) async fn sweep(invocation: &Invocation) -> Result<()> {
    let (extracts, now) = (View::new(invocation).all_extracts().await?, settings::now());
    let all = || extracts.iter().flat_map(|region| region.iter());
    let due = all().filter(|(_, it)| it.is_ok_and(|it| it.expires_at.is_some_and(|end| end - DAY <= now)));
    let due: Vec<&RecordKey> = due.map(|(key, _)| key).collect();
    let is_used =
        |key: &RecordKey| scan::consumers(key, None, all()).map_or(true, |scan| !scan.consumers.is_empty());
    all_of(each(&due, |key| attend(invocation, key, is_used(key), now)).await)
}

async fn attend(invocation: &Invocation, key: &RecordKey, is_used: bool, now: i64) -> Result<()> {
    let (store, installation) = (&invocation.aws.store, &invocation.settings);
    let tree = invocation.state.records().tree(key, &[]).await?;
    let deploy = tree.merged().and_then(|record| record.deploy()).unwrap_or_default();
    let Some(end) = deploy.expires_at else { return Ok(()) };
    // A deploy or a destroy of the stack deletes this object.
    let warned = format!("{}expiry-{end}.json", key.templates(&installation.prefix));
    if !store.is_listed(&installation.state_bucket, &warned).await? {
        let revisions = invocation.state.revisions(key);
        let revision = revisions.read_if_any(&revisions.source(tree.all()), Fetched::new()).await?;
        let topics =
            revision.into_iter().flat_map(|it| it.notification_arns).chain(installation.notice_topic.clone());
        let (notice, mut errors) = (Notice::of_expiry(key, &settings::at(end)), Vec::new());
        let topics = topics.collect::<std::collections::BTreeSet<_>>();
        for topic in &topics {
            errors.extend(publish(invocation, topic, &notice).await.err());
        }
        // A stack stays if nobody could be warned.
        if errors.is_empty() || errors.len() < topics.len() {
            store.put(&installation.state_bucket, &warned, b"{}".to_vec(), Condition::Always).await?;
        }
        return Error::first(errors);
    }
    if now < end || is_used || deploy.termination_protection {
        return Ok(());
    }
    let input = StartDestroy {
        stacks: vec![key.stack.to_string()],
        region: Some(key.region.to_string()),
        only_if_expired: true,
        lock_wait_seconds: 600,
        started_by: "the schedule".to_owned(),
        ..StartDestroy::default()
    };
    // All passes of a day give the run the same name, and Step Functions starts it only once.
    let attempt = Digest::of(format!("{key} {end} {}", (now - end) / DAY).as_bytes());
    let (region, account) = (&installation.region, &installation.account);
    let name: String = format!("expiry-{attempt}").chars().take(31).collect();
    let arn =
        format!("arn:{}:states:{region}:{account}:execution:cdkd-destroy:{name}", region.partition().name);
    invocation.aws.executions.start(region, &arn, &json!(input)).await
}
