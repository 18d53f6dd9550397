//! The sample app `shop` has what real applications have: two APIs, functions in a VPC, a queue, a user pool, a website,
//! and CDK's own custom resources, whose handlers run here as in AWS.

use std::collections::BTreeSet;

use cdkd_e2e::{Run, World, world};
use cdkd_test_support::{ACCOUNT, REGION, workspace};
use serde_json::{Value, json};

const STACKS: [&str; 2] = ["ShopOrders", "ShopWebsite"];

fn deploy(world: &World, folder: &str) -> Run {
    let assembly = world.aws.upload_assembly_zip(format!("tests/apps/shop/{folder}")).unwrap();
    let run = world.run("cdkd-deploy", &json!({ "assembly": assembly }));
    assert_eq!(run.outcome.status, "SUCCEEDED", "{}", run.outcome);
    run
}

/// Returns the types of the resources in the templates, with that of the log groups that functions create.
fn types() -> BTreeSet<String> {
    let template = |stack: &str| -> Value {
        let path = format!("tests/apps/shop/cdk.out/{stack}.template.json");
        serde_json::from_slice(&std::fs::read(workspace::root().join(path)).unwrap()).unwrap()
    };
    let of = |template: Value| {
        let resources = template["Resources"].as_object().unwrap().clone();
        resources.into_iter().map(|(_, resource)| resource["Type"].as_str().unwrap().to_owned())
    };
    STACKS.into_iter().map(template).flat_map(of).chain(["AWS::IAM::RolePolicy".to_owned()]).collect()
}

#[test]
fn p28_a_shop_is_opened_changed_and_closed() {
    let world = world();
    let api = world.aws.api();
    api.create_bucket(&format!("cdk-hnb659fds-assets-{ACCOUNT}-{REGION}")).unwrap();
    let types = types();
    let inventory = || api.inventory(types.iter().map(String::as_str)).unwrap();
    let before = inventory();

    deploy(&world, "cdk.out");
    let output = |stack: &str, name: &str| {
        world.record(stack)["outputs"][name]
            .as_str()
            .unwrap_or_else(|| panic!("{stack} has no {name}"))
            .to_owned()
    };
    // `CDKBucketDeployment` has copied the website, and has put the addresses of the APIs into it.
    let pages = output("ShopWebsite", "PagesBucket");
    let page = api.get_object(&pages, "index.html").unwrap();
    assert!(page.is_some(), "{:?}", api.list_objects(&pages, "").unwrap());
    let addresses = api.get_object(&pages, "addresses.json").unwrap().unwrap();
    let addresses: Value = serde_json::from_slice(&addresses).unwrap();
    assert_eq!(addresses["tracking"], output("ShopOrders", "TrackingUrl"));
    // `S3BucketNotifications` has subscribed a function to the photos, and `LogRetention` limits what a log keeps.
    let photos = output("ShopWebsite", "PhotosBucket");
    let notification = api.bucket_setting(&photos, "notification").unwrap().unwrap();
    assert!(notification.contains(".jpg"), "{notification}");
    let row = world.record("ShopOrders")["resources"].as_object().unwrap().clone();
    let retention = row.values().find(|row| row["resourceType"] == "Custom::LogRetention").unwrap();
    let group = api.log_group(retention["attributes"]["LogGroupName"].as_str().unwrap()).unwrap().unwrap();
    assert_eq!(group["retentionInDays"], 7);

    // One environment variable changes, and so one function is updated.
    let run = deploy(&world, "cdk.out.changed");
    assert_eq!(run.outcomes(), ["ShopOrders deployed", "ShopWebsite unchanged"]);
    assert_eq!(run.output()["stacks"][0]["counts"]["update"], 1, "{}", run.outcome);
    assert_eq!(deploy(&world, "cdk.out.changed").word(), "unchanged");
    world.check_as_deployed(&STACKS);

    // `S3AutoDeleteObjects` empties the buckets, so that they can be deleted. CDK retains the role with which API Gateway
    // writes logs, because an account has only one.
    api.put_object(&photos, "parcel.jpg", b"...").unwrap();
    let retained: BTreeSet<String> = row
        .values()
        .filter(|row| row["deletionPolicy"] == "Retain")
        .map(|row| row["physicalId"].as_str().unwrap().to_owned())
        .collect();
    let run = world.destroy_all(&STACKS);
    let left: Vec<_> = inventory()
        .difference(&before)
        .filter(|(_, identifier)| !retained.iter().any(|kept| identifier.contains(kept.as_str())))
        .cloned()
        .collect();
    assert!(left.is_empty(), "{left:?}, {}", run.outcome);
    for stack in STACKS {
        world.check_not_on_record(stack);
    }
}

/// The sample app `handlers` has the other kinds of custom resources: a call of the AWS SDK, a provider that is asked until
/// its work is done, and a value that crosses regions.
#[test]
fn p28_handlers_of_all_kinds_work() {
    let world = world();
    let api = world.aws.api();
    for region in [REGION, "eu-west-1"] {
        api.in_region(region).create_bucket(&format!("cdk-hnb659fds-assets-{ACCOUNT}-{region}")).unwrap();
    }
    let assembly = world.aws.upload_assembly_zip("tests/apps/handlers/cdk.out").unwrap();
    let run = world.run("cdkd-deploy", &json!({ "assembly": assembly }));
    assert_eq!(run.outcome.status, "SUCCEEDED", "{}", run.outcome);
    let value =
        |name: &str| api.parameter(name).unwrap().map(|found| found["Value"].as_str().unwrap().to_owned());
    assert_eq!(value("/handlers/called").as_deref(), Some("by the SDK"));
    let queue = value("/handlers/abroad").unwrap();
    assert!(queue.starts_with("arn:aws:sqs:eu-west-1:"), "{queue}");
    assert_eq!(world.record("Handlers")["outputs"]["Asked"], "2", "the provider was asked until it agreed");

    let run = world.run("cdkd-destroy", &json!({ "stacks": ["Handlers", "HandlersAbroad"] }));
    assert_eq!(run.outcome.status, "SUCCEEDED", "{}", run.outcome);
    assert_eq!((value("/handlers/called"), value("/handlers/abroad")), (None, None));
}
