//! The first step of a scrub, the search for leaked secrets: decides which S3 objects have to be examined.
//!
//! [`Inventory`] takes the listing of cdkd's buckets, and groups the object versions into a [`Unit`] for each stack and each run.
//! It leaves out the units that have not changed since an earlier scrub found them clean. [`batches`] then divides the units
//! among invocations.

//! - `kind.rs` tells what an object is by its key.
//! - `changed.rs` selects the units and indexes that have changed.
//! - `batch.rs` limits the work of one invocation.

mod batch;
mod changed;
mod kind;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::clean::SecretVersions;
use crate::name::{RecordKey, Region};
use crate::references::export_state::root_stack_of;
use crate::timestamp::Timestamp;

pub use batch::batches;
pub use kind::{Kind, objects_of_earlier_deploys};

/// One version of an object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredObject {
    pub key: String,
    /// The id of the version in the state bucket. It is `None` for the documents of runs, whose bucket has no versions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    pub etag: String,
    /// The size in bytes.
    pub size: u64,
    /// The time of the write, rounded down to whole seconds.
    pub modified: Timestamp,
    /// Whether this is what a read of the object returns.
    pub current: bool,
    /// Whether an earlier scrub has found this version clean. In a unit that has changed, this is false for all
    /// documents of the current deploy, so that they are read again.
    #[serde(default)]
    pub known: bool,
}

impl StoredObject {
    /// Returns the id of this version, or its `ETag` if it has no id.
    pub fn version_or_etag(&self) -> &str {
        // All versions from before versioning was switched on are called `null`.
        self.version.as_deref().filter(|version| *version != "null").unwrap_or(&self.etag)
    }
}

/// What objects belong to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Owner {
    /// A stack with its nested stacks.
    Stack(RecordKey),
    /// A run, whose documents may have the secrets of all of its stacks.
    Run { run: String, stacks: Vec<RecordKey> },
}

/// The objects that are examined together.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Unit {
    pub owner: Owner,
    /// The versions of each object, newest first.
    pub objects: Vec<StoredObject>,
    /// The secrets for which an earlier scrub has searched the versions that are marked as `known`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub secrets: Vec<SecretVersions>,
    /// Whether one of these secrets has a new value. The known versions then have to be searched for it too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rotated: bool,
}

impl Unit {
    /// Returns the objects that are new since the last scrub, or all objects if a secret has been rotated.
    pub(crate) fn unsearched(&self) -> impl Iterator<Item = &StoredObject> {
        self.objects.iter().filter(|object| self.rotated || !object.known)
    }
}

/// The stacks of a run, and the documents about the run as a whole.
#[derive(Clone, Debug, Default)]
struct RunObjects {
    stacks: BTreeSet<RecordKey>,
    objects: Vec<StoredObject>,
}

/// The objects of a listing, by what they belong to.
#[derive(Clone, Debug, Default)]
pub struct Inventory {
    stacks: BTreeMap<RecordKey, Vec<StoredObject>>,
    runs: BTreeMap<String, RunObjects>,
    indexes: BTreeMap<Region, Vec<StoredObject>>,
}

impl Inventory {
    /// Adds a version of an object. The caller has to add the versions of one object one after the other, the newest
    /// first, as S3 lists them. `home` is the region of cdkd's functions. A `Kind::OldRecord` names no region in its
    /// key, and counts as being in `home`.
    pub fn add(&mut self, object: StoredObject, prefix: &str, home: &Region) {
        // The objects of a nested stack belong to its root stack, which `root_stack_of` returns.
        let root = match Kind::classify(&object.key, prefix) {
            None => return,
            Some(
                Kind::Record(key)
                | Kind::Template(key)
                | Kind::Revision(key)
                | Kind::Journal(key)
                | Kind::Observed(key),
            ) => root_stack_of(&key),
            Some(Kind::OldRecord(stack)) => root_stack_of(&RecordKey::new(stack, home.clone())),
            Some(Kind::StackOfRun { run, stack }) => {
                // The document is examined with its stack. The run only notes that the stack took part.
                let root = root_stack_of(&stack);
                self.runs.entry(run).or_default().stacks.insert(root.clone());
                root
            }
            Some(Kind::Index(region)) => {
                self.indexes.entry(region).or_default().push(object);
                return;
            }
            Some(Kind::Run(run)) => {
                self.runs.entry(run).or_default().objects.push(object);
                return;
            }
        };
        self.stacks.entry(root).or_default().push(object);
    }

    /// Returns the root stacks for which anything is stored.
    pub fn stacks(&self) -> impl Iterator<Item = &RecordKey> {
        self.stacks.keys()
    }

    /// Returns the regions for which anything is stored.
    pub fn regions(&self) -> BTreeSet<Region> {
        self.stacks.keys().map(|key| key.region.clone()).chain(self.indexes.keys().cloned()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::batch::{MAX_BYTES_PER_BATCH, MAX_UNSEARCHED_PER_BATCH};
    use super::*;
    use crate::input::selection::Selection;
    use crate::scrub::clean::{CleanStack, CleanStacks};

    fn object(key: &str, version: &str, modified: Timestamp) -> StoredObject {
        StoredObject {
            key: key.to_owned(),
            version: (!key.starts_with("runs/")).then(|| version.to_owned()),
            etag: format!("etag of {version}"),
            size: 10,
            modified,
            current: true,
            known: false,
        }
    }

    fn region() -> Region {
        "eu-west-1".parse().unwrap()
    }

    #[test]
    fn objects_are_told_by_their_keys() {
        let key = |stack: &str| RecordKey::parse(stack, "eu-west-1").unwrap();
        let of_run = |stack: &str| Kind::StackOfRun { run: "n".into(), stack: key(stack) };
        let table = [
            ("a/b/Web/eu-west-1/state.json", Some(Kind::Record(key("Web")))),
            ("a/b/Web~Db/eu-west-1/state.json", Some(Kind::Record(key("Web~Db")))),
            ("a/b/Web/state.json", Some(Kind::OldRecord("Web".parse().unwrap()))),
            ("a/b/Web/eu-west-1/lock.json", None),
            ("cdkd-settling/a/b/eu-west-1/Web.json", None),
            ("cdkd-line/a/b/000000000000007/arn:aws:states:eu-west-1:1:execution:cdkd-deploy:e.json", None),
            ("a/b/_index/eu-west-1/exports.json", Some(Kind::Index(region()))),
            ("cdkd-templates/a/b/Web/eu-west-1/template.json", Some(Kind::Template(key("Web")))),
            ("cdkd-templates/a/b/Web/eu-west-1/revisions/ab.json", Some(Kind::Revision(key("Web")))),
            ("cdkd-journal/a/b/Web/eu-west-1/00000001", Some(Kind::Journal(key("Web")))),
            ("cdkd-drift/a/b/Web/eu-west-1/observed.json", Some(Kind::Observed(key("Web")))),
            ("cdkd-journal/other/Web/eu-west-1/00000001", None),
            ("runs/n/Web/eu-west-1/plan.json", Some(of_run("Web"))),
            ("runs/n/Web/eu-west-1/done/1.json", Some(of_run("Web"))),
            ("runs/n/templates/eu-west-1/Web~Db.json", Some(of_run("Web~Db"))),
            ("runs/n/Web/eu-west-1/progress.json", None),
            ("runs/n/result.json", Some(Kind::Run("n".into()))),
            ("runs/n/timeline.html", None),
            ("runs/n/scrub/report.json", None),
            ("a/b2/Web/eu-west-1/state.json", None),
        ];
        for (object_key, kind) in table {
            assert_eq!(Kind::classify(object_key, "a/b"), kind, "{object_key}");
        }
    }

    /// Returns the inventory of a bucket with two stacks, one of which is nested, and a run.
    fn inventory(web: &[&str]) -> Inventory {
        let mut inventory = Inventory::default();
        let home = region();
        for (number, version) in web.iter().enumerate() {
            let record = object("cdkd/Web/eu-west-1/state.json", version, Timestamp::from_millis(5));
            inventory.add(StoredObject { current: number == 0, ..record }, "cdkd", &home);
        }
        for (key, version) in [
            ("cdkd/Web~Db/eu-west-1/state.json", "d1"),
            ("cdkd/Api/eu-west-1/state.json", "a1"),
            ("runs/n/Api/eu-west-1/plan.json", ""),
            ("runs/n/result.json", ""),
        ] {
            inventory.add(object(key, version, Timestamp::from_millis(5)), "cdkd", &home);
        }
        inventory
    }

    fn owners(units: &[Unit]) -> Vec<String> {
        let name = |unit: &Unit| match &unit.owner {
            Owner::Stack(key) => {
                format!("{key} {}", unit.unsearched().count())
            }
            Owner::Run { run, stacks } => format!("run {run} of {}", stacks.len()),
        };
        units.iter().map(name).collect()
    }

    #[test]
    fn what_was_clean_is_examined_again_only_if_it_has_changed() {
        let all = Selection::default();
        let secret = SecretVersions {
            reference: "{{resolve:secretsmanager:s}}".into(),
            account: None,
            region: "eu-west-1".into(),
            versions: Some(vec!["v1".into()]),
        };
        let (units, unchanged) = inventory(&["w1"]).into_changed_units(&all, &BTreeMap::new(), |_| false);
        assert_eq!(owners(&units), ["Api (eu-west-1) 2", "Web (eu-west-1) 2", "run n of 1"]);
        assert_eq!(unchanged, 0);

        // All were clean.
        let mut clean = CleanStacks { runs_until: Timestamp::from_secs(60), ..CleanStacks::default() };
        for unit in &units {
            if let Owner::Stack(key) = &unit.owner {
                let stack = CleanStack::new(&unit.objects, vec![secret.clone()]);
                clean.stacks.insert(key.stack.clone(), stack);
            }
        }
        let body = clean.to_bytes(&region());
        assert_eq!(CleanStacks::parse(&body, &region()), Some(clean.clone()));
        assert_eq!(CleanStacks::parse(&body, &"us-east-1".parse().unwrap()), None);
        let clean = BTreeMap::from([(region(), clean)]);
        let (units, unchanged) = inventory(&["w1"]).into_changed_units(&all, &clean, |_| false);
        assert_eq!((owners(&units).len(), unchanged), (0, 2));
        // Of a record that was written twice since then, two versions are new. That of the nested stack is read again
        // with them. The secrets are known.
        let (units, unchanged) = inventory(&["w3", "w2", "w1"]).into_changed_units(&all, &clean, |_| false);
        assert_eq!((owners(&units), unchanged), (vec!["Web (eu-west-1) 3".to_owned()], 1));
        assert_eq!(units[0].secrets, [secret]);
        // The version that was remembered is gone, so nobody knows which are older.
        let (units, _) = inventory(&["w3", "w0"]).into_changed_units(&all, &clean, |_| false);
        assert_eq!(owners(&units), ["Web (eu-west-1) 3"]);
        // A secret has a new value, which may stand anywhere.
        let (units, _) = inventory(&["w1"]).into_changed_units(&all, &clean, |_| true);
        assert_eq!(owners(&units), ["Api (eu-west-1) 2", "Web (eu-west-1) 2"]);
    }

    #[test]
    fn l9_a_document_that_the_last_scrub_may_have_missed_is_examined() {
        let mut inventory = Inventory::default();
        // The last scrub began at 7.2 s by its own clock. A clock of S3 that is a little behind showed 6.9 s then.
        for (run, second) in [("before", 5), ("skewed", 6), ("meanwhile", 7), ("after", 8)] {
            let result = object(&format!("runs/{run}/result.json"), "", Timestamp::from_secs(second));
            let plan = object(&format!("runs/{run}/Api/eu-west-1/plan.json"), "", Timestamp::EPOCH);
            inventory.add(result, "cdkd", &region());
            inventory.add(plan, "cdkd", &region());
        }
        let clean = CleanStacks { runs_until: Timestamp::from_millis(7_200), ..CleanStacks::default() };

        let (units, _) =
            inventory.into_changed_units(&Selection::default(), &[(region(), clean)].into(), |_| false);

        assert_eq!(
            owners(&units),
            ["Api (eu-west-1) 4", "run after of 1", "run meanwhile of 1", "run skewed of 1"]
        );
    }

    #[test]
    fn stacks_can_be_selected() {
        let select = |region: Option<&str>, stacks: &[&str]| {
            let stacks = stacks.iter().map(|stack| stack.parse().unwrap()).collect();
            let selection = Selection { region: region.map(|region| region.parse().unwrap()), stacks };
            owners(&inventory(&["w1"]).into_changed_units(&selection, &BTreeMap::new(), |_| false).0)
        };
        assert_eq!(select(None, &["Web"]), ["Web (eu-west-1) 2"]);
        assert_eq!(select(Some("eu-west-1"), &["Api"]), ["Api (eu-west-1) 2", "run n of 1"]);
        assert_eq!(select(Some("us-east-1"), &[]), [""; 0]);
    }

    #[test]
    fn batches_have_limits_and_a_large_stack_is_one() {
        let unit = |objects: usize, size: u64| Unit {
            owner: Owner::Stack(RecordKey::parse("S", "eu-west-1").unwrap()),
            objects: vec![StoredObject { size, ..object("k", "v", Timestamp::from_millis(0)) }; objects],
            secrets: Vec::new(),
            rotated: false,
        };
        let sizes = |units: Vec<Unit>| batches(units).iter().map(Vec::len).collect::<Vec<_>>();
        let half = MAX_UNSEARCHED_PER_BATCH / 2;
        assert_eq!(sizes(vec![unit(half, 1), unit(half, 1), unit(1, 1)]), [2, 1]);
        assert_eq!(sizes(vec![unit(1, 1), unit(3 * half, 1), unit(1, 1)]), [1, 1, 1]);
        assert_eq!(sizes(vec![unit(1, MAX_BYTES_PER_BATCH), unit(1, 1)]), [1, 1]);
        assert_eq!(sizes(Vec::new()), [0; 0]);
    }
}
