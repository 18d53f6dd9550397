//! This module sorts stacks, or the runs of several accounts, by their dependencies. Each is a node of a graph, and its
//! index in the caller's list is its number.

use std::collections::{BTreeMap, BTreeSet};

use petgraph::adj::UnweightedList;
use petgraph::algo::tred::dag_transitive_reduction_closure;
use petgraph::visit::{EdgeRef as _, IntoEdgeReferences as _};

use crate::graph::{self, Cycle, reachable};

/// The dependencies of each node. A dependency that is not a node of the graph itself counts as one without
/// dependencies.
pub(crate) type Dependencies = BTreeMap<usize, BTreeSet<usize>>;

/// The nodes in the order in which they are deployed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct DeployOrder {
    /// The nodes by level. Each node is one level above the highest of its dependencies. A level is sorted,
    /// so that the same assembly always has the same order.
    pub levels: Vec<Vec<usize>>,
    /// The dependencies without those that follow from others: if C depends on B and B on A, the dependency
    /// of C on A is left out.
    pub dependencies: Dependencies,
}

/// Adds dependencies, each as a node and the one on which it depends. Leaves out those that would close a cycle, so an
/// earlier addition takes priority over a later one.
pub(super) fn add_without_cycles(dependencies: &mut Dependencies, additions: Vec<(usize, usize)>) {
    for (node, dependency) in additions {
        let dependencies_of = |node: &usize| dependencies.get(node).into_iter().flatten().copied().collect();

        // If `node` can be reached from its new dependency, the two would depend on each other.
        if !reachable([dependency], dependencies_of).contains(&node) {
            dependencies.entry(node).or_default().insert(dependency);
        }
    }
}

/// Sorts the nodes in `kept` into levels. A dependency on a node that is not kept is replaced by the
/// dependencies of that node.
///
/// If nodes depend on each other in a cycle, the error contains them in order, with the first one again at
/// the end.
pub(super) fn sort_into_levels(
    dependencies: &Dependencies,
    kept: &BTreeSet<usize>,
) -> Result<DeployOrder, Vec<usize>> {
    let dependencies = dependencies_among(dependencies, kept);
    let sorted = topological_order(&dependencies)?;
    Ok(DeployOrder {
        levels: group_into_levels(&dependencies, &sorted),
        dependencies: without_implied(&dependencies, &sorted),
    })
}

/// Puts each node one level above the highest of its dependencies. `sorted` contains all nodes after their dependencies.
fn group_into_levels(dependencies: &Dependencies, sorted: &[usize]) -> Vec<Vec<usize>> {
    let mut level_by_node: BTreeMap<usize, usize> = BTreeMap::new();
    let mut levels: Vec<Vec<usize>> = Vec::new();
    for &node in sorted {
        let direct_dependencies = dependencies.get(&node).into_iter().flatten();
        let level_index = direct_dependencies
            .filter_map(|dependency| level_by_node.get(dependency))
            .max()
            .map_or(0, |level_index| level_index + 1);
        level_by_node.insert(node, level_index);
        match levels.get_mut(level_index) {
            Some(level) => level.push(node),
            None => levels.push(vec![node]),
        }
    }
    for level in &mut levels {
        level.sort_unstable();
    }
    levels
}

/// Returns the dependencies of the nodes `kept` on each other. A path through other nodes becomes a direct
/// dependency.
fn dependencies_among(dependencies: &Dependencies, kept: &BTreeSet<usize>) -> Dependencies {
    kept.iter().map(|&node| (node, kept_dependencies_of(node, dependencies, kept))).collect()
}

/// Returns the kept nodes on which `node` depends, directly or through nodes that are left out.
fn kept_dependencies_of(node: usize, dependencies: &Dependencies, kept: &BTreeSet<usize>) -> BTreeSet<usize> {
    let dependencies_of = |node: &usize| dependencies.get(node).into_iter().flatten().copied();
    let (mut kept_dependencies, mut left_out_to_visit): (BTreeSet<usize>, BTreeSet<usize>) =
        dependencies_of(&node).partition(|dependency| kept.contains(dependency));

    let mut left_out_seen = left_out_to_visit.clone();
    while let Some(left_out) = left_out_to_visit.pop_first() {
        for dependency in dependencies_of(&left_out) {
            // A path that returns to `node` through nodes that are left out does not count as a cycle.
            if dependency == node {
                continue;
            }
            if kept.contains(&dependency) {
                kept_dependencies.insert(dependency);
            } else if left_out_seen.insert(dependency) {
                left_out_to_visit.insert(dependency);
            }
        }
    }
    kept_dependencies
}

/// Sorts the nodes so that each comes after its dependencies. The error is a cycle, as in
/// [`sort_into_levels`].
fn topological_order(dependencies: &Dependencies) -> Result<Vec<usize>, Vec<usize>> {
    // `graph` needs nodes that are numbered without gaps, so each node is replaced by its position among the keys.
    let nodes: Vec<usize> = dependencies.keys().copied().collect();
    let mut dependencies_by_position = Vec::new();
    for direct_dependencies in dependencies.values() {
        dependencies_by_position
            .push(direct_dependencies.iter().filter_map(|node| nodes.binary_search(node).ok()).collect());
    }

    let nodes_at = |positions: Vec<usize>| positions.into_iter().map(|position| nodes[position]).collect();
    match graph::topological_order(&dependencies_by_position) {
        Ok(order) => Ok(nodes_at(order)),
        Err(Cycle(cycle)) => Err(nodes_at(cycle)),
    }
}

/// Removes the dependencies that follow from others. `sorted` contains all nodes after their dependencies.
fn without_implied(dependencies: &Dependencies, sorted: &[usize]) -> Dependencies {
    // The reduction needs the nodes, and the edges of each node, in topological order. So the index of a node
    // is its position in `sorted`, and edges lead from a dependency to its consumers.
    let mut graph = UnweightedList::<usize>::new();
    let positions: BTreeMap<usize, usize> = sorted.iter().map(|&node| (node, graph.add_node())).collect();
    for node in sorted {
        for dependency in &dependencies[node] {
            graph.add_edge(positions[dependency], positions[node], ());
        }
    }
    let (reduction, _closure) = dag_transitive_reduction_closure(&graph);
    let mut reduced: Dependencies = sorted.iter().map(|&node| (node, BTreeSet::new())).collect();
    for edge in reduction.edge_references() {
        reduced.entry(sorted[edge.target()]).or_default().insert(sorted[edge.source()]);
    }
    reduced
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Pairs of a node and a node on which it depends.
    type Edges = [(usize, usize)];

    fn dependencies(edges: &Edges, count: usize) -> Dependencies {
        let mut dependencies: Dependencies = (0..count).map(|node| (node, BTreeSet::new())).collect();
        for &(node, dependency) in edges {
            dependencies.entry(node).or_default().insert(dependency);
        }
        dependencies
    }

    /// Writes an order as text. `0|1<0` has two levels, and node 1 depends on node 0.
    fn shown(order: &DeployOrder) -> String {
        let node = |node: &usize| {
            let dependencies: Vec<String> =
                order.dependencies[node].iter().map(ToString::to_string).collect();
            if dependencies.is_empty() {
                node.to_string()
            } else {
                format!("{node}<{}", dependencies.join(","))
            }
        };
        let level = |level: &Vec<usize>| level.iter().map(node).collect::<Vec<_>>().join(" ");
        order.levels.iter().map(level).collect::<Vec<_>>().join("|")
    }

    fn order_of_all(edges: &Edges, count: usize) -> Result<String, Vec<usize>> {
        sort_into_levels(&dependencies(edges, count), &(0..count).collect()).map(|order| shown(&order))
    }

    #[test]
    fn nodes_come_after_their_dependencies_and_else_by_number() {
        let table: &[(&Edges, usize, &str)] = &[
            (&[], 0, ""),
            (&[], 3, "0 1 2"),
            (&[(0, 2)], 3, "1 2|0<2"),
            (&[(1, 0), (2, 1)], 3, "0|1<0|2<1"),
            // A diamond, and a node that depends on one of its sides only.
            (&[(1, 0), (2, 0), (3, 1), (3, 2), (4, 2)], 5, "0|1<0 2<0|3<1,2 4<2"),
            // A dependency on a lower level stays if it does not follow from others.
            (&[(1, 0), (2, 1), (2, 3)], 4, "0 3|1<0|2<1,3"),
        ];
        for (edges, count, expected) in table {
            assert_eq!(order_of_all(edges, *count).unwrap(), *expected, "{edges:?}");
        }
    }

    #[test]
    fn dependencies_that_follow_from_others_are_left_out() {
        let table: &[(&Edges, usize, &str)] = &[
            (&[(1, 0), (2, 1), (2, 0)], 3, "0|1<0|2<1"),
            (&[(1, 0), (2, 1), (3, 2), (3, 1), (3, 0), (2, 0)], 4, "0|1<0|2<1|3<2"),
            (&[(1, 0), (2, 0), (3, 0), (3, 1), (3, 2)], 4, "0|1<0 2<0|3<1,2"),
            // A dependency on a node that does not exist is ignored.
            (&[(0, 2), (2, 1), (0, 1), (0, 9)], 3, "1|2<1|0<2"),
        ];
        for (edges, count, expected) in table {
            assert_eq!(order_of_all(edges, *count).unwrap(), *expected, "{edges:?}");
        }
    }

    #[test]
    fn a_dependency_through_a_node_that_is_left_out_stays() {
        let table: &[(&Edges, &[usize], &str)] = &[
            (&[(0, 1), (1, 2)], &[0, 2], "2|0<2"),
            (&[(0, 1), (1, 2), (2, 3)], &[0, 3], "3|0<3"),
            (&[(0, 1), (1, 2), (0, 3), (3, 2)], &[0, 2, 3], "2|3<2|0<3"),
            (&[(0, 1), (2, 1)], &[0, 2], "0 2"),
            // A cycle of nodes that are left out does not matter, nor does one that leads back through them
            // to the node itself.
            (&[(0, 1), (1, 2), (2, 1), (2, 3), (1, 0)], &[0, 3], "3|0<3"),
        ];
        for (edges, kept, expected) in table {
            let order = sort_into_levels(&dependencies(edges, 4), &kept.iter().copied().collect()).unwrap();
            assert_eq!(shown(&order), *expected, "{edges:?}");
        }
    }

    #[test]
    fn a_cycle_is_returned_with_its_nodes_in_order() {
        assert_eq!(order_of_all(&[(0, 1), (1, 2), (2, 1), (3, 0)], 4), Err(vec![1, 2, 1]));
        assert_eq!(order_of_all(&[(0, 0)], 1), Err(vec![0, 0]));
        let through = sort_into_levels(&dependencies(&[(0, 1), (1, 2), (2, 0)], 3), &[0, 2].into());
        assert_eq!(through, Err(vec![0, 2, 0]));
    }

    #[test]
    fn a_long_chain_does_not_overflow_the_stack() {
        let edges: Vec<_> = (0..2_000).map(|n| (n, n + 1)).collect();
        let order = sort_into_levels(&dependencies(&edges, 2_001), &(0..2_001).collect()).unwrap();
        assert_eq!((order.levels.len(), &order.levels[0]), (2_001, &vec![2_000]));
    }

    #[test]
    fn a_hundred_nodes_keep_few_dependencies() {
        // Each node depends on all before it. What remains is a chain.
        let dense: Vec<_> = (0..100).flat_map(|n| (0..n).map(move |dependency| (n, dependency))).collect();
        let order = sort_into_levels(&dependencies(&dense, 100), &(0..100).collect()).unwrap();
        assert!(order.dependencies.values().all(|dependencies| dependencies.len() <= 1));
        // Ten levels of ten nodes. Each node depends on all nodes of all lower levels.
        let layers: Vec<_> =
            (0..100).flat_map(|n| (0..n / 10 * 10).map(move |dependency| (n, dependency))).collect();
        let order = sort_into_levels(&dependencies(&layers, 100), &(0..100).collect()).unwrap();
        assert_eq!(order.levels.len(), 10);
        assert!(order.dependencies.values().all(|dependencies| dependencies.len() <= 10));
    }
}
