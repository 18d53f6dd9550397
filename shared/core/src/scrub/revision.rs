//! Renews the checksum of a state record after the scrub has removed secrets from it.
//!
//! The checksum tells cdkd that no other tool has changed the record since it was deployed from its [revision](crate::revision),
//! the stored templates and settings. The scrub's own edit must not look like such a change.

use serde_json::{Map, Value, json};

use crate::name::RecordKey;
use crate::state::Record;

/// Gives the `cleaned` record a new checksum, but only if the record had a valid checksum `before` it was cleaned.
pub fn renew_checksum(key: &RecordKey, before: &[u8], cleaned: &mut Map<String, Value>) {
    if Record::parse(before, key).is_ok_and(|before| before.is_intact())
        && let Ok(after) = Record::parse(&serde_json::to_vec(cleaned).unwrap_or_default(), key)
    {
        cleaned.insert("checksum".to_owned(), json!(after.expected_checksum()));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::digest::Digest;
    use crate::state::Deploy;
    use crate::state::stack_records::StackRecords;

    #[test]
    fn a_cleaned_record_belongs_to_its_revision_only_if_it_did_before() {
        let key = RecordKey::parse("Web", "eu-west-1").unwrap();
        let mut records = StackRecords::new(&key, BTreeMap::new());
        records.record.set_deploy(&Deploy::default());
        records.switch_to(Digest::compute(b"revision"));
        let record = records.writes(false).remove(0).record.unwrap().to_bytes();
        let of_tool =
            String::from_utf8_lossy(&record).replace(r#""outputs": {}"#, r#""outputs": {"A": "a"}"#);
        for (before, is_intact) in [(record.as_slice(), true), (of_tool.as_bytes(), false)] {
            let mut cleaned: Map<String, Value> = serde_json::from_slice(before).unwrap();
            cleaned["outputs"] = json!({"A": "{{resolve:ssm-secure:/a}}"});
            renew_checksum(&key, before, &mut cleaned);
            let after = Record::parse(json!(cleaned).to_string().as_bytes(), &key).unwrap();
            assert_eq!(after.is_intact(), is_intact);
        }
    }
}
