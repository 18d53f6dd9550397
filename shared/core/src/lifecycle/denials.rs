//! Falls back to Cloud Control when IAM denies a direct call to a service. A role may be allowed to use a service only
//! through Cloud Control. If the denied call has changed nothing, Cloud Control gets it with the same role, and also
//! gets all further calls for that resource in this invocation.
//!
//! The fallback is not stored: the journal has the denied call like any other failure. A later invocation tries the
//! direct call again.

use super::engine::Engine;
use crate::direct_calls::Operation;
use crate::direct_calls::update_scope::is_updated_by_item;
use crate::error::Error;
use crate::protocol::call::{Request, is_denied_to};
use crate::provider::{Intent, ProviderKind, Refused};
use crate::schema;
use crate::state::ResourceState;

impl Engine<'_> {
    /// If a direct call was denied, routes the further calls for its resource to Cloud Control.
    pub(super) fn reroute_if_denied(&self, provider: ProviderKind, intent: &Intent, refused: &Refused) {
        if provider == ProviderKind::Service
            && is_denied_to(&self.settings.budget.acting_role, &refused.code, &refused.message)
            && !updates_list_by_item(intent)
        {
            self.denied_direct_calls.borrow_mut().insert(intent.address.clone());
        }
    }

    /// Whether a failed direct call is to be repeated through Cloud Control. The refusal has gone through
    /// `reroute_if_denied` before the error gets here.
    pub(super) fn goes_to_cloud_control(
        &self,
        provider: ProviderKind,
        request: &Request,
        state: Option<&ResourceState>,
        error: &Error,
    ) -> bool {
        let is_denied_direct_call = provider == ProviderKind::Service && self.is_denial(error);
        if !is_denied_direct_call {
            return false;
        }

        // A call without an outcome may have changed something.
        if self.has_open_call(&request.address) {
            return false;
        }

        // `provider_for` avoids direct calls for the resources that `reroute_if_denied` has listed. So it chooses another
        // provider than before only if the fallback is allowed.
        self.provider_for(request, state) == ProviderKind::CloudControl
    }

    /// Whether an error says that the acting role lacks a permission.
    pub(super) fn is_denial(&self, error: &Error) -> bool {
        let code = error.details().get("awsCode").and_then(|code| code.as_str()).unwrap_or_default();
        is_denied_to(&self.settings.budget.acting_role, code, error.message())
    }
}

/// Whether a direct update changes a list item by item. Cloud Control would write the whole list, and so remove items
/// that the plan has not named. Such an update must not fall back.
fn updates_list_by_item(intent: &Intent) -> bool {
    if intent.operation != Operation::Update {
        return false;
    }

    // Only a JSON patch, which is a list of operations, names the properties that change.
    let Some(patch) = intent.body.as_array() else { return false };
    patch
        .iter()
        .filter_map(schema::patched_property)
        .any(|property| is_updated_by_item(&intent.type_name, &property))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::protocol::journal::tests::intent;

    #[test]
    fn the_targets_of_a_rule_are_not_left_to_cloud_control() {
        for (path, expected) in [("/Targets", true), ("/State", false)] {
            let update = Intent {
                type_name: "AWS::Events::Rule".into(),
                body: json!([{ "op": "add", "path": path, "value": [] }]),
                ..intent("1", Operation::Update)
            };
            assert_eq!(updates_list_by_item(&update), expected, "{path}");
        }
    }
}
