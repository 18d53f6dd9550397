//! Finds the properties in which AWS still has an old value of a secret, as after a rotation. The drift check reads the
//! current secrets, and passes them in. The results contain only paths and references, and nothing derived from a
//! secret's value.
//!
//! A direct comparison would fail, because AWS reorders lists and reformats values. Only [`compare`] knows these forms.
//! It skips *masks*, which stand in the deployed properties for the texts with secrets. So this module *fills* the
//! current value in for a mask, and checks whether [`compare`] then finds more differences.
//!
//! For example, a function's variable `URL` is `db://{{resolve:…}}@host`, and the secret is `new` now. If AWS has
//! `db://old@host`, filling in `db://new@host` adds a difference, so `URL` is outdated.
//!
//! `functions/drift/src/rotation.rs` gets the [`secret_texts`] of a resource, and builds a [`SecretComparison`]. It
//! reads the secrets only for the texts that AWS returns (`is_returned`), and passes them to `outdated`.

use serde_json::Value;

use crate::json;
use crate::resource_types::facts;
use crate::schema::{self, PropertyPath, TypeSchema};
use crate::secrets::attribute_store::{is_in_attribute_store, text_to_encode};
use crate::secrets::dynamic_reference::HEAD as REFERENCE_PREFIX;
use crate::stack_plan::live::compare::{Difference, compare, deployed};
use crate::stack_plan::live::resource::Resource;
use crate::stack_plan::live::shown::HIDDEN;
use crate::stack_plan::{colliding_properties, comparable};
use crate::state::ResourceState;
use crate::value::{MASK, Node, Secret, Text};

/// A text that no resource has. If filling it in causes no difference, AWS does not return the text that it replaces.
const PROBE_VALUE: &str = "a value that no resource has";

/// What services write in the place of a value that they do not return, in lower case.
const MASKS_OF_AWS: [&str; 3] = ["***", "redacted", "hidden_due_to_security_reasons"];

/// A text in the properties of a resource that has dynamic references to secrets.
#[derive(Clone, Debug, PartialEq)]
pub struct SecretText {
    /// The JSON pointer to the text in the properties.
    pointer: String,
    pub text: Text,
}

impl SecretText {
    /// Returns the path of the text for people, such as `Environment.Variables.PASSWORD`.
    pub fn location(&self) -> String {
        json::pointer_segments(&self.pointer).collect::<Vec<_>>().join(".")
    }

    /// Returns the top-level property that contains the text, such as `Environment`.
    pub fn property(&self) -> String {
        json::pointer_segments(&self.pointer).next().unwrap_or_default()
    }
}

/// A text as a deploy would send it now. It has plaintexts, so it cannot be printed.
pub struct CurrentText<'p> {
    pub source: &'p SecretText,
    pub value: &'p str,
    /// Each secret of the text with its plaintext.
    pub secrets: Vec<(&'p Secret, &'p str)>,
}

/// A text whose value in AWS differs from what a deploy would send now.
#[derive(Clone, Debug, PartialEq)]
pub struct OutdatedText {
    pub source: SecretText,
    /// The dynamic references whose current values AWS lacks.
    references: Vec<String>,
}

impl OutdatedText {
    /// Returns the entry for the report. Neither the old nor the new value may be shown, so `before` lists the outdated
    /// references instead.
    ///
    /// No reference is outdated if somebody has only edited the text around the secrets, such as the host in a URL.
    /// `before` is then the mask.
    pub fn difference(&self) -> Difference {
        let before = if self.references.is_empty() { MASK.to_owned() } else { self.references.join(", ") };
        Difference { property: self.source.location(), before: Some(before.into()), now: Some(HIDDEN.into()) }
    }
}

/// Returns the references of a difference that [`OutdatedText::difference`] has made, or `None` for any other difference.
/// The report uses them to say that the property "does not have the current value of" these references.
pub(super) fn references_in(difference: &Difference) -> Option<&str> {
    let before = difference.before.as_ref()?.as_str()?;
    let now = difference.now.as_ref()?;
    let is_outdated_text = before.starts_with(REFERENCE_PREFIX) && *now == HIDDEN;
    is_outdated_text.then_some(before)
}

/// Returns the texts of a resource with dynamic references, apart from those that the next deploy sends anyway.
pub fn secret_texts(state: &ResourceState) -> Vec<SecretText> {
    let parsed_properties = state.parsed_properties();
    let root_pointer = "";

    let mut texts = Vec::new();
    collect_texts(&parsed_properties, root_pointer, &mut texts);
    texts.retain(|text| !is_marked_for_revert(state, text));
    texts
}

/// Whether an earlier check has marked the property of a text as drifted, so that the next deploy sends it.
fn is_marked_for_revert(state: &ResourceState, text: &SecretText) -> bool {
    state.changed_by_hand().any(|name| name == text.property())
}

/// Adds the texts with dynamic references in `node`, which is at the JSON pointer `pointer`.
fn collect_texts(node: &Node, pointer: &str, texts: &mut Vec<SecretText>) {
    match node {
        Node::Text(text) if has_dynamic_references(text) => {
            texts.push(SecretText { pointer: pointer.to_owned(), text: text.clone() });
        }
        Node::List(items) => {
            for (index, item) in items.iter().enumerate() {
                collect_texts(item, &format!("{pointer}/{index}"), texts);
            }
        }
        Node::Map(members) => {
            for (name, member) in members {
                collect_texts(member, &json::member_pointer(pointer, name), texts);
            }
        }
        _ => {}
    }
}

fn has_dynamic_references(text: &Text) -> bool {
    text.secrets().any(|secret| !dynamic_references_of(secret).is_empty())
}

/// Returns the dynamic references that the app has written for a secret.
fn dynamic_references_of(secret: &Secret) -> Vec<String> {
    // The secret may stand for the Base64 of a text, which has references itself.
    if let Some(encoded) = text_to_encode(secret) {
        return encoded.secrets().flat_map(dynamic_references_of).collect();
    }

    // Two kinds of secrets do not come from a reference of the app, and nobody rotates them: a secret that AWS has
    // generated for a resource, and a sensitive attribute that cdkd keeps in an attribute store.
    let is_generated_by_aws = secret.minted.is_some();
    let is_kept_by_cdkd = is_in_attribute_store(secret);
    if is_generated_by_aws || is_kept_by_cdkd {
        return Vec::new();
    }

    if secret.token.starts_with(REFERENCE_PREFIX) { vec![secret.token.clone()] } else { Vec::new() }
}

/// A value to fill in for the mask at a JSON pointer.
#[derive(Clone, Copy)]
struct Filling<'f> {
    pointer: &'f str,
    value: &'f str,
}

/// Leaves all masks in place, so that the comparison skips each text with a secret.
const NO_FILLINGS: &[Filling<'static>] = &[];

/// Compares the texts of one resource with what AWS has.
pub struct SecretComparison<'c> {
    state: &'c ResourceState,
    resource: &'c Resource,
    schema: TypeSchema,
    /// The properties on record, with a mask for each text that has a secret.
    masked: Value,
    /// The properties in AWS, with a mask for each value that AWS withholds.
    model: Value,
}

impl<'c> SecretComparison<'c> {
    pub fn new(state: &'c ResourceState, resource: &'c Resource, model: &Value) -> Self {
        // Create-only properties are compared too. Nobody can change them in AWS, but their secrets can be rotated.
        let mut schema = schema::lookup(&resource.type_name).unwrap_or_default().into_owned();
        schema.create_only.clear();

        let model = mask_withheld_values(&resource.type_name, model);
        Self { state, resource, schema, masked: deployed(state), model }
    }

    /// Whether AWS returns `candidate`, which is one of `all_texts`. The test fills in `PROBE_VALUE`, and needs no
    /// plaintext. So the check never reads a secret that AWS does not return, such as a database's password.
    pub fn is_returned(&self, candidate: &SecretText, all_texts: &[SecretText]) -> bool {
        let probes: Vec<Filling<'_>> =
            all_texts.iter().map(|other| Filling { pointer: &other.pointer, value: PROBE_VALUE }).collect();
        self.makes_difference(Filling { pointer: &candidate.pointer, value: PROBE_VALUE }, &probes)
    }

    /// Returns the texts for which AWS has other values.
    pub fn outdated(&self, current_texts: &[CurrentText<'_>]) -> Vec<OutdatedText> {
        let all_fillings: Vec<Filling<'_>> = current_texts
            .iter()
            .map(|current| Filling { pointer: &current.source.pointer, value: current.value })
            .collect();
        // If AWS has all current values, no single text needs to be tested.
        if !self.adds_differences(&all_fillings, NO_FILLINGS) {
            return Vec::new();
        }

        let mut outdated = Vec::new();
        for (current, filling) in current_texts.iter().zip(&all_fillings) {
            if self.makes_difference(*filling, &all_fillings) {
                let references = self.changed_references(current);
                outdated.push(OutdatedText { source: current.source.clone(), references });
            }
        }
        outdated
    }

    /// Whether `filling` causes a difference, either alone or together with the rest of `all_fillings`.
    ///
    /// Both tests are needed:
    ///
    /// - A state machine has two secrets in its `DefinitionSubstitutions`. While one of them is still a mask, the whole
    ///   definition is skipped. So a filling alone changes nothing.
    /// - A list item has two outdated secrets, but can count as a single difference. So a filling adds nothing to the
    ///   count if the other one is already there.
    fn makes_difference(&self, filling: Filling<'_>, all_fillings: &[Filling<'_>]) -> bool {
        if self.adds_differences(&[filling], NO_FILLINGS) {
            return true;
        }

        let other_fillings: Vec<Filling<'_>> =
            all_fillings.iter().copied().filter(|other| other.pointer != filling.pointer).collect();
        self.adds_differences(all_fillings, &other_fillings)
    }

    /// Whether the properties differ from AWS in more places with `fillings` than with `fewer_fillings`.
    fn adds_differences(&self, fillings: &[Filling<'_>], fewer_fillings: &[Filling<'_>]) -> bool {
        self.count_differences(fillings) > self.count_differences(fewer_fillings)
    }

    /// Counts the differences from AWS after these values are filled into the masked properties.
    fn count_differences(&self, fillings: &[Filling<'_>]) -> usize {
        let mut properties = self.masked.clone();
        for filling in fillings {
            if let Some(location) = properties.pointer_mut(filling.pointer) {
                *location = filling.value.into();
            }
        }

        // AWS stores an inline policy once for each of its roles, users and groups. `self.resource` is one such *part*.
        let mut parts = schema::expand(self.state.type_name(), &properties).into_iter().flatten();
        if let Some(part) = parts.find(|part| part.key == self.resource.part) {
            properties = part.desired;
        }
        // Only differences from the template count here, so no baseline of an earlier check is needed.
        let baseline = None;
        compare(&self.schema, &properties, baseline, &self.model).deployed.len()
    }

    /// Returns the references in an outdated text whose values AWS lacks. In a URL, that may be the password but not
    /// the host.
    fn changed_references(&self, current: &CurrentText<'_>) -> Vec<String> {
        let live_property = &self.model[current.source.property()];
        let mut changed = Vec::new();
        for (secret, plaintext) in &current.secrets {
            let aws_has_value =
                json::strings(live_property).any(|live_string| live_string.contains(plaintext));
            if !aws_has_value {
                changed.extend(dynamic_references_of(secret));
            }
        }

        changed.sort();
        changed.dedup();
        changed
    }
}

/// Returns the properties in AWS, with cdkd's mask for each text that AWS withholds.
fn mask_withheld_values(type_name: &str, model: &Value) -> Value {
    let mut model = model.clone();
    for (name, property) in model.as_object_mut().into_iter().flatten() {
        let is_always_returned = facts(type_name).drift.always_returned.contains(name);
        json::edit_strings(property, &mut |text| {
            // An empty text may be a value that AWS withholds. But AWS always returns some properties, such as a
            // function's `Environment`. An empty text there means that somebody has emptied it.
            let is_left_empty_by_aws = text.is_empty() && !is_always_returned;
            if is_left_empty_by_aws || contains_mask_of_aws(text) {
                MASK.clone_into(text);
            }
        });
    }
    model
}

fn contains_mask_of_aws(text: &str) -> bool {
    let lower_case = text.to_lowercase();
    MASKS_OF_AWS.iter().any(|mask| lower_case.contains(mask))
}

/// Whether a revert can give a resource the current value of a text. It can update a function's variable, and it can
/// replace an ECS task definition, which loses nothing. It cannot change the `MasterUsername` of a database.
pub fn can_revert_update_secret(state: &ResourceState, text: &SecretText) -> bool {
    // A type that cdkd deploys in parts, such as `AWS::IAM::Policy`, gets its parts written again.
    if schema::is_expanded(state.type_name()) {
        return true;
    }

    let schema = schema::lookup(state.type_name()).unwrap_or_default();
    if revert_may_replace(state, &schema, text) {
        is_safe_to_replace(state, &schema)
    } else {
        !is_in_create_only_property(&schema, text)
    }
}

/// Whether the plan of a revert, which sends the property of `text` again, may replace the resource.
fn revert_may_replace(state: &ResourceState, schema: &TypeSchema, text: &SecretText) -> bool {
    // A revert marks the property as changed by hand, and then plans a deploy. This imitates that plan's comparison.
    let mut marked_as_drifted = state.clone();
    marked_as_drifted.add_changed_by_hand([text.property().as_str()]);
    let before = comparable(&marked_as_drifted, &state.parsed_properties());

    let supports_updates = schema.mutable();
    schema.may_replace(&before, state.properties()) || !supports_updates
}

/// Whether a resource may be replaced only to give it the current value of a secret.
fn is_safe_to_replace(state: &ResourceState, schema: &TypeSchema) -> bool {
    // Only a few types are known to lose nothing in a replacement, such as task definitions and SNS subscriptions.
    let loses_nothing = facts(state.type_name()).drift.is_replaced_for_secrets;
    let is_managed_by_cloudformation = state.stack().is_some();
    if !loses_nothing || is_managed_by_cloudformation {
        return false;
    }

    // The new resource could not be created beside the old one if both need the same name. The old and the new
    // properties are both the recorded ones, because a revert does not change the template.
    let fixed_names = colliding_properties(schema, state.properties(), state.properties());
    fixed_names.is_empty()
}

fn is_in_create_only_property(schema: &TypeSchema, text: &SecretText) -> bool {
    let path = PropertyPath::new(json::pointer_segments(&text.pointer));
    let mut create_only_paths = schema.create_only.iter().chain(&schema.conditional_create_only);
    create_only_paths.any(|create_only_path| create_only_path.covers(&path))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::stack_plan::live::resource::readable_resources;

    const KEY: &str = "{{resolve:secretsmanager:app:SecretString:key::}}";
    const USER: &str = "{{resolve:secretsmanager:app:SecretString:user::}}";

    fn state(type_name: &str, properties: &Value) -> ResourceState {
        let mut state = ResourceState::new(type_name, "id");
        state.set_properties(properties.clone());
        state
    }

    /// Returns properties with a value for the key. The user is always the same.
    fn resolved(properties: &Value, key: &str) -> Value {
        properties.to_string().replace(KEY, key).replace(USER, "alice").parse().unwrap()
    }

    /// Returns the outdated texts, if the key is `new-key` now.
    fn outdated(state: &ResourceState, model: &Value) -> Vec<Difference> {
        let resource = readable_resources(&"R".into(), state).unwrap().remove(0);
        let comparison = SecretComparison::new(state, &resource, model);
        let texts = secret_texts(state);
        assert!(texts.iter().all(|text| comparison.is_returned(text, &texts)), "{model}");

        let values: Vec<Value> =
            texts.iter().map(|text| resolved(&json!(text.text.stored()), "new-key")).collect();
        let mut current = Vec::new();
        for (source, value) in texts.iter().zip(&values) {
            let plain = |secret: &Secret| if secret.token == KEY { "new-key" } else { "alice" };
            let secrets = source.text.secrets().map(|secret| (secret, plain(secret))).collect();
            current.push(CurrentText { source, value: value.as_str().unwrap(), secrets });
        }
        comparison.outdated(&current).iter().map(OutdatedText::difference).collect()
    }

    #[test]
    fn a_rotation_names_the_place_and_the_reference_whose_value_has_changed() {
        let variables = json!([{ "Name": "USER", "Value": USER }, { "Name": "KEY", "Value": KEY }]);
        for (type_name, properties, location) in [
            (
                "AWS::Lambda::Function",
                json!({ "Environment": { "Variables": { "USER": USER, "URL": format!("db://{USER}:{KEY}@db") } } }),
                "Environment.Variables.URL",
            ),
            (
                "AWS::ECS::TaskDefinition",
                json!({ "ContainerDefinitions": [{ "Name": "web", "Environment": variables }] }),
                "ContainerDefinitions.0.Environment.1.Value",
            ),
            ("AWS::SNS::Subscription", json!({ "Endpoint": format!("https://pager/{KEY}") }), "Endpoint"),
            (
                "AWS::StepFunctions::StateMachine",
                json!({ "DefinitionString": format!(r#"{{"Comment": "{KEY}"}}"#) }),
                "DefinitionString",
            ),
        ] {
            let state = state(type_name, &properties);
            assert_eq!(outdated(&state, &resolved(&properties, "new-key")), [], "{type_name}");

            let [difference] = outdated(&state, &resolved(&properties, "old-key")).try_into().unwrap();
            assert_eq!((difference.property.as_str(), references_in(&difference)), (location, Some(KEY)));
            assert!(!json!(difference).to_string().contains("-key"));
        }
    }

    #[test]
    fn another_order_or_form_and_changes_of_other_values_are_no_rotation() {
        let properties = json!({ "ContainerDefinitions": [{ "Name": "web", "Command": [USER, KEY] }] });
        let model =
            json!({ "ContainerDefinitions": [{ "Name": "web", "Cpu": 0, "Command": ["new-key", "alice"] }] });
        assert_eq!(outdated(&state("AWS::ECS::TaskDefinition", &properties), &model), []);

        let properties = json!({ "Timeout": 5, "Environment": { "Variables": { "KEY": KEY } } });
        let model =
            json!({ "Timeout": 9, "Environment": { "Variables": { "KEY": "new-key", "DEBUG": "1" } } });
        assert_eq!(outdated(&state("AWS::Lambda::Function", &properties), &model), []);
    }

    #[test]
    fn policies_and_substitutions_are_compared_as_aws_has_them() {
        let document =
            json!({ "Statement": [{ "Effect": "Allow", "Condition": { "StringEquals": { "k": KEY } } }] });
        let policy = json!({ "PolicyName": "p", "Roles": ["r"], "PolicyDocument": document });
        let machine = json!({
            "DefinitionString": r#"{"Comment": "${User} ${Key}"}"#, "DefinitionSubstitutions": { "User": USER, "Key": KEY },
        });
        for (key, is_outdated) in [("new-key", false), ("old-key", true)] {
            let model = json!({ "PolicyDocument": resolved(&document, key) });
            assert_eq!(!outdated(&state("AWS::IAM::Policy", &policy), &model).is_empty(), is_outdated);

            let model = json!({ "DefinitionString": format!(r#"{{"Comment":"alice {key}"}}"#) });
            let found = outdated(&state("AWS::StepFunctions::StateMachine", &machine), &model);
            assert_eq!(found.iter().any(|found| references_in(found) == Some(KEY)), is_outdated);
        }
    }

    #[test]
    fn what_aws_leaves_out_or_masks_is_not_returned() {
        for (type_name, properties, model) in [
            ("AWS::RDS::DBInstance", json!({ "MasterUserPassword": KEY }), json!({})),
            ("AWS::SNS::Topic", json!({ "DisplayName": KEY }), json!({})),
            (
                "AWS::SNS::Subscription",
                json!({ "Endpoint": format!("https://u:{KEY}@pager") }),
                json!({ "Endpoint": "https://u:****@pager" }),
            ),
        ] {
            let state = state(type_name, &properties);
            let resource = readable_resources(&"R".into(), &state).unwrap().remove(0);
            let texts = secret_texts(&state);
            assert!(!SecretComparison::new(&state, &resource, &model).is_returned(&texts[0], &texts));
        }
    }

    #[test]
    fn a_revert_replaces_only_what_is_known_to_lose_nothing() {
        for (type_name, properties, expected) in [
            ("AWS::Lambda::Function", json!({ "Environment": { "Variables": { "KEY": KEY } } }), true),
            (
                "AWS::ECS::TaskDefinition",
                json!({ "Family": "f", "ContainerDefinitions": [{ "Image": KEY }] }),
                true,
            ),
            ("AWS::SNS::Subscription", json!({ "Endpoint": KEY }), true),
            ("AWS::RDS::DBInstance", json!({ "MasterUsername": USER }), false),
            ("AWS::RDS::DBCluster", json!({ "MasterUsername": USER }), false),
            ("AWS::ApiGateway::ApiKey", json!({ "Name": "partner", "Value": KEY }), false),
        ] {
            let state = state(type_name, &properties);
            assert_eq!(can_revert_update_secret(&state, &secret_texts(&state)[0]), expected, "{type_name}");
        }
    }

    #[test]
    fn an_emptied_variable_lacks_its_secret_and_an_edit_around_a_secret_is_no_rotation() {
        let variables = |url: &str| json!({ "Environment": { "Variables": { "URL": url } } });
        let function = state("AWS::Lambda::Function", &variables(&format!("db://{KEY}@day")));

        let [emptied] = outdated(&function, &variables("")).try_into().unwrap();
        assert_eq!(references_in(&emptied), Some(KEY));

        let [edited] = outdated(&function, &variables("db://new-key@night")).try_into().unwrap();
        assert_eq!(edited.before, Some(json!(MASK)));
    }
}
