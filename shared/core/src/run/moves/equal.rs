//! Finds the resources that disappear in one place while an equal one appears in another.

use std::collections::BTreeSet;

use serde::Serialize;
use serde_json::Value;

use super::{Move, Mover, MovingStack, describe};
use crate::error::{Code, Error, Result};
use crate::name::RecordKey;
use crate::plan::{self, Recorded, RequiredChange, identity};
use crate::references::exports::{self, OutputRows};
use crate::references::imported::Imported;
use crate::resource_types::holds_data;
use crate::run::resolve::UnplannedStack;
use crate::schema::{self, changed};
use crate::state::tree::{key_of, parts};
use crate::state::{Place, Row};
use crate::template::ValueSources;

/// What a stack and its nested stacks would publish.
type Listings = Vec<(RecordKey, OutputRows)>;

/// A resource that a deploy would create.
#[derive(Clone, Debug)]
pub struct Newcomer {
    key: RecordKey,
    id: String,
    /// The properties in stored form. Unknown parts are replaced by their reason.
    desired: Value,
}

/// Resources that are equal to each other, so that nothing tells which one becomes which.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Ambiguity {
    #[serde(rename = "type")]
    pub type_name: String,
    pub from: Vec<Place>,
    pub to: Vec<Place>,
    #[serde(skip)]
    pub key: RecordKey,
}

impl Ambiguity {
    /// Returns the error for a run that was to keep equal resources, and would lose the data of these. `allowed` are the names of
    /// those whose data may go.
    pub(super) fn refusal(&self, allowed: &[String]) -> Option<Error> {
        let list =
            |places: &[Place]| places.iter().map(|it| format!("`{it}`")).collect::<Vec<_>>().join(", ");
        let is_lost = self.from.iter().any(|it| !allowed.contains(&it.to_string()));
        (is_lost && holds_data(&self.type_name)).then(|| {
            Error::new(Code::CannotMove, format!("nothing tells which of {} becomes which of {}", list(&self.from), list(&self.to)))
                .hint("say it in a mapping file with `--moves FILE`, or name each old one with `--allow-data-loss Stack.LogicalId`")
        })
    }
}

/// How alike two resources are. The stronger kinds come first, and decide first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Likeness {
    /// The template gives both the same name in AWS, whatever else differs.
    SameName,
    SameId,
    Equal,
    /// CDK writes construct paths into tags, and stacks have tags of their own.
    EqualButForTags,
}

struct Pair<'m> {
    likeness: Likeness,
    found: Move,
    source: &'m MovingStack,
    obstacle: Option<String>,
}

impl Mover {
    /// Whether a resource disappears while one of its type appears. Otherwise nothing has to be evaluated.
    pub fn has_candidates(&self) -> bool {
        let leaving = self.leaving_types();
        self.stacks.iter().any(|stack| {
            stack.wanted.keys().any(|id| stack.vacancy(id).is_some_and(|it| leaving.contains(it)))
        })
    }

    fn leaving_types(&self) -> BTreeSet<String> {
        self.stacks
            .iter()
            .flat_map(MovingStack::leavers)
            .map(|(_, row)| row.resource_type().to_owned())
            .collect()
    }

    /// Evaluates a stack after the moves so far. Returns what it would create, and what it and its nested stacks would publish.
    pub fn evaluate(&self, stack: &UnplannedStack, imports: &Imported) -> Result<(Vec<Newcomer>, Listings)> {
        let Some(own) = self.stacks.iter().find(|it| it.key == *stack.key()) else {
            return Ok(Default::default());
        };
        let (tree, leaving) = (stack.tree()?, self.leaving_types());
        let known = ValueSources { resources: &Recorded(&own.record), imports };
        let newcomer = |id: &String| {
            let type_name =
                own.vacancy(id).filter(|it| leaving.contains(*it) && !stack.existing.contains_key(id))?;
            let (_, schema) = plan::provisioner(type_name).ok()?;
            // The plan reports what cannot be evaluated.
            let (properties, tags) = (tree.properties(id, known).ok()?, tree.tags(parts(id).0, known).ok()?);
            let mut desired = plan::with_stack_tags(&schema, properties.into_preview(), &tags);
            schema::coerce(&schema, &mut desired);
            Some(Newcomer { key: own.key.clone(), id: id.clone(), desired })
        };
        let listings = tree
            .stacks()
            .map(|(path, _)| Ok((key_of(&own.key, path), exports::listing(&tree.outputs(path, known)?))));
        Ok((own.wanted.keys().filter_map(newcomer).collect(), listings.collect::<Result<_>>()?))
    }

    /// Moves each resource that is equal to exactly one of the `newcomers`, if that is equal to no other. Returns whether there
    /// were any. Then the stacks have to be evaluated again.
    pub fn move_equal(&mut self, newcomers: &[Newcomer]) -> bool {
        let mut pairs = self.pairs(newcomers);
        let (mut moves, mut ambiguities, mut blocked) = (Vec::new(), Vec::new(), Vec::new());
        while let Some(strongest) = pairs.iter().map(|pair| pair.likeness).min() {
            let (now, later): (Vec<_>, Vec<_>) =
                pairs.into_iter().partition(|pair| pair.likeness == strongest);
            let meet = |a: &Move, b: &Move| a.region == b.region && (a.from == b.from || a.to == b.to);
            for pair in &now {
                if now.iter().filter(|other| meet(&pair.found, &other.found)).count() == 1 {
                    match &pair.obstacle {
                        Some(why) => blocked.push((pair.found.clone(), why.clone())),
                        None => moves.push(pair.found.clone()),
                    }
                } else {
                    note(&mut ambiguities, pair);
                }
            }
            pairs = later
                .into_iter()
                .filter(|pair| now.iter().all(|other| !meet(&pair.found, &other.found)))
                .collect();
        }
        (self.ambiguities, self.blocked) = (ambiguities, blocked);
        let has_moved = !moves.is_empty();
        self.make(moves);
        has_moved
    }

    fn pairs(&self, newcomers: &[Newcomer]) -> Vec<Pair<'_>> {
        let mut pairs = Vec::new();
        for source in &self.stacks {
            for (id, row) in source.leavers() {
                for new in newcomers.iter().filter(|new| new.key.region == source.key.region) {
                    let target = self
                        .stacks
                        .iter()
                        .find(|it| it.key == new.key && it.vacancy(&new.id) == Some(row.resource_type()));
                    if let Some(target) = target
                        && let Some(likeness) = likeness((id, &row), new)
                    {
                        pairs.push(Pair {
                            likeness,
                            found: describe((source, id), (target, &new.id), &row),
                            source,
                            obstacle: self.obstacle((source, id), &row, target),
                        });
                    }
                }
            }
        }
        pairs
    }
}

fn note(ambiguities: &mut Vec<Ambiguity>, Pair { found, source, .. }: &Pair<'_>) {
    let is_it = |it: &&mut Ambiguity| {
        it.key.region == found.region && (it.from.contains(&found.from) || it.to.contains(&found.to))
    };
    let Some(known) = ambiguities.iter_mut().find(is_it) else {
        let (from, to) = (vec![found.from.clone()], vec![found.to.clone()]);
        ambiguities.push(Ambiguity { type_name: found.type_name.clone(), from, to, key: source.key.clone() });
        return;
    };
    for (list, place) in [(&mut known.from, &found.from), (&mut known.to, &found.to)] {
        if !list.contains(place) {
            list.push(place.clone());
        }
    }
}

fn likeness((id, row): (&str, &Row), new: &Newcomer) -> Option<Likeness> {
    let (type_name, before) = (row.resource_type(), row.properties());
    let (provisioner, schema) = plan::provisioner(type_name).ok()?;
    if matches!(plan::verdict(provisioner, &schema, &before, &new.desired), RequiredChange::Replace { .. }) {
        return None;
    }
    let things = |properties: &Value| {
        identity::described(type_name, properties).into_iter().map(|it| it.thing).collect::<BTreeSet<_>>()
    };
    let named = things(&before);
    if !named.is_empty() && named == things(&new.desired) {
        return Some(Likeness::SameName);
    }
    // Each stack has its own copy of a handler, and another handler is no change of a custom resource.
    let mut differing = changed(&before, &new.desired);
    differing.retain(|name| !schema::is_custom(type_name) || name != "ServiceToken");
    match differing.as_slice() {
        [] if parts(id).1 == parts(&new.id).1 => Some(Likeness::SameId),
        [] => Some(Likeness::Equal),
        [only] => schema
            .tagging
            .filter(|it| it.property.segments() == [only.as_str()])
            .map(|_| Likeness::EqualButForTags),
        _ => None,
    }
}
