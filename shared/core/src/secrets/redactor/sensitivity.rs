//! Judges how serious the match of a plaintext is, because some fields of a secret are ordinary settings, such as a region.
//! Start at [`Sensitivity`] and [`SearchedValue::new`].

use std::collections::BTreeSet;
use std::ops::Range;

use super::SearchedValue;
use super::fields::{CONNECTION_KEYS, is_field_without_credential_key, json_key_of, may_be_returned_id};
use crate::secrets::attribute_store::{is_in_attribute_store, is_kept_on_suspicion};
use crate::secrets::chance::{
    MAX_PLAIN_WORD_LENGTH, is_address, is_plain_word_or_number, names_credential, names_resource,
};
use crate::secrets::dynamic_reference::HEAD;
use crate::secrets::field_kind::FieldKind;
use crate::secrets::forms::Forms;
use crate::value::Secret;

/// How serious it is if a value occurs somewhere in plain text, from least to most.
///
/// `Redactor::text` and `Redactor::value` replace a match whatever its sensitivity is. A scrub judges its findings by
/// it, and `for_resource` uses it to choose among the secrets that were never sent to a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Sensitivity {
    /// A setting in a field that the app does not refer to, such as `region` if the app uses only `password`. Only a
    /// scrub searches for such *other* fields.
    OtherSetting,
    /// A setting that the app refers to. cdkd never writes it in plain text, so a leak can only come from another tool.
    Setting,
    /// A random-looking field that the app does not refer to. It may be a credential or a public id.
    OtherRandomField,
    /// A password or a token, or a value that nothing shows to be less serious.
    Credential,
}

impl SearchedValue {
    pub(super) fn new(secret: Secret, plain: &str, number: usize) -> Self {
        let json_key = json_key_of(&secret);
        let is_kept = is_in_attribute_store(&secret);
        let is_connection_field = !is_kept && json_key.is_some_and(|key| CONNECTION_KEYS.contains(&key));

        let is_setting = match json_key {
            // An attribute that is kept only as a precaution counts as a setting.
            Some(_) if is_kept => is_kept_on_suspicion(&secret),
            Some(key) => FieldKind::classify(key, plain) == FieldKind::Setting,
            // A whole secret or an SSM parameter has no key to judge by. It is a setting only if its value is an
            // address, such as a host name or an ARN.
            None => is_address(plain),
        };
        let sensitivity = if is_setting { Sensitivity::Setting } else { Sensitivity::Credential };
        Self { secret, forms: Forms::new(plain), number, is_connection_field, sensitivity }
    }

    /// Whether a match of this value can raise the sensitivity of a longer match that contains it, as when a password occurs inside
    /// of a URL. `outer` is the sensitivity of the longer match.
    pub(super) fn matters_inside_of(&self, outer: Sensitivity) -> bool {
        match outer {
            // For example, the app uses only the field `password`, and the unused field `dsn` contains that password. A
            // match of `dsn` then leaks the password. But if the password is a plain word such as `admin`, the other
            // field may contain it by chance.
            Sensitivity::OtherSetting | Sensitivity::OtherRandomField => {
                self.sensitivity == Sensitivity::Credential && !is_plain_word_or_number(self.forms.plain())
            }
            // For example, the field `clientId` occurs inside of the setting `loginUrl`. The id counts as a part of
            // that setting, whereas a field with a key such as `password` would not. Kept secrets and whole secrets
            // have no key to judge by, so they always matter. For an outer `Credential`, the result changes nothing.
            Sensitivity::Setting | Sensitivity::Credential => {
                is_in_attribute_store(&self.secret) || json_key_of(&self.secret).is_none_or(names_credential)
            }
        }
    }

    /// Whether the value is so clearly a credential that it is masked even in a resource to which it was never sent.
    /// That requires the sensitivity `Credential`, and none of these exceptions:
    ///
    /// - A plain word or number, such as `postgres`.
    /// - A field that the app shows in its outputs, unless its key names a credential.
    /// - A field that looks like an id which a handler has returned, such as a UUID in `tenantId`.
    pub(super) fn is_clear_credential(&self, shown_in_outputs: &BTreeSet<String>) -> bool {
        let plain = self.forms.plain();
        if self.sensitivity != Sensitivity::Credential || is_plain_word_or_number(plain) {
            return false;
        }

        let is_shown_setting =
            shown_in_outputs.contains(plain) && is_field_without_credential_key(&self.secret, plain);
        !is_shown_setting && !may_be_returned_id(&self.secret, plain)
    }

    /// Returns the sensitivity of one match. A match of only the beginning of the value is less serious, because two
    /// webhook URLs, for example, begin alike and differ only in their tokens. The exception is a match before an
    /// ellipsis, which shows that AWS has cut the value off.
    pub(super) fn sensitivity_at(&self, text: &str, range: &Range<usize>) -> Sensitivity {
        let plain = self.forms.plain().trim_end();
        let part = text.get(range.clone()).unwrap_or_default();
        let has_ellipsis =
            text.get(range.end..).is_some_and(|after| after.starts_with("...") || after.starts_with('…'));
        let only_begins_alike = part.len() < plain.len() && plain.starts_with(part) && !has_ellipsis;

        match self.sensitivity {
            Sensitivity::Credential if only_begins_alike => Sensitivity::Setting,
            Sensitivity::OtherRandomField if only_begins_alike => Sensitivity::OtherSetting,
            sensitivity => sensitivity,
        }
    }
}

/// Returns the sensitivity of a field for a scrub. `is_referred_to` says whether a dynamic reference of the app names
/// the field.
///
/// Unlike in `SearchedValue::new`, a field that the app refers to counts as a credential even if it reads like a
/// setting, as a passphrase of several words does. There are two exceptions, which count as settings: a setting that
/// may occur by chance, such as `eu-west-1`, and a resource name under a key such as `bucketName`, even if the name
/// looks random.
pub(super) fn sensitivity_of_field(key: &str, plain: &str, is_referred_to: bool) -> Sensitivity {
    match (FieldKind::classify(key, plain), is_referred_to) {
        (FieldKind::Setting, false) => Sensitivity::OtherSetting,
        (FieldKind::Setting, true) if plain.split([',', '|']).all(may_occur_by_chance) => {
            Sensitivity::Setting
        }
        (FieldKind::Setting | FieldKind::Random, true) if names_resource(key) => Sensitivity::Setting,
        (FieldKind::Random, false) => Sensitivity::OtherRandomField,
        _ => Sensitivity::Credential,
    }
}

/// Whether a setting is a short name such as a region or a stage, a path, an address with or without `user@`, or a
/// dynamic reference. Such texts stand all over an app, even if the app reads them from a secret in one place.
fn may_occur_by_chance(setting: &str) -> bool {
    let is_short_name = setting.len() <= MAX_PLAIN_WORD_LENGTH && !setting.contains(' ');
    let is_reference_or_path = setting.contains(HEAD) || setting.starts_with('/');
    let after_user = setting.rsplit('@').next().unwrap_or(setting);
    is_short_name || is_reference_or_path || is_address(after_user)
}
