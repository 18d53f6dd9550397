//! `cargo xtask test` checks everything that can be checked on one machine with Rust and Python 3.

#![allow(clippy::print_stdout, reason = "a command line tool talks to its terminal")]

use std::ffi::OsString;
use std::num::NonZero;
use std::path::PathBuf;
use std::process::{Command, Output};
use std::{fs, thread};

use lexopt::prelude::*;
use serde_json::{Map, Value, json};

use crate::BUILT_PROGRAMS;
use crate::check::{Check, Outcome, report};
use crate::workspace::{self, Executable};

const HELP: &str = "\
Usage: cargo xtask test [OPTIONS] [NAME]

Arguments:
  [NAME]  Runs only the tests, in Rust or Python, whose names contain this text

Options:
      --core   Runs only the tests of `shared/core`, which need no emulator, like `cargo core`
  -h, --help   Print help";

/// The environment variable that tells test programs how many tests to run at a time.
const TEST_THREADS: &str = "RUST_TEST_THREADS";
/// How many end-to-end tests run on each processor. With more, functions get too little time to renew their leases.
const TESTS_PER_PROCESSOR: usize = 3;
/// The test programs that need an optimized core.
const SEARCHES: [&str; 4] = ["fuzz", "histories", "lifecycle", "search"];
/// The niceness of tests that only compute. They give way to those that have time limits, and need less processor time
/// when nothing interrupts them.
const COMPUTING: u8 = 19;

#[derive(Default)]
struct Arguments {
    help: bool,
    core: bool,
    name: Option<String>,
}

impl Arguments {
    fn parse(options: &[OsString]) -> Result<Self, lexopt::Error> {
        let mut arguments = Self::default();
        let mut parser = lexopt::Parser::from_args(options);
        while let Some(option) = parser.next()? {
            match option {
                Long("core" | "rules") => arguments.core = true,
                Long("help") | Short('h') => arguments.help = true,
                Value(name) if arguments.name.is_none() => arguments.name = Some(name.string()?),
                _ => return Err(option.unexpected()),
            }
        }
        Ok(arguments)
    }
}

/// Runs all checks, even after one has failed, and prints the result of each.
pub fn run(options: &[OsString]) -> Result<(), String> {
    let arguments = Arguments::parse(options).map_err(|error| format!("{error}\n\n{HELP}"))?;
    let name = arguments.name.as_deref();
    if arguments.help {
        println!("{HELP}");
        return Ok(());
    }
    if arguments.core {
        return report(&run_core_tests(name)?, name);
    }
    // Tests that wait run beside work that computes.
    let outcomes = thread::scope(|scope| {
        let python = scope.spawn(|| run_python(name));
        // Searches need the optimized core anyway, so the whole suite does without a second one.
        let optimized = name.is_none();
        let mut programs = build_tests(optimized, &[])?;
        let built = build_programs(optimized)?;
        let searches: Vec<_> =
            programs.extract_if(.., |program| SEARCHES.contains(&program.name.as_str())).collect();
        let mut examples =
            Check { name: "examples in comments".to_owned(), command: cargo("test", optimized) };
        examples.command.arg("--doc").args(name);
        let mut end_to_end = Vec::new();
        let mut others = Vec::new();
        for program in &programs {
            let mut check = check_of(program, name, 0);
            check.command.env(BUILT_PROGRAMS, &built);
            if program.name == "e2e" { &mut end_to_end } else { &mut others }.push(check);
        }
        others.push(examples);
        let beside = [
            scope.spawn(move || Ok(others.into_iter().map(Check::run_quietly).collect())),
            scope.spawn(move || run_core_tests(name)),
            scope.spawn(move || run_searches(searches, name)),
            python,
        ];
        let mut outcomes: Vec<Outcome> = end_to_end.into_iter().map(run_end_to_end).collect();
        for thread in beside {
            outcomes.extend(thread.join().map_err(|_| "a check panicked")??);
        }
        Ok::<_, String>(outcomes)
    })?;
    report(&outcomes, name)
}

/// Returns a command of cargo for the whole workspace. A smaller selection would build dependencies again, with other features.
///
/// The core is built only as a dependency. Its own tests give `similar` more features, so a command that selected them would
/// compile the core and everything above it a second time.
fn cargo(command: &str, optimized: bool) -> Command {
    let mut cargo = workspace::cargo();
    cargo.args([command, "--workspace", "--exclude=cdkd-core"]);
    cargo.args(optimized.then_some("--config=.cargo/suite.toml"));
    cargo
}

/// Builds the test programs, without that of the core.
fn build_tests(optimized: bool, selection: &[String]) -> Result<Vec<Executable>, String> {
    let built = workspace::executables(cargo("test", optimized).arg("--no-run").args(selection))?;
    Ok(built.into_iter().filter(|program| program.has_tests).collect())
}

/// Builds the programs that end-to-end tests start, and returns their folder.
fn build_programs(optimized: bool) -> Result<PathBuf, String> {
    let built =
        workspace::executables(cargo("build", optimized).args(["--bin=cdkd-local", "--bin=cdkdctl"]))?;
    Ok(built.first().ok_or("cargo built no `cdkdctl`")?.path.with_file_name(""))
}

/// Builds and runs the tests of the core. They take less time than their optimization would.
fn run_core_tests(name: Option<&str>) -> Result<Vec<Outcome>, String> {
    let programs = workspace::executables(workspace::cargo().args(["core", "--no-run"]))?;
    Ok(programs.iter().map(|program| check_of(program, name, COMPUTING).run_quietly()).collect())
}

/// Runs the searches. Those that have a test of this name are first built again with optimization.
fn run_searches(mut searches: Vec<Executable>, name: Option<&str>) -> Result<Vec<Outcome>, String> {
    if name.is_some() {
        let lists_none = |listed: Output| !String::from_utf8_lossy(&listed.stdout).contains(": test");
        searches.retain(|program| {
            !check_of(program, name, 0).command.arg("--list").output().is_ok_and(lists_none)
        });
        let selection: Vec<String> =
            searches.iter().map(|program| format!("--test={}", program.name)).collect();
        if !selection.is_empty() {
            searches = build_tests(true, &selection)?;
        }
    }
    Ok(searches.iter().map(|program| check_of(program, name, COMPUTING).run_quietly()).collect())
}

fn check_of(program: &Executable, name: Option<&str>, niceness: u8) -> Check {
    let mut command = Command::new("nice");
    command.args(["-n", &niceness.to_string()]).arg(&program.path);
    command.args(name).current_dir(&program.package);
    // With these settings of the allocator, the searches take a quarter less time.
    command.env("GLIBC_TUNABLES", "glibc.malloc.tcache_count=2000:glibc.malloc.mxfast=0");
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

/// Runs the tests of the emulator. Without a name, also lints the templates, the state machines and the JavaScript.
fn run_python(name: Option<&str>) -> Result<Vec<Outcome>, String> {
    workspace::python()?;
    let tool = |name: &str, program: &str, arguments: &[&str]| {
        let mut command = Command::new(workspace::python_tool(program));
        command
            .args(arguments)
            .current_dir(workspace::root())
            .env_remove("PYTHONDONTWRITEBYTECODE")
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
        &["infra/template.yaml", "infra/events.yaml", "infra/reader-role.yaml", "--regions", "ALL_REGIONS"],
    );
    let mut machines = tool("state machines", "statelint", &[]);
    for machine in ["deploy", "destroy", "drift", "plan", "scrub"] {
        machines.command.arg(without_variable_numbers(machine)?);
    }
    let [lints, types] = checks_of_javascript()?;
    Ok([emulator, templates, machines, lints, types].map(Check::run_quietly).into())
}

/// Returns the linter for all JavaScript and TypeScript, and the type check of the scripts that have annotations.
fn checks_of_javascript() -> Result<[Check; 2], String> {
    let packages = workspace::npm_packages_of("tests/typescript/tsx")?;
    let node = workspace::node_folder()?.join("node");
    let tool = |name: &str, program: &str, arguments: &[&str]| {
        let mut command = Command::new(&node);
        command.arg(packages.join(".bin").join(program)).args(arguments).current_dir(workspace::root());
        Check { name: name.to_owned(), command }
    };
    let lints = tool("lints of JavaScript", "oxlint", &["--deny-warnings", "--ignore-pattern=**/cdk.out*"]);
    let scripts =
        ["shared/client/src/command/local/cfn_response.js", "shared/client/src/command/standby/preload.cjs"];
    let mut types = tool("types of JavaScript", "tsc", &scripts);
    types.command.args([
        "--allowJs",
        "--checkJs",
        "--noEmit",
        "--skipLibCheck",
        "--strict",
        "--module",
        "nodenext",
    ]);
    types.command.args(["--types", "node", "--typeRoots"]).arg(packages.join("@types"));
    Ok([lints, types])
}

/// Writes a copy of a state machine for `statelint`, and returns its path. The tool does not know that the
/// `Seconds` of a `Wait` state and the `MaxConcurrency` of a `Map` may be expressions (AWS Step Functions Developer Guide,
/// "Wait workflow state" and "Using Map state in Inline mode").
fn without_variable_numbers(machine: &str) -> Result<PathBuf, String> {
    let name = format!("{machine}.asl.json");
    let text = fs::read_to_string(workspace::root().join("statemachine").join(&name));
    let mut definition: Value = serde_json::from_str(&text.map_err(|error| format!("{name}: {error}"))?)
        .map_err(|e| e.to_string())?;
    replace_variable_numbers(&mut definition);
    let copy = workspace::target().join(name);
    fs::write(&copy, definition.to_string()).map_err(|error| format!("{}: {error}", copy.display()))?;
    Ok(copy)
}

fn replace_variable_numbers(scope: &mut Value) {
    for state in scope["States"].as_object_mut().into_iter().flat_map(Map::values_mut) {
        for field in ["Seconds", "MaxConcurrency"] {
            if state[field].is_string() {
                state[field] = json!(1);
            }
        }
        state.get_mut("ItemProcessor").into_iter().for_each(replace_variable_numbers);
    }
}
