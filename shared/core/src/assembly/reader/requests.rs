//! Decides which documents the reader needs next.
//!
//! To *request* a document is to add its path to `needed`, from where the caller of the reader fetches it. The `StackSelector` chooses the
//! stacks, and identifies them by their indices in the assembly. Their *links* are what they export and import.

use std::collections::BTreeSet;

use super::{AssemblyReader, Purpose};
use crate::assembly::archive::path::resolve;
use crate::assembly::limits::MAX_MANIFESTS;
use crate::assembly::manifests::manifest::{ArtifactKind, Manifest};
use crate::assembly::manifests::tree::{Assembly, AssemblyStack};
use crate::assembly::manifests::{lookups, validation};
use crate::assembly::stacks::select::StackSelector;
use crate::assembly::templates::include::{Included, include_assets};
use crate::error::{Code, Error, Result, TemplateLocation};
use crate::state::tree::NESTED;

impl AssemblyReader {
    /// Stores a manifest, and requests the manifests of the nested assemblies that it names.
    pub(super) fn add_manifest(&mut self, folder: String, bytes: &[u8]) -> Result<()> {
        let manifest = Manifest::parse(bytes, &folder)?;
        for (id, artifact) in &manifest.artifacts {
            let ArtifactKind::Assembly { folder: nested_folder, .. } = &artifact.kind else { continue };
            let manifest_path = resolve(nested_folder, "manifest.json")?;
            // This manifest is not in `self.manifests` yet, so its own folder is tested separately.
            let is_read = *nested_folder == folder || self.manifests.contains_key(nested_folder);
            let is_requested = self.needed.contains_key(&manifest_path);
            if is_read || is_requested {
                return Err(Error::new(
                    Code::InvalidAssembly,
                    format!(
                        "the cloud assembly lists the nested assembly `{nested_folder}` twice, the second time \
                         as artifact `{id}`"
                    ),
                ));
            }
            self.needed.insert(manifest_path, Purpose::Manifest(nested_folder.clone()));
        }
        self.manifests.insert(folder, manifest);
        // Until all manifests are read, `needed` has nothing but manifests.
        let manifest_count = self.manifests.len() + self.needed.len();
        if manifest_count > MAX_MANIFESTS {
            return Err(Error::new(
                Code::AssemblyTooLarge,
                format!(
                    "the app has more than {MAX_MANIFESTS} nested assemblies (stages), which is cdkd's \
                     limit"
                ),
            )
            .hint("synthesize only the stages that you deploy"));
        }
        Ok(())
    }

    /// Finds out which documents are needed next, if any. `supply` calls this after every document, but it does nothing
    /// until all requested documents are there.
    pub(super) fn request_next_documents(&mut self) -> Result<()> {
        if !self.needed.is_empty() {
            return Ok(());
        }

        // The first time that nothing is needed, all manifests are there, and the selection can start. The selector is
        // taken out of `self`, so that the steps below can change both. It is put back at the end.
        let mut selector = match self.selector.take() {
            Some(selector) => selector,
            None => self.start_selection()?,
        };

        // Whenever documents have to be fetched, the function is called again, and each step skips those that are there.
        self.request_documents_of_selected(&selector)?;
        if self.needed.is_empty() {
            // Other stacks may have an imported export, or may have made a lookup.
            let selected: Vec<usize> = selector.selected().collect();
            self.set_links(&mut selector, &selected);
            let candidates = selector.possible_exporters();
            self.request_candidate_templates(&selector, &candidates);
            self.request_traces_of_lookups(&selector);
            if self.needed.is_empty() {
                self.set_links(&mut selector, &candidates);
                selector.find_expected_exports();
            }
        }
        self.selector = Some(selector);
        Ok(())
    }

    /// Requests the report of the policy validation, and selects the first stacks from the manifests.
    fn start_selection(&mut self) -> Result<StackSelector> {
        if !self.request.publish_only {
            self.needed.insert(validation::REPORT.to_owned(), Purpose::Report);
        }

        let mut assembly = Assembly::from_manifests(&self.manifests)?;
        if let Some(home) = &self.home {
            // Otherwise the selector would take a stack without an account for one of `request.account`.
            for stack in &mut assembly.stacks {
                stack.artifact.environment.account.get_or_insert_with(|| home.to_string());
            }
        }
        StackSelector::start(assembly, self.request.clone())
    }

    /// Requests the documents of the selected stacks that have not been read.
    fn request_documents_of_selected(&mut self, selector: &StackSelector) -> Result<()> {
        let stacks: Vec<&AssemblyStack> =
            selector.selected().filter_map(|index| selector.assembly.stacks.get(index)).collect();
        for stack in stacks {
            let name = &stack.artifact.name;
            let template_purpose = Purpose::Template { name: name.clone(), label: stack.label() };
            let template_file = &stack.artifact.template;
            if !self.documents.contains_key(template_file) {
                self.needed.insert(template_file.clone(), template_purpose.clone());
            }
            let paths = stack.asset_manifests.iter().chain(&stack.artifact.metadata_file);
            for path in paths.filter(|path| !self.documents.contains_key(*path)) {
                self.needed.insert(path.clone(), Purpose::Document(stack.label()));
            }

            // A template has to be read before its included files and nested templates are known. So each call finds
            // only the next level.
            let location = TemplateLocation::stack(name.as_str());
            let unread_includes =
                self.insert_included_files(stack).map_err(|error| error.location(&location))?;
            let unread_templates = self.nested_templates(stack)?.unread_files;
            for path in unread_templates {
                self.needed.insert(path, template_purpose.clone());
            }
            for path in unread_includes {
                self.needed.insert(path, Purpose::Document(stack.label()));
            }
        }
        Ok(())
    }

    /// Replaces each `AWS::Include` of a file asset with the content of that file, in the templates of a stack and its
    /// nested stacks. The changed templates overwrite those in `documents`. Returns the paths of the included files
    /// that have not been read yet.
    fn insert_included_files(&mut self, stack: &AssemblyStack) -> Result<BTreeSet<String>> {
        let mut unread_includes = BTreeSet::new();
        // A run that only publishes assets does not read the files that templates include.
        if self.request.publish_only {
            return Ok(unread_includes);
        }
        // The caller has requested the asset manifests and templates that are missing, and calls again once they are
        // read.
        let Some(manifests) = self.asset_manifests(stack) else { return Ok(unread_includes) };
        let nested_files =
            self.nested_templates(stack)?.by_path.into_values().map(|nested_template| nested_template.file);
        let template_files: BTreeSet<String> =
            nested_files.chain([stack.artifact.template.clone()]).collect();
        for path in template_files {
            let Some(template) = self.documents.get(&path) else { continue };
            match include_assets(template, &manifests, &self.documents)? {
                Some(Included::Template(template)) => drop(self.documents.insert(path, template)),
                Some(Included::Missing(files)) => unread_includes.extend(files),
                // The template includes no file.
                None => {}
            }
        }
        Ok(unread_includes)
    }

    /// Requests the templates of stacks that may export what a selected one imports.
    fn request_candidate_templates(&mut self, selector: &StackSelector, candidates: &[usize]) {
        for stack in candidates.iter().filter_map(|index| selector.assembly.stacks.get(*index)) {
            self.request_optional(self.paths_for_templates(stack));
        }
    }

    /// Requests the documents that `lookups::check` needs. If a selected stack may have made a context lookup that has
    /// no result, these are the documents of all stacks that may have made it.
    fn request_traces_of_lookups(&mut self, selector: &StackSelector) {
        let assembly = &selector.assembly;
        for stack in selector.selected().filter_map(|index| assembly.stacks.get(index)) {
            for possible_owner in lookups::stacks_to_read(assembly, stack) {
                // The templates may have a dummy value, and the metadata may have the error of a failed lookup.
                let mut paths = self.paths_for_templates(possible_owner);
                paths.extend(possible_owner.artifact.metadata_file.clone());
                self.request_optional(paths);
            }
        }
    }

    /// Requests optional documents, unless they have been read or are known to be missing.
    fn request_optional(&mut self, paths: Vec<String>) {
        for path in paths {
            if !self.documents.contains_key(&path) && !self.unavailable.contains(&path) {
                self.needed.insert(path, Purpose::Candidate);
            }
        }
    }

    /// Returns the paths of the documents that are needed to read all templates of a stack. At first that is only its
    /// own template. If that turns out to have nested stacks, a later call adds the asset manifests, which lead to the
    /// nested templates, and then the nested templates that are not read yet.
    fn paths_for_templates(&self, stack: &AssemblyStack) -> Vec<String> {
        let root_template_file = &stack.artifact.template;
        let mut paths = vec![root_template_file.clone()];

        let mentions_nested_stack =
            |template: &Vec<u8>| memchr::memmem::find(template, NESTED.as_bytes()).is_some();
        if self.documents.get(root_template_file).is_some_and(mentions_nested_stack) {
            paths.extend(stack.asset_manifests.iter().cloned());
            // What is wrong with a nested stack is reported only if its parent is selected.
            paths.extend(self.nested_templates(stack).unwrap_or_default().unread_files);
        }
        paths
    }
}
