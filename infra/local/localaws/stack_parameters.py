"""CloudFormation: DescribeStacks tells which value a parameter has got from Parameter Store.

Source: AWS CloudFormation API Reference, ``Parameter``.
"""

from __future__ import annotations

from typing import Any
from xml.sax.saxutils import escape


def install() -> None:
    from ministack.services import cloudformation
    from ministack.services.cloudformation import handlers
    from ministack.services.cloudformation.helpers import _p

    describe = cloudformation._ACTION_HANDLERS["DescribeStacks"]

    def with_resolved_values(params: dict[str, Any]) -> Any:
        status, headers, body = describe(params)
        name = _p(params, "StackName")
        stack = handlers._resolve_stack(name) if name else None
        for key, parameter in (stack or {}).get("_resolved_params", {}).items():
            if parameter.get("SsmName"):
                element = f"<ParameterKey>{escape(key)}</ParameterKey>"
                resolved = f"<ResolvedValue>{escape(str(parameter['Value']))}</ResolvedValue>"
                body = body.replace(element.encode(), (element + resolved).encode())
        return status, headers, body

    cloudformation._ACTION_HANDLERS["DescribeStacks"] = with_resolved_values
