"""Takes one event from the Runtime API, and hands it to the handler of a function in Python."""

from __future__ import annotations

import decimal
import http.client
import importlib
import json
import logging
import os
import time
import traceback
import types


def call(route: str, body: str | None = None) -> http.client.HTTPResponse:
    connection = http.client.HTTPConnection(os.environ["AWS_LAMBDA_RUNTIME_API"])
    connection.request("GET" if body is None else "POST", f"/2018-06-01/runtime/{route}", body)
    return connection.getresponse()


def number(value: object) -> float:
    """Lambda also serializes the numbers that DynamoDB's client returns."""
    if isinstance(value, decimal.Decimal):
        return int(value) if value == value.to_integral_value() else float(value)
    raise TypeError(f"Object of type {type(value).__name__} is not JSON serializable")


def main() -> None:
    route, name = "init", os.environ["AWS_LAMBDA_FUNCTION_NAME"]
    logging.basicConfig()
    try:
        module, _, function = os.environ["_HANDLER"].rpartition(".")
        handler = getattr(importlib.import_module(module.replace("/", ".")), function)
        invocation = call("invocation/next")
        deadline = int(invocation.headers["Lambda-Runtime-Deadline-Ms"])
        context = types.SimpleNamespace(
            aws_request_id=invocation.headers["Lambda-Runtime-Aws-Request-Id"],
            invoked_function_arn=invocation.headers["Lambda-Runtime-Invoked-Function-Arn"],
            function_name=name, function_version=os.environ["AWS_LAMBDA_FUNCTION_VERSION"],
            memory_limit_in_mb=os.environ["AWS_LAMBDA_FUNCTION_MEMORY_SIZE"],
            log_group_name=os.environ["AWS_LAMBDA_LOG_GROUP_NAME"],
            log_stream_name=os.environ["AWS_LAMBDA_LOG_STREAM_NAME"], identity=None, client_context=None,
            get_remaining_time_in_millis=lambda: max(0, deadline - int(time.time() * 1000)))
        route = f"invocation/{context.aws_request_id}"
        call(f"{route}/response", json.dumps(handler(json.load(invocation), context), default=number))
    except Exception as error:
        failure = {"errorType": type(error).__name__, "errorMessage": str(error),
                   "stackTrace": traceback.format_tb(error.__traceback__)[1:]}
        call(f"{route}/error", json.dumps(failure))


main()
