"""Gives invented resources ids in the format of AWS, where templates depend on that format.

Source: AWS CloudFormation Template Reference, "Return values" of each type.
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


def install() -> None:
    create = cloudcontrol._create_generic

    def create_with_format(schema: Schema, logical_id: str, desired: Properties) -> tuple[str, dict[str, Any]]:
        identifier, attributes = create(schema, logical_id, desired)

        if new_id := _NEW_ID.get(schema.type_name):
            identifier = new_id(desired)
            attributes[schema.primary[0][0]] = identifier
        return identifier, attributes

    cloudcontrol._create_generic = create_with_format
