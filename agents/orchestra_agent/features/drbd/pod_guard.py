"""Kills the pods of a mirrored volume that the master may replace on the other node.

It runs beside the volume's worker, and touches no disk. On a hung disk, any action of the worker can block,
and so can the pods' own workers and the spawner.
"""

import asyncio
import contextlib
from collections.abc import Callable
from typing import Final

from orchestra.base.errors import BadRequest
from orchestra.base.log import get_logger
from orchestra.objects.volumes.drbd import BLOCKED_SECONDS_MAX
from orchestra_agent.features.drbd.services import WorkerServices
from orchestra_agent.features.drbd.steps import NodeView

log = get_logger("agent.mirrors")

DEPOSED_MESSAGE: Final = "the node has lost its role as the primary of the pod's mirrored volume"
_BLOCKED_MESSAGE: Final = (
    "the node has reached neither the other copy of the pod's mirrored volume nor a master for "
    f"{BLOCKED_SECONDS_MAX} s, so the pod may be replaced elsewhere"
)
_RECHECK_SECONDS: Final = 1.0
_RETRY_SECONDS: Final = 10.0


class PodGuard:
    """Watches the volume `name`. `observe` returns None while the node has no usable record."""

    def __init__(self, name: str, observe: Callable[[], NodeView | None], services: WorkerServices) -> None:
        self._name = name
        self._observe = observe
        self._services = services
        # The field of MirrorReport.
        self.pods_killed_serial = 0
        self._suspended_since: float | None = None
        self._changed = asyncio.Event()

    def wake(self) -> None:
        """Makes the guard look again."""
        self._changed.set()

    async def run(self) -> None:
        """Runs until it is cancelled."""
        while True:
            self._changed.clear()
            try:
                view = self._observe()
                timeout = None if view is None else await self._check(view)
            except (BadRequest, OSError) as error:
                log.warning("cannot check the pods of a mirrored volume", volume=self._name, why=error)
                timeout = _RETRY_SECONDS
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(timeout):
                    await self._changed.wait()

    async def _check(self, view: NodeView) -> float | None:
        """Returns the seconds until the next check is due, or None."""
        if view.node == view.primary:
            self._report(0)
        elif self.pods_killed_serial:
            self._report(view.mirror.serial)
        elif view.device is not None and view.device.is_primary:
            self._services.catalog.set_drbd_size(self._name, None)
            if await self._services.stop_pods(self._name, DEPOSED_MESSAGE, False):
                self._report(view.mirror.serial)
        if view.device is None or not view.device.is_suspended:
            self._suspended_since = None
            return None
        now = asyncio.get_running_loop().time()
        if self._suspended_since is None:
            self._suspended_since = now
        remaining = self._suspended_since + BLOCKED_SECONDS_MAX - now
        if remaining <= 0 and not view.may_write_alone:
            await self._services.stop_pods(self._name, _BLOCKED_MESSAGE, True)
        return remaining if remaining > 0 else _RECHECK_SECONDS

    def _report(self, serial: int) -> None:
        if serial != self.pods_killed_serial:
            self.pods_killed_serial = serial
            self._services.report_changed()
