//! The review function of the installation. It remembers what it has seen, so that the checker knows what was allowed.

use serde_json::{Value, json};

use super::cloud::{QUEUE, text};
use crate::app::StackName;
use crate::history::Rule;

pub const NAME: &str = "reviewer";

/// The answer to one event.
#[derive(Clone, Debug)]
pub struct Verdict {
    pub execution: String,
    /// The plans of the stacks, as the event has them.
    pub plans: Value,
    pub is_allowed: bool,
}

#[derive(Default)]
pub struct Reviewer {
    pub rule: Option<(Rule, StackName)>,
    /// The verdicts since the last check.
    pub verdicts: Vec<Verdict>,
}

impl Reviewer {
    pub fn answer(&mut self, event: &Value) -> Value {
        let is_allowed = match self.rule {
            Some((Rule::NoNewQueue, stack)) => !creates_queue(&event["stacks"], stack),
            _ => false,
        };
        self.verdicts.push(Verdict {
            execution: text(event, "execution").to_owned(),
            plans: event["stacks"].clone(),
            is_allowed,
        });
        json!({ "allow": is_allowed })
    }
}

/// Returns the steps that plans show for a stack.
pub fn steps_of(plans: &Value, stack: StackName) -> impl Iterator<Item = &Value> {
    let all = plans.as_array().into_iter().flatten();
    let own = all.filter(move |plan| text(plan, "stack").parse() == Ok(stack));
    own.flat_map(|plan| plan["resources"].as_array().into_iter().flatten())
}

fn creates_queue(plans: &Value, stack: StackName) -> bool {
    steps_of(plans, stack).any(|step| step["type"] == QUEUE && step["operation"] == "create")
}
