"""Cloud Control refuses a bucket whose lifecycle has a transition after a negative number of days.

Source: Amazon S3 API Reference, ``Transition``.
"""

from __future__ import annotations

from typing import Any

from . import cloudcontrol
from .provisioners import Properties, Refused
from .schemas import Schema


def _check_transitions(schema: Schema, desired: Properties) -> None:
    if schema.type_name != "AWS::S3::Bucket":
        return

    for rule in desired.get("LifecycleConfiguration", {}).get("Rules", []):
        if any(int(transition.get("TransitionInDays", 0)) < 0 for transition in rule.get("Transitions", [])):
            raise Refused("InvalidRequest", "The days of a transition are negative (Service: S3, Status Code: 400)")


def install() -> None:
    create = cloudcontrol._create_with_provisioner
    update = cloudcontrol._update_with_provisioner

    def checked_create(schema: Schema, logical_id: str, desired: Properties) -> tuple[str, dict[str, Any]]:
        _check_transitions(schema, desired)
        return create(schema, logical_id, desired)

    def checked_update(schema: Schema, record: dict[str, Any], old: Properties, desired: Properties) -> dict[str, Any]:
        _check_transitions(schema, desired)
        return update(schema, record, old, desired)

    cloudcontrol._create_with_provisioner = checked_create
    cloudcontrol._update_with_provisioner = checked_update
