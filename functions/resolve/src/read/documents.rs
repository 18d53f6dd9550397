//! Reads the *documents* of a run: the JSON files in the runs bucket through which earlier steps pass their results to
//! later ones. Examples are `run.json` (the configuration) and `prepared.json` (what the step `prepare` decided).

use std::rc::Rc;

use cdkd_aws::store::run::RunDocuments;
use cdkd_core::references::planned_stacks::PlannedStacks;
use cdkd_core::run::adoption::survey::Survey;
use cdkd_core::run::documents::assets::UnpublishedAssets;
use cdkd_core::run::documents::config::RunConfig;
use cdkd_core::run::documents::constructs::Constructs;
use cdkd_core::run::documents::early_start::EarlyStart;
use cdkd_core::run::early::Producers;
use cdkd_core::run::steps::prepare::Prepared;
use cdkd_core::run::steps::stage::Staged;
use cdkd_core::run::{Document as _, Run, StackRef};
use cdkd_core::{Error, Result};

use super::Reader;
use crate::each;

/// The documents needed to plan a stack in its *turn*, which comes when its dependencies are done.
pub(crate) struct TurnDocuments {
    pub config: Rc<RunConfig>,
    /// A run of a single stack may have skipped the step `prepare`.
    pub prepared: Option<Rc<Prepared>>,
    pub watches_alarms: bool,
    /// The new outputs of earlier stacks of the run. While a run monitors rollback alarms, they are not in the state
    /// records yet.
    pub staged: PlannedStacks,
}

impl Reader {
    pub(super) fn documents<'r>(&'r self, run: &'r Run) -> RunDocuments<'r> {
        self.invocation.runs.documents(run)
    }

    pub async fn config(&self, run: &Run) -> Result<Rc<RunConfig>> {
        self.documents(run).read().await
    }

    pub async fn prepared(&self, run: &Run) -> Result<Rc<Prepared>> {
        self.documents(run).read().await
    }

    pub async fn constructs(&self, run: &Run) -> Result<Rc<Constructs>> {
        self.documents(run).constructs().await
    }

    /// Returns the result of reading the resources of an adoption. It is empty for any other run.
    pub async fn adoption_survey(&self, run: &Run) -> Result<Rc<Survey>> {
        Ok(self.documents(run).read_if_written().await?.unwrap_or_default())
    }

    /// Returns what earlier invocations have surveyed for an adoption.
    pub async fn adoption_survey_so_far(&self, run: &Run) -> Result<Option<Survey>> {
        self.documents(run).read_own().await
    }

    /// Returns the `ETag`s of the locks that this invocation has found to belong to cdkd. `prepared.json` passes them on, so that
    /// later scans for consumers of exports, which need only the locks of other tools, do not read them again.
    pub fn known_locks(&self, run: &Run) -> Vec<String> {
        self.documents(run).known_locks()
    }

    /// Gives an error the construct path of its resource.
    pub async fn locate(&self, run: &Run, error: Error) -> Error {
        self.documents(run).locate(error).await
    }

    /// Returns the progress of the stacks that a stack depends on, while it creates resources ahead of them.
    pub async fn producers(&self, run: &Run, start: &EarlyStart) -> Result<Producers> {
        let mut producers = Producers::default();
        self.documents(run).update_producers(&mut producers, &start.stacks_to_poll(), start).await?;
        Ok(producers)
    }

    /// Returns the error with which the assets of a stack could not be published.
    pub async fn failure_of_assets(&self, run: &Run, stack: &StackRef) -> Result<Option<Error>> {
        if !stack.documents.contains_key(UnpublishedAssets::NAME) {
            return Ok(None);
        }
        let unpublished = self.documents(run).read_of::<UnpublishedAssets>(stack).await?;
        Ok(Some(Error::from_cause(&unpublished.error)))
    }

    /// Reads the documents that are needed to plan a stack in its turn.
    pub async fn turn_documents(&self, run: &Run, stack: &StackRef) -> Result<TurnDocuments> {
        let documents = self.documents(run);
        let (config, prepared) =
            futures::try_join!(documents.read::<RunConfig>(), documents.read_if_written::<Prepared>())?;
        // In a large run, this loads the `known_locks` of the step `prepare`.
        documents.recall_locks_of_large_run().await;

        let watches_alarms = prepared.as_ref().is_some_and(|prepared| prepared.watched_since.is_some());
        let staged = if watches_alarms {
            self.staged_outputs(run, &config, stack).await?
        } else {
            PlannedStacks::default()
        };
        Ok(TurnDocuments { config, prepared, watches_alarms, staged })
    }

    /// Reads the *staged* outputs of the stacks before this one: their new outputs, which only this run can see so far.
    async fn staged_outputs(&self, run: &Run, config: &RunConfig, stack: &StackRef) -> Result<PlannedStacks> {
        let documents = self.documents(run);
        let earlier_stacks = config.before(&stack.key());
        let staged_documents =
            Error::collect(each(&earlier_stacks, |key| documents.read_own_for_stack::<Staged>(key)).await)?;

        let mut outputs_by_stack = PlannedStacks::default();
        for document in staged_documents.into_iter().flatten() {
            for (key, outputs) in document.stacks {
                outputs_by_stack.add_staged(key, outputs);
            }
        }
        Ok(outputs_by_stack)
    }
}
