"""`ObjectStore`: reads and writes typed objects with the semantics of Kubernetes' API.

This module has the reads, and assembles the parts. The methods that write come from the base classes in
`verbs/`.

A custom object is converted when it is read in another API version than the stored one.
"""

import random
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, cast

from orchestra.apiserver import scaling
from orchestra.apiserver.admission.configurations import Authorize, ConfigurationCache
from orchestra.apiserver.admission.contract import Plugin
from orchestra.apiserver.admission.plugins.ingress_classes import AnnotationWarnings
from orchestra.apiserver.admission.plugins.namespaces import PERMANENT_NAMESPACES
from orchestra.apiserver.admission.policy.reviewer import PolicyReviewer
from orchestra.apiserver.admission.reviewing import ReviewDispatcher, Reviewer
from orchestra.apiserver.admission.webhooks.dispatching import WebhookReviewer
from orchestra.apiserver.authors import AUTHOR, Author
from orchestra.apiserver.defined_kinds import DefinedKinds
from orchestra.apiserver.encoding import ObjectDecoder, encode_for_client
from orchestra.apiserver.extension_client import ExtensionClient
from orchestra.apiserver.guarded_store import GuardedStore
from orchestra.apiserver.lists.filters import Filter
from orchestra.apiserver.lists.lister import EncodedPage, LazilyEncoded, ObjectPage, newest_revision
from orchestra.apiserver.options import WriteOptions
from orchestra.apiserver.verbs.pods import PodWriter
from orchestra.apiserver.watches.object_watch import ObjectWatch
from orchestra.apiserver.watches.watch_cache import WatchCache
from orchestra.base.clock import Clock
from orchestra.base.errors import AlreadyExists, InternalError
from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.field_selectors import FieldSelector
from orchestra.objects.kinds import NAMESPACE, Kind, ObjectT
from orchestra.objects.kinds.registry import Registry
from orchestra.objects.kinds.resources import Resource
from orchestra.objects.selectors import Selector
from orchestra.pb import autoscaling, core, meta
from orchestra.store.kv.contract import Store
from orchestra.store.mvcc.model import Compare

if TYPE_CHECKING:
    from orchestra.objects.custom import CustomDefinition
    from orchestra.pb import custom


class ObjectStore(PodWriter):
    """Gets, lists and watches objects, and has the write verbs of its base classes.

    Returned objects are shared, so copy an object before changing it. Their metadata.resourceVersion is the
    mod revision of their key. Objects passed as arguments are copied. Methods raise only `ApiError`.

    rng: the source of randomness. Controllers and informers use it too, as the attribute `rng`.
    guards: comparisons added to every write, so that a master's controllers cannot write after another master
        has taken over as the leader. If one fails, the write raises Unavailable.
    decoder: decodes stored entries into objects, and caches them by key and revision.
    plugins: additional admission plugins, which run after the built-in ones.
    kinds: the registry of served kinds.
    remote: the client for webhooks and for aggregated API servers (those of APIServices).
    reviewers: additional admission steps that are configured by objects in the cluster. They run after the
        admission policies and before the webhooks.
    authorize: implements the CEL variable `authorizer` of admission policies and match conditions.
    author: returns the user who makes the current write. The default reads a context variable.
    encrypts: returns whether `store` encrypts the objects of a kind.
    bundled_definitions: the definitions of custom kinds that are served without a stored CRD.
    configurations, crd_cache, webhooks: the caches of admission webhook and policy configurations and of
        CustomResourceDefinitions, and the caller of admission webhooks. They are created if not given.
    """

    def __init__(
        self,
        store: Store,
        *,
        clock: Clock,
        rng: random.Random | None = None,
        guards: Sequence[Compare] = (),
        decoder: ObjectDecoder | None = None,
        plugins: Sequence[Plugin[Any]] = (),
        kinds: Registry | None = None,
        remote: ExtensionClient | None = None,
        reviewers: Sequence[Reviewer] = (),
        authorize: Authorize | None = None,
        author: Callable[[], Author] = AUTHOR.get,
        configurations: ConfigurationCache | None = None,
        crd_cache: DefinedKinds | None = None,
        encrypts: Callable[[Kind], bool] = lambda kind: False,
        webhooks: WebhookReviewer | None = None,
        bundled_definitions: Iterable["CustomDefinition"] = (),
        ingress_warnings: AnnotationWarnings = lambda ingress: (),
    ) -> None:
        self.store = store
        self.encrypts = encrypts
        self.kinds = kinds or Registry()
        self.remote = remote or ExtensionClient()
        self._plugins = plugins
        self._reviewers = reviewers
        self._ingress_warnings = ingress_warnings
        decoder = decoder or ObjectDecoder()
        rng = rng or random.Random()
        self.crd_cache = crd_cache or DefinedKinds(GuardedStore(store), self.kinds, rng, bundled_definitions)
        self.webhooks = webhooks or WebhookReviewer(self.remote, rng)
        configurations = configurations or ConfigurationCache(GuardedStore(store), decoder, authorize)
        reviewers = (PolicyReviewer(self), *reviewers)
        super().__init__(
            GuardedStore(store, guards),
            decoder,
            clock,
            rng,
            plugins,
            self.kinds,
            partial(
                ReviewDispatcher,
                (*reviewers, self.webhooks),
                configurations,
                author,
                self.kinds,
                self.converted,
            ),
            self.crd_cache,
            ingress_warnings,
        )
        self._watch_cache = WatchCache(store, self.decoder)

    def guarded(self, guards: Sequence[Compare]) -> "ObjectStore":
        """Returns an ObjectStore for Orchestra's own writes, which adds `guards` to each of them.

        It shares this one's data and caches. Its writes do not come from API requests, so it omits the
        admission plugins that check the requesting user.
        """
        guarded = ObjectStore(
            self.store,
            clock=self.clock,
            rng=self.rng,
            guards=guards,
            decoder=self.decoder,
            plugins=[each for each in self._plugins if not each.needs_caller],
            kinds=self.kinds,
            crd_cache=self.crd_cache,
            encrypts=self.encrypts,
            remote=self.remote,
            reviewers=self._reviewers,
            configurations=self.review_dispatcher.configurations,
            webhooks=self.webhooks,
            ingress_warnings=self._ingress_warnings,
        )
        guarded.guarded_store.barrier = self.guarded_store.barrier
        return guarded

    @property
    def guarded_store(self) -> GuardedStore:
        """The key-value store with the same guards, for raw entries and for keys that do not hold objects."""
        return self._guarded_store

    async def check_guards(self) -> None:
        """Checks the guards without writing. Raises: Unavailable if one does not hold."""
        await self._guarded_store.commit(compare=(), ops=())

    async def newest_revision(self) -> int:
        """Returns the revision of the newest write that any master has acknowledged."""
        return await newest_revision(self._guarded_store)

    async def ensure_namespaces(self) -> None:
        """Creates the namespaces `default` and `kube-system` if they are missing."""
        for name in PERMANENT_NAMESPACES:
            if await self._guarded_store.get(NAMESPACE.key("", name).encode()) is None:
                try:
                    await self.create(core.Namespace(metadata=meta.ObjectMeta(name=name)))
                except AlreadyExists:
                    continue

    async def converted(self, objects: Sequence[ObjectT], resource: Resource) -> Sequence[ObjectT]:
        """Converts custom objects to the version of `resource`. Built-in objects are returned unchanged.

        It may call the CRD's conversion webhook. An object that needs no change is not copied.
        Raises: InternalError if a conversion fails.
        """
        if resource.stored.is_built_in:
            return objects
        custom_objects = cast("Sequence[custom.CustomObject]", objects)
        return cast("Sequence[ObjectT]", await self._custom.converter.served(custom_objects, resource))

    async def converted_after_write(
        self, objects: Sequence[ObjectT], resource: Resource, warn: Callable[[str], None]
    ) -> Sequence[ObjectT]:
        """Like `converted`, for the response to a write that is already committed and so must not fail.

        If the conversion fails, it warns and returns the objects with nothing but their metadata.
        """
        try:
            return await self.converted(objects, resource)
        except InternalError as error:
            warn(f"the request has taken effect, but its answer has only metadata: {error.message}")
            bare = [type(obj)() for obj in objects]
            for copy, obj in zip(bare, objects, strict=True):
                copy.metadata.CopyFrom(obj.metadata)
            return [resource.set_type_fields(obj) for obj in bare]

    async def get(self, kind: Kind[ObjectT], namespace: str, name: str) -> ObjectT:
        """Reads one object. Raises: NotFound."""
        return self.decoder.decode(kind, await self._retrier.read(kind, namespace, name))

    async def get_encoded(
        self, kind: Kind, namespace: str, name: str, resource: Resource | None = None
    ) -> bytes:
        """Reads one object as protobuf bytes. See `list_encoded` for `resource`. Raises: NotFound."""
        kv = await self._retrier.read(kind, namespace, name)
        if resource is None or kind.is_built_in:
            return encode_for_client(kind, kv)
        return (await self._custom.reader.encoded(resource, [kv]))[0]

    async def list(
        self,
        kind: Kind[ObjectT],
        namespace: str = "",
        *,
        labels: Selector | None = None,
        fields: FieldSelector | None = None,
        limit: int = 0,
        continue_: str = "",
    ) -> ObjectPage[ObjectT]:
        """Lists the objects of a namespace, or of all for "", at one revision and in the order of their keys.

        Raises: BadRequest for an invalid continue token; Expired when its revision is compacted.
        """
        object_filter = Filter(kind, namespace, labels, fields)
        found = await self._lister.page(object_filter, limit, continue_)
        items = await self._lister.decoded(kind, found.kvs)
        return ObjectPage(items, found.revision, found.continue_, found.remaining)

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
        resource: Resource | None = None,
    ) -> EncodedPage:
        """Like `list`, but returns protobuf bytes for a client. Objects are decoded only to match selectors.

        revision: the list is at least as new as this revision, or with `exact` at exactly this revision.
        expiring: whether a continue token expires after five minutes, even if its revision is not compacted.
        resource: the version in which custom objects are selected and returned. None returns them as stored.
        Raises: the errors of `list`, and DeadlineExceeded if the store does not reach `revision` soon.
        """
        object_filter = self._filter(kind, namespace, labels, fields, resource)
        now = self.clock.wall_ns() // NS_PER_SECOND if expiring else 0
        found = await self._lister.page(
            object_filter, limit, continue_, revision=revision, exact=exact, now=now
        )
        return_as_stored = resource is None or kind.is_built_in
        items = (
            LazilyEncoded(kind, found.kvs)
            if return_as_stored
            else await self._custom.reader.encoded(resource, found.kvs)
        )
        return EncodedPage(items, found.revision, found.continue_, found.remaining)

    def watch(
        self,
        kind: Kind[ObjectT],
        namespace: str = "",
        *,
        labels: Selector | None = None,
        fields: FieldSelector | None = None,
        revision: int | None = None,
        initial: bool | None = None,
        shared: bool = True,
        resource: Resource | None = None,
    ) -> ObjectWatch[ObjectT]:
        """Watches the changes after `revision`. With None or 0, each existing object is first sent as ADDED.

        initial: overrides that rule, like `sendInitialEvents`. True first sends the existing objects, in a
            state at least as new as `revision`. False never sends them.
        shared: whether to use the watch cache, which encodes each event once for all watchers. A watcher that
            needs no encoded events passes False, and gets them slightly sooner from the key-value store.
        resource: see `list_encoded`.
        Iterating raises: Expired when the next revision is compacted; Unavailable.
        """
        store = self._guarded_store
        revision = revision or 0
        cache = self._watch_cache if shared else None
        if resource is None or kind.is_built_in:
            object_filter = Filter(kind, namespace, labels, fields)
            return ObjectWatch(store, self.decoder, object_filter, revision, initial, cache)
        from orchestra.apiserver.custom.reading import ConvertingWatch

        return ConvertingWatch(
            self._custom.converter,
            resource,
            store,
            self.decoder,
            namespace,
            labels,
            fields,
            revision,
            initial,
            cache,
        )

    async def scale(
        self, kind: Kind, namespace: str, name: str, resource: Resource | None = None
    ) -> autoscaling.Scale:
        """Reads an object's Scale. `resource` is the version of a custom object. Raises: NotFound."""
        # For a custom kind, this sets `resource` to the CRD's current definition of that version, or of the
        # storage version if `resource` is None.
        resource = self._with_custom_version(kind, WriteOptions(resource=resource)).resource
        scaling.check_scalable(resource or kind, name)
        obj = await self.get(kind, namespace, name)
        return scaling.scale_for_get(
            obj if resource is None else (await self.converted([obj], resource))[0], resource
        )
