"""The record of the steps of `./scripts/soak`. A step that fails is recorded, and the run goes on."""

import http.client
import json
import subprocess
import threading
import time
import traceback
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

_Result = TypeVar("_Result")
# How long anything may take to become true. After a reboot, operators first wait for their leases.
PATIENCE_SECONDS = 600
_POLL_SECONDS = 3


class Failed(Exception):
    """A check does not hold, or a request was refused. The message says what was seen."""


# The errors of a cluster that is starting or has just lost a machine. A LookupError is a missing status field.
TRANSIENT = (Failed, OSError, LookupError, http.client.HTTPException, subprocess.TimeoutExpired)


def require(holds: object, otherwise: str) -> None:
    """Raises Failed with the message `otherwise` unless something holds."""
    if not holds:
        raise Failed(otherwise)


def eventually(attempt: Callable[[], _Result], seconds: float = PATIENCE_SECONDS) -> _Result:
    """Calls a function until it returns. At the deadline, its last error is raised."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            return attempt()
        except TRANSIENT:
            if time.monotonic() > deadline:
                raise
        time.sleep(_POLL_SECONDS)


def command(*words: object) -> str:
    """Runs a program, and returns its output. Raises: Failed, subprocess.TimeoutExpired."""
    line = [str(word) for word in words]
    done = subprocess.run(
        line, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False, timeout=PATIENCE_SECONDS
    )
    require(done.returncode == 0, f"`{' '.join(line)}` failed: {done.stderr.strip():.2000}")
    return done.stdout.strip()


class Journal:
    """Prints each step's outcome, and appends it to a file of JSON lines. Threads may share it."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._lock = threading.Lock()
        # The name of each step that has failed.
        self.failures: list[str] = []

    def step(self, name: str, action: Callable[[], object], *, only_failure: bool = False) -> bool:
        """Runs a step, and returns whether it has passed. What `action` returns is recorded as a note."""
        began = time.time()
        has_passed = False
        try:
            note = str(action() or "")
            has_passed = True
        except Failed as error:
            note = str(error)
        except Exception:  # noqa: BLE001
            note = traceback.format_exc()
        if has_passed and only_failure:
            return True
        seconds = round(time.time() - began)
        entry = {"time": began, "seconds": seconds, "step": name, "passed": has_passed, "note": note}
        with self._lock, self._path.open("a") as file:
            print(json.dumps(entry), file=file)
            outcome = "ok" if has_passed else "FAILED"
            print(f"{time.strftime('%H:%M:%S')} {outcome:6} {name} ({seconds} s) {note}".rstrip(), flush=True)
            if not has_passed:
                self.failures.append(name)
        return has_passed
