//! Finds the uses of an attribute that would not work if its value were replaced by a dynamic reference.
//!
//! There are two: `Fn::Split` would split the reference instead of the value, and one dynamic reference cannot be part of another.
//! The search compares the JSON text of expressions, so it may report a use that is none.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::address::ResourceAddress;
use crate::secrets::dynamic_reference::{HEAD, TAIL};
use crate::template::{StackTree, Template};

/// How templates use one attribute of one resource.
#[derive(Default)]
pub(crate) struct AttributeUses {
    /// The delimiters at which the attribute may be split.
    pub delimiters: BTreeSet<String>,
    /// Whether the attribute is part of a dynamic reference, and so of the name of a secret or a parameter.
    pub names_secret: bool,
}

impl AttributeUses {
    /// Searches the stack of the resource. If that passes the attribute to a nested stack, all stacks of the tree are searched.
    pub fn find(tree: &StackTree<'_>, address: &ResourceAddress, attribute: &str) -> Self {
        let (owning_path, logical_id) = address.parts();

        // The two forms in which `Fn::GetAtt` and `Fn::Sub` name the attribute: `["Id","Attribute"]` and `Id.Attribute`.
        let spellings = [json!([logical_id, attribute]).to_string(), format!("{logical_id}.{attribute}")];
        let mentions_attribute =
            |text: &str| spellings.iter().any(|spelling| text.contains(spelling.as_str()));

        let mut uses = Self::default();
        let Ok(owning_stack) = tree.stack(&owning_path) else { return uses };
        let is_passed_on = owning_stack
            .nested_resources()
            .any(|(_, nested)| mentions_attribute(&nested.properties.to_string()));
        if is_passed_on {
            // The parameter may be a list.
            uses.delimiters.insert(",".to_owned());
        }

        for (path, stack) in tree.stacks().filter(|(path, _)| is_passed_on || *path == owning_path) {
            let may_contain_attribute = |text: &str| {
                if path == owning_path {
                    return mentions_attribute(text);
                }
                // In another stack, any parameter may carry the attribute.
                stack.template.parameters.keys().any(|name| text.contains(name.as_str()))
            };
            for expression in expressions(&stack.template) {
                uses.add_delimiters(expression, &may_contain_attribute);
                uses.names_secret |= dynamic_references(&expression.to_string()).any(mentions_attribute);
            }
        }
        uses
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

fn expressions(template: &Template) -> impl Iterator<Item = &Value> {
    let properties = template.resources.values().map(|resource| &resource.properties);
    properties.chain(template.outputs.values().map(|output| &output.value))
}

/// Returns the content of each dynamic reference in the JSON of an expression, also if `Fn::Join` puts the reference together.
fn dynamic_references(expression: &str) -> impl Iterator<Item = &str> {
    expression.split(HEAD).skip(1).filter_map(|rest| rest.split(TAIL).next())
}
