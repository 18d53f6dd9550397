//! Commands that show what is deployed.

use cdkd_client::{Client, Consumer, DeployedStack, Endings, Error, Result, StackState};
use cdkd_core::Code;
use cdkd_core::assembly::automatic_output;
use cdkd_core::references::picture::PictureView;
use cdkd_core::text::one_line;
use clap::Args;
use serde_json::{Value, json};

use crate::account::connect;
use crate::follow::now;
use crate::readers::OutputReads;
use crate::show::{self, plain};
use crate::terminal::{Color, Terminal, date, span, table};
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
    let (graph, endings) = futures::join!(graph_of(&client, terminal), client.endings());
    let reads = OutputReads::parse(&graph).unwrap_or_default();
    let graph: PictureView = serde_json::from_str(&graph).unwrap_or_default();
    let Endings { partly_destroyed, expiring, pending_deletes } = endings
        .inspect_err(|error| {
            terminal.note(&format!(
                "incomplete destroys, pending deletes and expiries are not shown: {}",
                error.message
            ));
        })
        .unwrap_or_default();
    let state_of = |stack: &DeployedStack| match stack.state {
        StackState::Locked => (Color::Yellow, stack.state.name()),
        _ if partly_destroyed.contains(&stack.key) => (Color::Red, "destroy incomplete"),
        StackState::DeployFailed => (Color::Red, stack.state.name()),
        StackState::Deployed => (Color::Green, stack.state.name()),
    };
    // Pending deletes are not shown while a run works on the stack, or if its destroy is incomplete.
    let pending_of = |stack: &DeployedStack| {
        let is_idle = stack.state != StackState::Locked && !partly_destroyed.contains(&stack.key);
        if is_idle { pending_deletes.get(&stack.key) } else { None }
    };
    if output.json {
        let rows = stacks.iter().map(|stack| {
            let mut row = json!({ "stack": stack.key.stack, "region": stack.key.region, "state": state_of(stack).1, "changed": stack.changed });
            if let Some(end) = expiring.get(&stack.key) {
                row["expires"] = json!(end);
            }
            if let Some(ids) = pending_of(stack) {
                row["pendingDeletes"] = json!(ids);
            }
            let retired = graph.retired(&stack.key);
            if !retired.is_empty() {
                row["retired"] = json!(retired);
            }
            let outdated = reads.outdated_in(&stack.key);
            if !outdated.is_empty() {
                row["outdatedReads"] = json!(outdated);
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
        let (color, state) = state_of(stack);
        vec![
            stack.key.stack.to_string(),
            stack.key.region.to_string(),
            format!("changed {} ago", span(now - stack.changed)),
            terminal.paint_result(color, show::status(state)),
            expiring
                .get(&stack.key)
                .map(|end| format!("{} {}", if *end > now { "expires" } else { "expired" }, date(*end)))
                .unwrap_or_default(),
        ]
    });
    terminal.print(&table(&rows.collect::<Vec<_>>()));
    for stack in &stacks {
        if let Some(ids) = pending_of(stack) {
            let ids = cdkd_core::references::abridged(&ids.iter().cloned().collect::<Vec<_>>(), 10, ", ");
            terminal
                .print(&format!("a later deploy of {} has yet to delete old resources: {ids}", stack.key));
        }
        // A run may have given the stack values that it has yet to publish.
        if stack.state != StackState::Locked {
            for read in reads.outdated_in(&stack.key) {
                let value = format!("the output `{}` of {} ({})", read.output, read.stack, read.region);
                let problem = read.problem().unwrap_or_default();
                terminal.print(&one_line(&format!("{} reads {value}, {problem}", stack.key)));
            }
        }
        for export in graph.retired(&stack.key) {
            let importers: Vec<&str> =
                export.importers.iter().map(|importer| importer.stack.as_str()).collect();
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

/// Returns the references between all stacks as JSON. The list of stacks is of use without them too.
async fn graph_of(client: &Client, terminal: &Terminal) -> String {
    let graph = client.graph("json").await.inspect_err(|error| {
        terminal.note(&format!("retired exports and outdated readers are not shown: {}", error.message));
    });
    graph.unwrap_or_default()
}

/// A deployed stack.
#[derive(Args)]
pub struct OfStack {
    /// The name or the construct path of the stack
    #[arg(value_parser = crate::select::stack_argument)]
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
        let (found, reads) = futures::join!(client.consumers(&key), OutputReads::load(&client));
        let (consumers, warnings) = found?;
        let reads = reads?;
        let readers: Vec<_> = reads.of_producer(&key).collect();
        if output.json {
            let imports = consumers
                .iter()
                .map(|consumer| json!({ "stack": consumer.stack, "region": consumer.region, "export": consumer.export }));
            let reads = readers
                .iter()
                .map(|(reader, read)| json!({ "stack": reader.stack, "region": reader.region, "output": read.output }));
            terminal.print(&format!("{:#}", imports.chain(reads).collect::<Value>()));
            return Ok(());
        }
        for warning in &warnings {
            terminal.note(&format!("{}: {warning}", terminal.paint(Color::Yellow, "warning")));
        }
        if consumers.is_empty() && readers.is_empty() {
            let subject = if warnings.is_empty() { "no stack" } else { "no other stack" };
            terminal.print(&format!("{subject} imports from {key} or reads its outputs"));
            return Ok(());
        }
        let resources = client.resources(&key).await.unwrap_or_default();
        let paths = resources
            .into_iter()
            .filter_map(|resource| Some((resource.logical_id, resource.path?)))
            .collect();
        let in_words =
            |name: &str| if terminal.is_verbose() { None } else { automatic_output::in_words(name, &paths) };
        for Consumer { stack, region, export } in consumers {
            terminal.print(&match in_words(&export) {
                Some(words) => format!("{stack} ({region}) uses {}", one_line(&words)),
                None => format!("{stack} ({region}) imports `{export}`"),
            });
        }
        for (reader, read) in readers {
            let source =
                if read.stack == key.stack.as_str() { String::new() } else { format!(" of {}", read.stack) };
            let value =
                in_words(&read.output).unwrap_or_else(|| format!("the output `{}`{source}", read.output));
            let problem = read.problem().map(|problem| format!(", {problem}")).unwrap_or_default();
            terminal.print(&one_line(&format!("{reader} reads {value}{problem}")));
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
