"""Restarts containers that depend on the node's old address when the node gets a new one.

A container depends on it if it listens on that address or has it in a variable. Only containers with restart
policy Always are restarted.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Collection, Iterable, Sequence
from typing import TYPE_CHECKING, Final

from orchestra.base.log import get_logger
from orchestra.pb import core
from orchestra_agent.network.kernel.netstat import ListeningSocket, listening_sockets
from orchestra_agent.node.address import NodeAddress, is_assigned
from orchestra_agent.pod_model.lifecycle import events, instructions
from orchestra_agent.pod_model.lifecycle.states import Phase
from orchestra_agent.pod_model.spec.environment import HostPort
from orchestra_agent.pods.messages import AddressChanged
from orchestra_agent.pods.registry import PodRegistry

if TYPE_CHECKING:
    from orchestra_agent.pods.worker import PodWorker

log = get_logger("agent.moves")

_NODE_FIELDS: Final = ("status.hostIP", "status.hostIPs")
_ADDRESS_FIELDS: Final = (*_NODE_FIELDS, "status.podIP", "status.podIPs")
# Containers that restart at the same time; fewer while the old address still works, as clients use them.
_PARALLEL: Final = 4
_PARALLEL_IN_USE: Final = 1
_RESTART_S: Final = 30.0
# A program that was starting when the address changed may begin to listen on the old one this much later.
_WATCH_S: Final = 60.0
_POLL_S: Final = 1.0
# (uid of the pod, name of the container, number of the run)
Run = tuple[str, str, int]


def depends_on(
    container: core.Container,
    ports: Sequence[HostPort],
    seen: Collection[ListeningSocket],
    former: Collection[str],
) -> bool | None:
    """Whether a running container depends on a former address of the node. None: it does not listen yet."""
    if any(entry.valueFrom.fieldRef.fieldPath in _ADDRESS_FIELDS for entry in container.env):
        return True
    own = {(port.protocol, port.host_port) for port in ports if not port.host}
    if not own:
        return False
    found = {one.address for one in seen if (one.protocol, one.port) in own}
    return not found.isdisjoint(former) if found else None


class AddressChangeHandler:
    """Restarts containers after the node's address changed. record: sends an event about a pod."""

    def __init__(
        self,
        address: NodeAddress,
        registry: PodRegistry,
        record: Callable[[core.Pod, instructions.RecordEvent], None],
    ) -> None:
        self._address = address
        self._registry = registry
        self._record = record
        self._former: set[str] = set()
        self._candidates: set[Run] = set()
        self._wake = asyncio.Event()
        self._reported = asyncio.Event()

    def pod_changed(self) -> None:
        """Tells that some pod's status has changed."""
        self._reported.set()

    async def address_changed(self, former: str) -> None:
        """Tells pods of the new address. former: the address until now."""
        if former != self._address.value:
            self._former.add(former)
        self._former.discard(self._address.value)
        self._candidates = {
            (worker.uid, c.plan.name, c.run)
            for worker in self._registry
            for c in worker.state.containers
            if c.live and c.plan.policy == "Always"
        }
        for worker in self._registry:
            await self._registry.tell(worker, AddressChanged())
        self._wake.set()

    async def run(self) -> None:
        """Restarts containers that depend on a former address. Endless."""
        while True:
            await self._wake.wait()
            self._wake.clear()
            until = asyncio.get_running_loop().time() + _WATCH_S
            while self._candidates and self._former and asyncio.get_running_loop().time() < until:
                await self._restart_dependents(await asyncio.to_thread(listening_sockets))
                await asyncio.sleep(_POLL_S)

    async def _restart_dependents(self, seen: Collection[ListeningSocket]) -> None:
        due = []
        for run in tuple(self._candidates):
            found = self._depends(run, seen)
            if found is not None:
                self._candidates.discard(run)
            if found:
                due.append(run)
        in_use = any(is_assigned(address) for address in self._former)
        parallel = _PARALLEL_IN_USE if in_use else _PARALLEL
        for at in range(0, len(due), parallel):
            await self._restart(due[at : at + parallel])

    def _depends(self, run: Run, seen: Collection[ListeningSocket]) -> bool | None:
        uid, name, number = run
        worker = self._registry.get(uid)
        c = worker.state.container(name) if worker is not None else None
        if worker is None or c is None or c.run != number or not c.live or c.stopping:
            return False
        if c.phase is not Phase.RUNNING:
            return None
        container = worker.runs.spec(name)
        if worker.network.is_own:
            return any(entry.valueFrom.fieldRef.fieldPath in _NODE_FIELDS for entry in container.env)
        return depends_on(container, worker.network.ports.get(name, ()), seen, self._former)

    async def _restart(self, runs: Iterable[Run]) -> None:
        """Restarts containers and waits until they are ready. Bound: 30 s."""
        waiting: dict[Run, PodWorker] = {}
        for run in runs:
            worker = self._registry.get(run[0])
            if worker is None:
                continue
            waiting[run] = worker
            message = (
                f"restarting container {run[1]}: the node's address has changed to {self._address.value}"
            )
            self._record(
                worker.pod, instructions.RecordEvent("Normal", "NodeAddressChanged", message, run[1])
            )
            log.info("restarting a container for the node's new address", pod=worker.title, container=run[1])
            await self._registry.tell(worker, events.Restart(run[1], run[2]))
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_RESTART_S):
                while any(not _is_back(run, worker) for run, worker in waiting.items()):
                    self._reported.clear()
                    await self._reported.wait()


def _is_back(run: Run, worker: PodWorker) -> bool:
    """Whether a later run is ready, or none will start soon."""
    c = worker.state.container(run[1])
    return c is None or c.phase in (Phase.DONE, Phase.BACKOFF) or (c.run > run[2] and c.ready)
