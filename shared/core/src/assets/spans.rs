//! This module groups ranges of an object into few requests. Each request has a limited size and fetches few bytes that
//! nobody needs. `publish-assets` uses it to read many small files of an uploaded zip at once.

use std::ops::Range;

/// How many bytes one request fetches at most.
pub const WINDOW: u64 = 8 << 20;

/// How many unneeded bytes between two ranges are fetched to save a request.
const MAX_GAP: u64 = 128 << 10;

/// One request, which fetches several ranges that follow each other in the list passed to [`spans`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Span {
    /// The positions of these ranges in the list.
    pub items: Range<usize>,
    /// The offset in the object, in bytes.
    pub offset: u64,
    /// The number of bytes.
    pub len: u64,
}

/// Groups ranges, given by offset and length in bytes. It only joins neighbours in the list and keeps their
/// order.
///
/// A group covers at most [`WINDOW`] bytes. Either at least half of them are needed, or its gaps are short on average.
/// A range that is longer than a window has a group of its own, and the caller fetches it in pieces.
pub fn spans(ranges: &[(u64, u64)]) -> Vec<Span> {
    let mut spans: Vec<Span> = Vec::new();
    // How many bytes of the last span are needed.
    let mut needed_bytes = 0_u64;
    for (index, (offset, len)) in ranges.iter().copied().enumerate() {
        if let Some(last) = spans.last_mut() {
            let start = last.offset.min(offset);
            let end = (last.offset + last.len).max(offset.saturating_add(len));
            let needed_if_joined = needed_bytes.saturating_add(len);
            let joined_len = end - start;
            let range_count = (index + 1 - last.items.start) as u64;

            if joined_len <= WINDOW && wastes_little(joined_len, needed_if_joined, range_count) {
                last.offset = start;
                last.len = joined_len;
                last.items.end = index + 1;
                needed_bytes = needed_if_joined;
                continue;
            }
        }
        spans.push(Span { items: index..index + 1, offset, len });
        needed_bytes = len;
    }
    spans
}

/// Whether a request of `fetched_bytes` for `range_count` ranges is worth its unneeded bytes.
fn wastes_little(fetched_bytes: u64, needed_bytes: u64, range_count: u64) -> bool {
    let is_half_needed = fetched_bytes <= 2 * needed_bytes;
    let has_only_short_gaps = fetched_bytes <= needed_bytes + range_count * MAX_GAP;
    is_half_needed || has_only_short_gaps
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const M: u64 = 1 << 20;

    #[test]
    fn neighbours_are_fetched_together() {
        type Case<'a> = (&'a [(u64, u64)], &'a [usize]);
        let table: &[Case<'_>] = &[
            (&[], &[]),
            (&[(0, 10)], &[1]),
            // The ranges may have any order in the object.
            (&[(0, 10), (10, 10), (20, 10)], &[3]),
            (&[(20, 10), (0, 10), (10, 10)], &[3]),
            // A short gap is fetched, a long one is not.
            (&[(0, 10), (1000, 10)], &[2]),
            (&[(0, 10), (5 * M, 10)], &[1, 1]),
            (&[(0, 2 * M), (3 * M, M)], &[2]),
            // A group does not exceed a window.
            (&[(0, 5 * M), (5 * M, 3 * M), (8 * M, M)], &[2, 1]),
            (&[(0, 20 * M), (20 * M, 10), (20 * M + 10, 10)], &[1, 2]),
            // Ranges may overlap.
            (&[(0, 70_000), (100, 70_000)], &[2]),
        ];
        for (ranges, groups) in table {
            let got: Vec<usize> = spans(ranges).iter().map(|span| span.items.len()).collect();
            assert_eq!(got, *groups, "{ranges:?}");
        }
    }

    proptest! {
        #[test]
        fn every_range_is_in_its_span(ranges in prop::collection::vec((0..100 * M, 0..10 * M), 0..50)) {
            let spans = spans(&ranges);
            let covered: Vec<usize> = spans.iter().flat_map(|span| span.items.clone()).collect();
            prop_assert_eq!(covered, (0..ranges.len()).collect::<Vec<_>>());
            for span in &spans {
                for (offset, len) in &ranges[span.items.clone()] {
                    prop_assert!(span.offset <= *offset && offset + len <= span.offset + span.len);
                }
                prop_assert!(span.len <= WINDOW || span.items.len() == 1);
            }
        }
    }
}
