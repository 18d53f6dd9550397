//! Facts about the custom resource handlers of `aws-cdk-lib` 2.276.
//!
//! [`is_second_create_harmless`] says whether a handler can safely get a second `Create`. That happens when a stack
//! returns to CloudFormation, which cannot import a custom resource. [`is_delete_harmless`] says whether its `Delete`
//! loses no data. A handler that is not listed here may do anything. [`returns_credential`] says which attributes of an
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

/// The types whose delete removes only what a create makes again. The [companions](super::companions) are judged there.
const STATELESS_TYPES: &[&str] = &[
    "Custom::AWSCDK-EKS-FargateProfile",
    "Custom::AWSCDK-EKS-KubernetesObjectValue",
    "Custom::AWSCDK-EKS-KubernetesPatch",
    "Custom::AWSCDKCfnJson",
    "Custom::AWSCDKCfnJsonStringify",
    "Custom::AWSCDKOpenIdConnectProvider",
    "Custom::CloudwatchLogResourcePolicy",
    "Custom::CrossAccountZoneDelegation",
    "Custom::CrossRegionExportReader",
    "Custom::CrossRegionExportWriter",
    "Custom::CrossRegionStringParameterReader",
    "Custom::DeleteExistingRecordSet",
    "Custom::GluePartitionIndex",
    "Custom::S3ObjectCopy",
    "Custom::Trigger",
    "Custom::VpcRestrictDefaultSG",
    // Construct libraries build or copy artifacts, or edit a key policy, with these.
    "Custom::CDKContainerImageBuild",
    "Custom::CDKECRDeployment",
    "Custom::CDKNodejsBuild",
    "Custom::CDKSociIndexBuild",
    "Custom::KmsKeyPolicyUpdater",
    "Custom::TemplateWriter",
];

/// The kinds of Kubernetes objects that own no volume and no other objects with one.
const STATELESS_KUBERNETES_KINDS: &str = "ClusterRole ClusterRoleBinding ConfigMap CronJob DaemonSet Deployment \
    HorizontalPodAutoscaler Ingress Job NetworkPolicy PodDisruptionBudget Role RoleBinding Service ServiceAccount";

/// CDK's stateless handlers whose type name is `AWS::CloudFormation::CustomResource`. A resource belongs to such a
/// handler if it has all properties of a set.
const STATELESS_PROPERTY_SETS: &[&[&str]] = &[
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

/// Whether this is the type of a custom resource, which a Lambda function or an SNS topic creates.
pub fn is_custom(type_name: &str) -> bool {
    type_name.starts_with("Custom::") || type_name == "AWS::CloudFormation::CustomResource"
}

/// Whether it is known that a second `Create` request for a custom resource changes nothing.
pub fn is_second_create_harmless(type_name: &str, properties: &Value) -> bool {
    HARMLESS_TYPES.contains(&type_name) || only_reads_in("Create", type_name, properties)
}

/// Whether it is known that the `Delete` request for a custom resource loses no data.
pub(crate) fn is_delete_harmless(type_name: &str, properties: &Value) -> bool {
    match type_name {
        "AWS::CloudFormation::CustomResource" => {
            STATELESS_PROPERTY_SETS.iter().any(|names| has_all_properties(properties, names))
        }
        "Custom::AWSCDK-EKS-KubernetesResource" => has_only_stateless_objects(&properties["Manifest"]),
        _ => STATELESS_TYPES.contains(&type_name) || only_reads_in("Delete", type_name, properties),
    }
}

/// Whether a resource is an `AwsCustomResource` that only reads in a request, or makes no call in it. Such a resource may have any
/// type name, so it is also recognized by a property that CDK gives it (`custom-resources/aws-custom-resource-handler`).
fn only_reads_in(request: &str, type_name: &str, properties: &Value) -> bool {
    let calls_sdk = type_name == "Custom::AWS" || properties.get("InstallLatestAwsSdk").is_some();
    calls_sdk && properties.get(request).is_none_or(|call| SdkCall::parse(call).only_reads())
}

/// `manifest` is the JSON text of a list of Kubernetes objects.
fn has_only_stateless_objects(manifest: &Value) -> bool {
    let Ok(objects) = serde_json::from_str::<Vec<Value>>(manifest.as_str().unwrap_or_default()) else {
        return false;
    };
    objects.iter().all(|object| STATELESS_KUBERNETES_KINDS.split(' ').any(|kind| object["kind"] == kind))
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

    use super::*;

    fn calling(action: &str) -> Value {
        let call = json!({ "action": action, "parameters": { "WithDecryption": action == "getParameter" } });
        json!({ "Create": call.to_string(), "InstallLatestAwsSdk": false })
    }

    #[test]
    fn only_what_is_known_to_be_harmless_may_be_created_again() {
        let table = [
            ("Custom::LogRetention", json!({}), true),
            ("Custom::AWS", calling("DescribeVpcsCommand"), true),
            ("Custom::AWS", json!({ "Delete": "{}" }), true),
            ("Custom::AWS", json!({ "Create": "{" }), false),
            ("Custom::AWS", calling("getRandomPassword"), false),
            ("Custom::Seed", calling("putItem"), false),
            ("Custom::S3BucketNotifications", json!({ "Managed": true }), false),
            ("Custom::S3BucketNotifications", json!({ "Managed": false }), false),
            ("Custom::AWSCDK-EKS-KubernetesResource", json!({}), false),
            ("Custom::Trigger", json!({ "HandlerArn": "f" }), false),
            ("Custom::Seed", json!({}), false),
        ];
        for (type_name, properties, expected) in table {
            assert_eq!(
                is_second_create_harmless(type_name, &properties),
                expected,
                "{type_name} {properties}"
            );
        }
    }

    #[test]
    fn only_what_is_known_to_be_harmless_may_be_deleted_without_consent() {
        let manifest =
            |kind: &str| json!({ "Manifest": json!([{ "kind": "Service" }, { "kind": kind }]).to_string() });
        let table = [
            ("Custom::Trigger", json!({}), true),
            ("Custom::Seed", calling("putItem"), true),
            ("Custom::AWS", json!({ "Delete": { "action": "deleteTable" } }), false),
            ("AWS::CloudFormation::CustomResource", json!({ "HandlerArn": "f" }), true),
            ("AWS::CloudFormation::CustomResource", json!({ "Database": "shop" }), false),
            ("Custom::AWSCDK-EKS-KubernetesResource", manifest("Deployment"), true),
            ("Custom::AWSCDK-EKS-KubernetesResource", manifest("Namespace"), false),
            ("Custom::AWSCDK-EKS-HelmChart", json!({}), false),
        ];
        for (type_name, properties, expected) in table {
            assert_eq!(is_delete_harmless(type_name, &properties), expected, "{type_name} {properties}");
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
