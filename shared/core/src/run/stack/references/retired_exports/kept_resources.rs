//! Takes the resources that retired exports need out of a list of deletes. Start at [`keep_deployed`].

use std::collections::{BTreeMap, BTreeSet};

use crate::address::ResourceAddress;
use crate::graph::reachable;
use crate::stack_plan::{Operation, Plan, Step};

/// Keeps the `needed` resources deployed: removes their steps from `deletes`, and returns the ids of all removed steps.
///
/// Steps that are connected to them by dependencies, in either direction, are removed too: a subnet needs its VPC, and
/// is of no use without its route table.
pub fn keep_deployed(deletes: &mut Vec<Step>, needed: &BTreeSet<ResourceAddress>) -> Vec<ResourceAddress> {
    if needed.is_empty() {
        return Vec::new();
    }

    // A `Note` changes only the record, so it stays in the plan.
    let steps: Vec<&Step> = deletes.iter().filter(|step| step.operation != Operation::Note).collect();
    let neighbours = neighbours_by_id(&steps);

    // `needed` has addresses, but the graph has the ids of steps. The two differ for a pending delete (`Queue#1`).
    let needed_steps = steps.iter().filter(|step| needed.contains(&step.address)).map(|step| &step.id);
    let kept = reachable(needed_steps, |id| neighbours.get(id).cloned().unwrap_or_default());
    let kept: Vec<ResourceAddress> = kept.into_iter().cloned().collect();
    deletes.retain(|step| !kept.contains(&step.id));

    // The remaining steps must not wait for steps that will never run.
    for step in deletes {
        step.needs.retain(|need| !kept.contains(need));
    }
    kept
}

/// Returns the dependencies among `steps` as an undirected graph.
fn neighbours_by_id<'s>(steps: &[&'s Step]) -> BTreeMap<&'s ResourceAddress, Vec<&'s ResourceAddress>> {
    let mut neighbours: BTreeMap<&ResourceAddress, Vec<&ResourceAddress>> =
        steps.iter().map(|&step| (&step.id, Vec::new())).collect();
    for &step in steps {
        for need in &step.needs {
            // A dependency that is not among the steps connects nothing.
            let Some(neighbours_of_need) = neighbours.get_mut(&need) else { continue };
            neighbours_of_need.push(&step.id);
            neighbours.entry(&step.id).or_default().push(need);
        }
    }
    neighbours
}

/// Removes the resources that the plan has kept for retired exports from `deletes`, a list that was computed again
/// after the updates.
///
/// For example, the plan has kept a route table because it was connected to the subnet of a retired export. The updates
/// may have removed that dependency from the record, so the subnet no longer leads to the route table. Therefore every
/// resource for which the plan has no step is kept too.
pub(crate) fn keep_as_planned(deletes: &mut Vec<Step>, plan: &Plan) {
    if plan.retired.is_empty() {
        return;
    }
    let planned: BTreeSet<&ResourceAddress> = plan.steps().map(|step| &step.address).collect();
    let unplanned = deletes.iter().map(|step| &step.address).filter(|id| !planned.contains(id));
    let needed = plan.retired.values().flatten().chain(unplanned).cloned().collect();
    keep_deployed(deletes, &needed);
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::references::testing::{key, record};
    use crate::stack_plan;

    #[test]
    fn e46_what_is_deleted_before_or_after_a_named_resource_stays_with_it() {
        let resource_state = |needs: &[&str]| json!({ "physicalId": "p", "resourceType": "AWS::SQS::Queue", "dependencies": needs });
        let states = json!({
            "Vpc": resource_state(&[]), "Subnet": resource_state(&["Vpc"]), "Table": resource_state(&[]), "Association": resource_state(&["Subnet", "Table"]),
            "Stays": resource_state(&[]), "Policy": resource_state(&["Stays"]), "Apart": resource_state(&[]),
        });
        let record = record("Net", json!({ "resources": states }));
        let mut deletes = stack_plan::deletes(&key("Net"), &record, |id| id == "Stays").unwrap();
        let mut kept = keep_deployed(&mut deletes, &["Subnet".into(), "Stays".into()].into());
        kept.sort();
        assert_eq!(kept, ["Association", "Subnet", "Table", "Vpc"]);
        assert_eq!(deletes.iter().map(|step| &*step.id).collect::<BTreeSet<_>>(), ["Apart", "Policy"].into());
    }
}
