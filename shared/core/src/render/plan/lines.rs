//! Collects the lines of a plan, and fits them into a terminal.

use crate::text::{between_words, clipped, one_line};

/// The column at which the preview of a value is cut off when the output has no width, as in a pipe.
const LONGEST_SAMPLE: usize = 160;

pub(super) struct Lines {
    pub text: String,
    width: Option<usize>,
}

pub(super) fn columns(text: &str) -> usize {
    text.chars().count()
}

impl Lines {
    pub fn new(width: Option<usize>) -> Self {
        Self { text: String::new(), width }
    }

    pub fn fits(&self, indent: usize, text: &str) -> bool {
        self.width.is_none_or(|width| indent + columns(text) <= width)
    }

    /// Adds a text and breaks it between words. All lines but the first are indented by two more columns.
    pub fn add(&mut self, indent: usize, text: &str) {
        self.add_hanging(&" ".repeat(indent), indent + 2, text);
    }

    /// Adds all of a text after `start`, with further lines at `indent`. A long word stays whole, so that a name can be copied.
    pub(crate) fn add_hanging(&mut self, start: &str, indent: usize, text: &str) {
        let text = one_line(text);
        if let Some(width) = self.width {
            let indent = " ".repeat(indent);
            let options = between_words(width).initial_indent(start).subsequent_indent(&indent);
            self.text.push_str(&textwrap::fill(&text, options));
        } else {
            self.text.extend([start, &text]);
        }
        self.text.push('\n');
    }

    /// Adds as much of a text as fits into one line.
    pub(crate) fn add_clipped(&mut self, indent: usize, text: &str) {
        let line = format!("{:indent$}{}", "", one_line(text));
        self.text.extend([&clipped(&line, self.width.unwrap_or(LONGEST_SAMPLE)), "\n"]);
    }
}
