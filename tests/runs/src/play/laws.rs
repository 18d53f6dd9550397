//! Laws that compare the cloud with itself. They know nothing of how cdkd decides.

use std::collections::BTreeMap;

use serde_json::json;

use super::Player;
use crate::app::{STACKS, StackName};
use crate::aws::types::identifier_in;
use crate::aws::{LEAKED, REGION, settings};
use crate::check::{Invariant, Violation};
use crate::history::Deploy;
use crate::run::{Command, Intent, Run};

impl Player<'_> {
    /// Checks that the app of a successful run changes nothing after a night of upkeep.
    pub(super) async fn check_stays_unchanged(
        &mut self,
        deploy: &Deploy,
        deployed: &Run,
    ) -> Result<(), Violation> {
        // An import leaves a resource as it is, so the app is live only after the next deploy.
        if !deployed.intent.adopted.is_empty() {
            return Ok(());
        }

        self.account.tell(|| "---- a night of upkeep".to_owned());
        let stacks = self.those(&STACKS, |seen| seen.has_record);
        let outputs = self.outputs(deployed);
        self.draw_settings(&outputs);

        for intent in upkeep() {
            let (run, _) = self.run_with_consent(intent, None, &[]).await?;
            self.check_nothing_has_changed(&run, deployed, &outputs)?;
        }

        // The user has asked for it if a stack expires.
        Box::pin(self.run_started()).await?;
        if stacks != self.those(&STACKS, |seen| seen.has_record) {
            return Ok(());
        }

        // The deploy has announced that a later one removes its retired exports.
        let has_work =
            deployed.intent.stacks.iter().any(|stack| !self.checker.view.stack(*stack).retired.is_empty());

        let Some(again) = self.deploy(deploy) else { return Ok(()) };
        let (run, _) = self.run(again, None, &[]).await?;
        if let Some(failure) = &run.failure {
            return Err(violation(&format!("the same app fails with {}", failure.code), &failure.message));
        }
        if has_work {
            return Ok(());
        }
        self.check_nothing_has_changed(&run, deployed, &outputs)
    }

    fn check_nothing_has_changed(
        &self,
        run: &Run,
        deployed: &Run,
        outputs: &Outputs,
    ) -> Result<(), Violation> {
        let machine = run.intent.machine;
        if let Some(change) = self.account.cloud.borrow().checked_changes.first() {
            return Err(violation(
                &format!("`{machine}` calls {:?}", change.operation),
                &format!("{change:?}"),
            ));
        }

        let present = self.outputs(deployed);
        if present != *outputs {
            return Err(violation(
                &format!("`{machine}` changes outputs"),
                &format!("{outputs:?} became {present:?}"),
            ));
        }

        let alarms = run.output["secrets"].to_string();
        if alarms.contains(settings::NAME) {
            return Err(violation("a setting raises an alarm", &alarms));
        }
        Ok(())
    }

    fn outputs(&self, deployed: &Run) -> Outputs {
        deployed
            .intent
            .stacks
            .iter()
            .map(|stack| (*stack, self.checker.view.stack(*stack).outputs.clone()))
            .collect()
    }

    /// Gives the secret a version with the name of a resource and the value of an output.
    fn draw_settings(&self, outputs: &Outputs) {
        let values: Vec<&String> =
            outputs.values().flat_map(BTreeMap::values).filter(|value| *value != LEAKED.1).collect();

        let mut drawn = settings::document();
        drawn["name"] =
            json!(fastrand::choice(self.account.cloud.borrow().resources.keys()).map(|id| identifier_in(id)));
        drawn["output"] = json!(fastrand::choice(values));
        self.account.drawn_settings.borrow_mut().get_or_insert_with(|| drawn.to_string());
    }
}

type Outputs = BTreeMap<StackName, BTreeMap<String, String>>;

/// Returns the runs of a night.
fn upkeep() -> [Intent; 5] {
    [
        (Command::Scrub, "scrub", json!({})),
        (Command::Upkeep, "collect-garbage", json!({ "region": REGION, "olderThan": "1h" })),
        (Command::Upkeep, "drift", json!({})),
        (Command::Upkeep, "rebuild-index", json!({ "all": true })),
        (Command::Upkeep, "save-state", json!({ "action": "sweep" })),
    ]
    .map(|(command, machine, input)| Intent { command, machine, input, ..Intent::default() })
}

fn violation(what: &str, details: &str) -> Violation {
    Violation::new(Invariant::SameAppChangesNothing, what, details)
}
