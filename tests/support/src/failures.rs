//! Lets the deploy of any template fail or hang at its very end, so that the rollback has as much to do as possible.

use serde_json::{Value, json};

use crate::picture::Result;
use crate::{Api, LocalAws};

/// The value of the SSM parameter that AWS refuses. The error of the deploy has it too.
pub const REFUSED: &str = "fails at the end";

/// The value of the SSM parameter whose create does not end.
const HANGING: &str = "hangs at the end";

/// Adds a resource that AWS refuses, and that comes after all others.
pub fn add_failing_end(template: &mut Value) {
    add_end(template, REFUSED);
}

/// Adds a resource whose create does not end, and that comes after all others.
pub fn add_hanging_end(template: &mut Value) {
    add_end(template, HANGING);
}

fn add_end(template: &mut Value, value: &str) {
    let resources = template["Resources"].as_object().into_iter().flatten();
    let unconditional = resources.filter(|(_, resource)| resource["Condition"].is_null());
    let earlier: Vec<String> = unconditional.map(|(logical_id, _)| logical_id.clone()).collect();

    template["Resources"]["FailsAtTheEnd"] = json!({
        "Type": "AWS::SSM::Parameter", "DependsOn": earlier, "Properties": { "Type": "String", "Value": value },
    });
}

/// Lets the emulator refuse each [failing end](add_failing_end) from now on.
pub fn refuse_failing_ends(aws: &LocalAws) -> Result<()> {
    let fault = json!({
        "type": "AWS::SSM::Parameter", "operation": "CREATE", "match": REFUSED, "mode": "call", "times": null,
        "error": { "HandlerErrorCode": "InvalidRequest", "StatusMessage": REFUSED },
    });

    add_fault(aws.api(), &fault)
}

/// Lets the create of each [hanging end](add_hanging_end) take an hour from now on.
pub fn delay_hanging_ends(api: &Api) -> Result<()> {
    let fault = json!({
        "type": "AWS::SSM::Parameter", "operation": "CREATE", "match": HANGING, "mode": "delay", "delay": 3600, "times": null,
    });
    add_fault(api, &fault)
}

/// Returns how many creates of hanging ends have begun.
pub fn count_hanging_ends(api: &Api) -> Result<u64> {
    let response = api.plain(http::Method::GET, "/_local/faults", &[])?;
    let listed: Value = serde_json::from_slice(&response.body).map_err(|error| error.to_string())?;

    let faults = listed["faults"].as_array().into_iter().flatten();
    Ok(faults.filter(|fault| fault["match"] == HANGING).filter_map(|fault| fault["hits"].as_u64()).sum())
}

/// Gives the emulator a fault of Cloud Control.
pub fn add_fault(api: &Api, fault: &Value) -> Result<()> {
    let response = api.plain(http::Method::POST, "/_local/faults", fault.to_string().as_bytes())?;
    if response.status.is_success() { Ok(()) } else { Err(response.text()) }
}

/// Lets the operations of Cloud Control end that are in progress.
pub fn end_delays(api: &Api) -> Result<()> {
    let response = api.plain(http::Method::DELETE, "/_local/delays", &[])?;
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
