//! Tests that check the files beside the code.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use cdkd_core::Code;
use cdkd_core::error::Kind;
use cdkd_test_support::workspace;
use serde_json::{Map, Value};

const MACHINES: [&str; 5] = ["deploy", "destroy", "drift", "plan", "scrub"];
/// Those that examine all stacks.
const SEARCHES: [&str; 2] = ["drift", "scrub"];

/// The letters of the groups in `tests/requirements.md`. The name of a requirement is its letter and a number.
const GROUPS: &str = "EGSATLPFU";

/// The line in `tests/requirements.md` that marks a requirement without a test.
const NOT_BUILT: &str = "Not built yet.";

/// Marks of comments that cite notes which were never part of this repository.
const FOREIGN_NOTES: [&str; 6] = ["DESIGN", "`LIMITS`", "`BUILD`", "`seeds`", "seeds/", "(seed, \""];

/// Returns the states of a machine: those at the top level first, then those of each Map.
fn scopes(machine: &str) -> Vec<Map<String, Value>> {
    let path = workspace::root().join(format!("statemachine/{machine}.asl.json"));
    let mut definition: Value = serde_json::from_str(&fs::read_to_string(path).unwrap()).unwrap();
    assert_eq!(definition["QueryLanguage"], "JSONata");
    let Value::Object(states) = definition["States"].take() else { panic!("{machine} has no states") };
    let mut scopes = vec![states];
    let mut next = 0;
    while let Some(scope) = scopes.get(next) {
        let inner: Vec<_> = scope
            .values()
            .filter_map(|state| state["ItemProcessor"]["States"].as_object().cloned())
            .collect();
        scopes.extend(inner);
        next += 1;
    }
    scopes
}

/// Returns all states of a machine.
fn states(machine: &str) -> Vec<(String, Value)> {
    scopes(machine).into_iter().flatten().collect()
}

/// Returns the variables that a state assigns, also in its `Catch` and `Choices`.
fn assigned(state: &Value) -> BTreeSet<&str> {
    let clauses = ["Catch", "Choices"].into_iter().filter_map(|field| state[field].as_array()).flatten();
    clauses
        .chain([state])
        .filter_map(|place| place["Assign"].as_object())
        .flat_map(|assigned| assigned.keys().map(String::as_str))
        .collect()
}

/// Returns the error names of all entries of a `Retry` or `Catch`.
fn names(entries: &Value) -> BTreeSet<&str> {
    let entries = entries.as_array().into_iter().flatten();
    entries
        .flat_map(|entry| entry["ErrorEquals"].as_array().into_iter().flatten())
        .filter_map(Value::as_str)
        .collect()
}

/// Whether a task tells other stacks to go on. If it fails, its whole Map has to fail, or they would wait for ever.
fn is_signal(state: &Value) -> bool {
    matches!(state["Arguments"]["Payload"]["action"].as_str(), Some("signal" | "signalProducers"))
}

/// Whether a Map has the stacks of a wave. If it fails, so does the Map around it.
fn is_in_wave(state: &Value) -> bool {
    state["Items"] == "{% $given.items %}"
}

#[test]
fn every_task_retries_what_may_pass_and_catches_the_rest() {
    let retryable = Code::ALL.iter().filter(|code| code.kind() == Kind::Retryable).map(|code| code.name());
    let service =
        ["Lambda.ServiceException", "Lambda.TooManyRequestsException", "Lambda.Unknown", "Sandbox.Timedout"];
    let retried: BTreeSet<&str> = retryable.chain(service).collect();
    let final_codes: BTreeSet<&str> =
        Code::ALL.iter().filter(|code| code.kind() != Kind::Retryable).map(|code| code.name()).collect();
    for machine in MACHINES {
        for (name, state) in states(machine).iter().filter(|(_, state)| state["Type"] == "Map") {
            let caught = BTreeSet::from_iter((!is_in_wave(state)).then_some("States.ALL"));
            assert_eq!(names(&state["Catch"]), caught, "{machine}, {name}");
        }
        for (name, state) in states(machine).iter().filter(|(_, state)| state["Type"] == "Task") {
            let retry = names(&state["Retry"]);
            let missing: Vec<_> = retried.difference(&retry).collect();
            assert!(missing.is_empty(), "{machine}, {name}: does not retry {missing:?}");
            let vain: Vec<_> = retry.intersection(&final_codes).collect();
            assert!(vain.is_empty(), "{machine}, {name}: retries {vain:?} in vain");
            let caught = BTreeSet::from_iter((!is_signal(state)).then_some("States.ALL"));
            assert_eq!(names(&state["Catch"]), caught, "{machine}, {name}");
            assert!(state["TimeoutSeconds"].is_u64(), "{machine}, {name}: waits for ever");
        }
    }
}

/// Whether every way from a state ends in the abort of the stack. At most a rollback may come before it.
fn leads_to_abort<'a>(scope: &'a Map<String, Value>, name: &'a str, seen: &mut BTreeSet<&'a str>) -> bool {
    let state = &scope[name];
    let action = &state["Arguments"]["Payload"]["action"];
    if action == "abort" || !seen.insert(name) {
        return true;
    }
    let is_on_the_way = state["Type"] == "Choice" || action == "awaitConsumers" || action == "rollBack";
    let choices = state["Choices"].as_array().into_iter().flatten().map(|choice| &choice["Next"]);
    let mut following = choices.chain([&state["Default"], &state["Next"]]).filter_map(Value::as_str);
    is_on_the_way && following.all(|next| leads_to_abort(scope, next, seen))
}

#[test]
fn every_failure_under_the_lock_is_aborted() {
    // These states come before the lock, or after the last stack was unlocked, or remove their locks themselves.
    let without_lock = [
        "Reserve place",
        "Read assembly",
        "Convert records",
        "Rewrite templates",
        "Plan",
        "Join line",
        "Publish assets",
        "Check for changes",
        "Read adopted resources",
        "Check adoption",
        "Plan adoption",
        "Retain in CloudFormation",
        "Unlock",
        "Finish",
        "Delete from CloudFormation",
        "Abort all",
    ];
    // A search takes the lock of a stack and removes it in one invocation.
    for machine in MACHINES.into_iter().filter(|machine| !SEARCHES.contains(machine)) {
        let scopes = scopes(machine);
        for (depth, scope) in scopes.iter().enumerate() {
            let fallible =
                scope.iter().filter(|(_, state)| ["Task", "Map"].iter().any(|kind| state["Type"] == *kind));
            for (name, state) in fallible.filter(|(_, state)| !is_signal(state) && !is_in_wave(state)) {
                let next = state["Catch"][0]["Next"].as_str().unwrap();
                let aborts = if depth == 0 {
                    // After a failed look at the alarms, the stacks are committed without their deletes.
                    without_lock.contains(&name.as_str()) || next == "Abort all" || name == "Watch alarms"
                } else {
                    // An iteration handles the errors of its stack and never fails, so no other stack is interrupted.
                    let then = scope[next]["Next"].as_str().map(|then| &scope[then]["Choices"][0]["Next"]);
                    let signals = then.and_then(Value::as_str).is_some_and(|task| is_signal(&scope[task]));
                    let told = scope[next]["Type"] == "Pass" && (scope[next]["End"] == true || signals);
                    // What fails before the turn of a stack is tried again in that turn.
                    let is_repeated =
                        ["Resolve early", "Create early"].iter().any(|step| name.starts_with(step))
                            && next.starts_with("Wait for earlier stacks");
                    // The rollback follows each restore. It tries again, and aborts if that fails too.
                    let is_left_to_roll_back = told && next.starts_with("Restored");
                    is_repeated
                        || is_left_to_roll_back
                        || leads_to_abort(scope, next, &mut BTreeSet::new())
                        || (told && (name.starts_with("Abort ") || name.starts_with("Recover")))
                };
                assert!(aborts, "{machine}, {name}: a failure leads to {next}");
            }
        }
    }
}

#[test]
fn names_and_variables_are_of_one_scope() {
    for machine in MACHINES {
        let mut names = BTreeSet::new();
        for (name, _) in states(machine) {
            assert!(names.insert(name.clone()), "{machine}: two states are called {name}");
        }
        // Step Functions refuses a variable of a Map if one outside has the same name.
        let scopes = scopes(machine);
        let outside: BTreeSet<_> = scopes[0].values().flat_map(assigned).collect();
        for (name, state) in scopes[1..].iter().flatten() {
            let both: Vec<_> = assigned(state).intersection(&outside).copied().collect();
            assert!(both.is_empty(), "{machine}, {name}: assigns {both:?} of the scope around it");
            assert!(state.get("QueryLanguage").is_none(), "{machine}, {name}");
        }
    }
}

#[test]
fn only_searches_and_waves_need_several_histories() {
    for machine in MACHINES {
        for (name, state) in states(machine).iter().filter(|(_, state)| state["Type"] == "Map") {
            let mut processor = state["ItemProcessor"].as_object().unwrap().clone();
            // The stacks of a small run or of a wave are few enough for one history. A search examines all that there are.
            let at_once = &state["MaxConcurrency"];
            let (mode, is_limited) = if SEARCHES.contains(&machine) {
                ("DISTRIBUTED", at_once == 20)
            } else if name == "Wave" {
                ("DISTRIBUTED", at_once == 1)
            } else {
                let limit = if is_in_wave(state) { "$given.atOnce" } else { "$min($filter([$capacity," };
                ("INLINE", at_once.to_string().contains(limit))
            };
            assert!(is_limited, "{machine}, {name}");
            assert_eq!(processor["ProcessorConfig"]["Mode"], mode, "{machine}, {name}");
            processor.retain(|field, _| !["ProcessorConfig", "StartAt", "States"].contains(&field.as_str()));
            assert!(processor.is_empty(), "{machine}, {name}: {processor:?}");
        }
    }
}

/// A `Map` costs events for each of its items. The items are stacks, so the number of resources costs none; the test
/// `a_hundred_stacks` of `cdkd-test-support` counts what a stack costs.
#[test]
fn f2_no_map_runs_over_resources() {
    for machine in MACHINES {
        for (name, state) in states(machine).iter().filter(|(_, state)| state["Type"] == "Map") {
            let items = state["Items"].as_str().unwrap();
            let few = ["$stacks", "$states.input.batches", "$states.input.items", "$given.items"];
            assert!(few.iter().any(|few| items.contains(few)), "{machine}, {name}: runs over {items}");
        }
    }
}

#[test]
fn states_say_what_they_are_for() {
    for machine in MACHINES {
        for (name, state) in &states(machine) {
            assert!(state["Comment"].as_str().is_some_and(|comment| comment.len() > 10), "{machine}, {name}");
        }
    }
}

#[test]
fn the_template_fills_in_every_function() {
    let template = fs::read_to_string(workspace::root().join("infra/template.yaml")).unwrap();
    for machine in MACHINES {
        let (_, resource) = template.split_once(&format!("StateMachineName: cdkd-{machine}\n")).unwrap();
        let (_, substitutions) = resource.split_once("DefinitionSubstitutions:\n").unwrap();
        let (substitutions, _) = substitutions.split_once("\n\n").unwrap();
        let given: BTreeSet<_> =
            substitutions.lines().filter_map(|line| line.trim().split(':').next()).collect();
        let states = states(machine);
        let used: BTreeSet<_> = states
            .iter()
            .filter_map(|(_, state)| {
                state["Arguments"]["FunctionName"].as_str()?.strip_prefix("${")?.strip_suffix('}')
            })
            .collect();
        assert_eq!(given, &used | &["Partition"].into(), "{machine}");
        assert!(!states.iter().any(|(_, state)| state.to_string().contains("arn:aws:")), "{machine}");
        let (_, policy) = template.split_once("PolicyName: cdkd-machines\n").unwrap();
        let (policy, _) = policy.split_once("\n\n").unwrap();
        for function in used {
            assert!(
                policy.contains(&format!("!GetAtt {function}.Arn")),
                "the machines may not call {function}"
            );
        }
    }
}

#[test]
fn every_code_has_its_page() {
    let folder = workspace::root().join("docs/reference/errors");
    let mut pages = BTreeSet::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_str().unwrap().to_owned();
        if name == "README.md" {
            continue;
        }
        let text = fs::read_to_string(&path).unwrap();
        assert_eq!(
            text.lines().find(|line| line.starts_with('#')),
            Some(&*format!("# {}", name.trim_end_matches(".md")))
        );
        for section in ["## What happened", "## Why", "## What to do", "## Example"] {
            assert!(text.lines().any(|line| line == section), "{name} has no section `{section}`");
        }
        pages.insert(name);
    }
    let codes: BTreeSet<String> = Code::ALL.iter().map(|code| format!("{}.md", code.name())).collect();
    assert_eq!(pages, codes);
}

/// Returns the sources and documents that people write, with their paths from the root.
pub(crate) fn sources() -> Vec<(String, String)> {
    let root = workspace::root();
    let mut sources = Vec::new();
    let mut folders = vec![root.to_path_buf()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).unwrap() {
            let path = entry.unwrap().path();
            let name = path.strip_prefix(root).unwrap().to_str().unwrap().replace('\\', "/");
            if path.is_dir() {
                let is_hidden = path.file_name().unwrap().to_str().unwrap().starts_with('.');
                // What cargo, npm and CDK write is not checked.
                if !is_hidden && !path.ends_with("node_modules") && name != "target" && name != "tests/apps" {
                    folders.push(path);
                }
            } else if path.extension().is_some_and(|extension| {
                ["rs", "py", "md", "yaml", "json", "toml", "html"].iter().any(|kind| extension == *kind)
            }) {
                sources.push((name, fs::read_to_string(&path).unwrap()));
            }
        }
    }
    assert!(sources.len() > 200, "only {} sources were found", sources.len());
    sources
}

/// Returns the requirements of `tests/requirements.md`, and whether each is marked as not built.
fn requirements() -> BTreeMap<String, bool> {
    let page = fs::read_to_string(workspace::root().join("tests/requirements.md")).unwrap();
    let mut requirements = BTreeMap::new();
    for requirement in page.split("\n### ").skip(1) {
        let (heading, text) = requirement.split_once('\n').unwrap();
        let (number, _title) = heading
            .split_once(": ")
            .unwrap_or_else(|| panic!("tests/requirements.md: `{heading}` has no title"));
        assert!(
            is_requirement(number),
            "tests/requirements.md: `{number}` is not one of the letters {GROUPS} and a number"
        );
        let is_marked = text.lines().any(|line| line == NOT_BUILT);
        assert!(
            requirements.insert(number.to_owned(), is_marked).is_none(),
            "tests/requirements.md has {number} twice"
        );
    }
    requirements
}

fn is_requirement(word: &str) -> bool {
    word.strip_prefix(|letter| GROUPS.contains(letter))
        .is_some_and(|number| !number.is_empty() && number.bytes().all(|digit| digit.is_ascii_digit()))
}

/// Returns the requirements that a text cites: `requirement E24`, `requirements L1 and L13`, `(E10, E28)`, or
/// `E28: …` at the beginning of a comment or message. A number alone does not count, because `S3` and `P1`
/// are also other things.
fn cited(text: &str) -> BTreeSet<&str> {
    let mut cited = BTreeSet::new();
    let mut in_list = false;
    for word in text.split_whitespace() {
        let bare = word.trim_matches(|letter: char| !letter.is_ascii_alphanumeric());
        if bare.is_empty() {
            // A list may continue in the next line of a comment.
            continue;
        }
        let begins = word.trim_start_matches('"').strip_prefix(bare) == Some(":");
        if is_requirement(bare) && (in_list || begins || word.starts_with('(')) {
            cited.insert(bare);
            in_list = !word.ends_with([')', '.', ':', ';']);
        } else {
            let is_keyword = ["requirement", "requirements", "rule", "rules"]
                .contains(&bare.to_ascii_lowercase().as_str());
            in_list = is_keyword || (in_list && bare == "and");
        }
    }
    cited
}

/// Returns the requirements that the tests of a source show. The names of these functions begin with them, as in `a7_a8_…`.
fn shown(text: &str) -> BTreeSet<String> {
    let names = text.lines().filter_map(|line| {
        let line = line.trim_start();
        let rust = line.strip_prefix("async ").unwrap_or(line).strip_prefix("fn ");
        rust.or_else(|| line.strip_prefix("def test_"))
    });
    names
        .flat_map(|name| name.split('_').map(str::to_ascii_uppercase).take_while(|word| is_requirement(word)))
        .collect()
}

fn is_page(path: &str) -> bool {
    Path::new(path).extension().is_some_and(|extension| extension == "md")
}

#[test]
fn every_requirement_that_is_cited_is_in_the_list() {
    let requirements = requirements();
    let mut unknown = Vec::new();
    for (path, text) in sources() {
        let tests = shown(&text);
        let numbers: BTreeSet<&str> =
            cited(&text).into_iter().chain(tests.iter().map(String::as_str)).collect();
        let missing = numbers.into_iter().filter(|number| !requirements.contains_key(*number));
        unknown.extend(missing.map(|number| format!("{number} in {path}")));
    }
    assert!(
        unknown.is_empty(),
        "tests/requirements.md does not have these requirements: correct the number, or describe the requirement there: {unknown:#?}"
    );
}

#[test]
fn every_requirement_has_a_test_or_is_marked_as_not_built() {
    let tested: BTreeSet<String> = sources().iter().flat_map(|(_, text)| shown(text)).collect();
    let mut untested = Vec::new();
    let mut built = Vec::new();
    for (number, is_marked) in requirements() {
        match (tested.contains(&number), is_marked) {
            (false, false) => untested.push(number),
            (true, true) => built.push(number),
            _ => {}
        }
    }
    assert!(
        untested.is_empty(),
        "no test has a name that begins with the number of these requirements: write one (`fn e24_…`), or put the line \
         `{NOT_BUILT}` below their headings in tests/requirements.md: {untested:?}"
    );
    assert!(
        built.is_empty(),
        "these requirements have a test now: remove the line `{NOT_BUILT}` below their headings in tests/requirements.md: {built:?}"
    );
}

#[test]
fn what_is_cited_can_be_opened() {
    let root = workspace::root();
    let mut wrong = Vec::new();
    for (path, text) in sources().iter().filter(|(path, _)| path != "xtask/src/tidy.rs") {
        for (line, number) in text.lines().zip(1..) {
            let notes = FOREIGN_NOTES.iter().filter(|note| line.contains(**note));
            wrong.extend(notes.map(|note| format!("{path}:{number}: {note}")));
            let words =
                line.split(|letter: char| !letter.is_ascii_alphanumeric() && !"/-_.".contains(letter));
            let pages = words
                .map(|word| word.trim_end_matches('.'))
                .filter(|word| word.starts_with("docs/") && is_page(word));
            wrong.extend(
                pages.filter(|page| !root.join(page).exists()).map(|page| format!("{path}:{number}: {page}")),
            );
        }
    }
    assert!(
        wrong.is_empty(),
        "readers cannot open what these lines cite: name a page of `docs/` or the title of a public page, or say the \
         reason itself: {wrong:#?}"
    );
}

#[test]
fn every_link_of_a_document_leads_somewhere() {
    let root = workspace::root();
    let mut linked = BTreeSet::new();
    for (path, text) in sources().iter().filter(|(path, _)| is_page(path)) {
        let folder = root.join(path).parent().unwrap().to_path_buf();
        for link in text.split("](").skip(1).filter_map(|rest| rest.split([')', '#']).next()) {
            if !link.is_empty() && !link.contains("://") {
                let target = folder.join(link);
                assert!(target.exists(), "{path} links to {link}, which does not exist");
                linked.insert((path.clone(), target));
            }
        }
    }
    let index = "docs/contributing/decisions/README.md";
    for entry in fs::read_dir(root.join("docs/contributing/decisions")).unwrap() {
        let page = entry.unwrap().path();
        let is_listed = page.ends_with("README.md") || linked.contains(&(index.to_owned(), page.clone()));
        assert!(is_listed, "{index} does not list {}", page.display());
    }
}

/// A library without tests says `test = false` or `doctest = false`, because cargo would go through it again. That must hide no
/// test.
#[test]
fn no_manifest_hides_a_test() {
    let grep = |text: &str, place: &str| {
        let mut grep = std::process::Command::new("grep");
        let found = grep.args(["-rlE", text]).args(place.split(' ')).current_dir(workspace::root()).output();
        String::from_utf8(found.unwrap().stdout).unwrap()
    };
    for (setting, test) in [("^test = false", r"#\[(tokio::)?test"), ("^doctest = false", "^ *//[/!] ```")] {
        let manifests = grep(setting, "--include=Cargo.toml functions shared tests xtask");
        assert!(manifests.contains("functions/"));
        for manifest in manifests.lines() {
            // `cargo xtask test` builds each `[[test]]`, whatever it says.
            let text = fs::read_to_string(workspace::root().join(manifest)).unwrap();
            let mut tables = text.split("\n[").filter(|table| !table.starts_with("[test]]"));
            if !tables.any(|table| table.contains(&setting.replace('^', "\n"))) {
                continue;
            }

            for file in grep(test, &manifest.replace("Cargo.toml", "src")).lines() {
                let source = fs::read_to_string(workspace::root().join(file)).unwrap();
                let is_harmless = setting.contains("doctest") && has_only_text_blocks(&source);
                assert!(is_harmless, "{manifest} hides a test in {file}");
            }
        }
    }
}

/// Whether all fenced blocks in the comments of a file are marked as `text`. Rustdoc runs none of those.
fn has_only_text_blocks(source: &str) -> bool {
    let comments = source.lines().map(|line| line.trim_start_matches([' ', '/', '!']));
    let mut opening_fences = comments.filter(|comment| comment.starts_with("```")).step_by(2);
    opening_fences.all(|fence| fence == "```text")
}

/// The functions are required to be built on these packages, so none may be replaced to save build time.
#[test]
fn the_functions_use_the_ordered_packages() {
    const ORDERED: [&str; 9] = [
        "lambda_runtime",
        "aws_lambda_events",
        "tokio",
        "aws-sdk-s3",
        "aws-sdk-sts",
        "aws-sdk-cloudformation",
        "aws-sdk-ecr",
        "serde_json",
        "tracing",
    ];
    let sources = sources();
    // Every function is built from its own crate and from `shared/aws`.
    let crates = sources.iter().filter_map(|(path, manifest)| {
        let folder = path.strip_suffix("Cargo.toml")?;
        let (_, dependencies) = manifest.split_once("\n[dependencies]\n")?;
        (folder.starts_with("functions/") || folder == "shared/aws/")
            .then(|| (format!("{folder}src/"), dependencies.split("\n[").next().unwrap()))
    });
    let crates: Vec<_> = crates.collect();
    let is_used = |package: &str, item: &str| {
        let declares = |line: &str| line.split(['.', ' ']).next() == Some(package);
        let folders = crates.iter().filter(|(_, dependencies)| dependencies.lines().any(declares));
        folders
            .flat_map(|(folder, _)| sources.iter().filter(move |(path, _)| path.starts_with(folder)))
            .flat_map(|(_, code)| code.split("#[cfg(test)]").next().unwrap().lines())
            .any(|line| !line.trim_start().starts_with("//") && line.contains(item))
    };
    for package in ORDERED {
        assert!(
            is_used(package, &format!("{}::", package.replace('-', "_"))),
            "no function uses `{package}`"
        );
    }
    for events in ["eventbridge", "s3", "sqs"] {
        assert!(is_used("aws_lambda_events", &format!("aws_lambda_events::{events}::")), "{events}");
    }
    let workspace = fs::read_to_string(workspace::root().join("Cargo.toml")).unwrap();
    let line = workspace.lines().find(|line| line.starts_with("aws_lambda_events ")).unwrap();
    assert!(
        line.ends_with(r#"default-features = false, features = ["eventbridge", "s3", "sqs"] }"#),
        "{line}"
    );
}
