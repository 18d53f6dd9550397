//! Decides what cdkd reads before it adopts (takes over) a CloudFormation stack: every resource, and the attributes
//! that only CloudFormation knows, such as those of custom resources.
//!
//! The `resolve` function calls [`StackSurvey::next_reads`], reads these resources from AWS, and passes the results
//! to [`StackSurvey::store_read_result`], until nothing is left. Several rounds are needed, because the identifier of one resource
//! may contain an attribute of another. [`StackSurvey::conclude`] then lists the attributes to ask CloudFormation
//! for. The function `adopt` asks for them with *probes*, which the module `survey` describes.
//!
//! For example, a stack has a resource `A`, a resource `B` whose identifier contains `A.Id`, and a custom resource `C`
//! whose attribute `C.Url` is an output. The first round reads `A`, and the second reads `B`. `C` cannot be read, so
//! `conclude` lists `C.Url`.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::address::ResourceAddress;
use crate::assembly::description::AdoptedStack;
use crate::error::{Code, Error, Result};
use crate::json;
use crate::name::{PhysicalId, RecordKey, ResourceType};
use crate::provider::custom_attributes::is_credential;
use crate::provider::identifier_of_adopted;
use crate::provider::single_resource_stack::is_unadoptable;
use crate::resource_types::CFN_JSON;
use crate::run::adoption::survey::{Readings, Survey, UsedAttribute, Visibility, warning_of_missing};
use crate::run::plan::Deployment;
use crate::schema::{self, PropertyPath};
use crate::stack_plan::identity::described;
use crate::stack_plan::{Recorded, Step, no_identifier};
use crate::state::{ProvisionedBy, Record, ResourceState};
use crate::template::analysis::attribute_uses::AttributeUses;
use crate::template::for_cloudformation::probes::MOST_RESOURCES;
use crate::template::{Resources, StackTree, ValueSources};
use crate::value::{Node, Reason};

/// A resource to read.
pub struct ResourceRead {
    pub id: ResourceAddress,
    pub state: ResourceState,
    /// The type and the identifier by which AWS finds the resource, or each of its parts. An `AWS::IAM::Policy`, for example, has one
    /// part per role. These are not the addresses of a state record.
    pub typed_identifiers: Vec<(ResourceType, PhysicalId)>,
}

/// The survey of one stack with its nested stacks.
pub struct StackSurvey<'d> {
    deployment: &'d Deployment,
    /// What CloudFormation has deployed.
    adopted: &'d AdoptedStack,
    tree: StackTree<'d>,
    /// The planned step of each resource to adopt.
    steps: BTreeMap<&'d ResourceAddress, &'d Step>,
    /// A scratch state record with the physical ids, and with the live properties once they are read. It is never
    /// stored.
    record: Record,
    /// The resources that any invocation has read, divided into those that exist in AWS and those that are missing there.
    pub readings: Readings,
    /// The resources that `next_reads` has already returned in this invocation. Unlike `readings`, this set starts
    /// empty, because the attributes that an earlier invocation has read are gone.
    requested: BTreeSet<ResourceAddress>,
    /// The resources whose identifiers cannot be determined, although all of their properties are known. `conclude`
    /// refuses the adoption for each of them.
    unidentified: BTreeSet<&'d ResourceAddress>,
    /// The attributes that an evaluation needed but did not find, each with the address of its resource. This is a
    /// cell, because the evaluator calls `Resources::attribute` with a shared reference.
    missing_attributes: RefCell<BTreeSet<(ResourceAddress, String)>>,
}

/// Returns the unknown value that stands in for an attribute which has not been read.
fn attribute_placeholder(address: &ResourceAddress, name: &str) -> Node {
    Node::Unknown(Reason::Pending { address: address.to_owned(), attribute: Some(name.to_owned()) })
}

/// Answers `Ref` and `Fn::GetAtt` while the templates are evaluated. As a side effect, each attribute that is not known
/// yet is added to `missing_attributes`.
impl Resources for StackSurvey<'_> {
    fn reference(&self, address: &ResourceAddress) -> Node {
        Recorded(&self.record).reference(address)
    }

    fn attribute(&self, address: &ResourceAddress, name: &str) -> Result<Node> {
        // A resource has attributes only after this invocation has read it.
        let has_attributes =
            self.record.view(address).is_some_and(|state| state.stored_attributes().is_some());
        if has_attributes && let Ok(value) = Recorded(&self.record).attribute(address, name) {
            return Ok(value);
        }

        self.missing_attributes.borrow_mut().insert((address.to_owned(), name.to_owned()));
        Ok(attribute_placeholder(address, name))
    }
}

impl<'d> StackSurvey<'d> {
    /// Begins the survey of a stack, or resumes it from the `readings` of earlier invocations. Returns `None` if the
    /// run does not adopt the stack.
    ///
    /// # Errors
    /// Returns the errors of the templates.
    pub fn new(deployment: &'d Deployment, readings: Readings) -> Result<Option<Self>> {
        let Some(adopted) = &deployment.stack.adopted else { return Ok(None) };
        let mut record = deployment.stack.record.clone();
        let mut steps = BTreeMap::new();
        // A container, such as a nested stack, only groups other resources.
        for step in deployment.planned.plan.applies.iter().filter(|step| !step.provisioner.is_container()) {
            let mut state = ResourceState::new(&step.type_name, step.existing_id()?);
            // `Sdk` says that the physical id, which comes from CloudFormation, is not Cloud Control's identifier.
            state.set_provisioned_by(ProvisionedBy::Sdk);
            record.put_resource(&step.id, state);
            steps.insert(&step.id, step);
        }

        let tree = deployment.stack.tree()?;
        Ok(Some(Self {
            deployment,
            adopted,
            tree,
            steps,
            record,
            readings,
            requested: BTreeSet::new(),
            unidentified: BTreeSet::new(),
            missing_attributes: RefCell::default(),
        }))
    }

    fn value_sources(&self) -> ValueSources<'_> {
        ValueSources { resources: self, imports: &self.deployment.planned.plan.imports }
    }

    /// Evaluates the properties of a resource. This adds the attributes that they lack to `missing_attributes`.
    fn properties(&self, address: &ResourceAddress) -> Node {
        // Planning has already evaluated the properties without an error.
        self.tree.properties(address, self.value_sources()).unwrap_or_else(|_| Node::literal(&json!({})))
    }

    /// Returns the resources to read next, or an empty list when the survey is complete.
    ///
    /// The identifier of `B` may contain `A.Id`. `A` is then returned in an earlier round than `B`. That holds even if
    /// an earlier invocation has read `A`, because `readings` does not keep its attributes.
    pub fn next_reads(&mut self) -> Vec<ResourceRead> {
        let mut steps_to_visit: Vec<&'d Step> =
            self.steps.values().copied().filter(|step| !self.was_read(&step.id)).collect();
        let mut reads = Vec::new();
        let mut visited = BTreeSet::new();
        while let Some(step) = steps_to_visit.pop() {
            // An *opaque* resource, such as a custom resource, is managed by a third party, and cannot be read.
            if step.provisioner.is_opaque() || self.requested.contains(&step.id) {
                continue;
            }
            let is_first_visit = visited.insert(&step.id);
            if !is_first_visit {
                continue;
            }

            // Clear the set, so that it then has only the attributes that this resource lacks.
            self.missing_attributes.get_mut().clear();
            if let Some(read) = self.identify_resource(step) {
                reads.push(read);
                continue;
            }

            let needed_attributes = self.missing_attributes.take();
            let is_fully_known =
                needed_attributes.is_empty() && self.properties(&step.id).unknown().is_none();
            if is_fully_known {
                // No further read can help to identify the resource.
                self.unidentified.insert(&step.id);
            }
            // The resources with the needed attributes are read first, and a later round tries this step again. If no
            // read can provide the unknown values, the resource is neither read nor reported.
            steps_to_visit.extend(needed_attributes.iter().filter_map(|(id, _)| self.steps.get(&id)));
        }
        self.requested.extend(reads.iter().map(|read| read.id.clone()));
        reads
    }

    /// Whether this invocation or an earlier one has read a resource.
    fn was_read(&self, address: &ResourceAddress) -> bool {
        self.readings.found.contains(address) || self.readings.missing.contains(address)
    }

    /// Returns the read for the resource of a step. Returns `None` if its identifier cannot be computed, or still
    /// depends on an unknown value.
    fn identify_resource(&self, step: &Step) -> Option<ResourceRead> {
        let properties = self.properties(&step.id);
        let mut state = self.record.resource(&step.id)?;

        // The identifier is computed twice: with `_` for each unknown value, and with a text that describes the value.
        // If the results differ, an unknown value is a part of the identifier.
        let with_underscores = self.typed_identifiers(step, &properties.with_underscores_for_unknowns())?;
        let identifiers = self.typed_identifiers(step, &properties.preview())?;
        if identifiers != with_underscores {
            return None;
        }

        state.set_properties(properties.into_preview());
        Some(ResourceRead { id: step.id.clone(), state, typed_identifiers: identifiers })
    }

    /// Returns the type and the identifier of a resource, or of each of its parts.
    fn typed_identifiers(&self, step: &Step, properties: &Value) -> Option<Vec<(ResourceType, PhysicalId)>> {
        if step.provisioner.has_parts() {
            let parts = described(&step.type_name, properties).into_iter();
            return parts.map(|part| Some((part.type_name, part.identifier?))).collect();
        }
        let schema = schema::lookup(&step.type_name)?;
        let routing = &self.deployment.stack.routing;
        let identifier = identifier_of_adopted(
            &schema,
            &routing.account,
            &routing.region,
            step.identifier.as_ref()?,
            properties,
        )?;
        Some(vec![(step.type_name.clone(), identifier)])
    }

    /// Stores the result of a read. `models` has the live properties of the resource, or of each of its parts, with
    /// `None` for one that does not exist.
    ///
    /// The resource counts as missing if any part is. Otherwise the last model provides its attributes.
    pub fn store_read_result(&mut self, address: &ResourceAddress, models: Vec<Option<Value>>) {
        let Some(mut models) = models.into_iter().collect::<Option<Vec<_>>>() else {
            self.readings.missing.insert(address.to_owned());
            return;
        };
        self.readings.found.insert(address.to_owned());

        if let Some(mut state) = self.record.resource(address)
            && let Some(Value::Object(model)) = models.pop()
        {
            state.set_attributes(model);
            self.record.put_resource(address, state);
        }
    }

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

    /// Whether the resource at `address` needs the plain text of another resource's attribute, so that a reference to a
    /// secret cannot stand in for that attribute.
    ///
    /// `placeholder` is the text by which the attribute appears in `properties`. `is_split` says that the templates
    /// pass the attribute to `Fn::Split`.
    fn needs_plain_text(
        &self,
        address: &ResourceAddress,
        properties: &Value,
        placeholder: &str,
        is_split: bool,
    ) -> bool {
        let Some(step) = self.steps.get(address) else { return false };
        if !has_text(properties, placeholder) {
            return false;
        }

        // cdkd leaves some resources to a CloudFormation stack. CloudFormation resolves no references to secrets in the
        // properties of a custom resource, or in the user data and metadata of an instance. So an attribute in one of
        // these places has to be plain text if CloudFormation deploys the resource.
        if schema::is_custom(&step.type_name) {
            return stays_in_cloudformation(step);
        }
        let is_in_instance_data =
            has_text(&properties["UserData"], placeholder) || has_text(&properties["Metadata"], placeholder);
        if step.provisioner.has_own_stack() && is_in_instance_data {
            return true;
        }

        // An attribute that names a resource is visible in the physical id anyway. But a split attribute may be
        // `name,password`, of which only the first part is a name. Its other parts can stay secret.
        !is_split && self.is_in_name_or_identifier(step, properties, placeholder)
    }

    /// Whether the attribute with this `placeholder` is a part of the name or of the identifier of the resource of `step`.
    fn is_in_name_or_identifier(&self, step: &Step, properties: &Value, placeholder: &str) -> bool {
        let schema = schema::lookup(&step.type_name).unwrap_or_default();
        let identifier_properties = schema.primary_identifier.iter().map(PropertyPath::top);
        let name_property = schema.name.iter().map(|naming| naming.property.as_str());
        if identifier_properties.chain(name_property).any(|name| has_text(&properties[name], placeholder)) {
            return true;
        }

        let identifiers = self.typed_identifiers(step, properties).unwrap_or_default();
        identifiers.iter().any(|(_, identifier)| identifier.contains(placeholder))
    }

    /// Describes the attribute `name` of the resource of `step` for the probes. Above all, it decides whether the value
    /// is recorded as plain text or as a secret. `previews` has the properties of all resources.
    fn describe_use(
        &self,
        step: &Step,
        name: &str,
        previews: &BTreeMap<&ResourceAddress, Value>,
    ) -> UsedAttribute {
        let uses = AttributeUses::find(&self.tree, &step.id, name);
        // An attribute that was not read appears in `previews` as a fixed text, by which its uses can be found.
        let placeholder = attribute_placeholder(&step.id, name).preview();
        let placeholder_text = placeholder.as_str().unwrap_or_default();
        let is_split = !uses.delimiters.is_empty();
        let is_needed_as_text = previews
            .iter()
            .any(|(id, properties)| self.needs_plain_text(id, properties, placeholder_text, is_split));

        // A dynamic reference cannot contain another, so the name of the secret or parameter in it must be plain text.
        let is_in_dynamic_reference = uses.is_in_dynamic_reference;
        // The values of the attributes are not known yet, so `is_credential` has to judge without them.
        let attribute_values = Value::Null;

        // `minted_secrets` are the secrets that AWS generates, such as an access key.
        let visibility = if schema::minted_secrets(&step.type_name).contains(&name) {
            Visibility::Secret
        } else if has_only_known_secrets(step) || is_needed_as_text || is_in_dynamic_reference {
            Visibility::Plain
        } else if is_credential(&step.desired, name, &attribute_values) {
            Visibility::Secret
        } else {
            // Only the parts that are visible elsewhere anyway are recorded as plain text.
            Visibility::IfVisible
        };

        let (_, logical_id) = step.id.parts();
        UsedAttribute {
            logical_id: logical_id.clone(),
            name: name.to_owned(),
            visibility,
            delimiters: uses.delimiters,
            is_list: false,
        }
    }
}

/// Whether cdkd knows which attributes of a resource are secret, so that all others are public.
fn has_only_known_secrets(step: &Step) -> bool {
    if schema::is_custom(&step.type_name) {
        // Only CDK's own custom resources have to stay in CloudFormation, and their attributes are not secret.
        stays_in_cloudformation(step)
    } else {
        // cdkd's table of schemas names the secret attributes of each type that it lists.
        schema::is_in_table(&step.type_name)
    }
}

/// Whether any string in a JSON value contains `text`.
fn has_text(value: &Value, text: &str) -> bool {
    json::strings(value).any(|string| string.contains(text))
}

/// Whether cdkd cannot take the resource over, so that it remains in the CloudFormation stack.
fn stays_in_cloudformation(step: &Step) -> bool {
    step.identifier.as_ref().is_some_and(|id| is_unadoptable(&step.type_name, id, &step.desired))
}

fn no_room_for_probes(key: &RecordKey) -> Error {
    let message = format!(
        "{key} has {MOST_RESOURCES} resources, which is CloudFormation's limit. The adoption needs room for one \
         temporary resource, to read the attributes of custom resources"
    );
    Error::new(Code::CannotAdopt, message)
        .hint("remove one resource, and adopt the stack again; `cdk deploy --no-version-reporting` removes `CDKMetadata`")
}
