//! Stores that are billed either on demand or by their capacity.

use serde_json::{Value, json};

/// A store that AWS has on demand, while its template gives it a capacity and leaves the mode to its default. AWS ignores a capacity
/// unless the same update ends that mode.
pub(crate) struct OnDemand {
    pub mode_property: &'static str,
    pub mode: Value,
    pub capacity_property: &'static str,
}

impl OnDemand {
    pub fn find(type_name: &str, wanted: &Value, found: &Value) -> Option<Self> {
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
        (wants_capacity && found[mode_property] == mode).then_some(Self {
            mode_property,
            mode,
            capacity_property,
        })
    }

    /// Lets the properties on record say what AWS has, so that the next deploy sees the change of the mode.
    pub fn record_in(self, properties: &mut Value) {
        if let Some(properties) = properties.as_object_mut() {
            properties.shift_remove(self.capacity_property);
            properties.insert(self.mode_property.to_owned(), self.mode);
        }
    }
}
