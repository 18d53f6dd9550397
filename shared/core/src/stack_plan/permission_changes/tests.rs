use proptest::prelude::*;
use serde_json::json;

use super::resource::Widening;
use super::*;

/// Returns the widenings as `change holders…`, with the actions of a statement.
fn widenings(type_name: &str, before: &Value, after: &Value) -> Vec<String> {
    let denying = &BTreeSet::from(["guardrail".to_owned()]);
    let others = Others {
        deleted: BTreeSet::from(["deleted"]),
        replaced: BTreeSet::from(["replaced"]),
        denying,
        roles: vec!["Role"],
    };
    let type_name = &type_name.into();
    let found = Models { type_name, before, after }.widenings(&others);
    let words = |widening: &Widening<'_>| {
        let what = widening.what.get("Action").unwrap_or(&widening.what).to_string();
        let holders = widening.holders.iter().map(|holder| holder.name.to_string());
        let words: Vec<String> =
            [json!(widening.change).to_string(), what].into_iter().chain(holders).collect();
        words.join(" ").replace('"', "")
    };
    found.iter().map(words).collect()
}

fn statement(effect: &str, actions: &[&str], resource: &str) -> Value {
    json!({ "Effect": effect, "Action": actions, "Resource": resource })
}

fn policy(statements: &Value, roles: &[&str]) -> Value {
    json!({ "PolicyName": "p", "PolicyDocument": { "Statement": statements }, "Roles": roles })
}

#[test]
fn only_what_is_new_widens_permissions() {
    let allow = |actions: &[&str], resource: &str| statement("Allow", actions, resource);
    let deny = |actions: &[&str]| statement("Deny", actions, "*");
    let of = |who: &[&str]| json!([{ "Effect": "Allow", "Action": "s:A", "Principal": { "AWS": who } }]);
    let mut conditional = allow(&["s:A"], "r");
    conditional["Condition"] = json!({ "Bool": { "aws:SecureTransport": "true" } });
    let table = [
        (json!([]), json!([allow(&["s:A"], "r")]), "allow [s:A]"),
        (json!([allow(&["s:A"], "r")]), json!([]), ""),
        // Fewer actions or principals, or an action that stands alone now, are nothing new.
        (json!([allow(&["s:A", "s:B"], "r")]), json!([allow(&["s:B"], "r")]), ""),
        (json!([allow(&["s:A"], "r"), allow(&["s:B"], "r")]), json!([allow(&["s:A", "s:B"], "r")]), ""),
        (of(&["a", "b"]), of(&["a"]), ""),
        (of(&["a"]), of(&["a", "b"]), "allow s:A"),
        (json!([allow(&["s:A"], "*")]), json!([allow(&["s:A"], "r")]), ""),
        (json!([allow(&["s:A"], "r")]), json!([allow(&["s:A", "s:B"], "r")]), "allow [s:A,s:B]"),
        (json!([allow(&["s:A"], "r")]), json!([allow(&["s:A"], "q")]), "allow [s:A]"),
        (json!([conditional]), json!([allow(&["s:A"], "r")]), "allow [s:A]"),
        (json!([deny(&["s:A"])]), json!([]), "noLongerDeny [s:A]"),
        (json!([deny(&["s:A"])]), json!([deny(&["s:A", "s:B"])]), ""),
        (json!([deny(&["s:A"])]), json!([allow(&["s:A"], "*")]), "allow [s:A]; noLongerDeny [s:A]"),
        (json!([]), json!([deny(&["s:A"])]), ""),
    ];
    for (before, after, expected) in table {
        let found = widenings("AWS::IAM::Policy", &policy(&before, &[]), &policy(&after, &[]));
        assert_eq!(found.join("; "), expected, "{before} {after}");
    }
}

#[test]
fn every_way_to_gain_a_permission_counts() {
    let all = json!([statement("Allow", &["*"], "*")]);
    let none = json!([statement("Deny", &["*"], "*")]);
    let queues = |queues: &[&str]| json!({ "PolicyDocument": { "Statement": all }, "Queues": queues });
    let rule = |port: u16, description: &str| json!({ "FromPort": port, "Description": description });
    let members = |users: &[&str]| json!({ "GroupName": "admins", "Users": users });
    let null = Value::Null;
    let table = [
        ("IAM::Policy", policy(&all, &["a"]), policy(&all, &["a", "b"]), "allow [*] b"),
        ("IAM::Policy", policy(&all, &["a", "b"]), policy(&all, &["b"]), ""),
        ("IAM::Policy", policy(&none, &["a", "b"]), policy(&none, &["b"]), "noLongerDeny [*] a"),
        ("IAM::Policy", policy(&none, &["a"]), null.clone(), "noLongerDeny [*] a"),
        ("IAM::Policy", policy(&none, &["deleted"]), null.clone(), ""),
        ("IAM::Role", json!({ "Policies": [policy(&none, &[])] }), null.clone(), ""),
        ("SQS::QueuePolicy", queues(&["a"]), queues(&["a", "b"]), "allow [*] b"),
        ("SSO::Assignment", null.clone(), json!({ "PrincipalId": "ada" }), "grant {PrincipalId:ada}"),
        (
            "SSO::PermissionSet",
            json!({}),
            json!({ "PermissionsBoundary": "b" }),
            "grant {PermissionsBoundary:b}",
        ),
        ("SSO::PermissionSet", json!({}), json!({ "ManagedPolicies": ["Admin"] }), "attach Admin"),
        ("IAM::User", json!({ "Groups": ["a"] }), json!({ "Groups": ["a", "b"] }), "grant {Groups:b}"),
        ("IAM::UserToGroupAddition", members(&["a"]), members(&["b"]), "grant {GroupName:admins,Users:[b]}"),
        ("IAM::UserToGroupAddition", members(&["a", "b"]), members(&["b"]), ""),
        ("IAM::Role", json!({ "ManagedPolicyArns": ["a", "guardrail"] }), json!({}), "detach guardrail"),
        ("IAM::User", json!({ "Groups": ["a", "guardrail"] }), json!({}), "detach guardrail"),
        ("IAM::Role", json!({ "PermissionsBoundary": "b" }), json!({}), "unbind b"),
        ("IAM::InstanceProfile", json!({ "Roles": ["a"] }), json!({ "Roles": ["b"] }), "useRole b"),
        ("Lambda::Function", json!({ "Role": "guest" }), json!({ "Role": "admin" }), "useRole admin"),
        ("Lambda::Function", null.clone(), json!({ "Role": "(known after `Role.Arn`)" }), ""),
        (
            "Lambda::Function",
            null.clone(),
            json!({ "Role": "(known after `Lookup.Arn`)" }),
            "useRole (known after `Lookup.Arn`)",
        ),
        (
            "S3::Bucket",
            json!({}),
            json!({ "AccessControl": "PublicRead" }),
            "grant {AccessControl:PublicRead}",
        ),
        ("Events::EventBusPolicy", null.clone(), json!({ "Statement": all[0] }), "allow [*]"),
        (
            "Logs::ResourcePolicy",
            null.clone(),
            json!({ "PolicyDocument": format!(" {}", json!({ "Statement": all })) }),
            "allow [*]",
        ),
        (
            "KMS::Key",
            json!({}),
            json!({ "KeyPolicy": "(known after `P`)" }),
            "grant {KeyPolicy:(known after `P`)}",
        ),
        (
            "WAFv2::WebACL",
            null.clone(),
            json!({ "Rules": [{ "Statement": { "GeoMatchStatement": {} } }] }),
            "",
        ),
        (
            "Lambda::Url",
            json!({ "AuthType": "AWS_IAM" }),
            json!({ "AuthType": "NONE" }),
            "grant {AuthType:NONE}",
        ),
        (
            "ApiGateway::Method",
            json!({ "AuthorizationType": "CUSTOM" }),
            json!({}),
            "grant {AuthorizationType:NONE}",
        ),
        ("ApiGateway::Method", null.clone(), json!({ "AuthorizationType": "NONE" }), ""),
        (
            "S3::Bucket",
            json!({}),
            json!({ "PublicAccessBlockConfiguration": { "BlockPublicPolicy": false } }),
            "grant {BlockPublicPolicy:false}",
        ),
        ("EC2::SecurityGroup", json!({ "SecurityGroupEgress": [rule(443, "a")] }), json!({}), ""),
        ("EC2::SecurityGroupIngress", rule(22, "a"), rule(22, "b"), ""),
        (
            "EC2::SecurityGroup",
            json!({}),
            json!({ "SecurityGroupIngress": [rule(22, "a")] }),
            "letIn {FromPort:22,Description:a}",
        ),
    ];
    for (type_name, before, after, expected) in table {
        let found = widenings(&format!("AWS::{type_name}"), &before, &after);
        assert_eq!(found.join("; "), expected, "{type_name} {before} {after}");
    }
}

fn some_of(names: &'static [&'static str]) -> impl Strategy<Value = Vec<&'static str>> {
    proptest::sample::subsequence(names, 1..=names.len())
}

/// Generates a policy with the triples of who may do what on what.
fn any_policy() -> impl Strategy<Value = (Value, BTreeSet<[&'static str; 3]>)> {
    let statements = proptest::collection::vec((some_of(&["get", "put"]), some_of(&["x", "y"])), 0..3);
    (some_of(&["a", "b"]), statements).prop_map(|(roles, statements)| {
        let mut triples = BTreeSet::new();
        for (actions, resources) in &statements {
            for (role, action) in
                roles.iter().flat_map(|role| actions.iter().map(move |action| (role, action)))
            {
                triples.extend(resources.iter().map(|resource| [*role, *action, *resource]));
            }
        }
        let statements =
            statements.iter().map(|(what, on)| json!({ "Effect": "Allow", "Action": what, "Resource": on }));
        (policy(&statements.collect(), &roles), triples)
    })
}

proptest! {
    #[test]
    fn a_policy_shows_each_permission_that_somebody_gains((before, old) in any_policy(), (after, new) in any_policy()) {
        let models = Models { type_name: &"AWS::IAM::Policy".into(), before: &before, after: &after };
        let shown: Vec<WidenedPermission> = models.widened_statements(&Others { deleted: BTreeSet::new(), replaced: BTreeSet::new(), denying: &BTreeSet::new(), roles: Vec::new() }).iter().map(|widening| widening.permission(&"P".into())).collect();
        prop_assert_eq!(shown.is_empty(), new.is_subset(&old));
        for triple in new.difference(&old) {
            let names_it = |permission: &WidenedPermission| {
                let statement = permission.new_part();
                let lists = [&json!(permission.who), &statement["Action"], &statement["Resource"]];
                lists.iter().zip(triple).all(|(all, name)| list_items(all).contains(&&json!(name)))
            };
            prop_assert!(shown.iter().any(names_it), "{:?} {:?}", triple, shown);
        }
    }
}

#[test]
fn the_placeholder_of_a_closed_group_widens_nothing_when_it_comes_or_goes() {
    let placeholder =
        json!({ "CidrIp": "255.255.255.255/32", "IpProtocol": "icmp", "FromPort": 252, "ToPort": 86 });
    let closed = json!({ "SecurityGroupEgress": [placeholder] });
    assert!(widenings("AWS::EC2::SecurityGroup", &json!({}), &closed).is_empty());
    assert!(widenings("AWS::EC2::SecurityGroup", &closed, &json!({})).is_empty());
}
