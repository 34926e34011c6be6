"""The namespace controller: deletes the content of deleted namespaces, then the namespaces themselves.

Each reconcile deletes the objects that the plan selects, and asks the aggregated API servers to delete
theirs. It reports in the namespace's conditions what is left. Once nothing is left, it removes the
`kubernetes` finalizer, and the API server then removes the namespace.
"""

from collections.abc import Mapping, Sequence

from orchestra.aio.workqueue import WorkQueue
from orchestra.control.controllers.aggregation.apis import AggregatedApis, NamespaceDeletionResult
from orchestra.control.controllers.framework.contract import (
    DONE,
    ControllerContext,
    ReconcileResult,
    cooldown_ns_for,
)
from orchestra.control.controllers.framework.writes import unless_gone
from orchestra.control.controllers.garbage_collection.plans import namespaces
from orchestra.control.controllers.garbage_collection.plans.namespaces import NamespaceObserved
from orchestra.informers import Informer
from orchestra.objects.aggregation import is_aggregated
from orchestra.objects.kinds import EVENT, NAMESPACE, POD, ApiObject, Kind
from orchestra.objects.strategies.namespace import FINALIZER
from orchestra.pb import apiregistration, core, meta

# Objects with finalizers or a grace period stay for a while. The removal of an object normally queues its
# namespace. This periodic check covers Events and the objects of aggregated servers, which are not watched
# here.
RECHECK_NS = 5_000_000_000
# A namespace's cooldown grows with the number of objects that the last reconcile has deleted, and this factor
# makes it one second for a thousand objects. It has to be long because each reconcile repeats the delete of
# every object that is still terminating.
_COOLDOWN_FACTOR = 20


class NamespacesReconciler:
    """Deletes the content of namespaces that are being deleted."""

    def __init__(self, context: ControllerContext, apis: AggregatedApis) -> None:
        self._apis = apis
        self.queue: WorkQueue[str] = WorkQueue(rng=context.rng)
        self._objects = context.objects
        self._clock = context.clock
        # The monotonic time at which each namespace got its deletionTimestamp. The entry is removed when the
        # deletion of the namespace's content begins.
        self._deleted_at_ns: dict[str, int] = {}
        # The monotonic time of the last deletion of any object, from which `reconcile` tells whether a client
        # is still deleting objects. It is updated only while `_deleted_at_ns` is not empty.
        self._last_deletion_ns = 0
        self._namespaces = context.informers.of(NAMESPACE)
        self._namespaces.subscribe(self._namespace_changed)
        # This controller does not watch Events: they change often, and have no grace period to wait for.
        caches = context.informers.subscribe_all(lambda kind: kind is not EVENT, self._object_changed)
        # The caches of custom kinds are left out, because a CustomResourceDefinition may be deleted before
        # the cache of its kind has synced.
        built_in = (cache for kind, cache in caches.items() if kind.is_built_in and kind.namespaced)
        self.informers: tuple[Informer, ...] = (self._namespaces, apis.api_services, *built_in)
        apis.api_services.subscribe(self._api_changed)

    def all_keys(self) -> list[str]:
        """Returns the names of all namespaces that are being deleted."""
        return [n.metadata.name for n in self._namespaces.list() if n.metadata.HasField("deletionTimestamp")]

    def _namespace_changed(self, old: core.Namespace | None, new: core.Namespace | None) -> None:
        if new is None or not new.metadata.HasField("deletionTimestamp"):
            return
        if old is not None and not old.metadata.HasField("deletionTimestamp"):
            self._deleted_at_ns[new.metadata.name] = self._clock.monotonic_ns()
        # A change of only the status, which this controller writes itself, needs no reconcile.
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
        if self._deleted_at_ns and (new is None or new.metadata.HasField("deletionTimestamp")):
            self._last_deletion_ns = self._clock.monotonic_ns()
        if new is not None or old is None:
            return
        namespace = self._namespaces.get("", old.metadata.namespace)
        if namespace is not None and namespace.metadata.HasField("deletionTimestamp"):
            self.queue.add(namespace.metadata.name)

    async def reconcile(self, key: str) -> ReconcileResult:
        """Takes the next step of the deletion. It lists without the caches, which may miss new objects."""
        if key in self._deleted_at_ns:
            # `kubectl delete -f` deletes a manifest's namespace first, and reports an error for each later
            # object that is already gone. So wait for a pause in the deletions.
            begin_ns = namespaces.content_deletion_start_ns(self._deleted_at_ns[key], self._last_deletion_ns)
            if (wait_ns := begin_ns - self._clock.monotonic_ns()) > 0:
                return ReconcileResult(requeue_after_ns=wait_ns)
            del self._deleted_at_ns[key]
        namespace = self._namespaces.get("", key)
        if namespace is None or not namespace.metadata.HasField("deletionTimestamp"):
            return DONE
        # Wait, so that `kinds.stored` returns all built-in and custom kinds.
        await self._objects.crd_cache.catch_up()
        # Each count is 0 or 1, because the plan only needs to know whether a kind has any object.
        counts = {}
        for kind in [kind for kind in self._objects.kinds.stored() if kind.namespaced]:
            page = await self._objects.list(kind, key, limit=1)
            counts[kind] = len(page.items)
        plan = namespaces.plan(NamespaceObserved(namespace, counts))
        # An aggregated server that runs in this namespace stops with the namespace's pods. So ask it first to
        # delete its objects, as a best effort. The other servers are asked only once the pods are gone.
        await self._apis.delete_namespace_content(key, from_servers_in_namespace=True)
        remote = (
            NamespaceDeletionResult(remaining={}, undiscovered=[], undeleted=[])
            if POD in plan.delete
            else await self._apis.delete_namespace_content(key, from_servers_in_namespace=False)
        )
        # There is work left unless all three parts of `remote` are empty.
        has_remote_work = any(remote)
        deleted = 0
        for kind in plan.delete:
            deleted += await self._objects.delete_collection(
                kind, key, options=meta.DeleteOptions(propagationPolicy="Background")
            )
        if plan.finalize and not has_remote_work:
            await self._finalize(namespace)
        if not plan.delete and not has_remote_work:
            return DONE
        remaining = {kind: (await self._objects.list(kind, key)).items for kind in plan.delete}
        if not any(remaining.values()) and not has_remote_work:
            return ReconcileResult(requeue_after_ns=0)
        await self._report(namespace, remaining, remote)
        # Each removed object queues the namespace, so the cooldown limits how often it is reconciled.
        cooldown_ns = min(RECHECK_NS, _COOLDOWN_FACTOR * cooldown_ns_for(deleted))
        return ReconcileResult(requeue_after_ns=RECHECK_NS, cooldown_ns=cooldown_ns)

    async def _report(
        self,
        namespace: core.Namespace,
        remaining: Mapping[Kind, Sequence[ApiObject]],
        remote: NamespaceDeletionResult,
    ) -> None:
        """Writes the conditions that show what the namespace's deletion is waiting for."""

        def change(live: core.Namespace) -> None:
            now_ns = self._objects.clock.wall_ns()
            failures = (remote.undiscovered, remote.undeleted)
            wanted = namespaces.conditions(
                live, dict((*remaining.items(), *remote.remaining.items())), now_ns, *failures
            )
            live.status.CopyFrom(core.NamespaceStatus(phase=live.status.phase, conditions=wanted))

        name = namespace.metadata.name
        uid = namespace.metadata.uid
        await unless_gone(self._objects.mutate(NAMESPACE, "", name, change, subresource="status", uid=uid))

    async def _finalize(self, namespace: core.Namespace) -> None:
        def change(live: core.Namespace) -> None:
            kept = [name for name in live.spec.finalizers if name != FINALIZER]
            del live.spec.finalizers[:]
            live.spec.finalizers.extend(kept)

        name = namespace.metadata.name
        uid = namespace.metadata.uid
        await unless_gone(self._objects.mutate(NAMESPACE, "", name, change, subresource="finalize", uid=uid))
