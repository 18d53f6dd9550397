//! Decides whether a live value may go into a template, or is withheld because it may be a secret. Start at
//! `LiveModel::may_go_into_template`.

use serde_json::{Map, Value};

use super::{ForeignTexts, LiveModel};
use crate::json::{items_or_single, strings};
use crate::resource_types::removed_by_import;
use crate::schema::PropertyPath;
use crate::secrets::dynamic_reference::HEAD;
use crate::stack_plan::live::shown::{HIDDEN, is_harmless, shown};
use crate::value::MASK;

impl LiveModel<'_> {
    /// Whether a live value can take the place of a recorded one.
    pub(super) fn may_go_into_template(
        &self,
        path: &[String],
        recorded: Option<&Value>,
        live: &Value,
    ) -> bool {
        // If the record has a dynamic reference or a mask, the live value may be the secret in plain text. And if the
        // live value has a mask or a dynamic reference, a template would not reproduce it.
        if recorded.is_some_and(has_hidden_text) || has_hidden_text(live) {
            return false;
        }

        // AWS does not return write-only values, so the template would lose them.
        let property_path = PropertyPath::new(path);
        if self.has_recorded_write_only_value(&property_path) {
            return false;
        }

        // The import would remove this property otherwise, so it is written whatever its texts are.
        if removed_by_import(self.state.type_name()).contains(&property_path.top()) {
            return true;
        }

        // The recorded value has no secret here (see above), so `shown` need not be told of any.
        let is_recorded_secret = |_: &[String]| false;
        let visible = shown(self.schema, &mut path.to_vec(), live, &is_recorded_secret);
        self.has_no_secret(path, live, &visible)
    }

    /// Whether the record has a write-only value at, above or below a path.
    fn has_recorded_write_only_value(&self, path: &PropertyPath) -> bool {
        let recorded = self.state.properties();
        self.schema
            .write_only
            .iter()
            .any(|write_only| write_only.touches(path) && write_only.first(recorded).is_some())
    }

    /// Whether a live value is free of possible secrets. `visible` is the same value as drift detection would show it.
    fn has_no_secret(&self, path: &[String], value: &Value, visible: &Value) -> bool {
        let path_below = |segment: &str| [path, &[segment.to_owned()]].concat();
        match value {
            Value::Object(members) => members.iter().all(|(name, member)| {
                is_public_member(members, name)
                    || self.has_no_secret(&path_below(name), member, &visible[name])
            }),
            Value::Array(items) => items
                .iter()
                .zip(items_or_single(visible))
                .all(|(item, visible)| self.has_no_secret(&path_below("*"), item, visible)),
            Value::String(text) => self.is_safe_text(path, text, visible),
            _ => true,
        }
    }

    /// Does the check of [`Self::has_no_secret`] for a single text.
    fn is_safe_text(&self, path: &[String], text: &str, visible: &Value) -> bool {
        if self.own_texts.contains(text) {
            return true;
        }
        if *visible == HIDDEN {
            return false;
        }
        if self.foreign_texts == ForeignTexts::OnlySettings && !is_setting(text) {
            return false;
        }

        // `is_harmless` accepts ARNs, IP addresses and ids of AWS.
        is_harmless(text) || self.has_known_meaning(path)
    }

    /// Whether the schema says what a text is for. In a document without a schema, such as the arguments of a job, it may be anything.
    fn has_known_meaning(&self, path: &[String]) -> bool {
        // `*` stands for an item of a list. So the texts at `Layers.*` belong directly to the top-level property.
        let last_name_position = path.iter().rposition(|segment| segment != "*").unwrap_or_default();
        let is_top_level = last_name_position == 0;
        if is_top_level || self.is_tags(&path[0]) {
            return true;
        }

        // `has_free_names` returns `None` unless the schema describes the object. Its answer does not matter here.
        let containing_object = &path[..last_name_position];
        self.schema.shapes.has_free_names(containing_object).is_some()
    }
}

/// Whether a value has a dynamic reference or a mask in the place of a secret.
pub(crate) fn has_hidden_text(value: &Value) -> bool {
    strings(value).any(|text| text.contains(HEAD) || text.contains(MASK))
}

/// Whether the member `name` of an object never has a secret. That holds for each member of a policy statement except
/// its `Condition`, and for some condition keys.
fn is_public_member(object: &Map<String, Value>, name: &str) -> bool {
    // In a statement, only the `Condition` may have a secret, such as an external id.
    let is_policy_statement = object.contains_key("Effect");
    if is_policy_statement && name != "Condition" {
        return true;
    }
    is_public_condition_key(name)
}

/// Whether a condition of a policy is known to compare something that is no secret, such as an account or a service.
fn is_public_condition_key(name: &str) -> bool {
    const PUBLIC_CONDITION_KEYS: [&str; 8] = [
        "aws:PrincipalAccount",
        "aws:PrincipalOrgID",
        "aws:ResourceAccount",
        "aws:SecureTransport",
        "aws:SourceAccount",
        "aws:SourceOwner",
        "kms:CallerAccount",
        "kms:ViaService",
    ];
    PUBLIC_CONDITION_KEYS.iter().any(|key| key.eq_ignore_ascii_case(name))
}

/// Whether a text looks like `ENABLED`, `db.t4g.small`, a schedule, or an identifier of AWS.
fn is_setting(text: &str) -> bool {
    let is_word = text.chars().all(|letter| letter.is_ascii_alphabetic() || letter == '_');
    let is_like_instance_class =
        text.contains('.') && text.chars().all(|letter| matches!(letter, 'a'..='z' | '0'..='9' | '.' | '-'));
    let is_schedule = text.starts_with("rate(") || text.starts_with("cron(");
    is_word || is_like_instance_class || is_schedule || is_harmless(text)
}
