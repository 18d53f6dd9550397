use serde_json::json;

use super::*;
use crate::address::StackPath;
use crate::assembly::description::StackDescription;
use crate::error::{Code, Error};
use crate::references::extract::RecordReferences;
use crate::references::testing::{key, record};
use crate::revision::Revision;

fn queue_template() -> Value {
    json!({ "Resources": { "Queue": { "Type": "AWS::SQS::Queue" } } })
}

/// Returns the record of a stack of an app with one queue. It imports an export of each of its producers.
fn deployed(name: &str, app: &str, producers: &[&str]) -> (RecordKey, Record) {
    let import =
        |producer| json!({ "exportName": producer, "sourceStack": producer, "sourceRegion": "us-east-1" });
    let fields = json!({
        "resources": { "Queue": { "physicalId": name, "resourceType": "AWS::SQS::Queue", "properties": {} } },
        "imports": producers.iter().map(import).collect::<Vec<_>>(),
        "deploy": { "stackId": "id", "deployed": true, "app": { "name": app }, "parameters": { "Size": name } },
    });
    (key(name), record(name, fields))
}

#[derive(Default)]
struct Case {
    /// The stacks of the source.
    selected: Vec<&'static str>,
    emptied: Vec<&'static str>,
    /// In a rollback, the stacks that did not exist before.
    newer: Option<Vec<&'static str>>,
    deployed: Vec<(RecordKey, Record)>,
    /// A stack whose revision cannot be read, and the code of that error.
    unreadable: Option<(&'static str, Code)>,
}

impl Case {
    /// Reads only what the source asks for, as `read-assembly` does, and selects the stacks.
    fn select(&self, fields: Value) -> Result<RunStacks> {
        let mut input = json!({ "assembly": "s3://uploads/app.zip", "appName": "shop" });
        input.as_object_mut().unwrap().extend(serde_json::from_value::<Map<String, Value>>(fields).unwrap());
        let input = DeployInput::parse(&input).unwrap();
        let account = "123456789012".parse().unwrap();
        let source = self.source(&input, &account);

        let references: Vec<_> =
            self.deployed.iter().map(|(key, record)| (key, RecordReferences::from_record(record))).collect();
        let mut deployed = DeployedStacks::default();
        if source.needs_references() {
            deployed.references = references.iter().map(|(key, references)| (*key, Ok(references))).collect();
        }
        for key in source.possibly_leaving(&deployed.references)? {
            deployed.records.extend(self.record(&key).map(|record| (key, record)));
        }
        if let Some(mut search) = source.possible_followers(&deployed) {
            while let Some(consumers) = search.next_consumers() {
                for key in consumers {
                    deployed.revisions.insert(key.clone(), self.revision(&key));
                    search.include_consumers_of(key);
                }
            }
        }

        select_stacks(source, &deployed)
    }

    fn source<'s>(&self, input: &'s DeployInput, account: &'s Account) -> SourceStacks<'s> {
        let stacks = |names: &[&str]| -> Vec<SelectedStack> {
            let description = StackDescription { template: queue_template(), ..StackDescription::default() };
            names
                .iter()
                .flat_map(|name| description.clone().into_selected(&key(name), account).unwrap())
                .collect()
        };
        let keys = || self.selected.iter().map(|name| key(name));
        let rollback = self.newer.as_ref().map(|newer| RollbackStacks {
            stacks_to_destroy: newer
                .iter()
                .map(|name| (key(name), self.record(&key(name)).unwrap()))
                .collect(),
            ..RollbackStacks::default()
        });

        SourceStacks {
            input,
            account,
            selection: Selection {
                stacks: stacks(&self.selected),
                stacks_of_app: keys().collect(),
                ..Selection::default()
            },
            members: Members::new(),
            records: keys().map(|key| (key.clone(), self.record(&key))).collect(),
            emptied: stacks(&self.emptied),
            rollback,
        }
    }

    fn record(&self, key: &RecordKey) -> Option<Record> {
        self.deployed.iter().find(|(known, _)| known == key).map(|(_, record)| record.clone())
    }

    fn revision(&self, key: &RecordKey) -> Result<DeployedRevision> {
        if let Some((name, code)) = self.unreadable
            && key.stack.as_str() == name
        {
            return Err(Error::new(code, "it cannot be read"));
        }

        let revision =
            Revision { templates: [(StackPath::ROOT, queue_template())].into(), ..Revision::default() };
        DeployedRevision::new(key, &self.record(key).unwrap(), revision, &[])
    }
}

/// Writes the levels of a run, and why each stack has joined it: `Web | Old:Leaving`.
fn levels(stacks: &RunStacks) -> String {
    let describe = |stack: &&SelectedStack| match stacks.members.get(&stack.key()) {
        Some(member) => format!("{}:{:?}", stack.name, member.reason),
        None => stack.name.to_string(),
    };
    let levels = stacks.selection.levels();
    levels
        .iter()
        .map(|level| level.iter().map(describe).collect::<Vec<_>>().join(" "))
        .collect::<Vec<_>>()
        .join(" | ")
}

fn moves(resources: &Value) -> Value {
    json!({ "environments": [{ "resources": resources }] })
}

#[test]
fn the_input_decides_which_stacks_join_a_run() {
    let case = Case {
        selected: vec!["Web"],
        deployed: vec![
            deployed("Web", "shop", &[]),
            deployed("Old", "shop", &[]),
            deployed("Reports", "finance", &["Web"]),
            deployed("Audit", "finance", &["Reports"]),
            deployed("Archive", "finance", &["Old"]),
        ],
        ..Case::default()
    };
    let follow = json!({ "onExportChange": "follow" });
    let table = [
        (json!({}), "Web"),
        (json!({ "options": { "dryRun": true } }), "Web"),
        (json!({ "prune": true }), "Web | Old:Leaving"),
        (json!({ "prune": true, "appName": "other" }), "Web"),
        (json!({ "moveResources": moves(&json!({ "Old.Queue": "Web.Jobs" })) }), "Web | Old:MoveSource"),
        (
            json!({ "moveResources": moves(&json!({ "Old.Queue": "Web.Jobs" })), "prune": true }),
            "Web | Old:Leaving",
        ),
        (json!({ "moveResources": moves(&json!({ "Old": "Web" })), "prune": true }), "Web | Old:MoveSource"),
        (json!({ "options": follow }), "Web | Reports:Follower | Audit:Follower"),
        (
            json!({ "options": follow, "prune": true }),
            "Web | Old:Leaving Reports:Follower | Archive:Follower Audit:Follower",
        ),
    ];

    for (input, expected) in table {
        assert_eq!(levels(&case.select(input.clone()).unwrap()), expected, "{input}");
    }
}

#[test]
fn a_stack_that_has_left_the_app_and_stays_can_still_follow() {
    let deployed = vec![deployed("Web", "shop", &[]), deployed("Old", "shop", &["Web"])];
    let case = Case { selected: vec!["Web"], deployed, ..Case::default() };

    let stacks = case.select(json!({ "options": { "dryRun": true, "onExportChange": "follow" } })).unwrap();

    assert_eq!(levels(&stacks), "Web | Old:Follower");
    assert_eq!(
        stacks.selection.notices,
        ["the app `shop` no longer has Old (us-east-1): the stack stays deployed; `--prune` destroys it"]
    );
}

#[test]
fn a_new_stack_inherits_the_parameters_of_the_one_that_it_replaces() {
    let case =
        Case { selected: vec!["New"], deployed: vec![deployed("Old", "shop", &[])], ..Case::default() };

    let stacks = case.select(json!({ "moveResources": moves(&json!({ "Old": "New" })) })).unwrap();

    assert_eq!(levels(&stacks), "New | Old:MoveSource");
    assert_eq!(stacks.inherited[&key("New")]["Size"], "Old");
}

#[test]
fn t16_an_emptied_stack_is_refused_unless_it_is_pruned_or_its_resources_may_move() {
    let deployed = vec![deployed("Web", "shop", &[]), deployed("Empty", "shop", &[])];
    let case = Case { selected: vec!["Web"], emptied: vec!["Empty"], deployed, ..Case::default() };

    assert_eq!(case.select(json!({})).err().map(|error| error.code()), Some(Code::InvalidTemplate));
    assert_eq!(levels(&case.select(json!({ "prune": true })).unwrap()), "Web | Empty:Leaving");
    assert_eq!(levels(&case.select(json!({ "moveResources": "auto" })).unwrap()), "Web | Empty:MoveSource");
}

#[test]
fn a_rollback_destroys_newer_stacks_after_the_others_have_gone_back() {
    let deployed = vec![deployed("Web", "shop", &["Cache"]), deployed("Cache", "shop", &[])];
    let case = Case { selected: vec!["Web"], newer: Some(vec!["Cache"]), deployed, ..Case::default() };

    assert_eq!(levels(&case.select(json!({})).unwrap()), "Web | Cache:Leaving");
}

#[test]
fn the_search_for_followers_ends_at_a_stack_that_cannot_follow() {
    let case = |code| Case {
        selected: vec!["Web"],
        deployed: vec![deployed("Reports", "finance", &["Web"]), deployed("Audit", "finance", &["Reports"])],
        unreadable: Some(("Reports", code)),
        ..Case::default()
    };
    let input = json!({ "options": { "onExportChange": "follow" } });

    let stacks = case(Code::UnsupportedStateVersion).select(input.clone()).unwrap();
    assert_eq!(levels(&stacks), "Web");
    assert_eq!(
        stacks.selection.notices,
        [
            "Reports (us-east-1) uses values of the stacks in this deploy, but cannot be redeployed with its saved \
             template: it cannot be read. It keeps the old values until you deploy it from its app"
        ]
    );

    // An error that may pass fails the step, which is then tried again.
    let error = case(Code::ServiceUnavailable).select(input).err().unwrap();
    assert_eq!(error.code(), Code::ServiceUnavailable);
}
