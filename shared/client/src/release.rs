//! Gives stacks back to CloudFormation. CloudFormation does this with the permissions of the caller, as with `cdk deploy`.
//!
//! [`plan::release`] decides what CloudFormation can import. Until cdkd has forgotten a stack, CloudFormation may not change
//! its resources, and it would retain all of them if its stack were deleted.
//!
//! Sources: AWS CloudFormation User Guide, "Import AWS resources into a CloudFormation stack" and "Nesting an existing stack",
//! and API Reference.

mod adoption;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use aws_sdk_cloudformation::Client as CloudFormation;
use aws_sdk_cloudformation::types::{
    Capability, ChangeAction, ChangeSetStatus, ChangeSetType, ExecutionStatus, Parameter, RequiresRecreation,
    ResourceChange, ResourceChangeDetail, ResourceToImport, Stack, Tag, TemplateStage,
};
use cdkd_core::Code;
use cdkd_core::assembly::stack_policy::{self, ALLOW_ALL, DENY_ALL};
use cdkd_core::name::{RecordKey, Region};
use cdkd_core::plan::{self, Deployed, HandBack, ImportedResource, InlinePolicy};
use cdkd_core::references::proxy::{self, Proxy};
use cdkd_core::references::remains::Remains;
use cdkd_core::state::Import;
use cdkd_core::state::tree::key_of;
use cdkd_core::template::for_cloudformation::{
    LONGEST_BODY, in_ascii, is_being_adopted, is_retained, retained,
};
use cdkd_http::Failure;
use serde_json::{Map, Value, json};

pub use self::adoption::InCloudFormation;
use crate::Client;
use crate::error::{Error, Result};

const PAUSE: Duration = Duration::from_millis(500);

fn refused(message: String) -> Error {
    Error::of(Code::CannotRelease, message)
}

fn unknown(key: &RecordKey) -> Error {
    Error::of(Code::StackNotFound, format!("neither cdkd nor CloudFormation has {key}"))
        .hint("`cdkdctl status` lists all stacks with their regions")
}

impl Client {
    /// Plans how a stack goes back to CloudFormation, and before it each of its nested stacks. Returns nothing if cdkd has
    /// forgotten its resources already, or if CloudFormation still has them because their adoption is unfinished.
    ///
    /// # Errors
    /// Fails with `CannotRelease` if CloudFormation could not manage the stack, and with `StackNotFound` if nobody has it.
    pub async fn plan_release(&self, root: &RecordKey) -> Result<Vec<HandBack>> {
        let records = self.records(root).await?;
        let stack = self.released(&root.region, root.stack.as_str());
        if stack.is_being_adopted().await? {
            return stack.check_undoing(root, &records).await.map(|()| Vec::new());
        }
        let is_forgotten = match records.get("") {
            // The run that forgets the stack was stopped before it could delete the record.
            Some(record) if record.is_empty() && stack.wait_until_idle().await?.is_some() => {
                stack.deployed().await?.is_some()
            }
            None if stack.wait_until_idle().await?.is_none() => return Err(unknown(root)),
            record => record.is_none(),
        };
        if is_forgotten {
            return Ok(Vec::new());
        }
        // If CloudFormation has imported the stack, the journal may be that of a stopped release, which has to go on.
        if self.has_journal(root).await?
            && (stack.wait_until_idle().await?.is_none() || stack.deployed().await?.is_none())
        {
            return Err(refused(format!("a run is in progress on {root}, or stopped before it finished"))
                .hint("wait for the run; if it has stopped, deploy the app with cdkd first"));
        }
        let revision = self.revision_of(root, &records).await?;
        let revision = revision.map_err(|error| error.with_code(Code::CannotRelease))?;
        let plans = plan::release(&self.account.parse()?, root, &records, &revision)?;
        for (path, record) in &records {
            let imports = record.reads::<Import>().unwrap_or_default();
            let producers =
                imports.iter().filter_map(|it| RecordKey::parse(&it.source_stack, &it.source_region).ok());
            let exports = self.exports_of(&producers.collect::<BTreeSet<_>>()).await?;
            plan::check_current_imports(&key_of(root, path), record, &exports)?;
        }
        Ok(plans)
    }

    /// Returns the exports of those of the stacks that cdkd has on record.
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

    /// Makes CloudFormation import the resources of stacks. It may not change them until [`Client::finish_release`].
    ///
    /// # Errors
    /// Fails with `CannotRelease` if CloudFormation refuses a resource, or would replace one when it gets the template of the app.
    /// Then CloudFormation has none of the stacks.
    pub async fn import_stacks(&self, plans: &[&HandBack], begin: impl Fn(&HandBack)) -> Result<()> {
        self.check_export_names(plans).await?;
        for (number, plan) in plans.iter().enumerate() {
            begin(plan);
            let imported = match self.import_stack(plan).await {
                Ok(()) => self.check_template(plan).await,
                refused => refused,
            };
            if imported.is_err() {
                for plan in plans.iter().take(number + 1) {
                    let stack = self.released(&plan.key.region, &plan.name);
                    // Nothing is deleted with it, because everything in it is retained. But another try may have made cdkd forget
                    // the stack in the meantime.
                    let is_on_record = self.record(&plan.key).await.is_ok();
                    if is_on_record
                        && stack.wait_until_idle().await?.is_some()
                        && stack.deployed().await?.is_some()
                    {
                        stack.undo_import().await?;
                    }
                }
                return imported;
            }
        }
        Ok(())
    }

    /// Refuses an export whose name another stack of CloudFormation or of the release has. CloudFormation would notice that only after
    /// cdkd has forgotten the stack.
    ///
    /// # Errors
    /// Fails with `CannotRelease`.
    pub async fn check_export_names(&self, plans: &[&HandBack]) -> Result<()> {
        let mut exporters = BTreeMap::new();
        for plan in plans {
            let record = self.record(&plan.key).await?;
            let own = record.importable();
            for name in record.export_names() {
                if let Some(other) = exporters.insert((&plan.key.region, name.clone()), &plan.key) {
                    let message = format!("both {other} and {} export `{name}`", plan.key);
                    let hint = "deploy the app first, so that the export has one stack";
                    return Err(refused(message).hint(hint));
                }
            }
            if own.is_empty() {
                continue;
            }
            let stack = self.released(&plan.key.region, &plan.name);
            let listed = stack.api.list_exports().into_paginator().items().send().try_collect().await;
            let exports = match listed.map_err(|error| Failure::of(&error)) {
                Ok(exports) => exports,
                Err(failure) if failure.denied() => return Ok(()),
                Err(failure) => return Err(Error::of_failure(failure, "list the exports of CloudFormation")),
            };
            for export in exports {
                let name = export.name().unwrap_or_default();
                let owner =
                    export.exporting_stack_id().and_then(|id| id.split('/').nth(1)).unwrap_or_default();
                if own.contains_key(name) && plans.iter().all(|plan| plan.name != owner) {
                    let message = format!(
                        "{} exports `{name}`, and so does the stack `{owner}` of CloudFormation",
                        plan.key
                    );
                    return Err(refused(message).hint("give one of the exports another name first"));
                }
            }
        }
        Ok(())
    }

    /// Checks that CloudFormation can give a stack that it has imported the template of the app, and would replace no resource.
    async fn check_template(&self, plan: &HandBack) -> Result<()> {
        let Some(deployed) = Deployed::of_template(&plan.template) else { return Ok(()) };
        let exports = self.exports_of(&deployed.needs).await?;
        let stack = self.released(&plan.key.region, &plan.name);
        let change_set = &change_set_name();
        let changes = stack
            .change_set(change_set, &deployed.preview(&exports), parameters(&deployed), Some(tags(&deployed)))
            .await?;
        stack.discard(change_set).await?;
        refuse_replacements(&stack, &changes)
    }

    async fn import_stack(&self, plan: &HandBack) -> Result<()> {
        let stack = self.released(&plan.key.region, &plan.name);
        let found = stack.wait_until_idle().await?;
        let is_new = found.as_ref().is_none_or(|found| status(found) == "REVIEW_IN_PROGRESS");
        let earlier = if is_new { None } else { stack.template().await? };
        // A proxy stack keeps its exports while it gets the resources.
        let proxy = earlier.as_ref().and_then(|it| Some((proxy::owner(it)?, Proxy::of_template(it))));
        let remains = earlier.as_ref().map(Remains::of_template).unwrap_or_default();
        let processed =
            if remains.has_macros() { stack.template_at(TemplateStage::Processed).await? } else { None };
        let processed = processed.unwrap_or_default();
        let whole = |template: &Value| match &proxy {
            Some((prefix, proxy)) => remains.add_to_import(proxy.template_with(prefix, template), &processed),
            None => template.clone(),
        };
        if let Some((_, proxy)) = &proxy {
            let own = self.record(&plan.key).await?.importable();
            if let Some(name) = proxy.exports().keys().find(|name| !own.contains_key(**name)) {
                let message = format!(
                    "the proxy stack {stack} exports `{name}` for a nested stack, and exports cannot move"
                );
                let hint = "deploy the stack with `exports: false` for its proxy stack first";
                return Err(refused(message).hint(hint));
            }
        }
        if let Some(found) = &found {
            if earlier == Some(whole(&plan.template)) && is_complete(found) {
                return stack.set_policy(DENY_ALL).await;
            }
            let is_own =
                is_new || proxy.is_some() || earlier.as_ref().and_then(Deployed::of_template).is_some();
            if !is_own {
                let error = refused(format!("CloudFormation has another stack {stack}"));
                let hint =
                    "its adoption is almost finished; run `cdkdctl adopt` again, and then this command";
                return Err(if earlier.as_ref().is_some_and(is_being_adopted) {
                    error.hint(hint)
                } else {
                    error
                });
            }
            stack.undo_import().await?;
        }
        let mut imported = Ok(());
        for (template, resources) in plan.imports() {
            if imported.is_ok() {
                imported = stack.import(&whole(&template), resources).await;
            }
        }
        if imported.is_err() && stack.wait_until_idle().await?.is_some() {
            stack.undo_import().await?;
        }
        imported?;
        stack.set_policy(DENY_ALL).await
    }

    /// Gives a stack that CloudFormation has imported the template that cdkd has deployed. cdkd has to have forgotten it. Returns
    /// the stacks from which it imports, if they are among `waiting`, and does nothing then.
    ///
    /// # Errors
    /// Fails with `CannotRelease` if CloudFormation cannot update the stack, or has not imported it.
    pub async fn finish_release(&self, key: &RecordKey, waiting: &[RecordKey]) -> Result<Vec<RecordKey>> {
        let stack = self.released(&key.region, key.stack.as_str());
        stack.wait_until_idle().await?.ok_or_else(|| unknown(key))?;
        let template = stack.template().await?;
        if template.as_ref().is_some_and(proxy::is_proxy) {
            let message = format!("cdkd has forgotten {key}, and CloudFormation has only its proxy stack");
            return Err(refused(message));
        }
        if template.as_ref().is_some_and(is_being_adopted) {
            return Box::pin(stack.undo_adoption()).await.map(|()| Vec::new());
        }
        // A stack without this metadata has its template already.
        let Some(deployed) = template.as_ref().and_then(Deployed::of_template) else {
            return stack.finish().await.map(|()| Vec::new());
        };
        let needs: Vec<RecordKey> =
            deployed.needs.iter().filter(|need| waiting.contains(need)).cloned().collect();
        if !needs.is_empty() {
            return Ok(needs);
        }
        for nested in deployed.nested() {
            self.released(&key.region, nested).finish().await?;
        }
        if deployed.termination_protection {
            stack.protect().await?;
        }
        stack.finish().await?;
        Ok(Vec::new())
    }

    fn released(&self, region: &Region, name: &str) -> ReleasedStack<'_> {
        let config = self.config.to_builder().region(aws_config::Region::new(region.to_string())).build();
        let api = CloudFormation::new(&config);
        ReleasedStack { client: self, api, region: region.clone(), name: name.to_owned() }
    }
}

/// A stack of CloudFormation that gets the resources of a stack of cdkd, or that has one of them.
struct ReleasedStack<'c> {
    client: &'c Client,
    api: CloudFormation,
    region: Region,
    name: String,
}

impl std::fmt::Display for ReleasedStack<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "`{}` in {}", self.name, self.region)
    }
}

impl ReleasedStack<'_> {
    /// Waits until CloudFormation does nothing to the stack. Returns `None` if there is no such stack.
    async fn wait_until_idle(&self) -> Result<Option<Stack>> {
        loop {
            let found = match self.api.describe_stacks().stack_name(&self.name).send().await {
                Ok(response) => response.stacks.unwrap_or_default().into_iter().next(),
                Err(error) => match Failure::of(&error) {
                    failure if failure.message.contains("does not exist") => None,
                    failure => return Err(Error::of_failure(failure, &format!("describe the stack {self}"))),
                },
            };
            let Some(stack) = found.filter(|stack| status(stack) != "DELETE_COMPLETE") else {
                return Ok(None);
            };
            if !status(&stack).ends_with("_IN_PROGRESS") || status(&stack) == "REVIEW_IN_PROGRESS" {
                return Ok(Some(stack));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Returns the template as it was written, if that is JSON.
    async fn template(&self) -> Result<Option<Value>> {
        self.template_at(TemplateStage::Original).await
    }

    async fn template_at(&self, stage: TemplateStage) -> Result<Option<Value>> {
        let found = self.api.get_template().stack_name(&self.name).template_stage(stage).send().await;
        let found = found.map_err(|error| Error::of_sdk(&error, &format!("read the template of {self}")))?;
        Ok(serde_json::from_str(found.template_body().unwrap_or_default()).ok())
    }

    /// Deletes the stack. Its resources are retained, or nobody needs them.
    async fn delete(&self) -> Result<()> {
        let deleted = self.api.delete_stack().stack_name(&self.name).send().await;
        deleted.map_err(|error| Error::of_sdk(&error, &format!("delete the stack {self}")))?;
        match self.wait_until_idle().await? {
            None => Ok(()),
            Some(left) => {
                Err(refused(format!("CloudFormation could not delete {self}, which is {}", status(&left))))
            }
        }
    }

    /// Makes a proxy stack give up the resources that it has imported, and deletes any other stack. All of them are retained.
    async fn undo_import(&self) -> Result<()> {
        let template = match self.wait_until_idle().await? {
            Some(found) if status(&found) != "REVIEW_IN_PROGRESS" => {
                self.template().await?.unwrap_or_default()
            }
            _ => Value::Null,
        };
        let Some(prefix) = proxy::owner(&template) else { return self.delete().await };
        if proxy::is_proxy(&template) {
            return Ok(());
        }
        self.set_policy(ALLOW_ALL).await?;
        let of_proxy = Remains::of_template(&template).add_to(Proxy::of_template(&template).template(prefix));
        let (body, url) = self.body(&of_proxy).await?;
        let update = self.api.update_stack().stack_name(&self.name).set_capabilities(Some(capabilities()));
        let update = update.set_template_body(body).set_template_url(url);
        update.send().await.map_err(|error| Error::of_sdk(&error, &format!("update the stack {self}")))?;
        self.wait_until_idle().await?;
        if self.template().await?.is_some_and(|template| proxy::is_proxy(&template)) {
            return Ok(());
        }
        let reasons = self.reasons().await;
        Err(refused(format!("CloudFormation could not make a proxy stack of {self} again: {reasons}")))
    }

    async fn discard(&self, change_set: &str) -> Result<()> {
        let deleted = self.api.delete_change_set().stack_name(&self.name).change_set_name(change_set).send();
        deleted.await.map(drop).map_err(|error| Error::of_sdk(&error, &format!("describe {self}")))
    }

    /// Turns the termination protection on.
    async fn protect(&self) -> Result<()> {
        let protect = self.api.update_termination_protection().stack_name(&self.name);
        let protected = protect.enable_termination_protection(true).send().await;
        protected.map(drop).map_err(|error| Error::of_sdk(&error, &format!("protect {self}")))
    }

    async fn set_policy(&self, policy: &str) -> Result<()> {
        let set = self.api.set_stack_policy().stack_name(&self.name).stack_policy_body(policy).send();
        set.await.map(drop).map_err(|error| Error::of_sdk(&error, &format!("set the policy of {self}")))
    }

    /// Uploads a template, and returns its URL.
    async fn upload(&self, template: &Value) -> Result<String> {
        let (client, bucket) = (self.client, self.client.bucket("uploads"));
        let object = format!("released/{}/{}.json", self.region, self.name);
        let put = client.s3.put_object().bucket(&bucket).key(&object).expected_bucket_owner(&client.account);
        let sent = put.body(in_ascii(template).into_bytes().into()).send().await;
        sent.map_err(|error| client.explain(Failure::of(&error), &format!("write to `{bucket}`")))?;
        Ok(client.object_url(&bucket, &object))
    }

    /// Returns a template as a request has it: its text or its URL.
    async fn body(&self, template: &Value) -> Result<(Option<String>, Option<String>)> {
        let text = in_ascii(template);
        if text.len() <= LONGEST_BODY {
            return Ok((Some(text), None));
        }
        Ok((None, Some(self.upload(template).await?)))
    }

    /// Gives the stack a template with resources that exist. Without resources, CloudFormation creates the stack.
    async fn import(&self, template: &Value, resources: &[ImportedResource]) -> Result<()> {
        let change_set = &change_set_name();
        let imported = resources.iter().map(|resource| {
            ResourceToImport::builder()
                .resource_type(&resource.type_name)
                .logical_resource_id(&resource.logical_id)
                .set_resource_identifier(Some(resource.identifier.clone().into_iter().collect()))
                .build()
        });
        let kind = match (resources.is_empty(), proxy::owner(template)) {
            (false, _) => ChangeSetType::Import,
            (true, None) => ChangeSetType::Create,
            (true, Some(_)) => ChangeSetType::Update,
        };
        let imported = (!resources.is_empty()).then(|| imported.collect());
        let cannot = |why: &str| refused(format!("CloudFormation cannot import {self}: {why}"));
        let (body, url) = self.body(template).await?;
        let create = self.api.create_change_set().stack_name(&self.name).change_set_name(change_set);
        let create = create.change_set_type(kind).set_resources_to_import(imported);
        let create =
            create.set_template_body(body).set_template_url(url).set_capabilities(Some(capabilities()));
        create.send().await.map_err(|error| cannot(&Failure::of(&error).message))?;
        let doing = format!("import {self} into CloudFormation");
        self.changes(change_set, &doing).await?.map_err(|reason| cannot(&reason))?;
        let execute = self.api.execute_change_set().stack_name(&self.name).change_set_name(change_set);
        execute.send().await.map_err(|error| Error::of_sdk(&error, &doing))?;
        loop {
            let found = self.wait_until_idle().await?;
            match found.as_ref() {
                Some(found) if status(found) == "REVIEW_IN_PROGRESS" => {}
                // The status may be that from before.
                Some(found) if is_complete(found) => {
                    if self.template().await?.as_ref() == Some(template) {
                        return Ok(());
                    }
                }
                _ => return Err(cannot(&self.reasons().await)),
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Waits for a change set, and returns what it would change, or why it cannot be executed.
    async fn changes(
        &self,
        change_set: &str,
        doing: &str,
    ) -> Result<std::result::Result<Vec<ResourceChange>, String>> {
        let (mut changes, mut next) = (Vec::new(), None);
        loop {
            let found = self.api.describe_change_set().stack_name(&self.name).change_set_name(change_set);
            let found = found.include_property_values(true).set_next_token(next.clone()).send().await;
            let found = found.map_err(|error| Error::of_sdk(&error, doing))?;
            let is_available = found.execution_status() == Some(&ExecutionStatus::Available);
            match found.status() {
                Some(ChangeSetStatus::CreateComplete) if is_available => {}
                Some(ChangeSetStatus::CreateComplete | ChangeSetStatus::Failed) => {
                    return Ok(Err(found.status_reason.unwrap_or_default()));
                }
                _ => {
                    tokio::time::sleep(PAUSE).await;
                    continue;
                }
            }
            changes.extend(found.changes.unwrap_or_default().into_iter().filter_map(|it| it.resource_change));
            next = found.next_token;
            if next.is_none() {
                return Ok(Ok(changes));
            }
        }
    }

    /// Imports what CloudFormation has in other stacks, and gives the stack the template that was deployed. Its nested stacks have
    /// theirs already.
    async fn finish(&self) -> Result<()> {
        let Some(mut template) = self.template().await? else { return Ok(()) };
        let Some(deployed) = Deployed::of_template(&template) else {
            return self.repeat_failed_update(&template).await;
        };
        self.set_policy(ALLOW_ALL).await?;
        let mut resources = Vec::new();
        for moved in deployed.missing(&template.clone()) {
            let other = self.client.released(&self.region, &moved.stack);
            let (mut resource, mut definition) = (moved.resource.clone(), moved.definition.clone());
            if moved.is_nested() {
                let found = other.wait_until_idle().await?.and_then(|found| found.stack_id);
                resource.identifier.insert("StackId".to_owned(), found.unwrap_or_default());
                let of_nested = other.template().await?.unwrap_or_default();
                definition["Properties"]["TemplateURL"] = json!(other.upload(&of_nested).await?);
            } else {
                other.give_up().await?;
            }
            template["Resources"][&resource.logical_id] = definition;
            resources.push(resource);
        }
        if !resources.is_empty() {
            self.import(&template, &resources).await?;
        }
        let protected = plan::protected_resources(&template);
        if !protected.is_empty() {
            self.set_policy(&stack_policy::protecting(&protected)).await?;
        }
        for unused in &deployed.unused {
            let unused = self.client.released(&self.region, unused);
            if unused.wait_until_idle().await?.is_some() {
                unused.delete().await?;
            }
        }
        let template = deployed.template_after(&template);
        // If an update has failed, CloudFormation has some of the policies already.
        let has_failed = self.wait_until_idle().await?.is_some_and(|found| status(&found) == "UPDATE_FAILED");
        let policies = if has_failed { &[] } else { deployed.policies.as_slice() };
        self.send_update(&template, parameters(&deployed), Some(tags(&deployed)), policies).await
    }

    /// Gives each inline policy another name, so that CloudFormation can create it. Its owner keeps the permissions.
    async fn set_aside(&self, policies: &[InlinePolicy]) -> Result<()> {
        // All copies are made before an original is deleted. If both fit into the quota now, they also do when CloudFormation
        // creates the originals again.
        for policy in policies {
            match self.iam("Put", policy, &policy.name_of_copy()).await {
                // The inline policies of a role may have 10,240 characters together. Without a copy, the permissions are missing until
                // CloudFormation has created the policy. CloudFormation also tells if there is no such role.
                Err(failure) if !["LimitExceeded", "NoSuchEntity"].contains(&failure.code.as_str()) => {
                    return Err(Error::of_failure(failure, &format!("copy the policy `{}`", policy.name)));
                }
                _ => {}
            }
        }
        for policy in policies {
            self.delete_policy(policy, &policy.name).await?;
        }
        Ok(())
    }

    async fn delete_policy(&self, policy: &InlinePolicy, name: &str) -> Result<()> {
        match self.iam("Delete", policy, name).await {
            Err(failure) if failure.code != "NoSuchEntity" => {
                Err(Error::of_failure(failure, &format!("delete the policy `{name}` of `{}`", policy.owner)))
            }
            _ => Ok(()),
        }
    }

    /// Puts, gets or deletes an inline policy.
    async fn iam(&self, verb: &str, policy: &InlinePolicy, name: &str) -> std::result::Result<(), Failure> {
        let InlinePolicy { of, owner, document, .. } = policy;
        let mut form = form_urlencoded::Serializer::new(String::new());
        form.append_pair("Action", &format!("{verb}{of}Policy")).append_pair("Version", "2010-05-08");
        form.append_pair(&format!("{of}Name"), owner).append_pair("PolicyName", name);
        if verb == "Put" {
            form.append_pair("PolicyDocument", &document.to_string());
        }
        let region = cdkd_http::home_of_iam(&self.region);
        let config =
            self.client.config.to_builder().region(aws_config::Region::new(region.to_string())).build();
        cdkd_http::form(&config, &region, "iam", form.finish()).await.map(drop)
    }

    /// Returns what was deployed, if the stack has not got the template of the app yet.
    async fn deployed(&self) -> Result<Option<Deployed>> {
        Ok(self.template().await?.as_ref().and_then(Deployed::of_template))
    }

    /// Deletes a single-resource stack without its resource.
    async fn give_up(&self) -> Result<()> {
        if self.wait_until_idle().await?.is_none() {
            return Ok(());
        }
        let template = self.template().await?.unwrap_or_default();
        if !is_retained(&template) {
            let update = self.api.update_stack().stack_name(&self.name);
            let update = update.template_body(in_ascii(&retained(&template)));
            let updated = update.set_capabilities(Some(capabilities())).send().await;
            updated.map_err(|error| Error::of_sdk(&error, &format!("update the stack {self}")))?;
            self.wait_until_idle().await?;
            if !is_retained(&self.template().await?.unwrap_or_default()) {
                let reasons = self.reasons().await;
                let message = format!("CloudFormation could not retain the resource of {self}: {reasons}");
                return Err(refused(message));
            }
        }
        self.delete().await
    }

    /// Continues if the last update has failed.
    async fn repeat_failed_update(&self, template: &Value) -> Result<()> {
        let Some(found) = self.wait_until_idle().await?.filter(|found| status(found) == "UPDATE_FAILED")
        else {
            return self.delete_copies(template).await;
        };
        self.send_update(template, previous_parameters(&found, template), found.tags.clone(), &[]).await
    }

    /// Creates a change set that gives the stack a template, and returns what it would change.
    async fn change_set(
        &self,
        change_set: &str,
        template: &Value,
        parameters: Vec<Parameter>,
        tags: Option<Vec<Tag>>,
    ) -> Result<Vec<ResourceChange>> {
        let (body, url) = self.body(template).await?;
        let doing = format!("give {self} its template");
        let create = self.api.create_change_set().stack_name(&self.name).change_set_name(change_set);
        let create = create.change_set_type(ChangeSetType::Update);
        let create = create.set_template_body(body).set_template_url(url);
        let create = create.set_parameters(Some(parameters)).set_tags(tags);
        let created = create.set_capabilities(Some(capabilities())).send().await;
        created.map_err(|error| Error::of_sdk(&error, &doing))?;
        let changes = self.changes(change_set, &doing).await?;
        changes.map_err(|reason| refused(format!("CloudFormation cannot {doing}: {reason}")))
    }

    async fn send_update(
        &self,
        template: &Value,
        parameters: Vec<Parameter>,
        tags: Option<Vec<Tag>>,
        policies: &[InlinePolicy],
    ) -> Result<()> {
        let change_set = &change_set_name();
        let changes = self.change_set(change_set, template, parameters, tags).await?;
        refuse_replacements(self, &changes)?;
        self.set_aside(policies).await?;
        // A rollback would delete what the update has created. Among this are policies that have taken the places of others. Nor does
        // CloudFormation replace a resource then.
        let execute = self.api.execute_change_set().stack_name(&self.name).change_set_name(change_set);
        let executed = execute.disable_rollback(true).send().await;
        executed.map_err(|error| Error::of_sdk(&error, &format!("give {self} its template")))?;
        let found = self.wait_until_idle().await?;
        let reached = found.as_ref().map(status).unwrap_or_default();
        self.delete_copies(template).await?;
        if reached == "UPDATE_COMPLETE" {
            return Ok(());
        }
        let reasons = self.reasons().await;
        let message = format!(
            "CloudFormation has imported {self}, but could not give it the template of the app ({reached}): {reasons}"
        );
        let hint = "resolve this, and run the same command again; do not roll the stack back, because that deletes policies in use";
        Err(refused(message).hint(hint))
    }

    /// Deletes the copies of inline policies that CloudFormation has created again.
    async fn delete_copies(&self, template: &Value) -> Result<()> {
        for policy in plan::copied_policies(template) {
            if self.iam("Get", &policy, &policy.name).await.is_ok() {
                self.delete_policy(&policy, &policy.name_of_copy()).await?;
            }
        }
        Ok(())
    }

    /// Returns why the last operation on the stack has failed.
    async fn reasons(&self) -> String {
        let events = self.api.describe_stack_events().stack_name(&self.name).send().await;
        let events = events.ok().and_then(|events| events.stack_events).unwrap_or_default();
        let reasons = events.iter().filter_map(|event| {
            let (status, reason) = (event.resource_status()?.as_str(), event.resource_status_reason()?);
            let id = event.logical_resource_id().unwrap_or_default();
            (status.ends_with("_FAILED") && !reason.contains("cancelled")).then(|| format!("{id}: {reason}"))
        });
        reasons.take(3).collect::<Vec<_>>().join("; ")
    }
}

fn parameters(deployed: &Deployed) -> Vec<Parameter> {
    let parameter = |(name, value)| Parameter::builder().parameter_key(name).parameter_value(value).build();
    deployed.parameter_texts().into_iter().map(parameter).collect()
}

/// Returns the parameters that keep the values of a stack, as far as a template declares them.
fn previous_parameters(stack: &Stack, template: &Value) -> Vec<Parameter> {
    let names = stack.parameters().iter().filter_map(Parameter::parameter_key);
    let declared = names.filter(|name| template["Parameters"].get(name).is_some());
    declared.map(|name| Parameter::builder().parameter_key(name).use_previous_value(true).build()).collect()
}

fn tags(deployed: &Deployed) -> Vec<Tag> {
    let tags = deployed.tags.iter().filter_map(|(name, value)| Some((name, value.as_str()?)));
    tags.map(|(name, value)| Tag::builder().key(name).value(value).build()).collect()
}

/// Whether a change set gives a property another value that replaces the resource. CloudFormation also lists properties that are only
/// written in another way, such as a reference instead of its value (cloudformation-coverage-roadmap issue 290).
fn replaces(detail: &ResourceChangeDetail) -> bool {
    let Some(target) = detail.target() else { return false };
    let (before, after) = (target.before_value(), target.after_value());
    target.requires_recreation() == Some(&RequiresRecreation::Always)
        && before != after
        && !after.is_some_and(|after| after.contains("KNOWN_AFTER_APPLY"))
}

/// Refuses an update that would replace resources, which CloudFormation deletes then.
fn refuse_replacements(stack: &ReleasedStack<'_>, changes: &[ResourceChange]) -> Result<()> {
    let replaced = changes.iter().filter(|change| {
        change.action() == Some(&ChangeAction::Modify) && change.details().iter().any(replaces)
    });
    let replaced: Vec<&str> = replaced.filter_map(|change| change.logical_resource_id()).collect();
    if replaced.is_empty() {
        return Ok(());
    }
    let message = format!(
        "CloudFormation would replace resources of {stack} when it gets the template of the app: {}",
        replaced.join(", ")
    );
    let hint = "deploy the app with fixed names and with the latest values of Parameter Store first";
    Err(refused(message).hint(hint))
}

fn capabilities() -> Vec<Capability> {
    vec![Capability::CapabilityNamedIam, Capability::CapabilityAutoExpand]
}

/// Returns the name of a new change set. An earlier try may have left others.
fn change_set_name() -> String {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    format!("cdkd-release-{}", now.as_millis())
}

fn status(stack: &Stack) -> &str {
    stack.stack_status().map_or("", |status| status.as_str())
}

/// Whether CloudFormation has created a stack, or has imported its resources. A proxy stack with nothing to import is only updated.
fn is_complete(stack: &Stack) -> bool {
    ["CREATE_COMPLETE", "IMPORT_COMPLETE", "UPDATE_COMPLETE"].contains(&status(stack))
}

#[cfg(test)]
mod tests {
    use aws_sdk_cloudformation::types::ResourceTargetDefinition;

    use super::*;

    #[test]
    fn only_another_value_replaces_a_resource() {
        let unknown = "{{changeSet:KNOWN_AFTER_APPLY}}";
        for (recreation, before, after, expected) in [
            (RequiresRecreation::Always, "subnet-1", "subnet-2", true),
            // The template refers to the subnet, and the import had its id.
            (RequiresRecreation::Always, "subnet-1", "subnet-1", false),
            (RequiresRecreation::Always, "subnet-1", unknown, false),
            (RequiresRecreation::Never, "a", "b", false),
        ] {
            let target = ResourceTargetDefinition::builder().requires_recreation(recreation);
            let target = target.before_value(before).after_value(after).build();
            assert_eq!(
                replaces(&ResourceChangeDetail::builder().target(target).build()),
                expected,
                "{after}"
            );
        }
    }
}
