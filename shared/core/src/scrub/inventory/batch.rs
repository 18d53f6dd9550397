//! Divides the units of a scrub among invocations, so that none has too much to read. Start at [`batches`].

use super::Unit;

/// How many unsearched versions of objects one batch has at most, unless a single stack has more.
pub(super) const MAX_UNSEARCHED_PER_BATCH: usize = 10_000;
/// How many bytes the objects of one batch have at most, unless a single stack has more.
pub(super) const MAX_BYTES_PER_BATCH: u64 = 500_000_000;
/// How many versions one batch lists at most, with those that need not be read, unless a single stack has more.
const MAX_LISTED_PER_BATCH: usize = 50_000;

/// Divides units into batches, each for one invocation. The units keep their order, and a unit is never split.
pub fn batches(units: Vec<Unit>) -> Vec<Vec<Unit>> {
    let mut batches: Vec<Vec<Unit>> = Vec::new();
    let mut load_of_last_batch = Load::default();
    for unit in units {
        let load_of_unit = Load::of(&unit);
        let combined = load_of_last_batch.plus(load_of_unit);
        if combined.fits_in_batch()
            && let Some(batch) = batches.last_mut()
        {
            batch.push(unit);
            load_of_last_batch = combined;
        } else {
            batches.push(vec![unit]);
            load_of_last_batch = load_of_unit;
        }
    }
    batches
}

/// How much work a unit or a batch is.
#[derive(Clone, Copy, Default)]
struct Load {
    /// How many versions have to be searched.
    unsearched: usize,
    /// The size of these versions.
    bytes: u64,
    /// How many versions there are in all.
    listed: usize,
}

impl Load {
    fn of(unit: &Unit) -> Self {
        Self {
            unsearched: unit.unsearched().count(),
            bytes: unit.unsearched().map(|object| object.size).sum(),
            listed: unit.objects.len(),
        }
    }

    const fn plus(self, other: Self) -> Self {
        Self {
            unsearched: self.unsearched + other.unsearched,
            bytes: self.bytes + other.bytes,
            listed: self.listed + other.listed,
        }
    }

    const fn fits_in_batch(self) -> bool {
        self.unsearched <= MAX_UNSEARCHED_PER_BATCH
            && self.bytes <= MAX_BYTES_PER_BATCH
            && self.listed <= MAX_LISTED_PER_BATCH
    }
}
