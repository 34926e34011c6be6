"""Chooses the path to each peer: the direct tunnel if it works, and otherwise a relay. It does no I/O.

The caller sends the probes, and applies `wanted_peers` to the WireGuard device. All times are seconds of a
monotonic clock.

WireGuard accepts a source address only from the peer to which it also sends that address. So two nodes must
agree on their path. They do so without negotiating, because both apply the same rules to the same facts:

1. If probes through the direct tunnel are answered, the path is direct.
2. Otherwise it leads through the member that has working tunnels to both, with the least cost. Both nodes
   take the costs of the two tunnels from that member's replies, so they see the same numbers.
3. Otherwise it leads through two relays: a member with a working tunnel to this node, and that member's
   relay to the peer by rule 2. Again the least cost wins. All four nodes agree, because a part of a shortest
   path is a shortest path, if a tunnel has the same cost in both directions.
4. If there are no such members, the path stays as it is. The peer's agent may just be restarting, and its
   WireGuard device then keeps using the present path.
"""

import math
import random
from collections.abc import Iterator
from ipaddress import IPv4Address, IPv4Network
from typing import Final, NamedTuple

from orchestra.linux.ip import IpNetwork
from orchestra.objects.network.sites import MESH_MEMBERS_MAX, is_private
from orchestra.pb import mesh_v1_pb2 as pb
from orchestra_agent.features.mesh.members import MeshPlan, Peer
from orchestra_agent.features.mesh.tunnel import RETRY_SECONDS, Tunnel
from orchestra_agent.features.mesh.wireguard.config import DeviceState, Endpoint, WantedPeer

# Each working tunnel is probed at this interval, or less often if that would exceed the rate below.
_INTERVAL_SECONDS: Final = 2.0
_PROBES_PER_SECOND: Final = 10
# A timer may fire this much too early.
_TIMER_SLACK_SECONDS: Final = 0.02
# Keeps a NAT's mapping open while the agent is not running.
_KEEPALIVE_SECONDS: Final = 25
# After a peer has announced its rotation, the device is read this often for this long, to see the handshake.
_ROTATION_POLL_SECONDS: Final = 0.03
_ROTATION_WAIT_SECONDS: Final = 3.0
# A relay can report any number, and sums of them must fit into the fields of the messages.
_REPORTED_MAX: Final = 60_000_000


class Offer(NamedTuple):
    """A member that can relay to a peer. The best offer is the least one."""

    # 1, or 2 if the member reaches the peer through a relay of its own.
    relay_count: int
    cost_ms: int
    # The sum and the least of the relays' addresses. They break ties alike at both ends of the path.
    tie_breakers: tuple[int, int]
    # The mesh address of the first relay.
    relay: IPv4Address
    # When the relay has last had a reply from the peer.
    heard_at: float
    # The peer's endpoint as the relay sees it.
    endpoint: str
    # The round-trip time of the whole path, for display.
    latency_us: int


class Route:
    """The path to one peer."""

    def __init__(self, peer: Peer, now: float) -> None:
        self.tunnel = Tunnel(peer, now)
        # The mesh address of the member to which the peer's packets are sent, or None for the direct tunnel.
        self.relay: IPv4Address | None = None
        # That relay's current offer; None if the path is direct, or if the relay does not reach the peer.
        self.offer: Offer | None = None
        # When the peer's agent was last known to be reachable on this path.
        self.heard_at = -math.inf

    @property
    def works(self) -> bool:
        """Whether the path is known to work."""
        return self.tunnel.is_up or self.offer is not None


class PathFinder:
    """The paths to all peers of a plan."""

    def __init__(self, plan: MeshPlan, now: float, rng: random.Random) -> None:
        self.plan = plan
        self._rng = rng
        # By the peers' mesh addresses.
        self.routes: dict[IPv4Address, Route] = {}
        # The peers that have announced a rotation, by mesh address: the new key, and how long to wait for it.
        self._rotations: dict[IPv4Address, tuple[bytes, float]] = {}
        self.set_plan(plan, now)

    @property
    def _interval(self) -> float:
        return max(_INTERVAL_SECONDS, len(self.routes) / _PROBES_PER_SECOND)

    def set_plan(self, plan: MeshPlan, now: float) -> None:
        """Replaces the peers, and keeps the state of each peer that remains."""
        self.plan = plan
        before = self.routes
        self.routes = {}
        for peer in plan.peers:
            route = before.get(peer.address)
            # A peer with entirely new keys is a reinstalled machine, or has only now reported its keys.
            if route is None or route.tunnel.key not in (peer.current_key, peer.next_key):
                route = Route(peer, now)
            route.tunnel.peer = peer
            self.routes[peer.address] = route

    def adopt(self, device: DeviceState) -> None:
        """Takes over the relays that a previous agent process has left in the device."""
        owners = {network: key for key, peer in device.peers.items() for network in peer.allowed_ips}
        peers = {key: peer for peer in self.plan.peers for key in (peer.current_key, peer.next_key)}
        for address, route in self.routes.items():
            key = owners.get(IPv4Network(address))
            if key in peers and peers[key].address != address:
                route.relay = peers[key].address

    # -- probes ------------------------------------------------------------------------------------

    def next_step_at(self, now: float) -> float:
        """Returns when `due_probes` and `wanted_peers` have to be called next."""
        if self._rotations:
            return now + _ROTATION_POLL_SECONDS
        # A node without peers still has to check whether its key is due for rotation.
        return min((each.probe_at for each in self._tunnels()), default=now + self._interval)

    def is_step_due(self, now: float) -> bool:
        """Returns whether the time from `next_step_at` has come, and no reply has postponed it."""
        probe_at = min((each.probe_at for each in self._tunnels()), default=now)
        return bool(self._rotations) or probe_at <= now + _TIMER_SLACK_SECONDS

    def due_probes(self, now: float) -> list[tuple[IPv4Address, pb.Probe]]:
        """Returns the requests to send now, each with the probe address of its receiver."""
        requests = {}
        wanted_before = self._wanted()

        def request(tunnel: Tunnel) -> None:
            probe = requests[tunnel] = pb.Probe(id=self._rng.getrandbits(64))
            tunnel.on_probe_due(probe.id, now, self._interval)

        for tunnel in self._tunnels():
            if tunnel.probe_at <= now + _TIMER_SLACK_SECONDS:
                request(tunnel)
        wanted = self._wanted()
        if wanted != wanted_before:
            # A tunnel has just gone down, so ask the other members at once whether they reach its peer.
            for tunnel in self._tunnels():
                if tunnel.is_up and tunnel not in requests:
                    request(tunnel)
        for tunnel, probe in requests.items():
            if not tunnel.is_down:
                probe.wanted.extend(wanted)
        return [(tunnel.peer.probe_address, probe) for tunnel, probe in requests.items()]

    def probe_all(self, now: float) -> None:
        """Makes a probe to every peer due, because this node's address or key has changed."""
        for tunnel in self._tunnels():
            tunnel.probe_at = now

    def on_probe(self, sender: IPv4Address, probe: pb.Probe, now: float) -> tuple[pb.Probe | None, bool]:
        """Handles a datagram from a probe address. Returns the reply, and whether a path may have changed."""
        route = self.routes.get(IPv4Address(int(sender) & ~1)) if int(sender) & 1 else None
        if route is None:
            return None, False
        tunnel = route.tunnel
        was_up = tunnel.is_up
        if probe.is_reply:
            tunnel.on_reply(probe, now, self._interval)
            return None, tunnel.is_up != was_up or (bool(self._wanted()) and self._choose_paths())
        if probe.new_key:
            if probe.new_key != tunnel.peer.next_key:
                # The device does not know this key, so no handshake with it is to be expected.
                return None, False
            self._rotations[tunnel.peer.address] = (probe.new_key, now + _ROTATION_WAIT_SECONDS)
            return None, True
        if tunnel.is_down:
            # The peer switches to the direct path when it gets this reply, so this node must follow at once.
            tunnel.probe_at = now
        reply = pb.Probe(id=probe.id, is_reply=True)
        if probe.wanted:
            for address in {int(tunnel.peer.address), *probe.wanted[:MESH_MEMBERS_MAX]}:
                other = self.routes.get(IPv4Address(address))
                if other is None:
                    continue
                if other.tunnel.is_up:
                    reply.neighbours.append(self._neighbour(other.tunnel, now))
                elif (relayed := self._relayed_neighbour(other, now)) is not None:
                    reply.relayed.append(relayed)
        return reply, tunnel.is_down

    def _neighbour(self, tunnel: Tunnel, now: float) -> pb.Neighbour:
        # Both ends of a tunnel announce the cost that the one with the lower address has measured.
        cost_ms = tunnel.cost_ms
        as_peer_sees_it = tunnel.neighbours.get(int(self.plan.address))
        if as_peer_sees_it is not None and tunnel.peer.address < self.plan.address:
            cost_ms = as_peer_sees_it.cost_ms
        return pb.Neighbour(
            address=int(tunnel.peer.address),
            cost_ms=cost_ms,
            endpoint=str(tunnel.state.endpoint or ""),
            age_ms=round((now - tunnel.replied_at) * 1000),
            latency_us=round(tunnel.latency * 1e6),
        )

    def _relayed_neighbour(self, route: Route, now: float) -> pb.Neighbour | None:
        """Describes a peer that this node reaches through exactly one relay, and otherwise returns None."""
        offer = route.offer
        if offer is None or offer.relay_count > 1 or offer.relay not in self.routes:
            return None
        return pb.Neighbour(
            address=int(route.tunnel.peer.address),
            cost_ms=min(offer.cost_ms, _REPORTED_MAX),
            endpoint=offer.endpoint,
            age_ms=min(round((now - offer.heard_at) * 1000), _REPORTED_MAX),
            latency_us=offer.latency_us,
            relay=int(offer.relay),
        )

    def _tunnels(self) -> Iterator[Tunnel]:
        return (route.tunnel for route in self.routes.values() if route.tunnel.key)

    def _wanted(self) -> list[int]:
        return [int(each.peer.address) for each in self._tunnels() if each.is_down]

    # -- paths -------------------------------------------------------------------------------------

    def _offers(self, peer: Peer) -> list[Offer]:
        """Returns the members that can relay to a peer, the best first."""
        offers = []
        for relay in self._tunnels():
            to_peer = relay.neighbours.get(int(peer.address))
            to_this_node = relay.neighbours.get(int(self.plan.address))
            if to_peer is None or to_this_node is None or relay.peer.address == peer.address:
                continue
            # The relay must reach this node directly, and the peer without this node.
            if to_this_node.relay or to_peer.relay == int(self.plan.address):
                continue
            relays = [int(relay.peer.address), to_peer.relay] if to_peer.relay else [int(relay.peer.address)]
            offer = Offer(
                relay_count=len(relays),
                cost_ms=to_peer.cost_ms + to_this_node.cost_ms,
                tie_breakers=(sum(relays), min(relays)),
                relay=relay.peer.address,
                heard_at=relay.replied_at - to_peer.age_ms / 1000,
                endpoint=to_peer.endpoint,
                latency_us=min(round(relay.latency * 1e6) + to_peer.latency_us, _REPORTED_MAX),
            )
            offers.append(offer)
        return sorted(offers)

    def _choose_paths(self) -> bool:
        """Applies the rules in this module's docstring. Returns whether any path has changed."""
        has_changed = False
        for route in self.routes.values():
            before = (route.relay, route.works)
            if route.tunnel.is_up:
                route.relay = None
                route.offer = None
                route.heard_at = route.tunnel.replied_at
            elif route.tunnel.is_down:
                self._choose_relay(route)
            if route.relay is not None and route.relay not in self.routes:
                # The relay has left the mesh.
                route.relay = None
            has_changed |= before != (route.relay, route.works)
        return has_changed

    def _choose_relay(self, route: Route) -> None:
        offers = self._offers(route.tunnel.peer)
        if not any(offer.relay == route.relay for offer in offers):
            # If the peer's agent has stopped, each member notices that at a different time. So an offer
            # counts only if its relay has heard the peer after the present path would have heard it again.
            failed_at = route.heard_at + self._interval + RETRY_SECONDS
            offers = [offer for offer in offers if offer.heard_at > failed_at]
        route.offer = offers[0] if offers else None
        if route.offer is not None:
            route.relay = route.offer.relay
            route.heard_at = route.offer.heard_at

    def wanted_peers(self, device: DeviceState, now: float) -> dict[bytes, WantedPeer]:
        """Updates the paths, and returns the WireGuard peers that they need, by public key."""
        for route in self.routes.values():
            route.tunnel.observe(device, now)
        self._rotations = {
            address: (key, until)
            for address, (key, until) in self._rotations.items()
            if now < until and address in self.routes and self.routes[address].tunnel.key != key
        }
        self._choose_paths()
        # Given anything but an integer, IPv4Network would format the address and parse it again.
        allowed_ips: dict[IPv4Address, set[IpNetwork]] = {
            address: {IPv4Network(int(route.tunnel.peer.probe_address))}
            for address, route in self.routes.items()
        }
        for address, route in self.routes.items():
            allowed_ips[route.relay or address] |= route.tunnel.peer.networks
        wanted = {}
        for address, route in self.routes.items():
            tunnel = route.tunnel
            if not tunnel.key:
                continue
            endpoint = tunnel.next_endpoint(self._observed_endpoints(route), route.offer is not None, now)
            if tunnel.peer.next_key:
                # The peer may have rotated its key while this node was cut off. If only this node can open
                # the tunnel, it has to try the next key too.
                wanted[tunnel.peer.next_key] = (
                    WantedPeer(
                        keepalive_seconds=_KEEPALIVE_SECONDS, endpoint=endpoint or tunnel.state.endpoint
                    )
                    if tunnel.is_down and tunnel.is_silent(now)
                    else WantedPeer()
                )
            wanted[tunnel.key] = WantedPeer(frozenset(allowed_ips[address]), _KEEPALIVE_SECONDS, endpoint)
        return wanted

    def _observed_endpoints(self, route: Route) -> list[Endpoint]:
        """Returns the public endpoints at which other members see a peer whose tunnel is down."""
        if not route.tunnel.is_down:
            return []
        endpoints = (Endpoint.parse(offer.endpoint) for offer in self._offers(route.tunnel.peer))
        # Behind a symmetric NAT, each member sees another port, and none of them works for this node.
        return [each for each in dict.fromkeys(endpoints) if each is not None and not is_private(each.ip)][:2]
