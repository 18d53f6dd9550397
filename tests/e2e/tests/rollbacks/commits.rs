//! `status` says which commit is live, and a rollback takes one.

use cdkd_e2e::{App, Run, Stack, World, setting, world};
use cdkd_test_support::failures::{add_failing_end, refuse_failing_ends};
use serde_json::{Value, json};

use crate::command_line::command::run;

/// Deploys stacks one after the other, from a commit that repeats one digit. A stack whose name ends with `!` fails.
fn deploy(world: &World, app_name: &str, stacks: &[&str], digit: &str) -> Run {
    let mut app = App::default();
    let mut earlier = Vec::new();
    for stack in stacks {
        let mut template = json!({ "Resources": { "P": setting(&json!(digit)) } });
        if stack.ends_with('!') {
            add_failing_end(&mut template);
        }
        app = app.stack(Stack::new(stack.trim_end_matches('!'), &template).after(&earlier));
        earlier.push(stack.trim_end_matches('!'));
    }
    world.deploy_with(app, json!({ "appName": app_name, "commit": digit.repeat(40) }))
}

/// Returns the digit of each stack, which the service and `status` have to agree on, with `?` if its deploy is only partly through.
fn live<const N: usize>(world: &World, stacks: [&str; N]) -> [String; N] {
    let rows: Vec<Value> =
        serde_json::from_str(&run(world.aws.api(), &["status", "--json"]).shows("")).unwrap();
    stacks.map(|stack| {
        let row = rows.iter().find(|row| row["stack"] == stack).unwrap();
        let digit = world.held(stack);
        assert_eq!(row["commit"], digit.repeat(40));
        if row["incompleteRun"].is_null() { digit } else { digit + "?" }
    })
}

#[test]
fn the_status_has_the_live_commits_through_a_failure_and_a_rollback() {
    let world = world();
    refuse_failing_ends(&world.aws).unwrap();
    let stacks = ["HalfData", "HalfApi"];
    let roll_back = |to: &str| run(world.aws.api(), &["rollback", "--app-name", "half", "--to", to, "--yes"]);
    deploy(&world, "half", &stacks, "a").output();

    deploy(&world, "half", &["HalfData!", "HalfApi"], "b").refused("ProvisioningFailed");
    assert_eq!(live(&world, stacks), ["a", "a"]);

    for _retry in 0..2 {
        deploy(&world, "half", &["HalfData", "HalfApi!"], "c").refused("ProvisioningFailed");
        assert_eq!(live(&world, stacks), ["c?", "a?"]);
    }
    run(world.aws.api(), &["status"]).shows("did not finish deploying HalfApi");

    deploy(&world, "half", &stacks, "d").output();
    assert_eq!(live(&world, stacks), ["d", "d"]);

    roll_back("ccccccc").refuses("has succeeded in all of its stacks");
    roll_back("eeeeeee").refuses("has no run `eeeeeee`");
    roll_back("aaaaaaa").shows("deployed");
    assert_eq!(live(&world, stacks), ["a", "a"]);
}

#[test]
fn a_commit_that_has_gone_to_two_stages_needs_the_stacks() {
    let world = world();
    let stacks = ["StagedDev", "StagedProd"];
    for digit in ["1", "2"] {
        for stack in stacks {
            deploy(&world, "stages", &[stack], digit).output();
        }
    }

    run(world.aws.api(), &["rollback", "--app-name", "stages", "--to", "1111111", "--yes"])
        .refuses("several deploys");
    run(world.aws.api(), &["rollback", "StagedDev", "--to", "2222222~1", "--yes"]).shows("deployed");
    assert_eq!(live(&world, stacks), ["1", "2"]);
}
