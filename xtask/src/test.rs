//! `cargo xtask test` checks everything that can be checked on one machine with Rust and Python 3.

use std::num::NonZero;
use std::path::PathBuf;
use std::process::{Command, Output};
use std::{fs, thread};

use cdkd_build::workspace::{self, Executable};
use cdkd_build::{BUILT_PROGRAMS, local_program};
use serde_json::{Map, Value, json};

use crate::check::{Check, Outcome, report};

/// A smaller selection would build dependencies again, with other features.
const WORKSPACE: [&str; 2] = ["test", "--workspace"];
/// The test programs that need optimization.
const SEARCHES: [&str; 3] = ["fuzz", "lifecycle", "search"];
/// The environment variable that tells test programs how many tests to run at a time.
const TEST_THREADS: &str = "RUST_TEST_THREADS";
/// How many end-to-end tests run on each processor. With more, functions get too little time to renew their leases.
const TESTS_PER_PROCESSOR: usize = 2;

#[derive(clap::Args)]
pub struct Arguments {
    /// Runs only the tests, in Rust or Python, whose names contain this text
    name: Option<String>,
    /// Runs only the tests of `shared/core`, which need no emulator; `cargo rules` does so without building this tool
    #[arg(long)]
    rules: bool,
}

/// Runs all checks, even after one has failed, and prints the result of each.
pub fn run(arguments: &Arguments) -> Result<(), String> {
    let name = arguments.name.as_deref();
    if arguments.rules {
        let programs = workspace::executables(workspace::cargo().args(["rules", "--no-run"]))?;
        let outcomes: Vec<_> = programs.iter().map(|program| check_of(program, name).run_quietly()).collect();
        return report(&outcomes, name);
    }
    // Tests that wait run beside work that computes.
    let outcomes = thread::scope(|scope| {
        let python = scope.spawn(|| run_python(name));
        let mut programs = build(&mut workspace::cargo(), &[])?;
        let built = local_program("cdkdctl")?.with_file_name("");
        let searches: Vec<_> = programs.extract_if(.., |it| SEARCHES.contains(&it.name.as_str())).collect();
        let searches = scope.spawn(move || run_searches(&searches, name));
        let mut examples = Check { name: "examples in comments".to_owned(), command: workspace::cargo() };
        examples.command.args(WORKSPACE).arg("--doc").args(name);
        let (mut end_to_end, mut others) = (Vec::new(), Vec::new());
        for program in &programs {
            let mut check = check_of(program, name);
            check.command.env(BUILT_PROGRAMS, &built);
            if program.name == "e2e" { &mut end_to_end } else { &mut others }.push(check);
        }
        others.push(examples);
        let others = scope.spawn(move || Ok(others.into_iter().map(Check::run_quietly).collect()));
        let mut outcomes: Vec<Outcome> = end_to_end.into_iter().map(run_end_to_end).collect();
        for beside in [others, searches, python] {
            outcomes.extend(beside.join().map_err(|_| "a check panicked")??);
        }
        Ok::<_, String>(outcomes)
    })?;
    report(&outcomes, name)
}

/// Builds test programs.
fn build(cargo: &mut Command, selection: &[String]) -> Result<Vec<Executable>, String> {
    let programs = workspace::executables(cargo.args(WORKSPACE).arg("--no-run").args(selection))?;
    Ok(programs.into_iter().filter(|program| program.has_tests).collect())
}

/// Builds those searches again with optimization that have a test of this name, and runs them.
fn run_searches(searches: &[Executable], name: Option<&str>) -> Result<Vec<Outcome>, String> {
    let lists_none = |listed: Output| !String::from_utf8_lossy(&listed.stdout).contains(": test");
    let selection: Vec<String> = searches
        .iter()
        .filter(|program| !check_of(program, name).command.arg("--list").output().is_ok_and(lists_none))
        .map(|program| format!("--test={}", program.name))
        .collect();
    if selection.is_empty() {
        return Ok(Vec::new());
    }
    let mut cargo = workspace::cargo();
    // In CI clippy has seen this code already, and it optimizes less than the compiler.
    cargo.env_remove("RUSTC_WORKSPACE_WRAPPER").args(["--config", ".cargo/searches.toml"]);
    Ok(build(&mut cargo, &selection)?.iter().map(|program| check_of(program, name).run_quietly()).collect())
}

fn check_of(program: &Executable, name: Option<&str>) -> Check {
    // The searches only compute, so they give way to the tests that have time limits.
    let niceness = if SEARCHES.contains(&program.name.as_str()) { "5" } else { "0" };
    let mut command = Command::new("nice");
    command.args(["-n", niceness]).arg(&program.path);
    command.args(name).current_dir(&program.package);
    let package = program.package.strip_prefix(workspace::root()).unwrap_or(&program.package);
    Check { name: format!("{} ({})", package.display(), program.name), command }
}

fn run_end_to_end(mut check: Check) -> Outcome {
    if std::env::var_os(TEST_THREADS).is_none() {
        let processors = thread::available_parallelism().map_or(1, NonZero::get);
        check.command.env(TEST_THREADS, (TESTS_PER_PROCESSOR * processors).to_string());
    }
    check.run_aloud()
}

/// Runs the tests of the emulator. Without a name, also lints the templates and the state machines.
fn run_python(name: Option<&str>) -> Result<Vec<Outcome>, String> {
    workspace::python()?;
    let tool = |name: &str, program: &str, arguments: &[&str]| {
        let mut command = Command::new(workspace::python_tool(program));
        command
            .args(arguments)
            .current_dir(workspace::root())
            .env("PYTHONPYCACHEPREFIX", workspace::python_cache());
        Check { name: name.to_owned(), command }
    };
    let mut emulator = tool("emulator", "python", &["-m", "unittest", "discover", "-s", "infra/local/tests"]);
    if let Some(name) = name {
        emulator.command.args(["-k", name]);
        return Ok(vec![emulator.run_quietly()]);
    }
    let templates = tool(
        "templates",
        "cfn-lint",
        &["infra/template.yaml", "infra/events.yaml", "infra/reader-role.yaml"],
    );
    let mut machines = tool("state machines", "statelint", &[]);
    for machine in ["deploy", "destroy", "drift", "scrub"] {
        machines.command.arg(without_variable_pauses(machine)?);
    }
    Ok([emulator, templates, machines].map(Check::run_quietly).into())
}

/// Writes a copy of a state machine for `statelint`, and returns its path. The tool does not know that the
/// `Seconds` of a `Wait` state may be an expression (AWS Step Functions Developer Guide, "Wait workflow
/// state").
fn without_variable_pauses(machine: &str) -> Result<PathBuf, String> {
    let name = format!("{machine}.asl.json");
    let text = fs::read_to_string(workspace::root().join("statemachine").join(&name));
    let mut definition: Value = serde_json::from_str(&text.map_err(|error| format!("{name}: {error}"))?)
        .map_err(|e| e.to_string())?;
    for state in definition["States"].as_object_mut().into_iter().flat_map(Map::values_mut) {
        if state["Type"] == "Wait" && state["Seconds"].is_string() {
            state["Seconds"] = json!(1);
        }
    }
    let copy = workspace::target().join(name);
    fs::write(&copy, definition.to_string()).map_err(|error| format!("{}: {error}", copy.display()))?;
    Ok(copy)
}
