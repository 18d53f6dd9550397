//! `plan`, which is also called `diff`.

use std::path::PathBuf;

use cdkd_client::{Error, Result};
use cdkd_core::input::options::Approval;
use cdkd_core::plan::show::{approval, page, security};
use cdkd_core::{Code, Kind};
use clap::Args;

use crate::approve::level;
use crate::request::PlanArguments;
use crate::settings::write;
use crate::terminal::Terminal;
use crate::{Output, show};

#[derive(Args, Default)]
pub struct Plan {
    #[command(flatten)]
    pub planning: PlanArguments,
    /// Fails if there are changes
    #[arg(long)]
    pub fail: bool,
    /// Fails if there are changes of this kind: never, any-change, broadening or destructive
    #[arg(long, value_name = "LEVEL", value_parser = level, conflicts_with = "fail")]
    pub fail_on: Option<Approval>,
    /// Shows only the permissions that a deploy widens
    #[arg(long)]
    pub security_only: bool,
    /// Also writes the plan as an HTML page
    #[arg(long, value_name = "FILE")]
    pub html: Option<PathBuf>,
    /// Writes the id of the plan to a file, for `cdkdctl deploy --plan`
    #[arg(long, value_name = "FILE")]
    pub id_file: Option<PathBuf>,
    /// The CDK command line tool takes this for all commands. A plan asks nothing.
    #[arg(long, short, hide = true)]
    pub yes: bool,
}

impl Plan {
    pub async fn run(self, output: &Output, terminal: &Terminal) -> Result<()> {
        let mut request = Box::pin(self.planning.request(output, terminal)).await?;
        request.input.options.dry_run = true;
        request.input.options.fail = self.fail && !self.security_only;
        if output.print {
            request.print(output, terminal);
            return Ok(());
        }
        Box::pin(self.planning.reach_accounts(&mut request, terminal)).await?;
        let ended = Box::pin(request.plan(terminal)).await?;
        let shown = ended.shown();
        // The plan of a run that fails because of changes is in its documents all the same.
        if ended.error.is_none() || !shown.is_empty() {
            if let Some(file) = &self.html {
                write(file, &page(shown))?;
            }
            if !output.json {
                let text = if self.security_only { security(shown) } else { ended.plan_text() };
                terminal.print(&show::colored_plan(&text, terminal));
            }
        }
        if output.json {
            terminal.print(&format!("{:#}", ended.result));
        }
        if let Some(file) = self.id_file.filter(|_| !shown.is_empty()) {
            let has_none = || {
                Error::of(Code::InvalidInput, "the installed cdkd keeps no plans")
                    .hint("run `cdkdctl upgrade`")
            };
            write(&file, &format!("{}\n", ended.plan_id().ok_or_else(has_none)?))?;
        }
        let fail_on = self.fail_on.or((self.fail && self.security_only).then_some(Approval::Broadening));
        let reason = approval::reason(shown, fail_on.unwrap_or_default());
        // What other stacks forbid may pass, and the plan says it. A fault of the app does not pass.
        let may_pass =
            |code: &str| Code::ALL.iter().any(|it| it.name() == code && it.kind() == Kind::Refused);
        if let Some(fault) =
            ended.succeeded()?.refusals().into_iter().find(|refusal| !may_pass(&refusal.code))
        {
            return Err(fault.into());
        }
        reason.map_or(Ok(()), |reason| {
            Err(Error::of(Code::PlanHasChanges, format!("the plan fails, because {reason}")))
        })
    }
}
