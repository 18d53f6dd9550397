//! A security group lets out only what one of its templates has asked for.

use cdkd_e2e::{Stack, World, world, world_of_cloud_control};
use cdkd_test_support::Query;
use serde_json::{Value, json};

use crate::command_line::command::run;
use crate::resources::lifecycle::resources::resource;
use crate::resources::lifecycle::runs::{check_rolled_back, roll_back};

const EVERYWHERE: &str = "0.0.0.0/0";
const RANGE: &str = "10.1.0.0/16";
/// The destination of the rule that is a resource of its own.
const SEPARATE: &str = "10.2.0.0/16";

fn rule(range: &str) -> Value {
    if range == EVERYWHERE {
        return json!({ "IpProtocol": "-1", "CidrIp": range, "Description": "Allow all outbound traffic" });
    }
    json!({ "IpProtocol": "tcp", "FromPort": 443, "ToPort": 443, "CidrIp": range })
}

fn resources(inline: &[&str], has_separate_rule: bool) -> Value {
    let mut group = json!({ "GroupDescription": "outbound", "VpcId": { "Ref": "Vpc" } });
    if !inline.is_empty() {
        group["SecurityGroupEgress"] = inline.iter().copied().map(rule).collect();
    }

    let mut resources = json!({
        "Vpc": resource("AWS::EC2::VPC", &json!({ "CidrBlock": "10.9.0.0/16" })),
        "Group": resource("AWS::EC2::SecurityGroup", &group),
    });
    if has_separate_rule {
        let mut separate = rule(SEPARATE);
        separate["GroupId"] = json!({ "Fn::GetAtt": ["Group", "GroupId"] });
        resources["Separate"] = resource("AWS::EC2::SecurityGroupEgress", &separate);
    }
    resources
}

/// Asks EC2 for the address ranges to which the group of a stack lets traffic out.
fn destinations(world: &World, stack: &str) -> Vec<String> {
    let group = world.physical_id(stack, "Group");
    let found =
        world.aws.api().query(Query::Ec2, "DescribeSecurityGroups", &[("GroupId.1", &group)]).unwrap();

    let ranges = found.all("securityGroupInfo/item/ipPermissionsEgress/item/ipRanges/item/cidrIp");
    let mut ranges: Vec<String> = ranges.iter().map(|range| range.text.clone()).collect();
    ranges.sort();
    ranges
}

fn check_closed_group(world: &World, stack: &str) {
    let deploy = |inline: &[&str], has_separate_rule: bool| {
        world.deploy(Stack::with(stack, &resources(inline, has_separate_rule)));
        destinations(world, stack)
    };
    assert_eq!(deploy(&[], true), [SEPARATE]);

    check_rolled_back(&roll_back(world, stack, resources(&[RANGE], true)), stack);
    assert_eq!(destinations(world, stack), [SEPARATE]);

    assert_eq!(deploy(&[RANGE], true), [RANGE, SEPARATE]);
    assert_eq!(deploy(&[], true), [SEPARATE]);
    assert_eq!(deploy(&[EVERYWHERE], false), [EVERYWHERE]);

    assert_eq!(deploy(&[], true), [SEPARATE]);
    assert_eq!(deploy(&[EVERYWHERE], true), [EVERYWHERE, SEPARATE]);
    assert_eq!(deploy(&[], true), [SEPARATE]);
}

/// CDK makes a resource of each rule for `disableInlineRules`.
fn with_separate_default_rule() -> Value {
    let mut resources = resources(&[], false);
    let mut separate = rule(EVERYWHERE);
    separate["GroupId"] = json!({ "Fn::GetAtt": ["Group", "GroupId"] });
    resources["Separate"] = resource("AWS::EC2::SecurityGroupEgress", &separate);
    resources
}

fn check_open_group(world: &World, stack: &str) {
    world.deploy(Stack::with(stack, &resources(&[], false)));
    check_rolled_back(&roll_back(world, stack, resources(&[RANGE], false)), stack);
    assert_eq!(destinations(world, stack), [EVERYWHERE]);

    world.deploy(Stack::with(stack, &resources(&[RANGE], false)));
    assert_eq!(destinations(world, stack), [RANGE]);
    run(world.aws.api(), &["rollback", stack, "--yes"]).shows("deployed");
    assert_eq!(destinations(world, stack), [EVERYWHERE]);

    world.deploy(Stack::with(stack, &resources(&[RANGE], false)));
    let emptied = world.deploy(Stack::with(stack, &resources(&[], false)));
    assert!(emptied.says("loses its last outbound rule"), "{}", emptied.outcome);
    assert_eq!(destinations(world, stack), [""; 0]);
}

#[test]
fn a_closed_group_never_gets_the_default_rule() {
    check_closed_group(&world(), "Closed");
}

#[test]
fn a_rollback_gives_an_open_group_its_default_rule_back() {
    check_open_group(&world(), "Open");
}

#[test]
fn cloud_control_opens_a_group_no_further_than_direct_calls_do() {
    let world = world_of_cloud_control();
    check_closed_group(&world, "ClosedByCloudControl");
    check_open_group(&world, "OpenByCloudControl");
}

#[test]
fn a_rule_that_moves_between_its_group_and_a_resource_of_its_own_stays() {
    let world = world();
    let inline = || resources(&[EVERYWHERE], false);
    world.deploy(Stack::with("MovingRule", &inline()));

    check_rolled_back(&roll_back(&world, "MovingRule", with_separate_default_rule()), "MovingRule");
    assert_eq!(destinations(&world, "MovingRule"), [EVERYWHERE]);

    for resources in [with_separate_default_rule(), inline()] {
        world.deploy(Stack::with("MovingRule", &resources));
        assert_eq!(destinations(&world, "MovingRule"), [EVERYWHERE]);
    }
}

#[test]
fn drift_finds_the_default_rule_in_a_closed_group() {
    let world = world();
    let api = world.aws.api();
    world.deploy(Stack::with("Opened", &resources(&[], true)));
    run(api, &["drift", "Opened", "--fail"]).shows("No drift");

    let group = world.physical_id("Opened", "Group");
    let everything = [
        ("GroupId", group.as_str()),
        ("IpPermissions.1.IpProtocol", "-1"),
        ("IpPermissions.1.IpRanges.1.CidrIp", EVERYWHERE),
    ];
    api.query(Query::Ec2, "AuthorizeSecurityGroupEgress", &everything).unwrap();

    run(api, &["drift", "Opened"]).shows(EVERYWHERE);
    run(api, &["drift", "Opened", "--revert", "--yes"]).shows("deployed");
    assert_eq!(destinations(&world, "Opened"), [SEPARATE]);
}
