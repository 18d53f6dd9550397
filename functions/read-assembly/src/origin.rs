//! Finds the templates of a run: in an upload, in CloudFormation, or in the stored revisions of its stacks.

use cdkd_aws::Invocation;
use cdkd_core::Result;
use cdkd_core::assembly::input::{AssemblySource, DeployInput};
use cdkd_core::name::Region;
use cdkd_core::run::Run;
use cdkd_core::run::queue::waves::{MOST_ADOPTED, check_size};
use cdkd_core::run::selection::Members;

use crate::adoption::{self, Adoption};
use crate::rollback::{self, Rollback};
use crate::source::StoredAssembly;
use crate::templates::Templates;
use crate::{Response, redeploy, tool};

/// The templates of a run, and what is known about them besides.
pub(crate) struct Origin<'o> {
    pub templates: Templates<'o>,
    /// The region for stacks that do not name one.
    pub region: Region,
    /// What is known about stacks that come from their revisions.
    pub members: Members,
    pub adoption: Adoption,
    pub rollback: Option<Rollback>,
}

pub(crate) enum Found<'f> {
    Templates(Box<Origin<'f>>),
    /// The run deploys no template, and the step ends with this response.
    NoTemplates(Box<Response>),
}

impl<'o> Origin<'o> {
    fn new(templates: Templates<'o>, region: Region) -> Self {
        Self { templates, region, members: Members::new(), adoption: Adoption::default(), rollback: None }
    }
}

/// Reads the source that the input names. This may narrow the stacks of the input to those that the source has.
pub(crate) async fn read<'i>(
    invocation: &'i Invocation,
    run: &Run,
    input: &mut DeployInput,
) -> Result<Found<'i>> {
    let region = input.region.clone().unwrap_or_else(|| invocation.settings.region.clone());

    let origin = match input.source.clone() {
        AssemblySource::Upload(location) => {
            let assembly = StoredAssembly::open(invocation, &location).await?;
            Origin::new(Templates::Uploaded(Box::new(assembly)), region)
        }
        AssemblySource::CloudFormation => return read_adopted_stacks(invocation, run, input, region).await,
        AssemblySource::Records => {
            let (stacks, members) = redeploy::read_stacks(invocation, input, &region).await?;
            Origin { members, ..Origin::new(Templates::Deployed(stacks), region) }
        }
        AssemblySource::History(rollback_to) => {
            // After an alarm, a deploy rolls itself back, and starts a run that only reports how that has ended.
            if let Some(notice) = rollback::report(invocation, run).await? {
                let response = Response::without_stacks(run.clone(), vec![notice], input.warnings.clone());
                return Ok(Found::NoTemplates(Box::new(response)));
            }

            let (stacks, members, rollback) =
                Box::pin(rollback::read_stacks(invocation, input, &rollback_to)).await?;
            Origin { members, rollback: Some(rollback), ..Origin::new(Templates::Deployed(stacks), region) }
        }
    };
    Ok(Found::Templates(Box::new(origin)))
}

async fn read_adopted_stacks(
    invocation: &Invocation,
    run: &Run,
    input: &mut DeployInput,
    region: Region,
) -> Result<Found<'static>> {
    check_size(input.stacks.len(), MOST_ADOPTED)?;
    let without_stacks = |notices| Response::without_stacks(run.clone(), notices, input.warnings.clone());

    // The stacks of the cdkd command line tool have records already, which only have to be converted.
    let tool_stacks = tool::to_convert(invocation, &input.stacks, &region).await?;
    if !tool_stacks.is_empty() {
        let response = without_stacks(tool_stacks.iter().map(tool::notice).collect());
        return Ok(Found::NoTemplates(Box::new(Response { tool_stacks, ..response })));
    }

    // An earlier run may have put all stacks on record. Then CloudFormation only has to let go of them.
    let (stacks, adoption) = adoption::read_stacks(invocation, run, input, &region).await?;
    if adoption.stacks.is_empty() && !adoption.cloudformation_stacks.is_empty() {
        let response = without_stacks(vec![
            "cdkd already manages these stacks, but an earlier adoption was interrupted. This run finishes it, and only removes \
             them from CloudFormation"
                .to_owned(),
        ]);
        let cloudformation_stacks = adoption.cloudformation_stacks;
        return Ok(Found::NoTemplates(Box::new(Response { cloudformation_stacks, ..response })));
    }

    // The source lacks the stacks that an earlier run has put on record.
    input.retain_stacks(|name| adoption.stacks.keys().any(|key| key.stack.as_str() == name));
    Ok(Found::Templates(Box::new(Origin { adoption, ..Origin::new(Templates::Deployed(stacks), region) })))
}
