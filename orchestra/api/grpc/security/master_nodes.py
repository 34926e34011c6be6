"""Gives the nodes on the masters' machines the label node-role.kubernetes.io/control-plane.

Workloads that select this label often have wide permissions, so a node may not set it, and its word about its
own address is not enough. The master also checks where the node's connection comes from. `identity.py` calls
this module whenever an agent connects. As with kubeadm, the label is never removed automatically.
"""

import contextlib
from collections.abc import Iterable

from orchestra.base.errors import ApiError, NotFound
from orchestra.base.log import get_logger
from orchestra.objects.kinds import ENDPOINT_SLICE, NODE
from orchestra.objects.nodes import CONTROL_PLANE_LABEL
from orchestra.pb import core
from orchestra.security.access.filters.gate import Gate
from orchestra.security.auth.serving_names import canonical, canonical_set, is_near_master, is_on_master
from orchestra.store.objects import ObjectStore

log = get_logger("access")


def source_of(peer: str) -> str:
    """Returns the canonical IP address of a call's peer, which is HOST:PORT or a Unix socket."""
    return "127.0.0.1" if peer.startswith("unix:") else canonical(peer.rpartition(":")[0])


async def hosts_of_masters(gate: Gate, objects: ObjectStore, master_addresses: Iterable[str]) -> set[str]:
    """Returns the names in this master's certificate, and the names and addresses of the other masters."""
    hosts = [*gate.keys.hosts, *gate.keys.trust.masters]
    hosts += [address.rpartition(":")[0] for address in master_addresses]
    # This has the IP addresses of the masters that are known by DNS names.
    with contextlib.suppress(NotFound):
        api_endpoints = await objects.get(ENDPOINT_SLICE, "default", "kubernetes")
        hosts += [address for endpoint in api_endpoints.endpoints for address in endpoint.addresses]
    return canonical_set(hosts)


async def label_if_on_master(
    gate: Gate, objects: ObjectStore, master_addresses: Iterable[str], name: str, peer: str
) -> None:
    """Labels the node `name`, whose agent calls from `peer`, if it shares a machine with a master."""
    source = source_of(peer)

    def add_label(node: core.Node) -> bool:
        addresses = [canonical(each.address) for each in node.status.addresses if each.type == "InternalIP"]
        is_missing = CONTROL_PLANE_LABEL not in node.metadata.labels
        if not (is_missing and is_on_master(name, addresses, source, masters)):
            return False
        node.metadata.labels[CONTROL_PLANE_LABEL] = ""
        return True

    try:
        masters = await hosts_of_masters(gate, objects, master_addresses)
        if is_near_master(source, masters):
            # This store writes as the master itself, and not as the calling node.
            await objects.guarded(guards=()).mutate(NODE, "", name, add_label)
    except ApiError as error:
        log.warning("cannot check whether a node needs the control plane's label", node=name, why=error)
