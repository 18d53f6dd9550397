//! Keeps the earlier values that are masked in all plans of a run, and masks them even inside of other texts. Start at
//! [`Plaintexts`].

use std::collections::BTreeSet;
use std::fmt;

use serde_json::Value;

use super::{each_scalar, is_boolean};
use crate::stack_plan::view::secrets::pieces::{Pieces, has_secret};
use crate::value::MASK;

/// The shortest text that is masked in the whole run. A shorter text, such as `1` or `dev`, is masked only in the
/// resource in which it has become a secret. Elsewhere it is most likely something else.
const MIN_PLAINTEXT_LENGTH: usize = 4;
/// The shortest text that is also masked inside of other texts. A shorter text has to match a whole value.
const MIN_SUBSTRING_LENGTH: usize = 6;

/// Earlier plain-text values that are masked wherever they occur in the plans of a run.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Plaintexts(BTreeSet<String>);

impl fmt::Debug for Plaintexts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} plaintexts", self.0.len())
    }
}

impl Plaintexts {
    /// Adds a text, unless it is too short, a boolean, or has a secret itself.
    pub(super) fn add(&mut self, text: &str) {
        let is_too_short = text.chars().count() < MIN_PLAINTEXT_LENGTH;
        if is_too_short || is_boolean(text) || has_secret(text) {
            return;
        }
        self.0.insert(text.to_owned());
        // In a text that is JSON, quotes and line breaks are escaped.
        let quoted = Value::from(text).to_string();
        if let Some(escaped) = quoted.get(1..quoted.len() - 1) {
            self.0.insert(escaped.to_owned());
        }
    }

    pub(in crate::stack_plan::view::secrets) fn extend(&mut self, others: &Self) {
        self.0.extend(others.0.iter().cloned());
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Masks the plaintexts in all texts and numbers of a value.
    pub(crate) fn mask(&self, value: &mut Value) {
        each_scalar(value, &mut |scalar| match scalar {
            Value::String(text) => self.mask_text(text),
            Value::Number(number) if self.0.contains(number.as_str()) => *scalar = MASK.into(),
            _ => {}
        });
    }

    /// Masks the plaintexts in a text, except inside of dynamic references. For example, the earlier password may be
    /// the word `password`, which also occurs in `{{resolve:ssm-secure:/db/password}}`.
    pub(in crate::stack_plan::view::secrets) fn mask_text(&self, text: &mut String) {
        if self.0.contains(text) {
            MASK.clone_into(text);
            return;
        }
        let occurs_in_text = |plaintext: &&String| {
            plaintext.chars().count() >= MIN_SUBSTRING_LENGTH && text.contains(plaintext.as_str())
        };
        let mut contained_plaintexts: Vec<&String> = self.0.iter().filter(occurs_in_text).collect();
        // The longest plaintext is masked first. If `hunter22` were masked before `hunter22-prod`, `-prod` would stay
        // visible.
        contained_plaintexts.sort_by_key(|plaintext| std::cmp::Reverse(plaintext.len()));
        for plaintext in contained_plaintexts {
            *text = Pieces::split(text).with_literals(|literal| literal.replace(plaintext.as_str(), MASK));
        }
    }
}
