"""Validation rules that PersistentVolumes, their claims and the kinds of storage.k8s.io share.

Source: Kubernetes' pkg/apis/{core,storage}/validation.
"""

from collections.abc import Iterator, Mapping, Sequence

from orchestra.base.errors import Violation
from orchestra.objects import names
from orchestra.objects.quantity import parse_quantity
from orchestra.objects.validation.metadata import validate_label_selector
from orchestra.objects.validation.violations import FieldErrors
from orchestra.objects.volumes import CLASS_ANNOTATION
from orchestra.pb import core, meta

VOLUME_MODES = ("Block", "Filesystem")
_ACCESS_MODES = ("ReadOnlyMany", "ReadWriteMany", "ReadWriteOnce", "ReadWriteOncePod")
_PARAMETERS_MAX = 512
_PARAMETERS_BYTES_MAX = 256 * 1024


def validate_claim_spec(errors: FieldErrors, spec: core.PersistentVolumeClaimSpec, path: str) -> None:
    """Checks the spec of a PersistentVolumeClaim, or of a claim template in a pod or a StatefulSet."""
    validate_access_modes(
        errors, spec.accessModes, f"{path}.accessModes", "at least 1 access mode is required"
    )
    validate_label_selector(errors, spec.selector, f"{path}.selector")
    if "storage" not in spec.resources.requests:
        errors.required(f"{path}.resources[storage]")
    else:
        validate_positive(errors, f"{path}.resources[storage]", spec.resources.requests["storage"].string)
    _validate_other_amounts(errors, spec.resources, f"{path}.resources")
    validate_class_name(errors, f"{path}.storageClassName", spec.storageClassName)
    validate_class_name(errors, f"{path}.volumeAttributesClassName", spec.volumeAttributesClassName)
    errors.one_of_if_set(path, spec, "volumeMode", VOLUME_MODES)
    for field in ("dataSource", "dataSourceRef"):
        if not spec.HasField(field):
            continue
        source = getattr(spec, field)
        item_path = f"{path}.{field}"
        errors.require_fields(item_path, source, "name", "kind")
        if source.apiGroup:
            errors.check(f"{item_path}.apiGroup", source.apiGroup, names.dns_subdomain)
        if not source.apiGroup and source.kind != "PersistentVolumeClaim":
            errors.invalid(
                item_path,
                source.kind,
                "must be 'PersistentVolumeClaim' when referencing the default apiGroup",
            )
    source = spec.dataSource
    reference = spec.dataSourceRef
    is_same = all(
        getattr(source, field) == getattr(reference, field) for field in ("apiGroup", "kind", "name")
    )
    if source.name and reference.name and not is_same:
        errors.invalid(path, source, "dataSource must match dataSourceRef")


def validate_access_modes(errors: FieldErrors, modes: Sequence[str], path: str, detail: str) -> None:
    """Checks access modes. `detail` is the explanation in the error for an empty list."""
    if not modes:
        errors.required(path, detail)
    for mode in modes:
        if mode not in _ACCESS_MODES:
            errors.not_supported(path, mode, _ACCESS_MODES)
    if "ReadWriteOncePod" in modes and len(set(modes)) > 1:
        errors.forbidden(path, "may not use ReadWriteOncePod with other access modes")


def validate_class_name(errors: FieldErrors, path: str, name: str) -> None:
    """Checks the optional name of a StorageClass or a VolumeAttributesClass."""
    if name:
        errors.check(path, name, names.dns_subdomain)


def class_annotation_warnings(metadata: meta.ObjectMeta) -> Iterator[Violation]:
    """Warns if a claim or a volume names its StorageClass in the deprecated annotation."""
    if CLASS_ANNOTATION in metadata.annotations:
        message = 'deprecated since v1.8; use "storageClassName" attribute instead'
        yield Violation(f"metadata.annotations[{CLASS_ANNOTATION}]", message)


def _validate_other_amounts(
    errors: FieldErrors, resources: core.VolumeResourceRequirements, path: str
) -> None:
    """Checks the syntax of a claim's limits, and of its requests other than `storage`.

    Kubernetes checks this while it decodes JSON, but a gRPC client can send any text as a quantity.
    """
    for field, amounts in (("limits", resources.limits), ("requests", resources.requests)):
        for name in sorted(amounts):
            if (field, name) == ("requests", "storage"):
                continue
            try:
                parse_quantity(amounts[name].string)
            except ValueError as problem:
                errors.invalid(f"{path}.{field}[{name}]", amounts[name].string, str(problem))


def validate_positive(errors: FieldErrors, path: str, text: str) -> None:
    """Checks for a quantity above 0."""
    amount = errors.quantity(path, text)
    if amount is not None and not amount.nanos:
        errors.invalid(path, text, "must be greater than zero")


def validate_parameters(errors: FieldErrors, parameters: Mapping[str, str]) -> None:
    """Checks the parameters of a StorageClass or a VolumeAttributesClass."""
    if len(parameters) > _PARAMETERS_MAX:
        errors.too_many("parameters", len(parameters), _PARAMETERS_MAX)
    elif "" in parameters:
        errors.invalid("parameters", "", "field can not be empty.")
    if sum(len(key) + len(value) for key, value in parameters.items()) > _PARAMETERS_BYTES_MAX:
        errors.too_long("parameters", _PARAMETERS_BYTES_MAX)
