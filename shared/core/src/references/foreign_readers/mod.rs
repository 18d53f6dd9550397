//! Decides which outputs of an adopted stack stay in its [proxy stack](super::proxy), because stacks of CloudFormation read them with
//! `Fn::GetStackOutput` (requirement E43).
//!
//! CloudFormation lists the importers of an export, but not the readers of an output. So its templates are searched, and an output
//! stays if the search cannot rule a reader out.

mod reads;
mod secrets;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

pub use reads::{ForeignRead, ForeignStack};
pub use secrets::may_have_secret;

use super::proxy::{ABOUT_PROXY, HOW_TO_END};
use super::{abridged, quoted};
use crate::assembly::description::StackDescription;
use crate::error::{Code, Error, Result};
use crate::name::{RecordKey, Region};
use crate::next_command::NextCommand;

/// How many readers or reasons a message names.
const NAMED: usize = 5;

/// The result of a search through the templates of CloudFormation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReaderSearch {
    pub reads: Vec<ForeignRead>,
    /// One sentence for each region or template that was not searched.
    pub gaps: Vec<String>,
}

/// The outputs of one stack that stay for their readers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReadOutputs {
    pub names: BTreeSet<String>,
    pub warnings: Vec<String>,
}

/// Whether CloudFormation is ruled out in a region, by the message with which it refuses to list its stacks there. The Region deny
/// control of AWS Control Tower is such a service control policy. One that applies at `home` too is not about regions.
pub fn is_denied_region(region: &Region, home: &Region, message: &str) -> bool {
    region != home && message.contains("service control policy")
}

impl ReaderSearch {
    pub fn extend(&mut self, other: Self) {
        self.reads.extend(other.reads);
        self.gaps.extend(other.gaps);
    }

    /// Returns the outputs of a stack that are read, or may be. An output that is certainly read counts even if it has a secret,
    /// so that the adoption is refused.
    ///
    /// # Errors
    /// Returns `CannotAdopt` if an output of a nested stack is read, because that stack cannot stay.
    pub fn outputs_of(&self, key: &RecordKey, stack: &StackDescription) -> Result<ReadOutputs> {
        self.check_nested(key, stack)?;
        let mut certain = BTreeSet::new();
        let mut readers = BTreeSet::new();
        let mut doubtful = BTreeSet::new();
        let mut reasons = BTreeSet::new();
        for name in &stack.outputs {
            for read in self.reads.iter().filter(|read| read.may_name(key, name)) {
                if read.is_certain() {
                    certain.insert(name.as_str());
                    readers.insert(read.reader.to_string());
                } else {
                    doubtful.insert(name.as_str());
                    reasons.insert(format!("{} computes which output it reads", read.reader));
                }
            }
        }
        if !self.gaps.is_empty() {
            doubtful.extend(stack.outputs.iter().map(String::as_str));
            reasons.extend(self.gaps.iter().cloned());
        }
        let (secret, doubtful): (BTreeSet<&str>, BTreeSet<&str>) =
            doubtful.difference(&certain).partition(|name| secrets::may_have_secret(stack, name));

        let readers = abridged(&Vec::from_iter(readers), NAMED, ", ");
        let reasons = abridged(&Vec::from_iter(reasons), NAMED, "; ");
        let mut warnings = Vec::new();
        if !certain.is_empty() {
            warnings.push(format!(
                "{key} moves to cdkd, but its outputs {} stay in CloudFormation, because these stacks read \
                 them: {readers}. {ABOUT_PROXY}. {HOW_TO_END}",
                quoted(certain.iter().copied())
            ));
        }
        if !doubtful.is_empty() {
            warnings.push(format!(
                "{key} moves to cdkd, but its outputs {} stay in CloudFormation, because CloudFormation \
                 stacks may read them: {reasons}. {ABOUT_PROXY}. {HOW_TO_END}",
                quoted(doubtful.iter().copied())
            ));
        }
        if !secret.is_empty() {
            warnings.push(format!(
                "the adoption removes the outputs {} of {key} from CloudFormation, because they contain \
                 secrets. CloudFormation stacks may read them: {reasons}. If a stack does read them, adopt \
                 that stack too",
                quoted(secret)
            ));
        }
        let names = certain.union(&doubtful).map(|name| (*name).to_owned()).collect();
        Ok(ReadOutputs { names, warnings })
    }

    /// Refuses to finish an interrupted adoption if one of the outputs that would leave CloudFormation is certainly read. The record
    /// is written by then, so later deploys would not keep that output current.
    ///
    /// # Errors
    /// Returns `CannotAdopt`, which names the readers.
    pub fn check_unread(&self, key: &RecordKey, leaving: &[String]) -> Result<()> {
        let is_affected =
            |read: &&ForeignRead| read.is_certain() && leaving.iter().any(|name| read.may_name(key, name));
        let Some(readers) = readers_in_words(self.reads.iter().filter(is_affected)) else { return Ok(()) };
        let message = format!(
            "an earlier adoption of {key} was interrupted, and finishing it would remove outputs that these \
             CloudFormation stacks read: {readers}"
        );
        Err(Error::new(Code::CannotAdopt, message).hint(format!(
            "adopt those stacks too. To start over instead, run {}, which deletes no resource, and adopt \
             the stack again",
            NextCommand::destroy([key]).retaining_all()
        )))
    }

    fn check_nested(&self, key: &RecordKey, stack: &StackDescription) -> Result<()> {
        let ids = stack.ids();
        let nested: Vec<&str> = ids.iter().skip(1).map(|id| reads::stack_name(id)).collect();
        let reads_nested = |read: &&ForeignRead| {
            read.stack.as_deref().is_some_and(|name| nested.contains(&name))
                && read.region.as_deref() == Some(key.region.as_str())
        };
        let Some(readers) = readers_in_words(self.reads.iter().filter(reads_nested)) else { return Ok(()) };
        let message =
            format!("these CloudFormation stacks read outputs of a nested stack of {key}: {readers}");
        Err(Error::new(Code::CannotAdopt, message).hint(
            "the adoption removes nested stacks from CloudFormation; let those stacks read an output of the root stack \
             instead, and adopt again"))
    }
}

/// Lists the stacks that have these reads, if there are any.
fn readers_in_words<'r>(reads: impl Iterator<Item = &'r ForeignRead>) -> Option<String> {
    let readers: BTreeSet<String> = reads.map(|read| read.reader.to_string()).collect();
    (!readers.is_empty()).then(|| abridged(&Vec::from_iter(readers), NAMED, ", "))
}
