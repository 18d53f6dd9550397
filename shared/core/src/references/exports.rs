//! Decides which outputs and exports a template publishes, and how they differ from those in the state record.
//!
//! Unlike in CloudFormation, outputs and exports share one map. An output `Url` with the export name `ApiUrl` is stored
//! under both keys (`docs/contributing/decisions/references.md#outputs-and-exports-share-their-names`). Both the plan
//! and the deploy get the keys from [`output_entries`], so a plan shows exactly the entries that the deploy publishes
//! (requirement E3). [`difference`] finds the exports that a deploy adds, changes or takes away from importing stacks.
//!
//! A record below version 9 does not list which of its outputs are exports (`lists_exports` is false), so all of them can be imported.

use std::collections::{BTreeMap, BTreeSet};

use indexmap::{IndexMap, IndexSet};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::deleted::DeletedResources;
use super::origins;
use crate::address::{ResourceAddress, StackPath};
use crate::error::{Code, Error, Result};
use crate::name::{ExportName, LogicalId};
use crate::secrets::placeholders;
use crate::state::{Provenances, Record};
use crate::template::{ChangeLikelihood, OutputValue};
use crate::value::{Node, strictly_equal};

/// What a template publishes. Some values may not be known yet.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct OutputEntries {
    /// An entry for each output, followed by a second entry under its export name. The second entry is missing if the
    /// output is not exported, if both names are equal, or if [`output_entries`] skips the export name.
    pub entries: IndexMap<String, OutputEntry>,
    /// One warning for each export name that is skipped.
    pub warnings: Vec<String>,
    /// The keys that are planned with their current value, although the deploy may change it, each with how likely a
    /// change is. An example is an attribute of a custom resource that is updated. `output_entries` leaves this empty, and the
    /// planning in `run::stack` fills it.
    pub may_change: BTreeMap<String, ChangeLikelihood>,
}

/// What is published under one key of `outputs`.
#[derive(Clone, Debug, PartialEq)]
pub struct OutputEntry {
    /// The name of the output from which the value comes.
    pub output: String,
    /// Whether the key is an export.
    pub is_export: bool,
    /// The value, which is always text. Parts of it may be unknown.
    pub value: Node,
}

/// What a deploy publishes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Published {
    /// The values by output name and by export name. They are in stored form: a secret is a dynamic reference.
    pub outputs: Map<String, Value>,
    /// The keys that are exports.
    pub export_names: Vec<ExportName>,
    /// Notes about the secrets in the values, by key, if the values alone do not show them
    /// ([`crate::secrets::placeholders::SecretNotes`]).
    pub texts: Map<String, Value>,
    /// The resources that the value of each export was computed from.
    pub origins: Provenances,
    pub warnings: Vec<String>,
}

/// Decides under which keys the outputs are published.
///
/// - An export name that is also the name of another output is skipped, whatever the order of the two.
///   Outputs whose condition is false are not in `outputs` and reserve no name (requirement E2).
/// - An export name that contains a secret is skipped. A name that only spells out a dynamic reference as literal text
///   is used as it is spelled (requirement E3).
/// - If two export names are equal, the later output is exported, with its value and its source (requirement E36).
pub fn output_entries(outputs: &IndexMap<String, OutputValue>) -> OutputEntries {
    let mut listing = OutputEntries::default();
    for (name, output) in outputs {
        let entry = |is_export| OutputEntry { output: name.clone(), is_export, value: output.value.clone() };
        let is_exported_under_own_name = output.export_name.as_ref() == Some(ExportName::borrowed(name));
        listing.entries.insert(name.clone(), entry(is_exported_under_own_name));

        if let Some(masked_name) = &output.masked_export_name {
            listing.warnings.push(format!(
                "output `{name}` is not exported as `{masked_name}`: that name contains a secret, which would be stored \
                 in plain text; choose an export name without a secret"
            ));
        }

        // There is no second entry if the output is not exported, or is exported under its own name.
        let Some(export_name) = output.export_name.as_ref().filter(|export_name| *export_name != name) else {
            continue;
        };
        if outputs.contains_key(export_name) {
            listing.warnings.push(format!(
                "output `{name}` is not exported as `{export_name}`: the stack also has an output \
                 `{export_name}`, and cdkd stores outputs and exports under the same names. Other stacks \
                 cannot import the value until you rename the export or that output"
            ));
        } else {
            let is_export = true;
            listing.entries.insert(export_name.to_string(), entry(is_export));
        }
    }
    listing
}

/// Returns what the outputs publish, in stored form. This changes no record: `export_state::publish` writes the result.
///
/// # Errors
/// Returns [`Code::InternalError`] for an unknown value. Once the resources exist, every value is known.
pub fn to_published(outputs: &IndexMap<String, OutputValue>) -> Result<Published> {
    let listing = output_entries(outputs);
    let mut published = Published { warnings: listing.warnings, ..Published::default() };
    for (key, entry) in listing.entries {
        let value = entry.value.stored().map_err(|reason| {
            let message = format!("output `{}` is not known after the deploy: {reason}", entry.output);
            Error::new(Code::InternalError, message)
        })?;
        if entry.is_export {
            published.export_names.push(key.clone().into());
        }
        if let Some(note) = placeholders::note(&entry.value) {
            published.texts.insert(key.clone(), note);
        }
        published.outputs.insert(key, value);
    }
    Ok(published)
}

impl OutputEntries {
    /// Returns the keys whose value is known in `self`, but not in `with_unknown`. The caller gets `with_unknown` by
    /// evaluating the same outputs again, with the attributes that the deploy may change treated as unknown. So the
    /// result has the keys whose value depends on such an attribute.
    pub fn unknown_in<'r>(&'r self, with_unknown: &'r Self) -> impl Iterator<Item = &'r String> {
        self.entries.keys().filter(move |key| self.has_known_value(key) && !with_unknown.has_known_value(key))
    }

    fn has_known_value(&self, key: &str) -> bool {
        self.entries.get(key).is_some_and(|entry| entry.value.stored().is_ok())
    }

    /// Returns a value as a plan shows it.
    pub fn preview(&self, key: &str) -> Option<Value> {
        let value = self.entries.get(key)?.value.preview();
        Some(if self.may_change.contains_key(key) { "(known after the deploy)".into() } else { value })
    }

    /// Returns the names that are exported.
    pub fn export_names(&self) -> impl Iterator<Item = &ExportName> {
        self.entries.iter().filter(|(_, entry)| entry.is_export).map(|(key, _)| ExportName::borrowed(key))
    }

    /// Whether the outputs or exports on record differ from the planned ones, so that the deploy has to publish them. A
    /// value that is not known yet counts as different. A record below version 9 has no list of exports, so only its
    /// outputs are compared.
    pub fn differs_from(&self, record: &Record) -> bool {
        if !self.has_same_values(&record.outputs()) {
            return true;
        }

        let recorded_export_names: BTreeSet<ExportName> = record.exported_names().into_iter().collect();
        let new_export_names: BTreeSet<ExportName> = self.export_names().cloned().collect();
        record.lists_exports() && recorded_export_names != new_export_names
    }

    /// Whether all values are known, and `outputs` has exactly these keys and values.
    fn has_same_values(&self, outputs: &Map<String, Value>) -> bool {
        self.entries.len() == outputs.len()
            && self.entries.iter().all(|(key, entry)| match (entry.value.stored(), outputs.get(key)) {
                (Ok(new), Some(old)) => strictly_equal(&new, old),
                _ => false,
            })
    }

    /// Returns the logical ids to which the value of each key refers. `ids_by_output` has the ids for each output
    /// ([`crate::template::Template::output_references`]).
    pub fn references(&self, ids_by_output: &IndexMap<&str, BTreeSet<&LogicalId>>) -> References {
        let mut by_key = IndexMap::new();
        for (key, entry) in &self.entries {
            if let Some(ids) = ids_by_output.get(entry.output.as_str()) {
                by_key.insert(key.clone(), ids.iter().map(|id| ResourceAddress::from(*id)).collect());
            }
        }
        References(by_key)
    }
}

/// The logical ids to which the value under each key of `outputs` refers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct References(IndexMap<String, BTreeSet<ResourceAddress>>);

impl References {
    /// Adds the references of another template. The values on record came from the deployed template, which
    /// may refer to other resources than the new one.
    #[must_use]
    pub fn merged_with(mut self, other: Self) -> Self {
        for (key, ids) in other.0 {
            self.0.entry(key).or_default().extend(ids);
        }
        self
    }

    /// Converts the logical ids of a nested stack to those that its resources have in the whole tree (see
    /// [`crate::state::tree`]).
    #[must_use]
    pub fn within(self, path: &StackPath) -> Self {
        let with_path =
            |ids: BTreeSet<ResourceAddress>| ids.iter().map(|logical_id| path.join(logical_id)).collect();
        Self(self.0.into_iter().map(|(key, ids)| (key, with_path(ids))).collect())
    }

    /// Returns the resources that the value under a key refers to.
    pub(crate) fn named_by(&self, key: &str) -> impl Iterator<Item = &ResourceAddress> {
        self.0.get(key).into_iter().flatten()
    }
}

/// How a deploy changes the exports on record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Difference {
    /// The names that were not exported before.
    pub added: Vec<ExportName>,
    /// The names that stay exported, with another value or with one that is not known yet.
    pub changed: Vec<ExportName>,
    /// The exports that are removed, or that refer to a resource which is replaced or deleted. No stack can begin to
    /// import them during the run.
    pub withdrawn: Vec<Withdrawal>,
    /// The plain outputs of a record below version 9. Such a record lets other stacks import every output, but after
    /// the deploy they can import only the exports. So cdkd scans for the importers of these outputs. The outputs are
    /// not withdrawn, because their resources stay and `Fn::GetStackOutput` can still read them (requirement L8).
    pub demoted: Vec<Withdrawal>,
    /// The exports whose values change in a run with `onExportChange: refuse`. The run is refused if a stack outside of
    /// it imports one of them. This is empty until `refuse_changes` is called.
    pub forbidden_changes: Vec<Withdrawal>,
    /// The exported names that the stack does not own yet. It claims them before it provisions (requirement E4).
    pub claims: Vec<ExportName>,
}

/// An export whose importers may block a deploy, with the reason. Only the exports in `Difference::withdrawn` are moved
/// to the record's field `withdrawing`. For `demoted` and `forbidden_changes`, cdkd only scans for importers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Withdrawal {
    pub name: ExportName,
    pub why: Why,
}

impl Withdrawal {
    /// Whether every stack that imports the name is affected. That is so for `NotExported`, `Moves` and `Changes`. With
    /// `RefersTo` the name stays exported, and only the stacks that [hold the deleted resource](super::dependents) are
    /// affected.
    pub const fn affects_all_importers(&self) -> bool {
        !matches!(self.why, Why::RefersTo(_))
    }
}

/// The reason why the importers of an export may block a deploy. Only `NotExported` removes the name for good.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Why {
    /// The template does not export it any more. This includes an export name that is now skipped (requirement E23).
    NotExported,
    /// The export moves between a stack and its nested stacks, or another stack of the run already has it. So consumers
    /// in the run can still import the name.
    Moves,
    /// Its value names the resource with this logical id, which is replaced or deleted (requirement E24).
    RefersTo(ResourceAddress),
    /// Its value changes, and the run has the option `onExportChange: refuse`.
    Changes,
}

impl Difference {
    /// Adds the difference of another stack of the tree, so that one scan looks for the consumers of both.
    pub fn extend(&mut self, other: &Self) {
        self.added.extend_from_slice(&other.added);
        self.changed.extend_from_slice(&other.changed);
        self.withdrawn.extend_from_slice(&other.withdrawn);
        self.demoted.extend_from_slice(&other.demoted);
        self.forbidden_changes.extend_from_slice(&other.forbidden_changes);
        self.claims.extend_from_slice(&other.claims);
    }

    /// Returns all exports whose importers cdkd has to scan for: the withdrawn, demoted and forbidden ones.
    pub fn lost(&self) -> Vec<Withdrawal> {
        self.withdrawn.iter().chain(&self.demoted).chain(&self.forbidden_changes).cloned().collect()
    }

    /// Marks every export whose value changes as a forbidden change, for `onExportChange: refuse` (requirement T20).
    pub fn refuse_changes(&mut self) {
        let with_replaced_resource = self
            .withdrawn
            .iter()
            .filter(|withdrawal| matches!(withdrawal.why, Why::RefersTo(_)))
            .map(|withdrawal| &withdrawal.name);
        let changing_names = self.changed.iter().chain(with_replaced_resource);
        self.forbidden_changes =
            changing_names.map(|name| Withdrawal { name: name.clone(), why: Why::Changes }).collect();
    }

    /// Returns the names of the withdrawn exports.
    pub fn withdrawn_names(&self) -> Vec<ExportName> {
        self.withdrawn.iter().map(|withdrawal| withdrawal.name.clone()).collect()
    }

    /// Whether no export is added, changed or withdrawn. `demoted` and `claims` may have entries even then.
    pub fn is_empty(&self) -> bool {
        self.added.is_empty() && self.changed.is_empty() && self.withdrawn.is_empty()
    }
}

/// Compares the exports on record with those that will be published.
///
/// `references` has to contain those of the deployed template and of the new one. `deleted` is what the plan
/// replaces or deletes.
pub fn difference(
    record: &Record,
    new_outputs: &OutputEntries,
    references: &References,
    deleted: &DeletedResources,
) -> Difference {
    let recorded_exports = record.importable();
    let owned_names = owned_names(record);
    let new_export_names: IndexSet<&ExportName> = new_outputs.export_names().collect();
    let mut difference = Difference::default();
    // `claims` and `added` differ: a name can be importable already, and yet not be owned (see `owned_names`).
    for name in &new_export_names {
        if !owned_names.contains(*name) {
            difference.claims.push((*name).to_owned());
        }
        if !recorded_exports.contains_key(*name) {
            difference.added.push((*name).to_owned());
        }
    }

    let comparison = Comparison { record, new_outputs, new_export_names, references, deleted };
    for (name, recorded_value) in &recorded_exports {
        let name = ExportName::borrowed(name);
        match comparison.change_of(name, recorded_value) {
            ExportChange::Unchanged => {}
            ExportChange::Changed => difference.changed.push(name.clone()),
            ExportChange::Demoted => {
                difference.demoted.push(Withdrawal { name: name.clone(), why: Why::NotExported });
            }
            ExportChange::Withdrawn(why) => difference.withdrawn.push(Withdrawal { name: name.clone(), why }),
        }
    }
    difference
}

/// Returns the export names that the stack can use without claiming them first. A record below version 9 owns no names.
/// A name that an interrupted run has withdrawn has to be claimed again.
fn owned_names(record: &Record) -> BTreeSet<ExportName> {
    if !record.lists_exports() {
        return BTreeSet::new();
    }

    let mut names: BTreeSet<ExportName> = record.exported_names().into_iter().collect();
    // A held export has left the template in an earlier deploy, and stays only until its consumers are deployed.
    // Another stack may have taken its name, so the name has to be claimed again.
    for held in record.deploy().into_iter().flat_map(|deploy| deploy.held_exports) {
        names.remove(held.as_str());
    }
    names
}

/// What a deploy does to one export on record. The fields of [`Difference`] explain the cases.
enum ExportChange {
    Unchanged,
    Changed,
    Demoted,
    Withdrawn(Why),
}

/// What [`difference`] needs to judge each export on record.
struct Comparison<'c> {
    record: &'c Record,
    new_outputs: &'c OutputEntries,
    new_export_names: IndexSet<&'c ExportName>,
    references: &'c References,
    deleted: &'c DeletedResources,
}

impl Comparison<'_> {
    fn change_of(&self, name: &ExportName, recorded_value: &Value) -> ExportChange {
        // The provenance lists the resources that the value was computed from.
        let provenance = origins::find(self.record.origins(), name, recorded_value);
        let deleted_resource =
            self.deleted.referred_to_by(recorded_value, provenance, self.references.named_by(name));

        // A name that the template does not export is withdrawn. The exception is a plain output of a record below
        // version 9 that stays an output, and whose resources stay too.
        if !self.new_export_names.contains(name) {
            if deleted_resource.is_none() && self.may_stay_as_plain_output(name) {
                return ExportChange::Demoted;
            }
            return ExportChange::Withdrawn(Why::NotExported);
        }
        if let Some(address) = deleted_resource {
            return ExportChange::Withdrawn(Why::RefersTo(address.to_owned()));
        }

        if self.will_have_value(name, recorded_value) {
            // The plan has computed the same value, but it may have used the current attributes of an updated resource.
            // If the update itself may change them, as it may change the response of a custom resource (`OnUpdate`),
            // the export counts as changed. A change that needs an unplanned replacement is too unlikely to count.
            let is_likely_to_change =
                self.new_outputs.may_change.get(name) == Some(&ChangeLikelihood::OnUpdate);
            return if is_likely_to_change { ExportChange::Changed } else { ExportChange::Unchanged };
        }

        // The value changes, or is not known yet. Suppose that an earlier run has replaced a queue, and has ended
        // before it published the new ARN. This run deletes the old queue and keeps the new one, so `referred_to_by`
        // does not count the queue's address as deleted. Without a provenance, cdkd has to assume that the recorded
        // value refers to the old queue.
        if provenance.is_none()
            && let Some(address) = self.address_with_deleted_resource(name)
        {
            return ExportChange::Withdrawn(Why::RefersTo(address));
        }
        ExportChange::Changed
    }

    /// Whether the name may be that of a plain output, which the new template still has. A record below version 9 does
    /// not say which of its outputs are exports, so all of them are compared as if they were.
    fn may_stay_as_plain_output(&self, name: &ExportName) -> bool {
        !self.record.lists_exports() && self.new_outputs.entries.contains_key(name)
    }

    /// Whether the new value of an export is already known, and equals `value`.
    fn will_have_value(&self, name: &ExportName, value: &Value) -> bool {
        let Some(entry) = self.new_outputs.entries.get(name) else { return false };
        entry.value.stored().is_ok_and(|new_value| strictly_equal(&new_value, value))
    }

    /// Returns an address that the export's expression names, and at which a current or an old resource is deleted.
    /// Unlike `referred_to_by`, this also counts an address that keeps its current resource.
    fn address_with_deleted_resource(&self, name: &ExportName) -> Option<ResourceAddress> {
        for address in self.references.named_by(name) {
            if self.deleted.addresses_of_deleted().any(|deleted_address| deleted_address == address) {
                return Some(address.clone());
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{producer, record, record_of};
    use super::*;
    use crate::provider::ProviderKind;
    use crate::references::contains_name;
    use crate::stack_plan::{Operation, Recorded, Step};
    use crate::state::{PendingDelete, ResourceState};
    use crate::template::{
        self, DeletionPolicy, NoImports, ParameterSources, PseudoParameters, Scope, Template,
    };
    use serde_json::json;

    /// Evaluates outputs with the resources on `record`, and collects their references.
    fn evaluated(record: &Record, outputs: &Value) -> Result<(IndexMap<String, OutputValue>, References)> {
        let document = json!({
            "Parameters": {
                "Empty": {"Type": "String", "Default": ""},
                "Secret": {"Type": "String", "NoEcho": true, "Default": "{{resolve:secretsmanager:db}}"},
            },
            "Conditions": {"Never": {"Fn::Equals": ["a", "b"]}},
            "Resources": {"Queue": {"Type": "AWS::SQS::Queue"}, "Topic": {"Type": "AWS::SNS::Topic"}},
            "Outputs": outputs,
        });
        let template = Template::parse(document.to_string().as_bytes(), "P")?;
        let pseudo = PseudoParameters {
            stack_name: "P".into(),
            region: "us-east-1".into(),
            ..PseudoParameters::default()
        };
        let parameters = template::bind(&template, &ParameterSources::default())?;
        let conditions = template::conditions(&template, &parameters, &pseudo)?;
        let scope = Scope {
            template: &template,
            pseudo: &pseudo,
            parameters: &parameters,
            conditions: &conditions,
            resources: &Recorded(record),
            imports: &NoImports,
            lookups: &template::Lookups::default(),
        };
        let outputs = template::outputs(&scope)?;
        let references = output_entries(&outputs).references(&template.output_references(&conditions));
        Ok((outputs, references))
    }

    fn outputs(outputs: &Value) -> IndexMap<String, OutputValue> {
        evaluated(&record("P", json!({})), outputs).unwrap().0
    }

    #[test]
    fn e2_an_alias_that_is_the_name_of_another_output_is_skipped_in_either_order() {
        let a = json!({"Value": "{{resolve:secretsmanager:s1}}", "Export": {"Name": "B"}});
        let b = json!({"Value": "{{resolve:secretsmanager:s2}}"});
        let ab = to_published(&outputs(&json!({"A": a, "B": b}))).unwrap();
        let ba = to_published(&outputs(&json!({"B": b, "A": a}))).unwrap();
        for published in [&ab, &ba] {
            assert_eq!(published.outputs["A"], "{{resolve:secretsmanager:s1}}");
            assert_eq!(published.outputs["B"], "{{resolve:secretsmanager:s2}}");
            assert!(published.export_names.is_empty());
            assert_eq!(
                published.warnings,
                ["output `A` is not exported as `B`: the stack also has an output `B`, and cdkd stores \
                 outputs and exports under the same names. Other stacks cannot import the value until \
                 you rename the export or that output"]
            );
        }
        assert_eq!(ab.outputs, ba.outputs);

        let off = json!({"Value": "b", "Condition": "Never"});
        let published = to_published(&outputs(&json!({"A": a, "B": off}))).unwrap();
        assert_eq!(published.outputs["B"], "{{resolve:secretsmanager:s1}}");
        assert_eq!((published.export_names, published.warnings), (vec!["B".into()], vec![]));

        let own = json!({"A": {"Value": "a", "Export": {"Name": "A"}}});
        let published = to_published(&outputs(&own)).unwrap();
        assert_eq!(published.outputs, json!({"A": "a"}).as_object().cloned().unwrap());
        assert_eq!((published.export_names, published.warnings), (vec!["A".into()], vec![]));

        // If an output is exported under its own name, no other output can take that name.
        let both = json!({"A": {"Value": "a", "Export": {"Name": "B"}}, "B": {"Value": "b", "Export": {"Name": "B"}}});
        let published = to_published(&outputs(&both)).unwrap();
        assert_eq!((&published.outputs["B"], published.warnings.len()), (&json!("b"), 1));
        assert_eq!(published.export_names, ["B"]);
    }

    #[test]
    fn e3_names_with_secrets_are_skipped_and_masked_literal_ones_are_text() {
        let secret = json!({"O": {"Value": "v", "Export": {"Name": {"Fn::Sub": "pre-${Secret}"}}}});
        let published = to_published(&outputs(&secret)).unwrap();
        assert_eq!(published.outputs.keys().collect::<Vec<_>>(), ["O"]);
        let [warning] = &published.warnings[..] else { panic!("one warning") };
        assert!(warning.contains("`pre-***`") && !warning.contains("resolve:"), "{warning}");

        let literal = json!({"O": {"Value": "v", "Export": {"Name": "{{resolve:ssm:/x}}"}}});
        let published = to_published(&outputs(&literal)).unwrap();
        assert_eq!(published.export_names, ["{{resolve:ssm:/x}}"]);
        assert_eq!(published.outputs["{{resolve:ssm:/x}}"], "v");
    }

    #[test]
    fn e3_the_plan_shows_row_by_row_what_the_deploy_publishes() {
        let template = json!({
            "A": {"Value": {"Ref": "Queue"}, "Export": {"Name": "X"}},
            "B": {"Value": "b", "Export": {"Name": "A"}},
            "C": {"Value": "c", "Export": {"Name": "C"}},
            "D": {"Value": "d", "Export": {"Name": {"Ref": "Secret"}}},
        });
        let (planned, _) = evaluated(&record("P", json!({})), &template).unwrap();
        let queue = json!({"physicalId": "https://q", "resourceType": "AWS::SQS::Queue"});
        let (deployed, _) =
            evaluated(&record("P", json!({"resources": {"Queue": queue}})), &template).unwrap();
        let planned = output_entries(&planned);
        let deployed = to_published(&deployed).unwrap();
        let entries: Vec<_> = planned
            .entries
            .iter()
            .map(|(key, line)| (key.as_str(), line.output.as_str(), line.is_export))
            .collect();
        assert_eq!(
            entries,
            [("A", "A", false), ("X", "A", true), ("B", "B", false), ("C", "C", true), ("D", "D", false)]
        );
        assert!(planned.entries["X"].value.unknown().is_some());
        assert_eq!(planned.entries.keys().collect::<Vec<_>>(), deployed.outputs.keys().collect::<Vec<_>>());
        assert_eq!(planned.export_names().collect::<Vec<_>>(), deployed.export_names);
        assert_eq!(planned.warnings, deployed.warnings);
        assert_eq!(deployed.outputs["X"], "https://q");
    }

    #[test]
    fn e7_an_output_whose_condition_is_false_is_withdrawn() {
        let never = json!({"O": {"Condition": "Never", "Value": {"Ref": "Gone"}, "Export": {"Name": "X"}}});
        let now = output_entries(&outputs(&never));
        assert_eq!(now, OutputEntries::default());
        let found =
            difference(&producer("P", &["X"]), &now, &References::default(), &DeletedResources::default());
        assert_eq!(found.withdrawn, [Withdrawal { name: "X".into(), why: Why::NotExported }]);
    }

    #[test]
    fn e4_an_export_that_was_only_held_is_claimed_again() {
        let now = output_entries(&outputs(&json!({"O": {"Value": "v", "Export": {"Name": "X"}}})));
        let mut before = producer("P", &["X"]);
        let claims = |before: &Record| {
            difference(before, &now, &References::default(), &DeletedResources::default()).claims
        };
        assert_eq!(claims(&before), [""; 0]);
        before.set_deploy(&crate::state::Deploy { held_exports: vec!["X".into()], ..Default::default() });
        assert_eq!(claims(&before), ["X"]);
    }

    #[test]
    fn e23_an_alias_that_is_skipped_now_is_a_withdrawal() {
        let table = [
            (
                "taken by an output",
                json!({
                    "O": {"Value": "v", "Export": {"Name": "X"}}, "X": {"Value": "plain"},
                }),
            ),
            ("holds a secret", json!({"O": {"Value": "v", "Export": {"Name": {"Fn::Sub": "X${Secret}"}}}})),
            (
                "condition false",
                json!({
                    "O": {"Condition": "Never", "Value": "v", "Export": {"Name": "X"}},
                }),
            ),
        ];
        for (why, template) in table {
            let now = output_entries(&outputs(&template));
            let before = producer("P", &["X"]);
            let found = difference(&before, &now, &References::default(), &DeletedResources::default());
            assert_eq!(found.withdrawn, [Withdrawal { name: "X".into(), why: Why::NotExported }], "{why}");
            assert_eq!((found.added.len(), found.claims.len()), (0, 0), "{why}");
        }
    }

    #[test]
    fn e31_an_empty_value_may_not_be_exported() {
        let empty = json!({"O": {"Value": {"Ref": "Empty"}, "Export": {"Name": "X"}}});
        let error = evaluated(&record("P", json!({})), &empty).unwrap_err();
        assert!(error.message().contains("an empty value may not be exported"), "{error}");
        let zero = json!({"O": {"Value": 0, "Export": {"Name": "X"}}});
        assert_eq!(to_published(&outputs(&zero)).unwrap().outputs["X"], "0");
    }

    #[test]
    fn e36_of_two_equal_export_names_the_later_wins_value_and_source() {
        let template = json!({
            "A": {"Value": "{{resolve:secretsmanager:s1}}", "Export": {"Name": "X"}},
            "B": {"Value": "b", "Export": {"Name": "X"}},
        });
        let outputs = outputs(&template);
        let listing = output_entries(&outputs);
        assert_eq!((listing.entries["X"].output.as_str(), listing.warnings.len()), ("B", 0));
        let published = to_published(&outputs).unwrap();
        assert_eq!(
            (&published.outputs["X"], published.export_names.as_slice()),
            (&json!("b"), &["X".into()][..])
        );
    }

    #[test]
    fn what_is_not_known_after_the_deploy_is_a_defect() {
        let error = to_published(&outputs(&json!({"O": {"Value": {"Ref": "Queue"}}}))).unwrap_err();
        assert_eq!(error.code(), Code::InternalError);
    }

    #[test]
    fn t20_a_run_may_forbid_that_the_value_of_an_export_changes() {
        let changed = || Difference { changed: vec!["X".into()], ..Difference::default() };
        assert_eq!(changed().lost(), []);
        let mut forbidden = changed();
        forbidden.refuse_changes();
        assert_eq!(forbidden.lost(), [Withdrawal { name: "X".into(), why: Why::Changes }]);
        // The name stays exported.
        assert_eq!(forbidden.withdrawn_names(), [] as [String; 0]);
    }

    #[test]
    fn what_is_added_changed_and_withdrawn() {
        let now = output_entries(&outputs(&json!({
            "Same": {"Value": "value-of-same", "Export": {"Name": "same"}},
            "Changed": {"Value": "new", "Export": {"Name": "changed"}},
            "Unknown": {"Value": {"Ref": "Queue"}, "Export": {"Name": "unknown"}},
            "Added": {"Value": "a", "Export": {"Name": "added"}},
            "Plain": {"Value": "p"},
            "Taken": {"Value": "t", "Export": {"Name": "Plain"}},
        })));
        let before = producer("P", &["same", "changed", "unknown", "dropped", "Plain"]);
        let found = difference(&before, &now, &References::default(), &DeletedResources::default());
        assert_eq!(found.added, ["added"]);
        assert_eq!(found.changed, ["changed", "unknown"]);
        assert_eq!(found.withdrawn_names(), ["dropped", "Plain"]);
        assert_eq!(found.claims, ["added"]);

        // In a record below version 9, every output can be imported, and no name is owned.
        let old = record_of(8, "P", json!({"outputs": {"same": "value-of-same", "Plain": "p"}}));
        let found = difference(&old, &now, &References::default(), &DeletedResources::default());
        assert_eq!(found.withdrawn_names(), [] as [String; 0]);
        assert_eq!(found.demoted, [Withdrawal { name: "Plain".into(), why: Why::NotExported }]);
        assert_eq!(found.claims, ["same", "changed", "unknown", "added"]);
        // If such an output is removed, it is withdrawn like an export.
        let old = record_of(8, "P", json!({"outputs": {"Gone": "g"}}));
        let found = difference(&old, &now, &References::default(), &DeletedResources::default());
        assert_eq!((found.withdrawn_names(), found.demoted), (vec!["Gone".into()], vec![]));

        // An export that a dead run has withdrawn is claimed and published again.
        let half = record("P", json!({"withdrawing": {"same": "value-of-same"}}));
        let found = difference(&half, &now, &References::default(), &DeletedResources::default());
        assert!(
            found.added.contains(&"same".to_owned().as_str().into())
                && found.claims.contains(&"same".to_owned().as_str().into())
        );
    }

    fn step(operation: Operation, logical_id: &str, entry: &ResourceState) -> Step {
        Step {
            before: Some(entry.clone()),
            ..Step::new(
                "P".into(),
                logical_id.into(),
                entry.resource_type().into(),
                operation,
                ProviderKind::CloudControl,
            )
        }
    }

    #[test]
    fn e24_an_export_whose_value_names_what_is_replaced_or_deleted_is_withdrawn() {
        let mut queue = ResourceState::new("AWS::SQS::Queue", "https://sqs/jobs");
        queue.set_attributes(
            json!({"Arn": "arn:aws:sqs:r:a:jobs", "State": "ACTIVE"}).as_object().cloned().unwrap(),
        );
        let mut retained = queue.clone();
        retained.set_update_replace_policy(Some(DeletionPolicy::Retain));
        let topic = ResourceState::new("AWS::SNS::Topic", "arn:aws:sns:r:a:jobs");
        let exported = |value: &str, entry: &ResourceState| {
            let mut before = record("P", json!({"outputs": {"X": value}, "exportNames": ["X"]}));
            before.put_resource(&"Queue".into(), entry.clone());
            before.put_resource(&"Topic".into(), topic.clone());
            before
        };
        let template = json!({"O": {"Value": {"Fn::Sub": "${Queue}!"}, "Export": {"Name": "X"}}});
        let literal = json!({"O": {"Value": "v", "Export": {"Name": "X"}}});
        let table = [
            // Here the references of the expression decide.
            ("v", &template, step(Operation::Replace, "Queue", &queue), Some("Queue")),
            ("v", &template, step(Operation::Delete, "Queue", &queue), Some("Queue")),
            ("v", &template, step(Operation::Update, "Queue", &queue), None),
            ("v", &template, step(Operation::Retain, "Queue", &queue), None),
            (
                "v",
                &template,
                Step { policy: Some(DeletionPolicy::Retain), ..step(Operation::Replace, "Queue", &queue) },
                None,
            ),
            // The policy of the new template counts, not the one on record.
            ("v", &template, step(Operation::Replace, "Queue", &retained), Some("Queue")),
            ("v", &template, step(Operation::Replace, "Topic", &topic), None),
            // Here the expression has no references, so the ids and attributes on record decide.
            ("https://sqs/jobs", &literal, step(Operation::Delete, "Queue", &queue), Some("Queue")),
            ("<arn:aws:sqs:r:a:jobs/*>", &literal, step(Operation::Delete, "Queue", &queue), Some("Queue")),
            ("https://sqs/jobs-dead", &literal, step(Operation::Delete, "Queue", &queue), None),
            ("ACTIVE", &literal, step(Operation::Delete, "Queue", &queue), None),
        ];
        for (value, template, step, expected) in table {
            let before = exported(value, &queue);
            let (outputs, references) = evaluated(&before, template).unwrap();
            let what = format!("{value} {template} {:?}", step.operation);
            let deleted = DeletedResources::from_certain_deletes([&step], &before);
            let found = difference(&before, &output_entries(&outputs), &references, &deleted);
            let why: Vec<_> = found.withdrawn.iter().map(|withdrawal| withdrawal.why.clone()).collect();
            let expected: Vec<_> = expected.map(|id| Why::RefersTo(id.into())).into_iter().collect();
            assert_eq!(why, expected, "{what}");
        }
    }

    #[test]
    fn e24_a_thing_that_waits_for_its_delete_dooms_its_own_name_alone() {
        let old = ResourceState::new("AWS::SQS::Queue", "https://sqs/old");
        let new = ResourceState::new("AWS::SQS::Queue", "https://sqs/new");
        let mut before = record(
            "P",
            json!({"outputs": {"New": "https://sqs/new", "Old": "https://sqs/old"}, "exportNames": ["New", "Old"]}),
        );
        before.put_resource(&"Queue".into(), new);
        before.add_pending_delete(&PendingDelete { logical_id: "Queue".into(), state: old.clone() });
        let template = json!({
            "A": {"Value": {"Ref": "Queue"}, "Export": {"Name": "New"}},
            "B": {"Value": "https://sqs/old", "Export": {"Name": "Old"}},
        });
        let (outputs, references) = evaluated(&before, &template).unwrap();
        let deleted =
            DeletedResources::from_certain_deletes([&step(Operation::Delete, "Queue", &old)], &before);
        let found = difference(&before, &output_entries(&outputs), &references, &deleted);
        assert_eq!(found.withdrawn_names(), ["Old"]);
        let found =
            difference(&before, &output_entries(&outputs), &references, &DeletedResources::all(&before));
        assert_eq!(found.withdrawn_names(), ["New", "Old"]);
    }

    #[test]
    fn e37_e6_whether_others_could_read_what_is_listed() {
        let template = json!({
            "A": {"Value": "a", "Export": {"Name": "X"}},
            "B": {"Value": "b"},
        });
        let now = output_entries(&outputs(&template));
        let table = [
            (9, json!({"outputs": {"B": "b", "X": "a", "A": "a"}, "exportNames": ["X"]}), false),
            (9, json!({"outputs": {"A": "a", "X": "a", "B": "b"}}), true),
            (9, json!({"outputs": {"A": "a", "X": "a", "B": "old"}, "exportNames": ["X"]}), true),
            (9, json!({"outputs": {"A": "a", "X": "a", "B": "b", "C": "c"}, "exportNames": ["X"]}), true),
            (9, json!({"outputs": {"A": "a", "X": "a"}, "exportNames": ["X"]}), true),
            (9, json!({"outputs": {"A": "a", "B": "b"}, "withdrawing": {"X": "a"}}), true),
            (8, json!({"outputs": {"A": "a", "X": "a", "B": "b"}}), false),
        ];
        for (version, document, expected) in table {
            assert_eq!(now.differs_from(&record_of(version, "P", document.clone())), expected, "{document}");
        }
        let pending = output_entries(&outputs(&json!({"A": {"Value": {"Ref": "Queue"}}})));
        assert!(pending.differs_from(&record("P", json!({"outputs": {"A": "a"}}))));
    }

    #[test]
    fn e24_the_deployed_template_may_refer_to_others_than_the_next() {
        let before = record("P", json!({"outputs": {"X": "v"}, "exportNames": ["X"]}));
        let (_, deployed) =
            evaluated(&before, &json!({"O": {"Value": {"Ref": "Topic"}, "Export": {"Name": "X"}}})).unwrap();
        let (outputs, next) =
            evaluated(&before, &json!({"O": {"Value": "v", "Export": {"Name": "X"}}})).unwrap();
        let mut topic = before.clone();
        topic.put_resource(&"Topic".into(), ResourceState::new("AWS::SNS::Topic", "arn:t"));
        let deleted = DeletedResources::all(&topic);
        let found =
            difference(&before, &output_entries(&outputs), &next.clone().merged_with(deployed), &deleted);
        assert_eq!(found.withdrawn, [Withdrawal { name: "X".into(), why: Why::RefersTo("Topic".into()) }]);
        assert!(difference(&before, &output_entries(&outputs), &next, &deleted).is_empty());
    }

    #[test]
    fn a_name_is_found_whole() {
        let table = [
            ("jobs", "jobs", true),
            ("arn:aws:s3:::jobs/*", "jobs", true),
            ("jobs.s3.amazonaws.com", "jobs", true),
            ("jobs-2", "jobs", false),
            ("myjobs", "jobs", false),
            ("my_jobs jobs", "jobs", true),
            ("jobs", "", false),
            ("jöbs", "j", false),
        ];
        for (text, name, expected) in table {
            assert_eq!(contains_name(text, name), expected, "{text} {name}");
        }
    }
}
