//! Reads what the policy validation plugins of an app have found during synthesis.

use serde_json::Value;

use crate::assembly::fields::parse_json;
use crate::assembly::stacks::selection::{MAX_LISTED, Selection};
use crate::error::{Code, Error, Result};

/// The report on all stages. It is at the root of the assembly, if the app has one.
pub(crate) const REPORT: &str = "validation-report.json";

/// Refuses the selected stacks if a plugin has failed with a violation in one of them. Other violations become warnings.
pub(crate) fn check(report: &[u8], selection: &mut Selection) -> Result<()> {
    let report = parse_json(report, Code::InvalidAssembly, &format!("the report `{REPORT}`"))?;
    let is_selected = |path: &str| selection.stacks.iter().any(|stack| is_within(path, &stack.display_name));
    let mut failures = Vec::new();
    let mut minor_failures = Vec::new();
    let mut warnings = Vec::new();
    for plugin in items(&report["pluginReports"]) {
        for violation in items(&plugin["violations"]) {
            for path in violating_paths(violation).filter(|path| is_selected(path)) {
                let rule = text(&violation["ruleName"]);
                let description = text(&violation["description"]);
                let place = if path.is_empty() { "the app" } else { path };
                let line = format!("{place}: {rule} ({}): {description}", text(&plugin["pluginName"]));
                let is_annotated = |warning: &String| warning.contains(path) && warning.contains(description);

                if plugin["conclusion"] != "failure" {
                    // The app may have reported the same violation as an annotation.
                    if !selection.warnings.iter().any(is_annotated) {
                        warnings.push(line);
                    }
                } else if ["warning", "info"].contains(&text(&violation["severity"])) {
                    minor_failures.push(line);
                } else {
                    failures.push(line);
                }
            }
        }
    }
    selection.warnings.extend(warnings);

    // The report of a failed plugin also has its warnings. They are not why it has failed, so the message begins with the others.
    failures.extend(minor_failures);
    let Some(first) = failures.first() else { return Ok(()) };
    let more = if failures.len() > 1 { format!(" (and {} more)", failures.len() - 1) } else { String::new() };
    Err(Error::new(Code::PolicyValidationFailed, format!("the policy validation has failed: {first}{more}"))
        .hint(
            "correct this in the app, or acknowledge the validation rule in the app; then synthesize \
             again",
        )
        .detail("violations", failures.iter().take(MAX_LISTED).cloned().collect::<Vec<_>>()))
}

/// Whether a report has an error at a construct of a stack. Newer apps report their annotations there.
pub(crate) fn has_error_in(report: &[u8], stack: &str) -> bool {
    let report: Value = serde_json::from_slice(report).unwrap_or_default();
    let violations = items(&report["pluginReports"]).iter().flat_map(|plugin| items(&plugin["violations"]));
    let mut paths = violations.filter(|violation| violation["severity"] == "error").flat_map(violating_paths);
    paths.any(|path| !path.is_empty() && is_within(path, stack))
}

/// Returns the paths of the constructs of a violation. An empty path stands for the whole app.
pub(super) fn violating_paths(violation: &Value) -> impl Iterator<Item = &str> {
    let constructs = items(&violation["violatingConstructs"]);
    constructs
        .iter()
        .map(|construct| text(&construct["constructPath"]))
        .chain(constructs.is_empty().then_some(""))
}

/// Whether a violation at a construct path concerns a stack.
pub(crate) fn is_within(path: &str, stack: &str) -> bool {
    path.is_empty() || path.strip_prefix(stack).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Returns the items of a list, or none if the value is no list.
pub(crate) fn items(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}

/// Returns a string, or `""` if the value is none.
pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::assembly::source::open;
    use crate::assembly::testing::{app, request, stack};

    #[test]
    fn a_failed_validation_refuses_only_the_stacks_that_it_is_about() {
        let select = |conclusion: &str, name: &str| {
            let violation = json!({"ruleName": "closed", "description": "It is public.", "violatingConstructs": [{"constructPath": "Api/Store"}]});
            let report = json!({"pluginReports": [{"pluginName": "Guard", "conclusion": conclusion, "violations": [violation]}]});
            open(&app(&json!({"Api": stack(&[]), "Ap": stack(&[])})).with(REPORT, &report), request(&[name]))
        };
        let error = select("failure", "Api").unwrap_err();
        assert_eq!(error.code(), Code::PolicyValidationFailed);
        assert_eq!(
            error.message(),
            "the policy validation has failed: Api/Store: closed (Guard): It is public."
        );
        assert_eq!(select("failure", "Ap").unwrap().warnings, [""; 0]);
        assert_eq!(select("success", "Api").unwrap().warnings, ["Api/Store: closed (Guard): It is public."]);
    }

    #[test]
    fn an_error_is_named_before_the_warnings_of_its_plugin() {
        let violations =
            json!([{"ruleName": "W1", "severity": "warning"}, {"ruleName": "F2", "severity": "error"}]);
        let report = json!({"pluginReports": [{"conclusion": "failure", "violations": violations}]});
        let error =
            open(&app(&json!({"Api": stack(&[])})).with(REPORT, &report), request(&["Api"])).unwrap_err();
        assert!(error.message().contains("the app: F2"), "{error}");
    }
}
