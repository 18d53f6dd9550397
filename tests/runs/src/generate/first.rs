//! Generates histories of first deploys with slow resources, so that runs fail, die and stop while stacks have started early.

use cdkd_core::input::options::Options;

use super::{Feature, Generator};
use crate::app::{Edit, Export, Resource, Setting, Source, StackName};
use crate::aws::faults::{Fault, Mishap, Target};
use crate::history::{Action, Deploy, Destroy, History, Step};

const STACKS: [StackName; 3] = ['A', 'B', 'C'];

/// The features that meet early creates, each with the share of the histories that have it.
const FEATURES: [(Feature, u8); 17] = [
    (Feature::Faults, 90),
    (Feature::Failures, 80),
    (Feature::Reads, 50),
    (Feature::Names, 50),
    (Feature::Retain, 40),
    (Feature::Nested, 30),
    (Feature::Secrets, 30),
    (Feature::Rollback, 40),
    (Feature::Leaving, 40),
    (Feature::Moves, 30),
    (Feature::Plans, 30),
    (Feature::Overlap, 30),
    (Feature::Roles, 20),
    (Feature::Proxy, 10),
    (Feature::Dependencies, 20),
    (Feature::Conditions, 20),
    (Feature::CustomResources, 20),
];

pub fn history(seed: u64) -> History {
    let mut generator = Generator::new(seed, [].into());
    for (feature, percent) in FEATURES {
        if generator.chance(percent) {
            generator.features.insert(feature);
        }
    }
    for stack in STACKS {
        generator.add_chained_queue(stack);
        generator.declare(stack);
    }
    let mut steps = vec![generator.first_deploy()];
    // What a run has left has to be safe from one that has only some of its stacks.
    if generator.chance(40) {
        let stacks = Vec::from_iter(generator.pick(['A', 'B']));
        steps.push(generator.step(Action::Destroy(Destroy { stacks, ..Destroy::default() })));
    }
    if generator.chance(30) {
        steps.push(generator.without_first_queue());
    }
    for _ in 0..generator.random.u8(..3) {
        steps.extend(generator.steps());
    }
    History { seed, has_slow_resources: true, steps, ..History::default() }
}

impl Generator {
    /// Gives a stack a first queue that names one of an earlier stack, and exports it. So most stacks have something to start early.
    fn add_chained_queue(&mut self, stack: StackName) {
        self.marks += 1;
        self.exports += 1;
        let read = if self.has(Feature::Reads, 50) { self.read(stack) } else { None };
        let value = read.or_else(|| self.import(stack, "X")).unwrap_or_default();
        self.edits.push(Edit::Put(stack, 0, Resource { mark: self.marks, value, ..Resource::default() }));
        let export = Export { value: Source::Arn(0), is_nested: false };
        self.edits.push(Edit::Export(stack, format!("X{}", self.exports), export));
    }

    /// Deploys the app, or only its first stack, without the queue on which the others may have built.
    fn without_first_queue(&mut self) -> Step {
        let exports = self.now().stacks.remove(&'A').unwrap_or_default().exports;
        for (name, _) in exports.iter().filter(|(_, export)| export.value.slot() == Some(0)) {
            self.unexport(name);
        }
        self.edits.push(Edit::Remove('A', 0));
        self.edits.extend(STACKS.map(|stack| Edit::Set(stack, Setting::Broken(false))));
        let stacks = Vec::from_iter(self.chance(50).then_some('A'));
        self.step(Action::Deploy(Deploy { stacks, ..Deploy::default() }))
    }

    fn first_deploy(&mut self) -> Step {
        for stack in STACKS {
            if self.has(Feature::Failures, 25) {
                self.edits.push(Edit::Set(stack, Setting::Broken(true)));
            }
        }
        let deploy = Deploy {
            // Only requests to Cloud Control stay open from one invocation to the next.
            options: Options { service_calls: self.chance(20), ..self.options() },
            is_planned: self.has(Feature::Plans, 60),
            is_named: self.has(Feature::Leaving, 95),
            expires: self.has(Feature::Leaving, 40),
            no_early_creates: self.chance(5),
            ..Deploy::default()
        };
        let mut faults = [self.faults(), self.faults()].concat();
        for Fault { at, .. } in &mut faults {
            // A first deploy of three stacks has more requests than the usual run.
            *at = *at * 2 + self.random.u32(..2);
        }
        if self.has(Feature::Faults, 40) {
            let mishap = self.pick([Mishap::Killed, Mishap::Stopped, Mishap::Refused]).unwrap_or_default();
            faults.push(Fault {
                on: Target::Resource,
                at: self.random.u32(2..10),
                mishap,
                ..Fault::default()
            });
        }
        let step = Step { faults, ..self.step(Action::Deploy(deploy)) };
        Step { beside: self.has(Feature::Overlap, 25).then(|| self.overlap()), ..step }
    }
}
