//! Detects moves that no mapping file lists: a resource disappears from the templates while an equal one appears
//! under another logical id or in another stack. Moving it in the state records saves a delete and a create.
//!
//! The planner evaluates the stacks ([`Mover::evaluate`]) and calls [`Mover::move_equal`] until nothing moves any
//! more. Each removed resource is paired with each added one, the pairs are ranked by likeness, and unambiguous pairs
//! move. A *snapshot* (a resource that captures others, such as a Lambda version) can be judged only with the plans.
//!
//! For example, a construct is renamed, so that the template has the queue `Jobs` in place of an equal queue `Tasks`.
//! With `--moves auto`, `Tasks` moves to `Jobs`. If two equal queues are renamed at once, neither moves: that is an
//! [`Ambiguity`]. The loop that calls this file is `move_equal_in_rounds` in the `resolve` function.

use std::borrow::Cow;
use std::collections::BTreeSet;

use serde::Serialize;
use serde_json::Value;

use super::{BlockedMove, Move, Mover, MovingStack, build_move};
use crate::address::ResourceAddress;
use crate::direct_calls::has_existence_check;
use crate::error::{Code, Error, Result};
use crate::name::{RecordKey, ResourceType};
use crate::provider::{self, Subject};
use crate::references::exports::{self, OutputEntries};
use crate::references::imported::Imported;
use crate::resource_types::{companion, facts, holds_data, is_exclusive, snapshot};
use crate::run::stack::UnplannedStack;
use crate::schema::{self, PropertyPath, TypeSchema, changed};
use crate::stack_plan::changes::snapshots;
use crate::stack_plan::changes::snapshots::{Capture, Freshness, has_hashed_id};
use crate::stack_plan::{self, Plan, PropertyChange, RecordedSoFar, RequiredChange, identity};
use crate::state::{ResourceLocation, ResourceState};
use crate::template::{StackTree, ValueSources};

/// The outputs and exports that a stack and each of its nested stacks would publish.
type OutputsByStack = Vec<(RecordKey, OutputEntries)>;

/// A resource state that the templates do not have any more, with its stack and its id.
#[derive(Clone, Copy)]
struct RemovedResource<'m> {
    source: &'m MovingStack,
    id: &'m ResourceAddress,
    state: &'m ResourceState,
}

/// A `Newcomer` together with its stack. It is the counterpart of a `RemovedResource`.
#[derive(Clone, Copy)]
struct AddedResource<'m> {
    target: &'m MovingStack,
    newcomer: &'m Newcomer,
}

/// A resource that a deploy would create, because the templates have it and the record does not.
#[derive(Clone, Debug)]
pub struct Newcomer {
    key: RecordKey,
    id: ResourceAddress,
    /// The properties, with dynamic references for secrets and placeholders for unknown values.
    desired: Value,
    /// The resources on which it depends.
    needs: Vec<ResourceAddress>,
}

/// Removed and added resources that are all equal, so that cdkd cannot tell which one becomes which.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Ambiguity {
    #[serde(rename = "type")]
    pub type_name: ResourceType,
    pub from: Vec<ResourceLocation>,
    pub to: Vec<ResourceLocation>,
    /// The stack of the first resource in `from`.
    #[serde(skip)]
    pub key: RecordKey,
}

impl Ambiguity {
    /// Returns an error if the ambiguity would delete data. `allowed` names the resources whose data may be lost.
    pub(super) fn refusal(&self, allowed: &[String]) -> Option<Error> {
        let mut flags = Vec::new();
        for name in self.from.iter().map(ToString::to_string).filter(|name| !allowed.contains(name)) {
            flags.push(format!("--allow-data-loss {name}"));
        }
        if flags.is_empty() || !holds_data(&self.type_name) {
            return None;
        }

        let message = format!(
            "cannot determine which of {} becomes which of {}: these resources look renamed or moved, but have identical properties",
            quoted_list(&self.from),
            quoted_list(&self.to)
        );
        Some(Error::new(Code::CannotMove, message).hint(format!(
            "list the old and new logical ids in a mapping file, as for `cdk refactor`, and deploy with `--moves FILE`; \
             or allow the loss of the old resources with `{}`",
            flags.join(" ")
        )))
    }
}

fn quoted_list(locations: &[ResourceLocation]) -> String {
    locations.iter().map(|location| format!("`{location}`")).collect::<Vec<_>>().join(", ")
}

/// How alike two resources are. The stronger kinds come first, and decide first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Likeness {
    /// The stack is renamed as a whole, and both have the same id, whatever else differs.
    InRenamedStack,
    /// The template gives both the same name in AWS, whatever else differs.
    SameName,
    /// Both are equal, and have the same logical id in a nested stack with the same path.
    SameNestedId,
    /// Both are equal, and have the same logical id.
    SameId,
    /// This is like `SameNestedId`, but the tags differ.
    SameNestedIdButForTags,
    /// This is like `SameId`, but the tags differ.
    SameIdButForTags,
    /// Both are equal, but have different logical ids.
    Equal,
    /// Only the tags and the logical ids differ. A move often changes tags, because CDK writes construct paths into
    /// them, and stacks have tags of their own.
    EqualButForTags,
    /// Both are companions (custom resources that empty another resource on delete) of the same resource.
    SameTarget,
}

/// How far a resource would move. Of resources that are equally alike, the nearest decide first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Distance {
    WithinTemplate,
    WithinStack,
    BetweenStacks,
}

/// A removed and an added resource that are alike, and so a possible move.
struct CandidatePair<'m> {
    /// If several pairs share a resource, the pair with the lowest rank wins: the most alike, and then the nearest.
    rank: (Likeness, Distance),
    candidate: Move,
    source: &'m MovingStack,
    /// Why the move cannot be made, if something prevents it.
    obstacle: Option<String>,
}

/// What has become of the possible moves of one round.
#[derive(Default)]
struct ChosenMoves {
    moves: Vec<Move>,
    ambiguities: Vec<Ambiguity>,
    blocked: Vec<BlockedMove>,
}

impl Mover {
    /// Whether the search for equal resources may find anything. If not, the stacks need not be evaluated.
    pub fn has_candidates(&self) -> bool {
        self.has_candidates_among(|_any_type| true)
    }

    /// Whether [`Self::move_after_plans`] may find anything.
    pub fn needs_plans(&self) -> bool {
        !self.postponed.is_empty() || self.has_candidates_among(snapshots::is_tracked_snapshot)
    }

    /// Whether the run removes a resource and creates another of the same type, and would move such a resource without
    /// an entry in a mapping file. Only the types that `includes_type` accepts count.
    fn has_candidates_among(&self, includes_type: impl Fn(&ResourceType) -> bool) -> bool {
        let removed_types = self.removed_types();
        if removed_types.is_empty() {
            return false;
        }

        let wants_unlisted_moves = self.wants_unlisted_moves();
        for stack in &self.stacks {
            for type_name in stack.template_types.keys().filter_map(|id| stack.type_to_create(id)) {
                let is_candidate = removed_types.contains(type_name) && includes_type(type_name);
                if is_candidate && (wants_unlisted_moves || self.moves_back_in_rollback(type_name)) {
                    return true;
                }
            }
        }
        false
    }

    /// Whether the run looks for moves that no file lists: with `--moves auto`, for a renamed stack, or to finish
    /// earlier moves.
    fn wants_unlisted_moves(&self) -> bool {
        self.is_auto
            || self
                .stacks
                .iter()
                .any(|stack| stack.renamed_to.is_some() || stack.record.has_unfinished_moves())
    }

    /// Whether the run is a rollback, and the type is a setting that cannot exist twice. Such a resource moves even
    /// without `--moves`.
    ///
    /// For example, a deploy has deleted a bucket policy in one stack, and created it in a later stack. Without a move,
    /// the rollback would create the policy in the first stack while the later stack still has it.
    fn moves_back_in_rollback(&self, type_name: &ResourceType) -> bool {
        // An attachment is a setting of another resource, such as a bucket policy. An expanded type is deployed as several parts,
        // such as an `AWS::IAM::Policy` with one part for each role. For a type with an existence check, cdkd asks AWS
        // before a create whether the resource exists already.
        let is_setting = facts(type_name).identity.is_attachment
            || schema::is_expanded(type_name)
            || has_existence_check(type_name);
        let is_rollback = self.stacks.iter().any(|stack| stack.earlier_resources.is_some());
        is_setting && !holds_data(type_name) && is_rollback
    }

    fn removed_types(&self) -> BTreeSet<ResourceType> {
        let removed = self.stacks.iter().flat_map(MovingStack::removed_resources);
        removed.map(|(_, state)| state.type_name().to_owned()).collect()
    }

    /// Evaluates the templates of a stack against its record after the moves so far. Returns the resources that the
    /// stack would create, but only of the types that the run also removes. Also returns the outputs and exports that
    /// the stack and its nested stacks would publish.
    pub fn evaluate(
        &self,
        stack: &UnplannedStack,
        imports: &Imported,
    ) -> Result<(Vec<Newcomer>, OutputsByStack)> {
        let Some(moving_stack) = self.stacks.iter().find(|other| other.key == *stack.key()) else {
            return Ok(Default::default());
        };
        let tree = stack.tree()?;
        let removed_types = self.removed_types();
        let sources = ValueSources { resources: &RecordedSoFar(&moving_stack.record), imports };
        let dependencies_by_resource = tree.dependencies()?;

        let mut newcomers = Vec::new();
        for address in moving_stack.template_types.keys() {
            let Some(type_name) = moving_stack.type_to_create(address) else { continue };
            // The input names an existing resource for this address, so the deploy creates none.
            let is_imported = stack.existing.contains_key(address);
            if is_imported || !removed_types.contains(type_name) {
                continue;
            }
            let Some(desired) = desired_properties(&tree, address, type_name, sources) else { continue };
            let needs = dependencies_by_resource.get(address).cloned().unwrap_or_default();
            newcomers.push(Newcomer { key: moving_stack.key.clone(), id: address.clone(), desired, needs });
        }

        let mut outputs = OutputsByStack::new();
        for (path, _) in tree.stacks() {
            let listing = exports::output_entries(&tree.outputs(path, sources)?);
            outputs.push((path.record_key(&moving_stack.key), listing));
        }
        Ok((newcomers, outputs))
    }

    /// Moves each removed resource that matches exactly one of the `newcomers`, unless that newcomer has another
    /// match. Returns whether anything moved. If so, the stacks have to be evaluated again: a `Ref` to a moved resource
    /// now has a known value, which can make further resources equal.
    pub fn move_equal(&mut self, newcomers: &[Newcomer]) -> bool {
        let pairs = self
            .candidate_pairs(newcomers, |removed, added, likeness| self.may_move(removed, added, likeness));
        let ChosenMoves { mut moves, ambiguities, blocked } = choose_moves(pairs);
        self.ambiguities = ambiguities;
        self.blocked = blocked;
        // A resource that can have only one owner, as a target group has one load balancer, may move only if it keeps that
        // owner. Only the plans can tell, so `move_after_plans` decides.
        self.postponed = moves.extract_if(.., |candidate| is_exclusive(&candidate.type_name)).collect();
        let has_moved = !moves.is_empty();
        self.make_moves(moves);
        has_moved
    }

    /// Makes the moves that depend on what `plans` do to other resources. Returns whether there were any.
    pub fn move_after_plans(&mut self, newcomers: &[Newcomer], plans: &[Plan]) -> bool {
        // The plans are outdated after any move, so snapshots have to wait for the next ones.
        self.move_with_owners(plans) || self.move_snapshots(newcomers, plans)
    }

    /// Moves the snapshots that still match their sources after `plans`, and returns whether any moved. Creating such a
    /// snapshot again may fail: Lambda refuses a second version of an unchanged function.
    fn move_snapshots(&mut self, newcomers: &[Newcomer], plans: &[Plan]) -> bool {
        let pairs = self
            .candidate_pairs(newcomers, |removed, added, _| self.may_move_snapshot(removed, added, plans));
        let ChosenMoves { moves, .. } = choose_moves(pairs);
        let has_moved = !moves.is_empty();
        self.make_moves(moves);
        has_moved
    }

    /// Whether a removed resource is a snapshot that can stand for the added one, once `plans` are carried out.
    fn may_move_snapshot(
        &self,
        removed: RemovedResource<'_>,
        added: AddedResource<'_>,
        plans: &[Plan],
    ) -> bool {
        let RemovedResource { id, state, .. } = removed;
        let AddedResource { target, newcomer } = added;

        // The record does not say what an adopted Lambda version has captured, for example. Its new logical id may then
        // stand for new code, so the version does not move. But if other resources have moved in this run, a renamed
        // construct may explain the new id, and the checks below decide.
        if !snapshots::has_original_digests(state) && self.moves.is_empty() {
            return false;
        }

        // A deployment of an API moves only if it keeps its logical id.
        let is_api_deployment = snapshot(state.type_name()).is_some_and(|facts| facts.parent.is_some());
        if is_api_deployment && id.logical_id() != newcomer.id.logical_id() {
            return false;
        }

        let Some(plan) = plans.iter().find(|plan| plan.key == target.key) else { return false };
        let Some(capture) = Capture::for_snapshot(state, &newcomer.needs) else { return false };
        match capture.freshness(state, &target.record, &plan.applies) {
            Some(Freshness::Current) => true,
            // Only the deploy will tell whether the source, such as the function of a version, changes. If it does, the
            // deploy replaces the snapshot, which the stack that the snapshot has left would not expect. So the
            // snapshot moves only if its new logical id ends with a hash, and its old id is on record in the target
            // stack, as it is for a rename within one stack.
            Some(Freshness::Doubtful(_)) => {
                let is_old_id_in_target = target.record.view(id).is_some();
                has_hashed_id(&newcomer.id, state.type_name()) && is_old_id_in_target
            }
            Some(Freshness::Outdated(_)) | None => false,
        }
    }

    /// Whether a resource may move to an alike one although no mapping file lists it.
    fn may_move(&self, removed: RemovedResource<'_>, added: AddedResource<'_>, likeness: Likeness) -> bool {
        let RemovedResource { source, id, state } = removed;
        let AddedResource { target, newcomer } = added;
        // All resources of a renamed stack move, except the snapshots whose logical ids end with a hash of CDK or SAM.
        // Those are left to `move_snapshots`.
        if likeness == Likeness::InRenamedStack {
            return !has_hashed_id(id, state.type_name());
        }

        // Snapshots are left to `move_snapshots`. Pinned resources move only if a mapping file lists them.
        if snapshot(state.type_name()).is_some()
            || source.pinned.contains(id)
            || target.pinned.contains(&newcomer.id)
        {
            return false;
        }

        let is_in_same_stage = source.stage.is_some() && source.stage == target.stage;
        let is_source_renamed_to_target = source.renamed_to.as_ref() == Some(&target.key.stack);
        if is_source_renamed_to_target || (self.is_auto && is_in_same_stage) {
            return true;
        }

        let has_same_name_in_other_stack = likeness == Likeness::SameName && source.key != target.key;
        if has_same_name_in_other_stack && self.moves_back_in_rollback(state.type_name()) {
            return true;
        }

        // Without `--moves auto`, a resource that has no data still follows a dependency that has moved, in three
        // cases:
        // - It has the same name in AWS, and so cannot exist twice, as the policy of a moved bucket.
        // - It is a companion. For example, the delete of `Custom::S3AutoDeleteObjects` would empty the moved bucket.
        // - Its old stack is gone after the run.
        let has_to_follow = likeness == Likeness::SameName
            || companion(state.type_name()).is_some()
            || source.reason.leaves();
        if !has_to_follow || holds_data(state.type_name()) {
            return false;
        }
        state.depends_on().any(|dependency| self.has_moved_between(source, target, dependency))
    }

    /// Whether a dependency that the record of `source` names has moved to `target`.
    fn has_moved_between(
        &self,
        source: &MovingStack,
        target: &MovingStack,
        dependency: &ResourceAddress,
    ) -> bool {
        let mut moves =
            self.moves.iter().filter(|moved| moved.leaves(&source.key) && moved.enters(&target.key));
        moves.any(|moved| {
            // After a rename within a stack, the dependencies on record have the new id.
            let has_new_id = !moved.crosses_stacks() && moved.to.address() == dependency;
            has_new_id || moved.from.address() == dependency
        })
    }

    /// Returns all eligible pairs of a removed resource and a similar added one.
    fn candidate_pairs(
        &self,
        newcomers: &[Newcomer],
        is_eligible: impl Fn(RemovedResource<'_>, AddedResource<'_>, Likeness) -> bool,
    ) -> Vec<CandidatePair<'_>> {
        let mut pairs = Vec::new();
        for source in &self.stacks {
            for (id, state) in source.removed_resources() {
                let removed = RemovedResource { source, id, state: &state };
                for newcomer in newcomers.iter().filter(|newcomer| newcomer.key.region == source.key.region) {
                    let Some(target) = self.stack_that_creates(newcomer, state.type_name()) else { continue };
                    let Some(likeness) = likeness(removed, newcomer) else { continue };
                    if is_eligible(removed, AddedResource { target, newcomer }, likeness) {
                        pairs.push(CandidatePair {
                            rank: (likeness, distance(removed, newcomer)),
                            candidate: build_move(source, id, target, &newcomer.id, &state),
                            source,
                            obstacle: self.obstacle(source, id, &state, target),
                        });
                    }
                }
            }
        }
        pairs
    }

    /// Returns the stack of a newcomer, if the newcomer has the given type and no resource has moved to its id yet.
    fn stack_that_creates(&self, newcomer: &Newcomer, type_name: &ResourceType) -> Option<&MovingStack> {
        self.stacks
            .iter()
            .find(|stack| stack.key == newcomer.key && stack.type_to_create(&newcomer.id) == Some(type_name))
    }
}

/// Returns the properties with which a resource would be created. Returns `None` if they cannot be evaluated, which
/// the plan reports later.
fn desired_properties(
    tree: &StackTree<'_>,
    address: &ResourceAddress,
    type_name: &ResourceType,
    sources: ValueSources<'_>,
) -> Option<Value> {
    let schema = provider::schema_of(type_name).ok()?;
    let properties = tree.properties(address, sources).ok()?;
    let tags = tree.tags(&address.stack(), sources).ok()?;
    let mut desired = stack_plan::with_stack_tags(&schema, properties.into_preview(), &tags);
    schema::coerce(&schema, &mut desired);
    Some(desired)
}

fn distance(removed: RemovedResource<'_>, newcomer: &Newcomer) -> Distance {
    if removed.source.key != newcomer.key {
        Distance::BetweenStacks
    } else if removed.id.stack() == newcomer.id.stack() {
        Distance::WithinTemplate
    } else {
        Distance::WithinStack
    }
}

/// Decides the pairs rank by rank, the strongest first. A pair moves if it has no obstacle and no rival. A rival is
/// another pair of the same rank with the same removed or the same added resource.
fn choose_moves(mut pairs: Vec<CandidatePair<'_>>) -> ChosenMoves {
    let mut chosen = ChosenMoves::default();
    while let Some(strongest) = pairs.iter().map(|pair| pair.rank).min() {
        let strongest_pairs: Vec<_> = pairs.extract_if(.., |pair| pair.rank == strongest).collect();
        for pair in &strongest_pairs {
            // The count includes the pair itself.
            let has_rival =
                strongest_pairs.iter().filter(|other| pair.candidate.overlaps(&other.candidate)).count() > 1;
            if has_rival {
                add_to_ambiguities(&mut chosen.ambiguities, pair);
            } else if let Some(why) = &pair.obstacle {
                chosen.blocked.push(BlockedMove { candidate: pair.candidate.clone(), why: why.clone() });
            } else {
                chosen.moves.push(pair.candidate.clone());
            }
        }

        // Drop the weaker pairs that share a resource with a pair of this rank, even if that pair is ambiguous or
        // blocked. Otherwise a queue with two equal matches would move to a third queue that has other tags.
        pairs.retain(|pair| strongest_pairs.iter().all(|other| !pair.candidate.overlaps(&other.candidate)));
    }
    chosen
}

/// Adds a pair to the ambiguity that has one of its two resources, or begins a new ambiguity.
fn add_to_ambiguities(
    ambiguities: &mut Vec<Ambiguity>,
    CandidatePair { candidate, source, .. }: &CandidatePair<'_>,
) {
    let shares_resource = |ambiguity: &&mut Ambiguity| {
        ambiguity.key.region == candidate.region
            && (ambiguity.from.contains(&candidate.from) || ambiguity.to.contains(&candidate.to))
    };
    let Some(existing) = ambiguities.iter_mut().find(shares_resource) else {
        let from = vec![candidate.from.clone()];
        let to = vec![candidate.to.clone()];
        ambiguities.push(Ambiguity {
            type_name: candidate.type_name.clone(),
            from,
            to,
            key: source.key.clone(),
        });
        return;
    };

    for (list, location) in [(&mut existing.from, &candidate.from), (&mut existing.to, &candidate.to)] {
        if !list.contains(location) {
            list.push(location.clone());
        }
    }
}

/// Returns how alike a removed and an added resource are, or `None` if the one cannot become the other.
fn likeness(removed: RemovedResource<'_>, newcomer: &Newcomer) -> Option<Likeness> {
    let RemovedResource { source, id, state } = removed;
    let type_name = state.type_name();
    let mut before = Cow::Borrowed(state.properties());
    // Another spelling of an identifying property, with the same meaning, must not count as a difference.
    stack_plan::copy_equivalent_spelling(type_name, &mut before, || newcomer.desired.clone());
    let before = before.as_ref();
    let schema = provider::schema_of(type_name).ok()?;
    let change = PropertyChange {
        provider: provider::choose(Subject::Type(type_name)),
        schema: &schema,
        before,
        desired: &newcomer.desired,
    };

    // A move would not save a resource that the deploy has to replace anyway.
    if matches!(change.required(), RequiredChange::Replace { .. }) {
        return None;
    }

    // A resource without data that may need a replacement has to be deleted in its own stack, before its dependencies there.
    if source.key != newcomer.key && super::is_stateless_and_may_be_replaced(state, &newcomer.desired) {
        return None;
    }

    if id == newcomer.id && source.renamed_to.as_ref() == Some(&newcomer.key.stack) {
        return Some(Likeness::InRenamedStack);
    }

    if has_same_name(type_name, &schema, before, &newcomer.desired) {
        return Some(Likeness::SameName);
    }
    likeness_of_properties(removed, newcomer, &schema, before)
}

/// Whether `before` and `desired` give a resource the same name in AWS. The caller has already checked that the change
/// from `before` to `desired` needs no replacement.
fn has_same_name(type_name: &ResourceType, schema: &TypeSchema, before: &Value, desired: &Value) -> bool {
    // A create-only `Name` needs no comparison, because another name would need a replacement.
    let has_create_only_name =
        before["Name"].is_string() && schema.create_only.contains(&PropertyPath::new(["Name"]));
    if has_create_only_name || !stack_plan::colliding_properties(schema, before, desired).is_empty() {
        return true;
    }

    let identities = |properties: &Value| {
        let described = identity::described(type_name, properties);
        described.into_iter().map(|physical| physical.identity).collect::<BTreeSet<_>>()
    };
    let identities_before = identities(before);
    !identities_before.is_empty() && identities_before == identities(desired)
}

/// Returns the likeness of two resources that have no name in common. They are alike if all properties are equal, if
/// only the tags differ, or if both are companions of the same resource. `before` has the properties of the removed
/// resource.
fn likeness_of_properties(
    removed: RemovedResource<'_>,
    newcomer: &Newcomer,
    schema: &TypeSchema,
    before: &Value,
) -> Option<Likeness> {
    let RemovedResource { id, state, .. } = removed;
    let type_name = state.type_name();

    // CDK gives each stack its own copy of the handler of a custom resource. So the `ServiceToken`, which is the ARN of
    // that handler, is not compared.
    let mut differing = changed(type_name, before, &newcomer.desired);
    differing.retain(|name| !schema::is_custom(type_name) || name != "ServiceToken");
    let has_same_id = id.logical_id() == newcomer.id.logical_id();
    let has_same_nested_id = id == newcomer.id && !id.stack().is_empty();

    if differing.is_empty() {
        return Some(if has_same_nested_id {
            Likeness::SameNestedId
        } else if has_same_id {
            Likeness::SameId
        } else {
            Likeness::Equal
        });
    }

    let differs_only_in_tags =
        matches!(differing.as_slice(), [property] if is_tag_property(schema, property));
    if differs_only_in_tags && has_same_nested_id {
        return Some(Likeness::SameNestedIdButForTags);
    }
    // Companions of the same resource are alike whatever else differs.
    if companion(type_name).is_some_and(|companion| companion.has_same_target(before, &newcomer.desired)) {
        return Some(Likeness::SameTarget);
    }
    if !differs_only_in_tags {
        return None;
    }
    Some(if has_same_id { Likeness::SameIdButForTags } else { Likeness::EqualButForTags })
}

fn is_tag_property(schema: &TypeSchema, name: &str) -> bool {
    schema.tagging.as_ref().is_some_and(|tagging| tagging.property.segments() == [name])
}
