"""Lengthens the leases of a large cluster's nodes, whose agents need tens of seconds to reach a new leader.

A leader replaces a lost node's at-most-one pods once its lease is over, whichever leader has renewed that.
So the store has the longest extension that a node may hold. It rises before a longer one is granted, and
falls only when all longer ones have run out.
"""

from typing import Final

from orchestra.base.errors import ApiError
from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_MS
from orchestra.control.agents.heartbeat_intervals import LEASE_EXTENSION_MS_MAX
from orchestra.control.controllers.framework.liveness import Liveness
from orchestra.objects.pods.fencing import safe_after_ns
from orchestra.store.mvcc.model import Compare, CompareResult, CompareTarget, KeyValue, Put
from orchestra.store.objects import ObjectStore

log = get_logger("agents")

# Milliseconds, in decimal. A cluster that has never extended a lease does not have it.
KEY: Final = b"/orchestra/lease-extension"


class LeaseExtension:
    """Keeps the stored extension and `Liveness.lease_extension_ns` at or above all that nodes hold."""

    def __init__(self, objects: ObjectStore, liveness: Liveness, lease_ms: int) -> None:
        self._store = objects.guarded_store
        self._now_ns = objects.clock.monotonic_ns
        self._liveness = liveness
        self._lease_ms = lease_ms
        # The store has at least this value, and its key was last seen with this revision.
        self._stored_ms = self._revision = 0
        # When the last lease with each extension is over; monotonic.
        self._over_ns: dict[int, int] = {}

    async def load(self) -> None:
        """Reads what earlier leaders may have granted. Call it before any controller runs.

        Raises: ApiError.
        """
        self._take(await self._store.get(KEY))

    def _take(self, found: KeyValue | None) -> None:
        value, self._revision = (b"0", 0) if found is None else (found.value, found.mod_revision)
        self._stored_ms = int(value) if value.isdigit() and len(value) < 10 else LEASE_EXTENSION_MS_MAX
        self._note(self._stored_ms)

    def _note(self, extension_ms: int) -> None:
        """Records that a lease with this extension may begin now."""
        lease_ns = (self._lease_ms + extension_ms) * NS_PER_MS
        self._over_ns[extension_ms] = self._now_ns() + safe_after_ns(lease_ns)
        liveness = self._liveness
        liveness.lease_extension_ns = max(liveness.lease_extension_ns, extension_ms * NS_PER_MS)

    async def grant(self, wanted_ms: int) -> int:
        """Returns the extension for the heartbeats so far. It is less while the store takes no write."""
        now_ns = self._now_ns()
        held_ms = max((each for each, over_ns in self._over_ns.items() if over_ns > now_ns), default=0)
        needed_ms = max(wanted_ms, held_ms)
        self._liveness.lease_extension_ns = held_ms * NS_PER_MS
        if needed_ms != self._stored_ms:
            await self._write(needed_ms)
        granted_ms = min(wanted_ms, self._stored_ms)
        self._note(granted_ms)
        return granted_ms

    async def _write(self, extension_ms: int) -> None:
        # A write that fails may be applied all the same, but not after a later one.
        self._stored_ms = min(self._stored_ms, extension_ms)
        unchanged = Compare(KEY, CompareTarget.MOD, CompareResult.EQUAL, self._revision)
        try:
            commit = await self._store.commit([unchanged], [Put(KEY, b"%d" % extension_ms)], [KEY])
        except ApiError as error:
            log.info("cannot store the extension of leases", why=error)
            return
        if commit.succeeded:
            self._stored_ms = extension_ms
            self._revision = commit.revision
        else:
            self._take(commit.current_kvs[0])
