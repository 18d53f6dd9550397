//! After a failed deploy, each old thing is as before unless AWS cannot undo its change. That also holds if the run does not say so.

use serde_json::Value;

use super::template::plain;
use super::{Checked, Played, SETTINGS, ensure, failures};
use crate::lifecycle::cloud::{Cloud, schema_of};
use crate::lifecycle::types::FILTER;

pub fn check(cloud: &Cloud, played: &Played) -> Checked {
    if may_have_hit_restore(cloud, played) {
        return Ok(());
    }

    for (key, before) in &cloud.before {
        let (type_name, _) = key;
        let now = cloud.objects.get(key);
        // What has made room for its replacement cannot return while that stays, and has another id if AWS generates it.
        let has_made_room = type_name == FILTER || SETTINGS.contains(&type_name.as_str());
        if now.is_none_or(|now| now.serial != before.serial) && has_made_room {
            continue;
        }

        let now = now.filter(|now| now.serial == before.serial).ok_or_else(|| format!("{key:?} is gone"))?;
        ensure(readable(type_name, &now.properties) == readable(type_name, &before.properties), || {
            format!("{key:?} had {}, and has {} after {:?}", before.properties, now.properties, played.faults)
        })?;
    }
    Ok(())
}

/// Whether a request other than a delete has failed, besides the one that has caused the failure.
fn may_have_hit_restore(cloud: &Cloud, played: &Played) -> bool {
    let lasting: Vec<_> = played.faults.iter().filter(|fault| fault.is_lasting()).collect();
    let has_other_cause =
        played.error.as_ref().is_some_and(|error| failures::has_reason(cloud, played, error));

    lasting.iter().any(|fault| !fault.is_delete()) && (lasting.len() > 1 || has_other_cause)
}

/// Leaves out the write-only properties, because no update can remove them.
fn readable(type_name: &str, properties: &Value) -> Value {
    let mut readable = plain(properties);
    schema_of(type_name).strip_write_only(&mut readable);
    readable
}
