//! Finds the values for `Fn::ImportValue` and `Fn::GetStackOutput` in the state records of other stacks.
//!
//! A [`Resolver`] does no I/O. It looks each export name up in the region's [`Index`], which names the *producer*, the
//! stack that exports it. The caller reads the records of the [`Resolver::producers`] and passes them to
//! [`Resolver::verify`], because the index may be outdated (requirement E19). If names are still missing, the caller
//! passes all records of the region to [`Resolver::scan`]. That caller is in
//! `shared/aws/src/references/mod.rs`.
//!
//! For example, `App` imports `VpcId`, and the index says that `Network` exports it. If the record of `Network` agrees,
//! the value is found. If the export has moved to `Shared`, the scan finds it there, and the caller corrects the index.
//!
//! `Fn::GetStackOutput` names its stack, so it needs neither the index nor a `Resolver`. [`output`] looks it up.

use std::collections::{BTreeMap, BTreeSet};

use indexmap::IndexMap;
use serde_json::{Value, json};

use super::export_state::DroppedExports;
use super::extract::{RecordReferences, digest};
use super::index::{Index, Rank, precedence};
use super::{origins, quoted};
use crate::error::{Code, Error, Result};
use crate::name::{ExportName, RecordKey};
use crate::secrets::placeholders;
use crate::state::{Import, Provenance, Record};
use crate::value::{MASK, Node, Piece, Text};

/// An export or an output that was found.
#[derive(Clone, Debug, PartialEq)]
pub struct FoundValue {
    pub producer: RecordKey,
    /// The value in stored form, as it is in the producer's record.
    pub value: Value,
    /// The record's note that says which pieces of `value` are secrets. It is `None` if the dynamic references in
    /// `value` show that by themselves.
    pub secrets_note: Option<Value>,
    /// The resources from which the value was computed, if the record says so.
    pub provenance: Option<Provenance>,
    /// Whether the caller has to write this export to the index, because the index lacks the name, or has another
    /// producer or an outdated value for it. It is always true for an export that a scan has found.
    pub needs_index_patch: bool,
    /// Whether AWS may still be working on a resource of the producer, such as a new `CloudFront` distribution. The
    /// importer then has to check the producer's record before it uses the value.
    pub may_be_stabilizing: bool,
}

impl FoundValue {
    /// Returns the entry of the consumer's `imports` that protects this export.
    pub fn import(&self, name: &ExportName) -> Import {
        Import {
            export_name: name.to_string(),
            source_stack: self.producer.stack.to_string(),
            source_region: self.producer.region.to_string(),
        }
    }

    /// Combines the value of the output or export `name` with what else the producer's record says about it.
    fn from_record(
        producer: &RecordKey,
        record: &Record,
        name: &ExportName,
        value: Value,
        needs_index_patch: bool,
    ) -> Self {
        let secrets_note = record.output_texts().shift_remove(name);
        let provenance = origins::find(record.origins(), name, &value).cloned();
        let may_be_stabilizing = record.resource_states().any(|(_, state)| state.stabilizing().is_some());
        Self {
            producer: producer.clone(),
            value,
            secrets_note,
            provenance,
            needs_index_patch,
            may_be_stabilizing,
        }
    }

    /// Like [`Self::from_record`], for an export that a scan has found.
    fn from_scan(producer: &RecordKey, record: &RecordReferences, name: &ExportName, value: &Value) -> Self {
        Self {
            producer: producer.clone(),
            value: value.clone(),
            secrets_note: record.texts.get(name).cloned(),
            provenance: origins::find(&record.origins, name, value).cloned(),
            needs_index_patch: true,
            // A scan does not read the resources of a record, so it cannot rule this out.
            may_be_stabilizing: true,
        }
    }

    /// Returns the provenance for the consumer's record: the resources that the value comes from, each with the chain of stacks
    /// that have passed it on.
    pub fn provenance_for_consumer(&self) -> Provenance {
        let mut provenance = match &self.provenance {
            Some(provenance) => provenance.clone(),
            None => Provenance::unknown(Some(digest(&self.value))),
        };

        // For the consumer, each resource has come through one more stack.
        for chain in provenance.resources.values_mut() {
            chain.insert(0, self.producer.stack.to_string());
        }
        provenance
    }

    /// Returns the value in the form in which the consumer's template is evaluated. `name` is that of the output or export, for errors.
    ///
    /// A dynamic reference in the value becomes a secret again. The secret is read in the producer's region, not in the
    /// consumer's (requirements S6, G5). If the producer has itself got the secret from a third region, it is read
    /// there (requirement S19). A value that is not text, which only other tools store, stays as it is.
    ///
    /// # Errors
    /// Returns [`Code::IntrinsicResolutionRefusalError`] for a masked value if nothing says where the secret
    /// is (requirement G6).
    pub fn to_node(&self, name: &str) -> Result<Node> {
        let Some(text) = self.value.as_str() else { return Ok(Node::literal(&self.value)) };

        // `lift` splits the text into plain pieces and secrets. It takes its notes by JSON pointer, and the empty
        // pointer stands for the whole value.
        let notes = self.secrets_note.as_ref().map(|note| json!({ "": note }));
        let Node::Text(pieces) = placeholders::lift(&self.value, notes.as_ref()) else {
            return Ok(Node::text(text));
        };

        let mut located_text = Text::default();
        for piece in pieces.pieces() {
            match piece {
                Piece::Plain(plain) if plain.contains(MASK) => {
                    return Err(self.masked_value_error(&name.into()));
                }
                Piece::Secret(secret) => {
                    // A `FoundValue` knows the region of its producer, but not the account.
                    let no_account = None;
                    let located_secret = secret.clone().located_in(no_account, self.producer.region.as_str());
                    located_text.push(Piece::Secret(located_secret));
                }
                other => located_text.push(other.clone()),
            }
        }
        Ok(Node::Text(located_text))
    }

    /// Returns the error for a value of which the record has only a mask.
    fn masked_value_error(&self, name: &ExportName) -> Error {
        let producer = &self.producer;
        Error::new(
            Code::IntrinsicResolutionRefusalError,
            format!(
                "output `{name}` of {producer} is a secret that cdkd does not store, so other stacks could read it \
                 only during the deploy that created it"
            ),
        )
        .hint(format!(
            "let `{}` keep the value in Secrets Manager, and output that secret's ARN",
            producer.stack
        ))
        .detail("stack", producer.stack.as_str())
        .detail("region", producer.region.as_str())
        .detail("output", name)
    }
}

/// Finds the exports that a stack imports.
#[derive(Clone, Debug)]
pub struct Resolver {
    /// The importing stack.
    own: RecordKey,
    /// The exports that stacks of this run remove, each with its stack. The search passes over them.
    dropped: DroppedExports,
    /// The imported names.
    names: IndexMap<ExportName, SearchState>,
    /// The names that other stacks of the region export. They are known after [`Resolver::scan`].
    exported_by_others: BTreeSet<ExportName>,
    /// The names that an unfinished run of another stack is adding, changing or removing, each with that stack.
    unpublished: BTreeMap<ExportName, RecordKey>,
    /// The names that the stack exports itself. It cannot import them.
    exported_by_importer: BTreeSet<ExportName>,
    /// The found exports that are retired: they have left the producer's template, and stay only for existing
    /// importers. `check_retired_imports` refuses a new import of one.
    pub retired: BTreeSet<ExportName>,
}

/// How far the search for one export name has come.
#[derive(Clone, Debug, PartialEq)]
enum SearchState {
    /// The index names a producer, whose record has to be read.
    Hit {
        producer: RecordKey,
        /// The value in the index. It is never imported, and only shows whether the index is outdated.
        value: Value,
    },
    /// The records of the region have to be searched.
    Miss,
    Found(FoundValue),
    /// No record of the region exports the name.
    Absent,
}

impl Resolver {
    /// Looks up in the index the `names` that the stack `own` imports. An entry is ignored if it is in `dropped`. For
    /// example, the run moves `VpcId` from `Network` to `Shared`, so the entry for `Network` must not be used
    /// (requirement E29).
    pub fn new<'n>(
        own: &RecordKey,
        names: impl IntoIterator<Item = &'n ExportName>,
        index: Option<&Index>,
        dropped: DroppedExports,
    ) -> Self {
        let mut states = IndexMap::new();
        for name in names {
            let mut state = SearchState::Miss;
            // A stack imports only from other stacks, and only from its own region (requirement E32).
            if let Some(entry) = index.and_then(|index| index.lookup(name))
                && entry.producer != *own
                && entry.producer.region == own.region
                && !dropped.contains(&(entry.producer.clone(), name.to_owned()))
            {
                state = SearchState::Hit { producer: entry.producer, value: entry.value };
            }
            states.insert(name.to_owned(), state);
        }

        Self {
            own: own.clone(),
            dropped,
            names: states,
            exported_by_others: BTreeSet::new(),
            unpublished: BTreeMap::new(),
            exported_by_importer: BTreeSet::new(),
            retired: BTreeSet::new(),
        }
    }

    /// Returns the producers whose records have to be read, each of them once.
    pub fn producers(&self) -> BTreeSet<RecordKey> {
        let mut producers = BTreeSet::new();
        for state in self.names.values() {
            if let SearchState::Hit { producer, .. } = state {
                producers.insert(producer.clone());
            }
        }
        producers
    }

    /// Checks the names for which the index has named the producer `key` (the *hits*). `record` is the producer's
    /// record, or `None` if it has none. A name that the record does not export becomes a *miss*, which [`Self::scan`]
    /// searches for.
    ///
    /// In two cases a name becomes a miss although the record has it, because the scan may find a better producer:
    ///
    /// - The record does not list which of its outputs are exports (`lists_exports`), as below format version 9. A stack
    ///   that lists the name takes precedence (requirement E1).
    /// - The export is held: it stays only until its consumers are deployed, and may have moved to another stack (requirement E29).
    pub fn verify(&mut self, key: &RecordKey, record: Option<&Record>) {
        let held_exports = record.and_then(Record::deploy).unwrap_or_default().held_exports;

        for (name, state) in &mut self.names {
            let SearchState::Hit { producer, value: indexed } = state else { continue };
            if producer != key {
                continue;
            }

            let is_held = held_exports.iter().any(|held| held == name.as_str());
            if let Some(record) = record
                && record.lists_exports()
                && !is_held
                && let Some(value) = record.export(name)
            {
                if record.retired_exports().contains_key(name) {
                    self.retired.insert(name.clone());
                }
                let is_index_stale = value != *indexed;
                *state =
                    SearchState::Found(FoundValue::from_record(key, record, name, value, is_index_stale));
            } else {
                *state = SearchState::Miss;
            }
        }
    }

    /// Returns the names to search for in the records of the region. They include each hit that has not been
    /// verified, so call [`Self::verify`] for all producers first.
    pub fn misses(&self) -> Vec<&ExportName> {
        let misses = self
            .names
            .iter()
            .filter(|(_, state)| matches!(state, SearchState::Hit { .. } | SearchState::Miss));
        misses.map(|(name, _)| name).collect()
    }

    /// Searches the records for the missing names.
    ///
    /// # Errors
    /// Returns [`Code::ExportScanIncomplete`] if a record of the region cannot be read, even if another record
    /// exports the name. The unreadable one may own it.
    pub fn scan<'r>(
        &mut self,
        records: impl IntoIterator<Item = (&'r RecordKey, Result<&'r RecordReferences, &'r Error>)>,
    ) -> Result<()> {
        let misses: BTreeSet<ExportName> = self.misses().into_iter().cloned().collect();
        if misses.is_empty() {
            return Ok(());
        }

        // Several records may have a name, for example while it moves to another stack. `index::precedence` ranks them,
        // and the lowest rank wins.
        let mut best_matches: BTreeMap<ExportName, (Rank<'_>, FoundValue)> = BTreeMap::new();
        for (key, record) in records {
            if key.region != self.own.region {
                continue;
            }

            let record = record.map_err(|error| self.incomplete_scan(key, &misses, error))?;
            if *key == self.own {
                self.exported_by_importer.extend(record.exports.keys().cloned());
                continue;
            }

            // `unpublished` and `exported_by_others` serve only the hints of `not_found`.
            for name in record.claims.iter().chain(&record.withdrawing) {
                self.unpublished.insert(name.clone(), key.clone());
            }

            for (name, value) in &record.exports {
                if self.dropped.contains(&(key.clone(), name.clone())) {
                    continue;
                }
                self.exported_by_others.insert(name.clone());
                if !misses.contains(name) {
                    continue;
                }

                let rank = precedence(key, record, name);
                let has_better_match =
                    best_matches.get(name).is_some_and(|(best_rank, _)| *best_rank <= rank);
                if has_better_match {
                    continue;
                }

                // This record replaces any earlier match, so it alone decides whether the export is retired.
                if record.retired.contains_key(name) {
                    self.retired.insert(name.clone());
                } else {
                    self.retired.remove(name);
                }
                best_matches.insert(name.clone(), (rank, FoundValue::from_scan(key, record, name, value)));
            }
        }

        for name in misses {
            let state = match best_matches.remove(&name) {
                Some((_, found)) => SearchState::Found(found),
                None => SearchState::Absent,
            };
            self.names.insert(name, state);
        }
        Ok(())
    }

    /// Returns the error for a record that cannot be read, and that may export one of the missing names.
    fn incomplete_scan(&self, key: &RecordKey, names: &BTreeSet<ExportName>, error: &Error) -> Error {
        let names = quoted(names.iter());
        let own = &self.own;
        let why = error.message();
        let message = format!(
            "{own} imports {names}, and cdkd found no stack that exports that. It could not check the \
                 exports of {key}: {why}"
        );
        Error::new(Code::ExportScanIncomplete, message)
            .hint(super::scan::repair_hint(key, error))
            .detail("stack", key.stack.as_str())
            .detail("region", key.region.as_str())
    }

    pub fn found(&self, name: &ExportName) -> Option<&FoundValue> {
        if let SearchState::Found(found) = self.names.get(name)? { Some(found) } else { None }
    }

    /// Returns everything that was found, with its name.
    pub fn all_found(&self) -> impl Iterator<Item = (&ExportName, &FoundValue)> {
        self.names.keys().filter_map(|name| Some((name, self.found(name)?)))
    }

    /// Returns the names that no record of the region exports. CloudFormation may have them. Only [`Self::scan`] finds
    /// that out, so the list is empty before it has run.
    pub fn absent(&self) -> Vec<&ExportName> {
        let absent = self.names.iter().filter(|(_, state)| **state == SearchState::Absent);
        absent.map(|(name, _)| name).collect()
    }

    /// Returns the error for a name that nothing exports, with the most similar name that is exported.
    pub fn not_found(&self, name: &ExportName) -> Error {
        let RecordKey { stack, region } = &self.own;
        let message = format!("no stack of {region} exports `{name}`, which {stack} imports");
        let error = Error::new(Code::ExportNotFound, message)
            .detail("export", name)
            .detail("region", region.as_str());

        if self.exported_by_importer.contains(name) {
            return error
                .hint(format!("`{stack}` exports it itself; use `Ref` or `Fn::GetAtt` inside a stack"));
        }

        let drops_name =
            |(key, dropped_name): &&(RecordKey, ExportName)| dropped_name == name && key.region == *region;
        if let Some((key, _)) = self.dropped.iter().find(drops_name) {
            let message =
                format!("{stack} imports `{name}`, which {key} no longer exports after this deploy");
            let hint = format!("keep the export in `{}`, or remove the import in the same deploy", key.stack);
            return error.with_message(message).hint(hint);
        }

        if let Some(key) = self.unpublished.get(name) {
            return error.hint(format!(
                "a deploy or destroy of `{}` started to add, change or remove the export, and has not finished. If \
                 it is still running, wait for it; otherwise deploy that stack again. Then run this \
                 command again",
                key.stack
            ));
        }

        error.hint(
                "deploy the stack that exports it first, or in the same deploy; if that stack is in another region, \
                 use `Fn::GetStackOutput`",
            ).suggest(name, self.exported_by_others.iter())
    }
}

/// Finds an output that the stack `reader` reads with `Fn::GetStackOutput` in its own account. Returns
/// `Ok(None)` if the source has no record. CloudFormation may have the output then.
///
/// # Errors
/// - Returns [`Code::InvalidIntrinsic`] if a stack reads its own output (requirement G2).
/// - Returns [`Code::OutputNotFound`] if the record has no such output. The error lists those that it has,
///   and CloudFormation is not asked (requirement E33).
pub fn output(
    reader: &RecordKey,
    source: &RecordKey,
    name: &str,
    record: Option<&Record>,
) -> Result<Option<FoundValue>> {
    if reader == source {
        return Err(Error::new(
            Code::InvalidIntrinsic,
            format!("`Fn::GetStackOutput` reads output `{name}` of {reader}, the stack that contains it"),
        )
        .hint("use `Ref` or `Fn::GetAtt` inside a stack"));
    }
    let Some(record) = record else { return Ok(None) };
    Ok(Some(output_in_record(source, name, record)?))
}

/// Finds an output in the record of a stack, which may be in any account. Unlike [`output`], it needs a record, and
/// does not check whether the stack reads its own output.
///
/// # Errors
/// Returns [`Code::OutputNotFound`] if the record has no such output, or if a run is taking it away.
pub fn output_in_record(source: &RecordKey, name: &str, record: &Record) -> Result<FoundValue> {
    let unavailable =
        |why: &str| output_not_found(source, &name.into(), format!("{source} has no output `{name}`: {why}"));

    if record.is_being_destroyed() {
        return Err(unavailable(
            "the stack is being destroyed. If you still need the output, deploy that stack again once \
             the destroy has stopped; otherwise remove the `Fn::GetStackOutput` that reads it",
        ));
    }
    let withdrawing = record.withdrawing();
    if withdrawing.contains_key(name) {
        return Err(unavailable(
            "a deploy or destroy of that stack has started to remove the output. If you still need the \
             output, deploy that stack again with it; otherwise remove the `Fn::GetStackOutput` that \
             reads it",
        ));
    }

    let mut outputs = record.outputs();
    // The error below lists the outputs, and must not offer those that are being removed.
    outputs.retain(|name, _| !withdrawing.contains_key(name));
    match outputs.shift_remove(name) {
        Some(value) => {
            // The index lists only exports, and an output is not looked up in it.
            let needs_index_patch = false;
            Ok(FoundValue::from_record(source, record, &name.into(), value, needs_index_patch))
        }
        None => Err(no_such_output(source, name, outputs.keys().map(String::as_str))),
    }
}

/// Returns the error for an output that a stack does not have. `names` are those that it has.
pub fn no_such_output<'n>(
    source: &RecordKey,
    name: &str,
    names: impl Iterator<Item = &'n str> + Clone,
) -> Error {
    missing_output(source, &name.into(), ": it has", names)
}

/// Returns the error for a missing output. In its message, `lead_in` stands before the list of `names`. It is
/// `": it has"` for a deployed stack, and `planned_stacks.rs` passes another text for a stack of the run.
pub(super) fn missing_output<'n>(
    source: &RecordKey,
    name: &ExportName,
    lead_in: &str,
    names: impl Iterator<Item = &'n str> + Clone,
) -> Error {
    let quoted: Vec<String> = names.clone().map(|name| format!("`{name}`")).collect();
    let list = if quoted.is_empty() { "none".to_owned() } else { super::abridged(&quoted, 50, ", ") };
    let error = output_not_found(source, name, format!("{source} has no output `{name}`{lead_in} {list}"));
    error.suggest(name, names)
}

fn output_not_found(source: &RecordKey, name: &ExportName, message: String) -> Error {
    Error::new(Code::OutputNotFound, message)
        .detail("stack", source.stack.as_str())
        .detail("region", source.region.as_str())
        .detail("output", name)
}

/// Returns the error for an `Fn::GetStackOutput` of a stack that has no record and that CloudFormation does not have.
pub fn no_such_stack(source: &RecordKey, name: &str) -> Error {
    output_not_found(
        source,
        &name.into(),
        format!("there is no stack {source}, but `Fn::GetStackOutput` reads its output `{name}`"),
    )
    .hint("deploy that stack first, or in the same deploy")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::export_state::withdraw;
    use super::super::index::IndexEntry;
    use super::super::testing::{key, producer, record, record_of};
    use super::super::{export_state, exports};
    use super::*;
    use crate::template::OutputValue;
    use crate::value::{GeneratedSecret, Secret};

    fn index(entries: &[(&str, &str, Value)]) -> Index {
        let mut index = Index::new(&key("C").region);
        for (name, stack, value) in entries {
            index.patch(
                &(*name).into(),
                &IndexEntry { value: value.clone(), producer: key(stack), etag: None },
            );
        }
        index
    }

    fn resolver(names: &[&str], index: &Index) -> Resolver {
        let names: Vec<ExportName> = names.iter().copied().map(ExportName::from).collect();
        Resolver::new(&key("C"), &names, Some(index), DroppedExports::new())
    }

    #[test]
    fn e29_an_export_that_has_moved_comes_from_its_new_owner() {
        let mut old = producer("A", &["X"]);
        old.set_deploy(&crate::state::Deploy { held_exports: vec!["X".into()], ..Default::default() });
        let records = [(key("A"), old.clone()), (key("B"), producer("B", &["X"]))];
        for (known, owner) in [(&records[..], "B"), (&records[..1], "A")] {
            let mut resolver = resolver(&["X"], &index(&[("X", "A", json!("v"))]));
            resolver.verify(&key("A"), Some(&old));
            scan(&mut resolver, known).unwrap();
            assert_eq!(resolver.found(&"X".into()).unwrap().producer, key(owner));

            let extracts: Vec<_> =
                known.iter().map(|(key, record)| (key, RecordReferences::from_record(record))).collect();
            let mut index =
                Index::rebuild(&key("A").region, extracts.iter().map(|(key, extract)| (*key, extract, None)));
            index.update(&[(&key("A"), Some(&extracts[0].1))]);
            assert_eq!(index.lookup(&"X".into()).unwrap().producer, key(owner));
        }
    }

    fn scan(resolver: &mut Resolver, records: &[(RecordKey, Record)]) -> Result<()> {
        let records: Vec<_> =
            records.iter().map(|(key, record)| (key, RecordReferences::from_record(record))).collect();
        resolver.scan(records.iter().map(|(key, record)| (*key, Ok(record))))
    }

    #[test]
    fn one_read_per_distinct_producer_answers_all_hits() {
        let index = index(&[
            ("X", "P", json!("value-of-X")),
            ("Y", "P", json!("value-of-Y")),
            ("Z", "Q", json!("value-of-Z")),
        ]);
        let mut resolver = resolver(&["X", "Y", "Z"], &index);
        assert_eq!(resolver.producers(), [key("P"), key("Q")].into());
        resolver.verify(&key("P"), Some(&producer("P", &["X", "Y"])));
        resolver.verify(&key("Q"), Some(&producer("Q", &["Z"])));
        assert!(resolver.misses().is_empty() && resolver.producers().is_empty());
        assert_eq!(resolver.all_found().filter(|(_, found)| found.needs_index_patch).count(), 0);
        assert_eq!(
            resolver.found(&"Z".into()).unwrap().import(&"Z".into()),
            Import { export_name: "Z".into(), source_stack: "Q".into(), source_region: "us-east-1".into() }
        );
    }

    #[test]
    fn e19_a_stale_entry_is_never_served() {
        let old = index(&[("X", "P", json!("old"))]);
        // If the index has an old value, that of the record counts, and the index is corrected.
        let mut stale = resolver(&["X"], &old);
        stale.verify(&key("P"), Some(&producer("P", &["X"])));
        let found = stale.found(&"X".into()).unwrap();
        assert_eq!((&found.value, found.needs_index_patch), (&json!("value-of-X"), true));

        // If the producer is gone, lacks the export or is withdrawing it, another stack may export the name.
        let mut withdrawing = producer("P", &["X"]);
        withdraw(&mut withdrawing, [&"X".into()]);
        for now in [None, Some(producer("P", &["Y"])), Some(withdrawing)] {
            let mut resolver = resolver(&["X"], &old);
            resolver.verify(&key("P"), now.as_ref());
            assert_eq!(resolver.misses(), ["X"]);
            let mut records = vec![(key("Q"), producer("Q", &["X"]))];
            records.extend(now.map(|now| (key("P"), now)));
            let mut elsewhere = resolver.clone();
            scan(&mut elsewhere, &records).unwrap();
            let found = elsewhere.found(&"X".into()).unwrap();
            assert_eq!((&found.producer, found.needs_index_patch), (&key("Q"), true));
            scan(&mut resolver, &records[1..]).unwrap();
            assert_eq!((resolver.found(&"X".into()), resolver.absent()), (None, vec![&"X".into()]));
        }
    }

    #[test]
    fn e1_an_export_comes_before_a_plain_output_of_an_older_record() {
        let plain = json!({"outputs": {"VpcId": "plain"}});
        let exported = record("Zod", json!({"outputs": {"VpcId": "exported"}, "exportNames": ["VpcId"]}));
        let v8 = record_of(8, "Stg", plain.clone());
        for entries in [&[][..], &[("VpcId", "Stg", json!("plain"))]] {
            let mut resolver = resolver(&["VpcId"], &index(entries));
            resolver.verify(&key("Stg"), Some(&v8));
            let mut alone = resolver.clone();
            scan(&mut resolver, &[(key("Stg"), v8.clone()), (key("Zod"), exported.clone())]).unwrap();
            assert_eq!(resolver.found(&"VpcId".into()).unwrap().value, "exported");
            scan(&mut alone, &[(key("Stg"), v8.clone())]).unwrap();
            assert_eq!(alone.found(&"VpcId".into()).unwrap().value, "plain");
        }
        // From version 9 on, an output that is not exported cannot be imported.
        let mut resolver = resolver(&["VpcId"], &index(&[]));
        scan(&mut resolver, &[(key("Stg"), record("Stg", plain))]).unwrap();
        assert_eq!(resolver.absent(), ["VpcId"]);
    }

    #[test]
    fn e29_an_export_that_moves_within_the_run_is_its_new_owners() {
        let index = index(&[("X", "P1", json!("value-of-X"))]);
        let dropped: DroppedExports = [(key("P1"), "X".into())].into();
        let mut resolver = Resolver::new(&key("C"), [&"X".into()], Some(&index), dropped);
        assert!(resolver.producers().is_empty());
        scan(&mut resolver, &[(key("P1"), producer("P1", &["X"])), (key("P2"), producer("P2", &["X"]))])
            .unwrap();
        assert_eq!(resolver.found(&"X".into()).unwrap().producer, key("P2"));
    }

    #[test]
    fn e29_an_export_that_the_run_takes_away_and_nobody_provides_is_told() {
        let dropped: DroppedExports = [(key("P1"), "X".into())].into();
        let mut resolver = Resolver::new(&key("C"), [&"X".into()], None, dropped);
        scan(&mut resolver, &[(key("P1"), producer("P1", &["X"]))]).unwrap();
        let error = resolver.not_found(resolver.absent()[0]);
        assert_eq!(error.code(), Code::ExportNotFound);
        assert_eq!(
            error.message(),
            "C imports `X`, which P1 (us-east-1) no longer exports after this deploy"
        );
    }

    #[test]
    fn e31_presence_counts_not_truth() {
        for value in [json!(0), json!(false), json!("")] {
            let falsy = record("P", json!({"outputs": {"X": value}, "exportNames": ["X"]}));
            let mut by_index = resolver(&["X"], &index(&[("X", "P", value.clone())]));
            by_index.verify(&key("P"), Some(&falsy));
            let mut by_scan = resolver(&["X"], &index(&[]));
            scan(&mut by_scan, &[(key("P"), falsy.clone())]).unwrap();
            let read = output(&key("C"), &key("P"), "X", Some(&falsy)).unwrap().unwrap();
            for found in [by_index.found(&"X".into()).unwrap(), by_scan.found(&"X".into()).unwrap(), &read] {
                assert_eq!(found.value, value);
            }
        }
    }

    #[test]
    fn e32_only_records_of_the_consumers_region_serve() {
        let far = RecordKey::parse("P", "eu-west-1").unwrap();
        let mut resolver = resolver(&["X"], &index(&[]));
        let broken = Record::parse(b"{", &far).unwrap_err();
        let good = RecordReferences::from_record(&producer("P", &["X"]));
        resolver.scan([(&far, Ok(&good)), (&far, Err(&broken))]).unwrap();
        assert_eq!(resolver.absent(), ["X"]);
    }

    #[test]
    fn a_stack_does_not_import_from_itself() {
        let own = index(&[("X", "C", json!("value-of-X"))]);
        let mut resolver = resolver(&["X"], &own);
        assert_eq!(resolver.misses(), ["X"]);
        scan(&mut resolver, &[(key("C"), producer("C", &["X"]))]).unwrap();
        assert!(resolver.not_found(&"X".into()).hint_text().unwrap().contains("exports it itself"));
    }

    #[test]
    fn an_unreadable_record_stops_the_search() {
        let mut resolver = resolver(&["X"], &index(&[]));
        let p = key("P");
        let q = key("Q");
        let broken = Record::parse(b"{", &q).unwrap_err();
        let good = RecordReferences::from_record(&producer("P", &["X"]));
        // The search also fails if another record has the name, because the broken one may own it.
        let error = resolver.scan([(&p, Ok(&good)), (&q, Err(&broken))]).unwrap_err();
        assert_eq!(error.code(), Code::ExportScanIncomplete);
        assert!(
            error.message().contains(
                "imports `X`, and cdkd found no stack that exports that. It could not check the exports of Q"
            ),
            "{error}"
        );
        // If no name is missing, no record is needed.
        let mut none = Resolver::new(&key("C"), [], None, DroppedExports::new());
        assert_eq!(none.scan([(&q, Err(&broken))]), Ok(()));
    }

    #[test]
    fn what_is_not_found_is_told_with_the_nearest_name() {
        let mut resolver = resolver(&["Net-VpcID", "Queue"], &index(&[]));
        scan(&mut resolver, &[(key("P"), producer("P", &["Net-VpcId"]))]).unwrap();
        let error = resolver.not_found(&"Net-VpcID".into());
        assert_eq!(error.code(), Code::ExportNotFound);
        assert_eq!(error.message(), "no stack of us-east-1 exports `Net-VpcID`, which C imports");
        assert_eq!(error.hint_text(), Some("did you mean `Net-VpcId`?"));
        assert!(
            resolver
                .not_found(&"Queue".into())
                .hint_text()
                .unwrap()
                .contains("deploy the stack that exports it")
        );
    }

    #[test]
    fn s6_a_token_is_a_secret_again_of_the_producers_region() {
        let far = RecordKey::parse("P", "eu-west-1").unwrap();
        let value = json!("pw={{resolve:secretsmanager:s}}");
        let found = FoundValue {
            producer: far,
            value: value.clone(),
            secrets_note: None,
            provenance: None,
            needs_index_patch: false,
            may_be_stabilizing: false,
        };
        let node = found.to_node("X").unwrap();
        let [secret] = node.secrets()[..] else { panic!("one secret") };
        assert_eq!(secret.region.as_deref(), Some("eu-west-1"));
        assert_eq!(node.stored().unwrap(), value);
        let number = FoundValue {
            producer: key("P"),
            value: json!(0),
            secrets_note: None,
            provenance: None,
            needs_index_patch: false,
            may_be_stabilizing: false,
        };
        assert_eq!(number.to_node("X").unwrap(), Node::literal(&json!(0)));
    }

    /// Lets a stack publish a value, and returns it as another stack finds it.
    fn published(producer: &str, region: &str, value: Node) -> FoundValue {
        let key = RecordKey::parse(producer, region).unwrap();
        let output = OutputValue { value, export_name: Some("X".into()), masked_export_name: None };
        let published = exports::to_published(&[("X".to_owned(), output)].into_iter().collect()).unwrap();
        let mut record = record(producer, json!({}));
        export_state::publish(&mut record, &published, []);
        let read = output_of(&key, &record);
        // When the stack then publishes a plain value, the note about the secret disappears.
        let plain =
            OutputValue { value: Node::text("v"), export_name: Some("X".into()), masked_export_name: None };
        let published = exports::to_published(&[("X".to_owned(), plain)].into_iter().collect()).unwrap();
        export_state::publish(&mut record, &published, []);
        assert!(record.output_texts().is_empty());
        read
    }

    fn output_of(key: &RecordKey, record: &Record) -> FoundValue {
        output(&super::tests::key("C"), key, "X", Some(record)).unwrap().unwrap()
    }

    #[test]
    fn s19_a_secret_that_is_passed_on_stays_one_of_its_first_region() {
        let secret =
            Node::Text(crate::secrets::dynamic_reference::stored_pieces("{{resolve:secretsmanager:s}}"));
        let first = published("P", "eu-west-1", secret).to_node("X").unwrap();
        let second = published("Q", "us-east-1", first).to_node("X").unwrap();
        let [secret] = second.secrets()[..] else { panic!("one secret") };
        assert_eq!(secret.region.as_deref(), Some("eu-west-1"));
        assert_eq!(second.stored().unwrap(), json!("{{resolve:secretsmanager:s}}"));
    }

    #[test]
    fn g6_a_masked_output_is_refused_unless_its_resource_knows_it() {
        let masked = FoundValue {
            producer: key("P"),
            value: json!("x ***"),
            secrets_note: None,
            provenance: None,
            needs_index_patch: false,
            may_be_stabilizing: false,
        };
        let error = masked.to_node("X").unwrap_err();
        assert_eq!(error.code(), Code::IntrinsicResolutionRefusalError);
        assert!(error.message().contains("output `X` of P (us-east-1)"), "{error}");

        let minted = GeneratedSecret { type_name: "T".into(), identifier: "i".into(), attribute: "A".into() };
        let mut text = Text::default();
        text.push(Piece::Secret(Secret { token: MASK.into(), minted: Some(minted), ..Secret::default() }));
        let node = published("P", "eu-west-1", Node::Text(text)).to_node("X").unwrap();
        let [secret] = node.secrets()[..] else { panic!("one secret") };
        assert_eq!((secret.region.as_deref(), secret.minted.is_some()), (Some("eu-west-1"), true));
    }

    #[test]
    fn e33_a_record_that_lacks_the_output_names_those_it_has() {
        let own = key("C");
        let source = key("P");
        let has = record("P", json!({"outputs": {"VpcId": "v", "Zone": "z"}, "withdrawing": {"Gone": 1}}));
        assert_eq!(output(&own, &source, "VpcId", Some(&has)).unwrap().unwrap().value, "v");
        let table = [
            ("VpcID", &has, "P (us-east-1) has no output `VpcID`: it has `VpcId`, `Zone`"),
            (
                "Gone",
                &has,
                "P (us-east-1) has no output `Gone`: a deploy or destroy of that stack has started to \
                 remove the output. If you still need the output, deploy that stack again with it; \
                 otherwise remove the `Fn::GetStackOutput` that reads it",
            ),
            ("X", &producer("P", &[]), "P (us-east-1) has no output `X`: it has none"),
        ];
        for (name, record, message) in table {
            let error = output(&own, &source, name, Some(record)).unwrap_err();
            assert_eq!((error.code(), error.message()), (Code::OutputNotFound, message));
        }
        // If there is no record, CloudFormation may have the output.
        assert_eq!(output(&own, &source, "X", None), Ok(None));
        assert_eq!(no_such_stack(&source, "X").code(), Code::OutputNotFound);
    }

    #[test]
    fn g2_a_read_of_the_own_stack_is_refused() {
        let error = output(&key("C"), &key("C"), "X", Some(&producer("C", &["X"]))).unwrap_err();
        assert_eq!(error.code(), Code::InvalidIntrinsic);
        let far = RecordKey::parse("C", "eu-west-1").unwrap();
        assert!(output(&key("C"), &far, "X", Some(&producer("C", &["X"]))).unwrap().is_some());
    }
}
