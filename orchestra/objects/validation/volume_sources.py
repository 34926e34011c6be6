"""Rules of the types of storage that a pod's volumes and PersistentVolumes share.

Nodes mount only a few of these types. The others are checked as Kubernetes checks them, so that a manifest
gets the same verdict from both. Source: Kubernetes' validateVolumeSource.
"""

import re
from collections.abc import Callable, Mapping
from typing import Any, Final

from orchestra.objects import names
from orchestra.objects.validation.violations import Findings
from orchestra.pb import core, storage

# Required fields by type of volume.
_NEEDED: Final[Mapping[str, tuple[str, ...]]] = {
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
}
# The same for the types whose fields 0.4.0 did not require.
_ALSO_NEEDED: Final[Mapping[str, tuple[str, ...]]] = {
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
_NUMBER_MAX: Final = 255


def validate_source(found: Findings, holder: Any, path: str, *, has_run: bool) -> str:
    """Checks that a volume has one type, and the fields of that. Returns the type, "" if there is none.

    has_run: whether 0.4.0 could run what has this volume, even if no node can mount it.
    """
    given = [(field.name, source) for field, source in holder.ListFields()]
    if not given:
        found.required(path, "must specify a volume type")
        return ""
    for name, _ in given[1:]:
        found.forbidden(f"{path}.{name}", f"may not specify more than 1 volume type ({given[0][0]} is set)")
    for name, source in given:
        item_path = f"{path}.{name}"
        source_errors = found
        if name == "gcePersistentDisk":
            source_errors = found.with_kubernetes_path(item_path, f"{path}.persistentDisk")
        source_errors.needs(item_path, source, *_NEEDED.get(name, ()))
        if name in ("hostPath", "local"):
            source_errors.check(f"{item_path}.path", source.path, names.no_backsteps)
        elif name in _ALSO_NEEDED or name in _DETAILS:
            judged = source_errors.lenient if has_run or name == "nfs" else source_errors
            judged.needs(item_path, source, *_ALSO_NEEDED.get(name, ()))
            if name in _DETAILS:
                _DETAILS[name](judged, source, item_path)
    if holder.hostPath.type:
        judged = found if isinstance(holder, core.VolumeSource) else found.lenient
        judged.one_of(f"{path}.hostPath.type", holder.hostPath.type, _HOST_PATH_TYPES)
    return str(given[0][0])


def _nfs(found: Findings, source: core.NFSVolumeSource, path: str) -> None:
    if source.path and not source.path.startswith("/"):
        found.invalid(f"{path}.path", source.path, "must be an absolute path")


def _iscsi(found: Findings, source: Any, path: str) -> None:
    if source.iqn:
        found.check(f"{path}.iqn", source.iqn, _iscsi_name)
    found.optional(path, source, "initiatorName", _iscsi_name)
    found.between(f"{path}.lun", source.lun, 0, _NUMBER_MAX)
    if (source.chapAuthDiscovery or source.chapAuthSession) and not source.HasField("secretRef"):
        found.required(f"{path}.secretRef")
    elif source.HasField("secretRef") and not isinstance(source, core.ISCSIVolumeSource):
        found.needs(f"{path}.secretRef", source.secretRef, "name")


def _iscsi_name(text: str) -> str | None:
    return None if _ISCSI_NAME.fullmatch(text) else "must be valid format starting with iqn, eui, or naa"


def _fibre_channel(found: Findings, source: core.FCVolumeSource, path: str) -> None:
    if not source.targetWWNs and not source.wwids:
        found.required(f"{path}.targetWWNs", "must specify either targetWWNs or wwids, but not both")
    elif source.targetWWNs and source.wwids:
        found.invalid(f"{path}.targetWWNs", list(source.targetWWNs), "may not be set together with wwids")
    if source.targetWWNs and not source.HasField("lun"):
        found.required(f"{path}.lun", "lun is required if targetWWNs is specified")
    elif source.targetWWNs:
        found.between(f"{path}.lun", source.lun, 0, _NUMBER_MAX)


def _disk(found: Findings, source: Any, path: str) -> None:
    found.between(f"{path}.partition", source.partition, 0, _NUMBER_MAX)


def _azure_disk(found: Findings, source: core.AzureDiskVolumeSource, path: str) -> None:
    found.choice(path, source, "cachingMode", ("None", "ReadOnly", "ReadWrite"))
    found.choice(path, source, "kind", ("Dedicated", "Managed", "Shared"))
    start = "/subscriptions/" if source.kind == "Managed" else "https://"
    if source.diskURI and not source.diskURI.startswith(start):
        found.not_supported(f"{path}.diskURI", source.diskURI, (f"{start}…",))


def _quobyte(found: Findings, source: core.QuobyteVolumeSource, path: str) -> None:
    if source.registry and not all(map(_HOST_PORT.fullmatch, source.registry.split(","))):
        why = "must be a host:port pair or multiple pairs separated by commas"
        found.invalid(f"{path}.registry", source.registry, why)
    if len(source.tenant) > 64:
        found.required(f"{path}.tenant", "must be a UUID and may not exceed a length of 64 characters")


def _flocker(found: Findings, source: core.FlockerVolumeSource, path: str) -> None:
    if not source.datasetName and not source.datasetUUID:
        found.required(path, "one of datasetName and datasetUUID is required")
    elif source.datasetName and source.datasetUUID:
        found.invalid(path, source, "datasetName and datasetUUID can not be specified simultaneously")
    if "/" in source.datasetName:
        found.invalid(f"{path}.datasetName", source.datasetName, "must not contain '/'")


def _flex(found: Findings, source: Any, path: str) -> None:
    for key in sorted(source.options):
        if f".{key.partition('/')[0].lower()}".endswith((".kubernetes.io", ".k8s.io")):
            found.invalid(f"{path}.options[{key}]", key, "kubernetes.io and k8s.io namespaces are reserved")


def _secret_reference(found: Findings, source: Any, path: str) -> None:
    if source.HasField("secretRef"):
        has_namespace = not isinstance(source.secretRef, core.LocalObjectReference)
        found.needs(f"{path}.secretRef", source.secretRef, "name", *["namespace"] * has_namespace)


def _storage_os(found: Findings, source: Any, path: str) -> None:
    for field in ("volumeName", "volumeNamespace"):
        if value := getattr(source, field):
            found.check(f"{path}.{field}", value, names.dns_label)
    _secret_reference(found, source, path)


def _csi(found: Findings, source: Any, path: str) -> None:
    if source.driver:
        found.check(f"{path}.driver", source.driver, names.driver_name)
    for field, secret in source.ListFields():
        # Kubernetes does not check nodeStageSecretRef.
        if field.name.endswith(("PublishSecretRef", "ExpandSecretRef")):
            found.check_required(f"{path}.{field.name}.name", secret.name, names.dns_subdomain)
            if isinstance(secret, storage.SecretReference):
                found.check_required(f"{path}.{field.name}.namespace", secret.namespace, names.dns_label)


def _git(found: Findings, source: core.GitRepoVolumeSource, path: str) -> None:
    found.check(f"{path}.directory", source.directory, names.local_path)


def _other_namespace(found: Findings, source: Any, path: str) -> None:
    """A PersistentVolume of these types may name the namespace of what it refers to."""
    for field, value in source.ListFields():
        if field.name == "endpointsNamespace":
            found.check(f"{path}.{field.name}", value, names.dns_label)
        elif field.name == "secretNamespace":
            found.needs(path, source, field.name)


_DETAILS: Final[Mapping[str, Callable[[Findings, Any, str], None]]] = {
    "nfs": _nfs,
    "iscsi": _iscsi,
    "fc": _fibre_channel,
    "gcePersistentDisk": _disk,
    "awsElasticBlockStore": _disk,
    "azureDisk": _azure_disk,
    "azureFile": _other_namespace,
    "glusterfs": _other_namespace,
    "quobyte": _quobyte,
    "flocker": _flocker,
    "flexVolume": _flex,
    "cinder": _secret_reference,
    "storageos": _storage_os,
    "csi": _csi,
    "gitRepo": _git,
}
