//! Builds a string from parts, and recognizes dynamic references that extend over several parts.
//!
//! CDK writes a secret as
//! `{"Fn::Join": ["", ["{{resolve:secretsmanager:", {"Ref": "Secret"}, ":SecretString:pw::}}"]]}`. This is a
//! dynamic reference because the template itself contains its beginning and its end. A value of a resource or
//! a parameter may be in the middle of one, but cannot begin or end one (requirement S15).

use std::ops::Range;

use crate::secrets::dynamic_reference::{self, HEAD, TAIL};
use crate::value::{Piece, Reason, Text};

/// Builds a string and remembers which parts of it are written in the template.
#[derive(Default)]
pub(super) struct TextBuilder {
    /// The beginning of the string, which has already been searched for dynamic references.
    finished: Text,
    /// The rest of the string, which has not been searched yet. It is the plain text since the last secret or unknown
    /// piece.
    plain: String,
    /// The ranges of `plain` that are written in the template, in order.
    from_template: Vec<Range<usize>>,
}

impl TextBuilder {
    /// Appends text that is written in the template.
    pub(crate) fn push_template_text(&mut self, text: &str) {
        let start = self.plain.len();
        self.plain.push_str(text);
        match self.from_template.last_mut() {
            Some(last) if last.end == start => last.end = self.plain.len(),
            _ => self.from_template.push(start..self.plain.len()),
        }
    }

    /// Appends a value from anywhere else, such as an attribute of a resource.
    pub(crate) fn push_value(&mut self, text: &Text) {
        for piece in text.pieces() {
            match piece {
                Piece::Plain(plain) => self.plain.push_str(plain),
                other => {
                    let is_secret_in_reference =
                        matches!(other, Piece::Secret(_)) && self.is_inside_reference();

                    // A dynamic reference cannot extend over a secret or an unknown piece, so the text before it can
                    // be searched now.
                    self.flush();
                    self.finished.push(other.clone());

                    // AWS would get the text of the outer reference instead of its value. This is no error yet, because
                    // a custom resource may return the name as plain text before the value is needed.
                    if is_secret_in_reference {
                        self.finished.push(Piece::Unknown(Reason::secret_in_reference()));
                    }
                }
            }
        }
    }

    /// Whether the template has begun a dynamic reference that has not ended yet.
    fn is_inside_reference(&self) -> bool {
        let Some(start) = self.plain.rfind(HEAD) else { return false };
        let begun = self.plain.get(start..).unwrap_or_default();

        is_within_any(&(start..start + HEAD.len()), &self.from_template)
            && dynamic_reference::service_of_first_head(begun).is_some()
            && !begun.contains('}')
    }

    pub fn finish(mut self) -> Text {
        self.flush();
        self.finished
    }

    /// Moves the collected plain text to `finished` and splits it at its dynamic references.
    fn flush(&mut self) {
        let plain = std::mem::take(&mut self.plain);
        let from_template = std::mem::take(&mut self.from_template);
        // Most strings have no dynamic reference. They are moved without a copy. `HEAD` begins with `{`, so the search
        // for that byte is only a shortcut.
        if !plain.as_bytes().contains(&b'{') || !plain.contains(HEAD) {
            self.finished.push(Piece::Plain(plain));
            return;
        }
        let pieces = dynamic_reference::pieces_with(&plain, |token| {
            let Range { start, end } = token.range;
            let is_begun_by_template = is_within_any(&(start..start + HEAD.len()), &from_template);
            let is_ended_by_template = is_within_any(&(end - TAIL.len()..end), &from_template);

            // `None` leaves the match as plain text, so it is never resolved.
            (is_begun_by_template && is_ended_by_template).then(|| token.piece())
        });
        self.finished.append(pieces);
    }
}

/// Whether one of the ranges contains the whole `part`.
fn is_within_any(part: &Range<usize>, ranges: &[Range<usize>]) -> bool {
    ranges.iter().any(|range| range.start <= part.start && part.end <= range.end)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(parts: &[(bool, &str)]) -> Text {
        let mut builder = TextBuilder::default();
        for (from_template, text) in parts {
            if *from_template {
                builder.push_template_text(text);
            } else {
                builder.push_value(&Text::plain(*text));
            }
        }
        builder.finish()
    }

    #[test]
    fn s15_only_text_of_the_template_begins_and_ends_a_dynamic_reference() {
        let own = true;
        let foreign = false;
        let table: &[(&[(bool, &str)], usize)] = &[
            (&[(own, "{{resolve:secretsmanager:a}}")], 1),
            (&[(own, "{{resolve:secretsmanager:"), (foreign, "arn"), (own, ":SecretString:pw}}")], 1),
            (&[(own, "{{resolve:"), (own, "secretsmanager:a"), (own, "}}")], 1),
            (&[(own, "{{resolve:"), (foreign, "secretsmanager"), (own, ":a}}")], 1),
            (&[(foreign, "{{resolve:secretsmanager:a}}")], 0),
            (&[(foreign, "{{resolve:secretsmanager:"), (own, "a}}")], 0),
            (&[(own, "{{resolve:secretsmanager:"), (foreign, "a}}")], 0),
            (&[(own, "{{resolve:secretsmanager:"), (foreign, "{{resolve:ssm-secure:b}}"), (own, "c}}")], 0),
        ];
        for (parts, secrets) in table {
            let text = written(parts);
            assert_eq!(text.secrets().count(), *secrets, "{parts:?}");
            let whole: String = parts.iter().map(|(_, text)| *text).collect();
            assert_eq!(text.stored().unwrap(), whole);
        }
    }

    #[test]
    fn a_secret_inside_a_dynamic_reference_is_noticed() {
        let is_noticed = |from_template: &str, value: &str| {
            let mut builder = TextBuilder::default();
            builder.push_template_text(from_template);
            builder.push_value(&Text::plain(value));
            builder.push_value(&dynamic_reference::stored_pieces("{{resolve:secretsmanager:name}}"));
            builder.finish().unknown() == Some(&Reason::secret_in_reference())
        };

        assert!(is_noticed("{{resolve:secretsmanager:", ""));
        assert!(is_noticed("a {{resolve:ssm:", "/app/"));
        assert!(!is_noticed("{{resolve:secretsmanager:user}}:", ""));
        assert!(!is_noticed("{{resolve:other:", ""));
        assert!(!is_noticed("", "{{resolve:secretsmanager:"));
    }
}
