//! Says why plans have to be approved. All of it follows from their documents, so the service and the command agree.

use serde_json::Value;

use super::{items, listed, name_of, word};
use crate::input::options::Approval;

/// Returns the reason if the plans have changes of the kind that needs an approval.
pub fn reason(plans: &[Value], approval: Approval) -> Option<String> {
    let stacks = |has: fn(&Value) -> bool| {
        plans.iter().filter(|plan| has(plan)).map(|plan| word(&plan["stack"])).collect()
    };
    let removes = |it: &Value| {
        it["mayReplace"] == true || matches!(word(&it["operation"]), "delete" | "replace" | "retain")
    };
    match approval {
        Approval::Never => None,
        Approval::AnyChange => about("it changes", stacks(|plan| plan["changes"] == true)),
        Approval::Broadening => {
            about("it widens permissions in", stacks(|plan| !items(&plan["rights"]).is_empty()))
        }
        Approval::Destructive => about("it may remove or replace", resources(plans, removes)),
    }
}

/// Returns the reasons for which a person at a terminal is asked. `approval` is what a flag or `cdk.json` says.
pub fn concerns(plans: &[Value], approval: Option<Approval>) -> Vec<String> {
    if approval == Some(Approval::Never) {
        return Vec::new();
    }
    let stages =
        plans.iter().filter(|plan| plan["changes"] == true).filter_map(|plan| plan["unnamedStage"].as_str());
    let followers = plans.iter().filter(|plan| plan["follows"] == true);
    let unprotected = plans.iter().filter(|plan| super::summary::ends_protection(plan));
    let is_pruned = |plan: &&Value| items(&plan["settings"]).iter().any(|it| it["path"] == "Pruned");
    let concerns = [
        reason(plans, approval.unwrap_or(Approval::Broadening)),
        about("it may delete the data in", resources(plans, |it| it["losesData"] == true)),
        about(
            "it ends the termination protection of",
            unprotected.map(|plan| word(&plan["stack"])).collect(),
        ),
        about("it destroys", plans.iter().filter(is_pruned).map(|plan| word(&plan["stack"])).collect()),
        about("it changes stages that you did not name:", stages.collect()),
        about("it deploys consumers again:", followers.map(|plan| word(&plan["stack"])).collect()),
    ];
    concerns.into_iter().flatten().collect()
}

fn resources(plans: &[Value], counts: fn(&Value) -> bool) -> Vec<&str> {
    plans.iter().flat_map(|plan| items(&plan["resources"])).filter(|it| counts(it)).map(name_of).collect()
}

fn about(prefix: &str, names: Vec<&str>) -> Option<String> {
    let names: Vec<&str> = indexmap::IndexSet::<&str>::from_iter(names).into_iter().collect();
    (!names.is_empty()).then(|| format!("{prefix} {}", listed(&names)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_level_has_its_reasons() {
        let table =
            json!({"id": "Store1", "path": "Dev/Api/Store", "operation": "delete", "losesData": true});
        let plans = [
            json!({"stack": "Api", "changes": true, "resources": [table], "rights": [], "unnamedStage": "Dev"}),
            json!({"stack": "Web", "changes": true, "resources": [{"id": "Role", "operation": "update"}], "rights": [{}]}),
            json!({"stack": "Jobs", "changes": false, "unnamedStage": "Prod"}),
        ];
        let levels = [Approval::Never, Approval::AnyChange, Approval::Broadening, Approval::Destructive];
        assert_eq!(
            levels.map(|level| reason(&plans, level).unwrap_or_default()),
            [
                "",
                "it changes Api, Web",
                "it widens permissions in Web",
                "it may remove or replace Dev/Api/Store"
            ]
        );
        assert_eq!(
            concerns(&plans, None),
            [
                "it widens permissions in Web",
                "it may delete the data in Dev/Api/Store",
                "it changes stages that you did not name: Dev"
            ]
        );
        assert!(concerns(&plans, Some(Approval::Never)).is_empty() && concerns(&plans[2..], None).is_empty());
    }
}
