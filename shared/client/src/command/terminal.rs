//! The terminal of the command. Progress and questions go to the standard error, and results to the standard output.

use std::borrow::Cow;
use std::env;
use std::io::{self, IsTerminal as _, Write as _};
use std::time::Duration;

use cdkd_client::{Error, Result};
use cdkd_core::Code;
use console::{Term, truncate_str};
use indicatif::{ProgressBar, ProgressStyle};
use textwrap::{WordSeparator, WordSplitter};

/// How often the progress is redrawn while nothing new is known.
const TICK: Duration = Duration::from_millis(100);

pub struct Terminal {
    /// Whether only results are printed.
    quiet: bool,
    /// The lines at the bottom that change. Without a terminal, or if only results are printed, there are none.
    live: Option<ProgressBar>,
    progress: OutputStyle,
    results: OutputStyle,
}

/// How text is written to the standard output or the standard error.
#[derive(Clone, Copy, Debug, Default)]
struct OutputStyle {
    has_colors: bool,
    /// The length of a line. A file has lines of any length.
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
    fn paint(self, text: &str) -> String {
        format!("\x1b[{}m{text}\x1b[0m", self as u8)
    }
}

impl OutputStyle {
    /// Follows <https://no-color.org> and <https://bixense.com/clicolors>.
    fn of(output: &Term) -> Self {
        let is_set = |name: &str| env::var_os(name).is_some_and(|value| !value.is_empty() && value != "0");
        Self {
            has_colors: !is_set("NO_COLOR") && (output.is_term() || is_set("CLICOLOR_FORCE")),
            width: output.size_checked().map(|(_, columns)| usize::from(columns)),
        }
    }

    fn paint(self, color: Color, text: &str) -> String {
        if self.has_colors { color.paint(text) } else { text.to_owned() }
    }

    /// Cuts off what is too long for a line.
    fn cut(self, line: &str) -> Cow<'_, str> {
        truncate_str(line, self.width.unwrap_or(usize::MAX), "…")
    }

    /// Breaks the lines of prose between words.
    fn fit(self, prose: &str) -> String {
        let Some(width) = self.width else { return prose.to_owned() };
        let options = textwrap::Options::new(width)
            .subsequent_indent("  ")
            .break_words(false)
            .word_separator(WordSeparator::AsciiSpace)
            .word_splitter(WordSplitter::NoHyphenation);
        prose.lines().map(|line| textwrap::fill(line, &options)).collect::<Vec<_>>().join("\n")
    }
}

impl Terminal {
    pub fn new(quiet: bool) -> Self {
        let live = (!quiet && io::stderr().is_terminal()).then(ProgressBar::new_spinner);
        if let Some(live) = &live
            && let Ok(style) = ProgressStyle::with_template("{msg}")
        {
            live.set_style(style);
        }
        Self {
            quiet,
            live,
            progress: OutputStyle::of(&Term::stderr()),
            results: OutputStyle::of(&Term::stdout()),
        }
    }

    /// Creates a terminal without colors, for tests.
    #[cfg(test)]
    pub fn plain() -> Self {
        Self { quiet: false, live: None, progress: OutputStyle::default(), results: OutputStyle::default() }
    }

    /// Whether [`Terminal::status`] shows anything.
    pub fn is_interactive(&self) -> bool {
        self.live.is_some()
    }

    /// Colors a part of the progress.
    pub fn paint(&self, color: Color, text: &str) -> String {
        self.progress.paint(color, text)
    }

    /// Colors a part of a result.
    pub fn paint_result(&self, color: Color, text: &str) -> String {
        self.results.paint(color, text)
    }

    /// Breaks a sentence of a result into lines that fit.
    pub fn fit_result(&self, prose: &str) -> String {
        self.results.fit(prose)
    }

    /// Prints a sentence about the progress.
    pub fn note(&self, sentence: &str) {
        if !self.quiet {
            self.announce(sentence);
        }
    }

    /// Prints a sentence to the standard error, even if no progress is shown.
    pub fn announce(&self, sentence: &str) {
        self.above(|| eprintln!("{}", self.progress.fit(sentence)));
    }

    /// Prints a row of a table that grows with the progress. What does not fit on the line is cut off.
    pub fn row(&self, row: &str) {
        if !self.quiet {
            self.above(|| eprintln!("{}", self.progress.cut(row)));
        }
    }

    /// Shows lines at the bottom until the next ones replace them. What does not fit on a line is cut off.
    pub fn status(&self, lines: &str) {
        if let Some(live) = &self.live {
            let lines: Vec<_> = lines.lines().map(|line| self.progress.cut(line)).collect();
            live.enable_steady_tick(TICK);
            live.set_message(lines.join("\n"));
        }
    }

    /// Removes the lines at the bottom.
    pub fn clear(&self) {
        if let Some(live) = &self.live {
            live.disable_steady_tick();
            live.set_message("");
            live.suspend(|| ());
        }
    }

    /// Prints a result.
    pub fn print(&self, text: &str) {
        let text = text.trim_end_matches('\n');
        // A reader such as `head` may have closed the output, and then nobody misses the rest.
        self.above(|| writeln!(io::stdout(), "{text}").unwrap_or_default());
    }

    fn above(&self, print: impl FnOnce()) {
        match &self.live {
            Some(live) => live.suspend(print),
            None => print(),
        }
    }

    pub fn error(&self, error: &Error) -> String {
        let mut lines = vec![format!("{}: {}", self.paint(Color::Red, &error.code), error.message)];
        lines
            .extend(error.hint.as_ref().map(|hint| format!("{}: {hint}", self.paint(Color::Yellow, "hint"))));
        if Code::ALL.iter().any(|code| code.name() == error.code) {
            lines.push(self.paint(Color::Gray, &format!("`cdkdctl explain {}` says more", error.code)));
        }
        lines.iter().map(|line| self.progress.fit(line)).collect::<Vec<_>>().join("\n")
    }

    /// Asks a question, and returns the answer.
    pub fn ask(&self, question: &str) -> Result<String> {
        let failed = |error: io::Error| {
            Error::from(cdkd_core::Error::new(Code::FileUnusable, format!("the terminal: {error}")))
        };
        self.clear();
        eprint!("{question}");
        io::stderr().flush().map_err(failed)?;
        let mut answer = String::new();
        io::stdin().read_line(&mut answer).map_err(failed)?;
        Ok(answer.trim().to_owned())
    }

    /// Asks whether to go on.
    ///
    /// # Errors
    /// Fails with `NotConfirmed` if there is no terminal.
    pub fn confirm(&self, question: &str) -> Result<bool> {
        if !io::stdin().is_terminal() {
            let error = cdkd_core::Error::new(Code::NotConfirmed, "there is no terminal to ask on");
            return Err(error.hint("add `--yes`").into());
        }
        let answer = self.ask(&format!("{question} [y/N] "))?.to_lowercase();
        Ok(["y", "yes"].contains(&answer.as_str()))
    }
}

/// Aligns the cells of a table. The last one of a row may have any length.
pub fn table(rows: &[Vec<String>]) -> String {
    let width =
        |column: usize| rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count()).max();
    let line = |row: &Vec<String>| {
        let last = row.len().saturating_sub(1);
        let cells = row.iter().enumerate().map(|(column, cell)| {
            let width = if column == last { 0 } else { width(column).unwrap_or(0) };
            format!("{cell:width$}")
        });
        format!("{}\n", cells.collect::<Vec<_>>().join("  ").trim_end())
    };
    rows.iter().map(line).collect()
}

/// Tells a time span in at most two units.
pub fn span(seconds: i64) -> String {
    match seconds.max(0) {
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
        let table =
            [(-1, "0 s"), (59, "59 s"), (192, "3 min 12 s"), (7500, "2 h 5 min"), (200_000, "2 days")];
        for (seconds, expected) in table {
            assert_eq!(span(seconds), expected);
        }
    }

    #[test]
    fn sentences_break_between_words_on_terminals_only() {
        let sentence = "hint: read \u{1b}[31mthe-page-of\u{1b}[0m it";
        let terminal = OutputStyle { has_colors: true, width: Some(13) };
        assert_eq!(terminal.fit(sentence), "hint: read\n  \u{1b}[31mthe-page-of\u{1b}[0m\n  it");
        assert_eq!(OutputStyle::default().fit(sentence), sentence);
    }
}
