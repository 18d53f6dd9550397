//! Warns before a deploy that includes stacks which `cdk deploy` with the same arguments would not deploy.
//!
//! There are two kinds of extra stacks:
//!
//! - Some are certain, and follow from the assembly. For example, `deploy '*'` also selects the stacks in stages.
//! - A *producer* may be added by the run. For example, `Api` imports an export of the unselected stack `Data`. If that
//!   export is not deployed yet, the run deploys `Data` too.

use cdkd_core::assembly::manifests::tree::Assembly;
use cdkd_core::assembly::stacks::bundling::{Documents, stacks_to_deploy, with_dependencies};
use cdkd_core::assembly::stacks::select::AppExport;
use cdkd_core::assembly::{self, AssemblyReader};

use crate::app::patterns;
use crate::app::patterns::{Indices, Wildcards};
use crate::deploy::request::{Request, StackSelection, selection_request};
use crate::screen::terminal::Terminal;

/// How many stacks a warning names.
const MAX_NAMED_STACKS: usize = 10;

/// Prints the warnings. Returns whether the run may add a producer. Nobody has requested a deploy of the producer, so
/// the caller then refuses data loss unless a person is asked.
///
/// Errors in the request or the assembly are ignored here, because the run reports them.
pub async fn warn(request: &Request, arguments: &StackSelection, terminal: &Terminal) -> bool {
    let Some(app) = &request.app else { return false };
    let Ok(selected) = selection_request(&request.input, &request.client) else { return false };

    // Warns about the stacks that are certainly added, and returns the exports whose producers the run may add as well.
    let warn_and_find_exports = |assembly: &Assembly, documents: Documents<'_>| {
        let deployed_by_cdkd = stacks_to_deploy(assembly, &selected, documents);
        let extra = &deployed_by_cdkd - &selected_by_cdk(assembly, &app.stacks, arguments);
        if !extra.is_empty() {
            terminal.warn(&format!(
                "this also deploys {}, which `cdk deploy` would not deploy; to deploy only certain stacks, name \
                 them and add `--exclusively`",
                abridged_paths(assembly, &extra)
            ));
        }

        let has_unselected_stacks = deployed_by_cdkd.len() < assembly.stacks.len();
        let may_add_stacks = has_unselected_stacks && !arguments.exclusively && !request.has_other_accounts();
        if may_add_stacks { exports_of_unselected_stacks(selected.clone(), documents) } else { Vec::new() }
    };

    let imported_exports = app.inspect(request.zip(), warn_and_find_exports).unwrap_or_default();

    let mut may_add_producer = false;
    for AppExport { producer, name } in imported_exports {
        // The record of the producer may be missing or unreadable. In both cases, the export counts as missing.
        let is_exported =
            request.client.record(&producer).await.is_ok_and(|record| record.export(&name).is_some());
        if !is_exported {
            terminal.warn(&format!(
                "a selected stack imports `{name}`. Unless that export already exists, this also deploys {producer}, which \
                 `cdk deploy` would not deploy; `--exclusively` prevents that"
            ));
            may_add_producer = true;
        }
    }
    may_add_producer
}

/// Returns the stacks that `cdk deploy` would deploy.
///
/// A stack also counts if the user has given its name in AWS, such as `Dev-Api` for `Dev/Api`. CDK would not find the
/// stack by that name. But the user has asked for it, so it needs no warning.
fn selected_by_cdk(assembly: &Assembly, stack_names: &[String], arguments: &StackSelection) -> Indices {
    let named = if stack_names.is_empty() {
        let top_level = patterns::top_level(assembly);
        // Without names or `--all`, `cdk deploy` deploys nothing unless there is exactly one stack outside of stages.
        if arguments.all || top_level.len() == 1 { top_level } else { Indices::new() }
    } else {
        patterns::matches(assembly, stack_names, Wildcards::OnlyPaths).unwrap_or_default().stacks
    };
    if arguments.exclusively { named } else { with_dependencies(assembly, named) }
}

/// Returns the exports that the selected stacks import from stacks of the app that are not selected.
fn exports_of_unselected_stacks(request: assembly::Request, documents: Documents<'_>) -> Vec<AppExport> {
    AssemblyReader::read(request, documents)
        .into_iter()
        .flat_map(|selection| selection.expected_exports)
        .collect()
}

/// Lists the construct paths of the first few stacks, for a warning.
fn abridged_paths(assembly: &Assembly, stacks: &Indices) -> String {
    let paths: Vec<&str> = patterns::stacks_at(assembly, stacks)
        .take(MAX_NAMED_STACKS)
        .map(|stack| stack.artifact.display_name.as_str())
        .collect();
    match stacks.len() - paths.len() {
        0 => paths.join(", "),
        more => format!("{} and {more} more", paths.join(", ")),
    }
}
