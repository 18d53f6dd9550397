//! A client for one CloudFormation stack: creates, updates and deletes it, and waits for these operations.
//!
//! The Lambda functions and `cdkdctl` send all of their changes to stacks through [`StackDriver`], so that they handle retries and lost
//! responses alike. Other reads go through the SDK in programs that include it anyway.
//!
//! Source: AWS CloudFormation API Reference.

mod change;
mod wait;

use aws_config::SdkConfig;
use aws_types::service_config::ServiceConfigKey;
use cdkd_core::name::Region;
pub use cdkd_core::protocol::stack_status::StackMessage;
use serde_json::Value;

pub use self::change::{ChangeSetKind, OnFailure, StackSettings, TemplateSource, UpdateOptions};
use self::change::{Form, field, list};
pub use self::wait::{ChangeSetState, StackState};
use crate::Failure;

impl Failure {
    /// Classifies an error message of CloudFormation.
    pub fn stack_message(&self) -> StackMessage {
        StackMessage::parse(&self.message)
    }
}

/// A client for one stack, which is given by its name or its id. Its methods that change the stack only begin an
/// operation. `wait` and `wait_while` wait for the end.
#[derive(Clone, Debug)]
pub struct StackDriver {
    config: SdkConfig,
    region: Region,
    stack: String,
    role: Option<String>,
    client_token: Option<String>,
}

impl StackDriver {
    pub fn new(config: &SdkConfig, region: &Region, stack: &str) -> Self {
        // The SDK honors an endpoint that is configured for CloudFormation alone. Changes have to go to the same endpoint as its reads.
        let config = match cloudformation_endpoint(config) {
            Some(endpoint) => config.to_builder().endpoint_url(endpoint).build(),
            None => config.clone(),
        };

        Self { config, region: region.clone(), stack: stack.to_owned(), role: None, client_token: None }
    }

    /// Sets the role with which CloudFormation acts. Without one, a stack keeps the role that it has.
    #[must_use]
    pub fn with_role(self, role: Option<String>) -> Self {
        Self { role, ..self }
    }

    /// Sets the token by which CloudFormation recognizes a repeated create, update or delete. The driver also uses it
    /// to find out whether a request whose response was lost has arrived.
    #[must_use]
    pub fn with_client_token(self, token: &str) -> Self {
        Self { client_token: Some(token.to_owned()), ..self }
    }

    /// Begins to create the stack, and returns its id.
    pub async fn create(
        &self,
        template: TemplateSource,
        settings: &StackSettings,
        on_failure: OnFailure,
    ) -> Result<String, Failure> {
        let mut form = settings.form_with(template);
        if on_failure == OnFailure::Delete {
            form.push(field("OnFailure", "DELETE"));
        }
        self.begin_operation("CreateStack", form).await
    }

    /// Begins to update the stack, and returns its id.
    pub async fn update(
        &self,
        template: TemplateSource,
        settings: &StackSettings,
        options: UpdateOptions<'_>,
    ) -> Result<String, Failure> {
        self.begin_operation("UpdateStack", [settings.form_with(template), options.form()].concat()).await
    }

    /// Begins to update the template of a stack that has no parameters, and leaves its other settings unchanged.
    pub async fn update_template(&self, template: TemplateSource) -> Result<(), Failure> {
        self.update(template, &StackSettings::default(), UpdateOptions::default()).await.map(drop)
    }

    pub async fn delete(&self) -> Result<(), Failure> {
        self.delete_retaining(None).await
    }

    /// Begins to delete the stack, and retains the resource `logical_id`, if one is given. CloudFormation allows that
    /// only after the resource's delete has failed.
    pub async fn delete_retaining(&self, logical_id: Option<&str>) -> Result<(), Failure> {
        self.begin_operation("DeleteStack", list("RetainResources", logical_id)).await.map(drop)
    }

    pub async fn continue_rollback(&self) -> Result<(), Failure> {
        self.begin_operation("ContinueUpdateRollback", Form::new()).await.map(drop)
    }

    /// Returns the id of the change set, or its name if the response with the id was lost.
    pub async fn create_change_set(
        &self,
        name: &str,
        kind: ChangeSetKind<'_>,
        template: TemplateSource,
        settings: &StackSettings,
    ) -> Result<String, Failure> {
        let mut form = [settings.form_with(template), kind.form()].concat();
        form.push(field("ChangeSetName", name));
        form.extend(self.role.iter().map(|role| field("RoleARN", role)));

        match self.call("CreateChangeSet", form).await {
            Ok(created) => Ok(created["Id"].as_str().unwrap_or(name).to_owned()),
            // An earlier try, whose response was lost, has created the change set.
            Err(failure) if failure.follows_lost_response && failure.code == "AlreadyExistsException" => {
                Ok(name.to_owned())
            }
            Err(failure) => Err(failure),
        }
    }

    pub async fn execute_change_set(&self, name: &str) -> Result<(), Failure> {
        match self.call("ExecuteChangeSet", vec![field("ChangeSetName", name)]).await {
            // The refusal names an execution status such as `EXECUTE_IN_PROGRESS`, so an earlier try has begun the
            // execution. The status of the stack tells how that ends.
            Err(failure) if failure.follows_lost_response && failure.message.contains("EXECUTE_") => Ok(()),
            response => response.map(drop),
        }
    }

    pub async fn delete_change_set(&self, name: &str) -> Result<(), Failure> {
        self.call("DeleteChangeSet", vec![field("ChangeSetName", name)]).await.map(drop)
    }

    pub async fn set_policy(&self, policy: &str) -> Result<(), Failure> {
        self.call("SetStackPolicy", vec![field("StackPolicyBody", policy)]).await.map(drop)
    }

    pub async fn set_termination_protection(&self, is_on: bool) -> Result<(), Failure> {
        let form = vec![field("EnableTerminationProtection", is_on.to_string())];
        self.call("UpdateTerminationProtection", form).await.map(drop)
    }

    /// Returns the stack's entry from `DescribeStacks`, or `null` if there is no such stack.
    pub async fn describe(&self) -> Result<Value, Failure> {
        match self.call("DescribeStacks", Form::new()).await {
            Ok(response) => {
                response.get("Stacks").map(|stacks| stacks[0].clone()).ok_or_else(Failure::unreadable)
            }
            Err(failure) if failure.stack_message() == StackMessage::NoSuchStack => Ok(Value::Null),
            Err(failure) => Err(failure),
        }
    }

    /// Begins an operation, and returns the id of the stack. For an action whose response has no id, such as
    /// `DeleteStack`, it returns the name or id with which the driver was created.
    async fn begin_operation(&self, action: &str, mut form: Form) -> Result<String, Failure> {
        form.extend(self.role.iter().map(|role| field("RoleARN", role)));
        form.extend(self.client_token.iter().map(|token| field("ClientRequestToken", token)));

        match self.call(action, form).await {
            Ok(begun) => Ok(begun["StackId"].as_str().unwrap_or(&self.stack).to_owned()),
            // The retry may have been refused only because the try whose response was lost has begun the operation.
            Err(failure) if failure.follows_lost_response => self.stack_id_if_begun().await.ok_or(failure),
            Err(failure) => Err(failure),
        }
    }

    /// Returns the id of the stack if an earlier try of this request has begun its latest operation. All events of an operation have its
    /// client token.
    async fn stack_id_if_begun(&self) -> Option<String> {
        let token = self.client_token.as_deref()?;
        let response = self.call("DescribeStackEvents", Form::new()).await.ok()?;

        let newest_event = &response["StackEvents"][0];
        if newest_event["ClientRequestToken"] != token {
            return None;
        }
        newest_event["StackId"].as_str().map(str::to_owned)
    }

    /// Sends any request about this stack, a read or a change, and returns the element `<action>Result` of the response.
    async fn call(&self, action: &str, form: Form) -> Result<Value, Failure> {
        let common_fields = [("Action", action), ("Version", "2010-05-15"), ("StackName", &self.stack)];
        let body = form_urlencoded::Serializer::new(String::new())
            .extend_pairs(common_fields)
            .extend_pairs(form)
            .finish();

        let response =
            Box::pin(crate::form(&self.config, &self.region, "cloudformation", body)).await?.xml()?;
        Ok(response[format!("{action}Result")].clone())
    }
}

/// Returns the endpoint that the environment or the profile sets for CloudFormation.
fn cloudformation_endpoint(config: &SdkConfig) -> Option<String> {
    // An endpoint that the program has set on the configuration itself takes precedence.
    if config.get_origin("endpoint_url").is_client_config() {
        return None;
    }

    let key = ServiceConfigKey::builder()
        .service_id("CloudFormation")
        .env("AWS_ENDPOINT_URL")
        .profile("endpoint_url");
    config.service_config()?.load_config(key.build().ok()?)
}
