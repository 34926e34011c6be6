"""Restarts the containers that depend on the node's old IP address, when the node gets a new one.

A container depends on the address if it has it in a downward API variable, or listens on it. It can listen on
it only if its pod shares the node's network: with hostNetwork, or on a node that has no pod network. Only
containers with restart policy Always are restarted.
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

# The downward API fields that hold the node's address: in any pod, and in a pod that shares the node's
# network.
_NODE_FIELDS: Final = ("status.hostIP", "status.hostIPs")
_ADDRESS_FIELDS: Final = (*_NODE_FIELDS, "status.podIP", "status.podIPs")
# How many containers restart at a time. The limit is lower while the old address still works, because the
# containers may still be serving clients there.
_PARALLEL_RESTARTS: Final = 4
_PARALLEL_RESTARTS_WHILE_IN_USE: Final = 1
# The longest wait for restarted containers to become ready, before the next ones are restarted.
_RESTART_TIMEOUT_S: Final = 30.0
# How long sockets are polled after a change. A program that was starting at that moment may begin to listen
# on the old address later.
_WATCH_S: Final = 60.0
_POLL_S: Final = 1.0
# (uid of the pod, name of the container, number of the run)
Run = tuple[str, str, int]


def depends_on_former_address(
    container: core.Container,
    ports: Sequence[HostPort],
    sockets: Collection[ListeningSocket],
    former: Collection[str],
) -> bool | None:
    """Whether a running container on the node's network depends on one of the node's former addresses.

    `sockets` are all listening sockets of the node. Returns None if the container does not listen yet.
    """
    if any(entry.valueFrom.fieldRef.fieldPath in _ADDRESS_FIELDS for entry in container.env):
        return True
    # A port with an explicit hostIP does not depend on the node's address.
    container_ports = {(port.protocol, port.host_port) for port in ports if not port.host}
    if not container_ports:
        return False
    addresses = {each.address for each in sockets if (each.protocol, each.port) in container_ports}
    return not addresses.isdisjoint(former) if addresses else None


class AddressChangeHandler:
    """Restarts containers after the node's address has changed. `record` sends a Kubernetes Event."""

    def __init__(
        self,
        address: NodeAddress,
        registry: PodRegistry,
        record: Callable[[core.Pod, instructions.RecordEvent], None],
    ) -> None:
        self._address = address
        self._registry = registry
        self._record = record
        # The node's earlier addresses.
        self._former: set[str] = set()
        # The runs that were active at the last change, and may still turn out to depend on an earlier
        # address.
        self._candidates: set[Run] = set()
        self._wake = asyncio.Event()
        # Set when the status of any pod has changed.
        self._status_changed = asyncio.Event()

    def pod_changed(self) -> None:
        """Called when the status of any pod has changed, which may end the wait for a restart."""
        self._status_changed.set()

    async def address_changed(self, former: str) -> None:
        """Tells all workers that the node's address is no longer `former`, and wakes the loop in `run`."""
        if former != self._address.value:
            self._former.add(former)
        self._former.discard(self._address.value)
        self._candidates = {
            (worker.uid, container_state.plan.name, container_state.run)
            for worker in self._registry
            for container_state in worker.state.containers
            if container_state.is_active and container_state.plan.restart_policy == "Always"
        }
        # Each worker then points its probes at the pod's current address, and reports the pod's status.
        for worker in self._registry:
            await self._registry.tell(worker, AddressChanged())
        self._wake.set()

    async def run(self) -> None:
        """Restarts the containers that depend on a former address, after each change. It never returns."""
        while True:
            await self._wake.wait()
            self._wake.clear()
            until = asyncio.get_running_loop().time() + _WATCH_S
            while self._candidates and self._former and asyncio.get_running_loop().time() < until:
                await self._restart_dependents(await asyncio.to_thread(listening_sockets))
                await asyncio.sleep(_POLL_S)

    async def _restart_dependents(self, sockets: Collection[ListeningSocket]) -> None:
        to_restart = []
        for run in tuple(self._candidates):
            depends = self._needs_restart(run, sockets)
            if depends is not None:
                self._candidates.discard(run)
            if depends:
                to_restart.append(run)
        old_address_works = any(is_assigned(address) for address in self._former)
        parallel = _PARALLEL_RESTARTS_WHILE_IN_USE if old_address_works else _PARALLEL_RESTARTS
        for start in range(0, len(to_restart), parallel):
            await self._restart(to_restart[start : start + parallel])

    def _needs_restart(self, run: Run, sockets: Collection[ListeningSocket]) -> bool | None:
        """Whether a run has to restart, or None if that is not known yet."""
        uid, name, number = run
        worker = self._registry.get(uid)
        container_state = worker.state.container(name) if worker is not None else None
        if (
            worker is None
            or container_state is None
            or container_state.run != number
            or not container_state.is_active
            or container_state.is_stopping
        ):
            return False
        if container_state.phase is not Phase.RUNNING:
            return None
        container: core.Container = worker.runner.manifest_of(name)
        # A pod with its own network namespace does not listen on the node's address.
        if worker.network.has_own_namespace:
            return any(entry.valueFrom.fieldRef.fieldPath in _NODE_FIELDS for entry in container.env)
        return depends_on_former_address(container, worker.network.ports.get(name, ()), sockets, self._former)

    async def _restart(self, runs: Iterable[Run]) -> None:
        """Restarts containers, and waits up to _RESTART_TIMEOUT_S until they are ready."""
        waiting: dict[Run, PodWorker] = {}
        for run in runs:
            uid, container, number = run
            worker = self._registry.get(uid)
            if worker is None:
                continue
            waiting[run] = worker
            message = (
                f"restarting container {container}: the node's address has changed to {self._address.value}"
            )
            kubernetes_event = instructions.RecordEvent("Normal", "NodeAddressChanged", message, container)
            self._record(worker.pod, kubernetes_event)
            namespaced_name = worker.title
            log.info(
                "restarting a container for the node's new address", pod=namespaced_name, container=container
            )
            await self._registry.tell(worker, events.RestartRequested(container, run=number))
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_RESTART_TIMEOUT_S):
                while any(not _is_wait_over(run, worker) for run, worker in waiting.items()):
                    self._status_changed.clear()
                    await self._status_changed.wait()


def _is_wait_over(run: Run, worker: PodWorker) -> bool:
    """Whether a later run of the container is ready, or none is going to start soon."""
    _, name, number = run
    container_state = worker.state.container(name)
    return (
        container_state is None
        or container_state.phase in (Phase.DONE, Phase.BACKOFF)
        or (container_state.run > number and container_state.ready)
    )
