//! Reads what cdkd has stored about a stack, as the starting point of its plan: the state records of the stack and its
//! nested stacks, its *revision* (the last deployed templates), and its *journal*.
//!
//! The journal is the write-ahead log of a run's AWS calls. If a run has died, the journal may have changes that the
//! records lack, so they are applied to the records in memory. The objects of a journal are numbered, and each step
//! passes the next free number on in `StackRef::journal` (the *hint*). For example, if the hint is 3 and the next free
//! number is still 3, nobody has worked on the stack between the two steps.
//!
//! A record is *lost* if somebody has deleted it, damaged it, or replaced it with an old or foreign copy. The *traces*
//! of a stack are the history entries and templates that its runs have left in the state bucket. They can reveal a
//! loss: for example, a stack has a history but no record.

use cdkd_aws::store::journal::{read_journal, read_journal_with_hint};
use cdkd_aws::store::records::RecordTree;
use cdkd_core::name::RecordKey;
use cdkd_core::protocol::journal::Journal;
use cdkd_core::run::documents::begun::Begun;
use cdkd_core::run::documents::config::RunConfig;
use cdkd_core::run::plan::{FoundStack, Paths};
use cdkd_core::run::stack::{FoundRecords, StackInputs};
use cdkd_core::run::steps::resolve::stored_stack::StoredStack;
use cdkd_core::run::{Run, StackRef};
use cdkd_core::state::{Change, Record};
use cdkd_core::{Code, Result};

use super::Reader;

/// The hint that the action `check` passes when its own listing has shown that a stack has no journal. See
/// `is_check_without_journal`.
pub(crate) const NO_JOURNAL: u64 = 0;

/// Whether the action `check` is reading a stack that has no journal. `check` holds no lock, so it reads with `dry_run`
/// set even in a real run. Without `dry_run`, the hint 0 is an ordinary number.
fn is_check_without_journal(run: &Run, journal_end_hint: Option<u64>) -> bool {
    run.dry_run && journal_end_hint == Some(NO_JOURNAL)
}

impl Reader {
    /// Reads the templates that a run has for a stack, and what is stored about that stack. Fails if its record is lost.
    pub async fn stored_stack(
        &self,
        run: &Run,
        stack: &StackRef,
        config: &RunConfig,
    ) -> Result<(StackInputs, StoredStack)> {
        let documents = self.documents(run);
        let key = stack.key();
        let revisions = self.invocation.state.revisions(&key);

        // A dry run skips the step `begin`, and so has no document of it.
        let read_begun =
            async { if run.dry_run { Ok(None) } else { documents.read_of::<Begun>(stack).await.map(Some) } };

        // Reading the traces costs an S3 listing, so only a dry run reads them here. In a real run, the step `begin`
        // has already compared the traces with the records. The action `check` compares them later, in
        // `has_failure_in_history`.
        let lost_records = self.invocation.state.lost_records();
        let needs_traces = run.dry_run && !is_check_without_journal(run, stack.journal);
        let read_traces =
            async { if needs_traces { lost_records.traces(&key).await.map(Some) } else { Ok(None) } };

        let (inputs, (stored_records, journal), begun, revision_read_ahead, traces) = futures::try_join!(
            Box::pin(documents.read_inputs(config, &key)),
            Box::pin(self.stored_records_and_journal(run, &key, stack.journal)),
            read_begun,
            revisions.read_ahead(stack.revision.as_ref()),
            read_traces,
        )?;

        // If the stack had a record when the run locked it, and has none now, the record may be lost. `refuse_if_lost` examines
        // the S3 versions of the records, and fails only if one is really lost.
        let had_record_when_locked = begun.as_ref().is_some_and(|begun| begun.revision.is_some());
        if had_record_when_locked && stored_records.root().is_none() {
            lost_records.refuse_if_lost(&key).await?;
        }
        // This examines the S3 versions too, if the records or the traces look suspicious.
        lost_records.refuse_if_suspicious_and_lost(&key, &stored_records, traces.as_ref()).await?;

        // The digest in `stack.revision` is only a guess at the deployed revision, which let the read above start
        // early. The records name the revision that is really deployed. It is read now only if the guess was wrong.
        let revision_source = revisions.source(stored_records.all());
        let revision = revisions.read_if_any(&revision_source, revision_read_ahead).await?;
        let has_stored_root = stored_records.root().is_some();
        let stored_stack = StoredStack {
            records: apply_journal_changes(&key, &stored_records, journal.changes),
            has_stored_root,
            revision,
            has_stored_revision: revision_source.is_stored(),
            begun,
            open_calls: journal.open.into_iter().map(|open| open.intent.address).collect(),
        };
        Ok((inputs, stored_stack))
    }

    /// Reads a stack that is to be destroyed, including resources that are only in the journal of a dead run. With
    /// `needs_paths`, also reads its construct paths.
    pub async fn stack_to_destroy(&self, key: &RecordKey, needs_paths: bool) -> Result<FoundStack> {
        let journal = read_journal(&self.invocation, key).await?;
        let open_calls = journal.open.iter().map(|open| open.intent.address.clone()).collect();
        let (records, paths) = if needs_paths {
            self.records_and_paths(key, journal.changes).await?
        } else {
            (self.records_with_changes(key, journal.changes).await?, Paths::new())
        };
        Ok(FoundStack { key: key.clone(), records, paths, open_calls })
    }

    /// Reads the records as the next steps will find them, with the changes in the journal of an earlier run.
    /// `journal_end_hint` is where the journal ended after the step before ([`StackRef::journal`]).
    pub async fn records(
        &self,
        run: &Run,
        key: &RecordKey,
        journal_end_hint: Option<u64>,
    ) -> Result<FoundRecords> {
        let (stored, journal) = Box::pin(self.stored_records_and_journal(run, key, journal_end_hint)).await?;
        Ok(apply_journal_changes(key, &stored, journal.changes))
    }

    /// Reads the records as they are stored, and the journal. The caller has to apply the journal's changes.
    ///
    /// `tree` does not apply the changes that it gets. It only looks in them for nested stacks: for example, a run has
    /// added a nested stack and died before it wrote the parent's record.
    async fn stored_records_and_journal(
        &self,
        run: &Run,
        key: &RecordKey,
        journal_end_hint: Option<u64>,
    ) -> Result<(RecordTree, Journal)> {
        let record_store = self.invocation.state.records();
        if is_check_without_journal(run, journal_end_hint) {
            return Ok((record_store.tree(key, &[]).await?, Journal::default()));
        }

        // Without a hint, a real run reads the journal first. A run that ends between the two reads moves its changes
        // from the journal into the records, so the opposite order could miss them in both places.
        if journal_end_hint.is_none() && !run.dry_run {
            let journal = read_journal(&self.invocation, key).await?;
            return Ok((record_store.tree(key, &journal.changes).await?, journal));
        }

        // Otherwise the two reads run concurrently, to save time. A real run can trust these records if the journal
        // still ends at the hint, because then nobody has worked on the stack since the last step. A dry run holds no
        // lock, so no order of reads would make them consistent.
        let (journal, stored) = futures::join!(
            read_journal_with_hint(&self.invocation, key, journal_end_hint),
            record_store.tree(key, &[])
        );
        let journal = journal?;
        let can_trust_concurrent_read = run.dry_run || journal_end_hint == Some(journal.next_number);
        if can_trust_concurrent_read && journal.changes.is_empty() {
            return Ok((stored?, journal));
        }

        // The journal has changes or has moved past the hint, so the records are read again.
        Ok((record_store.tree(key, &journal.changes).await?, journal))
    }

    /// Reads the records, and applies `changes` to them. Unlike `records`, this does not read the journal.
    pub(super) async fn records_with_changes(
        &self,
        key: &RecordKey,
        changes: Vec<Change>,
    ) -> Result<FoundRecords> {
        let stored = self.invocation.state.records().tree(key, &changes).await?;
        Ok(apply_journal_changes(key, &stored, changes))
    }

    /// Does the same as [`Self::records_with_changes`], and also returns the construct paths of the last deploy.
    pub(super) async fn records_and_paths(
        &self,
        key: &RecordKey,
        changes: Vec<Change>,
    ) -> Result<(FoundRecords, Paths)> {
        let stored = self.invocation.state.records().tree(key, &changes).await?;
        let revisions = self.invocation.state.revisions(key);
        let paths = revisions.construct_paths(&revisions.source(stored.all())).await;
        Ok((apply_journal_changes(key, &stored, changes), paths))
    }

    /// Returns the keys of the nested stacks that have records below a stack.
    pub async fn nested_records(&self, key: &RecordKey) -> Result<Vec<RecordKey>> {
        self.invocation.state.records().list_nested_keys(key).await
    }

    /// Reads the record of a *former producer*: a stack outside the run whose exports or outputs a stack of the run
    /// stops using. Returns `None` if it has no record, or a record that is damaged or of an unknown version.
    pub async fn former_producer(&self, key: &RecordKey) -> Result<Option<Record>> {
        match Box::pin(self.invocation.state.other_records().tree(key, &[])).await {
            Ok(tree) => Ok(tree.merged()),
            // A damaged record must not prevent its consumers from dropping their references to it.
            Err(error) if matches!(error.code(), Code::InvalidState | Code::UnsupportedStateVersion) => {
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }
}

/// Applies the changes of a journal to a copy of the stored records. Only `root` gets them, because it is merged, and
/// so has the resources of the nested stacks too. The records in `nested` stay as they are stored.
fn apply_journal_changes(key: &RecordKey, stored: &RecordTree, changes: Vec<Change>) -> FoundRecords {
    let mut root = stored.merged();
    for change in changes {
        change.apply(root.get_or_insert_with(|| Record::new(key)));
    }
    let nested = stored.nested().map(|(path, record)| (path.to_owned(), record.clone())).collect();
    FoundRecords { root, nested }
}
