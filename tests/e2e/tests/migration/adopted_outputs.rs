//! Stacks of CloudFormation keep reading the outputs of a stack that cdkd has adopted.

use cdkd_e2e::{PARAMETER, QUEUE, Run, Stack, read, setting, world};
use cdkd_fault_proxy::FaultRule;
use cdkd_test_support::{Api, Json, Query, REGION};
use serde_json::{Value, json};

use crate::cross_stack::followers::lives;
use crate::cross_stack::proxy_stacks::{delete, in_cloudformation};
use crate::migration::adopt::{adopt, status};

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
    world.give_up_data();
    let api = world.aws.api();
    let far = api.in_region(FAR);
    let all = ["Far", "Adopted", "Unread"];
    in_cloudformation(api, "ReadNet", Stack::new("ReadNet", &template("read-one", &all)));
    deploy_reader(&far, "ReadFar", "ReadNet", "Far");
    deploy_reader(api, "ReadNear", "ReadNet", "Adopted");

    let stacks = ["ReadNet", "ReadNear"];
    let plan =
        world.run("cdkd-deploy", &json!({ "adopt": true, "stacks": stacks, "options": { "dryRun": true } }));
    warns(&plan, &["ReadNet (us-east-1) moves to cdkd", "in a proxy stack", "`Far`", "ReadFar (eu-west-1)"]);
    // The adoption ends after the stacks are on record.
    let refusal =
        world.rule(FaultRule::on("cloudformation", "UpdateStack").answer(403, "AccessDenied", "not now"));
    adopt(&world, &stacks).refused("AccessDenied");
    drop(refusal);
    adopt(&world, &stacks).output();
    assert_eq!(outputs(api, "ReadNet"), ["Far"]);
    assert_eq!(status(api, "ReadNear"), None);

    let scan = api.invoke("cdkd-strong-ref-scan", &json!({ "stack": "ReadNet", "region": REGION })).unwrap();
    assert!(scan["warnings"].to_string().contains("may read these outputs"), "{scan}");
    // The queue would stay for this reader, so that no other would lose it.
    world.run("cdkd-destroy", &json!({ "stacks": ["ReadNear"] })).output();
    let dry_run = json!({ "options": { "dryRun": true } });
    let replacing = world.deploy_with(Stack::new("ReadNet", &template("read-two", &all)), dry_run);
    let destroying = world.run("cdkd-destroy", &json!({ "stacks": ["ReadNet"], "dryRun": true }));
    for planned in [replacing, destroying] {
        let readers = world.result(&planned)["shown"][0]["readers"].clone();
        let is_named = |reader: &Value| reader["inCloudFormation"] == true && reader["output"] == "Far";
        assert!(readers.as_array().unwrap().iter().any(is_named), "{readers}");
    }

    let replaced = world.deploy(Stack::new("ReadNet", &template("read-two", &all)));
    warns(&replaced, &["output `Far`", "`Q`, which is replaced"]);
    assert_eq!(deploy_reader(&far, "ReadLater", "ReadNet", "Far"), "read-two");

    let mut ended = template("read-two", &all);
    ended["Metadata"] = json!({ "cdkd:proxy-stack": { "exports": false } });
    warns(
        &world.deploy(Stack::new("ReadNet", &ended)),
        &["output `Far`", "is no longer shared with CloudFormation"],
    );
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
        world.rule(FaultRule::on("ec2", "DescribeRegions").answer(403, "UnauthorizedOperation", "no right"));
    let parameters = json!({ "DoubtNet:Token": "{{resolve:secretsmanager:doubt}}" });
    let run =
        world.run("cdkd-deploy", &json!({ "adopt": true, "stacks": ["DoubtNet"], "parameters": parameters }));
    warns(&run, &["may read them", "DescribeRegions", "`Secret` of DoubtNet"]);
    assert_eq!(outputs(api, "DoubtNet"), ["Name"]);

    let removed = world.deploy(Stack::new("DoubtNet", &template("doubt-one", &[])));
    warns(&removed, &["output `Name`", "is removed"]);
    assert_eq!(status(api, "DoubtNet"), None);
}

#[test]
fn e43_a_region_that_a_service_control_policy_denies_has_no_readers() {
    let world = world();
    let api = world.aws.api();
    in_cloudformation(api, "FencedNet", Stack::new("FencedNet", &template("fenced", &["Name"])));

    world.change_settings(&json!({ "allowed_region": REGION }));
    assert!(api.in_region(FAR).query(Query::CloudFormation, "DescribeStacks", &[]).is_err());
    adopt(&world, &["FencedNet"]).output();
    assert_eq!(status(api, "FencedNet"), None);
}

#[test]
fn s11_an_attribute_that_repeats_a_secret_is_not_copied_into_a_proxy_stack() {
    let world = world();
    let api = world.aws.api();
    api.json(
        Json::SecretsManager,
        "CreateSecret",
        &json!({ "Name": "repeated", "SecretString": "hunter2-twice" }),
    )
    .unwrap();
    let template = json!({
        "Resources": { "P": setting(&json!("{{resolve:secretsmanager:repeated}}")) },
        "Outputs": { "Value": { "Value": { "Fn::GetAtt": ["P", "Value"] } } },
    });
    in_cloudformation(api, "Repeating", Stack::new("Repeating", &template));
    deploy_reader(api, "RepeatingReader", "Repeating", "Value");
    adopt(&world, &["Repeating"]).refused("CannotAdopt");
    assert_eq!(status(api, "Repeating").unwrap(), "CREATE_COMPLETE");
}

#[test]
fn g13_a_reader_is_known_when_its_producer_is_adopted_after_it() {
    let world = cdkd_e2e::world_of_cloud_control();
    world.give_up_data();
    let api = world.aws.api();
    let store = |queue: &str| Stack::new("LateNet", &template(queue, &["Name"]));
    let mut resources = json!({ "P": setting(&read("LateNet", "Name", None)) });
    in_cloudformation(api, "LateNet", store("adopted-late-one"));
    world.deploy(Stack::with("AdoptedLateReader", &resources));
    adopt(&world, &["LateNet"]).output();

    let planned = world.deploy_with(store("adopted-late-two"), json!({ "options": { "dryRun": true } }));
    assert_eq!(world.result(&planned)["shown"][0]["readers"][0]["stack"], "AdoptedLateReader");
    resources["Bad"] = setting(&json!("late-fails"));
    world.fail(PARAMETER, "CREATE", "late-fails");
    world
        .try_deploy([store("adopted-late-two"), Stack::with("AdoptedLateReader", &resources)])
        .refused("ProvisioningFailed");
    assert_eq!(world.held("AdoptedLateReader"), "adopted-late-one");
    assert!(lives(&world, "adopted-late-one"));
}
