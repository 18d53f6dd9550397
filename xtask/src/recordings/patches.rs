//! Makes the patches for changes of single properties, and lets the emulator's Cloud Control apply them to recorded models.

use std::fs::{self, File};
use std::process::{Command, Stdio};

use cdkd_build::workspace;
use cdkd_core::name::RecordKey;
use cdkd_core::schema::{PropertyPath, TypeSchema};
use cdkd_core::stack_plan::changes::update_route::{Route, blames_model};
use cdkd_core::state::{Record, ResourceState};
use cdkd_core::{Error, direct_calls, stack_plan};
use serde_json::{Value, json};

use super::{Recording, Verdict};

/// The key of a tag that another tool has added.
const FOREIGN: &str = "foreign";

/// An update of a recorded resource.
struct Update<'r> {
    name: String,
    schema: &'r TypeSchema,
    live: Value,
    desired: Value,
    patch: Vec<Value>,
    route: Route,
}

fn with_tag(schema: &TypeSchema, model: &Value, key: &str) -> Value {
    stack_plan::with_stack_tags(schema, model.clone(), &[(key.to_owned(), json!("1"))].into_iter().collect())
}

fn without(properties: &Value, name: &str) -> Value {
    let others = properties.as_object().into_iter().flatten().filter(|(other, _)| *other != name);
    Value::Object(others.map(|(name, value)| (name.clone(), value.clone())).collect())
}

/// Returns the updates that add a tag, and that set and remove each property of the template.
fn updates(recording: &Recording) -> Result<Vec<Update<'_>>, Error> {
    let schema = &recording.schema;
    let properties = recording.properties();
    let mut changes = Vec::new();
    if schema.tagging.as_ref().is_some_and(|tagging| tagging.updatable) {
        changes.push(("a new tag".to_owned(), properties.clone(), with_tag(schema, &properties, "new")));
    }
    for name in properties.as_object().into_iter().flat_map(|all| all.keys()) {
        changes.push((format!("setting {name}"), without(&properties, name), properties.clone()));
        if !schema.required.contains(name) && recording.live.get(name).is_some() {
            changes.push((format!("removing {name}"), properties.clone(), without(&properties, name)));
        }
    }
    let live = with_tag(schema, &recording.live, FOREIGN);
    let record = Record::new(&RecordKey::parse("Recorded", "us-east-1")?);
    let mut updates = Vec::new();
    for (change, before, desired) in changes {
        if schema.may_replace(&before, &desired) || before == desired {
            continue;
        }
        let mut row = ResourceState::new(&schema.type_name, &recording.physical_id);
        row.set_properties(before.clone());
        let route = Route::choose(schema, &before, &desired);
        if route.begins_with_stack() {
            continue;
        }

        let mut patch = stack_plan::patch(schema, &before, &desired);
        if stack_plan::depends_on_model(schema, &patch) {
            stack_plan::complete_patch(schema, &live, &desired, &mut patch);
        }
        stack_plan::drop_refused_echoes(&schema.type_name, &live, &desired, &mut patch);
        stack_plan::keep_tags_of_others(schema, &record, &row, &live, &mut patch)?;
        stack_plan::keep_items_of_others(&row, &live, &mut patch)?;
        updates.push(Update {
            name: format!("{}, {change}", recording.name),
            schema,
            live: live.clone(),
            desired,
            patch,
            route,
        });
    }
    Ok(updates)
}

impl Update<'_> {
    /// Returns a tag of AWS or of another tool that a patch would remove.
    fn lost_tag(&self, patch: &[Value]) -> Option<String> {
        let after = direct_calls::patched(&self.live, &json!(patch));
        let tags = self
            .schema
            .tagging
            .as_ref()
            .map(|tagging| &tagging.property)
            .and_then(|path: &PropertyPath| path.first(&self.live))?;
        let listed = tags.as_array().into_iter().flatten().filter_map(|tag| tag["Key"].as_str());
        let mut keys =
            listed.chain(tags.as_object().into_iter().flat_map(|tags| tags.keys()).map(String::as_str));
        let is_lost = |key: &&str| {
            stack_plan::tag(self.schema, &after, key) != stack_plan::tag(self.schema, &self.live, key)
        };
        keys.find(|key| (*key == FOREIGN || key.starts_with("aws:")) && is_lost(key)).map(str::to_owned)
    }

    /// Takes the faults of the model after the patch, and those of the model as it is.
    fn verdict(&self, [faults, recorded]: &[Vec<String>; 2]) -> Verdict {
        if let Some(key) = self.lost_tag(&self.patch) {
            Verdict::Wrong(format!("the tag `{key}` is lost"))
        } else if let Some(fault) = faults.iter().find(|fault| !recorded.contains(fault)) {
            Verdict::Wrong(fault.clone())
        } else if faults.is_empty() {
            Verdict::Right
        } else if self.route == Route::PatchThenStack || blames_model(&faults.join("\n"), &self.patch) {
            Verdict::Explained("the recorded model is invalid, so a temporary stack gets the update")
        } else {
            Verdict::Explained(
                "the recorded model is invalid where a patch has to keep it, and the patch adds no fault",
            )
        }
    }
}

pub(super) fn check(recordings: &[Recording]) -> Result<Vec<(String, Verdict)>, String> {
    let mut verdicts = Vec::new();
    let mut all = Vec::new();
    for recording in recordings.iter().filter(|recording| recording.schema.mutable()) {
        match updates(recording) {
            Ok(updates) => all.extend(updates),
            Err(error) => verdicts.push((recording.name.clone(), Verdict::Wrong(error.to_string()))),
        }
    }
    let line = |update: &Update<'_>| {
        json!({ "type": update.schema.type_name, "live": update.live, "desired": update.desired, "patches": [update.patch] })
            .to_string()
            + "\n"
    };
    let mut python = Command::new(workspace::python()?);
    python
        .arg(workspace::root().join("infra/local/check_patches.py"))
        .env("PYTHONPYCACHEPREFIX", workspace::python_cache());
    let input = workspace::target().join("patches.jsonl");
    let output = fs::write(&input, all.iter().map(line).collect::<String>())
        .and_then(|()| python.stdin(File::open(&input)?).stderr(Stdio::inherit()).output())
        .map_err(|error| format!("{}: {error}", input.display()))?;
    let faults = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<[Vec<String>; 2]>();
    let faults: Vec<_> = faults.map_while(Result::ok).collect();
    if faults.len() != all.len() {
        return Err("`infra/local/check_patches.py` has failed".to_owned());
    }
    verdicts.extend(
        all.iter().zip(faults).map(|(update, faults)| (update.name.clone(), update.verdict(&faults))),
    );
    Ok(verdicts)
}
