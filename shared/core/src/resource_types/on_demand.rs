//! Handles the import of a table or stream that is billed on demand in AWS, while its template sets a capacity and
//! omits the billing mode.
//!
//! AWS ignores a capacity unless the same update also ends the on-demand mode. So the import records the mode that AWS
//! has, and the next deploy sees that it changes.

use serde_json::{Value, json};

/// The on-demand mode that a resource has in AWS, and the names of the properties concerned.
pub(crate) struct OnDemand {
    pub mode_property: &'static str,
    pub mode: Value,
    pub capacity_property: &'static str,
}

impl OnDemand {
    /// Returns the mode if the `live` model is on demand, and the `wanted` properties have a capacity but no mode.
    pub fn find(type_name: &str, wanted: &Value, live: &Value) -> Option<Self> {
        let (mode_property, mode, capacity_property) = match type_name {
            "AWS::DynamoDB::Table" => ("BillingMode", json!("PAY_PER_REQUEST"), "ProvisionedThroughput"),
            "AWS::DynamoDB::GlobalTable" => {
                ("BillingMode", json!("PAY_PER_REQUEST"), "WriteProvisionedThroughputSettings")
            }
            "AWS::Kinesis::Stream" => {
                ("StreamModeDetails", json!({ "StreamMode": "ON_DEMAND" }), "ShardCount")
            }
            _ => return None,
        };

        let wants_capacity = wanted.get(capacity_property).is_some() && wanted.get(mode_property).is_none();
        let is_on_demand = live[mode_property] == mode;
        if wants_capacity && is_on_demand {
            Some(Self { mode_property, mode, capacity_property })
        } else {
            None
        }
    }

    /// Replaces the capacity by the on-demand mode in the properties of an imported resource, so that its update changes
    /// the mode.
    pub fn record_in(self, properties: &mut Value) {
        if let Some(properties) = properties.as_object_mut() {
            properties.shift_remove(self.capacity_property);
            properties.insert(self.mode_property.to_owned(), self.mode);
        }
    }
}
