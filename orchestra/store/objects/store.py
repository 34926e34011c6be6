"""ObjectStore: reads and writes typed objects with the semantics of Kubernetes' API."""

import random
from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, cast

from orchestra.base.clock import Clock
from orchestra.base.errors import AlreadyExists, InternalError
from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.kinds import NAMESPACE, Kind, ObjectT
from orchestra.objects.kinds.registry import Registry
from orchestra.objects.kinds.resources import Resource
from orchestra.objects.selectors import FieldSelector, Selector
from orchestra.pb import autoscaling, core, meta
from orchestra.store.kv.contract import Store
from orchestra.store.mvcc.model import Compare
from orchestra.store.objects import scaling
from orchestra.store.objects.admission.configurations import Authorize, Configurations
from orchestra.store.objects.admission.contract import Plugin
from orchestra.store.objects.admission.plugins.namespaces import PERMANENT
from orchestra.store.objects.admission.policy.reviewer import PolicyReviewer
from orchestra.store.objects.admission.reviewing import Reviewer, Reviewing
from orchestra.store.objects.admission.webhooks.dispatching import Webhooks
from orchestra.store.objects.authors import AUTHOR, Author
from orchestra.store.objects.defined_kinds import DefinedKinds
from orchestra.store.objects.encoding import Decoder
from orchestra.store.objects.encoding import encoded as encoded_bytes
from orchestra.store.objects.extension_client import Remote
from orchestra.store.objects.guarded_store import GuardedStore
from orchestra.store.objects.lists.lister import Encoded, EncodedPage, Filter, Page, newest_revision
from orchestra.store.objects.options import WriteOptions
from orchestra.store.objects.verbs.pods import PodWriter
from orchestra.store.objects.watches.object_watch import ObjectWatch
from orchestra.store.objects.watches.watch_cache import Feeds

if TYPE_CHECKING:
    from orchestra.pb import custom


class ObjectStore(PodWriter):
    """Typed objects: get, list and watch, and the verbs of `Writer`.

    Returned objects are shared: copy one before changing it. Their metadata.resourceVersion is the key's mod
    revision. Passed objects are copied. Every method raises errors.ApiError only.
    rng: the source of randomness, also for informers and controllers that use this store.
    guards: comparisons added to every write; a write whose guard fails raises Unavailable.
    kinds: the kinds that are served. defined: keeps them in step with the stored definitions.
    plugins: further plugins of admission, after the built-in ones.
    remote: calls webhooks and aggregated servers.
    reviewers: further reviewers, before the webhooks. They also see Orchestra's own writes.
    authorize: answers the `authorizer` of policies and match conditions.
    encrypts: whether `store` holds the objects of a kind encrypted.
    author: returns who makes the current write.
    configurations, webhooks: those of the store that this one is a guarded form of.
    """

    def __init__(
        self,
        store: Store,
        *,
        clock: Clock,
        rng: random.Random | None = None,
        guards: Sequence[Compare] = (),
        decoder: Decoder | None = None,
        plugins: Sequence[Plugin[Any]] = (),
        kinds: Registry | None = None,
        remote: Remote | None = None,
        reviewers: Sequence[Reviewer] = (),
        authorize: Authorize | None = None,
        author: Callable[[], Author] = AUTHOR.get,
        configurations: Configurations | None = None,
        defined: DefinedKinds | None = None,
        encrypts: Callable[[Kind], bool] = lambda kind: False,
        webhooks: Webhooks | None = None,
    ) -> None:
        self.store = store
        self.encrypts = encrypts
        self.kinds = kinds or Registry()
        self.remote = remote or Remote()
        self._plugins = plugins
        self._reviewers = reviewers
        decoder = decoder or Decoder()
        rng = rng or random.Random()
        self.defined = defined or DefinedKinds(GuardedStore(store), self.kinds, rng)
        self.webhooks = webhooks or Webhooks(self.remote, rng)
        configurations = configurations or Configurations(GuardedStore(store), decoder, authorize)
        reviewers = (PolicyReviewer(self), *reviewers)
        super().__init__(
            GuardedStore(store, guards),
            decoder,
            clock,
            rng,
            plugins,
            self.kinds,
            partial(
                Reviewing, (*reviewers, self.webhooks), configurations, author, self.kinds, self.converted
            ),
            self.defined,
        )
        self._feeds = Feeds(store, self.decoder)

    def guarded(self, guards: Sequence[Compare]) -> "ObjectStore":
        """The same store, cache and chain for Orchestra's own writes, with these guards on each.

        These writes have no caller, so the plugins that check one do not see them.
        """
        return ObjectStore(
            self.store,
            clock=self.clock,
            rng=self.rng,
            guards=guards,
            decoder=self.decoder,
            plugins=[each for each in self._plugins if not each.needs_caller],
            kinds=self.kinds,
            defined=self.defined,
            encrypts=self.encrypts,
            remote=self.remote,
            reviewers=self._reviewers,
            configurations=self.reviewing.configurations,
            webhooks=self.webhooks,
        )

    @property
    def guarded_store(self) -> GuardedStore:
        """The store under the same guards, for keys that hold no objects."""
        return self._guarded_store

    async def check_guards(self) -> None:
        """Checks the guards without writing. Raises: Unavailable if one does not hold."""
        await self._guarded_store.commit((), ())

    async def newest_revision(self) -> int:
        """The revision of the newest write that any master has acknowledged."""
        return await newest_revision(self._guarded_store)

    async def ensure_namespaces(self) -> None:
        """Creates the permanent namespaces if they are missing."""
        for name in PERMANENT:
            if await self._guarded_store.get(NAMESPACE.key("", name).encode()) is None:
                try:
                    await self.create(core.Namespace(metadata=meta.ObjectMeta(name=name)))
                except AlreadyExists:
                    continue

    async def converted(self, objects: Sequence[ObjectT], form: Resource) -> Sequence[ObjectT]:
        """Custom objects of any versions in the version `form`, as the API serves them; others as they are.

        It may call the definition's conversion webhook. An object that needs no change is not copied.
        Raises: InternalError if a conversion fails.
        """
        if form.stored.is_built_in:
            return objects
        custom_objects = cast("Sequence[custom.CustomObject]", objects)
        return cast("Sequence[ObjectT]", await self._custom.converter.served(custom_objects, form))

    async def converted_after_write(
        self, objects: Sequence[ObjectT], form: Resource, warn: Callable[[str], None]
    ) -> Sequence[ObjectT]:
        """converted(), for the answer to a write that has taken effect and therefore must not fail.

        If the conversion fails, it warns and returns the objects with nothing but their metadata.
        """
        try:
            return await self.converted(objects, form)
        except InternalError as error:
            warn(f"the request has taken effect, but its answer has only metadata: {error.message}")
            bare = [type(obj)() for obj in objects]
            for copy, obj in zip(bare, objects, strict=True):
                copy.metadata.CopyFrom(obj.metadata)
            return [form.adopt(obj) for obj in bare]

    async def get(self, kind: Kind[ObjectT], namespace: str, name: str) -> ObjectT:
        """Reads one object. Raises: NotFound."""
        return self.decoder.decode(kind, await self._retrier.read(kind, namespace, name))

    async def get_encoded(self, kind: Kind, namespace: str, name: str, form: Resource | None = None) -> bytes:
        """The encoded object. form: see list_encoded(). Raises: NotFound."""
        kv = await self._retrier.read(kind, namespace, name)
        if form is None or kind.is_built_in:
            return encoded_bytes(kind, kv)
        return (await self._custom.reader.encoded(form, [kv]))[0]

    async def list(
        self,
        kind: Kind[ObjectT],
        namespace: str = "",
        *,
        labels: Selector | None = None,
        fields: FieldSelector | None = None,
        limit: int = 0,
        continue_: str = "",
    ) -> Page[ObjectT]:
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
        form: Resource | None = None,
    ) -> EncodedPage:
        """list(), with encoded items, as they are sent. Decodes objects only to match selectors.

        revision: the list is not older than this one, or with `exact` of this one.
        expiring: continue tokens also expire by their age, as Kubernetes' do.
        form: the version in which custom objects are selected and returned. Without it they are as stored.
        Raises: also DeadlineExceeded for a revision that the store does not reach soon.
        """
        wanted = self._filter(kind, namespace, labels, fields, form)
        now = self.clock.wall_ns() // NS_PER_SECOND if expiring else 0
        found = await self._lister.page(wanted, limit, continue_, revision=revision, exact=exact, now=now)
        is_stored = form is None or kind.is_built_in
        items = Encoded(kind, found.kvs) if is_stored else await self._custom.reader.encoded(form, found.kvs)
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
        form: Resource | None = None,
    ) -> ObjectWatch[ObjectT]:
        """Changes after `revision`; with None or 0, first an ADDED event for each existing object.

        initial: True sends the existing objects first, not older than `revision`; False never does.
        shared: False for a watcher that encodes nothing. It reads the store itself, which is a little sooner.
        form: see list_encoded().
        Iterating raises: Expired when the next revision is compacted; Unavailable.
        """
        store = self._guarded_store
        since = (revision or 0, initial, self._feeds if shared else None)
        if form is None or kind.is_built_in:
            return ObjectWatch(store, self.decoder, Filter(kind, namespace, labels, fields), *since)
        from orchestra.store.objects.custom.reading import ServedWatch

        return ServedWatch(
            self._custom.converter, form, store, self.decoder, namespace, labels, fields, *since
        )

    async def scale(
        self, kind: Kind, namespace: str, name: str, form: Resource | None = None
    ) -> autoscaling.Scale:
        """The object's scale, that of a custom one by the paths of the version `form`. Raises: NotFound."""
        form = self._in_version(kind, WriteOptions(view=form)).view
        scaling.check_scalable(form or kind, name)
        obj = await self.get(kind, namespace, name)
        return scaling.shown_scale(obj if form is None else (await self.converted([obj], form))[0], form)
