//! Groups the permissions that a plan widens by the *grantee*, the role, principal or security group that gets them.
//!
//! One sentence per statement would be too long to review. So statements that differ only in their actions or resources
//! are merged, as in `+ Api/Role may sqs:{SendMessage, GetQueueUrl} on Jobs.Arn, Retries.Arn`. In such a sentence, the
//! *subject* is `+ Api/Role`, the *predicate* is all that follows it, and the *objects* are the list at its end.
//!
//! The merging works on the sentences that `permission.rs` writes, so it depends on their wording. It takes two passes:
//!
//! 1. `Grant` joins actions: `may A on Jobs.Arn` and `may B on Jobs.Arn` become `may A, B on Jobs.Arn`.
//! 2. `Predicate` joins objects: `may A on Jobs.Arn` and `may A on Retries.Arn` become
//!    `may A on Jobs.Arn, Retries.Arn`.

use indexmap::{IndexMap, IndexSet};

use super::permission::{self, Rank, Sentence};
use crate::stack_plan::permission_changes::{PermissionChange, WidenedPermission};

/// If this many roles get the same service-role policy, the policy is listed once for all of them.
const MIN_ROLES_OF_COMMON_POLICY: usize = 3;

/// A role, a principal or a security group, with all that it gains or is no longer denied.
pub(super) struct Grantee {
    /// The sign and the name, such as `+ Api/Role`.
    subject: String,
    /// What the grantee may do, with the broadest permission first.
    predicates: Vec<String>,
    /// How broad its broadest permission is. `Rank` sorts from public access down to routine permissions.
    pub rank: Rank,
}

impl Grantee {
    /// Returns a line for each predicate. The first line begins with the subject, and the others with "and". A "may" is
    /// left out if the line before has one too:
    ///
    /// ```text
    /// + Api/Role may sqs:SendMessage on Jobs.Arn
    /// and s3:GetObject on Files.Arn
    /// ```
    pub fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        let mut follows_may = false;
        for predicate in &self.predicates {
            let start = if lines.is_empty() { self.subject.as_str() } else { "and" };
            let after_may = predicate.strip_prefix(MAY);
            let words = match after_may {
                Some(rest) if follows_may => rest,
                _ => predicate.as_str(),
            };
            lines.push(format!("{start} {words}"));
            follows_may = after_may.is_some();
        }
        lines
    }
}

const MAY: &str = "may ";

/// How the actions of a statement are written.
#[derive(Clone, Copy)]
pub(super) enum Actions {
    /// Each one has its service, so that a log can be searched for it.
    InFull,
    /// The service stands once, as in `sqs:{SendMessage, GetQueueUrl}`.
    ByService,
}

/// Returns the grantees of one stack, with the one that has the broadest permission first.
pub(super) fn grantees(permissions: &[WidenedPermission], style: Actions) -> Vec<Grantee> {
    let mut permissions = Vec::from_iter(permissions);
    permissions.sort_by_key(|permission| permission::rank(permission));
    let common_policies = take_common_policies(&mut permissions);

    // The permissions are sorted, so the first one of a grantee gives it its rank.
    let mut grants_by_subject = IndexMap::<String, (Rank, Vec<Grant>)>::new();
    for permission in permissions {
        let Sentence { subject, predicate } = permission::sentence(permission);
        let (_, grants) =
            grants_by_subject.entry(subject).or_insert_with(|| (permission::rank(permission), Vec::new()));
        Grant::new(permission, predicate).merge_into(grants);
    }

    let mut grantees = Vec::new();
    for (subject, (rank, grants)) in grants_by_subject {
        grantees.push(Grantee { subject, predicates: merged_predicates(grants, style), rank });
    }
    grantees.extend(common_policies);
    grantees
}

/// Returns the predicates for the grants of one grantee. Grants that differ only in their objects share a predicate.
fn merged_predicates(grants: Vec<Grant>, style: Actions) -> Vec<String> {
    let mut objects_by_predicate = IndexMap::<Predicate, IndexSet<String>>::new();
    for grant in grants {
        let (predicate, objects) = Predicate::split(grant.in_words(style), grant.objects);
        objects_by_predicate.entry(predicate).or_default().extend(objects);
    }
    objects_by_predicate.iter().map(|(predicate, objects)| predicate.with_objects(objects)).collect()
}

/// Removes the policies that many roles get from `permissions`, such as the logging policy of each function. Returns one entry
/// for each such policy, with all its roles as the subject.
fn take_common_policies(permissions: &mut Vec<&WidenedPermission>) -> Vec<Grantee> {
    let mut roles_by_policy = IndexMap::<String, IndexSet<&str>>::new();
    for &permission in permissions.iter() {
        if let Some(policy) = routine_policy(permission) {
            roles_by_policy.entry(policy).or_default().insert(permission.name());
        }
    }
    roles_by_policy.retain(|_, roles| roles.len() >= MIN_ROLES_OF_COMMON_POLICY);
    let attaches_common_policy = |permission: &WidenedPermission| {
        routine_policy(permission).is_some_and(|policy| roles_by_policy.contains_key(&policy))
    };
    permissions.retain(|permission| !attaches_common_policy(permission));

    let mut grantees = Vec::new();
    for (policy, roles) in roles_by_policy {
        grantees.push(Grantee {
            subject: format!("+ {}", Vec::from_iter(roles).join(", ")),
            predicates: vec![format!("get the policy {policy}")],
            rank: Rank::Routine,
        });
    }
    grantees
}

/// Returns the policy that a permission attaches, if it is one of AWS's policies for service roles.
fn routine_policy(permission: &WidenedPermission) -> Option<String> {
    if permission.change != PermissionChange::Attach || permission::rank(permission) != Rank::Routine {
        return None;
    }
    Some(permission::objects(permission).concat())
}

/// One permission of a grantee, or several that differ only in their actions.
struct Grant {
    /// The actions, if the permission allows a list of actions.
    actions: IndexSet<String>,
    /// The rest of the predicate after the actions, such as `on Jobs.Arn` with the space before it. Without actions,
    /// this is the whole predicate.
    rest: String,
    /// The resources, sources or policies that the permission is about. `rest` still has them as text.
    objects: Vec<String>,
}

impl Grant {
    /// Splits the actions off a predicate that begins with "may" and the actions. Any other predicate, such as that for
    /// an attached policy, stays whole.
    fn new(permission: &WidenedPermission, predicate: String) -> Self {
        let objects = permission::objects(permission);
        let actions = permission::allowed_actions(permission);
        match predicate.strip_prefix(&format!("{MAY}{}", actions.join(", "))) {
            Some(rest) if !actions.is_empty() => {
                Self { actions: actions.into_iter().collect(), rest: rest.to_owned(), objects }
            }
            _ => Self { actions: IndexSet::new(), rest: predicate, objects },
        }
    }

    /// Adds this grant to a list, or merges its actions into a grant that is otherwise equal.
    fn merge_into(self, grants: &mut Vec<Self>) {
        match grants.iter_mut().find(|grant| grant.differs_only_in_actions(&self)) {
            Some(grant) => grant.actions.extend(self.actions),
            None => grants.push(self),
        }
    }

    fn differs_only_in_actions(&self, other: &Self) -> bool {
        let both_list_actions = !self.actions.is_empty() && !other.actions.is_empty();
        both_list_actions && self.rest == other.rest
    }

    fn in_words(&self, style: Actions) -> String {
        if self.actions.is_empty() {
            return self.rest.clone();
        }
        let actions = match style {
            Actions::InFull => self.actions.iter().cloned().collect(),
            Actions::ByService => by_service(&self.actions),
        };
        format!("{MAY}{}{}", actions.join(", "), self.rest)
    }
}

/// Joins the actions of each service, as in `sqs:{SendMessage, GetQueueUrl}`. An action such as `s3:*` stays by itself,
/// because it would be easy to overlook between braces.
fn by_service(actions: &IndexSet<String>) -> Vec<String> {
    // The key is a service such as `sqs`, with the names of its actions. An action that stays by itself, such as
    // `s3:*`, is a key without names.
    let mut names_by_start = IndexMap::<&str, Vec<&str>>::new();
    for action in actions {
        match action.split_once(':') {
            Some((service, name)) if name != "*" => names_by_start.entry(service).or_default().push(name),
            _ => {
                names_by_start.entry(action).or_default();
            }
        }
    }

    let mut grouped_actions = Vec::new();
    for (start, names) in names_by_start {
        grouped_actions.push(match names.as_slice() {
            [] => start.to_owned(),
            [name] => format!("{start}:{name}"),
            _ => format!("{start}:{{{}}}", names.join(", ")),
        });
    }
    grouped_actions
}

/// A predicate without its objects. Grants with an equal `Predicate` are merged.
#[derive(PartialEq, Eq, Hash)]
enum Predicate {
    /// The words before a list of resources, sources or policies. The lists after equal words can be joined.
    BeforeList(String),
    /// A predicate that cannot be merged, because it does not end with its list. It may end with a condition, for example.
    Whole(String),
}

impl Predicate {
    /// Cuts the `objects` off the end of a predicate, and returns both. If it does not end with them, it stays whole.
    fn split(words: String, objects: Vec<String>) -> (Self, Vec<String>) {
        match words.strip_suffix(&format!(" {}", objects.join(", "))) {
            Some(start) if !objects.is_empty() => (Self::BeforeList(start.to_owned()), objects),
            _ => (Self::Whole(words), Vec::new()),
        }
    }

    fn with_objects(&self, objects: &IndexSet<String>) -> String {
        match self {
            Self::Whole(words) => words.clone(),
            Self::BeforeList(start) => format!("{start} {}", join_objects(objects)),
        }
    }
}

/// Joins a list. If all items are ARNs with the same service, region and account, that prefix is written once, before braces.
fn join_objects(objects: &IndexSet<String>) -> String {
    let objects: Vec<&str> = objects.iter().map(String::as_str).collect();
    joined_arns(&objects).unwrap_or_else(|| objects.join(", "))
}

/// Joins several ARNs as in `arn:aws:sqs:eu-west-1:123456789012:{jobs, retries}`. Returns `None` if they have no such prefix in common.
fn joined_arns(objects: &[&str]) -> Option<String> {
    let [first, _, ..] = objects else { return None };
    let prefix = prefix_with_account(first)?;

    let mut resource_parts = Vec::new();
    for arn in objects {
        resource_parts.push(arn.strip_prefix(prefix)?);
    }
    Some(format!("{prefix}{{{}}}", resource_parts.join(", ")))
}

/// Returns an ARN up to the colon after its account. Returns `None` for another text, and for an ARN without an account.
fn prefix_with_account(text: &str) -> Option<&str> {
    if !text.starts_with("arn:") {
        return None;
    }
    // In `arn:aws:sqs:eu-west-1:123456789012:jobs`, the fifth colon follows the account.
    let (colon_after_account, _) = text.match_indices(':').nth(4)?;
    let prefix = text.get(..=colon_after_account)?;
    if prefix.ends_with("::") { None } else { Some(prefix) }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::stack_plan::view::from_json;

    fn lines(permissions: &[Value]) -> Vec<String> {
        let permissions: Vec<WidenedPermission> = from_json(&json!(permissions));
        grantees(&permissions, Actions::ByService).iter().flat_map(Grantee::lines).collect()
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
                "and a:Get on B",
                "and a:Get on B for S",
                "and a:Put on C",
                "and a:Put on everything but D",
                "and a:Put on everything but E",
            ]
        );
    }

    #[test]
    fn the_actions_on_the_same_resources_are_one_list() {
        let permissions = [
            allow("R", &json!({ "Action": ["a:Get", "b:Get"], "Resource": "A" })),
            allow("R", &json!({ "Action": ["a:Put", "a:Get"], "Resource": "A" })),
            allow("R", &json!({ "Action": "a:Delete", "Resource": ["A", "B"] })),
            allow("R", &json!({ "Action": ["a:List", "a:*", "a:Tag"], "Resource": "C" })),
            allow("R", &json!({ "NotAction": "a:Drop", "Resource": "A" })),
        ];
        assert_eq!(
            lines(&permissions),
            [
                "+ R may do everything but a:Drop on A",
                "and a:{List, Tag}, a:* on C",
                "and a:{Get, Put}, b:Get on A",
                "and a:Delete on A, B",
            ]
        );
    }

    #[test]
    fn only_a_routine_policy_of_many_roles_stands_apart_from_them() {
        let logs = "arn:aws:iam::aws:policy/service-role/Logs";
        let attach = |policy: &str| {
            ["A", "B", "C"].map(|role| json!({ "id": role, "change": "attach", "what": policy }))
        };
        assert_eq!(
            lines(&[attach(logs), attach("arn:p")].concat()),
            [
                "+ A gets the policy arn:p",
                "+ B gets the policy arn:p",
                "+ C gets the policy arn:p",
                &format!("+ A, B, C get the policy {logs}"),
            ]
        );
    }
}
