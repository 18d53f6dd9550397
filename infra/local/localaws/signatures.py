"""A host refuses a signature for another region than its own.

Source: IAM User Guide, "Troubleshoot Signature Version 4 signing for AWS API requests". A request to the address of the
emulator has no region in its host. It goes to the region of its signature.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable
from typing import Any

_OF_HOST = re.compile(r"\.([a-z]{2}(?:-[a-z]+)+-\d+)\.amazonaws\.com")
_OF_SIGNATURE = re.compile(r"Credential=[^/]+/\d+/([^/]+)/")


def install() -> None:
    from ministack import app
    from ministack.core.responses import error_response_json

    original: Callable[..., Awaitable[Any]] = app._dispatch_service_request

    async def dispatch(method: str, path: str, headers: dict[str, str], *rest: Any) -> Any:
        host, signed = _OF_HOST.search(headers.get("host", "")), _OF_SIGNATURE.search(headers.get("authorization", ""))
        if host and signed and host[1] != signed[1]:
            return error_response_json("InvalidSignatureException", f"The signature is not for {host[1]}.", 400)
        return await original(method, path, headers, *rest)

    app._dispatch_service_request = dispatch
