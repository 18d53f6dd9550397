//! Lets CloudFormation import resources, and give them up again.

use aws_sdk_cloudformation::types::{ChangeSetType, ResourceToImport};
use cdkd_core::assembly::stack_policy::ALLOW_ALL;
use cdkd_core::references::proxy::{self, Proxy};
use cdkd_core::references::remains::Remains;
use cdkd_core::release::{Deployed, ImportedResource};
use cdkd_core::template::for_cloudformation::{in_ascii, is_retained, retained};
use cdkd_http::Failure;
use serde_json::Value;

use super::change_sets::change_set_name;
use super::stack::{PAUSE, capabilities, is_complete, status};
use super::{ReleasedStack, refused};
use crate::error::{Error, Result};

impl ReleasedStack<'_> {
    /// Gives the stack a template with resources that exist. Without resources, CloudFormation creates the stack.
    pub(super) async fn import(&self, template: &Value, resources: &[ImportedResource]) -> Result<()> {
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

    /// Returns what was deployed, if the stack has not got the template of the app yet.
    pub(super) async fn deployed(&self) -> Result<Option<Deployed>> {
        Ok(self.template().await?.as_ref().and_then(Deployed::of_template))
    }

    /// Makes a proxy stack give up the resources that it has imported, and deletes any other stack. All of them are retained.
    pub(super) async fn undo_import(&self) -> Result<()> {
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
        let of_proxy =
            Remains::from_template(&template).add_to(Proxy::from_template(&template).template(prefix));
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

    /// Deletes a single-resource stack without its resource.
    pub(super) async fn give_up(&self) -> Result<()> {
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
}
