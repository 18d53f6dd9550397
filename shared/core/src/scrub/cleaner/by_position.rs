//! Finds the secrets in a text by matching it against the template's text at the same path. Start at
//! [`Cleaner::split_like_template`].
//!
//! For example, the template has `db:{{resolve:ssm-secure:pw}}` and the record has `db:hunter2`, so `hunter2` is replaced with
//! that reference. If the secret can no longer be read, the position alone decides.

use super::{Cleaner, Field};
use crate::value::{Piece, Secret, Text};

impl Cleaner<'_> {
    /// Splits a text into the parts from which the template has built it. A secret matches its reference or one of its
    /// plaintexts, and an unknown piece matches anything. Returns `None` if the text does not match.
    pub(super) fn split_like_template<'t>(&self, text: &'t str, pieces: &[Piece]) -> Option<Vec<Part<'t>>> {
        let Some((piece, later_pieces)) = pieces.split_first() else {
            // The template has ended, so the text has to end here too.
            return if text.is_empty() { Some(Vec::new()) } else { None };
        };

        for first_part in self.candidates(text, piece) {
            let rest = text.get(first_part.stored_text().len()..)?;
            if let Some(mut parts) = self.split_like_template(rest, later_pieces) {
                parts.insert(0, first_part);
                return Some(parts);
            }
        }
        None
    }

    /// Returns the prefixes of `text` that one piece of the template may stand for. Exact matches come first. If the piece can have any
    /// length, all prefixes follow, from the shortest to the longest.
    fn candidates<'t>(&self, text: &'t str, piece: &Piece) -> impl Iterator<Item = Part<'t>> {
        // An unknown value may have any length, and so may a secret whose value is lost.
        let has_any_length = match piece {
            Piece::Plain(_) => false,
            Piece::Secret(secret) => self.unreadable_secrets.contains(secret),
            Piece::Unknown(_) => true,
        };

        // `take_while` lets either all prefixes through, or none.
        let of_any_length = prefixes(text).take_while(move |_| has_any_length).map(move |part| match piece {
            Piece::Secret(secret) => Part::Secret { secret: secret.clone(), part, plaintext_index: None },
            _ => Part::Text(part),
        });
        self.exact_matches(text, piece).into_iter().chain(of_any_length)
    }

    /// Returns the prefixes of `text` that equal a piece of the template. A secret equals its reference and each of its plaintexts.
    fn exact_matches<'t>(&self, text: &'t str, piece: &Piece) -> Vec<Part<'t>> {
        let mut parts = Vec::new();
        match piece {
            Piece::Plain(plain) => parts.extend(prefix_equal_to(text, plain).map(Part::Text)),
            Piece::Secret(secret) => {
                if let Some(part) = prefix_equal_to(text, &secret.token) {
                    parts.push(Part::Secret { secret: secret.clone(), part, plaintext_index: None });
                }
                for (part, index) in self.redactor.plaintexts_at_start(text, secret) {
                    parts.push(Part::Secret { secret: secret.clone(), part, plaintext_index: Some(index) });
                }
            }
            Piece::Unknown(_) => {}
        }
        parts
    }

    /// Puts a text together again, with the reference of each secret in the place of its part. Unlike in
    /// `replace_by_value`, no obstacle applies to these secrets. The parts between them are searched by value.
    pub(super) fn replace_by_position(&mut self, parts: Vec<Part<'_>>, field: Field<'_>) -> Text {
        let mut out = Text::default();
        for part in parts {
            match part {
                Part::Text(text) => self.replace_by_value(text, field, &mut out),
                Part::Secret { secret, part, plaintext_index } => {
                    let is_already_reference = part == secret.token;
                    if !is_already_reference {
                        // The template has this secret in the same place, so the match is no chance.
                        let no_obstacle = None;
                        self.add_finding(&secret, plaintext_index.into_iter().collect(), no_obstacle);
                    }
                    out.push(Piece::Secret(secret));
                }
            }
        }
        out
    }
}

/// The part of a stored text that corresponds to one piece of the template's text.
pub(super) enum Part<'t> {
    Text(&'t str),
    /// The template has `secret` where the stored text has `part`. If `part` is a known plaintext, `plaintext_index` is
    /// its index, as in [`Finding::plaintext_indexes`](super::Finding::plaintext_indexes).
    Secret {
        secret: Secret,
        part: &'t str,
        plaintext_index: Option<usize>,
    },
}

impl<'t> Part<'t> {
    const fn stored_text(&self) -> &'t str {
        match *self {
            Self::Text(part) | Self::Secret { part, .. } => part,
        }
    }
}

/// Returns the prefixes of a text, from its first character to the whole text.
fn prefixes(text: &str) -> impl Iterator<Item = &str> {
    let ends = text.char_indices().map(|(index, _)| index).skip(1).chain([text.len()]);
    ends.filter_map(move |end| text.get(..end))
}

fn prefix_equal_to<'t>(text: &'t str, expected: &str) -> Option<&'t str> {
    text.get(..expected.len()).filter(|prefix| *prefix == expected)
}
