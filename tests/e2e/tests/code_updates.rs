//! New code of a function goes to Lambda directly, and is as safe as any other update.

#![allow(clippy::unwrap_used, reason = "what goes wrong in a test's own helpers fails the test")]

use cdkd_e2e::{Stack, world};
use cdkd_fault_proxy::Rule;
use cdkd_test_support::Archive;
use serde_json::json;

use crate::lifecycle::resources::trust;
use crate::lifecycle::runs::roll_back;

#[test]
fn new_code_is_live_when_the_deploy_ends_and_is_rolled_back_with_it() {
    let world = world();
    let api = world.aws.api();
    api.create_bucket("everyday-code").unwrap();
    for version in 1..=4 {
        let code = format!("def handler(event, context):\n    return {version}\n");
        api.put_object(
            "everyday-code",
            &format!("{version}.zip"),
            &Archive::default().file("index.py", code.into()).zip(1).unwrap(),
        )
        .unwrap();
    }
    let resources = |version: u32, timeout: u32| {
        let function = json!({ "Code": { "S3Bucket": "everyday-code", "S3Key": format!("{version}.zip") }, "Handler": "index.handler",
            "Runtime": "python3.13", "Role": { "Fn::GetAtt": ["Role", "Arn"] }, "Timeout": timeout });
        json!({
            "Role": { "Type": "AWS::IAM::Role", "Properties": { "AssumeRolePolicyDocument": trust("lambda") } },
            "It": { "Type": "AWS::Lambda::Function", "Properties": function },
        })
    };
    let deploy =
        |version: u32, timeout: u32| world.deploy(Stack::with("Everyday", &resources(version, timeout)));
    deploy(1, 20);
    let name = world.physical_id("Everyday", "It");
    let live = || api.invoke(&name, &json!({})).unwrap();

    // The response is lost, and Lambda refuses the request that repeats it as long as it works on the first.
    world.change_settings(&json!({ "time_factor": 0.5 }));
    let (mark, lost) =
        (world.mark(), world.rule(Rule::on("lambda", "UpdateFunctionCode").nth(1).drop_after()));
    deploy(2, 20);
    let answer =
        api.rest_ok("lambda", http::Method::GET, &format!("/2015-03-31/functions/{name}"), &[], &[]).unwrap();
    let function: serde_json::Value = serde_json::from_slice(&answer.body).unwrap();
    assert_eq!(
        (lost.fired(), &function["Configuration"]["LastUpdateStatus"], live()),
        (1, &json!("Successful"), json!(2))
    );
    assert!(
        world.mutations(mark).iter().all(|call| call.starts_with("UpdateFunctionCode")),
        "{:?}",
        world.mutations(mark)
    );
    world.change_settings(&json!({ "time_factor": 0 }));

    roll_back(&world, "Everyday", resources(3, 20));
    assert_eq!(live(), 2);
    world.try_deploy(Stack::with("Everyday", &resources(9, 20))).refused("ProvisioningFailed");
    // Cloud Control goes on from what the service has.
    deploy(2, 21);
    assert_eq!(live(), 2);
    deploy(4, 22);
    assert_eq!(live(), 4);
    world.check_as_deployed(&["Everyday"]);
}
