//! The values of the SSM parameters with which a stack was deployed, so that the rollback after an alarm can return to them.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::template::{Lookup, LookupResult, Lookups};

/// Values by the names of their parameters, or by the dynamic references that read them. A `SecureString` has none.
pub type Values = Map<String, Value>;

#[serde_with::apply(
    Values => #[serde(skip_serializing_if = "Map::is_empty")],
    String => #[serde(skip_serializing_if = "String::is_empty")],
)]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SsmValues {
    /// The values with which the revision was published.
    pub values: Values,
    /// The run that has last changed one of them, if it has watched alarms.
    pub changed_by: String,
    /// The values that this run has replaced.
    pub earlier: Values,
}

impl SsmValues {
    /// Returns what is on record after a run has published `values`. `watching_run` is its name, if it watches alarms.
    pub fn after(before: Option<Self>, values: &Values, watching_run: Option<&str>) -> Option<Self> {
        let Some(before) = before.filter(|before| before.values == *values || watching_run.is_some()) else {
            return (!values.is_empty()).then(|| Self { values: values.clone(), ..Self::default() });
        };
        // A run publishes before its clean-up, and again after it.
        if before.values == *values {
            return Some(before);
        }
        let mut earlier = before.values;
        earlier.retain(|name, value| values.get(name).is_some_and(|now| now != value));
        Some(Self {
            values: values.clone(),
            changed_by: watching_run.unwrap_or_default().to_owned(),
            earlier,
        })
    }

    /// Lets lookups give the earlier value wherever they find the one that a run has used. A parameter that has been written since, as
    /// by another stack of the rollback, keeps its value.
    pub fn undo(&self, run: &str, lookups: &mut Lookups) {
        let result = |value: &Value| serde_json::from_value::<LookupResult>(value.clone()).ok();
        for (name, earlier) in self.earlier.iter().filter(|_| self.changed_by == run) {
            if let Some((used, earlier)) = self.values.get(name).and_then(result).zip(result(earlier)) {
                lookups.substitute(Lookup::of_ssm(name), used, earlier);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn values(tag: &str) -> Values {
        Map::from_iter([("/tag".to_owned(), json!(tag)), ("{{resolve:ssm:/same}}".to_owned(), json!("x"))])
    }

    fn found(on_record: &SsmValues, run: &str, today: &str) -> Option<LookupResult> {
        let mut lookups = Lookups::default();
        on_record.undo(run, &mut lookups);
        lookups.extend([(Lookup::of_ssm("/tag"), LookupResult::Text(today.to_owned()))]);
        lookups.get(Lookup::Parameter("/tag".to_owned()))
    }

    #[test]
    fn only_the_value_that_the_watching_run_has_used_is_undone() {
        let first = SsmValues::after(None, &values("one"), None);
        let published = SsmValues::after(first, &values("two"), Some("run"));
        let committed = SsmValues::after(published, &values("two"), Some("run")).unwrap();
        let text = |text: &str| Some(LookupResult::Text(text.to_owned()));
        assert_eq!(found(&committed, "run", "two"), text("one"));
        assert_eq!(found(&committed, "run", "three"), text("three"));
        assert_eq!(found(&committed, "other", "two"), text("two"));
    }

    #[test]
    fn earlier_values_are_kept_only_for_a_run_that_watches_alarms() {
        let first = SsmValues::after(None, &values("one"), None);
        assert!(SsmValues::after(first.clone(), &values("two"), None).unwrap().earlier.is_empty());
        assert_eq!(SsmValues::after(first, &Values::new(), None), None);
    }
}
