"""Implements `orchestra drain`: evicts the pods of a cordoned node, within their PodDisruptionBudgets.

Unlike kubectl, it can also wait for replacements: it does not evict a workload's last ready pod while another
of its pods is starting. Afterwards it waits until each workload has as many ready pods as before, or has no
more pods to start.

After the pods have stopped, the drain waits for one more copy of each replicated volume, so that the other
node has all their writes. It also waits for mirrored volumes.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from orchestra.aio.backoff import Backoff
from orchestra.base.errors import (
    Conflict,
    DeadlineExceeded,
    Forbidden,
    NotFound,
    NotSupported,
    PreconditionFailed,
    Reported,
    TooManyRequests,
    Unavailable,
)
from orchestra.client.client import Client
from orchestra.client.waiting.last_copies import wait_for_last_copies
from orchestra.client.waiting.redundancy import RedundancyWaiter
from orchestra.client.waiting.replacements import UNANSWERED_MAX, WorkloadReader
from orchestra.client.waiting.watches import wait_until_deleted
from orchestra.objects.kinds import POD, name_of
from orchestra.objects.nodes.out_of_service import OUT_OF_SERVICE_TAINT
from orchestra.objects.pods.fencing import is_fenced
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.pods.readiness import is_marked_node_lost
from orchestra.objects.pods.static_pods import mirrored_hash
from orchestra.objects.policies.budgets import scalable_controller
from orchestra.objects.times import ns_of
from orchestra.objects.workloads.replacements import PodOwner, Workload, is_daemon, owner_of
from orchestra.pb import core

# A callback that prints one line for the user.
Say = Callable[[str], None]

_CONCURRENT_REQUESTS_MAX: Final = 16
# The minimum and the maximum of the back-off between attempts to evict a pod.
_RETRY_MS: Final = (100, 2000)
# The reason that is shown for a workload before its replacement pods have first been checked.
_NOT_CHECKED_YET: Final = "its new pods may not be ready yet"
# kubectl's reasons for refusing a drain.
DAEMONS: Final = "DaemonSet-managed Pods (use --ignore-daemonsets to ignore)"
UNMANAGED: Final = "Pods declare no controller (use --force to override)"
LOCAL_DATA: Final = "Pods with local storage (use --delete-emptydir-data to override)"


@dataclass(frozen=True, slots=True)
class DrainOptions:
    """The flags of `orchestra drain`. Most are those of `kubectl drain`."""

    force: bool = False
    ignore_daemonsets: bool = False
    delete_emptydir_data: bool = False
    disable_eviction: bool = False
    pod_selector: str = ""
    grace_seconds: int | None = None
    timeout_seconds: float | None = None
    # Pods whose deletionTimestamp is before this time are ignored. In nanoseconds since the Unix epoch; 0
    # ignores none.
    skip_deleted_before_ns: int = 0
    # "", "client" or "server".
    dry_run: str = ""
    # How long to wait for replacement pods before going on without them. 0 does not wait, and None waits
    # indefinitely.
    patience_seconds: float | None = 0


def drain_blocker(pod: core.Pod, options: DrainOptions) -> str:
    """Returns why a pod prevents a drain with these options, in kubectl's words; "" if it does not."""
    if pod.status.phase in FINISHED:
        return ""
    if is_daemon(pod):
        return "" if options.ignore_daemonsets else DAEMONS
    if not options.force and owner_of(pod) is None:
        return UNMANAGED
    local = any(volume.volumeSource.HasField("emptyDir") for volume in pod.spec.volumes)
    return LOCAL_DATA if local and not options.delete_emptydir_data else ""


def drain_blocker_lines(pods: Sequence[core.Pod], options: DrainOptions) -> list[str]:
    """Returns a line for each reason that prevents the drain, with the pods that it applies to."""
    pods_by_reason: dict[str, list[str]] = {}
    for pod in pods:
        if reason := drain_blocker(pod, options):
            pods_by_reason.setdefault(reason, []).append(name_of(pod))
    return [f"cannot delete {reason}: {', '.join(names)}" for reason, names in pods_by_reason.items()]


async def drain(client: Client, node: str, options: DrainOptions, say: Say, warn: Say) -> None:
    """Evicts the pods of a node that the caller has cordoned, and waits until they are gone and replaced.

    `say` prints progress, and `warn` prints warnings.

    Raises: Reported, an error with a line for each problem, after the timeout or if a pod prevents the drain.
    In the second case nothing is evicted. ApiError if a request fails.
    """
    answer = await client.list(POD, namespace="", fields=f"spec.nodeName={node}", labels=options.pod_selector)
    # Skip mirror pods, because the node would recreate them.
    pods = [pod for pod in answer.items if not mirrored_hash(pod)]
    pods = [p for p in pods if not 0 < ns_of(p.metadata.deletionTimestamp) < options.skip_deleted_before_ns]
    problems = drain_blocker_lines(pods, options)
    if not problems:
        if daemons := [name_of(pod) for pod in pods if is_daemon(pod)]:
            warn(f"Warning: ignoring DaemonSet-managed Pods: {', '.join(daemons)}")
        problems = await _Evictions(client, node, options, say, warn).run(
            [p for p in pods if not is_daemon(p)]
        )
    if problems:
        raise Reported([f'error: unable to drain node "{node}": {line}' for line in problems])


@dataclass(slots=True)
class _TrackedWorkload:
    """A workload that has pods on the node, and whose replacement pods the drain waits for."""

    reader: WorkloadReader
    # The number of its ready pods before the first eviction. None until it is read, and 0 if the user lacks
    # the permission to read the workload.
    ready_before: int | None = None
    # Held from counting the ready pods until the eviction. Otherwise the last two ready pods could be evicted
    # at once, each because the other is still ready.
    eviction_lock: asyncio.Lock = field(default_factory=asyncio.Lock)


class _Evictions:
    """The evictions of one drain."""

    def __init__(self, client: Client, node: str, options: DrainOptions, say: Say, warn: Say) -> None:
        self._client = client
        self._node = node
        self._mirrors = RedundancyWaiter(client, node, warn)
        self._options = options
        self._print_progress = say
        self._warn = warn
        self._request_slots = asyncio.Semaphore(_CONCURRENT_REQUESTS_MAX)
        # Each pod, workload or volume copy that the drain still waits for, with the reason. It is the text of
        # the error after a timeout.
        self._pending: dict[str, str] = {}
        # None is never a key. The type allows it so that the result of `owner_of` can be looked up directly.
        self._tracked: dict[PodOwner | None, _TrackedWorkload] = {}
        patience = options.patience_seconds
        # The event loop's time at which waiting for replacements ends, or None for never.
        self._replacements_deadline = (
            None if patience is None else asyncio.get_running_loop().time() + patience
        )

    async def run(self, pods: Sequence[core.Pod]) -> list[str]:
        """Evicts the pods. After a timeout, returns a line for everything that is unfinished."""
        # Each pod's reason is replaced when its eviction request is answered.
        unanswered = {f"pod {name_of(pod)}": "no master has answered" for pod in pods}
        try:
            async with asyncio.timeout(self._options.timeout_seconds):
                if not self._options.dry_run:
                    await self._wait_until_redundant()
                self._pending |= unanswered
                await self._evict_all(pods)
                if not self._options.dry_run:
                    # This call keeps an entry in `_pending` for each volume copy that it waits for.
                    await wait_for_last_copies(self._client, self._node, self._pending, self._warn)
        except TimeoutError:
            pending = self._pending or unanswered or {"the node's volumes": "no master has answered"}
            return [f"timed out waiting for {name}: {why}" for name, why in pending.items()]
        except ExceptionGroup as errors:
            raise errors.exceptions[0] from None
        return []

    async def _wait_until_redundant(self) -> None:
        now = asyncio.get_running_loop().time
        began = now()
        await self._mirrors.wait_until_redundant(self._pending)
        # That may take long, and must not use up the time for replacements.
        if self._replacements_deadline is not None and self._options.patience_seconds:
            self._replacements_deadline += now() - began

    async def _evict_all(self, pods: Sequence[core.Pod]) -> None:
        async with asyncio.TaskGroup() as group:
            evictions: dict[PodOwner | None, list[asyncio.Task[None]]] = {}
            for pod in pods:
                self._track_workload(pod)
                evictions.setdefault(owner_of(pod), []).append(group.create_task(self._evict_and_wait(pod)))
            for owner, tasks in evictions.items():
                if owner is not None and owner in self._tracked:
                    group.create_task(self._await_replacements(owner, tasks))

    def _track_workload(self, pod: core.Pod) -> None:
        owner = owner_of(pod)
        scalable = scalable_controller(pod)
        if owner and scalable and self._options.patience_seconds != 0 and not self._options.dry_run:
            owner_kind, _ = scalable
            self._tracked.setdefault(owner, _TrackedWorkload(WorkloadReader(self._client, owner_kind, owner)))

    async def _await_replacements(self, owner: PodOwner, evictions: Sequence[asyncio.Task[None]]) -> None:
        await asyncio.wait(evictions)
        tracked = self._tracked[owner]
        name = f"{owner.kind.lower()} {owner.namespace}/{owner.name}"
        before = tracked.ready_before
        if not before:
            return

        def can_stop_waiting(workload: Workload) -> bool:
            # The wait ends if as many pods are ready as before, or if no pod is starting or about to be made.
            if not workload.has_fewer_ready_pods(before) or not workload.pending_message:
                return True
            if self._pending[name] == _NOT_CHECKED_YET:
                self._warn(f"waiting for the new pods of {name}")
            self._pending[name] = workload.pending_message
            return False

        self._pending[name] = _NOT_CHECKED_YET
        try:
            async with asyncio.timeout_at(self._replacements_deadline):
                workload = await tracked.reader.until(can_stop_waiting)
            why = (
                workload.unschedulable_message
                if workload is not None and workload.has_fewer_ready_pods(before)
                else ""
            )
        except TimeoutError:
            why = self._pending[name]
        if why:
            self._warn(f"Warning: not waiting for {name}: {why}")
        del self._pending[name]

    def _waits_for_replacements(self) -> bool:
        return (
            self._replacements_deadline is None
            or asyncio.get_running_loop().time() < self._replacements_deadline
        )

    async def _evict_and_wait(self, pod: core.Pod) -> None:
        deletes = self._options.disable_eviction
        dry_run = self._options.dry_run
        self._print_progress(f"{'deleting' if deletes else 'evicting'} pod {name_of(pod)}")
        if dry_run != "client":
            await self._evict_with_retries(pod)
        if not dry_run:
            self._pending[f"pod {name_of(pod)}"] = "it is still stopping"
            if is_marked_node_lost(pod):
                self._pending[f"pod {name_of(pod)}"] = (
                    "its node does not answer, and may still run it. If the machine is off, run "
                    f"`orchestra taint node {pod.spec.nodeName} {OUT_OF_SERVICE_TAINT}:NoExecute`"
                )
            await wait_until_deleted(self._client, pod)
            self._print_progress(f"pod/{pod.metadata.name} {'deleted' if deletes else 'evicted'}")
            if owner_of(pod) is not None:
                self._pending[f"pod {name_of(pod)}"] = "its mirrored volume has not moved yet"
                await self._mirrors.wait_for_handover(pod)
        del self._pending[f"pod {name_of(pod)}"]

    async def _evict_with_retries(self, pod: core.Pod) -> None:
        """Retries until the pod's budgets allow the eviction.

        Each request has the pod's uid as a precondition, so a retry cannot evict a new pod of the same name.
        """
        name = f"pod {name_of(pod)}"
        backoff = Backoff(*_RETRY_MS)
        # The number of requests that got no answer, as when an API server crashes. After more than
        # UNANSWERED_MAX of them, the drain fails.
        unanswered = 0
        while True:
            try:
                return await self._attempt(pod)
            except (NotFound, PreconditionFailed):
                return None
            except (Unavailable, DeadlineExceeded):
                unanswered += 1
                if unanswered > UNANSWERED_MAX:
                    raise
            except (TooManyRequests, Conflict) as error:
                if self._pending[name] != error.message:
                    self._pending[name] = error.message
                    self._warn(f"{name} has to wait: {error.message}")
                if self._options.dry_run:
                    return None
            await asyncio.sleep(backoff.next_ms() / 1000)

    async def _attempt(self, pod: core.Pod) -> None:
        """Tries once to evict a pod. Raises: TooManyRequests to wait for a budget or a replacement."""
        tracked = self._tracked.get(owner_of(pod))
        lock = tracked.eviction_lock if tracked else contextlib.nullcontext()
        async with lock, self._request_slots:
            workload = await self._read(tracked) if tracked else None
            if tracked and workload:
                if tracked.ready_before is None:
                    tracked.ready_before = len(workload.ready)
                # Wait if this is the workload's last ready pod, and another is starting or yet to be created.
                reason_to_wait = workload.why_not_to_evict(pod) if self._waits_for_replacements() else ""
                if reason_to_wait:
                    raise TooManyRequests(reason_to_wait)
            await self._evict_or_delete(pod)

    async def _read(self, tracked: _TrackedWorkload) -> Workload | None:
        try:
            return await tracked.reader.read()
        except Forbidden as error:
            # If the user has asked to wait without a time limit, do not go on without waiting.
            if self._replacements_deadline is None:
                raise
            if tracked.ready_before is None:
                self._warn(f"Warning: not waiting for replacements: {error.message}")
            tracked.ready_before = 0
            return None

    async def _evict_or_delete(self, pod: core.Pod) -> None:
        options = self._options
        metadata = pod.metadata

        async def remove_with(call: Callable[..., Awaitable[object]]) -> None:
            grace = options.grace_seconds
            dry_run = bool(options.dry_run)
            if grace == 0 and is_fenced(pod):
                # A StatefulSet's pod is fenced: the Pod object stays until the containers have certainly
                # stopped. A grace period of 0 would bypass that, so that the pod and its replacement could
                # run at the same time.
                grace = 1
            await call(
                metadata.namespace, metadata.name, grace_seconds=grace, uid=metadata.uid, dry_run=dry_run
            )

        if not options.disable_eviction:
            try:
                return await remove_with(self._client.evict)
            except NotSupported:
                # Servers of earlier Orchestra releases have no eviction API.
                self._warn(f"Warning: the master is too old for budgets: deleting pod {name_of(pod)}")
        return await remove_with(partial(self._client.delete, POD))


# Aliases for programs that still import the names of earlier releases.
objection = drain_blocker
refused = drain_blocker_lines
