//! `cargo xtask measurements` makes two tables from what go-to-k/cdkd has measured in a real account.

use std::fs;
use std::path::{Path, PathBuf};

use cdkd_build::workspace;
use cdkd_core::schema::{self, TypeSchema};
use serde_json::{Map, Value, json};

use super::schemas::read_json;

const SOURCE: &str = "\
# Made by `cargo xtask measurements`; do not edit.
# Source: measurements in a real account by go-to-k/cdkd (Apache-2.0).
";

const FORMAT_OF_REMOVALS: &str = "\
# Each line has a type, a top-level property, and what AWS does if the property leaves a template: `resets`, `kept`,
# `unsent` or `refused`. The conditions of the measurement may follow as JSON. `removals.rs` explains both.
";

/// The fields of a measurement that do not limit its verdict for an update through Cloud Control.
const REMARKS: [&str; 11] = [
    "cause",
    "evidence",
    "keptWhenAllowed",
    "liftNeedsUnchanged",
    "measuredOn",
    "nextStep",
    "omitRemoval",
    "onlyViaCloudControl",
    "refusedWhenEmptied",
    "schemaRequired",
    "verdict",
];

#[derive(clap::Args)]
pub struct Arguments {
    /// The folder with `property-removals.json` and `cc-update-measurements.json`
    folder: PathBuf,
}

pub fn run(arguments: &Arguments) -> Result<(), String> {
    let removals = removals(&read_json(&arguments.folder.join("property-removals.json"))?);
    write("schema/removals.txt", FORMAT_OF_REMOVALS, removals)?;

    let updates = read_json(&arguments.folder.join("cc-update-measurements.json"))?;
    let heading = "# The types that Cloud Control has updated, and for which it has refused no update.\n";
    write("resource_types/measured_updates.txt", heading, working_types(&updates))
}

fn write(name: &str, heading: &str, mut lines: Vec<String>) -> Result<(), String> {
    if lines.is_empty() {
        return Err(format!("the measurements have nothing for {name}; has their format changed?"));
    }
    lines.sort();

    let path = workspace::root().join(Path::new("shared/core/src").join(name));
    let table = format!("{heading}{SOURCE}{}\n", lines.join("\n"));
    fs::write(&path, table).map_err(|error| format!("{}: {error}", path.display()))?;
    println!("{name}: {} lines", lines.len());
    Ok(())
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or_default(Vec::as_slice)
}

fn working_types(updates: &Value) -> Vec<String> {
    let clean = items(&updates["rows"]).iter().filter(|row| row["result"] == "clean");
    let mut types: Vec<String> = clean.filter_map(|row| Some(row["type"].as_str()?.to_owned())).collect();
    types.retain(|name| schema::lookup(name).as_deref().is_some_and(TypeSchema::mutable));
    types
}

fn removals(types: &Value) -> Vec<String> {
    let mut lines = Vec::new();
    for entry in items(types) {
        let type_name = entry["type"].as_str().unwrap_or_default();
        for (property, measurement) in entry["properties"].as_object().into_iter().flatten() {
            // Without a line, a property counts as not measured, and gets the careful way.
            let Some((verdict, conditions)) = verdict(measurement).zip(conditions(measurement)) else {
                continue;
            };
            lines.push(if conditions.is_empty() {
                format!("{type_name} {property} {verdict}")
            } else {
                format!("{type_name} {property} {verdict} {}", Value::from(conditions))
            });
        }
    }
    lines
}

fn verdict(measurement: &Value) -> Option<&'static str> {
    match measurement["verdict"].as_str()? {
        "reset" => Some("resets"),
        "kept-cfn-parity" if measurement.get("omitRemoval").is_some() => Some("unsent"),
        "kept-cfn-parity" | "refuse-cc-cannot" => Some("kept"),
        "refuse-cfn-fails" => Some("refused"),
        _ => None,
    }
}

/// Returns the conditions of a measurement, or `None` if the table cannot express one.
fn conditions(measurement: &Value) -> Option<Map<String, Value>> {
    let mut conditions = Map::new();
    for (field, value) in measurement.as_object()? {
        let (name, condition) = match field.as_str() {
            "onlyWhileDeclared" => ("with", pointers(value)),
            "onlyWhileMemberDeclared" => ("with", json!([pointer_of(value)])),
            "onlyWhileUndeclared" => ("without", pointers(value)),
            "onlyWhileSetUnchanged" => ("unchanged", pointers(&json!([value]))),
            "unlessSiblingChanges" => ("unchanged", pointers(value)),
            "onlyWhileSiblingValue" => ("is", json!({ pointer_of(value): value["values"] })),
            "onlyWhileRecordedMember" => ("was", json!({ pointer_of(value): value["value"] })),
            remark if REMARKS.contains(&remark) => continue,
            _ => return None,
        };
        if conditions.insert(name.to_owned(), condition).is_some() {
            return None;
        }
    }
    Some(conditions)
}

fn pointers(names: &Value) -> Value {
    items(names).iter().filter_map(Value::as_str).map(|name| format!("/{name}")).collect()
}

/// Returns the JSON pointer for `{"property": …, "member": …}`, whose member is optional.
fn pointer_of(place: &Value) -> String {
    let names = [&place["property"], &place["member"]].into_iter().filter_map(Value::as_str);
    names.flat_map(|name| ["/", name]).collect()
}
