"""Writes one object: defaults, lifecycle, admission, validation, then one transaction.

The transaction applies only if the object is unchanged since it was read. If not, the method returns a
WriteConflict with the object as it is now, and ObjectStore tries again.
"""

import asyncio
import itertools
import random
import uuid
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from functools import partial

from orchestra.aio.backoff import Backoff
from orchestra.base.clock import Clock
from orchestra.base.errors import AlreadyExists, Conflict, Unavailable, Violation, invalid
from orchestra.objects.copying import copy_of
from orchestra.objects.generic import lifecycle
from orchestra.objects.generic.defaults import set_defaults
from orchestra.objects.generic.validation import validate_create, validate_status_update, validate_update
from orchestra.objects.kinds import (
    CERTIFICATE_SIGNING_REQUEST,
    EVENT,
    IP_ADDRESS,
    POD,
    SERVICE,
    SERVICE_CIDR,
    ApiObject,
    Kind,
    kind_of,
)
from orchestra.objects.network.cluster_ips import addresses_of
from orchestra.objects.policies.limit_ranges import with_defaults
from orchestra.pb import core
from orchestra.store.mvcc.model import Compare, DeleteRange, KeyValue, Op, Put, Result, Target
from orchestra.store.objects.admission import Admission
from orchestra.store.objects.claims import NO_CLAIMS, Claims
from orchestra.store.objects.cluster_ips import ClusterIps
from orchestra.store.objects.encoding import Decoder, stored
from orchestra.store.objects.event_lease import EventLease
from orchestra.store.objects.guarded_store import Commit, GuardedStore
from orchestra.store.objects.listing import Lister
from orchestra.store.objects.namespaces import Namespaces
from orchestra.store.objects.node_ports import NodePorts, release
from orchestra.store.objects.options import DEFAULT_OPTIONS, WriteOptions
from orchestra.store.objects.pipeline import Pipeline, unchanged
from orchestra.store.objects.policies import InForce, Policies

# Sees a valid object before it is written, and the one that it replaces. Raises an ApiError to refuse it.
Review = Callable[[Kind, ApiObject, ApiObject | None], Awaitable[None]]

CREATE_TRIES = 16
# All masters compete for a quota, and each conflict means that another create succeeded.
CREATE_TRIES_UNDER_QUOTA = 64


@dataclass(frozen=True, slots=True)
class WriteConflict:
    """Another writer was first. kv: the stored object as it is now, None if there is none."""

    kv: KeyValue | None


@dataclass(frozen=True, slots=True)
class Written:
    """The object as written. removed: it was deleted, and this was its last state."""

    obj: ApiObject
    removed: bool = False


class Writer:
    """Writes typed objects, for ObjectStore."""

    def __init__(
        self,
        store: GuardedStore,
        decoder: Decoder,
        clock: Clock,
        rng: random.Random,
        review: Review | None = None,
    ) -> None:
        self.pipeline = Pipeline()
        self._review = review
        self._store = store
        self._decoder = decoder
        self._clock = clock
        self._rng = rng
        self._namespaces = Namespaces(store, decoder)
        self._ports = NodePorts(store, rng)
        self.cluster_ips = ClusterIps(store, decoder, rng, partial(self._prepared, IP_ADDRESS))
        self._event_lease = EventLease(store, clock)
        self._admission = Admission(store, decoder, clock)
        self._policies = Policies(Lister(store, decoder), clock)

    def new_uid(self) -> str:
        """A random UUID."""
        return str(uuid.UUID(int=self._rng.getrandbits(128), version=4))

    def _suffix(self) -> str:
        return "".join(self._rng.choices(lifecycle.SUFFIX_ALPHABET, k=lifecycle.GENERATED_SUFFIX_LENGTH))

    async def create(self, obj: ApiObject, *, dry_run: bool, how: WriteOptions) -> ApiObject:
        """Creates the object.

        Bound: CREATE_TRIES, when a generated name, port or address is taken or the namespace changes.
        Raises: AlreadyExists, Invalid, NotFound (the namespace), Forbidden (the namespace, its policies, a
        pod's classes), Unavailable, Conflict.
        """
        kind = kind_of(obj)
        wanted = copy_of(obj)
        set_defaults(wanted)
        await self._admission.admit(kind, wanted, is_new=True)
        generated = not wanted.metadata.name and bool(wanted.metadata.generateName)
        namespace = wanted.metadata.namespace or lifecycle.NAMESPACE_DEFAULT
        new, policies, backoff = None, InForce(), Backoff(1, 100, rng=self._rng)
        for tries in itertools.count(1):
            async with self._policies.turn(kind, namespace):
                before, policies = policies, await self._policies.for_create(kind, namespace, dry_run=dry_run)
                if new is None or list(policies.ranges) != list(before.ranges):
                    new = await self._reviewed(kind, with_defaults(wanted, policies.ranges), how)
                written = await self._try_create(kind, new, policies, dry_run)
            if isinstance(written, Written):
                return written.obj
            if written.kv is None:
                self._policies.suspect(namespace)
            elif generated:
                new = None
            else:
                raise _already_exists(kind, new.metadata.name)
            if tries >= (CREATE_TRIES_UNDER_QUOTA if policies.quotas else CREATE_TRIES):
                break
            if policies.quotas:
                await asyncio.sleep(backoff.next_ms() / 1000)
        if new is None:
            raise _already_exists(
                kind,
                wanted.metadata.generateName,
                ", the server was not able to generate a unique name for the object",
            )
        raise modified(kind, new.metadata.name)

    async def _reviewed(self, kind: Kind, wanted: ApiObject, how: WriteOptions) -> ApiObject:
        new = self._prepared(kind, wanted, how)
        if kind is SERVICE_CIDR:
            await self._admission.check_ranges(new)
        if self._review is not None:
            await self._review(kind, new, None)
        return new

    def _prepared(self, kind: Kind, wanted: ApiObject, how: WriteOptions = DEFAULT_OPTIONS) -> ApiObject:
        new = lifecycle.prepare_create(
            wanted, now_ns=self._clock.wall_ns(), uid=self.new_uid(), name_suffix=self._suffix()
        )
        _require_valid(kind, new, validate_create(new), how)
        return new

    async def _try_create(
        self, kind: Kind, new: ApiObject, policies: InForce, dry_run: bool
    ) -> Written | WriteConflict:
        name, namespace = new.metadata.name, new.metadata.namespace
        key = kind.key(namespace, name).encode()
        compare = [Compare(key, Target.VERSION, Result.EQUAL, 0)]
        look = [key]
        if kind.namespaced:
            spaces = self._namespaces
            compare.append(
                await (spaces.admitting(new) if kind is POD else spaces.active(namespace, kind, name))
            )
            look.append(Namespaces.key(namespace))
        claims = NO_CLAIMS
        if kind is SERVICE:
            # The next try starts without what this one chooses.
            new = copy_of(new)
            claims = await self._claims(new, None)
        look.extend(claims.keys)
        charged = claims + await self._policies.admit(policies, kind, new, None)
        data = stored(new)
        if dry_run:
            seen = [await self._store.get(looked) for looked in look]
        else:
            put = Put(key, data, lease=await self._event_lease.current() if kind is EVENT else 0)
            commit = await self._commit([*compare, *charged.compare], [put, *charged.ops], look)
            if commit.succeeded:
                self._admission.wrote(kind)
                return Written(self._decoder.remember(new, key, len(data), commit.revision))
            seen = list(commit.seen)
        if kind.namespaced:
            self._namespaces.saw(namespace, seen[1], kind, name)
        if dry_run and kind is POD:
            await self._namespaces.admitting(new)
        if seen[0] is not None:
            return WriteConflict(seen[0])
        lost = claims.check(seen[len(look) - len(claims.taken) :])
        return Written(new) if dry_run and not lost else WriteConflict(None)

    async def _claims(self, new: core.Service, old: core.Service | None) -> Claims:
        return await self._ports.plan(new, old) + await self.cluster_ips.plan(new, old)

    async def _commit(self, compare: Sequence[Compare], ops: Sequence[Op], look: Sequence[bytes]) -> Commit:
        """Commits a write that may contain Events."""
        try:
            return await self._store.commit(compare, ops, look)
        except Unavailable as error:
            self._event_lease.failed(error)
            raise

    async def replace(
        self, kind: Kind, kv: KeyValue, new: ApiObject, *, subresource: str, dry_run: bool, how: WriteOptions
    ) -> Written | WriteConflict:
        """Replaces the object stored in `kv` by `new`. Writes nothing if nothing changes.

        Deletes the object if it is being deleted and this removes its last finalizer.
        Raises: Conflict (`new` has another resourceVersion or uid), Invalid, NotFound (the subresource).
        """
        old = self._decoder.decode(kind, kv)
        wanted = new
        if subresource != "status":
            wanted = copy_of(new)
            set_defaults(wanted)
        updated = lifecycle.prepare_update(wanted, old, subresource=subresource, now_ns=self._clock.wall_ns())
        if updated == old:
            return Written(old)
        if subresource == "status":
            _require_valid(kind, old, validate_status_update(updated, old), how)
            if kind is CERTIFICATE_SIGNING_REQUEST and self._review is not None:
                await self._review(kind, updated, old)
        else:
            _require_valid(kind, old, validate_update(updated, old, subresource), how)
            await self._admission.admit(kind, updated, is_new=False)
            if kind is POD:
                await self._namespaces.check_update(updated, old)
            elif kind is SERVICE_CIDR:
                await self._admission.check_ranges(updated)
            if self._review is not None:
                await self._review(kind, updated, old)
        claims = await self._claims(updated, old) if kind is SERVICE and not subresource else NO_CLAIMS
        if subresource != "status":
            claims += await self._policies.admit_update(kind, updated, old)
        if dry_run:
            claims.check([await self._store.get(key) for key in claims.keys])
            updated.metadata.resourceVersion = old.metadata.resourceVersion
            return Written(updated)
        if lifecycle.finalizers_done(updated):
            return await self.remove(kind, kv, updated)
        return await self.put(kind, kv, updated, claims)

    async def put(
        self, kind: Kind, kv: KeyValue, updated: ApiObject, claims: Claims = NO_CLAIMS
    ) -> Written | WriteConflict:
        """Stores `updated` (a private copy) without validation, if the stored object is still `kv`."""
        data = stored(updated)
        if data == kv.value and not claims.taken:
            return Written(self._decoder.decode(kind, kv))
        compare = [*unchanged(kv), *claims.compare]
        ops: list[Op] = [Put(kv.key, data, lease=kv.lease), *claims.ops]
        begun, succeeded = self.pipeline.begin(kv, data), False
        try:
            commit = await self._store.commit(compare, ops, look=[kv.key, *claims.keys])
            succeeded = commit.succeeded
        finally:
            self.pipeline.end(begun, succeeded=succeeded)
        if commit.succeeded:
            self._admission.wrote(kind)
            return Written(self._decoder.remember(updated, kv.key, len(data), commit.revision))
        now = commit.seen[0]
        if now is not None and now.mod_revision == kv.mod_revision:
            claims.check(commit.seen[1:])
        return WriteConflict(now)

    async def remove(
        self, kind: Kind, kv: KeyValue, last: ApiObject, claims: Claims = NO_CLAIMS
    ) -> Written | WriteConflict:
        """Deletes the object, and releases its ports and addresses, if the stored object is still `kv`."""
        ops: list[Op] = [DeleteRange(kv.key), *claims.ops]
        if kind is SERVICE:
            service = self._decoder.decode(kind, kv)
            ops += release(service) + await self.cluster_ips.release(service, addresses_of(service))
        commit = await self._store.commit([*unchanged(kv), *claims.compare], ops, look=[kv.key])
        if not commit.succeeded:
            return WriteConflict(commit.seen[0])
        self._admission.wrote(kind)
        gone = copy_of(last)
        gone.metadata.resourceVersion = str(commit.revision)
        return Written(gone, removed=True)

    async def put_events(self, namespace: str, events: Sequence[core.Event]) -> int:
        """Writes Events of one namespace in one transaction; returns its revision.

        Creates or overwrites without validation: the EventRecorder makes them, and checking each would cost
        more than the write. Raises: NotFound and Forbidden (the namespace), Unavailable, Conflict.
        """
        lease = await self._event_lease.current()
        ops = [
            Put(
                EVENT.key(namespace, event.metadata.name).encode(),
                stored(copy_of(event)),
                lease=lease,
            )
            for event in events
        ]
        name = events[0].metadata.name
        for _ in range(CREATE_TRIES):
            active = await self._namespaces.active(namespace, EVENT, name)
            commit = await self._commit([active], ops, [Namespaces.key(namespace)])
            if commit.succeeded:
                return commit.revision
            self._namespaces.saw(namespace, commit.seen[0], EVENT, name)
        raise modified(EVENT, name)


def _require_valid(kind: Kind, obj: ApiObject, violations: list[Violation], how: WriteOptions) -> None:
    if refusing := [each for each in violations if how.strict or not each.lenient]:
        raise invalid(kind.kind, obj.metadata.name or obj.metadata.generateName, refusing)
    for each in violations:
        how.warn(str(each))


def _already_exists(kind: Kind, name: str, more: str = "") -> AlreadyExists:
    return AlreadyExists(f'{kind.resource} "{name}" already exists{more}', kind=kind.resource, name=name)


def modified(kind: Kind, name: str) -> Conflict:
    """The error of a write that other writers overtook too often."""
    return Conflict(
        f'Operation cannot be fulfilled on {kind.resource} "{name}": the object has been modified; '
        "please apply your changes to the latest version and try again",
        kind=kind.resource,
        name=name,
    )
