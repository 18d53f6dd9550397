//! Finds the cause of a failed call where the message of AWS does not give it. [`diagnose`] returns a detail for the
//! error, or nothing if AWS refuses its reads. `functions/provision/src/diagnosis.rs` calls it, and implements `Sources`.
//!
//! - `handler_log` finds out where the handler of a custom resource logs. A log may have any secret, so only its place
//!   is stored. `cdkdctl` reads it with the permissions of its caller, and `invocations` finds the lines of the call.
//! - `stopped_tasks` asks ECS why the tasks of a service have stopped.

use std::sync::LazyLock;
use std::time::Duration;

use regex_lite::Regex;
use serde_json::{Value, json};

pub use self::handler_log::{HandlerLog, LogReader, secret_arns};
use self::stopped_tasks::stop_reasons;
use super::{Intent, Progress, Status};
use crate::direct_calls::{Operation, ServiceRequest};
use crate::error::{DIAGNOSIS, Error, HANDLER_LOG};
use crate::name::Region;
use crate::resource_types::ECS_SERVICE;
use crate::text::clipped;
use crate::timestamp::Timestamp;
use crate::value::MASK;
use crate::value::Secret;

mod handler_log;
mod invocations;
mod stopped_tasks;

/// The maximum number of lines. Errors have to fit into the state of a Step Functions execution.
const MAX_LINES: usize = 12;
/// The maximum number of characters of a line.
const MAX_LINE_LENGTH: usize = 240;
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

    fn now(&self) -> Timestamp;

    /// Returns the secrets that the invocation has read, which the handler may have got.
    fn known_secrets(&self) -> Vec<Secret>;

    /// Masks the secrets that the call has sent.
    fn redacted(&self, text: &str) -> String;
}

/// What explains a failed call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Diagnosis {
    /// Lines with secrets masked, in chronological order.
    Lines(Vec<String>),
    HandlerLog(HandlerLog),
}

impl Diagnosis {
    pub(crate) fn add_to(self, error: Error) -> Error {
        match self {
            Self::Lines(lines) => error.detail(DIAGNOSIS, lines),
            Self::HandlerLog(log) => error.detail(HANDLER_LOG, json!(log)),
        }
    }
}

pub async fn diagnose(
    sources: &impl Sources,
    region: &Region,
    intent: &Intent,
    progress: &Progress,
) -> Option<Diagnosis> {
    let Status::Failed { code, .. } = &progress.status else { return None };
    if ["HandlerFailed", "HandlerSilent"].contains(&code.as_str()) {
        return HandlerLog::locate(sources, intent).await.map(Diagnosis::HandlerLog);
    }
    if intent.type_name != ECS_SERVICE || intent.operation == Operation::Delete {
        return None;
    }
    let reasons = stop_reasons(sources, region, intent, progress.identifier.as_ref()).await?;
    // The secrets are masked before the text is cut, because a secret may span lines and would then not be recognized.
    let lines = last_lines(&sources.redacted(&reasons));
    (!lines.is_empty()).then_some(Diagnosis::Lines(lines))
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

#[cfg(test)]
mod tests;
