"""Decides which names a node's serving certificate may have, so that a node cannot pose as another machine.

The cluster's CA signs the certificates of the masters and those with which nodes serve the kubelet's API. A
client that trusts the CA tells them apart only by their names, and a node reports its own address. So that
address is certified only if the node's request comes from it, or if it is known to belong to nobody else. The
second case is for nodes with several networks, and for those behind NAT or a load balancer.

`api/grpc/security/serving_certificates.py` collects the facts. `master_nodes.py` beside it uses the same
facts to recognize the nodes on the masters' machines.
"""

from collections.abc import Collection, Iterable
from ipaddress import ip_address
from typing import NamedTuple

from orchestra.base.addresses import CLUSTER_TLS_NAME, LOCAL_API_HOST, host_port, is_loopback


class KnownHosts(NamedTuple):
    """The DNS names and IP addresses that belong to others than the node, each spelled by `canonical`."""

    # Those of the Service `kubernetes`.
    api_service: Collection[str]
    # Those of all masters, and of load balancers in front of them.
    masters: Collection[str]
    # The addresses of the other nodes.
    nodes: Collection[str]


def canonical(host: str) -> str:
    """Returns one spelling for all forms of an IP address or a DNS name."""
    try:
        address = ip_address(host.strip("[]").partition("%")[0])
    except ValueError:
        return host.lower().rstrip(".")
    return str(getattr(address, "ipv4_mapped", None) or address)


def canonical_set(hosts: Iterable[str]) -> set[str]:
    """Returns the canonical spellings of hosts."""
    return set(map(canonical, hosts))


def address_refusal(address: str, source: str, known: KnownHosts) -> str:
    """Returns why a node may not have an IP address in its certificate, or "" if it may.

    `source` is the IP address from which the node's request has come. Both are canonical.
    """
    if not _is_ip(address):
        return "it is not an IP address"
    if address in known.api_service or address == LOCAL_API_HOST:
        return "it is an address of the Service kubernetes"
    # A node that connects over loopback runs on the master's machine, and may share its addresses.
    is_local = _is_loopback(source)
    if address == source:
        return ""
    if _is_loopback(address) and not is_local:
        return "it is a loopback address, and the node is not on the master's machine"
    if address in known.masters:
        return "" if is_local else f"it is a master's address, and the node connects from {source}"
    if address in known.nodes:
        return f"another node has it too, and this node connects from {source}"
    return ""


def name_refusal(name: str, source: str, known: KnownHosts) -> str:
    """Returns why a node may not have its name in its certificate, or "" if it may."""
    if _is_ip(name):
        # Node names such as 10.0.0.5 are valid, and clients verify them as addresses.
        return address_refusal(name, source, known)
    if name == CLUSTER_TLS_NAME or name in known.api_service or "svc" in name.split(".")[2:3]:
        return "it is the name of the cluster's API or of a Service"
    if name in known.masters and not is_near_master(source, known.masters):
        return f"it is a master's name, and the node connects from {source}"
    return ""


def is_near_master(source: str, masters: Collection[str]) -> bool:
    """Whether a connection comes from a master's machine, perhaps through a load balancer there."""
    return _is_loopback(source) or source in masters


def is_on_master(name: str, addresses: Iterable[str], source: str, masters: Collection[str]) -> bool:
    """Whether a node with this name and these IP addresses shares a machine with a master."""
    for address in addresses:
        if _is_loopback(address):
            # A whole cluster runs on one machine. Only the node that has the machine's name stands for it.
            if _is_loopback(source) and name in masters:
                return True
        elif address in masters and (address == source or _is_loopback(source)):
            return True
    return False


def _is_ip(host: str) -> bool:
    try:
        ip_address(host)
    except ValueError:
        return False
    return True


def _is_loopback(address: str) -> bool:
    return is_loopback(host_port(address, 1))
