"""Computes the desired default objects of API Priority and Fairness, and the Dangling condition.

As in Kubernetes, a default FlowSchema or PriorityLevelConfiguration is either *mandatory* ("exempt" and
"catch-all") or *suggested*. The control plane resets the spec of both sorts to the default, except that of
the exempt priority level. A user can prevent this for a suggested object by setting its annotation
AUTO_UPDATE (`apf.kubernetes.io/autoupdate-spec`) to "false".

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
# The spellings that Go's strconv.ParseBool accepts.
_BOOLEANS: Final = {
    **dict.fromkeys(("1", "t", "T", "true", "TRUE", "True"), True),
    **dict.fromkeys(("0", "f", "F", "false", "FALSE", "False"), False),
}


def _auto_update(obj: ApiObject) -> bool | None:
    return _BOOLEANS.get(obj.metadata.annotations.get(AUTO_UPDATE, ""))


def is_outdated_default(obj: ApiObject) -> bool:
    """Whether to delete an object that is not among the defaults of this Orchestra release.

    If its annotation AUTO_UPDATE is true, the control plane manages it, not a user. So it must be a default
    of another release, and is deleted.
    """
    return bool(_auto_update(obj))


def corrected_default(stored: ObjectWithSpec, default: ObjectWithSpec) -> ObjectWithSpec | None:
    """Returns a corrected copy of a stored default object, or None if it needs no correction.

    If a suggested object has no valid AUTO_UPDATE annotation, it is reset only if nobody has changed its
    spec, so that its generation is still 1.
    """
    annotated = _auto_update(stored)
    if stored.metadata.name in MANDATORY:
        is_auto_updated = True
    elif annotated is None:
        is_auto_updated = stored.metadata.generation == 1
    else:
        is_auto_updated = annotated
    wanted = copy.deepcopy(stored)
    if annotated != is_auto_updated:
        wanted.metadata.annotations[AUTO_UPDATE] = str(is_auto_updated).lower()
    # Users may set the concurrency shares of the exempt level, so its spec is never reset.
    is_exempt = isinstance(stored, flowcontrol.PriorityLevelConfiguration) and stored.spec.type == "Exempt"
    if is_auto_updated and not is_exempt and not same(stored.spec, default.spec):
        wanted.spec.CopyFrom(default.spec)
    return None if wanted == stored else wanted


def with_dangling_condition(
    schema: flowcontrol.FlowSchema, has_level: bool, now_ns: int
) -> flowcontrol.FlowSchema | None:
    """Returns a copy of a FlowSchema with the right Dangling condition, or None if it has that already.

    `has_level` is whether the priority level that the schema refers to exists.
    """
    level = schema.spec.priorityLevelConfiguration.name
    status, reason, end = (
        ("False", "Found", "and it exists")
        if has_level
        else ("True", "NotFound", "but there is no such object")
    )
    message = f'This FlowSchema references the PriorityLevelConfiguration object named "{level}" {end}'
    wanted = copy.deepcopy(schema)
    conditions = wanted.status.conditions
    condition = next((each for each in conditions if each.type == _DANGLING), None)
    if condition is None:
        condition = conditions.add(type=_DANGLING)
    if (condition.status, condition.reason, condition.message) == (status, reason, message):
        return None
    condition.status = status
    condition.reason = reason
    condition.message = message
    condition.lastTransitionTime.CopyFrom(time_from_ns(now_ns))
    return wanted
