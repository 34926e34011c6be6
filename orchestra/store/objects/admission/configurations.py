"""A master's copy of the webhook configurations, admission policies and bindings.

Each write of one of them also writes the key STAMP, and every other write's transaction compares that key
with the copy. So a configuration holds at every master once its write has returned, also at one that has just
started. That takes no watch, and no read while nothing changes.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any, Final, TypeVar

from orchestra.base.log import get_logger
from orchestra.objects.kinds import (
    MUTATING_WEBHOOK_CONFIGURATION,
    VALIDATING_ADMISSION_POLICY,
    VALIDATING_ADMISSION_POLICY_BINDING,
    VALIDATING_WEBHOOK_CONFIGURATION,
    ApiObject,
    Kind,
    ObjectT,
)
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.model import Compare, Put, Range, Result, Target
from orchestra.store.objects.authors import Author
from orchestra.store.objects.encoding import Decoder, UnreadableObject
from orchestra.store.objects.guarded_store import GuardedStore
from orchestra.store.objects.reservations import Claims

log = get_logger("admission")

T = TypeVar("T")
# Answers the `authorizer` of an expression: it takes an AccessCheck of `objects.cel`, and returns a Decision.
Authorize = Callable[[Author, Any], Awaitable[Any]]

# No webhook and no policy sees a write of these kinds, so that each can always be removed.
CONFIGURING: Final[tuple[Kind, ...]] = (
    MUTATING_WEBHOOK_CONFIGURATION,
    VALIDATING_WEBHOOK_CONFIGURATION,
    VALIDATING_ADMISSION_POLICY,
    VALIDATING_ADMISSION_POLICY_BINDING,
)
STAMP: Final = b"/registry/ranges/admission"
# What the write of a configuration adds to its transaction.
STAMPING: Final = Claims(released=(Put(STAMP, b""),))


class Configured:
    """The objects of CONFIGURING as of one stamp. It never changes. Their status may be outdated."""

    def __init__(
        self, stamp: int, objects: Mapping[Kind, Sequence[Any]], authorize: Authorize | None = None
    ) -> None:
        self.stamp = stamp
        # None for a store without roles, where everything is allowed.
        self.authorize = authorize
        self.is_empty = not any(objects.values())
        # Holds while this is what the store has.
        self.holds = (Compare(STAMP, Target.MOD, Result.EQUAL, stamp),)
        self._objects = objects
        self._derived: dict[Callable[[Configured], Any], Any] = {}

    def of(self, kind: Kind[ObjectT]) -> Sequence[ObjectT]:
        """The objects of a kind, by name. They are shared."""
        return self._objects.get(kind, ())

    def derived(self, make: Callable[["Configured"], T]) -> T:
        """Returns `make(self)`, which is computed once for each function."""
        if make not in self._derived:
            self._derived[make] = make(self)
        found: T = self._derived[make]
        return found


class Configurations:
    """Holds the newest `Configured` that this master knows. All its ObjectStores share one."""

    def __init__(self, store: GuardedStore, decoder: Decoder, authorize: Authorize | None = None) -> None:
        self.current = Configured(0, {}, authorize)
        self.store = store
        self._decoder = decoder
        self._loading = asyncio.Lock()

    async def refresh(self) -> Configured:
        """Returns what the store has now. It reads one key if nothing has changed. Raises: Unavailable."""
        if await self._stamp() != self.current.stamp:
            async with self._loading:
                # A change after this read fails the next comparison, even if the lists have it already.
                if (stamp := await self._stamp()) != self.current.stamp:
                    objects = {kind: await self._list(kind) for kind in CONFIGURING}
                    self.current = Configured(stamp, objects, self.current.authorize)
        return self.current

    async def _stamp(self) -> int:
        kv = await self.store.get(STAMP)
        return 0 if kv is None else kv.mod_revision

    async def _list(self, kind: Kind) -> list[ApiObject]:
        prefix = kind.prefix.encode()
        objects = []
        known = {each.metadata.resourceVersion: each for each in self.current.of(kind)}
        for kv in (await self.store.range(Range(prefix, prefix_end(prefix)))).kvs:
            same = known.get(str(kv.mod_revision))
            try:
                is_same = same is not None and kind.key("", same.metadata.name).encode() == kv.key
                objects.append(same if same is not None and is_same else self._decoder.decode(kind, kv))
            except UnreadableObject as error:
                log.warning("a configuration of admission cannot be read, and has no effect", why=error)
        return objects
