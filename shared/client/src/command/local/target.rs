//! The function or the task that a command is about, with its values.

use cdkd_client::{Client, Error, Result};
use cdkd_core::Code;
use cdkd_core::assembly::resource::{self, DeclaredResource};
use cdkd_core::local::{Variable, edited_variables, with_deployed_values};
use cdkd_core::name::Region;
use cdkd_core::state::tree::{key_of, parts};
use cdkd_core::value::{Node, Piece};
use serde_json::Value;

use super::Local;
use crate::Output;
use crate::account::connect_in;
use crate::app::App;
use crate::terminal::Terminal;

pub struct Target<'t> {
    pub app: App,
    pub resource: DeclaredResource,
    pub properties: Node,
    pub deployed: Option<Deployed>,
    pub terminal: &'t Terminal,
    /// The region of the stack, if anything names it.
    region: Option<String>,
    profile: Option<String>,
}

/// What `--from-state` has found.
pub struct Deployed {
    pub client: Client,
    pub region: Region,
    physical_id: Option<String>,
}

/// Environment variables with their values. It has no `Debug`.
#[derive(Default)]
pub struct Environment {
    pub open: Vec<(String, String)>,
    /// These may not become arguments.
    pub secret: Vec<(String, String)>,
}

impl Environment {
    pub fn all(self) -> impl Iterator<Item = (String, String)> {
        self.open.into_iter().chain(self.secret)
    }
}

impl<'t> Target<'t> {
    pub async fn find(
        local: &Local,
        (name, types): (&str, &[&str]),
        output: &Output,
        terminal: &'t Terminal,
    ) -> Result<Self> {
        let app = App::find(&[], &local.options)?;
        if app.assembly.is_file() {
            return Err(Error::of(
                Code::InvalidInput,
                "`local` needs the assembly as a folder, and not as a zip",
            ));
        }
        if let Some(source) = &app.source {
            terminal.note(&format!("synthesizing {}", source.display()));
            let arguments = Vec::from_iter((!local.from_state).then(|| "--no-lookups".to_owned()));
            app.synthesize(&arguments, local.region.as_deref(), output)?;
        }
        let resource = resource::find(&app.all_stacks()?, &|path| app.file(path), types, name)?;
        let mut region = resource.template().region.clone().or_else(|| local.region.clone());
        let (mut deployed, mut state) = (None, None);
        if local.from_state {
            let client = connect_in(region.as_deref(), output, terminal).await?;
            let root = client.find_stack(&resource.template().stack, region.as_deref()).await?;
            let (nested, logical_id) = parts(&resource.id);
            let record = client.record(&key_of(&root, nested)).await?;
            state = record.resources().find(|(id, _)| *id == logical_id).map(|(_, state)| state.clone());
            if state.is_none() {
                terminal.announce(&format!(
                    "`{}` is not deployed yet, so it has no deployed values",
                    resource.name
                ));
            }
            let earlier =
                client.deployed_template(&key_of(&root, nested)).await.ok().flatten().unwrap_or_default();
            let earlier: Value = serde_json::from_slice(&earlier).unwrap_or_default();
            let edited =
                edited_variables(resource.properties(), &earlier["Resources"][logical_id]["Properties"]);
            if !edited.is_empty() {
                terminal.announce(&format!(
                    "these variables may have changed since the deploy, but get its values: {}",
                    edited.join(", ")
                ));
            }
            region = Some(root.region.to_string());
            let physical_id = state.as_ref().map(|state| state.physical_id().to_owned());
            deployed = Some(Deployed { client, region: root.region, physical_id });
        }
        let properties = with_deployed_values(resource.properties(), state.map(|it| it.lifted()).as_ref());
        Ok(Self { app, resource, properties, deployed, terminal, region, profile: output.profile.clone() })
    }

    /// Returns the name of the deployed resource, or else its logical id.
    pub fn physical_id(&self) -> &str {
        let deployed = self.deployed.as_ref().and_then(|it| it.physical_id.as_deref());
        deployed.unwrap_or(parts(&self.resource.id).1)
    }

    /// Reads the secrets in variables, and adds the region and the caller's credentials. Names the variables that stay unset.
    pub async fn environment(&self, variables: Vec<Variable>) -> Result<Environment> {
        let (mut environment, mut unresolved) = (Environment::default(), Vec::new());
        for name in ["AWS_REGION", "AWS_DEFAULT_REGION"] {
            environment.open.extend(self.region.clone().map(|region| (name.to_owned(), region)));
        }
        let profile = self.profile.clone().filter(|_| self.deployed.is_none());
        environment.open.extend(profile.map(|name| ("AWS_PROFILE".to_owned(), name)));
        if let Some(Deployed { client, .. }) = &self.deployed {
            let keys = client.credentials().await?;
            let keys = [
                ("AWS_ACCESS_KEY_ID", Some(keys.access_key_id())),
                ("AWS_SECRET_ACCESS_KEY", Some(keys.secret_access_key())),
                // An empty value hides the token of other credentials.
                (
                    "AWS_SESSION_TOKEN",
                    keys.session_token().or(std::env::var_os("AWS_SESSION_TOKEN").map(|_| "")),
                ),
            ];
            environment
                .secret
                .extend(keys.iter().filter_map(|(name, key)| Some(((*name).to_owned(), (*key)?.to_owned()))));
        }
        for (name, text) in variables {
            match (text, &self.deployed) {
                (Some(text), _) if text.as_plain().is_some() => {
                    environment.open.extend(text.stored().map(|it| (name, it)));
                }
                (Some(text), Some(Deployed { client, region, .. })) => {
                    let mut value = String::new();
                    for piece in text.pieces() {
                        match piece {
                            Piece::Plain(plain) => value.push_str(plain),
                            Piece::Secret(secret) => {
                                let read = client.read_secret(secret, region).await;
                                let of_variable = |it: Error| {
                                    Error::new(&it.code, format!("`{name}` cannot be set: {}", it.message))
                                };
                                value.push_str(&read.map_err(of_variable)?);
                            }
                            Piece::Unknown(_) => {
                                return Err(Error::of(
                                    Code::InvalidState,
                                    format!("`{name}` has no value on record"),
                                ));
                            }
                        }
                    }
                    environment.secret.push((name, value));
                }
                _ => unresolved.push(name),
            }
        }
        if !unresolved.is_empty() {
            let why = if self.deployed.is_some() {
                "they are not deployed yet"
            } else {
                "they need `--from-state`"
            };
            self.terminal.announce(&format!(
                "these variables get no value from the stack, because {why}: {}",
                unresolved.join(", ")
            ));
        }
        Ok(environment)
    }
}
