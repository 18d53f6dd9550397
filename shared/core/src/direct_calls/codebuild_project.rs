//! Creates, updates, deletes and reads an `AWS::CodeBuild::Project` by direct calls to CodeBuild, because Cloud Control
//! does not support the type. The project's visibility and its webhook each need requests of their own.
//!
//! Source: AWS CodeBuild API Reference.

use serde_json::{Map, Value, json};

use super::{Calls, Change, OrStop, ServiceOnly, ServiceType, items, lower_camel_case, pick, text};
use crate::resource_types::Service::CodeBuild;

pub(super) const TYPE: ServiceType = ServiceType {
    name: "AWS::CodeBuild::Project",
    properties: &[
        "Artifacts",
        "AutoRetryLimit",
        "BadgeEnabled",
        "BuildBatchConfig",
        "Cache",
        "ConcurrentBuildLimit",
        "Description",
        "EncryptionKey",
        "Environment",
        "FileSystemLocations",
        "LogsConfig",
        "Name",
        "QueuedTimeoutInMinutes",
        "ResourceAccessRole",
        "SecondaryArtifacts",
        "SecondarySourceVersions",
        "SecondarySources",
        "ServiceRole",
        "Source",
        "SourceVersion",
        "Tags",
        "TimeoutInMinutes",
        "Triggers",
        "Visibility",
        "VpcConfig",
    ],
    create: Some(create),
    update: Some(update),
    delete: Some(|calls, name| {
        calls.call(CodeBuild.idempotent("DeleteProject"), json!({ "name": name })).map(drop)
    }),
};

/// What cdkd needs in place of Cloud Control. `objects` lists the members that it can send for each nested object.
pub(super) const ONLY: ServiceOnly = ServiceOnly {
    name: TYPE.name,
    objects: &[
        ("Artifacts", ARTIFACTS_MEMBERS),
        ("Auth", "Resource Type"),
        ("BuildBatchConfig", "BatchReportMode CombineArtifacts Restrictions ServiceRole TimeoutInMins"),
        ("BuildStatusConfig", "Context TargetUrl"),
        ("Cache", "CacheNamespace Location Modes Type"),
        ("CloudWatchLogs", "GroupName Status StreamName"),
        ("DockerServer", "ComputeType SecurityGroupIds"),
        (
            "Environment",
            "Certificate ComputeType DockerServer EnvironmentVariables Fleet HostKernel Image \
             ImagePullCredentialsType PrivilegedMode RegistryCredential Type",
        ),
        ("EnvironmentVariables", "Name Type Value"),
        ("FileSystemLocations", "Identifier Location MountOptions MountPoint Type"),
        ("FilterGroups", "ExcludeMatchedPattern Pattern Type"),
        ("Fleet", "FleetArn"),
        ("GitSubmodulesConfig", "FetchSubmodules"),
        ("LogsConfig", "CloudWatchLogs S3Logs"),
        ("PullRequestBuildPolicy", "ApproverRoles RequiresCommentApproval"),
        ("RegistryCredential", "Credential CredentialProvider"),
        ("Restrictions", "ComputeTypesAllowed MaximumBuildsAllowed"),
        ("S3Logs", "EncryptionDisabled Location Status"),
        ("ScopeConfiguration", "Domain Name Scope"),
        ("SecondaryArtifacts", ARTIFACTS_MEMBERS),
        ("SecondarySourceVersions", "SourceIdentifier SourceVersion"),
        ("SecondarySources", SOURCE_MEMBERS),
        ("Source", SOURCE_MEMBERS),
        ("Tags", "Key Value"),
        ("Triggers", "BuildType FilterGroups PullRequestBuildPolicy ScopeConfiguration Webhook"),
        ("VpcConfig", "SecurityGroupIds Subnets VpcId"),
    ],
    exists: |calls, name| Ok(!read(calls, name)?.is_null()),
    identifier: |name, _| name.to_owned(),
    attributes: |calls, name| json!({ "Arn": arn(calls, name), "Id": name }),
};

const ARTIFACTS_MEMBERS: &str = "ArtifactIdentifier EncryptionDisabled Location Name NamespaceType OverrideArtifactName \
                         Packaging Path Type";
const SOURCE_MEMBERS: &str = "Auth BuildSpec BuildStatusConfig GitCloneDepth GitSubmodulesConfig InsecureSsl Location \
                      ReportBuildStatus SourceIdentifier Type";

/// The properties that only `UpdateProjectVisibility` sets.
const VISIBILITY_PROPERTIES: &[&str] = &["ResourceAccessRole", "Visibility"];

const ALREADY_EXISTS: &str = "ResourceAlreadyExistsException";

fn create(calls: &mut Calls<'_>, project: &Value) -> OrStop<Value> {
    let name = text(project, "Name");
    let input = Value::Object(all_settings(project));
    // If the project exists already, its tags have to show that an earlier try of this create has made it.
    let exists_already =
        calls.try_call(CodeBuild.action("CreateProject"), input, &[ALREADY_EXISTS])?.is_none();
    if exists_already {
        let existing = read(calls, name)?;
        calls.must_be_from_earlier_try(&tags_as_object(&existing))?;
    }

    calls.created_id = Some(name.to_owned());
    let arn = arn(calls, name);
    if VISIBILITY_PROPERTIES.iter().any(|property| project.get(property).is_some()) {
        set_visibility(calls, &arn, project)?;
    }
    if has_webhook(project) {
        create_webhook(calls, name, project)?;
    }
    Ok(json!({ "Arn": arn, "Id": name }))
}

fn update(calls: &mut Calls<'_>, change: &Change<'_>) -> OrStop<()> {
    let name = change.identifier;
    let mut input = changed_settings(change);
    if change.affects("Tags") {
        input.insert("tags".into(), all_tags(calls, change)?);
    }

    if !input.is_empty() {
        input.insert("name".into(), json!(name));
        calls.call(CodeBuild.idempotent("UpdateProject"), Value::Object(input))?;
    }
    if change.affects_any(VISIBILITY_PROPERTIES) {
        let arn = arn(calls, name);
        set_visibility(calls, &arn, change.desired)?;
    }
    if change.affects("Triggers") { update_webhook(calls, change) } else { Ok(()) }
}

/// Returns the parameters of `UpdateProject`. It keeps what a request does not mention, so removed settings are reset.
fn changed_settings(change: &Change<'_>) -> Map<String, Value> {
    let mut input = settings(change.desired, |property| change.affects(property));
    for &property in TYPE.properties {
        if change.removes(property)
            && let Some(default) = value_after_removal(property)
        {
            // The default is written as in a template, so it is converted like a project with only this property.
            input.extend(all_settings(&json!({ property: default })));
        }
    }
    input
}

/// Returns the tags of a project that CodeBuild has described, by their keys.
fn tags_as_object(live_project: &Value) -> Value {
    let tags = items(live_project, "tags");
    tags.iter().map(|tag| (text(tag, "key").to_owned(), tag["value"].clone())).collect()
}

/// Returns the tags of the template and those that others have set, because `UpdateProject` replaces all.
fn all_tags(calls: &mut Calls<'_>, change: &Change<'_>) -> OrStop<Value> {
    let before = items(change.before, "Tags");
    let desired = items(change.desired, "Tags");
    let mut tags = items(&read(calls, change.identifier)?, "tags");
    tags.retain(|tag| before.iter().chain(&desired).all(|template_tag| template_tag["Key"] != tag["key"]));
    tags.extend(desired.iter().map(|tag| json!({ "key": tag["Key"], "value": tag["Value"] })));
    Ok(Value::Array(tags))
}

/// Returns the value that resets an optional setting that is gone from the template. Returns `None` for a property
/// that is required, or that other code resets: the tags, the visibility and the triggers.
fn value_after_removal(property: &str) -> Option<Value> {
    Some(match property {
        "AutoRetryLimit" => json!(0),
        "BadgeEnabled" => json!(false),
        "BuildBatchConfig" | "VpcConfig" => json!({}),
        "Cache" => json!({ "Type": "NO_CACHE" }),
        "ConcurrentBuildLimit" => json!(-1),
        "Description" | "SourceVersion" => json!(""),
        "EncryptionKey" => json!("alias/aws/s3"),
        "FileSystemLocations" | "SecondaryArtifacts" | "SecondarySourceVersions" | "SecondarySources" => {
            json!([])
        }
        "LogsConfig" => {
            json!({ "CloudWatchLogs": { "Status": "ENABLED" }, "S3Logs": { "Status": "DISABLED" } })
        }
        "QueuedTimeoutInMinutes" => json!(480),
        "TimeoutInMinutes" => json!(60),
        _ => return None,
    })
}

/// Like [`settings`], with every property wanted.
fn all_settings(project: &Value) -> Map<String, Value> {
    settings(project, |_| true)
}

/// Returns the wanted properties as parameters of `CreateProject` and `UpdateProject`. The visibility and the triggers
/// are always left out, because other actions set them.
fn settings(project: &Value, wanted: impl Fn(&str) -> bool) -> Map<String, Value> {
    let has_own_action = |name: &str| VISIBILITY_PROPERTIES.contains(&name) || name == "Triggers";
    let names = TYPE.properties.iter().copied().filter(|name| !has_own_action(name) && wanted(name));
    lower_camel_case(&pick(project, &names.collect::<Vec<_>>()))
}

/// Returns a project as CodeBuild describes it, or `Null` if there is none with this name.
fn read(calls: &mut Calls<'_>, name: &str) -> OrStop<Value> {
    let found = calls.call(CodeBuild.idempotent("BatchGetProjects"), json!({ "names": [name] }))?;
    Ok(found["projects"][0].clone())
}

fn arn(calls: &Calls<'_>, name: &str) -> String {
    calls.arn("codebuild", &format!("project/{name}"))
}

fn set_visibility(calls: &mut Calls<'_>, arn: &str, project: &Value) -> OrStop<()> {
    let visibility = project.get("Visibility").cloned().unwrap_or(json!("PRIVATE"));
    let mut input = json!({ "projectArn": arn, "projectVisibility": visibility });
    // A request without `resourceAccessRole` removes the role from the project.
    if let Some(role) = project.get("ResourceAccessRole") {
        input["resourceAccessRole"] = role.clone();
    }
    calls.call(CodeBuild.idempotent("UpdateProjectVisibility"), input).map(drop)
}

fn has_webhook(project: &Value) -> bool {
    project["Triggers"]["Webhook"] == true
}

/// Returns the parameters that `CreateWebhook` and `UpdateWebhook` have in common.
fn webhook_parameters(name: &str, project: &Value) -> Map<String, Value> {
    let triggers = pick(&project["Triggers"], &["BuildType", "FilterGroups", "PullRequestBuildPolicy"]);
    let mut input = Map::new();
    input.insert("projectName".to_owned(), json!(name));
    input.extend(lower_camel_case(&triggers));
    input
}

fn create_webhook(calls: &mut Calls<'_>, name: &str, project: &Value) -> OrStop<()> {
    let mut input = webhook_parameters(name, project);
    if let Some(Value::Object(given)) = project["Triggers"].get("ScopeConfiguration") {
        let mut scope = lower_camel_case(given);
        // The API requires the scope, but a template may leave it out.
        scope.entry("scope").or_insert(json!("GITHUB_ORGANIZATION"));
        input.insert("scopeConfiguration".into(), Value::Object(scope));
    }
    // An earlier try may have created it.
    calls.try_call(CodeBuild.idempotent("CreateWebhook"), Value::Object(input), &[ALREADY_EXISTS]).map(drop)
}

fn update_webhook(calls: &mut Calls<'_>, change: &Change<'_>) -> OrStop<()> {
    let name = change.identifier;
    let before = change.before;
    let desired = change.desired;

    if can_update_webhook_in_place(before, desired) {
        // `UpdateWebhook` keeps what a request does not mention, so the defaults have to be sent.
        let mut input = webhook_parameters(name, desired);
        input.entry("buildType").or_insert(json!("BUILD"));
        input.entry("filterGroups").or_insert(json!([]));
        return calls.call(CodeBuild.idempotent("UpdateWebhook"), Value::Object(input)).map(drop);
    }

    if has_webhook(before) {
        let input = json!({ "projectName": name });
        calls.call_tolerating(
            CodeBuild.idempotent("DeleteWebhook"),
            input,
            &["ResourceNotFoundException"],
        )?;
    }
    if has_webhook(desired) { create_webhook(calls, name, desired) } else { Ok(()) }
}

fn can_update_webhook_in_place(before: &Value, desired: &Value) -> bool {
    if !has_webhook(before) || !has_webhook(desired) {
        return false;
    }

    let old_triggers = &before["Triggers"];
    let new_triggers = &desired["Triggers"];
    // `UpdateWebhook` has no parameter for the scope.
    if old_triggers.get("ScopeConfiguration") != new_triggers.get("ScopeConfiguration") {
        return false;
    }

    // Only a new webhook gets CodeBuild's default policy for pull requests.
    let removes_policy = old_triggers.get("PullRequestBuildPolicy").is_some()
        && new_triggers.get("PullRequestBuildPolicy").is_none();
    !removes_policy
}
