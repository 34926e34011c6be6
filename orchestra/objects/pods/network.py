"""The labels and the condition with which a node says what network it gives its pods."""

from typing import Final

# This label says which network the node's agent can give to pods. Agents of version 0.3.0 do not set it.
NETWORK_LABEL: Final = "orchestra.dev/network"
# These are the label's values. With PODS, pods have addresses of their own. With VXLAN they have too, but
# other nodes reach them only through VXLAN. With HOST, pods share the node's network.
PODS, VXLAN, HOST = "pods", "vxlan", "host"
# This condition of a node is True while new pods get addresses of their own and the kernel serves Services.
POD_NETWORK: Final = "PodNetwork"
# The cause in that condition until the node has been able to try.
NO_RANGE: Final = "no master has given the node a range of pod addresses"
# The label that names a node's zone, for Services with a trafficDistribution.
ZONE_LABEL: Final = "topology.kubernetes.io/zone"


def is_network_sysctl(name: str) -> bool:
    """Whether a sysctl belongs to a network namespace."""
    return name.startswith(("net.", "net/"))
