"""The Service kube-dns, by whose name and address programs find the cluster's DNS, as under kubeadm.

It has no endpoints: each node leads its address to the node's own DNS server.
"""

from typing import Final

from orchestra.objects import intstr
from orchestra.pb import core

DNS_SERVICE: Final = ("kube-system", "kube-dns")
_LABELS: Final = {
    "k8s-app": "kube-dns",
    "kubernetes.io/cluster-service": "true",
    "app.kubernetes.io/managed-by": "orchestra",
}


def dns_service(version: int, address: str) -> core.Service:
    """Builds the Service for an IP version. If `address` is "", it gets any free one."""
    made = core.Service(spec=core.ServiceSpec(clusterIP=address, ipFamilies=[f"IPv{version}"]))
    made.metadata.namespace, made.metadata.name = DNS_SERVICE
    made.metadata.labels.update(_LABELS)
    for name, protocol in (("dns", "UDP"), ("dns-tcp", "TCP")):
        made.spec.ports.add(name=name, protocol=protocol, port=53, targetPort=intstr.of(53))
    return made


def is_served_by_nodes(service: core.Service) -> bool:
    """Whether a Service is the masters' own kube-dns. A user may have pointed it at other servers."""
    return not service.spec.selector and _LABELS.items() <= dict(service.metadata.labels).items()
