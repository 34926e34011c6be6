"""Gives the nodes on the masters' machines the label node-role.kubernetes.io/control-plane.

Workloads that select this label often have wide permissions, and a labeled node may have a master's address
in its serving certificate. So a node may not set it, and its word about its own address is not enough: it
must also have a master's name, and connect from a master's address. A Node is labeled only once, so an
administrator can change or remove the label. An address can be taken over, so an ordinary join token gives no
other machine a master's name.
"""

import contextlib
from collections.abc import Iterable

from orchestra.aio.rpc.contract import Context
from orchestra.apiserver import ObjectStore
from orchestra.base.errors import ApiError, NotFound
from orchestra.base.log import get_logger
from orchestra.objects.kinds import ENDPOINT_SLICE, NODE
from orchestra.objects.nodes import CONTROL_PLANE_LABEL, CONTROL_PLANE_LABEL_ADDED, is_marked_as_master
from orchestra.pb import core
from orchestra.pb.trust_v1_pb2 import Credential
from orchestra.security.access.filters.gate import Gate
from orchestra.security.auth.serving_names import canonical, canonical_set, has_masters_name, is_on_master

log = get_logger("access")


def source_of(peer: str) -> str:
    """Returns the canonical IP address of a call's peer, which is HOST:PORT or a Unix socket."""
    return "127.0.0.1" if peer.startswith("unix:") else canonical(peer.rpartition(":")[0])


def _recorded_hosts(gate: Gate) -> list[str]:
    """Returns the masters' names, and the hosts in their certificates."""
    masters = gate.keys.trust.masters
    return [*gate.keys.hosts, *masters, *(host for each in masters.values() for host in each.hosts)]


def join_refusal(gate: Gate, name: str, node: core.Node | None, token_id: str, context: Context) -> str:
    """Returns why a caller may not join under a name that belongs to a master's machine, or "".

    `node` is the existing Node of that name. `token_id` is "" if the caller is an administrator.
    """
    cache = gate.credential_cache
    token = cache.by_id.get(token_id)
    if token is None or token.type == Credential.MASTER_TOKEN:
        return ""
    is_reserved = has_masters_name(name, canonical_set((*_recorded_hosts(gate), *cache.members())))
    # The machine would inherit the label.
    is_reserved |= node is not None and is_marked_as_master(node)
    # `orchestra fleet` makes such a token for each host.
    is_for_this_name = token.uses_max == 1 and token.name == name
    if not is_reserved or is_for_this_name or context.origin().local_uid is not None:
        return ""
    return (
        f'the name "{name}" belongs to a master\'s machine: give this one its own --name or, if it is that '
        f"machine, join with the string of `orchestra token create --uses 1 --description {name}`"
    )


async def hosts_of_masters(gate: Gate, objects: ObjectStore, master_addresses: Iterable[str]) -> set[str]:
    """Returns the canonical names and addresses of all masters."""
    hosts = _recorded_hosts(gate)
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
    if not has_masters_name(name, canonical_set(_recorded_hosts(gate))):
        return
    source = source_of(peer)

    def add_label(node: core.Node) -> bool:
        addresses = [canonical(each.address) for each in node.status.addresses if each.type == "InternalIP"]
        if is_marked_as_master(node) or not is_on_master(name, addresses, source, masters):
            return False
        node.metadata.labels[CONTROL_PLANE_LABEL] = ""
        node.metadata.annotations[CONTROL_PLANE_LABEL_ADDED] = "true"
        return True

    try:
        masters = await hosts_of_masters(gate, objects, master_addresses)
        # This store writes as the master itself, and not as the calling node.
        await objects.guarded(guards=()).mutate(NODE, "", name, add_label)
    except ApiError as error:
        log.warning("cannot check whether a node needs the control plane's label", node=name, why=error)
