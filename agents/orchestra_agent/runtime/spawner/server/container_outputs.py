"""Reads containers' output, for their logs and for the clients that are attached to them.

Each client is a *subscription*: a pipe to the agent, which carries the frames of `output_frames`.
While any subscription's pipe is full, the container's output is not read, so the container waits for its
slowest client. The spawner itself buffers one read for each subscription, and what an ended container has
left in its pipes.

A container that awaits its first client is *held*: it runs, but its output stays in its pipes, and its exit
is not reported. So that client gets everything, even from a command that has exited at once.
"""

from __future__ import annotations

import contextlib
import os
import select
import time
from collections.abc import Callable

from orchestra_agent.runtime.spawner.containers import output_frames, stdio
from orchestra_agent.runtime.spawner.containers.log_capture import Capture, RotatingLogFile
from orchestra_agent.runtime.spawner.containers.process import SpawnedProcess
from orchestra_agent.runtime.spawner.server.poller import Poller

# How often the surplus of logs is checked, in seconds.
_SURPLUS_CHECK_S = 2.0


class _Subscription:
    __slots__ = ("closes_stdin", "fd", "unsent")

    def __init__(self, fd: int, closes_stdin: bool) -> None:
        self.fd = fd
        # Whether the container's stdin is closed when the subscription ends.
        self.closes_stdin = closes_stdin
        self.unsent = bytearray()


class ContainerOutputs:
    """The readers of all containers' output. Subscriptions end with the agent, so none is ever serialized."""

    def __init__(self, poller: Poller) -> None:
        self._poller = poller
        # No list is empty. A subscription outlives its container until the agent has read everything.
        self._subscriptions: dict[SpawnedProcess, list[_Subscription]] = {}
        # These may outlive their containers.
        self._logs_with_surplus: set[RotatingLogFile] = set()
        self._surplus_check_at = 0.0

    def timeouts(self) -> list[float]:
        """Returns the seconds until `drop_surplus` has work, if it has any."""
        return [self._surplus_check_at - time.monotonic()] if self._logs_with_surplus else []

    def drop_surplus(self) -> None:
        """Deletes the log files that followers have read by now, even if their containers are silent."""
        if not self._logs_with_surplus or time.monotonic() < self._surplus_check_at:
            return
        self._surplus_check_at = time.monotonic() + _SURPLUS_CHECK_S
        for log in self._logs_with_surplus:
            # The agent may be removing the pod's files.
            with contextlib.suppress(OSError):
                log.drop_surplus()
        self._logs_with_surplus = {log for log in self._logs_with_surplus if log.has_surplus}

    def watch(self, process: SpawnedProcess) -> None:
        """Starts or pauses the reading of a container's output, as its hold and its subscriptions require."""
        is_paused = process.held_until or self._is_congested(process)
        for capture in process.captures:
            if is_paused:
                self._poller.forget(capture.fd)
            elif not self._poller.is_watched(capture.fd):
                self._poller.watch(capture.fd, self._reader(process, capture))

    def _reader(self, process: SpawnedProcess, capture: Capture) -> Callable[[], None]:
        def read() -> None:
            is_open = capture.read(lambda chunk: self._publish(process, capture, chunk))
            if self._is_congested(process):
                self.watch(process)
            elif is_open or os.isatty(capture.fd):
                # Keep watching a closed terminal, since it may be opened again: systemd closes /dev/console
                # after each message. Meanwhile, level-triggered epoll would report the hangup in a busy loop.
                self._poller.set_edge_triggered(capture.fd, wanted=not is_open)
            else:
                self._poller.forget(capture.fd)

        return read

    def _is_congested(self, process: SpawnedProcess) -> bool:
        return any(each.unsent for each in self._subscriptions.get(process, ()))

    def finish(self, process: SpawnedProcess) -> None:
        """Reads the rest of an ended container's output, and sends its clients the exit code."""
        for capture in process.captures:
            self._drain(process, capture)
        process.captures.clear()
        self._send(process, output_frames.EXIT, b"%d" % process.exit_code()[0])

    def _drain(self, process: SpawnedProcess, capture: Capture) -> None:
        self._poller.forget(capture.fd)
        capture.drain(lambda chunk: self._publish(process, capture, chunk))
        capture.close()

    # -- subscriptions ---------------------------------------------------------------------------

    def subscribe(self, process: SpawnedProcess, *, closes_stdin: bool) -> int:
        """Returns a pipe with all output that is not in the log yet. Raises: OSError."""
        read_fd, write_fd = stdio.large_pipe()
        for capture in process.captures:
            capture.flush()
        subscription = _Subscription(write_fd, closes_stdin)
        self._subscriptions.setdefault(process, []).append(subscription)
        # Without any events, epoll still reports that the agent has closed its end.
        self._poller.watch(write_fd, lambda: self._on_pipe_event(process, subscription), events=0)
        return read_fd

    def unsubscribe_all(self) -> None:
        for process, subscriptions in list(self._subscriptions.items()):
            for subscription in list(subscriptions):
                self._unsubscribe(process, subscription)
            self.watch(process)

    def _publish(self, process: SpawnedProcess, capture: Capture, chunk: bytes) -> bool:
        """Sends output to a container's clients. Returns whether they have room for more."""
        if process.log is not None and process.log.has_surplus:
            self._logs_with_surplus.add(process.log)
        self._send(process, output_frames.STDERR if capture.is_stderr else output_frames.STDOUT, chunk)
        return not self._is_congested(process)

    def _send(self, process: SpawnedProcess, kind: int, payload: bytes) -> None:
        for subscription in tuple(self._subscriptions.get(process, ())):
            subscription.unsent += output_frames.header(kind, len(payload))
            subscription.unsent += payload
            self._flush(process, subscription)

    def _flush(self, process: SpawnedProcess, subscription: _Subscription) -> None:
        try:
            del subscription.unsent[: os.write(subscription.fd, subscription.unsent)]
        except BlockingIOError:
            pass
        except OSError:
            self._unsubscribe(process, subscription)
            return
        self._poller.set_events(subscription.fd, select.EPOLLOUT if subscription.unsent else 0)

    def _on_pipe_event(self, process: SpawnedProcess, subscription: _Subscription) -> None:
        if subscription.unsent:
            self._flush(process, subscription)
        elif _has_no_reader(subscription.fd):
            self._unsubscribe(process, subscription)
        self.watch(process)

    def _unsubscribe(self, process: SpawnedProcess, subscription: _Subscription) -> None:
        self._poller.forget(subscription.fd)
        os.close(subscription.fd)
        self._subscriptions[process].remove(subscription)
        if not self._subscriptions[process]:
            del self._subscriptions[process]
        if subscription.closes_stdin:
            process.close_stdin()


def _has_no_reader(pipe: int) -> bool:
    """An event proves nothing: an earlier handler of the same round may have made it obsolete."""
    poll = select.poll()
    poll.register(pipe, 0)
    return bool(poll.poll(0))
