//! Writes the report of a drift check as a text for people. Start with [`Report::text`].

use serde_json::Value;

use super::{ChangedResource, CheckedStack, MAX_LISTED_STACKS, Report};
use crate::drift::not_compared::summary;
use crate::drift::rotation::references_in;
use crate::stack_plan::live::compare::Difference;
use crate::stack_plan::live::shown::HIDDEN;
use crate::text::{abridged, one_line, several};
use crate::value::MASK;

/// How many resources and properties the text lists as not compared.
const MAX_NOT_COMPARED_LINES: usize = 50;

impl Report {
    /// Returns the report as a text for people.
    pub fn text(&self) -> String {
        let mut out = String::new();
        let compared = several(self.compared(), "resource");
        let headline = match self.drifted() {
            0 => format!("No drift was found in {compared}."),
            drifted => format!("Drift was found in {drifted} of {compared}."),
        };
        write_line(&mut out, 0, &headline);

        // "No drift" always comes with the limits of the check.
        let has_omissions = self.not_compared().next().is_some();
        if self.drifted() == 0 || has_omissions {
            self.write_not_compared(&mut out);
        }

        for stack in &self.stacks {
            stack.write_text(&mut out);
        }
        for warning in &self.warnings {
            write_line(&mut out, 0, &format!("Warning: {warning}"));
        }

        if out.contains(HIDDEN) {
            write_paragraph(&mut out, &format!("{HIDDEN} stands for values that may be secrets."));
        }
        out
    }

    fn write_not_compared(&self, out: &mut String) {
        write_line(out, 0, &summary(self.resources_not_compared(), self.properties_not_compared()));

        // A failed read comes first, because somebody can do something about it.
        let mut entries: Vec<_> = self.not_compared().collect();
        entries.sort_by_key(|(_, entry)| !entry.unreadable);
        for (key, entry) in entries.iter().take(MAX_NOT_COMPARED_LINES) {
            write_line(out, 2, &entry.describe(key));
        }
        if entries.len() > MAX_NOT_COMPARED_LINES {
            let unlisted = entries.len() - MAX_NOT_COMPARED_LINES;
            write_line(out, 2, &format!("and {unlisted} more, which `--json` lists"));
        }
    }
}

impl CheckedStack {
    fn write_text(&self, out: &mut String) {
        self.write_status(out);

        if !self.changed.is_empty() {
            self.write_heading_of_changes(out);
        }
        for resource in &self.changed {
            resource.write_text(out);
        }

        if !self.consumers.is_empty() {
            let names: Vec<String> = self.consumers.iter().map(ToString::to_string).collect();
            let names = abridged(&names, MAX_LISTED_STACKS, ", ");
            write_line(out, 2, &format!("Stacks that import from this one: {names}"));
        }
    }

    /// Writes why the stack was not checked, or that the next deploy reverts what an earlier check has found.
    fn write_status(&self, out: &mut String) {
        if let Some(error) = &self.error {
            write_paragraph(out, &format!("{} could not be checked: {}", self.key, error.message));
        }
        if self.busy {
            write_paragraph(
                out,
                &format!(
                    "{} was not compared, because a deploy or destroy was in progress; check it again afterwards",
                    self.key
                ),
            );
        }
        if self.accepted_earlier && !self.accepted {
            let note = "an earlier drift check found manual changes and saved them in cdkd's state, so the next \
             deploy undoes them; to keep one, write it into the app first";
            write_paragraph(out, &format!("{}: {note}", self.key));
        }
    }

    fn write_heading_of_changes(&self, out: &mut String) {
        let will_be_undone = self.accepted && self.has_drifted();
        let note = if will_be_undone {
            ": the drift is now saved in cdkd's state, so the next deploy undoes these changes; to keep \
             one, write it into the app first"
        } else {
            ""
        };
        write_paragraph(out, &format!("{}{note}", self.key));
    }
}

impl ChangedResource {
    fn write_text(&self, out: &mut String) {
        let name = self.path.as_ref().unwrap_or(&self.resource);
        let deleted = if self.deleted { " does not exist any more" } else { "" };
        write_line(out, 2, &format!("{name} ({}){deleted}", self.r#type));
        write_differences(out, 4, &self.differences.deployed);

        if !self.undeliverable.is_empty() {
            write_line(out, 4, "Undoing this would replace the resource, so `--revert` leaves it:");
            write_differences(out, 6, &self.undeliverable);
        }
        if !self.kept.is_empty() {
            write_line(out, 4, "The app no longer sets this, but it stays until the app sets another value:");
        }
        for Difference { property, now, .. } in &self.kept {
            write_line(out, 6, &format!("{property}: {}", unquoted(now.as_ref().unwrap_or(&Value::Null))));
        }
        if !self.differences.others.is_empty() {
            write_line(out, 4, "AWS or other resources may have changed this, so `--revert` leaves it:");
            write_differences(out, 6, &self.differences.others);
        }
    }
}

fn write_differences(out: &mut String, indent: usize, differences: &[Difference]) {
    for difference in differences {
        write_line(out, indent, &describe(difference));
    }
}

/// Writes a text without breaking it, so that a log can be searched.
fn write_line(out: &mut String, indent: usize, text: &str) {
    out.extend([" ".repeat(indent).as_str(), one_line(text).trim_end(), "\n"]);
}

/// Writes a text after an empty line.
fn write_paragraph(out: &mut String, text: &str) {
    write_line(out, 0, "");
    write_line(out, 0, text);
}

/// Returns the line of the report for one difference.
fn describe(difference: &Difference) -> String {
    let property = &difference.property;
    // The secret behind a dynamic reference has a new value, which the resource has not got (see `rotation.rs`).
    if let Some(references) = references_in(difference) {
        return format!("{property}: does not have the current value of {references}");
    }

    match (&difference.before, &difference.now) {
        // Neither side can be shown. `MASK` stands for a deployed secret, and `HIDDEN` for a live text that may be one.
        (Some(before), Some(now)) if before == MASK && now == HIDDEN => {
            format!("{property}: differs {HIDDEN}")
        }
        (Some(before), Some(now)) => format!("{property}: {} → {}", unquoted(before), unquoted(now)),
        (Some(before), None) => format!("{property}: {} is gone", unquoted(before)),
        (None, now) => format!("{property}: {} is new", unquoted(now.as_ref().unwrap_or(&Value::Null))),
    }
}

/// Returns a string as it is, and any other value as JSON.
fn unquoted(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        _ => value.to_string(),
    }
}
