//! This module reads an assembly step by step. It says which documents it needs next, and returns the
//! selected stacks in the end.
//!
//! 1. It reads all manifests, down to the innermost stage.
//! 2. It reads the templates, asset manifests and metadata of the requested stacks and of those on which they
//!    depend.
//! 3. If these stacks import something that none of them exports, it reads the templates of the other stacks
//!    in that region too. A stack that exports it is selected as well if the request says so.
//! 4. If a context lookup has no result, it reads the documents of the other stacks that may have made it.

use std::collections::BTreeSet;

use indexmap::IndexMap;

use super::archive::path::{folder, resolve};
use super::limits::{MAX_MANIFESTS, MAX_NESTED_STACKS, MAX_TOTAL_DOCUMENT_BYTES};
use super::manifests::asset_manifest::AssetManifest;
use super::manifests::lookups;
use super::manifests::lookups::Traces;
use super::manifests::manifest::{ArtifactKind, Manifest, TemplateFacts};
use super::manifests::metadata::{Level, Metadata};
use super::manifests::tree::{Assembly, AssemblyStack};
use super::manifests::{constructs, validation};
use super::stacks::select::{Request, StackSelector, StackToDeploy, unnamed_stage};
use super::stacks::selection::{MAX_LISTED, SelectedStack, Selection, pseudo, sources};
use super::templates::include::{Included, include_assets, without_includes};
use super::templates::nested::{NestedTemplate, nested_template_paths};
use crate::address::StackPath;
use crate::error::{Code, Error, Kind, Result, TemplateLocation};
use crate::json::to_utf8;
use crate::name::Account;
use crate::state::tree::NESTED;
use crate::template::syntax::yaml;
use crate::template::{Links, ParameterSources, Template, links};

/// Reads one assembly.
///
/// As long as [`need`](Self::need) returns paths, fetch these documents, in parallel if you like, and pass
/// each to [`supply`](Self::supply). Then call [`finish`](Self::finish). After an error the reader cannot be
/// used any more.
#[derive(Debug)]
pub struct AssemblyReader {
    request: Request,
    /// The documents that have to be supplied next, by their canonical paths.
    needed: IndexMap<String, Purpose>,
    /// The account of the stacks that name none, if that is not the one of the request.
    home: Option<Account>,
    manifests: IndexMap<String, Manifest>,
    selector: Option<StackSelector>,
    documents: IndexMap<String, Vec<u8>>,
    /// The paths of missing documents that no selected stack needs so far.
    missing: BTreeSet<String>,
    /// How many bytes have been supplied so far.
    bytes_read: u64,
}

/// The purpose for which a document is needed.
#[derive(Clone, Debug)]
enum Purpose {
    /// It is the manifest of this folder.
    Manifest(String),
    /// It belongs to the selected stack with this label.
    Document(String),
    /// It is a template of the selected stack with this name and this label.
    Template { name: String, label: String },
    /// It belongs to a stack that is not selected, but may export what a selected one imports, or have made a lookup.
    Candidate,
    /// It is the report of the policy validation, which the assembly does not have to contain.
    Report,
}

impl AssemblyReader {
    /// Creates a reader that needs the outermost manifest first.
    pub fn new(request: Request) -> Self {
        Self {
            request,
            needed: IndexMap::from([("manifest.json".to_owned(), Purpose::Manifest(String::new()))]),
            manifests: IndexMap::new(),
            home: None,
            selector: None,
            documents: IndexMap::new(),
            missing: BTreeSet::new(),
            bytes_read: 0,
        }
    }

    /// Reads an assembly whose documents are at hand. `document` returns the one at a canonical path, if there is one.
    ///
    /// Fails as [`Self::supply`] and [`Self::finish`].
    pub fn read(request: Request, document: impl Fn(&str) -> Option<Vec<u8>>) -> Result<Selection> {
        Self::read_from(None, request, document)
    }

    /// Does the same as [`Self::read`] for somebody in the account `home`.
    pub(super) fn read_from(
        home: Option<&Account>,
        request: Request,
        document: impl Fn(&str) -> Option<Vec<u8>>,
    ) -> Result<Selection> {
        Self::supplied(home, request, document)?.finish()
    }

    /// Returns the stacks that [`Self::read_from`] would select, without checking their assets and annotations.
    pub(super) fn select_from(
        home: &Account,
        request: Request,
        document: impl Fn(&str) -> Option<Vec<u8>>,
    ) -> Result<Vec<StackToDeploy>> {
        Self::supplied(Some(home), request, document)?
            .selector
            .map_or(Ok(Vec::new()), |selector| selector.finish())
    }

    fn supplied(
        home: Option<&Account>,
        request: Request,
        document: impl Fn(&str) -> Option<Vec<u8>>,
    ) -> Result<Self> {
        let mut reader = Self { home: home.cloned(), ..Self::new(request) };
        while let Some(path) = reader.needed.keys().next().cloned() {
            reader.supply(&path, document(&path))?;
        }
        Ok(reader)
    }

    /// Takes the outcome of fetching a document. The template of a stack that is not selected may be unreadable.
    ///
    /// Fails as [`Self::supply`], and with the error of a document that is needed.
    pub fn supply_fetched(&mut self, path: &str, fetched: Result<Option<Vec<u8>>>) -> Result<()> {
        let is_candidate = matches!(self.needed.get(path), Some(Purpose::Candidate));
        match fetched {
            Err(error) if is_candidate && error.kind() == Kind::Input => self.supply(path, None),
            fetched => self.supply(path, fetched?),
        }
    }

    /// Returns the canonical paths of the documents that have to be supplied next. The list is empty when the
    /// reader has everything.
    pub fn need(&self) -> Vec<String> {
        self.needed.keys().cloned().collect()
    }

    /// Takes a document that [`need`](Self::need) has returned. `None` means that the assembly does not
    /// contain it.
    ///
    /// Fails as [`Manifest::parse`] and `StackSelector::start`, with `InvalidAssembly` if a document is
    /// missing, and with `AssemblyTooLarge`.
    pub fn supply(&mut self, path: &str, document: Option<Vec<u8>>) -> Result<()> {
        let Some(purpose) = self.needed.shift_remove(path) else {
            return Err(Error::new(
                Code::InternalError,
                format!("cdkd read `{path}` from the cloud assembly, but did not expect that file"),
            ));
        };
        let bytes = match (document, &purpose) {
            (Some(bytes), Purpose::Template { name, .. }) => {
                yaml::to_json(to_utf8(bytes)).map_err(|error| {
                    error.detail("path", path).location(&TemplateLocation::stack(name.as_str()))
                })?
            }
            // If the stack is selected later, its template is read again and refused then.
            (Some(bytes), Purpose::Candidate) => match yaml::to_json(to_utf8(bytes)) {
                Ok(template) => template,
                Err(_) => return self.go_on_without(path),
            },
            (Some(bytes), _) => to_utf8(bytes),
            (None, Purpose::Candidate | Purpose::Report) => return self.go_on_without(path),
            (None, Purpose::Manifest(folder)) => return Err(manifest_missing(folder).detail("path", path)),
            (None, Purpose::Document(stack) | Purpose::Template { label: stack, .. }) => {
                return Err(document_missing(path, stack));
            }
        };
        self.bytes_read = self.bytes_read.saturating_add(bytes.len() as u64);
        if self.bytes_read > MAX_TOTAL_DOCUMENT_BYTES {
            return Err(Error::new(
                Code::AssemblyTooLarge,
                format!(
                    "the templates and manifests of the selected stacks have more than \
                     {MAX_TOTAL_DOCUMENT_BYTES} bytes, which is cdkd's limit"
                ),
            )
            .hint("deploy fewer stacks at a time"));
        }
        match purpose {
            Purpose::Manifest(folder) => self.add_manifest(folder, &bytes)?,
            _ => {
                self.documents.insert(path.to_owned(), bytes);
            }
        }
        self.request_next_documents()
    }

    fn go_on_without(&mut self, path: &str) -> Result<()> {
        self.missing.insert(path.to_owned());
        self.request_next_documents()
    }

    /// Returns the selected stacks with their documents, in the order in which they are deployed.
    ///
    /// Fails with `MissingContext`, with `CircularDependency`, with `AssemblyHasErrors`, with `InvalidTemplate` if a template is not
    /// a JSON object, and with `InvalidAssembly` or `UnsupportedAssemblyVersion` because of an asset manifest
    /// or metadata.
    pub fn finish(self) -> Result<Selection> {
        let (Some(selector), true) = (&self.selector, self.needed.is_empty()) else {
            return Err(Error::new(
                Code::InternalError,
                "cdkd used the cloud assembly before it had read all of it",
            ));
        };
        let selected: Vec<&AssemblyStack> =
            selector.selected().filter_map(|n| selector.assembly.stacks.get(n)).collect();
        lookups::check(&selector.assembly, &selected, |stack| self.traces_of_lookups(stack))?;

        let mut selection = Selection {
            notices: selector.notices.clone(),
            expected_exports: selector.expected_exports.clone(),
            ..Selection::default()
        };
        for (index, stack) in selector.assembly.stacks.iter().enumerate() {
            if let Some(key) = selector.key_in_own_account(index) {
                selection.stack_paths.insert(key.clone(), stack.artifact.display_name.clone());
                selection.app.insert(key);
            }
        }

        let mut errors = Vec::new();
        for to_deploy in selector.finish()? {
            let Some(stack) = selector.assembly.stacks.get(to_deploy.index) else { continue };
            let metadata = self.metadata(stack)?;
            for note in &metadata.annotations {
                let text = format!("{} (stack {}): {}", note.construct, stack.label(), note.text);
                match note.level {
                    Level::Warning => selection.warnings.push(text),
                    Level::Error => errors.push(text),
                }
            }
            let location = TemplateLocation::stack(to_deploy.key.stack.as_str());
            let stack =
                self.selected_stack(stack, to_deploy, metadata).map_err(|error| error.location(&location))?;
            selection.stacks.push(stack);
        }
        let stages = selector.assembly.stacks.iter().enumerate();
        let stages =
            stages.filter_map(|(n, stack)| Some((selector.key_in_own_account(n)?, stack.folder.clone())));
        selection.unselected = stages.collect();
        for stack in &selection.stacks {
            selection.unselected.remove(&stack.key());
        }
        check_annotations(&errors)?;
        if let Some(report) = self.documents.get(validation::REPORT) {
            validation::check(report, &mut selection)?;
        }
        Ok(selection)
    }

    /// Stores a manifest, and requests the manifests of the nested assemblies that it names.
    fn add_manifest(&mut self, folder: String, bytes: &[u8]) -> Result<()> {
        let manifest = Manifest::parse(bytes, &folder)?;
        for (id, artifact) in &manifest.artifacts {
            let ArtifactKind::Assembly { folder: inner, .. } = &artifact.kind else { continue };
            let path = resolve(inner, "manifest.json")?;
            if self.manifests.contains_key(inner) || *inner == folder || self.needed.contains_key(&path) {
                return Err(Error::new(
                    Code::InvalidAssembly,
                    format!(
                        "the cloud assembly lists the nested assembly `{inner}` twice, the second time \
                         as artifact `{id}`"
                    ),
                ));
            }
            self.needed.insert(path, Purpose::Manifest(inner.clone()));
        }
        self.manifests.insert(folder, manifest);
        if self.manifests.len() + self.needed.len() > MAX_MANIFESTS {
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

    /// When all requested documents are there, finds out which ones are needed next, if any.
    fn request_next_documents(&mut self) -> Result<()> {
        if !self.needed.is_empty() {
            return Ok(());
        }
        let mut selector = if let Some(selector) = self.selector.take() {
            selector
        } else {
            self.needed.extend(
                (!self.request.publish_only).then(|| (validation::REPORT.to_owned(), Purpose::Report)),
            );
            let mut assembly = Assembly::from_manifests(&self.manifests)?;
            if let Some(home) = &self.home {
                for stack in &mut assembly.stacks {
                    stack.artifact.environment.account.get_or_insert_with(|| home.to_string());
                }
            }
            StackSelector::start(assembly, self.request.clone())?
        };
        loop {
            self.request_documents_of_selected(&selector)?;
            if !self.needed.is_empty() {
                break;
            }
            let selected: Vec<usize> = selector.selected().collect();
            self.set_links(&mut selector, &selected);
            let candidates = selector.possible_exporters();
            self.request_candidate_templates(&selector, &candidates);
            self.request_traces_of_lookups(&selector);
            if !self.needed.is_empty() {
                break;
            }
            self.set_links(&mut selector, &candidates);
            if !selector.include_exporters()? {
                break;
            }
        }
        self.selector = Some(selector);
        Ok(())
    }

    /// Requests the documents of the selected stacks that have not been read.
    fn request_documents_of_selected(&mut self, selector: &StackSelector) -> Result<()> {
        let stacks: Vec<&AssemblyStack> =
            selector.selected().filter_map(|n| selector.assembly.stacks.get(n)).collect();
        for stack in stacks {
            let name = &stack.artifact.name;
            let as_template = Purpose::Template { name: name.clone(), label: stack.label() };
            let template = &stack.artifact.template;
            if !self.documents.contains_key(template) {
                self.needed.insert(template.clone(), as_template.clone());
            }
            let paths = stack.asset_manifests.iter().chain(&stack.artifact.metadata_file);
            for path in paths.filter(|path| !self.documents.contains_key(*path)) {
                self.needed.insert(path.clone(), Purpose::Document(stack.label()));
            }
            let location = TemplateLocation::stack(name.as_str());
            let included = self.include_files(stack).map_err(|error| error.location(&location))?;
            let nested = self.nested_templates(stack)?.1;
            self.needed.extend(nested.into_iter().map(|path| (path, as_template.clone())));
            self.needed.extend(included.into_iter().map(|path| (path, Purpose::Document(stack.label()))));
        }
        Ok(())
    }

    /// Puts the files that the templates of a stack include in their places. Returns those that have to be read first.
    fn include_files(&mut self, stack: &AssemblyStack) -> Result<BTreeSet<String>> {
        let mut missing = BTreeSet::new();
        if self.request.publish_only {
            return Ok(missing);
        }
        let Some(manifests) = self.asset_manifests(stack) else { return Ok(missing) };
        let nested = self.nested_templates(stack)?.0.into_values().map(|nested| nested.file);
        let templates: BTreeSet<String> = nested.chain([stack.artifact.template.clone()]).collect();
        for path in templates {
            let Some(template) = self.documents.get(&path) else { continue };
            match include_assets(template, &manifests, &self.documents)? {
                Some(Included::Template(template)) => drop(self.documents.insert(path, template)),
                Some(Included::Missing(files)) => missing.extend(files),
                None => {}
            }
        }
        Ok(missing)
    }

    /// Returns the asset manifests of a stack once all are there. One that cannot be parsed is reported at the end.
    fn asset_manifests(&self, stack: &AssemblyStack) -> Option<Vec<AssetManifest>> {
        let read = stack.asset_manifests.iter().map(|path| Some((path, self.documents.get(path)?)));
        let read: Vec<(&String, &Vec<u8>)> = read.collect::<Option<_>>()?;
        Some(
            read.into_iter()
                .filter_map(|(path, manifest)| AssetManifest::parse(manifest, path).ok())
                .collect(),
        )
    }

    /// Returns the templates of all stacks that are nested in `stack`, by their paths (see
    /// [`crate::state::tree`]), and the files of templates that have to be read before more can be found.
    fn nested_templates(
        &self,
        stack: &AssemblyStack,
    ) -> Result<(IndexMap<StackPath, NestedTemplate>, BTreeSet<String>)> {
        let mut found = IndexMap::new();
        let mut missing = BTreeSet::new();
        let root = &stack.artifact.template;
        let (Some(manifests), Some(template)) = (self.asset_manifests(stack), self.documents.get(root))
        else {
            return Ok((found, missing));
        };
        let mut to_read = vec![(StackPath::ROOT, template.as_slice())];
        while let Some((path, template)) = to_read.pop() {
            for (logical_id, file) in nested_template_paths(template, folder(root), &manifests)? {
                if found.len() >= MAX_NESTED_STACKS {
                    return Err(Error::new(
                        Code::AssemblyTooLarge,
                        format!("stack {} has more than {MAX_NESTED_STACKS} nested stacks", stack.label()),
                    )
                    .hint("check whether a template nests itself, directly or through other templates"));
                }
                let path = path.child(&logical_id);
                match self.documents.get(&file) {
                    Some(template) => {
                        found.insert(path.clone(), NestedTemplate { file, template: template.clone() });
                        to_read.push((path, template));
                    }
                    None => {
                        missing.insert(file);
                    }
                }
            }
        }
        Ok((found, missing))
    }

    /// Requests the templates of stacks that may export what a selected one imports.
    fn request_candidate_templates(&mut self, selector: &StackSelector, candidates: &[usize]) {
        for stack in candidates.iter().filter_map(|n| selector.assembly.stacks.get(*n)) {
            self.request_if_present(self.documents_with_exports(stack));
        }
    }

    /// Requests the documents that tell whose the lookups are that may concern a selected stack.
    fn request_traces_of_lookups(&mut self, selector: &StackSelector) {
        let assembly = &selector.assembly;
        for stack in selector.selected().filter_map(|n| assembly.stacks.get(n)) {
            for other in lookups::stacks_to_read(assembly, stack) {
                let mut paths = self.documents_with_exports(other);
                paths.extend(other.artifact.metadata_file.clone());
                self.request_if_present(paths);
            }
        }
    }

    fn request_if_present(&mut self, paths: Vec<String>) {
        for path in paths {
            if !self.documents.contains_key(&path) && !self.missing.contains(&path) {
                self.needed.insert(path, Purpose::Candidate);
            }
        }
    }

    fn traces_of_lookups(&self, stack: &AssemblyStack) -> Traces<'_> {
        let (nested, _) = self.nested_templates(stack).unwrap_or_default();
        let templates = nested.values().map(|nested| &nested.file).chain([&stack.artifact.template]);
        let paths = templates.chain(&stack.asset_manifests);
        let documents = paths.filter_map(|path| self.documents.get(path)).map(Vec::as_slice).collect();

        let annotations = self.metadata(stack).map(|metadata| metadata.annotations).unwrap_or_default();
        let report = self.documents.get(validation::REPORT);
        let has_errors = annotations.iter().any(|annotation| annotation.level == Level::Error)
            || report.is_some_and(|report| validation::has_error_in(report, &stack.artifact.display_name));
        Traces { documents, has_errors }
    }

    /// Returns the documents that tell what a stack exports, as far as those that were read lead to them.
    fn documents_with_exports(&self, stack: &AssemblyStack) -> Vec<String> {
        let root = &stack.artifact.template;
        let mut paths = vec![root.clone()];

        let nests = |template: &Vec<u8>| memchr::memmem::find(template, NESTED.as_bytes()).is_some();
        if self.documents.get(root).is_some_and(nests) {
            paths.extend(stack.asset_manifests.iter().cloned());
            // What is wrong with a nested stack is reported only if its parent is selected.
            paths.extend(self.nested_templates(stack).map(|(_, unread)| unread).unwrap_or_default());
        }
        paths
    }

    /// Passes the links of these stacks to the selector, unless it has them.
    fn set_links(&self, selector: &mut StackSelector, stacks: &[usize]) {
        for &index in stacks {
            if !selector.has_links(index) {
                selector.set_links(index, self.links(selector, index).unwrap_or_default());
            }
        }
    }

    /// Reads the imports, exports and output reads from the template of a stack. Returns `None` if there is
    /// no valid template. For a selected stack this is reported later, and for other stacks it does not
    /// matter.
    fn links(&self, selector: &StackSelector, index: usize) -> Option<Links> {
        let artifact = &selector.assembly.stacks.get(index)?.artifact;
        let key = selector.key(index)?;
        let document = without_includes(self.documents.get(&artifact.template)?);
        let template = Template::parse(&document, key.stack.as_str()).ok()?;
        let sources =
            sources(self.request.parameters.for_stack(artifact.names()), artifact.parameters.clone());
        let pseudo = pseudo(&key, &self.request.account, &artifact.notification_arns);
        let mut all = links(&template, &sources, &pseudo);

        let (nested, _) = self.nested_templates(selector.assembly.stacks.get(index)?).unwrap_or_default();
        for (path, nested) in nested {
            let key = path.record_key(&key);
            let Ok(template) = Template::parse(&without_includes(&nested.template), key.stack.as_str())
            else {
                continue;
            };
            let more = links(&template, &ParameterSources::default(), &pseudo);
            all.exports.extend(more.exports);
            all.imports.extend(more.imports);
            all.outputs.extend(more.outputs);
            all.outputs_of_other_accounts.extend(more.outputs_of_other_accounts);
            all.parameters.extend(more.parameters);
            all.read_parameters.extend(more.read_parameters);
        }
        Some(all)
    }

    /// Returns a document that has been supplied.
    fn document(&self, path: &str) -> Result<&[u8]> {
        self.documents
            .get(path)
            .map(Vec::as_slice)
            .ok_or_else(|| Error::new(Code::InternalError, format!("`{path}` has not been read")))
    }

    /// Returns the metadata of a stack, from the manifest and from the separate file.
    fn metadata(&self, stack: &AssemblyStack) -> Result<Metadata> {
        let mut metadata = stack.artifact.metadata.clone();
        if let Some(path) = &stack.artifact.metadata_file {
            metadata.merge(Metadata::parse(self.document(path)?, path)?);
        }
        Ok(metadata)
    }

    fn selected_stack(
        &self,
        stack: &AssemblyStack,
        to_deploy: StackToDeploy,
        metadata: Metadata,
    ) -> Result<SelectedStack> {
        let artifact = stack.artifact.clone();
        let (nested, _) = self.nested_templates(stack)?;
        let template = self.document(&artifact.template)?.to_vec();
        let facts = TemplateFacts::read(&template, &artifact.template)?;
        let asset_manifests = stack
            .asset_manifests
            .iter()
            .map(|path| AssetManifest::parse(self.document(path)?, path))
            .collect::<Result<_>>()?;

        let of_nested = nested.iter().map(|(path, nested)| (path, nested.template.as_slice()));
        let constructs =
            constructs::in_stack(of_nested.chain([(StackPath::root(), template.as_slice())]), &metadata);
        let do_not_refactor = constructs::do_not_refactor(&constructs, &metadata);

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
            depends_on: to_deploy.depends_on,
            producers_in_other_accounts: to_deploy.producers_in_other_accounts,
            exports: to_deploy.exports,
            asset_manifests,
            legacy_assets: metadata.legacy_assets,
            constructs,
            do_not_refactor,
            stage: stack.folder.clone(),
            unnamed_stage: self
                .selector
                .as_ref()
                .and_then(|selector| unnamed_stage(&selector.assembly, &self.request.stacks, stack)),
        })
    }
}

fn manifest_missing(folder: &str) -> Error {
    if folder.is_empty() {
        return Error::new(Code::InvalidAssembly, "there is no `manifest.json` at the root of the assembly")
            .hint("upload the whole content of `cdk.out`, as `cdk synth` wrote it");
    }
    Error::new(Code::InvalidAssembly, format!("the nested assembly `{folder}` has no `manifest.json`"))
        .hint("upload the whole content of `cdk.out`, its folders included")
}

fn document_missing(path: &str, stack: &str) -> Error {
    Error::new(
        Code::InvalidAssembly,
        format!("the assembly does not contain `{path}`, which stack {stack} needs"),
    )
    .hint("upload the whole content of `cdk.out`")
    .detail("path", path)
}

/// Refuses stacks whose constructs reported errors during synthesis.
fn check_annotations(errors: &[String]) -> Result<()> {
    let Some(first) = errors.first() else { return Ok(()) };
    let more = if errors.len() > 1 { format!(" (and {} more)", errors.len() - 1) } else { String::new() };
    let shown: Vec<&str> = errors.iter().map(String::as_str).take(MAX_LISTED).collect();
    Err(Error::new(
        Code::AssemblyHasErrors,
        format!("the app reported errors during synthesis: {first}{more}"),
    )
    .hint("correct these errors in the app, or select only stacks without errors")
    .detail("errors", shown))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::source::{ZipBytes, open};
    use super::super::testing::{
        Documents, app, linked_app, manifest, own_template, request, stack, stage, template, with_assets,
    };
    use super::*;

    /// Reads the assembly, and returns the paths that were requested together, one text for each round.
    fn rounds(source: &Documents, request: Request) -> (Vec<String>, AssemblyReader) {
        let mut reader = AssemblyReader::new(request);
        let mut rounds = Vec::new();
        while !reader.need().is_empty() {
            // The report is asked for together with the first templates.
            rounds.push(reader.need().join(" ").replace("validation-report.json ", ""));
            for path in reader.need() {
                reader.supply(&path, super::super::source::Source::document(source, &path).unwrap()).unwrap();
            }
        }
        (rounds, reader)
    }

    #[test]
    fn an_unreadable_template_matters_only_if_its_stack_is_selected() {
        struct TooLarge(Documents);
        impl super::super::source::Source for TooLarge {
            fn document(&self, path: &str) -> Result<Option<Vec<u8>>> {
                if path == "Huge.json" {
                    Err(Error::new(Code::AssemblyTooLarge, path))
                } else {
                    self.0.document(path)
                }
            }
        }
        let app = TooLarge(linked_app(&["Web imports:api", "Api exports:api", "Huge"]));
        assert_eq!(open(&app, request(&["Web"])).unwrap().stacks.len(), 2);
        assert_eq!(open(&app, request(&["Huge"])).unwrap_err().code(), Code::AssemblyTooLarge);
    }

    #[test]
    fn e13_templates_of_other_stacks_are_read_only_if_an_import_is_unresolved() {
        let app = linked_app(&[
            "Web imports:api imports:elsewhere",
            "Api exports:api imports:db",
            "Db exports:db needs:Base",
            "Base",
            "Abroad@us-east-1 exports:elsewhere",
            "Alone",
            "Far@us-east-1 imports:elsewhere",
        ]);
        let table: &[(&[&str], &[&str])] = &[
            // All templates are requested together.
            (&[], &["Web.json Api.json Db.json Base.json Abroad.json Alone.json Far.json"]),
            (&["Alone"], &["Alone.json"]),
            (&["Db"], &["Db.json Base.json"]),
            // The templates of the region are requested once, though both `Web` and `Db` import something.
            (&["Web"], &["Web.json", "Api.json Db.json Base.json Alone.json"]),
            (&["Far"], &["Far.json", "Abroad.json"]),
            // The selected stacks export everything that is imported.
            (&["Far", "Abroad"], &["Abroad.json Far.json"]),
        ];
        for (stacks, expected) in table {
            let (rounds, reader) = rounds(&app, request(stacks));
            assert_eq!(rounds.iter().skip(1).collect::<Vec<_>>(), *expected, "{stacks:?}");
            assert!(reader.finish().is_ok());
        }
        let exclusively = Request { exclusively: true, ..request(&["Web"]) };
        assert_eq!(rounds(&app, exclusively).0, ["manifest.json", "Web.json"]);
    }

    #[test]
    fn e13_the_exports_and_imports_of_nested_stacks_bring_stacks_into_a_run() {
        let parent_of = |file: &str| json!({"Resources": {"Child": {"Type": NESTED, "Metadata": {"aws:asset:path": file}}}});
        let grandchild = json!({
            "Resources": {"Topic": {"Type": "AWS::SNS::Topic"}},
            "Outputs": {"Url": {"Value": {"Fn::ImportValue": "db"}, "Export": {"Name": "api"}}},
        });
        let app = linked_app(&["Web imports:api", "Api", "Db exports:db", "Broken", "Unsafe"])
            .with("Api.json", &parent_of("child.json"))
            .with("child.json", &parent_of("grandchild.json"))
            .with("grandchild.json", &grandchild)
            .with("Broken.json", &parent_of("absent.json"))
            .with("Unsafe.json", &parent_of("../outside.json"));

        let selection = open(&app, request(&["Web"])).unwrap();
        let names: Vec<&str> = selection.stacks.iter().map(|stack| stack.name.as_str()).collect();
        assert_eq!(names, ["Db", "Api", "Web"]);
    }

    #[test]
    fn only_the_documents_of_selected_stacks_are_read() {
        let nested = json!({"type": "cdk:cloud-assembly", "properties": {"directoryName": "assembly-P"}});
        let source =
            stage(app(&json!({"A": stack(&[]), "P": nested})), "assembly-P", &json!({"B": stack(&[])}));
        let (rounds, reader) = rounds(&source, request(&["B"]));
        assert_eq!(rounds, ["manifest.json", "assembly-P/manifest.json", "assembly-P/t.json"]);
        let selection = reader.finish().unwrap();
        assert_eq!(selection.stacks[0].template_path, "assembly-P/t.json");
        assert_eq!(selection.stacks[0].template, template().to_string().into_bytes());
        assert_eq!(selection.stacks[0].region.as_str(), "eu-west-1");
    }

    #[test]
    fn a_zip_gives_the_same_selection_as_a_prefix_also_with_a_top_folder() {
        let source = with_assets(&json!({"t": own_template()}), &json!({}));
        let expected = open(&source, request(&[])).unwrap();
        for top in ["", "cdk.out/"] {
            let bytes = source.zip(top);
            assert_eq!(open(&ZipBytes::new(&bytes).unwrap(), request(&[])).unwrap(), expected);
        }
    }

    #[test]
    fn an_error_names_the_missing_document() {
        let nested = json!({"type": "cdk:cloud-assembly", "properties": {"directoryName": "assembly-P"}});
        let table = [
            (Documents::default(), "`manifest.json`"),
            (app(&json!({"P": nested})), "`assembly-P`"),
            (Documents::default().with("manifest.json", &manifest(&json!({"S": stack(&[])}))), "`t.json`"),
            (app(&json!({"S": stack(&["Nope"])})), "`Nope`"),
            (Documents::default().raw("manifest.json", b"PK"), "`manifest.json` is not JSON"),
        ];
        for (source, named) in table {
            let error = open(&source, request(&[])).unwrap_err();
            assert_eq!(error.code(), Code::InvalidAssembly, "{named}");
            assert!(error.message().contains(named), "{error}");
            assert!(error.hint_text().is_some() || named == "`Nope`", "{error}");
        }
        let empty = app(&json!({"S": stack(&[])})).raw("t.json", b"");
        let error = open(&empty, request(&[])).unwrap_err();
        assert_eq!(error.code(), Code::InvalidTemplate);
        assert_eq!(error.where_().unwrap().stack.as_deref(), Some("S"));
    }

    #[test]
    fn a_nested_assembly_that_is_named_twice_or_contains_itself_is_refused() {
        let nested =
            |folder: &str| json!({"type": "cdk:cloud-assembly", "properties": {"directoryName": folder}});
        for source in [
            app(&json!({"P": nested(".")})),
            app(&json!({"P": nested("p"), "Q": nested("./p")})),
            stage(app(&json!({"P": nested("p")})), "p", &json!({"Q": nested("..")})),
            stage(app(&json!({"P": nested("p")})), "p", &json!({"Q": nested("../p")})),
        ] {
            assert_eq!(open(&source, request(&[])).unwrap_err().code(), Code::InvalidAssembly);
        }
    }

    #[test]
    fn t14_missing_context_of_a_selected_stack_is_refused_with_its_key() {
        let nested = json!({"type": "cdk:cloud-assembly", "properties": {"directoryName": "p"}});
        let mut inner = manifest(&json!({"B": stack(&[])}));
        inner["missing"] = json!([{"key": "vpc-provider:x", "provider": "vpc-provider", "props": {}}]);
        let source = app(&json!({"A": stack(&[]), "P": nested}))
            .with("p/manifest.json", &inner)
            .with("p/t.json", &template());
        assert!(open(&source, request(&["A"])).is_ok());
        let error = open(&source, request(&["B"])).unwrap_err();
        assert_eq!(error.code(), Code::MissingContext);
        assert!(error.message().contains("1 context value: `vpc-provider:x`"), "{error}");
        assert!(error.hint_text().unwrap().contains("cdk.context.json"));
    }

    #[test]
    fn t14_context_missing_in_a_manifest_without_stacks_concerns_every_stack() {
        let nested = json!({"type": "cdk:cloud-assembly", "properties": {"directoryName": "p"}});
        let mut outer = manifest(&json!({"P": nested}));
        outer["missing"] = json!([{"key": "k", "provider": "ssm", "props": {}}]);
        let inner = manifest(&json!({"B": stack(&[])}));
        let source = Documents::default()
            .with("manifest.json", &outer)
            .with("p/manifest.json", &inner)
            .with("p/t.json", &template());
        assert_eq!(open(&source, request(&[])).unwrap_err().code(), Code::MissingContext);
        // If a stage lists the missing value too, it concerns this stage only.
        let other = json!({"type": "cdk:cloud-assembly", "properties": {"directoryName": "q"}});
        outer["artifacts"]["Q"] = other;
        let mut missing = manifest(&json!({"C": stack(&[])}));
        missing["missing"] = outer["missing"].clone();
        let source = source
            .with("manifest.json", &outer)
            .with("q/manifest.json", &missing)
            .with("q/t.json", &template());
        assert!(open(&source, request(&["B"])).is_ok());
        assert_eq!(open(&source, request(&["C"])).unwrap_err().code(), Code::MissingContext);
    }

    #[test]
    fn t14_error_annotations_of_selected_stacks_are_refused_and_warnings_returned() {
        let mut bad = stack(&[]);
        bad["metadata"] = json!({"/Bad/X": [{"type": "aws:cdk:error", "data": "no encryption"}]});
        let mut wary = stack(&[]);
        wary["additionalMetadataFile"] = json!("m.json");
        let source = app(&json!({"Bad": bad, "Wary": wary})).with(
            "m.json",
            &json!({
                "/Wary": [{"type": "aws:cdk:stack-tags", "data": [{"key": "team", "value": "a"}]}],
                "/Wary/Y": [{"type": "aws:cdk:warning", "data": "old runtime"}],
            }),
        );
        let selection = open(&source, request(&["Wary"])).unwrap();
        assert_eq!(selection.warnings, ["/Wary/Y (stack `Wary`): old runtime"]);
        assert_eq!(selection.stacks[0].tags["team"], "a");
        let error = open(&source, request(&[])).unwrap_err();
        assert_eq!(error.code(), Code::AssemblyHasErrors);
        assert!(error.message().contains("/Bad/X (stack `Bad`): no encryption"), "{error}");
    }

    #[test]
    fn a_reader_refuses_calls_in_the_wrong_order() {
        assert_eq!(AssemblyReader::new(request(&[])).finish().unwrap_err().code(), Code::InternalError);
        let mut reader = AssemblyReader::new(request(&[]));
        assert_eq!(reader.supply("other.json", None).unwrap_err().code(), Code::InternalError);
    }

    #[test]
    fn all_documents_of_a_run_together_have_a_size_limit() {
        let artifacts: serde_json::Map<String, Value> = (0..25)
            .map(|n| {
                let mut artifact = stack(&[]);
                artifact["properties"]["templateFile"] = json!(format!("{n}.json"));
                (format!("S{n}"), artifact)
            })
            .collect();
        let mut source = app(&Value::Object(artifacts));
        let large = vec![b' '; 9 << 20];
        for n in 0..25 {
            source = source.raw(&format!("{n}.json"), &large);
        }
        assert_eq!(open(&source, request(&[])).unwrap_err().code(), Code::AssemblyTooLarge);
    }

    #[test]
    fn a32_templates_of_nested_stacks_are_read_at_any_depth_and_not_published() {
        let nested =
            |file: &str| json!({"Type": "AWS::CloudFormation::Stack", "Metadata": {"aws:asset:path": file}});
        let file = |path: &str| json!({"source": {"path": path, "packaging": "file"}, "destinations": {}});
        let files = json!({"t": file("t.json"), "c": file("c.json"), "g": file("g.json")});
        let source = with_assets(&files, &json!({}))
            .with("t.json", &json!({"Resources": {"C": nested("c.json"), "D": nested("c.json")}}))
            .with("c.json", &json!({"Resources": {"G": nested("g.json")}}))
            .with("g.json", &template());
        let (rounds, reader) = rounds(&source, request(&[]));
        assert_eq!(rounds, ["manifest.json", "t.json S.assets.json", "c.json", "g.json"]);
        let selection = reader.finish().unwrap();
        let [stack] = &selection.stacks[..] else { panic!("one stack") };
        let mut paths: Vec<&str> = stack.nested.keys().map(StackPath::as_str).collect();
        paths.sort_unstable();
        assert_eq!(paths, ["C", "C~G", "D", "D~G"]);
        assert_eq!(stack.nested["D~G"].file, "g.json");
        assert_eq!(stack.template_paths(), ["c.json", "g.json", "t.json"].map(str::to_owned).into());
        let templates = stack.nested_templates().unwrap();
        assert_eq!(templates["C"].nested["G"].template.stack, "S~C~G");

        // A nested template may include a file, which is found in the same way.
        let location = json!({"Name": "AWS::Include", "Parameters": {"Location": "s3://b/a.json"}});
        let mut including = file("a.json");
        including["destinations"] = json!({"here": {"bucketName": "b", "objectKey": "a.json"}});
        let source = with_assets(&json!({"a": including}), &json!({}))
            .with("t.json", &json!({"Resources": {"C": nested("c.json")}}))
            .with("c.json", &json!({"Resources": {"Fn::Transform": location}}))
            .with("a.json", &json!({"Q": {"Type": "AWS::SQS::Queue"}}));
        let stack = open(&source, request(&[])).unwrap().stacks.remove(0);
        assert_eq!(
            stack.nested_templates().unwrap()["C"].template.resources["Q"].type_name,
            "AWS::SQS::Queue"
        );

        let endless = with_assets(&json!({}), &json!({}))
            .with("t.json", &json!({"Resources": {"C": nested("t.json")}}));
        let error = open(&endless, request(&[])).unwrap_err();
        assert_eq!(error.code(), Code::AssemblyTooLarge);
        let lacking = with_assets(&json!({}), &json!({}))
            .with("t.json", &json!({"Resources": {"C": nested("x.json")}}));
        let error = open(&lacking, request(&[])).unwrap_err();
        assert_eq!(error.code(), Code::InvalidAssembly);
        assert!(error.message().contains("x.json"), "{error}");
    }

    #[test]
    fn an_error_in_a_template_or_an_included_file_has_the_bare_name_of_the_stack() {
        let call = json!({"Name": "AWS::Include", "Parameters": {"Location": "s3://b/a.json"}});
        let asset = json!({
            "source": {"path": "a.json", "packaging": "file"},
            "destinations": {"here": {"bucketName": "b", "objectKey": "a.json"}},
        });
        let including = with_assets(&json!({"a": asset}), &json!({}))
            .with("t.json", &json!({"Resources": {"Fn::Transform": call}}))
            .raw("a.json", b"[1]");
        let malformed = including.clone().raw("t.json", b"A: b: c");

        for source in [including, malformed] {
            let error = open(&source, request(&[])).unwrap_err();
            assert_eq!(error.where_().unwrap().stack.as_deref(), Some("S"), "{error}");
        }
    }
}
