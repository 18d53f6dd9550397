use serde_json::json;

use super::forms::{
    BOOTSTRAP, COLLECT_GARBAGE, DEPLOY, DESTROY, DRIFT, NOTIFY, REBUILD_INDEX, SCAN, SCRUB, SWEEP, UNLOCK,
};
use super::*;

const ALL: [Form; 11] =
    [BOOTSTRAP, COLLECT_GARBAGE, DEPLOY, DESTROY, DRIFT, NOTIFY, REBUILD_INDEX, SCAN, SCRUB, SWEEP, UNLOCK];

#[test]
fn f5_a_field_that_resembles_a_known_one_is_refused() {
    let table = [
        (DESTROY, json!({"retainall": true}), "retainAll"),
        (DESTROY, json!({"retianAl": true}), "retainAll"),
        (DESTROY, json!({"--dry-run": true}), "dryRun"),
        (DESTROY, json!({"dry.run": true}), "dryRun"),
        (DESTROY, json!({"isDryRun": true}), "dryRun"),
        (DESTROY, json!({"options": {"dryRun": true}}), "dryRun"),
        (DESTROY, json!({"dryRun": false, "options": {"dryRun": true}}), "dryRun"),
        (DEPLOY, json!({"planOnly": true}), "options.dryRun"),
        (DEPLOY, json!({"stackNames": ["hunter2"]}), "stacks"),
        (DEPLOY, json!({"dryRun": true}), "options.dryRun"),
        (DEPLOY, json!({"options.rollback": false}), "options.rollback"),
        (DEPLOY, json!({"options": {"dryrun": true}}), "options.dryRun"),
        (DEPLOY, json!({"options": {"Web": {"dry_run": true}}}), "options.dryRun"),
        (DEPLOY, json!({"options": {"stacks": ["hunter2"]}}), "stacks"),
        (DEPLOY, json!({"option": {}}), "options"),
        (SCRUB, json!({"stack": "hunter2"}), "stacks"),
    ];
    for (form, input, meant) in table {
        let error = check_fields(&input, &form).unwrap_err();
        assert_eq!(error.code(), Code::InvalidInput);
        assert!(error.hint_text().unwrap().starts_with(&format!("did you mean `{meant}`?")), "{input}");
        assert!(!error.cause().to_string().contains("hunter2"), "{error}");
    }
}

#[test]
fn f5_no_slip_in_any_field_of_any_input_is_ignored() {
    for form in ALL {
        for (place, name) in form.fields().iter().map(String::as_str).chain([STARTED_BY]).map(split_path) {
            let check = |name: &str| {
                let field = json!({ name: true });
                check_fields(&if place.is_empty() { field } else { json!({ place: field }) }, &form)
            };
            assert_eq!(check(name), Ok(()));
            let mut slips = vec![name.to_uppercase()];
            for position in 0..name.len() {
                let (before, rest) = name.split_at(position);
                let (letter, after) = rest.split_at(1);
                let (next, last) = after.split_at(after.len().min(1));
                slips.extend([
                    format!("{before}{after}"),
                    format!("{before}{letter}{rest}"),
                    format!("{before}_{rest}"),
                    format!("{before}{next}{letter}{last}"),
                ]);
            }
            for slip in slips.iter().filter(|slip| *slip != name) {
                assert!(check(slip).is_err(), "`{slip}` in {}", form.name);
            }
        }
    }
}

#[test]
fn f5_every_unknown_field_is_refused() {
    for form in ALL {
        for name in ["Comment", "ticket", "callback", "account", "", "ü"] {
            let error = check_fields(&json!({ name: {"id": 7} }), &form).unwrap_err();
            assert_eq!(error.message(), format!("{} has the unknown field `{name}`", form.name));
            assert!(error.hint_text().unwrap().starts_with("leave it out; the known fields are "), "{error}");
        }
        check_fields(&json!({ "dryrun": null, STARTED_BY_EXECUTION: "arn" }), &form).unwrap();
    }
    check_fields(&json!({"parameters": {"Stacks": {"DryRun": "x"}}}), &DEPLOY).unwrap();
    let many: Value = (0..500).map(|number| (format!("{number:0999}"), 1)).collect();
    assert!(check_fields(&many, &DEPLOY).unwrap_err().message().len() < 2000);
}

#[test]
fn f5_a_dry_run_is_refused_where_there_is_none() {
    for form in [DRIFT, NOTIFY, REBUILD_INDEX, SWEEP, UNLOCK] {
        for input in [json!({"dryRun": true}), json!({"dry.run": 1}), json!({"options": {"dry_run": "yes"}})]
        {
            assert!(check_fields(&input, &form).unwrap_err().hint_text().unwrap().contains("no dry run"));
        }
    }
}

#[test]
fn a_wrong_type_is_described_by_the_declaration_of_its_field() {
    for (input, expected) in [
        (json!({"region": 1}), "a string"),
        (json!({"stacks": "A"}), "a list of strings"),
        (json!({"stackTags": {"a": 1}}), "a map of strings"),
        (json!({"parameters": 1}), "an object"),
        (json!({"moveResources": 1}), "`auto`, or an object with `auto`, `resources` or `environments`"),
        (json!({"options": {"useCdkBootstrapAssets": 1}}), "true or false"),
        (json!({"options": {"onDataLoss": "no"}}), "`guard` or `refuse`"),
        (json!({"options": {"wait": "no"}}), "`usable` or `settled`"),
        (json!({"options": {"stackConcurrency": 0}}), "a whole number above 0"),
        (json!({"options": {"lockWaitSeconds": -1}}), "a whole number that is not negative"),
    ] {
        let error = execution::read::<execution::StartDeploy>(&input, &DEPLOY).map(drop).unwrap_err();
        assert_eq!(error.details()["expected"], expected, "{input}");
    }
}
