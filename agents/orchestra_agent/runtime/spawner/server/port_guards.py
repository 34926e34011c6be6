"""Serves the pods' port guards in the spawner's event loop."""

from __future__ import annotations

import os
import time
from functools import partial

from orchestra_agent.runtime.spawner.containers.log_capture import stamp
from orchestra_agent.runtime.spawner.containers.sandbox import Sandbox
from orchestra_agent.runtime.spawner.port_guard import interception
from orchestra_agent.runtime.spawner.port_guard.guard import PortGuard
from orchestra_agent.runtime.spawner.server.poller import Poller
from orchestra_agent.runtime.spawner.server.supervisor import ProcessSupervisor

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Sequence

    from orchestra_agent.runtime.spawner.protocol.request_parts import Admission

_CAUSE = (
    "the pod has no network of its own, and the node cannot close its ports to other machines (%s). "
    "Give the node a pod network (see `orchestra doctor`), "
    "or open the ports with hostNetwork or --network=host"
)


class PortGuards:
    """Watches the descriptors of each sandbox's `port_guard`."""

    def __init__(self, poller: Poller, supervisor: ProcessSupervisor) -> None:
        self._poller = poller
        self._supervisor = supervisor

    def update(self, sandbox: Sandbox, admissions: Sequence[Admission]) -> None:
        """Gives a pod a guard, or new rules. Raises: OSError."""
        if sandbox.port_guard is None:
            if why := interception.why_unavailable():
                raise OSError(_CAUSE % why)
            sandbox.port_guard = PortGuard().open()
            self.watch(sandbox)
        sandbox.port_guard.update(admissions, self._supervisor.pids_of(sandbox.pod))

    def watch(self, sandbox: Sandbox) -> None:
        guard = sandbox.port_guard
        if guard is None:
            return

        def watch_listeners(listeners: Sequence[int]) -> None:
            for each in listeners:
                self._poller.watch(each, partial(self._answer, sandbox.pod, guard, each))

        watch_listeners(guard.listeners)
        self._poller.watch(guard.channel_fd, lambda: watch_listeners(guard.accept_listeners()))

    def close(self, sandbox: Sandbox) -> None:
        guard = sandbox.port_guard
        if guard is not None:
            for fd in (guard.channel_fd, *guard.listeners):
                self._poller.forget(fd)
            guard.close()

    def _answer(self, pod: str, guard: PortGuard, listener: int) -> None:
        try:
            call = interception.receive(listener)
        except EOFError:
            self._poller.forget(listener)
            guard.listeners.remove(listener)
            os.close(listener)
            return
        why_refused = guard.answer(call) if call is not None else ""
        if why_refused:
            text = f"[a program may serve only at a loopback address: {_CAUSE % why_refused}]"
            for process in self._supervisor.processes.values():
                if process.pod == pod and process.log is not None and not process.ended:
                    process.log.write(b"%s stderr F %s\n" % (stamp(time.time_ns()), text.encode()))
