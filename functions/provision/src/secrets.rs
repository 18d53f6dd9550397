//! Keeps secrets out of everything that `provision` stores or logs. Plans have only dynamic references such as
//! `{{resolve:secretsmanager:…}}`. Their values are read just before an AWS call, and masked wherever AWS repeats them
//! in a response.
//!
//! Masking needs the value, but a secret may be *unreadable*. For example, a Lambda function has a secret in its
//! environment, and somebody has since deleted the secret from Secrets Manager. AWS may still repeat the value, and
//! cdkd cannot recognize it. So AWS messages are then hidden entirely, and most properties of the affected *models* (a
//! resource's properties as AWS returns them) are masked.
//!
//! A secret can be masked only after it has been read. Three methods read secrets just for that purpose:
//!
//! - `recognize` reads those in the recorded properties of a resource.
//! - `read_secrets_of_earlier_call` reads those that an earlier invocation has sent.
//! - `read_secrets_of_handler` reads those whose references go to the handler of a custom resource.
//!
//! A `Node` is a JSON-like value in which secrets are still references. A `SecretFlow` says which secrets can have
//! reached a resource. Its field `given` has the secrets that were sent to the resource.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use cdkd_aws::secrets::SecretReader;
use cdkd_aws::secrets::plaintext::Plaintext;
use cdkd_core::name::ResourceType;
use cdkd_core::provider::custom_attributes::{NO_ECHO, Response};
use cdkd_core::provider::{Intent, Progress, ProviderResult, Status, identifiers};
use cdkd_core::resource_types::facts;
use cdkd_core::schema::TypeSchema;
use cdkd_core::secrets::placeholders;
use cdkd_core::secrets::redactor::SecretFlow;
use cdkd_core::stack_plan::masked_but_for_marks;
use cdkd_core::state::ResourceState;
use cdkd_core::value::Node;
use cdkd_core::{Kind, Result, schema};
use indexmap::IndexMap;
use serde_json::{Map, Value, json};

/// The secrets that an invocation has read.
pub(crate) struct Secrets {
    pub reader: SecretReader,
    /// Whether an earlier invocation has sent a secret that cannot be read any more. This flag does not say which
    /// resource got the secret, so it affects the models of all types.
    has_sent_unreadable_secret: Cell<bool>,
    /// The recorded properties of the resources that have an unreadable secret, by resource type. Models of other types
    /// cannot contain that secret.
    properties_with_unreadable_secret: RefCell<BTreeMap<ResourceType, Vec<Value>>>,
}

impl Secrets {
    pub fn new(reader: SecretReader) -> Self {
        Self {
            reader,
            has_sent_unreadable_secret: Cell::new(false),
            properties_with_unreadable_secret: RefCell::default(),
        }
    }

    /// Whether the invocation has met no secret so far.
    pub fn is_empty(&self) -> bool {
        self.reader.has_read_nothing() && !self.has_unreadable_secret()
    }

    /// Whether AWS may repeat a secret that cdkd cannot read, and so cannot recognize.
    pub fn has_unreadable_secret(&self) -> bool {
        self.has_sent_unreadable_secret.get() || !self.properties_with_unreadable_secret.borrow().is_empty()
    }

    /// Returns only the properties whose secrets can be read. A custom resource handler gets them as the old properties
    /// in an update or delete.
    pub async fn only_readable_properties(&self, properties: Node) -> Result<Node> {
        let Node::Map(properties) = properties else { return Ok(properties) };
        let mut readable = IndexMap::new();
        for (name, value) in properties {
            if self.reader.try_read(value.secrets()).await? {
                readable.insert(name, value);
            }
        }
        Ok(Node::Map(readable))
    }

    /// Reads the secrets of a call that an earlier invocation has made, in the versions that it has sent, so that they
    /// are masked when AWS repeats them. If a secret cannot be read any more, all messages of AWS are hidden from then
    /// on. This fails only if the call's body is malformed, or if a retry may help.
    pub async fn read_secrets_of_earlier_call(&self, intent: &Intent) -> Result<()> {
        let sent_body = Node::from_document(&intent.body)?;
        self.read_secrets_of_handler(&intent.type_name, &sent_body).await?;
        match self.reader.read_versions(sent_body.secrets(), &intent.versions).await {
            Err(error) if error.kind() == Kind::Retryable => Err(error),
            Err(_) => {
                self.has_sent_unreadable_secret.set(true);
                Ok(())
            }
            Ok(()) => Ok(()),
        }
    }

    /// Reads the secrets whose references are sent to a custom resource handler, so that they can be masked if the
    /// handler echoes them. A secret that only the handler may read cannot be masked.
    pub async fn read_secrets_of_handler(&self, type_name: &ResourceType, sent: &Node) -> Result<()> {
        if !schema::is_custom(type_name) {
            return Ok(());
        }

        // As in CloudFormation, a handler gets `{{resolve:secretsmanager:…}}` unresolved, so `sent` has that reference
        // as plain text. `lift` parses the text, and finds the secrets that it refers to.
        let no_notes = None;
        for secret in placeholders::lift(&sent.clone().into_preview(), no_notes).secrets() {
            self.reader.try_read([secret]).await?;
        }
        Ok(())
    }

    /// Reads the secrets in the recorded properties of a resource, so that they are masked when AWS repeats them. This
    /// never fails: after any error, the secret counts as unreadable.
    pub async fn recognize(&self, state: &ResourceState) {
        for secret in state.parsed_properties().secrets() {
            if self.reader.read_secrets([secret]).await.is_err() {
                self.remember_unreadable_secret_of(state);
            }
        }
    }

    /// Remembers that models of the resource's type may contain an unreadable secret. cdkd splits some resources into
    /// *parts*, such as an `AWS::IAM::Policy` into one inline policy per role. The types of the parts are remembered
    /// too.
    fn remember_unreadable_secret_of(&self, state: &ResourceState) {
        let types_of_parts = identifiers(state).into_iter().map(|(type_name, _)| type_name);
        let mut properties_by_type = self.properties_with_unreadable_secret.borrow_mut();
        for type_name in types_of_parts.chain([state.type_name().to_owned()]) {
            properties_by_type.entry(type_name).or_default().push(state.properties().clone());
        }
    }

    /// Returns a message of AWS without the secrets that it repeats.
    pub fn redacted(&self, text: &str) -> String {
        if self.has_unreadable_secret() {
            return "(the message from AWS is not shown, because it may contain a secret that cdkd can no longer read and mask)"
                .to_owned();
        }
        self.reader.redact(|redactor| redactor.text(text))
    }

    /// Masks secrets in a response: `mask` handles a successful one, and the messages of a refusal are masked here.
    pub fn mask_response<T>(
        &self,
        response: ProviderResult<T>,
        mask: impl FnOnce(T) -> T,
    ) -> ProviderResult<T> {
        response.map(mask).map_err(|mut refused| {
            // `refused.message` is the message of AWS. The message of `refused.error` is cdkd's own, and needs masking
            // only if it quotes AWS.
            if refused.error.message().contains(&refused.message) {
                let message = self.redacted(refused.error.message());
                refused.error = refused.error.with_message(message);
            }
            refused.message = self.redacted(&refused.message);
            refused
        })
    }

    /// Masks the secrets in the message of a failed status. Unlike `Context::masked`, this leaves the model as it is.
    pub fn mask_status(&self, mut progress: Progress) -> Progress {
        if let Status::Failed { message, .. } = &mut progress.status {
            *message = self.redacted(message);
        }
        progress
    }

    /// Returns the `Data` of a custom resource response in a form that can be stored. The handler responds only once,
    /// so secrets in the data are moved to a separate secret (the attribute store).
    pub async fn conceal_data(
        &self,
        data: Value,
        flow: &SecretFlow,
        response: &Response<'_>,
    ) -> Result<Value> {
        // An unreadable secret cannot be found in the data, so all values are masked. That is not needed if the handler
        // has set `NoEcho`, because the reader then conceals the whole response.
        // Unlike `mask_model`, this test does not look at `properties_with_unreadable_secret`.
        let has_received_secrets = !flow.given.is_empty();
        let may_contain_unreadable_secret = self.has_sent_unreadable_secret.get() && has_received_secrets;
        let is_no_echo = data.get(NO_ECHO).is_some();
        if may_contain_unreadable_secret && !is_no_echo {
            // The data is not the model of a resource type, so it has no identifiers that would stay readable.
            let no_type_name = "";
            return Ok(self.mask_model(&data, no_type_name, flow));
        }
        self.reader.conceal_data(data, flow, response).await
    }

    /// Returns a model in a form that can be stored. Its secrets are masked, and are read again when needed. If the
    /// model may contain an unreadable secret, all properties are masked, except what `mask_all_but_identifiers` keeps.
    pub fn mask_model(&self, model: &Value, type_name: &str, flow: &SecretFlow) -> Value {
        let recorded_properties =
            self.properties_with_unreadable_secret.borrow().get(type_name).cloned().unwrap_or_default();
        let may_type_have_unreadable_secret =
            self.has_sent_unreadable_secret.get() || !recorded_properties.is_empty();
        // A resource to which no secret was sent cannot repeat the unreadable secret.
        let has_received_secrets = !flow.given.is_empty();
        if may_type_have_unreadable_secret && has_received_secrets {
            return mask_all_but_identifiers(model, type_name, &recorded_properties);
        }
        self.reader.redactor_for(flow).value(model, None)
    }

    /// Returns the body of a call with the plaintexts of its secrets. The result exists only in memory, for this call.
    ///
    /// A plaintext is always a string, but the schema may demand a number or a boolean, as for the port of a database.
    /// So the values of a body with secrets are converted to the types of the schema.
    pub fn body_with_plaintexts(&self, intent: &Intent) -> Result<Plaintext> {
        let node = Node::from_document(&intent.body)?;
        let schema = if node.secrets().is_empty() { None } else { schema::lookup(&intent.type_name) };
        self.reader.body(&node, &intent.versions, |body| {
            if let Some(schema) = schema {
                coerce_body(&schema, body);
            }
        })
    }
}

/// Masks a model in which any property may contain an unreadable secret. The properties that identify the resource stay
/// readable, and so do the tags that name its owner. A type with traffic rules, such as a security group, is not
/// masked.
fn mask_all_but_identifiers(model: &Value, type_name: &str, recorded_properties: &[Value]) -> Value {
    let schema = schema::lookup(type_name).unwrap_or_default();
    let identifying_names = identifying_properties(&schema);
    let mut masked_model = Map::new();
    for (name, value) in model.as_object().into_iter().flatten() {
        // The rules of a security group have no secrets, and have to be known to change them.
        let is_safe = identifying_names.contains(&name.as_str()) || facts(type_name).has_traffic_rules();
        let stored_value = if is_safe {
            value.clone()
        } else {
            // This keeps the tags of cdkd and CloudFormation that mark the owner.
            masked_but_for_marks(&schema, name, value, recorded_properties)
        };
        masked_model.insert(name.clone(), stored_value);
    }
    Value::Object(masked_model)
}

/// Returns the names of a type's identifiers, and of its read-only ARNs and ids.
fn identifying_properties(schema: &TypeSchema) -> Vec<&str> {
    let identifier_paths =
        schema.primary_identifier.iter().chain(schema.additional_identifiers.iter().flatten());
    let mut names: Vec<&str> = identifier_paths.map(schema::PropertyPath::top).collect();
    let read_only_names = schema.read_only.iter().map(schema::PropertyPath::top);
    names.extend(read_only_names.filter(|name| name.ends_with("Arn") || name.ends_with("Id")));
    names
}

/// Converts the values in the body of a call to the JSON types that the schema demands.
fn coerce_body(schema: &TypeSchema, body: &mut Value) {
    match body {
        // The body of an update is a JSON Patch. Each value is converted as the property that it sets.
        Value::Array(operations) => {
            for operation in operations {
                let Some(name) = schema::patched_property(operation) else { continue };
                let mut property = json!({ name.as_str(): operation["value"].take() });
                schema::coerce(schema, &mut property);
                operation["value"] = property[name.as_str()].take();
            }
        }
        properties => schema::coerce(schema, properties),
    }
}
