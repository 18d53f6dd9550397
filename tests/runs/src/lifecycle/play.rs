//! Plays a history: carries out each change by an execution, and has it checked.

mod laws;

use std::collections::{BTreeMap, BTreeSet};

use cdkd_core::name::RecordKey;
use cdkd_core::plan::Plan;
use cdkd_core::run::steps::apply::{Done, DoneStep};
use cdkd_core::run::steps::resolve::PlanDocument;
use cdkd_core::state::{ProvisionedBy, Record, ResourceState};
use serde::Deserialize as _;
use serde_json::{Map, Value, json};

use super::Change;
use super::api::stacks::left_temporary_stack;
use super::app::{App, STACKS};
use super::check::{self, Played, offers};
use super::cloud::Cloud;
use super::types::PARAMETER;
use crate::Coverage;
use crate::app::StackName;
use crate::aws::faults::{Fault, Faults};
use crate::aws::lambda::Tuning;
use crate::aws::{ACCOUNT, Account, REGION, RUNS_BUCKET, STATE_BUCKET, UPLOADS_BUCKET, parsed};
use crate::check::{Invariant, Violation};
use crate::history::{Action, History};
use crate::run::{Intent, Run};

/// The stack that imports the exports of the others.
const IMPORTER: StackName = 'C';

struct Player<'a> {
    account: &'a Account,
    app: App,
    uploads: u32,
    /// The stacks in which a run has ended half way since the last successful one.
    torn: BTreeSet<StackName>,
    /// The stack and the template of the last successful deploy.
    last_good: Option<(StackName, Value)>,
    /// The outcomes of the runs since, with their stacks.
    later_runs: Vec<(StackName, String)>,
    /// The hint of the last run, if that has failed.
    hint: String,
    /// The losses of data that the user allows.
    allowed_losses: Vec<String>,
}

pub async fn play(account: &Account, history: &History, family: usize) -> Result<Coverage, Violation> {
    account.things.are_in_use.set(true);
    account.things.cloud.replace(Cloud::new());
    let mut player = Player {
        account,
        app: App::new(family),
        uploads: 0,
        torn: BTreeSet::new(),
        last_good: None,
        later_runs: Vec::new(),
        hint: String::new(),
        allowed_losses: Vec::new(),
    };
    let mut coverage = Coverage { histories: 1, ..Coverage::default() };
    for (number, step) in history.steps.iter().enumerate() {
        account.tell(|| format!("---- step {number}"));
        let Action::Change(change) = &step.action else { continue };
        let outcome =
            Box::pin(player.step(change, &step.faults)).await.map_err(|violation| violation.at(number))?;
        *coverage.ends.entry(outcome).or_default() += 1;
    }

    if history.reads_settings {
        if Box::pin(player.check_way_on()).await.map_err(|violation| violation.at(history.steps.len()))? {
            *coverage.ends.entry("a way on after a failure".to_owned()).or_default() += 1;
        }

        let checked = Box::pin(player.check_stays_unchanged()).await;
        let end = checked.map_err(|violation| violation.at(history.steps.len()))?;
        *coverage.ends.entry(end.to_owned()).or_default() += 1;
    }
    Ok(coverage)
}

fn key_of(stack: StackName) -> RecordKey {
    RecordKey::new(parsed(&stack.to_string()), parsed(REGION))
}

impl Player<'_> {
    /// Returns the outcome of the run.
    async fn step(&mut self, change: &Change, faults: &[Fault]) -> Result<String, Violation> {
        let stack = STACKS[change.stack];
        let was_torn = self.torn.contains(&stack);
        self.app.edit(change.stack, &change.edits);
        if change.is_tagged {
            self.account.things.cloud.borrow_mut().tag_all();
        }
        if change.adopts && !was_torn {
            self.store_as_from_cloudformation(stack);
        }
        let imported = if change.is_imported { self.import(stack).await } else { Map::new() };
        let template = if change.is_destroy {
            Value::Null
        } else {
            self.app.template(change.stack, change.fails_at_the_end)
        };
        self.account.tell(|| format!("{stack} gets {}", template["Resources"]));
        self.run_and_check(change, template, faults, imported).await
    }

    async fn run_and_check(
        &mut self,
        change: &Change,
        template: Value,
        faults: &[Fault],
        imported: Map<String, Value>,
    ) -> Result<String, Violation> {
        let stack = STACKS[change.stack];
        let was_torn = self.torn.contains(&stack);
        let played = self.run(change, template, faults, imported).await;
        check::check(&mut self.account.things.cloud.borrow_mut(), &played, was_torn)?;
        if ["deployed", "destroyed", "rolledBack"].contains(&played.outcome.as_str())
            && let Some(name) = left_temporary_stack(self.account, stack)
        {
            return Err(Violation::new(Invariant::Ownership, "a temporary stack is left", &name));
        }

        let hint = played.error.as_ref().and_then(|error| error["hint"].as_str());
        hint.unwrap_or_default().clone_into(&mut self.hint);
        if !played.imported.is_empty() {
            self.execute(IMPORTER, &Value::Null, json!({}), &[]).await;
        }
        match played.outcome.as_str() {
            "rolledBack" | "refused" => {}
            "deployed" | "destroyed" => drop(self.torn.remove(&stack)),
            _ => drop(self.torn.insert(stack)),
        }
        if played.outcome == "deployed" {
            self.last_good = Some((stack, played.template));
            self.later_runs.clear();
        } else if change.is_destroy && self.has_retained(stack) {
            // The name stays taken even if the destroy has failed, as in CloudFormation.
            self.later_runs.push((stack, "destroyed".to_owned()));
        } else {
            self.later_runs.push((stack, played.outcome.clone()));
        }
        Ok(played.outcome)
    }

    fn has_retained(&self, stack: StackName) -> bool {
        let cloud = self.account.things.cloud.borrow();
        cloud.objects.values().any(|object| object.owner == Some(stack) && object.is_named)
    }

    async fn run(
        &mut self,
        change: &Change,
        template: Value,
        faults: &[Fault],
        imported: Map<String, Value>,
    ) -> Played {
        let account = self.account;
        let stack = STACKS[change.stack];
        let mut adopted = BTreeMap::new();
        if change.adopts && !self.has_journal(stack) {
            let record = self.record(stack);
            adopted = offers::adoptable(&account.things.cloud.borrow(), &template);
            adopted.retain(|id, _| record.as_ref().is_none_or(|record| record.resource(id).is_none()));
        }
        offers::make(&mut account.things.cloud.borrow_mut(), stack, &template, &adopted, !faults.is_empty());
        let identifiers: BTreeMap<_, _> = adopted.iter().map(|(id, key)| (id, &key.1)).collect();
        let mut input = json!({ "options": { "rollback": !change.no_rollback } });
        if !identifiers.is_empty() {
            input["adopt"] = json!({ stack: identifiers });
        }
        if !self.allowed_losses.is_empty() {
            input["allowDataLoss"] = json!(self.allowed_losses);
        }
        account.lambda.tune(Tuning {
            no_service_calls: change.no_service_calls,
            has_short_slices: change.has_short_slices,
        });
        let run = self.execute(stack, &template, input, faults).await;
        let plan = self.plan_of(&run, stack);
        let outcome = match (run.outcome(stack), run.failure.as_ref().map(|failure| failure.code.as_str())) {
            _ if run.is_stopped => "stopped",
            // From its second failure on, a delete only causes a warning.
            ("deployed", _) if run.warns_of_pending_delete() => "deletesPending",
            ("unchanged", _) => "deployed",
            (_, Some("StackNotFound")) if change.is_destroy => "destroyed",
            (_, Some(_)) if plan.is_none() => "refused",
            (outcome, _) => outcome,
        };
        Played {
            stack,
            plan: plan.unwrap_or_else(|| Plan::new(&key_of(stack))),
            steps: self.steps_of(&run, stack),
            outputs: self.record(stack).map(|record| record.outputs()).unwrap_or_default(),
            outcome: outcome.to_owned(),
            error: run.result["stacks"][0].get("error").cloned().or_else(|| {
                run.failure
                    .as_ref()
                    .map(|failure| json!({ "code": failure.code, "message": failure.message }))
            }),
            is_undone: !change.no_rollback && !change.is_destroy,
            faults: account.faults.take().happened,
            template,
            imported,
            adopted,
        }
    }

    /// Deploys a template, or destroys the stack if there is none.
    async fn execute(
        &mut self,
        stack: StackName,
        template: &Value,
        mut input: Value,
        faults: &[Fault],
    ) -> Run {
        let machine = if template.is_null() {
            input = json!({ "stacks": [stack] });
            "destroy"
        } else {
            input["assembly"] = json!(self.upload(stack, template));
            "deploy"
        };
        self.account.faults.replace(Faults::new(faults));
        self.account.things.cloud.borrow_mut().expect_run(template.clone());
        let run = Box::pin(Run::execute(Intent { machine, input, ..Intent::default() })).await;
        self.account.lambda.idle().await;

        let mut cloud = self.account.things.cloud.borrow_mut();
        cloud.begin_run(stack);
        cloud.ended.insert(run.execution.clone());
        run
    }

    fn upload(&mut self, stack: StackName, template: &Value) -> String {
        let artifact = json!({
            "type": "aws:cloudformation:stack", "environment": format!("aws://{ACCOUNT}/{REGION}"),
            "properties": { "templateFile": "template.json" },
        });
        let manifest = json!({ "version": "36.0.0", "artifacts": { stack: artifact } });
        self.uploads += 1;
        for (file, content) in [("manifest.json", &manifest), ("template.json", template)] {
            let key = format!("{}/{file}", self.uploads);
            self.account.s3.borrow_mut().write(UPLOADS_BUCKET, &key, content.to_string().into_bytes(), None);
        }
        format!("s3://{UPLOADS_BUCKET}/{}/", self.uploads)
    }

    /// Lets another stack import all that a stack exports, and returns these exports.
    async fn import(&mut self, stack: StackName) -> Map<String, Value> {
        let exports = self.record(stack).map(|record| record.importable()).unwrap_or_default();
        let imports: Vec<Value> = exports.keys().map(|name| json!({ "Fn::ImportValue": name })).collect();
        let properties = json!({ "Type": "String", "Value": { "Fn::Join": [" ", imports] } });
        let template = json!({ "Resources": { "Imports": { "Type": PARAMETER, "Properties": properties } } });
        if exports.is_empty() || self.execute(IMPORTER, &template, json!({}), &[]).await.has_succeeded() {
            exports
        } else {
            Map::new()
        }
    }

    fn record(&self, stack: StackName) -> Option<Record> {
        let key = key_of(stack);
        Record::parse(&self.account.s3.borrow().current(STATE_BUCKET, &key.state("cdkd"))?.body, &key).ok()
    }

    fn has_journal(&self, stack: StackName) -> bool {
        self.account.s3.borrow().list(STATE_BUCKET, &key_of(stack).journal("cdkd")).next().is_some()
    }

    /// Returns the documents of a stack in a run whose names begin with a text.
    fn documents(&self, run: &Run, stack: StackName, name: &str) -> Vec<Value> {
        let s3 = self.account.s3.borrow();
        let prefix = format!("runs/{}/{stack}/{REGION}/{name}", run.name());
        s3.list(RUNS_BUCKET, &prefix)
            .filter_map(|(_, object)| serde_json::from_slice(&object.body).ok())
            .collect()
    }

    fn plan_of(&self, run: &Run, stack: StackName) -> Option<Plan> {
        let document = self.documents(run, stack, "plan.json").pop()?;
        Some(PlanDocument::deserialize(document).ok()?.into_plan())
    }

    /// Returns the steps in the result. A run that was stopped has none, but has written down what its invocations have done.
    fn steps_of(&self, run: &Run, stack: StackName) -> Vec<DoneStep> {
        if run.is_stopped {
            let documents = self.documents(run, stack, "done/").into_iter();
            return documents
                .flat_map(Done::deserialize)
                .flat_map(|done| [done.steps, done.failed].concat())
                .collect();
        }
        let lists = ["steps", "failed"].map(|list| Vec::deserialize(&run.result["stacks"][0][list]));
        lists.into_iter().flatten().flatten().collect()
    }

    /// Gives policies the resource states that they have after their stack was taken over from CloudFormation: these list no parts.
    fn store_as_from_cloudformation(&self, stack: StackName) {
        let Some(mut record) = self.record(stack) else { return };
        let policies = record.resources().filter(|(_, state)| state.lists_parts() && !state.may_deviate());
        let policies: Vec<_> = policies.map(|(id, state)| (id.to_owned(), state.to_value())).collect();
        if policies.is_empty() {
            return;
        }
        for (id, mut state) in policies {
            state["metadata"]["cdkd"].as_object_mut().map(|own| own.shift_remove("parts"));
            let Some(mut state) = ResourceState::from_value(&state) else { continue };
            state.set_provisioned_by(ProvisionedBy::Sdk);
            record.put_resource(&id, state);
        }
        let body = json!(record).to_string().into_bytes();
        self.account.s3.borrow_mut().write(STATE_BUCKET, &key_of(stack).state("cdkd"), body, None);
    }
}
