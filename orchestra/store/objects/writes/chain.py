"""The one path of every write, from any API or controller.

An API decodes the request, and a verb of `verbs/` makes the wanted object of it. `Chain` then sets defaults,
records field managers, mutates, validates, admits and commits. If another writer came between the reads and
the transaction, `Retrier` has the verb make a new request, and repeats these steps.

Nothing here knows a kind: the rules of kinds are in their strategies and in the plugins of `admission`.
Webhooks and policies follow the plugins.
"""

import asyncio
import random
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple
from weakref import WeakKeyDictionary

from orchestra.aio.backoff import Backoff
from orchestra.aio.long_work import compute_in_thread
from orchestra.aio.time_slicing import yield_if_due
from orchestra.base.clock import Clock
from orchestra.base.errors import (
    AlreadyExists,
    BadRequest,
    Conflict,
    Forbidden,
    Invalid,
    NotFound,
    TooLarge,
    invalid,
    not_found,
    too_many_values,
)
from orchestra.base.offloading import LONG_BYTES
from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.codec.wire import count_values
from orchestra.objects.inline_validation import NeedsTime, quickly
from orchestra.objects.kinds import Kind, ObjectT
from orchestra.objects.kinds.registry import Registry
from orchestra.objects.kinds.resources import Resource
from orchestra.objects.ownership import packing, recording
from orchestra.objects.ownership.scopes import Scope
from orchestra.objects.strategies.strategy import Strategy, strategy_of
from orchestra.objects.validation.causes import as_in_kubernetes
from orchestra.store.mvcc.model import KeyValue
from orchestra.store.objects.admission.contract import (
    DELETE,
    UPDATE,
    Operation,
    Plugin,
    has_many_values,
    run_for,
)
from orchestra.store.objects.admission.lookups import Facts
from orchestra.store.objects.admission.reviewing import Outdated, Reviewing
from orchestra.store.objects.defined_kinds import DefinedKinds
from orchestra.store.objects.encoding import Decoder, UnreadableObject
from orchestra.store.objects.guarded_store import GuardedStore
from orchestra.store.objects.options import WriteOptions
from orchestra.store.objects.writes.commit import (
    Committer,
    Pipeline,
    WriteConflict,
    Written,
    is_expected,
    modified,
)
from orchestra.store.objects.writes.operations import Create, Update, Write

if TYPE_CHECKING:
    from google.protobuf.message import Message

# Makes the request of one attempt from the stored object; None: nothing to write.
Attempt = Callable[[ObjectT], Awaitable[Write | None]]

# A create is repeated when a generated name, port or address is taken, or a premise of admission has changed.
CREATE_TRIES = 16
# Each conflict means that another writer succeeded; after this many the error is the caller's.
WRITE_TRIES = 64
# Conflicts before a writer begins to back off.
WRITE_TRIES_AT_ONCE = 3
# Decoding a larger object takes a noticeable part of an event loop iteration.
_LARGE_BYTES = 64 << 10

_RECORDED = (Create, Update)

# For this many operations and subresources of a kind, the chain keeps which plugins want them.
_CHOICES_KEPT: Final = 64
# A stored object that is over the limit of values may gain this many in one write, such as a few labels.
_GROWTH_OVER_LIMIT: Final = 100
# A stored object is counted up to this many values, which is more than its bytes can hold.
_STORED_VALUES_MAX: Final = 10_000_000


class Managers:
    """The step that records which field manager owns which field. `objects/ownership` has the rules."""

    def __init__(self, kinds: Registry, clock: Clock) -> None:
        self._kinds = kinds
        self._clock = clock

    def record(self, request: Write) -> None:
        """Sets `request.managers` by its object, which has its defaults and nothing yet of admission.

        An apply brings its managers along. Deletes, bindings and allocations leave them as they are.
        """
        how = request.how
        if how.keeps_managers:
            request.managers = packing.pack_of(request.existing.metadata)
        elif request.managers is None and isinstance(request, _RECORDED):
            if request.subresource == "status" and not how.manager:
                request.managers = recording.pack_kept_by_own_status(request.old)
                if request.managers is not None:
                    return
            scope = self.scope(request.kind, request.subresource, how)
            request.managers = recording.pack_after(scope, request.obj, request.old)

    def scope(self, kind: Kind, subresource: str, how: WriteOptions) -> Scope:
        """The scope of a write that is made now."""
        return Scope(
            how.manager,
            how.view or self.form(kind, kind.api_version) or Resource(kind),
            subresource,
            self._clock.wall_ns() // NS_PER_SECOND,
            lambda api_version: self.form(kind, api_version),
            writes_metadata=how.strict or subresource in ("", "scale"),
        )

    def form(self, kind: Kind, api_version: str) -> Resource | None:
        """The form of a kind in one version; None if it has none. That of a custom kind may not be served."""
        if (defined := self._kinds.definition(kind)) is not None:
            return defined.versions.get(api_version)
        group, _, version = api_version.rpartition("/")
        found = self._kinds.find(group, version, kind.plural)
        return found if found is not None and found.stored is kind else None


class _Chosen(NamedTuple):
    mutating: Sequence[Plugin[Any]]
    admitting: Sequence[Plugin[Any]]
    told: Sequence[Plugin[Any]]


class Chain:
    """Takes one attempt of a write from the wanted object to the store."""

    def __init__(
        self,
        plugins: Sequence[Plugin[Any]],
        managers: Managers,
        facts: Facts,
        committer: Committer,
        store: GuardedStore,
        clock: Clock,
        reviewing: Reviewing,
        defined: DefinedKinds,
    ) -> None:
        self._managers = managers
        self._facts = facts
        self._committer = committer
        self._store = store
        self._clock = clock
        self._reviewing = reviewing
        self._defined = defined
        self._plugins = plugins
        # Which plugins want each operation and subresource. It must not keep a kind whose definition is gone.
        self._choices: WeakKeyDictionary[Kind, dict[tuple[Operation, str], _Chosen]] = WeakKeyDictionary()

    def _chosen(self, kind: Kind, operation: Operation, subresource: str) -> _Chosen:
        choices = self._choices.get(kind)
        if choices is None or len(choices) > _CHOICES_KEPT:
            choices = self._choices[kind] = {}
        found = choices.get((operation, subresource))
        if found is None:
            wanting = [each for each in self._plugins if each.wants(kind, operation, subresource)]
            found = choices[operation, subresource] = _Chosen(
                [each for each in wanting if type(each).mutate is not Plugin.mutate],
                [each for each in wanting if type(each).admit is not Plugin.admit],
                [each for each in wanting if type(each).stored is not Plugin.stored],
            )
        return found

    async def write(self, request: Write, kv: KeyValue | None = None) -> Written[Any] | WriteConflict:
        """Writes the request's object in the place of `kv`, which is None for a create.

        A conflict asks for another attempt, with a new request. Raises: ApiError.
        """
        try:
            written = await (
                request.commit(self._committer, kv) if request.is_admitted else self._steps(request, kv)
            )
        except Outdated:
            written = WriteConflict(kv)
        except (BadRequest, Forbidden, Invalid, NotFound):
            # A refusal may rest on a remembered namespace, class or policy that has changed since.
            if not request.premises or await self._store.holds(request.assumed):
                raise
            written = WriteConflict(kv)
        if isinstance(written, WriteConflict):
            self._facts.forget(request)
            if written.kv == kv:
                await self._reviewing.configurations.refresh()
                if not request.kind.is_built_in:
                    await self._defined.catch_up()
        return written

    async def _steps(self, request: Write, kv: KeyValue | None) -> Written | WriteConflict:
        plugins = self._chosen(request.kind, request.operation, request.subresource)
        if request.dry_run:
            await self._reviewing.configurations.refresh()
        if not request.kind.is_built_in:
            await self._defined.admit(request)
        review = self._reviewing.begin(request)
        if review is not None and kv is not None and is_expected(kv.mod_revision):
            # A reviewer must not see an object that may never be stored.
            return WriteConflict(kv)
        if request.how.hidden_annotations and request.operation is UPDATE:
            _keep_hidden_annotations(request)
        is_large = (kv is not None and len(kv.value) > LONG_BYTES) or request.is_large
        if is_large:
            await run_for(request.kind, True, partial(self._default_large, request))
        else:
            request.set_defaults()
            self._managers.record(request)
        if review is not None and not request.how.manager and request.is_idle:
            review = None
        for plugin in plugins.mutating:
            if is_large:
                await yield_if_due(for_response=True)
            await plugin.mutate(request)
        if review is not None:
            await review.mutate(partial(_mutate_again, plugins.mutating, request))
        request.is_mutated = review is not None or bool(plugins.mutating)
        now = self._clock.wall_ns()
        if request.is_mutated and not is_large:
            is_large = request.is_large
        prepare = partial(request.prepare, now)
        if is_large:
            is_changed = await run_for(request.kind, True, prepare)
        else:
            is_changed = prepare() if request.kind.is_built_in else await request.aside(prepare)
        if not is_changed:
            # As in Kubernetes, a caller's write gets its warnings and is reviewed even if it changes nothing.
            if request.how.strict and not has_many_values(request.kind):
                for warning in await run_for(request.kind, is_large, request.warnings):
                    request.how.warn(str(warning))
            if request.how.manager:
                if review is not None:
                    await review.validate()
                if not await self._store.holds(request.assumed):
                    return WriteConflict(kv)
            return Written(request.existing)
        try:
            if is_large:
                await run_for(request.kind, True, partial(quickly, _validate, request))
            else:
                quickly(_validate, request)
        except NeedsTime:
            await compute_in_thread(partial(_validate, request), "schemas")
        for plugin in plugins.admitting:
            if is_large:
                await yield_if_due(for_response=True)
            await plugin.admit(request)
        if review is not None:
            await review.validate()
            request.is_reviewed = True
        if is_large:
            await yield_if_due(for_response=True)
        if (error := request.storage_error()) is not None:
            if not await self._store.holds(request.assumed):
                raise Outdated
            raise error
        written = await request.commit(self._committer, kv)
        if plugins.told and isinstance(written, Written) and not request.dry_run:
            for plugin in plugins.told:
                plugin.stored(request, written.obj)
        return written

    def _default_large(self, request: Write) -> None:
        """Sets the defaults and the field managers of a large object. Defaults can multiply its values."""
        check_values(request)
        request.set_defaults()
        if not has_many_values(request.kind):
            check_values(request)
        self._managers.record(request)


class Retrier:
    """Repeats the write of one object until no other writer comes between its reads and its transaction."""

    def __init__(
        self, store: GuardedStore, decoder: Decoder, chain: Chain, pipeline: Pipeline, rng: random.Random
    ) -> None:
        self._store = store
        self._decoder = decoder
        self._chain = chain
        self._pipeline = pipeline
        self._rng = rng

    async def read(self, kind: Kind, namespace: str, name: str) -> KeyValue:
        """The key of one object. Raises: BadRequest, NotFound."""
        if not name or "/" in name or "/" in namespace or (kind.namespaced and not namespace):
            raise BadRequest(f"one {kind.singular} is named by its name{' and namespace' * kind.namespaced}")
        kv = await self._store.get(kind.key(namespace, name).encode())
        if kv is None:
            raise not_found(kind.resource, name)
        return kv

    async def create(self, attempt: Callable[[], Awaitable[Create[ObjectT]]]) -> ObjectT:
        """Creates an object. Raises: AlreadyExists, Conflict, and what the chain raises."""
        for _ in range(CREATE_TRIES):
            request = await attempt()
            is_generated = request.is_admitted or not request.obj.metadata.name
            written: Written[ObjectT] | WriteConflict = await self._chain.write(request)
            if isinstance(written, Written):
                return written.obj
            existing = written.kv
            if existing is not None and not is_generated:
                break
        kind = request.kind
        name = request.name
        if existing is None:
            raise modified(kind, name)
        message = f'{kind.resource} "{name}" already exists'
        if is_generated:
            message += ", the server was not able to generate a unique name for the object"
        with suppress(UnreadableObject):
            if not is_generated and self._decoder.decode(kind, existing).metadata.HasField(
                "deletionTimestamp"
            ):
                message = f"object is being deleted: {message}"
        raise AlreadyExists(
            message, kind=kind.resource, name=name, retry_after_ms=1000 if is_generated else None
        )

    async def run(
        self,
        kind: Kind[ObjectT],
        namespace: str,
        name: str,
        attempt: Attempt[ObjectT],
        *,
        pipelined: bool = False,
    ) -> Written[ObjectT]:
        """Writes over a stored object, again after each conflict. Raises: NotFound, Conflict.

        pipelined: `attempt` has no side effects and does not use the resourceVersion, so it may be given what
        a pending write is about to store.
        """
        read = await self.read(kind, namespace, name)
        kv: KeyValue | None = read
        backoff = None
        for conflicts in range(WRITE_TRIES):
            if kv is None:
                raise not_found(kind.resource, name)
            written = await self._after_pending(kind, kv.key, attempt) if pipelined else None
            written = written or await self._once(kind, kv, attempt)
            if isinstance(written, Written):
                return written
            kv = written.kv
            if conflicts >= WRITE_TRIES_AT_ONCE:
                backoff = backoff or Backoff(1, 100, rng=self._rng)
                await asyncio.sleep(backoff.next_ms() / 1000)
                kv = await self._store.get(read.key)
        raise modified(kind, name)

    async def run_hopefully(
        self, kind: Kind[ObjectT], namespace: str, name: str, attempt: Attempt[ObjectT]
    ) -> Written[ObjectT]:
        """run(), for an object that this master's copy of the store is likely to have as it is now.

        The first attempt does not ask a majority whether that copy is current: its transaction finds that
        out. A refusal, or the finding that nothing changes, holds only once a read has confirmed the object.
        `attempt` must have no side effects.
        """
        key = kind.key(namespace, name).encode()
        if (kv := await self._store.get(key, serializable=True)) is not None:
            try:
                written = await self._once(kind, kv, attempt)
            except (BadRequest, Conflict, Forbidden, Invalid):
                if await self._store.get(key) == kv:
                    raise
            else:
                if isinstance(written, Written) and (
                    written.obj.metadata.resourceVersion != str(kv.mod_revision)
                    or await self._store.get(key) == kv
                ):
                    return written
        return await self.run(kind, namespace, name, attempt)

    async def _once(
        self, kind: Kind[ObjectT], kv: KeyValue, attempt: Attempt[ObjectT]
    ) -> Written[ObjectT] | WriteConflict:
        is_large = len(kv.value) > _LARGE_BYTES
        if is_large:
            await yield_if_due(for_response=True)
        old = self._decoder.decode(kind, kv)
        if is_large:
            await yield_if_due(for_response=True)
        request = await attempt(old)
        return Written(old) if request is None else await self._chain.write(request, kv)

    async def _after_pending(
        self, kind: Kind[ObjectT], key: bytes, attempt: Attempt[ObjectT]
    ) -> Written[ObjectT] | WriteConflict | None:
        """Tries on top of a pending write. None if there is none, or if the store was not asked.

        A refusal, or the finding that nothing changes, holds only for an object that is really stored.
        """
        expected = self._pipeline.expected(key)
        if expected is None:
            return None
        try:
            written = await self._once(kind, expected, attempt)
        except (BadRequest, Conflict, Forbidden, Invalid):
            return None
        if isinstance(written, WriteConflict):
            return None if written.kv is expected else written
        return None if is_expected(int(written.obj.metadata.resourceVersion)) else written


def _keep_hidden_annotations(request: Write) -> None:
    """Puts back the annotations that an update lacks because its writer has not seen them."""
    from orchestra.objects.ownership.hidden_annotations import hidden_from

    stored = request.existing.metadata.annotations
    for key in hidden_from(request.how.manager, request.how.hidden_annotations, request.existing):
        request.obj.metadata.annotations.setdefault(key, stored[key])


async def _mutate_again(plugins: Sequence[Plugin[Any]], request: Write) -> None:
    for plugin in plugins:
        await plugin.mutate_again(request)


def check_values(request: Write) -> None:
    """Refuses a caller's write that takes an object over a limit on its values."""
    kind = request.kind
    new = request.obj
    old = request.old
    if not (request.how.strict or request.how.manager) or request.operation is DELETE:
        return
    subject = f'{kind.singular} "{request.name}"'
    limit = strategy_of(kind).values_max
    # Only schemas and the content of custom objects are cheap enough for the higher limit.
    if has_many_values(kind) and _grows_over(new.metadata, old and old.metadata, Strategy.values_max):
        raise too_many_values(f"the metadata of {subject}", Strategy.values_max)
    if _grows_over(new, old, limit):
        raise too_many_values(subject, limit)
    # Imported here, because few clusters have a large object.
    from orchestra.objects.validation.size_limits import exceeded_size

    if (size := exceeded_size(new, old)) is not None:
        raise TooLarge(f"Request entity too large: {subject} has more than {size.most} {size.unit}")


def _grows_over(new: "Message", old: "Message | None", limit: int) -> bool:
    """Whether `new` is over the limit. What an earlier release or a controller has stored stays writable."""

    def count(obj: "Message", at_most: int) -> int:
        return count_values(obj.DESCRIPTOR, obj.SerializeToString(), at_most)

    if count(new, limit) <= limit:
        return False
    before = 0 if old is None else count(old, _STORED_VALUES_MAX)
    allowed = before + _GROWTH_OVER_LIMIT
    return before <= limit or count(new, allowed) > allowed


def _validate(request: Write) -> None:
    """Raises Invalid for what refuses the write, and warns of the rest."""
    how = request.how
    found = request.violations()
    if found and (refusing := [each for each in found if how.strict or not each.lenient]):
        kind = request.kind.kind
        if how.strict:
            # The violations of a custom kind's schema are Kubernetes' already.
            ours = "" if request.kind.is_built_in else "metadata"
            worded = (as_in_kubernetes(each) if each.path.startswith(ours) else each for each in refusing)
            path_of = strategy_of(request.kind).kubernetes_path(request.obj)
            refusing = list(dict.fromkeys(each._replace(path=path_of(each.path)) for each in worded))
        raise invalid(kind, request.name, refusing)
    # The command line finds the strategies' warnings itself, with their lines.
    for each in request.warnings() if how.strict else found:
        how.warn(str(each))
    if (
        not request.subresource
        and request.operation is not DELETE
        and (unheeded := strategy_of(request.kind).unheeded)
    ):
        how.warn(unheeded)
