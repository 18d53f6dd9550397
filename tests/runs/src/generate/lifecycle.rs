//! Generates histories about the lifecycle of resources. Each app has one stack of things, and requests fail before, during or after
//! their effect.

use std::collections::{BTreeMap, BTreeSet};

use cdkd_core::input::options::Options;

use super::Generator;
use crate::app::things::ThingKind::{
    self, Check, Filter, Group, InStack, Integration, KeyAlias, Keyed, Namespace, Parameter, Permission,
    Policy, Role, RolePolicy, Route, Stream, Subscription, Table, TopicPolicy,
};
use crate::app::things::{CHOICES, LETTERS, Letter, Thing};
use crate::app::{Edit, Setting, StackName, app_of};
use crate::aws::faults::{Fault, HandlerError, Mishap, Target};
use crate::aws::lambda::Tuning;
use crate::history::{Action, Deploy, Destroy, History, Interference, Rollback, Step};

const STACKS: [StackName; 2] = ['A', 'D'];

/// The things of one history are of a few kinds that have to do with each other, so that they meet often.
type Family = &'static [ThingKind];

const FAMILIES: [Family; 9] = [
    &[Table, Table, Parameter],
    &[Policy, RolePolicy, Role],
    &[Role, Policy],
    &[KeyAlias, Subscription, TopicPolicy],
    &[Filter, Group, Stream],
    &[Integration, Route, Permission],
    &[Namespace, Namespace, Table],
    &[Keyed, InStack, Check, Parameter],
    &[
        Table,
        Role,
        Policy,
        RolePolicy,
        KeyAlias,
        Subscription,
        TopicPolicy,
        Group,
        Filter,
        Check,
        Parameter,
        Keyed,
    ],
];

pub fn history(seed: u64) -> History {
    let mut generator = Generator::new(seed, BTreeSet::new());
    let family = FAMILIES[generator.random.usize(..FAMILIES.len())];

    let mut steps = vec![generator.step(Action::CreateForeignThings)];
    for number in 0..generator.random.u8(2..8) {
        let stack = STACKS[usize::from(generator.chance(20))];
        if number == 0 {
            for _ in 0..generator.random.u8(1..5) {
                generator.add_new_thing(stack, family);
            }
        }
        steps.push(generator.step_of_things(stack, family));
    }

    if let Some(last) = steps.last_mut() {
        last.seeks_way_on = true;
    }
    History { seed, steps, ..History::default() }
}

/// Returns the numbers of a thing.
const fn numbers(thing: &mut Thing) -> [&mut usize; 8] {
    let Thing { name, parent, setting, fixed, optional, tag, more, policy, .. } = thing;
    [name, parent, setting, fixed, optional, tag, more, policy]
}

impl Generator {
    fn things(&self, stack: StackName) -> BTreeMap<Letter, Thing> {
        std::mem::take(&mut self.now().things(stack).declared)
    }

    fn add_thing(&mut self, stack: StackName, thing: Thing) {
        let taken = self.things(stack);
        if let Some(free) = LETTERS.into_iter().find(|letter| !taken.contains_key(letter)) {
            self.edits.push(Edit::Thing(stack, free, Some(thing)));
        }
    }

    fn add_new_thing(&mut self, stack: StackName, family: Family) {
        let mut thing = Thing { kind: family[self.random.usize(..family.len())], ..Thing::default() };
        for number in numbers(&mut thing) {
            *number = self.random.usize(..CHOICES);
        }
        self.add_thing(stack, thing);
    }

    fn edit_things(&mut self, stack: StackName, family: Family) {
        let Some((letter, mut thing)) = self.pick(self.things(stack)) else {
            return self.add_new_thing(stack, family);
        };

        let removal = Edit::Thing(stack, letter, None);
        match self.random.u8(..24) {
            0..9 => {
                let numbers = numbers(&mut thing);
                *numbers[self.random.usize(..numbers.len())] = self.random.usize(..CHOICES);
            }
            9 => thing.kind = family[self.random.usize(..family.len())],
            10..12 => thing.is_off ^= true,
            12..15 => return self.add_new_thing(stack, family),
            15..17 => return self.edits.push(removal),
            // It gets another logical id.
            17..19 => {
                self.add_thing(stack, thing);
                return self.edits.push(removal);
            }
            // It goes to the other stack.
            19 => {
                self.add_thing(STACKS[usize::from(stack == STACKS[0])], thing);
                return self.edits.push(removal);
            }
            // A second one has the same names and another setting.
            20 => return self.add_thing(stack, Thing { setting: thing.setting + 1, ..thing }),
            _ if self.apps.can_revert(app_of(stack)) => return self.edits.push(Edit::Revert(app_of(stack))),
            _ => return,
        }
        self.edits.push(Edit::Thing(stack, letter, Some(thing)));
    }

    fn fault_of_handler(&mut self, at: u32) -> Fault {
        use HandlerError::{AccessDenied, GeneralServiceException, InvalidRequest, NotUpdatable, Throttling};

        let any = self
            .pick([AccessDenied, InvalidRequest, Throttling, GeneralServiceException])
            .unwrap_or_default();
        let (mishap, code) = match self.random.u8(..15) {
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

    fn faults_of_things(&mut self) -> Vec<Fault> {
        let mut faults = Vec::new();
        let mut next = 0;
        for _ in 0..if self.chance(50) { self.random.u8(1..4) } else { 0 } {
            let at = next + self.random.u32(..5);
            faults.push(self.fault_of_handler(at));
            next = at + 1;
        }

        if self.chance(25) {
            let (on, most) = if self.chance(50) { (Target::Resource, 8) } else { (Target::Write, 25) };
            let mishap = if self.chance(50) { Mishap::Dies } else { Mishap::Killed };
            faults.push(Fault { on, at: self.random.u32(..most), mishap, ..Fault::default() });
        }
        faults
    }

    fn step_of_things(&mut self, stack: StackName, family: Family) -> Step {
        for _ in 0..self.random.u8(..4) {
            self.edit_things(stack, family);
        }
        let is_broken = self.chance(20);
        self.edits.push(Edit::Set(stack, Setting::Broken(is_broken)));

        let adopts_resources = self.chance(20);
        let interferences = [
            self.chance(30).then_some(Interference::Tag),
            adopts_resources.then_some(Interference::ForgetParts),
            self.chance(15).then_some(Interference::Import),
        ];

        let options = Options { rollback: self.chance(80), ..Options::default() };
        let app = app_of(stack);
        let is_planned = self.chance(15);
        let action = match self.random.u8(..100) {
            0..7 => Action::Destroy(Destroy { stacks: vec![stack], is_planned, ..Destroy::default() }),
            7..19 => Action::Rollback(Rollback { app, options, is_planned, ..Rollback::default() }),
            _ => Action::Deploy(Deploy { app, options, adopts_resources, is_planned, ..Deploy::default() }),
        };

        Step {
            faults: self.faults_of_things(),
            tuning: Tuning { no_service_calls: self.chance(15), has_short_slices: self.chance(20) },
            before: interferences.into_iter().flatten().collect(),
            ..self.step(action)
        }
    }
}
