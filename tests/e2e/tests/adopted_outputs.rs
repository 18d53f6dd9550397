//! Stacks of CloudFormation keep reading the outputs of a stack that cdkd has adopted.

#![allow(clippy::unwrap_used, reason = "what goes wrong in a test's own helpers fails the test")]

use cdkd_e2e::{QUEUE, Run, Stack, read, setting, world};
use cdkd_fault_proxy::Rule;
use cdkd_test_support::{Api, Query, REGION};
use serde_json::{Value, json};

use crate::adopt::{adopt, status};
use crate::proxy_stacks::{delete, in_cloudformation};

const FAR: &str = "eu-west-1";

/// Returns a template with a queue of this name. Each of the `outputs` has that name as its value.
fn template(queue: &str, outputs: &[&str]) -> Value {
    let mut template =
        json!({ "Resources": { "Q": { "Type": QUEUE, "Properties": { "QueueName": queue } } } });
    for name in outputs {
        template["Outputs"][name] = json!({ "Value": { "Fn::GetAtt": ["Q", "QueueName"] } });
    }
    template
}

/// Lets CloudFormation deploy a stack that reads an output, and returns the value that it has got.
fn deploy_reader(api: &Api, name: &str, producer: &str, output: &str) -> String {
    let mut parameter = setting(&read(producer, output, Some(REGION)));
    parameter["Properties"]["Name"] = json!(name);
    in_cloudformation(api, name, Stack::with(name, &json!({ "P": parameter })));
    api.parameter(name).unwrap().unwrap()["Value"].as_str().unwrap().to_owned()
}

/// Returns the names of the outputs that CloudFormation has for a stack.
fn outputs(api: &Api, stack: &str) -> Vec<String> {
    let found = api.query(Query::CloudFormation, "DescribeStacks", &[("StackName", stack)]).unwrap();
    found.all("Stacks/member/Outputs/member/OutputKey").iter().map(|key| key.text.clone()).collect()
}

#[track_caller]
fn warns(run: &Run, texts: &[&str]) {
    let warnings = run.output()["warnings"].to_string();
    assert!(texts.iter().all(|text| warnings.contains(text)), "{texts:?} are not in {warnings}");
}

#[test]
fn e43_an_output_that_cloudformation_reads_stays_current_in_a_proxy_stack() {
    let world = world();
    let api = world.aws.api();
    let far = api.in_region(FAR);
    let all = ["Far", "Adopted", "Unread"];
    in_cloudformation(api, "ReadNet", Stack::new("ReadNet", &template("read-one", &all)));
    deploy_reader(&far, "ReadFar", "ReadNet", "Far");
    deploy_reader(api, "ReadNear", "ReadNet", "Adopted");

    let stacks = ["ReadNet", "ReadNear"];
    let plan =
        world.run("cdkd-deploy", &json!({ "adopt": true, "stacks": stacks, "options": { "dryRun": true } }));
    warns(&plan, &["proxy stack of ReadNet", "`Far`", "ReadFar (eu-west-1)"]);
    // The adoption ends after the stacks are on record.
    let refusal =
        world.rule(Rule::on("cloudformation", "UpdateStack").answer(403, "AccessDenied", "not now"));
    adopt(&world, &stacks).refused("AccessDenied");
    drop(refusal);
    adopt(&world, &stacks).output();
    assert_eq!(outputs(api, "ReadNet"), ["Far"]);
    assert_eq!(status(api, "ReadNear"), None);

    let replaced = world.deploy(Stack::new("ReadNet", &template("read-two", &all)));
    warns(&replaced, &["output `Far`", "`Q`, which is replaced"]);
    assert_eq!(deploy_reader(&far, "ReadLater", "ReadNet", "Far"), "read-two");

    let mut ended = template("read-two", &all);
    ended["Metadata"] = json!({ "cdkd:proxy-stack": { "exports": false } });
    warns(&world.deploy(Stack::new("ReadNet", &ended)), &["output `Far`", "leaves the proxy stack"]);
    assert_eq!(status(api, "ReadNet"), None);
    assert!(delete(&far, "ReadFar") && delete(&far, "ReadLater"));
}

#[test]
fn e43_an_adoption_that_cannot_search_all_regions_keeps_the_outputs_without_secrets() {
    let world = world();
    let api = world.aws.api();
    let mut deployed = template("doubt-one", &["Name"]);
    deployed["Parameters"] = json!({ "Token": { "Type": "String", "NoEcho": true, "Default": "" } });
    deployed["Outputs"]["Secret"] = json!({ "Value": { "Fn::Sub": "x${Token}" } });
    in_cloudformation(api, "DoubtNet", Stack::new("DoubtNet", &deployed));

    let _refusal =
        world.rule(Rule::on("ec2", "DescribeRegions").answer(403, "UnauthorizedOperation", "no right"));
    let parameters = json!({ "DoubtNet:Token": "{{resolve:secretsmanager:doubt}}" });
    let run =
        world.run("cdkd-deploy", &json!({ "adopt": true, "stacks": ["DoubtNet"], "parameters": parameters }));
    warns(&run, &["may read them", "DescribeRegions", "`Secret` of DoubtNet"]);
    assert_eq!(outputs(api, "DoubtNet"), ["Name"]);

    let removed = world.deploy(Stack::new("DoubtNet", &template("doubt-one", &[])));
    warns(&removed, &["output `Name`", "is removed"]);
    assert_eq!(status(api, "DoubtNet"), None);
}
