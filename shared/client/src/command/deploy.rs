//! `deploy` and `publish-assets`.

use std::num::NonZero;
use std::path::PathBuf;

use cdkd_client::Result;
use cdkd_core::input::execution::StartDeploy;
use cdkd_core::input::options::{Approval, Patience, Wait};
use clap::Args;

use crate::approve::{Approver, LEVELS, deploy, level};
use crate::plan::Plan;
use crate::request::{Request, What, Which};
use crate::settings::{variable, write};
use crate::terminal::Terminal;
use crate::{Output, show};

#[derive(Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a switch of the command line")]
pub struct Deploy {
    #[command(flatten)]
    pub what: What,
    /// Deploys exactly the plan with this id, or nothing if it does not hold any more
    #[arg(long, value_name = "ID", conflicts_with = "dry_run")]
    pub plan: Option<String>,
    /// The changes that need an approval: never, any-change, broadening or destructive
    #[arg(long, value_name = "LEVEL", value_parser = level)]
    require_approval: Option<Approval>,
    /// Approves all changes
    #[arg(long, short)]
    yes: bool,
    /// Is accepted for the scripts of CDK; cdkd never skips a stack
    #[arg(long, short)]
    force: bool,
    /// Shows only what would change, as `plan` does
    #[arg(long)]
    dry_run: bool,
    /// Keeps what a failed deploy has created
    #[arg(long, short = 'R')]
    no_rollback: bool,
    /// Rolls back, whatever `cdk.json` says
    #[arg(long, conflicts_with = "no_rollback")]
    rollback: bool,
    /// Waits until AWS has spread everything, such as distributions of CloudFront
    #[arg(long)]
    settled: bool,
    /// How many stacks are deployed at the same time; at most 40, which is the default
    #[arg(long, visible_alias = "concurrency", value_name = "NUMBER")]
    stack_concurrency: Option<NonZero<u32>>,
    /// Waits so many seconds for other runs that work on the stacks
    #[arg(long, value_name = "SECONDS")]
    wait_in_line: Option<u32>,
    /// Replaces older deploys of the same stacks that still wait
    #[arg(long, requires = "wait_in_line")]
    supersede: bool,
    /// Writes the outputs of the stacks to a file, as the CDK command line tool does
    #[arg(long, short = 'O', value_name = "FILE")]
    outputs_file: Option<PathBuf>,
}

impl Deploy {
    pub async fn run(mut self, output: &Output, terminal: &Terminal) -> Result<()> {
        let what = std::mem::take(&mut self.what);
        if self.dry_run {
            return Plan { what, ..Plan::default() }.run(output, terminal).await;
        }
        if self.force {
            terminal.note("`--force` changes nothing, because cdkd never skips a stack. `--recreate` replaces a resource, and `cdkdctl drift --revert` undoes changes by hand.");
        }
        let mut request = match self.plan.take() {
            Some(id) => Box::pin(what.request_of_plan(id, output, terminal)).await?,
            None => Box::pin(what.request(output, terminal)).await?,
        };
        let (approver, outputs_file) = self.complete(&mut request)?;
        if output.print {
            request.input.options.require_approval = approver.demanded();
            request.print(output, terminal);
            return Ok(());
        }
        let ended = Box::pin(deploy(&mut request, approver, terminal)).await?;
        let outputs = show::outputs_of_stacks(&ended.result);
        let written = outputs_file.map_or(Ok(()), |file| write(&file, &format!("{outputs:#}\n")));
        if let Some(error) = ended.error {
            // What became of each stack stands before the reason, which is the last thing that people see.
            terminal.note(show::summary(&ended.result, terminal).trim_end());
            return Err(error);
        }
        terminal.print(&show::result(&ended.result, output.json, terminal));
        written
    }

    /// Adds how the plan is carried out. A flag wins over `cdk.json`. Returns who approves, and the file for the outputs.
    fn complete(self, request: &mut Request) -> Result<(Approver, Option<PathBuf>)> {
        let (approval, rollback, outputs_file) = request.setting(|settings| {
            let outputs_file = settings.text("outputsFile")?.map(|file| settings.folder.join(file));
            Ok((
                settings.get("requireApproval", LEVELS)?,
                settings.get("rollback", "true or false")?,
                outputs_file,
            ))
        })?;
        let of_environment = variable("CDK_REQUIRE_APPROVAL").map(|text| level(&text)).transpose();
        let of_environment = of_environment
            .map_err(|why| cdkd_client::Error::new("InvalidInput", format!("CDK_REQUIRE_APPROVAL: {why}")))?;
        let options = &mut request.input.options;
        options.rollback = !self.no_rollback && (self.rollback || rollback != Some(false));
        options.wait = if self.settled { Wait::Settled } else { Wait::Usable };
        options.stack_concurrency = self.stack_concurrency;
        options.patience =
            Patience { lock_wait_seconds: self.wait_in_line.unwrap_or(0), supersede: self.supersede };
        let approver =
            Approver { approval: self.require_approval.or(of_environment).or(approval), is_agreed: self.yes };
        Ok((approver, self.outputs_file.or(outputs_file)))
    }
}

pub async fn publish_assets(which: &Which, output: &Output, terminal: &Terminal) -> Result<()> {
    let mut input = StartDeploy::default();
    input.options.publish_only = true;
    let mut request = Box::pin(which.request(input, output, terminal)).await?;
    if output.print {
        request.print(output, terminal);
        return Ok(());
    }
    let result = Box::pin(request.deploy(terminal)).await?.succeeded()?.result;
    terminal.print(&show::result(&result, output.json, terminal));
    if !output.json {
        let [published, skipped] =
            ["published", "skipped"].map(|name| result["counts"][name].as_u64().unwrap_or_default());
        terminal.print(&format!("assets: {published} published, {skipped} there already"));
    }
    Ok(())
}
