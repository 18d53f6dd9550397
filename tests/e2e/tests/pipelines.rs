//! The examples in `docs/pipelines.md` do what the page says. The programs of others that they call are small scripts here,
//! which note what they are asked to do.

#![allow(clippy::unwrap_used, reason = "what goes wrong in a test's own helpers fails the test")]

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;

use cdkd_e2e::{App, Stack, World, world};
use cdkd_test_support::workspace;
use serde_json::{Value, json};

/// Notes its arguments. If it posts a file as a comment, that is kept, too.
const PROGRAM: &str = r#"#!/bin/bash
echo "$(basename "$0") $*" >> "$CALLS"
if [ -f plan.md ]; then cp plan.md "$CALLS.comment"; fi
"#;

/// Stands for the command line tool of CDK, which needs Node.js.
const CDK: &str = "#!/bin/bash\ncp -r synthesized cdk.out\n";

#[test]
fn the_example_for_github_plans_pull_requests_and_deploys_what_is_merged() {
    let pipeline = example("name: cdkd");
    let job = |name: &str, event: &str| {
        let steps = pipeline["jobs"][name]["steps"].as_array().unwrap();
        let runs = steps.iter().filter(|step| {
            step["if"].as_str().is_none_or(|condition| condition == format!("github.event_name == '{event}'"))
        });
        runs.filter_map(|step| step["run"].as_str()).collect::<String>()
    };
    // The output of one job is a variable of the next.
    let merged = format!(
        "{}ID=$(sed -n s/^id=//p \"$GITHUB_OUTPUT\" | tail -1)\n{}",
        job("plan", "push"),
        job("deploy", "push")
    );
    check("PipelineG", &job("plan", "pull_request"), &merged, "gh pr comment 7 ");
}

#[test]
fn the_example_for_gitlab_plans_merge_requests_and_deploys_what_is_merged() {
    let pipeline = example(".cdkd:");
    let job = |name: &str| {
        let [before, script] = [&pipeline[".cdkd"]["before_script"], &pipeline[name]["script"]];
        let lines = [before, script].into_iter().flat_map(|list| list.as_array().unwrap());
        lines.map(|line| line.as_str().unwrap()).collect::<Vec<_>>().join("\n")
    };
    check("PipelineL", &job("comment"), &[job("plan"), job("deploy")].join("\n"), "curl --fail");
}

/// Returns the example that begins with a line.
fn example(first: &str) -> Value {
    let page = fs::read_to_string(workspace::root().join("docs/pipelines.md")).unwrap();
    let (_, rest) = page.split_once(&format!("```yaml\n{first}")).unwrap();
    let (yaml, _) = rest.split_once("\n```\n").unwrap();
    serde_saphyr::from_str(&format!("{first}{yaml}")).unwrap()
}

/// Runs the script for a proposed change, which must comment the plan, and that for a merged one, which must deploy it.
fn check(stack: &str, plan: &str, deploy: &str, comments: &str) {
    let world = world();
    let topic = json!({ "T": { "Type": "AWS::SNS::Topic" } });
    let folder = world.aws.folder().join(stack);
    prepare(&folder, &App::from(Stack::with(stack, &topic)));

    run(&world, &folder, plan);
    let calls = fs::read_to_string(folder.join("calls")).unwrap();
    assert!(calls.contains("npm ci") && calls.contains(comments), "{calls}");
    let comment = fs::read_to_string(folder.join("calls.comment")).unwrap();
    assert!(comment.starts_with("```\n") && comment.ends_with("\n```\n"), "{comment}");
    assert!(comment.contains("+ T  AWS::SNS::Topic"), "{comment}");
    assert_eq!(world.aws.record(stack).unwrap(), None, "a plan deploys nothing");

    run(&world, &folder, deploy);
    assert!(world.aws.record(stack).unwrap().unwrap()["resources"]["T"].is_object());
}

/// Writes an app, and the programs that its pipeline calls.
fn prepare(folder: &Path, app: &App) {
    let _earlier = fs::remove_dir_all(folder);
    let write = |name: &str, content: &[u8]| {
        let path = folder.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    };
    for (name, content) in app.files() {
        write(&format!("synthesized/{name}"), content.as_ref());
    }
    write("cdk.json", b"{}");
    for (name, program) in [
        ("cdk", CDK),
        ("npm", PROGRAM),
        ("aws", PROGRAM),
        ("gh", PROGRAM),
        ("curl", PROGRAM),
        ("chmod", PROGRAM),
    ] {
        write(&format!("programs/{name}"), program.as_bytes());
        let made = Command::new("chmod").arg("+x").arg(folder.join("programs").join(name)).status().unwrap();
        assert!(made.success());
    }
}

/// Runs a script as the pipelines do, with what they fill in.
fn run(world: &World, folder: &Path, script: &str) {
    let script = script.replace("${{ github.event.number }}", "7");
    assert!(!script.contains("${{"), "{script}");
    let cdkdctl = world.aws.api().cdkdctl().unwrap();
    let program = Path::new(cdkdctl.get_program()).parent().unwrap().to_owned();
    let path = format!(
        "{}:{}:{}",
        folder.join("programs").display(),
        program.display(),
        std::env::var("PATH").unwrap_or_default()
    );
    let environment: BTreeMap<_, _> =
        cdkdctl.get_envs().filter_map(|(name, value)| Some((name.to_owned(), value?.to_owned()))).collect();
    let output = Command::new("bash")
        .args(["-eo", "pipefail", "-c", &script])
        .current_dir(folder)
        .envs(environment)
        .env("PATH", path)
        .env("CALLS", folder.join("calls"))
        .envs(["GITHUB_OUTPUT", "GITHUB_STEP_SUMMARY"].map(|name| (name, folder.join(name))))
        .env("AWS_WEB_IDENTITY_TOKEN_FILE", folder.join("token"))
        .output()
        .unwrap();
    assert!(output.status.success(), "{script}\n{}", String::from_utf8_lossy(&output.stderr));
}
