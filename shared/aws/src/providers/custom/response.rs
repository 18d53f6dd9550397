//! Parses the response of a handler, and checks it against the limits of CloudFormation. Start with `parse_response`.

use cdkd_core::Result;
use cdkd_core::direct_calls::Operation;
use cdkd_core::json::{self, Fault};
use cdkd_core::name::PhysicalId;
use serde_json::{Map, Value};

use crate::secrets::plaintext::wipe;

/// The maximum size of a response in bytes (AWS CloudFormation User Guide, "Custom resource response
/// objects").
pub(super) const MAX_RESPONSE_BYTES: usize = 4096;
/// The maximum length of a physical id in characters.
const MAX_ID_LENGTH: usize = 1024;

/// The response of a handler.
#[derive(Debug, PartialEq)]
pub(super) struct HandlerResponse {
    /// The reason, if the status is `FAILED`.
    pub(super) failure_reason: Option<String>,
    pub(super) physical_id: Option<PhysicalId>,
    pub(super) no_echo: bool,
    pub(super) data: Map<String, Value>,
}

/// Parses the response of a handler. The error says in words what is wrong with it.
pub(super) fn parse_response(body: &[u8], operation: Operation) -> Result<HandlerResponse, String> {
    if body.len() > MAX_RESPONSE_BYTES {
        return Err(format!(
            "the custom resource's response has more than {MAX_RESPONSE_BYTES} bytes, which is the limit"
        ));
    }
    let mut document = json::read(body).map_err(|fault| match fault {
        Fault::TooDeep => json::too_deep("the custom resource's response"),
        Fault::NotJson { .. } => "the custom resource's response is not a JSON document".to_owned(),
    })?;

    let text_field =
        |field: &str| document[field].as_str().map(str::to_owned).filter(|text| !text.is_empty());
    let failure_reason = match document["Status"].as_str() {
        Some("SUCCESS") => None,
        Some("FAILED") => Some(text_field("Reason").unwrap_or_else(|| {
            "the custom resource responded with FAILED, without a `Reason`; see the log of its handler \
             for the cause"
                .to_owned()
        })),
        _ => return Err("the custom resource's response has no `Status` of SUCCESS or FAILED".to_owned()),
    };
    let physical_id = text_field("PhysicalResourceId");
    let no_echo = document["NoEcho"] == true || document["NoEcho"] == "true";
    let data = match document["Data"].take() {
        Value::Null => Map::new(),
        Value::Object(data) => data,
        mut other => {
            // The value may be a secret, so it is overwritten in memory.
            wipe(&mut other);
            return Err("the `Data` of the custom resource's response is not an object".to_owned());
        }
    };

    if failure_reason.is_none() && operation == Operation::Create && physical_id.is_none() {
        return Err("the custom resource's response has no `PhysicalResourceId`".to_owned());
    }
    if physical_id.as_ref().is_some_and(|id| id.chars().count() > MAX_ID_LENGTH) {
        return Err(format!(
            "the `PhysicalResourceId` of the custom resource's response has more than {MAX_ID_LENGTH} characters"
        ));
    }
    Ok(HandlerResponse { failure_reason, physical_id: physical_id.map(Into::into), no_echo, data })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn s20_answers() {
        let fine = |id: Option<&str>, no_echo: bool, data: Value| {
            let data = data.as_object().cloned().unwrap_or_default();
            Ok(HandlerResponse {
                failure_reason: None,
                physical_id: id.map(str::to_owned).map(Into::into),
                no_echo,
                data,
            })
        };
        let fault = |why: &str, id: Option<&str>| {
            let failure_reason = Some(why.to_owned());
            Ok(HandlerResponse {
                failure_reason,
                physical_id: id.map(str::to_owned).map(Into::into),
                no_echo: false,
                data: Map::new(),
            })
        };
        let bad = |why: &str| Err(why.to_owned());
        let long = "x".repeat(1025);
        let table = [
            (json!({"Status": "SUCCESS", "PhysicalResourceId": "p"}), fine(Some("p"), false, json!({}))),
            (
                json!({"Status": "SUCCESS", "PhysicalResourceId": "p", "NoEcho": true, "Data": {"A": 1}}),
                fine(Some("p"), true, json!({"A": 1})),
            ),
            (json!({"Status": "FAILED", "Reason": "no", "PhysicalResourceId": "p"}), fault("no", Some("p"))),
            (
                json!({"Status": "FAILED"}),
                fault(
                    "the custom resource responded with FAILED, without a `Reason`; see the log of its \
                 handler for the cause",
                    None,
                ),
            ),
            (json!({"Status": "SUCCESS"}), bad("the custom resource's response has no `PhysicalResourceId`")),
            (
                json!({"Status": "success"}),
                bad("the custom resource's response has no `Status` of SUCCESS or FAILED"),
            ),
            (json!([]), bad("the custom resource's response has no `Status` of SUCCESS or FAILED")),
            (
                json!({"Status": "SUCCESS", "PhysicalResourceId": "p", "Data": "x"}),
                bad("the `Data` of the custom resource's response is not an object"),
            ),
            (
                json!({"Status": "SUCCESS", "PhysicalResourceId": long}),
                bad(
                    "the `PhysicalResourceId` of the custom resource's response has more than 1024 characters",
                ),
            ),
        ];
        for (response, expected) in table {
            assert_eq!(
                parse_response(response.to_string().as_bytes(), Operation::Create),
                expected,
                "{response}"
            );
        }
        let bare = json!({"Status": "SUCCESS"}).to_string();
        assert_eq!(parse_response(bare.as_bytes(), Operation::Delete), fine(None, false, json!({})));
        assert_eq!(
            parse_response(b"no", Operation::Delete),
            bad("the custom resource's response is not a JSON document")
        );
    }

    #[test]
    fn u3_an_answer_that_is_too_large_or_too_deep_is_a_failure_of_its_handler() {
        let of = |data: Value| {
            let response = json!({"Status": "SUCCESS", "PhysicalResourceId": "p", "Data": data});
            parse_response(response.to_string().as_bytes(), Operation::Create)
        };
        let lists = |levels: usize| (0..levels).fold(json!(1), |inner, _| json!([inner]));
        of(json!({ "A": lists(62) })).unwrap();
        assert_eq!(
            of(json!({ "A": lists(125) })),
            Err("the custom resource's response is nested deeper than 64 levels, which is the limit"
                .to_owned())
        );
        assert_eq!(
            of(json!({ "A": "x".repeat(4096) })),
            Err("the custom resource's response has more than 4096 bytes, which is the limit".to_owned())
        );
    }
}
