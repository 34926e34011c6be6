"""The agent's side of netd: starts it, keeps its state current, and replaces it when it ends or hangs."""

import asyncio
import contextlib
import logging
import socket
from collections.abc import Awaitable, Callable, Mapping
from functools import cached_property
from typing import TYPE_CHECKING, Any, Final

from orchestra.aio.waiting import first_of, in_thread, wait_until_set
from orchestra.base.errors import OrchestraError
from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.netd.targets import LOG, SERVER, Stub
from orchestra_agent.network.services.catalog import ServiceCatalog, ServiceKey
from orchestra_agent.runtime.launcher import SpawnerFiles
from orchestra_agent.runtime.spawner.linux import process_tags

if TYPE_CHECKING:
    from orchestra_agent.network.netd.link import Link
    from orchestra_agent.network.netd.server import NetdServer

# How long a new agent waits for the leader's Services before its netd starts with those from the disk, which
# may be older. Without a predecessor, queries wait meanwhile, so that is below glibc's DNS timeout of 5 s.
_SYNC_WAIT_S: Final = 3.0
_SYNC_WAIT_WITH_PREDECESSOR_S: Final = 15.0
# How long a change or a new pod waits for the end of that handover.
_HANDOVER_WAIT_S: Final = 5.0
_PING_INTERVAL_S: Final = 5.0
# netd hangs if it answers no ping for this many seconds. Its start takes longer on a slow machine.
_SILENT_S_MAX: Final = 10
_SILENT_S_MAX_AT_START: Final = 60


class NetdFailed(OrchestraError):
    """netd has ended, or has been killed because it hung."""


class Netd:
    """The node's netd, which starts with the first pod, or with the first traffic at one of its sockets.

    `settings`, `posts` and `calls` return stubs, which the caller annotates with the target's class.
    """

    def __init__(self, node: str, files: SpawnerFiles, catalog: ServiceCatalog) -> None:
        self._node = node
        self._files = files
        self._catalog = catalog
        self.needed = asyncio.Event()
        # What netd may call in the agent, by name.
        self.targets: dict[str, object] = {LOG: logging.getLogger("orchestra")}
        # Each sends a new netd the state that is no setting.
        self.on_start: list[Callable[[], None]] = []
        # Each updates settings that have no notification of their own.
        self.on_flush: list[Callable[[], None]] = []
        self._link: Link | None = None
        # The netd processes of this agent that are not reaped yet.
        self._children: set[int] = set()
        # The event loop's time at which the last one was started, or None.
        self.started_at: float | None = None
        # Set once no earlier agent's netd takes new clients.
        self._has_taken_over = asyncio.Event()
        # The last arguments of each setter, by target and method.
        self._settings: dict[tuple[str, str], tuple[object, ...]] = {}
        self._server: NetdServer = self.posts(SERVER)
        self._server_settings: NetdServer = self.settings(SERVER)
        self._changed_services: set[ServiceKey] = set()
        # The Compose pods that netd has, and whether the catalog's may differ.
        self._compose_pods: Mapping[str, wire.ComposePod] = {}
        self._has_compose_changed = False
        self._has_changes = asyncio.Event()
        # The sockets at which traffic starts netd.
        self._watched: set[socket.socket] = set()
        catalog.subscribe(self._service_changed)
        catalog.compose_pods.subscribers.append(self._compose_changed)
        catalog.exposure.on_change.append(self.changed)
        catalog.exposure.on_host_ports.append(lambda _: self.changed())

    @property
    def is_running(self) -> bool:
        return self._link is not None

    @cached_property
    def _node_tag(self) -> int:
        # It is read only once, because the disk may fail later.
        return self._files.node_tag()

    @property
    def has_taken_over(self) -> bool:
        return self._has_taken_over.is_set()

    async def wait_for_handover(self) -> None:
        """Waits briefly until no earlier agent's netd, which gets no changes, takes new clients."""
        await wait_until_set(self._has_taken_over, _HANDOVER_WAIT_S)

    def settings(self, target: str) -> Any:
        """Returns a stub for setters. Each netd gets their last arguments, which must not change in place."""
        return Stub(self._set, target)

    def posts(self, target: str) -> Any:
        """Returns a stub for methods without a result. They do nothing while no netd runs."""
        return Stub(self._post, target)

    def calls(self, target: str) -> Any:
        """Returns a stub for coroutine methods. They raise ConnectionError while no netd runs."""
        return Stub(self._call, target)

    def _set(self, target: str, method: str, *arguments: object) -> None:
        if self._settings.get((target, method)) != arguments:
            self._settings[target, method] = arguments
            self._post(target, method, *arguments)

    def _post(self, target: str, method: str, *arguments: object) -> None:
        if self._link is not None:
            self._link.post(target, method, *arguments)

    async def _call(self, target: str, method: str, *arguments: object) -> object:
        if self._link is None:
            raise ConnectionRefusedError("netd is not running")
        return await self._link.call(target, method, *arguments)

    def start_on_traffic(self, sock: socket.socket) -> None:
        """Makes netd start once the socket is readable. Close the socket with `close_socket`."""
        if not self.needed.is_set():
            self._watched.add(sock)
            asyncio.get_running_loop().add_reader(sock.fileno(), self._on_traffic)

    def close_socket(self, sock: socket.socket) -> None:
        if sock in self._watched:
            self._watched.remove(sock)
            asyncio.get_running_loop().remove_reader(sock.fileno())
        sock.close()

    def _on_traffic(self) -> None:
        self.needed.set()
        while self._watched:
            asyncio.get_running_loop().remove_reader(self._watched.pop().fileno())

    # -- the copy of the catalog -----------------------------------------------------------------

    def changed(self) -> None:
        """Schedules a `flush`."""
        self._has_changes.set()

    def _service_changed(self, key: ServiceKey) -> None:
        if self._link is not None:
            self._changed_services.add(key)
            self.changed()

    def _compose_changed(self) -> None:
        self._has_compose_changed = True
        self.changed()

    def flush(self) -> None:
        """Sends all changes now, so that netd has them before the next message."""
        if self._link is None or not self._has_changes.is_set():
            return
        self._has_changes.clear()
        catalog = self._catalog
        exposure = catalog.exposure
        self._server_settings.set_log_level(logging.getLogger().level)
        self._server_settings.set_offline(catalog.offline)
        self._server_settings.set_exposure(exposure.view, exposure.clients)
        self._server_settings.set_host_ports(dict(exposure.host_ports))
        self._server_settings.set_internal_ranges(tuple(netns.pod_network.internal_ranges))
        while self._changed_services:
            key = self._changed_services.pop()
            self._server.set_service(key, catalog.encoded(key))
        if self._has_compose_changed:
            self._flush_compose_pods()
        for update in self.on_flush:
            update()

    def _flush_compose_pods(self) -> None:
        self._has_compose_changed = False
        pods = self._catalog.compose_pods
        sent, self._compose_pods = self._compose_pods, dict(pods.received)
        changed = {uid: pod for uid, pod in pods.received.items() if sent.get(uid) is not pod}
        self._server.set_compose_pods(changed, sent.keys() - pods.received.keys(), pods.local)

    async def _follow_changes(self) -> None:
        while True:
            await self._has_changes.wait()
            self.flush()

    # -- the process -----------------------------------------------------------------------------

    async def run(self, wait_until_current: Callable[[], Awaitable[object]]) -> None:
        """Runs one netd, which goes on when this is cancelled. Raises: NetdFailed, OSError.

        `wait_until_current` returns once the agent has applied the leader's snapshot.
        """
        if self.started_at is None:
            has_predecessor = bool(await asyncio.to_thread(lambda: process_tags.netds(self._node_tag)))
            (self.needed if has_predecessor else self._has_taken_over).set()
            wait_s = _SYNC_WAIT_WITH_PREDECESSOR_S if has_predecessor else _SYNC_WAIT_S
            await first_of(wait_until_current(), asyncio.sleep(wait_s))
        await self.needed.wait()
        from orchestra_agent.network.netd import processes
        from orchestra_agent.network.netd.link import Link

        log_file = self._files.directory / "spawner.log"
        ours, theirs = socket.socketpair()
        link = Link(ours, self.targets.__getitem__)
        try:
            with theirs:
                pod_network = netns.pod_network.fd
                pid = await in_thread(
                    processes.start, self._node, self._node_tag, theirs, pod_network, log_file
                )
            self._children.add(pid)
            self._send_state(link)
            await first_of(link.run(), self._follow_changes(), self._ping(link, pid))
        except NetdFailed:
            await self._end_child(pid)
            raise
        finally:
            self._link = None
            link.close()
        raise NetdFailed(f"netd has ended with {await self._end_child(pid)}: see {log_file}")

    async def _end_child(self, pid: int) -> str:
        from orchestra_agent.network.netd import processes

        self._children.remove(pid)
        return await in_thread(processes.end_child, pid)

    def _send_state(self, link: "Link") -> None:
        self.started_at = asyncio.get_running_loop().time()
        self._link = link
        for (target, method), arguments in self._settings.items():
            link.post(target, method, *arguments)
        self._changed_services = set(self._catalog.service_keys())
        self._compose_pods = {}
        self._compose_changed()
        self.flush()
        for send in self.on_start:
            send()
        self._server.start()

    async def _ping(self, link: "Link", own: int) -> None:
        """Returns when the link is closed. Raises: NetdFailed."""
        from orchestra_agent.network.netd import processes

        silent_s_max = _SILENT_S_MAX_AT_START
        with contextlib.suppress(ConnectionError):
            while True:
                await first_of(link.call(SERVER, "ping"), _fail_after(silent_s_max))
                self._has_taken_over.set()
                # After an error in this process, the last netd was left running for this one to retire.
                self._children -= {pid for pid in self._children if pid != own and processes.reap(pid)}
                silent_s_max = _SILENT_S_MAX
                await asyncio.sleep(_PING_INTERVAL_S)

    async def stop_all(self) -> None:
        """Ends the node's netd processes. Call it after `run` has ended, and after the pods have."""
        if self.needed.is_set():
            from orchestra_agent.network.netd import processes

            children, self._children = self._children, set()
            await in_thread(processes.stop_all, self._node_tag, children)


async def _fail_after(seconds: int) -> None:
    # In steps, so that the time for which the whole machine or the agent was frozen counts only once.
    for _ in range(seconds):
        await asyncio.sleep(1)
    raise NetdFailed(f"netd has not answered for {seconds} s")
