//! Decides which IAM role a step uses to change the resources of a stack (requirement U9).
//!
//! The role of a stack is that of its [revision](crate::revision), the settings of the last deploy that has published
//! its outputs. Until a deploy with another role has published, the record has that role only as an *attempt*. If that
//! deploy is interrupted, a later run finishes its AWS calls with the attempted role.
//!
//! The `provision` function calls this file before it changes resources. A role of `None` means that the stack has no
//! role of its own, so that cdkd uses its own.

use crate::address::StackPath;
use crate::name::RoleArn;
use crate::revision::Revision;
use crate::run::stack::note_deploy;
use crate::safeguard::Safeguard;
use crate::state::stack_records::StackRecords;
use crate::state::tree::NESTED;
use crate::state::{Attempt, Deploy, Record};

/// Returns the role for a destroy. For a stack without a revision, it is the copy in the record.
pub fn for_destroy(record: &Record, revision: Option<Revision>) -> Option<RoleArn> {
    match revision {
        Some(revision) if Safeguard::KeepRoleUntilPublished.is_on() => revision.role,
        _ => record.deploy()?.role,
    }
}

/// Returns the role with which a run finishes the work of an earlier run. `has_open_calls` says whether that run has
/// left AWS calls without a recorded outcome. Only these calls need the role with which they were made, so without them
/// an attempted role is not used.
pub fn for_recovery(record: &Record, has_open_calls: bool) -> Option<RoleArn> {
    let deploy = record.deploy()?;
    match deploy.attempt {
        Some(attempt) if has_open_calls => attempt.role,
        _ => deploy.role,
    }
}

/// Writes the role of a run into the record, before the run's first AWS call. Returns whether the records have to be
/// saved. `stack_id` is for a stack that has no id on record.
pub fn record_role_of_run(records: &mut StackRecords, role: Option<&RoleArn>, stack_id: &str) -> bool {
    let before = records.record.deploy().unwrap_or_default();
    let role_of_last_run = match &before.attempt {
        Some(attempt) => attempt.role.as_ref(),
        None => before.role.as_ref(),
    };
    if role_of_last_run == role {
        return false;
    }

    // `note_deploy` adds the `deploy` section, which has the role, if the record lacks it.
    let is_stored = records.stored(&StackPath::ROOT).is_some();
    note_deploy(&mut records.record, is_stored, stack_id);
    let record = &mut records.record;
    let role = role.cloned();
    let deploy = record.deploy().unwrap_or_default();

    // The role becomes that of the stack at once if it is the stack's role already, or if this is a first deploy. A
    // first deploy has no earlier role to keep, and a destroy needs a role to delete what a failure leaves behind.
    if is_first_deploy(record, &deploy) || deploy.role == role || !Safeguard::KeepRoleUntilPublished.is_on() {
        record.set_deploy(&Deploy { role, attempt: None, ..deploy });
    } else {
        record.set_deploy(&Deploy { attempt: Some(Attempt { role }), ..deploy });
    }
    true
}

/// Whether a record shows no sign of an earlier deploy. Nested stacks and resources that have just moved here
/// (`arrival`) are no such sign.
fn is_first_deploy(record: &Record, deploy: &Deploy) -> bool {
    if deploy.deployed || deploy.revision.is_some() {
        return false;
    }
    record.resource_states().all(|(_, state)| state.type_name() == NESTED || state.arrival().is_some())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::name::RecordKey;
    use crate::run::steps::abort::{UnfinishedState, close_unfinished};
    use crate::state::ResourceState;

    fn role(name: &str) -> Option<RoleArn> {
        format!("arn:aws:iam::123456789012:role/{name}").parse().ok()
    }

    #[test]
    fn u9_the_role_of_a_deploy_that_has_not_published_serves_only_its_own_calls() {
        let mut records = StackRecords::new(&RecordKey::parse("Web", "eu-west-1").unwrap(), BTreeMap::new());
        assert!(!record_role_of_run(&mut records, None, "id"));
        assert!(record_role_of_run(&mut records, role("team").as_ref(), "id"));
        records.record.put_resource(&"Q".into(), ResourceState::new("AWS::SQS::Queue", "https://q"));
        let before = records.record.clone();
        for other in [None, role("wrong")] {
            assert!(
                record_role_of_run(&mut records, other.as_ref(), "id")
                    && !record_role_of_run(&mut records, other.as_ref(), "id")
            );
            assert_eq!(for_recovery(&records.record, true), other);
            assert_eq!(for_recovery(&records.record, false), role("team"));
            assert_eq!(for_destroy(&records.record, None), role("team"));
        }
        let mut destroyed = records.clone();
        assert!(record_role_of_run(&mut destroyed, role("team").as_ref(), "id"));
        close_unfinished(&mut records, Some(UnfinishedState::RolledBack), None, &[]);
        assert_eq!((&records.record, &destroyed.record), (&before, &before));
    }
}
