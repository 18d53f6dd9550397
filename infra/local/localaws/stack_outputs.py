"""CloudFormation: ``Fn::GetStackOutput`` reads from the region and the account that its arguments name.

ministack reads only from the region and the account of the stack itself.

Source: AWS CloudFormation Template Reference Guide, "Fn::GetStackOutput".
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

_FUNCTION = "Fn::GetStackOutput"


def _output(arguments: dict[str, str]) -> str:
    """Returns the value of an output, or fails as the operation on the reading stack does."""
    from ministack.core.responses import get_account_id, get_region
    from ministack.services.cloudformation import _stacks

    account = arguments["RoleArn"].split(":")[4] if "RoleArn" in arguments else get_account_id()
    region = arguments.get("Region", get_region())
    stack_name, output_name = arguments["StackName"], arguments["OutputName"]
    stack = _stacks.get_scoped(account, region, stack_name)
    if stack is None or stack["StackStatus"] == "DELETE_COMPLETE":
        raise ValueError(f"Stack {stack_name} does not exist in {region}")
    for output in stack.get("Outputs", []):
        if output["OutputKey"] == output_name:
            return str(output["OutputValue"])
    raise ValueError(f"Output {output_name} was not found in stack {stack_name}")


def install() -> None:
    from ministack.services.cloudformation import changesets, engine, handlers, stacks

    original: Callable[..., Any] = engine._resolve_refs

    def resolve(value: Any, *context: Any, **named: Any) -> Any:
        if not isinstance(value, dict) or _FUNCTION not in value:
            return original(value, *context, **named)
        return _output(original(value[_FUNCTION], *context, **named))

    # Each of these modules has its own name for the function.
    for module in (changesets, engine, handlers, stacks):
        if hasattr(module, "_resolve_refs"):
            module._resolve_refs = resolve
