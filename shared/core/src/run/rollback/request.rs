//! Resolves the `rollbackTo` of an input (`previous`, the name of a run, or a Git commit) to the runs to undo and the
//! point to return to.
//!
//! The deploy service uses this to carry out a rollback. `cdkdctl` uses it to suggest the missing stacks when a
//! rollback of only some stacks is refused.

use std::collections::BTreeSet;

use super::PREVIOUS;
use super::attempts::{Attempts, LogReader};
use super::commits::CommitSearch;
use super::target::{LastDeploy, NamedStacks};
use crate::name::RecordKey;
use crate::next_command::NextCommand;
use crate::revision::log::{Log, RollbackPoint};

/// The runs that a rollback undoes, and the point in the history to which it returns.
pub struct Target<'l> {
    /// The *attempts* of a deploy are its last run, and the incomplete runs directly before it. Unless
    /// `is_last_deploy` is true, this has only the run that the input names.
    pub attempts: Attempts<'l>,
    pub point: RollbackPoint,
    /// Whether just the last deploy is rolled back: the input says `previous`, or names the point before the first
    /// attempt of that deploy.
    pub is_last_deploy: bool,
}

/// A rollback to the same point that has all stacks of the deploy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WiderRollback {
    /// The stacks that have changed since that point, and were not named.
    pub added: BTreeSet<RecordKey>,
    pub command: NextCommand,
}

impl<'l> Target<'l> {
    /// Finds the runs that `rollback_to` means. `search` has the named stacks, and `app` is the app of the caller.
    ///
    /// # Errors
    /// Returns `CannotRollBack` if the log has no such run, and the errors of the reader.
    pub async fn find<R: LogReader>(
        rollback_to: &str,
        search: &LastDeploy,
        app: Option<&str>,
        log: &'l Log,
        reader: &R,
    ) -> Result<Self, R::Error> {
        if rollback_to == PREVIOUS {
            return Ok(Self::before(search.find(log, reader).await?));
        }

        let stacks = &search.stacks;
        // A commit becomes the name of a run. With the suffix `~1`, a name means the point before that run.
        let point_name = CommitSearch { app, stacks }.resolve(rollback_to, log, reader).await?;
        let (run, point) = log.find(&point_name)?;
        let named_run = (run, reader.read_summary(run).await?);

        // If the named run begins the last deploy, going back before it means the same as `previous`.
        if point.is_before
            && let Some(attempts) = Attempts::beginning_with(&named_run, stacks, log, reader).await?
        {
            return Ok(Self::before(attempts));
        }
        Ok(Self { attempts: Attempts::only(named_run), point, is_last_deploy: false })
    }

    /// Returns the target that undoes the last deploy with all of its attempts.
    fn before(attempts: Attempts<'l>) -> Self {
        let is_before = true;
        Self { point: attempts.first_run().point(is_before), attempts, is_last_deploy: true }
    }

    /// Returns the rollback that adds the other stacks of the deploy to the named ones. Returns `None` if none of the
    /// other stacks has changed since the rollback point.
    pub fn with_other_stacks(&self, named: &NamedStacks, log: &Log) -> Option<WiderRollback> {
        let (_, summary) = self.attempts.merged();

        let mut stacks = Vec::new();
        let mut added = BTreeSet::new();
        for (key, history) in &log.histories {
            let is_in_scope = named.includes(key) || summary.stack(key).is_some();
            if is_in_scope && self.point.has_changed(key, history) {
                stacks.push(key);
                if !named.includes(key) {
                    added.insert(key.clone());
                }
            }
        }

        let command = NextCommand::rollback_to(stacks, &self.point.name());
        (!added.is_empty()).then_some(WiderRollback { added, command })
    }
}
