//! Checks a run against the cloud. It uses the template, the plan, the result and the outputs, as users can, and no resource state
//! on record.

mod failures;
pub mod offers;
mod template;
mod undo;

use std::collections::{BTreeMap, BTreeSet};

use cdkd_core::plan::{Operation, Plan, Step};
use cdkd_core::run::steps::apply::{DoneStep, Work};
use serde_json::{Map, Value};

use self::template::{is_as, plain, resources, wanted};
use super::cloud::{Cloud, Key, parent, schema_of, tags};
use super::types::{
    ALIAS, CUSTOM, FILTER, POLICY, ROLE, ROLE_POLICY, SUBSCRIPTION, TABLE, TOPIC_PART, TOPIC_POLICY,
};
use crate::app::StackName;
use crate::aws::faults::{Incident, Mishap};
use crate::check::{Invariant, Violation};

/// A run with what its user gets to see.
pub struct Played {
    pub stack: StackName,
    pub template: Value,
    /// The exports that another stack imports meanwhile.
    pub imported: Map<String, Value>,
    /// The things that the input lets it take over, by their logical ids.
    pub adopted: BTreeMap<String, Key>,
    pub plan: Plan,
    pub steps: Vec<DoneStep>,
    pub outputs: Map<String, Value>,
    pub outcome: String,
    pub error: Option<Value>,
    /// Whether it is to be undone if it fails.
    pub is_undone: bool,
    pub faults: Vec<Incident>,
}

impl Played {
    /// Whether AWS has refused or failed a request by chance. A fault that goes away is no reason to fail.
    fn has_met_fault(&self) -> bool {
        self.faults.iter().any(Incident::is_lasting)
    }

    fn has_died(&self) -> bool {
        self.faults.iter().any(|fault| matches!(fault.mishap, Mishap::Dies | Mishap::Killed))
    }
}

type Checked = Result<(), String>;

/// The types whose things have no data, and can be written by several resources.
const SETTINGS: [&str; 4] = [ROLE_POLICY, ALIAS, SUBSCRIPTION, TOPIC_PART];

fn ensure(holds: bool, why: impl FnOnce() -> String) -> Checked {
    if holds { Ok(()) } else { Err(why()) }
}

/// Checks all invariants. If the stack `was_torn`, an earlier run has left it between two templates.
pub fn check(cloud: &mut Cloud, played: &Played, was_torn: bool) -> Result<(), Violation> {
    let of = |invariant: Invariant| {
        move |why: String| Violation::new(invariant, "the lifecycle of a resource", &why)
    };
    offers::settle(cloud, played);
    note_named(cloud, played);
    ownership(cloud).map_err(of(Invariant::Ownership))?;
    upper_bound(cloud, played).map_err(of(Invariant::PlanIsAnUpperBound))?;
    imports_stay(cloud, played).map_err(of(Invariant::NothingHeldGoes))?;
    if let Some(error) = played.error.as_ref()
        && played.outcome != "destroyed"
    {
        let has_reason = played.has_met_fault() || failures::has_reason(cloud, played, error);
        ensure(has_reason && error["code"] != "InternalError", || {
            format!("the run fails: {error} {:?}", played.faults)
        })
        .map_err(of(Invariant::NoNeedlessRefusal))?;
    }
    match played.outcome.as_str() {
        "deployed" | "destroyed" => {
            as_template(cloud, played).map_err(of(Invariant::SuccessMeansTheTemplate))
        }
        "rolledBack" => as_before(cloud, played, was_torn).map_err(of(Invariant::RolledBackMeansAsBefore)),
        "failed" if played.is_undone && !was_torn => {
            undo::check(cloud, played).map_err(of(Invariant::FailedDeployIsUndone))
        }
        "refused" => ensure(cloud.deleted.is_empty() && cloud.objects.keys().eq(cloud.before.keys()), || {
            "a run without a plan has changed something".to_owned()
        })
        .map_err(of(Invariant::PlanIsAnUpperBound)),
        _ => Ok(()),
    }
}

/// Whether a physical id in a plan or a result names a thing, or the resource to which the thing belongs.
fn names(type_name: &str, physical_id: Option<&str>, key: &Key) -> bool {
    let (kind, identifier) = key;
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

fn note_named(cloud: &mut Cloud, played: &Played) {
    for (key, object) in cloud.objects.iter_mut().filter(|(_, object)| object.owner == Some(played.stack)) {
        let is_told = played.steps.iter().any(|step| {
            step.operation == Work::Retain
                && names(step.type_name.as_deref().unwrap_or_default(), step.physical_id.as_deref(), key)
                || step.warning.as_ref().is_some_and(|warning| {
                    [Some(key.clone()), parent(&key.0, &object.properties)]
                        .iter()
                        .flatten()
                        .any(|part| warning.contains(&format!("{} `{}`", part.0, part.1)))
                })
        });
        // An invocation that dies reports nothing. The result then names what the plan retains.
        let is_planned = |step: &Step| step.retains() && is_about(step, key);
        object.is_named |= is_told || played.has_died() && played.plan.steps().any(is_planned);
    }
}

fn ownership(cloud: &Cloud) -> Checked {
    ensure(cloud.trespasses.is_empty(), || cloud.trespasses.join(", "))?;
    for (key, before) in
        cloud.before.iter().filter(|(_, object)| tags(&object.properties).contains_key("backup"))
    {
        let now = cloud.objects.get(key).filter(|now| now.serial == before.serial);
        ensure(now.is_none_or(|now| tags(&now.properties).contains_key("backup")), || {
            format!("{key:?} has lost the tag of another tool")
        })?;
    }
    Ok(())
}

/// Every export here names a resource, so it has another value only if that was replaced (requirement E24).
/// The importer loses nothing if the old resource is retained.
fn imports_stay(cloud: &Cloud, played: &Played) -> Checked {
    for (name, value) in &played.imported {
        let has_changed = played.outputs.get(name).is_some_and(|now| now != value);
        // One that is there after an undisturbed run which has not come to its end may only be waiting for its delete.
        let may_be_retained = played.outcome == "deployed" || played.has_met_fault();
        let is_retained = may_be_retained
            && cloud.objects.iter().any(|(key, object)| {
                *value == key.1 && cloud.before.get(key).is_some_and(|before| before.serial == object.serial)
            });
        ensure(!has_changed || is_retained, || {
            format!("the resource of `{name}` was replaced while another stack imports it")
        })?;
    }
    Ok(())
}

fn upper_bound(cloud: &Cloud, played: &Played) -> Checked {
    for (key, object) in &cloud.deleted {
        if cloud.before.get(key).is_none_or(|before| before.serial != object.serial) {
            let keeps = |step: &DoneStep| {
                step.operation == Work::Replace
                    && step.physical_id.as_ref() == Some(&key.1)
                    && played.template["Resources"][&step.logical_id]["UpdateReplacePolicy"] == "Retain"
            };
            let is_kept = played.steps.iter().any(keeps)
                && !played.has_met_fault()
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
            let is_revived = played
                .plan
                .warnings
                .iter()
                .any(|warning| warning.starts_with(&format!("`{}` gets", step.logical_id)));
            let is_updated = is_revived || matches!(step.operation, Operation::Update | Operation::Check);
            let has_it = is_about(step, key);
            has_it && (goes && !step.retains() || is_item && is_updated)
        };
        ensure(played.plan.steps().any(shows), || {
            format!("{key:?} was deleted, which the plan did not show")
        })?;
        let is_imported = [TABLE, CUSTOM].contains(&key.0.as_str())
            && played.imported.values().any(|value| *value == key.1);
        ensure(!is_imported, || format!("{key:?} was deleted while another stack imports it"))?;
    }
    Ok(())
}

fn as_template(cloud: &mut Cloud, played: &Played) -> Checked {
    let owner = Some(played.stack);
    let reference = |id: &str| played.outputs[id].clone();
    let mut needed = BTreeSet::new();
    let mut matched = BTreeSet::new();
    for (id, resource) in resources(&played.template) {
        // A handler cannot be asked what a failed update has left, nor AWS for a write-only property. The result warns of that.
        let is_warned = played.steps.iter().any(|done| {
            done.logical_id == *id
                && done.warning.as_ref().is_some_and(|warning| warning.contains("could not be undone"))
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
            if let Some(key) = &found {
                cloud.take_offer(owner, key);
            }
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
    for (key, object) in cloud.objects.iter_mut().filter(|(_, object)| object.owner == owner) {
        if needed.contains(key) {
            object.is_named = false;
        } else {
            ensure(object.is_named, || format!("{key:?} is left, and no result has named it"))?;
            object.former_owner = object.owner.take();
        }
    }
    cloud.offered.retain(|(stack, _)| *stack != played.stack);
    Ok(())
}

fn as_before(cloud: &Cloud, played: &Played, was_torn: bool) -> Checked {
    // In a torn stack, a rollback may also finish what the earlier run has left half done.
    let is_open = |key: &Key| {
        was_torn
            && (SETTINGS.contains(&key.0.as_str())
                || played
                    .plan
                    .deletes
                    .iter()
                    .any(|step| names(&step.type_name, step.identifier.as_deref(), key)))
    };
    for (key, before) in cloud.before.iter().filter(|(key, _)| !is_open(key)) {
        let now = cloud.objects.get(key).ok_or_else(|| format!("{key:?} is gone"))?;
        ensure(now.serial == before.serial || key.0 == FILTER || SETTINGS.contains(&key.0.as_str()), || {
            format!("{key:?} is another one")
        })?;
        ensure(was_torn || plain(&now.properties) == plain(&before.properties), || {
            format!("{key:?} has {}", now.properties)
        })?;
    }
    for (key, now) in cloud.objects.iter().filter(|(key, _)| !cloud.before.contains_key(key) && !is_open(key))
    {
        ensure(now.is_named, || format!("{key:?} is new, and the result does not name it"))?;
    }
    Ok(())
}
