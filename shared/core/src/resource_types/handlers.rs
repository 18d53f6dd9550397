//! Facts about the custom resource handlers of `aws-cdk-lib` 2.276.
//!
//! [`second_create`] says whether a handler can safely get a second `Create`. That happens when a stack returns to
//! CloudFormation, which cannot import a custom resource. [`returns_credential`] says which attributes of an
//! `AwsCustomResource` have to stay out of the state record.
//!
//! The comments in the lists name the source of each handler: either a folder below `custom-resource-handlers/dist` in
//! that package, such as `aws-logs/log-retention-handler`, or a module of the package, such as `aws-events-targets`.

use serde_json::Value;

/// The types whose second create changes nothing.
const HARMLESS_TYPES: &[&str] = &[
    // `core`, `cfn-utils-provider`: they only convert their property.
    "Custom::AWSCDKCfnJson",
    "Custom::AWSCDKCfnJsonStringify",
    // `aws-s3/auto-delete-objects-handler`, `aws-ecr/auto-delete-images-handler` and
    // `aws-synthetics/auto-delete-underlying-resources-handler`: a create does nothing.
    "Custom::S3AutoDeleteObjects",
    "Custom::ECRAutoDeleteImages",
    "Custom::SyntheticsAutoDeleteUnderlyingResources",
    // `aws-logs/log-retention-handler`: it accepts an existing log group, and sets the same retention.
    "Custom::LogRetention",
    // `aws-ec2/restrict-default-security-group-handler`: it accepts that the two rules are gone.
    "Custom::VpcRestrictDefaultSG",
    // `aws-route53/cross-account-zone-delegation-handler`: it sends an `UPSERT` of the same record.
    "Custom::CrossAccountZoneDelegation",
    // `aws-cloudfront/edge-function`: it reads a parameter.
    "Custom::CrossRegionStringParameterReader",
    // `core`, `cross-region-ssm-reader-handler`: it sets the same tags on parameters.
    "Custom::CrossRegionExportReader",
    // `aws-eks/kubectl-handler`: it runs `kubectl get`.
    "Custom::AWSCDK-EKS-KubernetesObjectValue",
    // `aws-events-targets` and `aws-opensearchservice`: they put the same policy in the same place.
    "Custom::CloudwatchLogResourcePolicy",
    "Custom::OpenSearchAccessPolicy",
];

/// The prefixes of CDK's other types, whose second create may do harm. A bucket deployment, for example, deletes the
/// objects that were added since.
const HARMFUL_TYPE_PREFIXES: &[&str] = &[
    "Custom::AWSCDK",
    "Custom::CDKBucketDeployment",
    "Custom::CrossRegionExportWriter",
    "Custom::DeleteExistingRecordSet",
    "Custom::DynamoDBReplica",
    "Custom::GluePartitionIndex",
    // `aws-s3/notifications-resource-handler`: if the bucket is in the same stack, the handler removes the
    // notifications that other stacks have added.
    "Custom::S3BucketNotifications",
    "Custom::S3ObjectCopy",
];

/// CDK's harmful handlers whose type name is generic, such as `AWS::CloudFormation::CustomResource`. A resource belongs
/// to such a handler if it has all properties of a set.
const HARMFUL_PROPERTY_SETS: &[&[&str]] = &[
    // `triggers/lambda`
    &["HandlerArn"],
    // `aws-certificatemanager/dns-validated-certificate-handler`
    &["DomainName", "HostedZoneId"],
    // `aws-stepfunctions-tasks/role-policy-handler`
    &["eksClusterId", "eksNamespace", "roleName"],
];

/// The prefixes of the API actions that only read.
const READING_VERBS: [&str; 7] = ["batchget", "describe", "get", "head", "list", "query", "scan"];
/// An action with one of these words generates something, even if its name sounds like a read, as `GetRandomPassword`
/// and `GetSessionToken` do.
const GENERATING_WORDS: [&str; 3] = ["credential", "random", "token"];

/// Credentials whose names do not reveal them, each as the prefix of an action and the suffix of a field in its
/// response.
const RETURNED_CREDENTIALS: &[(&str, &str)] = &[
    ("createactivation", "ActivationCode"),
    ("createapikey", "apiKey.id"),
    ("createapikey", "value"),
    ("createkeypair", "KeyMaterial"),
    ("decrypt", "Plaintext"),
    ("generate", "Plaintext"),
    ("getapikey", "value"),
    ("getusageplankey", "value"),
    ("listapikeys", ".id"),
];

/// What a handler does if it is asked to create a resource that exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SecondCreate {
    Harmless,
    /// The handler is one of CDK's, and may fail, overwrite or delete something.
    Harmful,
    /// cdkd does not recognize the handler, which may be the user's own.
    Unknown,
}

/// Says what a second `Create` request would do to a custom resource of this type with these properties.
pub fn second_create(type_name: &str, properties: &Value) -> SecondCreate {
    if HARMLESS_TYPES.contains(&type_name) {
        return SecondCreate::Harmless;
    }

    // An `AwsCustomResource` may have any type name, so it is also recognized by a property that CDK gives it
    // (`custom-resources/aws-custom-resource-handler`). Without the property `Create`, its create makes no call.
    if type_name == "Custom::AWS" || properties.get("InstallLatestAwsSdk").is_some() {
        let only_reads = properties.get("Create").is_none_or(|call| SdkCall::parse(call).only_reads());
        return if only_reads { SecondCreate::Harmless } else { SecondCreate::Harmful };
    }

    if is_harmful_cdk_handler(type_name, properties) { SecondCreate::Harmful } else { SecondCreate::Unknown }
}

/// Recognizes CDK's harmful handlers by their type name, or by their properties if the type name is generic.
fn is_harmful_cdk_handler(type_name: &str, properties: &Value) -> bool {
    if HARMFUL_TYPE_PREFIXES.iter().any(|prefix| type_name.starts_with(prefix)) {
        return true;
    }
    let has_generic_type = ["AWS::CloudFormation::CustomResource", "Custom::Trigger"].contains(&type_name);
    has_generic_type && HARMFUL_PROPERTY_SETS.iter().any(|names| has_all_properties(properties, names))
}

fn has_all_properties(properties: &Value, names: &[&str]) -> bool {
    names.iter().all(|name| properties.get(name).is_some())
}

/// Whether a call of an `AwsCustomResource` returns a credential as this attribute. `response_data` has all of its attributes.
pub(crate) fn returns_credential(properties: &Value, attribute: &str, response_data: &Value) -> bool {
    let mut calls = ["Create", "Update"].iter().filter_map(|name| properties.get(name)).map(SdkCall::parse);
    calls.any(|call| call.returns_credential(attribute, response_data))
}

/// The call of the AWS SDK in the property `Create` or `Update` of an `AwsCustomResource`.
struct SdkCall {
    /// The API action in lower case, because CDK accepts both `getParameter` and `GetParameter`. It is empty if the
    /// call cannot be read.
    action: String,
    /// Whether the call has the parameter `WithDecryption`, with which it reads SSM parameters.
    decrypts: bool,
}

impl SdkCall {
    /// Reads a call. Early versions of CDK write it as an object, and later versions as a JSON text.
    fn parse(call: &Value) -> Self {
        let parsed: Option<Value> = call.as_str().and_then(|text| text.parse().ok());
        let call = parsed.as_ref().unwrap_or(call);
        Self {
            action: call["action"].as_str().unwrap_or_default().to_lowercase(),
            decrypts: call["parameters"].get("WithDecryption").is_some_and(|is_on| is_on != false),
        }
    }

    fn returns_credential(&self, attribute: &str, response_data: &Value) -> bool {
        // The value of a decrypted SSM parameter is secret, unless the response shows that it is no `SecureString`.
        // The response is flattened: the attribute `Parameter.Type` has the type that belongs to `Parameter.Value`.
        if self.decrypts
            && let Some(parameter) = attribute.strip_suffix(".Value")
        {
            return response_data.get(format!("{parameter}.Type")).is_none_or(|kind| kind == "SecureString");
        }
        RETURNED_CREDENTIALS.iter().any(|(action_prefix, field_suffix)| {
            self.action.starts_with(action_prefix) && attribute.ends_with(field_suffix)
        })
    }

    fn only_reads(&self) -> bool {
        READING_VERBS.iter().any(|verb| self.action.starts_with(verb))
            && !GENERATING_WORDS.iter().any(|word| self.action.contains(word))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::SecondCreate::{Harmful, Harmless, Unknown};
    use super::*;

    fn calling(action: &str) -> Value {
        let call = json!({ "action": action, "parameters": { "WithDecryption": action == "getParameter" } });
        json!({ "Create": call.to_string(), "InstallLatestAwsSdk": false })
    }

    #[test]
    fn only_what_is_known_to_be_harmless_may_be_created_again() {
        let table = [
            ("Custom::LogRetention", json!({}), Harmless),
            ("Custom::AWS", calling("DescribeVpcsCommand"), Harmless),
            ("Custom::AWS", json!({ "Delete": "{}" }), Harmless),
            ("Custom::AWS", json!({ "Create": "{" }), Harmful),
            ("Custom::AWS", calling("getRandomPassword"), Harmful),
            ("Custom::Seed", calling("putItem"), Harmful),
            ("Custom::S3BucketNotifications", json!({ "Managed": true }), Harmful),
            ("Custom::S3BucketNotifications", json!({ "Managed": false }), Harmful),
            ("Custom::AWSCDK-EKS-KubernetesResource", json!({}), Harmful),
            ("Custom::Trigger", json!({ "HandlerArn": "f" }), Harmful),
            ("Custom::Seed", json!({}), Unknown),
        ];
        for (type_name, properties, expected) in table {
            assert_eq!(second_create(type_name, &properties), expected, "{type_name} {properties}");
        }
    }

    #[test]
    fn the_call_tells_which_attribute_is_a_credential() {
        let table = [
            ("getParameter", "Parameter.Value", json!({}), true),
            ("getParameter", "Parameter.Value", json!({ "Parameter.Type": "String" }), false),
            ("getApiKey", "value", json!({}), true),
            ("getApiKey", "name", json!({}), false),
        ];
        for (action, attribute, data, expected) in table {
            assert_eq!(
                returns_credential(&calling(action), attribute, &data),
                expected,
                "{action} {attribute}"
            );
        }
    }
}
