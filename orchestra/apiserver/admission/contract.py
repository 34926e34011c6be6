"""The interface of admission plugins (`Plugin`), and the write request that they see (`Request`).

A plugin's `mutate` runs before validation, `excuse` if that fails, `admit` after it, and `after_commit` once
the object is stored.

This module also has the helpers that move CPU-heavy steps on large objects into a thread. A "pure" step is a
function that does no I/O and touches no shared state.
"""

from collections.abc import Callable, Collection, Hashable, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from typing import ClassVar, Final, Generic, TypeVar

from google.protobuf.message import Message

from orchestra.aio.long_work import compute_in_thread_if
from orchestra.apiserver.options import DEFAULT_OPTIONS, WriteOptions
from orchestra.apiserver.reservations import NO_RESERVATIONS, ReservationSet
from orchestra.base.errors import Forbidden, Violation, forbidden
from orchestra.base.offloading import OFFLOAD_THRESHOLD_BYTES, estimate_work_bytes
from orchestra.objects.generic.defaults import set_defaults
from orchestra.objects.kinds import CUSTOM_RESOURCE_DEFINITION, Kind, ObjectT, ObjectT_co
from orchestra.pb import meta
from orchestra.store.mvcc.model import Compare

T = TypeVar("T")


def weight_of(*objects: Message | None) -> int:
    """Estimates the CPU cost of processing the objects, for comparison with OFFLOAD_THRESHOLD_BYTES.

    The result is their encoded size in bytes, with an extra amount for an object that consists of many small
    values, which takes longer to process than its size suggests.
    """
    return sum(estimate_work_bytes(each.SerializeToString()) for each in objects if each is not None)


def is_crd_or_custom(kind: Kind) -> bool:
    """Returns whether the kind is custom, or is CustomResourceDefinition. Such objects may be much larger."""
    return not kind.is_built_in or kind is CUSTOM_RESOURCE_DEFINITION


async def run_in_thread_if_long(is_long: bool, step: Callable[[], T]) -> T:
    """Runs a pure step, in a thread if `is_long`. Long steps wait in one queue, and run one at a time."""
    return await compute_in_thread_if(is_long, step, queue_name="objects")


async def run_pure_for_kind(kind: Kind, is_long: bool, step: Callable[[], T]) -> T:
    """Runs a pure step on an object of `kind`, in a thread if `is_long`.

    A step on a CustomResourceDefinition or a custom object can take seconds. Built-in kinds have their own
    queue, so that the status update of a large pod does not wait for such a step.
    """
    queue_name = "objects" if is_crd_or_custom(kind) else "built-in objects"
    return await compute_in_thread_if(is_long, step, queue_name=queue_name)


class Operation(StrEnum):
    """What a write does to its object. A patch, an apply and a binding are updates, an eviction a delete."""

    CREATE = "CREATE"
    UPDATE = "UPDATE"
    DELETE = "DELETE"


CREATE: Final = Operation.CREATE
UPDATE: Final = Operation.UPDATE
DELETE: Final = Operation.DELETE


@dataclass(slots=True)
class Request(Generic[ObjectT_co]):
    """One attempt to write one object. After a conflict the next attempt has a new request."""

    operation: ClassVar[Operation]

    kind: Kind[ObjectT_co]
    # The object as it is to be stored: a private copy, which `Plugin.mutate` may change or replace.
    obj: ObjectT_co
    # The currently stored object, which must not be modified. None for a create.
    old: ObjectT_co | None = None
    # "" for the object itself. Besides the kind's own subresources, such as "status", this can be "scale",
    # "binding" or "eviction". "allocation" marks the internal write that assigns cluster IPs or pod CIDRs.
    subresource: str = ""
    dry_run: bool = False
    write_options: WriteOptions = DEFAULT_OPTIONS
    # None unless this is a delete with options.
    delete_options: meta.DeleteOptions | None = None
    # The metadata.managedFields to store, which Orchestra keeps as compressed bytes. None until they are
    # computed. They are put into `obj` after `Plugin.mutate`.
    packed_managed_fields: bytes | None = None
    # The ports, addresses and quota that the transaction acquires or releases. Plugins add to this.
    reservations: ReservationSet = NO_RESERVATIONS
    # Whether the write removes the object from the store. A delete may only mark the object as terminating,
    # and an update removes it if it drops the last finalizer. The value is valid from `Plugin.admit` on.
    removes: bool = False
    # Conditions that the other objects which admission has read are still unchanged. The commit fails unless
    # all hold. They are indexed by the store key (or key prefix) that was read.
    preconditions: dict[bytes, Sequence[Compare]] = field(default_factory=dict)
    # Whether to skip admission webhooks and admission policies, usually because they have already run. For
    # example, they have checked the Eviction object of an eviction, so the deletion of its pod skips them.
    skips_reviewers: bool = False
    # Whether a plugin or a webhook may have changed the object.
    is_mutated: bool = False
    # When a controller creates many pods from one template, only the first goes through admission and
    # validation. The requests for the others have this flag, reuse the first one's `preconditions`, and go
    # straight to the commit.
    is_preadmitted: bool = False
    # The warnings of `warn_if_stored`.
    held_warnings: tuple[str, ...] = ()

    @property
    def namespace(self) -> str:
        """The object's namespace, "" if its kind has none."""
        return (self.old or self.obj).metadata.namespace

    @property
    def name(self) -> str:
        """The object's name, or its generateName until a name is generated."""
        metadata = (self.old or self.obj).metadata
        return metadata.name or metadata.generateName

    @property
    def existing(self) -> ObjectT_co:
        """`old`, for code that handles only updates and deletes."""
        assert self.old is not None
        return self.old

    @property
    def precondition_comparisons(self) -> list[Compare]:
        """All comparisons of `preconditions`. While they hold, admission would decide the same again."""
        return [each for compares in self.preconditions.values() for each in compares]

    @property
    def is_large(self) -> bool:
        """Whether the new or the old object is so large that it should be processed in a thread."""
        return weight_of(self.obj) > OFFLOAD_THRESHOLD_BYTES or weight_of(self.old) > OFFLOAD_THRESHOLD_BYTES

    async def run_pure_step(self, step: Callable[[], T]) -> T:
        """Runs a pure step that walks the objects, in a thread if they are large."""
        return await run_pure_for_kind(self.kind, self.is_large, step)

    def default_again(self) -> None:
        """Sets the object's defaults again, after a webhook has patched it."""
        set_defaults(self.obj)

    def forbidden(self, why: str, *causes: Violation) -> Forbidden:
        """Returns a Forbidden error for this write. Each of the `causes` is an error in one field."""
        error = forbidden(self.kind.resource, self.name, why)
        error.violations = causes
        return error

    def warn_if_stored(self, warning: str) -> None:
        """Warns about an effect of the written object, unless the write fails. A dry run gets it too."""
        self.held_warnings += (warning,)


class Plugin(Generic[ObjectT]):
    """One admission rule. It is called only for the writes that its class attributes select.

    `mutate` and `admit` may run several times for one API call, so they must have no side effects except on
    the request. They raise an ApiError to refuse the write.

    The type argument is the protobuf class of the objects that the plugin sees, such as `core.Pod`.
    """

    # The writes that the plugin sees. None selects all kinds or all subresources, and "" the object itself.
    kinds: ClassVar[Collection[Kind] | None] = None
    subresources: ClassVar[Collection[str] | None] = ("",)
    operations: ClassVar[Collection[Operation]] = (CREATE,)
    # Whether the plugin applies only to requests from API clients, and not to the control plane's own writes.
    needs_caller: ClassVar[bool] = False

    def wants(self, kind: Kind, operation: Operation, subresource: str) -> bool:
        """Returns whether the plugin sees such writes. The caller caches the result, so it must not vary."""
        return (
            operation in self.operations
            and (self.kinds is None or kind in self.kinds)
            and (self.subresources is None or subresource in self.subresources)
        )

    async def mutate(self, request: Request[ObjectT]) -> None:
        """Changes the object before it is validated. A new object has no uid yet, and perhaps no name."""

    async def mutate_again(self, request: Request[ObjectT]) -> None:
        """Changes the object once more, after a webhook has patched it."""
        await self.mutate(request)

    async def excuse(self, request: Request[ObjectT], violations: list[Violation]) -> list[Violation]:
        """Returns the violations that remain errors. A value copied from a stored object may be excused."""
        return violations

    async def admit(self, request: Request[ObjectT]) -> None:
        """Checks the validated object as it will be stored, and adds any reservations to the request."""

    def after_commit(self, request: Request[ObjectT], obj: ObjectT) -> None:
        """Is called after the write has been stored as `obj`. It must neither block nor raise."""


class Reinvocation:
    """The state of the two rounds of mutating policies and webhooks for one request.

    If a "step" (a webhook, or a policy with its binding and params) changes the object in the first round,
    the built-in plugins run again. Then follow the steps with `reinvocationPolicy: IfNeeded` after whose turn
    the object has changed.
    """

    def __init__(self) -> None:
        # 0 or 1.
        self.round = 0
        self.needs_second_round = False
        # The steps with `IfNeeded` that have run, and those of them after which the object has changed.
        self._reinvocable: set[Hashable] = set()
        self._due: set[Hashable] = set()

    def is_due(self, step: Hashable) -> bool:
        """Returns whether a step runs in the current round."""
        return not self.round or step in self._due

    def record_change(self) -> None:
        self.needs_second_round = True
        self._due |= self._reinvocable

    def record_step(self, step: Hashable, reinvocation_policy: str, *, has_changed: bool) -> None:
        if has_changed:
            self.record_change()
        if reinvocation_policy == "IfNeeded":
            self._reinvocable.add(step)
