//! The values of the SSM parameters with which a stack was deployed, so that the rollback after an alarm can return to them.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// A `SecureString` has no value here.
pub type Values = Map<String, Value>;

/// The values of SSM parameters, by their names or by the dynamic references that read them.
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

    /// Returns the names whose values a run has changed, each with the value of that run and with the earlier one.
    pub fn changed_by(&self, run: &str) -> Vec<(&String, &Value, &Value)> {
        let earlier = self.earlier.iter().filter(|_| self.changed_by == run);
        earlier.filter_map(|(name, earlier)| Some((name, self.values.get(name)?, earlier))).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn values(tag: &str) -> Values {
        Map::from_iter([("/tag".to_owned(), json!(tag)), ("{{resolve:ssm:/same}}".to_owned(), json!("x"))])
    }

    #[test]
    fn a_watching_run_remembers_the_values_that_it_has_changed() {
        let first = SsmValues::after(None, &values("one"), None);
        let published = SsmValues::after(first, &values("two"), Some("run"));
        let committed = SsmValues::after(published, &values("two"), Some("run")).unwrap();
        assert_eq!(json!(committed.changed_by("run")), json!([["/tag", "two", "one"]]));
        assert!(committed.changed_by("other").is_empty());
    }

    #[test]
    fn earlier_values_are_kept_only_for_a_run_that_watches_alarms() {
        let first = SsmValues::after(None, &values("one"), None);
        assert!(SsmValues::after(first.clone(), &values("two"), None).unwrap().earlier.is_empty());
        assert_eq!(SsmValues::after(first, &Values::new(), None), None);
    }
}
