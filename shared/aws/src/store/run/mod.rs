//! Reads and writes the working files of a run, its *documents*, in the runs bucket. See [`cdkd_core::run`].
//!
//! The steps of a run are separate Lambda invocations, and Step Functions passes only small payloads between them. So a
//! step writes a document such as `plan.json`, and adds its digest to the payload: a [`Run`] or a [`StackRef`]. The
//! methods named `read…` check that digest.
//!
//! The end of a method's name says which document it reads or writes:
//!
//! | the document is about | it is the only one of its type | it is one of several |
//! |---|---|---|
//! | the whole run | `read`, `write` | `…_part` |
//! | one stack | `…_of`, `…_for_stack` | `…_named` |
//!
//! Start at [`RunDocuments`]. The parts:
//!
//! - `own_documents.rs` reads what this execution has written, without a digest.
//! - `read_ahead.rs` prefetches documents.
//! - `templates.rs` writes and reads the templates of a stack.

mod own_documents;
mod read_ahead;
mod templates;

use std::any::Any;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use cdkd_core::digest::Digest;
use cdkd_core::name::Region;
use cdkd_core::run::documents::constructs::Constructs;
use cdkd_core::run::queue::waves::WaveQueue;
use cdkd_core::run::steps::prepare::{ForeignExports, Prepared};
use cdkd_core::run::{self, Document, Run, StackRef};
use cdkd_core::timestamp::Timestamp;
use cdkd_core::{Code, Error, Result};
use serde::Serialize;

use crate::Aws;
use crate::settings::Settings;
use crate::store::{Condition, Written};

/// How many templates of a stack are read or written at the same time.
const CONCURRENT_TEMPLATES: usize = 32;

/// A document with more bytes than this is cached in memory. Otherwise each step of each stack would read the list of
/// all stacks again.
const LONG_DOCUMENT_BYTES: usize = 30_000;

/// A cache that outlives an invocation. For each `Document::NAME`, it has the last long document that this Lambda
/// process has parsed, with its digest. The process may serve another run next, so `cached` compares the digest.
#[derive(Default)]
pub(crate) struct LongDocuments(RefCell<BTreeMap<&'static str, (Digest, AnyDocument)>>);

/// A parsed document of any type. `cached` downcasts it to the type that belongs to its name.
type AnyDocument = Rc<dyn Any>;

/// The documents of one run.
///
/// A document of an earlier step is checked against the digest in the payload. If somebody has changed the document
/// since, the read fails with `RunDocumentChanged`.
///
/// Step Functions may also retry a step that has written its document and then failed. The failed try has returned no
/// digest. So the retry accepts the document if the execution named in it is this run's.
#[derive(Clone, Copy)]
pub struct RunDocuments<'a> {
    runs: &'a RunsBucket,
    run: &'a Run,
}

/// The bucket with the documents of runs.
#[derive(Clone)]
pub struct RunsBucket {
    pub(crate) aws: Rc<Aws>,
    pub(crate) settings: Rc<Settings>,
    /// The prefetched documents of this invocation, by object key. The first read of a document removes it from here.
    pub(crate) read_ahead: Rc<RefCell<BTreeMap<String, Vec<u8>>>>,
}

impl RunsBucket {
    pub fn documents<'a>(&'a self, run: &'a Run) -> RunDocuments<'a> {
        RunDocuments { runs: self, run }
    }

    /// Returns when the run was last [cancelled](run::cancellation), if it was. A failed check is only logged, because
    /// it must not fail the run, and the next check follows soon.
    pub async fn cancelled_at(&self, run: &Run) -> Option<Timestamp> {
        let marker = run::cancellation::marker_key(&run.name);
        match self.aws.store.head(&self.settings.uploads_bucket(), &marker).await {
            Ok(found) => found.map(|object| object.modified),
            Err(error) => {
                tracing::warn!(
                    error = error.message(),
                    "cdkd could not check whether somebody has cancelled the deploy; it \
                    continues, and checks again"
                );
                None
            }
        }
    }

    /// Writes a text to the runs bucket.
    pub async fn write_text(&self, key: &str, text: String) -> Result<()> {
        let bucket = &self.settings.runs_bucket;
        self.aws.store.put(bucket, key, text.into_bytes(), Condition::Always).await.map(drop)
    }

    /// Writes JSON that is not a document of a run to the runs bucket.
    pub async fn write_json(&self, key: &str, document: &impl Serialize) -> Result<()> {
        let body = serde_json::to_vec_pretty(document).unwrap_or_default();
        self.aws.store.put(&self.settings.runs_bucket, key, body, Condition::Always).await.map(drop)
    }
}

/// Returns the object name of one of several documents of a type. `part` tells them apart.
fn part_name<D: Document>(part: &str) -> String {
    format!("{}-{part}.json", D::NAME)
}

impl RunDocuments<'_> {
    /// Reads the document about the whole run that an earlier step has written.
    pub async fn read<D: Document + 'static>(&self) -> Result<Rc<D>> {
        let key = self.run.document_key(D::NAME);
        let digest = self.run.documents.get(D::NAME);
        if let Some(cached) = self.cached() {
            return Ok(cached);
        }
        let body = self.read_body(&key).await?;
        let document = Rc::new(run::read::<D>(&key, &body, digest)?);
        if let Some(digest) = digest
            && body.len() > LONG_DOCUMENT_BYTES
        {
            self.runs.aws.long_documents.0.borrow_mut().insert(D::NAME, (digest.clone(), document.clone()));
        }
        Ok(document)
    }

    /// Returns a long document about the whole run from the cache, if it has the digest that this run expects.
    fn cached<D: Document + 'static>(&self) -> Option<Rc<D>> {
        let (digest, document) = self.runs.aws.long_documents.0.borrow().get(D::NAME)?.clone();
        let is_up_to_date = self.run.documents.get(D::NAME) == Some(&digest);
        if is_up_to_date { document.downcast().ok() } else { None }
    }

    /// Reads a document about the whole run that only some runs have. Returns `None` if no step has written
    /// it.
    pub async fn read_if_written<D: Document + 'static>(&self) -> Result<Option<Rc<D>>> {
        if !self.run.documents.contains_key(D::NAME) {
            return Ok(None);
        }
        self.read().await.map(Some)
    }

    /// Returns the `ETag`s of the locks that this process knows to belong to runs of cdkd, for [`Prepared::locks`].
    ///
    /// The search for the consumers of an export, the *scan*, reads the locks of all stacks, because another tool may
    /// be about to record an import. A run of cdkd records an import before it uses it, so the scan can skip its locks.
    pub fn known_locks(&self) -> Vec<String> {
        self.runs.aws.known_locks.borrow().iter().cloned().collect()
    }

    /// Adds the `ETag`s in `Prepared::locks` to the `known_locks` of this process, so that its scans skip these locks.
    /// If the run has no step `prepare` or the read fails, nothing is added, and the scans read the locks.
    pub async fn recall_locks(&self) {
        if let Ok(Some(prepared)) = Box::pin(self.read_if_written::<Prepared>()).await {
            self.runs.aws.known_locks.borrow_mut().extend(prepared.locks.iter().cloned());
        }
    }

    /// Calls [`Self::recall_locks`] only in a large run. This is for a step that seldom scans, where the extra read of
    /// `Prepared` pays off only if the run holds many locks.
    pub async fn recall_locks_of_large_run(&self) {
        // Only a large run, which deploys its stacks in waves, has this document.
        if self.run.documents.contains_key(WaveQueue::NAME) {
            self.recall_locks().await;
        }
    }

    /// Reads the CDK construct paths of the run's resources, for messages.
    pub async fn constructs(&self) -> Result<Rc<Constructs>> {
        Ok(self.read_if_written().await?.unwrap_or_default())
    }

    /// Adds the construct path to an error about a resource, if the path is known.
    pub async fn with_construct_path(&self, error: Error) -> Error {
        Box::pin(self.constructs()).await.unwrap_or_default().locate(error)
    }

    /// Reads the exports that CloudFormation has in a region. Returns `None` if the step `prepare` has not
    /// asked for them.
    pub async fn foreign_exports(&self, region: &Region) -> Result<Option<ForeignExports>> {
        let name = ForeignExports::name(region);
        let Some(digest) = self.run.documents.get(&name) else { return Ok(None) };
        self.read_at(&self.run.document_key(&name), Some(digest)).await.map(Some)
    }

    /// Reads the document about a stack that an earlier step has written.
    pub async fn read_of<D: Document>(&self, stack: &StackRef) -> Result<D> {
        self.read_named(stack, D::NAME).await
    }

    /// Reads a document about a stack by its name, because there may be several of this type.
    pub async fn read_named<D: Document>(&self, stack: &StackRef, name: &str) -> Result<D> {
        self.read_at(&self.run.stack_document_key(&stack.key(), name), stack.documents.get(name)).await
    }

    async fn read_at<D: Document>(&self, key: &str, digest: Option<&Digest>) -> Result<D> {
        run::read(key, &self.read_body(key).await?, digest)
    }

    /// Returns the bytes of a document, from the prefetch if it has arrived. Fails if the document is missing.
    async fn read_body(&self, key: &str) -> Result<Vec<u8>> {
        if let Some(body) = self.runs.read_ahead.borrow_mut().remove(key) {
            return Ok(body);
        }
        self.read_body_if_any(key).await?.ok_or_else(|| {
            Error::new(
                Code::InvalidState,
                format!("`{key}`, a working file of this command, is missing from cdkd's S3 bucket"),
            )
            .hint(
                "run the command again from the start; the working files of a deploy or destroy are deleted \
             after 14 days",
            )
        })
    }

    /// Reads an object of the runs bucket.
    async fn read_body_if_any(&self, key: &str) -> Result<Option<Vec<u8>>> {
        let RunsBucket { aws, settings, .. } = self.runs;
        let object = aws.store.get(&settings.runs_bucket, key).await?;
        Ok(object.map(|object| object.body))
    }

    /// Writes a document about the whole run. Returns the run with the document's digest, for the payload of the next
    /// step.
    pub async fn write<D: Document>(&self, document: &D) -> Result<Run> {
        let digest = self.put(&self.run.document_key(D::NAME), document).await?;
        Ok(self.run.clone().with_document(D::NAME, digest))
    }

    /// Writes one of several documents of the same type about the whole run. Returns its digest, and does not add it to
    /// the run, because many digests would make the payload too large.
    pub async fn write_part<D: Document>(&self, part: &str, document: &D) -> Result<Digest> {
        self.put(&self.run.document_key(&part_name::<D>(part)), document).await
    }

    /// Reads one of several documents of a type that an earlier step has written.
    pub async fn read_part<D: Document>(&self, part: &str, digest: &Digest) -> Result<D> {
        self.read_at(&self.run.document_key(&part_name::<D>(part)), Some(digest)).await
    }

    /// Reads a document about the whole run that is stored under a new name for each change, `{NAME}-{digest}.json`.
    /// The digest in the run's payload selects the version. A large run stores its `WaveQueue` in this way.
    pub(crate) async fn read_by_digest<D: Document>(&self) -> Result<D> {
        let digest = self.run.documents.get(D::NAME);
        let part = digest.map_or_default(Digest::to_string);
        self.read_at(&self.run.document_key(&part_name::<D>(&part)), digest).await
    }

    /// Writes the exports that CloudFormation has in a region. Returns the run with the digest of the
    /// document.
    pub(crate) async fn write_foreign_exports(
        &self,
        region: &Region,
        exports: &ForeignExports,
    ) -> Result<Run> {
        let name = ForeignExports::name(region);
        let digest = self.put(&self.run.document_key(&name), exports).await?;
        Ok(self.run.clone().with_document(&name, digest))
    }

    /// Writes a document about a stack. Returns `stack` with the document's digest, for the payload of the next step.
    pub async fn write_of<D: Document>(&self, stack: &StackRef, document: &D) -> Result<StackRef> {
        self.write_named(stack, D::NAME, document).await
    }

    /// Writes a document about a stack under a name, because there may be several of this type.
    pub async fn write_named<D: Document>(
        &self,
        stack: &StackRef,
        name: &str,
        document: &D,
    ) -> Result<StackRef> {
        let digest = self.put(&self.run.stack_document_key(&stack.key(), name), document).await?;
        Ok(stack.clone().with_document(name, digest))
    }

    /// Writes a document, and returns its digest.
    async fn put<D: Document>(&self, key: &str, document: &D) -> Result<Digest> {
        let (body, digest) = run::write(document);
        self.put_body(key, body, Condition::Always).await?;
        Ok(digest)
    }

    /// Writes bytes if the condition holds. Returns whether it did.
    async fn put_body(&self, key: &str, body: Vec<u8>, condition: Condition<'_>) -> Result<bool> {
        let written = self.runs.aws.store.put(&self.runs.settings.runs_bucket, key, body, condition).await?;
        Ok(matches!(written, Written::Yes(_)))
    }
}
