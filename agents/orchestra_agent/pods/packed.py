"""Packs a pod that has ended, and is kept for its logs, into bytes. Its worker takes far more memory."""

from __future__ import annotations

import zlib
from typing import TYPE_CHECKING

from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.pod_model.lifecycle import checkpoint
from orchestra_agent.pods.worker_factory import new_worker

if TYPE_CHECKING:
    from orchestra_agent.pods.worker import PodWorker


class PackedPod:
    """The checkpoint and the last report of an idle worker."""

    __slots__ = ("_checkpoint", "_context", "_report")

    def __init__(self, worker: PodWorker) -> None:
        text = checkpoint.dump(worker.state, worker.pod, worker.network.ports)
        self._checkpoint = zlib.compress(text.encode(), 1)
        self._report = worker.pod_report().SerializeToString()
        self._context = worker.context

    def pod_report(self) -> wire.PodReport:
        """The pod's final status, which a master may not have yet."""
        return wire.PodReport.FromString(self._report)

    def unpack(self) -> PodWorker:
        """Rebuilds the pod's worker, which continues as it would after a restart of the agent."""
        text = zlib.decompress(self._checkpoint).decode()
        machine, pod, ports = checkpoint.load(text, self._context.backoff)
        pod.status.CopyFrom(self.pod_report().status)
        return new_worker(pod, self._context, machine, ports)
