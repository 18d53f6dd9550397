//! Finds out what a run has to do: what its input says, or the plan that the input names.

use cdkd_aws::Invocation;
use cdkd_core::Result;
use cdkd_core::run::guards::saved_plan::{SavedPlan, requested_id};
use serde_json::Value;

/// Returns the complete input, and the plan from which it comes. With `only_plans`, it is that of a dry run whatever it says.
pub(crate) async fn complete(
    invocation: &Invocation,
    mut input: Value,
    only_plans: bool,
) -> Result<(Value, Option<SavedPlan>)> {
    let mut plan = None;
    if let Some(id) = requested_id(&input)? {
        let found = invocation.aws.store.get(&invocation.settings.runs_bucket, &SavedPlan::key(&id)).await?;
        let saved = SavedPlan::read(&id, found.as_ref().map(|object| object.body.as_slice()))?;
        input = saved.input_of(&input);
        plan = Some(saved);
    }
    // An input of another form is refused when it is parsed.
    if only_plans && input.is_object() && matches!(input["options"], Value::Null | Value::Object(_)) {
        input["options"]["dryRun"] = true.into();
    }
    Ok((input, plan))
}
