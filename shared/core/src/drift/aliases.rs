//! Decides whether a Lambda alias that points to another version has drifted.
//!
//! `CodeDeploy` shifts the traffic of aliases, so the general comparison puts such a change into `Differences::others`,
//! the changes that do not count as drift. If the stack shows that `CodeDeploy` does not manage the alias, somebody has
//! moved it by hand. This module then moves the change to `Differences::deployed`, which has the drift.

use std::mem;

use crate::address::ResourceAddress;
use crate::resource_types::{DEPLOYMENT_GROUP, LAMBDA_ALIAS};
use crate::stack_plan::live::compare::Differences;
use crate::state::{Record, ResourceState};

/// The properties that say which versions get the traffic.
const TRAFFIC: [&str; 2] = ["FunctionVersion", "RoutingConfig"];

/// Counts the changes of an alias's traffic as drift, unless `CodeDeploy` may have made them.
pub fn count_moves_by_hand(record: &Record, address: &ResourceAddress, differences: &mut Differences) {
    let Some(alias) = record.view(address) else { return };
    if alias.type_name() != LAMBDA_ALIAS {
        return;
    }

    let stack_resources: Vec<&ResourceState> = record.resource_states().map(|(_, state)| state).collect();
    if !may_be_shifted(alias, &stack_resources) {
        count_as_drift(alias, differences);
    }
}

fn count_as_drift(alias: &ResourceState, differences: &mut Differences) {
    for difference in mem::take(&mut differences.others) {
        if is_traffic_set_by_template(alias, &difference.property) {
            differences.deployed.push(difference);
        } else {
            differences.others.push(difference);
        }
    }
}

/// Whether `path` is in a traffic property that the template sets. A revert could not restore any other.
fn is_traffic_set_by_template(alias: &ResourceState, path: &str) -> bool {
    TRAFFIC.into_iter().any(|name| path.starts_with(name) && alias.properties().get(name).is_some())
}

/// Whether `CodeDeploy` may shift the traffic of an alias. `stack_resources` are the resources of its stack.
fn may_be_shifted(alias: &ResourceState, stack_resources: &[&ResourceState]) -> bool {
    let is_managed_by_cloudformation = alias.stack().is_some();
    if has_codedeploy_policy(alias) || is_managed_by_cloudformation {
        return true;
    }

    // A record that comes from another tool has no update policies before its first deploy, so any alias may belong to
    // a deployment group.
    let has_deployment_group = stack_resources.iter().copied().any(is_deployment_group_for_lambda);
    has_deployment_group && !stack_resources.iter().copied().any(has_codedeploy_policy)
}

fn is_deployment_group_for_lambda(state: &ResourceState) -> bool {
    state.type_name() == DEPLOYMENT_GROUP && state.properties()["ECSServices"].is_null()
}

/// Whether an alias has the update policy that hands its traffic to `CodeDeploy`. The record keeps the attribute
/// `UpdatePolicy` among the properties.
fn has_codedeploy_policy(state: &ResourceState) -> bool {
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
