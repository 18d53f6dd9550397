//! Deploys that are meant to fail, and what runs say of themselves.

use cdkd_e2e::{App, PARAMETER, Run, Stack, World, setting};
use serde_json::{Value, json};

/// Deploys these resources and then one that AWS refuses, and expects a rollback.
#[track_caller]
pub(crate) fn roll_back(world: &World, stack: &str, mut resources: Value) -> Run {
    let value = format!("the last of {stack}");
    let mut last = setting(&json!(value));
    last["DependsOn"] = resources.as_object().unwrap().keys().cloned().collect();
    resources["Last"] = last;
    let hits = world.hits(&value);
    world.fail(PARAMETER, "CREATE", &value);
    let run = world.try_deploy(Stack::with(stack, &resources));
    check_rolled_back(&run, stack);
    assert_eq!(world.hits(&value), hits + 1, "an earlier resource has failed: {}", run.outcome);
    run
}

#[track_caller]
pub(crate) fn check_rolled_back(run: &Run, stack: &str) {
    run.refused("ProvisioningFailed");
    assert_eq!(run.outcomes(), [format!("{stack} rolledBack")], "{}", run.outcome);
}

#[track_caller]
pub(crate) fn check_collision(run: &Run) {
    let cause = run.refused("ProvisioningFailed");
    assert!(cause.to_string().contains("AlreadyExists"), "{cause}");
}

/// Returns a document of a run.
#[track_caller]
pub(crate) fn document(world: &World, run: &Run, path: &str) -> String {
    let body = world.aws.api().get_object(world.aws.runs_bucket(), &format!("runs/{}/{path}", run.name()));
    String::from_utf8(body.unwrap().unwrap_or_else(|| panic!("there is no {path}: {}", run.outcome))).unwrap()
}

#[track_caller]
pub(crate) fn plan(world: &World, app: impl Into<App>) -> Run {
    world.deploy_with(app, json!({ "options": { "dryRun": true } }))
}

/// Returns the physical ids of the steps with this operation in the result of a run.
pub(crate) fn steps(world: &World, run: &Run, operation: &str) -> Vec<String> {
    let result = world.result(run);
    let stacks = result["stacks"].as_array().unwrap().iter();
    let steps = stacks.filter_map(|stack| stack["steps"].as_array()).flatten();
    let wanted = steps.filter(|step| step["operation"] == operation);
    wanted.map(|step| step["physicalId"].as_str().unwrap_or_default().to_owned()).collect()
}
