//! Builds the Docker image assets of an app in AWS, so that the user needs no Docker.
//!
//! `publish-assets` uses this module to start and poll builds of the installation's CodeBuild project (see `infra/template.yaml`).
//!
//! Sources: AWS CodeBuild API Reference; Amazon CloudWatch Logs API Reference.

use aws_config::SdkConfig;
use cdkd_core::Result;
use cdkd_core::assets::image_build::BuildInput;
use cdkd_core::name::Region;
use cdkd_http as http;
use serde_json::{Value, json};

use crate::{Invocation, clients};

/// The environment variables that say which image a build makes, and which execution has started it.
const IMAGE_VARIABLE: &str = "CDKD_IMAGE";
const EXECUTION_VARIABLE: &str = "CDKD_EXECUTION";
/// How many lines of a log are read.
const LOG_LINES: usize = 40;

/// The environment of a build on an ARM processor. The project itself has one for x86.
const ARM_OVERRIDES: [(&str, &str); 2] = [
    ("environmentTypeOverride", "ARM_CONTAINER"),
    ("imageOverride", "aws/codebuild/amazonlinux-aarch64-standard:3.0"),
];

/// The image builder of the installation.
pub struct ImageBuilder {
    config: SdkConfig,
    region: Region,
    project: String,
}

/// An image to build.
pub struct ImageToBuild<'a> {
    /// The full name of the image with its registry.
    pub reference: &'a str,
    /// The ARN of the execution that needs it.
    pub execution: &'a str,
    /// Bucket and key of a zip with the folder of the Dockerfile.
    pub folder: (&'a str, &'a str),
    /// The registries from which the build reads, and to which it writes.
    pub registries: &'a [String],
    pub input: &'a BuildInput,
}

/// A build of the CodeBuild project, as it was when it was last read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Build {
    pub id: String,
    /// The full name of the image that the build makes. It is empty if the build lacks the environment variable for it.
    pub reference: String,
    /// The ARN of the execution that has started the build. It is empty if the build lacks the environment variable for
    /// it.
    pub execution: String,
    pub status: BuildStatus,
    /// Log group and log stream, which exist after a while.
    log: Option<(String, String)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BuildStatus {
    Running,
    Succeeded,
    /// What CodeBuild says about the phase that failed.
    Failed(String),
}

impl ImageBuilder {
    /// Returns the image builder, or `None` if the installation has none.
    pub fn new(invocation: &Invocation) -> Option<Self> {
        let region = invocation.settings.region.clone();
        let config = clients::retrying(&invocation.aws.config, &region);
        invocation.settings.image_builder.clone().map(|project| Self { config, region, project })
    }

    async fn call(&self, operation: &str, input: &Value) -> Result<Value> {
        let target = format!("CodeBuild_20161006.{operation}");
        let response = http::json(&self.config, &self.region, "codebuild", &target, input).await;
        response.map_err(|failure| {
            failure.into_error(&format!(
                "call {operation} for the CodeBuild project `{}`, which builds container images",
                self.project
            ))
        })
    }

    /// Returns the latest builds, at most a hundred. `publish-assets` looks among them for a build of the same image,
    /// which an earlier invocation or another run has started, so that it need not start a second one.
    pub async fn latest_builds(&self) -> Result<Vec<Build>> {
        // The newest come first by default. CodeBuild refuses `sortOrder` for a project with more than a hundred builds.
        let input = json!({"projectName": self.project});
        let ids = self.call("ListBuildsForProject", &input).await?["ids"].take();
        if items(&ids).is_empty() {
            return Ok(Vec::new());
        }
        let response = self.call("BatchGetBuilds", &json!({"ids": ids})).await?;
        Ok(items(&response["builds"]).iter().map(Build::read).collect())
    }

    /// Starts a build. If the response to an earlier attempt was lost, this returns the same build.
    pub async fn start(&self, image: &ImageToBuild<'_>) -> Result<Build> {
        let (bucket, key) = image.folder;
        let idempotency_token =
            cdkd_core::digest::Digest::compute(format!("{} {}", image.execution, image.reference).as_bytes());
        let mut input = json!({
            "projectName": self.project,
            "sourceTypeOverride": "S3",
            "sourceLocationOverride": format!("{bucket}/{key}"),
            "environmentVariablesOverride": environment_variables(image),
            "idempotencyToken": idempotency_token,
        });
        if image.input.is_arm {
            for (name, value) in &ARM_OVERRIDES {
                input[name] = json!(value);
            }
        }

        Ok(Build::read(&self.call("StartBuild", &input).await?["build"]))
    }

    /// Returns the current state of a build.
    pub async fn poll(&self, build: &Build) -> Result<Build> {
        let response = self.call("BatchGetBuilds", &json!({"ids": [build.id]})).await?;
        Ok(Build::read(&response["builds"][0]))
    }

    /// Returns the last lines of a build's log. If the log cannot be read, returns none, so that this does not hide the failure of
    /// the build.
    pub async fn last_lines(&self, build: &Build) -> Vec<String> {
        let Some((group, stream)) = &build.log else { return Vec::new() };
        let input = json!({"logGroupName": group, "logStreamName": stream, "limit": LOG_LINES, "startFromHead": false});
        let response =
            http::json(&self.config, &self.region, "logs", "Logs_20140328.GetLogEvents", &input).await;
        let events = response.unwrap_or_default()["events"].take();
        let lines = items(&events).iter().filter_map(|event| event["message"].as_str());
        lines.map(|line| line.trim_end().to_owned()).filter(|line| !line.is_empty()).collect()
    }
}

/// Returns the environment variables that tell a build what to do. The project's buildspec in `infra/template.yaml`
/// logs in to `CDKD_REGISTRIES`, and passes `CDKD_ARGUMENTS` to `docker buildx build`. For a variable of the type
/// `SECRETS_MANAGER`, the value only names the secret, and CodeBuild reads it.
fn environment_variables(image: &ImageToBuild<'_>) -> Vec<Value> {
    let arguments = json!(image.input.arguments).to_string();
    let registries = image.registries.join(" ");
    let mut variables = vec![
        variable_json(IMAGE_VARIABLE, "PLAINTEXT", image.reference),
        variable_json(EXECUTION_VARIABLE, "PLAINTEXT", image.execution),
        variable_json("CDKD_REGISTRIES", "PLAINTEXT", &registries),
        variable_json("CDKD_ARGUMENTS", "PLAINTEXT", &arguments),
    ];
    variables.extend(
        image.input.secrets.iter().map(|(name, secret)| variable_json(name, "SECRETS_MANAGER", secret)),
    );
    variables
}

fn variable_json(name: &str, kind: &str, value: &str) -> Value {
    json!({"name": name, "type": kind, "value": value})
}

impl Build {
    /// Reads a `Build` object of the CodeBuild API.
    fn read(build: &Value) -> Self {
        let status = match build["buildStatus"].as_str() {
            Some("SUCCEEDED") => BuildStatus::Succeeded,
            None | Some("IN_PROGRESS") => BuildStatus::Running,
            Some(status) => BuildStatus::Failed(failure_message(build).unwrap_or(status).to_owned()),
        };

        let log_group = build["logs"]["groupName"].as_str();
        let log_stream = text_or_empty(&build["logs"]["streamName"]);
        Self {
            id: text_or_empty(&build["id"]),
            reference: value_of_variable(build, IMAGE_VARIABLE),
            execution: value_of_variable(build, EXECUTION_VARIABLE),
            status,
            log: log_group.map(|group| (group.to_owned(), log_stream)),
        }
    }
}

/// Returns the first message that a phase of the build has.
fn failure_message(build: &Value) -> Option<&str> {
    for phase in items(&build["phases"]) {
        for context in items(&phase["contexts"]) {
            if let Some(message) = context["message"].as_str()
                && !message.is_empty()
            {
                return Some(message);
            }
        }
    }
    None
}

/// Returns the value of an environment variable of the build, or an empty string.
fn value_of_variable(build: &Value, name: &str) -> String {
    let variables = items(&build["environment"]["environmentVariables"]);
    let found = variables.iter().find(|variable| variable["name"] == name);
    found.map_or_default(|variable| text_or_empty(&variable["value"]))
}

/// Returns the items of a JSON array, and none for any other value.
fn items(array: &Value) -> &[Value] {
    array.as_array().map_or_default(Vec::as_slice)
}

fn text_or_empty(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

/// Returns the line of a log that says why a build failed: the last one that begins with `ERROR`.
pub fn last_error_line(lines: &[String]) -> Option<&str> {
    lines.iter().rev().map(String::as_str).find(|line| line.starts_with("ERROR"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_state_of_a_build_says_why_it_failed() {
        let build = |status: &str, message: &str| {
            json!({
                "id": "b:1", "buildStatus": status,
                "phases": [{"phaseType": "QUEUED"}, {"phaseType": "BUILD", "contexts": [{"message": message}]}],
                "environment": {"environmentVariables": [{"name": "CDKD_IMAGE", "value": "r:t"}]},
            })
        };
        let table = [
            (build("IN_PROGRESS", ""), BuildStatus::Running),
            (build("SUCCEEDED", ""), BuildStatus::Succeeded),
            (build("FAILED", "exit status 1"), BuildStatus::Failed("exit status 1".into())),
            (build("TIMED_OUT", ""), BuildStatus::Failed("TIMED_OUT".into())),
        ];
        for (response, status) in table {
            let build = Build::read(&response);
            assert_eq!((build.id.as_str(), build.reference.as_str(), build.status), ("b:1", "r:t", status));
        }
        let lines =
            ["#5 ERROR: x", "ERROR: failed: exit code: 1", "[Container] Phase complete"].map(str::to_owned);
        assert_eq!(last_error_line(&lines), Some("ERROR: failed: exit code: 1"));
    }
}
