//! Finds mistakes in a plan that AWS would otherwise report in the middle of the deploy:
//!
//! - [`check_properties`] finds missing and misspelt properties, by the schema of each type.
//! - [`fixed_names`] lists the names that new resources need, so that the caller can ask AWS whether they are free.

use serde_json::Value;

use super::validation::location;
use crate::error::{Code, Error};
use crate::json;
use crate::name::{Account, PhysicalId, RecordKey, Region, ResourceType};
use crate::preview::Preview;
use crate::provider::single_resource_stack::without_resource_attributes;
use crate::resource_types::facts;
use crate::schema::properties::{Mistake, mistakes};
use crate::schema::{self, changed};
use crate::stack_plan::{Operation, Plan, Step};
use crate::state::Record;
use crate::text::quoted;

/// What is wrong with the properties of a plan's resources.
#[derive(Debug, Default)]
pub struct PropertyFindings {
    pub errors: Vec<Error>,
    /// The findings that may be wrong, because AWS can be newer than cdkd's copy of the schema.
    pub warnings: Vec<String>,
}

/// Compares the properties that a deploy would send with the schemas of their types.
pub fn check_properties(plan: &Plan) -> PropertyFindings {
    let mut findings = PropertyFindings::default();

    for step in &plan.applies {
        let sends_properties =
            matches!(step.operation, Operation::Create | Operation::Update | Operation::Replace);
        if !sends_properties || !step.provisioner.has_schema() {
            continue;
        }

        for mistake in new_mistakes(step) {
            let Finding { message, hint, is_certain } = Finding::new(&step.type_name, mistake);

            // Only Cloud Control always refuses a property that is not in the schema. CloudFormation tolerates more in
            // the types that it has not moved to the registry. So with another provider, a mistake is only a warning.
            if is_certain && step.provisioner.validates_strictly() {
                let error = Error::new(Code::InvalidTemplate, message).hint(hint);
                findings.errors.push(error.location(&location(&plan.key, &step.address)));
            } else {
                findings.warnings.push(format!("`{}`: {message}; {hint}", step.address));
            }
        }
    }
    findings
}

/// Returns the mistakes in the desired properties, without those that AWS has accepted in an earlier deploy.
fn new_mistakes(step: &Step) -> Vec<Mistake> {
    let type_name = &step.type_name;
    let mut desired_mistakes =
        mistakes(type_name, &without_resource_attributes(type_name, step.desired.clone()));

    if let Some(state) = &step.before
        && state.type_name() == type_name
    {
        let deployed_mistakes = mistakes(type_name, state.properties());
        desired_mistakes.retain(|mistake| !deployed_mistakes.contains(mistake));
    }
    desired_mistakes
}

/// A mistake in the words that the user reads.
struct Finding {
    message: String,
    hint: String,
    /// Whether a newer schema could not explain the mistake.
    is_certain: bool,
}

impl Finding {
    fn new(type_name: &ResourceType, mistake: Mistake) -> Self {
        match mistake {
            Mistake::Missing { path } => Self {
                message: format!("{type_name} needs the property `{path}`"),
                hint: "set it in the app".to_owned(),
                is_certain: true,
            },
            Mistake::Unknown { path, meant, is_typo } => Self {
                message: format!("the schema of {type_name} has no property `{path}`"),
                hint: match meant {
                    Some(name) => format!("did you mean `{name}`?"),
                    None => "check the spelling; if the name is right and AWS has added the property only \
                         recently, no action is needed"
                        .to_owned(),
                },
                is_certain: is_typo,
            },
        }
    }
}

/// A name from a template that has to be free, because a step creates a resource under it.
#[derive(Clone, Debug)]
pub struct FixedName<'p> {
    pub step: &'p Step,
    pub name: String,
    /// The identifier under which Cloud Control would find a resource of this name.
    pub identifier: PhysicalId,
}

/// Returns the names that the creates of a plan need. `record` is the one from which the plan was made.
pub fn fixed_names<'p>(plan: &'p Plan, record: &Record, account: &Account) -> Vec<FixedName<'p>> {
    let pending_deletes = record.pending_deletes();

    let mut names = Vec::new();
    for step in plan.applies.iter().filter(|step| needs_free_name(step)) {
        // The name may belong to an earlier resource of the same logical id.
        if pending_deletes.iter().any(|pending| pending.logical_id == step.address) {
            continue;
        }

        let Some(fixed_name) = new_name(step, account, &plan.key.region) else { continue };
        if !fixed_name.is_freed_by(plan) {
            names.push(fixed_name);
        }
    }
    names
}

/// Whether a step creates a resource, and fails if one of the same name exists. A step that `restores` an earlier
/// resource in a rollback creates none.
fn needs_free_name(step: &Step) -> bool {
    let creates = matches!(step.operation, Operation::Create | Operation::Replace) && step.restores.is_none();

    // An attachment is only a setting of another resource, such as an inline policy.
    creates && step.provisioner.refuses_duplicates() && !facts(&step.type_name).identity.is_attachment
}

/// Returns the name that the template gives a resource, if that is new and can be looked up before the deploy.
fn new_name<'p>(step: &'p Step, account: &Account, region: &Region) -> Option<FixedName<'p>> {
    let schema = schema::lookup(&step.type_name)?;

    // The schema says which property is the name. Otherwise a sole identifier that ends with `Name` is taken for it.
    let (property, name) = match (&schema.name, &schema.primary_identifier[..]) {
        (Some(naming), _) => (naming.property.as_str(), json::scalar(&step.desired[&naming.property])?),
        (None, [only]) if only.top().ends_with("Name") => {
            (only.top(), schema::identifier(&schema, &step.desired)?)
        }
        // Any other type has no name to look up. It may be a setting of an account or of another resource, whose read
        // always succeeds, and so proves no conflict.
        (None, _) => return None,
    };

    // A replacement that keeps its name would only find its own old resource under that name.
    if let Some(old) = &step.before {
        let is_renamed = changed(&step.type_name, old.properties(), &step.desired)
            .iter()
            .any(|changed_property| changed_property == property);
        if !is_renamed {
            return None;
        }
    }

    // Some types are not identified by their name, but by a value such as an ARN that is built from it. That works only if the
    // name does not lie within a parent resource.
    let facts = facts(&step.type_name);
    let has_parent = facts.identity.name_scope.iter().any(|scope| !step.desired[scope].is_null());
    let identifier = match facts.identifier.identifier_of_name {
        Some(_) if has_parent => return None,
        Some(identifier_of_name) => identifier_of_name(account, region, &name),
        None => schema::identifier(&schema, &step.desired)?,
    };

    // A name with a part that is known only during the deploy cannot be looked up now.
    if !Preview::parse(&identifier).is_known() {
        return None;
    }

    Some(FixedName { step, name, identifier: identifier.into() })
}

impl FixedName<'_> {
    /// Whether a step of the plan replaces the resource that has the name now, and may delete it before the clean-up.
    fn is_freed_by(&self, plan: &Plan) -> bool {
        let mut of_same_type = plan.applies.iter().filter(|step| step.type_name == self.step.type_name);
        of_same_type.any(|step| step.identifier.as_ref() == Some(&self.identifier) && step.deletes_early())
    }

    /// Creates the error for a name that is not free. `model` is what Cloud Control has read under that name.
    pub fn name_taken_error(&self, key: &RecordKey, model: &Value) -> Error {
        let Step { type_name, address: logical_id, .. } = self.step;
        let physical_id = schema::reference(type_name, &self.identifier, model);
        let import_flag_hint = if self.is_importable() { "`--import-existing-resources` or " } else { "" };
        let hint = format!(
            "choose another name. If you only renamed the construct, deploy with `--moves auto`; to \
             import the existing resource, deploy with {import_flag_hint}`--adopt {}`",
            quoted(&format!("{}:{logical_id}={physical_id}", key.stack))
        );
        let message = format!("the name `{}` is taken by an existing {type_name}", self.name);
        Error::new(Code::ProvisioningFailed, message)
            .hint(hint)
            .detail("awsCode", "AlreadyExists")
            .location(&location(key, logical_id))
    }
}
