//! A deploy that has waited in line selects its stacks again when its turn comes. The runs before it may have added stacks to prune,
//! finished a rename, or changed owners, alarms and consumers.

use std::rc::Rc;

use cdkd_aws::Invocation;
use cdkd_core::assembly::input::{AssemblySource, DeployInput, Location};
use cdkd_core::revision::log::RollbackPoint;
use cdkd_core::run::Run;
use cdkd_core::run::documents::assembly::AssemblyDocument;
use cdkd_core::{Code, Error, Result};

use crate::source::StoredAssembly;

/// What the run has selected before it waited.
pub(crate) struct EarlierSelection {
    pub run: Run,
    document: Rc<AssemblyDocument>,
}

impl EarlierSelection {
    pub async fn read(invocation: &Invocation, run: Run) -> Result<Self> {
        let document = invocation.runs.documents(&run).read().await?;
        Ok(Self { run, document })
    }

    /// Whether the selection has to stay, because somebody has approved it, or because another app may be at its address by now.
    pub async fn is_final(&self, invocation: &Invocation, input: &DeployInput) -> Result<bool> {
        if self.document.config.deploy()?.guards.approved.is_some() {
            return Ok(true);
        }

        match &input.source {
            AssemblySource::History(_) => Ok(false),
            AssemblySource::Upload(zip @ Location::Zip { .. }) => match StoredAssembly::open(invocation, zip)
                .await
            {
                Ok(source) => Ok(source.upload(&[].into()).await?.0.version != self.document.upload.version),
                Err(error) if error.code() == Code::AssemblyNotFound => Ok(true),
                Err(error) => Err(error),
            },
            _ => Ok(true),
        }
    }

    /// Refuses to roll back another deploy than the one that was the last when the rollback was started.
    pub fn check_last_deploy(&self, now: &RollbackPoint) -> Result<()> {
        let stacks = &self.document.config.deploy()?.stacks;
        let meant = stacks.iter().find_map(|stack| stack.rollback_resources.as_ref());

        match meant {
            Some(meant) if meant.point != *now => {
                let message = format!(
                    "nothing was rolled back, because the newer run `{}` deployed while this rollback \
                    was waiting",
                    now.run
                );
                let hint = format!(
                    "to undo the newer run too, repeat the rollback and add `--to {}`",
                    meant.point.name()
                );
                Err(Error::new(Code::PlanOutdated, message).hint(hint))
            }
            _ => Ok(()),
        }
    }
}
