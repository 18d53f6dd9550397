//! One stack of a run: what it is deployed from, and its plan with the effects on its imports and exports.
//!
//! Single resources are planned in [`crate::stack_plan`], and all stacks together in [`super::plan`]. Start with
//! [`UnplannedStack::plan`].

mod first_deploy;
mod inputs;
mod planned;
mod planning;
pub mod redeploy;
pub mod references;
pub mod role;
mod unknown_values;

use std::collections::{BTreeMap, BTreeSet};

use indexmap::IndexMap;
use serde_json::Value;

pub use self::first_deploy::note_deploy;
pub use self::inputs::{BoundStack, PlannedStack, StackInputs};
pub use self::planned::{Planned, StackChanges};
pub(crate) use self::unknown_values::outputs_without_values;
use crate::address::{ResourceAddress, StackPath};
use crate::assembly::description::AdoptedStack;
use crate::assembly::manifests::constructs::{path_in, shortened};
use crate::digest::Digest;
use crate::error::Result;
use crate::input::options::OnExportChange;
use crate::name::{Account, ExportName, PhysicalId, RecordKey};
use crate::provider::Routing;
use crate::references::{export_state, imports};
use crate::revision::Revision;
use crate::run::StackReason;
use crate::run::guards::saved_plan;
use crate::run::stack::references::retired_exports::without;
use crate::stack_plan;
use crate::stack_plan::restored_response::RestoredResponses;
use crate::state::tree::NESTED;
use crate::state::{ProxySettings, Record};
use crate::template::{self, Reads, StackTree, Template, ValueSources};
use crate::timestamp::Timestamp;

/// The records of a stack as the next steps will find them.
#[derive(Clone, Debug, Default)]
pub struct FoundRecords {
    /// The record of the stack with the resource states of nested stacks, or `None` if it is not on record.
    pub root: Option<Record>,
    /// The records of nested stacks, by their paths.
    pub nested: BTreeMap<StackPath, Record>,
}

/// What a plan needs of the revision that is deployed. It is empty if no revision belongs to the record.
#[derive(Clone, Debug, Default)]
pub struct DeployedTemplates {
    /// The templates by their paths, without those that this version of cdkd cannot parse.
    pub templates: BTreeMap<StackPath, Template>,
    pub proxy: Option<ProxySettings>,
    /// The topics that are notified. They are not known of what an earlier version of cdkd has kept.
    pub notification_arns: Option<Vec<String>>,
    /// The paths of the templates that are the same in this run. There are none unless the revision is stored.
    pub same: Vec<StackPath>,
    /// Whether the revision is a document of its own, which a rollback could deploy again.
    pub is_stored: bool,
}

impl DeployedTemplates {
    /// `is_stored` says whether the revision is a document of its own, and not what an earlier version of cdkd has kept.
    pub fn new(inputs: &StackInputs, revision: &Revision, is_stored: bool) -> Self {
        let key = &inputs.key;
        let same = inputs.documents().filter(|(path, body)| is_stored && revision.has_template(path, body));
        let same = same.map(|(path, _)| path.to_owned()).collect();
        // A template that cannot be parsed any more is ignored. The record still has ids and attributes.
        let parse = |(path, template): (&StackPath, &Value)| {
            let parsed =
                Template::parse(template.to_string().as_bytes(), path.record_key(key).stack.as_str());
            Some((path.clone(), parsed.ok()?))
        };
        let templates = revision.templates.iter().filter_map(parse).collect();
        let notification_arns = is_stored.then(|| revision.notification_arns.clone());
        Self { templates, proxy: Some(revision.proxy), notification_arns, same, is_stored }
    }
}

/// A stack with all that its plan is made from, except what it reads from other stacks.
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent of each other")]
pub struct UnplannedStack {
    pub stack: BoundStack,
    /// The record as the run found it, with the resource states of nested stacks. It is a new one if the
    /// stack is not on record.
    pub record: Record,
    nested: BTreeMap<StackPath, Record>,
    pub(crate) on_record: bool,
    pub(crate) deployed: DeployedTemplates,
    pub routing: Routing,
    /// The text from which the ids of new nested stacks are made.
    seed: String,
    /// What each template reads from other stacks, by its path. [`UnplannedStack::check`] returns it.
    pub own_reads: IndexMap<StackPath, Reads>,
    /// Whether the run may change the value of an export that stacks outside of it import.
    pub on_export_change: OnExportChange,
    /// What CloudFormation has created, if the run takes the stack over.
    pub adopted: Option<AdoptedStack>,
    /// The physical ids of existing resources that become part of the stack.
    pub existing: IndexMap<ResourceAddress, PhysicalId>,
    /// The ids of the resources to replace although they have not changed.
    pub recreate: Vec<ResourceAddress>,
    /// The ids of the leftovers whose deletes the input allows, although they [need a consent](stack_plan::removal::leftovers::needs_consent).
    pub allowed_leftovers: Vec<ResourceAddress>,
    /// The fingerprints of the resources that stay, because leftovers of other stacks hold them.
    pub held_by_leftovers: BTreeSet<String>,
    /// Whether the run is only to forget resources.
    pub only_forgets: bool,
    /// The exports to retire, or to keep retired, each with the stacks that import it.
    pub retire: BTreeMap<ExportName, Vec<String>>,
    /// When the run has locked its stacks.
    pub begun_at: Timestamp,
    /// Whether the history says that the deploy before this one has failed.
    pub has_failed_deploy: bool,
    /// The ids of the resources for which an earlier run has left calls without an outcome. Only a dry run has any.
    pub open_calls: BTreeSet<ResourceAddress>,
    /// Whether `record` has attributes that are masked in the stored one, so that an apply has to heal that.
    pub has_healed_attributes: bool,
    /// Whether the stored record has a later expiry than `record`, because this run has extended it when it began.
    pub has_extended_expiry: bool,
    /// The expiry that a new stack has taken over from those whose resources move into it.
    pub inherited_expiry: Option<Timestamp>,
    pub(crate) restored_responses: RestoredResponses,
}

impl UnplannedStack {
    /// Combines all that was read about a stack. `seed` is the ARN of the execution.
    pub fn new(
        stack: BoundStack,
        found: FoundRecords,
        deployed: DeployedTemplates,
        account: &Account,
        seed: &str,
    ) -> Self {
        let on_record = found.root.is_some();
        let routing = Routing {
            account: account.clone(),
            region: stack.inputs.key.region.clone(),
            service_calls: true,
        };
        let record = found.root.unwrap_or_else(|| Record::new(&stack.inputs.key));
        Self {
            stack,
            record,
            nested: found.nested,
            on_record,
            deployed,
            routing,
            seed: seed.to_owned(),
            own_reads: IndexMap::new(),
            on_export_change: OnExportChange::default(),
            adopted: None,
            existing: IndexMap::new(),
            recreate: Vec::new(),
            allowed_leftovers: Vec::new(),
            held_by_leftovers: BTreeSet::new(),
            only_forgets: false,
            retire: BTreeMap::new(),
            begun_at: Timestamp::EPOCH,
            has_failed_deploy: false,
            open_calls: BTreeSet::new(),
            has_healed_attributes: false,
            has_extended_expiry: false,
            inherited_expiry: None,
            restored_responses: RestoredResponses::new(),
        }
    }

    pub fn key(&self) -> &RecordKey {
        &self.stack.inputs.key
    }

    /// Lets the plan begin from a stack that is not on record. What this run has [created early](crate::run::early) then has a
    /// step, so it is counted and rolled back like the rest.
    pub fn plan_as_new(&mut self) {
        self.record = Record::new(self.key());
        self.nested.clear();
        self.on_record = false;
    }

    pub const fn reason(&self) -> StackReason {
        self.stack.inputs.config.reason
    }

    /// Returns what the stack goes back to, if the run is a rollback.
    pub const fn rollback_resources(&self) -> Option<&stack_plan::rollback::resources::RollbackResources> {
        self.stack.inputs.config.rollback_resources.as_ref()
    }

    /// Returns the stack with its nested stacks.
    pub(crate) fn tree(&self) -> Result<StackTree<'_>> {
        self.stack.tree(|path| {
            if let Some(state) = self.record.resource(path).filter(|state| state.type_name() == NESTED) {
                return state.id().to_string();
            }
            if let Some(nested) =
                self.adopted.as_ref().and_then(|adopted| adopted.resources.get(path.as_str()))
            {
                return nested.to_string();
            }
            stack_plan::new_stack_id(
                &path.record_key(self.key()),
                &self.routing.account,
                &self.stack.pseudo.stack_id,
                &self.seed,
            )
        })
    }

    /// Checks the templates, and returns what each of them reads from other stacks.
    ///
    /// # Errors
    /// Returns the errors of [`StackTree::check`].
    pub fn check(&self) -> Result<IndexMap<StackPath, Reads>> {
        let tree = self.tree()?;
        tree.check(ValueSources::nothing())?;
        let read = |(path, _): (&StackPath, &template::OpenedStack<'_>)| {
            Ok((path.to_owned(), tree.reads(path, ValueSources::nothing())?))
        };
        tree.stacks().map(read).collect()
    }

    /// Returns what the stack and its nested stacks read from others.
    pub fn reads(&self) -> Reads {
        let mut all = Reads::default();
        for reads in self.own_reads.values() {
            all.extend(reads.clone());
        }
        all
    }

    /// Returns the paths of the nested stacks that the run will create. A nested stack does not count if a dead run has
    /// emptied it and left its record behind.
    pub fn new_nested(&self) -> impl Iterator<Item = &StackPath> {
        self.own_reads.keys().filter(|path| !path.is_root() && self.record.resource(path).is_none()).filter(
            |path| {
                !self.nested.contains_key(*path)
                    || self.record.addresses().any(|id| id.is_inside(&path.address()))
            },
        )
    }

    /// Returns the records by their paths. That of the root has the resource states of nested stacks.
    pub(crate) fn records(&self) -> impl Iterator<Item = (&StackPath, &Record)> {
        std::iter::once((StackPath::root(), &self.record)).chain(self.nested.iter())
    }

    /// Returns the digest of the records for a saved plan. It has to be taken before any resource is moved.
    pub fn digest_of_records(&self) -> Digest {
        saved_plan::digest_of_records(self.records())
    }

    /// Returns the construct paths of the resources by their ids, as the templates of the last deploy have them.
    pub fn deployed_paths(&self) -> BTreeMap<ResourceAddress, String> {
        let of_template = |(path, template): (&StackPath, &Template)| {
            let resources = template.resources.iter();
            let paths =
                resources.filter_map(|(own, resource)| Some((path.join(own), path_in(&resource.metadata)?)));
            paths.map(|(id, path)| (id, shortened(path).to_owned())).collect::<Vec<_>>()
        };
        self.deployed.templates.iter().flat_map(of_template).collect()
    }

    /// Returns the record at a path, if there is one.
    fn own(&self, path: &StackPath) -> Option<&Record> {
        if path.is_root() { self.on_record.then_some(&self.record) } else { self.nested.get(path) }
    }

    pub(crate) fn before(&self, path: &StackPath) -> Option<Record> {
        self.own(path).map(|own| without(before(own), self.retire.keys()))
    }

    /// Returns the names that each stack of the tree will export, and its record before the run. Nested
    /// stacks that the template no longer has are included.
    ///
    /// # Errors
    /// Returns the errors of [`StackTree::outputs`].
    pub fn names(&self) -> Result<Vec<ExportNames>> {
        let tree = self.tree()?;
        let mut all = Vec::new();
        for (path, _) in tree.stacks() {
            let before = self.before(path);
            let names = unknown_values::export_names(&tree, path, &self.record, before.as_ref())?;
            all.push(ExportNames { key: path.record_key(self.key()), before, names });
        }
        for path in self.nested.keys().filter(|path| tree.stack(path).is_err()) {
            all.push(ExportNames {
                key: path.record_key(self.key()),
                before: self.before(path),
                names: Vec::new(),
            });
        }
        Ok(all)
    }

    /// Whether the stack needs no handshake with others. Then its imports are already on record, none of its
    /// exports changes, and no step can use an imported value.
    pub fn is_idle(&self, planned: &Planned) -> bool {
        let known = |path: &StackPath, part: &StackChanges| {
            let recorded =
                self.own(path).and_then(|own| imports::Reads::from_record(own).ok()).unwrap_or_default();
            part.reads.imports.is_subset(&recorded.imports)
                && part.reads.output_reads.is_subset(&recorded.output_reads)
                && part.reads.cfn_imports.is_subset(&recorded.cfn_imports)
                && part.reads.depends_on.is_subset(&recorded.depends_on)
        };
        let quiet = |part: &StackChanges| {
            let difference = &part.difference;
            difference.claims.is_empty() && difference.lost().is_empty() && difference.changed.is_empty()
        };
        planned.parts.iter().all(|(path, part)| known(path, part) && quiet(part))
            && (!planned.plan.has_steps() || planned.plan.imports.is_empty())
            && planned.deleted.is_empty()
    }
}

/// Returns the record without the withdrawals of a run that died. These exports still count as exported, and
/// the new plan decides about them.
pub fn before(record: &Record) -> Record {
    let mut before = record.clone();
    export_state::republish(&mut before);
    before
}

/// The names that one stack of a tree will export.
pub struct ExportNames {
    pub key: RecordKey,
    /// The record before the run, if the stack was on record.
    pub before: Option<Record>,
    pub names: Vec<ExportName>,
}
