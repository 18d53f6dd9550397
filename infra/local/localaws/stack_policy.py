"""CloudFormation: a stack policy for one update that denies replacements, and replacements that no schema announces.

Sources: AWS CloudFormation User Guide, "Prevent updates to stack resources"; LocalStack, ``test_policy_during_update``,
which was validated against AWS.
"""

from __future__ import annotations

import json
from typing import Any

from . import admin

_DENIED = "Action denied by stack policy: Statement [#2] does not allow [Update:Replace] for resource [*];"


def _denies_replacement(policy: str) -> bool:
    statements = json.loads(policy)["Statement"] if policy else []
    return any(each["Effect"] == "Deny" and "Update:Replace" in each["Action"] for each in statements)


def install() -> None:
    from ministack.services import cloudformation
    from ministack.services.cloudformation import handlers, provisioners
    from ministack.services.cloudformation.helpers import _p

    update = cloudformation._ACTION_HANDLERS["UpdateStack"]
    replaces, replace = provisioners._replacing_change, provisioners._replace_resource

    def update_stack(params: dict[str, Any]) -> Any:
        response = update(params)
        if response[0] == 200:
            stack = handlers._resolve_stack(_p(params, "StackName"))
            stack["_denies_replacement"] = _denies_replacement(_p(params, "StackPolicyDuringUpdateBody"))
        return response

    def replacing_change(type_name: str, old: dict[str, Any], new: dict[str, Any]) -> bool:
        return bool(replaces(type_name, old, new) or admin.take_fault("UPDATE", type_name, json.dumps(new), "replace"))

    def replace_resource(type_name: str, physical_id: str, old: Any, new: Any, stack: str, *rest: Any) -> Any:
        if cloudformation._stacks.get(stack, {}).get("_denies_replacement"):
            raise ValueError(_DENIED)
        return replace(type_name, physical_id, old, new, stack, *rest)

    cloudformation._ACTION_HANDLERS["UpdateStack"] = update_stack
    provisioners._replacing_change, provisioners._replace_resource = replacing_change, replace_resource
