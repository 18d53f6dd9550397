//! Splits the log of a Lambda function into invocations, and picks the one that has handled a call. Start at [`own_invocation`].

use std::collections::BTreeMap;

use indexmap::IndexMap;
use serde_json::Value;

use crate::timestamp::Timestamp;

/// What one invocation of a Lambda function has logged.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Invocation {
    pub(super) lines: Vec<String>,
    pub(super) has_ended: bool,
    started_at: Timestamp,
}

impl Invocation {
    fn mentions_call(&self, request_id: &str) -> bool {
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
pub(super) fn own_invocation(events: &[Value], request_id: &str, failed_at: Timestamp) -> Option<Invocation> {
    let mut invocations = group_by_invocation(events);
    // The rollback calls the handler again.
    invocations.retain(|invocation| invocation.started_at <= failed_at);
    if let Some(index) = invocations.iter().rposition(|invocation| invocation.mentions_call(request_id)) {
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
                let started_at = serde_json::from_value(event["timestamp"].clone()).unwrap_or_default();
                invocations.insert(id.clone(), Invocation { lines, has_ended: false, started_at });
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
