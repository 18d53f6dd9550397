"""Cloud Control does not find a resource that was created through the API of its service a moment ago.

Its own creates end only when everybody finds the resource. The services themselves do not promise that: the Amazon SQS
API Reference asks to wait a second after ``CreateQueue``, and the Amazon EC2 Developer Guide warns of the same for all
resources ("Eventual consistency in the Amazon EC2 API"), as the AWS KMS Developer Guide does for keys ("AWS KMS eventual
consistency").
"""

from __future__ import annotations

import json
import re
import time
from collections.abc import Awaitable, Callable
from typing import Any

from . import admin, durations
from .provisioners import Refused

#: The actions that create a resource, and the form of its identifier in their answers.
_CREATES = {
    "AllocateAddress": re.compile(r"eipalloc-\w+"), "CreateInternetGateway": re.compile(r"igw-\w+"),
    "CreateKey": re.compile(r"\w{8}-\w{4}-\w{4}-\w{4}-\w{12}"),
    "CreateQueue": re.compile(r"(?<=/)[\w.-]+(?=\")"), "CreateRouteTable": re.compile(r"rtb-\w+"),
    "CreateSecurityGroup": re.compile(r"sg-\w+"), "CreateVpc": re.compile(r"vpc-\w+"),
}
#: When each of these resources was created.
_created: dict[str, float] = {}


def refuse_recent_resource(desired: dict[str, Any]) -> None:
    """Refuses a resource that names another one which its service does not find yet."""
    limit = time.time() - admin.settings.resource_delay
    for identifier in [identifier for identifier, created in _created.items() if created < limit]:
        del _created[identifier]
    # Systems Manager takes the value of a parameter for text, and asks no other service.
    text = json.dumps({name: value for name, value in desired.items() if name != "Value"})
    # Identifiers stand at the end of a value, also as the last part of an ARN or a URL.
    named = next((one for one in _created if any(f'{before}{one}"' in text for before in '":/')), None)
    if named is not None:
        raise Refused("NotFound", f"The ID '{named}' does not exist (Service: Ec2, Status Code: 400)")


def install() -> None:
    from ministack import app

    original: Callable[..., Awaitable[Any]] = app._dispatch_service_request

    async def dispatch(method: str, path: str, headers: dict[str, str], body: bytes, query_params: dict[str, Any],
                       request_id: str) -> Any:
        answer = await original(method, path, headers, body, query_params, request_id)
        action = durations.action_of(headers, body)
        if action in _CREATES and answer[0] == 200:
            found = _CREATES[action].search(answer[2].decode())
            if found:
                _created[found.group()] = time.time()
        return answer

    app._dispatch_service_request = dispatch
