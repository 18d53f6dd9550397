//! Keeps the permissions of inline policies while CloudFormation makes these anew.

use cdkd_core::release;
use cdkd_core::release::InlinePolicy;
use cdkd_http::Failure;
use serde_json::Value;

use super::ReleasedStack;
use crate::error::{Error, Result};

impl ReleasedStack<'_> {
    /// Gives each inline policy another name, so that CloudFormation can create it. Its owner keeps the permissions.
    pub(super) async fn set_aside(&self, policies: &[InlinePolicy]) -> Result<()> {
        // All copies are made before an original is deleted. If both fit into the quota now, they also do when CloudFormation
        // creates the originals again.
        for policy in policies {
            match self.iam("Put", policy, &policy.name_of_copy()).await {
                // The inline policies of a role may have 10,240 characters together. Without a copy, the permissions are missing until
                // CloudFormation has created the policy. CloudFormation also tells if there is no such role.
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
    pub(super) async fn delete_copies(&self, template: &Value) -> Result<()> {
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

    /// Puts, gets or deletes an inline policy.
    async fn iam(&self, verb: &str, policy: &InlinePolicy, name: &str) -> std::result::Result<(), Failure> {
        let InlinePolicy { of, owner, document, .. } = policy;
        let mut form = form_urlencoded::Serializer::new(String::new());
        form.append_pair("Action", &format!("{verb}{of}Policy")).append_pair("Version", "2010-05-08");
        form.append_pair(&format!("{of}Name"), owner).append_pair("PolicyName", name);
        if verb == "Put" {
            form.append_pair("PolicyDocument", &document.to_string());
        }
        let region = cdkd_http::home_of_iam(&self.region);
        let config =
            self.client.config.to_builder().region(aws_config::Region::new(region.to_string())).build();
        cdkd_http::form(&config, &region, "iam", form.finish()).await.map(drop)
    }
}
