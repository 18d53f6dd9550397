//! Checks the *things* (see the parent module) after a failed deploy. Each old thing has to be as before, unless AWS
//! could not roll back its change. That is checked even if the run itself reports an incomplete rollback.
//!
//! A stack is *torn* if an earlier run has left it between two templates. Less is required of such a stack.

use serde_json::Value;

use super::bounds::names;
use super::ledger::{Entry, Ledger};
use super::template::plain;
use super::{Report, is_setting};
use crate::aws::faults::Incident;
use crate::aws::types::{FILTER, schema_of};
use crate::check::{Checked, Invariant, ensure};

/// Whether a thing may have been deleted to make room for its replacement. It cannot return while the replacement
/// exists, and it returns with another id if AWS generates the id.
fn may_make_room(entry: &Entry) -> bool {
    entry.type_name == FILTER || is_setting(&entry.type_name)
}

/// Leaves out the write-only properties, because no update can remove them.
fn readable(entry: &Entry) -> Value {
    let mut readable = plain(&entry.properties);
    schema_of(&entry.type_name).strip_write_only(&mut readable);
    readable
}

impl Ledger {
    /// Checks a stack whose run says that its rollback is not complete.
    pub(super) fn check_attempted_rollback(&self, report: &Report) -> Checked {
        if self.may_have_hit_restore(report) {
            return Ok(());
        }

        let law = |what| (Invariant::FailedDeployIsRolledBack, what);
        for (id, before) in &self.before {
            let Some(now) = self.entries.get(id).filter(|now| now.serial == before.serial) else {
                ensure(may_make_room(before), law("an old thing is gone"), || id.clone())?;
                continue;
            };

            ensure(readable(now) == readable(before), law("an old thing is not as before"), || {
                format!(
                    "{id} had {}, and has {} after {:?}",
                    before.properties, now.properties, report.faults
                )
            })?;
        }
        Ok(())
    }

    /// Whether a request other than a delete has failed, besides the one that has caused the failure.
    fn may_have_hit_restore(&self, report: &Report) -> bool {
        let lasting: Vec<_> = report.faults.iter().filter(|fault| fault.is_lasting()).collect();
        let is_cancelled = report.faults.iter().any(Incident::is_cancellation);
        let has_other_cause =
            is_cancelled || self.explains_failure(report) || report.has_failed_at_broken_resource();

        lasting.iter().any(|fault| !fault.is_delete()) && (lasting.len() > 1 || has_other_cause)
    }

    /// Checks a stack whose run says that it is as before. If it `was_torn`, an earlier run has left it between two templates.
    pub(super) fn check_rolled_back(&self, report: &Report, was_torn: bool) -> Checked {
        // In a torn stack, a rollback may also finish what the earlier run has left half done.
        let is_settled = |(id, entry): &(&String, &Entry)| {
            let mut deletes = report.plan.deletes.iter();
            let is_to_go = deletes.any(|step| names(&step.type_name, step.identifier.as_deref(), id, entry));
            !(was_torn && (is_setting(&entry.type_name) || is_to_go))
        };

        let as_before = |what| (Invariant::RolledBackMeansAsBefore, what);
        for (id, before) in self.before.iter().filter(is_settled) {
            let now = self.entries.get(id).filter(|now| now.serial == before.serial || may_make_room(before));
            ensure(now.is_some(), as_before("an old thing is gone"), || id.clone())?;

            let is_equal = now.is_some_and(|now| plain(&now.properties) == plain(&before.properties));
            ensure(was_torn || is_equal, as_before("an old thing has other properties"), || {
                format!("{now:?}")
            })?;
        }

        for (id, now) in self.entries.iter().filter(is_settled) {
            let is_known = self.before.contains_key(id) || now.is_named;
            ensure(is_known, as_before("a new thing stays, and the result does not name it"), || id.clone())?;
        }
        Ok(())
    }
}
