use serde_json::{Value, json};

use super::*;
use crate::references::testing::key;
use crate::state::tree::NESTED;
use crate::template::cloudformation_only::WAIT_CONDITION;

/// Plans without asking whether the templates have the resources of the records.
fn release(
    account: &Account,
    root: &RecordKey,
    deployed: &BTreeMap<StackPath, (Record, Value)>,
) -> Result<Vec<HandBack>> {
    let records = deployed.iter().map(|(path, (record, _))| (path.clone(), record.clone())).collect();
    let templates = deployed.iter().map(|(path, (_, template))| (path.clone(), template.clone())).collect();
    let mut obstacles = Vec::new();
    let plans = plan_all_stacks(
        account,
        root,
        &records,
        &Revision { templates, ..Revision::default() },
        &BTreeMap::new(),
        &mut obstacles,
    )?;
    Error::all(obstacles).map(|()| plans)
}

fn record(states: &[(&str, &str, &str, Value)]) -> Record {
    let mut record = Record::new(&key("Web"));
    for (logical_id, type_name, physical_id, properties) in states {
        let mut state = ResourceState::new(type_name, physical_id);
        state.set_properties(properties.clone());
        record.put_resource(&(*logical_id).into(), state);
    }
    record
}

fn account() -> Account {
    "123456789012".parse().unwrap()
}

/// Returns the plan for a stack without nested ones.
fn plan(states: &[(&str, &str, &str, Value)], template: &Value) -> Result<HandBack> {
    let deployed = BTreeMap::from([(StackPath::ROOT, (record(states), template.clone()))]);
    Ok(release(&account(), &key("Web"), &deployed)?.remove(0))
}

#[test]
fn a_nested_stack_may_not_get_a_new_id_of_its_parent() {
    for (value, is_accepted) in [(json!({ "Ref": "AWS::StackId" }), false), (json!("arn:stack"), true)] {
        let child = json!({ "Type": NESTED, "Properties": { "Parameters": { "Parent": value } } });
        let templates = [(StackPath::ROOT, json!({ "Resources": { "Child": child } }))];
        let revision = Revision { templates: templates.into_iter().collect(), ..Revision::default() };
        assert_eq!(check_new_stack_id(&key("Web"), &revision).is_ok(), is_accepted);
    }
}

#[test]
fn many_resources_are_imported_in_several_steps() {
    let names: Vec<String> = (0..450).map(|number| format!("Q{number}")).collect();
    let states = names.iter().map(|name| (name.as_str(), "AWS::SQS::Queue", name.as_str(), json!({})));
    let plan = plan(&states.collect::<Vec<_>>(), &json!({})).unwrap();
    let sizes = plan.imports().into_iter().map(|(template, added)| {
        let resources = template["Resources"].as_object().unwrap();
        assert!(added.iter().all(|resource| resources.contains_key(&resource.logical_id)));
        (resources.len(), added.len())
    });
    assert_eq!(sizes.collect::<Vec<_>>(), [(200, 200), (400, 200), (450, 50)]);
    assert_eq!(plan.imports().pop().unwrap().0, plan.template);
}

#[test]
fn a_large_template_fits_beside_its_resources_or_is_refused_at_once() {
    let plan_with = |length: usize| {
        let properties = json!({ "Value": "x".repeat(length) });
        let template = json!({ "Resources": { "P": { "Properties": properties } } });
        (plan(&[("P", "AWS::SSM::Parameter", "p", properties)], &template), template)
    };

    let (planned, template) = plan_with(900_000);
    let of_import = planned.unwrap().template;
    assert!(of_import.to_string().len() < 1_000_000);
    assert_eq!(Deployed::from_template(&of_import).unwrap().template, template);
    assert_eq!(plan_with(1_000_000).0.err().map(|error| error.code()), Some(Code::CannotRelease));
}

#[test]
fn a_stack_with_more_resources_than_cloudformation_takes_is_refused_at_once() {
    let resources: Map<String, Value> = (0..501).map(|number| (format!("Q{number}"), json!({}))).collect();
    let error = plan(&[], &json!({ "Resources": resources })).unwrap_err();
    assert!(error.message().contains("501 entries in `Resources`"), "{error}");
}

#[test]
fn what_cannot_exist_twice_stays_with_cdkd() {
    for (type_name, properties, is_possible) in [
        ("AWS::EC2::NetworkAclEntry", json!({"RuleNumber": 1}), false),
        ("AWS::CodeBuild::Project", json!({"Name": "p"}), false),
        ("AWS::CodeBuild::Project", json!({}), true),
        ("Custom::CrossRegionExportWriter", json!({}), false),
    ] {
        let plan = plan(&[("X", type_name, "x", properties)], &json!({}));
        assert_eq!(plan.map(|plan| plan.anew.len()).ok(), is_possible.then_some(1), "{type_name}");
    }
}

#[test]
fn cloudformation_imports_what_it_can_and_makes_the_rest_anew() {
    let template = json!({"Resources": {}, "Parameters": {"Size": {}, "Zones": {}}});
    let HandBack { template: of_import, imported, anew, .. } = plan(
        &[
            ("Q", "AWS::SQS::Queue", "https://q", json!({"DelaySeconds": 5})),
            ("M", "AWS::ApiGateway::Resource", "api|res", json!({"RestApiId": "api"})),
            ("P", "AWS::IAM::Policy", "p", json!({"PolicyName": "p", "Roles": ["r"]})),
            ("C", "Custom::Thing", "c", json!({})),
        ],
        &template,
    )
    .unwrap();
    let identifiers: Vec<String> = imported
        .iter()
        .map(|resource| format!("{} {:?}", resource.logical_id, resource.identifier))
        .collect();
    assert_eq!(
        identifiers,
        [r#"Q {"QueueUrl": "https://q"}"#, r#"M {"RestApiId": "api", "ResourceId": "res"}"#]
    );
    assert_eq!(anew, [("P".into(), "AWS::IAM::Policy".into()), ("C".into(), "Custom::Thing".into())]);
    let policies = Deployed::from_template(&of_import).unwrap().policies;
    let told: Vec<String> =
        policies.iter().map(|policy| format!("{} {} {}", policy.of, policy.owner, policy.name)).collect();
    assert_eq!(told, ["Role r p"]);
    let after = Deployed::from_template(&of_import).unwrap().final_template(&of_import);
    assert_eq!(copied_policies(&after), [InlinePolicy { document: json!({}), ..policies[0].clone() }]);
    let queue = json!({
        "Type": "AWS::SQS::Queue", "DeletionPolicy": "Retain", "Properties": {"DelaySeconds": 5},
        "Metadata": {"cdkd:imported": true},
    });
    assert_eq!(of_import["Resources"]["Q"], queue);
    let mut deployed = Deployed::from_template(&of_import).unwrap();
    assert_eq!((&deployed.template, Deployed::from_template(&template)), (&template, None));
    deployed.parameters = Map::from_iter([
        ("Size".into(), json!(2)),
        ("Zones".into(), json!(["a", "b"])),
        ("Old".into(), json!("x")),
    ]);
    assert_eq!(format!("{:?}", deployed.parameter_texts()), r#"{"Size": "2", "Zones": "a,b"}"#);
}

#[test]
fn a_preview_has_the_values_that_other_stacks_export() {
    let topic = json!({"Type": "AWS::SNS::Topic", "Properties": {
        "TopicName": [{"Fn::ImportValue": "x"}], "KmsMasterKeyId": {"Fn::ImportValue": "unknown"},
    }});
    let plan = plan(&[("T", "AWS::SNS::Topic", "arn:t", json!({}))], &json!({"Resources": {"T": topic}}));
    let deployed = Deployed::from_template(&plan.unwrap().template).unwrap();
    let preview = deployed.template_for_preview(&Map::from_iter([("x".to_owned(), json!("one"))]));
    let properties = &preview["Resources"]["T"]["Properties"];
    let unknown = json!({"Fn::ImportValue": "unknown"});
    assert_eq!(*properties, json!({"TopicName": ["one"], "KmsMasterKeyId": unknown}));
}

#[test]
fn what_cloudformation_has_in_other_stacks_is_moved_later() {
    let mut group = ResourceState::new("AWS::AutoScaling::AutoScalingGroup", "group");
    group.set_properties(json!({"MinSize": 1, "UpdatePolicy": {}, "StackName": "cdkd-resource-Web-Group"}));
    group.set_stack("cdkd-resource-Web-Group");
    let mut handle = ResourceState::new("AWS::CloudFormation::WaitConditionHandle", "https://signals");
    handle.set_stack("cdkd-resource-Web-Handle");
    let mut nested = ResourceState::new(NESTED, "arn:aws:cloudformation:eu-west-1:1:stack/Web-Child/1");
    nested.set_properties(json!({
        "Parameters": {"Size": "2"}, "Tags": [{"Key": "a", "Value": "b"}], "TemplateURL": "https://old",
    }));
    let mut root = Record::new(&key("Web"));
    for (logical_id, state) in [("Group", group), ("Handle", handle), ("Child", nested)] {
        root.put_resource(&logical_id.into(), state);
    }
    let child = record(&[("Q", "AWS::SQS::Queue", "https://q", json!({}))]);
    let mut deployed = BTreeMap::from([
        (StackPath::ROOT, (root, json!({"Resources": {"Child": {"Type": NESTED}}}))),
        ("Child".into(), (child, json!({"Resources": {"Q": {}}}))),
    ]);
    let plans = release(&account(), &key("Web"), &deployed).unwrap();
    let names: Vec<&str> = plans.iter().map(|plan| plan.name.as_str()).collect();
    assert_eq!(names, ["Web-Child", "Web"]);
    let of_child = Deployed::from_template(&plans[0].template).unwrap();
    assert_eq!((&of_child.parameters["Size"], &of_child.tags["a"]), (&json!("2"), &json!("b")));

    let HandBack { imported, template, .. } = &plans[1];
    assert!(imported.is_empty());
    assert_eq!(template["Resources"]["CdkdRelease"]["Type"], "AWS::CloudFormation::WaitConditionHandle");
    let deployed_root = Deployed::from_template(template).unwrap();
    assert_eq!(deployed_root.unused, ["cdkd-resource-Web-Handle"]);
    assert_eq!(deployed_root.nested_stack_names().collect::<Vec<_>>(), ["Web-Child"]);
    let moved = deployed_root.moved_not_yet_imported(template);
    assert_eq!((moved[0].stack.as_str(), moved.len()), ("cdkd-resource-Web-Group", 2));
    assert_eq!(moved[0].resource.identifier["AutoScalingGroupName"], "group");
    assert_eq!(moved[0].definition["Properties"], json!({"MinSize": 1}));

    let mut after = template.clone();
    after["Resources"]["Child"] = json!({"Properties": {"TemplateURL": "https://new"}});
    assert_eq!(deployed_root.moved_not_yet_imported(&after).len(), 1);
    assert_eq!(
        deployed_root.final_template(&after)["Resources"]["Child"]["Properties"]["TemplateURL"],
        "https://new"
    );
    let grandchild = deployed["Child"].clone();
    deployed.insert("Child~Grand".into(), grandchild);
    let error = release(&account(), &key("Web"), &deployed).unwrap_err();
    assert!(error.message().contains("Web~Child~Grand"), "{error}");
}

#[test]
fn what_cloudformation_could_not_manage_stays_with_cdkd() {
    for (type_name, part) in
        [("AWS::DocDB::DBCluster", "nor move it"), (WAIT_CONDITION, "the wait condition `R`")]
    {
        let error = plan(&[("R", type_name, "r", json!({}))], &json!({})).unwrap_err();
        assert!(error.code() == Code::CannotRelease && error.message().contains(part), "{error}");
    }
}
