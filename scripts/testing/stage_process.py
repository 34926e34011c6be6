"""Runs one step of `./scripts/test --all` as a process group, and stops that group when the run is interrupted."""

import os
import signal
import subprocess
import time
from contextlib import suppress
from pathlib import Path

# The time that an interrupted step gets to clean up. A cluster on a busy machine may need two minutes.
_CLEANUP_SECONDS = 150
_POLL_SECONDS = 0.1
# Interrupts a process group once its own input ends, which happens when the runner is killed.
_WATCHDOG = 'read -r _; kill -s INT -- "-$0"'


class Interrupts:
    """Installs handlers that count SIGINT and SIGTERM instead of ending this process."""

    def __init__(self) -> None:
        self.count = 0
        for number in (signal.SIGINT, signal.SIGTERM):
            signal.signal(number, self._on_signal)

    def _on_signal(self, *_: object) -> None:
        self.count += 1


def run_command(command: str, directory: Path, log: Path, interrupts: Interrupts) -> int | None:
    """Runs a shell command with its output in `log`. Returns its exit code, or None if it was interrupted."""
    with log.open("wb") as output:
        process = subprocess.Popen(
            ["sh", "-c", command],
            cwd=directory,
            # Otherwise the log of a Python program lags behind, and loses its end when the program is killed.
            env={**os.environ, "PYTHONUNBUFFERED": "1"},
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            start_new_session=True,
        )
    watch = ["sh", "-c", _WATCHDOG, str(process.pid)]
    with subprocess.Popen(watch, stdin=subprocess.PIPE, start_new_session=True) as watchdog:
        while process.poll() is None and not interrupts.count:
            time.sleep(_POLL_SECONDS)
        exit_code = process.returncode
        if exit_code is None:
            _stop(process, interrupts)
        watchdog.kill()
    return exit_code


def _stop(process: subprocess.Popen[bytes], interrupts: Interrupts) -> None:
    """Passes Ctrl-C on to the group and waits until it is empty. A second Ctrl-C, or the deadline, kills it."""
    print("stopping the running step; press Ctrl-C again to kill it", flush=True)
    os.killpg(process.pid, signal.SIGINT)
    deadline = time.monotonic() + _CLEANUP_SECONDS
    # The lookup fails as soon as the group is empty. The shell may exit long before its children do.
    with suppress(ProcessLookupError):
        while interrupts.count < 2 and time.monotonic() < deadline:
            process.poll()
            os.killpg(process.pid, 0)
            time.sleep(_POLL_SECONDS)
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()
