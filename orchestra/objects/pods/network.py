"""The node labels and conditions that describe a node's pod network, and helpers for the ports of pods.

Agents write the labels and conditions. Version numbers are those of Orchestra's releases.
"""

from collections.abc import Iterable
from typing import Final

from orchestra.base.versions import orchestra_version_of
from orchestra.objects.pods.path_faults import PathFaultType
from orchestra.pb import core

# The node label for the kind of network that the agent can give to pods.
NETWORK_LABEL: Final = "orchestra.dev/network"
# The label's values. With PODS and VXLAN, each pod has its own IP address. With VXLAN, other nodes can reach
# that address only through a VXLAN tunnel. With HOST, all pods use the node's network, even those that do not
# set `hostNetwork`.
PODS = "pods"
VXLAN = "vxlan"
HOST = "host"
# The label of a node with a "host namespace", and its only value. That is a network namespace in which the
# node runs its hostNetwork pods. The nodes of `orchestra up` share a machine, and need it in order to have
# their own ports. The hostNetwork pods of any other node run in its machine's network.
HOST_NETWORK_LABEL: Final = "orchestra.dev/host-network"
HOST_NAMESPACE: Final = "namespace"
# This node condition is True while new pods get their own addresses, the kernel forwards the traffic of
# Services, and packets reach the other nodes.
POD_NETWORK: Final = "PodNetwork"
# The reason of the condition PodNetwork if the node's firewall has begun to drop pods' packets.
FIREWALL: Final = "Firewall"
# This node condition exists only while ports are closed because the agent cannot apply a firewall rule.
PORTS_CLOSED: Final = "PortsClosed"
# The reason of the condition PodNetwork on a node whose agent runs as an ordinary user in a user namespace.
# Programs outside the agent's namespaces cannot reach its pod network.
USER_NAMESPACE: Final = "UserNamespace"
# The message of PodNetwork contains this text while the node cannot set up its pod network yet.
NO_RANGE: Final = "no master has given the node a range of pod addresses"
# The message of PodNetwork ends with this text if the node has no pod network because its agent runs as an
# ordinary user, and has no more specific error to report.
NOT_ROOT: Final = "the agent does not run as root"
# This node condition is True while the node can enforce network policies.
POLICIES_ENFORCED: Final = "PoliciesEnforced"
# The reason of an Event about a pod whose network policies are not enforced. A node that rejects a pod
# because it cannot enforce them gives the same reason.
POLICY_NOT_ENFORCED: Final = "PolicyNotEnforced"
# This node condition exists while pods without a port guard run in the machine's network, although nobody has
# asked for that. Its message lists them as NAMESPACE/NAME, separated by ", ".
OPEN_POD_PORTS: Final = "OpenPodPorts"
# The status.reason of a pod that its node has stopped, because its address left the node's pod CIDR.
POD_NETWORK_LOST: Final = "PodNetworkLost"
# The label that names a node's zone, for Services with a trafficDistribution.
ZONE_LABEL: Final = "topology.kubernetes.io/zone"
# Unless the leader has approved a handover, a pod's freed address is not reused for this long. That gives
# other nodes time to learn that its pod has ended.
REUSE_DELAY_SECONDS: Final = 2.0
# How long the leader waits for the nodes' confirmations before it refuses a handover, in a small cluster.
HANDOVER_SECONDS: Final = 5.0


def gives_pods_addresses(node: core.Node) -> bool:
    """Whether new pods on a node get their own IP addresses, whether or not their packets get through."""
    conditions = (each for each in node.status.conditions if each.type == POD_NETWORK)
    packet_loss_reasons = (FIREWALL, *PathFaultType.__members__)
    return any(each.status == "True" or each.reason in packet_loss_reasons for each in conditions)


def opens_pod_ports(node: core.Node) -> bool:
    """Whether other machines may reach the unpublished ports of a node's pods that have no `hostNetwork`."""
    if node.metadata.labels.get(NETWORK_LABEL) == HOST and orchestra_version_of(
        node.status.nodeInfo.kubeletVersion
    ).startswith("0.7."):
        return True
    return any(
        each.type == OPEN_POD_PORTS or each.message.endswith("with --network=host")
        for each in node.status.conditions
    )


def has_host_namespace(node: core.Node) -> bool:
    """Whether a node runs its hostNetwork pods in a host namespace, which needs an IPv4 pod network."""
    if node.metadata.labels.get(HOST_NETWORK_LABEL) != HOST_NAMESPACE:
        return False
    if node.spec.podCIDRs and all(":" in cidr for cidr in node.spec.podCIDRs):
        return False
    # A node that only waits for its pod CIDR (NO_RANGE) is expected to get a pod network.
    return not any(
        each.type == POD_NETWORK and each.reason == "HostNetwork" and NO_RANGE not in each.message
        for each in node.status.conditions
    )


def nodes_sharing_ports(nodes: Iterable[core.Node]) -> list[str]:
    """Returns the sorted names of the nodes that share one machine's ports: none, or at least two.

    These are the nodes of a local cluster, which have loopback addresses, that lack a host namespace.
    """
    names = sorted(
        node.metadata.name
        for node in nodes
        if any(
            each.type == "InternalIP" and each.address.startswith("127.") for each in node.status.addresses
        )
        and not has_host_namespace(node)
    )
    return names if len(names) > 1 else []


def why_no_policies(node: core.Node) -> str:
    """Returns why a node cannot enforce network policies, or "" if it can."""
    for condition in node.status.conditions:
        if condition.type == POLICIES_ENFORCED:
            if condition.status == "True":
                return ""
            return condition.message or condition.reason or "the node does not say why"
    return "no agent has reported on this node"


def is_network_sysctl(name: str) -> bool:
    """Whether a sysctl belongs to a network namespace."""
    return name.startswith(("net.", "net/"))


def long_running_containers(spec: core.PodSpec) -> list[core.Container]:
    """Returns the containers that run for the pod's whole life: the regular ones, and then the sidecars."""
    # A slice is faster to iterate than the repeated field itself.
    return spec.containers[:] + [each for each in spec.initContainers[:] if each.restartPolicy == "Always"]


def long_running_ports(spec: core.PodSpec) -> list[core.ContainerPort]:
    """Returns the ports of the regular containers, and then those of the sidecars."""
    return [port for container in long_running_containers(spec) for port in container.ports[:]]


def network_identity(pod: core.Pod) -> core.Pod:
    """Returns a copy of a pod with only the fields by which packet filters tell pods apart."""
    identity = core.Pod()
    identity.metadata.namespace = pod.metadata.namespace
    identity.metadata.labels.update(pod.metadata.labels)
    identity.spec.containers.add(ports=[port for port in long_running_ports(pod.spec) if port.name])
    return identity
