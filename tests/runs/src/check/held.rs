//! Checks two invariants after each run.
//!
//! `NothingHeldGoes`: every resource, export and asset that a deployed stack uses (*holds*) still exists. In the
//! simulation, a resource uses another one by having its id as a property value.
//!
//! `NoSecretAtRest`: no secret was stored in plain text, and a scrub has removed those that another tool had stored.

use super::{Checked, Invariant, Scene, ensure};
use crate::app::{Kind, STACKS, Source, StackName};
use crate::aws::cloud::{Refusal, Resource, named_by};
use crate::aws::{Account, CDK_BUCKET, LEAKED, STATE_BUCKET, asset_storage};
use crate::others::IMPORTER;
use crate::run::Command;
use crate::synthesis::asset_of;

fn held(what: &str) -> (Invariant, &str) {
    (Invariant::NothingHeldGoes, what)
}

impl Scene<'_> {
    pub(super) fn check_held(&self, account: &Account) -> Checked {
        for (id, resource) in &self.after.resources {
            if let Some(target) = named_by(resource.value())
                && !self.after.resources.contains_key(&target)
            {
                self.check_dangling_reference(id, resource, &target)?;
            }
        }

        let lacking = self.changes.iter().find(|change| change.result == Err(Refusal::NoAsset));
        ensure(lacking.is_none(), held("an asset is missing"), || format!("{lacking:?}"))?;

        for name in STACKS {
            // A stack whose own run has not come to its end may have given up an import or an asset.
            let is_built =
                self.checker.is_settled(name) && self.runs_of(name).is_empty() || self.is_complete(name);
            if is_built {
                self.check_imports_exist(name)?;
                self.check_assets_exist(account, name)?;
            }
        }
        Ok(())
    }

    /// The resource `id` refers to `target`, which does not exist. Fails unless there is an excuse for that.
    fn check_dangling_reference(&self, id: &str, resource: &Resource, target: &str) -> Checked {
        let checker = self.checker;
        let before = &self.before.resources;

        // A destroy has given up the resources that it retains, although they stay in the record until the end.
        let is_in_stack = STACKS.iter().any(|stack| {
            let seen = self.after.stack(*stack);
            !seen.is_being_destroyed && seen.has_resource(id)
        });
        let is_in_importer =
            self.after.cloudformation.resources(IMPORTER).values().any(|listed| listed == id);
        // As in CloudFormation, a rollback retains a new resource even if it deletes the new resource that it refers to.
        let are_both_new = !before.contains_key(id) && !before.contains_key(target);
        let is_retained =
            checker.may_stay.contains(&resource.serial) && (!is_in_stack && !is_in_importer || are_both_new);

        // An earlier check has allowed the loss: the resource belonged to no stack, or CloudFormation deleted the target.
        let was_dangling = before.get(id).is_some_and(|earlier| earlier.value() == resource.value())
            && !before.contains_key(target);
        // cdkd does not know the values of a resource that it has imported as it is.
        let is_unknown = checker.adopted.contains(&resource.serial);
        // `Fn::GetStackOutput` protects nothing, and `reads.rs` has the checks for it.
        let is_read = checker.readers.contains(&resource.serial);

        let holder = checker.owners.get(&resource.serial);
        let owner = before.get(target).and_then(|target| checker.owners.get(&target.serial));
        let what = match owner {
            None => "a resource is given one that is gone",
            Some(_) if owner == holder => "a resource is deleted under another of its stack",
            Some(_) => "a resource is deleted under a consumer",
        };
        ensure(is_retained || was_dangling || is_unknown || is_read, held(what), || {
            format!("{id} of {holder:?} has {target}")
        })
    }

    /// If a stack has all resources of its template, none of its imports may have disappeared in this scene.
    fn check_imports_exist(&self, name: StackName) -> Checked {
        let Some(stack) = self.published(name) else { return Ok(()) };
        let ids = &self.after.stack(name).ids;
        if !stack.resources.iter().all(|(slot, resource)| ids.contains_key(&resource.path(*slot))) {
            return Ok(());
        }

        for import in stack.imports() {
            let is_lost = self.before.export(import).is_some() && self.after.export(import).is_none();
            ensure(!is_lost, held("an export goes under its importer"), || {
                format!("{name} imports {import}")
            })?;
        }
        Ok(())
    }

    /// A garbage collection must keep the assets of a stack's Lambda layers.
    fn check_assets_exist(&self, account: &Account, name: StackName) -> Checked {
        let Some(stack) = self.published(name) else { return Ok(()) };
        let seen = self.after.stack(name);
        let has_collected = self.runs.iter().any(|run| run.intent.machine == "collect-garbage");
        // cdkd does not know the assets that a stack uses while CloudFormation manages it (docs/guides/release.md).
        if !seen.has_record || !has_collected || self.checker.known(name).was_released {
            return Ok(());
        }

        let s3 = account.s3.borrow();
        let buckets = [asset_storage().bucket, CDK_BUCKET.to_owned()];
        for (slot, resource) in &stack.resources {
            let path = resource.path(*slot);
            if resource.kind == Kind::Layer && seen.ids.contains_key(&path) {
                let exists = buckets.iter().any(|bucket| s3.current(bucket, &asset_of(resource)).is_some());
                ensure(exists, held("an asset in use is collected"), || format!("{name}.{path}"))?;
            }
        }
        Ok(())
    }

    pub(super) fn check_secrets(&self, account: &Account) -> Checked {
        // A scrub knows the secrets to which a template refers.
        let has_scrubbed = self.is_calm()
            && self.runs.iter().any(|run| {
                run.intent.command == Command::Scrub && run.has_succeeded() && run.intent.stacks.is_empty()
            });
        for name in STACKS {
            let is_scrubbed =
                has_scrubbed && self.checker.can_follow(name) && self.after.stack(name).has_record;
            if is_scrubbed
                && let Some(stack) = self.published(name)
                && stack.sources().any(|source| *source == Source::Leaked)
            {
                let s3 = account.s3.borrow();
                for (key, object) in
                    s3.all_versions(STATE_BUCKET, "").filter(|(key, _)| key.contains(&format!("/{name}/")))
                {
                    account.look_for(&[LEAKED], &object.body, || format!("{key} after a scrub"));
                }
            }
        }

        let leaks = account.leaks.borrow();
        let what = match leaks.first() {
            Some(place) if place.ends_with("CloudFormation") => "CloudFormation gets a secret",
            Some(place) if place.ends_with("scrub") => "a scrub leaves a secret",
            _ => "a secret is written",
        };
        ensure(leaks.is_empty(), (Invariant::NoSecretAtRest, what), || leaks.join(", "))
    }
}
