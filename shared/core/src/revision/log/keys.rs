//! Writes and parses the object keys of the log. Start at [`LogKey`], the key of a summary.
//!
//! The folder of the log has two more kinds of objects. A *completion marker* says that a run has succeeded in all of its stacks. A
//! *confirmation* is the summary of a deploy that had nothing to change. Below `cdkd-templates/{prefix}/`, the keys
//! have these forms, with the time in milliseconds:
//!
//! ```text
//! _log/{time}~{kind}~{owner}~{run}.json                    a summary
//! _log/complete/{time}~{run}.json                          a completion marker
//! _log/unchanged/{time}~{digest of stacks}~{run}.json      a confirmation
//! ```

use std::collections::BTreeSet;

use super::LoggedRun;
use crate::name::RecordKey;
use crate::references::extract::digest;
use crate::revision::history::RunKind;
use crate::timestamp::Timestamp;

/// Returns the *owner* of a run, a digest that identifies its app in object keys. An app without a name is identified by whoever
/// started the run.
pub fn owner_of(app: Option<&str>, started_by: &str) -> String {
    let owner = match app {
        Some(name) => format!("app {name}"),
        None => format!("by {started_by}"),
    };
    digest(&owner.into())
}

/// The fields that are encoded in the object key of a summary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogKey {
    /// When the run has locked its stacks.
    pub at: Timestamp,
    pub kind: RunKind,
    /// See [`owner_of`].
    pub owner: String,
    pub run: String,
}

impl LogKey {
    /// Returns the key in the state bucket.
    pub fn object_key(&self, prefix: &str) -> String {
        let Self { at, kind, owner, run } = self;
        // The padding makes the alphabetical order of keys their order in time.
        format!("{}{:013}~{kind}~{owner}~{run}.json", folder(prefix), at.as_millis())
    }

    pub(super) fn parse(object_key: &str, prefix: &str) -> Option<Self> {
        let name = object_key.strip_prefix(&folder(prefix))?.strip_suffix(".json")?;
        let [at, kind, owner, run] = name.splitn(4, '~').collect::<Vec<_>>()[..] else { return None };
        Some(Self {
            at: Timestamp::from_millis(at.parse().ok()?),
            kind: kind.parse().ok()?,
            owner: owner.to_owned(),
            run: run.to_owned(),
        })
    }
}

/// Returns the key of the object that marks a run as successful in all of its stacks. `now` distinguishes runs with the same name.
pub fn completion_marker(prefix: &str, run: &str, now: Timestamp) -> String {
    format!("{}complete/{:013}~{run}.json", folder(prefix), now.as_millis())
}

/// Returns the time and the run of a [`completion_marker`].
pub(super) fn parse_completion_marker<'p>(object_key: &'p str, prefix: &str) -> Option<(Timestamp, &'p str)> {
    let name = object_key.strip_prefix(&folder(prefix))?.strip_prefix("complete/")?.strip_suffix(".json")?;
    let (at, run) = name.split_once('~')?;
    Some((Timestamp::from_millis(at.parse().ok()?), run))
}

/// Returns the key for the summary of a deploy that had nothing to change.
pub fn confirmation_key(prefix: &str, run: &str, stacks: &BTreeSet<RecordKey>, now: Timestamp) -> String {
    let stacks_digest = digest(&stacks.iter().map(RecordKey::to_string).collect());
    format!("{}unchanged/{:013}~{stacks_digest}~{run}.json", folder(prefix), now.as_millis())
}

/// A deploy that had nothing to change. It confirms that the stacks match an app, even after an incomplete run.
/// For example, a deploy dies after its last change, and the next deploy of the same app finds nothing left to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Confirmation {
    pub(super) run: LoggedRun,
    /// This is the same for runs with the same stacks.
    pub(super) digest_of_stacks: String,
}

impl Confirmation {
    /// Reads a [`confirmation_key`].
    pub(super) fn parse(object_key: &str, prefix: &str) -> Option<Self> {
        let name =
            object_key.strip_prefix(&folder(prefix))?.strip_prefix("unchanged/")?.strip_suffix(".json")?;
        let [at, stacks_digest, run_name] = name.splitn(3, '~').collect::<Vec<_>>()[..] else { return None };

        let run = LoggedRun {
            name: run_name.to_owned(),
            at: Timestamp::from_millis(at.parse().ok()?),
            kind: RunKind::Deploy,
            owner: None,
            has_summary: true,
            object_key: object_key.to_owned(),
            changed: BTreeSet::new(),
        };
        Some(Self { run, digest_of_stacks: stacks_digest.to_owned() })
    }
}

/// Returns the folder of the log. It cannot collide with a stack, because no stack name begins with `_`.
pub(super) fn folder(prefix: &str) -> String {
    format!("{}_log/", listed_folder(prefix))
}

/// Returns the folder that has the log and all histories.
pub fn listed_folder(prefix: &str) -> String {
    format!("cdkd-templates/{prefix}/")
}
