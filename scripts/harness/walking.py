"""Runs the steps of a scenario, and prints the time and the result of each."""

import subprocess
import time
from collections.abc import Callable, Sequence
from typing import TypeVar

from scripts.harness.tour import Failed

T = TypeVar("T")


def walk(machine: T, steps: Sequence[Callable[[T], str]], how: str) -> bool:
    """Stops at the first step that fails. Returns whether none did."""
    began = time.monotonic()
    for step in steps:
        start = time.monotonic()
        try:
            output = step(machine)
            mark = "ok"
        except (Failed, subprocess.SubprocessError, OSError) as failure:
            output = str(failure)
            mark = "FAILED"
        print(f"{time.monotonic() - start:5.0f}s  {mark}  {step.__doc__}: {output}", flush=True)
        if mark != "ok":
            return False
    print(f"{time.monotonic() - began:5.0f}s  all steps succeeded ({how})")
    return True
