//! Writes the HTML of a run's timeline: a table with a row for each step, whose bar shows when the step ran.
//!
//! The functions here fill the placeholders of `page.html`. The page loads no other files, and needs no script.
//!
//! The [`Timeline`] has a [`Bar`] for each step, and the *critical path*: the chain of steps that decided how long the run took.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use super::{Bar, Timeline, blocking_step};
use crate::html::{escaped, fill};
use crate::run::documents::done::Work;
use crate::run::documents::result::{RunResult, StackResult};
use crate::text::format_time;
use crate::text::several;
use crate::timestamp::Timestamp;

const PAGE: &str = include_str!("page.html");

/// The height of a row in pixels. It must equal the height that `page.html` sets.
const ROW_HEIGHT: usize = 24;
/// A link begins in the middle of the blocker's row, and ends this many pixels above the middle of the later step's
/// row. That follows from the `bottom` that `page.html` sets for `.link`.
const LINK_END_ABOVE_MIDDLE: usize = 6;

/// A step is said to have waited for its turn if it started at least this many milliseconds after its dependency ended.
const NOTABLE_WAIT: i64 = 200;

pub(super) fn html(result: &RunResult, timeline: &Timeline<'_>) -> String {
    let scale = Scale { start: timeline.start(), length: (timeline.end() - timeline.start()).max(1) };
    let grid_interval = scale.grid_interval();
    let mut stack_rows = String::new();
    for (position, stack) in result.stacks.iter().enumerate() {
        stack_rows.push_str(&rows_of_stack(position, stack, timeline, &scale));
    }

    fill(
        PAGE,
        &[
            ("{summary}", summary(result, timeline, &scale)),
            ("{legend}", legend(timeline)),
            ("{grid}", percent(scale.share(grid_interval))),
            ("{axis}", axis(&scale, grid_interval)),
            ("{stacks}", stack_rows),
            ("{idle}", idle_stacks(result)),
        ],
    )
}

/// Converts times to places on the page.
struct Scale {
    /// When the first step began, in milliseconds since 1970.
    start: i64,
    /// The milliseconds from then until the last step ended.
    length: i64,
}

impl Scale {
    /// Returns a duration as a share of the whole, in percent.
    #[expect(clippy::cast_precision_loss, reason = "no run takes 2^53 milliseconds")]
    fn share(&self, milliseconds: i64) -> f64 {
        milliseconds as f64 * 100.0 / self.length as f64
    }

    fn position(&self, time: i64) -> f64 {
        self.share(time - self.start)
    }

    /// Returns the time between two lines of the axis, so that there are at most eight.
    fn grid_interval(&self) -> i64 {
        const SECOND: i64 = 1000;
        const MINUTE: i64 = 60 * SECOND;
        const HOUR: i64 = 60 * MINUTE;
        let seconds = [1, 2, 5, 10, 15, 30].map(|count| count * SECOND);
        let minutes = [1, 2, 5, 10, 15, 30].map(|count| count * MINUTE);
        let hours = [1, 2, 6, 12].map(|count| count * HOUR);
        let mut round_intervals =
            [10, 20, 50, 100, 200, 500].into_iter().chain(seconds).chain(minutes).chain(hours);
        let fits = |interval: &i64| self.length / interval < 8;
        // If none of them is long enough, the interval is a whole number of days.
        round_intervals.find(fits).unwrap_or(24 * HOUR * (self.length / (8 * 24 * HOUR) + 1))
    }
}

fn percent(share: f64) -> String {
    format!("{share:.2}")
}

/// Writes a duration for people.
fn duration(milliseconds: i64) -> String {
    // Both values are rounded to the nearest unit. Tenths are shown only below 10 seconds.
    let tenths = (milliseconds + 50) / 100;
    let seconds = (milliseconds + 500) / 1000;
    match seconds {
        _ if milliseconds < 1000 => format!("{milliseconds} ms"),
        _ if tenths < 100 => format!("{}.{} s", tenths / 10, tenths % 10),
        ..60 => format!("{seconds} s"),
        60..3600 => format!("{} min {} s", seconds / 60, seconds % 60),
        _ => format!("{} h {} min", seconds / 3600, seconds % 3600 / 60),
    }
}

/// Writes a time on the axis, such as `500 ms`, `20 s`, `1:30` or `1:00:00`. With a grid interval of 15 seconds or
/// more, times below a minute also take the form `0:30`.
fn axis_label(milliseconds: i64, grid_interval: i64) -> String {
    let seconds = milliseconds / 1000;
    match seconds {
        _ if grid_interval < 1000 => duration(milliseconds),
        ..60 if grid_interval < 15_000 => format!("{seconds} s"),
        ..3600 => format!("{}:{:02}", seconds / 60, seconds % 60),
        _ => format!("{}:{:02}:{:02}", seconds / 3600, seconds % 3600 / 60, seconds % 60),
    }
}

fn axis(scale: &Scale, grid_interval: i64) -> String {
    let mut out = String::new();
    for number in 0..=scale.length / grid_interval {
        let time = number * grid_interval;
        let left_percent = percent(scale.share(time));
        let _ =
            write!(out, "<span style=\"left:{left_percent}%\">{}</span>", axis_label(time, grid_interval));
    }
    out
}

/// Whether all of these steps leave their resources in AWS. The page then says that a destroyed stack is "no longer
/// managed, kept in AWS" instead of "destroyed".
fn only_retain<'b>(mut bars: impl Iterator<Item = &'b Bar<'b>>) -> bool {
    bars.all(|bar| bar.step.operation == Work::Retain)
}

fn summary(result: &RunResult, timeline: &Timeline<'_>, scale: &Scale) -> String {
    let stacks: BTreeSet<usize> = timeline.bars.iter().map(|bar| bar.stack).collect();
    let critical_bars: Vec<&Bar<'_>> =
        timeline.critical_path.iter().filter_map(|position| timeline.bars.get(*position)).collect();
    let mut out = format!(
        "<p><b>{}</b> ({}) worked on {} in {} for <b>{}</b>. It began at {}.</p>\n",
        escaped(&result.run.name),
        result.outcome.in_words_of_run(only_retain(timeline.bars.iter())),
        count_resources(timeline.bars.iter()),
        several(stacks.len(), "stack"),
        duration(scale.length),
        format_time(Timestamp::from_millis(scale.start)),
    );
    if let Some(longest) = critical_bars.iter().max_by_key(|bar| bar.step.milliseconds) {
        let _ = writeln!(
            out,
            "<p>The critical path decided how long it took. It has {}, of which <b>{}</b> took longest: {}.</p>",
            count_resources(critical_bars.iter().copied()),
            escaped(&longest.step.logical_id),
            duration(longest.step.milliseconds),
        );
    }
    out
}

/// Says how many resources these steps are about.
fn count_resources<'b>(bars: impl Iterator<Item = &'b Bar<'b>>) -> String {
    let resources: BTreeSet<_> = bars.map(|bar| (bar.stack, &bar.step.logical_id)).collect();
    several(resources.len(), "resource")
}

/// How a bar looks, in the order of the legend. The page has a class of this name for each.
const BAR_CLASSES: [&str; 7] = ["create", "update", "replace", "delete", "restore", "other", "failed"];

fn bar_class(bar: &Bar<'_>) -> &'static str {
    match bar.step.operation {
        _ if bar.failed => "failed",
        Work::Create => "create",
        Work::Update => "update",
        Work::Replace => "replace",
        Work::Delete => "delete",
        Work::Restore => "restore",
        // `Note` changes only the state record, and `Recover` finishes a change of an interrupted deploy.
        Work::Adopt | Work::Note | Work::Retain | Work::Recover => "other",
    }
}

fn legend(timeline: &Timeline<'_>) -> String {
    let used_classes: BTreeSet<&str> = timeline.bars.iter().map(bar_class).collect();
    let mut out = String::new();
    for class in BAR_CLASSES {
        if used_classes.contains(class) {
            let _ = writeln!(out, "<span class=\"key\"><i class=\"{class}\"></i>{class}</span>");
        }
    }
    out
}

/// Returns the rows of a stack, in the order in which its steps started.
fn rows_of_stack(
    stack_position: usize,
    stack: &StackResult,
    timeline: &Timeline<'_>,
    scale: &Scale,
) -> String {
    // The positions of the stack's bars in the timeline, in ascending order. Each of them gets one row.
    let mut positions = Vec::new();
    let mut bars = Vec::new();
    for (position, bar) in timeline.bars.iter().enumerate() {
        if bar.stack == stack_position {
            positions.push(position);
            bars.push(bar);
        }
    }

    let Some(mut out) = stack_heading(stack, &bars, scale) else { return String::new() };
    for row in 0..positions.len() {
        add_step_row(&mut out, row, &positions, timeline, scale);
    }
    out.push_str("</tbody>\n");
    out
}

/// Opens the rows of a stack with a heading, whose bar spans all steps. Returns `None` if the stack has no steps.
fn stack_heading(stack: &StackResult, bars: &[&Bar<'_>], scale: &Scale) -> Option<String> {
    let start = bars.iter().map(|bar| bar.step.started).min()?;
    let end = bars.iter().copied().map(Bar::end).max()?;
    Some(format!(
        "<tbody>\n<tr class=\"stack\"><th colspan=\"2\" scope=\"rowgroup\"><label><input type=\"checkbox\" class=\"fold\" checked> {} \
         <small>{} · {} · {}</small></label></th><td><div class=\"area\">{}</div></td></tr>\n",
        escaped(stack.summary.stack.as_str()),
        escaped(stack.summary.region.as_str()),
        stack.summary.outcome.in_words_of_run(only_retain(bars.iter().copied())),
        count_resources(bars.iter().copied()),
        bar_html(scale, start, end),
    ))
}

/// Adds the row with the number `row` of a stack. `positions` has the position in the timeline for each row of that stack.
fn add_step_row(out: &mut String, row: usize, positions: &[usize], timeline: &Timeline<'_>, scale: &Scale) {
    let Some(&position) = positions.get(row) else { return };
    let Some(bar) = timeline.bars.get(position) else { return };
    // The path leads from earlier bars to later ones, so its positions are sorted, as `positions` are.
    let is_critical = timeline.critical_path.binary_search(&position).is_ok();

    // The blocker is the step that kept this one from starting earlier.
    let blocker_position = blocking_step(&timeline.bars, &timeline.related_stacks, position);
    let blocker = blocker_position.and_then(|index| timeline.bars.get(index));
    // A blocker in another stack has no row here. One in this stack started earlier, so its row is above.
    let blocker_row = blocker_position.and_then(|index| positions.binary_search(&index).ok());

    // On the critical path, a line links the two steps if they are in the same stack.
    let link = match (blocker, blocker_row) {
        (Some(blocker), Some(row_above)) if is_critical => link(scale, bar, blocker, row - row_above),
        _ => String::new(),
    };

    let type_name = escaped(bar.step.type_name.as_deref().unwrap_or_default());
    let name = escaped(&bar.step.logical_id);
    let left_percent = percent(scale.position(bar.step.started));
    let _ = writeln!(
        out,
        "<tr class=\"step {}{}\" tabindex=\"0\"><th scope=\"row\"><bdi>{name}</bdi></th><td>{type_name}</td><td><div class=\"area\">{link}{}\
             <div class=\"tip\" style=\"left:min({left_percent}%,100% - 280px)\"><strong>{name}</strong><br>{type_name}<br>{}</div></div></td></tr>",
        bar_class(bar),
        if is_critical { " path" } else { "" },
        bar_html(scale, bar.step.started, bar.end()),
        explanation(bar, blocker, scale, is_critical),
    );
}

/// Returns a bar and its duration.
fn bar_html(scale: &Scale, start: i64, end: i64) -> String {
    format!(
        "<b style=\"left:{}%;width:{}%\"></b><span style=\"left:{}%\">{}</span>",
        percent(scale.position(start)),
        percent(scale.share(end - start)),
        percent(scale.position(end)),
        duration(end - start),
    )
}

/// Returns the HTML of a line from the end of `blocker` down to the start of `bar`, which follows it on the critical
/// path.
fn link(scale: &Scale, bar: &Bar<'_>, blocker: &Bar<'_>, rows_apart: usize) -> String {
    let from = blocker.end().min(bar.step.started);
    format!(
        "<i class=\"link\" style=\"left:{}%;width:{}%;height:{}px\"></i>",
        percent(scale.position(from)),
        percent(scale.share(bar.step.started - from)),
        rows_apart * ROW_HEIGHT - LINK_END_ABOVE_MIDDLE,
    )
}

/// Says what a step did, and why it did not start earlier.
fn explanation(bar: &Bar<'_>, blocker: Option<&Bar<'_>>, scale: &Scale, is_critical: bool) -> String {
    let action = match bar.step.operation {
        Work::Create => "Create",
        Work::Adopt => "Adopted from CloudFormation",
        Work::Update => "Update",
        Work::Replace => "Replace",
        Work::Note => "Saved by cdkd, with no change in AWS",
        Work::Delete => "Delete",
        Work::Retain => "Removed from the stack, and kept in AWS",
        Work::Restore => "Restored by the rollback",
        Work::Recover => "Finish a change that an interrupted deploy began",
    };

    let began = duration(bar.step.started - scale.start);
    let mut out = format!(
        "{action}{}. It took {}, and began {began} after the start.",
        if bar.failed { " failed" } else { "" },
        duration(bar.step.milliseconds)
    );

    // `waited_for` is the dependency that the step has recorded. `blocker` may instead be a guess, such as a step of
    // another stack, and is named only on the critical path.
    if let Some(dependency) = &bar.step.waited_for {
        let _ = write!(out, "<br>It waited for {}", escaped(dependency));
        let wait_for_turn = match blocker {
            Some(blocker) if blocker.step.logical_id == *dependency => bar.step.started - blocker.end(),
            _ => 0,
        };
        if wait_for_turn >= NOTABLE_WAIT {
            let _ = write!(out, ", and then {} for its turn", duration(wait_for_turn));
        }
        out.push('.');
    } else if is_critical && let Some(blocker) = blocker {
        let _ = write!(out, "<br>It started after {} had ended.", escaped(&blocker.step.logical_id));
    }
    if is_critical {
        out.push_str("<br>It is on the critical path.");
    }
    out
}

/// Lists the stacks in which nothing was done.
fn idle_stacks(result: &RunResult) -> String {
    // A stack without steps has deleted no resource, so a destroy has retained all of them.
    let retains_all = true;

    let mut names = Vec::new();
    for stack in &result.stacks {
        let has_done_steps = stack.steps.as_ref().is_some_and(|steps| !steps.is_empty());
        if !has_done_steps && stack.failed.is_empty() {
            let outcome = stack.summary.outcome.in_words_of_run(retains_all);
            names.push(format!("{} ({}, {outcome})", stack.summary.stack, stack.summary.region));
        }
    }
    if names.is_empty() {
        return String::new();
    }
    format!("<p>Nothing was done in {}.</p>\n", escaped(&names.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::super::page;
    use super::super::tests::failed_run;
    use super::*;

    #[test]
    fn a_run_that_failed_and_was_rolled_back() {
        let (result, levels) = failed_run();
        let page = page(&result, &levels).unwrap();
        let (head, body) = page.split_once("<body>").unwrap();
        insta::assert_snapshot!(body);
        for bar_class in BAR_CLASSES {
            assert!(head.contains(&format!(".{bar_class} {{ --bar:")), "{bar_class} has no colour");
        }
        assert!(
            head.contains(&format!("{{ height: {ROW_HEIGHT}px;")),
            "links between rows go by their height"
        );
    }

    #[test]
    fn the_page_fetches_nothing_and_has_only_names_types_times_and_operations() {
        let (mut result, levels) = failed_run();
        result.run.name = "<b>{axis}".to_owned();
        let page = page(&result, &levels).unwrap();
        assert!(page.contains("&lt;b&gt;{axis}</b>"), "a name is no markup and no placeholder");
        for other in ["http:", "https:", "src=", "href=", "@import", "url(", "<script", "secret"] {
            assert!(!page.contains(other), "{other}");
        }
    }

    #[test]
    fn times_for_people() {
        let durations = [0, 999, 1000, 9_949, 9_950, 59_499, 59_500, 3_599_000, 3_660_000];
        let expected =
            ["0 ms", "999 ms", "1.0 s", "9.9 s", "10 s", "59 s", "1 min 0 s", "59 min 59 s", "1 h 1 min"];
        assert_eq!(durations.map(duration), expected);
        // Columns: the length of a run, and the first and the last lines of its axis.
        let table = [
            (1, "0 ms", "0 ms"),
            (700, "0 ms", "700 ms"),
            (17_000, "0 s", "15 s"),
            (90_000, "0:00", "1:30"),
            (1_500_000, "0:00", "25:00"),
            (8_000_000, "0:00", "2:00:00"),
            (900_000_000, "0:00", "240:00:00"),
        ];
        for (length, first, last) in table {
            let scale = Scale { start: 5, length };
            let axis = axis(&scale, scale.grid_interval());
            let times: Vec<&str> = axis.split(['<', '>']).skip(2).step_by(4).collect();
            assert!(times.len() <= 8, "{times:?}");
            assert_eq!((times.first(), times.last()), (Some(&first), Some(&last)), "{length}");
        }
    }
}
