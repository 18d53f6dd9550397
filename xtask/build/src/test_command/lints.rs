//! The checks that need no build: the tests of the emulator, and the lints of templates, state machines and JavaScript.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use serde_json::{Map, Value, json};

use crate::check::{Check, Outcome};
use crate::{node, workspace};

/// Runs the tests of the emulator. Without a name, also lints the templates, the state machines and the JavaScript.
pub(super) fn run_python(name: Option<&str>) -> Result<Vec<Outcome>, String> {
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
    let node = node::program()?;
    let tool = |name: &str, program: &str, arguments: &[&str]| {
        let mut command = Command::new(&node);
        command.arg(packages.join(".bin").join(program)).args(arguments).current_dir(workspace::root());
        Check { name: name.to_owned(), command }
    };
    let lints = tool("lints of JavaScript", "oxlint", &["--deny-warnings", "--ignore-pattern=**/cdk.out*"]);
    let scripts = [
        "shared/client/src/command/deploy/local/cfn_response.js",
        "shared/client/src/command/app/synthesis/standby/preload.cjs",
    ];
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
