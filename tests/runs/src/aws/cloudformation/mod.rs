//! The stacks of CloudFormation: they create and import resources, export values, and refuse to change an export in use.

pub mod api;
pub mod macros;
pub mod single;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};

use super::cloud::{Actor, LAYER, PARAMETER, QUEUE, text};
use super::{ACCOUNT, LEAKED, REGION, SECRET, account, revealed_in};
use crate::runtime;

pub const NESTED: &str = "AWS::CloudFormation::Stack";

/// A resource of a stack.
#[derive(Clone, Debug, PartialEq)]
pub struct Member {
    pub type_name: String,
    pub id: String,
    /// The properties as the template has set them last.
    properties: Value,
    is_retained: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Output {
    pub value: String,
    pub export: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Stack {
    pub id: String,
    pub template: Value,
    pub parameters: Map<String, Value>,
    pub members: BTreeMap<String, Member>,
    pub outputs: BTreeMap<String, Output>,
    /// The values that it has imported, by their names.
    pub imports: BTreeMap<String, String>,
    pub tags: Map<String, Value>,
    pub role: Option<String>,
    pub is_protected: bool,
    status: String,
    /// Why the last operation has failed.
    reason: String,
    policy: Option<String>,
    updated: i64,
    /// Until when the last operation counts as under way.
    busy_until: i64,
}

impl Stack {
    /// Whether its policy forbids updates.
    pub fn is_frozen(&self) -> bool {
        self.policy.as_ref().is_some_and(|policy| policy.contains("Deny"))
    }
}

/// What a stack is to become.
#[derive(Clone, Debug, Default)]
pub struct Request {
    pub name: String,
    pub template: Value,
    pub parameters: Map<String, Value>,
    /// The tags, unless they stay.
    pub tags: Option<Map<String, Value>>,
    /// The physical ids of the resources to import, by their logical ids.
    pub imported: BTreeMap<String, String>,
}

#[derive(Clone, Default)]
pub struct Stacks {
    pub by_name: BTreeMap<String, Stack>,
    change_sets: BTreeMap<String, Request>,
    /// The processed templates of the empty stacks in which macros have run.
    expansions: BTreeMap<String, Value>,
    serial: u64,
}

/// Returns the name of a stack from its name or its id.
pub fn name_of(stack: &str) -> &str {
    stack.split('/').nth(1).unwrap_or(stack)
}

fn fields(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

/// Reads the template at the URL of an object.
fn template_at(url: &str) -> Result<Value, String> {
    let (bucket, key) = url.splitn(4, '/').last().and_then(|path| path.split_once('/')).unwrap_or_default();
    let body = account().s3.borrow().current(bucket, key).map(|object| object.body.clone());
    body.and_then(|body| serde_json::from_slice(&body).ok())
        .ok_or_else(|| format!("there is no template at {url}"))
}

impl Stacks {
    /// Returns all exports, each with the name of its stack and its value.
    pub fn exports(&self) -> impl Iterator<Item = (&str, &str, &str)> {
        self.by_name.iter().flat_map(|(stack, other)| {
            other.outputs.values().filter_map(move |output| {
                Some((output.export.as_deref()?, stack.as_str(), output.value.as_str()))
            })
        })
    }

    pub fn importers(&self, export: &str) -> Vec<&str> {
        let importers = self.by_name.iter().filter(|(_, stack)| stack.imports.contains_key(export));
        importers.map(|(name, _)| name.as_str()).collect()
    }

    /// Returns the physical ids of the resources of a stack and its nested stacks, by their paths.
    pub fn resources(&self, name: &str) -> BTreeMap<String, String> {
        let mut found = BTreeMap::new();
        for (logical_id, member) in self.by_name.get(name).into_iter().flat_map(|stack| &stack.members) {
            if member.type_name == NESTED {
                let inner = self.resources(name_of(&member.id)).into_iter();
                found.extend(inner.map(|(inner, id)| (format!("{logical_id}~{inner}"), id)));
            } else {
                found.insert(logical_id.clone(), member.id.clone());
            }
        }
        found
    }

    fn begin(&mut self, name: &str) -> &mut Stack {
        self.serial += 1;
        let id = format!("arn:aws:cloudformation:{REGION}:{ACCOUNT}:stack/{name}/{:08}", self.serial);
        let new = || Stack { id, status: "REVIEW_IN_PROGRESS".to_owned(), ..Stack::default() };
        self.by_name.entry(name.to_owned()).or_insert_with(new)
    }

    /// Creates or updates a stack, or imports resources into it. Returns whether that has succeeded, and rolls it back otherwise.
    pub fn deploy(&mut self, request: &Request) -> bool {
        let is_new = self.begin(&request.name).template.is_null();
        let done = self.atomically(|stacks| stacks.apply(request, &request.name));
        account().tell(|| format!("    CloudFormation deploys {}: {done:?}", request.name));
        let stack = self.begin(&request.name);
        let status = match (&done, request.imported.is_empty(), is_new) {
            (Ok(()), false, _) => "IMPORT_COMPLETE",
            (Ok(()), true, true) => "CREATE_COMPLETE",
            (Ok(()), true, false) => "UPDATE_COMPLETE",
            (Err(_), false, _) => "IMPORT_ROLLBACK_COMPLETE",
            (Err(_), true, true) => "ROLLBACK_COMPLETE",
            (Err(_), true, false) => "UPDATE_ROLLBACK_COMPLETE",
        };
        if is_new {
            stack.template.clone_from(&request.template);
        }
        status.clone_into(&mut stack.status);
        stack.reason = done.clone().err().unwrap_or_default();
        done.is_ok()
    }

    /// Deletes a stack, unless others import from it.
    pub fn delete(&mut self, name: &str) {
        let done = self.atomically(|stacks| {
            stacks.remove(name, name);
            Ok(())
        });
        account().tell(|| format!("    CloudFormation deletes {name}: {done:?}"));
    }

    /// Makes a change, and rolls it back if it fails or touches an export in use.
    fn atomically(&mut self, change: impl FnOnce(&mut Self) -> Result<(), String>) -> Result<(), String> {
        let before = (self.clone(), account().cloud.borrow().clone());
        let done = change(self).and_then(|()| {
            let mut exports = BTreeMap::new();
            if let Some((name, ..)) =
                self.exports().find(|(name, _, value)| exports.insert(*name, *value).is_some())
            {
                return Err(format!("Export with name {name} is already exported"));
            }
            let mut imports = self.by_name.values().flat_map(|stack| &stack.imports);
            let lost = imports.find(|(name, value)| exports.get(name.as_str()) != Some(&value.as_str()));
            lost.map_or(Ok(()), |(name, _)| {
                Err(format!("Cannot update or delete export {name} as it is in use"))
            })
        });
        if done.is_err() {
            (*self, *account().cloud.borrow_mut()) = before;
        }
        done
    }

    /// Removes a stack with the resources that it does not retain. `root` is the stack in which it is nested, or itself.
    pub fn remove(&mut self, name: &str, root: &str) {
        for member in self.by_name.remove(name).unwrap_or_default().members.values() {
            self.remove_member(member, root);
        }
    }

    fn remove_member(&mut self, member: &Member, root: &str) {
        match member.type_name.as_str() {
            _ if member.is_retained => {}
            NESTED => self.remove(name_of(&member.id), root),
            QUEUE | PARAMETER | LAYER => drop(account().cloud.borrow_mut().delete(&actor(root), &member.id)),
            _ => {}
        }
    }

    fn apply(&mut self, request: &Request, root: &str) -> Result<(), String> {
        let Request { name, template, .. } = request;
        let sent = json!([template, request.parameters]).to_string();
        account()
            .look_for(&[SECRET, LEAKED], sent.as_bytes(), || format!("the stack {name} of CloudFormation"));
        // The message is that of CloudFormation (<https://github.com/getmoto/moto/pull/10235>).
        if fields(&template["Resources"]).next().is_none() {
            return Err("Template format error: At least one Resources member must be defined.".to_owned());
        }

        let before = self.begin(name).clone();
        let defaults = fields(&template["Parameters"])
            .map(|(name, parameter)| (name.clone(), parameter["Default"].clone()));
        let mut stack = Stack {
            template: template.clone(),
            parameters: defaults.chain(request.parameters.clone()).collect(),
            members: BTreeMap::new(),
            outputs: BTreeMap::new(),
            imports: BTreeMap::new(),
            tags: request.tags.clone().unwrap_or_else(|| before.tags.clone()),
            updated: runtime::now(),
            ..before.clone()
        };
        let mut waiting: Vec<_> = fields(&template["Resources"]).collect();
        while !waiting.is_empty() {
            let is_ready =
                |(_, resource): &(_, &Value)| self.evaluate(&mut stack, &resource["Properties"]).is_ok();
            let (logical_id, resource) = waiting.remove(waiting.iter().position(is_ready).unwrap_or(0));
            let mut member = Member {
                type_name: text(resource, "Type").to_owned(),
                id: request.imported.get(logical_id).cloned().unwrap_or_default(),
                properties: self.evaluate(&mut stack, &resource["Properties"])?,
                is_retained: resource["DeletionPolicy"] == "Retain",
            };
            if member.id.is_empty() {
                member.id =
                    self.provision(&member, before.members.get(logical_id), &stack, logical_id, root)?;
            } else if member.type_name != NESTED
                && !account().cloud.borrow().resources.contains_key(&member.id)
            {
                return Err(format!("{} does not exist", member.id));
            }
            stack.members.insert(logical_id.clone(), member);
        }
        for (key, output) in fields(&template["Outputs"]) {
            let value = self.evaluate(&mut stack, &output["Value"])?.as_str().unwrap_or_default().to_owned();
            let export = output["Export"]["Name"].as_str().map(str::to_owned);
            stack.outputs.insert(key.clone(), Output { value, export });
        }
        let kept: BTreeSet<&String> = stack.members.values().map(|member| &member.id).collect();
        for member in before.members.values().filter(|member| !kept.contains(&member.id)) {
            self.remove_member(member, root);
        }
        self.by_name.insert(name.clone(), stack);
        Ok(())
    }

    /// Creates, updates or replaces a resource, and returns its physical id.
    fn provision(
        &mut self,
        member: &Member,
        before: Option<&Member>,
        stack: &Stack,
        logical_id: &str,
        root: &str,
    ) -> Result<String, String> {
        let Member { type_name, properties, .. } = member;
        if type_name == NESTED {
            let name = before
                .map_or_else(|| format!("{root}-{logical_id}"), |member| name_of(&member.id).to_owned());
            let template = template_at(text(properties, "TemplateURL"))?;
            let parameters = properties["Parameters"].as_object().cloned().unwrap_or_default();
            let tags = Some(stack.tags.clone());
            self.apply(
                &Request { name: name.clone(), template, parameters, tags, ..Request::default() },
                root,
            )?;
            let nested = self.begin(&name);
            "UPDATE_COMPLETE".clone_into(&mut nested.status);
            return Ok(nested.id.clone());
        }
        if ![QUEUE, PARAMETER, LAYER].contains(&type_name.as_str()) {
            return Ok(format!("{root}-{logical_id}"));
        }
        let mut live = revealed_in(properties);
        if type_name != LAYER && !stack.tags.is_empty() {
            let list = stack.tags.iter().map(|(key, value)| json!({ "Key": key, "Value": value }));
            live["Tags"] = if type_name == QUEUE { list.collect() } else { json!(stack.tags) };
        }
        let account = account();
        let mut cloud = account.cloud.borrow_mut();
        // A name that the template no longer has stays.
        let stays = |before: &&Member| {
            let is_same =
                |name: &&str| properties.get(name).is_none_or(|value| *value == before.properties[name]);
            ["QueueName", "Name", "Content"].iter().all(is_same)
        };
        let done = match before.filter(stays) {
            Some(before) if before.properties == *properties || type_name == LAYER => Ok(before.id.clone()),
            Some(before) => {
                let update =
                    |known: &mut Value| fields(&live).for_each(|(name, value)| known[name] = value.clone());
                cloud.update(&actor(root), &before.id, update).map(|()| before.id.clone())
            }
            None => cloud.create(&actor(root), type_name, live),
        };
        done.map_err(|refusal| format!("{logical_id}: {refusal:?}"))
    }

    fn evaluate(&self, stack: &mut Stack, value: &Value) -> Result<Value, String> {
        let unresolved = || format!("Unresolved: {value}");
        if let Some(name) = value["Ref"].as_str() {
            let pseudo = [("AWS::Region", REGION), ("AWS::URLSuffix", "amazonaws.com")];
            let pseudo =
                pseudo.into_iter().find(|parameter| parameter.0 == name).map(|parameter| json!(parameter.1));
            let member = stack.members.get(name).map(|member| json!(member.id));
            return member.or(pseudo).or_else(|| stack.parameters.get(name).cloned()).ok_or_else(unresolved);
        }
        if let Some([id, attribute]) = value["Fn::GetAtt"].as_array().map(Vec::as_slice) {
            let member = stack.members.get(id.as_str().unwrap_or_default()).ok_or_else(unresolved)?;
            let attribute = attribute.as_str().unwrap_or_default();
            let found = match attribute.strip_prefix("Outputs.") {
                Some(key) => self
                    .by_name
                    .get(name_of(&member.id))
                    .and_then(|stack| Some(json!(stack.outputs.get(key)?.value))),
                None => account()
                    .cloud
                    .borrow()
                    .resources
                    .get(&member.id)
                    .map(|resource| resource.attribute(&member.id.as_str().into(), attribute)),
            };
            return found.ok_or_else(unresolved);
        }
        if let Some(name) = value["Fn::ImportValue"].as_str() {
            let (.., found) = self
                .exports()
                .find(|export| export.0 == name)
                .ok_or(format!("No export named {name} found"))?;
            stack.imports.insert(name.to_owned(), found.to_owned());
            return Ok(json!(found));
        }
        if let Some([separator, parts]) = value["Fn::Join"].as_array().map(Vec::as_slice) {
            let parts = self.evaluate(stack, parts)?;
            let parts: Vec<&str> = parts.as_array().into_iter().flatten().filter_map(Value::as_str).collect();
            return Ok(json!(parts.join(separator.as_str().unwrap_or_default())));
        }
        match value {
            Value::Array(items) => items.iter().map(|item| self.evaluate(stack, item)).collect(),
            Value::Object(all) => {
                all.iter().map(|(name, value)| Ok((name.clone(), self.evaluate(stack, value)?))).collect()
            }
            other => Ok(other.clone()),
        }
    }
}

fn actor(stack: &str) -> Actor {
    Actor { stack: stack.to_owned(), role: "CloudFormation".to_owned(), ..Actor::default() }
}
