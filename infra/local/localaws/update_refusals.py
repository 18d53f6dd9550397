"""Refusals that an undo meets if it takes the wrong order, or tries what has no way back.

Sources: AWS Lambda Developer Guide, "Adding a dead-letter queue"; Amazon RDS API Reference, ``ModifyDBInstance``;
Amazon RDS User Guide, "Upgrading a DB instance engine version"; go-to-k/cdkd issue 8648.
"""

from __future__ import annotations

import re
from typing import Any

from . import cloudcontrol, iam
from .provisioners import Properties, Refused
from .schemas import Schema

#: What the role of a function needs for its dead letters, by the service of the target.
_DEAD_LETTER_ACTIONS = {"sqs": "SendMessage", "sns": "Publish"}


def _check_dead_letters(old: Properties, new: Properties) -> None:
    from ministack import app

    target = (new.get("DeadLetterConfig") or {}).get("TargetArn")
    if not target or not app.AUTH or new["DeadLetterConfig"] == old.get("DeadLetterConfig"):
        return

    service = target.split(":")[2]
    action = _DEAD_LETTER_ACTIONS[service]
    if iam.access_denied_message(new["Role"], "lambda", f"{service}:{action}", target):
        raise Refused("InvalidRequest", "The provided execution role does not have permissions to call "
                      f"{action} on {service.upper()} (Service: Lambda, Status Code: 400)")


def _check_growth(old: Properties, new: Properties) -> None:
    for name in ("AllocatedStorage", "EngineVersion"):
        before, after = ([int(part) for part in re.findall(r"\d+", str(of.get(name, "")))] for of in (old, new))
        if after < before[:len(after)]:
            raise Refused("InvalidRequest", f"Cannot change {name} from {old[name]} to {new[name]} "
                          "(Service: Rds, Status Code: 400)")


def _check_class(old: Properties, new: Properties) -> None:
    if old.get("LogGroupClass", "STANDARD") != new.get("LogGroupClass", "STANDARD"):
        raise Refused("InvalidRequest", "LogGroupClass is a Create-Only Property")


_CHECKS = {"AWS::Logs::LogGroup": _check_class,
           "AWS::Lambda::Function": _check_dead_letters, "AWS::RDS::DBCluster": _check_growth,
           "AWS::RDS::DBInstance": _check_growth}


def install() -> None:
    from ministack.services.cloudformation import stacks

    update, update_in_stack = cloudcontrol._update_with_provisioner, stacks._update_resource

    def checked_update(schema: Schema, record: dict[str, Any], old: Properties, desired: Properties) -> dict[str, Any]:
        if check := _CHECKS.get(schema.type_name):
            check(old, desired)
        return update(schema, record, old, desired)

    def checked_update_in_stack(type_name: str, physical_id: str, old: Properties, new: Properties, *rest: Any) -> Any:
        if _CHECKS.get(type_name) is _check_growth:
            _check_growth(old, new)
        return update_in_stack(type_name, physical_id, old, new, *rest)

    cloudcontrol._update_with_provisioner, stacks._update_resource = checked_update, checked_update_in_stack
