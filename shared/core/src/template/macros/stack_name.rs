//! Gives macros the name of the user's stack instead of that of the temporary stack. Start at [`with_stack_name`].

use serde_json::{Value, json};

use super::hidden::substitute;
use super::{Document, FN_TRANSFORM, STACK_NAME, declared_macros, name_of};
use crate::address::flatten;
use crate::template::syntax::loops::LANGUAGE_EXTENSIONS;

/// Replaces `AWS::StackName` by the name of the user's stack wherever a macro would see its value. The change set
/// belongs to a temporary stack, so the macro would otherwise get the name of that stack.
///
/// A macro always sees the value in the arguments of its `Fn::Transform`. If `AWS::LanguageExtensions` runs before a
/// macro of the user, it writes the value into the whole template, so the name is replaced everywhere.
pub(super) fn with_stack_name(document: Document, stack: &str) -> Document {
    // `flatten` gives a nested stack the name that it has in templates.
    let name = json!(flatten(stack));
    let is_needed_everywhere = has_user_macro_after_language_extensions(&document);
    let mut document = Value::Object(document);
    if is_needed_everywhere {
        substitute(&mut document, STACK_NAME, &name);
    } else {
        write_stack_name_into_calls(&mut document, &name);
    }
    if let Value::Object(document) = document { document } else { Document::new() }
}

fn has_user_macro_after_language_extensions(document: &Document) -> bool {
    let names = declared_macros(document).filter_map(name_of);
    names.skip_while(|name| *name != LANGUAGE_EXTENSIONS).any(|name| !name.starts_with("AWS::"))
}

/// Replaces `AWS::StackName` by `name` in the arguments of each `Fn::Transform`.
fn write_stack_name_into_calls(value: &mut Value, name: &Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| write_stack_name_into_calls(item, name)),
        Value::Object(members) => {
            for (key, member) in members {
                if key == FN_TRANSFORM {
                    substitute(member, STACK_NAME, name);
                } else {
                    write_stack_name_into_calls(member, name);
                }
            }
        }
        _ => {}
    }
}
