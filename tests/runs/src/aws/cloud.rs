//! The resources of the account. The cloud knows who has changed each, which cdkd cannot see.

use cdkd_core::address::ResourceAddress;
use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::functions::target_of;
use super::types::{
    self, KEYED, ROLE, ROLE_POLICY, ROUTE, SUBSCRIPTION, WITH_DISTINCT_IDS, identifier_in, schema_of,
};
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

/// Returns the id that a resource has within its [scope](types::scope).
pub fn last_part(id: &str) -> &str {
    id.rsplit('|').next().unwrap_or(id)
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

    pub fn parent(&self) -> Option<String> {
        types::parent(&self.type_name, &self.properties)
    }

    /// Whether the resource with this id has a [unique name](types::unique_name).
    pub fn has_name(&self, id: &str, name: &str) -> bool {
        identifier_in(id) == name
            || self.properties["Endpoint"] == name
            || self.properties["RouteKey"] == name
    }

    pub fn tags(&self) -> BTreeMap<String, Value> {
        types::tags(&self.properties)
    }

    pub fn attribute(&self, id: &ResourceAddress, name: &str) -> Value {
        match (self.type_name.as_str(), name) {
            (QUEUE, "Arn") => json!(queue_arn(id)),
            (FUNCTION, "Arn") => json!(function_arn(id)),
            (VERSION, "Version") => json!(self.serial.to_string()),
            (PARAMETER, "Arn") => json!(format!("arn:aws:ssm:{REGION}:{ACCOUNT}:parameter/{id}")),
            (_, "QueueUrl" | "LayerVersionArn" | "FunctionArn" | "AliasArn") => json!(id),
            _ => self.properties[name].clone(),
        }
    }

    fn model(&self, id: &str) -> Value {
        let (attributes, hidden): (&[&str], _) = match self.type_name.as_str() {
            QUEUE => (&["Arn", "QueueUrl"], ""),
            PARAMETER => (&["Arn"], "Description"),
            FUNCTION => (&["Arn"], "Code"),
            VERSION => (&["FunctionArn", "Version"], CAPTURED),
            ALIAS => (&["AliasArn"], ""),
            LAYER => (&["LayerVersionArn"], "Content"),
            CUSTOM | KEYED => return json!({}),
            _ => return self.model_by_schema(id),
        };
        let mut model = self.properties.as_object().cloned().unwrap_or_default();
        model.shift_remove(hidden);
        model.extend(attributes.iter().map(|name| ((*name).to_owned(), self.attribute(&id.into(), name))));
        Value::Object(model)
    }

    fn model_by_schema(&self, id: &str) -> Value {
        let schema = schema_of(&self.type_name);
        let mut model = self.properties.clone();

        schema.strip_write_only(&mut model);
        let own_id = match types::scope(&self.type_name, &self.properties) {
            Some(_) => last_part(id),
            None => identifier_in(id),
        };
        for path in &schema.read_only {
            model[path.top()] = json!(own_id);
        }
        model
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
    /// The resource as it was just after, unless the change was a delete or was refused.
    pub left: Option<Resource>,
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
    /// An alias names the version, or the role has policies.
    InUse,
    NotUpdatable,
    /// A patch does not fit the model.
    ValidationException,
}

#[derive(Clone, Default)]
pub struct Cloud {
    /// The resources by their [ids](types::id_of).
    pub resources: BTreeMap<String, Resource>,
    /// The changes since the last check.
    pub changes: Vec<Change>,
    /// The changes that the last check has taken.
    pub checked_changes: Vec<Change>,
    /// The serials of the queues that have ever had the mark of those that a template retains.
    pub retained: BTreeSet<u64>,
    /// The serials of the resources that exist although their creates were reported as failed.
    pub left_by_failed_creates: BTreeSet<u64>,
    /// Whether somebody has given [`POWERLESS`] its permissions, and has brought the handlers back that were gone.
    pub allows_all: bool,
    /// When the last slow update of a function ends, by the serial of the function.
    pub updating_until: BTreeMap<u64, i64>,
    /// Until when a new function is pending, by its serial.
    pub pending_until: BTreeMap<u64, i64>,
    serial: u64,
}

impl Cloud {
    /// Makes a resource, and returns its id.
    pub fn create(
        &mut self,
        actor: &Actor,
        type_name: &str,
        mut properties: Value,
    ) -> Result<String, Refusal> {
        self.serial += 1;
        let serial = self.serial;
        let id = new_id(actor, type_name, &mut properties, serial);

        let function = text(&properties, "FunctionName").to_owned();
        if type_name == VERSION {
            properties[CAPTURED] = self.resources.get(&function).map_or_default(Resource::configuration);
        }

        let content = &properties["Content"];
        let parent = types::parent(type_name, &properties);
        let refusal = if self.resources.contains_key(&id)
            || type_name == SUBSCRIPTION && self.namesake(type_name, &properties).is_some()
            || type_name == VERSION && self.current_version(&function).is_some()
        {
            Some(Refusal::AlreadyExists)
        } else if parent.is_some_and(|parent| !self.resources.contains_key(&parent)) {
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

    /// Makes a resource, or overwrites the one that has its name. Returns its id.
    pub fn put(&mut self, actor: &Actor, type_name: &str, properties: Value) -> Result<String, Refusal> {
        match self.namesake(type_name, &properties) {
            Some(id) => self.update(actor, &id, |known| *known = properties).map(|()| id),
            None => self.create(actor, type_name, properties),
        }
    }

    /// Returns the id of the resource that has the name of one with these properties.
    pub fn namesake(&self, type_name: &str, properties: &Value) -> Option<String> {
        let name = types::unique_name(type_name, properties)?;
        let mut all = self.all_of(type_name);

        let found = all.find(|(id, resource)| resource.has_name(id, &name));
        found.map(|(id, _)| id.clone())
    }

    pub fn all_of(&self, type_name: &str) -> impl Iterator<Item = (&String, &Resource)> {
        self.resources.iter().filter(move |(_, resource)| resource.type_name == type_name)
    }

    /// Returns a resource as a read shows it.
    pub fn model(&self, id: &str) -> Option<Value> {
        let resource = self.resources.get(id)?;
        let mut model = resource.model(id);

        let policies = if resource.type_name == ROLE { self.policies(identifier_in(id)) } else { Vec::new() };
        if !policies.is_empty() {
            model["Policies"] = policies.into();
        }
        Some(model)
    }

    /// Returns the inline policies of a role.
    pub fn policies(&self, role: &str) -> Vec<Value> {
        let mut policies = Vec::new();
        for (_, Resource { properties, .. }) in self.all_of(ROLE_POLICY) {
            if properties["RoleName"] == role {
                policies.push(json!({
                    "PolicyName": properties["PolicyName"], "PolicyDocument": properties["PolicyDocument"],
                }));
            }
        }
        policies
    }

    /// Returns whether Lambda is still applying an update of a function.
    pub fn is_updating(&self, id: &str) -> bool {
        let until = self.resources.get(id).and_then(|resource| self.updating_until.get(&resource.serial));
        until.is_some_and(|until| runtime::now() < *until)
    }

    pub fn is_pending(&self, id: &str) -> bool {
        let until = self.resources.get(id).and_then(|resource| self.pending_until.get(&resource.serial));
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
            (ROUTE, Operation::Create | Operation::Update)
                if self.namesake(ROUTE, &resource.properties).is_some_and(|other| other != id) =>
            {
                Some(Refusal::AlreadyExists)
            }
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
        if let Ok(resource) = &mut resource {
            drop_defaults(&mut resource.properties);
        }

        account().tell(|| {
            let end = match &resource {
                Ok(resource) if resource.value().is_empty() => resource.properties.to_string(),
                Ok(resource) => resource.value().to_owned(),
                Err(why) => format!("{why:?}"),
            };
            format!("    {} as {}: {operation:?} {id}: {end}", actor.stack, actor.role)
                .replace(&queue_url(REGION, ""), "")
        });
        let result = resource.as_ref().map(|resource| resource.serial).map_err(|refusal| *refusal);
        let type_name = resource.as_ref().map_or_default(|resource| resource.type_name.clone());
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
            left: resource.clone().ok().filter(|_| operation != Operation::Delete),
            result,
        });
        let resource = resource?;
        if operation == Operation::Delete {
            self.resources.remove(id);
            self.resources.retain(|_, resource| resource.parent().is_none_or(|parent| parent != id));
            return Ok(());
        }
        if resource.properties.get("MessageRetentionPeriod").is_some() {
            self.retained.insert(resource.serial);
        }
        self.resources.insert(id.to_owned(), resource);
        Ok(())
    }
}

/// Returns the id of a new resource, and gives it a name if it needs one.
fn new_id(actor: &Actor, type_name: &str, properties: &mut Value, serial: u64) -> String {
    // The caller of Lambda chooses the id of a permission.
    let chosen = properties.as_object_mut().and_then(|fields| fields.shift_remove("StatementId"));
    if let Some(scope) = types::scope(type_name, properties) {
        let generated = format!("id-{serial:08}");
        let own_id = chosen.as_ref().and_then(Value::as_str).unwrap_or(&generated);
        return types::id_of(type_name, &format!("{scope}|{own_id}"));
    }

    if !WITH_DISTINCT_IDS.contains(&type_name) {
        let identifier = match types::unique_name(type_name, properties) {
            Some(_) if type_name == SUBSCRIPTION => format!("{}:{serial:08}", text(properties, "TopicArn")),
            Some(name) => name,
            None => format!("id-{serial:08}"),
        };
        return types::id_of(type_name, &identifier);
    }

    let naming = match type_name {
        QUEUE => "QueueName",
        PARAMETER | ALIAS | CUSTOM => "Name",
        FUNCTION | VERSION => "FunctionName",
        _ => "LayerName",
    };
    if properties[naming].is_null() {
        properties[naming] = json!(format!("generated-{serial}"));
    }

    let name = text(properties, naming);
    match type_name {
        QUEUE => queue_url(actor.region(), name),
        PARAMETER | FUNCTION | CUSTOM => name.to_owned(),
        VERSION => format!("{}:{serial}", function_arn(name)),
        ALIAS => format!("{}:{name}", function_arn(text(properties, "FunctionName"))),
        _ => format!("{LAYER_ARN}{name}:{serial}"),
    }
}

/// Services do not tell a property that has its default from one that was never set.
fn drop_defaults(properties: &mut Value) {
    let Some(properties) = properties.as_object_mut() else { return };

    properties.retain(|name, value| {
        let is_default = value.is_null() || *value == "" || name == "MaxSessionDuration" && *value == 3600;
        !is_default
    });
}
