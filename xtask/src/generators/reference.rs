//! Generates the reference pages that follow from the core. `cdkdctl` generates its own.

mod state_record;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;

use cdkd_core::provider::{ProviderKind, Subject, choose, schema_of};
use cdkd_core::{Code, direct_calls, schema};
use cdkd_test_support::workspace::{check_generated, root};
use serde_json::Value;

use crate::recordings::RECORDED_TYPES;

const GENERATED: &str = "`cargo xtask test generated_page` writes this page from the code.";

#[test]
fn the_generated_page_of_errors_is_current() {
    let mut page = format!("# Errors\n\n`cdkdctl explain CODE` shows the page of an error. {GENERATED}\n\n");
    page.push_str("| code | what happened |\n|---|---|\n");
    let mut names: Vec<&str> = Code::ALL.iter().map(|code| code.name()).collect();
    names.sort_unstable();
    for name in names {
        let explanation =
            fs::read_to_string(root().join(format!("docs/reference/errors/{name}.md"))).unwrap();
        let (_, text) = explanation.split_once("## What happened\n\n").unwrap();
        let paragraph = text.split("\n\n").next().unwrap().replace('\n', " ");
        let sentence = paragraph.split(". ").next().unwrap().trim_end_matches(['.', ':']);
        writeln!(page, "| [{name}]({name}.md) | {sentence}. |").unwrap();
    }
    check_generated("docs/reference/errors/README.md", &page).unwrap();
}

#[test]
fn the_generated_page_of_parameters_is_current() {
    // Only this section is parsed, because the others have CloudFormation's YAML tags.
    let template = fs::read_to_string(root().join("infra/template.yaml")).unwrap();
    let start = template.find("\nParameters:\n").unwrap();
    let end = template.find("\nConditions:\n").unwrap();
    let section: Value = serde_saphyr::from_str(&template[start..end]).unwrap();

    let mut page = format!(
        "# Installation parameters\n\nSet these with `cdkdctl install --parameter NAME=VALUE`. \
         The defaults are those of the template.\n{GENERATED}\n\n"
    );
    for (name, parameter) in section["Parameters"].as_object().unwrap() {
        let default = match &parameter["Default"] {
            Value::String(text) if !text.is_empty() => format!(" (default `{text}`)"),
            Value::Number(number) => format!(" (default `{number}`)"),
            _ => String::new(),
        };
        let meaning = parameter["Description"].as_str().unwrap().replace('<', "&lt;");
        writeln!(page, "- **`{name}`**{default}: {meaning}.").unwrap();
    }
    check_generated("docs/reference/parameters.md", &page).unwrap();
}

/// mdBook silently leaves out a page that its table of contents does not list.
#[test]
fn the_table_of_contents_lists_every_page() {
    let contents = fs::read_to_string(root().join("docs/SUMMARY.md")).unwrap();
    for (path, _) in crate::tidy::sources() {
        let page = path.strip_prefix("docs/").and_then(|page| page.strip_suffix(".md"));
        if let Some(page) = page.filter(|page| *page != "SUMMARY") {
            assert!(contents.contains(&format!("]({page}.md)")), "docs/SUMMARY.md does not list {path}");
        }
    }
}

/// Returns the heading under which a type is listed, with its explanation.
fn way(type_name: &str) -> (&'static str, &'static str) {
    match schema_of(&type_name.into()).map(|_| choose(Subject::Type(&type_name.into()))) {
        Ok(ProviderKind::CloudControl)
            if direct_calls::supports_type(type_name) || direct_calls::has_everyday_updates(type_name) =>
        {
            (
                "Calls to the service, or Cloud Control",
                "cdkd calls the service if it knows all properties of a change, and Cloud Control otherwise.",
            )
        }
        Ok(ProviderKind::Service) => ("Calls to the service", "Cloud Control does not support these types."),
        Ok(ProviderKind::Expansion) => {
            ("Divided into parts", "cdkd makes one inline policy for each target of such a resource.")
        }
        Ok(ProviderKind::Nested | ProviderKind::Custom) => (
            "By cdkd itself",
            "cdkd deploys nested stacks, and invokes the handlers of custom resources, also those of `Custom::*`.",
        ),
        Ok(ProviderKind::SingleResourceStack | ProviderKind::TemporaryStack) => (
            "In a single-resource stack",
            "CloudFormation deploys each in [its own stack](provisioning.md#single-resource-stacks).",
        ),
        Ok(ProviderKind::CloudControl) => {
            ("Through Cloud Control", "These types need no code of their own in cdkd.")
        }
        Err(_) => {
            ("Unsupported", "A plan fails with [UnsupportedResourceType](errors/UnsupportedResourceType.md).")
        }
    }
}

/// The types that the emulator's Cloud Control reads from their services, one on each line.
const SERVED_TYPES: &str = include_str!("../../../infra/local/served-types.txt");

const TEST_MARKS: &str = "\
| mark | tested | what that means |
|---|---|---|
| (S) | against a service | In tests, Cloud Control changes the resource in an emulated service, \
and reads it from there. That service is not AWS, and the tests do not deploy every such type or property. |
| (R) | against a recording | cdkd's code for `Ref`, drift and patches runs, where it applies, on \
responses recorded in a real account. |
| none | by its schema alone | cdkd follows the public schema. If a test deploys the type through Cloud Control, \
a read only repeats the last request. |

The mark (S) is only about Cloud Control. So a type that cdkd deploys in another way lacks it even if it has tests of its own.
";

/// Returns what follows the name of a type to say how it is tested.
fn test_mark(type_name: &str) -> &'static str {
    let is_in = |list: &str| list.lines().any(|line| line == type_name);

    match (is_in(SERVED_TYPES), is_in(RECORDED_TYPES)) {
        (true, true) => " (S, R)",
        (true, false) => " (S)",
        (false, true) => " (R)",
        (false, false) => "",
    }
}

#[test]
fn the_generated_page_of_resource_types_is_current() {
    let mut ways: BTreeMap<_, BTreeMap<&str, Vec<String>>> = BTreeMap::new();
    for type_name in schema::type_names() {
        let (service, resource) = type_name.rsplit_once("::").unwrap_or((type_name, ""));
        let marked = format!("{resource}{}", test_mark(type_name));
        ways.entry(way(type_name)).or_default().entry(service).or_default().push(marked);
    }
    let mut page = format!(
        "# Support by resource type\n\nThis page says which [provider](provisioning.md) handles a type, and how the type is tested.\n\
         A type that is missing here is looked up in the registry of the account.\n{GENERATED}\n\n{TEST_MARKS}"
    );
    for ((heading, explanation), services) in ways {
        writeln!(page, "\n## {heading}\n\n{explanation}\n\n| service | types |\n|---|---|").unwrap();
        for (service, resources) in services {
            writeln!(page, "| `{service}` | {} |", resources.join(", ")).unwrap();
        }
    }
    check_generated("docs/reference/resource-types.md", &page).unwrap();
}
