"""The steps of `orchestra drain` that wait for mirrored volumes, which have a copy on a second node.

Before it evicts pods, a drain waits for the second copies that are catching up, since a pod could not start
on their nodes until then. After an eviction, it waits until the pod's volumes have moved there.
"""

import asyncio
from collections.abc import Callable, Sequence
from typing import Final

from orchestra.base.errors import Forbidden, NotFound, NotSupported
from orchestra.client.client import Client
from orchestra.objects import volumes
from orchestra.objects.kinds import NODE, PERSISTENT_VOLUME
from orchestra.objects.volumes import mirror_readiness as readiness
from orchestra.pb import core, storage

_POLL_SECONDS: Final = 1.0
_PENDING_KEY: Final = "a mirrored volume"


class RedundancyWaiter:
    """Waits for the mirrored volumes of one node. Its methods raise ApiError."""

    def __init__(self, client: Client, node: str, warn: Callable[[str], None]) -> None:
        self._client = client
        self._node = node
        self._warn = warn
        # The node's mirrored volumes and all nodes, as they were last read.
        self._volumes: Sequence[storage.PersistentVolume] = ()
        self._nodes: Sequence[core.Node] = ()

    async def _read(self) -> None:
        try:
            listed = readiness.mirrored_volumes((await self._client.list(PERSISTENT_VOLUME)).items)
            self._volumes = [each for each in listed if self._node in volumes.holders(each)]
            if self._volumes:
                self._nodes = (await self._client.list(NODE)).items
        except (Forbidden, NotFound, NotSupported):
            # Not waiting loses no data, because a copy that is out of date never takes over.
            self._volumes = ()

    async def wait_until_redundant(self, pending: dict[str, str]) -> None:
        """Waits for the volumes that are recovering, and warns of the others that are not redundant.

        Meanwhile, `pending` has an entry from which the caller builds its error message if it times out.
        """
        await self._read()
        while why := readiness.why_wait(self._volumes, self._node, self._nodes):
            if pending.get(_PENDING_KEY) != why:
                pending[_PENDING_KEY] = why
                self._warn(f"waiting, because {why}")
            await asyncio.sleep(_POLL_SECONDS)
            await self._read()
        pending.pop(_PENDING_KEY, None)
        for message in readiness.volumes_at_risk(self._volumes, self._node, self._nodes):
            self._warn(f"Warning: {message}. It is unavailable without node {self._node}")

    async def wait_for_handover(self, evicted: core.Pod) -> None:
        """Waits for a limited time until the volumes of an evicted pod are on their other node."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + readiness.HANDOVER_SECONDS
        reported = ""
        while why := readiness.awaited_handover(self._volumes, self._node, self._nodes, [evicted]):
            if loop.time() > deadline:
                self._warn(f"Warning: not waiting any longer until {why}: see `orchestra why` for its pod")
                return
            if why != reported:
                reported = why
                self._warn(f"waiting until {why}")
            await asyncio.sleep(_POLL_SECONDS)
            await self._read()
