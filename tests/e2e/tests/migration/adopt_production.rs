//! Adoptions of what apps in production have: custom resources, resources that are gone, and runs that fail.

use cdkd_e2e::{App, Stack, World, says, setting, world};
use cdkd_fault_proxy::FaultRule;
use cdkd_test_support::{Json, Query};
use serde_json::{Value, json};

use crate::command_line::command::{folder, hint_of, run_hinted};
use crate::migration::adopt::{adopt, deploy_with_cloudformation, status};
use crate::migration::release::release;
use crate::secrecy::masked::attribute_stores;

/// Creates a stack with CloudFormation.
pub(crate) fn create(world: &World, name: &str, template: &Value) {
    let app = App::from(Stack::new(name, template));
    deploy_with_cloudformation(world.aws.api(), &app, &[(name, &format!("{name}.template.json"))]);
}

pub(crate) fn ask(world: &World, action: &str, stack: &str, field: &str) -> String {
    let response = world.aws.api().query(Query::CloudFormation, action, &[("StackName", stack)]).unwrap();
    response.get(field).unwrap_or_default().to_owned()
}

pub(crate) fn template_of(world: &World, stack: &str) -> Value {
    ask(world, "GetTemplate", stack, "TemplateBody").parse().unwrap()
}

pub(crate) fn id_in_cloudformation(world: &World, stack: &str, logical_id: &str) -> String {
    let request = [("StackName", stack), ("LogicalResourceId", logical_id)];
    let found = world.aws.api().query(Query::CloudFormation, "DescribeStackResource", &request).unwrap();
    found.get("StackResourceDetail/PhysicalResourceId").unwrap().to_owned()
}

/// Returns the value that Parameter Store has for a resource.
pub(crate) fn value(world: &World, stack: &str, logical_id: &str) -> Value {
    let request = json!({ "Name": world.physical_id(stack, logical_id) });
    world.aws.api().json(Json::Ssm, "GetParameter", &request).unwrap()["Parameter"]["Value"].take()
}

pub(crate) fn attribute(logical_id: &str, name: &str) -> Value {
    json!({ "Fn::GetAtt": [logical_id, name] })
}

fn dry_run(world: &World, stacks: &[&str]) -> cdkd_e2e::Run {
    world.run("cdkd-deploy", &json!({ "adopt": true, "stacks": stacks, "options": { "dryRun": true } }))
}

pub(crate) fn role(service: &str) -> Value {
    let principal = json!({ "Service": format!("{service}.amazonaws.com") });
    let statement = json!({ "Effect": "Allow", "Principal": principal, "Action": "sts:AssumeRole" });
    let trust = json!({ "Version": "2012-10-17", "Statement": [statement] });
    json!({ "Type": "AWS::IAM::Role", "Properties": { "AssumeRolePolicyDocument": trust } })
}

/// Returns a custom resource `Lookup` with its handler. Each call of that returns other values.
pub(crate) fn lookup() -> Value {
    let code = "import cfnresponse, uuid\ndef handler(event, context):\n    call = uuid.uuid4().hex\n    \
                data = {'Host': 'host-' + call, 'Zones': ['a', call], 'AdminPassword': 'hunter-' + call}\n    \
                cfnresponse.send(event, context, 'SUCCESS', data, 'lookup')\n";
    json!({
        "Role": role("lambda"),
        "Handler": { "Type": "AWS::Lambda::Function", "Properties": {
            "Code": { "ZipFile": code }, "Handler": "index.handler", "Runtime": "python3.13", "Timeout": 60,
            "Role": attribute("Role", "Arn"),
        } },
        "Lookup": { "Type": "Custom::Lookup", "Properties": { "ServiceToken": attribute("Handler", "Arn") } },
    })
}

#[test]
fn s27_attributes_of_custom_resources_are_usable_after_an_adoption_and_not_stored() {
    let world = world();
    let name = "AdoptCustom";
    let stores = attribute_stores(&world);
    let password = attribute("Lookup", "AdminPassword");
    let uses = [
        ("Host", attribute("Lookup", "Host")),
        ("Zones", json!({ "Fn::Join": ["+", attribute("Lookup", "Zones")] })),
        ("Part", json!({ "Fn::Select": [1, { "Fn::Split": ["-", password] }] })),
        ("Encoded", json!({ "Fn::Base64": { "Fn::Join": ["=", ["KEY", password]] } })),
        ("Unused", json!({ "Fn::If": ["Never", attribute("Lookup", "Absent"), "none"] })),
    ];
    let mut template =
        json!({ "Conditions": { "Never": { "Fn::Equals": ["a", "b"] } }, "Resources": lookup() });
    for (id, expression) in &uses {
        template["Resources"][id] = setting(expression);
    }
    create(&world, name, &template);

    let run = adopt(&world, &[name]);
    assert_eq!(run.word(), "deployed", "{}", run.outcome);
    assert_eq!(id_in_cloudformation(&world, name, "Lookup"), "lookup");
    assert_eq!(world.deploy(Stack::new(name, &template)).word(), "unchanged");

    // Each call of the handler would return other values.
    let adopted = uses.clone().map(|(id, _)| value(&world, name, id));
    for (id, expression) in &uses {
        template["Resources"][format!("{id}Copy")] = setting(expression);
    }
    world.deploy(Stack::new(name, &template));
    assert_eq!(uses.map(|(id, _)| value(&world, name, &format!("{id}Copy"))), adopted);
    for hidden in &adopted[..4] {
        assert_eq!(world.find(hidden.as_str().unwrap()), [""; 0]);
    }

    template["Resources"]["Lookup"]["Properties"]["Again"] = json!("yes");
    world.deploy(Stack::new(name, &template));
    assert_ne!(value(&world, name, "Host"), adopted[0]);
    world.destroy(name);
    assert_eq!(attribute_stores(&world), stores);
}

#[test]
fn a_hidden_attribute_hides_nothing_of_other_resources() {
    let world = world();
    let name = "AdoptBeside";
    let mut resources = lookup();
    resources["Login"] = setting(&attribute("Lookup", "AdminPassword"));
    resources["Jobs"] = json!({ "Type": "AWS::SQS::Queue", "DependsOn": "Login" });
    resources["Places"] = setting(&json!({ "Fn::Sub": "${Jobs.Arn} ${Jobs.QueueName} ${Login.Arn}" }));
    create(&world, name, &json!({ "Resources": resources }));
    assert_eq!(adopt(&world, &[name]).word(), "deployed");
    assert_eq!(world.row(name, "Places")["properties"]["Value"], value(&world, name, "Places"));
    assert_eq!(world.find(value(&world, name, "Login").as_str().unwrap()), Vec::<String>::new());
}

#[test]
fn s27_no_output_shows_an_attribute_and_a_release_leaves_no_secret() {
    let world = world();
    let name = "AdoptNoEcho";
    let mut resources = lookup();
    let code = &mut resources["Handler"]["Properties"]["Code"]["ZipFile"];
    *code = code.as_str().unwrap().replace("'lookup')", "'lookup', True)").into();
    // This type does not remain, so the adoption ends with the delete of the stack.
    resources["Lookup"]["Type"] = json!("Custom::CrossRegionStringParameterReader");
    resources["Host"] = setting(&attribute("Lookup", "Host"));
    create(&world, name, &json!({ "Resources": resources }));
    let stores = attribute_stores(&world);

    let refusal =
        world.rule(FaultRule::on("cloudformation", "DeleteStack").answer(403, "AccessDenied", "not now"));
    adopt(&world, &[name]).refused("AccessDenied");
    drop(refusal);
    assert_eq!(ask(&world, "DescribeStacks", name, "Stacks/member/Outputs/member/OutputValue"), "");
    assert_eq!(world.find(value(&world, name, "Host").as_str().unwrap()), [""; 0]);

    for is_finished in [false, true] {
        if is_finished {
            adopt(&world, &[name]).output();
        }
        assert_ne!(attribute_stores(&world), stores);
        let (succeeded, said) = release(&world, &[name, "--yes"]);
        assert!(succeeded, "{said}");
        assert_eq!(attribute_stores(&world), stores);
    }
}

#[test]
fn attributes_in_nested_stacks_are_learned_too() {
    let world = world();
    let name = "AdoptDeep";
    let child =
        json!({ "Resources": lookup(), "Outputs": { "Host": { "Value": attribute("Lookup", "Host") } } });
    let bucket = world.aws.uploads_bucket();
    world.aws.api().put_object(bucket, "deep.json", child.to_string().as_bytes()).unwrap();
    let url = format!("https://s3.us-east-1.amazonaws.com/{bucket}/deep.json");
    let resources = json!({
        "Child": { "Type": "AWS::CloudFormation::Stack", "Properties": { "TemplateURL": url } },
        "Host": setting(&attribute("Child", "Outputs.Host")),
    });
    create(&world, name, &json!({ "Resources": resources }));
    let run = adopt(&world, &[name]);
    assert_eq!(run.word(), "deployed", "{}", run.outcome);
    assert_eq!(world.row(name, "Host")["properties"]["Value"], value(&world, name, "Host"));
}

#[test]
fn a_resource_that_was_deleted_by_hand_is_named_and_created_by_the_next_deploy() {
    let world = world();
    let name = "AdoptGone";
    let resources =
        json!({ "Jobs": { "Type": "AWS::SQS::Queue" }, "Place": setting(&attribute("Jobs", "Arn")) });
    create(&world, name, &json!({ "Resources": resources }));
    let url = id_in_cloudformation(&world, name, "Jobs");
    world.aws.api().json(Json::Sqs, "DeleteQueue", &json!({ "QueueUrl": url })).unwrap();
    assert!(dry_run(&world, &[name]).says("`AdoptGone.Jobs` (AWS::SQS::Queue) does not exist any more"));
    let run = adopt(&world, &[name]);
    assert!(run.word() == "deployed" && run.says("The next deploy creates it"), "{}", run.outcome);
    assert_eq!(world.queues(name), 0);
    world.deploy(Stack::with(name, &resources));
    let queue = world.aws.api().queue(&world.physical_id(name, "Jobs")).unwrap().unwrap();
    assert_eq!(value(&world, name, "Place"), queue["QueueArn"]);
    world.destroy(name);
}

#[test]
fn a_deleted_resource_returns_to_the_stacks_of_cloudformation_that_import_it() {
    let world = world();
    let name = "AdoptGoneInUse";
    let template = json!({
        "Resources": { "Jobs": { "Type": "AWS::SQS::Queue", "Properties": { "QueueName": name } } },
        "Outputs": { "Arn": { "Value": attribute("Jobs", "Arn"), "Export": { "Name": name } } },
    });
    create(&world, name, &template);
    let importer = json!({ "Resources": { "Place": setting(&json!({ "Fn::ImportValue": name })) } });
    create(&world, "AdoptGoneImporter", &importer);
    let url = id_in_cloudformation(&world, name, "Jobs");
    world.aws.api().json(Json::Sqs, "DeleteQueue", &json!({ "QueueUrl": url })).unwrap();
    assert_eq!(adopt(&world, &[name]).word(), "deployed");

    world.deploy(Stack::new(name, &template));
    let queue = world.aws.api().queue(&url).unwrap().unwrap();
    let parameter = world.aws.api().parameter(&id_in_cloudformation(&world, "AdoptGoneImporter", "Place"));
    assert_eq!(parameter.unwrap().unwrap()["Value"], queue["QueueArn"]);
}

#[test]
fn a_dry_run_lists_every_obstacle_and_an_unreadable_resource_freezes_nothing() {
    let world = world();
    let queue = json!({ "Jobs": { "Type": "AWS::SQS::Queue" } });
    create(&world, "AdoptBlind", &json!({ "Resources": queue }));
    let token = json!({ "Token": { "Type": "String", "NoEcho": true, "Default": "" } });
    create(&world, "AdoptMasked", &json!({ "Parameters": token, "Resources": queue }));
    let topic = json!({ "Type": "AWS::SNS::Topic", "Properties": { "DisplayName": "Aufträge" } });
    create(&world, "AdoptGarbled", &json!({ "Resources": { "Topic": topic } }));
    let reads = FaultRule::on("cloudcontrol", "GetResource").body("AdoptBlind-Jobs").answer(
        403,
        "AccessDeniedException",
        "no reads",
    );
    let _denied = world.rule(reads);
    let stacks = ["AdoptAbsent", "AdoptMasked", "AdoptBlind", "AdoptGarbled"];
    let refused = dry_run(&world, &stacks).refused("CannotAdopt");
    says(&refused, &["4 obstacles", "no stack `AdoptAbsent`", "`Token`", "Topic.DisplayName"]);
    says(&refused, &["cannot read `Jobs` (AWS::SQS::Queue)"]);
    says(&adopt(&world, &["AdoptBlind"]).refused("CannotAdopt"), &["no reads"]);
    assert_eq!(status(world.aws.api(), "AdoptBlind").unwrap(), "CREATE_COMPLETE");
    assert_eq!(ask(&world, "GetStackPolicy", "AdoptBlind", "StackPolicyBody"), "");
}

#[test]
fn an_unfinished_adoption_is_rolled_back_by_a_release() {
    let world = world();
    let api = world.aws.api();
    let template = json!({ "Resources": { "Jobs": { "Type": "AWS::SQS::Queue" } } });
    let policy = json!({ "Statement": [{ "Effect": "Deny", "Action": "Update:*", "Principal": "*", "Resource": "*" }] });
    // The first run fails before cdkd has anything on record, and the second afterwards.
    for (name, action) in [("AdoptUndoEarly", "SetStackPolicy"), ("AdoptUndoLate", "DeleteStack")] {
        let sibling = format!("{name}Sibling");
        let policy = policy.to_string();
        create(&world, name, &template);
        create(&world, &sibling, &template);
        api.query(
            Query::CloudFormation,
            "SetStackPolicy",
            &[("StackName", name), ("StackPolicyBody", &policy)],
        )
        .unwrap();
        let protection = [("StackName", name), ("EnableTerminationProtection", "true")];
        api.query(Query::CloudFormation, "UpdateTerminationProtection", &protection).unwrap();
        let url = id_in_cloudformation(&world, name, "Jobs");

        let refusal =
            world.rule(FaultRule::on("cloudformation", action).answer(403, "AccessDenied", "not now"));
        let failure = adopt(&world, &[name, &sibling]).refused("AccessDenied");
        drop(refusal);
        let command = format!("`cdkdctl release {name} {sibling} --region us-east-1`");
        assert!(failure["hint"].as_str().unwrap().contains(&command), "{failure}");
        let said = run_hinted(api, hint_of(&failure), "cdkdctl release").shows("");
        for stack in [&sibling, name] {
            assert!(
                said.contains(&format!(
                    "{stack} (us-east-1): its move from CloudFormation to cdkd (`adopt`) was not finished"
                )),
                "{said}"
            );
            assert_eq!(template_of(&world, stack), template);
            world.check_not_on_record(stack);
        }
        assert_eq!(ask(&world, "GetStackPolicy", name, "StackPolicyBody"), policy);
        let of_sibling = ask(&world, "GetStackPolicy", &sibling, "StackPolicyBody");
        // A stack cannot lose the policy that it has got.
        assert!(if action == "DeleteStack" { of_sibling.contains("Allow") } else { of_sibling.is_empty() });
        assert_eq!(ask(&world, "DescribeStacks", name, "Stacks/member/EnableTerminationProtection"), "true");
        assert!(world.queue_lives(&url));
        assert_eq!(adopt(&world, &[name, &sibling]).word(), "deployed");
    }
}

#[test]
fn an_adoption_is_not_rolled_back_after_cdkd_has_changed_the_stack() {
    let world = world();
    let name = "AdoptUndoChanged";
    let stack = |text: &str| Stack::with(name, &json!({ "P": setting(&json!(text)) }));
    create(&world, name, &json!({ "Resources": { "P": setting(&json!("1")) } }));
    let refusal =
        world.rule(FaultRule::on("cloudformation", "DeleteStack").answer(403, "AccessDenied", "not now"));
    adopt(&world, &[name]).refused("AccessDenied");
    drop(refusal);
    world.deploy(stack("2"));
    let (succeeded, said) = release(&world, &[name, "--yes"]);
    assert!(!succeeded && said.contains("finish the adoption"), "{said}");
    assert_eq!(value(&world, name, "P"), "2");

    run_hinted(world.aws.api(), &said, "cdkdctl adopt").shows("");
    let (succeeded, said) = release(&world, &[name, "--yes"]);
    assert!(succeeded, "{said}");
    assert_eq!(status(world.aws.api(), name).as_deref(), Some("UPDATE_COMPLETE"));
}

#[test]
fn an_adoption_is_not_rolled_back_after_cdkd_has_deployed_another_parameter() {
    let world = world();
    let name = "AdoptUndoValue";
    let template = |default: &str| {
        let parameters = json!({ "Size": { "Type": "String", "Default": default } });
        json!({ "Parameters": parameters, "Resources": { "P": setting(&json!({ "Ref": "Size" })) } })
    };
    create(&world, name, &template("1"));
    let refusal =
        world.rule(FaultRule::on("cloudformation", "DeleteStack").answer(403, "AccessDenied", "not now"));
    adopt(&world, &[name]).refused("AccessDenied");
    drop(refusal);
    world.deploy_with(Stack::new(name, &template("1")), json!({ "parameters": { name: { "Size": "2" } } }));
    let (succeeded, said) = release(&world, &[name, "--yes"]);
    assert!(!succeeded && said.contains("finish the adoption"), "{said}");
}

#[test]
fn in_the_folder_of_an_app_all_of_its_stacks_are_adopted_with_their_letters() {
    let world = world();
    let topic = json!({ "Type": "AWS::SNS::Topic", "Properties": { "TopicName": "adopt-orders", "DisplayName": "Aufträge" } });
    let queue = json!({ "Jobs": { "Type": "AWS::SQS::Queue" } });
    let app = App::from([
        Stack::with("AdoptAllOne", &json!({ "Topic": topic })),
        Stack::with("AdoptAllTwo", &queue),
        Stack::with("AdoptAllNever", &queue),
    ]);
    let deployed =
        [("AdoptAllOne", "AdoptAllOne.template.json"), ("AdoptAllTwo", "AdoptAllTwo.template.json")];
    deploy_with_cloudformation(world.aws.api(), &app, &deployed);
    let folder = folder(&world, "adopt-all", &app);
    let cdkdctl = |arguments: &[&str]| {
        let output =
            world.aws.api().cdkdctl().unwrap().current_dir(&folder).args(arguments).output().unwrap();
        (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    };
    let (_, said) = cdkdctl(&["diff", "AdoptAllOne"]);
    assert!(
        said.contains("adopt the stack first: `cdkdctl adopt AdoptAllOne") && !said.contains("another name"),
        "{said}"
    );

    let (succeeded, said) = cdkdctl(&["adopt", "*Two", "--yes"]);
    assert!(succeeded, "{said}");
    assert!(
        status(world.aws.api(), "AdoptAllOne").is_some() && status(world.aws.api(), "AdoptAllTwo").is_none()
    );
    let (succeeded, said) = cdkdctl(&["adopt", "--yes"]);
    assert!(succeeded && status(world.aws.api(), "AdoptAllOne").is_none(), "{said}");
    let run = world.deploy_with(app, json!({ "stacks": ["AdoptAllOne", "AdoptAllTwo"] }));
    assert_eq!(run.word(), "unchanged", "{}", run.outcome);
}
