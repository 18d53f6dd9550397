//! Reads the log of a custom resource's handler from CloudWatch Logs, after it has learned which secrets to mask. Start at
//! [`handler_log()`].

use indexmap::IndexSet;
use serde_json::{Value, json};

use super::invocations::own_invocation;
use super::{CLOCK_SKEW, Sources};
use crate::arn::Arn;
use crate::name::Region;
use crate::provider::Intent;
use crate::resource_types::Service;
use crate::timestamp::Timestamp;

/// The most pages of a log that are read.
const MAX_PAGES: usize = 4;

/// Returns what a custom resource's handler has logged for this call, or `None` if that cannot be read safely.
pub(super) async fn handler_log(sources: &impl Sources, intent: &Intent, tries: u32) -> Option<String> {
    let handler_arn = intent.body["ResourceProperties"]["ServiceToken"].as_str()?;
    let region = Arn::parse(handler_arn).filter(|arn| arn.service == "lambda")?.parsed_region()?;
    let functions = describe_functions(sources, &region, handler_arn).await;

    // A handler may log the secrets that it reads itself. If one cannot be read, it cannot be masked, and so no log is
    // shown.
    let mut secrets_to_mask = secret_arns(&intent.body);
    secrets_to_mask.extend(functions.secret_arns);
    for arn in secrets_to_mask {
        if !sources.learn(&arn).await {
            return None;
        }
    }

    wait_for_log(sources, &region, intent, &functions.log_groups, tries).await
}

/// The Lambda functions that handle a custom resource. With CDK's provider framework there are two: the *outer* one is the
/// handler, and passes the event on to the *inner* one, which belongs to the app.
#[derive(Default)]
struct HandlerFunctions {
    /// The log group of each function, the outer one first.
    log_groups: Vec<String>,
    /// The secrets and SSM parameters that the environments of the functions name.
    secret_arns: IndexSet<String>,
}

/// Reads the configuration of the handler, and of its inner function if it has one. If a read is refused, the function
/// is taken to have the default log group and no secrets.
async fn describe_functions(sources: &impl Sources, region: &Region, handler_arn: &str) -> HandlerFunctions {
    const MAX_FUNCTIONS: usize = 2;

    let mut functions = HandlerFunctions::default();
    let mut function_arn = handler_arn.to_owned();
    for _ in 0..MAX_FUNCTIONS {
        // The response is cdkd's own summary of `GetFunction`. `Secrets` has the ARNs of the secrets and SSM parameters
        // in the function's environment. `OnEventFunction` has its variable `USER_ON_EVENT_FUNCTION_ARN`, in which the
        // provider framework names the inner function.
        let request = Service::Lambda.idempotent("GetFunction").with(json!({ "FunctionName": function_arn }));
        let configuration = &sources.ask(request, region).await.unwrap_or_default()["Configuration"];
        functions.log_groups.push(log_group(&function_arn, configuration));
        functions.secret_arns.extend(secret_arns(&configuration["Secrets"]));

        let Some(on_event_function) = configuration["OnEventFunction"].as_str() else { break };
        on_event_function.clone_into(&mut function_arn);
    }
    functions
}

/// Returns the log group that a function has configured, or else Lambda's default.
fn log_group(function_arn: &str, configuration: &Value) -> String {
    if let Some(configured) = configuration["LogGroup"].as_str() {
        return configured.to_owned();
    }
    let name = Arn::parse(function_arn).and_then(|arn| arn.resource_name()).unwrap_or(function_arn);
    format!("/aws/lambda/{name}")
}

/// Reads the logs up to `tries` times, until one has an ended invocation for this call with some output. If there is
/// none, it returns the output of an invocation that is still running. Returns `None` if a read is refused.
async fn wait_for_log(
    sources: &impl Sources,
    region: &Region,
    intent: &Intent,
    log_groups: &[String],
    tries: u32,
) -> Option<String> {
    let mut unfinished_log = None;
    for attempt in 1..=tries {
        // The inner function comes first, because its log says more.
        for group in log_groups.iter().rev() {
            let events = read_events(sources, region, group, intent.at).await?;
            let Some(invocation) = own_invocation(&events, &intent.client_token) else { continue };

            let is_outer_function = log_groups.first() == Some(group);
            if !invocation.lines.is_empty() {
                let log = invocation.lines.join("\n");
                if invocation.has_ended {
                    return Some(log);
                }
                unfinished_log = Some(log);
            } else if invocation.has_ended && is_outer_function {
                // The handler itself has ended without output, so further reads would find nothing new.
                return unfinished_log;
            }
        }
        if attempt < tries {
            sources.pause().await;
        }
    }
    unfinished_log
}

/// Returns the ARNs of secrets and SSM parameters that stand in a value.
pub fn secret_arns(value: &Value) -> IndexSet<String> {
    let text = value.to_string();
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && !":/_+=.@-".contains(letter));
    words.filter_map(secret_arn_in).collect()
}

/// Returns the ARN of a secret or an SSM parameter if a word has one.
fn secret_arn_in(word: &str) -> Option<String> {
    let start = word.find("arn:")?;
    // The ARN of a secret has seven parts. What follows them, such as a JSON key, is dropped.
    let parts: Vec<&str> = word.get(start..)?.split(':').take(7).collect();
    match parts.as_slice() {
        [_, _, "secretsmanager", _, _, "secret", name] if !name.is_empty() => Some(parts.join(":")),
        [_, _, "ssm", _, _, name] if name.starts_with("parameter/") => Some(parts.join(":")),
        _ => None,
    }
}

/// Reads the events of a log group from a time on. Returns `None` if that is refused.
async fn read_events(
    sources: &impl Sources,
    region: &Region,
    group: &str,
    since: Timestamp,
) -> Option<Vec<Value>> {
    let mut events = Vec::new();
    let mut input = json!({ "logGroupName": group, "startTime": since - CLOCK_SKEW });
    for _ in 0..MAX_PAGES {
        let request = Service::Logs.idempotent("FilterLogEvents").with(input.clone());
        let page = match sources.ask(request, region).await {
            // Lambda creates the group when the function logs for the first time.
            Err(code) if code == "ResourceNotFoundException" => break,
            page => page.ok()?,
        };
        events.extend(page["events"].as_array().into_iter().flatten().cloned());
        let Some(token) = page["nextToken"].as_str() else { break };
        input["nextToken"] = json!(token);
    }
    Some(events)
}
