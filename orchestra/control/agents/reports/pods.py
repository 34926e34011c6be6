"""Writes an agent's pod reports to the API.

Unlike a kubelet, an agent does not call the API for its pods. Its session's `PodReportWriter` updates each
pod's status, removes a terminating pod once it has stopped, and maintains the mirror pods of static pods.

In a report, `finished` means that all the pod's processes have ended and its resources are released.
`manifest` is set only for a static pod, to the Pod that the node runs.
"""

import asyncio
import contextlib
from collections.abc import Callable, Iterable
from dataclasses import replace
from typing import Final

from orchestra.aio.backoff import Backoff
from orchestra.aio.time_slicing import yield_if_due
from orchestra.apiserver import ObjectStore, authors
from orchestra.apiserver.worker_pool import run_workers, sleep_with_replacement
from orchestra.base.errors import (
    AlreadyExists,
    ApiError,
    Conflict,
    DeadlineExceeded,
    Forbidden,
    InternalError,
    NotFound,
    PreconditionFailed,
    TooManyRequests,
    Unavailable,
)
from orchestra.base.log import get_logger
from orchestra.control.agents.reports.missing_mirror_pods import MissingMirrors
from orchestra.control.agents.reports.pod_status import merged_status
from orchestra.informers import BY_NODE, Informer
from orchestra.objects.kinds import POD
from orchestra.objects.pods.references import config_references
from orchestra.objects.pods.static_pods import (
    PROXY,
    RELAY,
    is_ingress_proxy,
    mirror_of,
    mirrored_hash,
    proxy_name,
)
from orchestra.objects.times import time_from_ns
from orchestra.objects.volumes import claim_names
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import core, meta

log = get_logger("agents")

# The limit of concurrent writes for all agents together, so that a restart of the whole cluster does not
# starve the API.
WRITES_AT_ONCE: Final = 256
# For how many pods of one node reports may be queued.
PENDING_MAX: Final = 20_000
# How many mirror pods a restricted agent may create (see `PodReportWriter.__init__`).
MIRRORS_MAX: Final = 256
_TRANSIENT_ERRORS: Final = (Unavailable, DeadlineExceeded, TooManyRequests, InternalError)


class PodReportWriter:
    """Writes one agent's pod reports: different pods in parallel, and only the newest report of each.

    A report is retried if the store is temporarily unavailable, or if an admission webhook or policy rejects
    it. Any other error drops only that report.
    """

    def __init__(
        self,
        objects: ObjectStore,
        pods: Informer[core.Pod],
        node: str,
        write_slots: asyncio.Semaphore,
        *,
        is_restricted: bool = False,
    ) -> None:
        """Creates the writer for one node.

        `write_slots` limits the concurrent writes of all nodes. `is_restricted` means that the agent has
        authenticated with a node certificate, so that it has only the permissions of a kubelet.
        """
        self._is_restricted = is_restricted
        self._objects = objects
        self._pods = pods
        self._node = node
        self._write_slots = write_slots
        # The newest unwritten report of each pod, by uid.
        self._pending: dict[str, agent.PodReport] = {}
        # The uids of pods whose report is being written, or waits to be tried again.
        self._writing: set[str] = set()
        # The retry delays of pods whose last write has failed, by uid.
        self._backoffs: dict[str, Backoff] = {}
        # The tasks that hold one of the write slots.
        self._slot_holders: set[object] = set()
        self._ingress_proxy_lock = asyncio.Lock()
        self._missing_mirrors = MissingMirrors(objects, node)
        self._wake = asyncio.Event()
        self._idle = asyncio.Event()
        self._idle.set()
        self._begun = asyncio.Event()
        # The uids of pods that the agent has reported as `finished`, and that are still in the API.
        # `pod_stopping` uses them to remove such a pod when it gets its deletionTimestamp.
        self._finished: set[str] = set()
        # Called when reports are queued, so that the session can start run() only when there is work.
        self.on_work: Callable[[], None] | None = None

    @property
    def is_idle(self) -> bool:
        """Whether all reports queued so far have been written."""
        return self._idle.is_set()

    def enqueue(self, reports: Iterable[agent.PodReport]) -> None:
        """Queues reports. A newer report replaces an older one for the same pod."""
        for report in reports:
            if report.uid in self._pending or len(self._pending) < PENDING_MAX:
                self._pending[report.uid] = report
            else:
                log.warning("too many pod reports, one dropped", node=self._node, pod=report.name)
        self._idle.clear()
        self._wake.set()
        if self.on_work is not None:
            self.on_work()

    def pod_stopping(self, pod: core.Pod) -> None:
        """Handles a pod that has got its deletionTimestamp: removes it if it has stopped already."""
        metadata = pod.metadata
        if metadata.uid in self._finished:
            self.enqueue(
                [
                    agent.PodReport(
                        namespace=metadata.namespace,
                        name=metadata.name,
                        uid=metadata.uid,
                        status=pod.status,
                        finished=True,
                    )
                ]
            )

    def pod_gone(self, uid: str) -> None:
        """Forgets a pod that was removed from the API."""
        self._finished.discard(uid)

    async def flushed(self) -> None:
        """Waits until all reports queued so far have been written. run() must be running."""
        await self._idle.wait()

    def begin(self) -> None:
        """Allows run() to write.

        Call it after the node lifecycle controller has been told that the agent is connected. Until then,
        that controller would undo the reports by marking the pods as not ready.
        """
        self._begun.set()

    async def run(self) -> None:
        """Writes until cancelled, from begin() on."""
        await self._begun.wait()
        # The object store calls `waiting` before it waits for an admission webhook, so a slow webhook does
        # not use up write slots.
        author = replace(authors.node_author(self._node), waiting=self._release_write_slot)
        # When a call of `_step` has to wait for a webhook or a retry, a new task takes over the loop, so that
        # other pods' reports are not held up.
        await run_workers(self._step, count=1, author=author)

    async def _step(self) -> None:
        """Writes the queued reports as one batch. Calls may overlap."""
        await self._wake.wait()
        self._wake.clear()
        batch = [self._pending.pop(uid) for uid in tuple(self._pending) if uid not in self._writing]
        self._writing.update(report.uid for report in batch)
        if len(batch) == 1:
            # The usual single write needs no task of its own.
            await self._write_or_retry(batch[0])
        else:
            await asyncio.gather(*map(self._write_or_retry, batch))
        if not self._pending and not self._writing:
            self._idle.set()

    async def _write_or_retry(self, report: agent.PodReport) -> None:
        uid = report.uid
        try:
            if await self._try_write(report):
                self._backoffs.pop(uid, None)
            else:
                self._pending.setdefault(uid, report)
                backoff = self._backoffs.setdefault(
                    uid, Backoff(initial_ms=50, limit_ms=2000, rng=self._objects.rng)
                )
                await sleep_with_replacement(backoff.next_ms() / 1000)
        finally:
            self._writing.discard(uid)
            if uid in self._pending:
                self._wake.set()

    def _release_write_slot(self) -> contextlib.AbstractContextManager[None]:
        """Releases the current task's write slot, if it holds one.

        It returns an empty context manager only because the `waiting` callback (see `run`) must return one.
        """
        if (task := asyncio.current_task()) in self._slot_holders:
            self._slot_holders.remove(task)
            self._write_slots.release()
        return contextlib.nullcontext()

    async def _try_write(self, report: agent.PodReport) -> bool:
        """Returns False if the report has to be retried."""
        await self._write_slots.acquire()
        self._slot_holders.add(asyncio.current_task())
        try:
            await yield_if_due()
            await self._write(report)
        except ApiError as error:
            if error.is_from_review or isinstance(error, _TRANSIENT_ERRORS):
                is_first_rejection = error.is_from_review and report.uid not in self._backoffs
                write_log = log.warning if is_first_rejection else log.debug
                write_log("cannot write a pod report yet", node=self._node, pod=report.name, why=error)
                return False
            if isinstance(error, NotFound | Conflict | PreconditionFailed):
                # The pod was deleted, or replaced by another of the same name, so the report is obsolete.
                self._finished.discard(report.uid)
            else:
                log.warning("pod report refused", node=self._node, pod=report.name, why=str(error))
        except Exception as error:  # noqa: BLE001 - one bad report must not stop the others
            log.error("cannot write a pod report", error, node=self._node, pod=report.name)
        finally:
            self._release_write_slot()
        return True

    async def _write(self, report: agent.PodReport) -> None:
        if self._is_for_ingress_proxy(report):
            # When the ingress proxy's pod is replaced, the old and the new pod report at about the same time.
            # Both have the same mirror pod name, so their writes must stay in order.
            async with self._ingress_proxy_lock:
                with authors.writing_as(authors.EXEMPT):
                    await self._write_mirror(report)
            return
        if report.HasField("manifest"):
            await self._write_mirror(report)
            return
        known = self._pods.get(report.namespace, report.name)
        if report.finished:
            self._finished.add(report.uid)
        if report.finished and known is not None and self._may_remove(known, report.uid):
            # This report may have replaced the queued one with the terminal phase. As with the kubelet, a
            # watch has to see that phase before the pod disappears.
            phase = report.status.phase
            has_new_terminal_phase = phase in ("Succeeded", "Failed") and phase != known.status.phase
            if known.metadata.finalizers or has_new_terminal_phase:
                await self._write_status(report)
            await self._remove(report.namespace, report.name, report.uid)
        else:
            await self._write_status(report)

    def _is_for_ingress_proxy(self, report: agent.PodReport) -> bool:
        """Whether a report is for one of the static pods that run the node's ingress proxy.

        The proxy's pod is orchestra-proxy-NODE. If the agent is not root, a second pod, orchestra-relay-NODE,
        forwards the node's ports to it. The mirrors of both skip admission: the pods run in any case, so a
        rejection would only hide them.
        """
        names = (proxy_name(prefix, self._node) for prefix in (PROXY, RELAY))
        return (
            is_ingress_proxy(report.manifest) and report.namespace == "kube-system" and report.name in names
        )

    def _may_remove(self, pod: core.Pod, uid: str) -> bool:
        """Whether the pod is this node's, and is being deleted or mirrors a static pod."""
        metadata = pod.metadata
        is_own = metadata.uid == uid and pod.spec.nodeName == self._node
        return bool(is_own and (metadata.HasField("deletionTimestamp") or mirrored_hash(pod)))

    async def _write_mirror(self, report: agent.PodReport) -> None:
        """Creates, replaces or removes a static pod's mirror, to match the manifest on the node."""
        if report.finished:
            await self._missing_mirrors.discard(report)
        found: core.Pod | None = None
        with contextlib.suppress(NotFound):
            found = await self._objects.get(POD, report.namespace, report.name)
        wanted = mirror_of(report.manifest)
        if found is not None and not (mirrored_hash(found) and found.spec.nodeName == self._node):
            log.warning("no mirror for a static pod: its name is taken", node=self._node, pod=report.name)
            if not report.finished:
                await self._missing_mirrors.add(report, "another pod has its name")
            return
        if found is not None and (report.finished or mirrored_hash(found) != mirrored_hash(wanted)):
            if report.finished and mirrored_hash(found) != mirrored_hash(wanted):
                # The mirror shows another version of the static pod than the one that has finished.
                return
            # The mirror may be gone already. When a static pod's file is deleted, the agent sends a second
            # `finished` report, with the mirror's uid and no manifest, for which `_write` removes it too.
            with contextlib.suppress(NotFound):
                await self._remove(report.namespace, report.name, found.metadata.uid)
            found = None
        if report.finished:
            return
        if found is None:
            found = await self._create_mirror(wanted, report)
        await self._missing_mirrors.discard(report)
        mirror_report = agent.PodReport()
        mirror_report.CopyFrom(report)
        mirror_report.uid = found.metadata.uid
        await self._write_status(mirror_report)

    async def _create_mirror(self, mirror: core.Pod, report: agent.PodReport) -> core.Pod:
        try:
            self._check_mirror(mirror, report)
            return await self._objects.create(mirror)
        except ApiError as error:
            if not isinstance(error, (AlreadyExists, *_TRANSIENT_ERRORS)):
                await self._missing_mirrors.add(report, str(error))
            raise

    def _check_mirror(self, mirror: core.Pod, report: agent.PodReport) -> None:
        """Checks that the node may create this mirror pod. Raises: Forbidden.

        Without this check, a node could start pods on other nodes. It could also gain access to any Secret or
        volume, by creating a mirror pod that refers to it.
        """
        metadata = mirror.metadata
        has_reported_name = (metadata.namespace, metadata.name) == (report.namespace, report.name)
        if not has_reported_name or mirror.spec.nodeName != self._node or not mirrored_hash(mirror):
            raise Forbidden("a node can only mirror a static pod of its own")
        if not self._is_restricted:
            return
        if config_references(mirror) or metadata.ownerReferences:
            raise Forbidden("a static pod cannot refer to Secrets, ConfigMaps or owners: give it a hostPath")
        if claim_names(mirror) or mirror.spec.resourceClaims:
            raise Forbidden("a static pod cannot refer to claims: give it a hostPath")
        mirror_count = sum(1 for pod in self._pods.by_index(BY_NODE, self._node) if mirrored_hash(pod))
        if mirror_count >= MIRRORS_MAX:
            raise Forbidden(f"the API shows at most {MIRRORS_MAX} static pods of a node")

    async def _write_status(self, report: agent.PodReport) -> None:
        now = time_from_ns(self._objects.clock.wall_ns())
        await self._objects.report_status(
            report.namespace,
            report.name,
            report.uid,
            lambda pod: merged_status(pod, report.status, self._node, now),
        )

    async def _remove(self, namespace: str, name: str, uid: str) -> None:
        options = meta.DeleteOptions(gracePeriodSeconds=0, preconditions=meta.Preconditions(uid=uid))
        await self._objects.delete(POD, namespace, name, options)
        self._finished.discard(uid)
