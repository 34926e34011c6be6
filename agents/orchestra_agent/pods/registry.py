"""The pods on this node, each with its worker."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
from collections.abc import Callable, Container, Iterator
from typing import TYPE_CHECKING

from orchestra.aio.mailbox import MailboxClosed
from orchestra.aio.supervisor import Supervisor
from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.pods.static_pods import is_static
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from orchestra_agent.pod_model.lifecycle import events
from orchestra_agent.pod_model.lifecycle.states import Stage
from orchestra_agent.pods.messages import Message

if TYPE_CHECKING:
    from orchestra_agent.pods.packed import PackedPod
    from orchestra_agent.pods.worker import PodWorker

# Beyond the pods' grace: time for a busy node to kill processes and delete files.
CLEAR_SECONDS = 8.0
# So many pods that have ended keep their workers: the newest are likely to be read or deleted soon.
ENDED_WORKERS_MAX = 16
_PACKED_AT_ONCE = 100


class PodRegistry:
    """The workers by pod uid. Bound: the pods that the master binds to this node.

    Pods that have ended are packed. Iteration leaves those out, and get() gives one its worker back.
    """

    def __init__(self, supervisor: Supervisor) -> None:
        self._supervisor = supervisor
        self._workers: dict[str, PodWorker] = {}
        self._open: dict[str, PodWorker] = {}
        # The oldest end first.
        self._ended: dict[str, PodWorker] = {}
        self._packed: dict[str, PackedPod] = {}
        # The task of each pod's last worker. A packed one may still be stopping when the next starts.
        self._names: dict[str, str] = {}
        self._serials = itertools.count()
        self._changed = asyncio.Event()
        # The uid of a mirror pod in the API -> the uid of its static pod here.
        self._mirrors: dict[str, str] = {}

    def __len__(self) -> int:
        return len(self._names)

    def __iter__(self) -> Iterator[PodWorker]:
        return iter(tuple(self._workers.values()))

    def open(self) -> list[PodWorker]:
        """The pods that have not ended. Packs the oldest of the others."""
        for uid in [uid for uid, each in self._open.items() if each.state.stage is Stage.CLOSED]:
            self._ended[uid] = self._open.pop(uid)
        self._pack_oldest()
        return list(self._open.values())

    def _pack_oldest(self) -> None:
        surplus = min(len(self._ended) - ENDED_WORKERS_MAX, _PACKED_AT_ONCE)
        for uid, worker in list(itertools.islice(self._ended.items(), max(0, surplus))):
            if worker.state.deleted or is_static(worker.pod):
                del self._ended[uid]
            elif worker.is_idle:
                from orchestra_agent.pods.packed import PackedPod

                self._packed[uid] = PackedPod(worker)
                del self._ended[uid], self._workers[uid]
                worker.mailbox.close()
                self._supervisor.forget(self._names[uid])

    def is_packed(self, uid: str) -> bool:
        """Whether the pod is here without a worker."""
        return uid in self._packed

    def unpack(self, but: Container[str] = ()) -> None:
        """Gives all pods their workers back, except those with one of these uids."""
        for uid in [uid for uid in self._packed if uid not in but]:
            self.get(uid)

    def reports(self) -> list[wire.PodReport]:
        """The status of every pod here."""
        return [each.pod_report() for each in self] + [each.pod_report() for each in self._packed.values()]

    def get(self, uid: str) -> PodWorker | None:
        """The worker of a pod, None if the pod is not here. uid: the pod's, or its mirror's."""
        if uid in self._packed:
            return self.add(self._packed.pop(uid).unpack())
        return self._workers.get(self._mirrors.get(uid, uid))

    def add_mirror(self, uid: str, hash_: str) -> PodWorker | None:
        """Maps a mirror pod to its static pod, which it returns. hash_: the static pod's uid."""
        worker = self._workers.get(hash_)
        if worker is not None:
            self._mirrors = {each: known for each, known in self._mirrors.items() if known != hash_}
            self._mirrors[uid] = hash_
        return worker

    def remove_mirror(self, uid: str) -> PodWorker | None:
        """Unmaps a mirror pod. Returns its static pod; None if `uid` is no mirror's."""
        return self._workers.get(self._mirrors.pop(uid, ""))

    def on_host_network(self) -> list[core.Pod]:
        """The manifests of the pods that have not ended, and have no network of their own."""
        return [worker.pod for worker in self.open() if not worker.network.is_own]

    def pods(self) -> list[core.Pod]:
        """The manifests of the pods that have not ended."""
        return [worker.pod for worker in self.open()]

    def uids(self) -> set[str]:
        """The uids of all pods here. Thread-safe."""
        return set(self._names)

    def add(self, worker: PodWorker) -> PodWorker:
        """Adds a pod and starts its worker."""
        self._workers[worker.uid] = self._open[worker.uid] = worker
        again = f"/{next(self._serials)}" if worker.uid in self._names else ""
        name = self._names[worker.uid] = f"pod/{worker.uid}{again}"
        self._supervisor.start(name, worker.run, queue_length=lambda: len(worker.mailbox))
        return worker

    def remove(self, uid: str) -> None:
        """Removes a pod that has finished."""
        self._workers.pop(uid, None)
        self._open.pop(uid, None)
        self._ended.pop(uid, None)
        self._supervisor.forget(self._names.pop(uid, ""))
        self._changed.set()

    async def tell(self, worker: PodWorker, message: Message) -> None:
        """Sends a message to a worker. Does nothing if its pod has finished."""
        if worker.mailbox.closed and not worker.state.deleted:
            # It was packed while the caller waited for something.
            worker = self.get(worker.uid) or worker
        with contextlib.suppress(MailboxClosed):
            await worker.tell(message)

    async def tell_by_uid(self, uid: str, message: Message) -> None:
        """Sends a message to the worker of the pod with this uid. Does nothing if the pod has finished."""
        worker = self.get(uid)
        if worker is not None:
            await self.tell(worker, message)

    async def wait_until_gone(self, matches: Callable[[PodWorker], bool], seconds: float) -> bool:
        """Waits until no pod matches. False after `seconds` with some left."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while any(map(matches, self)):
                    self._changed.clear()
                    await self._changed.wait()
        return not any(map(matches, self))

    async def stop_all(
        self, grace_s: float, matches: Callable[[PodWorker], bool] = lambda worker: True
    ) -> None:
        """Stops matching pods. Bound: `grace_s` + CLEAR_SECONDS; some may be left then."""
        self.unpack()
        for worker in filter(matches, self):
            grace_ns = min(worker.state.plan.grace_ns, int(grace_s * NS_PER_SECOND))
            await self.tell(worker, events.Delete(grace_ns, undrained=True))
        await self.wait_until_gone(matches, grace_s + CLEAR_SECONDS)
