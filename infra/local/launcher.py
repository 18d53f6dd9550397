"""Starts the local AWS: ministack with the corrections of this project. It listens only on 127.0.0.1.

    GATEWAY_PORT=4566 TMPDIR=… STATE_DIR=… S3_DATA_DIR=… python infra/local/launcher.py

``/_ministack/health`` answers when the server is ready. SIGTERM stops the server.

    python infra/local/launcher.py install-sdk

installs the AWS SDK for functions on Node.js from the npm registry. Without it, the first of these functions does so.
"""

from __future__ import annotations

import importlib.metadata
import os
import sys

#: Values for variables that the environment does not set. ministack reads them when it is imported.
DEFAULTS = {
    "AUTH": "true",
    "MINISTACK_ACCOUNT_ID": "123456789012",
    "MINISTACK_REGION": "us-east-1",
    "SFTP_ENABLED": "0",
    "IOT_MTLS_ENABLED": "0",
    "LAMBDA_EXECUTOR": "local",
}


def main() -> None:
    from localaws import REQUIRED_MINISTACK, install, speed

    found = importlib.metadata.version("ministack")
    if found != REQUIRED_MINISTACK:
        sys.exit(f"The local AWS corrects ministack {REQUIRED_MINISTACK} and does not start on {found}. "
                 "Run `pip install -r infra/local/requirements.txt`.")
    if sys.argv[1:] == ["install-sdk"]:
        from localaws import runtimes

        runtimes.install_packages(runtimes.SDK)
        return
    if os.environ.setdefault("BIND_HOST", "127.0.0.1") != "127.0.0.1":
        sys.exit("The local AWS listens on 127.0.0.1 only. Remove BIND_HOST from the environment.")
    for name, value in DEFAULTS.items():
        os.environ.setdefault(name, value)
    port = os.environ.setdefault("GATEWAY_PORT", "4566")
    os.environ.setdefault("AWS_ENDPOINT_URL", f"http://127.0.0.1:{port}")
    install()
    speed.serve(os.environ["BIND_HOST"], int(port))


if __name__ == "__main__":
    main()
