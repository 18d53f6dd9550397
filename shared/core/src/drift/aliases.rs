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
pub fn treat_manual_moves_as_drift(
    record: &Record,
    address: &ResourceAddress,
    differences: &mut Differences,
) {
    let Some(alias) = record.view(address) else { return };
    if alias.type_name() != LAMBDA_ALIAS {
        return;
    }

    let stack_resources: Vec<&ResourceState> = record.resource_states().map(|(_, state)| state).collect();
    if !may_be_shifted(alias, &stack_resources) {
        count_as_drift(alias, differences);
    }
}

/// Moves the changes of the alias's traffic from `differences.others` to `differences.deployed`.
fn count_as_drift(alias: &ResourceState, differences: &mut Differences) {
    for difference in mem::take(&mut differences.others) {
        if is_traffic_set_by_template(alias, &difference.property) {
            differences.deployed.push(difference);
        } else {
            differences.others.push(difference);
        }
    }
}

/// Whether `path` is in a traffic property that the template sets. For example, a `RoutingConfig` that somebody has
/// added in the console is not drift if the template has none.
fn is_traffic_set_by_template(alias: &ResourceState, path: &str) -> bool {
    TRAFFIC.into_iter().any(|name| path.starts_with(name) && alias.properties().get(name).is_some())
}

/// Whether `CodeDeploy` may shift the traffic of an alias. In doubt, the answer is yes, so that a deployment by
/// `CodeDeploy` is not reported as drift. `stack_resources` are the resources of the alias's stack.
fn may_be_shifted(alias: &ResourceState, stack_resources: &[&ResourceState]) -> bool {
    // CloudFormation manages an alias that is in a single-resource stack, or that an adoption has left in its stack.
    let is_managed_by_cloudformation = alias.stack().is_some();
    if has_codedeploy_policy(alias) || is_managed_by_cloudformation {
        return true;
    }

    // A record that another tool has written has no update policies until cdkd deploys the stack. Such a record shows
    // as a stack with a deployment group, but without any `CodeDeploy` update policy. Each of its aliases may then
    // belong to the deployment group.
    let has_deployment_group = stack_resources.iter().copied().any(may_be_deployment_group_for_lambda);
    let has_any_codedeploy_policy = stack_resources.iter().copied().any(has_codedeploy_policy);
    has_deployment_group && !has_any_codedeploy_policy
}

/// Whether a resource is a deployment group that may be for Lambda. Only a group for ECS services is ruled out.
fn may_be_deployment_group_for_lambda(state: &ResourceState) -> bool {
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
