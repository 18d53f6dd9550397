//! Finds the cause of a failed call where the message of AWS does not give it. For a custom resource, it reads the
//! handler's log. For an ECS service, it reads why the tasks have stopped.
//!
//! [`diagnose`] returns a few lines, with secrets masked, which are added to the error. If AWS refuses these reads, it
//! returns nothing. `functions/provision/src/diagnosis.rs` calls it, and implements `Sources`.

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

/// Matches what has to be masked in a log. Its groups capture the parts that stay readable:
///
/// - A line with `NoEcho: true` is masked as a whole, so group 1 is empty.
/// - A signed URL loses its query. Group 2 is the `?`.
/// - A value that is named like a secret, as in `password=…`, is masked. Group 3 is the name and the separator.
/// - A URL loses its password. Group 4 is `://user:`, and group 5 is the `@`.
/// - An HTTP credential is masked. Group 6 is the text before it, such as `Bearer`.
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
        // The handler has just responded, so its last lines may not be in the log yet.
        "HandlerFailed" => handler_log(sources, intent, MAX_LOG_READS).await,
        // The handler's time is up, so its log has had time to arrive, and one read is enough.
        "HandlerSilent" => handler_log(sources, intent, 1).await,
        _ if intent.type_name == ECS_SERVICE && intent.operation != Operation::Delete => {
            stop_reasons(sources, region, intent, progress.identifier.as_ref()).await
        }
        _ => None,
    };
    // The secrets are masked before the text is cut, because a secret may span lines and would then not be recognized.
    text.map(|text| last_lines(&sources.redacted(&text))).unwrap_or_default()
}

/// Masks sensitive values, and returns the last lines of the text, shortened.
fn last_lines(text: &str) -> Vec<String> {
    // Without the pattern nothing could be masked, so nothing is shown.
    let Some(sensitive) = SENSITIVE.as_ref() else { return Vec::new() };
    // Only group 5 of `SENSITIVE` follows the masked value. A group that has not matched is empty.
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

/// What one invocation of a Lambda function has logged.
#[derive(Debug, Default, PartialEq)]
struct Invocation {
    lines: Vec<String>,
    has_ended: bool,
}

impl Invocation {
    fn mentions_call(&self, client_token: &str) -> bool {
        // The id of a request to a handler is the beginning of the client token, with dashes.
        let request_id = client_token.get(..32).unwrap_or(client_token);
        self.lines.iter().any(|line| line.replace('-', "").contains(request_id))
    }

    /// Whether the handler has logged a request for any custom resource. Each request has a `LogicalResourceId`.
    fn logs_any_request(&self) -> bool {
        self.lines.iter().any(|line| line.contains("LogicalResourceId"))
    }
}

/// Picks the invocation that has handled a call. That is the last one that mentions the call's request id. If none
/// does, it is the only invocation in the log, unless that one logs another request.
///
/// In doubt the result is `None`, because another invocation may have logged secrets that this run cannot mask.
fn own_invocation(events: &[Value], client_token: &str) -> Option<Invocation> {
    let mut invocations = group_by_invocation(events);
    if let Some(index) = invocations.iter().rposition(|invocation| invocation.mentions_call(client_token)) {
        return Some(invocations.swap_remove(index));
    }

    // An invocation that logs a request without this call's id has handled another one.
    if invocations.len() == 1 && !invocations[0].logs_any_request() { invocations.pop() } else { None }
}

/// What is known about a log stream while its events are read. A stream has one invocation after the other.
#[derive(Default)]
struct LogStream {
    /// The id of the invocation that has started and not yet ended.
    running_id: Option<String>,
    /// The lines that were logged before the next invocation started, such as those of a cold start.
    early_lines: Vec<String>,
}

/// Splits the events of a log group into invocations, in the order in which these have started.
fn group_by_invocation(events: &[Value]) -> Vec<Invocation> {
    let mut invocations = IndexMap::<String, Invocation>::new();
    let mut streams = BTreeMap::<&str, LogStream>::new();
    for event in events {
        let stream = streams.entry(event["logStreamName"].as_str().unwrap_or_default()).or_default();
        let message = event["message"].as_str().unwrap_or_default().trim_end();

        match LogLine::classify(message) {
            LogLine::Start { id } => {
                // Lambda repeats an invocation under the same id, and then the repeat replaces it.
                let lines = std::mem::take(&mut stream.early_lines);
                invocations.insert(id.clone(), Invocation { lines, has_ended: false });
                stream.running_id = Some(id);
            }
            LogLine::Report { id } => {
                if let Some(invocation) = invocations.get_mut(&id) {
                    // A report has a status only if the invocation has failed, for example with a timeout.
                    if message.contains("Status: ") {
                        invocation.lines.push(message.to_owned());
                    }
                    invocation.has_ended = true;
                }
                *stream = LogStream::default();
            }
            LogLine::Noise => {}
            LogLine::Output => match stream.running_id.as_ref().and_then(|id| invocations.get_mut(id)) {
                Some(running) => running.lines.push(message.to_owned()),
                None => stream.early_lines.push(message.to_owned()),
            },
        }
    }
    invocations.into_values().collect()
}

/// The kinds of lines in the log of a Lambda function.
enum LogLine {
    /// Lambda starts an invocation.
    Start { id: String },
    /// Lambda reports that an invocation has ended.
    Report { id: String },
    /// Another line of Lambda itself, which explains nothing.
    Noise,
    /// Any other line, such as one that the function's code has written.
    Output,
}

impl LogLine {
    /// Reads a line in Lambda's text or JSON log format. Both of these lines start the invocation `8f5a`:
    ///
    /// ```text
    /// START RequestId: 8f5a Version: $LATEST
    /// {"type": "platform.start", "record": {"requestId": "8f5a"}}
    /// ```
    fn classify(message: &str) -> Self {
        let structured: Value = serde_json::from_str(message).unwrap_or_default();
        if let Some(id) = invocation_id(message, &structured, "START RequestId: ", "platform.start") {
            Self::Start { id }
        } else if let Some(id) = invocation_id(message, &structured, "REPORT RequestId: ", "platform.report")
        {
            Self::Report { id }
        } else if message.starts_with("END RequestId: ") || message.starts_with("INIT_START ") {
            Self::Noise
        } else {
            Self::Output
        }
    }
}

/// Returns the id in a line of Lambda itself that begins with `text_prefix`, or that has `json_type` in the JSON log format.
fn invocation_id(message: &str, structured: &Value, text_prefix: &str, json_type: &str) -> Option<String> {
    if let Some(rest) = message.strip_prefix(text_prefix)
        && let Some(id) = rest.split_whitespace().next()
    {
        return Some(id.to_owned());
    }
    if structured["type"] == json_type {
        structured["record"]["requestId"].as_str().map(str::to_owned)
    } else {
        None
    }
}

/// Returns why tasks of an ECS service have stopped. Only the tasks that were created since the call count.
async fn stop_reasons(
    sources: &impl Sources,
    region: &Region,
    intent: &Intent,
    identifier: Option<&PhysicalId>,
) -> Option<String> {
    // The identifier of a service is `<ARN>|<cluster>`. A failed create may have none, and then the names come from the
    // desired properties.
    let identifier = identifier.or(intent.identifier.as_ref());
    let (service, cluster) = match identifier.and_then(|identifier| identifier.split_once('|')) {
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
        if is_created_before(task, intent.at - CLOCK_SKEW) {
            continue;
        }

        if let Some(reason) = task["stoppedReason"].as_str() {
            lines.insert(format!("a task was stopped: {reason}"));
        }
        if let Some(containers) = task["containers"].as_array() {
            lines.extend(containers.iter().filter_map(container_failure));
        }
    }
    Some(Vec::from_iter(lines).join("\n"))
}

fn is_created_before(task: &Value, time: Timestamp) -> bool {
    // ECS counts in seconds, and the JSON form of a `Timestamp` in milliseconds.
    let Some(created_seconds) = task["createdAt"].as_f64() else { return false };
    json!(time).as_f64().is_some_and(|millis| created_seconds * 1000.0 < millis)
}

/// Returns a line that says why a container has failed, if it has.
fn container_failure(container: &Value) -> Option<String> {
    let mut reasons = Vec::new();
    if let Some(code) = container["exitCode"].as_i64()
        && code != 0
    {
        reasons.push(format!("exit code {code}"));
    }
    if let Some(reason) = container["reason"].as_str() {
        reasons.push(reason.to_owned());
    }
    if reasons.is_empty() {
        return None;
    }

    let name = container["name"].as_str().unwrap_or_default();
    Some(format!("the container {name}: {}", reasons.join(", ")))
}

#[cfg(test)]
mod tests;
