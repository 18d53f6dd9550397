//! Changes all queues by hand, and checks that a plan shows exactly the changes that it overwrites.

use std::collections::BTreeMap;

use cdkd_core::value::MASK;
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
const REFERENCE_START: &str = "{{resolve:";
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

        let steps =
            STACKS.into_iter().flat_map(|stack| steps_of(&plan.plans, stack).map(move |step| (stack, step)));
        for (stack, step) in steps {
            // A plan may mask parts of an identifier, if they equal a value that a reference to a secret replaces.
            let mut identifier = text(step, "identifier");
            if identifier.contains(MASK) {
                identifier =
                    self.checker.view.stack(stack).ids.get(text(step, "id")).map_or("", String::as_str);
            }
            let is_overwritten = before.get(identifier).is_some_and(|queue| overwrites(step, queue));

            let mut expected = Value::Null;
            if is_overwritten && !is_named_as_not_compared(step) {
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

/// Whether a step of a plan writes the property that the hotfix has changed. `queue` has the properties before the hotfix.
fn overwrites(step: &Value, queue: &Value) -> bool {
    if step["operation"] != "update" {
        return false;
    }

    let Some(changes) = step["properties"].as_array() else {
        // An export of CloudFormation passes a dynamic reference on as text. After the adoption of its stack, the same text stands for
        // the secret, so the plan has an update without a visible difference.
        return text(queue, DEPLOYED_PROPERTY).contains(REFERENCE_START);
    };
    changes.iter().any(|change| change["path"] == DEPLOYED_PROPERTY)
}

/// A plan reads no secrets, so it cannot tell whether a property with one has been changed by hand. It has to say so.
fn is_named_as_not_compared(step: &Value) -> bool {
    let mut changes = step["properties"].as_array().into_iter().flatten();
    let had_secret = changes.any(|change| {
        change["path"] == DEPLOYED_PROPERTY && text(change, "before").contains(REFERENCE_START)
    });
    had_secret && step["notCompared"] == json!([DEPLOYED_PROPERTY])
}
