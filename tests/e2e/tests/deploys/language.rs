//! Templates that ask the account for values, and templates with loops.

use cdkd_e2e::{Stack, world};
use cdkd_test_support::{Json, Query, Xml};
use http::Method;
use serde_json::{Value, json};

fn shown(name: &str, value: &Value) -> Value {
    json!({"Type": "AWS::SSM::Parameter", "Properties": {"Type": "String", "Name": name, "Value": value}})
}

#[test]
fn t9_zones_parameters_of_ssm_loops_and_policies() {
    let world = world();
    world.give_up_data();
    let api = world.aws.api();
    let put = |name: &str, kind: &str, value: &str| {
        let input = json!({"Name": name, "Type": kind, "Value": value, "Overwrite": true});
        api.json(Json::Ssm, "PutParameter", &input).unwrap();
    };
    put("/language/size", "String", "large");
    put("/language/names", "StringList", "one,two");
    let template = |names: &str| {
        json!({
            "Transform": "AWS::LanguageExtensions",
            "Parameters": {
                "Size": {"Type": "AWS::SSM::Parameter::Value<String>", "Default": "/language/size"},
                "Names": {"Type": "AWS::SSM::Parameter::Value<List<String>>", "Default": "/language/names"},
                "Loop": {"Type": "CommaDelimitedList", "Default": names},
                "Keep": {"Type": "String", "Default": "Delete"},
                "BootstrapVersion": {"Type": "AWS::SSM::Parameter::Value<String>", "Default": "/cdk-bootstrap/none/version"},
            },
            "Rules": {
                "CheckBootstrapVersion": {"Assertions": [{"Assert": {"Fn::Not": [{"Fn::Contains": [["1", "2"], {"Ref": "BootstrapVersion"}]}]}}]},
                "NoRetain": {"Assertions": [{"Assert": {"Fn::Not": [{"Fn::Equals": [{"Ref": "Keep"}, "Retain"]}]}, "AssertDescription": "nothing is kept here"}]},
            },
            "Conditions": {"IsLarge": {"Fn::Equals": [{"Ref": "Size"}, "large"]}},
            "Resources": {
                "Zone": shown("/language/out/zone", &json!({"Fn::Select": [0, {"Fn::GetAZs": ""}]})),
                "Far": shown("/language/out/far", &json!({"Fn::Join": ["|", {"Fn::GetAZs": "eu-west-1"}]})),
                "ShownNames": shown("/language/out/names", &json!({"Fn::Join": ["|", {"Ref": "Names"}]})),
                "ShownSize": shown("/language/out/size", &json!({"Fn::If": ["IsLarge", {"Fn::Sub": "is-${Size}"}, "small"]})),
                "Fn::ForEach::Loops": ["N", {"Ref": "Loop"}, {
                    "Loop&{N}": {
                        "Type": "AWS::SQS::Queue", "DeletionPolicy": {"Ref": "Keep"}, "UpdateReplacePolicy": {"Ref": "Keep"},
                        "Properties": {"QueueName": {"Fn::Sub": "language-${N}"}},
                    },
                }],
            },
            "Outputs": {"Fn::ForEach::Out": ["N", {"Ref": "Loop"}, {"Url&{N}": {"Value": {"Ref": "Loop&{N}"}}}]},
        })
    };
    let stack = |names: &str| Stack::new("Language", &template(names));
    world.deploy(stack("a,b-c"));
    let given = |name: &str| api.parameter(name).unwrap().unwrap()["Value"].as_str().unwrap().to_owned();
    assert!(given("/language/out/zone").starts_with("us-east-1"), "{}", given("/language/out/zone"));
    assert!(given("/language/out/far").split('|').all(|zone| zone.starts_with("eu-west-1")));
    assert_eq!(given("/language/out/names"), "one|two");
    assert_eq!(given("/language/out/size"), "is-large");
    let record = world.record("Language");
    for (id, name) in [("Loopa", "language-a"), ("Loopbc", "language-b-c")] {
        assert!(api.queue(name).unwrap().is_some());
        assert_eq!(record["resources"][id]["deletionPolicy"], "Delete");
    }
    assert!(record["outputs"]["Urlbc"].as_str().unwrap().ends_with("language-b-c"));
    assert_eq!(record["deploy"]["parameters"]["Size"], "/language/size");
    assert_eq!(world.deploy(stack("a,b-c")).word(), "unchanged");

    // A template parameter names an SSM parameter. A new value of this is a change, also for conditions.
    put("/language/size", "String", "tiny");
    assert_eq!(world.deploy(stack("a,b-c")).word(), "deployed");
    assert_eq!(given("/language/out/size"), "small");
    // The values of the last deploy are remembered. The loop gets another list only if the input says so.
    let input = json!({"parameters": {"Language": {"Loop": "b-c,d"}}});
    let run = world.deploy_with(stack("a,b-c"), input);
    assert_eq!(run.word(), "deployed", "{}", run.outcome);
    assert!(api.queue("language-a").unwrap().is_none() && api.queue("language-d").unwrap().is_some());

    let cause = world
        .deploy_with(stack("a"), json!({"parameters": {"Language": {"Keep": "Retain"}}}))
        .refused("RuleViolation");
    assert!(cause["message"].as_str().unwrap().contains("`NoRetain`: nothing is kept here"), "{cause}");
}

#[test]
fn a_rule_judges_the_previous_value_of_a_parameter_and_not_its_default() {
    let world = world();
    let stack = |path: &str| {
        let is_given = json!({ "Fn::Not": [{ "Fn::Equals": [{ "Ref": "Owner" }, ""] }] });
        let template = json!({
            "Parameters": { "Owner": { "Type": "String", "Default": "" } },
            "Rules": { "HasOwner": { "Assertions": [{ "Assert": is_given }] } },
            "Resources": { "Shown": shown(path, &json!({ "Ref": "Owner" })) },
        });
        Stack::new("Owned", &template)
    };

    world.deploy_with(stack("/owned/first"), json!({})).refused("RuleViolation");
    let given = json!({ "parameters": { "Owned": { "Owner": "platform" } } });
    assert_eq!(world.deploy_with(stack("/owned/first"), given).word(), "deployed");

    world.deploy(stack("/owned/second"));
    assert_eq!(world.aws.api().parameter("/owned/second").unwrap().unwrap()["Value"], "platform");
}

/// The rules of the template check what exists in the account, such as a VPC, its subnets and a hosted zone.
#[test]
fn t9_rules_that_ask_the_account_and_names_that_are_computed() {
    let world = world();
    let api = world.aws.api();
    let made = |operation: &str, parameters: &[(&str, &str)], path: &str| {
        api.query(Query::Ec2, operation, parameters).unwrap().get(path).unwrap().to_owned()
    };
    let vpc = made("CreateVpc", &[("CidrBlock", "10.7.0.0/16")], "vpc/vpcId");
    let subnet = |block: &str, zone: &str| {
        let parameters = [("VpcId", vpc.as_str()), ("CidrBlock", block), ("AvailabilityZone", zone)];
        made("CreateSubnet", &parameters, "subnet/subnetId")
    };
    let subnets = [subnet("10.7.1.0/24", "us-east-1a"), subnet("10.7.2.0/24", "us-east-1b")];
    let tag = [("ResourceId.1", vpc.as_str()), ("Tag.1.Key", "a & b"), ("Tag.1.Value", "<IT>")];
    api.query(Query::Ec2, "CreateTags", &tag).unwrap();
    let of_vpc = [("Filter.1.Name", "vpc-id"), ("Filter.1.Value.1", vpc.as_str())];
    let group = made("DescribeSecurityGroups", &of_vpc, "securityGroupInfo/item/groupId");

    let parameter = json!({"Name": "/rules/there", "Type": "String", "Value": "v", "Overwrite": true});
    api.json(Json::Ssm, "PutParameter", &parameter).unwrap();
    let request = r#"<CreateHostedZoneRequest xmlns="https://route53.amazonaws.com/doc/2013-04-01/"><Name>rules.example.</Name><CallerReference>rules</CallerReference></CreateHostedZoneRequest>"#;
    let created =
        api.rest("route53", Method::POST, "/2013-04-01/hostedzone", &[], request.as_bytes()).unwrap();
    let created = Xml::parse(&created.text()).unwrap();
    let domain = created.get("HostedZone/Id").unwrap().rsplit('/').next().unwrap();

    let all = |name: &str| json!({ "Fn::RefAll": name });
    let of = |name: &str, attribute: &str| json!({"Fn::ValueOf": [name, attribute]});
    let assertions: Vec<Value> = [
        json!({"Fn::Contains": [all("AWS::EC2::VPC::Id"), {"Ref": "Vpc"}]}),
        json!({"Fn::EachMemberIn": [{"Ref": "Subnets"}, all("AWS::EC2::Subnet::Id")]}),
        json!({"Fn::EachMemberIn": [{"Fn::ValueOfAll": ["AWS::EC2::Subnet::Id", "VpcId"]}, [{"Ref": "Vpc"}]]}),
        json!({"Fn::Contains": [of("Subnets", "AvailabilityZone"), "us-east-1b"]}),
        json!({"Fn::Equals": [of("Vpc", "DefaultSecurityGroup"), {"Ref": "Group"}]}),
        json!({"Fn::Not": [{"Fn::Equals": [of("Vpc", "DefaultNetworkAcl"), ""]}]}),
        json!({"Fn::Contains": [all("AWS::EC2::SecurityGroup::Id"), {"Ref": "Group"}]}),
        json!({"Fn::Contains": [all("AWS::EC2::SecurityGroup::GroupName"), "default"]}),
        json!({"Fn::Contains": [all("AWS::EC2::AvailabilityZone::Name"), "us-east-1a"]}),
        json!({"Fn::Not": [{"Fn::Contains": [all("AWS::EC2::KeyPair::KeyName"), "none of that name"]}]}),
        json!({"Fn::Not": [{"Fn::Contains": [all("AWS::EC2::Instance::Id"), "i-0"]}]}),
        json!({"Fn::Not": [{"Fn::Contains": [all("AWS::EC2::Volume::Id"), "vol-0"]}]}),
        json!({"Fn::Contains": [all("AWS::SSM::Parameter::Name"), "/rules/there"]}),
        json!({"Fn::Contains": [all("AWS::Route53::HostedZone::Id"), {"Ref": "Domain"}]}),
        json!({"Fn::Equals": [of("Vpc", "Tags.a & b"), {"Ref": "Department"}]}),
    ]
    .into_iter()
    .map(|assert| json!({ "Assert": assert }))
    .collect();
    let template = json!({
        "Transform": "AWS::LanguageExtensions",
        "Parameters": {
            "Vpc": {"Type": "AWS::EC2::VPC::Id", "Default": vpc},
            "Subnets": {"Type": "List<AWS::EC2::Subnet::Id>", "Default": subnets.join(",")},
            "Group": {"Type": "AWS::EC2::SecurityGroup::Id", "Default": group},
            "Department": {"Type": "String", "Default": "<IT>"},
            "Domain": {"Type": "AWS::Route53::HostedZone::Id", "Default": domain},
            "Which": {"Type": "String", "Default": "Second"},
        },
        "Rules": {"Network": {"Assertions": assertions}},
        "Resources": {
            "First": shown("/rules/first", &json!("one")), "Second": shown("/rules/second", &json!("two")),
            "Chosen": shown("/rules/chosen", &json!({"Fn::GetAtt": [{"Ref": "Which"}, "Value"]})),
        },
        "Outputs": {"Name": {"Value": {"Ref": {"Ref": "Which"}}}},
    });
    let mark = world.mark();
    let broken = json!({"parameters": {"Rules": {"Department": "HR"}}});
    let cause = world.deploy_with(Stack::new("Rules", &template), broken).refused("RuleViolation");
    assert_eq!(cause["details"]["path"], "Rules.Network.Assertions.14", "{cause}");
    assert_eq!(world.cloud_control(mark), 0);
    world.deploy(Stack::new("Rules", &template));
    let chosen = api.parameter("/rules/chosen").unwrap().unwrap();
    assert_eq!(chosen["Value"], "two");
    let record = world.record("Rules");
    assert_eq!(record["outputs"]["Name"], "/rules/second");
    assert_eq!(record["resources"]["Chosen"]["dependencies"], json!(["Second"]), "{record}");
}
