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
//!
//! The parts are:
//!
//! - `conclusion` turns the results of the reads into warnings, refusals and attributes to ask for.
//! - `visibility` decides which of these attributes are secret.

mod conclusion;
mod visibility;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::address::ResourceAddress;
use crate::assembly::description::AdoptedStack;
use crate::error::Result;
use crate::name::{PhysicalId, ResourceType};
use crate::provider::identifier_of_adopted;
use crate::run::adoption::survey::Readings;
use crate::run::plan::Deployment;
use crate::schema;
use crate::stack_plan::identity::described;
use crate::stack_plan::{Recorded, Step};
use crate::state::{ProvisionedBy, Record, ResourceState};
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
            // read can provide the unknown values, the survey skips the resource. `Engine::adopt` still reads it later,
            // when the values are known. But if it is deleted, the survey neither warns nor asks for its attributes.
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
            step.existing_id().ok()?,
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
}
