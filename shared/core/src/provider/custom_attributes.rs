//! Keeps secrets out of the state record when a custom resource returns them as attributes.
//!
//! An attribute is treated as a secret if the handler has set `NoEcho`, if it repeats a known secret, if the app
//! uses it as one, or if it looks like a credential, such as `Password`. Its value then goes to the resource's *attribute store* in Secrets Manager,
//! and the record gets a reference or a mask. [`Response::conceal`] does that for each response.
//!
//! For example, a handler returns `Host` and `Password`. The record gets `Host` as it is, and a reference to the store
//! for `Password`. If the handler has set `NoEcho`, the whole response goes to the store, and both get a mask.
//!
//! For an attribute inside an object, `name` is its path with dots, such as `Credentials.Password`.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use crate::json;
use crate::name::LogicalId;
use crate::resource_types::{CFN_JSON, returns_credential};
use crate::schema;
use crate::secrets::attribute_store::{
    self, AttributeStore, KeptResponse, cannot_be_credential, is_kept_on_suspicion, store_named_in,
};
use crate::secrets::chance::{is_address, is_arn_of_secret, names_credential};
use crate::secrets::redactor::Redactor;
use crate::secrets::used_attribute::{UsedAttribute, Visibility};
use crate::state::ResourceState;
use crate::value::MASK;

/// A field that cdkd adds to the data of a response if the handler has set `NoEcho`. Once the data is in the
/// attribute store, the field's value is the `KeptResponse` that says where.
pub const NO_ECHO: &str = "cdkd:noEcho";

/// The name of the object with all attributes, at which `edit_texts` starts a walk over a whole response.
const WHOLE_RESPONSE: &str = "";

/// Whether an attribute is a credential, judging by its name or by the API call of an `AwsCustomResource`. `data` has
/// all attributes.
pub(crate) fn is_credential(properties: &Value, attribute: &str, data: &Value) -> bool {
    // CDK's handler joins the path of a field with dots. The last part that is not a list index is the name of the
    // field: `Passwords` in `User.Passwords.0`.
    let field = attribute.rsplit('.').find(|field| field.parse::<usize>().is_err()).unwrap_or_default();
    // For example, Cognito's `TokenValidityUnits.AccessToken` is a unit such as `hours`, and not a token.
    let is_unit = attribute.contains("Units.");
    let has_name_of_credential = names_credential(field) && !is_unit;
    has_name_of_credential || returns_credential(properties, attribute, data)
}

/// Whether a recorded attribute refers to a known secret in an attribute store. A store also has values that are not known to be
/// credentials, and that are kept there only as a precaution ("on suspicion"). Those do not count.
fn refers_to_known_secret(value: &Value) -> bool {
    json::strings(value)
        .any(|text| attribute_store::pieces(text).secrets().any(|secret| !is_kept_on_suspicion(secret)))
}

/// Whether a text has a reference to an attribute store.
fn refers_to_store(text: &str) -> bool {
    store_named_in(text).is_some()
}

/// Calls `edit` for each text in `value`, with the name that `Fn::GetAtt` would use for it. `name` is the name of
/// `value` itself, and is empty for the object with all attributes.
pub(crate) fn edit_texts(name: &str, value: &mut Value, edit: &mut impl FnMut(&str, &mut String)) {
    match value {
        Value::String(text) => edit(name, text),
        Value::Array(items) => items.iter_mut().for_each(|item| edit_texts(name, item, edit)),
        Value::Object(members) => {
            for (key, member) in members {
                edit_texts(format!("{name}.{key}").trim_start_matches('.'), member, edit);
            }
        }
        _ => {}
    }
}

/// Replaces a credential in a text by its reference. A short credential could occur in the text by coincidence, so it
/// has to equal the whole text.
pub(crate) fn replace_credential(text: &str, credential: &str, reference: &str) -> String {
    const MIN_LENGTH_WITHIN_TEXT: usize = 12;

    if text == credential || credential.len() >= MIN_LENGTH_WITHIN_TEXT {
        text.replace(credential, reference)
    } else {
        text.to_owned()
    }
}

/// What is needed to find and store the secrets in a handler's response. It does not have the response's data.
pub struct Response<'r> {
    /// The resource with its new properties, and with the attributes of the handler's previous response.
    pub state: &'r ResourceState,
    /// The attributes that the templates read.
    pub used: &'r [UsedAttribute],
    /// Where the whole response is stored if it has `NoEcho`.
    pub kept_response: KeptResponse<'r>,
    /// The execution of the run. It is stored together with a response that has `NoEcho`.
    pub execution: &'r str,
}

impl Response<'_> {
    /// Moves the secrets in `data` to the `store`, and returns the data to record.
    pub fn conceal(&self, data: &Value, redactor: &Redactor, store: &mut AttributeStore) -> Value {
        if data.get(NO_ECHO).is_some() {
            return self.conceal_whole_response(data, redactor, store);
        }

        // First the attributes that look like credentials are hidden, and then the known secrets.
        let mut concealed = data.clone();
        let is_used_as_secret = |name: &str, _: &str| {
            self.used.iter().any(|used| used.name == name && used.visibility == Visibility::Secret)
        };
        self.state.edit_credentials(&mut concealed, &is_used_as_secret, |name, text| {
            self.conceal_text(name, text, store);
        });
        let mut concealed = store.conceal_secrets(&concealed, redactor);

        // An attribute that was secret in the previous response stays secret, even if the two steps above miss it. For
        // example, it repeats a secret that this run has not read. Or the handler has set `NoEcho` in the create, and
        // leaves it out in the update.
        edit_texts(WHOLE_RESPONSE, &mut concealed, &mut |name, text| {
            if self.was_secret(name) && !refers_to_store(text) {
                self.conceal_text(name, text, store);
            }
        });
        concealed
    }

    /// Moves a response with `NoEcho` to the `store`, and returns a mask for each of its attributes. The names stay
    /// readable, except for known secrets in them:
    ///
    /// ```text
    /// {"Host": "***", "Password": "***", "cdkd:noEcho": "{client token}@{store}"}
    /// ```
    ///
    /// The ARN of a secret gets no mask. It only says where that secret is, and a dynamic reference needs it as text.
    fn conceal_whole_response(&self, data: &Value, redactor: &Redactor, store: &mut AttributeStore) -> Value {
        store.keep_response(self.kept_response.call, self.execution, data);

        let mut masked = json!({});
        for (name, value) in data.as_object().into_iter().flatten() {
            let recorded = match value.as_str() {
                Some(text) if is_arn_of_secret(text) && !redactor.finds_plaintext_in(text) => text,
                _ => MASK,
            };
            masked[redactor.text(name)] = json!(recorded);
        }
        masked[NO_ECHO] = json!(self.kept_response.to_string());
        masked
    }

    /// Moves a text of the attribute `name` to the `store` and leaves a reference, unless the attribute may stay plain.
    fn conceal_text(&self, name: &str, text: &mut String, store: &mut AttributeStore) {
        if !self.may_stay_plain(name) {
            *text = store.conceal_credential(text, &self.delimiters(name));
        }
    }

    /// Whether the attribute was recorded as a secret after the handler's previous response.
    fn was_secret(&self, name: &str) -> bool {
        let previous_attributes = self.state.stored_attributes().unwrap_or(&Value::Null);
        // `schema::attribute` needs the type only to look up aliases of attribute names.
        let no_particular_type = "";
        let Some(value) = schema::attribute(no_particular_type, previous_attributes, name) else {
            return false;
        };

        let had_no_echo = value == MASK && self.state.attribute_store().is_some();
        let was_known_secret = value.is_string() && refers_to_known_secret(value);
        had_no_echo || was_known_secret
    }

    /// Whether the attribute may be recorded in plain text. For example, a template uses it in the name of a resource,
    /// and AWS shows that name to everybody.
    fn may_stay_plain(&self, attribute: &str) -> bool {
        self.used.iter().any(|used| used.name == attribute && used.visibility == Visibility::Plain)
    }

    /// Returns the delimiters at which templates split the attribute with `Fn::Split`.
    fn delimiters(&self, attribute: &str) -> BTreeSet<String> {
        self.used
            .iter()
            .filter(|used| used.name == attribute)
            .flat_map(|used| used.delimiters.clone())
            .collect()
    }
}

impl ResourceState {
    /// Calls `edit` for each plain-text credential in the `data` of this custom resource. A value that equals the
    /// physical id or a property is skipped, because it is visible anyway. Does nothing for a resource that is not
    /// custom, or for CDK's `CfnJson`.
    fn edit_credentials(
        &self,
        data: &mut Value,
        is_used_as_secret: &dyn Fn(&str, &str) -> bool,
        mut edit: impl FnMut(&str, &mut String),
    ) {
        if !schema::is_custom(self.type_name()) || self.type_name() == CFN_JSON {
            return;
        }

        let all_attributes = data.clone();
        edit_texts(WHOLE_RESPONSE, data, &mut |name, text| {
            let is_secret =
                || is_credential(self.properties(), name, &all_attributes) || is_used_as_secret(name, text);
            if self.is_exposed(name, text) && is_secret() {
                edit(name, text);
            }
        });
    }

    /// Whether a text of the attribute `name` still has to be hidden if it is a credential.
    fn is_exposed(&self, name: &str, text: &str) -> bool {
        let is_hidden = refers_to_store(text) || text.contains(MASK);
        if is_hidden || cannot_be_credential(text) || self.is_public(name) {
            return false;
        }

        let is_visible_anyway =
            self.id().as_str() == text || json::strings(self.properties()).any(|property| property == text);
        !is_visible_anyway
    }

    /// Returns the names and the values of the recorded attributes that are credentials in plain text, and are not
    /// marked as public. An earlier version of cdkd may have recorded such attributes.
    pub fn exposed_credentials(&self) -> Vec<(String, String)> {
        self.exposed_credentials_or(&|_, _| false)
    }

    /// Also returns the attributes for whose name and text `is_used_as_secret` is true.
    pub(crate) fn exposed_credentials_or(
        &self,
        is_used_as_secret: &dyn Fn(&str, &str) -> bool,
    ) -> Vec<(String, String)> {
        let mut exposed = Vec::new();
        if schema::is_custom(self.type_name())
            && let Some(attributes) = self.stored_attributes()
        {
            // The copy is only visited, not changed.
            self.edit_credentials(&mut attributes.clone(), is_used_as_secret, |name, text| {
                exposed.push((name.to_owned(), text.clone()));
            });
        }
        exposed
    }

    /// Describes an attribute that cdkd reads through CloudFormation. CloudFormation does not say whether the value is
    /// a secret. So the value on record decides how the attribute's next value is recorded.
    pub(crate) fn used_attribute(&self, logical_id: LogicalId, name: &str) -> UsedAttribute {
        let recorded = self.stored_attributes().and_then(|attributes| attributes.get(name));
        let texts = recorded.into_iter().flat_map(json::strings);
        UsedAttribute {
            logical_id,
            name: name.to_owned(),
            visibility: self.visibility_of_next_value(name, recorded),
            delimiters: texts.flat_map(attribute_store::delimiters_of).collect(),
            is_list: recorded.is_some_and(Value::is_array),
        }
    }

    /// Decides how the next value of an attribute is recorded, from its name and its recorded value:
    ///
    /// - `Secret` if it is a known secret, or looks like a credential and is not marked as public.
    /// - `Plain` if CloudFormation manages the resource, and the value is already on record in plain text. An address
    ///   or an empty text does not count.
    /// - Otherwise `IfVisible`, which records in plain text only the parts that are visible elsewhere anyway.
    fn visibility_of_next_value(&self, name: &str, recorded: Option<&Value>) -> Visibility {
        if recorded.is_some_and(refers_to_known_secret) {
            return Visibility::Secret;
        }
        let all_attributes = self.stored_attributes().unwrap_or(&Value::Null);
        if is_credential(self.properties(), name, all_attributes) && !self.is_public(name) {
            return Visibility::Secret;
        }
        let Some(recorded) = recorded else { return Visibility::IfVisible };

        // An address (an ARN, a host or a URL) or an empty text was recorded in plain text only because it looked
        // harmless. That says nothing about the next value, which may be a URL with a password.
        if json::strings(recorded).all(|text| text.is_empty() || is_address(text)) {
            return Visibility::IfVisible;
        }

        let was_plain = !json::strings(recorded).any(refers_to_store);
        let is_managed_by_cloudformation = self.stack().is_some();
        if was_plain && is_managed_by_cloudformation { Visibility::Plain } else { Visibility::IfVisible }
    }

    /// Sets the attributes from the `data` that `Response::conceal` has returned. For a response with `NoEcho`, it also
    /// records where the response is stored.
    pub(crate) fn set_response_data(&mut self, mut data: Map<String, Value>) {
        if let Some(Value::String(kept_response)) = data.shift_remove(NO_ECHO) {
            let store = KeptResponse::parse(&kept_response).map(|kept| kept.store.to_owned());
            self.change_cdkd_metadata(|metadata| {
                metadata.attribute_store.set(store);
                metadata.answered.set(Some(kept_response));
            });
        }
        self.set_attributes_and_store(data);

        // `conceal` leaves a credential in plain text only on purpose, for example because a template uses it in a
        // name. Such an attribute is marked as public, so that it does not count as exposed later.
        let already_public = self.cdkd_metadata().public_attributes.items().cloned();
        let public: Vec<String> =
            already_public.chain(self.exposed_credentials().into_iter().map(|(name, _)| name)).collect();
        if !public.is_empty() {
            self.change_cdkd_metadata(|metadata| metadata.public_attributes.set_items(public));
        }
    }

    /// Whether an attribute is recorded in plain text on purpose, although it looks like a credential. The record keeps
    /// this mark from an earlier response, whereas `Response::may_stay_plain` decides about a new response.
    fn is_public(&self, attribute: &str) -> bool {
        self.cdkd_metadata().public_attributes.items().any(|name| name == attribute)
    }
}

/// Returns the object keys in the attributes of a custom resource that have a reference to an attribute store in place
/// of their text. Only keys that were hidden as a precaution count, so that the caller can put their text back.
pub(crate) fn hidden_keys(state: &ResourceState) -> Vec<String> {
    if !schema::is_custom(state.type_name()) {
        return Vec::new();
    }

    let mut keys = Vec::new();
    let mut to_visit = Vec::from_iter(state.stored_attributes());
    while let Some(value) = to_visit.pop() {
        match value {
            Value::Array(items) => to_visit.extend(items),
            Value::Object(members) => {
                to_visit.extend(members.values());
                keys.extend(members.keys().filter(|key| is_hidden_as_precaution(key)).cloned());
            }
            _ => {}
        }
    }
    keys
}

/// Whether a text refers to values in an attribute store, none of which is known to be a credential.
fn is_hidden_as_precaution(text: &str) -> bool {
    let pieces = attribute_store::pieces(text);
    let has_references = pieces.secrets().next().is_some();
    has_references && pieces.secrets().all(is_kept_on_suspicion)
}
