//! Decides what becomes of unknown fields in an input that a person has written (requirement F5).
//!
//! If `dryrun` were ignored, a run would act for real. If every unknown field were refused, a pipeline could not pass
//! its own data along. So each unknown field is treated by the first of these rules that applies:
//!
//! 1. It is refused if it resembles a known field, as `dryrun` does, or if it is a known field at the wrong level.
//! 2. It is refused if it asks for a dry run of an action that has none and may change something.
//! 3. It is ignored with a warning. Its value is searched by the same rules, so `{"extra": {"dryRun": true}}` is refused.
//!
//! The submodules have the types of the inputs. Start with `execution`.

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
/// How many fields a warning or a refusal names.
const MAX_NAMED_FIELDS: usize = 10;
/// How many characters of a field's path are shown.
const MAX_SHOWN_CHARACTERS: usize = 80;

/// The fields that an input may have.
#[derive(Clone, Copy, Debug)]
pub struct Form {
    /// How messages call the input.
    pub name: &'static str,
    fields: fn() -> Vec<fields::Field>,
    /// Whether the action never changes anything, so that a request for a dry run can be ignored.
    only_reads: bool,
}

/// Checks the names of all fields of an input, and returns the warnings for its response. A field that is `null` counts
/// as absent. No message shows a value.
///
/// # Errors
/// Returns `InvalidInput` for a field that differs from a known one only by case, separators, a small typo or its level, and for
/// one that asks for a dry run where there is none.
pub fn check_fields(input: &Value, form: &Form) -> Result<Vec<String>> {
    let paths = &[form.fields(), vec![STARTED_BY.to_owned()]].concat();
    let mut check = Check { input, form, paths, ignored: Vec::new(), refused: Vec::new() };

    // The path of the top level is empty.
    check.check_known_object("", input);
    check.refused.truncate(MAX_NAMED_FIELDS);
    Error::all(check.refused)?;

    let listed_paths = check.ignored.iter().take(MAX_NAMED_FIELDS);
    let mut warnings: Vec<String> =
        listed_paths.map(|path| format!("{}, which is ignored", form.unknown_field_message(path))).collect();
    if check.ignored.len() > MAX_NAMED_FIELDS {
        warnings.push(format!(
            "{} has {} unknown fields in all, which are ignored",
            form.name,
            check.ignored.len()
        ));
    }
    Ok(warnings)
}

/// Puts warnings before those that a response has. Without any, the response stays as it is.
pub fn with_warnings(mut response: Value, warnings: &[String]) -> Value {
    if !warnings.is_empty()
        && let Some(fields) = response.as_object_mut()
    {
        let existing = fields.get("warnings").and_then(Value::as_array).cloned().unwrap_or_default();
        let all_warnings = warnings.iter().map(|warning| Value::from(warning.as_str())).chain(existing);
        fields.insert("warnings".to_owned(), all_warnings.collect());
    }
    response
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

    /// Returns the beginning of a message about an unknown field.
    fn unknown_field_message(&self, path: &str) -> String {
        let shown_path: String =
            path.chars().filter(|character| !character.is_control()).take(MAX_SHOWN_CHARACTERS).collect();
        format!("{} has the unknown field `{shown_path}`", self.name)
    }
}

/// What was found in an input so far.
struct Check<'a> {
    input: &'a Value,
    form: &'a Form,
    /// The paths of the known fields, such as `options.dryRun`.
    paths: &'a [String],
    /// The paths of the unknown fields.
    ignored: Vec<String>,
    refused: Vec<Error>,
}

impl<'a> Check<'a> {
    /// Returns the path of the known field that a name resembles most, at any level of the input.
    fn most_similar_field(&self, name: &str) -> Option<&'a str> {
        let mut candidates = Vec::new();
        for path in self.paths {
            let (_, known_name) = split_path(path);
            let Some(typos) = typos(name, known_name) else { continue };
            // `startedAt` and `startedOn` are not misspellings of `startedBy`.
            if path != STARTED_BY || typos < 2 {
                candidates.push((typos, path.as_str()));
            }
        }
        candidates.into_iter().min().map(|(_, path)| path)
    }

    /// Checks an object whose fields the form lists.
    fn check_known_object(&mut self, parent: &str, object: &Value) {
        for (name, value) in present(object) {
            let path = if parent.is_empty() { name.clone() } else { format!("{parent}.{name}") };
            if !self.paths.iter().any(|known| split_path(known) == (parent, name.as_str())) {
                self.check_unknown_field(&path, name, value, self.most_similar_field(name));
                self.ignored.push(path);
            } else if self.paths.iter().any(|known| split_path(known).0 == path) {
                self.check_known_object(&path, value);
            }
        }
    }

    /// Applies the three rules to an unknown field. `similar_field` is the known field that it resembles, if any.
    fn check_unknown_field(&mut self, path: &str, name: &str, value: &Value, similar_field: Option<&str>) {
        let wants_dry_run = typos(name, "dryRun").is_some() && *value != false;
        let refusal = |why: &str| {
            Error::new(Code::InvalidInput, format!("{}{why}", self.form.unknown_field_message(path)))
        };
        if let Some(similar_field) = similar_field {
            let belongs_at_top = path.contains('.') && !similar_field.contains('.');
            let level_advice = if belongs_at_top { " It belongs at the top of the input" } else { "" };
            self.refused.push(refusal("").hint(format!("did you mean `{similar_field}`?{level_advice}")));
        } else if wants_dry_run && !self.form.only_reads && self.most_similar_field("dryRun").is_none() {
            self.refused.push(
                refusal(": this action has no dry run, so nothing was done")
                    .hint("leave the field out to make real changes"),
            );
        } else {
            self.search_unknown_value(path, value);
        }
    }

    /// Looks for known fields that were put into the value of an unknown field by mistake.
    fn search_unknown_value(&mut self, parent: &str, unknown: &Value) {
        for (position, item) in unknown.as_array().into_iter().flatten().enumerate() {
            self.search_unknown_value(&format!("{parent}.{position}"), item);
        }
        for (name, value) in present(unknown) {
            // The caller's own data may have a `startedBy`, and may repeat a value that the input also has in the right field.
            // The `fold` looks up the value of that right field in the input.
            let is_misplaced = |similar_field: &&str| {
                *similar_field != STARTED_BY
                    && similar_field.split('.').fold(self.input, |object, name| &object[name]) != value
            };
            let similar_field = self.most_similar_field(name).filter(is_misplaced);
            self.check_unknown_field(&format!("{parent}.{name}"), name, value, similar_field);
        }
    }
}

/// Counts the typos in a name. A dot may separate words, as in `dry.run`, or follow a parent, as in `options.dryRun`.
fn typos(name: &str, known: &str) -> Option<usize> {
    spelling::typos(name, known).or_else(|| spelling::typos(split_path(name).1, known))
}

/// Returns the fields of an object that are not `null`.
fn present(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null())
}

/// Splits `options.dryRun` into the path of the parent and the name. The parent of a field at the top is empty.
fn split_path(path: &str) -> (&str, &str) {
    path.rsplit_once('.').unwrap_or(("", path))
}

#[cfg(test)]
mod tests;
