//! Updates a stack's [proxy stack](cdkd_core::references::proxy) during a run. That is a small CloudFormation stack
//! which repeats the stack's exports for CloudFormation stacks to import. It also imports the CloudFormation exports
//! that the stack uses, so that they cannot be deleted.
//!
//! The module `jobs` calls `open_proxy` before the apply, `publish_proxy` after the apply, and `close_proxy` after the
//! deletes. All methods are idempotent, because every invocation of a phase repeats them.
//!
//! A `Proxy` is the content of the proxy stack. `ProxyStack::change` takes a function from the present content to
//! the next one, and makes CloudFormation apply the difference.
//!
//! The `save_…` methods change `self.record`, the state record in memory, and copy it into `record_store` to write it.

use std::collections::{BTreeMap, BTreeSet};

use cdkd_aws::references::proxy::ProxyStack;
use cdkd_core::lifecycle::Worked;
use cdkd_core::name::ExportName;
use cdkd_core::references::export_state::republish_except;
use cdkd_core::references::proxy::{Proxy, ProxyPlan, output_of_import};
use cdkd_core::run::StackRef;
use cdkd_core::run::documents::begun::Begun;
use cdkd_core::run::steps::abort::UnfinishedState;
use cdkd_core::stack_plan::Plan;
use cdkd_core::state::{ProxySettings, Record};
use cdkd_core::{Code, Error, Result};
use serde_json::Value;

use crate::exports::Exports;

impl Exports<'_> {
    const fn proxy_stack(&self) -> ProxyStack<'_> {
        ProxyStack { session: self.session, margin: self.margin }
    }

    /// Saves in the record whether the proxy stack may have exports and imports, so that later runs maintain it.
    pub async fn save_proxy_settings(&self, settings: ProxySettings) -> Result<()> {
        let mut record_store = self.record_store.lock().await;
        if self.record.borrow().proxy() != settings {
            self.record.borrow_mut().set_proxy(settings);
            record_store.record = self.record.borrow().clone();
            record_store.save().await?;
        }
        Ok(())
    }

    /// Saves in the record which outputs an adoption leaves in the proxy stack. CloudFormation stacks may read these
    /// outputs with `Fn::GetStackOutput`.
    pub async fn save_read_outputs(&self, names: &BTreeSet<String>) -> Result<()> {
        let mut record_store = self.record_store.lock().await;
        if self.record.borrow().proxy_outputs() != *names {
            self.record.borrow_mut().set_proxy_outputs(names.clone());
            record_store.record = self.record.borrow().clone();
            record_store.save().await?;
        }
        Ok(())
    }

    /// Saves in the record that an adoption leaves a proxy stack because resources use its `AWS::StackId`. Such a proxy
    /// stack may have neither exports nor imports, so a destroy would not know of it otherwise.
    pub async fn save_keeps_stack_id(&self) -> Result<()> {
        let mut record_store = self.record_store.lock().await;
        if !self.record.borrow().proxy_keeps_id() {
            self.record.borrow_mut().note_proxy_keeps_id();
            record_store.record = self.record.borrow().clone();
            record_store.save().await?;
        }
        Ok(())
    }

    /// Prepares the proxy stack for an apply: removes the exports that change (`proxy.leaving`), and imports the
    /// CloudFormation exports that the stack uses (`foreign_exports`), so that nobody can change or delete them.
    pub async fn open_proxy(&self, plan: &Plan, proxy: &ProxyPlan) -> Result<()> {
        let earlier_settings = self.record.borrow().proxy();
        if !earlier_settings.has_any() {
            // The stack has had no proxy stack so far. This fails if another CloudFormation stack has its name.
            self.proxy_stack().refuse_if_name_is_taken().await?;
        }
        // The record is saved before the proxy stack is created. If this run dies in between, a later run still looks
        // for the proxy stack.
        self.save_proxy_settings(earlier_settings.or(proxy.settings)).await?;

        let protected_imports: Vec<(&ExportName, _)> =
            if proxy.settings.imports { plan.imports.foreign_exports.iter().collect() } else { Vec::new() };
        let next_content = |present_content: &Proxy| {
            let mut next = present_content.unexporting(&proxy.leaving, &self.record.borrow());
            next.imports.extend(protected_imports.iter().map(|&(name, _)| name.clone()));
            next
        };
        let outputs = self.proxy_stack().change(&next_content).await?;

        for &(name, planned_import) in &protected_imports {
            check_import_is_unchanged(&outputs, name, &planned_import.value)?;
        }
        Ok(())
    }

    /// Removes exports from the proxy stack before the resources that they name are replaced.
    pub async fn remove_from_proxy(&self, names: &[ExportName]) -> Result<()> {
        // CloudFormation changes a stack for one caller at a time.
        // Steps run concurrently, so the lock of the record store also serves to keep their changes apart.
        let _exclusive_access = self.record_store.lock().await;
        if self.record.borrow().proxy().exports {
            self.proxy_stack()
                .change(&|present_content| present_content.unexporting(names, &self.record.borrow()))
                .await?;
        }
        Ok(())
    }

    /// Copies the published exports to the proxy stack. Held exports, which stay only until the clean-up, are left out.
    ///
    /// An export may move here from another stack of the run (`proxy.arriving`). CloudFormation allows an export name
    /// only once in a region, so the export has to leave the other stack's proxy stack first. It is therefore added
    /// only in the clean-up (`is_clean_up`).
    pub async fn publish_proxy(&self, plan: &Plan, proxy: &ProxyPlan, is_clean_up: bool) -> Result<()> {
        let record_store = self.record_store.lock().await;
        let published_records: Vec<&Record> = record_store.all_records().map(|(_, record)| record).collect();
        let next_content = |present_content: &Proxy| {
            let mut left_out = plan.coordination.exports_kept_until_clean_up.clone();
            if !is_clean_up {
                let present_exports = present_content.exports();
                let not_yet_here =
                    proxy.arriving.iter().filter(|name| !present_exports.contains_key(name.as_str()));
                left_out.extend(not_yet_here.cloned());
            }
            // `without` removes whole outputs. `with_read_outputs` puts an output back, without its export name, if
            // CloudFormation stacks may read it with `Fn::GetStackOutput`.
            present_content
                .publishing(proxy, &published_records)
                .without(&left_out)
                .with_read_outputs(proxy, &published_records)
        };
        self.proxy_stack().change(&next_content).await.map(drop)
    }

    /// Gives the proxy stack the content of the deployed revision again, after the rollback that `error` has caused.
    /// Returns how the stack has ended.
    pub async fn restore_proxy(&self, stack: &StackRef, proxy: &ProxyPlan, error: Error) -> Worked {
        let Err(failure) = self.try_restore_proxy(stack, proxy).await else {
            return Worked::Failed(error, UnfinishedState::RolledBack);
        };
        let message =
            format!("the stack's exports were not restored in CloudFormation: {}", failure.message());
        let failure = failure.with_message(message).hint("deploy again, which restores them");
        Worked::Failed(error.detail("rollback", failure.cause()), UnfinishedState::Failed)
    }

    async fn try_restore_proxy(&self, stack: &StackRef, proxy: &ProxyPlan) -> Result<()> {
        let record = self.record.borrow().clone();
        if !record.was_deployed() && record.is_empty() {
            // The first deploy has failed and left no resources.
            return self.delete_proxy().await;
        }

        let republished_records = self.records_without_withdrawals_of_run(stack).await?;
        let republished_records: Vec<&Record> = republished_records.iter().collect();
        self.proxy_stack()
            .change(&|present_content| present_content.rolled_back(proxy, &republished_records))
            .await?;
        // The record loses the settings that this deploy has added. For example, `exports` is off again if this deploy
        // was the first to switch it on.
        self.save_proxy_settings(record.proxy().without(proxy.added)).await
    }

    /// Returns copies of the records of the stack and its nested stacks, in which the exports that this run has
    /// withdrawn are published again. An export that an earlier run has withdrawn stays withdrawn.
    async fn records_without_withdrawals_of_run(&self, stack: &StackRef) -> Result<Vec<Record>> {
        let begun = self.session.invocation.runs.documents(&self.session.run).read_of::<Begun>(stack).await?;
        let record_store = self.record_store.lock().await;
        let mut republished_records = Vec::new();
        for (path, record) in record_store.all_records() {
            let mut record = record.clone();
            republish_except(&mut record, begun.withdrawn(path));
            republished_records.push(record);
        }
        Ok(republished_records)
    }

    /// Removes the imports that no resource uses any more, after the deletes. Then saves the proxy settings of this
    /// deploy alone, which `open_proxy` had combined with the earlier settings.
    pub async fn close_proxy(&self, plan: &Plan, proxy: &ProxyPlan) -> Result<()> {
        // A retired export has left the template, but stays for its consumers, and so does its resource. That resource
        // may use any import of an earlier deploy, so no import is removed while an export is retired.
        let has_retired_exports = !plan.retired.is_empty();
        let may_still_be_used = |name: &ExportName| {
            proxy.settings.imports && (plan.imports.foreign_exports.contains_key(name) || has_retired_exports)
        };

        let next_content = |present_content: &Proxy| Proxy {
            imports: present_content.imports.iter().filter(|name| may_still_be_used(name)).cloned().collect(),
            ..present_content.clone()
        };
        self.proxy_stack().change(&next_content).await?;
        self.save_proxy_settings(proxy.settings).await
    }

    /// Destroys a stack that has a proxy stack. It removes the outputs and exports of the proxy stack, and awaits
    /// `delete_resources`. Once all deletes are done, it deletes the proxy stack, and with it the imports.
    pub async fn destroy_with_proxy(
        &self,
        delete_resources: impl Future<Output = Result<Worked>>,
    ) -> Result<Worked> {
        let without_outputs =
            |present_content: &Proxy| Proxy { outputs: BTreeMap::new(), ..present_content.clone() };
        match self.proxy_stack().change(&without_outputs).await {
            // CloudFormation refuses to remove an export that is imported. Nothing has been deleted so far.
            Err(error) if error.code() == Code::StackHasActiveImportsError => {
                return Ok(Worked::Failed(error, UnfinishedState::RolledBack));
            }
            other => other?,
        };

        let worked = delete_resources.await?;
        if let Worked::Done { .. } = worked {
            self.delete_proxy().await?;
        }
        Ok(worked)
    }

    /// Deletes the proxy stack, if there is one. `ProxyStack::change` does that when the content becomes empty.
    async fn delete_proxy(&self) -> Result<()> {
        self.proxy_stack().change(&|_| Proxy::default()).await.map(drop)
    }
}

/// Fails if an imported value has changed between the plan and the moment when the proxy stack began to protect it.
/// The proxy stack shows each import as one of its `outputs`.
fn check_import_is_unchanged(outputs: &Value, name: &ExportName, planned_value: &str) -> Result<()> {
    // CloudFormation may garble non-ASCII values, so they cannot be compared.
    if !planned_value.is_ascii() {
        return Ok(());
    }

    let output_key = output_of_import(name);
    let output = outputs.as_array().into_iter().flatten().find(|output| output["OutputKey"] == output_key);
    if output.is_some_and(|output| output["OutputValue"] == planned_value) {
        return Ok(());
    }
    let message = format!("the CloudFormation export `{name}` changed after this deploy read it");
    Err(Error::new(Code::ProducerBeingDestroyedError, message).hint("deploy again to use the new value"))
}
