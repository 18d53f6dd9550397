//! `cargo xtask apps --adopt` takes templates through their whole life. CloudFormation creates each of them. cdkd adopts it, plans no
//! change, finds no drift, deploys an edit, changes nothing after its upkeep, rolls back a failed deploy and a successful one, gives it
//! back, and adopts and destroys it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use cdkd_core::resource_types::facts;
use cdkd_core::schema;
use cdkd_core::stack_plan::checks::diagnostics::check_properties;
use cdkd_core::state::Record;
use cdkd_core::state::tree::NESTED;
use cdkd_core::template::for_cloudformation::in_ascii;
use cdkd_offline::stack::OfflineStack;
use cdkd_test_support::laws::{self, DeployedApp};
use cdkd_test_support::picture::{Ignored, Picture};
use cdkd_test_support::settings_secret::Settings;
use cdkd_test_support::{Inventory, LocalAws, Options, Package, Query, cdk};
use serde_json::{Value, json};

use super::Result;
use super::stand_ins::{BUCKET, CODE, Prepared, prepare, without_drawn_values};
use crate::corpus;

const STACK: &str = "App";
/// How long CloudFormation may work on a stack.
const PATIENCE: Duration = Duration::from_mins(5);

/// Returns the templates in a folder with their names. It may also be one template.
fn templates(place: &Path) -> Result<Vec<(String, Value)>> {
    let mut found = Vec::new();
    corpus::documents(
        if place.is_file() { place.parent().unwrap_or(place) } else { place },
        ".template.json",
        &mut found,
    );
    found.retain(|(path, _)| path.starts_with(place));
    found.sort_by(|one, other| one.0.cmp(&other.0));
    if found.is_empty() {
        return Err(format!("no `*.template.json` in {}", place.display()));
    }
    let name =
        |path: &Path| path.file_name().unwrap_or_default().to_string_lossy().replace(".template.json", "");
    Ok(found.into_iter().map(|(path, template)| (name(&path), template)).collect())
}

/// Writes a cloud assembly with a template, and returns its folder.
fn write_assembly(name: &str, prepared: &Prepared, template: &Value) -> Result<PathBuf> {
    let folder = Path::new("target/adopted").join(name);
    let mut template = template.clone();
    let mut files = Vec::from_iter(prepared.nested.clone());
    for (file, _) in &files {
        template["Resources"][file.trim_end_matches(".json")]["Metadata"]["aws:asset:path"] = json!(file);
    }
    let stack = json!({
        "type": "aws:cloudformation:stack",
        "environment": "aws://unknown-account/unknown-region",
        "properties": { "templateFile": "App.template.json", "parameters": prepared.parameters },
    });
    files.push(("App.template.json".to_owned(), template));
    files.push(("manifest.json".to_owned(), json!({ "version": "36.0.0", "artifacts": { STACK: stack } })));
    for (file, content) in files {
        let written =
            fs::create_dir_all(&folder).and_then(|()| fs::write(folder.join(file), content.to_string()));
        written.map_err(|error| format!("{}: {error}", folder.display()))?;
    }
    Ok(folder)
}

/// Plans each template without AWS. None may be refused.
pub fn plan(folder: &Path) -> Result<()> {
    let templates = templates(folder)?;
    let mut resources = 0;
    for (name, template) in &templates {
        let prepared = prepare(template.clone());
        let assembly = write_assembly(name, &prepared, &prepared.template)?;
        resources += steps_of(&assembly).map_err(|error| format!("{name}: {error}"))?;
    }
    println!("planned {} templates with {resources} resources", templates.len());
    Ok(())
}

/// Returns how many steps the first deploy of an assembly has.
fn steps_of(assembly: &Path) -> cdkd_core::Result<usize> {
    let mut steps = 0;
    for stack in &corpus::stacks_in(assembly)? {
        let plan = OfflineStack::from_selected(stack)?.plan(&Record::new(&stack.key()))?.plan;
        cdkd_core::Error::all(check_properties(&plan).errors)?;
        steps += plan.steps().count();
    }
    Ok(steps)
}

/// Takes all templates through their life, each on an emulator of its own, and prints a table.
pub fn run(folder: &Path, at_once: usize) -> Result<()> {
    let templates = templates(folder)?;
    Package::local()?;
    println!("{:56} {:>9} {:>8}  outcome", "template", "resources", "invented");
    let next = AtomicUsize::new(0);
    let through = AtomicUsize::new(0);
    let worker = || {
        while let Some((name, template)) = templates.get(next.fetch_add(1, Ordering::Relaxed)) {
            let resources = template["Resources"].as_object().map_or(0, serde_json::Map::len);
            let mut invented = 0;
            let outcome = live(name, prepare(template.clone()), &mut invented);
            through.fetch_add(usize::from(outcome.is_ok()), Ordering::Relaxed);
            let outcome = outcome.unwrap_or_else(|fault| fault);
            let outcome: String =
                outcome.split_whitespace().collect::<Vec<_>>().join(" ").chars().take(900).collect();
            println!("{name:56} {resources:>9} {invented:>8}  {outcome}");
        }
    };
    thread::scope(|scope| (0..at_once.max(1)).for_each(|_| drop(scope.spawn(worker))));
    let summary =
        format!("{} of {} templates came through", through.load(Ordering::Relaxed), templates.len());
    if through.into_inner() < templates.len() {
        return Err(summary);
    }
    println!("\n{summary}");
    Ok(())
}

/// Takes one template through its life, and says how that has ended. `invented` gets the number of its resources that Cloud Control reads from no emulated service.
fn live(name: &str, prepared: Prepared, invented: &mut usize) -> Result<String> {
    let step = |step: &'static str| move |why: String| format!("{step}: {why}");
    let folder = write_assembly(name, &prepared, &prepared.template)?;
    let life = Life { aws: LocalAws::start(&Options::default().fault_proxy())?, folder, prepared };
    Settings::initial(STACK, "sample").create(life.aws.api())?;
    let installation = Picture::take(life.aws.api(), &Ignored::new())?.resources.into_keys().collect();
    life.create().map_err(step("create"))?;
    let created = life.resources()?;
    let inventory = life.inventory()?;
    let served = life.aws.served_types()?;
    let is_invented = |type_name: &String| is_importable(type_name) && !served.contains(type_name);
    *invented = created.values().filter(|(type_name, _)| is_invented(type_name)).count();

    let picture = || life.picture(&installation);
    let unadopted = picture()?;
    life.cdkdctl(&["adopt", "--yes"]).map_err(step("adopt"))?;
    check_is_same(&picture()?, &unadopted).map_err(step("adopt"))?;
    life.cdkdctl(&["diff", "**", "--fail"]).map_err(step("plan"))?;
    life.cdkdctl(&["drift", STACK, "--fail"]).map_err(step("drift"))?;

    write_assembly(name, &life.prepared, &edited(&life.prepared.template))?;
    life.cdkdctl(&["deploy", "**", "--yes"]).map_err(step("edit"))?;
    check_edit_is_live(&life.prepared.template, &picture()?, &unadopted).map_err(step("edit"))?;
    life.check_stays_unchanged(&installation, created.len()).map_err(step("the same app"))?;
    life.check_failures(name, &installation).map_err(step("failures"))?;

    let unreleased = picture()?;
    if let Err(refusal) = life.cdkdctl(&["release", STACK, "--yes"]) {
        // Only a stack that cdkd still has shows no difference.
        if !refusal.starts_with("CannotRelease") || life.cdkdctl(&["diff", "**", "--fail"]).is_err() {
            return Err(format!("release: {refusal}"));
        }
        check_is_same(&picture()?, &unreleased).map_err(step("refused release"))?;
        life.cdkdctl(&["destroy", STACK, "--yes"]).map_err(step("destroy"))?;
        return Ok(format!("came through, but was not released: {refusal}"));
    }
    check_is_same(&without_drawn_values(picture()?), &without_drawn_values(unreleased))
        .map_err(step("release"))?;

    let released = life.resources()?;
    let mut imported = created.iter().filter(|(_, (type_name, _))| is_importable(type_name));
    if let Some((logical_id, first)) =
        imported.find(|(logical_id, first)| released.get(*logical_id) != Some(first))
    {
        return Err(format!("release: {logical_id} was {first:?}, and is {:?}", released.get(logical_id)));
    }
    life.cdkdctl(&["adopt", "--yes"]).map_err(step("adopt again"))?;
    if let Some(lost) = inventory.difference(&life.inventory()?).next() {
        return Err(format!("adopt again: the services do not show {lost:?} any more"));
    }
    life.cdkdctl(&["destroy", STACK, "--yes"]).map_err(step("destroy"))?;
    Ok("came through".to_owned())
}

fn check_is_same(picture: &Picture, earlier: &Picture) -> Result<()> {
    let changes = picture.changes_since(earlier);
    if changes.is_empty() { Ok(()) } else { Err(changes.join("; ")) }
}

fn check_edit_is_live(template: &Value, picture: &Picture, earlier: &Picture) -> Result<()> {
    let changes = picture.changes_since(earlier);
    let has_queue =
        changes.iter().any(|change| change.contains("AWS::SQS::Queue") && change.ends_with("is new"));
    let has_role =
        changes.iter().any(|change| change.contains("AWS::IAM::Role") && change.contains("edited"));
    let edits_role = edited(template).to_string().contains(r#""Description":"edited""#);

    if has_queue && has_role == edits_role {
        return Ok(());
    }
    Err(format!("the services show only these changes: {changes:?}"))
}

/// Whether a resource of a type is the same after a release. CloudFormation makes others anew, or gives them another stack.
fn is_importable(type_name: &str) -> bool {
    !type_name.starts_with("AWS::CloudFormation::")
        // These name the stack of CloudFormation, so cdkd leaves them out.
        && facts(type_name).plan.is_skipped.is_none()
        && !schema::is_expanded(type_name)
        && schema::lookup(type_name).is_some_and(|schema| schema.provisionable())
}

/// Returns a template with a new resource, and with another description of its first role.
fn edited(template: &Value) -> Value {
    let mut template = template.clone();
    let mut resources = template["Resources"].as_object_mut().into_iter().flatten();
    if let Some((_, role)) = resources
        .find(|(_, resource)| resource["Type"] == "AWS::IAM::Role" && resource["Condition"].is_null())
    {
        role["Properties"]["Description"] = json!("edited");
    }
    template["Resources"]["Edit"] = json!({ "Type": "AWS::SQS::Queue" });
    template
}

struct Life {
    aws: LocalAws,
    /// The folder of the assembly.
    folder: PathBuf,
    prepared: Prepared,
}

impl Life {
    fn create(&self) -> Result<()> {
        let api = self.aws.api();
        api.create_bucket(BUCKET)?;
        api.put_object(BUCKET, CODE, &cdk::assembly(&self.folder)?.zip(1)?)?;
        for (key, template) in &self.prepared.nested {
            api.put_object(BUCKET, key, template.to_string().as_bytes())?;
        }
        self.create_stack("Surroundings", &in_ascii(&self.prepared.surroundings), &BTreeMap::new())?;
        self.create_stack(STACK, &self.prepared.template.to_string(), &self.prepared.parameters)
    }

    fn create_stack(&self, name: &str, template: &str, parameters: &BTreeMap<String, String>) -> Result<()> {
        let api = self.aws.api();
        api.put_object(BUCKET, name, template.as_bytes())?;
        let url = format!("https://s3.us-east-1.amazonaws.com/{BUCKET}/{name}");
        let mut request = vec![
            ("StackName".to_owned(), name),
            ("TemplateURL".to_owned(), &url),
            ("Capabilities.member.1".to_owned(), "CAPABILITY_NAMED_IAM"),
            ("DisableRollback".to_owned(), "true"),
        ];
        for ((key, value), number) in parameters.iter().zip(1..) {
            request.push((format!("Parameters.member.{number}.ParameterKey"), key));
            request.push((format!("Parameters.member.{number}.ParameterValue"), value));
        }
        let request: Vec<(&str, &str)> =
            request.iter().map(|(field, value)| (field.as_str(), *value)).collect();
        api.query(Query::CloudFormation, "CreateStack", &request)?;
        let begun = Instant::now();
        loop {
            let found = api.query(Query::CloudFormation, "DescribeStacks", &[("StackName", name)])?;
            match found.get("Stacks/member/StackStatus").unwrap_or_default() {
                "CREATE_COMPLETE" => return Ok(()),
                "CREATE_IN_PROGRESS" if begun.elapsed() < PATIENCE => {
                    thread::sleep(Duration::from_millis(300));
                }
                status => {
                    return Err(format!(
                        "{name} is {status}: {}",
                        found.get("Stacks/member/StackStatusReason").unwrap_or_default()
                    ));
                }
            }
        }
    }

    /// Returns the types and the physical ids that CloudFormation has, by the logical ids.
    fn resources(&self) -> Result<BTreeMap<String, (String, String)>> {
        let mut resources = BTreeMap::new();
        let mut token = None::<String>;
        loop {
            let mut request = vec![("StackName", STACK)];
            request.extend(token.as_deref().map(|token| ("NextToken", token)));
            let page = self.aws.api().query(Query::CloudFormation, "ListStackResources", &request)?;
            for resource in page.all("StackResourceSummaries/member") {
                let field = |name: &str| resource.get(name).unwrap_or_default().to_owned();
                resources
                    .insert(field("LogicalResourceId"), (field("ResourceType"), field("PhysicalResourceId")));
            }
            token = page.get("NextToken").map(str::to_owned);
            if token.is_none() {
                return Ok(resources);
            }
        }
    }

    fn importable_types(&self) -> BTreeSet<String> {
        let resources = self.prepared.template["Resources"].as_object().into_iter().flatten();
        let types = resources.filter_map(|(_, resource)| resource["Type"].as_str());
        types.filter(|type_name| is_importable(type_name)).map(str::to_owned).collect()
    }

    fn picture(&self, ignored: &Ignored) -> Result<Picture> {
        let mut picture = Picture::take(self.aws.api(), ignored)?;
        picture.add_types(self.aws.api(), &self.importable_types())?;

        // Stacks and attribute stores are the records of the two tools, and no resources of the app.
        picture.resources.retain(|id, _| id.r#type != NESTED && !id.name.contains(":cdkd-attributes/"));
        Ok(picture)
    }

    fn inventory(&self) -> Result<Inventory> {
        Ok(self.aws.api().inventory(self.importable_types().iter().map(String::as_str))?)
    }

    fn check_stays_unchanged(&self, ignored: &Ignored, seed: usize) -> Result<()> {
        let declared = self.prepared.template["Parameters"].as_object().into_iter().flatten();
        let defaults = declared.filter_map(|(_, parameter)| parameter["Default"].as_str());
        let given = self.prepared.parameters.values().map(String::as_str);
        let parameters = given.chain(defaults).filter(|value| !value.is_empty()).map(str::to_owned).collect();

        let stacks = vec![STACK.to_owned()];
        let app = DeployedApp { aws: &self.aws, stacks, types: self.importable_types(), ignored, parameters };
        app.check_stays_unchanged(seed, || self.cdkdctl(&["deploy", "**", "--yes"]))?;
        laws::check_password_is_not_stored(&self.aws)
    }

    fn check_failures(&self, name: &str, ignored: &Ignored) -> Result<()> {
        let stacks = vec![STACK.to_owned()];
        let app = DeployedApp {
            aws: &self.aws,
            stacks,
            types: self.importable_types(),
            ignored,
            parameters: Vec::new(),
        };
        let deployed = edited(&self.prepared.template);

        app.check_failures(|edit| {
            let mut template = deployed.clone();
            edit(&mut template);
            write_assembly(name, &self.prepared, &template)?;
            self.cdkdctl(&["deploy", "**", "--yes"])
        })?;
        write_assembly(name, &self.prepared, &deployed).map(drop)
    }

    /// Runs a command in the folder of the assembly. What it prints is kept there.
    fn cdkdctl(&self, arguments: &[&str]) -> Result<()> {
        let mut command = self.aws.api().cdkdctl()?;
        let output =
            command.current_dir(&self.folder).args(arguments).output().map_err(|error| error.to_string())?;
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        let log = self.folder.with_extension("log");
        fs::write(&log, &said).map_err(|error| error.to_string())?;
        if output.status.success() {
            return Ok(());
        }
        // The code of an error begins its line. Plans and progress come before it.
        let is_error = |line: &&str| {
            line.split_once(": ").is_some_and(|(code, _)| {
                code.starts_with(char::is_uppercase) && code.chars().all(char::is_alphabetic)
            })
        };
        let error = said.lines().find(is_error).unwrap_or(&said);
        Err(format!("{error} ({})", log.display()))
    }
}
