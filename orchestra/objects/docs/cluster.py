"""Documents the parts of namespaces, events and workloads that their strategies leave out."""

from collections.abc import Mapping

CLUSTER_DOCS: Mapping[str, Mapping[str, str]] = {
    "NamespaceSpec": {
        "": "What must happen before the namespace is removed.",
        "finalizers": "Tasks that must finish before the namespace is removed. The subresource finalize "
        "changes them.",
    },
    "NamespaceCondition": {
        "": "A step in the deletion of a namespace.",
    },
    "EventSource": {
        "": "The program that reported an event.",
        "component": "The program's name.",
        "host": "The node that the program runs on.",
    },
    "EventSeries": {
        "": "The repetitions of an event.",
        "count": "How often the event has happened.",
        "lastObservedTime": "When it last happened.",
    },
    "ReplicationControllerStatus": {
        "": "The numbers of the controller's pods.",
        "availableReplicas": "Pods that have been ready for minReadySeconds.",
        "fullyLabeledReplicas": "Pods that have all labels of the template.",
        "observedGeneration": "The generation that these numbers are based on.",
        "readyReplicas": "Pods that are ready.",
        "replicas": "Pods that exist and are not being deleted.",
    },
    "ReplicationControllerCondition": {
        "": "An aspect of a replication controller's state.",
    },
    "ReplicaSetCondition": {
        "": "An aspect of a replica set's state.",
    },
    "DeploymentCondition": {
        "": "An aspect of a deployment's state: Available, Progressing or ReplicaFailure.",
    },
    "StatefulSetStatus": {
        "collisionCount": "How often the name of a new revision was taken. It is part of the next name's "
        "hash.",
    },
    "StatefulSetCondition": {
        "": "An aspect of a stateful set's state.",
    },
    "DaemonSetCondition": {
        "": "An aspect of a daemon set's state.",
    },
    "JobCondition": {
        "": "An aspect of a job's state, such as Complete, Failed or Suspended.",
    },
    "UncountedTerminatedPods": {
        "": "Pods that have ended and are not yet in the job's counts.",
        "failed": "The uids of those that failed.",
        "succeeded": "The uids of those that succeeded.",
    },
    "JobTemplateSpec": {
        "": "What each job is made from.",
    },
    "CertificateSigningRequestSpec": {
        "extra": "Further attributes of the user who asked. Set by the server.",
    },
    "CertificateSigningRequestCondition": {
        "": "Whether the request was Approved or Denied, or has Failed.",
    },
}
