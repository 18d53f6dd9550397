//! Looks for the stacks that use what a run removes or changes, and refuses the run if a stack outside of it would lose
//! something. This is the last stage of a handshake: `scan` sends the queries, and `judge_scans` evaluates the replies.

use std::collections::BTreeMap;

use super::{ExportLoss, Handshake, HandshakeResult, StackIntent, State};
use crate::error::Result;
use crate::name::{ExportName, RecordKey};
use crate::protocol::step::{Effect, Next, Reply, all, out_of_step};
use crate::references::dependents::Dependents;
use crate::references::export_state::root_stack_of;
use crate::references::exports::{Why, Withdrawal};
use crate::references::scan::{self, Consumer, Scan, refuse_destroy};
use crate::timestamp::Timestamp;

/// A query about one stack of the run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct StackQuery {
    /// The position of the stack in `Handshake::intents`.
    position: usize,
    query: Query,
}

/// What a scan of the other stacks looks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Query {
    /// The consumers of any export, because the stack is destroyed.
    All,
    /// The consumers of the exports that are lost.
    Lost,
    /// The consumers of the exports that get another value.
    Changed,
    /// The stacks that use a deleted resource or an old value, even without importing it directly.
    Dependents,
}

impl Handshake {
    /// Looks for the consumers of what the stacks take away or change.
    pub(super) fn scan(self, now: Timestamp) -> Next<Self> {
        let mut queries = Vec::new();
        let mut effects = Vec::new();

        for (position, intent) in self.intents.iter().enumerate() {
            for (query, effect) in intent.queries() {
                queries.push(StackQuery { position, query });
                effects.push(effect);
            }
        }

        self.enter_state(State::Scanning(queries), effects, now)
    }

    /// Refuses the run if a stack outside of it would lose something. Otherwise returns the result for each stack.
    pub(super) fn judge_scans(
        &self,
        queries: &[StackQuery],
        replies: Vec<Reply>,
    ) -> Result<Vec<HandshakeResult>> {
        let mut results = vec![HandshakeResult::default(); self.intents.len()];
        let mut scans_of_destroyed: BTreeMap<RecordKey, Scan> = BTreeMap::new();
        let mut dependents_by_stack: Vec<(&RecordKey, Dependents)> = Vec::new();

        for (StackQuery { position, query }, reply) in queries.iter().zip(all(replies)?) {
            let (Some(intent), Some(result)) = (self.intents.get(*position), results.get_mut(*position))
            else {
                return Err(out_of_step());
            };

            let consumer_scan = match reply {
                Reply::Scanned(consumer_scan) => consumer_scan,
                Reply::Dependents(mut dependents) => {
                    self.move_run_dependents_to_result(&mut dependents, result);
                    dependents_by_stack.push((&intent.key, dependents));
                    continue;
                }
                _ => return Err(out_of_step()),
            };

            match (query, &intent.export_loss) {
                (Query::Lost, ExportLoss::Some { lost, .. }) => {
                    result.warnings.extend(consumer_scan.warning(&intent.key));
                    self.refuse_lost_exports(&intent.key, lost, consumer_scan)?;
                }
                (Query::Changed, _) => result.warnings.extend(self.changed_value_warnings(consumer_scan)),
                // This is `Query::All`, the scan for a stack that is destroyed.
                _ => {
                    result.warnings.extend(consumer_scan.warning(&intent.key));
                    let outside_run = consumer_scan.without(|consumer| self.is_in_run(consumer));
                    scans_of_destroyed.insert(intent.key.clone(), outside_run);
                }
            }
        }

        // These refusals come after the loop, so that one error can cover several stacks.
        refuse_destroy(&scans_of_destroyed)?;
        let refusals =
            dependents_by_stack.iter().filter_map(|(key, dependents)| dependents.refuse(key).err());
        scan::combine_errors(refusals.collect())?;
        Ok(results)
    }

    /// Takes the stacks of the run out of `dependents`, because only a stack outside of the run can block a delete.
    /// Stores in `result` the exports through which the stacks of the run use a deleted resource, and the untraced
    /// values.
    fn move_run_dependents_to_result(&self, dependents: &mut Dependents, result: &mut HandshakeResult) {
        let in_run = dependents.take(|dependent| self.is_in_run(&dependent.consumer));
        result.exports_of_replaced = in_run.into_iter().map(|dependent| dependent.consumer.export).collect();
        result.untraced = Some(dependents.untraced.iter().cloned().collect());
    }

    /// Returns a warning for each consumer outside of the run, which keeps the old value of a changed export.
    fn changed_value_warnings(&self, consumer_scan: Scan) -> Vec<String> {
        let outside_run = consumer_scan.without(|consumer| self.is_in_run(consumer));
        let mut warnings = Vec::new();
        for Consumer { export, key, .. } in &outside_run.consumers {
            warnings.push(format!(
                "the value of export `{export}` changes. {key} imports it, and keeps the \
                 old value until you deploy that stack again; deploy it afterwards to give \
                 it the new value"
            ));
        }
        warnings
    }

    /// Refuses the run if a consumer loses an export.
    ///
    /// A consumer outside of the run always blocks the run. A consumer in the run blocks it only if the template no
    /// longer exports the name (`Why::NotExported`). If the name only moves to a nested stack, for example, that
    /// consumer can still import it.
    ///
    /// The plan of the run may also keep a removed export until the clean-up, for a consumer that is deployed later.
    /// Such a *held* export is not in `lost`.
    fn refuse_lost_exports(&self, key: &RecordKey, lost: &[Withdrawal], consumer_scan: Scan) -> Result<()> {
        let is_blocking =
            |consumer: &Consumer| !self.is_in_run(consumer) || is_no_longer_exported(&consumer.export, lost);
        let blocking = consumer_scan.without(|consumer| !is_blocking(consumer));
        scan::refuse(key, &blocking, scan::Intent::Withdraw(lost))
    }

    /// Whether the consumer is one of the stacks of this run.
    fn is_in_run(&self, consumer: &Consumer) -> bool {
        self.run_stacks.contains(&root_stack_of(&consumer.key))
    }
}

impl StackIntent {
    /// Whether the stack is deployed, and one of its exports is lost or gets another value.
    fn changes_exports(&self) -> bool {
        match &self.export_loss {
            ExportLoss::All | ExportLoss::Nothing => false,
            ExportLoss::Some { lost, changed } => !lost.is_empty() || !changed.is_empty(),
        }
    }

    /// Returns the queries that find the affected stacks, each with the effect that answers it.
    fn queries(&self) -> Vec<(Query, Effect)> {
        let mut queries = Vec::new();
        match &self.export_loss {
            ExportLoss::All => {
                let any_export = None;
                queries.push((Query::All, Effect::Scan { producer: self.key.clone(), exports: any_export }));
            }
            ExportLoss::Nothing => {}
            ExportLoss::Some { lost, changed } => {
                if !lost.is_empty() {
                    // An export that only refers to a deleted resource (`Why::RefersTo`), such as the ARN of a replaced
                    // queue, can still be imported after the deploy. Only the stacks that use the old queue are
                    // affected, and `Query::Dependents` finds them.
                    let affecting_all = lost.iter().filter(|withdrawal| withdrawal.affects_all_importers());
                    let names = affecting_all.map(|withdrawal| withdrawal.name.clone()).collect();
                    queries.push((Query::Lost, self.scan_for(names)));
                }
                if !changed.is_empty() {
                    queries.push((Query::Changed, self.scan_for(changed.clone())));
                }
            }
        }

        // A stack may also use a resource without importing from this stack. For example, `Api` exports a table ARN
        // that it has imported from this stack, and `Web` imports the ARN from `Api`.
        if self.changes_exports() || !self.deleted.is_empty() {
            let find =
                Effect::FindDependents { producer: self.key.clone(), deleted: self.deleted.clone().into() };
            queries.push((Query::Dependents, find));
        }
        queries
    }

    fn scan_for(&self, exports: Vec<ExportName>) -> Effect {
        Effect::Scan { producer: self.key.clone(), exports: Some(exports) }
    }
}

/// Whether the name is removed. For the other reasons (`Moves`, `RefersTo` and `Changes`), it can still be imported.
fn is_no_longer_exported(name: &ExportName, lost: &[Withdrawal]) -> bool {
    lost.iter().any(|withdrawal| withdrawal.name == name && withdrawal.why == Why::NotExported)
}
