//! Reads the documents that this execution has written, such as those of an earlier try of a step. Start at [`RunDocuments::read_own`].
//!
//! The `read_own…` methods have no digest to check. They accept a document only if this execution wrote it.

use cdkd_core::Result;
use cdkd_core::digest::Digest;
use cdkd_core::name::RecordKey;
use cdkd_core::run::{self, Document, StackRef};

use super::{RunDocuments, part_name};
use crate::store::Condition;

impl RunDocuments<'_> {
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

    /// Reads one of several documents of a type that this execution has written, as [`Self::read_own`].
    pub async fn read_own_part<D: Document>(&self, part: &str) -> Result<Option<D>> {
        self.read_own_at(&self.run.document_key(&part_name::<D>(part))).await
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
}
