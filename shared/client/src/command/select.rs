//! Finds stacks by the names that they have in an app. `list` and `synth` need nothing else.

use std::collections::BTreeSet;

use cdkd_client::{Client, DeployedResource, Error, InCloudFormation, Result};
use cdkd_core::Code;
use cdkd_core::assembly::choice::with_dependencies;
use cdkd_core::assembly::glob::glob_matches;
use cdkd_core::assembly::manifest::Environment;
use cdkd_core::assembly::select::{find_stacks, stack_not_found};
use cdkd_core::assembly::tree::{Assembly, AssemblyStack};
use cdkd_core::name::{RecordKey, StackName};
use clap::Args;
use futures::{StreamExt as _, stream};
use serde_json::{Value, json};

use crate::Output;
use crate::app::{App, AppOptions};
use crate::region_runs::{self, Dependencies, NamedStacks};
use crate::terminal::Terminal;

/// An app, and stacks of it.
#[derive(Args, Debug, Default, PartialEq, Eq)]
pub struct OfApp {
    /// An app with a `cdk.json`, which is synthesized first, or a cloud assembly as a folder or a zip; then the stacks. The app
    /// defaults to the one in the current folder. Without stacks, all are selected
    #[arg(value_name = "APP | STACK")]
    names: Vec<String>,
    #[command(flatten)]
    options: AppOptions,
}

impl OfApp {
    pub fn app(&self) -> Result<App> {
        App::find(&self.names, &self.options)
    }
}

#[derive(Args)]
pub struct List {
    #[command(flatten)]
    pub of: OfApp,
    /// Shows the account and the region of each stack, too
    #[arg(long, short)]
    long: bool,
    /// Shows the stacks on which each stack depends, too
    #[arg(long, short = 'd')]
    show_dependencies: bool,
}

impl List {
    pub fn run(self, output: &Output, terminal: &Terminal) -> Result<()> {
        let mut app = self.of.app()?;
        app.list(None, output, terminal)?;
        let assembly = app.all_stacks()?;
        let listed = if app.stacks.is_empty() {
            (0..assembly.stacks.len()).collect()
        } else {
            with_dependencies(&assembly, named(&assembly, &app.stacks, find_stacks)?)
        };
        let mut rows = Vec::new();
        for AssemblyStack { artifact, dependencies, .. } in
            listed.into_iter().filter_map(|n| assembly.stacks.get(n))
        {
            let path = &artifact.display_name;
            let name = &artifact.name;
            let place = &artifact.environment;
            let mut row = json!({
                "path": path, "stack": name, "account": place.account, "region": place.region,
                "id": path, "name": name, "environment": environment_of_cdk(place),
            });
            let mut line = if *name == artifact.id { path.clone() } else { format!("{path} ({name})") };
            if self.long {
                let [account, region] =
                    [&place.account, &place.region].map(|part| part.as_deref().unwrap_or("any"));
                line = format!("{line}  {account}  {region}");
            }
            if self.show_dependencies {
                let needed = dependencies.iter().filter_map(|index| assembly.stacks.get(*index));
                let needed: Vec<&str> = needed.map(|stack| stack.artifact.display_name.as_str()).collect();
                line.extend(needed.iter().flat_map(|path| ["\n  depends on ", path]));
                row["dependencies"] = json!(needed);
            }
            rows.push(row);
            if !output.json {
                terminal.print(&line);
            }
        }
        if output.json {
            terminal.print(&format!("{:#}", Value::from(rows)));
        }
        Ok(())
    }
}

/// Returns an environment as `cdk ls --long` prints it.
fn environment_of_cdk(environment: &Environment) -> Value {
    let account = environment.account.as_deref().unwrap_or("unknown-account");
    let region = environment.region.as_deref().unwrap_or("unknown-region");
    json!({ "account": account, "region": region, "name": format!("aws://{account}/{region}") })
}

/// Returns the indices of the stacks that `find` has for the patterns. Each pattern has to match one at least.
fn named(
    assembly: &Assembly,
    patterns: &[String],
    find: fn(&Assembly, &str) -> Vec<usize>,
) -> Result<BTreeSet<usize>> {
    let mut found = BTreeSet::new();
    for pattern in patterns {
        let stacks = find(assembly, pattern);
        if stacks.is_empty() {
            return Err(stack_not_found(assembly, pattern).into());
        }
        found.extend(stacks);
    }
    Ok(found)
}

/// Compares wildcards with construct paths only, as the CDK command line tool does. So `destroy '*'` leaves stages alone.
fn find_by_path(assembly: &Assembly, pattern: &str) -> Vec<usize> {
    let is_meant = |stack: &AssemblyStack| {
        !pattern.contains(['*', '?']) || glob_matches(pattern, &stack.artifact.display_name)
    };
    let mut found = find_stacks(assembly, pattern);
    found.retain(|index| assembly.stacks.get(*index).is_some_and(is_meant));
    found
}

fn is_own(stack: &AssemblyStack, client: &Client) -> bool {
    stack.artifact.environment.account.as_ref().is_none_or(|account| *account == client.account)
}

/// Returns the construct paths of the stacks that `--all` stands for. As in the CDK command line tool, stages are left out.
pub fn top_level(app: &App, client: &Client) -> Result<Vec<String>> {
    if app.is_whole_stage {
        return Ok(app.stacks.clone());
    }
    if !app.stacks.is_empty() {
        return Err(Error::of(Code::InvalidInput, "`--all` cannot be used with names of stacks")
            .hint("leave one of them out"));
    }
    let stacks =
        app.all_stacks()?.stacks.into_iter().filter(|stack| stack.folder.is_empty() && is_own(stack, client));
    let paths: Vec<String> = stacks.map(|stack| stack.artifact.display_name).collect();
    if paths.is_empty() {
        let message = format!("the app has no stack for account {} outside of stages", client.account);
        return Err(Error::of(Code::StackNotFound, message)
            .hint("name a stage, such as `'Dev/*'`, or all of them with `'**'`"));
    }
    Ok(paths)
}

/// The stacks of an app for which a pattern can stand.
#[derive(Clone, Copy)]
pub enum Stacks {
    Existing,
    /// Also those that deploys in line are going to create.
    ExistingOrAwaited,
}

/// Deployed stacks, as the arguments of a command name them.
pub struct Deployed<'a> {
    pub names: &'a [String],
    pub region: Option<&'a str>,
    pub all: bool,
    pub options: &'a AppOptions,
}

impl Deployed<'_> {
    /// Returns the names of the stacks, and their region if they have one in common.
    pub async fn find(
        &self,
        client: &Client,
        output: &Output,
        terminal: &Terminal,
    ) -> Result<(Vec<String>, Option<String>)> {
        let NamedStacks { stacks, region } =
            match self.in_app(Stacks::Existing, client, output, terminal).await? {
                Some(found) => NamedStacks::of(found.dependencies.keys()),
                None => self.as_named(),
            };
        Ok((stacks, region))
    }

    /// Returns the runs that destroy the stacks. There are several only if one run could not tell in which region a name is meant.
    pub async fn runs(
        &self,
        among: Stacks,
        client: &Client,
        output: &Output,
        terminal: &Terminal,
    ) -> Result<Vec<NamedStacks>> {
        Ok(match self.in_app(among, client, output, terminal).await? {
            Some(found) if found.has_ambiguous_name => region_runs::split(found.dependencies),
            Some(found) => vec![NamedStacks::of(found.dependencies.keys())],
            None => vec![self.as_named()],
        })
    }

    fn as_named(&self) -> NamedStacks {
        NamedStacks { stacks: self.names.to_vec(), region: self.region.map(str::to_owned) }
    }

    /// Looks construct paths and patterns up in the app, so they never stand for a stack of another app. Returns `None` if the
    /// arguments are plain names.
    async fn in_app(
        &self,
        among: Stacks,
        client: &Client,
        output: &Output,
        terminal: &Terminal,
    ) -> Result<Option<StacksOfApp>> {
        let has_pattern = self.names.iter().any(|name| name.contains(['/', '*', '?']));
        if !has_pattern && !self.all && *self.options == AppOptions::default() {
            return Ok(None);
        }
        let mut app = match App::find(self.names, self.options) {
            Err(error) if error.is(Code::AppNotFound) && !self.all => {
                return self.without_app(client, terminal).await.map(Some).ok_or_else(|| needs_no_app(error));
            }
            app => app?,
        };
        app.list(self.region, output, terminal).map_err(needs_no_app)?;
        let assembly = app.all_stacks()?;
        if (app.stacks.is_empty() || app.is_whole_stage) && !self.all {
            return Err(Error::of(Code::InvalidInput, "no stack of the app is named")
                .hint("`cdkdctl list` shows their names, and `--all` selects all"));
        }
        let patterns = if self.all { top_level(&app, client)? } else { app.stacks.clone() };

        // The line is read first, because a run leaves it only after it has locked its stacks.
        let awaited = match among {
            Stacks::Existing => BTreeSet::new(),
            Stacks::ExistingOrAwaited => client.awaited_stacks().await?,
        };
        let deployed = client.stacks().await?;
        let mut dependencies = self.keys(&assembly, named(&assembly, &patterns, find_by_path)?, client)?;
        dependencies.retain(|key, _| awaited.contains(key) || deployed.iter().any(|stack| stack.key == *key));
        if dependencies.is_empty() {
            let message = format!("no stack of the app that matches `{}` is deployed", patterns.join(" "));
            return Err(Error::of(Code::StackNotFound, message).hint("`cdkdctl status` lists all stacks"));
        }
        let is_ambiguous = |key: &RecordKey| {
            deployed.iter().any(|other| other.key.stack == key.stack && other.key.region != key.region)
        };
        Ok(Some(StacksOfApp { has_ambiguous_name: dependencies.keys().any(is_ambiguous), dependencies }))
    }

    /// Finds stacks under the names that CDK gives to their construct paths. A name counts only if the deployed resources confirm
    /// the path, because the command may destroy the stack.
    async fn without_app(&self, client: &Client, terminal: &Terminal) -> Option<StacksOfApp> {
        let mut dependencies = Dependencies::new();
        for name in self.names {
            // A pattern could match the stacks of other apps.
            let name_in_aws: StackName = name.replace('/', "-").parse().ok()?;
            let found = async {
                let key = client.find_stack(name_in_aws.as_str(), self.region).await?;
                Ok::<_, Error>((client.resources(&key).await?, key))
            };
            let (resources, key) = match found.await {
                // A destroy that has failed half way is repeated with the same paths.
                Err(error) if error.is(Code::StackNotFound) && name.contains('/') => {
                    terminal.announce(&format!("`{name}` is left out, because {}", error.message));
                    continue;
                }
                found => found.ok()?,
            };
            let prefix = format!("{name}/");
            let is_below = |resource: &DeployedResource| {
                resource.path.as_ref().is_some_and(|path| path.starts_with(&prefix))
            };
            if name.contains('/') && !resources.iter().any(is_below) {
                return None;
            }
            dependencies.entry(key).or_default();
        }
        (!dependencies.is_empty()).then_some(StacksOfApp { dependencies, has_ambiguous_name: false })
    }

    /// Returns the keys of those of some stacks that are in the account and in the region asked for, each with those that it needs.
    fn keys(&self, assembly: &Assembly, indices: BTreeSet<usize>, client: &Client) -> Result<Dependencies> {
        let default_region = self.region.unwrap_or(client.region.as_str());
        let key_of = |stack: &AssemblyStack| {
            let region = stack.artifact.environment.region.as_deref().unwrap_or(default_region);
            RecordKey::parse(&stack.artifact.name, region)
        };
        let own_stack = |index: usize| assembly.stacks.get(index).filter(|stack| is_own(stack, client));
        let mut dependencies = Dependencies::new();
        for index in indices {
            let Some(stack) = own_stack(index) else { continue };
            let key = key_of(stack)?;
            if self.region.is_none_or(|asked| asked == key.region.as_str()) {
                let needed = with_dependencies(assembly, BTreeSet::from([index]));
                let needed = needed.into_iter().filter(|other| *other != index).filter_map(own_stack);
                dependencies.insert(key, needed.filter_map(|stack| key_of(stack).ok()).collect());
            }
        }
        Ok(dependencies)
    }

    /// Returns the runs that adopt the stacks, one for each region, and their app if they were found in one. Plain names need no app.
    pub async fn in_cloudformation(
        &self,
        client: &Client,
        output: &Output,
        terminal: &Terminal,
    ) -> Result<(Vec<NamedStacks>, Option<App>)> {
        let are_plain =
            !self.names.is_empty() && !self.names.iter().any(|name| name.contains(['/', '*', '?', '.']));
        let in_app = || {
            let mut app = App::find(self.names, self.options)?;
            app.list(self.region, output, terminal)?;
            let assembly = app.all_stacks()?;
            let all = || Ok((0..assembly.stacks.len()).collect());
            let indices =
                if app.stacks.is_empty() { all() } else { named(&assembly, &app.stacks, find_stacks) }?;
            Ok::<_, Error>((self.keys(&assembly, indices, client)?, app))
        };
        let (mut stacks, app) = match in_app() {
            Ok((stacks, _)) if are_plain && stacks.is_empty() => return Ok((vec![self.as_named()], None)),
            Ok(found) => found,
            Err(_) if are_plain => return Ok((vec![self.as_named()], None)),
            Err(error) => return Err(error),
        };
        // A stack that is named has to exist, but an app may have others that were never deployed.
        let optional: Vec<RecordKey> = if are_plain { Vec::new() } else { stacks.keys().cloned().collect() };
        for key in optional {
            if client.in_cloudformation(&key).await? == InCloudFormation::Nothing
                && client.record(&key).await.is_err()
            {
                terminal.note(&format!("CloudFormation does not have {key}"));
                stacks.remove(&key);
            }
        }
        if stacks.is_empty() {
            return Err(Error::of(Code::CannotAdopt, "CloudFormation has none of these stacks of the app")
                .hint("`cdkdctl deploy` creates them"));
        }
        Ok((region_runs::split(stacks), Some(app)))
    }
}

/// Adds the way to deployed stacks that is left if their app is missing or broken.
fn needs_no_app(error: Error) -> Error {
    let other_way = "the names that `cdkdctl status` lists need no app";
    let hint =
        error.hint.as_ref().map_or_else(|| other_way.to_owned(), |hint| format!("{hint}; {other_way}"));
    error.hint(hint)
}

/// The deployed stacks that arguments stand for in an app.
struct StacksOfApp {
    dependencies: Dependencies,
    /// Whether one of their names is deployed in several regions.
    has_ambiguous_name: bool,
}

/// Returns the name in AWS of a stack, or a pattern for such names, that may be given as the construct path that plans print.
///
/// The last synthesis of the app in this folder knows the names. Elsewhere the name is that which CDK gives by default.
fn name_in_aws(name: &str) -> String {
    if !name.contains('/') {
        return name.to_owned();
    }
    let assembly = App::find(&[], &AppOptions::default()).and_then(|app| app.all_stacks());
    let mut stacks = assembly.into_iter().flat_map(|assembly| assembly.stacks);
    let declared = stacks.find(|stack| stack.artifact.display_name == name);
    declared.map_or_else(|| name.replace('/', "-"), |stack| stack.artifact.name)
}

/// Does the same for an argument.
#[expect(clippy::unnecessary_wraps, reason = "clap needs a parser that may fail")]
pub fn stack_argument(text: &str) -> std::result::Result<String, std::convert::Infallible> {
    Ok(name_in_aws(text))
}

/// Reads the resources of those of some stacks that can be read.
pub async fn resources_of(client: &Client, stacks: &[String], region: Option<&str>) -> Vec<DeployedResource> {
    let read = |stack| async move { client.resources(&client.find_stack(stack, region).await?).await };
    let all: Vec<_> = stream::iter(stacks.iter().map(String::as_str)).map(read).buffered(8).collect().await;
    all.into_iter().flatten().flatten().collect()
}

/// Replaces the construct paths among some names by the logical ids of their resources.
pub fn logical_ids(names: &[String], resources: &[DeployedResource]) -> Result<Vec<String>> {
    let logical_id =
        |name: &String| match resources.iter().find(|resource| resource.path.as_ref() == Some(name)) {
            Some(resource) => Ok(resource.address().logical_id().into()),
            None if name.contains('/') => {
                let error = Error::of(
                    Code::InvalidInput,
                    format!("no resource of these stacks has the construct path `{name}`"),
                );
                Err(error.hint("`cdkdctl resources STACK -v` lists the paths and the logical ids"))
            }
            None => Ok(name.clone()),
        };
    names.iter().map(logical_id).collect()
}

#[test]
fn a_construct_path_stands_for_the_name_that_cdk_gives() {
    assert_eq!(["Dev/Data", "Dev/*", "Web"].map(name_in_aws), ["Dev-Data", "Dev-*", "Web"]);
}
