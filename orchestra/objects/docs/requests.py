"""Documents the messages that only requests and responses have."""

from collections.abc import Mapping

REQUEST_DOCS: Mapping[str, Mapping[str, str]] = {
    "ListMeta": {
        "": "The metadata of a list.",
        "continue": "The token for the next page. It is empty on the last one.",
        "remainingItemCount": "How many objects are on later pages, if that is known.",
        "resourceVersion": "The list's revision. A watch from here misses no change.",
        "selfLink": "Deprecated, always empty.",
        "shardInfo": "Which part of all objects the list has.",
    },
    "ShardInfo": {
        "": "Which part of all objects a list has.",
        "selector": "Selects the part.",
    },
    "DeleteOptions": {
        "": "How an object is deleted.",
        "dryRun": "All checks the request and deletes nothing.",
        "gracePeriodSeconds": "How long the object may take to stop. 0 removes it at once.",
        "ignoreStoreReadErrorWithClusterBreakingPotential": "Asks to delete an object that cannot be read.",
        "orphanDependents": "Deprecated: use propagationPolicy.",
        "preconditions": "The delete fails unless these hold.",
        "propagationPolicy": "What happens to the objects that this one owns: Background, Foreground or "
        "Orphan.",
    },
    "Preconditions": {
        "": "What must be true of an object for it to be deleted.",
        "resourceVersion": "The resourceVersion that it must have.",
        "uid": "The uid that it must have.",
    },
    "Status": {
        "": "The outcome of a request that returns no object.",
        "code": "The HTTP status.",
        "details": "The object that the request was about, and what is wrong with it.",
        "metadata": "Has the token with which a list can go on, after its own has expired.",
        "status": "Success or Failure.",
    },
    "StatusDetails": {
        "": "What a request was about.",
        "causes": "Each thing that is wrong.",
        "group": "The object's API group.",
        "kind": "The object's resource, or its kind if it is invalid.",
        "name": "The object's name.",
        "retryAfterSeconds": "How long the client should wait before it tries again.",
        "uid": "The object's uid.",
    },
    "StatusCause": {
        "": "One thing that is wrong with a request.",
        "field": "The field's path, such as spec.containers[0].name.",
    },
    "Scale": {
        "": "The number of a workload's pods.",
        "spec": "The number that is wanted.",
        "status": "The number that there is.",
    },
    "ScaleSpec": {
        "": "The number of pods that is wanted.",
        "replicas": "The number.",
    },
    "ScaleStatus": {
        "": "The pods that a workload has.",
        "replicas": "Their number.",
        "selector": "The label selector that finds them.",
    },
    "Binding": {
        "": "Places the pod of this name on a node.",
        "target": "The node.",
    },
    "Eviction": {
        "": "Asks to delete the pod of this name, if its disruption budgets allow that.",
        "deleteOptions": "How the pod is deleted.",
    },
    "ComponentStatus": {
        "": "The health of a part of the control plane. Deprecated: ask /readyz.",
    },
    "ComponentCondition": {
        "": "Whether a part of the control plane is Healthy.",
        "error": "What is wrong.",
    },
    "NodeMetrics": {
        "": "What the node of this name uses, as its agent last measured it.",
        "timestamp": "When the measurement ended.",
        "usage": "The cpu and the memory in use.",
        "window": "How long the measurement took.",
    },
    "PodMetrics": {
        "": "What the pod of this name uses, as its node's agent last measured it.",
        "containers": "The measurements of each container.",
        "timestamp": "When the measurement ended.",
        "window": "How long the measurement took.",
    },
    "ContainerMetrics": {
        "": "What a container uses.",
        "name": "The container's name.",
        "usage": "The cpu and the memory in use.",
    },
}
