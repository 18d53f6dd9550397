//! Replaces texts and values that CloudFormation must not see, or would not return as they are, before macros run.
//!
//! | original | placeholder |
//! |---|---|
//! | `{{resolve:` | `{{cdkd-Resolve:` |
//! | a letter outside ASCII, such as `ü` | `cdkdLetter0000fc` |
//! | a parameter whose value is secret or unknown | `cdkdvalue0x` |
//!
//! Each placeholder also has a second spelling. `comparison` runs the macros with both, to see whether the result depends on it.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use regex_lite::{Captures, Regex};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::error::{Code, Error, Result};

/// The beginning of a dynamic reference. It is hidden because CloudFormation would look for its target, which an earlier stack of the
/// run may have yet to create.
const REFERENCE_START: &str = "{{resolve:";
const HIDDEN_REFERENCE_START: &str = "{{cdkd-Resolve:";

/// The first and the second spelling of the prefixes of a hidden letter and of a hidden dynamic reference.
const SPELLINGS: [(&str, &str); 2] = [("cdkdLetter", "zqLetter"), (HIDDEN_REFERENCE_START, "{{zq-Resolve:")];

/// Gives the hidden texts in a value their second spelling. Returns whether there are any.
pub(super) fn respell_texts(value: &mut Value) -> bool {
    let before = value.clone();
    for (first_spelling, second_spelling) in SPELLINGS {
        edit_texts(value, &|text| text.replace(first_spelling, second_spelling));
    }
    *value != before
}

/// Hides dynamic references, and letters outside ASCII, which CloudFormation would return as question marks
/// (<https://github.com/aws-cloudformation/cloudformation-coverage-roadmap/issues/814>).
pub(super) fn hide_texts(value: &mut Value) {
    let hide_letter = |letter: char| {
        if letter.is_ascii() { letter.to_string() } else { format!("cdkdLetter{:06x}", u32::from(letter)) }
    };
    edit_texts(value, &|text| {
        text.replace(REFERENCE_START, HIDDEN_REFERENCE_START).chars().map(hide_letter).collect()
    });
}

/// Reverses [`hide_texts`]. The placeholders have letters of both cases, so they show whether a macro has changed the case of a text.
///
/// # Errors
/// Returns `UnsupportedIntrinsic` if a macro has changed the case of a dynamic reference.
pub(super) fn reveal_texts(value: &mut Value) -> Result<()> {
    static HIDDEN_LETTER: LazyLock<Option<Regex>> =
        LazyLock::new(|| Regex::new("(?i)(?:cdkd|zq)(letter)([0-9a-f]{6})").ok());
    let Some(pattern) = &*HIDDEN_LETTER else { return Ok(()) };

    // Group 1 is the word `letter`, in the case in which it has come back. Group 2 is the code point.
    let reveal_letter = |captures: &Captures<'_>| {
        let Some(letter) = u32::from_str_radix(&captures[2], 16).ok().and_then(char::from_u32) else {
            return captures[0].to_owned();
        };
        // A change of case that a macro has made to the placeholder is made to the real letter too.
        match &captures[1] {
            "LETTER" => letter.to_uppercase().collect(),
            "letter" => letter.to_lowercase().collect(),
            _ => String::from(letter),
        }
    };

    // A hidden dynamic reference may have either spelling, so the second becomes the first before that is revealed.
    let [_, (first_spelling, second_spelling)] = SPELLINGS;
    edit_texts(value, &|text| {
        pattern
            .replace_all(text, reveal_letter)
            .replace(second_spelling, first_spelling)
            .replace(first_spelling, REFERENCE_START)
    });

    if value.to_string().to_lowercase().contains(&HIDDEN_REFERENCE_START.to_lowercase()) {
        return Err(Error::new(
            Code::UnsupportedIntrinsic,
            "a macro has changed the text of a dynamic reference, so cdkd cannot resolve it",
        )
        .hint("let the macro pass `{{resolve:…}}` through unchanged, or give it a literal value"));
    }
    Ok(())
}

/// Changes all strings and keys.
fn edit_texts(value: &mut Value, edit: &dyn Fn(&str) -> String) {
    match value {
        Value::String(text) => *text = edit(text),
        Value::Array(items) => items.iter_mut().for_each(|item| edit_texts(item, edit)),
        Value::Object(fields) => {
            fields.values_mut().for_each(|field| edit_texts(field, edit));
            *fields = std::mem::take(fields).into_iter().map(|(key, field)| (edit(&key), field)).collect();
        }
        _ => {}
    }
}

/// Replaces each part of a value that equals `old`.
fn replace_value(value: &mut Value, old: &Value, new: &Value) {
    match value {
        _ if value == old => new.clone_into(value),
        Value::Array(items) => items.iter_mut().for_each(|item| replace_value(item, old, new)),
        Value::Object(fields) => fields.values_mut().for_each(|field| replace_value(field, old, new)),
        _ => {}
    }
}

/// The texts that stand for parameters in a change set. Where a macro has copied one, the template gets a `Ref` again.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Placeholders(Vec<Placeholder>);

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Placeholder {
    /// The text that the macros get as the value of `parameter`.
    text: String,
    parameter: String,
    is_list: bool,
}

impl Placeholders {
    /// Returns a new text that stands for a parameter.
    pub fn add(&mut self, parameter: &str, is_list: bool) -> String {
        let text = format!("cdkdvalue{}x", self.0.len());
        self.0.push(Placeholder { text: text.clone(), parameter: parameter.to_owned(), is_list });
        text
    }

    pub fn has(&self, parameter: &str) -> bool {
        self.0.iter().any(|placeholder| placeholder.parameter == parameter)
    }

    /// Gives all placeholders their second spelling, and returns the new texts by the names of the parameters. The new texts differ from
    /// the first in all that macros usually look at: length, case and separators. A list gets a second item.
    pub(crate) fn respell(&mut self) -> Vec<(String, String)> {
        for (number, placeholder) in self.0.iter_mut().enumerate() {
            let text = format!("Other-Cdkd_Value:{number}/{}.Y", "Long".repeat(16));
            placeholder.text = if placeholder.is_list { format!("{text},{text}2") } else { text };
        }
        self.0.iter().map(|placeholder| (placeholder.parameter.clone(), placeholder.text.clone())).collect()
    }

    /// Adds the name and the id of the temporary stack in which the macros have run. Where a macro has copied them, `replace` writes
    /// `AWS::StackName` and `AWS::StackId`, which then refer to the user's stack.
    pub(crate) fn with_stack(&self, name: &str, id: &str) -> Self {
        // The id contains the name, so it comes first.
        let pseudo = [(id, "AWS::StackId"), (name, "AWS::StackName")].map(|(text, parameter)| Placeholder {
            text: text.to_owned(),
            parameter: parameter.to_owned(),
            is_list: false,
        });
        Self(self.0.iter().cloned().chain(pseudo).collect())
    }

    /// Replaces all placeholders by references. Fails if one is a part of a key, or if a macro has changed its case.
    pub fn replace(&self, template: &mut Value) -> Result<()> {
        self.replace_in(template);
        let text = template.to_string().to_lowercase();
        match self.0.iter().find(|placeholder| text.contains(&placeholder.text.to_lowercase())) {
            Some(unreplaced) => Err(needed_by_macro(&unreplaced.parameter)),
            None => Ok(()),
        }
    }

    /// Replaces placeholders by real values, which are given by the names of their parameters.
    pub(crate) fn fill_in(&self, template: &mut Value, values: &BTreeMap<String, String>) {
        for placeholder in &self.0 {
            let Some(value) = values.get(&placeholder.parameter) else { continue };
            if placeholder.is_list {
                replace_value(template, &json!([placeholder.text]), &value.split(',').collect());
            }
            edit_texts(template, &|text| text.replace(&placeholder.text, value));
        }
    }

    /// Replaces each placeholder by a `Ref`. Within a longer text, that takes an `Fn::Join`, or a variable in an `Fn::Sub`.
    fn replace_in(&self, value: &mut Value) {
        // The placeholder of a list parameter comes back as a JSON list of its items.
        if let Some(list) = self.0.iter().find(|placeholder| {
            placeholder.is_list && *value == placeholder.text.split(',').collect::<Value>()
        }) {
            *value = json!({ "Ref": list.parameter });
            return;
        }
        match value {
            Value::String(text) => match self.pieces(text).as_slice() {
                [] | [Value::String(_)] => {}
                [reference] => reference.clone_into(value),
                pieces => *value = json!({ "Fn::Join": ["", pieces] }),
            },
            Value::Array(items) => items.iter_mut().for_each(|item| self.replace_in(item)),
            Value::Object(fields) => {
                let sub_text = match fields.get_mut("Fn::Sub") {
                    Some(Value::Array(arguments)) => arguments.first_mut(),
                    other => other,
                };
                if let Some(Value::String(text)) = sub_text {
                    for placeholder in self.0.iter().filter(|placeholder| !placeholder.is_list) {
                        *text = text.replace(&placeholder.text, &format!("${{{}}}", placeholder.parameter));
                    }
                }
                fields.values_mut().for_each(|field| self.replace_in(field));
            }
            _ => {}
        }
    }

    /// Splits a text into its plain parts and references.
    fn pieces(&self, text: &str) -> Vec<Value> {
        let mut scalar_placeholders = self.0.iter().filter(|placeholder| !placeholder.is_list);
        match scalar_placeholders
            .find_map(|placeholder| Some((placeholder, text.split_once(&placeholder.text)?)))
        {
            Some((placeholder, (before, after))) => {
                [self.pieces(before), vec![json!({ "Ref": placeholder.parameter })], self.pieces(after)]
                    .concat()
            }
            None if text.is_empty() => Vec::new(),
            None => vec![json!(text)],
        }
    }
}

/// Returns the error for a macro that needs the real value of a parameter.
pub(super) fn needed_by_macro(parameter: &str) -> Error {
    let message = format!(
        "a macro needs the value of `{parameter}`, but cdkd passes macros no secrets and no values that \
         are unknown before the deploy"
    );
    Error::new(Code::UnsupportedIntrinsic, message).hint("give the macro a literal value that is no secret")
}
