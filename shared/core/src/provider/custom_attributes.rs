//! Keeps secrets out of the state record when a custom resource returns them as attributes.
//!
//! An attribute is treated as a secret if the handler has set `NoEcho`, if it repeats a known secret, or if it looks
//! like a credential, such as `Password`. Its value then goes to the resource's [attribute
//! store](crate::secrets::attribute_store) in Secrets Manager, and the record gets a reference or a mask.
//! [`Response::conceal`] does that for each response.
//!
//! For an attribute inside an object, `name` is its path with dots. The path of the whole response is empty, so a walk
//! over all attributes starts with `""`. `named_in` tells whether a text is a reference to an attribute store already.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use crate::json;
use crate::name::LogicalId;
use crate::resource_types::{CFN_JSON, returns_credential};
use crate::schema;
use crate::secrets::attribute_store::{
    self, AttributeStore, KeptResponse, is_kept_on_suspicion, is_no_credential, named_in,
};
use crate::secrets::chance::{is_address, names_credential};
use crate::secrets::redactor::Redactor;
use crate::secrets::used_attribute::{UsedAttribute, Visibility};
use crate::state::ResourceState;
use crate::value::MASK;

/// A field that cdkd adds to the data of a response if the handler has set `NoEcho`. Once the data is stored, the field
/// says where.
pub const NO_ECHO: &str = "cdkd:noEcho";

/// Whether an attribute is a credential, judging by its name or by the API call of an `AwsCustomResource`. `data` has
/// all attributes.
pub(crate) fn is_credential(properties: &Value, attribute: &str, data: &Value) -> bool {
    // CDK's handler joins the path of a field with dots. The last part that is not a list index is the name of the field.
    let field = attribute.rsplit('.').find(|field| field.parse::<usize>().is_err()).unwrap_or_default();
    names_credential(field) && !attribute.contains("Units.")
        || returns_credential(properties, attribute, data)
}

/// Whether a recorded attribute refers to a known secret in an attribute store. A store also has values that are not known to be
/// credentials, and that are kept there only as a precaution ("on suspicion"). Those do not count.
fn refers_to_known_secret(value: &Value) -> bool {
    json::strings(value)
        .any(|text| attribute_store::pieces(text).secrets().any(|secret| !is_kept_on_suspicion(secret)))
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

/// The context of a handler's response.
pub struct Response<'r> {
    /// The resource with its new properties, and with the attributes of the handler's previous response.
    pub state: &'r ResourceState,
    /// The attributes that the templates read.
    pub used: &'r [UsedAttribute],
    /// Where the whole response is stored if it has `NoEcho`.
    pub kept_response: KeptResponse<'r>,
    pub execution: &'r str,
}

impl Response<'_> {
    /// Moves the secrets in `data` to the `store`, and returns the data to record.
    pub fn conceal(&self, data: &Value, redactor: &Redactor, store: &mut AttributeStore) -> Value {
        // With `NoEcho`, the whole response goes to the store, and the record gets a mask for each attribute.
        if data.get(NO_ECHO).is_some() {
            store.keep_response(self.kept_response.call, self.execution, data);
            let mut masked: Value = data
                .as_object()
                .into_iter()
                .flat_map(Map::keys)
                .map(|name| (redactor.text(name), MASK))
                .collect();
            masked[NO_ECHO] = json!(self.kept_response.to_string());
            return masked;
        }

        // Otherwise the credentials are hidden first, and then the known secrets.
        let mut concealed = data.clone();
        self.state.edit_credentials(&mut concealed, |name, text| {
            if !self.may_stay_plain(name) {
                *text = store.conceal_credential(text, &self.delimiters(name));
            }
        });
        let mut concealed = store.conceal_secrets(&concealed, redactor);

        // An attribute that was secret before stays secret. Its secret may not have been read this time, and a handler
        // may set `NoEcho` only once.
        let previous_attributes = self.state.stored_attributes().unwrap_or(&Value::Null);
        let had_no_echo = |value: &Value| value == MASK && self.state.attribute_store().is_some();
        edit_texts("", &mut concealed, &mut |name, text| {
            let no_particular_type = "";
            let was_hidden =
                schema::attribute(no_particular_type, previous_attributes, name).is_some_and(|value| {
                    had_no_echo(value) || value.is_string() && refers_to_known_secret(value)
                });
            if was_hidden && !self.may_stay_plain(name) && named_in(text).is_none() {
                *text = store.conceal_credential(text, &self.delimiters(name));
            }
        });
        concealed
    }

    /// Whether the attribute may be recorded in plain text, for example because a template uses it in a name, which AWS shows to everybody.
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
    /// physical id or a property is skipped, because it is visible anyway.
    pub(crate) fn edit_credentials(&self, data: &mut Value, mut edit: impl FnMut(&str, &mut String)) {
        if !schema::is_custom(self.type_name()) || self.type_name() == CFN_JSON {
            return;
        }

        let all_attributes = data.clone();
        edit_texts("", data, &mut |name, text| {
            let is_plain = named_in(text).is_none() && !text.contains(MASK) && !is_no_credential(text);
            let is_visible = || {
                self.id().as_str() == text
                    || json::strings(self.properties()).any(|property| property == text)
            };
            if is_plain
                && !self.is_public(name)
                && is_credential(self.properties(), name, &all_attributes)
                && !is_visible()
            {
                edit(name, text);
            }
        });
    }

    /// Returns the names and the values of the credentials that an earlier version of cdkd has recorded as attributes.
    pub fn exposed_credentials(&self) -> Vec<(String, String)> {
        let mut exposed = Vec::new();
        if let Some(attributes) = self.stored_attributes().filter(|_| schema::is_custom(self.type_name())) {
            // The copy is only visited, not changed.
            self.edit_credentials(&mut attributes.clone(), |name, text| {
                exposed.push((name.to_owned(), text.clone()));
            });
        }
        exposed
    }

    /// Decides how to record the next value of an attribute that is read through CloudFormation, which does not say
    /// whether the value is a secret. The recorded value is the guide. `IfVisible` is the cautious default, with which only the parts that
    /// are visible elsewhere anyway are recorded in plain text.
    pub(crate) fn used_attribute(&self, logical_id: LogicalId, name: &str) -> UsedAttribute {
        let recorded = self.stored_attributes().and_then(|attributes| attributes.get(name));
        let texts = || recorded.into_iter().flat_map(json::strings);

        // An address (such as an ARN, a host or a URL) or an empty text was recorded in plain text only because it looked harmless. The
        // next value may contain a password.
        let has_harmless_form = texts().all(|text| text.is_empty() || is_address(text));

        let visibility = match recorded {
            Some(value) if refers_to_known_secret(value) => Visibility::Secret,
            _ if is_credential(self.properties(), name, self.stored_attributes().unwrap_or(&Value::Null))
                && !self.is_public(name) =>
            {
                Visibility::Secret
            }
            Some(_) if has_harmless_form => Visibility::IfVisible,
            Some(_) if texts().all(|text| named_in(text).is_none()) && self.stack().is_some() => {
                Visibility::Plain
            }
            _ => Visibility::IfVisible,
        };
        UsedAttribute {
            logical_id,
            name: name.to_owned(),
            visibility,
            delimiters: texts().flat_map(attribute_store::delimiters_of).collect(),
            is_list: recorded.is_some_and(Value::is_array),
        }
    }

    /// Sets the attributes from the concealed data of a response.
    pub(crate) fn set_response_data(&mut self, mut data: Map<String, Value>) {
        if let Some(Value::String(kept_response)) = data.shift_remove(NO_ECHO) {
            self.change_cdkd_metadata(|metadata| {
                metadata
                    .attribute_store
                    .set(KeptResponse::parse(&kept_response).map(|kept| kept.store.to_owned()));
                metadata.answered.set(Some(kept_response));
            });
        }
        self.set_own_attributes(data);

        // A credential that is still in plain text was left so on purpose, and is marked as public.
        let already_public = self.cdkd_metadata().public_attributes.items().cloned();
        let public: Vec<String> =
            already_public.chain(self.exposed_credentials().into_iter().map(|(name, _)| name)).collect();
        if !public.is_empty() {
            self.change_cdkd_metadata(|metadata| metadata.public_attributes.set_items(public));
        }
    }

    /// Whether an attribute is recorded in plain text on purpose, although it looks like a credential.
    fn is_public(&self, attribute: &str) -> bool {
        self.cdkd_metadata().public_attributes.items().any(|name| name == attribute)
    }
}

/// Returns the JSON keys in the attributes that contain a value which is hidden only as a precaution.
pub(crate) fn hidden_keys(state: &ResourceState) -> Vec<String> {
    let mut keys = Vec::new();
    let mut to_visit =
        Vec::from_iter(state.stored_attributes().filter(|_| schema::is_custom(state.type_name())));
    while let Some(value) = to_visit.pop() {
        to_visit.extend(value.as_array().into_iter().flatten());
        for (key, member) in value.as_object().into_iter().flatten() {
            to_visit.push(member);
            let key_pieces = attribute_store::pieces(key);
            if key_pieces.secrets().next().is_some() && key_pieces.secrets().all(is_kept_on_suspicion) {
                keys.push(key.clone());
            }
        }
    }
    keys
}
