//! `deploy`, `plan`, `adopt` and `destroy`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use cdkd_client::{Client, Consumer, Machine, Result};
use cdkd_core::Code;
use cdkd_core::error::Cause;
use cdkd_core::input::execution::{Adoption, StartDeploy, StartDestroy};
use cdkd_core::input::options::{Options, Patience, Wait};
use cdkd_core::name::RecordKey;
use cdkd_core::plan::show::page;
use clap::Args;
use serde_json::{Map, Value, json};

use crate::account::connect;
use crate::app::App;
use crate::terminal::{Color, Terminal};
use crate::watch::{Ended, watch};
use crate::{Output, assignment, print, show};

/// How many resources of a stack are listed before it is destroyed.
const LISTED: usize = 20;

#[derive(Args)]
pub struct What {
    /// An app with a `cdk.json`, which is synthesized first, or a folder with a cloud assembly; then the stacks. Without an
    /// app, it is that in the current folder. Without stacks, all are meant
    #[arg(value_name = "APP | STACK")]
    names: Vec<String>,
    /// Leaves out the stacks on which those depend
    #[arg(long, short)]
    exclusively: bool,
    /// A value for a parameter of the templates
    #[arg(long = "parameter", short, value_name = "STACK:NAME=VALUE", value_parser = parameter)]
    parameters: Vec<(String, String)>,
    /// Takes over an existing resource instead of creating it. The id is what `Ref` returns
    #[arg(long = "adopt", value_name = "STACK:LOGICAL_ID=ID", value_parser = parameter)]
    existing: Vec<(String, String)>,
}

impl What {
    pub fn app(&self) -> Result<App> {
        App::find(&self.names)
    }
}

fn parameter(text: &str) -> std::result::Result<(String, String), String> {
    let read = assignment(text).ok().filter(|(name, _)| name.contains(':'));
    read.ok_or_else(|| "write the stack, the name and the value, such as `WebApp:Stage=prod`".to_owned())
}

#[derive(Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a switch of the command line")]
pub struct Deploy {
    #[command(flatten)]
    pub what: What,
    /// Shows only what would change, as `plan` does
    #[arg(long)]
    dry_run: bool,
    /// Keeps what a failed deploy has created
    #[arg(long)]
    no_rollback: bool,
    /// Waits until AWS has spread everything, such as distributions of CloudFront
    #[arg(long)]
    settled: bool,
    /// Waits so many seconds for other runs that work on the stacks
    #[arg(long, value_name = "SECONDS")]
    wait_in_line: Option<u32>,
    /// Replaces older deploys of the same stacks that still wait
    #[arg(long, requires = "wait_in_line")]
    supersede: bool,
    /// Writes the outputs of the stacks to a file, as the CDK command line tool does
    #[arg(long, value_name = "FILE")]
    outputs_file: Option<PathBuf>,
}

impl Deploy {
    pub async fn run(self, output: &Output, terminal: &Terminal) -> Result<()> {
        if self.dry_run {
            return Plan { what: self.what, fail: false, html: None }.run(output, terminal).await;
        }
        let options = Options {
            rollback: !self.no_rollback,
            wait: if self.settled { Wait::Settled } else { Wait::Usable },
            patience: Patience {
                lock_wait_seconds: self.wait_in_line.unwrap_or(0),
                supersede: self.supersede,
            },
            ..Options::default()
        };
        let Some(ended) = start(&self.what, options, output, terminal).await? else { return Ok(()) };
        if let Some(error) = &ended.error {
            // What became of each stack stands before the reason, which is the last thing that people see.
            terminal.note(show::summary(&ended.result, terminal).trim_end());
            return Err(error.clone());
        }
        if let Some(file) = self.outputs_file {
            let outputs = format!("{:#}\n", show::outputs_of_stacks(&ended.result));
            write(&file, &outputs)?;
        }
        terminal.print(&show::result(&ended.result, output.json, terminal));
        Ok(())
    }
}

fn write(file: &std::path::Path, content: &str) -> Result<()> {
    let written = std::fs::write(file, content);
    let failed = |error| cdkd_core::Error::new(Code::FileUnusable, format!("{}: {error}", file.display()));
    Ok(written.map_err(failed)?)
}

#[derive(Args)]
pub struct Plan {
    #[command(flatten)]
    pub what: What,
    /// Fails if there are changes
    #[arg(long)]
    fail: bool,
    /// Writes the plan as a page for browsers, too
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
}

impl Plan {
    pub async fn run(self, output: &Output, terminal: &Terminal) -> Result<()> {
        let options = Options { dry_run: true, fail: self.fail, ..Options::default() };
        let Some(ended) = start(&self.what, options, output, terminal).await? else { return Ok(()) };
        let shown = ended.result["shown"].as_array().map_or(&[][..], Vec::as_slice);
        if let Some(file) = &self.html {
            write(file, &page(shown))?;
        }
        if output.json {
            terminal.print(&format!("{:#}", ended.result));
        } else {
            // The plan of a run that fails because of changes is in its documents all the same.
            let text = ended.plan.clone().unwrap_or_else(|| cdkd_core::plan::show::text(shown));
            terminal.print(&show::colored_plan(&text, terminal));
        }
        ended.succeeded().map(drop)
    }
}

/// Uploads an app and starts a deploy or a plan. Returns how the run has ended, or `None` if the commands are only
/// printed.
async fn start(
    what: &What,
    mut options: Options,
    output: &Output,
    terminal: &Terminal,
) -> Result<Option<Ended>> {
    let app = what.app()?;
    let assembly = app.assembly(output.profile.as_deref(), terminal)?;
    let client = connect(output, terminal).await?;
    options.exclusively = what.exclusively;
    options.use_cdk_bootstrap_assets = app.uses_cdk_bootstrap_assets()?.then_some(true);
    let address = client.address_of(&assembly);
    let input = StartDeploy {
        assembly: Some(address.clone()),
        adopt: (!what.existing.is_empty()).then(|| Adoption::Resources(by_name(&what.existing))),
        stacks: app.stacks.clone(),
        parameters: by_name(&what.parameters),
        options,
        started_by: show::person(&client.caller).to_owned(),
        ..StartDeploy::default()
    };
    let input = json!(input);
    if output.print {
        print::command(
            output,
            terminal,
            &format!("(cd {} && zip -qr /tmp/app.zip .)", print::quoted(&app.folder.to_string_lossy())),
        );
        print::command(output, terminal, &format!("aws s3 cp /tmp/app.zip {address}"));
        print::command(output, terminal, &print::start(&client, Machine::Deploy, &input));
        return Ok(None);
    }
    terminal.status("uploading the cloud assembly");
    client.upload(&assembly).await?;
    let execution = client.start(Machine::Deploy, &input).await?;
    watch(&client, &execution, terminal).await.map(Some)
}

#[derive(Args)]
pub struct Adopt {
    /// All stacks that import from each other have to be named together
    #[arg(required = true)]
    stacks: Vec<String>,
    /// The region of the stacks; by default that of the installation
    #[arg(long)]
    region: Option<String>,
    /// A value for a parameter that CloudFormation hides
    #[arg(long = "parameter", short, value_name = "STACK:NAME=VALUE", value_parser = parameter)]
    parameters: Vec<(String, String)>,
    /// Shows only what would be taken over
    #[arg(long)]
    dry_run: bool,
    /// Does not ask before it starts
    #[arg(long, short)]
    yes: bool,
}

impl Adopt {
    pub async fn run(self, output: &Output, terminal: &Terminal) -> Result<()> {
        let client = connect(output, terminal).await?;
        let input = StartDeploy {
            adopt: Some(Adoption::Stacks(true)),
            stacks: self.stacks.clone(),
            region: self.region.clone(),
            parameters: by_name(&self.parameters),
            started_by: show::person(&client.caller).to_owned(),
            ..StartDeploy::default()
        };
        let question = format!(
            "Take over {}? CloudFormation deletes these stacks, but none of their resources.",
            self.stacks.join(", ")
        );
        plan_and_run(&client, input, (self.dry_run, self.yes), &question, (output, terminal)).await
    }
}

/// Shows what a run without an app would do, and starts it once somebody has agreed.
pub async fn plan_and_run(
    client: &Client,
    mut run: StartDeploy,
    (is_dry_run, is_agreed): (bool, bool),
    question: &str,
    (output, terminal): (&Output, &Terminal),
) -> Result<()> {
    let mut input = |is_dry_run: bool| {
        run.options.dry_run = is_dry_run;
        json!(run)
    };
    if output.print {
        print::command(output, terminal, &print::start(client, Machine::Deploy, &input(is_dry_run)));
        return Ok(());
    }
    if is_dry_run || !is_agreed {
        let execution = client.start(Machine::Deploy, &input(true)).await?;
        let planned = watch(client, &execution, terminal).await?.succeeded()?;
        terminal.print(&show::colored_plan(&planned.plan.unwrap_or_default(), terminal));
    }
    if is_dry_run || (!is_agreed && !terminal.confirm(question)?) {
        return Ok(());
    }
    let execution = client.start(Machine::Deploy, &input(false)).await?;
    let ended = watch(client, &execution, terminal).await?.succeeded()?;
    terminal.print(&show::result(&ended.result, output.json, terminal));
    Ok(())
}

#[derive(Args)]
pub struct Destroy {
    #[arg(required = true)]
    stacks: Vec<String>,
    /// The region of the stacks, if their names are deployed in several
    #[arg(long)]
    region: Option<String>,
    /// Leaves this resource in AWS
    #[arg(long, value_name = "LOGICAL ID")]
    retain: Vec<String>,
    /// Leaves all resources in AWS, so that cdkd only forgets the stacks
    #[arg(long, conflicts_with = "retain")]
    retain_all: bool,
    /// Waits so many seconds for other runs that work on the stacks
    #[arg(long, value_name = "SECONDS")]
    wait_in_line: Option<u32>,
    /// Shows only what would go and what would stay, and fails if a destroy would be refused
    #[arg(long)]
    dry_run: bool,
    /// Does not ask before it starts
    #[arg(long, short)]
    yes: bool,
}

impl Destroy {
    pub async fn run(self, output: &Output, terminal: &Terminal) -> Result<()> {
        let client = connect(output, terminal).await?;
        let input = StartDestroy {
            stacks: self.stacks.clone(),
            region: self.region.clone(),
            retain: self.retain.clone(),
            retain_all: self.retain_all,
            lock_wait_seconds: self.wait_in_line.unwrap_or(0),
            dry_run: self.dry_run,
            started_by: show::person(&client.caller).to_owned(),
        };
        let input = json!(input);
        if output.print {
            if self.dry_run && client.plans_destroys().await == Ok(false) {
                let message = "the installed `cdkd-destroy` has no dry run, and would destroy for real";
                return Err(cdkd_core::Error::new(Code::InvalidInput, message)
                    .hint("run `cdkdctl upgrade`, or leave out `--print`")
                    .into());
            }
            print::command(output, terminal, &print::start(&client, Machine::Destroy, &input));
            return Ok(());
        }
        if self.dry_run
            && let Some(execution) = start_dry_run(&client, &input, terminal).await?
        {
            let ended = watch(&client, &execution, terminal).await?.succeeded()?;
            return self.show_dry_run(&ended, output, terminal);
        }
        if self.dry_run || !self.yes {
            let mut keys = Vec::new();
            for stack in &self.stacks {
                keys.push(client.find_stack(stack, self.region.as_deref()).await?);
            }
            let mut consumers = BTreeSet::new();
            for key in &keys {
                let (lines, others) = self.describe(&client, key, &keys, terminal).await?;
                terminal.print(&lines);
                consumers.extend(others);
            }
            if !consumers.is_empty() {
                let consumers: Vec<String> = consumers.into_iter().collect();
                return Err(self.refused(&consumers).into());
            }
        }
        let question = format!("Destroy {} in account {}?", self.stacks.join(", "), client.account);
        if self.dry_run || (!self.yes && !terminal.confirm(&question)?) {
            return Ok(());
        }
        let execution = client.start(Machine::Destroy, &input).await?;
        let ended = watch(&client, &execution, terminal).await?.succeeded()?;
        terminal.print(&show::result(&ended.result, output.json, terminal));
        Ok(())
    }

    /// Prints what a destroy would do, and fails as it would.
    fn show_dry_run(&self, ended: &Ended, output: &Output, terminal: &Terminal) -> Result<()> {
        terminal.print(&match &ended.plan {
            Some(plan) if !output.json => show::colored_plan(plan, terminal),
            // Counts in words would read as if something had been deleted.
            _ => format!("{:#}", ended.result),
        });
        let first = &ended.result["destroy"]["refusals"][0];
        let Ok(refusal) = serde_json::from_value::<Cause>(first.clone()) else { return Ok(()) };
        let consumers = show::items(&first["details"]["consumers"]).filter_map(|it| it["stack"].as_str());
        let consumers: BTreeSet<String> = consumers.map(str::to_owned).collect();
        if consumers.is_empty() {
            return Err(refusal.into());
        }
        Err(self.refused(&consumers.into_iter().collect::<Vec<_>>()).into())
    }

    /// Explains that these stacks have to go before or together with those that were named.
    fn refused(&self, consumers: &[String]) -> cdkd_core::Error {
        let (stacks, consumers) = (self.stacks.join(" "), consumers.join(" "));
        let message = format!("{stacks} cannot go while others import from it: {consumers}");
        let hint = format!("destroy them together: `cdkdctl destroy {consumers} {stacks}`");
        cdkd_core::Error::new(Code::StackHasActiveImportsError, message).hint(hint)
    }

    /// Lists what a destroy deletes and who uses the stack. `all` are the stacks that go together. Returns the names of the
    /// others that import from it, too.
    async fn describe(
        &self,
        client: &Client,
        key: &RecordKey,
        all: &[RecordKey],
        terminal: &Terminal,
    ) -> Result<(String, BTreeSet<String>)> {
        let record = client.record(key).await?;
        let (consumers, warnings) = client.consumers(key).await?;
        let rows: Vec<_> = record.rows().collect();
        let stays = |id: &str, policy: Option<&str>| {
            self.retain_all
                || self.retain.iter().any(|retained| retained == id)
                || policy.is_some_and(|it| it.starts_with("Retain"))
        };
        let mut lines = vec![format!("{key}: {} resources", rows.len())];
        for (id, row) in rows.iter().take(LISTED) {
            let line = if stays(id, row.policy("deletionPolicy")) {
                format!("  = {id}  {}  stays in AWS", row.resource_type())
            } else {
                terminal.paint_result(Color::Red, &format!("  - {id}  {}", row.resource_type()))
            };
            lines.push(line);
        }
        if rows.len() > LISTED {
            lines.push(format!("  and {} more", rows.len() - LISTED));
        }
        let is_outside = |consumer: &&Consumer| {
            !all.iter()
                .any(|key| key.stack.as_str() == consumer.stack && key.region.as_str() == consumer.region)
        };
        let mut imports: BTreeMap<(&str, &str), usize> = BTreeMap::new();
        for consumer in consumers.iter().filter(is_outside) {
            *imports.entry((&consumer.stack, &consumer.region)).or_default() += 1;
        }
        lines.extend(imports.iter().map(|((stack, region), count)| {
            let exports = if *count == 1 { "an export".to_owned() } else { format!("{count} exports") };
            terminal.paint_result(Color::Yellow, &format!("  ! {stack} ({region}) imports {exports}"))
        }));
        lines.extend(warnings.iter().map(|warning| terminal.fit_result(&format!("  {warning}"))));
        Ok((lines.join("\n"), imports.into_keys().map(|(stack, _)| stack.to_owned()).collect()))
    }
}

/// Starts the dry run of a destroy. Returns `None` if the installation has none, or if the caller may not start it.
async fn start_dry_run(client: &Client, input: &Value, terminal: &Terminal) -> Result<Option<String>> {
    let started = match client.plans_destroys().await {
        Ok(true) => client.start(Machine::Destroy, input).await.map(Some),
        other => other.map(|_| None),
    };
    let why = match started {
        Ok(None) => "the installed `cdkd-destroy` has no dry run".to_owned(),
        Err(error) if error.code == Code::AccessDenied.name() => error.message.clone(),
        other => return other,
    };
    terminal.note(&format!("only records and imports are looked at: {why}"));
    Ok(None)
}

fn by_name(values: &[(String, String)]) -> Map<String, Value> {
    values.iter().map(|(name, value)| (name.clone(), json!(value))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_parameter_names_its_stack() {
        let table = [
            ("WebApp:Stage=prod", Some(("WebApp:Stage", "prod"))),
            ("WebApp:Url=https://a?b=c", Some(("WebApp:Url", "https://a?b=c"))),
            ("WebApp:Empty=", Some(("WebApp:Empty", ""))),
            ("Stage=prod", None),
            ("WebApp:Stage", None),
        ];
        for (text, expected) in table {
            let expected = expected.map(|(name, value)| (name.to_owned(), value.to_owned()));
            assert_eq!(parameter(text).ok(), expected, "{text}");
        }
    }
}
