"""The scale subresource of kinds that have replicas. A custom object needs its version, `form`, for that."""

from typing import Any, Final

from orchestra.base.errors import BadRequest, InternalError, NotFound, PreconditionFailed, Violation, invalid
from orchestra.objects.codec.content import content_of, encoded_content
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import ApiObject, Kind, kind_of
from orchestra.objects.kinds.resources import Resource
from orchestra.objects.strategies.strategy import strategy_of
from orchestra.objects.workloads.scale_to_zero import ASLEEP, STAYS_DOWN, waking_replicas
from orchestra.pb import autoscaling

# The replicas in the Scale of a custom object that has none. A write has to replace them.
_UNSET: Final = -(2**31)


def check_scalable(kind: Kind | Resource, name: str) -> None:
    """Raises NotFound for a kind that cannot be scaled."""
    if not kind.scalable:
        raise NotFound(f'{kind.resource} have no subresource "scale"', kind=kind.resource, name=name)


def shown_scale(obj: ApiObject, form: Any) -> autoscaling.Scale:
    """The scale that a get returns. Raises: InternalError for a custom object without replicas."""
    scale = scale_of(obj, form)
    if scale.spec.replicas == _UNSET:
        raise InternalError(f'Internal error occurred: the spec replicas field "{form.scale}" does not exist')
    return scale


def scale_of(obj: Any, form: Any = None) -> autoscaling.Scale:
    """The object's scale."""
    scale = autoscaling.Scale()
    metadata = obj.metadata
    for field in ("name", "namespace", "uid", "resourceVersion"):
        setattr(scale.metadata, field, getattr(metadata, field))
    scale.metadata.creationTimestamp.CopyFrom(metadata.creationTimestamp)
    if not kind_of(obj).is_built_in:
        replicas = form.scale.replicas(content := content_of(obj))
        scale.spec.replicas = _UNSET if replicas is None else replicas
        scale.status.replicas, scale.status.selector = form.scale.status(content)
        return scale
    scale.spec.replicas = obj.spec.replicas
    scale.status.replicas = obj.status.replicas
    scale.status.selector = strategy_of(kind_of(obj)).pod_selector(obj) or ""
    return scale


def scaled(old: Any, scale: autoscaling.Scale, current_replicas: int | None, form: Any = None) -> Any:
    """A copy of `old` with the scale's replicas, and with its resourceVersion and uid as preconditions.

    Raises: PreconditionFailed when `current_replicas` is not what the object has; Invalid.
    """
    obj = copy_of(old)
    kind = kind_of(obj)
    name = obj.metadata.name
    if scale.spec.replicas < 0 and kind.is_built_in:
        violation = Violation(
            "spec.replicas", f"Invalid value: {scale.spec.replicas}: must be greater than or equal to 0"
        )
        raise invalid("Scale", name, [violation])
    if current_replicas is not None and (had := scale_of(old, form).spec.replicas) != current_replicas:
        raise PreconditionFailed(
            f'{kind.resource} "{name}" was not scaled: expected replicas to be {current_replicas}, '
            f"was {max(had, 0)}",
            kind=kind.resource,
            name=name,
        )
    if scale.metadata.resourceVersion:
        obj.metadata.resourceVersion = scale.metadata.resourceVersion
    if scale.metadata.uid:
        obj.metadata.uid = scale.metadata.uid
    if kind.is_built_in:
        obj.spec.replicas = scale.spec.replicas
        if waking_replicas(obj):
            obj.metadata.annotations[ASLEEP] = STAYS_DOWN
        return obj
    if scale.spec.replicas == _UNSET:
        raise BadRequest(f'the spec replicas field "{form.scale}" cannot be empty')
    form.scale.set_replicas(content := content_of(obj), scale.spec.replicas)
    obj.content = encoded_content(content)
    obj.ClearField("schemaHash")
    return obj
