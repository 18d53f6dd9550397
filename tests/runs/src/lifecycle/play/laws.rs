//! The last good template deploys after any failure. It changes nothing after a night of upkeep, although it reads a secret that is drawn from the stack.

use serde_json::{Map, Value, json};

use super::Player;
use crate::app::StackName;
use crate::aws::settings;
use crate::check::{Invariant, Violation};
use crate::lifecycle::Change;
use crate::lifecycle::app::STACKS;
use crate::lifecycle::types::PARAMETER;
use crate::play::laws::{upkeep, violation};
use crate::play::perform;
use crate::run::Run;

/// The number of writes that the cloud has seen, and the outputs of a stack.
type Picture = (usize, Map<String, Value>);

/// Returns the losses of data that a hint asks the user to allow.
fn losses_to_allow(hint: &str) -> Vec<String> {
    let values = hint.split("--allow-data-loss ").skip(1);
    values.map(|value| value.trim_end_matches([' ', '`']).to_owned()).collect()
}

impl Player<'_> {
    /// Deploys the last good template after failed runs of its stack, at the latest with the flags of a hint. Returns whether
    /// the history has ended so.
    pub(super) async fn check_way_on(&mut self) -> Result<bool, Violation> {
        let Some((stack, template)) = self.last_good.clone() else { return Ok(false) };
        // The other stack may have taken a name, and a destroy may have retained one.
        let has_failed = |(other, outcome): &(StackName, String)| *other == stack && outcome != "destroyed";
        if self.later_runs.is_empty() || !self.later_runs.iter().all(has_failed) {
            return Ok(false);
        }

        for adopts in [false, true] {
            self.account.tell(|| "---- the way on".to_owned());
            let change = Change { stack: usize::from(stack != STACKS[0]), adopts, ..Change::default() };
            let mut outcome = self.run_and_check(&change, template.clone(), &[], Map::new()).await?;

            self.allowed_losses = losses_to_allow(&self.hint);
            if !self.allowed_losses.is_empty() {
                outcome = self.run_and_check(&change, template.clone(), &[], Map::new()).await?;
                self.allowed_losses.clear();
            }
            if outcome == "deployed" {
                return Ok(true);
            }
        }
        Err(Violation::new(
            Invariant::NoDeadEnd,
            "the last good template fails",
            &format!("{:?}", self.later_runs),
        ))
    }

    /// Returns how the history has ended.
    pub(super) async fn check_stays_unchanged(&mut self) -> Result<&'static str, Violation> {
        const NOT_CHECKED: &str = "no app for a night of upkeep";
        let Some((stack, mut template)) = self.last_good.take() else { return Ok(NOT_CHECKED) };

        self.draw_settings(stack);
        let properties = json!({ "Type": "String", "Value": settings::references() });
        template["Resources"]["Reader"] = json!({ "Type": PARAMETER, "Properties": properties });
        template["Outputs"]["Region"] = json!({ "Value": { "Ref": "AWS::Region" } });
        if !self.execute(stack, &template, json!({}), &[]).await.has_succeeded() {
            return Ok(NOT_CHECKED);
        }

        self.account.tell(|| "---- a night of upkeep".to_owned());
        let before = self.picture(stack);
        for intent in upkeep() {
            let run = Box::pin(perform(intent)).await;
            self.account.lambda.idle().await;
            self.compare(&run, stack, &before)?;
        }
        let again = self.execute(stack, &template, json!({}), &[]).await;
        self.compare(&again, stack, &before)?;

        match self.account.leaks.borrow().first() {
            Some(place) => Err(Violation::new(Invariant::NoSecretAtRest, "a secret is written", place)),
            None => Ok("unchanged after a night of upkeep"),
        }
    }

    fn compare(&self, run: &Run, stack: StackName, before: &Picture) -> Result<(), Violation> {
        let machine = run.intent.machine;
        if let Some(failure) = &run.failure {
            return Err(violation(&format!("`{machine}` fails with {}", failure.code), &failure.message));
        }

        let now = self.picture(stack);
        if now != *before {
            let what = format!("`{machine}` changes things or outputs");
            return Err(violation(&what, &format!("{before:?} became {now:?}")));
        }

        let alarms = run.output["secrets"].to_string();
        if alarms.contains(settings::NAME) {
            return Err(violation("a setting raises an alarm", &alarms));
        }
        Ok(())
    }

    fn picture(&self, stack: StackName) -> Picture {
        let outputs = self.record(stack).map(|record| record.outputs()).unwrap_or_default();
        (self.account.things.cloud.borrow().writes, outputs)
    }

    fn draw_settings(&self, stack: StackName) {
        let (_, outputs) = self.picture(stack);
        let cloud = self.account.things.cloud.borrow();
        let own = cloud.objects.iter().filter(|(_, object)| object.owner == Some(stack));
        let names: Vec<&String> = own.map(|((_, identifier), _)| identifier).collect();

        let mut drawn = settings::document();
        if let Some(name) = fastrand::choice(names) {
            drawn["name"] = json!(name);
        }
        if let Some(output) = fastrand::choice(outputs.values()) {
            drawn["output"] = output.clone();
        }
        self.account.current_settings.replace(Some(drawn.to_string()));
    }
}
