"""Loads the code for device plugins, DRA drivers and the pod resources API when the node first needs it.

That is when a plugin registers, when a pod has a ResourceClaim, or at the agent's start if a checkpoint
exists. `daemon/parts.py` creates the one `NodeDevices`, and `pods/devices.py` uses it for each pod with
devices.
"""

import asyncio
import contextlib
import itertools
import socket
from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

from orchestra.aio.backoff import Backoff
from orchestra.aio.loading import import_in_thread
from orchestra.aio.supervisor import Supervisor
from orchestra.base.errors import OrchestraError
from orchestra.base.log import get_logger
from orchestra.pb import core
from orchestra_agent.masters.node_api import NodeApi
from orchestra_agent.plugins.loader import NodePlugins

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


class NodeDevices:
    """The devices of this node. It is the managers' `DeviceHost`, which documents those methods.

    pods: returns the pods that have not ended.
    node_changed: sends the node's status to the master.
    """

    def __init__(
        self,
        node_name: str,
        data_dir: Path,
        plugins: NodePlugins,
        api: NodeApi,
        supervisor: Supervisor,
        *,
        pods: Callable[[], Iterable[core.Pod]],
        is_ending: Callable[[str], bool],
        node_changed: Callable[[], None],
    ) -> None:
        self.node_name = node_name
        self.root = plugins.root
        self.api = api
        self.pods = pods
        self._data_dir = data_dir
        self._supervisor = supervisor
        self._is_ending = is_ending
        self._node_changed = node_changed
        # The managers, each None until it is loaded.
        self.devices: DeviceManager | None = None
        self.claims: ClaimManager | None = None
        # The number of all devices, and of the healthy ones, for each resource of a device plugin.
        self.capacity: dict[str, int] = {}
        self.allocatable: dict[str, int] = {}
        self._loading = asyncio.Lock()
        # Set, and then replaced, at each call of `changed`.
        self._change = asyncio.Event()
        self._task_numbers = itertools.count()
        # The pods whose claims `release_others` is unpreparing.
        self._orphans: set[str] = set()
        plugins.handlers["DevicePlugin"] = self._load_devices
        plugins.handlers["DRAPlugin"] = self._load_drivers
        plugins.servers["device-plugins/kubelet.sock"] = self._serve_registration
        plugins.servers["pod-resources/kubelet.sock"] = self._serve_pod_resources

    async def start(self) -> None:
        """Loads the checkpoints. Call it before any pod starts, and before `NodePlugins.start`."""
        # As with a kubelet, a device plugin registers again when its own socket disappears.
        with contextlib.suppress(OSError):
            for path in (self.root.path / "device-plugins").iterdir():
                if path.is_socket():
                    path.unlink()
        if (self._data_dir / DEVICES_FILE).exists():
            await self._load_devices()
        if (self._data_dir / CLAIMS_FILE).exists():
            await self.load_claims()

    async def close(self) -> None:
        """Closes the connections to DRA drivers, because the agent stops."""
        if self.claims is not None:
            await self.claims.drivers.close()

    async def load_claims(self) -> "ClaimManager":
        """Returns `claims`, which it loads if necessary."""
        async with self._loading:
            if self.claims is None:
                await import_in_thread("orchestra_agent.plugins.dra.manager")
                from orchestra_agent.plugins.dra.manager import ClaimManager

                self.claims = await asyncio.to_thread(ClaimManager, self, self._data_dir / CLAIMS_FILE)
                self.claims.drivers.start()
            return self.claims

    async def _load_drivers(self) -> "PluginHandler":
        return (await self.load_claims()).drivers

    async def _load_devices(self) -> "DeviceManager":
        async with self._loading:
            if self.devices is None:
                await import_in_thread("orchestra_agent.plugins.devices.manager")
                from orchestra_agent.plugins.devices.manager import DeviceManager

                self.devices = await asyncio.to_thread(DeviceManager, self, self._data_dir / DEVICES_FILE)
                self.devices.start()
            return self.devices

    async def _serve_registration(self, listener: socket.socket) -> None:
        with listener:
            await (await self._load_devices()).serve(listener)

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
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(backoff.next_ms() / 1000):
                    await change.wait()
        return False

    async def release_others(self) -> None:
        """Frees the devices of the pods that ended while no agent ran. Call it once all pods are known."""
        if self.devices is None and self.claims is None:
            return
        if self.devices is not None:
            for uid in self.devices.pod_uids() - {pod.metadata.uid for pod in self.pods()}:
                await self.devices.release(uid)
        if self.claims is not None:
            for uid in self.claims.pod_uids() - {pod.metadata.uid for pod in self.pods()} - self._orphans:
                self._orphans.add(uid)
                self.start_task("unprepare", partial(self._unprepare_orphan, self.claims, uid))

    async def _unprepare_orphan(self, claims: "ClaimManager", uid: str) -> None:
        await self.retry(
            partial(claims.unprepare, uid),
            lambda why: log.warning("cannot unprepare the claims of a pod that has ended", uid=uid, why=why),
            # A restored backup may bring the pod back.
            lambda: all(pod.metadata.uid != uid for pod in self.pods()),
        )
        self._orphans.discard(uid)

    def start_task(self, name: str, run: Callable[[], Awaitable[None]]) -> None:
        name = f"{name}/{next(self._task_numbers)}"
        self._supervisor.start(name, run)

    def changed(self) -> None:
        self._change.set()
        self._change = asyncio.Event()

    def report_capacity(self, capacity: dict[str, int], allocatable: dict[str, int]) -> None:
        if (capacity, allocatable) != (self.capacity, self.allocatable):
            self.capacity = capacity
            self.allocatable = allocatable
            self._node_changed()

    def is_ending(self, pod_uid: str) -> bool:
        return self._is_ending(pod_uid)
