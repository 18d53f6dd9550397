//! A stack as the search for moves sees it: the resources on record, those in its templates, and those that must not
//! move. Start with `MovingStack::new`.

use std::collections::BTreeSet;

use indexmap::IndexMap;

use crate::address::{ResourceAddress, StackPath};
use crate::assembly::manifests::metadata::DO_NOT_REFACTOR;
use crate::error::Result;
use crate::name::{RecordKey, ResourceType, StackName};
use crate::run::StackReason;
use crate::run::rollback::moves::RestoredStack;
use crate::run::stack::UnplannedStack;
use crate::safeguard::Safeguard;
use crate::stack_plan::is_wanted_in;
use crate::stack_plan::rollback::resources::ResourceIdentities;
use crate::state::{Record, ResourceLocation, ResourceState};
use crate::template::Template;

/// A stack of the run, with a copy of its record in which the moves are made.
#[derive(Clone, Debug)]
pub(super) struct MovingStack {
    pub(super) key: RecordKey,
    pub(super) reason: StackReason,
    /// The CDK stage of the stack, within which `--moves auto` may move resources. It is `None` if the stack does not
    /// get its templates from the app, but is deployed again from a stored revision.
    pub(super) stage: Option<String>,
    /// The new name of a stack that a mapping file renames as a whole.
    pub(super) renamed_to: Option<StackName>,
    /// The ids of the resources that `--moves auto` must leave alone, as old or as new ids. A mapping file can still
    /// move these resources.
    pub(super) pinned: BTreeSet<ResourceAddress>,
    pub(super) record: Record,
    /// The types of the resources that the templates have, by their ids.
    pub(super) template_types: IndexMap<ResourceAddress, ResourceType>,
    /// The `AWS::StackId` of each nested stack, by its path.
    pub(super) nested_stack_ids: IndexMap<StackPath, String>,
    /// The resources whose move to another stack was interrupted before they arrived, by their old ids. The
    /// templates no longer have these ids.
    pub(super) not_arrived: Vec<(ResourceAddress, ResourceState)>,
    /// In a rollback, the resources that the stack had at the point to which it returns.
    pub(super) earlier_resources: Option<ResourceIdentities>,
}

impl MovingStack {
    pub(super) fn new(stack: &UnplannedStack) -> Result<Self> {
        let tree = stack.tree()?;
        let config = &stack.stack.inputs.config;

        let mut template_types = IndexMap::new();
        for id in tree.dependencies()?.into_keys().filter(|id| is_wanted_in(&tree, id)) {
            if let Some((_, resource)) = tree.resource(&id) {
                let type_name = resource.type_name.clone();
                template_types.insert(id, type_name);
            }
        }

        let mut pinned = BTreeSet::new();
        for (path, opened) in tree.stacks() {
            pinned.extend(excluded_from_moves(path, &opened.template));
        }
        // The deployed templates count too, because a resource at an old id is no longer in the new ones.
        for (path, template) in &stack.deployed.templates {
            pinned.extend(excluded_from_moves(path, template));
        }
        pinned.extend(config.do_not_refactor.iter().cloned());
        // A retired export has left the template but stays for its importers, and so do the resources behind it.
        if Safeguard::PinRetiredResources.is_on() {
            pinned.extend(stack.record.retired_exports().into_values().flatten());
        }

        // The stage in `config.app` comes first, because the assembly does not know the stage of a stack that has left
        // the app.
        let stage = config.app.as_ref().map_or(&config.stage, |app| &app.stage);
        let nested_stack_ids =
            tree.stacks().map(|(path, stack)| (path.to_owned(), stack.pseudo.stack_id.clone()));

        Ok(Self {
            key: stack.key().clone(),
            reason: config.reason,
            stage: config.repeated_revision.is_none().then(|| stage.clone()),
            renamed_to: None,
            pinned,
            record: stack.record.clone(),
            template_types,
            nested_stack_ids: nested_stack_ids.collect(),
            not_arrived: Vec::new(),
            earlier_resources: stack.rollback_resources().map(|rollback| rollback.resources.clone()),
        })
    }

    /// Whether the stack is deployed again from a stored revision, and not from the templates of the app.
    pub(super) const fn repeats_revision(&self) -> bool {
        self.stage.is_none()
    }

    pub(super) fn location(&self, address: &ResourceAddress) -> ResourceLocation {
        ResourceLocation::new(&self.key.stack, address)
    }

    /// Returns what a rollback has to know of the stack, if the run is one.
    pub(super) fn in_rollback(&self) -> Option<RestoredStack<'_>> {
        let earlier_resources = self.earlier_resources.as_ref()?;
        Some(RestoredStack {
            key: &self.key,
            record: &self.record,
            wanted: &self.template_types,
            earlier_resources,
        })
    }

    /// Returns the resources that the templates no longer have, and that have not moved so far: those on record,
    /// followed by those in `not_arrived`.
    pub(super) fn removed_resources(&self) -> impl Iterator<Item = (&ResourceAddress, ResourceState)> {
        let gone = self.record.addresses().filter(|id| !self.template_types.contains_key(*id));
        let not_arrived = self.not_arrived.iter().map(|(id, state)| (id, state.clone()));
        gone.filter_map(|id| Some((id, self.record.resource(id)?))).chain(not_arrived)
    }

    /// Returns the type of the resource at `address`, if the templates have it and the record does not. The deploy
    /// creates such a resource, unless another one moves there.
    pub(super) fn type_to_create(&self, address: &ResourceAddress) -> Option<&ResourceType> {
        if self.record.view(address).is_some() { None } else { self.template_types.get(address) }
    }
}

/// Returns the ids of the resources that the template at a path excludes from moves.
fn excluded_from_moves(path: &StackPath, template: &Template) -> Vec<ResourceAddress> {
    let marked = template.resources.iter().filter(|(_, resource)| resource.metadata[DO_NOT_REFACTOR] == true);
    marked.map(|(logical_id, _)| path.join(logical_id)).collect()
}
