//! Generates sequences of runs: what people change before each one, and what goes wrong in it.

use proptest::bool::weighted;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

use crate::app::{Edit, KINDS, Spec};

/// What happens to one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// It fails with this code and changes nothing. The response to a create echoes the name.
    Before(&'static str),
    /// It fails after a part of its effect.
    Midway(&'static str),
    After(&'static str),
    /// It never arrives.
    Dropped,
    /// It takes effect, and its response is lost.
    Unanswered,
    Throttled,
}

#[derive(Clone, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each one is shrunk by itself")]
pub struct Run {
    pub stack: usize,
    pub edits: Vec<Edit>,
    pub is_destroy: bool,
    /// The faults, each with the number of requests that come between it and the one before.
    pub faults: Vec<(u32, Fault)>,
    /// After how many waits the function dies, and whether the run is stopped then instead of going on.
    pub death: Option<(u32, bool)>,
    /// Whether a resource that comes after all others is invalid.
    pub fails_at_the_end: bool,
    pub no_rollback: bool,
    pub no_service_calls: bool,
    pub has_short_slices: bool,
    /// Whether a stack outside of the run imports the exports.
    pub is_imported: bool,
    /// Whether another tool has tagged everything before the run.
    pub is_tagged: bool,
    /// Whether the run takes over resources of its names that belong to nobody.
    pub adopts: bool,
}

/// The resources of one sequence are of a few kinds that have to do with each other, so that they meet often.
pub fn sequences() -> impl Strategy<Value = Vec<Run>> {
    (0..KINDS.len(), vec(spec(), 1..5), vec(run(), 2..8)).prop_map(|(family, first, mut runs)| {
        let start = [Edit::Family(family)].into_iter().chain(first.into_iter().map(Edit::Add));
        runs[0].edits.splice(0..0, start);
        runs
    })
}

fn spec() -> impl Strategy<Value = Spec> {
    (0..60_usize, proptest::array::uniform8(0..12_usize)).prop_map(|(kind, values)| Spec::new(kind, values))
}

fn edit() -> impl Strategy<Value = Edit> {
    let at = || 0..12_usize;
    prop_oneof![
        9 => (at(), 0..8_usize, 0..12_usize).prop_map(|(at, field, value)| Edit::Set(at, field, value)),
        3 => spec().prop_map(Edit::Add),
        2 => at().prop_map(Edit::Remove),
        2 => at().prop_map(Edit::Rename),
        1 => at().prop_map(Edit::Copy),
        1 => (at(), 0..60_usize).prop_map(|(at, kind)| Edit::Retype(at, kind)),
        1 => at().prop_map(Edit::Move),
        2 => at().prop_map(Edit::Flip),
        3 => Just(Edit::Revert),
    ]
}

fn fault() -> impl Strategy<Value = Fault> {
    let code = || select(&["AccessDenied", "InvalidRequest", "Throttling", "GeneralServiceException"][..]);
    prop_oneof![
        4 => code().prop_map(Fault::Before),
        2 => code().prop_map(Fault::Midway),
        3 => code().prop_map(Fault::After),
        2 => Just(Fault::Before("NotUpdatable")),
        1 => Just(Fault::Dropped),
        2 => Just(Fault::Unanswered),
        1 => Just(Fault::Throttled),
    ]
}

fn run() -> impl Strategy<Value = Run> {
    let faults = (weighted(0.5), vec((0..5_u32, fault()), 1..4));
    let death = proptest::option::weighted(0.25, (0..40_u32, any::<bool>()));
    let flags = [0.2, 0.07, 0.2, 0.2, 0.15, 0.2, 0.15, 0.3, 0.2].map(weighted);
    (vec(edit(), 0..4), faults, death, flags).prop_map(|(edits, (has_faults, faults), death, flags)| {
        let [
            is_second,
            is_destroy,
            fails_at_the_end,
            no_rollback,
            no_service_calls,
            has_short_slices,
            is_imported,
            is_tagged,
            adopts,
        ] = flags;
        let (stack, faults) = (usize::from(is_second), if has_faults { faults } else { Vec::new() });
        Run {
            stack,
            edits,
            is_destroy,
            faults,
            death,
            fails_at_the_end,
            no_rollback,
            no_service_calls,
            has_short_slices,
            is_imported,
            is_tagged,
            adopts,
        }
    })
}
