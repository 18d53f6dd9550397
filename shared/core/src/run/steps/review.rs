//! Decides whether the plans of a run may be carried out: whether they are approved, and whether they may lose data.

use std::collections::BTreeMap;

use indexmap::IndexSet;
use serde::{Deserialize, Serialize};

use super::resolve::UnplannedStack;
use super::rules::Rules;
use crate::assembly::input::DeployInput;
use crate::digest::Digest;
use crate::error::{Cause, Code, Error, Result, TemplateLocation, nearest};
use crate::input::moves::MoveResources;
use crate::input::options::is_default;
use crate::input::options::{Approval, OnDataLoss, OnExportRemoval};
use crate::input::triggers::RollbackTriggers;
use crate::name::RecordKey;
use crate::plan::companions::works_on;
use crate::plan::losses::{loses_data, undoes_move};
use crate::plan::show::{StackView, approval};
use crate::plan::{Operation, Plan, Step, is_wanted_in, rights};
use crate::provider::{self, Subject};
use crate::references::export_state::lock_of;
use crate::resource_types::{companion, facts};
use crate::run::documents::saved_plan::{Basis, SavedPlan, outdated};
use crate::run::planning::moves::Move;
use crate::state::{Import, OutputRead, Record};
use crate::template::LookupResults;

/// What has to be decided about all stacks together, before the first one changes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent of each other")]
pub struct Review {
    pub require_approval: Approval,
    pub refuses_data_loss: bool,
    /// Whether exports in use are retired, if the templates no longer have them.
    pub retires: bool,
    /// Whether the run is only to take resources off the record.
    pub only_forgets: bool,
    /// The names of resources: see [`Names::is_called`].
    pub allow_data_loss: Vec<String>,
    pub recreate: Vec<String>,
    pub moves: MoveResources,
    /// What the plan that the input names was made from, by the ids of the stacks.
    pub approved: Option<BTreeMap<String, Basis>>,
    /// Only in a dry run: the beginning of the document under which the plan is kept.
    pub to_save: Option<SavedPlan>,
    /// Only in a dry run: the errors with which a deploy would have ended before it is planned.
    pub refusals: Vec<Cause>,
    /// Only in a dry run: the stages that the input does not name, by the ids of their stacks.
    pub unnamed_stages: BTreeMap<String, String>,
    /// The rules of the installation, if any of them concerns a stack of the run.
    #[serde(skip_serializing_if = "is_default")]
    pub rules: Rules,
    /// The alarms that the run watches.
    #[serde(skip_serializing_if = "is_default")]
    pub triggers: Option<RollbackTriggers>,
    /// Whether the run undoes a deploy because of one of its alarms. The plan of that deploy has named them.
    #[serde(skip_serializing_if = "is_default")]
    pub is_after_alarm: bool,
    /// Whether the run prunes stacks or rolls them back. That all are as they were found is checked before the first one changes.
    #[serde(skip_serializing_if = "is_default")]
    pub expects_revisions: bool,
    #[serde(skip)]
    pub is_destroy: bool,
}

/// The names by which an input may call the resources of a stack.
#[derive(Clone, Copy, Debug)]
pub struct Names<'a> {
    pub key: &'a RecordKey,
    /// The construct paths by the ids of the resources.
    pub paths: &'a BTreeMap<String, String>,
}

impl Names<'_> {
    /// Whether a name is the logical id of a resource, that id after the stack and a dot, or its construct path.
    fn is_called(&self, id: &str, name: &str) -> bool {
        name == id || name == self.qualified(id) || self.paths.get(id).is_some_and(|path| path == name)
    }

    fn qualified(&self, id: &str) -> String {
        format!("{}.{id}", self.key.stack)
    }
}

/// The most that the plan of a stack may remove. The stack is planned again when its turn comes, with values that were not
/// known when the run was reviewed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Bound {
    /// Whether only the steps count that may lose data.
    only_data: bool,
    /// The ids of the steps that may remove a resource.
    steps: Vec<String>,
    /// The ids of the steps that may lose data.
    losses: Vec<String>,
}

impl Bound {
    /// Refuses a plan that removes more (rule P34).
    pub fn check(&self, plan: &Plan) -> Result<()> {
        let exceeds = |step: &&Step| {
            loses_data(step) && !self.losses.contains(&step.id)
                || !self.only_data && step.removes() && !self.steps.contains(&step.id)
        };
        Error::all(
            plan.steps()
                .filter(exceeds)
                .map(|it| exceeded(plan, &it.logical_id, "may be replaced"))
                .collect(),
        )
    }
}

/// The permissions that the plan of a stack may widen. A review treats what a stack imports as unknown if it may change. It cannot do
/// so for SSM parameters, which any earlier stack or handler of the run may write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ReviewedPermissions {
    lookups: LookupResults,
    widened: Vec<Digest>,
}

impl ReviewedPermissions {
    /// Refuses a plan that widens other permissions because a parameter has changed.
    pub fn check(&self, plan: &Plan, record: &Record) -> Result<()> {
        if !plan.lookups.have_changed_since(&self.lookups) {
            return Ok(());
        }
        let new = widened(plan, record).filter(|(_, digest)| !self.widened.contains(digest));
        let ids: IndexSet<String> = new.map(|(id, _)| id).collect();
        Error::all(ids.iter().map(|id| exceeded(plan, id, "widens permissions")).collect())
    }
}

/// Returns the id of the resource and a digest for each permission that a plan widens.
fn widened(plan: &Plan, record: &Record) -> impl Iterator<Item = (String, Digest)> {
    let entries = rights::widened(plan, &rights::denying(record).collect(), &BTreeMap::new());
    entries
        .into_iter()
        .map(|entry| (entry.id.clone(), Digest::of(serde_json::json!(entry).to_string().as_bytes())))
}

fn exceeded(plan: &Plan, logical_id: &str, how: &str) -> Error {
    outdated(&format!("with the values that are known by now, `{logical_id}` {how}"))
        .place(&TemplateLocation::stack(plan.key.stack.as_str()).at(logical_id))
}

impl Review {
    pub fn of(input: &DeployInput) -> Self {
        Self {
            require_approval: input.options.require_approval,
            refuses_data_loss: input.options.on_data_loss == OnDataLoss::Refuse
                || !input.allow_data_loss.is_empty(),
            retires: input.options.on_export_removal == OnExportRemoval::Retire,
            only_forgets: !input.forget.is_empty(),
            allow_data_loss: input.allow_data_loss.clone(),
            recreate: input.recreate.clone(),
            moves: input.moves.clone(),
            ..Self::default()
        }
    }

    /// Whether the input asks for anything that a review decides.
    pub fn is_needed(&self) -> bool {
        *self != Self::default()
    }

    fn guards_data(&self, key: &RecordKey) -> bool {
        // Such a rollback deletes only what its deploy has created, or was allowed to delete.
        self.refuses_data_loss || self.rules.guards_data(key) && !self.is_after_alarm
    }

    /// Returns the bound that follows from a plan which has passed the review.
    pub fn bound(&self, plan: &Plan) -> Option<Bound> {
        let is_approved = self.approved.is_some()
            || self.rules.reviewer(std::slice::from_ref(&plan.key)).is_some()
            || matches!(self.require_approval, Approval::AnyChange | Approval::Destructive);
        let ids = |counts: fn(&Step) -> bool| {
            plan.steps().filter(|step| counts(step)).map(|step| step.id.clone()).collect()
        };
        (is_approved || self.guards_data(&plan.key)).then(|| Bound {
            only_data: !is_approved,
            steps: ids(Step::removes),
            losses: ids(loses_data),
        })
    }

    /// Returns the permissions of a plan which has passed the review, if wider ones need an approval.
    pub fn permissions(&self, plan: &Plan, record: &Record) -> Option<ReviewedPermissions> {
        let is_guarded = self.approved.is_some()
            || self.require_approval == Approval::Broadening
            || self.rules.reviewer(std::slice::from_ref(&plan.key)).is_some();
        (is_guarded && plan.lookups != LookupResults::default()).then(|| ReviewedPermissions {
            lookups: plan.lookups.clone(),
            widened: widened(plan, record).map(|(_, digest)| digest).collect(),
        })
    }

    /// Refuses changes that somebody has to approve. `shown` are the documents of the plans.
    pub fn check_approval(&self, shown: &[StackView]) -> Result<()> {
        approval::reason(shown, self.require_approval).map_or(Ok(()), |reason| {
            Err(Error::new(Code::ApprovalRequired, format!("the deploy needs an approval, because {reason}"))
                .hint(
                    "read the plan that `cdkdctl plan` prints, and deploy it with `cdkdctl deploy --plan ID`",
                ))
        })
    }

    /// Returns an error for each resource whose data the plans may lose without being allowed to (rule P34). `offered` are the
    /// moves that `auto` would add.
    pub fn refused_losses(&self, stacks: &[(Names<'_>, &Plan, &Record)], offered: &[Move]) -> Vec<Error> {
        let mut losses = Vec::new();
        for (names, plan, record) in stacks {
            let is_guarded =
                |step: &&Step| self.guards_data(names.key) && loses_data(step) || undoes_move(step, record);
            let guarded: Vec<&Step> = plan.steps().filter(is_guarded).collect();
            // What is decided about a resource also holds for the companion that empties it.
            let is_covered = |step: &Step| {
                let mut targets = guarded.iter().filter_map(|other| other.before.as_ref());
                step.before.as_ref().is_some_and(|state| targets.any(|target| works_on(state, target)))
            };
            losses.extend(guarded.iter().filter(|step| !is_covered(step)).map(|step| (names, *step)));
        }
        // A logical id that several stacks have, as those of two stages do, allows nothing by itself.
        let is_unique = |id: &str, key: &RecordKey| {
            losses.iter().all(|(names, step)| step.logical_id != id || names.key == key)
        };
        let is_allowed = |names: &Names<'_>, id: &str| {
            self.allow_data_loss
                .iter()
                .any(|name| names.is_called(id, name) && (name != id || is_unique(id, names.key)))
        };
        let refused = losses.iter().filter(|(names, step)| !is_allowed(names, &step.logical_id));
        // The first hint has to be enough to get through.
        let flags: IndexSet<String> = refused
            .clone()
            .map(|(names, step)| format!("--allow-data-loss {}", names.qualified(&step.logical_id)))
            .collect();
        let flags = Vec::from_iter(flags).join(" ");
        refused.map(|(names, step)| data_loss((names, step), self.is_destroy, offered, &flags)).collect()
    }

    /// Refuses to remove anything in a run that is only to forget resources. Its template is that of the last successful deploy.
    pub fn check_forgetting(&self, plan: &Plan) -> Option<Error> {
        let is_removed = |step: &&Step| {
            matches!(step.operation, Operation::Delete | Operation::Replace) || loses_data(step)
        };
        if !self.only_forgets {
            return None;
        }
        let step = plan.steps().find(is_removed)?;
        let message = format!(
            "{} cannot only forget resources, because its last successful deploy would also delete or replace `{}`",
            plan.key, step.logical_id
        );
        Some(Error::new(Code::CannotRelease, message).hint("deploy the app first, and run this again"))
    }

    /// Returns the ids of the resources to replace, for each of the stacks.
    ///
    /// # Errors
    /// Returns `InvalidInput` for a name that no deployed resource has, or several, or one that cannot be replaced.
    pub fn recreated(&self, stacks: &[(Names<'_>, &UnplannedStack)]) -> Result<Vec<Vec<String>>> {
        let mut found = vec![Vec::new(); stacks.len()];
        if self.recreate.is_empty() {
            return Ok(found);
        }
        let mut deployed = Vec::new();
        for (at, (names, stack)) in stacks.iter().enumerate() {
            let tree = stack.tree()?;
            let wanted = stack.record.resources().filter(|(id, _)| is_wanted_in(&tree, id));
            deployed.extend(wanted.map(|(id, state)| (at, names, id, state)));
        }
        for name in &self.recreate {
            let refused = |why: &str, hint: String| {
                Err(Error::new(Code::InvalidInput, format!("`{name}` cannot be recreated: {why}")).hint(hint))
            };
            let called: Vec<_> =
                deployed.iter().filter(|(_, names, id, _)| names.is_called(id, name)).collect();
            let (at, _, id, state) = match called.as_slice() {
                [one] => one,
                [] => {
                    let near = nearest(name, deployed.iter().map(|(_, _, id, _)| *id));
                    let hint = near.map_or_else(
                        || "name its logical id or its construct path".to_owned(),
                        |near| format!("did you mean `{near}`?"),
                    );
                    return refused("no stack of the run has deployed such a resource", hint);
                }
                [(_, names, id, _), ..] => {
                    return refused("several stacks have it", format!("write `{}`", names.qualified(id)));
                }
            };
            let type_name = state.resource_type();
            let schema = provider::schema_of(type_name)?;
            if schema.required.iter().any(|it| it == "Name")
                && schema.create_only.iter().any(|it| it.to_string() == "Name")
            {
                return refused(
                    "a new one would need the name that it has",
                    "give it another `Name` in the app".to_owned(),
                );
            }
            // The old one would be deleted last, and take along what the new one stands for.
            if facts(type_name).is_attachment || !provider::choose(Subject::Type(type_name)).has_schema() {
                let why = format!("a new {type_name} may be the same physical resource as the old one");
                return refused(&why, "remove it from the app, deploy, and add it again".to_owned());
            }
            if let Some(of_stack) = found.get_mut(*at) {
                of_stack.push((*id).to_owned());
            }
        }
        Ok(found)
    }
}

fn data_loss((names, step): (&Names<'_>, &Step), is_destroy: bool, offered: &[Move], flags: &str) -> Error {
    let (id, name) = (&step.logical_id, names.qualified(&step.logical_id));
    let run = if is_destroy { "destroy" } else { "deploy" };
    let message = match (loses_data(step), companion(&step.type_name)) {
        (true, None) => format!("the {run} may delete `{name}` ({}) with its data", step.type_name),
        (true, Some(it)) => format!("the handler of `{name}` may delete data of its {}", it.target_type),
        (false, _) => format!("the handler of `{name}` may empty a resource that has moved"),
    };
    let keep = if offered.iter().any(|it| it.leaves(names.key) && it.from.logical_id == *id) {
        "keep the resource with `--moves auto`, or "
    } else if step.operation == Operation::Delete && !is_destroy {
        "if it has a new logical id, list that in a mapping file (`--moves FILE`); otherwise "
    } else {
        ""
    };
    Error::new(Code::DataLossRefused, message)
        .hint(format!("{keep}allow the loss with `{flags}`"))
        .detail("stack", names.key.stack.as_str())
        .detail("region", names.key.region.as_str())
        .detail("logicalId", id.as_str())
}

/// Whether a record imports from a stack, or reads its outputs.
pub fn is_downstream(record: &Record, of: &RecordKey) -> bool {
    let is_source = |stack: &str, region: &str| {
        RecordKey::parse(stack, region).is_ok_and(|source| lock_of(&source) == *of)
    };
    let imports = record.reads::<Import>().unwrap_or_default();
    let outputs = record.reads::<OutputRead>().unwrap_or_default();
    imports.iter().any(|it| is_source(&it.source_stack, &it.source_region))
        || outputs.iter().any(|it| is_source(&it.source_stack, &it.source_region))
}
