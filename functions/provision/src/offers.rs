//! Stores the output values that a stack already knows in the middle of its apply, in a document of the run. Dependent
//! stacks poll that document, so that they can [create resources early](cdkd_core::run::early), before this stack has
//! finished.

use cdkd_aws::store::stack::Session;
use cdkd_core::Result;
use cdkd_core::references::exports::Published;
use cdkd_core::run::StackRef;
use cdkd_core::run::early::EarlyValues;
use cdkd_core::safeguard::Safeguard;
use tokio::sync::Mutex;

use crate::exports::Exports;

/// A cache of the stored document. It is `None` until the document has been read.
#[derive(Default)]
pub(crate) struct OfferedValues(Mutex<Option<EarlyValues>>);

impl OfferedValues {
    /// Adds values to the document, and writes it if any of them are new.
    pub async fn add(&self, exports: &Exports<'_>, values: Published) -> Result<()> {
        let Session { invocation, run, key, .. } = exports.session;
        let documents = invocation.runs.documents(run);
        let mut stored = self.0.lock().await;
        // The cache stays empty if this function fails, so that the next call reads the document again.
        let current = match stored.take() {
            Some(current) => Some(current),
            None => documents.read_own_for_stack(key).await?,
        };

        let mut document = current.unwrap_or_else(|| EarlyValues {
            execution: run.execution.clone(),
            values: Published::default(),
        });
        let has_new_values = document.add(values);
        if has_new_values {
            // Later stacks are about to use these resources, but no export in the state record names them yet. `expose`
            // marks them in the record, so that a later delete looks for such stacks even if the run dies. Only tests
            // switch a safeguard off.
            if Safeguard::ExposeEarlyValues.is_on() {
                let mut record_store = exports.record_store.lock().await;
                exports.record.borrow_mut().expose(&document.source_fingerprints());
                record_store.record = exports.record.borrow().clone();
                record_store.save().await?;
            }
            documents.write_of(&StackRef::from(key), &document).await?;
        }
        *stored = Some(document);
        Ok(())
    }
}
