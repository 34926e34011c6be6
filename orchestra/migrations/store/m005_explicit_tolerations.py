"""Up to 0.4.0, pods got no default tolerations, so one that looks like a default was written by the user."""

from orchestra.migrations.store.migration import Migration
from orchestra.objects.kinds import POD
from orchestra.objects.pods.admission.default_tolerations import (
    DEFAULT_UNREACHABLE,
    EXPLICIT_TOLERATION,
    UNREACHABLE_TAINT,
)
from orchestra.pb import core


def mark_as_explicit(pod: core.Pod) -> None:
    spec = pod.spec
    # The releases that add default tolerations also give every pod a ServiceAccount and a priority.
    has_defaults = spec.serviceAccountName and spec.HasField("priority")
    if not has_defaults and DEFAULT_UNREACHABLE in spec.tolerations:
        pod.metadata.annotations[EXPLICIT_TOLERATION] = UNREACHABLE_TAINT


MIGRATION = Migration(converters={POD: mark_as_explicit})
