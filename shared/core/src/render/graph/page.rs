//! Writes the graph of the references between stacks as an HTML page: an SVG drawing with a box for each stack, and a table.
//!
//! The functions here fill the placeholders of `page.html`. The page loads no other files, and works without its script.
//!
//! [`Drawing`] has the boxes and lines, [`Layout`] their positions, and [`routes`] the points through which each line passes.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use super::layout::{BOX_HEIGHT, Layout, Slot};
use super::routes::{Point, routes};
use crate::assembly::manifests::automatic_output;
use crate::name::ExportName;

use super::{Drawing, Kind, Line, LineKey, Picture, StackNode};
use crate::html::{escaped, fill};
use crate::text::{clipped, several};

const PAGE: &str = include_str!("page.html");
/// How many characters of a stack name a box shows. `layout.rs` limits the width of a box to the same number.
const LONGEST_NAME: usize = 60;
/// How many characters the label of a line may have.
const LONGEST_LABEL: usize = 24;
/// The height of a label in pixels.
const LABEL_HEIGHT: f64 = 14.0;
/// A wide drawing shrinks to fit the window. Below this scale its names could not be read, so it scrolls instead.
const SMALLEST_SCALE: f64 = 0.65;

/// Returns the whole page.
pub(super) fn html(picture: &Picture) -> String {
    let drawing = Drawing::new(picture);
    let parts = [
        ("{summary}", summary(picture, &drawing)),
        ("{warnings}", warnings(picture)),
        ("{drawing}", svg(&drawing)),
        ("{rows}", rows(&drawing)),
        ("{withdrawing}", withdrawing(picture)),
        ("{alone}", stacks_without_references(&drawing)),
    ];
    fill(PAGE, &parts)
}

fn summary(picture: &Picture, drawing: &Drawing<'_>) -> String {
    let count_reads = |kind: Kind| {
        picture.stacks.iter().flat_map(|stack| &stack.reads).filter(|read| read.kind == kind).count()
    };
    let count_problems = |problem: &str| {
        let lines = drawing.lines.values().filter(|line| line.problem == Some(problem));
        lines.map(|line| line.names.len()).sum::<usize>()
    };
    let mut text = format!(
        "{}, {}, {}.",
        several(picture.stacks.len(), "stack"),
        several(count_reads(Kind::Import) + count_reads(Kind::CfnImport), "import"),
        several(count_reads(Kind::OutputRead), "Fn::GetStackOutput reference")
    );
    // The first text of each pair is what `Read::problem` returns.
    for (problem, phrase) in [("old value", "still using an old value"), ("missing", "missing")] {
        let count = count_problems(problem);
        if count > 0 {
            let _ = write!(text, " {count} {phrase}.");
        }
    }
    text.push_str(" Arrows go from a stack to what it reads. Choose a stack to see what depends on it; Escape shows all.");
    text
}

fn warnings(picture: &Picture) -> String {
    let paragraph = |warning: &String| format!("<p class=\"bad\">{}</p>\n", escaped(warning));
    picture.warnings.iter().map(paragraph).collect()
}

fn svg(drawing: &Drawing<'_>) -> String {
    if drawing.lines.is_empty() {
        return "<p>No stack refers to another.</p>".to_owned();
    }
    let layout = Layout::new(drawing);
    let Layout { width, height, .. } = layout;
    let min_width = width * SMALLEST_SCALE;
    let mut out = format!(
        "<div class=\"canvas\"><svg style=\"min-width:{min_width:.0}px\" width=\"{width:.0}\" height=\"{height:.0}\" viewBox=\"0 0 {width:.0} {height:.0}\" role=\"img\" aria-label=\"The stacks and their references\">\n\
         <defs><marker id=\"tip\" viewBox=\"0 0 8 8\" refX=\"7\" refY=\"4\" markerWidth=\"7\" markerHeight=\"7\" orient=\"auto\"><path d=\"M0 0L8 4L0 8z\" fill=\"context-stroke\"/></marker></defs>\n"
    );

    let labels = add_lines(&mut out, drawing, &layout);
    add_boxes(&mut out, drawing, &layout);

    // The labels come last, so that nothing covers them.
    out.push_str(&labels);
    out.push_str("</svg></div>");
    out
}

/// Draws the lines, and returns the SVG of their labels.
fn add_lines(out: &mut String, drawing: &Drawing<'_>, layout: &Layout) -> String {
    let mut labels = String::new();
    let mut label_positions: Vec<Point> = Vec::new();

    // A line's *chain* has the boxes and lanes that it passes, and its route has the points. The lines, the chains and
    // the routes all have the same order.
    let routes = layout.chains.iter().zip(routes(layout));
    for ((key, line), (chain, mut points)) in drawing.lines.iter().zip(routes) {
        let LineKey { from, to, .. } = key;
        let Some(right_end) = points.first().copied() else { continue };
        // The arrowhead is at the last point, and has to touch the source. The points go from right to left, so they
        // are reversed for a line that closes a cycle, whose source is on the right.
        let is_reader_on_right = chain.first() == Some(&Slot::Box(*from));
        if !is_reader_on_right {
            points.reverse();
        }

        let class = css_class(line);
        // The script of the page matches these indices with the `data-at` of the boxes.
        let end_attributes = format!("data-from=\"{from}\" data-to=\"{to}\"");
        let title = escaped(&readable_names(line).join(", "));
        let _ = writeln!(
            out,
            "<path class=\"line {class}\" {end_attributes} marker-end=\"url(#tip)\" d=\"{}\"><title>{title}</title></path>",
            curve(&points),
        );

        // The label stands in the gap before the box on the right. It is hidden if it would cover another one.
        let x = right_end.x - 8.0;
        let y = right_end.y - 3.0;
        let position = Point { x, y };
        let is_crowded = label_positions.iter().any(|earlier| labels_overlap(*earlier, position));
        if !is_crowded {
            label_positions.push(position);
        }

        let crowded_class = if is_crowded { " crowded" } else { "" };
        let text = escaped(&short_label(line));
        let _ = writeln!(
            labels,
            "<text class=\"label {class}{crowded_class}\" {end_attributes} x=\"{x:.1}\" y=\"{y:.1}\">{text}</text>"
        );
    }
    labels
}

fn labels_overlap(one: Point, other: Point) -> bool {
    let is_in_same_gap = (one.x - other.x).abs() < 1.0;
    is_in_same_gap && (one.y - other.y).abs() < LABEL_HEIGHT
}

/// Draws the box of each stack that a line touches. `stacks_without_references` lists the others.
fn add_boxes(out: &mut String, drawing: &Drawing<'_>, layout: &Layout) {
    for (index, spot) in layout.boxes() {
        let Some((vertex, stack)) = drawing.vertices.get(index) else { continue };
        let (class, note) = match stack {
            None => ("absent", "no state found".to_owned()),
            Some(stack) if !stack.withdrawing.is_empty() => {
                ("going", format!("removing {}", stack.withdrawing.len()))
            }
            Some(stack) if stack.exports.is_empty() => ("", String::new()),
            Some(stack) => ("", several(stack.exports.len(), "export")),
        };
        let subtitle =
            if note.is_empty() { vertex.region.clone() } else { format!("{} · {note}", vertex.region) };

        let exports = stack.iter().flat_map(|stack| stack.exports.iter().chain(&stack.withdrawing));
        let exports = exports.map(ExportName::as_str).collect::<Vec<_>>().join(", ");

        // The script of the page searches this text.
        let search_text = escaped(&format!("{} {} {exports}", vertex.name, vertex.region).to_lowercase());
        let _ = writeln!(
            out,
            "<g class=\"box {class}\" tabindex=\"0\" data-at=\"{index}\" data-text=\"{search_text}\" transform=\"translate({:.1} {:.1})\"><title>{}</title><rect width=\"{:.1}\" height=\"{BOX_HEIGHT}\" rx=\"7\"/><text x=\"12\" y=\"18\">{}</text><text class=\"small\" x=\"12\" y=\"34\">{}</text></g>",
            spot.x,
            spot.y,
            escaped(&exports),
            spot.width,
            escaped(&shortened(&vertex.short_name())),
            escaped(&subtitle),
        );
    }
}

/// Returns the data of an SVG path that passes each point horizontally.
fn curve(points: &[Point]) -> String {
    let mut data = points.first().map_or_default(|Point { x, y }| format!("M{x:.1} {y:.1}"));
    for (start, Point { x, y }) in points.iter().zip(points.iter().skip(1)) {
        let middle = start.x.midpoint(*x);
        let _ = write!(data, "C{middle:.1} {:.1} {middle:.1} {y:.1} {x:.1} {y:.1}", start.y);
    }
    data
}

/// Returns the exports or outputs that a line stands for. A name that CDK has generated is replaced by a description,
/// such as "the ARN of Orders".
fn readable_names(line: &Line<'_>) -> Vec<String> {
    // A picture has no construct paths, so the descriptions have to do without them.
    let no_construct_paths = BTreeMap::new();
    let in_words = |name: &&str| {
        automatic_output::in_words(name, &no_construct_paths).unwrap_or_else(|| (*name).to_owned())
    };
    line.names.iter().map(in_words).collect()
}

/// Returns a label that fits between two columns: the line's problem, or else its only name, or else the number of its
/// names. The table has all names.
fn short_label(line: &Line<'_>) -> String {
    let text = match (line.problem, readable_names(line).as_slice()) {
        (Some(problem), _) => problem.to_owned(),
        (None, [name]) => name.trim_start_matches("the ").to_owned(),
        (None, names) => several(names.len(), "value"),
    };
    clipped(&text, LONGEST_LABEL)
}

/// Shortens a name so that it fits into the widest box.
fn shortened(name: &str) -> String {
    if name.chars().count() <= LONGEST_NAME {
        return name.to_owned();
    }
    let begin: String = name.chars().take(LONGEST_NAME - 1).collect();
    format!("{begin}…")
}

/// Returns the classes by which `page.html` styles a line. An import is solid, `weak` is dashed, `foreign` is dotted,
/// and `problem` changes the colour.
fn css_class(line: &Line<'_>) -> String {
    let kind = match line.kind {
        Kind::Import => "",
        Kind::OutputRead => "weak",
        Kind::CfnImport => "foreign",
    };
    format!("{kind}{}", if line.problem.is_some() { " problem" } else { "" })
}

/// Returns the rows of the table, one for each line of the drawing.
fn rows(drawing: &Drawing<'_>) -> String {
    let mut out = String::new();
    for (LineKey { from, to, .. }, line) in &drawing.lines {
        let kind_in_words = match line.kind {
            Kind::Import => "import",
            Kind::OutputRead => "output",
            Kind::CfnImport => "import from CloudFormation",
        };
        let problem = line.problem.map(|problem| format!("<span class=\"old\">{problem}</span>"));
        let _ = writeln!(
            out,
            "<tr data-from=\"{from}\" data-to=\"{to}\"><td>{}</td><td>{}</td><td>{}</td><td>{kind_in_words}</td><td>{}</td></tr>",
            stack_cell(drawing, *from),
            names_cell(line),
            stack_cell(drawing, *to),
            problem.unwrap_or_default(),
        );
    }
    out
}

/// Returns the content of the table cell that names the box with this index.
fn stack_cell(drawing: &Drawing<'_>, index: usize) -> String {
    let Some((vertex, _)) = drawing.vertices.get(index) else { return String::new() };
    escaped(&format!("{} ({})", vertex.short_name(), vertex.region))
}

/// Returns the content of the table cell with the exports or outputs of a line. The tooltip has the exact name.
fn names_cell(line: &Line<'_>) -> String {
    let mut cell = String::new();
    for (readable_name, name) in readable_names(line).iter().zip(&line.names) {
        let _ = write!(cell, "<div title=\"{}\">{}</div>", escaped(name), escaped(readable_name));
    }
    cell
}

/// Lists the exports that an unfinished run is removing.
fn withdrawing(picture: &Picture) -> String {
    let withdrawing_stacks = picture.stacks.iter().filter(|stack| !stack.withdrawing.is_empty());
    let list_item = |stack: &StackNode| {
        format!("<li>{}: {}</li>\n", escaped(&stack.key.to_string()), escaped(&stack.withdrawing.join(", ")))
    };
    let items: String = withdrawing_stacks.map(list_item).collect();
    if items.is_empty() {
        return String::new();
    }
    format!(
        "<h2>Exports that an unfinished deploy or destroy is removing</h2>\n<ul class=\"bad\">\n{items}</ul>\n"
    )
}

/// Lists the stacks that no line touches.
fn stacks_without_references(drawing: &Drawing<'_>) -> String {
    let linked: BTreeSet<usize> = drawing.lines.keys().flat_map(|line| [line.from, line.to]).collect();
    let mut items = String::new();
    for (index, (vertex, _)) in drawing.vertices.iter().enumerate() {
        if !linked.contains(&index) {
            let _ = writeln!(items, "<li>{} ({})</li>", escaped(&vertex.name), escaped(&vertex.region));
        }
    }
    if items.is_empty() {
        return String::new();
    }
    format!("<h2>Without references</h2>\n<ul>\n{items}</ul>\n")
}

#[cfg(test)]
mod tests {
    use super::super::tests::sample;
    use super::*;

    #[test]
    fn a_page_shows_everything_and_fetches_nothing() {
        let page = html(&sample());
        for part in [
            "6 stacks, 6 imports, 1 Fn::GetStackOutput reference. 1 still using an old value. 1 missing.",
            "class=\"box going\"",
            "class=\"box absent\"",
            "<td>Jobs (us-east-1)</td><td><div title=\"Net:VpcId\">Net:VpcId</div></td><td>Net (us-east-1)</td><td>import</td><td><span class=\"old\">old value</span></td>",
            "<li>Going (us-east-1): Going:X</li>",
            "<li>Alone (us-east-1)</li>",
            "Old&lt;b&gt;&quot;",
        ] {
            assert!(page.contains(part), "{part}\n{page}");
        }
        assert!(!page.contains("<b>"), "a name is no markup");
        for fetching in ["http:", "https:", "src=", "href=", "@import", "url(h"] {
            assert!(!page.contains(fetching), "{fetching}");
        }
        for place in ["{summary}", "{warnings}", "{drawing}", "{rows}", "{withdrawing}", "{alone}"] {
            assert!(PAGE.contains(place) && !page.contains(place), "{place}");
        }
    }

    #[test]
    fn an_estate_without_references_is_a_list() {
        let page = html(&Picture::default());
        assert!(page.contains("No stack refers to another.") && page.contains("0 stacks, 0 imports"));
    }

    #[test]
    fn what_is_put_in_is_put_in_once() {
        let mut picture = sample();
        picture.warnings.push("{drawing} & <script>".to_owned());
        let page = html(&picture);
        assert!(page.contains("<p class=\"bad\">{drawing} &amp; &lt;script&gt;</p>"), "{page}");
        assert_eq!(page.matches("class=\"canvas\"").count(), 1);
    }
}
