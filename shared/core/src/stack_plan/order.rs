//! Sorts resources by their dependencies, and gives each a weight.
//!
//! The weight is the duration of the longest chain of resources that waits for it. The deploy starts the heaviest step first, so
//! that the critical path, such as a database and its users, is not delayed by quick resources.

use std::borrow::Borrow;
use std::collections::HashMap;
use std::hash::Hash;

use indexmap::IndexMap;

use crate::address::ResourceAddress;
use crate::error::{Code, Error, Result};
use crate::graph::{Cycle, topological_order};
use crate::name::ResourceType;
use crate::resource_types::facts;

/// Sorts ids so that each comes after the ids that it needs. Apart from that, they keep their order. Needs
/// that are not among the ids are ignored.
///
/// # Errors
/// Returns `CircularDependency` with the cycle.
pub(crate) fn dependencies_first<Id: Clone + Eq + Hash + Borrow<str>>(
    needs: &IndexMap<Id, Vec<Id>>,
) -> Result<Vec<Id>> {
    let mut by_position = Vec::with_capacity(needs.len());
    for direct in needs.values() {
        by_position.push(direct.iter().filter_map(|need| needs.get_index_of::<Id>(need)).collect());
    }

    let ids: Vec<&Id> = needs.keys().collect();
    match topological_order(&by_position) {
        Ok(order) => Ok(order.into_iter().map(|position| ids[position].clone()).collect()),
        Err(Cycle(cycle)) => {
            let names: Vec<&str> =
                cycle.into_iter().map(|position| Borrow::<str>::borrow(ids[position])).collect();
            let message = format!("these resources depend on each other in a cycle: {}", names.join(" → "));
            Err(Error::new(Code::CircularDependency, message)
                .hint("remove one of the references to break the cycle"))
        }
    }
}

/// Returns the duration of the longest chain that waits for each id, itself included. `order` has dependencies
/// first, and `seconds` returns how long a single id takes.
///
/// For example, a function that takes 5 seconds needs a role that takes 2. The function weighs 5, and the role 7.
pub fn weights(
    needs: &IndexMap<ResourceAddress, Vec<ResourceAddress>>,
    order: &[ResourceAddress],
    seconds: impl Fn(&ResourceAddress) -> u64,
) -> HashMap<ResourceAddress, u64> {
    let mut weights: HashMap<ResourceAddress, u64> =
        order.iter().map(|id| (id.clone(), seconds(id))).collect();
    // In reverse, an id comes after all that need it. So its weight is final when it is passed on to its own needs.
    for id in order.iter().rev() {
        let own_weight = weights.get(id).copied().unwrap_or(1);
        for need in needs.get(id).into_iter().flatten() {
            if let Some(weight) = weights.get_mut(need) {
                *weight = (*weight).max(own_weight + seconds(need));
            }
        }
    }
    weights
}

/// Returns about how many seconds AWS needs to create a resource of this type. This only decides what is started first.
pub fn typical_seconds(type_name: &ResourceType) -> u64 {
    facts(type_name).timing.typical_seconds
}

#[cfg(test)]
mod tests {
    use super::*;

    fn needs(table: &[(&str, &[&str])]) -> IndexMap<ResourceAddress, Vec<ResourceAddress>> {
        table
            .iter()
            .map(|(id, list)| ((*id).into(), list.iter().map(|need| (*need).into()).collect()))
            .collect()
    }

    #[test]
    fn dependencies_come_first_and_ties_keep_their_order() {
        let needs =
            needs(&[("D", &["B", "C"]), ("C", &["A"]), ("B", &["A", "Gone"]), ("A", &[]), ("E", &[])]);
        let order = dependencies_first(&needs).unwrap();
        assert_eq!(order, ["A", "C", "B", "D", "E"]);
        let weigh = |seconds: fn(&ResourceAddress) -> u64| {
            let weights = weights(&needs, &order, seconds);
            order.iter().map(|id| weights[id.as_str()]).collect::<Vec<_>>()
        };
        assert_eq!(weigh(|_| 1), [3, 2, 2, 1, 1]);
        assert_eq!(weigh(|id| if id == "C" { 96 } else { 2 }), [100, 98, 4, 2, 2], "C is slow");
    }

    #[test]
    fn a_cycle_is_named() {
        let error = dependencies_first(&needs(&[("X", &["A"]), ("A", &["B"]), ("B", &["A"])])).unwrap_err();
        assert_eq!(error.code(), Code::CircularDependency);
        assert!(error.message().ends_with("A → B → A"), "{error}");
    }
}
