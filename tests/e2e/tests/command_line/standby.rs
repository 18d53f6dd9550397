//! `cdkdctl` starts the app before the save or beside `tsc`, and gets what `cdk synth` would have written.

#![cfg(unix)]

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use cdkd_e2e::World;
use cdkd_test_support::init_app::{InitApp, Runner, Watching};
use cdkd_test_support::{Options, workspace};
use serde_json::{Value, json};

const IDLE: &str = "Ctrl-C ends it";

fn world_with_assets() -> World {
    let world = World::start(Options::default());
    world.change_settings(&json!({ "s3_settling": 0 }));
    world.aws.api().invoke("cdkd-bootstrap", &json!({})).unwrap();
    world
}

/// Saves something once the next synthesis is prepared. Returns what `watch` has printed until the end of its deploy.
fn after_saving(app: &InitApp<'_>, watching: &Watching, save: impl FnOnce() -> Result<(), String>) -> String {
    watching.wait_until(|| app.is_standing_by()).unwrap();
    let before = watching.output().len();
    save().unwrap();
    watching.wait_until(|| watching.output()[before..].contains(IDLE)).unwrap();
    watching.output().split_off(before)
}

#[test]
fn a_save_goes_live_and_a_type_error_changes_nothing() {
    let world = world_with_assets();
    for (name, runner) in [("Tsx", Runner::Tsx), ("TsNode", Runner::TsNode)] {
        let app = InitApp::create(&world.aws, name, runner).unwrap();
        let mut watching = app.start(app.cdkdctl().unwrap().args(["watch", "--yes", "--no-logs"])).unwrap();

        let said = after_saving(&app, &watching, || app.save_greeting(1));
        assert!(said.contains("a prepared process") && !said.contains("a cold process"), "{said}");
        assert!(said.contains("the synthesis took"), "{said}");
        assert_eq!(app.live().unwrap(), json!([0, 1]), "{said}");

        let ill_typed = "export const GREETING = '2';\nexport const COUNT: number = 'none';\n";
        let said = after_saving(&app, &watching, || app.save("lib/greeting.ts", ill_typed));
        assert!(said.contains("TS2322") && said.contains("SynthesisFailed"), "{said}");
        assert_eq!(app.live().unwrap(), json!([0, 1]));

        if runner == Runner::Tsx {
            // CDK has read the context before this change, which `watch` itself does not look at.
            let said = after_saving(&app, &watching, || {
                app.change_settings(|settings| settings["context"]["greeting"] = json!("4"))?;
                app.save_greeting(3)
            });
            assert_eq!(app.live().unwrap(), json!([0, 4]), "{said}");
        }

        watching.wait_until(|| app.is_standing_by()).unwrap();
        watching.interrupt().unwrap();
        assert!(!app.is_standing_by(), "the folder of the prepared synthesis is left");
    }
}

fn remove_stack_traces(value: &mut Value) {
    match value {
        Value::Array(items) => {
            items.retain(|item| item["type"] != "aws:cdk:creationStack");
            items.iter_mut().for_each(remove_stack_traces);
        }
        Value::Object(fields) => {
            fields.retain(|name, _| !["trace", "stackTrace", "stackTraces"].contains(&name.as_str()));
            fields.values_mut().for_each(remove_stack_traces);
        }
        _ => {}
    }
}

/// Reads all files of an assembly, without stack traces and without CDK's measurements of its own time.
pub(crate) fn read_assembly(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let name = path.to_str().unwrap();
        if path.is_dir() {
            files.extend(read_assembly(&path));
        } else if name.ends_with(".metadata.json") || name.ends_with("validation-report.json") {
            let mut document = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
            remove_stack_traces(&mut document);
            files.insert(path, document.to_string().into_bytes());
        } else if !name.ends_with("performance-counters.json") && path.extension() != Some("lock".as_ref()) {
            files.insert(path.clone(), fs::read(path).unwrap());
        }
    }
    files
}

#[test]
fn a_deploy_gets_the_assembly_of_cdk_synth_and_a_type_error_leaves_none() {
    let world = world_with_assets();
    let app = InitApp::create(&world.aws, "Typed", Runner::Tsx).unwrap();
    let assembly = app.folder.join("cdk.out");
    let deploy = || {
        let output = app.cdkdctl().unwrap().arg("deploy").output().unwrap();
        (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
    };

    for has_cli in [true, false] {
        let (is_deployed, said) = deploy();
        assert!(is_deployed && said.contains("Successfully synthesized") == has_cli, "{said}");
    }
    assert_eq!(app.live().unwrap(), json!([0, 0]));
    let deployed = read_assembly(&assembly);

    app.save("lib/greeting.ts", "export const GREETING = '2';\nexport const COUNT: number = 'none';\n")
        .unwrap();
    let (is_deployed, said) = deploy();
    assert!(!is_deployed && said.contains("TS2322"), "{said}");
    assert_eq!(app.live().unwrap(), json!([0, 0]));
    assert!(!assembly.join("manifest.json").exists());

    app.save_greeting(0).unwrap();
    fs::remove_dir_all(&assembly).unwrap();
    workspace::run(app.cdk().unwrap().args(["synth", "--quiet"])).unwrap();
    assert_eq!(read_assembly(&assembly), deployed);
}

#[test]
fn each_edit_of_the_changing_app_gives_the_assembly_of_cdk_synth() {
    const COMMITS: [&str; 3] = [
        "new-code,add-route,rename-table,add-sam-function,add-alarm,add-schedule,add-linked-stacks,add-tag",
        "new-layer,move-table,remove-sam-function,remove-alarm,remove-schedule,remove-tag,swap-references",
        "rename-data-stack",
    ];
    let world = world_with_assets();
    let app = InitApp::create(&world.aws, "Changing", Runner::Tsx).unwrap();
    for file in ["commits.js", "edits.js", "stage.js", "watched.js"] {
        fs::copy(workspace::root().join("tests/apps/changing").join(file), app.folder.join(file)).unwrap();
    }
    app.change_settings(|settings| settings["app"] = json!("node watched.js")).unwrap();
    app.save("commits.json", "[]").unwrap();
    let watching = app.start(app.cdkdctl().unwrap().args(["watch", "Probe", "--yes", "--no-logs"])).unwrap();
    let assembly = app.folder.join("cdk.out");
    // CDK leaves the files of earlier syntheses, which would hide a missing one.
    let empty = || fs::remove_dir_all(&assembly).and_then(|()| fs::create_dir(&assembly)).unwrap();
    let mut commits: Vec<Vec<&str>> = Vec::new();
    for edits in COMMITS {
        commits.push(edits.split(',').collect());
        let said = after_saving(&app, &watching, || {
            empty();
            app.save("commits.json", &json!(commits).to_string())
        });
        assert!(said.contains("a prepared process") && !said.contains("a cold process"), "{said}");
        assert!(!said.contains("SynthesisFailed"), "{said}");
        watching.wait_until(|| app.is_standing_by()).unwrap();
        assert!(!assembly.join("synth.lock").exists(), "a synthesis that waits keeps no other one out");
        let prepared = read_assembly(&assembly);

        empty();
        let synthesized =
            app.cdk().unwrap().args(["synth", "--quiet", "--exclusively", "Probe"]).output().unwrap();
        assert!(synthesized.status.success(), "{}", String::from_utf8_lossy(&synthesized.stderr));
        let cold = read_assembly(&assembly);
        let different: Vec<_> = cold
            .keys()
            .chain(prepared.keys())
            .filter(|file| cold.get(*file) != prepared.get(*file))
            .collect();
        assert!(cold.len() > 30 && different.is_empty(), "after {edits}: {different:#?}");
    }
}
