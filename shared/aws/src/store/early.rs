//! Reads the documents that a new stack needs in order to [start early](cdkd_core::run::early).
//!
//! Such a stack creates some of its resources while the stacks that it depends on, its *producers*, are still being
//! deployed. It works in rounds. Before each round, it reads whether each producer has ended, and which values the
//! producer can already offer.

use std::collections::BTreeSet;

use cdkd_core::Result;
use cdkd_core::lifecycle::Pending;
use cdkd_core::name::RecordKey;
use cdkd_core::run::StackRef;
use cdkd_core::run::documents::early_start::EarlyStart;
use cdkd_core::run::early::{EarlyPlan, EarlyValues, ProducerStatus, Producers};
use cdkd_core::run::queue::turn::{Phase, Signal};

use super::run::RunDocuments;
use crate::tasks::{UNLIMITED, try_concurrently};

impl RunDocuments<'_> {
    /// Updates the status of each producer in `keys`, unless that producer is already known to have succeeded.
    pub fn update_producers<'f>(
        &'f self,
        producers: &'f mut Producers,
        keys: &'f BTreeSet<RecordKey>,
        start: &'f EarlyStart,
    ) -> Pending<'f, Result<()>> {
        Box::pin(async move {
            let keys: Vec<_> = keys.iter().filter(|key| !producers.has_succeeded(key)).collect();
            let reads = keys.iter().map(|key| self.producer_status(key, start.needs_values_of(key)));
            let statuses = try_concurrently(UNLIMITED, reads).await?;
            producers.0.extend(keys.into_iter().cloned().zip(statuses));
            Ok(())
        })
    }

    /// Reads the signal that a producer writes when its deploy ends. Without a signal, the producer is still pending.
    /// The status then has the values that it offers, which are read only if `needs_values` is true.
    async fn producer_status(&self, key: &RecordKey, needs_values: bool) -> Result<ProducerStatus> {
        let signal_name = Phase::Deploy.name::<Signal>();
        let read_signal = self.read_own_named::<Signal>(key, &signal_name);
        let read_values =
            async { if needs_values { self.read_own_for_stack::<EarlyValues>(key).await } else { Ok(None) } };
        let (signal, offered) = futures::try_join!(read_signal, read_values)?;

        Ok(match signal {
            Some(signal) if signal.succeeded => ProducerStatus::Succeeded,
            Some(_) => ProducerStatus::Failed,
            None => {
                let values = offered.map_or_default(|offered| offered.values);
                ProducerStatus::Pending(Box::new(values))
            }
        })
    }

    /// Reads the plan of a stack's latest round.
    pub async fn early_plan(&self, stack: &StackRef) -> Result<EarlyPlan> {
        let latest_round = EarlyPlan::count(stack).saturating_sub(1);
        self.read_named(stack, &EarlyPlan::name(latest_round)).await
    }

    /// Whether a stack has begun its first round.
    pub async fn has_started_early(&self, key: &RecordKey) -> Result<bool> {
        Ok(self.read_own_named::<EarlyPlan>(key, &EarlyPlan::name(0)).await?.is_some())
    }
}
