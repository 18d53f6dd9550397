//! Plans of versions and API deployments whose sources change.

use super::*;
use crate::stack_plan::changes::snapshots::{Capture, has_hashed_id, has_original_digests, outdated};
use crate::state::ResourceLocation;

const FUNCTION: &str = "AWS::Lambda::Function";
const VERSION: &str = "AWS::Lambda::Version";
const OF_CDK: &str = "FnCurrentVersion17A89ABB19ed45993ff69fd011ae9fd4169ab6e2";
const OF_SAM: &str = "FnVersion640128d35d";
const HANDWRITTEN: &str = "Release";

fn function(code: &str, queue: &str) -> Value {
    json!({"Code": {"ZipFile": code}, "Role": "role", "Environment": {"Variables": {"QUEUE": queue}}})
}

fn version() -> Value {
    json!({"Type": VERSION, "Properties": {"FunctionName": {"Ref": "Fn"}}})
}

/// Returns a stack whose version has captured the code `1` and the queue `old`, and whose template has the function `wanted`.
fn published(id: &str, wanted: &Value) -> Case {
    let mut case = adopted(id, wanted);
    let mut state = case.record.resource(id).unwrap();
    Capture::for_snapshot(&state, &[]).unwrap().record_digests(&mut state, &case.record, &|_| true);
    case.record.put_resource(&id.into(), state);
    case
}

/// Does the same as [`published`] for a version that does not say what it has captured.
fn adopted(id: &str, wanted: &Value) -> Case {
    let template = json!({"Resources": {"Fn": {"Type": FUNCTION, "Properties": wanted}, id: version()}});
    let mut state = resource_state(VERSION, "arn:fn:1", json!({"FunctionName": "fn"}), &json!({}));
    state.set_dependencies(&["Fn".into()]);
    let deployed = resource_state(FUNCTION, "fn", function("1", "old"), &json!({}));
    Case::new(template).on_record("Fn", deployed).on_record(id, state)
}

/// Does what a run does that dies after the update of the function.
fn die_after_update(case: &mut Case, id: &str) {
    let state = case.record.resource(id).unwrap();
    if let Some(completed) =
        Capture::for_snapshot(&state, &[]).unwrap().with_missing_digests(&state, &case.record)
    {
        case.record.put_resource(&id.into(), completed);
    }
    let wanted = case.template["Resources"]["Fn"]["Properties"].clone();
    case.record.put_resource(&"Fn".into(), resource_state(FUNCTION, "fn", wanted, &json!({})));
}

/// Returns `replace`, the warning about the pin, or `nothing`.
fn outcome(case: &Case, id: &str) -> String {
    let plan = case.plan().unwrap();
    match plan.applies.iter().find(|step| step.id == id) {
        Some(step) => step.operation.name().to_owned(),
        None => plan.warnings.first().map_or("nothing", String::as_str).to_owned(),
    }
}

#[test]
fn p36_a_version_is_made_anew_unless_that_would_publish_code() {
    let table = [
        (OF_CDK, function("1", "new"), "replace"),
        (OF_SAM, function("1", "new"), "replace"),
        (HANDWRITTEN, function("1", "new"), "replace"),
        (OF_CDK, function("2", "new"), "replace"),
        (OF_SAM, function("2", "new"), "replace"),
        (HANDWRITTEN, function("2", "new"), "would publish other code"),
        (HANDWRITTEN, function("1", "old"), "nothing"),
    ];
    for (id, wanted, expected) in table {
        let mut case = published(id, &wanted);
        assert!(outcome(&case, id).contains(expected), "{id} {wanted}: {}", outcome(&case, id));
        die_after_update(&mut case, id);
        assert!(
            outcome(&case, id).contains(expected),
            "after a death: {id} {wanted}: {}",
            outcome(&case, id)
        );
        assert_eq!(outdated(&case.record).count(), usize::from(expected != "nothing"));
    }
}

#[test]
fn p36_an_adopted_version_changes_only_with_its_function() {
    let table = [(OF_CDK, "replace"), (OF_SAM, "replace"), (HANDWRITTEN, "does not know")];
    for (id, expected) in table {
        assert_eq!(outcome(&adopted(id, &function("1", "old")), id), "nothing");
        let mut case = adopted(id, &function("1", "new"));
        assert!(outcome(&case, id).contains(expected), "{id}: {}", outcome(&case, id));
        die_after_update(&mut case, id);
        assert!(outcome(&case, id).contains(expected), "after a death: {id}: {}", outcome(&case, id));
        assert!(!has_original_digests(&case.record.resource(id).unwrap()));
    }
}

#[test]
fn p36_a_version_from_an_earlier_cdkd_has_the_code_of_its_unchanged_function() {
    let of_earlier_version = |wanted: &Value| {
        let mut case = published(HANDWRITTEN, wanted);
        let mut state = case.record.resource(HANDWRITTEN).unwrap();
        state.change_cdkd_metadata(|own| own.code_digest.set(None));
        case.record.put_resource(&HANDWRITTEN.into(), state);
        case
    };
    assert_eq!(outcome(&of_earlier_version(&function("1", "old")), HANDWRITTEN), "nothing");
    let mut case = of_earlier_version(&function("1", "new"));
    assert_eq!(outcome(&case, HANDWRITTEN), "replace");
    die_after_update(&mut case, HANDWRITTEN);
    assert_eq!(outcome(&case, HANDWRITTEN), "replace");

    // The earlier version of cdkd has changed the function, and has left the version as it was.
    let changed = resource_state(FUNCTION, "fn", function("2", "old"), &json!({}));
    let case = of_earlier_version(&function("2", "old")).on_record("Fn", changed);
    assert!(outcome(&case, HANDWRITTEN).contains("does not know"));
}

#[test]
fn p36_one_of_several_versions_is_pinned_unless_its_id_has_a_hash() {
    for (id, expected) in [(HANDWRITTEN, "several"), (OF_SAM, "replace")] {
        let mut case = published(id, &function("1", "new"));
        case.template["Resources"]["Next"] = version();
        assert!(outcome(&case, id).contains(expected), "{id}: {}", outcome(&case, id));
    }
    let mut case = published(HANDWRITTEN, &function("1", "new"));
    case.template["Resources"]["Other"] = json!({"Type": FUNCTION, "Properties": function("1", "old")});
    case.template["Resources"]["Next"] =
        json!({"Type": VERSION, "Properties": {"FunctionName": {"Ref": "Other"}}});
    assert_eq!(outcome(&case, HANDWRITTEN), "replace", "the version of another function does not count");
}

#[test]
fn p33_a_version_follows_its_function_while_it_changes_stacks() {
    let location = |stack: &str| -> ResourceLocation {
        serde_json::from_value(json!({"stack": stack, "logicalId": HANDWRITTEN})).unwrap()
    };
    let case = published(HANDWRITTEN, &function("1", "new"));
    let arrived =
        case.record.resource(HANDWRITTEN).unwrap().into_arrival(&location("Former"), &location("Web"));
    assert_eq!(outcome(&case.on_record(HANDWRITTEN, arrived), HANDWRITTEN), "replace");
}

#[test]
fn p36_a_handwritten_deployment_follows_its_api() {
    let api = |target: &str| json!({"Name": "api", "Body": {"uri": target}});
    let deployment =
        json!({"Type": "AWS::ApiGateway::Deployment", "Properties": {"RestApiId": {"Ref": "Api"}}});
    let template = json!({"Resources": {
        "Api": {"Type": "AWS::ApiGateway::RestApi", "Properties": api("new")},
        "Live": deployment,
    }});
    let mut state =
        resource_state("AWS::ApiGateway::Deployment", "d|a", json!({"RestApiId": "a"}), &json!({}));
    state.set_dependencies(&["Api".into()]);
    let mut case = Case::new(template)
        .on_record("Api", resource_state("AWS::ApiGateway::RestApi", "a", api("old"), &json!({})))
        .on_record("Live", state);
    assert_eq!(outcome(&case, "Live"), "replace");
    case.template["Resources"]["Beta"] = deployment;
    assert!(outcome(&case, "Live").contains("several"));
}

#[test]
fn the_hashes_of_cdk_and_sam_are_told_from_dates_and_names() {
    for id in [OF_CDK, OF_SAM, "Child~FnVersion640128d35d"] {
        assert!(has_hashed_id(&id.into(), &VERSION.into()), "{id}");
    }
    assert!(has_hashed_id(
        &"ServerlessRestApiDeployment47fc2d5f9d".into(),
        &"AWS::ApiGateway::Deployment".into()
    ));
    for id in [HANDWRITTEN, "FnVersion2", "FnVersion2026122901", "Version6A868472", "Build640128d35d"] {
        assert!(!has_hashed_id(&id.into(), &VERSION.into()), "{id}");
    }
    assert!(!has_hashed_id(&OF_CDK.into(), &"AWS::SQS::Queue".into()));
}

#[test]
fn p36_an_adopted_deployment_is_made_anew_without_a_removed_method() {
    const API: &str = "AWS::ApiGateway::RestApi";
    const METHOD: &str = "AWS::ApiGateway::Method";
    const DEPLOYMENT: &str = "AWS::ApiGateway::Deployment";
    let method = json!({"RestApiId": "a", "ResourceId": "r", "HttpMethod": "GET"});
    let template = json!({"Resources": {
        "Api": {"Type": API, "Properties": {"Name": "api"}},
        "Get": {"Type": METHOD, "Properties": method},
        "Live": {"Type": DEPLOYMENT, "Properties": {"RestApiId": {"Ref": "Api"}}, "DependsOn": ["Get"]},
    }});
    let mut state = resource_state(DEPLOYMENT, "d|a", json!({"RestApiId": "a"}), &json!({}));
    state.set_dependencies(&["Api".into(), "Get".into()]);
    let mut case = Case::new(template)
        .on_record("Api", resource_state(API, "a", json!({"Name": "api"}), &json!({})))
        .on_record("Get", resource_state(METHOD, "a|r|GET", method, &json!({})))
        .on_record("Live", state.clone());
    assert_eq!(outcome(&case, "Live"), "nothing");

    case.template["Resources"].as_object_mut().unwrap().shift_remove("Get");
    case.template["Resources"]["Live"]["DependsOn"] = json!([]);
    assert_eq!(outcome(&case, "Live"), "replace");
    let completed =
        Capture::for_snapshot(&state, &[]).unwrap().with_missing_digests(&state, &case.record).unwrap();
    assert_eq!(outcome(&case.on_record("Live", completed), "Live"), "replace");
}
