//! Converts an [`Error`] to a [`Cause`], in which it travels between functions and is stored, and back.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::{Code, Error};

/// The form of an error in the responses of functions and in documents.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Cause {
    /// The name of a [`Code`]. If an execution ended without an error of cdkd, this is its status in Step
    /// Functions, such as `TIMED_OUT`.
    pub code: String,
    pub message: String,
    pub hint: Option<String>,
    pub details: Map<String, Value>,
}

impl Cause {
    /// Converts the cause back into an error. A status such as `TIMED_OUT` is no code, and becomes an `InternalError`.
    pub fn to_error(&self) -> Error {
        Error::from_cause(&serde_json::json!(self))
    }

    /// Leaves out the details, which may be too long for a response (requirement F8).
    #[must_use]
    pub fn abridged(self) -> Self {
        Self { details: Map::new(), ..self }
    }
}

impl From<&Error> for Cause {
    fn from(error: &Error) -> Self {
        let mut details = error.0.details.clone();
        if let Some(location) = &error.0.location {
            location.add_to_details(&mut details);
        }
        Self {
            code: error.0.code.name().to_owned(),
            message: error.message_with_location(),
            hint: error.hint_or_default().map(str::to_owned),
            details,
        }
    }
}

impl Error {
    /// Returns the [`Cause`] as JSON: `{code, message, hint, details}`.
    pub fn cause(&self) -> Value {
        json!(Cause::from(self))
    }

    /// Reads a document that [`cause`](Self::cause) wrote. Any other value becomes a [`Code::InternalError`]
    /// that has the value in its details.
    ///
    /// The location survives only in the message and the details. A combined error comes back as a single one, with
    /// its errors in `details.errors`.
    pub fn from_cause(cause: &Value) -> Self {
        let code = cause["code"].as_str().and_then(Code::from_name);
        let (Some(code), Some(message)) = (code, cause["message"].as_str()) else {
            return Self::new(
                Code::InternalError,
                "one of cdkd's Lambda functions failed without saying why",
            )
            .detail("cause", cause.clone());
        };

        let mut error = Self::new(code, message);
        error.0.hint = cause["hint"].as_str().map(str::to_owned);
        if let Some(details) = cause["details"].as_object() {
            error.0.details.clone_from(details);
        }
        error
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::TemplateLocation;

    #[test]
    fn a_cause_says_what_happened_to_whom_and_how_to_fix_it() {
        let location = TemplateLocation::stack("Web").at("Queue").down("Resources").down("Queue");
        let error = Error::new(Code::UnresolvedReference, "`Ref` names `Topicc`, which the template lacks")
            .hint("did you mean `Topic`?")
            .location(&location);
        let cause = error.cause();
        assert_eq!(
            cause,
            json!({
                "code": "UnresolvedReference",
                "message": "`Ref` names `Topicc`, which the template lacks (stack `Web`, resource `Queue`, at `Resources.Queue`)",
                "hint": "did you mean `Topic`?",
                "details": {"stack": "Web", "logicalId": "Queue", "path": "Resources.Queue"},
            })
        );
        assert_eq!(Error::from_cause(&cause).cause(), cause);
    }
}
