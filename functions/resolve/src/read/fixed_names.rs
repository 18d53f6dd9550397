//! Looks up whether resources already exist under the [fixed names](cdkd_core::run::steps::resolve::fixed_names) that a
//! plan wants to create, such as a bucket with an explicit `BucketName`. The result serves either to import those
//! resources, if the input asks for that, or to predict that their creates will fail.

use std::collections::BTreeMap;
use std::time::Duration;

use cdkd_aws::store::journal::read_journal;
use cdkd_aws::store::owners::{Wanted, check_unowned};
use cdkd_aws::system;
use cdkd_core::Code;
use cdkd_core::address::ResourceAddress;
use cdkd_core::name::{PhysicalId, RecordKey};
use cdkd_core::run::steps::resolve::fixed_names::ImportableName;
use cdkd_core::stack_plan::Plan;
use cdkd_core::stack_plan::checks::diagnostics::FixedName;
use cdkd_core::{Error, Result};
use indexmap::IndexMap;
use serde_json::Value;

use super::Reader;
use crate::each;

/// The time limit for one stack's lookups for a prediction. Planning must stay quick, and the deploy finds a conflict
/// anyway.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The physical ids of the resources to import, by their stacks and logical ids.
pub(crate) type ExistingResources = BTreeMap<RecordKey, IndexMap<ResourceAddress, PhysicalId>>;

impl Reader {
    /// Returns the resources to import: those that already exist under the names which the creates of a plan need. A
    /// failed read is an error here, whereas `taken_names`, which only predicts, ignores it.
    ///
    /// # Errors
    /// Returns `CannotAdopt` if one of them belongs to another stack, or cannot be read.
    pub async fn existing_resources(&self, names: &[ImportableName<'_>]) -> Result<ExistingResources> {
        let models = each(names, |ImportableName { stack, name }| async move {
            let cloud_control = self.invocation.aws.cloud_control.for_region(&stack.key().region);
            match cloud_control.read(&name.step.type_name, &name.identifier).await {
                Ok(model) => Ok(model),
                Err(refused) if refused.is_retryable() => Err(refused.error),
                Err(refused) => Err(name.unreadable(stack.key(), &refused.message)),
            }
        });

        let mut wanted = Vec::new();
        for (ImportableName { stack, name }, model) in names.iter().zip(Error::collect(models.await)?) {
            let Some(model) = model else { continue };
            // There is no id if the stack already has the resource under another logical id. That needs a move instead
            // of an import.
            let Some(physical_id) = name.id_to_import(&model, &stack.record) else { continue };
            wanted.push(Wanted {
                key: stack.key().clone(),
                address: name.step.address.clone(),
                type_name: name.step.type_name.clone(),
                physical_id,
            });
        }
        check_unowned(&self.invocation, &wanted).await?;

        let mut existing = ExistingResources::new();
        for Wanted { key, address, physical_id, .. } in wanted {
            existing.entry(key).or_default().insert(address, physical_id);
        }
        Ok(existing)
    }

    /// Reads the resources that a plan imports and updates, so that it can show what changes in them.
    ///
    /// # Errors
    /// Returns `CannotAdopt` if one cannot be read. A missing one is left to the deploy, because an earlier stack may
    /// create it.
    pub async fn models_of_imports(&self, plan: &Plan) -> Result<BTreeMap<ResourceAddress, Value>> {
        let cloud_control = &self.invocation.aws.cloud_control.for_region(&plan.key.region);
        let imports = plan.imports_to_read(&self.settings().account);
        let models = each(&imports, |(step, identifier)| async move {
            match cloud_control.read(&step.type_name, identifier).await {
                Ok(model) => Ok(model.map(|model| (step.id.clone(), model))),
                Err(refused) if refused.is_retryable() => Err(refused.error),
                Err(refused) => {
                    let message = format!(
                        "`{}` of {} cannot be read as `{identifier}`: {}",
                        step.address, plan.key, refused.message
                    );
                    Err(Error::new(Code::CannotAdopt, message)
                        .hint("check the identifier, and allow the role `cdkd-exec` to read this resource"))
                }
            }
        });
        Ok(Error::collect(models.await)?.into_iter().flatten().collect())
    }

    /// Returns an error for each name that is already taken. A name that cannot be read in time counts as free.
    pub(super) async fn taken_names(&self, key: &RecordKey, names: &[FixedName<'_>]) -> Vec<Error> {
        let cloud_control = &self.invocation.aws.cloud_control.for_region(&key.region);
        let started_at = system::now();
        // The lookups also end early enough to leave the invocation some time for its other work.
        let margin = TIMEOUT;
        let time_limit = self.invocation.time_left(margin).min(TIMEOUT);
        let conflicts = each(names, |name| async move {
            let read = cloud_control.read(&name.step.type_name, &name.identifier);
            let remaining_time = time_limit.saturating_sub(system::since(started_at));
            let response = system::timeout(remaining_time, read).await.ok()?;
            let Ok(Some(model)) = response else { return None };
            Some(name.name_taken_error(key, &model))
        });
        let taken: Vec<Error> = conflicts.await.into_iter().flatten().collect();

        // If the journal is not empty, a run that is in progress, or has died, may have created these resources for
        // this very stack. No conflict is reported then.
        if taken.is_empty() || self.has_empty_journal(key).await { taken } else { Vec::new() }
    }

    /// Whether the journal of a stack can be read, and has neither changes nor open calls.
    async fn has_empty_journal(&self, key: &RecordKey) -> bool {
        let Ok(journal) = read_journal(&self.invocation, key).await else { return false };
        journal.changes.is_empty() && journal.open.is_empty()
    }
}
