//! Finds the templates of a run: in an upload, in CloudFormation, or in the stored revisions of its stacks.

use cdkd_aws::Invocation;
use cdkd_core::Result;
use cdkd_core::assembly::input::{AssemblySource, DeployInput, Location};
use cdkd_core::name::Region;
use cdkd_core::run::Run;
use cdkd_core::run::queue::waves::{MOST_ADOPTED, check_size};

use crate::adopt::{self, Adoption};
use crate::members::Members;
use crate::rollback::{self, Rollback};
use crate::{Response, redeploy, tool};

/// Where the templates of a run are, and what is known about them besides.
pub(crate) struct Origin {
    pub location: Location,
    /// The region for stacks that do not name one.
    pub region: Region,
    /// What is known about stacks that come from their revisions.
    pub members: Members,
    pub adoption: Adoption,
    pub rollback: Option<Rollback>,
}

pub(crate) enum Found {
    Templates(Box<Origin>),
    /// The run deploys no template, and the step ends with this response.
    NoTemplates(Box<Response>),
}

impl Origin {
    fn new(location: Location, region: Region) -> Self {
        Self { location, region, members: Members::new(), adoption: Adoption::default(), rollback: None }
    }
}

/// Reads the source that the input names. This may narrow the stacks of the input to those that the source has.
pub(crate) async fn read(invocation: &Invocation, run: &Run, input: &mut DeployInput) -> Result<Found> {
    let region = input.region.clone().unwrap_or_else(|| invocation.settings.region.clone());

    let origin = match input.source.clone() {
        AssemblySource::Upload(location) => Origin::new(location, region),
        AssemblySource::CloudFormation => return read_adopted_stacks(invocation, run, input, region).await,
        AssemblySource::Records => {
            let (location, members) = redeploy::read_stacks(invocation, run, input, &region).await?;
            Origin { members, ..Origin::new(location, region) }
        }
        AssemblySource::History(rollback_to) => {
            // After an alarm, a deploy rolls itself back, and starts a run that only reports how that has ended.
            if let Some(notice) = rollback::report(invocation, run).await? {
                let response = Response::without_stacks(run.clone(), vec![notice], input.warnings.clone());
                return Ok(Found::NoTemplates(Box::new(response)));
            }

            let (location, members, rollback) =
                Box::pin(rollback::read_stacks(invocation, run, input, &rollback_to)).await?;
            Origin { members, rollback: Some(rollback), ..Origin::new(location, region) }
        }
    };
    Ok(Found::Templates(Box::new(origin)))
}

async fn read_adopted_stacks(
    invocation: &Invocation,
    run: &Run,
    input: &mut DeployInput,
    region: Region,
) -> Result<Found> {
    check_size(input.stacks.len(), MOST_ADOPTED)?;
    let without_stacks = |notices| Response::without_stacks(run.clone(), notices, input.warnings.clone());

    // The stacks of the cdkd command line tool have records already, which only have to be converted.
    let tool_stacks = tool::to_convert(invocation, &input.stacks, &region).await?;
    if !tool_stacks.is_empty() {
        let response = without_stacks(tool_stacks.iter().map(tool::notice).collect());
        return Ok(Found::NoTemplates(Box::new(Response { tool_stacks, ..response })));
    }

    // An earlier run may have put all stacks on record. Then CloudFormation only has to let go of them.
    let (location, adoption) = adopt::read_stacks(invocation, run, input, &region).await?;
    if adoption.stacks.is_empty() && !adoption.cloudformation_stacks.is_empty() {
        let response = without_stacks(vec!["the stacks are already in the state".to_owned()]);
        let cloudformation_stacks = adoption.cloudformation_stacks;
        return Ok(Found::NoTemplates(Box::new(Response { cloudformation_stacks, ..response })));
    }

    // The assembly lacks the stacks that an earlier run has put on record.
    input.retain_stacks(|name| adoption.stacks.keys().any(|key| key.stack.as_str() == name));
    Ok(Found::Templates(Box::new(Origin { adoption, ..Origin::new(location, region) })))
}
