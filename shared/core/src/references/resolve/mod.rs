//! Finds the values for `Fn::ImportValue` and `Fn::GetStackOutput` in the state records of other stacks.
//!
//! A [`Resolver`] does no I/O. It looks each export name up in the region's [`Index`], which names the *producer*, the
//! stack that exports it. The caller reads the records of the [`Resolver::producers`] and passes them to
//! [`Resolver::verify`], because the index may be outdated (requirement E19). If names are still missing, the caller
//! passes all records of the region to [`Resolver::scan`]. That caller is in
//! `shared/aws/src/references/exports.rs`.
//!
//! For example, `App` imports `VpcId`, and the index says that `Network` exports it. If the record of `Network` agrees,
//! the value is found. If the export has moved to `Shared`, the scan finds it there, and the caller corrects the index.
//!
//! - `found_value` has the result of a search, a [`FoundValue`].
//! - `outputs` has [`output`], the lookup for `Fn::GetStackOutput`.

mod found_value;
mod outputs;

use std::collections::{BTreeMap, BTreeSet};

use indexmap::IndexMap;
use serde_json::Value;

pub use self::found_value::FoundValue;
pub(super) use self::outputs::missing_output;
pub use self::outputs::{no_such_output, no_such_stack, output, output_in_record};
use super::export_state::DroppedExports;
use super::extract::RecordReferences;
use super::index::{Index, Rank, precedence};
use super::quoted;
use crate::error::{Code, Error, Result};
use crate::name::{ExportName, RecordKey};
use crate::state::Record;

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

#[cfg(test)]
mod tests;
