//! Sorts and searches graphs of dependencies, whether their nodes are stacks or resources.

use std::collections::BTreeSet;
use std::hash::Hash;

use indexmap::IndexSet;

/// Nodes that depend on each other, in that order. The first one comes again at the end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Cycle(pub Vec<usize>);

/// Sorts the nodes `0..dependencies.len()` so that each comes after its dependencies. Apart from that, they keep their order, which the
/// sorts of `petgraph` do not promise.
pub(crate) fn topological_order(dependencies: &[Vec<usize>]) -> Result<Vec<usize>, Cycle> {
    // This is Kahn's algorithm. A node is ready once all its dependencies are sorted, and the lowest ready node comes next.
    // `unsorted_counts` says for each node how many of its dependencies are not sorted yet.
    let mut unsorted_counts: Vec<usize> = dependencies.iter().map(Vec::len).collect();
    let mut dependents: Vec<Vec<usize>> = vec![Vec::new(); dependencies.len()];
    let mut ready = BTreeSet::new();
    for (node, direct) in dependencies.iter().enumerate() {
        for &dependency in direct {
            dependents[dependency].push(node);
        }
        if direct.is_empty() {
            ready.insert(node);
        }
    }

    let mut order = Vec::with_capacity(dependencies.len());
    while let Some(node) = ready.pop_first() {
        order.push(node);
        for &dependent in &dependents[node] {
            unsorted_counts[dependent] -= 1;
            if unsorted_counts[dependent] == 0 {
                ready.insert(dependent);
            }
        }
    }

    if order.len() == dependencies.len() {
        Ok(order)
    } else {
        Err(find_cycle(dependencies, &unsorted_counts))
    }
}

/// Returns a cycle after a sort has failed. Each node that could not be sorted depends on another such node, so
/// following those dependencies leads into a cycle.
fn find_cycle(dependencies: &[Vec<usize>], unsorted_counts: &[usize]) -> Cycle {
    let is_unsorted = |node: &usize| unsorted_counts[*node] > 0;

    let mut path = IndexSet::new();
    let mut next = (0..dependencies.len()).find(is_unsorted);
    while let Some(node) = next {
        if let Some(start) = path.get_index_of(&node) {
            return Cycle(path.into_iter().skip(start).chain([node]).collect());
        }
        path.insert(node);
        next = dependencies[node].iter().copied().find(is_unsorted);
    }
    Cycle(path.into_iter().collect())
}

/// Returns the items in `start`, and all to which `next` leads from them, directly or through others, in depth-first order.
pub(crate) fn reachable<T: Clone + Eq + Hash>(
    start: impl IntoIterator<Item = T>,
    next: impl Fn(&T) -> Vec<T>,
) -> IndexSet<T> {
    let mut found = IndexSet::new();
    let mut waiting = Vec::from_iter(start);
    waiting.reverse();
    while let Some(item) = waiting.pop() {
        if !found.contains(&item) {
            waiting.extend(next(&item).into_iter().rev());
            found.insert(item);
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_keep_their_order_where_their_dependencies_allow_it() {
        assert_eq!(topological_order(&[vec![2, 2], vec![], vec![], vec![]]), Ok(vec![1, 2, 0, 3]));
    }

    #[test]
    fn a_cycle_lacks_the_nodes_that_only_lead_into_it() {
        assert_eq!(topological_order(&[vec![3, 1], vec![2], vec![1], vec![]]), Err(Cycle(vec![1, 2, 1])));
        assert_eq!(topological_order(&[vec![0]]), Err(Cycle(vec![0, 0])));
    }
}
