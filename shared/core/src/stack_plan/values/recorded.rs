//! Evaluates `Ref` and `Fn::GetAtt` for deployed resources, from the ids, properties and attributes in the state record.
//!
//! The template evaluator calls [`Recorded`] for each such reference. A resource that is not recorded yet gives an unknown value.
//! "The command line tool" is the separate npm tool `cdkd`, whose records cdkd can read too. It is not `cdkdctl`.

use serde_json::Value;

use crate::address::ResourceAddress;
use crate::error::{Code, Error, Result, nearest};
use crate::name::{PhysicalId, ResourceType};
use crate::provider::single_resource_stack;
use crate::provider::tool_identifier;
use crate::resource_types::facts;
use crate::schema::{self, ATTRIBUTE_ADDED_AFTER_CREATE, names_of_attributes};
use crate::secrets::{attribute_store, placeholders};
use crate::state::{Record, ResourceState};
use crate::template::Resources;
use crate::value::{GeneratedSecret, MASK, Node, Piece, Reason, Secret, Text};

/// The resources of a record. A resource that is not on record does not exist yet.
pub struct Recorded<'r>(pub &'r Record);

impl Resources for Recorded<'_> {
    fn reference(&self, address: &ResourceAddress) -> Node {
        match self.0.view(address) {
            Some(state) => reference(state),
            None => unknown_until_deployed(address, None),
        }
    }

    fn attribute(&self, address: &ResourceAddress, name: &str) -> Result<Node> {
        match self.0.view(address) {
            Some(state) => attribute(address, state, name),
            None => Ok(unknown_until_deployed(address, Some(name))),
        }
    }
}

/// Like [`Recorded`], but a missing attribute is unknown instead of an error, because an update may add it.
pub(crate) struct RecordedSoFar<'r>(pub &'r Record);

impl Resources for RecordedSoFar<'_> {
    fn reference(&self, address: &ResourceAddress) -> Node {
        Recorded(self.0).reference(address)
    }

    fn attribute(&self, address: &ResourceAddress, name: &str) -> Result<Node> {
        Ok(Recorded(self.0)
            .attribute(address, name)
            .unwrap_or_else(|_| unknown_until_deployed(address, Some(name))))
    }
}

/// Returns the unknown value that stands for a `Ref` or an attribute until its resource is deployed.
pub(crate) fn unknown_until_deployed(address: &ResourceAddress, attribute: Option<&str>) -> Node {
    Node::Unknown(Reason::Pending { address: address.to_owned(), attribute: attribute.map(str::to_owned) })
}

/// Returns the value of `Ref`.
pub(crate) fn reference(state: &ResourceState) -> Node {
    let type_name = state.type_name();

    // For a resource that cdkd deploys in parts, such as a policy on several roles, the recorded id is the `Ref`.
    if schema::is_expanded(type_name) {
        return Node::text(state.id());
    }
    if let Some(secret) = secret_reference(state) {
        return secret;
    }

    if state.is_by_cloud_control() {
        return Node::text(schema::reference(type_name, state.id(), &model_for_reference(state)));
    }
    // Cloud Control has not created the resource, so its physical id is normally the `Ref` already. But for some types,
    // the command line tool records the id in another form, which has to be converted.
    match tool_identifier(state) {
        Some(identifier) => {
            Node::text(schema::reference(type_name, &identifier, &model_for_reference(state)))
        }
        None => Node::text(state.id()),
    }
}

/// Returns the `Ref` as a secret if it is an attribute that AWS has generated (minted) as a secret. For example, the
/// `Ref` of an AppSync API key is its ARN, which contains the key. Returns `None` for other types.
fn secret_reference(state: &ResourceState) -> Option<Node> {
    let type_name = state.type_name();
    let name = facts(type_name).attributes.reference?;
    if !schema::minted_secrets(type_name).contains(&name) {
        return None;
    }
    let no_address = ResourceAddress::detached();
    attribute(no_address, state, name).ok()
}

/// Returns the properties and attributes from which `Ref` is computed, or null if the identifier is enough for that.
fn model_for_reference(state: &ResourceState) -> Value {
    let type_name = state.type_name();
    if !schema::refers_by_property(type_name) {
        return Value::Null;
    }

    // For some types, the `Ref` depends on whether the template sets a property. That of a security group is its
    // `GroupName` if the template has no `VpcId`. The model also has the attributes, where AWS may have returned a
    // `VpcId` anyway. So that value is removed.
    let mut model = state.model();
    if let Some((deciding_property, _)) = facts(type_name).attributes.reference_without
        && state.properties().get(deciding_property).is_none()
        && let Some(members) = model.as_object_mut()
    {
        members.shift_remove(deciding_property);
    }
    model
}

/// Returns the value of `Fn::GetAtt`. It comes from the attributes that AWS has returned, or else from the property of
/// the same name that cdkd has sent.
///
/// A returned value is plain text, even if it looks like a dynamic reference (requirement S15). If a secret is masked
/// in it, the secret is read from the resource when it is needed (requirement S16). A sent value keeps its references
/// to secrets.
pub(crate) fn attribute(address: &ResourceAddress, state: &ResourceState, name: &str) -> Result<Node> {
    if let Some(secret) = single_resource_stack::secret_attribute(state, name) {
        return Ok(secret_to_node(secret));
    }

    let type_name = state.type_name();
    let is_custom = schema::is_custom(type_name);
    let returned =
        state.stored_attributes().and_then(|attributes| schema::attribute(type_name, attributes, name));
    // A custom resource has only the attributes that its handler returned.
    let sent = if is_custom { None } else { schema::attribute(type_name, state.properties(), name) };

    // For example, a property is a reference to Secrets Manager, and the recorded attribute has the same text. As a
    // returned value, that reference would be plain text. So a returned value is used only if it differs from the sent
    // value.
    if let Some(returned) = returned
        && sent != Some(returned)
    {
        return Ok(returned_value_to_node(returned, type_name, identifier_for_secrets(state), name));
    }
    if let Some(sent) = sent {
        // `lift_part` parses the references to secrets, with the record's notes on which parts of a text are secret.
        return Ok(placeholders::lift_part(sent, state.cdkd_metadata().texts.as_ref()));
    }

    if state.is_unfinished() {
        // The resource is still being created, and AWS does not return this attribute yet.
        return Ok(unknown_until_deployed(address, Some(name)));
    }

    Err(missing_attribute(address, state, name))
}

/// Returns the identifier with which a masked value of a resource is fetched again later. For a custom resource that is
/// `answered`, the id of the handler's last response.
fn identifier_for_secrets(state: &ResourceState) -> &str {
    if schema::is_custom(state.type_name()) {
        return state.cdkd_metadata().answered.as_str().unwrap_or_default();
    }
    state.cloud_control_id().unwrap_or(PhysicalId::unknown()).as_str()
}

/// Returns the error for an `Fn::GetAtt` of an attribute that is not recorded.
fn missing_attribute(address: &ResourceAddress, state: &ResourceState, name: &str) -> Error {
    let type_name = state.type_name();
    let error =
        Error::new(Code::UnresolvedReference, format!("{type_name} `{address}` has no attribute `{name}`"))
            .detail("logicalId", address)
            .detail("attribute", name);

    match missing_attribute_hint(address, state, name) {
        Some(hint) => error.hint(hint),
        None => error,
    }
}

fn missing_attribute_hint(address: &ResourceAddress, state: &ResourceState, name: &str) -> Option<String> {
    if state.is_imported() && state.changed_by_hand().next().is_some() {
        return Some(format!(
            "the imported `{address}` does not match the template yet. Deploy once without using this \
             attribute, and then add the reference again"
        ));
    }
    if has_only_used_attributes(state) {
        return Some(format!(
            "when the stack was adopted from CloudFormation, cdkd stored only the attributes that were in \
             use. Change a property of `{address}` in the same deploy, so that it returns this attribute \
             too"
        ));
    }

    let model = if schema::is_custom(state.type_name()) {
        state.stored_attributes().cloned().unwrap_or_default()
    } else {
        state.model()
    };
    let attribute_names: Vec<&str> = model.as_object()?.keys().map(String::as_str).collect();
    let similar_name = nearest(name, attribute_names)?;
    Some(format!("did you mean `{similar_name}`?"))
}

/// Whether an adoption has recorded only the attributes that were in use. That happens where Cloud Control cannot tell
/// the attributes: for a custom resource, and for a resource that CloudFormation manages.
fn has_only_used_attributes(state: &ResourceState) -> bool {
    if schema::is_custom(state.type_name()) {
        state.is_imported() || is_in_cloudformation(state)
    } else {
        state.is_imported() && is_in_cloudformation(state)
    }
}

/// Whether a CloudFormation stack manages the resource.
fn is_in_cloudformation(state: &ResourceState) -> bool {
    state.stack().is_some()
}

/// Whether an attribute that is missing from the record can be read through Cloud Control. A valid attribute may be
/// missing for three reasons:
///
/// - cdkd records the `more_attributes` of a schema, such as the `Port` of an `AWS::DocDB::DBCluster`, only when a
///   template asks for them.
/// - The command line tool does not record all attributes.
/// - Another resource adds the attribute later. That is the case for `Ipv6CidrBlocks` of a VPC
///   (`ATTRIBUTE_ADDED_AFTER_CREATE`).
pub(crate) fn can_read_missing_attribute(state: &ResourceState, name: &str) -> bool {
    if is_in_cloudformation(state) || state.is_unfinished() {
        return false;
    }
    let Some(schema) = schema::lookup(state.type_name()) else { return false };
    if !schema.provisionable() {
        return false;
    }

    let top_level_name = name.split('.').next().unwrap_or_default();
    let is_read_on_demand =
        schema.more_attributes.iter().any(|attribute_name| attribute_name == top_level_name);
    if is_read_on_demand {
        return true;
    }

    let may_be_from_command_line_tool = !state.is_by_cloud_control();
    let may_be_missing = may_be_from_command_line_tool || name == ATTRIBUTE_ADDED_AFTER_CREATE;
    may_be_missing && names_of_attributes(&schema).any(|attribute_name| attribute_name == top_level_name)
}

/// Returns the attributes that `error` reports as missing and that can be read from AWS, each with the address of its
/// resource. It relies on the details `logicalId` and `attribute`, which `missing_attribute` sets.
pub(crate) fn readable_missing_attributes(record: &Record, error: &Error) -> Vec<(ResourceAddress, String)> {
    error
        .single_errors()
        .iter()
        .filter_map(|single_error| readable_missing_attribute(record, single_error))
        .collect()
}

fn readable_missing_attribute(record: &Record, error: &Error) -> Option<(ResourceAddress, String)> {
    if error.code() != Code::UnresolvedReference {
        return None;
    }
    let address = error.details().get("logicalId")?.as_str()?;
    let name = error.details().get("attribute")?.as_str()?;

    let state = record.view(address)?;
    if !can_read_missing_attribute(state, name) {
        return None;
    }
    Some((address.into(), name.to_owned()))
}

/// Converts a value that AWS or a handler has returned. A masked text becomes a secret that is read from its resource.
/// A reference to the attribute store becomes a secret that is read from that store. Any other text is plain.
///
/// `type_name`, `identifier` and `attribute` say where a masked text is read. `attribute` grows into a path on the way
/// down, such as `Nested.List.1`.
fn returned_value_to_node(
    value: &Value,
    type_name: &ResourceType,
    identifier: &str,
    attribute: &str,
) -> Node {
    let child_to_node = |item: &Value, key: &str| {
        returned_value_to_node(item, type_name, identifier, &format!("{attribute}.{key}"))
    };
    match value {
        Value::String(text) if attribute_store::store_named_in(text).is_some() => {
            Node::Text(attribute_store::pieces(text))
        }
        Value::String(text) if text.contains(MASK) => {
            let minted = GeneratedSecret {
                type_name: type_name.to_string(),
                identifier: identifier.to_owned(),
                attribute: attribute.to_owned(),
            };
            secret_to_node(Secret { token: text.clone(), minted: Some(minted), ..Secret::default() })
        }
        Value::Array(items) => {
            let items = items.iter().enumerate();
            Node::List(items.map(|(index, item)| child_to_node(item, &index.to_string())).collect())
        }
        Value::Object(map) => {
            Node::Map(map.iter().map(|(key, item)| (key.clone(), child_to_node(item, key))).collect())
        }
        plain => Node::literal(plain),
    }
}

fn secret_to_node(secret: Secret) -> Node {
    let mut text = Text::default();
    text.push(Piece::Secret(secret));
    Node::Text(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::provider::{identifiers, with_account_and_region};
    use crate::secrets::placeholders::SecretPlaceholders;
    use serde_json::json;

    #[test]
    fn references_and_attributes_of_rows() {
        let mut state = ResourceState::new("AWS::ApiGateway::Resource", "api|res");
        state.set_properties(json!({"PathPart": "items"}));
        let Value::Object(attributes) = json!({"ResourceId": "res"}) else { return };
        state.set_attributes(attributes);
        assert_eq!(reference(&state), Node::text("res"));
        assert_eq!(attribute(&"R".into(), &state, "PathPart").unwrap(), Node::text("items"));
        let error = attribute(&"R".into(), &state, "PathPrt").unwrap_err();
        assert_eq!(error.hint_text(), Some("did you mean `PathPart`?"));
    }

    fn resource_state(document: &Value) -> ResourceState {
        ResourceState::from_value(document).unwrap()
    }

    #[test]
    fn s18_what_a_handler_said_in_confidence_is_another_secret_with_each_answer() {
        let of = |answered: &str| {
            let mut identity = resource_state(&json!({
                "physicalId": "thing", "resourceType": "Custom::Thing", "properties": {"Password": "no attribute"},
                "attributes": {"Password": "***", "a.b": "c"},
            }));
            identity.change_cdkd_metadata(|own| own.answered.set(Some(answered.to_owned())));
            attribute(&"T".into(), &identity, "Password").unwrap()
        };
        let node = of("call-1");
        let [secret] = node.secrets()[..] else { panic!("one secret") };
        let minted = secret.minted.clone().unwrap();
        assert_eq!(
            (minted.type_name.as_str(), minted.identifier.as_str(), minted.attribute.as_str()),
            ("Custom::Thing", "call-1", "Password")
        );
        assert_ne!(of("call-1"), of("call-2"));
    }

    #[test]
    fn s16_a_masked_attribute_is_a_secret_that_its_resource_knows() {
        let client = resource_state(&json!({
            "physicalId": "pool|client", "resourceType": "AWS::Cognito::UserPoolClient", "properties": {"ClientName": "n"},
            "attributes": {"ClientSecret": "***", "ClientId": "client", "Nested": {"List": ["a", "x ***"]}},
        }));
        let of = |name: &str| attribute(&"C".into(), &client, name).unwrap();
        assert_eq!(of("ClientId").secrets().len(), 0);
        for (name, path, stored) in [
            ("ClientSecret", "ClientSecret", json!("***")),
            ("Nested", "Nested.List.1", json!({"List": ["a", "x ***"]})),
        ] {
            let node = of(name);
            let [secret] = node.secrets()[..] else { panic!("one secret") };
            let minted = secret.minted.as_ref().unwrap();
            assert_eq!((minted.identifier.as_str(), minted.attribute.as_str()), ("pool|client", path));
            assert_eq!(node.stored().unwrap(), stored);
        }
    }

    #[test]
    fn s15_text_of_aws_stays_text_and_what_the_template_wrote_keeps_its_secrets() {
        const TOKEN: &str = "{{resolve:secretsmanager:s}}";
        let parameter = resource_state(&json!({
            "physicalId": "p", "resourceType": "AWS::SSM::Parameter", "properties": {"Value": TOKEN, "Description": "d"},
            "attributes": {"Echo": TOKEN},
        }));
        assert_eq!(attribute(&"P".into(), &parameter, "Value").unwrap().secrets().len(), 1);
        assert_eq!(attribute(&"P".into(), &parameter, "Echo").unwrap(), Node::text(TOKEN));

        // A text that only looks like a dynamic reference gets a note.
        let mut state = parameter.clone();
        let node = Node::Map([("Value".to_owned(), Node::text(TOKEN))].into_iter().collect());
        let (marked, placeholders) = SecretPlaceholders::substitute(&node).unwrap();
        state.set_properties_from_placeholders(&marked, &placeholders);
        assert_eq!((state.properties(), state.parsed_properties()), (&json!({ "Value": TOKEN }), node));
        assert_eq!(attribute(&"P".into(), &state, "Value").unwrap(), Node::text(TOKEN));
        state.set_properties_from_placeholders(&json!({"Value": "plain"}), &SecretPlaceholders::default());
        assert_eq!(state.cdkd_metadata().texts, None);
    }

    #[test]
    fn resources_of_the_command_line_tool_are_known_by_its_ids() {
        let arn = "arn:aws:events:eu-west-1:123456789012:rule/nightly";
        let acl = "arn:aws:wafv2:eu-west-1:123456789012:regional/webacl/site/1a2b";
        for (type_name, id, properties, identifier, referred) in [
            ("AWS::IAM::Role", "my-role", json!({"RoleName": "my_role"}), "my-role", "my-role"),
            ("AWS::S3::Bucket", "b", json!({}), "b", "b"),
            ("AWS::Lambda::Permission", "s", json!({"FunctionName": "f"}), "f|s", "s"),
            ("AWS::ApiGateway::Resource", "r", json!({"RestApiId": "a"}), "a|r", "r"),
            ("AWS::ApiGateway::Resource", "a|r", json!({"RestApiId": "a"}), "a|r", "r"),
            ("AWS::EC2::EIP", "192.0.2.1|eipalloc-1", json!({}), "192.0.2.1|eipalloc-1", "192.0.2.1"),
            (
                "AWS::EC2::VPCGatewayAttachment",
                "igw-1|vpc-1",
                json!({"VpcId": "vpc-1"}),
                "IGW|vpc-1",
                "IGW|vpc-1",
            ),
            (
                "AWS::Route53::RecordSet",
                "Z1|a.example.com|A",
                json!({}),
                "a.example.com|Z1|A|",
                "a.example.com",
            ),
            ("AWS::Glue::Table", "db|t", json!({"CatalogId": "1", "DatabaseName": "db"}), "1|db|t", "t"),
            ("AWS::Events::Rule", arn, json!({}), arn, "nightly"),
            (
                "AWS::Logs::MetricFilter",
                "errors|5xx",
                json!({"FilterName": "errors|5xx", "LogGroupName": "g"}),
                "g|errors|5xx",
                "errors|5xx",
            ),
            (
                "AWS::CloudTrail::Trail",
                "arn:aws:cloudtrail:eu-west-1:123456789012:trail/t",
                json!({}),
                "t",
                "t",
            ),
            (
                "AWS::WAFv2::WebACL",
                acl,
                json!({"Scope": "REGIONAL"}),
                "site|1a2b|REGIONAL",
                "site|1a2b|REGIONAL",
            ),
        ] {
            // Resource states before version 7 do not say that the tool has created the resource.
            for by in [None, Some("sdk")] {
                let mut state = ResourceState::new(type_name, id);
                state.set_properties(properties.clone());
                if let Some(by) = by {
                    state.set_provisioned_by(serde_json::from_value(json!(by)).unwrap());
                }
                assert_eq!(identifiers(&state), [(type_name.into(), identifier.into())]);
                assert_eq!(reference(&state), Node::text(referred), "{type_name}");
            }
        }
    }

    #[test]
    fn what_the_command_line_tool_does_not_name_is_found_by_its_properties() {
        let identifier = |type_name: &str, id: &str, properties: Value| {
            let mut state = ResourceState::new(type_name, id);
            state.set_properties(properties);
            let identifier = identifiers(&state).remove(0).1;
            with_account_and_region(
                &identifier,
                &"123456789012".parse().unwrap(),
                &"eu-west-1".parse().unwrap(),
            )
        };
        let rule = json!({"GroupId": "sg-1", "IpProtocol": "tcp", "FromPort": 443, "ToPort": 443, "CidrIp": "10.0.0.0/8"});
        assert_eq!(
            identifier("AWS::EC2::SecurityGroupIngress", "sg-1|tcp|443|443", rule),
            r#"sg-1|{"FromPort":443,"IpProtocol":"tcp","ToPort":443,"IpRanges":[{"CidrIp":"10.0.0.0/8"}]}"#
        );
        for (kind, id, path) in [
            ("GraphQLApi", "abc", "abc"),
            ("DataSource", "abc|db", "abc/datasources/db"),
            ("Resolver", "abc|Query|get", "abc/types/Query/resolvers/get"),
        ] {
            assert_eq!(
                identifier(&format!("AWS::AppSync::{kind}"), id, json!({"Name": "a"})),
                format!("arn:aws:appsync:eu-west-1:123456789012:apis/{path}")
            );
        }
    }

    #[test]
    fn a_row_of_the_command_line_tool_has_its_reference_as_physical_id() {
        let state = ResourceState::from_value(&json!({
            "physicalId": "res", "resourceType": "AWS::ApiGateway::Resource", "provisionedBy": "sdk", "properties": {},
        }))
        .unwrap();
        assert_eq!(reference(&state), Node::text("res"));
    }
}
