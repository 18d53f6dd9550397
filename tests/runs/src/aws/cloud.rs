//! The resources of the account: queues, parameters, layers, functions with their versions and aliases, and custom resources. The
//! cloud knows who has changed each, which cdkd cannot see.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::functions::target_of;
use super::{ACCOUNT, REGION, SECOND_REGION, account};
use crate::runtime;

pub const QUEUE: &str = "AWS::SQS::Queue";
pub const PARAMETER: &str = "AWS::SSM::Parameter";
pub const LAYER: &str = "AWS::Lambda::LayerVersion";
pub const FUNCTION: &str = "AWS::Lambda::Function";
pub const VERSION: &str = "AWS::Lambda::Version";
pub const ALIAS: &str = "AWS::Lambda::Alias";
pub const CUSTOM: &str = "Custom::Thing";

const LAYER_ARN: &str = "arn:aws:lambda:us-east-1:123456789012:layer:";

/// The property in which a version has the configuration of its function. Cloud Control does not show it.
const CAPTURED: &str = "Captured";

/// A `VisibilityTimeout` that SQS refuses.
pub const TOO_LONG: u32 = 99_999;
/// The role that may not change anything.
pub const POWERLESS: &str = "team-powerless";

pub fn queue_url(region: &str, name: &str) -> String {
    format!("https://sqs.{region}.amazonaws.com/{ACCOUNT}/{name}")
}

fn queue_arn(url: &str) -> String {
    let region = url.split('.').nth(1).unwrap_or_default();
    format!("arn:aws:sqs:{region}:{ACCOUNT}:{}", url.rsplit('/').next().unwrap_or_default())
}

pub fn function_arn(name: &str) -> String {
    format!("arn:aws:lambda:{REGION}:{ACCOUNT}:function:{name}")
}

pub fn text<'v>(value: &'v Value, name: &str) -> &'v str {
    value[name].as_str().unwrap_or_default()
}

/// Returns the id of the queue or the layer that a value names.
pub fn named_by(value: &str) -> Option<String> {
    if let ["arn", "aws", "sqs", region, _, name] = value.split(':').collect::<Vec<_>>()[..] {
        return Some(queue_url(region, name));
    }
    (value.starts_with("https://sqs.") || value.starts_with(LAYER_ARN)).then(|| value.to_owned())
}

#[derive(Clone, Debug, PartialEq)]
pub struct Resource {
    /// This tells a resource, with its data, from a later one of the same name.
    pub serial: u64,
    pub type_name: String,
    pub properties: Value,
}

impl Resource {
    /// Returns the properties with the tags in an order that does not depend on who has written them.
    pub fn comparable_properties(&self) -> Value {
        let mut properties = self.properties.clone();
        properties["Tags"] = Value::from_iter(self.tags());
        properties
    }

    /// Returns the value that the resource was given, which may come from another one.
    pub fn value(&self) -> &str {
        match self.type_name.as_str() {
            QUEUE => text(&self.properties, "KmsMasterKeyId"),
            FUNCTION => text(&self.properties["Environment"]["Variables"], "Value"),
            _ => text(&self.properties, "Value"),
        }
    }

    /// Returns the mark that the template has given the resource.
    pub fn mark(&self) -> Option<u8> {
        let described = text(&self.properties, "Description").strip_prefix("mark ");
        described.unwrap_or(&self.properties["DelaySeconds"].to_string()).parse().ok()
    }

    /// Returns what a version has captured, or would capture of a function.
    pub fn configuration(&self) -> Value {
        let own = || json!([self.properties["Description"], self.properties["Environment"]]);
        self.properties.get(CAPTURED).cloned().unwrap_or_else(own)
    }

    pub fn tags(&self) -> BTreeMap<String, Value> {
        let tags = &self.properties["Tags"];
        let listed = tags.as_array().into_iter().flatten();
        let listed = listed.map(|tag| (text(tag, "Key").to_owned(), tag["Value"].clone()));
        listed.chain(tags.as_object().cloned().unwrap_or_default()).collect()
    }

    pub fn attribute(&self, id: &str, name: &str) -> Value {
        match (self.type_name.as_str(), name) {
            (QUEUE, "Arn") => json!(queue_arn(id)),
            (FUNCTION, "Arn") => json!(function_arn(id)),
            (VERSION, "Version") => json!(self.serial.to_string()),
            (PARAMETER, "Arn") => json!(format!("arn:aws:ssm:{REGION}:{ACCOUNT}:parameter/{id}")),
            (_, "QueueUrl" | "LayerVersionArn" | "FunctionArn" | "AliasArn") => json!(id),
            _ => self.properties[name].clone(),
        }
    }

    /// Returns the resource as Cloud Control shows it.
    pub fn model(&self, id: &str) -> Value {
        let (attributes, hidden): (&[&str], _) = match self.type_name.as_str() {
            QUEUE => (&["Arn", "QueueUrl"], ""),
            PARAMETER => (&["Arn"], "Description"),
            FUNCTION => (&["Arn"], "Code"),
            VERSION => (&["FunctionArn", "Version"], CAPTURED),
            ALIAS => (&["AliasArn"], ""),
            _ => (&["LayerVersionArn"], "Content"),
        };
        let mut model = self.properties.as_object().cloned().unwrap_or_default();
        model.shift_remove(hidden);
        model.extend(attributes.iter().map(|name| ((*name).to_owned(), self.attribute(id, name))));
        Value::Object(model)
    }
}

/// Who asks for a change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Actor {
    /// The stack of cdkd, or of CloudFormation.
    pub stack: String,
    /// The execution, unless CloudFormation or another tool acts.
    pub execution: Option<String>,
    /// Whether the function finishes the calls of an earlier run.
    pub recovers: bool,
    /// The name of the role.
    pub role: String,
    /// Whether the request goes to the second region.
    pub is_abroad: bool,
}

impl Actor {
    pub const fn region(&self) -> &'static str {
        if self.is_abroad { SECOND_REGION } else { REGION }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Create,
    Update,
    Delete,
}

/// A change that was asked for.
#[derive(Clone, Debug)]
pub struct Change {
    pub actor: Actor,
    pub operation: Operation,
    pub id: String,
    /// The type of the resource, unless the change was refused.
    pub type_name: String,
    /// The resources that have named this one at that moment, if it is a delete.
    pub users: Vec<String>,
    /// The resource as it was just before.
    pub found: Option<Resource>,
    /// The serial of the resource, or why the change was refused.
    pub result: Result<u64, Refusal>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    AccessDenied,
    AlreadyExists,
    InvalidRequest,
    NotFound,
    /// The content of a layer is not in S3.
    NoAsset,
    /// The function that handles a custom resource does not exist.
    NoHandler,
    /// An alias names the version.
    InUse,
}

#[derive(Clone, Default)]
pub struct Cloud {
    /// The resources by their physical ids.
    pub resources: BTreeMap<String, Resource>,
    /// The changes since the last check.
    pub changes: Vec<Change>,
    /// The changes that the last check has taken.
    pub checked_changes: Vec<Change>,
    /// The serials of the queues that have ever had the mark of those that a template retains.
    pub retained: BTreeSet<u64>,
    /// Whether somebody has given [`POWERLESS`] its permissions, and has brought the handlers back that were gone.
    pub allows_all: bool,
    /// When the last slow update of a function ends, by the serial of the function.
    pub updating_until: BTreeMap<u64, i64>,
    serial: u64,
}

impl Cloud {
    pub fn create(
        &mut self,
        actor: &Actor,
        type_name: &str,
        mut properties: Value,
    ) -> Result<String, Refusal> {
        self.serial += 1;
        let serial = self.serial;
        let name = match type_name {
            QUEUE => "QueueName",
            PARAMETER | ALIAS | CUSTOM => "Name",
            FUNCTION | VERSION => "FunctionName",
            _ => "LayerName",
        };
        if properties[name].is_null() {
            properties[name] = json!(format!("generated-{serial}"));
        }
        let id = match type_name {
            QUEUE => queue_url(actor.region(), text(&properties, name)),
            PARAMETER | FUNCTION | CUSTOM => text(&properties, name).to_owned(),
            VERSION => format!("{}:{serial}", function_arn(text(&properties, name))),
            ALIAS => {
                format!("{}:{}", function_arn(text(&properties, "FunctionName")), text(&properties, name))
            }
            _ => format!("{LAYER_ARN}{}:{serial}", text(&properties, name)),
        };
        let function = text(&properties, "FunctionName").to_owned();
        if type_name == VERSION {
            properties[CAPTURED] =
                self.resources.get(&function).map(Resource::configuration).unwrap_or_default();
        }
        let content = &properties["Content"];
        let refusal = if self.resources.contains_key(&id)
            || type_name == VERSION && self.current_version(&function).is_some()
        {
            Some(Refusal::AlreadyExists)
        } else if type_name == VERSION && properties[CAPTURED].is_null() {
            Some(Refusal::NotFound)
        } else if type_name == LAYER
            && account().s3.borrow().current(text(content, "S3Bucket"), text(content, "S3Key")).is_none()
        {
            Some(Refusal::NoAsset)
        } else {
            None
        };
        let resource = Resource { serial, type_name: type_name.to_owned(), properties };
        self.change(actor, Operation::Create, &id, refusal.map_or(Ok(resource), Err)).map(|()| id)
    }

    /// Returns whether Lambda is still applying an update of a function.
    pub fn is_updating(&self, id: &str) -> bool {
        let until = self.resources.get(id).and_then(|resource| self.updating_until.get(&resource.serial));
        until.is_some_and(|until| runtime::now() < *until)
    }

    pub fn versions_of(&self, function: &str) -> impl Iterator<Item = (&String, &Resource)> {
        self.resources.iter().filter(move |(_, resource)| {
            resource.type_name == VERSION && resource.properties["FunctionName"] == function
        })
    }

    /// Returns the last version of a function, unless the function has changed since.
    pub fn current_version(&self, function: &str) -> Option<&String> {
        let (id, last) = self.versions_of(function).max_by_key(|(_, resource)| resource.serial)?;
        (last.configuration() == self.resources.get(function)?.configuration()).then_some(id)
    }

    /// Returns why AWS refuses a change of a resource, if it does.
    fn objection(
        &self,
        actor: &Actor,
        operation: Operation,
        id: &str,
        resource: Option<&Resource>,
    ) -> Option<Refusal> {
        if actor.role == POWERLESS && !self.allows_all {
            return Some(Refusal::AccessDenied);
        }
        let resource = resource?;
        let mut aliases = self.resources.values().filter(|resource| resource.type_name == ALIAS);
        match (resource.type_name.as_str(), operation) {
            _ if resource.properties["VisibilityTimeout"] == TOO_LONG => Some(Refusal::InvalidRequest),
            (VERSION, Operation::Delete) if aliases.any(|alias| target_of(&alias.properties) == id) => {
                Some(Refusal::InUse)
            }
            (ALIAS, Operation::Create | Operation::Update)
                if !self.resources.contains_key(&target_of(&resource.properties)) =>
            {
                Some(Refusal::NotFound)
            }
            _ => None,
        }
    }

    pub fn update(
        &mut self,
        actor: &Actor,
        id: &str,
        change: impl FnOnce(&mut Value),
    ) -> Result<(), Refusal> {
        let mut found = self.resources.get(id).cloned().ok_or(Refusal::NotFound);
        if let Ok(resource) = &mut found {
            change(&mut resource.properties);
        }
        self.change(actor, Operation::Update, id, found)
    }

    pub fn delete(&mut self, actor: &Actor, id: &str) -> Result<(), Refusal> {
        self.change(actor, Operation::Delete, id, self.resources.get(id).cloned().ok_or(Refusal::NotFound))
    }

    fn change(
        &mut self,
        actor: &Actor,
        operation: Operation,
        id: &str,
        mut resource: Result<Resource, Refusal>,
    ) -> Result<(), Refusal> {
        if let Some(refusal) = self.objection(actor, operation, id, resource.as_ref().ok()) {
            resource = Err(refusal);
        }
        account().tell(|| {
            let end = resource
                .as_ref()
                .map_or_else(|why| format!("{why:?}"), |resource| resource.value().to_owned());
            format!("    {} as {}: {operation:?} {id}: {end}", actor.stack, actor.role)
                .replace(&queue_url(REGION, ""), "")
        });
        let result = resource.as_ref().map(|resource| resource.serial).map_err(|refusal| *refusal);
        let type_name = resource.as_ref().map(|resource| resource.type_name.clone()).unwrap_or_default();
        let is_user = |resource: &Resource| {
            operation == Operation::Delete && named_by(resource.value()).is_some_and(|named| named == id)
        };
        let users = self
            .resources
            .iter()
            .filter(|(_, resource)| is_user(resource))
            .map(|(id, _)| id.clone())
            .collect();
        self.changes.push(Change {
            actor: actor.clone(),
            operation,
            id: id.to_owned(),
            type_name,
            users,
            found: self.resources.get(id).cloned(),
            result,
        });
        let resource = resource?;
        if operation == Operation::Delete {
            self.resources.remove(id);
            // A function takes its versions and aliases along.
            self.resources.retain(|_, resource| resource.properties["FunctionName"] != id);
            return Ok(());
        }
        if resource.properties.get("MessageRetentionPeriod").is_some() {
            self.retained.insert(resource.serial);
        }
        self.resources.insert(id.to_owned(), resource);
        Ok(())
    }
}
