//! The result of the dry run of a destroy: what a real destroy would delete and retain, and why it would be refused
//! (requirement F9). It is part of `result.json` and of the output of the execution.

use serde::{Deserialize, Serialize};

use crate::address::ResourceAddress;
use crate::error::Cause;
use crate::name::{RecordKey, Region, ResourceType, StackName};
use crate::run::documents::first_items;
use crate::stack_plan::{Operation, Plan};
use crate::text::wrap;

/// What a destroy would do.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct DestroyOutlook {
    pub deletes: Vec<Resource>,
    pub retains: Vec<Resource>,
    /// The errors in the order in which a destroy would meet them. It would fail with the first, and delete nothing.
    pub refusals: Vec<Cause>,
}

/// A resource that would leave the record of its stack.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Resource {
    pub stack: StackName,
    pub region: Region,
    #[serde(rename = "logicalId")]
    pub address: ResourceAddress,
    #[serde(rename = "type")]
    pub type_name: ResourceType,
}

impl DestroyOutlook {
    /// Lists what the plans of the stacks delete and retain.
    pub fn new<'p>(plans: impl IntoIterator<Item = &'p Plan>, refusals: Vec<Cause>) -> Self {
        let mut outlook = Self { deletes: Vec::new(), retains: Vec::new(), refusals };
        for plan in plans {
            for step in plan.steps() {
                let list = match step.operation {
                    Operation::Delete => &mut outlook.deletes,
                    // A resource that has moved to another stack is not listed as retained.
                    Operation::Retain if !step.has_moved_away() => &mut outlook.retains,
                    _ => continue,
                };

                let RecordKey { stack, region } = plan.key.clone();
                let address = step.address.clone();
                let type_name = step.type_name.clone();
                list.push(Resource { stack, region, address, type_name });
            }
        }
        outlook
    }

    /// Returns a warning for each refusal.
    pub fn warnings(&self) -> Vec<String> {
        self.refusals
            .iter()
            .map(|refusal| format!("a destroy would be refused: {}", refusal.message))
            .collect()
    }

    /// Returns the lines below the plans: the warnings about the whole run, and the refusals.
    pub fn text(&self, warnings: &[String]) -> String {
        let mut text = String::new();
        for warning in warnings.iter().chain(&self.warnings()) {
            wrap(&mut text, 2, &format!("! {warning}"));
        }
        text
    }

    /// Returns a copy that is short enough for the output of an execution (requirement F8).
    #[must_use]
    pub fn abridged(&self) -> Self {
        let refusals = first_items(&self.refusals).into_iter().map(Cause::abridged);
        Self {
            deletes: first_items(&self.deletes),
            retains: first_items(&self.retains),
            refusals: refusals.collect(),
        }
    }
}
