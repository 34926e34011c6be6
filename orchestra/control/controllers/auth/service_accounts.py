"""The service account controller: gives every namespace the ServiceAccount `default`."""

import contextlib

from orchestra.aio.workqueue import WorkQueue
from orchestra.apiserver import ObjectStore
from orchestra.base.errors import AlreadyExists, Forbidden, NotFound
from orchestra.control.controllers.framework.contract import DONE, ControllerContext, ReconcileResult
from orchestra.informers import latest
from orchestra.objects.kinds import NAMESPACE, SERVICE_ACCOUNT, ApiObject
from orchestra.objects.pods.service_accounts import DEFAULT
from orchestra.pb import core, meta


async def create_default_account(objects: ObjectStore, namespace: str) -> None:
    """Creates the ServiceAccount `default`, unless it exists or the namespace is terminating or gone."""
    # Creating an object in a terminating namespace raises Forbidden.
    with contextlib.suppress(AlreadyExists, Forbidden, NotFound):
        await objects.create(core.ServiceAccount(metadata=meta.ObjectMeta(name=DEFAULT, namespace=namespace)))


class ServiceAccountsReconciler:
    """Creates missing `default` ServiceAccounts. The keys in its work queue are the names of namespaces."""

    def __init__(self, context: ControllerContext) -> None:
        self.queue: WorkQueue[str] = WorkQueue(rng=context.rng)
        self._objects = context.objects
        self._namespaces = context.informers.of(NAMESPACE)
        self._accounts = context.informers.of(SERVICE_ACCOUNT)
        self.informers = (self._namespaces, self._accounts)
        for informer in self.informers:
            informer.subscribe(self._changed)

    def all_keys(self) -> list[str]:
        return [namespace.metadata.name for namespace in self._namespaces.list()]

    def _changed(self, old: ApiObject | None, new: ApiObject | None) -> None:
        """Queues the namespace of a changed ServiceAccount, or a changed Namespace itself."""
        metadata = latest(old, new).metadata
        self.queue.add(metadata.namespace or metadata.name)

    async def reconcile(self, key: str) -> ReconcileResult:
        """Creates the namespace's default ServiceAccount if it is missing."""
        namespace = self._namespaces.get(namespace="", name=key)
        if namespace is not None and self._accounts.get(namespace=key, name=DEFAULT) is None:
            await create_default_account(self._objects, key)
        return DONE
