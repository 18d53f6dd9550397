"""Takes the place of the module ``cfnresponse``, which CloudFormation adds to inline code."""

from __future__ import annotations

import json
import urllib.request
from typing import Any

SUCCESS = "SUCCESS"
FAILED = "FAILED"


def send(event: dict[str, Any], context: Any, responseStatus: str, responseData: Any,
         physicalResourceId: str | None = None, noEcho: bool = False, reason: str | None = None) -> None:
    """The parameters have the names that AWS documents, because handlers pass them by name."""
    response = {name: event.get(name) for name in ("StackId", "RequestId", "LogicalResourceId")}
    response.update(Status=responseStatus, Data=responseData, NoEcho=noEcho,
                    PhysicalResourceId=physicalResourceId or context.log_stream_name,
                    Reason=reason or f"The log stream is {context.log_stream_name}.")
    body = json.dumps(response)
    print(f"The response is {responseStatus if noEcho else body}")
    # An event that was written for a local test need not have an address.
    if "ResponseURL" not in event:
        return
    try:
        request = urllib.request.Request(event["ResponseURL"], body.encode(), {"Content-Type": ""}, method="PUT")
        urllib.request.urlopen(request).close()
    except (OSError, ValueError) as error:
        print(f"It could not be sent: {error}")
