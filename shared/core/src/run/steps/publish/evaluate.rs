//! Evaluates the templates of a stack against its recorded resources, and finds its leftovers. Start at
//! [`Evaluation::evaluate`].

use std::collections::{BTreeMap, BTreeSet};

use super::{Evaluation, StackEvaluation};
use crate::address::{ResourceAddress, StackPath};
use crate::error::Result;
use crate::references::exports;
use crate::references::exports::Published;
use crate::run::documents::begun::stack_id_of;
use crate::run::stack::BoundStack;
use crate::stack_plan::changes::snapshots;
use crate::stack_plan::rollback::resources::resource_identities;
use crate::stack_plan::values::provenance::{Tracer, fingerprint};
use crate::stack_plan::{Plan, Recorded, is_wanted_in};
use crate::state::tree::with_dependencies_and_ancestors;
use crate::state::{Deploy, Record};
use crate::template::{StackTree, ValueSources};
use crate::timestamp::Timestamp;

impl Evaluation {
    /// Combines the results. `is_in_template` says whether the template has the resource with an address.
    pub fn new(
        stacks: BTreeMap<StackPath, StackEvaluation>,
        record: &Record,
        is_in_template: impl Fn(&ResourceAddress) -> bool,
    ) -> Self {
        let unwanted_states = record.resource_states().filter(|(address, _)| !is_in_template(address));
        let mut leftovers = Vec::new();
        for (address, state) in unwanted_states.chain(record.pending_resources()) {
            if state.is_custom_leftover() {
                continue;
            }
            leftovers.extend(state.depends_on().cloned());
            leftovers.push(address.clone());
        }
        let leftovers = with_dependencies_and_ancestors(record, leftovers);
        let outdated_snapshots =
            with_dependencies_and_ancestors(record, snapshots::outdated(record).cloned());

        let mut awaiting_delete: Vec<String> =
            record.addresses().filter(|address| !is_in_template(address)).map(String::from).collect();
        for (address, _) in record.pending_resources() {
            awaiting_delete.push(address.all_pending_deletes().into());
        }

        Self {
            stacks,
            has_leftovers: !leftovers.is_empty(),
            leftovers,
            outdated_snapshots,
            imported_fingerprints: BTreeSet::new(),
            awaiting_delete,
            resources: resource_identities(record, is_in_template),
            is_rollback: false,
            revision: None,
        }
    }

    /// Evaluates outputs, parameters and tags. `record` has the resource states of the whole tree, and
    /// `stack_id` is for a stack that has no id on record.
    ///
    /// # Errors
    /// Returns the errors of [`StackTree::outputs`] and [`exports::to_published`].
    pub fn evaluate(
        plan: &Plan,
        bound: &BoundStack,
        tree: &StackTree<'_>,
        record: &Record,
        stack_id: &str,
    ) -> Result<Self> {
        let sources = ValueSources { resources: &Recorded(record), imports: &plan.imports };
        let config = &bound.inputs.config;
        let revision = bound.revision(plan.proxy.as_ref().map_or_default(|proxy| proxy.settings))?.encode();

        let mut stacks = BTreeMap::new();
        for (path, stack) in tree.stacks() {
            let mut deploy = Deploy {
                stack_id: stack.pseudo.stack_id.clone(),
                parameters: tree.parameters(path, sources)?.stored(),
                tags: tree.tags(path, sources)?,
                ..Deploy::default()
            };

            let template_reads = tree.reads(path, ValueSources::nothing())?;
            let mut reads = plan.imports.reads_to_record(&template_reads, &stack.pseudo.account);

            // Only the record of the root has the settings of the stack, and its place in the order of the app.
            if path.is_root() {
                deploy.stack_id = stack_id_of(record, stack_id);
                deploy.termination_protection = config.termination_protection;
                deploy.notification_arns.clone_from(&config.notification_arns);
                deploy.role.clone_from(&config.role);
                deploy.is_dissolving = config.reason.leaves();
                deploy.app.clone_from(&config.app);
                deploy.rollback_triggers = config.rollback_triggers(record);
                deploy.expires_at = config.expires_at(record).map(Timestamp::as_millis);
                // The commit changes only with the revision, so that an unchanged stack needs no write.
                let Deploy { commit: live, revision: live_revision, rollbacks, .. } =
                    record.deploy().unwrap_or_default();
                let keeps_revision = live_revision.as_ref() == Some(&revision.digest);
                deploy.commit = if keeps_revision { live } else { config.commit_after(live) };
                deploy.rollbacks =
                    rollbacks + u32::from(config.rollback_resources.is_some() && !keeps_revision);
                reads.depends_on = plan.imports.order_only_dependencies(&config.depends_on);
            }

            let outputs = tree.outputs(path, sources)?;
            let tracer = Tracer { tree, record, imports: &plan.imports };
            let origins = tracer.export_provenances(path, &exports::output_entries(&outputs));
            let published = Published { origins, ..exports::to_published(&outputs)? };

            stacks.insert(path.to_owned(), StackEvaluation { published, reads, deploy });
        }

        let imported_fingerprints = fingerprints_of_imported(plan, bound, record);
        Ok(Self {
            imported_fingerprints,
            is_rollback: bound.inputs.config.rollback_resources.is_some(),
            revision: Some(revision),
            ..Self::new(stacks, record, |id| is_wanted_in(tree, id))
        })
    }
}

/// Returns the fingerprints of the existing AWS resources that a deploy has imported into the stack. This has nothing
/// to do with the imports of `Fn::ImportValue`.
fn fingerprints_of_imported(plan: &Plan, bound: &BoundStack, record: &Record) -> BTreeSet<String> {
    let config = &bound.inputs.config;
    let mut addresses: Vec<_> = config.existing.keys().collect();
    // Outside of an adoption from CloudFormation, a step `Adopt` imports a resource. Such steps also cover the
    // resources that were found by their names, which the input does not list.
    if config.adopted.is_none() {
        addresses.extend(plan.adopted_resources());
    }
    addresses.into_iter().filter_map(|id| record.view(id)).map(fingerprint).collect()
}
