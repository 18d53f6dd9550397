//! The one place where the provider of a call is chosen.

use serde_json::{Value, json};

use super::journal::{Change, Open};
use crate::name::{Account, Region};
use crate::plan::provider::ProviderKind;
use crate::plan::single_resource_stack::{self, is_made_by_cloudformation, is_needed};
use crate::plan::{self, Plan, Step};
use crate::resource_types::facts;
use crate::schema;
use crate::secrets::placeholders;
use crate::services::{self, Next, Operation, Task, deletes};
use crate::state::Row;
use crate::state::tree::NESTED;
use crate::template::DeletionPolicy;
use crate::value::Node;

/// What decides about providers beside the resource itself.
#[derive(Clone, Debug)]
pub struct Routing {
    pub account: Account,
    pub region: Region,
    /// Whether services are called also for types that Cloud Control supports.
    pub service_calls: bool,
}

/// A call for which a provider is needed.
#[derive(Clone, Copy)]
pub(crate) struct Question<'a> {
    pub operation: Operation,
    pub type_name: &'a str,
    pub identifier: &'a str,
    /// The desired state, the patch, or the options of a delete.
    pub body: &'a Node,
    /// The row of what is updated or deleted. A part has none.
    pub row: Option<&'a Row>,
}

impl Routing {
    pub(crate) fn choose(&self, question: Question<'_>) -> ProviderKind {
        let Question { operation, type_name, identifier, body, row } = question;
        if schema::is_custom(type_name) {
            return ProviderKind::Custom;
        }
        let (row, stored) =
            (row.filter(|_| operation != Operation::Create), body.stored().unwrap_or_default());
        let is_hidden = || row.is_some_and(|row| facts(type_name).hidden_scope(row.properties()).is_some());
        if operation == Operation::Delete && (stored[WITH_OPTIONS].is_object() || is_hidden()) {
            return ProviderKind::Service;
        }
        // Only Cloud Control has the live model, so only it can remove what is not on record.
        let removes_unknown = row.is_none()
            && stored.as_array().is_some_and(|patch| patch.iter().any(|it| it["op"] == "remove"));
        let States { before, desired } = States::new(operation, stored, row);
        if row.is_some_and(|row| row.stack().is_some())
            || single_resource_stack::is_needed(type_name, &desired)
        {
            return ProviderKind::SingleResourceStack;
        }
        if services::is_only_way(type_name) {
            return ProviderKind::Service;
        }
        // The code of the services gets no secrets.
        let needs_model = |row: &Row| !row.lifted().secrets().is_empty() || row.may_deviate();
        let task =
            Task { operation, before: &before, ..reading(self.place(), (type_name, identifier), &desired) };
        let is_direct = self.service_calls
            && body.secrets().is_empty()
            && !(operation == Operation::Update && (removes_unknown || row.is_some_and(needs_model)))
            && services::next(&task, &[]) != Next::ByCloudControl;
        if is_direct { ProviderKind::Service } else { ProviderKind::CloudControl }
    }

    pub(crate) fn place(&self) -> (&Account, &Region) {
        (&self.account, &self.region)
    }

    /// Names the provider in each step that makes calls, by the values that are known when the plan is made.
    pub fn name_providers(&self, plan: &mut Plan) {
        for step in plan.applies.iter_mut().chain(&mut plan.deletes) {
            step.provider = self.of_step(step);
        }
    }

    fn of_step(&self, step: &Step) -> Option<ProviderKind> {
        let row = step.before.as_ref();
        let (operation, body) = match step.operation {
            _ if step.type_name == NESTED => return None,
            plan::Operation::Create | plan::Operation::Replace => (Operation::Create, step.desired.clone()),
            plan::Operation::Update | plan::Operation::Check => {
                let schema = schema::lookup(&step.type_name).unwrap_or_default();
                (Operation::Update, plan::patch(&schema, row?.properties(), &step.desired).into())
            }
            plan::Operation::Delete => {
                (Operation::Delete, delete_options(row?, step.policy == Some(DeletionPolicy::Snapshot)))
            }
            plan::Operation::Adopt | plan::Operation::Note | plan::Operation::Retain => return None,
        };
        let properties =
            if operation == Operation::Delete { row?.properties().clone() } else { step.desired.clone() };
        if let Some(parts) = schema::expand(&step.type_name, &properties) {
            let (type_name, body) =
                parts.first().map(|part| (part.type_name, placeholders::lift(&part.desired, None)))?;
            return Some(self.choose(Question {
                operation: Operation::Create,
                type_name,
                identifier: "",
                body: &body,
                row: None,
            }));
        }
        let (_, identifier) = row.and_then(|row| plan::identifiers(row).pop()).unwrap_or_default();
        let body = &placeholders::lift(&body, None);
        Some(self.choose(Question {
            operation,
            type_name: &step.type_name,
            identifier: &identifier,
            body,
            row,
        }))
    }

    /// Returns the provider of an open call. A journal of a release that names none gets the one that this release has used.
    pub(crate) fn migrate(&self, open: &mut Open, row: Option<&Row>) -> ProviderKind {
        let intent = &mut open.intent;
        if let Some(provider) = intent.provider {
            return provider;
        }
        let (type_name, identifier) =
            (intent.type_name.as_str(), intent.identifier.as_deref().unwrap_or_default());
        let is_stack = single_resource_stack::is_name(identifier);
        let has_options = intent.body[WITH_OPTIONS].is_object();
        let is_by_service = intent.body[WITH_SNAPSHOT] == true
            || !is_stack && (has_options || is_made_by_cloudformation(type_name))
            || deletes::is_rule(type_name, identifier);
        let provider = if schema::is_custom(type_name) {
            ProviderKind::Custom
        } else if intent.operation == Operation::Delete && is_by_service {
            if !has_options {
                intent.body[WITH_OPTIONS] = json!({});
            }
            ProviderKind::Service
        } else if is_stack || is_in_single_resource_stack(type_name, &intent.then) {
            ProviderKind::SingleResourceStack
        } else if let (None, Ok(body)) = (&open.request_token, &Node::from_document(&intent.body))
            && !services::has_everyday_updates(type_name)
        {
            self.choose(Question { operation: intent.operation, type_name, identifier, body, row })
        } else {
            ProviderKind::CloudControl
        };
        *intent.provider.insert(provider)
    }
}

/// Returns the body of a delete. It is null unless only the service can delete the resource as it has to be.
pub(crate) fn delete_options(row: &Row, takes_snapshot: bool) -> Value {
    let (type_name, properties) = (row.resource_type(), row.properties());
    let options = deletes::options(type_name, properties, takes_snapshot);
    let lacks_id =
        row.model().get("Id").is_none() && deletes::rule(type_name, row.physical_id(), properties).is_some();
    let is_special = options.is_object() || lacks_id || is_made_by_cloudformation(type_name);
    if takes_snapshot || is_special && row.stack().is_none() {
        json!({ WITH_SNAPSHOT: takes_snapshot, WITH_OPTIONS: options.as_object().cloned().unwrap_or_default() })
    } else {
        Value::Null
    }
}

/// The field in the body of a delete that asks for a final snapshot.
pub const WITH_SNAPSHOT: &str = "Snapshot";

/// The field in the body of a delete that [`services::deletes`] carries out. It has further parameters.
pub const WITH_OPTIONS: &str = "Options";

/// The properties of a resource before and after a call.
pub struct States {
    /// The properties and attributes on record.
    pub before: Value,
    pub desired: Value,
}

impl States {
    pub(crate) fn new(operation: Operation, body: Value, row: Option<&Row>) -> Self {
        let before = row.filter(|_| operation != Operation::Create).map(Row::model).unwrap_or_default();
        let desired = match operation {
            Operation::Create => body,
            Operation::Update => services::patched(row.map_or(&Value::Null, Row::properties), &body),
            Operation::Delete => Value::Null,
        };
        Self { before, desired }
    }
}

/// Returns a task that only reads.
pub fn reading<'a>(
    (account, region): (&'a Account, &'a Region),
    (type_name, identifier): (&'a str, &'a str),
    desired: &'a Value,
) -> Task<'a> {
    let operation = Operation::Create;
    Task {
        type_name,
        operation,
        account,
        region,
        identifier,
        before: &Value::Null,
        desired,
        again: false,
        mark: "",
    }
}

/// Whether the resource that a call creates or changes is in a single-resource stack.
fn is_in_single_resource_stack(type_name: &str, then: &[Change]) -> bool {
    then.iter().any(|change| match change {
        Change::Put { row, .. } => row.stack().is_some() || is_needed(type_name, row.properties()),
        _ => false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::journal;

    #[test]
    fn an_open_call_of_a_journal_without_providers_goes_where_it_was_sent() {
        use ProviderKind::{CloudControl, Custom, Service, SingleResourceStack};
        let routing = Routing {
            account: "123456789012".parse().unwrap(),
            region: "us-east-1".parse().unwrap(),
            service_calls: true,
        };
        let (queue, stack) = (json!({"QueueName": "q"}), Some("cdkd-resource-Web-A-1"));
        for (operation, type_name, identifier, body, accepted, expected) in [
            ("create", "AWS::SQS::Queue", None, queue.clone(), None, Service),
            ("create", "AWS::SQS::Queue", None, queue, Some("4f2c"), CloudControl),
            ("create", "AWS::SSM::Parameter", None, json!({}), None, CloudControl),
            ("create", "AWS::WAF::IPSet", None, json!({}), None, SingleResourceStack),
            ("update", "Custom::Thing", Some("a"), json!({}), Some("answer"), Custom),
            ("delete", "AWS::EC2::Instance", stack, Value::Null, Some("stack"), SingleResourceStack),
            (
                "delete",
                "AWS::RDS::DBCluster",
                Some("db"),
                json!({"Snapshot": true, "Options": null}),
                Some("delete"),
                Service,
            ),
            ("delete", "AWS::EMR::Cluster", Some("j-1"), Value::Null, None, Service),
        ] {
            let mut entries = vec![
                json!({"fence": "i", "execution": "e", "deadline": 1, "stackId": "s"}),
                json!({
                    "intent": "1", "logicalId": "A", "operation": operation, "type": type_name, "part": "",
                    "identifier": identifier, "body": body, "versions": {}, "then": [], "clientToken": "t", "at": 1,
                }),
            ];
            entries.extend(
                accepted.map(|token| json!({"accepted": "1", "requestToken": token, "identifier": null})),
            );
            let mut found =
                journal::read(&[(0, json!({ "entries": entries }).to_string().into_bytes())]).unwrap();
            assert_eq!(routing.migrate(&mut found.open[0], None), expected, "{operation} {type_name}");
        }
    }
}
