//! Divides the input of a deploy among its accounts, and refuses the arguments that belong to no single account. Start
//! with `input_for_account`.

use cdkd_client::{Error, Result};
use cdkd_core::Code;
use cdkd_core::assembly::input::ALL_STACKS;
use cdkd_core::assembly::stacks::accounts::AccountRun;
use cdkd_core::assembly::stacks::glob::is_glob;
use cdkd_core::input::execution::{Adoption, StartDeploy};
use serde_json::{Map, Value};

/// Returns the part of an input that belongs to one account, so that no account sees the parameter values of another.
pub(super) fn input_for_account(run: &AccountRun, whole_input: &StartDeploy) -> StartDeploy {
    let keep_own_stacks =
        |values: &mut Map<String, Value>| values.retain(|key, _| has_stack(run, stack_in_key(key)));
    let mut input = whole_input.clone();
    input.stacks = run.stacks.iter().map(|stack| stack.name_in_input.clone()).collect();
    // `cdkdctl` has selected the stacks already. But only the run can see whether an export of an unselected stack is
    // deployed, and with `exclusively` it does not look for such stacks.
    input.options.exclusively = !run.checks_exporters;
    keep_own_stacks(&mut input.parameters);
    if let Some(Adoption::Resources(resources)) = &mut input.adopt {
        keep_own_stacks(resources);
    }
    input
}

/// Refuses the arguments that cannot be assigned to one account: `--recreate`, a bare logical id in
/// `--allow-data-loss`, and parameters or resources to adopt for a stack that no account deploys.
pub fn check_input(runs: &[AccountRun], input: &StartDeploy) -> Result<()> {
    if !input.recreate.is_empty() {
        return Err(Error::with_code(
            Code::InvalidInput,
            "`--recreate` works in one account at a time, and this deploy includes several accounts",
        )
        .hint("name only the stack of the resource, with `--exclusively`"));
    }
    // A name without `.` or `/` is a bare logical id. Each run sees only its own stacks, so none would notice that a
    // stack in another account has the same logical id.
    if let Some(id) = input.allow_data_loss.iter().find(|name| !name.contains(['.', '/']) && !is_glob(name)) {
        let message = format!(
            "`--allow-data-loss {id}` is ambiguous, because several accounts may have a resource with this logical id"
        );
        return Err(Error::with_code(Code::InvalidInput, message)
            .hint(format!("write `STACK.{id}`, or its construct path")));
    }
    let adoption_keys = match &input.adopt {
        Some(Adoption::Resources(resources)) => resources.keys().collect(),
        _ => Vec::new(),
    };
    let mut mentioned_stacks = input.parameters.keys().chain(adoption_keys).map(|key| stack_in_key(key));
    if let Some(name) = mentioned_stacks.find(|name| !runs.iter().any(|run| has_stack(run, name))) {
        let message = format!(
            "parameters or resources to adopt are given for stack `{name}`, which is not part of this deploy"
        );
        return Err(Error::with_code(Code::UnknownParameter, message)
            .hint("correct the stack name in `--parameter` or `--adopt`, or add that stack to the deploy"));
    }
    Ok(())
}

/// Returns the stack in a key such as `STACK:NAME`.
fn stack_in_key(key: &str) -> &str {
    key.split_once(':').map_or(key, |(stack, _)| stack)
}

/// Whether `name` is a stack of the run, or the wildcard that stands for all stacks.
fn has_stack(run: &AccountRun, name: &str) -> bool {
    name == ALL_STACKS || run.stacks.iter().any(|stack| stack.is_called(name))
}
