"""Starts an emulator with cdkd in it, and makes clients that reach nothing else."""

import contextlib
import json
import os
import subprocess
import threading
import urllib.request
from pathlib import Path

import boto3
from botocore.config import Config

ROOT = Path(__file__).resolve().parents[2]
REQUEST_TIMEOUT_SECONDS = 360


class Emulator:
    def __init__(self, status: dict):
        self.endpoint = status["endpoint"]
        self.account = status["account"]
        self.region = status["region"]
        self.state_bucket = status["stateBucket"]
        self.runs_bucket = status["runsBucket"]
        self.uploads_bucket = status["uploadsBucket"]

        self._session = boto3.Session(aws_access_key_id=self.account, aws_secret_access_key="test")
        self._opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        self._clients = {}
        self._lock = threading.Lock()

    def client(self, service: str, region: str | None = None):
        key = (service, region or self.region)
        with self._lock:
            if key not in self._clients:
                config = Config(proxies={}, read_timeout=REQUEST_TIMEOUT_SECONDS, s3={"addressing_style": "path"})
                self._clients[key] = self._session.client(*key, endpoint_url=self.endpoint, config=config)
            return self._clients[key]

    def control(self, path: str, body: dict | None = None) -> None:
        data = None if body is None else json.dumps(body).encode()
        with self._opener.open(f"{self.endpoint}/_local/{path}", data, REQUEST_TIMEOUT_SECONDS) as response:
            response.read()


@contextlib.contextmanager
def new_emulator():
    # No profile or other setting of the developer may apply.
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        del os.environ[name]
    os.environ.update(AWS_CONFIG_FILE=os.devnull, AWS_SHARED_CREDENTIALS_FILE=os.devnull)

    if xtask_local("status")["up"]:
        raise SystemExit("The cases need an empty account. Run `cargo xtask local down` first.")

    try:
        emulator = Emulator(xtask_local("up"))
        parameters = ["--parameter=AssetStorage=*", "--parameter=Macros=*", "--parameter=IncludeBuckets=*"]
        package = str(ROOT / "target/package-local")
        xtask_local("cdkdctl", "install", package, "--yes", "--now", "--no-assets", "--json", *parameters)

        # The cases say nothing about timing, and each delay costs polls.
        emulator.control("settings", {"cloud_control_delay": 0, "iam_delay": 0, "resource_delay": 0, "s3_settling": 0})
        yield emulator
    finally:
        xtask_local("down")


def xtask_local(*arguments: str) -> dict:
    programs = os.environ.get("CDKD_BUILT_PROGRAMS")
    xtask = [f"{programs}/xtask"] if programs else ["cargo", "xtask"]

    ended = subprocess.run([*xtask, "local", *arguments], cwd=ROOT, capture_output=True, text=True)
    if ended.returncode != 0:
        raise SystemExit(f"`xtask local {arguments[0]}` has failed: {ended.stderr}")
    return json.loads(ended.stdout)
