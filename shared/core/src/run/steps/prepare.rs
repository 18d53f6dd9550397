//! `prepare` refuses what consumers outside of the run forbid, before any resource is touched.

use std::collections::{BTreeMap, BTreeSet};

use indexmap::IndexMap;
use serde::{Deserialize, Serialize};

use crate::address::ResourceAddress;
use crate::error::{Code, Error, Result};
use crate::input::triggers::RollbackTriggers;
use crate::name::{ExportName, PhysicalId, RecordKey, Region, StackName};
use crate::references::export_state::DroppedExports;
use crate::references::exports::{Difference, Why};
use crate::references::scan::{Consumer, Scan};
use crate::run::early::EarlyStart;
use crate::run::moves::Move;
use crate::run::plan::{Bound, Deployment, ReviewedPermissions, Users};
use crate::run::queue::order;
use crate::run::{Document, document};
use crate::state::Record;
use crate::timestamp::Timestamp;

/// The document `prepared.json`: what the steps of a stack have to know about the other stacks of the run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Prepared {
    pub execution: String,
    /// The exports that stacks of the run give up, so that others of the run may use the names (requirement E29).
    #[serde(rename = "released")]
    pub dropped: Vec<DroppedExport>,
    /// The results for the stacks, by their ids. A stack without held exports and warnings may be missing.
    pub stacks: BTreeMap<String, PreparedStack>,
    /// The moves to make before the first stack is deployed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub moves: Vec<Move>,
    /// The `ETag`s of locks that belong to executions. The scans of its stacks need not read them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub locks: Vec<String>,
    /// If the run watches alarms: when none of them was in the state `ALARM`.
    #[serde(default, rename = "watchedSince", skip_serializing_if = "Option::is_none")]
    pub watched_since: Option<Timestamp>,
    /// The alarms of the run, with those of the stacks that follow.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub triggers: Option<RollbackTriggers>,
    /// The stacks that an earlier run has left [staged](crate::state::Deploy::is_staged).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub staged: Vec<RecordKey>,
}

document!(Prepared, "prepared.json", execution);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DroppedExport {
    pub stack: StackName,
    pub region: Region,
    pub export: ExportName,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreparedStack {
    /// The exports that stay until the clean-up, because other stacks of the run import them on record.
    pub held: Vec<ExportName>,
    /// The exports that need not stay for their importers, because another stack of the run has them already.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub taken_over: Vec<ExportName>,
    pub warnings: Vec<String>,
    /// The ids of the resources to replace although they have not changed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub recreate: Vec<ResourceAddress>,
    /// The physical ids of the resources that were found by their names, and are imported.
    #[serde(default, skip_serializing_if = "IndexMap::is_empty")]
    pub existing: IndexMap<ResourceAddress, PhysicalId>,
    /// The ids of the leftovers whose deletes the input allows.
    #[serde(default, rename = "allowedLeftovers", skip_serializing_if = "Vec::is_empty")]
    pub allowed_leftovers: Vec<ResourceAddress>,
    /// The fingerprints of the resources that stay, because leftovers of other stacks hold them.
    #[serde(default, rename = "heldByLeftovers", skip_serializing_if = "BTreeSet::is_empty")]
    pub held_by_leftovers: BTreeSet<String>,
    /// The exports that are retired, each with the stacks that import it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub retire: BTreeMap<ExportName, Vec<String>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bound: Option<Bound>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub permissions: Option<ReviewedPermissions>,
    /// See [`crate::stack_plan::Coordination::follows_permissions`].
    #[serde(default, rename = "followsPermissions", skip_serializing_if = "std::ops::Not::not")]
    pub follows_permissions: bool,
    /// See [`crate::stack_plan::Coordination::awaits_dependents`].
    #[serde(default, rename = "awaitsDependents", skip_serializing_if = "std::ops::Not::not")]
    pub awaits_dependents: bool,
    /// The resources of later stacks that name what this one deletes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub users: Vec<Users>,
    /// The expiry that the stack gets together with the resources that move into it.
    #[serde(default, rename = "inheritedExpiry", skip_serializing_if = "Option::is_none")]
    pub inherited_expiry: Option<Timestamp>,
    /// What the stack may create before its turn.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub early: Option<EarlyStart>,
    /// See [`crate::stack_plan::Coordination::offers`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offers: Option<BTreeSet<String>>,
    /// Whether the stack skips all later steps. For the others, it counts as a stack outside of the run.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unchanged: bool,
}

impl PreparedStack {
    /// Keeps the plan that a stack has at its turn within what was judged.
    ///
    /// # Errors
    /// Returns `PlanOutdated`, or the error of [`UnplannedStack::check_repeat`](crate::run::stack::UnplannedStack::check_repeat).
    pub fn enforce(&self, deployment: &mut Deployment) -> Result<()> {
        let Deployment { stack, planned } = deployment;
        stack.check_repeat(planned)?;
        if let Some(bound) = &self.bound {
            bound.enforce(&mut planned.plan)?;
        }
        self.permissions
            .as_ref()
            .map_or(Ok(()), |permissions| permissions.check(&planned.plan, &stack.record))
    }
}

impl Prepared {
    pub fn new(execution: &str, dropped: &DroppedExports, stacks: BTreeMap<String, PreparedStack>) -> Self {
        let dropped = dropped.iter().map(|(key, export)| DroppedExport {
            stack: key.stack.clone(),
            region: key.region.clone(),
            export: export.clone(),
        });
        Self {
            execution: execution.to_owned(),
            dropped: dropped.collect(),
            stacks,
            moves: Vec::new(),
            locks: Vec::new(),
            watched_since: None,
            triggers: None,
            staged: Vec::new(),
        }
    }

    pub fn dropped(&self) -> DroppedExports {
        let dropped = self.dropped.iter();
        dropped
            .map(|stack| (RecordKey::new(stack.stack.clone(), stack.region.clone()), stack.export.clone()))
            .collect()
    }

    pub fn for_stack(&self, key: &RecordKey) -> PreparedStack {
        self.stacks.get(&order::id(key)).cloned().unwrap_or_default()
    }
}

/// The exports of CloudFormation in a region. `prepare` looks them up once for the whole run, if a stack
/// imports a name that no record exports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForeignExports {
    pub execution: String,
    /// The values as CloudFormation returns them, by the names of the exports.
    pub exports: BTreeMap<ExportName, String>,
}

document!(ForeignExports, "cloudformation", execution);

impl ForeignExports {
    pub fn name(region: &Region) -> String {
        format!("{}/{region}/exports.json", Self::NAME)
    }
}

/// Returns the exports of a stack that have to stay until the clean-up. The template no longer has them, but
/// other stacks of the run import them until they are deployed themselves. `found` are the consumers of what
/// the stack takes away, and `inside` says whether this run deploys a consumer.
pub fn held(difference: &Difference, found: &Scan, inside: impl Fn(&Consumer) -> bool) -> Vec<ExportName> {
    let within = found.exports_within(inside);
    let gone = difference.withdrawn.iter().filter(|gone| gone.why == Why::NotExported);
    gone.filter(|gone| within.contains(&gone.name)).map(|gone| gone.name.clone()).collect()
}

/// Returns an error if the stack may not be destroyed, because it has termination protection (requirement P13).
pub fn protection(key: &RecordKey, record: &Record) -> Option<Error> {
    record.deploy().is_some_and(|deploy| deploy.termination_protection).then(|| {
        Error::new(Code::TerminationProtected, format!("{key} has termination protection enabled"))
            .hint("deploy it with `terminationProtection: false`, then destroy it")
            .detail("stack", key.stack.as_str())
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::references::exports::Withdrawal;
    use crate::references::extract::RecordReferences;
    use crate::references::scan;
    use crate::references::testing::{consumer, key, record};

    #[test]
    fn what_is_prepared_is_read_back() {
        let held =
            PreparedStack { held: vec!["X".into()], warnings: vec!["w".into()], ..PreparedStack::default() };
        let dropped: DroppedExports = [(key("P"), "X".into())].into();
        let stacks: BTreeMap<_, _> = [(order::id(&key("P")), held.clone())].into();
        let prepared = Prepared::new("e", &dropped, stacks);
        assert_eq!(
            json!(prepared)["released"],
            json!([{"stack": "P", "region": "us-east-1", "export": "X"}])
        );
        assert_eq!(serde_json::from_value::<Prepared>(json!(prepared)).unwrap(), prepared);
        assert_eq!((prepared.dropped(), prepared.for_stack(&key("P"))), (dropped, held));
        assert_eq!(prepared.for_stack(&key("Other")), PreparedStack::default());
    }

    #[test]
    fn what_stacks_of_the_run_import_on_record_is_held() {
        let records = [
            (key("In"), consumer("In", &[("Gone", "P"), ("New", "P")])),
            (key("Out"), consumer("Out", &[("Other", "P")])),
        ];
        let extracts = records.each_ref().map(|(key, record)| (key, RecordReferences::from_record(record)));
        let found =
            scan::consumers(&key("P"), None, extracts.iter().map(|(key, extract)| (*key, Ok(extract))))
                .unwrap();
        let gone = |name: &str, why: Why| Withdrawal { name: name.into(), why };
        let difference = Difference {
            withdrawn: vec![
                gone("Gone", Why::NotExported),
                gone("Other", Why::NotExported),
                // This export gets a new value, and is never missing.
                gone("New", Why::Names("Queue".into())),
            ],
            ..Difference::default()
        };
        assert_eq!(held(&difference, &found, |consumer| consumer.key == key("In")), ["Gone"]);
        assert_eq!(held(&difference, &found, |_| false), [""; 0]);
    }

    #[test]
    fn p13_a_protected_stack_is_not_destroyed() {
        let of = |protected: bool| {
            record("P", json!({"deploy": {"stackId": "id", "terminationProtection": protected}}))
        };
        assert_eq!(protection(&key("P"), &of(false)), None);
        assert_eq!(protection(&key("P"), &of(true)).unwrap().code(), Code::TerminationProtected);
    }
}
