//! Carries out the requests of a run's machines. One of the safeguards may be switched off.

use cdkd_core::name::RecordKey;
use cdkd_core::protocol::journal::Entry;
use cdkd_core::protocol::step::{Draft, Effect, Reply, Seen};
use cdkd_core::provider::{Progress, Refused, Status};
use cdkd_core::references::export_state::check_name_conflicts;
use cdkd_core::references::extract::RecordReferences;
use cdkd_core::references::{dependents, scan};
use cdkd_core::state::lock::Liveness;
use cdkd_core::{Code, Error};

use super::{Run, Step};
use crate::safeguards::Safeguard;
use crate::world::World;

impl Run {
    /// Carries out an effect. Returns `None` while it needs further requests.
    pub(super) fn carry_out(
        &mut self,
        world: &mut World,
        effect: Effect,
        switched: Option<Safeguard>,
    ) -> Option<Reply> {
        let off = |safeguard: Safeguard| switched == Some(safeguard);
        match &effect {
            Effect::ReadLock(key) if off(Safeguard::ForeignLock) && *key != *self.key() => {
                return Some(Reply::Lock(None));
            }
            Effect::WriteJournal { number, .. } if off(Safeguard::JournalOnce) => {
                world.journals.entry(self.key().clone()).or_default().remove(number);
            }
            Effect::Wait { .. } if off(Safeguard::Waiting) => return Some(Reply::Done),
            Effect::AskExecution(_) if off(Safeguard::Locked) => {
                return Some(Reply::Execution(Liveness::Ended));
            }
            _ => {}
        }
        let own = self.key().clone();
        if let Some(mut reply) = world.documents(&own, &effect) {
            let lost = std::mem::take(&mut self.memory.lost) && !off(Safeguard::OwnWrite);
            if lost && matches!(reply, Reply::ConditionFailed) && world.is_there(&own, &effect) {
                reply = Reply::Written;
            }
            if let (Effect::WriteJournal { number, entries }, Reply::Written) = (&effect, &reply)
                && let [Entry::Fence { deadline, .. } | Entry::Renewal { deadline, .. }] = entries.as_slice()
            {
                self.memory.next = number + 1;
                // An invocation that waits for others does nothing that anybody would have to wait for.
                self.memory.until = Some(deadline.as_millis()).filter(|until| *until > world.now);
            }
            return Some(reply);
        }
        Some(match effect {
            Effect::Pause { .. } | Effect::WaitForTurn { .. } | Effect::Warn { .. } => Reply::Done,
            Effect::ReadRecords(journal) => {
                self.memory.found = *journal;
                self.load(world);
                if self.step() == Some(Step::TakeOver) {
                    self.begun();
                }
                Reply::Done
            }
            Effect::RewriteRecords => {
                let all = switched != Some(Safeguard::Rewritten);
                return written(self.write(world, all, switched), || Reply::Done);
            }
            Effect::Save { draft: Draft::Intent, .. } => {
                if self.memory.writes.is_none() {
                    if let Some(begun) = self.begin_nested(world, switched) {
                        return begun.err().map(Reply::Failed);
                    }
                    self.write_intent(switched);
                }
                let withdrawing =
                    self.records().all_records().any(|(_, record)| !record.withdrawing().is_empty());
                let saved = Reply::Saved { changed: true, withdrawing };
                return written(self.write(world, false, switched), || saved);
            }
            Effect::Save { draft: Draft::BeforeIntent, .. } => {
                if self.memory.writes.is_none() {
                    if let Some(left) = self.roll_back_nested(world, switched) {
                        return left.err().map(Reply::Failed);
                    }
                    self.roll_back();
                }
                let saved = Reply::Saved { changed: true, withdrawing: false };
                return written(self.write(world, false, switched), || saved);
            }
            Effect::ReadRecord { key, unless } => Reply::Record(match world.records.get(&key) {
                _ if off(Safeguard::SecondLook) => Seen::NotModified,
                None => Seen::Gone,
                Some(record) if off(Safeguard::ValueCompared) && !record.importable().is_empty() => {
                    Seen::NotModified
                }
                Some(record) if Some(record.etag()) == unless => Seen::NotModified,
                Some(record) => Seen::Now(Box::new((**record).clone())),
            }),
            Effect::CheckOwners { own, names, dropped } => {
                if off(Safeguard::OwnersLooked) {
                    return Some(Reply::Done);
                }
                let extracts: Vec<_> = world
                    .records
                    .iter()
                    .map(|(key, record)| (key, RecordReferences::from_record(record)))
                    .collect();
                let records = extracts.iter().map(|(key, extract)| (*key, extract));
                check_name_conflicts(&own, &names, &dropped, records)
                    .map_or_else(Reply::Failed, |()| Reply::Done)
            }
            Effect::Scan { producer, exports } => {
                let records = self.scan(world, off(Safeguard::Scan))?;
                let found = scan::consumers(
                    &producer,
                    exports.as_deref(),
                    records.iter().map(|(key, extract)| (key, Ok(extract))),
                );
                found.map_or_else(Reply::Failed, Reply::Scanned)
            }
            Effect::FindDependents { producer, deleted } => {
                let records = self.scan(world, off(Safeguard::Scan))?;
                let found = dependents::find(
                    &producer,
                    &deleted,
                    records.iter().map(|(key, extract)| (key, Ok(extract))),
                );
                found.map_or_else(Reply::Failed, Reply::Dependents)
            }
            Effect::Number => {
                self.memory.intents += 1;
                Reply::Number(self.memory.intents)
            }
            // The request has the same client token, so Cloud Control gives the same response.
            Effect::Send(_) if std::mem::take(&mut self.memory.lost) => self.memory.first.take()?,
            Effect::Send(_) if self.template().refused => Reply::ProviderResult(Err(Box::new(refused()))),
            Effect::Send(intent) => {
                let anew = format!("{}{}", self.invocations, intent.client_token);
                let token = if off(Safeguard::SameToken) { &anew } else { &intent.client_token };
                let (path, logical_id) = intent.address.parts();
                let stack = &path.record_key(&own);
                let made = world.call(
                    stack,
                    &logical_id,
                    intent.operation,
                    token,
                    intent.identifier.as_deref(),
                    &intent.body,
                );
                Reply::ProviderResult(match made {
                    Some(identifier) => Ok(success(Some(identifier))),
                    None => Err(Box::new(not_found())),
                })
            }
            Effect::Poll { .. } => Reply::ProviderResult(Ok(success(None))),
            Effect::FindDelete { identifier, .. } => {
                let gone = world.gone.contains(&identifier);
                Reply::FoundDelete(Ok(gone.then(|| success(Some(identifier.into())))))
            }
            Effect::ReadModel { identifier, .. } => Reply::Model(Ok(world.model(&identifier))),
            // No create fails in this model.
            Effect::Discard(_) => Reply::Discarded(false),
            // The requests about the journal are carried out above, and a separate machine carries out `Append`.
            other => panic!("not of this world: {other:?}"),
        })
    }

    /// Scans one record at a time, so a change in between is seen or missed, as in S3.
    fn scan(&mut self, world: &World, off: bool) -> Option<Vec<(RecordKey, RecordReferences)>> {
        let Some((listed, read)) = &mut self.memory.scan else {
            self.memory.scan = Some((world.records.keys().cloned().collect(), Vec::new()));
            return None;
        };
        if let Some(key) = listed.pop() {
            read.extend(world.records.get(&key).map(|record| (key, RecordReferences::from_record(record))));
            return None;
        }
        let records: Vec<_> = if off { Vec::new() } else { std::mem::take(read) };
        self.memory.scan = None;
        Some(records)
    }
}

/// Returns the response to a save after its last write, and `None` before that.
fn written(wrote: cdkd_core::Result<bool>, saved: impl FnOnce() -> Reply) -> Option<Reply> {
    match wrote {
        Ok(true) => Some(saved()),
        Ok(false) => None,
        Err(error) => Some(Reply::Failed(error)),
    }
}

fn success(identifier: Option<String>) -> Progress {
    Progress {
        request_token: "t".into(),
        status: Status::Success,
        identifier: identifier.map(Into::into),
        model: None,
        retry_after: None,
    }
}

/// Returns the error with which AWS refuses an invalid call.
fn refused() -> Refused {
    Refused {
        code: "InvalidRequest".into(),
        message: "it is not valid".into(),
        throttled: false,
        unknown: false,
        error: Error::new(Code::ProvisioningFailed, "it is not valid"),
    }
}

fn not_found() -> Refused {
    Refused {
        code: "ResourceNotFoundException".into(),
        message: "it is not there".into(),
        throttled: false,
        unknown: false,
        error: Error::new(Code::ProvisioningFailed, "it is not there"),
    }
}
