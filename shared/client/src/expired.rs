//! Explains why an expired stack still exists, for `cdkdctl status` and `cdkdctl doctor`.
//!
//! A stack that was deployed with `--expire-in` is destroyed by a schedule once its time has passed. That can be blocked, for example by a
//! stack that imports from it, or the destroy can fail.

use cdkd_core::name::RecordKey;
use cdkd_core::references::edges::Extract;
use cdkd_core::references::extract::RecordReferences;
use cdkd_core::run::expiry::{destroy_run_for, obstacle, warning_marker};
use cdkd_core::state::Record;
use cdkd_core::text::one_line;
use cdkd_core::timestamp::Timestamp;

use crate::error::Result;
use crate::{Client, Machine};

/// A stack that still exists after its expiry date.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ExpiredStack {
    pub key: RecordKey,
    /// When it has expired, in milliseconds since 1970.
    pub since: i64,
    /// Why it is still there.
    pub reason: String,
}

impl std::fmt::Display for ExpiredStack {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{} has expired, but {}", self.key, one_line(&self.reason))
    }
}

impl Client {
    /// Returns the stacks that have expired before `now`, which is in milliseconds since 1970.
    ///
    /// # Errors
    /// Fails if the installation or the state bucket cannot be read.
    pub async fn expired_stacks(&self, now: i64) -> Result<Vec<ExpiredStack>> {
        let now = Timestamp::from_millis(now);
        // The references of all stacks are collected, because any stack may import from an expired one. A record that
        // cannot be parsed is kept as an error, since its stack might import too.
        let mut references = Vec::new();
        let mut expired = Vec::new();
        self.each_record(|_, key, body| {
            let Some(key) = key else { return };
            let record = Record::parse(body, &key);
            let references_of_stack =
                record.as_ref().map(RecordReferences::from_record).map_err(Clone::clone);
            references.push((key.clone(), references_of_stack));

            if let Ok(record) = record
                && let Some(since) = record.expiry().filter(|end| *end <= now)
            {
                expired.push((key, record, since));
            }
        })
        .await?;
        // `obstacle` takes the same pairs in borrowed form.
        let all_references: Vec<Extract<'_>> =
            references.iter().map(|(key, found)| (key, found.as_ref())).collect();

        let mut stacks = Vec::new();
        for (key, record, since) in expired {
            let reason = match obstacle(&key, &record, &all_references) {
                Some(reason) => reason,
                None => self.progress_of_scheduled_destroy(&key, since, now).await?,
            };
            stacks.push(ExpiredStack { key, since: since.as_millis(), reason });
        }
        Ok(stacks)
    }

    /// Says how far the scheduled destroy has got with an expired stack that nothing blocks.
    async fn progress_of_scheduled_destroy(
        &self,
        key: &RecordKey,
        expiry: Timestamp,
        now: Timestamp,
    ) -> Result<String> {
        // The name of a scheduled destroy follows from its stacks, their expiry and the full days since then. So the
        // name of the latest attempt can be computed here. A stack that no other stack needs is destroyed alone.
        let (run, _) = destroy_run_for(&[key.clone()].into(), expiry, now);
        if let Ok(outcome) = self.describe(&self.execution(Machine::Destroy, &run)).await {
            return Ok(match outcome.error {
                Some(error) => {
                    format!(
                        "its automatic destroy `{run}` failed ({}). It is retried daily until you fix \
                         the cause, destroy the stack yourself, or deploy it with `--expire-in never`",
                        error.message
                    )
                }
                None => format!("its automatic destroy `{run}` is still running"),
            });
        }

        // No such destroy was found. Before it destroys a stack, cdkd sends a warning, and records that with a marker
        // object in the state bucket.
        let storage = self.state_storage().await?;
        let warning_markers =
            self.list_write_times(&storage, &warning_marker(key, &storage.prefix, expiry)).await?;
        Ok(if warning_markers.is_empty() {
            "it is not destroyed yet, because cdkd must first send the expiry warning. No action is \
             needed now; if this persists, check that cdkd may publish to the stack's SNS topics"
                .to_owned()
        } else {
            "it is not destroyed until cdkd's next scheduled check, so no action is needed".to_owned()
        })
    }
}
