"""Turns changes of frontends into nftables commands that touch only those frontends. Pure.

base_rules.py explains the maps. The endpoints of a frontend are numbered from 0 without a gap, so when one
leaves, the last one takes its number.
"""

import hashlib
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import field

from orchestra.base.addresses import host_port
from orchestra.base.records import dataclass
from orchestra.linux.ip import Ip
from orchestra_agent.network.addressing.layout import KernelNames, NetworkLayout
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

# Identifies what claims frontends: a Service by its namespace and name, or a pod by "" and its uid.
FrontendOwner = tuple[str, str]


@dataclass(slots=True)
class Transaction:
    """The nft commands of one change, and what to clean up after them."""

    commands: list[str] = field(default_factory=list)
    # The current endpoints of each UDP frontend that has changed. Flows to other endpoints are stale.
    udp: dict[NatFrontend, set[Address]] = field(default_factory=dict)
    # Whether it adds the chains for Services whose pods may sleep, which need a queue.
    adds_holding: bool = False


def table_removal_commands(names: KernelNames, versions: Iterable[int]) -> list[str]:
    """Returns the commands that delete a node's tables, and that also succeed if the tables do not exist."""
    return [
        f"{verb} table {family_keyword(each)} {names.table}"
        for each in versions
        for verb in ("add", "delete")
    ]


def keep_positions(before: Sequence[Address], wanted: Sequence[Address]) -> tuple[Address, ...]:
    """Orders endpoints so that as many as possible keep their numbers."""
    staying = set(before[: len(wanted)]).intersection(wanted)
    others = (each for each in wanted if each not in staying)
    return (*(each if each in staying else next(others) for each in before[: len(wanted)]), *others)


class Ruleset:
    """A model of what a node's tables hold, which collects the commands for each change.

    Its first transaction replaces the tables. After a failed transaction the model is wrong, so make a new
    Ruleset. `epoch` is the name of a chain that only these tables have. Every later transaction refers to
    that chain, and so fails if the tables were replaced or flushed.
    """

    def __init__(self, layout: NetworkLayout, epoch: str, *, with_timeouts: bool = True) -> None:
        self.layout = layout
        self.epoch = epoch
        self.versions = sorted({layout.address.version, *(family.version for family in layout.families)})
        self._owned: dict[FrontendOwner, tuple[NatFrontend, ...]] = {}
        self._claims: dict[NatFrontend, dict[FrontendOwner, NatTarget]] = {}
        self._installed: dict[NatFrontend, NatTarget] = {}
        self._draws: set[tuple[int, str]] = set()
        self._load_balancers: Counter[Ip] = Counter()
        self._nodes: set[Ip] = set()
        self._can_hold = False
        self._next = Transaction([*table_removal_commands(layout.names, self.versions), tunnel_guard(layout)])
        self._next.commands += [
            base_table(layout, each, with_timeouts=with_timeouts) for each in layout.families
        ]
        for version in self.versions:
            self._do("add chain", version, epoch)

    def take_transaction(self) -> Transaction:
        """Returns the transaction for all changes since the last call."""
        for version in self.versions if self._next.commands else ():
            self._do("add rule", version, f"{self.epoch} return")
        found, self._next = self._next, Transaction()
        return found

    def set_nodes(self, addresses: Iterable[Ip]) -> None:
        """Sets the addresses of all nodes, which alone may send packets into the tunnel."""
        version = self.layout.address.version
        wanted = {ip for ip in addresses if ip.version == version}
        for ip in wanted ^ self._nodes:
            self._do("add element" if ip in wanted else "delete element", version, f"nodes {{ {ip} }}")
        self._nodes = wanted

    def set_frontends(self, owner: FrontendOwner, targets: Mapping[NatFrontend, NatTarget]) -> None:
        """Replaces all claims of one owner with these frontends and their targets."""
        before = self._owned.pop(owner, ())
        for frontend in before:
            del self._claims[frontend][owner]
            if not self._claims[frontend]:
                del self._claims[frontend]
        for frontend, target in targets.items():
            self._claims.setdefault(frontend, {})[owner] = target
        if targets:
            self._owned[owner] = tuple(targets)
        for frontend in dict.fromkeys((*before, *targets)):
            if not frontend.from_outside:
                self._settle(frontend)

    def owner(self, frontend: NatFrontend) -> FrontendOwner | None:
        """Returns the owner of the lowest rank among those that claim a frontend."""
        claims = self._claims.get(frontend, {})
        return min(claims, key=lambda owner: (claims[owner].rank, owner), default=None)

    def frontends(self, owner: FrontendOwner) -> list[NatFrontend]:
        """Returns the frontends that an owner has got, for clients inside the cluster."""
        return [
            each for each in self._owned.get(owner, ()) if not each.from_outside and self.owner(each) == owner
        ]

    def target(self, frontend: NatFrontend) -> NatTarget | None:
        """Returns where a frontend leads."""
        return self._installed.get(frontend)

    def holds_connections(self, frontend: NatFrontend) -> bool:
        """Returns whether connections to a frontend are held, because its Service sleeps."""
        return frontend in self._installed and self._installed[frontend].holds_connections

    def _settle(self, frontend: NatFrontend) -> None:
        """Gives a frontend to the owner of the lowest rank, for clients inside and outside the cluster."""
        winner = self.owner(frontend) or ("", "")
        views = (frontend, frontend._replace(from_outside=True))
        targets = [self._claims.get(view, {}).get(winner) for view in views]
        changed = [self._install(view, target) for view, target in zip(views, targets, strict=True)]
        if any(changed) and frontend.protocol == PROTOCOL_NUMBERS["UDP"]:
            self._next.udp[frontend] = {each for target in targets if target for each in target.endpoints}

    def _install(self, frontend: NatFrontend, new: NatTarget | None) -> bool:
        old = self._installed.pop(frontend, None)
        if new is not None:
            if old is not None:
                new = new._replace(endpoints=keep_positions(old.endpoints, new.endpoints))
            self._installed[frontend] = new
        if old == new:
            return False
        version = frontend.ip.version
        old_sets = _client_sets(frontend, old)
        new_sets = _client_sets(frontend, new)
        if new is not None:
            self._add_chains(frontend, new, new_sets)
        before = self._elements(frontend, old)
        after = self._elements(frontend, new)
        for (name, key), value in before.items():
            if after.get((name, key)) != value:
                self._do("delete element", version, f"{name} {{ {key} }}")
        for (name, key), value in after.items():
            # An element of `used` may have expired while its Service slept. One that has not keeps its age.
            if before.get((name, key)) != value or name == USED_SET:
                self._do("add element", version, f"{name} {{ {key}{value} }}")
        if _has_chain(old) and not _has_chain(new):
            self._do("flush chain", version, _name("service", frontend))
            self._do("delete chain", version, _name("service", frontend))
        for name in sorted(old_sets.keys() - new_sets.keys()):
            self._do("delete set", version, name)
        was, is_ = (each is not None and each.rank is Rank.LOAD_BALANCER for each in (old, new))
        # Another controller's address may be a machine's own, whose other ports have to stay reachable.
        if was != is_ and self.layout.in_pool(frontend.ip):
            self._count_load_balancer(frontend.ip, 1 if is_ else -1)
        return True

    def _elements(self, frontend: NatFrontend, target: NatTarget | None) -> dict[tuple[str, str], str]:
        """Returns the elements that a frontend needs in the table's sets and maps.

        The result maps (name of the set or map, key) to the text that follows the key in an nft command.
        """
        if target is None:
            return {}
        port = f"{frontend.protocol} . {frontend.port}"
        values = [f" : {each.host} . {each.port}" for each in target.endpoints]
        if frontend.ip.is_unspecified:
            return {("host_ports", port): values[0]}
        key = f"{frontend.ip} . {port}"
        view = _view(frontend)
        if target.rank is Rank.MASTER:
            return {("services", key): " : accept", ("masters", key): ""}
        if target.rank is Rank.EXEMPT:
            return {("services", key): " : accept"}
        endpoints = f"{_kind(frontend)}_endpoints"
        to = f"{frontend.ip} . {frontend.port}"
        found = {(endpoints, f"{to} . {endpoint_key(number)}"): value for number, value in enumerate(values)}
        chain = _name("service", frontend) if _has_chain(target) else _draw(frontend, target)
        found[f"{view}services", key] = f" : goto {chain}"
        ranges = (each for family in self.layout.families for each in family.service_cidrs)
        if not frontend.from_outside and not any(frontend.ip in each for each in ranges):
            found["exposed", key] = ""
        if target.scales_to_zero and not frontend.from_outside:
            found[USED_SET, key] = ""
        return found

    def _add_chains(self, frontend: NatFrontend, target: NatTarget, sets: Mapping[str, Address]) -> None:
        version = frontend.ip.version
        draw = _draw(frontend, target)
        if target.scales_to_zero and not self._can_hold:
            self._can_hold = self._next.adds_holding = True
            for family in self.layout.families:
                self._add(sleep_table(self.layout.names, family.version))
        if target.endpoints and (version, draw) not in self._draws:
            self._draws.add((version, draw))
            count = len(target.endpoints)
            endpoints = f"{_kind(frontend)}_endpoints"
            self._set_chain(version, draw, load_balancing_rules(version, frontend.protocol, count, endpoints))
        kind = f"{{ type ipv{version}_addr; flags dynamic, timeout; timeout {target.affinity_seconds}s; }}"
        for name in sets:
            self._do("add set", version, f"{name} {kind}")
        if _has_chain(target):
            self._set_chain(version, _name("service", frontend), _own_rules(frontend, target, sets))

    def _set_chain(self, version: int, name: str, rules: Iterable[str]) -> None:
        self._do("add chain", version, name)
        self._do("flush chain", version, name)
        for rule in rules:
            self._do("add rule", version, f"{name} {rule}")

    def _count_load_balancer(self, ip: Ip, more: int) -> None:
        if not self._load_balancers[ip]:
            self._do("add element", ip.version, f"load_balancers {{ {ip} }}")
        self._load_balancers[ip] += more
        if not self._load_balancers[ip]:
            del self._load_balancers[ip]
            self._do("delete element", ip.version, f"load_balancers {{ {ip} }}")

    def _do(self, verb: str, version: int, rest: str) -> None:
        self._add(f"{verb} {family_keyword(version)} {self.layout.names.table} {rest}")

    def _add(self, command: str) -> None:
        commands = self._next.commands
        table = self.layout.names.table
        if not commands:
            commands += [f"flush chain {family_keyword(each)} {table} {self.epoch}" for each in self.versions]
        commands.append(command)


def _view(frontend: NatFrontend) -> str:
    return "outside_" if frontend.from_outside else ""


def _kind(frontend: NatFrontend) -> str:
    return _view(frontend) + PROTOCOL_NAMES[frontend.protocol]


def _draw(frontend: NatFrontend, target: NatTarget) -> str:
    """Returns the name of the chain that picks one of the endpoints at random."""
    if target.holds_connections:
        return HOLDING_CHAIN
    return f"{_kind(frontend)}_one_of_{len(target.endpoints)}" if target.endpoints else "no_endpoints"


def _name(prefix: str, *parts: object) -> str:
    return f"{prefix}_{hashlib.blake2s(repr(parts).encode(), digest_size=10).hexdigest()}"


def _has_chain(target: NatTarget | None) -> bool:
    return target is not None and (target.affinity_seconds > 0 or target.allowed_sources is not None)


def _client_sets(frontend: NatFrontend, target: NatTarget | None) -> dict[str, Address]:
    """Returns the names of the sets for session affinity, each with its endpoint.

    Each endpoint has a set of its clients, which is deleted when the endpoint leaves.
    """
    if target is None or not target.affinity_seconds:
        return {}
    return {_name("clients", frontend, each, target.affinity_seconds): each for each in target.endpoints}


def _own_rules(frontend: NatFrontend, target: NatTarget, sets: Mapping[str, Address]) -> Iterator[str]:
    client = f"{family_keyword(frontend.ip.version)} saddr"
    if target.allowed_sources is not None:
        yield (
            f"{client} != {{ {', '.join(map(str, target.allowed_sources))} }} drop"
            if target.allowed_sources
            else "drop"
        )
    yield "jump impatient"
    sends = {
        name: f"update @{name} {{ {client} }} meta l4proto {frontend.protocol} "
        f"dnat to {host_port(each.host, each.port)}"
        for name, each in sets.items()
    }
    for name, send in sends.items():
        yield f"{client} @{name} {send}"
    for before, send in enumerate(sends.values()):
        yield f"numgen random mod {len(sends) - before} == 0 {send}"
    # This last rule also serves new clients when the sets are full.
    yield f"goto {_draw(frontend, target)}"
