//! Ends the survey of a stack: warns of deleted resources, refuses those that cannot be identified, and lists the
//! attributes to ask CloudFormation for. Start with [`StackSurvey::conclude`].

use std::collections::BTreeMap;

use serde_json::Value;

use super::StackSurvey;
use crate::address::ResourceAddress;
use crate::error::{Code, Error, Result};
use crate::json;
use crate::name::RecordKey;
use crate::resource_types::CFN_JSON;
use crate::run::adoption::survey::{Survey, warning_of_missing};
use crate::schema;
use crate::stack_plan::{Step, no_identifier};
use crate::template::for_cloudformation::probes::MOST_RESOURCES;
use crate::value::Node;

impl<'d> StackSurvey<'d> {
    /// Adds to the survey of the run a warning for each deleted resource, and the attributes to ask CloudFormation for.
    /// Call it after `next_reads` has returned an empty list, because it relies on what the reads have found.
    ///
    /// # Errors
    /// Returns `CannotAdopt` for a resource that cannot be identified, and for a stack that has no room for the
    /// temporary resource through which attributes are read.
    pub fn conclude(&self, survey: &mut Survey) -> Result<()> {
        self.warn_of_deleted_resources(survey)?;

        let properties = self.evaluate_templates();
        let previews: BTreeMap<&ResourceAddress, Value> =
            properties.iter().map(|(address, value)| (*address, value.preview())).collect();

        let unidentified = self.unidentified.iter().filter_map(|address| self.steps.get(address));
        let mut errors: Vec<Error> = unidentified.map(|step| self.error_of_unidentified(step)).collect();

        // `evaluate_templates` has just filled `missing_attributes`.
        for (address, attribute_name) in self.missing_attributes.take() {
            // A container, such as a nested stack, is not among the `steps`, and needs no probe.
            let Some(step) = self.steps.get(&address) else { continue };
            let Some(resource_properties) = properties.get(&address) else { continue };
            if !self.must_ask_cloudformation(step, resource_properties, &attribute_name) {
                continue;
            }

            let (path, _) = address.parts();
            let stack_attributes =
                survey.attributes.entry(self.adopted.stack_id_at(&path).to_owned()).or_default();
            let stack = self.tree.stack(&path)?;
            let is_first_of_stack = stack_attributes.is_empty();
            if is_first_of_stack && stack.template.resources.len() >= MOST_RESOURCES {
                errors.push(no_room_for_probes(&stack.key));
            }
            stack_attributes.push(self.describe_use(step, &attribute_name, &previews));
        }
        Error::all(errors)
    }

    fn warn_of_deleted_resources(&self, survey: &mut Survey) -> Result<()> {
        for step in self.readings.missing.iter().filter_map(|address| self.steps.get(&address)) {
            let physical_id = step.existing_id()?;
            survey.warnings.push(warning_of_missing(
                &self.qualified_name(&step.id),
                &step.type_name,
                physical_id,
            ));
        }
        Ok(())
    }

    /// Returns the properties of all resources. Afterwards, `missing_attributes` has each attribute that a resource or an output uses,
    /// and that no read has provided.
    fn evaluate_templates(&self) -> BTreeMap<&'d ResourceAddress, Node> {
        let addresses = self.deployment.planned.plan.applies.iter().map(|step| &step.id);
        let properties: BTreeMap<&'d ResourceAddress, Node> =
            addresses.map(|address| (address, self.properties(address))).collect();
        for (path, _) in self.tree.stacks() {
            // The outputs are evaluated only to collect the attributes that they use.
            let _outputs = self.tree.outputs(path, self.value_sources());
        }
        properties
    }

    /// Whether only CloudFormation can provide a missing attribute of the resource of `step`, which has these `properties`.
    fn must_ask_cloudformation(&self, step: &Step, properties: &Node, attribute_name: &str) -> bool {
        let cannot_be_read = step.provisioner.is_opaque() || self.readings.missing.contains(&step.id);
        if !cannot_be_read {
            // cdkd can read this resource from AWS itself.
            return false;
        }

        // The attribute of CDK's `CfnJson` is only its property, parsed as JSON, so the template provides it.
        if step.type_name == CFN_JSON {
            return false;
        }
        // The handler of a custom resource may return anything.
        if schema::is_custom(&step.type_name) {
            return true;
        }

        // For example, the property `Password` is a dynamic reference, and the template uses the attribute `Password`.
        // cdkd takes that attribute from the property, so CloudFormation is not asked for the secret.
        let same_named_property = properties.pointer(&json::member_pointer("", attribute_name));
        let is_secret_property = same_named_property.is_some_and(|property| !property.secrets().is_empty());
        !is_secret_property
    }

    fn error_of_unidentified(&self, step: &Step) -> Error {
        let physical_id = match step.existing_id() {
            Ok(physical_id) => physical_id,
            Err(error) => return error,
        };
        no_identifier(&self.qualified_name(&step.id), &step.type_name, physical_id).hint(
            "give the resource `DeletionPolicy: Retain`, remove it from the stack with `cdk deploy`, and adopt the stack again",
        )
    }

    /// Returns `Stack.LogicalId`, for messages.
    fn qualified_name(&self, address: &ResourceAddress) -> String {
        format!("{}.{address}", self.deployment.stack.key().stack)
    }
}

fn no_room_for_probes(key: &RecordKey) -> Error {
    let message = format!(
        "{key} has {MOST_RESOURCES} resources, which is CloudFormation's limit. The adoption needs room for one \
         temporary resource, to read the attributes of custom resources"
    );
    Error::new(Code::CannotAdopt, message)
        .hint("remove one resource that may be deleted, and adopt the stack again; `cdk deploy --no-version-reporting` removes `CDKMetadata`")
}
