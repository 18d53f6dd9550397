//! Builds the templates of a *temporary stack*, through which CloudFormation makes an update or a delete that Cloud
//! Control cannot make.
//!
//! CloudFormation imports the resource into a new stack. For an update, it changes the resource, and deletes the stack
//! while retaining the resource. For a delete, it deletes both. All of that is one call, so the stack never appears in
//! a state record.
//!
//! Source: AWS CloudFormation User Guide, "Import AWS resources into a CloudFormation stack".

use serde_json::{Value, json};

use super::single_resource_stack::ImportedResource;
use super::{Intent, mark, single_resource_stack};
use crate::direct_calls::Operation;
use crate::error::Result;
use crate::name::StackName;
use crate::schema;
use crate::value::Node;

/// The error code of a call whose import has failed.
pub const CANNOT_IMPORT: &str = "CannotImport";
/// The code of the only failure of an update after which the resource may have changed.
pub(crate) const NOT_ROLLED_BACK: &str = "NotRolledBack";

/// Returns the body of a call, which the journal stores and `TemporaryStack::new` reads. For a delete, `desired` is
/// null.
///
/// `AreExact` says that `before` matches the resource, so CloudFormation may roll back to
/// it. It is always true here, but the journal may have a call of an earlier version of cdkd that does not say so.
pub fn body(before: &Value, desired: &Value) -> Value {
    json!({ "Before": before, "Desired": desired, "AreExact": true })
}

/// The stack of one call. Its templates have references in the place of secrets.
pub struct TemporaryStack {
    pub name: String,
    pub resource: ImportedResource,
    /// The template with the properties before the call.
    pub old_template: Value,
    /// The template with the desired properties.
    pub new_template: Value,
    /// Whether CloudFormation may apply the old template after a failure.
    pub may_roll_back: bool,
}

impl TemporaryStack {
    /// Builds the name and the templates from the intent of a call, whose body is the result of `body`.
    pub fn new(stack: &StackName, intent: &Intent) -> Result<Self> {
        let logical_id = intent.address.logical_id();
        let body = Node::from_document(&intent.body)?.stored().unwrap_or_default();

        let is_delete = intent.operation == Operation::Delete;
        let verb = if is_delete { "deletes" } else { "updates" };
        let policy = if is_delete { "Delete" } else { "Retain" };
        let template = |properties: &Value| {
            json!({
                "Description": format!("cdkd {verb} `{logical_id}` of {stack} through this stack, and then deletes it."),
                "Resources": { logical_id.as_str(): {
                    "Type": intent.type_name, "Properties": properties,
                    "DeletionPolicy": policy, "UpdateReplacePolicy": "Retain",
                } },
            })
        };

        let schema = schema::lookup(&intent.type_name).unwrap_or_default();
        let names = schema.primary_identifier.iter().map(ToString::to_string);
        let identifier = names.zip(schema.split_identifier(intent.target()).map(str::to_owned)).collect();

        Ok(Self {
            name: single_resource_stack::name(stack, &intent.address, mark(&intent.client_token)),
            resource: ImportedResource {
                logical_id: logical_id.to_string(),
                type_name: intent.type_name.to_string(),
                identifier,
            },
            old_template: template(&body["Before"]),
            new_template: template(&body["Desired"]),
            may_roll_back: body["AreExact"] == true,
        })
    }
}
