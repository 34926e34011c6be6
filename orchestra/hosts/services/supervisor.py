"""The supervisor process, which keeps a master or an agent running on a machine without systemd.

It runs the master or agent as its only child, writes the child's output to a log file, and restarts the child
when it exits or hangs. Like systemd, it learns of readiness and liveness through sd_notify(3). It signals
only the child itself, so that pods keep running.

The supervisor imports all its code at the start, so that an upgrade cannot change it while it runs. To stay
small, it uses no asyncio and no third-party library.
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

from orchestra.hosts.services.environment import read_environment
from orchestra.hosts.services.layout import (
    OOM_SCORES,
    OPEN_FILES_MAX,
    SERVICE_ENVIRONMENT,
    START_SECONDS,
    STOP_SECONDS,
    WATCHDOG_SECONDS,
    ServiceLayout,
)
from orchestra.hosts.services.log_file import ServiceLog
from orchestra.hosts.services.state import SupervisorState, load_state, process_identity, stop_process

# The delay doubles with each restart, up to the maximum.
_FIRST_RESTART_DELAY_SECONDS = 0.25
_RESTART_DELAY_MAX_SECONDS = 10.0
# After a child has run this long, the delay before its restart is the shortest again.
_BACKOFF_RESET_SECONDS = 30.0
# How long a child may take to exit after SIGABRT, before it gets SIGKILL.
_ABORT_SECONDS = 5.0
# The longest timeout of one `select` call. A longer wait is split into several calls.
_WAIT_MAX_SECONDS = 15.0
# This is at least a pipe's capacity, so that one read takes all pending output.
_READ_BYTES = 1 << 20


class ChildTimeouts(NamedTuple):
    """The time limits of a supervisor's child, in seconds."""

    # How long it may take to become ready.
    start: float = START_SECONDS
    # How long it may go without a watchdog notification, once it is ready.
    watchdog: float = WATCHDOG_SECONDS
    # How long it may take to stop.
    stop: float = STOP_SECONDS


def next_restart_delay(last_delay: float, ran_seconds: float) -> float:
    """Returns the seconds to wait before restarting a child, given the previous delay and its uptime."""
    doubled = 0.0 if ran_seconds >= _BACKOFF_RESET_SECONDS else 2 * last_delay
    return min(max(doubled, _FIRST_RESTART_DELAY_SECONDS), _RESTART_DELAY_MAX_SECONDS)


class ServiceSupervisor:
    """Runs a master or an agent as its child, and restarts it whenever it exits or hangs, until SIGTERM."""

    def __init__(self, layout: ServiceLayout, program: str, timeouts: ChildTimeouts) -> None:
        self._layout = layout
        self._program = program
        self._timeouts = timeouts
        self._log = ServiceLog(layout)
        self._state = SupervisorState(supervisor=process_identity(os.getpid()))
        self._child: subprocess.Popen[bytes] | None = None
        # Whether SIGTERM or SIGINT has arrived. The supervisor then exits as soon as it has no child.
        self._is_stopping = False
        # Whether the current child has got SIGABRT for missing a deadline.
        self._is_aborted = False
        # The seconds until the child's next deadline: to be ready, to notify the watchdog, or to exit. While
        # there is no child, the seconds until the next one is started.
        self._seconds_left = 0.0
        # The delay before the latest restart, in seconds.
        self._restart_delay = 0.0
        # When the latest child was started, on the monotonic clock.
        self._started_at = 0.0
        # The read end and the write end of the pipe for the standard output and error of every child.
        self._output, self._child_output = os.pipe()
        os.set_blocking(self._output, False)
        self._signals = _signal_pipe()
        self._notify_socket = _listen(layout.socket)
        self._state.save(layout.state)

    def run(self) -> None:
        """Supervises until SIGTERM or SIGINT has arrived and the child has exited."""
        while self._child is not None or not self._is_stopping:
            if self._seconds_left > 0:
                self._handle_events()
            elif self._child is None:
                self._start_child()
            else:
                self._handle_missed_deadline(self._child)
        self._notify_socket.close()
        self._layout.socket.unlink(missing_ok=True)
        self._layout.state.unlink(missing_ok=True)

    def _handle_events(self) -> None:
        """Waits once for output, a notification or a signal, and handles what has arrived."""
        seconds = min(self._seconds_left, _WAIT_MAX_SECONDS)
        began = time.monotonic()
        readable = select.select(
            [self._output, self._signals, self._notify_socket.fileno()], [], [], seconds
        )[0]
        # If the machine was paused (a suspended VM, say), the wait took longer than `seconds`. The child
        # could not run either, so at most `seconds` (and thus _WAIT_MAX_SECONDS) count toward its deadline.
        self._seconds_left -= min(time.monotonic() - began, seconds)
        code = self._child.poll() if self._child else None
        with contextlib.suppress(BlockingIOError):
            self._log.write(os.read(self._output, _READ_BYTES))
        if self._notify_socket.fileno() in readable:
            self._handle_notification(self._notify_socket.recv(4096).decode(errors="replace"))
        if self._signals in readable:
            # Each byte in the pipe is one signal. Read just one: the child may have exited since `poll()`
            # above, and its SIGCHLD must then stay in the pipe, so that the next `select` returns at once.
            self._handle_signal(os.read(self._signals, 1)[0])
        if code is not None:
            self._handle_exit(f"exited with code {code}" if code >= 0 else f"was ended by signal {-code}")

    def _start_child(self) -> None:
        self._started_at = time.monotonic()
        self._seconds_left = self._timeouts.start
        self._is_aborted = False
        notify_variables = {
            "NOTIFY_SOCKET": str(self._layout.socket),
            "WATCHDOG_USEC": str(int(self._timeouts.watchdog * 1e6)),
        }
        try:
            self._child = subprocess.Popen(
                self._layout.command(self._program),
                stdin=subprocess.DEVNULL,
                stdout=self._child_output,
                stderr=self._child_output,
                env=SERVICE_ENVIRONMENT | read_environment(self._layout.environment) | notify_variables,
                start_new_session=True,
            )
        except OSError as error:
            self._handle_exit(f"cannot be run ({error.filename or self._program}: {error.strerror})")
            return
        self._log.write_message(f"started the {self._layout.role} pid={self._child.pid}")
        self._set_state(self._state._replace(child=process_identity(self._child.pid)))

    def _handle_exit(self, how: str) -> None:
        """Logs that the child has exited or could not start, as `how` describes, and schedules a restart."""
        self._child = None
        self._seconds_left = self._restart_delay = next_restart_delay(
            self._restart_delay, time.monotonic() - self._started_at
        )
        again = "" if self._is_stopping else f": it starts again in {self._restart_delay:g}s"
        self._log.write_message(f"the {self._layout.role} {how}{again}")
        self._set_state(SupervisorState(self._state.supervisor, exits=self._state.exits + 1))

    def _handle_missed_deadline(self, child: subprocess.Popen[bytes]) -> None:
        """Aborts a child that has missed its deadline, or kills it if it was already meant to exit."""
        if self._is_stopping or self._is_aborted:
            self._log.write_message(f"the {self._layout.role} does not stop: killing it")
            child.kill()
            self._seconds_left = math.inf
            return
        fault = "gives no sign of life" if self._state.is_ready else "does not get ready"
        self._log.write_message(f"the {self._layout.role} {fault}: aborting it")
        # On SIGABRT the child logs a traceback of each thread. SIGCONT wakes it if it is suspended.
        child.send_signal(signal.SIGABRT)
        child.send_signal(signal.SIGCONT)
        self._is_aborted = True
        self._seconds_left = _ABORT_SECONDS

    def _handle_notification(self, message: str) -> None:
        """Handles an sd_notify message. Once the child is ready, any message resets the watchdog timer."""
        if self._child is None or self._is_aborted:
            return
        fields = dict(line.partition("=")[::2] for line in message.splitlines())
        if self._is_stopping:
            extension_us = fields.get("EXTEND_TIMEOUT_USEC", "")
            if extension_us.isdecimal():
                self._seconds_left = max(self._seconds_left, int(extension_us) / 1e6)
        elif self._state.is_ready or fields.get("READY") == "1":
            self._seconds_left = self._timeouts.watchdog
            self._set_state(self._state._replace(is_ready=True, status=fields.get("STATUS", "")))

    def _handle_signal(self, number: int) -> None:
        if number in (signal.SIGTERM, signal.SIGINT) and not self._is_stopping:
            self._is_stopping = True
            self._seconds_left = self._timeouts.stop
            if self._child is not None:
                self._child.terminate()
                self._child.send_signal(signal.SIGCONT)
        elif number == signal.SIGHUP and self._child is not None and self._state.is_ready:
            # SIGHUP makes the child read its configuration file again.
            self._child.send_signal(number)

    def _set_state(self, state: SupervisorState) -> None:
        """Sets the state, and writes it to the state file if it has changed."""
        if state != self._state:
            self._state = state
            try:
                state.save(self._layout.state)
            except OSError as error:
                self._log.write_message(f"cannot write {self._layout.state}: {error.strerror}")


def _signal_pipe() -> int:
    """Installs the signal handlers. Returns a file descriptor from which each signal's number can be read."""
    reader, writer = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
    signal.set_wakeup_fd(writer)
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGCHLD):
        signal.signal(number, lambda *_: None)
    # Unblock all signals, in case the process that started this one had blocked some.
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    return reader


def _listen(path: Path) -> socket.socket:
    path.unlink(missing_ok=True)
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    listener.bind(str(path))
    return listener


def _configure_process(layout: ServiceLayout) -> None:
    """Sets the working directory, umask, limits and OOM score that the child inherits.

    Inside a container, raising the limits may be forbidden. The service then runs with the present ones.
    """
    os.chdir("/")
    os.umask(0o022)
    # The watchdog's SIGABRT would otherwise leave a core file, which would contain private keys.
    resource.setrlimit(resource.RLIMIT_CORE, (0, resource.getrlimit(resource.RLIMIT_CORE)[1]))
    for path in (layout.state, layout.log):
        path.parent.mkdir(parents=True, exist_ok=True)
    with contextlib.suppress(OSError):
        Path("/proc/self/oom_score_adj").write_text(str(OOM_SCORES[layout.role]))
    with contextlib.suppress(ValueError):
        resource.setrlimit(resource.RLIMIT_NOFILE, (OPEN_FILES_MAX, OPEN_FILES_MAX))


def supervisor_command(
    layout: ServiceLayout, program: str, timeouts: ChildTimeouts, *, detach: bool
) -> list[str]:
    """Returns the command that starts a supervisor with the code of this Orchestra release.

    `program` is the path of the `orchestra` executable that the supervisor runs as its child.
    """
    # Python starts isolated (-I), without site-packages (-S) and without writing .pyc files (-B). To find the
    # package `orchestra`, the command adds its parent folder to sys.path.
    code = f"import sys; sys.path.append(sys.argv[1]); from {__name__} import main; main(*sys.argv[2:])"
    packages = Path(__file__).resolve().parents[3]
    arguments = (packages, layout.role, layout.root, program, "detach" if detach else "stay", *timeouts)
    return [sys.executable, "-ISB", "-X", "utf8", "-c", code, *map(str, arguments)]


def main(role: str, root: str, program: str, mode: str, *seconds: str) -> None:
    """Runs the supervisor, with the arguments that `supervisor_command` passes.

    `mode` is "detach" to fork into the background, or "stay". A detached supervisor closes its standard
    streams once it has written its state file, which is how the caller knows that it has started. `seconds`
    are the fields of `ChildTimeouts`.
    """
    layout = ServiceLayout(role, Path(root))
    timeouts = ChildTimeouts(*map(float, seconds))
    former = load_state(layout.state)
    if former.supervisor:
        sys.exit(f"error: the {role} has a supervisor already: see orchestra service status {role}")
    # If the former supervisor was killed, its child may still be running. Stop it, since this supervisor
    # starts a child of its own.
    stop_process(former.child, timeouts.stop)
    _configure_process(layout)
    if mode == "detach" and os.fork():
        os._exit(0)
    supervisor = ServiceSupervisor(layout, program, timeouts)
    if mode == "detach":
        with open(os.devnull, "r+b") as null_device:
            for descriptor in (0, 1, 2):
                os.dup2(null_device.fileno(), descriptor)
    try:
        supervisor.run()
    except Exception as error:
        ServiceLog(layout).write_message(f"the supervisor has failed: {error!r}")
        raise
