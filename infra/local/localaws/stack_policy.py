"""CloudFormation: stack policies, also for one update, and replacements that no schema announces.

Sources: AWS CloudFormation User Guide, "Prevent updates to stack resources"; LocalStack, ``test_policy_during_update``,
which was validated against AWS.
"""

from __future__ import annotations

import json
import re
from fnmatch import fnmatchcase
from typing import Any

from . import admin

Json = dict[str, Any]


def _listed(value: Any) -> list[Any]:
    return value if isinstance(value, list) else [value]


def _covers(statement: Json, field: str, name: str) -> bool:
    if f"Not{field}" in statement:
        return not any(fnmatchcase(name, pattern) for pattern in _listed(statement[f"Not{field}"]))
    return any(fnmatchcase(name, pattern) for pattern in _listed(statement.get(field, [])))


def _denial(stack: Json, action: str, logical_id: str, type_name: str) -> str | None:
    """Returns the reason for which the policy of the present update forbids an action, or None if it allows it."""
    policy = stack.get("_policy_of_update")
    if not policy:
        return None
    effects = {
        statement["Effect"] for statement in _listed(json.loads(policy)["Statement"])
        if _covers(statement, "Action", action) and _covers(statement, "Resource", f"LogicalResourceId/{logical_id}")
        and all(_covers(condition, "ResourceType", type_name) for condition in statement.get("Condition", {}).values())}
    if effects == {"Allow"}:
        return None
    if not effects:
        return "Action not allowed by stack policy"
    return (f"Action denied by stack policy: Statement does not allow [{action}] "
            f"for resource [LogicalResourceId/{logical_id}];")


def _denial_of_template(stack: Json, template: Json) -> str | None:
    """Returns why the policy forbids what a template alone shows: new metadata of a resource, or its delete."""
    for logical_id, old in stack.get("_template", {}).get("Resources", {}).items():
        new = template.get("Resources", {}).get(logical_id)
        if new is None:
            action = None if old.get("DeletionPolicy") == "Retain" else "Update:Delete"
        else:
            action = None if new.get("Metadata") == old.get("Metadata") else "Update:Modify"
        exists = logical_id in stack.get("_resources", {})
        if action and exists and (denial := _denial(stack, action, logical_id, old["Type"])):
            return denial
    return None


def _unknown_id(policy: str, template: Json) -> str | None:
    """Returns a logical id that a policy names, and that a template lacks."""
    named: list[str] = re.findall(r'"LogicalResourceId/(\w+)"', policy)
    return next((logical_id for logical_id in named if logical_id not in template.get("Resources", {})), None)


def install() -> None:
    from ministack.services import cloudformation
    from ministack.services.cloudformation import changesets, handlers, provisioners, stacks
    from ministack.services.cloudformation.helpers import _error, _p

    update, deploy = cloudformation._ACTION_HANDLERS["UpdateStack"], stacks._deploy_stack_async
    replaces, update_resource = provisioners._replacing_change, stacks._update_resource
    replace = provisioners._replace_resource

    def update_stack(params: Json) -> Any:
        body = _p(params, "TemplateBody")
        policy = _p(params, "StackPolicyDuringUpdateBody") + _p(params, "StackPolicyBody")
        if policy and body.startswith("{") and (unknown := _unknown_id(policy, json.loads(body))):
            return _error("ValidationError", f"Error validating stack policy: Unknown logical id '{unknown}'")

        response = update(params)
        if response[0] == 200:
            stack = handlers._resolve_stack(_p(params, "StackName"))
            stack["_overriding_policy"] = _p(params, "StackPolicyDuringUpdateBody")
        return response

    async def deploy_with_policy(name: str, stack_id: str, template: Json, *rest: Any, **named: Any) -> None:
        stack = cloudformation._stacks[name]
        stack["_policy_of_update"] = stack.pop("_overriding_policy", "") or stack.get("_stack_policy")
        stack["_denial"] = _denial_of_template(stack, template)
        await deploy(name, stack_id, template, *rest, **named)
        stack["_policy_of_update"] = stack["_denial"] = None

    def update_if_allowed(type_name: str, physical_id: str, old: Json, new: Json, name: str, logical_id: str,
                          *rest: Any) -> Any:
        stack = cloudformation._stacks.get(name, {})
        denial = stack.pop("_denial", None)
        if denial is None and old != new:
            denial = _denial(stack, "Update:Modify", logical_id, type_name)
        if denial:
            raise ValueError(denial)
        return update_resource(type_name, physical_id, old, new, name, logical_id, *rest)

    def replacing_change(type_name: str, old: Json, new: Json) -> bool:
        return bool(replaces(type_name, old, new) or admin.take_fault("UPDATE", type_name, json.dumps(new), "replace"))

    def replace_if_allowed(type_name: str, physical_id: str, old: Json, new: Json, name: str, logical_id: str) -> Any:
        if denial := _denial(cloudformation._stacks.get(name, {}), "Update:Replace", logical_id, type_name):
            raise ValueError(denial)
        return replace(type_name, physical_id, old, new, name, logical_id)

    cloudformation._ACTION_HANDLERS["UpdateStack"] = update_stack
    handlers._deploy_stack_async = changesets._deploy_stack_async = deploy_with_policy
    stacks._update_resource = update_if_allowed
    provisioners._replacing_change, provisioners._replace_resource = replacing_change, replace_if_allowed
