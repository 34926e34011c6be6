"""Field documentation for types that are nested in Namespaces, Events, workloads and certificate requests."""

from collections.abc import Mapping

CLUSTER_DOCS: Mapping[str, Mapping[str, str]] = {
    "NamespaceSpec": {
        "": "What must happen before the namespace is removed.",
        "finalizers": "Tasks that must finish before the namespace is removed. Only the `finalize` "
        "subresource can change them.",
    },
    "NamespaceCondition": {
        "": "A step in the deletion of a namespace.",
    },
    "EventSource": {
        "": "The component that reported an event.",
        "component": "The component's name.",
        "host": "The node that the component runs on.",
    },
    "EventSeries": {
        "": "The repetitions of an event.",
        "count": "How often the event has happened.",
        "lastObservedTime": "When the event last happened.",
    },
    "ReplicationControllerStatus": {
        "": "The counts of the controller's pods.",
        "availableReplicas": "Pods that have been ready for minReadySeconds.",
        "fullyLabeledReplicas": "Pods that have all labels of the template.",
        "observedGeneration": "The generation that these numbers are based on.",
        "readyReplicas": "Pods that are ready.",
        "replicas": "Pods that exist and are not being deleted.",
    },
    "ReplicationControllerCondition": {
        "": "A condition that describes a replication controller's state.",
    },
    "ReplicaSetCondition": {
        "": "A condition that describes a replica set's state.",
    },
    "DeploymentCondition": {
        "": "A condition that describes a deployment's state: Available, Progressing or ReplicaFailure.",
    },
    "StatefulSetStatus": {
        "collisionCount": "How often the generated name of a new revision was already in use. The count is "
        "mixed into the hash for the next name.",
    },
    "StatefulSetCondition": {
        "": "A condition that describes a stateful set's state.",
    },
    "DaemonSetCondition": {
        "": "A condition that describes a daemon set's state.",
    },
    "JobCondition": {
        "": "A condition that describes a job's state, such as Complete, Failed or Suspended.",
    },
    "UncountedTerminatedPods": {
        "": "Pods that have finished, but are not yet included in the job's counts.",
        "failed": "The UIDs of the pods that failed.",
        "succeeded": "The UIDs of the pods that succeeded.",
    },
    "JobTemplateSpec": {
        "": "The template from which each job is created.",
    },
    "CertificateSigningRequestSpec": {
        "extra": "Additional attributes of the user who created the request. Set by the server.",
    },
    "CertificateSigningRequestCondition": {
        "": "Whether the request was Approved or Denied, or has Failed.",
    },
}
