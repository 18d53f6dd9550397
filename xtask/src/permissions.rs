//! `cargo xtask permissions` checks that a plan shows at least the permissions that the real `cdk diff --security-only` shows.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use cdkd_core::address::{ResourceAddress, StackPath};
use cdkd_core::assembly::SelectedStack;
use cdkd_core::state::Record;
use cdkd_offline::stack::OfflineStack;
use cdkd_test_support::{node, workspace};
use serde_json::{Value, json};

use crate::corpus::stacks_in;

#[derive(clap::Args)]
pub struct Arguments {
    /// A folder of cloud assemblies, which are compared with an empty account
    corpus: Option<PathBuf>,
    /// How many edits of the changing app are drawn
    #[arg(long, default_value_t = 100)]
    edits: usize,
    /// The seed from which they are drawn
    #[arg(long, default_value_t = 1)]
    seed: u32,
}

/// A template before and after a deploy, and what cdkd's plan says of it.
struct Case {
    name: String,
    templates: [Value; 2],
    /// The JSON of each permission in the plan.
    shown: Vec<String>,
}

pub fn run(Arguments { corpus, edits, seed }: &Arguments) -> Result<(), String> {
    let folder = workspace::target().join("permissions");
    let _earlier = fs::remove_dir_all(&folder);
    synthesize("cases/cases.js", &folder.join("cases"), None)?;
    // These plans are made without an account, so nothing could expand the template of SAM.
    let drawn = json!({ "drawn": { "seed": seed, "edits": edits, "without": ["add-sam-function"] } });
    synthesize("changing/synthesize.js", &folder.join("edits"), Some(&drawn))?;
    let mut cases = Vec::new();
    for (history, first) in [("cases/holders", 1), ("edits", 0)] {
        let mut earlier = Vec::new();
        for assembly in (first..)
            .map(|step| folder.join(format!("{history}/{step}")))
            .take_while(|folder| folder.is_dir())
        {
            let stacks = stacks_in(&assembly).map_err(|error| error.to_string())?;
            cases.extend(cases_of(&assembly, &earlier, &stacks).map_err(|error| error.to_string())?);
            earlier = stacks;
        }
    }
    let assemblies =
        corpus.iter().map(fs::read_dir).collect::<Result<Vec<_>, _>>().map_err(|error| error.to_string())?;
    let mut refused = 0;
    for path in
        assemblies.into_iter().flatten().flatten().map(|entry| entry.path()).filter(|path| path.is_dir())
    {
        let assembly = Some(path.join("cdk.out")).filter(|folder| folder.is_dir()).unwrap_or(path);
        // `cargo xtask corpus` checks why an assembly is refused.
        match stacks_in(&assembly).and_then(|stacks| cases_of(&assembly, &[], &stacks)) {
            Ok(found) => cases.extend(found),
            Err(_) => refused += 1,
        }
    }
    let cdk = Cdk { node: node::program()?, packages: workspace::npm_packages_of("tests/e2e/cdk")? };
    let mut compared = 0;
    let mut missed = Vec::new();
    for case in &cases {
        for gain in gains(&cdk.diff(&folder.join("diff"), case)?, &case.templates[1]) {
            compared += 1;
            if !case.shown.iter().any(|shown| gain.iter().all(|word| shown.contains(word))) {
                missed.push(format!("{}: {}", case.name, Vec::from_iter(gain).join(" ")));
            }
        }
    }
    println!(
        "CDK shows {compared} permissions in {} templates, and cdkd lacks {}; {refused} assemblies are refused",
        cases.len(),
        missed.len()
    );
    if missed.is_empty() && compared > 0 {
        Ok(())
    } else {
        Err(format!("the plans lack these permissions:\n{}", missed.join("\n")))
    }
}

fn synthesize(script: &str, folder: &Path, argument: Option<&Value>) -> Result<(), String> {
    let mut node = Command::new(node::program()?);
    node.arg(workspace::root().join("tests/apps").join(script))
        .arg(folder)
        .args(argument.map(Value::to_string));
    let output =
        node.env("NODE_PATH", workspace::npm_packages()?).output().map_err(|error| error.to_string())?;
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
}

/// Plans each stack against a sample record of the earlier one. Returns a case for each template that changes.
fn cases_of(
    assembly: &Path,
    earlier: &[SelectedStack],
    stacks: &[SelectedStack],
) -> cdkd_core::Result<Vec<Case>> {
    let mut cases = Vec::new();
    for stack in stacks {
        let old = earlier.iter().find(|old| old.name == stack.name);
        let record = old.map_or_else(
            || Ok(Record::new(&stack.key())),
            |old| OfflineStack::from_selected(old)?.sample_record(),
        )?;
        let offline = OfflineStack::from_selected(stack)?;
        let mut before = old.map_or_default(|old| templates(old, &record));
        let plan = offline.plan(&record)?.shown;
        for (path, after) in templates(stack, &offline.sample_record()?) {
            let before = before.remove(&path).unwrap_or_else(|| json!({ "Resources": {} }));
            let permissions =
                plan.permissions.iter().filter(|right| ResourceAddress::borrowed(&right.id).stack() == path);
            let shown = permissions.map(|right| json!(right).to_string());
            if before["Resources"] != after["Resources"] {
                let name = format!("{} {} {path}", assembly.display(), stack.name);
                cases.push(Case { name, templates: [before, after], shown: shown.collect() });
            }
        }
    }
    Ok(cases)
}

/// Returns the templates of a stack by their paths. They have only the resources that a deploy makes, and no construct paths,
/// so that CDK prints logical ids.
fn templates(stack: &SelectedStack, deployed: &Record) -> BTreeMap<StackPath, Value> {
    let nested = stack.nested.iter().map(|(path, nested)| (path, &nested.template));
    let template = |(path, body): (&StackPath, &Vec<u8>)| {
        let all = serde_json::from_slice::<Value>(body).unwrap_or_default();
        let resources = all["Resources"].as_object().into_iter().flatten();
        let made = resources.filter(|(own, _)| deployed.view(&path.join(own)).is_some());
        let bare = made.map(|(own, resource)| {
            (
                own.clone(),
                json!({ "Type": resource["Type"], "Properties": resource.get("Properties").unwrap_or(&json!({})) }),
            )
        });
        (path.to_owned(), json!({ "Resources": bare.collect::<Value>() }))
    };
    [(StackPath::root(), &stack.template)].into_iter().chain(nested).map(template).collect()
}

/// Returns a command for Node.js in which the CDK command line tool finds no credentials, and asks no service.
pub fn isolated(node: &Path, folder: &Path) -> Command {
    let switches = ["AWS_EC2_METADATA_DISABLED", "CDK_DISABLE_CLI_TELEMETRY", "CDK_DISABLE_VERSION_CHECK"];
    let mut command = Command::new(node);
    command.current_dir(folder).env_clear();
    command.envs(switches.map(|name| (name, "true")));
    command.envs(["HOME", "NODE_COMPILE_CACHE"].map(|name| (name, folder.join(name))));
    command
}

struct Cdk {
    node: PathBuf,
    packages: PathBuf,
}

impl Cdk {
    /// Returns what CDK prints for a case.
    fn diff(&self, folder: &Path, case: &Case) -> Result<String, String> {
        let stack = json!({ "type": "aws:cloudformation:stack", "environment": "aws://123456789012/us-east-1", "properties": { "templateFile": "after.json" } });
        let manifest = json!({ "version": "36.0.0", "artifacts": { "Stack": stack } });
        let [before, after] = &case.templates;
        for (name, document) in [("manifest.json", &manifest), ("before.json", before), ("after.json", after)]
        {
            fs::create_dir_all(folder)
                .and_then(|()| fs::write(folder.join(name), document.to_string()))
                .map_err(|error| error.to_string())?;
        }
        let output = isolated(&self.node, folder)
            .arg(self.packages.join("aws-cdk/bin/cdk"))
            .args([
                "diff",
                "--app",
                ".",
                "--template",
                "before.json",
                "--security-only",
                "--no-color",
                "--no-notices",
                "--no-lookups",
            ])
            .output()
            .map_err(|error| format!("Node.js: {error}"))?;
        let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        if output.status.success() {
            Ok(printed)
        } else {
            Err(format!("cdk diff fails for {}: {printed}", case.name))
        }
    }
}

/// A row of a table of CDK: the lines of its cells by their headings. The sign has an empty heading.
type Row<'t> = BTreeMap<&'t str, Vec<&'t str>>;

fn rows(printed: &str) -> Vec<Row<'_>> {
    let mut headings = Vec::new();
    let mut rows = Vec::<Row<'_>>::new();
    for line in printed.lines() {
        let cells: Vec<&str> = line.trim().trim_matches('│').split('│').map(str::trim).collect();
        if line.starts_with('┌') {
            headings.clear();
        } else if line.starts_with('│') && headings.is_empty() {
            headings = cells;
        } else if line.starts_with('│') {
            rows.extend(cells.first().is_some_and(|sign| !sign.is_empty()).then(Row::new));
            for (heading, cell) in headings.iter().zip(cells).filter(|(_, cell)| !cell.is_empty()) {
                rows.last_mut().into_iter().for_each(|row| row.entry(heading).or_default().push(cell));
            }
        }
    }
    rows
}

/// Returns each permission that CDK shows as new, as the words that cdkd has to show together: an action or a policy, and who
/// and on what. CDK shows a changed statement as a whole, so what the old one had already is left out, and so are denials.
fn gains(printed: &str, template: &Value) -> BTreeSet<BTreeSet<String>> {
    let mut added = BTreeSet::new();
    let mut removed = BTreeSet::new();
    for row in rows(printed) {
        let cell = |heading: &str| row.get(heading).cloned().unwrap_or_else(|| vec![""]);
        // CDK lists its own placeholder "Disallow all traffic", which lets nothing out.
        if cell("Peer") == ["255.255.255.255/32"] {
            continue;
        }
        let permissions = if cell("") == ["+"] { &mut added } else { &mut removed };
        if !row.contains_key("Effect") {
            let cells = row.iter().filter(|(heading, _)| !heading.is_empty());
            permissions.insert((cells.flat_map(|(_, lines)| lines.clone()).collect::<Vec<_>>(), Vec::new()));
            continue;
        }
        if cell("Effect") == ["Allow"] {
            for resource in cell("Resource") {
                for action in cell("Action") {
                    permissions.extend(
                        cell("Principal")
                            .into_iter()
                            .map(|who| (vec![resource, action, who], cell("Condition"))),
                    );
                }
            }
        }
    }
    added
        .difference(&removed)
        .map(|(texts, _)| texts.iter().flat_map(|text| words(text, template)).collect())
        .collect()
}

/// Returns the words of a text of CDK that do not depend on how values are written: logical ids, actions, and plain names.
fn words(text: &str, template: &Value) -> Vec<String> {
    let text = ["AWS:", "Service:", "Federated:", "CanonicalUser:", "NOT "]
        .iter()
        .fold(text, |text, prefix| text.trim_start_matches(prefix));
    // A plan knows the address range of a new VPC, and shows that in the place of its name.
    let named = text
        .split("${")
        .skip(1)
        .filter(|rest| !rest.contains(".CidrBlock}"))
        .filter_map(|rest| rest.split(['.', '}']).next());
    let ids = named.filter(|id| template["Resources"].get(id).is_some()).map(str::to_owned);
    let policy = text.split_once(":policy/").map(|(_, name)| name).filter(|name| !name.contains(['$', '"']));
    let is_plain = !text.contains(['$', '{', ' ', '"']) && text.contains([':', '.', '*']);
    ids.chain(policy.or(is_plain.then_some(text)).map(str::to_owned)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_a_changed_statement_adds_is_a_gain() {
        let printed = "\
┌───┬──────────┬────────┬────────┬─────────────┐
│   │ Resource │ Effect │ Action │ Principal   │
├───┼──────────┼────────┼────────┼─────────────┤
│ - │ ${Q.Arn} │ Allow  │ s:Get  │ AWS:${Role} │
│ + │ ${Q.Arn} │ Allow  │ s:Get  │ AWS:${Role} │
│   │          │        │ s:Put  │             │
│ + │ *        │ Deny   │ s:Get  │ AWS:*       │
└───┴──────────┴────────┴────────┴─────────────┘";
        let gains = gains(printed, &json!({ "Resources": { "Q": {}, "Role": {} } }));
        assert_eq!(gains, BTreeSet::from([["Q", "Role", "s:Put"].map(str::to_owned).into()]));
    }
}
