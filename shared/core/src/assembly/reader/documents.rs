//! Parses the documents of a stack that the reader has so far.
//!
//! A *document* is a file of the assembly, such as a template or an asset manifest. The reader gets them in rounds (see the parent module),
//! so these functions have to work while some are still missing.

use std::collections::BTreeSet;

use indexmap::IndexMap;

use super::AssemblyReader;
use crate::address::StackPath;
use crate::assembly::archive::path::folder;
use crate::assembly::limits::MAX_NESTED_STACKS;
use crate::assembly::manifests::asset_manifest::AssetManifest;
use crate::assembly::manifests::lookups::LookupEvidence;
use crate::assembly::manifests::metadata::{Level, Metadata};
use crate::assembly::manifests::tree::AssemblyStack;
use crate::assembly::manifests::validation;
use crate::assembly::templates::nested::{NestedTemplate, nested_template_paths};
use crate::error::{Code, Error, Result};

/// The templates of the stacks that are nested in one stack, as far as the documents show them.
#[derive(Default)]
pub(super) struct NestedTemplates {
    /// The templates that have been read, by the paths of their stacks (see [`crate::state::tree`]).
    pub by_path: IndexMap<StackPath, NestedTemplate>,
    /// The files of the templates that have not been read. They may nest further stacks.
    pub unread_files: BTreeSet<String>,
}

impl AssemblyReader {
    /// Returns the asset manifests of a stack, or `None` while one of them has not been supplied. One that cannot be
    /// parsed is left out here, and reported by `finish`.
    pub(super) fn asset_manifests(&self, stack: &AssemblyStack) -> Option<Vec<AssetManifest>> {
        if !stack.asset_manifests.iter().all(|path| self.documents.contains_key(path)) {
            return None;
        }

        let mut manifests = Vec::new();
        for path in &stack.asset_manifests {
            if let Ok(manifest) = AssetManifest::parse(self.documents.get(path)?, path) {
                manifests.push(manifest);
            }
        }
        Some(manifests)
    }

    /// Finds the templates that are nested in `stack`, at any depth. It finds none before the stack's own template and its asset manifests
    /// have been read.
    pub(super) fn nested_templates(&self, stack: &AssemblyStack) -> Result<NestedTemplates> {
        let mut nested = NestedTemplates::default();
        let root_file = &stack.artifact.template;
        let Some(manifests) = self.asset_manifests(stack) else { return Ok(nested) };
        let Some(root_template) = self.documents.get(root_file) else { return Ok(nested) };

        let mut templates_to_search = vec![(StackPath::ROOT, root_template.as_slice())];
        while let Some((parent_path, parent_template)) = templates_to_search.pop() {
            for (logical_id, file) in nested_template_paths(parent_template, folder(root_file), &manifests)? {
                if nested.by_path.len() >= MAX_NESTED_STACKS {
                    return Err(Error::new(
                        Code::AssemblyTooLarge,
                        format!("stack {} has more than {MAX_NESTED_STACKS} nested stacks", stack.label()),
                    )
                    .hint("check whether a template nests itself, directly or through other templates"));
                }
                let Some(template) = self.documents.get(&file) else {
                    nested.unread_files.insert(file);
                    continue;
                };

                let path = parent_path.child(&logical_id);
                nested.by_path.insert(path.clone(), NestedTemplate { file, template: template.clone() });
                templates_to_search.push((path, template.as_slice()));
            }
        }
        Ok(nested)
    }

    /// Collects the evidence from which `lookups::check` decides whether a stack has made a context lookup that has no
    /// result. Its templates and asset manifests may have a dummy value, and its constructs may have reported errors.
    ///
    /// A document that is missing or broken is no error here, because the stack may not be selected. For a selected
    /// stack, `finish` reports it.
    pub(super) fn traces_of_lookups(&self, stack: &AssemblyStack) -> LookupEvidence<'_> {
        let nested = self.nested_templates(stack).unwrap_or_default().by_path;
        let template_files = nested.values().map(|nested| &nested.file).chain([&stack.artifact.template]);
        let document_files = template_files.chain(&stack.asset_manifests);
        let documents =
            document_files.filter_map(|path| self.documents.get(path)).map(Vec::as_slice).collect();

        let annotations = self.metadata(stack).map_or_default(|metadata| metadata.annotations);
        let failed = annotations.iter().filter(|annotation| annotation.level == Level::Error);
        let mut errors: Vec<String> =
            failed.map(|error| format!("{}: {}", error.construct, error.text)).collect();
        if let Some(report) = self.documents.get(validation::REPORT)
            && errors.is_empty()
        {
            errors = validation::errors_in(report, &stack.artifact.display_name);
        }
        LookupEvidence { documents, errors }
    }

    /// Returns a document that has been supplied. Fails with `InternalError` for any other path.
    pub(super) fn document(&self, path: &str) -> Result<&[u8]> {
        self.documents
            .get(path)
            .map(Vec::as_slice)
            .ok_or_else(|| Error::new(Code::InternalError, format!("`{path}` has not been read")))
    }

    /// Returns the metadata of a stack, from the manifest and from the separate file.
    pub(super) fn metadata(&self, stack: &AssemblyStack) -> Result<Metadata> {
        let mut metadata = stack.artifact.metadata.clone();
        if let Some(path) = &stack.artifact.metadata_file {
            metadata.merge(Metadata::parse(self.document(path)?, path)?);
        }
        Ok(metadata)
    }
}
