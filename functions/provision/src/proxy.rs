//! Updates a stack's [proxy stack](cdkd_core::references::proxy) during a run. That is a small CloudFormation stack
//! which repeats the stack's exports for CloudFormation stacks to import. It also imports the CloudFormation exports
//! that the stack uses, so that they cannot be deleted.
//!
//! A deploy calls `open_proxy` before the apply, `publish_proxy` after it, and `close_proxy` after the deletes. All
//! methods are idempotent, because every invocation of a phase repeats them.
//!
//! A `Proxy` is the content of the proxy stack. `ProxyStack::change` takes a function from the present content to
//! the next one, and makes CloudFormation apply the difference.

use std::collections::{BTreeMap, BTreeSet};

use cdkd_aws::references::proxy::ProxyStack;
use cdkd_core::address::StackPath;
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

use crate::exports::Exports;

impl Exports<'_> {
    const fn proxy(&self) -> ProxyStack<'_> {
        ProxyStack { session: self.session, margin: self.margin }
    }

    /// Saves in the record whether the proxy stack may have exports and imports, so that later runs maintain it.
    pub async fn note_proxy(&self, settings: ProxySettings) -> Result<()> {
        let mut records = self.records.lock().await;
        if self.record.borrow().proxy() != settings {
            self.record.borrow_mut().set_proxy(settings);
            records.record = self.record.borrow().clone();
            records.save().await?;
        }
        Ok(())
    }

    /// Saves in the record which outputs an adoption leaves in the proxy stack, because other stacks read them.
    pub async fn note_read_outputs(&self, names: &BTreeSet<String>) -> Result<()> {
        let mut records = self.records.lock().await;
        if self.record.borrow().proxy_outputs() != *names {
            self.record.borrow_mut().set_proxy_outputs(names.clone());
            records.record = self.record.borrow().clone();
            records.save().await?;
        }
        Ok(())
    }

    /// Saves in the record that an adoption leaves a proxy stack only to keep the stack id, so that a destroy deletes
    /// it.
    pub async fn note_kept_id(&self) -> Result<()> {
        let mut records = self.records.lock().await;
        if !self.record.borrow().proxy_keeps_id() {
            self.record.borrow_mut().note_proxy_keeps_id();
            records.record = self.record.borrow().clone();
            records.save().await?;
        }
        Ok(())
    }

    /// Before an apply: takes out the exports that change, and adds the imports.
    pub async fn open_proxy(&self, plan: &Plan, proxy: &ProxyPlan) -> Result<()> {
        let earlier_settings = self.record.borrow().proxy();
        if !earlier_settings.has_any() {
            self.proxy().check().await?;
        }
        // The record says first that there may be a proxy stack, so that a later run finds it if this one
        // dies.
        self.note_proxy(earlier_settings.or(proxy.settings)).await?;
        let imports_to_protect = proxy.settings.imports.then_some(&plan.imports.foreign_exports);
        let imports = imports_to_protect.into_iter().flatten();
        let next_content = |present_content: &Proxy| {
            let mut next = present_content.unexporting(&proxy.leaving, &self.record.borrow());
            next.imports.extend(imports.clone().map(|(name, _)| name.clone()));
            next
        };

        let outputs = self.proxy().change(&next_content).await?;
        // The proxy stack shows each import as an output. Compare it with the plan, because the value may have
        // changed before the import began to protect it. CloudFormation may garble non-ASCII values, so those are
        // skipped.
        for (name, planned_import) in
            imports.clone().filter(|(_, planned_import)| planned_import.value.is_ascii())
        {
            let import_output = outputs
                .as_array()
                .into_iter()
                .flatten()
                .find(|output| output["OutputKey"] == output_of_import(name));
            if import_output.is_none_or(|output| output["OutputValue"] != planned_import.value) {
                let message = format!("the CloudFormation export `{name}` changed after this deploy read it");
                return Err(Error::new(Code::ProducerBeingDestroyedError, message)
                    .hint("deploy again to use the new value"));
            }
        }
        Ok(())
    }

    /// Removes exports from the proxy stack before the resources that they name are replaced.
    pub async fn retract(&self, names: &[ExportName]) -> Result<()> {
        // CloudFormation changes a stack for one caller at a time.
        let _exclusive_access = self.records.lock().await;
        if self.record.borrow().proxy().exports {
            self.proxy()
                .change(&|present_content| present_content.unexporting(names, &self.record.borrow()))
                .await?;
        }
        Ok(())
    }

    /// Copies the published exports to the proxy stack, except those that stay only until the clean-up. Exports that
    /// move here from other stacks are added only with `is_clean_up`.
    pub async fn publish_proxy(&self, plan: &Plan, proxy: &ProxyPlan, is_clean_up: bool) -> Result<()> {
        let records = self.records.lock().await;
        let published_records: Vec<&Record> = records.all_records().map(|(_, record)| record).collect();
        let next_content = |present_content: &Proxy| {
            let mut left_out = plan.coordination.exports_kept_until_clean_up.clone();
            let present_exports = present_content.exports();
            left_out.extend(
                proxy
                    .arriving
                    .iter()
                    .filter(|name| !is_clean_up && !present_exports.contains_key(name.as_str()))
                    .cloned(),
            );
            present_content
                .publishing(proxy, &published_records)
                .without(&left_out)
                .with_read_outputs(proxy, &published_records)
        };
        self.proxy().change(&next_content).await.map(drop)
    }

    /// After a rollback: gives the proxy stack the content of the deployed revision again. The next deploy does so if this fails.
    pub async fn restore_proxy(&self, stack: &StackRef, proxy: &ProxyPlan) {
        let restoring = async {
            let record = self.record.borrow().clone();
            if !record.was_deployed() && record.is_empty() {
                return self.proxy().change(&|_| Proxy::default()).await.map(drop);
            }

            // Rebuild the records as they were when the run began: only the exports that were withdrawn then stay
            // withdrawn.
            let begun =
                self.session.invocation.runs.documents(&self.session.run).read_of::<Begun>(stack).await?;
            let as_at_start_of_run = |(path, record): (&StackPath, &Record)| {
                let mut record = record.clone();
                republish_except(&mut record, begun.withdrawn(path));
                record
            };

            let records_at_start: Vec<Record> =
                self.records.lock().await.all_records().map(as_at_start_of_run).collect();
            let records_at_start: Vec<&Record> = records_at_start.iter().collect();
            self.proxy()
                .change(&|present_content| present_content.rolled_back(proxy, &records_at_start))
                .await?;
            self.note_proxy(record.proxy().without(proxy.added)).await
        };

        if let Err(error) = restoring.await {
            tracing::warn!(
                error = error.message(),
                "after the rollback, the stack's exports were not restored in CloudFormation; the \
                next deploy restores them"
            );
        }
    }

    /// After the deletes: removes the imports that no resource uses any more.
    pub async fn close_proxy(&self, plan: &Plan, proxy: &ProxyPlan) -> Result<()> {
        let may_still_be_used = |name: &ExportName| {
            // A retired export has left the template, but stays for its consumers. Its resource may use any earlier
            // import.
            proxy.settings.imports
                && (plan.imports.foreign_exports.contains_key(name) || !plan.retired.is_empty())
        };

        let next_content = |present_content: &Proxy| Proxy {
            imports: present_content.imports.iter().filter(|name| may_still_be_used(name)).cloned().collect(),
            ..present_content.clone()
        };
        self.proxy().change(&next_content).await?;
        self.note_proxy(proxy.settings).await
    }

    /// Destroys a stack that has a proxy stack: removes the proxy's exports, runs `delete_resources`, and then removes the
    /// proxy's imports.
    pub async fn destroy_with_proxy(
        &self,
        delete_resources: impl Future<Output = Result<Worked>>,
    ) -> Result<Worked> {
        let without_outputs =
            |present_content: &Proxy| Proxy { outputs: BTreeMap::new(), ..present_content.clone() };
        match self.proxy().change(&without_outputs).await {
            // CloudFormation refuses to remove an export that is imported. Nothing has been deleted so far.
            Err(error) if error.code() == Code::StackHasActiveImportsError => {
                return Ok(Worked::Failed(error, UnfinishedState::RolledBack));
            }
            other => other?,
        };

        let worked = delete_resources.await?;
        if let Worked::Done { .. } = worked {
            self.proxy().change(&|_| Proxy::default()).await?;
        }
        Ok(worked)
    }
}
