"""Reads and watches the workload of an evicted pod, to see when the pod has been replaced.

Here, "controller" and "owner" both mean the API object that owns the pod, such as a ReplicaSet.
"""

import asyncio
import contextlib
from collections.abc import Callable
from typing import Any, Final

from orchestra.base.errors import DeadlineExceeded, Expired, NotFound, Unavailable
from orchestra.client.client import Client
from orchestra.objects.kinds import POD, REPLICATION_CONTROLLER, Kind
from orchestra.objects.workloads.replacements import PodOwner, Workload

# Only the pods are watched. The controller is read again at this interval, to notice changes such as fewer
# replicas.
_OWNER_POLL_SECONDS: Final = 2.0
# How many times in a row `until` retries after a timeout, or after finding the API server unavailable.
UNANSWERED_MAX: Final = 3


class WorkloadReader:
    """Reads one controller object and its pods. `owner` has that object's namespace, name and uid."""

    def __init__(self, client: Client, kind: Kind[Any], owner: PodOwner) -> None:
        self._client = client
        self._kind = kind
        self._owner = owner
        # The label selector and the resourceVersion of the last list of pods, from which the watch continues.
        self._labels = ""
        self._revision = 0

    async def read(self) -> Workload | None:
        """Returns the controller with its pods, or None if the controller is gone."""
        namespace = self._owner.namespace
        try:
            owner = await self._client.get(self._kind, namespace, self._owner.name)
        except NotFound:
            return None
        if owner.metadata.uid != self._owner.uid:
            return None
        selector = owner.spec.selector
        labels = selector if self._kind is REPLICATION_CONTROLLER else selector.matchLabels
        self._labels = ",".join(f"{key}={value}" for key, value in labels.items())
        pods = await self._client.list(POD, namespace, labels=self._labels)
        self._revision = pods.revision
        return Workload(owner, pods.items)

    async def until(self, holds: Callable[[Workload], bool]) -> Workload | None:
        """Waits until `holds(workload)` is true, and returns the workload. None if the controller is gone."""
        unanswered = 0
        while True:
            try:
                workload = await self.read()
                if workload is None or holds(workload):
                    return workload
                await self._wait_for_pod_change()
                unanswered = 0
            except (Unavailable, DeadlineExceeded):
                unanswered += 1
                if unanswered > UNANSWERED_MAX:
                    raise

    async def _wait_for_pod_change(self) -> None:
        """Waits until a pod has changed since the last `read`, but for at most _OWNER_POLL_SECONDS."""
        watch = self._client.watch(POD, self._owner.namespace, labels=self._labels, revision=self._revision)
        # Expired means that the revision is too old to watch from. The caller then lists the pods again.
        with contextlib.suppress(TimeoutError, Expired):
            async with asyncio.timeout(_OWNER_POLL_SECONDS), watch:
                async for event in watch:
                    # A BOOKMARK event has no object.
                    if event.obj is not None:
                        return
