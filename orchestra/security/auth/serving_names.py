"""Decides which names a node's serving certificate may have, so that a node cannot pose as another machine.

The cluster's CA signs the certificates of the masters and those with which nodes serve the kubelet's API. A
client that trusts the CA tells them apart only by their subject alternative names. A node reports its own
address, and the source address of its request proves little: a node can take over another machine's address
on its network, or connect through a proxy on a master's machine. So no rule that protects the masters relies
on the source address alone.
"""

from collections.abc import Collection, Iterable
from ipaddress import ip_address
from typing import Final, NamedTuple

from orchestra.base.addresses import CLUSTER_TLS_NAME, LOCAL_API_HOST, host_port, is_loopback

# Every master's certificate has these hosts. A kubeconfig with a forwarder verifies remote masters as
# 127.0.0.1, and so does a client that reaches a master through an SSH tunnel.
_HOSTS_OF_EVERY_MASTER: Final = (CLUSTER_TLS_NAME, LOCAL_API_HOST, "localhost", "127.0.0.1", "::1")
# A credential and a Node may have got their timestamps from different masters, whose clocks differ.
_CLOCK_SKEW_SECONDS: Final = 10


class KnownHosts(NamedTuple):
    """The DNS names and IP addresses that belong to others than the node, each spelled by `canonical`."""

    # The hosts of the API as a whole: the Service `kubernetes`, the virtual IPs and the cluster's address.
    api: Collection[str]
    # All hosts in the masters' certificates.
    masters: Collection[str]
    # The addresses of the other nodes.
    nodes: Collection[str]


class Requester(NamedTuple):
    """The node that requests a certificate."""

    # The canonical IP address from which the request has come.
    source: str
    # Whether a master or an administrator has marked the Node as being on a master's machine.
    is_marked: bool
    # In a cluster with several sites: the hosts of the master that has the node's name. The source address
    # says nothing there, because the node may connect through NAT or through the mesh.
    own_master: Collection[str] = ()
    # How many seconds after the creation of its Node the machine has joined. It is negative for a machine
    # that has registered the Node itself.
    joined_after_seconds: int = 0


def canonical(host: str) -> str:
    """Returns one spelling for all forms of an IP address or a DNS name."""
    try:
        address = ip_address(host.strip("[]").partition("%")[0])
    except ValueError:
        return host.lower().rstrip(".")
    return str(getattr(address, "ipv4_mapped", None) or address)


def canonical_set(hosts: Iterable[str]) -> set[str]:
    return set(map(canonical, hosts))


def address_refusal(address: str, node: Requester, known: KnownHosts) -> str:
    """Returns why a node may not have a canonical IP address in its certificate, or "" if it may."""
    if not _is_ip(address):
        return "it is not an IP address"
    if address in known.masters or _is_api(address, known):
        return _master_host_refusal(address, node, known)
    if _is_loopback(address) and not _is_loopback(node.source):
        return "it is a loopback address, and the node is not on the master's machine"
    if address in known.nodes and address != node.source:
        return f"another node has it too, and this node connects from {node.source}"
    # It may differ from the source, because the node has several networks or is behind NAT.
    return ""


def name_refusal(name: str, node: Requester, known: KnownHosts) -> str:
    """Returns why a node may not have its name in its certificate, or "" if it may."""
    if _is_ip(name):
        # Node names such as 10.0.0.5 are valid, and clients verify them as addresses.
        return address_refusal(name, node, known)
    if name.split(".")[2:3] == ["svc"]:
        return "it is the name of a Service"
    # A master's --tls-san may be a wildcard.
    wildcard = f"*.{name.partition('.')[2]}"
    if name in known.masters or wildcard in known.masters or _is_api(name, known):
        return _master_host_refusal(name, node, known)
    return ""


def _is_api(host: str, known: KnownHosts) -> bool:
    return host in _HOSTS_OF_EVERY_MASTER or host in known.api


def _master_host_refusal(host: str, node: Requester, known: KnownHosts) -> str:
    """Returns why a node may not have a host that is in a master's certificate, or "" if it may.

    A node on a master's machine may have the master's own hosts. Its root user can read the CA's key anyway.
    """
    if _is_api(host, known):
        return "clients verify the cluster's API by it"
    if not node.is_marked:
        return "it belongs to a master, and the node lacks the label node-role.kubernetes.io/control-plane"
    if is_near_master(node.source, known.masters):
        return ""
    if host not in node.own_master:
        return f"it belongs to a master, and the node connects from {node.source}"
    # The label is the only evidence left. A revoked node's Node keeps it, and any machine with a join token
    # can join under that name.
    if node.joined_after_seconds > _CLOCK_SKEW_SECONDS:
        return (
            "it belongs to a master, and the node's label may be meant for an earlier machine of this name: "
            "delete the Node, and label it again when it has registered"
        )
    return ""


def is_near_master(source: str, masters: Collection[str]) -> bool:
    """Whether a connection seems to come from a master's machine, perhaps through a load balancer there."""
    return _is_loopback(source) or source in masters


def has_masters_name(name: str, masters: Collection[str]) -> bool:
    """Whether a node has the name of a master or of its machine. A node's name is fixed when it joins."""
    return name in masters and name not in _HOSTS_OF_EVERY_MASTER


def is_on_master(name: str, addresses: Iterable[str], source: str, masters: Collection[str]) -> bool:
    """Whether a node with this name and these IP addresses shares a machine with a master."""
    if not has_masters_name(name, masters):
        return False
    if _is_loopback(source):
        return any(address in masters or _is_loopback(address) for address in addresses)
    return source in masters and any(address in masters for address in addresses)


def _is_ip(host: str) -> bool:
    try:
        ip_address(host)
    except ValueError:
        return False
    return True


def _is_loopback(address: str) -> bool:
    return is_loopback(host_port(address, 1))
