"""Validates the pod annotations that Kubernetes itself interprets.

These are the mirror pod marker, the deletion cost, and the deprecated seccomp and AppArmor annotations.
Source: Kubernetes' ValidatePodSpecificAnnotations.
"""

import re
from collections.abc import Mapping

from orchestra.objects import names
from orchestra.objects.pods.restrictions import (
    APP_ARMOR_ANNOTATION_PREFIX,
    CONTAINER_SECCOMP_PREFIX,
    POD_SECCOMP,
)
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import core

MIRROR = "kubernetes.io/config.mirror"
_DELETION_COST = "controller.kubernetes.io/pod-deletion-cost"
_INTEGER = re.compile(r"0|-[0-9]{1,10}|[1-9][0-9]{0,9}")
_LOCALHOST = "localhost/"
# The profile type in a security context that corresponds to each annotation value.
_PROFILE_TYPES = {
    "runtime/default": "RuntimeDefault",
    "docker/default": "RuntimeDefault",
    "unconfined": "Unconfined",
}


def validate_pod_annotations(
    errors: FieldErrors, annotations: Mapping[str, str], spec: core.PodSpec, path: str
) -> None:
    """Checks the annotations at `path` of a pod or a template."""
    containers = {each.name: each for each in (*spec.initContainers, *spec.containers)}
    for key, value in sorted(annotations.items()):
        item_path = f"{path}[{key}]"
        # In a per-container annotation, the container's name follows the slash.
        name = key.partition("/")[2]
        context = containers[name].securityContext if name in containers else core.SecurityContext()
        if key == MIRROR and not spec.nodeName:
            errors.invalid(item_path, value, "must set spec.nodeName if mirror pod annotation is set")
        elif key == _DELETION_COST and not (_INTEGER.fullmatch(value) and -(2**31) <= int(value) < 2**31):
            errors.invalid(item_path, value, "must be a 32bit integer")
        elif key == POD_SECCOMP or key.startswith(CONTAINER_SECCOMP_PREFIX):
            profile = (spec.securityContext if key == POD_SECCOMP else context).seccompProfile
            is_valid = errors.check(item_path, value, _seccomp_problem)
            if is_valid:
                _validate_matches_field(errors, item_path, value, profile)
        elif key.startswith(APP_ARMOR_ANNOTATION_PREFIX):
            if name not in containers:
                errors.invalid(item_path, name, "container not found")
            if value in ("", "runtime/default", "unconfined") or value.startswith(_LOCALHOST):
                _validate_matches_field(errors, item_path, value, context.appArmorProfile)
            else:
                errors.invalid(item_path, value, "invalid AppArmor profile name")


def _seccomp_problem(text: str) -> str | None:
    if text.startswith(_LOCALHOST):
        return names.local_path(text.removeprefix(_LOCALHOST))
    return None if text in _PROFILE_TYPES else "must be a valid seccomp profile"


def _validate_matches_field(
    errors: FieldErrors, path: str, value: str, profile: core.SeccompProfile | core.AppArmorProfile
) -> None:
    """Checks that an annotation's value names the same profile as the security context, if that has one."""
    is_same = value == _LOCALHOST + profile.localhostProfile or _PROFILE_TYPES.get(value) == profile.type
    if profile.type and not is_same:
        errors.forbidden(path, "the profile in annotation and field must match")


def validate_annotations_update(errors: FieldErrors, new: Mapping[str, str], old: Mapping[str, str]) -> None:
    """Checks that an update of a pod leaves the mirror and AppArmor annotations unchanged."""
    for key in sorted({*new, *old}):
        if (key == MIRROR or key.startswith(APP_ARMOR_ANNOTATION_PREFIX)) and new.get(key) != old.get(key):
            errors.forbidden(f"metadata.annotations[{key}]", "may not be added, changed or removed")
