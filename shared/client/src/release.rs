//! The calls with which `cdkdctl release` returns stacks to CloudFormation. CloudFormation works with the caller's permissions, as with
//! `cdk deploy`.
//!
//! `command/migrate/release.rs` takes a release through these steps:
//!
//! 1. `draft_release` makes one plan, a [`HandBack`], for each stack or nested stack.
//! 2. `obstacles_of_release` finds the remaining reasons to refuse the release.
//! 3. `import_stacks` makes CloudFormation import the resources, with an *import template*.
//! 4. The caller starts a destroy in which cdkd *forgets* the stack: it deletes only the state record.
//! 5. `finish_release` updates the CloudFormation stack to the app's template.
//!
//! The import template carries the app's template and settings as metadata ([`Deployed`]), so that a repeated release can continue after
//! step 3 or 4.
//!
//! [`release::draft`] decides what CloudFormation can import. Between steps 3 and 4, both cdkd and CloudFormation have
//! the resources. So CloudFormation may not change them yet, and would retain all of them if its stack were deleted.
//! That makes it safe to undo an import.
//!
//! Sources: AWS CloudFormation User Guide, "Import AWS resources into a CloudFormation stack" and "Nesting an existing stack",
//! and API Reference.

mod adoption;
mod change_sets;
mod drawn_names;
mod finish;
mod forgotten;
mod import;
mod inline_policies;
mod live;
mod stack;
mod target;
mod twin;

use std::collections::{BTreeMap, BTreeSet};

use aws_sdk_cloudformation::Client as CloudFormation;
use aws_sdk_cloudformation::types::Export;
use cdkd_core::name::{RecordKey, Region};
use cdkd_core::references::proxy;
use cdkd_core::references::unadopted::UnadoptedResources;
use cdkd_core::release;
use cdkd_core::release::{Deployed, HandBack};
use cdkd_core::state::{Import, Record};
use cdkd_core::template::for_cloudformation::is_being_adopted;
use cdkd_core::{Code, NextCommand};
use cdkd_http::Failure;
use serde_json::{Map, Value};

pub use self::adoption::InCloudFormation;
use self::change_sets::{change_set_name, deployed_settings, refuse_replacements};
use self::stack::status;
pub use self::twin::Twin;
use crate::Client;
use crate::error::{Error, Result};

fn refused(message: String) -> Error {
    Error::with_code(Code::CannotRelease, message)
}

/// Names all obstacles of a release at once, each with its hint.
///
/// # Errors
/// Fails with the code of the first obstacle, if there is one.
pub fn refuse_release(mut obstacles: Vec<Error>) -> Result<()> {
    let first = match obstacles.len() {
        0 => return Ok(()),
        1 => return Err(obstacles.remove(0)),
        _ => &obstacles[0],
    };

    let mut lines = vec![format!(
        "the stacks cannot go back to CloudFormation because of {} obstacles:",
        obstacles.len()
    )];
    for obstacle in &obstacles {
        let hint = obstacle.hint.as_ref().map(|hint| format!("; {hint}")).unwrap_or_default();
        lines.push(format!("- {}{hint}", obstacle.message));
    }
    Err(Error::new(&first.code, lines.join("\n")).hint("fix all of them, and run the command again"))
}

fn unknown_stack_error(key: &RecordKey) -> Error {
    Error::with_code(Code::StackNotFound, format!("neither cdkd nor CloudFormation has {key}"))
        .hint(format!("{} lists all stacks with their regions", NextCommand::status()))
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

fn is_part_of_release(stack_name: &str, plans: &[&HandBack]) -> bool {
    plans.iter().any(|plan| plan.name == stack_name)
}

/// Returns the name in a stack id, which is an ARN that ends with `stack/NAME/UUID`.
fn name_in_stack_id(stack_id: &str) -> Option<&str> {
    stack_id.split('/').nth(1)
}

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
        let stack_id = record.deploy().map(|deploy| deploy.stack_id).unwrap_or_default();
        let Some(name) = name_in_stack_id(&stack_id) else { return Ok(()) };
        let stack = self.released_stack(region, name);
        // A stack in `REVIEW_IN_PROGRESS` has only a change set that nobody has executed, so it counts as missing.
        let exists =
            stack.wait_until_idle().await?.is_some_and(|found| status(&found) != "REVIEW_IN_PROGRESS");
        let template = if exists { stack.template().await? } else { None };
        let unadopted = template.as_ref().map(UnadoptedResources::from_template).unwrap_or_default();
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

    /// Returns the exports of these stacks. Stacks without a state record are skipped.
    async fn exports_of(&self, stacks: impl IntoIterator<Item = &RecordKey>) -> Result<Map<String, Value>> {
        let mut exports = Map::new();
        for key in stacks {
            match self.record(key).await {
                Ok(record) => exports.extend(record.importable()),
                Err(error) if error.is(Code::StackNotFound) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(exports)
    }

    /// Makes CloudFormation import the resources of stacks. It may not change them until [`Client::finish_release`]. `before_import` is
    /// called before the import of each stack.
    ///
    /// # Errors
    /// Fails with `CannotRelease` if CloudFormation refuses a resource, or would replace one when it gets the template of the app.
    /// Then CloudFormation has none of the stacks.
    pub async fn import_stacks(&self, plans: &[&HandBack], before_import: impl Fn(&HandBack)) -> Result<()> {
        self.import_stacks_recreating(plans, &[], before_import).await
    }

    /// Like [`Client::import_stacks`]. `may_recreate` has the names from `--recreate`: custom resources that may be
    /// created a second time, and resources whose servers may get other user data.
    ///
    /// # Errors
    /// Fails as [`Client::import_stacks`].
    pub async fn import_stacks_recreating(
        &self,
        plans: &[&HandBack],
        may_recreate: &[String],
        before_import: impl Fn(&HandBack),
    ) -> Result<()> {
        refuse_release(self.obstacles_of_release(plans, may_recreate).await?)?;
        for (position, plan) in plans.iter().enumerate() {
            before_import(plan);
            if let Err(error) = Box::pin(self.import_stack(plan)).await {
                // Undo this import and all earlier ones.
                for attempted in &plans[..=position] {
                    self.undo_stack_import(attempted).await?;
                }
                return Err(error);
            }
        }
        Ok(())
    }

    /// Undoes an import. That deletes no resource, because the import template retains them all.
    ///
    /// Does nothing if the stack's record cannot be read. A concurrent release may have made cdkd forget the stack, and
    /// undoing the import would then leave the resources without any owner.
    async fn undo_stack_import(&self, plan: &HandBack) -> Result<()> {
        let stack = self.released_stack(&plan.key.region, &plan.name);
        let has_state_record = self.record(&plan.key).await.is_ok();
        if has_state_record && stack.has_import_template().await? {
            stack.roll_back_import().await?;
        }
        Ok(())
    }

    /// Runs the checks that need all stacks of a release together.
    ///
    /// # Errors
    /// Fails with `CannotRelease`.
    pub async fn check_release(&self, plans: &[&HandBack]) -> Result<()> {
        refuse_release(self.obstacles_of_release(plans, &[]).await?)
    }

    /// Returns the obstacles that remain once the plans are made. These include a second `Create` request to a custom
    /// resource, an export name that is taken, new user data for EC2 instances, and missing parameters. `may_recreate`
    /// names the resources for which the user accepts a second `Create` or new user data.
    ///
    /// # Errors
    /// Fails if the stacks cannot be read.
    pub async fn obstacles_of_release(
        &self,
        plans: &[&HandBack],
        may_recreate: &[String],
    ) -> Result<Vec<Error>> {
        let mut obstacles = self.obstacles_of_handlers(plans, may_recreate).await?;
        obstacles.extend(self.check_export_names(plans).await.err());
        for plan in plans {
            obstacles
                .extend(release::obstacles_of_new_user_data(plan, may_recreate).into_iter().map(Error::from));
            obstacles.extend(self.missing_parameters(plan).await);
            obstacles.extend(self.target(plan).await?.check(plan).await.err());
        }
        Ok(obstacles)
    }

    /// Lets CloudFormation check the import of a stack with change sets, which are deleted again. A new stack exists meanwhile, in
    /// the status `REVIEW_IN_PROGRESS`.
    ///
    /// # Errors
    /// Fails with `CannotRelease` if CloudFormation would refuse the import.
    pub async fn rehearse_import(&self, plan: &HandBack) -> Result<()> {
        self.target(plan).await?.rehearse(plan).await
    }

    /// Refuses an export whose name is taken, either by another stack of the release or by a CloudFormation stack.
    /// CloudFormation itself would notice that only in the last step, after cdkd has forgotten the stack.
    ///
    /// The exports of CloudFormation are not checked if the caller may not list them.
    ///
    /// # Errors
    /// Fails with `CannotRelease`.
    pub async fn check_export_names(&self, plans: &[&HandBack]) -> Result<()> {
        // This maps the region and the name of each export to the stack of the release that has it.
        let mut exporters = BTreeMap::new();
        for plan in plans {
            let record = self.record(&plan.key).await?;
            let own_exports = record.importable();
            for name in record.exported_names() {
                if let Some(other) = exporters.insert((&plan.key.region, name.clone()), &plan.key) {
                    let message = format!(
                        "both {other} and {} export `{name}`, which CloudFormation does not allow",
                        plan.key
                    );
                    let hint = "deploy the app first, so that only one stack has this export";
                    return Err(refused(message).hint(hint));
                }
            }
            if own_exports.is_empty() {
                continue;
            }

            let stack = self.released_stack(&plan.key.region, &plan.name);
            let Some(exports) = stack.exports_in_region().await? else { continue };
            for export in exports {
                let name = export.name().unwrap_or_default();
                let owner = export.exporting_stack_id().and_then(name_in_stack_id).unwrap_or_default();
                if own_exports.contains_key(name) && !is_part_of_release(owner, plans) {
                    let message = format!(
                        "{} cannot go back to CloudFormation: it exports `{name}`, and so does the CloudFormation stack `{owner}`",
                        plan.key
                    );
                    return Err(refused(message).hint("give one of the exports another name first"));
                }
            }
        }
        Ok(())
    }

    /// Checks with a change set that CloudFormation could update an imported stack to the app's template without replacing a resource.
    async fn refuse_replacements_by_app_template(&self, plan: &HandBack) -> Result<()> {
        let Some(deployed) = Deployed::from_template(&plan.template) else { return Ok(()) };
        // `needs` lists the stacks from which this one imports. CloudFormation may not have their exports yet, so
        // `template_for_preview` replaces each `Fn::ImportValue` with the value from cdkd's records.
        let exports = self.exports_of(&deployed.needs).await?;
        let stack = self.released_stack(&plan.key.region, &plan.name);
        let change_set = &change_set_name();
        let changes = stack
            .preview_update(
                change_set,
                &deployed.template_for_preview(&exports),
                deployed_settings(&deployed),
            )
            .await?;
        stack.delete_change_set(change_set).await?;
        refuse_replacements(&stack, &changes)
    }

    async fn import_stack(&self, plan: &HandBack) -> Result<()> {
        self.target(plan).await?.import(plan).await?;
        self.refuse_replacements_by_app_template(plan).await
    }

    /// Updates an imported stack with the template that cdkd had deployed. cdkd must have forgotten the stack already.
    /// For a stack whose adoption is unfinished, this undoes the adoption instead.
    ///
    /// Returns the producers that have to be finished first. For example, `Api` imports from `Db`, and `Db` is among
    /// the `unfinished_stacks`. The update of `Api` needs that export, so the call changes nothing and returns `Db`. An
    /// empty list means that the stack is finished.
    ///
    /// # Errors
    /// Fails with `CannotRelease` if CloudFormation cannot update the stack, or has not imported it.
    pub async fn finish_release(
        &self,
        key: &RecordKey,
        unfinished_stacks: &[RecordKey],
    ) -> Result<Vec<RecordKey>> {
        let stack = self.released_stack(&key.region, key.stack.as_str());
        stack.wait_until_idle().await?.ok_or_else(|| unknown_stack_error(key))?;
        let template = stack.template().await?;
        if template.as_ref().is_some_and(proxy::is_proxy) {
            let message = format!(
                "there is nothing to release: cdkd does not manage {key}. The CloudFormation stack of \
                 that name is only a proxy stack, which cdkd left behind. It showed the stack's exports \
                 and imports to CloudFormation"
            );
            return Err(refused(message).hint(
                "no action is needed. To clean up, delete that CloudFormation stack once no other stack \
                 uses its outputs",
            ));
        }
        if template.as_ref().is_some_and(is_being_adopted) {
            return Box::pin(stack.roll_back_adoption()).await.map(|()| Vec::new());
        }

        // The import template carries the app's template as metadata. A stack without that metadata is already updated.
        let deployed = template.as_ref().and_then(Deployed::from_template).unwrap_or_default();
        let awaited_producers: Vec<RecordKey> =
            deployed.needs.iter().filter(|producer| unfinished_stacks.contains(producer)).cloned().collect();
        if !awaited_producers.is_empty() {
            return Ok(awaited_producers);
        }

        for nested in deployed.nested_stack_names() {
            self.released_stack(&key.region, nested).finish().await?;
        }
        if deployed.termination_protection {
            stack.enable_termination_protection().await?;
        }

        let finished = stack.finish().await;
        // AWS adds statements to the policy of an ECR repository, as when Lambda pulls images from it. The update of a
        // parent may update its nested stacks again, which removes these statements there. So they are put back, even
        // if the update has failed.
        let restored = stack.restore_nested_statements().await;
        finished.and(restored).map(|()| Vec::new())
    }

    /// Returns a handle for the CloudFormation stack of this name, which need not exist.
    fn released_stack(&self, region: &Region, name: &str) -> ReleasedStack<'_> {
        let config = self.config.to_builder().region(aws_config::Region::new(region.to_string())).build();
        let api = CloudFormation::new(&config);
        ReleasedStack { client: self, api, region: region.clone(), name: name.to_owned() }
    }
}

/// A handle for a CloudFormation stack, which need not exist or be released. It is usually the stack that receives the
/// resources, a helper stack that holds one of them, or a stack whose adoption is unfinished.
struct ReleasedStack<'c> {
    client: &'c Client,
    api: CloudFormation,
    region: Region,
    name: String,
}

impl ReleasedStack<'_> {
    /// Waits until the stack is idle, and tells whether it exists and has an import template.
    async fn has_import_template(&self) -> Result<bool> {
        Ok(self.wait_until_idle().await?.is_some() && self.deployed_from_import_template().await?.is_some())
    }

    /// Returns the exports of all CloudFormation stacks in the region, or `None` if the caller may not list them.
    async fn exports_in_region(&self) -> Result<Option<Vec<Export>>> {
        let listed = self.api.list_exports().into_paginator().items().send().try_collect().await;
        match listed.map_err(|error| Failure::from_sdk(&error)) {
            Ok(exports) => Ok(Some(exports)),
            Err(failure) if failure.denied() => Ok(None),
            Err(failure) => Err(Error::from_failure(failure, "list the exports of CloudFormation")),
        }
    }
}

impl std::fmt::Display for ReleasedStack<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "`{}` in {}", self.name, self.region)
    }
}
