//! Computes where the boxes are in the HTML drawing of the references between stacks. Each box is a stack, and is in a column to
//! the right of the stacks that it reads from.
//!
//! A line that skips a column gets a *lane* between the boxes of that column, as in Sugiyama's layered drawings. Boxes and lanes
//! are both *slots*. Lines bend only in the gaps between columns, so none runs through a box.

use std::collections::{BTreeMap, BTreeSet};

use super::{Drawing, Kind, LineKey};

/// The place of a box or a lane, in pixels. `x` and `y` are its top left corner, and `width` is that of its column.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Spot {
    pub x: f64,
    pub y: f64,
    pub width: f64,
}

/// The height of a box.
pub(super) const BOX_HEIGHT: f64 = 44.0;
/// The vertical gap between two boxes.
const ROW_GAP: f64 = 18.0;
const COLUMN_GAP: f64 = 190.0;
const MARGIN: f64 = 24.0;
/// The number of passes that move boxes close to those with which they are linked.
const SWEEPS: usize = 6;

/// How far a short column may begin below a tall one, so that it is on the first screen.
const MAX_COLUMN_OFFSET: f64 = 248.0;

/// A part of a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Slot {
    /// The box with this index in `Drawing::vertices`.
    Box(usize),
    /// The room in which lines cross a column. Lines share a lane if they lead to the same box (`to`) and are drawn
    /// alike: they have the same `kind`, and all or none of them have a problem.
    Lane { column: usize, to: usize, kind: Kind, has_problem: bool },
}

impl Slot {
    /// Returns the height with the gap below it.
    const fn height(self) -> f64 {
        match self {
            Self::Box(_) => BOX_HEIGHT + ROW_GAP,
            Self::Lane { .. } => ROW_GAP,
        }
    }
}

/// The places of all boxes that a line touches, and of the lanes between them.
pub(super) struct Layout {
    pub spots: BTreeMap<Slot, Spot>,
    /// For each line of the drawing, the slots that it passes from right to left. The first and the last one are boxes.
    pub chains: Vec<Vec<Slot>>,
    pub width: f64,
    pub height: f64,
}

impl Layout {
    pub fn new(drawing: &Drawing<'_>) -> Self {
        // Boxes are identified by their index in `drawing.vertices`. A box's *sources* are the boxes it reads from.
        let mut sources_of: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
        for LineKey { from, to, .. } in drawing.lines.keys() {
            sources_of.entry(*from).or_default().push(*to);
        }
        let column_of = assign_columns(&sources_of);
        let chains = chains(drawing, &column_of);

        let neighbors = neighbors_of_slots(&chains);
        let mut columns = group_by_column(&neighbors, &column_of);
        reduce_crossings(&mut columns, &neighbors);

        Self::place_columns(drawing, &columns, chains)
    }

    /// Turns the order of the slots into pixels. A column is as wide as its widest box. It is centered beside the
    /// tallest column, but begins at most `MAX_COLUMN_OFFSET` below the top.
    fn place_columns(drawing: &Drawing<'_>, columns: &[Vec<Slot>], chains: Vec<Vec<Slot>>) -> Self {
        let tallest = columns.iter().map(|column| height_of(column)).fold(0.0, f64::max);
        let mut spots = BTreeMap::new();
        let mut x = MARGIN;
        for column in columns {
            let width = column.iter().map(|slot| slot_width(drawing, *slot)).fold(0.0, f64::max);
            let mut y = MARGIN + ((tallest - height_of(column)) / 2.0).min(MAX_COLUMN_OFFSET);
            for slot in column {
                spots.insert(*slot, Spot { x, y, width });
                y += slot.height();
            }
            x += width + COLUMN_GAP;
        }
        // No gap follows the last column or the lowest slot.
        Self { spots, chains, width: x - COLUMN_GAP + MARGIN, height: MARGIN + tallest - ROW_GAP + MARGIN }
    }

    /// Returns the index of each box in `Drawing::vertices`, with its place.
    pub(crate) fn boxes(&self) -> impl Iterator<Item = (usize, Spot)> {
        self.spots.iter().filter_map(|(slot, spot)| match slot {
            Slot::Box(index) => Some((*index, *spot)),
            Slot::Lane { .. } => None,
        })
    }
}

/// Returns the slots that each line passes, from right to left.
fn chains(drawing: &Drawing<'_>, column_of: &BTreeMap<usize, usize>) -> Vec<Vec<Slot>> {
    let column_of_box = |index: usize| column_of.get(&index).copied().unwrap_or_default();
    let mut chains = Vec::new();
    for &LineKey { from, to, kind, problem } in drawing.lines.keys() {
        // A reader is normally to the right of its source. Only the line that closes a cycle has its source on the
        // right.
        let (right, left) = if column_of_box(from) < column_of_box(to) { (to, from) } else { (from, to) };
        let mut chain = vec![Slot::Box(right)];
        for column in (column_of_box(left) + 1..column_of_box(right)).rev() {
            chain.push(Slot::Lane { column, to, kind, has_problem: problem.is_some() });
        }
        chain.push(Slot::Box(left));
        chains.push(chain);
    }
    chains
}

/// Returns for each slot the slots that come directly before or after it on any line.
fn neighbors_of_slots(chains: &[Vec<Slot>]) -> BTreeMap<Slot, BTreeSet<Slot>> {
    let mut neighbors: BTreeMap<Slot, BTreeSet<Slot>> = BTreeMap::new();
    for chain in chains {
        for (right, left) in chain.iter().zip(chain.iter().skip(1)) {
            neighbors.entry(*right).or_default().insert(*left);
            neighbors.entry(*left).or_default().insert(*right);
        }
    }
    neighbors
}

/// Returns the slots of each column, from left to right. A box that no line touches is in no column.
fn group_by_column(
    neighbors: &BTreeMap<Slot, BTreeSet<Slot>>,
    column_of: &BTreeMap<usize, usize>,
) -> Vec<Vec<Slot>> {
    let mut by_column: BTreeMap<usize, Vec<Slot>> = BTreeMap::new();
    for slot in neighbors.keys() {
        let column = match slot {
            Slot::Box(index) => column_of.get(index).copied().unwrap_or_default(),
            Slot::Lane { column, .. } => *column,
        };
        by_column.entry(column).or_default().push(*slot);
    }
    by_column.into_values().collect()
}

fn height_of(column: &[Slot]) -> f64 {
    column.iter().map(|slot| slot.height()).sum()
}

/// Returns a width that is enough for the name, and for the region with a note in smaller letters.
fn slot_width(drawing: &Drawing<'_>, slot: Slot) -> f64 {
    const NOTE_LETTERS: usize = 18;
    const NAME_LETTER_WIDTH: f64 = 7.6;
    const SMALL_LETTER_WIDTH: f64 = 6.2;
    const PADDING: f64 = 24.0;

    let Slot::Box(index) = slot else { return 0.0 };
    let Some((vertex, _)) = drawing.vertices.get(index) else { return 0.0 };

    let name_width = text_width(vertex.short_name().chars().count(), NAME_LETTER_WIDTH);
    let region_width = text_width(vertex.region.chars().count() + NOTE_LETTERS, SMALL_LETTER_WIDTH);
    name_width.max(region_width) + PADDING
}

/// Returns the width of a text in a box, which shows at most 60 letters.
fn text_width(letters: usize, letter_width: f64) -> f64 {
    f64::from(u32::try_from(letters.min(60)).unwrap_or(60)) * letter_width
}

/// Returns the column of each box. A box without sources is in column 0, and any other is one column to the right of
/// its rightmost source.
///
/// Two stacks can read each other's outputs with `Fn::GetStackOutput`. The line that closes such a cycle is ignored.
fn assign_columns(sources_of: &BTreeMap<usize, Vec<usize>>) -> BTreeMap<usize, usize> {
    enum Visit {
        Enter(usize),
        Leave(usize),
    }

    // This is a depth-first search. A box gets its column when the search leaves it, after its sources have got theirs.
    let mut column_of: BTreeMap<usize, usize> = BTreeMap::new();
    let mut on_current_path: BTreeSet<usize> = BTreeSet::new();
    // This does not use recursion, because a chain may be as long as there are stacks.
    for start in sources_of.keys() {
        let mut to_visit = vec![Visit::Enter(*start)];
        while let Some(visit) = to_visit.pop() {
            match visit {
                Visit::Enter(index) => {
                    let closes_cycle = on_current_path.contains(&index);
                    if closes_cycle || column_of.contains_key(&index) {
                        continue;
                    }
                    on_current_path.insert(index);
                    to_visit.push(Visit::Leave(index));
                    to_visit.extend(sources_of.get(&index).into_iter().flatten().map(|to| Visit::Enter(*to)));
                }
                Visit::Leave(index) => {
                    let highest_source_column =
                        sources_of.get(&index).into_iter().flatten().filter_map(|to| column_of.get(to)).max();
                    let column = highest_source_column.map_or(0, |column| column + 1);
                    column_of.insert(index, column);
                    on_current_path.remove(&index);
                }
            }
        }
    }
    column_of
}

/// Sorts each column by the average vertical position of the slots that each slot is linked with, so that fewer lines
/// cross. The passes alternate between left to right and right to left.
fn reduce_crossings(columns: &mut [Vec<Slot>], neighbors: &BTreeMap<Slot, BTreeSet<Slot>>) {
    let mut middles: BTreeMap<Slot, f64> = BTreeMap::new();
    for column in columns.iter() {
        update_middles(column, &mut middles);
    }

    for sweep in 0..SWEEPS {
        let is_left_to_right = sweep % 2 == 0;
        for step in 0..columns.len() {
            let column_index = if is_left_to_right { step } else { columns.len() - 1 - step };
            let Some(column) = columns.get_mut(column_index) else { continue };

            let best_y = |slot: &Slot| average_middle_of_neighbors(*slot, neighbors, &middles);
            column.sort_by(|a, b| best_y(a).total_cmp(&best_y(b)).then(a.cmp(b)));
            update_middles(column, &mut middles);
        }
    }
}

/// Stores the vertical position of the middle of each slot, measured from the middle of its column.
fn update_middles(column: &[Slot], middles: &mut BTreeMap<Slot, f64>) {
    let mut top = -height_of(column) / 2.0;
    for slot in column {
        middles.insert(*slot, top + slot.height() / 2.0);
        top += slot.height();
    }
}

fn average_middle_of_neighbors(
    slot: Slot,
    neighbors: &BTreeMap<Slot, BTreeSet<Slot>>,
    middles: &BTreeMap<Slot, f64>,
) -> f64 {
    let linked_slots = neighbors.get(&slot).into_iter().flatten();
    let neighbor_middles: Vec<f64> =
        linked_slots.filter_map(|neighbor| middles.get(neighbor).copied()).collect();
    let count = f64::from(u32::try_from(neighbor_middles.len()).unwrap_or(u32::MAX)).max(1.0);
    neighbor_middles.iter().sum::<f64>() / count
}

#[cfg(test)]
mod tests {
    use super::super::tests::sample;
    use super::*;

    #[test]
    fn readers_stand_to_the_right_of_what_they_read_and_nothing_overlaps() {
        let picture = sample();
        let drawing = Drawing::new(&picture);
        let layout = Layout::new(&drawing);
        let spots: BTreeMap<usize, Spot> = layout.boxes().collect();
        let Layout { width, height, .. } = layout;
        for LineKey { from, to, .. } in drawing.lines.keys() {
            assert!(spots[from].x > spots[to].x + spots[to].width, "{from} reads {to}");
        }
        let all: Vec<&Spot> = spots.values().collect();
        for (index, one) in all.iter().enumerate() {
            assert!(
                one.x + one.width <= width && one.y + BOX_HEIGHT <= height,
                "{one:?} in {width} × {height}"
            );
            for other in &all[index + 1..] {
                let apart = one.x >= other.x + other.width
                    || other.x >= one.x + one.width
                    || (one.y - other.y).abs() >= BOX_HEIGHT;
                assert!(apart, "{one:?} {other:?}");
            }
        }
        let alone = drawing.vertices.iter().position(|(place, _)| place.name == "Alone").unwrap();
        assert!(!spots.contains_key(&alone), "what nothing links is listed, not drawn");
    }

    #[test]
    fn chains_and_circles() {
        let chain: BTreeMap<usize, Vec<usize>> = (0..20_000).map(|index| (index, vec![index + 1])).collect();
        let columns_of_chain = assign_columns(&chain);
        assert_eq!((columns_of_chain[&0], columns_of_chain[&20_000]), (20_000, 0));
        let cycle = BTreeMap::from([(0, vec![1]), (1, vec![2]), (2, vec![0])]);
        assert_eq!(assign_columns(&cycle).len(), 3);
    }
}
