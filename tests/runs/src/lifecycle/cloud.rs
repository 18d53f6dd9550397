//! The things that exist. The cloud knows who has made each of them, which cdkd cannot see.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use cdkd_core::schema::{self, TypeSchema};
use serde_json::{Value, json};

use super::types::{
    ALIAS, CUSTOM, FILTER, FOREIGN, GROUP, OUTSIDE, PARAMETER, ROLE, ROLE_POLICY, STREAM, SUBSCRIPTION,
    TABLE, TOPIC_PART, topic,
};
use crate::app::StackName;
use crate::aws::account;
use crate::aws::cloud::{Actor, text};

/// The type and the identifier of a thing.
pub type Key = (String, String);
pub type Objects = BTreeMap<Key, Object>;

pub fn key(type_name: &str, identifier: &str) -> Key {
    (type_name.to_owned(), identifier.to_owned())
}

pub fn schema_of(type_name: &str) -> Cow<'static, TypeSchema> {
    schema::lookup(type_name).unwrap_or_default()
}

#[derive(Clone, Debug, PartialEq)]
pub struct Object {
    /// This tells a thing, with its data, from a later one of the same name.
    pub serial: u64,
    /// The stack that has made or adopted it.
    pub owner: Option<StackName>,
    /// The stack that has left it in AWS.
    pub former_owner: Option<StackName>,
    /// The template for which it was made.
    pub origin: Rc<Value>,
    pub properties: Value,
    /// Whether a result has said that it stays in AWS.
    pub is_named: bool,
}

#[derive(Default)]
pub struct Cloud {
    pub objects: Objects,
    serial: u64,
    /// The stack whose request is being served.
    caller: Option<StackName>,
    /// The template that each stack has last begun to deploy.
    templates: BTreeMap<StackName, Rc<Value>>,
    /// The template of a run that has not come to its own requests yet.
    next_template: Option<Value>,
    /// The executions that have ended. A request of a function that has died may still be on its way.
    pub ended: BTreeSet<String>,
    /// The things when the last run came to its own requests, after those of earlier runs were finished.
    pub before: Objects,
    /// The things of nobody that become those of a stack if it changes or uses them.
    pub offered: BTreeSet<(StackName, Key)>,
    /// What the last run has deleted, without what a parent took along.
    pub deleted: Vec<(Key, Object)>,
    pub taken_along: Vec<(Key, Object)>,
    /// What a stack has done to things of others.
    pub trespasses: Vec<String>,
    /// How many calls have created, changed or deleted a thing.
    pub writes: usize,
}

/// Returns the thing inside which one with these properties lives.
pub fn parent(type_name: &str, properties: &Value) -> Option<Key> {
    match type_name {
        ROLE_POLICY => Some(key(ROLE, text(properties, "RoleName"))),
        FILTER | STREAM => Some(key(GROUP, text(properties, "LogGroupName"))),
        _ => None,
    }
}

/// Returns what no two things of a type can share, if the properties have it.
pub fn unique_name(type_name: &str, properties: &Value) -> Option<String> {
    match type_name {
        SUBSCRIPTION => Some(text(properties, "Endpoint").to_owned()),
        _ => schema::identifier(&schema_of(type_name), properties),
    }
}

/// Returns the tags of a model, whether it has them as a list or as an object.
pub fn tags(properties: &Value) -> BTreeMap<String, Value> {
    let listed = properties["Tags"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|tag| (text(tag, "Key").to_owned(), tag["Value"].clone()));
    listed.chain(properties["Tags"].as_object().cloned().unwrap_or_default()).collect()
}

pub fn set_tags(type_name: &str, properties: &mut Value, tags: BTreeMap<String, Value>) {
    properties["Tags"] = match type_name {
        PARAMETER => json!(tags),
        _ => tags.into_iter().map(|(key, value)| json!({ "Key": key, "Value": value })).collect(),
    };
}

impl Cloud {
    /// Returns a cloud with the things of other people.
    pub fn new() -> Self {
        let mut cloud = Self::default();
        let document = json!({ "Id": FOREIGN });
        for name in OUTSIDE.into_iter().chain([FOREIGN]) {
            cloud.create(
                ROLE,
                json!({ "RoleName": name, "Path": "f0", "AssumeRolePolicyDocument": document }),
            );
            cloud.create(GROUP, json!({ "LogGroupName": name }));
        }
        for (type_name, properties) in [
            (
                TABLE,
                json!({ "TableName": FOREIGN, "KeySchema": [{ "AttributeName": "f0" }], "TableClass": "s0" }),
            ),
            (
                ROLE_POLICY,
                json!({ "PolicyName": FOREIGN, "RoleName": OUTSIDE[0], "PolicyDocument": document }),
            ),
            (ALIAS, json!({ "AliasName": FOREIGN, "TargetKeyId": "s0" })),
            (SUBSCRIPTION, json!({ "TopicArn": topic(OUTSIDE[0]), "Protocol": "sqs", "Endpoint": FOREIGN })),
            (TOPIC_PART, json!({ "TopicArn": topic(FOREIGN), "PolicyDocument": document })),
            (FILTER, json!({ "FilterName": FOREIGN, "LogGroupName": OUTSIDE[0] })),
            (STREAM, json!({ "LogStreamName": FOREIGN, "LogGroupName": OUTSIDE[0] })),
            (PARAMETER, json!({ "Name": FOREIGN })),
        ] {
            cloud.create(type_name, properties);
        }
        cloud
    }

    /// Returns the thing that has the name of one with these properties.
    pub fn namesake(&self, type_name: &str, properties: &Value) -> Option<Key> {
        let name = unique_name(type_name, properties)?;
        let is_it = |(key, object): &(&Key, &Object)| {
            key.0 == type_name && (key.1 == name || object.properties["Endpoint"] == name)
        };
        self.objects.iter().find(is_it).map(|(key, _)| key.clone())
    }

    /// Notes that a run starts.
    pub fn expect_run(&mut self, template: Value) {
        self.next_template = Some(template);
    }

    /// Notes that the run of a stack has finished the calls of earlier ones.
    pub fn begin_run(&mut self, stack: StackName) {
        let Some(template) = self.next_template.take() else { return };
        self.templates.insert(stack, Rc::new(template));
        self.before = self.objects.clone();
        self.deleted.clear();
        self.taken_along.clear();
    }

    /// Notes whose request is served next.
    pub fn admit(&mut self, actor: &Actor) {
        self.caller = actor.stack.parse().ok();
        if let Some(stack) = self.caller
            && !actor.recovers
            && actor.execution.as_ref().is_none_or(|execution| !self.ended.contains(execution))
        {
            self.begin_run(stack);
        }
    }

    /// Gives a thing to a stack if it is on offer.
    pub fn take_offer(&mut self, stack: Option<StackName>, key: &Key) {
        if stack.is_some_and(|stack| self.offered.contains(&(stack, key.clone())))
            && let Some(object) = self.objects.get_mut(key)
        {
            object.owner = object.owner.or(stack);
        }
    }

    pub fn lacks_parent(&self, type_name: &str, properties: &Value) -> bool {
        parent(type_name, properties).is_some_and(|parent| !self.objects.contains_key(&parent))
    }

    /// Makes a thing, or overwrites the one that has its name. Returns its identifier.
    pub fn create(&mut self, type_name: &str, properties: Value) -> String {
        let key = self.namesake(type_name, &properties).unwrap_or_else(|| {
            self.serial += 1;
            let identifier = match type_name {
                SUBSCRIPTION => format!("{}:{:08}", text(&properties, "TopicArn"), self.serial),
                _ => unique_name(type_name, &properties).unwrap_or_else(|| format!("id-{:08}", self.serial)),
            };
            let owner = self.caller;
            let origin = owner.and_then(|stack| self.templates.get(&stack)).cloned().unwrap_or_default();
            let object = Object {
                serial: self.serial,
                owner,
                former_owner: None,
                origin,
                properties: json!({}),
                is_named: false,
            };
            self.objects.insert(key(type_name, &identifier), object);
            key(type_name, &identifier)
        });
        self.change(&key, |known| *known = properties);
        key.1
    }

    /// Changes a thing. Returns `None` if it does not exist.
    pub fn change(&mut self, key: &Key, change: impl FnOnce(&mut Value)) -> Option<()> {
        self.take_offer(self.caller, key);
        self.writes += 1;
        let object = self.objects.get_mut(key)?;
        if object.owner != self.caller {
            self.trespasses.push(format!("{key:?} was changed"));
        }
        change(&mut object.properties);
        let is_default = |name: &str, value: &Value| {
            value.is_null() || *value == "" || name == "MaxSessionDuration" && *value == 3600
        };
        object.properties.as_object_mut()?.retain(|name, value| !is_default(name, value));
        account().tell(|| format!("    {} {} has {}", key.0, key.1, object.properties));
        Some(())
    }

    /// Deletes a thing with its children. Returns `None` if it does not exist.
    pub fn delete(&mut self, key: &Key) -> Option<()> {
        self.take_offer(self.caller, key);
        self.writes += 1;
        let object = self.objects.remove(key)?;
        account().tell(|| format!("    {} {} is deleted", key.0, key.1));
        // A role can be deleted only after its policies, also those that were retained.
        let holder = parent(&key.0, &object.properties).and_then(|parent| self.objects.get(&parent));
        let goes_with_parent = object.is_named && holder.is_some_and(|holder| holder.owner == self.caller);
        if object.owner != self.caller && !goes_with_parent {
            self.trespasses.push(format!("{key:?} was deleted"));
        }
        self.taken_along.extend(
            self.objects
                .extract_if(.., |child, object| parent(&child.0, &object.properties).as_ref() == Some(key)),
        );
        self.deleted.push((key.clone(), object));
        Some(())
    }

    /// Returns the inline policies of a role.
    pub fn policies(&self, role: &str) -> Vec<Value> {
        let own = self
            .objects
            .iter()
            .filter(|(key, object)| key.0 == ROLE_POLICY && object.properties["RoleName"] == role);
        own.map(|(_, object)| json!({ "PolicyName": object.properties["PolicyName"], "PolicyDocument": object.properties["PolicyDocument"] })).collect()
    }

    /// Returns a thing as a read shows it.
    pub fn model(&self, key: &Key) -> Option<Value> {
        let mut model = self.objects.get(key)?.properties.clone();
        let schema = schema_of(&key.0);
        schema.strip_write_only(&mut model);
        for path in &schema.read_only {
            model[path.top()] = json!(key.1);
        }
        if key.0 == ROLE && !self.policies(&key.1).is_empty() {
            model["Policies"] = self.policies(&key.1).into();
        }
        Some(if key.0 == CUSTOM { json!({}) } else { model })
    }

    /// Lets another tool tag everything that can have tags.
    pub fn tag_all(&mut self) {
        for ((type_name, _), object) in self
            .objects
            .iter_mut()
            .filter(|(key, _)| [TABLE, ROLE, GROUP, PARAMETER].contains(&key.0.as_str()))
        {
            let mut all = tags(&object.properties);
            all.insert("backup".to_owned(), json!("daily"));
            set_tags(type_name, &mut object.properties, all);
        }
    }
}
