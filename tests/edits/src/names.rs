//! Replaces generated names by the addresses of their resources, so that two accounts can be compared.
//!
//! This is all for which the state records are read. A wrong record cannot hide a fault: whatever the names are called, the
//! services of both accounts have to say the same about them.

use std::collections::BTreeMap;

use cdkd_test_support::Api;
use cdkd_test_support::picture::{Id, id_of, text};
use serde_json::Value;

use crate::Result;

#[derive(Default)]
pub struct Names {
    /// The resources that have a name of their own, by their addresses: `Stack.LogicalId`, or `Stack.Nested~LogicalId`.
    resources: BTreeMap<String, Id>,
}

impl Names {
    pub fn read(api: &Api, state_bucket: &str) -> Result<Self> {
        let mut resources = BTreeMap::new();
        for key in api.list_objects(state_bucket, "cdkd/")?.iter().filter(|key| key.ends_with("/state.json"))
        {
            let record = api.get_object(state_bucket, key)?.unwrap_or_default();
            let record: Value = serde_json::from_slice(&record).map_err(|error| format!("{key}: {error}"))?;
            let stack = key.split('/').nth(1).unwrap_or_default();
            for (logical_id, row) in record["resources"].as_object().into_iter().flatten() {
                let id = id_of(text(&row["resourceType"]), text(&row["physicalId"]));
                resources.extend(id.map(|id| (format!("{stack}~{logical_id}").replacen('~', ".", 1), id)));
            }
        }
        Ok(Self { resources })
    }

    pub fn at(&self, address: &str) -> Result<&Id> {
        self.resources.get(address).ok_or_else(|| format!("`{address}` is in no state record"))
    }

    pub fn address(&self, id: &Id) -> Option<&str> {
        self.resources.iter().find(|(_, other)| *other == id).map(|(address, _)| address.as_str())
    }

    /// Returns a function that replaces each generated name in a text by `<address>`.
    pub fn replacer(&self) -> impl Fn(&str) -> String {
        let mut names: Vec<(&str, String)> =
            self.resources.iter().map(|(address, id)| (id.name.as_str(), format!("<{address}>"))).collect();
        // The name of a version contains that of its function.
        names.sort_by_key(|(name, _)| std::cmp::Reverse(name.len()));
        move |text| {
            let contained = names.iter().filter(|(name, _)| text.contains(name));
            contained.fold(text.to_owned(), |text, (name, address)| text.replace(name, address))
        }
    }
}
