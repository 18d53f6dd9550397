//! Reads the environment variables that the CDK CLI treats as flags, such as `CDK_OUTPUTS_FILE` for `--outputs-file`. `cdkdctl` obeys them
//! too.
//!
//! The CDK CLI's parser, yargs, takes each variable that begins with `CDK`, whatever separates the words and in any case. So
//! `CDK_OUTPUTS_FILE`, `CDKOUTPUTS_FILE` and `CDK_outputsFile` are all the same.

use std::env;

pub const PREFIX: &str = "CDK";

pub struct FlagVariable {
    pub name: String,
    /// The flag with its dashes, which the CLI may or may not have.
    pub flag: String,
    pub value: String,
}

impl FlagVariable {
    pub fn parse(name: &str, value: &str) -> Option<Self> {
        let rest = name.strip_prefix(PREFIX)?;
        // For yargs, two underscores select a field of an object, and no flag is an object.
        if rest.contains("__") {
            return None;
        }

        let flag_name = kebab_case(rest);
        let dashes = if flag_name.len() == 1 { "-" } else { "--" };

        Some(Self {
            name: name.to_owned(),
            flag: format!("{dashes}{flag_name}"),
            value: unquoted(value).to_owned(),
        })
    }
}

/// Turns `_OUTPUTS_FILE` or `outputsFile` into `outputs-file`.
fn kebab_case(name: &str) -> String {
    let mut spaced = String::new();
    let mut follows_lowercase = false;
    for letter in name.chars() {
        if follows_lowercase && letter.is_ascii_uppercase() {
            spaced.push(' ');
        }
        spaced.push(if "_-.".contains(letter) { ' ' } else { letter.to_ascii_lowercase() });
        follows_lowercase = letter.is_ascii_lowercase();
    }
    spaced.split_whitespace().collect::<Vec<_>>().join("-")
}

/// The CLI removes the quotes that `docker run --env-file` leaves around a value.
fn unquoted(value: &str) -> &str {
    let inside = |quote: char| value.strip_prefix(quote)?.strip_suffix(quote);
    inside('"').or_else(|| inside('\'')).unwrap_or(value)
}

/// Returns the variables in the order of the environment. If several set the same flag, the first wins.
pub fn all() -> Vec<FlagVariable> {
    env::vars_os().filter_map(|(name, value)| FlagVariable::parse(name.to_str()?, value.to_str()?)).collect()
}

/// Returns the value that a variable gives to a flag. It may be empty.
pub fn value_of(flag: &str) -> Option<String> {
    all().into_iter().find(|variable| variable.flag == flag).map(|variable| variable.value)
}
