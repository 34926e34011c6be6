"""The quota controller: counts what namespaces use of their ResourceQuotas."""

from dataclasses import field
from weakref import WeakSet

from orchestra.aio.time_slicing import iterate_time_sliced, run_time_sliced
from orchestra.aio.workqueue import WorkQueue
from orchestra.base.records import dataclass
from orchestra.control.controllers.framework.contract import (
    DONE,
    ControllerContext,
    Key,
    ReconcileResult,
    cooldown_ns_for,
    key_of,
    requeue_at,
)
from orchestra.objects.kinds import RESOURCE_QUOTA, ApiObject, Kind, kind_of
from orchestra.objects.policies import quotas
from orchestra.objects.quantity import ZERO
from orchestra.pb import core
from orchestra.store.informer import Informer, latest


@dataclass(slots=True)
class _Count:
    """The use of one quota by one kind."""

    cache: Informer
    tally: quotas.Tally
    # The names of the objects that the first count has not reached yet.
    uncounted: dict[str, None]
    # The objects that have changed since they were counted, by name: the counted state and the newest one.
    changes: dict[str, tuple[ApiObject | None, ApiObject | None]] = field(default_factory=dict)


class QuotasReconciler:
    """Counts the use of new quotas, and gives back what deleted objects used.

    It does not charge for new objects: each write does that in its own transaction.
    """

    def __init__(self, context: ControllerContext) -> None:
        self.queue: WorkQueue[Key] = WorkQueue(rng=context.objects.rng)
        self._context = context
        self._followed: WeakSet[Informer] = WeakSet()
        self._quotas = context.informers.of(RESOURCE_QUOTA)
        self._counts: dict[Key, dict[Kind, _Count]] = {}
        self._quotas.subscribe(self._quota_changed)
        self.informers = (self._quotas,)
        context.informers.follow_kinds(self._kind_changed)

    def all_keys(self) -> list[Key]:
        """Every quota."""
        return [key_of(quota) for quota in self._quotas.list()]

    def _quota_changed(self, old: core.ResourceQuota | None, new: core.ResourceQuota | None) -> None:
        key = key_of(latest(old, new))
        if old is None or new is None or old.spec != new.spec:
            self._counts.pop(key, None)
        self.queue.add(key)

    def _kind_changed(self, kind: Kind) -> None:
        for quota in self._quotas.list():
            if kind in quotas.kinds_counted(quota, [kind]):
                self.queue.add(key_of(quota))

    def _cache(self, kind: Kind) -> Informer:
        """Returns the informer of a kind, and subscribes to it the first time that a quota names the kind."""
        cache = self._context.informers.of(kind)
        if cache not in self._followed:
            self._followed.add(cache)
            cache.subscribe(self._changed, replays=False)
        return cache

    def _changed(self, old: ApiObject | None, new: ApiObject | None) -> None:
        obj = latest(old, new)
        namespace, name = key_of(obj)
        found = self._quotas.list(namespace)
        if found and (old is None or new is None or quotas.may_differ(old, new)):
            for key in map(key_of, found):
                count = self._counts.get(key, {}).get(kind_of(obj))
                if count and name not in count.uncounted:
                    count.changes[name] = count.changes.get(name, (old, new))[0], new
                self.queue.add(key)

    async def reconcile(self, key: Key) -> ReconcileResult:
        """Writes the quota's status if it has changed.

        No charge is lost. The caches include all charges up to the quota's revision, and a later charge makes
        this write fail.
        """
        quota = self._quotas.get(*key)
        if quota is None:
            return DONE
        now_ns = self._context.clock.wall_ns()
        used = dict.fromkeys(quota.spec.hard, ZERO)
        counts = self._counts.setdefault(key, {})
        ends = []
        size = 0
        for kind in quotas.kinds_counted(quota, self._context.objects.kinds.stored()):
            cache = self._cache(kind)
            await cache.wait_revision(int(quota.metadata.resourceVersion))
            count = counts.get(kind)
            if count is None or count.cache is not cache:
                count = counts[kind] = _Count(
                    cache, quotas.Tally(quota, kind), dict.fromkeys(cache.names(key[0]))
                )
            async for name in iterate_time_sliced(list(count.uncounted)):
                del count.uncounted[name]
                count.tally.count(None, cache.get(key[0], name))
            async for name in iterate_time_sliced(list(count.changes)):
                count.tally.count(*count.changes.pop(name))
            used |= await run_time_sliced(count.tally.used_at(now_ns))
            ends.append(count.tally.next_ns())
            size += count.tally.size
        counted = quotas.with_use(quota, used)
        if counted.status != quota.status:
            await self._context.objects.update(counted, subresource="status")
        return requeue_at(min(filter(None, ends), default=None), now_ns, cooldown_ns=cooldown_ns_for(size))
