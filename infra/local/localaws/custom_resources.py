"""CloudFormation: where the handlers of custom resources respond, and what outputs show of their responses.

Source: AWS CloudFormation User Guide, "Custom resource request and response reference".
"""

from __future__ import annotations

import json
import os
import re
from typing import Any

_MASK = "*****"


def _respond_at_endpoint() -> None:
    """CDK's handlers, such as that of ``AwsCustomResource``, reach the emulator only under the host of its endpoint."""
    from ministack.services.cloudformation import custom_resource

    custom_resource._gateway_url = lambda: os.environ["AWS_ENDPOINT_URL"]


def _mask_hidden_data() -> None:
    """Lets outputs show asterisks for the data of a response with ``NoEcho``."""
    from ministack.services.cloudformation import custom_resource, stacks

    hidden: set[tuple[str, str]] = set()
    deliver = custom_resource.deliver_response
    resolve = stacks._resolve_stack_outputs

    def deliver_response(token: str, response: dict[str, Any]) -> Any:
        resource = (response.get("StackId", ""), response.get("LogicalResourceId", ""))
        if response.get("NoEcho"):
            hidden.add(resource)
        else:
            hidden.discard(resource)
        return deliver(token, response)

    def resolve_outputs(declared: dict[str, Any], *context: Any) -> Any:
        outputs, exports = resolve(declared, *context)
        stack_id = context[-1]
        for output in outputs:
            sources = re.findall(r'"Fn::GetAtt": \[?"(\w+)', json.dumps(declared[output["OutputKey"]]))
            if any((stack_id, logical_id) in hidden for logical_id in sources):
                output["OutputValue"] = _MASK
        return outputs, exports

    custom_resource.deliver_response = deliver_response
    stacks._resolve_stack_outputs = resolve_outputs


def install() -> None:
    _respond_at_endpoint()
    _mask_hidden_data()
