//! The handler of custom resources. It replaces its resource when `Key` changes.

use serde_json::{Value, json};

use crate::aws::Account;
use crate::aws::cloud::{Actor, text};
use crate::aws::faults::FaultTiming;
use crate::lifecycle::cloud::key;
use crate::lifecycle::types::CUSTOM;

/// Carries out an event, and returns the response.
pub fn handle(account: &Account, actor: &Actor, event: &Value) -> Value {
    let failing = account.faults.borrow_mut().failing.take();
    let mut cloud = account.things.cloud.borrow_mut();
    cloud.admit(actor);
    let mut own = key(CUSTOM, event["PhysicalResourceId"].as_str().unwrap_or("nothing"));
    let properties = event["ResourceProperties"].clone();
    let stays = cloud.objects.get(&own).is_some_and(|object| object.properties["Key"] == properties["Key"]);
    match (text(event, "RequestType"), failing.map(|failing| failing.timing)) {
        // Nobody could tell that a handler has deleted or replaced although it says otherwise.
        (_, Some(FaultTiming::Early)) | ("Delete", Some(_)) => {}
        ("Delete", None) => drop(cloud.delete(&own)),
        _ if stays => drop(cloud.change(&own, |known| *known = properties)),
        ("Update", Some(_)) => {}
        _ => own.1 = cloud.create(CUSTOM, properties),
    }
    let status = if failing.is_some() { "FAILED" } else { "SUCCESS" };
    json!({ "Status": status, "PhysicalResourceId": own.1, "Reason": "the handler has failed" })
}
