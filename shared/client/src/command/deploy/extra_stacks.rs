//! Warns before a deploy that includes stacks which `cdk deploy` with the same arguments would not deploy.
//!
//! For example, cdkd adds the *producer* of an export that a selected stack imports, if that export does not exist yet.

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

/// Prints the warnings. Returns whether the run may add a producer because its export is missing. The caller then
/// refuses data loss unless a person is asked, because nobody has requested a deploy of that stack.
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
                names(assembly, &extra)
            ));
        }

        let may_add_stacks = deployed_by_cdkd.len() < assembly.stacks.len()
            && !arguments.exclusively
            && !request.has_other_accounts();
        if may_add_stacks { expected_exports(selected.clone(), documents) } else { Vec::new() }
    };

    let mut may_add_producer = false;
    for AppExport { producer, name } in app.inspect(request.zip(), warn_and_find_exports).unwrap_or_default()
    {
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

/// Returns the stacks that `cdk deploy` would deploy. A stack that the user has named by its name in AWS counts too.
/// CDK would not find it, but the user expects it, so it needs no warning.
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
fn expected_exports(request: assembly::Request, documents: Documents<'_>) -> Vec<AppExport> {
    AssemblyReader::read(request, documents)
        .into_iter()
        .flat_map(|selection| selection.expected_exports)
        .collect()
}

/// Lists the construct paths of the first few stacks, for a warning.
fn names(assembly: &Assembly, stacks: &Indices) -> String {
    let paths: Vec<&str> = patterns::stacks_at(assembly, stacks)
        .take(MAX_NAMED_STACKS)
        .map(|stack| stack.artifact.display_name.as_str())
        .collect();
    match stacks.len() - paths.len() {
        0 => paths.join(", "),
        more => format!("{} and {more} more", paths.join(", ")),
    }
}
