//! Tells by its key what an object in cdkd's buckets is, and to which stack or run it belongs. Start at [`Kind::classify`].

use std::collections::BTreeSet;

use crate::name::{RecordKey, Region, StackName};
use crate::run::Document as _;
use crate::run::documents::progress::Progress;
use crate::run::steps::finish::TIMELINE;
use crate::timestamp::Timestamp;

/// What an object is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind {
    Record(RecordKey),
    /// A record of format version 1, whose key `{prefix}/{stack}/state.json` does not contain the region.
    OldRecord(StackName),
    /// The template of a deploy that failed, or one that an earlier version of cdkd has kept. All other objects in
    /// `cdkd-templates` but the revisions count as this too, such as the entries of the history.
    Template(RecordKey),
    Revision(RecordKey),
    /// An object of the journal of a run.
    Journal(RecordKey),
    /// The properties that AWS had when `cdkd-drift` checked a stack.
    Observed(RecordKey),
    /// A document of a run about one stack.
    StackOfRun {
        run: String,
        stack: RecordKey,
    },
    /// A document about a whole run.
    Run(String),
    /// A document that is derived from the records of a region, such as the index of exports.
    Index(Region),
}

impl Kind {
    /// Tells what an object is by its key. Returns `None` for locks and anything else that is not examined.
    ///
    /// ```text
    /// {prefix}/Web/eu-west-1/state.json                              Record
    /// {prefix}/_index/eu-west-1/exports.json                         Index
    /// cdkd-templates/{prefix}/Web/eu-west-1/template.json            Template
    /// cdkd-templates/{prefix}/Web/eu-west-1/revisions/{digest}.json  Revision
    /// cdkd-journal/{prefix}/Web/eu-west-1/0000000001                 Journal
    /// cdkd-drift/{prefix}/Web/eu-west-1/observed.json                Observed
    /// runs/{run}/Web/eu-west-1/plan.json                             StackOfRun
    /// runs/{run}/result.json                                         Run
    /// ```
    pub fn classify(key: &str, prefix: &str) -> Option<Self> {
        if let Some(rest) = key.strip_prefix("runs/") {
            return Self::classify_in_run(rest);
        }
        match key.split_once('/') {
            Some(("cdkd-templates", rest)) => return Self::classify_in_folder(rest, prefix, Self::Template),
            Some(("cdkd-journal", rest)) => return Self::classify_in_folder(rest, prefix, Self::Journal),
            Some(("cdkd-drift", rest)) => return Self::classify_in_folder(rest, prefix, Self::Observed),
            _ => {}
        }

        // Indexes and state records are directly below the prefix.
        let rest = strip_folder(key, prefix)?;
        if let Some(index) = rest.strip_prefix("_index/") {
            return index.split('/').next()?.parse().ok().map(Self::Index);
        }
        let folder = rest.strip_suffix("/state.json")?;
        let has_region = folder.contains('/');
        if has_region {
            parse_record_key(rest).map(Self::Record)
        } else {
            folder.parse().ok().map(Self::OldRecord)
        }
    }

    /// Classifies a key in a top-level folder such as `cdkd-journal`. `path` is the rest of the key, and has the form
    /// `{prefix}/{stack}/{region}/…`. An object in the subfolder `revisions` is a revision, and any other object is of
    /// the `usual_kind`.
    fn classify_in_folder(path: &str, prefix: &str, usual_kind: fn(RecordKey) -> Self) -> Option<Self> {
        let rest = strip_folder(path, prefix)?;
        let stack = parse_record_key(rest)?;
        let is_revision = rest.split('/').nth(2) == Some("revisions");
        Some(if is_revision { Self::Revision(stack) } else { usual_kind(stack) })
    }

    /// Classifies a key in the runs bucket. `rest` follows `runs/`, and begins with the name of the run.
    fn classify_in_run(rest: &str) -> Option<Self> {
        let parts: Vec<&str> = rest.split('/').collect();
        let run = (*parts.first()?).to_owned();
        match parts.as_slice() {
            // The scrub's own documents are skipped. So are the timeline and the progress, which have only names, types
            // and times.
            [_, "scrub", ..] | [_, TIMELINE] | [_, _, _, Progress::NAME] => None,
            // For example, `{run}/templates/eu-west-1/Api.json`. Here the region comes before the stack.
            [_, "templates" | "rewritten", region, template] => {
                let stack = RecordKey::parse(template.strip_suffix(".json")?, region).ok()?;
                Some(Self::StackOfRun { run, stack })
            }
            // For example, `{run}/Api/eu-west-1/plan.json`.
            [_, stack, region, _, ..] => {
                RecordKey::parse(stack, region).ok().map(|stack| Self::StackOfRun { run, stack })
            }
            // For example, `{run}/result.json` or `{run}/drift/report.json`.
            [_, _] | [_, "adopted" | "deployed" | "drift", _] => Some(Self::Run(run)),
            _ => None,
        }
    }
}

/// Returns the keys of the objects that describe only earlier deploys of a stack: the history, and all revisions but the newest.
/// Each item of `objects` is a key with the time of its write.
pub fn objects_of_earlier_deploys<'k>(
    objects: impl Iterator<Item = (&'k str, Timestamp)> + Clone,
) -> BTreeSet<String> {
    let revisions = objects.clone().filter(|(key, _)| is_in_template_folder(key, "revisions"));
    let time_of_newest_revision = revisions.map(|(_, time)| time).max();

    let mut keys = BTreeSet::new();
    for (key, time) in objects {
        let is_older_revision =
            is_in_template_folder(key, "revisions") && Some(time) < time_of_newest_revision;
        if is_older_revision || is_in_template_folder(key, "history") {
            keys.insert(key.to_owned());
        }
    }
    keys
}

/// Whether a key has the form `cdkd-templates/…/{folder}/{file}`.
fn is_in_template_folder(key: &str, folder: &str) -> bool {
    key.starts_with("cdkd-templates/") && key.rsplit('/').nth(1) == Some(folder)
}

fn strip_folder<'k>(key: &'k str, prefix: &str) -> Option<&'k str> {
    key.strip_prefix(prefix)?.strip_prefix('/')
}

/// Reads the key of a record from `{stack}/{region}/…`.
fn parse_record_key(rest: &str) -> Option<RecordKey> {
    let mut parts = rest.split('/');
    RecordKey::parse(parts.next()?, parts.next()?).ok()
}
