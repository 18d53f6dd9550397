//! Gives the stacks of a [rollback](crate::run::rollback) the order and the resources that they had, and adds those to destroy.

use std::collections::{BTreeMap, BTreeSet};

use super::RunStacks;
use super::leaving::LeavingStack;
use crate::assembly::SelectedStack;
use crate::error::Result;
use crate::name::{Account, RecordKey};
use crate::run::plan::StackReason;
use crate::stack_plan::rollback::resources::RollbackResources;
use crate::state::Record;

/// What a rollback needs besides the earlier revisions of its stacks.
#[derive(Default)]
pub struct RollbackStacks {
    /// The stacks that did not exist at the rollback point.
    pub newer: Vec<(RecordKey, Record)>,
    pub resources_by_stack: BTreeMap<RecordKey, RollbackResources>,
    /// The producers of each stack before the run that is rolled back. They win over `order` where both would form a cycle.
    pub earlier_order: BTreeMap<RecordKey, BTreeSet<RecordKey>>,
    /// The producers of each stack in the run to which the rollback refers.
    pub order: BTreeMap<RecordKey, BTreeSet<RecordKey>>,
    pub notices: Vec<String>,
    pub warnings: Vec<String>,
}

impl RunStacks {
    pub(super) fn go_back(&mut self, account: &Account, rollback: RollbackStacks) -> Result<()> {
        self.selection.notices.extend(rollback.notices);
        self.selection.warnings.extend(rollback.warnings);
        self.selection.order(&rollback.earlier_order)?;
        self.selection.order(&rollback.order)?;

        // A newer stack is destroyed only when all others have gone back, and so have stopped using it.
        let going_back: BTreeSet<RecordKey> = self.selection.stacks.iter().map(SelectedStack::key).collect();
        let mut newer = Vec::new();
        for (key, record) in rollback.newer {
            newer.push(LeavingStack { key, record, after: going_back.clone() });
        }
        self.add_leaving(account, StackReason::Leaving, newer)?;

        for (key, rollback_resources) in rollback.resources_by_stack {
            if let Some(member) = self.members.get_mut(&key) {
                member.rollback_resources = Some(rollback_resources);
            }
        }
        Ok(())
    }
}
