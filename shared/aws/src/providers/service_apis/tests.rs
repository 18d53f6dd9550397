//! Tests the requests of whole tasks against scripted responses.

use cdkd_core::direct_calls::Operation;
use serde_json::json;

use super::*;
use crate::clients::tests::{Script, scripted};
use cdkd_core::provider::Status;

fn apis<'a>(responses: impl IntoIterator<Item = Option<(u16, &'a str)>>) -> (ServiceApis, Script) {
    let (config, script) = scripted(responses);
    (ServiceApis { config, unassumable_role: None, listings: SharedReads::default() }, script)
}

async fn carry_out(
    apis: &ServiceApis,
    operation: Operation,
    type_name: &str,
    desired: &Value,
    region: &str,
) -> ProviderResult<Progress> {
    let account = "123456789012".parse().unwrap();
    let region = region.parse().unwrap();
    let task = Task {
        type_name,
        operation,
        account: &account,
        region: &region,
        identifier: "i",
        before: &Value::Null,
        desired,
        is_repeat: false,
        latest_version_before: None,
        mark: "m",
        checkpoint: None,
    };
    apis.carry_out(&task).await
}

#[tokio::test]
async fn a_role_is_created_with_the_query_protocol() {
    let made = "<CreateRoleResponse><CreateRoleResult><Role><Arn>arn:r</Arn><RoleId>A</RoleId></Role>\
                    </CreateRoleResult></CreateRoleResponse>";
    let attached = "<AttachRolePolicyResponse/>";
    let throttled =
        "<ErrorResponse><Error><Code>Throttling</Code><Message>slow</Message></Error></ErrorResponse>";
    let responses = [Some((200, made)), Some((400, throttled)), Some((200, attached))];
    let (apis, script) = apis(responses);
    let role = json!({
        "RoleName": "r", "AssumeRolePolicyDocument": {}, "MaxSessionDuration": 3600, "ManagedPolicyArns": ["arn:a"],
        "Tags": [{"Key": "k", "Value": "a b"}],
    });
    let progress = carry_out(&apis, Operation::Create, "AWS::IAM::Role", &role, "eu-west-1").await.unwrap();
    assert_eq!((progress.status, progress.identifier.as_deref()), (Status::Success, Some("r")));
    assert_eq!(progress.model.unwrap()["Arn"], "arn:r");
    let asked = script.asked.lock().unwrap();
    assert_eq!(asked.len(), 3, "the throttled request is sent again");
    let [url, signature, body] = &asked[0];
    assert_eq!(url, "https://iam.amazonaws.com/");
    assert!(signature.contains("/us-east-1/iam/aws4_request"), "{signature}");
    let form = "Action=CreateRole&Version=2010-05-08&RoleName=r&MaxSessionDuration=3600&Tags.member.1.Key=k&\
                    Tags.member.1.Value=a+b&AssumeRolePolicyDocument=%7B%7D";
    assert_eq!(body, form);
}

#[tokio::test]
async fn the_role_is_assumed_once_until_its_credentials_expire() {
    let credentials = "<AssumeRoleResponse><AssumeRoleResult><Credentials><AccessKeyId>AKROLE</AccessKeyId>\
                           <SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken>\
                           <Expiration>2999-01-01T00:00:00Z</Expiration></Credentials></AssumeRoleResult></AssumeRoleResponse>";
    let (config, script) = scripted([Some((200, credentials)), Some((200, "{}")), Some((200, "{}"))]);
    let apis = ServiceApis::new(&config, "arn:aws:iam::123456789012:role/cdkd-exec".to_owned());
    for _ in 0..2 {
        carry_out(&apis, Operation::Delete, "AWS::SQS::Queue", &Value::Null, "eu-west-1").await.unwrap();
    }
    let asked = script.asked.lock().unwrap();
    let [assume, first, second] = &asked[..] else { panic!("{asked:?}") };
    assert!(assume[2].starts_with("Action=AssumeRole&Version=2011-06-15&RoleArn=arn%3Aaws"), "{}", assume[2]);
    assert!([first, second].iter().all(|request| request[1].contains("Credential=AKROLE/")), "{first:?}");
}

#[tokio::test]
async fn ec2_has_names_of_its_own() {
    let made = "<CreateInternetGatewayResponse><internetGateway><internetGatewayId>igw-1</internetGatewayId>\
                    </internetGateway></CreateInternetGatewayResponse>";
    let full = "<Response><Errors><Error><Code>InternetGatewayLimitExceeded</Code><Message>no</Message></Error></Errors>\
                    </Response>";
    let (apis, script) = apis([Some((200, made)), Some((400, full))]);
    let gateway = json!({ "Tags": [{ "Key": "k", "Value": "v" }] });
    let progress = carry_out(&apis, Operation::Create, "AWS::EC2::InternetGateway", &gateway, "eu-west-1")
        .await
        .unwrap();
    assert_eq!(progress.identifier.as_deref(), Some("igw-1"));
    let form = "Action=CreateInternetGateway&Version=2016-11-15&TagSpecification.1.ResourceType=internet-gateway&\
                    TagSpecification.1.Tag.1.Key=k&TagSpecification.1.Tag.1.Value=v";
    assert_eq!(script.asked.lock().unwrap()[0][2], form);
    let refused = carry_out(&apis, Operation::Create, "AWS::EC2::InternetGateway", &gateway, "eu-west-1")
        .await
        .unwrap_err();
    assert_eq!([refused.code, refused.message], ["InvalidRequest", "InternetGatewayLimitExceeded: no"]);
}

#[tokio::test]
async fn attributes_of_sns_are_lists_of_keys_and_values() {
    let made = "<SubscribeResponse><SubscribeResult><SubscriptionArn>arn:s</SubscriptionArn></SubscribeResult>\
                    </SubscribeResponse>";
    let pending = "<GetSubscriptionAttributesResponse><GetSubscriptionAttributesResult><Attributes>\
                       <entry><key>Owner</key><value>1</value></entry>\
                       <entry><key>PendingConfirmation</key><value>true</value></entry>\
                       </Attributes></GetSubscriptionAttributesResult></GetSubscriptionAttributesResponse>";
    let listed = "<ListSubscriptionsByTopicResponse><ListSubscriptionsByTopicResult><Subscriptions><member>\
                      <SubscriptionArn>PendingConfirmation</SubscriptionArn><Protocol>email</Protocol>\
                      </member></Subscriptions></ListSubscriptionsByTopicResult></ListSubscriptionsByTopicResponse>";
    let (apis, script) = apis([Some((200, made)), Some((200, listed)), Some((200, pending))]);
    let mail = json!({ "TopicArn": "arn:t", "Protocol": "email", "FilterPolicyScope": "MessageBody" });
    let progress = carry_out(&apis, Operation::Create, "AWS::SNS::Subscription", &mail, "eu-west-1").await;
    assert_eq!(progress.unwrap().identifier.as_deref(), Some("arn:s"));
    let form = "Action=Subscribe&Version=2010-03-31&Protocol=email&TopicArn=arn%3At&\
                    Attributes.entry.1.key=FilterPolicyScope&Attributes.entry.1.value=MessageBody&\
                    ReturnSubscriptionArn=true";
    assert_eq!(script.asked.lock().unwrap()[0][2], form);
    let message = carry_out(&apis, Operation::Delete, "AWS::SNS::Subscription", &Value::Null, "eu-west-1")
        .await
        .unwrap_err()
        .message;
    assert!(message.contains("pending confirmation"), "{message}");
}

#[tokio::test]
async fn a_bucket_is_created_with_xml() {
    let missing = "<Error><Code>NoSuchBucket</Code><Message>m</Message></Error>";
    let responses = [Some((404, missing)), Some((200, "")), Some((204, ""))];
    let (apis, script) = apis(responses);
    let bucket = json!({ "BucketName": "b", "Tags": [{ "Key": "k", "Value": "a<b" }] });
    let progress =
        carry_out(&apis, Operation::Create, "AWS::S3::Bucket", &bucket, "eu-west-1").await.unwrap();
    assert_eq!(progress.identifier.as_deref(), Some("b"));
    let asked = script.asked.lock().unwrap();
    let sent: Vec<(&str, &str)> = asked.iter().map(|[url, _, body]| (url.as_str(), body.as_str())).collect();
    let location = "<CreateBucketConfiguration xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">\
                        <LocationConstraint>eu-west-1</LocationConstraint></CreateBucketConfiguration>";
    let tags = "<Tagging xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><TagSet><Tag><Key>k</Key>\
                    <Value>a&lt;b</Value></Tag></TagSet></Tagging>";
    let host = "https://s3.eu-west-1.amazonaws.com";
    let [first, second, third] = ["/b?tagging", "/b", "/b?tagging"].map(|path| format!("{host}{path}"));
    assert_eq!(sent, [(first.as_str(), ""), (&second, location), (&third, tags)]);
    assert!(asked[1][1].contains("x-amz-content-sha256"), "{}", asked[1][1]);
}

#[tokio::test]
async fn a_queue_is_deleted_with_the_json_protocol() {
    let gone = r#"{"__type": "com.amazonaws.sqs#QueueDoesNotExist", "message": "m"}"#;
    let denied = r#"{"__type": "AccessDeniedException", "message": "no"}"#;
    let table = [
        ("eu-west-1", Some((200, "{}")), Ok(Status::Success)),
        ("cn-north-1", Some((400, gone)), Ok(Status::Success)),
        ("eu-west-1", Some((400, denied)), Err(false)),
        ("eu-west-1", None, Err(true)),
    ];
    for (region, response, expected) in table {
        let (apis, script) = apis([response]);
        let progress = carry_out(&apis, Operation::Delete, "AWS::SQS::Queue", &Value::Null, region).await;
        assert_eq!(progress.map(|progress| progress.status).map_err(|refused| refused.unknown), expected);
        let suffix = if region == "cn-north-1" { "amazonaws.com.cn" } else { "amazonaws.com" };
        assert_eq!(script.asked.lock().unwrap()[0][0], format!("https://sqs.{region}.{suffix}/"));
    }
}

#[tokio::test]
async fn a_request_is_signed_for_the_region_of_its_host() {
    let (config, script) = scripted([Some((200, "{}")), Some((200, "<a/>"))]);
    let far = "ap-south-1".parse().unwrap();
    http::json(&config, &far, "logs", "Logs_20140328.FilterLogEvents", &json!({})).await.unwrap();
    http::form(&config, &far, "sns", String::new()).await.unwrap();
    for [url, signature, _] in script.asked.lock().unwrap().iter() {
        assert!(url.contains(".ap-south-1.") && signature.contains("/ap-south-1/"), "{url} {signature}");
    }
}
