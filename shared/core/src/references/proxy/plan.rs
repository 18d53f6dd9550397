//! Reads which proxy stack a template asks for, and plans what a deploy does with it. Start at [`settings`] and
//! [`ProxyPlan::new`].

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::error::{Code, Error, Result};
use crate::name::ExportName;
use crate::references::exports::{Difference, OutputEntries};
use crate::state::ProxySettings;
use crate::template::Template;
use crate::template::analysis::account_readers::has_reader_role;

/// The field in the metadata of a template with which an app asks for a proxy stack.
pub const REQUEST: &str = "cdkd:proxy-stack";

/// What a deploy does with the proxy stack.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProxyPlan {
    /// What the proxy stack is for after this deploy: exports, imports, or outputs that other accounts read.
    pub settings: ProxySettings,
    /// The exports that leave the proxy stack before any resource is touched.
    pub leaving: Vec<ExportName>,
    /// The exports that move here from other stacks of the run. They are added only in the clean-up, after they have
    /// left the other proxy stacks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub arriving: Vec<ExportName>,
    /// By export name, the name of the output that has the export in the root stack's template. The proxy stack uses
    /// the same output name if it can.
    pub keys: BTreeMap<ExportName, String>,
    /// The settings that this deploy adds to the record. A rollback takes them off again.
    #[serde(default)]
    pub added: ProxySettings,
    /// The settings of the last successful deploy. A rollback publishes only what they allow.
    #[serde(default)]
    pub deployed: ProxySettings,
}

/// Returns the settings that a template asks for. `exports` and `imports` stay as they were `before`, unless its metadata names them.
/// `outputs` is on if the template has the role that CDK generates for other accounts that use `Fn::GetStackOutput`.
///
/// # Errors
/// Returns `InvalidTemplate` if the request has another form.
pub fn settings(template: &Template, before: ProxySettings) -> Result<ProxySettings> {
    #[derive(Default, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Request {
        exports: Option<bool>,
        imports: Option<bool>,
    }

    let request = match &template.metadata[REQUEST] {
        Value::Null => Some(Request::default()),
        given if given.is_object() => Request::deserialize(given).ok(),
        _ => None,
    };
    let request = request.ok_or_else(|| {
        let message = format!("the metadata `{REQUEST}` of stack `{}` is not valid", template.stack);
        Error::new(Code::InvalidTemplate, message)
            .hint("write an object with `exports`, `imports` or both, each true or false")
    })?;
    Ok(ProxySettings {
        exports: request.exports.unwrap_or(before.exports),
        imports: request.imports.unwrap_or(before.imports),
        outputs: has_reader_role(template),
    })
}

impl ProxyPlan {
    /// Plans the change from the settings `before` the deploy to the wanted `settings`. `exported` are the exports of
    /// the stack and its nested stacks before the run, and `difference` says how the deploy changes them.
    /// `root_outputs` is what the root stack will publish. The fields `arriving` and `deployed` start empty, and
    /// `run::stack::references::proxy_stack` fills them.
    pub fn new(
        before: ProxySettings,
        settings: ProxySettings,
        exported: Vec<ExportName>,
        difference: &Difference,
        root_outputs: &OutputEntries,
    ) -> Self {
        // If the proxy stack stops exporting, all exports leave it. Otherwise only those leave that the deploy removes or
        // changes.
        let leaving = match (before.exports, settings.exports) {
            (false, _) => Vec::new(),
            (true, false) => exported,
            (true, true) => [difference.withdrawn_names(), difference.changed.clone()].concat(),
        };
        let root_exports = root_outputs.entries.iter().filter(|(_, entry)| entry.is_export);
        Self {
            settings,
            leaving,
            arriving: Vec::new(),
            keys: root_exports.map(|(name, entry)| (name.as_str().into(), entry.output.clone())).collect(),
            added: settings.without(before),
            deployed: ProxySettings::default(),
        }
    }
}
