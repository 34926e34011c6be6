"""The user name under which each controller writes, as admission webhooks and admission policies see it.

Most controllers have the same user as their counterparts in Kubernetes, so that webhooks and policies that
make exceptions for such users keep working.
"""

from collections.abc import Mapping
from typing import Final

from orchestra.apiserver.authors import API_SERVER, CONTROLLER_MANAGER, EXEMPT, Author, controller_author

# By the controller's name.
_AUTHORS: Final[Mapping[str, Author]] = {
    # These controllers bypass admission webhooks and policies, because the recovery from a node's failure
    # depends on their writes. docs/how-to/webhooks.md lists them.
    "node-lifecycle": EXEMPT,
    "taint-eviction": EXEMPT,
    "endpointslice": EXEMPT,
    "endpoints": EXEMPT,
    # Maintains the Service default/kubernetes. It is unrelated to APIService objects.
    "api-service": EXEMPT,
    # Only in Orchestra: when the node with a volume's data fails, these switch to a copy on another node.
    "volume-copies": EXEMPT,
    "volume-mirrors": EXEMPT,
    # In Kubernetes, the API server or the cluster's installer makes these writes.
    "cluster-ip": API_SERVER,
    "component-endpoints": API_SERVER,
    "crd-finalizer": API_SERVER,
    "crd-naming": API_SERVER,
    "dns-service": API_SERVER,
    "flow-control": API_SERVER,
    "ingressclass": API_SERVER,
    "local-apiservice": API_SERVER,
    "storageclass": API_SERVER,
    "system-objects": API_SERVER,
    # In Kubernetes, a controller manager makes the writes of the controllers below.
    "serviceaccount-token": CONTROLLER_MANAGER,
    "attached-volumes": controller_author("attachdetach-controller"),
    "attributes-class": controller_author("volumeattributesclass-protection-controller"),
    "certificate-signer": controller_author("certificate-controller"),
    "clusterrole": controller_author("clusterrole-aggregation-controller"),
    "daemonset": controller_author("daemon-set-controller"),
    "garbage-collector": controller_author("generic-garbage-collector"),
    "horizontal-pod-autoscaler": controller_author("horizontal-pod-autoscaler"),
    "job-stray-pods": controller_author("job-controller"),
    "load-balancer": controller_author("service-controller"),
    "persistentvolume": controller_author("persistent-volume-binder"),
    "pod-certificate-cleaner": controller_author("podcertificaterequestcleaner"),
    "pod-garbage-collector": controller_author("pod-garbage-collector"),
    "published-ports": controller_author("service-controller"),
    "replicationcontroller": controller_author("replication-controller"),
    "root-ca-publisher": controller_author("root-ca-cert-publisher"),
    "serviceaccount": controller_author("service-account-controller"),
    "serving-bundle": controller_author("kube-apiserver-serving-clustertrustbundle-publisher"),
}


def author_of(name: str) -> Author:
    """Returns the author of a controller's writes. The default is the service account `NAME-controller`."""
    return _AUTHORS.get(name) or controller_author(f"{name}-controller")
