//! Finds the stacks of a command that needs them to exist, such as `destroy`. A pattern never stands for a stack of another app here.

use std::collections::BTreeSet;

use cdkd_client::{Error, Result};
use cdkd_core::assembly::manifests::tree::Assembly;
use cdkd_core::assembly::stacks::select::stack_not_found;
use cdkd_core::name::RecordKey;
use cdkd_core::{Code, NextCommand};

use super::{Deployed, Meaning, is_plain, needs_no_app, refuse_namesakes};
use crate::app::App;
use crate::app::patterns;
use crate::app::patterns::Wildcards;
use crate::config::Config;
use crate::deploy::list::top_level;
use crate::deploy::region_runs;
use crate::deploy::region_runs::{Dependencies, NamedStacks};

/// Which stacks count as existing.
#[derive(Clone, Copy)]
pub enum Stacks {
    OnRecord,
    /// Also those that deploys in line are going to create.
    AlsoAwaited,
    /// Also those that a release has taken off the record. They are among the missing ones.
    AlsoReleased,
}

pub enum Existing {
    /// No app knows the names, so the run looks them up.
    Named(NamedStacks),
    /// The app has failed or is not the one that is deployed, so nobody knows whether it means these stacks by the names.
    Guessed(NamedStacks),
    Found {
        stacks: Dependencies,
        /// The stacks of the app that are meant, and that cdkd does not have.
        missing: Vec<RecordKey>,
        on_record: BTreeSet<RecordKey>,
    },
}

impl Existing {
    /// Returns the runs that destroy the stacks. There are several only if one run could not tell in which region a name is meant.
    pub fn runs(self) -> Vec<NamedStacks> {
        let (stacks, on_record) = match self {
            Self::Named(named) | Self::Guessed(named) => return vec![named],
            Self::Found { stacks, on_record, .. } => (stacks, on_record),
        };

        let is_ambiguous =
            |key: &RecordKey| on_record.iter().any(|other| other.stack == key.stack && other != key);
        if stacks.is_empty() || stacks.keys().any(is_ambiguous) {
            return region_runs::split(stacks);
        }
        vec![NamedStacks::from_keys(stacks.keys())]
    }
}

impl Deployed<'_> {
    /// Returns the names of the stacks, and their region if they have one in common. Without arguments, there are no names.
    pub async fn find(&self) -> Result<NamedStacks> {
        if self.config.stacks.is_empty() && self.config.app_path.is_none() {
            return Ok(self.as_named(&[]));
        }

        match Box::pin(self.existing(false, Stacks::OnRecord)).await? {
            Existing::Named(named) | Existing::Guessed(named) => Ok(named),
            // A plain name stays, so that the command says that this stack is missing.
            Existing::Found { mut stacks, missing, on_record } => {
                if self.config.stacks.iter().all(|word| is_plain(word)) {
                    stacks.extend(missing.into_iter().map(|key| (key, BTreeSet::new())));
                }
                if stacks.is_empty() {
                    let message = format!(
                        "no stack of the app that matches `{}` is deployed",
                        self.config.stacks.join(" ")
                    );
                    return Err(Error::with_code(Code::StackNotFound, message)
                        .hint(format!("{} lists all stacks", NextCommand::status())));
                }
                refuse_namesakes(NamedStacks::from_keys(stacks.keys()), &stacks, &on_record)
            }
        }
    }

    /// Finds the stacks that the arguments name, or with `all` those outside of stages.
    pub async fn existing(&self, all: bool, among: Stacks) -> Result<Existing> {
        let (app, assembly) = match self.app()? {
            Ok(listed) => listed,
            Err(error) if all => return Err(needs_no_app(error)),
            Err(error) => {
                self.refuse_paths_of_other_stacks(&error).await?;
                let has_app = !error.is(Code::AppNotFound);
                let named = self.without_app(among).await.ok_or_else(|| needs_no_app(error))?;
                return Ok(if has_app { Existing::Guessed(named) } else { Existing::Named(named) });
            }
        };

        let words = if all {
            top_level(&app, &assembly, self.client, self.terminal)?
        } else {
            named_or_only(&app, &assembly, self.config)?
        };
        let Meaning { in_app: mut stacks, others } = self.meaning(&assembly, &words, Wildcards::OnlyPaths)?;
        if let Some(word) = others.iter().find(|word| !is_plain(word)) {
            return Err(Box::pin(self.not_in_app(&assembly, word)).await);
        }
        if stacks.is_empty() {
            // A stack that has only left its app is no guess. One that a preview has renamed looks the same, but for the new stack.
            let named = self.as_named(&others);
            let is_deployed = Box::pin(self.is_deployed(&assembly)).await;
            return Ok(if is_deployed { Existing::Named(named) } else { Existing::Guessed(named) });
        }

        // The line is read first, because a run leaves it only after it has locked its stacks.
        let awaited = match among {
            Stacks::OnRecord | Stacks::AlsoReleased => BTreeSet::new(),
            Stacks::AlsoAwaited => self.client.awaited_stacks().await?,
        };
        let on_record = self.on_record(&stacks).await?;
        self.point_to_namesakes(&stacks, &on_record);

        let unlisted = stacks.keys().filter(|key| !on_record.contains(key) && !awaited.contains(key));
        let mut missing = self.client.without_any_record(unlisted.cloned().collect()).await?;
        stacks.retain(|key, _| !missing.contains(key));

        for name in &others {
            let found = self.client.find_stack(name, self.config.region.as_deref()).await;
            if found.as_ref().is_err_and(|error| error.is(Code::StackNotFound))
                && let Some(key) = self.released(name, among).await?
            {
                missing.push(key);
                continue;
            }
            match found {
                Err(error) if error.is(Code::StackNotFound) && !stacks.is_empty() => {
                    self.terminal.warn(&error.message);
                }
                key => drop(stacks.insert(key?, BTreeSet::new())),
            }
        }
        Ok(Existing::Found { stacks, missing, on_record })
    }

    /// Returns the error for a construct path or a pattern that the app lacks. The stack may have left the app, and still be deployed.
    async fn not_in_app(&self, assembly: &Assembly, word: &str) -> Error {
        let error = Error::from(stack_not_found(assembly, word));
        let name = word.replace('/', "-");
        if !is_plain(&name) || self.client.find_stack(&name, self.config.only_region()).await.is_err() {
            return needs_no_app(error);
        }

        let typed: Vec<String> =
            std::env::args_os().skip(1).map(|typed| typed.to_string_lossy().into_owned()).collect();
        let words = typed.iter().map(|typed| if typed == word { name.as_str() } else { typed.as_str() });
        error.hint(format!(
            "the stack `{name}` is still deployed; if you mean that one, run {}",
            NextCommand::as_typed(words)
        ))
    }

    /// Whether cdkd has each stack that the app has in this account.
    async fn is_deployed(&self, assembly: &Assembly) -> bool {
        let of_app = self.keys(assembly, &(0..assembly.stacks.len()).collect());
        let on_record = self.on_record(&of_app).await;
        on_record.is_ok_and(|on_record| of_app.keys().all(|key| on_record.contains(key)))
    }
}

/// Returns the words of the command. As in CDK, an app with one stack outside of stages needs none.
fn named_or_only(app: &App, assembly: &Assembly, config: &Config) -> Result<Vec<String>> {
    if !app.stacks.is_empty() && !app.is_whole_stage {
        return Ok(app.stacks.clone());
    }

    let top_level = patterns::top_level(assembly);
    if top_level.len() != 1 || app.is_whole_stage {
        return Err(Error::with_code(Code::InvalidInput, "specify which stacks of the app to use").hint(
            format!(
                "name them in the command, or add `--all`; {} shows their names",
                config.with_same_app(NextCommand::list())
            ),
        ));
    }
    Ok(patterns::at(assembly, &top_level).map(|stack| stack.artifact.display_name.clone()).collect())
}
