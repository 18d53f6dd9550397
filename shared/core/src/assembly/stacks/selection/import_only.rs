//! Gives a stack its deployed templates and settings, with only the resources to import added, as `cdk import` does.

use serde_json::{Value, json};

use super::SelectedStack;
use crate::address::{ResourceAddress, StackPath};
use crate::assembly::description::StackDescription;
use crate::error::{Code, Error, Result};

/// The sections of a template to which a resource can refer, besides other resources.
const SECTIONS: [&str; 3] = ["Conditions", "Mappings", "Parameters"];

impl SelectedStack {
    /// Leaves out all changes of the app but the resources at `imported`. `deployed` is `None` for a new stack.
    ///
    /// # Errors
    /// Returns `InvalidInput` for a resource in a nested stack that is not deployed.
    pub fn keep_only_imports<'a>(
        &mut self,
        deployed: Option<StackDescription>,
        imported: impl Iterator<Item = &'a ResourceAddress>,
    ) -> Result<()> {
        let is_new = deployed.is_none();
        let mut description = deployed.unwrap_or_else(|| StackDescription {
            template: json!({ "Resources": {} }),
            ..StackDescription::default()
        });

        for address in imported {
            let (path, logical_id) = address.parts();
            let body = if path.is_root() {
                Some(&self.template)
            } else {
                self.nested.get(&path).map(|nested| &nested.template)
            };
            // A later check refuses an address that the app does not have.
            let of_app: Value = body.and_then(|body| serde_json::from_slice(body).ok()).unwrap_or_default();
            let Some(resource) = of_app["Resources"].get(logical_id.as_str()) else { continue };

            let template = template_at(&mut description, &path).ok_or_else(|| {
                Error::new(
                    Code::InvalidInput,
                    format!("`{address}` cannot be imported, because its nested stack is not deployed"),
                )
                .hint("deploy the app with `--adopt`, which creates the nested stack too")
            })?;
            if template["Resources"].get(logical_id.as_str()).is_none() {
                template["Resources"][logical_id.as_str()] = resource.clone();
                add_what_is_used(resource, &of_app, template);
            }
        }

        for reduced in description.into_selected(&self.key(), &self.account)? {
            self.template = reduced.template;
            self.facts = reduced.facts;
            self.nested = reduced.nested;
            if !is_new {
                self.parameters.clear();
                self.tags = reduced.tags;
                self.termination_protection = reduced.termination_protection;
                self.notification_arns = reduced.notification_arns;
                self.execution_role = reduced.execution_role;
            }
        }
        Ok(())
    }
}

fn template_at<'d>(root: &'d mut StackDescription, path: &StackPath) -> Option<&'d mut Value> {
    let mut stack = root;
    for logical_id in path.as_str().split('~').filter(|logical_id| !logical_id.is_empty()) {
        stack = stack.nested.get_mut(logical_id)?;
    }
    Some(&mut stack.template)
}

/// Copies the conditions, mappings and parameters that `user` may refer to, unless the template has them.
fn add_what_is_used(user: &Value, of_app: &Value, template: &mut Value) {
    let text = user.to_string();
    for section in SECTIONS {
        for (name, entry) in of_app[section].as_object().into_iter().flatten() {
            let is_used = text.contains(&format!("\"{name}\"")) || text.contains(&format!("${{{name}}}"));
            if is_used && template[section].get(name).is_none() {
                template[section][name] = entry.clone();
                add_what_is_used(entry, of_app, template);
            }
        }
    }
}
