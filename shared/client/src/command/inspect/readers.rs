//! Finds the *readers* of a stack: other stacks that use its outputs through `Fn::GetStackOutput`.
//!
//! Unlike an import, such a read does not protect the output, so it can become stale or go missing. `uses`, `status` and `destroy` report
//! that. The data comes from the JSON graph of all references between stacks.

use cdkd_client::{Client, Result};
use cdkd_core::name::RecordKey;
use cdkd_core::references::export_state::root_stack_of;
use serde::{Deserialize, Serialize};

/// The reads of outputs between the stacks of all regions.
#[derive(Debug, Default, Deserialize)]
pub struct OutputReads {
    stacks: Vec<ReadingStack>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ReadingStack {
    #[serde(flatten)]
    key: RecordKey,
    #[serde(default)]
    output_reads: Vec<OutputRead>,
}

/// An output that a stack reads. `stack` and `region` name its producer as the reader's state record spells them, so they may be invalid.
#[derive(Debug, Serialize, Deserialize)]
pub struct OutputRead {
    pub output: String,
    pub stack: String,
    pub region: String,
    /// Whether the reader was deployed with an earlier value.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stale: bool,
    /// Whether the producer or its output is gone, or its first deploy ended before it published the output.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub missing: bool,
}

impl OutputRead {
    /// Says what is wrong with the value that the reader has, if anything is.
    pub const fn problem(&self) -> Option<&'static str> {
        if self.missing {
            Some(
                "but that output does not exist. Deploy the stack that should have the output, or \
                 remove the reference to it, or destroy the reading stack if it is no longer needed",
            )
        } else if self.stale {
            Some(
                "and still uses an old value of it. Deploy the reading stack again to give it the current \
             value",
            )
        } else {
            None
        }
    }
}

impl OutputReads {
    pub async fn load(client: &Client) -> Result<Self> {
        Self::parse(&client.graph("json").await?)
    }

    pub fn parse(graph: &str) -> Result<Self> {
        serde_json::from_str(graph)
            .map_err(|_| cdkd_http::Failure::unreadable().into_error("read the graph of the stacks").into())
    }

    pub fn is_empty(&self) -> bool {
        self.all().next().is_none()
    }

    /// Returns the reads of the outputs of a stack and of its nested stacks, each with its reader. Reads within the same root stack are
    /// left out.
    pub fn for_producer<'r>(
        &'r self,
        producer: &'r RecordKey,
    ) -> impl Iterator<Item = (&'r RecordKey, &'r OutputRead)> {
        self.all().filter(move |(reader, read)| {
            let source = RecordKey::parse(&read.stack, &read.region);
            let reads_from_producer =
                source.is_ok_and(|source| source == *producer || root_stack_of(&source) == *producer);
            reads_from_producer && root_stack_of(reader) != root_stack_of(producer)
        })
    }

    /// Returns the reads by a stack and its nested stacks whose values are stale or missing.
    pub fn outdated_in(&self, root: &RecordKey) -> Vec<&OutputRead> {
        let reads_by_stack = self.all().filter(|(reader, _)| root_stack_of(reader) == *root);
        reads_by_stack.map(|(_, read)| read).filter(|read| read.problem().is_some()).collect()
    }

    fn all(&self) -> impl Iterator<Item = (&RecordKey, &OutputRead)> {
        self.stacks.iter().flat_map(|stack| stack.output_reads.iter().map(move |read| (&stack.key, read)))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn readers_of_all_regions_and_of_nested_stacks_are_found() {
        let read =
            |stack: &str, output: &str| json!({ "stack": stack, "region": "eu-west-1", "output": output });
        let gone = json!({ "stack": "no name", "region": "", "output": "Gone", "missing": true });
        let old = json!({ "stack": "Data", "region": "us-east-1", "output": "Old", "stale": true });
        let graph = json!({ "stacks": [
            { "stack": "Api", "region": "us-east-1", "outputReads": [read("Data", "Table"), gone] },
            { "stack": "Api~Jobs", "region": "us-east-1", "outputReads": [read("Data~Files", "Bucket"), old] },
            { "stack": "Data", "region": "eu-west-1", "outputReads": [read("Data~Files", "Own")] },
            { "stack": "Web", "region": "eu-west-1" },
        ] });
        let reads = OutputReads::parse(&graph.to_string()).unwrap();
        let readers = |stack: &str| -> Vec<String> {
            let key = RecordKey::parse(stack, "eu-west-1").unwrap();
            reads
                .for_producer(&key)
                .map(|(reader, read)| format!("{} {}", reader.stack, read.output))
                .collect()
        };
        assert_eq!(readers("Data"), ["Api Table", "Api~Jobs Bucket"]);
        assert_eq!(readers("Data~Files"), ["Api~Jobs Bucket"]);
        let outdated = reads.outdated_in(&RecordKey::parse("Api", "us-east-1").unwrap());
        assert_eq!(json!(outdated), json!([gone, old]));
    }
}
