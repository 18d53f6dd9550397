//! Takes a snapshot of the simulated account between runs. The checks compare the [`View`] before a run with the one
//! after it.
//!
//! State records are read as plain JSON, without cdkd's code. They only say which version a stack has published, and
//! which resource stands for a logical id. The checks then ask the simulated AWS whether that is true. Which resources
//! of other stacks a stack uses is never taken from the records.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::things::is_thing;
use crate::app::{INNER, Kind, STACKS, StackName};
use crate::aws::cloud::{Resource, named_by, text};
use crate::aws::cloudformation::{NESTED, Stacks, name_of};
use crate::aws::{Account, REGION, STATE_BUCKET, region_of};
use crate::synthesis::{DEFAULT_WORD, VERSION, output_name};

pub fn record_key(stack: &str) -> String {
    let region = stack.chars().next().map_or(REGION, region_of);
    format!("cdkd/{stack}/{region}/state.json")
}

/// A stack with its nested stack, as cdkd or else CloudFormation shows it.
#[derive(Clone, Debug, Default, PartialEq)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct Seen {
    pub has_record: bool,
    pub has_journal: bool,
    /// Whether a deploy of it has ever succeeded.
    pub was_deployed: bool,
    pub expires: bool,
    /// The name of the app that owns it.
    pub app: Option<String>,
    pub is_of_newer_tool: bool,
    /// Whether CloudFormation has a stack of this name that is no proxy stack.
    pub is_in_cloudformation: bool,
    pub has_proxy: bool,
    /// Whether a resource is on its way into the stack or out of it.
    pub is_moving: bool,
    /// The resources that are moving to other stacks, and that this stack's record still lists.
    pub departures: Vec<Departure>,
    /// The other stacks in its moves that are not finished.
    partners: BTreeSet<StackName>,
    pub is_protected: bool,
    /// Whether `cdkdctl status` says that its destroy is incomplete.
    pub is_being_destroyed: bool,
    pub version: Option<usize>,
    pub parameter: String,
    /// The physical ids by the paths of the resources.
    pub ids: BTreeMap<String, String>,
    /// The paths of the resources that wait for their deletes, by their physical ids.
    pub pending: BTreeMap<String, String>,
    /// The values of its exports, also of those that are being withdrawn.
    pub exports: BTreeMap<String, String>,
    withdrawing: BTreeSet<String>,
    /// The values of its outputs, by their names.
    pub outputs: BTreeMap<String, String>,
    pub withdrawn: BTreeSet<String>,
    pub retired: BTreeSet<String>,
    /// Its records as JSON text.
    rows: String,
}

/// A resource that is moving out of a stack: its physical id, its old path, and its new stack and path.
#[derive(Clone, Debug, PartialEq)]
pub struct Departure {
    pub id: String,
    pub from: String,
    pub to: (StackName, String),
}

impl Seen {
    pub const fn exists(&self) -> bool {
        self.has_record || self.has_journal || self.is_in_cloudformation
    }

    /// Whether a logical id of the stack has this physical id now.
    pub fn has_resource(&self, id: &str) -> bool {
        self.ids.values().any(|own| own == id)
    }

    /// Whether a record mentions this physical id, if only as a resource to delete.
    pub fn lists(&self, id: &str) -> bool {
        self.rows.contains(&format!("\"physicalId\":\"{id}\""))
    }

    pub fn has_output_naming(&self, id: &str) -> bool {
        self.outputs.values().any(|value| named_by(value).is_some_and(|named| named == id))
    }

    /// Reads the output in which each simulated stack publishes `{version}/{parameter}`.
    fn set_version(&mut self, output: &str) {
        let (version, parameter) = output.split_once('/').unwrap_or(("", DEFAULT_WORD));
        self.version = version.parse().ok();
        parameter.clone_into(&mut self.parameter);
    }

    fn add_record(&mut self, path: &str, record: &Value) {
        let fields = |name: &str| record[name].as_object().into_iter().flatten();
        let rows = fields("resources").filter(|(_, row)| row["resourceType"] != NESTED);
        self.ids.extend(rows.map(|(id, row)| (format!("{path}{id}"), text(row, "physicalId").to_owned())));

        let names = record["exportNames"].as_array().into_iter().flatten().filter_map(Value::as_str);
        let exports = names.filter_map(|name| Some((name, record["outputs"].get(name)?)));
        let exports = exports.chain(fields("withdrawing").map(|(name, value)| (name.as_str(), value)));
        self.withdrawing.extend(fields("withdrawing").map(|(name, _)| name.clone()));
        self.exports.extend(
            exports.map(|(name, value)| (name.to_owned(), value.as_str().unwrap_or_default().to_owned())),
        );
        self.withdrawn.extend(fields("withdrawing").map(|(name, _)| name.clone()));
        self.retired.extend(fields("retired").map(|(name, _)| name.clone()));

        self.add_pending_deletes(path, record);
        let sources =
            fields("resources").filter_map(|(_, row)| stack_of(&row["metadata"]["cdkd"]["arrival"]["from"]));
        self.partners.extend(sources);

        let text = record.to_string();
        self.is_moving |= text.contains("\"departure\":") || text.contains("\"arrival\":");
        self.is_protected |= record["deploy"]["terminationProtection"] == true;
        self.is_being_destroyed |= record["destroying"] == true;
        self.rows.push_str(&text);
    }

    /// Reads the resources that wait for their deletes. A record also lists those there that are moving to another stack.
    fn add_pending_deletes(&mut self, path: &str, record: &Value) {
        for row in record["pendingDeletes"].as_array().into_iter().flatten() {
            let id = text(row, "physicalId").to_owned();
            let from = format!("{path}{}", text(row, "logicalId"));
            let to = &row["metadata"]["cdkd"]["departure"]["to"];

            if let Some(stack) = stack_of(to) {
                self.partners.insert(stack);
                self.departures.push(Departure { id, from, to: (stack, text(to, "logicalId").to_owned()) });
            } else {
                self.pending.insert(id, from);
            }
        }
    }
}

pub struct View {
    stacks: BTreeMap<StackName, Seen>,
    /// The resources by physical id, except the *things*, which the [ledger](super::things::Ledger) tracks.
    pub resources: BTreeMap<String, Resource>,
    /// The functions that are pending, or whose updates Lambda is still applying.
    pub updating: BTreeSet<String>,
    pub cloudformation: Stacks,
}

/// The view of an account without stacks.
impl Default for View {
    fn default() -> Self {
        Self::from_account(&Account::default())
    }
}

impl View {
    pub fn from_account(account: &Account) -> Self {
        let stacks = STACKS.map(|name| (name, read_stack(account, &name.to_string()))).into();
        let cloud = account.cloud.borrow();
        let mut resources = cloud.resources.clone();
        resources.retain(|_, resource| !is_thing(resource));
        let updating =
            resources.keys().filter(|id| cloud.is_updating(id) || cloud.is_pending(id)).cloned().collect();
        let cloudformation = account.cloudformation.borrow().clone();
        Self { stacks, resources, updating, cloudformation }
    }

    pub fn stack(&self, name: StackName) -> &Seen {
        &self.stacks[&name]
    }

    /// Whether a logical id of any stack has this physical id now.
    pub fn has_resource(&self, id: &str) -> bool {
        self.stacks.values().any(|seen| seen.has_resource(id))
    }

    /// Whether a move between two stacks is not finished.
    pub fn are_partners(&self, one: StackName, other: StackName) -> bool {
        one != other
            && (self.stack(one).partners.contains(&other) || self.stack(other).partners.contains(&one))
    }

    /// Returns the values of an export. After a rollback of the stack that it was to leave, two stacks have it.
    pub fn values_of(&self, name: &str) -> impl Iterator<Item = &String> {
        self.stacks.values().filter_map(move |seen| seen.exports.get(name))
    }

    /// Whether a new consumer would find an export.
    pub fn can_import(&self, name: &str, asks_cloudformation: bool) -> bool {
        let mut asked = self.stacks.values().filter(|seen| seen.has_record || asks_cloudformation);
        asked.any(|seen| seen.exports.contains_key(name) && !seen.withdrawing.contains(name))
    }

    /// Returns the stack that has an export, with its value. A record comes before CloudFormation.
    pub fn export(&self, name: &str) -> Option<(StackName, &str)> {
        let exporters = self
            .stacks
            .iter()
            .filter_map(|(stack, seen)| Some((*stack, seen, seen.exports.get(name)?.as_str())));
        exporters
            .min_by_key(|(_, seen, _)| (seen.withdrawn.contains(name), !seen.has_record))
            .map(|(stack, _, value)| (stack, value))
    }

    pub fn output(&self, stack: StackName, number: u8) -> Option<&str> {
        self.stack(stack).outputs.get(&output_name(number)).map(String::as_str)
    }

    /// Returns the value of the switch with this mark.
    pub fn switch(&self, mark: u8) -> Option<&str> {
        self.resources.get(&Kind::Switch.fixed_name(mark)).map(Resource::value)
    }

    /// Returns the exports that CloudFormation has in the stack of this name.
    pub fn proxied(&self, stack: StackName) -> BTreeMap<&str, &str> {
        let own = self.cloudformation.exports().filter(|(_, exporter, _)| exporter.parse() == Ok(stack));
        own.map(|(name, _, value)| (name, value)).collect()
    }
}

/// Returns the root stack at one end of a move.
fn stack_of(location: &Value) -> Option<StackName> {
    text(location, "stack").chars().next()
}

fn read_stack(account: &Account, name: &str) -> Seen {
    let s3 = account.s3.borrow();
    let stacks = account.cloudformation.borrow();
    let read = |stack: &str| {
        serde_json::from_slice::<Value>(&s3.current(STATE_BUCKET, &record_key(stack))?.body).ok()
    };

    let found = stacks.by_name.get(name);
    let has_proxy = found.is_some_and(|stack| cdkd_core::references::proxy::is_proxy(&stack.template));
    let mut seen = Seen {
        has_journal: s3.list(STATE_BUCKET, &format!("cdkd-journal/cdkd/{name}/")).next().is_some(),
        is_in_cloudformation: found.is_some() && !has_proxy,
        has_proxy,
        parameter: DEFAULT_WORD.to_owned(),
        ..Seen::default()
    };

    if let Some(record) = read(name) {
        seen.has_record = true;
        seen.expires = record["deploy"]["expiresAt"].is_number();
        seen.app = record["deploy"]["app"]["name"].as_str().map(str::to_owned);
        seen.was_deployed = record["deploy"]["deployed"] != false;
        seen.is_of_newer_tool = record["version"].as_u64() > Some(9);
        seen.set_version(text(&record["outputs"], VERSION));
        let outputs = record["outputs"].as_object().into_iter().flatten();
        seen.outputs =
            outputs.filter_map(|(name, value)| Some((name.clone(), value.as_str()?.to_owned()))).collect();
        seen.add_record("", &record);
        seen.add_record(&format!("{INNER}~"), &read(&format!("{name}~{INNER}")).unwrap_or_default());
    }

    if let Some(stack) = found
        && !has_proxy
        && seen.version.is_none()
    {
        seen.set_version(stack.outputs.get(VERSION).map_or("", |output| &output.value));
        seen.ids = stacks.resources(name);
        seen.outputs =
            stack.outputs.iter().map(|(name, output)| (name.clone(), output.value.clone())).collect();
        let nested = stack.members.get(INNER).map(|member| name_of(&member.id));
        let own = stacks.exports().filter(|(_, exporter, _)| *exporter == name || Some(*exporter) == nested);
        seen.exports = own.map(|(export, _, value)| (export.to_owned(), value.to_owned())).collect();
    }
    seen
}
