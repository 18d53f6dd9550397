//! `resolve` plans what a run does to a stack and its nested stacks.

use std::collections::{BTreeMap, BTreeSet};

use indexmap::IndexMap;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::address::{ResourceAddress, StackPath};
use crate::assembly::constructs::{path_in, shortened};
use crate::assembly::description::AdoptedStack;
use crate::error::{Code, Error, Result};
use crate::input::options::OnExportChange;
use crate::name::{Account, ExportName, PhysicalId, RecordKey, Region, StackName};
use crate::provider::Routing;
use crate::references::dependents::UntracedValue;
use crate::references::export_state::{self, DroppedExports};
use crate::references::exports::{self, Difference, OutputEntries, References, Why};
use crate::references::imported::Imported;
use crate::references::imports;
use crate::references::proxy::ProxyPlan;
use crate::references::removed::RemovedResources;
use crate::revision::Revision;
use crate::run::plan::StackReason;
use crate::run::retired_exports::without;
use crate::run::stack::{BoundStack, StackInputs};
use crate::run::{StackRef, document};
use crate::safeguard::Safeguard;
use crate::stack_plan::leftovers::SparedLeftovers;
use crate::stack_plan::masked_responses::{self, RestoredResponses};
use crate::stack_plan::retained::RetainedResources;
use crate::stack_plan::{self, Coordination, Counts, Exposure, Plan, Step};
use crate::state::tree::NESTED;
use crate::state::{Provenances, ProxySettings, Record, RetiredExports};
use crate::template::macros::{Expansion, MacroCheck};
use crate::template::{
    self, BoundParameters, ChangeLikelihood, Imports, LookupResults, OutputRead, Reads, Resources, StackTree,
    Template, ValueSources,
};
use crate::timestamp::Timestamp;
use crate::value::{Node, Piece, Reason, Text};

/// The document `plan.json` of a stack. It is in stored form, so it holds no secret. The first plan of a run
/// is never replaced.
///
/// It repeats the fields of [`Plan`], because serde cannot read fractional numbers into a flattened field
/// while `serde_json` keeps their digits (`arbitrary_precision`).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PlanDocument {
    pub execution: String,
    pub stack: StackName,
    pub region: Region,
    pub parameters: BoundParameters,
    /// The `AWS::StackId` of each nested stack, by its path.
    pub nested: IndexMap<StackPath, String>,
    pub applies: Vec<Step>,
    pub deletes: Vec<Step>,
    pub unchanged: usize,
    pub imports: Imported,
    pub lookups: LookupResults,
    pub publishes: bool,
    pub kept: Vec<StackPath>,
    pub held: Vec<ExportName>,
    /// [`Coordination::exports_of_replaced`] and [`Coordination::steps_replacing_held`] in one list.
    pub replaced: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub untraced: Vec<UntracedValue>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub inferred: Provenances,
    #[serde(default, rename = "restoredResponses", skip_serializing_if = "BTreeMap::is_empty")]
    pub restored_responses: RestoredResponses,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub moved: Vec<ResourceAddress>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proxy: Option<ProxyPlan>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub retired: RetiredExports,
    #[serde(default, rename = "undoneCreates", skip_serializing_if = "BTreeMap::is_empty")]
    pub taken_back: RetainedResources,
    #[serde(default, rename = "sparedLeftovers", skip_serializing_if = "crate::input::options::is_default")]
    pub spared_leftovers: SparedLeftovers,
    #[serde(default, rename = "followsPermissions", skip_serializing_if = "std::ops::Not::not")]
    pub follows_permissions: bool,
    #[serde(default, rename = "awaitsDependents", skip_serializing_if = "std::ops::Not::not")]
    pub awaits_dependents: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offers: Option<BTreeSet<String>>,
    #[serde(default, rename = "earlyUntil", skip_serializing_if = "Option::is_none")]
    pub early_until: Option<Timestamp>,
    /// The construct paths of the resources to delete, by their ids. The progress needs them, because the app no longer has them.
    #[serde(default, rename = "deletedPaths", skip_serializing_if = "BTreeMap::is_empty")]
    pub deleted_paths: BTreeMap<ResourceAddress, String>,
    pub counts: Counts,
    pub warnings: Vec<String>,
    /// The outputs and exports that a deploy will publish, by their names (requirement E3). They are null for a
    /// destroy.
    pub outputs: Option<IndexMap<String, PlannedOutput>>,
}

document!(PlanDocument, "plan.json", execution);

/// The value that a deploy will publish under a key of the outputs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PlannedOutput {
    /// The value, with marks in the place of what is not known yet.
    pub value: Value,
    /// The name of the output that has this value.
    pub output: String,
    /// Whether the key is an export.
    pub export: bool,
}

impl PlanDocument {
    /// Creates the document of a plan. Only a deploy has `outputs`.
    pub fn new(execution: &str, plan: Plan, outputs: Option<IndexMap<String, PlannedOutput>>) -> Self {
        let counts = plan.counts();
        let replaced_steps = plan.coordination.steps_replacing_held.iter().map(String::from);
        let replaced =
            plan.coordination.exports_of_replaced.iter().map(String::from).chain(replaced_steps).collect();
        let RecordKey { stack, region } = plan.key;
        Self {
            execution: execution.to_owned(),
            stack,
            region,
            parameters: plan.parameters,
            nested: plan.nested,
            applies: plan.applies,
            deletes: plan.deletes,
            unchanged: plan.unchanged,
            imports: plan.imports,
            lookups: plan.lookups,
            publishes: plan.publishes,
            kept: plan.stored_templates,
            held: plan.coordination.exports_kept_until_clean_up,
            replaced,
            untraced: plan.untraced,
            inferred: plan.inferred,
            restored_responses: plan.restored_responses,
            taken_back: plan.taken_back,
            spared_leftovers: plan.spared_leftovers,
            moved: plan.moved_resources,
            proxy: plan.proxy,
            retired: plan.retired,
            follows_permissions: plan.coordination.follows_permissions,
            awaits_dependents: plan.coordination.awaits_dependents,
            offers: plan.coordination.offers,
            early_until: plan.coordination.turn_started_at,
            deleted_paths: BTreeMap::new(),
            counts,
            warnings: plan.warnings,
            outputs,
        }
    }

    /// Adds the construct paths that the resources to delete had in the last deploy.
    #[must_use]
    pub fn with_deleted_paths(mut self, stack: &UnplannedStack) -> Self {
        let mut paths = stack.deployed_paths();
        self.deleted_paths =
            self.deletes.iter().filter_map(|step| paths.remove_entry(&step.address)).collect();
        self
    }

    pub fn into_plan(self) -> Plan {
        let (steps, exports): (Vec<String>, Vec<String>) =
            self.replaced.into_iter().partition(|name| self.applies.iter().any(|step| step.id == *name));
        let coordination = Coordination {
            exports_kept_until_clean_up: self.held,
            exports_of_replaced: exports.into_iter().map(ExportName::from).collect(),
            steps_replacing_held: steps.into_iter().map(ResourceAddress::from).collect(),
            follows_permissions: self.follows_permissions,
            awaits_dependents: self.awaits_dependents,
            offers: self.offers,
            turn_started_at: self.early_until,
        };

        Plan {
            key: RecordKey::new(self.stack, self.region),
            parameters: self.parameters,
            nested: self.nested,
            applies: self.applies,
            deletes: self.deletes,
            unchanged: self.unchanged,
            change_likelihoods: BTreeMap::new(),
            imports: self.imports,
            lookups: self.lookups,
            publishes: self.publishes,
            stored_templates: self.kept,
            untraced: self.untraced,
            inferred: self.inferred,
            restored_responses: self.restored_responses,
            taken_back: self.taken_back,
            spared_leftovers: self.spared_leftovers,
            moved_resources: self.moved,
            proxy: self.proxy,
            retired: self.retired,
            coordination,
            warnings: self.warnings,
        }
    }
}

/// The response of `resolve` for one stack. The next steps depend on it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[expect(clippy::struct_excessive_bools, reason = "each is a field of the response")]
pub struct Resolved {
    pub outcome: Changes,
    /// The number of steps before outputs and exports are published.
    pub applies: usize,
    pub deletes: usize,
    /// Whether other stacks of the run still use what this one takes away. Then its deletes wait until those
    /// are deployed.
    pub held: bool,
    /// Whether the clean-up may delete a resource that other stacks may hold, so that `strong-ref-scan` has to come before it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub scan: bool,
    /// Whether the stack has a proxy stack, which must not wait for these deletes to get the new exports.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub proxy: bool,
    /// Whether the run watches alarms, so that the stack is [staged](super::stage) instead of published.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub watched: bool,
    pub stack: StackRef,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Changes {
    Changes,
    Unchanged,
}

impl Resolved {
    pub fn new(plan: &Plan, stack: StackRef) -> Self {
        let changes = plan.has_steps() || plan.publishes;
        Self {
            outcome: if changes { Changes::Changes } else { Changes::Unchanged },
            // `provision` may have to read attributes that only outputs use, and looks after the proxy stack.
            applies: plan.applies.len().max(usize::from(plan.publishes || plan.proxy.is_some())),
            deletes: plan.deletes.len(),
            held: plan.coordination.delays_deletes()
                || plan.awaits_exports()
                || plan.deletes.iter().any(|step| step.lets_go() || step.has_moved_here()),
            scan: plan.steps().any(|step| step.is_exposed),
            proxy: plan.proxy.is_some() && Safeguard::PublishProxyStackEarly.is_on(),
            watched: false,
            stack: StackRef { revision: None, ..stack },
        }
    }
}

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
    /// Whether the run is only to forget resources.
    pub only_forgets: bool,
    /// The exports to retire, or to keep retired, each with the stacks that import it.
    pub retire: BTreeMap<ExportName, Vec<String>>,
    /// When the run has locked its stacks.
    pub begun_at: Timestamp,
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
            only_forgets: false,
            retire: BTreeMap::new(),
            begun_at: Timestamp::EPOCH,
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
    pub const fn restoration(&self) -> Option<&stack_plan::restoration::Restoration> {
        self.stack.inputs.config.restoration.as_ref()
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
    /// stacks that the template no longer has are included. No name may depend on something that is not
    /// deployed yet (requirement E30).
    ///
    /// # Errors
    /// Returns the errors of [`StackTree::outputs`].
    pub fn names(&self) -> Result<Vec<ExportNames>> {
        let tree = self.tree()?;
        let of = |path: &StackPath, names: Vec<ExportName>| ExportNames {
            key: path.record_key(self.key()),
            before: self.before(path),
            names,
        };
        let mut all = Vec::new();
        for (path, _) in tree.stacks() {
            let listing = outputs_without_values(&tree, path)?;
            all.push(of(path, listing.export_names().cloned().collect()));
        }
        for path in self.nested.keys().filter(|path| tree.stack(path).is_err()) {
            all.push(of(path, Vec::new()));
        }
        Ok(all)
    }

    /// Plans the stack with the values that it reads from others.
    ///
    /// # Errors
    /// Returns the errors of [`stack_plan::build`] and those of the outputs. So an output that cannot be
    /// published is refused before anything is touched.
    pub fn plan(&self, imported: &Imported) -> Result<Planned> {
        let tree = self.tree()?;
        let mut plan = stack_plan::build_restoring(
            &tree,
            &self.record,
            imported,
            &self.recreate,
            self.restoration(),
            self.adopted.is_some(),
        )
        .map_err(|error| self.with_way_out(error))?;
        if let Some(adopted) = &self.adopted {
            stack_plan::adopt(&mut plan, &adopted.resources)?;
            stack_plan::check_adoption(&tree, &self.record, imported, &plan, &adopted.resources)?;
        }
        stack_plan::adopt_existing(&mut plan, &self.routing.account, &self.record, &self.existing)?;
        stack_plan::companions::spare_kept_targets(&mut plan, &self.record);
        plan.name_providers(&self.routing);
        for name in tree.unwritten_in_conditions()? {
            plan.warnings.push(format!(
                "a condition uses the SSM parameter `{name}`, whose value is known only during the run; \
                 this plan takes it to differ from whatever it is compared with"
            ));
        }
        for id in &self.open_calls {
            plan.warnings.push(format!(
                "another run has begun to change `{id}`, and this plan does not know the result; a deploy finishes that \
                 change first, and may then have more to do"
            ));
        }
        plan.imports = imported.clone();
        plan.restored_responses.clone_from(&self.restored_responses);
        plan.stored_templates.clone_from(&self.deployed.same);
        self.check_retired_imports(imported)?;
        plan.inferred = self.inferred_origins();
        self.keep_retired(&tree, &mut plan)?;
        self.spare_leftovers(&mut plan);
        Exposure::from_records(self.records().map(|(_, record)| record))
            .mark(plan.applies.iter_mut().chain(&mut plan.deletes));
        // Only a scan can tell that nobody needs an earlier value any more.
        let remembered = self.records().flat_map(|(_, record)| record.superseded());
        plan.untraced =
            remembered.map(|(export, _)| UntracedValue { export: export.into(), value: None }).collect();
        let doomed = RemovedResources::of(plan.steps(), &self.record);
        let new = |path: &StackPath| Record::new(&path.record_key(self.key()));
        let mut parts = IndexMap::new();
        {
            let retired = self.record.retired_exports();
            let foreseen = stack_plan::PlannedResources::new(&self.record, &plan);
            let known = ValueSources { resources: &foreseen, imports: &foreseen.with_imports(imported) };
            for (path, stack) in tree.stacks() {
                let mut listing = exports::listing(&tree.outputs(path, known)?);
                let mut certain = find_changing_outputs(&mut listing, |likelihood| {
                    foreseen.with_unknown_up_to(likelihood, || tree.outputs(path, known))
                });
                // A retired export that returns may have the same value, and name other resources.
                certain.retain(|name| !retired.contains_key(name.as_str()));
                let of = |template: &Template| {
                    listing.references(&template.output_references(&stack.conditions)).within(path)
                };
                let references = of(&stack.template);
                let references = match self.deployed.templates.get(path) {
                    Some(deployed) => references.and(of(deployed)),
                    None => references,
                };
                let reads = self.own_reads.get(path);
                let mut reads =
                    reads.map(|reads| imported.of(reads, self.routing.account.as_str())).unwrap_or_default();
                if path.is_root() {
                    reads.depends_on = imported.unread(&self.stack.inputs.config.depends_on);
                }
                let before = self.before(path).unwrap_or_else(|| new(path));
                for step in &mut plan.applies {
                    let mut exports = RemovedResources::exports_at_risk(step, &before, &references);
                    // Those that the template no longer has are withdrawn in any case.
                    exports.retain(|name| listing.export_names().any(|kept| kept == name));
                    step.exports.extend(exports);
                }
                let mut changes = StackChanges::new(&before, listing, &references, &doomed, reads);
                changes.set_certain(certain, &plan);
                parts.insert(path.to_owned(), changes);
            }
        }
        // Only an apply confirms macros, so there has to be one even if no resource changes.
        let has_outdated_macros = self.stack.inputs.config.macro_check() == MacroCheck::AllValues
            && Expansion::any_is_outdated(&tree);
        plan.publishes = !plan.moved_resources.is_empty()
            || has_outdated_macros
            || self.has_healed_attributes
            || self.has_extended_expiry
            || plan.retired != self.record.retired_exports()
            || parts.iter().any(|(path, part)| match self.own(path) {
                Some(own) => part.listing.differs(&without(own.clone(), self.retire.keys())),
                None => part.listing.differs(&new(path)),
            });
        for path in self.nested.keys().filter(|path| tree.stack(path).is_err()) {
            let Some(before) = self.before(path) else { continue };
            let listing = OutputEntries::default();
            let references = References::default();
            let gone = StackChanges::new(&before, listing, &references, &doomed, imports::Reads::default());
            parts.insert(path.clone(), gone);
        }
        note_moving_exports(&mut parts);
        if self.on_export_change == OnExportChange::Refuse {
            parts.values_mut().for_each(|part| part.difference.refuse_changes());
        }
        let mut planned = Planned::new(plan, parts, &self.record);
        self.plan_proxy(&tree.stack(&StackPath::ROOT)?.template, &mut planned)?;
        Ok(planned)
    }

    /// Adds to the refusal of a replacement that a stack which was never deployed can simply begin anew.
    fn with_way_out(&self, error: Error) -> Error {
        if error.code() != Code::CustomNamedResourceReplacement || !self.record.is_new() {
            return error;
        }
        let stack = &self.key().stack;
        error.hint(format!(
            "no deploy of `{stack}` has finished yet; run `cdkdctl destroy {stack}` and deploy again, or change the fixed name"
        ))
    }

    /// Whether the stack needs no handshake with others. Then its imports are already on record, none of its
    /// exports changes, and no step can use an imported value.
    pub fn is_idle(&self, planned: &Planned) -> bool {
        let known = |path: &StackPath, part: &StackChanges| {
            let recorded = self.own(path).and_then(|own| imports::Reads::of(own).ok()).unwrap_or_default();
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
            && planned.removed.is_empty()
    }

    /// Restores the responses that a scrub has masked. Those without a secret go into `record`, and the apply does the rest.
    pub fn restore_responses(&mut self) {
        let ids: Vec<ResourceAddress> = self.record.addresses().cloned().collect();

        for id in ids {
            let template = self.deployed.templates.get(&id.stack());
            let Some((response, healed)) = masked_responses::restore(&id, &self.record, template) else {
                continue;
            };

            if let Some(state) = healed {
                self.record.put_resource(&id, state);
                self.has_healed_attributes = true;
            }
            self.restored_responses.insert(id, response);
        }
    }
}

/// Finds the exports that one stack of a tree gives up and another one takes. They are not held until the clean-up.
fn note_moving_exports(parts: &mut IndexMap<StackPath, StackChanges>) {
    let exported: BTreeSet<ExportName> =
        parts.values().flat_map(|part| part.listing.export_names()).cloned().collect();
    for gone in parts.values_mut().flat_map(|part| &mut part.difference.withdrawn) {
        if gone.why == Why::NotExported && exported.contains(&gone.name) {
            gone.why = Why::Moves;
        }
    }
}

/// Notes in a listing which values may change, and returns the keys of those that cannot. If the outputs cannot be evaluated
/// without some values, all of them count as depending on these.
fn find_changing_outputs(
    listing: &mut OutputEntries,
    evaluate: impl Fn(ChangeLikelihood) -> Result<IndexMap<String, template::OutputValue>>,
) -> BTreeSet<String> {
    let known = listing.entries.iter().filter(|(_, entry)| entry.value.stored().is_ok());
    let mut certain: BTreeSet<String> = known.map(|(key, _)| key.clone()).collect();
    for likelihood in
        [ChangeLikelihood::Unexpected, ChangeLikelihood::OnReplacement, ChangeLikelihood::OnUpdate]
    {
        let with_unknown = evaluate(likelihood).map(|outputs| exports::listing(&outputs)).unwrap_or_default();
        let unknown: Vec<String> = listing.unknown_in(&with_unknown).cloned().collect();
        if unknown.is_empty() {
            break;
        }
        certain.retain(|key| !unknown.contains(key));
        if likelihood != ChangeLikelihood::Unexpected {
            listing.may_change.extend(unknown.into_iter().map(|key| (key, likelihood)));
        }
    }
    certain
}

/// Returns the record without the withdrawals of a run that died. These exports still count as exported, and
/// the new plan decides about them.
pub fn before(record: &Record) -> Record {
    let mut before = record.clone();
    export_state::take_back(&mut before);
    before
}

/// The names that one stack of a tree will export.
pub struct ExportNames {
    pub key: RecordKey,
    /// The record before the run, if the stack was on record.
    pub before: Option<Record>,
    pub names: Vec<ExportName>,
}

/// A plan, with its effects on the imports and exports of the stack and its nested stacks.
#[derive(Clone, Debug, PartialEq)]
pub struct Planned {
    pub(crate) plan: Plan,
    /// The effects by the path of the stack. Nested stacks that the template no longer has are included.
    pub parts: IndexMap<StackPath, StackChanges>,
    /// The resources that the plan deletes, and that other stacks may hold.
    pub removed: RemovedResources,
}

/// The effects of a plan on the imports and exports of one stack of the tree.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StackChanges {
    pub listing: OutputEntries,
    pub difference: Difference,
    /// What the stack reads from others, as its record will list it.
    pub reads: imports::Reads,
    /// The outputs and exports whose values no step can change or take away.
    pub certain: BTreeSet<String>,
}

impl StackChanges {
    /// Compares the exports on record with the `listing` of those that the stack will publish. `before` is
    /// the record as the function [`before`] returns it, `references` are the resources to which the listing
    /// refers, and `doomed` are those that the plan replaces or deletes.
    pub fn new(
        before: &Record,
        listing: OutputEntries,
        references: &References,
        doomed: &RemovedResources,
        reads: imports::Reads,
    ) -> Self {
        let difference = exports::difference(before, &listing, references, doomed);
        Self { listing, difference, reads, certain: BTreeSet::new() }
    }

    /// `certain` are the outputs and exports that no step can change.
    fn set_certain(&mut self, certain: BTreeSet<String>, plan: &Plan) {
        self.certain = certain;
        let lost = self.difference.lost();
        let at_risk = plan.applies.iter().flat_map(|step| &step.exports);
        // An export that comes from another stack may have the same value, and name other resources.
        let others = self.difference.changed.iter().chain(&self.difference.added);
        for name in lost.iter().map(|lost| &lost.name).chain(others).chain(at_risk) {
            self.certain.remove(name);
        }
    }
}

impl Planned {
    pub fn new(plan: Plan, parts: IndexMap<StackPath, StackChanges>, record: &Record) -> Self {
        let withdrawn: Vec<_> = parts.values().flat_map(|part| part.difference.withdrawn.clone()).collect();
        let removed = RemovedResources::exposed(plan.steps(), record)
            .named_by(&withdrawn)
            .inferred(&withdrawn, &plan.inferred);
        Self { plan, parts, removed }
    }

    pub const fn plan(&self) -> &Plan {
        &self.plan
    }

    pub fn into_plan(self) -> Plan {
        self.plan
    }

    /// Returns the changes to the exports of the whole tree.
    pub fn difference(&self) -> Difference {
        let mut all = Difference::default();
        for part in self.parts.values() {
            all.extend(&part.difference);
        }
        all
    }

    /// Returns the exports that stacks of the tree give up, so that others of it may use the names
    /// (requirement E29).
    pub fn dropped(&self) -> DroppedExports {
        let of = |(path, part): (&StackPath, &StackChanges)| {
            let key = path.record_key(&self.plan.key);
            let withdrawn = part.difference.withdrawn.iter();
            let gone = withdrawn.filter(|gone| matches!(gone.why, Why::NotExported | Why::Moves));
            gone.map(|gone| (key.clone(), gone.name.clone())).collect::<Vec<_>>()
        };
        self.parts.iter().flat_map(of).collect()
    }

    /// Whether the stack has an export on record, and goes on exporting it.
    pub fn keeps_export(&self, name: &str) -> bool {
        self.parts.values().any(|part| {
            part.listing.export_names().any(|export| export == name)
                && part.difference.added.iter().all(|added| added != name)
        })
    }

    /// Returns the plan as a document, with the outputs that the deploy will publish.
    pub fn document(&self, execution: &str) -> PlanDocument {
        let entries = self.parts.iter().flat_map(|(path, part)| {
            part.listing.entries.iter().map(move |(key, entry)| (path.join(key), entry))
        });
        let outputs = entries.map(|(key, entry)| {
            let value = entry.value.preview();
            let output = entry.output.clone();
            (key.into(), PlannedOutput { value, output, export: entry.export })
        });
        PlanDocument::new(execution, self.plan.clone(), Some(outputs.collect()))
    }
}

/// Returns the keys that the stack at a path will publish. Their values are mostly unknown.
pub(crate) fn outputs_without_values(tree: &StackTree<'_>, path: &StackPath) -> Result<OutputEntries> {
    Ok(exports::listing(&tree.outputs(path, ValueSources { resources: &Unknown, imports: &Unknown })?))
}

/// The values before anything is looked up: no resource and no other stack is known.
struct Unknown;

fn unknown() -> Reason {
    Reason::Other("known after the deploy".to_owned())
}

fn text() -> Node {
    let mut text = Text::default();
    text.push(Piece::Unknown(unknown()));
    Node::Text(text)
}

impl Resources for Unknown {
    fn reference(&self, _: &ResourceAddress) -> Node {
        text()
    }

    fn attribute(&self, _: &ResourceAddress, _: &str) -> Result<Node> {
        Ok(Node::Unknown(unknown()))
    }
}

impl Imports for Unknown {
    fn import(&self, _: &ExportName) -> Result<Node> {
        Ok(text())
    }

    fn output(&self, _: &OutputRead) -> Result<Node> {
        Ok(text())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::references::exports::Withdrawal;
    use crate::references::testing::key;
    use crate::run::steps::prepare::PreparedStack;

    fn respond(plan: &Plan) -> (Changes, bool) {
        let resolved = Resolved::new(plan, StackRef::from(&plan.key));
        (resolved.outcome, resolved.held)
    }

    #[test]
    fn what_the_next_steps_go_by() {
        let plan = || Plan::new(&key("P"));
        let names = || vec!["X".into()];
        assert_eq!(respond(&plan()), (Changes::Unchanged, false));
        assert_eq!(respond(&Plan { publishes: true, ..plan() }), (Changes::Changes, false));
        // Deletes wait if stacks of the run still import a removed export, or hold the old value of a changed
        // one.
        let kept = Coordination { exports_kept_until_clean_up: names(), ..Coordination::default() };
        assert_eq!(respond(&Plan { coordination: kept, ..plan() }), (Changes::Unchanged, true));
        let replaced = Coordination { exports_of_replaced: names(), ..Coordination::default() };
        assert_eq!(respond(&Plan { coordination: replaced, ..plan() }), (Changes::Unchanged, true));
    }

    #[test]
    fn what_is_held_is_not_withdrawn() {
        let gone = |name: &str| Withdrawal { name: name.into(), why: Why::NotExported };
        let difference = Difference { withdrawn: vec![gone("Held"), gone("Gone")], ..Difference::default() };
        let changes = StackChanges { difference, ..StackChanges::default() };
        let planned =
            Planned::new(Plan::new(&key("P")), [(StackPath::ROOT, changes)].into(), &Record::new(&key("P")));
        assert_eq!(planned.dropped().len(), 2);
        let prepared = PreparedStack {
            held: vec!["Held".into()],
            warnings: vec!["w".into()],
            ..PreparedStack::default()
        };
        let planned = planned.at_turn(prepared, Timestamp::EPOCH);
        assert_eq!(planned.difference().withdrawn_names(), ["Gone"]);
        assert_eq!(
            (planned.plan.coordination.exports_kept_until_clean_up.len(), planned.plan.warnings.len()),
            (1, 1)
        );
    }
}
