//! The rules of an installation bind every way in.

use cdkd_e2e::{QUEUE, Stack, World, producer, setting};
use cdkd_test_support::{Json, Options};
use serde_json::{Value, json};

use crate::command_line::command::run;
use crate::guards::approval::on_terminal;
use crate::resources::lifecycle::resources::{resource, trust};

#[test]
fn a_stack_changes_only_by_a_saved_plan_and_loses_only_named_data() {
    let world = World::start(
        Options::default()
            .parameter("SavedPlanStacks", "Other,Prod*")
            .parameter("NamedDataLossStacks", "Prod*"),
    );
    let api = world.aws.api();
    let app = |value: &str, queue: &str| {
        Stack::with("Prod", &json!({ "P": setting(&json!(value)), queue: { "Type": QUEUE } }))
    };
    let by_plan = |input: Value| {
        world.run("cdkd-deploy", &json!({ "planId": world.run("cdkd-plan", &input).output()["planId"] }))
    };
    let upload = |stack: Stack| world.upload(&stack.into());
    world.deploy(producer("Dev", &[]));
    world.try_deploy(app("one", "Q")).refused("RefusedByRule");
    by_plan(json!({ "assembly": upload(app("one", "Q")) })).output();
    assert_eq!(world.deploy(app("one", "Q")).word(), "unchanged");
    by_plan(json!({ "assembly": upload(app("two", "R")) })).refused("DataLossRefused");
    assert!(!run(api, &["status"]).shows("Prod").contains("failed"));
    by_plan(json!({ "assembly": upload(app("two", "Q")) })).output();

    let of_cloudformation = cdkd_e2e::App::from(producer("ProdOld", &[]));
    crate::migration::adopt::deploy_with_cloudformation(
        api,
        &of_cloudformation,
        &[("ProdOld", "ProdOld.template.json")],
    );
    let adoption = json!({ "adopt": true, "stacks": ["ProdOld"] });
    world.run("cdkd-deploy", &adoption).refused("RefusedByRule");
    assert_eq!(by_plan(adoption).word(), "deployed");

    let mark = world.mark();
    for input in [
        json!({ "rollbackTo": "previous", "stacks": ["Prod"] }),
        json!({ "redeploy": true, "stacks": ["Prod"], "forget": ["Q"] }),
    ] {
        world.run("cdkd-deploy", &input).refused("RefusedByRule");
    }
    for input in [
        json!({ "stacks": ["Prod"], "allowDataLoss": ["Q"] }),
        json!({ "stacks": ["Prod"], "retainAll": true }),
    ] {
        world.run("cdkd-destroy", &input).refused("RefusedByRule");
    }
    run(api, &["release", "Prod", "--yes"]).refuses("RefusedByRule");
    assert_eq!(world.mutations(mark), [""; 0]);
    world.try_deploy(app("three", "Q")).refused("RefusedByRule");
    assert!(!run(api, &["status"]).shows("Prod").contains("failed"));
    let (has_succeeded, screen) = on_terminal(&world, &["rollback", "Prod"], "y\n");
    assert!(has_succeeded, "{screen}");
    assert_eq!(world.held("Prod"), "one");

    let by_hand = json!({ "Name": world.physical_id("Prod", "P"), "Value": "by hand", "Type": "String", "Overwrite": true });
    api.json(Json::Ssm, "PutParameter", &by_hand).unwrap();
    run(api, &["drift", "Prod", "--revert", "--yes"]).refuses("RefusedByRule");
    assert_eq!(world.held("Prod"), "by hand");
    // The first revert finds the marks of the refused one, and the second finds none.
    for _ in 0..2 {
        api.json(Json::Ssm, "PutParameter", &by_hand).unwrap();
        let (has_succeeded, screen) = on_terminal(&world, &["drift", "Prod", "--revert"], "y\nn\n");
        assert!(has_succeeded && world.held("Prod") == "one", "{screen}");
        assert_eq!(screen.matches("[y/N]").count(), 1, "{screen}");
    }

    let planned = world.run("cdkd-destroy", &json!({ "stacks": ["Prod"], "dryRun": true })).output();
    let destroy = ["destroy", "Prod", "--yes", "--plan", planned["planId"].as_str().unwrap()];
    run(api, &destroy).refuses("--allow-data-loss Prod.Q");
    run(api, &[&destroy[..], &["--retain", "P"]].concat()).refuses("out of date");
    run(api, &[&destroy[..], &["--allow-data-loss", "Prod.Q"]].concat()).shows("destroyed");
    assert_eq!(world.queues("Prod"), 0);
}

#[test]
fn the_review_function_of_the_manual_sees_each_plan_and_no_verdict_is_a_refusal() {
    let function = format!("arn:aws:lambda:us-east-1:{}:function:review", cdkd_test_support::ACCOUNT);
    let world = World::start(
        Options::default().parameter("ReviewFunction", &function).parameter("ReviewedStacks", "Prod*"),
    );
    world.give_up_data();
    let reviewer = |code: &str| {
        let function = json!({
            "FunctionName": "review", "Runtime": "python3.13", "Handler": "index.handler", "Code": { "ZipFile": code },
            "Role": { "Fn::GetAtt": ["Role", "Arn"] },
        });
        let role = resource("AWS::IAM::Role", &json!({ "AssumeRolePolicyDocument": trust("lambda") }));
        world.deploy(Stack::with(
            "Reviewer",
            &json!({ "Role": role, "It": resource("AWS::Lambda::Function", &function) }),
        ));
    };
    let refusal = |run: cdkd_e2e::Run| run.refused("RefusedByRule")["message"].to_string();
    let with = |type_name: &str| Stack::with("Prod", &json!({ "It": { "Type": type_name } }));
    assert!(refusal(world.try_deploy(with(QUEUE))).contains("no decision"));

    reviewer(include_str!("../../../../docs/examples/review.py"));
    let plan =
        |stack: Stack| world.run("cdkd-plan", &json!({ "assembly": world.upload(&stack.into()) })).output();
    let allowed = plan(with(QUEUE));
    assert!(allowed["notices"].to_string().contains("the review function allows this plan"), "{allowed}");
    assert!(plan(with("AWS::IAM::User"))["refusals"].to_string().contains("Prod.It is an IAM user"));
    assert!(refusal(world.try_deploy(with("AWS::IAM::User"))).contains("use a role"));
    world.deploy(with(QUEUE));
    let without = Stack::with("Prod", &json!({ "P": setting(&json!("x")) }));
    assert!(refusal(world.try_deploy(without)).contains("Prod.It would lose its data"));

    reviewer("def handler(event, context):\n    raise ValueError()\n");
    assert!(refusal(world.try_destroy(&["Prod"])).contains("` failed; see its"));
    assert_eq!(world.queues("Prod"), 1);
    reviewer(include_str!("../../../../docs/examples/review.py"));
    world.destroy("Prod");
}
