//! How long the invocation of a run may work, and how it renews this time.

use std::collections::BTreeMap;

use cdkd_core::protocol::fence::Lease;
use cdkd_core::protocol::journal::Entry;
use cdkd_core::protocol::step::Effect;
use cdkd_core::timestamp::Timestamp;

use super::{Run, Step};
use crate::world::World;

impl Run {
    pub(super) fn lease(&self) -> Lease {
        Lease {
            key: self.key().clone(),
            execution: self.execution.clone(),
            nonce: self.holder().nonce,
            invocation: format!("{}/{}", self.execution, self.invocations),
            deadline: Timestamp::from_millis(self.deadline),
            wait_until: Timestamp::from_millis(i64::MAX),
            stack_id: "id".into(),
        }
    }

    /// Whether the invocation has ended, because its lease or its time is over.
    pub fn is_over(&self, now: i64) -> bool {
        now >= self.memory.until.unwrap_or(self.deadline)
    }

    /// Renews the lease after time has passed, unless another invocation has written to the journal. In production each
    /// renewal is an object of the journal. Here it changes the fence, so that the numbers of later objects stay.
    pub fn renew(&mut self, world: &mut World) {
        let number = self.memory.next;
        let sent = self.memory.append.as_ref().map_or_default(|(_, entries)| entries.clone());
        let own = Effect::WriteJournal { number, entries: sent };
        let key = self.key().clone();
        let taken = world.journals.get(&key).is_some_and(|journal| journal.contains_key(&number));
        // Until it has entered the stack, an invocation does not renew its fence.
        let enters = matches!(self.step(), Some(Step::Enter | Step::TakeOver));
        if enters || self.memory.until.is_none() || (taken && !world.is_there(&key, &own)) {
            return;
        }
        let lease = self.lease();
        let (_, until) = lease.renew(Timestamp::from_millis(world.now));
        self.memory.until = Some(until.as_millis());
        for entries in world.journals.get_mut(&key).into_iter().flat_map(BTreeMap::values_mut) {
            let fences = |entry: &Entry| matches!(entry, Entry::Fence { invocation, .. } if *invocation == lease.invocation);
            if entries.iter().any(fences) {
                for entry in entries.change() {
                    if let Entry::Fence { invocation, deadline, .. } = entry
                        && *invocation == lease.invocation
                    {
                        *deadline = until;
                    }
                }
            }
        }
    }
}
