use serde_json::{Map, Value, json};

use super::*;
use crate::assembly::input::StackValues;
use crate::assembly::manifests::manifest::Manifest;

/// Returns the account whose twelve digits are all the same. The caller is in account 1.
fn account(digit: char) -> Account {
    digit.to_string().repeat(12).parse().unwrap()
}

/// Splits an app whose stacks are named after their accounts: `Net2` is in account 2, and `Any0` in none. Each has the stacks
/// that it depends on, with `?` before those of which it only reads an output.
fn runs(
    app: &[(&str, &[&str])],
    patterns: &[&str],
    exclusively: bool,
) -> Result<Option<(Vec<String>, bool)>> {
    let digit = |name: &str| name.chars().last().unwrap();
    let mut files = BTreeMap::new();
    let mut artifacts = Map::new();
    for (name, needs) in app {
        let reads = needs.iter().filter_map(|need| need.strip_prefix('?')).map(|stack| {
            let role = format!("arn:aws:iam::{}:role/reader", account(digit(stack)));
            json!({"Fn::GetStackOutput": {"StackName": stack, "OutputName": "O", "RoleArn": role}})
        });
        let resource = json!({"Type": "Custom::A", "Properties": {"Reads": reads.collect::<Value>()}});
        files.insert(format!("{name}.json"), json!({"Resources": {"R": resource}}));
        let place =
            if digit(name) == '0' { "unknown-account".to_owned() } else { account(digit(name)).to_string() };
        let declared: Vec<_> = needs.iter().filter(|need| !need.starts_with('?')).collect();
        let artifact = json!({"type": "aws:cloudformation:stack", "environment": format!("aws://{place}/us-east-1"),
            "dependencies": declared, "properties": {"templateFile": format!("{name}.json")}});
        artifacts.insert((*name).to_owned(), artifact);
    }
    files.insert("manifest.json".to_owned(), json!({"version": "1.0.0", "artifacts": artifacts}));
    let document = |path: &str| files.get(path).map(|content| content.to_string().into_bytes());
    let manifest = Manifest::parse(&document("manifest.json").unwrap(), "").unwrap();
    let assembly = Assembly::from_manifests(&[(String::new(), manifest)].into()).unwrap();
    let request = Request {
        stacks: patterns.iter().map(|pattern| (*pattern).to_owned()).collect(),
        exclusively,
        region: "us-east-1".parse().unwrap(),
        account: account('1'),
        parameters: StackValues::default(),
        publish_only: false,
    };
    let line = |run: &AccountRun| {
        let stacks = run.stacks.iter().map(|stack| stack.display_name.clone());
        stacks
            .chain(run.needs.iter().map(|needed| format!("<{}", digit(needed.as_str()))))
            .collect::<Vec<_>>()
            .join(" ")
    };
    let split = split(&assembly, &request, StageOrder::Parallel, &document);
    split.map(|split| Ok((split.runs?.iter().map(line).collect(), split.requires_other_accounts))).transpose()
}

#[test]
fn g12_accounts_come_after_those_that_their_stacks_need() {
    let app: &[(&str, &[&str])] = &[
        ("Web1", &["?Data2"]),
        ("Data2", &["Keys2", "Net3"]),
        ("Keys2", &[]),
        ("Net3", &[]),
        ("Alone1", &[]),
        ("Alone4", &[]),
        ("Job4", &["Any0"]),
        ("Any0", &[]),
    ];
    let check = |patterns: &[&str], exclusively: bool, expected: &[&str], are_required: bool| {
        let expected = (!expected.is_empty())
            .then(|| (expected.iter().map(|text| (*text).to_owned()).collect(), are_required));
        assert_eq!(runs(app, patterns, exclusively).unwrap(), expected, "{patterns:?}");
    };
    check(&["Alone1"], false, &[], false);
    check(&["Web1"], true, &[], false);
    check(&["**"], true, &[], false);
    check(&["Web1"], false, &["Net3", "Keys2 Data2 <3", "Web1 <2 <3"], false);
    check(&["Web1", "Data2"], true, &["Data2", "Web1 <2"], true);
    check(&["Alone*"], false, &["Alone1", "Alone4"], false);
    check(&["Job4"], false, &["Any0", "Job4 <1"], true);
    check(&["Job4", "Nope"], false, &[], false);
    let needing: &[(&str, &[&str])] = &[("App1", &["App2"]), ("App2", &[])];
    assert!(runs(needing, &["App*"], false).unwrap().unwrap().1);
}

#[test]
fn accounts_that_need_each_other_are_refused() {
    let app: &[(&str, &[&str])] = &[("First1", &[]), ("Second2", &["First1"]), ("Third1", &["Second2"])];
    assert_eq!(runs(app, &["Third1"], false).unwrap_err().code(), Code::CircularDependency);
    assert!(runs(app, &["Second2"], false).unwrap().is_some());
}

#[test]
fn the_id_of_several_plans_is_read_back_or_refused() {
    let plan = |digit: char, needs: &str| AccountPlan {
        account: account(digit),
        id: digit.to_string().repeat(40),
        needs: needs.chars().map(account).collect(),
    };
    let plans = vec![plan('3', ""), plan('2', "3"), plan('1', "23")];
    let id = AccountPlan::join(&plans);
    assert_eq!(AccountPlan::parse(&id).unwrap(), Some(plans));
    assert_eq!(AccountPlan::parse(&"a".repeat(40)).unwrap(), None);
    for bad in [&id[..id.len() - 1], &id[..30], id.split_once(',').unwrap().1, &format!("{id},{id}")] {
        assert_eq!(AccountPlan::parse(bad).unwrap_err().code(), Code::InvalidInput, "{bad}");
    }
}
