//! `cargo xtask synth` synthesizes the cloud assemblies of the sample apps, as the CDK command line tool would.
//!
//! Every folder of `tests/apps` with an `app.js` is an app. An app may have several variants: its
//! `variants.json` maps the name of each output folder to the context keys that this variant sets. Without
//! this file there is one variant, `cdk.out`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use cdkd_test_support::{cdk, node};
use serde_json::{Map, Value, json};

/// Installs what `tests/apps/package-lock.json` pins and synthesizes every variant of every app.
///
/// The results are committed, so they have to be the same on every machine. It is an error if an assembly or
/// the lock file contains a path or an address of this machine.
pub fn run() -> Result<(), String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().ok_or("xtask has no parent folder")?;
    let apps = root.join("tests/apps");
    execute(Command::new("npm").arg("ci").env("PATH", node::path_after(&[])?).current_dir(&apps))?;
    // `tests/apps/.npmrc` tells npm to leave these fields out.
    if read(&apps.join("package-lock.json"))?.contains("\"resolved\"") {
        return Err("`tests/apps/package-lock.json` names the registry of this machine (`resolved`)".into());
    }
    for app in entries(&apps)? {
        if !app.join("app.js").is_file() {
            continue;
        }
        for (folder, context) in variants(&app)? {
            let output = app.join(folder);
            println!("{}", output.strip_prefix(root).unwrap_or(&output).display());
            synthesize(&app, &output, context)?;
            strip_traces(&output)?;
            remove_added_assets(&output)?;
            refuse_mention(&output, &root.to_string_lossy())?;
        }
    }
    Ok(())
}

fn variants(app: &Path) -> Result<Map<String, Value>, String> {
    let path = app.join("variants.json");
    if !path.is_file() {
        return Ok(Map::from_iter([("cdk.out".into(), json!({}))]));
    }
    serde_json::from_str(&read(&path)?).map_err(|error| format!("{}: {error}", path.display()))
}

fn synthesize(app: &Path, output: &Path, variant: Value) -> Result<(), String> {
    if output.exists() {
        // Synthesis does not remove the files of stacks that no longer exist.
        fs::remove_dir_all(output).map_err(|error| format!("{}: {error}", output.display()))?;
    }
    // These are the defaults of the CDK command line tool, but without stack traces, which contain paths.
    let mut context = json!({
        "aws:cdk:enable-path-metadata": true,
        "aws:cdk:enable-asset-metadata": true,
        "aws:cdk:version-reporting": true,
        "aws:cdk:disable-stack-trace": true,
    });
    if let (Some(context), Value::Object(variant)) = (context.as_object_mut(), variant) {
        context.extend(variant);
    }
    execute(
        Command::new(node::program()?)
            .arg("app.js")
            .current_dir(app)
            .env("CDK_OUTDIR", output)
            .env("CDK_CONTEXT_JSON", context.to_string())
            .env_remove("CDK_DEFAULT_ACCOUNT")
            .env_remove("CDK_DEFAULT_REGION"),
    )
}

/// Removes the stack traces from the metadata files. They contain paths of this machine and cannot be turned off.
fn strip_traces(folder: &Path) -> Result<(), String> {
    for path in entries(folder)? {
        if path.is_dir() {
            strip_traces(&path)?;
            continue;
        }
        if !path.to_string_lossy().ends_with(".metadata.json") {
            continue;
        }
        let mut metadata: Value =
            serde_json::from_str(&read(&path)?).map_err(|error| format!("{}: {error}", path.display()))?;
        for entries in metadata.as_object_mut().into_iter().flat_map(|all| all.values_mut()) {
            if let Some(entries) = entries.as_array_mut() {
                entries.retain(|entry| entry["type"] != "aws:cdk:creationStack");
                for entry in entries.iter_mut().filter_map(Value::as_object_mut) {
                    entry.remove("trace");
                }
            }
        }
        fs::write(&path, format!("{metadata:#}\n"))
            .map_err(|error| format!("{}: {error}", path.display()))?;
    }
    Ok(())
}

/// Removes the code that CDK has added. It is added again when the assembly is packed.
fn remove_added_assets(folder: &Path) -> Result<(), String> {
    for path in entries(folder)? {
        if path.is_dir()
            && path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("assembly-"))
        {
            remove_added_assets(&path)?;
        }
        if !path.to_string_lossy().ends_with(".assets.json") {
            continue;
        }
        let manifest: Value =
            serde_json::from_str(&read(&path)?).map_err(|error| format!("{}: {error}", path.display()))?;
        for asset in cdk::added_assets(&manifest).map(|asset| folder.join(asset)) {
            // Two stacks may have the same asset.
            let removed = if asset.is_dir() { fs::remove_dir_all(&asset) } else { fs::remove_file(&asset) };
            if asset.exists() {
                removed.map_err(|error| format!("{}: {error}", asset.display()))?;
            }
        }
    }
    Ok(())
}

/// Returns an error if any file of an assembly contains `text`.
fn refuse_mention(folder: &Path, text: &str) -> Result<(), String> {
    for path in entries(folder)? {
        if path.is_dir() {
            refuse_mention(&path, text)?;
        } else if fs::read(&path).is_ok_and(|bytes| String::from_utf8_lossy(&bytes).contains(text)) {
            return Err(format!("{} holds a path of this machine", path.display()));
        }
    }
    Ok(())
}

fn execute(command: &mut Command) -> Result<(), String> {
    let name = command.get_program().to_string_lossy().into_owned();
    match command.status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("`{name}` ended with {status}")),
        Err(error) => Err(format!("`{name}` did not start: {error}")),
    }
}

fn read(path: &Path) -> Result<String, String> {
    fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()))
}

/// Returns the paths in a folder, sorted.
fn entries(folder: &Path) -> Result<Vec<PathBuf>, String> {
    let listing = fs::read_dir(folder).map_err(|error| format!("{}: {error}", folder.display()))?;
    let mut paths: Vec<PathBuf> = listing.filter_map(|entry| Some(entry.ok()?.path())).collect();
    paths.sort();
    Ok(paths)
}
