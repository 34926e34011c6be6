"""Field documentation for a pod's status and the messages nested in it.

The fields of PodStatus and ContainerStatus that are missing here, such as `phase`, are in `spec.py`.
"""

from collections.abc import Mapping

POD_STATUS_DOCS: Mapping[str, Mapping[str, str]] = {
    "PodStatus": {
        "allocatedResources": "The resources that the node has allocated to the whole pod.",
        "ephemeralContainerStatuses": "The states of the ephemeral containers.",
        "extendedResourceClaimStatus": "The ResourceClaim that was created for the containers' extended "
        "resources.",
        "hostIPs": "The node's addresses, one for each IP family.",
        "nodeAllocatableResourceClaimStatuses": "The node's CPU and memory that are allocated to the pod "
        "through ResourceClaims.",
        "observedGeneration": "The generation that the status is based on.",
        "resize": "Deprecated. Use the conditions PodResizePending and PodResizeInProgress instead.",
        "resourceClaimStatuses": "The ResourceClaims that were created for the pod from templates.",
        "resources": "The requests and limits that currently apply to the whole pod.",
        "volumeHealth": "The health of the pod's volumes, as reported by their drivers.",
    },
    "PodCondition": {
        "": "A condition that describes a pod's state, such as PodScheduled or Ready.",
    },
    "PodIP": {
        "": "An address of a pod.",
        "ip": "The address.",
    },
    "HostIP": {
        "": "An address of a pod's node.",
        "ip": "The address.",
    },
    "ContainerStatus": {
        "allocatedResources": "The resources that the node has allocated to the container.",
        "allocatedResourcesStatus": "The health of the container's devices.",
        "imageID": "The image that the container runs, with its digest.",
        "resources": "The requests and limits that currently apply.",
        "stopSignal": "The signal that tells the container to stop.",
        "user": "The user that the container's first process started as.",
        "volumeMounts": "The container's mounts.",
    },
    "ContainerState": {
        "": "The state of a container. It has at most one of these fields.",
        "running": "The container is running.",
        "terminated": "The container has terminated.",
        "waiting": "The container is waiting to start.",
    },
    "ContainerStateWaiting": {
        "": "Why a container has not started.",
    },
    "ContainerStateRunning": {
        "": "A running container.",
        "startedAt": "When it started.",
    },
    "ContainerStateTerminated": {
        "": "How a container ended.",
        "containerID": "The ID of this run of the container.",
        "exitCode": "The exit code, or 128 plus the number of the signal that ended it.",
        "finishedAt": "When it ended.",
        "signal": "The signal that ended it.",
        "startedAt": "When it started.",
    },
    "ContainerUser": {
        "": "The user of a container's first process.",
        "linux": "The user on Linux.",
    },
    "LinuxContainerUser": {
        "": "A user with its groups.",
        "gid": "The ID of the primary group.",
        "supplementalGroups": "The IDs of additional groups.",
        "uid": "The user's ID.",
    },
    "VolumeMountStatus": {
        "": "The actual state of a volume mount.",
        "mountPath": "Where the volume is mounted.",
        "name": "The volume's name.",
        "readOnly": "Whether the mount is read-only.",
        "recursiveReadOnly": "Enabled or Disabled: whether the mounts below a read-only mount are read-only "
        "too.",
        "volumeStatus": "Details that depend on the volume's type.",
    },
    "VolumeStatus": {
        "": "Details of a mounted volume.",
        "image": "Details of an image volume.",
    },
    "ImageVolumeStatus": {
        "": "The image of a volume.",
        "imageRef": "The image, with its digest.",
    },
    "PodVolumeHealth": {
        "": "The health of a pod's volume, as reported by its driver.",
        "healthConditions": "The volume's problems.",
        "name": "The volume's name.",
    },
    "ResourceStatus": {
        "": "The devices that are allocated to a container for one resource or claim.",
        "name": "The name of the resource, or claim:NAME/REQUEST.",
        "resources": "The health of each device.",
    },
    "ResourceHealth": {
        "": "The health of a device.",
        "health": "Healthy, Unhealthy or Unknown.",
        "resourceID": "The device's ID.",
    },
    "PodResourceClaimStatus": {
        "": "A ResourceClaim that was created for a pod from a template.",
        "name": "The name of the entry in the pod's resourceClaims.",
        "resourceClaimName": "The ResourceClaim's name. Unset if none was needed.",
    },
    "PodExtendedResourceClaimStatus": {
        "": "The ResourceClaim that was created for the containers' extended resources.",
        "requestMappings": "Which request of the claim serves which container.",
        "resourceClaimName": "The ResourceClaim's name.",
    },
    "ContainerExtendedResourceRequest": {
        "": "The request of a claim that serves a container's extended resource.",
        "containerName": "The container's name.",
        "requestName": "The request's name.",
        "resourceName": "The extended resource.",
    },
    "NodeAllocatableResourceClaimStatus": {
        # With dynamic resource allocation (DRA), a claimed device can stand for some of the node's CPU or
        # memory. `mapping` lists those amounts.
        "": "The node resources that are allocated to a pod through one claim.",
        "containers": "The containers that use the claim.",
        "mapping": "The amounts of node resources that the allocated devices translate into.",
        "overhead": "The additional amounts that are consumed by using the devices.",
        "resourceClaimName": "The ResourceClaim's name.",
    },
    "NodeAllocatableMappedResources": {
        "": "An amount of a node resource that allocated devices translate into.",
        "name": "The resource, such as cpu.",
        "quantity": "The amount.",
    },
    "NodeAllocatableOverheadResources": {
        "": "An additional amount of a node resource that is consumed by using devices.",
        "name": "The resource, such as memory.",
        "perContainer": "The amount for each container.",
        "perPod": "The amount for the pod.",
    },
}
