//! The parameters of the requests that create or update a CloudFormation stack, and their encoding for `StackDriver`.
//!
//! CloudFormation uses the AWS Query protocol: a flat form in which lists are numbered, as in `Tags.member.1.Key=team`.

use std::collections::BTreeMap;

use cdkd_core::release::ImportedResource;

/// The names and values of the fields of a request.
pub(super) type Form = Vec<(String, String)>;

/// CloudFormation refuses templates with named roles or with macros unless the request acknowledges them.
const CAPABILITIES: [&str; 2] = ["CAPABILITY_AUTO_EXPAND", "CAPABILITY_NAMED_IAM"];

/// A template in a request: inline, or as the URL of an object in S3.
#[derive(Clone, Debug)]
pub enum TemplateSource {
    Body(String),
    Url(String),
}

/// What a stack has besides its template.
#[derive(Clone, Debug, Default)]
pub struct StackSettings {
    /// A parameter without a value keeps its previous value.
    pub parameters: BTreeMap<String, Option<String>>,
    /// With `None`, the stack keeps its tags. An empty map removes them.
    pub tags: Option<BTreeMap<String, String>>,
    /// The SNS topics to notify. If the list is empty, the stack keeps its topics.
    pub topics: Vec<String>,
}

/// How an update is carried out.
#[derive(Clone, Copy, Debug, Default)]
pub struct UpdateOptions<'o> {
    /// A stack policy that overrides the stack's own for this update.
    pub policy_during_update: Option<&'o str>,
    /// The policy that the stack has afterwards.
    pub policy: Option<&'o str>,
    /// Whether a failed update keeps what it has done, and leaves the stack in `UPDATE_FAILED`.
    pub disables_rollback: bool,
    /// Whether the update removes the stack's rollback triggers: the CloudWatch alarms that can roll an update back.
    pub removes_rollback_triggers: bool,
}

/// What becomes of a stack that cannot be created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnFailure {
    RollBack,
    Delete,
}

#[derive(Clone, Copy, Debug)]
pub enum ChangeSetKind<'k> {
    Create,
    Update,
    Import(&'k [ImportedResource]),
    /// A change set that only runs the macros, and is never executed. Validation is disabled, because it would object to resources
    /// that the real stack has already created.
    Expansion,
}

pub(super) fn field(name: impl Into<String>, value: impl Into<String>) -> (String, String) {
    (name.into(), value.into())
}

/// Returns the fields of a list, which are numbered from one: `NAME.member.1`, `NAME.member.2` and so on.
pub(super) fn list<S: Into<String>>(name: &str, items: impl IntoIterator<Item = S>) -> Form {
    items.into_iter().zip(1..).map(|(item, number)| field(format!("{name}.member.{number}"), item)).collect()
}

impl StackSettings {
    /// Returns the fields for these settings, together with the template and the capabilities.
    pub(super) fn form_with(&self, template: TemplateSource) -> Form {
        let mut form = list("Capabilities", CAPABILITIES);
        form.push(match template {
            TemplateSource::Body(body) => field("TemplateBody", body),
            TemplateSource::Url(url) => field("TemplateURL", url),
        });

        for ((name, value), number) in self.parameters.iter().zip(1..) {
            let member = format!("Parameters.member.{number}");
            form.push(field(format!("{member}.ParameterKey"), name));
            form.push(match value {
                Some(value) => field(format!("{member}.ParameterValue"), value),
                None => field(format!("{member}.UsePreviousValue"), "true"),
            });
        }

        // A list or map without items would leave no trace in the form. So the empty field says that all tags are removed.
        if self.tags.as_ref().is_some_and(BTreeMap::is_empty) {
            form.push(field("Tags", ""));
        }
        for ((key, value), number) in self.tags.iter().flatten().zip(1..) {
            form.push(field(format!("Tags.member.{number}.Key"), key));
            form.push(field(format!("Tags.member.{number}.Value"), value));
        }

        form.extend(list("NotificationARNs", &self.topics));
        form
    }
}

impl UpdateOptions<'_> {
    pub(super) fn form(self) -> Form {
        let mut form = Form::new();
        if let Some(policy) = self.policy_during_update {
            form.push(field("StackPolicyDuringUpdateBody", policy));
        }
        if let Some(policy) = self.policy {
            form.push(field("StackPolicyBody", policy));
        }
        if self.disables_rollback {
            form.push(field("DisableRollback", "true"));
        }
        if self.removes_rollback_triggers {
            // An empty field stands for an empty list.
            form.push(field("RollbackConfiguration.RollbackTriggers", ""));
        }
        form
    }
}

impl ChangeSetKind<'_> {
    pub(super) fn form(self) -> Form {
        let type_field = |name: &str| field("ChangeSetType", name);
        let resources = match self {
            Self::Create => return vec![type_field("CREATE")],
            Self::Update => return vec![type_field("UPDATE")],
            Self::Expansion => return vec![type_field("CREATE"), field("DisableValidation", "true")],
            Self::Import(resources) => resources,
        };

        let mut form = vec![type_field("IMPORT")];
        for (resource, number) in resources.iter().zip(1..) {
            let member = format!("ResourcesToImport.member.{number}");
            form.push(field(format!("{member}.ResourceType"), &resource.type_name));
            form.push(field(format!("{member}.LogicalResourceId"), &resource.logical_id));

            // An unused optional part of an identifier is empty, and CloudFormation refuses empty values.
            let identifier_parts = resource.identifier.iter().filter(|(_, value)| !value.is_empty());
            for ((key, value), number) in identifier_parts.zip(1..) {
                form.push(field(format!("{member}.ResourceIdentifier.entry.{number}.key"), key));
                form.push(field(format!("{member}.ResourceIdentifier.entry.{number}.value"), value));
            }
        }
        form
    }
}
