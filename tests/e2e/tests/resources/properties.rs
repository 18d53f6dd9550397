//! Sets, changes and removes every property of every type that has service calls, and compares what the service
//! has then with a fresh create. The values are in `properties/samples.yaml`.
//!
//! Each property has a resource of its own. So one that sends an update to Cloud Control does not hide what the
//! service calls do with another.

mod facts;

use std::collections::BTreeSet;

use cdkd_e2e::{Stack, World};
use cdkd_test_support::{Options, workspace};
use serde_json::{Value, json};

use facts::{Facts, facts};

fn samples() -> Value {
    let text =
        std::fs::read_to_string(workspace::root().join("tests/e2e/tests/resources/properties/samples.yaml"));
    serde_saphyr::from_str(&text.unwrap()).unwrap()
}

/// The resource on which one property is tried.
struct Trial<'s> {
    logical_id: String,
    type_name: &'static str,
    property: &'static str,
    of_type: &'s Value,
    sample: Value,
}

fn trials(samples: &Value) -> Vec<Trial<'_>> {
    let mut trials = Vec::new();
    for (type_name, properties) in cdkd_core::direct_calls::types() {
        let of_type = &samples["types"][type_name];
        if of_type["untried"].is_null() {
            for &property in properties {
                let sample = &of_type["properties"][property];
                let sample = if sample.is_array() { json!({ "values": sample }) } else { sample.clone() };
                let count = if sample["fixed"].is_string() { 1 } else { 2 };
                let given = sample["values"].as_array().map_or(0, Vec::len);
                assert_eq!(given, count, "`{property}` of {type_name} needs sample values");
                let logical_id = format!("{property}{}", trials.len());
                trials.push(Trial { logical_id, type_name, property, of_type, sample });
            }
        }
    }
    trials
}

impl Trial<'_> {
    /// Returns the text that `$own` stands for.
    fn own(&self, stack: &str) -> String {
        format!("own-{stack}-{}", self.logical_id).to_lowercase()
    }

    /// Returns the resource with the sample value of this number, or with none.
    fn resource(&self, stack: &str, value: Option<usize>) -> Value {
        let given = [&self.of_type["base"], &self.sample["with"]].into_iter().filter_map(Value::as_object);
        let mut properties: Value = given.flatten().map(|(name, value)| (name, value.clone())).collect();
        if let Some(value) = if self.sample["fixed"].is_string() { Some(0) } else { value } {
            properties[self.property] = self.sample["values"][value].clone();
        }
        properties.as_object_mut().unwrap().retain(|_, value| !value.is_null());
        let resource = json!({ "Type": self.type_name, "Properties": properties });
        resource.to_string().replace("$own", &self.own(stack)).parse().unwrap()
    }
}

#[test]
fn every_property_is_set_changed_and_removed_like_in_a_fresh_create() {
    let samples = samples();
    let trials = trials(&samples);
    // Hundreds of resources would slow down the next test.
    let world = World::start(Options::default());
    world.give_up_data();
    let stack = |name: &str, value: Option<usize>| {
        let mut resources = samples["parents"].clone();
        for trial in &trials {
            resources[&trial.logical_id] = trial.resource(name, value);
        }
        Stack::with(name, &resources)
    };
    let read = |name: &str| -> Vec<Facts> {
        let rows = world.record(name)["resources"].take();
        trials.iter().map(|trial| facts(world.aws.api(), &samples, name, &rows, trial)).collect()
    };
    world.deploy([stack("Live", None), stack("One", Some(0)), stack("Two", Some(1))]);
    let [without, one, two] = ["Live", "One", "Two"].map(read);
    let mut faults = BTreeSet::new();
    for (at, Trial { type_name, property, sample, .. }) in trials.iter().enumerate() {
        if one[at] == two[at] && sample["unseen"].is_null() && sample["fixed"].is_null() {
            faults.insert(format!("{type_name} {property}: both values look the same: {:?}", one[at]));
        }
    }
    for (done, value, fresh) in [("set", Some(0), one), ("changed", Some(1), two), ("removed", None, without)]
    {
        world.deploy(stack("Live", value));
        for ((trial, found), fresh) in trials.iter().zip(read("Live")).zip(fresh) {
            let Trial { type_name, property, sample, .. } = trial;
            if found != fresh && (value.is_some() || sample["stays"].is_null()) {
                let more = &found - &fresh;
                let less = &fresh - &found;
                faults.insert(format!("{type_name} {property} {done}: has {more:?} and lacks {less:?}"));
            }
        }
    }
    assert!(faults.is_empty(), "\n{}", faults.into_iter().collect::<Vec<_>>().join("\n"));
}
