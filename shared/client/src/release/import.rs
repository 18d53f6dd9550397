//! Makes a CloudFormation stack import resources during a release, and undoes such an import.
//!
//! The stack is new, or is a *proxy stack*: one that cdkd keeps in CloudFormation under the stack's name to mirror its exports and imports.
//! All imported resources are retained, so undoing an import deletes none of them.

use cdkd_core::assembly::stack_policy::ALLOW_ALL;
use cdkd_core::references::proxy::{self, Proxy};
use cdkd_core::references::unadopted::UnadoptedResources;
use cdkd_core::release::{Deployed, ImportedResource};
use cdkd_core::template::for_cloudformation::{is_retained, retained};
use cdkd_http::stacks::{ChangeSetKind, StackSettings};
use serde_json::Value;

use super::change_sets::change_set_name;
use super::stack::{PAUSE, has_status_of_successful_import, is_in_review};
use super::{ReleasedStack, refused};
use crate::error::{Error, Result};

impl ReleasedStack<'_> {
    fn cannot_import(&self, why: &str) -> Error {
        refused(format!("CloudFormation cannot import {self}: {why}")).hint(
            "cdkd still manages the stack; correct that cause, and \
            run the same command again",
        )
    }

    /// Creates the change set of an import, and returns its name once it can be executed.
    pub(super) async fn prepare_import(
        &self,
        template: &Value,
        resources: &[ImportedResource],
    ) -> Result<String> {
        let change_set = change_set_name();
        // CloudFormation refuses an import without resources, so the stack is then created, or updated if it is a proxy
        // stack. `Target::with_proxy_content` has copied the *owner* of a proxy stack, the state prefix of its
        // installation, into `template`. No other template names one.
        let is_proxy_stack = proxy::owner_prefix(template).is_some();
        let kind = if !resources.is_empty() {
            ChangeSetKind::Import(resources)
        } else if is_proxy_stack {
            ChangeSetKind::Update
        } else {
            ChangeSetKind::Create
        };
        let doing = format!("import {self} into CloudFormation");

        let source = self.template_source(template).await?;
        match self.driver().create_change_set(&change_set, kind, source, &StackSettings::default()).await {
            Err(failure) if failure.denied() => return Err(Error::from_failure(failure, &doing)),
            Err(failure) => return Err(self.cannot_import(&failure.message)),
            Ok(_) => {}
        }
        self.wait_for_changes(&change_set, &doing).await?.map_err(|reason| self.cannot_import(&reason))?;
        Ok(change_set)
    }

    /// Imports existing resources under a template, and waits for the end. With no resources, the stack is simply created or updated.
    pub(super) async fn import(&self, template: &Value, resources: &[ImportedResource]) -> Result<()> {
        let change_set = self.prepare_import(template, resources).await?;
        let executed = self.driver().execute_change_set(&change_set).await;
        executed
            .map_err(|failure| Error::from_failure(failure, &format!("import {self} into CloudFormation")))?;

        loop {
            let description = self.wait_until_idle().await?;
            match description.as_ref() {
                // The execution has not begun yet.
                Some(description) if is_in_review(description) => {}
                // The status may still be that of an earlier operation, so the template is checked too.
                Some(description) if has_status_of_successful_import(description) => {
                    if self.template().await?.as_ref() == Some(template) {
                        return Ok(());
                    }
                }
                _ => return Err(self.cannot_import(&self.last_failure_reasons().await)),
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Returns what cdkd had deployed, from the metadata of the import template. Returns `None` once the stack has the app's template.
    pub(super) async fn deployed_from_import_template(&self) -> Result<Option<Deployed>> {
        Ok(self.template().await?.as_ref().and_then(Deployed::from_template))
    }

    /// Undoes an import: a proxy stack gets its proxy template back, and any other stack is deleted. All resources are retained.
    pub(super) async fn roll_back_import(&self) -> Result<()> {
        let template = match self.wait_until_idle().await? {
            Some(found) if !is_in_review(&found) => self.template().await?.unwrap_or_default(),
            _ => Value::Null,
        };
        // Only a proxy stack has an owner in its template.
        let Some(owner_prefix) = proxy::owner_prefix(&template) else { return self.delete().await };
        // There is nothing to undo if the proxy stack has imported nothing. Unlike `owner_prefix`, `is_proxy` holds only in
        // that case.
        if proxy::is_proxy(&template) {
            return Ok(());
        }

        // A completed import has left a stack policy that denies all updates.
        self.set_policy(ALLOW_ALL).await?;
        // The proxy stack keeps its exports and imports, and the resources that an adoption has left in it.
        let proxy_template = UnadoptedResources::from_template(&template)
            .add_to(Proxy::from_template(&template).template(owner_prefix));
        self.update_and_wait(&proxy_template).await?;
        if self.template().await?.is_some_and(|template| proxy::is_proxy(&template)) {
            return Ok(());
        }

        let reasons = self.last_failure_reasons().await;
        let message = format!(
            "an attempt to release {self} did not finish, so cdkd still manages the stack. No resource \
             was deleted. CloudFormation has to undo its import of the resources, but that failed: \
             {reasons}"
        );
        Err(refused(message).hint("correct that cause, and run the same command again"))
    }

    async fn update_and_wait(&self, template: &Value) -> Result<()> {
        let sent = self.driver().update_template(self.template_source(template).await?).await;
        sent.map_err(|failure| Error::from_failure(failure, &format!("update the stack {self}")))?;
        self.wait_until_idle().await.map(drop)
    }

    /// Deletes a helper stack through which cdkd created one resource, and retains that resource.
    pub(super) async fn delete_retaining_resources(&self) -> Result<()> {
        if self.wait_until_idle().await?.is_none() {
            return Ok(());
        }
        let template = self.template().await?.unwrap_or_default();
        if !is_retained(&template) {
            self.update_and_wait(&retained(&template)).await?;
            if !is_retained(&self.template().await?.unwrap_or_default()) {
                let reasons = self.last_failure_reasons().await;
                let message = format!(
                    "the release has stopped. One of your resources is in cdkd's helper stack {self}, \
                     and has to move to the released stack. It was not moved or deleted, because \
                     CloudFormation could not set its `DeletionPolicy` to `Retain`: {reasons}"
                );
                return Err(refused(message).hint("correct that cause, and run the same command again"));
            }
        }
        self.delete().await
    }
}
