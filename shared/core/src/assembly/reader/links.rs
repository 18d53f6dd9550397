//! Tells the selection what each stack imports and exports.
//!
//! The *links* of a stack are its exports, imports, reads of outputs, and the SSM parameters that it creates or reads. The `StackSelector`
//! needs them to add the producers of imports to a run, and to order the stacks.

use super::AssemblyReader;
use crate::assembly::stacks::select::StackSelector;
use crate::assembly::stacks::selection::{parameter_sources, placeholder_pseudo_parameters};
use crate::assembly::templates::include::without_includes;
use crate::template::{Links, ParameterSources, Template, links};

impl AssemblyReader {
    /// Passes the links of these stacks to the selector, unless it has them. They are computed only once, so the
    /// documents of the stacks must have been fetched before. A stack without a valid template gets empty links.
    pub(super) fn set_links(&self, selector: &mut StackSelector, stacks: &[usize]) {
        for &index in stacks {
            if !selector.has_links(index) {
                selector.set_links(index, self.links(selector, index).unwrap_or_default());
            }
        }
    }

    /// Reads the imports, exports and output reads from the template of a stack. Returns `None` if there is
    /// no valid template. For a selected stack this is reported later, and for other stacks it does not
    /// matter.
    fn links(&self, selector: &StackSelector, index: usize) -> Option<Links> {
        let stack = selector.assembly.stacks.get(index)?;
        let artifact = &stack.artifact;
        let key = selector.key(index)?;

        // Files for `AWS::Include` that have not been read count as empty.
        let document = without_includes(self.documents.get(&artifact.template)?);
        let template = Template::parse(&document, key.stack.as_str()).ok()?;
        let sources = parameter_sources(
            self.request.parameters.for_stack(artifact.names()),
            artifact.parameters.clone(),
        );
        let pseudo = placeholder_pseudo_parameters(&key, &self.request.account, &artifact.notification_arns);
        let mut stack_links = links(&template, &sources, &pseudo);

        // The links of nested stacks count as those of the root. The values that their parents pass are not known here.
        for (path, nested) in self.nested_templates(stack).unwrap_or_default().by_path {
            let key = path.record_key(&key);
            let Ok(template) = Template::parse(&without_includes(&nested.template), key.stack.as_str())
            else {
                continue;
            };
            let nested_links = links(&template, &ParameterSources::default(), &pseudo);
            stack_links.exports.extend(nested_links.exports);
            stack_links.imports.extend(nested_links.imports);
            stack_links.output_producers.extend(nested_links.output_producers);
            stack_links
                .output_producers_in_other_accounts
                .extend(nested_links.output_producers_in_other_accounts);
            stack_links.created_parameters.extend(nested_links.created_parameters);
            stack_links.read_parameters.extend(nested_links.read_parameters);
        }
        Some(stack_links)
    }
}
