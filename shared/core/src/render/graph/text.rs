//! Writes the graph of the references between stacks as DOT for Graphviz, or as a Mermaid flowchart.
//!
//! Each node is a stack. It is dashed if it has no state record (its `stack` is `None`), and red if a run has begun to
//! remove some of its exports (`withdrawing`).
//!
//! Each arrow points from a stack to one that it reads from. In DOT, it is solid for an `Fn::ImportValue` between
//! stacks of cdkd, dashed for an `Fn::GetStackOutput`, and dotted for an import from CloudFormation. It is orange if
//! its label names a problem. In Mermaid, the last two kinds look alike, and arrows have no color.
//!
//! Nodes are called by their indices. If node 7 imports `Net:VpcId` from node 5, the arrow is written as:
//!
//! ```text
//! DOT:      n7 -> n5 [label="Net:VpcId", style=solid];
//! Mermaid:  n7 -->|"Net:VpcId"| n5
//! ```

use std::fmt::Write as _;

use super::{Drawing, Kind, Line, LineKey, Picture};

/// Returns a graph in DOT, for Graphviz.
pub(super) fn dot(picture: &Picture) -> String {
    let drawing = Drawing::new(picture);
    let mut out = String::from(
        "digraph estate {\n  rankdir=RL;\n  node [shape=box, style=rounded, fontname=\"Helvetica\"];\n  edge [fontname=\"Helvetica\", fontsize=10];\n",
    );
    for (index, (vertex, stack)) in drawing.vertices.iter().enumerate() {
        let label = quoted_for_dot(&format!("{} ({})", vertex.name, vertex.region));
        let style = match stack {
            None => ", style=\"rounded,dashed\"",
            Some(stack) if !stack.withdrawing.is_empty() => ", color=red",
            Some(_) => "",
        };
        let _ = writeln!(out, "  n{index} [label={label}{style}];");
    }
    for (LineKey { from, to, .. }, line) in &drawing.lines {
        let style = match line.kind {
            Kind::Import => "solid",
            Kind::OutputRead => "dashed",
            Kind::CfnImport => "dotted",
        };
        let color = if line.problem.is_some() { ", color=orange" } else { "" };
        let _ = writeln!(
            out,
            "  n{from} -> n{to} [label={}, style={style}{color}];",
            quoted_for_dot(&label(line))
        );
    }
    out.push_str("}\n");
    out
}

fn quoted_for_dot(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', " "))
}

/// Returns a flowchart in Mermaid.
pub(super) fn mermaid(picture: &Picture) -> String {
    let drawing = Drawing::new(picture);
    let mut out = String::from("flowchart RL\n");
    for (index, (vertex, stack)) in drawing.vertices.iter().enumerate() {
        let class = match stack {
            None => ":::absent",
            Some(stack) if !stack.withdrawing.is_empty() => ":::withdrawing",
            Some(_) => "",
        };
        let label = quoted_for_mermaid(&format!("{} ({})", vertex.name, vertex.region));
        let _ = writeln!(out, "  n{index}[{label}]{class}");
    }
    for (LineKey { from, to, .. }, line) in &drawing.lines {
        let arrow = match line.kind {
            Kind::Import => "-->",
            Kind::OutputRead | Kind::CfnImport => "-.->",
        };
        let _ = writeln!(out, "  n{from} {arrow}|{}| n{to}", quoted_for_mermaid(&label(line)));
    }
    out.push_str("  classDef absent stroke-dasharray:4\n  classDef withdrawing stroke:#d33\n");
    out
}

/// Quotes a text, and writes the characters that Mermaid would interpret as entity codes, such as `#34;`.
fn quoted_for_mermaid(text: &str) -> String {
    let mut out = String::from("\"");
    for letter in text.chars() {
        match letter {
            '"' | '#' | '<' | '>' | '&' | '`' => {
                let _ = write!(out, "#{};", u32::from(letter));
            }
            '\n' | '\r' => out.push(' '),
            other => out.push(other),
        }
    }
    out.push('"');
    out
}

/// Returns the text on an arrow: the names of the first exports or outputs that are read, and the problem that they
/// share, if any, such as "missing" or "old value".
fn label(line: &Line<'_>) -> String {
    const MAX_NAMES: usize = 3;
    let mut names = line.names.iter().take(MAX_NAMES).copied().collect::<Vec<_>>().join(", ");
    if line.names.len() > MAX_NAMES {
        let _ = write!(names, " and {} more", line.names.len() - MAX_NAMES);
    }
    match line.problem {
        Some(problem) => format!("{names} ({problem})"),
        None => names,
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::sample;
    use super::*;

    #[test]
    fn dot_for_graphviz() {
        insta::assert_snapshot!(dot(&sample()));
    }

    #[test]
    fn mermaid_for_documents() {
        insta::assert_snapshot!(mermaid(&sample()));
    }

    #[test]
    fn an_empty_estate_is_a_graph_without_nodes() {
        assert!(dot(&Picture::default()).ends_with("fontsize=10];\n}\n"));
        assert!(mermaid(&Picture::default()).starts_with("flowchart RL\n"));
    }

    #[test]
    fn many_names_are_abridged() {
        let names = ["A", "B", "C", "D", "E"];
        let line =
            |count: usize, problem| Line { kind: Kind::Import, problem, names: names[..count].to_vec() };
        assert_eq!(label(&line(1, None)), "A");
        assert_eq!(label(&line(3, Some("old value"))), "A, B, C (old value)");
        assert_eq!(label(&line(5, None)), "A, B, C and 2 more");
    }
}
