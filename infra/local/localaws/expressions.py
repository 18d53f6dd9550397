"""Limits the work of a JSONata expression by its steps, so that a busy machine gives the same result as an idle one.

AWS ends an expression after a second (Step Functions Developer Guide, "Handling expression errors"). ministack looks
at the clock for this, which also runs while other threads and processes compute.
"""

from __future__ import annotations

import itertools
from typing import Any

from jsonata import Jsonata
from jsonata.jexception import JException

# How many nodes of its syntax tree an expression may evaluate. The emulator needs one to three seconds for them.
MOST_STEPS = 200_000


def _limit_steps(frame: Any, timeout: int, _depth: int | None) -> None:
    steps = itertools.count()

    def count(*_: Any) -> None:
        if next(steps) > MOST_STEPS:
            raise JException("D1012", -1, timeout)

    frame.set_evaluate_entry_callback(count)


def install() -> None:
    Jsonata.Frame.set_runtime_bounds = _limit_steps
