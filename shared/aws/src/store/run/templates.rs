//! Writes the templates of a stack to the runs bucket, and reads them back with its settings and its plan. Start at
//! [`RunDocuments::read_inputs`].

use cdkd_core::lifecycle::Pending;
use cdkd_core::name::RecordKey;
use cdkd_core::run::documents::config::RunConfig;
use cdkd_core::run::documents::plan::PlanDocument;
use cdkd_core::run::stack::{PlannedStack, StackInputs};
use cdkd_core::run::{self, StackRef};
use cdkd_core::{Error, Result};

use super::{CONCURRENT_TEMPLATES, RunDocuments};
use crate::store::Condition;
use crate::tasks::try_concurrently;

impl RunDocuments<'_> {
    /// Writes templates, each with its key ([`StackConfig::set_templates`]).
    ///
    /// [`StackConfig::set_templates`]: cdkd_core::run::documents::config::StackConfig::set_templates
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
