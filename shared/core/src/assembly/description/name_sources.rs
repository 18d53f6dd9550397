//! Finds the custom resources that an adoption has to leave in CloudFormation, because other resources depend on their
//! values. Start at [`add_name_sources`].

use std::collections::BTreeMap;

use serde_json::Value;

use super::{AdoptedStack, StackDescription};
use crate::address::{StackPath, nested_name};
use crate::name::RecordKey;
use crate::template::analysis::drawn_names;
use crate::template::analysis::drawn_names::{DrawnName, ForeignRead};
use crate::template::for_cloudformation::original;

/// Fills [`AdoptedStack::name_sources`] with the custom resources whose values are used as names, as credentials, or by
/// another custom resource.
///
/// For example, a custom resource returns a random suffix for the name of a bucket. A release would create the custom
/// resource a second time. Its handler would return another suffix, and CloudFormation would replace the bucket.
pub fn add_name_sources(
    descriptions: &BTreeMap<RecordKey, StackDescription>,
    adopted: &mut BTreeMap<RecordKey, AdoptedStack>,
) {
    let mut stacks_by_name = BTreeMap::new();
    for (key, stack) in descriptions {
        stack.index_by_name(key.stack.to_string(), &mut stacks_by_name);
    }
    let original_templates: Vec<Value> =
        stacks_by_name.values().map(|stack| original(&stack.template)).collect();
    // This maps the names of the stacks to their templates, with names such as `Web~Child`.
    let templates = stacks_by_name.keys().cloned().zip(&original_templates).collect();
    let is_deployed = |name: &str, logical_id: &str| {
        stacks_by_name.get(name).is_some_and(|stack| stack.resources.contains_key(logical_id))
    };

    // A `DrawnName` is a value of a custom resource on which a credential or a create-only property, such as a name,
    // depends. Its `source` says which custom resource that is.
    let foreign_reads = reads_of_kept_outputs(adopted);
    let mut name_sources = Vec::new();
    for DrawnName { source, .. } in drawn_names::find(&templates, &foreign_reads, &is_deployed) {
        name_sources.push(source);
    }
    // A custom resource that stays in CloudFormation may take a value of another custom resource as a property. If that
    // value is hidden, only CloudFormation can pass it on. So the source of the value has to stay there too.
    name_sources.extend(drawn_names::inputs_of_handlers(&templates));

    for source in name_sources {
        // `source.stack` is a name such as `Web~Child`, but `adopted` has an entry only for the root `Web`.
        let (root, path) = StackPath::split_stack_name(&source.stack);
        if let Some((_, stack)) = adopted.iter_mut().find(|(key, _)| key.stack.as_str() == root) {
            stack.name_sources.insert(path.join(&source.logical_id));
        }
    }
}

/// Returns the `kept_outputs` of all stacks. cdkd does not have the templates of the stacks that read these outputs, so
/// it has to assume that they use the values as names.
fn reads_of_kept_outputs(adopted: &BTreeMap<RecordKey, AdoptedStack>) -> Vec<ForeignRead> {
    let mut reads = Vec::new();
    for (key, stack) in adopted {
        for name in &stack.kept_outputs {
            reads.push(ForeignRead::Output { stack: key.stack.to_string(), name: name.clone() });
        }
    }
    reads
}

impl StackDescription {
    /// Adds the stack and its nested stacks to `stacks_by_name`, under names such as `Web` and `Web~Child`.
    fn index_by_name<'s>(&'s self, name: String, stacks_by_name: &mut BTreeMap<String, &'s Self>) {
        for (logical_id, nested) in &self.nested {
            nested.index_by_name(nested_name(&name, logical_id), stacks_by_name);
        }
        stacks_by_name.insert(name, self);
    }
}
