//! The report of `verify`: one [`Row`] for each scenario, with its timings and errors.
//!
//! The Markdown form is meant to be attached to a bug report, so account ids and the caller's name are removed from it.

use std::env::consts::{ARCH, OS};
use std::path::Path;

use cdkd_client::{Client, Error, Installation};
use serde::Serialize;
use serde_json::json;

use super::timings::Timings;
use crate::screen::show::caller_name;

/// Explains the figures in parentheses.
const ABOUT_MODEL: &str = "Modelled seconds are cdkd's estimate of how long AWS itself needs for the slowest stack \
    of a step, for comparison.";

#[derive(Serialize)]
pub struct Row {
    scenario: &'static str,
    #[serde(flatten)]
    timings: Timings,
    errors: Vec<String>,
}

impl Row {
    /// `errors` has the error of the scenario's steps, and that of its clean-up.
    pub fn new(scenario: &'static str, timings: Timings, errors: [Option<Error>; 2]) -> Self {
        Self {
            scenario,
            timings,
            errors: errors.into_iter().flatten().map(|error| error.to_string()).collect(),
        }
    }

    pub fn in_words(&self) -> String {
        let steps = self.timings.in_words().map(|step| format!(", {step}"));
        let errors = self.errors.iter().flat_map(|error| error.lines()).map(|line| format!("\n    {line}"));
        let outcome = if self.errors.is_empty() { "passed" } else { "failed" };
        format!("{}: {outcome}{}", self.scenario, steps.chain(errors).collect::<String>())
    }
}

pub struct Report {
    pub rows: Vec<Row>,
    pub was_interrupted: bool,
    /// Names and values that describe the installation, such as its region.
    facts: Vec<(&'static str, String)>,
    /// The name of the user, or of the role with its session, which is removed from the Markdown.
    caller: String,
}

impl Report {
    pub fn new(client: &Client, installation: &Installation) -> Self {
        let mut facts = vec![
            ("cdkdctl", format!("{} on {OS} {ARCH}", cdkd_version::RELEASE)),
            ("region", client.region.to_string()),
        ];
        for name in ["ArtifactPrefix", "Architecture", "MemorySize", "PermissionDelay", "ServiceCalls"] {
            facts.extend(installation.parameters.get(name).map(|value| (name, value.clone())));
        }
        Self {
            rows: Vec::new(),
            was_interrupted: false,
            facts,
            caller: caller_name(&client.caller).to_owned(),
        }
    }

    pub fn has_passed(&self) -> bool {
        !self.was_interrupted && self.rows.iter().all(|row| row.errors.is_empty())
    }

    fn verdict(&self) -> &'static str {
        if self.was_interrupted {
            "The command was interrupted."
        } else if self.rows.is_empty() {
            "No scenario has finished yet."
        } else if self.has_passed() {
            "All scenarios have passed."
        } else {
            "Not all scenarios have passed."
        }
    }

    pub fn summary(&self, file: &Path) -> String {
        let mut summary = format!("{} The report is in {}.", self.verdict(), file.display());
        if !self.was_interrupted && !self.has_passed() {
            summary.push_str(" Retry a failed scenario with `--only NAME`. If it fails again, send the report to cdkd's maintainers.");
        }
        summary
    }

    pub fn json(&self) -> String {
        format!("{:#}", json!({ "passed": self.has_passed(), "scenarios": self.rows }))
    }

    pub fn markdown(&self) -> String {
        let mut lines: Vec<String> =
            self.facts.iter().map(|(name, value)| format!("{name}: {value}")).collect();
        lines.push(String::new());
        lines.extend(self.rows.iter().map(Row::in_words));

        // In Markdown, indented lines are a code block, so nothing in an error is interpreted as markup.
        let indented = lines.join("\n").replace('\n', "\n    ");
        let details = indented.replace(&format!("/{}", self.caller), "/<caller>");
        without_account_ids(&format!(
            "# cdkdctl verify\n\n{}\n\n    {details}\n\n{ABOUT_MODEL}\n",
            self.verdict()
        ))
    }
}

/// Replaces each number with exactly twelve digits, which may be an account id.
fn without_account_ids(text: &str) -> String {
    let characters: Vec<char> = text.chars().collect();
    let chunks = characters.chunk_by(|left, right| left.is_ascii_digit() == right.is_ascii_digit());
    let is_account = |chunk: &[char]| chunk.len() == 12 && chunk.iter().all(char::is_ascii_digit);
    chunks
        .map(|chunk| if is_account(chunk) { "<account>".to_owned() } else { chunk.iter().collect() })
        .collect()
}

#[test]
fn a_report_names_neither_an_account_nor_the_caller() {
    let denied =
        "arn:aws:sts::123456789012:assumed-role/admin/ada may not read cdkd-runs-210987654321-eu-west-1";
    let rows = vec![Row::new("webapp", Timings::default(), [Some(Error::new("AccessDenied", denied)), None])];
    let report = Report { rows, was_interrupted: false, facts: Vec::new(), caller: "admin/ada".to_owned() };
    let expected = "arn:aws:sts::<account>:assumed-role/<caller> may not read cdkd-runs-<account>-eu-west-1";
    assert!(report.markdown().contains(expected) && !report.has_passed(), "{}", report.markdown());
}
