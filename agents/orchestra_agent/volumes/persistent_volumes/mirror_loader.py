"""Imports the code for mirrored volumes (`volumes/mirrors`) when this node gets its first such volume.

The rest of the agent calls only `MirrorLoader`. Its methods are those of `mirrors.manager.MirrorManager`.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass
from typing import TYPE_CHECKING

from orchestra.aio.loading import import_in_thread
from orchestra.objects import volumes
from orchestra.pb import core
from orchestra_agent.volumes.persistent_volumes.catalog import VolumeCatalog

if TYPE_CHECKING:
    from orchestra_agent.settings import AgentSettings
    from orchestra_agent.volumes.mirrors.manager import MirrorManager


@dataclass(frozen=True, slots=True)
class MirrorDependencies:
    """The agent's components that mirrored volumes use. `daemon/parts.py` supplies them."""

    settings: "AgentSettings"
    catalog: VolumeCatalog
    # Returns the pod with this uid, or None if it is gone or has been told to stop.
    running_pod: Callable[[str], core.Pod | None]
    # Whether the pod with this uid is fenced, even if it has been told to stop.
    is_fenced: Callable[[str], bool]
    # Kills the pod with this uid at once. It takes the reason and the message for the pod's status.
    kill_pod: Callable[[str, str, str], Awaitable[None]]
    # Whether each pod's processes are in a cgroup of that pod.
    has_cgroups: Callable[[], bool]
    # Saves the newest object of the volume with this name on disk.
    save_volume: Callable[[str], Awaitable[object]]
    # Sends an encoded MirrorReports message to the master.
    send_reports: Callable[[bytes], None]
    # Makes an iptables firewall that drops by default accept packets. It takes matches by built-in chain.
    accept_packets: Callable[[dict[str, list[str]]], None]


class MirrorLoader:
    """Holds the node's `MirrorManager`, once there is one. The caller runs `run` as a background task."""

    def __init__(self, agent: MirrorDependencies) -> None:
        self._agent = agent
        self._manager: MirrorManager | None = None
        self._loading = asyncio.Lock()

    async def run(self) -> None:
        """Waits for the first mirrored volume, and then runs the manager until it is cancelled."""
        catalog = self._agent.catalog
        await catalog.wait_for(lambda: any(map(volumes.is_mirrored, catalog.volumes.values())))
        await (await self.manager()).run()

    async def manager(self) -> "MirrorManager":
        """Returns the manager, and loads it first if necessary."""
        async with self._loading:
            if self._manager is None:
                await import_in_thread("orchestra_agent.volumes.mirrors.manager")
                from orchestra_agent.volumes.mirrors.manager import MirrorManager

                self._manager = MirrorManager(self._agent)
            return self._manager

    async def flush(self, names: Iterable[str]) -> None:
        """Writes the cached data of those of the named volumes that are mirrored."""
        if self._manager is not None:
            for name in names:
                await self._manager.flush(name)

    async def shut_down(self, seconds: float) -> None:
        """Takes all copies from DRBD before the machine shuts down."""
        if self._manager is not None:
            await self._manager.shut_down(seconds)
