//! Reads the stacks that an adoption names, from CloudFormation or from their records. Start at `find_stacks`.

use cdkd_aws::Invocation;
use cdkd_aws::tasks::{UNLIMITED, concurrently};
use cdkd_core::assembly::description::StackDescription;
use cdkd_core::assembly::input::DeployInput;
use cdkd_core::name::{RecordKey, Region};
use cdkd_core::references::proxy;
use cdkd_core::state::Record;
use cdkd_core::state::tree::NESTED;
use cdkd_core::{Code, Error, Result};

use super::Adoption;

/// Reads the stacks that the input names. A stack that cannot be adopted is left out, and becomes an obstacle.
pub(super) async fn find_stacks(
    invocation: &Invocation,
    input: &DeployInput,
    region: &Region,
    adoption: &mut Adoption,
) -> Result<Vec<(RecordKey, FoundStack)>> {
    let stack_reads = input.stacks.iter().map(|name| async {
        let key = RecordKey::new(name.parse()?, region.clone());
        let found = read_stack(invocation, &key).await?;
        Ok::<_, Error>((key, found))
    });

    let mut found_stacks = Vec::new();
    for result in concurrently(UNLIMITED, stack_reads).await {
        found_stacks.extend(adoption.ok_or_add_obstacle(result)?);
    }
    Ok(found_stacks)
}

/// A stack that the input names.
pub(super) enum FoundStack {
    /// cdkd has no record of a deploy of this stack, so it was read from CloudFormation.
    ToAdopt(Box<StackDescription>),
    /// An earlier run has put the stack on record.
    OnRecord {
        /// The recorded ARNs, first of the stack and then of its nested stacks. These stacks may be deleted already.
        ids: Vec<String>,
        record: Box<Record>,
        /// The names of the outputs. This is empty unless CloudFormation still has the stack with its resources.
        outputs: Vec<String>,
    },
}

impl FoundStack {
    pub(super) fn ids(&self) -> Vec<String> {
        match self {
            Self::ToAdopt(stack) => stack.stack_arns(),
            Self::OnRecord { ids, .. } => ids.clone(),
        }
    }

    pub(super) fn has_outputs(&self) -> bool {
        match self {
            Self::ToAdopt(stack) => stack.has_outputs(),
            Self::OnRecord { outputs, .. } => !outputs.is_empty(),
        }
    }
}

/// Reads a stack from CloudFormation, or from its record if cdkd has deployed or adopted it already. A stack on record
/// is refused if CloudFormation has another stack of that name with resources.
async fn read_stack(invocation: &Invocation, key: &RecordKey) -> Result<FoundStack> {
    let region = &key.region;
    let name = key.stack.as_str();
    let record = invocation.state.records().tree(key, &[]).await?.merged();
    let Some(record) = record.filter(Record::was_deployed) else {
        let stack = read_cloudformation_stack(invocation, key).await?;
        return Ok(FoundStack::ToAdopt(Box::new(stack)));
    };

    let recorded_stack_id = record.deploy().map_or_default(|deploy| deploy.stack_id);
    let id_in_cloudformation = invocation.cloudformation.stack_id(region, name).await?;
    let has_resources =
        id_in_cloudformation.is_some() && invocation.cloudformation.has_resources(region, name).await?;
    // An adoption keeps the stack id. So another id means that this is not the stack that an earlier run has adopted.
    let has_other_id = id_in_cloudformation.is_some_and(|id| id != recorded_stack_id);
    if has_resources && has_other_id {
        let message = format!(
            "{key} cannot be adopted: both cdkd and CloudFormation have a separate stack of that name"
        );
        return Err(Error::new(Code::CannotAdopt, message).hint(
            "decide which of the two you need, and delete the other. Check first that they share no \
             resources, because deleting a stack deletes its resources",
        ));
    }

    let mut ids = vec![recorded_stack_id];
    for (_, state) in record.resource_states() {
        if state.type_name() == NESTED {
            ids.push(state.id().to_string());
        }
    }
    let outputs = if has_resources { record.outputs().keys().cloned().collect() } else { Vec::new() };
    Ok(FoundStack::OnRecord { ids, record: Box::new(record), outputs })
}

/// Reads a stack from CloudFormation. A proxy stack has nothing to adopt, and so counts as missing.
async fn read_cloudformation_stack(invocation: &Invocation, key: &RecordKey) -> Result<StackDescription> {
    let region = &key.region;
    let name = key.stack.as_str();
    if let Some(stack) = invocation.cloudformation.describe_for_adoption(region, name).await?
        && !proxy::is_proxy(&stack.template)
    {
        return Ok(stack);
    }

    let message = format!("CloudFormation has no stack `{name}` in {region}");
    Err(Error::new(Code::CannotAdopt, message)
        .hint("check the name and the region; a stack that was never deployed needs no adoption"))
}
