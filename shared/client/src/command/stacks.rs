//! Commands that show what is deployed and what runs have done. They change nothing.

use cdkd_client::{Client, Consumer, Error, Execution, Machine, Result, StackState};
use cdkd_core::Code;
use cdkd_core::references::picture::PictureView;
use clap::Args;
use serde_json::{Value, json};

use crate::account::connect;
use crate::follow::{folder_of, follow, now, read_result};
use crate::show::{self, RunRow, plain};
use crate::terminal::{Color, Terminal, span, table};
use crate::{Output, print};

pub async fn status(output: &Output, terminal: &Terminal) -> Result<()> {
    let client = connect(output, terminal).await?;
    if output.print {
        let line = "aws cloudformation describe-stacks --stack-name cdkd --query 'Stacks[0].Outputs'";
        print::command(output, terminal, line);
        print::command(output, terminal, "aws s3 ls --recursive s3://STATE-BUCKET/STATE-PREFIX/");
        return Ok(());
    }
    let stacks = client.stacks().await?;
    let graph = graph_of(&client, terminal).await;
    if output.json {
        let rows = stacks.iter().map(|stack| {
            let mut row = json!({ "stack": stack.key.stack, "region": stack.key.region, "state": stack.state.name(), "changed": stack.changed });
            let retired = graph.retired(&stack.key);
            if !retired.is_empty() {
                row["retired"] = json!(retired);
            }
            row
        });
        terminal.print(&format!("{:#}", rows.collect::<Value>()));
        return Ok(());
    }
    if stacks.is_empty() {
        terminal.note("no stack is deployed");
        return Ok(());
    }
    let now = now() / 1000;
    let rows = stacks.iter().map(|stack| {
        let color = match stack.state {
            StackState::Deployed => Color::Green,
            StackState::DeployFailed => Color::Red,
            StackState::Locked => Color::Yellow,
        };
        vec![
            stack.key.stack.to_string(),
            stack.key.region.to_string(),
            format!("changed {} ago", span(now - stack.changed)),
            terminal.paint_result(color, show::status(stack.state.name())),
        ]
    });
    terminal.print(&table(&rows.collect::<Vec<_>>()));
    for stack in &stacks {
        for export in graph.retired(&stack.key) {
            let importers: Vec<&str> = export.importers.iter().map(|it| it.stack.as_str()).collect();
            let waits = if importers.is_empty() {
                "has no importer left, and is removed by the next deploy".to_owned()
            } else {
                format!("waits for {}", importers.join(", "))
            };
            terminal.print(&format!("the retired export `{}` of {} {waits}", export.export, stack.key));
        }
    }
    Ok(())
}

/// Returns the references between all stacks. The list of stacks is of use without them too.
async fn graph_of(client: &Client, terminal: &Terminal) -> PictureView {
    let graph = client.graph("json").await;
    let graph = graph
        .inspect_err(|error| terminal.note(&format!("retired exports are not shown: {}", error.message)));
    graph.ok().and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default()
}

/// A deployed stack.
#[derive(Args)]
pub struct OfStack {
    /// The name of the stack
    stack: String,
    /// The region of the stack, if it is deployed in more than one
    #[arg(long)]
    region: Option<String>,
}

impl OfStack {
    fn payload(&self, client: &Client) -> Value {
        json!({ "stack": self.stack, "region": self.region.as_deref().unwrap_or(client.region.as_str()) })
    }

    pub async fn uses(self, output: &Output, terminal: &Terminal) -> Result<()> {
        let client = connect(output, terminal).await?;
        if output.print {
            print::invoke(output, terminal, "cdkd-strong-ref-scan", &self.payload(&client));
            return Ok(());
        }
        let key = client.find_stack(&self.stack, self.region.as_deref()).await?;
        let (consumers, warnings) = client.consumers(&key).await?;
        if output.json {
            let rows = consumers
                .iter()
                .map(|it| json!({ "stack": it.stack, "region": it.region, "export": it.export }));
            terminal.print(&format!("{:#}", rows.collect::<Value>()));
            return Ok(());
        }
        for warning in warnings {
            terminal.note(&format!("{}: {warning}", terminal.paint(Color::Yellow, "warning")));
        }
        if consumers.is_empty() {
            terminal.print(&format!("no stack imports from {key}"));
        }
        for Consumer { stack, region, export } in consumers {
            terminal.print(&format!("{stack} ({region}) imports `{export}`"));
        }
        Ok(())
    }

    pub async fn unlock(self, output: &Output, terminal: &Terminal) -> Result<()> {
        let client = connect(output, terminal).await?;
        let mut payload = self.payload(&client);
        payload["action"] = json!("unlock");
        if output.print {
            print::invoke(output, terminal, "cdkd-save-state", &payload);
            return Ok(());
        }
        let key = client.find_stack(&self.stack, self.region.as_deref()).await?;
        payload["region"] = json!(key.region);
        let response = client.invoke("cdkd-save-state", &payload).await?;
        terminal.print(&match (output.json, response["unlocked"] == true) {
            (true, _) => format!("{response:#}"),
            (false, true) => format!("{key} is unlocked; {} held the lock", plain(&response["holder"])),
            (false, false) => format!("{key} was not locked"),
        });
        Ok(())
    }
}

#[derive(Args)]
pub struct Graph {
    /// The output format
    #[arg(long, default_value = "mermaid", value_parser = ["mermaid", "dot", "html", "json"])]
    format: String,
}

impl Graph {
    pub async fn run(self, output: &Output, terminal: &Terminal) -> Result<()> {
        let format = if output.json { "json" } else { &self.format };
        if output.print {
            let payload = json!({ "action": "graph", "format": format });
            print::invoke(output, terminal, "cdkd-strong-ref-scan", &payload);
            return Ok(());
        }
        terminal.print(&connect(output, terminal).await?.graph(format).await?);
        Ok(())
    }
}

/// The most runs that Step Functions lists at once.
const MOST_RUNS: i32 = 1000;

#[derive(Args)]
pub struct Runs {
    /// How many runs to list
    #[arg(long, short = 'n', default_value_t = 10, value_parser = clap::value_parser!(i32).range(1..=i64::from(MOST_RUNS)))]
    number: i32,
}

impl Runs {
    pub async fn run(self, output: &Output, terminal: &Terminal) -> Result<()> {
        let client = connect(output, terminal).await?;
        if output.print {
            for machine in [Machine::Deploy, Machine::Destroy] {
                let (arn, most) = (client.machine(machine), self.number);
                let line =
                    format!("aws stepfunctions list-executions --max-items {most} --state-machine-arn {arn}");
                print::command(output, terminal, &line);
            }
            return Ok(());
        }
        let mut rows = Vec::new();
        for execution in newest(&client, self.number).await? {
            let seen = client.describe(&execution.arn).await?;
            let is_plan = execution.arn.contains(":cdkd-plan:");
            let outcome = seen.output["outcome"].as_str().unwrap_or("at work");
            rows.push(RunRow {
                name: execution.name().to_owned(),
                machine: if is_plan { "cdkd-plan" } else { execution.machine.name() },
                started: execution.started,
                ended: execution.ended,
                result: seen.error.map_or_else(|| outcome.to_owned(), |error| error.code.clone()),
                input: seen.input,
            });
        }
        terminal.print(&show::runs(&rows, output.json));
        Ok(())
    }
}

/// Returns the newest deploys, plans and destroys, the last one first.
async fn newest(client: &Client, number: i32) -> Result<Vec<Execution>> {
    let mut all = client.executions(Machine::Deploy, number).await?;
    all.extend(client.executions(Machine::Destroy, number).await?);
    // An earlier installation has no `cdkd-plan`, and the role of a pipeline may not know it.
    all.extend(client.plans(number).await.unwrap_or_default());
    all.sort_by_key(|execution| std::cmp::Reverse(execution.started));
    all.truncate(usize::try_from(number).unwrap_or_default());
    Ok(all)
}

#[derive(Args)]
pub struct Logs {
    /// The name of the run, a prefix of it, or its ARN; defaults to the latest run
    run: Option<String>,
}

impl Logs {
    pub async fn run(self, output: &Output, terminal: &Terminal) -> Result<()> {
        let client = connect(output, terminal).await?;
        let execution = self.find(&client).await?;
        if output.print {
            let line = format!("aws stepfunctions describe-execution --execution-arn {execution}");
            print::command(output, terminal, &line);
            return Ok(());
        }
        let ended = match client.poll(&execution).await? {
            Some(outcome) => read_result(&client, &folder_of(&execution), &outcome).await,
            None => follow(&client, &execution, terminal).await?,
        };
        terminal.print(&show::result(&ended, output.json, terminal));
        let Some(error) = ended.error.filter(|_| !output.json) else { return Ok(()) };
        terminal.print(&format!("\n{error}"));
        if let Some(code) = Code::ALL.iter().find(|code| code.name() == error.code) {
            terminal.print(&format!("\n{}", code.page()));
        }
        Ok(())
    }

    /// Returns the ARN of the run.
    async fn find(&self, client: &Client) -> Result<String> {
        let Some(run) = &self.run else {
            let newest = newest(client, 1).await?.into_iter().next();
            return newest.map(|newest| newest.arn).ok_or_else(|| no_run("there are no runs yet"));
        };
        if run.starts_with("arn:") {
            return Ok(run.clone());
        }
        for machine in Machine::ALL {
            let execution = client.execution(machine, run);
            if client.describe(&execution).await.is_ok() {
                return Ok(execution);
            }
        }
        let mut alike = newest(client, MOST_RUNS).await?;
        alike.retain(|execution| execution.name().starts_with(run.as_str()));
        match alike.as_slice() {
            [] => Err(no_run(&format!("there is no run `{run}`"))),
            [execution] => Ok(execution.arn.clone()),
            _ => Err(no_run(&format!("the names of {} runs begin with `{run}`", alike.len()))),
        }
    }
}

fn no_run(message: &str) -> Error {
    Error::of(Code::InvalidInput, message).hint("`cdkdctl runs` lists the newest ones")
}

#[derive(Args)]
pub struct Explain {
    /// The name of the error, such as `StackLocked`
    error: String,
}

impl Explain {
    pub fn run(self, terminal: &Terminal) -> Result<()> {
        let name = self.error.trim_end_matches(':');
        let Some(code) = Code::ALL.iter().find(|code| code.name().eq_ignore_ascii_case(name)) else {
            let error = Error::of(Code::InvalidInput, format!("cdkd has no error `{name}`"));
            let names = Code::ALL.iter().map(|code| code.name());
            return Err(match cdkd_core::error::nearest(name, names) {
                Some(near) => error.hint(format!("did you mean `{near}`?")),
                None => error.hint("if it is an AWS error, see the documentation of the service"),
            });
        };
        terminal.print(code.page());
        Ok(())
    }
}
