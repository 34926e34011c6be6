"""Asks CSI drivers how full their volumes are, for `kubelet_volume_stats_*` and /stats/summary.

A driver is called only when somebody asks. Each answer is reused for a while, and a request does not wait
long for a slow driver: it then gets that volume's previous answer, or none.
"""

import asyncio
from collections.abc import Iterable
from typing import Final, NamedTuple
from weakref import WeakKeyDictionary

from orchestra.base.log import get_logger
from orchestra.pb import core
from orchestra.pb import csi_v1_pb2 as csi
from orchestra_agent.volumes.csi.context import CsiContext
from orchestra_agent.volumes.csi.driver import CALL_SECONDS, Driver, DriverError, node_service
from orchestra_agent.volumes.csi.specs import Capability, Target, volumes_of_claim
from orchestra_agent.volumes.csi.state import NodeVolume, Publication
from orchestra_agent.volumes.stats import VolumeStats

log = get_logger("agent.csi")

_WAIT_SECONDS: Final = 1.0
_REUSE_SECONDS: Final = 10.0


class _Answer(NamedTuple):
    # None after an error.
    stats: VolumeStats | None
    # The event loop time from which a request calls the driver again.
    expires_at: float


class StatsCollector:
    """Caches the drivers' answers to NodeGetVolumeStats. Pods that share a volume share its answer."""

    def __init__(self, context: CsiContext) -> None:
        self._context = context
        self._answers: WeakKeyDictionary[NodeVolume, _Answer] = WeakKeyDictionary()
        self._calls: dict[NodeVolume, asyncio.Task[None]] = {}

    async def collect(
        self, pod: core.Pod, publications: Iterable[tuple[NodeVolume, Publication]]
    ) -> dict[str, VolumeStats]:
        """Returns the usage of a pod's volumes whose drivers report it, by their names in the pod's spec."""
        ready = [
            (volume, each.target) for volume, each in publications if each.is_ready and not each.is_released
        ]
        for volume, target in ready:
            self._refresh_if_old(volume, target)
        if pending := [self._calls[volume] for volume, _ in ready if volume in self._calls]:
            await asyncio.wait(pending, timeout=_WAIT_SECONDS)
        found: dict[str, VolumeStats] = {}
        for volume, target in ready:
            answer = self._answers.get(volume)
            if answer is not None and answer.stats is not None:
                found |= dict.fromkeys(self._names_in_pod(pod, target), answer.stats)
        return found

    def _names_in_pod(self, pod: core.Pod, target: Target) -> list[str]:
        if target.is_inline:
            return [target.name]
        volume = self._context.catalog.volumes.get(target.name)
        return (
            [] if volume is None else [each.name for each in volumes_of_claim(pod, volume.spec.claimRef.name)]
        )

    def _refresh_if_old(self, volume: NodeVolume, target: Target) -> None:
        driver = self._context.drivers.get(volume.driver)
        if driver is None or Capability.GET_VOLUME_STATS not in driver.capabilities:
            self._answers.pop(volume, None)
            return
        answer = self._answers.get(volume)
        is_current = answer is not None and asyncio.get_running_loop().time() < answer.expires_at
        if not is_current and volume not in self._calls:
            self._calls[volume] = asyncio.create_task(self._call(driver, volume, target))

    async def _call(self, driver: Driver, volume: NodeVolume, target: Target) -> None:
        request = csi.NodeGetVolumeStatsRequest(
            volume_id=volume.handle, volume_path=target.path, staging_target_path=volume.staging_path
        )
        try:
            async with node_service(driver.endpoint) as node:
                stats = stats_of(await node.NodeGetVolumeStats(request, timeout=CALL_SECONDS))
        except DriverError as error:
            log.debug("a CSI driver does not report a volume's usage", volume=target.name, why=error)
            stats = None
        finally:
            del self._calls[volume]
        self._answers[volume] = _Answer(stats, asyncio.get_running_loop().time() + _REUSE_SECONDS)


def stats_of(response: csi.NodeGetVolumeStatsResponse) -> VolumeStats | None:
    """Converts a driver's answer. Returns None if it has no usage."""
    amounts = {
        each.unit: [max(0, n) for n in (each.total, each.available, each.used)] for each in response.usage
    }
    unknown = (None, None, None)
    space = amounts.get(csi.VolumeUsage.BYTES, unknown)
    inodes = amounts.get(csi.VolumeUsage.INODES, unknown)
    return VolumeStats(*space, *inodes) if amounts else None
