"""Peculiarities of single resource types in Cloud Control.

Each of them has a public source. Where that is go-to-k/cdkd, it is another tool with the name cdkd, on GitHub.
"""

from __future__ import annotations

import copy
import json
from collections.abc import Iterable
from typing import Any

from . import admin, echoes, removals, schemas
from .iam import new_role_in
from .live import Model, find_subscription
from .provisioners import Refused
from .schemas import Pointer, Schema

_LAMBDA_CONFLICT = ("The function could not be updated due to a concurrent update operation. "
                    "(Service: Lambda, Status Code: 409)")
_API_CONFLICT = ("Unable to complete operation due to concurrent modification. Please try again later. "
                 "(Service: {}, Status Code: 409)")
#: Types whose resources belong to a function or an API, with the property that names it. Only one resource of a
#: function or an API can change at a time, and the message is what the service answers to the others. Sources:
#: terraform-provider-aws issues 5154 (Lambda), 18018 and 16439 (API Gateway).
CHILDREN = {
    "AWS::Lambda::Permission": ("FunctionName", _LAMBDA_CONFLICT),
    **{f"AWS::ApiGatewayV2::{kind}": ("ApiId", _API_CONFLICT.format("ApiGatewayV2")) for kind in (
        "Authorizer", "Deployment", "Integration", "IntegrationResponse", "Model", "Route", "RouteResponse", "Stage")},
    **{f"AWS::ApiGateway::{kind}": ("RestApiId", _API_CONFLICT.format("ApiGateway")) for kind in (
        "Authorizer", "Deployment", "Method", "Model", "RequestValidator", "Resource", "Stage")},
}

#: Types with a property that names a role, and what their service answers if it does not see the role yet. Functions,
#: rules, builds and state machines have such a check in their provisioners. Sources: retryable-errors.ts in
#: go-to-k/cdkd, and for API Gateway issue 163 of aws-cloudformation/rain.
NEW_ROLES = {
    "AWS::ApiGateway::Account": ("CloudWatchRoleArn", "The role ARN does not have required permissions configured. "
                                 "Please grant trust permission for API Gateway and add the required role policy."),
    "AWS::CloudTrail::Trail": ("CloudWatchLogsRoleArn", "Access denied. Verify in IAM that the role has adequate trust "
                               "relationships."),
    "AWS::CodeDeploy::DeploymentGroup": ("ServiceRoleArn", "AWS CodeDeploy does not have the permissions required to "
                                         "assume the role {role}."),
    "AWS::ECS::CapacityProvider": ("ManagedInstancesProvider", "Caught ServiceAccessDeniedException for "
                                   "ECSInfrastructureRole[{role}]"),
    "AWS::Glue::Crawler": ("Role", "Service is unable to assume provided role. Please verify role's TrustPolicy"),
    "AWS::KMS::Key": ("KeyPolicy", "Policy contains a statement with one or more invalid principals."),
    "AWS::RDS::DBInstance": ("MonitoringRoleArn", "IAM role ARN value is invalid or does not include the required "
                             "permissions for: ENHANCED_MONITORING"),
    "AWS::S3::BucketPolicy": ("PolicyDocument", "Invalid principal in policy"),
    "AWS::SNS::TopicInlinePolicy": ("PolicyDocument", "Invalid parameter: Policy Error: PrincipalNotFound"),
    "AWS::SQS::QueueInlinePolicy": ("PolicyDocument", "Invalid value for the parameter Policy."),
    "AWS::Scheduler::Schedule": ("Target", "The execution role you provide must allow AWS EventBridge Scheduler to "
                                 "assume the role."),
}

#: Types whose resources can be missing when they are read for the first time after their creation, and what the
#: answer says then. Sources: pulumi-aws-native issue 1714, cloudformation-coverage-roadmap issue 2178.
LATE_TYPES = {"AWS::EC2::SubnetRouteTableAssociation": "No route tables Found with association {identifier}"}

#: Types that cannot be used for everything while AWS still works on a new resource, with the types that have to wait for it
#: and what these are told. Sources: AWS Lambda Developer Guide, "Lambda function states", and Amazon DynamoDB API
#: Reference, "ResourceInUseException" and "ResourceNotFoundException".
UNFINISHED = {
    "AWS::DynamoDB::Table": (
        ("AWS::ApplicationAutoScaling::ScalableTarget", "AWS::Lambda::EventSourceMapping"),
        "Requested resource not found: Table: {identifier} is not in the state ACTIVE"),
    "AWS::Lambda::Function": (
        ("AWS::Lambda::Alias", "AWS::Lambda::EventInvokeConfig", "AWS::Lambda::Version"),
        "The operation cannot be performed at this time. The function is currently in the following state: Pending"),
}

#: Values that Cloud Control adds when it reads a resource without them, by type and path. An update applies its patch
#: to the model with these values. If the schema does not allow a value, every update fails that does not replace it.
#: If a value is create-only, every patch fails that replaces the object around it and leaves the value out.
ADDED_VALUES: dict[str, dict[Pointer, Any]] = {
    # Source: terraform-provider-awscc issue 2969, aws-sdk issue 824
    "AWS::Bedrock::Guardrail": {("WordPolicyConfig", "WordsConfig"): []},
    # Source: cloudformation-coverage-roadmap issue 2528
    "AWS::BedrockAgentCore::Gateway": {
        ("AuthorizerConfiguration", "CustomJWTAuthorizer", "AllowedClients"): [],
        ("AuthorizerConfiguration", "CustomJWTAuthorizer", "AllowedScopes"): []},
    # Source: pulumi-aws-native issue 2936
    "AWS::EKS::Cluster": {("KubernetesNetworkConfig", "IpFamily"): "ipv4"},
    # Source: lambda-event-invoke-config-provider.ts in go-to-k/cdkd
    "AWS::Lambda::EventInvokeConfig": {("DestinationConfig", "OnSuccess"): {}},
    # Source: Amazon Route 53 API Reference, "GetHealthCheck"
    "AWS::Route53::HealthCheck": {("HealthCheckConfig", "MeasureLatency"): False},
    # Source: `tests/corpus` of go-to-k/cdk-real-drift
    "AWS::WAFv2::IPSet": {("Description",): ""},
    # Source: terraform-provider-awscc issue 3289, pulumi-aws-native issue 1038
    "AWS::WAFv2::WebACL": {
        ("Description",): "",
        ("Rules", "*", "Action", "Block", "CustomResponse", "ResponseHeaders"): []},
}


#: Members by which the items of a list are told apart.
_NAMES = ("Key", "Name", "Id", "AttributeName", "IndexName", "PolicyName")


def visible_model(schema: Schema, model: Model) -> Model:
    """Returns a model as Cloud Control reads it, without write-only properties and with added values."""
    visible = schemas.without(model, schema.write_only)
    for path, value in ADDED_VALUES.get(schema.type_name, {}).items() if admin.settings.added_values else ():
        for parent in schemas.values_at(visible, path[:-1]):
            parent.setdefault(path[-1], copy.deepcopy(value))
    if admin.settings.added_values:
        echoes.add(schema.type_name, visible)
        removals.add_defaults(schema.type_name, visible)
    if schema.type_name == "AWS::Lambda::Function" and admin.settings.lambda_code_in_updates:
        # The schema requires `Code`. So an update fails that does not add it again, although the code stays the same
        # (pulumi-aws-native issue 277, terraform-provider-awscc issue 1613).
        visible.pop("Code")
    return visible


def keep_hidden_values(schema: Schema, old: Model, desired: Model) -> None:
    """Adds the write-only values to a desired state that stay although an update does not have them.

    No update changes what is also create-only. PutParameter keeps a description and a pattern that it is not given
    (test_put_parameter_overwrite_preserves_metadata in moto), and takes empty ones (terraform-provider-aws pull
    request 18588).
    """
    kept = [path for path in schema.write_only if path in schema.create_only and "*" not in path]
    if schema.type_name == "AWS::SSM::Parameter":
        kept += [("AllowedPattern",), ("Description",)]
    for path in kept:
        for value, parent in zip(schemas.values_at(old, path), schemas.values_at(desired, path[:-1])):
            parent.setdefault(path[-1], value)


def needs_replacement(type_name: str, patched: Model) -> bool:
    """Returns whether the service has no action for the change of a conditionally create-only property.

    ModifyVpcTenancy only accepts `default`, the bus of a rule is part of its ARN, and UpdateTable takes no key schema.
    Sources: the models of EC2, EventBridge and DynamoDB in botocore.
    """
    if type_name == "AWS::EC2::VPC":
        return patched.get("InstanceTenancy", "default") != "default"
    return type_name in ("AWS::DynamoDB::Table", "AWS::Events::Rule")


def refuse_index_changes(type_name: str, old: Model, desired: Model) -> None:
    """Refuses an update of a table that creates or deletes several indexes, or defines attributes that no key uses.

    Sources: cloudformation-coverage-roadmap issue 229, and Amazon DynamoDB API Reference, "UpdateTable".
    """
    if type_name not in ("AWS::DynamoDB::Table", "AWS::DynamoDB::GlobalTable"):
        return
    before, after = ({index["IndexName"] for index in model.get("GlobalSecondaryIndexes", [])} for model in (old, desired))
    if len(before ^ after) > 1:
        raise Refused("InvalidRequest", "Cannot perform more than one GSI creation or deletion in a single update")
    keyed = [desired, *desired.get("GlobalSecondaryIndexes", []), *desired.get("LocalSecondaryIndexes", [])]
    used = {key["AttributeName"] for each in keyed for key in each["KeySchema"]}
    if before != after and used != {each["AttributeName"] for each in desired.get("AttributeDefinitions", [])}:
        raise Refused("InvalidRequest", "Number of attributes in KeySchema does not exactly match number of attributes "
                      "defined in AttributeDefinitions")


def returned_value(value: Any) -> Any:
    """Returns a value as AWS returns it, if that is another form than the one that it was given.

    Lists of named items come in another order (cloudformation-coverage-roadmap issue 1369), and the account in a policy is
    the ARN of its root (issue 2557).
    """
    if isinstance(value, dict):
        return {name: _account_arn(item) if name == "AWS" else returned_value(item) for name, item in value.items()}
    if isinstance(value, list):
        is_named = any(isinstance(item, dict) and any(key in item for key in _NAMES) for item in value)
        return [returned_value(item) for item in (reversed(value) if is_named else value)]
    return value


def _account_arn(principal: Any) -> Any:
    is_account = isinstance(principal, str) and principal.isdigit() and len(principal) == 12
    return f"arn:aws:iam::{principal}:root" if is_account else returned_value(principal)


def is_found(type_name: str, model: Model) -> bool:
    """Returns whether Cloud Control finds a resource by its identifier.

    The identifier of a schedule is its name, and Cloud Control looks for that name only in the group `default`. So it
    finds no schedule in another group (pulumi-aws-native issue 944).
    """
    return (type_name != "AWS::Scheduler::Schedule" or not admin.settings.default_schedule_group_only
            or model.get("GroupName", "default") == "default")


def _parent(schema: Schema, model: Model) -> tuple[str, str]:
    """Returns which function or API a resource of a type in `CHILDREN` belongs to."""
    name, _ = CHILDREN[schema.type_name]
    # A function can be named by its ARN, and with an alias or a version.
    return name, str(model.get(name)).split(":function:")[-1].split(":")[0]


def refuse_concurrent_change(schema: Schema, model: Model, changing: Iterable[tuple[str, str]]) -> None:
    """Refuses to change a resource while another one of its function or API changes.

    `changing` has the types and identifiers of all resources that change now.
    """
    if schema.type_name not in CHILDREN or not admin.settings.resource_conflicts:
        return
    for type_name, identifier in changing:
        other = schemas.load(type_name) if type_name in CHILDREN else None
        if other and _parent(other, other.identifier_parts(identifier)) == _parent(schema, model):
            raise Refused("ResourceConflict", CHILDREN[schema.type_name][1])


def refuse_new_role(type_name: str, desired: Model) -> None:
    """Refuses a resource that names a role which its service does not see yet."""
    name, message = NEW_ROLES.get(type_name, ("", ""))
    role = new_role_in(desired.get(name))
    if role is not None:
        raise Refused("InvalidRequest", message.format(role=role))


def refuse_unfinished_resource(type_name: str, desired: Model, created: Iterable[tuple[str, str]]) -> None:
    """Refuses a resource that needs another one on which AWS still works.

    `created` has the types and identifiers of all resources that are being created.
    """
    text = json.dumps(desired)
    for other, identifier in created:
        waiting, message = UNFINISHED.get(other, ((), ""))
        if type_name in waiting and identifier in text:
            raise Refused("InvalidRequest", message.format(identifier=identifier))


def refuse_pending_subscription(type_name: str, identifier: str) -> None:
    """Refuses to delete a subscription that is pending confirmation.

    Source: DeleteHandler.java in aws-cloudformation/aws-cloudformation-resource-providers-sns.
    """
    if (type_name == "AWS::SNS::Subscription" and admin.settings.pending_subscriptions
            and not find_subscription(identifier)["confirmed"]):
        raise Refused("InvalidRequest", f"subscription {identifier} cannot be deleted if pending confirmation")
