"""What an admission plugin is, and what it sees of a write."""

from collections.abc import Callable, Collection, Sequence
from dataclasses import field
from enum import StrEnum
from typing import ClassVar, Final, Generic, TypeVar

from google.protobuf.message import Message

from orchestra.aio.long_work import compute_in_thread_if
from orchestra.base.errors import Forbidden, Violation, forbidden
from orchestra.base.offloading import LONG_BYTES, weight
from orchestra.base.records import dataclass
from orchestra.objects.generic.defaults import set_defaults
from orchestra.objects.kinds import CUSTOM_RESOURCE_DEFINITION, Kind, ObjectT, ObjectT_co
from orchestra.pb import meta
from orchestra.store.mvcc.model import Compare
from orchestra.store.objects.options import DEFAULT_OPTIONS, WriteOptions
from orchestra.store.objects.reservations import NO_CLAIMS, Claims

T = TypeVar("T")


def weight_of(*objects: Message | None) -> int:
    """Estimates the work on these objects together, to be compared with LONG_BYTES. None weighs nothing."""
    return sum(weight(each.SerializeToString()) for each in objects if each is not None)


def has_many_values(kind: Kind) -> bool:
    """Whether the objects of a kind have the higher limit of values: definitions and custom objects."""
    return not kind.is_built_in or kind is CUSTOM_RESOURCE_DEFINITION


async def run(is_long: bool, step: Callable[[], T]) -> T:
    """Runs a pure step, in a thread if it is long."""
    return await compute_in_thread_if(is_long, step, "objects")


async def run_for(kind: Kind, is_long: bool, step: Callable[[], T]) -> T:
    """Runs a pure step on an object of a kind, in a thread if it is long.

    A step on a definition or a custom object can take seconds. Built-in kinds have a queue of their own, so
    that the status of a large pod does not wait for such a step.
    """
    return await compute_in_thread_if(
        is_long, step, "objects" if has_many_values(kind) else "built-in objects"
    )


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
    # The stored object, which is shared. A create has None.
    old: ObjectT_co | None = None
    # "" for the object itself. Beside those of the kind: "scale", "binding", "eviction" and "allocation".
    subresource: str = ""
    dry_run: bool = False
    how: WriteOptions = DEFAULT_OPTIONS
    # The options of a delete.
    options: meta.DeleteOptions | None = None
    # The packed managed fields that a create or an update stores. They enter `obj` after `Plugin.mutate`.
    managers: bytes | None = None
    # What the write's transaction takes, frees and relies on. Plugins add to it.
    claims: Claims = NO_CLAIMS
    # Whether the write removes the object from the store: a delete may not, and an update may. It is known
    # from `Plugin.admit` on.
    removes: bool = False
    # What has to hold for the other objects that plugins have looked up, by their keys. `Facts` fills it.
    premises: dict[bytes, Sequence[Compare]] = field(default_factory=dict)
    # Whether webhooks and policies have had their turn: with this request, or with its Binding or Eviction.
    is_reviewed: bool = False
    # Whether a plugin or a reviewer may have changed the object.
    is_mutated: bool = False
    # Whether the object is a copy of an admitted one, with its premises, so that only the commit is left.
    is_admitted: bool = False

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
    def assumed(self) -> list[Compare]:
        """The comparisons that hold as long as the plugins would decide the same again."""
        return [each for compares in self.premises.values() for each in compares]

    @property
    def is_large(self) -> bool:
        """Whether a step that walks the object or the old one is long."""
        return weight_of(self.obj) > LONG_BYTES or weight_of(self.old) > LONG_BYTES

    async def aside(self, step: Callable[[], T]) -> T:
        """Runs a pure step that walks the objects, in a thread if they are large."""
        return await run_for(self.kind, self.is_large, step)

    def default_again(self) -> None:
        """Fills in what a webhook has left out of its patch."""
        set_defaults(self.obj)

    def forbidden(self, why: str, *causes: Violation) -> Forbidden:
        """The error that refuses this write."""
        error = forbidden(self.kind.resource, self.name, why)
        error.violations = causes
        return error

    def refuse_if_strict(self, why: str) -> None:
        """Reports what Kubernetes refuses and 0.4.0 accepted: as Forbidden if strict, else as a warning."""
        if self.how.strict:
            raise self.forbidden(why)
        self.how.warn(why)


class Plugin(Generic[ObjectT]):
    """One rule of admission. It declares the writes that it wants, and costs all others nothing.

    Both steps may be repeated for one call, and have no effect but on the request. They raise an ApiError to
    refuse the write.

    The type argument is the message class of `kinds`. The chain passes a plugin only requests for those.
    """

    # None stands for all.
    kinds: ClassVar[Collection[Kind] | None] = None
    subresources: ClassVar[Collection[str] | None] = ("",)
    operations: ClassVar[Collection[Operation]] = (CREATE,)
    # Whether the rule is about the API's caller. Orchestra's own writes have none.
    needs_caller: ClassVar[bool] = False

    def wants(self, kind: Kind, operation: Operation, subresource: str) -> bool:
        """Whether the plugin sees such writes. The chain asks once and keeps the answer."""
        return (
            operation in self.operations
            and (self.kinds is None or kind in self.kinds)
            and (self.subresources is None or subresource in self.subresources)
        )

    async def mutate(self, request: Request[ObjectT]) -> None:
        """Completes the object before it is validated. A new one has no uid yet, and perhaps no name."""

    async def mutate_again(self, request: Request[ObjectT]) -> None:
        """Completes the object once more, after a webhook has changed it."""
        await self.mutate(request)

    async def admit(self, request: Request[ObjectT]) -> None:
        """Checks the valid object as it will be stored, and adds what it claims."""

    def stored(self, request: Request[ObjectT], obj: ObjectT) -> None:
        """Hears that the write has been stored as `obj`. It must neither wait nor raise."""
