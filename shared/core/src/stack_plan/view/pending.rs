//! Collects the outputs that the plans for one account will create or change (requirement G12).
//!
//! An app that spans several accounts is planned account by account. A stack in a later account may read such an output with
//! `Fn::GetStackOutput`, and its plan has to treat the value as not known yet.

use super::StackView;
use crate::input::pending::PendingOutputs;

impl PendingOutputs {
    /// Adds the outputs that the plans of an account create or change.
    pub fn add(&mut self, account: &str, plans: &[StackView]) {
        for plan in plans {
            for output in plan.published().filter(|output| output.after.is_some()) {
                self.insert(account, &plan.stack, &plan.region, output.name.as_str());
            }

            // Other accounts read through a role that CDK adds to the stack. Until it is deployed, all outputs are pending.
            let has_step_for_role =
                plan.resources.iter().any(|resource| resource.id.contains("GetStackOutput"));
            if has_step_for_role {
                self.insert(account, &plan.stack, &plan.region, "*");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::references::testing::key;

    #[test]
    fn g12_only_what_changes_in_another_account_is_pending() {
        let mut pending = PendingOutputs::default();
        let outputs = json!([{"name": "New", "after": "1"}, {"name": "Gone", "before": "1"}]);
        let plans = [
            json!({"stack": "Net", "region": "us-east-1", "outputs": outputs}),
            json!({"stack": "Data", "region": "us-east-1", "resources": [{"id": "GetStackOutputRole1A"}]}),
        ];
        pending.add("111111111111", &plans.map(|plan| serde_json::from_value(plan).unwrap()));
        let has = |account: &str, stack: &str, output: &str| {
            pending.has(&account.parse().unwrap(), &key(stack), output)
        };
        assert!(has("111111111111", "Net", "New") && has("111111111111", "Data", "Any"));
        assert!(!has("111111111111", "Net", "Gone") && !has("111111111111", "Net", "Same"));
        assert!(!has("222222222222", "Net", "New"));
    }
}
