"""The chain's last step: charges the quotas, and stores an admitted write in one transaction.

The transaction applies only if the object is unchanged since it was read, and if all that admission has
relied on still holds.

`Committer` builds the transaction. It uses `Pipeline` for concurrent patches of one object, and `EventLease`
to make Events expire.
"""

import asyncio
import random
from collections.abc import Sequence
from itertools import count
from typing import Final, Generic

from orchestra.aio.backoff import Backoff
from orchestra.base.clock import Clock
from orchestra.base.errors import ApiError, Conflict, TooLarge, Unavailable
from orchestra.base.records import dataclass, record
from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import Kind, ObjectT_co
from orchestra.objects.strategies.strategy import strategy_of
from orchestra.store.kv.contract import LeaseNotFound
from orchestra.store.mvcc.checks import MAX_VALUE_BYTES
from orchestra.store.mvcc.model import Compare, DeleteRange, KeyValue, Op, Put, Result, Target
from orchestra.store.objects.admission.contract import Request
from orchestra.store.objects.admission.plugins.quotas import Quotas
from orchestra.store.objects.encoding import Decoder, stored
from orchestra.store.objects.guarded_store import Commit, GuardedStore
from orchestra.store.objects.lists.lister import Lister
from orchestra.store.objects.reservations import Claims

# Stand-ins for revisions, each used once: Writers share the Decoder's cache, which goes by revision.
_REVISIONS: Final = count(-1, -1)

# An Event is kept this long, and up to SLICE_SECONDS longer.
EVENT_TTL_SECONDS = 3600
SLICE_SECONDS = 300
# The store deletes a lease's keys in one step, which must stay short. kube-apiserver has the same limit.
EVENTS_MAX = 1000

# All masters compete for a quota, and each conflict means that another write succeeded.
TRIES_UNDER_QUOTA: Final = 64


@dataclass(slots=True)
class PendingWrites:
    """Pending writes of one key, each built on the one before. last: what the newest one is to store."""

    last: KeyValue


def is_expected(revision: int) -> bool:
    """Whether a revision stands for one that is not committed yet."""
    return revision < 0


def unchanged(kv: KeyValue) -> list[Compare]:
    """The comparisons that hold while `kv`, stored or expected, is what the store has."""
    if not is_expected(kv.mod_revision):
        return [Compare(kv.key, Target.MOD, Result.EQUAL, kv.mod_revision)]
    return [
        Compare(kv.key, Target.VALUE, Result.EQUAL, kv.value),
        Compare(kv.key, Target.LEASE, Result.EQUAL, kv.lease),
    ]


class Pipeline:
    """Lets a patch build on a write of the same object that is not committed yet.

    Otherwise concurrent patches of one object conflict, and each needs a commit of its own: on a slow disk
    their queue grows without end. A write that builds on a pending one applies only if the stored bytes are
    the expected ones. So it is right whatever becomes of the pending one.

    Bound: one entry for each key that is being written.
    """

    def __init__(self) -> None:
        self._chains: dict[bytes, PendingWrites] = {}

    def expected(self, key: bytes) -> KeyValue | None:
        """What the store will have if the pending writes of a key succeed; None if there are none."""
        chain = self._chains.get(key)
        return None if chain is None else chain.last

    def begin(self, kv: KeyValue, value: bytes) -> tuple[PendingWrites, KeyValue] | None:
        """A write of `value` in the place of `kv` is sent. Give the result to `end`."""
        chain = self._chains.get(kv.key)
        if chain is not None and chain.last is not kv:
            return None
        last = KeyValue(kv.key, value, kv.create_revision, next(_REVISIONS), kv.version + 1, kv.lease)
        chain = self._chains[kv.key] = chain or PendingWrites(last)
        chain.last = last
        return chain, last

    def end(self, begun: tuple[PendingWrites, KeyValue] | None, *, succeeded: bool) -> None:
        """The write has ended. Nothing more builds on one that has failed, or on those after it."""
        if begun is not None:
            chain, own = begun
            if self._chains.get(own.key) is chain and (chain.last is own or not succeeded):
                del self._chains[own.key]


class EventLease:
    """The lease with which Events expire, shared by those written within a few minutes.

    It grants a new lease every SLICE_SECONDS and after EVENTS_MAX Events, when one is needed.
    """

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


@record
class WriteConflict:
    """Another writer was first. kv: the stored object as it is now, None if there is none."""

    kv: KeyValue | None


@record
class Written(Generic[ObjectT_co]):
    """The object as written. removed: it was deleted, and this was its last state."""

    obj: ObjectT_co
    removed: bool = False


class Committer:
    """Commits the writes of one Chain."""

    def __init__(self, store: GuardedStore, decoder: Decoder, clock: Clock, rng: random.Random) -> None:
        self.pipeline = Pipeline()
        self._store = store
        self._decoder = decoder
        self._rng = rng
        self._quotas = Quotas(Lister(store, decoder), clock)
        self._event_lease = EventLease(store, clock)

    async def commit(self, request: Request, kv: KeyValue | None) -> Written | WriteConflict:
        """Stores or removes the object, if the store still has `kv`.

        Losing the race for a quota repeats only this step. Bound: TRIES_UNDER_QUOTA.
        Raises: Forbidden (a quota), Invalid (a port or an address is taken), TooLarge, Conflict, Unavailable.
        """
        if not self._quotas.wants(request):
            return await self._try(request, kv, request.claims)
        namespace = request.namespace
        backoff = None
        for _ in range(TRIES_UNDER_QUOTA):
            async with self._quotas.turn(namespace):
                charged = await self._quotas.charge(request)
                written = await self._try(request, kv, request.claims + charged)
            if isinstance(written, Written) or _revision(written.kv) != _revision(kv):
                return written
            if not await self._store.holds([*request.assumed, *request.claims.compare]):
                return written
            self._quotas.suspect(namespace)
            if charged.taken:
                backoff = backoff or Backoff(1, 100, rng=self._rng)
                await asyncio.sleep(backoff.next_ms() / 1000)
        raise modified(request.kind, request.name)

    async def _try(self, request: Request, kv: KeyValue | None, claims: Claims) -> Written | WriteConflict:
        key = request.kind.key(request.namespace, request.name).encode() if kv is None else kv.key
        data = b"" if request.removes else _encoded(request)
        if request.dry_run:
            return await self._rehearse(request, key, claims)
        compare = [Compare(key, Target.VERSION, Result.EQUAL, 0)] if kv is None else unchanged(kv)
        for premise in request.premises.values():
            compare += premise
        look = [key]
        more = claims.released
        if claims.taken:
            look += claims.keys
            compare += claims.compare
            more = claims.ops
        else:
            compare += claims.unchanged
        if request.removes:
            commit = await self._store.commit(compare, [DeleteRange(key), *more], look)
        elif kv is None:
            commit = await self.put_new(request.kind, {key: data}, compare, more, look)
        else:
            begun = self.pipeline.begin(kv, data)
            succeeded = False
            try:
                commit = await self._store.commit(compare, [Put(key, data, kv.lease), *more], look)
                succeeded = commit.succeeded
            finally:
                self.pipeline.end(begun, succeeded=succeeded)
        if not commit.succeeded:
            if _revision(commit.seen[0]) == _revision(kv):
                claims.check(commit.seen[1:])
            return WriteConflict(commit.seen[0])
        if request.removes:
            gone = copy_of(request.obj)
            gone.metadata.resourceVersion = str(commit.revision)
            return Written(gone, removed=True)
        return Written(self._decoder.remember(request.obj, key, len(data), commit.revision))

    async def _rehearse(self, request: Request, key: bytes, claims: Claims) -> Written | WriteConflict:
        """Finds out by reads what the transaction of a dry run would have found."""
        if request.old is not None:
            request.obj.metadata.resourceVersion = request.old.metadata.resourceVersion
        elif (existing := await self._store.get(key)) is not None:
            return WriteConflict(existing)
        claims.check([await self._store.get(each) for each in claims.keys])
        return Written(request.obj, request.removes)

    async def put_new(
        self,
        kind: Kind,
        values: dict[bytes, bytes],
        compare: Sequence[Compare],
        more: Sequence[Op] = (),
        look: Sequence[bytes] = (),
    ) -> Commit:
        """Commits encoded objects by their keys, with a lease if their kind expires."""
        lease = await self._event_lease.current(len(values)) if strategy_of(kind).expires else 0
        puts = [Put(key, data, lease=lease) for key, data in values.items()]
        try:
            return await self._store.commit(compare, [*puts, *more], look)
        except Unavailable as error:
            self._event_lease.failed(error)
            raise


def _encoded(request: Request) -> bytes:
    data = stored(request.obj)
    if len(data) > MAX_VALUE_BYTES:
        raise TooLarge(
            f'{request.kind.resource} "{request.name}" is too large to be stored: it has {len(data)} bytes, '
            f"and the limit is {MAX_VALUE_BYTES}",
            kind=request.kind.resource,
            name=request.name,
        )
    return data


def _revision(kv: KeyValue | None) -> int:
    return 0 if kv is None else kv.mod_revision


def modified(kind: Kind, name: str) -> Conflict:
    """The error of a write that other writers overtook too often."""
    return Conflict(
        f'Operation cannot be fulfilled on {kind.resource} "{name}": the object has been modified; '
        "please apply your changes to the latest version and try again",
        kind=kind.resource,
        name=name,
    )
