//! Collects what a user can see of one stack after a run: its template, plan, result and outputs. The checks of
//! *things* (see the parent module) compare this [`Report`] with what really happened in the simulated AWS.

use std::collections::BTreeMap;
use std::rc::Rc;

use cdkd_core::name::RecordKey;
use cdkd_core::run::documents::done::{Done, DoneStep};
use cdkd_core::run::documents::plan::PlanDocument;
use cdkd_core::stack_plan::Plan;
use serde::Deserialize as _;
use serde_json::Value;

use crate::app::{STACKS, StackName};
use crate::aws::cloud::text;
use crate::aws::faults::{Incident, Mishap};
use crate::aws::{Account, REGION, RUNS_BUCKET, parsed};
use crate::check::Checker;
use crate::check::view::View;
use crate::run::{Command, Run};
use crate::synthesis;

pub struct Report {
    pub stack: StackName,
    /// The part of the template that has the things. It is `null` if the stack is to go.
    pub template: Rc<Value>,
    /// The exports of the stack that another one imports meanwhile, with their values before the run.
    pub imported: BTreeMap<String, String>,
    pub plan: Plan,
    pub steps: Vec<DoneStep>,
    /// The outputs of the stack after the run, and the exports of all stacks.
    pub values: BTreeMap<String, String>,
    pub outcome: String,
    pub error: Option<Value>,
    /// Whether the stack is to be rolled back if it fails.
    pub is_rolled_back: bool,
    /// Whether the result warns of deletes that stay pending. From its second failure on, a delete causes only this
    /// warning.
    pub has_leftovers: bool,
    pub faults: Vec<Incident>,
}

impl Report {
    /// Whether the simulation has injected a lasting fault. A fault that goes away on retry is no reason to fail.
    pub fn has_met_fault(&self) -> bool {
        self.faults.iter().any(Incident::is_lasting)
    }

    /// Returns the first of the errors of the stack, with the logical id that it names.
    pub fn first_error(&self) -> Option<(&Value, &str)> {
        let error = self.error.as_ref()?;
        let error = error["details"]["errors"].get(0).unwrap_or(error);

        Some((error, error["details"]["logicalId"].as_str().unwrap_or(text(&error["where"], "logicalId"))))
    }

    pub fn has_failed_at_broken_resource(&self) -> bool {
        self.first_error().is_some_and(|(_, logical_id)| logical_id == synthesis::BROKEN)
    }

    pub fn has_died(&self) -> bool {
        self.faults.iter().any(|fault| matches!(fault.mishap, Mishap::Dies | Mishap::Killed))
    }
}

impl Checker {
    /// Returns the report of a stack, unless it has never had things.
    pub(super) fn report(
        &self,
        account: &Account,
        run: &Run,
        stack: StackName,
        after: &View,
    ) -> Option<Report> {
        let intent = &run.intent;
        let wanted = intent.versions.get(&stack).and_then(|version| self.versions[*version].things.as_ref());
        if wanted.is_none()
            && !(intent.removes(stack) && self.traces(stack).any(|earlier| earlier.things.is_some()))
        {
            return None;
        }

        let mut values = after.stack(stack).outputs.clone();
        for other in STACKS.into_iter().filter(|other| *other != stack) {
            values.extend(after.stack(other).exports.clone());
        }

        let plan = read_plan(account, run, stack);
        let of_run = run.failure.as_ref().map(|_| run.cause.clone());
        Some(Report {
            stack,
            template: Rc::new(wanted.map_or_default(synthesis::things::template)),
            imported: self.imported_things(stack),
            outcome: outcome(run, stack, plan.is_some()).to_owned(),
            plan: plan
                .unwrap_or_else(|| Plan::new(&RecordKey::new(parsed(&stack.to_string()), parsed(REGION)))),
            steps: read_steps(account, run, stack),
            values,
            error: row(run, stack).get("error").cloned().or(of_run),
            is_rolled_back: intent.command == Command::Deploy && intent.options.rollback,
            has_leftovers: run.warns_of_pending_delete(),
            faults: account.faults.borrow().happened.clone(),
        })
    }

    fn imported_things(&self, producer: StackName) -> BTreeMap<String, String> {
        let importers = STACKS.into_iter().filter_map(|stack| self.published(stack)?.things.as_ref());
        let names: Vec<&String> = importers.flat_map(|things| &things.imports).collect();

        let mut imported = self.view.stack(producer).exports.clone();
        imported.retain(|name, _| names.contains(&name));
        imported
    }
}

fn outcome(run: &Run, stack: StackName, has_plan: bool) -> &str {
    match run.outcome(stack) {
        _ if run.is_stopped => "stopped",
        "unchanged" => "deployed",
        _ if run.failure.is_some() && !has_plan => "refused",
        outcome => outcome,
    }
}

/// Returns what the result says about a stack.
fn row(run: &Run, stack: StackName) -> &Value {
    let mut rows = run.result["stacks"].as_array().into_iter().flatten();
    rows.find(|row| row["stack"] == stack.to_string()).unwrap_or(&Value::Null)
}

/// Returns the documents of a stack in a run whose names begin with a text.
fn read_documents(account: &Account, run: &Run, stack: StackName, name: &str) -> Vec<Value> {
    let s3 = account.s3.borrow();
    let prefix = format!("runs/{}/{stack}/{REGION}/{name}", run.name());
    s3.list(RUNS_BUCKET, &prefix)
        .filter_map(|(_, object)| serde_json::from_slice(&object.body).ok())
        .collect()
}

fn read_plan(account: &Account, run: &Run, stack: StackName) -> Option<Plan> {
    let document = read_documents(account, run, stack, "plan.json").pop()?;
    Some(PlanDocument::deserialize(document).ok()?.into_plan())
}

/// Returns the steps in the result. A run that was stopped has none, but has written down what its invocations have done.
fn read_steps(account: &Account, run: &Run, stack: StackName) -> Vec<DoneStep> {
    if run.is_stopped {
        let documents = read_documents(account, run, stack, "done/").into_iter().flat_map(Done::deserialize);
        return documents.flat_map(|done| [done.steps, done.failed].concat()).collect();
    }

    let lists = ["steps", "failed"].map(|list| Vec::deserialize(&row(run, stack)[list]));
    lists.into_iter().flatten().flatten().collect()
}
