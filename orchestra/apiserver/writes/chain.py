"""The write chain: the steps that every write goes through, from any API or controller.

A verb builds a write request with the desired object. `WriteChain` sets defaults, records field managers,
runs mutating admission, validates, runs validating admission, and commits.

Rules for specific kinds are in their strategies and in the admission plugins. Webhooks and admission policies
run after the plugins. Admission reads other objects from caches, and records their revisions as the request's
preconditions, which the transaction checks.

Steps on large objects run in a thread, so that they do not block the event loop. A "value" in this module is
one field or list item of an object, at any depth. Orchestra limits the number of values in an object, because
it determines the cost of a write.
"""

from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeVar
from weakref import WeakKeyDictionary

from orchestra.aio.long_work import compute_in_thread
from orchestra.aio.time_slicing import yield_if_due
from orchestra.apiserver.admission.contract import (
    DELETE,
    UPDATE,
    Operation,
    Plugin,
    is_crd_or_custom,
    run_pure_for_kind,
)
from orchestra.apiserver.admission.lookups import LookupCache
from orchestra.apiserver.admission.reviewing import PreconditionsOutdated, ReviewDispatcher
from orchestra.apiserver.defined_kinds import DefinedKinds
from orchestra.apiserver.guarded_store import GuardedStore
from orchestra.apiserver.options import WriteOptions
from orchestra.apiserver.writes.commit import Committer, WriteConflict, Written, is_pending
from orchestra.apiserver.writes.operations import CreateWrite, UpdateWrite, WriteRequest
from orchestra.base.clock import Clock
from orchestra.base.errors import (
    AlreadyExists,
    BadRequest,
    Forbidden,
    Invalid,
    NotFound,
    PreconditionFailed,
    TooLarge,
    Violation,
    too_many_values,
)
from orchestra.base.offloading import OFFLOAD_THRESHOLD_BYTES
from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.codec.wire import count_values
from orchestra.objects.inline_validation import TooSlowForInline, run_inline
from orchestra.objects.kinds import Kind
from orchestra.objects.kinds.registry import Registry
from orchestra.objects.kinds.resources import Resource
from orchestra.objects.ownership import packing, recording
from orchestra.objects.ownership.scopes import WriteScope
from orchestra.objects.strategies.strategy import Strategy, strategy_of
from orchestra.store.mvcc.model import KeyValue

if TYPE_CHECKING:
    from google.protobuf.message import Message

T = TypeVar("T")


_WRITES_THAT_CHANGE_MANAGED_FIELDS = (CreateWrite, UpdateWrite)

# Stands for `WriteOptions.preconditions` in `Request.preconditions`, whose other keys are those of the store.
_WRITERS_PRECONDITIONS: Final = b""

# The size limit, for each kind, of the cache of plugins by operation and subresource.
_PLUGIN_CACHE_MAX: Final = 64
# An object that is already stored with too many values may gain this many more per write, such as labels.
_GROWTH_OVER_LIMIT: Final = 100
# Counting the values of a stored object stops here. No object that fits into the store has this many.
_STORED_VALUES_MAX: Final = 10_000_000


class FieldManagers:
    """The step that records metadata.managedFields. The rules are in `orchestra.objects.ownership`."""

    def __init__(self, kinds: Registry, clock: Clock) -> None:
        self._kinds = kinds
        self._clock = clock

    def record(self, request: WriteRequest) -> None:
        """Computes the packed managedFields, after defaulting and before mutating admission.

        A server-side apply has computed them already. Deletes, pod bindings and the allocation of pod CIDRs
        and cluster IPs do not change them. Nor does a write with the option `keeps_managers`.
        """
        write_options = request.write_options
        if write_options.keeps_managers:
            request.packed_managed_fields = packing.pack_of(request.existing.metadata)
        elif request.packed_managed_fields is None and isinstance(
            request, _WRITES_THAT_CHANGE_MANAGED_FIELDS
        ):
            if request.subresource == "status" and not write_options.manager:
                # A fast path for the most common write: a status update by one of Orchestra's controllers.
                # If no manager owns a status field, the stored managedFields stay valid, and this call
                # returns them. Otherwise it returns None, and they are computed below.
                request.packed_managed_fields = recording.pack_kept_by_internal_status_write(request.existing)
                if request.packed_managed_fields is not None:
                    return
            scope = self.scope(request.kind, request.subresource, write_options)
            request.packed_managed_fields = recording.pack_after_write(scope, request.obj, request.old)

    def scope(self, kind: Kind, subresource: str, write_options: WriteOptions) -> WriteScope:
        """Returns the context for recording a write: its field manager, API version, subresource and time."""
        return WriteScope(
            write_options.manager,
            write_options.resource or self.resource_in_version(kind, kind.api_version) or Resource(kind),
            subresource,
            self._clock.wall_ns() // NS_PER_SECOND,
            lambda api_version: self.resource_in_version(kind, api_version),
            writes_metadata=write_options.subresource_writes_metadata or subresource in ("", "scale"),
        )

    def resource_in_version(self, kind: Kind, api_version: str) -> Resource | None:
        """Returns the kind's Resource in an API version, or None. It also finds unserved versions of CRDs."""
        if (defined := self._kinds.definition(kind)) is not None:
            return defined.versions.get(api_version)
        group, _, version = api_version.rpartition("/")
        found = self._kinds.find(group, version, kind.plural)
        return found if found is not None and found.stored is kind else None


class _PluginsByStep(NamedTuple):
    """The admission plugins for one kind, operation and subresource.

    The fields have the plugins that override `mutate`, `excuse`, `admit` and `after_commit`, respectively.
    """

    mutating: Sequence[Plugin[Any]]
    excusing: Sequence[Plugin[Any]]
    admitting: Sequence[Plugin[Any]]
    notified: Sequence[Plugin[Any]]


class WriteChain:
    """Runs one attempt of a write, from the desired object to the committed transaction."""

    def __init__(
        self,
        plugins: Sequence[Plugin[Any]],
        managers: FieldManagers,
        lookups: LookupCache,
        committer: Committer,
        store: GuardedStore,
        clock: Clock,
        review_dispatcher: ReviewDispatcher,
        crd_cache: DefinedKinds,
    ) -> None:
        self._managers = managers
        self._lookups = lookups
        self._committer = committer
        self._store = store
        self._clock = clock
        self._review_dispatcher = review_dispatcher
        self._crd_cache = crd_cache
        self._plugins = plugins
        # Caches the plugins by kind, and then by (operation, subresource). The keys are weak, so that the
        # kind of a deleted CustomResourceDefinition is freed.
        self._plugin_cache: WeakKeyDictionary[Kind, dict[tuple[Operation, str], _PluginsByStep]] = (
            WeakKeyDictionary()
        )

    def _plugins_for(self, kind: Kind, operation: Operation, subresource: str) -> _PluginsByStep:
        cached = self._plugin_cache.get(kind)
        if cached is None or len(cached) > _PLUGIN_CACHE_MAX:
            cached = self._plugin_cache[kind] = {}
        found = cached.get((operation, subresource))
        if found is None:
            matching = [each for each in self._plugins if each.wants(kind, operation, subresource)]
            found = cached[operation, subresource] = _PluginsByStep(
                [each for each in matching if type(each).mutate is not Plugin.mutate],
                [each for each in matching if type(each).excuse is not Plugin.excuse],
                [each for each in matching if type(each).admit is not Plugin.admit],
                [each for each in matching if type(each).after_commit is not Plugin.after_commit],
            )
        return found

    async def write(self, request: WriteRequest, kv: KeyValue | None = None) -> Written[Any] | WriteConflict:
        """Writes the request's object over the stored entry `kv`, which is None for a create.

        After a WriteConflict, the caller should try again with a new request. The conflict's `kv` is the
        object's entry as last seen, or None if the object does not exist. Raises: ApiError.
        """
        own_preconditions = request.write_options.preconditions
        if own_preconditions:
            request.preconditions[_WRITERS_PRECONDITIONS] = own_preconditions
        try:
            written = await (
                request.commit(self._committer, kv)
                if request.is_preadmitted
                else self._run_steps(request, kv)
            )
        except PreconditionsOutdated:
            written = WriteConflict(kv)
        except (AlreadyExists, BadRequest, Forbidden, Invalid, NotFound):
            # The refusal may be based on a cached object, such as a Namespace, that has changed since.
            if not request.preconditions or await self._store.holds(request.precondition_comparisons):
                raise
            written = WriteConflict(kv)
        if isinstance(written, WriteConflict):
            if not await self._store.holds(own_preconditions):
                raise PreconditionFailed(
                    f'{request.kind.resource} "{request.name}" was not written: an object on which the write '
                    "depends has changed"
                )
            self._lookups.forget(request)
            if written.kv == kv:
                # The object itself is unchanged, so a precondition has failed. Also refresh the caches of
                # webhook and policy configurations, and of CustomResourceDefinitions.
                await self._review_dispatcher.configurations.refresh()
                if not request.kind.is_built_in:
                    await self._crd_cache.catch_up()
        else:
            for warning in request.held_warnings:
                request.write_options.warn(warning)
        return written

    async def _run_steps(self, request: WriteRequest, kv: KeyValue | None) -> Written | WriteConflict:
        plugins = self._plugins_for(request.kind, request.operation, request.subresource)
        if request.dry_run:
            # A dry run has no transaction that would detect outdated webhook and policy configurations.
            await self._review_dispatcher.configurations.refresh()
        if not request.kind.is_built_in:
            await self._crd_cache.admit(request)
        review = self._review_dispatcher.begin(request)
        if review is not None and kv is not None and is_pending(kv.mod_revision):
            # `kv` comes from a pending write. A reviewer must not see an object that may never be stored.
            return WriteConflict(kv)
        if request.write_options.hidden_annotations and request.operation is UPDATE:
            _keep_hidden_annotations(request)
        is_large = (kv is not None and len(kv.value) > OFFLOAD_THRESHOLD_BYTES) or request.is_large
        if is_large:
            await run_pure_for_kind(request.kind, is_large, partial(self._default_large, request))
        else:
            request.set_defaults()
            self._managers.record(request)
        if review is not None and not request.write_options.manager and request.changes_nothing:
            # An update by Orchestra's own controllers that changes nothing is not worth calling a webhook.
            review = None
        for plugin in plugins.mutating:
            if is_large:
                await yield_if_due(for_response=True)
            await plugin.mutate(request)
        if review is not None:
            await review.mutate(partial(_mutate_again, plugins.mutating, request))
        # Tells `prepare` whether admission may have changed the object. If not, it can assume that a status
        # update has changed only the status.
        request.is_mutated = review is not None or bool(plugins.mutating)
        now = self._clock.wall_ns()
        if request.is_mutated and not is_large:
            is_large = request.is_large
        prepare = partial(request.prepare, now)
        if is_large:
            is_changed = await run_pure_for_kind(request.kind, is_large, prepare)
        else:
            # A custom kind may need a thread, if its schema is large and not compiled yet.
            is_changed = prepare() if request.kind.is_built_in else await request.run_pure_step(prepare)
        if not is_changed:
            # As in Kubernetes, an API request gets its warnings and is reviewed even if it changes nothing.
            if request.write_options.kubernetes_wording and not is_crd_or_custom(request.kind):
                for warning in await run_pure_for_kind(request.kind, is_large, request.warnings):
                    request.write_options.warn(str(warning))
            if request.write_options.manager:
                if review is not None:
                    await review.validate()
                if not await self._store.holds(request.precondition_comparisons):
                    return WriteConflict(kv)
            return Written(request.existing)
        if violations := await _run_validation(request, is_large, partial(_validate, request)):
            for plugin in plugins.excusing:
                if violations:
                    violations = await plugin.excuse(request, violations)
            if violations:
                raise request.invalid(violations)
            await _run_validation(request, is_large, partial(_send_warnings, request))
        for plugin in plugins.admitting:
            if is_large:
                await yield_if_due(for_response=True)
            await plugin.admit(request)
        if review is not None:
            await review.validate()
            # `PodSeries` checks this flag, and makes no preadmitted copies of a reviewed pod.
            request.skips_reviewers = True
        if is_large:
            await yield_if_due(for_response=True)
        # Kubernetes raises some errors only after admission, such as for a create with a resourceVersion.
        if (error := request.storage_error()) is not None:
            if not await self._store.holds(request.precondition_comparisons):
                raise PreconditionsOutdated
            raise error
        written = await request.commit(self._committer, kv)
        if plugins.notified and isinstance(written, Written) and not request.dry_run:
            for plugin in plugins.notified:
                plugin.after_commit(request, written.obj)
        return written

    def _default_large(self, request: WriteRequest) -> None:
        """Sets the defaults and the field managers of a large object.

        Except for CRDs and custom objects, the size limits are checked again after defaulting, which can add
        many values.
        """
        check_size_limits(request)
        request.set_defaults()
        if not is_crd_or_custom(request.kind):
            check_size_limits(request)
        self._managers.record(request)


async def _mutate_again(plugins: Sequence[Plugin[Any]], request: WriteRequest) -> None:
    """Repeats the plugins' mutations after a webhook has patched the object."""
    for plugin in plugins:
        await plugin.mutate_again(request)


def check_size_limits(request: WriteRequest) -> None:
    """Refuses a write with too many values in all, or too many labels, tolerations or the like.

    Deletes and the writes of Orchestra's own controllers are exempt. Raises: ApiError.
    """
    kind = request.kind
    new = request.obj
    old = request.old
    if not request.write_options.manager or request.operation is DELETE:
        return
    subject = f'{kind.singular} "{request.name}"'
    limit = strategy_of(kind).values_max
    # CustomResourceDefinitions and custom objects have a higher limit, because schemas and custom content are
    # cheap to process. Their metadata is not, so it has the default limit.
    if is_crd_or_custom(kind) and _grows_over(new.metadata, old and old.metadata, Strategy.values_max):
        raise too_many_values(f"the metadata of {subject}", Strategy.values_max)
    if _grows_over(new, old, limit):
        raise too_many_values(subject, limit)
    # Imported here, because few clusters have a large object.
    from orchestra.objects.validation.size_limits import exceeded_size

    if (size := exceeded_size(new, old)) is not None:
        raise TooLarge(f"Request entity too large: {subject} has more than {size.most} {size.unit}")


def _grows_over(new: "Message", old: "Message | None", limit: int) -> bool:
    """Returns whether `new` has too many values.

    An object that is already over the limit, because a controller stored it, stays writable
    as long as it grows only a little.
    """

    def count(obj: "Message", at_most: int) -> int:
        return count_values(obj.DESCRIPTOR, obj.SerializeToString(), at_most)

    if count(new, limit) <= limit:
        return False
    before = 0 if old is None else count(old, _STORED_VALUES_MAX)
    allowed = before + _GROWTH_OVER_LIMIT
    return before <= limit or count(new, allowed) > allowed


async def _run_validation(request: WriteRequest, is_large: bool, step: Callable[[], T]) -> T:
    """Runs a step. If it takes more than some tens of milliseconds, aborts it and repeats it in a thread."""
    try:
        if is_large:
            return await run_pure_for_kind(request.kind, is_large, partial(run_inline, step))
        return run_inline(step)
    except TooSlowForInline:
        # The named queue keeps slow validations to one thread.
        return await compute_in_thread(step, queue_name="schemas")


def _validate(request: WriteRequest) -> list[Violation]:
    """Returns the violations of a write. If it has none, sends its warnings."""
    violations = request.violations()
    if not violations:
        _send_warnings(request)
    return violations


def _send_warnings(request: WriteRequest) -> None:
    if request.write_options.kubernetes_wording:
        for each in request.warnings():
            request.write_options.warn(str(each))


def _keep_hidden_annotations(request: WriteRequest) -> None:
    """Restores the annotations that an update lacks because the API has hidden them from this client."""
    from orchestra.objects.ownership.hidden_annotations import hidden_from

    stored = request.existing.metadata.annotations
    for key in hidden_from(
        request.write_options.manager, request.write_options.hidden_annotations, request.existing
    ):
        request.obj.metadata.annotations.setdefault(key, stored[key])
