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
    /// This is `None` if the run has skipped the step `prepare`, as a run of a single stack may do.
    pub prepared: Option<Rc<Prepared>>,
    /// Whether the run monitors rollback alarms. If not, `staged` is empty.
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

    /// Returns what the action `survey` has found out about the resources of an adoption. The result is empty if `run`
    /// has no digest of that document, as in any run that adopts nothing.
    pub async fn adoption_survey(&self, run: &Run) -> Result<Rc<Survey>> {
        Ok(self.documents(run).read_if_written().await?.unwrap_or_default())
    }

    /// Returns what earlier invocations of the action `survey` have stored, so that this one can continue, or `None` if
    /// they have stored nothing. Unlike `adoption_survey`, which is for later steps, this needs and checks no digest.
    pub async fn adoption_survey_so_far(&self, run: &Run) -> Result<Option<Survey>> {
        self.documents(run).read_own().await
    }

    /// Returns the `ETag`s of the locks that are known to belong to cdkd. A scan for the consumers of exports reads the
    /// locks of other tools, because such a tool may be about to record an import. `prepared.json` passes these `ETag`s
    /// on, so that later scans can skip cdkd's own locks without reading them.
    pub fn known_locks(&self, run: &Run) -> Vec<String> {
        self.documents(run).known_locks()
    }

    /// Adds to an error the construct path of the resource that it is about.
    pub async fn locate(&self, run: &Run, error: Error) -> Error {
        self.documents(run).with_construct_path(error).await
    }

    /// Returns the progress of the stacks that a stack depends on, while it creates resources ahead of them.
    pub async fn producers(&self, run: &Run, start: &EarlyStart) -> Result<Producers> {
        let mut producers = Producers::default();
        self.documents(run).update_producers(&mut producers, &start.stacks_to_poll(), start).await?;
        Ok(producers)
    }

    /// Returns the error with which the assets of a stack could not be published, or `None` if no step has stored one.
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
        // This loads the `known_locks` of the step `prepare`. A turn seldom scans, so only a large run does so.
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
        let earlier_stacks = config.stacks_before(&stack.key());
        let staged_documents =
            Error::collect(each(&earlier_stacks, |key| documents.read_own_for_stack::<Staged>(key)).await)?;

        let mut outputs_by_stack = PlannedStacks::default();
        // A stack for which this run has written no `staged.json` adds nothing.
        for document in staged_documents.into_iter().flatten() {
            for (key, outputs) in document.stacks {
                outputs_by_stack.add_staged(key, outputs);
            }
        }
        Ok(outputs_by_stack)
    }
}
