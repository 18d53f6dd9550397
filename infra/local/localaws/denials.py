"""Lists the calls that IAM has denied to the roles of cdkd, for the tests.

cdkd goes on after many a denial, so a missing permission would otherwise show only in a rare case.
"""

from __future__ import annotations

import json
from typing import Any

from ministack import app
from ministack.core import iam_evaluator

_denials: list[dict[str, str]] = []


def _take_all() -> list[dict[str, str]]:
    # Other threads may append meanwhile.
    return [_denials.pop(0) for _ in range(len(_denials))]


def _is_existing_role_of_cdkd(principal: str) -> bool:
    """Returns whether a principal is a session of a role of cdkd that has not been deleted.

    An invocation that an event has started can outlive an uninstall. IAM then denies all its calls, whatever the
    policies of its role were.
    """
    from ministack.services import iam

    if ":assumed-role/cdkd-" not in principal:
        return False
    account, role = principal.split(":")[4], principal.split("/")[1]
    return bool(iam._roles.contains_scoped(account, None, role))


def install() -> None:
    enforce = iam_evaluator.enforce
    handle_admin = app._handle_admin_config_request

    def enforce_and_note(access_key: str, action: str, *arguments: Any, **options: Any) -> Any:
        denial = enforce(access_key, action, *arguments, **options)
        principal = getattr(denial, "principal_arn", "")
        if _is_existing_role_of_cdkd(principal):
            role = principal.split("/")[1]
            _denials.append({"role": role, "action": action, "resource": options.get("resource_arn", "*")})
        return denial

    async def handle(path: str, method: str, body: bytes) -> Any:
        if (method, path) == ("DELETE", "/_local/denials"):
            return 200, {"Content-Type": "application/json"}, json.dumps(_take_all()).encode()
        return await handle_admin(path, method, body)

    iam_evaluator.enforce = enforce_and_note
    app._handle_admin_config_request = handle
