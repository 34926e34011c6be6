"""Field documentation for the volume types that need a storage driver, such as `iscsi`, `rbd` and `csi`.

Manifests may use these volume types, but Orchestra's nodes can mount only `csi`.
"""

from collections.abc import Mapping

# Most drivers have some of these fields, with the same meaning.
_FS_TYPE = {"fsType": "The type of the file system, such as ext4."}
_READ_ONLY = {"readOnly": "Whether the volume is mounted read-only."}
_SECRET = {"secretRef": "The secret with the credentials for the storage system."}
_DISK = {**_FS_TYPE, **_READ_ONLY}
_DISK_WITH_SECRET = {**_DISK, **_SECRET}
_PARTITION = {"partition": "The number of the partition to mount. Default: the whole disk."}
_CEPH = {"monitors": "The addresses of Ceph's monitors.", "user": "The user in Ceph. Default: admin."}

# The key is the driver's field in a Volume. The value has three parts: the prefix of the driver's message
# names (`RBD` for RBDVolumeSource), its description, and the texts for its fields.
_DRIVERS: Mapping[str, tuple[str, str, Mapping[str, str]]] = {
    "awsElasticBlockStore": (
        "AWSElasticBlockStore",
        "A disk of Amazon's EBS.",
        {**_DISK, **_PARTITION, "volumeID": "The disk's ID."},
    ),
    "azureDisk": (
        "AzureDisk",
        "A disk of Azure.",
        {
            **_DISK,
            "cachingMode": "What the host caches: None, ReadOnly or ReadWrite.",
            "diskName": "The disk's name.",
            "diskURI": "The disk's URI.",
            "kind": "Shared, Dedicated or Managed.",
        },
    ),
    "azureFile": (
        "AzureFile",
        "A file share of Azure.",
        {**_READ_ONLY, "secretName": "The secret with the account's key.", "shareName": "The share's name."},
    ),
    "cephfs": (
        "CephFS",
        "A directory of CephFS.",
        {
            **_READ_ONLY,
            **_SECRET,
            **_CEPH,
            "path": "The directory to mount. Default: the root.",
            "secretFile": "The file on the node with the user's key.",
        },
    ),
    "cinder": (
        "Cinder",
        "A disk of OpenStack's Cinder.",
        {**_DISK_WITH_SECRET, "volumeID": "The disk's ID."},
    ),
    "csi": (
        "CSI",
        "A volume of a CSI driver.",
        {
            **_DISK,
            "driver": "The driver's name.",
            "nodePublishSecretRef": "The secret that is passed to the driver when it mounts the volume for a "
            "pod.",
            "volumeAttributes": "Settings for the driver.",
        },
    ),
    "fc": (
        "FC",
        "A disk on Fibre Channel.",
        {
            **_DISK,
            "lun": "The logical unit number at the target.",
            "targetWWNs": "The worldwide names of the target.",
            "wwids": "The worldwide IDs of the disk, instead of a target and a number.",
        },
    ),
    "flexVolume": (
        "Flex",
        "A volume that a program on the node mounts.",
        {**_DISK_WITH_SECRET, "driver": "The program's name.", "options": "Settings for the program."},
    ),
    "flocker": (
        "Flocker",
        "A dataset of Flocker.",
        {"datasetName": "The dataset's name.", "datasetUUID": "The dataset's ID."},
    ),
    "gcePersistentDisk": (
        "GCEPersistentDisk",
        "A disk of Google's Compute Engine.",
        {**_DISK, **_PARTITION, "pdName": "The disk's name."},
    ),
    "gitRepo": (
        "GitRepo",
        "A clone of a git repository.",
        {
            "directory": "The directory to clone into.",
            "repository": "The repository's URL.",
            "revision": "The commit to check out.",
        },
    ),
    "glusterfs": (
        "Glusterfs",
        "A volume of GlusterFS.",
        {**_READ_ONLY, "endpoints": "The Endpoints that list the servers.", "path": "The volume's path."},
    ),
    "iscsi": (
        "ISCSI",
        "A disk on iSCSI.",
        {
            **_DISK_WITH_SECRET,
            "chapAuthDiscovery": "Whether discovery authenticates with CHAP.",
            "chapAuthSession": "Whether the session authenticates with CHAP.",
            "initiatorName": "The iSCSI initiator name that the node uses.",
            "iqn": "The target's qualified name.",
            "iscsiInterface": "The iSCSI interface to use.",
            "lun": "The logical unit number at the target.",
            "portals": "Additional addresses of the target.",
            "targetPortal": "The target's address, with a port unless it is 3260.",
        },
    ),
    "photonPersistentDisk": (
        "PhotonPersistentDisk",
        "A disk of Photon Controller.",
        {**_FS_TYPE, "pdID": "The disk's ID."},
    ),
    "portworxVolume": ("Portworx", "A volume of Portworx.", {**_DISK, "volumeID": "The volume's ID."}),
    "quobyte": (
        "Quobyte",
        "A volume of Quobyte.",
        {
            **_READ_ONLY,
            "group": "The group that accesses the volume.",
            "registry": "The addresses of the registries, separated by commas.",
            "tenant": "The tenant that owns the volume.",
            "user": "The user that accesses the volume.",
            "volume": "The volume's name.",
        },
    ),
    "rbd": (
        "RBD",
        "A block device of Ceph.",
        {
            **_DISK_WITH_SECRET,
            **_CEPH,
            "image": "The device's name.",
            "keyring": "The file on the node with the user's key.",
            "pool": "The device's pool. Default: rbd.",
        },
    ),
    "scaleIO": (
        "ScaleIO",
        "A volume of ScaleIO.",
        {
            **_DISK_WITH_SECRET,
            "gateway": "The address of the gateway.",
            "protectionDomain": "The volume's protection domain.",
            "sslEnabled": "Whether the gateway is called with TLS.",
            "storageMode": "ThinProvisioned or ThickProvisioned.",
            "storagePool": "The volume's pool.",
            "system": "The storage system's name.",
            "volumeName": "The volume's name.",
        },
    ),
    "storageos": (
        "StorageOS",
        "A volume of StorageOS.",
        {
            **_DISK_WITH_SECRET,
            "volumeName": "The volume's name.",
            "volumeNamespace": "Its namespace in StorageOS.",
        },
    ),
    "vsphereVolume": (
        "VsphereVirtualDisk",
        "A disk of vSphere.",
        {
            **_FS_TYPE,
            "storagePolicyID": "The ID of the disk's storage policy.",
            "storagePolicyName": "The name of the disk's storage policy.",
            "volumePath": "The path of the disk's file.",
        },
    ),
}
# For these drivers a PersistentVolume uses another type than a pod does, such as RBDPersistentVolumeSource
# instead of RBDVolumeSource. Each value has the texts for the fields that the pod's type lacks.
_PERSISTENT: Mapping[str, Mapping[str, str]] = {
    **{name: {} for name in ("cephfs", "cinder", "flexVolume", "iscsi", "rbd", "scaleIO", "storageos")},
    "azureFile": {"secretNamespace": "The secret's namespace. Default: the pod's."},
    "csi": {
        "controllerExpandSecretRef": "The secret that is passed to the driver when it expands the volume.",
        "controllerPublishSecretRef": "The secret that is passed to the driver when it attaches the volume "
        "to a node.",
        "nodeExpandSecretRef": "The secret that is passed to the driver when it expands the file system.",
        "nodeStageSecretRef": "The secret that is passed to the driver when it stages the volume on a node.",
        "volumeHandle": "The driver's ID of the volume.",
    },
    "glusterfs": {"endpointsNamespace": "The namespace of the Endpoints. Default: the claim's."},
}
# The text for each field that selects a driver, such as `Volume.rbd` and `PersistentVolumeSpec.rbd`.
_DRIVER_FIELD_DOCS = {
    name: description
    if name == "csi"
    else f"{description} Orchestra's nodes cannot mount this type of volume."
    for name, (_, description, _) in _DRIVERS.items()
}

DRIVER_DOCS: Mapping[str, Mapping[str, str]] = {
    "Volume": _DRIVER_FIELD_DOCS,
    # A PersistentVolume has no field `gitRepo`.
    "PersistentVolumeSpec": {name: text for name, text in _DRIVER_FIELD_DOCS.items() if name != "gitRepo"},
    **{
        f"{prefix}VolumeSource": {"": description, **fields}
        for prefix, description, fields in _DRIVERS.values()
    },
    **{
        f"{prefix}PersistentVolumeSource": {"": description, **fields, **_PERSISTENT[name]}
        for name, (prefix, description, fields) in _DRIVERS.items()
        if name in _PERSISTENT
    },
}
