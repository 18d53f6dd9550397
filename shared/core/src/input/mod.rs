//! Decides what becomes of unknown fields in an input that a person has written (requirement F5).
//!
//! If `dryrun` were ignored, a run would act for real. If every unknown field were refused, a pipeline could not pass
//! its own data along. So a field that resembles a known one is refused, and any other gets a warning.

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
const NAMED: usize = 10;
/// How many characters of a field's path are shown.
const SHOWN: usize = 80;

/// The fields that an input may have.
#[derive(Clone, Copy, Debug)]
pub struct Form {
    /// How messages call the input.
    pub name: &'static str,
    fields: fn() -> Vec<fields::Field>,
    /// Whether nothing is ever changed, so that the wish for a dry run is fulfilled anyway.
    only_reads: bool,
}

/// Checks the names of all fields of an input, and returns the warnings for its response. A field that is `null` counts
/// as absent. No message shows a value.
///
/// # Errors
/// Returns `InvalidInput` for a field that is a known one but for case, separators, a small typo or its place, and for
/// one that asks for a dry run where there is none.
pub fn check_fields(input: &Value, form: &Form) -> Result<Vec<String>> {
    let paths = &[form.fields(), vec![STARTED_BY.to_owned()]].concat();
    let mut check = Check { input, form, paths, ignored: Vec::new(), refused: Vec::new() };
    check.known_object("", input);
    check.refused.truncate(NAMED);
    Error::all(check.refused)?;
    let named = check.ignored.iter().take(NAMED);
    let mut warnings: Vec<String> =
        named.map(|path| format!("{}, which is ignored", form.unknown(path))).collect();
    if check.ignored.len() > NAMED {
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
        let own = fields.get("warnings").and_then(Value::as_array).cloned().unwrap_or_default();
        let all = warnings.iter().map(|warning| Value::from(warning.as_str())).chain(own);
        fields.insert("warnings".to_owned(), all.collect());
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

    fn unknown(&self, path: &str) -> String {
        let shown: String = path.chars().filter(|letter| !letter.is_control()).take(SHOWN).collect();
        format!("{} has the unknown field `{shown}`", self.name)
    }
}

/// What was found in an input so far.
struct Check<'a> {
    input: &'a Value,
    form: &'a Form,
    paths: &'a [String],
    ignored: Vec<String>,
    refused: Vec<Error>,
}

impl<'a> Check<'a> {
    /// Returns the path of the known field that a name resembles most, wherever it belongs.
    fn meant(&self, name: &str) -> Option<&'a str> {
        let alike = self.paths.iter().filter_map(|path| Some((typos(name, split(path).1)?, path.as_str())));
        // `startedAt` and `startedOn` are words of their own.
        let alike = alike.filter(|(typos, path)| *path != STARTED_BY || *typos < 2);
        alike.min().map(|(_, path)| path)
    }

    /// Checks an object whose fields the form lists.
    fn known_object(&mut self, place: &str, object: &Value) {
        for (name, value) in present(object) {
            let path = if place.is_empty() { name.clone() } else { format!("{place}.{name}") };
            if !self.paths.iter().any(|known| split(known) == (place, name.as_str())) {
                self.unknown_field(&path, name, value, self.meant(name));
                self.ignored.push(path);
            } else if self.paths.iter().any(|known| split(known).0 == path) {
                self.known_object(&path, value);
            }
        }
    }

    fn unknown_field(&mut self, path: &str, name: &str, value: &Value, meant: Option<&str>) {
        let wants_dry_run = typos(name, "dryRun").is_some() && *value != false;
        let refusal = |why: &str| Error::new(Code::InvalidInput, format!("{}{why}", self.form.unknown(path)));
        if let Some(meant) = meant {
            let is_nested = path.contains('.') && !meant.contains('.');
            let place = if is_nested { " It belongs at the top of the input" } else { "" };
            self.refused.push(refusal("").hint(format!("did you mean `{meant}`?{place}")));
        } else if wants_dry_run && !self.form.only_reads && self.meant("dryRun").is_none() {
            self.refused.push(
                refusal(": this action has no dry run, so nothing was done")
                    .hint("leave the field out to make real changes"),
            );
        } else {
            self.search(path, value);
        }
    }

    /// Looks for known fields that have strayed into the value of an unknown one.
    fn search(&mut self, place: &str, unknown: &Value) {
        for (position, item) in unknown.as_array().into_iter().flatten().enumerate() {
            self.search(&format!("{place}.{position}"), item);
        }
        for (name, value) in present(unknown) {
            // The caller's own data may repeat what the input says in the right place, and may say who started it.
            let is_lost = |meant: &&str| {
                *meant != STARTED_BY
                    && meant.split('.').fold(self.input, |object, name| &object[name]) != value
            };
            let meant = self.meant(name).filter(is_lost);
            self.unknown_field(&format!("{place}.{name}"), name, value, meant);
        }
    }
}

/// Counts the typos in a name. A dot in it may separate words, or follow a place.
fn typos(name: &str, known: &str) -> Option<usize> {
    spelling::typos(name, known).or_else(|| spelling::typos(split(name).1, known))
}

/// Returns the fields of an object that are not `null`.
fn present(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null())
}

/// Divides a path into the place of a field and its name.
fn split(path: &str) -> (&str, &str) {
    path.rsplit_once('.').unwrap_or(("", path))
}

#[cfg(test)]
mod tests;
