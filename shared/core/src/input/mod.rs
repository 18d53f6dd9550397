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
    /// Lists the fields. It is a function, because a `Form` is a constant and most lists come from a JSON schema.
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
    let known_paths = &[form.fields(), vec![STARTED_BY.to_owned()]].concat();
    let mut check = Check { input, form, known_paths, ignored: Vec::new(), refused: Vec::new() };

    let top_level_path = "";
    check.check_known_object(top_level_path, input);
    check.refused.truncate(MAX_NAMED_FIELDS);
    Error::all(check.refused)?;
    Ok(form.warnings_about_ignored(&check.ignored))
}

/// Puts `warnings` at the start of the list `warnings` of a response. If there are none to add, the response stays as
/// it is.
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

    /// Returns a warning for each of the first ignored fields, and one with their number if there are more.
    fn warnings_about_ignored(&self, paths: &[String]) -> Vec<String> {
        let mut warnings = Vec::new();
        for path in paths.iter().take(MAX_NAMED_FIELDS) {
            warnings.push(format!("{}, which is ignored", self.unknown_field_message(path)));
        }
        if paths.len() > MAX_NAMED_FIELDS {
            warnings.push(format!(
                "{} has {} unknown fields in all, which are ignored",
                self.name,
                paths.len()
            ));
        }
        warnings
    }

    /// Creates the error for an unknown field that resembles the known field `similar_field`.
    fn misspelled_field(&self, path: &str, similar_field: &str) -> Error {
        let belongs_at_top = path.contains('.') && !similar_field.contains('.');
        let level_advice = if belongs_at_top { " It belongs at the top of the input" } else { "" };
        Error::new(Code::InvalidInput, self.unknown_field_message(path))
            .hint(format!("did you mean `{similar_field}`?{level_advice}"))
    }

    /// Creates the error for a field that asks for a dry run where there is none.
    fn no_dry_run(&self, path: &str) -> Error {
        let message =
            format!("{}: this action has no dry run, so nothing was done", self.unknown_field_message(path));
        Error::new(Code::InvalidInput, message).hint("leave the field out to make real changes")
    }

    /// Returns the beginning of a message about an unknown field.
    fn unknown_field_message(&self, path: &str) -> String {
        let shown_path: String =
            path.chars().filter(|character| !character.is_control()).take(MAX_SHOWN_CHARACTERS).collect();
        format!("{} has the unknown field `{shown_path}`", self.name)
    }
}

/// The check of one input, with the unknown fields that it has found so far.
struct Check<'a> {
    input: &'a Value,
    form: &'a Form,
    /// The paths of the known fields, such as `options.dryRun`.
    known_paths: &'a [String],
    /// The paths of the unknown fields. They become warnings, unless `refused` has an error.
    ignored: Vec<String>,
    refused: Vec<Error>,
}

impl<'a> Check<'a> {
    /// Checks an object whose fields the form lists. `parent` is its path, which is empty for the input itself. The
    /// value of a known field without known subfields, such as `parameters`, may have any names, and is not searched.
    fn check_known_object(&mut self, parent: &str, object: &Value) {
        for (name, value) in non_null_fields(object) {
            let path = if parent.is_empty() { name.clone() } else { format!("{parent}.{name}") };
            if !self.is_known_field(parent, name) {
                self.check_unknown_field(&path, name, value, self.most_similar_field(name));
                self.ignored.push(path);
            } else if self.has_known_subfields(&path) {
                self.check_known_object(&path, value);
            }
        }
    }

    /// Applies the three rules at the top of this file to an unknown field. `similar_field` is the known field that it
    /// resembles, if any.
    fn check_unknown_field(&mut self, path: &str, name: &str, value: &Value, similar_field: Option<&str>) {
        if let Some(similar_field) = similar_field {
            self.refused.push(self.form.misspelled_field(path, similar_field));
        } else if asks_for_dry_run(name, value) && self.always_acts_for_real() {
            self.refused.push(self.form.no_dry_run(path));
        } else {
            self.search_unknown_value(path, value);
        }
    }

    /// Looks for known fields that were put into the value of an unknown field by mistake.
    fn search_unknown_value(&mut self, parent: &str, unknown: &Value) {
        if let Some(items) = unknown.as_array() {
            for (position, item) in items.iter().enumerate() {
                self.search_unknown_value(&format!("{parent}.{position}"), item);
            }
        }
        for (name, value) in non_null_fields(unknown) {
            let misplaced_field = self.misplaced_field(name, value);
            self.check_unknown_field(&format!("{parent}.{name}"), name, value, misplaced_field);
        }
    }

    /// Returns the known field that the caller has probably meant with a field inside of an unknown one.
    fn misplaced_field(&self, name: &str, value: &Value) -> Option<&'a str> {
        let similar_field = self.most_similar_field(name)?;

        // Two cases are the caller's own data, and no mistake. A pipeline's metadata may have its own `startedBy`. It
        // may also repeat a real field with the same value, as in `{"region": "eu-west-1", "build": {"region":
        // "eu-west-1"}}`.
        let is_callers_data = similar_field == STARTED_BY || value_at(self.input, similar_field) == value;
        if is_callers_data { None } else { Some(similar_field) }
    }

    /// Returns the path of the known field that a name resembles most, at any level of the input.
    fn most_similar_field(&self, name: &str) -> Option<&'a str> {
        let mut candidates = Vec::new();
        for path in self.known_paths {
            let (_, known_name) = split_path(path);
            let Some(typos) = typos(name, known_name) else { continue };
            // `startedAt` and `startedOn` are not misspellings of `startedBy`.
            let is_another_word = path == STARTED_BY && typos >= 2;
            if !is_another_word {
                candidates.push((typos, path.as_str()));
            }
        }

        let (_fewest_typos, path) = candidates.into_iter().min()?;
        Some(path)
    }

    fn is_known_field(&self, parent: &str, name: &str) -> bool {
        self.known_paths.iter().any(|known_path| split_path(known_path) == (parent, name))
    }

    fn has_known_subfields(&self, path: &str) -> bool {
        self.known_paths.iter().any(|known_path| {
            let (parent, _) = split_path(known_path);
            parent == path
        })
    }

    /// Whether the action may change something, and has no dry run.
    fn always_acts_for_real(&self) -> bool {
        let has_dry_run_field = self.most_similar_field("dryRun").is_some();
        !self.form.only_reads && !has_dry_run_field
    }
}

/// Whether a field such as `dryrun` or `isDryRun` has any value but `false`.
fn asks_for_dry_run(name: &str, value: &Value) -> bool {
    let resembles_dry_run = typos(name, "dryRun").is_some();
    resembles_dry_run && *value != false
}

/// Returns the value at a path such as `options.dryRun`, or `null` if there is none.
fn value_at<'i>(input: &'i Value, path: &str) -> &'i Value {
    let mut value = input;
    for name in path.split('.') {
        value = &value[name];
    }
    value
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
