//! Reads the outputs that a template names in `Fn::GetStackOutput`: from a plan, from a record or from CloudFormation,
//! with a role if it names one. Start with `View::read_outputs`.

use std::collections::BTreeMap;
use std::time::Duration;

use cdkd_core::name::{RecordKey, RoleArn};
use cdkd_core::references::imported::Imported;
use cdkd_core::references::planned_stacks::{PlannedStacks, PredictedValue};
use cdkd_core::references::resolve;
use cdkd_core::state::Record;
use cdkd_core::template::{self, OutputRead};
use cdkd_core::{Code, Result};

use super::{View, borrow_loaded, through_role, with_cloudformation_refusal};
use crate::references::cloudformation::{Lookup, OutputValues};
use crate::system;

/// How many times a role that may have just been created is tried, once a second.
const NEW_ROLE_TRIES: u32 = 15;

impl View<'_> {
    /// Adds to `imported` the outputs that a template reads with `Fn::GetStackOutput`.
    pub(super) async fn read_outputs(
        &self,
        own: &RecordKey,
        reads: &template::TemplateReads,
        planned_stacks: &PlannedStacks,
        imported: &mut Imported,
    ) -> Result<()> {
        // Sort the reads: those that the run's plans answer, those through a role, and plain reads of records.
        let mut plain_reads = Vec::new();
        let mut by_role: BTreeMap<(&RoleArn, &RecordKey), Vec<&OutputRead>> = BTreeMap::new();
        for read in reads.outputs.keys() {
            match (self.planned_output(own, read, planned_stacks)?, &read.role) {
                (Some(PredictedValue::Value(found)), _) => {
                    imported.outputs.insert(read.clone(), found);
                }
                (Some(PredictedValue::After(producer)), _) => {
                    imported.later_outputs.insert(read.clone(), producer);
                }
                (None, Some(role)) => by_role.entry((role, &read.source)).or_default().push(read),
                (None, None) => plain_reads.push(read),
            }
        }

        for ((role, source), reads) in by_role {
            self.read_with_role_and_retry(own, role, source, &reads, imported).await?;
        }

        // This fills the cache concurrently, so that the loop does not read the records one by one.
        self.load_records(plain_reads.iter().map(|read| read.source.clone()).collect()).await;
        for read in plain_reads {
            self.read_plain_output(own, read, imported).await?;
        }
        Ok(())
    }

    /// Returns what the plans say about an output, or `None` if the output has to be read from its stack.
    fn planned_output(
        &self,
        own: &RecordKey,
        read: &OutputRead,
        planned_stacks: &PlannedStacks,
    ) -> Result<Option<PredictedValue>> {
        // All stacks that this run deploys are in this account.
        if read.other_account(self.invocation.settings.account.as_str()).is_none() {
            return planned_stacks.output(own, &read.source, &read.output);
        }
        if self.are_pending_outputs_unknown && self.is_pending_output(read) {
            return Ok(Some(PredictedValue::After(read.source.clone())));
        }
        Ok(None)
    }

    /// Whether the same command also deploys to another account, and creates or changes this output there.
    fn is_pending_output(&self, read: &OutputRead) -> bool {
        let Some(other_account) = read.other_account(self.invocation.settings.account.as_str()) else {
            return false;
        };
        self.pending_outputs.has(&other_account, &read.source, &read.output)
    }

    /// Adds to `imported` an output that is read without a role: from the record of its stack, or else from CloudFormation.
    async fn read_plain_output(
        &self,
        own: &RecordKey,
        read: &OutputRead,
        imported: &mut Imported,
    ) -> Result<()> {
        let cached = self.cached_record(&read.source).await;
        let record = borrow_loaded(&cached)?.map(|loaded| &loaded.record);

        if let Some(found) = resolve::output(own, &read.source, &read.output, record)? {
            imported.outputs.insert(read.clone(), found);
            // If cdkd destroys the source at its expiry time, the reader checks it again after it has recorded its
            // read, because the destroy may begin in between.
            let last_deploy = record.and_then(Record::deploy);
            if last_deploy.is_some_and(|deploy| deploy.expires_at.is_some()) {
                imported.expiring.insert(read.source.clone());
            }
        } else {
            // The source has no record, so it may be a CloudFormation stack.
            let value = self.foreign_output(read).await?;
            imported.foreign_outputs.insert(read.clone(), value);
        }
        Ok(())
    }

    /// Asks CloudFormation for an output of a stack that has no record.
    async fn foreign_output(&self, read: &OutputRead) -> Result<String> {
        let source = &read.source;
        let name = read.output.as_str();
        let no_such_stack_error = || resolve::no_such_stack(source, name);

        if self.cloudformation_fallback_run.is_none() {
            return Err(no_such_stack_error());
        }

        match self.invocation.cloudformation.outputs(source).await? {
            Lookup::Known(Some(mut outputs)) => match outputs.remove(name) {
                Some(value) => Ok(value),
                None => Err(resolve::no_such_output(source, name, outputs.keys().map(String::as_str))),
            },
            Lookup::Known(None) => Err(no_such_stack_error()),
            Lookup::Refused(why) => Err(with_cloudformation_refusal(no_such_stack_error(), &why)),
        }
    }

    /// Calls [`Self::read_with_role`], and retries a denied read of pending outputs. The deploy in the other account may have
    /// created the role a moment ago, and IAM is eventually consistent.
    async fn read_with_role_and_retry(
        &self,
        own: &RecordKey,
        role: &RoleArn,
        source: &RecordKey,
        reads: &[&OutputRead],
        imported: &mut Imported,
    ) -> Result<()> {
        let may_be_new_role = reads.iter().any(|read| self.is_pending_output(read));
        let mut tries_left = if may_be_new_role { NEW_ROLE_TRIES } else { 1 };
        while let Err(error) = self.read_with_role(own, role, source, reads, imported).await {
            tries_left -= 1;
            if tries_left == 0 || error.code() != Code::AccessDenied {
                return Err(error);
            }
            system::sleep(Duration::from_secs(1)).await;
        }
        Ok(())
    }

    /// Reads outputs of one stack with the credentials of a role: from its record, or from CloudFormation if the role finds none
    /// (requirement G3).
    async fn read_with_role(
        &self,
        own: &RecordKey,
        role: &RoleArn,
        source: &RecordKey,
        reads: &[&OutputRead],
        imported: &mut Imported,
    ) -> Result<()> {
        // All `reads` have the same role, which decides the account. So the first read stands for all of them.
        let Some(first_read) = reads.first() else { return Ok(()) };
        let is_in_other_account =
            first_read.other_account(self.invocation.settings.account.as_str()).is_some();

        let as_role = self.invocation.as_reader_role(role).await?;
        let loaded = as_role
            .state
            .other_records()
            .read(source)
            .await
            .map_err(|error| through_role::explain_read_error(error, first_read, role));

        // A role may be allowed to read only from CloudFormation. So a denied read counts like a missing record.
        let has_no_record = match &loaded {
            Ok(record) => record.is_none(),
            Err(error) => error.code() == Code::AccessDenied,
        };
        if has_no_record
            && self.cloudformation_fallback_run.is_some()
            && let Lookup::Known(Some(outputs)) = as_role.cloudformation.outputs(source).await?
        {
            return add_foreign_outputs(source, reads, &outputs, imported);
        }

        // CloudFormation has not helped either, so a denied read of the record is now an error.
        let loaded = loaded?;
        let record = loaded.as_ref().map(|loaded| &loaded.record);
        for &read in reads {
            let found = if is_in_other_account {
                // A stack of another account may have the same name and region as `own`. So this skips the check in
                // `resolve::output` that a stack does not read its own output.
                let record = record.ok_or_else(|| resolve::no_such_stack(source, &read.output))?;
                through_role::refuse_secret_output(read, role, record)?;
                resolve::output_in_record(source, &read.output, record)
            } else {
                resolve::output(own, source, &read.output, record)?
                    .ok_or_else(|| resolve::no_such_stack(source, &read.output))
            };

            let found = found.map_err(|error| error.detail("role", role.as_str()))?;
            imported.outputs.insert(read.clone(), found);
        }
        Ok(())
    }
}

/// Adds to `imported` the values that `reads` ask for. `outputs` are those of the CloudFormation stack `source`.
fn add_foreign_outputs(
    source: &RecordKey,
    reads: &[&OutputRead],
    outputs: &OutputValues,
    imported: &mut Imported,
) -> Result<()> {
    for &read in reads {
        let Some(value) = outputs.get(&read.output) else {
            return Err(resolve::no_such_output(source, &read.output, outputs.keys().map(String::as_str)));
        };
        imported.foreign_outputs.insert(read.clone(), value.clone());
    }
    Ok(())
}
