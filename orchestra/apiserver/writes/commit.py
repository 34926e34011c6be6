"""The last step of a write: charges quotas, and stores the object in one transaction.

The transaction applies only if the object is unchanged since it was read, and if the other objects that
admission has read are unchanged too. It also records the node ports, IP addresses and quota usage that the
object takes or frees.
"""

import asyncio
import random
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import count
from typing import Final, Generic

from orchestra.aio.backoff import Backoff
from orchestra.apiserver.admission.contract import Request
from orchestra.apiserver.admission.lookups import LookupCache
from orchestra.apiserver.admission.plugins.quotas import Quotas
from orchestra.apiserver.encoding import ObjectDecoder, encode_for_storage
from orchestra.apiserver.guarded_store import CommitResult, GuardedStore
from orchestra.apiserver.lists.lister import ObjectLister
from orchestra.apiserver.reservations import ReservationSet
from orchestra.apiserver.turns import pass_turn_for_commit
from orchestra.base.clock import Clock
from orchestra.base.errors import ApiError, Conflict, TooLarge, Unavailable
from orchestra.base.fast_frozen import fast_frozen
from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import Kind, ObjectT_co
from orchestra.objects.strategies.strategy import strategy_of
from orchestra.store.mvcc.checks import MAX_VALUE_BYTES
from orchestra.store.mvcc.errors import LeaseNotFound
from orchestra.store.mvcc.model import Compare, CompareResult, CompareTarget, DeleteRange, KeyValue, Op, Put

# Negative placeholder revisions for pending writes. Decoded objects are cached by revision in one cache for
# the whole process, so the counter is global: no placeholder may be used twice.
_PLACEHOLDER_REVISIONS: Final = count(-1, -1)

# An Event is kept for EVENT_TTL_SECONDS, and up to LEASE_SHARING_SECONDS longer.
EVENT_TTL_SECONDS = 3600
LEASE_SHARING_SECONDS = 300
# The limit of Events on one lease, as in kube-apiserver. The store deletes all keys of an expired lease in
# one step, which must stay short.
EVENTS_MAX = 1000

# How often a write that is charged to a ResourceQuota is tried. The number is high because all masters update
# the same quota object, and each conflict means that another write has succeeded.
TRIES_UNDER_QUOTA: Final = 64


@dataclass(slots=True)
class PendingWrites:
    """A sequence of uncommitted writes of one key, each of which builds on the previous one."""

    # The entry that the newest of the writes will store, with a placeholder revision.
    last: KeyValue


def is_pending(revision: int) -> bool:
    """Returns whether a revision is the placeholder of a write that is not committed yet."""
    return revision < 0


def unchanged_comparisons(kv: KeyValue) -> list[Compare]:
    """Returns comparisons that hold while the store has `kv`. A pending entry is compared by its value."""
    if not is_pending(kv.mod_revision):
        return [Compare(kv.key, CompareTarget.MOD, CompareResult.EQUAL, kv.mod_revision)]
    return [
        Compare(kv.key, CompareTarget.VALUE, CompareResult.EQUAL, kv.value),
        Compare(kv.key, CompareTarget.LEASE, CompareResult.EQUAL, kv.lease),
    ]


class WritePipeline:
    """Lets a patch build on a write of the same object that is not committed yet.

    Otherwise concurrent patches of one object would conflict and be committed one after another, and on a
    slow disk their queue would grow without limit. A write that builds on a pending write applies only if the
    stored bytes are the expected ones, so it is correct whether or not the pending write succeeds.
    """

    def __init__(self) -> None:
        self._pending: dict[bytes, PendingWrites] = {}

    def pending_entry(self, key: bytes) -> KeyValue | None:
        """Returns the entry that the pending writes of a key will store, or None if no write is pending."""
        pending = self._pending.get(key)
        return None if pending is None else pending.last

    def begin(self, kv: KeyValue, value: bytes) -> tuple[PendingWrites, KeyValue] | None:
        """Registers a write of `value` over `kv` that is about to be sent. Pass the result to `end`.

        Returns the sequence and this write's entry in it. If writes of the key are pending and `kv` is not
        the result of the newest one, nothing is registered, and the result is None.
        """
        pending = self._pending.get(kv.key)
        if pending is not None and pending.last is not kv:
            return None
        last = KeyValue(
            kv.key, value, kv.create_revision, next(_PLACEHOLDER_REVISIONS), kv.version + 1, kv.lease
        )
        pending = self._pending[kv.key] = pending or PendingWrites(last)
        pending.last = last
        return pending, last

    def end(self, pending_write: tuple[PendingWrites, KeyValue] | None, *, succeeded: bool) -> None:
        """Unregisters a write. If it failed, later patches build neither on it nor on its successors."""
        if pending_write is not None:
            pending, own = pending_write
            if self._pending.get(own.key) is pending and (pending.last is own or not succeeded):
                del self._pending[own.key]


class EventLease:
    """The store lease that makes Events expire. Events written within a few minutes share one.

    A new lease is granted on demand, after LEASE_SHARING_SECONDS or after EVENTS_MAX Events.
    """

    def __init__(self, store: GuardedStore, clock: Clock) -> None:
        self._store = store
        self._clock = clock
        # The id of the current lease, or 0 if there is none.
        self._lease = 0
        # The monotonic time after which new Events get a new lease.
        self._shared_until_ns = 0
        # The number of Events on the current lease.
        self._events = 0

    async def current(self, events: int = 1) -> int:
        """Returns the lease for `events` Events that are written now.

        Raises: Unavailable, DeadlineExceeded.
        """
        now_ns = self._clock.monotonic_ns()
        if not self._lease or now_ns >= self._shared_until_ns or self._events + events > EVENTS_MAX:
            self._lease = await self._store.lease_grant(EVENT_TTL_SECONDS + LEASE_SHARING_SECONDS)
            self._shared_until_ns = now_ns + LEASE_SHARING_SECONDS * NS_PER_SECOND
            self._events = 0
        self._events += events
        return self._lease

    def forget_if_expired(self, error: ApiError) -> None:
        """Drops the lease if a write has failed because it expired."""
        if isinstance(error.__cause__, LeaseNotFound):
            self._lease = 0


@fast_frozen
class WriteConflict:
    """The result of an attempt that must be retried, because the object or a precondition has changed."""

    # The object's stored entry as last seen, or None if the object does not exist.
    kv: KeyValue | None


@fast_frozen
class Written(Generic[ObjectT_co]):
    """The result of a successful write."""

    obj: ObjectT_co
    # Whether the object was removed from the store. `obj` is then its last state.
    removed: bool = False


class Committer:
    """Commits the writes of one `WriteChain`."""

    def __init__(self, store: GuardedStore, decoder: ObjectDecoder, clock: Clock, rng: random.Random) -> None:
        self.pipeline = WritePipeline()
        self._store = store
        self._decoder = decoder
        self._rng = rng
        self._quotas = Quotas(ObjectLister(store, decoder), LookupCache(store, decoder), clock)
        self._event_lease = EventLease(store, clock)

    async def commit(self, request: Request, kv: KeyValue | None) -> Written | WriteConflict:
        """Stores or removes the object, if its stored entry is still `kv` (None for a create).

        A conflict on a ResourceQuota repeats only this step, up to TRIES_UNDER_QUOTA times.

        Raises: Forbidden (a quota), Invalid (a port or an address is taken), TooLarge, Conflict, Unavailable.
        """
        if not self._quotas.wants(request):
            return await self._commit_once(request, kv, request.reservations)
        namespace = request.namespace
        backoff = None
        for _ in range(TRIES_UNDER_QUOTA):
            async with self._quotas.lock_for(namespace):
                charged = await self._quotas.charge(request)
                written = await self._commit_once(request, kv, request.reservations + charged)
            if isinstance(written, Written) or _revision(written.kv) != _revision(kv):
                return written
            if not await self._store.holds(
                [*request.precondition_comparisons, *request.reservations.compare]
            ):
                return written
            # The object and all other comparisons are unchanged, so the conflict was on a quota. To save a
            # read, `charge` first assumes that a namespace has no quota. Make it read the quotas next time.
            self._quotas.expect_quota(namespace)
            # Back off only if this attempt tried to update a quota, and so competed with other writers.
            if charged.acquired:
                backoff = backoff or Backoff(initial_ms=1, limit_ms=100, rng=self._rng)
                await asyncio.sleep(backoff.next_ms() / 1000)
        raise conflict_error(request.kind, request.name)

    async def _commit_once(
        self, request: Request, kv: KeyValue | None, reservations: ReservationSet
    ) -> Written | WriteConflict:
        key = request.kind.key(request.namespace, request.name).encode() if kv is None else kv.key
        data = b"" if request.removes else _encode_within_limit(request)
        if request.dry_run:
            return await self._dry_run(request, key, reservations)
        # As in etcd, a key that does not exist has version 0.
        compare = (
            [Compare(key, CompareTarget.VERSION, CompareResult.EQUAL, 0)]
            if kv is None
            else unchanged_comparisons(kv)
        )
        for comparisons in request.preconditions.values():
            compare += comparisons
        read_on_failure = [key]
        extra_ops = reservations.unconditional_ops
        # With nothing acquired, `reservations.compare` equals its `preconditions`, and `ops` equals
        # `unconditional_ops`. The `else` branch only saves computing them.
        if reservations.acquired:
            read_on_failure += reservations.keys
            compare += reservations.compare
            extra_ops = reservations.ops
        else:
            compare += reservations.preconditions
        if request.removes:
            commit = await self._store.commit(compare, [DeleteRange(key), *extra_ops], read_on_failure)
        elif kv is None:
            commit = await self.put_new(request.kind, {key: data}, compare, extra_ops, read_on_failure)
        else:
            pending_write = self.pipeline.begin(kv, data)
            pass_turn_for_commit()
            succeeded = False
            try:
                commit = await self._store.commit(
                    compare, [Put(key, data, kv.lease), *extra_ops], read_on_failure
                )
                succeeded = commit.succeeded
            finally:
                self.pipeline.end(pending_write, succeeded=succeeded)
        if not commit.succeeded:
            if _revision(commit.current_kvs[0]) == _revision(kv):
                # The object is unchanged, so another comparison has failed.
                reservations.raise_if_taken(commit.current_kvs[1:])
            return WriteConflict(commit.current_kvs[0])
        if request.removes:
            gone = copy_of(request.obj)
            gone.metadata.resourceVersion = str(commit.revision)
            return Written(gone, removed=True)
        return Written(self._decoder.remember(request.obj, key, len(data), commit.revision))

    async def _dry_run(
        self, request: Request, key: bytes, reservations: ReservationSet
    ) -> Written | WriteConflict:
        """Simulates the transaction of a dry run with reads."""
        if request.old is not None:
            request.obj.metadata.resourceVersion = request.old.metadata.resourceVersion
        elif (existing := await self._store.get(key)) is not None:
            return WriteConflict(existing)
        reservations.raise_if_taken([await self._store.get(each) for each in reservations.keys])
        return Written(request.obj, request.removes)

    async def put_new(
        self,
        kind: Kind,
        values: dict[bytes, bytes],
        compare: Sequence[Compare],
        extra_ops: Sequence[Op] = (),
        read_on_failure: Sequence[bytes] = (),
    ) -> CommitResult:
        """Commits new objects. `values` maps their keys to their encoded form.

        Events, the kind with `has_time_to_live`, get a lease so that they expire.
        """
        lease = await self._event_lease.current(len(values)) if strategy_of(kind).has_time_to_live else 0
        puts = [Put(key, data, lease=lease) for key, data in values.items()]
        try:
            return await self._store.commit(compare, [*puts, *extra_ops], read_on_failure)
        except Unavailable as error:
            self._event_lease.forget_if_expired(error)
            raise


def _encode_within_limit(request: Request) -> bytes:
    data = encode_for_storage(request.obj)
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


def conflict_error(kind: Kind, name: str) -> Conflict:
    """Returns the error for a write that has run out of retries."""
    return Conflict(
        f'Operation cannot be fulfilled on {kind.resource} "{name}": the object has been modified; '
        "please apply your changes to the latest version and try again",
        kind=kind.resource,
        name=name,
    )
