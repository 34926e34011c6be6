"""Builds the Node conditions about its network, which Kubernetes does not have."""

from collections.abc import Collection, Sequence

from orchestra.objects.pods.network import (
    FIREWALL,
    OPEN_POD_PORTS,
    POD_NETWORK,
    POLICIES_ENFORCED,
    USER_NAMESPACE,
)
from orchestra.objects.pods.path_faults import PathFault, PathFaultType, describe_faults
from orchestra.pb import core
from orchestra_agent.network.addressing.layout import NetworkLayout
from orchestra_agent.network.routing.peers import RoutingState

# A message lists at most this many node names.
_NAMES_SHOWN = 3
_PODS_SHOWN = 50


def host_network(why: str) -> core.NodeCondition:
    """Returns the condition PodNetwork of a node that has no pod network, for the reason `why`."""
    message = f"pods share the node's network, and a userspace proxy serves Services: {why}"
    return core.NodeCondition(type=POD_NETWORK, status="False", reason="HostNetwork", message=message)


def rootless_network(layout: NetworkLayout) -> core.NodeCondition:
    """Returns the condition PodNetwork of a node with a working pod network whose agent is not root.

    There, a pod without an image runs in the node's network namespace. The message calls these "other pods".
    """
    message = (
        f"pods with an image get addresses of {_pod_cidrs(layout)} in a user namespace, which slirp4netns "
        "connects to the machine's network; "
        "other pods share the node's network, and a userspace proxy serves Services there"
    )
    return core.NodeCondition(type=POD_NETWORK, status="True", reason=USER_NAMESPACE, message=message)


def pod_network(
    layout: NetworkLayout,
    routing: RoutingState,
    rules_error: str,
    firewall_problem: str,
    faults: Sequence[PathFault],
    send_only_nodes: Sequence[str],
    mesh_error: str = "",
) -> core.NodeCondition:
    """Returns the condition PodNetwork of a node that has a pod network.

    `rules_error` is why the node's nftables rules cannot be updated, and `firewall_problem` describes the
    packets that the machine's firewall drops. Each is "" if there is no such problem. Each of the `faults`
    names another node and a problem that probes have found on the path to it, such as packet loss.
    `send_only_nodes` are NotReady nodes whose probes arrive here, but which do not answer this node's probes.
    Unlike `faults`, they do not make the condition False. `mesh_error` is why the node has no WireGuard
    device although it needs one.

    The message must not include the number of nodes, or every Node would need an update whenever one joins.
    """
    if rules_error:
        message = f"changes of Services are not applied on this node: {rules_error}"
        return core.NodeCondition(type=POD_NETWORK, status="False", reason="RulesFailed", message=message)
    if firewall_problem:
        return core.NodeCondition(type=POD_NETWORK, status="False", reason=FIREWALL, message=firewall_problem)
    if mesh_error:
        message = f"traffic that must be encrypted is dropped, because WireGuard does not work: {mesh_error}"
        return core.NodeCondition(type=POD_NETWORK, status="False", reason="WireGuardFailed", message=message)
    if faults:
        reason, message = describe_faults(faults)
        if routing.error:
            message += f"; {routing.error}"
        return core.NodeCondition(type=POD_NETWORK, status="False", reason=reason, message=message)
    reason, transport = _describe_transport(routing)
    parts = [
        f"pods get addresses of {_pod_cidrs(layout)} with MTU {routing.mtu}, "
        f"and reach other nodes by {transport}",
        "nftables serves Services",
    ]
    if any(override.use_tunnel for override in routing.overrides.values()):
        parts.append("the network drops packets with pods' addresses, so they take the tunnel")
    # An override's `mtu` is 0 unless the route's MTU has been lowered.
    if any(override.mtu for override in routing.overrides.values()):
        parts.append("the network has a smaller MTU than the node's device")
    if send_only_nodes:
        one_way = (PathFault(PathFaultType.PacketsDoNotArrive, name) for name in send_only_nodes)
        _, description = describe_faults(one_way)
        parts.append(description)
    if routing.unroutable_nodes:
        parts.append(f"there is no route to {_list_names(routing.unroutable_nodes)}")
    if routing.error:
        parts.append(routing.error)
    return core.NodeCondition(type=POD_NETWORK, status="True", reason=reason, message="; ".join(parts))


def policies(why_no_network: str, rules_error: str) -> core.NodeCondition:
    """Returns the condition PoliciesEnforced.

    `why_no_network` is why the node has no pod network, and `rules_error` is why the nftables rules for
    NetworkPolicies cannot be updated. Each is "" if there is no such problem.
    """
    status = "True"
    reason = "Nftables"
    message = "nftables enforces network policies"
    if why_no_network:
        status = "False"
        reason = "HostNetwork"
        message = f"network policies need a pod network, and the node has none: {why_no_network}"
    elif rules_error:
        status = "False"
        reason = "RulesFailed"
        message = f"changes of network policies are not applied: {rules_error}"
    return core.NodeCondition(type=POLICIES_ENFORCED, status=status, reason=reason, message=message)


def open_pod_ports(pods: Collection[str]) -> list[core.NodeCondition]:
    """Returns the condition OpenPodPorts, which exists only while there are such pods."""
    message = ", ".join(sorted(pods)[:_PODS_SHOWN])
    condition = core.NodeCondition(type=OPEN_POD_PORTS, status="True", reason="NoPortGuard", message=message)
    return [condition] if pods else []


def _describe_transport(routing: RoutingState) -> tuple[str, str]:
    """Returns the condition's reason, and the words for how packets reach other nodes."""
    transports = (
        (routing.uses_direct_routes, "Routes", "plain routes"),
        (routing.uses_tunnel, "VXLAN", "VXLAN"),
        (routing.uses_wireguard, "WireGuard", "WireGuard"),
    )
    used = [(reason, words) for is_used, reason, words in transports if is_used]
    if len(used) > 1:
        return "Mixed", " and ".join(words for _, words in used)
    return used[0] if used else ("Routes", "plain routes")


def _pod_cidrs(layout: NetworkLayout) -> str:
    return " and ".join(str(family.node_cidr) for family in layout.families)


def _list_names(names: Sequence[str]) -> str:
    shown = ", ".join(names[:_NAMES_SHOWN])
    return f"{shown} and others" if len(names) > _NAMES_SHOWN else shown
