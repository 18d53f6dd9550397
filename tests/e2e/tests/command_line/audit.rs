//! One command answers each question of an audit, and a system that starts executions can repeat them.

use cdkd_e2e::{QUEUE, Stack, setting, world};
use cdkd_test_support::{Json, Query};
use serde_json::{Value, json};

use super::command::{hint_of, run};
use super::screens::on_dumb_terminal;

fn queue(path: &str, timeout: u32, policy: &str) -> Value {
    json!({
        "Type": QUEUE, "Properties": { "VisibilityTimeout": timeout }, "DeletionPolicy": policy,
        "Metadata": { "aws:cdk:path": format!("{path}/Resource") },
    })
}

#[test]
fn the_history_has_the_values_of_a_resource_and_of_a_run_also_across_a_move() {
    let world = world();
    let api = world.aws.api();
    api.json(
        Json::SecretsManager,
        "CreateSecret",
        &json!({ "Name": "audited", "SecretString": "Zq8-audited-4711" }),
    )
    .unwrap();
    let reference = "{{resolve:secretsmanager:audited}}";
    let mut key = setting(&json!(reference));
    key["Metadata"] = json!({ "aws:cdk:path": "Audit/Api/Key/Resource" });
    let by = |name: &str| json!({ "startedBy": format!("AWSReservedSSO_Administrator_0123456789abcdef/{name}"), "commit": "c0ffee".repeat(6) });
    let first = |timeout| {
        Stack::with("Audit-Api", &json!({ "Key": key, "Jobs": queue("Audit/Api/Jobs", timeout, "Delete") }))
    };
    let second = |timeout, policy| {
        [
            Stack::with("Audit-Api", &json!({ "Key": key })),
            Stack::with("Audit-Data", &json!({ "Work": queue("Audit/Data/Work", timeout, policy) })),
        ]
    };
    world.deploy_with(first(30), by("ada"));
    let edit = world.deploy_with(first(60), by("bob"));
    world
        .deploy_with(
            second(60, "Delete"),
            json!({ "moveResources": { "resources": { "Audit-Api.Jobs": "Audit-Data.Work" } } }),
        )
        .output();
    world.deploy_with(second(90, "Retain"), by("eve"));

    let said = run(api, &["history", "Audit/Data/Work"]).shows("from Audit-Api.Jobs");
    let expected = [
        "/eve",
        "VisibilityTimeout: 60 → 90",
        "\"Delete\" → \"Retain\"",
        "move",
        "/bob",
        "30 → 60",
        "/ada",
        "+ VisibilityTimeout: 30",
    ];
    let positions = expected.map(|text| said.find(text).unwrap_or_else(|| panic!("no {text} in {said}")));
    assert!(positions.is_sorted() && !said.contains("Key"), "{said}");
    run(api, &["history", "Audit/Api/Jobs"]).shows("to Audit-Data.Work");

    let of_run: Value = run(api, &["history", &edit.name()[..8], "--json"]).shows("[").parse().unwrap();
    assert_eq!(
        of_run[0]["changes"][0]["differences"],
        json!([{ "path": "VisibilityTimeout", "before": 30, "after": 60 }])
    );
    assert_eq!(of_run.as_array().unwrap().len(), 1);

    run(api, &["resources", "Audit/Data/Work"]).shows("VisibilityTimeout: 90");
    for command in ["resources", "history"] {
        assert!(!run(api, &[command, "Audit/Api/Key"]).shows(reference).contains("Zq8"));
    }

    let (_, screen) = on_dumb_terminal(&world, &["history", "Audit-*", "--quiet"], &json!([]));
    let rows: Vec<&str> = screen.lines().skip_while(|line| !line.starts_with("time")).skip(1).collect();
    assert!(
        rows.len() == 5 && rows.iter().all(|row| row.contains("deploy") && row.chars().count() <= 100),
        "{screen}"
    );
    assert!(screen.contains("/eve  c0ffeec0"), "{screen}");
}

#[test]
fn a_destroy_is_in_the_history_and_can_be_repeated_and_what_it_retains_is_listed_while_it_exists() {
    let world = world();
    let api = world.aws.api();
    let tenant = |name: &str| {
        let kept = |id: &str| queue(&format!("Tenant/{name}/{id}"), 30, "Retain");
        Stack::with(
            &format!("Tenant-{name}"),
            &json!({ "Orders": kept("Orders"), "Mails": kept("Mails"), "P": setting(&json!("v")) }),
        )
    };
    world.deploy_with([tenant("acme"), tenant("acmf")], json!({ "startedBy": "onboarding" }));
    let [orders, mails] = ["Orders", "Mails"].map(|id| world.physical_id("Tenant-acmf", id));

    let input = json!({ "stacks": ["Tenant-acmf"], "startedBy": "offboarding" });
    let destroyed = world.run("cdkd-destroy", &input);
    let retained = &destroyed.output()["stacks"][0]["retained"];
    let named =
        json!({ "logicalId": "Orders", "path": "Tenant/acmf/Orders", "type": QUEUE, "physicalId": orders });
    assert!(
        retained.as_array().unwrap().len() == 2 && retained.as_array().unwrap().contains(&named),
        "{retained}"
    );
    run(api, &["logs", "Tenant-acmf"]).shows("retained Tenant/acmf/Orders");

    let mark = world.mark();
    assert_eq!(world.run("cdkd-destroy", &input).word(), "destroyed");
    assert_eq!(
        world.run("cdkd-destroy", &json!({ "stacks": ["Tenant-acmf"], "dryRun": true })).word(),
        "planned"
    );
    run(api, &["destroy", "Tenant-acmf", "--yes"]).shows("already removed");
    let unknown = world.run("cdkd-destroy", &json!({ "stacks": ["Tenant-acmg"] })).refused("StackNotFound");
    assert!(!hint_of(&unknown).contains("Tenant-"), "{unknown}");
    assert_eq!(world.mutations(mark), [""; 0]);

    let said = run(api, &["history", "Tenant-acmf"]).shows("onboarding");
    assert!(
        said.lines().nth(1).is_some_and(|row| row.contains("offboarding") && row.contains("destroy")),
        "{said}"
    );
    run(api, &["history", destroyed.name()]).shows("offboarding");

    run(api, &["resources", "Tenant-acmf"]).shows(&mails);
    api.json(Json::Sqs, "DeleteQueue", &json!({ "QueueUrl": mails })).unwrap();
    for line in ["resources", "resources Tenant/acmf", "resources Tenant-*", "resources Tenant/acmf/Orders"] {
        assert!(!run(api, &line.split(' ').collect::<Vec<_>>()).shows(&orders).contains(&mails), "{line}");
    }

    run(api, &["rollback", "Tenant-acmf", "--yes"]).refuses("was removed from cdkd");

    // A stray `cdk deploy` brings the stack back, so it is not destroyed.
    let template = json!({ "Resources": { "P": setting(&json!("v")) } }).to_string();
    let stack = [("StackName", "Tenant-acmf"), ("TemplateBody", &template)];
    api.query(Query::CloudFormation, "CreateStack", &stack).unwrap();
    world.run("cdkd-destroy", &input).refused("StackNotFound");

    // The resources of a released stack exist, so its destroy is no success.
    let forget = json!({ "stacks": ["Tenant-acme"], "retainAll": true });
    for _ in 0..2 {
        world.run("cdkd-destroy", &forget).output();
    }
    world.run("cdkd-destroy", &json!({ "stacks": ["Tenant-acme"] })).refused("StackNotFound");
}

#[test]
fn the_response_of_a_deploy_has_the_outputs_that_fit_and_are_no_secrets() {
    let world = world();
    let secret = json!({ "Name": "answered", "SecretString": "Zq8-answered-4711" });
    world.aws.api().json(Json::SecretsManager, "CreateSecret", &secret).unwrap();
    let mut outputs = json!({
        "Name": { "Value": { "Ref": "P" } },
        "Key": { "Value": "{{resolve:secretsmanager:answered}}" },
        "Database": { "Value": "postgres://app:Zq8-typed@db/shop" },
        "AdminPassword": { "Value": "Zq8-typed-4711" },
    });
    for number in 0..100 {
        outputs[format!("Long{number}")] = json!({ "Value": "x".repeat(1000) });
    }
    let stack = || {
        Stack::new("Answering", &json!({ "Resources": { "P": setting(&json!("v")) }, "Outputs": outputs }))
    };

    for outcome in ["deployed", "unchanged"] {
        let response = world.deploy(stack()).output();
        let stack = &response["stacks"][0];
        assert_eq!(
            (&response["outcome"], &stack["outputs"]["Name"]),
            (&json!(outcome), &json!(world.physical_id("Answering", "P")))
        );
        let listed = stack["outputs"].as_object().unwrap();
        assert!(listed.len() > 50 && !listed.contains_key("Key") && !response.to_string().contains("Zq8"));
        assert_eq!(stack["omitted"], 104 - listed.len());
    }
}

#[test]
fn a_key_that_an_app_has_typed_in_is_shown_nowhere() {
    let world = world();
    let api = world.aws.api();
    world.deploy(Stack::with("Typed", &json!({ "P": setting(&json!("sk_live_Zq8x71kW0p")) })));
    world.deploy(Stack::with("Typed", &json!({ "P": setting(&json!("postgres://app:Zq8@db/shop")) })));

    for command in ["history", "resources"] {
        for format in ["--verbose", "--json"] {
            assert!(!run(api, &[command, "Typed.P", format]).shows("(not shown)").contains("Zq8"));
        }
    }
}

#[test]
fn a_plan_from_before_a_deploy_and_its_rollback_is_out_of_date() {
    let world = world();
    let app = |release: &str| Stack::with("Undone", &json!({ "P": setting(&json!(release)) }));
    let plan = || {
        let planned = world.run("cdkd-plan", &json!({ "assembly": world.upload(&app("bad").into()) }));
        json!({ "planId": planned.output()["planId"] })
    };
    world.deploy(app("good"));
    let stale = plan();
    world.deploy(app("bad"));
    run(world.aws.api(), &["rollback", "Undone", "--yes"]).shows("deployed");

    world.run("cdkd-deploy", &stale).refused("PlanOutdated");
    assert_eq!(world.held("Undone"), "good");
    assert_eq!(world.run("cdkd-deploy", &plan()).word(), "deployed");
}
