//! The two apps of a history, and the edits that people make to them.
//!
//! The stacks `A`, `B` and `C` belong to the first app, `D` and `E` to the second. A stack needs only stacks before it, and
//! a resource refers only to those in lower slots, so there are no cycles.

pub mod things;
mod valid;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use self::things::{Letter, Thing, Things};

pub type StackName = char;
/// The place of a resource in its stack.
pub type Slot = u8;

pub const STACKS: [StackName; 5] = ['A', 'B', 'C', 'D', 'E'];
pub const SLOTS: Slot = 6;
/// The logical id of the nested stack.
pub const INNER: &str = "Inner";
/// The logical id of the queue that has a condition.
pub const OPTIONAL: &str = "Optional";
/// What follows the logical id of a function in that of its alias.
pub const ALIAS_SUFFIX: &str = "Aliaslive";

pub fn app_of(stack: StackName) -> usize {
    usize::from(stack >= 'D')
}

pub fn is_nested(slot: Slot) -> bool {
    (2..4).contains(&slot)
}

pub fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Where a value comes from.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Source {
    #[default]
    Nothing,
    Word(u8),
    /// The parameter of the stack.
    Parameter,
    /// The physical id of a queue or a layer.
    Ref(Slot),
    /// The ARN of a queue.
    Arn(Slot),
    /// The attribute `Value` of a parameter.
    ValueOf(Slot),
    Import(String),
    /// The output of another stack that has this number.
    Read(StackName, u8),
    Secret,
    /// The secret that the cdkd command line tool writes down.
    Leaked,
}

impl Source {
    pub const fn slot(&self) -> Option<Slot> {
        match self {
            Self::Ref(slot) | Self::Arn(slot) | Self::ValueOf(slot) => Some(*slot),
            _ => None,
        }
    }

    const fn slot_mut(&mut self) -> Option<&mut Slot> {
        match self {
            Self::Ref(slot) | Self::Arn(slot) | Self::ValueOf(slot) => Some(slot),
            _ => None,
        }
    }
}

/// What a value may be. Each class includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Class {
    /// It can be part of a name.
    Word,
    Plain,
    Secret,
    /// It comes from a read of an output, which holds nothing. So no export passes it on.
    Read,
}

/// The first letter of an export's name says its class.
fn class_of(export: &str) -> Class {
    match export.chars().next() {
        Some('W') => Class::Word,
        Some('X') => Class::Plain,
        _ => Class::Secret,
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    #[default]
    Queue,
    Param,
    /// Its content is an asset.
    Layer,
    /// It has a version and an alias, as SAM makes them for `AutoPublishAlias`.
    Function,
    /// A function with a fixed name that handles custom resources.
    Handler,
    Custom,
    /// A parameter with a fixed name, on which the conditions of later stacks depend.
    Switch,
}

impl Kind {
    /// Returns the name of a handler or a switch.
    pub fn fixed_name(self, mark: u8) -> String {
        format!("{self:?}-{mark}").to_lowercase()
    }

    pub const fn has_fixed_name(self) -> bool {
        matches!(self, Self::Handler | Self::Switch)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Resource {
    #[serde(skip_serializing_if = "is_default")]
    pub kind: Kind,
    /// A property that tells resources apart. Those with the same mark may be equal.
    pub mark: u8,
    /// What the resource is given, or the word that is the content of a layer.
    #[serde(skip_serializing_if = "is_default")]
    pub value: Source,
    /// The end of the fixed name of a queue.
    #[serde(skip_serializing_if = "is_default")]
    pub name: Source,
    #[serde(skip_serializing_if = "is_default")]
    pub is_retained: bool,
    /// The mark of the handler of a custom resource.
    #[serde(skip_serializing_if = "is_default")]
    pub handler: u8,
}

impl Resource {
    pub fn logical_id(&self, slot: Slot) -> String {
        match self.kind {
            // A custom resource cannot change its handler.
            Kind::Custom => format!("Custom{slot}Of{}", self.handler),
            kind => format!("{kind:?}{slot}"),
        }
    }

    /// Returns the logical id, after that of the nested stack.
    pub fn path(&self, slot: Slot) -> String {
        if is_nested(slot) { format!("{INNER}~{}", self.logical_id(slot)) } else { self.logical_id(slot) }
    }

    /// Returns what follows the logical id of a function in that of its version. SAM takes a short hash, which covers no references.
    pub fn version_suffix(&self) -> String {
        format!("Version{:010x}", self.mark)
    }

    pub fn version_path(&self, slot: Slot) -> String {
        self.path(slot) + &self.version_suffix()
    }

    pub fn alias_path(&self, slot: Slot) -> String {
        self.path(slot) + ALIAS_SUFFIX
    }

    /// Whether two resources may be the same one at two places.
    pub fn is_like(&self, other: &Self) -> bool {
        self.kind == other.kind && self.mark == other.mark
    }

    /// Returns the fixed name of a queue from the value of its `name`.
    pub fn queue_name(&self, word: &str) -> String {
        format!("fixed-{}-{word}", self.mark)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Export {
    pub value: Source,
    #[serde(skip_serializing_if = "is_default")]
    pub is_nested: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Role {
    Team,
    /// It may not change anything.
    Powerless,
}

/// A queue that exists only while a condition is true.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Optional {
    pub mark: u8,
    /// The mark of the switch that decides. Without one, the parameter of the stack does.
    #[serde(skip_serializing_if = "is_default")]
    pub switch: Option<u8>,
}

impl Optional {
    /// The values of a switch and of the parameter that make the condition true.
    pub const SWITCH_ON: &str = "w1";
    pub const PARAMETER_ON: &str = "p1";

    pub fn is_turned_on_by(value: &str) -> bool {
        [Self::SWITCH_ON, Self::PARAMETER_ON].contains(&value)
    }
}

/// A change of what a stack has besides resources and exports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Setting {
    ProxyExports(Option<bool>),
    ProxyImports(Option<bool>),
    Role(Option<Role>),
    Tag(Option<u8>),
    Protected(bool),
    Broken(bool),
    Macro(bool),
    /// Whether `addDependency` puts the stack after this one.
    DependsOn(StackName, bool),
    Optional(Option<Optional>),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stack {
    pub resources: BTreeMap<Slot, Resource>,
    /// A stack that has ever had things stays in its app without them.
    pub things: Option<Things>,
    pub exports: BTreeMap<String, Export>,
    /// The outputs that other stacks may read, by their numbers.
    pub outputs: BTreeMap<u8, Source>,
    /// The stacks that come before it although it has no value of them.
    pub depends_on: BTreeSet<StackName>,
    pub optional: Option<Optional>,
    pub proxy_exports: Option<bool>,
    pub proxy_imports: Option<bool>,
    pub role: Option<Role>,
    pub tag: Option<u8>,
    pub is_protected: bool,
    /// Whether it has a last resource that AWS refuses.
    pub is_broken: bool,
    /// Whether CloudFormation has to expand its templates.
    pub has_macro: bool,
}

impl Stack {
    pub fn has_nested(&self) -> bool {
        self.resources.keys().copied().any(is_nested)
    }

    pub fn shares_resource_with(&self, other: &Self) -> bool {
        self.resources.values().any(|own| other.resources.values().any(|resource| resource.is_like(own)))
    }

    pub fn sources(&self) -> impl Iterator<Item = &Source> {
        let of_resources = self.resources.values().flat_map(|resource| [&resource.value, &resource.name]);
        of_resources.chain(self.exports.values().map(|export| &export.value)).chain(self.outputs.values())
    }

    fn sources_mut(&mut self) -> impl Iterator<Item = &mut Source> {
        let of_resources =
            self.resources.values_mut().flat_map(|resource| [&mut resource.value, &mut resource.name]);
        of_resources
            .chain(self.exports.values_mut().map(|export| &mut export.value))
            .chain(self.outputs.values_mut())
    }

    pub fn imports(&self) -> BTreeSet<&str> {
        self.sources()
            .filter_map(|source| if let Source::Import(name) = source { Some(name.as_str()) } else { None })
            .collect()
    }

    /// Returns the outputs that it reads, each with its stack.
    pub fn reads(&self) -> BTreeSet<(StackName, u8)> {
        self.sources()
            .filter_map(
                |source| {
                    if let Source::Read(stack, number) = source { Some((*stack, *number)) } else { None }
                },
            )
            .collect()
    }

    pub fn is_read(&self, source: &Source) -> bool {
        self.class(source) == Some(Class::Read)
    }

    /// Whether the imitations of CloudFormation and of the cdkd command line tool know all that it has.
    pub fn is_basic(&self) -> bool {
        let is_known = |resource: &Resource| matches!(resource.kind, Kind::Queue | Kind::Param | Kind::Layer);
        self.resources.values().all(is_known)
            && self.reads().is_empty()
            && self.optional.is_none()
            && self.things.is_none()
    }

    /// Returns the class of a value, or `None` if it refers to nothing.
    fn class(&self, source: &Source) -> Option<Class> {
        let resource = source.slot().and_then(|slot| self.resources.get(&slot));
        match (source, resource.map(|resource| resource.kind)) {
            (Source::Nothing | Source::Word(_) | Source::Parameter, _) => Some(Class::Word),
            (Source::Ref(_), Some(Kind::Queue | Kind::Layer)) | (Source::Arn(_), Some(Kind::Queue)) => {
                Some(Class::Plain)
            }
            (Source::ValueOf(_), Some(Kind::Param)) => {
                self.class(&resource?.value).filter(|class| *class != Class::Secret)
            }
            (Source::Import(name), _) => Some(class_of(name)),
            (Source::Read(..), _) => Some(Class::Read),
            (Source::Secret | Source::Leaked, _) => Some(Class::Secret),
            _ => None,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Edit {
    Put(StackName, Slot, Resource),
    Remove(StackName, Slot),
    /// Moves a resource to a free slot. What refers to it in its stack, and the exports and outputs that name it, go along.
    Move((StackName, Slot), (StackName, Slot)),
    /// Sets or removes the thing with this letter.
    Thing(StackName, Letter, Option<Thing>),
    /// Gives a stack the name of one that the app does not have.
    Rename(StackName, StackName),
    /// Lets this stack have an export, and no other.
    Export(StackName, String, Export),
    Unexport(String),
    /// Sets or removes the output with this number.
    Output(StackName, u8, Option<Source>),
    /// Removes all imports of a name from a stack.
    Unimport(StackName, String),
    Set(StackName, Setting),
    /// Gives an app the stacks that it had before the last step that has changed it.
    Revert(usize),
}

#[derive(Clone, Debug, Default)]
pub struct Apps {
    pub stacks: BTreeMap<StackName, Stack>,
    earlier: [BTreeMap<StackName, Stack>; 2],
    /// The last stack in the order that has ever had each export.
    pub exporters: BTreeMap<String, StackName>,
    /// The stack that is in the second region.
    abroad: Option<StackName>,
}

impl Apps {
    pub fn new(abroad: Option<StackName>) -> Self {
        Self { abroad, ..Self::default() }
    }

    /// Makes the edits of one step. Those that do not fit change nothing, so a history stays valid when it is shrunk.
    pub fn edit(&mut self, edits: &[Edit]) {
        let before = self.stacks.clone();
        for edit in edits {
            self.edit_once(edit);
        }
        self.note_exporters();

        for (app, earlier) in self.earlier.iter_mut().enumerate() {
            let of = |all: &BTreeMap<StackName, Stack>| -> BTreeMap<_, _> {
                all.clone().into_iter().filter(|(name, _)| app_of(*name) == app).collect()
            };
            if of(&before) != of(&self.stacks) {
                *earlier = of(&before);
            }
        }
    }

    /// Returns the apps as they were when they had these stacks. An export that has moved since is back in its place.
    #[must_use]
    pub fn with_stacks(&self, stacks: BTreeMap<StackName, Stack>) -> Self {
        let mut apps = Self { stacks, exporters: BTreeMap::new(), ..self.clone() };
        apps.note_exporters();
        apps
    }

    fn note_exporters(&mut self) {
        for (name, stack) in self.stacks.iter().filter(|(name, _)| self.abroad != Some(**name)) {
            for export in stack.exports.keys() {
                let last = self.exporters.entry(export.clone()).or_insert(*name);
                *last = (*last).max(*name);
            }
        }
    }

    /// Whether an app had stacks before the last step that has changed it.
    pub fn can_revert(&self, app: usize) -> bool {
        !self.earlier[app].is_empty()
    }

    fn stack(&mut self, name: StackName) -> &mut Stack {
        self.stacks.entry(name).or_default()
    }

    pub fn things(&mut self, name: StackName) -> &mut Things {
        self.stack(name).things.get_or_insert_with(|| Things::new(name))
    }

    fn edit_once(&mut self, edit: &Edit) {
        match edit.clone() {
            Edit::Put(stack, slot, resource) => drop(self.stack(stack).resources.insert(slot, resource)),
            Edit::Remove(stack, slot) => drop(self.stack(stack).resources.remove(&slot)),
            Edit::Move((from, old), (to, new)) => self.move_resource(from, old, to, new),
            Edit::Thing(stack, letter, thing) => {
                let declared = &mut self.things(stack).declared;
                declared.remove(&letter);
                declared.extend(thing.map(|thing| (letter, thing)));
            }
            Edit::Rename(from, to) => {
                if self.stack(to).resources.is_empty() {
                    *self.stack(to) = std::mem::take(self.stack(from));
                    self.redirect_reads(from, to, |_| true);
                }
            }
            Edit::Export(stack, name, export) => {
                self.edit_once(&Edit::Unexport(name.clone()));
                self.stack(stack).exports.insert(name, export);
            }
            Edit::Unexport(name) => {
                self.stacks.values_mut().for_each(|stack| drop(stack.exports.remove(&name)));
            }
            Edit::Output(stack, number, Some(value)) => drop(self.stack(stack).outputs.insert(number, value)),
            Edit::Output(stack, number, None) => drop(self.stack(stack).outputs.remove(&number)),
            Edit::Unimport(stack, name) => {
                let import = Source::Import(name);
                self.stack(stack)
                    .sources_mut()
                    .filter(|source| **source == import)
                    .for_each(|source| *source = Source::Nothing);
            }
            Edit::Set(stack, setting) => {
                let stack = self.stack(stack);
                match setting {
                    Setting::ProxyExports(is_on) => stack.proxy_exports = is_on,
                    Setting::ProxyImports(is_on) => stack.proxy_imports = is_on,
                    Setting::Role(role) => stack.role = role,
                    Setting::Tag(tag) => stack.tag = tag,
                    Setting::Protected(is_on) => stack.is_protected = is_on,
                    Setting::Broken(is_on) => stack.is_broken = is_on,
                    Setting::Macro(is_on) => stack.has_macro = is_on,
                    Setting::DependsOn(other, true) => drop(stack.depends_on.insert(other)),
                    Setting::DependsOn(other, false) => drop(stack.depends_on.remove(&other)),
                    Setting::Optional(optional) => stack.optional = optional,
                }
            }
            Edit::Revert(app) => {
                self.stacks.retain(|name, _| app_of(*name) != app);
                self.stacks.extend(self.earlier[app].clone());
            }
        }
    }

    fn move_resource(&mut self, from: StackName, old: Slot, to: StackName, new: Slot) {
        if self.stack(to).resources.contains_key(&new) {
            return;
        }
        let Some(resource) = self.stack(from).resources.remove(&old) else { return };
        self.stack(to).resources.insert(new, resource);
        if from == to {
            let slots = self.stack(from).sources_mut().filter_map(Source::slot_mut);
            slots.filter(|slot| **slot == old).for_each(|slot| *slot = new);
            return;
        }
        let leaving: Vec<_> =
            self.stack(from).exports.extract_if(.., |_, export| export.value.slot() == Some(old)).collect();
        for (name, mut export) in leaving {
            export.value.slot_mut().into_iter().for_each(|slot| *slot = new);
            self.stack(to).exports.insert(name, export);
        }
        let leaving: BTreeMap<_, _> =
            self.stack(from).outputs.extract_if(.., |_, output| output.slot() == Some(old)).collect();
        self.redirect_reads(from, to, |number| leaving.contains_key(&number));
        for (number, mut value) in leaving {
            value.slot_mut().into_iter().for_each(|slot| *slot = new);
            self.stack(to).outputs.insert(number, value);
        }
    }

    /// Lets the readers in the same app take some outputs from another stack, as the CDK does when a construct moves.
    fn redirect_reads(&mut self, from: StackName, to: StackName, has_moved: impl Fn(u8) -> bool) {
        let stacks = self.stacks.iter_mut().filter(|(name, _)| app_of(**name) == app_of(from));
        for source in stacks.flat_map(|(_, stack)| stack.sources_mut()) {
            if let Source::Read(producer, number) = source
                && *producer == from
                && has_moved(*number)
            {
                *producer = to;
            }
        }
    }
}
