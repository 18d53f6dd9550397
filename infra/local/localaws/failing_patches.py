"""Calls of Cloud Control that fail or go wrong, although the same change works through CloudFormation.

Sources: go-to-k/cdkd issues 385, 5260, 6553, 6822 and 7099; pulumi-aws-native issue 968;
cloudformation-coverage-roadmap issue 2132; aws-cdk issue 28552. The messages are not those of AWS.
"""

from __future__ import annotations

from typing import Any

from . import admin, cloudcontrol
from .provisioners import Properties, Refused
from .schemas import Schema

#: The properties whose change succeeds without an effect.
_IGNORED = {"AWS::EC2::NetworkInterface": "PrivateIpAddresses"}


def _is_refused(type_name: str, model: Properties) -> bool:
    if type_name == "AWS::ApiGatewayV2::Api":
        return "Body" in model or "BodyS3Location" in model
    if type_name == "AWS::Batch::ComputeEnvironment":
        return "UpdatePolicy" in model and model.get("ComputeResources", {}).get("Type", "").startswith("FARGATE")
    if type_name == "AWS::RDS::DBInstance" and model.get("StorageType") == "gp3":
        return "Iops" in model and int(model.get("AllocatedStorage", 0)) < 400
    return type_name == "AWS::Synthetics::Canary"


def install() -> None:
    update, find = cloudcontrol._update_with_provisioner, cloudcontrol._found_model
    create = cloudcontrol._create_with_provisioner

    def failing_create(schema: Schema, logical_id: str, desired: Properties) -> tuple[str, dict[str, Any]]:
        has_body = "Body" in desired or "BodyS3Location" in desired
        if schema.type_name == "AWS::ApiGatewayV2::Api" and has_body and desired.get("Tags"):
            raise Refused("GeneralServiceException", "Redundant fields [tags] beside Body or BodyS3Location.")
        return create(schema, logical_id, desired)

    def failing_update(schema: Schema, record: dict[str, Any], old: Properties, desired: Properties) -> dict[str, Any]:
        type_name = schema.type_name
        if _is_refused(type_name, desired):
            raise Refused("InvalidRequest", "The service refuses the model that was read.")
        if type_name in admin.settings.unpatchable_types.split():
            raise Refused("InvalidRequest", "Model validation failed (#: extraneous key [ReadBack] is not permitted)")

        ignored = _IGNORED.get(type_name, "")
        if ignored in old:
            desired[ignored] = old[ignored]
        return update(schema, record, old, desired)

    def failing_find(schema: Schema, identifier: str) -> Properties | None:
        if schema.type_name == "AWS::RDS::DBProxyTargetGroup":
            raise cloudcontrol.CallError("GeneralServiceException", "The request lacks the name of the proxy.")
        return find(schema, identifier)

    cloudcontrol._update_with_provisioner, cloudcontrol._found_model = failing_update, failing_find
    cloudcontrol._create_with_provisioner = failing_create
