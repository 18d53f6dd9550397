//! Finds what templates do with an attribute that they could not do with a reference to it.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::address::ResourceAddress;
use crate::secrets::dynamic_reference::{HEAD, TAIL};
use crate::template::{StackTree, Template};

#[derive(Default)]
pub(crate) struct AttributeUses {
    /// The delimiters at which it may be split.
    pub delimiters: BTreeSet<String>,
    /// Whether it is a part of a dynamic reference, and so of the name of a secret or a parameter.
    pub names_secret: bool,
}

impl AttributeUses {
    pub fn find(tree: &StackTree<'_>, address: &ResourceAddress, attribute: &str) -> Self {
        let (own_path, logical_id) = address.parts();
        let forms = [json!([logical_id, attribute]).to_string(), format!("{logical_id}.{attribute}")];
        let mentions = |text: &str| forms.iter().any(|form| text.contains(form.as_str()));

        let mut uses = Self::default();
        let Ok(own) = tree.stack(&own_path) else { return uses };
        let is_passed_on = own.nested_resources().any(|(_, nested)| mentions(&nested.properties.to_string()));
        if is_passed_on {
            // The parameter may be a list.
            uses.delimiters.insert(",".to_owned());
        }

        for (path, stack) in tree.stacks().filter(|(path, _)| is_passed_on || *path == own_path) {
            let has_it = |text: &str| {
                if path == own_path {
                    return mentions(text);
                }
                stack.template.parameters.keys().any(|name| text.contains(name.as_str()))
            };
            for expression in expressions(&stack.template) {
                uses.add_delimiters(expression, &has_it);
                uses.names_secret |= references(&expression.to_string()).any(mentions);
            }
        }
        uses
    }

    fn add_delimiters(&mut self, expression: &Value, has_it: &dyn Fn(&str) -> bool) {
        if let Some(delimiter) = expression["Fn::Split"][0].as_str()
            && has_it(&expression["Fn::Split"][1].to_string())
        {
            self.delimiters.insert(delimiter.to_owned());
        }

        match expression {
            Value::Array(items) => items.iter().for_each(|item| self.add_delimiters(item, has_it)),
            Value::Object(members) => members.values().for_each(|member| self.add_delimiters(member, has_it)),
            _ => {}
        }
    }
}

fn expressions(template: &Template) -> impl Iterator<Item = &Value> {
    let properties = template.resources.values().map(|resource| &resource.properties);
    properties.chain(template.outputs.values().map(|output| &output.value))
}

/// Returns what stands inside of the dynamic references in the JSON of an expression, also if `Fn::Join` puts them together.
fn references(expression: &str) -> impl Iterator<Item = &str> {
    expression.split(HEAD).skip(1).filter_map(|rest| rest.split(TAIL).next())
}
