"""The node labels and conditions that describe a node's pod network, and helpers for the ports of pods.

Agents (the node daemons) write the labels and conditions. The control plane and the command line read them.
"""

from typing import Final

from orchestra.objects.pods.path_faults import PathFaultType
from orchestra.pb import core

# The node label for the kind of network that the agent can give to pods. Agents of version 0.3.0 do not set
# it.
NETWORK_LABEL: Final = "orchestra.dev/network"
# The label's values. With PODS, each pod has its own address. With VXLAN it has too, but other nodes can
# reach it only through a VXLAN tunnel. With HOST, pods share the node's network.
PODS = "pods"
VXLAN = "vxlan"
HOST = "host"
# This node condition is True while new pods get their own addresses, the kernel forwards the traffic of
# Services, and packets reach the other nodes.
POD_NETWORK: Final = "PodNetwork"
# The reason of the condition PodNetwork if the node's firewall has begun to drop pods' packets.
FIREWALL: Final = "Firewall"
# The reason of the condition PodNetwork on a node whose agent runs as an ordinary user in a user namespace.
# Its pod network is unreachable from the host's programs.
USER_NAMESPACE: Final = "UserNamespace"
# The message of PodNetwork contains this text while the node cannot set up its pod network yet.
NO_RANGE: Final = "no master has given the node a range of pod addresses"
# A message for the user that says why a node has no pod network. Agents of version 0.4.0 report it if they
# run as an ordinary user. Later versions report it only if they know no more specific reason.
NOT_ROOT: Final = "the agent does not run as root"
# This node condition is True while the node can enforce network policies. Agents of version 0.4.0 lack it.
POLICIES_ENFORCED: Final = "PoliciesEnforced"
# The reason of an Event about a pod whose network policies are not enforced. A node that rejects a pod
# because it cannot enforce them gives the same reason.
POLICY_NOT_ENFORCED: Final = "PolicyNotEnforced"
# The label that names a node's zone, for Services with a trafficDistribution.
ZONE_LABEL: Final = "topology.kubernetes.io/zone"


def gives_pods_addresses(node: core.Node) -> bool:
    """Whether new pods on a node get their own addresses, even if some of their traffic is being dropped."""
    conditions = (each for each in node.status.conditions if each.type == POD_NETWORK)
    # The names in PathFaultType, such as NoAnswer, are the condition's reasons if packets get lost between
    # this node and others.
    return any(
        each.status == "True" or each.reason in (FIREWALL, *PathFaultType.__members__) for each in conditions
    )


def why_no_policies(node: core.Node) -> str:
    """Returns why a node cannot enforce network policies, or "" if it can."""
    for condition in node.status.conditions:
        if condition.type == POLICIES_ENFORCED:
            if condition.status == "True":
                return ""
            return condition.message or condition.reason or "the node does not say why"
    return "the node's agent is too old to enforce network policies"


def is_network_sysctl(name: str) -> bool:
    """Whether a sysctl belongs to a network namespace."""
    return name.startswith(("net.", "net/"))


def long_running_containers(spec: core.PodSpec) -> list[core.Container]:
    """Returns the containers that run for the pod's whole life: the regular ones, and then the sidecars."""
    # A slice is faster to iterate than the repeated field itself.
    return spec.containers[:] + [each for each in spec.initContainers[:] if each.restartPolicy == "Always"]


def long_running_ports(spec: core.PodSpec) -> list[core.ContainerPort]:
    """Returns the ports of regular containers and sidecars, in the order in which port names are resolved."""
    return [port for container in long_running_containers(spec) for port in container.ports[:]]
