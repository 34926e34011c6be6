"""Field documentation for the nested types of PersistentVolumes and PersistentVolumeClaims."""

from collections.abc import Mapping

STORAGE_DOCS: Mapping[str, Mapping[str, str]] = {
    "NFSVolumeSource": {
        "": "A directory exported by an NFS server.",
        "path": "The directory's path on the server.",
        "readOnly": "Whether it is mounted read-only.",
        "server": "The server's name or address.",
    },
    "LocalVolumeSource": {
        "": "A directory or a disk of one node.",
        "fsType": "The type of the file system, if the path is a block device.",
        "path": "The path on the node.",
    },
    "PersistentVolumeClaimVolumeSource": {
        "": "The volume that a claim is bound to.",
        "claimName": "The claim's name, in the pod's namespace.",
        "readOnly": "Whether every mount of it is read-only.",
    },
    "EphemeralVolumeSource": {
        "": "A claim that is created for the pod and deleted with it.",
        "volumeClaimTemplate": "The template of the claim. The claim is named POD-VOLUME, after the pod and "
        "the volume.",
    },
    "PersistentVolumeClaimTemplate": {
        "": "The template from which a claim is created.",
        "spec": "The claim's spec.",
    },
    "VolumeResourceRequirements": {
        "": "The size of a volume.",
        "limits": "The maximum size of the volume.",
        "requests": "The minimum size of the volume, under the key `storage`.",
    },
    "VolumeNodeAffinity": {
        "": "The nodes that can access a volume.",
        "required": "Selects the nodes.",
    },
    "PersistentVolumeClaimStatus": {
        "allocatedResourceStatuses": "The progress of an expansion, for each resource.",
        "currentVolumeAttributesClassName": "The VolumeAttributesClass that the volume has now.",
        "healthStatus": "The volume's health, as reported by its driver.",
        "modifyVolumeStatus": "The progress of a change of the VolumeAttributesClass.",
    },
    "PersistentVolumeClaimCondition": {
        "": "A condition that describes a claim's state.",
    },
    "ModifyVolumeStatus": {
        "": "A change of a volume's attributes.",
        "status": "Pending, InProgress or Infeasible.",
        "targetVolumeAttributesClassName": "The VolumeAttributesClass that the volume is being changed to.",
    },
    "VolumeHealthStatus": {
        "": "The volume's health, as reported by its driver.",
        "healthConditions": "The volume's problems.",
    },
    "VolumeHealthCondition": {
        "": "A problem of a volume.",
        "status": "The type of the problem.",
    },
}
