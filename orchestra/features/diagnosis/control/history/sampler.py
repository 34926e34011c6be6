"""Collects resource usage from the nodes, on the leader, for the plots of the dashboard's history.

In each "round" the sampler asks every agent for one "reading" for each of its pods: that pod's usage since
the previous round. It stores a sample for each pod and node, and the sums for each top-level workload, each
namespace and the cluster.
"""

import asyncio
import math
from collections.abc import Sequence
from typing import Final

from orchestra.aio.time_slicing import yield_if_due
from orchestra.base.clock import Clock
from orchestra.base.steps import batches
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.agents.hub import AgentHub
from orchestra.features.diagnosis.control.history.series import (
    CLUSTER,
    POD_KIND,
    SeriesSubject,
    UsageSample,
    pack,
)
from orchestra.features.diagnosis.control.history.storage import ClusterHistory
from orchestra.objects import kinds
from orchestra.objects.workloads.applications import ObjectName, application_of
from orchestra.pb import metrics_v1_pb2 as metrics

# At most this many agents are asked per second, so a round takes five minutes at 5,000 nodes.
_NODES_PER_SECOND: Final = 17
# At most this many readings of one node are used.
_READINGS_MAX: Final = 2000
# The time until the first round. The time between rounds then doubles up to `interval_seconds`. It starts
# short so that a new cluster soon has plots.
_FIRST_PAUSE_SECONDS: Final = 5.0


class UsageSampler:
    """Samples for one term of leadership."""

    def __init__(self, history: ClusterHistory, hub: AgentHub, clock: Clock, interval_seconds: float) -> None:
        self._history = history
        self._hub = hub
        self._clock = clock
        self._interval_seconds = interval_seconds
        # The current round's sums for workloads, namespaces and the cluster.
        self._sums: dict[SeriesSubject, UsageSample] = {}
        # The results of `_workload_of` in the current round.
        self._workloads: dict[ObjectName, SeriesSubject] = {}

    async def run(self) -> None:
        """Samples until it is cancelled."""
        loop = asyncio.get_running_loop()
        began = loop.time()
        pause = _FIRST_PAUSE_SECONDS
        while True:
            pause = min(pause, self._interval_seconds)
            await asyncio.sleep(began + pause - loop.time())
            began = loop.time()
            pause = pause * 2
            await self.sample()

    async def sample(self) -> None:
        """Makes one round over all nodes."""
        loop = asyncio.get_running_loop()
        self._sums = {}
        self._workloads = {}
        began = loop.time()
        for number, nodes in enumerate(
            batches(self._hub.informers.of(kinds.NODE).names(), _NODES_PER_SECOND)
        ):
            # One batch per second.
            await asyncio.sleep(began + number - loop.time())
            await asyncio.gather(*map(self._sample_node, nodes))
        for workload in dict.fromkeys(self._workloads.values()):
            await yield_if_due()
            _, namespace, _ = workload
            self._add_to((kinds.NAMESPACE.kind, "", namespace), self._sums[workload])
        now = self._now()
        for subject, total in self._sums.items():
            await yield_if_due()
            self._history.series.add(subject, pack(total._replace(time=now)))
        self._sums = {}
        self._history.end_round(now)

    def _now(self) -> int:
        return self._clock.wall_ns() // NS_PER_SECOND

    async def _sample_node(self, node: str) -> None:
        if (session := self._hub.session(node)) is None:
            return
        # `report` is None if the agent does not answer in time.
        report = await self._hub.usage_queries.ask(session, detail=metrics.READINGS)
        readings: Sequence[metrics.Reading] = report.readings[:_READINGS_MAX] if report else ()
        now = self._now()
        pods = self._hub.informers.of(kinds.POD)
        node_sample = UsageSample(time=now)
        # The node's own CPU and memory usage come with its agent's last heartbeat.
        if (heartbeat := self._hub.usage(node)) is not None:
            node_sample = UsageSample(now, heartbeat.cpu_millis / 1000, heartbeat.memory_bytes)
        for reading in readings:
            await yield_if_due()
            sample = _sample_of(reading, now)
            if not reading.name:
                # A reading without a name has the node's network traffic.
                node_sample = node_sample.plus(sample)
            elif pods.revision_of((reading.namespace, reading.name)) is not None:
                # The pod has a resourceVersion in the informer's cache, so it still exists. The node's
                # `restarts` is the sum of its pods' container restarts since the last reading.
                if sample.restarts:
                    node_sample = node_sample._replace(restarts=node_sample.restarts + sample.restarts)
                self._add_pod(reading, sample)
        self._history.series.add((kinds.NODE.kind, "", node), pack(node_sample))
        self._add_to(CLUSTER, node_sample)

    def _add_pod(self, reading: metrics.Reading, sample: UsageSample) -> None:
        namespace = reading.namespace
        subject = (POD_KIND, namespace, reading.name)
        # In a large cluster, most pods have no series.
        if self._history.series.has_room_for(subject):
            self._history.series.add(subject, pack(sample))
        owner = ObjectName(namespace, reading.owner_name, reading.owner_kind, reading.owner_group)
        # A workload's sum is added to that of its namespace at the end of the round.
        self._add_to(self._workload_of(owner) or (kinds.NAMESPACE.kind, "", namespace), sample)

    def _workload_of(self, owner: ObjectName) -> SeriesSubject | None:
        """Returns the top-level workload of a pod's owner, or None if the owner is no existing workload."""
        if (subject := self._workloads.get(owner)) is not None:
            return subject
        informers = self._hub.informers
        kind = owner.workload
        if kind is None or informers.of(kind).revision_of((owner.namespace, owner.name)) is None:
            return None
        top_level = application_of(owner, informers.find)
        subject = self._workloads[owner] = (top_level.kind, owner.namespace, top_level.name)
        return subject

    def _add_to(self, subject: SeriesSubject, sample: UsageSample) -> None:
        before = self._sums.get(subject)
        self._sums[subject] = sample if before is None else before.plus(sample)


def _sample_of(reading: metrics.Reading, now: int) -> UsageSample:
    # NaN stands for a value that was not measured.
    cores, memory, received, sent = (
        getattr(reading, field) if reading.HasField(field) else math.nan
        for field in ("cores", "memory_bytes", "received_bytes_per_second", "sent_bytes_per_second")
    )
    return UsageSample(now, cores, memory, received, sent, reading.restarts)
