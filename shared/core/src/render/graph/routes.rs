//! Computes the points of each line in the HTML drawing of the references between stacks.
//!
//! Each box is a stack, and a line joins it to a stack that it reads from. [`super::layout`] has already placed the
//! *slots* that a line passes: the boxes at its two ends, and a *lane* (a gap between boxes) in each column between
//! them. It lists them from right to left in the *chain* of the line. This module chooses the height at which each line
//! meets its boxes.

use std::collections::BTreeMap;

use super::layout::{BOX_HEIGHT, Layout, Slot, Spot};

/// How far the line of a stack that reads from itself stands out from its box.
const LOOP: f64 = 18.0;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Point {
    pub x: f64,
    pub y: f64,
}

/// One end of a line: the box that it touches, and the next slot on the line.
struct End {
    slot_of_box: Slot,
    neighbor: Slot,
}

impl End {
    fn first_of<'s>(mut slots: impl Iterator<Item = &'s Slot>) -> Option<Self> {
        Some(Self { slot_of_box: *slots.next()?, neighbor: *slots.next()? })
    }
}

/// Returns the points of each line from right to left. The lines have the order of `layout.chains`.
pub(super) fn routes(layout: &Layout) -> Vec<Vec<Point>> {
    // Each chain has at least its two boxes, so `filter_map` drops nothing, and the ends stay aligned with the chains.
    let right_ends: Vec<End> = layout.chains.iter().filter_map(|chain| End::first_of(chain.iter())).collect();
    let left_ends: Vec<End> =
        layout.chains.iter().filter_map(|chain| End::first_of(chain.iter().rev())).collect();
    let right_heights = heights_of_ends(layout, &right_ends);
    let left_heights = heights_of_ends(layout, &left_ends);

    let mut routes = Vec::new();
    for ((chain, right_y), left_y) in layout.chains.iter().zip(right_heights).zip(left_heights) {
        routes.push(route(layout, chain, right_y, left_y));
    }
    routes
}

/// Returns the points of one line: its end at the right box, both sides of each lane, and its end at the left box.
fn route(layout: &Layout, chain: &[Slot], right_y: f64, left_y: f64) -> Vec<Point> {
    let [right, lanes @ .., left] = chain else { return Vec::new() };
    let start = Point { x: spot(layout, *right).x, y: right_y };

    // A stack that reads from itself gets a small loop, which leaves the left side of its box and returns at the lower
    // left corner.
    if right == left {
        let bottom_y = spot(layout, *right).y + BOX_HEIGHT;
        let tip = Point { x: start.x - LOOP, y: start.y.midpoint(bottom_y) };
        return vec![start, tip, Point { x: start.x, y: bottom_y }];
    }

    let mut points = vec![start];
    for lane in lanes {
        let Spot { x, y, width } = spot(layout, *lane);
        points.extend([Point { x: x + width, y }, Point { x, y }]);
    }

    let Spot { x, width, .. } = spot(layout, *left);
    points.push(Point { x: x + width, y: left_y });
    points
}

fn spot(layout: &Layout, slot: Slot) -> Spot {
    layout.spots.get(&slot).copied().unwrap_or_default()
}

/// Returns the `y` coordinate of each of the `ends`, in their order. The ends at one box are spread along its side in
/// the order of their neighbors, so that they do not cross. Lines that share a lane also share their end.
fn heights_of_ends(layout: &Layout, ends: &[End]) -> Vec<f64> {
    let mut by_box: BTreeMap<Slot, Vec<(usize, Slot)>> = BTreeMap::new();
    for (line, end) in ends.iter().enumerate() {
        by_box.entry(end.slot_of_box).or_default().push((line, end.neighbor));
    }

    let mut heights_by_line = BTreeMap::new();
    for (slot_of_box, mut lines) in by_box {
        lines.sort_by(|(_, one), (_, other)| spot(layout, *one).y.total_cmp(&spot(layout, *other).y));

        // A bundle is one line, or all lines that go on through the same lane. The bundles are spaced evenly.
        let bundles: Vec<_> = lines.chunk_by(|(_, one), (_, other)| is_same_lane(*one, *other)).collect();
        let distance = BOX_HEIGHT / f64::from(u32::try_from(bundles.len() + 1).unwrap_or(u32::MAX));
        let mut y = spot(layout, slot_of_box).y;
        for bundle in bundles {
            y += distance;
            heights_by_line.extend(bundle.iter().map(|(line, _)| (*line, y)));
        }
    }
    heights_by_line.into_values().collect()
}

/// Whether two neighbors are the same lane. Lines that go straight to the same box are not bundled.
fn is_same_lane(one: Slot, other: Slot) -> bool {
    one == other && matches!(one, Slot::Lane { .. })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::super::{Drawing, Kind, Line, LineKey, Vertex};
    use super::*;
    use crate::references::testing::key;

    proptest! {
        #[test]
        fn no_line_runs_through_a_box_or_lies_on_another(reads in prop::collection::vec((0..9_usize, 0..9_usize, any::<bool>()), 1..25)) {
            let places = (0..9).map(|number| (Vertex::new(&key(&format!("S{number}"))), None)).collect();
            let mut drawing = Drawing { vertices: places, lines: BTreeMap::new() };
            for (from, to, is_weak) in reads {
                let kind = if is_weak { Kind::OutputRead } else { Kind::Import };
                drawing.lines.insert(LineKey { from, to, kind, problem: None }, Line { kind, problem: None, names: Vec::new() });
            }
            let layout = Layout::new(&drawing);
            let routes = routes(&layout);
            let distinct: BTreeSet<String> = routes.iter().map(|route| format!("{route:?}")).collect();
            prop_assert_eq!(distinct.len(), drawing.lines.len());
            // A curve stays within the rectangle that its two points span.
            for pair in routes.iter().flat_map(|route| route.windows(2)) {
                for (_, spot) in layout.boxes() {
                    let is_apart = pair.iter().all(|point| point.x <= spot.x)
                        || pair.iter().all(|point| point.x >= spot.x + spot.width)
                        || pair.iter().all(|point| point.y < spot.y)
                        || pair.iter().all(|point| point.y > spot.y + BOX_HEIGHT);
                    prop_assert!(is_apart, "{:?} crosses {:?}", pair, spot);
                }
            }
        }
    }
}
