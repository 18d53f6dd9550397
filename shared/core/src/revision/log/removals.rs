//! The log has an entry for each stack that a run has removed from cdkd. It answers who has destroyed a stack, and lets a
//! repeated destroy succeed. Below `cdkd-templates/{prefix}/`, its key is
//! `_log/removed/{time}~{kind}~{stack}~{region}~{run}.json`.

use serde::{Deserialize, Serialize};

use super::keys::folder;
use crate::assembly::input::Claims;
use crate::format::Format;
use crate::name::RecordKey;
use crate::timestamp::Timestamp;

/// Why a stack has gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display, strum::EnumString)]
#[strum(serialize_all = "lowercase")]
pub enum RemovalKind {
    Destroy,
    Expire,
    /// A deploy or a rollback has removed it.
    Prune,
    /// All of its resources have stayed in AWS.
    Release,
}

/// The fields that are encoded in the object key of a removal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemovalKey {
    /// When the run has locked the stack.
    pub at: Timestamp,
    pub kind: RemovalKind,
    pub stack: RecordKey,
    pub run: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Removal {
    pub claims: Claims,
}

impl Format for Removal {
    const VERSION: u64 = 1;
}

impl RemovalKey {
    pub fn folder(prefix: &str) -> String {
        format!("{}removed/", folder(prefix))
    }

    pub fn object_key(&self, prefix: &str) -> String {
        let Self { at, kind, stack: RecordKey { stack, region }, run } = self;
        format!("{}{:013}~{kind}~{stack}~{region}~{run}.json", Self::folder(prefix), at.as_millis())
    }

    pub fn parse(object_key: &str, prefix: &str) -> Option<Self> {
        let name = object_key.strip_prefix(&Self::folder(prefix))?.strip_suffix(".json")?;
        let [at, kind, stack, region, run] = name.splitn(5, '~').collect::<Vec<_>>()[..] else { return None };
        Some(Self {
            at: Timestamp::from_millis(at.parse().ok()?),
            kind: kind.parse().ok()?,
            stack: RecordKey::parse(stack, region).ok()?,
            run: run.to_owned(),
        })
    }
}
