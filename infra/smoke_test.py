"""Starts the programs of a release on their own platform, before they are published.

    smoke_test.py functions FOLDER   each function of a package answers an event
    smoke_test.py command PROGRAM    `cdkdctl` sends a signed request, and reports that it was denied

A server on loopback stands in for Lambda's runtime API and for all of AWS.
"""

import os
import queue
import subprocess
import sys
import tempfile
import threading
import time
import zipfile
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

TIMEOUT_SECONDS = 60
INVOCATIONS = "/2018-06-01/runtime/invocation/"
DENIAL = b"<Error><Code>AccessDenied</Code><Message>This is only a smoke test.</Message></Error>"


class StandIn(ThreadingHTTPServer):
    """Hands out one event, and denies each request to AWS."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.has_event = True
        self.answers: queue.Queue[bytes] = queue.Queue()
        self.signed_requests = 0
        threading.Thread(target=self.serve_forever, daemon=True).start()

    @property
    def address(self) -> str:
        return f"127.0.0.1:{self.server_port}"

    def environment(self) -> dict[str, str]:
        # Windows opens no socket without `SYSTEMROOT`.
        inherited = {name: os.environ[name] for name in ("PATH", "SYSTEMROOT") if name in os.environ}
        return inherited | {
            "AWS_ENDPOINT_URL": f"http://{self.address}",
            "AWS_REGION": "us-east-1",
            "AWS_ACCESS_KEY_ID": "smoke",
            "AWS_SECRET_ACCESS_KEY": "smoke",
            "AWS_EC2_METADATA_DISABLED": "true",
        }


class Handler(BaseHTTPRequestHandler):
    server: StandIn

    def do_GET(self) -> None:
        if self.path != INVOCATIONS + "next":
            self.deny()
        elif self.server.has_event:
            self.server.has_event = False
            deadline = str(int((time.time() + TIMEOUT_SECONDS) * 1000))
            headers = {"Lambda-Runtime-Aws-Request-Id": "smoke", "Lambda-Runtime-Deadline-Ms": deadline}
            self.respond(200, b"{}", headers)
        else:
            # Lambda holds this request until it has another event.
            time.sleep(TIMEOUT_SECONDS)

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", "0")))
        if self.path.startswith(INVOCATIONS):
            self.respond(202, b"{}", {})
            self.server.answers.put(body)
        else:
            self.deny()

    def deny(self) -> None:
        if self.headers.get("Authorization", "").startswith("AWS4-HMAC-SHA256"):
            self.server.signed_requests += 1
        self.respond(403, DENIAL, {})

    def respond(self, status: int, body: bytes, headers: dict[str, str]) -> None:
        self.send_response(status)
        for name, value in (headers | {"Content-Length": str(len(body))}).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: object) -> None:
        """Keeps the requests out of the output."""


def start_function(archive: Path) -> None:
    stand_in = StandIn()
    environment = stand_in.environment() | {
        "AWS_LAMBDA_RUNTIME_API": stand_in.address,
        "AWS_LAMBDA_FUNCTION_NAME": archive.stem,
        "AWS_LAMBDA_FUNCTION_MEMORY_SIZE": "512",
        "AWS_LAMBDA_FUNCTION_VERSION": "$LATEST",
        "_HANDLER": archive.stem.removeprefix("cdkd-"),
    }

    with tempfile.TemporaryDirectory() as folder, zipfile.ZipFile(archive) as contents:
        program = Path(contents.extract("bootstrap", folder))
        program.chmod(0o755)
        with subprocess.Popen([program], env=environment, stdout=subprocess.DEVNULL) as process:
            try:
                # An error counts too, because the function has neither its settings nor a useful event.
                stand_in.answers.get(timeout=TIMEOUT_SECONDS)
            except queue.Empty:
                sys.exit(f"{archive.name} has not answered its event; its exit code is {process.poll()}.")
            finally:
                process.kill()
    print(f"{archive.name} answers an event.")


def start_functions(package: Path) -> None:
    archives = sorted(package.glob("cdkd-*.zip"))
    if not archives:
        sys.exit(f"{package} has no functions.")
    for archive in archives:
        start_function(archive)


def start_command(program: Path) -> None:
    stand_in = StandIn()
    with tempfile.TemporaryDirectory() as folder:
        environment = stand_in.environment() | {"HOME": folder, "USERPROFILE": folder}
        command = [str(program.resolve()), "status"]
        ended = subprocess.run(command, env=environment, cwd=folder, capture_output=True, timeout=TIMEOUT_SECONDS)

    said = ended.stderr.decode(errors="replace")
    if stand_in.signed_requests == 0 or ended.returncode != 1:
        sys.exit(f"{program} has made {stand_in.signed_requests} requests, and ended with {ended.returncode}: {said}")
    print(f"{program.name} sends a signed request, and reports its denial.")


def main() -> None:
    match sys.argv[1:]:
        case ["functions", folder]:
            start_functions(Path(folder))
        case ["command", program]:
            start_command(Path(program))
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    main()
