//! Finds in a plan what AWS would refuse in the middle of the deploy.

use super::validation::place;
use super::{Operation, Plan, Step};
use crate::error::{Code, Error};
use crate::json;
use crate::name::{Account, PhysicalId, RecordKey};
use crate::preview::Preview;
use crate::provider::single_resource_stack::without_attributes;
use crate::resource_types::facts;
use crate::schema::properties::{Mistake, mistakes};
use crate::schema::{self, changed};
use crate::state::Record;

/// What is wrong with the properties of a plan's resources.
#[derive(Debug, Default)]
pub struct PropertyFindings {
    pub errors: Vec<Error>,
    /// The findings that may only mean that AWS knows more than the schema.
    pub warnings: Vec<String>,
}

/// Compares the properties that a deploy would send with the schemas of their types.
pub fn check_properties(plan: &Plan) -> PropertyFindings {
    let mut findings = PropertyFindings::default();
    let sends =
        |step: &&Step| matches!(step.operation, Operation::Create | Operation::Update | Operation::Replace);
    for step in plan.applies.iter().filter(sends) {
        // CloudFormation tolerates more in the types that it has not moved to the registry.
        let is_strict = step.provisioner.validates_strictly();
        if !step.provisioner.has_schema() {
            continue;
        }
        let type_name = &step.type_name;
        let address = &step.address;
        let before = step.before.as_ref().filter(|state| state.type_name() == type_name);
        // AWS has accepted what is on record.
        let accepted = before.map(|state| mistakes(type_name, state.properties())).unwrap_or_default();
        let found = mistakes(type_name, &without_attributes(type_name, step.desired.clone()));
        for mistake in found.into_iter().filter(|mistake| !accepted.contains(mistake)) {
            let (message, hint, is_certain) = match mistake {
                Mistake::Missing { path } => {
                    (format!("{type_name} needs the property `{path}`"), "set it".to_owned(), true)
                }
                Mistake::Unknown { path, meant, is_typo } => {
                    let hint = meant.map_or_else(
                        || "AWS may have added it since".to_owned(),
                        |name| format!("did you mean `{name}`?"),
                    );
                    (format!("the schema of {type_name} has no property `{path}`"), hint, is_typo)
                }
            };
            if is_strict && is_certain {
                let error = Error::new(Code::InvalidTemplate, message).hint(hint);
                findings.errors.push(error.place(&place(&plan.key, address)));
            } else {
                findings.warnings.push(format!("`{address}`: {message}; {hint}"));
            }
        }
    }
    findings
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
    let waiting = record.pending_deletes();
    let of_step = |step: &'p Step| {
        let schema = schema::lookup(&step.type_name)?;
        let facts = facts(&step.type_name);
        let is_new = step.provisioner.refuses_duplicates()
            && matches!(step.operation, Operation::Create | Operation::Replace)
            && step.restores.is_none()
            && !facts.is_attachment
            && waiting.iter().all(|left| left.logical_id != step.address);
        let (property, name) = match &schema.name {
            Some(naming) => (naming.property.as_str(), json::scalar(&step.desired[&naming.property])?),
            None => (schema.primary_identifier.last()?.top(), schema::identifier(&schema, &step.desired)?),
        };
        // A setting of an account or of another resource can always be read, and so is never known to be free.
        let is_name =
            schema.name.is_some() || property.ends_with("Name") && schema.primary_identifier.len() == 1;
        let is_kept = |state: &crate::state::ResourceState| {
            !changed(state.properties(), &step.desired).iter().any(|changed| changed == property)
        };
        let is_unscoped = facts.name_scope.iter().all(|scope| step.desired[scope].is_null());
        let identifier = match facts.identifier_of_name {
            Some(identifier) => is_unscoped.then(|| identifier(account, &plan.key.region, &name))?,
            None => schema::identifier(&schema, &step.desired)?,
        };
        let is_known = Preview::parse(&identifier).is_known();
        let is_freed = plan.applies.iter().any(|other| {
            other.type_name == step.type_name
                && other.identifier.as_deref() == Some(&identifier)
                && other.deletes_early()
        });
        let is_needed =
            is_new && is_name && is_known && !is_freed && !step.before.as_ref().is_some_and(is_kept);
        is_needed.then_some(FixedName { step, name, identifier: identifier.into() })
    };
    plan.applies.iter().filter_map(of_step).collect()
}

impl FixedName<'_> {
    /// Creates the error for a name that is not free.
    pub fn taken(&self, key: &RecordKey) -> Error {
        let Step { type_name, address: logical_id, .. } = self.step;
        let hint = format!(
            "choose another name; keep a resource that was only renamed in the app with `--moves auto`; or take over one that \
             belongs to nobody with `--adopt {}:{logical_id}=ID`",
            key.stack
        );
        let message = format!("the name `{}` is taken by an existing {type_name}", self.name);
        Error::new(Code::ProvisioningFailed, message)
            .hint(hint)
            .detail("awsCode", "AlreadyExists")
            .place(&place(key, logical_id))
    }
}
