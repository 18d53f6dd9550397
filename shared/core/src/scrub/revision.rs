//! Keeps records and their [revisions](crate::revision) tied together while secrets are removed from them.
//!
//! A revision never changes. One with a secret is written again under its new digest, and the record then names that one.

use serde_json::{Map, Value, json};

use crate::digest::Digest;
use crate::name::RecordKey;
use crate::state::Record;

/// Gives a cleaned record a new checksum, if the one of the record `before` was right.
pub fn renew_checksum(key: &RecordKey, before: &[u8], cleaned: &mut Map<String, Value>) {
    if Record::parse(before, key).is_ok_and(|before| before.is_intact())
        && let Ok(after) = Record::parse(&serde_json::to_vec(cleaned).unwrap_or_default(), key)
    {
        cleaned.insert("checksum".to_owned(), json!(after.expected_checksum()));
    }
}

/// Returns a record that names the `new` revision in the place of the `old` one, or `None` if it does not name that one.
pub fn rename(record: &[u8], old: &Digest, new: &Digest) -> Option<Vec<u8>> {
    let mut record: Value = serde_json::from_slice(record).ok()?;
    *record.pointer_mut("/deploy/revision").filter(|named| **named == json!(old))? = json!(new);
    serde_json::to_vec_pretty(&record).ok()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::state::Deploy;
    use crate::state::stack_records::StackRecords;

    #[test]
    fn a_cleaned_record_belongs_to_the_cleaned_revision_if_it_has_belonged_to_the_other() {
        let key = RecordKey::parse("Web", "eu-west-1").unwrap();
        let [old, new] = [b"old", b"new"].map(|body| Digest::of(body));
        let mut records = StackRecords::new(&key, BTreeMap::new());
        records.record.set_deploy(&Deploy::default());
        records.switch_to(old.clone());
        let record = records.writes(false).remove(0).record.unwrap().to_bytes();
        assert_eq!(rename(&record, &new, &old), None);
        let renamed = rename(&record, &old, &new).unwrap();
        let of_tool =
            String::from_utf8_lossy(&renamed).replace(r#""outputs": {}"#, r#""outputs": {"A": "a"}"#);
        for (before, is_intact) in [(renamed.as_slice(), true), (of_tool.as_bytes(), false)] {
            let mut cleaned: Map<String, Value> = serde_json::from_slice(before).unwrap();
            cleaned["outputs"] = json!({"A": "{{resolve:ssm-secure:/a}}"});
            renew_checksum(&key, before, &mut cleaned);
            let after = Record::parse(json!(cleaned).to_string().as_bytes(), &key).unwrap();
            assert_eq!((after.is_intact(), after.deploy().unwrap().revision), (is_intact, Some(new.clone())));
        }
    }
}
