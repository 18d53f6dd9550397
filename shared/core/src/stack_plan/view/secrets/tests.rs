use indexmap::IndexMap;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::json;

use super::*;
use crate::name::RecordKey;
use crate::references::imported::reason_why_unknown;
use crate::render::plan::{Remarks, markdown, page, report};
use crate::run::documents::plan::{PlanDocument, PlannedOutput};
use crate::run::plan::view::masked::mask_earlier_secrets;
use crate::stack_plan::view::{Exported, Published, ViewContext, differences, fill_in_planned_imports, view};

const REFERENCE: &str = "{{resolve:secretsmanager:db:SecretString:password}}";
const PASSWORD: &str = "Tr0ub4dor-and-3";

fn step(id: &str, operation: Operation, before: Option<Value>, desired: &Value) -> Step {
    let state = before.map(|properties| {
        let mut state = ResourceState::new("AWS::Test::Thing", "thing");
        state.set_properties(properties);
        state
    });
    let step = json!({
        "id": id, "stack": "Web", "logicalId": id, "phase": "apply", "operation": operation, "type": "AWS::Test::Thing",
        "provisioner": "cloudControl", "desired": desired, "why": [], "needs": [], "weight": 0, "repoints": false,
    });
    Step { before: state, ..serde_json::from_value(step).unwrap() }
}

fn plan(applies: Vec<Step>) -> Plan {
    Plan { applies, ..Plan::new(&RecordKey::parse("Web", "eu-west-1").unwrap()) }
}

fn update(before: Value, after: &Value) -> Plan {
    plan(vec![step("It", Operation::Update, Some(before), after)])
}

/// Returns the views in all their forms, without the line breaks that could hide a text from a search.
fn everything(views: &[StackView]) -> String {
    let remarks = Remarks { verbose: true, ..Remarks::default() };
    let forms =
        [json!(views).to_string(), report(views, remarks), markdown(views, remarks), page(views, remarks)];
    format!("{}{views:?}", forms.concat()).split_whitespace().collect()
}

fn document(plan: Plan) -> PlanDocument {
    PlanDocument::new("execution", plan, None)
}

fn changes(before: Value, after: &Value) -> Value {
    json!(view(&update(before, after), &ViewContext::default()).resources[0].properties)
}

#[test]
fn only_what_becomes_a_secret_is_masked() {
    assert_eq!(
        changes(json!({ "Pin": 12, "Size": 1 }), &json!({ "Pin": REFERENCE, "Size": 2 })),
        json!([{ "path": "Pin", "before": "***", "after": REFERENCE }, { "path": "Size", "before": 1, "after": 2 }])
    );
    let variables = |level: &str, password: &str| json!({ "Env": [{ "Name": "LEVEL", "Value": level }, { "Name": "PASSWORD", "Value": password }] });
    let shown = changes(variables("debug", PASSWORD), &variables("warning", REFERENCE));
    assert_eq!([&shown[0]["before"], &shown[1]["before"]], ["debug", "***"]);
}

#[test]
fn a_variable_that_its_service_fetches_from_now_on_is_masked() {
    let before = json!({ "Environment": [{ "Name": "DB", "Value": PASSWORD }, { "Name": "LEVEL", "Value": "chatty" }] });
    for after in [
        json!({ "Secrets": [{ "Name": "DB", "ValueFrom": "arn:secret" }] }),
        json!({ "RuntimeEnvironmentSecrets": [{ "Name": "DB", "Value": "arn:secret" }] }),
        json!({ "Environment": [{ "Name": "DB", "Type": "SECRETS_MANAGER", "Value": "db" }] }),
    ] {
        let plan = update(json!({ "Containers": [before] }), &json!({ "Containers": [after] }));
        let shown = everything(&[view(&plan, &ViewContext::default())]);
        assert!(!shown.contains(PASSWORD) && shown.contains("chatty"), "{shown}");
    }
}

#[test]
fn a_password_that_leaves_the_template_is_masked() {
    let plan = update(
        json!({ "SecretString": PASSWORD, "Note": "old note" }),
        &json!({ "GenerateSecretString": {} }),
    );
    let shown = everything(&[view(&plan, &ViewContext::default())]);
    assert!(!shown.contains(PASSWORD) && shown.contains("oldnote"), "{shown}");
}

#[test]
fn the_plain_text_that_a_rollback_puts_back_is_masked() {
    let plan = update(json!({ "Value": REFERENCE }), &json!({ "Value": PASSWORD }));
    let mut views = [view(&plan, &ViewContext::default())];
    collect_restored_plaintexts(&mut views[0], &plan);
    mask_secrets(&mut views);
    assert!(!everything(&views).contains(PASSWORD));
}

#[test]
fn a_text_that_had_its_secret_already_is_shown() {
    let other = "{{resolve:ssm-secure:/db}}";
    for (before, after) in [
        (format!("{REFERENCE}@old-host"), format!("{REFERENCE}@new-host")),
        (format!("admin:{REFERENCE}"), format!("admin:{other}")),
        (REFERENCE.to_owned(), "plain".to_owned()),
    ] {
        assert_eq!(
            changes(json!({ "Url": before }), &json!({ "Url": after })),
            json!([{ "path": "Url", "before": before, "after": after }])
        );
    }
}

#[test]
fn a_reference_stays_readable_if_it_has_the_earlier_value_in_it() {
    assert_eq!(
        changes(json!({ "A": "password" }), &json!({ "A": REFERENCE })),
        json!([{ "path": "A", "before": "***", "after": REFERENCE }])
    );
}

#[test]
fn a_value_that_moves_to_another_property_as_a_secret_is_masked() {
    let before = json!({ "Old": { "Password": PASSWORD }, "New": {} });
    let shown = changes(before, &json!({ "Old": {}, "New": { "Password": REFERENCE } }));
    assert!(!shown.to_string().contains(PASSWORD), "{shown}");
}

#[test]
fn statements_and_lifted_denials_are_masked() {
    let policy = |token: &str| {
        let condition = json!({ "StringNotEquals": { "aws:Referer": token } });
        json!({ "Statement": [{ "Effect": "Deny", "Action": "s3:*", "Resource": "*", "Condition": condition }] })
    };
    let as_object = |token: &str| json!({ "Policy": policy(token) });
    let as_text = |token: &str| json!({ "Policy": policy(token).to_string() });
    for token in [PASSWORD, "x7q"] {
        for plan in
            [update(as_object(token), &as_object(REFERENCE)), update(as_text(token), &as_text(REFERENCE))]
        {
            let views = [view(&plan, &ViewContext::default())];
            assert_eq!((views[0].permissions.len(), views[0].resources[0].statements.len()), (1, 2));
            assert!(!everything(&views).contains(token), "{views:?}");
        }
    }
}

#[test]
fn parameters_outputs_and_exports_are_masked() {
    let published = |name: &str, before: Option<&str>, after: Option<&str>| Published {
        name: name.to_owned(),
        before: before.map(Value::from),
        after: after.map(Value::from),
    };
    let context = ViewContext {
        settings: differences(
            &json!({ "Parameters": { "One": "q1x", "List": ["q2x", "same"] }, "Tags": { "Old": "q3x" } }),
            &json!({ "Parameters": { "One": "***", "List": ["same", REFERENCE, "kept"] }, "Tags": { "New": REFERENCE } }),
        ),
        outputs: vec![published("Old", Some("q4x"), None), published("New", None, Some(REFERENCE))],
        exports: vec![Exported {
            published: published("Export", Some("q5x"), Some(REFERENCE)),
            removed_resource: None,
            consumers: Vec::new(),
        }],
        ..ViewContext::default()
    };
    let shown = everything(&[view(&plan(Vec::new()), &context)]);
    assert!(["q1x", "q2x", "q3x", "q4x", "q5x"].iter().all(|value| !shown.contains(value)), "{shown}");
    assert!(shown.contains("kept"), "{shown}");
}

#[test]
fn an_import_that_turns_out_to_be_a_secret_masks_the_earlier_value() {
    let producer = plan(Vec::new());
    let output = Published { name: "Password".to_owned(), before: None, after: Some(json!(REFERENCE)) };
    let imported = format!("({})", reason_why_unknown(&producer.key, "Password"));
    let mut views = [
        view(&producer, &ViewContext { outputs: vec![output], ..ViewContext::default() }),
        view(&update(json!({ "A": PASSWORD }), &json!({ "A": imported })), &ViewContext::default()),
    ];
    fill_in_planned_imports(&mut views);
    mask_secrets(&mut views);
    assert!(!everything(&views).contains(PASSWORD));
}

#[test]
fn the_document_of_a_resource_that_comes_again_under_another_id_is_masked() {
    let mut renamed = plan(vec![step("New", Operation::Create, None, &json!({ "Password": REFERENCE }))]);
    renamed.deletes.push(step("Old", Operation::Delete, Some(json!({ "Password": PASSWORD })), &Value::Null));
    let mut plans = [document(renamed)];
    mask_earlier_secrets(&mut plans);
    assert_eq!(plans[0].deletes[0].before.as_ref().unwrap().properties(), &json!({ "Password": "***" }));
}

#[test]
fn an_output_that_repeats_the_value_on_record_is_masked_in_the_document() {
    let plan = update(json!({ "Value": PASSWORD }), &json!({ "Value": REFERENCE }));
    let output = PlannedOutput {
        value: json!(format!("db://{PASSWORD}@host")),
        output: "Url".to_owned(),
        export: false,
    };
    let mut documents = [document(plan)];
    documents[0].outputs = Some(IndexMap::from([("Url".to_owned(), output)]));
    mask_earlier_secrets(&mut documents);
    let text = json!(documents).to_string();
    assert!(text.contains("db://***@host") && !text.contains(PASSWORD), "{text}");
}

/// One level of what surrounds a secret. Most of these change together with it.
#[derive(Clone, Copy, Debug)]
enum Surrounding {
    Field,
    RenamedField,
    LongerList,
    ShorterList,
    ReorderedList,
    NamedItem,
    RenamedItem,
    JsonText,
}

impl Surrounding {
    fn wrap(self, value: &Value, is_after: bool) -> Value {
        let name = if is_after { "New" } else { "Old" };
        match (self, is_after) {
            (Self::Field, _) => json!({ "Field": value, "Other": name }),
            (Self::RenamedField, _) => json!({ name: value }),
            (Self::LongerList, false) | (Self::ShorterList, true) => json!([value]),
            (Self::LongerList | Self::ReorderedList, true) | (Self::ShorterList, false) => {
                json!(["a", value])
            }
            (Self::ReorderedList, false) => json!([value, "a"]),
            (Self::NamedItem, _) => json!([{ "Name": "N", "Value": value }, { "Name": name, "Value": "v" }]),
            (Self::RenamedItem, _) => json!([{ "Name": name, "Value": value }]),
            (Self::JsonText, _) => json!(json!({ "Inner": value }).to_string()),
        }
    }
}

fn surroundings() -> impl Strategy<Value = Vec<Surrounding>> {
    use Surrounding::{
        Field, JsonText, LongerList, NamedItem, RenamedField, RenamedItem, ReorderedList, ShorterList,
    };

    let all =
        vec![Field, RenamedField, LongerList, ShorterList, ReorderedList, NamedItem, RenamedItem, JsonText];
    prop::collection::vec(prop::sample::select(all), 0..4)
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(3), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn no_view_and_no_document_of_a_run_has_the_earlier_value(
        password in "Zq[a-zA-Z0-9_!-]{6,20}",
        secret in prop::sample::select(vec![REFERENCE, "***", "{{resolve:secretsmanager:(known after `Secret`)}}"]),
        texts in prop::sample::select(vec![["#", "#"], ["db://u:#@host", "db://u:#@host"], ["user=a;pw=#", "pw=#;user=b"]]),
        surroundings in surroundings(),
        operation in prop::sample::select(vec![Operation::Update, Operation::Replace]),
    ) {
        let properties = |text: String, is_after: bool| {
            let value = surroundings.iter().fold(json!(text), |value, context| context.wrap(&value, is_after));
            json!({ "Property": value })
        };
        let before = properties(texts[0].replace('#', &password), false);
        let after = properties(texts[1].replace('#', secret), true);
        let elsewhere = plan(vec![
            step("Copy", Operation::Update, Some(json!({ "Value": password })), &json!({ "Value": "(unknown)" })),
            step("Fresh", Operation::Create, None, &json!({ "Command": format!("login --with {password}") })),
        ]);
        let plans = [elsewhere, plan(vec![step("It", operation, Some(before), &after)])];

        let mut views = plans.each_ref().map(|plan| view(plan, &ViewContext::default()));
        prop_assert!(!everything(&views[1..]).contains(&password), "{:?}", views);
        mask_secrets(&mut views);
        prop_assert!(!everything(&views).contains(&password), "{:?}", views);
        prop_assert!(!views[1].resources[0].properties.is_empty());

        let mut documents = plans.map(document);
        mask_earlier_secrets(&mut documents);
        let text = json!(documents).to_string();
        prop_assert!(!text.contains(&password), "{}", text);
        prop_assert!(documents[1].applies[0].before.is_some());
    }
}
