//! Builds a string from parts, and recognizes dynamic references that extend over several parts.
//!
//! CDK writes a secret as
//! `{"Fn::Join": ["", ["{{resolve:secretsmanager:", {"Ref": "Secret"}, ":SecretString:pw::}}"]]}`. This is a
//! dynamic reference because the template itself contains its beginning and its end. A value of a resource or
//! a parameter may be in the middle of one, but cannot begin or end one (requirement S15).
//!
//! The middle may also be another dynamic reference, as in `{{resolve:secretsmanager:{{resolve:ssm:/db/name}}}}`. It
//! counts as a value, so the outer reference is recognized once the SSM parameter has been looked up.

use std::ops::Range;

use super::Lookups;
use crate::secrets::dynamic_reference::{self, DynamicReference, HEAD, TAIL};
use crate::value::{Piece, Reason, Text};

/// Builds a string and remembers which parts of it are written in the template.
pub(super) struct TextBuilder<'l> {
    /// Has the values of dynamic references to `ssm`.
    lookups: &'l Lookups,
    /// The beginning of the string, which has already been searched for dynamic references.
    finished: Text,
    /// The rest of the string, which has not been searched yet. It is the plain text since the last secret or unknown
    /// piece.
    plain: String,
    /// The ranges of `plain` that are written in the template, in order.
    from_template: Vec<Range<usize>>,
}

impl<'l> TextBuilder<'l> {
    pub(crate) fn new(lookups: &'l Lookups) -> Self {
        Self { lookups, finished: Text::default(), plain: String::new(), from_template: Vec::new() }
    }

    /// Appends text that is written in the template.
    pub(crate) fn push_template_text(&mut self, text: &str) {
        // Each closing brace may end a dynamic reference that is inside another.
        for part in text.split_inclusive('}') {
            let start = self.plain.len();
            self.plain.push_str(part);
            match self.from_template.last_mut() {
                Some(last) if last.end == start => last.end = self.plain.len(),
                _ => self.from_template.push(start..self.plain.len()),
            }

            self.replace_inner_reference();
        }
    }

    /// Replaces the dynamic reference that has just ended by its value, if it is inside another one.
    fn replace_inner_reference(&mut self) {
        let Some(inner) = dynamic_reference::at_end(&self.plain) else { return };
        let start = inner.range.start;
        if !is_written_by_template(&inner, &self.from_template) || !self.is_inside_reference(start) {
            return;
        }

        let mut value = Text::default();
        value.push(inner.piece());
        let value = value.replace_ssm_references(&|token| self.lookups.ssm_reference(token));

        self.truncate(start);
        self.push_value(&value);
    }

    /// Removes the text from the position `end` on.
    fn truncate(&mut self, end: usize) {
        self.plain.truncate(end);
        self.from_template.retain(|range| range.start < end);
        if let Some(last) = self.from_template.last_mut() {
            last.end = last.end.min(end);
        }
    }

    /// Appends a value from anywhere else, such as an attribute of a resource.
    pub(crate) fn push_value(&mut self, text: &Text) {
        for piece in text.pieces() {
            match piece {
                Piece::Plain(plain) => self.plain.push_str(plain),
                other => {
                    let is_secret_in_reference =
                        matches!(other, Piece::Secret(_)) && self.is_inside_reference(self.plain.len());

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

    /// Whether the template has begun a dynamic reference that has not ended at a position of `plain`.
    fn is_inside_reference(&self, position: usize) -> bool {
        let start = self.plain.get(..position).and_then(dynamic_reference::start_of_unfinished);
        start.is_some_and(|start| is_within_any(&(start..start + HEAD.len()), &self.from_template))
    }

    /// Returns the string. Dynamic references to `ssm` are replaced by their values, as far as these were looked up.
    pub fn finish(mut self) -> Text {
        self.flush();
        self.finished.replace_ssm_references(&|token| self.lookups.ssm_reference(token))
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
            // `None` leaves the match as plain text, so it is never resolved.
            is_written_by_template(token, &from_template).then(|| token.piece())
        });
        self.finished.append(pieces);
    }
}

/// Whether the template has both begun and ended a dynamic reference.
fn is_written_by_template(token: &DynamicReference<'_>, from_template: &[Range<usize>]) -> bool {
    let Range { start, end } = token.range;
    is_within_any(&(start..start + HEAD.len()), from_template)
        && is_within_any(&(end - TAIL.len()..end), from_template)
}

/// Whether one of the ranges contains the whole `part`.
fn is_within_any(part: &Range<usize>, ranges: &[Range<usize>]) -> bool {
    ranges.iter().any(|range| range.start <= part.start && part.end <= range.end)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::template::{Lookup, LookupResult};
    use proptest::prelude::*;

    /// Builds a string from parts. `true` marks those that are written in the template.
    fn written(parts: &[(bool, &str)]) -> Text {
        let text = |text: &str| LookupResult::Text(text.to_owned());
        let parameters = [
            ("/name", text("db")),
            ("/pointer", text("/name")),
            ("/braces", text("db}}")),
            ("/secure", LookupResult::Secret),
        ];
        let lookups = Lookups::default();
        lookups.extend(
            parameters.map(|(name, value)| (Lookup::Token(format!("{HEAD}ssm:{name}{TAIL}")), value)),
        );

        let mut builder = TextBuilder::new(&lookups);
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
            let lookups = Lookups::default();
            let mut builder = TextBuilder::new(&lookups);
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

    #[test]
    fn a_dynamic_reference_inside_another_is_replaced_first() {
        let table = [
            ("{{resolve:secretsmanager:{{resolve:ssm:/name}}}}", "{{resolve:secretsmanager:db}}", 1),
            (
                "ä={{resolve:secretsmanager:{{resolve:ssm:/name}}/x:SecretString:{{resolve:ssm:/name}}::}}!",
                "ä={{resolve:secretsmanager:db/x:SecretString:db::}}!",
                1,
            ),
            ("{{resolve:ssm:{{resolve:ssm:/pointer}}}}", "db", 0),
            (
                "{{resolve:ssm-secure:{{resolve:ssm:{{resolve:ssm:/pointer}}}}}}",
                "{{resolve:ssm-secure:db}}",
                1,
            ),
            ("{{resolve:ssm-secure:a}}{{resolve:ssm:/name}}", "{{resolve:ssm-secure:a}}db", 1),
            // The value of an SSM parameter cannot end a dynamic reference (requirement S15).
            ("{{resolve:secretsmanager:{{resolve:ssm:/braces}}", "{{resolve:secretsmanager:db}}", 0),
        ];
        for (template_text, stored, secrets) in table {
            let text = written(&[(true, template_text)]);
            assert_eq!(text.stored().as_deref(), Some(stored), "{template_text}");
            assert_eq!(text.secrets().count(), secrets, "{template_text}");
        }
    }

    #[test]
    fn a_dynamic_reference_stays_unknown_until_the_one_inside_is_plain_text() {
        let reason = |inner: &str| {
            written(&[(true, "{{resolve:secretsmanager:"), (true, inner), (true, "}}")]).unknown().cloned()
        };

        let unread = "{{resolve:ssm:/unread}}";
        assert_eq!(reason(unread), Some(Reason::Parameter { token: unread.to_owned() }));
        for secret in ["{{resolve:ssm:/secure}}", "{{resolve:ssm-secure:a}}", "{{resolve:secretsmanager:a}}"]
        {
            assert_eq!(reason(secret), Some(Reason::secret_in_reference()), "{secret}");
        }
    }

    proptest! {
        /// A string of the template means the same wherever an `Fn::Join` cuts it.
        #[test]
        fn any_cut_gives_the_same_text(
            text in "(\\{\\{resolve:(ssm|secretsmanager):|/name|/pointer|/secure|\\}\\}|\\}|\\{|ä){0,12}",
            cut in any::<proptest::sample::Index>(),
        ) {
            let boundaries: Vec<usize> = (0..=text.len()).filter(|at| text.is_char_boundary(*at)).collect();
            let (first, second) = text.split_at(*cut.get(&boundaries));

            prop_assert_eq!(written(&[(true, first), (true, second)]), written(&[(true, &text)]));
        }
    }
}
