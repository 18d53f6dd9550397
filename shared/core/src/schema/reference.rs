//! This module knows how CloudFormation refers to a resource: by its identifier, by what `Ref` and
//! `Fn::GetAtt` return, and what it does by default with a resource that is removed.
//!
//! Three terms are kept apart here. The *identifier* is what Cloud Control calls a resource. The *physical id* (`reference`) is what
//! CloudFormation returns for `Ref`, and may differ. The *model* is the JSON object with the properties and attributes of a resource.
//! `facts` has the exceptions of single types, which are in no schema.
//!
//! For example, an `AWS::ApiGateway::Stage` has the identifier `a1b2c3|prod`, made of `RestApiId` and `StageName`. Such
//! an identifier with several parts is *compound*. The physical id of the stage is only `prod`.

use serde_json::Value;

use super::path::PropertyPath;
use super::table::Entry;
use super::{TypeSchema, lookup};
use crate::json::scalar;
use crate::name::{Account, Region};
use crate::resource_types::{self, facts};

/// Returns the identifier of a resource for Cloud Control: the values of the primary identifier, joined by
/// `|`. Returns `None` if one of them is missing or not a scalar. A type may have a text for an empty value, such as
/// `(none)` for an empty base path of API Gateway.
pub fn identifier(schema: &TypeSchema, model: &Value) -> Option<String> {
    if schema.primary_identifier.is_empty() {
        return None;
    }

    let mut parts = Vec::new();
    for path in &schema.primary_identifier {
        let part = scalar(path.first(model)?)?;
        if part.is_empty() {
            parts.push(facts(&schema.type_name).identifier.empty_identifier_part.to_owned());
        } else {
            parts.push(part);
        }
    }
    Some(parts.join("|"))
}

/// Returns what `Ref` gives for a resource that was created through Cloud Control. For most types this is the
/// identifier. For the others, the table of types or their [`facts`] say what it is.
///
/// `model` has the properties and attributes of the resource. It is used if the identifier does not contain
/// the value. A resource that CloudFormation itself created does not need this function, because its physical
/// id is what `Ref` returns.
pub fn reference(type_name: &str, identifier: &str, model: &Value) -> String {
    if let Some(reference_of) = facts(type_name).attributes.reference_of_identifier {
        return reference_of(identifier).unwrap_or_else(|| identifier.to_owned());
    }

    // For example, `Ref` returns the `GroupName` of a security group that has no `VpcId`.
    let property = match facts(type_name).attributes.reference_without {
        Some((missing, fallback)) if model.get(missing).is_none() => Some(fallback),
        _ => referred_property(type_name),
    };
    let Some(property) = property else { return identifier.to_owned() };
    if let Some(part) = identifier_part(type_name, identifier, property) {
        return part;
    }
    attribute(type_name, model, property).and_then(scalar).unwrap_or_else(|| identifier.to_owned())
}

/// Returns the identifier for Cloud Control of a resource that CloudFormation has created: the reverse of [`reference()`].
/// `reference` is its physical id. Returns `None` if neither that nor the properties contain all parts of the identifier.
pub fn identifier_of_reference(
    schema: &TypeSchema,
    account: &Account,
    region: &Region,
    reference: &str,
    properties: &Value,
) -> Option<String> {
    if let Some(identifier_of) = facts(&schema.type_name).identifier.identifier_of_reference {
        let identifier = identifier_of(account, region, reference);
        // For example, the physical id of an EventBridge rule is usually its name, and its identifier is its ARN. But
        // if CloudFormation has imported the rule, the physical id may already be that ARN. An id of the form
        // `bus|name` is not the ARN of the rule, even if its first part is an ARN.
        let is_identifier =
            identifier.starts_with("arn:") && reference.starts_with("arn:") && !reference.contains('|');
        return Some(if is_identifier { reference.to_owned() } else { identifier });
    }
    identifier_from_physical_id_and_model(schema, reference, properties)
}

/// Returns the identifier of a resource from its physical id (`reference`) and its model, or `None` if both together
/// lack a part of the identifier. Unlike `identifier_of_reference`, this function has no account and no region, and so
/// cannot build an ARN from a name. The first of these ways that works is taken:
///
/// 1. The physical id is the compound identifier itself.
/// 2. The facts of the type compute the identifier from the model, as for an EC2 route.
/// 3. The model has all parts of the identifier, as the `RestApiId` and the `StageName` of a stage.
/// 4. The physical id is the one part that the model lacks, as the generated `Id` of a Lambda permission.
/// 5. The physical id has as many parts as the identifier.
pub(crate) fn identifier_from_physical_id_and_model(
    schema: &TypeSchema,
    reference: &str,
    model: &Value,
) -> Option<String> {
    let type_name = schema.type_name.as_str();
    if is_compound_identifier(schema, reference, model) {
        return Some(reference.to_owned());
    }

    if !reference.contains('|')
        && let Some(identifier_of) = facts(type_name).identifier.identifier_of_properties
        && let Some(identifier) = identifier_of(model)
    {
        return Some(identifier);
    }

    let mut model = model_with_computed_part(type_name, reference, model);
    // In the third way, the identifier from the model counts only if `Ref` would give this physical id for it. The two
    // are compared through `reference`, because the physical id may have another form than the properties. For example,
    // the physical id of a DNS record is its name without the last dot.
    if let Some(from_model) = identifier(schema, &model)
        && self::reference(type_name, &from_model, &model) == reference
    {
        return Some(from_model);
    }

    // In the fourth way, the physical id is put into the model as one part of the identifier.
    if let Some(property) = property_with_physical_id(schema)
        && let Some(members) = model.as_object_mut()
    {
        members.insert(property.to_owned(), reference.into());
    }
    if let Some(with_physical_id) = identifier(schema, &model) {
        return Some(with_physical_id);
    }

    // The model of a plan does not have all values yet. Then the fifth way takes a physical id that has enough parts.
    let has_all_parts = schema.primary_identifier.len() == schema.split_identifier(reference).count();
    has_all_parts.then(|| reference.to_owned())
}

/// Returns a copy of the model. For some types, it gets a missing part of the identifier that can be computed from the physical id.
fn model_with_computed_part(type_name: &str, reference: &str, model: &Value) -> Value {
    let mut completed = model.clone();
    if let Some(compute_part) = facts(type_name).identifier.missing_identifier_part
        && let Some((name, value)) = compute_part(reference, model)
        && let Some(members) = completed.as_object_mut()
    {
        members.entry(name).or_insert(value.into());
    }
    completed
}

/// Returns the property whose value is the physical id. That is the property which the schema names for `Ref`, or else
/// the only part of the identifier. Of several parts, it is the only part that AWS generates, because the template has
/// the other parts.
fn property_with_physical_id(schema: &TypeSchema) -> Option<&str> {
    if let Some(property) = &schema.reference {
        return Some(property.as_str());
    }
    if let [only_part] = schema.primary_identifier.as_slice() {
        return Some(only_part.top());
    }

    let generated_parts: Vec<&PropertyPath> =
        schema.primary_identifier.iter().filter(|path| schema.is_read_only(path)).collect();
    let [only_generated_part] = generated_parts[..] else { return None };
    Some(only_generated_part.top())
}

/// Whether a physical id is the compound identifier of the resource, such as `a1b2c3|prod`. The id must have the right
/// number of parts, and each part must equal its property in the model. A property that the model lacks is not checked.
pub(crate) fn is_compound_identifier(schema: &TypeSchema, id: &str, model: &Value) -> bool {
    let parts: Vec<&str> = id.split('|').collect();
    let identifier_paths = &schema.primary_identifier;
    if identifier_paths.len() < 2 || identifier_paths.len() != parts.len() {
        return false;
    }

    for (path, part) in identifier_paths.iter().zip(parts) {
        if let Some(in_model) = path.first(model).and_then(scalar)
            && in_model != part
        {
            return false;
        }
    }
    true
}

/// Whether [`reference()`] may need the model for this type.
pub(crate) fn refers_by_property(type_name: &str) -> bool {
    referred_property(type_name).is_some() || facts(type_name).attributes.reference_without.is_some()
}

/// Returns the property that `Ref` returns for a type, if that is not the identifier.
fn referred_property(type_name: &str) -> Option<&'static str> {
    Entry::find(type_name)?.schema()?.reference.as_deref()
}

/// Returns the identifier that a resource has after an update to these `properties`. It differs from the old
/// `identifier` only for the few types whose update may change a part of the identifier, such as the `Type` of a DNS
/// record.
pub(crate) fn identifier_after_update(type_name: &str, identifier: String, properties: &Value) -> String {
    let changeable_parts = facts(type_name).identifier.changing_identifier;
    if changeable_parts.is_empty() {
        return identifier;
    }
    let schema = lookup(type_name).unwrap_or_default();
    let TypeSchema { primary_identifier: names, required, .. } = &*schema;
    // A resource state that another tool has written may lack its properties. They would give empty parts, so the old
    // identifier is kept.
    if required.iter().any(|name| properties.get(name).is_none()) {
        return identifier;
    }

    // Only the last part can contain a `|` itself, so it gets the whole rest of the identifier.
    let mut parts = Vec::new();
    for (name, part) in names.iter().zip(identifier.splitn(names.len(), '|')) {
        if changeable_parts.contains(&name.top()) {
            parts.push(scalar(&properties[name.top()]).unwrap_or_default());
        } else {
            parts.push(part.to_owned());
        }
    }
    if parts.len() == names.len() { parts.join("|") } else { identifier }
}

/// Returns the value of a property in a compound identifier. Returns `None` if the identifier does not
/// contain the property, or if a value contains a `|` itself, so that the parts cannot be separated.
fn identifier_part(type_name: &str, identifier: &str, property: &str) -> Option<String> {
    let schema = lookup(type_name)?;
    let names = &schema.primary_identifier;
    let parts: Vec<&str> = identifier.split('|').collect();
    let position = names.iter().position(|name| name.to_string() == property)?;
    if parts.len() != names.len() {
        return None;
    }
    parts.get(position).map(|part| (*part).to_owned())
}

/// Returns the value of `Fn::GetAtt` from the properties and attributes of a resource. A dot in the name
/// leads into an object (`Endpoint.Address`), unless the model has a key with exactly this name.
pub fn attribute<'m>(type_name: &str, model: &'m Value, name: &str) -> Option<&'m Value> {
    let value = match find_in_model(model, name) {
        Some(value) => value,
        None => find_in_model(model, property_of_alias(type_name, name)?)?,
    };
    if value.is_null() { None } else { Some(value) }
}

fn find_in_model<'m>(model: &'m Value, name: &str) -> Option<&'m Value> {
    if let Some(value) = model.get(name) {
        return Some(value);
    }

    let mut value = model;
    for segment in name.split('.') {
        value = value.get(segment)?;
    }
    Some(value)
}

/// Returns the property that `Fn::GetAtt` reads for an attribute that has another name.
fn property_of_alias(type_name: &str, attribute: &str) -> Option<&'static str> {
    let aliases = facts(type_name).attributes.attribute_aliases;
    let (_, property) = aliases.iter().find(|(alias, _)| *alias == attribute)?;
    Some(*property)
}

/// Whether `Fn::GetAtt` finds a property under this other name.
pub(super) fn has_alias(type_name: &str, attribute: &str) -> bool {
    property_of_alias(type_name, attribute).is_some()
}

/// Returns the attributes of a type that are secrets generated by AWS. Their values are never stored.
pub(crate) fn minted_secrets(type_name: &str) -> &'static [&'static str] {
    facts(type_name).attributes.minted_secrets
}

/// Whether a text, such as a record, contains the name of a type that has `minted_secrets`. A scrub asks this to decide
/// whether it has to parse the whole record.
pub(crate) fn mentions_type_with_minted_secrets(text: &[u8]) -> bool {
    let mut minting = resource_types::all().filter(|facts| !facts.attributes.minted_secrets.is_empty());
    minting.any(|facts| memchr::memmem::find(text, facts.name.as_bytes()).is_some())
}

/// What CloudFormation does with a removed resource that has no `DeletionPolicy`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DefaultDeletion {
    Delete,
    /// CloudFormation takes a snapshot and keeps it when it deletes the resource.
    Snapshot,
}

/// Returns the deletion policy of a resource whose template has none.
pub(crate) fn default_deletion_policy(type_name: &str, properties: &Value) -> DefaultDeletion {
    if facts(type_name).delete.leaves_snapshot.is_some_and(|leaves| leaves(properties)) {
        DefaultDeletion::Snapshot
    } else {
        DefaultDeletion::Delete
    }
}

/// The attribute that a VPC gets only after its create, from an `AWS::EC2::VPCCidrBlock`. An empty value is therefore not recorded,
/// and the attribute is read later.
pub(crate) const ATTRIBUTE_ADDED_AFTER_CREATE: &str = "Ipv6CidrBlocks";

/// Returns the names of the properties that the state record keeps as attributes: the read-only ones, the identifiers and the name.
pub fn names_of_attributes(schema: &TypeSchema) -> impl Iterator<Item = &str> {
    let names = schema
        .read_only
        .iter()
        .chain(&schema.primary_identifier)
        .chain(schema.additional_identifiers.iter().flatten())
        .map(PropertyPath::top);
    names.chain(schema.name.iter().map(|naming| naming.property.as_str()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_identifier_joins_the_primary_identifier() {
        for (type_name, model, want) in [
            ("AWS::S3::Bucket", json!({"BucketName": "b"}), Some("b")),
            ("AWS::ApiGateway::Resource", json!({"ResourceId": "r", "RestApiId": "a"}), Some("a|r")),
            ("AWS::ApiGateway::Deployment", json!({"DeploymentId": "d", "RestApiId": "a"}), Some("d|a")),
            ("AWS::IAM::RolePolicy", json!({"RoleName": "r", "PolicyName": "p"}), Some("p|r")),
            (
                "AWS::AppConfig::HostedConfigurationVersion",
                json!({"ApplicationId": "a", "ConfigurationProfileId": "p", "VersionNumber": 7}),
                Some("a|p|7"),
            ),
            ("AWS::S3::StorageLens", json!({"StorageLensConfiguration": {"Id": "lens"}}), Some("lens")),
            ("AWS::ApiGateway::Resource", json!({"ResourceId": "r"}), None),
            ("AWS::S3::Bucket", json!({"BucketName": {"Ref": "X"}}), None),
            ("AWS::CloudFormation::Macro", json!({}), None),
        ] {
            let schema = lookup(type_name).unwrap_or_default();
            assert_eq!(identifier(&schema, &model).as_deref(), want, "{type_name} {model}");
        }
    }

    #[test]
    fn a_physical_id_of_cloudformation_leads_to_the_identifier() {
        let account = "123456789012".parse().unwrap();
        let region = "eu-west-1".parse().unwrap();
        let rule = "arn:aws:events:eu-west-1:123456789012:rule";
        for (type_name, reference, properties, want) in [
            ("AWS::S3::Bucket", "b", json!({}), Some("b")),
            ("AWS::Lambda::Permission", "s", json!({ "FunctionName": "f" }), Some("f|s")),
            ("AWS::ApiGateway::Resource", "r", json!({ "RestApiId": "a", "PathPart": "p" }), Some("a|r")),
            (
                "AWS::ApiGateway::Method",
                "Stack-Get-1X",
                json!({ "RestApiId": "a", "ResourceId": "r", "HttpMethod": "GET" }),
                Some("a|r|GET"),
            ),
            ("AWS::Events::Rule", "bus|nightly", json!({}), Some(&format!("{rule}/bus/nightly"))),
            ("AWS::EC2::EIP", "1.2.3.4", json!({}), None),
            ("AWS::EC2::EIP", "1.2.3.4|eipalloc-1", json!({}), Some("1.2.3.4|eipalloc-1")),
            (
                "AWS::EC2::Route",
                "rtb-1|0.0.0.0/0",
                json!({ "RouteTableId": "rtb-1" }),
                Some("rtb-1|0.0.0.0/0"),
            ),
            (
                "AWS::Route53::RecordSet",
                "a.example.com",
                json!({ "Name": "a.example.com", "HostedZoneId": "Z1", "Type": "A" }),
                Some("a.example.com|Z1|A|"),
            ),
            (
                "AWS::ApplicationAutoScaling::ScalingPolicy",
                "arn:p",
                json!({ "ScalingTargetId": "service/c/s|ecs:service:DesiredCount|ecs" }),
                Some("arn:p|ecs:service:DesiredCount"),
            ),
        ] {
            let schema = lookup(type_name).unwrap();
            let found = identifier_of_reference(&schema, &account, &region, reference, &properties);
            assert_eq!(found.as_deref(), want, "{type_name}");
        }
    }

    #[test]
    fn ref_returns_the_identifier_or_a_property() {
        let rule = "arn:aws:events:eu-west-1:123456789012:rule";
        for (type_name, identifier, model, want) in [
            ("AWS::S3::Bucket", "b", json!({}), "b"),
            ("AWS::SQS::Queue", "https://sqs/q", json!({}), "https://sqs/q"),
            ("AWS::ApiGateway::Resource", "api|res", json!({}), "res"),
            ("AWS::ApiGateway::Deployment", "dep|api", json!({}), "dep"),
            ("AWS::ApiGateway::Method", "api|res|GET", json!({}), "api|res|GET"),
            ("AWS::ApiGateway::Authorizer", "api|auth", json!({}), "auth"),
            ("AWS::ApiGatewayV2::Authorizer", "auth|api", json!({}), "auth"),
            ("AWS::ApiGatewayV2::Stage", "api|$default", json!({}), "$default"),
            ("AWS::AppConfig::HostedConfigurationVersion", "a|p|7", json!({}), "7"),
            ("AWS::AppSync::ApiKey", "api|key", json!({"Arn": "arn:key"}), "arn:key"),
            ("AWS::Batch::JobDefinition", "jobs", json!({"JobDefinitionArn": "arn:jobs:1"}), "arn:jobs:1"),
            ("AWS::Cognito::UserPoolClient", "pool|client", json!({}), "client"),
            ("AWS::EC2::EIP", "1.2.3.4|eipalloc-1", json!({}), "1.2.3.4"),
            ("AWS::ECS::Service", "arn:service|cluster", json!({}), "arn:service"),
            ("AWS::Lambda::Permission", "function|statement", json!({}), "statement"),
            ("AWS::Route53::RecordSet", "a.example.com|Z1|A|", json!({}), "a.example.com"),
            // If a value contains the separator, the model decides.
            ("AWS::Glue::Table", "1|db|odd|name", json!({"Name": "odd|name"}), "odd|name"),
            ("AWS::Glue::Table", "1|db|odd|name", json!({}), "1|db|odd|name"),
            ("AWS::WAFv2::WebACL", "name|id|REGIONAL", json!({}), "name|id|REGIONAL"),
            ("AWS::Events::Rule", &format!("{rule}/nightly"), json!({}), "nightly"),
            ("AWS::Events::Rule", &format!("{rule}/bus/nightly"), json!({}), "bus|nightly"),
            (
                "AWS::Events::Rule",
                &format!("{rule}/aws.partner/x.com/1/n"),
                json!({}),
                "aws.partner/x.com/1|n",
            ),
            ("AWS::Events::Rule", "nightly", json!({}), "nightly"),
            ("Custom::Thing", "anything", json!({}), "anything"),
        ] {
            assert_eq!(reference(type_name, identifier, &model), want, "{type_name} {identifier}");
        }
    }

    #[test]
    fn only_reviewed_types_have_an_identifier_that_an_update_changes() {
        for schema in super::super::type_names().filter_map(lookup).filter(|schema| schema.mutable()) {
            let is_fixed = |path: &&PropertyPath| schema.is_create_only(path) || schema.is_read_only(path);
            let mut changing: Vec<_> = schema
                .primary_identifier
                .iter()
                .filter(|path| !is_fixed(path))
                .map(PropertyPath::top)
                .collect();
            changing.sort_unstable();
            assert_eq!(
                changing,
                facts(&schema.type_name).identifier.changing_identifier,
                "{}",
                schema.type_name
            );
        }
        let weighted = json!({ "Name": "other form.", "Type": "AAAA", "SetIdentifier": "blue" });
        assert_eq!(
            identifier_after_update("AWS::Route53::RecordSet", "a|Z|A|".into(), &weighted),
            "a|Z|AAAA|blue"
        );
    }

    /// What `Ref` returns has to be a part of the identifier, or an attribute.
    #[test]
    fn tables_agree_with_the_schemas() {
        for (type_name, property) in
            resource_types::all().filter_map(|facts| Some((facts.name, facts.attributes.reference?)))
        {
            let schema = lookup(type_name).unwrap_or_default();
            let is_part = schema.primary_identifier.iter().any(|path| path.to_string() == *property);
            let read_only = schema.read_only.iter().any(|path| path.to_string() == *property);
            assert!(is_part || read_only || type_name == "AWS::S3Tables::Table", "{type_name} {property}");
        }
    }

    #[test]
    fn an_attribute_is_found_by_its_name_or_path() {
        let model = json!({"Arn": "a", "Endpoint": {"Address": "h", "Port": "1"}, "Nested.Key": "k", "No": null,
            "ClusterIdentifier": "c"});
        for (type_name, name, want) in [
            ("AWS::SQS::Queue", "Arn", Some("a")),
            ("AWS::RDS::DBInstance", "Endpoint.Address", Some("h")),
            ("AWS::X::Y", "Nested.Key", Some("k")),
            ("AWS::X::Y", "Endpoint.Missing", None),
            ("AWS::X::Y", "No", None),
            ("AWS::Redshift::Cluster", "Id", Some("c")),
            ("AWS::X::Y", "Id", None),
        ] {
            assert_eq!(
                attribute(type_name, &model, name).and_then(Value::as_str),
                want,
                "{type_name} {name}"
            );
        }
    }

    #[test]
    fn secrets_that_aws_generates_are_known() {
        assert_eq!(minted_secrets("AWS::Cognito::UserPoolClient"), ["ClientSecret"]);
        assert!(minted_secrets("AWS::S3::Bucket").is_empty());
    }

    #[test]
    fn rds_leaves_a_snapshot_by_default() {
        use DefaultDeletion::{Delete, Snapshot};
        for (type_name, properties, want) in [
            ("AWS::RDS::DBCluster", json!({}), Snapshot),
            ("AWS::RDS::DBInstance", json!({}), Snapshot),
            ("AWS::RDS::DBInstance", json!({"DBClusterIdentifier": null}), Snapshot),
            ("AWS::RDS::DBInstance", json!({"DBClusterIdentifier": "c"}), Delete),
            ("AWS::S3::Bucket", json!({}), Delete),
        ] {
            assert_eq!(default_deletion_policy(type_name, &properties), want, "{type_name} {properties}");
        }
    }

    #[test]
    fn the_generated_ids_of_old_stacks_do_not_hide_their_resources() {
        for (type_name, properties, expected) in [
            ("AWS::S3::BucketPolicy", json!({ "Bucket": "files" }), "files"),
            (
                "AWS::EC2::Route",
                json!({ "RouteTableId": "rtb-1", "DestinationIpv6CidrBlock": "::/0" }),
                "rtb-1|::/0",
            ),
            (
                "AWS::EC2::VPCGatewayAttachment",
                json!({ "VpcId": "vpc-1", "InternetGatewayId": "igw-1" }),
                "IGW|vpc-1",
            ),
            (
                "AWS::ApiGateway::BasePathMapping",
                json!({ "DomainName": "example.com" }),
                "example.com|(none)",
            ),
        ] {
            let found = identifier_from_physical_id_and_model(
                &lookup(type_name).unwrap(),
                "Web-Thing-1A2B3C4D5E6F7",
                &properties,
            );
            assert_eq!(found.as_deref(), Some(expected));
        }
    }
}
