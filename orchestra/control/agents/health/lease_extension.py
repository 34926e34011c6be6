"""Lengthens the agents' leases in a large cluster, so that they do not expire while the leader changes.

Thousands of agents need tens of seconds to reconnect to a new leader. If an agent is no longer connected, the
leader replaces its at-most-one pods only when the lease has certainly expired, even if an earlier leader
granted it.

An *extension* is the time that is added to a lease's normal duration. So that a new leader knows how long to
wait, the key-value store records the longest extension that any node's lease may have. The value is raised
before a longer extension is granted, and lowered only when all longer leases have expired.
"""

from typing import Final

from orchestra.apiserver import ObjectStore
from orchestra.base.errors import ApiError
from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_MS
from orchestra.control.agents.heartbeat_intervals import LEASE_EXTENSION_MS_MAX
from orchestra.control.controllers.framework.liveness import Liveness
from orchestra.objects.pods.fencing import safe_after_ns
from orchestra.store.mvcc.model import Compare, CompareResult, CompareTarget, KeyValue, Put

log = get_logger("agents")

# Its value is the extension in milliseconds, in decimal. It is absent until a lease is first extended.
KEY: Final = b"/orchestra/lease-extension"


class LeaseExtension:
    """Grants extensions, and tracks the longest one that any unexpired lease may have.

    That maximum is kept in two places, where it may be too high, but never too low: in the key-value store,
    and in `liveness.lease_extension_ns`. From the latter, this process's controllers compute when the lease
    of a disconnected agent has expired. `lease_ms` is a lease's normal duration.
    """

    def __init__(self, objects: ObjectStore, liveness: Liveness, lease_ms: int) -> None:
        self._store = objects.guarded_store
        self._now_ns = objects.clock.monotonic_ns
        self._liveness = liveness
        self._lease_ms = lease_ms
        # The value of KEY. After a failed write, which may or may not have been applied, it is the lower of
        # the two possible values. So `grant`, which is limited by it, never grants more than is stored.
        self._stored_ms = 0
        # The revision of KEY when it was last read or written, or 0 if it was absent.
        self._revision = 0
        # By extension in milliseconds: the monotonic time by which all leases with it have expired.
        self._expiry_ns: dict[int, int] = {}

    async def load(self) -> None:
        """Reads the extension that earlier leaders may have granted. Call it before any controller runs.

        Raises: ApiError.
        """
        self._adopt(await self._store.get(KEY))

    def _adopt(self, found: KeyValue | None) -> None:
        """Adopts the stored value. An invalid value is treated as the longest possible extension."""
        value = b"0" if found is None else found.value
        self._revision = 0 if found is None else found.mod_revision
        self._stored_ms = int(value) if value.isdigit() and len(value) < 10 else LEASE_EXTENSION_MS_MAX
        self._record_grant(self._stored_ms)

    def _record_grant(self, extension_ms: int) -> None:
        """Records that a lease with this extension may begin now."""
        liveness = self._liveness
        lease_ns = (max(self._lease_ms, liveness.former_lease_ms) + extension_ms) * NS_PER_MS
        self._expiry_ns[extension_ms] = self._now_ns() + safe_after_ns(lease_ns)
        liveness.lease_extension_ns = max(liveness.lease_extension_ns, extension_ms * NS_PER_MS)

    async def grant(self, wanted_ms: int) -> int:
        """Returns the extension for leases renewed now: `wanted_ms`, or less if that cannot be stored."""
        now_ns = self._now_ns()
        longest_unexpired_ms = max(
            (each for each, expiry_ns in self._expiry_ns.items() if expiry_ns > now_ns), default=0
        )
        needed_ms = max(wanted_ms, longest_unexpired_ms)
        self._liveness.lease_extension_ns = longest_unexpired_ms * NS_PER_MS
        if needed_ms != self._stored_ms:
            await self._write(needed_ms)
        granted_ms = min(wanted_ms, self._stored_ms)
        self._record_grant(granted_ms)
        return granted_ms

    async def _write(self, extension_ms: int) -> None:
        # Assume the lower of the old and the new value until the outcome of the write is known.
        self._stored_ms = min(self._stored_ms, extension_ms)
        # Comparing the revision keeps a delayed write from overwriting a later one.
        unchanged = Compare(KEY, CompareTarget.MOD, CompareResult.EQUAL, self._revision)
        try:
            put = Put(KEY, b"%d" % extension_ms)
            commit = await self._store.commit([unchanged], [put], read_on_failure=[KEY])
        except ApiError as error:
            log.info("cannot store the extension of leases", why=error)
            return
        if commit.succeeded:
            self._stored_ms = extension_ms
            self._revision = commit.revision
        else:
            # The comparison has failed.
            self._adopt(commit.current_kvs[0])
