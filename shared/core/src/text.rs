//! Writes reports for people, in lines that fit a terminal.

use std::fmt::Write as _;

const WIDTH: usize = 80;

/// Returns a number with what it counts, in the plural if it has to be.
pub fn several(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// Adds a text in lines of 80 characters. A word that is longer has a line of its own.
pub(crate) fn wrap(out: &mut String, indent: usize, text: &str) {
    let mut line = String::new();
    for word in text.split(' ') {
        let length = indent + line.chars().count() + 1 + word.chars().count();
        if !line.is_empty() && length > WIDTH {
            // Writing to a string cannot fail.
            let _ = writeln!(out, "{:indent$}{line}", "");
            line.clear();
        }
        if !line.is_empty() {
            line.push(' ');
        }
        line.push_str(word);
    }
    let _ = writeln!(out, "{}", format!("{:indent$}{line}", "").trim_end());
}

/// Formats milliseconds since 1970 for people, such as `2026-11-30 20:25:52 UTC`.
pub fn format_time(millis: i64) -> String {
    match time::OffsetDateTime::from_unix_timestamp(millis.div_euclid(1000)) {
        Ok(at) => format!("{} {:02}:{:02}:{:02} UTC", at.date(), at.hour(), at.minute(), at.second()),
        Err(_) => format!("{millis} ms after 1970"),
    }
}
