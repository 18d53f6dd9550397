//! `cargo xtask test` checks everything that can be checked on one machine with Rust and Python 3.

use std::num::NonZero;
use std::path::PathBuf;
use std::process::Command;
use std::{fs, thread};

use cdkd_test_support::Package;
use cdkd_test_support::workspace::{self, Executable};
use serde_json::{Map, Value, json};

use crate::check::{Check, Outcome, report};

/// Selects all tests but those of the core. A smaller selection would build dependencies again, with other features.
const WORKSPACE: [&str; 4] = ["test", "--workspace", "--exclude", "cdkd-core"];
/// The environment variable that tells test programs how many tests to run at a time.
const TEST_THREADS: &str = "RUST_TEST_THREADS";
/// How many end-to-end tests run on each processor. They spend much of their time waiting.
const TESTS_PER_PROCESSOR: usize = 4;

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
    let mut programs = workspace::executables(workspace::cargo().args(["rules", "--no-run"]))?;
    if arguments.rules {
        return report(&run_programs(&programs, name), name);
    }
    // Tests that wait run beside work that computes.
    let outcomes = thread::scope(|scope| {
        let python = scope.spawn(|| run_python(name));
        programs.extend(workspace::executables(workspace::cargo().args(WORKSPACE).arg("--no-run"))?);
        Package::local()?;
        let (end_to_end, others): (Vec<_>, Vec<_>) = programs
            .into_iter()
            .filter(|program| program.has_tests)
            .partition(|program| program.name == "e2e");
        let others = scope.spawn(move || {
            let mut examples = Check { name: "examples in comments".to_owned(), command: workspace::cargo() };
            examples.command.args(WORKSPACE).arg("--doc").args(name);
            Ok(run_programs(&others, name).into_iter().chain([examples.run_quietly()]).collect())
        });
        let mut outcomes: Vec<Outcome> =
            end_to_end.iter().map(|program| run_end_to_end(program, name)).collect();
        for beside in [others, python] {
            outcomes.extend(beside.join().map_err(|_| "a check panicked")??);
        }
        Ok::<_, String>(outcomes)
    })?;
    report(&outcomes, name)
}

fn check_of(program: &Executable, name: Option<&str>) -> Check {
    let mut command = Command::new(&program.path);
    command.args(name).current_dir(&program.package);
    let package = program.package.strip_prefix(workspace::root()).unwrap_or(&program.package);
    Check { name: format!("{} ({})", package.display(), program.name), command }
}

fn run_programs(programs: &[Executable], name: Option<&str>) -> Vec<Outcome> {
    programs.iter().map(|program| check_of(program, name).run_quietly()).collect()
}

fn run_end_to_end(program: &Executable, name: Option<&str>) -> Outcome {
    let mut check = check_of(program, name);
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
