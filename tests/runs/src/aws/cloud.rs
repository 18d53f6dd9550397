//! The resources of the account: queues, parameters and layers. The cloud knows who has changed each, which cdkd cannot see.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::{ACCOUNT, REGION, account};

pub const QUEUE: &str = "AWS::SQS::Queue";
pub const PARAMETER: &str = "AWS::SSM::Parameter";
pub const LAYER: &str = "AWS::Lambda::LayerVersion";

const QUEUE_URL: &str = "https://sqs.us-east-1.amazonaws.com/123456789012/";
const QUEUE_ARN: &str = "arn:aws:sqs:us-east-1:123456789012:";
const LAYER_ARN: &str = "arn:aws:lambda:us-east-1:123456789012:layer:";

/// A `VisibilityTimeout` that SQS refuses.
pub const TOO_LONG: u32 = 99_999;
/// The role that may not change anything.
pub const POWERLESS: &str = "team-powerless";

pub fn queue_url(name: &str) -> String {
    format!("{QUEUE_URL}{name}")
}

pub fn text<'v>(value: &'v Value, name: &str) -> &'v str {
    value[name].as_str().unwrap_or_default()
}

/// Returns the id of the queue or the layer that a value names.
pub fn named_by(value: &str) -> Option<String> {
    let is_id = value.starts_with(QUEUE_URL) || value.starts_with(LAYER_ARN);
    value.strip_prefix(QUEUE_ARN).map(queue_url).or_else(|| is_id.then(|| value.to_owned()))
}

#[derive(Clone, Debug, PartialEq)]
pub struct Resource {
    /// This tells a resource, with its data, from a later one of the same name.
    pub serial: u64,
    pub type_name: String,
    pub properties: Value,
}

impl Resource {
    /// Returns the value that the resource was given, which may come from another one.
    pub fn value(&self) -> &str {
        text(&self.properties, if self.type_name == QUEUE { "KmsMasterKeyId" } else { "Value" })
    }

    pub fn tags(&self) -> BTreeMap<String, Value> {
        let tags = &self.properties["Tags"];
        let listed = tags.as_array().into_iter().flatten();
        let listed = listed.map(|tag| (text(tag, "Key").to_owned(), tag["Value"].clone()));
        listed.chain(tags.as_object().cloned().unwrap_or_default()).collect()
    }

    pub fn attribute(&self, id: &str, name: &str) -> Value {
        match (self.type_name.as_str(), name) {
            (QUEUE, "Arn") => json!(id.replace(QUEUE_URL, QUEUE_ARN)),
            (PARAMETER, "Arn") => json!(format!("arn:aws:ssm:{REGION}:{ACCOUNT}:parameter/{id}")),
            (_, "QueueUrl" | "LayerVersionArn") => json!(id),
            _ => self.properties[name].clone(),
        }
    }

    /// Returns the resource as Cloud Control shows it.
    pub fn model(&self, id: &str) -> Value {
        let (attributes, hidden): (&[&str], _) = match self.type_name.as_str() {
            QUEUE => (&["Arn", "QueueUrl"], ""),
            PARAMETER => (&["Arn"], "Description"),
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
}

#[derive(Clone, Default)]
pub struct Cloud {
    /// The resources by their physical ids.
    pub resources: BTreeMap<String, Resource>,
    /// The changes since the last check.
    pub changes: Vec<Change>,
    /// The serials of the queues that have ever had the mark of those that a template retains.
    pub retained: BTreeSet<u64>,
    /// Whether somebody has given [`POWERLESS`] its permissions.
    pub allows_all: bool,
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
            PARAMETER => "Name",
            _ => "LayerName",
        };
        if properties[name].is_null() {
            properties[name] = json!(format!("generated-{serial}"));
        }
        let id = match type_name {
            QUEUE => queue_url(text(&properties, name)),
            PARAMETER => text(&properties, name).to_owned(),
            _ => format!("{LAYER_ARN}{}:{serial}", text(&properties, name)),
        };
        let content = &properties["Content"];
        let refusal = if self.resources.contains_key(&id) {
            Some(Refusal::AlreadyExists)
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
        if actor.role == POWERLESS && !self.allows_all {
            resource = Err(Refusal::AccessDenied);
        } else if resource.as_ref().is_ok_and(|it| it.properties["VisibilityTimeout"] == TOO_LONG) {
            resource = Err(Refusal::InvalidRequest);
        }
        account().tell(|| {
            let end = resource.as_ref().map_or_else(|why| format!("{why:?}"), |it| it.value().to_owned());
            format!("    {} as {}: {operation:?} {id}: {end}", actor.stack, actor.role).replace(QUEUE_URL, "")
        });
        let result = resource.as_ref().map(|it| it.serial).map_err(|refusal| *refusal);
        self.changes.push(Change { actor: actor.clone(), operation, id: id.to_owned(), result });
        let resource = resource?;
        if operation == Operation::Delete {
            self.resources.remove(id);
            return Ok(());
        }
        if resource.properties.get("MessageRetentionPeriod").is_some() {
            self.retained.insert(resource.serial);
        }
        self.resources.insert(id.to_owned(), resource);
        Ok(())
    }
}
