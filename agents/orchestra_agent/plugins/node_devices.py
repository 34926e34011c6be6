"""The node's devices: those of device plugins and of DRA drivers, and the pod resources API.

A manager starts when a plugin registers, when a pod has a ResourceClaim, or if it has left a checkpoint.
"""

import asyncio
import contextlib
import socket
from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

from orchestra.aio.actor import Factory, OnDemand
from orchestra.aio.backoff import Backoff
from orchestra.aio.loading import import_in_thread
from orchestra.aio.waiting import wait_until_set
from orchestra.base.errors import OrchestraError
from orchestra.base.log import get_logger
from orchestra.objects.pods.isolation import CDI_FOLDERS
from orchestra.pb import core
from orchestra_agent.masters.node_api import NodeApi
from orchestra_agent.plugins.discovery import NodePlugins

if TYPE_CHECKING:
    from orchestra_agent.plugins.contract import PluginHandler
    from orchestra_agent.plugins.devices.manager import DeviceManager
    from orchestra_agent.plugins.dra.manager import ClaimManager

log = get_logger("agent.plugins")

# The checkpoints in the data directory.
DEVICES_FILE: Final = "devices.json"
CLAIMS_FILE: Final = "resource-claims.json"
# The first and the longest delay between attempts. A relevant change ends a delay at once.
_RETRY_MS: Final = (250, 30_000)
_CDI_POLL_SECONDS: Final = 3.0


async def _read_cdi_devices() -> list[str]:
    # Most nodes have no spec, and need not import their parser.
    if not any(any(Path(folder).glob("*")) for folder in CDI_FOLDERS):
        return []
    await import_in_thread("orchestra_agent.plugins.cdi.folders")
    from orchestra_agent.plugins.cdi.folders import read_spec_files
    from orchestra_agent.plugins.cdi.resolution import offered_devices

    try:
        return offered_devices(await asyncio.to_thread(read_spec_files))
    except OSError as error:
        log.debug("cannot read the CDI specs", why=error)
        return []


class NodeDevices:
    """The devices of this node. It is the managers' `DeviceHost`.

    pods: returns the pods that have not ended.
    node_changed: sends the node's status to the master.
    health_changed: sends the statuses of the pods whose devices' health has changed.
    """

    def __init__(
        self,
        node_name: str,
        data_dir: Path,
        plugins: NodePlugins,
        api: NodeApi,
        *,
        pods: Callable[[], Iterable[core.Pod]],
        is_ending: Callable[[str], bool],
        node_changed: Callable[[], None],
        health_changed: Callable[[], None],
    ) -> None:
        self.node_name = node_name
        self.root = plugins.root
        self.api = api
        self.pods = pods
        self._data_dir = data_dir
        self._is_ending = is_ending
        self._node_changed = node_changed
        self._health_changed = health_changed
        self.devices = OnDemand(self._load_devices)
        self.claims = OnDemand(self._load_claims)
        # The number of all devices, and of the healthy ones, for each resource of a device plugin.
        self.capacity: dict[str, int] = {}
        self.allocatable: dict[str, int] = {}
        # The devices in the node's CDI specs.
        self.cdi_devices: list[str] = []
        # Set, and then replaced, at each call of `changed`.
        self._change = asyncio.Event()
        # The pods whose claims `release_others` is unpreparing.
        self._orphans: set[str] = set()
        plugins.handlers["DevicePlugin"] = self.devices.get
        plugins.handlers["DRAPlugin"] = self._drivers
        plugins.add_socket("device-plugins/kubelet.sock", self._serve_registration)
        plugins.add_socket("pod-resources/kubelet.sock", self._serve_pod_resources)

    async def restore(self) -> None:
        """Loads the checkpoints. Call it before any pod starts, and before `NodePlugins` runs."""
        # As with a kubelet, a device plugin registers again when its own socket disappears.
        with contextlib.suppress(OSError):
            for path in (self.root.path / "device-plugins").iterdir():
                if path.is_socket():
                    path.unlink()
        # The first registration has them, so that a restart of the agent does not hide them.
        self.cdi_devices = await _read_cdi_devices()
        if (self._data_dir / DEVICES_FILE).exists():
            await self.devices.get()
        if (self._data_dir / CLAIMS_FILE).exists():
            await self.claims.get()

    async def follow_cdi_specs(self) -> None:
        """Notices that specs have been written or removed, until it is cancelled."""
        while True:
            await asyncio.sleep(_CDI_POLL_SECONDS)
            names = await _read_cdi_devices()
            if names != self.cdi_devices:
                self.cdi_devices = names
                self._node_changed()

    async def close(self) -> None:
        """Closes the connections to DRA drivers, because the agent stops."""
        if self.claims.actor is not None:
            await self.claims.actor.drivers.close()

    def _load_claims(self) -> "Factory[ClaimManager]":
        from orchestra_agent.plugins.dra.manager import ClaimManager

        async def create() -> ClaimManager:
            manager = await asyncio.to_thread(ClaimManager, self, self._data_dir / CLAIMS_FILE)
            manager.drivers.start()
            return manager

        return create

    def _load_devices(self) -> "Factory[DeviceManager]":
        from orchestra_agent.plugins.devices.manager import DeviceManager

        async def create() -> DeviceManager:
            manager = await asyncio.to_thread(DeviceManager, self, self._data_dir / DEVICES_FILE)
            manager.restore()
            return manager

        return create

    async def _drivers(self) -> "PluginHandler":
        return (await self.claims.get()).drivers

    async def _serve_registration(self, listener: socket.socket) -> None:
        with listener:
            await (await self.devices.get()).serve(listener)

    async def _serve_pod_resources(self, listener: socket.socket) -> None:
        with listener:
            await import_in_thread("orchestra_agent.plugins.pod_resources")
            from orchestra_agent.plugins.pod_resources import serve

            await serve(listener, self)

    async def retry(
        self,
        attempt: Callable[[], Awaitable[None]],
        report: Callable[[str], None],
        is_wanted: Callable[[], bool] = lambda: True,
    ) -> bool:
        """Repeats `attempt` until it raises no OrchestraError. Returns False once `is_wanted` is false.

        `report` gets the message of each failure that differs from the previous one.
        """
        backoff = Backoff(*_RETRY_MS)
        reported = ""
        while is_wanted():
            change = self._change
            try:
                await attempt()
            except OrchestraError as error:
                if str(error) != reported:
                    reported = str(error)
                    report(reported)
            else:
                return is_wanted()
            await wait_until_set(change, backoff.next_ms() / 1000)
        return False

    async def release_others(self) -> None:
        """Frees the devices of the pods that ended while no agent ran. Call it once all pods are known."""
        if (devices := self.devices.actor) is not None:
            for uid in devices.pod_uids() - {pod.metadata.uid for pod in self.pods()}:
                await devices.release(uid)
        if (claims := self.claims.actor) is not None:
            for uid in claims.pod_uids() - {pod.metadata.uid for pod in self.pods()} - self._orphans:
                self._orphans.add(uid)
                claims.start_numbered("unprepare", partial(self._unprepare_orphan, claims, uid))

    async def _unprepare_orphan(self, claims: "ClaimManager", uid: str) -> None:
        await self.retry(
            partial(claims.unprepare, uid),
            lambda why: log.warning("cannot unprepare the claims of a pod that has ended", uid=uid, why=why),
            # A restored backup may bring the pod back.
            lambda: all(pod.metadata.uid != uid for pod in self.pods()),
        )
        self._orphans.discard(uid)

    def changed(self) -> None:
        self._change.set()
        self._change = asyncio.Event()

    def health_changed(self) -> None:
        self._health_changed()

    def report_capacity(self, capacity: dict[str, int], allocatable: dict[str, int]) -> None:
        if (capacity, allocatable) != (self.capacity, self.allocatable):
            self.capacity = capacity
            self.allocatable = allocatable
            self._node_changed()

    def is_ending(self, pod_uid: str) -> bool:
        return self._is_ending(pod_uid)
