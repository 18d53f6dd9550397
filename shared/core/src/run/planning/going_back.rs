//! Decides from the [histories](crate::revision::history) of stacks what a rollback deploys. `docs/history.md` has the rules.

pub mod selection;

use std::collections::{BTreeMap, BTreeSet};

use crate::error::{Code, Error, Result};
use crate::input::moves::Environment;
use crate::name::{RecordKey, Region};
use crate::plan::is_deleted;
use crate::revision::Revision;
use crate::revision::history::{EntryKey, Histories, History, Occasion};
use crate::run::documents::history::{Entry, Moved};
use crate::run::queue::order::id;
use crate::state::tree::parts;
use crate::state::{Record, ResourceLocation};

/// The value of `rollbackTo` that undoes the last deploy.
pub const PREVIOUS: &str = "previous";
/// What follows the name of a run for the release before it.
const BEFORE: &str = "~1";
/// How many characters of the name of a run are enough, if no other begins with them.
const SHORTEST: usize = 8;

pub fn refusal(message: impl Into<String>) -> Error {
    Error::new(Code::CannotRollBack, message)
}

/// The moment to which stacks go back: just before a run, or just after it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Moment {
    pub run: String,
    at: i64,
    pub is_before: bool,
}

impl Moment {
    pub fn before(entry: &EntryKey) -> Self {
        Self { run: entry.run.clone(), at: entry.at, is_before: true }
    }

    /// Finds the run that an input names.
    pub fn find(release: &str, histories: &Histories) -> Result<Self> {
        let (name, is_before) = release.strip_suffix(BEFORE).map_or((release, false), |name| (name, true));
        let all = || histories.values().flat_map(|history| &history.entries);
        let is_exact = all().any(|it| it.run == name);
        let alike = || {
            all().filter(|it| {
                it.run == name || !is_exact && name.len() >= SHORTEST && it.run.starts_with(name)
            })
        };
        let unknown = |why: String| {
            Err(refusal(why).hint("`cdkdctl history` lists the runs that have changed a stack"))
        };
        match alike().max_by_key(|it| it.at) {
            None => unknown(format!("no stack has a run `{name}` in its history")),
            Some(newest) if alike().any(|it| it.run != newest.run) => {
                unknown(format!("the names of several runs begin with `{name}`"))
            }
            Some(newest) => Ok(Self { is_before, ..Self::before(newest) }),
        }
    }

    /// Returns the value of `rollbackTo` that names this moment whatever is deployed later.
    pub fn name(&self) -> String {
        format!("{}{}", self.run, if self.is_before { BEFORE } else { "" })
    }

    pub fn is_of(&self, entry: &EntryKey) -> bool {
        entry.run == self.run && entry.at == self.at
    }

    /// Returns the entries of the runs that a rollback undoes. The first has found what the stack goes back to.
    ///
    /// # Errors
    /// Returns `CannotRollBack` if the history may lack one of them.
    pub fn undone<'h>(&self, key: &RecordKey, history: &'h History) -> Result<&'h [EntryKey]> {
        let stays = |it: &EntryKey| if self.is_of(it) { !self.is_before } else { it.at <= self.at };
        let (kept, undone) = history.entries.split_at(history.entries.partition_point(stays));
        if kept.is_empty() && history.is_trimmed && undone.first().is_some_and(|first| !self.is_of(first)) {
            return Err(refusal(format!("the history of {key} no longer reaches back to the run `{}`", self.run))
                .hint("choose a later run, or name the other stacks; the parameter `KeptRevisions` says how much a stack keeps"));
        }
        Ok(undone)
    }

    /// Refuses to undo only the run of this moment if a stack has been deployed since.
    pub fn check_is_last(&self, key: &RecordKey, undone: &[EntryKey]) -> Result<()> {
        let Some(later) = undone.iter().find(|it| !self.is_of(it) && is_release(it)) else { return Ok(()) };
        Err(refusal(format!("the run `{}` has deployed {key} after the run `{}`", later.run, self.run))
            .hint(format!("to undo both, give `--to {}`", self.name())))
    }
}

/// Whether an entry is that of a deploy which somebody may want to undo. Rollbacks are not, so one that is repeated changes nothing.
fn is_release(entry: &EntryKey) -> bool {
    matches!(entry.occasion, Occasion::Deploy | Occasion::Adopt)
}

/// Returns one entry of each deploy, the last one first.
pub fn deploys(histories: &Histories) -> Vec<(&RecordKey, &EntryKey)> {
    let all = histories.iter().flat_map(|(key, history)| history.entries.iter().map(move |it| (key, it)));
    let by_run: BTreeMap<_, _> =
        all.filter(|(_, it)| is_release(it)).map(|(key, it)| ((it.at, &it.run), (key, it))).collect();
    by_run.into_values().rev().collect()
}

/// A stack of a rollback.
#[derive(Clone, Debug)]
pub struct Returning {
    pub record: Record,
    /// What it goes back to. A stack without one did not exist, and is destroyed.
    pub revision: Option<Revision>,
    /// The entries of the runs to undo, each with its time.
    pub undone: Vec<(i64, Entry)>,
}

impl Returning {
    /// Returns the resources of the earlier revision that have left the stack and stayed in AWS, with their physical ids.
    pub fn retained(&self) -> BTreeMap<&str, &str> {
        let changes = self.undone.iter().rev().flat_map(|(_, entry)| &entry.changes);
        let missing = changes.filter(|it| {
            self.record.view(&it.logical_id).is_none()
                && self.earlier_type(&it.logical_id) == Some(&it.type_name)
        });
        missing.filter_map(|it| Some((it.logical_id.as_str(), it.retained.as_deref()?))).collect()
    }

    /// Returns the type that a resource has in the earlier revision.
    fn earlier_type(&self, id: &str) -> Option<&str> {
        let (path, logical_id) = parts(id);
        self.revision.as_ref()?.templates.get(path)?["Resources"][logical_id]["Type"].as_str()
    }
}

/// Returns the mapping that takes the resources back which have moved since.
///
/// # Errors
/// Returns `CannotRollBack` if the rollback would delete a resource that is older than the runs which it undoes.
pub fn moves_back(stacks: &BTreeMap<RecordKey, Returning>) -> Result<Vec<Environment>> {
    let (mut mappings, mut errors) = (Vec::new(), Vec::new());
    for region in stacks.keys().map(|key| &key.region).collect::<BTreeSet<_>>() {
        let stack =
            |place: &ResourceLocation| stacks.get(&RecordKey::new(place.stack.clone(), region.clone()));
        let mut resources = BTreeMap::new();
        for (now, origin) in origins(stacks, region) {
            let Some((own, state)) =
                stack(&now).and_then(|own| Some((own, own.record.view(&now.logical_id)?)))
            else {
                continue;
            };
            let has = |stack: &Returning, place: &ResourceLocation| {
                stack.earlier_type(&place.logical_id) == Some(state.resource_type())
            };
            match origin {
                _ if has(own, &now) => {}
                None if !is_deleted(state) => {}
                None => errors.push(
                    refusal(format!("`{now}` was imported since, and the rollback would delete it"))
                        .hint(format!("let cdkd forget it first: `cdkdctl release {} --resource {}`", now.stack, now.logical_id)),
                ),
                Some(origin) => match stack(&origin) {
                    Some(source) if has(source, &origin) => drop(resources.insert(now.to_string(), origin.to_string())),
                    // It was created after the release to which the stacks go back.
                    Some(_) => {}
                    None => errors.push(
                        refusal(format!("`{now}` has come from `{origin}`, and that stack is not part of the rollback"))
                            .hint("name that stack too; if it no longer exists, deploy the earlier app with `--moves`"),
                    ),
                },
            }
        }
        if !resources.is_empty() {
            mappings.push(Environment { account: None, region: Some(region.to_string()), resources });
        }
    }
    Error::all(errors).map(|()| mappings)
}

/// Returns the last place of each resource that has moved or was imported, with its first place unless it was imported.
fn origins(
    stacks: &BTreeMap<RecordKey, Returning>,
    region: &Region,
) -> Vec<(ResourceLocation, Option<ResourceLocation>)> {
    let here = stacks.iter().filter(|(key, _)| key.region == *region);
    let mut entries: Vec<_> =
        here.flat_map(|(key, it)| it.undone.iter().map(move |(at, entry)| (at, key, entry))).collect();
    entries.sort_by_key(|(at, ..)| **at);
    let mut origins: Vec<(ResourceLocation, Option<ResourceLocation>)> = Vec::new();
    for (_, key, entry) in entries {
        for Moved { from, to } in &entry.moves {
            // Each run lists a move until one has succeeded.
            if let Some((place, _)) = origins.iter_mut().find(|(place, _)| place == from) {
                place.clone_from(to);
            } else if origins.iter().all(|(place, _)| place != to) {
                origins.push((to.clone(), Some(from.clone())));
            }
        }
        let place = |id: &String| ResourceLocation { stack: key.stack.clone(), logical_id: id.clone() };
        origins.extend(entry.imported.iter().map(|id| (place(id), None)));
    }
    origins
}

/// Returns for each stack of an earlier run all stacks that it has waited for.
pub fn order_of(entry: &Entry) -> BTreeMap<RecordKey, BTreeSet<RecordKey>> {
    let keys: BTreeMap<String, RecordKey> = entry.keys().map(|key| (id(&key), key)).collect();
    let mut order = BTreeMap::<RecordKey, BTreeSet<RecordKey>>::new();
    for stack in &entry.stacks {
        let direct = stack.needs.iter().filter_map(|need| keys.get(need));
        let all =
            direct.flat_map(|need| order.get(need).into_iter().flatten().chain([need])).cloned().collect();
        order.insert(stack.key(), all);
    }
    order
}

#[cfg(test)]
mod tests;
