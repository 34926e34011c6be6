"""Builds the Kubernetes Events that the node agent sends, like client-go's EventCorrelator.

When an Event repeats, the first Event's name is reused and its `count` increases. `daemon/reporter.py` sends
the results to the control plane, which ignores the name and the `count`: it names the Event and counts its
repetitions itself.
"""

import os
from collections import OrderedDict
from dataclasses import replace
from typing import TypeAlias

from orchestra.base.clock import Clock
from orchestra.objects.times import time_from_ns
from orchestra.pb import core, storage
from orchestra_agent.pod_model.lifecycle.instructions import RecordEvent

_CACHED_EVENTS_MAX = 1024
# An Event's name is the object's name and a random suffix, which together must fit in 253 characters.
_NAME_MAX = 230
# A count is an int32.
_COUNT_MAX = 2**31 - 1
# The limit that the API events.k8s.io/v1 sets for a message.
_MESSAGE_MAX = 1024

_Involved: TypeAlias = core.Pod | core.Service | storage.PersistentVolumeClaim


def _field_of(pod: core.Pod, container: str) -> str:
    """Returns the name of the field in the pod's spec that lists the container."""
    if any(each.name == container for each in pod.spec.initContainers):
        return "initContainers"
    if any(each.ephemeralContainerCommon.name == container for each in pod.spec.ephemeralContainers):
        return "ephemeralContainers"
    return "containers"


class EventCorrelator:
    """Builds the Events of one agent. It remembers the 1,024 newest distinct Events, to count repetitions."""

    def __init__(self, node: str, clock: Clock) -> None:
        self._node = node
        self._clock = clock
        # By (the object's uid, container, type, reason, message), the oldest first.
        self._cache: OrderedDict[tuple[str, ...], core.Event] = OrderedDict()

    def event(self, about: _Involved | None, event: RecordEvent) -> core.Event:
        """Returns the Event to send. `about` is the involved object, or None for the node itself.

        `event` is the request to record it, with its type, reason, message, container name (or ""), and the
        number of new occurrences (`times`).
        """
        event = replace(event, message=event.message[:_MESSAGE_MAX])
        uid = about.metadata.uid if about is not None else ""
        key = (uid, event.container, event.type, event.reason, event.message)
        now = time_from_ns(self._clock.wall_ns())
        cached = self._cache.get(key)
        if cached is None:
            cached = self._new_event(about, event) if about is not None else self._new_node_event(event)
            cached.firstTimestamp.CopyFrom(now)
            self._cache[key] = cached
            if len(self._cache) > _CACHED_EVENTS_MAX:
                self._cache.popitem(last=False)
        cached.count += 1
        cached.lastTimestamp.CopyFrom(now)
        copy = core.Event()
        copy.CopyFrom(cached)
        if event.times > 1:
            # The control plane adds `series.count` to its own total, or 1 if that is unset.
            copy.series.count = min(event.times, _COUNT_MAX)
        return copy

    def _new_node_event(self, event: RecordEvent) -> core.Event:
        # A stand-in pod supplies the Event's name and namespace. The involved object is then replaced.
        stand_in = core.Pod()
        stand_in.metadata.name = self._node
        stand_in.metadata.namespace = "default"
        node_event = self._new_event(stand_in, event)
        node_event.involvedObject.Clear()
        node_event.involvedObject.kind = "Node"
        node_event.involvedObject.apiVersion = "v1"
        node_event.involvedObject.name = self._node
        return node_event

    def _new_event(self, involved: _Involved, event: RecordEvent) -> core.Event:
        meta = involved.metadata
        new_event = core.Event(reason=event.reason, message=event.message, type=event.type, count=0)
        new_event.metadata.namespace = meta.namespace
        new_event.metadata.name = f"{meta.name[:_NAME_MAX]}.{os.urandom(8).hex()}"
        reference = new_event.involvedObject
        reference.kind = involved.DESCRIPTOR.name
        reference.apiVersion = "v1"
        reference.namespace = meta.namespace
        reference.name = meta.name
        reference.uid = meta.uid
        if event.container and isinstance(involved, core.Pod):
            reference.fieldPath = f"spec.{_field_of(involved, event.container)}{{{event.container}}}"
        new_event.source.component = new_event.reportingComponent = "kubelet"
        new_event.source.host = new_event.reportingInstance = self._node
        return new_event
