//! Stores the values that a stack offers to those that [start early](cdkd_core::run::early).

use cdkd_aws::store::stack::Session;
use cdkd_core::Result;
use cdkd_core::references::exports::Published;
use cdkd_core::run::StackRef;
use cdkd_core::run::early::EarlyValues;
use cdkd_core::safeguard::Safeguard;
use tokio::sync::Mutex;

use crate::exports::Exports;

/// The document as it is stored, once it has been read.
#[derive(Default)]
pub(crate) struct OfferedValues(Mutex<Option<EarlyValues>>);

impl OfferedValues {
    pub async fn add(&self, exports: &Exports<'_>, values: Published) -> Result<()> {
        let Session { invocation, run, key, .. } = exports.session;
        let documents = invocation.runs.documents(run);
        let mut stored = self.0.lock().await;
        // After a failed write, the document is read again.
        let known = match stored.take() {
            Some(known) => Some(known),
            None => documents.own_of(key).await?,
        };
        let mut document = known.unwrap_or_else(|| EarlyValues {
            execution: run.execution.clone(),
            values: Published::default(),
        });
        if document.add(values) {
            // No export on record names these resources. If the run dies, only this mark makes a delete look for their holders.
            if Safeguard::ExposeEarlyValues.is_on() {
                let mut records = exports.records.lock().await;
                exports.record.borrow_mut().expose(&document.resources());
                records.record = exports.record.borrow().clone();
                records.save().await?;
            }
            documents.write_of(&StackRef::from(key), &document).await?;
        }
        *stored = Some(document);
        Ok(())
    }
}
