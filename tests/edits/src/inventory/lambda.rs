//! Functions with their versions, aliases and permissions, layers, and sources of events.

use serde_json::{Value, json};

use super::{Survey, items, only, parsed, text};
use crate::Result;

const FUNCTIONS: &str = "/2015-03-31/functions";
const SETTINGS: &str =
    "Runtime Handler Role CodeSha256 Description Timeout MemorySize Environment Architectures";

pub fn add(survey: &mut Survey<'_>) -> Result<()> {
    for function in items(&survey.get("lambda", &format!("{FUNCTIONS}?MaxItems=10000"))?["Functions"]) {
        if survey.wants("AWS::Lambda::Function", text(&function["FunctionName"])) {
            add_function(survey, function)?;
        }
    }
    for layer in items(&survey.get("lambda", "/2018-10-31/layers")?["Layers"]) {
        let path = format!("/2018-10-31/layers/{}/versions", text(&layer["LayerName"]));
        for version in items(&survey.get("lambda", &path)?["LayerVersions"]) {
            let found = survey.get("lambda", &format!("{path}/{}", version["Version"]))?;
            let description =
                json!({ "code": found["Content"]["CodeSha256"], "description": found["Description"] });
            survey.add("AWS::Lambda::LayerVersion", text(&version["LayerVersionArn"]), description);
        }
    }
    for source in items(&survey.get("lambda", "/2015-03-31/event-source-mappings")?["EventSourceMappings"]) {
        let description = only(source, "EventSourceArn FunctionArn BatchSize State");
        survey.add("AWS::Lambda::EventSourceMapping", text(&source["UUID"]), description);
    }
    Ok(())
}

fn add_function(survey: &mut Survey<'_>, function: &Value) -> Result<()> {
    let (name, arn) = (text(&function["FunctionName"]), text(&function["FunctionArn"]));
    let mut description = settings(function);
    description["Tags"] = survey.get("lambda", &format!("{FUNCTIONS}/{name}"))?["Tags"].take();
    survey.add("AWS::Lambda::Function", name, description);
    for version in items(&survey.get("lambda", &format!("{FUNCTIONS}/{name}/versions"))?["Versions"]) {
        if version["Version"] != "$LATEST" {
            survey.add("AWS::Lambda::Version", text(&version["FunctionArn"]), settings(version));
        }
    }
    let mut policies = vec![format!("{FUNCTIONS}/{name}/policy")];
    for alias in items(&survey.get("lambda", &format!("{FUNCTIONS}/{name}/aliases"))?["Aliases"]) {
        let version = format!("{arn}:{}", text(&alias["FunctionVersion"]));
        survey.add(
            "AWS::Lambda::Alias",
            text(&alias["AliasArn"]),
            json!({ "name": alias["Name"], "version": version }),
        );
        policies.push(format!("{FUNCTIONS}/{name}/policy?Qualifier={}", text(&alias["Name"])));
    }
    for policy in policies {
        for statement in items(&parsed(&survey.get("lambda", &policy)?["Policy"])["Statement"]) {
            survey.add("AWS::Lambda::Permission", text(&statement["Sid"]), statement.clone());
        }
    }
    Ok(())
}

fn settings(function: &Value) -> Value {
    let mut settings = only(function, SETTINGS);
    settings["Layers"] = items(&function["Layers"]).iter().map(|layer| layer["Arn"].clone()).collect();
    settings
}
