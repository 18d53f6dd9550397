//! Completes the templates of the selected stacks before they are checked. It lets CloudFormation expand their macros
//! (`Transform`), and downloads the nested templates and `AWS::Include` files that are in S3. Each result may reveal
//! further macros or files, so this repeats until nothing is missing.

use std::collections::{BTreeMap, BTreeSet};

use cdkd_aws::Invocation;
use cdkd_aws::providers::{macros, templates};
use cdkd_aws::references::View;
use cdkd_aws::tasks::concurrently;
use cdkd_core::assembly::input::DeployInput;
use cdkd_core::assembly::templates::macros::{KnownValues, MissingTemplates};
use cdkd_core::assembly::{SelectedStack, Selection};
use cdkd_core::error::TemplateLocation;
use cdkd_core::name::RecordKey;
use cdkd_core::references::export_state::{DroppedExports, root_stack_of};
use cdkd_core::references::imported::Imported;
use cdkd_core::references::planned_stacks::PlannedStacks;
use cdkd_core::run::Run;
use cdkd_core::run::selection::InheritedParameters;
use cdkd_core::template::{BoundParameters, Lookups, TemplateReads};
use cdkd_core::{Error, Result};

/// How many stacks, and how many templates of each, are expanded at once. CloudFormation allows an account only a few
/// requests per second.
const MAX_CONCURRENT_EXPANSIONS: usize = 4;

/// What the expansion has used and found.
#[derive(Default)]
pub(crate) struct Expanded {
    /// The parameter values with which each stack's macros ran.
    parameters: BTreeMap<RecordKey, BoundParameters>,
    /// The names of the user-defined macros that ran.
    user_macros: BTreeSet<String>,
    /// Whether a template or a part of one comes from S3.
    has_downloads: bool,
    /// The stacks whose exports or outputs are used in the `TemplateURL` of a nested stack.
    producers: BTreeSet<RecordKey>,
}

impl Expanded {
    /// Whether another run could get other templates from the same assembly, because a user-defined macro or a file in
    /// S3 may change.
    pub fn may_differ(&self) -> bool {
        !self.user_macros.is_empty() || self.has_downloads
    }

    /// A renamed stack inherits parameter values from its old name, but its macros run before these values are known.
    /// This fails if the macros have used the default of a parameter that inherits another value.
    pub fn check_inherited(&self, selection: &Selection, inherited: &InheritedParameters) -> Result<()> {
        for stack in &selection.stacks {
            let key = stack.key();
            if let Some(inherited_values) = inherited.get(&key)
                && let Some(used_by_macros) = self.parameters.get(&key)
            {
                stack.check_macros_used_inherited_values(inherited_values, used_by_macros)?;
            }
        }
        Ok(())
    }
}

/// Completes all templates of the selection, unless the run only publishes assets.
///
/// `expanded_by` is normally this execution. In the deploy of a saved plan, it is the dry run that made the plan, whose
/// results are then reused. See [`macros::expand`].
pub(crate) async fn expand(
    invocation: &Invocation,
    run: &Run,
    expanded_by: &str,
    selection: &mut Selection,
    input: &DeployInput,
) -> Result<Expanded> {
    let mut expanded = Expanded::default();
    if input.options.publish_only {
        return Ok(expanded);
    }

    let stacks = selection.stacks.iter_mut().filter(|stack| needs_macros_or_downloads(stack));
    let stack_results = concurrently(
        MAX_CONCURRENT_EXPANSIONS,
        stacks.map(|stack| expand_stack(invocation, run, expanded_by, stack, input)),
    )
    .await;

    for stack_result in Error::collect(stack_results)? {
        expanded.parameters.extend(stack_result.parameters);
        expanded.user_macros.extend(stack_result.user_macros);
        expanded.has_downloads |= stack_result.has_downloads;
        expanded.producers.extend(stack_result.producers);
    }

    warn_of_outputs_in_template_urls(selection, &expanded);
    warn_of_redeployed_macros(selection, &expanded);
    Ok(expanded)
}

fn needs_macros_or_downloads(stack: &SelectedStack) -> bool {
    stack.has_macros() || stack.lacks_nested_templates() || stack.lacks_included_files()
}

/// Warns if a `TemplateURL` uses an output of a stack that this run deploys. The nested template was found with the old
/// value of the output, which the run may change.
fn warn_of_outputs_in_template_urls(selection: &mut Selection, expanded: &Expanded) {
    for stack in selection.stacks.iter().filter(|stack| expanded.producers.contains(&stack.key())) {
        selection.warnings.push(format!(
            "the `TemplateURL` of a nested stack uses an output of `{}`. cdkd reads nested templates \
             first, so it used the value from before this deploy. If this deploy changes the output, \
             deploy once more; otherwise no action is needed",
            stack.name
        ));
    }
}

/// Warns if a stack of this run provides a macro that has just run. The macro has run in its old version, which the run
/// may change.
fn warn_of_redeployed_macros(selection: &mut Selection, expanded: &Expanded) {
    if expanded.user_macros.is_empty() {
        return;
    }

    for stack in &selection.stacks {
        for name in stack.provided_macros().into_iter().filter(|name| expanded.user_macros.contains(name)) {
            selection.warnings.push(format!(
                "macros run before any stack is deployed, so the macro `{name}` ran in the version from \
                 before this deploy. If this deploy of `{}` changes the macro, deploy once more; \
                 otherwise no action is needed",
                stack.name
            ));
        }
    }
}

/// Completes the templates of one stack, in rounds. For example, the first round expands a macro, whose result has a
/// nested stack. The second round downloads the template of that nested stack, and the third finds nothing missing.
async fn expand_stack(
    invocation: &Invocation,
    run: &Run,
    expanded_by: &str,
    stack: &mut SelectedStack,
    input: &DeployInput,
) -> Result<Expanded> {
    let key = stack.key();
    let mut parameter_sources = stack.sources(&input.parameters);
    if input.options.previous_parameters
        && let Some(found) = invocation.state.records().read(&key).await?
    {
        parameter_sources.previous =
            found.record.deploy().unwrap_or_default().parameters.into_iter().collect();
    }

    // A stack with dependencies may look up SSM parameters that those stacks have not created yet. With
    // `allowing_missing_parameters`, a missing parameter is an unknown value instead of an error.
    let lookups = &if stack.dependencies.is_empty() {
        Lookups::default()
    } else {
        Lookups::allowing_missing_parameters()
    };
    let lookup_service = &invocation.lookups;
    let allowed_macros = &invocation.settings.macros;
    let bound_parameters = lookup_service
        .evaluate(&key.region, lookups, || stack.bind_for_macros(&parameter_sources, lookups))
        .await?;
    let mut expanded = Expanded::default();
    // `reads` names the exports and outputs that the `TemplateURL`s use, and `imported` has their values.
    let mut reads = TemplateReads::default();
    let mut imported = Imported::default();
    let mut included_files = BTreeMap::new();
    loop {
        let known_values = KnownValues {
            parameters: &bound_parameters,
            lookups,
            reads: &reads,
            imports: &imported,
            included_files: &included_files,
        };

        let missing = lookup_service
            .evaluate(&key.region, lookups, || stack.missing_templates(known_values, allowed_macros))
            .await?;
        if missing.is_empty() {
            return Ok(Expanded { parameters: BTreeMap::from([(key, bound_parameters)]), ..expanded });
        }

        // Supply what is missing: the results of macros, nested templates, included files, and imported values.
        run_macros(invocation, run, expanded_by, stack, &missing, &mut expanded).await?;
        download_nested_templates(invocation, expanded_by, stack, &missing, &mut expanded).await?;

        for (uri, url) in missing.files_to_include {
            let in_stack = |error: Error| error.location(&TemplateLocation::stack(key.stack.as_str()));
            url.check_may_be_included(&invocation.settings.include_buckets).map_err(in_stack)?;
            let file =
                Box::pin(templates::download(invocation, expanded_by, &key, &url)).await.map_err(in_stack)?;
            included_files.insert(uri, file);
            expanded.has_downloads = true;
        }

        // The core has inserted the `AWS::Include` files of earlier rounds into these templates.
        for (path, template) in missing.with_files_included {
            stack.replace_template(&path, template)?;
        }

        if !missing.reads.is_empty() {
            reads.extend(missing.reads);
            imported = Box::pin(read_imports_of_template_urls(invocation, run, input, &key, &reads)).await?;
            expanded.producers.extend(imported.exports.values().map(|found| root_stack_of(&found.producer)));
            expanded.producers.extend(imported.outputs.keys().map(|read| read.source.clone()));
        }
    }
}

/// Lets CloudFormation expand the templates that have macros, and puts the results into `stack`.
async fn run_macros(
    invocation: &Invocation,
    run: &Run,
    expanded_by: &str,
    stack: &mut SelectedStack,
    missing: &MissingTemplates,
    expanded: &mut Expanded,
) -> Result<()> {
    let key = stack.key();
    let expansions = missing
        .expansions
        .iter()
        .map(|(_, expansion)| macros::expand(invocation, run, expanded_by, &key, expansion));
    let results = Error::collect(concurrently(MAX_CONCURRENT_EXPANSIONS, expansions).await)?;
    for ((path, expansion), template) in missing.expansions.iter().zip(results) {
        expanded.user_macros.extend(expansion.user_macros().map(str::to_owned));
        // The result may depend on parameter values that are known only during the deploy. `store_request_in` then stores the
        // request in the `Metadata` of the result, so that the deploy can confirm the result with the real values.
        stack.replace_template(path, expansion.store_request_in(template))?;
    }
    Ok(())
}

/// Downloads the nested templates that are in S3, and puts them into `stack`.
async fn download_nested_templates(
    invocation: &Invocation,
    expanded_by: &str,
    stack: &mut SelectedStack,
    missing: &MissingTemplates,
    expanded: &mut Expanded,
) -> Result<()> {
    let key = stack.key();
    let downloads =
        missing.downloads.iter().map(|(_, url)| templates::download(invocation, expanded_by, &key, url));
    let results = Error::collect(concurrently(MAX_CONCURRENT_EXPANSIONS, downloads).await)?;
    for ((path, url), template) in missing.downloads.iter().zip(results) {
        expanded.has_downloads = true;
        stack.set_downloaded(path, url, template)?;
    }
    Ok(())
}

/// Reads the current exports and outputs that the URLs of nested templates use.
async fn read_imports_of_template_urls(
    invocation: &Invocation,
    run: &Run,
    input: &DeployInput,
    key: &RecordKey,
    reads: &TemplateReads,
) -> Result<Imported> {
    let view = View::before_task(invocation, run, &input.options);
    // No stack is planned yet, so all values are those from before this run.
    let no_planned_stacks = PlannedStacks::default();
    let no_dropped_exports = DroppedExports::new();
    let imported = view.import(key, reads, &no_planned_stacks, &no_dropped_exports).await;
    imported.map_err(|error| {
        error.hint("the `TemplateURL` of a nested stack needs this value before the deploy starts, so first deploy the \
            stack that provides it")
    })
}
