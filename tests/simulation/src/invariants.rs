//! Checks a run against the cloud. It uses the template, the plan and the result, as users can, and never the record.

use std::collections::BTreeSet;

use cdkd_core::plan::{Operation, Step};
use cdkd_core::run::steps::apply::Work;
use cdkd_core::{Code, Error};
use indexmap::IndexMap;
use serde_json::{Value, json};

use crate::app::{
    ALIAS, CUSTOM, FILTER, GROUP, INVALID, POLICY, ROLE, ROLE_POLICY, SUBSCRIPTION, TABLE, TOPIC_PART,
    TOPIC_POLICY,
};
use crate::cloud::{Cloud, Key, Object, key, parent, schema_of, tags, text, unique_name};
use crate::deploy::Played;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Invariant {
    Ownership,
    SuccessMeansTemplate,
    RolledBackMeansAsBefore,
    PlanIsUpperBound,
    /// A run without faults succeeds, also after one that has failed, unless CloudFormation would refuse it too.
    Deployable,
}

pub struct Violation(pub Invariant, pub String);

type Checked = Result<(), String>;

/// The types whose things have no data, and can be written by several resources.
const SETTINGS: [&str; 4] = [ROLE_POLICY, ALIAS, SUBSCRIPTION, TOPIC_PART];

fn ensure(holds: bool, why: impl FnOnce() -> String) -> Checked {
    if holds { Ok(()) } else { Err(why()) }
}

/// Checks all invariants. If the stack `was_torn`, an earlier run has left it between two templates.
pub fn check(cloud: &mut Cloud, played: &Played<'_>, was_torn: bool) -> Result<(), Violation> {
    let of = |invariant: Invariant| move |why: String| Violation(invariant, why);
    note_named(cloud, played);
    ownership(cloud, played).map_err(of(Invariant::Ownership))?;
    upper_bound(cloud, played).map_err(of(Invariant::PlanIsUpperBound))?;
    if let Some(error) = &played.error {
        deployable(cloud, played, error).map_err(of(Invariant::Deployable))?;
    }
    match played.outcome {
        "deployed" | "destroyed" => as_template(cloud, played).map_err(of(Invariant::SuccessMeansTemplate)),
        "rolledBack" => as_before(cloud, played, was_torn).map_err(of(Invariant::RolledBackMeansAsBefore)),
        _ => Ok(()),
    }
}

/// Returns the resources whose condition is true.
pub fn resources(template: &Value) -> impl Iterator<Item = (&String, &Value)> {
    template["Resources"].as_object().into_iter().flatten().filter(|(_, it)| it.get("Condition").is_none())
}

/// Returns the resources that the run takes over: things of nobody that are as the template says.
pub fn adoptable(cloud: &Cloud, played: &Played<'_>) -> IndexMap<String, String> {
    let mut taken = BTreeSet::new();
    let found = resources(&played.template).filter(|_| played.run.adopts).filter_map(|(id, resource)| {
        let (type_name, properties) = (text(resource, "Type"), &resource["Properties"]);
        let key = cloud
            .namesake(type_name, properties)
            .filter(|_| [TABLE, ALIAS, ROLE_POLICY].contains(&type_name))?;
        let is_free =
            cloud.objects[&key].owner.is_none() && is_as(type_name, &cloud.objects[&key], properties);
        (is_free && taken.insert(key.clone())).then(|| (id.clone(), key.1))
    });
    found.collect()
}

/// Gives the stack what its user has told it to adopt. It stays in AWS if the run does not get that far.
pub fn adopt(cloud: &mut Cloud, played: &Played<'_>) {
    for step in played.plan.steps().filter(|step| step.operation == Operation::Adopt) {
        if let Some(object) =
            cloud.objects.get_mut(&key(&step.type_name, step.identifier.as_deref().unwrap_or_default()))
        {
            (object.owner, object.is_named) = (Some(played.run.stack), true);
        }
    }
}

/// Whether a physical id in a plan or a result names a thing, or the resource to which the thing belongs.
fn names(type_name: &str, physical_id: Option<&str>, (kind, identifier): &Key) -> bool {
    physical_id.is_some_and(|id| match (type_name, kind.as_str()) {
        (TOPIC_POLICY, TOPIC_PART) => true,
        (POLICY | ROLE, ROLE_POLICY) => identifier.split('|').any(|part| part == id),
        _ => type_name == kind && identifier == id,
    })
}

/// Returns the type of the resource that a step finds.
fn old_type(step: &Step) -> &str {
    step.before.as_ref().map_or("", cdkd_core::state::ResourceState::resource_type)
}

/// Whether the resource state that a plan shows for a step has a thing, also as a part.
fn is_about(step: &Step, key: &Key) -> bool {
    names(old_type(step), step.identifier.as_deref(), key)
        || step.before.as_ref().is_some_and(|state| state.cloud_control_resources().contains(key))
}

fn note_named(cloud: &mut Cloud, played: &Played<'_>) {
    for (key, object) in cloud.objects.iter_mut().filter(|(_, it)| it.owner == Some(played.run.stack)) {
        let is_told = played.steps.iter().any(|step| {
            step.operation == Work::Retain
                && names(step.type_name.as_deref().unwrap_or_default(), step.physical_id.as_deref(), key)
                || step.warning.as_ref().is_some_and(|warning| {
                    [Some(key.clone()), parent(&key.0, &object.properties)]
                        .iter()
                        .flatten()
                        .any(|it| warning.contains(&format!("{} `{}`", it.0, it.1)))
                })
        });
        // An invocation that dies reports nothing. The result then names what the plan retains.
        let is_planned = |step: &Step| step.retains() && is_about(step, key);
        object.is_named |= is_told || played.run.death.is_some() && played.plan.steps().any(is_planned);
    }
}

fn ownership(cloud: &Cloud, played: &Played<'_>) -> Checked {
    ensure(cloud.trespasses.is_empty(), || cloud.trespasses.join(", "))?;
    for (key, before) in played.before.iter().filter(|(_, it)| tags(&it.properties).contains_key("backup")) {
        let now = cloud.objects.get(key).filter(|now| now.serial == before.serial);
        ensure(now.is_none_or(|now| tags(&now.properties).contains_key("backup")), || {
            format!("{key:?} has lost the tag of another tool")
        })?;
    }
    Ok(())
}

fn upper_bound(cloud: &Cloud, played: &Played<'_>) -> Checked {
    for (key, object) in &cloud.deleted {
        if played.before.get(key).is_none_or(|before| before.serial != object.serial) {
            let is_replacement = played
                .steps
                .iter()
                .any(|it| it.operation == Work::Replace && it.physical_id.as_ref() == Some(&key.1));
            let is_retained =
                played.template["Resources"][&object.logical_id]["UpdateReplacePolicy"] == "Retain";
            let is_kept = is_replacement
                && is_retained
                && played.run.faults.is_empty()
                && !SETTINGS.contains(&key.0.as_str());
            ensure(!is_kept, || format!("{key:?} was deleted against its policy"))?;
            continue;
        }
        let shows = |step: &Step| {
            // An update shows that a policy leaves a role or a topic.
            let is_item = matches!(
                (old_type(step), key.0.as_str()),
                (POLICY | ROLE, ROLE_POLICY) | (TOPIC_POLICY, TOPIC_PART)
            );
            let goes = matches!(step.operation, Operation::Delete | Operation::Replace) || step.may_replace;
            let is_revived =
                played.plan.warnings.iter().any(|it| it.starts_with(&format!("`{}` gets", step.logical_id)));
            let is_updated = is_revived || matches!(step.operation, Operation::Update | Operation::Check);
            let has_it = is_about(step, key);
            has_it && (goes && !step.retains() || is_item && is_updated)
        };
        ensure(played.plan.steps().any(shows), || {
            format!("{key:?} was deleted, which the plan did not show")
        })?;
        let is_imported = played.run.is_imported
            && [TABLE, CUSTOM].contains(&key.0.as_str())
            && played.exports.values().any(|value| *value == key.1);
        ensure(!is_imported, || format!("{key:?} was deleted while another stack imports it"))?;
    }
    Ok(())
}

/// Returns properties without the tags that no template has set, and without a default that an update has restored.
fn plain(properties: &Value) -> Value {
    let (mut plain, mut own) = (properties.clone(), tags(properties));
    own.retain(|key, _| key == "team");
    plain["Tags"] = json!(own);
    if let Some(members) = plain.as_object_mut() {
        members.retain(|name, value| name != "FilterPolicyScope" || value != "MessageAttributes");
    }
    plain
}

fn is_as(type_name: &str, object: &Object, wanted: &Value) -> bool {
    let mut wanted = plain(wanted);
    if let Some(rule) = schema_of(type_name).name.filter(|rule| wanted.get(&rule.property).is_none()) {
        wanted[&rule.property] = object.properties[&rule.property].clone();
    }
    plain(&object.properties) == wanted
}

fn resolved(value: &Value, reference: &impl Fn(&str) -> Value) -> Value {
    match value {
        Value::Object(members) if members.contains_key("Ref") => reference(text(value, "Ref")),
        Value::Object(members) => {
            members.iter().map(|(name, member)| (name.clone(), resolved(member, reference))).collect()
        }
        Value::Array(items) => items.iter().map(|item| resolved(item, reference)).collect(),
        other => other.clone(),
    }
}

/// Returns the things that a first deploy makes of a resource, with their types.
fn wanted<'r>(id: &str, resource: &'r Value, reference: &impl Fn(&str) -> Value) -> Vec<(&'r str, Value)> {
    let mut properties = resolved(&resource["Properties"], reference);
    let mut list = |name: &str| {
        properties
            .as_object_mut()
            .and_then(|it| it.shift_remove(name)?.as_array().cloned())
            .unwrap_or_default()
            .into_iter()
    };
    let with = |mut properties: Value, name: &str, value: Value| {
        properties[name] = value;
        properties
    };
    match text(resource, "Type") {
        POLICY => {
            list("Roles").map(|role| (ROLE_POLICY, with(properties.clone(), "RoleName", role))).collect()
        }
        TOPIC_POLICY => {
            list("Topics").map(|topic| (TOPIC_PART, with(properties.clone(), "TopicArn", topic))).collect()
        }
        type_name => list("Policies")
            .map(|policy| (ROLE_POLICY, with(policy, "RoleName", reference(id))))
            .chain([(type_name, properties)])
            .collect(),
    }
}

fn as_template(cloud: &mut Cloud, played: &Played<'_>) -> Checked {
    let (owner, reference) = (Some(played.run.stack), |id: &str| played.outputs[id].clone());
    let (mut needed, mut matched) = (BTreeSet::new(), BTreeSet::new());
    for (id, resource) in resources(&played.template) {
        // A handler cannot be asked what a failed update has left, nor AWS for a write-only property. The result warns of that.
        let is_warned = played.steps.iter().any(|it| {
            it.logical_id == *id && it.warning.as_ref().is_some_and(|it| it.contains("could not be undone"))
        });
        for (type_name, properties) in wanted(id, resource, &reference) {
            let is_output = |key: &&Key| {
                key.0 == type_name
                    && key.1.rsplit('|').next() == played.outputs[id].as_str()
                    && parent(type_name, &cloud.objects[*key].properties) == parent(type_name, &properties)
            };
            let found = cloud
                .namesake(type_name, &properties)
                .or_else(|| cloud.objects.keys().find(is_output).cloned());
            let found = found
                .filter(|key| cloud.objects[key].owner == owner)
                .ok_or_else(|| format!("{id} lacks {properties}"))?;
            if is_as(type_name, &cloud.objects[&found], &properties)
                || is_warned
                    && (type_name == CUSTOM
                        || !schema_of(type_name).write_only.is_empty() && type_name != TABLE)
            {
                matched.insert(found.clone());
            }
            needed.insert(found);
        }
    }
    // Of several resources that write one thing, any may be the last.
    if let Some(key) = needed.difference(&matched).next() {
        return Err(format!("{key:?} has {}", cloud.objects[key].properties));
    }
    for (key, object) in cloud.objects.iter_mut().filter(|(_, it)| it.owner == owner) {
        if needed.contains(key) {
            object.is_named = false;
        } else {
            ensure(object.is_named, || format!("{key:?} is left, and no result has named it"))?;
            object.owner = None;
        }
    }
    Ok(())
}

fn as_before(cloud: &Cloud, played: &Played<'_>, was_torn: bool) -> Checked {
    // In a torn stack, a rollback may also finish what the earlier run has left half done.
    let is_open = |key: &Key| {
        was_torn
            && (SETTINGS.contains(&key.0.as_str())
                || played.plan.deletes.iter().any(|it| names(&it.type_name, it.identifier.as_deref(), key)))
    };
    for (key, before) in played.before.iter().filter(|(key, _)| !is_open(key)) {
        let now = cloud.objects.get(key).ok_or_else(|| format!("{key:?} is gone"))?;
        ensure(now.serial == before.serial || key.0 == FILTER || SETTINGS.contains(&key.0.as_str()), || {
            format!("{key:?} is another one")
        })?;
        ensure(was_torn || plain(&now.properties) == plain(&before.properties), || {
            format!("{key:?} has {}", now.properties)
        })?;
    }
    for (key, now) in
        cloud.objects.iter().filter(|(key, _)| !played.before.contains_key(key) && !is_open(key))
    {
        ensure(now.is_named, || format!("{key:?} is new, and the result does not name it"))?;
    }
    Ok(())
}

fn deployable(cloud: &Cloud, played: &Played<'_>, error: &Error) -> Checked {
    let error = error.each().first().unwrap_or(error);
    let cause = error.cause();
    let (id, code) = (text(&cause["details"], "logicalId"), text(&cause["details"], "awsCode"));
    let resource = &played.template["Resources"][id];
    let is_named = ["TableName", "Path"].iter().any(|name| resource["Properties"].get(name).is_some());
    let is_justified = match error.code() {
        Code::InternalError => false,
        _ if !played.run.faults.is_empty() || played.outcome == "stopped" => true,
        Code::StackHasActiveImportsError => played.run.is_imported,
        Code::CustomNamedResourceReplacement => is_named,
        _ => match code {
            "NotUpdatable" => is_named,
            "InvalidRequest" => resource.to_string().contains(INVALID),
            "AlreadyExists" => collides(cloud, played, id),
            _ => false,
        },
    };
    ensure(is_justified, || format!("the run fails: {cause}"))
}

/// Whether a name in the template of a resource is that of a thing which it cannot have.
fn collides(cloud: &Cloud, played: &Played<'_>, id: &str) -> bool {
    let all = || {
        cloud
            .objects
            .iter()
            .chain(cloud.deleted.iter().chain(&cloud.taken_along).map(|(key, object)| (key, object)))
    };
    // The failed run has no outputs, so a reference may stand for any parent that the stack has.
    let parents = all()
        .filter(|(key, it)| [ROLE, GROUP].contains(&key.0.as_str()) && it.owner == Some(played.run.stack))
        .map(|(key, _)| key.1.as_str());
    let mut identities = parents
        .chain([""])
        .flat_map(|parent| wanted(id, &played.template["Resources"][id], &|_| json!(parent)));
    identities.any(|(type_name, properties)| {
        let Some(name) = unique_name(type_name, &properties) else { return false };
        all()
            .filter(|(key, it)| {
                key.0 == type_name && unique_name(type_name, &it.properties).as_ref() == Some(&name)
            })
            .any(|(_, it)| {
                let is_another =
                    it.logical_id != id || schema_of(type_name).may_replace(&it.properties, &properties);
                it.owner != Some(played.run.stack)
                    || it.is_named
                    || is_another && !SETTINGS.contains(&type_name)
            })
    })
}
