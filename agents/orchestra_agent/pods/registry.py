"""The agent's registry of the pods on its node, each with its worker.

A pod that has ended stays on the node until it is deleted. To save memory, older ones are packed: the worker
is replaced by its serialized state, and is rebuilt when it is needed again.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
from collections.abc import Callable, Container, Iterator
from typing import TYPE_CHECKING

from orchestra.aio.mailbox import MailboxClosed
from orchestra.aio.supervisor import Branch
from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.pods.fencing import is_fenced
from orchestra.objects.pods.static_pods import is_static
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from orchestra_agent.pod_model.lifecycle import events
from orchestra_agent.pod_model.lifecycle.states import Stage
from orchestra_agent.pods.messages import Message

if TYPE_CHECKING:
    from orchestra_agent.pods.packed import PackedPod
    from orchestra_agent.pods.worker import PodWorker

# How long `stop_all` waits beyond the grace period, so that a busy node can kill processes and delete files.
CLEANUP_SECONDS = 8.0
# This many ended pods keep their workers, because the newest are likely to be read or deleted soon.
ENDED_WORKERS_MAX = 16
# The most pods that one call packs, so that the event loop is not blocked for long.
_PACKED_AT_ONCE = 100


class PodRegistry(Branch):
    """The workers of the node's pods, by pod uid.

    `len(registry)` counts all pods. Iteration skips packed pods, and `get` unpacks a pod if necessary.
    """

    def __init__(self) -> None:
        super().__init__("pods")
        # Each pod is either in `_workers` or in `_packed`.
        self._workers: dict[str, PodWorker] = {}
        # The workers whose pods had not ended at the last call of `active_workers`.
        self._active: dict[str, PodWorker] = {}
        # The workers whose pods have ended and may be packed, in the order in which that was noticed.
        self._ended: dict[str, PodWorker] = {}
        self._packed: dict[str, PackedPod] = {}
        # The name of the supervisor's task for each pod's latest worker. A rebuilt worker gets a name with a
        # serial number, because the task of the pod's previous worker may still be stopping.
        self._task_names: dict[str, str] = {}
        self._rebuilds = itertools.count()
        # Set when a pod is removed.
        self._pod_removed = asyncio.Event()
        # The uid of each static pod, by the uid of its mirror pod in the API.
        self._mirrors: dict[str, str] = {}
        # Each is called with the uid of a pod that was added, changed or removed.
        self.observers: set[Callable[[str], None]] = set()

    def __len__(self) -> int:
        return len(self._task_names)

    def __iter__(self) -> Iterator[PodWorker]:
        return iter(tuple(self._workers.values()))

    def active_workers(self) -> list[PodWorker]:
        """Returns the workers of the pods that have not ended. It also packs the oldest ended pods."""
        for uid in [uid for uid, each in self._active.items() if each.state.stage is Stage.CLOSED]:
            self._ended[uid] = self._active.pop(uid)
        self._pack_oldest()
        return list(self._active.values())

    def _pack_oldest(self) -> None:
        surplus = min(len(self._ended) - ENDED_WORKERS_MAX, _PACKED_AT_ONCE)
        for uid, worker in list(itertools.islice(self._ended.items(), max(0, surplus))):
            if worker.state.deleted or is_static(worker.pod):
                # Never pack a static pod, or a pod that is being deleted. Its worker stays in `_workers`.
                del self._ended[uid]
            elif worker.is_idle:  # It has neither queued messages nor background tasks.
                from orchestra_agent.pods.packed import PackedPod

                self._packed[uid] = PackedPod(worker)
                del self._ended[uid], self._workers[uid]
                worker.mailbox.close()

    def is_packed(self, uid: str) -> bool:
        """Whether the pod is on this node, but currently has no worker."""
        return uid in self._packed

    def unpack(self, except_uids: Container[str] = ()) -> None:
        """Rebuilds the workers of all packed pods, except for the pods with these uids."""
        for uid in [uid for uid in self._packed if uid not in except_uids]:
            self.get(uid)

    def reports(self) -> list[wire.PodReport]:
        """Returns the status of every pod on this node, including packed pods."""
        return [each.pod_report() for each in self] + [each.pod_report() for each in self._packed.values()]

    def get(self, uid: str) -> PodWorker | None:
        """Returns the worker of a pod, or None if it is not on this node. `uid` may be a mirror pod's."""
        if uid in self._packed:
            return self.add(self._packed.pop(uid).unpack())
        return self._workers.get(self._mirrors.get(uid, uid))

    def find(self, namespace: str, name: str) -> PodWorker | None:
        """Returns the worker of the newest pod with a name, or None if there is none on this node."""
        title = f"{namespace}/{name}"
        # `_task_names` has the pods in the order of their arrival.
        for uid in reversed(self._task_names):
            if (self._workers.get(uid) or self._packed[uid]).title == title:
                return self.get(uid)
        return None

    def pods_with_statuses(self) -> Iterator[core.Pod]:
        """Yields every pod on this node with its current status, including packed pods."""
        pods: list[PodWorker | PackedPod] = [*self._workers.values(), *self._packed.values()]
        for each in pods:
            yield each.pod_with_status()

    def add_mirror(self, uid: str, static_uid: str) -> PodWorker | None:
        """Maps a mirror pod's uid to its static pod. Returns the static pod's worker, if it exists."""
        worker = self._workers.get(static_uid)
        if worker is not None:
            self._mirrors = {
                mirror: static for mirror, static in self._mirrors.items() if static != static_uid
            }
            self._mirrors[uid] = static_uid
        return worker

    def remove_mirror(self, uid: str) -> PodWorker | None:
        """Forgets a mirror pod. Returns its static pod's worker, or None if `uid` is not a mirror pod's."""
        return self._workers.get(self._mirrors.pop(uid, ""))

    def on_host_network(self) -> list[core.Pod]:
        """Returns the manifests of the pods that have not ended and have no network namespace of their own.

        That applies to hostNetwork pods, and to all pods of a node that has no pod network.
        """
        return [worker.pod for worker in self.active_workers() if not worker.network.has_own_namespace]

    def pods(self) -> list[core.Pod]:
        """Returns the manifests of the pods that have not ended."""
        return [worker.pod for worker in self.active_workers()]

    def report_device_health(self) -> None:
        for worker in self.active_workers():
            worker.report_device_health()

    def is_ending(self, uid: str) -> bool:
        """Whether a pod is gone, is being deleted, or has no container left to run."""
        worker = self._active.get(uid)
        if worker is None:
            return True
        state = worker.state
        return state.deleted or state.is_complete or state.failure is not None

    def uids(self) -> set[str]:
        """Returns the uids of all pods on this node. It may be called from any thread."""
        return set(self._task_names)

    def uids_of_actors(self, names: Container[str]) -> set[str]:
        """Returns the uids of the pods whose workers have these names in the supervision tree."""
        return {uid for uid, name in self._task_names.items() if name in names}

    def add(self, worker: PodWorker) -> PodWorker:
        """Adds a pod and starts its worker."""
        self._workers[worker.uid] = self._active[worker.uid] = worker
        suffix = f"/{next(self._rebuilds)}" if worker.uid in self._task_names else ""
        name = self._task_names[worker.uid] = f"pod/{worker.uid}{suffix}"
        self.start(name, worker)
        if not suffix:
            self.notify_observers(worker.uid)
        return worker

    def notify_observers(self, uid: str) -> None:
        for observer in self.observers:
            observer(uid)

    def remove(self, uid: str) -> None:
        """Removes a deleted pod whose processes and files are gone."""
        self._workers.pop(uid, None)
        self._active.pop(uid, None)
        self._ended.pop(uid, None)
        self._task_names.pop(uid, None)
        self._pod_removed.set()
        self.notify_observers(uid)

    async def tell(self, worker: PodWorker, message: Message) -> None:
        """Sends a message to a worker. Does nothing if its pod has been removed."""
        if worker.mailbox.closed and not worker.state.deleted:
            # The pod was packed since the caller got this worker, so the message needs a new worker.
            worker = self.get(worker.uid) or worker
        with contextlib.suppress(MailboxClosed):
            await worker.tell(message)

    async def tell_by_uid(self, uid: str, message: Message) -> None:
        """Sends a message to the worker of the pod with this uid. Does nothing if the pod is gone."""
        worker = self.get(uid)
        if worker is not None:
            await self.tell(worker, message)

    def running_pod(self, uid: str) -> core.Pod | None:
        """Returns the pod with this uid, or None if `is_ending` is true of it."""
        return None if self.is_ending(uid) else self._active[uid].pod

    def finished_pod(self, uid: str) -> core.Pod | None:
        """Returns the pod with this uid if it is on this node, and has finished."""
        worker = self.get(uid)
        is_finished = worker is not None and worker.state.stage in (Stage.CLOSING, Stage.CLOSED)
        return worker.pod if worker is not None and is_finished else None

    def is_fenced(self, uid: str) -> bool:
        """Whether the pod with this uid may still have processes, and must not run beside its replacement."""
        return uid in self._workers and is_fenced(self._workers[uid].pod)

    async def kill(self, uid: str, reason: str, message: str) -> None:
        """Fails a pod without a grace period. The reason and the message go into its status."""
        await self.tell_by_uid(uid, events.PodFailed(reason, message, grace_ns=0))

    async def wait_until_gone(self, matches: Callable[[PodWorker], bool], seconds: float) -> bool:
        """Waits until all matching pods are removed. Returns False if some are left after `seconds`."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while any(map(matches, self)):
                    self._pod_removed.clear()
                    await self._pod_removed.wait()
        return not any(map(matches, self))

    async def stop_all(
        self, grace_s: float, matches: Callable[[PodWorker], bool] = lambda worker: True
    ) -> None:
        """Stops and removes the matching pods, without draining them.

        It returns after at most `grace_s` + CLEANUP_SECONDS, even if some pods are left.
        """
        self.unpack()
        for worker in filter(matches, self):
            grace_ns = min(worker.state.plan.grace_ns, int(grace_s * NS_PER_SECOND))
            await self.tell(worker, events.PodDeleted(grace_ns, skip_drain=True, is_shutdown=True))
        await self.wait_until_gone(matches, grace_s + CLEANUP_SECONDS)
