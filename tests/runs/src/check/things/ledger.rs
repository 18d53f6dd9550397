//! Tracks which stack owns each physical resource of a *thing* (see the parent module).
//!
//! The [`Ledger`] replays the creates, updates and deletes of the simulated AWS, and does not read cdkd's records. The
//! stack that creates a resource owns it. A change by any other stack is a *trespass*, which fails the check of
//! ownership.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use serde_json::Value;

use super::is_about_thing;
use crate::app::StackName;
use crate::aws::cloud::{Change, Operation, Resource};
use crate::aws::types::unique_name;

/// A physical resource that is a thing, or a part of one.
#[derive(Clone, Debug, derive_more::Deref)]
pub struct Entry {
    #[deref]
    pub resource: Resource,
    /// The stack that has made or adopted it.
    pub owner: Option<StackName>,
    /// The stack that has left it in AWS.
    pub former_owner: Option<StackName>,
    /// The template for which it was made.
    pub origin: Rc<Value>,
    /// Whether a result has said that it stays in AWS.
    pub is_named: bool,
}

/// The entries by their ids in the cloud.
pub type Entries = BTreeMap<String, Entry>;

pub struct Deleted {
    pub id: String,
    pub entry: Entry,
    /// The stack that has deleted it, unless its parent has taken it along.
    pub by: Option<StackName>,
}

#[derive(Default)]
pub struct Ledger {
    pub(super) entries: Entries,
    /// The entries before the last run's own requests, and after it had finished those of earlier runs.
    pub(super) before: Entries,
    /// What the last run has deleted.
    pub(super) deleted: Vec<Deleted>,
    /// Unowned things that a stack may take over. It becomes the owner when it changes or uses one.
    pub(super) offered: BTreeSet<(StackName, String)>,
    /// What stacks have done to the things of others.
    pub(super) trespasses: Vec<String>,
    /// The stacks in which a run has ended half way since the last successful one.
    pub(super) torn: BTreeSet<StackName>,
    /// The template that each stack has last begun to deploy.
    pub(super) templates: BTreeMap<StackName, Rc<Value>>,
    /// How the runs have ended for the stacks with things.
    pub outcomes: Vec<String>,
}

impl Ledger {
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub fn is_torn(&self, stack: StackName) -> bool {
        self.torn.contains(&stack)
    }

    pub fn owned_by(&self, stack: StackName) -> Vec<&String> {
        self.entries.iter().filter(|(_, entry)| entry.owner == Some(stack)).map(|(id, _)| id).collect()
    }

    /// Returns the stack that has had a thing last. After a stopped run, the ledger does not know whether it still has it.
    pub fn last_owner(&self, id: &str) -> Option<StackName> {
        let entry = self.entries.get(id)?;
        entry.owner.or(entry.former_owner)
    }

    /// Returns the id of the existing thing that has the name which these properties ask for.
    pub(super) fn namesake(&self, type_name: &str, properties: &Value) -> Option<String> {
        let name = unique_name(type_name, properties)?;

        let mut all = self.entries.iter();
        let found = all.find(|(id, entry)| entry.type_name == type_name && entry.has_name(id, &name));
        found.map(|(id, _)| id.clone())
    }

    /// Gives a thing to a stack if it is on offer.
    pub(super) fn take_offer(&mut self, stack: StackName, id: &str) {
        if self.offered.contains(&(stack, id.to_owned()))
            && let Some(entry) = self.entries.get_mut(id)
        {
            entry.owner.get_or_insert(stack);
        }
    }

    /// Starts a run that deploys these templates. It has already finished the open calls of earlier runs.
    pub(super) fn begin_run(&mut self, templates: impl Iterator<Item = (StackName, Rc<Value>)>) {
        self.templates.extend(templates);
        self.before = self.entries.clone();
        self.deleted.clear();
    }

    /// Applies the changes of the simulated AWS to the entries.
    pub(super) fn follow(&mut self, changes: &[Change]) {
        for change in changes.iter().filter(|change| change.result.is_ok() && is_about_thing(change)) {
            let stack = change.actor.stack.parse().ok();
            if let Some(stack) = stack {
                self.take_offer(stack, &change.id);
            }

            match (change.operation, change.left.clone()) {
                (Operation::Create, Some(resource)) => self.note_create(stack, &change.id, resource),
                (Operation::Update, Some(resource)) => self.note_update(stack, &change.id, resource),
                _ => self.note_delete(stack, &change.id),
            }
        }
    }

    fn note_create(&mut self, owner: Option<StackName>, id: &str, resource: Resource) {
        let origin = owner.and_then(|stack| self.templates.get(&stack)).cloned().unwrap_or_default();
        let entry = Entry { resource, owner, former_owner: None, origin, is_named: false };
        self.entries.insert(id.to_owned(), entry);
    }

    fn note_update(&mut self, stack: Option<StackName>, id: &str, resource: Resource) {
        let Some(entry) = self.entries.get_mut(id) else { return };

        if stack.is_some() && entry.owner != stack {
            self.trespasses.push(format!("{id} was changed"));
        }
        entry.resource = resource;
    }

    fn note_delete(&mut self, stack: Option<StackName>, id: &str) {
        let Some(entry) = self.entries.remove(id) else { return };

        // A role can be deleted only after its policies, also those that were retained.
        let parent = entry.parent().and_then(|parent| self.entries.get(&parent));
        let goes_with_parent = entry.is_named && parent.is_some_and(|parent| parent.owner == stack);
        if entry.owner != stack && !goes_with_parent {
            self.trespasses.push(format!("{id} was deleted"));
        }

        let children =
            self.entries.extract_if(.., |_, child| child.parent().is_some_and(|parent| parent == id));
        self.deleted.extend(children.map(|(id, entry)| Deleted { id, entry, by: None }));
        self.deleted.push(Deleted { id: id.to_owned(), entry, by: stack });
    }
}
