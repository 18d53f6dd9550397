//! Keeps in a request token where and until when the response of a handler is expected, and derives the progress of the
//! call from that. Start with `Ticket`.

use cdkd_core::direct_calls::Operation;
use cdkd_core::name::PhysicalId;
use cdkd_core::provider::{Progress, Status, custom};
use cdkd_core::timestamp::Timestamp;

use crate::system;

/// Says where and until when a handler's response is expected. The journal stores it as the request token of the call, in the form
/// `answer:{operation}:{deadline}:{key}`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Ticket {
    pub(super) operation: Operation,
    /// The time until which the handler has to answer.
    pub(super) deadline: Timestamp,
    /// The key of the response in the runs bucket, or `{region}/{key}` in the bucket of another region.
    pub(super) key: String,
}

const TICKET_PREFIX: &str = "answer:";

impl Ticket {
    fn to_text(&self) -> String {
        format!("{TICKET_PREFIX}{}:{}:{}", self.operation.name(), self.deadline.as_millis(), self.key)
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut parts = text.strip_prefix(TICKET_PREFIX)?.splitn(3, ':');
        let operation = Operation::parse(parts.next()?)?;
        let deadline = Timestamp::from_millis(parts.next()?.parse().ok()?);
        Some(Self { operation, deadline, key: parts.next()?.to_owned() })
    }

    /// Returns the client token of the call.
    fn client_token(&self) -> &str {
        self.key.rsplit('/').next().unwrap_or_default()
    }

    pub(super) fn progress(&self, status: Status) -> Progress {
        Progress { request_token: self.to_text(), status, identifier: None, model: None, retry_after: None }
    }

    /// Returns the progress of a call whose handler has not responded. The call has failed if the deadline has passed.
    pub(super) fn progress_without_response(&self) -> Progress {
        let status = custom::status_without_response(self.deadline, system::now());
        let identifier = if status == Status::InProgress { None } else { self.placeholder_id() };
        Progress { identifier, ..self.progress(status) }
    }

    /// Returns the progress of a call whose handler has reported a failure, or has sent an invalid response.
    pub(super) fn failure(&self, message: String, reported_id: Option<PhysicalId>) -> Progress {
        let status = Status::Failed { code: "HandlerFailed".to_owned(), message };
        Progress { identifier: reported_id.or_else(|| self.placeholder_id()), ..self.progress(status) }
    }

    /// Returns a made-up physical id for a failed create, and `None` for an update or a delete.
    ///
    /// A handler may create something, and then time out before it reports an id. cdkd later sends the handler a
    /// `Delete` request, which needs a `PhysicalResourceId`.
    fn placeholder_id(&self) -> Option<PhysicalId> {
        if self.operation != Operation::Create {
            return None;
        }
        let token_start = self.client_token().get(..16).unwrap_or_default();
        Some(PhysicalId::from(format!("cdkd-{token_start}")))
    }
}

/// Returns the key of the response that a request token stands for, as `Handlers::delete_response` takes it. It is
/// `None` if the token is not that of a custom resource.
pub fn response_key_in_token(request_token: &str) -> Option<&str> {
    request_token.strip_prefix(TICKET_PREFIX)?.splitn(3, ':').nth(2)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::providers::custom::response_key;
    use crate::store::stack::Run;

    fn run(name: &str) -> Run {
        let arn = format!("arn:aws:states:eu-west-1:123456789012:execution:cdkd-deploy:{name}");
        Run::from_execution(&arn).unwrap()
    }

    #[test]
    fn a_ticket_is_read_back() {
        let ticket = Ticket {
            operation: Operation::Update,
            deadline: Timestamp::from_millis(1_796_070_352_000),
            key: response_key(&run("a:b"), "t"),
        };
        assert_eq!(ticket.key, "answers/a:b/t");
        assert_eq!(Ticket::parse(&ticket.to_text()), Some(ticket.clone()));
        assert_eq!(ticket.client_token(), "t");
        assert_eq!(response_key_in_token(&ticket.to_text()), Some("answers/a:b/t"));
        assert_eq!(response_key_in_token("token"), None);
        for text in ["", "token", "answer:", "answer:create:soon:k", "answer:make:1:k"] {
            assert_eq!(Ticket::parse(text), None, "{text}");
        }
    }
}
