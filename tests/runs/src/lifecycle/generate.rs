//! Generates the history of a seed: what people change before each run, and what goes wrong in it.

use fastrand::Rng;

use super::Change;
use super::app::{CHOICES, Edit, Field, Spec};
use super::types::FAMILIES;
use crate::aws::faults::{Fault, HandlerError, Mishap, Target};
use crate::history::{Action, History, Step};

const FIELDS: [Field; 8] = [
    Field::Name,
    Field::Parent,
    Field::Setting,
    Field::Fixed,
    Field::Optional,
    Field::Tag,
    Field::More,
    Field::Policy,
];

/// The sizes of all families divide this number, so that their types are equally likely.
const KINDS: usize = 12;

struct Generator(Rng);

/// The resources of one history are of a few types that have to do with each other, so that they meet often.
pub fn history(seed: u64) -> History {
    let mut generator = Generator(Rng::with_seed(seed));
    let family = generator.0.usize(..FAMILIES.len());
    let first = (0..generator.0.u8(1..5)).map(|_| Edit::Add(generator.spec())).collect();
    let mut steps = vec![generator.step(first)];
    for _ in 0..generator.0.u8(1..7) {
        steps.push(generator.step(Vec::new()));
    }
    History { seed, family: Some(family), reads_settings: true, steps, ..History::default() }
}

impl Generator {
    fn chance(&mut self, percent: u8) -> bool {
        self.0.u8(..100) < percent
    }

    fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.0.usize(..all.len())]
    }

    fn spec(&mut self) -> Spec {
        let mut spec = Spec { kind: self.0.usize(..KINDS), ..Spec::default() };
        for field in FIELDS {
            *spec.field(field) = self.0.usize(..CHOICES);
        }
        spec
    }

    fn edit(&mut self) -> Edit {
        let at = self.0.usize(..CHOICES);
        match self.0.u8(..24) {
            0..9 => Edit::Set(at, self.pick(&FIELDS), self.0.usize(..CHOICES)),
            9..12 => Edit::Add(self.spec()),
            12..14 => Edit::Remove(at),
            14..16 => Edit::Rename(at),
            16 => Edit::Copy(at),
            17 => Edit::Set(at, Field::Kind, self.0.usize(..KINDS)),
            18 => Edit::Move(at),
            19..21 => Edit::Flip(at),
            _ => Edit::Revert,
        }
    }

    fn fault(&mut self, at: u32) -> Fault {
        use HandlerError::{AccessDenied, GeneralServiceException, InvalidRequest, NotUpdatable, Throttling};
        let any = self.pick(&[AccessDenied, InvalidRequest, Throttling, GeneralServiceException]);
        let (mishap, code) = match self.0.u8(..15) {
            0..4 => (Mishap::FailsEarly, any),
            4..6 => (Mishap::FailsMidway, any),
            6..9 => (Mishap::FailsLate, any),
            9..11 => (Mishap::FailsEarly, NotUpdatable),
            11 => (Mishap::Unavailable, HandlerError::default()),
            12..14 => (Mishap::Unanswered, HandlerError::default()),
            _ => (Mishap::Throttled, HandlerError::default()),
        };
        Fault { on: Target::Resource, at, mishap, code }
    }

    fn faults(&mut self) -> Vec<Fault> {
        let mut faults = Vec::new();
        let mut next = 0;
        for _ in 0..if self.chance(50) { self.0.u8(1..4) } else { 0 } {
            let at = next + self.0.u32(..5);
            faults.push(self.fault(at));
            next = at + 1;
        }
        if self.chance(25) {
            let (on, most) = self.pick(&[(Target::Resource, 8), (Target::Write, 25)]);
            let mishap = self.pick(&[Mishap::Dies, Mishap::Killed]);
            faults.push(Fault { on, at: self.0.u32(..most), mishap, ..Fault::default() });
        }
        faults
    }

    fn step(&mut self, mut edits: Vec<Edit>) -> Step {
        for _ in 0..self.0.u8(..4) {
            edits.push(self.edit());
        }
        let change = Change {
            stack: usize::from(self.chance(20)),
            edits,
            is_destroy: self.chance(7),
            fails_at_the_end: self.chance(20),
            no_rollback: self.chance(20),
            no_service_calls: self.chance(15),
            has_short_slices: self.chance(20),
            is_imported: self.chance(15),
            is_tagged: self.chance(30),
            adopts: self.chance(20),
        };
        Step { action: Action::Change(change), faults: self.faults(), ..Step::default() }
    }
}
