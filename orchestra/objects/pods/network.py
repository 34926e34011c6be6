"""The labels and the condition with which a node says what network it gives its pods."""

from typing import Final

from orchestra.objects.pods.path_faults import Trouble
from orchestra.pb import core

# This label says which network the node's agent can give to pods. Agents of version 0.3.0 do not set it.
NETWORK_LABEL: Final = "orchestra.dev/network"
# These are the label's values. With PODS, pods have addresses of their own. With VXLAN they have too, but
# other nodes reach them only through VXLAN. With HOST, pods share the node's network.
PODS = "pods"
VXLAN = "vxlan"
HOST = "host"
# This condition of a node is True while new pods get addresses of their own, the kernel serves Services, and
# packets get through.
POD_NETWORK: Final = "PodNetwork"
# Its reason on a node whose firewall has begun to drop pods' packets.
FIREWALL: Final = "Firewall"
# Its reason on an ordinary user's node, whose pod network the machine's own programs do not reach.
USER_NAMESPACE: Final = "UserNamespace"
# The cause in that condition until the node has been able to try.
NO_RANGE: Final = "no master has given the node a range of pod addresses"
# The cause that ordinary users' agents of version 0.4.0 gave. Later ones say what the machine lacks.
NOT_ROOT: Final = "the agent does not run as root"
# This condition of a node is True while it can enforce network policies. Agents of version 0.4.0 lack it.
POLICIES_ENFORCED: Final = "PoliciesEnforced"
# The reason of an event about a pod whose network policies are not enforced, and of its refusal by a node.
POLICY_NOT_ENFORCED: Final = "PolicyNotEnforced"
# The label that names a node's zone, for Services with a trafficDistribution.
ZONE_LABEL: Final = "topology.kubernetes.io/zone"


def gives_addresses(node: core.Node) -> bool:
    """Whether new pods get addresses of their own on a node, however well its paths work."""
    found = (each for each in node.status.conditions if each.type == POD_NETWORK)
    return any(each.status == "True" or each.reason in (FIREWALL, *Trouble.__members__) for each in found)


def why_no_policies(node: core.Node) -> str:
    """Returns why a node cannot enforce network policies, or "" if it can."""
    for each in node.status.conditions:
        if each.type == POLICIES_ENFORCED:
            return "" if each.status == "True" else each.message or each.reason or "the node does not say why"
    return "the node's agent is too old to enforce network policies"


def is_network_sysctl(name: str) -> bool:
    """Whether a sysctl belongs to a network namespace."""
    return name.startswith(("net.", "net/"))


def lasting_containers(spec: core.PodSpec) -> list[core.Container]:
    """Returns the containers that run for as long as their pod does: the main ones, and then the sidecars."""
    return spec.containers[:] + [each for each in spec.initContainers[:] if each.restartPolicy == "Always"]


def lasting_ports(spec: core.PodSpec) -> list[core.ContainerPort]:
    """Returns the ports of `lasting_containers`, in the order in which Kubernetes looks a port's name up."""
    return [port for container in lasting_containers(spec) for port in container.ports[:]]
