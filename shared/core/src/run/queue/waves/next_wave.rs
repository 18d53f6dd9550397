//! Picks the stacks of the next wave, and says for which others each of them waits. Start at [`WaveQueue::next_wave`].

use std::collections::{BTreeMap, BTreeSet};

use super::{Entry, Item, MOST_BYTES_OF_STACKS, Pass, Progress, WaveQueue, json_size};

impl WaveQueue {
    /// Returns the next wave with its pass. The wave is empty if all stacks have finished. The pass `CleanUp` follows
    /// `Deploy`, and `Undo` follows `Restore`.
    pub fn next_wave(&mut self, pass: Pass, per_wave: usize) -> (Pass, Vec<Item>) {
        let wave = self.next_wave_of(pass, per_wave);
        match pass {
            Pass::Deploy if wave.is_empty() => self.next_wave(Pass::CleanUp, per_wave),
            Pass::Restore if wave.is_empty() => self.next_wave(Pass::Undo, per_wave),
            _ => (pass, wave),
        }
    }

    /// Returns the next wave of one pass. The wave is empty if all stacks have finished that pass.
    pub fn next_wave_of(&mut self, pass: Pass, per_wave: usize) -> Vec<Item> {
        // When a new pass begins, every stack gets another turn.
        let previous_pass = self.pass.replace(pass);
        if previous_pass != Some(pass) {
            self.stacks.values_mut().for_each(|entry| entry.had_turn = false);
        }

        let mut wave = Vec::<Item>::new();
        let mut wave_bytes = 0;
        let dependents_by_stack = self.dependents();
        for id in self.waiting_ids(pass) {
            let dependents = dependents_by_stack.get(&id).map_or_default(Vec::as_slice);
            if let Some(item) = self.item_for(&id, pass, dependents, &wave) {
                // The id is also added to the `followers` of each predecessor, with two quotes and a comma.
                wave_bytes += json_size(&item) + item.after.len() * (id.len() + 3);
                let is_too_large = wave_bytes > MOST_BYTES_OF_STACKS && !wave.is_empty();
                if wave.len() >= per_wave || is_too_large {
                    break;
                }

                for predecessor in wave.iter_mut().filter(|other| item.after.contains(&other.id)) {
                    predecessor.followers.push(id.clone());
                }
                wave.push(item);
            }

            // A skipped stack has had its turn too, so that no later wave of this pass considers it again.
            self.stacks[&id].had_turn = true;
        }
        wave
    }

    /// Returns the item with which a stack would join `wave`, or `None` if the stack is skipped because a predecessor
    /// in an earlier wave has failed. `dependents` are the stacks that depend on it.
    fn item_for(&self, id: &str, pass: Pass, dependents: &[String], wave: &[Item]) -> Option<Item> {
        let entry = &self.stacks[id];
        let predecessors = match pass {
            Pass::Recover => &[][..],
            Pass::Deploy | Pass::Restore => &entry.needs,
            Pass::CleanUp => &entry.users,
            Pass::Undo | Pass::Destroy => dependents,
        };

        // The state machine orders the stacks within a wave. Predecessors in earlier waves have ended, so their
        // outcome is checked here.
        let (after, in_earlier_waves): (Vec<String>, Vec<String>) =
            predecessors.iter().cloned().partition(|other| wave.iter().any(|item| item.id == *other));

        // In a rollback or a clean-up, a stack starts even if a predecessor has failed. `is_needed` or `cleaned` then
        // tells the stack not to delete anything.
        let may_start = match pass {
            Pass::Restore | Pass::Undo | Pass::CleanUp => true,
            Pass::Recover | Pass::Deploy | Pass::Destroy => self.have_all_succeeded(&in_earlier_waves),
        };
        if !may_start {
            return None;
        }

        Some(Item {
            id: id.to_owned(),
            r#ref: entry.r#ref.clone(),
            after,
            followers: Vec::new(),
            cleaned: pass == Pass::CleanUp && self.may_delete(dependents, &in_earlier_waves),
            is_needed: pass == Pass::Undo && self.may_any_use_new_values(&in_earlier_waves),
        })
    }

    /// Whether a stack may delete: all stacks that depend on it are applied, and its users in earlier waves are cleaned
    /// up.
    fn may_delete(&self, dependents: &[String], earlier_users: &[String]) -> bool {
        self.have_all_succeeded(dependents)
            && earlier_users.iter().all(|id| self.progress_of(id) == Progress::Done)
    }

    /// Whether the deploy, or the destroy, of each of these stacks has succeeded. Its clean-up may still be open.
    fn have_all_succeeded(&self, ids: &[String]) -> bool {
        ids.iter()
            .all(|id| matches!(self.progress_of(id), Progress::Held | Progress::Applied | Progress::Done))
    }

    fn may_any_use_new_values(&self, ids: &[String]) -> bool {
        ids.iter().filter_map(|id| self.stacks.get(id)).any(Entry::may_use_new_values)
    }

    fn progress_of(&self, id: &str) -> Progress {
        self.stacks.get(id).map_or(Progress::None, |entry| entry.progress)
    }

    /// Returns the ids of the stacks that wait for their turn in a pass, in their order.
    fn waiting_ids(&self, pass: Pass) -> Vec<String> {
        let mut waiting_stacks: Vec<_> =
            self.stacks.iter().filter(|(_, entry)| !entry.had_turn && entry.takes_part_in(pass)).collect();
        // `Undo` goes against the order of the deploy. `Destroy` need not, because its levels have the consumers first.
        match pass {
            Pass::Undo => waiting_stacks.reverse(),
            Pass::CleanUp => waiting_stacks.sort_by_key(|(_, entry)| entry.rank),
            Pass::Recover | Pass::Deploy | Pass::Restore | Pass::Destroy => {}
        }
        waiting_stacks.into_iter().map(|(id, _)| id.clone()).collect()
    }

    /// Maps each stack to the stacks that depend on it.
    fn dependents(&self) -> BTreeMap<String, Vec<String>> {
        let mut dependents = BTreeMap::<String, Vec<String>>::new();
        for (id, entry) in &self.stacks {
            for need in entry.needs.iter().collect::<BTreeSet<_>>() {
                dependents.entry(need.clone()).or_default().push(id.clone());
            }
        }
        dependents
    }
}
