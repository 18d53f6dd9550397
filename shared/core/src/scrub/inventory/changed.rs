//! Selects the units and indexes that have changed since an earlier scrub found them clean. Start at
//! [`Inventory::into_changed_units`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{Inventory, Owner, RunObjects, StoredObject, Unit, objects_of_earlier_deploys};
use crate::input::selection::Selection;
use crate::name::Region;
use crate::scrub::clean::{CleanStacks, SecretVersions};

/// A document of a run counts as examined only if it was written at least this long before a scrub began. One second is for
/// S3, which rounds the time of a write down, and one is for clocks that differ (requirement L9).
const WRITE_TIME_MARGIN: Duration = Duration::from_secs(2);

impl Inventory {
    /// Returns the selected regions whose index has changed since an earlier scrub has corrected it.
    pub fn changed_indexes(
        &self,
        selection: &Selection,
        clean: &BTreeMap<Region, CleanStacks>,
    ) -> Vec<Region> {
        let mut changed = Vec::new();
        for (region, objects) in &self.indexes {
            let is_selected = selection.region.as_ref().is_none_or(|selected| selected == region);
            let corrected_versions = clean.get(region).map(|clean| &clean.index);
            let versions: BTreeSet<String> =
                objects.iter().map(|object| object.version_or_etag().to_owned()).collect();

            if is_selected && corrected_versions != Some(&versions) {
                changed.push(region.clone());
            }
        }
        changed
    }

    /// Returns the units that have to be examined, and the number of stacks that are skipped as unchanged.
    ///
    /// `clean` has the stacks that earlier scrubs have found clean, by region. `is_rotated` says whether a secret has
    /// got a new value since. The old objects of a stack are then searched again, for that new value.
    pub fn into_changed_units(
        self,
        selection: &Selection,
        clean: &BTreeMap<Region, CleanStacks>,
        is_rotated: impl Fn(&SecretVersions) -> bool,
    ) -> (Vec<Unit>, usize) {
        let runs = self.runs.into_iter().map(|(run, RunObjects { stacks, objects })| {
            (Owner::Run { run, stacks: stacks.into_iter().collect() }, objects)
        });
        let objects_by_owner =
            self.stacks.into_iter().map(|(key, objects)| (Owner::Stack(key), objects)).chain(runs);

        let mut units = Vec::new();
        let mut unchanged_stacks = 0;
        for (owner, mut objects) in objects_by_owner.filter(|(owner, _)| selection.has(owner)) {
            let secrets = mark_known_objects(&owner, &mut objects, clean);
            let rotated = secrets.iter().any(&is_rotated);

            let has_changed = rotated || objects.iter().any(|object| !object.known);
            if has_changed {
                unmark_current_deploy(&mut objects);
                units.push(Unit { owner, objects, secrets, rotated });
            } else if matches!(owner, Owner::Stack(_)) {
                unchanged_stacks += 1;
            }
        }
        (units, unchanged_stacks)
    }
}

/// Sets `known` on the objects that an earlier scrub has found clean. Returns the secrets for which it has searched
/// them. That list is empty for a run, and for a stack that is not remembered as clean.
fn mark_known_objects(
    owner: &Owner,
    objects: &mut [StoredObject],
    clean: &BTreeMap<Region, CleanStacks>,
) -> Vec<SecretVersions> {
    let Owner::Stack(key) = owner else {
        mark_known_documents_of_runs(objects, clean);
        return Vec::new();
    };
    let Some(clean_stack) = clean.get(&key.region).and_then(|in_region| in_region.stacks.get(&key.stack))
    else {
        return Vec::new();
    };

    // `mark_known` clears `known` on the documents of runs, so it has to come first.
    clean_stack.mark_known(objects);
    mark_known_documents_of_runs(objects, clean);
    clean_stack.secrets.clone()
}

/// Sets `known` on the documents of runs that an earlier scrub has examined. These documents are the objects without a
/// version. They never change, so the time of their write tells whether they were examined.
fn mark_known_documents_of_runs(objects: &mut [StoredObject], clean: &BTreeMap<Region, CleanStacks>) {
    // Only the document of the installation's own region has `runs_until`, and the maximum finds it there.
    let examined_until = clean.values().map(|in_region| in_region.runs_until).max().unwrap_or_default();
    for object in objects.iter_mut().filter(|object| object.version.is_none()) {
        object.known = object.modified + WRITE_TIME_MARGIN <= examined_until;
    }
}

/// Clears `known` on the documents of the current deploy, so that they are read again. A record can only be examined together with
/// its template.
fn unmark_current_deploy(objects: &mut [StoredObject]) {
    let current = objects.iter().filter(|object| object.current);
    let keys_of_earlier_deploys =
        objects_of_earlier_deploys(current.map(|object| (object.key.as_str(), object.modified)));

    // The objects without a version are documents of runs, and keep their mark.
    for object in objects.iter_mut().filter(|object| object.current && object.version.is_some()) {
        if !keys_of_earlier_deploys.contains(&object.key) {
            object.known = false;
        }
    }
}

impl Selection {
    /// Whether the input of the scrub selects a stack, or any stack of a run.
    fn has(&self, owner: &Owner) -> bool {
        match owner {
            Owner::Stack(key) => self.has_stack(key),
            Owner::Run { stacks, .. } => stacks.iter().any(|key| self.has_stack(key)),
        }
    }
}
