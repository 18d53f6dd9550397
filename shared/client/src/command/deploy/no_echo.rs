//! Refuses the value of a `NoEcho` parameter before it is sent. Step Functions would keep it in the history of the execution.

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

/// The arguments of `--parameters`, each with its `STACK:NAME`. The stack `*` stands for all.
pub struct GivenParameters<'p>(pub &'p [(String, String)]);

impl GivenParameters<'_> {
    /// Checks them against all stacks of an app, because the input has them all. The run says what is wrong with an assembly.
    pub fn check_app(&self, app: &App, zip: Option<&[u8]>) -> Result<()> {
        if self.0.is_empty() {
            return Ok(());
        }

        let checked = app.inspect(zip, |assembly, documents| {
            let names = |stack: &AssemblyStack| {
                [&stack.artifact.name, &stack.artifact.id, &stack.artifact.display_name].map(String::clone)
            };
            for stack in &assembly.stacks {
                // A misspelled stack does not make the value less secret.
                let is_meant = |given: &str| {
                    let has_name = |stack: &AssemblyStack| names(stack).iter().any(|name| name == given);
                    has_name(stack) || !assembly.stacks.iter().any(has_name)
                };
                self.check(&stack.artifact.name, &parse(documents(&stack.artifact.template)), is_meant)?;
            }
            Ok(())
        });
        checked.unwrap_or(Ok(()))
    }

    /// Checks them against the templates that cdkd has deployed. No names, and a pattern, stand for all stacks.
    pub async fn check_deployed(&self, client: &Client, names: &[String]) -> Result<()> {
        if self.0.is_empty() {
            return Ok(());
        }

        let stacks = client.stacks().await?;
        let is_exact = |given: &str| stacks.iter().any(|stack| stack.key.stack.as_str() == given);
        for stack in &stacks {
            let name = stack.key.stack.as_str();
            if names.is_empty() || names.iter().any(|named| named == name || !is_exact(named)) {
                self.check(name, &parse(client.deployed_template(&stack.key).await?), |given| {
                    given == name || !is_exact(given)
                })?;
            }
        }
        Ok(())
    }

    pub async fn check_in_cloudformation(&self, client: &Client, named: &NamedStacks) -> Result<()> {
        if self.0.is_empty() {
            return Ok(());
        }

        let region = named.region.as_deref().unwrap_or(client.region.as_str());
        for key in named.stacks.iter().filter_map(|name| RecordKey::parse(name, region).ok()) {
            let name = key.stack.as_str();
            // The run says what is wrong with a stack.
            if let Ok(Some(template)) = client.template_in_cloudformation(&key).await {
                self.check(name, &template, |given| {
                    given == name || !named.stacks.iter().any(|other| other == given)
                })?;
            }
        }
        Ok(())
    }

    fn check(&self, stack: &str, template: &Value, is_meant: impl Fn(&str) -> bool) -> Result<()> {
        for (key, value) in self.0 {
            let name = match key.rsplit_once(':') {
                Some((given, _)) if given != "*" && !is_meant(given) => continue,
                Some((_, name)) => name,
                None => key,
            };
            if is_plaintext_secret(&template["Parameters"][name], value) {
                return Err(self.refusal(stack, key, name, template));
            }
        }
        Ok(())
    }

    fn refusal(&self, stack: &str, key: &str, name: &str, template: &Value) -> Error {
        let secret = format!("{stack}/{name}");
        let reference = format!("{{{{resolve:secretsmanager:{secret}}}}}");

        // Other values may be secrets too, of this stack or of another.
        let mut words = Vec::new();
        for word in std::env::args_os().skip(1) {
            let word = word.to_string_lossy();
            let replaced = self.0.iter().find_map(|(other, value)| {
                let name = other.rsplit(':').next()?;
                let before = word.strip_suffix(&format!("{name}={value}"))?;
                let may_be_secret = template["Parameters"]
                    .get(name)
                    .is_none_or(|declaration| is_plaintext_secret(declaration, value));
                may_be_secret
                    .then(|| format!("{before}{name}={}", if other == key { &reference } else { "VALUE" }))
            });
            words.push(replaced.unwrap_or_else(|| word.into_owned()));
        }

        let message = format!(
            "parameter `{name}` of `{stack}` is `NoEcho`, but its value is given in plain text, which would be stored in the \
             execution history; nothing was sent"
        );
        Error::with_code(Code::PlaintextSecretError, message).hint(format!(
            "store it in the stack's region with `aws secretsmanager create-secret --name {} --secret-string VALUE`, and run {}",
            quoted(&secret),
            NextCommand::as_typed(words.iter().map(String::as_str))
        ))
    }
}

fn parse(template: Option<Vec<u8>>) -> Value {
    template.and_then(|bytes| serde_json::from_slice(&to_utf8(bytes)).ok()).unwrap_or_default()
}
