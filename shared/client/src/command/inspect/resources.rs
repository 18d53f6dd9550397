//! `resources` lists the resources of a deployed stack, with their physical ids and links to the AWS console.
//!
//! If the argument is not a stack, it is taken as a physical id or ARN, and searched for in all stacks.

use cdkd_client::{DeployedResource, Error, Result};
use cdkd_core::name::StackName;
use cdkd_core::text::one_line;
use cdkd_core::{Code, NextCommand};
use clap::Args;
use serde_json::{Value, json};

use crate::account::connect;
use crate::app::patterns::is_pattern;
use crate::config::Config;
use crate::deploy::region_runs::NamedStacks;
use crate::deployed::{Deployed, resources_of};
use crate::screen::print;
use crate::screen::terminal::{Color, Terminal};

#[derive(Args)]
pub struct Resources {
    /// The name or the construct path of a stack, a pattern, or the physical id or the ARN of a resource in any stack
    #[arg(value_name = "STACK | ID | ARN")]
    pub name: String,
}

impl Resources {
    pub async fn run(self, config: &Config, terminal: &Terminal) -> Result<()> {
        let Self { name } = self;
        if config.print {
            print::command(
                config,
                terminal,
                "aws s3 cp s3://STATE-BUCKET/STATE-PREFIX/STACK/REGION/state.json - | jq .resources",
            );
            return Ok(());
        }
        let client = connect(config, terminal).await?;
        let deployed = Deployed { client: &client, config, terminal };
        let only_region = config.region_on_command_line();

        let Found { mut resources, spans_stacks } = find(deployed, &name).await?;
        resources.retain(|resource| {
            only_region.is_none_or(|region| resource.stack.region.as_str().eq_ignore_ascii_case(region))
        });
        // A single stack that was found may have no resources. An empty result of any wider search is an error.
        if spans_stacks && resources.is_empty() {
            let message = format!(
                "`{name}` is neither a deployed stack nor the physical id or the ARN of a resource in one"
            );
            return Err(Error::with_code(Code::StackNotFound, message)
                .hint(format!("{} lists all stacks", NextCommand::status())));
        }

        resources.sort_by(|a, b| (&a.stack, a.name()).cmp(&(&b.stack, b.name())));
        if config.json {
            terminal.print(&format!("{:#}", resources.iter().map(as_json).collect::<Value>()));
            return Ok(());
        }
        for resource in &resources {
            print_resource(resource, spans_stacks, terminal);
        }
        Ok(())
    }
}

/// The resources that the argument selects.
struct Found {
    resources: Vec<DeployedResource>,
    /// Whether the resources may be from several stacks, as after a pattern or a search for a physical id. Each is then
    /// printed with its stack.
    spans_stacks: bool,
}

/// Tries the argument as the name or pattern of a stack, then as a physical id or ARN, and then as the construct path of a stack.
async fn find(deployed: Deployed<'_>, name: &str) -> Result<Found> {
    let client = deployed.client;
    match resources_of_named_stacks(deployed, name).await {
        Err(error) if error.is(Code::StackNotFound) => {}
        resources => return Ok(Found { resources: resources?, spans_stacks: is_pattern(name) }),
    }

    // A word with a slash may be a physical id, or the construct path of a stack such as `Dev/Api`. The id is tried first, because that
    // needs no synthesis. If no resource has it, the app is asked for the path.
    let resources = client.find_resources(name).await?;
    let may_be_construct_path = name.contains('/') && !name.contains(':') && !is_pattern(name);
    if !resources.is_empty() || !may_be_construct_path {
        return Ok(Found { resources, spans_stacks: true });
    }

    let NamedStacks { stacks, region } = match deployed.find().await {
        Err(error) if error.is(Code::AppNotFound) => NamedStacks::from_keys([]),
        found => found?,
    };
    if let [stack] = stacks.as_slice() {
        let key = client.find_stack(stack, region.as_deref()).await?;
        return Ok(Found { resources: client.resources(&key).await?, spans_stacks: false });
    }

    let resources = resources_of(client, &stacks, region.as_deref()).await;
    Ok(Found { resources, spans_stacks: true })
}

/// Reads the resources of the stacks that a name or a pattern selects. Fails with `StackNotFound` if it selects none.
async fn resources_of_named_stacks(deployed: Deployed<'_>, name: &str) -> Result<Vec<DeployedResource>> {
    let client = deployed.client;
    // An ARN may contain a wildcard too, but is not a pattern of stacks.
    if is_pattern(name) && !name.contains(':') {
        let mut resources = Vec::new();
        for key in deployed.matching_keys().await? {
            resources.extend(client.resources(&key).await?);
        }
        return Ok(resources);
    }
    if name.parse::<StackName>().is_err() {
        // This error is never shown. It only makes the caller search for a physical id.
        return Err(Error::with_code(Code::StackNotFound, ""));
    }

    let (stack, region) = deployed.name().await?;
    let stack: StackName = stack.parse()?;
    let key = client.find_stack(stack.root().as_str(), region.as_deref()).await?;
    client.resources(&key).await
}

/// Prints the name and the type of a resource, and below them its physical id and its link to the AWS console.
fn print_resource(resource: &DeployedResource, spans_stacks: bool, terminal: &Terminal) {
    let mut first_line_parts = vec![
        terminal.paint_result(Color::Bold, &one_line(resource.name())),
        resource.state.type_name().to_string(),
    ];
    if terminal.is_verbose() {
        first_line_parts.push(resource.logical_id.clone());
    }
    if spans_stacks {
        first_line_parts.push(format!("in {}", resource.stack));
    }
    if resource.is_pending_delete {
        first_line_parts.push("waits to be deleted".to_owned());
    }

    terminal.print(&format!("{}\n  {}", first_line_parts.join("  "), one_line(resource.state.id())));
    if let Some(link) = resource.link() {
        terminal.print(&format!("  {}", terminal.paint_result(Color::Gray, &link)));
    }
}

fn as_json(resource: &DeployedResource) -> Value {
    json!({
        "stack": resource.stack.stack, "region": resource.stack.region, "logicalId": resource.logical_id, "path": resource.path,
        "type": resource.state.type_name(), "physicalId": resource.state.id(), "arn": resource.arn(),
        "console": resource.link(), "pendingDelete": resource.is_pending_delete,
    })
}
