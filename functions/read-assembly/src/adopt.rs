//! Reads the stacks that a run takes over from CloudFormation, and writes them as a cloud assembly.

use std::collections::BTreeMap;

use cdkd_aws::edge::Invocation;
use cdkd_core::assembly::description::{AdoptedStack, StackDescription, assembly};
use cdkd_core::assembly::input::{DeployInput, Location};
use cdkd_core::name::{RecordKey, Region};
use cdkd_core::run::Run;
use cdkd_core::run::config::StackTreeIds;
use cdkd_core::state::Record;
use cdkd_core::state::tree::NESTED;
use cdkd_core::{Code, Error, Result};
use futures::future::try_join_all;

use crate::write_assembly;

/// The stacks that a run takes over.
#[derive(Default)]
pub(crate) struct Adoption {
    /// The stacks that are not on record, or not with all of their resources.
    pub stacks: BTreeMap<RecordKey, AdoptedStack>,
    /// All stacks that CloudFormation has to delete. An earlier run may have put some of them on record.
    pub cloudformation_stacks: Vec<StackTreeIds>,
    pub warnings: Vec<String>,
}

/// Finds the stacks. Returns them with the place of an assembly that has those which are not on record.
pub(crate) async fn read_stacks(
    invocation: &Invocation,
    run: &Run,
    input: &DeployInput,
    region: &Region,
) -> Result<(Location, Adoption)> {
    let read = input.stacks.iter().map(|name| async {
        let key = RecordKey::new(name.parse()?, region.clone());
        let found = read_stack(invocation, &key).await?;
        if let Found::ToAdopt(stack) = &found {
            let given = input.parameters.of([name; 3]);
            check_parameters(stack, &key, |parameter| given.contains_key(parameter))?;
        }
        Ok::<_, Error>((key, found))
    });
    let (mut stacks, mut adoption) = (BTreeMap::new(), Adoption::default());
    for (key, found) in try_join_all(read).await? {
        let (ids, last_update) = match found {
            Found::ToAdopt(mut stack) => {
                stack.note_cloudformation();
                adoption.warnings.extend(stack.rollback_triggers.iter().map(|alarm| {
                    format!(
                        "{key} loses its rollback trigger `{alarm}`: cdkd watches no alarms during a deploy"
                    )
                }));
                let ids = (stack.ids(), Some(stack.last_update));
                adoption.stacks.insert(key.clone(), stack.adopted());
                stacks.insert(key, *stack);
                ids
            }
            Found::OnRecord(ids) => (ids, None),
        };
        adoption.cloudformation_stacks.push(StackTreeIds { region: region.clone(), ids, last_update });
    }
    check_consumers(invocation, region, &stacks, &adoption.cloudformation_stacks).await?;
    let files = assembly(&invocation.settings.account, &stacks);
    Ok((write_assembly(invocation, run, "adopted/", files).await?, adoption))
}

enum Found {
    ToAdopt(Box<StackDescription>),
    /// An earlier run has put the stack on record. CloudFormation may still have these stacks.
    OnRecord(Vec<String>),
}

/// Reads a stack, and refuses one that cdkd has deployed itself.
async fn read_stack(invocation: &Invocation, key: &RecordKey) -> Result<Found> {
    let (region, name) = (&key.region, key.stack.as_str());
    let record = invocation.records().tree(key, &[]).await?.merged();
    let Some(record) = record.filter(Record::was_deployed) else {
        let stack = invocation.cloudformation_stack(region, name).await?;
        let missing = || {
            let message = format!("CloudFormation has no stack `{name}` in {region}");
            Error::new(Code::CannotAdopt, message)
        };
        return stack.map(Box::new).map(Found::ToAdopt).ok_or_else(missing);
    };
    let stack_id = record.deploy().map(|deploy| deploy.stack_id).unwrap_or_default();
    if invocation.cloudformation_stack_id(region, name).await?.is_some_and(|known| known != stack_id) {
        let message = format!("cdkd has deployed another stack {key} itself");
        return Err(Error::new(Code::CannotAdopt, message).hint("delete the one that you do not need"));
    }
    let nested = record.rows().filter(|(_, row)| row.resource_type() == NESTED);
    let nested = nested.map(|(_, row)| row.physical_id().to_owned());
    Ok(Found::OnRecord(std::iter::once(stack_id).chain(nested).collect()))
}

/// Refuses a stack with parameters whose values nobody knows. Their defaults may not be what was deployed.
fn check_parameters(
    stack: &StackDescription,
    key: &RecordKey,
    is_given: impl Fn(&str) -> bool,
) -> Result<()> {
    let missing = stack.hidden_parameters.iter().filter(|name| !is_given(name)).map(|name| {
        let message = format!("CloudFormation hides the value of the parameter `{name}` of {key}");
        Error::new(Code::MissingParameter, message).hint(format!(
            "give it as a reference to a secret: `--parameter '{}:{name}={{{{resolve:secretsmanager:…}}}}'`",
            key.stack
        ))
    });
    Error::all(missing.collect())
}

/// Refuses the stacks if others import from them. CloudFormation could not delete them then. `all` are the stacks that it
/// deletes, with their nested stacks.
async fn check_consumers(
    invocation: &Invocation,
    region: &Region,
    stacks: &BTreeMap<RecordKey, StackDescription>,
    all: &[StackTreeIds],
) -> Result<()> {
    let exports = stacks.values().flat_map(StackDescription::all_exports).collect();
    let mut consumers = invocation.cloudformation_consumers(region, exports).await?;
    for id in all.iter().flat_map(|stack| &stack.ids) {
        // The name of a stack is the second part of its ARN.
        consumers.remove(id.split('/').nth(1).unwrap_or_default());
    }
    if consumers.is_empty() {
        return Ok(());
    }
    let named = |separator: &str| consumers.iter().map(String::as_str).collect::<Vec<_>>().join(separator);
    let message = format!("these stacks of CloudFormation import from those to take over: {}", named(", "));
    Err(Error::new(Code::CannotAdopt, message)
        .hint(format!("take them over together: add {}", named(" ")))
        .detail("consumers", consumers.iter().cloned().collect::<Vec<_>>()))
}
