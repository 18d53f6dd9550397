//! Functions with their versions, aliases and permissions, layers, and sources of events.

use http::Method;
use serde_json::{Value, json};

use super::{Result, Survey, items, only, parsed, text};
use crate::Archive;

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
    let name = text(&function["FunctionName"]);
    let arn = text(&function["FunctionArn"]);
    let mut found = survey.get("lambda", &format!("{FUNCTIONS}/{name}"))?;
    let mut description = settings(survey, &found)?;
    description["Tags"] = found["Tags"].take();
    survey.add("AWS::Lambda::Function", name, description);
    for version in items(&survey.get("lambda", &format!("{FUNCTIONS}/{name}/versions"))?["Versions"]) {
        if version["Version"] != "$LATEST" {
            let found = survey
                .get("lambda", &format!("{FUNCTIONS}/{name}?Qualifier={}", text(&version["Version"])))?;
            survey.add("AWS::Lambda::Version", text(&version["FunctionArn"]), settings(survey, &found)?);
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

/// Returns the code of a function that has only one file. CloudFormation and cdkd make different archives of the same inline code.
fn inline_code(survey: &Survey<'_>, location: &str) -> Result<Option<String>> {
    let Some(path) = location.splitn(4, '/').nth(3) else { return Ok(None) };
    let archive = Archive::from_zip(&survey.api.plain(Method::GET, &format!("/{path}"), &[])?.body)?;
    let own: Vec<_> =
        archive.files().filter(|(name, _)| !name.replace('-', "").contains("cfnresponse")).collect();
    let [(name, code)] = own[..] else { return Ok(None) };
    Ok(Some(format!("{name}: {}", String::from_utf8_lossy(code))))
}

/// Describes a function or a version from the response of `GetFunction`.
fn settings(survey: &Survey<'_>, found: &Value) -> Result<Value> {
    let function = &found["Configuration"];
    let mut settings = only(function, SETTINGS);
    if let Some(code) = inline_code(survey, text(&found["Code"]["Location"]))? {
        settings["CodeSha256"] = json!(code);
    }
    settings["Layers"] = items(&function["Layers"]).iter().map(|layer| layer["Arn"].clone()).collect();
    Ok(settings)
}
