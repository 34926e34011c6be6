"""Records an Event on an unschedulable pod that names the node which comes closest to fitting it.

The Event refers to `orchestra why` for a full diagnosis.
"""

import asyncio
from collections.abc import Callable
from itertools import islice
from typing import Final

from orchestra.apiserver.recorder import Recorder
from orchestra.control.scheduling.algorithm.cycle import SchedulingCycle
from orchestra.control.scheduling.model.pod_shape import PodShape
from orchestra.informers import Informer
from orchestra.objects.pods.placement import NEAREST_NODE_EVENT_REASON, unscheduled_message
from orchestra.pb import core

# A pod that gets a node within this time, as many do during a rollout, gets no event.
DELAY_SECONDS: Final = 2.0
# At most this many pods wait for their event. Further pods get none.
BACKLOG_MAX: Final = 1000
# At most this many pods get their event after each delay.
BATCH: Final = 50
# The reporter sleeps for _PAUSE_SECONDS after examining this many nodes, so as not to slow down scheduling.
_NODES_PER_SLICE: Final = 50
_PAUSE_SECONDS: Final = 0.02


class NearestNodeReporter:
    """A background task. A pod gets one event each time that its unschedulable message changes.

    `cycle` is a function because the scheduler replaces its SchedulingCycle after a crash.
    """

    def __init__(
        self, pods: Informer[core.Pod], recorder: Recorder, cycle: Callable[[], SchedulingCycle]
    ) -> None:
        self._pods = pods
        self._recorder = recorder
        self._cycle = cycle
        # The shapes of the pods that wait for an event, by namespace, name and uid.
        self._waiting: dict[tuple[str, str, str], PodShape] = {}
        self._wake = asyncio.Event()

    def enqueue(self, pod: core.Pod, shape: PodShape, message: str) -> None:
        """Queues an unschedulable pod if `message` differs from that of its condition PodScheduled.

        Call it before the new message is written to the pod.
        """
        if message != unscheduled_message(pod) and len(self._waiting) < BACKLOG_MAX:
            self._waiting[pod.metadata.namespace, pod.metadata.name, pod.metadata.uid] = shape
            self._wake.set()

    async def run(self) -> None:
        """Records events until it is cancelled."""
        while True:
            await self._wake.wait()
            batch = list(islice(self._waiting, BATCH))
            await asyncio.sleep(DELAY_SECONDS)
            texts: dict[PodShape, str] = {}
            for namespace, name, uid in batch:
                shape = self._waiting.pop((namespace, name, uid))
                pod = self._pods.get(namespace, name)
                if pod is None or pod.metadata.uid != uid or not unscheduled_message(pod):
                    continue
                if shape not in texts:
                    texts[shape] = await self._describe_nearest(shape)
                if texts[shape]:
                    command = f"orchestra why pod/{name} -n {namespace}"
                    self._recorder.record(
                        pod, "Normal", NEAREST_NODE_EVENT_REASON, f"{texts[shape]}. See: {command}"
                    )
            if not self._waiting:
                self._wake.clear()

    async def _describe_nearest(self, shape: PodShape) -> str:
        """Describes why the nearest node rejects the pod. Returns "" if there is no node, or one fits now."""
        from orchestra.control.scheduling.reasons import (
            NodeExaminer,
            RejectionReason,
            distance,
            nearest_text,
        )

        cycle = self._cycle()
        # The event's readers may be allowed to see only this pod, hence `name_of=None`. With an empty
        # `space`, the reasons omit the needed and free disk space.
        examiner = NodeExaminer(cycle, shape, name_of=None, space={})
        # (distance from fitting, node name, rejection reasons)
        best: tuple[float, str, list[RejectionReason]] | None = None
        for number, node in enumerate(examiner.candidates()):
            if number % _NODES_PER_SLICE == _NODES_PER_SLICE - 1:
                await asyncio.sleep(_PAUSE_SECONDS)
            # The node may have been removed during a sleep.
            if cycle.view.nodes.get(node.name) is node:
                reasons = examiner.reasons(node)
                if best is None or (distance(reasons), node.name) < best[:2]:
                    best = distance(reasons), node.name, reasons
        await asyncio.sleep(_PAUSE_SECONDS)
        if best is None:
            return ""
        _, name, reasons = best
        return nearest_text(name, reasons) if reasons else ""
