"""Turns changes of Services and hostPorts into nftables commands that touch only what has changed.

A node has one nftables table for each IP version. `base_rules.py` declares the chains, sets and maps that
always exist, and explains them. For each frontend, this module adds:

- an element of the verdict map `services`, which names the chain that serves the frontend;
- an element for each endpoint in a map such as `tcp_endpoints`. The endpoints have indexes from 0 without a
  gap, so when an endpoint leaves, the last endpoint takes its index;
- a chain such as `tcp_one_of_3`, which picks a random index. Frontends with the same protocol and number of
  endpoints share it;
- with session affinity or loadBalancerSourceRanges, a dedicated chain `service_HASH` that applies these, and
  then continues with that shared chain;
- with session affinity, a set `clients_HASH` of client addresses for each endpoint.

With externalTrafficPolicy Local, a frontend has a twin with `from_outside` set, for clients outside the
cluster. The twin uses separate maps and chains, whose names begin with `outside_`.

A target has `scales_to_zero` if its Service can scale to zero, and `holds_connections` while it is at zero:
new connections then wait in HOLDING_CHAIN until a pod has started. The set USED_SET measures how long each
frontend with `scales_to_zero` has been idle.
"""

import hashlib
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from orchestra.base.addresses import host_port
from orchestra.linux.ip import Ip
from orchestra_agent.network.addressing.layout import DOCKER_DNS, KernelNames, NetworkLayout
from orchestra_agent.network.netfilter import exposure_rules
from orchestra_agent.network.netfilter.base_rules import (
    PROTOCOL_NAMES,
    base_table,
    endpoint_key,
    family_keyword,
    load_balancing_rules,
    tunnel_guard,
)
from orchestra_agent.network.netfilter.sleep_rules import HOLDING_CHAIN, USED_SET, sleep_table
from orchestra_agent.network.services.endpoints import Address
from orchestra_agent.network.services.frontends import PROTOCOL_NUMBERS, NatFrontend, NatTarget, Rank

# Identifies the source of some frontends: a Service by its namespace and name, and anything else by "" and a
# name, such as the UID of a pod that has hostPorts.
FrontendOwner = tuple[str, str]
# This many elements of an endpoint map fit into one netlink attribute (64 KiB), even with IPv6.
_ELEMENTS_PER_COMMAND: Final = 256


@dataclass(slots=True)
class Transaction:
    """The nft commands of one change, and the work that has to follow them."""

    commands: list[str] = field(default_factory=list)
    # The current endpoints of each UDP frontend that has changed. The caller deletes the connection tracking
    # entries of flows to other endpoints.
    changed_udp: dict[NatFrontend, set[Address]] = field(default_factory=dict)
    # Whether it adds the chains that make connections wait in a netfilter queue, for scaling to zero.
    adds_holding_chains: bool = False


def table_removal_commands(names: KernelNames, versions: Iterable[int]) -> list[str]:
    """Returns the commands that delete a node's tables of these IP versions, and its table for exposure."""
    # Deleting a missing table is an error, whereas adding an existing table is not.
    families = (*map(family_keyword, versions), "inet")
    return [f"{verb} table {family} {names.table}" for family in families for verb in ("add", "delete")]


def keep_positions(before: Sequence[Address], wanted: Sequence[Address]) -> tuple[Address, ...]:
    """Returns the `wanted` endpoints, ordered so that as many as possible keep their index in `before`."""
    slots = before[: len(wanted)]
    staying = set(slots).intersection(wanted)
    others = (each for each in wanted if each not in staying)
    # The other endpoints first fill the slots that have become free, and the rest of them are appended.
    filled = [each if each in staying else next(others) for each in slots]
    return (*filled, *others)


class Ruleset:
    """A model of the contents of a node's tables, which collects the commands for each change.

    Its first transaction replaces the tables. After a failed transaction the model is wrong, and the caller
    has to create a new Ruleset.

    epoch: a unique name for the *marker chain*, which filters nothing and shows that the tables are still the
        ones that this Ruleset has written. Every later transaction begins by flushing that chain, and so
        fails if another program has deleted or replaced the tables.
    with_timeouts: whether the kernel supports nftables' `ct timeout` objects.
    """

    def __init__(self, layout: NetworkLayout, epoch: str, *, with_timeouts: bool = True) -> None:
        self.layout = layout
        self.epoch = epoch
        # The IP versions that have a table: those of the pods, and that of the node's address, whose table
        # has the rules for the VXLAN tunnel between the nodes.
        self.versions = sorted({layout.address.version, *(family.version for family in layout.families)})
        # The frontends that each owner wants.
        self._wanted_by_owner: dict[FrontendOwner, tuple[NatFrontend, ...]] = {}
        # The reverse index: all owners that want each frontend, with their targets. No inner dict is empty.
        self._candidates: dict[NatFrontend, dict[FrontendOwner, NatTarget]] = {}
        # The target of the winning candidate of each frontend, as the tables have it once `_pending` is
        # committed. The position of each endpoint is its index in the endpoint map.
        self._installed: dict[NatFrontend, NatTarget] = {}
        # The IP version and name of each shared chain such as `tcp_one_of_3`. They are never deleted.
        self._balancing_chains: set[tuple[int, str]] = set()
        # For each address in the set `load_balancers`, the number of installed LoadBalancer frontends on it.
        self._load_balancers: Counter[Ip] = Counter()
        # The elements of the set `nodes`.
        self._nodes: set[Ip] = set()
        self._has_holding_chains = False
        self._is_incomplete = False
        self.exposure = exposure_rules.ExposureTable(layout, self._append)
        # The changes since the last call of `take_transaction`.
        self._pending = Transaction(
            [*table_removal_commands(layout.names, self.versions), tunnel_guard(layout)]
        )
        self._pending.commands += [
            base_table(layout, family, with_timeouts=with_timeouts) for family in layout.families
        ]
        self._pending.commands.append(exposure_rules.exposure_table(layout))
        for version in self.versions:
            self._emit("add chain", version, epoch)

    def take_transaction(self) -> Transaction:
        """Returns the transaction for all changes since the last call."""
        if self._pending.commands:
            # Give the marker chain one rule. If the caller later finds it empty, another program has flushed
            # the table.
            for version in self.versions:
                self._emit("add rule", version, f"{self.epoch} return")
        transaction, self._pending = self._pending, Transaction()
        return transaction

    def set_nodes(self, addresses: Iterable[Ip]) -> None:
        """Sets the addresses of all nodes. Only these may send packets into the VXLAN tunnel."""
        version = self.layout.address.version
        wanted = {ip for ip in addresses if ip.version == version}
        for ip in wanted ^ self._nodes:
            self._emit("add element" if ip in wanted else "delete element", version, f"nodes {{ {ip} }}")
        self._nodes = wanted
        self.exposure.set_nodes(wanted)

    def set_incomplete(self, is_incomplete: bool) -> None:
        """Sets whether more transactions follow. Until then, no client of a missing Service is refused."""
        if is_incomplete != self._is_incomplete:
            self._is_incomplete = is_incomplete
            for family in self.layout.families:
                self._set_chain(family.version, "incomplete", ["drop"] if is_incomplete else [])

    def set_frontends(self, owner: FrontendOwner, targets: Mapping[NatFrontend, NatTarget]) -> None:
        """Replaces all frontends that one owner wants with these frontends and their targets."""
        before = self._wanted_by_owner.pop(owner, ())
        for frontend in before:
            del self._candidates[frontend][owner]
            if not self._candidates[frontend]:
                del self._candidates[frontend]
        for frontend, target in targets.items():
            self._candidates.setdefault(frontend, {})[owner] = target
        if targets:
            self._wanted_by_owner[owner] = tuple(targets)
        for frontend in dict.fromkeys((*before, *targets)):
            if not frontend.from_outside:
                self._install_winner(frontend)

    def owner(self, frontend: NatFrontend) -> FrontendOwner | None:
        """Returns the owner that gets a frontend: the one whose target has the lowest `rank`.

        The rank depends on the kind of address. For example, a Service that has an address and port as its
        external IP loses to the Service that has them as its cluster IP. Ties are broken by the owners'
        namespaces and names.
        """
        candidates = self._candidates.get(frontend, {})
        return min(candidates, key=lambda owner: (candidates[owner].rank, owner), default=None)

    def frontends(self, owner: FrontendOwner) -> list[NatFrontend]:
        """Returns the frontends that an owner wants and has won, without their twins for outside clients."""
        wanted = self._wanted_by_owner.get(owner, ())
        return [each for each in wanted if not each.from_outside and self.owner(each) == owner]

    def target(self, frontend: NatFrontend) -> NatTarget | None:
        """Returns the installed target of a frontend."""
        return self._installed.get(frontend)

    def holds_connections(self, frontend: NatFrontend) -> bool:
        """Returns whether new connections to a frontend must wait, because its Service is scaled to zero."""
        return frontend in self._installed and self._installed[frontend].holds_connections

    def _install_winner(self, frontend: NatFrontend) -> None:
        """Installs the targets that the winning owner has for a frontend and for its twin."""
        # ("", "") matches no owner, so a frontend without candidates is removed.
        winner = self.owner(frontend) or ("", "")
        twins = (frontend, frontend._replace(from_outside=True))
        targets = [self._candidates.get(twin, {}).get(winner) for twin in twins]
        changed = [self._install(twin, target) for twin, target in zip(twins, targets, strict=True)]
        if any(changed) and frontend.protocol == PROTOCOL_NUMBERS["UDP"]:
            endpoints = {each for target in targets if target for each in target.endpoints}
            self._pending.changed_udp[frontend] = endpoints

    def _install(self, frontend: NatFrontend, new: NatTarget | None) -> bool:
        """Emits the commands that give a frontend a new target, or none. Returns whether anything changed."""
        old = self._installed.pop(frontend, None)
        if new is not None:
            if old is not None:
                new = new._replace(endpoints=keep_positions(old.endpoints, new.endpoints))
            self._installed[frontend] = new
        if old == new:
            return False
        # The order matters: a chain or set is added before anything refers to it, and deleted afterwards.
        version = frontend.ip.version
        self.exposure.retarget(frontend, old, new)
        old_sets = _affinity_sets(frontend, old)
        new_sets = _affinity_sets(frontend, new)
        if new is not None:
            self._add_chains(frontend, new, new_sets)
        before = self._elements(frontend, old)
        after = self._elements(frontend, new)
        for (name, key), value in before.items():
            if after.get((name, key)) != value:
                self._emit("delete element", version, f"{name} {{ {key} }}")
        # The new elements of each set or map. One command for all of them saves memory and nft's time.
        added: dict[str, list[str]] = {}
        for (name, key), value in after.items():
            # An element of USED_SET may have expired in the kernel although it is in `before`, so it is added
            # in any case. Adding one that still exists does not reset its timeout.
            if before.get((name, key)) != value or name == USED_SET:
                added.setdefault(name, []).append(f"{key}{value}")
        for name, elements in added.items():
            for first in range(0, len(elements), _ELEMENTS_PER_COMMAND):
                listed = ", ".join(elements[first : first + _ELEMENTS_PER_COMMAND])
                self._emit("add element", version, f"{name} {{ {listed} }}")
        if _needs_dedicated_chain(old) and not _needs_dedicated_chain(new):
            self._emit("flush chain", version, _hashed_name("service", frontend))
            self._emit("delete chain", version, _hashed_name("service", frontend))
        for name in sorted(old_sets.keys() - new_sets.keys()):
            self._emit("delete set", version, name)
        was_load_balancer = old is not None and old.rank is Rank.LOAD_BALANCER
        is_load_balancer = new is not None and new.rank is Rank.LOAD_BALANCER
        # The rules reject the unused ports of an address in `load_balancers`. That is safe only within the
        # pool from which Orchestra assigns LoadBalancer addresses. Any other address may be the ordinary
        # address of a machine, whose other ports have to stay reachable.
        if was_load_balancer != is_load_balancer and self.layout.in_pool(frontend.ip):
            self._count_load_balancer(frontend.ip, 1 if is_load_balancer else -1)
        return True

    def _elements(self, frontend: NatFrontend, target: NatTarget | None) -> dict[tuple[str, str], str]:
        """Returns the elements that a frontend needs in the table's sets and maps.

        The result maps (name of the set or map, key) to the text that follows the key in an nft command.
        """
        if target is None:
            return {}
        protocol_and_port = f"{frontend.protocol} . {frontend.port}"
        values = [f" : {each.host} . {each.port}" for each in target.endpoints]
        if frontend.ip.is_unspecified:
            # Only a hostPort has a wildcard address, and it has exactly one endpoint.
            return {("host_ports", protocol_and_port): values[0]}
        if target.rank is Rank.DNS and frontend.ip == DOCKER_DNS:
            # Unlike `services`, this map applies only to pods. The machine itself may be a Docker container.
            return {("docker_dns", protocol_and_port): values[0]}
        key = f"{frontend.ip} . {protocol_and_port}"
        if target.rank is Rank.MASTER:
            # This frontend is a master, and gets no NAT. Pods' packets to 127.0.0.0/8 are normally dropped.
            # The set `masters` lets them reach a master on such an address.
            return {("services", key): " : accept", ("masters", key): ""}
        if target.rank is Rank.EXEMPT:
            # Other addresses that get no NAT, such as the cluster IP of a Service that the label
            # service.kubernetes.io/service-proxy-name assigns to another proxy.
            return {("services", key): " : accept"}
        endpoint_map = _endpoint_map(frontend)
        destination = f"{frontend.ip} . {frontend.port}"
        # The rules keep the random index in the packet's `meta priority`. So `endpoint_key` formats an index
        # like a priority, as MAJOR:MINOR.
        elements = {
            (endpoint_map, f"{destination} . {endpoint_key(index)}"): value
            for index, value in enumerate(values)
        }
        if _needs_dedicated_chain(target):
            chain = _hashed_name("service", frontend)
        else:
            chain = _balancing_chain(frontend, target)
        elements[f"{_outside_prefix(frontend)}services", key] = f" : goto {chain}"
        service_cidrs = (cidr for family in self.layout.families for cidr in family.service_cidrs)
        if not frontend.from_outside and not any(frontend.ip in cidr for cidr in service_cidrs):
            # The set `exposed` has node ports, external IPs and load balancer IPs. The rules apply SNAT to
            # their outside clients if the endpoint is on another machine.
            elements["exposed", key] = ""
        if target.scales_to_zero and not frontend.from_outside:
            # Traffic resets this element's timeout, so the time left shows how long the frontend was idle.
            elements[USED_SET, key] = ""
        return elements

    def _add_chains(
        self, frontend: NatFrontend, target: NatTarget, affinity_sets: Mapping[str, Address]
    ) -> None:
        """Emits the commands that create the chains and sets which a frontend needs."""
        version = frontend.ip.version
        chain = _balancing_chain(frontend, target)
        if target.scales_to_zero and not self._has_holding_chains:
            self._has_holding_chains = True
            self._pending.adds_holding_chains = True
            for family in self.layout.families:
                self._append(sleep_table(self.layout.names, family.version))
        if target.endpoints and (version, chain) not in self._balancing_chains:
            self._balancing_chains.add((version, chain))
            count = len(target.endpoints)
            rules = load_balancing_rules(version, frontend.protocol, count, _endpoint_map(frontend))
            self._set_chain(version, chain, rules)
        timeout = f"timeout {target.affinity_seconds}s"
        for name in affinity_sets:
            self._emit(
                "add set", version, f"{name} {{ type ipv{version}_addr; flags dynamic, timeout; {timeout}; }}"
            )
        if _needs_dedicated_chain(target):
            dedicated_rules = _dedicated_rules(frontend, target, affinity_sets)
            self._set_chain(version, _hashed_name("service", frontend), dedicated_rules)

    def _set_chain(self, version: int, name: str, rules: Iterable[str]) -> None:
        self._emit("add chain", version, name)
        self._emit("flush chain", version, name)
        for rule in rules:
            self._emit("add rule", version, f"{name} {rule}")

    def _count_load_balancer(self, ip: Ip, delta: int) -> None:
        """Changes the reference count of an address in the set `load_balancers`."""
        if not self._load_balancers[ip]:
            self._emit("add element", ip.version, f"load_balancers {{ {ip} }}")
        self._load_balancers[ip] += delta
        if not self._load_balancers[ip]:
            del self._load_balancers[ip]
            self._emit("delete element", ip.version, f"load_balancers {{ {ip} }}")

    def _emit(self, verb: str, version: int, arguments: str) -> None:
        """Adds a command for the node's table of one IP version to the pending transaction."""
        self._append(f"{verb} {family_keyword(version)} {self.layout.names.table} {arguments}")

    def _append(self, command: str) -> None:
        commands = self._pending.commands
        table = self.layout.names.table
        if not commands:
            # These commands fail the transaction if the marker chain is gone.
            commands += [f"flush chain {family_keyword(each)} {table} {self.epoch}" for each in self.versions]
        commands.append(command)


def _outside_prefix(frontend: NatFrontend) -> str:
    return "outside_" if frontend.from_outside else ""


def _endpoint_map(frontend: NatFrontend) -> str:
    return f"{_outside_prefix(frontend)}{PROTOCOL_NAMES[frontend.protocol]}_endpoints"


def _balancing_chain(frontend: NatFrontend, target: NatTarget) -> str:
    """Returns the name of the shared chain that picks an endpoint, or that handles the lack of endpoints."""
    if target.holds_connections:
        return HOLDING_CHAIN
    if not target.endpoints:
        return "no_endpoints"
    return f"{_outside_prefix(frontend)}{PROTOCOL_NAMES[frontend.protocol]}_one_of_{len(target.endpoints)}"


def _hashed_name(prefix: str, *parts: object) -> str:
    """Returns a name for a chain or a set.

    It may differ between releases of Orchestra, because each new Ruleset replaces the whole table.
    """
    return f"{prefix}_{hashlib.blake2s(repr(parts).encode(), digest_size=10).hexdigest()}"


def _needs_dedicated_chain(target: NatTarget | None) -> bool:
    return target is not None and (target.affinity_seconds > 0 or target.allowed_sources is not None)


def _affinity_sets(frontend: NatFrontend, target: NatTarget | None) -> dict[str, Address]:
    """Returns the names of the sets for session affinity, each with its endpoint.

    Each endpoint has a set of its clients, which is deleted when the endpoint leaves. The name depends on the
    timeout too, so that a new timeout replaces the set.
    """
    if target is None or not target.affinity_seconds:
        return {}
    return {
        _hashed_name("clients", frontend, endpoint, target.affinity_seconds): endpoint
        for endpoint in target.endpoints
    }


def _dedicated_rules(
    frontend: NatFrontend, target: NatTarget, affinity_sets: Mapping[str, Address]
) -> Iterator[str]:
    """Yields the rules of a frontend's dedicated chain, for source ranges and session affinity."""
    client = f"{family_keyword(frontend.ip.version)} saddr"
    if target.allowed_sources:
        yield f"{client} != {{ {', '.join(map(str, target.allowed_sources))} }} drop"
    elif target.allowed_sources is not None:
        # The Service has source ranges, but none in this IP family.
        yield "drop"
    # The chain `impatient` makes the connection tracking entry of an unanswered SYN expire quickly, so that
    # the retransmitted SYN passes through these rules again.
    yield "jump impatient"
    # For each endpoint's set, the statements that record the client in it and send it to that endpoint.
    # `incoming_table.py` recognizes the connection by the priority.
    actions = {
        name: f"update @{name} {{ {client} }} meta l4proto {frontend.protocol} "
        f"meta priority set {endpoint_key(0)} dnat to {host_port(endpoint.host, endpoint.port)}"
        for name, endpoint in affinity_sets.items()
    }
    # A known client goes to its endpoint.
    for name, action in actions.items():
        yield f"{client} @{name} {action}"
    # A new client goes to a random endpoint: the rules match with the chances 1/n, 1/(n-1), ... and 1.
    for index, action in enumerate(actions.values()):
        yield f"numgen random mod {len(actions) - index} == 0 {action}"
    # This rule is reached without session affinity, or if a new client cannot be added because a set is full.
    yield f"goto {_balancing_chain(frontend, target)}"
