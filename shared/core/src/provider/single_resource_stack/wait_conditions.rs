//! Puts a wait condition into the single-resource stack of its handle. Start at [`wait_handle_url`].

use serde_json::{Map, Value, json};

use crate::name::ResourceType;
use crate::references::unadopted::Address;
use crate::state::ResourceState;
use crate::template::cloudformation_only::WAIT_CONDITION;

/// Returns the URL of the handle at which a wait condition looks for signals, or `None` for any other resource.
///
/// CloudFormation accepts a handle only from the condition's own stack. So a wait condition gets no stack of its own.
/// It is added to the single-resource stack of its handle, and is deleted with that stack.
pub fn wait_handle_url<'p>(type_name: &ResourceType, properties: &'p Value) -> Option<&'p str> {
    if type_name == WAIT_CONDITION { properties["Handle"].as_str() } else { None }
}

/// Whether a resource is a wait condition that is deleted with the single-resource stack of its handle. That is false
/// for a wait condition that an adoption has left in the app's CloudFormation stack.
pub fn is_in_stack_of_handle(state: &ResourceState) -> bool {
    wait_handle_url(state.type_name(), state.properties()).is_some() && Address::from_state(state).is_none()
}

/// Adds a wait condition to the template of its handle. `mark` makes the logical id unique, because CloudFormation
/// cannot update an earlier wait condition.
pub fn with_wait_condition(mut handle_template: Value, condition_template: &Value, mark: &str) -> Value {
    let resources = condition_template["Resources"].as_object().into_iter().flatten();
    let mut outputs = condition_template["Outputs"].clone();
    let mut added_resources = Map::new();

    for (logical_id, condition) in resources {
        let unique_logical_id = format!("{logical_id}{mark}");
        point_outputs_at(&mut outputs, &unique_logical_id);
        added_resources.insert(unique_logical_id, condition.clone());
    }

    extend_section(&mut handle_template["Resources"], Value::Object(added_resources));
    extend_section(&mut handle_template["Outputs"], outputs);
    handle_template
}

/// Makes the `Fn::GetAtt` or `Ref` of each output refer to `logical_id`.
fn point_outputs_at(outputs: &mut Value, logical_id: &str) {
    let Some(outputs) = outputs.as_object_mut() else { return };
    for output in outputs.values_mut() {
        match output["Value"].get_mut("Fn::GetAtt") {
            Some(get_att_arguments) => get_att_arguments[0] = json!(logical_id),
            None => output["Value"]["Ref"] = json!(logical_id),
        }
    }
}

fn extend_section(section: &mut Value, additions: Value) {
    if let (Some(entries), Value::Object(additions)) = (section.as_object_mut(), additions) {
        entries.extend(additions);
    }
}
