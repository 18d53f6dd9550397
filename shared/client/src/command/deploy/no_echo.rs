//! Refuses a plaintext value for a `NoEcho` parameter before it is sent to AWS.
//!
//! Parameter values are part of the input of an execution, which Step Functions keeps in its history. So a secret has to be given as a
//! dynamic reference. `deploy`, `rollback` and `adopt` each check against the templates that they are going to use.

use cdkd_client::{Client, Error, Result};

use cdkd_core::assembly::manifests::tree::AssemblyStack;
use cdkd_core::json::to_utf8;
use cdkd_core::name::RecordKey;
use cdkd_core::template::is_plaintext_secret;
use cdkd_core::text::quoted;
use cdkd_core::{Code, NextCommand};
use serde_json::Value;

use crate::app::App;
use crate::deploy::region_runs::NamedStacks;

/// The arguments of `--parameters`, as pairs of `STACK:NAME` and value. The stack `*` means all stacks.
pub struct GivenParameters<'p>(pub &'p [(String, String)]);

impl GivenParameters<'_> {
    /// Checks the values against all stacks of an app, because the input carries them even for unselected stacks. Errors in the assembly
    /// are left for the run to report.
    pub fn check_app(&self, app: &App, zip: Option<&[u8]>) -> Result<()> {
        if self.0.is_empty() {
            return Ok(());
        }

        let checked = app.inspect(zip, |assembly, read_document| {
            let names_of = |stack: &AssemblyStack| {
                [&stack.artifact.name, &stack.artifact.id, &stack.artifact.display_name].map(String::clone)
            };
            for stack in &assembly.stacks {
                // A value for an unknown stack is checked against every stack, because a typo does not make it less secret.
                let applies_to_stack = |given_stack: &str| {
                    let has_given_name =
                        |stack: &AssemblyStack| names_of(stack).iter().any(|name| name == given_stack);
                    has_given_name(stack) || !assembly.stacks.iter().any(has_given_name)
                };
                self.check(
                    &stack.artifact.name,
                    &parse_template_or_null(read_document(&stack.artifact.template)),
                    applies_to_stack,
                )?;
            }
            Ok(())
        });
        // The outer error is about the assembly, and the inner one about a parameter.
        checked.unwrap_or(Ok(()))
    }

    /// Checks the values against the templates that cdkd has deployed. All stacks are checked if `selected_names` is empty or has a
    /// pattern.
    pub async fn check_deployed(&self, client: &Client, selected_names: &[String]) -> Result<()> {
        if self.0.is_empty() {
            return Ok(());
        }

        let stacks = client.stacks().await?;
        let is_deployed_name =
            |given_stack: &str| stacks.iter().any(|stack| stack.key.stack.as_str() == given_stack);
        for stack in &stacks {
            let name = stack.key.stack.as_str();
            if selected_names.is_empty()
                || selected_names
                    .iter()
                    .any(|selected_name| selected_name == name || !is_deployed_name(selected_name))
            {
                self.check(
                    name,
                    &parse_template_or_null(client.deployed_template(&stack.key).await?),
                    |given_stack| given_stack == name || !is_deployed_name(given_stack),
                )?;
            }
        }
        Ok(())
    }

    /// Checks the values against the templates of the CloudFormation stacks that are to be adopted.
    pub async fn check_in_cloudformation(&self, client: &Client, named: &NamedStacks) -> Result<()> {
        if self.0.is_empty() {
            return Ok(());
        }

        let region = named.region.as_deref().unwrap_or(client.region.as_str());
        for key in named.stacks.iter().filter_map(|name| RecordKey::parse(name, region).ok()) {
            let name = key.stack.as_str();
            // If the template cannot be read, the run reports that.
            if let Ok(Some(template)) = client.template_in_cloudformation(&key).await {
                self.check(name, &template, |given_stack| {
                    given_stack == name
                        || !named.stacks.iter().any(|adopted_stack| adopted_stack == given_stack)
                })?;
            }
        }
        Ok(())
    }

    /// Checks the values against one template. `applies_to_stack` says whether the `STACK` of an argument selects this stack.
    fn check(&self, stack: &str, template: &Value, applies_to_stack: impl Fn(&str) -> bool) -> Result<()> {
        for (key, value) in self.0 {
            let name = match key.rsplit_once(':') {
                Some((given_stack, _)) if given_stack != "*" && !applies_to_stack(given_stack) => continue,
                Some((_, name)) => name,
                None => key,
            };
            if is_plaintext_secret(&template["Parameters"][name], value) {
                return Err(self.refusal(stack, key, name, template));
            }
        }
        Ok(())
    }

    /// Returns the error for the argument `key`, which sets the parameter `name`. The hint shows the command with a dynamic reference.
    fn refusal(&self, stack: &str, key: &str, name: &str, template: &Value) -> Error {
        let secret_name = format!("{stack}/{name}");
        let reference = format!("{{{{resolve:secretsmanager:{secret_name}}}}}");

        // The hint repeats the user's command, so every value in it that may be a secret is replaced.
        let mut words = Vec::new();
        for word in std::env::args_os().skip(1) {
            let word = word.to_string_lossy();
            let masked_word = self.0.iter().find_map(|(given_key, value)| {
                let given_name = given_key.rsplit(':').next()?;
                let word_prefix = word.strip_suffix(&format!("{given_name}={value}"))?;
                let may_be_secret = template["Parameters"]
                    .get(given_name)
                    .is_none_or(|declaration| is_plaintext_secret(declaration, value));
                may_be_secret.then(|| {
                    format!(
                        "{word_prefix}{given_name}={}",
                        if given_key == key { &reference } else { "VALUE" }
                    )
                })
            });
            words.push(masked_word.unwrap_or_else(|| word.into_owned()));
        }

        let message = format!(
            "parameter `{name}` of `{stack}` is `NoEcho`, but its value is given in plain text, which would be stored in the \
             execution history; nothing was sent"
        );
        Error::with_code(Code::PlaintextSecretError, message).hint(format!(
            "store it in the stack's region with `aws secretsmanager create-secret --name {} --secret-string VALUE`, and run {}",
            quoted(&secret_name),
            NextCommand::as_typed(words.iter().map(String::as_str))
        ))
    }
}

/// Parses a template. A missing or invalid one becomes `null`, which declares no parameters.
fn parse_template_or_null(template: Option<Vec<u8>>) -> Value {
    template.and_then(|bytes| serde_json::from_slice(&to_utf8(bytes)).ok()).unwrap_or_default()
}
