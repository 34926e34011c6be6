"""Documents what a node reports about itself."""

from collections.abc import Mapping

NODE_DOCS: Mapping[str, Mapping[str, str]] = {
    "NodeSpec": {
        "configSource": "Deprecated and without effect.",
        "externalID": "Deprecated and without effect.",
        "podPreemptionPolicy": "When pods of this node may be preempted.",
        "providerID": "The machine's ID at its cloud provider.",
    },
    "NodeStatus": {
        "config": "Deprecated and without effect.",
        "daemonEndpoints": "The ports of the node's own programs.",
        "declaredFeatures": "The names of optional features that the node has.",
        "features": "What the node's runtime can do.",
        "images": "The images that the node has.",
        "phase": "Deprecated. The conditions tell the node's state.",
        "runtimeHandlers": "The runtimes that a runtime class can name.",
        "volumesAttached": "The disks that are attached to the machine.",
        "volumesInUse": "The attached disks that are mounted.",
    },
    "NodeConfigSource": {
        "": "Where a kubelet once took its configuration from.",
        "configMap": "The config map with the configuration.",
    },
    "ConfigMapNodeConfigSource": {
        "": "A config map with a kubelet's configuration.",
        "kubeletConfigKey": "The key that holds the configuration.",
        "name": "The config map's name.",
        "namespace": "The config map's namespace.",
        "resourceVersion": "The config map's resourceVersion.",
        "uid": "The config map's uid.",
    },
    "NodeConfigStatus": {
        "": "Which configuration a kubelet used.",
        "active": "The configuration in use.",
        "assigned": "The configuration that the node was told to use.",
        "error": "Why the assigned configuration is not in use.",
        "lastKnownGood": "The configuration to fall back on.",
    },
    "NodePodPreemptionPolicy": {
        "": "When pods of a node may be preempted.",
        "disableResizePreemption": "Who has asked that no pod be preempted so that another can grow.",
    },
    "NodeCondition": {
        "": "An aspect of a node's state, such as Ready or MemoryPressure.",
        "lastHeartbeatTime": "When the node last reported the condition.",
    },
    "NodeAddress": {
        "": "An address or a name of a node.",
        "address": "The address or the name.",
        "type": "Hostname, InternalIP, ExternalIP, InternalDNS or ExternalDNS.",
    },
    "NodeDaemonEndpoints": {
        "": "The ports of a node's own programs.",
        "kubeletEndpoint": "Where a kubelet would listen.",
    },
    "DaemonEndpoint": {
        "": "Where a program listens.",
        "Port": "The port's number.",
    },
    "NodeSystemInfo": {
        "": "A node's machine and software.",
        "architecture": "The processor's type, such as amd64 or arm64.",
        "bootID": "An ID that changes each time the machine starts.",
        "containerRuntimeVersion": "The name and version of what runs the containers.",
        "kernelVersion": "The kernel's release, as uname -r prints it.",
        "kubeProxyVersion": "Deprecated.",
        "kubeletVersion": "The agent's release of Kubernetes, and after a plus its own version.",
        "machineID": "The ID of the installed system, from /etc/machine-id.",
        "operatingSystem": "The type of the system, such as linux.",
        "osImage": "The distribution's name and version.",
        "swap": "The machine's swap space.",
        "systemUUID": "The ID that the machine's firmware reports.",
    },
    "NodeSwapStatus": {
        "": "A machine's swap space.",
        "capacity": "Its size in bytes.",
    },
    "ContainerImage": {
        "": "An image that a node has.",
        "names": "The image's names, by tag and by digest.",
        "sizeBytes": "The image's size.",
    },
    "AttachedVolume": {
        "": "A disk that is attached to a machine.",
        "devicePath": "The disk's device file.",
        "name": "The volume's name.",
    },
    "NodeRuntimeHandler": {
        "": "A runtime of a node.",
        "features": "What the runtime can do.",
        "name": "The runtime's name. Empty for the default one.",
    },
    "NodeRuntimeHandlerFeatures": {
        "": "What a runtime can do.",
        "recursiveReadOnlyMounts": "Whether it can make a mount read-only with all mounts below it.",
        "userNamespaces": "Whether it can give a pod users of its own.",
    },
    "NodeFeatures": {
        "": "What all runtimes of a node can do.",
        "supplementalGroupsPolicy": "Whether a pod's supplementalGroupsPolicy is followed.",
    },
}
