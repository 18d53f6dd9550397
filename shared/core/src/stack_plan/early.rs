//! Decides which steps may start while AWS still works on a resource that they depend on (requirement P30). This makes deploys
//! faster.
//!
//! For example, a load balancer takes two and a half minutes, but its listeners need only its ARN, which is known after a second.
//! So a step waits for each dependency either until it is *done*, or only until it is *usable*.
//!
//! This concerns the steps within one stack. The *early creates* of new stacks are another matter (`run::early`).

use std::collections::{BTreeSet, HashMap, HashSet};

use super::{Operation, Step};
use crate::address::ResourceAddress;
use crate::name::{LogicalId, ResourceType};
use crate::resource_types::{facts, polls_queue};
use crate::schedule::Needs;

/// Whether others can use a resource of this type before AWS has finished it.
pub(crate) fn is_usable_early(type_name: &ResourceType) -> bool {
    facts(type_name).timing.usable_early_by.is_some()
}

/// Whether a resource of the type `dependent` can use one of the type `needed` on which AWS still works.
pub fn can_use_early(dependent: &ResourceType, needed: &ResourceType) -> bool {
    // For example, the facts of a table list functions as early users. A type that only stores names, such as an IAM
    // policy, can use every such resource early without being listed.
    let Some(early_user_types) = facts(needed).timing.usable_early_by else { return false };
    early_user_types.contains(&dependent.as_str()) || facts(dependent).timing.only_stores_names
}

/// Returns what each step of a plan waits for, in the order of the steps. `applies` has dependencies first. `depends_on` returns
/// the ids in the `DependsOn` of a resource, which always have to be done.
///
/// A step also waits for indirect dependencies. For example, a function may be created as soon as the name of a new table is
/// known. A custom resource that calls this function may write to the table, so it waits until the table is done.
pub(crate) fn early_needs(
    applies: &[Step],
    depends_on: impl Fn(&ResourceAddress) -> Vec<ResourceAddress>,
) -> Vec<Needs> {
    let steps_by_id: HashMap<&ResourceAddress, &Step> = applies.iter().map(|step| (&step.id, step)).collect();
    // For each step, the resources that AWS may still work on when the step is done.
    let mut unfinished_after_step: HashMap<&ResourceAddress, BTreeSet<&ResourceAddress>> = HashMap::new();
    let mut needs_of_steps = Vec::new();
    for step in applies {
        let in_depends_on: HashSet<ResourceAddress> = depends_on(&step.id).into_iter().collect();
        let needs_all_done = serves_live_requests(step);
        // These dependencies come from references alone. One in `DependsOn` is never a reason to start early.
        let referred_to = step.needs.iter().filter(|need| !in_depends_on.contains(*need));
        let skips_indirect_needs =
            reads_new_queue(step, referred_to.filter_map(|need| steps_by_id.get(need).copied()));
        let may_use_early = |address: &ResourceAddress| {
            if needs_all_done || in_depends_on.contains(address) {
                return false;
            }
            steps_by_id.get(address).is_some_and(|needed| can_use_early(&step.type_name, &needed.type_name))
        };

        // The step waits until the resources in `done` are finished, and until those in `usable` can be used.
        // `not_awaited` has the direct and indirect dependencies that may still be unfinished after the step, and is
        // passed on to the steps that depend on it.
        let mut done = BTreeSet::new();
        let mut usable = BTreeSet::new();
        let mut not_awaited = BTreeSet::new();
        for need in &step.needs {
            if may_use_early(need) {
                usable.insert(need);
                not_awaited.insert(need);
            } else {
                done.insert(need);
            }

            // The dependency may itself have started early, as a function does before its table is done. This step then
            // has to decide whether it waits for the table.
            for indirect_need in unfinished_after_step.get(need).into_iter().flatten() {
                if may_use_early(indirect_need) || skips_indirect_needs {
                    not_awaited.insert(*indirect_need);
                } else {
                    done.insert(*indirect_need);
                }
            }
        }

        // If one path to a resource requires it to be done, the step waits for that.
        not_awaited.retain(|address| !done.contains(address));
        usable.retain(|address| !done.contains(address));

        unfinished_after_step.insert(&step.id, not_awaited);
        needs_of_steps.push(Needs {
            done: done.into_iter().cloned().collect(),
            usable: usable.into_iter().cloned().collect(),
        });
    }
    needs_of_steps
}

/// Whether the resource of a step passes live requests on to its targets as soon as the step ends. The targets then have to be
/// done first, or the requests would fail.
fn serves_live_requests(step: &Step) -> bool {
    let facts = facts(&step.type_name);
    // A type with a `served_stage` is the deployment of an API. With a `StageName`, it also serves that stage.
    let deploys_to_stage = facts.update.served_stage.is_some() && step.desired.get("StageName").is_some();
    // An existing API route, for example, may be in use when the update points it at a new target.
    let may_have_callers = step.operation != Operation::Create && facts.timing.passes_on_requests;
    deploys_to_stage || may_have_callers
}

/// Whether a step creates an event source mapping for a queue that the same plan creates. `referred_to` are the steps
/// of its dependencies, without those in its `DependsOn`.
///
/// Such a mapping need not wait for its indirect dependencies, such as the table of its function. A new queue is empty.
/// And if a message arrives too early and the function fails, the queue keeps the message.
fn reads_new_queue<'s>(step: &Step, mut referred_to: impl Iterator<Item = &'s Step>) -> bool {
    step.operation == Operation::Create
        && referred_to.any(|needed| {
            needed.operation == Operation::Create
                && polls_queue(&step.type_name, &step.desired, &needed.type_name)
        })
}

/// Returns the resources that the run need not wait for, so that AWS may still work on them when the run ends. An
/// example is a new CloudFront distribution, unless a step needs it to be done. `needs` says what each step waits for.
///
/// The `exported` resources have to be finished. An importing cdkd stack waits for a resource by itself, but a
/// CloudFormation stack that imports from a proxy stack cannot. So the caller passes these resources only if the stack
/// has a proxy stack.
pub(crate) fn unawaited_resources(
    applies: &[Step],
    needs: &[Needs],
    exported: &BTreeSet<&LogicalId>,
) -> BTreeSet<ResourceAddress> {
    let awaited: HashSet<&ResourceAddress> = needs.iter().flat_map(|needs| &needs.done).collect();
    let unawaited_steps = applies.iter().filter(|step| {
        facts(&step.type_name).timing.stabilizes_later
            && !awaited.contains(&step.id)
            && !exported.iter().any(|logical_id| step.address == logical_id.as_str())
    });
    unawaited_steps.map(|step| step.address.clone()).collect()
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::provider::ProviderKind;
    use serde_json::json;

    fn step(id: &str, type_name: &str, needs: &[&str]) -> Step {
        Step {
            needs: needs.iter().map(|need| (*need).into()).collect(),
            ..Step::new(
                "Web".to_owned(),
                id.into(),
                type_name.into(),
                Operation::Create,
                ProviderKind::CloudControl,
            )
        }
    }

    #[test]
    fn p30_who_starts_early_and_who_waits() {
        let applies = [
            step("Table", "AWS::DynamoDB::Table", &[]),
            step("Balancer", "AWS::ElasticLoadBalancingV2::LoadBalancer", &[]),
            step("Policy", "AWS::IAM::Policy", &["Table"]),
            step("Handler", "AWS::Lambda::Function", &["Table", "Policy"]),
            step("Seed", "Custom::Seed", &["Handler"]),
            step("Alias", "AWS::Lambda::Alias", &["Handler"]),
            step("Scaling", "AWS::ApplicationAutoScaling::ScalableTarget", &["Table"]),
            step("Listener", "AWS::ElasticLoadBalancingV2::Listener", &["Balancer"]),
            step("Service", "AWS::ECS::Service", &["Listener"]),
            step("Late", "AWS::ElasticLoadBalancingV2::ListenerRule", &["Listener", "Balancer"]),
            step("Site", "AWS::CloudFormation::Stack", &["Listener"]),
        ];
        let needs = early_needs(&applies, |id| match id.as_str() {
            "Service" => vec!["Listener".into()],
            "Late" => vec!["Balancer".into()],
            _ => Vec::new(),
        });
        let table: [(&str, &[&str], &[&str]); 11] = [
            ("Table", &[], &[]),
            ("Balancer", &[], &[]),
            ("Policy", &[], &["Table"]),
            ("Handler", &["Policy"], &["Table"]),
            // Its handler runs at once, so everything behind the function has to work.
            ("Seed", &["Handler", "Table"], &[]),
            ("Alias", &["Handler", "Table"], &[]),
            ("Scaling", &["Table"], &[]),
            ("Listener", &[], &["Balancer"]),
            // `DependsOn` waits for the listener, and not for what is behind it, as in CloudFormation.
            ("Service", &["Listener"], &[]),
            ("Late", &["Balancer", "Listener"], &[]),
            ("Site", &["Balancer", "Listener"], &[]),
        ];
        assert_eq!(needs.len(), table.len());
        for (found, (id, done, usable)) in needs.iter().zip(table) {
            assert_eq!(
                (found.done.as_slice(), found.usable.as_slice()),
                (
                    done.iter().map(|id| (*id).into()).collect::<Vec<_>>().as_slice(),
                    usable.iter().map(|id| (*id).into()).collect::<Vec<_>>().as_slice(),
                ),
                "{id}"
            );
        }
    }

    #[test]
    fn what_has_callers_is_not_pointed_at_a_pending_function() {
        // Columns: the operations of the integration and of the route, and whether each of them waits for the function.
        let table = [
            (Operation::Create, Operation::Create, [false, false]),
            (Operation::Create, Operation::Update, [false, true]),
            (Operation::Update, Operation::Check, [true, false]),
            (Operation::Check, Operation::Check, [true, false]),
        ];
        for (of_integration, of_route, expected) in table {
            let integration = step("Integration", "AWS::ApiGatewayV2::Integration", &["Handler"]);
            let route = step("Route", "AWS::ApiGatewayV2::Route", &["Integration"]);
            let applies = [
                step("Handler", "AWS::Lambda::Function", &[]),
                Step { operation: of_integration, ..integration },
                Step { operation: of_route, ..route },
            ];

            let needs = early_needs(&applies, |_| Vec::new());
            let waits = [&needs[1], &needs[2]].map(|needs| needs.done.contains(&applies[0].id));
            assert_eq!(waits, expected, "{of_integration:?}, {of_route:?}");
        }
    }

    #[test]
    fn a_stage_waits_for_a_pending_function_and_a_deployment_without_one_does_not() {
        for (desired, waits) in [(json!({}), false), (json!({ "StageName": "prod" }), true)] {
            let applies = [
                step("Handler", "AWS::Lambda::Function", &[]),
                step("Method", "AWS::ApiGateway::Method", &["Handler"]),
                Step { desired, ..step("Deployment", "AWS::ApiGateway::Deployment", &["Method"]) },
                step("Stage", "AWS::ApiGateway::Stage", &["Deployment"]),
            ];

            let needs =
                early_needs(&applies, |id| Vec::from_iter((*id == applies[2].id).then(|| "Method".into())));
            let waiting = [&needs[2], &needs[3]].map(|needs| needs.done.contains(&applies[0].id));
            assert_eq!(waiting, [waits, !waits]);
        }
    }

    #[test]
    fn only_the_mapping_of_a_new_queue_starts_before_the_table_of_its_function_is_finished() {
        // Columns: the operation of the queue, the properties of the mapping, what it names in `DependsOn`, and whether it waits.
        let table = [
            (Operation::Create, json!({}), "", false),
            (Operation::Update, json!({}), "", true),
            (Operation::Create, json!({ "DestinationConfig": {} }), "", true),
            (Operation::Create, json!({}), "Queue", true),
        ];
        for (operation, desired, named, waits) in table {
            let applies = [
                step("Table", "AWS::DynamoDB::Table", &[]),
                Step { operation, ..step("Queue", "AWS::SQS::Queue", &[]) },
                step("Handler", "AWS::Lambda::Function", &["Table"]),
                Step { desired, ..step("Mapping", "AWS::Lambda::EventSourceMapping", &["Handler", "Queue"]) },
            ];

            let needs = early_needs(&applies, |_| vec![named.into()]);
            assert_eq!(needs[3].done.contains(&applies[0].id), waits, "{operation:?}, {named}");
        }
    }

    #[test]
    fn p31_a_run_does_not_wait_for_the_end_of_what_works_earlier() {
        let site = || step("Site", "AWS::CloudFront::Distribution", &[]);
        // Columns: what needs the distribution, what it names in `DependsOn`, the exported resources, and whether the run
        // ends before the distribution has settled.
        let table = [
            (None, "", "", true),
            (Some("AWS::Route53::RecordSet"), "", "", true),
            (Some("Custom::CDKBucketDeployment"), "", "", true),
            (Some("AWS::S3::BucketPolicy"), "", "Bucket", true),
            (Some("Custom::Seed"), "", "", false),
            (Some("AWS::Route53::RecordSet"), "Site", "", false),
            (None, "", "Site", false),
        ];
        for (dependent, named, exported, expected) in table {
            let mut applies = vec![step("Table", "AWS::DynamoDB::Table", &[]), site()];
            applies.extend(dependent.map(|type_name| step("Dependent", type_name, &["Site"])));
            let needs = early_needs(&applies, |id| match id.as_str() {
                "Dependent" => vec![named.into()],
                _ => Vec::new(),
            });
            let later =
                unawaited_resources(&applies, &needs, &BTreeSet::from([&LogicalId::unchecked(exported)]));
            let expected: &[&str] = if expected { &["Site"] } else { &[] };
            assert_eq!(later.iter().collect::<Vec<_>>(), expected, "{dependent:?}, {named}, {exported}");
        }
    }
}
