//! Plans what a deploy does with the [proxy stack](crate::references::proxy) of a stack.
//!
//! CloudFormation cannot see the exports and imports of a stack that cdkd manages. So cdkd can mirror them in a
//! *proxy stack*, a CloudFormation stack without real resources. Secrets are never mirrored. This is the last part of
//! planning a stack.

use crate::error::{Code, Error, Result};
use crate::name::ExportName;
use crate::references::export_state::{DroppedExports, root_stack_of};
use crate::references::exports::OutputEntry;
use crate::references::origins;
use crate::references::proxy::{self, ProxyPlan};
use crate::run::stack::{Planned, UnplannedStack, before};
use crate::stack_plan::Plan;
use crate::stack_plan::values::provenance::fingerprint;
use crate::template::Template;

/// Whether the value of an output contains a secret, or a dynamic reference that may stand for one.
pub(super) fn is_secret(entry: &OutputEntry) -> bool {
    !entry.value.secrets().is_empty()
        || entry.value.as_plain().is_some_and(|text| text.contains("{{resolve:"))
}

impl UnplannedStack {
    /// Adds the plan of the proxy stack, with warnings about the values that it cannot have.
    pub(crate) fn plan_proxy(&self, template: &Template, planned: &mut Planned) -> Result<()> {
        let key = self.key();
        let recorded_settings = self.record.proxy();
        // `proxy::settings` starts from the earlier settings. Those of the deployed revision take priority, because the
        // record also has the settings of failed deploys.
        let settings = proxy::settings(template, self.deployed.proxy.unwrap_or(recorded_settings))?;
        // The stack has no proxy stack, and gets none.
        if !recorded_settings.or(settings).has_any() {
            return Ok(());
        }

        // The root stack has the empty path.
        let Some(root) = planned.parts.get("") else { return Ok(()) };

        // In an adoption, the outputs that CloudFormation stacks use have to stay in the proxy stack, so they must not
        // be secret.
        let mut kept_outputs = self.adopted.iter().flat_map(|adopted| &adopted.kept_outputs);
        if let Some(name) = kept_outputs.find(|name| root.listing.entries.get(*name).is_some_and(is_secret)) {
            return Err(secret_in_use(&key.to_string(), name));
        }

        let earlier_exports =
            self.records().flat_map(|(_, record)| before(record).importable()).map(|(name, _)| name);
        let mut difference = planned.difference();

        // An export of a resource that was deleted outside of cdkd does not count as changed: the resource is created
        // again, and may get its earlier name. The export then keeps its value, which CloudFormation allows.
        let dangling = self.dangling_exports();
        difference.changed.retain(|name| !dangling.contains(name));
        let proxy_plan = ProxyPlan::new(
            recorded_settings,
            settings,
            earlier_exports.map(ExportName::from).collect(),
            &difference,
            &root.listing,
        );

        if settings.exports {
            let secret_warnings = self.warnings_about_secret_exports(planned);
            planned.plan.warnings.extend(secret_warnings);
        }
        let reader_warnings = self.warnings_about_read_outputs(&planned.plan, &root.listing, settings)?;
        planned.plan.warnings.extend(reader_warnings);
        planned.plan.proxy =
            Some(ProxyPlan { deployed: self.deployed.proxy.unwrap_or_default(), ..proxy_plan });
        Ok(())
    }

    /// Returns one warning for each export that the proxy stack cannot mirror, because it contains a secret.
    fn warnings_about_secret_exports(&self, planned: &Planned) -> Vec<String> {
        let key = self.key();
        let mut warnings = Vec::new();
        for (name, entry) in planned.parts.values().flat_map(|part| &part.listing.entries) {
            if entry.is_export && is_secret(entry) {
                warnings.push(format!(
                    "CloudFormation stacks cannot import `{name}` from {key}, because it contains a secret; if they need \
                     it, export the ARN of the secret instead"
                ));
            }
        }
        warnings
    }

    /// Returns the exports that refer to resources which were deleted outside of cdkd.
    fn dangling_exports(&self) -> Vec<ExportName> {
        let states = self.record.resource_states().chain(self.record.pending_resources());
        let existing_fingerprints = states.map(|(_, state)| fingerprint(state)).collect();
        self.records()
            .flat_map(|(_, record)| origins::dangling(&before(record), &existing_fingerprints))
            .collect()
    }
}

impl Planned {
    /// Lists in `ProxyPlan::arriving` the export names that this stack takes over from other stacks of the run.
    /// CloudFormation allows one owner for a name, so they are added to this proxy stack only in the clean-up, after
    /// they have left the other proxy stacks.
    pub fn note_arriving_exports(&mut self, dropped: &DroppedExports) {
        let key = &self.plan.key;
        let Some(proxy) = &mut self.plan.proxy else { return };
        if !proxy.settings.exports {
            return;
        }

        let is_exported = |name: &ExportName| {
            self.parts.values().any(|part| part.listing.export_names().any(|export| export == name))
        };
        let dropped_by_others =
            dropped.iter().filter(|(owner, _)| owner.region == key.region && root_stack_of(owner) != *key);
        proxy.arriving =
            dropped_by_others.map(|(_, name)| name.clone()).filter(|name| is_exported(name)).collect();
    }
}

impl Plan {
    /// Whether the proxy stack takes over export names from other stacks of the run. It gets them only in the clean-up,
    /// so the stack needs a clean-up even if it has nothing to delete.
    pub fn proxy_awaits_exports(&self) -> bool {
        self.proxy.as_ref().is_some_and(|proxy| !proxy.arriving.is_empty())
    }
}

/// Returns the error for an adoption whose proxy stack would have to keep an output with a secret.
pub fn secret_in_use(stack: &str, output: &str) -> Error {
    let message =
        format!("CloudFormation stacks use the output `{output}` of {stack}, which contains a secret");
    Error::new(Code::CannotAdopt, message)
        .hint("cdkd does not share secrets with CloudFormation stacks: adopt those stacks too, or output the ARN of the secret instead")
}
