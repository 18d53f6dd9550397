//! Warns if a deploy removes or invalidates an output that [CloudFormation stacks may
//! read](crate::references::foreign_readers).
//!
//! They read it from the *proxy stack*, a CloudFormation stack in which cdkd mirrors the outputs of its own stack.
//! cdkd can neither list nor update these readers, so the plan can only warn.

use super::proxy_stack::is_secret;
use crate::address::StackPath;
use crate::error::Result;
use crate::references::deleted::DeletedResources;
use crate::references::exports::OutputEntries;
use crate::run::stack::UnplannedStack;
use crate::stack_plan::Plan;
use crate::state::ProxySettings;

impl UnplannedStack {
    /// Returns one warning for each affected output. `listing` has the outputs of the root stack after the deploy,
    /// and `settings` are those of its proxy stack.
    pub(super) fn warnings_about_read_outputs(
        &self,
        plan: &Plan,
        listing: &OutputEntries,
        settings: ProxySettings,
    ) -> Result<Vec<String>> {
        let outputs_in_proxy = self.record.proxy_outputs();
        if outputs_in_proxy.is_empty() {
            return Ok(Vec::new());
        }
        let tree = self.tree()?;
        let root = tree.stack(&StackPath::ROOT)?;
        // These are the resources that the expression of each output names in the template.
        let references = listing.references(&root.template.output_references(&root.conditions));
        let deleted = DeletedResources::from_certain_deletes(plan.steps(), &self.record);
        let steps_that_may_replace = plan.applies.iter().filter(|step| step.may_replace && !step.retains());
        let maybe_replaced = DeletedResources::from_steps(steps_that_may_replace, &self.record);

        // The readers have the recorded values, so the loop visits those, and compares them with `listing`.
        let mut warnings = Vec::new();
        for (name, value) in self.record.outputs().iter().filter(|(name, _)| outputs_in_proxy.contains(*name))
        {
            let referenced_in = |resources: &DeletedResources| {
                let no_provenance = None;
                resources.referred_to_by(value, no_provenance, references.named_by(name)).cloned()
            };
            let outcome = match listing.entries.get(name) {
                None => "is removed".to_owned(),
                // The output was secret before too, so the readers lose nothing.
                Some(entry) if is_secret(entry) && self.record.is_secret_output(name) => continue,
                Some(entry) if is_secret(entry) || !settings.exports => {
                    "is no longer shared with CloudFormation, because it now contains a secret or \
                     `exports` is off in the stack's metadata `cdkd:proxy-stack`"
                        .to_owned()
                }
                Some(_) => match (referenced_in(&deleted), referenced_in(&maybe_replaced)) {
                    (Some(id), _) => format!("refers to `{id}`, which is replaced or deleted"),
                    (None, Some(id)) => format!("refers to `{id}`, which may be replaced"),
                    (None, None) => continue,
                },
            };

            warnings.push(format!(
                "the output `{name}` of {} {outcome}; CloudFormation stacks may read it, and keep the old value until \
                 you update them",
                self.key()
            ));
        }
        Ok(warnings)
    }
}
