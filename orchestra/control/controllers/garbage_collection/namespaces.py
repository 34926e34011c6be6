"""The namespace controller: deletes the content of deleted namespaces, then the namespaces themselves."""

from collections.abc import Mapping, Sequence

from orchestra.aio.workqueue import WorkQueue
from orchestra.control.controllers.aggregation.apis import AggregatedApis, Emptied
from orchestra.control.controllers.framework.contract import (
    DONE,
    ControllerContext,
    ReconcileResult,
    cooldown_ns_for,
)
from orchestra.control.controllers.framework.writes import unless_gone
from orchestra.control.controllers.garbage_collection.plans import namespaces
from orchestra.control.controllers.garbage_collection.plans.namespaces import NamespaceObserved
from orchestra.objects.aggregation import is_aggregated
from orchestra.objects.kinds import EVENT, NAMESPACE, POD, ApiObject, Kind
from orchestra.objects.strategies.namespace import FINALIZER
from orchestra.pb import apiregistration, core
from orchestra.store.informer import Informer

# Objects with finalizers or a grace period stay for a while. The removal of an object queues its namespace.
# Only the removal of Events and of the objects of aggregated servers goes unseen.
RECHECK_NS = 5_000_000_000
# A round deletes every object that is left once more, which takes far longer than to look at it.
_COOLDOWN_FACTOR = 20


class NamespacesReconciler:
    """Deletes the content of namespaces that are being deleted."""

    def __init__(self, context: ControllerContext, apis: AggregatedApis) -> None:
        self._apis = apis
        self.queue: WorkQueue[str] = WorkQueue(rng=context.objects.rng)
        self._objects = context.objects
        self._clock = context.clock
        # Monotonic times of deletions: of each namespace that is still whole, and of the last object.
        self._marked_ns: dict[str, int] = {}
        self._last_deletion_ns = 0
        self._namespaces = context.informers.of(NAMESPACE)
        self._namespaces.subscribe(self._namespace_changed)
        # Events change often and block no deletion, so that they need no cache here.
        caches = context.informers.subscribe_all(lambda kind: kind is not EVENT, self._object_changed)
        # An added kind may go again, so that no work waits for its cache.
        built_in = (cache for kind, cache in caches.items() if kind.is_built_in and kind.namespaced)
        self.informers: tuple[Informer, ...] = (self._namespaces, apis.services, *built_in)
        apis.services.subscribe(self._api_changed)

    def all_keys(self) -> list[str]:
        """Every namespace that is being deleted."""
        return [n.metadata.name for n in self._namespaces.list() if n.metadata.HasField("deletionTimestamp")]

    def _namespace_changed(self, old: core.Namespace | None, new: core.Namespace | None) -> None:
        if new is None or not new.metadata.HasField("deletionTimestamp"):
            return
        if old is not None and not old.metadata.HasField("deletionTimestamp"):
            self._marked_ns[new.metadata.name] = self._clock.monotonic_ns()
        # The controller's own report of what it waits for is no reason to look again.
        if (
            old is None
            or old.metadata.deletionTimestamp != new.metadata.deletionTimestamp
            or old.spec != new.spec
        ):
            self.queue.add(new.metadata.name)

    def _api_changed(
        self, old: apiregistration.APIService | None, new: apiregistration.APIService | None
    ) -> None:
        if any(each is not None and is_aggregated(each) for each in (old, new)):
            for name in self.all_keys():
                self.queue.add(name)

    def _object_changed(self, old: ApiObject | None, new: ApiObject | None) -> None:
        if self._marked_ns and (new is None or new.metadata.HasField("deletionTimestamp")):
            self._last_deletion_ns = self._clock.monotonic_ns()
        if new is not None or old is None:
            return
        namespace = self._namespaces.get("", old.metadata.namespace)
        if namespace is not None and namespace.metadata.HasField("deletionTimestamp"):
            self.queue.add(namespace.metadata.name)

    async def reconcile(self, key: str) -> ReconcileResult:
        """Takes the next step of the deletion. It reads the store: caches may not show the newest objects."""
        if key in self._marked_ns:
            begin_ns = namespaces.begins_at(self._marked_ns[key], self._last_deletion_ns)
            if (wait_ns := begin_ns - self._clock.monotonic_ns()) > 0:
                return ReconcileResult(wait_ns)
            del self._marked_ns[key]
        namespace = self._namespaces.get("", key)
        if namespace is None or not namespace.metadata.HasField("deletionTimestamp"):
            return DONE
        await self._objects.defined.catch_up()
        counts = {}
        for kind in [kind for kind in self._objects.kinds.stored() if kind.namespaced]:
            page = await self._objects.list(kind, key, limit=1)
            counts[kind] = len(page.items)
        plan = namespaces.plan(NamespaceObserved(namespace, counts))
        # A server that runs in the namespace is asked while it still does, and is not waited for.
        await self._apis.empty(key, of_own_servers=True)
        elsewhere = (
            Emptied({}, [], []) if POD in plan.delete else await self._apis.empty(key, of_own_servers=False)
        )
        deleted = 0
        for kind in plan.delete:
            deleted += await self._objects.delete_collection(kind, key)
        if plan.finalize and not any(elsewhere):
            await self._finalize(namespace)
        if not plan.delete and not any(elsewhere):
            return DONE
        left = {kind: (await self._objects.list(kind, key)).items for kind in plan.delete}
        if not any(left.values()) and not any(elsewhere):
            return ReconcileResult(0)
        await self._report(namespace, left, elsewhere)
        # Each removed object queues the namespace.
        return ReconcileResult(RECHECK_NS, min(RECHECK_NS, _COOLDOWN_FACTOR * cooldown_ns_for(deleted)))

    async def _report(
        self, namespace: core.Namespace, left: Mapping[Kind, Sequence[ApiObject]], elsewhere: Emptied
    ) -> None:
        """Says in the namespace's status what its deletion waits for."""

        def change(live: core.Namespace) -> None:
            now_ns = self._objects.clock.wall_ns()
            failures = (elsewhere.undiscovered, elsewhere.undeleted)
            wanted = namespaces.conditions(
                live, dict((*left.items(), *elsewhere.left.items())), now_ns, *failures
            )
            live.status.CopyFrom(core.NamespaceStatus(phase=live.status.phase, conditions=wanted))

        name = namespace.metadata.name
        uid = namespace.metadata.uid
        await unless_gone(self._objects.mutate(NAMESPACE, "", name, change, subresource="status", uid=uid))

    async def _finalize(self, namespace: core.Namespace) -> None:
        def change(live: core.Namespace) -> bool:
            kept = [name for name in live.spec.finalizers if name != FINALIZER]
            del live.spec.finalizers[:]
            live.spec.finalizers.extend(kept)
            return True

        name = namespace.metadata.name
        uid = namespace.metadata.uid
        await unless_gone(self._objects.mutate(NAMESPACE, "", name, change, subresource="finalize", uid=uid))
