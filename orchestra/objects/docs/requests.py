"""Field documentation for messages that occur only in requests and responses, and are never stored.

`ShardInfo` belongs to Kubernetes' sharded lists. Orchestra defines it only for compatibility: its lists never
have it.
"""

from collections.abc import Mapping

REQUEST_DOCS: Mapping[str, Mapping[str, str]] = {
    "ListMeta": {
        "": "The metadata of a list.",
        "continue": "The token with which to request the next page. It is empty on the last page.",
        "remainingItemCount": "How many objects are on later pages, if that is known.",
        "resourceVersion": "The list's revision. A watch that starts from it misses no change.",
        "selfLink": "Deprecated, always empty.",
        "shardInfo": "The shard of the objects that the list contains.",
    },
    "ShardInfo": {
        "": "The shard of the objects that the list contains.",
        "selector": "The selector of the shard.",
    },
    "DeleteOptions": {
        "": "How an object is deleted.",
        "dryRun": "With the value `All`, the request is checked but nothing is deleted.",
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
        "metadata": "If a list's continue token has expired, this holds a new token with which the list can "
        "continue.",
        "status": "Success or Failure.",
    },
    "StatusDetails": {
        "": "Details about the object of a request, and about the failure.",
        "causes": "The individual causes of the failure.",
        "group": "The object's API group.",
        # As in Kubernetes, this is usually a resource name ("pods"), but a kind ("Pod") in an Invalid error.
        "kind": "The object's resource, or its kind if it is invalid.",
        "name": "The object's name.",
        "retryAfterSeconds": "How long the client should wait before it tries again.",
        "uid": "The object's uid.",
    },
    "StatusCause": {
        "": "One cause of a failed request.",
        "field": "The field's path, such as spec.containers[0].name.",
    },
    "Scale": {
        "": "The number of a workload's pods.",
        "spec": "The desired number of pods.",
        "status": "The current number of pods.",
    },
    "ScaleSpec": {
        "": "The desired number of pods.",
        "replicas": "The desired number of pods.",
    },
    "ScaleStatus": {
        "": "The pods that a workload has.",
        "replicas": "The current number of pods.",
        "selector": "The label selector of the pods.",
    },
    "Binding": {
        "": "Assigns the pod with the same name to a node.",
        "target": "The node.",
    },
    "Eviction": {
        "": "A request to delete the pod with the same name, if its disruption budgets allow that.",
        "deleteOptions": "How the pod is deleted.",
    },
    "ComponentStatus": {
        "": "The health of a control plane component. Deprecated: use /readyz.",
    },
    "ComponentCondition": {
        "": "Whether a part of the control plane is Healthy.",
        "error": "What is wrong.",
    },
    "NodeMetrics": {
        "": "The resource usage of the node with the same name, as last measured by its agent.",
        "timestamp": "When the measurement ended.",
        "usage": "The CPU and memory usage.",
        "window": "The length of the interval over which the usage was measured.",
    },
    "PodMetrics": {
        "": "The resource usage of the pod with the same name, as last measured by its node's agent.",
        "containers": "The measurements of each container.",
        "timestamp": "When the measurement ended.",
        "window": "The length of the interval over which the usage was measured.",
    },
    "ContainerMetrics": {
        "": "The resource usage of a container.",
        "name": "The container's name.",
        "usage": "The CPU and memory usage.",
    },
}
