"""Builds the agent's Kubernetes Events. A repeated event raises the count of the first one."""

import os
from collections import OrderedDict
from dataclasses import replace

from orchestra.base.clock import Clock
from orchestra.objects.times import time_from_ns
from orchestra.pb import core
from orchestra_agent.pod_model.lifecycle.instructions import RecordEvent

_KEYS_MAX = 1024
_NAME_MAX = 230
_TIMES_MAX = 2**31 - 1
# The limit of events.k8s.io/v1.
_MESSAGE_MAX = 1024


def _field_of(pod: core.Pod, container: str) -> str:
    """The list of the pod's spec that has the container."""
    if any(found.name == container for found in pod.spec.initContainers):
        return "initContainers"
    if any(found.ephemeralContainerCommon.name == container for found in pod.spec.ephemeralContainers):
        return "ephemeralContainers"
    return "containers"


class EventCorrelator:
    """The events of one agent. Bound: remembers the 1,024 newest different ones."""

    def __init__(self, node: str, clock: Clock) -> None:
        self._node = node
        self._clock = clock
        self._known: OrderedDict[tuple[str, ...], core.Event] = OrderedDict()

    def event(self, about: core.Pod | core.Service | None, event: RecordEvent) -> core.Event:
        """The Event to send. about: None for the node itself."""
        event = replace(event, message=event.message[:_MESSAGE_MAX])
        uid = about.metadata.uid if about is not None else ""
        key = (uid, event.container, event.type, event.reason, event.message)
        now = time_from_ns(self._clock.wall_ns())
        known = self._known.get(key)
        if known is None:
            known = self._new(about, event) if about is not None else self._about_node(event)
            known.firstTimestamp.CopyFrom(now)
            self._known[key] = known
            if len(self._known) > _KEYS_MAX:
                self._known.popitem(last=False)
        known.count += 1
        known.lastTimestamp.CopyFrom(now)
        copy = core.Event()
        copy.CopyFrom(known)
        if event.times > 1:
            # The leader keeps its own count, and adds that of a series to it.
            copy.series.count = min(event.times, _TIMES_MAX)
        return copy

    def _about_node(self, event: RecordEvent) -> core.Event:
        node = core.Pod()
        node.metadata.name = self._node
        node.metadata.namespace = "default"
        found = self._new(node, event)
        found.involvedObject.Clear()
        found.involvedObject.kind = "Node"
        found.involvedObject.apiVersion = "v1"
        found.involvedObject.name = self._node
        return found

    def _new(self, of: core.Pod | core.Service, event: RecordEvent) -> core.Event:
        meta = of.metadata
        found = core.Event(reason=event.reason, message=event.message, type=event.type, count=0)
        found.metadata.namespace = meta.namespace
        found.metadata.name = f"{meta.name[:_NAME_MAX]}.{os.urandom(8).hex()}"
        about = found.involvedObject
        about.kind = "Pod" if isinstance(of, core.Pod) else "Service"
        about.apiVersion = "v1"
        about.namespace = meta.namespace
        about.name = meta.name
        about.uid = meta.uid
        if event.container and isinstance(of, core.Pod):
            about.fieldPath = f"spec.{_field_of(of, event.container)}{{{event.container}}}"
        found.source.component = found.reportingComponent = "kubelet"
        found.source.host = found.reportingInstance = self._node
        return found
