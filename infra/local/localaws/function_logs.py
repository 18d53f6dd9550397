"""The log of an invocation has all that the function printed before its response, also on a busy machine.

ministack waits a fixed time for the thread that reads the output. Here a marker follows the output through its pipe.
"""

from __future__ import annotations

import contextlib
import os
import queue
from typing import Any

_MARKER = "\0end of the invocation"


def _collect(worker: Any, **_: float) -> str:
    lines = []
    # The process may have ended. Then its reader ends too, once it has read everything.
    with contextlib.suppress(AttributeError, OSError, ValueError):
        pipe = os.open(f"/proc/self/fd/{worker._proc.stdout.fileno()}", os.O_WRONLY)
        with open(pipe, "w") as output:
            print(_MARKER, file=output)
        reader = worker._log_thread
        while reader.is_alive():
            with contextlib.suppress(queue.Empty):
                lines.append(worker._stderr_queue.get(timeout=0.05))
                if _MARKER in lines[-1]:
                    break
    return "\n".join([*lines, worker._drain_stderr()]).replace(_MARKER, "").strip("\n")


def install() -> None:
    from ministack.core import lambda_runtime

    lambda_runtime.ProvidedWorker._drain_stderr_bounded = _collect
