//! Withdraws exports in the middle of a deploy. To *withdraw* an export is to mark it as going away in the stack's
//! state record, and then to check that no other stack still uses it. This exchange is called the *handshake*.
//!
//! Two kinds of exports are withdrawn this late: those that name a resource which turns out to need replacement, and
//! *held* exports, which stayed until their consumers in the same run were deployed. See
//! [`cdkd_core::run::steps::clean_up`].

use std::cell::RefCell;
use std::time::Duration;

use cdkd_aws::references::CatalogEffects;
use cdkd_aws::store::protocol::{EffectHandler, drive};
use cdkd_aws::store::stack::{Session, StackRecordStore};
use cdkd_core::Result;
use cdkd_core::lifecycle::Pending;
use cdkd_core::name::{ExportName, RecordKey};
use cdkd_core::protocol::handshake::{Handshake, StackIntent};
use cdkd_core::protocol::step::{Draft, Effect, Reply};
use cdkd_core::references::export_state::DroppedExports;
use cdkd_core::run::StackRef;
use cdkd_core::run::steps::clean_up::{self, HeldExportsWithdrawn, republish_held, withdraw_held};
use cdkd_core::stack_plan::Step;
use cdkd_core::state::Record;
use tokio::sync::Mutex;

/// Changes the exports of the stack on which an invocation works. The module `proxy` adds the methods for the proxy stack.
pub(crate) struct Exports<'a> {
    pub session: &'a Session,
    /// The current record in memory, which the engine changes. This is the one to read and to change.
    pub record: &'a RefCell<Record>,
    /// The store that writes the records of the stack and its nested stacks to S3. It has its own copy of the record,
    /// which lags behind, so `record` has to be copied into it before each save.
    pub records: Mutex<StackRecordStore>,
    /// The time that is kept free at the end of the invocation.
    pub margin: Duration,
}

impl Exports<'_> {
    /// Withdraws the held exports, unless an earlier invocation has done so. Every invocation of the clean-up calls
    /// this. The handshake must not be repeated: if it were refused, it would publish the exports again, although their
    /// resources may be deleted by then.
    pub async fn withdraw_held(&self, stack: &StackRef, held_exports: &[ExportName]) -> Result<()> {
        let Session { invocation, run, key, .. } = self.session;
        let documents = invocation.runs.documents(run);
        if held_exports.is_empty()
            || documents.read_own_for_stack::<HeldExportsWithdrawn>(key).await?.is_some()
        {
            return Ok(());
        }
        self.withdraw(held_exports, clean_up::withdrawal_of_held(key, held_exports), Vec::new()).await?;
        // This document tells later invocations that the held exports have been withdrawn.
        documents.write_of(stack, &HeldExportsWithdrawn { execution: run.execution.clone() }).await.map(drop)
    }

    /// Withdraws the exports that name the resource which `step` replaces. Fails while a stack outside the run uses
    /// that resource. Then removes the exports from the proxy stack.
    pub async fn withdraw_replaced(&self, step: &Step, other_stacks_of_run: &[RecordKey]) -> Result<()> {
        let key = &self.session.key;
        let stacks_of_run = other_stacks_of_run.iter().chain([key]).cloned().collect();
        let intent = clean_up::withdrawal_of_replaced(key, step, &self.record.borrow());
        self.withdraw(&step.exports, intent, stacks_of_run).await?;
        Box::pin(self.remove_from_proxy(&step.exports)).await
    }

    /// Runs the handshake that withdraws the exports `names`. Imports by `stacks_of_run` do not make it fail.
    async fn withdraw(
        &self,
        names: &[ExportName],
        intent: StackIntent,
        stacks_of_run: Vec<RecordKey>,
    ) -> Result<()> {
        let mut record_store = self.records.lock().await;
        let effect_handler = WithdrawalEffects {
            record: self.record,
            names,
            record_store: Mutex::new(&mut record_store),
            other_effects: CatalogEffects::new(&self.session.invocation),
        };
        let handshake = Handshake::new(vec![intent], stacks_of_run, DroppedExports::new());
        drive(&effect_handler, handshake).await.map(drop)
    }
}

/// Does the reads and writes that the core's handshake asks for. It handles this stack's records itself, and passes the
/// rest to `other_effects`.
struct WithdrawalEffects<'a> {
    record: &'a RefCell<Record>,
    /// The exports that are being withdrawn.
    names: &'a [ExportName],
    record_store: Mutex<&'a mut StackRecordStore>,
    other_effects: CatalogEffects<'a>,
}

impl EffectHandler for WithdrawalEffects<'_> {
    fn carry_out(&self, effect: Effect) -> Pending<'_, Result<Reply>> {
        Box::pin(async move {
            match effect {
                Effect::Save { draft, .. } => self.save(draft).await,
                Effect::Index(_) => {
                    self.record_store.lock().await.update_export_index().await;
                    Ok(Reply::Done)
                }
                other_effect => self.other_effects.carry_out(other_effect).await,
            }
        })
    }
}

impl WithdrawalEffects<'_> {
    /// Saves the record with the exports withdrawn, or published again.
    async fn save(&self, draft: Draft) -> Result<Reply> {
        let mut record_store = self.record_store.lock().await;
        record_store.record = self.record.borrow().clone();

        // The handshake saves `Intent` first, which marks the exports as going away. If another stack still uses one,
        // it then saves `BeforeIntent`, which publishes them again. Despite their names, both functions also serve the exports
        // of a replaced resource.
        match draft {
            Draft::Intent => withdraw_held(&mut record_store, self.names),
            Draft::BeforeIntent => republish_held(&mut record_store, self.names),
        }
        *self.record.borrow_mut() = record_store.record.clone();
        let changed = record_store.save().await?;
        Ok(Reply::Saved { changed, withdrawing: draft == Draft::Intent })
    }
}
