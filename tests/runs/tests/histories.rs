//! The invariants hold in generated histories of whole runs, and these have every option.

use cdkd_core::input::{Form, forms};
use cdkd_runs::{Search, Subject, search};

const HISTORIES: u64 = 200;
const HISTORIES_OF_MOVES: u64 = 100;
const HISTORIES_OF_FIRST_DEPLOYS: u64 = 120;
const HISTORIES_OF_LIFECYCLES: u64 = 500;

/// The state machines and functions that change stacks or their storage, with their inputs.
const INPUTS: [(&str, Form); 7] = [
    ("deploy", forms::DEPLOY),
    ("destroy", forms::DESTROY),
    ("drift", forms::DRIFT),
    ("scrub", forms::SCRUB),
    ("collect-garbage", forms::COLLECT_GARBAGE),
    ("rebuild-index", forms::REBUILD_INDEX),
    ("save-state", forms::UNLOCK),
];

/// The fields that no history has to have, by the reason.
const HARMLESS: [(&str, &[&str]); 7] = [
    (
        "it makes a run change nothing",
        &["deploy options.dryRun", "destroy dryRun", "scrub dryRun", "collect-garbage dryRun"],
    ),
    (
        "it only decides how a run is reported",
        &["deploy options.fail", "drift fail", "scrub fail", "deploy commit"],
    ),
    (
        "it only makes a plan assume less, or a collection delete less",
        &["deploy pendingOutputs", "collect-garbage keep"],
    ),
    (
        "it only refuses a run before any stack is changed",
        &[
            "deploy onlyIfFailed",
            "deploy git",
            "deploy git.branch",
            "deploy git.committedAt",
            "deploy git.ancestors",
            "deploy git.dirty",
            "deploy allowOlderCommit",
            "deploy allowChange",
        ],
    ),
    ("it only leaves changes out of the template of an ordinary deploy", &["deploy importOnly"]),
    ("a change set refuses the adoption if they are not those that were deployed", &["deploy texts"]),
    (
        "it only selects among regions or resources",
        &["drift region", "drift resources", "scrub region", "rebuild-index region"],
    ),
];

#[test]
fn e48_e50_e51_all_invariants_hold_whatever_options_meet() {
    let (coverage, found) = search(0..HISTORIES, &Search::default());
    if let Some(first) = found.first() {
        panic!("{}", first.shrunk());
    }
    let fields = INPUTS
        .iter()
        .flat_map(|(name, form)| form.fields().into_iter().map(move |field| format!("{name} {field}")));
    let is_harmless = |field: &String| HARMLESS.iter().any(|(_, fields)| fields.contains(&field.as_str()));
    let missed: Vec<_> =
        fields.filter(|field| !coverage.fields.contains(field) && !is_harmless(field)).collect();
    assert_eq!(missed, [""; 0], "these options are neither an action of a history nor listed as harmless");
    let commands =
        ["Deploy", "Redeploy", "Rollback", "Destroy", "Adopt", "Release", "Scrub", "Plan", "Upkeep"];
    let others = [
        "Hotfix shown",
        "a consent to a loss",
        "Deploy stopped",
        "Deploy AlarmTriggered",
        "Deploy RefusedByRule",
        "Deploy ProvisioningFailed",
        "Deploy StackHasActiveImportsError",
        "Destroy StackHasActiveImportsError",
        "Rotation delivered",
    ];
    for end in
        commands.map(|command| format!("{command} succeeded")).into_iter().chain(others.map(String::from))
    {
        assert!(
            coverage.ends.get(&end).is_some_and(|runs| *runs >= 5),
            "few runs end as `{end}`: {:?}",
            coverage.ends
        );
    }
}

#[test]
fn p33_a_moved_resource_has_exactly_one_owner_wherever_a_run_ends() {
    let (coverage, found) =
        search(0..HISTORIES_OF_MOVES, &Search { subject: Subject::Moves, ..Search::default() });
    if let Some(first) = found.first() {
        panic!("{}", first.shrunk());
    }
    for end in ["Deploy succeeded", "Deploy stopped", "Deploy ProvisioningFailed"] {
        assert!(
            coverage.ends.get(end).is_some_and(|runs| *runs >= 5),
            "few runs end as `{end}`: {:?}",
            coverage.ends
        );
    }
}

#[test]
fn p37_early_creates_lose_nothing_wherever_a_run_ends() {
    let how = Search { subject: Subject::FirstDeploys, ..Search::default() };
    let (coverage, found) = search(0..HISTORIES_OF_FIRST_DEPLOYS, &how);
    if let Some(first) = found.first() {
        panic!("{}", first.shrunk());
    }
    for outcome in ["deployed", "notStarted", "rolledBack", "stopped"] {
        let end = format!("Early start {outcome}");
        assert!(coverage.ends.contains_key(&end), "no stack ends as `{end}`: {:?}", coverage.ends);
    }
}

#[test]
fn p2_p11_p32_the_invariants_of_the_lifecycle_hold() {
    let (coverage, found) =
        search(0..HISTORIES_OF_LIFECYCLES, &Search { subject: Subject::Lifecycle, ..Search::default() });
    if let Some(first) = found.first() {
        panic!("{}", first.shrunk());
    }
    assert!(coverage.ends["unchanged after a night of upkeep"] >= 400, "{:?}", coverage.ends);
    assert!(coverage.ends["Rollback succeeded"] >= 50, "{:?}", coverage.ends);
    for end in ["deployed", "destroyed", "rolledBack", "failed", "deletesPending", "stopped", "refused"] {
        let end = &format!("Things {end}");
        assert!(
            coverage.ends.get(end).is_some_and(|runs| *runs >= 5),
            "few runs end as `{end}`: {:?}",
            coverage.ends
        );
    }
}
