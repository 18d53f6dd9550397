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
use crate::assembly::manifests::lookups::Traces;
use crate::assembly::manifests::metadata::{Level, Metadata};
use crate::assembly::manifests::tree::AssemblyStack;
use crate::assembly::manifests::validation;
use crate::assembly::templates::nested::{NestedTemplate, nested_template_paths};
use crate::error::{Code, Error, Result};

impl AssemblyReader {
    /// Returns the asset manifests of a stack once all are there. One that cannot be parsed is reported at the end.
    pub(super) fn asset_manifests(&self, stack: &AssemblyStack) -> Option<Vec<AssetManifest>> {
        let documents = stack.asset_manifests.iter().map(|path| Some((path, self.documents.get(path)?)));
        let documents: Vec<(&String, &Vec<u8>)> = documents.collect::<Option<_>>()?;
        Some(
            documents
                .into_iter()
                .filter_map(|(path, manifest)| AssetManifest::parse(manifest, path).ok())
                .collect(),
        )
    }

    /// Returns the templates of all stacks that are nested in `stack`, by their paths (see
    /// [`crate::state::tree`]), and the files of templates that have to be read before more can be found.
    pub(super) fn nested_templates(
        &self,
        stack: &AssemblyStack,
    ) -> Result<(IndexMap<StackPath, NestedTemplate>, BTreeSet<String>)> {
        let mut templates_by_path = IndexMap::new();
        let mut files_to_fetch = BTreeSet::new();
        let root_template_file = &stack.artifact.template;
        let (Some(manifests), Some(template)) =
            (self.asset_manifests(stack), self.documents.get(root_template_file))
        else {
            return Ok((templates_by_path, files_to_fetch));
        };
        let mut templates_to_search = vec![(StackPath::ROOT, template.as_slice())];
        while let Some((parent_path, template)) = templates_to_search.pop() {
            for (logical_id, file) in nested_template_paths(template, folder(root_template_file), &manifests)?
            {
                if templates_by_path.len() >= MAX_NESTED_STACKS {
                    return Err(Error::new(
                        Code::AssemblyTooLarge,
                        format!("stack {} has more than {MAX_NESTED_STACKS} nested stacks", stack.label()),
                    )
                    .hint("check whether a template nests itself, directly or through other templates"));
                }
                let path = parent_path.child(&logical_id);
                match self.documents.get(&file) {
                    Some(template) => {
                        templates_by_path
                            .insert(path.clone(), NestedTemplate { file, template: template.clone() });
                        templates_to_search.push((path, template));
                    }
                    None => {
                        files_to_fetch.insert(file);
                    }
                }
            }
        }
        Ok((templates_by_path, files_to_fetch))
    }

    /// Collects what shows whether a stack has made a context lookup that has no result: its documents, which may have a dummy value, and
    /// whether it has reported errors.
    pub(super) fn traces_of_lookups(&self, stack: &AssemblyStack) -> Traces<'_> {
        let (nested, _) = self.nested_templates(stack).unwrap_or_default();
        let template_files = nested.values().map(|nested| &nested.file).chain([&stack.artifact.template]);
        let document_files = template_files.chain(&stack.asset_manifests);
        let documents =
            document_files.filter_map(|path| self.documents.get(path)).map(Vec::as_slice).collect();

        let annotations = self.metadata(stack).map(|metadata| metadata.annotations).unwrap_or_default();
        let report = self.documents.get(validation::REPORT);
        let has_errors = annotations.iter().any(|annotation| annotation.level == Level::Error)
            || report.is_some_and(|report| validation::has_error_in(report, &stack.artifact.display_name));
        Traces { documents, has_errors }
    }

    /// Returns a document that has been supplied.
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
