//! Follows a reference through the templates of an app to the resource that it names.

use serde_json::Value;

use super::asset_manifest::AssetManifest;
use crate::state::tree::{id, parts};

/// The most references that are followed, because outputs may import each other in a circle.
const LONGEST_CHAIN: usize = 100;

/// The template of a stack or of a nested stack.
#[derive(Clone, Debug, Default)]
pub struct DeclaredTemplate {
    /// The name of the root stack, and its region if the app gives it one.
    pub stack: String,
    pub region: Option<String>,
    /// The logical ids of the nested stacks, as in `Child~Grandchild`. It is empty for the root stack.
    pub path: String,
    pub document: Value,
    pub manifests: Vec<AssetManifest>,
}

/// Returns the resource to which an expression in the template `at` refers, together with the template that declares it. Returns
/// `None` if that depends on values that are known only at a deploy.
pub fn referenced_resource<'t>(
    all: &'t [DeclaredTemplate],
    mut at: &'t DeclaredTemplate,
    mut expression: &'t Value,
) -> Option<(&'t DeclaredTemplate, &'t Value)> {
    for _ in 0..LONGEST_CHAIN {
        let Some(next) = follow(all, at, expression) else {
            let logical_id = expression["Ref"].as_str().or(expression["Fn::GetAtt"][0].as_str())?;
            return Some((at, at.document["Resources"].get(logical_id)?));
        };
        (at, expression) = next;
    }
    None
}

/// Returns the expression in another template from which this one gets its value.
fn follow<'t>(
    all: &'t [DeclaredTemplate],
    at: &DeclaredTemplate,
    expression: &Value,
) -> Option<(&'t DeclaredTemplate, &'t Value)> {
    let of_same_stack = |path: &str| {
        all.iter().find(|it| (&it.stack, &it.region) == (&at.stack, &at.region) && it.path == path)
    };
    let output =
        |of: &'t DeclaredTemplate, name: &str| Some((of, of.document["Outputs"][name].get("Value")?));
    let of_same_region =
        all.iter().filter(|it| it.region.is_none() || at.region.is_none() || it.region == at.region);
    let (function, argument) = expression.as_object()?.iter().next()?;
    match function.as_str() {
        "Ref" => {
            let (path, logical_id) = parts(&at.path);
            let parent = of_same_stack(path)?;
            let parameters = &parent.document["Resources"][logical_id]["Properties"]["Parameters"];
            Some((parent, parameters.get(argument.as_str()?)?))
        }
        "Fn::GetAtt" => output(
            of_same_stack(&id(&at.path, argument[0].as_str()?))?,
            argument[1].as_str()?.strip_prefix("Outputs.")?,
        ),
        "Fn::ImportValue" => {
            let wanted = &export_name(at, argument)?;
            single(of_same_region.flat_map(|of| {
                let outputs = of.document["Outputs"].as_object().into_iter().flatten();
                let exports =
                    outputs.filter(|(_, it)| export_name(of, &it["Export"]["Name"]).as_ref() == Some(wanted));
                exports.map(move |(_, output)| (of, &output["Value"]))
            }))
        }
        "Fn::GetStackOutput" => {
            let stack =
                single(of_same_region.filter(|it| it.path.is_empty() && argument["StackName"] == it.stack))?;
            output(stack, argument["OutputName"].as_str()?)
        }
        _ => None,
    }
}

/// Evaluates the name of an export, if it consists only of text and the `AWS::StackName` of a root stack.
fn export_name(of: &DeclaredTemplate, expression: &Value) -> Option<String> {
    let stack = of.path.is_empty().then_some(of.stack.as_str());
    if let Some(text) = expression["Fn::Sub"].as_str() {
        return Some(text.replace("${AWS::StackName}", stack?)).filter(|it| !it.contains("${"));
    }
    if let Some(parts) = expression["Fn::Join"][1].as_array() {
        let parts: Option<Vec<String>> = parts.iter().map(|part| export_name(of, part)).collect();
        return Some(parts?.join(expression["Fn::Join"][0].as_str()?));
    }
    let text = if expression["Ref"] == "AWS::StackName" { stack } else { expression.as_str() };
    text.map(str::to_owned)
}

/// Returns the item if there is exactly one.
fn single<T>(mut items: impl Iterator<Item = T>) -> Option<T> {
    items.next().filter(|_| items.next().is_none())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_reference_is_followed_through_parameters_outputs_and_exports() {
        let template = |stack: &str, region: &str, path: &str, document| DeclaredTemplate {
            stack: stack.to_owned(),
            region: Some(region.to_owned()),
            path: path.to_owned(),
            document,
            manifests: Vec::new(),
        };
        let export = |name: &str, value| json!({ "Value": value, "Export": { "Name": name } });
        let import = |name: &str| json!({ "Fn::ImportValue": name });
        let owner = |name: &str| json!({ "Resources": { "It": name }, "Outputs": { "O": export(name, json!({ "Ref": "It" })) } });
        let outputs = json!({
            "Up": export("up", json!({ "Fn::GetAtt": ["Child", "Outputs.O"] })), "Loop": export("loop", import("loop")),
        });
        let passes =
            json!({ "Resources": { "Child": { "Properties": { "Parameters": { "P": import("up") } } } } });
        let all = [
            template("App", "here", "Child", json!({})),
            template("App", "here", "", passes),
            template("Base", "here", "", json!({ "Outputs": outputs })),
            template("Base", "here", "Child", owner("inner")),
            template("Base", "there", "", owner("far")),
            template("One", "here", "", owner("twice")),
            template("Two", "here", "", owner("twice")),
            template(
                "Named",
                "here",
                "",
                json!({ "Resources": { "It": "named" }, "Outputs": { "O": {
                "Value": { "Fn::GetAtt": ["It", "Arn"] },
                "Export": { "Name": { "Fn::Join": ["-", [{ "Ref": "AWS::StackName" }, { "Fn::Sub": "${AWS::StackName}" }]] } },
            } } }),
            ),
        ];
        for (expression, expected) in [
            (json!({ "Ref": "P" }), Some("inner")),
            (json!({ "Fn::GetStackOutput": { "StackName": "Base", "OutputName": "Up" } }), Some("inner")),
            (json!({ "Ref": "Unknown" }), None),
            (json!("arn"), None),
            (import("Named-Named"), Some("named")),
            (import("far"), None),
            (import("twice"), None),
            (import("loop"), None),
        ] {
            assert_eq!(
                referenced_resource(&all, &all[0], &expression).and_then(|(_, it)| it.as_str()),
                expected,
                "{expression}"
            );
        }
    }
}
