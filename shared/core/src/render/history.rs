//! Shows properties to people: what a run has changed according to the revisions before and after it, and what a resource
//! has now. Start at [`RunRevisions::changes`].
//!
//! A revision has unevaluated templates. Parameters get their values, and other expressions are written as `${Api/Jobs.Arn}`.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::{Map, Value, json};

use super::plan::readable::split;
use crate::address::{ResourceAddress, StackPath};
use crate::json::{edit_strings, is_function_call, scalar};
use crate::name::StackName;
use crate::revision::Revision;
use crate::run::documents::history::{Removal, StoredEntry};
use crate::secrets::dynamic_reference::HEAD;
use crate::stack_plan::live::shown::HIDDEN;
use crate::stack_plan::live::typed_secrets::typed_secrets;
use crate::stack_plan::view::differences::{Difference, differences};
use crate::state::{ResourceLocation, ResourceState};
use crate::text::one_line;

/// A shorter text may be a part of a secret by chance.
const MIN_SECRET_PART: usize = 4;

/// A revision, with the construct paths of its resources.
pub struct ShownRevision {
    revision: Revision,
    pub paths: BTreeMap<ResourceAddress, String>,
}

impl From<Revision> for ShownRevision {
    fn from(revision: Revision) -> Self {
        Self { paths: revision.construct_paths(), revision }
    }
}

impl ShownRevision {
    /// Returns the properties and the removal policies of a resource.
    fn definition(&self, address: &ResourceAddress) -> Option<Value> {
        let (path, logical_id) = address.parts();
        let resource = self.revision.templates.get(&path)?["Resources"].get(logical_id.as_str())?;
        let mut definition = resource["Properties"].as_object().cloned().unwrap_or_default();
        for policy in ["DeletionPolicy", "UpdateReplacePolicy"] {
            definition.extend(resource.get(policy).map(|value| (policy.to_owned(), value.clone())));
        }
        Some(definition.iter().map(|(name, value)| (name.clone(), self.readable(&path, value))).collect())
    }

    fn readable(&self, path: &StackPath, value: &Value) -> Value {
        match value {
            Value::Array(items) => items.iter().map(|item| self.readable(path, item)).collect(),
            Value::Object(members) => {
                let members: Map<String, Value> = members
                    .iter()
                    .map(|(name, member)| (name.clone(), self.readable(path, member)))
                    .collect();
                let text =
                    is_function_call(&members).then(|| self.function_as_text(path, &members)).flatten();
                text.map_or(Value::Object(members), Value::String)
            }
            _ => value.clone(),
        }
    }

    fn function_as_text(&self, path: &StackPath, call: &Map<String, Value>) -> Option<String> {
        let (function, argument) = call.iter().next()?;
        let name_of = |id: &str| self.paths.get(&path.join(id)).map_or(id, String::as_str).to_owned();
        match function.as_str() {
            "Ref" => {
                let id = argument.as_str()?;
                Some(self.parameter(path, id).unwrap_or_else(|| format!("${{{}}}", name_of(id))))
            }
            "Fn::GetAtt" => {
                Some(format!("${{{}.{}}}", name_of(argument[0].as_str()?), argument[1].as_str()?))
            }
            "Fn::ImportValue" => Some(format!("${{import {}}}", argument.as_str()?)),
            "Fn::GetStackOutput" => {
                Some(format!("${{{}.{}}}", argument["StackName"].as_str()?, argument["OutputName"].as_str()?))
            }
            "Fn::Sub" => argument.as_str().map(str::to_owned),
            "Fn::Join" => {
                let parts: Option<Vec<String>> = argument[1].as_array()?.iter().map(scalar).collect();
                Some(parts?.join(argument[0].as_str()?))
            }
            _ => None,
        }
    }

    /// Returns the value of a parameter of the root stack. A secret has one only if it is a reference.
    fn parameter(&self, path: &StackPath, name: &str) -> Option<String> {
        let declaration =
            self.revision.templates.get(path).filter(|_| path.is_root())?["Parameters"].get(name)?;
        let value = scalar(self.revision.parameters.get(name).unwrap_or(&declaration["Default"]))?;
        let is_secret = scalar(&declaration["NoEcho"]).is_some_and(|flag| flag.eq_ignore_ascii_case("true"));
        if is_secret && !value.contains(HEAD) {
            return None;
        }
        let is_lookup = declaration["Type"].as_str().is_some_and(|kind| kind.contains("::Value<"));
        Some(if is_lookup { format!("${{ssm {value}}}") } else { value })
    }

    /// Returns the settings of the stack itself.
    fn settings(&self) -> Value {
        let Revision { tags, termination_protection, role, parameters, .. } = &self.revision;
        let parameters: Map<String, Value> = parameters
            .keys()
            .map(|name| (name.clone(), json!(self.parameter(StackPath::root(), name))))
            .collect();
        json!({ "Parameters": parameters, "Tags": tags, "TerminationProtection": termination_protection, "Role": role })
    }
}

/// What a run has done to one resource, or to the settings of its stack.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ResourceChange {
    pub operation: String,
    /// It is empty for the settings of the stack.
    pub logical_id: String,
    #[serde(rename = "type")]
    pub type_name: String,
    pub path: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub moved_from: Option<ResourceLocation>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub moved_to: Option<ResourceLocation>,
    /// It is `None` if a revision is not kept, as that of a failed run.
    pub differences: Option<Vec<Difference>>,
}

/// The revisions around the run of a history entry.
pub struct RunRevisions<'r> {
    pub before: Option<&'r ShownRevision>,
    pub after: Option<&'r ShownRevision>,
    /// What the stacks from which resources have moved were before the run.
    pub sources: BTreeMap<&'r StackName, &'r ShownRevision>,
}

impl RunRevisions<'_> {
    /// Returns the moves and the planned changes of the entry. It adds the resources that differ only in their removal policies.
    pub fn changes(&self, stored: &StoredEntry) -> Vec<ResourceChange> {
        let mut changes = Vec::new();
        for moved in &stored.entry.moves {
            let source = self.sources.get(&moved.from.stack);
            let before = source.and_then(|source| source.definition(moved.from.address()));
            let change = self.change("move", moved.to.address(), before);
            changes.push(ResourceChange { moved_from: Some(moved.from.clone()), ..change });
        }

        for (address, identity) in stored.found.iter().flatten() {
            if let Some(Removal::Moved { to, .. }) = stored.removed.get(identity.as_str()) {
                let change = self.change("move", address, None);
                changes.push(ResourceChange {
                    moved_to: Some(to.clone()),
                    differences: Some(Vec::new()),
                    ..change
                });
            }
        }

        let is_listed =
            |changes: &[ResourceChange], id: &str| changes.iter().any(|change| change.logical_id == id);
        let definition_before = |address: &ResourceAddress| self.before?.definition(address);
        for planned in &stored.entry.changes {
            let address = ResourceAddress::borrowed(&planned.logical_id);
            if is_listed(&changes, &planned.logical_id) {
                continue;
            }
            let operation = scalar(&json!(planned.operation)).unwrap_or_default();
            let mut change = self.change(&operation, address, definition_before(address));
            change.type_name.clone_from(&planned.type_name);
            changes.push(change);
        }

        let Some((before, after)) = self.before.zip(self.after) else { return changes };
        for address in stored.found.iter().flat_map(BTreeMap::keys) {
            if let Some((old, new)) = before.definition(address).zip(after.definition(address))
                && old != new
                && !is_listed(&changes, address.as_str())
            {
                changes.push(self.change("update", address, Some(old)));
            }
        }
        let settings = shown_differences("", &before.settings(), &after.settings());
        if !settings.is_empty() {
            changes.push(ResourceChange {
                operation: "update".into(),
                differences: Some(settings),
                ..Default::default()
            });
        }
        changes
    }

    fn change(&self, operation: &str, address: &ResourceAddress, before: Option<Value>) -> ResourceChange {
        let after = self.after.and_then(|after| after.definition(address));
        let sides = match operation {
            "create" | "adopt" => Some(json!({})).zip(after),
            // The old resource of a replacement is deleted while its successor stays in the template.
            "delete" | "retain" if after.is_some() => Some((json!({}), json!({}))),
            "delete" | "retain" => before.zip(Some(json!({}))),
            _ => before.zip(after),
        };
        let revisions = || self.after.into_iter().chain(self.before);
        let (path, logical_id) = address.parts();
        let type_name = revisions().find_map(|shown| {
            shown.revision.templates.get(&path)?["Resources"][logical_id.as_str()]["Type"].as_str()
        });
        let type_name = type_name.unwrap_or_default();
        ResourceChange {
            operation: operation.to_owned(),
            logical_id: address.to_string(),
            type_name: type_name.to_owned(),
            path: revisions().find_map(|revision| revision.paths.get(address).cloned()),
            differences: sides.map(|(before, after)| shown_differences(type_name, &before, &after)),
            ..ResourceChange::default()
        }
    }
}

/// Compares two sets of properties, and hides the credentials that an app has had in plain text.
fn shown_differences(type_name: &str, before: &Value, after: &Value) -> Vec<Difference> {
    let credentials = [before, after].map(|properties| typed_secrets(type_name, properties)).concat();
    let has_reference =
        |side: &Option<Value>| side.as_ref().is_some_and(|value| value.to_string().contains(HEAD));

    let mut shown: Vec<Difference> = differences(before, after).iter().flat_map(split).collect();
    for difference in &mut shown {
        // A text that has become a reference, or has been one, may be the value of that secret.
        let is_place_of_secret = has_reference(&difference.before) || has_reference(&difference.after);
        for side in difference.before.iter_mut().chain(&mut difference.after) {
            if is_place_of_secret && !side.to_string().contains(HEAD) {
                *side = HIDDEN.into();
            }
            // A difference within a document has only a part of its text.
            edit_strings(side, &mut |text| {
                let is_part =
                    |credential: &String| text.len() >= MIN_SECRET_PART && credential.contains(&*text);
                if credentials.iter().any(is_part) || credentials.contains(text) {
                    HIDDEN.clone_into(text);
                }
            });
        }
    }
    shown
}

/// Returns recorded properties without the credentials that the app has in plain text.
pub fn shown_properties(state: &ResourceState) -> Value {
    let mut shown = state.properties().clone();
    let credentials = typed_secrets(state.type_name(), &shown);
    edit_strings(&mut shown, &mut |text| {
        if credentials.contains(text) {
            HIDDEN.clone_into(text);
        }
    });
    shown
}

/// Returns a line for each value, such as `Environment.Variables.LEVEL: "debug"`.
pub fn property_lines(path: &str, value: &Value) -> Vec<String> {
    let child = |name: &str| if path.is_empty() { name.to_owned() } else { format!("{path}.{name}") };
    match value {
        Value::Object(members) if !members.is_empty() || path.is_empty() => {
            members.iter().flat_map(|(name, member)| property_lines(&child(name), member)).collect()
        }
        Value::Array(items) if items.iter().any(Value::is_object) => items
            .iter()
            .enumerate()
            .flat_map(|(index, item)| property_lines(&child(&index.to_string()), item))
            .collect(),
        _ => vec![one_line(&format!("{path}: {value}")).into_owned()],
    }
}

impl ResourceChange {
    /// Returns a line for each value that has changed, or one that says why there is none.
    pub fn lines(&self) -> Vec<String> {
        let Some(differences) = &self.differences else {
            return vec!["the templates of this run are not kept".to_owned()];
        };
        if differences.is_empty() && ["update", "replace"].contains(&self.operation.as_str()) {
            return vec![
                "its template has stayed the same, as in a revert or for a new value from elsewhere"
                    .to_owned(),
            ];
        }

        let mut lines = Vec::new();
        for Difference { path, before, after } in differences {
            let signed = |sign: char, value| {
                property_lines(path, value).into_iter().map(move |line| format!("{sign} {line}"))
            };
            match (before, after) {
                (Some(before), Some(after)) => {
                    lines.push(one_line(&format!("~ {path}: {before} → {after}")).into_owned());
                }
                (Some(before), None) => lines.extend(signed('-', before)),
                (None, after) => lines.extend(after.iter().flat_map(|after| signed('+', after))),
            }
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn revision(level: &str, password: &str, policy: &str) -> ShownRevision {
        let variables = json!({
            "LEVEL": { "Ref": "Level" }, "DB_PASSWORD": password, "KEY": password,
            "URL": { "Fn::Join": ["", [{ "Fn::GetAtt": ["Jobs", "Arn"] }, "/", level]] },
        });
        let template = json!({
            "Parameters": { "Level": { "Type": "String" } },
            "Resources": {
                "F": { "Type": "AWS::Lambda::Function", "Properties": { "Environment": { "Variables": variables } } },
                "Jobs": { "Type": "AWS::SQS::Queue", "DeletionPolicy": policy, "Metadata": { "aws:cdk:path": "Api/Jobs/Resource" } },
            },
        });
        let revision = json!({ "templates": { "": template }, "parameters": { "Level": level } });
        serde_json::from_value::<Revision>(revision).unwrap().into()
    }

    #[test]
    fn a_run_shows_its_values_and_policies_but_no_credentials() {
        let before = revision("info", "hunter2-hunter2", "Retain");
        let after = revision("debug", "{{resolve:secretsmanager:db}}", "Delete");
        let entry = json!({
            "changes": [{ "operation": "update", "logicalId": "F", "type": "AWS::Lambda::Function" }],
            "found": { "F": "1", "Jobs": "2" },
        });
        let revisions = RunRevisions { before: Some(&before), after: Some(&after), sources: BTreeMap::new() };
        let changes = revisions.changes(&serde_json::from_value(entry).unwrap());
        assert_eq!(
            changes.iter().flat_map(ResourceChange::lines).collect::<Vec<_>>(),
            [
                r#"~ Environment.Variables.LEVEL: "info" → "debug""#,
                r#"~ Environment.Variables.DB_PASSWORD: "(not shown)" → "{{resolve:secretsmanager:db}}""#,
                r#"~ Environment.Variables.KEY: "(not shown)" → "{{resolve:secretsmanager:db}}""#,
                r#"~ Environment.Variables.URL: "${Api/Jobs.Arn}/info" → "${Api/Jobs.Arn}/debug""#,
                r#"~ DeletionPolicy: "Retain" → "Delete""#,
                r#"~ Parameters.Level: "info" → "debug""#,
            ]
        );
    }
}
