"""Lets the emulator answer with less processor time. No response changes."""

from __future__ import annotations

import asyncio
import functools
import gc
import os
import random
import resource
import socket
import uuid
from typing import Any

#: The event loop accepts one connection for each listener in a round. With a single one, new connections wait for
#: seconds while the server answers hundreds of requests in each round.
_LISTENERS = 32
#: macOS allows 256 open files at first. It may refuse more than this, also if its hard limit is unlimited.
_OPEN_FILES = 10_240


def _parse_policies_once() -> None:
    """ministack parses all policies of the caller several times for each request."""
    from ministack.core import iam_evaluator

    parse = iam_evaluator.parse_policy_document
    parse_text = functools.lru_cache(maxsize=4096)(parse)

    def parse_policy_document(document: Any) -> list[Any]:
        return list((parse_text if isinstance(document, str) else parse)(document))

    iam_evaluator.parse_policy_document = parse_policy_document


def _parse_expressions_once() -> None:
    """ministack parses a JSONata expression whenever it evaluates it."""
    from jsonata.parser import Parser

    parse = Parser.parse

    @functools.lru_cache(maxsize=4096)
    def syntax_tree(expression: str, *options: Any) -> Any:
        return parse(Parser(), expression, *options)

    Parser.parse = staticmethod(syntax_tree)


def _hash_packages_once() -> None:
    """ministack computes the SHA-256 of a function's whole package for each cold start."""
    from ministack.services import lambda_svc

    unpack = lambda_svc._provided_runtime_code_dir
    known = functools.lru_cache(maxsize=32)(unpack)

    def code_folder(package: bytes) -> Any:
        folder = known(package)
        return folder if os.path.isdir(folder) else unpack(package)

    lambda_svc._provided_runtime_code_dir = code_folder


def _send_events_without_threads() -> None:
    """ministack starts a thread for each event of S3. Those that only go to EventBridge never have to wait."""
    from ministack.services import s3

    in_thread = s3._fire_s3_event_async
    s3._parse_notification_config_raw = functools.lru_cache(maxsize=256)(s3._parse_notification_config_raw)

    def send(bucket: str, key: str, name: str, *details: Any, **more: Any) -> None:
        if bucket not in s3._bucket_notifications:
            return
        if s3._parse_notification_config(bucket):
            in_thread(bucket, key, name, *details, **more)
        else:
            s3._fire_s3_event(bucket, key, name, *details, sequencer=s3._next_event_sequencer(name), **more)

    s3._fire_s3_event_async = send


def _make_ids_without_system_calls() -> None:
    """Each system call lets other threads take over, and a request needs several ids."""
    uuid.uuid4 = lambda: uuid.UUID(int=random.getrandbits(128), version=4)


def _parse_yaml_in_c() -> None:
    """ministack uses the parser in Python, which is slow on the template of cdkd."""
    import yaml
    from ministack.services.cloudformation import engine

    if yaml.__with_libyaml__:
        constructors = engine.CfnLoader.yaml_constructors
        engine.CfnLoader = type("CfnLoader", (yaml.CSafeLoader,), {"yaml_constructors": constructors})


def _share_the_session_of_botocore() -> None:
    """ministack makes a session for each service whose model it reads."""
    import botocore.session

    botocore.session.get_session = functools.cache(botocore.session.get_session)


def install() -> None:
    _share_the_session_of_botocore()
    _parse_yaml_in_c()
    _send_events_without_threads()
    _make_ids_without_system_calls()
    _parse_policies_once()
    _parse_expressions_once()
    _hash_packages_once()


class _JoinedWrites:
    """A transport that sends the head and the body of a response together, so that the client wakes up once."""

    def __init__(self, transport: Any) -> None:
        self._transport = transport
        self._parts: list[bytes] = []

    def __getattr__(self, name: str) -> Any:
        return getattr(self._transport, name)

    def write(self, data: bytes) -> None:
        self._parts.append(data)
        if len(self._parts) == 1:
            asyncio.get_running_loop().call_soon(self._flush)

    def close(self) -> None:
        self._flush()
        self._transport.close()

    def _flush(self) -> None:
        parts, self._parts = self._parts, []
        if parts and not self._transport.is_closing():
            self._transport.writelines(parts)


def serve(host: str, port: int) -> None:
    """Serves ministack until SIGTERM. Its own server parses HTTP in Python."""
    import uvicorn
    from ministack.app import app
    from uvicorn.protocols.http.httptools_impl import HttpToolsProtocol

    from . import direct_s3, traffic

    class Protocol(HttpToolsProtocol):  # type: ignore[misc]
        def connection_made(self, transport: Any) -> None:
            super().connection_made(_JoinedWrites(transport))

    allowed, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    if allowed < _OPEN_FILES:
        resource.setrlimit(resource.RLIMIT_NOFILE, (min(most, _OPEN_FILES), most))
    # Most objects live as long as the server, so frequent searches for cycles find little.
    gc.freeze()
    gc.set_threshold(50_000)
    application = traffic.around(direct_s3.before(app))
    config = uvicorn.Config(application, host=host, port=port, http=Protocol, loop="uvloop", ws="none",
                            log_config=None, access_log=False, server_header=False, date_header=False,
                            proxy_headers=False, timeout_keep_alive=75, timeout_graceful_shutdown=1,
                            reset_contextvars=True)
    listener = config.bind_socket()
    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    uvicorn.Server(config).run([listener.dup() for _ in range(_LISTENERS)])
