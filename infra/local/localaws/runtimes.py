"""Functions on Node.js and Python, with the AWS SDKs that Lambda's runtimes have.

The programs in `runtime_clients` load the handlers and use the Runtime API. So all that `functions.py` corrects also
applies to these functions. Node.js is the one on the path, and its SDK comes from the npm registry.
"""

from __future__ import annotations

import fcntl
import hashlib
import io
import shlex
import shutil
import subprocess
import sys
import zipfile
from pathlib import Path
from typing import Any

from .functions import bootstrap_package

_CLIENTS = Path(__file__).with_name("runtime_clients")
#: The modules that AWS adds to inline code, and their paths in the package.
_INLINE_MODULES = {"python": ("cfnresponse.py", "cfnresponse.py"),
                   "nodejs": ("cfn-response.js", "node_modules/cfn-response/index.js")}
#: The npm project that pins the packages of the SDK for JavaScript.
SDK = Path(__file__).parent.parent / "aws-sdk"


def install_packages(project: Path) -> Path:
    """Installs the npm packages that a project pins, once for this Python environment. Returns their folder."""
    files = [project / name for name in ("package.json", "package-lock.json")]
    version = hashlib.sha256(files[1].read_bytes()).hexdigest()[:12]
    folder = Path(sys.prefix) / "npm" / f"{project.name}-{version}"
    if folder.exists():
        return folder / "node_modules"
    folder.parent.mkdir(exist_ok=True)
    with open(folder.with_suffix(".lock"), "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # Several servers may use the same environment.
        if not folder.exists():
            partial = folder.with_suffix(".partial")
            shutil.rmtree(partial, ignore_errors=True)
            partial.mkdir()
            for file in files:
                shutil.copy(file, partial)
            status = subprocess.call(["npm", "ci", "--silent", "--ignore-scripts"], cwd=partial, stdout=sys.stderr)
            if status:
                raise RuntimeError(f"npm could not install the packages of {project} (exit status {status})")
            partial.rename(folder)
    return folder / "node_modules"


def _start_script(config: dict[str, Any], code: str, layers: list[str]) -> str:
    """Returns a shell script that starts the program for the runtime of a function."""
    runtime = config["Runtime"]
    variables = {"LAMBDA_TASK_ROOT": code, "AWS_EXECUTION_ENV": f"AWS_Lambda_{runtime}"}
    if runtime.startswith("nodejs"):
        folders = [*(f"{layer}/nodejs/node_modules" for layer in reversed(layers)), str(install_packages(SDK))]
        variables |= {
            "NODE_PATH": ":".join(folders),
            # The handler of AwsCustomResource tries to install the newest SDK, and uses this one if that fails.
            "npm_config_offline": "true",
        }
        command = [shutil.which("node") or "node", str(_CLIENTS / "node.js")]
    else:
        cache = ["-X", f"pycache_prefix={sys.pycache_prefix}"] if sys.pycache_prefix else []
        command = [sys.executable, "-u", *cache, str(_CLIENTS / "python.py"), *layers]
    exports = "".join(f"export {name}={shlex.quote(value)}\n" for name, value in variables.items())
    return f"#!/bin/sh\n{exports}cd {shlex.quote(code)} && exec {shlex.join(command)}\n"


def _add_inline_module(package: bytes, runtime: str) -> bytes:
    """Adds the module to a package that answers the events of custom resources, as AWS does with inline code."""
    source, target = _INLINE_MODULES["nodejs" if runtime.startswith("nodejs") else "python"]
    buffer = io.BytesIO()
    # The files have no times, so that equal code has an equal digest.
    with zipfile.ZipFile(io.BytesIO(package)) as code, zipfile.ZipFile(buffer, "w") as archive:
        for name in code.namelist():
            archive.writestr(zipfile.ZipInfo(name), code.read(name))
        archive.writestr(zipfile.ZipInfo(target), Path(__file__).with_name("inline_modules").joinpath(source).read_text())
    return buffer.getvalue()


def install() -> None:
    from ministack.core import lambda_runtime
    from ministack.services import lambda_svc
    from ministack.services.cloudformation import provisioners

    class ManagedRuntime(lambda_runtime.ProvidedWorker):
        """The process of a function on Node.js or Python."""

        def __init__(self, name: str, config: dict[str, Any], code: bytes) -> None:
            super().__init__(name, config, code)
            self._function_code = code

        def _spawn(self, *arguments: Any, **options: Any) -> None:
            layers = filter(None, map(lambda_svc._resolve_layer_zip, self.config.get("Layers") or []))
            folders = [lambda_svc._provided_runtime_code_dir(archive) for archive in (self._function_code, *layers)]
            self.code_zip = bootstrap_package(_start_script(self.config, folders[0], folders[1:]))
            super()._spawn(*arguments, **options)

    make_package = provisioners._zip_inline

    def make_inline_package(source: str | None, handler: str, runtime: str = "python3.12") -> bytes | None:
        package = make_package(source, handler, runtime)
        return package and _add_inline_module(package, runtime)

    provisioners._zip_inline = make_inline_package
    lambda_runtime.Worker = ManagedRuntime
    lambda_svc._execute_function_warm = lambda_svc._execute_function_provided_warm
