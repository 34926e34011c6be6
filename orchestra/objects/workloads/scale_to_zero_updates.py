"""What a user's write means for a workload that sleeps."""

import json
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from orchestra.objects.ownership.last_applied import LAST_APPLIED
from orchestra.objects.workloads.scale_to_zero import ASLEEP, STAYS_DOWN, waking_replicas

if TYPE_CHECKING:
    from orchestra.objects.kinds.families import ScalableObject

_NOTHING: Final[dict[str, Any]] = {}


def asks_for_none(manifest: Any) -> bool:
    """Whether an applied manifest sets 0 replicas itself, and is no copy of a workload that sleeps."""
    with suppress(AttributeError):
        annotations = manifest.get("metadata", _NOTHING).get("annotations") or _NOTHING
        return bool(manifest.get("spec", _NOTHING).get("replicas") == 0 and annotations.get(ASLEEP) is None)
    return False


def settle_update(new: "ScalableObject", old: "ScalableObject") -> None:
    """Ends the sleep of a workload, in place, if an update gives it replicas, none, or a new template.

    A new template runs at once, so that its rollout shows whether it works. `rollout undo` also replaces
    the annotations, which is why the number of replicas comes from the stored object.
    """
    annotations = new.metadata.annotations
    if new.spec.replicas or annotations.get(ASLEEP) == STAYS_DOWN or _applies_none(new, old):
        annotations.pop(ASLEEP, None)
    elif new.spec.template != old.spec.template and (replicas := waking_replicas(old)):
        new.spec.replicas = replicas
        annotations.pop(ASLEEP, None)


def _applies_none(new: "ScalableObject", old: "ScalableObject") -> bool:
    text = new.metadata.annotations.get(LAST_APPLIED, "")
    if text != old.metadata.annotations.get(LAST_APPLIED, ""):
        with suppress(ValueError, RecursionError):
            return asks_for_none(json.loads(text))
    return False
