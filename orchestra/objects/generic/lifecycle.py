"""Computes the object that a create, an update or a pod's binding to a node stores.

A create runs `defaults.set_defaults`, `prepare_create` and `validation.validate_create`. An update runs
`set_defaults`, `prepare_update`, and `validate_update` or `validate_status_update`. No function here changes
the object that it is given.

Large objects are prepared in a worker thread. Each copy or comparison of one holds the GIL for tens of
milliseconds, so `yield_to_loop_thread` briefly gives the GIL to the event loop's thread between such steps.
"""

from collections.abc import Callable
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final, cast

from orchestra.base.errors import BadRequest, Conflict, NotFound
from orchestra.base.offloading import yield_to_loop_thread
from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.codec.zero_values import keep_representation, same
from orchestra.objects.copying import copy_field, copy_of
from orchestra.objects.generic.defaults import with_defaults
from orchestra.objects.kinds import POD, Kind, ObjectT, kind_of
from orchestra.objects.strategies.strategy import strategy_of
from orchestra.objects.times import time_from_ns
from orchestra.objects.validation.workload.scale_to_zero import SCALE_TO_ZERO_KINDS
from orchestra.objects.workloads.scale_to_zero import ASLEEP
from orchestra.pb import core, meta

if TYPE_CHECKING:
    from orchestra.objects.kinds.families import ObjectWithStatus


NAMESPACE_DEFAULT = "default"

GENERATED_NAME_LENGTH_MAX = 63
GENERATED_SUFFIX_LENGTH = 5
# Without vowels and look-alikes, so that suffixes form no words.
SUFFIX_ALPHABET = "bcdfghjklmnpqrstvwxz2456789"

# Metadata that a create clears, so that the client's values are not stored.
_SERVER_ONLY: Final = (
    "selfLink",
    "resourceVersion",
    "deletionTimestamp",
    "deletionGracePeriodSeconds",
    "generation",
    "managedFields",
)
# Metadata that an update always takes from the stored object.
_KEPT_BY_UPDATE = (
    "uid",
    "resourceVersion",
    "generation",
    "creationTimestamp",
    "deletionTimestamp",
    "deletionGracePeriodSeconds",
)


def has_spec(kind: Kind) -> bool:
    """Whether objects of the kind have a `spec`."""
    return "spec" in kind.message.DESCRIPTOR.fields_by_name


def generate_name(base: str, suffix: str) -> str:
    """Returns the name for `generateName: base`. The base is truncated so that the name fits a DNS label."""
    return base[: GENERATED_NAME_LENGTH_MAX - len(suffix)] + suffix


def random_suffix(choices: Callable[..., list[str]]) -> str:
    """Returns the suffix of a generated name. Pass `rng.choices`, where `rng` is a `random.Random`."""
    return "".join(choices(SUFFIX_ALPHABET, k=GENERATED_SUFFIX_LENGTH))


def prepare_create(obj: ObjectT, *, now_ns: int, uid: str, name_suffix: str) -> ObjectT:
    """Returns the object that a create stores: with a name and a uid, and without server-only fields.

    name_suffix: completes a generateName (`GENERATED_SUFFIX_LENGTH` characters).
    """
    kind = kind_of(obj)
    created = copy_of(obj)
    yield_to_loop_thread()
    metadata = created.metadata
    if kind.namespaced:
        metadata.namespace = metadata.namespace or NAMESPACE_DEFAULT
    else:
        metadata.ClearField("namespace")
    if not metadata.name and metadata.generateName:
        metadata.name = generate_name(metadata.generateName, name_suffix)
    for field in _SERVER_ONLY:
        metadata.ClearField(field)
    metadata.uid = uid
    metadata.creationTimestamp.CopyFrom(time_from_ns(now_ns))
    if _has_generation(kind):
        metadata.generation = 1
    if kind.has_status and not strategy_of(kind).keeps_status_on_create:
        status = cast("ObjectWithStatus", created).status
        status.Clear()
        status.SetInParent()
    strategy_of(kind).prepare_create(created, now_ns)
    return created


def prepare_update(new: ObjectT, old: ObjectT, *, subresource: str, now_ns: int) -> ObjectT:
    """Returns the object that an update of `old` stores. It equals `old` if nothing changes.

    subresource: "" updates all but the status, and "status" only the status. Any other value is a subresource
    that the kind's strategy declares and that writes a part of the spec, such as a pod's "resize".

    Raises: Conflict when `new` has another uid or resourceVersion than `old`; NotFound when the kind has no
    such subresource.
    """
    kind = kind_of(old)
    check_same_object(kind, old.metadata, new.metadata.uid, new.metadata.resourceVersion)
    check_has_subresource(kind, subresource, old.metadata.name)
    updated: ObjectT
    if not subresource:
        updated = _all_but_status_replaced(kind, new, old, now_ns)
        return updated
    if subresource == "status":
        updated = _status_replaced(kind, new, old)
    else:
        updated = _subresource_fields_replaced(kind, new, old, subresource)
    strategy_of(kind).set_subresource_timestamps(updated, old, now_ns)
    return updated


def check_has_subresource(kind: Kind, subresource: str, name: str) -> None:
    """Raises NotFound when objects of the kind have no such subresource."""
    if not subresource or (subresource == "status" and kind.has_status):
        return
    if subresource not in strategy_of(kind).subresources:
        raise NotFound(f'{kind.resource} have no subresource "{subresource}"', kind=kind.resource, name=name)


def check_same_object(kind: Kind, old: meta.ObjectMeta, uid: str, resource_version: str = "") -> None:
    """Raises Conflict if a write names another uid or resourceVersion than the stored object has."""
    if uid and uid != old.uid:
        raise _conflict(kind, old.name, f"uid in precondition: {uid}, uid in object: {old.uid}")
    if resource_version and old.resourceVersion and resource_version != old.resourceVersion:
        raise _conflict(
            kind,
            old.name,
            "the object has been modified; please apply your changes to the latest version and try again",
        )


def _conflict(kind: Kind, name: str, why: str) -> Conflict:
    return Conflict(
        f'Operation cannot be fulfilled on {kind.resource} "{name}": {why}', kind=kind.resource, name=name
    )


# The next helpers take `Any`, because only `kind` shows whether the objects have a spec or a status.
def _status_replaced(kind: Kind, new: Any, old: Any) -> Any:
    """Returns a copy of `old` with the status of `new`."""
    updated = copy_of(old)
    yield_to_loop_thread()
    if same(new.status, old.status):
        return updated
    updated.status.CopyFrom(new.status)
    strategy_of(kind).prepare_status_update(updated, old)
    return updated


def _subresource_fields_replaced(kind: Kind, new: Any, old: Any, subresource: str) -> Any:
    """Returns a copy of `old` with the fields of `new` that the subresource writes."""
    updated = copy_of(old)
    part = strategy_of(kind).subresources[subresource]
    part.copy(target=updated, source=new)
    keep_representation(updated, old)
    if part.changes_generation and updated.spec != old.spec:
        updated.metadata.generation = old.metadata.generation + 1
    return updated


def _all_but_status_replaced(kind: Kind, new: Any, old: Any, now_ns: int) -> Any:
    """Returns a copy of `new` with the status of `old`, and with its metadata fields in _KEPT_BY_UPDATE."""
    updated = copy_of(new)
    yield_to_loop_thread()
    metadata = updated.metadata
    if kind.namespaced and not metadata.namespace:
        metadata.namespace = old.metadata.namespace
    metadata.ClearField("selfLink")
    metadata.ClearField("managedFields")
    for field in _KEPT_BY_UPDATE:
        copy_field(field, metadata, old.metadata)
    if kind.has_status:
        copy_field("status", updated, old)
    keep_representation(updated, old)
    yield_to_loop_thread()
    strategy = strategy_of(kind)
    strategy.prepare_update(updated, old, now_ns)
    if kind in SCALE_TO_ZERO_KINDS and (ASLEEP in old.metadata.annotations or ASLEEP in metadata.annotations):
        # Orchestra can scale an idle workload to zero, and records its replicas in the annotation ASLEEP.
        # An update that sets the replicas removes that annotation. One that changes the pod template removes
        # it too, and restores the recorded replicas.
        from orchestra.objects.workloads.scale_to_zero_updates import update_sleep_state

        update_sleep_state(updated, old)
    if has_spec(kind) and updated.spec != old.spec and same(updated.spec, with_defaults(old).spec):
        # The only differences are defaults that were introduced after the object was stored.
        updated.spec.CopyFrom(old.spec)
    yield_to_loop_thread()
    if _has_generation(kind) and (
        _content_differs(kind, updated, old) or strategy.is_new_generation(updated, old)
    ):
        metadata.generation = old.metadata.generation + 1
    yield_to_loop_thread()
    return updated


def _has_generation(kind: Kind) -> bool:
    """Whether the kind uses metadata.generation. Kinds with a spec do, unless the strategy overrides that."""
    declared = strategy_of(kind).has_generation
    return has_spec(kind) if declared is None else declared


def _content_differs(kind: Kind, new: Any, old: Any) -> bool:
    if has_spec(kind):
        return bool(new.spec != old.spec)
    left = copy_of(new)
    right = copy_of(old)
    left.ClearField("metadata")
    right.ClearField("metadata")
    return bool(left != right)


def prepare_binding(pod: core.Pod, node_name: str, *, now_ns: int) -> core.Pod:
    """Returns a copy of the pod that is bound to the node, with the condition PodScheduled true.

    Raises: Conflict if the pod has a node or scheduling gates, or is being deleted; BadRequest without a node
    name.
    """
    if not node_name:
        raise BadRequest("a binding needs the name of a node: set target.name")
    name = pod.metadata.name
    if pod.metadata.HasField("deletionTimestamp"):
        raise _conflict(POD, name, f"pod {name} is being deleted, cannot be assigned to a node")
    if pod.spec.nodeName:
        raise _conflict(POD, name, f'pod {name} is already assigned to node "{pod.spec.nodeName}"')
    if pod.spec.schedulingGates:
        raise _conflict(POD, name, f"pod {name} has non-empty .spec.schedulingGates")
    bound: core.Pod = copy_of(pod)
    bound.spec.nodeName = node_name
    status = bound.status
    scheduled = _scheduled_status(now_ns // NS_PER_SECOND)
    status.ClearField("nominatedNodeName")
    if conditions := pod.status.conditions[:]:
        previous = next((each for each in conditions if each.type == "PodScheduled"), None)
        if previous is not None and previous.status == "True" and previous.HasField("lastTransitionTime"):
            scheduled = copy_of(scheduled)
            scheduled.conditions[0].lastTransitionTime.CopyFrom(previous.lastTransitionTime)
        status.ClearField("conditions")
        status.conditions.extend(each for each in conditions if each.type != "PodScheduled")
    status.MergeFrom(scheduled)
    return bound


@lru_cache(1)
def _scheduled_status(seconds: int) -> core.PodStatus:
    """Returns a status with only PodScheduled, true since this time. It is cached, so do not change it."""
    since = meta.Time(seconds=seconds)
    return core.PodStatus(
        conditions=[core.PodCondition(type="PodScheduled", status="True", lastTransitionTime=since)]
    )
