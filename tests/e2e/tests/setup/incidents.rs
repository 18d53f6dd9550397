//! The commands of `docs/guides/incidents.md` work with the role that the manual gives to whoever is on call.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs;

use cdkd_e2e::world;
use cdkd_test_support::{Api, workspace};
use serde_json::{Value, json};

use crate::command_line::command::run;
use crate::failures::cancel::{crashing_handler, hang, live, release};
use crate::failures::locks::lock;
use crate::failures::lost_records::delete_record;

fn page(name: &str) -> String {
    fs::read_to_string(workspace::root().join("docs").join(name)).unwrap()
}

/// Returns a user with the policy of the role `pipeline`, and the statements that the role `on-call` has besides.
fn on_call(api: &Api) -> Api {
    let page = ["guides/pipelines.md", "reference/permissions.md"]
        .map(page)
        .concat()
        .replace("eu-west-1", api.region());
    let policy_after = |words: &str| {
        let block = page.split_once(words).unwrap().1.split("```json\n").nth(1).unwrap();
        serde_json::from_str::<Value>(block.split_once("```").unwrap().0).unwrap()
    };

    let policies = ["The role `pipeline`", "The role `on-call`"].map(policy_after);
    let statements: Vec<&Value> =
        policies.iter().flat_map(|policy| policy["Statement"].as_array().unwrap()).collect();
    let user = api.for_user("on-call", &json!({ "Version": "2012-10-17", "Statement": statements })).unwrap();
    // The emulator knows new permissions only after a while, as IAM does.
    std::thread::sleep(std::time::Duration::from_secs(1));
    user
}

#[test]
fn each_command_of_the_page_works_with_the_role_of_the_manual() {
    let world = world();
    let user = on_call(world.aws.api());
    let tried = RefCell::new(BTreeSet::new());
    let run = |line: &str| {
        let words: Vec<&str> = line.split(' ').collect();
        tried.borrow_mut().insert(words[0].to_owned());
        let said = run(&user, &words);
        assert!(!said.progress.contains("not shown"), "{line}: {}", said.progress);
        said
    };

    let handler = crashing_handler(&world, "incident");
    hang(&world, "Incident", &handler);
    run("runs").shows("in progress");
    run("cancel IncidentData").shows("rolled back");
    run("logs").shows("Cancelled: ");
    run("status").shows("did not finish deploying IncidentData");
    run("history IncidentApi").shows("current");
    run("rollback IncidentApi --yes").shows("deployed");
    assert_eq!(live(&world, "Incident"), ["good", "good"]);

    delete_record(&world, "IncidentData");
    assert!(run("doctor").result.contains("cdkdctl state restore IncidentData"));
    run("state restore IncidentData --yes").shows("is restored");

    lock(&world, "IncidentApi", None, "");
    run("unlock IncidentApi").shows("is unlocked");
    run("drift IncidentApi --revert --yes").shows("");
    run("explain Cancelled").shows("What to do");

    // The first deploy repeats the rollback of the cancelled update, in case its handler has finished late.
    for outcome in ["deployed", "unchanged"] {
        assert_eq!(world.deploy(release("Incident", &handler, "good")).word(), outcome);
    }
    assert_eq!(live(&world, "Incident"), ["good", "good"]);

    let page = page("guides/incidents.md");
    let named = page.split("cdkdctl ").skip(1).filter_map(|rest| rest.split([' ', '`', '\n']).next());
    assert_eq!(named.map(str::to_owned).collect::<BTreeSet<_>>(), tried.take());
    assert!(page.split_whitespace().count() <= 600);
}
