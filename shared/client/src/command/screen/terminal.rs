//! All output and questions of `cdkdctl` go through [`Terminal`].
//!
//! Results go to the standard output. Progress and questions go to the standard error, except that `--ci` sends progress to the standard
//! output. Text may come from an app or from AWS, so control characters and the commands of CI runners are escaped before it is printed.
//!
//! The methods whose names begin with `print` write results. These write progress:
//!
//! - `announce` and `warn` always do.
//! - `note` and `row` do unless `--quiet` or `--json` is given, and `detail` does only with `--verbose`.
//! - `status` sets the live display at the bottom of an interactive terminal.

use std::env;
use std::io::{self, IsTerminal as _, Write as _};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use cdkd_client::{Error, Result};
use cdkd_core::text::COMMANDS_OF_RUNNERS;
use cdkd_core::text::{between_words, escape, is_unprintable};
use cdkd_core::timestamp::Timestamp;
use cdkd_core::{Code, NextCommand};
use console::{Term, truncate_str};
use indicatif::{ProgressBar, ProgressStyle};

use crate::config::Config;
use crate::screen::account_flags::AccountFlags;
use crate::screen::show;

/// How often the progress is redrawn while nothing new is known.
const REDRAW_INTERVAL: Duration = Duration::from_millis(100);

/// The initial time between two log lines about hashing or uploading, when there is no live display.
const LOG_INTERVAL: Duration = Duration::from_secs(2);

/// Placeholder characters for colors, each with its SGR code. The code 0 resets the color.
///
/// A text from an app or from AWS may contain escape sequences, and `render` makes all of them harmless. So `paint`
/// cannot insert real escape sequences. It inserts these placeholders, and `render` turns them into colors. Unicode
/// reserves the characters for internal use (The Unicode Standard, section 23.7, "Noncharacters").
const COLOR_PLACEHOLDERS: [(char, u8); 6] = [
    ('\u{fdd0}', 0),
    ('\u{fdd1}', 1),
    ('\u{fdd2}', 31),
    ('\u{fdd3}', 32),
    ('\u{fdd4}', 33),
    ('\u{fdd5}', 90),
];

#[derive(Clone, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent of each other")]
pub struct Terminal {
    /// Whether only results are printed.
    quiet: bool,
    verbose: bool,
    /// Whether somebody can see and answer a question.
    can_ask: bool,
    /// Whether the progress goes to the standard output.
    sends_progress_to_stdout: bool,
    /// Whether the `print` methods write to the standard error. See `for_text_results`.
    sends_results_to_stderr: bool,
    /// The live display: the lines at the bottom that are redrawn. There is none without a terminal that can move its
    /// cursor, with `--ci`, or if only results are printed.
    live_display: Option<ProgressBar>,
    /// The text before each line of the progress. It is empty unless `for_account` has set it.
    prefix: String,
    progress_style: OutputStyle,
    result_style: OutputStyle,
    /// Whether the next run may be followed by another, as a plan is followed by its deploy. See `for_tentative_run`.
    run_is_tentative: bool,
    /// Whether an error has pointed to `cdkdctl explain`. All copies of a terminal share this.
    has_pointed_to_explain: Arc<AtomicBool>,
    account_flags: AccountFlags,
}

/// How text is written to the standard output or the standard error.
#[derive(Clone, Copy, Debug, Default)]
struct OutputStyle {
    has_colors: bool,
    /// The width of the terminal in columns. It is `None` for a file or a pipe, where lines are neither broken nor cut.
    width: Option<usize>,
}

/// A color of a terminal (ECMA-48, "SGR").
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Color {
    Bold = 1,
    Red = 31,
    Green = 32,
    Yellow = 33,
    Gray = 90,
}

impl Color {
    /// Puts the placeholder of this color before a text, and that of the code 0, which resets the color, after it.
    fn paint(self, text: &str) -> String {
        let placeholder_of = |wanted: u8| {
            COLOR_PLACEHOLDERS
                .iter()
                .filter(|(_, code)| *code == wanted)
                .map(|(placeholder, _)| placeholder)
                .collect::<String>()
        };
        format!("{}{text}{}", placeholder_of(self as u8), placeholder_of(0))
    }
}

impl OutputStyle {
    /// Follows <https://no-color.org> and <https://bixense.com/clicolors>.
    fn detect(output: &Term, no_color: bool) -> Self {
        let is_set = |name: &str| env::var_os(name).is_some_and(|value| !value.is_empty() && value != "0");
        let forbids_colors = no_color || is_set("NO_COLOR");
        let supports_colors = output.is_term() && !is_dumb();
        Self {
            has_colors: !forbids_colors && (supports_colors || is_set("CLICOLOR_FORCE")),
            width: output.size_checked().map(|(_, columns)| usize::from(columns)),
        }
    }

    fn paint(self, color: Color, text: &str) -> String {
        if self.has_colors { color.paint(text) } else { text.to_owned() }
    }

    /// Cuts off what is too long for a line.
    fn cut(self, line: &str) -> String {
        truncate_str(&self.render(line), self.width.unwrap_or(usize::MAX), "…").into_owned()
    }

    /// Returns a text as it is printed: with colors for its placeholders, and without commands for a CI runner. Control
    /// characters are escaped as in JSON, so JSON output stays valid and keeps its meaning.
    fn render(self, text: &str) -> String {
        let text = escape_runner_commands(text);
        if !text.contains(is_unprintable) {
            return text;
        }
        text.chars().map(|character| self.render_character(character)).collect()
    }

    /// Turns the placeholder of a color into its escape sequence, and escapes any other unprintable character.
    fn render_character(self, character: char) -> String {
        let color = COLOR_PLACEHOLDERS.into_iter().find(|(placeholder, _)| *placeholder == character);
        match color {
            Some((_, code)) if self.has_colors => format!("\x1b[{code}m"),
            _ if is_unprintable(character) => escape(character),
            _ => character.to_string(),
        }
    }

    /// Makes prose fit a terminal: run ids are shortened, and lines break between words. Prose for a file or a pipe is
    /// returned unchanged.
    fn fit(self, prose: &str) -> String {
        let Some(width) = self.width else { return prose.to_owned() };

        let mut lines = Vec::new();
        for line in show::with_short_runs(prose).lines() {
            let words = line.trim_start_matches(' ');
            let indent = " ".repeat(line.len() - words.len());
            let continuation_indent = format!("{indent}  ");
            lines.push(textwrap::fill(
                words,
                between_words(width).initial_indent(&indent).subsequent_indent(&continuation_indent),
            ));
        }
        lines.join("\n")
    }

    /// Aligns as many columns as fit into a line. The remaining cells of each row are printed below it.
    fn fit_table(self, rows: &[Vec<String>]) -> String {
        let Some(width) = self.width else { return table(rows) };
        let table_of_first_columns = |columns: usize| {
            let leading_cells: Vec<Vec<String>> =
                rows.iter().map(|row| row.iter().take(columns).cloned().collect()).collect();
            table(&leading_cells)
        };
        let fits = |columns: &usize| {
            table_of_first_columns(*columns).lines().all(|line| line.chars().count() <= width)
        };
        let total_columns = rows.iter().map(Vec::len).max().unwrap_or(0);
        let columns = (1..=total_columns).rev().find(fits).unwrap_or(1);

        let mut text = String::new();
        for (aligned_line, row) in table_of_first_columns(columns).lines().zip(rows) {
            text.extend([aligned_line, "\n"]);
            let overflowing_cells: Vec<&str> =
                row.iter().skip(columns).map(String::as_str).filter(|cell| !cell.is_empty()).collect();
            if !overflowing_cells.is_empty() {
                text.extend([self.fit(&format!("    {}", overflowing_cells.join("  "))).as_str(), "\n"]);
            }
        }
        text
    }
}

impl Terminal {
    pub fn new(config: &Config) -> Self {
        let quiet = config.quiet || config.json;
        let can_redraw = io::stderr().is_terminal() && !is_dumb();
        let live_display = (!quiet && !config.ci && can_redraw).then(ProgressBar::new_spinner);
        if let Some(live_display) = &live_display
            && let Ok(style) = ProgressStyle::with_template("{msg}")
        {
            live_display.set_style(style);
        }
        Self {
            quiet,
            live_display,
            prefix: String::new(),
            verbose: config.verbose,
            // With `--ci`, the plan that a question is about goes to the standard output, so that has to be a terminal
            // too.
            can_ask: io::stdin().is_terminal()
                && io::stderr().is_terminal()
                && (!config.ci || io::stdout().is_terminal()),
            sends_progress_to_stdout: config.ci && !quiet,
            sends_results_to_stderr: false,
            progress_style: OutputStyle::detect(&Term::stderr(), config.no_color),
            result_style: OutputStyle::detect(&Term::stdout(), config.no_color),
            run_is_tentative: false,
            has_pointed_to_explain: Arc::default(),
            account_flags: AccountFlags::new(config),
        }
    }

    /// Returns a terminal for one of several concurrent runs. It prefixes each line with the account, and has no live display.
    pub fn for_account(&self, account: &str) -> Self {
        self.clear();
        Self { live_display: None, prefix: format!("{account}  "), ..self.clone() }
    }

    /// Returns a terminal for a run that another run may follow, such as a plan before a question, or a deploy that may
    /// stop to ask. A command should show a single run id. So `follow` prints the id of such a run only if it shows
    /// progress, waits in line, or ends without leading to a question.
    pub fn for_tentative_run(&self) -> Self {
        Self { run_is_tentative: true, ..self.clone() }
    }

    pub const fn is_for_tentative_run(&self) -> bool {
        self.run_is_tentative
    }

    pub fn without_questions(&self) -> Self {
        Self { can_ask: false, ..self.clone() }
    }

    /// Returns a terminal that sends the progress to the standard error even with `--ci`, so that its standard output
    /// has only results.
    pub fn with_progress_on_stderr(&self) -> Self {
        Self { sends_progress_to_stdout: false, ..self.clone() }
    }

    /// Returns a terminal for results that exist only as text. With `--json`, it prints them to the standard error, so
    /// that the standard output has nothing but JSON.
    pub fn for_text_results(&self, config: &Config) -> Self {
        if config.json {
            Self { sends_results_to_stderr: true, result_style: self.progress_style, ..self.clone() }
        } else {
            self.clone()
        }
    }

    /// Returns a terminal that formats the progress with the colors and the width of results. The standard output and
    /// the standard error can differ in both, as when only one is redirected. Use this when code that formats progress
    /// produces text for `print`.
    pub fn with_style_of_results(&self) -> Self {
        Self { progress_style: self.result_style, ..self.clone() }
    }

    /// Creates a terminal without colors, for tests.
    #[cfg(test)]
    pub fn plain() -> Self {
        Self::default()
    }

    pub const fn is_verbose(&self) -> bool {
        self.verbose
    }

    /// Whether [`Terminal::status`] shows anything.
    pub fn has_live_display(&self) -> bool {
        self.live_display.is_some()
    }

    /// Colors a part of the progress. For text that goes to a `print` method, use `paint_result` instead, because one
    /// output can have colors while the other has none.
    pub fn paint(&self, color: Color, text: &str) -> String {
        self.progress_style.paint(color, text)
    }

    /// Colors a part of a result.
    pub fn paint_result(&self, color: Color, text: &str) -> String {
        self.result_style.paint(color, text)
    }

    /// Returns the width in columns that results have to fit, or `None` if the standard output is a file or a pipe.
    pub const fn width(&self) -> Option<usize> {
        self.result_style.width
    }

    /// Breaks a sentence of a result into lines that fit.
    pub fn fit_result(&self, prose: &str) -> String {
        self.result_style.fit(&self.with_account_flags(prose))
    }

    /// Adds the profile, the role and the region of this command to the commands that a text names.
    pub fn with_account_flags(&self, text: &str) -> String {
        self.account_flags.add_to(text)
    }

    /// Prints a sentence about the progress, unless `--quiet` or `--json` is given.
    pub fn note(&self, sentence: &str) {
        if !self.quiet {
            self.announce(sentence);
        }
    }

    /// Prints a sentence to where the progress goes, even with `--quiet` or `--json`.
    pub fn announce(&self, sentence: &str) {
        let sentence = self.with_account_flags(sentence);
        self.write_progress(
            &self.progress_style.render(&self.progress_style.fit(&format!("{}{sentence}", self.prefix))),
        );
    }

    pub fn warn(&self, sentence: &str) {
        self.announce(&format!("{}: {sentence}", self.paint(Color::Yellow, "warning")));
    }

    /// Prints a sentence if `--verbose` asks for it.
    pub fn detail(&self, sentence: &str) {
        if self.verbose {
            self.announce(sentence);
        }
    }

    /// Prints a plan that needs an approval. It goes with the progress, because it is not the result of the command.
    pub fn announce_plan(&self, plan: &str) {
        let plan = &self.with_account_flags(plan);
        self.write_progress(
            &self.progress_style.render(&show::colored_lines(plan, |color, line| self.paint(color, line))),
        );
    }

    /// Writes a rendered line to where the progress goes.
    fn write_progress(&self, rendered: &str) {
        if self.sends_progress_to_stdout {
            writeln!(io::stdout(), "{rendered}").unwrap_or_default();
        } else {
            self.above_live_display(|| print_to_standard_error(rendered));
        }
    }

    /// Returns a callback that shows the progress of hashing, compressing and uploading an assembly. Its arguments are
    /// the name of the activity, the bytes that are done, and the total bytes.
    pub fn assembly_progress_callback(&self) -> impl Fn(&str, u64, u64) + Sync {
        // This has the time at which the progress was last shown, and the pause until the next time. It is in a mutex
        // because the callback has to be `Sync`. Without a live display, each report is a new line in a log, so the
        // pause doubles up to a limit.
        let last_shown_and_pause = Mutex::new((
            Instant::now(),
            if self.has_live_display() { REDRAW_INTERVAL } else { LOG_INTERVAL },
        ));
        move |doing, done, total| {
            let (last_shown, pause) =
                &mut *last_shown_and_pause.lock().unwrap_or_else(PoisonError::into_inner);
            if last_shown.elapsed() < *pause {
                return;
            }
            *last_shown = Instant::now();
            let line = format!(
                "{doing} the cloud assembly: {} of {} MB",
                done / 1_000_000,
                total.div_ceil(1_000_000)
            );
            if self.has_live_display() {
                self.status(&line);
            } else {
                *pause = (*pause * 2).min(LOG_INTERVAL * 8);
                self.note(&line);
            }
        }
    }

    /// Whether there is a person who sees a question and can answer it.
    pub const fn can_ask(&self) -> bool {
        self.can_ask
    }

    /// Prints a row of a table that grows with the progress. What does not fit on the line is cut off.
    pub fn row(&self, row: &str) {
        if !self.quiet {
            let row = self.with_account_flags(row);
            self.write_progress(&self.progress_style.cut(&format!(
                "{}{}",
                self.prefix,
                row.replace('\n', "\\n")
            )));
        }
    }

    /// Shows lines at the bottom until the next ones replace them. What does not fit on a line is cut off.
    pub fn status(&self, lines: &str) {
        if let Some(live_display) = &self.live_display {
            let lines: Vec<_> =
                self.with_account_flags(lines).lines().map(|line| self.progress_style.cut(line)).collect();
            live_display.enable_steady_tick(REDRAW_INTERVAL);
            live_display.set_message(lines.join("\n"));
        }
    }

    /// Removes the lines at the bottom.
    pub fn clear(&self) {
        if let Some(live_display) = &self.live_display {
            live_display.disable_steady_tick();
            live_display.set_message("");
            // This redraws the display at once, which is empty now.
            live_display.suspend(|| ());
        }
    }

    /// Prints a result.
    pub fn print(&self, text: &str) {
        let text = self.result_style.render(text.trim_end_matches('\n'));
        if self.sends_results_to_stderr {
            self.above_live_display(|| print_to_standard_error(&text));
        } else {
            // The error is ignored, because a reader such as `head` may have closed the pipe.
            self.above_live_display(|| writeln!(io::stdout(), "{text}").unwrap_or_default());
        }
    }

    /// Prints a result that is made of sentences.
    pub fn print_prose(&self, prose: &str) {
        self.print(&self.fit_result(prose));
    }

    pub fn print_table(&self, rows: &[Vec<String>]) {
        self.print(&self.result_style.fit_table(rows));
    }

    /// Hides the live display while `print` runs, so that its output appears above the display.
    fn above_live_display(&self, print: impl FnOnce()) {
        match &self.live_display {
            Some(live_display) => live_display.suspend(print),
            None => print(),
        }
    }

    /// Prints an error to the standard error.
    pub fn show_error(&self, error: &Error) {
        self.clear();
        print_to_standard_error(&self.progress_style.render(&self.format_error(error)));
    }

    /// Prints the error of a run as a result of the command.
    pub fn print_error(&self, error: &Error) {
        self.print(&format!("\n{}", self.with_style_of_results().format_error(error)));
    }

    /// Formats an error with its hint and its further failures.
    fn format_error(&self, error: &Error) -> String {
        let mut lines = vec![format!("{}: {}", self.paint(Color::Red, &error.code), error.message)];
        lines.extend(error.diagnosis().map(|line| format!("  | {line}")));
        let code = Code::ALL.iter().find(|code| code.name() == error.code);
        let hint = error.hint.as_deref().or_else(|| code?.default_hint());
        lines.extend(hint.map(|hint| format!("{}: {hint}", self.paint(Color::Yellow, "hint"))));
        // If the rollback after the failure has failed too, its error is in the detail `rollback`.
        if let Some(rollback_error) = error.details.get("rollback") {
            if let Some(why) = rollback_error["message"].as_str() {
                lines.push(format!("The rollback failed too: {why}"));
            }
            if let Some(hint) = rollback_error["hint"].as_str() {
                lines.push(format!("{}: {hint}", self.paint(Color::Yellow, "hint")));
            }
        }
        lines.extend(error.other_failures().map(str::to_owned));

        let has_explain_page = code.is_some();
        let already_mentions_explain = lines.iter().any(|line| line.contains("cdkdctl explain"));
        // A command such as `watch` may print many errors, so only the first gets the pointer to `explain`.
        // `NotConfirmed` never gets it.
        if has_explain_page && !error.is(Code::NotConfirmed) {
            let has_pointed_before = self.has_pointed_to_explain.swap(true, Ordering::Relaxed);
            if !has_pointed_before && !already_mentions_explain {
                lines.push(
                    self.paint(Color::Gray, &format!("{} says more", NextCommand::explain(&error.code))),
                );
            }
        }

        lines
            .iter()
            .map(|line| self.progress_style.fit(&self.with_account_flags(line)))
            .collect::<Vec<_>>()
            .join("\n")
    }

    /// Asks a question, and returns the response.
    pub fn ask(&self, question: &str) -> Result<String> {
        let failed = |error: io::Error| {
            Error::with_code(Code::FileUnusable, format!("could not ask a question on the terminal: {error}"))
        };
        self.clear();
        let question = self.progress_style.render(self.progress_style.fit(question).trim_end());
        write!(io::stderr(), "{question} ").map_err(failed)?;
        io::stderr().flush().map_err(failed)?;
        let mut response = String::new();
        io::stdin().read_line(&mut response).map_err(failed)?;
        Ok(response.trim().to_owned())
    }

    /// Asks a yes-or-no question, and returns whether the answer is yes. It asks whenever the standard input is a
    /// terminal, even if `can_ask` is false because the output is redirected.
    ///
    /// # Errors
    /// Fails with `NotConfirmed` if the standard input is no terminal.
    pub fn confirm(&self, question: &str) -> Result<bool> {
        if !io::stdin().is_terminal() {
            let error = Error::with_code(
                Code::NotConfirmed,
                "this command needs a confirmation, but there is no terminal to prompt on",
            );
            return Err(error.hint("add `--yes`"));
        }
        let is_confirmed = is_yes(&self.ask(&format!("{question} [y/N] "))?);
        if !is_confirmed {
            self.note("Cancelled.");
        }
        Ok(is_confirmed)
    }
}

pub fn is_yes(response: &str) -> bool {
    ["y", "yes"].contains(&response.to_lowercase().as_str())
}

/// Whether the terminal knows neither colors nor how to move its cursor.
fn is_dumb() -> bool {
    env::var_os("TERM").is_some_and(|name| name == "dumb")
}

/// Unlike `eprintln!`, this does not panic after a reader such as `head` has closed the pipe.
fn print_to_standard_error(line: &str) {
    writeln!(io::stderr(), "{line}").unwrap_or_default();
}

/// Escapes what the runner of a pipeline would take for a command. GitHub Actions obeys a line that begins with `::`,
/// such as `::error::`. Markers such as `##vso[` of Azure Pipelines work anywhere in a line.
fn escape_runner_commands(text: &str) -> String {
    let escape_leading_colons = |line: &str| {
        let is_command = line.trim_start().starts_with("::");
        if is_command { line.replacen(':', &escape(':'), 1) } else { line.to_owned() }
    };
    let mut text: String = text.split_inclusive('\n').map(escape_leading_colons).collect();
    for marker in COMMANDS_OF_RUNNERS {
        text = text.replace(marker, &marker.replace('[', &escape('[')));
    }
    text
}

/// Aligns the cells of a table. The last one of a row may have any length.
pub fn table(rows: &[Vec<String>]) -> String {
    let width_of_column =
        |column: usize| rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count()).max();
    let line = |row: &Vec<String>| {
        let last = row.len().saturating_sub(1);
        let cells = row.iter().enumerate().map(|(column, cell)| {
            let cell = cell.replace('\n', "\\n");
            let width = if column == last { 0 } else { width_of_column(column).unwrap_or(0) };
            format!("{cell:width$}")
        });
        format!("{}\n", cells.collect::<Vec<_>>().join("  ").trim_end())
    };
    rows.iter().map(line).collect()
}

/// Formats a time in ISO 8601.
pub fn date(time: Timestamp) -> String {
    use aws_sdk_s3::primitives::{DateTime, DateTimeFormat};
    DateTime::from_secs(time.as_secs()).fmt(DateTimeFormat::DateTime).unwrap_or_default()
}

/// Formats a time span in at most two units.
pub fn format_duration(duration: Duration) -> String {
    match duration.as_secs() {
        seconds @ ..60 => format!("{seconds} s"),
        seconds @ ..3600 => format!("{} min {} s", seconds / 60, seconds % 60),
        seconds @ ..172_800 => format!("{} h {} min", seconds / 3600, seconds / 60 % 60),
        seconds => format!("{} days", seconds / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_aligned_and_times_are_short() {
        let row = |cells: [&str; 3]| cells.map(str::to_owned).to_vec();
        let rows = [row(["Net", "eu-west-1", "deployed"]), row(["WebApp", "us-east-1", ""])];
        assert_eq!(table(&rows), "Net     eu-west-1  deployed\nWebApp  us-east-1\n");
        let table = [(0, "0 s"), (59, "59 s"), (192, "3 min 12 s"), (7500, "2 h 5 min"), (200_000, "2 days")];
        for (seconds, expected) in table {
            assert_eq!(format_duration(Duration::from_secs(seconds)), expected);
        }
    }

    #[test]
    fn a_table_that_is_too_wide_goes_on_below_each_row() {
        let row = |cells: [&str; 4]| cells.map(str::to_owned).to_vec();
        let rows =
            [row(["a1", "Web", "deploy, current", "update Queue, update Topic"]), row(["b22", "Db", "", ""])];

        let terminal = OutputStyle { has_colors: false, width: Some(24) };
        assert_eq!(
            terminal.fit_table(&rows),
            "a1   Web\n    deploy, current\n      update Queue,\n      update Topic\nb22  Db\n"
        );
        assert_eq!(OutputStyle { width: Some(80), ..terminal }.fit_table(&rows), table(&rows));
        assert_eq!(OutputStyle::default().fit_table(&rows), table(&rows));
    }

    #[test]
    fn only_the_first_error_points_to_explain() {
        let terminal = Terminal::plain();
        let error = Error::with_code(Code::StackLocked, "the stack is locked");
        let shown =
            [terminal.format_error(&error), terminal.with_style_of_results().format_error(&error)].concat();
        assert_eq!(shown.matches("cdkdctl explain").count(), 1, "{shown}");
    }

    #[test]
    fn sentences_break_between_words_on_terminals_only() {
        let sentence = "hint: read \u{1b}[31mthe-page-of\u{1b}[0m it";
        let terminal = OutputStyle { has_colors: true, width: Some(13) };
        assert_eq!(terminal.fit(sentence), "hint: read\n  \u{1b}[31mthe-page-of\u{1b}[0m\n  it");
        assert_eq!(OutputStyle::default().fit(sentence), sentence);
    }

    #[test]
    fn no_text_is_a_command_for_the_runner_of_a_pipeline() {
        let text = "AWS::S3::Bucket\n  ::error::no\na ##[error]b";
        assert_eq!(
            OutputStyle::default().render(text),
            "AWS::S3::Bucket\n  \\u003a:error::no\na ##\\u005berror]b"
        );
    }

    #[test]
    fn only_the_colors_of_the_command_reach_the_terminal() {
        let style = OutputStyle { has_colors: true, width: None };
        let text = style.paint(Color::Red, "a\x1b]0;b\x07\rc\u{9b}\u{202e}\n");
        assert_eq!(style.render(&text), "\x1b[31ma\\u001b]0;b\\u0007\\u000dc\\u009b\\u202e\n\x1b[0m");
    }
}
