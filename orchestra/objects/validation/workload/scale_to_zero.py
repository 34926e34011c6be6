"""Validates the annotations for scale to zero, and warns where they have no effect.

See docs/how-to/scale-to-zero.md.
"""

import re
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Final, cast

from orchestra.base.errors import Violation
from orchestra.base.units import NS_PER_MS
from orchestra.objects.kinds import (
    DEPLOYMENT,
    REPLICA_SET,
    REPLICATION_CONTROLLER,
    SERVICE,
    STATEFUL_SET,
    ApiObject,
    Kind,
    kind_of,
)
from orchestra.objects.kinds.families import ScalableObject
from orchestra.objects.times import parse_duration_ns
from orchestra.objects.validation.violations import FieldErrors
from orchestra.objects.workloads.scale_to_zero import ASLEEP, SLEEP_AFTER, parse_replicas
from orchestra.pb import core

if TYPE_CHECKING:
    from orchestra.pb import apps

SCALE_TO_ZERO_KINDS: Final[tuple[Kind[ScalableObject], ...]] = (
    DEPLOYMENT,
    STATEFUL_SET,
    REPLICA_SET,
    REPLICATION_CONTROLLER,
)
_IDLE_NS_MIN: Final = 10 * NS_PER_MS
_DAYS: Final = re.compile(r"([0-9]{1,5})d(.*)")
_MISPLACED_ADVICE: Final = "put it into metadata.annotations of"
_WORKLOADS: Final = "a Deployment, StatefulSet, ReplicaSet or ReplicationController"


def parse_idle_ns(text: str) -> int:
    """Parses SLEEP_AFTER: a Go duration, optionally preceded by days (`1d12h`). Raises: ValueError."""
    with_days = _DAYS.fullmatch(text)
    if with_days is None:
        return parse_duration_ns(text)
    return parse_duration_ns(f"{int(with_days[1]) * 24}h{with_days[2]}")


def validate_scale_to_zero(errors: FieldErrors, obj: ApiObject) -> None:
    """Checks the annotations of a workload that can sleep."""
    annotations = obj.metadata.annotations
    if ASLEEP in annotations and not parse_replicas(annotations[ASLEEP]):
        why = "must be the number of replicas with which the workload wakes"
        errors.invalid(f"metadata.annotations[{ASLEEP}]", annotations[ASLEEP], why)
    if SLEEP_AFTER not in annotations:
        return
    path = f"metadata.annotations[{SLEEP_AFTER}]"
    text = annotations[SLEEP_AFTER]
    try:
        if parse_idle_ns(text) < _IDLE_NS_MIN:
            errors.invalid(
                path, text, "must be at least 10ms; remove the annotation to keep the pods running"
            )
    except ValueError:
        errors.invalid(path, text, "must be a duration in the units ms, s, m, h and d, such as 10m or 1h30m")
    if (
        kind_of(obj) is STATEFUL_SET
        and cast("apps.StatefulSet", obj).spec.persistentVolumeClaimRetentionPolicy.whenScaled == "Delete"
    ):
        policy = "spec.persistentVolumeClaimRetentionPolicy.whenScaled"
        errors.forbidden(path, f"falling asleep would delete the set's claims, because {policy} is Delete")


def scale_to_zero_warnings(
    obj: ApiObject, template: core.PodTemplateSpec | None = None
) -> Iterator[Violation]:
    """Warns of a SLEEP_AFTER annotation that is misspelled, or is in a place where it has no effect.

    `template` is the object's pod template, if it has one.
    """
    kind = kind_of(obj)
    if kind in SCALE_TO_ZERO_KINDS:
        target = f"the {kind.kind} itself"
    else:
        target = "the workload behind the Service" if kind is SERVICE else _WORKLOADS
    misplaced = f"it has no effect here: {_MISPLACED_ADVICE} {target}"
    for key in _keys_like_sleep_after(obj.metadata.annotations):
        if kind not in SCALE_TO_ZERO_KINDS:
            yield Violation(f"metadata.annotations[{key}]", misplaced)
        elif key != SLEEP_AFTER:
            yield Violation(
                f"metadata.annotations[{key}]", f'it has no effect: did you mean "{SLEEP_AFTER}"?'
            )
    for key in _keys_like_sleep_after(obj.metadata.labels):
        yield Violation(f"metadata.labels[{key}]", misplaced)
    if template is not None:
        for field in ("annotations", "labels"):
            for key in _keys_like_sleep_after(getattr(template.metadata, field)):
                yield Violation(f"spec.template.metadata.{field}[{key}]", misplaced)


def _keys_like_sleep_after(keys: Mapping[str, str]) -> list[str]:
    """Returns the keys that are SLEEP_AFTER, or probably a misspelling of it."""
    similar = []
    for key in keys:
        domain, _, name = key.lower().rpartition("/")
        # This cheap test rules out most keys, which avoids importing difflib and running its slow comparison.
        if name.startswith("sl") and (not domain or domain.startswith("orch")):
            from difflib import SequenceMatcher

            is_near = SequenceMatcher(None, name[:64], "sleep-after").ratio() >= 0.8
            if is_near or (domain and name.startswith("sleep")):
                similar.append(key)
    return sorted(similar)
