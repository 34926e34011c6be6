"""Runs specs of `--csi` and `--dra` in a few processes of the suite, with a time limit for each spec.

The processes share a queue of files, which `suite/queue_test.go` reads. A spec's file is named by its id:

    waiting/ID        The spec is to run. A process takes it by renaming the file.
    running/ID.PID    The process PID runs the spec.
    ended/ID          The file has the result and the spec's log, as JSON.

A process ends when it has passed over all specs. It is interrupted if its spec takes too long, and a new process
takes its place.
"""

import json
import os
import shutil
import signal
import subprocess
import time
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from pathlib import Path

from scripts.installer.programs import ROOT
from scripts.official.cluster import NotStarted
from scripts.official.drivers.selection import Result

_POLL_SECONDS = 0.25
# An interrupted process cleans up after its spec. Each further signal makes Ginkgo leave out more of that.
_CLEAN_UP_SECONDS = 60
_SIGNALS = (signal.SIGINT, signal.SIGINT, signal.SIGKILL)


@dataclass
class _Worker:
    """One process of the suite."""

    process: subprocess.Popen[bytes]
    log: Path
    # The id of the spec that the process was last seen to run, and since when (monotonic seconds).
    spec: str = ""
    since: float = 0.0
    # How many of _SIGNALS the process has been sent.
    signals_sent: int = 0


class SpecQueue:
    """Runs specs with the suite's `command`, and calls `record` with the id, result and log of each."""

    def __init__(
        self,
        folder: Path,
        command: Sequence[str],
        spec_seconds: float,
        record: Callable[[str, Result, str], None],
    ) -> None:
        self._folder = folder
        self._command = command
        self._spec_seconds = spec_seconds
        self._record = record
        self._workers: list[_Worker] = []
        self._started_count = 0
        # The specs that were interrupted because of the time limit.
        self._overdue: set[str] = set()
        shutil.rmtree(folder, ignore_errors=True)
        for name in ("waiting", "running", "ended"):
            (folder / name).mkdir(parents=True)

    def run(self, specs: Collection[str], procs: int, seconds: float) -> None:
        """Runs the specs with these ids, `procs` at a time. No spec begins after `seconds`. Raises: NotStarted."""
        for spec in specs:
            (self._folder / "waiting" / spec).touch()
        deadline = time.monotonic() + seconds
        try:
            while self._workers or self._files("waiting"):
                if time.monotonic() > deadline:
                    self._drop_waiting()
                starting = sum(not worker.spec for worker in self._workers)
                if len(self._workers) < procs and starting < len(self._files("waiting")):
                    self._start_worker()
                time.sleep(_POLL_SECONDS)
                for worker in list(self._workers):
                    self._supervise(worker)
        finally:
            self._drop_waiting()
            for worker in self._workers:
                os.killpg(worker.process.pid, signal.SIGKILL)
                worker.process.wait()
            self._workers.clear()
            self._collect_results()

    def _files(self, state: str) -> list[Path]:
        return list((self._folder / state).iterdir())

    def _drop_waiting(self) -> None:
        for file in self._files("waiting"):
            file.unlink(missing_ok=True)

    def _start_worker(self) -> None:
        self._started_count += 1
        log = self._folder / f"process-{self._started_count}.log"
        # With this setting, Go's garbage collector takes less of the suite's start.
        environment = {**os.environ, "ORCHESTRA_SPEC_QUEUE": str(self._folder), "GOGC": "400"}
        with log.open("wb") as file:
            process = subprocess.Popen(
                self._command,
                stdin=subprocess.DEVNULL,
                stdout=file,
                stderr=file,
                cwd=ROOT,
                env=environment,
                start_new_session=True,
            )
        self._workers.append(_Worker(process, log))

    def _supervise(self, worker: _Worker) -> None:
        status = worker.process.poll()
        # A spec moves from `waiting` to `running`, so this order of looking cannot miss it.
        is_drained = not self._files("waiting")
        taken = next((self._folder / "running").glob(f"*.{worker.process.pid}"), None)
        if taken and taken.stem != worker.spec:
            worker.spec = taken.stem
            worker.since = time.monotonic()
        self._collect_results()
        if status is not None:
            self._workers.remove(worker)
            if taken:
                taken.unlink()
                self._record_crash(worker)
            elif not worker.signals_sent and not is_drained:
                # A process that works takes every spec that is still waiting when it passes over it.
                raise NotStarted(f"the suite has ended although specs were waiting: see {worker.log}")
        elif is_drained and not taken:
            # The process has nothing left to do, but may wait for half an hour if a node is not ready.
            os.killpg(worker.process.pid, signal.SIGKILL)
        elif taken or worker.signals_sent:
            allowed = self._spec_seconds + worker.signals_sent * _CLEAN_UP_SECONDS
            if time.monotonic() - worker.since > allowed and worker.signals_sent < len(_SIGNALS):
                self._overdue.add(worker.spec)
                worker.process.send_signal(_SIGNALS[worker.signals_sent])
                worker.signals_sent += 1

    def _record_crash(self, worker: _Worker) -> None:
        message = f"the suite's process has ended with the status {worker.process.returncode}"
        result = Result("crashed", time.monotonic() - worker.since, message)
        self._end(worker.spec, result, worker.log.read_text(errors="replace"))

    def _collect_results(self) -> None:
        for file in self._files("ended"):
            fields = json.loads(file.read_bytes())
            self._end(file.name, Result(fields["state"], fields["seconds"], fields["message"]), fields["log"])
            file.unlink()

    def _end(self, spec: str, result: Result, log: str) -> None:
        # A spec that had failed before its clean-up hung keeps its own message.
        if spec in self._overdue and result.state in ("interrupted", "crashed"):
            result = Result("timedout", result.seconds, f"it took more than {self._spec_seconds:.0f} s")
        self._record(spec, result, log)
