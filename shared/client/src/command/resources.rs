//! `resources`.

use cdkd_client::{DeployedResource, Error, Result};
use cdkd_core::Code;
use cdkd_core::name::StackName;
use cdkd_core::text::one_line;
use clap::Args;
use serde_json::{Value, json};

use crate::account::connect;
use crate::app::AppOptions;
use crate::select::{Deployed, resources_of};
use crate::terminal::{Color, Terminal};
use crate::{Output, print};

#[derive(Args)]
pub struct Resources {
    /// The name or the construct path of a stack, or the physical id or the ARN of a resource in any stack
    #[arg(value_name = "STACK | ID | ARN")]
    name: String,
    /// The region of the stack, if it is deployed in more than one
    #[arg(long)]
    region: Option<String>,
}

impl Resources {
    pub async fn run(self, output: &Output, terminal: &Terminal) -> Result<()> {
        let Self { name, region } = self;
        if output.print {
            print::command(
                output,
                terminal,
                "aws s3 cp s3://STATE-BUCKET/STATE-PREFIX/STACK/REGION/state.json - | jq .resources",
            );
            return Ok(());
        }
        let client = connect(output, terminal).await?;
        let of_stack = async {
            let stack: StackName = name.parse().map_err(|_| Error::of(Code::StackNotFound, ""))?;
            client.resources(&client.find_stack(stack.root().as_str(), region.as_deref()).await?).await
        };
        let (mut resources, mut is_search) = match of_stack.await {
            Err(error) if error.is(Code::StackNotFound) => (client.find_resources(&name).await?, true),
            resources => (resources?, false),
        };
        // A physical id may look like the construct path of a stack, and needs no synthesis.
        if is_search && resources.is_empty() && name.contains('/') && !name.contains(':') {
            let names = std::slice::from_ref(&name);
            let in_app =
                Deployed { names, region: region.as_deref(), all: false, options: &AppOptions::default() };
            let (stacks, region) = match in_app.find(&client, output, terminal).await {
                Err(error) if error.is(Code::AppNotFound) => (Vec::new(), None),
                found => found?,
            };
            resources = resources_of(&client, &stacks, region.as_deref()).await;
            is_search = stacks.len() > 1;
        }
        resources.retain(|resource| {
            region.as_deref().is_none_or(|region| resource.stack.region.as_str().eq_ignore_ascii_case(region))
        });
        if is_search && resources.is_empty() {
            let message = format!(
                "`{name}` is neither a deployed stack nor the physical id or the ARN of a resource in one"
            );
            return Err(Error::of(Code::StackNotFound, message).hint("`cdkdctl status` lists all stacks"));
        }
        resources.sort_by(|a, b| (&a.stack, a.name()).cmp(&(&b.stack, b.name())));
        if output.json {
            terminal.print(&format!("{:#}", resources.iter().map(as_json).collect::<Value>()));
            return Ok(());
        }
        for resource in &resources {
            let mut head = vec![
                terminal.paint_result(Color::Bold, &one_line(resource.name())),
                resource.state.type_name().to_string(),
            ];
            head.extend(terminal.is_verbose().then(|| resource.logical_id.clone()));
            head.extend(is_search.then(|| format!("in {}", resource.stack)));
            head.extend(resource.is_pending_delete.then(|| "waits to be deleted".to_owned()));
            terminal.print(&format!("{}\n  {}", head.join("  "), one_line(resource.state.id())));
            if let Some(link) = resource.link() {
                terminal.print(&format!("  {}", terminal.paint_result(Color::Gray, &link)));
            }
        }
        Ok(())
    }
}

fn as_json(resource: &DeployedResource) -> Value {
    json!({
        "stack": resource.stack.stack, "region": resource.stack.region, "logicalId": resource.logical_id, "path": resource.path,
        "type": resource.state.type_name(), "physicalId": resource.state.id(), "arn": resource.arn(),
        "console": resource.link(), "pendingDelete": resource.is_pending_delete,
    })
}
