//! The documents that the step `prepare` writes.
//!
//! That step checks the [plan](crate::run::plan) of the whole run before any resource changes. Each stack is later
//! planned again on its own, and finds here what it cannot see alone.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::input::triggers::RollbackTriggers;
use crate::name::{ExportName, RecordKey, Region, StackName};
use crate::references::export_state::DroppedExports;
use crate::run::moves::Move;
use crate::run::plan::PreparedStack;
use crate::run::{Document, document, id_in_run};
use crate::timestamp::Timestamp;

/// The document `prepared.json`: what the steps of a stack have to know about the other stacks of the run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Prepared {
    pub execution: String,
    /// The exports that stacks of the run give up, so that others of the run may use the names (requirement E29).
    #[serde(rename = "released")]
    pub dropped: Vec<DroppedExport>,
    /// The decisions about each stack, by its id. A stack with only defaults may be missing.
    pub stacks: BTreeMap<String, PreparedStack>,
    /// The moves to make before the first stack is deployed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub moves: Vec<Move>,
    /// The `ETag`s of the stack locks that `prepare` has found to belong to executions of cdkd. A scan for the
    /// consumers of exports needs only the locks of other tools, so later scans do not read these again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub locks: Vec<String>,
    /// The time from which alarms are watched. None of them was in the state `ALARM` then. It is `None` if the run
    /// watches no alarms.
    #[serde(default, rename = "watchedSince", skip_serializing_if = "Option::is_none")]
    pub watched_since: Option<Timestamp>,
    /// The alarms of the run, including those of the stacks that are redeployed to get new values.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub triggers: Option<RollbackTriggers>,
    /// The stacks that an earlier run has left [staged](crate::state::Deploy::is_staged): it has applied their changes, but ended while it
    /// watched alarms, and so has not published them.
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
            .map(|entry| (RecordKey::new(entry.stack.clone(), entry.region.clone()), entry.export.clone()))
            .collect()
    }

    pub fn for_stack(&self, key: &RecordKey) -> PreparedStack {
        self.stacks.get(&id_in_run(key)).cloned().unwrap_or_default()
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

// Here the name is that of a folder, to which `ForeignExports::name` adds the region and the file.
document!(ForeignExports, "cloudformation", execution);

impl ForeignExports {
    pub fn name(region: &Region) -> String {
        format!("{}/{region}/exports.json", Self::NAME)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::error::Code;
    use crate::references::exports::{Difference, Why, Withdrawal};
    use crate::references::extract::RecordReferences;
    use crate::references::scan;
    use crate::references::testing::{consumer, key, record};
    use crate::run::plan::{exports_to_hold, termination_protection_error};

    #[test]
    fn what_is_prepared_is_read_back() {
        let held =
            PreparedStack { held: vec!["X".into()], warnings: vec!["w".into()], ..PreparedStack::default() };
        let dropped: DroppedExports = [(key("P"), "X".into())].into();
        let stacks: BTreeMap<_, _> = [(id_in_run(&key("P")), held.clone())].into();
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
                gone("New", Why::RefersTo("Queue".into())),
            ],
            ..Difference::default()
        };
        assert_eq!(exports_to_hold(&difference, &found, |consumer| consumer.key == key("In")), ["Gone"]);
        assert_eq!(exports_to_hold(&difference, &found, |_| false), [""; 0]);
    }

    #[test]
    fn p13_a_protected_stack_is_not_destroyed() {
        let of = |protected: bool| {
            record("P", json!({"deploy": {"stackId": "id", "terminationProtection": protected}}))
        };
        assert_eq!(termination_protection_error(&key("P"), &of(false)), None);
        assert_eq!(
            termination_protection_error(&key("P"), &of(true)).unwrap().code(),
            Code::TerminationProtected
        );
    }
}
