//! Prefetches the documents and templates that a step will probably read. Start at [`RunDocuments::while_reading_ahead`].

use std::pin::pin;

use cdkd_core::Result;
use cdkd_core::name::RecordKey;
use cdkd_core::run::documents::config::{RunConfig, StackConfig};
use cdkd_core::run::{self, Document, StackRef};
use futures::future::{self, Either};

use super::{CONCURRENT_TEMPLATES, RunDocuments};
use crate::tasks::{UNLIMITED, concurrently};

impl RunDocuments<'_> {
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
}
