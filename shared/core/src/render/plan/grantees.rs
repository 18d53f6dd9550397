//! Merges the permissions that a plan widens by who gets them.

use indexmap::{IndexMap, IndexSet};

use super::permission::{self, Sentence};
use crate::stack_plan::permission_changes::WidenedPermission;

/// A role, a principal or a security group, with all that it gains or is no longer denied.
pub(super) struct Grantee {
    /// The sign and the name, such as `+ Api/Role`.
    subject: String,
    /// The broadest comes first.
    predicates: Vec<String>,
    /// The [rank](permission::rank) of its broadest permission.
    pub rank: u8,
}

impl Grantee {
    /// Returns a line for each predicate. Only the first one has the subject.
    pub fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for predicate in &self.predicates {
            let start = if lines.is_empty() { self.subject.as_str() } else { "and" };
            lines.push(format!("{start} {predicate}"));
        }
        lines
    }
}

/// Returns the grantees of one stack, with the one that has the broadest permission first.
pub(super) fn grantees(permissions: &[WidenedPermission]) -> Vec<Grantee> {
    let mut permissions = Vec::from_iter(permissions);
    permissions.sort_by_key(|permission| permission::rank(permission));

    let mut ranks = IndexMap::<String, u8>::new();
    let mut objects_by_subject = IndexMap::<String, IndexMap<Predicate, IndexSet<String>>>::new();
    for permission in permissions {
        let Sentence { subject, predicate } = permission::sentence(permission);
        let (predicate, objects) = Predicate::split(predicate, permission::objects(permission));

        ranks.entry(subject.clone()).or_insert_with(|| permission::rank(permission));
        objects_by_subject.entry(subject).or_default().entry(predicate).or_default().extend(objects);
    }

    let mut grantees = Vec::new();
    for ((subject, merged), rank) in objects_by_subject.into_iter().zip(ranks.into_values()) {
        let predicates = merged.iter().map(|(predicate, objects)| predicate.with(objects)).collect();
        grantees.push(Grantee { subject, predicates, rank });
    }
    grantees
}

#[derive(PartialEq, Eq, Hash)]
enum Predicate {
    /// The words before a list of resources, sources or policies. The lists after equal words can be joined.
    BeforeList(String),
    /// It ends with something that restricts the list, such as a condition.
    Whole(String),
}

impl Predicate {
    fn split(words: String, objects: Vec<String>) -> (Self, Vec<String>) {
        match words.strip_suffix(&format!(" {}", objects.join(", "))) {
            Some(start) if !objects.is_empty() => (Self::BeforeList(start.to_owned()), objects),
            _ => (Self::Whole(words), Vec::new()),
        }
    }

    fn with(&self, objects: &IndexSet<String>) -> String {
        match self {
            Self::Whole(words) => words.clone(),
            Self::BeforeList(start) => format!("{start} {}", joined(objects)),
        }
    }
}

/// Joins a list. The service, region and account that all of its ARNs have in common stand once, before braces.
fn joined(objects: &IndexSet<String>) -> String {
    let objects: Vec<&str> = objects.iter().map(String::as_str).collect();
    if let [first, _, ..] = objects.as_slice()
        && first.starts_with("arn:")
        && let Some((end, _)) = first.match_indices(':').nth(4)
        && let Some(start) = first.get(..=end).filter(|start| !start.ends_with("::"))
        && let Some(rests) = objects.iter().map(|arn| arn.strip_prefix(start)).collect::<Option<Vec<_>>>()
    {
        return format!("{start}{{{}}}", rests.join(", "));
    }
    objects.join(", ")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::stack_plan::view::from_json;

    fn lines(permissions: &[Value]) -> Vec<String> {
        let permissions: Vec<WidenedPermission> = from_json(&json!(permissions));
        grantees(&permissions).iter().flat_map(Grantee::lines).collect()
    }

    fn allow(who: &str, what: &Value) -> Value {
        json!({ "id": "Policy", "change": "allow", "who": [who], "what": what })
    }

    #[test]
    fn each_grantee_is_named_once_and_the_broadest_comes_first() {
        let trust = |role: &str| json!({ "id": role, "change": "allow", "what": { "Principal": { "Service": "lambda" }, "Action": "sts:AssumeRole" } });
        let invoke = |route: &str| {
            let source = format!("arn:aws:execute-api:eu-west-1:123456789012:Api/{route}");
            json!({ "change": "allow", "what": { "Principal": "api", "Action": "a:Invoke", "Resource": "F", "SourceArn": source } })
        };
        let permissions = [
            trust("Reader"),
            json!({ "id": "Reader", "change": "attach", "what": "arn:aws:iam::aws:policy/service-role/Logs" }),
            allow("Reader", &json!({ "Action": "a:Get", "Resource": "A" })),
            invoke("GET/a"),
            trust("Admin"),
            allow("Reader", &json!({ "Action": "a:Get", "Resource": ["B", "A"] })),
            invoke("GET/b"),
            allow("Admin", &json!({ "Action": "*", "Resource": "*" })),
        ];
        assert_eq!(
            lines(&permissions),
            [
                "+ Admin may * on *",
                "+ Reader may a:Get on A, B",
                "and gets the policy arn:aws:iam::aws:policy/service-role/Logs",
                "+ api may a:Invoke on F for arn:aws:execute-api:eu-west-1:123456789012:{Api/GET/a, Api/GET/b}",
                "+ lambda may sts:AssumeRole on Reader, Admin",
            ]
        );
    }

    #[test]
    fn no_merged_line_says_more_or_less_than_its_statements() {
        let permissions = [
            allow("R", &json!({ "Action": "a:Get", "Resource": "A", "Condition": { "Bool": { "x": "y" } } })),
            allow("R", &json!({ "Action": "a:Get", "Resource": "B" })),
            allow("R", &json!({ "Action": "a:Get", "Resource": "B", "SourceArn": "S" })),
            allow("R", &json!({ "Action": "a:Put", "Resource": "C" })),
            allow("R", &json!({ "Action": "a:Put", "NotResource": "D" })),
            allow("R", &json!({ "Action": "a:Put", "NotResource": "E" })),
        ];
        assert_eq!(
            lines(&permissions),
            [
                r#"+ R may a:Get on A if {"Bool":{"x":"y"}}"#,
                "and may a:Get on B",
                "and may a:Get on B for S",
                "and may a:Put on C",
                "and may a:Put on everything but D",
                "and may a:Put on everything but E",
            ]
        );
    }
}
