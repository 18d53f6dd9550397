//! `cargo xtask corpus` checks real cloud assemblies without AWS: their assets can be redirected (requirement
//! A1), and each is planned or refused with advice.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use cdkd_core::assembly::input::StackValues;
use cdkd_core::assembly::manifests::asset_manifest::AssetManifest;
use cdkd_core::assembly::source::{Source, open};
use cdkd_core::assembly::{Request, SelectedStack};
use cdkd_core::assets::rewrite::Constants;
use cdkd_core::assets::table::{AssetRedirections, DeployTarget, Storage, keys};
use cdkd_core::state::Record;
use cdkd_core::{Code, Error};
use cdkd_offline::stack::OfflineStack;
use serde_json::Value;

const ACCOUNT: &str = "123456789012";
const REGION: &str = "us-east-1";
const OWN: &str = "cdkd-assets-123456789012-us-east-1";

#[derive(clap::Args)]
pub struct Arguments {
    /// A folder in which each subfolder is a cloud assembly, or has one as `cdk.out`
    folder: PathBuf,
}

pub fn run(Arguments { folder }: &Arguments) -> Result<(), String> {
    let entries = fs::read_dir(folder).map_err(|error| format!("{}: {error}", folder.display()))?;
    let assemblies: Vec<PathBuf> =
        entries.flatten().map(|entry| entry.path()).filter(|path| path.is_dir()).collect();
    require(!assemblies.is_empty(), folder, "it has no cloud assemblies")?;
    check_redirections(&assemblies)?;
    check_plans(assemblies)
}

fn require(holds: bool, path: &Path, otherwise: impl Display) -> Result<(), String> {
    if holds { Ok(()) } else { Err(format!("{}: {otherwise}", path.display())) }
}

/// Finds the JSON files below a folder whose names have this ending.
pub fn documents(folder: &Path, ending: &str, found: &mut Vec<(PathBuf, Value)>) {
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.is_dir() {
            documents(&path, ending, found);
        } else if path.to_string_lossy().ends_with(ending)
            && let Ok(document) = serde_json::from_slice(&fs::read(&path).unwrap_or_default())
        {
            found.push((path, document));
        }
    }
}

/// Returns the values of a template at which a rewrite looks.
fn values(template: &Value) -> Vec<&Value> {
    let of = |section: &str, field: &'static str| {
        template[section].as_object().into_iter().flatten().map(move |(_, item)| &item[field])
    };
    of("Resources", "Properties").chain(of("Outputs", "Value")).collect()
}

/// Checks that no template names the storage that its assets have left.
fn check_redirections(assemblies: &[PathBuf]) -> Result<(), String> {
    let told = |error: Error| error.to_string();
    let account = ACCOUNT.parse().map_err(told)?;
    let region = REGION.parse().map_err(told)?;
    let here = DeployTarget { account: &account, region: &region };
    let storage = Storage { bucket: OWN.into(), repository: "cdkd-images".into() };
    let names = [
        ("AWS::AccountId", ACCOUNT),
        ("AWS::Region", REGION),
        ("AWS::Partition", "aws"),
        ("AWS::URLSuffix", "amazonaws.com"),
    ];
    let constants =
        Constants { values: names.map(|(name, value)| (name.to_owned(), value.to_owned())).into() };
    let mut templates = 0;
    let mut redirected = 0;
    for assembly in assemblies {
        let mut manifests = Vec::new();
        let mut all = Vec::new();
        documents(assembly, ".assets.json", &mut manifests);
        documents(assembly, ".template.json", &mut all);
        let manifests: Vec<AssetManifest> = manifests
            .iter()
            .filter_map(|(_, manifest)| {
                AssetManifest::parse(manifest.to_string().as_bytes(), "x.assets.json").ok()
            })
            .collect();
        let keys = keys(&manifests, here);
        let table = AssetRedirections::new(&manifests, &keys, here, Some(&storage));
        for (path, template) in all {
            let mut same = template.clone();
            AssetRedirections::new(&manifests, &keys, here, None).rewrite(&mut same, &constants);
            require(same == template, &path, "it changes without asset storage")?;

            let mut table = table.clone();
            let mut moved = template.clone();
            let done = table.rewrite(&mut moved, &constants);
            templates += 1;
            redirected += done.changed;
            for value in values(&moved) {
                require(table.audit(value).is_empty(), &path, format_args!("the audit refuses {value}"))?;
                let text = value.to_string();
                let left = text.contains("cdk-") && text.contains("-assets-${AWS::AccountId}-${AWS::Region}");
                require(
                    table.is_empty() || !left || !done.kept.is_empty(),
                    &path,
                    format_args!("{value} names the old storage"),
                )?;
            }
            let before = moved.clone();
            let again = table.rewrite(&mut moved, &constants);
            require(again.changed == 0 && moved == before, &path, "a second rewrite changes it")?;
        }
    }
    println!("redirected {redirected} references in {templates} templates");
    Ok(())
}

/// An assembly in a folder.
struct Folder<'a>(&'a Path);

impl Source for Folder<'_> {
    fn document(&self, path: &str) -> cdkd_core::Result<Option<Vec<u8>>> {
        Ok(fs::read(self.0.join(path)).ok())
    }
}

/// The codes with which an assembly may be refused: for a type or an asset that this version of cdkd does not
/// support, for errors of the app itself, or for a template that CloudFormation refuses too.
const REFUSALS: &[Code] = &[
    Code::AssemblyHasErrors,
    Code::CircularDependency,
    Code::InvalidAssembly,
    Code::InvalidIntrinsic,
    Code::InvalidParameter,
    Code::InvalidTemplate,
    Code::MissingContext,
    Code::PlaintextSecretError,
    Code::PolicyValidationFailed,
    Code::StackNotFound,
    Code::UnresolvedReference,
    Code::UnsupportedAssemblyVersion,
    Code::UnsupportedAsset,
    Code::UnsupportedIntrinsic,
    Code::UnsupportedResourceType,
    Code::WrongAccount,
];

/// Reads all stacks of an assembly.
pub fn stacks_in(folder: &Path) -> cdkd_core::Result<Vec<SelectedStack>> {
    let request = |account: &str| {
        Ok::<_, Error>(Request {
            publish_only: false,
            stacks: vec!["**".to_owned()],
            exclusively: false,
            region: REGION.parse()?,
            account: account.parse()?,
            parameters: StackValues::default(),
        })
    };
    // If the assembly is bound to another account, it is planned for that one.
    let selection = match open(&Folder(folder), request(ACCOUNT)?) {
        Err(error) if error.code() == Code::WrongAccount => {
            let manifest = fs::read_to_string(folder.join("manifest.json")).unwrap_or_default();
            let bound = manifest.split("aws://").skip(1).filter_map(|rest| rest.get(..12));
            let other = bound.into_iter().find(|text| text.bytes().all(|b| b.is_ascii_digit()));
            open(&Folder(folder), request(other.unwrap_or(ACCOUNT))?)?
        }
        other => other?,
    };
    Ok(selection.stacks)
}

/// Plans every stack of an assembly, new and against a sample record. Returns how many stacks and resources it has.
fn plan(folder: &Path) -> cdkd_core::Result<(usize, usize)> {
    let mut stacks = 0;
    let mut resources = 0;
    for stack in &stacks_in(folder)? {
        let offline = OfflineStack::from_selected(stack)?;
        let first = offline.plan(&Record::new(&stack.key()))?;
        if first.text.lines().any(cdkd_offline::is_too_wide) {
            return Err(Error::new(Code::InternalError, "the plan is wider than 80 columns"));
        }
        let findings = cdkd_core::stack_plan::checks::diagnostics::check_properties(&first.plan);
        for warning in findings.warnings {
            println!("warning for {}: {warning}", stack.name);
        }
        Error::all(findings.errors)?;
        let again = offline.plan(&offline.sample_record()?)?;
        if again.shown.changes {
            return Err(Error::new(
                Code::InternalError,
                format!("a second deploy has changes: {}", again.text),
            ));
        }
        stacks += 1;
        resources += first.plan.steps().count();
    }
    Ok((stacks, resources))
}

fn check_plans(assemblies: Vec<PathBuf>) -> Result<(), String> {
    let mut planned = 0;
    let mut stacks = 0;
    let mut resources = 0;
    let mut refused: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    let mut slowest = Duration::ZERO;
    for folder in assemblies {
        let folder =
            if folder.join("cdk.out/manifest.json").exists() { folder.join("cdk.out") } else { folder };
        let began = Instant::now();
        let outcome = plan(&folder);
        let took = began.elapsed();
        slowest = slowest.max(took);
        match outcome {
            Ok((of_it, steps)) => {
                planned += 1;
                stacks += of_it;
                resources += steps;
            }
            Err(error) => {
                require(REFUSALS.contains(&error.code()), &folder, &error)?;
                let told = |error: &Error| {
                    error.hint_text().is_some()
                        || ["errors", "expected"].iter().any(|key| error.details().contains_key(*key))
                };
                require(told(&error), &folder, format_args!("this error gives no advice: {error}"))?;
                let name = folder.file_name().unwrap_or_default().to_string_lossy().into_owned();
                refused.entry(error.code().name()).or_default().push(format!("{name}: {}", error.message()));
            }
        }
    }
    println!(
        "planned {planned} assemblies, {stacks} stacks, {resources} resources; the slowest took {slowest:?}"
    );
    for (code, all) in &refused {
        println!("{code} {}", all.len());
        for one in all {
            println!("    {one}");
        }
    }
    let all = planned + refused.values().map(Vec::len).sum::<usize>();
    if planned * 3 > all { Ok(()) } else { Err(format!("only {planned} of {all} assemblies are planned")) }
}

#[cfg(test)]
mod tests {
    use cdkd_test_support::workspace;

    use super::*;

    #[test]
    fn a1_the_sample_apps_pass_and_a_folder_without_assemblies_fails() {
        let check = |folder: &str| run(&Arguments { folder: workspace::root().join(folder) });
        assert_eq!(check("tests/apps"), Ok(()));
        assert!(check("statemachine").unwrap_err().contains("no cloud assemblies"));
        assert!(check("missing").unwrap_err().contains("missing"));
    }
}
