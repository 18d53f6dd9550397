use super::super::{STACK_NAME, WAIT_CONDITION, has_copied_attributes};
use super::*;
use crate::template::Template;

const GROUP: &str = "AWS::AutoScaling::AutoScalingGroup";
const INSTANCE: &str = "AWS::EC2::Instance";
const LAUNCH_TEMPLATE: &str = "AWS::EC2::LaunchTemplate";

fn resources(document: &Value) -> IndexMap<LogicalId, Resource> {
    Template::parse(json!({ "Resources": document }).to_string().as_bytes(), "Web").unwrap().resources
}

/// Returns the texts in a value, with `BOX` for the name of the stack of the resource `Box`.
fn text(value: &Value) -> String {
    let texts = std::cell::RefCell::new(String::new());
    edit_texts(&mut value.clone(), &|text| {
        texts.borrow_mut().push_str(text);
        Vec::new()
    });
    texts.take().replace("cdkd-resource-Web-Box", "BOX")
}

fn with_own_stack(found: &IndexMap<LogicalId, Resource>) -> Vec<&str> {
    let needed =
        found.iter().filter(|(_, resource)| has_copied_attributes(&resource.type_name, &resource.properties));
    needed.map(|(id, _)| id.as_str()).collect()
}

fn init() -> Value {
    json!({ "AWS::CloudFormation::Init": { "config": {} } })
}

#[test]
fn p14_a_command_names_the_stack_of_its_resource_whatever_its_spelling() {
    let sub = |script: &str| json!({ "Fn::Sub": script });
    let name = json!({ "Ref": "AWS::StackName" });
    let id = json!({ "Ref": "AWS::StackId" });
    let table = [
        (sub("cfn-init --stack ${AWS::StackId} --resource Box"), "cfn-init --stack BOX --resource Box"),
        (sub("cfn-init -r Box -v -s ${AWS::StackName}"), "cfn-init -r Box -v -s BOX"),
        (
            sub("cfn-signal --resource=Box --stack='${AWS::StackName}'"),
            "cfn-signal --resource=Box --stack='BOX'",
        ),
        (
            sub("cfn-signal -s true -r 'a; b' --stack ${AWS::StackName} \\\r\n  --resource Box"),
            "cfn-signal -s true -r 'a; b' --stack BOX \\\r\n  --resource Box",
        ),
        (json!("cfn-signal --stack Web --resource Box"), "cfn-signal --stack BOX --resource Box"),
        (json!("cfn-init.exe -s %STACK% ^\n -r Box"), "cfn-init.exe -s BOX ^\n -r Box"),
        (json!("cfn-signal --stack \"$STACK\" --resource $ID"), "cfn-signal --stack \"BOX\" --resource $ID"),
        (
            sub(
                "aws cloudformation signal-resource --logical-resource-id Box --stack-name ${AWS::StackName}",
            ),
            "aws cloudformation signal-resource --logical-resource-id Box --stack-name BOX",
        ),
        (
            json!({ "Fn::Join": ["", ["cfn-init -v ", "    --stack ", id, "    --resource Box ", "\n"]] }),
            "cfn-init -v     --stack BOX    --resource Box \n",
        ),
        (json!({ "Fn::Join": [" ", ["cfn-init", "-s", name, "-r", "Box"]] }), "cfn-init -s BOX -r Box"),
        (json!({ "Fn::Join": ["", ["[main]\nstack=", id, "\n"]] }), "[main]\nstack=BOX\n"),
        (
            json!({ "Fn::If": ["Is", sub("cfn-init -s ${AWS::StackId} -r Box"), ""] }),
            "Iscfn-init -s BOX -r Box",
        ),
    ];
    for (script, expected) in table {
        let found = resources(&json!({
            "Box": { "Type": INSTANCE, "Metadata": init(), "Properties": { "UserData": { "Fn::Base64": script } } },
        }));
        assert_eq!(text(&found["Box"].properties["UserData"]), expected);
    }
}

#[test]
fn other_uses_of_the_name_of_the_stack_stay() {
    for script in [
        "echo CLUSTER=${AWS::StackName} > /etc/ecs/ecs.config",
        "aws cloudformation describe-stacks --stack-name ${AWS::StackName}",
        "cfn-signal --stack Other --resource Box",
        "cfn-signal --stack ${AWS::StackName} --resource BoxOfOthers",
        "cfn-init --help; ln -s ${AWS::StackName} -r Box",
    ] {
        let properties = json!({ "UserData": { "Fn::Sub": script } });
        let found =
            resources(&json!({ "Box": { "Type": INSTANCE, "Metadata": init(), "Properties": properties } }));
        assert_eq!(found["Box"].properties["UserData"], properties["UserData"]);
    }
}

#[test]
fn p14_metadata_and_policies_decide_which_resources_get_a_stack() {
    let rolling = |waits: Value| json!({ "AutoScalingRollingUpdate": { "WaitOnResourceSignals": waits } });
    let found = resources(&json!({
        "Configured": { "Type": INSTANCE, "Metadata": init() },
        // The image may have the command.
        "Waiting": { "Type": GROUP, "CreationPolicy": { "ResourceSignal": {} } },
        "Rolling": { "Type": GROUP, "UpdatePolicy": rolling(json!("True")) },
        "Declining": { "Type": GROUP, "UpdatePolicy": rolling(json!("False")) },
        "Wait": { "Type": WAIT_CONDITION, "CreationPolicy": { "ResourceSignal": { "Count": 1 } } },
        "Unused": { "Type": LAUNCH_TEMPLATE, "Metadata": init() },
        "Plain": { "Type": INSTANCE, "Properties": { "UserData": "cfn-signal --stack Web --resource Plain" } },
    }));
    assert_eq!(with_own_stack(&found), ["Configured", "Waiting", "Rolling", "Declining", "Wait", "Unused"]);
    let name = json!({ "Fn::Join": ["", ["cdkd-resource-", { "Ref": "AWS::StackName" }, "-Wait"]] });
    assert_eq!(found["Wait"].properties[STACK_NAME], name);
    assert_eq!(found["Declining"].properties.get(STACK_NAME), None);
    assert_eq!(found["Waiting"].properties["CreationPolicy"], found["Waiting"].creation_policy);
    assert_eq!(found["Configured"].properties["Metadata"], init());
}

#[test]
fn p14_a_group_has_the_configuration_of_its_launch_template() {
    let hook = "path=Resources.Launch.Metadata.AWS::CloudFormation::Init\naction=cfn-init -s Web -r Launch";
    let script = "cfn-init --stack Web --resource Launch\ncfn-signal --stack Web --resource Box";
    let found = resources(&json!({
        "Launch": {
            "Type": LAUNCH_TEMPLATE,
            "Metadata": { "AWS::CloudFormation::Init": { "content": hook } },
            "Properties": { "LaunchTemplateData": { "UserData": script } },
        },
        "Box": { "Type": GROUP, "Properties": { "LaunchTemplate": { "LaunchTemplateId": { "Ref": "Launch" } } } },
    }));
    assert_eq!(with_own_stack(&found), ["Box"]);
    assert_eq!(
        text(&found["Box"].properties["Metadata"]),
        "path=Resources.Box.Metadata.AWS::CloudFormation::Init\naction=cfn-init -s BOX -r Box"
    );
    assert_eq!(
        text(&found["Launch"].properties),
        "cfn-init --stack BOX --resource Box\ncfn-signal --stack BOX --resource Box"
    );
}

#[test]
fn p14_a_role_that_may_signal_the_stack_may_signal_those_of_its_resources() {
    let statements = json!([
        { "Action": ["cloudformation:SignalResource"], "Effect": "Allow", "Resource": { "Ref": "AWS::StackId" } },
        { "Action": "s3:GetObject", "Effect": "Allow", "Resource": "*" },
    ]);
    let found = resources(&json!({
        "Box": { "Type": INSTANCE, "Metadata": init() },
        "May": { "Type": "AWS::IAM::ManagedPolicy", "Properties": { "PolicyDocument": { "Statement": statements } } },
    }));
    let statements = &found["May"].properties["PolicyDocument"]["Statement"];
    assert_eq!(
        statements[0]["Resource"],
        json!([{ "Ref": "AWS::StackId" }, { "Fn::Sub": SINGLE_RESOURCE_STACKS_ARN }])
    );
    assert_eq!(statements[1]["Resource"], "*");
}
