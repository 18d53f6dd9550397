"""Records what the emulator sees for the judges in ``tests/judges``, while the setting ``traffic_file`` is set.

Each line of the file is a JSON object. Its ``kind`` is ``request``, ``permission``, ``role`` or ``expression``.
"""

from __future__ import annotations

import base64
import hashlib
import json
import re
import threading
from typing import Any

from ministack.core import iam_evaluator
from ministack.services import iam, stepfunctions, sts

from . import admin, direct_s3
from .direct_s3 import Application, Message, Receive, Send
from .iam import visible_role

_lock = threading.Lock()
_written: set[bytes] = set()


def _write(entry: dict[str, Any]) -> str:
    """Appends an entry unless the file has it already, and returns its digest."""
    line = json.dumps(entry, default=str)
    digest = hashlib.sha256(line.encode()).digest()
    with _lock:
        if digest not in _written and admin.settings.traffic_file:
            _written.add(digest)
            with open(admin.settings.traffic_file, "a") as file:
                file.write(json.dumps({"id": digest.hex()})[:-1] + ", " + line[1:] + "\n")
    return digest.hex()


def _secret_of(authorization: str) -> str:
    access_key = authorization.partition("Credential=")[2].partition("/")[0]
    return str(sts._sessions.get(access_key, {}).get("SecretAccessKey", "test"))


def _headers(pairs: list[tuple[bytes, bytes]]) -> dict[str, str]:
    return {name.decode().lower(): value.decode("latin-1") for name, value in pairs}


def _body(messages: list[Message]) -> str:
    return base64.b64encode(b"".join(message.get("body", b"") for message in messages)).decode()


def around(application: Application) -> Application:
    """Records the requests that cdkd builds by hand. Those of an SDK name their user agent."""

    async def recording(scope: Message, receive: Receive, send: Send) -> None:
        headers = _headers(scope.get("headers", [])) if admin.settings.traffic_file else {}
        if "authorization" not in headers or "user-agent" in headers:
            return await application(scope, receive, send)

        received: list[Message] = []
        sent: list[Message] = []

        async def receive_and_keep() -> Message:
            received.append(await receive())
            return received[-1]

        async def keep_and_send(message: Message) -> None:
            sent.append(message)
            await send(message)

        await application(scope, receive_and_keep, keep_and_send)
        if sent:
            _write({"kind": "request", "method": scope["method"], "path": scope["raw_path"].decode(),
                    "query": scope["query_string"].decode(), "headers": headers, "body": _body(received),
                    "secret": _secret_of(headers.get("authorization", "")), "status": sent[0]["status"],
                    "responseHeaders": _headers(sent[0]["headers"]), "response": _body(sent)})

    return recording


def _note_permission(context: Any) -> None:
    """Records a call that the policies of a role of the installation have allowed."""
    if not admin.settings.traffic_file or ":assumed-role/cdkd-" not in context.principal_arn:
        return
    account, name = context.principal_account, context.principal_arn.split("/")[1]
    role = visible_role(name, account)
    if role is None:
        return

    attached = [iam_evaluator._resolve_managed_policy_document(arn, account) for arn in role["AttachedPolicies"]]
    documents = [json.loads(it) if isinstance(it, str) else it for it in [*role["InlinePolicies"].values(), *attached]]
    arn = (iam._roles.get_scoped(account, None, name) or {}).get("Arn", f"arn:aws:iam::{account}:role/{name}")
    _write({"kind": "permission", "role": _write({"kind": "role", "arn": arn, "policies": documents}),
            "action": context.action, "resource": context.resource_arn, "region": context.region,
            "context": {key: value for key, value in context.service_context.items() if value is not None}})


def _record_permissions() -> None:
    evaluate, is_allowed = iam_evaluator.evaluate, direct_s3._is_allowed

    def evaluate_and_note(context: Any, *policies: Any, **options: Any) -> Any:
        result = evaluate(context, *policies, **options)
        if result.decision == "Allow":
            _note_permission(context)
        return result

    def check_and_note(policies: tuple[str, ...], bucket_policy: str, context: Any) -> bool:
        result = is_allowed(policies, bucket_policy, context)
        if result:
            _note_permission(context)
        return result

    iam_evaluator.evaluate, direct_s3._is_allowed = evaluate_and_note, check_and_note


def _record_expressions() -> None:
    evaluate = stepfunctions._evaluate_jsonata

    def evaluate_and_note(expression: str, raw_input: Any, ctx: Any = None, result: Any = None,
                          error_output: Any = None) -> Any:
        value = evaluate(expression, raw_input, ctx, result, error_output)
        if admin.settings.traffic_file:
            # Only what the expression names is recorded, so that equal evaluations are written once.
            words = set(re.findall(r"\w+", expression))
            context = {name: part for name, part in (ctx or {}).items() if name[0].isupper() and name in words}
            states = {"input": raw_input, "result": result, "errorOutput": error_output, "context": context}
            variables = {**(ctx or {}).get("variables", {}),
                         "states": {name: part for name, part in states.items() if name in words}}
            _write({"kind": "expression", "expression": expression, "value": value,
                    "variables": {name: part for name, part in variables.items() if name in words}})
        return value

    stepfunctions._evaluate_jsonata = evaluate_and_note


def install() -> None:
    _record_permissions()
    _record_expressions()
