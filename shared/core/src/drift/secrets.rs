//! Hides the secrets of a stack in the values that a drift check or a plan has read from AWS, before these are shown or
//! stored.
//!
//! Each resource is searched for all secrets of the stack, because a resource may repeat the properties of another. For
//! example, a topic lists the endpoints of its subscriptions.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::json::edit_strings;
use crate::secrets::chance::{KnownTexts, is_arn, is_plain_word_or_number};
use crate::secrets::redactor::Redactor;
use crate::stack_plan::live::compare::Differences;
use crate::stack_plan::live::resource::Resource;
use crate::stack_plan::live::shown::HIDDEN;
use crate::state::Record;
use crate::value::Secret;

/// Returns the secrets to which the recorded properties refer.
pub fn secrets_of(record: &Record) -> BTreeSet<Secret> {
    let mut secrets = BTreeSet::new();
    for (_, state) in record.resource_states() {
        secrets.extend(state.parsed_properties().secrets().into_iter().cloned());
    }
    secrets
}

/// Hides what may be a secret in those live properties of a resource that the record marks as changed by hand.
///
/// For example, an imported queue still has a value that an earlier deploy took from a secret. The app no longer refers
/// to that secret, so no search for the secrets of the stack would find the value.
pub fn hide_marked_properties(record: &Record, resource: &Resource, model: &mut Value) {
    if resource.accepted.is_empty() {
        return;
    }

    let unknown_plaintexts = None;
    let secrets = StackSecrets::new(record, unknown_plaintexts);
    for name in &resource.accepted {
        if let Some(value) = model.get_mut(name) {
            secrets.hide(value);
        }
    }
}

/// Recognizes and hides the texts that may contain a secret of one stack.
pub struct StackSecrets {
    /// Finds the plaintexts of the secrets. It is `None` in a plan, which may not read secrets, and in a drift check
    /// that could not read one of them. Any text may then contain a secret, unless the text is an ARN, is a plain word
    /// or number, or occurs in the record.
    redactor: Option<Redactor>,
    /// The texts of the state record. A record has no plaintexts of secrets, so these texts may be shown.
    on_record: KnownTexts,
}

impl StackSecrets {
    /// Creates the filter. `redactor` has to know all secrets of the stack, or else be `None`.
    pub fn new(record: &Record, redactor: Option<Redactor>) -> Self {
        let mut on_record = KnownTexts::default();
        // A stack without secrets has nothing to hide, and needs no list of harmless texts.
        let has_no_secrets = redactor.as_ref().is_some_and(Redactor::is_empty);
        if !has_no_secrets {
            on_record.add_all(&record.content());
        }
        Self { redactor, on_record }
    }

    /// Whether a text may contain a secret. A text that is only an ARN is always shown, even if it contains a known
    /// plaintext.
    fn may_contain_secret(&self, text: &str) -> bool {
        if is_arn(text) {
            return false;
        }
        let Some(redactor) = &self.redactor else {
            // The plaintexts are unknown, so only harmless texts are shown, such as `postgres` or `5432`.
            return !is_plain_word_or_number(text) && !self.on_record.contains(text);
        };

        // For example, a secret's value is `prod`, and a queue in the record is named `prod-orders`. The record shows
        // that text anyway, so it is no reason to hide anything.
        let mut plaintexts = redactor.find(text).into_iter().filter_map(|found| text.get(found.range));
        plaintexts.any(|plaintext| !self.on_record.contains(plaintext))
    }

    /// Replaces each string that may contain a secret with `HIDDEN`. The whole string is replaced, and not only the
    /// secret in it, so that later comparisons with the baseline leave the string out.
    pub fn hide(&self, value: &mut Value) {
        edit_strings(value, &mut |text| {
            if self.may_contain_secret(text) {
                HIDDEN.clone_into(text);
            }
        });
    }

    /// Hides the possible secrets in the values and the paths of differences.
    pub fn hide_in_differences(&self, differences: &mut Differences) {
        // `deployed` has the differences that count as drift, and `others` has the rest.
        for difference in differences.deployed.iter_mut().chain(&mut differences.others) {
            for value in difference.before.iter_mut().chain(&mut difference.now) {
                self.hide(value);
            }
            self.hide_key_in_path(&mut difference.property);
        }
    }

    /// Hides the key of the first list item in a path, if that key may be a secret. The rest of the path is dropped
    /// with it: of `Tags[team].Value`, only `Tags` stays visible.
    fn hide_key_in_path(&self, path: &mut String) {
        let Some((list, rest)) = path.split_once('[') else { return };
        let key = rest.split(']').next().unwrap_or(rest);
        if self.may_contain_secret(key) {
            *path = format!("{list}[{HIDDEN}]");
        }
    }
}
