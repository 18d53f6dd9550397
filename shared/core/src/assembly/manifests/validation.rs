//! Reads what the policy validation plugins of an app have found during synthesis.
//!
//! The assembly reader calls `check` and `has_error_in`, and `findings.rs` reads the same report with the helpers at
//! the end. These fields of the report are read here:
//!
//! ```text
//! {"pluginReports": [{"pluginName": "guard", "conclusion": "failure", "violations": [
//!     {"ruleName": "S1", "description": "…", "severity": "error",
//!      "violatingConstructs": [{"constructPath": "Web/Bucket/Resource"}]}]}]}
//! ```

use serde_json::Value;

use crate::assembly::fields::parse_json;
use crate::assembly::stacks::selection::{MAX_LISTED, Selection};
use crate::error::{Code, Error, Result};

/// The report on all stages. It is at the root of the assembly, if the app has one.
pub(crate) const REPORT: &str = "validation-report.json";

/// Refuses the selected stacks if a plugin has failed with a violation in one of them. The violations of other plugins
/// become warnings of the selection. Violations in stacks that are not selected are ignored.
///
/// The selection must already have the warnings from annotations, so that none of them is added a second time.
pub(crate) fn check(report: &[u8], selection: &mut Selection) -> Result<()> {
    let report = parse_json(report, Code::InvalidAssembly, &format!("the report `{REPORT}`"))?;
    let Violations { failures, warnings } = violations_in_selection(&report, selection);
    selection.warnings.extend(warnings);

    let Some(first) = failures.first() else { return Ok(()) };
    let more = if failures.len() > 1 { format!(" (and {} more)", failures.len() - 1) } else { String::new() };
    Err(Error::new(Code::PolicyValidationFailed, format!("the policy validation has failed: {first}{more}"))
        .hint(
            "correct this in the app, or acknowledge the validation rule in the app; then synthesize \
             again",
        )
        .detail("violations", failures.iter().take(MAX_LISTED).cloned().collect::<Vec<_>>()))
}

/// The violations in the selected stacks, with one line for each construct.
struct Violations {
    /// Those of the plugins that have failed.
    failures: Vec<String>,
    /// Those of the other plugins, unless the app has also reported them as annotations.
    warnings: Vec<String>,
}

fn violations_in_selection(report: &Value, selection: &Selection) -> Violations {
    let mut failures = Vec::new();
    let mut minor_failures = Vec::new();
    let mut warnings = Vec::new();
    for plugin in items(&report["pluginReports"]) {
        let has_failed = plugin["conclusion"] == "failure";

        for violation in items(&plugin["violations"]) {
            let is_minor = matches!(text(&violation["severity"]), "warning" | "info");

            for path in violating_paths(violation).filter(|path| is_selected(path, selection)) {
                let line = describe(plugin, violation, path);
                if has_failed && is_minor {
                    minor_failures.push(line);
                } else if has_failed {
                    failures.push(line);
                } else if !is_annotated(violation, path, selection) {
                    warnings.push(line);
                }
            }
        }
    }

    // The report of a failed plugin also has its warnings. They are not why it has failed, so they come last.
    failures.extend(minor_failures);
    Violations { failures, warnings }
}

fn is_selected(path: &str, selection: &Selection) -> bool {
    selection.stacks.iter().any(|stack| is_within(path, &stack.display_name))
}

/// Whether the selection already has a warning about this violation, from an annotation of the construct at `path`.
fn is_annotated(violation: &Value, path: &str, selection: &Selection) -> bool {
    let description = text(&violation["description"]);
    selection.warnings.iter().any(|warning| warning.contains(path) && warning.contains(description))
}

fn describe(plugin: &Value, violation: &Value, path: &str) -> String {
    let place = if path.is_empty() { "the app" } else { path };
    let rule = text(&violation["ruleName"]);
    let description = text(&violation["description"]);
    format!("{place}: {rule} ({}): {description}", text(&plugin["pluginName"]))
}

/// Returns the errors of a report at the constructs of the stack with the construct path `stack`. Newer apps report their
/// annotations there. An error of the whole app does not count, because the caller wants to know which stack has made a
/// failed lookup.
pub(crate) fn errors_in(report: &[u8], stack: &str) -> Vec<String> {
    // A report that is not JSON has no errors here. It is `check` that refuses it.
    let report: Value = serde_json::from_slice(report).unwrap_or_default();
    let mut errors = Vec::new();
    for plugin in items(&report["pluginReports"]) {
        for violation in
            items(&plugin["violations"]).iter().filter(|violation| violation["severity"] == "error")
        {
            let paths = violating_paths(violation).filter(|path| !path.is_empty() && is_within(path, stack));
            errors.extend(paths.map(|path| format!("{path}: {}", text(&violation["description"]))));
        }
    }
    errors
}

/// Returns the paths of the constructs of a violation. An empty path stands for the whole app.
pub(super) fn violating_paths(violation: &Value) -> impl Iterator<Item = &str> {
    let constructs = items(&violation["violatingConstructs"]);
    let whole_app = constructs.is_empty().then_some("");
    constructs.iter().map(|construct| text(&construct["constructPath"])).chain(whole_app)
}

/// Whether a violation at a construct path concerns the stack with the construct path `stack`. An empty `path` stands
/// for the whole app, and so concerns every stack.
pub(crate) fn is_within(path: &str, stack: &str) -> bool {
    path.is_empty() || path.strip_prefix(stack).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Returns the items of a list, or none if the value is no list.
pub(crate) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or_default(Vec::as_slice)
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
