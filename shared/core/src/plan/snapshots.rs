//! Tells whether a [snapshot](crate::resource_types::Snapshot), such as a version of a function, still shows its source.

use serde_json::json;

use super::identity::names;
use super::{Operation, Plan};
use crate::digest::Digest;
use crate::resource_types::snapshot;
use crate::schema::changed;
use crate::state::{Record, Row};

/// The field of a snapshot's row with the digest of what it has captured. Without it, nothing would tell that a run has changed the
/// source and has ended before it made the next snapshot.
const SOURCE_DIGEST: &str = "sourceDigest";

/// Returns the row of the resource that a snapshot captures, with its logical id.
fn source<'r>(row: &Row, record: &'r Record) -> Option<(&'r str, Row)> {
    let (source_type, properties) = (snapshot(row.resource_type())?.source_type?, row.properties());
    record.rows().find(|(_, it)| it.resource_type() == source_type && names(&properties, it.physical_id()))
}

fn digest(row: &Row, source: &Row) -> Option<Digest> {
    let (ignored, mut captured) = (snapshot(row.resource_type())?.ignored, source.properties());
    captured.as_object_mut()?.retain(|name, _| !ignored.contains(&name.as_str()));
    captured.sort_all_objects();
    Some(Digest::of(captured.to_string().as_bytes()))
}

/// Notes in the row of a new snapshot what it captures. Other rows stay as they are.
pub fn note_source(row: &mut Row, record: &Record) {
    if let Some(digest) = source(row, record).and_then(|(_, source)| digest(row, &source)) {
        row.set_own(SOURCE_DIGEST, json!(digest));
    }
}

/// Whether a snapshot says what it has captured. One that cdkd has adopted, or that an earlier release has made, does not.
pub fn knows_source(row: &Row) -> bool {
    row.own(SOURCE_DIGEST).is_some()
}

/// Whether a snapshot shows its source as it is after a plan. `record` is the one from which the plan was made.
pub fn is_current(row: &Row, record: &Record, plan: &Plan) -> bool {
    let Some(((id, source), facts)) = source(row, record).zip(snapshot(row.resource_type())) else {
        return false;
    };
    let stays = plan.applies.iter().find(|step| step.id == id).is_none_or(|step| match step.operation {
        Operation::Note => true,
        // A move explains why the snapshot has another logical id. Without one, the value that may change is the likelier reason.
        Operation::Check => source.view().arrival().is_some(),
        Operation::Update => {
            !source.view().may_deviate()
                && changed(&source.properties(), &step.desired)
                    .iter()
                    .all(|name| facts.ignored.contains(&name.as_str()))
        }
        _ => false,
    });
    stays && row.own(SOURCE_DIGEST).is_none_or(|known| *known == json!(digest(row, &source)))
}
