//! A release leaves all resources as they are, or is refused before any change.

use cdkd_e2e::{Stack, World, import, read, setting, world};
use cdkd_test_support::{Json, Query};
use serde_json::{Map, Value, json};

use crate::migration::adopt::{settled, status};
use crate::migration::adopt_production::{
    ask, attribute, create, id_in_cloudformation, lookup, template_of, value,
};
use crate::migration::release::release;
use crate::migration::unadopted::{give_back, take_over};
use crate::resources::lifecycle::resources::table;
use crate::resources::lifecycle::runs::{document, plan};

/// Returns a template with a table whose name a handler draws.
fn drawn_table() -> Value {
    let mut resources = lookup();
    resources["Table"] = table("id");
    resources["Table"]["Properties"]["TableName"] = attribute("Lookup", "Host");
    json!({ "Resources": resources })
}

/// Puts an item into the table of a stack. Returns the check that CloudFormation has that table.
fn mark_table<'w>(world: &'w World, stack: &'w str) -> impl Fn() + 'w {
    let api = world.aws.api();
    let name = world.physical_id(stack, "Table");
    api.json(Json::DynamoDb, "PutItem", &json!({ "TableName": name, "Item": { "id": { "S": "marker" } } }))
        .unwrap();

    move || {
        assert_eq!(id_in_cloudformation(world, stack, "Table"), name);
        assert_eq!(api.json(Json::DynamoDb, "Scan", &json!({ "TableName": name })).unwrap()["Count"], 1);
    }
}

#[test]
fn a_release_with_a_drawn_name_is_refused_until_the_app_has_the_literal() {
    let world = world();
    let name = "DrawnName";
    let mut template = drawn_table();
    world.deploy(Stack::new(name, &template));
    let check_table = mark_table(&world, name);
    let drawn = json!(world.physical_id(name, "Table"));

    for flag in ["--dry-run", "--yes"] {
        let (succeeded, said) = release(&world, &[name, flag]);
        assert!(!succeeded && said.contains(&format!("with {drawn}, and deploy that first")), "{said}");
    }
    assert_eq!(status(world.aws.api(), name), None);

    template["Resources"]["Table"]["Properties"]["TableName"] = drawn;
    world.deploy(Stack::new(name, &template));
    let (succeeded, said) = release(&world, &[name, "--yes"]);
    assert!(!succeeded && said.contains("--recreate DrawnName.Lookup"), "{said}");
    let (succeeded, said) = release(&world, &[name, "--yes", "--recreate", "Lookup"]);
    assert!(succeeded, "{said}");
    check_table();
}

#[test]
fn the_source_of_a_drawn_name_remains_with_cloudformation_through_its_updates() {
    let world = world();
    let name = "DrawnRemains";
    let mut template = drawn_table();
    template["Resources"]["Password"] = setting(&attribute("Lookup", "AdminPassword"));
    create(&world, name, &template);
    take_over(&world, name);
    let check_table = mark_table(&world, name);
    let password = value(&world, name, "Password");

    assert_eq!(world.deploy(Stack::new(name, &template)).word(), "unchanged");
    assert_eq!(world.find(password.as_str().unwrap()), [""; 0]);
    give_back(&world, name);
    check_table();

    take_over(&world, name);
    template["Resources"]["Table"]["Properties"]["TableName"] = json!(world.physical_id(name, "Table"));
    template["Resources"]["Lookup"]["Properties"]["Round"] = json!("2");

    world.deploy(Stack::new(name, &template));
    let updated = value(&world, name, "Password");
    assert_ne!(updated, password);
    assert_eq!(world.find(updated.as_str().unwrap()), [""; 0]);

    give_back(&world, name);
    take_over(&world, name);
    assert_eq!(value(&world, name, "Password"), updated);
}

#[test]
fn the_last_update_of_a_release_replaces_nothing_that_no_change_set_has_shown() {
    let world = world();
    let name = "UnforeseenReplacement";
    let mut resources = lookup();
    resources["Table"] = table("id");
    resources["Table"]["Properties"]["Tags"] =
        json!([{ "Key": "unforeseen", "Value": attribute("Lookup", "Host") }]);
    world.deploy(Stack::with(name, &resources));
    let check_table = mark_table(&world, name);

    world.fault(&json!({ "type": "AWS::DynamoDB::Table", "match": "unforeseen", "mode": "replace" }));
    let (succeeded, said) = release(&world, &[name, "--yes", "--recreate", "Lookup"]);
    assert!(!succeeded && said.contains("denied by stack policy"), "{said}");
    check_table();
}

#[test]
fn a_large_stack_with_many_protected_resources_goes_back() {
    let world = world();
    let name = "LargeRelease";
    let template = |length: usize| {
        let id = |number: usize| format!("Setting{number}{}", "OfAConstructWithALongPath".repeat(8));
        let mut resource = setting(&json!("v".repeat(length)));
        resource["Metadata"] = json!({ "Note": "n".repeat(length) });
        json!({ "Resources": (0..90).map(|number| (id(number), resource.clone())).collect::<Map<_, _>>() })
    };
    create(&world, name, &template(1));
    let policy =
        r#"{"Statement":[{"Effect":"Allow","Action":"Update:Modify","Principal":"*","Resource":"*"}]}"#;
    let request = [("StackName", name), ("StackPolicyBody", policy)];
    world.aws.api().query(Query::CloudFormation, "SetStackPolicy", &request).unwrap();
    take_over(&world, name);
    world.deploy(Stack::new(name, &template(4000)));

    give_back(&world, name);
    assert_eq!(template_of(&world, name), template(4000));
    assert!(ask(&world, "GetStackPolicy", name, "StackPolicyBody").contains("LogicalResourceId/Setting89"));
}

#[test]
fn a_plan_says_when_an_adopted_stack_loses_its_way_back() {
    let world = world();
    let name = "OneWay";
    let mut template = drawn_table();
    create(&world, name, &template);
    take_over(&world, name);

    template["Resources"]["Check"] =
        json!({ "Type": "Acme::Monitoring::Check", "Properties": { "Target": "t" } });
    let told = document(&world, &plan(&world, Stack::new(name, &template)), "result.json");
    assert!(told.contains("CloudFormation cannot import `Check`"), "{told}");

    world.destroy(name);
    assert_eq!(settled(world.aws.api(), name), None);
}

#[test]
fn a_drawn_value_that_other_stacks_use_stays_the_same() {
    let world = world();
    let producer = |name: &str| {
        let output = json!({ "Value": attribute("Lookup", "Host"), "Export": { "Name": name } });
        json!({ "Resources": lookup(), "Outputs": { "Host": output } })
    };
    let consumer = |value: &Value| json!({ "Resources": { "Host": setting(value) } });

    for (name, value) in
        [("DrawnImported", import("DrawnImported")), ("DrawnRead", read("DrawnRead", "Host", None))]
    {
        world.deploy(Stack::new(name, &producer(name)));
        world.deploy(Stack::new(&format!("{name}User"), &consumer(&value)));
        let (succeeded, said) = release(&world, &[name, "--alone", "--yes"]);
        assert!(!succeeded && said.contains("which other stacks use"), "{said}");
    }

    let name = "DrawnExport";
    create(&world, name, &producer(name));
    create(&world, "DrawnExportUser", &consumer(&import(name)));
    let exported = || ask(&world, "DescribeStacks", name, "Stacks/member/Outputs/member/OutputValue");
    let before = exported();
    take_over(&world, name);
    give_back(&world, name);
    assert_eq!(exported(), before);
}
