"""The parts of Kubernetes that Orchestra has built in, and that monitoring stacks expect as pods.

A stack such as kube-prometheus-stack creates a Service in kube-system for each of them, which selects
kubeadm's pods by their labels. Orchestra has no such pods. While such a *metrics Service* exists, masters and
agents serve the component's metrics at its usual port, and a controller lists them as the Service's
endpoints.
"""

from collections.abc import Mapping
from typing import Final, NamedTuple

from orchestra.objects import intstr
from orchestra.pb import core

COMPONENTS_NAMESPACE: Final = "kube-system"


class Component(NamedTuple):
    """One part of Kubernetes that has a port for its metrics."""

    # The label that tells kubeadm's pods of this component from others: its key and its value.
    label: str
    name: str
    port: int

    @property
    def pod_labels(self) -> Mapping[str, str]:
        """All labels of kubeadm's pods of this component."""
        tier = {"tier": "control-plane"} if self.label == "component" else {}
        return {self.label: self.name, **tier}


SCHEDULER: Final = Component("component", "kube-scheduler", 10259)
CONTROLLER_MANAGER: Final = Component("component", "kube-controller-manager", 10257)
ETCD: Final = Component("component", "etcd", 2381)
KUBE_PROXY: Final = Component("k8s-app", "kube-proxy", 10249)
DNS: Final = Component("k8s-app", "kube-dns", 9153)
MASTER_COMPONENTS: Final = (SCHEDULER, CONTROLLER_MANAGER, ETCD)
NODE_COMPONENTS: Final = (KUBE_PROXY, DNS)


def component_of(service: core.Service | None) -> Component | None:
    """Returns the component of which a Service is a metrics Service, or None.

    Every port of the Service must lead to the metrics port. So the Service of a user's own DNS servers, which
    has the port 53 too, is never given endpoints of Orchestra.
    """
    if service is None or service.metadata.namespace != COMPONENTS_NAMESPACE:
        return None
    spec = service.spec
    if spec.type == "ExternalName" or not spec.ports:
        return None
    selector = dict(spec.selector)
    for component in (*MASTER_COMPONENTS, *NODE_COMPONENTS):
        is_selected = component.label in selector and selector.items() <= component.pod_labels.items()
        if is_selected and all(_leads_to(port, component) for port in spec.ports):
            return component
    return None


def _leads_to(port: core.ServicePort, component: Component) -> bool:
    target = intstr.value_of(port.targetPort) or port.port
    # CoreDNS' pods have a name for their metrics port.
    is_metrics_port = target == component.port or (component is DNS and target == "metrics")
    return is_metrics_port and port.protocol in ("", "TCP")
