//! Locates and reads the log of a custom resource's handler in CloudWatch Logs. Start at [`HandlerLog`].

use std::time::Duration;

use indexmap::IndexSet;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use zeroize::Zeroizing;

use super::invocations::own_invocation;
use super::{CLOCK_SKEW, Sources, last_lines};
use crate::arn::Arn;
use crate::name::Region;
use crate::provider::Intent;
use crate::resource_types::Service;
use crate::secrets::redactor::{KnownSecret, Redactor};
use crate::timestamp::Timestamp;
use crate::value::Secret;

/// The most pages of a log that are read.
const MAX_PAGES: usize = 4;

/// For how long after a failure its last lines may still arrive in CloudWatch Logs.
const DELIVERY_TIME: Duration = Duration::from_secs(5);

/// The longest time that an invocation of Lambda can go on.
const LONGEST_INVOCATION: Duration = Duration::from_mins(15);

/// Where a handler has logged a failed call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HandlerLog {
    region: Region,
    /// The log group of each function, the outer one first.
    log_groups: Vec<String>,
    sent_at: Timestamp,
    failed_at: Timestamp,
    /// The id of the request to the handler, without dashes.
    request_id: String,
    /// The secrets that the handler may have logged, each as a dynamic reference with its region.
    references: Vec<(String, Option<String>)>,
}

/// The I/O with which a client reads a [`HandlerLog`].
pub trait LogReader {
    /// Calls `FilterLogEvents`. The error is the code with which it is refused.
    fn filter_events(&self, region: &Region, input: &Value) -> impl Future<Output = Result<Value, String>>;

    fn plaintext(&self, secret: &Secret, region: &Region) -> impl Future<Output = Option<String>>;

    /// Waits for about a second.
    fn pause(&self) -> impl Future<Output = ()>;
}

impl HandlerLog {
    /// Returns `None` if the handler is no Lambda function.
    pub(super) async fn locate(sources: &impl Sources, intent: &Intent) -> Option<Self> {
        let handler_arn = intent.body["ResourceProperties"]["ServiceToken"].as_str()?;
        let region = Arn::parse(handler_arn).filter(|arn| arn.service == "lambda")?.parsed_region()?;
        let functions = describe_functions(sources, &region, handler_arn).await;

        // A handler may also log the secrets that it reads itself.
        let named = secret_arns(&intent.body).into_iter().chain(functions.secret_arns).map(|arn| {
            let is_parameter = Arn::parse(&arn).is_some_and(|arn| arn.service == "ssm");
            let service = if is_parameter { "ssm-secure" } else { "secretsmanager" };
            Secret::own(format!("{{{{resolve:{service}:{arn}}}}}"))
        });
        let secrets = sources.known_secrets().into_iter().chain(named);
        let references: IndexSet<_> = secrets.map(|secret| (secret.token, secret.region)).collect();
        Some(Self {
            region,
            log_groups: functions.log_groups,
            sent_at: intent.at,
            failed_at: sources.now(),
            request_id: intent.client_token.chars().take(32).collect(),
            references: Vec::from_iter(references),
        })
    }

    /// Returns the last lines that the handler has logged for the call, with secrets masked. If they cannot be read
    /// safely, it returns a line that says where they are.
    pub async fn read(&self, reader: &impl LogReader, now: Timestamp) -> Vec<String> {
        match self.read_masked(reader, now).await {
            Some(log) => last_lines(&log),
            None => vec![format!("the handler logs to {} in {}", self.log_groups.join(" and "), self.region)],
        }
    }

    async fn read_masked(&self, reader: &impl LogReader, now: Timestamp) -> Option<String> {
        let pauses = DELIVERY_TIME.saturating_sub(now.since(self.failed_at)).as_secs();
        let log = self.wait_for_log(reader, pauses).await?;

        // A secret that cannot be read cannot be masked.
        let mut secrets = Vec::new();
        for (token, region) in &self.references {
            let secret = Secret { region: region.clone(), ..Secret::own(token.clone()) };
            secrets.push((Zeroizing::new(reader.plaintext(&secret, &self.region).await?), secret));
        }
        // The secrets are masked before the text is cut, because a secret may span lines.
        Some(Redactor::new(secrets.iter().map(|(plain, secret)| KnownSecret { plain, secret })).text(&log))
    }

    /// Reads the logs until one has an ended invocation for this call with some output. If there is none after the
    /// `pauses`, it returns the output of an invocation that is still running. Returns `None` if a read is refused.
    async fn wait_for_log(&self, reader: &impl LogReader, pauses: u64) -> Option<String> {
        let mut unfinished_log = None;
        for attempt in 0..=pauses {
            // The inner function comes first, because its log says more.
            for group in self.log_groups.iter().rev() {
                let events = self.read_events(reader, group).await?;
                let Some(invocation) = own_invocation(&events, &self.request_id, self.failed_at) else {
                    continue;
                };
                let is_outer_function = self.log_groups.first() == Some(group);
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
            if attempt < pauses {
                reader.pause().await;
            }
        }
        unfinished_log
    }

    /// Returns `None` if the read is refused.
    async fn read_events(&self, reader: &impl LogReader, group: &str) -> Option<Vec<Value>> {
        let mut events = Vec::new();
        let mut input = json!({
            "logGroupName": group, "startTime": self.sent_at - CLOCK_SKEW, "endTime": self.failed_at + LONGEST_INVOCATION,
        });
        for _ in 0..MAX_PAGES {
            let page = match reader.filter_events(&self.region, &input).await {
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
