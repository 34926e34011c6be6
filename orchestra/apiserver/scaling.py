"""The scale subresource: converts between an object with replicas and its `autoscaling/v1` Scale.

Built-in kinds have `spec.replicas`. A custom object keeps its replicas at paths that its
CustomResourceDefinition declares for each API version. The parameter `version` is the requested API version
of a custom kind (a `CustomVersion`), and is ignored for built-in kinds.
"""

from typing import Any, Final

from orchestra.base.errors import BadRequest, InternalError, NotFound, PreconditionFailed, Violation, invalid
from orchestra.objects.codec.content import content_of, encoded_content
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import ApiObject, Kind, kind_of
from orchestra.objects.kinds.resources import Resource
from orchestra.objects.strategies.strategy import strategy_of
from orchestra.objects.workloads.scale_to_zero import ASLEEP, STAYS_DOWN, waking_replicas
from orchestra.pb import autoscaling

# Stands for a missing replicas field in the Scale of a custom object. It is never stored.
_UNSET_REPLICAS: Final = -(2**31)


def check_scalable(kind: Kind | Resource, name: str) -> None:
    """Raises NotFound for a kind, or one served version of it (a `Resource`), that cannot be scaled."""
    if not kind.scalable:
        raise NotFound(f'{kind.resource} have no subresource "scale"', kind=kind.resource, name=name)


def scale_for_get(obj: ApiObject, version: Any) -> autoscaling.Scale:
    """Returns the response to a GET of the scale.

    Raises: InternalError if a custom object has no replicas.
    """
    scale = scale_of(obj, version)
    if scale.spec.replicas == _UNSET_REPLICAS:
        raise InternalError(
            f'Internal error occurred: the spec replicas field "{version.scale}" does not exist'
        )
    return scale


def scale_of(obj: Any, version: Any = None) -> autoscaling.Scale:
    """Returns the Scale of a built-in or custom object."""
    scale = autoscaling.Scale()
    metadata = obj.metadata
    for field in ("name", "namespace", "uid", "resourceVersion"):
        setattr(scale.metadata, field, getattr(metadata, field))
    scale.metadata.creationTimestamp.CopyFrom(metadata.creationTimestamp)
    if not kind_of(obj).is_built_in:
        content = content_of(obj)
        replicas = version.scale.replicas(content)
        scale.spec.replicas = _UNSET_REPLICAS if replicas is None else replicas
        scale.status.replicas, scale.status.selector = version.scale.status(content)
        return scale
    scale.spec.replicas = obj.spec.replicas
    scale.status.replicas = obj.status.replicas
    scale.status.selector = strategy_of(kind_of(obj)).pod_selector(obj) or ""
    return scale


def with_scale(old: Any, scale: autoscaling.Scale, current_replicas: int | None, version: Any = None) -> Any:
    """Returns a copy of `old` with the replicas of `scale`.

    The copy also gets the resourceVersion and the uid of `scale`, if set, which the update then checks.

    Raises: PreconditionFailed if `current_replicas` is given and differs from the object's; Invalid.
    """
    obj = copy_of(old)
    kind = kind_of(obj)
    name = obj.metadata.name
    if scale.spec.replicas < 0 and kind.is_built_in:
        violation = Violation(
            "spec.replicas", f"Invalid value: {scale.spec.replicas}: must be greater than or equal to 0"
        )
        raise invalid("Scale", name, [violation])
    if current_replicas is not None:
        actual = scale_of(old, version).spec.replicas
        if actual != current_replicas:
            raise PreconditionFailed(
                f'{kind.resource} "{name}" was not scaled: expected replicas to be {current_replicas}, '
                f"was {max(actual, 0)}",
                kind=kind.resource,
                name=name,
            )
    if scale.metadata.resourceVersion:
        obj.metadata.resourceVersion = scale.metadata.resourceVersion
    if scale.metadata.uid:
        obj.metadata.uid = scale.metadata.uid
    if kind.is_built_in:
        obj.spec.replicas = scale.spec.replicas
        if waking_replicas(obj) > 0:
            # The user has asked for zero replicas, so a connection must not wake the workload.
            obj.metadata.annotations[ASLEEP] = STAYS_DOWN
        return obj
    if scale.spec.replicas == _UNSET_REPLICAS:
        raise BadRequest(f'the spec replicas field "{version.scale}" cannot be empty')
    content = content_of(obj)
    version.scale.set_replicas(content, scale.spec.replicas)
    obj.content = encoded_content(content)
    # This makes pruning and defaulting run again for the changed content.
    obj.ClearField("schemaHash")
    return obj
