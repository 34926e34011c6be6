"""What the default FlowSchemas and priority levels should be, and the condition Dangling.

Source: k8s.io/kubernetes/pkg/registry/flowcontrol/ensurer.
"""

import copy
from typing import Final

from orchestra.objects.codec.zero_values import same
from orchestra.objects.kinds import ApiObject
from orchestra.objects.kinds.families import ObjectWithSpec
from orchestra.objects.policies.flow_defaults import AUTO_UPDATE, MANDATORY
from orchestra.objects.times import time_from_ns
from orchestra.pb import flowcontrol

_DANGLING: Final = "Dangling"
# Go's spellings.
_BOOLEANS: Final = {
    **dict.fromkeys(("1", "t", "T", "true", "TRUE", "True"), True),
    **dict.fromkeys(("0", "f", "F", "false", "FALSE", "False"), False),
}


def _auto_update(obj: ApiObject) -> bool | None:
    return _BOOLEANS.get(obj.metadata.annotations.get(AUTO_UPDATE, ""))


def is_outdated_default(obj: ApiObject) -> bool:
    """Whether an object that is no default says that the masters own it, as one of another release does."""
    return bool(_auto_update(obj))


def revised(stored: ObjectWithSpec, default: ObjectWithSpec) -> ObjectWithSpec | None:
    """Returns a default object as it should be, or None if it is so.

    A user takes over a suggested object with the annotation. Without one, an unchanged spec is the masters'.
    """
    said = _auto_update(stored)
    is_ours = stored.metadata.name in MANDATORY or (stored.metadata.generation == 1 if said is None else said)
    wanted = copy.deepcopy(stored)
    if said != is_ours:
        wanted.metadata.annotations[AUTO_UPDATE] = str(is_ours).lower()
    # Users may set the shares of the exempt level.
    is_exempt = isinstance(stored, flowcontrol.PriorityLevelConfiguration) and stored.spec.type == "Exempt"
    if is_ours and not is_exempt and not same(stored.spec, default.spec):
        wanted.spec.CopyFrom(default.spec)
    return None if wanted == stored else wanted


def with_dangling(
    schema: flowcontrol.FlowSchema, has_level: bool, now_ns: int
) -> flowcontrol.FlowSchema | None:
    """Returns a FlowSchema with the condition that says if its level exists, or None if it has that."""
    level = schema.spec.priorityLevelConfiguration.name
    status, reason, end = (
        ("False", "Found", "and it exists")
        if has_level
        else ("True", "NotFound", "but there is no such object")
    )
    message = f'This FlowSchema references the PriorityLevelConfiguration object named "{level}" {end}'
    wanted = copy.deepcopy(schema)
    conditions = wanted.status.conditions
    one = next((each for each in conditions if each.type == _DANGLING), None) or conditions.add(
        type=_DANGLING
    )
    if (one.status, one.reason, one.message) == (status, reason, message):
        return None
    one.status = status
    one.reason = reason
    one.message = message
    one.lastTransitionTime.CopyFrom(time_from_ns(now_ns))
    return wanted
