//! Keeps IAM inline policies in effect while a stack returns to CloudFormation.
//!
//! CloudFormation cannot import them, so it has to create them again under their names. Each policy is therefore copied to a temporary
//! name, and the original is deleted. The copy is removed once CloudFormation has created the policy.

use cdkd_core::release;
use cdkd_core::release::InlinePolicy;
use cdkd_http::Failure;
use serde_json::Value;

use super::ReleasedStack;
use crate::error::{Error, Result};

/// What an IAM request does with an inline policy.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PolicyAction {
    Put,
    Get,
    Delete,
}

impl PolicyAction {
    /// Returns the first word of the IAM action, such as `Put` in `PutRolePolicy`.
    fn verb(self) -> &'static str {
        match self {
            Self::Put => "Put",
            Self::Get => "Get",
            Self::Delete => "Delete",
        }
    }
}

impl ReleasedStack<'_> {
    /// Moves each inline policy to a temporary name, so that CloudFormation can create it. Its role, user or group keeps the permissions.
    pub(super) async fn set_policies_aside(&self, policies: &[InlinePolicy]) -> Result<()> {
        // All copies are made before any original is deleted. If copies and originals fit into the quota now, they will also fit when
        // CloudFormation creates the originals again.
        for policy in policies {
            self.copy_policy(policy).await?;
        }
        for policy in policies {
            self.delete_policy(policy, &policy.name).await?;
        }
        Ok(())
    }

    /// Gives the role, user or group of a policy a copy of it under the temporary name.
    async fn copy_policy(&self, policy: &InlinePolicy) -> Result<()> {
        let Err(failure) = self.call_iam(PolicyAction::Put, policy, &policy.name_of_copy()).await else {
            return Ok(());
        };

        // Two failures are tolerated. If the role's 10,240 characters for inline policies are used up, the permissions are missing until
        // CloudFormation has created the policy. If the role does not exist, CloudFormation reports that.
        if ["LimitExceeded", "NoSuchEntity"].contains(&failure.code.as_str()) {
            return Ok(());
        }
        let doing =
            format!("make a temporary copy of the inline policy `{}` of `{}`", policy.name, policy.owner);
        Err(Error::from_failure(failure, &doing))
    }

    /// Deletes the copies of the inline policies that CloudFormation has created again. `template` is that of the final
    /// update, whose metadata lists the copied policies. A copy stays while its original cannot be read, so that the
    /// permissions survive a failed update.
    pub(super) async fn delete_policy_copies(&self, template: &Value) -> Result<()> {
        for policy in release::copied_policies(template) {
            let has_original = self.call_iam(PolicyAction::Get, &policy, &policy.name).await.is_ok();
            if has_original {
                self.delete_policy(&policy, &policy.name_of_copy()).await?;
            }
        }
        Ok(())
    }

    async fn delete_policy(&self, policy: &InlinePolicy, name: &str) -> Result<()> {
        match self.call_iam(PolicyAction::Delete, policy, name).await {
            Err(failure) if failure.code != "NoSuchEntity" => Err(Error::from_failure(
                failure,
                &format!("delete the policy `{name}` of `{}`", policy.owner),
            )),
            _ => Ok(()),
        }
    }

    /// Calls IAM for an inline policy. `name` is the name of the original or of its copy.
    async fn call_iam(
        &self,
        action: PolicyAction,
        policy: &InlinePolicy,
        name: &str,
    ) -> std::result::Result<(), Failure> {
        let verb = action.verb();
        // `owner_kind` is `Role`, `User` or `Group`.
        let InlinePolicy { of: owner_kind, owner, document, .. } = policy;
        let mut form = form_urlencoded::Serializer::new(String::new());
        form.append_pair("Action", &format!("{verb}{owner_kind}Policy")).append_pair("Version", "2010-05-08");
        form.append_pair(&format!("{owner_kind}Name"), owner).append_pair("PolicyName", name);
        if action == PolicyAction::Put {
            form.append_pair("PolicyDocument", &document.to_string());
        }

        let region = cdkd_http::home_of_iam(&self.region);
        let config =
            self.client.config.to_builder().region(aws_config::Region::new(region.to_string())).build();
        cdkd_http::form(&config, &region, "iam", form.finish()).await.map(drop)
    }
}
