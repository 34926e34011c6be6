"""Enforces the LimitRanges and ResourceQuotas of a namespace.

`LimitRanger` is an ordinary admission plugin. `Quotas` is part of the commit: the transaction that stores an
object also adds its usage to each quota's status (a "reservation"), and fails if a quota has changed since it
was read.

A write first assumes that its namespace has no quota, and its transaction checks that. Only after that check
has failed are the namespace's quotas read. So writes in a namespace without quotas need no extra read.
"""

import asyncio
from collections.abc import Sequence
from contextlib import AbstractAsyncContextManager, nullcontext
from functools import lru_cache, partial
from typing import TYPE_CHECKING, Any, Final

from orchestra.apiserver.admission.contract import CREATE, UPDATE, Request, run_pure_for_kind
from orchestra.apiserver.admission.lookups import LookupCache, LookupPlugin
from orchestra.apiserver.lists.filters import Filter
from orchestra.apiserver.lists.lister import ObjectLister
from orchestra.apiserver.reservations import Reservation, ReservationSet, object_update_reservation
from orchestra.base.clock import Clock
from orchestra.base.errors import forbidden
from orchestra.objects.kinds import (
    DEVICE_CLASS,
    EVENT,
    LIMIT_RANGE,
    PERSISTENT_VOLUME_CLAIM,
    POD,
    RESOURCE_CLAIM,
    RESOURCE_QUOTA,
    Kind,
    ObjectT,
)
from orchestra.objects.kinds.families import ObjectWithSpec
from orchestra.objects.policies import limit_ranges, quotas
from orchestra.objects.policies.amounts import Amounts, parse_amounts
from orchestra.objects.volumes import UNLIMITED_SIZE, has_unlimited_size
from orchestra.pb import core

if TYPE_CHECKING:
    from orchestra.pb import resource

# How many namespaces are remembered as having a quota.
QUOTA_NAMESPACES_MAX: Final = 4096
# The subresources through which an update can change an object's resource usage; "" is the object itself.
_USAGE_SUBRESOURCES: Final = ("", "resize")
# The work of applying LimitRanges is counted in "combinations": the number of a pod's containers times the
# number of quantities in the ranges. Ordinary pods and ranges have fewer than a hundred. A new pod above this
# limit is refused, because copying the ranges' defaults into every container could make it huge.
COMBINATIONS_MAX: Final = 20_000
# With more combinations than this, the work is done in a thread, so that it does not block the event loop.
_FEW_COMBINATIONS: Final = 500
# An error message lists at most this many violations of LimitRanges.
_VIOLATIONS_SHOWN: Final = 100


class LimitRanger(LookupPlugin[ObjectWithSpec]):
    """Applies a LimitRange's defaults to new pods, and enforces its limits on pods and volume claims."""

    kinds = limit_ranges.LIMITED_KINDS
    operations = (CREATE, UPDATE)
    subresources = _USAGE_SUBRESOURCES

    async def mutate(self, request: Request[ObjectWithSpec]) -> None:
        if request.old is None:
            ranges = await self._lookups.get_all(request, LIMIT_RANGE, request.namespace)
            if ranges:
                apply_defaults = partial(limit_ranges.with_defaults, request.obj, ranges)
                needs_thread = _needs_thread(request, ranges)
                request.obj = await run_pure_for_kind(request.kind, needs_thread, apply_defaults)

    async def admit(self, request: Request[ObjectWithSpec]) -> None:
        new = request.obj
        old = request.old
        becomes_unlimited = _becomes_unlimited(request)
        if old is not None and new.spec == old.spec and not becomes_unlimited:
            return
        if ranges := await self._lookups.get_all(request, LIMIT_RANGE, request.namespace):
            if becomes_unlimited:
                for each in filter(_limits_claim_size, ranges):
                    _forbid_unlimited(request, f"the LimitRange {each.metadata.name}")
            find = partial(_new_violations, new, old, ranges)
            _forbid(request, await run_pure_for_kind(request.kind, _needs_thread(request, ranges), find))


def _becomes_unlimited(request: Request[Any]) -> bool:
    """Whether the write creates a claim with the annotation UNLIMITED_SIZE, or adds that annotation to one.

    The node would not hold such a claim's volume to the size that quotas and LimitRanges have checked.
    """
    if request.kind is not PERSISTENT_VOLUME_CLAIM or not has_unlimited_size(request.obj):
        return False
    return request.old is None or not has_unlimited_size(request.old)


def _limits_claim_size(limit_range: core.LimitRange) -> bool:
    items = limit_range.spec.limits
    return any(item.type == PERSISTENT_VOLUME_CLAIM.kind and "storage" in item.max for item in items)


def _forbid_unlimited(request: Request[Any], policy: str) -> None:
    _forbid(
        request,
        f"{policy} limits the size of claims, so the annotation {UNLIMITED_SIZE} is not allowed: remove it "
        "and request the size that you need. In a Compose file, give the volume `x-orchestra: {size: 10g}`",
    )


def _needs_thread(request: Request[ObjectWithSpec], ranges: Sequence[core.LimitRange]) -> bool:
    """Whether applying the ranges needs a thread. Raises: Forbidden for a create above COMBINATIONS_MAX."""
    count = limit_ranges.count_combinations(request.obj, ranges)
    if count > COMBINATIONS_MAX and request.old is None:
        _forbid(
            request,
            f"its containers and the amounts of the namespace's LimitRanges make {count} pairs, and at most "
            f"{COMBINATIONS_MAX} are allowed: use fewer of either",
        )
    return count > _FEW_COMBINATIONS or request.is_large


def _new_violations(
    new: ObjectWithSpec, old: ObjectWithSpec | None, ranges: Sequence[core.LimitRange]
) -> str:
    # Violations that the old object already had are tolerated, because it may predate the LimitRange.
    known = set() if old is None else set(limit_ranges.violations(old, ranges))
    found = [each for each in limit_ranges.violations(new, ranges) if each not in known]
    return "; ".join(found[:_VIOLATIONS_SHOWN])


class Quotas:
    """Charges writes to ResourceQuotas. This is the last admission step, and the only one under a lock."""

    def __init__(self, lister: ObjectLister, lookups: LookupCache, clock: Clock) -> None:
        self._lister = lister
        self._lookups = lookups
        self._clock = clock
        # A lock for each namespace that may have a quota. The oldest entries are evicted first.
        self._locks: dict[str, asyncio.Lock] = {}

    def wants(self, request: Request[Any]) -> bool:
        """Returns whether the write can increase the usage of a quota."""
        kind = request.kind
        if request.operation is CREATE:
            return kind.namespaced and kind is not EVENT
        return (
            request.subresource in _USAGE_SUBRESOURCES
            and kind in quotas.USAGE_FUNCTIONS
            and not request.removes
            and (request.obj.spec != request.existing.spec or _becomes_unlimited(request))
        )

    def expect_quota(self, namespace: str) -> None:
        """Notes that the namespace may have a quota, so that the next write in it reads its quotas.

        It is called when a transaction has failed because of a quota, before the retry.
        """
        if namespace not in self._locks:
            if len(self._locks) >= QUOTA_NAMESPACES_MAX:
                del self._locks[next(iter(self._locks))]
            self._locks[namespace] = asyncio.Lock()

    def lock_for(self, namespace: str) -> AbstractAsyncContextManager[None]:
        """Returns the lock to hold while charging and committing a write in a namespace with a quota.

        Without it, all but one of several simultaneous transactions would fail.
        """
        return self._locks.get(namespace) or nullcontext()

    async def charge(self, request: Request) -> ReservationSet:
        """Returns the reservations that add the write's usage to the quotas. Raises: Forbidden."""
        namespace = request.namespace
        # A dry run has no transaction that would check the assumption that there is no quota.
        if namespace not in self._locks and not request.dry_run:
            return _no_quota_precondition(namespace)
        found, no_new_quotas = await self._lister.current(Filter(RESOURCE_QUOTA, namespace))
        if not found:
            self._locks.pop(namespace, None)
        charges = [await self._charge(quota, request) for quota in found]
        return ReservationSet([each for each in charges if each is not None], preconditions=[no_new_quotas])

    async def _charge(self, quota: core.ResourceQuota, request: Request[Any]) -> Reservation | None:
        kind = request.kind
        new = request.obj
        old = request.old
        # A pod must specify each CPU and memory amount that the quota limits. An update of a pod that already
        # lacked an amount is tolerated.
        if kind is POD and (old is None or not quotas.why_unspecified(quota, old)):
            _forbid(request, quotas.why_unspecified(quota, new))
        if _becomes_unlimited(request) and quotas.limits_size(quota, new):
            _forbid_unlimited(request, f"the ResourceQuota {quota.metadata.name}")
        now_ns = self._clock.wall_ns()
        growth = quotas.usage_increase(quota, new, old, now_ns)
        if kind is RESOURCE_CLAIM and old is None and quotas.limits_extended(quota):
            growth = await self._with_claims(growth, quota, [new], now_ns)
        if not growth:
            return None
        used = parse_amounts(quota.status.used)
        if not growth.keys() <= used.keys() or quotas.why_exceeded(quota, used, growth):
            # Count the objects before refusing. The quota controller may not have computed the usage yet, or
            # not since the last deletion.
            used |= await self._count(quota, request, now_ns)
            _forbid(request, quotas.why_exceeded(quota, used, growth))
        charged = quotas.with_usage(quota, used | {name: used[name] + growth[name] for name in growth})
        return object_update_reservation(charged)

    async def _count(self, quota: core.ResourceQuota, request: Request[Any], now_ns: int) -> Amounts:
        """Returns what the stored objects use of those resources of the quota that the write may use."""
        if request.kind not in (POD, RESOURCE_CLAIM) or not quotas.limits_extended(quota):
            return quotas.total(quota, request.kind, await self._existing(request.kind, request), now_ns)
        claims = await self._existing(RESOURCE_CLAIM, request)
        used = quotas.total(quota, POD, await self._existing(POD, request), now_ns)
        used |= quotas.total(quota, RESOURCE_CLAIM, claims, now_ns)
        return await self._with_claims(used, quota, claims, now_ns) if claims else used

    async def _existing(self, kind: Kind[ObjectT], request: Request[Any]) -> list[ObjectT]:
        found, _ = await self._lister.current(Filter(kind, request.namespace))
        if kind is not request.kind or request.old is not None:
            return found
        # Skip an object of the same name, so that the create fails with AlreadyExists, not Forbidden.
        return [each for each in found if each.metadata.name != request.obj.metadata.name]

    async def _with_claims(
        self, used: Amounts, quota: core.ResourceQuota, claims: "list[resource.ResourceClaim]", now_ns: int
    ) -> Amounts:
        """Returns `used` plus what the claims use of the quota's extended resources."""
        from orchestra.objects.devices.quotas import ClaimCharges, owner_name

        charges = ClaimCharges(quota, await self._lookups.list_uncached(DEVICE_CLASS), now_ns)
        for claim in claims:
            name = owner_name(claim)
            owner = await self._lookups.get_uncached(POD, name, quota.metadata.namespace) if name else None
            charges.add(claim, owner)
        return charges.added_to(used)


@lru_cache(256)
def _no_quota_precondition(namespace: str) -> ReservationSet:
    """Returns the precondition that a namespace has no quota.

    It says that no quota there was written after revision 0, and every stored object has a higher revision.
    """
    return ReservationSet(preconditions=(Filter(RESOURCE_QUOTA, namespace).unwritten_since(0),))


def _forbid(request: Request, why: str) -> None:
    """Raises Forbidden, unless `why` is empty."""
    if why:
        # For a generated name, the error shows only the prefix. The random suffix would give each retry of a
        # controller a different message.
        raise forbidden(request.kind.resource, request.obj.metadata.generateName or request.name, why)
