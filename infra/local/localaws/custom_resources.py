"""CloudFormation: where the handlers of custom resources respond, and what outputs show of their responses.

Source: AWS CloudFormation User Guide, "Custom resource request and response reference".
"""

from __future__ import annotations

import os
from typing import Any

_MASK = "*****"


def _respond_at_endpoint() -> None:
    """CDK's handlers, such as that of ``AwsCustomResource``, reach the emulator only under the host of its endpoint."""
    from ministack.services.cloudformation import custom_resource

    custom_resource._gateway_url = lambda: os.environ["AWS_ENDPOINT_URL"]


def _mask_hidden_data() -> None:
    """Lets outputs show asterisks for the data of a response with ``NoEcho``."""
    from ministack.services.cloudformation import custom_resource, stacks

    hidden: set[str] = set()
    deliver, resolve = custom_resource.deliver_response, stacks._resolve_stack_outputs

    def deliver_response(token: str, response: dict[str, Any]) -> Any:
        if response.get("NoEcho"):
            hidden.update(str(value) for value in (response.get("Data") or {}).values() if value)
        return deliver(token, response)

    def resolve_outputs(declared: dict[str, Any], *context: Any) -> Any:
        outputs, exports = resolve(declared, *context)
        for output in outputs:
            has_attribute = "Fn::GetAtt" in str(declared[output["OutputKey"]])
            if has_attribute and any(value in output["OutputValue"] for value in hidden):
                output["OutputValue"] = _MASK
        return outputs, exports

    custom_resource.deliver_response = deliver_response
    stacks._resolve_stack_outputs = resolve_outputs


def install() -> None:
    _respond_at_endpoint()
    _mask_hidden_data()
