"""Takes the usual requests to S3 directly to its handler. No response changes.

Nine of ten requests are for S3, and ministack spends more time on routing and IAM permissions than on S3 itself. This
module answers a request only if it is sure that the signature is right and that the policies allow it. All others take
the usual way, which also writes every refusal.
"""

from __future__ import annotations

import asyncio
import functools
import json
import uuid
from collections.abc import Awaitable, Callable
from typing import Any
from urllib.parse import parse_qs

from ministack import app
from ministack.core import iam_actions, iam_evaluator, responses, sigv4
from ministack.services import iam, s3, sts

from . import admin, durations
from .iam import visible_role

Message = dict[str, Any]
Receive = Callable[[], Awaitable[Message]]
Send = Callable[[Message], Awaitable[None]]
Application = Callable[[Message, Receive, Send], Awaitable[None]]
Query = dict[str, list[str]]

#: The parameters of requests that read, write, delete and list objects.
_PARAMETERS = frozenset({"continuation-token", "delete", "delimiter", "encoding-type", "key-marker", "list-type",
                         "max-keys", "prefix", "start-after", "version-id-marker", "versionId", "versions", "x-id"})
#: Headers for which a request needs further permissions or checks.
_OTHER_HEADERS = frozenset({"origin", "x-amz-bypass-governance-retention", "x-amz-copy-source", "x-amz-request-route"})
#: The condition keys that `_is_allowed` has values for.
_CONDITION_KEYS = frozenset({"aws:principalaccount", "aws:principalarn", "aws:resourceaccount", "aws:securetransport",
                             "s3:prefix", "s3:resourceaccount"})


@functools.lru_cache(maxsize=4096)
def _statements(policies: tuple[str, ...], bucket_policy: str, action: str) -> tuple[Any, ...] | None:
    """Returns the statements that may deny an action, and then those of the caller that may allow it.

    A statement of the bucket counts whoever its principal is. Returns None if one has an unknown condition key.
    """
    own = [statement for policy in policies for statement in iam_evaluator.parse_policy_document(policy)]
    of_bucket = iam_evaluator.parse_policy_document(bucket_policy) if bucket_policy else []
    found = [statement for statement in own + of_bucket if statement.effect == "Deny"]
    found += [statement for statement in own if statement.effect == "Allow"]
    found = [it for it in found if iam_evaluator._action_matches(action, it.actions, it.not_actions)]
    keys = {key.lower() for it in found for condition in it.conditions.values() for key in condition}
    return tuple(found) if keys <= _CONDITION_KEYS else None


def _is_allowed(policies: tuple[str, ...], bucket_policy: str, context: Any) -> bool:
    for statement in _statements(policies, bucket_policy, context.action) or ():
        if (iam_evaluator._resource_matches(context.resource_arn, statement.resources, statement.not_resources)
                and iam_evaluator._conditions_met(statement.conditions, context)):
            return bool(statement.effect == "Allow")
    return False


def _policies_of(caller: Any) -> tuple[str, ...]:
    """Returns the policies of the role of a session, or none if anything else restricts the session."""
    name, account = iam_evaluator._role_name_from_assumed_arn(caller.principal_arn), caller.account_id
    role = visible_role(name, account)
    if (role is None or iam_evaluator._permissions_boundary(iam._roles, name, account)
            or sts._sessions[caller.access_key_id].get("SessionPolicies") is not None):
        return ()
    documents = [iam_evaluator._resolve_managed_policy_document(arn, account) for arn in role["AttachedPolicies"]]
    documents += role["InlinePolicies"].values()
    return tuple([it if isinstance(it, str) else json.dumps(it) for it in documents if it])


def _actions(method: str, path: str, query: Query, body: bytes) -> list[tuple[str, str]]:
    """Returns the IAM actions that a request needs, each with its resource."""
    if "delete" in query:
        return [("s3:DeleteObjectVersion" if version else "s3:DeleteObject", resource)
                for resource, version in iam_actions._s3_batch_delete_targets(path.strip("/"), body)]
    resource = "arn:aws:s3:::" + "/".join(filter(None, path.split("/")))
    return [(f"s3:{iam_actions._s3_action(method, path, query)}", resource)]


def _permitted_caller(scope: Message, headers: dict[str, str], query: Query, body: bytes) -> Any:
    """Returns the credentials of a request if they surely allow it in a bucket of their account, or else None."""
    signature = sigv4.parse_header_signature(headers)
    if isinstance(signature, tuple) or signature.service != "s3":
        return None
    responses.set_request_account_id(signature.access_key_id)
    responses.set_request_region(signature.region)
    account, bucket = responses.get_account_id(), scope["path"].split("/", 2)[1]
    caller = iam_evaluator.resolve_credential(signature.access_key_id, account, headers.get("x-amz-security-token"))
    if not isinstance(caller, iam_evaluator.ResolvedCredential) or s3._bucket_owner_account(bucket) != account:
        return None
    if caller.principal_type == "Root":
        return caller
    if caller.principal_type != "AssumedRole" or sigv4.request_time_failure(signature) or (
            sigv4.header_signature_failure(signature, caller.secret_access_key, scope["method"],
                                           scope["raw_path"].decode("latin-1"), query, headers, body)):
        return None
    policies, bucket_policy = _policies_of(caller), s3._bucket_policies.get(bucket) or ""
    actions = _actions(scope["method"], scope["path"], query, body)
    prefix = {"s3:prefix": query["prefix"][0]} if "prefix" in query else {}
    allowed = all(_is_allowed(policies, bucket_policy, iam_evaluator.EvalContext(
        caller.principal_arn, caller.principal_type, account, action, resource, signature.region,
        service_context=prefix if action.startswith("s3:ListBucket") else {})) for action, resource in actions)
    return caller if actions and allowed else None


def _is_usual(scope: Message, headers: dict[str, str], query: Query) -> bool:
    has_key = bool(scope["path"].lstrip("/").partition("/")[2])
    return (len(headers) == len(scope["headers"]) and _PARAMETERS.issuperset(query)
            and _OTHER_HEADERS.isdisjoint(headers) and headers.get("host", "").startswith("127.0.0.1:")
            and headers["authorization"].startswith("AWS4-HMAC-SHA256 ")
            and (scope["method"] == "POST" and not has_key if "delete" in query else
                 scope["method"] in ("GET", "PUT", "DELETE") if has_key else scope["method"] == "GET"))


async def _received(receive: Receive) -> list[Message]:
    messages = [await receive()]
    while messages[-1].get("more_body"):
        messages.append(await receive())
    return messages


def _repeating(messages: list[Message], receive: Receive) -> Receive:
    """Returns a channel that delivers these messages once more."""
    left = iter(messages)

    async def repeat() -> Message:
        return next(left, None) or await receive()

    return repeat


def _decoded(messages: list[Message], body: bytes, headers: dict[str, str]) -> tuple[dict[str, str], bytes] | None:
    """Returns a request without the encoding `aws-chunked`, or None if it has not arrived whole."""
    if messages[-1]["type"] != "http.request":
        return None
    headers = dict(headers)
    try:
        return headers, app._decode_aws_chunked_body(body, headers)
    except app._IncompleteRequestBody:
        return None


def before(usual_way: Application) -> Application:
    """Returns an ASGI application that passes to `usual_way` what it does not answer itself."""

    async def serve(scope: Message, receive: Receive, send: Send) -> None:
        if scope["type"] != "http" or scope["path"] == "/" or not app.AUTH:
            return await usual_way(scope, receive, send)
        headers = {name.decode("latin-1"): sigv4.decode_header_value(value) for name, value in scope["headers"]}
        if "/s3/aws4_request" not in headers.get("authorization", "") or app._get_reset_lock().locked():
            return await usual_way(scope, receive, send)
        query = parse_qs(scope["query_string"].decode(), keep_blank_values=True)
        if not _is_usual(scope, headers, query):
            return await usual_way(scope, receive, send)
        messages = await _received(receive)
        body = b"".join([message.get("body", b"") for message in messages])
        request = _decoded(messages, body, headers)
        caller = request and _permitted_caller(scope, headers, query, body)
        if not request or not caller:
            return await usual_way(scope, _repeating(messages, receive), send)
        if admin.settings.time_factor:
            await asyncio.sleep(durations.ANSWERS["s3"] * admin.settings.time_factor)
        iam_evaluator._request_caller_arn.set(caller.principal_arn)
        status, sent, content = await s3.handle_request(scope["method"], scope["path"], *request, query)
        app.fix_error_content_type("s3", status, sent)
        app.fix_success_content_type("s3", status, sent)
        sent["x-amzn-requestid"] = request_id = str(uuid.uuid4())
        sent.setdefault("x-amz-request-id", request_id)
        await app._send_response(app._with_date_header(send), status, sent, content)

    return serve
