"""A cluster with a network namespace for each machine, to change their addresses and cut their power."""

import asyncio
import contextlib
import functools
import io
import json
import os
import signal
import subprocess
import sys
import urllib.request
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPException
from pathlib import Path
from typing import Any

from orchestra.aio.rpc.engine import ENGINE_VARIABLE, GRPCIO
from orchestra.cli.invocation import Invocation
from orchestra.cli.main import parse_command_line
from orchestra_agent.runtime.launcher import clear_leftovers
from scripts.harness.network import Network
from scripts.harness.released_code import is_released_code_running
from tests.integration.clusters import PATIENT_COMMAND
from tests.waiting import DEADLINE_SECONDS, until_blocking

ORCHESTRA = "import sys; from orchestra.cli.entry import main; sys.exit(main())"
_ASK_ON = """
import select, sys, urllib.request
answered, failures = 0, []
while not select.select([sys.stdin], [], [], 0.05)[0]:
    try:
        urllib.request.urlopen(sys.argv[1], timeout=60).read()
        answered += 1
    except Exception as error: failures.append(repr(error))
print(answered, *failures, sep="\\n")
"""


def run_in_process(*words: str) -> str:
    """Runs an `orchestra` command and returns its output. Raises: CalledProcessError.

    It saves the start of a new Python process, which costs many times as much as the command itself.
    The thread must have no running event loop.
    """
    out = io.StringIO()
    # The flag would keep `get` from reading on a blocking socket, as it does for users.
    patience = () if "get" in words else (PATIENT_COMMAND,)
    line = parse_command_line([*patience, *words], out=out)
    assert isinstance(line, Invocation), f"not a valid command: {words}"
    code = line.run_blocking() if line.suits_blocking_client else None
    if code is None:
        code = asyncio.run(line.run())
    if code:
        raise subprocess.CalledProcessError(code, ["orchestra", *words], out.getvalue())
    return out.getvalue()


def _status_of(url: str) -> str:
    try:
        with urllib.request.urlopen(url, timeout=3) as answer:
            return str(answer.status)
    except (OSError, HTTPException) as error:
        return str(error)


class NetnsCluster:
    """A context manager: its end stops every process and removes the network."""

    def __init__(self, directory: Path, machines: Sequence[str] | Network) -> None:
        """machines: the names of machines on one switch, or another network that is not yet made."""
        self.directory = directory
        self.network = (
            machines if isinstance(machines, Network) else Network(os.getpid(), machines, "orch-net")
        )
        self._running: dict[str, subprocess.Popen[bytes]] = {}

    def __enter__(self) -> "NetnsCluster":
        self.network.make()
        return self

    def __exit__(self, *_: object) -> None:
        # Each step runs even if another fails: the worker's next test needs the network's name.
        with contextlib.ExitStack() as steps:
            steps.callback(self.network.remove)
            # Pods outlive their agent, and their cgroups outlive even the worker's namespaces.
            for lock in self.directory.glob("*/agent.lock"):
                steps.callback(clear_leftovers, lock.parent)
            for name in self._running:
                steps.callback(self.stop, name)

    def within(self, machine: str, *words: str) -> list[str]:
        """The command line to run a command on a machine."""
        return ["nsenter", f"--net={self.network.namespace(machine)}", *words]

    def run(self, machine: str, *words: str) -> str:
        """Runs a command on a machine and returns its output. Raises: CalledProcessError."""
        return subprocess.run(
            self.within(machine, *words), check=True, stdout=subprocess.PIPE, text=True
        ).stdout

    def start(self, machine: str, *words: str, through: Sequence[str] = (), name: str = "") -> None:
        """Starts a master or an agent.

        through: a command that runs it. name: what `stop` and `log_of` call it, by default as its machine.
        """
        name = name or machine
        with (self.directory / f"{name}.log").open("ab") as log:
            self._running[name] = subprocess.Popen(
                self.within(machine, *through, sys.executable, "-c", ORCHESTRA, *words),
                stdin=subprocess.DEVNULL, stdout=log, stderr=log, cwd=self.directory,
            )  # fmt: skip

    def stop(self, machine: str, number: int = signal.SIGTERM) -> None:
        """Stops a machine's master or agent."""
        process = self._running.pop(machine)
        process.send_signal(number)
        try:
            process.wait(DEADLINE_SECONDS)
        finally:
            process.kill()
            process.wait()

    def cut_power(self, machine: str) -> None:
        """Kills everything on a machine, containers too."""
        found = subprocess.run(
            ["ip", "netns", "pids", Path(self.network.namespace(machine)).name],
            check=True, stdout=subprocess.PIPE, text=True,
        )  # fmt: skip
        for pid in found.stdout.split():
            with contextlib.suppress(ProcessLookupError):
                os.kill(int(pid), signal.SIGKILL)
        process = self._running.pop(machine, None)
        if process is not None:
            process.wait(DEADLINE_SECONDS)

    def log_of(self, machine: str) -> str:
        """The log of a machine's master or agent."""
        return (self.directory / f"{machine}.log").read_text()

    def orchestra(self, machine: str, *words: str) -> str:
        """Runs an `orchestra` client command on a machine and returns its output. Raises: CalledProcessError."""
        # grpcio connects from threads of its own, which stay in the network namespace where they started.
        if os.environ.get(ENGINE_VARIABLE) == GRPCIO or is_released_code_running():
            return self.run(machine, sys.executable, "-P", "-c", ORCHESTRA, PATIENT_COMMAND, *words)

        def on_machine() -> str:
            with self.network.entered(machine):
                return run_in_process(*words)

        # The test's own thread may be running an event loop.
        with ThreadPoolExecutor(1) as thread:
            return thread.submit(on_machine).result()

    def get(self, machine: str, *words: str) -> Any:
        """Runs `orchestra get` and returns the JSON."""
        return json.loads(self.orchestra(machine, "get", *words, "-o", "json"))

    def ask(self, machine: str, *urls: str) -> list[str]:
        """Requests each URL from a machine: the statuses, or the errors."""
        with self.network.entered(machine):
            return [_status_of(url) for url in urls]


class Asking:
    """A client that requests a URL again and again, each time on a new connection."""

    def __init__(self, cluster: NetnsCluster, machine: str, url: str) -> None:
        self._process = subprocess.Popen(
            cluster.within(machine, sys.executable, "-c", _ASK_ON, url),
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True,
        )  # fmt: skip

    def end(self) -> tuple[int, list[str]]:
        """(number of answered requests, errors of the others)."""
        said, _ = self._process.communicate("\n")
        answered, *failures = said.splitlines()
        return int(answered), failures


# A wait among these machines goes on while no master answers a command, or while an object lacks a field.
until = functools.partial(until_blocking, retry_on=(subprocess.CalledProcessError, LookupError))
