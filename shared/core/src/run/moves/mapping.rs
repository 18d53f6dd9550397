//! The entries of mapping files, as they concern one account and region.

use std::collections::BTreeSet;

use crate::address::ResourceAddress;
use crate::error::{Code, Error, Result};
use crate::input::moves::{Environment, MoveResources};
use crate::name::{Account, Region, StackName};
use crate::state::{Record, ResourceLocation};

/// One line of a mapping file. If it renames a whole stack, both logical ids are empty.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
#[display("`{from}` to `{to}`")]
pub struct Entry {
    pub from: ResourceLocation,
    pub to: ResourceLocation,
}

impl Entry {
    fn parse(from: &str, to: &str) -> Result<Self> {
        let location = |text: &str| {
            let (stack, id) = text.split_once('.').unwrap_or((text, ""));
            let is_whole = !from.contains('.') && !to.contains('.');
            match stack.parse() {
                Ok(stack) if id.is_empty() == is_whole => {
                    Ok(ResourceLocation { stack, logical_id: id.to_owned() })
                }
                _ => Err(malformed(text)),
            }
        };
        Ok(Self { from: location(from)?, to: location(to)? })
    }

    pub fn renames_stack(&self) -> bool {
        self.from.address().is_empty()
    }
}

pub(super) fn malformed(text: &str) -> Error {
    Error::new(Code::InvalidInput, format!("the mapping of moved resources has `{text}`, which is not of the form `Stack.LogicalId`"))
        .hint("write the name of the stack in AWS, a dot, and the logical id; in a nested stack, `Stack.Nested~LogicalId`")
}

#[derive(Clone, Debug, Default)]
pub struct Mapping {
    pub own: Vec<Entry>,
    /// The entries for other accounts and regions, each with the name of its environment.
    pub foreign: Vec<(Entry, String)>,
}

impl Mapping {
    /// # Errors
    /// Returns `InvalidInput` for an entry that names no place.
    pub fn new(wanted: &MoveResources, account: &Account, region: &Region) -> Result<Self> {
        let mut mapping = Self::default();
        for Environment { account: of_account, region: of_region, resources } in &wanted.environments {
            let is_own = of_account.as_ref().is_none_or(|own| own == account.as_str())
                && of_region.as_ref().is_none_or(|own| own.eq_ignore_ascii_case(region.as_str()));
            let name = [of_account, of_region].into_iter().flatten().cloned().collect::<Vec<_>>().join("/");
            for (from, to) in resources {
                let entry = Entry::parse(from, to)?;
                if !is_own {
                    mapping.foreign.push((entry, name.clone()));
                } else if !mapping.own.contains(&entry) {
                    mapping.own.push(entry);
                }
            }
        }
        Ok(mapping)
    }

    /// Returns where an entry leads. A file may have the moves of several deploys, so further entries are followed until they
    /// reach a place that the app has. If none does, it is the place in the entry.
    pub fn destination(
        &self,
        entry: &Entry,
        is_in_app: impl Fn(&ResourceLocation) -> bool,
    ) -> ResourceLocation {
        let next = |location: &ResourceLocation| {
            let listed = self.own.iter().find(|entry| entry.from == *location).map(|entry| entry.to.clone());
            let renamed =
                self.own.iter().find(|entry| entry.renames_stack() && entry.from.stack == location.stack);
            listed
                .or(renamed
                    .map(|entry| ResourceLocation { stack: entry.to.stack.clone(), ..location.clone() }))
        };
        let mut chain = std::iter::successors(Some(entry.to.clone()), next).take(self.own.len() + 1);
        chain.find(is_in_app).unwrap_or_else(|| entry.to.clone())
    }

    /// Returns the stacks out of which resources move into `selected` ones, each with these.
    pub fn sources(&self, selected: &BTreeSet<&StackName>) -> Vec<(StackName, StackName)> {
        let is_selected = |location: &ResourceLocation| selected.contains(&location.stack);
        let pairs = self.own.iter().map(|entry| (entry, self.destination(entry, is_selected)));
        let pairs = pairs.filter(|(entry, to)| !is_selected(&entry.from) && is_selected(to));
        let pairs: BTreeSet<_> = pairs.map(|(entry, to)| (entry.from.stack.clone(), to.stack)).collect();
        pairs.into_iter().collect()
    }

    /// Whether there is something left to do for a stack that the app no longer has. `record` has the
    /// resource states of its nested stacks too.
    pub fn concerns(&self, stack: &StackName, record: &Record) -> bool {
        let has_left =
            |address: &ResourceAddress| record.departures().iter().any(|(left, _)| left.address() == address);
        let is_open = |Entry { from, .. }: &Entry| {
            from.address().is_empty() || record.view(from.address()).is_some() || has_left(from.address())
        };
        record.deploy().is_some_and(|deploy| deploy.is_dissolving)
            || self.own.iter().any(|entry| entry.from.stack == *stack && is_open(entry))
    }

    /// Whether the mapping only takes single resources out of a stack, and all of them into these stacks.
    pub(crate) fn only_takes_parts(&self, stack: &StackName, into: &BTreeSet<&StackName>) -> bool {
        let mut entries = self.own.iter().filter(|entry| entry.from.stack == *stack);
        entries.all(|entry| !entry.renames_stack() && into.contains(&entry.to.stack))
    }
}
