//! Finds the attributes of a custom resource that the templates read with `Fn::GetAtt`, by evaluating the resource's
//! users.
//!
//! `apply` puts this list into the target of every step, not only in an adoption. The call for the resource needs it
//! for two reasons. If the resource has stayed in a CloudFormation stack, cdkd has to ask for each attribute by name.
//! And if a template applies `Fn::Split` to a secret attribute, cdkd has to store the pieces separately.

use std::cell::RefCell;
use std::collections::BTreeSet;

use crate::address::ResourceAddress;
use crate::error::Result;
use crate::lifecycle::apply::Deploy;
use crate::preview::unknowns;
use crate::schema::{self, names_in};
use crate::secrets::used_attribute::{UsedAttribute, Visibility};
use crate::stack_plan::{Operation, Step};
use crate::state::ResourceState;
use crate::template::analysis::attribute_uses::AttributeUses;
use crate::template::{Resources, ValueSources};
use crate::value::{Node, Reason};

/// Stands in for all resources during an evaluation, and collects the names of the attributes that are read from
/// `address`.
struct AttributeCollector<'l> {
    address: &'l ResourceAddress,
    names: RefCell<BTreeSet<String>>,
}

impl Resources for AttributeCollector<'_> {
    fn reference(&self, address: &ResourceAddress) -> Node {
        Node::Unknown(Reason::Pending { address: address.clone(), attribute: None })
    }

    fn attribute(&self, address: &ResourceAddress, name: &str) -> Result<Node> {
        if address == self.address {
            self.names.borrow_mut().insert(name.to_owned());
        }
        Ok(Node::Unknown(Reason::Pending { address: address.clone(), attribute: Some(name.to_owned()) }))
    }
}

impl Deploy<'_> {
    /// Returns the attributes that other resources and outputs read, if the step may call the handler of a custom
    /// resource.
    pub(crate) fn used_attributes(&self, step: &Step) -> Vec<UsedAttribute> {
        let may_call_handler = matches!(
            step.operation,
            Operation::Check | Operation::Create | Operation::Update | Operation::Replace
        );
        if !may_call_handler || !schema::is_custom(&step.type_name) {
            return Vec::new();
        }

        let address = &step.address;
        let collector = AttributeCollector { address, names: RefCell::default() };
        let used_in_names = self.evaluate_users(&collector);

        // The earlier attributes and the new properties decide which attributes are secrets. A new resource has no
        // physical id yet.
        let mut state =
            self.engine.resource(address).unwrap_or_else(|| ResourceState::new(&step.type_name, ""));
        state.set_properties(step.desired.clone());

        let names = collector.names.take();
        names.into_iter().map(|name| self.describe_use(address, &state, name, &used_in_names)).collect()
    }

    /// Evaluates the outputs and the resources that depend on the collector's resource, so that the collector sees the
    /// attributes that they read. Returns the unknown values that become part of a resource's name. The collector
    /// leaves each value of a resource unknown, so each `Reason` tells which attribute or `Ref` is in a name.
    ///
    /// Errors are ignored here, because the step of each user reports them.
    fn evaluate_users(&self, collector: &AttributeCollector<'_>) -> Vec<Reason> {
        let address = collector.address;
        let sources = || ValueSources { resources: collector, imports: &self.plan.imports };

        let mut used_in_names = Vec::new();
        for (dependent, _) in self.needs.iter().filter(|(_, needs)| needs.contains(address)) {
            let Ok(properties) = self.tree.properties(dependent, sources()) else { continue };
            let Ok(step) = self.plan.step(dependent) else { continue };
            used_in_names.extend(unknowns(&names_in(&step.type_name, &properties.into_preview())));
        }

        let (stack_path, _) = address.parts();
        // The values are dropped. The evaluation only lets the collector see which attributes the outputs read.
        let _outputs = self.tree.outputs(&stack_path, sources());
        used_in_names
    }

    /// Finds out where `Fn::Split` cuts the attribute `name`, and whether the attribute may be a secret.
    fn describe_use(
        &self,
        address: &ResourceAddress,
        state: &ResourceState,
        name: String,
        used_in_names: &[Reason],
    ) -> UsedAttribute {
        let analysis = AttributeUses::find(self.tree, address, &name);
        let mut used = UsedAttribute {
            delimiters: analysis.delimiters,
            ..state.used_attribute(address.logical_id(), &name)
        };

        let unknown_value = Reason::Pending { address: address.clone(), attribute: Some(name) };
        // If only a piece of a split attribute is in a name, the other pieces may still be secret.
        let is_wholly_in_name = used_in_names.contains(&unknown_value) && used.delimiters.is_empty();

        // AWS shows names to everybody, so an attribute in a name is no secret. That includes the name of a secret in a
        // dynamic reference (`is_in_dynamic_reference`).
        if analysis.is_in_dynamic_reference || is_wholly_in_name {
            used.visibility = Visibility::Plain;
        } else if analysis.is_used_as_secret
            || analysis.outputs.iter().any(|name| self.plan.secret_outputs.contains(name))
        {
            used.visibility = Visibility::Secret;
        }
        used
    }
}

/// Returns the used attributes for a rollback, which has no template and so takes them from the recorded state.
pub(crate) fn for_rollback(address: &ResourceAddress, state: &ResourceState) -> Vec<UsedAttribute> {
    if !schema::is_custom(state.type_name()) {
        return Vec::new();
    }

    let mut used: Vec<_> =
        state.attributes().keys().map(|name| state.used_attribute(address.logical_id(), name)).collect();
    // Only a resource in a CloudFormation stack needs all names. A handler that cdkd calls returns all attributes anyway, so only
    // the split ones matter.
    used.retain(|attribute| state.stack().is_some() || !attribute.delimiters.is_empty());
    used
}
