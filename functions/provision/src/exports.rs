//! Withdraws exports in the middle of a deploy. To *withdraw* an export is to mark it as going away in the stack's
//! state record, and then to check that no other stack still uses it. This exchange is called the *handshake*.
//!
//! Two kinds of exports are withdrawn this late (see [`cdkd_core::run::steps::clean_up`]):
//!
//! - An export names a resource that turns out to need replacement. For example, the export has the ARN of a queue,
//!   and only the apply finds out that the queue's name changes.
//! - An export is *held*. For example, one run removes an export from `Network`, and its import from `App`. The export
//!   stays until `App` is deployed, and is withdrawn in the clean-up of `Network`.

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

/// Changes the exports of the stack on which an invocation works. The module `proxy` adds the methods for the proxy
/// stack.
pub(crate) struct Exports<'a> {
    pub session: &'a Session,
    /// The current record in memory. The engine changes it as resources change, so all reads and changes go here.
    pub record: &'a RefCell<Record>,
    /// The store that writes the records of the stack and its nested stacks to S3. Its own copy of the record does not
    /// get the engine's changes, so `record` has to be copied into the store before each save. Steps run concurrently,
    /// and the mutex lets only one of them save at a time.
    pub record_store: Mutex<StackRecordStore>,
    /// The time that is kept free at the end of the invocation.
    pub margin: Duration,
}

impl Exports<'_> {
    /// Withdraws the held exports, unless an earlier invocation has done so.
    ///
    /// Every invocation of the clean-up calls this, but the handshake must not be repeated. A refused handshake
    /// publishes the exports again, and an earlier invocation may already have deleted their resources.
    pub async fn withdraw_held(&self, stack: &StackRef, held_exports: &[ExportName]) -> Result<()> {
        let Session { invocation, run, key, .. } = self.session;
        let documents = invocation.runs.documents(run);
        if held_exports.is_empty()
            || documents.read_own_for_stack::<HeldExportsWithdrawn>(key).await?.is_some()
        {
            return Ok(());
        }

        // The consumers in this run have had their deploy. If a consumer still imports a held export, it needs the
        // export just as a stack outside the run would.
        let no_exempt_stacks = Vec::new();
        self.withdraw(held_exports, clean_up::withdrawal_of_held(key, held_exports), no_exempt_stacks)
            .await?;
        // This document tells later invocations that the held exports have been withdrawn.
        documents.write_of(stack, &HeldExportsWithdrawn { execution: run.execution.clone() }).await.map(drop)
    }

    /// Withdraws the exports that name the resource which `step` replaces. Fails while a stack outside the run uses
    /// that resource. Then removes the exports from the proxy stack.
    pub async fn withdraw_replaced(&self, step: &Step, other_stacks_of_run: &[RecordKey]) -> Result<()> {
        let key = &self.session.key;
        // The stacks of this run may go on importing the exports, because they get the new values.
        let stacks_of_run = other_stacks_of_run.iter().chain([key]).cloned().collect();
        let intent = clean_up::withdrawal_of_replaced(key, step, &self.record.borrow());
        self.withdraw(&step.exports, intent, stacks_of_run).await?;
        Box::pin(self.remove_from_proxy(&step.exports)).await
    }

    /// Runs the handshake that withdraws the exports `names`. It fails if a stack still uses one of these exports,
    /// unless that stack is among the `exempt_stacks`.
    async fn withdraw(
        &self,
        names: &[ExportName],
        intent: StackIntent,
        exempt_stacks: Vec<RecordKey>,
    ) -> Result<()> {
        let mut record_store = self.record_store.lock().await;
        let effect_handler = WithdrawalEffects {
            record: self.record,
            names,
            record_store: Mutex::new(&mut record_store),
            other_effects: CatalogEffects::new(&self.session.invocation),
        };
        // Dropped exports matter only to a stack that claims export names, and a withdrawal claims no name.
        let no_dropped_exports = DroppedExports::new();
        let handshake = Handshake::new(vec![intent], exempt_stacks, no_dropped_exports);
        drive(&effect_handler, handshake).await.map(drop)
    }
}

/// Does the reads and writes that the core's handshake asks for. It handles this stack's records itself, and passes the
/// rest to `other_effects`.
struct WithdrawalEffects<'a> {
    record: &'a RefCell<Record>,
    /// The exports that are being withdrawn.
    names: &'a [ExportName],
    /// `Exports::withdraw` keeps the store locked for the whole handshake. This second mutex only lets `carry_out`
    /// change the store through `&self`.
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

        // The handshake saves `Intent` first, which marks the exports as going away. If another stack still uses one of
        // the exports, the handshake then saves `BeforeIntent`, which publishes them again. Held exports and the
        // exports of a replaced resource are marked in the same way.
        match draft {
            Draft::Intent => withdraw_held(&mut record_store, self.names),
            Draft::BeforeIntent => republish_held(&mut record_store, self.names),
        }
        *self.record.borrow_mut() = record_store.record.clone();
        let changed = record_store.save().await?;
        Ok(Reply::Saved { changed, withdrawing: draft == Draft::Intent })
    }
}
