"""Constants for the Kubernetes Gateway API."""

from typing import Final

GROUP: Final = "gateway.networking.k8s.io"
# The release whose kinds are built in.
RELEASE: Final = "v1.6.1"
# The name of Orchestra's GatewayClass, and its spec.controllerName.
CLASS: Final = "orchestra"
CONTROLLER: Final = "orchestra.dev/gateway"
# The label, and its value, of the Services that the leader maintains for Gateways and Ingresses.
MANAGED_BY: Final = "app.kubernetes.io/managed-by"
MANAGER: Final = "orchestra-edge"
# If the cluster has no IP addresses to assign to LoadBalancer Services, Gateways listen on the nodes' own
# addresses. This annotation of a GatewayClass lists the ports that they may use there, such as "80,443,8081".
# They are unrelated to a Service's NodePorts.
NODE_PORTS_ANNOTATION: Final = "orchestra.dev/node-ports"
