//! Finds out whether templates use an attribute as a secret, and the uses that would not work if its value were replaced by a dynamic reference.
//!
//! cdkd may keep an attribute of a custom resource in Secrets Manager, and record only a dynamic reference to it
//! (`secrets/attribute_store/`). Two uses in a template need special care then:
//!
//! - `Fn::Split` would split the reference instead of the value. So cdkd has to know the delimiters, and keeps each
//!   part of the value by itself.
//! - The attribute may be the name in another dynamic reference, as in `{{resolve:secretsmanager:${Db.SecretName}}}`.
//!   One reference cannot contain another, so such an attribute has to remain plain text.
//!
//! Both searches look for the name of the attribute in the JSON text of expressions. That for delimiters may report too
//! much: it takes `Db.NameSuffix` for `Db.Name`. That for dynamic references matches whole names, and skips what a
//! condition turns off, because an attribute that it finds is recorded as plain text.

use std::collections::BTreeSet;

use indexmap::IndexMap;
use serde_json::{Value, json};

use crate::address::{ResourceAddress, StackPath};
use crate::secrets::dynamic_reference::{HEAD, TAIL};
use crate::secrets::used_attribute::secret_properties;
use crate::template::{OpenedStack, StackTree, Template, is_condition_met};

/// How templates use one attribute of one resource.
#[derive(Default)]
pub(crate) struct AttributeUses {
    /// The delimiters at which the attribute may be split.
    pub delimiters: BTreeSet<String>,
    /// Whether the whole attribute is part of a dynamic reference, and so of the name of a secret or a parameter.
    pub is_in_dynamic_reference: bool,
    /// Whether the attribute goes into a property that takes a secret, such as `SecretString`.
    pub is_used_as_secret: bool,
    /// The outputs of the root stack that have the attribute.
    pub outputs: Vec<String>,
}

impl AttributeUses {
    /// Searches the template of the stack that has the resource. If that stack passes the attribute to a nested stack,
    /// the templates of all other stacks of the tree are searched too.
    pub fn find(tree: &StackTree<'_>, address: &ResourceAddress, attribute: &str) -> Self {
        let (owning_path, logical_id) = address.parts();
        let spellings = Spellings {
            as_list: json!([logical_id, attribute]).to_string(),
            with_dot: format!("{logical_id}.{attribute}"),
        };

        let mut uses = Self::default();
        let Ok(owning_stack) = tree.stack(&owning_path) else { return uses };
        let names_attribute = |split_input: &str| spellings.occur_in(split_input);
        uses.search_splits(&owning_stack.template, &names_attribute);
        for value in with_receivers(tree, StackValue::attribute(owning_path.clone(), &logical_id, attribute))
        {
            // A nested stack whose condition is false is not in the tree.
            let Ok(stack) = tree.stack(&value.stack) else { continue };
            if value.stack.is_root() {
                let outputs = stack.template.outputs.iter();
                let with_value = outputs.filter(|(_, output)| value.occurs_in(&output.value.to_string()));
                uses.outputs.extend(with_value.map(|(name, _)| name.clone()));
            }
            for expression in active_expressions(stack) {
                let whole = whole_uses(expression, &stack.conditions);
                uses.is_in_dynamic_reference |=
                    dynamic_references(&whole).any(|content| value.occurs_in(content));
                uses.is_used_as_secret |=
                    secret_properties(expression).iter().any(|secret| value.occurs_in(&secret.to_string()));
            }
        }

        let is_passed_on = owning_stack
            .nested_resources()
            .any(|(_, nested)| spellings.occur_in(&nested.properties.to_string()));
        if !is_passed_on {
            return uses;
        }

        // The parameter that receives the attribute may be a `CommaDelimitedList`, whose value is split at commas
        // without an `Fn::Split`.
        uses.delimiters.insert(",".to_owned());
        for (path, stack) in tree.stacks() {
            if *path != owning_path {
                // The search does not track which parameter receives the attribute. So in another stack, every
                // `Fn::Split` of a parameter counts.
                uses.search_splits(&stack.template, &|text| mentions_any_parameter(text, &stack.template));
            }
        }
        uses
    }

    /// Adds the delimiters in one template. `may_contain_attribute` gets the JSON text of the value that an `Fn::Split`
    /// splits, and says whether that value may contain the attribute.
    fn search_splits(&mut self, template: &Template, may_contain_attribute: &dyn Fn(&str) -> bool) {
        for expression in expressions(template) {
            self.add_delimiters(expression, may_contain_attribute);
        }
    }

    /// Collects the delimiter of each `Fn::Split` in an expression whose input may contain the attribute.
    fn add_delimiters(&mut self, expression: &Value, may_contain_attribute: &dyn Fn(&str) -> bool) {
        if let Some(delimiter) = expression["Fn::Split"][0].as_str()
            && may_contain_attribute(&expression["Fn::Split"][1].to_string())
        {
            self.delimiters.insert(delimiter.to_owned());
        }

        match expression {
            Value::Array(items) => {
                for item in items {
                    self.add_delimiters(item, may_contain_attribute);
                }
            }
            Value::Object(members) => {
                for member in members.values() {
                    self.add_delimiters(member, may_contain_attribute);
                }
            }
            _ => {}
        }
    }
}

/// The two forms in which `Fn::GetAtt` and `Fn::Sub` name the attribute.
struct Spellings {
    /// `["Id","Attribute"]`
    as_list: String,
    /// `Id.Attribute`
    with_dot: String,
}

impl Spellings {
    fn occur_in(&self, text: &str) -> bool {
        text.contains(self.as_list.as_str()) || text.contains(self.with_dot.as_str())
    }
}

/// An attribute or a parameter, as the template of one stack refers to it.
#[derive(Clone, PartialEq)]
struct StackValue {
    stack: StackPath,
    /// The texts that stand for the value in the JSON of an expression.
    spellings: Vec<String>,
}

impl StackValue {
    fn attribute(stack: StackPath, logical_id: &str, attribute: &str) -> Self {
        let spellings = vec![
            json!([logical_id, attribute]).to_string(),
            format!(r#""{logical_id}.{attribute}""#),
            format!("${{{logical_id}.{attribute}}}"),
        ];
        Self { stack, spellings }
    }

    fn parameter(stack: StackPath, name: &str) -> Self {
        Self { stack, spellings: vec![format!(r#""Ref":"{name}""#), format!("${{{name}}}")] }
    }

    fn occurs_in(&self, text: &str) -> bool {
        self.spellings.iter().any(|spelling| text.contains(spelling.as_str()))
    }

    /// Returns what receives this value in other stacks: parameters of nested stacks, and outputs that the parent reads.
    fn receivers(&self, stack: &OpenedStack<'_>) -> Vec<Self> {
        let mut receivers = Vec::new();
        for (logical_id, resource) in stack.nested_resources() {
            if let Some(parameters) = resource.properties["Parameters"].as_object() {
                for (name, expression) in parameters {
                    if self.occurs_in(&whole_uses(expression, &stack.conditions)) {
                        receivers.push(Self::parameter(self.stack.child(logical_id), name));
                    }
                }
            }
        }

        if !self.stack.is_root() {
            let (parent, logical_id) = self.stack.address().parts();
            for (name, output) in &stack.template.outputs {
                if self.occurs_in(&whole_uses(&output.value, &stack.conditions)) {
                    receivers.push(Self::attribute(parent.clone(), &logical_id, &format!("Outputs.{name}")));
                }
            }
        }
        receivers
    }
}

/// Returns the JSON text of an expression without the parts that do not use a value as a whole.
fn whole_uses(expression: &Value, conditions: &IndexMap<String, bool>) -> String {
    let mut expression = expression.clone();
    remove_other_uses(&mut expression, conditions);
    expression.to_string()
}

/// Removes each `Fn::Select`: if a piece of a value names a secret, another piece may be a password. Also removes the
/// branch that an `Fn::If` does not take: a value that is a name in one branch may be a password in the other.
fn remove_other_uses(expression: &mut Value, conditions: &IndexMap<String, bool>) {
    if let Some(arguments) = expression.get("Fn::If") {
        *expression = match arguments[0].as_str().and_then(|name| conditions.get(name)) {
            Some(true) => arguments[1].clone(),
            Some(false) => arguments[2].clone(),
            None => Value::Null,
        };
        return remove_other_uses(expression, conditions);
    }

    match expression {
        Value::Object(members) if members.contains_key("Fn::Select") => *expression = Value::Null,
        Value::Object(members) => {
            members.values_mut().for_each(|member| remove_other_uses(member, conditions));
        }
        Value::Array(items) => items.iter_mut().for_each(|item| remove_other_uses(item, conditions)),
        _ => {}
    }
}

/// Returns a value, and all parameters and outputs of other stacks to which it is passed as a whole.
fn with_receivers(tree: &StackTree<'_>, start: StackValue) -> Vec<StackValue> {
    let mut seen = vec![start.clone()];
    let mut waiting = vec![start];
    while let Some(value) = waiting.pop() {
        let Ok(stack) = tree.stack(&value.stack) else { continue };
        for receiver in value.receivers(stack) {
            if !seen.contains(&receiver) {
                seen.push(receiver.clone());
                waiting.push(receiver);
            }
        }
    }
    seen
}

fn mentions_any_parameter(text: &str, template: &Template) -> bool {
    template.parameters.keys().any(|name| text.contains(name.as_str()))
}

/// Returns the properties of all resources and the values of all outputs.
fn expressions(template: &Template) -> impl Iterator<Item = &Value> {
    let properties = template.resources.values().map(|resource| &resource.properties);
    properties.chain(template.outputs.values().map(|output| &output.value))
}

/// Returns the properties of the resources and the values of the outputs that no condition turns off.
fn active_expressions<'s>(stack: &'s OpenedStack<'_>) -> Vec<&'s Value> {
    let mut active = Vec::new();
    for (_, resource) in stack.template.active_resources(&stack.conditions) {
        active.push(&resource.properties);
    }
    for output in stack.template.outputs.values() {
        if is_condition_met(output.condition.as_deref(), &stack.conditions) {
            active.push(&output.value);
        }
    }
    active
}

/// Returns the content of each dynamic reference in the JSON of an expression, also if `Fn::Join` puts the reference together.
/// It includes the closing braces, because the first of them may end a variable of `Fn::Sub`, as in `${Name}}}`.
fn dynamic_references(expression: &str) -> impl Iterator<Item = &str> {
    expression.split(HEAD).skip(1).filter_map(|rest| rest.split_inclusive(TAIL).next())
}
