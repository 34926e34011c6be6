"""A cache of the webhook configurations, admission policies and policy bindings, in each master.

Each write of such a configuration, except of its status, also writes the key STAMP_KEY. The "stamp" is the
mod revision of that key, and so identifies one state of all configurations. A write of any other object, such
as a Pod, checks in its transaction that the stamp is still that of the cache. If not, the cache is refreshed
and the write is retried.

A configuration is therefore in effect on every master as soon as its write returns, even on a master that has
just started. This needs no watch, and no read while nothing changes.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any, Final, TypeVar

from orchestra.apiserver.authors import Author
from orchestra.apiserver.encoding import ObjectDecoder, UnreadableObject
from orchestra.apiserver.guarded_store import GuardedStore
from orchestra.apiserver.reservations import ReservationSet
from orchestra.base.log import get_logger
from orchestra.objects.kinds import (
    MUTATING_ADMISSION_POLICY,
    MUTATING_ADMISSION_POLICY_BINDING,
    MUTATING_WEBHOOK_CONFIGURATION,
    VALIDATING_ADMISSION_POLICY,
    VALIDATING_ADMISSION_POLICY_BINDING,
    VALIDATING_WEBHOOK_CONFIGURATION,
    ApiObject,
    Kind,
    ObjectT,
)
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.model import Compare, CompareResult, CompareTarget, Put, Range

log = get_logger("admission")

T = TypeVar("T")
# The function that answers the authorization checks of CEL expressions (their variable `authorizer`). Its
# arguments are the user who makes the write and an `AccessCheck`, and its result is an `AccessDecision`.
# `Any` stands for these two classes, so that this module need not import the CEL package.
Authorize = Callable[[Author, Any], Awaitable[Any]]

# Writes of these kinds bypass webhooks and policies, so that a broken configuration can always be removed.
CONFIGURATION_KINDS: Final[tuple[Kind, ...]] = (
    MUTATING_WEBHOOK_CONFIGURATION,
    VALIDATING_WEBHOOK_CONFIGURATION,
    MUTATING_ADMISSION_POLICY,
    MUTATING_ADMISSION_POLICY_BINDING,
    VALIDATING_ADMISSION_POLICY,
    VALIDATING_ADMISSION_POLICY_BINDING,
)
STAMP_KEY: Final = b"/registry/ranges/admission"
# Added to the transaction that writes a configuration, so that the stamp changes.
STAMP_WRITE: Final = ReservationSet(unconditional_ops=(Put(STAMP_KEY, b""),))


class ConfigurationSnapshot:
    """An immutable snapshot of all configurations at one stamp.

    The objects' status may be outdated, because a write of the status does not change the stamp.
    """

    def __init__(
        self, stamp: int, objects: Mapping[Kind, Sequence[Any]], authorize: Authorize | None = None
    ) -> None:
        self.stamp = stamp
        # None for a store without authorization, where everything is allowed.
        self.authorize = authorize
        self.is_empty = not any(objects.values())
        # The comparisons that hold as long as this snapshot is current.
        self.comparisons = (Compare(STAMP_KEY, CompareTarget.MOD, CompareResult.EQUAL, stamp),)
        self._objects = objects
        self._memoized: dict[Callable[[ConfigurationSnapshot], Any], Any] = {}

    def objects_of(self, kind: Kind[ObjectT]) -> Sequence[ObjectT]:
        """Returns the configurations of a kind, sorted by name. Do not modify them."""
        return self._objects.get(kind, ())

    def memoized(self, make: Callable[["ConfigurationSnapshot"], T]) -> T:
        """Returns `make(self)`, which is computed only once for each function `make`."""
        if make not in self._memoized:
            self._memoized[make] = make(self)
        found: T = self._memoized[make]
        return found


class ConfigurationCache:
    """Holds the newest snapshot that this master has read, for all writes of API objects on this master."""

    def __init__(
        self, store: GuardedStore, decoder: ObjectDecoder, authorize: Authorize | None = None
    ) -> None:
        self.current = ConfigurationSnapshot(0, {}, authorize)
        self.store = store
        self._decoder = decoder
        self._loading = asyncio.Lock()

    async def refresh(self) -> ConfigurationSnapshot:
        """Returns a current snapshot.

        If nothing has changed, this reads only one key. Raises: Unavailable.
        """
        if await self._stamp() != self.current.stamp:
            async with self._loading:
                # The stamp is read before the lists. If a configuration changes in between, the snapshot has
                # an old stamp, and the next write refreshes it again.
                if (stamp := await self._stamp()) != self.current.stamp:
                    objects = {kind: await self._list(kind) for kind in CONFIGURATION_KINDS}
                    self.current = ConfigurationSnapshot(stamp, objects, self.current.authorize)
        return self.current

    async def _stamp(self) -> int:
        kv = await self.store.get(STAMP_KEY)
        return 0 if kv is None else kv.mod_revision

    async def _list(self, kind: Kind) -> list[ApiObject]:
        prefix = kind.prefix.encode()
        objects = []
        # Unchanged objects of the previous snapshot are reused instead of decoded again.
        known = {each.metadata.resourceVersion: each for each in self.current.objects_of(kind)}
        for kv in (await self.store.range(Range(prefix, prefix_end(prefix)))).kvs:
            same = known.get(str(kv.mod_revision))
            try:
                is_same = same is not None and kind.key("", same.metadata.name).encode() == kv.key
                objects.append(same if same is not None and is_same else self._decoder.decode(kind, kv))
            except UnreadableObject as error:
                log.warning("a configuration of admission cannot be read, and has no effect", why=error)
        return objects
