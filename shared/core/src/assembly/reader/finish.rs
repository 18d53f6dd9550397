//! Checks the selected stacks when all documents are read, and puts each together.
//!
//! This is the last step of the reader. Its `StackSelector` has chosen the stacks, and identifies them by their indices in the assembly.

use super::AssemblyReader;
use crate::address::StackPath;
use crate::assembly::manifests::asset_manifest::AssetManifest;
use crate::assembly::manifests::manifest::TemplateFacts;
use crate::assembly::manifests::metadata::{Level, Metadata};
use crate::assembly::manifests::tree::AssemblyStack;
use crate::assembly::manifests::{constructs, lookups, validation};
use crate::assembly::stacks::select::{StackSelector, StackToDeploy};
use crate::assembly::stacks::selection::{MAX_LISTED, SelectedStack, Selection};
use crate::assembly::stacks::stages;
use crate::error::{Code, Error, Result, TemplateLocation};

impl AssemblyReader {
    /// Returns the selected stacks with their documents, in the order in which they are deployed.
    ///
    /// Fails with `MissingContext`, with `CircularDependency`, with `AssemblyHasErrors`, with `InvalidTemplate` if a template is not
    /// a JSON object, and with `InvalidAssembly` or `UnsupportedAssemblyVersion` because of an asset manifest
    /// or metadata.
    pub fn finish(self) -> Result<Selection> {
        let selector = self.finished_selector()?;
        let selected: Vec<&AssemblyStack> =
            selector.selected().filter_map(|index| selector.assembly.stacks.get(index)).collect();

        // A stack that was synthesized without the result of a context lookup is refused.
        lookups::check(&selector.assembly, &selected, |stack| self.traces_of_lookups(stack))?;

        let mut selection = Selection {
            notices: selector.notices.clone(),
            expected_exports: selector.expected_exports.clone(),
            stages: stages::in_order_of_app(&selector.assembly),
            ..Selection::default()
        };

        let synthesis_errors = self.add_selected_stacks(selector, &mut selection)?;
        add_stacks_of_app(selector, &mut selection);

        check_annotations(&synthesis_errors)?;
        if let Some(report) = self.documents.get(validation::REPORT) {
            validation::check(report, &mut selection)?;
        }
        Ok(selection)
    }

    /// Returns the selector, or fails if the reader still needs documents.
    fn finished_selector(&self) -> Result<&StackSelector> {
        match &self.selector {
            Some(selector) if self.needed.is_empty() => Ok(selector),
            _ => Err(Error::new(
                Code::InternalError,
                "cdkd used the cloud assembly before it had read all of it",
            )),
        }
    }

    /// Adds the selected stacks in the order of the deploy, and the warnings that their constructs have reported. Returns the errors that
    /// the constructs have reported.
    fn add_selected_stacks(
        &self,
        selector: &StackSelector,
        selection: &mut Selection,
    ) -> Result<Vec<String>> {
        let mut errors = Vec::new();
        for to_deploy in selector.finish()? {
            let Some(stack) = selector.assembly.stacks.get(to_deploy.index) else { continue };
            let metadata = self.metadata(stack)?;
            for annotation in &metadata.annotations {
                let text = format!("{} (stack {}): {}", annotation.construct, stack.label(), annotation.text);
                match annotation.level {
                    Level::Warning => selection.warnings.push(text),
                    Level::Error => errors.push(text),
                }
            }

            let location = TemplateLocation::stack(to_deploy.key.stack.as_str());
            let stack =
                self.selected_stack(stack, to_deploy, metadata).map_err(|error| error.location(&location))?;
            selection.stacks.push(stack);
        }
        Ok(errors)
    }

    /// Puts a stack together from its artifact, its documents, and its place in the order of the deploy.
    fn selected_stack(
        &self,
        stack: &AssemblyStack,
        to_deploy: StackToDeploy,
        metadata: Metadata,
    ) -> Result<SelectedStack> {
        let artifact = stack.artifact.clone();
        let nested = self.nested_templates(stack)?.by_path;
        let template = self.document(&artifact.template)?.to_vec();
        let facts = TemplateFacts::read(&template, &artifact.template)?;
        let asset_manifests = stack
            .asset_manifests
            .iter()
            .map(|path| AssetManifest::parse(self.document(path)?, path))
            .collect::<Result<_>>()?;

        let nested_templates = nested.iter().map(|(path, nested)| (path, nested.template.as_slice()));
        let constructs = constructs::in_stack(
            nested_templates.chain([(StackPath::root(), template.as_slice())]),
            &metadata,
        );
        let do_not_refactor = constructs::excluded_from_moves(&constructs, &metadata);

        // CDK 1 wrote the tags into the metadata. A tag of the artifact wins.
        let mut tags = artifact.tags;
        for (key, value) in metadata.stack_tags {
            tags.entry(key).or_insert(value);
        }

        Ok(SelectedStack {
            id: artifact.id,
            name: to_deploy.key.stack,
            display_name: artifact.display_name,
            account: self.request.account.clone(),
            region: to_deploy.key.region,
            included_as_dependency: to_deploy.included_as_dependency,
            template_path: artifact.template,
            template,
            facts,
            nested,
            parameters: artifact.parameters,
            tags,
            termination_protection: artifact.termination_protection,
            notification_arns: artifact.notification_arns,
            declares_topics: artifact.declares_topics,
            execution_role: artifact.execution_role,
            template_url: artifact.template_url,
            dependencies: to_deploy.dependencies,
            declared_dependencies: to_deploy.declared_dependencies,
            producers_in_other_accounts: to_deploy.producers_in_other_accounts,
            exports: to_deploy.exports,
            asset_manifests,
            legacy_assets: metadata.legacy_assets,
            constructs,
            do_not_refactor,
            stage: stack.folder.clone(),
        })
    }
}

/// Lists all stacks that the app has in this account, and which of them are not selected. `selection` already has the selected stacks.
fn add_stacks_of_app(selector: &StackSelector, selection: &mut Selection) {
    // At first, every stack counts as unselected. The second loop takes out the selected ones.
    for (index, stack) in selector.assembly.stacks.iter().enumerate() {
        let Some(key) = selector.key_in_own_account(index) else { continue };
        selection.stack_paths.insert(key.clone(), stack.artifact.display_name.clone());
        selection.unselected.insert(key.clone(), stack.folder.clone());
        selection.stacks_of_app.insert(key);
    }
    for stack in &selection.stacks {
        selection.unselected.remove(&stack.key());
    }
}

/// Refuses stacks whose constructs reported errors during synthesis.
fn check_annotations(errors: &[String]) -> Result<()> {
    let Some(first_error) = errors.first() else { return Ok(()) };
    let count_of_others =
        if errors.len() > 1 { format!(" (and {} more)", errors.len() - 1) } else { String::new() };
    let shown_errors: Vec<&str> = errors.iter().map(String::as_str).take(MAX_LISTED).collect();
    Err(Error::new(
        Code::AssemblyHasErrors,
        format!("the app reported errors during synthesis: {first_error}{count_of_others}"),
    )
    .hint("correct these errors in the app, or select only stacks without errors")
    .detail("errors", shown_errors))
}
