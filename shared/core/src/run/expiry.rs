//! Decides what happens to stacks that were deployed with an expiry (`--expire-in`).
//!
//! A scheduled *sweep* reads all state records, warns a day before a stack expires, and then starts a destroy. Nobody
//! reviews the plan of that destroy, so the sweep never destroys a stack that another stack needs (requirement G14).
//!
//! The sweep is `scheduled/expiry.rs` of `save-state`. It narrows the stacks down with [`expiring_or_expired`],
//! [`is_expired_and_unprotected`] and [`destroyable_groups`]. For each group that remains, it starts the run that
//! [`destroy_run_for`] describes. `cdkdctl` calls [`obstacle`] to explain why an expired stack still exists.
//!
//! The parameter `records` has an `Extract` of each state record. That is its key, together with either the part that
//! has its expiry, exports and imports, or the error from reading it.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::digest::Digest;
use crate::error::Result;
use crate::input::execution::StartDestroy;
use crate::name::RecordKey;
use crate::references::edges::{Edges, Extract};
use crate::references::export_state::root_stack_of;
use crate::references::{readers, scan};
use crate::stack_plan::is_deleted_by_policy;
use crate::state::{Deploy, Record};
use crate::text::abridged;
use crate::timestamp::Timestamp;

/// How long before the expiry the warning is sent, and how often a failed destroy is retried.
const DAY: Duration = Duration::from_hours(24);
/// How many seconds a destroy waits for other runs.
const LOCK_WAIT_SECONDS: u32 = 600;
/// The length of the name of a destroy run.
const RUN_NAME_LENGTH: usize = 31;

/// Returns the stacks that expire in less than a day, or have expired.
pub fn expiring_or_expired<'r>(records: &[Extract<'r>], now: Timestamp) -> Vec<&'r RecordKey> {
    let mut stacks = Vec::new();
    for (key, record) in records {
        if let Ok(record) = record
            && let Some(expires_at) = record.expires_at
            && expires_at - DAY <= now
        {
            stacks.push(*key);
        }
    }
    stacks
}

/// Whether a stack has expired and its own record allows the destroy. A *staged* deploy, which has not finished
/// monitoring its alarms, prevents the destroy, because that deploy may have been about to remove the expiry.
pub fn is_expired_and_unprotected(deploy: &Deploy, now: Timestamp) -> bool {
    deploy.expiry().is_some_and(|expires_at| expires_at <= now)
        && !deploy.termination_protection
        && !deploy.is_staged
}

/// Returns the `expired` stacks that no other stack needs, in groups that are each destroyed by one run.
///
/// For example, `Api` imports from `Data`, and both have expired. This sweep destroys only `Api`, and a later sweep
/// destroys `Data`. A group has several stacks only if they need each other in a cycle.
pub fn destroyable_groups(
    expired: &BTreeSet<RecordKey>,
    records: &[Extract<'_>],
) -> BTreeSet<BTreeSet<RecordKey>> {
    let edges = Edges::from_extracts(records);
    let mut groups = BTreeSet::new();
    for key in expired {
        let mut group = edges.dependents([key]);

        // `group` has the direct and indirect dependents. Usually there are none, and the stack is destroyed alone.
        // Otherwise each dependent must have expired, and the stack must depend on it in turn, so that neither could go
        // first.
        let all_dependents_are_in_expired_cycle =
            group.iter().all(|other| expired.contains(other) && edges.dependents([other]).contains(key));
        if !all_dependents_are_in_expired_cycle {
            continue;
        }
        group.insert(key.clone());

        // A record that cannot be read may belong to a stack that needs this one.
        if readers::check_complete(key, records).is_err() {
            continue;
        }
        if group.iter().any(|member| may_be_imported_outside(member, &group, records)) {
            continue;
        }
        groups.insert(group);
    }
    groups
}

/// Whether a stack outside `group` may import from `member`. For example, an export has moved from `Old` to `member`,
/// and the record of its consumer still names `Old`. The edges on record miss that import, and only a scan finds it.
fn may_be_imported_outside(member: &RecordKey, group: &BTreeSet<RecordKey>, records: &[Extract<'_>]) -> bool {
    let no_export_filter = None;
    // A scan that fails cannot exclude an importer.
    let Ok(scanned) = scan::consumers(member, no_export_filter, records.iter().copied()) else { return true };
    scanned.consumers.iter().any(|consumer| !group.contains(&root_stack_of(&consumer.key)))
}

/// Returns the key of the object that records that the expiry warning was sent. A deploy or a destroy deletes it.
pub fn warning_marker(key: &RecordKey, prefix: &str, expires_at: Timestamp) -> String {
    format!("{}expiry-{}.json", key.templates(prefix), expires_at.as_millis())
}

/// Returns why an expired stack is not destroyed, if the records show a reason.
///
/// The sweep tests the same conditions in `is_expired_and_unprotected` and `destroyable_groups`, except for imported
/// resources. For those, the run itself refuses the destroy (`run/plan/refusals/owners.rs`).
pub fn obstacle(key: &RecordKey, record: &Record, records: &[Extract<'_>]) -> Option<String> {
    const MAX_LISTED: usize = 10;

    let deploy = record.deploy().unwrap_or_default();
    if deploy.termination_protection {
        return Some("it has termination protection".to_owned());
    }
    if deploy.is_staged {
        return Some(
            "cdkd does not destroy it while its last deploy has not finished monitoring its rollback \
         alarms. If that deploy was stopped, deploy again or roll back"
                .to_owned(),
        );
    }
    if let Some((address, _)) =
        record.resource_states().find(|(_, state)| state.is_imported() && is_deleted_by_policy(state))
    {
        return Some(format!(
            "cdkd does not destroy it, because that would delete `{address}`, an existing resource that was \
         imported into it. Destroy the stack yourself, or keep it by deploying with `--expire-in never`"
        ));
    }

    let dependents = match stacks_that_need(key, records) {
        Ok(dependents) => dependents,
        Err(error) => return Some(error.message().to_owned()),
    };
    if dependents.is_empty() {
        return None;
    }
    let names: Vec<String> = dependents.iter().map(ToString::to_string).collect();
    Some(format!("these stacks need it: {}", abridged(&names, MAX_LISTED, ", ")))
}

/// Returns the other stacks that depend on a stack or import from it. It fails if a record cannot be read.
fn stacks_that_need(key: &RecordKey, records: &[Extract<'_>]) -> Result<BTreeSet<RecordKey>> {
    readers::check_complete(key, records)?;
    let no_export_filter = None;
    let scanned = scan::consumers(key, no_export_filter, records.iter().copied())?;

    let mut dependents = Edges::from_extracts(records).dependents([key]);
    dependents.extend(scanned.consumers.iter().map(|consumer| root_stack_of(&consumer.key)));
    dependents.remove(key);
    Ok(dependents)
}

/// Returns the name and the input of the run that destroys a group. `expires_at` is the latest expiry in the group. The
/// name changes only with each full day since that expiry, so Step Functions starts the run once a day at most.
pub fn destroy_run_for(
    group: &BTreeSet<RecordKey>,
    expires_at: Timestamp,
    now: Timestamp,
) -> (String, StartDestroy) {
    let regions: BTreeSet<_> = group.iter().map(|key| key.region.to_string()).collect();
    let input = StartDestroy {
        stacks: group.iter().map(|key| key.stack.to_string()).collect(),
        region: if regions.len() == 1 { regions.into_iter().next() } else { None },
        only_if_expired: true,
        lock_wait_seconds: LOCK_WAIT_SECONDS,
        started_by: "the schedule".to_owned(),
        ..StartDestroy::default()
    };
    (destroy_run_name(group, expires_at, now), input)
}

/// Returns a name that changes once a day, so that a failed destroy is retried on the next day.
fn destroy_run_name(group: &BTreeSet<RecordKey>, expires_at: Timestamp, now: Timestamp) -> String {
    let stacks: Vec<String> = group.iter().map(ToString::to_string).collect();
    let days_late = now.since(expires_at).as_secs() / DAY.as_secs();
    let attempt_digest =
        Digest::compute(format!("{} {} {days_late}", stacks.join(" "), expires_at.as_millis()).as_bytes());
    format!("expiry-{attempt_digest}").chars().take(RUN_NAME_LENGTH).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::{Code, Error};
    use crate::references::edges::tests::key;
    use crate::references::imports::RecordedReads;
    use crate::references::readers::tests::{extract, reading};
    use crate::state::Dependency;

    fn depending_on(stack: &str) -> RecordedReads {
        let dependency = Dependency { source_stack: stack.into(), source_region: "us-east-1".into() };
        RecordedReads { depends_on: [dependency].into(), ..RecordedReads::default() }
    }

    fn groups(over: &[&str], stacks: Vec<(&str, RecordedReads)>) -> Vec<String> {
        let stored: Vec<_> = stacks.into_iter().map(|(name, reads)| extract(name, reads)).collect();
        let records: Vec<Extract<'_>> = stored.iter().map(|(key, record)| (key, Ok(record))).collect();
        let names =
            |group: BTreeSet<RecordKey>| group.iter().map(|key| key.stack.as_str()).collect::<String>();
        destroyable_groups(&over.iter().copied().map(key).collect(), &records)
            .into_iter()
            .map(names)
            .collect()
    }

    #[test]
    fn g14_a_stack_does_not_expire_under_another_one() {
        for reads in [reading("A", Some("x")), reading("A", None), depending_on("A")] {
            let stacks = || {
                vec![("A", RecordedReads::default()), ("B", reads.clone()), ("C", RecordedReads::default())]
            };
            assert_eq!(groups(&["A", "C"], stacks()), ["C"]);
            assert_eq!(groups(&["A", "B"], stacks()), ["B"]);
        }
    }

    #[test]
    fn stacks_that_read_each_other_expire_together() {
        let stacks = || vec![("A", reading("B", None)), ("B", reading("A", None))];
        assert_eq!(groups(&["A", "B"], stacks()), ["AB"]);
        assert_eq!(groups(&["A"], stacks()), [""; 0]);
    }

    #[test]
    fn nothing_expires_while_a_record_cannot_be_read() {
        let (own, record) = extract("A", RecordedReads::default());
        let other = key("B");
        let error = Error::new(Code::InvalidState, "it is no JSON");
        assert!(
            destroyable_groups(&[own.clone()].into(), &[(&own, Ok(&record)), (&other, Err(&error))])
                .is_empty()
        );
    }

    #[test]
    fn a_destroy_is_started_once_a_day() {
        let name = |now| destroy_run_for(&[key("A")].into(), Timestamp::from_millis(1000), now).0;
        assert_eq!(name(Timestamp::from_millis(2000)), name(Timestamp::EPOCH + DAY));
        assert_ne!(name(Timestamp::from_millis(2000)), name(Timestamp::from_secs(1) + DAY));
    }

    #[test]
    fn a_protected_stack_is_never_over() {
        let deploy = |is_protected| Deploy {
            expires_at: Some(5),
            termination_protection: is_protected,
            ..Deploy::default()
        };
        assert_eq!(
            [
                is_expired_and_unprotected(&deploy(false), Timestamp::from_millis(4)),
                is_expired_and_unprotected(&deploy(false), Timestamp::from_millis(5)),
                is_expired_and_unprotected(&deploy(true), Timestamp::from_millis(9))
            ],
            [false, true, false]
        );
    }
}
