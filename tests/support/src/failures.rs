//! Lets the deploy of any template fail at its very end, so that the undo has as much to do as possible.

use serde_json::{Value, json};

use crate::LocalAws;
use crate::picture::Result;

/// The value of the SSM parameter that AWS refuses. The error of the deploy has it too.
pub const REFUSED: &str = "fails at the end";

/// Adds a resource that AWS refuses, and that comes after all others.
pub fn add_failing_end(template: &mut Value) {
    let resources = template["Resources"].as_object().into_iter().flatten();
    let unconditional = resources.filter(|(_, resource)| resource["Condition"].is_null());
    let earlier: Vec<String> = unconditional.map(|(logical_id, _)| logical_id.clone()).collect();

    template["Resources"]["FailsAtTheEnd"] = json!({
        "Type": "AWS::SSM::Parameter", "DependsOn": earlier, "Properties": { "Type": "String", "Value": REFUSED },
    });
}

/// Lets the emulator refuse each [failing end](add_failing_end) from now on.
pub fn refuse_failing_ends(aws: &LocalAws) -> Result<()> {
    let fault = json!({
        "type": "AWS::SSM::Parameter", "operation": "CREATE", "match": REFUSED, "mode": "call", "times": null,
        "error": { "HandlerErrorCode": "InvalidRequest", "StatusMessage": REFUSED },
    });

    let response = aws.api().plain(http::Method::POST, "/_local/faults", fault.to_string().as_bytes())?;
    if response.status.is_success() { Ok(()) } else { Err(response.text()) }
}

/// Checks that a deploy has failed because of its failing end.
pub fn check_has_failed<T>(deployed: Result<T>) -> Result<()> {
    match deployed {
        Ok(_) => Err("a deploy has succeeded although AWS has refused a resource".to_owned()),
        Err(said) if said.contains(REFUSED) => Ok(()),
        Err(said) => Err(format!("a deploy has failed for another reason: {said}")),
    }
}
