"""Validates the start order annotations of pods and pod templates."""

from orchestra.objects.pods.start_order import DEPENDS_ON, EXCLUSIVE, SERVICE_LABEL, parse_dependencies
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import meta


def validate_start_order(errors: FieldErrors, metadata: meta.ObjectMeta, path: str) -> None:
    """Checks the annotations in the metadata at `path`."""
    annotations = metadata.annotations
    if DEPENDS_ON in annotations:
        try:
            parse_dependencies(annotations[DEPENDS_ON])
        except ValueError as error:
            errors.invalid(f"{path}.annotations[{DEPENDS_ON}]", annotations[DEPENDS_ON], str(error))
    if EXCLUSIVE in annotations:
        errors.one_of(
            f"{path}.annotations[{EXCLUSIVE}]", annotations[EXCLUSIVE], ("true", "false"), optional=False
        )
        if annotations[EXCLUSIVE] == "true" and not metadata.labels.get(SERVICE_LABEL):
            why = f"the annotation {EXCLUSIVE} needs this label to find the pods that this pod replaces"
            errors.required(f"{path}.labels[{SERVICE_LABEL}]", why)
