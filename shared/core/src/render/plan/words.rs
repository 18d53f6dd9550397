//! The phrases about resources, moves and exports that the text, the Markdown and the HTML page of a plan have in common.
//!
//! Each function takes a part of a plan's view, and returns the words for it, such as "replaced because of `BucketName`". An
//! *automatic* output or export is one that CDK has generated for a reference between stacks.

use indexmap::{IndexMap, IndexSet};

use crate::preview::{has_unknown, unknowns};
use crate::resource_types::holds_data;
use crate::schema::{self, PropertyPath, is_custom};
use crate::stack_plan::Operation;
use crate::stack_plan::view::differences::Difference;
use crate::stack_plan::view::stack_view::{ExportView, MoveEnd, OutputView, ResourceView, StackView};
use crate::stack_plan::view::values::text_of;
use crate::template::DeletionPolicy;
use crate::template::analysis::account_readers::READ_BY_OTHERS;
use crate::text::listed;

/// How many resources that leave for one other stack are named.
const LISTED_DEPARTURES: usize = 3;

/// Returns the warning for a resource that may be replaced, or whose data the app loses.
pub(super) fn risk(resource: &ResourceView) -> Option<&'static str> {
    use DeletionPolicy::{Retain, RetainExceptOnCreate, Snapshot};

    // The first arm that matches wins, so the special cases come first. `may_replace` says that a replacement is possible but not
    // certain, and `policy` says what happens to the old resource.
    Some(match (resource.may_replace, resource.policy) {
        _ if resource.gives_up_store => {
            "the app switches from a resource in another stack to a new, empty one; to keep the data, \
             move the old resource with `--moves auto`"
        }
        _ if resource.loses_data && (resource.is(Operation::Create) || resource.is(Operation::Note)) => {
            "the app gets a new, empty resource instead of the old one, which is retained and stays in \
             AWS with its data"
        }
        (false, _)
            if resource.loses_data && resource.is(Operation::Update) && holds_data(&resource.type_name) =>
        {
            "its whole value is replaced, so fields that were filled in by hand are lost"
        }
        (true, Some(Retain | RetainExceptOnCreate)) if resource.loses_data => {
            "may be replaced by an empty one, the old one would stay in AWS"
        }
        (true, Some(Retain | RetainExceptOnCreate)) => "may be replaced, the old one would stay in AWS",
        (true, Some(Snapshot)) => "may be replaced, data would be left only in a snapshot",
        (true, _) if !resource.loses_data => "may be replaced",
        (true, _) => "may be replaced, data would be lost",
        (false, _) if resource.refuses_replacement && !resource.loses_data => {
            "the update is tried; if AWS wants a replacement, the deploy fails and keeps the resource"
        }
        (false, _) if !resource.loses_data => return None,
        (false, _) if resource.is_retained() => {
            "the app gets an empty one; the old one stays in AWS with its data"
        }
        (false, Some(Snapshot)) => "its data is left only in a snapshot",
        (false, _) if is_custom(&resource.type_name) => {
            "this custom resource deletes the data of another resource"
        }
        (false, _) => "its data is lost",
    })
}

/// Says that a rollback reuses an earlier resource (`returns` has its physical id), or that the app gets an empty resource although no
/// data is deleted.
pub(super) fn comeback(resource: &ResourceView) -> Option<String> {
    match &resource.returns {
        Some(id) if holds_data(&resource.type_name) => Some(format!("`{id}` returns with its data")),
        Some(id) => Some(format!("`{id}` returns")),
        None if resource.is_created_empty => Some("is created empty".to_owned()),
        None => (leaves_data_behind(resource) && !resource.loses_data)
            .then(|| "is created empty; the old one stays in AWS with its data".to_owned()),
    }
}

fn leaves_data_behind(resource: &ResourceView) -> bool {
    resource.is(Operation::Replace)
        && holds_data(&resource.type_name)
        && resource.policy.is_some_and(DeletionPolicy::retains)
}

/// Returns the changed properties of a resource, without the policy documents whose changed statements are listed separately.
pub(super) fn other_properties(resource: &ResourceView) -> Vec<&Difference> {
    let is_in_listed_policy = |difference: &Difference| {
        let mut path = difference.path.split(['.', '[']);
        let property = path.next().unwrap_or_default();
        let is_policy_as_json_text = text_of(difference.after.as_ref()).contains("\"Statement\"");
        (is_policy_as_json_text || path.any(|name| name == "Statement"))
            && resource.statements.iter().any(|statement| statement.property == property)
    };
    resource.properties.iter().filter(|difference| !is_in_listed_policy(difference)).collect()
}

/// Says what an operation means for its resource, unless its name says it all.
pub(super) fn operation_in_words(resource: &ResourceView) -> Option<String> {
    Some(match resource.operation.get()? {
        Operation::Replace if resource.returns.is_none() => match resource.because.as_deref() {
            None | Some([]) => "replaced".to_owned(),
            Some(properties) => format!("replaced because of {}", listed(properties)),
        },
        Operation::Retain => "removed from the stack, kept in AWS".to_owned(),
        Operation::Note => "no change in AWS, only in cdkd's state".to_owned(),
        Operation::Check if resource.uncertain_inputs.is_none() => {
            "may change if its dependencies do".to_owned()
        }
        _ => return None,
    })
}

/// Says why the outcome for a resource is uncertain: which values of other resources may change it during the deploy, or else
/// which of its own properties may replace it.
pub(super) fn uncertainty_in_words(resource: &ResourceView) -> Option<String> {
    let Some(inputs) = &resource.uncertain_inputs else { return replacing_properties_in_words(resource) };
    let also = if resource.is(Operation::Check) { "" } else { "also " };
    let any = if inputs.names.len() > 1 { "any of " } else { "" };
    let outlook = if inputs.expected_to_stay { ", which is not expected" } else { "" };
    Some(format!("{also}changes if {any}{} does{outlook}", listed(&inputs.names)))
}

/// Names the changed properties because of which an update may turn into a replacement.
fn replacing_properties_in_words(resource: &ResourceView) -> Option<String> {
    if !resource.may_replace && !resource.refuses_replacement {
        return None;
    }
    let schema = schema::lookup(&resource.type_name)?;
    let changed =
        resource.properties.iter().filter_map(|difference| difference.path.split(['.', '[']).next());
    let names: IndexSet<&str> =
        changed.filter(|name| schema.is_conditional_create_only(&PropertyPath::new([*name]))).collect();
    let names = Vec::from_iter(names);
    (!names.is_empty())
        .then(|| format!("only AWS can tell whether the new {} needs a new resource", listed(&names)))
}

/// Returns the warning below the line of [`uncertainty_in_words`]. It begins with "then" if the risk exists only when those
/// values change.
pub(super) fn risk_in_words(resource: &ResourceView) -> Option<String> {
    let risk = risk(resource)?;
    let is_conditional =
        resource.is(Operation::Check) && resource.may_replace && resource.uncertain_inputs.is_some();
    Some(if is_conditional { format!("then it {risk}") } else { risk.to_owned() })
}

/// Describes the moves of a plan: those that a deploy makes, and those that it does not.
pub(super) fn moves_in_words(plan: &StackView) -> Vec<String> {
    let names_of = |ends: &[MoveEnd]| ends.iter().map(MoveEnd::name).collect::<Vec<_>>().join(", ");

    // If many resources move to one stack, they are only counted here. The plan of that stack lists them.
    let mut departures = IndexMap::<&str, usize>::new();
    for moved in plan.moves.iter().filter(|moved| moved.to.stack != plan.stack) {
        *departures.entry(moved.to.stack.as_str()).or_default() += 1;
    }
    departures.retain(|_, count| *count > LISTED_DEPARTURES);

    let listed_moves = plan.moves.iter().filter(|moved| !departures.contains_key(moved.to.stack.as_str()));

    let made = listed_moves
        .map(|moved| format!("> {} moves to {}  {}", moved.from.name(), moved.to.name(), moved.type_name))
        .chain(departures.iter().map(|(stack, count)| format!("> {count} resources move to {stack}")));

    let offered = plan.offered_moves.iter().map(|offer| {
        format!(
            "! {} is equal to {}: if you only renamed or moved it, `--moves auto` keeps the resource \
         instead of creating a new one",
            offer.from.name(),
            offer.to.name()
        )
    });

    let ambiguous = plan.ambiguous_moves.iter().map(|ambiguous_move| {
        format!(
            "! which of {} becomes which of {} is ambiguous: if you renamed or moved them, list the \
             pairs in a file for `--moves FILE`; otherwise new resources are created",
            names_of(&ambiguous_move.from),
            names_of(&ambiguous_move.to)
        )
    });
    made.chain(offered).chain(ambiguous).collect()
}

/// Names the stack of a plan with its region, and with its account if the plans of the run are of several.
pub(super) fn title(plan: &StackView, plans: &[StackView]) -> String {
    let has_several_accounts = plans.iter().any(|other| other.account != plan.account);
    match &plan.account {
        Some(account) if has_several_accounts => format!("{} ({account}, {})", plan.stack, plan.region),
        _ => format!("{} ({})", plan.stack, plan.region),
    }
}

/// Says who uses an export that CDK has made, and what becomes of it. Returns `None` for other exports.
pub(super) fn automatic_export_in_words(export: &ExportView) -> Option<String> {
    // `importers` are the stacks of the run that will import the export, and `consumers` are those that import it so far.
    let users = export.importers.iter().chain(&export.consumers);

    // A stack may be written as `Stack (region)`. Keep only its name.
    let users: IndexSet<&str> = users.filter_map(|user| user.split(' ').next()).collect();
    automatic_value_in_words(&export.output, &Vec::from_iter(users), export.because.is_some())
}

/// Says what becomes of an output that CDK has made. Returns `None` for other outputs.
pub(super) fn automatic_output_in_words(output: &OutputView) -> Option<String> {
    let is_replaced = false;
    automatic_value_in_words(output, &[], is_replaced)
}

/// Words the change of an automatic output or export. `is_replaced` says that its value names a resource that is replaced or deleted.
fn automatic_value_in_words(output: &OutputView, users: &[&str], is_replaced: bool) -> Option<String> {
    // Only an automatic output has `holds`, which says in words what its value is.
    let holds = output.holds.as_ref()?;
    let who_uses_it = match users.len() {
        0 => format!("other stacks can use {holds}"),
        1 => format!("{} uses {holds}", listed(users)),
        _ => format!("{} use {holds}", listed(users)),
    };
    // A pending value is a `Ref` or an attribute that the deploy has yet to produce. Any other unknown value may stay the same.
    let is_pending =
        |value: &serde_json::Value| unknowns(value).any(|reason| reason.pending_value().is_some());
    Some(match (&output.before, &output.after) {
        (None, _) => format!("+ {who_uses_it}"),
        (_, Some(_)) if is_replaced => format!("~ {who_uses_it}, which is replaced"),
        (_, Some(after)) if is_pending(after) => format!("~ {who_uses_it}, which changes"),
        (_, Some(after)) if has_unknown(after) => format!("~ {who_uses_it}, which may change"),
        (_, Some(after)) => format!("~ {who_uses_it}, which becomes {after}"),
        (_, None) if users.is_empty() => format!("- {holds} is no longer exported"),
        (_, None) => {
            format!("- {holds} is no longer exported, and is currently imported by {}", listed(users))
        }
    })
}

/// Whether an output only repeats an export that CDK has made. That is so for every automatic output, except those for
/// `Fn::GetStackOutput`, whose names have `READ_BY_OTHERS`.
pub(super) fn repeats_export(output: &OutputView) -> bool {
    output.holds.is_some() && !output.name.contains(READ_BY_OTHERS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_moves_to_another_stack_are_listed_only_there() {
        let departure = |id: &str| serde_json::json!({ "from": { "stack": "Api", "logicalId": id }, "to": { "stack": "Backend", "logicalId": id } });
        let moves = ["A", "B", "C", "D"].map(departure);
        let lines = |stack: &str| {
            moves_in_words(&crate::stack_plan::view::from_json(
                &serde_json::json!({ "stack": stack, "moves": moves }),
            ))
        };

        assert_eq!(lines("Api"), ["> 4 resources move to Backend"]);
        assert_eq!(lines("Backend").len(), 4);
    }

    #[test]
    fn an_update_that_may_replace_names_the_property_that_decides() {
        let resource: ResourceView = crate::stack_plan::view::from_json(&serde_json::json!({
                "type": "AWS::RDS::DBInstance", "operation": "update", "mayReplace": true,
                "properties": [{ "path": "DBInstanceClass" }, { "path": "BackupRetentionPeriod" }],
        }));
        let expected = "only AWS can tell whether the new BackupRetentionPeriod needs a new resource";
        assert_eq!(uncertainty_in_words(&resource).unwrap(), expected);
    }
}
