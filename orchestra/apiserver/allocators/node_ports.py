"""Allocates node ports to Services.

An allocated port is a key, `/registry/ranges/nodeports/<port>`, whose value names the Service. The
transaction that writes the Service creates the key, and fails if it exists already. For a port that the user
has chosen, the user then gets an error. For a port that was picked at random, the write is retried with
another port.
"""

import random
from functools import partial

from orchestra.apiserver.guarded_store import GuardedStore
from orchestra.apiserver.reservations import Reservation, ReservationSet
from orchestra.base.errors import Invalid, TooManyRequests, Violation, invalid
from orchestra.objects.strategies.service import allocates_node_ports
from orchestra.objects.validation.services import has_health_check
from orchestra.pb import core
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.model import (
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRange,
    KeyValue,
    Op,
    Range,
    Txn,
)

NODE_PORT_FIRST = 30_000
NODE_PORT_LAST = 32_767
# Ports below this one are allocated only if a Service names one, or if all other ports are taken.
# Source: Kubernetes KEP-3668.
DYNAMIC_FIRST = 30_086

PREFIX = b"/registry/ranges/nodeports/"
_WITH_NODE_PORTS = ("NodePort", "LoadBalancer")


def port_key(port: int) -> bytes:
    return PREFIX + b"%d" % port


def _node_ports_of(service: core.Service | None) -> dict[int, str]:
    """Maps each node port of a Service to the path of the first field that has it.

    Several fields have the same node port if it serves several protocols.
    """
    if service is None or service.spec.type not in _WITH_NODE_PORTS:
        return {}
    found: dict[int, str] = {}
    for index, port in enumerate(service.spec.ports):
        found.setdefault(port.nodePort, f"spec.ports[{index}].nodePort")
    if has_health_check(service.spec):
        found.setdefault(service.spec.healthCheckNodePort, "spec.healthCheckNodePort")
    # 0 stands for a field without a node port.
    found.pop(0, None)
    return found


def _share_node_ports(
    spec: core.ServiceSpec, lacking: list[core.ServicePort]
) -> list[list[core.ServicePort]]:
    """Lets the protocols of one port number, such as 53/TCP and 53/UDP, share a node port.

    `lacking` has the ports of `spec` that need a node port and have none. Each of them gets the node port
    that the user has chosen for its number, if there is one. The remaining ports are returned, grouped by
    their number. Source: `initNodePorts` in kube-apiserver.
    """
    chosen = {port.port: port.nodePort for port in reversed(spec.ports) if port.nodePort}
    used = {(port.nodePort, port.protocol) for port in spec.ports}
    groups: dict[int, list[core.ServicePort]] = {}
    for port in lacking:
        node_port = chosen.get(port.port)
        if node_port and (node_port, port.protocol) not in used:
            port.nodePort = node_port
            used.add((node_port, port.protocol))
        else:
            groups.setdefault(port.port, []).append(port)
    return list(groups.values())


def port_owner(service: core.Service) -> bytes:
    return f"{service.metadata.namespace}/{service.metadata.name}".encode()


def release_node_ports(old: core.Service, new: core.Service | None = None) -> list[Op]:
    """Returns the operations that release the node ports that `old` has and `new` does not."""
    ports = sorted(_node_ports_of(old).keys() - _node_ports_of(new).keys())
    # As with cluster IPs, a Service releases only what is reserved in its own name.
    return [
        Txn([Compare(key, CompareTarget.VALUE, CompareResult.EQUAL, port_owner(old))], [DeleteRange(key)])
        for key in map(port_key, ports)
    ]


class NodePortAllocator:
    """Allocates node ports."""

    def __init__(self, store: GuardedStore, rng: random.Random) -> None:
        self._store = store
        self._rng = rng

    async def plan(self, new: core.Service, old: core.Service | None) -> ReservationSet:
        """Sets the missing node ports of `new`, in place. Returns the reservations to commit.

        Raises: Invalid for a port outside the range; TooManyRequests when all are taken.
        """
        spec = new.spec
        old_ports = _node_ports_of(old)
        requested_ports = _node_ports_of(new)
        reservations = []
        for number, path in requested_ports.items():
            if number in old_ports:
                continue
            if not NODE_PORT_FIRST <= number <= NODE_PORT_LAST:
                valid = f"The range of valid ports is {NODE_PORT_FIRST}-{NODE_PORT_LAST}"
                raise _invalid_port_error(
                    new, path, number, f"provided port is not in the valid range. {valid}"
                )
            reservations.append(
                Reservation(
                    port_key(number), port_owner(new), partial(_already_allocated_error, new, path, number)
                )
            )
        lacking = [port for port in spec.ports if not port.nodePort and allocates_node_ports(spec)]
        # Each group gets one free node port. As in Kubernetes, ports such as 53/TCP and 53/UDP are grouped
        # only when the Service is created. In an update, each port gets its own node port.
        groups = _share_node_ports(spec, lacking) if old is None else [[port] for port in lacking]
        lacks_health_check_port = has_health_check(spec) and not spec.healthCheckNodePort
        if groups or lacks_health_check_port:
            count = len(groups) + (1 if lacks_health_check_port else 0)
            free = await self._pick_free_ports(count, {*old_ports, *requested_ports})
            reservations += [Reservation(port_key(number), port_owner(new)) for number in free]
            if lacks_health_check_port:
                spec.healthCheckNodePort = free.pop()
            for group, number in zip(groups, free, strict=True):
                for port in group:
                    port.nodePort = number
        return ReservationSet(reservations, () if old is None else release_node_ports(old, new))

    async def _pick_free_ports(self, count: int, excluded: set[int]) -> list[int]:
        """Picks `count` free ports at random, none of them in `excluded`. Raises: TooManyRequests."""
        found = await self._store.range(Range(PREFIX, prefix_end(PREFIX), keys_only=True))
        taken = excluded | {int(kv.key[len(PREFIX) :]) for kv in found.kvs}
        for first in (DYNAMIC_FIRST, NODE_PORT_FIRST):
            free = [port for port in range(first, NODE_PORT_LAST + 1) if port not in taken]
            if len(free) >= count:
                return self._rng.sample(free, count)
        raise TooManyRequests(
            f"no node port of {NODE_PORT_FIRST}-{NODE_PORT_LAST} is free: delete a Service of type "
            "NodePort first"
        )


def _already_allocated_error(service: core.Service, path: str, port: int, kv: KeyValue) -> Invalid:
    owner = kv.value.decode(errors="replace")
    return _invalid_port_error(
        service, path, port, f"provided port is already allocated (by service {owner})"
    )


def _invalid_port_error(service: core.Service, path: str, port: int, why: str) -> Invalid:
    return invalid("Service", service.metadata.name, [Violation(path, f"Invalid value: {port}: {why}")])
