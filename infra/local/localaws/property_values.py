"""CloudFormation: with ``IncludePropertyValues``, DescribeChangeSet tells the values of properties before and after.

Source: AWS CloudFormation API Reference, ``DescribeChangeSet`` and ``ResourceTargetDefinition``.
"""

from __future__ import annotations

import copy
import json
import re
from typing import Any
from xml.sax.saxutils import escape

Record = dict[str, Any]

_UNKNOWN = "{{changeSet:KNOWN_AFTER_APPLY}}"
_CHANGE = re.compile(r"<ResourceChange>.*?</ResourceChange>", re.DOTALL)


def _as_texts(value: Any) -> Any:
    """Returns a value with texts for its numbers and booleans, as CloudFormation compares it."""
    if isinstance(value, dict):
        return {name: _as_texts(member) for name, member in sorted(value.items())}
    if isinstance(value, list):
        return [_as_texts(item) for item in value]
    return value if isinstance(value, str) else json.dumps(value)


def _element(name: str, value: Any) -> str:
    if value is None:
        return ""
    shown = _as_texts(value)
    return f"<{name}>{escape(shown if isinstance(shown, str) else json.dumps(shown))}</{name}>"


def _after(change_set: Record, stack: Record, logical_id: str, name: str) -> Any:
    """Returns the value that a property will have, or None if it is left out."""
    from ministack.services.cloudformation import engine, stacks

    template = change_set["_template"]
    parameters = change_set["_resolved_params"]
    properties = template["Resources"][logical_id].get("Properties", {})
    written = {key: value for key, value in properties.items() if key == name}
    used = {source for source, _ in stacks._intrinsic_references(written)}
    if (used & template["Resources"].keys()) - stack["_resources"].keys():
        return _UNKNOWN
    conditions = engine._evaluate_conditions(template, parameters)
    try:
        resolved = engine._resolve_refs(copy.deepcopy(written), stack["_resources"], parameters, conditions,
                                        template.get("Mappings", {}), stack["StackName"], stack["StackId"])
    except (KeyError, ValueError):
        return _UNKNOWN
    return resolved.get(name)


def _with_values(change: str, change_set: Record, stack: Record) -> str:
    logical_id = re.findall("<LogicalResourceId>(.*?)<", change)[0]

    def add(target: re.Match[str]) -> str:
        name = target.group(1)
        before = stack["_resources"].get(logical_id, {}).get("Properties", {}).get(name)
        after = _after(change_set, stack, logical_id, name)
        return target.group() + _element("BeforeValue", before) + _element("AfterValue", after)

    return re.sub("<Name>(.*?)</Name>", add, change)


def install() -> None:
    from ministack.services import cloudformation
    from ministack.services.cloudformation import changesets, handlers
    from ministack.services.cloudformation.helpers import _p

    describe = cloudformation._ACTION_HANDLERS["DescribeChangeSet"]

    def describe_with_values(params: dict[str, Any]) -> Any:
        status, headers, body = describe(params)
        if status != 200 or _p(params, "IncludePropertyValues") != "true":
            return status, headers, body
        _, change_set = changesets._find_change_set(_p(params, "ChangeSetName"), _p(params, "StackName"))
        stack = handlers._resolve_stack(change_set["StackId"])
        described = _CHANGE.sub(lambda change: _with_values(change.group(), change_set, stack), body.decode())
        return status, headers, described.encode()

    cloudformation._ACTION_HANDLERS["DescribeChangeSet"] = describe_with_values
