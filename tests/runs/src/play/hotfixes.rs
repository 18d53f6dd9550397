//! Changes all queues by hand, and checks that a plan shows exactly the changes that it overwrites.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::{Player, dry_run, perform};
use crate::app::STACKS;
use crate::aws::cloud::{QUEUE, text};
use crate::aws::reviewer::steps_of;
use crate::check::{Invariant, Violation};
use crate::run::{Command, Intent};

/// The edits of a queue change this property, and no template has this value.
const DEPLOYED_PROPERTY: &str = "KmsMasterKeyId";
const BY_HAND: &str = "by-hand";
const NOT_SHOWN: &str = "(not shown)";
/// No template has this one, so no update overwrites it.
const OTHER_PROPERTY: &str = "ReceiveMessageWaitTimeSeconds";

impl Player<'_> {
    /// Plans a deploy while the hotfixes are live. They are reverted afterwards, because the checker compares queues with templates.
    pub(super) async fn plan_over_hotfixes(&mut self, intent: &Intent) -> Result<(), Violation> {
        if intent.command != Command::Deploy || !self.checker.is_at_rest() {
            return Ok(());
        }
        self.account.tell(|| "HOTFIX of all queues".to_owned());
        self.account.faults.take();

        let before = self.change_queues();
        let plan = Box::pin(perform(dry_run(intent))).await.preview();
        self.account.lambda.idle().await;
        for (id, resource) in &mut self.account.cloud.borrow_mut().resources {
            if let Some(properties) = before.get(id) {
                resource.properties.clone_from(properties);
            }
        }

        for step in STACKS.into_iter().flat_map(|stack| steps_of(&plan.plans, stack)) {
            let mut changes = step["properties"].as_array().into_iter().flatten();
            let is_overwritten = step["operation"] == "update"
                && before.contains_key(text(step, "identifier"))
                && changes.any(|change| change["path"] == DEPLOYED_PROPERTY);

            let mut expected = Value::Null;
            if is_overwritten {
                // In a stack with secrets, a text that somebody has typed may be one of them.
                let is_hidden = step["overwrites"][0]["live"] == NOT_SHOWN;
                let live = if is_hidden { NOT_SHOWN } else { BY_HAND };
                expected = json!([{ "path": DEPLOYED_PROPERTY, "live": live }]);
                *self.coverage.ends.entry("Hotfix shown".to_owned()).or_default() += 1;
            }
            if step["overwrites"] != expected {
                let what = "a plan shows other hotfixes than it overwrites";
                return Err(Violation::new(Invariant::DryRunForesees, what, &step.to_string()));
            }
        }
        Ok(())
    }

    /// Returns the properties that the queues have had, by their ids.
    fn change_queues(&self) -> BTreeMap<String, Value> {
        let mut before = BTreeMap::new();

        for (id, resource) in &mut self.account.cloud.borrow_mut().resources {
            if resource.type_name == QUEUE && resource.mark().is_some() {
                before.insert(id.clone(), resource.properties.clone());
                resource.properties[DEPLOYED_PROPERTY] = json!(BY_HAND);
                resource.properties[OTHER_PROPERTY] = json!(7);
            }
        }
        before
    }
}
