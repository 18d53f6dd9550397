//! All writes of `resolve`, as methods of [`Writer`]. This file writes history entries and the *documents* of a run,
//! the JSON files in the runs bucket that later steps read. A later step accepts a document only with its digest, so
//! these methods return the run or stack with that digest added.
//!
//! `handshake` has the writes to state records. Neither module decides what to write.

mod handshake;

use cdkd_aws::Invocation;
use cdkd_aws::references::View;
use cdkd_core::name::RecordKey;
use cdkd_core::revision::history::EntryKey;
use cdkd_core::revision::log::LogKey;
use cdkd_core::run::documents::deploy_summary::DeploySummary;
use cdkd_core::run::documents::history::StoredEntry;
use cdkd_core::run::documents::plan::PlanDocument;
use cdkd_core::run::documents::result::RunResult;
use cdkd_core::run::early::EarlyPlan;
use cdkd_core::run::guards::saved_plan::SavedPlan;
use cdkd_core::run::plan::Verdict;
use cdkd_core::run::steps::resolve::Resolved;
use cdkd_core::run::steps::resolve::preparation::Preparation;
use cdkd_core::run::{Document, Run, StackRef};
use cdkd_core::{Error, Result};

pub(crate) use self::handshake::DeployIntent;
use crate::each;

/// The name of the document that has the plans of a dry run as text.
pub(crate) const PLAN_TEXT: &str = "plan.txt";

/// Sends the requests of an invocation that change something.
pub(crate) struct Writer {
    invocation: Invocation,
}

impl Writer {
    pub const fn new(invocation: Invocation) -> Self {
        Self { invocation }
    }

    /// Writes a document of the run, and returns the run with its digest.
    pub async fn write_document<D: Document>(&self, run: &Run, document: &D) -> Result<Run> {
        self.invocation.runs.documents(run).write(document).await
    }

    /// Writes all that `prepare` has decided about a deploy, and returns the run with the digests of its new documents.
    /// The only change to `preparation` is that `prepared.locks` is filled in.
    pub async fn write_preparation(
        &self,
        run: &Run,
        view: &View<'_>,
        preparation: &mut Preparation,
    ) -> Result<Run> {
        let state = &self.invocation.state;
        let Preparation { prepared, unchanged, summary, entries_of_moves, failures_to_clear, .. } =
            preparation;

        // Each stack with moves gets an entry in its history. An unchanged stack loses the mark of its failed deploy.
        let entry_writes = each(entries_of_moves, |moved| {
            state.revisions(&moved.stack).write_entry(&moved.key, &moved.entry)
        });
        Error::collect(entry_writes.await)?;
        for key in &*failures_to_clear {
            state.revisions(key).clear_failure().await?;
        }

        // A run asks CloudFormation for its exports only once, so those that were read are stored for later steps.
        let run_with_exports = view.keep_foreign_exports(run.clone()).await?;
        let documents = self.invocation.runs.documents(&run_with_exports);
        // These are the `ETag`s of the locks that are known to be cdkd's own. A later scan for consumers need not read them again.
        prepared.locks = documents.known_locks();

        let write_unchanged = async {
            if unchanged.stacks.is_empty() {
                Ok(run_with_exports.clone())
            } else {
                documents.write(&*unchanged).await
            }
        };

        let write_log = state.log_deploy(summary.as_ref());
        let (mut run, run_with_unchanged, ()) =
            futures::try_join!(documents.write(&*prepared), write_unchanged, write_log)?;
        // Each of the two writes has added only its own digest to the run.
        run.documents.extend(run_with_unchanged.documents);
        Ok(run)
    }

    /// Writes the history entry of a stack, if it needs one. The entry has to be there before the first change, so that a rollback
    /// finds a run that was stopped.
    pub async fn write_history_entry(
        &self,
        stack: &RecordKey,
        entry: Option<&(EntryKey, StoredEntry)>,
    ) -> Result<()> {
        let Some((key, entry)) = entry else { return Ok(()) };
        self.invocation.state.revisions(stack).write_entry(key, entry).await
    }

    /// Stores the commit of the run for the stacks that it does not change.
    pub async fn write_commit_notes(&self, verdict: &Verdict) -> Result<()> {
        let notes = Vec::from_iter(&verdict.commit_notes);
        let writes = each(&notes, |(key, commit)| {
            self.invocation.runs.write_text(key, serde_json::json!(commit).to_string())
        });
        Error::collect(writes.await).map(drop)
    }

    /// Adds the summary of the run to the log of deploys, if there is one.
    pub async fn log_deploy(&self, summary: Option<&(LogKey, DeploySummary)>) -> Result<()> {
        self.invocation.state.log_deploy(summary).await
    }

    /// Writes the plan, unless an earlier try of this step has done so. A later plan would start from what the
    /// run has already changed, but a rollback needs the resource states from before the run.
    pub async fn write_plan_once(
        &self,
        run: &Run,
        stack: &StackRef,
        document: PlanDocument,
    ) -> Result<Resolved> {
        // `write_or_merge` calls this closure if it finds a stored plan.
        let must_be_written = false;
        let keep_earlier = |earlier: PlanDocument, _| (earlier, must_be_written);
        let (document, stack) = self
            .invocation
            .runs
            .documents(run)
            .write_or_merge(stack, PlanDocument::NAME, document, keep_earlier)
            .await?;

        Ok(Resolved::new(&document.into_plan(), stack))
    }

    /// Writes a round of early creates, and returns the stack with its digest.
    pub async fn write_early_plan(&self, run: &Run, stack: &StackRef, plan: &EarlyPlan) -> Result<StackRef> {
        self.invocation.runs.documents(run).write_named(stack, &EarlyPlan::name(plan.round), plan).await
    }

    /// Saves the plan of a dry run, and returns the id by which it can be deployed.
    pub async fn save_plan(&self, plan: &SavedPlan) -> Result<String> {
        let (id, objects) = plan.objects();
        Error::collect(
            each(&objects, |(key, text)| self.invocation.runs.write_text(key, text.clone())).await,
        )?;
        Ok(id)
    }

    /// Writes the plans of a dry run, their text and its result.
    pub async fn write_dry_run(&self, run: &Run, result: &RunResult, text: String) -> Result<()> {
        let documents = self.invocation.runs.documents(run);
        for plan in result.plans.iter().flatten() {
            let key = RecordKey::new(plan.stack.clone(), plan.region.clone());
            documents.write_of(&StackRef::from(&key), plan).await?;
        }

        self.invocation.runs.write_text(&run.document_key(PLAN_TEXT), text).await?;
        documents.write(result).await.map(drop)
    }
}
