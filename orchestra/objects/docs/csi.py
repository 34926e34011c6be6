"""What `explain` says of the kinds of CSI drivers."""

CSI_DOCS = {
    "CSIDriver": {
        "": "Says what a CSI driver can do and needs. Its name is the driver's.",
    },
    "CSIDriverSpec": {
        "": "The traits of a driver.",
        "attachRequired": "Whether a volume is attached to a node before it is mounted. The default is true.",
        "fsGroupPolicy": "When files get a pod's fsGroup: File (always), None, or ReadWriteOnceWithFSType "
        "(the default).",
        "nodeAllocatableUpdatePeriodSeconds": "How often a node asks how many volumes it can have; at least "
        "10.",
        "podInfoOnMount": "Whether the driver is told which pod a mount is for.",
        "requiresRepublish": "Whether the driver is called again and again for a mounted volume.",
        "seLinuxMount": "Whether volumes can be mounted with an SELinux context.",
        "storageCapacity": "Whether the driver reports its free space in CSIStorageCapacity objects.",
        "tokenRequests": "The tokens of the pod's service account that the driver gets.",
        "volumeLifecycleModes": "Persistent (the default) for claims, Ephemeral for volumes in a pod's spec.",
    },
    "TokenRequest": {
        "": "A token that a driver needs.",
        "audience": "Whom the token is for. Empty for the API.",
        "expirationSeconds": "How long it is valid; at least 600.",
    },
    "CSINode": {
        "": "The CSI drivers of a node. Its name is the node's.",
    },
    "CSINodeSpec": {
        "": "The drivers of a node.",
        "drivers": "The drivers that are installed.",
    },
    "CSINodeDriver": {
        "": "One driver on one node.",
        "allocatable": "What the driver can give the node.",
        "name": "The driver's name.",
        "nodeID": "The storage system's name for the node.",
        "topologyKeys": "The node's labels that say where it is.",
    },
    "VolumeNodeResources": {
        "": "What a driver can give a node.",
        "count": "The most volumes at once. Absent for no limit.",
    },
    "CSIStorageCapacity": {
        "": "The free space of a StorageClass for some nodes.",
        "capacity": "The free space.",
        "maximumVolumeSize": "The largest volume that can be made.",
        "nodeTopology": "The nodes that reach the space. Absent for none, empty for all.",
        "storageClassName": "The class.",
    },
    "VolumeAttachment": {
        "": "Asks a CSI driver to attach a volume to a node.",
    },
    "VolumeAttachmentSpec": {
        "": "What to attach where. It cannot change.",
        "attacher": "The driver's name.",
        "nodeName": "The node.",
        "source": "The volume.",
    },
    "VolumeAttachmentSource": {
        "": "The volume to attach, by one of two fields.",
        "inlineVolumeSpec": "A volume that only a pod's spec describes.",
        "persistentVolumeName": "The name of a PersistentVolume.",
    },
    "VolumeAttachmentStatus": {
        "": "What the driver reports of an attachment.",
        "attachError": "The last failure to attach it.",
        "attached": "Whether the volume is attached.",
        "attachmentMetadata": "What the node needs to know to mount it.",
        "detachError": "The last failure to detach it.",
    },
    "VolumeError": {
        "": "A failure of a driver.",
        "errorCode": "The gRPC code of the failed call.",
        "time": "When it happened.",
    },
}
