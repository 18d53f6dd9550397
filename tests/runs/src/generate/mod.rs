//! Generates the history of a seed.
//!
//! A history of apps has three to five stacks of two apps, of which one may be in a second region. Before each step, their resources and
//! links are added, changed, moved or removed, or the app is reverted.
//!
//! | a stack | may have |
//! |---|---|
//! | resources | queues, parameters, layers with assets, secrets, a nested stack, and functions whose versions and aliases have the logical ids of SAM |
//! | links with values | exports, and outputs that others read with `Fn::GetStackOutput`; both may pass on what they get |
//! | links by `addDependency` | custom resources whose handlers are in an earlier stack, and a condition on an SSM parameter that an earlier stack writes |
//! | settings | a macro, a role, tags, termination protection, a proxy stack, a condition on its parameter |
//!
//! | a step | may have |
//! |---|---|
//! | deploys any stacks, or a saved plan | moves, `recreate`, following, retirement, parameters, tags, roles, proxy stacks, resources to take over, the options that refuse, the input of a terminal, pruning, empty stacks, an expiry, the name of another app, an alarm during or after the apply |
//! | rolls back, or lets stacks expire | the same rollback once more |
//! | sets a rule of the installation | a review function that refuses every plan, or those that create a queue |
//! | redeploys, destroys, adopts or releases stacks | resources to forget or to retain, an approval that nobody gives, the id of another plan; an interrupted adoption may be rolled back, and must then leave the stacks as they were |
//! | scrubs, collects garbage, accepts drift, rebuilds the indexes or unlocks | |
//! | rotates the password and reverts the drift, as the last step | faults in the first revert |
//! | lets CloudFormation deploy a stack or import exports, or lets the cdkd command line tool deploy | a secret in plain text in the tool's record |
//! | stores all stacks in the format of an early cdkd, without provenance and revisions | |
//!
//! A dry run may come before a deploy, a rollback, an adoption or a destroy.
//!
//! Requests are refused or throttled, fail before or after their effect, or lose their responses. Functions die, executions are stopped,
//! and a second run starts beside the first. In a third of the histories, people also cancel deploys, and delete or overwrite records. The
//! updates of every third function take 400 s, which is longer than an invocation. In a quarter of the histories, runs work in waves of
//! one or two stacks.
//!
//! A history of the lifecycle has two to seven deploys, rollbacks and destroys. Each app has one stack of *things*: resources of the types
//! in `aws/types.rs`. Between runs they are added, removed, renamed, retyped, moved, changed, switched off, tagged, imported and adopted.

pub mod first;
pub mod incidents;
pub mod lifecycle;
mod links;
pub mod moves;

use std::collections::BTreeSet;
use std::num::NonZero;

use cdkd_core::input::options::{Approval, OnDataLoss, OnExportChange, OnExportRemoval, Options, Wait};
use clap::ValueEnum;
use fastrand::Rng;

use crate::app::{
    Apps, Edit, Export, Kind, Resource, Role, SLOTS, STACKS, Setting, Slot, Source, StackName, app_of,
    is_nested,
};
use crate::aws::faults::{Fault, Mishap, Target};
use crate::history::{
    Action, Adopt, Deploy, Destroy, History, Overlap, Redeploy, Release, Rollback, Rule, Step, ToolRecord,
};

/// What histories have besides plain deploys and destroys. Each has only some of these, so that those meet often.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Feature {
    Nested,
    Secrets,
    /// Fixed names, also such as come from other stacks.
    Names,
    Retain,
    Assets,
    Moves,
    Follow,
    Retire,
    /// The options that refuse a deploy, and termination protection.
    Guards,
    Proxy,
    Roles,
    Plans,
    /// Repeated deploys, also such as forget a resource.
    Redeploy,
    /// Stacks that CloudFormation has deployed, and their adoption.
    Adopt,
    Release,
    Tool,
    /// Scrub, garbage collection, drift, the index and `unlock`.
    Upkeep,
    /// Templates that AWS refuses.
    Failures,
    Faults,
    Overlap,
    /// Stacks that an earlier version of cdkd has deployed.
    Upgrade,
    /// Rollbacks, also after an alarm.
    Rollback,
    /// Stacks that are pruned or expire.
    Leaving,
    Rules,
    /// Templates that CloudFormation has to expand.
    Macros,
    /// Reads of outputs with `Fn::GetStackOutput`.
    Reads,
    /// A stack in a second region.
    Regions,
    /// Stacks that only `addDependency` links.
    Dependencies,
    /// Functions with a version behind an alias.
    Versions,
    /// Conditions, also on a parameter that an earlier stack writes.
    Conditions,
    /// Custom resources whose handlers are in other stacks.
    CustomResources,
}

struct Generator {
    random: Rng,
    features: BTreeSet<Feature>,
    apps: Apps,
    /// The edits of the current step so far.
    edits: Vec<Edit>,
    marks: u8,
    exports: u8,
}

pub fn history(seed: u64, without: &[Feature]) -> History {
    let mut generator = Generator::new(seed, BTreeSet::new());
    for feature in Feature::value_variants() {
        if generator.chance(60) && !without.contains(feature) {
            generator.features.insert(*feature);
        }
    }
    let abroad = if generator.has(Feature::Regions, 60) { generator.pick(STACKS) } else { None };
    generator.apps = Apps::new(abroad);
    let mut steps = generator.beginning();
    for step in &mut steps {
        if let Action::Deploy(deploy) = &mut step.action {
            deploy.is_named = generator.has(Feature::Leaving, 95);
            deploy.no_early_creates = seed % 8 == 5;
            deploy.expires = generator.has(Feature::Leaving, 60);
        }
    }
    for _ in 0..generator.random.u8(4..10) {
        steps.extend(generator.steps());
    }
    for step in &mut steps {
        step.seeks_way_on = generator.chance(40);
    }
    if seed % 8 == 6 {
        steps.iter_mut().skip(2).step_by(2).for_each(move_to_terminal);
    }
    if seed % 5 < 2 {
        steps.iter_mut().for_each(import_by_name);
    }
    if seed % 4 == 2 {
        steps.iter_mut().for_each(meet_what_is_live);
    }
    if seed % 4 == 1 && generator.features.contains(&Feature::Secrets) {
        steps.push(Step { action: Action::RotateSecret, faults: generator.faults(), ..Step::default() });
    }
    let stacks_per_wave = match seed % 8 {
        3 => Some(1),
        7 => Some(2),
        _ => None,
    };
    History { seed, stacks_per_wave, abroad, reads_settings: true, steps, ..History::default() }
}

/// Beside another run, the checker could not know which exports exist when the stacks are selected.
fn import_by_name(step: &mut Step) {
    if let Action::Deploy(deploy) = &mut step.action {
        deploy.imports_by_name = step.beside.is_none();
    }
}

/// Lets a deploy be planned over hotfixes, and find by itself what it imports. Beside another run, the checker could not know the result.
fn meet_what_is_live(step: &mut Step) {
    if let Action::Deploy(deploy) = &mut step.action
        && step.beside.is_none()
    {
        step.has_hotfixes = true;
        deploy.imports_existing = deploy.adopts_resources && !deploy.moves_equal && !deploy.moves_listed;
    }
}

/// Gives a deploy the input that `cdkdctl` sends from a terminal. Its dry run tells whether there is anything to ask.
fn move_to_terminal(step: &mut Step) {
    if let Action::Deploy(deploy) = &mut step.action
        && !deploy.options.publish_only
    {
        deploy.stops_to_ask = true;
        deploy.is_planned = true;
        deploy.options.require_approval = Approval::Broadening;
    }
}

impl Generator {
    fn new(seed: u64, features: BTreeSet<Feature>) -> Self {
        Self {
            random: Rng::with_seed(seed),
            features,
            apps: Apps::default(),
            edits: Vec::new(),
            marks: 0,
            exports: 0,
        }
    }

    fn chance(&mut self, percent: u8) -> bool {
        self.random.u8(..100) < percent
    }

    fn has(&mut self, feature: Feature, percent: u8) -> bool {
        self.features.contains(&feature) && self.chance(percent)
    }

    /// Keeps a value by chance. Without a value it draws no number.
    fn sometimes<T>(&mut self, value: Option<T>, percent: u8) -> Option<T> {
        let value = value?;
        self.chance(percent).then_some(value)
    }

    /// Sometimes chooses a resource of a stack, if the history has a feature.
    fn slot_for(&mut self, stack: StackName, feature: Feature, percent: u8) -> Option<Slot> {
        let (slot, _) = self.resource(stack)?;
        self.has(feature, percent).then_some(slot)
    }

    fn pick<T>(&mut self, items: impl IntoIterator<Item = T>) -> Option<T> {
        self.random.choice(Vec::from_iter(items))
    }

    /// Returns the apps with the edits of the current step.
    fn now(&self) -> Apps {
        let mut apps = self.apps.clone();
        apps.edit(&self.edits);
        apps
    }

    fn take_edits(&mut self) -> Vec<Edit> {
        self.apps = self.now();
        std::mem::take(&mut self.edits)
    }

    fn step(&mut self, action: Action) -> Step {
        Step { edits: self.take_edits(), action, ..Step::default() }
    }

    fn stacks(&self) -> Vec<StackName> {
        self.now()
            .stacks
            .iter()
            .filter(|(_, declared)| !declared.resources.is_empty())
            .map(|(name, _)| *name)
            .collect()
    }

    fn stack(&mut self) -> StackName {
        self.pick(self.stacks()).unwrap_or('A')
    }

    fn resource(&mut self, stack: StackName) -> Option<(Slot, Resource)> {
        self.pick(self.now().stacks.remove(&stack)?.resources)
    }

    fn free_slot(&mut self, stack: StackName) -> Option<Slot> {
        let taken = self.now().stacks.remove(&stack).unwrap_or_default();
        let nests = self.has(Feature::Nested, 100);
        self.pick(
            (0..SLOTS).filter(|slot| !taken.resources.contains_key(slot) && (nests || !is_nested(*slot))),
        )
    }

    /// Returns an import of what an earlier stack exports under a name with one of these first letters.
    fn import(&mut self, stack: StackName, classes: &str) -> Option<Source> {
        let earlier = self
            .now()
            .stacks
            .into_iter()
            .filter(|(name, other)| *name < stack && !other.resources.is_empty());
        let names = earlier.flat_map(|(_, declared)| declared.exports.into_keys());
        self.pick(names.filter(|name| classes.contains(&name[..1]))).map(Source::Import)
    }

    /// Returns a reference to a resource of the stack in a slot below this one.
    fn reference(&mut self, stack: StackName, below: Slot) -> Option<Source> {
        let (slot, resource) = self
            .pick(self.now().stacks.remove(&stack)?.resources.into_iter().filter(|entry| entry.0 < below))?;
        match resource.kind {
            Kind::Param => Some(Source::ValueOf(slot)),
            Kind::Queue if self.chance(40) => Some(Source::Arn(slot)),
            Kind::Queue | Kind::Layer => Some(Source::Ref(slot)),
            Kind::Function | Kind::Handler | Kind::Custom | Kind::Switch => None,
        }
    }

    fn word(&mut self) -> Source {
        if self.chance(25) { Source::Parameter } else { Source::Word(self.random.u8(..4)) }
    }

    fn value(&mut self, stack: StackName, slot: Slot) -> Source {
        let found = match self.random.u8(..10) {
            _ if self.has(Feature::Reads, 33) => self.read(stack),
            0..5 => self.import(stack, "WXS"),
            5..7 => self.reference(stack, slot),
            7 => self.has(Feature::Secrets, 100).then_some(Source::Secret),
            _ => None,
        };
        found.unwrap_or_else(|| self.word())
    }

    fn name(&mut self, stack: StackName, slot: Slot) -> Source {
        let found = if self.chance(70) { self.import(stack, "W") } else { self.reference(stack, slot) };
        found
            .filter(|source| !matches!(source, Source::Ref(_) | Source::Arn(_)))
            .unwrap_or_else(|| self.word())
    }

    fn add(&mut self, stack: StackName) -> Option<Slot> {
        let slot = self.free_slot(stack)?;
        self.marks += 1;
        let kind = match self.chance(30) {
            true => Kind::Param,
            false if self.has(Feature::Assets, 15) => Kind::Layer,
            false if self.has(Feature::Versions, 20) => Kind::Function,
            false => Kind::Queue,
        };
        let resource = Resource {
            kind,
            mark: self.marks,
            value: if kind == Kind::Layer { Source::Word(0) } else { self.value(stack, slot) },
            name: if kind == Kind::Queue && self.has(Feature::Names, 35) {
                self.name(stack, slot)
            } else {
                Source::Nothing
            },
            is_retained: kind == Kind::Queue && self.has(Feature::Retain, 20),
            handler: 0,
        };
        self.edits.push(Edit::Put(stack, slot, resource));
        Some(slot)
    }

    /// Gives a stack an export, under a new name or under one that it has.
    fn export(&mut self, stack: StackName, name: Option<String>) {
        let passed_on = if self.chance(30) { self.import(stack, "WXS") } else { None };
        let secret = self.has(Feature::Secrets, 12).then_some(Source::Secret);
        let value =
            passed_on.or(secret).or_else(|| self.reference(stack, SLOTS)).unwrap_or_else(|| self.word());
        let class = match &value {
            Source::Import(name) => name[..1].to_owned(),
            Source::Secret => "S".to_owned(),
            Source::Ref(_) | Source::Arn(_) => "X".to_owned(),
            Source::ValueOf(_) if self.chance(35) => "X".to_owned(),
            _ => "W".to_owned(),
        };
        self.exports += 1;
        let name = name.unwrap_or_else(|| format!("{class}{}", self.exports));
        let is_nested = self.has(Feature::Nested, 20);
        self.edits.push(Edit::Export(stack, name, Export { value, is_nested }));
    }

    fn setting(&mut self) -> Option<Setting> {
        let switch = if self.chance(75) { Some(true) } else { self.pick([None, Some(false)])? };
        match self.random.u8(..8) {
            0..3 => self.has(Feature::Proxy, 100).then_some(Setting::ProxyExports(switch)),
            3 => self.has(Feature::Proxy, 100).then_some(Setting::ProxyImports(switch)),
            4..6 => self
                .has(Feature::Roles, 100)
                .then_some(Setting::Role(switch.filter(|is_on| *is_on).map(|_| Role::Team))),
            6 => Some(Setting::Tag(Some(self.random.u8(..3)))),
            _ => self.has(Feature::Guards, 50).then_some(Setting::Protected(switch == Some(true))),
        }
    }

    /// Gives a stack its first resources, links and settings.
    fn declare(&mut self, stack: StackName) {
        for _ in 0..self.random.u8(1..4) {
            self.add(stack);
        }
        for _ in 0..self.random.u8(1..3) {
            self.export(stack, None);
        }
        self.link(stack);
        if let Some(setting) = self.setting() {
            self.edits.push(Edit::Set(stack, setting));
        }
        if self.has(Feature::Macros, 30) {
            self.edits.push(Edit::Set(stack, Setting::Macro(true)));
        }
    }

    fn beginning(&mut self) -> Vec<Step> {
        let mut stacks = STACKS.to_vec();
        for spare in ['B', 'C', 'E'] {
            if stacks.len() > 3 && self.chance(45) {
                stacks.retain(|name| *name != spare);
            }
        }
        for stack in stacks {
            self.declare(stack);
        }
        let mut steps = Vec::new();
        if self.has(Feature::Adopt, 50) {
            let created: Vec<_> = self.stacks().into_iter().take(self.random.usize(1..3)).collect();
            steps.extend(created.iter().map(|stack| self.step(Action::CdkDeploy(*stack))));
            if self.chance(50) {
                // The consumers come before the adoption.
                let stacks =
                    self.stacks().into_iter().filter(|name| !created.contains(name)).collect::<Vec<_>>();
                let options = Options { exclusively: true, ..Options::default() };
                let deploy = |app| Deploy {
                    app,
                    stacks: stacks.clone(),
                    options: options.clone(),
                    ..Deploy::default()
                };
                steps.extend([0, 1].map(|app| self.step(Action::Deploy(deploy(app)))));
            }
            steps.push(self.step(Action::ImportInCloudFormation(usize::from(steps.len() % 2 == 0))));
            if self.has(Feature::Guards, 40) {
                let refused = Adopt { needs_approval: true, ..self.adopt(created.clone()) };
                steps.push(self.step(Action::Adopt(refused)));
            }
            let adopt = Action::Adopt(self.adopt(created));
            steps.push(Step { faults: self.faults(), ..self.step(adopt) });
        }
        for app in [0, 1] {
            let faults = if self.chance(30) { self.faults() } else { Vec::new() };
            steps.push(Step { faults, ..self.step(Action::Deploy(Deploy { app, ..Deploy::default() })) });
        }
        if self.has(Feature::Upgrade, 35) {
            steps.push(self.step(Action::EarlierVersion));
        }
        if self.has(Feature::Proxy, 60) {
            let count = self.random.usize(1..4);
            steps.push(self.step(Action::ImportInCloudFormation(count)));
        }
        steps
    }

    /// Edits a stack. Returns `None` if the edit does not fit.
    fn edit(&mut self, stack: StackName) -> Option<()> {
        let of_app = STACKS.into_iter().filter(|other| app_of(*other) == app_of(stack));
        let exports = self.now().stacks.remove(&stack)?.exports;
        if self.chance(30) && self.relink(stack).is_some() {
            return Some(());
        }
        let edit = match self.random.u8(..100) {
            0..10 => return self.add(stack).map(drop),
            10..26 => {
                let (slot, mut resource) = self.resource(stack)?;
                match resource.kind {
                    Kind::Layer | Kind::Switch => resource.value = Source::Word(self.random.u8(..4)),
                    Kind::Queue if self.has(Feature::Names, 40) => resource.name = self.name(stack, slot),
                    _ => resource.value = self.value(stack, slot),
                }
                Edit::Put(stack, slot, resource)
            }
            26..38 => {
                let (slot, _) = self.resource(stack)?;
                for (name, _) in exports.into_iter().filter(|(_, export)| export.value.slot() == Some(slot)) {
                    self.unexport(&name);
                }
                Edit::Remove(stack, slot)
            }
            38..50 => Edit::Move((stack, self.resource(stack)?.0), (stack, self.free_slot(stack)?)),
            50..62 => {
                let other = self.pick(of_app)?;
                let (slot, _) = self.resource(stack)?;
                for (name, _) in exports.into_iter().filter(|(_, export)| export.value.slot() == Some(slot)) {
                    if self.chance(30) {
                        self.unexport(&name);
                    }
                }
                Edit::Move((stack, slot), (other, self.free_slot(other)?))
            }
            62..65 if self.has(Feature::Moves, 100) => Edit::Rename(stack, self.pick(of_app)?),
            65..68 => {
                // An equal resource tempts `--moves auto`.
                let other = self.pick(of_app)?;
                let (_, resource) = self.resource(stack)?;
                if resource.kind.has_fixed_name() {
                    return None;
                }
                Edit::Put(other, self.free_slot(other)?, Resource { name: Source::Nothing, ..resource })
            }
            68..82 => {
                let name = self.pick(exports.into_keys());
                let name = self.sometimes(name, 65);
                let exporter = if self.chance(20) { self.pick(of_app)? } else { stack };
                self.export(exporter, name);
                return Some(());
            }
            82..90 => {
                let name = self.pick(exports.into_keys())?;
                self.unexport(&name);
                return Some(());
            }
            90..93 if self.has(Feature::Macros, 100) => Edit::Set(stack, Setting::Macro(self.chance(60))),
            _ => Edit::Set(stack, self.setting()?),
        };
        self.edits.push(edit);
        Some(())
    }

    /// Removes an export, and mostly its imports too.
    fn unexport(&mut self, name: &str) {
        self.edits.push(Edit::Unexport(name.to_owned()));
        for (stack, _) in
            self.now().stacks.into_iter().filter(|(_, declared)| declared.imports().contains(name))
        {
            if !self.has(Feature::Retire, 25) {
                self.edits.push(Edit::Unimport(stack, name.to_owned()));
            }
        }
    }

    fn options(&mut self) -> Options {
        let mut options = Options {
            rollback: self.chance(88),
            cfn_fallback: self.chance(97),
            service_calls: self.chance(75),
            previous_parameters: self.chance(92),
            stack_concurrency: NonZero::new(u32::from(self.chance(10))),
            wait: if self.chance(5) { Wait::Settled } else { Wait::Usable },
            ..Options::default()
        };
        if self.has(Feature::Follow, 55) {
            options.on_export_change = OnExportChange::Follow;
        } else if self.has(Feature::Guards, 30) {
            options.on_export_change = OnExportChange::Refuse;
        }
        if self.has(Feature::Retire, 60) {
            options.on_export_removal = OnExportRemoval::Retire;
        }
        options
    }

    fn some_stacks(&mut self, first: StackName) -> Vec<StackName> {
        let share = self.pick([0, 30, 100]).unwrap_or_default();
        let others = self.stacks().into_iter().filter(|other| *other != first && self.chance(share));
        [first].into_iter().chain(others).collect()
    }

    /// Edits a stack, and returns a deploy of it.
    fn deploy(&mut self, stack: StackName) -> Deploy {
        let app = app_of(stack);
        if self.apps.stacks.iter().any(|(name, declared)| app_of(*name) == app && declared.is_broken)
            && self.chance(40)
            || self.chance(8)
        {
            self.edits.push(Edit::Revert(app));
        } else {
            for _ in 0..self.random.u8(1..3) {
                let edited = if self.chance(80) { stack } else { self.stack() };
                self.edit(edited);
            }
        }
        for (name, declared) in self.now().stacks.into_iter().filter(|(name, _)| app_of(*name) == app) {
            if declared.is_broken && self.chance(85) {
                self.edits.push(Edit::Set(name, Setting::Broken(false)));
            }
            if declared.role == Some(Role::Powerless) {
                self.edits.push(Edit::Set(name, Setting::Role(Some(Role::Team))));
            }
        }
        if self.has(Feature::Failures, 25) {
            let broken =
                self.pick(self.stacks().into_iter().filter(|name| app_of(*name) == app)).unwrap_or(stack);
            let setting = if self.has(Feature::Roles, 25) {
                Setting::Role(Some(Role::Powerless))
            } else {
                Setting::Broken(true)
            };
            self.edits.push(Edit::Set(broken, setting));
        }
        let mut options = Options { exclusively: self.chance(30), ..self.options() };
        options.use_cdk_bootstrap_assets = self.has(Feature::Assets, 5).then_some(true);
        options.publish_only = self.has(Feature::Assets, 2);
        if self.has(Feature::Guards, 8) {
            options.on_data_loss = OnDataLoss::Refuse;
        } else if self.has(Feature::Guards, 5) {
            options.require_approval = Approval::Destructive;
        }
        let resource = self.resource(stack).map(|(slot, _)| (stack, slot));
        let mut deploy = Deploy {
            app,
            stacks: if self.chance(40) { self.some_stacks(stack) } else { Vec::new() },
            options,
            moves_equal: self.has(Feature::Moves, 50),
            moves_listed: self.has(Feature::Moves, 30),
            recreate: self.sometimes(resource, 12),
            allow_data_loss: if resource.is_some() && self.has(Feature::Guards, 5) { resource } else { None },
            parameter: (self.chance(15) || self.has(Feature::Conditions, 10)).then(|| self.random.u8(..3)),
            tag: self.chance(4).then(|| self.random.u8(..3)),
            namesakes: Vec::new(),
            notifies: self.chance(4),
            adopts_resources: self.has(Feature::Names, 60),
            imports_existing: false,
            is_planned: self.has(Feature::Plans, 60),
            is_named: self.has(Feature::Leaving, 95),
            prunes: self.has(Feature::Leaving, 50),
            is_guest: self.has(Feature::Leaving, 12),
            has_empty_stacks: self.has(Feature::Leaving, 25),
            expires: self.has(Feature::Leaving, 30),
            never_expires: false,
            alarm: self.has(Feature::Rollback, 15).then(|| self.chance(70)),
            imports_by_name: false,
            is_alarm_early: false,
            no_early_creates: false,
            stops_to_ask: false,
        };
        deploy.is_alarm_early = deploy.alarm == Some(true) && self.chance(40);
        deploy
    }

    fn adopt(&mut self, stacks: Vec<StackName>) -> Adopt {
        let is_rolled_back = self.features.contains(&Feature::Release);
        Adopt { stacks, needs_approval: false, is_rolled_back, is_planned: self.has(Feature::Plans, 60) }
    }

    fn destroy(&mut self, stack: StackName) -> Destroy {
        Destroy {
            stacks: self.some_stacks(stack),
            retain: self.slot_for(stack, Feature::Retain, 20),
            retain_all: self.has(Feature::Retain, 10),
            waits: self.has(Feature::Overlap, 50),
            one_at_a_time: self.chance(10),
            is_planned: self.has(Feature::Rules, 60),
            names_earlier_plan: self.has(Feature::Rules, 25),
            allow_data_loss: self.slot_for(stack, Feature::Guards, 10),
        }
    }

    fn redeploy(&mut self, stack: StackName) -> Redeploy {
        let slot = self.resource(stack).map(|(slot, _)| slot);
        let forget = self.sometimes(slot, 30);
        let stacks = if forget.is_some() { vec![stack] } else { self.some_stacks(stack) };
        Redeploy { stacks, options: self.options(), forget, is_planned: self.has(Feature::Plans, 40) }
    }

    fn upkeep(&mut self, stack: StackName) -> Action {
        let stacks = if self.chance(70) { Vec::new() } else { vec![stack] };
        match self.random.u8(..10) {
            0..3 => Action::Scrub(stacks),
            3..7 => Action::CollectGarbage,
            7 => Action::AcceptDrift(stacks),
            8 => Action::RebuildIndex,
            _ => Action::Unlock(stack),
        }
    }

    fn faults(&mut self) -> Vec<Fault> {
        use Mishap::{Dies, FailsLate, Killed, Refused, Stopped, Throttled, Unanswered, Unavailable};
        let count = if self.has(Feature::Faults, 45) { self.random.u8(1..4) } else { 0 };
        let targets = [
            (Target::Resource, 4),
            (Target::Record, 10),
            (Target::Stack, 3),
            (Target::Write, 80),
            (Target::Read, 150),
        ];
        let fault = |_| {
            let (on, most) = self.pick(targets.into_iter().chain(targets.into_iter().take(2)))?;
            let anywhere = [Refused, Refused, Unavailable, Unanswered, Dies, Stopped, Killed];
            let of_resources =
                if on == Target::Resource { vec![FailsLate, FailsLate, Throttled] } else { Vec::new() };
            let mishap = self.pick(anywhere.into_iter().chain(of_resources))?;
            Some(Fault { on, at: self.random.u32(..most), mishap, ..Fault::default() })
        };
        (0..count).filter_map(fault).collect()
    }

    fn overlap(&mut self) -> Overlap {
        let stack = self.stack();
        let action = match self.random.u8(..10) {
            0..2 => Action::Destroy(self.destroy(stack)),
            2 if self.has(Feature::Upkeep, 100) => self.upkeep(stack),
            _ => {
                let mut deploy = Deploy { is_planned: false, ..self.deploy(stack) };
                if self.chance(50) {
                    deploy.options.lock_timeout.lock_wait_seconds = 600;
                    deploy.options.lock_timeout.supersede = self.chance(30);
                }
                Action::Deploy(deploy)
            }
        };
        Overlap { after: self.random.u64(..4000).saturating_sub(500), edits: self.take_edits(), action }
    }

    /// Returns the next step, with those that mostly follow it.
    fn steps(&mut self) -> Vec<Step> {
        let stack = self.stack();
        let actions = match self.random.u8(..100) {
            0..9 => vec![Action::Destroy(self.destroy(stack))],
            9..18 if self.has(Feature::Redeploy, 100) => vec![Action::Redeploy(self.redeploy(stack))],
            18..26 if self.has(Feature::Plans, 100) => {
                vec![Action::Plan(self.deploy(stack)), Action::DeployPlan]
            }
            26 if self.has(Feature::Plans, 25) => vec![Action::DeployUnknownPlan],
            26 if self.has(Feature::Plans, 100) => vec![Action::DeployPlan],
            27..33 if self.has(Feature::Release, 100) => {
                let stacks = self.stacks().into_iter().take(self.random.usize(1..6)).collect::<Vec<_>>();
                let release = Action::Release(Release { stacks: stacks.clone(), alone: self.chance(70) });
                let adopt = Action::Adopt(self.adopt(stacks));
                [release].into_iter().chain(self.has(Feature::Adopt, 90).then_some(adopt)).collect()
            }
            33..39 if self.has(Feature::Tool, 100) => {
                let version = if self.chance(60) { 16 } else { 9 };
                let format = ToolRecord { version, keeps_fields: self.chance(50) };
                vec![Action::ToolDeploy(stack, format), Action::Adopt(self.adopt(vec![stack]))]
            }
            39..47 if self.has(Feature::Upkeep, 100) => vec![self.upkeep(stack)],
            47..51 if self.has(Feature::Proxy, 100) => {
                vec![Action::ImportInCloudFormation(self.random.usize(..4))]
            }
            51..64 | 79..86 if self.has(Feature::Rollback, 100) => {
                let before = self.chance(50).then(|| self.random.usize(..3));
                let stacks = if self.chance(20) { self.some_stacks(stack) } else { Vec::new() };
                let is_planned = self.has(Feature::Plans, 40);
                let rollback = Rollback {
                    app: app_of(stack),
                    before,
                    stacks,
                    options: self.options(),
                    is_planned,
                    is_repeated: self.chance(30),
                };
                vec![Action::Deploy(self.deploy(stack)), Action::Rollback(rollback)]
            }
            64..69 if self.has(Feature::Leaving, 100) => vec![Action::Expire],
            69..74 if self.has(Feature::Rules, 100) => {
                let rules = [Rule::SavedPlan, Rule::NamedDataLoss, Rule::Review, Rule::NoNewQueue];
                let often = [Rule::SavedPlan, Rule::NoNewQueue];
                let rule = self.pick(rules.into_iter().chain(often)).unwrap_or(Rule::Review);
                let then = self.chance(50).then(|| Action::Destroy(self.destroy(stack)));
                [Action::SetRule(rule, stack)].into_iter().chain(then).collect()
            }
            74..79 if self.has(Feature::Leaving, 100) => {
                let resources = self.now().stacks.remove(&stack).unwrap_or_default().resources;
                self.edits.extend(resources.into_keys().map(|slot| Edit::Remove(stack, slot)));
                vec![Action::Deploy(self.deploy(stack))]
            }
            _ => vec![Action::Deploy(self.deploy(stack))],
        };
        let step = |action| {
            let overlaps = matches!(
                action,
                Action::Deploy(_) | Action::Destroy(_) | Action::Redeploy(_) | Action::Rollback(_)
            );
            let step = Step { faults: self.faults(), ..self.step(action) };
            Step { beside: (overlaps && self.has(Feature::Overlap, 25)).then(|| self.overlap()), ..step }
        };
        actions.into_iter().map(step).collect()
    }
}
