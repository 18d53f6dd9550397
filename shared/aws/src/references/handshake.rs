//! Reads other stacks for the handshake between runs. Start with `CatalogEffects`.

use cdkd_core::Result;
use cdkd_core::lifecycle::Pending;
use cdkd_core::protocol::step::{Effect, Reply};

use super::View;
use crate::Invocation;
use crate::store::protocol::{EffectHandler, LockAndJournal, unknown};

/// Carries out the reads of other stacks that the [handshake](cdkd_core::protocol::handshake) asks for.
///
/// In the handshake, a run first writes its *intent* into its own record: what it will import, export and withdraw. It
/// then reads the other records, to see whether another run intends the opposite. Records that were cached before the
/// write would not show that, so these reads use a fresh [`View`].
pub struct CatalogEffects<'a> {
    view: View<'a>,
    /// Makes scans run one after the other. They need the same records, and so each record is read only once.
    scan_mutex: tokio::sync::Mutex<()>,
}

impl<'a> CatalogEffects<'a> {
    pub fn new(invocation: &'a Invocation) -> Self {
        Self { view: View::new(invocation), scan_mutex: tokio::sync::Mutex::default() }
    }
}

impl EffectHandler for CatalogEffects<'_> {
    fn carry_out(&self, effect: Effect) -> Pending<'_, Result<Reply>> {
        Box::pin(async move {
            let invocation = self.view.invocation;
            Ok(match effect {
                Effect::ReadLock(ref key) => {
                    let object_key = key.lock(&invocation.settings.prefix);
                    // Most stacks are not locked, which only a listing can say for certain (requirement L17).
                    if !invocation.aws.store.is_listed(&invocation.settings.state_bucket, &object_key).await?
                    {
                        return Ok(Reply::Lock(None));
                    }
                    return LockAndJournal { invocation, key }.carry_out(effect.clone()).await;
                }
                Effect::ReadRecord { key, unless } => {
                    Reply::Record(invocation.state.other_records().read_if_changed(&key, unless).await?)
                }
                Effect::CheckOwners { own, names, dropped } => {
                    let _guard = self.scan_mutex.lock().await;
                    self.view.check_claims(&own, &names, &dropped).await?;
                    Reply::Done
                }
                Effect::Scan { producer, exports } => {
                    let _guard = self.scan_mutex.lock().await;
                    Reply::Scanned(self.view.consumers(&producer, exports.as_deref()).await?)
                }
                Effect::FindDependents { producer, deleted } => {
                    let _guard = self.scan_mutex.lock().await;
                    Reply::Dependents(self.view.dependents(&producer, &deleted).await?)
                }
                other => return Err(unknown(&other)),
            })
        })
    }
}
