//! Reads and writes the working files of a run, its *documents*, in the runs bucket. See [`cdkd_core::run`].
//!
//! The steps of a run are separate Lambda invocations, and Step Functions passes only small payloads between them. So a
//! step writes a document such as `plan.json`, and adds its digest to the payload: a [`Run`] or a [`StackRef`]. The
//! methods named `read…` check that digest.
//!
//! The `read_own…` methods have no digest to check. They accept a document only if this execution wrote it.
//!
//! The end of a method's name says which document it reads or writes:
//!
//! | the document is about | it is the only one of its type | it is one of several |
//! |---|---|---|
//! | the whole run | `read`, `write` | `…_part` |
//! | one stack | `…_of`, `…_for_stack` | `…_named` |

use std::any::Any;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::Rc;

use cdkd_core::digest::Digest;
use cdkd_core::lifecycle::Pending;
use cdkd_core::name::{RecordKey, Region};
use cdkd_core::run::documents::config::{RunConfig, StackConfig};
use cdkd_core::run::documents::constructs::Constructs;
use cdkd_core::run::documents::plan::PlanDocument;
use cdkd_core::run::queue::waves::WaveQueue;
use cdkd_core::run::stack::{PlannedStack, StackInputs};
use cdkd_core::run::steps::prepare::{ForeignExports, Prepared};
use cdkd_core::run::{self, Document, Run, StackRef};
use cdkd_core::timestamp::Timestamp;
use cdkd_core::{Code, Error, Result};
use futures::future::{self, Either};
use serde::Serialize;

use crate::Aws;
use crate::settings::Settings;
use crate::store::{Condition, Written};
use crate::tasks::{UNLIMITED, concurrently, try_concurrently};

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

    /// Awaits `work`, and meanwhile prefetches documents that it will probably read: the run's configuration, the
    /// stack's templates, and the stack's documents whose names `is_wanted` accepts.
    ///
    /// `work` never waits for the prefetch. If a document has not arrived yet, `work` reads it from S3 itself. The
    /// digest of a prefetched document is checked when the document is used.
    pub async fn while_reading_ahead<T>(
        &self,
        stack: &StackRef,
        is_wanted: fn(&str) -> bool,
        work: impl Future<Output = T>,
    ) -> T {
        match future::select(pin!(work), pin!(self.read_ahead(stack, is_wanted))).await {
            Either::Left((output, _unfinished_prefetch)) => output,
            Either::Right(((), work)) => work.await,
        }
    }

    /// Prefetches the stack's documents that `is_wanted` accepts, the run's configuration, and the templates that it names.
    async fn read_ahead(&self, stack: &StackRef, is_wanted: fn(&str) -> bool) {
        let stack_key = stack.key();
        let names = stack.documents.keys().filter(|name| is_wanted(name));
        let prefetches = names.map(|name| self.prefetch(self.run.stack_document_key(&stack_key, name)));
        futures::join!(concurrently(UNLIMITED, prefetches), self.read_config_and_templates_ahead(&stack_key));
    }

    /// Prefetches the run's configuration, unless it is cached, and then the templates that it names for a stack.
    async fn read_config_and_templates_ahead(&self, stack_key: &RecordKey) {
        if let Some(config) = self.cached::<RunConfig>() {
            return self.read_templates_ahead(&config, stack_key).await;
        }

        let object_key = self.run.document_key(RunConfig::NAME);
        // A failed prefetch does no harm, because `read` tries again and reports the error.
        let Ok(body) = self.read_body(&object_key).await else { return };
        let config: Result<RunConfig> =
            run::read(&object_key, &body, self.run.documents.get(RunConfig::NAME));
        // The configuration was parsed here only to find the templates. `read` parses and checks the bytes again.
        self.runs.read_ahead.borrow_mut().insert(object_key, body);
        if let Ok(config) = config {
            self.read_templates_ahead(&config, stack_key).await;
        }
    }

    /// Prefetches the templates of a stack. Errors are ignored, because `read_inputs` reads again what has not arrived, and
    /// reports the error then.
    pub async fn read_templates_ahead(&self, config: &RunConfig, key: &RecordKey) {
        let Ok(StackConfig { templates, .. }) = config.deploy().and_then(|task| task.stack(key)) else {
            return;
        };
        let reads = templates
            .digests
            .keys()
            .map(|path| self.prefetch(templates.key_of(self.run, &path.record_key(key))));
        concurrently(CONCURRENT_TEMPLATES, reads).await;
    }

    /// Reads an object, and keeps it for its first use.
    async fn prefetch(&self, key: String) {
        if let Ok(Some(body)) = self.read_body_if_any(&key).await {
            self.runs.read_ahead.borrow_mut().insert(key, body);
        }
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

    /// Reads the document about a stack that an earlier try of this step has written, or returns `None` if there is
    /// none. Also returns `stack` with the digest of that document, for the payload of the next step.
    ///
    /// Fails as [`run::read_own`].
    pub async fn read_earlier_try<D: Document>(&self, stack: &StackRef) -> Result<Option<(D, StackRef)>> {
        let key = self.run.stack_document_key(&stack.key(), D::NAME);
        let Some(body) = self.read_body_if_any(&key).await? else { return Ok(None) };
        let digest = Digest::compute(&body);
        let document = run::read_own(&key, &body, self.run)?;
        Ok(document.map(|document| (document, stack.clone().with_document(D::NAME, digest))))
    }

    /// Reads the document about the whole run that this execution has written, if there is one. This is for
    /// steps that look for an earlier try of their own, and for reports to people.
    ///
    /// Fails as [`run::read_own`].
    pub async fn read_own<D: Document>(&self) -> Result<Option<D>> {
        self.read_own_at(&self.run.document_key(D::NAME)).await
    }

    /// Reads the document about a stack that this execution has written, as [`Self::read_own`].
    pub async fn read_own_for_stack<D: Document>(&self, key: &RecordKey) -> Result<Option<D>> {
        self.read_own_named(key, D::NAME).await
    }

    /// Reads a document about a stack by its name, as [`Self::read_own`], because there may be several of this
    /// type.
    pub async fn read_own_named<D: Document>(&self, key: &RecordKey, name: &str) -> Result<Option<D>> {
        self.read_own_at(&self.run.stack_document_key(key, name)).await
    }

    async fn read_own_at<D: Document>(&self, key: &str) -> Result<Option<D>> {
        let Some(body) = self.read_body_if_any(key).await? else { return Ok(None) };
        run::read_own(key, &body, self.run)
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
        let part = digest.map(Digest::to_string).unwrap_or_default();
        self.read_at(&self.run.document_key(&part_name::<D>(&part)), digest).await
    }

    /// Reads one of several documents of a type that this execution has written, as [`Self::read_own`].
    pub async fn read_own_part<D: Document>(&self, part: &str) -> Result<Option<D>> {
        self.read_own_at(&self.run.document_key(&part_name::<D>(part))).await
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

    /// Writes a document about a stack, but does not blindly overwrite what an earlier try of this step has written.
    ///
    /// If an earlier try has written the document, this calls `merge(earlier, document)`. `merge` returns the document
    /// to use, and whether it must be written. It may return `false` only together with the unchanged earlier document,
    /// because the digest is then computed from the stored bytes.
    ///
    /// Returns the document to use, and `stack` with its digest. Fails as [`run::read_own`].
    pub async fn write_or_merge<D: Document>(
        &self,
        stack: &StackRef,
        name: &str,
        document: D,
        merge: impl FnOnce(D, D) -> (D, bool),
    ) -> Result<(D, StackRef)> {
        let key = self.run.stack_document_key(&stack.key(), name);
        let (body, digest) = run::write(&document);
        let is_first_try = self.put_body(&key, body, Condition::Absent).await?;
        if is_first_try {
            return Ok((document, stack.clone().with_document(name, digest)));
        }

        let stored_body = self.read_body(&key).await?;
        let (document, must_write) = match run::read_own(&key, &stored_body, self.run)? {
            Some(earlier) => merge(earlier, document),
            // A deploy and a destroy can have the same run name, and so the same object keys. The stored document is
            // from the other execution, and is overwritten.
            None => (document, true),
        };
        let digest =
            if must_write { self.put(&key, &document).await? } else { Digest::compute(&stored_body) };
        Ok((document, stack.clone().with_document(name, digest)))
    }

    /// Writes templates, each with its key ([`StackConfig::set_templates`]).
    pub async fn write_templates(&self, templates: Vec<(String, Vec<u8>)>) -> Result<()> {
        let writes = templates.into_iter().map(|(key, template)| async move {
            self.put_body(&key, template, Condition::Always).await.map(drop)
        });
        try_concurrently(CONCURRENT_TEMPLATES, writes).await.map(drop)
    }

    /// Reads the templates of a stack. The result also has the settings of the stack from `config`.
    pub fn read_inputs<'f>(
        &'f self,
        config: &'f RunConfig,
        key: &'f RecordKey,
    ) -> Pending<'f, Result<StackInputs>> {
        Box::pin(async move {
            let stack = config.deploy()?.stack(key)?.clone();
            let templates = &stack.templates;
            let reads = templates.digests.iter().map(|(path, digest)| async move {
                let object_key = templates.key_of(self.run, &path.record_key(key));
                let body = self.read_body(&object_key).await?;
                run::check(&object_key, &body, Some(digest))?;
                Ok::<_, Error>((path.clone(), body))
            });
            let templates = try_concurrently(CONCURRENT_TEMPLATES, reads).await?;
            StackInputs::new(stack, templates.into_iter().collect())
        })
    }

    /// Reads a stack with the plan that `resolve` has made. `stack_id` is its `AWS::StackId`.
    pub async fn read_planned_stack(
        &self,
        config: &RunConfig,
        stack: &StackRef,
        stack_id: &str,
    ) -> Result<PlannedStack> {
        let key = stack.key();
        let (plan, inputs) = futures::try_join!(
            self.read_of::<PlanDocument>(stack),
            Box::pin(self.read_inputs(config, &key))
        )?;
        PlannedStack::new(plan.into_plan(), inputs, &self.runs.settings.account, stack_id)
    }
}
