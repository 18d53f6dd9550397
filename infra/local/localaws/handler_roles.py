"""Cloud Control: a handler acts with the role in the request, so CloudFormation has to be able to assume it.

A change fails if the role lacks the first permission that the schema of the type lists for the handler. That is the
one for the change itself in most types; the others are needed only for some properties.

Source: AWS Cloud Control API User Guide, "Security", and ``handlers.permissions`` in the resource schemas.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from . import cloudcontrol, iam
from .provisioners import Refused
from .schemas import Schema

Work = Callable[[], tuple[str, Any]]


def _denial(role: str, operation: str, schema: Schema) -> str | None:
    permissions = schema.handlers.get(operation.lower(), {}).get("permissions", [])
    return iam.access_denied_message(role, "AWSCloudFormation", permissions[0], "*") if permissions else None


def install() -> None:
    submit = cloudcontrol._submit

    def submit_as_role(operation: str, schema: Schema, data: dict[str, Any], identifier: str | None,
                       work: Work) -> dict[str, Any]:
        role = data.get("RoleArn")
        if role is not None and not iam.trusts(role, "cloudformation.amazonaws.com"):
            raise cloudcontrol.CallError("ValidationException", f"Role {role} is invalid or cannot be assumed")

        def checked_work() -> tuple[str, Any]:
            if role is not None and (denial := _denial(role, operation, schema)):
                raise Refused("AccessDenied", denial)
            return work()

        return submit(operation, schema, data, identifier, checked_work)

    cloudcontrol._submit = submit_as_role
