"""Keeps a master's `Registry` of served kinds in sync with the CustomResourceDefinitions (CRDs).

`DefinedKinds.run` watches the stored CRDs, so the registry normally lags only by moments. Code that must not
see any lag, such as API discovery, calls `catch_up` first.
"""

import asyncio
import random
from collections.abc import Iterable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from orchestra.aio.backoff import Backoff
from orchestra.aio.long_work import compute_in_thread_if
from orchestra.aio.memory import release_memory_soon
from orchestra.apiserver.admission.contract import CREATE, DELETE, Request
from orchestra.apiserver.admission.reviewing import PreconditionsOutdated
from orchestra.apiserver.encoding import ObjectDecoder, UnreadableObject
from orchestra.apiserver.guarded_store import GuardedStore, as_api_errors
from orchestra.apiserver.lists.lister import newest_revision
from orchestra.base.errors import AlreadyExists, BadRequest, DeadlineExceeded, Expired, NotFound, Unavailable
from orchestra.base.log import get_logger
from orchestra.objects.kinds import CUSTOM_RESOURCE_DEFINITION, Kind
from orchestra.objects.kinds.registry import Registry
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.model import Compare, CompareResult, CompareTarget, EventType, KeyValue, Range

if TYPE_CHECKING:
    from orchestra.objects.custom import CustomDefinition
    from orchestra.pb import apiextensions

log = get_logger("definitions")

_PREFIX: Final = CUSTOM_RESOURCE_DEFINITION.prefix.encode()
_END: Final = prefix_end(_PREFIX)
# A CRD with more bytes than this is decoded in a thread.
_LARGE_BYTES: Final = 256 << 10


class DefinitionState(NamedTuple):
    """The last seen state of one stored CRD."""

    # The mod revision of the CRD's key. 0 stands for a CRD that has not been seen.
    revision: int
    # None unless the CRD has the condition Established, or replaces a bundled definition.
    definition: "CustomDefinition | None" = None
    # Whether the CRD is terminating: it still exists, but has a deletionTimestamp.
    is_deleted: bool = False


def definition_key(kind: Kind) -> bytes:
    """Returns the store key of the CRD that defines a custom kind."""
    return _PREFIX + kind.resource.encode()


class DefinedKinds:
    """One master's cache of the CRDs, which registers and unregisters their kinds."""

    def __init__(
        self,
        store: GuardedStore,
        kinds: Registry,
        rng: random.Random,
        bundled: Iterable["CustomDefinition"] = (),
    ) -> None:
        self._store = store
        self._kinds = kinds
        self._rng = rng
        # By the store key of the CRD.
        self._states: dict[bytes, DefinitionState] = {}
        # Established definitions that the registry refused, because another kind in their API group has the
        # same kind name or plural. This only happens if a user has forged a CRD's status. They are retried
        # whenever a definition is removed.
        self._refused: dict[bytes, CustomDefinition] = {}
        # The bundled definitions, by the store key that their CRD would have. They are first registered once
        # the CRDs are known. A client could otherwise read an object without the fields that only its CRD
        # has.
        self._bundled = {definition_key(each.kind): each for each in bundled}
        # All changes up to this revision have been applied.
        self._revision = 0
        self._lock = asyncio.Lock()

    def is_deleted(self, kind: Kind) -> bool:
        """Returns whether the CRD of a kind is being deleted."""
        return self._states.get(definition_key(kind), DefinitionState(0)).is_deleted

    def is_bundled(self, kind: Kind) -> bool:
        """Returns whether a kind is served from a bundled definition, and not from a CRD."""
        bundled = self._bundled.get(definition_key(kind))
        return bundled is not None and self._kinds.definition(kind) is bundled

    async def bundled_kind(self, name: str) -> Kind | None:
        """Returns the kind that is served from a bundled definition because no CRD has this name, or None."""
        bundled = self._bundled.get(_PREFIX + name.encode())
        if bundled is None:
            return None
        await self.catch_up()
        return bundled.kind if self.is_bundled(bundled.kind) else None

    async def admit(self, request: Request) -> None:
        """Makes the cached revision of the CRD a precondition of the write of a custom object.

        A master that lags therefore never writes an object with an outdated schema, or after its CRD is gone.

        Raises: NotFound if the kind no longer exists; Forbidden for a create while the CRD is being deleted;
        PreconditionsOutdated if the CRD has changed since the request was built. The write is then retried.
        """
        if request.operation is DELETE:
            return
        if request.dry_run:
            # A dry run commits nothing, so the precondition below would not reveal an outdated cache.
            await self.catch_up()
        if request.kind not in self._kinds:
            raise NotFound("the server could not find the requested resource", kind=request.kind.resource)
        # The `CustomVersion` that was looked up for the request's apiVersion when the request arrived. If the
        # CRD's spec has changed since then, the current definition has a different instance.
        requested_version = request.write_options.resource
        definition = self._kinds.definition(request.kind)
        if (
            requested_version is not None
            and definition is not None
            and definition.versions.get(requested_version.api_version) is not requested_version
        ):
            raise PreconditionsOutdated
        key = definition_key(request.kind)
        # A bundled definition holds only while its CRD does not exist, which is what the revision 0 means.
        state = self._states.get(key, DefinitionState(0) if key in self._bundled else None)
        if state is not None:
            request.preconditions[key] = (
                Compare(key, CompareTarget.MOD, CompareResult.EQUAL, state.revision),
            )
            if state.is_deleted and request.operation is CREATE:
                raise request.forbidden("create not allowed while custom resource definition is terminating")

    def kind_of(self, definition: "apiextensions.CustomResourceDefinition") -> Kind | None:
        """Returns the kind that a CRD defines, or None if the CRD is not established."""
        found = self._states.get(_PREFIX + definition.metadata.name.encode(), DefinitionState(0)).definition
        return found.kind if found is not None and found.uid == definition.metadata.uid else None

    async def catch_up(self) -> None:
        """Returns once the registry has every CRD change that was committed before the call.

        Raises: Unavailable, DeadlineExceeded.
        """
        newest = await newest_revision(self._store)
        while self._revision < newest:
            async with self._lock:
                # The history may be compacted between two reads.
                with suppress(Expired):
                    if self._revision < newest:
                        await self._relist()

    async def run(self) -> None:
        """Watches the CRDs and updates the registry, until cancelled."""
        backoff = Backoff(initial_ms=50, limit_ms=2000, rng=self._rng)
        while True:
            try:
                await self.catch_up()
                backoff.reset()
                await self._watch()
            except (Expired, Unavailable, DeadlineExceeded) as error:
                log.debug("cannot follow the definitions", why=error)
            await asyncio.sleep(backoff.next_ms() / 1000)

    async def _relist(self) -> None:
        """Lists the keys of all CRDs, and reads only the CRDs whose revision has changed."""
        found = await self._store.range(Range(_PREFIX, _END, keys_only=True))
        present = {kv.key: kv.mod_revision for kv in found.kvs}
        for key in [key for key in self._states if key not in present]:
            self._forget(key)
        for key, revision in present.items():
            if revision > self._revision_of(key):
                for kv in (await self._store.range(Range(key, revision=found.revision))).kvs:
                    await self._apply(kv)
        self._register_bundled()
        self._revision = found.revision

    async def _watch(self) -> None:
        with (
            as_api_errors(),
            self._store.unguarded.watch(_PREFIX, _END, start_revision=self._revision + 1) as watch,
        ):
            async for batch in watch:
                async with self._lock:
                    for event in batch.events:
                        if event.kv.mod_revision <= max(self._revision, self._revision_of(event.kv.key)):
                            continue
                        if event.type == EventType.DELETE:
                            self._forget(event.kv.key)
                        else:
                            await self._apply(event.kv)
                    self._register_bundled()
                    self._revision = max(self._revision, batch.revision)

    def _register_bundled(self) -> None:
        """Serves the bundled definitions whose names no CRD has taken."""
        for key, definition in self._bundled.items():
            kind = definition.kind
            if key not in self._states and self._kinds.in_group(kind.group, kind.kind) is None:
                self._kinds.add(definition)

    def _revision_of(self, key: bytes) -> int:
        return self._states[key].revision if key in self._states else 0

    async def _apply(self, kv: KeyValue) -> None:
        """Applies a created or changed CRD to the registry."""
        # Decoding a large CRD takes some milliseconds, so yield to the event loop first.
        await asyncio.sleep(0)
        before = self._states.get(kv.key, DefinitionState(0))
        try:
            read = partial(
                _decode_definition, kv, before.definition, replaces_bundled=kv.key in self._bundled
            )
            is_large = len(kv.value) > _LARGE_BYTES
            # The named queue keeps large CRDs to one thread.
            state = await compute_in_thread_if(is_large, read, queue_name="definitions")
        except (UnreadableObject, BadRequest) as error:
            log.warning("a CustomResourceDefinition cannot be used", why=error)
            state = before._replace(revision=kv.mod_revision)
        old = before.definition
        new = state.definition
        if old is not None and (new is None or new.kind is not old.kind or new.uid != old.uid):
            self._forget(kv.key)
        self._states[kv.key] = state
        if new is not None and new is not old:
            self._register(kv.key, new)
            if old is not None:
                # Breaks the old definition's reference cycles, so that it is freed at once.
                old.retire()
        # Decoding leaves garbage behind.
        release_memory_soon()

    def _register(self, key: bytes, definition: "CustomDefinition") -> None:
        # Normally a CRD defines the same kind as the bundled definition. `add` then replaces that definition
        # without removing the kind, so that its informers keep running.
        bundled = self._bundled.get(key)
        if bundled is not None and bundled.kind is not definition.kind and self.is_bundled(bundled.kind):
            self._kinds.remove(bundled.kind)
        try:
            self._kinds.add(definition)
        except AlreadyExists as error:
            log.warning("a custom kind is not served", why=error)
            self._refused[key] = definition
        else:
            self._refused.pop(key, None)

    def _forget(self, key: bytes) -> None:
        self._refused.pop(key, None)
        if (definition := self._states.pop(key, DefinitionState(0)).definition) is not None:
            self._kinds.remove(definition.kind)
            definition.retire()
            for other, refused in list(self._refused.items()):
                self._register(other, refused)


def _decode_definition(
    kv: KeyValue, before: "CustomDefinition | None", *, replaces_bundled: bool
) -> DefinitionState:
    """Decodes a stored CRD. The previous definition, `before`, is reused if the spec and names are unchanged.

    A CRD that replaces a bundled definition takes effect before it is established. Its kind is already
    served, so clients do not wait, and their next write must be checked against the new schema.
    Raises: UnreadableObject, BadRequest.
    """
    from orchestra.objects.custom import CustomDefinition
    from orchestra.objects.definition_status import ESTABLISHED, is_condition_true

    stored = ObjectDecoder().decode(CUSTOM_RESOURCE_DEFINITION, kv)
    if not (replaces_bundled or is_condition_true(stored, ESTABLISHED)):
        return DefinitionState(kv.mod_revision)
    definition = before if before is not None and before.describes(stored) else CustomDefinition(stored)
    if definition_key(definition.kind) != kv.key:
        raise BadRequest(f'"{stored.metadata.name}" has the accepted plural "{definition.kind.plural}"')
    return DefinitionState(kv.mod_revision, definition, stored.metadata.HasField("deletionTimestamp"))
