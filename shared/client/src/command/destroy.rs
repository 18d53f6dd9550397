//! `destroy`.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZero;

use cdkd_client::{Client, Consumer, Machine, Result};
use cdkd_core::Code;
use cdkd_core::error::Cause;
use cdkd_core::input::execution::StartDestroy;
use cdkd_core::name::RecordKey;
use clap::Args;
use serde_json::{Value, json};

use crate::account::connect;
use crate::app::AppOptions;
use crate::follow::{Ended, follow};
use crate::select::Deployed;
use crate::terminal::{Color, Terminal};
use crate::{Output, print, show};

/// How many resources of a stack are listed before it is destroyed.
const LISTED: usize = 20;

#[derive(Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a switch of the command line")]
pub struct Destroy {
    /// The names of stacks, or construct paths and patterns, which are looked up in the app
    #[arg(required_unless_present = "all")]
    stacks: Vec<String>,
    #[command(flatten)]
    app: AppOptions,
    /// Takes all stacks of the app outside of stages
    #[arg(long)]
    all: bool,
    /// Destroys only the named stacks, as cdkd always does
    #[arg(long, short)]
    exclusively: bool,
    /// How many stacks are destroyed at the same time; at most 40, which is the default
    #[arg(long, visible_alias = "concurrency", value_name = "NUMBER")]
    stack_concurrency: Option<NonZero<u32>>,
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
    #[arg(long, short, visible_alias = "force", visible_short_alias = 'f')]
    yes: bool,
}

impl Destroy {
    pub async fn run(mut self, output: &Output, terminal: &Terminal) -> Result<()> {
        let client = connect(output, terminal).await?;
        let named = Deployed {
            names: &self.stacks,
            region: self.region.as_deref(),
            all: self.all,
            options: &self.app,
        };
        (self.stacks, self.region) = named.find(&client, output, terminal).await?;
        let input = StartDestroy {
            stacks: self.stacks.clone(),
            region: self.region.clone(),
            retain: self.retain.clone(),
            retain_all: self.retain_all,
            hand_over: false,
            lock_wait_seconds: self.wait_in_line.unwrap_or(0),
            stack_concurrency: self.stack_concurrency,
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
            let ended = follow(&client, &execution, terminal).await?.succeeded()?;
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
        let ended = follow(&client, &execution, terminal).await?.succeeded()?;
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
