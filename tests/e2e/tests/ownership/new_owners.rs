//! A stack neither uses nor deletes a store that another stack has taken over since it last used it.

use std::time::{Duration, Instant};

use cdkd_e2e::{PATIENCE, Stack, World, says, setting, world};
use cdkd_test_support::Query;
use serde_json::{Value, json};

use crate::command_line::command::{folder, run, text};
use crate::resources::lifecycle::resources::{resource, table};
use crate::resources::lifecycle::runs::roll_back;
use crate::rollbacks::restored::retained;

fn stack(name: &str, mut resources: Value) -> Stack {
    resources["P"] = setting(&json!("deployed"));
    Stack::with(name, &resources)
}

fn named_table(name: &str) -> Value {
    let mut orders = retained(table("id"));
    orders["Properties"]["TableName"] = json!(name);
    orders
}

fn bucket(name: &str) -> Value {
    resource("AWS::S3::Bucket", &json!({ "BucketName": name }))
}

/// Imports a resource into a new stack of CloudFormation. `key` is the property with its name.
pub(crate) fn import_into_cloudformation(world: &World, owner: &str, resource: Value, key: &str) {
    let api = world.aws.api();
    let resource = retained(resource);
    let template = json!({ "Resources": { "Store": resource } }).to_string();
    let import = [
        ("StackName", owner),
        ("ChangeSetName", "import"),
        ("ChangeSetType", "IMPORT"),
        ("TemplateBody", template.as_str()),
        ("ResourcesToImport.member.1.ResourceType", resource["Type"].as_str().unwrap()),
        ("ResourcesToImport.member.1.LogicalResourceId", "Store"),
        ("ResourcesToImport.member.1.ResourceIdentifier.entry.1.key", key),
        (
            "ResourcesToImport.member.1.ResourceIdentifier.entry.1.value",
            resource["Properties"][key].as_str().unwrap(),
        ),
    ];
    api.query(Query::CloudFormation, "CreateChangeSet", &import).unwrap();
    api.query(Query::CloudFormation, "ExecuteChangeSet", &import[..2]).unwrap();

    let describe = || api.query(Query::CloudFormation, "DescribeStacks", &import[..1]).unwrap();
    let began = Instant::now();
    while describe().get("Stacks/member/StackStatus") != Some("IMPORT_COMPLETE") {
        assert!(began.elapsed() < PATIENCE);
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// Replaces a bucket while it has an object, so that the old one is a leftover, and then empties that.
fn leave_bucket_over(world: &World, name: &str, old: &str) {
    world.deploy(stack(name, json!({ "Files": bucket(old) })));
    world.aws.api().put_object(old, "order", b"kept").unwrap();
    world
        .try_deploy(stack(name, json!({ "Files": bucket(&format!("{old}-new")) })))
        .refused("ProvisioningFailed");
    world.aws.api().delete_object(old, "order").unwrap();
}

#[test]
fn a_retained_table_that_cloudformation_has_imported_is_not_reused() {
    let world = world();
    let feature = |name: &str| json!({ "Orders": named_table(name) });

    world.deploy(stack("RemovedSince", feature("RemovedSince")));
    world.deploy(stack("RemovedSince", json!({})));
    world.deploy(stack("FailedSince", json!({})));
    roll_back(&world, "FailedSince", feature("FailedSince"));

    for name in ["RemovedSince", "FailedSince"] {
        let owner = format!("OwnerOf{name}");
        import_into_cloudformation(&world, &owner, named_table(name), "TableName");

        let mark = world.mark();
        let cause = world.try_deploy(stack(name, feature(name))).refused("CannotAdopt");
        says(&cause, &[&format!("CloudFormation stack `{owner}`")]);
        assert_eq!(world.mutations(mark), [""; 0]);
    }
}

#[test]
fn a_destroy_leaves_a_leftover_to_cloudformation() {
    let world = world();
    world.give_up_data();
    let api = world.aws.api();
    leave_bucket_over(&world, "LeftToThem", "left-to-them");
    import_into_cloudformation(&world, "TheirFiles", bucket("left-to-them"), "BucketName");

    let release = "release LeftToThem --region us-east-1 --resource left-to-them";
    says(&world.try_destroy(&["LeftToThem"]).refused("DeployedByCloudFormation"), &[release]);

    run(api, &release.split(' ').chain(["--yes"]).collect::<Vec<_>>()).shows("LeftToThem");
    world.destroy("LeftToThem");
    assert!(api.bucket_exists("left-to-them").unwrap());
}

#[test]
fn a_leftover_is_imported_only_after_its_release() {
    let world = world();
    world.give_up_data();
    let api = world.aws.api();
    leave_bucket_over(&world, "FormerOwner", "passed-on");

    let app = folder(&world, "next-owner", &stack("NextOwner", json!({ "Old": bucket("passed-on") })).into());
    let import = ["deploy", text(&app), "--yes", "--adopt", "NextOwner:Old=passed-on"];
    run(api, &import).refuses("release FormerOwner --region us-east-1 --resource passed-on");

    run(api, &["release", "FormerOwner", "--resource", "passed-on", "--yes"]).shows("FormerOwner");
    run(api, &import).shows("deployed");
    world.destroy("FormerOwner");
    assert!(api.bucket_exists("passed-on").unwrap());
}
