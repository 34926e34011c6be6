"""Accepts the CSI drivers that register with the node, and publishes them in its Node and CSINode objects.

A driver can be used as soon as it has answered, even if no master is reachable.
"""

import asyncio
import re
from functools import partial
from pathlib import Path
from typing import Final

from orchestra.aio.backoff import Backoff
from orchestra.base.errors import AlreadyExists, ApiError, Forbidden, Invalid, NotFound
from orchestra.base.log import get_logger
from orchestra.objects.kinds import CSI_NODE, NODE
from orchestra.pb import core
from orchestra.pb import csi_v1_pb2 as csi
from orchestra_agent.plugins.contract import Plugin, PluginRefused
from orchestra_agent.volumes.csi import node_info
from orchestra_agent.volumes.csi.api_writes import change_object
from orchestra_agent.volumes.csi.context import RETRY_MS, CsiContext
from orchestra_agent.volumes.csi.credentials import API_SECONDS
from orchestra_agent.volumes.csi.driver import CALL_SECONDS, Driver, DriverError, node_service

log = get_logger("agent.csi")

# The CSI specification's rule for a driver's name. The name becomes a part of paths.
_NAME: Final = re.compile(r"[A-Za-z0-9]([-._A-Za-z0-9]{0,61}[A-Za-z0-9])?")
_VERSION_1: Final = re.compile(r"v?1(\.\d+)*([-+].*)?")


class DriverRegistry:
    """Implements `PluginHandler` for CSI drivers. `run` keeps the API objects up to date."""

    def __init__(self, context: CsiContext) -> None:
        self._context = context
        self._agent = context.agent
        # The running instances by their registration sockets, the oldest first. During a rolling update a
        # driver has two, of which the newer one gets the calls.
        self._instances: dict[Path, tuple[Driver, csi.NodeGetInfoResponse]] = {}
        # The names of the drivers whose entries in the API objects may be outdated.
        self._outdated: set[str] = set()
        # By a driver's name: the event loop time of its last NodeGetInfo.
        self._asked_at: dict[str, float] = {}
        # Held while the objects are written.
        self._writing = asyncio.Lock()

    async def register(self, plugin: Plugin) -> None:
        """Starts to use a driver. Raises: PluginRefused, DriverError."""
        if not _NAME.fullmatch(plugin.name):
            raise PluginRefused(f'"{plugin.name[:80]}" is not a valid name of a CSI driver')
        if not any(_VERSION_1.fullmatch(version) for version in plugin.versions):
            raise PluginRefused(f"the CSI driver {plugin.name} does not support version 1 of CSI")
        async with node_service(plugin.endpoint) as node:
            info = await node.NodeGetInfo(csi.NodeGetInfoRequest(), timeout=CALL_SECONDS)
            answer = await node.NodeGetCapabilities(csi.NodeGetCapabilitiesRequest(), timeout=CALL_SECONDS)
        if not info.node_id:
            raise PluginRefused(f"the CSI driver {plugin.name} has returned no node_id from NodeGetInfo")
        driver = Driver(
            plugin.name, plugin.endpoint, frozenset(each.rpc.type for each in answer.capabilities)
        )
        async with self._writing:
            is_written = await self._write_first_time(plugin.name, info)
            self._instances[plugin.socket] = driver, info
        if not is_written:
            self._outdated.add(plugin.name)
        self._asked_at[plugin.name] = asyncio.get_running_loop().time()
        self._update_drivers()

    async def _write_first_time(self, name: str, info: csi.NodeGetInfoResponse) -> bool:
        """Returns False if the objects have to be written later. Raises: PluginRefused."""
        if not self._agent.is_connected():
            return False
        try:
            await self._write(name, info)
        except (Invalid, Forbidden) as error:
            raise PluginRefused(f"cannot publish the CSI driver {name} in the API: {error}") from None
        except ApiError as error:
            log.info("cannot publish a CSI driver yet", driver=name, why=error)
            return False
        return True

    async def unregister(self, plugin: Plugin) -> None:
        """Stops using an instance of a driver. Its volumes stay mounted."""
        self._instances.pop(plugin.socket, None)
        self._outdated.add(plugin.name)
        self._update_drivers()

    def _update_drivers(self) -> None:
        drivers = self._context.drivers
        drivers.clear()
        drivers.update({driver.name: driver for driver, _ in self._instances.values()})
        self._asked_at = {name: time for name, time in self._asked_at.items() if name in drivers}
        self._context.notify()

    def start_session(self) -> None:
        """Checks the objects again: the Node may have been deleted, or the store restored from a backup."""
        self._outdated.update(self._context.drivers)

    def refresh_limit(self, name: str) -> None:
        """Asks a driver for its volume limit at once, if its CSIDriver has an update period."""
        if name in self._asked_at:
            self._asked_at[name] = float("-inf")
            self._context.notify()

    # -- the API objects -----------------------------------------------------------------------------

    async def run(self) -> None:
        """Writes the outdated entries of the Node and the CSINode. It never returns."""
        context = self._context
        backoff = Backoff(*RETRY_MS)
        while True:
            await context.wait_until(lambda: self._outdated and context.catalog.is_current)
            has_failed = False
            for name in sorted(self._outdated):
                async with self._writing:
                    self._outdated.discard(name)
                    infos = [info for driver, info in self._instances.values() if driver.name == name]
                    try:
                        await self._write(name, infos[-1] if infos else None)
                    except (ApiError, PluginRefused) as error:
                        log.warning("cannot publish a CSI driver", driver=name, why=error)
                        self._outdated.add(name)
                        has_failed = True
            if has_failed:
                await context.wait_until(lambda: not context.catalog.is_current, backoff.next_ms() / 1000)
            else:
                backoff.reset()

    async def _write(self, name: str, info: csi.NodeGetInfoResponse | None) -> None:
        """Adds a driver to the objects, or with None removes it. Raises: ApiError, PluginRefused."""
        agent = self._agent
        node = await change_object(
            agent, NODE, "", agent.node, partial(node_info.set_in_node, name=name, info=info)
        )
        try:
            if info is not None:
                # An entry's nodeID and topologyKeys are immutable, so a changed entry is removed first.
                remove = partial(node_info.remove_if_changed, name=name, info=info)
                await change_object(agent, CSI_NODE, "", agent.node, remove)
            await change_object(
                agent,
                CSI_NODE,
                "",
                agent.node,
                partial(node_info.set_in_csi_node, node=node, name=name, info=info),
            )
        except NotFound:
            if info is not None:
                await self._create_csi_node(node, name, info)

    async def _create_csi_node(self, node: core.Node, name: str, info: csi.NodeGetInfoResponse) -> None:
        client = await self._agent.api()
        try:
            await client.create(node_info.new_csi_node(node, name, info), timeout=API_SECONDS)
        except AlreadyExists:
            self._outdated.add(name)

    # -- volume limits -------------------------------------------------------------------------------

    async def follow_limits(self) -> None:
        """Repeats NodeGetInfo as each CSIDriver's nodeAllocatableUpdatePeriodSeconds asks. Never returns."""
        loop = asyncio.get_running_loop()
        while True:
            due_times = self._due_times()
            for name, due in due_times.items():
                if due <= loop.time():
                    await self._ask_again(name)
            seconds = max(0.0, min(due_times.values()) - loop.time()) if due_times else None
            await self._context.wait_until(partial(self._differs_from, due_times), seconds)

    def _due_times(self) -> dict[str, float]:
        csi_drivers = self._context.catalog.csi_drivers
        periods = {name: each.spec.nodeAllocatableUpdatePeriodSeconds for name, each in csi_drivers.items()}
        return {name: time + periods[name] for name, time in self._asked_at.items() if periods.get(name)}

    def _differs_from(self, due_times: dict[str, float]) -> bool:
        return self._due_times() != due_times

    async def _ask_again(self, name: str) -> None:
        driver = self._context.drivers.get(name)
        if driver is None:
            return
        self._asked_at[name] = asyncio.get_running_loop().time()
        try:
            async with node_service(driver.endpoint) as node:
                answer = await node.NodeGetInfo(csi.NodeGetInfoRequest(), timeout=API_SECONDS)
        except DriverError as error:
            log.warning("a CSI driver does not report its volume limit", driver=name, why=error)
            return
        for instance, info in self._instances.values():
            if instance is driver and info.max_volumes_per_node != answer.max_volumes_per_node:
                info.max_volumes_per_node = answer.max_volumes_per_node
                self._outdated.add(name)
                self._context.notify()
