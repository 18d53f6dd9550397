//! Decides the content of a *proxy stack*, which lets stacks in CloudFormation and in cdkd import from each other
//! (`docs/reference/proxy-stacks.md`). It is a small CloudFormation stack with the same name as a stack of cdkd. It has
//! no resources of the app: only exports and outputs as literal values, and imports.
//!
//! cdkd removes an export from the proxy stack before it changes the export's resource. If a CloudFormation stack
//! imports the export, even one that has only just begun to, CloudFormation refuses that removal, and the resource
//! stays untouched. cdkd adds an export to the proxy stack only after the state record has it.
//!
//! `Proxy` is the content of the stack, and its methods compute the next content from the present one. The function
//! `provision` applies `unexporting` before it changes resources, and then `publishing` if the deploy succeeds, or
//! `rolled_back` if it fails. If a deploy replaces a queue, for example, the export of its ARN first leaves the proxy
//! stack, and returns with the new ARN at the end.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::exports::{Difference, OutputEntries};
use super::extract::digest;
use super::scan::{self, Scan};
use super::unadopted::is_unadopted;
use super::{abridged, quoted};
use crate::error::{Code, Error, Result};
use crate::name::{ExportName, RecordKey};
use crate::next_command::NextCommand;
use crate::safeguard::Safeguard;
use crate::state::{ProxySettings, Record};
use crate::template::Template;
use crate::template::analysis::account_readers::{PUBLISHED_OUTPUT_PREFIX, has_reader_role};

/// The field in the metadata of a template with which an app asks for a proxy stack.
pub const REQUEST: &str = "cdkd:proxy-stack";
/// The sentence with which a warning explains that outputs or exports stay in a proxy stack.
pub(super) const ABOUT_PROXY: &str =
    "cdkd keeps them up to date in a proxy stack, a small CloudFormation stack of the same name";
/// The sentence with which a warning explains how to remove the proxy stack that an adoption has left.
pub(super) const HOW_TO_END: &str = "No action is needed. To remove the proxy stack, set `exports: false` in the template metadata \
     `cdkd:proxy-stack`";
/// The field in the metadata of a proxy stack that has the state prefix of its installation.
const OWNER_KEY: &str = "cdkd:proxy-of";
/// The logical id of a wait condition handle that does nothing. It exists because CloudFormation needs at least one
/// resource in a stack.
const PLACEHOLDER_RESOURCE_ID: &str = "CdkdProxy";
/// The key that stores [`Proxy::keeps_id`] in the metadata of the placeholder resource. It is not in the metadata of
/// the template, because CloudFormation would ignore an update that changes only that.
const KEEPS_STACK_ID_KEY: &str = "cdkd:keeps-id";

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

/// An output of a proxy stack.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProxyOutput {
    pub value: String,
    pub export: Option<ExportName>,
}

/// The content of a proxy stack. If it is empty, there is no stack.
///
/// Both exports and imports are outputs in its template:
///
/// ```text
/// "QueueArn":       { "Value": "arn:aws:sqs:…", "Export": { "Name": "JobsQueue" } }
/// "Import{digest}": { "Value": { "Fn::ImportValue": "VpcId" } }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Proxy {
    /// The outputs by their names.
    pub outputs: BTreeMap<String, ProxyOutput>,
    /// The names of the exports that the stack imports.
    pub imports: BTreeSet<ExportName>,
    /// Whether resources use the `AWS::StackId` of this stack, for example in a name. The proxy stack then stays even
    /// without outputs and imports. A *release* can so give the resources back to CloudFormation under the same stack
    /// id. A new stack would have another id, which would change or replace those resources.
    pub keeps_id: bool,
}

/// Returns the state prefix of the installation to which a proxy stack belongs. A result does not prove `is_proxy`:
/// during a release, the template has both the prefix and the resources of the app.
pub fn owner_prefix(template: &Value) -> Option<&str> {
    template["Metadata"][OWNER_KEY].as_str()
}

/// Whether a template is that of a proxy stack. Besides the placeholder, it may have [unadopted](super::unadopted)
/// resources.
pub fn is_proxy(template: &Value) -> bool {
    let mut resources = template["Resources"].as_object().into_iter().flatten();
    owner_prefix(template).is_some()
        && resources.all(|(id, resource)| id == PLACEHOLDER_RESOURCE_ID || is_unadopted(resource))
}

/// Returns the exports that the proxy stack may have, from the records of a stack and of its nested stacks. They
/// include the exports that a run is withdrawing. Callers ask CloudFormation for the importers of these names.
pub fn exports_of<'r>(records: impl Iterator<Item = &'r Record> + Clone) -> Vec<ExportName> {
    let has_exports = records.clone().any(|record| record.proxy().exports);
    if !has_exports {
        return Vec::new();
    }
    let exports = records.flat_map(|record| record.importable().into_iter().chain(record.withdrawing()));
    exports.map(|(name, _)| name.into()).collect()
}

/// Returns the name of the output that shows the value of an import.
pub fn output_of_import(export: &ExportName) -> String {
    format!("Import{}", digest(&json!(export)))
}

impl Proxy {
    pub fn from_template(template: &Value) -> Self {
        let keeps_id = template["Resources"][PLACEHOLDER_RESOURCE_ID]["Metadata"][KEEPS_STACK_ID_KEY] == true;
        let mut proxy = Self { keeps_id, ..Self::default() };
        for (key, output) in template["Outputs"].as_object().into_iter().flatten() {
            let export = output["Export"]["Name"].as_str().map(str::to_owned);
            if let Some(value) = output["Value"].as_str() {
                proxy
                    .outputs
                    .insert(key.clone(), ProxyOutput { value: value.into(), export: export.map(Into::into) });
            }
            proxy.imports.extend(output["Value"]["Fn::ImportValue"].as_str().map(ExportName::from));
        }
        proxy
    }

    /// Returns the template of the stack. `prefix` is the state prefix of the installation.
    pub fn template(&self, prefix: &str) -> Value {
        let mut template = json!({
            "Description": "Stands for the stack of the same name that cdkd manages. Do not change it.",
            "Metadata": { OWNER_KEY: prefix },
            "Resources": { PLACEHOLDER_RESOURCE_ID: { "Type": "AWS::CloudFormation::WaitConditionHandle" } },
        });
        if self.keeps_id {
            template["Resources"][PLACEHOLDER_RESOURCE_ID]["Metadata"] = json!({ KEEPS_STACK_ID_KEY: true });
        }
        for (key, ProxyOutput { value, export }) in &self.outputs {
            template["Outputs"][key] = json!({ "Value": value });
            if let Some(name) = export {
                template["Outputs"][key]["Export"] = json!({ "Name": name });
            }
        }
        for name in &self.imports {
            template["Outputs"][output_of_import(name)] = json!({ "Value": { "Fn::ImportValue": name } });
        }
        template
    }

    /// Returns the template of the proxy stack, extended by the resources and the metadata of the template `other`. A
    /// release uses it to import the app's resources into the proxy stack, which keeps its exports meanwhile.
    pub fn template_with(&self, prefix: &str, other: &Value) -> Value {
        let mut template = self.template(prefix);
        for section in ["Metadata", "Resources"] {
            for (name, value) in other[section].as_object().into_iter().flatten() {
                template[section][name] = value.clone();
            }
        }
        template
    }

    pub fn is_empty(&self) -> bool {
        self.outputs.is_empty() && self.imports.is_empty() && !self.keeps_id
    }

    /// Returns the exports, each with the name of its output and its value.
    pub fn exports(&self) -> BTreeMap<&str, (&str, &str)> {
        let mut exports: BTreeMap<&str, (&str, &str)> = BTreeMap::new();
        for (key, output) in &self.outputs {
            if let Some(export) = output.export.as_deref() {
                exports.insert(export, (key.as_str(), output.value.as_str()));
            }
        }
        exports
    }

    /// Returns the exports that the content `next` removes, changes or moves to another output. CloudFormation refuses
    /// that for an imported export.
    pub fn exports_changed_by(&self, next: &Self) -> Vec<ExportName> {
        let next_exports = next.exports();
        let touched =
            self.exports().into_iter().filter(|(name, present)| next_exports.get(name) != Some(present));
        touched.map(|(name, _)| name.into()).collect()
    }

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
        let retired = records.first().map(|root| root.retired_exports()).unwrap_or_default();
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

/// Refuses to change or remove exports if stacks of CloudFormation import them.
///
/// # Errors
/// Returns [`Code::StackHasActiveImportsError`], which names these stacks.
pub fn refuse(producer: &RecordKey, importers: &Scan) -> Result<()> {
    let by_importer = importers.by_consumer().into_iter();
    let import_descriptions: Vec<String> =
        by_importer.map(|(key, names)| format!("{key} imports {}", quoted(names))).collect();
    if import_descriptions.is_empty() {
        return Ok(());
    }
    let import_descriptions = abridged(&import_descriptions, 50, "; ");
    let message = format!(
        "{producer} cannot change or remove exports that CloudFormation stacks import: {import_descriptions}"
    );
    let adopt_command = NextCommand::adopt(importers.consumers.iter().map(|consumer| &consumer.key));
    Err(scan::refusal(producer, importers, message).hint(format!(
        "remove the `Fn::ImportValue` from those stacks and deploy them with CloudFormation first, or adopt them with {adopt_command}"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::references::exports::{Why, Withdrawal};
    use crate::references::testing::{producer, record};

    const ALL: ProxySettings = ProxySettings { exports: true, imports: true, outputs: true };

    fn plan(keys: &[(&str, &str)]) -> ProxyPlan {
        let keys = keys.iter().map(|(name, key)| ((*name).into(), (*key).into())).collect();
        ProxyPlan { settings: ALL, keys, ..ProxyPlan::default() }
    }

    #[test]
    fn a_template_changes_only_the_settings_that_it_names() {
        let asked = |request: Value| {
            let template = json!({ "Metadata": { REQUEST: request }, "Resources": {} }).to_string();
            settings(&Template::parse(template.as_bytes(), "P").unwrap(), ALL)
        };
        let expected = ProxySettings { exports: true, imports: false, outputs: false };
        assert_eq!(asked(json!({ "imports": false })).unwrap(), expected);
        for wrong in
            [json!(true), json!({ "export": true }), json!({ "exports": "yes" }), json!([true, true])]
        {
            assert_eq!(asked(wrong).unwrap_err().code(), Code::InvalidTemplate);
        }
    }

    #[test]
    fn s11_secrets_and_withdrawn_exports_are_not_published() {
        let outputs = json!({
            "a:b": "é", "Secret": "x{{resolve:secretsmanager:s}}", "Masked": "***", "Gone": "g", "Plain": "p",
            "PublishOutputA": "a", "PublishOutputB": "{{resolve:ssm-secure:/p}}",
        });
        let fields = json!({ "outputs": outputs, "exportNames": ["a:b", "Secret", "Masked", "Gone"], "withdrawing": { "Gone": "g" } });
        let mut proxy = Proxy::default().publishing(&plan(&[("a:b", "Out")]), &[&record("P", fields)]);
        proxy.imports.insert("theirs".into());
        assert_eq!(proxy.outputs.keys().collect::<Vec<_>>(), ["Out", "PublishOutputA"]);
        let template = proxy.template("cdkd");
        assert!(is_proxy(&template));
        assert_eq!(Proxy::from_template(&template), proxy);
        let released = proxy.template_with("cdkd", &json!({ "Resources": { "Q": {} } }));
        assert!(!is_proxy(&released) && Proxy::from_template(&released) == proxy);
    }

    #[test]
    fn e43_a_read_output_outlasts_its_export_and_goes_with_the_setting() {
        let outputs = json!({ "Out": "o", "X": "o", "Read": "r", "Unread": "u", "Secret": "{{resolve:ssm-secure:/p}}" });
        let read = json!(["Out", "Read", "Secret", "Removed"]);
        let mut root = record("P", json!({ "outputs": outputs, "exportNames": ["X"], "proxyOutputs": read }));
        let proxy = Proxy::default().publishing(&plan(&[("X", "Out")]), &[&root]);
        assert_eq!(proxy.outputs.keys().collect::<Vec<_>>(), ["Out", "Read"]);
        let opened = proxy.unexporting(&["X".into()], &root);
        assert_eq!(opened.outputs["Out"], ProxyOutput { value: "o".into(), export: None });

        assert!(proxy.publishing(&ProxyPlan::default(), &[&root]).is_empty());
        root.set_proxy(ProxySettings::default());
        assert!(root.proxy_outputs().is_empty());
    }

    #[test]
    fn an_export_keeps_its_output_when_another_takes_that_name() {
        let before = Proxy::default().publishing(&plan(&[("Z", "Out")]), &[&producer("P", &["Z"])]);
        let after = before.publishing(&plan(&[("A", "Out"), ("Z", "Other")]), &[&producer("P", &["A", "Z"])]);
        assert_eq!((before.exports_changed_by(&after), after.exports().len()), (Vec::new(), 2));
        assert_eq!(after.exports_changed_by(&after.without(&["Z".into()])), ["Z"]);
    }

    #[test]
    fn s11_a_rollback_publishes_only_what_the_deployed_revision_has_published() {
        let opened = Proxy { imports: ["theirs".into()].into(), ..Proxy::default() };
        let record = producer("P", &["A"]);
        assert!(opened.rolled_back(&ProxyPlan { added: ALL, ..plan(&[]) }, &[&record]).is_empty());
        // An earlier deploy has put the settings on record, and was stopped.
        assert_eq!(opened.rolled_back(&plan(&[]), &[&record]), opened);
        let restored = opened.rolled_back(&ProxyPlan { deployed: ALL, ..plan(&[]) }, &[&record]);
        assert_eq!((restored.exports().len(), restored.imports.len()), (1, 1));
    }

    #[test]
    fn a_retired_export_stays_but_does_not_enter() {
        let fields = json!({ "outputs": { "A": "a" }, "exportNames": ["A"], "retired": { "A": [] } });
        let with = Proxy::default().publishing(&plan(&[]), &[&producer("P", &["A"])]);
        let retired = record("P", fields);
        assert!(Proxy::default().publishing(&plan(&[]), &[&retired]).is_empty());
        assert_eq!(with.publishing(&plan(&[]), &[&retired]).exports().len(), 1);
    }

    #[test]
    fn what_changes_or_goes_leaves_first() {
        let gone = Withdrawal { name: "A".into(), why: Why::NotExported };
        let difference =
            Difference { withdrawn: vec![gone], changed: vec!["B".into()], ..Difference::default() };
        let leaving = |before, after| {
            let exported = ["A", "B", "C"].map(Into::into).into();
            ProxyPlan::new(before, after, exported, &difference, &OutputEntries::default()).leaving
        };
        assert_eq!(leaving(ALL, ALL), ["A", "B"]);
        assert_eq!(leaving(ALL, ProxySettings::default()), ["A", "B", "C"]);
        assert!(leaving(ProxySettings::default(), ALL).is_empty());
    }
}
