//! Finds the attributes of a custom resource that templates use. CloudFormation has to be asked for each of them by name, and a hidden
//! one has to be kept in the parts into which it is split.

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

/// Notes what an evaluation asks of one resource.
struct Listener<'l> {
    address: &'l ResourceAddress,
    names: RefCell<BTreeSet<String>>,
}

impl Resources for Listener<'_> {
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
    pub(crate) fn used_attributes(&self, step: &Step) -> Vec<UsedAttribute> {
        let is_called = matches!(
            step.operation,
            Operation::Check | Operation::Create | Operation::Update | Operation::Replace
        );
        if !is_called || !schema::is_custom(&step.type_name) {
            return Vec::new();
        }

        // The step of each user reports what is wrong with it.
        let address = &step.address;
        let listener = Listener { address, names: RefCell::default() };
        let sources = || ValueSources { resources: &listener, imports: &self.plan.imports };
        let mut in_names = Vec::new();
        for (user, _) in self.needs.iter().filter(|(_, needs)| needs.contains(address)) {
            if let (Ok(properties), Ok(step)) = (self.tree.properties(user, sources()), self.plan.step(user))
            {
                in_names.extend(unknowns(&names_in(&step.type_name, &properties.into_preview())));
            }
        }
        let _outputs = self.tree.outputs(&address.parts().0, sources());

        let mut state =
            self.engine.resource(address).unwrap_or_else(|| ResourceState::new(&step.type_name, ""));
        state.set_properties(step.desired.clone());
        let describe = |name: String| {
            let found = AttributeUses::find(self.tree, address, &name);
            let mut used = UsedAttribute {
                delimiters: found.delimiters,
                ..state.used_attribute(address.logical_id(), &name)
            };

            // AWS shows a name to everybody. A part of the attribute says nothing about its other parts.
            let is_in_name =
                in_names.contains(&Reason::Pending { address: address.clone(), attribute: Some(name) });
            if found.names_secret || is_in_name && used.delimiters.is_empty() {
                used.visibility = Visibility::Plain;
            }
            used
        };
        listener.names.take().into_iter().map(describe).collect()
    }
}

/// Returns the attributes that a rollback has to get again. It has no template.
pub(crate) fn on_record(address: &ResourceAddress, state: &ResourceState) -> Vec<UsedAttribute> {
    if !schema::is_custom(state.type_name()) {
        return Vec::new();
    }

    let mut used: Vec<_> =
        state.attributes().keys().map(|name| state.used_attribute(address.logical_id(), name)).collect();
    // A handler that cdkd calls returns all of them anyway.
    used.retain(|attribute| state.stack().is_some() || !attribute.delimiters.is_empty());
    used
}
