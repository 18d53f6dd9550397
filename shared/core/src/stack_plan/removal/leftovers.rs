//! Decides which leftovers a run does not try to delete. A *leftover* is a resource that an earlier deploy failed to delete, and
//! that is still in the state record. It must never block its stack.
//!
//! CloudFormation never repeats a delete that was refused. cdkd repeats it only if nothing can be lost, or if the user consents
//! with `--allow-data-loss`. Otherwise the leftover is *spared*: its delete is postponed, or cdkd gives it up and leaves it in
//! AWS.
//!
//! For example, a stack drops a bucket and the key that encrypts it, and the delete of the bucket fails. The next
//! deploy postpones that delete, because another try could lose data. It also postpones the delete of the key, which
//! *waits* for that of the bucket, because a resource is deleted before its dependencies. A custom resource is the
//! exception: its dependencies may be deleted, and it is given up once the stack no longer has its handler.
//!
//! `spare_leftovers` in `run/stack/redeploy.rs` builds a [`SparedLeftovers`] while a stack is planned, and passes it to
//! `Plan::spare`, which stores it in the plan. The clean-up plans its deletes again from the record of that time, and
//! calls `apply` on them.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::companions::works_on;
use crate::address::ResourceAddress;
use crate::graph::reachable;
use crate::name::RecordKey;
use crate::next_command::NextCommand;
use crate::resource_types::is_stateless;
use crate::safeguard::Safeguard;
use crate::schema::is_custom;
use crate::stack_plan::identity;
use crate::stack_plan::ownership::Taint;
use crate::stack_plan::rollback::resources::{RollbackResources, identity_of};
use crate::stack_plan::values::provenance::fingerprint;
use crate::stack_plan::{Operation, Plan, Step};
use crate::state::{Record, ResourceState};
use crate::template::DeletionPolicy;

/// The leftovers that a run does not try to delete. Each set names its resources by their `resource_key`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SparedLeftovers {
    /// The resources that stay on record, for the next deploy to decide on.
    postponed: BTreeSet<String>,
    /// The resources that leave the record, and stay in AWS.
    given_up: BTreeSet<String>,
    /// The current resources that the run may replace, and that a leftover of another stack may use. For example,
    /// another stack has failed to delete a security group in this stack's VPC. If the run replaces the VPC, the old
    /// VPC stays on record, and so does each resource whose delete waits for it.
    held: BTreeSet<String>,
}

impl SparedLeftovers {
    /// Spares all leftovers among the deletes of a plan, for a run that only reverts drift or gives up leftovers. A
    /// resource is given up if `names` has its logical or physical id. All other leftovers are postponed, and so are
    /// the deletes that are `stuck`.
    pub fn all(deletes: &[Step], record: &Record, names: &[String]) -> Self {
        let deploy = record.deploy().unwrap_or_default();
        let stuck_ids = stuck(deletes);

        let mut spared = Self::default();
        for step in deletes.iter().filter(|step| !step.has_moved_away()) {
            let Some(state) = &step.before else { continue };
            // `has_left_over` says that the deploy of the recorded revision has dropped the resource, and has not
            // deleted it yet.
            let is_leftover = step.is_pending_delete() || deploy.has_left_over(&step.id);

            if names.iter().any(|name| has_logical_or_physical_id(&step.address, state, name)) {
                spared.given_up.insert(key_of_step(step));
            } else if is_leftover || stuck_ids.contains(&step.id) {
                spared.postponed.insert(key_of_step(step));
            }
        }
        spared
    }

    /// Spares only the deletes that are [`stuck`]: they have failed before, or wait for one that has.
    pub fn only_stuck(deletes: &[Step]) -> Self {
        let mut spared = Self::default();
        spared.postpone(deletes, &stuck(deletes));
        spared
    }

    /// Spares the leftovers from before the deploy to which a rollback returns, and the deletes that wait for them. For
    /// example, deploy 2 has failed to delete a bucket. A rollback from deploy 3 to deploy 2 leaves that bucket alone.
    pub fn for_rollback(deletes: &[Step], rollback_resources: &RollbackResources) -> Self {
        let older = selected_and_waiting(deletes, |_, state| rollback_resources.is_older_leftover(state));
        // Unlike `postpone`, this also takes `Retain` steps, so that such a leftover stays on record too.
        let steps = deletes.iter().filter(|step| step.may_remove_resource() && older.contains(&step.id));
        Self { postponed: steps.map(key_of_step).collect(), ..Self::default() }
    }

    /// Whether a resource is postponed or given up.
    pub fn has(&self, address: &ResourceAddress, state: &ResourceState) -> bool {
        let key = resource_key(address, state);
        self.postponed.contains(&key) || self.given_up.contains(&key)
    }

    /// Also spares the deletes that [need consent](needs_consent) and lack it. `allowed` has the resources to whose
    /// loss the user has consented. A delete that waits for a spared delete is postponed too, unless the spared
    /// resource is a custom resource.
    pub fn add_those_without_consent(&mut self, plan: &Plan, record: &Record, allowed: &[ResourceAddress]) {
        self.add_custom_leftovers(plan, record, allowed);
        self.add_other_leftovers(plan, allowed);
    }

    /// Spares the custom resources that lack consent. Such a delete is postponed while the stack keeps the handler, and
    /// given up otherwise. As in CloudFormation, the dependencies of the resource are still deleted.
    fn add_custom_leftovers(&mut self, plan: &Plan, record: &Record, allowed: &[ResourceAddress]) {
        for step in &plan.deletes {
            let Some(state) = &step.before else { continue };
            if !state.is_custom_leftover() || !plan.lacks_consent(step, state, allowed) {
                continue;
            }

            if plan.keeps_handler_of(state, record) {
                self.postpone_with_nested_stacks(plan, step);
            } else {
                self.given_up.insert(key_of_step(step));
            }
        }
    }

    /// Postpones the other resources that lack consent, together with the deletes that wait for them.
    fn add_other_leftovers(&mut self, plan: &Plan, allowed: &[ResourceAddress]) {
        let deletes = &plan.deletes;
        let staying_ids = selected_and_waiting(deletes, |step, state| {
            !state.is_custom_leftover() && plan.lacks_consent(step, state, allowed)
        });
        if staying_ids.is_empty() {
            return;
        }

        // A companion, such as the custom resource for `autoDeleteObjects`, empties its bucket when it is deleted. So
        // its delete is postponed together with that of the bucket.
        let with_companions = selected_and_waiting(deletes, |step, state| {
            staying_ids.contains(&step.id)
                || deletes_of_target(state, deletes).any(|target| staying_ids.contains(&target.id))
        });
        self.postpone(deletes, &with_companions);
    }

    fn postpone_with_nested_stacks(&mut self, plan: &Plan, leftover: &Step) {
        // The record lists the leftover under the nested stacks around it, so these have to stay too.
        let ids = leftover.address.ancestors().chain([leftover.id.clone()]).collect();
        self.postpone(&plan.deletes, &ids);
    }

    /// Postpones the `Delete` steps with these ids.
    fn postpone(&mut self, deletes: &[Step], ids: &BTreeSet<ResourceAddress>) {
        for step in deletes {
            if step.operation == Operation::Delete && ids.contains(&step.id) {
                self.postponed.insert(key_of_step(step));
            }
        }
    }

    /// Also spares the resources that leftovers of other stacks may use, and the deletes that wait for them. For
    /// example, a VPC has to stay while a leftover security group of another stack is in it. `held_fingerprints` has
    /// the `fingerprint` of each such resource. One that the plan deletes goes into `postponed`, and only one that it
    /// may replace goes into `held`.
    pub fn add_held(&mut self, plan: &Plan, held_fingerprints: &BTreeSet<String>) {
        if held_fingerprints.is_empty() {
            return;
        }
        let is_held = |state: &ResourceState| held_fingerprints.contains(&fingerprint(state));

        let spared_ids = selected_and_waiting(&plan.deletes, |step, state| {
            step.operation == Operation::Delete && is_held(state)
        });
        self.postpone(&plan.deletes, &spared_ids);

        // The old resource of a replacement has no delete step yet, so `apply` postpones its delete in the clean-up.
        for step in &plan.applies {
            let may_be_replaced = step.may_replace || step.operation == Operation::Replace;
            if may_be_replaced && step.before.as_ref().is_some_and(is_held) {
                self.held.insert(key_of_step(step));
            }
        }
    }

    /// Whether the resource that a step replaces stays, because a leftover of another stack holds it.
    pub fn is_held(&self, step: &Step) -> bool {
        self.held.contains(&key_of_step(step))
    }

    fn is_postponed(&self, step: &Step) -> bool {
        self.postponed.contains(&key_of_step(step))
    }

    /// Removes the postponed deletes from the steps of a clean-up, as well as the deletes of held resources and those
    /// that wait for them. Turns the deletes of given-up leftovers into `Retain` steps.
    pub fn apply(&self, deletes: &mut Vec<Step>) {
        if *self == Self::default() {
            return;
        }

        let held_ids = selected_and_waiting(deletes, |step, _| {
            step.operation == Operation::Delete && self.is_held(step)
        });
        let stays_on_record = |step: &mut Step| {
            let is_held_or_waits = step.operation == Operation::Delete && held_ids.contains(&step.id);
            is_held_or_waits || self.is_postponed(step)
        };

        let postponed: Vec<ResourceAddress> =
            deletes.extract_if(.., stays_on_record).map(|step| step.id).collect();
        for step in deletes {
            // The remaining steps must not wait for steps that will never run.
            step.needs.retain(|need| !postponed.contains(need));

            if self.given_up.contains(&key_of_step(step)) {
                step.operation = Operation::Retain;
                step.policy = Some(DeletionPolicy::Retain);
            }
        }
    }
}

impl Plan {
    /// Takes the postponed deletes out of the plan, and retains the leftovers that are given up. The plan keeps
    /// `spared` for the clean-up.
    pub(crate) fn spare(&mut self, spared: SparedLeftovers) {
        // An apply step may reuse a postponed resource, as when the app gets a bucket back whose delete has failed. A
        // `Note` step remains for that resource, so that a rollback knows that the run has not created it.
        let mut notes = Vec::new();
        for step in &self.deletes {
            if spared.is_postponed(step) && self.may_reuse_resource_of(step) {
                notes.push(Step { operation: Operation::Note, needs: Vec::new(), ..step.clone() });
            }
        }

        spared.apply(&mut self.deletes);
        self.deletes.extend(notes);
        self.spared_leftovers = spared;
    }

    /// Whether an apply step may reuse the resource of a pending delete, because its logical id may need a new resource.
    fn may_reuse_resource_of(&self, delete: &Step) -> bool {
        if !delete.is_pending_delete() || !delete.provisioner.can_import() {
            return false;
        }
        self.applies.iter().any(|step| step.id == delete.address && may_need_new_resource(step))
    }

    /// Whether a step is a delete that needs the user's consent, and does not have it. `state` is the resource of the step.
    fn lacks_consent(&self, step: &Step, state: &ResourceState, allowed: &[ResourceAddress]) -> bool {
        if step.operation != Operation::Delete || !needs_consent(state) {
            return false;
        }
        if self.is_delete_allowed(step, allowed) {
            return false;
        }

        // The consent for a bucket also covers its companion, the custom resource that empties it.
        !deletes_of_target(state, &self.deletes).any(|target| self.is_delete_allowed(target, allowed))
    }

    /// Whether a delete may be repeated. That is so if the user has named the resource, or if a create needs the name
    /// that a tainted resource has.
    fn is_delete_allowed(&self, delete: &Step, allowed: &[ResourceAddress]) -> bool {
        allowed.contains(&delete.address) || self.needs_name_of_tainted(delete)
    }

    /// Whether a step deletes a tainted resource (one that a failed create has left) whose name a create of the plan may need.
    /// The app has never used such a resource, and the create cannot succeed while it exists.
    fn needs_name_of_tainted(&self, delete: &Step) -> bool {
        let Some(tainted) = &delete.before else { return false };
        if !delete.is_pending_delete() || is_custom(tainted.type_name()) {
            return false;
        }
        if Taint::from_state(tainted).is_none() {
            return false;
        }

        let taken_identities = identity::identities(&delete.address, tainted);
        for step in self.applies.iter().filter(|step| may_need_new_resource(step)) {
            let new_resources = identity::described(&step.type_name, &step.desired);
            if new_resources.iter().any(|resource| taken_identities.contains(&resource.identity)) {
                return true;
            }
            // A name that is not known yet may turn out to be the same.
            if step.type_name == tainted.type_name() && self.has_unknown_name(&step.id) {
                return true;
            }
        }
        false
    }

    /// Whether the handler of a custom resource can still be called after the plan. That is assumed if the stack keeps
    /// the handler itself, or has another custom resource with the same `ServiceToken` that is no leftover.
    pub(crate) fn keeps_handler_of(&self, custom_resource: &ResourceState, record: &Record) -> bool {
        let Some(handler) = custom_resource.properties()["ServiceToken"].as_str() else { return false };
        let uses_handler = |properties: &Value| properties["ServiceToken"] == handler;

        for (address, state) in record.resource_states() {
            let is_or_uses_handler = state.arn() == Some(handler) || uses_handler(state.properties());
            if !is_or_uses_handler || state.is_custom_leftover() {
                continue;
            }

            let is_removed = self.deletes.iter().any(|step| step.id == *address);
            if !is_removed {
                return true;
            }
        }
        // The plan may also create or update a custom resource with this handler.
        self.applies.iter().any(|step| uses_handler(&step.desired))
    }

    /// Returns the delete step of a recorded resource, if the plan has one.
    pub(crate) fn delete_of(&self, address: &ResourceAddress, state: &ResourceState) -> Option<&Step> {
        let is_of_resource =
            |step: &&Step| step.before.as_ref().is_some_and(|before| before.is_same_resource(state));
        self.deletes.iter().filter(|step| step.address == address).find(is_of_resource)
    }

    /// Returns a warning for each resource that `spared` postpones, gives up or holds. Call it before `spare`, which removes the
    /// steps.
    pub(crate) fn warnings_of_leftovers(&self, spared: &SparedLeftovers) -> Vec<String> {
        let mut warnings = Vec::new();
        for step in &self.deletes {
            let Some(state) = &step.before else { continue };
            if !spared.has(&step.address, state) {
                continue;
            }
            let leftover = describe(state.type_name(), state.id(), &step.address);

            // Only custom resources are given up here. A run that is asked to give up a leftover does not call this.
            let is_given_up = !spared.is_postponed(step);
            if is_given_up {
                warnings.push(format!(
                    "{leftover} could not be deleted earlier, and the stack no longer has its handler (the \
                     custom resource's provider). cdkd stops tracking it; delete anything that it \
                     created yourself"
                ));
            } else if needs_consent(state) {
                let hint = removal_hint(&self.key, &step.address, state);
                warnings.push(format!(
                    "{leftover} could not be deleted earlier, and is still in AWS. Another try could \
                     lose data, so its delete stays pending until you decide: {hint}"
                ));
            } else {
                warnings.push(format!(
                    "{leftover} may be in use by another resource that could not be deleted, so its delete \
                     stays pending too. No action is needed for it. A later deploy deletes it once that \
                     other resource is gone"
                ));
            }
        }

        for step in self.applies.iter().filter(|step| spared.is_held(step)) {
            warnings.push(format!(
                "if `{}` is replaced, the old resource is kept for now, and a later deploy deletes it. \
                 The reason is that another stack failed to delete a resource that may still use it. No \
                 action is needed",
                step.address
            ));
        }
        warnings
    }
}

/// Returns the words with which each warning about a leftover begins.
pub(crate) fn describe(type_name: &str, physical_id: &str, address: &str) -> String {
    format!("the {type_name} `{physical_id}` of `{address}`")
}

/// Returns the deletes of the resource on which a companion works. There are none for any other resource.
fn deletes_of_target<'s>(companion: &ResourceState, deletes: &'s [Step]) -> impl Iterator<Item = &'s Step> {
    deletes.iter().filter(move |step| step.before.as_ref().is_some_and(|target| works_on(companion, target)))
}

fn may_need_new_resource(step: &Step) -> bool {
    step.may_replace || matches!(step.operation, Operation::Create | Operation::Replace)
}

/// Whether the delete of a resource has failed, and another try could lose something.
///
/// For example, the app may still use a leftover bucket by its name. And the handler of a leftover custom resource may
/// delete what it has created since under the same name, so a custom resource never counts as stateless. The safeguard
/// is off only in tests.
pub fn needs_consent(state: &ResourceState) -> bool {
    state.failed_delete().is_some() && !is_stateless(state.type_name()) && Safeguard::SpareLeftovers.is_on()
}

/// Returns the hint on how to get rid of a leftover that [needs consent](needs_consent).
pub(crate) fn removal_hint(key: &RecordKey, address: &ResourceAddress, state: &ResourceState) -> String {
    let release_hint = format!("to leave it in AWS, run {}", release_command(key, state));

    // If the leftover comes from a failed create, its handler would probably delete what a later, successful create has made.
    if is_custom(state.type_name()) && Taint::from_state(state).is_some() {
        return release_hint;
    }
    format!(
        "{release_hint}; to delete it, fix what made the delete fail, and deploy with `--allow-data-loss \
     {}.{address}`",
        key.stack
    )
}

/// Returns the `resource_key` of the resource of a step, or an empty text if the step has no recorded resource. The id
/// of the step cannot be the key, because pending deletes are renumbered during a run.
fn key_of_step(step: &Step) -> String {
    step.before.as_ref().map(|state| resource_key(&step.address, state)).unwrap_or_default()
}

/// Returns a text that identifies a recorded resource throughout a run: its address, and its `identity_of`. That is the
/// mark of the create that has made the resource, or else its fingerprint. It is no `ResourceIdentity`.
fn resource_key(address: &ResourceAddress, state: &ResourceState) -> String {
    // A handler may return a new physical id in an update. The old and the new resource then have the same identity, so
    // the key also needs the physical id to tell them apart.
    if is_custom(state.type_name()) {
        return format!("{address} {} {}", identity_of(state), state.id());
    }
    format!("{address} {}", identity_of(state))
}

/// Whether a name is the physical id or the logical id of a resource.
pub fn has_logical_or_physical_id(address: &ResourceAddress, state: &ResourceState, name: &str) -> bool {
    name == state.id() || name == address.logical_id()
}

/// Returns the ids of the deletes that have failed before, and of the deletes that wait for them. For example, the
/// delete of a key waits for the failed delete of the bucket that it encrypts.
pub fn stuck(deletes: &[Step]) -> BTreeSet<ResourceAddress> {
    selected_and_waiting(deletes, |_, state| state.failed_delete().is_some())
}

/// Returns the ids of the deletes that `is_selected` accepts, and of all deletes that wait for them.
fn selected_and_waiting(
    deletes: &[Step],
    is_selected: impl Fn(&Step, &ResourceState) -> bool,
) -> BTreeSet<ResourceAddress> {
    let mut selected_ids = Vec::new();
    for step in deletes {
        if let Some(state) = &step.before
            && is_selected(step, state)
        {
            selected_ids.push(step.id.clone());
        }
    }

    let deletes_waiting_for = |address: &ResourceAddress| {
        deletes.iter().filter(|step| step.needs.contains(address)).map(|step| step.id.clone()).collect()
    };
    reachable(selected_ids, deletes_waiting_for).into_iter().collect()
}

/// Returns the command with which a stack gives up a leftover.
pub(crate) fn release_command(key: &RecordKey, state: &ResourceState) -> NextCommand {
    NextCommand::release_resource(key, state.id())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::references::testing::{key, record};
    use crate::stack_plan::deletes;

    const HANDLER: &str = "arn:aws:lambda:us-east-1:123456789012:function:handler";

    /// Returns the deletes of a deploy that wants only some resources, after the delete of `Left` was refused.
    fn planned(type_name: &str, wanted: &[&str]) -> Vec<String> {
        let states = json!({
            "Handler": { "resourceType": "AWS::Lambda::Function", "physicalId": "handler", "attributes": { "Arn": HANDLER } },
            "Queue": { "resourceType": "AWS::SQS::Queue", "physicalId": "queue" },
            "Left": {
                "resourceType": type_name, "physicalId": "left", "properties": { "ServiceToken": HANDLER },
                "dependencies": ["Handler", "Queue"], "metadata": { "cdkd": { "failedDelete": "a nonce" } },
            },
        });
        let record = record("P", json!({ "resources": states }));
        let deletes = deletes(&key("P"), &record, |id| wanted.contains(&id.as_str())).unwrap();
        let mut plan = Plan { deletes, ..Plan::new(&key("P")) };

        let mut spared = SparedLeftovers::default();
        spared.add_those_without_consent(&plan, &record, &[]);
        plan.spare(spared);

        let mut steps: Vec<String> =
            plan.deletes.iter().map(|step| format!("{} {}", step.operation.name(), step.id)).collect();
        steps.sort();
        steps
    }

    #[test]
    fn a_custom_leftover_holds_nothing_and_is_forgotten_with_its_handler() {
        assert_eq!(planned("Custom::Hook", &["Handler"]), ["delete Queue"]);
        assert_eq!(planned("Custom::Hook", &[]), ["delete Handler", "delete Queue", "retain Left"]);
    }

    #[test]
    fn a_stateful_leftover_holds_what_it_was_built_on() {
        assert_eq!(planned("AWS::S3::Bucket", &[]), [""; 0]);
    }
}
