"""CloudFormation: where the handlers of custom resources respond.

Outputs show their data also with ``NoEcho``, as measured in https://github.com/go-to-k/cdkd/issues/2274.

Source: AWS CloudFormation User Guide, "Custom resource request and response reference".
"""

from __future__ import annotations

import os
from typing import Any


def _respond_at_endpoint() -> None:
    """CDK's handlers, such as that of ``AwsCustomResource``, reach the emulator only under the host of its endpoint."""
    from ministack.services.cloudformation import custom_resource

    custom_resource._gateway_url = lambda: os.environ["AWS_ENDPOINT_URL"]


def _join_only_texts() -> None:
    """A handler may return lists and objects, which ``Fn::Join`` refuses as items (User Guide, "Fn::Join")."""
    from ministack.services.cloudformation import engine

    resolve = engine._resolve_refs

    def resolve_strictly(value: Any, *context: Any, **named: Any) -> Any:
        if not isinstance(value, dict) or "Fn::Join" not in value:
            return resolve(value, *context, **named)

        delimiter, expression = value["Fn::Join"]
        items = resolve_strictly(expression, *context, **named)
        if isinstance(items, dict) or any(isinstance(item, list | dict) for item in items):
            raise ValueError("Template error: Fn::Join needs a list of strings")
        return resolve({"Fn::Join": [delimiter, items]}, *context, **named)

    engine._resolve_refs = resolve_strictly


def install() -> None:
    _join_only_texts()
    _respond_at_endpoint()
