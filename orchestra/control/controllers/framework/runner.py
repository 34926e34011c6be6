"""Runs a controller: worker tasks take keys from its queue, reconcile them, and retry failures.

A standby master has no workers, but fills its queues in advance (see `pause` and `prepare`), so that `run`
has little left to do when that master is elected.
"""

import asyncio
from collections.abc import Callable, Hashable, Mapping
from typing import Any, Final, Generic, TypeVar

from orchestra.aio.actor import Actor
from orchestra.aio.mailbox import MailboxClosed
from orchestra.aio.time_slicing import iterate_time_sliced, yield_if_due
from orchestra.aio.workqueue import WorkQueue
from orchestra.apiserver.authors import (
    API_SERVER,
    CONTROLLER_MANAGER,
    EXEMPT,
    Author,
    controller_author,
    writing_as,
)
from orchestra.apiserver.worker_pool import run_workers
from orchestra.base.errors import ApiError, Conflict, InternalError, NotFound, PreconditionFailed
from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.framework.contract import Reconciler
from orchestra.control.controllers.framework.writes import is_namespace_terminating

log = get_logger("controllers")

K = TypeVar("K", bound=Hashable)

# After this many conflicts in a row for one key, a warning is logged.
CONFLICTS_BEFORE_WARNING = 10
# The longest back-off after an admission webhook or policy has failed. It is short, because no event
# announces that the webhook works again or was removed.
ADMISSION_RETRY_MAX_MS = 10_000
# The queues of the controllers whose workers run in this process, each with its controller's name.
RUNNING_QUEUES: Final[dict[WorkQueue[Any], str]] = {}
# By the controller's name.
_AUTHORS: Final[Mapping[str, Author]] = {
    # These controllers bypass admission webhooks and policies, because the recovery from a node's failure
    # depends on their writes. docs/how-to/webhooks.md lists them.
    "node-lifecycle": EXEMPT,
    "taint-eviction": EXEMPT,
    "endpointslice": EXEMPT,
    "endpoints": EXEMPT,
    # Maintains the Service default/kubernetes. It is unrelated to APIService objects.
    "api-service": EXEMPT,
    # Only in Orchestra: when the node with a volume's data fails, these switch to a copy on another node.
    "volume-copies": EXEMPT,
    "volume-mirrors": EXEMPT,
    # In Kubernetes, the API server or the cluster's installer makes these writes.
    "cluster-ip": API_SERVER,
    "component-endpoints": API_SERVER,
    "crd-finalizer": API_SERVER,
    "crd-naming": API_SERVER,
    "dns-service": API_SERVER,
    "flow-control": API_SERVER,
    "ingressclass": API_SERVER,
    "local-apiservice": API_SERVER,
    "storageclass": API_SERVER,
    "system-objects": API_SERVER,
    # In Kubernetes, a controller manager makes the writes of the controllers below.
    "serviceaccount-token": CONTROLLER_MANAGER,
    "attached-volumes": controller_author("attachdetach-controller"),
    "attributes-class": controller_author("volumeattributesclass-protection-controller"),
    "certificate-signer": controller_author("certificate-controller"),
    "clusterrole": controller_author("clusterrole-aggregation-controller"),
    "daemonset": controller_author("daemon-set-controller"),
    "garbage-collector": controller_author("generic-garbage-collector"),
    "horizontal-pod-autoscaler": controller_author("horizontal-pod-autoscaler"),
    "job-stray-pods": controller_author("job-controller"),
    "load-balancer": controller_author("service-controller"),
    "persistentvolume": controller_author("persistent-volume-binder"),
    "pod-certificate-cleaner": controller_author("podcertificaterequestcleaner"),
    "pod-garbage-collector": controller_author("pod-garbage-collector"),
    "published-ports": controller_author("service-controller"),
    "replicationcontroller": controller_author("replication-controller"),
    "root-ca-publisher": controller_author("root-ca-cert-publisher"),
    "serviceaccount": controller_author("service-account-controller"),
    "serving-bundle": controller_author("kube-apiserver-serving-clustertrustbundle-publisher"),
}


def end_all_delays() -> None:
    """Reconciles all delayed keys now. After a clock jump, the delays until a wall time are wrong."""
    for queue in RUNNING_QUEUES:
        queue.end_delays()


class Controller(Actor, Generic[K]):
    """Runs `workers` tasks on the queue of a `Reconciler`.

    Slow admission webhooks must not block all workers. When a worker's API write has to wait for a webhook,
    `run_workers` starts another worker. The waiting one finishes its reconcile and then exits. This is not
    done if `workers` is 1, so that the reconciles of such a controller never overlap.

    If `run` crashes, it is called again. The queue survives that, and each `run` reconciles every key
    of the reconciler's `all_keys()`.

    After a successful reconcile, the cooldown is the field `cooldown_ns` of the reconciler's result, but at
    least what the constructor's argument `cooldown_ns` returns at that time. That minimum does not apply if
    the result asks for an immediate requeue.
    """

    def __init__(
        self, name: str, reconciler: Reconciler[K], workers: int, cooldown_ns: Callable[[], int] = lambda: 0
    ) -> None:
        self.name = name
        self.mailbox: WorkQueue[K] = reconciler.queue
        # How many reconciles have failed.
        self.errors = 0
        self._reconciler = reconciler
        self._workers = workers
        self._cooldown_ns = cooldown_ns
        # Whether `prepare` has queued the initial keys for the next `run`.
        self._is_prepared = False

    def pause(self) -> None:
        """Makes the queue give a low priority to the keys that are added before `run` starts the workers.

        A standby master calls this. The leader has already reconciled most of these keys, so after a takeover
        newer keys are reconciled first.
        """
        self.mailbox.pause()

    async def prepare(self) -> None:
        """Queues `all_keys()` now instead of in the next `run`. Informer handlers queue all later changes."""
        async for key in iterate_time_sliced(self._reconciler.all_keys()):
            self.mailbox.add(key)
        self._is_prepared = True

    async def run(self) -> None:
        """Waits until the caches are synced, then reconciles keys until cancelled."""
        for informer in self._reconciler.informers:
            await informer.synced.wait()
        if not self._is_prepared:
            await self.prepare()
        self._is_prepared = False
        author = _author_of(self.name)
        RUNNING_QUEUES[self.mailbox] = self.name
        try:
            if self._workers > 1:
                await run_workers(self._process_next_key, self._workers, author)
            else:
                with writing_as(author):
                    while True:
                        await self._process_next_key()
        except* MailboxClosed:
            # The work queue's `get` raises this once the queue is closed.
            log.debug("the queue is closed", controller=self.name)
        finally:
            RUNNING_QUEUES.pop(self.mailbox, None)
            # A timer would keep the queue in memory until it is due, which may be months after this term.
            self.mailbox.end_delays()

    async def _process_next_key(self) -> None:
        key = await self.mailbox.get()
        cooldown_ns = 0
        try:
            await yield_if_due()
            meter = self.mailbox.meter
            began = 0.0 if meter is None else meter.now()
            cooldown_ns = await self._reconcile(key)
            if meter is not None:
                meter.work.observe(meter.now() - began)
        finally:
            # The queue does not hand out a key again before `done` is called for it.
            if cooldown_ns:
                asyncio.get_running_loop().call_later(cooldown_ns / NS_PER_SECOND, self.mailbox.done, key)
            else:
                self.mailbox.done(key)
        # A reconcile that never waits and always requeues must not starve the other tasks.
        await asyncio.sleep(0)

    async def _reconcile(self, key: K) -> int:
        """Reconciles a key, and requeues it as the result asks. Returns the cooldown in nanoseconds."""
        try:
            result = await self._reconciler.reconcile(key)
        except (Conflict, PreconditionFailed, NotFound) as error:
            # Another writer changed the object first. The informer's cache will soon show that change.
            wait = self.mailbox.retry(key)
            log_conflict = log.warning if self.mailbox.retries(key) == CONFLICTS_BEFORE_WARNING else log.debug
            log_conflict("conflict, retrying", controller=self.name, key=key, why=error, wait=wait)
            return 0
        except Exception as error:  # noqa: BLE001 - one key's defect must not stop the work on the others
            if is_namespace_terminating(error):
                self.mailbox.forget(key)
            else:
                self._retry(key, error)
            # Some reconcilers keep an error in a variable until they raise it, which makes a reference cycle.
            error.__traceback__ = None
            return 0
        self.mailbox.forget(key)
        if result.requeue_after_ns is not None:
            self.mailbox.add_after(key, result.requeue_after_ns / NS_PER_SECOND)
        return max(result.cooldown_ns, 0 if result.requeue_after_ns == 0 else self._cooldown_ns())

    def _retry(self, key: K, error: Exception) -> None:
        """Requeues a failed key with back-off.

        Of consecutive failures, only the first is logged above debug level. An exception that is not an
        `ApiError` is a bug, and is logged with its traceback.
        """
        self.errors += 1
        is_first_failure = self.mailbox.retries(key) == 0
        is_admission_failure = isinstance(error, InternalError) and error.is_from_review
        wait = self.mailbox.retry(key, ADMISSION_RETRY_MAX_MS if is_admission_failure else None)
        if not is_first_failure:
            log.debug("reconcile failed again", controller=self.name, key=key, why=error, wait=wait)
        elif isinstance(error, ApiError):
            log.warning("reconcile failed", controller=self.name, key=key, why=error, wait=wait)
        else:
            log.error("reconcile failed", error, controller=self.name, key=key, wait=wait)


def _author_of(name: str) -> Author:
    """Returns the author of a controller's writes. The default is the service account `NAME-controller`.

    Most controllers have the same user as their counterparts in Kubernetes, so that webhooks and policies
    that make exceptions for such users keep working.
    """
    return _AUTHORS.get(name) or controller_author(f"{name}-controller")
