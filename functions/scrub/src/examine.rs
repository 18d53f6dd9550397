//! The action `examine` searches one batch for plaintext secrets. A batch consists of *units*, each being all stored
//! objects of one stack or one run. This file schedules the units within the limits of memory and time, and `unit`
//! searches each. Near the time limit it responds `more`, and the next invocation continues.

use std::collections::BTreeSet;
use std::time::Duration;

use cdkd_aws::Invocation;
use cdkd_aws::edge::batches::{BatchRef, BatchResponse};
use cdkd_aws::secrets::secret_values::SecretValues;
use cdkd_aws::tasks::concurrently;
use cdkd_core::run::{Document as _, Run};
use cdkd_core::scrub::backlog::Division;
use cdkd_core::scrub::evidence::StackVerdicts;
use cdkd_core::scrub::inventory::{Owner, Unit};
use cdkd_core::scrub::report::Examined;
use cdkd_core::scrub::steps::{Batch, BatchResult, BeforeRemoval};
use cdkd_core::{Code, Error, Result};
use tokio::sync::Semaphore;

use crate::documents::Documents;
use crate::unit::{Status, UnitSearch};

/// How many units are examined at the same time. Each mostly waits for S3.
const UNITS_AT_ONCE: usize = 256;
/// How many kilobytes of objects are examined at the same time.
const KILOBYTES_AT_ONCE: u32 = 25_000;
/// An invocation starts no further work when less than this time is left.
const TIME_MARGIN: Duration = Duration::from_secs(20);

/// Examines as many of the batch's remaining units as the time allows, and stores the results.
pub(crate) async fn examine(batch: BatchRef, invocation: &Invocation) -> Result<BatchResponse> {
    let documents = invocation.runs.documents(&batch.run);
    let part = batch.batch.to_string();
    let units = documents.read_part::<Batch>(&part, &batch.digest).await?.units;

    // An invocation that ran out of time has examined some of the units.
    let earlier = documents.read_own_part::<BatchResult>(&part).await?;
    let mut result = earlier.unwrap_or_else(|| BatchResult::new(batch.run.execution.clone()));

    let examiner = Examiner::new(invocation, &batch, &units, result.examined.len()).await?;
    let outcome = examiner.examine_rest(&units, &mut result).await;
    // The results so far are stored even after a failure, so that the retry does not repeat their units.
    documents.write_part(&part, &result).await?;
    outcome?;

    let status = if result.examined.len() == units.len() { "done" } else { "more" };
    Ok(BatchResponse { status, batch })
}

/// Examines the units of a batch.
pub(crate) struct Examiner<'e> {
    pub invocation: &'e Invocation,
    pub run: &'e Run,
    pub documents: Documents<'e>,
    pub values: SecretValues,
    /// The number of the batch.
    batch: usize,
    /// The position in the batch of the first unit that had no result when this invocation began.
    first_position: usize,
    /// One permit for each kilobyte that may be in memory.
    memory: Semaphore,
    /// The keys of the documents in which earlier tries saved their findings before they removed the secrets.
    findings_of_earlier_tries: BTreeSet<String>,
}

impl<'e> Examiner<'e> {
    async fn new(
        invocation: &'e Invocation,
        batch: &'e BatchRef,
        units: &'e [Unit],
        first_position: usize,
    ) -> Result<Self> {
        let key_prefix = batch.run.document_key(&format!("{}-{}-", BeforeRemoval::NAME, batch.batch));
        let findings_documents =
            invocation.aws.store.list(&invocation.settings.runs_bucket, &key_prefix).await?;

        Ok(Self {
            invocation,
            run: &batch.run,
            documents: Documents::new(invocation, &batch.run, units),
            values: SecretValues::new(invocation),
            batch: batch.batch,
            first_position,
            memory: Semaphore::new(KILOBYTES_AT_ONCE as usize),
            findings_of_earlier_tries: findings_documents.into_iter().map(|object| object.key).collect(),
        })
    }

    pub fn has_time(&self) -> bool {
        !self.invocation.time_left(TIME_MARGIN).is_zero()
    }

    /// Whether an earlier invocation has saved its findings for a unit, which it does just before it removes the
    /// secrets. `part` names the unit by its batch and its position in that batch, such as `3-17`.
    pub fn has_removed_before(&self, part: &str) -> bool {
        self.findings_of_earlier_tries
            .contains(&self.run.document_key(&format!("{}-{part}.json", BeforeRemoval::NAME)))
    }

    /// Whether the unit at this position may be started now. The first one always may, so that the batch finishes even
    /// with a short time limit.
    fn may_begin(&self, position: usize) -> bool {
        position == self.first_position || self.has_time()
    }

    /// Adds the results of as many further units as the time allows.
    async fn examine_rest(&self, units: &[Unit], result: &mut BatchResult) -> Result<()> {
        // A batch has its stacks before its runs, and they are examined in two passes. A run's documents repeat what
        // has leaked into its stacks, so the second pass needs the results of the first.
        let stack_count = units.iter().take_while(|unit| matches!(unit.owner, Owner::Stack(_))).count();

        for end_of_pass in [stack_count, units.len()] {
            let stack_verdicts = StackVerdicts::from_examined(&result.examined);
            let positions: Vec<usize> = (0..end_of_pass).filter(|position| !result.has(*position)).collect();

            let positions_to_begin = positions.iter().take_while(|position| self.may_begin(**position));
            let searches = positions_to_begin
                .map(|&position| self.examine_unit(position, &units[position], &stack_verdicts));
            let outcomes = concurrently(UNITS_AT_ONCE, searches).await;

            let mut errors = Vec::new();
            // The units that were not begun are the last ones, and have no outcome. `zip` leaves them out.
            for (position, outcome) in positions.into_iter().zip(outcomes) {
                match outcome {
                    Ok(Some(examined)) => result.add(position, examined),
                    // The time has run out, and the next invocation continues with this unit.
                    Ok(None) => {}
                    Err(error) => errors.push(error),
                }
            }

            // `result.examined` has the results only up to the first gap. If a unit is missing because the time has run
            // out, `errors` may be empty. This then returns `Ok`, and the response is `more`.
            let is_pass_complete = result.examined.len() >= end_of_pass;
            if !is_pass_complete {
                return Error::first(errors);
            }
        }
        Ok(())
    }

    /// Examines the unit at a position in the batch. Returns `None` if the time has run out. An error becomes a part of
    /// the unit's result, because the other units are examined all the same (requirement S12).
    ///
    /// Fails only with `EarlierInvocationAlive`. Then Step Functions repeats the call, and the unit is examined
    /// again.
    async fn examine_unit(
        &self,
        position: usize,
        unit: &Unit,
        stack_verdicts: &StackVerdicts,
    ) -> Result<Option<Examined>> {
        let kilobytes = u32::try_from(Division::new(unit).bytes_at_once() / 1000).unwrap_or(u32::MAX);
        // A unit above the limit would wait for ever. It takes all permits instead, and so is examined alone.
        let _memory_permits = self.memory.acquire_many(kilobytes.clamp(1, KILOBYTES_AT_ONCE)).await;
        // The wait for memory may have used up the time.
        if !self.may_begin(position) {
            return Ok(None);
        }

        let part = format!("{}-{position}", self.batch);
        let mut search = Box::new(UnitSearch::new(self, unit, part, stack_verdicts));
        match Box::pin(search.run()).await {
            Ok(Status::Finished) => Ok(Some(search.into_result())),
            Ok(Status::OutOfTime) => Ok(None),
            Err(error) if error.code() == Code::EarlierInvocationAlive => Err(error),
            Err(error) => Ok(Some(search.into_result().failed(&error))),
        }
    }
}
