//! Refuses an update that requires a replacement, by the schema of the type in the CloudFormation registry. Start with
//! `SingleResourceStacks::check_update`.

use cdkd_core::name::{Region, ResourceType};
use cdkd_core::provider::{Intent, ProviderKind, ProviderResult};
use cdkd_core::resource_types::Service;
use cdkd_core::schema::{self, TypeSchema};
use cdkd_core::stack_plan::{PropertyChange, RequiredChange, check_identity};
use cdkd_core::state::ResourceState;
use serde_json::{Value, json};

use super::SingleResourceStacks;
use crate::clients::failure::Failure;
use crate::providers::cloud_control::refused;
use crate::references::cloudformation::CloudFormation;

impl SingleResourceStacks<'_> {
    /// Refuses an update that requires a replacement, as Cloud Control does. CloudFormation would replace the resource
    /// by itself and delete the old resource at once. If the deploy failed later, a rollback could not bring it back.
    ///
    /// The plan has already checked the types whose schemas are built into cdkd (`schema::is_in_table`), and a custom
    /// resource has no schema. So this checks only the other types, with their schemas from the CloudFormation
    /// registry. `state` is the current state of the resource.
    pub async fn check_update(
        &self,
        intent: &Intent,
        state: &ResourceState,
        desired: &Value,
    ) -> ProviderResult<()> {
        let type_name = &intent.type_name;
        if schema::is_in_table(type_name) || schema::is_custom(type_name) {
            return Ok(());
        }

        let registry = &self.invocation.cloudformation;
        let schema = registry.registered_type(&self.key.region, type_name).await?.unwrap_or_default();
        // The change is judged by the rules for Cloud Control, which go by the schema.
        let change = PropertyChange {
            provider: ProviderKind::CloudControl,
            schema: &schema,
            before: state.properties(),
            desired,
        }
        .required();

        let RequiredChange::Replace { because } = change else { return Ok(()) };
        // If the old resource has to be deleted first anyway, CloudFormation may do the replacement.
        if schema.delete_then_create {
            return Ok(());
        }
        // The update is refused in both cases. If the resource keeps a fixed name, its replacement could not be created
        // while it exists, and the error of `check_identity` says so.
        let (code, message) = match check_identity(&schema, state, desired, &because) {
            Ok(()) => {
                ("NotUpdatable", format!("changing {} requires replacing the resource", because.join(", ")))
            }
            Err(error) => (error.code().name(), error.message().to_owned()),
        };
        Err(refused(&Failure::new(400, code, message), &format!("update a resource of type {type_name}")))
    }
}

impl CloudFormation {
    /// Reads the schema of a type from the account's CloudFormation registry. Returns `None` if the type is unknown or not activated.
    pub async fn registered_type(
        &self,
        region: &Region,
        type_name: &ResourceType,
    ) -> ProviderResult<Option<TypeSchema>> {
        let input = json!({ "Type": "RESOURCE", "TypeName": type_name });
        let request = Service::CloudFormation.idempotent("DescribeType").with(input);
        let doing = format!("ask CloudFormation for the type {type_name}");
        match self.aws.own_service_apis().ask(&request, region).await {
            Ok(response) if response["IsActivated"] == "false" => Ok(None),
            Ok(response) => {
                let schema = serde_json::from_str(response["Schema"].as_str().unwrap_or_default());
                let schema = schema.map_err(|_| refused(&Failure::unreadable(), &doing))?;
                Ok(Some(TypeSchema::from_schema(&schema).unwrap_or_default()))
            }
            Err(failure) if failure.code.contains("TypeNotFound") => Ok(None),
            Err(failure) => Err(refused(&failure, &doing)),
        }
    }
}
