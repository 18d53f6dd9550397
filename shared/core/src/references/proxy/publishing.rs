//! Computes the next content of a proxy stack from the present one. Start at [`Proxy::publishing`].
//!
//! The function `provision` applies `unexporting` before it changes resources, and then `publishing` if the deploy succeeds, or
//! `rolled_back` if it fails. If a deploy replaces a queue, for example, the export of its ARN first leaves the proxy
//! stack, and returns with the new ARN at the end.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::{Proxy, ProxyOutput, ProxyPlan};
use crate::name::ExportName;
use crate::references::extract::digest;
use crate::safeguard::Safeguard;
use crate::state::Record;
use crate::template::analysis::account_readers::PUBLISHED_OUTPUT_PREFIX;

impl Proxy {
    /// Returns the content without the outputs that have these export names.
    #[must_use]
    pub fn without(&self, exports: &[ExportName]) -> Self {
        let mut next = self.clone();
        let has_listed_export =
            |output: &ProxyOutput| output.export.as_ref().is_some_and(|name| exports.contains(name));
        next.outputs.retain(|_, output| !has_listed_export(output));
        next
    }

    /// Like [`Self::without`], but an output that CloudFormation stacks may read with `Fn::GetStackOutput` stays, and
    /// only loses its export name. `root` is the record of the root stack.
    #[must_use]
    pub fn unexporting(&self, exports: &[ExportName], root: &Record) -> Self {
        let mut next = self.without(exports);
        for name in root.proxy_outputs() {
            let Some(output) = self.outputs.get(&name) else { continue };
            next.outputs.entry(name).or_insert_with(|| ProxyOutput { export: None, ..output.clone() });
        }
        next
    }

    /// Adds the current values of the outputs that CloudFormation stacks may read with `Fn::GetStackOutput`, except
    /// secrets. The first of `records` is that of the root stack, which lists these outputs as `proxy_outputs`. The
    /// setting `exports` also governs these outputs, so nothing is added if it is off.
    #[must_use]
    pub fn with_read_outputs(mut self, plan: &ProxyPlan, records: &[&Record]) -> Self {
        let Some(root) = records.first() else { return self };
        if !plan.settings.exports {
            return self;
        }
        let read_output_names = root.proxy_outputs();
        for (name, value) in
            plain_texts(root, root.outputs()).filter(|(name, _)| read_output_names.contains(name))
        {
            self.outputs.entry(name).or_insert(ProxyOutput { value, export: None });
        }
        self
    }

    /// Returns the content with the exports and outputs that `records` publish now, except secrets. The first record is
    /// that of the root stack, and the others are those of its nested stacks.
    #[must_use]
    pub fn publishing(&self, plan: &ProxyPlan, records: &[&Record]) -> Self {
        let mut outputs =
            if plan.settings.exports { self.outputs_for_exports(plan, records) } else { BTreeMap::new() };

        // Add the outputs that other accounts read. CDK begins their names with `PUBLISHED_OUTPUT_PREFIX`.
        if plan.settings.outputs
            && let Some(root) = records.first()
        {
            for (key, value) in plain_texts(root, root.outputs()) {
                if key.starts_with(PUBLISHED_OUTPUT_PREFIX) {
                    outputs.entry(key).or_insert(ProxyOutput { value, export: None });
                }
            }
        }
        Self { outputs, ..self.clone() }.with_read_outputs(plan, records)
    }

    /// Returns one output for each export of `records`, except secrets.
    fn outputs_for_exports(&self, plan: &ProxyPlan, records: &[&Record]) -> BTreeMap<String, ProxyOutput> {
        let present_exports = self.exports();
        let mut exports: Vec<_> =
            records.iter().flat_map(|record| plain_texts(record, record.importable())).collect();

        // A retired export, which has left the template, stays if the proxy stack has it already, but is never added.
        // It must not get new importers, and another tool may have stored a secret as its value.
        let retired = records.first().map_or_default(|root| root.retired_exports());
        exports.retain(|(name, _)| {
            present_exports.contains_key(name.as_str()) || !retired.contains_key(name.as_str())
        });

        // A CloudFormation stack may import an export that is already present, and CloudFormation then refuses to move
        // the export to another output. So the present exports are sorted first, and keep their output names.
        exports.sort_by_key(|(name, _)| !present_exports.contains_key(name.as_str()));

        let mut outputs: BTreeMap<String, ProxyOutput> = BTreeMap::new();
        for (name, value) in exports {
            // The output keeps its present name, or gets that of the app's template. If the name is taken, one is generated.
            let preferred_name: Option<String> = match present_exports.get(name.as_str()) {
                Some(&(present_name, _)) => Some(present_name.to_owned()),
                None => plan.keys.get(name.as_str()).cloned(),
            };
            let output_name = match preferred_name {
                Some(preferred_name) if !outputs.contains_key(&preferred_name) => preferred_name,
                _ => format!("Export{}", digest(&json!(name))),
            };
            outputs.insert(output_name, ProxyOutput { value, export: Some(name.into()) });
        }
        outputs
    }

    /// Returns the content after a rollback. The values in `records` are published with the settings of the last
    /// successful deploy, not with those of the failed deploy. Suppose that another tool has written the record, and
    /// the failed deploy was the first to switch `exports` on. The record may then have a secret in plain text, which
    /// must not reach CloudFormation.
    #[must_use]
    pub fn rolled_back(&self, plan: &ProxyPlan, records: &[&Record]) -> Self {
        // Only tests switch a safeguard off.
        if !Safeguard::RollBackProxyStack.is_on() {
            return self.publishing(plan, records);
        }
        let has_published_before = plan.deployed.exports || plan.deployed.outputs;
        let mut next = if has_published_before {
            self.publishing(&ProxyPlan { settings: plan.deployed, ..plan.clone() }, records)
        } else {
            self.clone()
        };
        // The failed deploy has switched `imports` on, so all imports of the proxy stack come from that deploy.
        if plan.added.imports {
            next.imports.clear();
        }
        next
    }
}

/// Returns the `values` that are texts without secrets. A text that looks like a dynamic reference is left out too,
/// because CloudFormation would resolve it.
fn plain_texts(record: &Record, values: Map<String, Value>) -> impl Iterator<Item = (String, String)> {
    let values = values.into_iter().filter(|(name, _)| !record.is_secret_output(name));
    values.filter_map(|(name, value)| {
        let text = value.as_str()?;
        if text.contains("{{resolve:") { None } else { Some((name, text.to_owned())) }
    })
}
