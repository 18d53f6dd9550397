//! Writes the plans of a run as text for a terminal or a log, without colour. [`report_in`] is the main entry point.
//!
//! Each stack gets a line for each resource, such as `~ Api/Handler  AWS::Lambda::Function`, with the changed properties below
//! it. The summary comes last, so that it is right above the question whether to deploy.
//!
//! The input is one [`StackView`] for each stack. The output is collected in [`Lines`], whose methods take the indent first.

use serde_json::Value;

use super::grantees::{Actions, grantees};
use super::groups::{Grouped, without_position};
use super::hotfixes;
use super::lines::{Lines, columns};
use super::new_stack;
use super::permission;
use super::readable::readable;
use super::summary::{ACCOUNT, PERMISSIONS, Row, STACKS, TOTAL, summary, totals};
use super::words::{
    automatic_export_in_words, automatic_output_in_words, comeback, moves_in_words, operation_in_words,
    other_properties, repeats_export, risk_in_words, title, uncertainty_in_words,
};
use crate::address::ResourceAddress;
use crate::next_command::NextCommand;
use crate::preview::has_unknown;
use crate::stack_plan::Operation;
use crate::stack_plan::permission_changes::WidenedPermission;
use crate::stack_plan::view::REFUSED;
use crate::stack_plan::view::assets::{is_new_code, new_assets};
use crate::stack_plan::view::differences::Difference;
use crate::stack_plan::view::outsiders::{dependents_in_words, readers_in_words};
use crate::stack_plan::view::stack_view::{ExportChange, ExportView, OutputView, ResourceView, StackView};
use crate::stack_plan::view::values::{shortened, written};
use crate::text::listed;
use crate::text::{WIDTH, several};

/// Returns the character at the beginning of a resource's line.
fn sign(operation: Option<Operation>) -> char {
    match operation {
        Some(Operation::Create) => '+',
        Some(Operation::Adopt) => '*',
        Some(Operation::Update) => '~',
        Some(Operation::Replace) => '±',
        Some(Operation::Delete) => '-',
        Some(Operation::Retain) => '=',
        Some(Operation::Note) => '·',
        Some(Operation::Check) | None => '?',
    }
}

/// The line of a property, a setting, an output or an export.
#[derive(Clone, Copy)]
struct ValueLine<'v> {
    sign: char,
    name: &'v str,
    before: Option<&'v Value>,
    after: Option<&'v Value>,
}

impl<'v> ValueLine<'v> {
    fn new(name: &'v str, before: Option<&'v Value>, after: Option<&'v Value>) -> Self {
        let sign = match (before, after) {
            (None, _) => '+',
            (_, None) => '-',
            _ => '~',
        };
        Self { sign, name, before, after }
    }

    fn from_difference(difference: &'v Difference) -> Self {
        Self::new(&difference.path, difference.before.as_ref(), difference.after.as_ref())
    }

    fn from_output(output: &'v OutputView) -> Self {
        Self::new(&output.name, output.before.as_ref(), output.after.as_ref())
    }
}

/// What is said about a run as a whole.
#[derive(Clone, Copy, Debug, Default)]
pub struct Remarks<'a> {
    pub notices: &'a [String],
    /// The warnings of the run. A warning that is also in the plan of a stack is shown only there.
    pub warnings: &'a [String],
    /// The number of reasons for which a deploy would be refused. The warnings name them.
    pub refusals: usize,
    pub plan_id: Option<&'a str>,
    /// Whether to show the properties of new resources, and the names that CDK gives to its exports.
    pub verbose: bool,
}

impl Remarks<'_> {
    /// Returns the warnings that are not in the plan of a stack.
    pub(super) fn run_warnings<'p>(&'p self, plans: &'p [StackView]) -> impl Iterator<Item = &'p String> {
        let stack_warnings = || plans.iter().flat_map(|plan| &plan.warnings);
        self.warnings.iter().filter(move |warning| stack_warnings().all(|shown| shown != *warning))
    }

    /// Returns the warnings that say why a deploy would be refused.
    pub(super) fn reasons<'p>(&'p self, plans: &'p [StackView]) -> impl Iterator<Item = &'p str> {
        let stack_warnings = plans.iter().flat_map(|plan| &plan.warnings).map(String::as_str);
        stack_warnings
            .chain(self.run_warnings(plans).map(String::as_str))
            .filter_map(|warning| warning.strip_prefix(REFUSED))
    }
}

/// Writes the plans of a run, in their order.
pub fn text(plans: &[StackView]) -> String {
    report(plans, Remarks::default())
}

/// Writes only the permissions that the plans widen.
pub fn security(plans: &[StackView]) -> String {
    security_in(plans, Some(WIDTH))
}

/// Like [`security`], in lines of at most `width` columns. With `None`, no line is wrapped.
pub fn security_in(plans: &[StackView], width: Option<usize>) -> String {
    let verbose = false;
    permissions(&readable(plans, verbose), width)
}

/// Writes the wider permissions of plans that are [`readable`] already.
pub(super) fn permissions(plans: &[StackView], width: Option<usize>) -> String {
    let mut out = Lines::new(width);
    for plan in plans.iter().filter(|plan| !plan.permissions.is_empty()) {
        out.add(0, &format!("{} widens permissions:", title(plan, plans)));
        add_grantees(&mut out, &plan.permissions);
    }
    if out.text.is_empty() {
        return "No permissions are widened.\n".to_owned();
    }
    out.end_paragraph();
    out.text
}

pub(super) fn add_grantees(out: &mut Lines, permissions: &[WidenedPermission]) {
    let style = if out.has_width() { Actions::ByService } else { Actions::InFull };
    for grantee in grantees(permissions, style) {
        for (number, line) in grantee.lines().iter().enumerate() {
            out.add(if number == 0 { 2 } else { 4 }, line);
        }
    }
}

/// Writes the plans of a run, and the remarks and the summary below them.
pub fn report(plans: &[StackView], remarks: Remarks<'_>) -> String {
    report_in(plans, remarks, Some(WIDTH))
}

/// Like [`report`], in lines of at most `width` columns. With `None`, no line is wrapped, so that a log can be searched.
pub fn report_in(plans: &[StackView], remarks: Remarks<'_>, width: Option<usize>) -> String {
    let plans = &readable(plans, remarks.verbose);
    let mut out = Lines::new(width);
    for plan in plans {
        out.add(0, &format!("{}: {}", title(plan, plans), totals(std::slice::from_ref(plan))));
        add_details(&mut out, plan, remarks.verbose);
        out.text.push('\n');
    }

    for notice in remarks.notices {
        out.add(0, &format!("Note: {notice}"));
    }
    for warning in remarks.run_warnings(plans) {
        out.add(0, &format!("! {warning}"));
    }
    if plans.iter().any(|plan| !plan.permissions.is_empty()) {
        out.end_paragraph();
        out.text.push_str(&permissions(plans, width));
    }

    // The summary leaves out the permissions, which are just above it, and the account, which `cdkdctl` has already printed.
    let mut rows = summary(plans);
    rows.retain(|row| ![ACCOUNT, PERMISSIONS].contains(&row.label));
    if !rows.is_empty() {
        add_summary(&mut out, &rows);
    }
    if remarks.refusals > 0 {
        out.add(0, &format!("A deploy would be refused for {}.", several(remarks.refusals, "reason")));
    } else if let Some(id) = remarks.plan_id
        && !rows.is_empty()
    {
        out.text.extend(["Deploy it: ", &NextCommand::deploy().with_plan(id).line(), "\n"]);
    }
    out.add(0, &headline(plans));
    out.text
}

/// Writes the summary as a table, or as one line if it has only the stacks and the total.
fn add_summary(out: &mut Lines, rows: &[Row]) {
    out.end_paragraph();
    if let [stacks, total] = rows
        && [stacks.label, total.label] == [STACKS, TOTAL]
    {
        return out.add(0, &format!("Summary of {}: {}", stacks.lines.concat(), total.lines.concat()));
    }

    out.text.push_str("Summary\n");
    for row in rows {
        // Only the first line of a row has the label: `take` leaves an empty one for the others.
        let mut label = row.label;
        for line in &row.lines {
            let start =
                format!("{} {:13}", if row.is_warning { "  !" } else { "   " }, std::mem::take(&mut label));
            out.add_hanging(&start, start.len() + 2, line);
        }
    }
    out.text.push('\n');
}

/// Says how many stacks change.
pub(super) fn headline(plans: &[StackView]) -> String {
    match (plans.iter().filter(|plan| plan.changes).count(), plans.len()) {
        (0, 0) => "No stack is planned.".to_owned(),
        (0, 1) => "Nothing to change.".to_owned(),
        (0, stack_count) => format!("Nothing to change in {stack_count} stacks."),
        (1, 1) => "1 stack changes.".to_owned(),
        (changed, stack_count) => format!("{changed} of {stack_count} stacks change."),
    }
}

/// Writes all that the plan of a stack changes.
pub(super) fn details(plan: &StackView, verbose: bool) -> String {
    let mut out = Lines::in_code_block();
    add_details(&mut out, plan, verbose);
    out.text
}

fn add_details(out: &mut Lines, plan: &StackView, verbose: bool) {
    // The nested stack whose resources are being listed. It is empty for the stack itself. Each change of it gets a heading.
    let mut current_nested_stack = "";
    // Resources that all have the same change are written once, as a group. The others are in `single`.
    let Grouped { groups, single } = Grouped::new(&plan.resources, verbose);
    for group in &groups {
        add_group(out, group);
    }
    for resource in single {
        if resource.nested != current_nested_stack {
            current_nested_stack = &resource.nested;
            if current_nested_stack.is_empty() {
                out.add(2, "in the stack itself");
            } else {
                out.add(2, &format!("in nested stack {}", name_of(plan, current_nested_stack)));
            }
        }
        add_resource(out, resource, plan, if current_nested_stack.is_empty() { 2 } else { 4 }, verbose);
    }

    for moved in moves_in_words(plan) {
        out.add(2, &moved);
    }
    if new_stack::is_new(plan) && !verbose {
        new_stack::add_values(out, plan);
    } else {
        add_values(out, plan, verbose);
    }

    let assets = new_assets(plan);
    if assets > 0 {
        out.add(2, &format!("{} to publish, unless already published", several(assets, "asset")));
    }
    for warning in warnings(plan) {
        out.add(2, &format!("! {warning}"));
    }
}

/// Writes the settings, outputs and exports that change.
fn add_values(out: &mut Lines, plan: &StackView, verbose: bool) {
    add_section(out, "settings", plan.settings.iter(), |out, setting| {
        add_value_line(out, 4, ValueLine::from_difference(setting));
    });
    let outputs = plan.outputs.iter().filter(|output| verbose || !repeats_export(output));
    add_section(out, "outputs", outputs, |out, output| match automatic_output_in_words(output) {
        Some(words) if !verbose => out.add(4, &words),
        _ if verbose => add_value_line(out, 4, ValueLine::from_output(output)),
        _ => add_output(out, output),
    });
    add_section(out, "exports", plan.exports.iter(), |out, entry| match automatic_export_in_words(entry) {
        Some(words) if !verbose => out.add(4, &words),
        _ => add_export(out, entry, plan),
    });
}

/// Writes an output. A new one takes one line as long as its value is not known.
fn add_output(out: &mut Lines, output: &OutputView) {
    match (&output.before, &output.after) {
        (None, Some(after)) if has_unknown(after) => {
            out.add_clipped(4, &format!("+ {}: {}", output.name, written(after)));
        }
        _ => add_value_line(out, 4, ValueLine::from_output(output)),
    }
}

/// Writes one change that many resources have. Each of them is still named.
fn add_group(out: &mut Lines, group: &[&ResourceView]) {
    let Some(first) = group.first() else { return };
    out.add(2, &format!("~ {} resources have the same change", group.len()));
    for property in &first.properties {
        if is_new_code(property) {
            out.add(6, "~ new code");
        } else {
            add_value_line(
                out,
                6,
                ValueLine { name: without_position(property), ..ValueLine::from_difference(property) },
            );
        }
    }
    let names: Vec<&str> = group.iter().map(|resource| resource.name()).collect();
    out.add(6, &format!("in {}", names.join(", ")));
}

/// Returns the warnings about a stack.
pub(super) fn warnings(plan: &StackView) -> Vec<String> {
    let mut warnings = Vec::new();
    if plan.follows {
        warnings.push(
            "this stack is included only because it uses values of other stacks in this deploy; it is \
         redeployed with its last template to update its imports"
                .to_owned(),
        );
    }
    warnings.extend(readers_in_words(plan));
    warnings.extend(dependents_in_words(plan));
    warnings.extend(plan.warnings.iter().cloned());
    warnings
}

/// Returns the construct path of the resource with an id, or else that id.
fn name_of<'p>(plan: &'p StackView, id: &'p str) -> &'p str {
    plan.resources.iter().find(|resource| resource.id == id).map_or(id, ResourceView::name)
}

fn add_export(out: &mut Lines, export: &ExportView, plan: &StackView) {
    let sign = match export.change {
        ExportChange::Add => '+',
        ExportChange::Change => '~',
        ExportChange::Withdraw => '-',
    };
    add_value_line(out, 4, ValueLine { sign, ..ValueLine::from_output(&export.output) });
    if let Some(id) = &export.because {
        out.add(8, &format!("its value refers to {}, which is deleted or replaced", name_of(plan, id)));
    }
    if !export.consumers.is_empty() {
        out.add(8, &format!("imported by {}", listed(&export.consumers)));
    }
}

/// Writes the line of a resource, and below it the warnings and the changes.
pub(super) fn add_resource(
    out: &mut Lines,
    resource: &ResourceView,
    plan: &StackView,
    indent: usize,
    verbose: bool,
) {
    let operation = resource.operation.get().copied();
    let id = &resource.id;
    let name = resource.path.clone().unwrap_or_else(|| ResourceAddress::borrowed(id).logical_id().into());
    let mut first_line_parts = vec![format!("{} {name}", sign(operation)), resource.type_name.clone()];
    if verbose && resource.path.is_some() {
        first_line_parts.push(id.to_owned());
    }

    let remarks: Vec<String> = operation_in_words(resource).into_iter().chain(comeback(resource)).collect();
    if !remarks.is_empty() {
        first_line_parts.push(remarks.join("; "));
    }
    if resource.repoints {
        first_line_parts.push("only its assets moved".to_owned());
    }

    // A new resource gets no properties, unless the output is verbose.
    let is_brief = resource.is(Operation::Create) && !verbose;
    match first_line_parts.as_slice() {
        [name, type_name] if is_brief => out.add_named(indent, name, &format!("  {type_name}")),
        _ => out.add(indent, &first_line_parts.join("  ")),
    }

    let indent = indent + 4;
    if let Some(uncertainty) = uncertainty_in_words(resource) {
        out.add(indent, &uncertainty);
    }
    if let Some(risk) = risk_in_words(resource) {
        out.add(indent, &format!("! {risk}"));
    }
    if is_brief {
        return;
    }

    // If the statements only allow more, the list of wider permissions at the end already shows them.
    let widens_statements = plan.permissions.iter().any(|permission| permission.id == resource.id)
        && !resource.statements.is_empty();
    if widens_statements && !verbose && permission::only_allows_more(&resource.statements) {
        out.add(indent, "+ wider permissions");
    } else {
        for statement in permission::statements_in_words(&resource.statements) {
            out.add(indent, &statement);
        }
    }

    for property in resource.policies.iter().chain(other_properties(resource)) {
        if !verbose && is_new_code(property) {
            out.add(indent, "~ new code");
        } else {
            add_value_line(out, indent, ValueLine::from_difference(property));
        }
        for warning in hotfixes::below_property(resource, &property.path) {
            out.add(indent, &format!("! {warning}"));
        }
    }
    for warning in hotfixes::below_resource(resource) {
        out.add(indent, &format!("! {warning}"));
    }
}

/// Writes `sign name: before → after`, on one line if it fits.
fn add_value_line(out: &mut Lines, indent: usize, line: ValueLine<'_>) {
    let ValueLine { sign, name, before, after } = line;
    let values: Vec<String> = match (before.map(written), after.map(written)) {
        // Two different secrets can be written alike.
        (Some(before), Some(after)) if before == after => vec![format!("{after} (another secret)")],
        (Some(before), Some(after)) if indent + 4 + columns(&before).max(columns(&after)) > WIDTH => {
            shortened(&before, &after).into()
        }
        (before, after) => before.into_iter().chain(after).collect(),
    };
    let joined = format!("{sign} {name}: {}", values.join(" → "));
    if out.fits(indent, &joined) {
        return out.add(indent, &joined);
    }
    out.add(indent, &format!("{sign} {name}:"));
    for (mark, value) in ["  ", "→ "].iter().zip(values) {
        out.add_hanging(&format!("{:indent$}  {mark}", ""), indent + 4, &value);
    }
}

/// Writes a title and its entries, or nothing if there are no entries.
fn add_section<T>(
    out: &mut Lines,
    title: &str,
    entries: impl Iterator<Item = T>,
    add_entry: impl Fn(&mut Lines, T),
) {
    for (number, entry) in entries.enumerate() {
        if number == 0 {
            out.add(2, title);
        }
        add_entry(out, entry);
    }
}

#[cfg(test)]
mod tests;
