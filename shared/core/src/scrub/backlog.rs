//! Splits up the S3 objects of one stack or run (a *unit*) if the scrub, the search for leaked secrets, cannot examine them all
//! in memory or in one invocation.
//!
//! The objects of the current deploy are examined first, together with the most recent other objects. The rest is the *backlog*:
//! old versions, and documents of old runs. It is examined in slices, and an invocation can end after any slice. The current
//! deploy serves as evidence for each slice, because it shows which values the app itself has.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::inventory::{StoredObject, Unit, objects_of_earlier_deploys};
use crate::timestamp::Timestamp;

/// How many recent objects are examined together with those of the current deploy.
const RECENT: Limit = Limit { objects: 2000, bytes: 16_000_000 };
/// The size of one slice of the backlog.
const SLICE: Limit = Limit { objects: 1000, bytes: 8_000_000 };

struct Limit {
    objects: usize,
    bytes: u64,
}

impl Limit {
    /// Returns how many of the first objects are within the limit.
    fn count_fitting<'o>(&self, objects: impl Iterator<Item = &'o StoredObject>) -> usize {
        let mut count = 0;
        let mut bytes = 0;
        for object in objects.take(self.objects) {
            bytes += object.size;
            if bytes > self.bytes {
                break;
            }
            count += 1;
        }
        count
    }
}

/// The objects of a unit, divided by when they are examined. Both lists have the order of the unit.
pub struct Division<'u> {
    /// The objects of the current deploy, and as many others as fit into `RECENT`. They are examined first.
    pub recent: Vec<&'u StoredObject>,
    /// All other objects. They are examined one `slice` at a time.
    pub backlog: Vec<&'u StoredObject>,
}

impl<'u> Division<'u> {
    pub fn new(unit: &'u Unit) -> Self {
        // The objects of the current deploy never go into the backlog. The others compete for the room among the recent objects.
        let mut others = objects_outside_current_deploy(unit);
        others.sort_by_key(|(_, object)| Priority::of(object));

        let recent_count = RECENT.count_fitting(others.iter().map(|(_, object)| *object));
        let in_backlog: BTreeSet<usize> =
            others[recent_count..].iter().map(|(position, _)| *position).collect();

        let mut division = Self { recent: Vec::new(), backlog: Vec::new() };
        for (position, object) in unit.objects.iter().enumerate() {
            if in_backlog.contains(&position) {
                division.backlog.push(object);
            } else {
                division.recent.push(object);
            }
        }
        division
    }

    /// Returns the slice of the backlog that begins at a position. It is empty only at the end, because an object above
    /// the limit gets a slice of its own.
    pub fn slice(&self, start: usize) -> &[&'u StoredObject] {
        let rest = self.backlog.get(start..).unwrap_or_default();
        let length = SLICE.count_fitting(rest.iter().copied()).max(1);

        rest.get(..length).unwrap_or_default()
    }

    /// Estimates how many bytes of objects the examination holds at once: the recent objects and one slice. A single
    /// object above the limit of a slice can exceed this. The scrub reserves memory by it.
    pub fn bytes_at_once(&self) -> u64 {
        let bytes = |objects: &[&StoredObject]| objects.iter().map(|object| object.size).sum::<u64>();

        bytes(&self.recent) + bytes(&self.backlog).min(SLICE.bytes)
    }
}

/// Returns the objects that do not belong to the current deploy, each with its position in the unit. The current deploy has the
/// current objects of the state bucket, without the history and the older revisions.
fn objects_outside_current_deploy(unit: &Unit) -> Vec<(usize, &StoredObject)> {
    let current = unit.objects.iter().filter(|object| object.current);
    let keys_of_earlier_deploys =
        objects_of_earlier_deploys(current.map(|object| (object.key.as_str(), object.modified)));

    let mut others = Vec::new();
    for (position, object) in unit.objects.iter().enumerate() {
        // Only the objects of the state bucket have versions. The documents of runs have none.
        let is_current_in_state_bucket = object.current && object.version.is_some();
        if !is_current_in_state_bucket || keys_of_earlier_deploys.contains(&object.key) {
            others.push((position, object));
        }
    }
    others
}

/// The order in which objects get a place among the recent ones. The fields are compared from top to bottom, and `false` comes first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Priority {
    /// Objects that were never examined come first, so that a daily scrub has them all among the recent objects.
    was_examined: bool,
    /// The documents of runs come after those of the state bucket, because they give no evidence of where a text has
    /// come from.
    is_document_of_run: bool,
    is_old_version: bool,
    newest_first: Reverse<Timestamp>,
}

impl Priority {
    fn of(object: &StoredObject) -> Self {
        Self {
            was_examined: object.known,
            is_document_of_run: object.version.is_none(),
            is_old_version: !object.current,
            newest_first: Reverse(object.modified),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::name::RecordKey;
    use crate::scrub::inventory::Owner;

    /// Returns a stack whose record has versions of these sizes, the newest first.
    fn unit(sizes: &[u64]) -> Unit {
        let version = |(age, size): (i64, &u64)| StoredObject {
            key: "cdkd/Web/eu-west-1/state.json".to_owned(),
            version: Some(age.to_string()),
            etag: String::new(),
            size: *size,
            modified: Timestamp::from_millis(-age),
            current: age == 0,
            known: false,
        };
        Unit {
            owner: Owner::Stack(RecordKey::parse("Web", "eu-west-1").unwrap()),
            objects: (0..).zip(sizes).map(version).collect(),
            secrets: Vec::new(),
            rotated: false,
        }
    }

    #[test]
    fn an_ordinary_stack_has_no_backlog() {
        assert!(Division::new(&unit(&[30_000; 400])).backlog.is_empty());
    }

    #[test]
    fn what_is_new_is_recent_behind_any_number_of_known_versions() {
        let mut unit = unit(&[1_000_000; 100]);
        unit.objects.iter_mut().skip(3).for_each(|object| object.known = true);
        let of_run = StoredObject {
            key: "runs/n/Web/eu-west-1/plan.json".to_owned(),
            version: None,
            ..unit.objects[0].clone()
        };
        unit.objects.push(of_run);

        let division = Division::new(&unit);
        assert_eq!(division.backlog.len(), 84);
        assert!(division.backlog.iter().all(|object| object.known));
    }

    proptest! {
        #[test]
        fn each_object_is_examined_once_within_the_limits(
            sizes in prop::collection::vec(prop_oneof![500 => 0..20_000_u64, 1 => 0..20_000_000_u64], 1..4000),
        ) {
            let unit = unit(&sizes);
            let division = Division::new(&unit);
            prop_assert!(division.recent[0].current);
            prop_assert!(division.bytes_at_once() <= sizes[0] + RECENT.bytes + SLICE.bytes);

            let mut examined = division.recent.clone();
            while let slice @ [_, more @ ..] = division.slice(examined.len() - division.recent.len()) {
                let bytes: u64 = slice.iter().map(|object| object.size).sum();
                prop_assert!(more.is_empty() || slice.len() <= SLICE.objects && bytes <= SLICE.bytes);
                examined.extend(slice);
            }
            prop_assert!(examined.into_iter().eq(&unit.objects));
        }
    }
}
