//! A [`RecordKey`] identifies a deployed stack, and builds the keys of its objects in the state bucket.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{Region, StackName};
use crate::error::Error;

/// The key of a record: its stack and its region. Keys sort in the same order as the objects in the state
/// bucket.
///
/// The `prefix` that its methods take is the installation's prefix for keys in the state bucket, such as `cdkd`.
#[derive(
    Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, derive_more::Display,
)]
#[display("{stack} ({region})")]
pub struct RecordKey {
    pub stack: StackName,
    pub region: Region,
}

impl RecordKey {
    pub fn new(stack: StackName, region: Region) -> Self {
        Self { stack, region }
    }

    /// Parses the name of the stack and that of the region.
    pub fn parse(stack: &str, region: &str) -> Result<Self, Error> {
        Ok(Self { stack: stack.parse()?, region: region.parse()? })
    }

    /// Returns the S3 key of the record: `{prefix}/{stack}/{region}/state.json`.
    pub fn state(&self, prefix: &str) -> String {
        format!("{prefix}/{}/{}/state.json", self.stack, self.region)
    }

    /// Returns the S3 key of the lock: `{prefix}/{stack}/{region}/lock.json`.
    pub fn lock(&self, prefix: &str) -> String {
        format!("{prefix}/{}/{}/lock.json", self.stack, self.region)
    }

    /// Returns the S3 key of a record in version 1 of the schema: `{prefix}/{stack}/state.json`.
    pub fn legacy_state(&self, prefix: &str) -> String {
        format!("{prefix}/{}/state.json", self.stack)
    }

    /// Returns the folder of the journal: `cdkd-journal/{prefix}/{stack}/{region}/`.
    pub fn journal(&self, prefix: &str) -> String {
        format!("{}{}/{}/", Self::journals(prefix), self.stack, self.region)
    }

    /// Returns the folder of all journals.
    pub fn journals(prefix: &str) -> String {
        format!("cdkd-journal/{prefix}/")
    }

    /// Returns the folder of the revisions and templates: `cdkd-templates/{prefix}/{stack}/{region}/`.
    pub fn templates(&self, prefix: &str) -> String {
        format!("cdkd-templates/{prefix}/{}/{}/", self.stack, self.region)
    }

    /// Returns the key prefix that the template folders of all nested stacks share, in any region.
    pub fn nested_templates(&self, prefix: &str) -> String {
        format!("cdkd-templates/{prefix}/{}~", self.stack)
    }

    /// Returns the S3 key of a revision.
    pub fn revision(&self, prefix: &str, digest: &impl fmt::Display) -> String {
        format!("{}revisions/{digest}.json", self.templates(prefix))
    }

    /// Returns the S3 key under which versions of cdkd without revisions have kept the deployed template.
    pub fn kept_template(&self, prefix: &str) -> String {
        format!("{}template.json", self.templates(prefix))
    }

    /// Returns the S3 key of the template of a deploy that failed.
    pub fn attempted_template(&self, prefix: &str) -> String {
        format!("{}attempted.json", self.templates(prefix))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_the_same_as_those_of_the_command_line_tool() {
        let key = RecordKey::parse("Web", "us-east-1").unwrap();
        assert_eq!(key.state("cdkd"), "cdkd/Web/us-east-1/state.json");
        assert_eq!(key.lock("cdkd"), "cdkd/Web/us-east-1/lock.json");
        assert_eq!(key.journal("cdkd"), "cdkd-journal/cdkd/Web/us-east-1/");
    }
}
