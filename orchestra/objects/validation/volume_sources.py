"""Validates the volume sources (NFS, iSCSI, CSI, ...) of pods' volumes and of PersistentVolumes.

Orchestra's nodes can mount only a few of these types. The others are checked too, so that Orchestra accepts
and rejects the same manifests as Kubernetes. Source: Kubernetes' validateVolumeSource.
"""

import re
from collections.abc import Callable, Mapping
from typing import Any, Final

from google.protobuf.message import Message

from orchestra.objects import names
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import core, storage

_REQUIRED_FIELDS: Final[Mapping[str, tuple[str, ...]]] = {
    "hostPath": ("path",),
    "local": ("path",),
    "secret": ("secretName",),
    "nfs": ("server", "path"),
    "iscsi": ("targetPortal", "iqn"),
    "persistentVolumeClaim": ("claimName",),
    "csi": ("driver",),
    "flexVolume": ("driver",),
    "gitRepo": ("repository",),
    "glusterfs": ("endpoints", "path"),
    "cinder": ("volumeID",),
    "gcePersistentDisk": ("pdName",),
    "awsElasticBlockStore": ("volumeID",),
    "azureFile": ("secretName", "shareName"),
    "azureDisk": ("diskName", "diskURI"),
    "vsphereVolume": ("volumePath",),
    "image": ("reference",),
    "cephfs": ("monitors",),
    "rbd": ("monitors", "image"),
    "quobyte": ("registry", "volume"),
    "photonPersistentDisk": ("pdID",),
    "portworxVolume": ("volumeID",),
    "scaleIO": ("gateway", "system", "volumeName"),
    "storageos": ("volumeName",),
}
_HOST_PATH_TYPES: Final = (
    "DirectoryOrCreate", "Directory", "FileOrCreate", "File", "Socket", "CharDevice", "BlockDevice",
)  # fmt: skip
_ISCSI_NAME: Final = re.compile(
    r"iqn\.\d{4}-\d{2}\.[-.A-Za-z0-9]+:[^,;*&$|\s]+|eui.[A-Za-z0-9]{16}|naa.[A-Za-z0-9]{32}"
)
_HOST_PORT: Final = re.compile(r"(\[[^\[\]]*\]|[^:\[\]]*):[^:\[\]]*")
# The highest logical unit number (lun) and partition number.
_NUMBER_MAX: Final = 255

_StorageOSSource = core.StorageOSVolumeSource | storage.StorageOSPersistentVolumeSource
_SourceWithSecret = core.CinderVolumeSource | storage.CinderPersistentVolumeSource | _StorageOSSource


def validate_source(
    errors: FieldErrors, volume_source: core.VolumeSource | storage.PersistentVolumeSource, path: str
) -> str:
    """Checks that exactly one volume type is set, and checks its fields. Returns the type's name, or ""."""
    sources = [(field.name, source) for field, source in volume_source.ListFields()]
    if not sources:
        errors.required(path, "must specify a volume type")
        return ""
    for name, _ in sources[1:]:
        errors.forbidden(
            f"{path}.{name}", f"may not specify more than 1 volume type ({sources[0][0]} is set)"
        )
    for name, source in sources:
        item_path = f"{path}.{name}"
        source_errors = errors
        if name == "gcePersistentDisk":
            source_errors = errors.with_kubernetes_path(item_path, f"{path}.persistentDisk")
        source_errors.require_fields(item_path, source, *_REQUIRED_FIELDS.get(name, ()))
        if name in ("hostPath", "local"):
            source_errors.check(f"{item_path}.path", source.path, names.no_backsteps)
        elif name in _VALIDATORS:
            _VALIDATORS[name](source_errors, source, item_path)
    if volume_source.hostPath.type:
        errors.one_of(f"{path}.hostPath.type", volume_source.hostPath.type, _HOST_PATH_TYPES)
    return str(sources[0][0])


def _validate_nfs(errors: FieldErrors, source: core.NFSVolumeSource, path: str) -> None:
    if source.path and not source.path.startswith("/"):
        errors.invalid(f"{path}.path", source.path, "must be an absolute path")


def _validate_iscsi(
    errors: FieldErrors, source: core.ISCSIVolumeSource | storage.ISCSIPersistentVolumeSource, path: str
) -> None:
    if source.iqn:
        errors.check(f"{path}.iqn", source.iqn, _iscsi_name_problem)
    errors.check_if_set(path, source, "initiatorName", _iscsi_name_problem)
    errors.between(f"{path}.lun", source.lun, 0, _NUMBER_MAX)
    if (source.chapAuthDiscovery or source.chapAuthSession) and not source.HasField("secretRef"):
        errors.required(f"{path}.secretRef")
    elif source.HasField("secretRef") and not isinstance(source, core.ISCSIVolumeSource):
        errors.require_fields(f"{path}.secretRef", source.secretRef, "name")


def _iscsi_name_problem(text: str) -> str | None:
    return None if _ISCSI_NAME.fullmatch(text) else "must be valid format starting with iqn, eui, or naa"


def _validate_fibre_channel(errors: FieldErrors, source: core.FCVolumeSource, path: str) -> None:
    if not source.targetWWNs and not source.wwids:
        errors.required(f"{path}.targetWWNs", "must specify either targetWWNs or wwids, but not both")
    elif source.targetWWNs and source.wwids:
        errors.invalid(f"{path}.targetWWNs", list(source.targetWWNs), "may not be set together with wwids")
    if source.targetWWNs and not source.HasField("lun"):
        errors.required(f"{path}.lun", "lun is required if targetWWNs is specified")
    elif source.targetWWNs:
        errors.between(f"{path}.lun", source.lun, 0, _NUMBER_MAX)


def _validate_partition(
    errors: FieldErrors,
    source: core.GCEPersistentDiskVolumeSource | core.AWSElasticBlockStoreVolumeSource,
    path: str,
) -> None:
    errors.between(f"{path}.partition", source.partition, 0, _NUMBER_MAX)


def _validate_azure_disk(errors: FieldErrors, source: core.AzureDiskVolumeSource, path: str) -> None:
    errors.one_of_if_set(path, source, "cachingMode", ("None", "ReadOnly", "ReadWrite"))
    errors.one_of_if_set(path, source, "kind", ("Dedicated", "Managed", "Shared"))
    start = "/subscriptions/" if source.kind == "Managed" else "https://"
    if source.diskURI and not source.diskURI.startswith(start):
        errors.not_supported(f"{path}.diskURI", source.diskURI, (f"{start}…",))


def _validate_quobyte(errors: FieldErrors, source: core.QuobyteVolumeSource, path: str) -> None:
    if source.registry and not all(map(_HOST_PORT.fullmatch, source.registry.split(","))):
        why = "must be a host:port pair or multiple pairs separated by commas"
        errors.invalid(f"{path}.registry", source.registry, why)
    if len(source.tenant) > 64:
        errors.required(f"{path}.tenant", "must be a UUID and may not exceed a length of 64 characters")


def _validate_flocker(errors: FieldErrors, source: core.FlockerVolumeSource, path: str) -> None:
    if not source.datasetName and not source.datasetUUID:
        errors.required(path, "one of datasetName and datasetUUID is required")
    elif source.datasetName and source.datasetUUID:
        errors.invalid(path, source, "datasetName and datasetUUID can not be specified simultaneously")
    if "/" in source.datasetName:
        errors.invalid(f"{path}.datasetName", source.datasetName, "must not contain '/'")


def _validate_flex_volume(
    errors: FieldErrors, source: core.FlexVolumeSource | storage.FlexPersistentVolumeSource, path: str
) -> None:
    for key in sorted(source.options):
        if f".{key.partition('/')[0].lower()}".endswith((".kubernetes.io", ".k8s.io")):
            errors.invalid(f"{path}.options[{key}]", key, "kubernetes.io and k8s.io namespaces are reserved")


def _validate_secret_reference(errors: FieldErrors, source: _SourceWithSecret, path: str) -> None:
    if source.HasField("secretRef"):
        # A pod's volume refers to a Secret in its own namespace, but a PersistentVolume has to name one.
        is_local = isinstance(source.secretRef, core.LocalObjectReference)
        fields = ("name",) if is_local else ("name", "namespace")
        errors.require_fields(f"{path}.secretRef", source.secretRef, *fields)


def _validate_storage_os(errors: FieldErrors, source: _StorageOSSource, path: str) -> None:
    for field in ("volumeName", "volumeNamespace"):
        if value := getattr(source, field):
            errors.check(f"{path}.{field}", value, names.dns_label)
    _validate_secret_reference(errors, source, path)


def _validate_csi(
    errors: FieldErrors, source: core.CSIVolumeSource | storage.CSIPersistentVolumeSource, path: str
) -> None:
    if source.driver:
        errors.check(f"{path}.driver", source.driver, names.driver_name)
    for field, secret in source.ListFields():
        # Kubernetes does not check nodeStageSecretRef.
        if field.name.endswith(("PublishSecretRef", "ExpandSecretRef")):
            errors.check_required(f"{path}.{field.name}.name", secret.name, names.dns_subdomain)
            if isinstance(secret, storage.SecretReference):
                errors.check_required(f"{path}.{field.name}.namespace", secret.namespace, names.dns_label)


def _validate_git_repo(errors: FieldErrors, source: core.GitRepoVolumeSource, path: str) -> None:
    errors.check(f"{path}.directory", source.directory, names.local_path)


def _validate_referenced_namespace(errors: FieldErrors, source: Message, path: str) -> None:
    """Checks the namespace that a PersistentVolume may give for its Endpoints or its Secret."""
    for field, value in source.ListFields():
        if field.name == "endpointsNamespace":
            errors.check(f"{path}.{field.name}", value, names.dns_label)
        elif field.name == "secretNamespace":
            # The field is optional, but may not be set to "".
            errors.require_fields(path, source, field.name)


# The function with the further checks of each volume type. It takes that type's message.
_VALIDATORS: Final[Mapping[str, Callable[[FieldErrors, Any, str], None]]] = {
    "nfs": _validate_nfs,
    "iscsi": _validate_iscsi,
    "fc": _validate_fibre_channel,
    "gcePersistentDisk": _validate_partition,
    "awsElasticBlockStore": _validate_partition,
    "azureDisk": _validate_azure_disk,
    "azureFile": _validate_referenced_namespace,
    "glusterfs": _validate_referenced_namespace,
    "quobyte": _validate_quobyte,
    "flocker": _validate_flocker,
    "flexVolume": _validate_flex_volume,
    "cinder": _validate_secret_reference,
    "storageos": _validate_storage_os,
    "csi": _validate_csi,
    "gitRepo": _validate_git_repo,
}
