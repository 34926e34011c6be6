"""Builds the Kubernetes Events that the agent sends.

The master names each Event, sets its times and counts its repetitions.
"""

from typing import TypeAlias

from orchestra.pb import core, storage
from orchestra_agent.pod_model.lifecycle.instructions import RecordEvent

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


def build_event(about: _Involved | None, event: RecordEvent, node: str) -> core.Event:
    """Returns the Event to send. `about` is the involved object, or None for the node, whose name is
    `node`.
    """
    built = core.Event(reason=event.reason, message=event.message[:_MESSAGE_MAX], type=event.type)
    if event.times > 1:
        # The control plane adds `series.count` to its own total, or 1 if that is unset.
        built.series.count = min(event.times, _COUNT_MAX)
    reference = built.involvedObject
    reference.apiVersion = "v1"
    if about is None:
        reference.kind = "Node"
        reference.name = node
        return built
    reference.kind = about.DESCRIPTOR.name
    reference.namespace = about.metadata.namespace
    reference.name = about.metadata.name
    reference.uid = about.metadata.uid
    if event.container and isinstance(about, core.Pod):
        reference.fieldPath = f"spec.{_field_of(about, event.container)}{{{event.container}}}"
    return built
