//! Completes the input of a run that deploys a *saved plan*. A dry run stores its plan and its input under an id. A
//! later deploy gives that id, and this file replaces the id with the stored input.

use cdkd_aws::Invocation;
use cdkd_core::Result;
use cdkd_core::run::guards::saved_plan::{SavedPlan, requested_id};
use serde_json::Value;

/// Returns the complete input, and the saved plan if the input names one. With `forces_dry_run`, the returned
/// input asks for a dry run.
pub(crate) async fn complete_input(
    invocation: &Invocation,
    mut input: Value,
    forces_dry_run: bool,
) -> Result<(Value, Option<SavedPlan>)> {
    let mut plan = None;
    if let Some(id) = requested_id(&input)? {
        let found = invocation.aws.store.get(&invocation.settings.runs_bucket, &SavedPlan::key(&id)).await?;
        let saved = SavedPlan::read(&id, found.as_ref().map(|object| object.body.as_slice()))?;
        input = saved.complete_input(&input);
        plan = Some(saved);
    }

    // A malformed input is left alone here, and is refused when it is parsed.
    let can_take_options = input.is_object() && matches!(input["options"], Value::Null | Value::Object(_));
    if forces_dry_run && can_take_options {
        input["options"]["dryRun"] = true.into();
    }
    Ok((input, plan))
}
