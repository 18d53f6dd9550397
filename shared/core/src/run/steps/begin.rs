//! Decides what a run writes into the state record of a stack before it plans.
//!
//! A first deploy may fail at any point, so its record has to show early that the stack is cdkd's, and which app owns
//! it. Any step may be the first to save the record. So these functions are called from several places, such as the
//! stack's session in `shared/aws`, the `resolve` function and the `provision` function.

use crate::address::StackPath;
use crate::provider::exposed_attributes::used_as_secret;
use crate::run::documents::config::StackConfig;
use crate::run::stack::note_deploy;
use crate::state::Deploy;
use crate::state::stack_records::StackRecords;
use crate::state::{Change, Record};
use crate::timestamp::Timestamp;

/// Withdraws a revert that is not this run's own, and notes the attributes that other stacks of the run use as secrets,
/// which the recovery then conceals. Returns the changes that it has made to resources, or `None` if the record stays as
/// it is. A destroy has no `config`.
pub fn prepare_record(record: &mut Record, config: Option<&StackConfig>) -> Option<Vec<Change>> {
    let is_revert = config.is_some_and(|config| config.revert_id.is_some());
    let mut changes = if is_revert { None } else { record.withdraw_revert() };

    for (address, attribute) in config.iter().flat_map(|config| &config.secret_outputs.attributes) {
        if let Some(state) = used_as_secret(record, address, attribute) {
            record.put_resource(address, state.clone());
            changes.get_or_insert_default().push(Change::Put { address: address.clone(), state });
        }
    }
    changes
}

/// Adds the `deploy` section, which marks a record as cdkd's, if the stack has no stored record yet, but has resources
/// from its journal or from a move. A stored record with resources and without that section counts as deployed by
/// another tool.
pub fn note_first_deploy(records: &mut StackRecords, stack_id: &str) {
    if records.stored(&StackPath::ROOT).is_none() && !records.record.is_empty() {
        let was_stored = false;
        note_deploy(&mut records.record, was_stored, stack_id);
    }
}

/// Records the app and the expiry of a stack that was never deployed, so that a prune or the expiry schedule finds
/// what a failed first deploy leaves behind. Returns whether the records have to be saved. Later deploys change the
/// app only when they succeed.
pub fn note_first_ownership(records: &mut StackRecords, config: &StackConfig, stack_id: &str) -> bool {
    let is_stored = records.stored(&StackPath::ROOT).is_some();
    let record = &mut records.record;
    let was_never_deployed = match record.deploy() {
        Some(deploy) => !deploy.deployed && deploy.revision.is_none(),
        // A stored record without deploy settings was written by another tool.
        None => !is_stored,
    };
    if !was_never_deployed {
        return false;
    }

    let recorded = record.deploy().unwrap_or_default();
    let app = config.app.clone().or_else(|| recorded.app.clone());
    let expires_at = config.expires_at(record);
    if app == recorded.app && expires_at == recorded.expiry() {
        return false;
    }

    note_deploy(record, is_stored, stack_id);
    record.set_deploy(&Deploy {
        app,
        expires_at: expires_at.map(Timestamp::as_millis),
        ..record.deploy().unwrap_or_default()
    });
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::references::testing::key;
    use crate::state::{Record, ResourceState};

    #[test]
    fn whose_stack_it_is() {
        let queue = || ResourceState::new("AWS::SQS::Queue", "q");
        // Columns: whether the record existed before, whether it has a resource state, and whether it then counts as
        // deployed.
        for (stored, filled, deployed) in
            [(false, false, false), (false, true, false), (true, false, false), (true, true, true)]
        {
            let mut record = Record::new(&key("P"));
            if filled {
                record.put_resource(&"Q".into(), queue());
            }
            note_deploy(&mut record, stored, "id");
            note_deploy(&mut record, stored, "another");
            let deploy = record.deploy().unwrap();
            assert_eq!((deploy.stack_id.as_str(), deploy.deployed), ("id", deployed), "{stored} {filled}");
        }
    }
}
