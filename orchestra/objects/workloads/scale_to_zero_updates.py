"""Decides what a user's update or server-side apply does to a sleeping workload."""

import json
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from orchestra.objects.ownership.last_applied import LAST_APPLIED
from orchestra.objects.workloads.scale_to_zero import ASLEEP, STAYS_DOWN, waking_replicas

if TYPE_CHECKING:
    from orchestra.objects.kinds.families import ScalableObject

_EMPTY: Final[dict[str, Any]] = {}


def sets_zero_replicas(manifest: Any) -> bool:
    """Whether an applied manifest explicitly sets 0 replicas.

    A manifest that was saved from a sleeping workload, as by `get -o yaml`, does not count. Neither does a
    malformed one, in which `metadata` or `spec` is not a dict, for example.
    """
    with suppress(AttributeError):
        annotations = manifest.get("metadata", _EMPTY).get("annotations") or _EMPTY
        return bool(manifest.get("spec", _EMPTY).get("replicas") == 0 and annotations.get(ASLEEP) is None)
    return False


def update_sleep_state(new: "ScalableObject", old: "ScalableObject") -> None:
    """Ends the sleep of a workload if the update sets its replicas or changes its template. Changes `new`.

    A workload that is explicitly set to 0 replicas stays at zero, and connections no longer wake it.

    A workload with a new template wakes at once, so that the rollout shows whether the template works. Its
    replicas are read from ASLEEP on `old`, because an update such as `rollout undo` may have dropped or
    changed that annotation on `new`.
    """
    annotations = new.metadata.annotations
    # Setting 0 replicas on a sleeping workload leaves its spec unchanged. So the code for the scale
    # subresource and for server-side apply marks such a request with STAYS_DOWN.
    if new.spec.replicas or annotations.get(ASLEEP) == STAYS_DOWN or _applies_zero_replicas(new, old):
        annotations.pop(ASLEEP, None)
    elif new.spec.template != old.spec.template:
        replicas = waking_replicas(old)
        if replicas:
            new.spec.replicas = replicas
            annotations.pop(ASLEEP, None)


def _applies_zero_replicas(new: "ScalableObject", old: "ScalableObject") -> bool:
    """Whether the update is a client-side apply of a changed manifest that sets 0 replicas."""
    text = new.metadata.annotations.get(LAST_APPLIED, "")
    if text != old.metadata.annotations.get(LAST_APPLIED, ""):
        with suppress(ValueError, RecursionError):
            return sets_zero_replicas(json.loads(text))
    return False
