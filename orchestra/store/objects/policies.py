"""Enforces the ResourceQuotas and LimitRanges of a namespace on the writes in it.

A write adds its use to each quota's status in its own transaction, which fails if a quota or a range has
changed since it was read. A create first assumes that there are none, and its transaction checks that: so a
namespace without them costs no read.
"""

import asyncio
from collections.abc import Sequence
from contextlib import AbstractAsyncContextManager, nullcontext
from dataclasses import dataclass

from orchestra.base.clock import Clock
from orchestra.base.errors import forbidden
from orchestra.objects.kinds import EVENT, LIMIT_RANGE, POD, RESOURCE_QUOTA, ApiObject, Kind
from orchestra.objects.policies import limit_ranges, quotas
from orchestra.objects.policies.amounts import parsed
from orchestra.pb import core
from orchestra.store.mvcc.model import Compare
from orchestra.store.objects.claims import NO_CLAIMS, Claim, Claims, rewriting
from orchestra.store.objects.listing import Filter, Lister
from orchestra.store.objects.namespaces import CACHED_NAMESPACES

_POLICIES = (RESOURCE_QUOTA, LIMIT_RANGE)


@dataclass(frozen=True, slots=True)
class InForce:
    """The quotas and limit ranges that apply to one write."""

    quotas: Sequence[core.ResourceQuota] = ()
    ranges: Sequence[core.LimitRange] = ()
    # Comparisons that hold as long as no policy was added or changed since these were read.
    unchanged: Sequence[Compare] = ()


class Policies:
    """Reads and applies policies. Bound: remembers CACHED_NAMESPACES namespaces that have some."""

    def __init__(self, lister: Lister, clock: Clock) -> None:
        self._lister = lister
        self._clock = clock
        # The namespaces that may have policies. Those that may have a quota have a lock.
        self._governed: dict[str, asyncio.Lock | None] = {}

    def suspect(self, namespace: str) -> None:
        """Makes the next create in the namespace read its policies."""
        if self._governed.get(namespace) is None:
            if len(self._governed) >= CACHED_NAMESPACES:
                del self._governed[next(iter(self._governed))]
            self._governed[namespace] = asyncio.Lock()

    def turn(self, kind: Kind, namespace: str) -> AbstractAsyncContextManager[None]:
        """Returns the lock that makes creates under a quota take turns.

        Without it, all but one of several simultaneous transactions would fail.
        """
        return (self._governed.get(namespace) if _is_subject(kind) else None) or nullcontext()

    async def for_create(self, kind: Kind, namespace: str, *, dry_run: bool) -> InForce:
        """Returns the policies for a new object.

        A dry run always reads them, because it has no transaction that would check the assumption of none.
        """
        if not _is_subject(kind):
            return InForce()
        if dry_run or namespace in self._governed:
            return await self._read(namespace)
        return InForce(unchanged=[Filter(each, namespace).unwritten_since(0) for each in _POLICIES])

    async def _read(self, namespace: str) -> InForce:
        found, same_quotas = await self._lister.current(Filter(RESOURCE_QUOTA, namespace))
        ranges, same_ranges = await self._lister.current(Filter(LIMIT_RANGE, namespace))
        if found:
            self.suspect(namespace)
        elif not ranges:
            self._governed.pop(namespace, None)
        elif namespace in self._governed:
            self._governed[namespace] = None
        return InForce(found, ranges, (same_quotas, same_ranges))

    async def admit_update(self, kind: Kind, new: ApiObject, old: ApiObject) -> Claims:
        """Reads the policies and calls `admit`, if the update changes a spec that quotas measure."""
        if kind not in quotas.MEASURED or new.spec == old.spec:
            return NO_CLAIMS
        return await self.admit(await self._read(new.metadata.namespace), kind, new, old)

    async def admit(self, policies: InForce, kind: Kind, new: ApiObject, old: ApiObject | None) -> Claims:
        """Checks a valid object against the policies, and returns the quota charges. Raises: Forbidden."""
        if policies.ranges and kind in limit_ranges.LIMITED:
            # An object that is older than a range may stay as it is.
            known = [] if old is None else limit_ranges.violations(old, policies.ranges)
            broken = limit_ranges.violations(new, policies.ranges)
            _forbid(kind, new, "; ".join(each for each in broken if each not in known))
        charges = [await self._charge(quota, kind, new, old) for quota in policies.quotas]
        return Claims([each for each in charges if each is not None], unchanged=policies.unchanged)

    async def _charge(
        self, quota: core.ResourceQuota, kind: Kind, new: ApiObject, old: ApiObject | None
    ) -> Claim | None:
        if kind is POD and (old is None or not quotas.unspecified(quota, old)):
            _forbid(kind, new, quotas.unspecified(quota, new))
        now_ns = self._clock.wall_ns()
        more = quotas.growth(quota, new, old, now_ns)
        if not more:
            return None
        used = parsed(quota.status.used)
        if not more.keys() <= used.keys() or quotas.excess(quota, used, more):
            # The controller may not have counted yet, or not since the last deletion.
            existing, _ = await self._lister.current(Filter(kind, new.metadata.namespace))
            if old is None:
                # A create of an existing name is to fail with AlreadyExists.
                existing = [each for each in existing if each.metadata.name != new.metadata.name]
            used |= quotas.total(quota, kind, existing, now_ns)
            _forbid(kind, new, quotas.excess(quota, used, more))
        return rewriting(quotas.with_use(quota, used | {name: used[name] + more[name] for name in more}))


def _is_subject(kind: Kind) -> bool:
    return kind.namespaced and kind is not EVENT


def _forbid(kind: Kind, obj: ApiObject, why: str) -> None:
    if why:
        # Without the random suffix, so that a controller's retries report one and the same failure.
        name = obj.metadata.generateName or obj.metadata.name
        raise forbidden(kind.resource, name, why)
