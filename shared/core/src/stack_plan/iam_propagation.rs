//! Finds the resources that may use something which the same run has only just created or changed.
//!
//! AWS is eventually consistent: it takes some seconds until all services know a new role or policy. So an error may
//! only mean that something new is not visible yet. The deploy (`lifecycle/apply/mod.rs`) uses two sets to tell where:
//! `with_new_permissions` for roles and policies (requirements P18 and P25), and `with_new_dependencies` for new
//! resources of any type (requirement P29).

use std::collections::BTreeSet;

use indexmap::IndexMap;

use super::{Operation, Step};
use crate::address::ResourceAddress;
use crate::name::ResourceType;
use crate::resource_types::is_of_iam;

/// Whether resources of this type may give permissions, as an IAM role or an `AWS::S3::BucketPolicy` does.
pub(crate) fn gives_permissions(type_name: &ResourceType) -> bool {
    is_of_iam(type_name) || type_name.ends_with("Policy")
}

/// Returns the roles and policies that the plan may create or change, and all resources that depend on them.
///
/// `needs` has the dependencies of each resource. `reads_from_run` says whether the stack reads from other stacks of the run.
/// Any of its resources may then use a new role of theirs.
pub(crate) fn with_new_permissions(
    applies: &[Step],
    needs: &IndexMap<ResourceAddress, Vec<ResourceAddress>>,
    reads_from_run: bool,
) -> BTreeSet<ResourceAddress> {
    dependents(applies, needs, reads_from_run, changes_permissions)
}

/// Whether a step may create or change a role or policy. A `Note` cannot, because it changes only the state record.
pub(crate) fn changes_permissions(step: &Step) -> bool {
    step.operation != Operation::Note && gives_permissions(&step.type_name)
}

/// Returns the resources that the plan creates or replaces, and all resources that depend on them. The arguments are
/// those of [`with_new_permissions`].
pub(crate) fn with_new_dependencies(
    applies: &[Step],
    needs: &IndexMap<ResourceAddress, Vec<ResourceAddress>>,
    reads_from_run: bool,
) -> BTreeSet<ResourceAddress> {
    dependents(applies, needs, reads_from_run, |step| {
        matches!(step.operation, Operation::Create | Operation::Replace)
    })
}

/// Returns the addresses of the steps that `is_selected` accepts, and of all resources that depend on them, also
/// indirectly. A nested stack counts as a whole: a selected step in it affects all its resources, and all that depend
/// on the stack. With `reads_from_run`, every resource is returned.
fn dependents(
    applies: &[Step],
    needs: &IndexMap<ResourceAddress, Vec<ResourceAddress>>,
    reads_from_run: bool,
    is_selected: impl Fn(&Step) -> bool,
) -> BTreeSet<ResourceAddress> {
    if reads_from_run {
        return needs.keys().cloned().collect();
    }

    let selected = applies.iter().filter(|step| is_selected(step));
    let mut affected: BTreeSet<ResourceAddress> =
        selected.flat_map(|step| with_parents(&step.address)).collect();

    // Each round adds the resources that depend on an affected resource, or that are inside an affected nested stack.
    loop {
        let mut newly_affected = Vec::new();
        for (address, dependencies) in needs {
            if affected.contains(address) {
                continue;
            }

            if dependencies.iter().any(|dependency| affected.contains(dependency))
                || with_parents(address).any(|parent| affected.contains(&parent))
            {
                newly_affected.push(address.clone());
            }
        }

        if newly_affected.is_empty() {
            return affected;
        }
        affected.extend(newly_affected);
    }
}

/// Returns the addresses of the nested stacks that contain a resource, and then its own address.
fn with_parents(address: &ResourceAddress) -> impl Iterator<Item = ResourceAddress> {
    address.ancestors().chain([address.clone()])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::provider::ProviderKind;

    fn step(id: &str, type_name: &str, operation: Operation) -> Step {
        Step::new("S".into(), id.into(), type_name.into(), operation, ProviderKind::CloudControl)
    }

    #[test]
    fn p18_a_resource_uses_the_permissions_of_all_on_which_it_depends() {
        let needs = |text: &str| -> IndexMap<ResourceAddress, Vec<ResourceAddress>> {
            let states = text.split("; ").map(|state| state.split_once(':').unwrap());
            states
                .map(|(id, needs)| (id.into(), needs.split_whitespace().map(Into::into).collect()))
                .collect()
        };
        let template = "Role:; Policy: Role; Function: Role Policy; Mapping: Function Queue; Queue:; \
                        Child: Queue; Child~Role:; Child~Function: Child~Role; After: Child";
        let create = Operation::Create;
        let note = Operation::Note;
        let table = [
            (step("Policy", "AWS::IAM::Policy", create), "Function Mapping Policy"),
            (step("Queue", "AWS::SQS::Queue", create), ""),
            (step("Role", "AWS::IAM::Role", note), ""),
            (step("Child~Role", "AWS::IAM::Role", create), "After Child Child~Function Child~Role"),
        ];
        for (step, expected) in table {
            let found = with_new_permissions(std::slice::from_ref(&step), &needs(template), false);
            assert_eq!(found.into_iter().collect::<Vec<_>>().join(" "), expected, "{}", step.id);
        }
        assert_eq!(with_new_permissions(&[], &needs("Queue:"), true).len(), 1);
    }
}
