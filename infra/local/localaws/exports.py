"""CloudFormation: an export has one owner, goes with its output, and cannot change or go while a stack imports it.

Source: AWS CloudFormation User Guide, "Get exported outputs from a deployed CloudFormation stack".
"""

from __future__ import annotations

from typing import Any

from . import admin

Exports = dict[str, dict[str, Any]]


def _importers(name: str) -> list[str]:
    from ministack.services.cloudformation import _stacks, handlers

    return [other for other, stack in list(_stacks.items())
            if stack["StackStatus"] not in ("DELETE_COMPLETE", "ROLLBACK_COMPLETE")
            and name in handlers._imported_export_names(stack, other)]


def _check(stack_id: str, known: Exports, new: Exports) -> None:
    """Fails as the operation on a stack does that gets these exports."""
    for name, before in known.items():
        after = new.get(name)
        if before["StackId"] != stack_id:
            if after is not None:
                owner = before["StackId"].split("/")[1]
                raise ValueError(f"Export with name {name} is already exported by stack {owner}")
            continue
        is_same = after is not None and after["Value"] == before["Value"] and (
            admin.settings.literal_exports or after["IsLiteral"] == before.get("IsLiteral"))
        if not is_same and (importers := _importers(name)):
            verb = "deleted" if after is None else "updated"
            raise ValueError(f"Export {name} cannot be {verb} as it is in use by {', '.join(importers)}")


def install() -> None:
    from ministack.services.cloudformation import _exports, stacks

    original = stacks._resolve_stack_outputs

    def resolve(definitions: dict[str, Any], *rest: Any) -> Any:
        outputs, exports = original(definitions, *rest)
        for output in outputs:
            if output.get("ExportName"):
                exports[output["ExportName"]]["IsLiteral"] = isinstance(definitions[output["OutputKey"]]["Value"], str)
        stack_id, known = rest[-1], dict(_exports.items())
        _check(stack_id, known, exports)
        for name, export in known.items():
            if export["StackId"] == stack_id and name not in exports:
                _exports.pop(name, None)
        return outputs, exports

    stacks._resolve_stack_outputs = resolve
