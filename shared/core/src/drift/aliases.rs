//! Decides whether a Lambda alias that points to another version has drifted.
//!
//! `CodeDeploy` shifts the traffic of aliases, so the general comparison lists such a change under `others`, which is
//! not drift. If the stack shows that `CodeDeploy` does not manage the alias, somebody has moved it by hand, and the
//! drift check moves the change to `deployed`.

use std::mem;

use crate::address::ResourceAddress;
use crate::resource_types::{DEPLOYMENT_GROUP, LAMBDA_ALIAS};
use crate::stack_plan::live::compare::Differences;
use crate::state::{Record, ResourceState};

/// The properties that say which versions get the traffic.
const TRAFFIC: [&str; 2] = ["FunctionVersion", "RoutingConfig"];

/// Counts the changes of an alias's traffic as drift, unless `CodeDeploy` may have made them.
pub fn count_moves_by_hand(record: &Record, address: &ResourceAddress, differences: &mut Differences) {
    let Some(alias) = record.view(address).filter(|state| state.type_name() == LAMBDA_ALIAS) else { return };
    let all: Vec<&ResourceState> = record.resource_states().map(|(_, state)| state).collect();

    if !may_be_shifted(alias, &all) {
        count_as_drift(alias, differences);
    }
}

fn count_as_drift(alias: &ResourceState, differences: &mut Differences) {
    for difference in mem::take(&mut differences.others) {
        // A revert sends only what the template sets.
        let is_changed =
            |name: &&str| difference.property.starts_with(*name) && alias.properties().get(*name).is_some();
        if TRAFFIC.iter().any(is_changed) {
            differences.deployed.push(difference);
        } else {
            differences.others.push(difference);
        }
    }
}

/// Whether `CodeDeploy` may shift the traffic of an alias. `stack_resources` are the resources of its stack.
fn may_be_shifted(alias: &ResourceState, stack_resources: &[&ResourceState]) -> bool {
    if has_update_policy(alias) || alias.stack().is_some() {
        return true;
    }

    // A record that comes from another tool has no update policies before its first deploy, so any alias may belong to
    // a deployment group.
    let is_group_for_lambda = |state: &&ResourceState| {
        state.type_name() == DEPLOYMENT_GROUP && state.properties()["ECSServices"].is_null()
    };
    stack_resources.iter().any(is_group_for_lambda) && !stack_resources.iter().copied().any(has_update_policy)
}

fn has_update_policy(state: &ResourceState) -> bool {
    state.properties()["UpdatePolicy"].get("CodeDeployLambdaAliasUpdate").is_some()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::schema::lookup;
    use crate::stack_plan::live::compare::compare;

    #[test]
    fn a_moved_alias_is_drift_unless_codedeploy_may_have_moved_it() {
        let mut plain = ResourceState::new(LAMBDA_ALIAS, "f:live");
        plain.set_properties(json!({ "FunctionVersion": "1" }));
        let mut shifted = ResourceState::new(LAMBDA_ALIAS, "g:live");
        shifted.set_properties(json!({ "UpdatePolicy": { "CodeDeployLambdaAliasUpdate": {} } }));
        let group = ResourceState::new(DEPLOYMENT_GROUP, "group");

        assert!(!may_be_shifted(&plain, &[&plain]));
        assert!(!may_be_shifted(&plain, &[&plain, &shifted, &group]));
        assert!(may_be_shifted(&shifted, &[&shifted]));
        assert!(may_be_shifted(&plain, &[&plain, &group]));

        let live = json!({ "FunctionVersion": "2" });
        let mut differences = compare(&lookup(LAMBDA_ALIAS).unwrap(), plain.properties(), None, &live);
        count_as_drift(&plain, &mut differences);
        assert_eq!([differences.deployed.len(), differences.others.len()], [1, 0]);
    }
}
