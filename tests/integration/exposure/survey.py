"""Compares what answers each machine with what the listing says."""

from collections.abc import Iterator
from enum import Enum, auto
from typing import Final, NamedTuple

from orchestra.objects.network.sites import MESH_PORT
from orchestra.objects.network.vpn import VPN_PORT
from tests.integration.exposure import inventory
from tests.integration.exposure.attempts import HTTPS_PORT, OPEN, Attempt, try_all
from tests.integration.exposure.listing import Listing, is_in, read_listing
from tests.integration.exposure.scene import NEIGHBOUR, NODES, STRANGER, TV, Scene
from tests.integration.netns_cluster import until

# WireGuard answers only its peers. That the mesh and the VPN work shows that these are open.
_SILENT_UDP_PORTS: Final = (MESH_PORT, VPN_PORT)
_NODE_BESIDE: Final = {NEIGHBOUR: "vm", TV: "pi"}


class Claim(Enum):
    """What the listing says about an attempt."""

    ANSWERS = auto()
    ASKS_FOR_PASSWORD = auto()
    # The client is admitted, but nothing need be at this address, or a route may be missing.
    MAY_ANSWER = auto()
    CLOSED = auto()


class Approach(NamedTuple):
    """One address by which a client tries a node."""

    client: str
    node: str
    dialled: str
    # The node's address to which that leads.
    address: str
    # The client's address as the node sees it.
    source: str
    # Whether it is the address of the node's own device. Any other needs a route that the client has added.
    is_outer: bool


def approaches(scene: Scene) -> Iterator[Approach]:
    for node in NODES:
        outer = scene.addresses(node)
        for client in (STRANGER, NEIGHBOUR, TV):
            for address, source in zip(outer, scene.addresses(client), strict=True):
                is_at_home = client == TV and node == "pi"
                if client == NEIGHBOUR and node == "pi":
                    # The neighbour has no router but the VM.
                    yield Approach(client, node, address, address, source, is_outer=False)
                elif ":" in address or is_at_home:
                    yield Approach(client, node, address, address, source, is_outer=True)
                else:
                    public_source = scene.network.public_address(TV) if client == TV else source
                    dialled = scene.network.public_address(node)
                    yield Approach(client, node, dialled, address, public_source, is_outer=True)
        for address in inventory.addresses_of(scene, node) - set(outer):
            for client in _NODE_BESIDE:
                yield Approach(
                    client, node, address, address, _source(scene, client, address), is_outer=False
                )


def _source(scene: Scene, client: str, destination: str) -> str:
    ipv4, ipv6 = scene.addresses(client)
    return ipv6 if ":" in destination else ipv4


class Survey:
    """The listing at one moment, and its claim about every attempt."""

    def __init__(self, scene: Scene) -> None:
        self._scene = scene
        self.listing: Listing = read_listing(scene)
        self._listeners = {node: inventory.listeners_of(scene, node) for node in NODES}
        self.routes = inventory.routes_of(scene)
        self.ports = {(each.protocol, each.port) for found in self._listeners.values() for each in found}
        self.ports |= {(each.protocol, port) for each in self.listing.of_type("PORT") for port in each.ports}
        self._web_ports = {port for node in NODES for port in inventory.web_ports(scene, node)}
        self._web_ports |= {port for each in self.listing.of_type("HOST") for port in each.ports}
        self.claims = dict([*self._inner_claims(), *self._load_balancer_claims()])
        for approach in approaches(scene):
            self.claims.update(self._claims_at(approach))

    def _should_be_at(self, node: str, address: str, protocol: str, port: int) -> bool:
        """As with kube-proxy, some ports are only at the node's primary address, which is its IPv4 address."""
        listeners = (each for each in self._listeners[node] if (each.protocol, each.port) == (protocol, port))
        return ":" not in address or any(each.is_at(address) for each in listeners)

    def _claims_at(self, approach: Approach) -> Iterator[tuple[Attempt, Claim]]:
        client, node, dialled, address, source, is_outer = approach
        listing = self.listing
        is_on_lan = client == TV and (node == "pi" or not is_outer)
        is_stranger = not (is_on_lan or is_in(source, listing.trusted_networks))
        for protocol, port in self.ports:
            claim = Claim.CLOSED
            openings = listing.of_port(address, protocol, port)
            if any(each.admits(node, is_stranger=is_stranger) for each in openings):
                is_there = self._should_be_at(node, address, protocol, port)
                is_silent = protocol == "UDP" and port in _SILENT_UDP_PORTS
                claim = Claim.ANSWERS if is_outer and is_there and not is_silent else Claim.MAY_ANSWER
            elif not is_outer and is_in(source, listing.routed_networks):
                # The node's addresses in the pod network are open like its pods.
                networks = listing.of_type("NETWORK")
                claim = Claim.MAY_ANSWER if any(each.covers(address) for each in networks) else claim
            yield Attempt(client, dialled, protocol, port), claim
        for route in self.routes:
            for port in self._web_ports:
                found = listing.of_host(route.host, port)
                admitting = [each for each in found if each.admits(node, is_stranger=is_stranger)]
                claim = Claim.MAY_ANSWER if admitting else Claim.CLOSED
                if admitting and is_outer and self._should_be_at(node, address, "TCP", port):
                    claim = Claim.ASKS_FOR_PASSWORD if admitting[0].sign_in else Claim.ANSWERS
                # HTTPS at the inner addresses would cost many handshakes, and show nothing new.
                if is_outer or port != HTTPS_PORT:
                    yield Attempt(client, dialled, "TCP", port, route.name, route.path), claim

    def _inner_claims(self) -> Iterator[tuple[Attempt, Claim]]:
        for listener, pod_node, is_application in inventory.inner_ports(self._scene):
            networks = [each for each in self.listing.of_type("NETWORK") if each.covers(listener.address)]
            for client, node in _NODE_BESIDE.items():
                claim = Claim.CLOSED
                is_routed = is_in(
                    _source(self._scene, client, listener.address), self.listing.routed_networks
                )
                if is_routed or any(node in each.public_at for each in networks):
                    # The mesh carries no packets with the address of an outside machine.
                    claim = Claim.ANSWERS if is_application and pod_node in ("", node) else Claim.MAY_ANSWER
                yield Attempt(client, *listener), claim

    def _load_balancer_claims(self) -> Iterator[tuple[Attempt, Claim]]:
        for listener in inventory.load_balancers(self._scene):
            openings = [each for each in self.listing.of_port(*listener) if each.address]
            for client, node in _NODE_BESIDE.items():
                source = _source(self._scene, client, listener.address)
                is_stranger = client != TV and not is_in(source, self.listing.trusted_networks)
                is_admitted = any(each.admits(node, is_stranger=is_stranger) for each in openings)
                yield Attempt(client, *listener), Claim.ANSWERS if is_admitted else Claim.CLOSED

    def having(self, *claims: Claim) -> list[Attempt]:
        return [attempt for attempt, claim in self.claims.items() if claim in claims]

    def differences(self) -> list[str]:
        """Makes all attempts, and describes where the listing is wrong."""
        attempts = self.having(Claim.ANSWERS, Claim.ASKS_FOR_PASSWORD, Claim.CLOSED)
        awaited = self.having(Claim.ANSWERS, Claim.ASKS_FOR_PASSWORD)
        answers = try_all(self._scene.network, attempts, awaited)
        wrong = [
            f"{each}: listed as {self.claims[each].name}, got {answers.get(each, 'nothing')}"
            for each in attempts
            if not _fits(self.claims[each], answers.get(each, ""))
        ]
        return sorted([*wrong, *self._unlisted_sockets()])

    def _unlisted_sockets(self) -> Iterator[str]:
        """Yields the sockets that the listing lacks. One that ignores unknown clients gave no answer."""
        for node in NODES:
            listeners = list(inventory.sockets_of(self._scene, node))
            for address in self._scene.addresses(node):
                for _, protocol, port in (each for each in listeners if each.is_at(address)):
                    openings = self.listing.of_port(address, protocol, port)
                    if not any(each.admits(node, is_stranger=False) for each in openings):
                        yield f"{node} listens at {address} {port}/{protocol}, which is not listed"


def _fits(claim: Claim, answer: str) -> bool:
    if claim is Claim.CLOSED:
        return not answer
    return answer == "401" if claim is Claim.ASKS_FOR_PASSWORD else answer in (OPEN, "200", "308")


def agreed_survey(scene: Scene) -> Survey:
    """Waits until exactly that answers which the listing says. The nodes follow a change within moments."""
    survey = None

    def differences() -> str:
        nonlocal survey
        survey = Survey(scene)
        return "\n".join(survey.differences())

    until(differences, lambda found: not found, what="the listing to be true")
    assert survey is not None
    return survey
