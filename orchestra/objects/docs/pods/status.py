"""Documents the details of a pod's status."""

from collections.abc import Mapping

POD_STATUS_DOCS: Mapping[str, Mapping[str, str]] = {
    "PodStatus": {
        "allocatedResources": "What the node has set aside for the whole pod.",
        "ephemeralContainerStatuses": "The states of the ephemeral containers.",
        "extendedResourceClaimStatus": "The claim that was made for the containers' extended resources.",
        "hostIPs": "The node's addresses, one for each IP family.",
        "nodeAllocatableResourceClaimStatuses": "The node's CPU and memory that the pod has through claims "
        "on devices.",
        "observedGeneration": "The generation that the status is based on.",
        "resize": "Deprecated. The conditions PodResizePending and PodResizeInProgress tell of a resize.",
        "resourceClaimStatuses": "The claims that were made for the pod from templates.",
        "resources": "The requests and limits that are in force for the whole pod.",
        "volumeHealth": "What drivers report about the pod's volumes.",
    },
    "PodCondition": {
        "": "An aspect of a pod's state, such as PodScheduled or Ready.",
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
        "allocatedResources": "What the node has set aside for the container.",
        "allocatedResourcesStatus": "The health of the container's devices.",
        "imageID": "The image that the container runs, with its digest.",
        "resources": "The requests and limits that are in force.",
        "stopSignal": "The signal that tells the container to stop.",
        "user": "The user that the container's first process started as.",
        "volumeMounts": "The container's mounts.",
    },
    "ContainerState": {
        "": "The state of a container. It has at most one of these fields.",
        "running": "The container runs.",
        "terminated": "The container has ended.",
        "waiting": "The container has yet to start.",
    },
    "ContainerStateWaiting": {
        "": "Why a container has not started.",
    },
    "ContainerStateRunning": {
        "": "A container that runs.",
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
        "supplementalGroups": "The IDs of further groups.",
        "uid": "The user's ID.",
    },
    "VolumeMountStatus": {
        "": "A mount as it was made.",
        "mountPath": "Where the volume is mounted.",
        "name": "The volume's name.",
        "readOnly": "Whether the mount is read-only.",
        "recursiveReadOnly": "Enabled or Disabled: whether mounts below a read-only one are read-only too.",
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
        "": "What a driver reports about a volume of a pod.",
        "healthConditions": "The volume's problems.",
        "name": "The volume's name.",
    },
    "ResourceStatus": {
        "": "The devices that a container has by one resource or claim.",
        "name": "The name of the resource, or claim:NAME/REQUEST.",
        "resources": "The health of each device.",
    },
    "ResourceHealth": {
        "": "The health of a device.",
        "health": "Healthy, Unhealthy or Unknown.",
        "resourceID": "The device's ID.",
    },
    "PodResourceClaimStatus": {
        "": "A claim that was made for a pod from a template.",
        "name": "The name of the entry in the pod's resourceClaims.",
        "resourceClaimName": "The ResourceClaim's name. Unset if none was needed.",
    },
    "PodExtendedResourceClaimStatus": {
        "": "The claim that was made for a pod's extended resources.",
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
        "": "The node's resources that a pod has through one claim.",
        "containers": "The containers that use the claim.",
        "mapping": "The amounts that the devices themselves stand for.",
        "overhead": "The amounts that using the devices costs.",
        "resourceClaimName": "The ResourceClaim's name.",
    },
    "NodeAllocatableMappedResources": {
        "": "An amount of a node's resource that devices stand for.",
        "name": "The resource, such as cpu.",
        "quantity": "The amount.",
    },
    "NodeAllocatableOverheadResources": {
        "": "An amount of a node's resource that using devices costs.",
        "name": "The resource, such as memory.",
        "perContainer": "The amount for each container.",
        "perPod": "The amount for the pod.",
    },
}
