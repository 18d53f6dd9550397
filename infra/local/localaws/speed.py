"""Lets the emulator answer with less processor time. No response changes."""

from __future__ import annotations

import functools
import gc
import os
import resource
from typing import Any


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


def install() -> None:
    _parse_policies_once()
    _parse_expressions_once()
    _hash_packages_once()


def serve(host: str, port: int) -> None:
    """Serves ministack until SIGTERM. Its own server parses HTTP in Python."""
    import uvicorn
    from ministack.app import app

    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    # Most objects live as long as the server, so frequent searches for cycles find little.
    gc.freeze()
    gc.set_threshold(50_000)
    uvicorn.run(app, host=host, port=port, http="httptools", loop="uvloop", ws="none", log_config=None,
                access_log=False, server_header=False, date_header=False, proxy_headers=False,
                timeout_keep_alive=75, timeout_graceful_shutdown=1, reset_contextvars=True)
