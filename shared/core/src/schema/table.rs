//! The table of resource types that is compiled into the program.
//!
//! `build.rs` compresses the table from `types.txt` in this folder. A line has the name of a type, followed by the
//! fields that `TypeSchema::parse_line` reads:
//!
//! ```text
//! AWS::SNS::TopicPolicy can=cud id=Id read-only=Id required=PolicyDocument,Topics types=Topics[
//! ```

use std::io::Read as _;
use std::sync::{LazyLock, OnceLock};

use flate2::read::DeflateDecoder;

use super::TypeSchema;

/// The table has one line for each type, sorted by name. The lines before that start with `#` and say where
/// the data comes from. The table is compressed in the program, and decompressed when the first type is
/// looked up.
static TEXT: LazyLock<String> = LazyLock::new(|| {
    inflate(
        include_bytes!(concat!(env!("OUT_DIR"), "/types.deflate")),
        env!("TYPES_LENGTH").parse().unwrap_or_default(),
    )
});

/// Decompresses a table. `length` is only the capacity to reserve, so it may be 0 if the size is not known.
pub(super) fn inflate(deflated: &[u8], length: usize) -> String {
    let mut table = String::with_capacity(length);
    // This cannot fail, because `build.rs` has compressed the data. A test compares the result with the
    // original.
    let _ = DeflateDecoder::new(deflated).read_to_string(&mut table);
    table
}

static ENTRIES: LazyLock<Vec<Entry>> = LazyLock::new(|| {
    let lines = TEXT.lines().filter(|line| !line.starts_with('#'));
    let entry = |line: &'static str| Entry {
        name: line.split_once(' ').map_or(line, |(name, _)| name),
        line,
        schema: OnceLock::new(),
    };
    lines.map(entry).collect()
});

/// A type in the table. Its line is parsed when it is first needed.
pub(super) struct Entry {
    name: &'static str,
    line: &'static str,
    schema: OnceLock<Option<Box<TypeSchema>>>,
}

impl Entry {
    pub fn find(type_name: &str) -> Option<&'static Self> {
        ENTRIES.get(ENTRIES.binary_search_by(|entry| entry.name.cmp(type_name)).ok()?)
    }

    /// Returns the schema in the line, corrected and completed by what `resource_types` knows about the type. Returns
    /// `None` if the line cannot be parsed.
    pub fn schema(&self) -> Option<&TypeSchema> {
        let parse = || {
            let mut schema = TypeSchema::parse_line(self.line)?;
            schema.apply_facts();
            Some(Box::new(schema))
        };
        self.schema.get_or_init(parse).as_deref()
    }
}

/// The names of all types in the table, sorted.
pub fn type_names() -> impl Iterator<Item = &'static str> {
    ENTRIES.iter().map(|entry| entry.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_type_is_found_by_its_whole_name() {
        assert_eq!(Entry::find("AWS::SQS::Queue").map(|entry| entry.name), Some("AWS::SQS::Queue"));
        for other in ["AWS::SQS::Queu", "AWS::SQS::Queues", "AWS::SQS", "#", ""] {
            assert!(Entry::find(other).is_none(), "{other}");
        }
    }

    #[test]
    fn every_line_of_the_table_is_sorted_and_can_be_read_and_found() {
        assert!(*TEXT == include_str!("types.txt"), "the compiled table is not the one in `types.txt`");
        assert!(type_names().count() > 1800 && type_names().is_sorted_by(|one, next| one < next));
        for Entry { name, line, .. } in ENTRIES.iter() {
            let schema = TypeSchema::parse_line(line).unwrap_or_default();
            assert_eq!(schema.to_string(), *line);
            assert!(Entry::find(name).and_then(Entry::schema).is_some(), "{line}");
            assert!(!schema.provisionable() || !schema.primary_identifier.is_empty(), "{line}");
        }
    }
}
