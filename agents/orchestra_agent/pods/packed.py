"""Saves memory by replacing the worker of a finished pod with a few serialized bytes.

A finished pod, such as a Job's, stays on its node until it is deleted, so that its logs can be read. Its
worker takes far more memory than its state does.
"""

from __future__ import annotations

import zlib
from typing import TYPE_CHECKING

from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.pod_model.lifecycle import checkpoint
from orchestra_agent.pods.worker_factory import new_worker

if TYPE_CHECKING:
    from orchestra.pb import core
    from orchestra_agent.pods.worker import PodWorker


class PackedPod:
    """The compressed checkpoint and the last status of a finished pod's worker."""

    __slots__ = ("_checkpoint", "_context", "_report", "title")

    def __init__(self, worker: PodWorker) -> None:
        # The ports are saved because the node may have assigned other numbers than the manifest's.
        text = checkpoint.dump(worker.state, worker.pod, worker.network.ports)
        self._checkpoint = zlib.compress(text.encode(), level=1)
        self._report = worker.pod_report().SerializeToString()
        self._context = worker.context
        self.title = worker.title

    def pod_report(self) -> wire.PodReport:
        """Returns the pod's final status, which the control plane may not have received yet."""
        return wire.PodReport.FromString(self._report)

    def pod_with_status(self) -> core.Pod:
        """Returns the pod's manifest with its final status."""
        _, pod, _ = checkpoint.load(zlib.decompress(self._checkpoint).decode(), self._context.backoff)
        pod.status.CopyFrom(self.pod_report().status)
        return pod

    def unpack(self) -> PodWorker:
        """Rebuilds the pod's worker, which continues as it would after a restart of the agent."""
        text = zlib.decompress(self._checkpoint).decode()
        machine, pod, ports = checkpoint.load(text, self._context.backoff)
        pod.status.CopyFrom(self.pod_report().status)
        return new_worker(pod, self._context, machine, ports)
