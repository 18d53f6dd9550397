"""A direct call that creates a function, a layer, an event source mapping or a table takes its time, like a handler.

``durations.tsv`` has the seconds: ``response`` until the call is answered, and ``pending`` from then until the resource
works. A pending function takes no invocation, version or update (AWS Lambda Developer Guide, "Lambda function
states"). Lambda also checks the role and the code of a new function, whoever creates it.

A function in a VPC can be accepted and then fail for permissions that its role has just got (terraform-provider-aws
issue 29828), which the setting ``failing_creates`` stands for.
"""

from __future__ import annotations

import asyncio
import json
import re
import time
from collections.abc import Awaitable, Callable
from typing import Any, NamedTuple
from urllib.parse import unquote

from ministack.core.responses import error_response_json, get_account_id, get_region
from ministack.services import dynamodb, lambda_svc

from . import admin, durations
from .provisioners import Refused, _check_function

Json = dict[str, Any]
Response = tuple[int, dict[str, str], bytes]


class Kind(NamedTuple):
    type_name: str
    #: The field of a description that names the resource.
    name: str
    #: The fields that a description has while the resource is pending.
    pending: Json


_FUNCTION = Kind("AWS::Lambda::Function", "FunctionName", {"State": "Pending", "StateReasonCode": "Creating"})
_MAPPING = Kind("AWS::Lambda::EventSourceMapping", "UUID", {"State": "Creating"})
_TABLE = Kind("AWS::DynamoDB::Table", "TableName", {"TableStatus": "CREATING"})

_LAMBDA_PATH = re.compile(r"/2015-03-31/(?P<kind>functions|event-source-mappings)(?:/(?P<name>[^/]+)(?P<rest>/.+)?)?/?")
_LAYER_PATH = re.compile(r"/2018-10-31/layers/[^/]+/versions")
_NEED_ACTIVE_FUNCTION = {("POST", "/invocations"), ("POST", "/versions"), ("PUT", "/code"), ("PUT", "/configuration")}
_PENDING = "The operation cannot be performed at this time. The function is currently in the following state: Pending"
_FAILED = {"State": "Failed", "StateReasonCode": "InsufficientRolePermissions",
           "StateReason": "The function's execution role doesn't have permission to perform this operation."}

#: When each new resource works, by account, region, type and name.
_ready_at: dict[tuple[str, str, str, str], float] = {}
#: The ARNs of the functions that fail, each with the time that tells it from a later one of its name.
_failing: set[tuple[str, str]] = set()


def _seconds(type_name: str, phase: str) -> float:
    return durations._seconds.get((type_name, phase), 0.0) * admin.settings.time_factor


def _key(kind: Kind, name: str) -> tuple[str, str, str, str]:
    return get_account_id(), get_region(), kind.type_name, name


def _is_pending(kind: Kind, name: str) -> bool:
    return time.monotonic() < _ready_at.get(_key(kind, name), 0)


def _description(document: Json) -> Json:
    inner: Json = next((document[name] for name in ("Configuration", "Table", "TableDescription") if name in document),
                       document)
    return inner


async def _create(kind: Kind, response: Response) -> Response:
    if response[0] < 300:
        answering = _seconds(kind.type_name, "RESPONSE")
        pending = _seconds(kind.type_name, "PENDING") + (admin.settings.slow_creates if kind is _FUNCTION else 0)
        description = _description(json.loads(response[2]))
        _ready_at[_key(kind, description[kind.name])] = time.monotonic() + answering + pending
        if (description.get("VpcConfig") or {}).get("SubnetIds") and admin.settings.failing_creates > 0:
            admin.settings.failing_creates -= 1
            _failing.add((description["FunctionArn"], description["LastModified"]))
        await asyncio.sleep(answering)
    return _describe(kind, response)


def _describe(kind: Kind, response: Response) -> Response:
    status, headers, body = response
    if status >= 300:
        return response

    document = json.loads(body)
    description = _description(document)
    if _is_pending(kind, description.get(kind.name, "")):
        description.update(kind.pending)
    elif (description.get("FunctionArn"), description.get("LastModified")) in _failing:
        description.update(_FAILED)
    else:
        return response
    # The checksum of DynamoDB would be that of the old body.
    headers = {name: value for name, value in headers.items() if "crc32" not in name}
    return status, headers, json.dumps(document).encode()


def _delay_lambda() -> None:
    original: Callable[..., Awaitable[Response]] = lambda_svc.handle_request

    async def handle_request(method: str, path: str, *rest: Any, **named: Any) -> Any:
        if method == "POST" and _LAYER_PATH.fullmatch(path):
            await asyncio.sleep(_seconds("AWS::Lambda::LayerVersion", "RESPONSE"))

        place = _LAMBDA_PATH.fullmatch(path)
        if place is None:
            return await original(method, path, *rest, **named)

        kind = _FUNCTION if place["kind"] == "functions" else _MAPPING
        name, _ = lambda_svc._resolve_name_and_qualifier(unquote(place["name"] or ""))
        if (method, place["rest"]) in _NEED_ACTIVE_FUNCTION and _is_pending(kind, name):
            return error_response_json("ResourceConflictException", _PENDING, 409)

        response = await original(method, path, *rest, **named)
        if method == "POST" and not name:
            return await _create(kind, response)
        if method == "GET" and name and place["rest"] in (None, "/configuration"):
            return _describe(kind, response)
        return response

    lambda_svc.handle_request = handle_request


def _delay_tables() -> None:
    original: Callable[..., Awaitable[Response]] = dynamodb.handle_request

    async def handle_request(method: str, path: str, headers: dict[str, str], *rest: Any) -> Response:
        response = await original(method, path, headers, *rest)
        action = headers.get("x-amz-target", "").rpartition(".")[2]
        if action == "CreateTable":
            return await _create(_TABLE, response)
        return _describe(_TABLE, response) if action == "DescribeTable" else response

    dynamodb.handle_request = handle_request


def _check_new_functions() -> None:
    create = lambda_svc._create_function

    def create_function(request: Json) -> Any:
        try:
            if request.get("FunctionName") not in lambda_svc._functions:
                _check_function(request)
        except Refused as refusal:
            return error_response_json("InvalidParameterValueException", str(refusal), 400)
        return create(request)

    lambda_svc._create_function = create_function


def install() -> None:
    _check_new_functions()
    _delay_lambda()
    _delay_tables()
