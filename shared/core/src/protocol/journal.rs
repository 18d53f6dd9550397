//! The write-ahead journal of a stack. It lets the next invocation continue where a function has died.
//!
//! The journal consists of the objects `cdkd-journal/{prefix}/{stack}/{region}/{number}`. Their numbers begin
//! with 0 and have no gaps. Each is created with `If-None-Match: *`, so of two concurrent writers, one fails and stops before its
//! next call. An object holds several [`Entry`]s.
//!
//! A call to AWS leaves up to three entries: its *intent* before it is sent, its request token once AWS has accepted
//! it, and its *outcome*. A call without an outcome is *open*. If a function dies right after it has sent the create of
//! a queue, for example, the next invocation finds an intent without an outcome, and `next_recovery_step` tells it to
//! send the same request again.
//!
//! A *fence* is an entry that says until when an invocation may work on the stack. A commit removes the journal, and so
//! does an abort if no call is open. This module only defines and interprets the entries. The machines in
//! `protocol::fence` read and append the objects.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::address::{ResourceAddress, StackPath};
use crate::digest::Digest;
use crate::direct_calls::Operation;
use crate::error::Result;
use crate::format::{self, Format};
use crate::name::PhysicalId;
use crate::provider::{Intent, Open};
use crate::schema;
use crate::state::{Change, Record, tree};
use crate::timestamp::Timestamp;

/// How a call ended.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Outcome {
    /// The call failed or was never sent.
    Failed { code: String, message: String },
    /// The call succeeded, and the resource has this identifier now.
    #[serde(untagged)]
    Done { identifier: PhysicalId },
}

/// Returns the paths of the nested stacks in the record, either before or after the journal's changes are applied.
pub fn nested_paths(record: &Record, changes: &[Change]) -> BTreeSet<StackPath> {
    let mut after = record.clone();
    for change in changes {
        change.apply(&mut after);
    }
    tree::paths(record).into_iter().chain(tree::paths(&after)).collect()
}

/// Returns the logical ids that the changes of a journal have removed and that the record no longer has.
///
/// The caller uses these ids to find the records of deleted nested stacks. Such a record still exists if a run has died
/// after it wrote the parent's record, and before it deleted the nested stack's record.
pub fn removed_addresses<'c>(record: &Record, changes: &'c [Change]) -> BTreeSet<&'c ResourceAddress> {
    let mut removed = BTreeSet::new();
    for change in changes {
        if let Change::Remove { address } = change
            && record.resource(address).is_none()
        {
            removed.insert(address);
        }
    }
    removed
}

/// An entry of the journal. In JSON, the first field of an entry names its kind, as in `{"end": "…"}`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Entry {
    /// A change of the state record.
    Change(Change),
    /// An invocation works on the stack until its `End`, or until `deadline` at the latest. `stack_id` is the
    /// `AWS::StackId`, or empty if the invocation does not know it.
    #[serde(untagged)]
    Fence {
        #[serde(rename = "fence")]
        invocation: String,
        execution: String,
        deadline: Timestamp,
        stack_id: String,
    },
    /// The invocation is still running, so its fence lasts until this `deadline`.
    #[serde(untagged)]
    Renewal {
        #[serde(rename = "renewal")]
        invocation: String,
        deadline: Timestamp,
    },
    /// The invocation has stopped working on the stack, so nobody has to wait for the deadline of its fence.
    #[serde(untagged)]
    End {
        #[serde(rename = "end")]
        invocation: String,
    },
    /// The record in S3 has every change before this entry, so earlier entries need not be read again.
    #[serde(untagged)]
    Checkpoint(Checkpoint),
    /// A call is about to be sent. `Accepted` and `Outcome` refer to it by its `id`.
    #[serde(untagged)]
    Intent(Intent),
    /// The provider has accepted the call. `identifier` is stored if it is known by then.
    #[serde(untagged)]
    Accepted {
        #[serde(rename = "accepted")]
        id: String,
        request_token: String,
        identifier: Option<PhysicalId>,
    },
    /// The call has ended, so it is no longer open.
    #[serde(untagged)]
    Outcome {
        #[serde(rename = "outcome")]
        id: String,
        #[serde(flatten)]
        outcome: Outcome,
    },
    /// The run failed with this cause and is being rolled back.
    #[serde(untagged)]
    Rollback {
        #[serde(rename = "undo")]
        execution: String,
        cause: Value,
    },
}

/// The information that is still needed from a journal once its changes are saved in the state record.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Checkpoint {
    /// How many calls were intended so far.
    #[serde(rename = "checkpoint")]
    pub intents: u64,
    pub stack_id: Option<String>,
    #[serde(rename = "undo")]
    pub run_in_rollback: Option<RunInRollback>,
    pub open: Vec<Open>,
}

/// A run that has failed and is being rolled back.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RunInRollback {
    pub execution: String,
    pub cause: Value,
}

/// One object of the journal.
#[derive(Serialize, Deserialize)]
pub(crate) struct Segment<'e> {
    entries: Cow<'e, [Entry]>,
}

impl Format for Segment<'_> {
    const VERSION: u64 = 1;
}

/// What a journal says when its entries are read in order.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Journal {
    /// The number of the next object.
    pub next_number: u64,
    /// The calls without an outcome, in order.
    pub open: Vec<Open>,
    /// The changes to be replayed onto the record, in order.
    pub changes: Vec<Change>,
    /// The fences without an end, as (invocation, deadline).
    pub fences: Vec<(String, Timestamp)>,
    /// The `AWS::StackId` in the first fence that has one. The record may not have it yet.
    pub stack_id: Option<String>,
    pub run_in_rollback: Option<RunInRollback>,
    /// How many calls were intended so far. The next client token is made from this number.
    pub intents: u64,
}

/// Whether an object of the journal has a checkpoint. If so, the objects before it need not be read.
pub fn has_checkpoint(body: &[u8]) -> bool {
    let Ok(segment) = format::read::<Segment<'_>>(body) else { return false };
    segment.entries.iter().any(|entry| matches!(entry, Entry::Checkpoint(_)))
}

/// Returns the key of an object in the folder of a journal.
pub fn key(folder: &str, number: u64) -> String {
    format!("{folder}{number:010}")
}

/// Returns the number of an object of the journal, from its key.
pub fn number(folder: &str, key: &str) -> Option<u64> {
    key.strip_prefix(folder)?.parse().ok()
}

/// Returns the content of an object with these entries.
pub fn to_bytes(entries: &[Entry]) -> Vec<u8> {
    format::write(&Segment { entries: entries.into() })
}

/// Reads the objects of a journal, in the order of their numbers.
///
/// Every journal begins with a fence, so entries before the first fence or checkpoint are the remains of an old
/// journal. Either the removal of that journal has died halfway, or a slow write has arrived after the removal. These
/// entries are ignored: their changes are in the record, and their open calls were never sent.
///
/// # Errors
/// Returns `InvalidState` or `UnsupportedStateVersion` if an entry cannot be read. Such a journal is never ignored.
pub fn read(bodies: &[(u64, Vec<u8>)]) -> Result<Journal> {
    let mut journal = Journal::default();
    let mut has_seen_fence_or_checkpoint = false;
    for (number, body) in bodies {
        let segment: Segment<'_> = format::read(body).map_err(|why| {
            why.into_error(
                &format!(
                    "object {number} of the stack's deploy journal (cdkd's log of the changes in progress)"
                ),
                "restore an earlier version of the object, which is below `cdkd-journal/` in cdkd's \
                 versioned state bucket",
            )
        })?;
        for entry in segment.entries.into_owned() {
            has_seen_fence_or_checkpoint |= matches!(entry, Entry::Fence { .. } | Entry::Checkpoint(_));
            if has_seen_fence_or_checkpoint {
                journal.apply(entry);
            }
        }
        journal.next_number = number + 1;
    }
    Ok(journal)
}

impl Journal {
    /// Returns the entry that summarizes all entries before it. The checkpoint drops the earlier changes, so its writer
    /// must have saved them in the record. It also drops the earlier fences, so its writer must have waited until no
    /// earlier invocation can be running.
    pub fn checkpoint(&self) -> Entry {
        Entry::Checkpoint(Checkpoint {
            open: self.open.clone(),
            stack_id: self.stack_id.clone(),
            run_in_rollback: self.run_in_rollback.clone(),
            intents: self.intents,
        })
    }

    /// Applies the next entry.
    pub fn apply(&mut self, entry: Entry) {
        match entry {
            Entry::Fence { invocation, deadline, stack_id, .. } => {
                // The first fence may lack the stack id, and a later fence may have it. For example, a commit removes
                // the journal and dies before it unlocks the stack. Its next try begins a new journal without knowing
                // the id. The step `begin` of the next run knows the id, and writes it into its own fence.
                if !stack_id.is_empty() {
                    self.stack_id.get_or_insert(stack_id);
                }
                self.remove_fence(&invocation);
                self.fences.push((invocation, deadline));
            }
            Entry::Renewal { invocation, deadline } => {
                if let Some((_, until)) = self.fences.iter_mut().find(|(owner, _)| *owner == invocation) {
                    *until = deadline;
                }
            }
            Entry::End { invocation } => self.remove_fence(&invocation),
            Entry::Checkpoint(checkpoint) => {
                *self = Self {
                    next_number: self.next_number,
                    open: checkpoint.open,
                    stack_id: checkpoint.stack_id,
                    run_in_rollback: checkpoint.run_in_rollback,
                    intents: checkpoint.intents,
                    ..Self::default()
                };
            }
            Entry::Intent(intent) => {
                self.intents += 1;
                self.open.push(Open { intent, request_token: None, identifier: None });
            }
            Entry::Accepted { id, request_token, identifier } => {
                if let Some(open) = self.open.iter_mut().find(|open| open.intent.id == id) {
                    open.request_token = Some(request_token);
                    if identifier.is_some() {
                        open.identifier = identifier;
                    }
                }
            }
            Entry::Outcome { id, .. } => self.open.retain(|open| open.intent.id != id),
            Entry::Change(change) => self.changes.push(change),
            Entry::Rollback { execution, cause } => {
                self.run_in_rollback = Some(RunInRollback { execution, cause });
            }
        }
    }

    fn remove_fence(&mut self, invocation: &str) {
        self.fences.retain(|(owner, _)| owner != invocation);
    }

    /// Returns the latest deadline of the invocations other than `own_invocation` that have written a fence but no
    /// `End`. That time may have passed already. `None` means that there is no such invocation.
    pub fn busy_until(&self, own_invocation: &str) -> Option<Timestamp> {
        self.fences
            .iter()
            .filter(|(invocation, _)| invocation != own_invocation)
            .map(|(_, deadline)| *deadline)
            .max()
    }
}

/// How long a call may be repeated with the same client token. Cloud Control forgets the token after
/// 36 hours, and one hour is a margin for clock skew.
pub const TOKEN_LIFE: Duration = Duration::from_hours(35);

/// What to do about a call without an outcome.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum RecoveryStep {
    /// The provider has accepted the call, so it is asked for the status.
    Poll { request_token: String },
    /// The call may or may not have arrived. It is sent again: the same body under the same token takes effect only
    /// once. For a provider without client tokens, see `is_create_by_name`.
    SendAgain,
    /// A delete may or may not have arrived. It is not sent again, because the next plan may want to keep the resource.
    /// But if the delete has arrived, cdkd has to know its outcome. So cdkd looks for the delete among the requests of
    /// Cloud Control.
    FindRequest,
    /// The client token may have expired (see `TOKEN_LIFE`), so a repeated create could make a second resource. Only
    /// the resource itself can tell what became of the call.
    Inspect,
}

/// Decides how to recover an open call (requirements P1, P10).
pub(crate) fn next_recovery_step(open: &Open, now: Timestamp) -> RecoveryStep {
    match &open.request_token {
        Some(request_token) => RecoveryStep::Poll { request_token: request_token.clone() },
        // In the remaining cases, the journal does not say whether the call has arrived.
        //
        // For a custom resource, only the handler knows the outcome, even of a delete. So the request is sent again
        // under the same id, unless the handler has answered by now.
        None if schema::is_custom(&open.intent.type_name) => RecoveryStep::SendAgain,
        None if open.intent.operation == Operation::Delete => RecoveryStep::FindRequest,
        None if now.since(open.intent.at) < TOKEN_LIFE => RecoveryStep::SendAgain,
        None if is_create_by_name(&open.intent) => RecoveryStep::SendAgain,
        None => RecoveryStep::Inspect,
    }
}

/// Whether the call is a create that can be repeated at any age. This holds if it goes to the service's own API, and
/// the resource has a name. For example, SQS takes no client token, but a second `CreateQueue` with the same name makes
/// no second queue.
fn is_create_by_name(intent: &Intent) -> bool {
    if intent.operation != Operation::Create {
        return false;
    }
    let takes_no_token = intent.provider.is_some_and(|provider| !provider.has_client_tokens());
    takes_no_token && schema::lookup(&intent.type_name).is_some_and(|schema| schema.name.is_some())
}

/// Returns a client token: 64 characters of `[0-9a-f]`, made from the nonce of the run's lock, the stack, the
/// logical id, the operation and the attempt. Another run never makes the same token, and another attempt,
/// which may have another body, gets another one (requirement P3).
pub fn client_token(
    nonce: &str,
    stack: &str,
    address: &ResourceAddress,
    operation: Operation,
    attempt: u64,
) -> String {
    let parts = format!("{nonce}\0{stack}\0{address}\0{}\0{attempt}\0", operation.name());
    Digest::compute(parts.as_bytes()).to_string()
}

#[cfg(test)]
pub(crate) mod tests {
    use crate::provider::ProviderKind;
    use crate::state::PendingDelete;
    use crate::state::ResourceState;
    use serde_json::json;
    use std::collections::BTreeMap;

    use super::*;
    use crate::error::Code;
    use crate::name::RecordKey;

    pub(crate) fn intent(id: &str, operation: Operation) -> Intent {
        Intent {
            id: id.into(),
            address: "Queue".into(),
            operation,
            type_name: "AWS::SQS::Queue".into(),
            part: String::new(),
            identifier: None,
            body: json!({"QueueName": {"$text": ["a", {"secret": "{{resolve:ssm-secure:x}}"}]}}),
            versions: BTreeMap::from([("{{resolve:ssm-secure:x}}".into(), "3".into())]),
            then: vec![Change::Put { address: "Queue".into(), state: resource_state("") }],
            otherwise: Vec::new(),
            provider: Some(ProviderKind::CloudControl),
            unused_name: None,
            latest: None,
            denies_replacement: false,
            used_attributes: Vec::new(),
            has_fallback: false,
            client_token: "t".into(),
            at: Timestamp::from_millis(1000),
        }
    }

    pub(crate) fn resource_state(physical_id: &str) -> ResourceState {
        ResourceState::new("AWS::SQS::Queue", physical_id)
    }

    fn entries() -> Vec<Entry> {
        let pending = PendingDelete { logical_id: "Queue".into(), state: resource_state("old") };
        vec![
            Entry::Fence {
                invocation: "i1".into(),
                execution: "e".into(),
                deadline: Timestamp::from_millis(9),
                stack_id: "s".into(),
            },
            Entry::Renewal { invocation: "i1".into(), deadline: Timestamp::from_millis(12) },
            Entry::Intent(intent("1", Operation::Create)),
            Entry::Accepted { id: "1".into(), request_token: "r".into(), identifier: Some("q".into()) },
            Entry::Outcome { id: "1".into(), outcome: Outcome::Done { identifier: "q".into() } },
            Entry::Change(Change::Put { address: "Queue".into(), state: resource_state("q") }),
            Entry::Change(Change::Later(pending.clone())),
            Entry::Change(Change::Forget(pending)),
            Entry::Change(Change::Remove { address: "Queue".into() }),
            Entry::Intent(intent("2", Operation::Update)),
            Entry::Outcome {
                id: "2".into(),
                outcome: Outcome::Failed { code: "Throttling".into(), message: "slow".into() },
            },
            Entry::Change(Change::FailedUpdate {
                unanswered: false,
                address: "Queue".into(),
                state: resource_state("q"),
                call: "t".into(),
            }),
            Entry::Rollback { execution: "e".into(), cause: json!({"code": "X"}) },
            Entry::End { invocation: "i1".into() },
        ]
    }

    #[test]
    fn every_entry_survives_the_journal() {
        for entry in entries() {
            assert_eq!(serde_json::from_str::<Entry>(&json!(entry).to_string()).ok(), Some(entry));
        }
    }

    #[test]
    fn a_journal_read_in_order_knows_what_is_open() {
        let all = entries();
        let mut bodies = Vec::new();
        for (number, batch) in all.chunks(5).enumerate() {
            bodies.push((u64::try_from(number).unwrap(), to_bytes(batch)));
        }
        let journal = read(&bodies).unwrap();
        assert_eq!((journal.next_number, journal.intents, journal.open.len()), (3, 2, 0));
        assert_eq!(journal.fences, []);
        assert_eq!(journal.stack_id.as_deref(), Some("s"));
        assert_eq!(journal.changes.len(), 5);

        let fence = read(&[(0, to_bytes(&all[..1]))]).unwrap();
        assert_eq!(fence.busy_until("i2"), Some(Timestamp::from_millis(9)));
        let cut = read(&[(0, to_bytes(&all[..4]))]).unwrap();
        assert_eq!(cut.busy_until("i1"), None);
        assert_eq!(cut.busy_until("i2"), Some(Timestamp::from_millis(12)));
        assert_eq!(cut.open[0].request_token.as_deref(), Some("r"));
        assert_eq!(cut.open[0].identifier.as_deref(), Some("q"));
    }

    #[test]
    fn a_checkpoint_stands_for_all_before_it() {
        let mut journal = Journal::default();
        for entry in &entries()[..10] {
            journal.apply(entry.clone());
        }
        journal.apply(Entry::Rollback { execution: "e".into(), cause: json!({"code": "X"}) });
        assert_eq!((journal.open.len(), journal.changes.len(), journal.fences.len()), (1, 4, 1));
        let checkpoint = journal.checkpoint();
        assert_eq!(
            serde_json::from_str::<Entry>(&json!(checkpoint).to_string()).ok(),
            Some(checkpoint.clone())
        );
        let body = to_bytes(&[Entry::End { invocation: "i1".into() }, checkpoint]);
        assert!(has_checkpoint(&body) && !has_checkpoint(&to_bytes(&entries())) && !has_checkpoint(b"no"));
        let short = read(&[(7, body)]).unwrap();
        assert_eq!(
            (short.next_number, short.intents, &short.changes, &short.fences),
            (8, 2, &vec![], &vec![])
        );
        assert_eq!(
            (&short.open, &short.run_in_rollback, &short.stack_id),
            (&journal.open, &journal.run_in_rollback, &journal.stack_id)
        );
    }

    #[test]
    fn the_stacks_id_is_that_of_the_first_fence_that_knows_it() {
        let fence = |invocation: &str, stack_id: &str| Entry::Fence {
            invocation: invocation.into(),
            execution: "e".into(),
            deadline: Timestamp::from_millis(9),
            stack_id: stack_id.into(),
        };
        let mut journal = Journal::default();
        let table = [(fence("1", ""), None), (fence("2", "a"), Some("a")), (fence("3", "b"), Some("a"))];
        for (entry, known) in table {
            journal.apply(entry);
            assert_eq!(journal.stack_id.as_deref(), known);
        }
        let checkpoint = journal.checkpoint();
        let mut later = Journal::default();
        later.apply(checkpoint);
        later.apply(fence("4", ""));
        assert_eq!(later.stack_id.as_deref(), Some("a"));
    }

    #[test]
    fn a_journal_that_cannot_be_read_is_refused() {
        for body in ["", "{}", r#"{"entries":[{"other":1}]}"#, r#"{"entries":[{}]}"#, r#"{"entries":[5]}"#] {
            let error = read(&[(7, body.as_bytes().to_vec())]).unwrap_err();
            assert_eq!(error.code(), Code::InvalidState, "{body}");
            assert!(error.message().contains("object 7"));
        }
    }

    #[test]
    fn l11_what_no_fence_is_before_was_late_and_does_not_count() {
        let fence = Entry::Fence {
            invocation: "i".into(),
            execution: "e".into(),
            deadline: Timestamp::from_millis(9),
            stack_id: "id".into(),
        };
        let change = |id: &str| Entry::Change(Change::Remove { address: id.into() });
        let late = to_bytes(&[Entry::Intent(intent("late", Operation::Update)), change("Late")]);
        let read = |bodies: &[(u64, Vec<u8>)]| read(bodies).unwrap();
        let alone = read(&[(7, late.clone())]);
        assert_eq!(alone, Journal { next_number: 8, ..Journal::default() });
        let ours = vec![(8, to_bytes(&[fence])), (9, to_bytes(&[change("Ours")]))];
        let both = read(&[vec![(7, late.clone())], ours.clone()].concat());
        assert_eq!(both, read(&ours));
        assert_eq!(both.changes, [Change::Remove { address: "Ours".into() }]);
        // A checkpoint stands for the fences before it, which need not be read.
        let checkpoint = to_bytes(&[Journal::default().checkpoint()]);
        assert_eq!(read(&[(6, checkpoint), (7, late)]).open.len(), 1);
    }

    #[test]
    fn p1_p10_open_calls_are_polled_or_sent_again_and_deletes_planned_anew() {
        let open = |operation, request_token: Option<&str>| Open {
            intent: intent("1", operation),
            request_token: request_token.map(str::to_owned),
            identifier: None,
        };
        let poll = RecoveryStep::Poll { request_token: "r".into() };
        assert_eq!(
            next_recovery_step(&open(Operation::Create, Some("r")), Timestamp::from_millis(i64::MAX)),
            poll
        );
        assert_eq!(
            next_recovery_step(&open(Operation::Delete, Some("r")), Timestamp::from_millis(2000)),
            poll
        );
        assert_eq!(
            next_recovery_step(&open(Operation::Create, None), Timestamp::from_millis(2000)),
            RecoveryStep::SendAgain
        );
        assert_eq!(
            next_recovery_step(&open(Operation::Update, None), Timestamp::from_millis(2000)),
            RecoveryStep::SendAgain
        );
        assert_eq!(
            next_recovery_step(&open(Operation::Delete, None), Timestamp::from_millis(2000)),
            RecoveryStep::FindRequest
        );
        assert_eq!(
            next_recovery_step(&open(Operation::Create, None), Timestamp::from_secs(1) + TOKEN_LIFE),
            RecoveryStep::Inspect
        );
        let mut direct = open(Operation::Create, None);
        direct.intent.provider = Some(ProviderKind::Service);
        direct.intent.type_name = "AWS::SQS::Queue".into();
        assert_eq!(
            next_recovery_step(&direct, Timestamp::from_secs(1) + TOKEN_LIFE),
            RecoveryStep::SendAgain
        );
    }

    #[test]
    fn p3_another_attempt_or_body_is_another_token() {
        let token = |nonce, attempt| client_token(nonce, "Web", &"Queue".into(), Operation::Create, attempt);
        assert_eq!(token("n", 1), token("n", 1));
        assert_ne!(token("n", 1), token("n", 2));
        assert_ne!(token("n", 1), token("m", 1));
        assert_eq!(token("n", 1).len(), 64);
    }

    #[test]
    fn changes_replayed_twice_are_the_same() {
        let key = RecordKey::parse("Web", "us-east-1").unwrap();
        let pending = PendingDelete { logical_id: "Queue".into(), state: resource_state("old") };
        let changes = [
            Change::Put { address: "Queue".into(), state: resource_state("old") },
            Change::Put { address: "Queue".into(), state: resource_state("new") },
            Change::Later(pending),
        ];
        let mut once = Record::new(&key);
        for change in &changes {
            change.apply(&mut once);
        }
        let mut twice = once.clone();
        for change in &changes {
            change.apply(&mut twice);
        }
        assert_eq!(once, twice);
        assert_eq!(once.resource("Queue").unwrap().physical_id(), "new");
    }

    #[test]
    fn documents_that_a_record_and_its_journal_lead_to() {
        let nested = |id: &str| ResourceState::new(tree::NESTED, id);
        let mut record = Record::new(&RecordKey::parse("P", "us-east-1").unwrap());
        record.put_resource(&"Stays".into(), nested("s"));
        record.put_resource(&"Goes".into(), nested("g"));
        let remove = |id: &str| Change::Remove { address: id.into() };
        let put = |id: &str| Change::Put { address: id.into(), state: nested(id) };
        let changes = [put("New"), put("New~Inner"), remove("Goes"), remove("Gone")];
        let paths: Vec<StackPath> = nested_paths(&record, &changes).into_iter().collect();
        assert_eq!(paths, ["Goes", "New", "New~Inner", "Stays"]);
        // The record still has the resource state of `Goes`, which leads to its document.
        assert_eq!(removed_addresses(&record, &changes).into_iter().collect::<Vec<_>>(), ["Gone"]);
    }
}
