//! Turns the stacks that edits have made into those that the CDK would synthesize, without what would make them invalid.

use std::collections::{BTreeMap, BTreeSet};

use super::{Apps, Class, Export, Kind, Resource, Source, Stack, StackName, app_of, class_of, is_nested};

type App = BTreeMap<StackName, Stack>;

impl Apps {
    pub fn valid(&self, app: usize) -> App {
        let mut valid = App::new();
        for (name, stack) in self.stacks.iter().filter(|(name, _)| app_of(**name) == app) {
            let stack = if self.abroad == Some(*name) { &without_regional_parts(stack) } else { stack };
            let stack = Synthesis { apps: self, earlier: &valid, name: *name }.stack(stack);
            if !stack.resources.is_empty() || stack.things.is_some() {
                valid.insert(*name, stack);
            }
        }
        valid
    }
}

/// Exports, assets and secrets belong to a region, and the account has them only in its first one.
fn without_regional_parts(stack: &Stack) -> Stack {
    let mut stack = Stack {
        exports: BTreeMap::new(),
        proxy_exports: None,
        proxy_imports: None,
        has_macro: false,
        optional: stack.optional.clone().filter(|optional| optional.switch.is_none()),
        ..stack.clone()
    };
    stack
        .resources
        .retain(|slot, resource| !is_nested(*slot) && matches!(resource.kind, Kind::Queue | Kind::Param));
    for source in stack.sources_mut() {
        if matches!(source, Source::Import(_) | Source::Secret | Source::Leaked) {
            *source = Source::Nothing;
        }
    }
    stack
}

/// The synthesis of one stack.
struct Synthesis<'a> {
    apps: &'a Apps,
    /// The stacks of its app that come before it.
    earlier: &'a App,
    name: StackName,
}

impl Synthesis<'_> {
    fn stack(&self, stack: &Stack) -> Stack {
        let mut valid = Stack {
            resources: BTreeMap::new(),
            exports: BTreeMap::new(),
            outputs: BTreeMap::new(),
            depends_on: BTreeSet::new(),
            ..stack.clone()
        };
        valid
            .depends_on
            .extend(stack.depends_on.iter().filter(|dependency| self.earlier.contains_key(dependency)));
        for (slot, resource) in &stack.resources {
            if resource.kind == Kind::Custom {
                let Some(owner) = self.owner_of(Kind::Handler, resource.handler) else { continue };
                valid.depends_on.insert(owner);
            }
            let resource = self.resource(&valid, resource);
            valid.resources.insert(*slot, resource);
        }
        if let Some(switch) = stack.optional.as_ref().and_then(|optional| optional.switch) {
            match self.owner_of(Kind::Switch, switch) {
                Some(owner) => drop(valid.depends_on.insert(owner)),
                None => valid.optional = None,
            }
        }
        for (export, Export { value, is_nested }) in &stack.exports {
            let value = self.source(&valid, value, |class| class <= class_of(export));
            let is_nested = *is_nested && valid.has_nested() && value.slot().is_none_or(|slot| slot < 4);
            valid.exports.insert(export.clone(), Export { value, is_nested });
        }
        for (number, value) in &stack.outputs {
            let value = self.source(&valid, value, |class| class != Class::Secret);
            valid.outputs.insert(*number, value);
        }
        valid
    }

    fn owner_of(&self, kind: Kind, mark: u8) -> Option<StackName> {
        let has_it = |stack: &Stack| {
            stack.resources.values().any(|resource| resource.kind == kind && resource.mark == mark)
        };
        self.earlier.iter().find(|(_, stack)| has_it(stack)).map(|(name, _)| *name)
    }

    fn resource(&self, valid: &Stack, resource: &Resource) -> Resource {
        let is_queue = resource.kind == Kind::Queue;
        let value = match resource.kind {
            Kind::Queue | Kind::Param => self.source(valid, &resource.value, |_| true),
            Kind::Function | Kind::Custom => {
                self.source(valid, &resource.value, |class| class != Class::Secret)
            }
            Kind::Layer | Kind::Switch if matches!(resource.value, Source::Word(_)) => resource.value.clone(),
            Kind::Layer | Kind::Switch | Kind::Handler => Source::Nothing,
        };
        Resource {
            value,
            name: self.source(valid, &resource.name, |class| is_queue && class == Class::Word),
            is_retained: is_queue && resource.is_retained,
            ..resource.clone()
        }
    }

    /// Returns a source if it refers to something, and has a class that fits.
    fn source(&self, valid: &Stack, source: &Source, fits: impl Fn(Class) -> bool) -> Source {
        let is_in_order = match source {
            Source::Import(export) => self.apps.exporters.get(export).is_some_and(|last| *last < self.name),
            // The CDK makes the outputs for references inside an app. Another app may have dropped its output.
            Source::Read(producer, number) if app_of(*producer) == app_of(self.name) => {
                self.earlier.get(producer).is_some_and(|stack| stack.outputs.contains_key(number))
            }
            Source::Read(producer, _) => *producer < self.name,
            _ => true,
        };
        if is_in_order && valid.class(source).is_some_and(fits) { source.clone() } else { Source::Nothing }
    }
}
