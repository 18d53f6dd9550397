//! Points an `AWS::Lambda::Alias` at a new version by a direct call to Lambda. Many deploys make this update, and Cloud
//! Control is slower. Every other call for an alias goes through Cloud Control.
//!
//! Source: AWS Lambda API Reference.

use serde_json::{Map, Value, json};

use super::lambda_function::change_existing;
use super::{Calls, Change, OrStop, Stop, text};

pub(super) const NAME: &str = "AWS::Lambda::Alias";

pub(super) fn update(calls: &mut Calls<'_>, change: &Change<'_>) -> OrStop<Map<String, Value>> {
    change.must_only_change(NAME, "Name", &["Description", "FunctionVersion"])?;
    // CloudFormation's handler waits until provisioned concurrency is ready for the new version, and knows how to
    // shift traffic between versions.
    let needs_the_handler = change.desired.get("ProvisionedConcurrencyConfig").is_some()
        || change.desired.get("RoutingConfig").is_some();
    if needs_the_handler {
        return Err(Stop::ByCloudControl);
    }

    let (function, name) = change.identifier.rsplit_once(':').ok_or(Stop::ByCloudControl)?;
    let input = json!({
        "FunctionName": function, "Name": name, "FunctionVersion": change.desired["FunctionVersion"],
        "Description": text(change.desired, "Description"),
        // Weights that somebody has set by hand would keep old code live.
        "RoutingConfig": { "AdditionalVersionWeights": {} },
    });
    change_existing(calls, "UpdateAlias", input).map(|_| Map::new())
}
