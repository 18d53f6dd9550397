//! Expands loops: `"Fn::ForEach::Name": [identifier, collection, fragment]` repeats the entries of the map
//! `fragment` for each element of the collection. For example, `["N", ["A", "B"], {"Topic${N}": …}]` produces `TopicA`
//! and `TopicB`.
//!
//! A loop may be an entry of `Resources`, `Outputs` or `Conditions`, or a key in properties. Its collection
//! may depend on a parameter. So [`Template::expand`] is called after parameters are bound, and before
//! anything else in the template is evaluated.
//!
//! The *document* is the JSON of a template. `Template::parse` skips the loops in sections, and keeps the document.
//! `expand` rewrites a copy of the document, first here and then in `computed.rs`, and parses the result.
//!
//! Source: AWS CloudFormation User Guide, "`Fn::ForEach`" (transform `AWS::LanguageExtensions`).

use std::borrow::Cow;
use std::collections::BTreeSet;

use indexmap::IndexMap;
use serde_json::{Map, Value};

use super::computed::{has_computed_names, has_computed_policies};
use crate::error::{Code, Error, Result, TemplateLocation};
use crate::template::evaluate::evaluate;
use crate::template::{BoundParameters, Lookups, PseudoParameters, Scope, Template};
use crate::value::Node;

/// The beginning of the key of a loop.
pub(crate) const LOOP_PREFIX: &str = "Fn::ForEach::";
/// The sections that may contain loops.
const SECTIONS_WITH_LOOPS: [&str; 3] = ["Conditions", "Resources", "Outputs"];
/// The transform that a template must declare to use loops and computed names.
pub(crate) const LANGUAGE_EXTENSIONS: &str = "AWS::LanguageExtensions";
/// The number of entries that all loops of a template together may produce. Nested loops multiply their entries, so
/// without a limit a short template could fill the memory.
const MAX_ENTRIES: usize = 20_000;

/// Whether a document needs `Template::expand`, because it may contain one of these:
///
/// - A loop.
/// - A *computed name*, which is a function call in the place of a logical id, as in `{"Ref": {"Fn::Sub": …}}`.
/// - A *computed policy*, which is a function call as `DeletionPolicy` or `UpdateReplacePolicy`.
pub(super) fn needs_expansion(document: &Map<String, Value>) -> bool {
    any_map(document, &has_loop) || has_computed_names(document) || has_computed_policies(document)
}

pub(crate) fn has_loop(map: &Map<String, Value>) -> bool {
    map.keys().any(|key| key.starts_with(LOOP_PREFIX))
}

/// Whether the predicate is true for any map in the [`SECTIONS_WITH_LOOPS`], at any depth.
pub(crate) fn any_map(
    document: &Map<String, Value>,
    predicate: &dyn Fn(&Map<String, Value>) -> bool,
) -> bool {
    fn any_below(value: &Value, predicate: &dyn Fn(&Map<String, Value>) -> bool) -> bool {
        match value {
            Value::Array(items) => items.iter().any(|item| any_below(item, predicate)),
            Value::Object(map) => predicate(map) || map.values().any(|item| any_below(item, predicate)),
            _ => false,
        }
    }
    SECTIONS_WITH_LOOPS
        .iter()
        .filter_map(|section| document.get(*section))
        .any(|section| any_below(section, predicate))
}

impl Template {
    /// Returns the template with its loops expanded and its computed names and policies evaluated. If it has
    /// none of these, it is not copied.
    ///
    /// # Errors
    /// Returns [`Code::UnsupportedIntrinsic`] if the template does not declare the transform. Returns
    /// [`Code::InvalidIntrinsic`] for a malformed loop, and for a collection, a name or a policy that is not
    /// known before the deploy. The expanded template may also have errors that [`Template::parse`] reports.
    pub fn expand(&self, bound: &BoundParameters, pseudo: &PseudoParameters) -> Result<Cow<'_, Self>> {
        // `parse` keeps the raw document in `unexpanded` only if `needs_expansion` is true for it.
        let Some(document) = &self.unexpanded else { return Ok(Cow::Borrowed(self)) };
        let stack_location = TemplateLocation::stack(self.stack.as_str());
        let has_extensions = self.transform.iter().any(|name| name == LANGUAGE_EXTENSIONS);
        if !has_extensions && any_map(document, &has_loop) {
            return Err(Error::new(
                Code::UnsupportedIntrinsic,
                format!("`Fn::ForEach` needs the transform `{LANGUAGE_EXTENSIONS}`"),
            )
            .hint(format!("add `\"Transform\": \"{LANGUAGE_EXTENSIONS}\"` to the template"))
            .detail("fragment", "Fn::ForEach")
            .location(&stack_location));
        }
        let mut document = document.as_ref().clone();
        self.expand_loops(&mut document, bound, pseudo)?;
        self.compute_names_and_policies(&mut document, has_extensions, bound, pseudo)?;
        let expanded = self.parse_again(&document)?;
        // Nothing is left to expand. But `parse` takes `"Properties": {"Ref": {…}}`, a property that is called `Ref`,
        // for a computed name, and would leave `unexpanded` set.
        Ok(Cow::Owned(Self { unexpanded: None, ..expanded }))
    }

    /// Expands the loops in `document`. Their collections are evaluated with the parameters and mappings of `self`.
    pub(crate) fn expand_loops(
        &self,
        document: &mut Map<String, Value>,
        bound: &BoundParameters,
        pseudo: &PseudoParameters,
    ) -> Result<()> {
        let stack_location = TemplateLocation::stack(self.stack.as_str());
        let mut expansion =
            Expansion { template: self, bound, pseudo, remaining_entries: MAX_ENTRIES, errors: Vec::new() };
        for section in SECTIONS_WITH_LOOPS {
            if let Some(Value::Object(entries)) = document.get_mut(section) {
                // No loop encloses a section, so there are no variables yet.
                let mut variables = LoopVariables::new();
                expansion.expand_map(entries, &mut variables, &stack_location.down(section));
            }
        }
        Error::all(expansion.errors)
    }

    /// Parses `document`, which is a rewritten copy of this template's document, as a template of the same stack.
    pub(super) fn parse_again(&self, document: &Map<String, Value>) -> Result<Self> {
        Template::parse(&serde_json::to_vec(document).unwrap_or_default(), &self.stack)
    }
}

/// Expands the loops of one template.
struct Expansion<'e> {
    template: &'e Template,
    bound: &'e BoundParameters,
    pseudo: &'e PseudoParameters,
    /// The number of entries that loops may still produce.
    remaining_entries: usize,
    errors: Vec<Error>,
}

/// The three arguments of `Fn::ForEach`.
struct Loop {
    /// The name of the loop's variable, such as `N` for the key `Topic${N}`.
    identifier: String,
    /// An expression for the list of values that the variable takes, such as a `Ref` to a list parameter.
    collection: Value,
    /// The entries that are repeated for each element of the collection.
    fragment: Map<String, Value>,
}

/// The identifiers of the enclosing loops, each with its current value.
type LoopVariables = Vec<(String, String)>;

impl Expansion<'_> {
    /// Expands the loops in a value, and replaces the variables of the enclosing loops by their current values.
    fn expand_value(&mut self, value: &mut Value, variables: &mut LoopVariables, at: &TemplateLocation) {
        match value {
            Value::Array(items) => {
                for (index, item) in items.iter_mut().enumerate() {
                    self.expand_value(item, variables, &at.down(index.to_string()));
                }
            }
            Value::Object(map) => {
                if let Some(text) = referenced_variable(map, variables) {
                    *value = Value::String(text);
                } else {
                    self.expand_map(map, variables, at);
                }
            }
            Value::String(text) => substitute_variables(text, variables),
            _ => {}
        }
    }

    /// Replaces each loop in a map by the entries that it produces. In all other entries, replaces the variables in the
    /// key, and expands the value.
    fn expand_map(
        &mut self,
        map: &mut Map<String, Value>,
        variables: &mut LoopVariables,
        at: &TemplateLocation,
    ) {
        let keys_may_change = !variables.is_empty() || has_loop(map);
        if !keys_may_change {
            for (key, item) in map.iter_mut() {
                self.expand_value(item, variables, &at.down(key.as_str()));
            }
            return;
        }

        // The map is emptied and filled again, so that the entries of a loop take the position of the loop.
        for (key, mut item) in std::mem::take(map) {
            let here = at.down(key.as_str());
            if key.starts_with(LOOP_PREFIX) {
                self.expand_loop(&key, item, variables, map, &here);
                continue;
            }
            let mut name = key;
            substitute_variables(&mut name, variables);
            self.expand_value(&mut item, variables, &here);
            self.insert_entry(map, name, item, &here);
        }
    }

    /// Inserts an entry and reports an error if its name exists already.
    fn insert_entry(
        &mut self,
        map: &mut Map<String, Value>,
        name: String,
        item: Value,
        at: &TemplateLocation,
    ) {
        if map.contains_key(&name) {
            let hint = "use the identifier of the loop in the key, as `${Identifier}` or `&{Identifier}`";
            self.add_error(format!("`{name}` exists twice after the loops are expanded"), at, hint);
        }
        map.insert(name, item);
    }

    fn add_error(&mut self, message: String, at: &TemplateLocation, hint: &str) {
        // The detail `fragment` names the faulty part of the template. It has nothing to do with `Loop::fragment`.
        let faulty_key = at.path.last().cloned().unwrap_or_default();
        let error = Error::new(Code::InvalidIntrinsic, message).hint(hint).detail("fragment", faulty_key);
        self.errors.push(error.location(at));
    }

    /// Expands the loop `key` and inserts the entries that it produces into `map`.
    fn expand_loop(
        &mut self,
        key: &str,
        argument: Value,
        variables: &mut LoopVariables,
        map: &mut Map<String, Value>,
        at: &TemplateLocation,
    ) {
        // If `parse_loop` or `evaluate_collection` returns `None`, it has added the reason to `self.errors`.
        let Some(Loop { identifier, mut collection, fragment }) = self.parse_loop(key, argument, at) else {
            return;
        };
        if self.is_identifier_taken(&identifier, variables) {
            let message = format!(
                "the identifier `{identifier}` of `{key}` is already used by a parameter, a resource or a loop"
            );
            return self.add_error(message, at, "choose another identifier");
        }

        // Errors point to an index in the loop's argument, which is `[identifier, collection, fragment]`.
        let collection_location = at.down("1");
        let fragment_location = at.down("2");

        // The collection may use the variables of outer loops.
        self.expand_value(&mut collection, variables, &collection_location);
        let Some(elements) = self.evaluate_collection(key, &collection, &collection_location) else { return };

        // An empty fragment counts as one entry, so that the limit also ends a loop that produces nothing.
        let entries_per_element = fragment.len().max(1);
        for element in elements {
            let Some(remaining) = self.remaining_entries.checked_sub(entries_per_element) else {
                let message = format!("the loops of the template produce more than {MAX_ENTRIES} entries");
                return self.add_error(message, at, "loop over fewer values");
            };
            self.remaining_entries = remaining;
            variables.push((identifier.clone(), element));
            let mut entries = fragment.clone();
            self.expand_map(&mut entries, variables, &fragment_location);
            variables.pop();
            for (name, item) in entries {
                self.insert_entry(map, name, item, at);
            }
        }
    }

    /// Checks the form of the loop `key`. Returns `None` after an error.
    fn parse_loop(&mut self, key: &str, argument: Value, at: &TemplateLocation) -> Option<Loop> {
        let syntax_hint =
            "write the loop as `\"Fn::ForEach::Name\": [identifier, collection, {key: fragment}]`";
        let parts = match argument {
            Value::Array(parts) => <[Value; 3]>::try_from(parts).ok(),
            _ => None,
        };
        let Some([Value::String(identifier), collection, Value::Object(fragment)]) = parts else {
            let message = format!("`{key}` takes an identifier, a collection and the entries to repeat");
            self.add_error(message, at, syntax_hint);
            return None;
        };

        let loop_name = key.strip_prefix(LOOP_PREFIX).unwrap_or_default();
        if !is_alphanumeric(loop_name) || !is_alphanumeric(&identifier) {
            let message =
                format!("the name and the identifier of `{key}` must consist of letters and digits");
            self.add_error(message, at, syntax_hint);
            return None;
        }
        Some(Loop { identifier, collection, fragment })
    }

    /// Whether a parameter, a resource or an enclosing loop has this name.
    fn is_identifier_taken(&self, identifier: &str, variables: &LoopVariables) -> bool {
        self.template.parameters.contains_key(identifier)
            || self.template.resources.contains_key(identifier)
            || variables.iter().any(|(outer, _)| outer == identifier)
    }

    /// Evaluates the collection of a loop. It must be a list of strings that are known before the deploy.
    fn evaluate_collection(
        &mut self,
        key: &str,
        collection: &Value,
        at: &TemplateLocation,
    ) -> Option<Vec<String>> {
        // Loops may produce conditions, so no condition is decided yet, and a collection cannot use `Fn::If`.
        let no_conditions = IndexMap::new();
        let lookups = Lookups::default();
        let scope = Scope::before_deploy(self.template, self.bound, &no_conditions, self.pseudo, &lookups);
        let node = match evaluate(collection, &scope, at) {
            Ok(node) => node,
            Err(error) => {
                self.errors.push(error);
                return None;
            }
        };

        if let Some(reason) = node.unknown() {
            let message =
                format!("the collection of `{key}` must be known before the deploy; it is {reason}");
            self.add_error(message, at, "loop over a list, a parameter or a mapping");
            return None;
        }
        let Some(items) = as_strings(&node) else {
            let hint = "a parameter is a list if its type is `CommaDelimitedList` or `List<…>`";
            self.add_error(format!("the collection of `{key}` must be a list of strings"), at, hint);
            return None;
        };
        let mut seen = BTreeSet::new();
        if let Some(duplicate) = items.iter().find(|item| !seen.insert(item.as_str())) {
            let message = format!("the collection of `{key}` contains `{duplicate}` twice");
            self.add_error(message, at, "list each value once");
            return None;
        }
        Some(items)
    }
}

fn is_alphanumeric(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric())
}

/// Returns the items of a list as strings. Returns `None` unless the node is a list of known scalars without secrets.
fn as_strings(node: &Node) -> Option<Vec<String>> {
    let Node::List(items) = node else { return None };
    let mut strings = Vec::new();
    for item in items {
        let text = item.scalar_text()?;
        strings.push(text.as_plain()?.to_owned());
    }
    Some(strings)
}

/// Returns the value of a loop variable if the map is `{"Ref": identifier}`.
fn referenced_variable(map: &Map<String, Value>, variables: &LoopVariables) -> Option<String> {
    if map.len() != 1 {
        return None;
    }
    let name = map.get("Ref")?.as_str()?;
    variables.iter().find(|(identifier, _)| identifier == name).map(|(_, value)| value.clone())
}

/// Replaces `${Identifier}` by the value of the loop variable, and `&{Identifier}` by the letters and digits
/// of that value. For the value `10.0.0.0/16`, the key `Route&{Cidr}` becomes the valid logical id `Route1000016`.
fn substitute_variables(text: &mut String, variables: &LoopVariables) {
    for (identifier, value) in variables {
        let alphanumeric: String = value.chars().filter(char::is_ascii_alphanumeric).collect();
        for (sign, value) in [('$', value), ('&', &alphanumeric)] {
            let placeholder = format!("{sign}{{{identifier}}}");
            *text = text.replace(&placeholder, value);
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::template::testing::pseudo;
    use crate::template::{ParameterSources, bind};
    use serde_json::json;

    fn parsed(mut document: Value) -> Template {
        document["Transform"] = json!([LANGUAGE_EXTENSIONS]);
        document["Parameters"] = json!({
            "Names": {"Type": "CommaDelimitedList", "Default": "alpha,be-ta"},
            "One": {"Type": "String", "Default": "one"},
            "None": {"Type": "CommaDelimitedList", "Default": ""},
        });
        document["Mappings"] = json!({"M": {"alpha": {"Kinds": ["x", "y"]}, "beta": {"Kinds": ["z"]}}});
        Template::parse(document.to_string().as_bytes(), "Web").unwrap()
    }

    pub fn expanded(document: Value) -> Result<Template> {
        let template = parsed(document);
        let bound = bind(&template, &ParameterSources::default()).unwrap();
        template.expand(&bound, &pseudo()).map(Cow::into_owned)
    }

    pub fn topic(properties: &Value) -> Value {
        json!({"Type": "AWS::SNS::Topic", "Properties": properties})
    }

    #[test]
    fn loops_among_resources_outputs_and_conditions() {
        let template = expanded(json!({
            "Conditions": {"Fn::ForEach::C": ["N", {"Ref": "Names"}, {"Is&{N}": {"Fn::Equals": [{"Ref": "N"}, "alpha"]}}]},
            "Resources": {
                "First": topic(&json!({})),
                "Fn::ForEach::Topics": ["N", {"Ref": "Names"}, {
                    "Topic&{N}": {
                        "Type": "AWS::SNS::Topic", "Condition": "Is&{N}", "DependsOn": "First",
                        "Properties": {"TopicName": {"Ref": "N"}, "DisplayName": {"Fn::Sub": "${N}-${AWS::Region}-${!N}"}},
                    },
                }],
                "Last": topic(&json!({"Ref": {"Ref": "AWS::Region"}})),
            },
            "Outputs": {"Fn::ForEach::O": ["N", ["alpha"], {
                "Arn&{N}": {"Value": {"Fn::GetAtt": ["Topic&{N}", "TopicArn"]}, "Export": {"Name": {"Fn::Sub": "x-${N}"}}},
            }]},
        }))
        .unwrap();
        assert_eq!(
            template.resources.keys().collect::<Vec<_>>(),
            ["First", "Topicalpha", "Topicbeta", "Last"]
        );
        assert_eq!(
            template.resources["Topicbeta"].properties,
            json!({"TopicName": "be-ta", "DisplayName": {"Fn::Sub": "be-ta-${AWS::Region}-${!N}"}})
        );
        assert_eq!(template.resources["Topicbeta"].condition.as_deref(), Some("Isbeta"));
        assert_eq!(template.conditions["Isbeta"], json!({"Fn::Equals": ["be-ta", "alpha"]}));
        assert_eq!(template.outputs["Arnalpha"].value, json!({"Fn::GetAtt": ["Topicalpha", "TopicArn"]}));
        assert_eq!(template.outputs["Arnalpha"].export_name, Some(json!({"Fn::Sub": "x-alpha"})));
        assert!(template.unexpanded.is_none());
    }

    #[test]
    fn nested_loops_and_loops_in_properties() {
        let template = expanded(json!({"Resources": {
            "Fn::ForEach::Outer": ["N", ["alpha", "beta"], {
                "Fn::ForEach::Inner": ["K", {"Fn::FindInMap": ["M", {"Ref": "N"}, "Kinds"]}, {
                    "T${N}${K}": topic(&json!({"DisplayName": {"Fn::Join": ["", [{"Ref": "N"}, {"Ref": "K"}]]}})),
                }],
            }],
            "R": topic(&json!({"Map": {
                "Before": 1, "Fn::ForEach::P": ["N", {"Fn::Split": [",", "a,b"]}, {"Key${N}": [{"Ref": "N"}]}], "After": 2,
            }})),
            "Nothing": topic(&json!({"Fn::ForEach::P": ["N", [], {"Key${N}": 1}]})),
        }}))
        .unwrap();
        assert_eq!(
            template.resources.keys().collect::<Vec<_>>(),
            ["Talphax", "Talphay", "Tbetaz", "R", "Nothing"]
        );
        assert_eq!(
            template.resources["Talphay"].properties["DisplayName"],
            json!({"Fn::Join": ["", ["alpha", "y"]]})
        );
        assert_eq!(
            template.resources["R"].properties["Map"],
            json!({"Before": 1, "Keya": ["a"], "Keyb": ["b"], "After": 2})
        );
        assert_eq!(template.resources["Nothing"].properties, json!({}));
    }

    #[test]
    fn errors_in_loops_have_a_place() {
        let of = |key: &str, argument: Value| {
            expanded(json!({"Resources": {"First": topic(&json!({})), key: argument}})).map(|_| ()).map_err(
                |error| {
                    (
                        error.code(),
                        error.message().to_owned(),
                        error.template_location().unwrap().path.join("."),
                    )
                },
            )
        };
        let body = topic(&json!({}));
        let table = [
            ("Fn::ForEach::L", json!("x"), "takes an identifier"),
            ("Fn::ForEach::L", json!(["N", ["a"]]), "takes an identifier"),
            ("Fn::ForEach::L", json!([1, ["a"], {}]), "takes an identifier"),
            ("Fn::ForEach::", json!(["N", ["a"], {"T${N}": body}]), "letters and digits"),
            ("Fn::ForEach::L", json!(["N-1", ["a"], {"T${N}": body}]), "letters and digits"),
            ("Fn::ForEach::L", json!(["One", ["a"], {"T${N}": body}]), "is already used by"),
            ("Fn::ForEach::L", json!(["First", ["a"], {"T${N}": body}]), "is already used by"),
            ("Fn::ForEach::L", json!(["N", "a", {"T${N}": body}]), "must be a list of strings"),
            ("Fn::ForEach::L", json!(["N", {"Ref": "One"}, {"T${N}": body}]), "must be a list of strings"),
            ("Fn::ForEach::L", json!(["N", [{"Ref": "First"}], {"T${N}": body}]), "known before the deploy"),
            ("Fn::ForEach::L", json!(["N", ["a", "a"], {"T${N}": body}]), "contains `a` twice"),
            ("Fn::ForEach::L", json!(["N", ["a", "b"], {"T": body}]), "`T` exists twice"),
            ("Fn::ForEach::L", json!(["N", ["irst"], {"F${N}": body}]), "`First` exists twice"),
            ("Fn::ForEach::L", json!(["N", {"Ref": "Nope"}, {"T${N}": body}]), "`Nope` is neither"),
        ];
        for (key, argument, message) in table {
            let (code, said, path) = of(key, argument.clone()).unwrap_err();
            assert!(said.contains(message), "{argument}: {said}");
            assert!(code == Code::InvalidIntrinsic || code == Code::UnresolvedReference, "{argument}");
            assert!(path.starts_with(&format!("Resources.{key}")), "{path}");
        }
        let many: Vec<String> = (0..MAX_ENTRIES).map(|n| n.to_string()).collect();
        let (_, said, _) =
            of("Fn::ForEach::L", json!(["N", many, {"A${N}": body, "B${N}": body}])).unwrap_err();
        assert!(said.contains("more than 20000 entries"), "{said}");
        // An invalid name that a loop produces is reported like any other invalid name.
        let error = of("Fn::ForEach::L", json!(["N", {"Ref": "Names"}, {"T${N}": body}])).unwrap_err();
        assert_eq!((error.0, error.2.as_str()), (Code::InvalidTemplate, "Resources.Tbe-ta"));
        assert_eq!(
            of("Fn::ForEach::L", json!(["N", {"Ref": "None"}, {"T&{N}": body}])).map_err(|failure| failure.1),
            Ok(())
        );
    }

    #[test]
    fn t8_loops_need_the_transform_and_templates_without_loops_are_not_copied() {
        let document = json!({"Resources": {"Fn::ForEach::L": ["N", ["a"], {"T${N}": topic(&json!({}))}]}});
        let template = Template::parse(document.to_string().as_bytes(), "Web").unwrap();
        let error = template.expand(&BoundParameters::default(), &pseudo()).unwrap_err();
        assert_eq!(error.code(), Code::UnsupportedIntrinsic);
        assert!(error.message().contains(LANGUAGE_EXTENSIONS), "{error}");
        let plain = parsed(json!({"Resources": {"A": topic(&json!({}))}}));
        assert!(matches!(plain.expand(&BoundParameters::default(), &pseudo()), Ok(Cow::Borrowed(_))));
        // Conditions cannot be decided before the loops are expanded.
        let error =
            crate::template::conditions(&template, &BoundParameters::default(), &pseudo()).unwrap_err();
        assert_eq!(error.code(), Code::InternalError);
    }
}
