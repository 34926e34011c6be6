"""The names of the Gateway API, and of Orchestra as its controller."""

from typing import Final

GROUP: Final = "gateway.networking.k8s.io"
CLASS: Final = "orchestra"
CONTROLLER: Final = "orchestra.dev/gateway"
# On a GatewayClass: the ports of the nodes that its Gateways may have in a cluster without a pool.
NODE_PORTS_ANNOTATION: Final = "orchestra.dev/node-ports"
# Installs the definitions of the release whose conformance suite `./scripts/conformance --gateway` runs.
INSTALL_COMMAND: Final = (
    "orchestra apply --server-side -f "
    "https://github.com/kubernetes-sigs/gateway-api/releases/download/v1.6.1/standard-install.yaml"
)
