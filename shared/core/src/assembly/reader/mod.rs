//! This module reads an assembly step by step. It says which documents it needs next, and returns the
//! selected stacks in the end.
//!
//! 1. It reads all manifests, down to the innermost stage.
//! 2. It reads the templates, asset manifests and metadata of the requested stacks and of those on which they
//!    depend.
//! 3. If these stacks import something that none of them exports, it reads the templates of the other stacks
//!    in that region too. A stack that exports it is selected as well if the request says so.
//! 4. If a context lookup has no result, it reads the documents of the other stacks that may have made it.
//!
//! `requests` decides what is needed next, `documents` and `links` parse what is there, and `finish` builds the result. Paths are
//! *canonical*: relative to the root of the assembly, without `.` or `..`.

mod documents;
mod finish;
mod links;
mod requests;

use std::collections::BTreeSet;

use indexmap::IndexMap;

use super::limits::MAX_TOTAL_DOCUMENT_BYTES;
use crate::assembly::manifests::manifest::Manifest;
use crate::assembly::stacks::select::{Request, StackSelector, StackToDeploy};
use crate::assembly::stacks::selection::Selection;
use crate::error::{Code, Error, Kind, Result, TemplateLocation};
use crate::json::to_utf8;
use crate::name::Account;
use crate::template::syntax::yaml;

/// Reads one assembly.
///
/// As long as [`Self::needed_paths`] returns paths, fetch these documents, in parallel if you like, and pass
/// each to [`supply`](Self::supply). Then call [`finish`](Self::finish). After an error the reader cannot be
/// used any more.
#[derive(Debug)]
pub struct AssemblyReader {
    request: Request,
    /// The documents that have to be supplied next, by their canonical paths.
    needed: IndexMap<String, Purpose>,
    /// The account of the stacks that name none. `None` means `request.account`.
    ///
    /// The client sets this when it selects the stacks for a run in another account. `request.account` is then that
    /// other account, but a stack without an account still belongs to the caller's account, the `home`.
    home: Option<Account>,
    /// The manifests that have been read, by their folders.
    manifests: IndexMap<String, Manifest>,
    /// Chooses the stacks. It is created when all manifests have been read.
    selector: Option<StackSelector>,
    /// All other documents that have been supplied, by their canonical paths.
    documents: IndexMap<String, Vec<u8>>,
    /// The paths of optional documents that turned out to be missing or unreadable. Such a document is requested again
    /// only if a selected stack needs it.
    unavailable: BTreeSet<String>,
    /// How many bytes have been supplied so far.
    bytes_read: u64,
}

/// The purpose for which a document is needed.
#[derive(Clone, Debug)]
enum Purpose {
    /// It is the manifest of this folder.
    Manifest(String),
    /// It is an asset manifest, the metadata or an included file of a selected stack. The string is the stack's
    /// *label*, its name in messages.
    Document(String),
    /// It is a template of the selected stack with this name and this label.
    Template { name: String, label: String },
    /// It belongs to a stack that is not selected, but may export what a selected stack imports, or may have made a
    /// lookup. The document is optional, so that a broken stack elsewhere in the app does not fail the run.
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
            unavailable: BTreeSet::new(),
            bytes_read: 0,
        }
    }

    /// Reads an assembly whose documents are at hand. `read_document` returns the one at a canonical path, if there is one.
    ///
    /// Fails as [`Self::supply`] and [`Self::finish`].
    pub fn read(request: Request, read_document: impl Fn(&str) -> Option<Vec<u8>>) -> Result<Selection> {
        // Stacks that name no account belong to `request.account`.
        let home = None;
        Self::read_with_home_account(home, request, read_document)
    }

    /// Does the same as [`Self::read`], but stacks that name no account belong to `home`.
    pub(super) fn read_with_home_account(
        home: Option<&Account>,
        request: Request,
        read_document: impl Fn(&str) -> Option<Vec<u8>>,
    ) -> Result<Selection> {
        Self::with_all_documents(home, request, read_document)?.finish()
    }

    /// Returns the stacks that [`Self::read_with_home_account`] would select, without checking their assets and annotations.
    /// `bundling.rs` needs that, because those checks refuse the assets of a stack whose bundling was skipped.
    pub(super) fn select_with_home_account(
        home: &Account,
        request: Request,
        read_document: impl Fn(&str) -> Option<Vec<u8>>,
    ) -> Result<Vec<StackToDeploy>> {
        let reader = Self::with_all_documents(Some(home), request, read_document)?;
        // The reader has all manifests by now, and so has a selector.
        let Some(selector) = reader.selector else { return Ok(Vec::new()) };
        selector.finish()
    }

    /// Creates a reader, and supplies it with every document that it needs.
    fn with_all_documents(
        home: Option<&Account>,
        request: Request,
        read_document: impl Fn(&str) -> Option<Vec<u8>>,
    ) -> Result<Self> {
        let mut reader = Self { home: home.cloned(), ..Self::new(request) };
        while let Some(path) = reader.needed.keys().next().cloned() {
            reader.supply(&path, read_document(&path))?;
        }
        Ok(reader)
    }

    /// Does the same as [`Self::supply`] with the result of a fetch, which may be an error.
    ///
    /// A document of a stack that is not selected counts as missing if the error is the fault of the input. For
    /// example, the template of that stack is too large, or is a symbolic link in the zip.
    ///
    /// Fails as [`Self::supply`], and with any other error of the fetch.
    pub fn supply_fetched(&mut self, path: &str, fetched: Result<Option<Vec<u8>>>) -> Result<()> {
        let is_candidate = matches!(self.needed.get(path), Some(Purpose::Candidate));
        match fetched {
            Err(error) if is_candidate && error.kind() == Kind::Input => self.supply(path, None),
            fetched => self.supply(path, fetched?),
        }
    }

    /// Returns the canonical paths of the documents that have to be supplied next. The list is empty when the
    /// reader has everything.
    pub fn needed_paths(&self) -> Vec<String> {
        self.needed.keys().cloned().collect()
    }

    /// Takes a document that [`Self::needed_paths`] has returned. `None` means that the assembly does not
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
        let Some(bytes) = decode(path, document, &purpose)? else {
            // An optional document is missing or unreadable. The reader remembers that, or it would ask for it forever.
            self.unavailable.insert(path.to_owned());
            return self.request_next_documents();
        };
        self.count_against_limit(&bytes)?;

        if let Purpose::Manifest(folder) = purpose {
            self.add_manifest(folder, &bytes)?;
        } else {
            self.documents.insert(path.to_owned(), bytes);
        }
        self.request_next_documents()
    }

    /// Adds the size of a document to `bytes_read`, and fails if that exceeds the limit.
    fn count_against_limit(&mut self, bytes: &[u8]) -> Result<()> {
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
        Ok(())
    }
}

/// Converts a document to UTF-8, and a template in YAML to JSON. Returns `None` if an optional document is missing or unreadable, and
/// fails if a required one is.
fn decode(path: &str, document: Option<Vec<u8>>, purpose: &Purpose) -> Result<Option<Vec<u8>>> {
    let Some(bytes) = document else {
        return match purpose {
            Purpose::Candidate | Purpose::Report => Ok(None),
            Purpose::Manifest(folder) => Err(missing_manifest_error(folder).detail("path", path)),
            Purpose::Document(label) | Purpose::Template { label, .. } => {
                Err(missing_document_error(path, label))
            }
        };
    };

    let bytes = to_utf8(bytes);
    match purpose {
        Purpose::Template { name, .. } => {
            let template = yaml::to_json(bytes).map_err(|error| {
                error.detail("path", path).location(&TemplateLocation::stack(name.as_str()))
            })?;
            Ok(Some(template))
        }
        // An invalid template counts as missing here. If its stack is selected later, the template is requested again
        // as a `Purpose::Template`, and is refused then. A candidate in JSON, such as a manifest, stays JSON.
        Purpose::Candidate => Ok(yaml::to_json(bytes).ok()),
        Purpose::Manifest(_) | Purpose::Document(_) | Purpose::Report => Ok(Some(bytes)),
    }
}

fn missing_manifest_error(folder: &str) -> Error {
    if folder.is_empty() {
        return Error::new(Code::InvalidAssembly, "there is no `manifest.json` at the root of the assembly")
            .hint("upload the whole content of `cdk.out`, as `cdk synth` wrote it");
    }
    Error::new(Code::InvalidAssembly, format!("the nested assembly `{folder}` has no `manifest.json`"))
        .hint("upload the whole content of `cdk.out`, its folders included")
}

fn missing_document_error(path: &str, stack_label: &str) -> Error {
    Error::new(
        Code::InvalidAssembly,
        format!("the assembly does not contain `{path}`, which stack {stack_label} needs"),
    )
    .hint("upload the whole content of `cdk.out`")
    .detail("path", path)
}

#[cfg(test)]
mod tests;
