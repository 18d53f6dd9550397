//! Checks whether returning stacks to CloudFormation could change a *drawn name*: a value that the handler of a custom resource has chosen,
//! such as a random suffix.
//!
//! CloudFormation cannot import a custom resource, so it sends a second `Create` request, which may return another value. This file reads
//! the state records and the uses by other stacks, and the core decides (see [`cdkd_core::template::analysis::drawn_names`]).

use std::collections::BTreeMap;

use cdkd_core::name::Region;
use cdkd_core::release;
use cdkd_core::release::HandBack;
use cdkd_core::schema;
use cdkd_core::state::{OutputRead, Record};
use cdkd_core::template::analysis::drawn_names::ForeignRead;

use crate::Client;
use crate::error::Result;

impl Client {
    /// Returns the reasons not to send a second `Create` to the handlers of custom resources. Each of the `plans` is for one stack or
    /// nested stack, and its `anew` lists what CloudFormation has to create again. The user allows that for the `accepted` resources.
    pub(super) async fn obstacles_of_handlers(
        &self,
        plans: &[&HandBack],
        accepted: &[String],
    ) -> Result<Vec<crate::Error>> {
        let creates_custom_resource =
            plans.iter().flat_map(|plan| &plan.anew).any(|(_, type_name)| schema::is_custom(type_name));
        if !creates_custom_resource {
            return Ok(Vec::new());
        }

        let mut by_region: BTreeMap<&Region, Vec<_>> = BTreeMap::new();
        for plan in plans {
            by_region.entry(&plan.key.region).or_default().push((*plan, self.record(&plan.key).await?));
        }

        let mut obstacles = Vec::new();
        for stacks in by_region.values() {
            let foreign_reads = self.foreign_reads(stacks).await?;
            obstacles.extend(release::obstacles_of_custom_resources(stacks, &foreign_reads, accepted));
        }
        Ok(obstacles.into_iter().map(Into::into).collect())
    }

    /// Returns the exports and outputs of these stacks that any other stack uses. `stacks` are the released stacks of
    /// one region, so a released stack in another region counts as another stack.
    async fn foreign_reads(&self, stacks: &[(&HandBack, Record)]) -> Result<Vec<ForeignRead>> {
        let mut reads = Vec::new();
        if stacks.iter().all(|(_, record)| record.outputs().is_empty()) {
            return Ok(reads);
        }

        // Other stacks may import the exports of a root stack. Anybody may read the outputs that cdkd mirrors to its *proxy stack*, a
        // CloudFormation stack of the same name.
        let root_stacks = stacks.iter().filter(|(plan, _)| plan.key.stack.parent().is_none());
        for (plan, record) in root_stacks {
            let (consumers, _) = self.consumers(&plan.key).await?;
            let others =
                consumers.into_iter().filter(|consumer| !is_among(stacks, &consumer.stack, &consumer.region));
            reads.extend(others.map(|consumer| ForeignRead::Export(consumer.export)));

            for name in record.proxy_outputs() {
                reads.push(ForeignRead::Output { stack: plan.key.stack.to_string(), name });
            }
        }

        // A read with `Fn::GetStackOutput` is recorded by its reader, so all other stacks have to be searched.
        for other in self.stacks().await? {
            if is_among(stacks, other.key.stack.as_str(), other.key.region.as_str()) {
                continue;
            }
            for record in self.records(&other.key).await?.values() {
                for read in record.reads::<OutputRead>()? {
                    if is_among(stacks, &read.source_stack, &read.source_region) {
                        reads.push(ForeignRead::Output { stack: read.source_stack, name: read.output_name });
                    }
                }
            }
        }
        Ok(reads)
    }
}

/// Whether the stack with this name and region is one of the released `stacks`.
fn is_among(stacks: &[(&HandBack, Record)], name: &str, region: &str) -> bool {
    stacks.iter().any(|(plan, _)| plan.key.stack.as_str() == name && plan.key.region.as_str() == region)
}
