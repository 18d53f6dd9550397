//! Checks the moves that an input lists.

use super::{Move, Mover, describe, refused};
use crate::error::{Code, Error, Result, nearest};
use crate::input::moves::MoveResources;
use crate::name::{Account, Region};
use crate::state::Place;

impl Mover {
    /// Makes the moves that an input lists. One that is made already, or that is about other stacks, does nothing, so that a
    /// pipeline can keep its file.
    ///
    /// # Errors
    /// Returns `CannotMove` for a move that cannot be made. The deploy would otherwise delete the resource.
    pub fn request(&mut self, wanted: &MoveResources, account: &Account) -> Result<()> {
        let regions: std::collections::BTreeSet<Region> =
            self.stacks.iter().map(|it| it.key.region.clone()).collect();
        let mut moves: Vec<Move> = Vec::new();
        for environment in wanted
            .environments
            .iter()
            .filter(|it| it.account.as_ref().is_none_or(|it| it == account.as_str()))
        {
            let is_meant =
                |region: &&Region| environment.region.as_ref().is_none_or(|it| it == region.as_str());
            for (from, to) in &environment.resources {
                let (from, to) = (place(from)?, place(to)?);
                for region in regions.iter().filter(is_meant) {
                    let Some(new) = self.requested(region, &from, &to)?.filter(|new| !moves.contains(new))
                    else {
                        continue;
                    };
                    if moves
                        .iter()
                        .any(|it| it.region == new.region && (it.from == new.from || it.to == new.to))
                    {
                        return Err(refused(&from, &to, "another move has one of these places")
                            .hint("name each place once"));
                    }
                    moves.push(new);
                }
            }
        }
        self.make(moves);
        Ok(())
    }

    fn requested(&self, region: &Region, from: &Place, to: &Place) -> Result<Option<Move>> {
        let (source, target) = (self.stack(region, from), self.stack(region, to));
        let refuse = |why: &str, hint: String| Err(refused(from, to, why).hint(hint));
        let both = || format!("deploy `{}` and `{}` in one run", from.stack, to.stack);
        let vacancy = target.and_then(|target| target.vacancy(&to.logical_id));
        let Some((source, row)) =
            source.and_then(|source| Some((source, source.record.row(&from.logical_id)?)))
        else {
            let Some(type_name) = vacancy else { return Ok(None) };
            let Some(source) = source else {
                return refuse(&format!("the run has no stack `{}`", from.stack), both());
            };
            // In a new environment nothing has to move. But the id may also be misspelt.
            let alike: Vec<&str> = source
                .leavers()
                .filter(|(_, row)| row.resource_type() == type_name)
                .map(|(id, _)| id)
                .collect();
            return match nearest(&from.logical_id, alike.iter().copied()).or(alike.first().copied()) {
                Some(near) => refuse("no such resource is deployed", format!("did you mean `{near}`?")),
                None => Ok(None),
            };
        };
        if source.wanted.contains_key(&from.logical_id) {
            if vacancy.is_none() {
                return Ok(None);
            }
            return refuse(
                "the template still has the old id",
                "move it first, and use that id again with the next deploy".to_owned(),
            );
        }
        let Some(target) = target else {
            return refuse(&format!("the run has no stack `{}` in {region}", to.stack), both());
        };
        let why = match vacancy {
            Some(type_name) if type_name == row.resource_type() => {
                self.obstacle((source, &from.logical_id), &row, target)
            }
            Some(type_name) => Some(format!("it is a {}, and not a {type_name}", row.resource_type())),
            None if target.wanted.contains_key(&to.logical_id) => {
                Some("another resource is deployed there".to_owned())
            }
            None => {
                let near = nearest(&to.logical_id, target.wanted.keys().map(String::as_str));
                let hint = near.map_or_else(
                    || "write the new logical id".to_owned(),
                    |near| format!("did you mean `{near}`?"),
                );
                return refuse("the template has no such resource", hint);
            }
        };
        match why {
            Some(why) => refuse(&why, "correct the move, or leave it out".to_owned()),
            None => Ok(Some(describe((source, &from.logical_id), (target, &to.logical_id), &row))),
        }
    }
}

fn place(text: &str) -> Result<Place> {
    let parsed = text
        .split_once('.')
        .and_then(|(stack, id)| Some(Place { stack: stack.parse().ok()?, logical_id: id.to_owned() }));
    parsed.ok_or_else(|| {
        Error::new(Code::InvalidInput, format!("a move names `{text}`, which is not of the form `Stack.LogicalId`"))
            .hint("write the name of the stack, a dot, and the logical id; in a nested stack, `Stack.Nested~LogicalId`")
    })
}
