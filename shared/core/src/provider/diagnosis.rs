//! Finds the cause of a failed call where the message of AWS does not give it. For a custom resource, it reads the
//! handler's log. For an ECS service, it reads why the tasks have stopped.
//!
//! [`diagnose`] returns a few lines, with secrets masked, which are added to the error. If AWS refuses these reads, it
//! returns nothing.

use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::time::Duration;

use indexmap::{IndexMap, IndexSet};
use regex_lite::Regex;
use serde_json::{Value, json};

use super::{Intent, Progress, Status};
use crate::arn::Arn;
use crate::name::{PhysicalId, Region};
use crate::text::clipped;
use crate::timestamp::Timestamp;

use crate::direct_calls::{Operation, ServiceRequest};
use crate::resource_types::{ECS_SERVICE, Service};
use crate::value::MASK;

/// The maximum number of lines. Errors have to fit into the state of a Step Functions execution.
const MAX_LINES: usize = 12;
/// The maximum number of characters of a line.
const MAX_LINE_LENGTH: usize = 240;
/// How often a log is read until it has the end of the invocation. CloudWatch Logs needs some seconds for it.
const MAX_LOG_READS: u32 = 5;
/// The most pages of a log that are read.
const MAX_PAGES: usize = 4;
/// The margin for clocks that differ.
const CLOCK_SKEW: Duration = Duration::from_secs(1);

/// Matches what has to be masked in a log: signed URLs, HTTP credentials, values named like secrets, and responses with
/// `NoEcho`.
static SENSITIVE: LazyLock<Option<Regex>> = LazyLock::new(|| {
    let signed_url = r#"(\?)[^\s"']*(?:X-Amz-|Signature=)[^\s"']*"#;
    // A colon without a quote before it or a space after it is part of an ARN or of an action.
    let name =
        r"(?:passw(?:or)?d|secret|token|credentials?|(?:private|api|access)_?key)_?(?:string|value|key)?";
    let named_secret = format!(r#"({name}(?:\\?["']\s*:|:\s|\s*=)\s*)(?:\\?"[^"]*"|'[^']*'|[^\s,]+)"#);
    let no_echo_line = r#"()^.*NoEcho\\?["']?\s*[:=]\s*\\?["']?true.*$"#;
    let http_credentials = r"(://[^\s/:@]+:)[^\s/@]+(@)|(\bBearer\s+|Authorization\W+Basic\s+)[\w.~+/=-]+";
    Regex::new(&format!("(?im){no_echo_line}|{signed_url}|{named_secret}|{http_credentials}")).ok()
});

/// The I/O that a diagnosis needs from the Lambda function in which it runs.
pub trait Sources {
    /// Sends a request. The error is the code with which it is refused.
    fn ask(&self, request: ServiceRequest, region: &Region) -> impl Future<Output = Result<Value, String>>;

    /// Waits for about a second.
    fn pause(&self) -> impl Future<Output = ()>;

    /// Reads a secret or an SSM parameter, so that it is masked too. Returns whether it could be read.
    fn learn(&self, arn: &str) -> impl Future<Output = bool>;

    /// Masks the secrets that the call has sent.
    fn redacted(&self, text: &str) -> String;
}

/// Returns the lines that explain a failed call, in chronological order.
pub async fn diagnose(
    sources: &impl Sources,
    region: &Region,
    intent: &Intent,
    progress: &Progress,
) -> Vec<String> {
    let Status::Failed { code, .. } = &progress.status else { return Vec::new() };
    let text = match code.as_str() {
        "HandlerFailed" => handler_log(sources, intent, MAX_LOG_READS).await,
        "HandlerSilent" => handler_log(sources, intent, 1).await,
        _ if intent.type_name == ECS_SERVICE && intent.operation != Operation::Delete => {
            stop_reasons(sources, region, intent, progress.identifier.as_ref()).await
        }
        _ => None,
    };
    // A secret may span lines, and must not be cut before it is recognized.
    text.map(|text| last_lines(&sources.redacted(&text))).unwrap_or_default()
}

/// Masks sensitive values, and returns the last lines of the text, shortened.
fn last_lines(text: &str) -> Vec<String> {
    let Some(sensitive) = SENSITIVE.as_ref() else { return Vec::new() };
    // The groups of `SENSITIVE` capture what stays readable: group 5 is the `@` after a password in a URL, and the
    // others precede the value. A group that has not matched is empty.
    let text = sensitive.replace_all(text, format!("${{1}}${{2}}${{3}}${{4}}${{6}}{MASK}${{5}}"));
    let lines: Vec<&str> =
        text.split(['\n', '\r']).map(str::trim_end).filter(|line| !line.is_empty()).collect();
    lines
        .iter()
        .skip(lines.len().saturating_sub(MAX_LINES))
        .map(|line| clipped(line, MAX_LINE_LENGTH))
        .collect()
}

/// Returns what a custom resource's handler has logged for this call, or `None` if that cannot be read safely.
async fn handler_log(sources: &impl Sources, intent: &Intent, tries: u32) -> Option<String> {
    let mut function_arn = intent.body["ResourceProperties"]["ServiceToken"].as_str()?.to_owned();
    let region = Arn::parse(&function_arn).filter(|arn| arn.service == "lambda")?.parsed_region()?;

    // The provider framework of CDK passes the event on to a function of the app, whose log says more.
    let mut log_groups = Vec::new();
    let mut secrets_to_mask = secret_arns(&intent.body);
    // At most two functions are read: the handler, and the function to which it passes the event.
    for _ in 0..2 {
        // The response is cdkd's own summary of `GetFunction`. `Secrets` has the ARNs of the secrets and SSM parameters in the function's
        // environment, and `OnEventFunction` has its variable `USER_ON_EVENT_FUNCTION_ARN`.
        let request = Service::Lambda.idempotent("GetFunction").with(json!({ "FunctionName": function_arn }));
        let configuration = &sources.ask(request, &region).await.unwrap_or_default()["Configuration"];
        let name = Arn::parse(&function_arn).and_then(|arn| arn.resource_name()).unwrap_or(&function_arn);
        let default_log_group = || format!("/aws/lambda/{name}");
        log_groups.push(configuration["LogGroup"].as_str().map_or_else(default_log_group, str::to_owned));
        secrets_to_mask.extend(secret_arns(&configuration["Secrets"]));

        let Some(on_event_function) = configuration["OnEventFunction"].as_str() else { break };
        on_event_function.clone_into(&mut function_arn);
    }

    // A handler may log the secrets that it reads itself. If one cannot be read, it cannot be masked, and so no log is
    // shown.
    for arn in secrets_to_mask {
        if !sources.learn(&arn).await {
            return None;
        }
    }

    // The inner function's log is preferred. An invocation that has not ended is used only if nothing better appears.
    let mut unfinished_log = None;
    for attempt in 1..=tries {
        for group in log_groups.iter().rev() {
            match own_invocation(&events(sources, &region, group, intent.at).await?, &intent.client_token) {
                Some(Invocation { lines, has_ended: true }) if !lines.is_empty() => {
                    return Some(lines.join("\n"));
                }
                Some(Invocation { lines, .. }) if !lines.is_empty() => {
                    unfinished_log = Some(lines.join("\n"));
                }
                // The outer function has ended, so the logs will get no further lines.
                Some(Invocation { has_ended: true, .. }) if log_groups.first() == Some(group) => {
                    return unfinished_log;
                }
                _ => {}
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
    // The ARN of a secret has seven parts. What follows them, such as a JSON key, is dropped.
    let secret_arn_in = |word: &str| {
        let parts: Vec<&str> = word.get(word.find("arn:")?..)?.split(':').take(7).collect();
        match parts.as_slice() {
            [_, _, "secretsmanager", _, _, "secret", name] if !name.is_empty() => Some(parts.join(":")),
            [_, _, "ssm", _, _, name] if name.starts_with("parameter/") => Some(parts.join(":")),
            _ => None,
        }
    };
    words.filter_map(secret_arn_in).collect()
}

/// Reads the events of a log group from a time on. Returns `None` if that is refused.
async fn events(
    sources: &impl Sources,
    region: &Region,
    group: &str,
    since: Timestamp,
) -> Option<Vec<Value>> {
    let mut events = Vec::new();
    let mut input = json!({ "logGroupName": group, "startTime": since - CLOCK_SKEW });
    for _ in 0..MAX_PAGES {
        let page = match sources
            .ask(Service::Logs.idempotent("FilterLogEvents").with(input.clone()), region)
            .await
        {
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

/// What one invocation of a Lambda function has logged.
#[derive(Debug, Default, PartialEq)]
struct Invocation {
    lines: Vec<String>,
    has_ended: bool,
}

/// Picks the invocation that has handled a call: the one that mentions the request id, or else the only one. Other
/// invocations may have logged secrets that this run cannot mask.
fn own_invocation(events: &[Value], client_token: &str) -> Option<Invocation> {
    let mut invocations = IndexMap::<String, Invocation>::new();
    // For each log stream: the id of the running invocation, and the lines that were logged before the next invocation
    // started.
    let mut streams = BTreeMap::<&str, (Option<String>, Vec<String>)>::new();
    for event in events {
        let (running_id, early_lines) =
            streams.entry(event["logStreamName"].as_str().unwrap_or_default()).or_default();
        let message = event["message"].as_str().unwrap_or_default().trim_end();
        let structured: Value = serde_json::from_str(message).unwrap_or_default();

        // Returns the request id if the event is a given line of Lambda itself, in the text or the JSON log format.
        let request_id_of_platform_line = |text_prefix: &str, json_type: &str| {
            let plain = message.strip_prefix(text_prefix).and_then(|rest| rest.split_whitespace().next());
            plain.or(if structured["type"] == json_type {
                structured["record"]["requestId"].as_str()
            } else {
                None
            })
        };

        if let Some(id) = request_id_of_platform_line("START RequestId: ", "platform.start") {
            // Lambda repeats an invocation under the same id.
            invocations
                .insert(id.to_owned(), Invocation { lines: std::mem::take(early_lines), has_ended: false });
            *running_id = Some(id.to_owned());
        } else if let Some(id) = request_id_of_platform_line("REPORT RequestId: ", "platform.report") {
            if let Some(invocation) = invocations.get_mut(id) {
                invocation.lines.extend(message.contains("Status: ").then(|| message.to_owned()));
                invocation.has_ended = true;
            }
            *running_id = None;
            *early_lines = Vec::new();
        } else if !["END RequestId: ", "INIT_START "].iter().any(|start| message.starts_with(start)) {
            let lines = running_id
                .as_ref()
                .and_then(|id| invocations.get_mut(id))
                .map_or(early_lines, |invocation| &mut invocation.lines);
            lines.push(message.to_owned());
        }
    }

    // The id of a request to a handler is the beginning of the client token, with dashes.
    let handler_request_id = client_token.get(..32).unwrap_or(client_token);
    let mentions_this_call = |invocation: &Invocation| {
        invocation.lines.iter().any(|line| line.replace('-', "").contains(handler_request_id))
    };
    // An invocation that logs a request without this call's id has handled another one.
    let logs_some_request =
        |invocation: &Invocation| invocation.lines.iter().any(|line| line.contains("LogicalResourceId"));

    let is_alone = invocations.len() == 1;
    invocations
        .into_values()
        .rfind(|invocation| mentions_this_call(invocation) || is_alone && !logs_some_request(invocation))
}

/// Returns why the tasks of an ECS service have stopped that were started since the call.
async fn stop_reasons(
    sources: &impl Sources,
    region: &Region,
    intent: &Intent,
    identifier: Option<&PhysicalId>,
) -> Option<String> {
    // The identifier of a service is `<ARN>|<cluster>`. A failed create may have none.
    let (service, cluster) = match identifier
        .or(intent.identifier.as_ref())
        .and_then(|identifier| identifier.split_once('|'))
    {
        Some((arn, cluster)) => (arn.rsplit('/').next()?, cluster),
        None => (intent.body["ServiceName"].as_str()?, intent.body["Cluster"].as_str().unwrap_or("default")),
    };

    let list_input = json!({ "cluster": cluster, "serviceName": service, "desiredStatus": "STOPPED" });
    let listed = sources.ask(Service::Ecs.idempotent("ListTasks").with(list_input), region).await.ok()?;
    let tasks = listed["taskArns"].as_array().filter(|tasks| !tasks.is_empty())?;

    let describe_request =
        Service::Ecs.idempotent("DescribeTasks").with(json!({ "cluster": cluster, "tasks": tasks }));
    let described = sources.ask(describe_request, region).await.ok()?;

    let mut lines = IndexSet::new();
    for task in described["tasks"].as_array()? {
        // Older tasks were stopped to make room for the new ones.
        let created_millis = task["createdAt"].as_f64().map(|seconds| seconds * 1000.0);
        if created_millis
            .zip(json!(intent.at - CLOCK_SKEW).as_f64())
            .is_some_and(|(created_millis, since)| created_millis < since)
        {
            continue;
        }

        lines.extend(task["stoppedReason"].as_str().map(|reason| format!("a task was stopped: {reason}")));
        for container in task["containers"].as_array().into_iter().flatten() {
            let code = container["exitCode"]
                .as_i64()
                .filter(|code| *code != 0)
                .map(|code| format!("exit code {code}"));
            let reasons: Vec<String> =
                code.into_iter().chain(container["reason"].as_str().map(str::to_owned)).collect();
            let name = container["name"].as_str().unwrap_or_default();
            lines.extend(
                (!reasons.is_empty()).then(|| format!("the container {name}: {}", reasons.join(", "))),
            );
        }
    }
    Some(Vec::from_iter(lines).join("\n"))
}

#[cfg(test)]
mod tests;
