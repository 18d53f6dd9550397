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

impl ReleasedStack<'_> {
    /// Moves each inline policy to a temporary name, so that CloudFormation can create it. Its role, user or group keeps the permissions.
    pub(super) async fn set_policies_aside(&self, policies: &[InlinePolicy]) -> Result<()> {
        // All copies are made before any original is deleted. If copies and originals fit into the quota now, they will also fit when
        // CloudFormation creates the originals again.
        for policy in policies {
            match self.iam("Put", policy, &policy.name_of_copy()).await {
                // Two failures are tolerated. If the role's 10,240 characters for inline policies are used up, the permissions are missing
                // until CloudFormation has created the policy. If the role does not exist, CloudFormation reports that.
                Err(failure) if !["LimitExceeded", "NoSuchEntity"].contains(&failure.code.as_str()) => {
                    return Err(Error::from_failure(
                        failure,
                        &format!(
                            "make a temporary copy of the inline policy `{}` of \
                        `{}`",
                            policy.name, policy.owner
                        ),
                    ));
                }
                _ => {}
            }
        }
        for policy in policies {
            self.delete_policy(policy, &policy.name).await?;
        }
        Ok(())
    }

    /// Deletes the copies of inline policies that CloudFormation has created again.
    pub(super) async fn delete_policy_copies(&self, template: &Value) -> Result<()> {
        for policy in release::copied_policies(template) {
            if self.iam("Get", &policy, &policy.name).await.is_ok() {
                self.delete_policy(&policy, &policy.name_of_copy()).await?;
            }
        }
        Ok(())
    }

    async fn delete_policy(&self, policy: &InlinePolicy, name: &str) -> Result<()> {
        match self.iam("Delete", policy, name).await {
            Err(failure) if failure.code != "NoSuchEntity" => Err(Error::from_failure(
                failure,
                &format!("delete the policy `{name}` of `{}`", policy.owner),
            )),
            _ => Ok(()),
        }
    }

    /// Calls IAM for an inline policy. `verb` is `Put`, `Get` or `Delete`, and becomes an action such as `PutRolePolicy`.
    async fn iam(&self, verb: &str, policy: &InlinePolicy, name: &str) -> std::result::Result<(), Failure> {
        // `owner_kind` is `Role`, `User` or `Group`.
        let InlinePolicy { of: owner_kind, owner, document, .. } = policy;
        let mut form = form_urlencoded::Serializer::new(String::new());
        form.append_pair("Action", &format!("{verb}{owner_kind}Policy")).append_pair("Version", "2010-05-08");
        form.append_pair(&format!("{owner_kind}Name"), owner).append_pair("PolicyName", name);
        if verb == "Put" {
            form.append_pair("PolicyDocument", &document.to_string());
        }
        let region = cdkd_http::home_of_iam(&self.region);
        let config =
            self.client.config.to_builder().region(aws_config::Region::new(region.to_string())).build();
        cdkd_http::form(&config, &region, "iam", form.finish()).await.map(drop)
    }
}
