"""Documents the volumes that outlive a pod, and the claims on them."""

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
        "": "A claim that is made for the pod and deleted with it.",
        "volumeClaimTemplate": "What the claim is made from. Its name is POD-VOLUME.",
    },
    "PersistentVolumeClaimTemplate": {
        "": "What a claim is made from.",
        "spec": "The claim's spec.",
    },
    "VolumeResourceRequirements": {
        "": "The size of a volume.",
        "limits": "The most that the volume may have.",
        "requests": "The least that the volume must have, under the key storage.",
    },
    "VolumeNodeAffinity": {
        "": "The nodes that can reach a volume.",
        "required": "Selects the nodes.",
    },
    "PersistentVolumeClaimStatus": {
        "allocatedResourceStatuses": "How far an expansion has come, for each resource.",
        "currentVolumeAttributesClassName": "The VolumeAttributesClass that the volume has now.",
        "healthStatus": "What the driver reports about the volume.",
        "modifyVolumeStatus": "How far a change of the VolumeAttributesClass has come.",
    },
    "PersistentVolumeClaimCondition": {
        "": "An aspect of a claim's state.",
    },
    "ModifyVolumeStatus": {
        "": "A change of a volume's attributes.",
        "status": "Pending, InProgress or Infeasible.",
        "targetVolumeAttributesClassName": "The class that the volume is to get.",
    },
    "VolumeHealthStatus": {
        "": "What a driver reports about a volume.",
        "healthConditions": "The volume's problems.",
    },
    "VolumeHealthCondition": {
        "": "A problem of a volume.",
        "status": "What sort of problem it is.",
    },
}
