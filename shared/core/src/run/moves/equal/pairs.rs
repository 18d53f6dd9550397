//! Pairs removed resources with added ones (`candidate_pairs`), and decides which pairs move (`choose_moves`). Pairs of
//! the same rank that share a resource become an [`Ambiguity`].

use serde::Serialize;

use super::likeness::{Likeness, likeness};
use super::{AddedResource, Newcomer, RemovedResource};
use crate::error::{Code, Error};
use crate::name::{RecordKey, ResourceType};
use crate::resource_types::holds_data;
use crate::run::moves::{BlockedMove, Move, Mover, MovingStack, build_move};
use crate::state::ResourceLocation;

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
    pub(in crate::run::moves) fn refusal(&self, allowed: &[String]) -> Option<Error> {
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

/// How far a resource would move. Of resources that are equally alike, the nearest decide first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Distance {
    WithinTemplate,
    WithinStack,
    BetweenStacks,
}

/// A removed and an added resource that are alike, and so a possible move.
pub(super) struct CandidatePair<'m> {
    /// If several pairs share a resource, the pair with the lowest rank wins: the most alike, and then the nearest.
    rank: (Likeness, Distance),
    candidate: Move,
    source: &'m MovingStack,
    /// Why the move cannot be made, if something prevents it.
    obstacle: Option<String>,
}

/// What has become of the possible moves of one round.
#[derive(Default)]
pub(super) struct ChosenMoves {
    pub(super) moves: Vec<Move>,
    pub(super) ambiguities: Vec<Ambiguity>,
    pub(super) blocked: Vec<BlockedMove>,
}

impl Mover {
    /// Returns all eligible pairs of a removed resource and a similar added one.
    pub(super) fn candidate_pairs(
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
pub(super) fn choose_moves(mut pairs: Vec<CandidatePair<'_>>) -> ChosenMoves {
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
