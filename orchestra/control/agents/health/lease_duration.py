"""Makes it safe to lower the flag --node-lease while some node is not connected.

An agent learns its lease's duration when it connects. So a node that is cut off still has the former
duration, and with a site lease it keeps renewing its lease by that duration for many minutes.

The key-value store therefore records the longest duration that any node may have. A leader raises the value
before it accepts agents. If its own flag is lower, its controllers use the stored duration until all earlier
leases have expired.
"""

import asyncio
from typing import Final

from orchestra.apiserver import ObjectStore
from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_MS, NS_PER_SECOND
from orchestra.control.agents.heartbeat_intervals import LEASE_EXTENSION_MS_MAX
from orchestra.control.controllers.framework.liveness import Liveness
from orchestra.informers import Informer
from orchestra.objects.pods.fencing import LEASE_MS, safe_after_ns, site_lease_of
from orchestra.pb import core
from orchestra.store.mvcc.model import Put

log = get_logger("agents")

# Its value is the duration in milliseconds, in decimal. It is absent while all leaders have had the default.
KEY: Final = b"/orchestra/lease-duration"


class LeaseDuration:
    """Maintains KEY and `liveness.former_lease_ms` for one term. `lease_ms` is this master's flag."""

    def __init__(
        self, objects: ObjectStore, nodes: Informer[core.Node], liveness: Liveness, lease_ms: int
    ) -> None:
        self._store = objects.guarded_store
        self._now_ns = objects.clock.monotonic_ns
        self._nodes = nodes
        self._liveness = liveness
        self._lease_ms = lease_ms
        # The monotonic time by which all leases of earlier leaders have expired.
        self._former_expiry_ns = 0

    async def load(self) -> None:
        """Reads the duration of earlier leaders, and raises it if this leader's is longer. Raises: ApiError.

        Call it when the cache of Nodes is current, and before any controller runs or any agent is accepted.
        """
        found = await self._store.get(KEY)
        value = b"" if found is None else found.value
        stored_ms = int(value) if value.isdigit() and len(value) < 20 else LEASE_MS
        if stored_ms == self._lease_ms:
            return
        # No node of a new cluster has a lease.
        if stored_ms < self._lease_ms or (found is None and not len(self._nodes)):
            await self._write()
            return
        site_leases = filter(None, map(site_lease_of, self._nodes.list()))
        site_lease_ms = max((each.duration_ms for each in site_leases), default=0)
        wait_ns = safe_after_ns((site_lease_ms + stored_ms + LEASE_EXTENSION_MS_MAX) * NS_PER_MS)
        self._former_expiry_ns = self._now_ns() + wait_ns
        self._liveness.former_lease_ms = stored_ms
        log.info(
            "--node-lease was lowered: lost nodes keep the longer lease for now",
            former_s=stored_ms / 1000,
            for_s=wait_ns // NS_PER_SECOND,
        )

    async def run(self) -> None:
        """Switches to this leader's duration once the longer leases have expired. Raises: ApiError."""
        await asyncio.sleep((self._former_expiry_ns - self._now_ns()) / NS_PER_SECOND)
        await self._write()
        self._liveness.former_lease_ms = 0

    async def _write(self) -> None:
        # A leader writes only this one value, so a write that is applied late overwrites no other.
        await self._store.commit([], [Put(KEY, b"%d" % self._lease_ms)])
