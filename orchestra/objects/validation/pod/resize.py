"""Validates writes to a pod's `resize` subresource, which may change only containers' cpu and memory.

The Pod strategy calls it.

Source: Kubernetes' ValidatePodResize (pkg/apis/core/validation).
"""

from orchestra.objects.pods.qos import qos_class
from orchestra.objects.validation.pod.known_annotations import MIRROR
from orchestra.objects.validation.violations import Findings
from orchestra.pb import core

_RESIZABLE = ("cpu", "memory")


def validate_pod_resize(found: Findings, new: core.Pod, old: core.Pod) -> None:
    """Checks that only cpu and memory change, that no request or limit is removed, and that QoS is kept."""
    if MIRROR in old.metadata.annotations:
        found.forbidden("", "static pods cannot be resized")
        return
    if old.spec.resources.requests or old.spec.resources.limits:
        found.forbidden("", "pods with pod-level resources cannot be resized")
        return
    before = old.status.qosClass or qos_class(old.spec)
    if qos_class(new.spec) != before:
        found.invalid("spec", before, "Pod QOS Class may not change as a result of resizing")
    kept = [_keeps_names(found, new, old, field) for field in ("containers", "initContainers")]
    if not all(kept):
        return
    for index, (changed, known) in enumerate(zip(new.spec.containers, old.spec.containers, strict=True)):
        _container(found, changed, known, f"spec.containers[{index}]")
    inits = zip(new.spec.initContainers, old.spec.initContainers, strict=True)
    for index, (changed, known) in enumerate(inits):
        if known.restartPolicy == "Always":
            _container(found, changed, known, f"spec.initContainers[{index}]")
        elif changed.resources != known.resources or _restarting(changed) != _restarting(known):
            found.forbidden(
                f"spec.initContainers[{index}]", "resources for non-sidecar init containers are immutable"
            )


def _keeps_names(found: Findings, new: core.Pod, old: core.Pod, field: str) -> bool:
    """Checks that the container list `field` keeps its names and order. Returns whether it does."""
    changed, known = ([each.name for each in getattr(pod.spec, field)] for pod in (new, old))
    if len(changed) != len(known):
        found.forbidden(f"spec.{field}", f"{field} may not be added or removed on resize")
        return False
    for index, name in enumerate(changed):
        if name != known[index]:
            found.forbidden(
                f"spec.{field}[{index}].name", f"{field} may not be renamed or reordered on resize"
            )
    return changed == known


def _container(found: Findings, new: core.Container, old: core.Container, path: str) -> None:
    for field in ("requests", "limits"):
        changed = getattr(new.resources, field)
        known = getattr(old.resources, field)
        if any(name not in changed for name in known):
            found.forbidden(f"{path}.resources.{field}", f"resource {field} cannot be removed")
        elif any(
            name not in _RESIZABLE and (name not in known or known[name] != amount)
            for name, amount in changed.items()
        ):
            found.forbidden(f"{path}.resources.{field}", "only cpu and memory resources are mutable")
    if _restarting(new) != _restarting(old) or new.resources.claims != old.resources.claims:
        found.forbidden(path, "only cpu and memory resources are mutable")


def _restarting(container: core.Container) -> set[str]:
    """Returns the resources whose resize restarts the container."""
    return {each.resourceName for each in container.resizePolicy if each.restartPolicy != "NotRequired"}
