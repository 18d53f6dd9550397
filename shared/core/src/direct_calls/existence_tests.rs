//! What a look finds before a create, and what a create does with a thing that has no mark.

use serde_json::{Value, json};

use super::tests::shown;
use super::{
    EXISTENCE_CHECKS, Next, Operation, Refusal, ServiceResult, Task, has_existence_check, next,
    next_of_existence_check, region_of_existence_check,
};

const TOPIC: &str = "arn:aws:sns:eu-west-1:123456789012:t";
const SUBSCRIPTION: &str = "AWS::SNS::Subscription";

/// Returns what follows in the first try of a create.
fn after(
    follow: fn(&Task<'_>, &[ServiceResult]) -> Next,
    resource: &(&str, Value),
    responses: &[ServiceResult],
) -> Next {
    let (type_name, desired) = resource;
    let account = "123456789012".parse().unwrap();
    let region = "eu-west-1".parse().unwrap();
    let task = Task {
        type_name,
        operation: Operation::Create,
        account: &account,
        region: &region,
        identifier: "",
        before: &Value::Null,
        desired,
        is_repeat: false,
        latest_version_before: None,
        mark: "m",
        checkpoint: None,
    };
    follow(&task, responses)
}

fn refused(code: &str) -> ServiceResult {
    Err(Refusal { code: code.to_owned(), message: String::new() })
}

#[test]
fn the_requests_of_existence_checks() {
    let of_role = ("AWS::IAM::RolePolicy", json!({"PolicyName": "p", "RoleName": "n"}));
    let of_user = ("AWS::IAM::UserPolicy", json!({"PolicyName": "p", "UserName": "n"}));
    let of_group = ("AWS::IAM::GroupPolicy", json!({"PolicyName": "p", "GroupName": "n"}));
    let alias = ("AWS::KMS::Alias", json!({"AliasName": "alias/a"}));
    let bucket = ("AWS::S3::Bucket", json!({"BucketName": "b", "CorsConfiguration": {}}));
    let entry = ("AWS::EC2::NetworkAclEntry", json!({"NetworkAclId": "acl-1", "RuleNumber": "7"}));
    let subscription =
        (SUBSCRIPTION, json!({"TopicArn": TOPIC, "Protocol": "sqs", "Endpoint": "q", "Region": "eu-west-1"}));
    let page = |endpoint: &str, arn: &str, token: &str| {
        let one = json!({"TopicArn": TOPIC, "Protocol": "sqs", "Endpoint": endpoint, "SubscriptionArn": arn});
        json!({"Subscriptions": [one], "NextToken": token})
    };
    let acl =
        |egress: &str| json!({"networkAclSet": [{"entrySet": [{"ruleNumber": "7", "egress": egress}]}]});
    let hidden_key = vec![
        refused("AccessDeniedException"),
        Ok(json!({"Truncated": true, "NextMarker": "2"})),
        Ok(json!({"Aliases": [{"AliasName": "alias/a"}]})),
    ];
    let of_queue = ("AWS::SQS::QueueInlinePolicy", json!({"Queue": "u"}));
    let of_topic = ("AWS::SNS::TopicInlinePolicy", json!({"TopicArn": TOPIC}));
    let policy =
        |id: &str| json!({"Attributes": [{"key": "Policy", "value": json!({"Id": id}).to_string()}]});
    let table = [
        (&of_queue, vec![Ok(json!({"Attributes": {"Policy": "{}"}}))], "u"),
        (&of_queue, vec![Ok(json!({}))], ""),
        (&of_topic, vec![Ok(policy("own"))], TOPIC),
        (&of_topic, vec![Ok(policy("__default_policy_ID"))], ""),
        (&of_role, vec![Ok(json!({}))], "p|n"),
        (&of_user, vec![Ok(json!({}))], "p|n"),
        (&of_group, vec![refused("NoSuchEntity")], ""),
        (&alias, vec![Ok(json!({}))], "alias/a"),
        (&alias, vec![refused("NotFoundException")], ""),
        (&alias, hidden_key, "alias/a"),
        (&bucket, vec![refused("NoSuchTagSet")], "b"),
        (&bucket, vec![refused("NoSuchBucket")], ""),
        (&entry, vec![Ok(acl("false"))], "acl-1|7|false"),
        (&entry, vec![Ok(acl("true"))], ""),
        (&entry, vec![refused("InvalidNetworkAclID.NotFound")], ""),
        (&subscription, vec![Ok(page("other", "arn:o", "2")), Ok(page("q", "arn:s", ""))], "arn:s"),
        (&subscription, vec![Ok(page("q", "PendingConfirmation", ""))], ""),
        (&subscription, vec![refused("NotFound")], ""),
        (&subscription, vec![refused("AuthorizationError"), Ok(page("q", "arn:s", ""))], "arn:s"),
    ];
    assert!(EXISTENCE_CHECKS.iter().all(|check| table.iter().any(|(resource, ..)| resource.0 == check.name)));
    let mut requests = std::collections::BTreeSet::new();
    for (resource, responses, found) in table {
        for count in 0..responses.len() {
            let Next::Ask(request) = after(next_of_existence_check, resource, &responses[..count]) else {
                panic!("{resource:?} ends after {count} answers")
            };
            requests.insert(shown(&request));
        }
        let model = if found.is_empty() { Value::Null } else { json!({}) };
        assert_eq!(
            after(next_of_existence_check, resource, &responses),
            Next::Done { identifier: found.to_owned(), model }
        );
        let unknown = after(next_of_existence_check, resource, &[refused("Throttling")]);
        assert!(matches!(unknown, Next::Failed { code: "Throttling", .. }), "{unknown:?}");
    }
    insta::assert_snapshot!(requests.into_iter().collect::<Vec<_>>().join("\n"));
}

#[test]
fn a_type_whose_create_goes_by_the_mark_has_no_look() {
    assert!(has_existence_check(SUBSCRIPTION) && !has_existence_check("AWS::SQS::Queue"));
    assert_eq!(after(next_of_existence_check, &("AWS::SQS::Queue", json!({})), &[]), Next::ByCloudControl);
}

#[test]
fn a_subscription_is_looked_for_in_the_region_of_its_topic() {
    let far = json!({"TopicArn": "arn:aws:sns:us-west-2:123456789012:t"});
    assert_eq!(region_of_existence_check(SUBSCRIPTION, &far), "us-west-2".parse().ok());
    assert!(matches!(after(next_of_existence_check, &(SUBSCRIPTION, far), &[]), Next::Failed { .. }));
}

#[test]
fn the_first_try_of_a_create_refuses_what_exists_and_is_sent_only_once() {
    let table = [
        ("AWS::KMS::Alias", vec![refused("AlreadyExistsException")]),
        ("AWS::EC2::NetworkAclEntry", vec![refused("NetworkAclEntryAlreadyExists")]),
        ("AWS::S3::Bucket", vec![refused("NoSuchBucket"), refused("BucketAlreadyOwnedByYou")]),
    ];
    for (type_name, responses) in table {
        let resource = (type_name, json!({}));
        let create = after(next, &resource, &responses[..responses.len() - 1]);
        assert!(matches!(&create, Next::Ask(request) if !request.is_idempotent()), "{create:?}");
        let end = after(next, &resource, &responses);
        assert!(matches!(end, Next::Failed { identifier: None, code: "AlreadyExists", .. }), "{end:?}");
    }
}
