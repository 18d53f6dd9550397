//! Removes the values of secrets (*plaintexts*) from what AWS returns, before any of it is stored, reported or logged.
//!
//! cdkd itself writes only dynamic references, but AWS repeats what it was sent in attributes, properties and error messages. If
//! the template has a secret at the same path, the plaintext is replaced by that dynamic reference. Any other plaintext is masked
//! (requirements S1, S7), in whatever form AWS repeats it (requirement S22).
//!
//! For example, the template sets `Password` to `{{resolve:secretsmanager:db}}`, whose plaintext is `x7Kq2m`. If AWS
//! returns `x7Kq2m` as `Password`, [`Redactor::value`] puts the dynamic reference back. If AWS returns it inside of
//! another property, that method masks it. In an error message, [`Redactor::text`] replaces it by the dynamic
//! reference. Both methods search with `Redactor::find`, and `forms.rs` knows the spellings of a plaintext.
//!
//! The values in a JSON secret are its *fields*, and each is searched for by itself. Some fields are ordinary settings,
//! such as a region, so `Sensitivity` says how serious a match is.
//!
//! The key of a field, such as `password` or `region`, helps to judge its value. The exception is a *kept* secret
//! (`is_in_attribute_store`), an attribute of a resource that cdkd itself has written to Secrets Manager. Its key is
//! made up by cdkd, such as `3-part-2c`, so the rules for the user's keys do not apply.

use std::collections::BTreeSet;
use std::ops::Range;

use serde_json::{Map, Value};
use zeroize::Zeroizing;

use super::attribute_store::{is_in_attribute_store, is_kept_on_suspicion};
use super::chance::{
    KnownTexts, MAX_PLAIN_WORD_LENGTH, is_address, is_arn, is_credential_by_key, is_inside_word,
    is_plain_word_or_number, may_be_id, names_credential, names_resource,
};
use super::dynamic_reference::{HEAD, TAIL, find_all};
use super::field_kind::FieldKind;
use super::forms::{Forms, Haystack};
use super::reference::{Reference, parse};
use crate::value::{MASK, Node, Piece, Secret};

/// The keys in a secret of a database that say where it is and who connects to it. AWS shows their values as
/// attributes of the database, and words such as `postgres` stand in many places by chance. So they are recognized only in
/// the place where the template has them. Source: AWS Secrets Manager User Guide, "JSON structure of AWS Secrets Manager
/// secrets".
const CONNECTION_KEYS: [&str; 8] = [
    "dbClusterIdentifier",
    "dbInstanceIdentifier",
    "dbname",
    "engine",
    "host",
    "masterarn",
    "port",
    "username",
];

/// A secret with its plaintext.
#[derive(Clone, Copy)]
pub struct KnownSecret<'a> {
    pub plain: &'a str,
    pub secret: &'a Secret,
}

/// Knows the plaintexts of an invocation and removes them. It cannot be printed or copied.
///
/// One secret may have several plaintexts, if old values of it are known.
///
/// | constructor | searches | looks for | skips harmless matches |
/// |---|---|---|---|
/// | `new` | messages | all known secrets | no |
/// | `for_resource` | what AWS returns for a resource | the secrets that can have reached it | yes |
/// | `for_scrub` | stored documents | all known secrets, and fields that the app does not use | no |
#[derive(Default)]
pub struct Redactor {
    searched_values: Vec<SearchedValue>,
    /// The texts that are never masked in the properties of a resource. A redactor for messages has `None`, and masks every
    /// match.
    visible: Option<KnownTexts>,
}

/// Which secrets can have reached a resource, and so may be masked in what is stored of it (requirement S24).
#[derive(Default)]
pub struct SecretFlow {
    /// The secrets that were sent to the resource.
    pub given: Vec<Secret>,
    /// Whether the resource may have read further secrets itself, as the handler of a custom resource can.
    pub reads_secrets: bool,
    /// The texts that are stored in plain text anyway, such as the account, the region and identifiers. A match that is
    /// one of them is never masked.
    pub visible: KnownTexts,
    /// The values that the app shows in its outputs already. They matter only with `reads_secrets`. For example, a
    /// handler returns a client id that is also a field of a secret which was never sent to the handler. The id is not
    /// masked if an output shows it, and if the key of the field names no credential.
    pub shown_in_outputs: BTreeSet<String>,
}

/// A plaintext to search for: a whole secret, or one field of a JSON secret.
struct SearchedValue {
    secret: Secret,
    /// The plaintext, and the other spellings in which AWS may repeat it.
    forms: Forms,
    /// The index of the secret in the list from which the redactor was made. The fields that were split off from a JSON
    /// secret share the number of the whole secret.
    number: usize,
    /// Whether the value says where a database is and who connects to it ([`CONNECTION_KEYS`]). `find` skips such a
    /// value, so it is replaced only where the template has its dynamic reference.
    is_connection_field: bool,
    sensitivity: Sensitivity,
}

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
    fn new(secret: Secret, plain: &str, number: usize) -> Self {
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
    fn matters_inside_of(&self, outer: Sensitivity) -> bool {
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
    fn is_clear_credential(&self, shown_in_outputs: &BTreeSet<String>) -> bool {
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
    fn sensitivity_at(&self, text: &str, range: &Range<usize>) -> Sensitivity {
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
fn sensitivity_of_field(key: &str, plain: &str, is_referred_to: bool) -> Sensitivity {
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

/// What replaces a plaintext.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Replacement {
    /// Its dynamic reference, or [`MASK`] if it belongs to several secrets.
    Reference,
    Mask,
}

/// A place at which one searched value stands in a text. It may overlap with others.
struct Match<'r> {
    range: Range<usize>,
    searched: &'r SearchedValue,
}

/// An occurrence of a plaintext in a text: one match, or several that overlap.
pub(crate) struct Found<'r> {
    pub range: Range<usize>,
    /// The secret, or `None` if several plaintexts overlap or are equal.
    pub secret: Option<&'r Secret>,
    /// Whether the occurrence is exactly the plaintext, and not cut off, in another case or encoded.
    pub exact: bool,
    /// How serious the match is. Not every match is a leak: a field may be a setting, and many URLs and ARNs begin alike.
    pub sensitivity: Sensitivity,
    /// The numbers of the plaintexts that match here: their indexes in the list from which the redactor was made.
    pub numbers: Vec<usize>,
}

impl Found<'_> {
    pub fn may_be_credential(&self) -> bool {
        self.sensitivity > Sensitivity::Setting
    }

    /// Joins a match that overlaps with this occurrence, and does not begin before it.
    fn join(&mut self, other: &Match<'_>, text: &str) {
        let other_sensitivity = other.searched.sensitivity_at(text, &other.range);

        // A match inside of a longer one is a part of the longer plaintext.
        let is_inside = other.range.end <= self.range.end && other.range != self.range;
        if is_inside {
            if other.searched.matters_inside_of(self.sensitivity) {
                self.sensitivity = self.sensitivity.max(other_sensitivity);
            }
            return;
        }

        self.sensitivity = self.sensitivity.max(other_sensitivity);
        if !self.numbers.contains(&other.searched.number) {
            self.numbers.push(other.searched.number);
        }

        // No single dynamic reference can stand for two secrets, or for a text that is longer than one plaintext.
        let reaches_further = other.range.end > self.range.end;
        if reaches_further || self.secret != Some(&other.searched.secret) {
            self.secret = None;
        }
        self.range.end = self.range.end.max(other.range.end);
    }
}

impl Redactor {
    /// Creates a redactor for messages, in which no match is harmless. The *number* of a plaintext is its index in
    /// `secrets`.
    pub fn new<'a>(secrets: impl IntoIterator<Item = KnownSecret<'a>>) -> Self {
        let mut searched = Vec::new();
        for (number, KnownSecret { plain, secret }) in secrets.into_iter().enumerate() {
            if plain.is_empty() {
                continue;
            }
            for (secret, value) in split_into_fields(secret, plain) {
                searched.push(SearchedValue {
                    // `split_into_fields` has already left out the connection fields.
                    is_connection_field: false,
                    ..SearchedValue::new(secret, &value, number)
                });
            }
            searched.push(SearchedValue::new(secret.clone(), plain, number));
        }
        let every_match_is_masked = None;
        Self { searched_values: searched, visible: every_match_is_masked }
    }

    /// Creates the redactor for a scrub, which searches stored documents for leaks. `secrets` may include
    /// [fields](fields_beside) that the app does not use. `referred_to` has the secrets and fields that the app uses.
    pub fn for_scrub(secrets: &[KnownSecret<'_>], referred_to: &BTreeSet<Secret>) -> Self {
        let mut redactor = Self::new(secrets.iter().copied());

        for searched in &mut redactor.searched_values {
            // If the app refers to a whole JSON secret, `new` has split it into fields, and these fields keep their
            // sensitivity. Only a field with an entry of its own in `secrets` is classified again.
            let has_own_entry =
                secrets.get(searched.number).is_some_and(|given| *given.secret == searched.secret);
            if has_own_entry
                && !is_in_attribute_store(&searched.secret)
                && let Some(key) = json_key_of(&searched.secret)
            {
                searched.sensitivity =
                    sensitivity_of_field(key, searched.forms.plain(), referred_to.contains(&searched.secret));
            }
        }
        redactor
    }

    /// Creates the redactor for the properties that AWS returns for one resource. It masks only secrets that can have reached it.
    pub fn for_resource(secrets: &[KnownSecret<'_>], flow: &SecretFlow) -> Self {
        let is_given = |known: &KnownSecret<'_>| flow.given.contains(known.secret);
        let mut redactor = Self::new(secrets.iter().copied().filter(is_given));

        // The handler of a custom resource may read a secret that was never sent to it, and return the value. But a
        // match may as well be chance, so only clear credentials are masked.
        if flow.reads_secrets {
            let not_given = secrets
                .iter()
                .copied()
                .filter(|known| !is_given(known) && !is_in_attribute_store(known.secret));
            let candidates = Self::new(not_given).searched_values.into_iter();
            redactor
                .searched_values
                .extend(candidates.filter(|searched| searched.is_clear_credential(&flow.shown_in_outputs)));
        }
        Self { visible: Some(flow.visible.clone()), ..redactor }
    }

    /// Whether a match in the properties of a resource reveals nothing about a secret: the whole text is an ARN, the
    /// match is stored in plain text anyway, or it is a plain word or number inside of another word. Only a redactor
    /// from `for_resource` has `visible`, so for the others no match is harmless.
    fn is_harmless(&self, text: &str, range: &Range<usize>) -> bool {
        let Some(visible) = &self.visible else { return false };
        let part = text.get(range.clone()).unwrap_or_default();
        let is_part_of_other_word = is_plain_word_or_number(part) && is_inside_word(text, range);
        is_arn(text) || visible.contains(part) || is_part_of_other_word
    }

    /// Whether there is no plaintext to search for.
    pub fn is_empty(&self) -> bool {
        self.searched_values.is_empty()
    }

    /// Redacts a message. Each plaintext is replaced by its dynamic reference, or by [`MASK`] if several
    /// secrets have the same plaintext.
    pub fn text(&self, text: &str) -> String {
        self.replace_plaintexts(text, Replacement::Reference).unwrap_or_else(|| text.to_owned())
    }

    /// Whether a text contains a plaintext.
    pub fn finds_plaintext_in(&self, text: &str) -> bool {
        self.replace_plaintexts(text, Replacement::Mask).is_some()
    }

    /// Whether a text is a plaintext as a whole.
    pub(super) fn is_plaintext(&self, text: &str) -> bool {
        self.find(text).iter().any(|found| found.exact && found.range == (0..text.len()))
    }

    /// Redacts the properties or an attribute that AWS has returned. `desired` is what the template has in the same
    /// place.
    ///
    /// For example, the template has `app:{{resolve:secretsmanager:db}}`, and AWS returns `app:x7Kq2m` in that place.
    /// The result then has the template's text. Plaintexts anywhere else, including keys, are replaced by [`MASK`].
    pub fn value(&self, value: &Value, desired: Option<&Node>) -> Value {
        if self.searched_values.is_empty() {
            return value.clone();
        }
        match value {
            Value::String(text) => {
                Value::String(self.stored_form(text, desired).unwrap_or_else(|| self.mask_plaintexts(text)))
            }
            Value::Number(number) => {
                // Unlike a string, a number is masked only if it is a plaintext as a whole.
                let text = number.to_string();
                match self.stored_form(&text, desired) {
                    Some(stored) => Value::String(stored),
                    None if self.is_plaintext(&text) => Value::String(MASK.to_owned()),
                    None => value.clone(),
                }
            }
            Value::Array(items) => {
                let wanted = if let Some(Node::List(wanted)) = desired { wanted.as_slice() } else { &[] };
                let mut out = Vec::with_capacity(items.len());
                for (index, item) in items.iter().enumerate() {
                    out.push(self.value(item, find_counterpart(item, index, wanted)));
                }
                Value::Array(out)
            }
            Value::Object(map) => {
                let mut out = Map::new();
                for (key, item) in map {
                    let wanted = if let Some(Node::Map(wanted)) = desired { wanted.get(key) } else { None };
                    out.insert(self.mask_plaintexts(key), self.value(item, wanted));
                }
                Value::Object(out)
            }
            Value::Null | Value::Bool(_) => value.clone(),
        }
    }

    fn mask_plaintexts(&self, text: &str) -> String {
        self.replace_plaintexts(text, Replacement::Mask).unwrap_or_else(|| text.to_owned())
    }

    /// Returns the `desired` text with dynamic references (its *stored form*), if it has secrets and `text` is the same text with
    /// their plaintexts (its *live form*).
    fn stored_form(&self, text: &str, desired: Option<&Node>) -> Option<String> {
        let Some(Node::Text(wanted)) = desired else { return None };
        let has_secrets = wanted.secrets().next().is_some();
        if has_secrets && self.is_live_form(text, wanted.pieces()) { wanted.stored() } else { None }
    }

    /// Returns the plaintexts of `secret` with which `text` begins, each with its number.
    pub(crate) fn plaintexts_at_start<'t>(&self, text: &'t str, secret: &Secret) -> Vec<(&'t str, usize)> {
        let mut plaintexts = Vec::new();
        for searched in self.searched_values.iter().filter(|searched| searched.secret == *secret) {
            let plain = searched.forms.plain();
            if let Some(start) = text.get(..plain.len())
                && start == plain
            {
                plaintexts.push((start, searched.number));
            }
        }
        plaintexts
    }

    /// Returns the plaintext that has this digest.
    pub(crate) fn plaintext_with_digest(
        &self,
        wanted_digest: &str,
        hash_function: impl Fn(&str) -> String,
    ) -> Option<&str> {
        self.searched_values
            .iter()
            .map(|searched| searched.forms.plain())
            .find(|plain| hash_function(plain) == wanted_digest)
    }

    /// Returns the secret with this number. The fields of a JSON secret have the same number, and `new` adds them
    /// before the whole secret. So the search starts from the end.
    pub(crate) fn secret_by_number(&self, number: usize) -> Option<&Secret> {
        self.searched_values
            .iter()
            .rfind(|searched| searched.number == number)
            .map(|searched| &searched.secret)
    }

    /// Whether a text consists of these pieces, each secret being one of its plaintexts.
    fn is_live_form(&self, text: &str, pieces: &[Piece]) -> bool {
        let Some((first, later_pieces)) = pieces.split_first() else { return text.is_empty() };
        let matches_after =
            |part: &str| text.strip_prefix(part).is_some_and(|rest| self.is_live_form(rest, later_pieces));
        match first {
            Piece::Plain(plain) => matches_after(plain),
            Piece::Secret(secret) => self
                .searched_values
                .iter()
                .any(|searched| searched.secret == *secret && matches_after(searched.forms.plain())),
            Piece::Unknown(_) => false,
        }
    }

    /// Finds the plaintexts in a text, in any form in which AWS repeats them (requirement S22). Overlapping matches are joined.
    pub(crate) fn find(&self, text: &str) -> Vec<Found<'_>> {
        let mut matches = self.sorted_matches(text).into_iter().peekable();

        // Each round takes one match, and joins all that overlap with it.
        let mut occurrences = Vec::new();
        while let Some(Match { range, searched }) = matches.next() {
            let sensitivity = searched.sensitivity_at(text, &range);
            let mut found = Found {
                range,
                secret: Some(&searched.secret),
                exact: false,
                sensitivity,
                numbers: vec![searched.number],
            };
            while let Some(overlapping) = matches.next_if(|later| later.range.start < found.range.end) {
                found.join(&overlapping, text);
            }

            found.exact = text.get(found.range.clone()) == Some(searched.forms.plain());
            occurrences.push(found);
        }
        occurrences
    }

    /// Returns the matches that are not harmless, from left to right. Of those with the same start, the longest comes first.
    fn sorted_matches(&self, text: &str) -> Vec<Match<'_>> {
        let haystack = Haystack::new(text);
        let mut matches = Vec::new();
        for searched in self.searched_values.iter().filter(|searched| !searched.is_connection_field) {
            for range in searched.forms.find(&haystack) {
                if !self.is_harmless(text, &range) {
                    matches.push(Match { range, searched });
                }
            }
        }
        matches.sort_by_key(|Match { range, .. }| (range.start, std::cmp::Reverse(range.end)));
        matches
    }

    /// Replaces all plaintexts in a text. Returns `None` if there are none.
    fn replace_plaintexts(&self, text: &str, replacement: Replacement) -> Option<String> {
        let found = self.find(text);
        if found.is_empty() {
            return None;
        }
        let mut out = String::with_capacity(text.len());
        let mut copied_until = 0;
        for Found { range, secret, .. } in found {
            out.push_str(text.get(copied_until..range.start).unwrap_or_default());
            out.push_str(match secret {
                Some(secret) if replacement == Replacement::Reference => secret.token.as_str(),
                _ => MASK,
            });
            copied_until = range.end;
        }
        out.push_str(text.get(copied_until..).unwrap_or_default());
        Some(out)
    }
}

/// Whether the value of a field may be an id that a custom resource has returned, and that was then stored in the
/// secret. For example, `tenantId` has a UUID. The key must name no credential, and the value must consist of
/// hexadecimal parts and plain words.
pub(crate) fn may_be_returned_id(secret: &Secret, plain: &str) -> bool {
    !is_in_attribute_store(secret) && json_key_of(secret).is_some_and(|key| may_be_id(key, plain))
}

/// Whether a field may be a setting or a public id, judged by both its key and its value. For example, the field `url`
/// may be public, unless its value is `postgres://app:x7Kq2m@db`. This is false for a whole secret, an SSM parameter
/// and a kept secret, which have no key of the user to judge by.
pub(crate) fn may_be_public(secret: &Secret, plain: &str) -> bool {
    !is_in_attribute_store(secret)
        && json_key_of(secret).is_some_and(|key| FieldKind::classify(key, plain) != FieldKind::Credential)
}

/// Whether a secret is a field whose key does not name a credential. Unlike `may_be_public`, this accepts the field
/// `url` even if the URL contains a password.
pub(crate) fn is_field_without_credential_key(secret: &Secret, plain: &str) -> bool {
    !is_in_attribute_store(secret) && json_key_of(secret).is_some_and(|key| !is_credential_by_key(key, plain))
}

/// Returns the JSON key of a dynamic reference to one field. Returns `None` for a whole secret and for an SSM
/// parameter.
fn json_key_of(secret: &Secret) -> Option<&str> {
    match parse(find_all(&secret.token).first()?).ok()? {
        Reference::SecretsManager { key, .. } => key,
        Reference::Parameter { .. } => None,
    }
}

/// Returns the values in a secret that is a JSON object, each with its own dynamic reference, because AWS may repeat
/// one of them alone (requirement S22). It leaves out the `CONNECTION_KEYS`, and returns nothing if `secret` already
/// refers to a single field.
fn split_into_fields(secret: &Secret, plain: &str) -> Vec<(Secret, Zeroizing<String>)> {
    let tokens = find_all(&secret.token);
    let reference_to_whole = tokens.first().and_then(|token| parse(token).ok());
    let Some(Reference::SecretsManager { id, key: None, stage, version }) = reference_to_whole else {
        return Vec::new();
    };
    let Ok(Value::Object(document)) = serde_json::from_str(plain) else { return Vec::new() };
    let stage = stage.unwrap_or_default();
    let version = version.unwrap_or_default();

    let mut found = Vec::new();
    for (key, value) in document {
        let text = Zeroizing::new(match value {
            Value::String(text) => text,
            Value::Number(number) => number.to_string(),
            _ => continue,
        });
        if CONNECTION_KEYS.contains(&key.as_str()) || text.is_empty() {
            continue;
        }

        // An example is `{{resolve:secretsmanager:db:SecretString:password::}}`, without a stage or a version.
        let token = format!("{{{{resolve:secretsmanager:{id}:SecretString:{key}:{stage}:{version}{TAIL}");
        found.push((Secret { token, ..secret.clone() }, text));
    }
    found
}

/// Given a reference to one field of a JSON secret, returns the fields of that secret except for plain words, numbers
/// and the connection fields of a database. The given field may be among them. `whole_plaintext` is the text of the
/// whole secret.
pub fn fields_beside(field: &Secret, whole_plaintext: &str) -> Vec<(Secret, Zeroizing<String>)> {
    // The other fields of a kept secret are attributes that cdkd has stored, and not fields of the user's secret.
    if is_in_attribute_store(field) {
        return Vec::new();
    }
    let tokens = find_all(&field.token);
    let reference = tokens.first().and_then(|token| parse(token).ok());
    let Some(Reference::SecretsManager { id, key: Some(_), .. }) = reference else { return Vec::new() };

    let mut found = split_into_fields(
        &Secret { token: format!("{{{{resolve:secretsmanager:{id}{TAIL}"), ..field.clone() },
        whole_plaintext,
    );
    found.retain(|(_, plain)| !is_plain_word_or_number(plain));
    found
}

/// Finds the element of the desired list that corresponds to an element of the list that AWS has returned.
///
/// AWS may add and reorder elements, such as tags. So the counterpart is the element with the same name, for example
/// the tag with the same `Key`. But if the desired element at the same index has no name, that element is taken.
pub(crate) fn find_counterpart<'n>(
    item: &Value,
    index: usize,
    desired_items: &'n [Node],
) -> Option<&'n Node> {
    if let Some(at_same_index) = desired_items.get(index)
        && key_and_name(at_same_index).is_none()
    {
        return Some(at_same_index);
    }
    desired_items.iter().find(|desired_item| has_same_name(item, desired_item))
}

fn has_same_name(item: &Value, desired_item: &Node) -> bool {
    let Some((key, name)) = key_and_name(desired_item) else { return false };
    item.get(key).and_then(Value::as_str) == Some(name)
}

/// Returns the member that names a list element, such as `("Name", "DB_HOST")`.
fn key_and_name(element: &Node) -> Option<(&str, &str)> {
    let Node::Map(members) = element else { return None };
    for (key, value) in members {
        if is_name_key(key)
            && let Some(name) = value.as_plain()
        {
            return Some((key.as_str(), name));
        }
    }
    None
}

/// Whether a key contains the name of a list element: `Name`, `Key`, `ParameterKey`, `Id` or `HeaderName`,
/// for example.
pub(super) fn is_name_key(key: &str) -> bool {
    ["Name", "Key", "Id"].iter().any(|end| key.ends_with(end) || key.eq_ignore_ascii_case(end))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::json;

    const A: &str = "{{resolve:secretsmanager:a}}";
    const B: &str = "{{resolve:secretsmanager:b}}";

    /// Calls `work` with a redactor that knows these plaintexts, each with its dynamic reference.
    fn with_redactor<T>(plains: &[(&str, &str)], work: impl FnOnce(&Redactor) -> T) -> T {
        let secrets: Vec<(String, Secret)> =
            plains.iter().map(|(plain, token)| ((*plain).to_owned(), Secret::own(*token))).collect();
        let redactor = Redactor::new(secrets.iter().map(|(plain, secret)| KnownSecret { plain, secret }));
        work(&redactor)
    }

    /// The plaintexts with their dynamic references, a message, and the redacted message.
    type Case<'c> = (&'c [(&'c str, &'c str)], &'c str, &'c str);

    #[test]
    fn s26_a_setting_is_a_credential_if_it_contains_a_password_that_is_no_mere_word() {
        let field = |key: &str| Secret::own(format!("{{{{resolve:secretsmanager:s:SecretString:{key}::}}}}"));
        let [password, other] = ["password", "DATABASE"].map(field);

        for (plain, expected) in
            [("postgres", Sensitivity::OtherSetting), ("summer-rain", Sensitivity::Credential)]
        {
            let setting = format!("{plain} at db.example.com");
            let secrets =
                [KnownSecret { plain, secret: &password }, KnownSecret { plain: &setting, secret: &other }];
            let redactor = Redactor::for_scrub(&secrets, &[password.clone()].into());
            assert_eq!(redactor.find(&setting)[0].sensitivity, expected, "{plain}");
        }
    }

    #[test]
    fn s7_messages_hold_no_plaintext() {
        let table: &[Case<'_>] = &[
            (
                &[("hunter2", A)],
                "bad password hunter2, not hunter",
                "bad password {{resolve:secretsmanager:a}}, not hunter",
            ),
            (&[("hunter2", A), ("hunter2", B)], "bad hunter2", "bad ***"),
            // One plaintext contains the other.
            (
                &[("hunter2", A), ("hunter", B)],
                "hunter2 and hunter",
                "{{resolve:secretsmanager:a}} and {{resolve:secretsmanager:b}}",
            ),
            // If plaintexts overlap, they are masked together, so that no part of either remains.
            (&[("abcd", A), ("cdef", B)], "xabcdefx", "x***x"),
            (&[("aaaa", A)], "aaaaaa", "***"),
            // A short plaintext is recognized only if it is the whole text.
            (&[("abc", A)], "abc", A),
            (&[("abc", A)], "abcd abc", "abcd abc"),
            (&[("say \"it\"\n", A)], r#"{"v":"say \"it\"\n"}"#, r#"{"v":"{{resolve:secretsmanager:a}}"}"#),
            (&[("äöüß", A)], "äöüßä", "{{resolve:secretsmanager:a}}ä"),
            (&[("", A)], "nothing", "nothing"),
            (&[], "nothing", "nothing"),
            // AWS shortens long values, and encodes what is a part of a URL.
            (
                &[("correct horse battery staple", A)],
                "'correct horse bat...' of ?v=correct%20horse%20battery%20staple",
                "'{{resolve:secretsmanager:a}}...' of ?v={{resolve:secretsmanager:a}}",
            ),
            // The plaintext of a secret may look like a dynamic reference (requirement S2).
            (&[("{{resolve:ssm:/y}}", A)], "x {{resolve:ssm:/y}}", "x {{resolve:secretsmanager:a}}"),
        ];
        for (plains, text, expected) in table {
            with_redactor(plains, |redactor| assert_eq!(redactor.text(text), *expected, "{text}"));
        }
    }

    fn node(value: &Value) -> Node {
        crate::secrets::placeholders::lift(value, None)
    }

    #[test]
    fn s1_secrets_of_equal_value_keep_their_own_reference() {
        let desired = node(
            &json!({"One": A, "Two": format!("x{B}"), "Env": [{"Name": "P", "Value": A}, {"Name": "Q", "Value": B}]}),
        );
        let model = json!({
            "One": "same-value", "Two": "xsame-value", "Three": "same-value",
            "Env": [{"Name": "Q", "Value": "same-value"}, {"Name": "R", "Value": "same-value"}, {"Name": "P", "Value": "same-value"}],
        });
        with_redactor(&[("same-value", A), ("same-value", B)], |redactor| {
            assert_eq!(
                redactor.value(&model, Some(&desired)),
                json!({
                    "One": A, "Two": format!("x{B}"), "Three": "***",
                    "Env": [{"Name": "Q", "Value": B}, {"Name": "R", "Value": "***"}, {"Name": "P", "Value": A}],
                })
            );
        });
    }

    #[test]
    fn s7_models_hold_no_plaintext() {
        let desired =
            node(&json!({"Command": ["run", "--password", A], "Port": B, "Own": "hunter2-is-mine"}));
        let model = json!({
            "Command": ["run", "--password", "hunter2"], "Args": ["--password=hunter2"], "Port": 5432, "Size": 5432,
            "Own": "hunter2-is-mine", "Tags": {"hunter2": {"deep": [true, null, "hunter2"]}},
        });
        with_redactor(&[("hunter2", A), ("5432", B)], |redactor| {
            assert_eq!(
                redactor.value(&model, Some(&desired)),
                json!({
                    "Command": ["run", "--password", A], "Args": ["--password=***"], "Port": B, "Size": "***",
                    "Own": "***-is-mine", "Tags": {"***": {"deep": [true, null, "***"]}},
                })
            );
            assert!(redactor.finds_plaintext_in("a hunter2") && !redactor.finds_plaintext_in("a hunter"));
        });
    }

    #[test]
    fn s22_one_field_of_a_secret_is_a_secret_too() {
        let database =
            r#"{"engine":"mysql","host":"db.internal","username":"admin","password":"hunter2","pin":123456}"#;
        let text = "mysql://admin:hunter2@db.internal 123456";
        with_redactor(&[(database, A)], |redactor| {
            assert_eq!(
                redactor.text(text),
                "mysql://admin:{{resolve:secretsmanager:a:SecretString:password::}}@db.internal \
                 {{resolve:secretsmanager:a:SecretString:pin::}}"
            );
        });
        // The reference names one field, so the others are not known.
        with_redactor(&[("hunter2", "{{resolve:secretsmanager:a:SecretString:password::}}")], |redactor| {
            assert!(redactor.finds_plaintext_in(text) && !redactor.finds_plaintext_in("123456"));
        });
    }

    #[test]
    fn old_values_of_a_secret_are_recognized_in_their_place() {
        let desired = node(&json!({ "Password": format!("x{A}") }));
        with_redactor(&[("newest-one", A), ("older-one", A)], |redactor| {
            for value in ["xnewest-one", "xolder-one"] {
                let found = redactor.value(&json!({ "Password": value }), Some(&desired));
                assert_eq!(found, json!({ "Password": format!("x{A}") }));
            }
        });
    }

    proptest! {
        /// No plaintext of four characters or more remains, even if plaintexts overlap.
        #[test]
        fn no_plaintext_remains(
            plains in proptest::collection::vec("[ab\"]{4,7}", 1..4),
            around in proptest::collection::vec("[abc]{0,3}", 5),
        ) {
            let mut text = String::new();
            for (index, part) in around.iter().enumerate() {
                text.push_str(part);
                text.push_str(plains.get(index % plains.len()).map_or("", String::as_str));
            }
            let pairs: Vec<(&str, &str)> = plains.iter().map(|plain| (plain.as_str(), "TOKEN")).collect();
            with_redactor(&pairs, |redactor| {
                let value = redactor.value(&json!({ "k": text }), None)["k"].as_str().unwrap_or_default().to_owned();
                for plain in &plains {
                    prop_assert!(!value.contains(plain.as_str()), "{} in {}", plain, value);
                    prop_assert!(!redactor.text(&text).contains(plain.as_str()));
                }
                Ok(())
            })?;
        }
    }
}
