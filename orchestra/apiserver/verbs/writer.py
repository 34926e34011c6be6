"""The basic write verbs of `ObjectStore`: create, update, patch, scale and delete.

Each verb defines a function that builds a write request from the stored object. `Retrier` calls it, passes
the request through the write chain, and calls it again after a conflict.
"""

import asyncio
import random
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any, TypeVar, cast

from orchestra.apiserver import admission, scaling
from orchestra.apiserver.admission.contract import Plugin, is_crd_or_custom, run_pure_for_kind, weight_of
from orchestra.apiserver.admission.lookups import LookupCache
from orchestra.apiserver.admission.plugins.bundled_kinds import BundledKindTakeover
from orchestra.apiserver.admission.plugins.cluster_limits import ClusterLimits
from orchestra.apiserver.admission.plugins.exposure import ExposureScopes, keep_private
from orchestra.apiserver.admission.plugins.ingress_classes import AnnotationWarnings
from orchestra.apiserver.admission.plugins.namespaces import NamespaceLifecycle
from orchestra.apiserver.admission.plugins.own_names import OwnNames
from orchestra.apiserver.admission.plugins.protections import EnforceableProtections
from orchestra.apiserver.admission.reviewing import ReviewDispatcher
from orchestra.apiserver.allocators.cluster_ips import ClusterIpAllocator
from orchestra.apiserver.allocators.node_ports import NodePortAllocator
from orchestra.apiserver.defined_kinds import DefinedKinds
from orchestra.apiserver.encoding import ObjectDecoder, UnreadableObject, encode_for_storage
from orchestra.apiserver.extension_client import ExtensionClient
from orchestra.apiserver.guarded_store import GuardedStore
from orchestra.apiserver.lists.filters import Filter
from orchestra.apiserver.lists.lister import ObjectLister
from orchestra.apiserver.options import DEFAULT_OPTIONS, WriteOptions
from orchestra.apiserver.reservations import ReservationSet
from orchestra.apiserver.verbs import deleting, patching
from orchestra.apiserver.verbs.evicting import Evictor
from orchestra.apiserver.writes.chain import FieldManagers, WriteChain
from orchestra.apiserver.writes.commit import Committer, conflict_error
from orchestra.apiserver.writes.operations import AllocateWrite, CreateWrite, DeleteWrite, UpdateWrite
from orchestra.apiserver.writes.retrier import CREATE_TRIES, WRITE_TRIES_WITHOUT_BACKOFF, Retrier
from orchestra.base.clock import Clock
from orchestra.base.errors import AlreadyExists, Forbidden, NotFound
from orchestra.base.offloading import OFFLOAD_THRESHOLD_BYTES, estimate_work_bytes
from orchestra.base.uuids import uuid4_of
from orchestra.objects.copying import copy_of
from orchestra.objects.field_selectors import FieldSelector
from orchestra.objects.generic import lifecycle, requests
from orchestra.objects.kinds import EVENT, SERVICE, ApiObject, Kind, ObjectT, api_version_of, kind_of
from orchestra.objects.kinds.registry import Registry
from orchestra.objects.kinds.resources import Resource
from orchestra.objects.selectors import Selector
from orchestra.objects.strategies.strategy import strategy_of
from orchestra.pb import autoscaling, core, meta

if TYPE_CHECKING:
    from orchestra.apiserver.custom.objects import CustomObjects

T = TypeVar("T")

# Builds the desired object, as a private copy, from the stored object and the options of the current attempt.
# It returns None if there is nothing to write.
MakeObject = Callable[[ObjectT, WriteOptions], ObjectT | None]


class Writer:
    """The base class of ObjectStore, with the basic write verbs. `plugins` run after the built-in plugins.

    A custom object is passed to a verb in the API version `write_options.resource`, or in its own apiVersion
    if that is None. All verbs except the deletes return the object in that version.
    """

    # ObjectStore sets these three attributes.
    kinds: Registry
    # The client for calls to webhooks, which custom kinds need for their conversions.
    remote: ExtensionClient
    # Whether a kind's objects are stored encrypted.
    encrypts: Callable[[Kind], bool]

    def __init__(
        self,
        store: GuardedStore,
        decoder: ObjectDecoder,
        clock: Clock,
        rng: random.Random,
        plugins: Sequence[Plugin[Any]],
        kinds: Registry,
        make_review_dispatcher: Callable[[LookupCache], ReviewDispatcher],
        crd_cache: DefinedKinds,
        ingress_warnings: AnnotationWarnings,
    ) -> None:
        """Creates the parts of the write chain."""
        self.clock = clock
        self.rng = rng
        self.decoder = decoder
        self._guarded_store = store
        self._lister = ObjectLister(store, decoder)
        self._lookups = LookupCache(store, decoder)
        self._cluster_ips = ClusterIpAllocator(store, decoder, rng, self._prepare_create)
        self._committer = Committer(store, decoder, clock, rng)
        self._suffix = partial(lifecycle.random_suffix, rng.choices)
        built_in = admission.built_in_plugins(
            self._lookups, NodePortAllocator(store, rng), self._cluster_ips, self._suffix, ingress_warnings
        )
        self._managers = FieldManagers(kinds, clock)
        self.review_dispatcher = make_review_dispatcher(self._lookups)
        self._chain = WriteChain(
            (
                *built_in,
                # Its warning depends on the node ports that were just allocated.
                ExposureScopes(self._lookups, store),
                EnforceableProtections(self._lookups),
                ClusterLimits(store, decoder),
                BundledKindTakeover(store, crd_cache.bundled_kind),
                *plugins,
                # A caller who may not write a name hears that first.
                OwnNames(self._lookups, kinds),
            ),
            self._managers,
            self._lookups,
            self._committer,
            store,
            clock,
            self.review_dispatcher,
            crd_cache,
        )
        self._retrier = Retrier(store, decoder, self._chain, self._committer.pipeline, rng)
        self._evictor = Evictor(store, decoder, clock, kinds)

    @cached_property
    def _custom(self) -> "CustomObjects":
        from orchestra.apiserver.custom.objects import CustomObjects

        return CustomObjects(self.kinds, self.decoder, self._managers, self.remote, self.new_uid)

    def _with_custom_version(
        self, kind: Kind, write_options: WriteOptions, obj: ApiObject | None = None
    ) -> WriteOptions:
        """For a custom kind, returns the options with `resource` set to a version of its current CRD.

        Raises: NotFound if the CRD or the version does not exist.
        """
        if kind.is_built_in:
            return write_options
        return self._custom.writer.with_current_version(
            kind, write_options, "" if obj is None else api_version_of(obj)
        )

    async def _run_pure(
        self, kind: Kind, write_options: WriteOptions, work_bytes: int, step: Callable[[], T]
    ) -> T:
        """Runs `step`, which does no I/O. It runs in a thread if it may take long."""
        is_slow = write_options.resource is not None and write_options.resource.is_slow_to_load
        return await run_pure_for_kind(kind, work_bytes > OFFLOAD_THRESHOLD_BYTES or is_slow, step)

    def new_uid(self) -> str:
        return uuid4_of(self.rng.getrandbits(128))

    def _prepare_create(self, obj: ObjectT) -> ObjectT:
        """Returns a new object with the server-assigned metadata, such as uid and creationTimestamp."""
        return lifecycle.prepare_create(obj, now_ns=self.clock.wall_ns(), uid=self.new_uid(), name_suffix="")

    async def create(
        self, obj: ObjectT, *, dry_run: bool = False, write_options: WriteOptions = DEFAULT_OPTIONS
    ) -> ObjectT:
        """Creates an object, with defaults.

        Raises: AlreadyExists, Invalid, NotFound (the namespace), Forbidden (admission), TooLarge.
        """
        kind = kind_of(obj)
        write_options = self._with_custom_version(kind, write_options, obj)

        async def request() -> "CreateWrite[ObjectT]":
            uid = self.new_uid()
            suffix = self._suffix()
            if is_crd_or_custom(kind):
                # Parsing a large object may just have taken long, so yield to the event loop.
                await asyncio.sleep(0)
            made = CreateWrite(
                kind, copy_of(obj), dry_run=dry_run, write_options=write_options, uid=uid, name_suffix=suffix
            )
            return made if kind.is_built_in else await self._custom.writer.create(made)

        return await self._retrier.create(request)

    async def update(
        self,
        obj: ObjectT,
        *,
        subresource: str = "",
        dry_run: bool = False,
        write_options: WriteOptions = DEFAULT_OPTIONS,
    ) -> ObjectT:
        """Replaces an object, or a subresource of it such as "status".

        If `obj` has a metadata.resourceVersion, it must be the newest. Raises: Conflict, Invalid, NotFound.
        """
        kind = kind_of(obj)
        namespace, name = namespaced_name(kind, obj)
        write_options = self._with_custom_version(kind, write_options, obj)

        def make(old: ObjectT, write_options: WriteOptions) -> ObjectT:
            wanted = copy_of(obj)
            if wanted.metadata.resourceVersion == "0":
                wanted.metadata.ClearField("resourceVersion")
            requests.check_uid(kind, namespace, name, wanted.metadata.uid, old.metadata.uid)
            if not write_options.is_version_optional:
                requests.check_version_given(wanted)
            if not subresource:
                keep_private(kind, wanted, old, write_options)
            return wanted

        return await self._rewrite(
            kind, namespace, name, make, subresource, dry_run, write_options=write_options
        )

    async def put(
        self,
        obj: ObjectT,
        *,
        subresource: str = "",
        dry_run: bool = False,
        write_options: WriteOptions = DEFAULT_OPTIONS,
    ) -> tuple[ObjectT, bool]:
        """Like `update`, but creates a missing object if its kind allows that.

        Returns the object, and whether it was created.
        """
        kind = kind_of(obj)
        namespace, name = namespaced_name(kind, obj)
        # This repeats if another client creates the object between the update and the create.
        for _ in range(WRITE_TRIES_WITHOUT_BACKOFF):
            try:
                return await self.update(
                    obj, subresource=subresource, dry_run=dry_run, write_options=write_options
                ), False
            except NotFound as error:
                is_this_object = (error.kind, error.name) == (kind.resource, name)
                if subresource or not is_this_object or not strategy_of(kind).allows_create_on_update:
                    raise
            # There is no stored object, so this raises Conflict if `obj` has a uid.
            requests.check_uid(kind, namespace, name, expected=obj.metadata.uid, found="")
            new = copy_of(obj)
            new.metadata.ClearField("resourceVersion")
            with suppress(AlreadyExists):
                return await self.create(new, dry_run=dry_run, write_options=write_options), True
        raise conflict_error(kind, name)

    async def mutate(
        self,
        kind: Kind[ObjectT],
        namespace: str,
        name: str,
        change: Callable[[ObjectT], bool | None],
        *,
        subresource: str = "",
        uid: str = "",
        write_options: WriteOptions = DEFAULT_OPTIONS,
    ) -> ObjectT:
        """Reads the object, applies `change` to a private copy and writes it; repeats that on a conflict.

        Writes nothing if `change` returns False.
        Raises: Conflict if `uid` is given and is not the object's, or after too many retries; Invalid;
        NotFound.
        """

        def make(old: ObjectT, _: WriteOptions) -> "ObjectT | None":
            lifecycle.check_same_object(kind, old.metadata, uid)
            new = copy_of(old)
            return None if change(new) is False else new

        return await self._rewrite(
            kind, namespace, name, make, subresource, dry_run=False, write_options=write_options
        )

    async def _rewrite(
        self,
        kind: Kind[ObjectT],
        namespace: str,
        name: str,
        make: MakeObject[ObjectT],
        subresource: str,
        dry_run: bool,
        *,
        pipelined: bool = False,
        write_options: WriteOptions = DEFAULT_OPTIONS,
        work_bytes: int = 0,
    ) -> ObjectT:
        """Updates an object with the result of `make`.

        pipelined: `make` may be given the result of a write that is not committed yet.
        work_bytes: the estimated cost of the patch or manifest that `make` applies, or 0 if it applies none.
        """

        async def request(old: ObjectT) -> UpdateWrite | None:
            if not kind.is_built_in:
                return await self._custom.writer.update(
                    kind,
                    old,
                    # `converted` is `old`, converted to the request's API version. The lambda returns the new
                    # object, and None to let `update` compute its managedFields.
                    lambda _scope, attempt_options, converted: (make(converted, attempt_options), None),
                    subresource,
                    dry_run,
                    write_options,
                    work_bytes,
                )
            # If `work_bytes` is 0, `make` always runs on the event loop. It may then call the `change` that a
            # controller has passed to `mutate`, which may read caches that are not thread-safe.
            is_long = work_bytes > 0 and max(work_bytes, weight_of(old)) > OFFLOAD_THRESHOLD_BYTES
            new = (
                await run_pure_for_kind(kind, is_long, partial(make, old, write_options))
                if is_long
                else make(old, write_options)
            )
            return None if new is None else UpdateWrite(kind, new, old, subresource, dry_run, write_options)

        return (await self._retrier.run(kind, namespace, name, request, pipelined=pipelined)).obj

    async def patch(
        self,
        kind: Kind[ObjectT],
        namespace: str,
        name: str,
        patch_type: str,
        patch: bytes,
        *,
        subresource: str = "",
        dry_run: bool = False,
        write_options: WriteOptions = DEFAULT_OPTIONS,
    ) -> ObjectT:
        """Patches an object or a subresource of it, such as "status" or "scale". Returns the whole object.

        patch_type: "merge" (RFC 7386), "json" (RFC 6902) or "strategic".
        Raises: BadRequest, Invalid (also for unknown fields), NotFound, Conflict when the patch contains a
        resourceVersion that is not the newest.
        """
        write_options = self._with_custom_version(kind, write_options)
        read = partial(patching.read_patch, patch, patch_type)
        body, parse_problems = await self._run_pure(kind, write_options, estimate_work_bytes(patch), read)
        # A short JSON patch with "copy" operations can make an object large. The word "copy" could also be
        # spelled with \u escapes.
        may_copy = patch_type == "json" and (b"copy" in patch or b"\\u" in patch)
        work_bytes = OFFLOAD_THRESHOLD_BYTES + 1 if may_copy else estimate_work_bytes(patch)
        patched = patching.patched_scale if subresource == "scale" else patching.patched

        def make(old: ObjectT, write_options: WriteOptions) -> ObjectT:
            new: ObjectT = patched(kind, old, patch_type, body, write_options, parse_problems)
            if not subresource:
                keep_private(kind, new, old, write_options, body)
            return new

        # With pipelining, the patch is applied to the result of an earlier write that is not committed yet.
        # Its transaction succeeds only if the store then has exactly the bytes of that result. That never
        # holds for an encrypted kind, because the store has the ciphertext. A JSON patch is not pipelined
        # because it may test the resourceVersion, which an uncommitted write does not have yet.
        pipelined = (
            patch_type != "json" and not is_crd_or_custom(kind) and not self.encrypts(kind) and not dry_run
        )
        return await self._rewrite(
            kind,
            namespace,
            name,
            make,
            subresource,
            dry_run,
            pipelined=pipelined,
            write_options=write_options,
            work_bytes=work_bytes,
        )

    async def update_scale(
        self,
        kind: Kind,
        scale: autoscaling.Scale,
        current_replicas: int | None = None,
        dry_run: bool = False,
        *,
        write_options: WriteOptions = DEFAULT_OPTIONS,
    ) -> autoscaling.Scale:
        """Sets the replicas of the object named in `scale.metadata`.

        Raises: PreconditionFailed if `current_replicas` is given and differs from the object's replicas;
        Conflict; Invalid; NotFound.
        """
        namespace, name = namespaced_name(kind, scale)
        write_options = self._with_custom_version(kind, write_options)
        scaling.check_scalable(write_options.resource or kind, name)

        def make(old: Any, write_options: WriteOptions) -> Any:
            lifecycle.check_same_object(kind, old.metadata, scale.metadata.uid)
            return scaling.with_scale(old, scale, current_replicas, write_options.resource)

        written = await self._rewrite(
            kind, namespace, name, make, subresource="scale", dry_run=dry_run, write_options=write_options
        )
        return scaling.scale_of(written, write_options.resource)

    async def delete(
        self,
        kind: Kind[ObjectT],
        namespace: str,
        name: str,
        options: meta.DeleteOptions | None = None,
        *,
        write_options: WriteOptions = DEFAULT_OPTIONS,
    ) -> tuple[ObjectT, bool]:
        """Deletes an object, or marks it for deletion if it has finalizers or a grace period.

        Returns its last state, and whether it is gone.
        Raises: NotFound, PreconditionFailed, BadRequest, Forbidden (for example for the namespace `default`).
        """
        dry_run = deleting.is_dry_run(options)

        async def request(old: ObjectT) -> DeleteWrite:
            # Without a requested version, a custom object is deleted in its stored one, to save a conversion.
            attempt_options = (
                write_options
                if kind.is_built_in
                else self._custom.writer.with_stored_version(kind, write_options, old)
            )
            return DeleteWrite(
                kind,
                copy_of(old),
                old,
                dry_run=dry_run,
                write_options=attempt_options,
                delete_options=options,
            )

        try:
            written = await self._retrier.run(kind, namespace, name, request)
        except UnreadableObject:
            # The stored bytes cannot be decoded, so the key is removed without the write chain.
            if dry_run or (options is not None and options.HasField("preconditions")):
                raise
            kv = await self._retrier.read(kind, namespace, name)
            return await deleting.remove_unreadable(self._guarded_store, kind, kv), True
        return written.obj, written.removed

    async def delete_collection(
        self,
        kind: Kind[ObjectT],
        namespace: str = "",
        labels: Selector | None = None,
        fields: FieldSelector | None = None,
        options: meta.DeleteOptions | None = None,
        *,
        write_options: WriteOptions = DEFAULT_OPTIONS,
        deleted: Callable[[ObjectT], None] | None = None,
    ) -> int:
        """Deletes all matching objects, page by page, and returns their number.

        deleted: is called with each deleted object, as it was listed and in the order of the list.
        """
        delete = partial(self.delete, kind, options=options, write_options=write_options)
        wanted = self._filter(kind, namespace, labels, fields, write_options.resource)
        return await deleting.delete_matching(self._lister, wanted, delete, deleted)

    def _filter(
        self,
        kind: Kind[ObjectT],
        namespace: str,
        labels: Selector | None,
        fields: FieldSelector | None,
        resource: Resource | None,
    ) -> Filter[ObjectT]:
        """Returns a list's filter. For a custom kind, `fields` may use the selectableFields of `resource`."""
        if resource is None or kind.is_built_in:
            return Filter(kind, namespace, labels, fields)
        return cast("Filter[ObjectT]", self._custom.reader.filter(resource, namespace, labels, fields))

    async def allocate(
        self,
        kind: Kind[ObjectT],
        namespace: str,
        name: str,
        plan: Callable[[ObjectT], Awaitable[ReservationSet]],
    ) -> ObjectT:
        """Like `mutate`, but without validation, for allocating cluster IPs and pod CIDRs.

        `plan` changes the object, and returns the reservations: the keys that record in the store which
        addresses are taken. They are committed in the same transaction.
        """

        async def request(old: ObjectT) -> AllocateWrite:
            new = copy_of(old)
            reservations = await plan(new)
            # The subresource "allocation" is internal, and not in the API. No webhook or admission policy is
            # called.
            return AllocateWrite(
                kind, new, old, subresource="allocation", reservations=reservations, skips_reviewers=True
            )

        return (await self._retrier.run(kind, namespace, name, request)).obj

    async def repair_cluster_ips(self, namespace: str, name: str) -> core.Service:
        """Gives a stored Service the addresses and IPAddresses that it lacks. Raises: Forbidden, NotFound."""
        return await self.allocate(SERVICE, namespace, name, self._cluster_ips.repair)

    async def put_events(self, namespace: str, events: Sequence[core.Event]) -> int:
        """Creates or overwrites several Events of one namespace in one transaction.

        This bypasses the write chain, which would cost more than the write itself, and checks only that the
        namespace is active. The Events must have no resourceVersion. Returns the revision of the write.

        Raises: NotFound and Forbidden (the namespace), Unavailable, Conflict.
        """
        name = events[0].metadata.name
        values = {
            EVENT.key(namespace, each.metadata.name).encode(): encode_for_storage(each) for each in events
        }
        for _ in range(CREATE_TRIES):
            # NamespaceLifecycle needs a write request, so it gets this dummy, which is never stored.
            dummy = CreateWrite(EVENT, core.Event(metadata=meta.ObjectMeta(namespace=namespace, name=name)))
            try:
                # This sets the dummy's `precondition_comparisons`, which hold only if the cached namespace is
                # current.
                await NamespaceLifecycle(self._lookups).mutate(dummy)
            except (Forbidden, NotFound):
                is_cache_current = await self._guarded_store.holds(dummy.precondition_comparisons)
                if is_cache_current:
                    raise
            else:
                # `put_new` also overwrites existing keys.
                commit = await self._committer.put_new(EVENT, values, dummy.precondition_comparisons)
                if commit.succeeded:
                    return commit.revision
            # Drop the outdated namespace from the cache, so that the next attempt reads it from the store.
            self._lookups.forget(dummy)
        raise conflict_error(EVENT, name)


def namespaced_name(kind: Kind, obj: ApiObject) -> tuple[str, str]:
    """Returns an object's namespace, defaulted or "" for a cluster-scoped kind, and its name."""
    namespace = obj.metadata.namespace or lifecycle.NAMESPACE_DEFAULT
    return (namespace if kind.namespaced else ""), obj.metadata.name
