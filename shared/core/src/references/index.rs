//! `exports.json`: the index of a region's exports. It spares an import the search through all records.
//!
//! The index is only a hint. An import is verified with the record of its producer, and a destroy does not
//! use the index at all. It can be rebuilt from the records at any time.

use serde_json::{Map, Value, json};

use super::extract::RecordReferences;
use crate::error::{Code, Error, Result};
use crate::name::{RecordKey, Region};
use crate::value::same;

/// The format version of the index that cdkd writes, and the only one that it reads.
pub const INDEX_VERSION: u64 = 1;

/// Returns the key of the index in the state bucket: `{prefix}/_index/{region}/exports.json`.
pub fn place(prefix: &str, region: &Region) -> String {
    format!("{prefix}/_index/{region}/exports.json")
}

/// The index of a region. Fields that this version of cdkd does not know are kept.
#[derive(Clone, Debug, PartialEq)]
pub struct Index {
    region: Region,
    document: Map<String, Value>,
}

/// What the index says about an export.
#[derive(Clone, Debug, PartialEq)]
pub struct IndexEntry {
    /// The value in stored form.
    pub value: Value,
    pub producer: RecordKey,
    /// The `ETag` of the record from which the value was read, if it is known. Imports verify the value in any case.
    pub etag: Option<String>,
}

/// The result of reading an index.
#[derive(Clone, Debug, PartialEq)]
pub enum ParsedIndex {
    Index(Index),
    /// The document is not a valid index. It has to be rebuilt from the records.
    Corrupt,
}

impl Index {
    /// Creates an index without entries.
    pub fn new(region: &Region) -> Self {
        let mut document = Map::new();
        document.insert("indexVersion".into(), json!(INDEX_VERSION));
        document.insert("region".into(), json!(region.as_str()));
        document.insert("exports".into(), json!({}));
        Self { region: region.clone(), document }
    }

    /// Reads an index.
    ///
    /// # Errors
    /// Returns [`Code::UnsupportedIndexVersion`] for an index that a newer tool has written. Such an index is
    /// never overwritten, not even to rebuild it (requirement E11).
    pub fn parse(body: &[u8], region: &Region) -> Result<ParsedIndex> {
        let Ok(Value::Object(document)) = serde_json::from_slice(body) else {
            return Ok(ParsedIndex::Corrupt);
        };
        let version = document.get("indexVersion").unwrap_or(&Value::Null);
        if version.as_u64() != Some(INDEX_VERSION) {
            // Every greater number is a newer version, however it is written. Anything else never was one.
            if version.as_f64().is_some_and(|version| version > 1.0) {
                let message = format!(
                    "the index of exports of {region} has version {version}; this cdkd reads {INDEX_VERSION}"
                );
                return Err(Error::new(Code::UnsupportedIndexVersion, message)
                    .hint("a newer tool has written it: upgrade cdkd; the index was not touched")
                    .detail("region", region.as_str()));
            }
            return Ok(ParsedIndex::Corrupt);
        }
        let entries = document.get("exports").and_then(Value::as_object);
        let whole = entries.is_some_and(|entries| entries.values().all(|entry| read(entry).is_some()));
        let here = document.get("region").is_none_or(|named| named.as_str() == Some(region.as_str()));
        Ok(if whole && here {
            ParsedIndex::Index(Self { region: region.clone(), document })
        } else {
            ParsedIndex::Corrupt
        })
    }

    /// Creates the index of a region from its records, each with its `ETag` if that is known. Their order does not
    /// matter: if several could give a name its value, `precedence` decides. Records of other regions are ignored.
    pub fn rebuild<'r>(
        region: &Region,
        records: impl IntoIterator<Item = (&'r RecordKey, &'r RecordReferences, Option<&'r str>)>,
    ) -> Self {
        let records = records.into_iter().filter(|(key, ..)| key.region == *region);
        let mut exports: Vec<_> = records
            .flat_map(|(key, record, etag)| {
                record
                    .exports
                    .iter()
                    .map(move |(name, value)| (precedence(key, record, name), key, name, value, etag))
            })
            .collect();
        exports.sort_by_key(|(rank, ..)| *rank);
        let mut index = Self::new(region);
        for (_, key, name, value, etag) in exports {
            if index.lookup(name).is_none() {
                let etag = etag.map(str::to_owned);
                index.patch(name, &IndexEntry { value: value.clone(), producer: key.clone(), etag });
            }
        }
        index.sort();
        index
    }

    /// Returns the document as it is stored, indented by two spaces.
    pub fn to_bytes(&self) -> Vec<u8> {
        serde_json::to_vec_pretty(&self.document).unwrap_or_default()
    }

    pub fn region(&self) -> &Region {
        &self.region
    }

    pub fn lookup(&self, name: &str) -> Option<IndexEntry> {
        let entry = read(self.exports()?.get(name)?)?;
        // An import looks only at its own region (requirement E32), so an entry of another region does not count.
        (entry.producer.region == self.region).then_some(entry)
    }

    /// Returns the exported names in the order of the document.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.exports().into_iter().flatten().map(|(name, _)| name.as_str())
    }

    /// Updates the entries of a stack from its record. Exports that it no longer has are removed.
    ///
    /// A record of version 9 owns the names that it exports, so it takes them over from any other stack. An
    /// older record owns no name and gets only those that are free (requirements E1, E4). So the order in which two
    /// such stacks are indexed does not matter. An export that is only held takes no name from another stack either.
    pub fn update_for_stack(&mut self, key: &RecordKey, record: &RecordReferences, etag: Option<&str>) {
        if key.region != self.region {
            return;
        }
        self.retain(|name, entry| entry.producer != *key || record.exports.contains_key(name));
        for (name, value) in &record.exports {
            let owner = self.lookup(name).map(|entry| entry.producer);
            if owner.is_none_or(|owner| owner == *key || record.says_exports && !record.only_holds(name)) {
                let value = value.clone();
                let etag = etag.map(str::to_owned);
                self.patch(name, &IndexEntry { value, producer: key.clone(), etag });
            }
        }
    }

    /// Removes the entries of a stack that no longer exists.
    pub fn remove_for_stack(&mut self, key: &RecordKey) {
        self.retain(|_, entry| entry.producer != *key);
    }

    /// Sets one entry. If its producer stays the same, its unknown fields are kept.
    pub fn patch(&mut self, name: &str, entry: &IndexEntry) {
        let exports = self.document.entry("exports").or_insert_with(|| json!({}));
        let Some(exports) = exports.as_object_mut() else { return };
        let known = exports
            .get(name)
            .filter(|known| read(known).is_some_and(|known| known.producer == entry.producer));
        let mut fields = known.and_then(Value::as_object).cloned().unwrap_or_default();
        fields.insert("value".into(), entry.value.clone());
        fields.insert("producerStack".into(), json!(entry.producer.stack.as_str()));
        fields.insert("producerRegion".into(), json!(entry.producer.region.as_str()));
        match &entry.etag {
            Some(etag) => fields.insert("producerEtag".into(), json!(etag)),
            None => fields.shift_remove("producerEtag"),
        };
        exports.insert(name.to_owned(), Value::Object(fields));
    }

    /// Sets the time of the last write, in milliseconds since 1970.
    pub fn touch(&mut self, now: i64) {
        self.document.insert("lastModified".into(), json!(now));
    }

    /// Whether both indexes say the same, whatever the order of keys and the time of the last write. Then
    /// nothing is written (requirement E6).
    pub fn says_the_same(&self, other: &Self) -> bool {
        let without = |index: &Self| {
            let mut document = index.document.clone();
            document.shift_remove("lastModified");
            Value::Object(document)
        };
        same(&without(self), &without(other))
    }

    fn exports(&self) -> Option<&Map<String, Value>> {
        self.document.get("exports").and_then(Value::as_object)
    }

    fn retain(&mut self, mut keep: impl FnMut(&str, &IndexEntry) -> bool) {
        if let Some(exports) = self.document.get_mut("exports").and_then(Value::as_object_mut) {
            exports.retain(|name, entry| read(entry).is_none_or(|entry| keep(name, &entry)));
        }
    }

    fn sort(&mut self) {
        if let Some(exports) = self.document.get_mut("exports").and_then(Value::as_object_mut) {
            exports.sort_keys();
        }
    }
}

/// Returns the sort key of a record that exports a name. The first record gives the name its value. Records
/// of version 9, which own their names, come before older ones. A record that only holds the export comes after its new
/// owner. The scan for a missed import and the rebuilt index both use this key, so they agree.
pub(super) fn precedence<'k>(key: &'k RecordKey, record: &RecordReferences, name: &str) -> Rank<'k> {
    (!record.says_exports, record.only_holds(name), key)
}

/// Whether the record is below version 9, whether it only holds the export, and its key.
pub(super) type Rank<'k> = (bool, bool, &'k RecordKey);

fn read(entry: &Value) -> Option<IndexEntry> {
    let text = |field: &str| entry.get(field).and_then(Value::as_str);
    Some(IndexEntry {
        value: entry.get("value")?.clone(),
        producer: RecordKey::parse(text("producerStack")?, text("producerRegion")?).ok()?,
        etag: text("producerEtag").map(str::to_owned),
    })
}

#[cfg(test)]
mod tests {
    use super::super::testing::{key, producer, record, record_of};
    use super::*;
    use proptest::prelude::*;

    fn region() -> Region {
        "us-east-1".parse().unwrap()
    }

    fn parsed(document: &Value) -> Result<ParsedIndex> {
        Index::parse(document.to_string().as_bytes(), &region())
    }

    fn index(document: &Value) -> Index {
        let ParsedIndex::Index(index) = parsed(document).unwrap() else { panic!("an index") };
        index
    }

    /// Lists the entries as `name<stack`.
    fn entries(index: &Index) -> String {
        let list: Vec<_> = index
            .names()
            .filter_map(|name| Some(format!("{name}<{}", index.lookup(name)?.producer.stack)))
            .collect();
        list.join(" ")
    }

    const SEED: &str = r#"{
  "indexVersion": 1,
  "region": "us-east-1",
  "exports": {
    "BucketArn": {
      "value": "arn:aws:s3:::my-bucket",
      "producerStack": "Producer",
      "producerRegion": "us-east-1",
      "future": 1.10
    }
  },
  "unknown": null,
  "lastModified": 1234567890
}"#;

    #[test]
    fn an_index_of_the_command_line_tool_is_kept_to_the_byte() {
        let ParsedIndex::Index(mut index) = Index::parse(SEED.as_bytes(), &region()).unwrap() else {
            panic!()
        };
        assert_eq!(String::from_utf8(index.to_bytes()).unwrap(), SEED);
        let entry = index.lookup("BucketArn").unwrap();
        assert_eq!((entry.producer, entry.etag), (key("Producer"), None));
        // An entry keeps its unknown fields until another producer takes it over.
        let again = record(
            "Producer",
            json!({"outputs": {"BucketArn": "arn:aws:s3:::my-bucket"}, "exportNames": ["BucketArn"]}),
        );
        index.update_for_stack(&key("Producer"), &RecordReferences::of(&again), None);
        assert_eq!(String::from_utf8(index.to_bytes()).unwrap(), SEED);
        index.update_for_stack(&key("Other"), &RecordReferences::of(&again), Some("\"e\""));
        let body = String::from_utf8(index.to_bytes()).unwrap();
        assert!(!body.contains("future") && body.contains("\"producerEtag\": \"\\\"e\\\"\""), "{body}");
    }

    #[test]
    fn e11_a_newer_index_is_refused_and_never_rebuilt_over() {
        for version in [json!(99), json!(2), json!(1.5), json!(1e40)] {
            let error = parsed(&json!({"indexVersion": version, "exports": []})).unwrap_err();
            assert_eq!(error.code(), Code::UnsupportedIndexVersion);
            assert!(error.message().contains("us-east-1"), "{error}");
        }
    }

    #[test]
    fn what_does_not_parse_is_corrupt() {
        for body in ["", "{", "[]", "{}", r#"{"indexVersion": 0, "exports": {}}"#, r#"{"indexVersion": 1}"#] {
            assert_eq!(Index::parse(body.as_bytes(), &region()).unwrap(), ParsedIndex::Corrupt, "{body}");
        }
        for exports in [
            json!([]),
            json!({"X": null}),
            json!({"X": {"value": 1, "producerStack": "P"}}),
            json!({"X": {"value": 1, "producerStack": "", "producerRegion": "us-east-1"}}),
        ] {
            assert_eq!(
                parsed(&json!({"indexVersion": 1, "exports": exports})).unwrap(),
                ParsedIndex::Corrupt
            );
        }
        let elsewhere = json!({"indexVersion": 1, "region": "eu-west-1", "exports": {}});
        assert_eq!(parsed(&elsewhere).unwrap(), ParsedIndex::Corrupt);
    }

    #[test]
    fn e6_an_export_comes_and_goes_and_reordered_keys_are_no_change() {
        let mut index = Index::new(&region());
        index.touch(1);
        let empty = index.clone();
        index.update_for_stack(&key("P"), &RecordReferences::of(&producer("P", &["X", "Y"])), None);
        assert_eq!(entries(&index), "X<P Y<P");
        let mut other = Index::new(&region());
        other.update_for_stack(&key("P"), &RecordReferences::of(&producer("P", &["Y", "X"])), None);
        other.touch(2);
        assert!(index.says_the_same(&other) && !index.says_the_same(&empty));
        index.update_for_stack(&key("P"), &RecordReferences::of(&producer("P", &[])), None);
        assert!(index.says_the_same(&empty));
    }

    #[test]
    fn e1_an_export_of_version_9_has_the_name_in_either_order() {
        // `Stg` has an output of that name but does not export it, in a record of version 8 and in one of version 9.
        let plain = json!({"outputs": {"VpcId": "plain"}});
        let prod = record("Prod", json!({"outputs": {"VpcId": "exported"}, "exportNames": ["VpcId"]}));
        for stg in [record_of(8, "Stg", plain.clone()), record("Stg", plain.clone())] {
            let stacks = [(key("Stg"), &stg), (key("Prod"), &prod)];
            let extracts = stacks.clone().map(|(_, record)| RecordReferences::of(record));
            for order in [[0, 1], [1, 0]] {
                let mut index = Index::new(&region());
                for at in order {
                    index.update_for_stack(&stacks[at].0, &RecordReferences::of(stacks[at].1), None);
                }
                assert_eq!(index.lookup("VpcId").unwrap().value, "exported");
                let rebuilt = Index::rebuild(&region(), order.map(|at| (&stacks[at].0, &extracts[at], None)));
                assert!(rebuilt.says_the_same(&index));
            }
        }
        let mut alone = Index::new(&region());
        alone.update_for_stack(&key("Stg"), &RecordReferences::of(&record("Stg", plain)), None);
        assert_eq!(alone.lookup("VpcId"), None, "no such export");
    }

    #[test]
    fn a_record_below_version_9_is_indexed_from_all_outputs_and_takes_no_name() {
        let mut index = Index::new(&region());
        index.update_for_stack(
            &key("A"),
            &RecordReferences::of(&record_of(8, "A", json!({"outputs": {"X": 0, "Y": false}}))),
            None,
        );
        index.update_for_stack(
            &key("B"),
            &RecordReferences::of(&record_of(8, "B", json!({"outputs": {"X": 1}}))),
            None,
        );
        assert_eq!(entries(&index), "X<A Y<A");
        assert_eq!(index.lookup("X").unwrap().value, 0);
    }

    #[test]
    fn what_a_destroyed_stack_held_goes() {
        let mut index = Index::new(&region());
        index.update_for_stack(&key("A"), &RecordReferences::of(&producer("A", &["X"])), None);
        index.update_for_stack(&key("B"), &RecordReferences::of(&producer("B", &["Y"])), None);
        index.remove_for_stack(&key("A"));
        assert_eq!(entries(&index), "Y<B");
        // E26: the index does not list exports that are being withdrawn either.
        let mut half = producer("B", &["Y"]);
        super::super::export_state::withdraw_all(&mut half);
        index.update_for_stack(&key("B"), &RecordReferences::of(&half), None);
        assert_eq!(entries(&index), "");
    }

    #[test]
    fn e32_another_region_is_not_served_nor_indexed() {
        let entry = json!({"value": "v", "producerStack": "P", "producerRegion": "eu-west-1"});
        let index = index(&json!({"indexVersion": 1, "exports": {"X": entry}}));
        assert_eq!(index.lookup("X"), None);
        let far = RecordKey::parse("P", "eu-west-1").unwrap();
        let mut own = Index::new(&region());
        own.update_for_stack(&far, &RecordReferences::of(&producer("P", &["X"])), None);
        let rebuilt =
            Index::rebuild(&region(), [(&far, &RecordReferences::of(&producer("P", &["X"])), None)]);
        assert_eq!((entries(&own), entries(&rebuilt)), (String::new(), String::new()));
    }

    proptest! {
        /// E10: a rebuilt index does not depend on the order in which the records are read.
        #[test]
        fn e10_a_rebuilt_index_is_the_same_whatever_the_order(
            exports in proptest::collection::vec((8_u64..=9, proptest::collection::vec("[X-Z]", 0..3)), 1..6),
            seed in any::<u64>(),
        ) {
            let records: Vec<(RecordKey, RecordReferences)> = exports
                .iter()
                .enumerate()
                .map(|(at, (version, names))| {
                    let stack = format!("S{at}");
                    let outputs: Map<String, Value> = names.iter().map(|name| (name.clone(), json!(stack))).collect();
                    let fields = json!({"outputs": outputs, "exportNames": names});
                    (key(&stack), RecordReferences::of(&record_of(*version, &stack, fields)))
                })
                .collect();
            let mut shuffled: Vec<_> = records.iter().collect();
            let turn = usize::try_from(seed % 7).unwrap_or(0) % shuffled.len();
            shuffled.rotate_left(turn);
            if seed % 2 == 0 {
                shuffled.reverse();
            }
            let one = Index::rebuild(&region(), records.iter().map(|(key, record)| (key, record, None)));
            let two = Index::rebuild(&region(), shuffled.into_iter().map(|(key, record)| (key, record, None)));
            prop_assert_eq!(one.to_bytes(), two.to_bytes());
        }
    }
}
