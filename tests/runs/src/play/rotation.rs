//! Rotates the password, and checks that a revert of the drift delivers it. The checker knows only one password, so a history ends
//! with this, and the resources are compared with themselves.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;

use super::{Player, perform};
use crate::app::{STACKS, StackName};
use crate::aws::cloud::{PARAMETER, QUEUE};
use crate::aws::faults::{Fault, Faults};
use crate::aws::{ROTATED_SUFFIX, SECRET, region_of};
use crate::check::{Invariant, Violation};
use crate::history::Redeploy;
use crate::run::{Command, Intent, Run};

impl Player<'_> {
    /// The `faults` hit the first revert of each stack. The same command has to work after them.
    pub(super) async fn rotate_secret(&mut self, faults: &[Fault]) -> Result<(), Violation> {
        Box::pin(self.deploy_without_faults()).await?;
        let refusals = Box::pin(self.redeploy_stacks_with_password()).await?;

        self.account.tell(|| "---- the password is rotated".to_owned());
        self.account.is_rotated.set(true);
        let queues = self.serials_of_queues();

        for stack in self.deployed_stacks() {
            let has_old_password = !self.with_old_password(stack).is_empty();
            let check = self.check_for_drift(stack, "fail").await;
            let is_found = check.failure.as_ref().is_some_and(|failure| failure.code == "DriftFound");
            if has_old_password && !is_found {
                return Err(violation("a rotation is no drift", &format!("{stack}: {:?}", check.failure)));
            }
            if !has_old_password {
                continue;
            }

            self.account.faults.replace(Faults::new(faults));
            self.revert(stack).await;
            self.account.faults.take();
            self.coverage.fields.extend(["drift prepareRevert", "deploy revertId"].map(str::to_owned));
            let check = self.check_for_drift(stack, "fail").await;
            if check.has_succeeded() && !self.with_old_password(stack).is_empty() {
                return Err(violation("a failed revert hides the drift", &stack.to_string()));
            }
            let end = match self.revert(stack).await.failure {
                Some(failure) if refusals.get(&stack) == Some(&failure.code) => "refused",
                Some(failure) => {
                    return Err(violation(
                        &format!("a revert fails with {}", failure.code),
                        &failure.message,
                    ));
                }
                None if self.with_old_password(stack).is_empty() => "delivered",
                None => {
                    let ids = format!("{:?}", self.with_old_password(stack));
                    return Err(violation("a revert leaves the old password", &ids));
                }
            };
            *self.coverage.ends.entry(format!("Rotation {end}")).or_default() += 1;
        }

        if self.serials_of_queues() != queues {
            return Err(violation("a revert creates or deletes a queue", ""));
        }
        match self.account.leaks.borrow().first() {
            Some(place) => {
                Err(Violation::new(Invariant::NoSecretAtRest, "a rotation writes a secret", place))
            }
            None => Ok(()),
        }
    }

    /// A revert deploys a stack again, so it also finishes the work of earlier runs, and is refused for the same reasons as any
    /// redeploy. This lets the checker judge both before the rotation. Returns the codes of the refusals that it has confirmed.
    async fn redeploy_stacks_with_password(&mut self) -> Result<BTreeMap<StackName, String>, Violation> {
        let mut refusals = BTreeMap::new();
        for stack in self.deployed_stacks() {
            if self.with_old_password(stack).is_empty() {
                continue;
            }

            // The first redeploy may only find out what a run that died has left to delete. The second one then deletes it.
            let count = if self.checker.is_plain(stack) { 1 } else { 2 };
            for _ in 0..count {
                let redeploy = Redeploy { stacks: vec![stack], ..Redeploy::default() };
                let Some(intent) = self.redeploy(&redeploy) else { break };
                let (run, _) = Box::pin(self.run(intent, None, &[])).await?;
                if let Some(failure) = run.failure {
                    refusals.insert(stack, failure.code);
                    break;
                }
            }
        }
        Ok(refusals)
    }

    fn deployed_stacks(&self) -> BTreeSet<StackName> {
        self.those(&STACKS, |seen| seen.was_deployed && !seen.is_in_cloudformation)
    }

    async fn check_for_drift(&self, stack: StackName, flag: &str) -> Run {
        let input = json!({ "stacks": [stack], "region": region_of(stack), flag: true });
        Box::pin(perform(Intent { command: Command::Upkeep, machine: "drift", input, ..Intent::default() }))
            .await
    }

    /// Does what `cdkdctl drift --revert` does.
    async fn revert(&self, stack: StackName) -> Run {
        let mut run = self.check_for_drift(stack, "prepareRevert").await;
        if run.has_succeeded() {
            let input = json!({ "redeploy": true, "stacks": [stack], "region": region_of(stack), "revertId": run.output["revertId"] });
            let intent = Intent { command: Command::Redeploy, machine: "deploy", input, ..Intent::default() };
            run = Box::pin(perform(intent)).await;
        }
        self.account.lambda.idle().await;
        run
    }

    /// Returns the ids of the queues and parameters of a stack that have the old password. The apps give no others a secret.
    fn with_old_password(&self, stack: StackName) -> Vec<String> {
        let cloud = self.account.cloud.borrow();
        let published = self.checker.published(stack);
        let seen = self.checker.view.stack(stack);
        let mut ids = Vec::new();
        for (path, id) in &seen.ids {
            // A resource that only stays for a retired export has no template from which it could get the new password.
            let has_left_app = match published {
                Some(template) => template.resources.iter().all(|(slot, own)| own.path(*slot) != *path),
                // The whole stack was pruned.
                None => !seen.retired.is_empty(),
            };
            let Some(resource) = cloud.resources.get(id).filter(|_| !has_left_app) else { continue };
            let value = resource.value();
            let is_old = value.contains(SECRET.1) && !value.contains(ROTATED_SUFFIX);
            if is_old && [QUEUE, PARAMETER].contains(&resource.type_name.as_str()) {
                ids.push(id.clone());
            }
        }
        ids
    }

    fn serials_of_queues(&self) -> BTreeSet<u64> {
        let cloud = self.account.cloud.borrow();
        let queues = cloud.resources.values().filter(|resource| resource.type_name == QUEUE);
        queues.map(|queue| queue.serial).collect()
    }
}

fn violation(what: &str, details: &str) -> Violation {
    Violation::new(Invariant::RotationIsDelivered, what, details)
}
