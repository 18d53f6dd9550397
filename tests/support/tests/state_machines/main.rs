//! Checks the routes through the state machines, with a stub in the place of every function.

mod machines;

use cdkd_test_support::Json;
use machines::{Machines, Run};
use serde_json::{Value, json};

/// Parses levels of stacks, each with the names of the stacks that it needs: `"Db; Web Db, Jobs Db"`.
fn levels(text: &str) -> Value {
    let stack = |text: &str| {
        let mut words = text.split_whitespace();
        let name = words.next().unwrap();
        let needs: Vec<_> = words.map(|need| format!("{need}/us-east-1")).collect();
        json!({"stack": name, "region": "us-east-1", "needs": needs})
    };
    text.split(';').map(|level| level.split(',').map(stack).collect::<Value>()).collect()
}

/// Returns a stub's answer that fails the call, as an error of a cdkd function does.
fn failure(code: &str) -> Value {
    let cause = json!({"code": code, "message": "m", "hint": null, "details": {"stack": "Web"}});
    json!({"raise": [code, cause.to_string()]})
}

/// Returns the answer with which `provision` reports a failure.
fn failed(message: &str) -> Value {
    let cause =
        json!({"code": "ProvisioningFailed", "message": message, "hint": "h", "details": {"logicalId": "L"}});
    json!({"status": "failed", "deletes": 0, "error": {"Error": "ProvisioningFailed", "Cause": cause.to_string()}})
}

/// Returns the names of the documents whose digests a function gets with a stack or with the run.
fn documents(subject: &Value) -> String {
    let names = subject["documents"].as_object().into_iter().flatten().map(|(name, _)| name.as_str());
    names.collect::<Vec<_>>().join(", ")
}

fn locked(stack: &str) -> Value {
    json!({"stack": stack, "region": "us-east-1", "nonce": format!("nonce of {stack}")})
}

const LOCKED: &str = "Read assembly, Anything to deploy?, Rewrite templates, Which kind of run?, Lock stacks, Are the stacks locked?";
/// The first states of a run of several stacks. A single stack is not prepared.
const HEAD: &str = "Read assembly, Anything to deploy?, Rewrite templates, Which kind of run?, Check for changes, \
                    Is everything unchanged?, Lock stacks, Are the stacks locked?, Prepare";
const APPLY: &str = "Resolve, Anything to change?, Apply, Applied?, Is anything left to delete?, Publish, \
                     Delete now or later?";
/// The states of a stack without deletes, which is committed as soon as it is applied.
const COMMITTED: &str =
    "Resolve, Anything to change?, Apply, Applied?, Is anything left to delete?, Publish and commit";
const AT_ONCE: &str = "Delete old resources, Old resources deleted?, Commit stack";
const CLEAN_UP: &str = "Ready to clean up?, Scan references, Clean up, Cleaned up?, Commit";
const HOLD_BACK: &str = "Ready to clean up?, Commit";
const ANY_HELD: &str = "Any deferred deletes?";
const ALL_STARTED: &str = "Any stacks not started?";
const GOOD: &str = "Finish, Did every stack succeed?, Deployed";
const BAD: &str = "Finish, Did every stack succeed?, Deploy failed";

/// Returns the states of a stack that deletes resources right after its apply.
fn cleaned() -> String {
    format!("{APPLY}, {AT_ONCE}")
}

/// Returns the states of a stack whose deletes wait for other stacks.
fn held() -> String {
    format!("{APPLY}, Applied")
}

/// Returns the route of a deploy of `Web` alone.
fn alone(states: &str) -> String {
    format!("{LOCKED}, Deploy stacks [Web: {states}], {ANY_HELD}, {GOOD}")
}

#[test]
fn deploys_of_one_stack() {
    let machines = Machines::start().unwrap();
    let deploy =
        |script: Value, route: &str| machines.check("cdkd-deploy", &json!({"script": script}), route);

    // There are only creates and updates.
    let run = deploy(json!({}), &alone(COMMITTED));
    let output = run.outcome.output.as_ref().unwrap();
    assert_eq!((&output["outcome"], &output["stacks"][0]["outcome"]), (&json!("deploy"), &json!("deployed")));
    assert_eq!(
        run.payload("save-state", "begin")["stacks"],
        json!([{"stack": "Web", "region": "us-east-1"}])
    );
    assert_eq!(run.payload("provision", "apply")["stack"], locked("Web"));
    let commit = run.payload("save-state", "commit");
    assert_eq!((&commit["stack"], &commit["cleaned"]), (&locked("Web"), &json!(true)));
    assert_eq!(run.payload("save-state", "finish")["error"], Value::Null);
    assert!(run.history.len() <= 100, "{} events", run.history.len());

    // `provision` needs several calls, and the deletes are known only after replacements were made.
    deploy(
        json!({"provision apply": [{"status": "more"}, {"status": "more"}, {"status": "done", "deletes": 1}],
               "provision cleanUp": [{"status": "more"}, {"status": "done"}]}),
        &alone(
            "Resolve, Anything to change?, Apply, Applied?, Apply, Applied?, Apply, Applied?, \
             Is anything left to delete?, Publish, Delete now or later?, Delete old resources, \
             Old resources deleted?, Delete old resources, Old resources deleted?, Commit stack",
        ),
    );

    // There are only deletes, then only outputs, then no changes at all.
    let publish = "Resolve, Anything to change?, Is anything left to delete?, Publish, Delete now or later?";
    let published = "Resolve, Anything to change?, Is anything left to delete?, Publish and commit";
    deploy(json!({"resolve": [{"applies": 0, "deletes": 2}]}), &alone(&format!("{publish}, {AT_ONCE}")));
    deploy(json!({"resolve": [{"applies": 0}]}), &alone(published));
    deploy(
        json!({"resolve": [{"outcome": "unchanged", "applies": 0}]}),
        &alone("Resolve, Anything to change?, Delete now or later?, Commit stack"),
    );

    // Other stacks may hold what is deleted.
    let exposed = json!([{"applies": 0, "deletes": 1, "scan": true}]);
    deploy(json!({"resolve": exposed}), &alone(&format!("{publish}, Check for consumers, {AT_ONCE}")));
    let refused = format!("{publish}, Check for consumers, Abort deletes, Deletes failed");
    let script = json!({"resolve": exposed, "strong-ref-scan": [failure("StackHasActiveImportsError")]});
    deploy(script, &alone(&refused).replace(GOOD, BAD));

    // Other runs wait for the stack, and came before.
    let run = deploy(
        json!({"save-state begin": [{"wait": 2}, {"wait": 3, "recover": true}, {}]}),
        &alone(COMMITTED).replace(
            "Lock stacks, Are the stacks locked?",
            "Lock stacks, Are the stacks locked?, Wait in line, Lock stacks, Are the stacks locked?, Wait in line, Lock stacks, \
             Are the stacks locked?",
        ),
    );
    let begins = run.payloads("save-state", "begin");
    assert!(begins.iter().all(|begin| begin["started"] == begins[0]["started"]), "{begins:?}");
    assert!(begins[0]["started"].as_i64().is_some_and(|started| started > 1_700_000_000_000), "{begins:?}");

    // An earlier run died. This one waits for its last invocation and then recovers its calls.
    let recovering = format!(
        "{LOCKED}, Recover stacks [Web: Recover, Recovered?, Recover, Recovered?, Stack recovered], Did all recover?"
    );
    let run = deploy(
        json!({"save-state begin": [{"recover": true}],
               "provision recover": [failure("EarlierInvocationAlive"), {"status": "more"}, {"status": "done"}]}),
        &alone(COMMITTED).replace(LOCKED, &recovering),
    );
    assert_eq!(run.payloads("provision", "recover")[0]["stack"], locked("Web"));

    // Errors that may pass are retried, but not for ever.
    deploy(
        json!({"resolve": [failure("Throttled"), failure("ServiceUnavailable"), {"applies": 0}]}),
        &alone(published),
    );
    let not_applied = |states: &str| {
        format!("{LOCKED}, Deploy stacks [Web: {states}, Abort apply, Apply failed], {ANY_HELD}, {BAD}")
    };
    let run = deploy(json!({"resolve": [failure("Throttled")]}), &not_applied("Resolve"));
    assert_eq!(run.outcome.error.as_deref(), Some("Throttled"));

    // A function reports a failure. The run fails with the complete error.
    let long = "it failed ".repeat(1_000);
    let run = deploy(
        json!({"provision apply": [{"status": "more"}, failed(&long)]}),
        &not_applied("Resolve, Anything to change?, Apply, Applied?, Apply, Applied?"),
    );
    assert_eq!(run.outcome.error.as_deref(), Some("ProvisioningFailed"));
    let cause = run.outcome.cause_json();
    assert_eq!((cause["message"].as_str(), cause["hint"].as_str()), (Some(&*long), Some("h")));
    let details = &cause["details"];
    assert_eq!((&details["logicalId"], &details["told by abort"]), (&json!("L"), &json!(true)));
    assert_eq!(details["stacks"][0]["outcome"], "rolledBack");
    assert_eq!(run.payload("save-state", "abort")["stack"], locked("Web"));

    // The abort fails as well. The run still reports the first error.
    let run = deploy(
        json!({"resolve": [failure("MissingParameter")], "save-state abort": [failure("InternalError")]}),
        &not_applied("Resolve"),
    );
    assert_eq!(run.outcome.error.as_deref(), Some("MissingParameter"));
    assert_eq!(run.outcome.cause_json()["code"], "MissingParameter");
    assert_eq!(run.outcomes(), "Web failed");

    // The clean-up fails, then the commit.
    let not_cleaned = |states: &str| {
        format!("{LOCKED}, Deploy stacks [Web: {states}, Abort deletes, Deletes failed], {ANY_HELD}, {BAD}")
    };
    let run = deploy(
        json!({"resolve": [{"deletes": 1}], "provision apply": [{"deletes": 1}], "provision cleanUp": [failed("m")]}),
        &not_cleaned(&format!("{APPLY}, Delete old resources, Old resources deleted?")),
    );
    assert_eq!(run.outcome.error.as_deref(), Some("ProvisioningFailed"));
    let unchanged = json!({"outcome": "unchanged", "applies": 0});
    let run = deploy(
        json!({"resolve": [unchanged], "save-state commit": [failure("StateConflict")]}),
        &not_cleaned("Resolve, Anything to change?, Delete now or later?, Commit stack"),
    );
    assert_eq!(run.outcome.error.as_deref(), Some("StateConflict"));
    // If the commit publishes too and fails, nothing is published. So stacks that need this one are not started.
    let run = deploy(json!({"save-state commit": [failure("StateConflict")]}), &not_applied(COMMITTED));
    assert_eq!(run.outcome.error.as_deref(), Some("StateConflict"));
    // An answer without a required field is a failure like any other.
    let run = deploy(json!({"save-state commit": [{"row": null}]}), &not_applied(COMMITTED));
    assert_eq!(run.outcome.error.as_deref(), Some("States.QueryEvaluationError"));

    // The result cannot be written, after a success and after a failure.
    let route = alone(COMMITTED).replace(GOOD, "Finish, Explain error, Deploy failed");
    let run = deploy(json!({"save-state finish": [failure("AccessDenied")]}), &route);
    assert_eq!(run.outcome.error.as_deref(), Some("AccessDenied"));
    let run = deploy(
        json!({"resolve": [failure("MissingParameter")], "save-state finish": [failure("AccessDenied")]}),
        &not_applied("Resolve").replace(BAD, "Finish, Explain error, Deploy failed"),
    );
    assert_eq!(run.outcome.error.as_deref(), Some("MissingParameter"));
}

#[test]
fn deploys_that_end_early() {
    let machines = Machines::start().unwrap();
    let deploy = |input: Value, route: &str| machines.check("cdkd-deploy", &input, route);

    // There is no stack to deploy. Then a dry run, which needs no lock.
    let run = deploy(json!({"levels": []}), "Read assembly, Anything to deploy?, Nothing to deploy");
    let nothing =
        json!({"outcome": "unchanged", "stacks": [], "notices": ["read"], "warnings": [], "result": null});
    assert_eq!(run.outcome.output, Some(nothing));
    let run = deploy(
        json!({"dryRun": true, "levels": levels("Db; Web Db")}),
        "Read assembly, Anything to deploy?, Rewrite templates, Which kind of run?, Plan",
    );
    let stacks = json!([{"stack": "Db", "region": "us-east-1"}, {"stack": "Web", "region": "us-east-1"}]);
    assert_eq!(run.outcome.output, Some(json!({"outcome": "planned", "stacks": stacks})));

    // Assets are published before the lock, in as many calls as it takes. With `publishOnly` the run then ends.
    let web = json!([{"stack": "Web", "region": "us-east-1"}]);
    let again =
        json!([{"done": false, "published": 1, "skipped": 3, "left": 2}, {"published": 2, "skipped": 4}]);
    let run = deploy(
        json!({"publish": web, "publishOnly": true, "script": {"publish-assets": again}}),
        "Read assembly, Anything to deploy?, Rewrite templates, Which kind of run?, Publish assets, All published?, Publish assets, All published?, \
         Published assets",
    );
    let answer = run.outcome.output.unwrap();
    assert_eq!(
        (&answer["outcome"], &answer["counts"]),
        (&json!("published"), &json!({"published": 3, "skipped": 3}))
    );
    // A stack with an asset that could not be published has a document that says why. Its later steps get it.
    let unpublished =
        json!([{"stack": "Web", "region": "us-east-1", "documents": {"unpublished.json": "digest"}}]);
    let run = deploy(
        json!({"publish": web, "script": {"publish-assets": [{"stacks": unpublished}]}}),
        &alone(COMMITTED)
            .replace("Which kind of run?, ", "Which kind of run?, Publish assets, All published?, "),
    );
    let stack = &run.whole_payloads("save-state", "begin")[0]["stacks"][0];
    assert_eq!(documents(stack), "unpublished.json");
    deploy(
        json!({"publishOnly": true}),
        "Read assembly, Anything to deploy?, Rewrite templates, Which kind of run?, Published assets",
    );
    let run = deploy(
        json!({"publish": web, "script": {"publish-assets": [failure("AccessDenied")]}}),
        "Read assembly, Anything to deploy?, Rewrite templates, Which kind of run?, Publish assets, Explain error, Deploy failed",
    );
    assert_eq!(run.outcome.error.as_deref(), Some("AccessDenied"));

    // CloudFormation keeps stacks that cannot be adopted.
    let adopted = json!([{"region": "us-east-1", "ids": ["arn"]}]);
    let run = deploy(
        json!({"cloudFormationStacks": adopted, "script": {"resolve adopt": [failure("CannotAdopt")]}}),
        "Read assembly, Anything to deploy?, Rewrite templates, Which kind of run?, Read adopted resources, All resources read?, Check adoption, Is it a dry run?, Plan adoption, Explain error, Deploy failed",
    );
    assert_eq!(run.outcome.error.as_deref(), Some("CannotAdopt"));
    // It deletes the stacks that a run adopts once they are on record.
    let run = deploy(
        json!({"cloudFormationStacks": adopted, "script": {"adopt retain": [{"status": "more"}, {"status": "done"}]}}),
        &alone(COMMITTED)
            .replace(
                "Lock stacks",
                "Read adopted resources, All resources read?, Check adoption, Is it a dry run?, Plan adoption, Retain in CloudFormation, Retained?, Retain in CloudFormation, Retained?, Lock stacks",
            )
            .replace("Deployed", "Delete from CloudFormation, Deleted?, Deployed"),
    );
    assert_eq!(run.outcome.output.unwrap()["outcome"], "deploy");

    // The run is refused before the lock. It fails with the cause that the function gave, and other errors
    // get the same form.
    let refused = |answer: Value| {
        let input = json!({"script": {"read-assembly": [answer]}});
        deploy(input, "Read assembly, Explain error, Deploy failed").outcome
    };
    let outcome = refused(failure("InvalidAssembly"));
    assert_eq!(outcome.error.as_deref(), Some("InvalidAssembly"));
    assert_eq!(outcome.cause_json()["details"]["stack"], "Web");
    let outcome = refused(json!({"raise": ["Odd", "it broke \"here\""]}));
    let cause = json!({"code": "Odd", "message": "it broke \"here\"", "hint": null, "details": {}});
    assert_eq!((outcome.error.as_deref(), outcome.cause_json()), (Some("Odd"), cause));
    let outcome = refused(json!({"run": null}));
    assert_eq!(outcome.error.as_deref(), Some("States.QueryEvaluationError"));
    assert_eq!(outcome.cause_json()["code"], "States.QueryEvaluationError");

    // If one stack cannot be locked, prepared or recovered, no stack is deployed.
    let two = levels("Db; Web Db");
    let run = deploy(
        json!({"levels": two, "script": {"save-state begin": [failure("StackLocked")]}}),
        &HEAD.replace("Are the stacks locked?, Prepare", "Abort all, Deploy failed"),
    );
    assert_eq!(run.outcome.error.as_deref(), Some("StackLocked"));
    let abort = run.payload("save-state", "abort");
    assert_eq!((&abort["stacks"], &abort["error"]["Error"]), (&stacks, &json!("StackLocked")));
    let run = deploy(
        json!({"levels": two, "script": {"resolve prepare": [failure("StackHasActiveImportsError")]}}),
        &format!("{HEAD}, Abort all, Deploy failed"),
    );
    assert_eq!(run.outcome.error.as_deref(), Some("StackHasActiveImportsError"));
    assert_eq!(run.outcome.cause_json()["details"]["told by abort"], true);
    assert_eq!(run.payload("save-state", "abort")["stacks"], json!([locked("Db"), locked("Web")]));
    let run = deploy(
        json!({"levels": two, "script": {"save-state begin": [{"recover": true}],
               "provision recover Db": [failed("m")]}}),
        &HEAD.replace(
            "Prepare",
            "Recover stacks [Db: Recover, Recovered?, Stack not recovered; Web: Recover, Recovered?, \
             Stack recovered], Did all recover?, Abort all, Deploy failed",
        ),
    );
    assert_eq!(run.outcome.error.as_deref(), Some("ProvisioningFailed"));
    let run = deploy(
        json!({"levels": two, "script": {"resolve prepare": [failure("StackHasActiveImportsError")],
               "save-state abort": [failure("InternalError")]}}),
        &format!("{HEAD}, Abort all, Explain error, Deploy failed"),
    );
    assert_eq!(run.outcome.error.as_deref(), Some("StackHasActiveImportsError"));

    // An error that no `Catch` inside a Map handles ends the whole run, and every lock is removed.
    let run = deploy(
        json!({"levels": two, "script": {"provision apply": [{"status": null}]}}),
        &format!(
            "{HEAD}, Any moves or unchanged stacks?, Deploy stacks [Db: Resolve, Anything to change?, Apply, Applied?], Abort all, Deploy failed"
        ),
    );
    assert_eq!(run.outcome.error.as_deref(), Some("States.NoChoiceMatched"));
    assert_eq!(run.payload("save-state", "abort")["stacks"], json!([locked("Db"), locked("Web")]));
}

#[test]
fn deploys_of_several_stacks() {
    let machines = Machines::start().unwrap();
    let deploy = |levels_: &str, script: Value, route: &str| {
        machines.check("cdkd-deploy", &json!({"levels": levels(levels_), "script": script}), route)
    };
    let committed = COMMITTED;
    let cleaned = cleaned();
    let held = held();

    // Producers come first, and each stack is complete at the end of its own deploy.
    let run = deploy(
        "Db; Web Db, Jobs Db",
        json!({"provision apply Db": [{"deletes": 1}], "provision apply Jobs": [{"deletes": 2}]}),
        &format!(
            "{HEAD}, Any moves or unchanged stacks?, Deploy stacks [Db: {cleaned}; Web: {committed}; Jobs: {cleaned}], {ANY_HELD}, \
             {GOOD}"
        ),
    );
    assert_eq!(run.outcomes(), "Db deployed, Web deployed, Jobs deployed");
    assert_eq!(run.turns("deploy"), "Jobs Db, Web Db");
    assert!(run.payloads("save-state", "release").is_empty());
    assert_eq!(run.payload("resolve", "prepare")["stacks"], json!(["Db", "Web", "Jobs"].map(locked)));

    // What other stacks of the run use is deleted after they are deployed. The order follows the imports on
    // record, which are the reverse of the new ones here.
    let holding = json!([{"held": true}]);
    let run = deploy(
        "Db; Web Db; Edge Web",
        json!({"users": {"Web": ["Db"], "Edge": ["Web"]}, "resolve Web": holding, "resolve Edge": holding}),
        &format!(
            "{HEAD}, Any moves or unchanged stacks?, Deploy stacks [Db: {committed}; Web: {held}; \
             Edge: {held}], {ANY_HELD}, Clean up stacks [Web: {CLEAN_UP}; \
             Edge: {CLEAN_UP}], {ALL_STARTED}, {GOOD}"
        ),
    );
    assert_eq!(run.outcomes(), "Db deployed, Web deployed, Edge deployed");
    assert_eq!(run.turns("cleanUp"), "Edge Web");
    let commit = run.payloads("save-state", "commit");
    assert_eq!(commit.iter().map(|payload| &payload["cleaned"]).collect::<Vec<_>>(), [true, true, true]);

    // A proxy stack gets its exports before the consumers start.
    deploy(
        "Db; Web Db",
        json!({"resolve Db": [{"held": true, "proxy": true}]}),
        &format!(
            "{HEAD}, Any moves or unchanged stacks?, Deploy stacks [Db: {APPLY}, Publish proxy stack, Delete now or later?, Applied; \
             Web: {committed}], {ANY_HELD}, Clean up stacks [Db: {CLEAN_UP}], {ALL_STARTED}, {GOOD}"
        ),
    );

    // The producer fails, so its consumer and the consumer of that one are not started. The others are deployed.
    let failing = "Resolve, Anything to change?, Apply, Applied?, Abort apply, Apply failed";
    let run = deploy(
        "Db, Mail; Web Db, Jobs Mail; Edge Web Jobs",
        json!({"provision apply Db": [failed("m")], "resolve Mail": [{"deletes": 1}],
               "provision apply Mail": [{"deletes": 1}], "resolve Jobs": holding, "users": {"Jobs": ["Edge"]}}),
        &format!(
            "{HEAD}, Any moves or unchanged stacks?, Deploy stacks [Db: {failing}; Mail: {cleaned}; Web: Not started; Jobs: {held}; \
             Edge: Not started], {ANY_HELD}, Clean up stacks [Jobs: {HOLD_BACK}], {ALL_STARTED}, Unlock, {BAD}"
        ),
    );
    assert_eq!(run.outcome.status, "FAILED");
    assert_eq!(run.outcome.error.as_deref(), Some("ProvisioningFailed"));
    // A stack that was not started may still use what it imports, so this is not deleted.
    assert_eq!(
        run.outcomes(),
        "Db rolledBack, Mail deployed, Web notStarted, Jobs deletesPending, Edge notStarted"
    );
    assert_eq!(run.outcome.cause_json()["details"]["stacks"].as_array().unwrap().len(), 5);
    assert_eq!(run.payload("save-state", "release")["stacks"], json!([locked("Web"), locked("Edge")]));
    assert_eq!(run.payload("save-state", "abort")["stack"], locked("Db"));

    // The clean-up of a consumer fails. What it may still use is not deleted, but the other stacks are cleaned up.
    let run = deploy(
        "Db, Mail; Web Db, Jobs Mail",
        json!({"users": {"Mail": ["Jobs"], "Db": ["Web"], "Net": ["Db"]}, "resolve Db": holding,
               "resolve Mail": holding, "provision apply Web": [{"deletes": 1}],
               "provision cleanUp Web": [failed("m")], "save-state abort Web": [{"outcome": "deletesPending"}]}),
        &format!(
            "{HEAD}, Any moves or unchanged stacks?, Deploy stacks [Db: {held}; Mail: {held}; Web: {APPLY}, Delete old resources, \
             Old resources deleted?, Abort deletes, Deletes failed; Jobs: {committed}], \
             {ANY_HELD}, Clean up stacks [Mail: {CLEAN_UP}; Db: {HOLD_BACK}], {ALL_STARTED}, {BAD}"
        ),
    );
    assert_eq!(run.outcomes(), "Db deletesPending, Mail deployed, Web deletesPending, Jobs deployed");
    let commits = run.payloads("save-state", "commit");
    let cleaned_of =
        |stack: &str| &commits.iter().find(|payload| payload["stack"] == locked(stack)).unwrap()["cleaned"];
    assert_eq!((cleaned_of("Db"), cleaned_of("Mail")), (&json!(false), &json!(true)));

    // The deletes of two stacks wait, and the second stack uses the first. If the clean-up of the second
    // fails, the first is not cleaned up either.
    let run = deploy(
        "Net; Db Net; Web Db",
        json!({"users": {"Net": ["Db"], "Db": ["Web"]}, "resolve Net": holding, "resolve Db": holding,
               "provision cleanUp Db": [failed("m")], "save-state abort Db": [{"outcome": "deletesPending"}]}),
        &format!(
            "{HEAD}, Any moves or unchanged stacks?, Deploy stacks [Net: {held}; Db: {held}; \
             Web: {committed}], {ANY_HELD}, Clean up stacks [Db: Ready to clean up?, Scan references, Clean up, Cleaned up?, \
             Abort clean-up, Clean-up failed; Net: {HOLD_BACK}], {ALL_STARTED}, {BAD}"
        ),
    );
    assert_eq!(run.outcomes(), "Net deletesPending, Db deletesPending, Web deployed");

    // Two stacks fail. The run reports the first error, although the locks could not be removed either.
    let run = deploy(
        "Db, Mail; Web Db, Jobs Mail",
        json!({"provision apply Db": [failed("first")], "provision apply Jobs": [failed("second")],
               "save-state release": [failure("InternalError")]}),
        &format!(
            "{HEAD}, Any moves or unchanged stacks?, Deploy stacks [Db: {failing}; Mail: {committed}; Web: Not started; \
             Jobs: {failing}], {ANY_HELD}, \
             Unlock, {BAD}"
        ),
    );
    assert_eq!(run.outcome.cause_json()["message"], "first");
    assert_eq!(run.outcomes(), "Db rolledBack, Mail deployed, Web notStarted, Jobs rolledBack");

    // The same name in two regions means two stacks.
    let two = json!([
        [{"stack": "Web", "region": "us-east-1", "needs": []}],
        [{"stack": "Web", "region": "eu-west-1", "needs": ["Web/us-east-1"]}],
    ]);
    let run = machines.run("cdkd-deploy", &json!({"levels": two}));
    assert!(run.outcome.succeeded(), "{}", run.outcome);
    let rows = run.payload("save-state", "finish")["rows"].take();
    let regions: Vec<_> =
        rows.as_array().unwrap().iter().map(|row| row["region"].as_str().unwrap()).collect();
    assert_eq!(regions, ["us-east-1", "eu-west-1"]);
}

#[test]
fn turns_and_unchanged_stacks() {
    let machines = Machines::start().unwrap();
    let deploy = |levels_: &str, script: Value, route: &str| {
        let route = format!("{HEAD}, Any moves or unchanged stacks?, {route}");
        machines.check("cdkd-deploy", &json!({"levels": levels(levels_), "script": script}), &route)
    };
    let unchanged = |stack: &str| json!({"stack": stack, "region": "us-east-1", "outcome": "unchanged"});

    let script = json!({"resolve check": [{"unchanged": [unchanged("Db"), unchanged("Web")]}]});
    let route = HEAD.replace("Lock stacks, Are the stacks locked?, Prepare", GOOD);
    let run =
        machines.check("cdkd-deploy", &json!({"levels": levels("Db; Web Db"), "script": script}), &route);
    assert_eq!(run.outcomes(), "Db unchanged, Web unchanged");
    let script = json!({"resolve prepare": [{"unchanged": [unchanged("Db"), unchanged("Web")]}]});
    let run =
        deploy("Db; Web Db", script, &format!("Unlock unchanged stacks, Deploy stacks, {ANY_HELD}, {GOOD}"));
    assert_eq!(run.outcomes(), "Db unchanged, Web unchanged");

    // An unchanged stack counts as cleaned up, and the stack after it waits for the one before it.
    let needs = json!({"Web/us-east-1": ["Net/us-east-1"], "Jobs/us-east-1": []});
    let run = deploy(
        "Net, Mail; Db Net, Jobs Mail; Web Db",
        json!({"resolve prepare": [{"unchanged": [unchanged("Db"), unchanged("Mail")], "needs": needs}],
               "resolve Net": [{"held": true}], "users": {"Net": ["Db"]}}),
        &format!(
            "Unlock unchanged stacks, Deploy stacks [Net: {}; Jobs: {COMMITTED}; Web: {COMMITTED}], {ANY_HELD}, \
             Clean up stacks [Net: {CLEAN_UP}], {ALL_STARTED}, {GOOD}",
            held()
        ),
    );
    assert_eq!(run.payload("save-state", "release")["stacks"], json!([locked("Mail"), locked("Db")]));
    assert_eq!(run.turns("deploy"), "Web Net");

    // A stack that cannot wait fails alone. If one cannot tell those that wait, the run ends.
    let run = deploy(
        "Db; Web Db",
        json!({"save-state wait": [failure("AccessDenied")]}),
        &format!("Deploy stacks [Db: {COMMITTED}; Web: Abort apply, Apply failed], {ANY_HELD}, {BAD}"),
    );
    assert_eq!(run.outcome.error.as_deref(), Some("AccessDenied"));
    let script = json!({"save-state signal": [failure("AccessDenied")]});
    let run = machines.run("cdkd-deploy", &json!({"levels": levels("Db; Web Db"), "script": script}));
    assert!(run.route().ends_with("Abort all, Deploy failed"), "{}", run.route());
    assert_eq!(run.outcome.error.as_deref(), Some("AccessDenied"));
}

/// Requirement U4: each step gets the digests of all documents that the steps before have written.
#[test]
fn u4_digests_reach_every_later_step() {
    let machines = Machines::start().unwrap();
    let script = json!({
        "save-state begin": [{"recover": true}], "resolve Db": [{"held": true}], "users": {"Db": ["Web"]},
        "provision apply Web": [failed("m")],
    });
    let run = machines.run("cdkd-deploy", &json!({"levels": levels("Db; Web Db"), "script": script}));
    let of = |function: &str, action: &str, at: usize| run.whole_payloads(function, action).swap_remove(at);
    let begun = "begin, provision recover";
    let applied = format!("{begun}, resolve, provision apply, save-state publish");
    assert_eq!(documents(&of("provision", "recover", 0)["stack"]), "begin");
    let prepare = of("resolve", "prepare", 0);
    let read = "read-assembly, rewrite-template";
    assert_eq!((documents(&prepare["run"]), documents(&prepare["stacks"][1])), (read.into(), begun.into()));
    let apply = of("provision", "apply", 0);
    assert_eq!(
        (documents(&apply["run"]), documents(&apply["stack"])),
        (format!("{read}, prepare"), format!("{begun}, resolve"))
    );
    // The deletes of the first stack wait for the others of the run, and the second stack fails.
    assert_eq!(documents(&of("save-state", "commit", 0)["stack"]), applied);
    let finish = of("save-state", "finish", 0);
    assert_eq!(documents(&finish["stacks"][0]), format!("{applied}, save-state commit"));
    let failed = format!("{begun}, resolve, provision apply, save-state abort");
    assert_eq!(documents(&finish["stacks"][1]), failed);

    let run = machines.run("cdkd-destroy", &json!({"levels": levels("Web")}));
    let finish = run.whole_payloads("save-state", "finish").remove(0);
    assert_eq!(documents(&finish["run"]), "prepare");
    assert_eq!(
        documents(&finish["stacks"][0]),
        "begin, resolve, strong-ref-scan, provision cleanUp, save-state commit"
    );
}

#[test]
fn destroys() {
    let machines = Machines::start().unwrap();
    let destroy = |levels_: &str, script: Value, route: &str| {
        machines.check("cdkd-destroy", &json!({"levels": levels(levels_), "script": script}), route)
    };
    let head = "Lock stacks, Are the stacks locked?, Prepare, Is a move unfinished?";
    let gone = "Resolve, Scan references, Clean up, Cleaned up?, Commit";
    let good = "Finish, Did every stack succeed?, Destroyed";
    let bad = "Finish, Did every stack succeed?, Destroy failed";

    let run = destroy(
        "Web",
        json!({"provision cleanUp": [{"status": "more"}, {"status": "done"}]}),
        &format!(
            "{head}, Destroy stacks [Web: Resolve, Scan references, Clean up, Cleaned up?, Clean up, Cleaned up?, Commit], {ALL_STARTED}, {good}"
        ),
    );
    assert_eq!(run.outcome.output.as_ref().unwrap()["stacks"][0]["outcome"], "destroyed");
    assert_eq!(run.payload("save-state", "commit")["stack"], locked("Web"));
    destroy(
        "Web",
        json!({"save-state begin": [{"wait": 2}, {}]}),
        &format!(
            "Lock stacks, Are the stacks locked?, Wait in line, {head}, Destroy stacks [Web: {gone}], {ALL_STARTED}, {good}"
        ),
    );
    destroy(
        "Web",
        json!({"save-state begin": [{"recover": true}]}),
        &format!(
            "Lock stacks, Are the stacks locked?, Recover stacks [Web: Recover, Recovered?, Stack recovered], \
             Did all recover?, Prepare, Is a move unfinished?, Destroy stacks [Web: {gone}], {ALL_STARTED}, {good}"
        ),
    );
    destroy(
        "Web",
        json!({"resolve prepare": [{"moves": 1}]}),
        &format!("{head}, Roll back moves, Destroy stacks [Web: {gone}], {ALL_STARTED}, {good}"),
    );

    let planned = "Lock stacks, Are the stacks locked?, Plan destroy";
    let mut dry = json!({"levels": levels("Web"), "dryRun": true});
    machines.check("cdkd-destroy", &dry, planned);
    dry["script"] = json!({"resolve": [failure("InvalidState")]});
    machines.check("cdkd-destroy", &dry, &format!("{planned}, Abort all, Destroy failed"));

    // The stacks are a chain. Consumers are destroyed first.
    let run = destroy(
        "Edge Web; Web Db; Db",
        json!({}),
        &format!(
            "{head}, Destroy stacks [Edge: {gone}; Web: {gone}; \
             Db: {gone}], {ALL_STARTED}, {good}"
        ),
    );
    assert_eq!(run.outcomes(), "Edge destroyed, Web destroyed, Db destroyed");
    assert_eq!(run.turns("destroy"), "Db Web, Web Edge");

    // The consumer fails, so neither its producer nor the producer of that one is destroyed. The other stacks are.
    let run = destroy(
        "Web Db, Jobs Mail; Db Net, Mail; Net",
        json!({"provision cleanUp Web": [failed("m")]}),
        &format!(
            "{head}, Destroy stacks [Web: Resolve, Scan references, Clean up, Cleaned up?, Abort stack, Stack failed; Jobs: {gone}; \
             Db: Not started; Mail: {gone}; Net: Not started], {ALL_STARTED}, Unlock, {bad}"
        ),
    );
    assert_eq!(
        run.outcomes(),
        "Web rolledBack, Jobs destroyed, Db notStarted, Mail destroyed, Net notStarted"
    );
    assert_eq!(run.payload("save-state", "release")["stacks"], json!([locked("Db"), locked("Net")]));
    assert_eq!(run.outcome.error.as_deref(), Some("ProvisioningFailed"));

    // The run is refused because a stack does not exist, then because a stack outside the run imports from it.
    let run = destroy(
        "Web",
        json!({"save-state begin": [failure("StackNotFound")]}),
        "Lock stacks, Abort all, Destroy failed",
    );
    let abort = run.payload("save-state", "abort");
    assert_eq!((&abort["run"]["operation"], &abort["stacks"]), (&json!("destroy"), &json!([])));
    assert_eq!(run.outcome.error.as_deref(), Some("StackNotFound"));
    let run = destroy(
        "Web Db; Db",
        json!({"resolve prepare": [failure("StackHasActiveImportsError")]}),
        "Lock stacks, Are the stacks locked?, Prepare, Abort all, Destroy failed",
    );
    assert_eq!(run.payload("save-state", "abort")["stacks"], json!([locked("Web"), locked("Db")]));
}

#[test]
fn searches() {
    let machines = Machines::start().unwrap();
    let search = |script: Value, route: &str| machines.check("cdkd-scrub", &json!({"script": script}), route);
    let whole = "List, Examine batches, Finish search, Is there an answer?";
    // Each batch has an execution of its own, and the history of the search does not show its states.
    let of_batches = |run: &Run| -> Vec<String> {
        let api = machines.aws.api();
        let runs =
            api.json(Json::StepFunctions, "ListMapRuns", &json!({"executionArn": run.execution})).unwrap();
        let map = json!({"mapRunArn": runs["mapRuns"][0]["mapRunArn"]});
        let batches = api.json(Json::StepFunctions, "ListExecutions", &map).unwrap();
        let batches = batches["executions"].as_array().unwrap().iter();
        let execution = |batch: &Value| batch["executionArn"].as_str().unwrap().to_owned();
        let history = |execution: String| machines.wait(execution).route();
        batches.map(execution).map(history).collect()
    };

    let run = search(
        json!({"scrub examine": [{"status": "more"}, {"status": "done"}]}),
        &format!("{whole}, Searched"),
    );
    assert_eq!(run.outcome.output, Some(json!({"outcome": "clean"})));
    let slices = of_batches(&run).concat().matches("Examine, Examined?").count();
    assert_eq!(slices, 3, "two batches, of which one was not done at once");
    // A batch that cannot be examined stops no other (requirement S12).
    let run = search(json!({"scrub examine": [failure("StateConflict")]}), &format!("{whole}, Searched"));
    assert_eq!(of_batches(&run), ["Examine, Batch not examined"; 2]);
    let refused = json!({"answer": null, "error": "PlaintextSecretsFound", "cause": "{}"});
    let run = search(json!({"scrub finish": [refused]}), &format!("{whole}, Search failed"));
    assert_eq!(run.outcome.error.as_deref(), Some("PlaintextSecretsFound"));
    let run = search(json!({"scrub list": [failure("InvalidInput")]}), "List, Explain error, Search failed");
    assert_eq!(run.outcome.error.as_deref(), Some("InvalidInput"));

    // A search for changes has the same steps.
    let whole = "List, Check batches, Finish check, Is there an answer?";
    let check = |script: Value, route: &str| machines.check("cdkd-drift", &json!({"script": script}), route);
    let run = check(
        json!({"drift check": [{"status": "more"}, failure("InvalidState")]}),
        &format!("{whole}, Compared"),
    );
    assert_eq!(of_batches(&run).concat().matches("Batch not checked").count(), 2);
    let refused = json!({"answer": null, "error": "DriftFound", "cause": "{}"});
    let run = check(json!({"drift finish": [refused]}), &format!("{whole}, Check failed"));
    assert_eq!(run.outcome.error.as_deref(), Some("DriftFound"));
}

/// Requirements F1 and F2. The bounds leave room for the repeated calls of long runs.
#[test]
fn a_hundred_stacks() {
    let machines = Machines::start().unwrap();
    // The names are as long as those of stages and modules. Every stack needs all ten of the level before.
    let name = |level: usize, index: usize| {
        format!("Company-Production-Stage-Module{level:02}-Service{index:02}-Stack")
    };
    let id = |name: &str| format!("{name}/ap-southeast-1");
    let ten: Value = (0..10)
        .map(|level: usize| {
            (0..10)
                .map(|index| {
                    let needs: Vec<_> = match level.checked_sub(1) {
                        Some(before) => (0..10).map(|index| id(&name(before, index))).collect(),
                        None => Vec::new(),
                    };
                    json!({"stack": name(level, index), "region": "ap-southeast-1", "needs": needs})
                })
                .collect::<Value>()
        })
        .collect();
    let one: Value = [(0..100)
        .map(|index| json!({"stack": name(0, index), "region": "ap-southeast-1", "needs": []}))
        .collect::<Value>()]
    .into_iter()
    .collect();
    let chain: Value = (0..100)
        .map(|index: usize| {
            let needs: Vec<_> = index.checked_sub(1).map(|before| id(&name(before, 0))).into_iter().collect();
            json!([{"stack": name(index, 0), "region": "ap-southeast-1", "needs": needs}])
        })
        .collect();
    let consumers_first: Value = ten.as_array().unwrap().iter().rev().cloned().collect();
    let check = |machine: &str, what: &str, levels: &Value, script: Value, per_stack: usize| {
        let start = std::time::Instant::now();
        let run = machines.run(machine, &json!({"levels": levels, "script": script}));
        let (bytes, whose) = run.largest_payload();
        println!(
            "{what}: {}, {} events, {bytes} bytes ({whose}), {:.1} s",
            run.outcome.status,
            run.history.len(),
            start.elapsed().as_secs_f32()
        );
        assert!(bytes < 200_000, "{what}: {bytes} bytes: {whose}");
        assert!(run.history.len() <= per_stack * 100, "{what}: {} events", run.history.len());
        run
    };
    let deploys = "cdkd-deploy";
    let unchanged = json!({"resolve": [{"outcome": "unchanged", "applies": 0}]});
    let run = check(deploys, "unchanged", &ten, unchanged, 60);
    assert!(run.outcome.succeeded(), "{}", run.outcome);
    let changed = json!({"provision apply": [{"deletes": 1}]});
    let run = check(deploys, "changed, in a chain", &chain, changed, 80);
    assert!(run.outcome.succeeded(), "{}", run.outcome);
    assert_eq!(run.outcome.output.unwrap()["stacks"].as_array().unwrap().len(), 100);
    let run = check("cdkd-destroy", "destroyed", &consumers_first, json!({}), 60);
    assert!(run.outcome.succeeded(), "{}", run.outcome);
    // Every stack fails with a long message.
    let all_fail = json!({"provision apply": [failed(&"it failed ".repeat(300))]});
    let run = check(deploys, "failed", &one, all_fail, 60);
    assert_eq!(run.outcome.error.as_deref(), Some("ProvisioningFailed"));
    assert_eq!(run.outcome.cause_json()["details"]["stacks"].as_array().unwrap().len(), 100);
    assert!(run.outcome.cause.unwrap().len() <= 32_768);
}
