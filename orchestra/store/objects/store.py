"""ObjectStore: reads and writes typed objects with the semantics of Kubernetes' API."""

import random
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Literal

from orchestra.base.clock import Clock
from orchestra.base.errors import AlreadyExists, BadRequest, Conflict, NotFound, Unavailable, not_found
from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.copying import copy_of
from orchestra.objects.generic import lifecycle
from orchestra.objects.kinds import POD, SECRET, SERVICE, ApiObject, Kind, kind_of
from orchestra.objects.kinds.registry import Registry
from orchestra.objects.selectors import FieldSelector, Selector
from orchestra.pb import autoscaling, core, meta
from orchestra.store.kv.contract import Store
from orchestra.store.mvcc.model import Compare, KeyValue
from orchestra.store.objects import deleting, namespaces, patching, scaling
from orchestra.store.objects.claims import Claims
from orchestra.store.objects.encoding import Decoder, UnreadableObject
from orchestra.store.objects.encoding import encoded as encoded_bytes
from orchestra.store.objects.evicting import BY_API, Cause, Evictor
from orchestra.store.objects.feeds import Feeds
from orchestra.store.objects.guarded_store import GuardedStore
from orchestra.store.objects.listing import EncodedPage, Filter, Lister, Page
from orchestra.store.objects.options import DEFAULT_OPTIONS, WriteOptions
from orchestra.store.objects.retrying import WRITE_TRIES_AT_ONCE, Retrier, Write
from orchestra.store.objects.watch import ObjectWatch
from orchestra.store.objects.writing import Review, WriteConflict, Writer, Written, modified

Outcome = Literal["created", "configured", "unchanged"]
# Makes the new object from the stored one; None: nothing to write.
Make = Callable[[ApiObject], ApiObject | None]


class ObjectStore:
    """Typed objects: get, list, watch, create, update, patch, apply, delete, scale, bind.

    Returned objects are shared: copy one before changing it. Their metadata.resourceVersion is the key's mod
    revision. Passed objects are copied. Every method raises errors.ApiError only.
    rng: the source of randomness, also for informers and controllers that use this store.
    guards: comparisons added to every write; a write whose guard fails raises Unavailable.
    kinds: the kinds that are served.
    review: checks creates and updates on behalf of their caller.
    """

    def __init__(
        self,
        store: Store,
        *,
        clock: Clock,
        rng: random.Random | None = None,
        guards: Sequence[Compare] = (),
        decoder: Decoder | None = None,
        review: Review | None = None,
        kinds: Registry | None = None,
    ) -> None:
        self.store = store
        self.clock = clock
        self.kinds = kinds or Registry()
        self.rng = rng or random.Random()
        self._guarded_store = GuardedStore(store, guards)
        self.decoder = decoder or Decoder()
        self._lister = Lister(self._guarded_store, self.decoder)
        self._feeds = Feeds(store, self.decoder)
        self._writer = Writer(self._guarded_store, self.decoder, clock, self.rng, review)
        self._retrier = Retrier(self._guarded_store, self.decoder, self._writer.pipeline, self.rng)
        self._evictor = Evictor(self._guarded_store, self.decoder, self._writer, clock)

    def guarded(self, guards: Sequence[Compare]) -> "ObjectStore":
        """The same store and cache, with these guards on every write."""
        return ObjectStore(
            self.store, clock=self.clock, rng=self.rng, guards=guards, decoder=self.decoder, kinds=self.kinds
        )

    async def check_guards(self) -> None:
        """Checks the guards without writing. Raises: Unavailable if one does not hold."""
        await self._guarded_store.commit((), ())

    async def ensure_namespaces(self) -> None:
        """Creates the permanent namespaces if they are missing."""
        for name in namespaces.PERMANENT:
            if await self._guarded_store.get(namespaces.Namespaces.key(name)) is None:
                try:
                    await self.create(core.Namespace(metadata=meta.ObjectMeta(name=name)))
                except AlreadyExists:
                    continue

    async def get(self, kind: Kind, namespace: str, name: str) -> ApiObject:
        """Reads one object. Raises: NotFound."""
        return self.decoder.decode(kind, await self._kv(kind, namespace, name))

    async def get_encoded(self, kind: Kind, namespace: str, name: str) -> bytes:
        """The encoded object. Raises: NotFound."""
        return encoded_bytes(kind, await self._kv(kind, namespace, name))

    async def _kv(self, kind: Kind, namespace: str, name: str) -> KeyValue:
        if not name or "/" in name or "/" in namespace or (kind.namespaced and not namespace):
            raise BadRequest(f"one {kind.singular} is named by its name{' and namespace' * kind.namespaced}")
        kv = await self._guarded_store.get(kind.key(namespace, name).encode())
        if kv is None:
            raise not_found(kind.resource, name)
        return kv

    async def list(
        self,
        kind: Kind,
        namespace: str = "",
        *,
        labels: Selector | None = None,
        fields: FieldSelector | None = None,
        limit: int = 0,
        continue_: str = "",
    ) -> Page:
        """The objects of a namespace ("": of all) at one revision, in the order of their keys.

        Raises: BadRequest for an invalid continue token; Expired when its revision is compacted.
        """
        wanted = Filter(kind, namespace, labels, fields)
        found = await self._lister.page(wanted, limit, continue_)
        items = await self._lister.decoded(kind, found.kvs)
        return Page(items, found.revision, found.continue_, found.remaining)

    async def list_encoded(
        self,
        kind: Kind,
        namespace: str = "",
        *,
        labels: Selector | None = None,
        fields: FieldSelector | None = None,
        limit: int = 0,
        continue_: str = "",
        revision: int = 0,
        exact: bool = False,
        expiring: bool = False,
    ) -> EncodedPage:
        """list(), with encoded items, as they are sent. Decodes objects only to match selectors.

        revision: the list is not older than this one, or with `exact` of this one.
        expiring: continue tokens also expire by their age, as Kubernetes' do.
        Raises: also DeadlineExceeded for a revision that the store does not reach soon.
        """
        wanted = Filter(kind, namespace, labels, fields)
        now = self.clock.wall_ns() // NS_PER_SECOND if expiring else 0
        found = await self._lister.page(wanted, limit, continue_, revision=revision, exact=exact, now=now)
        items = [encoded_bytes(kind, kv) for kv in found.kvs]
        return EncodedPage(items, found.revision, found.continue_, found.remaining)

    def watch(
        self,
        kind: Kind,
        namespace: str = "",
        *,
        labels: Selector | None = None,
        fields: FieldSelector | None = None,
        revision: int | None = None,
        initial: bool | None = None,
        shared: bool = True,
    ) -> ObjectWatch:
        """Changes after `revision`; with None or 0, first an ADDED event for each existing object.

        initial: True sends the existing objects first, not older than `revision`; False never does.
        shared: False for a watcher that encodes nothing. It reads the store itself, which is a little sooner.
        Iterating raises: Expired when the next revision is compacted; Unavailable.
        """
        wanted, feeds = Filter(kind, namespace, labels, fields), self._feeds if shared else None
        return ObjectWatch(self._guarded_store, self.decoder, wanted, revision or 0, initial, feeds)

    async def create(
        self, obj: ApiObject, *, dry_run: bool = False, how: WriteOptions = DEFAULT_OPTIONS
    ) -> ApiObject:
        """Creates an object, with defaults.

        Raises: AlreadyExists, Invalid, NotFound (the namespace), Forbidden (it is being deleted).
        """
        return await self._writer.create(obj, dry_run=dry_run, how=how)

    async def update(
        self,
        obj: ApiObject,
        *,
        subresource: str = "",
        dry_run: bool = False,
        how: WriteOptions = DEFAULT_OPTIONS,
    ) -> ApiObject:
        """Replaces an object, or with subresource "status" its status.

        If `obj` has a metadata.resourceVersion, it must be the newest. Raises: Conflict, Invalid, NotFound.
        """
        kind = kind_of(obj)
        namespace, name = namespaced_name(kind, obj)
        written = await self._rewrite(kind, namespace, name, lambda _: obj, subresource, dry_run, how=how)
        return written.obj

    async def mutate(
        self,
        kind: Kind,
        namespace: str,
        name: str,
        change: Callable[[ApiObject], bool | None],
        *,
        subresource: str = "",
        uid: str = "",
    ) -> ApiObject:
        """Reads the object, applies `change` to a private copy and writes it; repeats that on a conflict.

        Writes nothing if `change` returns False.
        Raises: Conflict when the object has another uid than `uid`, or after WRITE_TRIES conflicts; Invalid;
        NotFound.
        """

        def make(old: ApiObject) -> ApiObject | None:
            _check_uid(kind, old, uid)
            new = copy_of(old)
            return None if change(new) is False else new

        return (await self._rewrite(kind, namespace, name, make, subresource, False)).obj

    async def _rewrite(
        self,
        kind: Kind,
        namespace: str,
        name: str,
        make: Make,
        subresource: str,
        dry_run: bool,
        *,
        pipelined: bool = False,
        how: WriteOptions = DEFAULT_OPTIONS,
    ) -> Written:
        async def write(kv: KeyValue, old: ApiObject) -> Written | WriteConflict:
            new = make(old)
            if new is None:
                return Written(old)
            return await self._writer.replace(
                kind, kv, new, subresource=subresource, dry_run=dry_run, how=how
            )

        return await self._retried(kind, namespace, name, write, pipelined=pipelined)

    async def _retried(
        self, kind: Kind, namespace: str, name: str, write: Write, *, pipelined: bool = False
    ) -> Written:
        kv = await self._kv(kind, namespace, name)
        return await self._retrier.run(kind, name, kv, write, pipelined=pipelined)

    async def patch(
        self,
        kind: Kind,
        namespace: str,
        name: str,
        patch_type: str,
        patch: bytes,
        *,
        subresource: str = "",
        dry_run: bool = False,
        how: WriteOptions = DEFAULT_OPTIONS,
    ) -> ApiObject:
        """Patches an object or its subresource: "status", "scale", or a Namespace's "finalize".

        patch_type: "merge" (RFC 7386), "json" (RFC 6902) or "strategic".
        Raises: BadRequest, Invalid (also for unknown fields), NotFound, Conflict when the patch contains a
        resourceVersion that is not the newest.
        """
        body = patching.parse_patch(patch)
        make = patching.patched
        if subresource == "scale":
            make, subresource = patching.patched_scale, ""
        # A JSON patch can copy the resourceVersion, and the stored bytes of a Secret are encrypted.
        pipelined = patch_type != "json" and kind is not SECRET and not dry_run
        written = await self._rewrite(
            kind,
            namespace,
            name,
            lambda old: make(kind, old, patch_type, body),
            subresource,
            dry_run,
            pipelined=pipelined,
            how=how,
        )
        return written.obj

    async def apply(
        self, obj: ApiObject, *, dry_run: bool = False, how: WriteOptions = DEFAULT_OPTIONS
    ) -> tuple[ApiObject, Outcome]:
        """Creates the object, or merges the changes since the last apply into the stored one.

        Raises: BadRequest, Invalid, Conflict, and what create() raises.
        """
        kind = kind_of(obj)
        namespace, name = namespaced_name(kind, obj)
        if not name:
            raise BadRequest("apply needs metadata.name: a generateName works with create only")
        manifest = patching.applied_manifest(obj)
        for _ in range(WRITE_TRIES_AT_ONCE):
            old: ApiObject | None = None

            def make(found: ApiObject) -> ApiObject | None:
                nonlocal old
                old = found
                new = patching.merged(kind, found, manifest)
                if new is not None and obj.metadata.resourceVersion:
                    new.metadata.resourceVersion = obj.metadata.resourceVersion
                return new

            try:
                new = (await self._rewrite(kind, namespace, name, make, "", dry_run, how=how)).obj
            except NotFound:
                try:
                    first = patching.first_applied(obj, manifest)
                    return await self.create(first, dry_run=dry_run, how=how), "created"
                except AlreadyExists:
                    continue
            return new, "unchanged" if new == old else "configured"
        raise modified(kind, name)

    async def delete(
        self,
        kind: Kind,
        namespace: str,
        name: str,
        options: meta.DeleteOptions | None = None,
        *,
        how: WriteOptions = DEFAULT_OPTIONS,
    ) -> tuple[ApiObject, bool]:
        """Deletes an object, or marks it for deletion if it has finalizers or a grace period.

        Returns its last state, and whether it is gone.
        Raises: NotFound, PreconditionFailed, BadRequest, Forbidden (a permanent namespace).
        """
        dry_run = deleting.is_dry_run(options)
        deleting.check_deletable(kind, name)

        async def write(kv: KeyValue, old: ApiObject) -> Written | WriteConflict:
            plan = lifecycle.plan_delete(old, options, self.clock.wall_ns())
            if dry_run:
                return Written(old if plan.updated is None else plan.updated, plan.remove)
            if plan.remove:
                return await self._writer.remove(kind, kv, old)
            if plan.updated is None:
                return Written(old)
            return await self._writer.put(kind, kv, plan.updated)

        try:
            written = await self._retried(kind, namespace, name, write)
        except UnreadableObject:
            if dry_run or (options is not None and options.HasField("preconditions")):
                raise
            return await deleting.remove_unreadable(
                self._guarded_store, kind, await self._kv(kind, namespace, name)
            ), True
        return written.obj, written.removed

    async def evict(
        self,
        namespace: str,
        name: str,
        options: meta.DeleteOptions | None = None,
        cause: Cause = BY_API,
        *,
        how: WriteOptions = DEFAULT_OPTIONS,
    ) -> tuple[core.Pod, bool]:
        """delete(), for a pod, within its disruption budgets. Raises: also TooManyRequests if one refuses."""
        written = await self._retried(POD, namespace, name, partial(self._evictor.evict, options, cause))
        return written.obj, written.removed

    async def delete_collection(
        self,
        kind: Kind,
        namespace: str = "",
        labels: Selector | None = None,
        fields: FieldSelector | None = None,
        options: meta.DeleteOptions | None = None,
        *,
        how: WriteOptions = DEFAULT_OPTIONS,
    ) -> int:
        """Deletes all matching objects; returns their number. Bound: see deleting.delete_matching."""

        async def delete(obj: ApiObject) -> None:
            await self.delete(kind, obj.metadata.namespace, obj.metadata.name, options, how=how)

        try:
            return await deleting.delete_matching(
                self._lister, Filter(kind, namespace, labels, fields), delete
            )
        except Unavailable as error:
            # Objects before the failed one are deleted.
            error.not_done = False
            raise

    async def bind(
        self, namespace: str, name: str, uid: str, node_name: str, *, how: WriteOptions = DEFAULT_OPTIONS
    ) -> None:
        """Binds a pod to a node. Raises: Conflict if it is bound, is being deleted, or has another uid."""

        async def write(kv: KeyValue, old: ApiObject) -> Written | WriteConflict:
            _check_uid(POD, old, uid)
            bound = lifecycle.prepare_binding(old, node_name, now_ns=self.clock.wall_ns())
            return await self._writer.put(POD, kv, bound)

        await self._retried(POD, namespace, name, write)

    async def allocate(
        self, kind: Kind, namespace: str, name: str, plan: Callable[[ApiObject], Awaitable[Claims]]
    ) -> ApiObject:
        """Like mutate(), without validation, and in one transaction with the claims that `plan` returns."""

        async def write(kv: KeyValue, old: ApiObject) -> Written | WriteConflict:
            new = copy_of(old)
            return await self._writer.put(kind, kv, new, await plan(new))

        return (await self._retried(kind, namespace, name, write)).obj

    async def repair_cluster_ips(self, namespace: str, name: str) -> ApiObject:
        """Gives a stored Service the addresses and IPAddresses that it lacks. Raises: Forbidden, NotFound."""
        return await self.allocate(SERVICE, namespace, name, self._writer.cluster_ips.repair)

    async def scale(self, kind: Kind, namespace: str, name: str) -> autoscaling.Scale:
        """The object's scale. Raises: NotFound."""
        scaling.check_scalable(kind, name)
        return scaling.scale_of(await self.get(kind, namespace, name))

    async def update_scale(
        self,
        kind: Kind,
        scale: autoscaling.Scale,
        current_replicas: int | None = None,
        dry_run: bool = False,
        *,
        how: WriteOptions = DEFAULT_OPTIONS,
    ) -> autoscaling.Scale:
        """Sets the replicas of the object named in `scale.metadata`.

        Raises: PreconditionFailed if it has other than `current_replicas`; Conflict; Invalid; NotFound.
        """
        name = scale.metadata.name
        scaling.check_scalable(kind, name)

        def make(old: ApiObject) -> ApiObject:
            new = copy_of(old)
            scaling.set_replicas(new, scale, current_replicas)
            return new

        namespace = scale.metadata.namespace or lifecycle.NAMESPACE_DEFAULT
        return scaling.scale_of((await self._rewrite(kind, namespace, name, make, "", dry_run, how=how)).obj)

    def new_uid(self) -> str:
        """A fresh uid."""
        return self._writer.new_uid()

    async def put_events(self, namespace: str, events: Sequence[core.Event]) -> int:
        """Writes Events of one namespace, without validation, in one transaction: for the EventRecorder."""
        return await self._writer.put_events(namespace, events)


def namespaced_name(kind: Kind, obj: ApiObject) -> tuple[str, str]:
    """Where an object is written: its namespace, "" for a cluster-scoped kind, and its name."""
    namespace = obj.metadata.namespace or lifecycle.NAMESPACE_DEFAULT
    return (namespace if kind.namespaced else ""), obj.metadata.name


def _check_uid(kind: Kind, obj: ApiObject, uid: str) -> None:
    found = obj.metadata.uid
    if uid and found != uid:
        raise Conflict(
            f'Operation cannot be fulfilled on {kind.resource} "{obj.metadata.name}": uid in precondition: '
            f"{uid}, uid in object: {found}",
            kind=kind.resource,
            name=obj.metadata.name,
        )
