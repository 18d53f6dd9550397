//! Generates histories in which queues only change their places, so that many runs end in the middle of a move.

use cdkd_core::input::options::Options;

use super::{Feature, Generator};
use crate::app::{Edit, Kind, Resource, Setting, Slot, Source, StackName};
use crate::history::{Action, Deploy, History, Step};

const STACKS: [StackName; 2] = ['A', 'B'];
/// The slots that each queue may have. The second one is in the nested stack. No other queue ever has them.
const SLOTS: [[Slot; 2]; 2] = [[0, 2], [1, 3]];
/// The slot of the parameter that stays in each stack, and names a queue while that is there.
const PARAMETER: Slot = 4;

pub fn history(seed: u64) -> History {
    let mut generator = Generator::new(seed, [Feature::Faults].into());
    for (mark, (stack, [slot, _])) in (0..).zip(STACKS.into_iter().zip(SLOTS)) {
        let parameter = Resource { kind: Kind::Param, mark, value: Source::Ref(slot), ..Resource::default() };
        generator.edits.push(Edit::Put(stack, slot, Resource { mark, ..Resource::default() }));
        generator.edits.push(Edit::Put(stack, PARAMETER, parameter));
    }
    let mut steps = vec![generator.step(Action::Deploy(Deploy::default()))];
    for _ in 0..generator.random.u8(1..6) {
        steps.push(generator.attempt());
    }
    History { seed, only_moves: true, steps, ..History::default() }
}

impl Generator {
    fn attempt(&mut self) -> Step {
        if self.chance(25) && self.apps.can_revert(0) {
            self.edits.push(Edit::Revert(0));
        } else {
            for slots in SLOTS {
                if self.chance(55) {
                    self.relocate(slots);
                }
            }
        }
        for stack in STACKS {
            let is_broken = self.chance(15);
            self.edits.push(Edit::Set(stack, Setting::Broken(is_broken)));
        }
        let alone = if self.chance(20) { self.pick(STACKS) } else { None };
        let deploy = Deploy {
            stacks: Vec::from_iter(alone),
            options: Options {
                exclusively: alone.is_some(),
                rollback: self.chance(80),
                ..Options::default()
            },
            moves_equal: true,
            ..Deploy::default()
        };
        let faults = [self.faults(), self.faults()].concat();
        Step { faults, ..self.step(Action::Deploy(deploy)) }
    }

    /// Moves the queue that has one of these slots.
    fn relocate(&mut self, slots: [Slot; 2]) -> Option<()> {
        let now = self.now();
        let places = STACKS.into_iter().flat_map(|stack| slots.map(|slot| (stack, slot)));
        let (taken, free): (Vec<_>, Vec<_>) =
            places.partition(|(stack, slot)| now.stacks[stack].resources.contains_key(slot));
        let edit = Edit::Move(*taken.first()?, self.pick(free)?);
        self.edits.push(edit);
        Some(())
    }
}
