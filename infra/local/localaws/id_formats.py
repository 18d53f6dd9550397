"""Gives resources ids in the format of AWS, where templates depend on that format.

Source: AWS CloudFormation Template Reference, "Return values" of each type; recordings of real resources.
"""

from __future__ import annotations

import uuid
from collections.abc import Callable
from typing import Any

from . import cloudcontrol
from .provisioners import Properties
from .schemas import Schema

_NEW_ID: dict[str, Callable[[Properties], str]] = {
    "AWS::SecretsManager::ResourcePolicy": lambda desired: str(desired["SecretId"]),
    "AWS::SSM::MaintenanceWindow": lambda _: f"mw-{uuid.uuid4().hex[:17]}",
}


def _correct_routes() -> None:
    """The physical id of a route is its id alone. ministack puts that of the API before it."""
    from ministack.services.cloudformation import provisioners

    handlers = provisioners._RESOURCE_HANDLERS["AWS::ApiGatewayV2::Route"]
    create, update, delete = handlers["create"], handlers["update"], handlers["delete"]

    def alone(made: tuple[str, Properties]) -> tuple[str, Properties]:
        return made[0].rpartition("/")[2], made[1]

    handlers["create"] = lambda *arguments: alone(create(*arguments))
    handlers["update"] = lambda route, old, *rest, **named: alone(
        update(f"{old['ApiId']}/{route}", old, *rest, **named))
    handlers["delete"] = lambda route, properties: delete(f"{properties.get('ApiId')}/{route}", properties)


def _correct_mappings_and_mount_targets() -> None:
    from ministack.services.cloudformation import provisioners

    identity, attributes = provisioners._apigw_base_path_mapping_identity, provisioners._efs_mount_target_attrs

    def with_bar(properties: Properties) -> tuple[str, str, str]:
        domain, path, _ = identity(properties)
        return domain, path, f"{domain}|{path}"

    provisioners._apigw_base_path_mapping_identity = with_bar
    provisioners._efs_mount_target_attrs = lambda target: {**attributes(target), "Id": target["MountTargetId"]}


def _correct_names_of_secrets() -> None:
    """CloudFormation names a secret ``LOGICAL_ID-RANDOM``, which CDK relies on. ministack puts the stack first."""
    from ministack.services.cloudformation import provisioners

    handlers = provisioners._RESOURCE_HANDLERS["AWS::SecretsManager::Secret"]
    create = handlers["create"]

    def create_with_name(logical_id: str, properties: Properties, *rest: Any) -> Any:
        return create(logical_id, {"Name": f"{logical_id}-{uuid.uuid4().hex[:12]}", **properties}, *rest)

    handlers["create"] = create_with_name


def install() -> None:
    _correct_names_of_secrets()
    _correct_routes()
    _correct_mappings_and_mount_targets()
    create = cloudcontrol._create_generic

    def create_with_format(schema: Schema, logical_id: str, desired: Properties) -> tuple[str, dict[str, Any]]:
        identifier, attributes = create(schema, logical_id, desired)

        if new_id := _NEW_ID.get(schema.type_name):
            identifier = new_id(desired)
            attributes[schema.primary[0][0]] = identifier
        return identifier, attributes

    cloudcontrol._create_generic = create_with_format
