//! Finds the uses of an attribute that would not work if its value were replaced by a dynamic reference.
//!
//! The planning of a stack asks for them when it decides whether and how an attribute can be treated as a secret.
//!
//! There are two such uses: `Fn::Split` would split the reference instead of the value, and one dynamic reference
//! cannot be part of another. The search compares the JSON text of expressions, so it may report a use that is none.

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
    pub is_in_dynamic_reference: bool,
}

impl AttributeUses {
    /// Searches the stack of the resource. If that passes the attribute to a nested stack, all stacks of the tree are searched.
    pub fn find(tree: &StackTree<'_>, address: &ResourceAddress, attribute: &str) -> Self {
        let (owning_path, logical_id) = address.parts();
        let spellings = Spellings {
            as_list: json!([logical_id, attribute]).to_string(),
            with_dot: format!("{logical_id}.{attribute}"),
        };

        let mut uses = Self::default();
        let Ok(owning_stack) = tree.stack(&owning_path) else { return uses };
        uses.search(&owning_stack.template, &spellings, &|text| spellings.occur_in(text));

        let is_passed_on = owning_stack
            .nested_resources()
            .any(|(_, nested)| spellings.occur_in(&nested.properties.to_string()));
        if !is_passed_on {
            return uses;
        }

        // The parameter that receives the attribute may be a list, whose value is split at commas without an
        // `Fn::Split`.
        uses.delimiters.insert(",".to_owned());
        for (path, stack) in tree.stacks() {
            if *path != owning_path {
                // In another stack, any parameter may carry the attribute.
                uses.search(&stack.template, &spellings, &|text| {
                    mentions_any_parameter(text, &stack.template)
                });
            }
        }
        uses
    }

    /// Adds the uses in one template. `may_contain_attribute` gets the JSON text of the input of an `Fn::Split`.
    fn search(
        &mut self,
        template: &Template,
        spellings: &Spellings,
        may_contain_attribute: &dyn Fn(&str) -> bool,
    ) {
        for expression in expressions(template) {
            self.add_delimiters(expression, may_contain_attribute);
            self.is_in_dynamic_reference |=
                dynamic_references(&expression.to_string()).any(|content| spellings.occur_in(content));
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

fn mentions_any_parameter(text: &str, template: &Template) -> bool {
    template.parameters.keys().any(|name| text.contains(name.as_str()))
}

/// Returns the properties of all resources and the values of all outputs.
fn expressions(template: &Template) -> impl Iterator<Item = &Value> {
    let properties = template.resources.values().map(|resource| &resource.properties);
    properties.chain(template.outputs.values().map(|output| &output.value))
}

/// Returns the content of each dynamic reference in the JSON of an expression, also if `Fn::Join` puts the reference together.
fn dynamic_references(expression: &str) -> impl Iterator<Item = &str> {
    expression.split(HEAD).skip(1).filter_map(|rest| rest.split(TAIL).next())
}
