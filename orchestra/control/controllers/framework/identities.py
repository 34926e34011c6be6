"""Who each controller is to webhooks and admission policies: the user that it has in Kubernetes."""

from collections.abc import Mapping
from typing import Final

from orchestra.store.objects.authors import API_SERVER, CONTROLLER_MANAGER, EXEMPT, Author, controller_author

_AUTHORS: Final[Mapping[str, Author]] = {
    # A failover needs these. docs/webhooks.md lists them.
    "node-lifecycle": EXEMPT,
    "taint-eviction": EXEMPT,
    "endpointslice": EXEMPT,
    "endpoints": EXEMPT,
    "api-service": EXEMPT,
    "volume-copies": EXEMPT,
    # In Kubernetes these are parts of the API server, or what an installer makes.
    "cluster-ip": API_SERVER,
    "crd-finalizer": API_SERVER,
    "crd-naming": API_SERVER,
    "dns-service": API_SERVER,
    "flow-control": API_SERVER,
    "ingressclass": API_SERVER,
    "local-apiservice": API_SERVER,
    "storageclass": API_SERVER,
    "system-objects": API_SERVER,
    "serviceaccount-token": CONTROLLER_MANAGER,
    "attributes-class": controller_author("volumeattributesclass-protection-controller"),
    "certificate-signer": controller_author("certificate-controller"),
    "clusterrole": controller_author("clusterrole-aggregation-controller"),
    "daemonset": controller_author("daemon-set-controller"),
    "garbage-collector": controller_author("generic-garbage-collector"),
    "horizontal-pod-autoscaler": controller_author("horizontal-pod-autoscaler"),
    "job-stray-pods": controller_author("job-controller"),
    "load-balancer": controller_author("service-controller"),
    "persistentvolume": controller_author("persistent-volume-binder"),
    "pod-garbage-collector": controller_author("pod-garbage-collector"),
    "replicationcontroller": controller_author("replication-controller"),
    "root-ca-publisher": controller_author("root-ca-cert-publisher"),
    "serviceaccount": controller_author("service-account-controller"),
}


def author_of(name: str) -> Author:
    """The author of a controller's writes. Most are named as `replicaset` is: `replicaset-controller`."""
    return _AUTHORS.get(name) or controller_author(f"{name}-controller")
