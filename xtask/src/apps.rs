//! `cargo xtask apps` takes applications through their whole life on an emulator: each is planned, deployed, checked for
//! dangling references, deployed again after its upkeep without a change, taken through a failed deploy and a rollback, and destroyed. Then nothing of it may be
//! left. A table shows which came through.
//!
//! The snapshots of integration tests, such as those of CDK, often lack the code of their assets. Functions are then
//! deployed with whatever is there, because nobody calls them. Only the handlers of CDK's own custom resources have to run,
//! and their code is added.

mod adoption;
mod stand_ins;

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::thread;
use std::time::Instant;

use cdkd_test_support::laws::DeployedApp;
use cdkd_test_support::picture::{Ignored, Picture};
use cdkd_test_support::settings_secret::Settings;
use cdkd_test_support::{Inventory, Json, LocalAws, Options, Outcome, Package, cdk, dangling};
use serde_json::{Value, json};

type Result<T> = std::result::Result<T, String>;

#[derive(clap::Args)]
pub struct Arguments {
    /// Cloud assemblies, or folders that contain some
    #[arg(default_value = "tests/apps", value_name = "FOLDER")]
    folders: Vec<PathBuf>,
    /// Takes the templates in this folder from CloudFormation to cdkd, back, and to cdkd again, instead of deploying assemblies
    #[arg(long, value_name = "FOLDER", conflicts_with = "folders")]
    adopt: Option<PathBuf>,
    /// Only plans the templates in this folder, without an emulator
    #[arg(long, value_name = "FOLDER", conflicts_with_all = ["folders", "adopt"])]
    plan: Option<PathBuf>,
    /// How many applications are deployed at the same time, each on an emulator of its own
    #[arg(long, default_value_t = 3, value_name = "COUNT")]
    at_once: usize,
}

/// What became of an application.
struct Row {
    name: String,
    resources: usize,
    seconds: [f32; 3],
    /// The step that failed, and why.
    failure: Option<(&'static str, String)>,
}

/// Takes all applications through their life, and prints the table.
pub fn run(arguments: &Arguments) -> Result<()> {
    if let Some(folder) = &arguments.adopt {
        return adoption::run(folder, arguments.at_once);
    }
    if let Some(folder) = &arguments.plan {
        return adoption::plan(folder);
    }
    let mut folders = Vec::new();
    for folder in &arguments.folders {
        find_assemblies(folder, 3, &mut folders)?;
    }
    if folders.is_empty() {
        return Err(format!("no folder with a `manifest.json` in {:?}", arguments.folders));
    }
    folders.sort();
    Package::local()?;
    println!(
        "{:48} {:>9} {:>8} {:>8} {:>8}  outcome",
        "application", "resources", "deploy", "again", "destroy"
    );
    let queue = Mutex::new(folders.into_iter());
    let rows = Mutex::new(Vec::new());
    let next = || queue.lock().unwrap_or_else(std::sync::PoisonError::into_inner).next();
    let worker = || -> Result<()> {
        let Some(mut folder) = next() else { return Ok(()) };
        let aws = LocalAws::start(&Options::default().fault_proxy())?;
        Settings::initial("Stack", "sample").create(aws.api())?;
        let assets = format!("cdk-hnb659fds-assets-{}-{}", aws.account(), aws.region());
        aws.api().create_bucket(&assets)?;
        loop {
            let row = deploy_and_destroy(&aws, &folder)?;
            println!("{row}");
            rows.lock().unwrap_or_else(std::sync::PoisonError::into_inner).push(row);
            match next() {
                Some(other) => folder = other,
                None => return Ok(()),
            }
        }
    };
    thread::scope(|scope| {
        let workers: Vec<_> = (0..arguments.at_once.max(1)).map(|_| scope.spawn(worker)).collect();
        let ends =
            workers.into_iter().map(|worker| worker.join().map_err(|_| "a worker panicked".to_owned())?);
        ends.collect::<Result<Vec<()>>>()
    })?;
    let rows = rows.into_inner().unwrap_or_else(std::sync::PoisonError::into_inner);
    let through = rows.iter().filter(|row| row.failure.is_none()).count();
    println!("\n{through} of {} applications came through", rows.len());
    Ok(())
}

fn find_assemblies(folder: &Path, levels: usize, found: &mut Vec<PathBuf>) -> Result<()> {
    if folder.join("manifest.json").is_file() {
        found.push(folder.to_owned());
        return Ok(());
    }
    if levels == 0 {
        return Ok(());
    }
    let entries = fs::read_dir(folder).map_err(|error| format!("{}: {error}", folder.display()))?;
    for entry in entries.flatten().map(|entry| entry.path()).filter(|path| path.is_dir()) {
        find_assemblies(&entry, levels - 1, found)?;
    }
    Ok(())
}

/// Takes one application through its life.
fn deploy_and_destroy(aws: &LocalAws, folder: &Path) -> Result<Row> {
    let mut types = BTreeSet::new();
    let mut resources = 0;
    let archive = cdk::assembly(folder)?;
    for (_, content) in archive.files().filter(|(name, _)| name.ends_with(".template.json")) {
        let template: Value = serde_json::from_slice(content).unwrap_or_default();
        for (_, resource) in template["Resources"].as_object().into_iter().flatten() {
            resources += 1;
            types.extend(resource["Type"].as_str().map(str::to_owned));
        }
    }
    let parent = folder.parent().and_then(Path::file_name).unwrap_or_default().to_string_lossy();
    let own = folder.file_name().unwrap_or_default().to_string_lossy();
    let name = if own.starts_with("cdk.out") { format!("{parent}/{own}") } else { own.into_owned() };
    let mut row = Row { name, resources, seconds: [0.0; 3], failure: None };

    let assembly = aws.upload_zip(&archive.zip(1)?)?;
    let inventory = || aws.api().inventory(types.iter().map(String::as_str));
    let before = inventory()?;
    // The installation and what earlier applications have left do not belong to this one.
    let ignored: Ignored = Picture::take(aws.api(), &Ignored::new())?.resources.into_keys().collect();
    let plan =
        aws.deploy(&json!({ "assembly": assembly, "stacks": ["**"], "options": { "dryRun": true } }))?;
    row.failure = failure("plan", &plan);
    if row.failure.is_some() {
        return Ok(row);
    }

    let began = Instant::now();
    row.failure = failure("deploy", &aws.deploy(&json!({ "assembly": assembly, "stacks": ["**"] }))?);
    row.seconds[0] = began.elapsed().as_secs_f32();

    if row.failure.is_none() {
        let dangling = dangling::references(aws, &archive)?;
        row.failure = (!dangling.is_empty()).then(|| ("references", dangling.join("; ")));
    }

    let stacks = stacks(aws)?;
    if row.failure.is_none() {
        let app = DeployedApp {
            aws,
            stacks: stacks.iter().cloned().collect(),
            types: types.clone(),
            ignored: &ignored,
            parameters: Vec::new(),
        };
        let checked = app.check_stays_unchanged(resources, || {
            let began = Instant::now();
            let outcome = aws.deploy(&json!({ "assembly": assembly, "stacks": ["**"] }))?;
            row.seconds[1] = began.elapsed().as_secs_f32();
            match &outcome.output {
                Some(answer) if answer["outcome"] == "unchanged" => Ok(()),
                _ => Err(format!("there should be no change: {outcome}")),
            }
        });
        row.failure = checked.err().map(|why| ("deploy again", why));

        if row.failure.is_none() {
            let checked = app.check_failures(|edit| deploy_edited(aws, folder, edit));
            row.failure = checked.err().map(|why| ("failures", why));
        }
    }

    let retained = retained(aws, &stacks)?;
    if !stacks.is_empty() {
        let began = Instant::now();
        let outcome = aws.destroy(&json!({ "stacks": stacks }))?;
        row.seconds[2] = began.elapsed().as_secs_f32();
        row.failure = row.failure.or_else(|| failure("destroy", &outcome));
    }
    let left: Inventory = inventory()?.difference(&before).cloned().collect();
    let (kept, forgotten): (Vec<_>, Vec<_>) = left
        .iter()
        .partition(|(_, identifier)| retained.iter().any(|retained| identifier.contains(retained.as_str())));
    // A function creates its log group itself, and nothing deletes it in AWS either.
    let forgotten: Vec<_> =
        forgotten.into_iter().filter(|(_, identifier)| !identifier.starts_with("/aws/lambda/")).collect();
    if row.failure.is_none() && !forgotten.is_empty() {
        row.failure = Some(("destroy", format!("these are left: {forgotten:?}")));
    }
    for (type_name, identifier) in kept.into_iter().chain(forgotten) {
        // The next application may use the same names. Whatever cannot be deleted is in its inventory from the beginning.
        let request = json!({ "TypeName": type_name, "Identifier": identifier });
        let _ = aws.api().json(Json::CloudControl, "DeleteResource", &request);
    }
    Ok(row)
}

/// Deploys the assembly in a folder with an edit of the template of each stack. A new tag updates most resources,
/// whatever their types.
fn deploy_edited(aws: &LocalAws, folder: &Path, edit: &dyn Fn(&mut Value)) -> Result<()> {
    let mut archive = cdk::assembly(folder)?;

    let mut edited = Vec::new();
    for (name, content) in archive.files() {
        if name.ends_with(".template.json") && !name.ends_with(".nested.template.json") {
            let mut template = serde_json::from_slice(content).map_err(|error| format!("{name}: {error}"))?;
            edit(&mut template);
            edited.push((name.to_owned(), template.to_string()));
        }
    }
    for (name, template) in edited {
        archive = archive.file(&name, template.into_bytes());
    }

    let assembly = aws.upload_zip(&archive.zip(1)?)?;
    let outcome =
        aws.deploy(&json!({ "assembly": assembly, "stacks": ["**"], "stackTags": { "attempt": "second" } }))?;
    failure("deploy", &outcome).map_or(Ok(()), |(_, why)| Err(why))
}

/// Returns the stacks on record, without nested ones.
fn stacks(aws: &LocalAws) -> Result<BTreeSet<String>> {
    let listed = aws.api().list_objects(aws.state_bucket(), "cdkd/")?;
    let stack = |key: &String| {
        let (stack, rest) = key.strip_prefix("cdkd/")?.split_once('/')?;
        (rest.ends_with("/state.json") && !stack.contains('~')).then(|| stack.to_owned())
    };
    Ok(listed.iter().filter_map(stack).collect())
}

/// Returns the physical ids of the resources that a destroy leaves in AWS, because their templates say so.
fn retained(aws: &LocalAws, stacks: &BTreeSet<String>) -> Result<BTreeSet<String>> {
    let mut retained = BTreeSet::new();
    for stack in stacks {
        let record = aws.record(stack)?.unwrap_or_default();
        for (_, row) in record["resources"].as_object().into_iter().flatten() {
            if row["deletionPolicy"].as_str().is_some_and(|policy| policy.starts_with("Retain")) {
                retained.extend(row["physicalId"].as_str().filter(|id| !id.is_empty()).map(str::to_owned));
            }
        }
    }
    Ok(retained)
}

fn failure(step: &'static str, outcome: &Outcome) -> Option<(&'static str, String)> {
    if outcome.succeeded() {
        return None;
    }
    let cause = outcome.cause_json();
    let message = cause["message"].as_str().or(outcome.cause.as_deref()).unwrap_or_default();
    Some((step, format!("{}: {message}", outcome.error.as_deref().unwrap_or(&outcome.status))))
}

impl std::fmt::Display for Row {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut line = format!("{:48} {:>9}", self.name, self.resources);
        for seconds in self.seconds {
            // Writing to a string cannot fail.
            let _ =
                if seconds > 0.0 { write!(line, " {seconds:>6.1} s") } else { write!(line, " {:>8}", "") };
        }
        match &self.failure {
            None => write!(f, "{line}  came through"),
            Some((step, why)) => write!(
                f,
                "{line}  {step}: {}",
                why.split_whitespace().collect::<Vec<_>>().join(" ").chars().take(400).collect::<String>()
            ),
        }
    }
}
