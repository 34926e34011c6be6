"""A model of WireGuard devices behind NAT routers on simulated time, in which real PathFinders run.

It has allowed IPs, roaming and passive keep-alives, but no handshakes. `tests/integration/features/mesh` runs the real
thing.
"""

import heapq
import itertools
import random
from collections.abc import Callable
from dataclasses import dataclass, field
from ipaddress import IPv4Address, ip_address, ip_interface

from orchestra.objects.network.sites import MESH_PORT
from orchestra.pb import mesh_v1_pb2 as pb
from orchestra_agent.features.mesh.members import plan_mesh
from orchestra_agent.features.mesh.paths import PathFinder
from orchestra_agent.features.mesh.wireguard.config import DeviceState, Endpoint, PeerState
from orchestra_agent.network.addressing.topology import Topology

PUBLIC, CONE, SYMMETRIC = "public", "cone", "symmetric"
# Linux's NAT, which gives each machine its own source port again if no other uses it for that destination.
PRESERVING = "preserving"


@dataclass
class Site:
    kind: str
    address: IPv4Address
    # The one-way delay of its link in seconds, and the probability that the link loses a packet.
    delay: float = 0.01
    loss: float = 0.0
    is_cut: bool = False
    # The router's public port for a machine (and except with CONE, a destination), and the open flows.
    ports: dict = field(default_factory=dict)
    flows: dict = field(default_factory=dict)
    # The machine to which the router forwards each public port.
    forwarded: dict = field(default_factory=dict)


@dataclass(eq=False)
class Machine:
    member: pb.Member
    site: Site
    peers: dict[bytes, PeerState] = field(default_factory=dict)
    # None while its agent is not running.
    finder: PathFinder | None = None
    step_at: float = 0.0
    keepalive_at: dict = field(default_factory=dict)

    @property
    def address(self) -> IPv4Address:
        return IPv4Address(self.member.address)

    def key_for(self, ip: IPv4Address) -> bytes | None:
        return next((key for key, peer in self.peers.items() if any(ip in n for n in peer.allowed_ips)), None)


class Internet:
    """`layout` has each site's kind and machines."""

    def __init__(self, layout: dict[str, tuple[str, list[str]]], seed: int) -> None:
        self.rng = random.Random(seed)
        self.now = 1000.0
        self.sites = {}
        self.machines: dict[str, Machine] = {}
        self.mesh = pb.Mesh(cidr="10.95.0.0/16")
        # If it is not None, only these pairs of machines at different sites exchange packets.
        self.open_pairs: list[set[str]] | None = None
        self._events: list = []
        self._numbers = itertools.count(1)
        for index, (site_name, (kind, names)) in enumerate(layout.items()):
            site = self.sites[site_name] = Site(kind, self._new_address())
            for name in names:
                number = next(self._numbers)
                member = self.mesh.members.add(
                    name=name,
                    site=site_name,
                    address=f"10.95.0.{2 * number}",
                    keys=pb.Keys(current=bytes([number]) * 32, next=bytes([100 + number]) * 32),
                    local_address=str(site.address) if kind == PUBLIC else f"192.168.{index}.{number}",
                    endpoints=[f"{site.address}:{MESH_PORT}"],
                )
                self.machines[name] = Machine(member, site)
        for name in self.machines:
            self._later(self.rng.uniform(0, 2), lambda name=name: self.start_agent(name))

    def _new_address(self) -> IPv4Address:
        return IPv4Address("198.51.100.0") + next(self._numbers) % 256

    def forward_port(self, name: str, public_port: int) -> None:
        """Call it before the agents start."""
        machine = self.machines[name]
        machine.site.forwarded[public_port] = machine
        if public_port != MESH_PORT:
            machine.member.endpoints.insert(0, f"{machine.site.address}:{public_port}")

    def start_agent(self, name: str) -> None:
        machine = self.machines[name]
        plan = plan_mesh(self.mesh, name, Topology(), ip_interface(machine.member.local_address + "/24"))
        machine.finder = PathFinder(plan, self.clock(machine), self.rng)
        machine.finder.adopt(DeviceState(b"", MESH_PORT, machine.peers))
        self._step(machine)

    def stop_agent(self, name: str) -> None:
        self.machines[name].finder = None

    def change_address(self, name: str) -> None:
        site = self.sites[name]
        site.address = self._new_address()
        site.ports.clear()
        site.flows.clear()

    def clock(self, machine: Machine) -> float:
        """The machines' clocks differ, so their probes are not in step."""
        return self.now + int(machine.address) % 256 * 0.37

    def run(self, seconds: float) -> None:
        end = self.now + seconds
        while self._events and self._events[0][0] <= end:
            self.now, _, action = heapq.heappop(self._events)
            action()
        self.now = end

    def hops(self, sender: str, receiver: str) -> list[str] | None:
        """Returns the relays that a packet passes, or None if it does not arrive. No link loses it."""
        source, target = self.machines[sender], self.machines[receiver]
        at = source
        passed = []
        while len(passed) < 3:
            found = self._route(at, at.key_for(target.address))
            if found is None or found[0].key_for(source.address) != at.member.keys.current:
                return None
            at = found[0]
            if at is target:
                return passed
            passed.append(at.member.name)
        return None

    def _later(self, seconds: float, action: Callable[[], None]) -> None:
        heapq.heappush(self._events, (self.now + seconds, self.rng.random(), action))

    def _step(self, machine: Machine) -> None:
        """Does what NodeMesh does in one iteration."""
        now = self.clock(machine)
        wanted = machine.finder.wanted_peers(DeviceState(b"", MESH_PORT, machine.peers), now)
        before = machine.peers
        machine.peers = {}
        for key, peer in wanted.items():
            state = before.get(key, PeerState())
            machine.peers[key] = state._replace(
                allowed_ips=peer.allowed_ips, endpoint=peer.endpoint or state.endpoint
            )
        for receiver, probe in machine.finder.due_probes(now):
            self._send(machine, machine.key_for(receiver), probe)
        self._schedule(machine)

    def _schedule(self, machine: Machine) -> None:
        delay = max(machine.finder.next_step_at(self.clock(machine)) - self.clock(machine), 0)
        due_at = machine.step_at = self.now + delay

        def wake() -> None:
            if machine.finder is not None and machine.step_at == due_at:
                is_due = machine.finder.is_step_due(self.clock(machine))
                (self._step if is_due else self._schedule)(machine)

        self._later(delay, wake)

    def _route(self, sender: Machine, key: bytes | None) -> tuple[Machine, Endpoint] | None:
        """Returns the machine at which a packet for a peer arrives, and the source that it sees."""
        to = sender.peers[key].endpoint if key else None
        if to is None:
            return None
        site = sender.site
        source = Endpoint(ip_address(sender.member.local_address), MESH_PORT)
        neighbours = (each for each in self.machines.values() if each.site is site)
        receiver = next((each for each in neighbours if each.member.local_address == str(to.ip)), None)
        if receiver is None:
            if site.kind != PUBLIC:
                is_free = not site.ports if site.kind == CONE else (MESH_PORT, to) not in site.flows
                fresh = MESH_PORT if is_free and site.kind != SYMMETRIC else 20000 + next(self._numbers)
                port = site.ports.setdefault(sender if site.kind == CONE else (sender, to), fresh)
                site.flows[port, to] = sender
                source = Endpoint(site.address, port)
            other = next((each for each in self.sites.values() if each.address == to.ip), None)
            if other is None or site.is_cut or other.is_cut:
                return None
            receiver = other.flows.get((to.port, source))
            if receiver is None and to.port in other.forwarded:
                receiver = other.flows[to.port, source] = other.forwarded[to.port]
                other.ports[receiver, source] = to.port
            if other.kind == PUBLIC:
                receiver = next(each for each in self.machines.values() if each.site is other)
            if (
                receiver
                and self.open_pairs is not None
                and {sender.member.name, receiver.member.name} not in self.open_pairs
            ):
                return None
        is_accepted = (
            receiver and receiver.member.keys.current == key and sender.member.keys.current in receiver.peers
        )
        return (receiver, source) if is_accepted else None

    def _send(self, sender: Machine, key: bytes | None, probe: pb.Probe | None) -> None:
        """Sends a probe, or with None a keep-alive."""
        found = self._route(sender, key)
        if found is None:
            return
        receiver, source = found
        links = [] if receiver.site is sender.site else [sender.site, receiver.site]
        if not any(self.rng.random() < each.loss for each in links):
            delay = 0.001 + sum(each.delay for each in links)
            self._later(delay, lambda: self._receive(receiver, sender, source, probe))

    def _receive(self, machine: Machine, sender: Machine, source: Endpoint, probe: pb.Probe | None) -> None:
        key = sender.member.keys.current
        state = machine.peers[key]
        machine.peers[key] = state._replace(endpoint=source, received_bytes=state.received_bytes + 32)
        if probe is None:
            return
        if machine.finder is None:
            if machine.keepalive_at.get(key, 0) <= self.now:
                machine.keepalive_at[key] = self.now + 10
                self._later(10, lambda: self._send(machine, key, None))
            return
        reply, has_changed = machine.finder.on_probe(sender.address + 1, probe, self.clock(machine))
        if reply is not None:
            self._send(machine, key, reply)
        if has_changed:
            self._step(machine)
