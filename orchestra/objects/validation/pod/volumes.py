"""Validates the volumes in a pod spec.

The volume types that only pods have are checked here. `volume_sources.py` checks the types that
PersistentVolumes have too.
"""

from collections.abc import Iterable
from typing import Any

from orchestra.objects import names
from orchestra.objects.validation.metadata import validate_label_selector, validate_template_metadata
from orchestra.objects.validation.pod.containers import PULL_POLICIES
from orchestra.objects.validation.pod.downward_api import validate_field_ref, validate_resource_field_ref
from orchestra.objects.validation.storage import validate_claim_spec
from orchestra.objects.validation.violations import FieldErrors
from orchestra.objects.validation.volume_sources import validate_source
from orchestra.objects.volumes import claim_name
from orchestra.pb import core

_MODE_MAX = 0o777
# Limits the trust bundle projections that select by signer. For each, the control plane has to read all of
# the signer's ClusterTrustBundles.
_SIGNER_SELECTIONS_MAX = 16
_TOKEN_SECONDS_MIN = 600
_TOKEN_SECONDS_MAX = 2**32
_TYPES_WITH_DEFAULT_MODE = ("secret", "configMap", "downwardAPI", "projected")


def validate_volumes(errors: FieldErrors, spec: core.PodSpec, path: str) -> dict[str, str]:
    """Checks the volumes of a pod. Returns a map from each volume's name to its type, such as "secret"."""
    if not spec.volumes:
        return {}
    parts = (part for volume in spec.volumes for part in volume.volumeSource.projected.sources)
    if sum(bool(part.clusterTrustBundle.signerName) for part in parts) > _SIGNER_SELECTIONS_MAX:
        errors.forbidden(
            f"{path}.volumes", f"may select trust bundles by signer at most {_SIGNER_SELECTIONS_MAX} times"
        )
    types: dict[str, str] = {}
    for index, volume in enumerate(spec.volumes):
        item_path = f"{path}.volumes[{index}]"
        if errors.check_required(f"{item_path}.name", volume.name, names.dns_label) and volume.name in types:
            errors.duplicate(f"{item_path}.name", volume.name)
        types[volume.name] = validate_source(errors, volume.volumeSource, item_path)
        for field, source in volume.volumeSource.ListFields():
            _validate_pod_only_source(errors, field.name, source, f"{item_path}.{field.name}")
        iscsi = volume.volumeSource.iscsi
        if iscsi.HasField("initiatorName") and len(f"{volume.name}:{iscsi.targetPortal}") > 64:
            why = "NAME:TARGETPORTAL must have at most 64 characters if iscsi.initiatorName is specified"
            errors.invalid(f"{item_path}.name", volume.name, why)
    return types


def validate_ephemeral_claims(errors: FieldErrors, pod: core.Pod) -> None:
    """Checks the names of the PersistentVolumeClaims that will be created for a pod's ephemeral volumes."""
    claim_names = {
        claim_name(pod, each) for each in pod.spec.volumes if each.volumeSource.HasField("ephemeral")
    }
    if not claim_names:
        return
    for index, volume in enumerate(pod.spec.volumes):
        name = claim_name(pod, volume)
        if volume.volumeSource.HasField("ephemeral"):
            if len(name) > names.SUBDOMAIN_LENGTH_MAX:
                why = f"together with the pod's name, it is too long for a claim's: {len(name)} characters"
                errors.invalid(f"spec.volumes[{index}].name", volume.name, why)
        elif name in claim_names:
            why = "must not reference a PVC that gets created for an ephemeral volume"
            errors.invalid(f"spec.volumes[{index}].persistentVolumeClaim.claimName", name, why)


def _validate_pod_only_source(errors: FieldErrors, name: str, source: Any, path: str) -> None:
    """Checks the volume types that only pods have. `source` is the VolumeSource's field `name`."""
    if name in _TYPES_WITH_DEFAULT_MODE:
        _validate_file_mode(errors, source.defaultMode, f"{path}.defaultMode")
    if name == "configMap" and not source.localObjectReference.name:
        errors.required(f"{path}.name")
    if name in ("secret", "configMap"):
        _validate_key_items(errors, source.items, path)
    elif name == "downwardAPI":
        _validate_downward_api_items(errors, source.items, path)
    elif name == "projected":
        _validate_projected(errors, source, path)
    elif name == "image":
        errors.one_of(f"{path}.pullPolicy", source.pullPolicy, PULL_POLICIES)
    elif name == "emptyDir" and source.HasField("sizeLimit"):
        errors.quantity(f"{path}.sizeLimit", source.sizeLimit.string)
    elif name == "ephemeral":
        _validate_claim_template(errors, source, f"{path}.volumeClaimTemplate")


def _validate_claim_template(errors: FieldErrors, source: core.EphemeralVolumeSource, path: str) -> None:
    """Checks the volumeClaimTemplate of an ephemeral volume."""
    if not source.HasField("volumeClaimTemplate"):
        errors.required(path)
        return
    validate_template_metadata(errors, source.volumeClaimTemplate.metadata, f"{path}.metadata")
    validate_claim_spec(errors, source.volumeClaimTemplate.spec, f"{path}.spec")


def _validate_key_items(errors: FieldErrors, items: Iterable[core.KeyToPath], path: str) -> None:
    for index, item in enumerate(items):
        item_path = f"{path}.items[{index}]"
        if not item.key:
            errors.required(f"{item_path}.key")
        _validate_file_path(errors, item.path, f"{item_path}.path")
        _validate_file_mode(errors, item.mode, f"{item_path}.mode")


def _validate_downward_api_items(
    errors: FieldErrors, items: Iterable[core.DownwardAPIVolumeFile], path: str
) -> None:
    for index, file in enumerate(items):
        item_path = f"{path}.items[{index}]"
        _validate_downward_api_file(errors.with_kubernetes_path(item_path, path), file, item_path)


def _validate_downward_api_file(errors: FieldErrors, file: core.DownwardAPIVolumeFile, path: str) -> None:
    _validate_file_path(errors, file.path, f"{path}.path")
    _validate_file_mode(errors, file.mode, f"{path}.mode")
    if not file.HasField("fieldRef") and not file.HasField("resourceFieldRef"):
        errors.required(path, "one of fieldRef and resourceFieldRef is required")
    elif file.HasField("fieldRef") and file.HasField("resourceFieldRef"):
        errors.invalid(path, file.path, "must specify exactly one of fieldRef and resourceFieldRef")
    elif file.HasField("fieldRef"):
        validate_field_ref(errors, file.fieldRef, f"{path}.fieldRef", in_file=True)
    else:
        if not file.resourceFieldRef.containerName:
            errors.required(f"{path}.resourceFieldRef.containerName")
        validate_resource_field_ref(errors, file.resourceFieldRef, f"{path}.resourceFieldRef")


def _validate_projected(errors: FieldErrors, source: core.ProjectedVolumeSource, path: str) -> None:
    """Checks the sources of a projected volume, and that no two files have the same path."""
    seen = set[str]()
    for index, part in enumerate(source.sources):
        item_path = f"{path}.sources[{index}]"
        set_fields = [field.name for field, _ in part.ListFields()]
        for name in set_fields[1:]:
            errors.forbidden(f"{item_path}.{name}", "may not specify more than 1 volume type per source")
        for field, projection in (("configMap", part.configMap), ("secret", part.secret)):
            if part.HasField(field):  # type: ignore[arg-type]
                if not projection.localObjectReference.name:
                    errors.required(f"{item_path}.{field}.name")
                _validate_key_items(errors, projection.items, f"{item_path}.{field}")
        _validate_downward_api_items(errors, part.downwardAPI.items, f"{item_path}.downwardAPI")
        if part.HasField("clusterTrustBundle"):
            _validate_trust_bundle(errors, part.clusterTrustBundle, f"{item_path}.clusterTrustBundle")
        keys = (*part.configMap.items, *part.secret.items)
        files = [*(item.path for item in keys), *(item.path for item in part.downwardAPI.items)]
        if part.HasField("clusterTrustBundle"):
            files.append(part.clusterTrustBundle.path)
            _validate_file_path(errors, files[-1], f"{item_path}.clusterTrustBundle.path")
        if part.HasField("podCertificate"):
            files += _validate_pod_certificate(errors, part.podCertificate, f"{item_path}.podCertificate")
        if part.HasField("serviceAccountToken"):
            token = part.serviceAccountToken
            token_path = f"{item_path}.serviceAccountToken"
            _validate_file_path(
                errors.with_kubernetes_path(token_path, path), token.path, f"{token_path}.path"
            )
            if not _TOKEN_SECONDS_MIN <= token.expirationSeconds <= _TOKEN_SECONDS_MAX:
                why = "may not specify a duration less than 10 minutes, or larger than 2^32 seconds"
                errors.invalid(f"{token_path}.expirationSeconds", token.expirationSeconds, why)
        for file_path in files:
            if file_path in seen:
                errors.with_kubernetes_path(item_path, path).invalid(
                    item_path, file_path, "conflicting duplicate paths"
                )
            seen.add(file_path)


def _validate_trust_bundle(errors: FieldErrors, bundle: core.ClusterTrustBundleProjection, path: str) -> None:
    if not bundle.name:
        errors.check_required(
            f"{path}.signerName", bundle.signerName, names.signer_name, detail="unless name is set"
        )
        validate_label_selector(errors, bundle.labelSelector, f"{path}.labelSelector")
    elif bundle.signerName or bundle.HasField("labelSelector"):
        errors.forbidden(f"{path}.name", "may not be set together with signerName or labelSelector")
    else:
        errors.check(f"{path}.name", bundle.name, names.path_segment)


def _validate_pod_certificate(
    errors: FieldErrors, projection: core.PodCertificateProjection, path: str
) -> Iterable[str]:
    """Returns the paths of the projection's files."""
    from orchestra.objects.validation.pod_certificates import projected_paths, validate_projection

    validate_projection(errors, projection, path)
    paths = projected_paths(projection)
    for field, file_path in paths.items():
        _validate_file_path(errors, file_path, f"{path}.{field}")
    return paths.values()


def _validate_file_mode(errors: FieldErrors, mode: int, path: str) -> None:
    if not 0 <= mode <= _MODE_MAX:
        errors.invalid(path, mode, "must be a number between 0 and 0777 (octal), both inclusive")


def _validate_file_path(errors: FieldErrors, file_path: str, path: str) -> None:
    """Checks the path of a file inside a volume.

    As with the kubelet, names that begin with `..` are reserved for updating the volume's files atomically.
    """
    if not file_path:
        errors.required(path)
    elif errors.check(path, file_path, names.local_path) and file_path.startswith(".."):
        errors.invalid(path, file_path, "must not start with '..'")
