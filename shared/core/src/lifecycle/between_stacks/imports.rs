//! Makes a stack wait until AWS has finished the resources whose exports it imports (requirement P31).
//!
//! The deploy of the exporting stack (the *producer*) may end while AWS still works on a slow resource, such as a new
//! `CloudFront` distribution. An importer must not build on that resource yet: if the create fails, the producer's next
//! deploy deletes it.

use std::collections::{BTreeMap, BTreeSet};

use crate::error::{Code, Error, Result};
use crate::lifecycle::engine::Engine;
use crate::name::RecordKey;
use crate::protocol::call::End;
use crate::protocol::stabilization::Stabilization;
use crate::references::export_state::root_stack_of;
use crate::references::imported::Imported;
use crate::stack_plan::values::provenance::fingerprint;

impl Engine<'_> {
    /// Waits until AWS has finished the resources behind the imported values, and fails if it could not finish one. The `provenance`
    /// of an import lists these resources. While AWS works on one, its state has a request token of Cloud Control (`stabilizing`).
    pub(crate) async fn wait_for_imports(&self, imported: &Imported) -> Result<End> {
        // A failure that the producer has already recorded needs no request to AWS.
        for (export, import) in &imported.exports {
            if import.provenance.as_ref().is_some_and(|provenance| provenance.has_failed) {
                let problem =
                    format!("AWS could not finish provisioning the resource behind the export `{export}`");
                return Err(self.unusable_import_error(&problem, &root_stack_of(&import.producer)));
            }
        }

        for (producer, fingerprints) in possibly_unfinished_resources(imported) {
            // There is nothing to wait for if the producer has no record, or if this run destroys it.
            let Some(record) = self.host.other_stack(&producer).await? else { continue };
            for (logical_id, state) in record.resource_states() {
                let Some(token) = state.stabilizing() else { continue };
                if !fingerprints.contains(&fingerprint(state)) {
                    continue;
                }

                let problem = match self.wait_for_stabilization(token).await? {
                    Stabilization::Yes => continue,
                    // AWS is still working, and the time of this invocation is spent.
                    Stabilization::No => return Ok(End::Unfinished),
                    Stabilization::Failed => "AWS could not finish provisioning",
                    Stabilization::Unknown => "AWS refused cdkd's request for the status of",
                };
                return Err(self.unusable_import_error(&format!("{problem} `{logical_id}`"), &producer));
            }
        }
        Ok(End::Done)
    }

    fn unusable_import_error(&self, problem: &str, producer: &RecordKey) -> Error {
        let importer = &self.key().stack;
        Error::new(
            Code::ProvisioningFailed,
            format!(
                "`{importer}` was not deployed, because a resource that it imports from {producer} is \
                 not known to be ready. {problem}"
            ),
        )
        .hint(format!(
            "deploy `{}` and `{importer}` again in one command. That deploy replaces the resource if \
             AWS reports that its creation has failed",
            producer.stack
        ))
    }
}

/// Returns the imported resources that may not be finished, by producer. A fingerprint is a hash that identifies a
/// resource.
fn possibly_unfinished_resources(imported: &Imported) -> BTreeMap<RecordKey, BTreeSet<&String>> {
    let mut resources = BTreeMap::<_, BTreeSet<_>>::new();
    for import in imported.exports.values().filter(|import| import.may_be_stabilizing) {
        for fingerprint in import.provenance.iter().flat_map(|provenance| provenance.resources.keys()) {
            resources.entry(root_stack_of(&import.producer)).or_default().insert(fingerprint);
        }
    }
    resources
}
