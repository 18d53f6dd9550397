//! Refuses unknown fields in an input that a person has written (requirement F5). If `planOnly` were ignored, a run would act for real.
//!
//! The submodules have the types of the inputs. Start with `execution`.

pub mod allowed_changes;
pub mod commit;
pub mod execution;
pub mod expiry;
mod fields;
pub mod forms;
pub mod moves;
pub mod options;
pub mod pending;
pub mod selection;
pub(crate) mod spelling;
pub mod triggers;

use serde_json::Value;

use crate::error::{Code, Error, Result};

/// The field that every input may have. It names the person or job that has started a run.
const STARTED_BY: &str = "startedBy";
/// The field that Step Functions adds if another state machine starts the run, and links to it.
const STARTED_BY_EXECUTION: &str = "AWS_STEP_FUNCTIONS_STARTED_BY_EXECUTION_ID";
/// How many fields a refusal names.
const MAX_NAMED_FIELDS: usize = 10;
/// How many characters of a field's path are shown.
const MAX_SHOWN_CHARACTERS: usize = 80;

/// The fields that an input may have.
#[derive(Clone, Copy, Debug)]
pub struct Form {
    /// How messages call the input.
    pub name: &'static str,
    /// Lists the fields. It is a function, because a `Form` is a constant and most lists come from a JSON schema.
    fields: fn() -> Vec<fields::Field>,
}

/// Checks the names of all fields of an input. A field that is `null` counts as absent. No message shows a value.
///
/// # Errors
/// Returns `InvalidInput` for each unknown field, with the known one that it resembles.
pub fn check_fields(input: &Value, form: &Form) -> Result<()> {
    let known_paths = [form.fields(), vec![STARTED_BY.to_owned()]].concat();
    let is_known =
        |parent: &str, name: &str| known_paths.iter().any(|path| split_path(path) == (parent, name));

    let mut errors = Vec::new();
    for (name, value) in non_null_fields(input).filter(|(name, _)| *name != STARTED_BY_EXECUTION) {
        if !is_known("", name) {
            errors.push(form.unknown_field("", name, value, &known_paths));
        } else if known_paths.iter().any(|path| split_path(path).0 == name) {
            // The value of a field without known subfields, such as `parameters`, may have any names.
            let unknown = non_null_fields(value).filter(|(inner_name, _)| !is_known(name, inner_name));
            errors.extend(
                unknown.map(|(inner_name, value)| form.unknown_field(name, inner_name, value, &known_paths)),
            );
        }
    }
    errors.truncate(MAX_NAMED_FIELDS);
    Error::all(errors)
}

impl Form {
    /// Returns the paths of the fields, such as `options.dryRun`.
    pub fn fields(&self) -> Vec<String> {
        (self.fields)().into_iter().map(|field| field.path).collect()
    }

    /// Creates the error for a field that does not have the form `expected`.
    pub(crate) fn wrong_field(&self, path: &str, expected: &str) -> Error {
        Error::new(Code::InvalidInput, format!("field `{path}` of {} has to be {expected}", self.name))
            .detail("field", path)
            .detail("expected", expected)
    }

    /// Creates the error for an unknown field in the object at the path `parent`, which is empty at the top.
    fn unknown_field(&self, parent: &str, name: &str, value: &Value, known_paths: &[String]) -> Error {
        let path = if parent.is_empty() { name.to_owned() } else { format!("{parent}.{name}") };
        let shown_path: String =
            path.chars().filter(|character| !character.is_control()).take(MAX_SHOWN_CHARACTERS).collect();
        let error =
            Error::new(Code::InvalidInput, format!("{} has the unknown field `{shown_path}`", self.name));

        // A known field may also be inside of the unknown one, as in `{"options": {"dryRun": true}}` for a destroy.
        let names =
            || [name].into_iter().chain(non_null_fields(value).map(|(inner_name, _)| inner_name.as_str()));
        if let Some(similar) = names().find_map(|name| most_similar_field(name, known_paths)) {
            let belongs_at_top =
                !similar.contains('.') && (!parent.is_empty() || typos(name, similar).is_none());
            let level_advice = if belongs_at_top { " It belongs at the top of the input" } else { "" };
            return error.hint(format!("did you mean `{similar}`?{level_advice}"));
        }
        if names().any(|name| typos(name, "dryRun").is_some()) {
            return error.hint(
                "this action has no dry run, so nothing was done; leave the field out to make real changes",
            );
        }

        let siblings = known_paths
            .iter()
            .map(|path| split_path(path))
            .filter(|(other_parent, _)| *other_parent == parent);
        let sibling_names: Vec<&str> = siblings.map(|(_, name)| name).collect();
        error.hint(format!("leave it out; the known fields are {}", sibling_names.join(", ")))
    }
}

/// Returns the path of the known field that a name resembles most, at any level of the input.
fn most_similar_field<'p>(name: &str, known_paths: &'p [String]) -> Option<&'p str> {
    let candidates =
        known_paths.iter().filter_map(|path| Some((typos(name, split_path(path).1)?, path.as_str())));
    let (_fewest_typos, path) = candidates.min()?;
    Some(path)
}

/// Counts the typos in a name, or returns `None` if it is another word than `known_name`. A dot may separate words, as in
/// `dry.run`, or follow a parent, as in `options.dryRun`.
fn typos(name: &str, known_name: &str) -> Option<usize> {
    let (_, after_last_dot) = split_path(name);
    spelling::typos(name, known_name).or_else(|| spelling::typos(after_last_dot, known_name))
}

/// Returns the fields of an object that are not `null`.
fn non_null_fields(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null())
}

/// Splits `options.dryRun` into the path of the parent and the name. The parent of a field at the top is empty.
fn split_path(path: &str) -> (&str, &str) {
    path.rsplit_once('.').unwrap_or(("", path))
}

#[cfg(test)]
mod tests;
