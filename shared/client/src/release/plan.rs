//! Plans a release: it reads the records, the revision and the live state of a stack, from which the core drafts the
//! plans. Start with `draft_release`.

use std::collections::{BTreeMap, BTreeSet};

use cdkd_core::name::{RecordKey, Region};
use cdkd_core::references::unadopted::UnadoptedResources;
use cdkd_core::release::HandBack;
use cdkd_core::state::{Import, Record};
use cdkd_core::{Code, release};
use serde_json::{Map, Value};

use super::stack::status;
use super::{ReleasedStack, name_in_stack_id, refuse_release, refused, unknown_stack_error};
use crate::Client;
use crate::error::{Error, Result};

impl Client {
    /// Plans how a stack goes back to CloudFormation, and before it each of its nested stacks.
    ///
    /// An empty list means that there is nothing to import, and that only `finish_release` remains. Either cdkd has
    /// forgotten the resources already, or CloudFormation still has them because their adoption is unfinished.
    ///
    /// # Errors
    /// Fails with `CannotRelease` if CloudFormation could not manage the stack, and with `StackNotFound` if nobody has it.
    pub async fn plan_release(&self, root: &RecordKey) -> Result<Vec<HandBack>> {
        let mut obstacles = Vec::new();
        let plans = self.draft_release(root, &mut obstacles).await?;
        refuse_release(obstacles).map(|()| plans)
    }

    /// Like [`Client::plan_release`], but collects the obstacles. The plans may only be carried out if there is none.
    ///
    /// # Errors
    /// Fails if the stack cannot be examined.
    pub async fn draft_release(&self, root: &RecordKey, obstacles: &mut Vec<Error>) -> Result<Vec<HandBack>> {
        let mut records = self.records(root).await?;
        let stack = self.released_stack(&root.region, root.stack.as_str());
        if stack.is_being_adopted().await? {
            // CloudFormation still has the resources, so no plan is needed. `finish_release` undoes the adoption.
            return stack.check_adoption_rollback(root, &records).await.map(|()| Vec::new());
        }
        // The root stack has the empty path.
        if is_stack_forgotten(root, records.get(""), &stack).await? {
            return Ok(Vec::new());
        }
        // A journal means that a run is unfinished, so the release is refused. But if CloudFormation has already
        // imported the stack, the journal may belong to the destroy of an interrupted release, which has to continue.
        if self.has_journal(root).await? && !stack.has_import_template().await? {
            return Err(refused(format!(
                "{root} cannot go back to CloudFormation, because its last deploy has not finished"
            ))
            .hint("wait for that deploy; if it has stopped, deploy the app with cdkd first"));
        }
        // The outer error is a failed read. The inner error says why the stack has no usable revision.
        let revision = self.revision_of(root, &records).await?;
        let revision = revision.map_err(|error| error.with_code(Code::CannotRelease))?;

        // Read the live state of the resources, and let the core draft the plans from it.
        let mut core_obstacles = Vec::new();
        let mut observed_by_path = BTreeMap::new();
        for (path, record) in &mut records {
            self.reconcile_unadopted_resources(&root.region, record).await?;
            observed_by_path.insert(path.clone(), self.observe(&path.record_key(root), record).await?);
        }
        // `AWS::StackId` changes unless CloudFormation still has a stack with the recorded id. If the stack passes its
        // id to a nested stack, a new id could replace resources there, which no change set would show in advance.
        let keeps_stack_id = observed_by_path.get("").is_some_and(|of_root| of_root.keeps_stack_id);
        if !keeps_stack_id {
            core_obstacles.extend(release::check_new_stack_id(root, &revision).err());
        }
        let plans = release::draft(
            &self.account.parse()?,
            root,
            &records,
            &revision,
            &observed_by_path,
            &mut core_obstacles,
        );

        // A stack may still use an earlier value of an export, such as the ARN of a queue that has since been replaced.
        // CloudFormation would give it the current value, and so change resources without a plan. That is refused.
        for (path, record) in &records {
            let exports = self.exports_of_producers(record).await?;
            core_obstacles
                .extend(release::check_current_imports(&path.record_key(root), record, &exports).err());
        }
        obstacles.extend(core_obstacles.into_iter().map(Error::from));
        Ok(plans)
    }

    /// Compares a record with the *unadopted* resources, which an adoption had to leave in the stack's former
    /// CloudFormation stack. The two can disagree in two ways:
    ///
    /// - The record places a resource in that stack, but the stack no longer has it. The resource then loses that
    ///   location in `record`, which is not saved.
    /// - That stack has a resource that the record no longer lists, such as a database that has moved to another stack
    ///   of the app. The function then fails.
    async fn reconcile_unadopted_resources(&self, region: &Region, record: &mut Record) -> Result<()> {
        let stack_id = record.deploy().map_or_default(|deploy| deploy.stack_id);
        let Some(name) = name_in_stack_id(&stack_id) else { return Ok(()) };
        let stack = self.released_stack(region, name);
        // A stack in `REVIEW_IN_PROGRESS` has only a change set that nobody has executed, so it counts as missing.
        let exists =
            stack.wait_until_idle().await?.is_some_and(|found| status(&found) != "REVIEW_IN_PROGRESS");
        let template = if exists { stack.template().await? } else { None };
        let unadopted = template.as_ref().map_or_default(UnadoptedResources::from_template);
        unadopted.clear_stale_addresses(name, record);
        Ok(unadopted.check_release(name, record)?)
    }

    /// Returns the current exports of the stacks from which a stack imports.
    async fn exports_of_producers(&self, consumer: &Record) -> Result<Map<String, Value>> {
        let imports = consumer.reads::<Import>().unwrap_or_default();
        let producers: BTreeSet<RecordKey> = imports
            .iter()
            .filter_map(|import| RecordKey::parse(&import.source_stack, &import.source_region).ok())
            .collect();
        self.exports_of(&producers).await
    }
}

/// Whether an earlier release has already made cdkd forget a stack. Fails if neither cdkd nor CloudFormation has the stack.
async fn is_stack_forgotten(
    key: &RecordKey,
    record: Option<&Record>,
    stack: &ReleasedStack<'_>,
) -> Result<bool> {
    let Some(record) = record else {
        let is_in_cloudformation = stack.wait_until_idle().await?.is_some();
        return if is_in_cloudformation { Ok(true) } else { Err(unknown_stack_error(key)) };
    };
    // The destroy that forgets the stack may have emptied the record, and been stopped before it could delete it.
    Ok(record.is_empty() && stack.has_import_template().await?)
}
