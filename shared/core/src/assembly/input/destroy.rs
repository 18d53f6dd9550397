//! Checks the input of `cdkd-destroy`. Start at [`DestroyInput::parse`].

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{Claims, check_lock_wait, parse_region, stack_names};
use crate::error::{Code, Error, Result};
use crate::input::execution::{StartDestroy, read};
use crate::input::{Form, forms};
use crate::name::{LogicalId, Region, StackName};

/// The input of `cdkd-destroy`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DestroyInput {
    /// The stacks to destroy, at least one.
    pub stacks: Vec<StackName>,
    pub region: Option<Region>,
    /// The logical ids of resources that stay in AWS. They may belong to any of the stacks.
    pub retain: Vec<LogicalId>,
    /// Whether all resources stay in AWS, so that cdkd only forgets the stacks.
    pub retain_all: bool,
    /// Whether CloudFormation has imported the stacks, so that other stacks may go on importing from them.
    pub hand_over: bool,
    pub conditions: DestroyConditions,
    pub claims: Claims,
    /// How many seconds to wait in line for stacks that other runs work on or wait for.
    pub lock_wait_seconds: u32,
    /// Whether the destroy is only planned.
    pub dry_run: bool,
}

/// What the input of a destroy allows, and on which conditions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DestroyConditions {
    /// The id that a dry run has returned. The destroy is refused if it would do anything else.
    pub plan_id: Option<String>,
    /// The resources with data that the destroy may delete.
    pub allow_data_loss: Vec<String>,
    /// Whether the destroy is refused unless the stacks have expired.
    pub only_if_expired: bool,
}

impl DestroyInput {
    /// Parses an execution's input.
    pub fn parse(input: &Value) -> Result<Self> {
        let form = &forms::DESTROY;
        let given = read::<StartDestroy>(input, form)?;
        let expected = "a list of at least one stack name, without construct paths or patterns";
        let stacks = stack_names(form, given.stacks, expected)?;
        if stacks.is_empty() {
            return Err(form
                .wrong_field("stacks", expected)
                .hint("name each stack that is to be destroyed: `cdkd-destroy` has no default"));
        }
        if given.hand_over && !given.retain_all {
            return Err(Error::new(
                Code::InvalidInput,
                format!("{} has `handOver` without `retainAll`", form.name),
            ));
        }
        check_lock_wait(form, "lockWaitSeconds", given.lock_wait_seconds)?;
        Ok(Self {
            stacks,
            region: parse_region(form, given.region.as_deref())?,
            retain: logical_ids(form, "retain", &given.retain)?,
            retain_all: given.retain_all,
            hand_over: given.hand_over,
            conditions: DestroyConditions {
                plan_id: given.plan_id,
                allow_data_loss: given.allow_data_loss,
                only_if_expired: given.only_if_expired,
            },
            claims: Claims::from_input(input),
            lock_wait_seconds: given.lock_wait_seconds,
            dry_run: given.dry_run,
        })
    }
}

fn logical_ids(form: &Form, field: &str, ids: &[String]) -> Result<Vec<LogicalId>> {
    ids.iter().map(|id| id.parse().map_err(|_| form.wrong_field(field, "a list of logical ids"))).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::input::options::LONGEST_WAIT;

    #[test]
    fn f5_a_destroy_has_to_name_its_stacks() {
        let input = DestroyInput::parse(&json!({"stacks": ["A", "P~C"], "retain": ["Bucket"]})).unwrap();
        assert_eq!((input.stacks.len(), input.retain[0].as_str(), input.region), (2, "Bucket", None));
        assert_eq!(input.lock_wait_seconds, 0);
        let patient = DestroyInput::parse(&json!({"stacks": ["A"], "lockWaitSeconds": 86_400})).unwrap();
        assert_eq!(patient.lock_wait_seconds, LONGEST_WAIT);
        let table = [
            (json!({}), "`stacks`"),
            (json!({"stacks": []}), "`stacks`"),
            (json!({"stacks": ["A*"]}), "`stacks`"),
            (json!({"stacks": ["A"], "retain": ["a-b"]}), "`retain`"),
            (json!({"stacks": ["A"], "dryRun": "true"}), "`dryRun`"),
            (json!({"stacks": ["A"], "region": 1}), "`region`"),
            (json!({"stacks": ["A"], "lockWaitSeconds": 86_401}), "`lockWaitSeconds`"),
        ];
        for (input, named) in table {
            let error = DestroyInput::parse(&input).unwrap_err();
            assert_eq!(error.code(), Code::InvalidInput);
            assert!(error.message().contains(named), "{error}");
        }
    }
}
