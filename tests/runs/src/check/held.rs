//! Checks that nothing goes which a live stack holds, and that no secret is at rest.

use super::{Checked, Invariant, Scene, ensure};
use crate::app::{Kind, STACKS, Source};
use crate::aws::cloud::{Refusal, named_by};
use crate::aws::{Account, CDK_BUCKET, LEAKED, STATE_BUCKET, asset_storage};
use crate::others::IMPORTER;
use crate::run::Command;
use crate::synthesis::asset_of;

impl Scene<'_> {
    pub(super) fn check_held(&self, account: &Account) -> Checked {
        let held = |what| (Invariant::NothingHeldGoes, what);
        for (id, resource) in &self.after.resources {
            let Some(named) =
                named_by(resource.value()).filter(|named| !self.after.resources.contains_key(named))
            else {
                continue;
            };
            // A destroy has given up what it retains, although that stays on record until the end.
            let has_it = |stack: &char| {
                let seen = self.after.stack(*stack);
                !seen.is_being_destroyed && seen.ids.values().any(|listed| listed == id)
            };
            let is_imported =
                self.after.cloudformation.resources(IMPORTER).values().any(|listed| listed == id);
            // This is an earlier loss, which was allowed: the resource belonged to nobody, or CloudFormation has deleted the other.
            let was_lost =
                self.before.resources.get(id).is_some_and(|other| other.value() == resource.value())
                    && !self.before.resources.contains_key(&named);
            let is_left = self.checker.may_stay.contains(&resource.serial)
                && !STACKS.iter().any(has_it)
                && !is_imported;
            // As in CloudFormation, a rollback retains a new resource although it deletes another that this one names.
            let is_new = [id, &named].iter().all(|name| !self.before.resources.contains_key(*name));
            let is_left = is_left || is_new && self.checker.may_stay.contains(&resource.serial);
            let holder = self.checker.owners.get(&resource.serial);
            let owner = self
                .before
                .resources
                .get(&named)
                .and_then(|resource| self.checker.owners.get(&resource.serial));
            let what = match owner {
                None => "a resource is given one that is gone",
                Some(_) if owner == holder => "a resource is deleted under another of its stack",
                Some(_) => "a resource is deleted under a consumer",
            };
            // cdkd does not know the values of a resource that it has taken over as it is.
            let is_unknown = self.checker.adopted.contains(&resource.serial);
            // A read holds nothing, and has checks of its own.
            let is_read = self.checker.readers.contains(&resource.serial);
            ensure(is_left || was_lost || is_unknown || is_read, held(what), || {
                format!("{id} of {holder:?} has {named}")
            })?;
        }
        let lacking = self.changes.iter().find(|change| change.result == Err(Refusal::NoAsset));
        ensure(lacking.is_none(), held("an asset is missing"), || format!("{lacking:?}"))?;
        let s3 = account.s3.borrow();
        let buckets = [asset_storage().bucket, CDK_BUCKET.to_owned()];
        for name in STACKS {
            let Some(stack) = self.published(name) else { continue };
            // A stack whose own run has not come to its end may have given an import up.
            let is_built =
                self.checker.is_settled(name) && self.runs_of(name).is_empty() || self.is_complete(name);
            let has_all = is_built
                && stack
                    .resources
                    .iter()
                    .all(|(slot, resource)| self.after.stack(name).ids.contains_key(&resource.path(*slot)));
            for import in
                stack.imports().into_iter().filter(|export| has_all && self.before.export(export).is_some())
            {
                ensure(
                    self.after.export(import).is_some(),
                    held("an export goes under its importer"),
                    || format!("{name} imports {import}"),
                )?;
            }
            let ids = &self.after.stack(name).ids;
            let layers = stack.resources.iter().filter(|(slot, resource)| {
                resource.kind == Kind::Layer && ids.contains_key(&resource.path(**slot))
            });
            if is_built && self.after.stack(name).has_record {
                for (slot, layer) in layers {
                    let exists = buckets.iter().any(|bucket| s3.current(bucket, &asset_of(layer)).is_some());
                    let has_collected = self.runs.iter().any(|run| run.intent.machine == "collect-garbage");
                    // Nobody knows of the assets that a stack uses while CloudFormation has it (docs/guides/release.md).
                    let was_released = self.checker.known(name).was_released;
                    ensure(
                        exists || !has_collected || was_released,
                        held("an asset in use is collected"),
                        || format!("{name}.{}", layer.path(*slot)),
                    )?;
                }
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
        for name in STACKS.into_iter().filter(|name| {
            has_scrubbed && self.checker.can_follow(*name) && self.after.stack(*name).has_record
        }) {
            if self
                .published(name)
                .is_some_and(|stack| stack.sources().any(|source| *source == Source::Leaked))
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
