"""Lambda repeats a failed asynchronous invocation under the request id of its first try.

Source: AWS Knowledge Center, "How do I determine if my Lambda function is being invoked more than once?", which tells
retries from duplicate events by their equal request ids.
"""

from __future__ import annotations

import threading
from typing import Any


class _QueuedEvent(dict[str, Any]):
    """The event of an asynchronous invocation."""

    request_id = ""


def install() -> None:
    from ministack.services import lambda_svc

    enqueue, execute, new_uuid = lambda_svc.invoke_async_with_retry, lambda_svc._execute_function, lambda_svc.new_uuid
    upcoming = threading.local()

    def invoke_async_with_retry(function: dict[str, Any], event: Any) -> None:
        if isinstance(event, dict):
            event = _QueuedEvent(event)
            event.request_id = new_uuid()
        enqueue(function, event)

    def execute_function(function: dict[str, Any], event: Any) -> Any:
        # The first id that an invocation draws is its request id.
        upcoming.request_id = getattr(event, "request_id", "")
        return execute(function, event)

    def next_uuid() -> str:
        return str(vars(upcoming).pop("request_id", "") or new_uuid())

    lambda_svc.invoke_async_with_retry = invoke_async_with_retry
    lambda_svc._execute_function = execute_function
    lambda_svc.new_uuid = next_uuid
