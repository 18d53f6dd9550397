//! Detects moves that no mapping file lists: a resource disappears from the templates while an equal one appears
//! under another logical id or in another stack. Moving it in the state records saves a delete and a create.
//!
//! The planner evaluates the stacks ([`Mover::evaluate`]) and calls [`Mover::move_equal`] until nothing moves any
//! more. Each removed resource is paired with each added one, the pairs are ranked by likeness, and unambiguous pairs
//! move. A *snapshot* (a resource that captures others, such as a Lambda version) can be judged only with the plans.
//!
//! A *vacancy* is a logical id that the templates have and the record does not, and a *leaver* is the reverse. `wanted` lists the
//! resources of a stack's templates, and `successor` is the stack's new name if it is renamed as a whole.

use std::borrow::Cow;
use std::collections::BTreeSet;

use serde::Serialize;
use serde_json::Value;

use super::{Move, Mover, MovingStack, describe};
use crate::address::ResourceAddress;
use crate::direct_calls::has_existence_check;
use crate::error::{Code, Error, Result};
use crate::name::{RecordKey, ResourceType};
use crate::provider::{self, Subject};
use crate::references::exports::{self, OutputEntries};
use crate::references::imported::Imported;
use crate::resource_types::{companion, facts, holds_data, is_exclusive, snapshot};
use crate::run::stack::UnplannedStack;
use crate::schema::{self, PropertyPath, changed};
use crate::stack_plan::changes::snapshots;
use crate::stack_plan::changes::snapshots::{Capture, Freshness, has_hashed_id};
use crate::stack_plan::{self, Plan, PropertyChange, RecordedSoFar, RequiredChange, identity};
use crate::state::{ResourceLocation, ResourceState};
use crate::template::ValueSources;

/// The outputs and exports that a stack and each of its nested stacks would publish.
type OutputsByStack = Vec<(RecordKey, OutputEntries)>;

/// A resource state that the templates do not have any more, with its stack and its id.
#[derive(Clone, Copy)]
struct RemovedResource<'m> {
    source: &'m MovingStack,
    id: &'m ResourceAddress,
    state: &'m ResourceState,
}

/// A resource that the templates have and the record does not, with its stack.
#[derive(Clone, Copy)]
struct AddedResource<'m> {
    target: &'m MovingStack,
    newcomer: &'m Newcomer,
}

/// A resource that a deploy would create.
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
    #[serde(skip)]
    pub key: RecordKey,
}

impl Ambiguity {
    /// Returns an error if the ambiguity would delete data. `allowed` names the resources whose data may be lost.
    pub(super) fn refusal(&self, allowed: &[String]) -> Option<Error> {
        let quoted_list = |locations: &[ResourceLocation]| {
            locations.iter().map(|location| format!("`{location}`")).collect::<Vec<_>>().join(", ")
        };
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

/// How alike two resources are. The stronger kinds come first, and decide first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Likeness {
    /// The stack is renamed as a whole, and both have the same id, whatever else differs.
    InRenamedStack,
    /// The template gives both the same name in AWS, whatever else differs.
    SameName,
    /// Both are equal, and have the same logical id in a nested stack with the same path.
    SameNestedId,
    SameId,
    SameNestedIdButForTags,
    SameIdButForTags,
    Equal,
    /// CDK writes construct paths into tags, and stacks have tags of their own.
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

/// A possible move. The lowest rank wins.
struct CandidatePair<'m> {
    rank: (Likeness, Distance),
    candidate: Move,
    source: &'m MovingStack,
    /// Why the move cannot be made, if something prevents it.
    obstacle: Option<String>,
}

impl Mover {
    /// Whether a resource that may move disappears while one of its type appears. Otherwise nothing has to be evaluated.
    pub fn has_candidates(&self) -> bool {
        self.has_vacancy_for(|_any_type| true)
    }

    /// Whether [`Self::move_after_plans`] may find anything.
    pub fn needs_plans(&self) -> bool {
        !self.postponed.is_empty()
            || self.has_vacancy_for(|type_name| {
                snapshot(type_name).is_some_and(|facts| !facts.sources.is_empty())
            })
    }

    /// Whether a resource of an included type disappears while one of the same type appears, and may move unlisted.
    fn has_vacancy_for(&self, includes_type: impl Fn(&ResourceType) -> bool) -> bool {
        // Moves that no file lists are wanted with `--moves auto`, for a renamed stack, and to finish earlier moves.
        let wants_unlisted_moves = self.is_auto
            || self
                .stacks
                .iter()
                .any(|stack| stack.successor.is_some() || stack.record.has_unfinished_moves());
        let leaving_types = self.leaving_types();
        let is_candidate = |type_name: &ResourceType| {
            leaving_types.contains(type_name)
                && includes_type(type_name)
                && (wants_unlisted_moves || self.moves_back_in_rollback(type_name))
        };
        let has_vacancy =
            |stack: &MovingStack| stack.wanted.keys().any(|id| stack.vacancy(id).is_some_and(is_candidate));
        !leaving_types.is_empty() && self.stacks.iter().any(has_vacancy)
    }

    /// Whether the run is a rollback, and the type is a setting that cannot exist twice. Such a resource moves
    /// without being asked to: the deploy may have deleted it in one stack and created it in a later one, and the
    /// rollback would run the create first.
    fn moves_back_in_rollback(&self, type_name: &ResourceType) -> bool {
        // An attachment is a setting of another resource, such as a bucket policy. An expanded type is deployed as several parts,
        // such as an `AWS::IAM::Policy` with one part for each role.
        let is_setting = facts(type_name).identity.is_attachment
            || schema::is_expanded(type_name)
            || has_existence_check(type_name);
        is_setting
            && !holds_data(type_name)
            && self.stacks.iter().any(|stack| stack.earlier_resources.is_some())
    }

    fn leaving_types(&self) -> BTreeSet<ResourceType> {
        let leavers = self.stacks.iter().flat_map(MovingStack::leavers);
        leavers.map(|(_, state)| state.type_name().to_owned()).collect()
    }

    /// Evaluates a stack after the moves so far. Returns what it would create, and what it and its nested stacks would publish.
    pub fn evaluate(
        &self,
        stack: &UnplannedStack,
        imports: &Imported,
    ) -> Result<(Vec<Newcomer>, OutputsByStack)> {
        let Some(moving_stack) = self.stacks.iter().find(|other| other.key == *stack.key()) else {
            return Ok(Default::default());
        };
        let tree = stack.tree()?;
        let leaving_types = self.leaving_types();
        let sources = ValueSources { resources: &RecordedSoFar(&moving_stack.record), imports };
        let dependencies_by_resource = tree.dependencies()?;
        let to_newcomer = |address: &ResourceAddress| {
            let type_name = moving_stack.vacancy(address).filter(|type_name| {
                leaving_types.contains(*type_name) && !stack.existing.contains_key(address)
            })?;
            let schema = provider::schema_of(type_name).ok()?;

            // The plan reports what cannot be evaluated.
            let properties = tree.properties(address, sources).ok()?;
            let tags = tree.tags(&address.stack(), sources).ok()?;
            let mut desired = stack_plan::with_stack_tags(&schema, properties.into_preview(), &tags);
            schema::coerce(&schema, &mut desired);
            let needs = dependencies_by_resource.get(address).cloned().unwrap_or_default();
            Some(Newcomer { key: moving_stack.key.clone(), id: address.clone(), desired, needs })
        };

        let listings = tree.stacks().map(|(path, _)| {
            Ok((path.record_key(&moving_stack.key), exports::listing(&tree.outputs(path, sources)?)))
        });
        Ok((moving_stack.wanted.keys().filter_map(to_newcomer).collect(), listings.collect::<Result<_>>()?))
    }

    /// Moves each removed resource that matches exactly one of the `newcomers`, unless that newcomer has another
    /// match. Returns whether anything moved, in which case the stacks have to be evaluated again.
    pub fn move_equal(&mut self, newcomers: &[Newcomer]) -> bool {
        let (mut moves, ambiguities, blocked) = choose_moves(
            self.candidate_pairs(newcomers, |from, to, likeness| self.may_move(from, to, likeness)),
        );
        self.ambiguities = ambiguities;
        self.blocked = blocked;
        // A resource that can have only one owner, as a target group has one load balancer, may move only if it keeps that
        // owner. Only the plans can tell, so `move_after_plans` decides.
        self.postponed = moves.extract_if(.., |candidate| is_exclusive(&candidate.type_name)).collect();
        let has_moved = !moves.is_empty();
        self.make(moves);
        has_moved
    }

    /// Makes the moves that depend on what `plans` do to other resources. Returns whether there were any.
    pub fn move_after_plans(&mut self, newcomers: &[Newcomer], plans: &[Plan]) -> bool {
        // The plans are outdated after any move, so snapshots have to wait for the next ones.
        self.move_with_owners(plans) || self.move_snapshots(newcomers, plans)
    }

    /// Moves the snapshots that still match their sources after `plans`, because Lambda would refuse a second version
    /// of an unchanged function. A deployment of an API moves only if it keeps its logical id. Returns whether any
    /// moved.
    fn move_snapshots(&mut self, newcomers: &[Newcomer], plans: &[Plan]) -> bool {
        let is_current = |removed: RemovedResource<'_>, added: AddedResource<'_>, _| {
            let RemovedResource { id, state, .. } = removed;
            let AddedResource { target, newcomer } = added;
            let keeps_logical_id = id.logical_id() == newcomer.id.logical_id();
            let is_api_deployment = snapshot(state.type_name()).is_some_and(|facts| facts.parent.is_some());

            // If the record does not say what the snapshot has captured, its new logical id may stand for new content. It is
            // then compared only if other resources have moved, which would also explain the new id.
            let is_comparable = snapshots::knows_sources(state) || !self.moves.is_empty();
            let plan = if is_comparable && (keeps_logical_id || !is_api_deployment) {
                plans.iter().find(|plan| plan.key == target.key)
            } else {
                None
            };

            let capture = plan.zip(Capture::for_snapshot(state, &newcomer.needs));
            match capture.and_then(|(plan, capture)| capture.freshness(state, &target.record, &plan.applies))
            {
                Some(Freshness::Current) => true,
                // The source may change. The deploy then replaces the snapshot, which its old stack would not expect,
                // so it moves only within a stack.
                Some(Freshness::Doubtful(_)) => {
                    has_hashed_id(&newcomer.id, state.type_name()) && target.record.view(id).is_some()
                }
                Some(Freshness::Outdated(_)) | None => false,
            }
        };

        let (moves, ..) = choose_moves(self.candidate_pairs(newcomers, is_current));
        let has_moved = !moves.is_empty();
        self.make(moves);
        has_moved
    }

    /// Whether a resource may move to an alike one although no mapping file lists it.
    fn may_move(&self, removed: RemovedResource<'_>, added: AddedResource<'_>, likeness: Likeness) -> bool {
        let RemovedResource { source, id, state } = removed;
        let AddedResource { target, newcomer } = added;
        // A hashed id is that of a snapshot whose logical id ends with a hash of CDK or SAM. It is left to `move_snapshots`.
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
        if self.is_auto && is_in_same_stage || source.successor.as_ref() == Some(&target.key.stack) {
            return true;
        }

        if likeness == Likeness::SameName
            && source.key != target.key
            && self.moves_back_in_rollback(state.type_name())
        {
            return true;
        }

        // A resource that configures another one follows the move of that resource, if it cannot exist twice or
        // cannot stay.
        let has_to_follow = likeness == Likeness::SameName
            || companion(state.type_name()).is_some()
            || source.reason.leaves();
        let has_moved = |need: &ResourceAddress| {
            let mut moves =
                self.moves.iter().filter(|moved| moved.leaves(&source.key) && moved.enters(&target.key));
            // A rename within a stack has changed the dependencies on record too.
            moves.any(|moved| moved.from.address() == need || !moved.crosses() && moved.to.address() == need)
        };
        has_to_follow && !holds_data(state.type_name()) && state.depends_on().any(has_moved)
    }

    /// Returns all eligible pairs of a removed resource and a similar added one.
    fn candidate_pairs(
        &self,
        newcomers: &[Newcomer],
        is_eligible: impl Fn(RemovedResource<'_>, AddedResource<'_>, Likeness) -> bool,
    ) -> Vec<CandidatePair<'_>> {
        let mut pairs = Vec::new();
        for source in &self.stacks {
            for (id, state) in source.leavers() {
                let removed = RemovedResource { source, id, state: &state };
                for newcomer in newcomers.iter().filter(|newcomer| newcomer.key.region == source.key.region) {
                    let target = self.stacks.iter().find(|stack| {
                        stack.key == newcomer.key && stack.vacancy(&newcomer.id) == Some(state.type_name())
                    });
                    if let Some(target) = target
                        && let Some(likeness) = likeness(removed, newcomer)
                        && is_eligible(removed, AddedResource { target, newcomer }, likeness)
                    {
                        let distance = match (source.key == target.key, id.stack() == newcomer.id.stack()) {
                            (true, true) => Distance::WithinTemplate,
                            (true, false) => Distance::WithinStack,
                            (false, _) => Distance::BetweenStacks,
                        };
                        pairs.push(CandidatePair {
                            rank: (likeness, distance),
                            candidate: describe(source, id, target, &newcomer.id, &state),
                            source,
                            obstacle: self.obstacle(source, id, &state, target),
                        });
                    }
                }
            }
        }
        pairs
    }
}

/// Returns the moves that have no rival of the same rank, what is ambiguous, and the moves that something prevents.
fn choose_moves(mut pairs: Vec<CandidatePair<'_>>) -> (Vec<Move>, Vec<Ambiguity>, Vec<(Move, String)>) {
    let mut moves = Vec::new();
    let mut ambiguities = Vec::new();
    let mut blocked = Vec::new();
    while let Some(strongest) = pairs.iter().map(|pair| pair.rank).min() {
        let strongest_pairs: Vec<_> = pairs.extract_if(.., |pair| pair.rank == strongest).collect();
        for pair in &strongest_pairs {
            // Every pair overlaps with itself, so a count of one means that it has no rival.
            if strongest_pairs.iter().filter(|other| pair.candidate.overlaps(&other.candidate)).count() == 1 {
                match &pair.obstacle {
                    Some(why) => blocked.push((pair.candidate.clone(), why.clone())),
                    None => moves.push(pair.candidate.clone()),
                }
            } else {
                add_to_ambiguities(&mut ambiguities, pair);
            }
        }

        // Ambiguous and blocked pairs also use up their resources. Otherwise a weaker match would win in the next
        // round.
        pairs.retain(|pair| strongest_pairs.iter().all(|other| !pair.candidate.overlaps(&other.candidate)));
    }
    (moves, ambiguities, blocked)
}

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
    stack_plan::take_spelling(type_name, &mut before, || newcomer.desired.clone());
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
    if source.key != newcomer.key && super::is_bound_to_its_place(state, &newcomer.desired) {
        return None;
    }

    let identities = |properties: &Value| {
        identity::described(type_name, properties)
            .into_iter()
            .map(|physical| physical.identity)
            .collect::<BTreeSet<_>>()
    };
    if id == newcomer.id && source.successor.as_ref() == Some(&newcomer.key.stack) {
        return Some(Likeness::InRenamedStack);
    }

    let identities_before = identities(before);
    // A create-only name is equal here, since a difference would need a replacement. So is the parent that scopes the
    // name.
    let has_fixed_name = before["Name"].is_string()
        && schema.create_only.contains(&PropertyPath::new(["Name"]))
        || !stack_plan::fixed_identity(&schema, before, &newcomer.desired).is_empty();
    if has_fixed_name || !identities_before.is_empty() && identities_before == identities(&newcomer.desired) {
        return Some(Likeness::SameName);
    }

    // Each stack has its own copy of a handler, and another handler is no change of a custom resource.
    let mut differing = changed(type_name, before, &newcomer.desired);
    differing.retain(|name| !schema::is_custom(type_name) || name != "ServiceToken");
    let has_same_id = id.logical_id() == newcomer.id.logical_id();
    let has_same_nested_id = id == newcomer.id && !id.stack().is_empty();
    let is_tag_property = |name: &String| {
        schema.tagging.as_ref().is_some_and(|tagging| tagging.property.segments() == [name.as_str()])
    };

    // Otherwise the likeness depends on which properties differ: none, only the tags, or any of a companion.
    match differing.as_slice() {
        [] if has_same_nested_id => Some(Likeness::SameNestedId),
        [property] if is_tag_property(property) && has_same_nested_id => {
            Some(Likeness::SameNestedIdButForTags)
        }
        [] if has_same_id => Some(Likeness::SameId),
        [] => Some(Likeness::Equal),
        _ if companion(type_name)
            .is_some_and(|companion| companion.has_same_target(before, &newcomer.desired)) =>
        {
            Some(Likeness::SameTarget)
        }
        [property] if is_tag_property(property) => {
            Some(if has_same_id { Likeness::SameIdButForTags } else { Likeness::EqualButForTags })
        }
        _ => None,
    }
}
