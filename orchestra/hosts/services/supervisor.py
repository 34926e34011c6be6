"""The process that keeps a master or an agent running where there is no systemd.

It listens to sd_notify(3) as systemd does. It signals only its child, so that pods run on. It loads all its
code at the start, and little: no asyncio, and nothing outside the standard library.
"""

import contextlib
import math
import os
import resource
import select
import signal
import socket
import subprocess
import sys
import time
from pathlib import Path
from typing import NamedTuple

from orchestra.hosts.services.layout import (
    ENVIRONMENT,
    OOM_SCORES,
    OPEN_FILES,
    START_SECONDS,
    STOP_SECONDS,
    WATCHDOG_SECONDS,
    Layout,
)
from orchestra.hosts.services.log_file import LogFile
from orchestra.hosts.services.state import State, end, identity, load_state

_FIRST_PAUSE_SECONDS = 0.25
_PAUSE_MAX_SECONDS = 10.0
# After a child has run this long, the pause before a restart is reset to the shortest.
_STEADY_SECONDS = 30.0
_ABORT_SECONDS = 5.0
_TURN_SECONDS = 15.0
# One read takes as much as a pipe can hold.
_READ_BYTES = 1 << 20


class Patience(NamedTuple):
    """The time limits of a supervisor's child, in seconds."""

    # How long it may take to become ready.
    start: float = START_SECONDS
    # How long it may go without a sign of life.
    watchdog: float = WATCHDOG_SECONDS
    # How long it may take to stop.
    stop: float = STOP_SECONDS


def next_pause(last_pause: float, ran_seconds: float) -> float:
    """The seconds until a child that has ended is started again."""
    doubled = 0.0 if ran_seconds >= _STEADY_SECONDS else 2 * last_pause
    return min(max(doubled, _FIRST_PAUSE_SECONDS), _PAUSE_MAX_SECONDS)


class Supervisor:
    """Runs a master or an agent as its child, and restarts it whenever it ends or hangs, until SIGTERM."""

    def __init__(self, layout: Layout, program: str, patience: Patience) -> None:
        self._layout = layout
        self._program = program
        self._patience = patience
        self._log = LogFile(layout)
        self._state = State(supervisor=identity(os.getpid()))
        self._child: subprocess.Popen[bytes] | None = None
        self._is_stopping = self._is_aborted = False
        # Seconds until the child is overdue or, without one, until the next is started.
        self._left = 0.0
        self._pause = self._started = 0.0
        self._output, self._child_output = os.pipe()
        os.set_blocking(self._output, False)
        self._signals = _signal_pipe()
        self._messages = _listen(layout.socket)
        self._state.save(layout.state)

    def run(self) -> None:
        """Supervises until a signal has told it to stop and the child has ended."""
        while self._child is not None or not self._is_stopping:
            if self._left > 0:
                self._turn()
            elif self._child is None:
                self._start()
            else:
                self._overdue(self._child)
        self._messages.close()
        self._layout.socket.unlink(missing_ok=True)
        self._layout.state.unlink(missing_ok=True)

    def _turn(self) -> None:
        seconds = min(self._left, _TURN_SECONDS)
        began = time.monotonic()
        readable = select.select([self._output, self._signals, self._messages.fileno()], [], [], seconds)[0]
        # Time in which the whole machine stood still does not count against the child.
        self._left -= min(time.monotonic() - began, seconds)
        code = self._child.poll() if self._child else None
        with contextlib.suppress(BlockingIOError):
            self._log.write(os.read(self._output, _READ_BYTES))
        if self._messages.fileno() in readable:
            self._hear(self._messages.recv(4096).decode(errors="replace"))
        if self._signals in readable:
            # One signal is read in each turn, so that a SIGCHLD is consumed only after the child has been
            # polled.
            self._signalled(os.read(self._signals, 1)[0])
        if code is not None:
            self._ended(f"exited with code {code}" if code >= 0 else f"was ended by signal {-code}")

    def _start(self) -> None:
        self._started = time.monotonic()
        self._left = self._patience.start
        self._is_aborted = False
        manager = {
            "NOTIFY_SOCKET": str(self._layout.socket),
            "WATCHDOG_USEC": str(int(self._patience.watchdog * 1e6)),
        }
        try:
            self._child = subprocess.Popen(
                self._layout.command(self._program),
                stdin=subprocess.DEVNULL,
                stdout=self._child_output,
                stderr=self._child_output,
                env=ENVIRONMENT | manager,
                start_new_session=True,
            )
        except OSError as error:
            self._ended(f"cannot be run ({self._program}: {error.strerror})")
            return
        self._log.say(f"started the {self._layout.role} pid={self._child.pid}")
        self._publish(self._state._replace(child=identity(self._child.pid)))

    def _ended(self, how: str) -> None:
        self._child = None
        self._left = self._pause = next_pause(self._pause, time.monotonic() - self._started)
        again = "" if self._is_stopping else f": it starts again in {self._pause:g}s"
        self._log.say(f"the {self._layout.role} {how}{again}")
        self._publish(State(self._state.supervisor, exits=self._state.exits + 1))

    def _overdue(self, child: subprocess.Popen[bytes]) -> None:
        if self._is_stopping or self._is_aborted:
            self._log.say(f"the {self._layout.role} does not stop: killing it")
            child.kill()
            self._left = math.inf
            return
        fault = "gives no sign of life" if self._state.is_ready else "does not get ready"
        self._log.say(f"the {self._layout.role} {fault}: aborting it")
        child.send_signal(signal.SIGABRT)
        child.send_signal(signal.SIGCONT)
        self._is_aborted = True
        self._left = _ABORT_SECONDS

    def _hear(self, message: str) -> None:
        if self._child is None or self._is_aborted:
            return
        said = dict(line.partition("=")[::2] for line in message.splitlines())
        if self._is_stopping:
            more_us = said.get("EXTEND_TIMEOUT_USEC", "")
            if more_us.isdecimal():
                self._left = max(self._left, int(more_us) / 1e6)
        elif self._state.is_ready or said.get("READY") == "1":
            self._left = self._patience.watchdog
            self._publish(self._state._replace(is_ready=True, status=said.get("STATUS", "")))

    def _signalled(self, number: int) -> None:
        if number in (signal.SIGTERM, signal.SIGINT) and not self._is_stopping:
            self._is_stopping = True
            self._left = self._patience.stop
            if self._child is not None:
                self._child.terminate()
                self._child.send_signal(signal.SIGCONT)
        elif number == signal.SIGHUP and self._child is not None and self._state.is_ready:
            self._child.send_signal(number)

    def _publish(self, state: State) -> None:
        if state != self._state:
            self._state = state
            try:
                state.save(self._layout.state)
            except OSError as error:
                self._log.say(f"cannot write {self._layout.state}: {error.strerror}")


def _signal_pipe() -> int:
    """A descriptor that yields a byte for each signal."""
    reader, writer = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
    signal.set_wakeup_fd(writer)
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGCHLD):
        signal.signal(number, lambda *_: None)
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    return reader


def _listen(path: Path) -> socket.socket:
    path.unlink(missing_ok=True)
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    listener.bind(str(path))
    return listener


def _settle(layout: Layout) -> None:
    """Sets what the child inherits. A container may forbid the limits: the service runs without them too."""
    os.chdir("/")
    os.umask(0o022)
    # The watchdog would otherwise leave a core file, with keys in it.
    resource.setrlimit(resource.RLIMIT_CORE, (0, resource.getrlimit(resource.RLIMIT_CORE)[1]))
    for path in (layout.state, layout.log):
        path.parent.mkdir(parents=True, exist_ok=True)
    with contextlib.suppress(OSError):
        Path("/proc/self/oom_score_adj").write_text(str(OOM_SCORES[layout.role]))
    with contextlib.suppress(ValueError):
        resource.setrlimit(resource.RLIMIT_NOFILE, (OPEN_FILES, OPEN_FILES))


def command(layout: Layout, program: str, patience: Patience, *, detach: bool) -> list[str]:
    """The command that runs this release's supervisor."""
    code = f"import sys; sys.path.append(sys.argv[1]); from {__name__} import main; main(*sys.argv[2:])"
    packages = Path(__file__).resolve().parents[3]
    words = (packages, layout.role, layout.root, program, "detach" if detach else "stay", *patience)
    return [sys.executable, "-ISB", "-X", "utf8", "-c", code, *map(str, words)]


def main(role: str, root: str, program: str, mode: str, *seconds: str) -> None:
    """Runs the supervisor in the process that `command` starts.

    A supervisor that detaches closes its output as soon as its state file names it.
    """
    layout = Layout(role, Path(root))
    patience = Patience(*map(float, seconds))
    former = load_state(layout.state)
    if former.supervisor:
        sys.exit(f"error: the {role} has a supervisor already: see orchestra service status {role}")
    # The child of a supervisor that was killed has lost its log and its watchdog.
    end(former.child, patience.stop)
    _settle(layout)
    if mode == "detach" and os.fork():
        os._exit(0)
    supervisor = Supervisor(layout, program, patience)
    if mode == "detach":
        with open(os.devnull, "r+b") as nothing:
            for descriptor in (0, 1, 2):
                os.dup2(nothing.fileno(), descriptor)
    try:
        supervisor.run()
    except Exception as error:
        LogFile(layout).say(f"the supervisor has failed: {error!r}")
        raise
