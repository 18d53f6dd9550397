//! Computes the order in which the stacks of a run delete resources: consumers first, then their producers. The
//! clean-up of a deploy and a destroy both use it.
//!
//! This order follows the references in the *state records*, which say what the deployed resources still use. Creates
//! and updates follow the references in the templates instead, which is the order of the assembly.
//!
//! For example, the new template of `App` no longer imports a queue from `Base`, and both stacks drop their resources
//! for it. The templates now imply no order, but the record of `App` still has the import, so `App` deletes first.
//!
//! `save-state` computes this order when it locks the stacks. An *edge* leads from a stack (the *user*) to a stack that
//! it uses (the *producer*), and the user deletes first.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use crate::address::ResourceAddress;
use crate::json::strings;
use crate::name::RecordKey;
use crate::references::edges::Edge;
use crate::references::export_state::root_stack_of;
use crate::references::holds;
use crate::references::identities::{KeptResources, contains_name};
use crate::references::imports::RecordedReads;
use crate::run::RunOperation;
use crate::safeguard::Safeguard;
use crate::stack_plan::values::provenance::fingerprint;
use crate::state::{CfnImport, Dependency, Import, OutputRead, Record, ResourceState};

/// A stack, and the stacks of the run that it uses.
pub type Needs<'u> = (&'u RecordKey, Vec<&'u RecordKey>);

/// Edges between stacks, as (index of the user, index of the stack that it uses).
type IndexEdges = BTreeSet<(usize, usize)>;

/// Which stacks of a run use which others. There is never a cycle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Uses {
    /// The stacks in the order of their keys. The other fields refer to them by their positions.
    stacks: Vec<RecordKey>,
    /// For each stack, the stacks that it uses directly.
    producers: Vec<BTreeSet<usize>>,
    /// For each stack, the stacks that use it directly.
    users: Vec<BTreeSet<usize>>,
    /// For each stack, the stacks that it uses directly or through other stacks.
    reach: Vec<BTreeSet<usize>>,
    /// For each stack, 0 if nobody uses it, else one more than the highest rank of its users. Stacks of a lower rank
    /// delete first.
    ranks: Vec<usize>,
}

impl Uses {
    /// Builds the graph from the state records. A nested stack is treated as its root stack.
    ///
    /// Records of stacks outside the run are ignored. So are records that do not say what they import (requirement
    /// E35) and entries that cannot be read: producers are protected by the scan for consumers, not by this order.
    ///
    /// Edges are added by the priority of their kind (`EdgesByKind`), and then in the order of the keys. One that would
    /// close a cycle is ignored.
    pub fn on_record<'r>(
        stacks: impl IntoIterator<Item = RecordKey>,
        records: impl IntoIterator<Item = (&'r RecordKey, &'r Record)>,
        operation: RunOperation,
    ) -> Self {
        let stacks: BTreeSet<RecordKey> = stacks.into_iter().collect();
        let stacks: Vec<RecordKey> = stacks.into_iter().collect();
        let mut indexed_records = Vec::new();
        for (key, record) in records {
            if let Some(stack_index) = index_of(&stacks, key) {
                indexed_records.push((stack_index, record));
            }
        }
        let edges = EdgesByKind::from_records(&stacks, &indexed_records, operation);

        let empty = vec![BTreeSet::new(); stacks.len()];
        let mut uses =
            Self { producers: empty.clone(), users: empty.clone(), reach: empty, ranks: Vec::new(), stacks };
        for (user, producer) in edges.by_priority() {
            // This also drops an edge from a stack to itself.
            if !uses.reaches(producer, user) {
                uses.add_edge(user, producer);
            }
        }

        uses.ranks = uses.compute_ranks();
        uses
    }

    /// Adds edges that the records of the run do not show, such as a dependency that leads through a stack outside of
    /// the run. They have the lowest priority: one that would close a cycle is ignored.
    #[must_use]
    pub fn with_edges(mut self, edges: impl IntoIterator<Item = Edge>) -> Self {
        for edge in edges {
            if let Ok(user) = self.stacks.binary_search(&edge.consumer)
                && let Ok(producer) = self.stacks.binary_search(&edge.producer)
                && !self.reaches(producer, user)
            {
                self.add_edge(user, producer);
            }
        }
        self.ranks = self.compute_ranks();
        self
    }

    /// Returns the stacks of the run that use this one directly, and its rank. A stack outside of the run has no users
    /// and the rank 0.
    pub fn users_and_rank(&self, key: &RecordKey) -> (Vec<&RecordKey>, usize) {
        let Ok(stack_index) = self.stacks.binary_search(key) else { return (Vec::new(), 0) };
        (self.keys_at(&self.users[stack_index]), self.ranks[stack_index])
    }

    /// Returns the stacks in levels, consumers first. A level has the stacks of one rank in the order of their keys,
    /// each with the stacks that it uses. An edge that follows from others is left out: if `Web` uses `Api` and `Data`,
    /// and `Api` uses `Data`, then `Web` lists only `Api`.
    pub fn levels(&self) -> Vec<Vec<Needs<'_>>> {
        let level_count = self.ranks.iter().max().map_or(0, |highest| highest + 1);
        let mut levels = vec![Vec::new(); level_count];
        for (stack_index, key) in self.stacks.iter().enumerate() {
            levels[self.ranks[stack_index]].push((key, self.keys_at(&self.nearest_producers(stack_index))));
        }
        levels
    }

    fn keys_at(&self, positions: &BTreeSet<usize>) -> Vec<&RecordKey> {
        positions.iter().map(|stack_index| &self.stacks[*stack_index]).collect()
    }

    /// Returns the stacks that a stack uses, without those that it also uses through others.
    fn nearest_producers(&self, stack_index: usize) -> BTreeSet<usize> {
        let all_producers = &self.producers[stack_index];
        let is_also_used_indirectly =
            |index: usize| all_producers.iter().any(|other| *other != index && self.reaches(*other, index));
        all_producers.iter().copied().filter(|other| !is_also_used_indirectly(*other)).collect()
    }

    /// Whether both are the same stack, or the first one uses the other, directly or through others.
    fn reaches(&self, from: usize, to: usize) -> bool {
        from == to || self.reach[from].contains(&to)
    }

    /// Adds an edge, and updates what each stack reaches.
    fn add_edge(&mut self, user: usize, producer: usize) {
        self.producers[user].insert(producer);
        self.users[producer].insert(user);
        // The user reached the producer before, so the edge lets no stack reach more.
        if self.reaches(user, producer) {
            return;
        }
        let mut reached = self.reach[producer].clone();
        reached.insert(producer);
        for (stack_index, reach) in self.reach.iter_mut().enumerate() {
            if stack_index == user || reach.contains(&user) {
                reach.extend(&reached);
            }
        }
    }

    fn compute_ranks(&self) -> Vec<usize> {
        // A stack reaches more stacks than any stack that it uses. So this sort puts the users of a stack before it.
        let mut order: Vec<usize> = (0..self.stacks.len()).collect();
        order.sort_by_key(|stack_index| Reverse(self.reach[*stack_index].len()));
        let mut ranks = vec![0_usize; self.stacks.len()];
        for stack_index in order {
            ranks[stack_index] =
                self.users[stack_index].iter().map(|user| ranks[*user] + 1).max().unwrap_or(0);
        }
        ranks
    }
}

/// The edges that the records imply. Each field is one reason for which a user has an edge to a producer. The fields
/// are in the order of their priority, the highest first. If two edges would form a cycle, the edge of the higher
/// priority wins.
#[derive(Default)]
struct EdgesByKind {
    /// The user imports from the producer.
    imports: IndexEdges,
    /// Only in a destroy: the user has got a resource from the producer by an unfinished move. The destroy reverses
    /// that move, so the resource belongs to the producer again.
    reversed_moves: IndexEdges,
    /// The user has a value of a resource of the producer, by whatever route. For example, it imports the name of a
    /// table from a third stack, which only passes the name on.
    used_values: IndexEdges,
    /// The user is moving a resource to the producer, and has to give it up before the producer may delete it.
    moves: IndexEdges,
    /// The user reads an output of the producer with `Fn::GetStackOutput`.
    output_reads: IndexEdges,
    /// The user has read an output of any stack, and the resource behind that output has since moved to the producer.
    moved_outputs: IndexEdges,
    /// The user declares a dependency on the producer, as with `addDependency`.
    dependencies: IndexEdges,
    /// The user exports a value of a resource of the producer. Except in a destroy, these edges count as `used_values`.
    exported_values: IndexEdges,
}

impl EdgesByKind {
    /// Collects the edges. Each of `records` comes with the index of its root stack in `stacks`.
    fn from_records(stacks: &[RecordKey], records: &[(usize, &Record)], operation: RunOperation) -> Self {
        let mut edges = Self { moved_outputs: readers_of_moved_resources(records), ..Self::default() };
        if Safeguard::OrderByHolds.is_on() {
            edges.add_resource_owners(stacks, records);
        }

        // A deploy gives exported values the priority of used values. A destroy removes all exports before its first
        // delete, so there they keep the lowest priority.
        if operation != RunOperation::Destroy {
            edges.used_values.append(&mut edges.exported_values);
        }

        for &(user, record) in records {
            edges.add_references(stacks, user, record);
            edges.add_moves(stacks, user, record, operation);
        }
        edges.drop_overruled_reversed_moves(records);
        if operation == RunOperation::Destroy {
            edges.drop_overruled_moves(records);
        }
        edges
    }

    /// Adds the imports, output reads and declared dependencies in a record of the stack `user`.
    fn add_references(&mut self, stacks: &[RecordKey], user: usize, record: &Record) {
        for import in record.reads::<Import>().unwrap_or_default() {
            self.imports.extend(edge_to(stacks, user, &import.source_stack, &import.source_region));
        }
        for read in record.reads::<OutputRead>().unwrap_or_default() {
            self.output_reads.extend(edge_to(stacks, user, &read.source_stack, &read.source_region));
        }
        for dependency in record.reads::<Dependency>().unwrap_or_default() {
            self.dependencies.extend(edge_to(
                stacks,
                user,
                &dependency.source_stack,
                &dependency.source_region,
            ));
        }
    }

    /// Adds the unfinished moves in a record of the stack `user`.
    fn add_moves(&mut self, stacks: &[RecordKey], user: usize, record: &Record, operation: RunOperation) {
        let region = stacks[user].region.as_str();

        // A *departure* is a resource that is moving from this stack to `destination`.
        for (_, destination) in record.departures() {
            self.moves.extend(edge_to(stacks, user, destination.stack.as_str(), region));
        }

        // A destroy reverses an unfinished move, so the new stack uses a resource of the old one. An `arrival` marks a
        // resource that has moved in, and is `published` once the new stack has published its outputs.
        if operation == RunOperation::Destroy {
            let arrivals = record.resource_states().filter_map(|(_, state)| state.arrival());
            for arrival in arrivals.filter(|arrival| !arrival.published) {
                self.reversed_moves.extend(edge_to(stacks, user, arrival.from.stack.as_str(), region));
            }
        }
    }

    /// Decides between two edges that would form a cycle. For example, a table has moved from `Old` to `New`, and a
    /// destroy reverses that move, so `New` would delete first. If `Old` reads an output of `New` or depends on it, the
    /// edge of the move is dropped, and `Old` deletes first. But if another resource of `New` depends on a resource
    /// that has moved in, the edge stays.
    fn drop_overruled_reversed_moves(&mut self, records: &[(usize, &Record)]) {
        self.reversed_moves.retain(|&(new_stack, old_stack)| {
            let opposite_edge = (old_stack, new_stack);
            let old_uses_new =
                self.output_reads.contains(&opposite_edge) || self.dependencies.contains(&opposite_edge);
            if !old_uses_new {
                return true;
            }
            records.iter().any(|(stack_index, record)| {
                *stack_index == new_stack && depends_on_incoming_resource(record)
            })
        });
    }

    /// Decides the opposite case. A table has moved from `Old` to `New`, and `Old` has yet to give it up, so `Old` would
    /// delete first. If `New` reads an output of `Old` or depends on it, the edge of the move is dropped, unless a
    /// resource of `Old` still uses the table.
    fn drop_overruled_moves(&mut self, records: &[(usize, &Record)]) {
        self.moves.retain(|&(old_stack, new_stack)| {
            let opposite_edge = (new_stack, old_stack);
            let new_uses_old =
                self.output_reads.contains(&opposite_edge) || self.dependencies.contains(&opposite_edge);
            if !new_uses_old {
                return true;
            }
            let records_of_old_stack = records.iter().filter(|(stack_index, _)| *stack_index == old_stack);
            uses_departed_resource(&records_of_old_stack.map(|(_, record)| *record).collect::<Vec<_>>())
        });
    }

    /// Adds the edges to the stack that owns a resource, from the stacks that use or export a value of the resource.
    /// The value may have come through other stacks or from CloudFormation, and the resource may have moved since.
    fn add_resource_owners(&mut self, stacks: &[RecordKey], records: &[(usize, &Record)]) {
        let region = |stack_index: usize| stacks.get(stack_index).map(|key| &key.region);

        // First find the stack that has each resource, and each export name. Records refer to the resources of other
        // stacks by *fingerprints*. `owners` is keyed by region and fingerprint, and `exporters` by region and name.
        let mut owners = BTreeMap::new();
        let mut exporters = BTreeMap::new();
        for &(stack_index, record) in records {
            // `exposed` has each resource to which an export of the stack has ever referred, even if the resource has
            // moved away since. So it never overwrites an owner.
            for exposed_resource in record.exposed() {
                owners.entry((region(stack_index), exposed_resource)).or_insert(stack_index);
            }

            // These resources have come from another stack, and are not on their way to a further one. This stack
            // replaces the former stack as their owner.
            let moved_in = record
                .resource_states()
                .chain(record.pending_resources())
                .filter(|(_, state)| state.former_stack().is_some() && state.destination().is_none());
            owners
                .extend(moved_in.map(|(_, state)| ((region(stack_index), fingerprint(state)), stack_index)));
            exporters.extend(
                record.reserved_names().into_iter().map(|name| ((region(stack_index), name), stack_index)),
            );
        }

        // Then link each stack to the owners of the resources behind its imported values (`holds`) and its exported
        // values (`origins`), and to the exporters of the names that it has imported through CloudFormation.
        for &(stack_index, record) in records {
            for (edges, values) in [
                (&mut self.used_values, holds::on_record(record)),
                (&mut self.exported_values, record.origins().clone()),
            ] {
                let resources = values.into_values().flatten().flat_map(|value| value.resources);
                let resource_owners =
                    resources.filter_map(|(resource, _)| owners.get(&(region(stack_index), resource)));
                edges.extend(resource_owners.map(|owner| (stack_index, *owner)));
            }

            let cloudformation_imports = record.reads::<CfnImport>().unwrap_or_default().into_iter();
            let export_owners = cloudformation_imports
                .filter_map(|import| exporters.get(&(region(stack_index), import.export_name.into())));
            self.used_values.extend(export_owners.map(|owner| (stack_index, *owner)));
        }
    }

    /// Returns all edges, those of the highest priority first.
    fn by_priority(self) -> impl Iterator<Item = (usize, usize)> {
        let kinds = [
            self.imports,
            self.reversed_moves,
            self.used_values,
            self.moves,
            self.output_reads,
            self.moved_outputs,
            self.dependencies,
            self.exported_values,
        ];
        kinds.into_iter().flatten()
    }
}

/// Returns the index of a stack, or of the root stack of a nested one, in the sorted `stacks`.
fn index_of(stacks: &[RecordKey], key: &RecordKey) -> Option<usize> {
    stacks.binary_search(&root_stack_of(key)).ok()
}

/// Returns the edge from `user` to the stack with this name and region, if that is one of `stacks`.
fn edge_to(stacks: &[RecordKey], user: usize, name: &str, region: &str) -> Option<(usize, usize)> {
    let key = RecordKey::parse(name, region).ok()?;
    Some((user, index_of(stacks, &key)?))
}

/// Whether one of a stack's own resources depends on one that is moving in.
fn depends_on_incoming_resource(record: &Record) -> bool {
    let arrivals: BTreeSet<&ResourceAddress> = record.arrived_resources().collect();
    let mut others =
        record.resource_states().chain(record.pending_resources()).filter(|(id, _)| !arrivals.contains(id));
    others.any(|(_, state)| state.depends_on().any(|id| arrivals.contains(id)))
}

/// Whether one of a stack's own resources uses one that is moving out. `records` are those of the stack and its nested
/// stacks. A record has no dependencies on the resources of another, so the properties are searched too.
fn uses_departed_resource(records: &[&Record]) -> bool {
    let own_resources: Vec<&ResourceState> = records
        .iter()
        .flat_map(|record| record.resource_states().chain(record.pending_resources()))
        .map(|(_, state)| state)
        .filter(|state| state.destination().is_none())
        .collect();

    for record in records {
        for (departure, _) in record.departures() {
            let identifying_texts = KeptResources::new(record, |_| false).identifying_texts(&departure.state);
            let names_it = |text: &str| identifying_texts.iter().any(|name| contains_name(text, name));
            let uses_it = |state: &&ResourceState| {
                state.depends_on().any(|address| address == departure.address())
                    || strings(state.properties()).any(names_it)
            };
            if own_resources.iter().any(uses_it) {
                return true;
            }
        }
    }
    false
}

/// Returns an edge from each stack that has read an output to the stack to which the resource behind that output has
/// moved.
fn readers_of_moved_resources(records: &[(usize, &Record)]) -> IndexEdges {
    let mut pairs = IndexEdges::new();
    for &(owner, record) in records {
        let outputs_by_resource = record.resource_states().map(|(_, state)| state.former_outputs());
        let former_outputs: Vec<_> = outputs_by_resource.filter(|outputs| !outputs.is_empty()).collect();
        if former_outputs.is_empty() {
            continue;
        }

        for &(reader, reader_record) in records {
            let Ok(reads) = RecordedReads::from_record(reader_record) else { continue };
            let may_have_moved_value =
                |read: &OutputRead| former_outputs.iter().any(|outputs| reads.may_have(read, outputs));
            if reads.output_reads.iter().any(may_have_moved_value) {
                pairs.insert((reader, owner));
            }
        }
    }
    pairs
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde_json::json;

    use super::*;
    use crate::references::extract::RecordReferences;
    use crate::references::scan;
    use crate::references::scan::Intent;
    use crate::references::scan::Scan;
    use crate::references::scan::refuse_destroy;
    use crate::references::testing::{consumer, key, producer, record, record_of};

    /// `A>B` means that the record of A imports from B, and `A~>B` that it reads an output of B.
    fn uses(stacks: &str, records: &str, operation: RunOperation) -> Uses {
        let stacks: Vec<RecordKey> = stacks.split(' ').map(key).collect();
        let mut found: BTreeMap<&str, (Vec<&str>, Vec<&str>)> = BTreeMap::new();
        for edge in records.split(' ').filter(|edge| !edge.is_empty()) {
            if let Some((from, to)) = edge.split_once("~>") {
                found.entry(from).or_default().1.push(to);
            } else {
                let (from, to) = edge.split_once('>').unwrap();
                found.entry(from).or_default().0.push(to);
            }
        }
        let of = |field: &str, sources: &[&str]| -> Vec<serde_json::Value> {
            sources
                .iter()
                .map(|source| json!({field: "X", "sourceStack": source, "sourceRegion": "US-east-1"}))
                .collect()
        };
        let records: Vec<(RecordKey, Record)> = found
            .iter()
            .map(|(stack, (strong, weak))| {
                let fields =
                    json!({"imports": of("exportName", strong), "outputReads": of("outputName", weak)});
                (key(stack), record(stack, fields))
            })
            .collect();
        Uses::on_record(stacks, records.iter().map(|(key, record)| (key, record)), operation)
    }

    fn names(keys: &[&RecordKey]) -> String {
        keys.iter().map(|key| key.stack.as_str()).collect::<Vec<_>>().join(",")
    }

    fn levels(uses: &Uses) -> String {
        let level = |level: &Vec<Needs<'_>>| {
            let stacks: Vec<String> =
                level.iter().map(|(key, needs)| format!("{}[{}]", key.stack, names(needs))).collect();
            stacks.join(" ")
        };
        uses.levels().iter().map(level).collect::<Vec<_>>().join(" | ")
    }

    #[test]
    fn users_and_ranks_of_the_records() {
        let table = [
            ("A B", "", "A:0[] B:0[]"),
            ("A B", "B>A", "A:1[B] B:0[]"),
            ("A B C", "B>A C>A C>B", "A:2[B,C] B:1[C] C:0[]"),
            // One import occurs twice, one stack is not part of the run, and one stack imports from itself.
            ("A B", "B>A B>A B>X X>A A>A", "A:1[B] B:0[]"),
            // A nested stack counts as its root, both as consumer and as producer.
            ("A B", "B~C>A~D A~D>A~E", "A:1[B] B:0[]"),
            ("A B C D", "B>A C>A D>B D>C", "A:2[B,C] B:1[D] C:1[D] D:0[]"),
            // A cycle is broken at the reference that comes last.
            ("A B", "A>B B>A", "A:0[] B:1[A]"),
            ("A B C", "A>B B>C C>A", "A:0[] B:1[A] C:2[B]"),
            ("A B", "B~>A", "A:1[B] B:0[]"),
        ];
        for (stacks, records, expected) in table {
            let run = uses(stacks, records, RunOperation::Deploy);
            let told: Vec<String> = stacks
                .split(' ')
                .map(|stack| {
                    let (users, rank) = run.users_and_rank(&key(stack));
                    format!("{stack}:{rank}[{}]", names(&users))
                })
                .collect();
            assert_eq!(told.join(" "), expected, "{stacks} {records}");
        }
        assert_eq!(uses("A", "", RunOperation::Deploy).users_and_rank(&key("Other")), (vec![], 0));
    }

    #[test]
    fn e34_consumers_go_first_and_needs_leave_out_what_follows() {
        let table = [
            ("A B", "", "A[] B[]"),
            ("A B", "B>A", "B[A] | A[]"),
            ("A B C", "B>A C>A C>B", "C[B] | B[A] | A[]"),
            ("A B C D", "B>A C>A D>B D>C D>A", "D[B,C] | B[A] C[A] | A[]"),
            // `D` uses `A` directly, though `A` is two levels further down.
            ("A B C D", "B>A C>B D>A", "C[B] D[A] | B[A] | A[]"),
            // Output reads count too, but never against an import.
            ("A B", "B~>A", "B[A] | A[]"),
            ("A B", "A~>B B>A", "B[A] | A[]"),
            ("A B", "A~>B B~>A", "A[B] | B[]"),
        ];
        for (stacks, records, expected) in table {
            assert_eq!(levels(&uses(stacks, records, RunOperation::Destroy)), expected, "{stacks} {records}");
        }
    }

    #[test]
    fn e35_a_record_that_cannot_say_what_it_imports_uses_nobody() {
        let records = [
            (key("A"), producer("A", &["X"])),
            (key("B"), record_of(3, "B", json!({}))),
            (key("C"), record("C", json!({"imports": [{"exportName": "X"}]}))),
        ];
        let stacks = records.iter().map(|(key, _)| key.clone());
        let uses =
            Uses::on_record(stacks, records.iter().map(|(key, record)| (key, record)), RunOperation::Destroy);
        assert_eq!(levels(&uses), "A[] B[] C[]");
    }

    #[test]
    fn stacks_of_two_regions_are_two() {
        let abroad = RecordKey::parse("A", "eu-west-1").unwrap();
        let reads = json!({"outputReads": [
            {"outputName": "X", "sourceStack": "A", "sourceRegion": "eu-west-1"}
        ]});
        let own = record("A", reads);
        let stacks = [abroad.clone(), key("A")];
        let uses = Uses::on_record(stacks, [(&key("A"), &own)], RunOperation::Destroy);
        assert_eq!(uses.users_and_rank(&abroad), (vec![&key("A")], 1));
        assert_eq!(crate::run::id_in_run(&abroad), "A/eu-west-1");
    }

    #[test]
    fn a_hundred_stacks_are_no_work() {
        let stacks: Vec<String> = (100..200).map(|at| format!("S{at}")).collect();
        let edges: Vec<String> =
            (100..200).flat_map(|at| (100..at).map(move |of| format!("S{at}>S{of}"))).collect();
        let uses = uses(&stacks.join(" "), &edges.join(" "), RunOperation::Destroy);
        assert_eq!(uses.users_and_rank(&key("S100")).1, 99);
        assert!(uses.levels().iter().all(|level| level.len() == 1 && level[0].1.len() <= 1));
    }

    #[test]
    fn e34_one_refusal_names_the_consumers_of_every_stack() {
        let records = [
            (key("A"), producer("A", &["X"])),
            (key("B"), producer("B", &["Y"])),
            (key("Web"), consumer("Web", &[("X", "A"), ("Y", "B")])),
            (key("Jobs"), consumer("Jobs", &[("Y", "B")])),
        ];
        let extracts: Vec<_> =
            records.iter().map(|(key, record)| (key, RecordReferences::from_record(record))).collect();
        let of = |stacks: &[&str]| -> BTreeMap<RecordKey, Scan> {
            let scan = |stack: &&str| {
                let all = extracts.iter().map(|(key, record)| (*key, Ok(record)));
                (key(stack), scan::consumers(&key(stack), None, all).unwrap())
            };
            stacks.iter().map(scan).collect()
        };
        assert_eq!(refuse_destroy(&of(&["Web", "Jobs"])), Ok(()));
        let one = of(&["A", "Jobs"]);
        assert_eq!(refuse_destroy(&one), scan::refuse(&key("A"), &one[&key("A")], Intent::Destroy));
        let error = refuse_destroy(&of(&["B", "A"])).unwrap_err();
        insta::assert_snapshot!(error, @r#"
        StackHasActiveImportsError: A (us-east-1), B (us-east-1) cannot be destroyed while other stacks import from them: Jobs (us-east-1) imports `Y` of B (us-east-1); Web (us-east-1) imports `X` of A (us-east-1); Web (us-east-1) imports `Y` of B (us-east-1)
        hint: destroy the consumers first: `cdkdctl destroy Jobs Web --region us-east-1`. To keep them, remove their `Fn::ImportValue` and deploy them first. There is no way to force it
        "#);
        assert_eq!((&error.details()["stack"], &error.details()["count"]), (&json!("A"), &json!(3)));
    }
}
