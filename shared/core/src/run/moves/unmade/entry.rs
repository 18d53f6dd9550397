//! Judges one entry of a mapping file, by whether its two ends are deployed and in the app. Start with
//! `reason_to_skip`.

use super::{SkipReason, both_in_use};
use crate::error::Result;
use crate::name::Region;
use crate::resource_types::snapshot;
use crate::run::moves::mapping::{Entry, Mapping};
use crate::run::moves::requested::not_in_run;
use crate::run::moves::{Mover, refused};
use crate::state::ResourceLocation;

/// Whether the app has a location, as far as this run can tell.
#[derive(Clone, Copy, PartialEq, Eq)]
enum InApp {
    Yes,
    No,
    /// The stack of the location is outside of the run.
    Unknown,
}

impl Mover {
    /// Whether a resource is recorded at a location. For the location of a whole stack, any resource will do.
    pub(super) fn is_deployed(&self, region: &Region, location: &ResourceLocation) -> bool {
        self.record_of(&location.stack, region).is_some_and(|record| match location.address().as_str() {
            "" => !record.is_empty(),
            id => record.view(id).is_some(),
        })
    }

    fn in_app(&self, region: &Region, location: &ResourceLocation) -> InApp {
        let Some(stack) = self.stack_in_run(region, location) else { return InApp::Unknown };
        let is_in_app = match location.address().as_str() {
            "" => !stack.reason.leaves(),
            id => stack.template_types.contains_key(id),
        };
        if is_in_app { InApp::Yes } else { InApp::No }
    }

    /// Whether an entry would have moved a resource to a location at which the run now creates one. A snapshot does not
    /// count.
    pub(super) fn would_move(&self, region: &Region, Entry { from, to }: &Entry) -> bool {
        let Some(target) = self.stack_in_run(region, to) else { return false };
        if target.template_types.get(to.address()).is_some_and(|type_name| snapshot(type_name).is_some()) {
            return false;
        }

        let may_lose_source = self.is_deployed(region, from) && self.in_app(region, from) != InApp::Yes;
        let creates_destination = !self.is_deployed(region, to) && self.in_app(region, to) == InApp::Yes;
        may_lose_source && creates_destination
    }

    /// Whether the run makes the move of an entry, or renames its stack.
    fn is_made(&self, region: &Region, entry: &Entry) -> bool {
        let Entry { from, to } = entry;
        if self.moves.iter().any(|moved| moved.region == *region && moved.to == *to && moved.from == *from) {
            return true;
        }
        entry.renames_stack()
            && self.stack_in_run(region, from).is_some_and(|stack| stack.renamed_to.is_some())
    }

    /// Returns why an entry needs no move, or `None` if there is nothing to report: the run makes the move, or the
    /// entry names a nested stack whose resources move one by one. Fails if the entry looks like a mistake.
    pub(super) fn reason_to_skip(
        &self,
        mapping: &Mapping,
        region: &Region,
        entry: &Entry,
    ) -> Result<Option<SkipReason>> {
        let Entry { from, to } = entry;
        if self.is_made(region, entry) {
            return Ok(None);
        }
        // A chain of moves may end where it began, as with A to B and then B to A.
        if from == to {
            return Ok(Some(SkipReason::Done));
        }

        let is_source_deployed = self.is_deployed(region, from);
        let source_in_app = self.in_app(region, from);
        if entry.renames_stack() && (is_source_deployed || source_in_app == InApp::Yes) {
            return Err(refused(from, to, "the app still has the old stack")
                .hint("in the mapping file, write the old stack name first, and the new one second"));
        }

        // The resource is still on record, although it has left the template. `move_listed` has already moved or
        // refused all such resources, except snapshots and nested stacks. The resources of a nested stack move one by
        // one, which needs no note.
        if is_source_deployed && source_in_app == InApp::No {
            let state = self.stack_in_run(region, from).and_then(|stack| stack.record.view(from.address()));
            let is_snapshot = state.is_some_and(|state| snapshot(state.type_name()).is_some());
            return Ok(is_snapshot.then_some(SkipReason::OutdatedSnapshot));
        }

        if source_in_app == InApp::Yes {
            self.check_source_still_in_app(mapping, region, entry)?;
        }
        if self.is_deployed(region, to) {
            return Ok(Some(SkipReason::Done));
        }
        // The destination is not deployed, so the move has yet to be made. The checks above have dealt with each
        // deployed source in a stack of the run. So a source that is deployed here is in a stack outside of the run.
        if is_source_deployed {
            return Err(not_in_run(from, to, from, region));
        }

        match self.probably_meant_source(region, entry) {
            Some(near) => Err(refused(from, to, "no resource is deployed with the old logical id")
                .hint(format!("did you mean `{near}`?"))),
            None => Ok(Some(SkipReason::NotDeployed)),
        }
    }

    /// Checks an entry whose old id the templates still have. That is harmless if the move is done and the app uses
    /// the id again, or if neither id is deployed.
    fn check_source_still_in_app(&self, mapping: &Mapping, region: &Region, entry: &Entry) -> Result<()> {
        let Entry { from, to } = entry;
        let is_source_deployed = self.is_deployed(region, from);
        let is_destination_deployed = self.is_deployed(region, to);
        if !is_source_deployed && !is_destination_deployed {
            return Ok(());
        }

        // A swap has two entries, A to B and B to A, and both resources are deployed.
        let is_destination_moved_away = mapping.own.iter().any(|other| other.from == *to);
        if is_source_deployed && is_destination_deployed && is_destination_moved_away {
            return Err(both_in_use(entry));
        }

        match self.in_app(region, to) {
            InApp::No => {
                let why = "the template has the old id, and not the new one";
                Err(refused(from, to, why).hint(
                    "in the mapping file, write the old id first, and the new one second; if you undid the rename in the \
                     app, remove the move from the file",
                ))
            }
            InApp::Yes | InApp::Unknown if is_destination_deployed => Ok(()),
            InApp::Yes => {
                let why = "the template still has the old logical id, as well as the new one";
                Err(refused(from, to, why).hint(
                    "deploy the move first, without the old logical id in the app; you can use that id again in the next deploy",
                ))
            }
            InApp::Unknown => Err(not_in_run(from, to, to, region)),
        }
    }
}
