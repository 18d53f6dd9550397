//! The APIs of IAM, KMS, SNS and CloudWatch Logs, as far as the types of the app need them.

use cdkd_http::Failure;
use serde_json::{Value, json};

use crate::aws::Account;
use crate::aws::cloud::{Actor, text};
use crate::aws::faults::{FaultTiming, failure};
use crate::aws::services::unknown;
use crate::lifecycle::cloud::{Cloud, key, set_tags, tags};
use crate::lifecycle::types::{ALIAS, GROUP, ROLE, ROLE_POLICY, SUBSCRIPTION, TOPIC_PART};

pub fn answer(
    account: &Account,
    actor: &Actor,
    service: &str,
    action: &str,
    input: Value,
) -> Result<Value, Failure> {
    // A single request that takes effect and then fails is an internal error of the service, which the network reports.
    let failing = account.faults.borrow_mut().failing.take_if(|failing| failing.timing != FaultTiming::Late);
    if let Some(failing) = failing {
        return Err(refuse(failing.code(false)));
    }
    let mut cloud = account.things.cloud.borrow_mut();
    cloud.admit(actor);
    let mut output = cloud.serve(service, action, input)?;
    encode_documents(&mut output);
    Ok(output)
}

fn refuse(code: &str) -> Failure {
    failure(400, code, "the request is refused")
}

/// IAM returns policy documents as JSON in the encoding of URLs.
fn encode_documents(value: &mut Value) {
    for (name, value) in value.as_object_mut().into_iter().flatten() {
        if name.ends_with("Document") {
            *value = json!(form_urlencoded::byte_serialize(value.to_string().as_bytes()).collect::<String>());
        }
        encode_documents(value);
    }
}

impl Cloud {
    fn serve(&mut self, service: &str, action: &str, mut input: Value) -> Result<Value, Failure> {
        for (_, document) in
            input.as_object_mut().into_iter().flatten().filter(|(name, _)| name.ends_with("Document"))
        {
            *document = serde_json::from_str(document.as_str().unwrap_or_default()).unwrap_or_default();
        }
        let of = |type_name: &str, name: &str| key(type_name, text(&input, name));
        let role = of(ROLE, "RoleName");
        let alias = of(ALIAS, "AliasName");
        let group = of(GROUP, "logGroupName");
        let policy = key(ROLE_POLICY, &format!("{}|{}", text(&input, "PolicyName"), role.1));
        let subscription = of(SUBSCRIPTION, "SubscriptionArn");
        let done = |found: Option<()>| found.map(|()| json!({}));
        let all = |type_name: &'static str| self.objects.iter().filter(move |(key, _)| key.0 == type_name);
        let response = match action {
            "CreateRole" if self.objects.contains_key(&role) => return Err(refuse("EntityAlreadyExists")),
            "CreateAlias" if self.objects.contains_key(&alias) => {
                return Err(refuse("AlreadyExistsException"));
            }
            "CreateLogGroup" if self.objects.contains_key(&group) => {
                return Err(refuse("ResourceAlreadyExistsException"));
            }
            "DeleteRole" if !self.policies(&role.1).is_empty() => return Err(refuse("DeleteConflict")),
            "CreateRole" => {
                self.create(ROLE, input);
                Some(json!({ "Role": self.model(&role) }))
            }
            "GetRole" | "ListAttachedRolePolicies" => self.model(&role).map(|model| json!({ "Role": model })),
            "ListRolePolicies" => Some(
                json!({ "PolicyNames": self.policies(&role.1).iter().map(|policy| policy["PolicyName"].clone()).collect::<Value>() }),
            ),
            "UpdateAssumeRolePolicy" => done(self.change(&role, |model| {
                model["AssumeRolePolicyDocument"] = input["PolicyDocument"].take();
            })),
            "UpdateRole" => done(self.change(&role, |model| {
                for (name, value) in input.as_object().into_iter().flatten() {
                    model[name] = value.clone();
                }
            })),
            "TagRole" | "UntagRole" => done(self.change(&role, |model| {
                let mut known = tags(model);
                known.extend(tags(&input));
                known.retain(|key, _| {
                    !input["TagKeys"].as_array().is_some_and(|keys| keys.contains(&json!(key)))
                });
                set_tags(ROLE, model, known);
            })),
            "DeleteRole" => done(self.delete(&role)),
            "GetRolePolicy" => self.model(&policy),
            "PutRolePolicy" => {
                self.objects.contains_key(&role).then(|| json!(self.create(ROLE_POLICY, input)))
            }
            "DeleteRolePolicy" => done(self.delete(&policy)),
            "CreateAlias" => Some(json!(self.create(ALIAS, input))),
            "DescribeKey" => self.model(&of(ALIAS, "KeyId")),
            "ListAliases" => {
                let aliases = all(ALIAS).map(|(_, object)| object.properties.clone());
                Some(
                    json!({ "Aliases": aliases.filter(|alias| input.get("KeyId").is_none_or(|id| alias["TargetKeyId"] == *id)).collect::<Value>() }),
                )
            }
            "UpdateAlias" => done(self.change(&alias, |model| *model = input)),
            "DeleteAlias" => done(self.delete(&alias)),
            "ListSubscriptionsByTopic" => {
                let listed = all(SUBSCRIPTION).map(|(key, object)| {
                    let mut listed = object.properties.clone();
                    listed["SubscriptionArn"] = json!(key.1);
                    listed
                });
                Some(json!({ "Subscriptions": listed.collect::<Value>() }))
            }
            "Subscribe" => {
                let mut properties = input["Attributes"].take();
                for name in ["Endpoint", "Protocol", "TopicArn"] {
                    properties[name] = input[name].take();
                }
                Some(json!({ "SubscriptionArn": self.create(SUBSCRIPTION, properties) }))
            }
            "GetTopicAttributes" => {
                let policy =
                    self.model(&of(TOPIC_PART, "TopicArn")).map(|model| model["PolicyDocument"].to_string());
                Some(json!({ "Attributes": [{ "key": "Policy", "value": policy }] }))
            }
            "SetTopicAttributes" => {
                let document: Value = text(&input, "AttributeValue").parse().unwrap_or_default();
                if document["Id"] == "__default_policy_ID" {
                    done(self.delete(&of(TOPIC_PART, "TopicArn")))
                } else {
                    let policy = json!({ "TopicArn": input["TopicArn"], "PolicyDocument": document });
                    Some(json!(self.create(TOPIC_PART, policy)))
                }
            }
            "GetSubscriptionAttributes" => self.model(&subscription),
            "SetSubscriptionAttributes" => done(self.change(&subscription, |model| {
                model[text(&input, "AttributeName")] = input["AttributeValue"].clone();
            })),
            "Unsubscribe" => done(self.delete(&subscription)),
            "CreateLogGroup" => {
                let mut properties = json!({ "LogGroupName": group.1 });
                set_tags(GROUP, &mut properties, tags(&json!({ "Tags": input["tags"] })));
                Some(json!(self.create(GROUP, properties)))
            }
            "ListTagsForResource" => {
                let name = text(&input, "resourceArn").rsplit(':').next().unwrap_or_default();
                self.model(&key(GROUP, name)).map(|model| json!({ "tags": tags(&model) }))
            }
            "PutRetentionPolicy" | "DeleteRetentionPolicy" => {
                done(self.change(&group, |model| model["RetentionInDays"] = input["retentionInDays"].take()))
            }
            "DeleteLogGroup" => done(self.delete(&group)),
            // The handler of custom resources writes no log.
            "FilterLogEvents" => None,
            other => unknown(other),
        };
        response.ok_or_else(|| {
            refuse(match service {
                "iam" => "NoSuchEntity",
                "kms" => "NotFoundException",
                "sns" => "NotFound",
                _ => "ResourceNotFoundException",
            })
        })
    }
}
