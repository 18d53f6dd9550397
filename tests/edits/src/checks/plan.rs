//! The plan was true, the next plan is empty, and drift is clean.

use std::collections::{BTreeMap, BTreeSet};

use cdkd_test_support::picture::{Id, differences, id_of, items, text};
use serde_json::Value;

use crate::Result;
use crate::account::{ALL_STACKS, APP_NAME, Account, Snapshot};
use crate::history::Commit;

/// What a plan has shown. A row is that of a resource in `docs/contributing/run-documents.md`.
pub struct Plan {
    /// The rows, each with the address of its resource.
    rows: Vec<(String, Value)>,
    /// The new addresses of resources by their old ones.
    moves: BTreeMap<String, String>,
    widens_permissions: bool,
}

impl Plan {
    pub fn from_stacks(stacks: &[Value]) -> Self {
        let rows = stacks.iter().flat_map(|stack| {
            let address = |row: &Value| format!("{}.{}", text(&stack["stack"]), text(&row["id"]));
            items(&stack["resources"]).iter().map(move |row| {
                let mut row = row.clone();
                if stack["warnings"]
                    .to_string()
                    .contains(&format!("`{}` is retained, but AWS deletes", text(&row["id"])))
                {
                    row["operation"] = Value::from("delete");
                }
                (address(&row), row)
            })
        });
        let moves = stacks.iter().flat_map(|stack| items(&stack["moves"]));
        let address = |place: &Value| format!("{}.{}", text(&place["stack"]), text(&place["logicalId"]));
        let moves = moves.map(|moved| (address(&moved["from"]), address(&moved["to"])));
        let widens_permissions = stacks.iter().any(|stack| !items(&stack["rights"]).is_empty());
        Self { rows: rows.collect(), moves: moves.collect(), widens_permissions }
    }

    /// Returns the addresses whose data may be lost, with their types.
    pub fn losses(&self) -> impl Iterator<Item = (&str, &str)> {
        let losing = self.rows.iter().filter(|(_, row)| row["losesData"] == true);
        losing.map(|(address, row)| (self.old_address(address), text(&row["type"])))
    }

    /// Returns the addresses whose resources leave the app and stay in AWS.
    pub fn retained(&self) -> impl Iterator<Item = &str> {
        let stays = |row: &Value| {
            row["operation"] == "retain" || row["operation"] == "replace" && row["policy"] == "Retain"
        };
        self.rows.iter().filter(move |(_, row)| stays(row)).map(|(address, _)| self.old_address(address))
    }

    /// Leaves out the rows that only let go of these resources. Their addresses stand for other resources.
    pub fn without_leftovers(mut self, leftovers: &BTreeSet<Id>) -> Self {
        let is_leftover = |row: &Value| {
            id_of(text(&row["type"]), text(&row["identifier"])).is_some_and(|id| leftovers.contains(&id))
        };
        self.rows.retain(|(_, row)| row["operation"] != "retain" || !is_leftover(row));
        self
    }

    fn old_address<'a>(&'a self, address: &'a str) -> &'a str {
        self.moves.iter().find(|(_, to)| *to == address).map_or(address, |(from, _)| from)
    }

    /// Whether the plan has one of these operations for a resource. A part of another resource has no address, so any row of its
    /// type in its stage counts.
    fn announces(&self, id: &Id, snapshot: &Snapshot, operations: &[&str]) -> bool {
        let fits = |row: &Value| operations.contains(&text(&row["operation"])) || row["mayReplace"] == true;
        let mut rows = self.rows.iter().filter(|(_, row)| fits(row));
        if let Some(address) = snapshot.names.address(id) {
            return rows.any(|(at, _)| at == address || self.old_address(at) == address);
        }
        let name = snapshot.names.replacer()(&id.name);
        let is_in_stage = |address: &str| {
            address.split_once('-').is_some_and(|(stage, _)| name.contains(&format!("<{stage}-")))
        };
        // A role can have policies in its own properties, a security group rules, and a deployment its stage.
        let owners = [
            ("AWS::IAM::Policy", "AWS::IAM::Role"),
            ("AWS::EC2::SecurityGroupEgress", "AWS::EC2::SecurityGroup"),
            ("AWS::ApiGateway::Stage", "AWS::ApiGateway::Deployment"),
        ];
        let has_type =
            |row: &Value| row["type"] == id.r#type || owners.contains(&(&id.r#type, text(&row["type"])));
        rows.any(|(address, row)| has_type(row) && is_in_stage(address))
    }
}

pub fn check(plan: &Plan, before: &Snapshot, after: &Snapshot) -> Result<()> {
    let mut faults = unannounced(plan, before, after);
    faults.extend(not_done(plan, before, after));
    let policies = |snapshot: &Snapshot| {
        snapshot.picture.resources.keys().filter(|id| id.r#type == "AWS::IAM::Policy").count()
    };
    if policies(after) > policies(before) && !plan.widens_permissions {
        faults.push("a role has another policy, but no permission was shown as wider".to_owned());
    }
    super::none("the plan was not true", &faults)
}

/// Returns the changes in the account that the plan has not shown.
fn unannounced(plan: &Plan, before: &Snapshot, after: &Snapshot) -> Vec<String> {
    let old = &before.picture.resources;
    let new = &after.picture.resources;
    let mut faults = Vec::new();
    for id in old.keys().chain(new.keys()).collect::<BTreeSet<_>>() {
        let (snapshot, operations, fault): (_, &[&str], _) = match (old.get(id), new.get(id)) {
            (None, _) => (after, &["create", "replace"], "was created".to_owned()),
            (_, None) => (before, &["delete", "replace"], "was deleted".to_owned()),
            (Some(old), Some(new)) if old == new => continue,
            (Some(old), Some(new)) => (after, &["update", "check"], differences("", new, old).join(";")),
        };
        // An update of a custom resource may create and delete objects, and a new policy may take the place of another.
        let of_part = ["create", "update", "check", "replace", "delete"];
        let operations = if snapshot.names.address(id).is_some() { operations } else { &of_part };
        if !plan.announces(id, snapshot, operations) {
            faults.push(format!("without a word, {} {fault}", snapshot.names.replacer()(&id.to_string())));
        }
    }
    faults
}

/// Returns what the plan has shown, and the account does not.
fn not_done(plan: &Plan, before: &Snapshot, after: &Snapshot) -> Vec<String> {
    let existed = |id| before.picture.resources.contains_key(id);
    let exists = |id| after.picture.resources.contains_key(id);
    let retained: Vec<&str> = plan.retained().collect();
    let mut faults = Vec::new();
    for (address, row) in plan.rows.iter().filter(|(_, row)| id_of(text(&row["type"]), "").is_some()) {
        let old_address = plan.old_address(address);
        let old = before.names.at(old_address).ok();
        let new = after.names.at(address).ok();
        let is_new = new.is_some_and(|id| exists(id) && !existed(id));
        let has_left = old.is_some_and(|id| exists(id) == retained.contains(&old_address));
        let is_true = match text(&row["operation"]) {
            "create" => is_new,
            "delete" | "retain" => has_left,
            "replace" => is_new && has_left,
            _ => new.is_some_and(exists) && (old == new || row["mayReplace"] == true),
        };
        if !is_true {
            faults.push(format!("`{address}` was shown as {}", row["operation"]));
        }
    }
    for (from, to) in &plan.moves {
        let is_replaced =
            plan.rows.iter().any(|(address, row)| address == to && row["operation"] == "replace");
        if before.names.at(from).ok() != after.names.at(to).ok() && !is_replaced {
            faults.push(format!("`{from}` has not moved to `{to}`"));
        }
    }
    faults
}

pub fn check_nothing_is_left(account: &Account, commit: &Commit) -> Result<()> {
    account.run(&[
        "plan",
        &commit.assembly.to_string_lossy(),
        ALL_STACKS,
        "--app-name",
        APP_NAME,
        "--fail",
    ])?;
    account.run(&["drift", "--fail"]).map(drop)
}
