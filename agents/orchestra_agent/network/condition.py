"""Builds the Node conditions PodNetwork and PoliciesEnforced, which say how a node's pods are connected."""

from collections.abc import Sequence

from orchestra.objects.pods.network import FIREWALL, POD_NETWORK, POLICIES_ENFORCED, USER_NAMESPACE
from orchestra.objects.pods.path_faults import PathFault, PathFaultType, describe_faults
from orchestra.pb import core
from orchestra_agent.network.addressing.layout import NetworkLayout
from orchestra_agent.network.routing.peers import RoutingState

_NAMES_SHOWN = 3


def host_network(why: str) -> core.NodeCondition:
    """Returns the condition of a node that has no pod network, for the reason `why`."""
    message = f"pods share the node's network, and a userspace proxy serves Services: {why}"
    return core.NodeCondition(type=POD_NETWORK, status="False", reason="HostNetwork", message=message)


def rootless_network(layout: NetworkLayout) -> core.NodeCondition:
    """Returns the condition of an ordinary user's node that has a pod network."""
    ranges = " and ".join(str(family.node_cidr) for family in layout.families)
    message = (
        f"pods with an image get addresses of {ranges} in a user namespace, and slirp4netns leads out of it; "
        "other pods share the node's network, and a userspace proxy serves Services there"
    )
    return core.NodeCondition(type=POD_NETWORK, status="True", reason=USER_NAMESPACE, message=message)


def pod_network(
    layout: NetworkLayout,
    paths: RoutingState,
    error: str,
    firewall: str,
    faults: Sequence[PathFault],
    deaf: Sequence[str],
) -> core.NodeCondition:
    """Returns the condition of a node that has a pod network.

    `error` says why the node's rules cannot be changed, and `firewall` what that drops; each may be "".
    `deaf` are nodes that are not ready, which is no fault of this one. The message does not count the other
    nodes, because each node that joins would then change every Node object.
    """
    if error:
        message = f"Services do not follow changes on this node: {error}"
        return core.NodeCondition(type=POD_NETWORK, status="False", reason="RulesFailed", message=message)
    if firewall:
        return core.NodeCondition(type=POD_NETWORK, status="False", reason=FIREWALL, message=firewall)
    if faults:
        reason, message = describe_faults(faults)
        message = "; ".join(filter(None, [message, paths.error]))
        return core.NodeCondition(type=POD_NETWORK, status="False", reason=reason, message=message)
    reason = "Routes"
    way = "plain routes"
    if paths.tunnelled:
        reason, way = ("Mixed", "plain routes and VXLAN") if paths.direct else ("VXLAN", "VXLAN")
    ranges = " and ".join(str(family.node_cidr) for family in layout.families)
    parts = [f"pods get addresses of {ranges} with MTU {paths.mtu}, and reach other nodes by {way}"]
    parts.append("nftables serves Services")
    if any(way.tunnel for way in paths.ways.values()):
        parts.append("the network drops packets with pods' addresses, so they take the tunnel")
    if any(way.mtu for way in paths.ways.values()):
        parts.append("the network carries only smaller packets than the node's device")
    if deaf:
        parts.append(describe_faults(PathFault(PathFaultType.PacketsDoNotArrive, name) for name in deaf)[1])
    if paths.unreachable:
        parts.append(f"no route leads to {_some(paths.unreachable)}")
    message = "; ".join(filter(None, [*parts, paths.error]))
    return core.NodeCondition(type=POD_NETWORK, status="True", reason=reason, message=message)


def policies(why_no_network: str, error: str) -> core.NodeCondition:
    """Returns the condition PoliciesEnforced. `error` says why the policies' rules cannot be changed."""
    status = "True"
    reason = "Nftables"
    message = "nftables enforces network policies"
    if why_no_network:
        status = "False"
        reason = "HostNetwork"
        message = f"network policies need a pod network, and the node has none: {why_no_network}"
    elif error:
        status = "False"
        reason = "RulesFailed"
        message = f"network policies do not follow changes: {error}"
    return core.NodeCondition(type=POLICIES_ENFORCED, status=status, reason=reason, message=message)


def _some(names: Sequence[str]) -> str:
    return ", ".join(names[:_NAMES_SHOWN]) + " and others" * (len(names) > _NAMES_SHOWN)
