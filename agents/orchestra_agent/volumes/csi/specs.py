"""Derives the paths and the request fields of a pod's CSI volume from the API objects. It does no I/O.

All paths here are *standard paths*: they begin with /var/lib/kubelet, as the driver's pod sees them. They are
the kubelet's own, because some drivers and backup tools parse them.

Source: Kubernetes, pkg/volume/csi.
"""

import hashlib
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from orchestra.objects.pods.service_accounts import account_of
from orchestra.objects.volumes import claim_name
from orchestra.objects.volumes.csi import PLUGIN
from orchestra.pb import core, storage
from orchestra.pb import csi_v1_pb2 as csi
from orchestra_agent.node.kubelet_root import STANDARD_ROOT

# The capabilities of a driver's Node service.
Capability = csi.NodeServiceCapability.RPC
_Mode = csi.VolumeCapability.AccessMode

BLOCK_FOLDER: Final = f"{STANDARD_ROOT}/plugins/{PLUGIN}/volumeDevices"
# For each access mode, CSI's mode: without and with the driver's capability SINGLE_NODE_MULTI_WRITER.
_ACCESS_MODES: Final = {
    "ReadWriteOnce": (_Mode.SINGLE_NODE_WRITER, _Mode.SINGLE_NODE_MULTI_WRITER),
    "ReadWriteOncePod": (_Mode.SINGLE_NODE_WRITER, _Mode.SINGLE_NODE_SINGLE_WRITER),
    "ReadOnlyMany": (_Mode.MULTI_NODE_READER_ONLY, _Mode.MULTI_NODE_READER_ONLY),
    "ReadWriteMany": (_Mode.MULTI_NODE_MULTI_WRITER, _Mode.MULTI_NODE_MULTI_WRITER),
}


class SecretName(NamedTuple):
    """The Secret whose entries are passed in a call. The name is "" if the call has none."""

    namespace: str = ""
    name: str = ""


@dataclass(frozen=True, slots=True)
class Target:
    """The place at which one pod gets a volume."""

    pod_uid: str
    # The name of the PersistentVolume, or of the inline volume in the pod's spec.
    name: str
    is_inline: bool = False
    # Whether the pod gets a block device instead of a file system.
    is_block: bool = False

    @property
    def path(self) -> str:
        """The target_path of NodePublishVolume."""
        if self.is_block:
            return f"{BLOCK_FOLDER}/publish/{self.name}/{self.pod_uid}"
        return f"{STANDARD_ROOT}/pods/{self.pod_uid}/volumes/kubernetes.io~csi/{self.name}/mount"

    @property
    def device_link(self) -> str:
        """The symlink to a block device in the pod's folder, where backup tools look for the device."""
        return f"{STANDARD_ROOT}/pods/{self.pod_uid}/volumeDevices/kubernetes.io~csi/{self.name}"

    @property
    def lifecycle_mode(self) -> str:
        """The entry of CSIDriver.spec.volumeLifecycleModes that this use of a volume needs."""
        return "Ephemeral" if self.is_inline else "Persistent"


@dataclass(frozen=True, slots=True)
class VolumeSpec:
    """The settings of one pod's CSI volume, whether it is inline or a PersistentVolume."""

    target: Target
    driver: str
    # The driver's id of the volume.
    handle: str
    is_read_only: bool = False
    fs_type: str = ""
    # As in the kubelet, only the first mode is passed to the driver.
    access_modes: Sequence[str] = ("ReadWriteOnce",)
    mount_options: Sequence[str] = ()
    attributes: Mapping[str, str] = field(default_factory=dict)
    stage_secret: SecretName = field(default_factory=SecretName)
    publish_secret: SecretName = field(default_factory=SecretName)
    expand_secret: SecretName = field(default_factory=SecretName)

    @property
    def staging_path(self) -> str:
        """The staging_target_path, for a driver that stages its volumes."""
        if self.target.is_block:
            return f"{BLOCK_FOLDER}/staging/{self.target.name}"
        return f"{STANDARD_ROOT}/plugins/{PLUGIN}/{self.driver}/{sha256(self.handle)}/globalmount"


def sha256(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()


def inline_spec(pod: core.Pod, volume: core.Volume) -> VolumeSpec:
    """Returns the settings of an inline volume."""
    source = volume.volumeSource.csi
    return VolumeSpec(
        Target(pod.metadata.uid, volume.name, is_inline=True),
        source.driver,
        handle=f"csi-{sha256(pod.metadata.uid + volume.name)}",
        is_read_only=source.readOnly,
        fs_type=source.fsType,
        attributes=dict(source.volumeAttributes),
        publish_secret=SecretName(pod.metadata.namespace, source.nodePublishSecretRef.name),
    )


def persistent_spec(pod: core.Pod, volume: storage.PersistentVolume) -> VolumeSpec:
    """Returns the settings with which a pod uses a PersistentVolume."""
    source = volume.spec.persistentVolumeSource.csi
    # A pod may name one claim in several of its volumes, which then share the publication.
    uses = volumes_of_claim(pod, volume.spec.claimRef.name)
    return VolumeSpec(
        Target(pod.metadata.uid, volume.metadata.name, is_block=volume.spec.volumeMode == "Block"),
        source.driver,
        source.volumeHandle,
        is_read_only=all(each.volumeSource.persistentVolumeClaim.readOnly for each in uses),
        fs_type=source.fsType,
        access_modes=tuple(volume.spec.accessModes) or ("ReadWriteOnce",),
        mount_options=tuple(volume.spec.mountOptions),
        attributes=dict(source.volumeAttributes),
        stage_secret=SecretName(source.nodeStageSecretRef.namespace, source.nodeStageSecretRef.name),
        publish_secret=SecretName(source.nodePublishSecretRef.namespace, source.nodePublishSecretRef.name),
        expand_secret=SecretName(source.nodeExpandSecretRef.namespace, source.nodeExpandSecretRef.name),
    )


def volumes_of_claim(pod: core.Pod, claim: str) -> list[core.Volume]:
    """Returns the pod's volumes that refer to the claim with this name."""
    return [each for each in pod.spec.volumes if claim and claim_name(pod, each) == claim]


def volume_capability(
    spec: VolumeSpec, capabilities: Collection[int], pod: core.Pod | None = None
) -> csi.VolumeCapability:
    """Returns how the volume is to be used. That includes the fsGroup of `pod` if the driver applies it."""
    basic_mode, exact_mode = _ACCESS_MODES.get(spec.access_modes[0], (_Mode.UNKNOWN, _Mode.UNKNOWN))
    mode = exact_mode if Capability.SINGLE_NODE_MULTI_WRITER in capabilities else basic_mode
    capability = csi.VolumeCapability(access_mode=_Mode(mode=mode))
    if spec.target.is_block:
        capability.block.SetInParent()
        return capability
    capability.mount.CopyFrom(
        csi.VolumeCapability.MountVolume(fs_type=spec.fs_type, mount_flags=spec.mount_options)
    )
    if pod is not None and Capability.VOLUME_MOUNT_GROUP in capabilities:
        security = pod.spec.securityContext
        capability.mount.volume_mount_group = str(security.fsGroup) if security.HasField("fsGroup") else ""
    return capability


def pod_information(pod: core.Pod, target: Target) -> dict[str, str]:
    """Returns the entries of the volume_context for a CSIDriver with podInfoOnMount."""
    return {
        "csi.storage.k8s.io/pod.name": pod.metadata.name,
        "csi.storage.k8s.io/pod.namespace": pod.metadata.namespace,
        "csi.storage.k8s.io/pod.uid": pod.metadata.uid,
        "csi.storage.k8s.io/serviceAccount.name": account_of(pod),
        "csi.storage.k8s.io/ephemeral": "true" if target.is_inline else "false",
    }


def why_unsupported(spec: VolumeSpec, csi_driver: storage.CSIDriver | None) -> str:
    """Returns why the CSIDriver object, or the lack of one, forbids this use of a volume, or else ""."""
    mode = spec.target.lifecycle_mode
    refusal = f'volume mode "{mode}" not supported by driver {spec.driver}'
    if csi_driver is None:
        return f"{refusal} (no CSIDriver object)" if spec.target.is_inline else ""
    modes = csi_driver.spec.volumeLifecycleModes or ["Persistent"]
    return "" if mode in modes else f"{refusal} (only supports {', '.join(modes)})"


def needs_ownership_change(
    spec: VolumeSpec, csi_driver: storage.CSIDriver | None, capabilities: Collection[int]
) -> bool:
    """Whether the agent has to give the volume's files to the pod's fsGroup, if the pod has one."""
    policy = csi_driver.spec.fsGroupPolicy if csi_driver is not None else ""
    is_left_to_driver = Capability.VOLUME_MOUNT_GROUP in capabilities
    if policy == "None" or is_left_to_driver or spec.is_read_only or spec.target.is_block:
        return False
    if policy == "File":
        return True
    # The default policy is ReadWriteOnceWithFSType.
    return bool(spec.fs_type) and not {"ReadWriteOnce", "ReadWriteOncePod"}.isdisjoint(spec.access_modes)
