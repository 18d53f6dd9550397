//! Accepts drift: writes into a stack's state record what somebody has changed in AWS by hand. A deploy compares the
//! template only with the record, so this is what makes the next deploy revert the changes. `check` calls it if the
//! input asks for that. In a [`PreparedRevert`], the marks hold for one redeploy only.
//!
//! cdkd deploys some resources as several *parts*, such as an IAM policy as one part per role. Each part is read by
//! itself, but all parts share one address and one resource state in the record.
//!
//! The *observations* are what drift checks remember of each resource's state in AWS. They are stored apart from the
//! record.
//!
//! A *snapshot* is a resource that captures others, such as a Lambda version or an API deployment. It cannot be
//! updated, so it is marked for *renewal*, and the next deploy replaces it.

use std::collections::{BTreeMap, BTreeSet};

use cdkd_aws::store::other_stacks::OtherStacks;
use cdkd_aws::store::stack::Session;
use cdkd_core::address::ResourceAddress;
use cdkd_core::drift::observations;
use cdkd_core::drift::settings::properties_that_name;
use cdkd_core::name::RecordKey;
use cdkd_core::provider::single_resource_stack::properties_after_manual_delete;
use cdkd_core::stack_plan::changes::snapshots::{
    current_snapshots_capturing, marked_for_renewal, published_function,
};
use cdkd_core::stack_plan::live::compare::changed_properties;
use cdkd_core::stack_plan::live::owners::accept_items;
use cdkd_core::stack_plan::live::resource::Resource;
use cdkd_core::state::{Change, Deploy, FormerName, PreparedRevert, Record, ResourceState};
use cdkd_core::{Result, schema};

use crate::check::{Checker, observation_from_model, split_resources};
use crate::findings::{Findings, ReadOutcome};
use crate::reading::StackReading;

/// Accepts the drift of all resources of a stack. The resources are read again under the lock, because a deploy may
/// have changed them since the check.
///
/// Returns the other stacks whose custom resources had configured a deleted resource.
pub(crate) async fn accept(checker: &Checker<'_>) -> Result<Vec<RecordKey>> {
    let work = async |session: &Session| accept_locked(checker, session).await;
    let deleted =
        Session::with_own_lock_when_free(checker.invocation, checker.run, checker.key, work).await?;
    mark_other_stacks(checker, &deleted).await
}

/// Marks the custom resources of other stacks that name one of the `deleted` resources, and returns those stacks.
async fn mark_other_stacks(checker: &Checker<'_>, deleted: &[ResourceState]) -> Result<Vec<RecordKey>> {
    if deleted.is_empty() {
        return Ok(Vec::new());
    }
    let marks_in = |record: &Record| mark_properties_naming(record, |_| deleted.iter().collect());

    let mut stacks = BTreeSet::new();
    let collect = |key: &RecordKey, record: &Record| {
        let root = RecordKey { stack: key.stack.root(), region: key.region.clone() };
        if root != *checker.key && root.region == checker.key.region && !marks_in(record).is_empty() {
            stacks.insert(root);
        }
    };
    OtherStacks::new(checker.invocation).visit_readable(collect).await?;

    for key in &stacks {
        let mark = async |session: &Session| {
            let mut records = session.read_records().await?;
            let marks = marks_in(&records.record);
            session.change(&mut records, marks).await?;
            if let Some(deploy) = records.record.deploy() {
                records.record.set_deploy(&Deploy { has_accepted_changes: true, ..deploy });
            }
            records.save().await.map(drop)
        };
        Session::with_own_lock_when_free(checker.invocation, checker.run, key, mark).await?;
    }
    Ok(stacks.into_iter().collect())
}

/// Reads the resources, updates the record, and saves the observations. The caller holds the stack's lock. Returns the
/// resources that have left the record.
async fn accept_locked(checker: &Checker<'_>, session: &Session) -> Result<Vec<ResourceState>> {
    let mut records = session.read_records().await?;
    if let Some(changes) = records.record.withdraw_revert() {
        session.change(&mut records, changes).await?;
        records.save().await?;
    }
    let scope = checker.scope(&records.record, records.all_stored()).await?;
    if checker.prepares_revert {
        scope.check_revert(checker.key, &records.record)?;
    }
    let resources = split_resources(&records.record, &scope, checker.account(), &checker.key.region).readable;
    let (mut observations, _etag) = checker.read_observations().await?;
    let other_stacks = OtherStacks::new(checker.invocation);
    let reading = StackReading::begin(checker, &records.record, &observations).await;
    let outcomes = reading.read_and_compare_all(&resources, &other_stacks).await;
    drop(reading);

    // Decide the new state of each resource that was deleted or changed.
    let mut new_states = NewStates::new(&records.record);
    let mut live_models = Vec::new();
    let mut other_drift = BTreeMap::<ResourceAddress, Vec<String>>::new();
    for (resource, outcome) in resources.iter().zip(outcomes) {
        match outcome {
            ReadOutcome::Exists(findings) if !scope.contains(&resource.address) => {
                for name in changed_properties(&findings.differences.deployed) {
                    other_drift.entry(resource.address.clone()).or_default().push(name.to_owned());
                }
            }
            _ if !scope.contains(&resource.address) => {}
            ReadOutcome::Deleted => new_states.accept_deletion(resource),
            ReadOutcome::Exists(findings) => {
                new_states.accept_changes(resource, &findings);
                live_models.push((resource, findings.model));
            }
            ReadOutcome::NotCompared(_) => {}
        }
    }
    new_states.mark_snapshots_for_renewal();

    // Update the observations (the remembered AWS state), so that later checks compare with what was just accepted.
    for (resource, model) in live_models {
        let resource = new_states.with_accepted_properties(resource);
        observations.set(&resource, observation_from_model(&resource, &model));
    }

    // Write the changes to the journal and the record, and then the observations.
    let former_names = new_states.names_of_deleted();
    let deleted = new_states.deleted().map(|(_, state)| state.clone()).collect();
    let changes = new_states.into_changes();
    if let Some(mut deploy) = records.record.deploy()
        && (checker.prepares_revert || !changes.is_empty())
    {
        for (address, name) in &former_names {
            deploy.set_former_name(address, name);
        }
        if checker.prepares_revert {
            // This is saved first, so that no mark can be on record without what withdraws it.
            let revert = PreparedRevert::new(&checker.run.name, &records.record, &changes);
            deploy.revert.insert(revert).other_drift = other_drift;
            records.record.set_deploy(&deploy);
            records.save().await?;
        } else {
            records.record.set_deploy(&Deploy { has_accepted_changes: true, ..deploy });
        }
    }
    if !changes.is_empty() {
        session.change(&mut records, changes).await?;
        records.save().await?;
    }

    // What a revert leaves has to stay in the report, so it keeps the earlier observations.
    if checker.prepares_revert {
        return Ok(deleted);
    }
    let object_key = observations::object_key(&checker.invocation.settings.prefix, checker.key);
    let bucket = &checker.invocation.state;
    bucket.change_derived(&object_key, async |_| Ok(Some(observations.to_bytes()))).await?;
    Ok(deleted)
}

/// Collects the states that the drifted resources get in the record.
struct NewStates<'r> {
    record: &'r Record,
    /// The states that change, or `None` for a resource that does not exist any more.
    states: BTreeMap<ResourceAddress, Option<ResourceState>>,
    /// The snapshots that keep an old secret value, or a change made by hand, until they are replaced.
    snapshots_to_renew: Vec<ResourceAddress>,
}

impl<'r> NewStates<'r> {
    fn new(record: &'r Record) -> Self {
        Self { record, states: BTreeMap::new(), snapshots_to_renew: Vec::new() }
    }

    /// Returns the state of a resource with the changes so far, such as those for its earlier parts. Returns `None` if
    /// the resource is not on record, or is already accepted as deleted.
    fn current_state(&self, address: &ResourceAddress) -> Option<ResourceState> {
        match self.states.get(address) {
            Some(new_state) => new_state.clone(),
            None => self.record.resource(address),
        }
    }

    /// Accepts that a resource, or one part of it, was deleted by hand.
    fn accept_deletion(&mut self, resource: &Resource) {
        let address = &resource.address;
        let Some(mut state) = self.current_state(address) else {
            // The resource has left the record already, and stays removed.
            self.states.insert(address.clone(), None);
            return;
        };

        // cdkd deploys some resources through a CloudFormation stack of their own. That stack still exists, so the
        // resource stays on record. Its state loses the updatable properties, so that the next deploy sees a change and
        // creates the resource again. If the new resource would get another identifier,
        // `properties_after_manual_delete` returns `None`, and the state stays as it is.
        if state.stack().is_some() {
            let schema = schema::lookup(&resource.type_name).unwrap_or_default();
            if let Some(remaining_properties) =
                properties_after_manual_delete(&schema, state.properties().clone())
            {
                state.set_properties(remaining_properties);
                self.states.insert(address.clone(), Some(state));
            }
            return;
        }

        // Any other resource leaves the record, unless only one of several parts was deleted. For example, an IAM
        // policy was removed from one of its two roles. The policy then stays on record without that part. Every part
        // has a `PolicyDocument`, and marking that property as changed makes the next deploy write the parts again.
        state.remove_part(&resource.identifier, &resource.type_name);
        state.add_changed_by_hand(["PolicyDocument"]);
        // `resource.part` is empty for a resource that is not deployed in parts.
        let has_remaining_parts = !resource.part.is_empty() && !state.cloud_control_parts().is_empty();
        self.states.insert(address.clone(), has_remaining_parts.then_some(state));
    }

    /// Accepts the properties of an existing resource that were changed by hand, or have the old value of a rotated secret.
    fn accept_changes(&mut self, resource: &Resource, findings: &Findings) {
        let address = &resource.address;
        let mut outdated_properties: Vec<String> =
            findings.outdated.iter().map(|text| text.source.property()).collect();
        let is_lambda_version = published_function(self.record, address).is_some();
        if is_lambda_version && !outdated_properties.is_empty() {
            // The version has the old value of a rotated secret, but its function already has the current value. So no
            // property is marked as changed, and only the version is replaced.
            self.snapshots_to_renew.push(address.clone());
            outdated_properties.clear();
        }
        // Only a Lambda version has these findings: it was published while its function had changes made by hand.
        let has_captured_manual_changes = findings.has_frozen_patch || !findings.frozen_settings.is_empty();
        if has_captured_manual_changes {
            self.snapshots_to_renew.push(address.clone());
        }
        // If a function has the old value of a rotated secret, the version that was published from it has that value
        // too.
        let snapshots_with_outdated_properties =
            current_snapshots_capturing(self.record, address, &outdated_properties);
        self.snapshots_to_renew.extend(snapshots_with_outdated_properties);

        let drifted = &findings.differences.deployed;
        if drifted.is_empty() && outdated_properties.is_empty() {
            return;
        }
        // A deploy may have published the change of a method since. Unlike that of a Lambda version, the content of an
        // API deployment is not compared.
        let drifted_names: Vec<String> = changed_properties(drifted).map(str::to_owned).collect();
        let capturing = current_snapshots_capturing(self.record, address, &drifted_names);
        self.snapshots_to_renew
            .extend(capturing.into_iter().filter(|id| published_function(self.record, id).is_none()));

        let Some(mut state) = self.current_state(address) else { return };
        state.add_changed_by_hand(changed_properties(drifted));
        state.add_changed_by_hand(outdated_properties.iter().map(String::as_str));
        // List items that were added by hand go into the record, so that the next deploy removes exactly these.
        accept_items(&mut state, &observation_from_model(resource, &findings.model), drifted);
        self.states.insert(address.clone(), Some(state));
    }

    /// Marks the outdated Lambda versions and API deployments, so that the next deploy replaces them.
    fn mark_snapshots_for_renewal(&mut self) {
        for address in std::mem::take(&mut self.snapshots_to_renew) {
            let marked_state =
                self.current_state(&address).map(|state| marked_for_renewal(&state, self.record));
            self.states.insert(address, marked_state);
        }
    }

    /// Returns a copy of the resource, with `accepted` set to the properties that its new state lists as changed by
    /// hand. Until a deploy reverts these properties, later checks compare them with the observation instead of the
    /// template.
    fn with_accepted_properties(&self, resource: &Resource) -> Resource {
        let mut resource = resource.clone();
        if let Some(Some(state)) = self.states.get(&resource.address) {
            resource.accepted = state.changed_by_hand().map(str::to_owned).collect();
        }
        resource
    }

    /// Returns the resources that leave the record, with their recorded states.
    fn deleted(&self) -> impl Iterator<Item = (&ResourceAddress, &ResourceState)> {
        let removed = self.states.iter().filter(|(_, state)| state.is_none());
        removed.filter_map(|(address, _)| Some((address, self.record.view(address)?)))
    }

    /// Returns the physical names of the deleted resources by address, so that the next deploy can reuse them.
    fn names_of_deleted(&self) -> Vec<(ResourceAddress, FormerName)> {
        self.deleted().filter_map(|(address, state)| Some((address.clone(), state.former_name()?))).collect()
    }

    fn into_changes(self) -> Vec<Change> {
        let marks = mark_properties_naming(self.record, |user| {
            let used = self.deleted().filter(|(address, _)| user.depends_on().any(|it| it == *address));
            used.map(|(_, state)| state).collect()
        });
        let changes = self.states.into_iter().map(|(address, state)| match state {
            Some(state) => Change::Put { address, state },
            None => Change::Remove { address },
        });
        changes.chain(marks).collect()
    }
}

/// Returns changes that mark each property of a custom resource that contains the id or ARN of a deleted resource.
/// `deleted_for` returns the deleted resources that a custom resource may use.
///
/// For example, a custom resource sets the notifications of a bucket, and the bucket was deleted by hand. The next
/// deploy creates the bucket again under the same name, so the custom resource would look unchanged. The mark makes the
/// deploy invoke its handler for the new bucket.
fn mark_properties_naming<'d>(
    record: &Record,
    deleted_for: impl Fn(&ResourceState) -> Vec<&'d ResourceState>,
) -> Vec<Change> {
    let mut marks = Vec::new();
    for (address, recorded) in record.resource_states() {
        let deleted = deleted_for(recorded).into_iter();
        let names: Vec<&str> = deleted.flat_map(|deleted| properties_that_name(recorded, deleted)).collect();
        if !names.is_empty() {
            let mut state = recorded.clone();
            state.add_changed_by_hand(names);
            marks.push(Change::Put { address: address.to_owned(), state });
        }
    }
    marks
}
