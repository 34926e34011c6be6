"""The lease with which Events expire, shared by those written within a few minutes."""

from orchestra.base.clock import Clock
from orchestra.base.errors import ApiError
from orchestra.base.units import NS_PER_SECOND
from orchestra.store.kv.contract import LeaseNotFound
from orchestra.store.objects.guarded_store import GuardedStore

# An Event is kept this long, and up to SLICE_SECONDS longer.
EVENT_TTL_SECONDS = 3600
SLICE_SECONDS = 300
# The store deletes a lease's keys in one step, which must stay short. kube-apiserver has the same limit.
EVENTS_MAX = 1000


class EventLease:
    """Grants a new lease every SLICE_SECONDS and after EVENTS_MAX Events, when one is needed."""

    def __init__(self, store: GuardedStore, clock: Clock) -> None:
        self._store = store
        self._clock = clock
        self._lease = 0
        self._ends_ns = 0
        self._events = 0

    async def current(self, events: int = 1) -> int:
        """The lease for so many Events that are written now. Raises: Unavailable, DeadlineExceeded."""
        now_ns = self._clock.monotonic_ns()
        if not self._lease or now_ns >= self._ends_ns or self._events + events > EVENTS_MAX:
            self._lease = await self._store.lease_grant(EVENT_TTL_SECONDS + SLICE_SECONDS)
            self._ends_ns = now_ns + SLICE_SECONDS * NS_PER_SECOND
            self._events = 0
        self._events += events
        return self._lease

    def failed(self, error: ApiError) -> None:
        """Drops the lease if a write has failed because it expired."""
        if isinstance(error.__cause__, LeaseNotFound):
            self._lease = 0
