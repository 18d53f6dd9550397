//! The environment variables that the CDK CLI adds when it starts an app, such as `CDK_CONTEXT_JSON` and `CDK_OUTDIR`.
//!
//! `recording` caches them, so that a later command can start the app directly and skip the slow CLI. The cached form must contain no
//! secrets, and must not depend on the output folder.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::recorder::Variables;

const CONTEXT: &str = "CDK_CONTEXT_JSON";
/// The shell or the system sets these for each process.
const PER_PROCESS_VARIABLES: [&str; 5] = ["_", "OLDPWD", "PWD", "SHLVL", "__CF_USER_TEXT_ENCODING"];

/// Whether a variable may be written to the cache, because the CLI or its launcher is known to set it. Any other may
/// be a credential, or name a temporary file.
pub fn is_recordable(name: &str) -> bool {
    name.starts_with("CDK_")
        || name.starts_with("JSII_")
        || ["FORCE_COLOR", "NODE_PATH", "PATH", "PYTHONIOENCODING"].contains(&name)
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Environment {
    /// The variables that are stored as they are.
    variables: Variables,
    /// The variables whose values begin with the folder of the assembly, stored without that prefix.
    in_assembly: Variables,
    /// The content of `CDK_CONTEXT_JSON`. The values given with `--context` are stored as null, because they may be secrets.
    context: Map<String, Value>,
}

impl Environment {
    /// Records what the CLI has added to the environment: the difference between `app_variables`, with which it started the app, and
    /// `cli_variables`, with which it was started itself. `assembly` is the output folder.
    ///
    /// Returns `None` if a variable may not be stored, or if [`Self::restore`] would not reproduce the variables exactly.
    pub fn record(
        cli_variables: &Variables,
        app_variables: Variables,
        assembly: &str,
        context_flags: &[String],
    ) -> Option<Self> {
        let mut added = app_variables;
        added.retain(|name, value| {
            let is_inherited = cli_variables.get(name) == Some(value);
            !is_inherited && !PER_PROCESS_VARIABLES.contains(&name.as_str())
        });
        if !added.keys().all(|name| is_recordable(name)) {
            return None;
        }

        let context = serde_json::from_str(added.get(CONTEXT)?).ok()?;
        let mut recorded = Self { context, ..Self::default() };
        for key in context_assignments(context_flags).into_keys() {
            *recorded.context.get_mut(key)? = Value::Null;
        }
        for (name, value) in added.iter().filter(|(name, _)| *name != CONTEXT) {
            match value.strip_prefix(assembly) {
                Some(rest) => recorded.in_assembly.insert(name.clone(), rest.to_owned()),
                None => recorded.variables.insert(name.clone(), value.clone()),
            };
        }

        let is_reproducible = recorded.restore(assembly, context_flags) == added;
        is_reproducible.then_some(recorded)
    }

    /// Returns the variables that the CLI would add for the output folder `assembly`. The values that are stored as
    /// null are filled in from `context_flags`, which are the arguments of `--context`.
    pub fn restore(&self, assembly: &str, context_flags: &[String]) -> Variables {
        let mut context = self.context.clone();
        for (key, value) in context_assignments(context_flags) {
            context.insert(key.to_owned(), value.into());
        }

        let mut variables = self.variables.clone();
        variables.insert(CONTEXT.to_owned(), Value::Object(context).to_string());
        for (name, rest) in &self.in_assembly {
            variables.insert(name.clone(), format!("{assembly}{rest}"));
        }
        variables
    }
}

/// Splits the values of `--context`, such as `stage=dev`.
fn context_assignments(context_flags: &[String]) -> BTreeMap<&str, &str> {
    context_flags.iter().filter_map(|argument| argument.split_once('=')).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn variables(text: &str) -> Variables {
        text.split(' ')
            .map(|pair| pair.split_once('=').unwrap())
            .map(|(name, value)| (name.into(), value.into()))
            .collect()
    }

    #[test]
    fn only_what_the_cli_has_added_is_kept_and_no_secret() {
        let inherited = "AWS_SECRET_ACCESS_KEY=hunter1 CDK_PASSWORD=hunter2";
        let context = r#"CDK_CONTEXT_JSON={"token":"hunter3","size":1.5}"#;
        let arguments = ["token=hunter3".to_owned()];
        let record = |more: &str| {
            let of_app = variables(&format!("{inherited} {context} CDK_OUTDIR=/one {more}"));
            Environment::record(&variables(inherited), of_app, "/one", &arguments)
        };

        let recorded = record("PWD=/app").unwrap();
        assert!(!serde_json::to_string(&recorded).unwrap().contains("hunter"));
        assert_eq!(recorded.restore("/two", &arguments), variables(&format!("{context} CDK_OUTDIR=/two")));

        for more in [
            "AWS_SESSION_TOKEN=new",
            "CONTEXT_OVERFLOW_LOCATION_ENV=/tmp/c",
            r#"CDK_CONTEXT_JSON={"token":1}"#,
        ] {
            assert!(record(more).is_none(), "{more}");
        }
    }
}
