//! Formats texts for people and terminals: plurals, wrapped lines, escapes, times, durations and quoting for shells.

use std::borrow::Cow;
use std::time::Duration;

use crate::timestamp::Timestamp;

/// The width of a terminal in columns.
pub(crate) const WIDTH: usize = 80;

/// Returns a number and a noun, such as `1 stack` or `3 stacks`.
pub fn several(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// Joins the first `most` of `parts` and says how many more there are. An error has to fit into the history
/// of an execution.
pub fn abridged(parts: &[String], most: usize, separator: &str) -> String {
    let mut shown: Vec<String> = parts.iter().take(most).cloned().collect();
    if parts.len() > most {
        shown.push(format!("and {} more", parts.len() - most));
    }
    shown.join(separator)
}

/// Whether a character could make a terminal do something, or show a text in another order.
pub fn is_unprintable(letter: char) -> bool {
    match letter {
        '\n' | '\t' => false,
        // Characters that set the direction of text, separators of lines and paragraphs, and the noncharacters of Unicode.
        '\u{61c}'
        | '\u{200e}'
        | '\u{200f}'
        | '\u{2028}'..='\u{202e}'
        | '\u{2066}'..='\u{2069}'
        | '\u{fdd0}'..='\u{fdef}' => true,
        _ => letter.is_control(),
    }
}

/// Writes a character as JSON escapes it, so that JSON keeps its meaning.
pub fn escape(letter: char) -> String {
    format!("\\u{:04x}", u32::from(letter))
}

/// Returns a text that a user has supplied as one line, with escapes for all control characters.
pub fn one_line(text: &str) -> Cow<'_, str> {
    if !text.contains(needs_escape) {
        return Cow::Borrowed(text);
    }

    let mut line = String::new();
    for letter in text.chars() {
        match letter {
            '\n' => line.push_str("\\n"),
            _ if needs_escape(letter) => line.push_str(&escape(letter)),
            _ => line.push(letter),
        }
    }
    Cow::Owned(line)
}

/// Whether `one_line` escapes a character. Unlike `is_unprintable`, this is also true for a line break and a tab.
fn needs_escape(letter: char) -> bool {
    is_unprintable(letter) || letter.is_control()
}

/// Returns options that break lines only at spaces, and never within a command, which could not be copied then.
pub fn between_words(width: usize) -> textwrap::Options<'static> {
    textwrap::Options::new(width)
        .break_words(false)
        .word_separator(textwrap::WordSeparator::Custom(words_and_commands))
        .word_splitter(textwrap::WordSplitter::NoHyphenation)
}

/// Splits a line at its spaces, and takes each command between backticks as one word.
fn words_and_commands(line: &str) -> Box<dyn Iterator<Item = textwrap::core::Word<'_>> + '_> {
    let mut words = Vec::new();
    // `line[start..end]` is the word that is being collected. It grows for as long as it ends within a command.
    let mut start = 0;
    let mut end = 0;

    for word in textwrap::WordSeparator::AsciiSpace.find_words(line) {
        end += word.word.len() + word.whitespace.len();
        if end == line.len() || !ends_within_command(&line[start..end]) {
            words.push(textwrap::core::Word::from(&line[start..end]));
            start = end;
        }
    }
    Box::new(words.into_iter())
}

/// Whether a text has opened a command with a backtick, and has not closed it. A command begins with `cdkdctl`, with
/// `aws`, or with an assignment to `AWS_REGION`.
fn ends_within_command(text: &str) -> bool {
    let Some((_, after_backtick)) = text.split_once('`') else { return false };
    let Some((program, _)) = after_backtick.split_once(' ') else { return false };

    let is_command = ["cdkdctl", "aws"].contains(&program) || program.starts_with("AWS_REGION=");
    is_command && !after_backtick.contains('`')
}

/// Appends a text to `out` in indented lines of 80 characters. A word that is longer has a line of its own. Line
/// breaks and other control characters in the text are written as escapes.
pub(crate) fn wrap(out: &mut String, indent: usize, text: &str) {
    let indent = " ".repeat(indent);
    let options = between_words(WIDTH).initial_indent(&indent).subsequent_indent(&indent);
    out.extend([textwrap::fill(&one_line(text), options).trim_end(), "\n"]);
}

/// Formats a time for people, such as `2026-11-30 20:25:52 UTC`.
pub fn format_time(time: Timestamp) -> String {
    match time::OffsetDateTime::from_unix_timestamp(time.as_secs()) {
        Ok(at) => format!("{} {:02}:{:02}:{:02} UTC", at.date(), at.hour(), at.minute(), at.second()),
        Err(_) => format!("{} ms after 1970", time.as_millis()),
    }
}

/// Reads a time in the form of RFC 3339, such as `2026-11-30T20:25:52.000Z`. Parts of a second are dropped.
pub(crate) fn parse_time(text: &str) -> Option<Timestamp> {
    let time = time::OffsetDateTime::parse(text, &time::format_description::well_known::Rfc3339).ok()?;
    Some(Timestamp::from_secs(time.unix_timestamp()))
}

/// Reads a duration such as `3 days`, `1w`, `1h30m` or `86400s`. Parts of a millisecond are dropped, because documents cannot
/// store them.
pub fn parse_duration(text: &str) -> Option<Duration> {
    /// A longer duration is refused, so that the date at the end of a duration can always be written.
    const LONGEST: Duration = Duration::from_hours(200 * 366 * 24);

    let millis = humantime::parse_duration(text).ok()?.as_millis();
    let duration = Duration::from_millis(u64::try_from(millis).ok()?);
    (duration <= LONGEST).then_some(duration)
}

/// Returns a text with at most this many letters. If something is missing, it ends with `…`.
pub(crate) fn clipped(text: &str, max_letters: usize) -> String {
    if text.chars().nth(max_letters).is_none() {
        return text.to_owned();
    }
    text.chars().take(max_letters.saturating_sub(1)).chain(['…']).collect()
}

/// The markers of logging commands in GitHub Actions and Azure Pipelines. The runner of a job carries out such a
/// command wherever its marker stands in a line that the job prints.
pub const COMMANDS_OF_RUNNERS: [&str; 2] = ["##[", "##vso["];

/// Quotes a text for any POSIX shell. The result has only printable characters.
pub fn quoted(text: &str) -> String {
    if is_plain_shell_word(text) {
        return text.to_owned();
    }
    let between_quotes = break_up_runner_commands(escape_for_single_quotes(text));
    format!("'{between_quotes}'")
}

/// Whether every shell takes a text literally, also without quotes.
fn is_plain_shell_word(text: &str) -> bool {
    // Zsh takes `=name` for the path of a program.
    let names_program = text.starts_with('=') || text.contains(":=");
    if text.is_empty() || names_program {
        return false;
    }
    text.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_./:=,@%+".contains(letter))
}

/// Escapes single quotes and unprintable characters. Each escape closes the surrounding quotes, and opens them again.
fn escape_for_single_quotes(text: &str) -> String {
    let mut escaped = String::new();
    for letter in text.chars() {
        if letter == '\'' {
            escaped.push_str(r"'\''");
        } else if is_unprintable(letter) {
            // This uses `printf`, because some shells, such as dash, do not know `$'…'`.
            let octal_bytes: Vec<String> =
                letter.to_string().bytes().map(|byte| format!(r"\{byte:03o}")).collect();
            escaped.extend([r#"'"$(printf '"#, &octal_bytes.concat(), r#"')"'"#]);
        } else {
            escaped.push(letter);
        }
    }
    escaped
}

/// Inserts `''` wherever the runner of a CI pipeline would read a command in its log. For a shell, the value stays the same.
fn break_up_runner_commands(mut between_quotes: String) -> String {
    for marker in COMMANDS_OF_RUNNERS {
        between_quotes = between_quotes.replace(marker, &marker.replace('[', "''["));
    }

    let mut harmless = String::new();
    for line in between_quotes.split_inclusive('\n') {
        // GitHub also takes a line that begins with `::` for a command.
        if line.trim_start().starts_with("::") {
            harmless.push_str("''");
        }
        harmless.push_str(line);
    }
    harmless
}

/// Joins the first ten names with commas, and says how many more there are.
pub(crate) fn listed(names: &[impl AsRef<str>]) -> String {
    let (shown, left_out) = names.split_at(names.len().min(10));
    let shown: Vec<&str> = shown.iter().map(AsRef::as_ref).collect();

    if left_out.is_empty() {
        shown.join(", ")
    } else {
        format!("{} and {} more", shown.join(", "), left_out.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_stays_on_one_line() {
        let text =
            "so run `cdkdctl destroy Api --region eu-west-1`, or keep `Api` and `a b c d e f g h i j k`";
        let lines = textwrap::wrap(text, between_words(20));

        assert_eq!(lines[..2], ["so run", "`cdkdctl destroy Api --region eu-west-1`,"]);
        assert!(lines[2..].iter().all(|line| line.len() <= 20), "{lines:?}");
        assert_eq!(lines.join(" "), text);
    }
}
