"""Turns the fallback on and off."""

import asyncio
import os
from collections.abc import Callable, Collection, Iterable
from typing import TYPE_CHECKING

from orchestra.aio.actor import Actor
from orchestra.aio.waiting import first_of
from orchestra.base.log import get_logger
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from orchestra_agent.network.services.endpoints import ProxyPort
from orchestra_agent.network.userspace_proxy.proxy import NodePortProxy
from orchestra_agent.pod_model.lifecycle.instructions import RecordEvent
from orchestra_agent.runtime.local import LocalRuntime
from orchestra_agent.settings import AgentSettings

if TYPE_CHECKING:
    from orchestra_agent.network.fallback.hosts_files import HostsFiles
    from orchestra_agent.network.fallback.services import LoopbackServices

log = get_logger("agent.proxy")


class Fallback(Actor):
    """Starts and stops the two parts of the fallback: the loopback addresses and the pods' hosts files.

    `pods` returns the pods on the host network. `save` takes a function that encodes each Service's loopback
    address and ports, for `restore`.
    """

    def __init__(
        self,
        settings: AgentSettings,
        proxy: NodePortProxy,
        pods: Callable[[], Iterable[core.Pod]],
        record: Callable[[core.Service, RecordEvent], None],
        save: Callable[[Callable[[], bytes]], None],
    ) -> None:
        self._settings = settings
        self._proxy = proxy
        self._pods = pods
        self._record = record
        self._save = save
        # The arguments of `restore`.
        self._stored = b""
        self._idle = True
        # The cluster's DNS domain.
        self._domain = ""
        # Both are None exactly while the fallback is off.
        self._services: LoopbackServices | None = None
        self._files: HostsFiles | None = None
        # Set when the fallback is turned on or off, so that `run` restarts its tasks.
        self._switched = asyncio.Event()

    def restore(self, stored: bytes, *, idle: bool) -> None:
        """Provides the addresses that were saved before the agent's restart. Call it before `turn_on`.

        `idle` means that no container is running. No client then relies on the stored substitute ports, so
        only the addresses are restored.
        """
        self._stored = stored
        self._idle = idle

    def turn_on(self, runtime: LocalRuntime, nodes: Collection[wire.NodeNetwork], domain: str) -> None:
        """Starts the fallback, or updates its nodes and domain. The caller must then `sync` the proxy."""
        from orchestra_agent.network.fallback.hosts_files import HostsFiles
        from orchestra_agent.network.fallback.services import LoopbackServices

        if self._services is None:
            node_name = self._settings.name
            # A hash of the seed chooses the range of loopback addresses to use. Several agents may run on one
            # machine, and their data directories give them different seeds.
            seed = os.fsencode(self._settings.data_dir.absolute())
            try:
                self._services = LoopbackServices(
                    self._proxy,
                    node_name,
                    self._record,
                    self._save,
                    seed=seed,
                    stored=self._stored,
                    idle=self._idle,
                )
            except OSError as error:
                log.warning("Services get no loopback addresses: only node ports work", why=error)
                return
            self._files = HostsFiles(self._services, self._pods, runtime.open_pod_file, lambda: self._domain)
            self._switched.set()
        self._services.set_nodes(nodes)
        if domain != self._domain:
            self._domain = domain
            # This event makes `HostsFiles` rewrite the pods' /etc/hosts.
            self._services.names_changed.set()

    def turn_off(self) -> None:
        """Stops the fallback. The proxy's next `sync` closes the loopback addresses."""
        if self._services is not None:
            # Running pods may know these addresses and ports, so the next `turn_on` has to keep them.
            self.restore(self._services.dump(), idle=False)
            self._services.close()
            self._services = self._files = None
            self._switched.set()

    async def run(self) -> None:
        """Runs the tasks of the two parts whenever the fallback is on, until it is cancelled."""
        while True:
            self._switched.clear()
            parts = (part.run() for part in (self._services, self._files) if part is not None)
            await first_of(self._switched.wait(), *parts)

    def proxy_ports(self, service: core.Service) -> list[tuple[ProxyPort, core.ServicePort]]:
        """Returns the loopback address and port for each port of a Service, paired with that ServicePort."""
        return self._services.proxy_ports(service) if self._services is not None else []

    async def write_names(self, pod: core.Pod) -> None:
        """Writes the Services' names into the /etc/hosts of a pod that is about to start a container."""
        if self._files is not None:
            # The names follow the catalog only when the proxy computes its routes.
            self._proxy.update_routes()
            await self._files.write(pod)
