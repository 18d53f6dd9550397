//! Collects the errors and warnings that make the CDK CLI fail: annotations of constructs, and the report of validation
//! plugins.
//!
//! The client can synthesize an app without the CLI. If such an assembly has errors, it leaves the synthesis to the
//! CLI, which reports them. The client also refuses the warnings if it gets `--strict`.
//!
//! A run does not use this module. It refuses stacks in `AssemblyReader::finish`.

use serde_json::Value;

use super::metadata::{Level, Metadata};
use super::tree::AssemblyStack;
use super::validation::{REPORT, is_within, items, text, violating_paths};
use crate::assembly::stacks::bundling::Documents;
use crate::json::to_utf8;

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Findings {
    /// Whether the CLI may refuse these stacks. This is also true if a document cannot be read, or if a validation
    /// plugin has not succeeded, whichever stack that concerns.
    pub has_errors: bool,
    /// The warnings, for which the CLI fails with `--strict`.
    pub warnings: Vec<String>,
}

impl Findings {
    /// Reads the findings about `stacks`. `document` returns a file of the assembly.
    pub fn from_stacks(stacks: &[&AssemblyStack], document: Documents<'_>) -> Self {
        let mut findings = Self::default();

        for AssemblyStack { artifact, .. } in stacks {
            findings.add_annotations(&artifact.metadata);
            let Some(path) = &artifact.metadata_file else { continue };
            // A missing file is read as empty, which is not JSON, and so counts as an error.
            match Metadata::parse(&to_utf8(document(path).unwrap_or_default()), path) {
                Ok(metadata) => findings.add_annotations(&metadata),
                Err(_) => findings.has_errors = true,
            }
        }

        if let Some(report) = document(REPORT) {
            match serde_json::from_slice(&to_utf8(report)) {
                Ok(report) => findings.add_report(&report, stacks),
                Err(_) => findings.has_errors = true,
            }
        }
        findings
    }

    fn add_annotations(&mut self, metadata: &Metadata) {
        for annotation in &metadata.annotations {
            match annotation.level {
                Level::Error => self.has_errors = true,
                Level::Warning => {
                    self.warnings.push(format!("{}: {}", annotation.construct, annotation.text));
                }
            }
        }
    }

    fn add_report(&mut self, report: &Value, stacks: &[&AssemblyStack]) {
        for plugin in items(&report["pluginReports"]) {
            if plugin["conclusion"] != "success" {
                self.has_errors = true;
            }
            for violation in items(&plugin["violations"]) {
                if violation["severity"] == "warning" {
                    self.add_warnings(violation, stacks);
                }
            }
        }
    }

    /// Adds a warning for each construct of a violation that is in one of the stacks.
    fn add_warnings(&mut self, violation: &Value, stacks: &[&AssemblyStack]) {
        for path in violating_paths(violation) {
            if stacks.iter().any(|stack| is_within(path, &stack.artifact.display_name)) {
                self.warnings.push(format!("/{path}: {}", text(&violation["description"])));
            }
        }
    }
}
