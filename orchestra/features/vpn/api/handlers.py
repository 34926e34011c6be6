"""Implements the gRPC service of the VPN for laptops and phones, on any master.

A master stores a change itself, because only it knows which credential authenticated the caller. The leader
then sends the change to the gateway's agent. To learn the gateway's key, and whether a change is in effect,
the master queries that agent through the leader.
"""

import asyncio
from collections.abc import Callable
from ipaddress import IPv4Network, ip_network
from typing import TYPE_CHECKING, Final

from orchestra.aio.rpc.contract import Context
from orchestra.api.requests.forwarding import Forwarding
from orchestra.apiserver import ObjectStore
from orchestra.base.errors import ApiError, BadRequest, NotFound, PreconditionFailed
from orchestra.base.units import NS_PER_SECOND
from orchestra.features.ingress.control.proxies import proxy_nodes
from orchestra.features.vpn.api import gateways
from orchestra.features.vpn.control.records import Owner, VpnRecords
from orchestra.objects import names
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import NODE, SERVICE_CIDR
from orchestra.objects.network import vpn
from orchestra.objects.network.ranges import KUBERNETES, ranges_of, service_networks
from orchestra.pb import PARSE_ERRORS, core
from orchestra.pb import vpn_v1_pb2 as pb
from orchestra.security.access.calls import CALLER, MasterCaller
from orchestra.security.access.filters.gate import Gate
from orchestra.security.auth.model import EVERYTHING, ORCHESTRA_API_GROUP, Attributes

if TYPE_CHECKING:
    from orchestra.control.agents.hub import AgentHub

_VPN: Final = pb.DESCRIPTOR.services_by_name["Vpn"]
_LIST: Final = Attributes("list", ORCHESTRA_API_GROUP, "vpnclients")
# How long a call waits for the gateway to apply a change, and how often it asks meanwhile.
_APPLY_SECONDS: Final = 20.0
_POLL_SECONDS: Final = 0.1
_NO_ANSWER: Final = "its agent does not answer"


def _peer_of(state: pb.GatewayState, client: pb.Client) -> pb.PeerState | None:
    return next((each for each in state.peers if each.public_key == client.public_key), None)


def _enforces_expiry(state: pb.GatewayState, client: pb.Client, now_ns: int) -> bool:
    """Whether the gateway has applied a client's expiry. It drops a client that has expired."""
    peer = _peer_of(state, client)
    if peer is None:
        return 0 < client.expires_seconds * NS_PER_SECOND <= now_ns
    return not peer.HasField("expires_seconds") or peer.expires_seconds == client.expires_seconds


def _check_name(name: str) -> None:
    problem = names.dns_label(name)
    if problem:
        raise BadRequest(f"invalid name {name[:64]!r}: {problem}")


class VpnHandlers:
    """The methods of the service, each of which may raise ApiError.

    `hub` returns None unless this master leads.
    """

    def __init__(
        self, gate: Gate, objects: ObjectStore, hub: Callable[[], "AgentHub | None"], forwarding: Forwarding
    ) -> None:
        self._credentials = gate.credential_cache
        self._records = VpnRecords(gate.credential_cache)
        self._objects = objects
        self._hub = hub
        self._forwarding = forwarding

    async def add_client(self, request: pb.AddClientRequest) -> pb.ClientResponse:
        """Adds a client. If the gateway does not accept it, nothing stays stored."""
        _check_name(request.name)
        if len(request.public_key) != vpn.KEY_BYTES or not any(request.public_key):
            raise BadRequest(f"a WireGuard public key has {vpn.KEY_BYTES} bytes, not all of which are zero")
        owner = await self._owner(request.ownership)
        stored = self._records.gateway()
        gateway = stored or await self._completed(pb.Gateway(), chooses_relay=True)
        key = (await self._working_state(gateway.node)).public_key
        wanted = pb.Client(name=request.name, public_key=request.public_key, gateway_key=key)
        client = await self._records.add(wanted, owner, gateway)
        state = await self._wait_for_peer(gateway.node, client, is_present=True)
        if state.problem:
            await self._records.discard(client, with_gateway=stored is None)
            raise _unusable(state)
        return await self._response(gateway, client, state)

    async def renew_client(self, request: pb.RenewClientRequest) -> pb.ClientResponse:
        """Stores a client's expiry and groups again."""
        _check_name(request.name)
        client = await self._records.renew(request.name, await self._owner(request.ownership))
        gateway = self._stored_gateway()
        clock = self._objects.clock
        state = await self._wait_for_state(
            gateway.node, lambda state: _enforces_expiry(state, client, clock.wall_ns())
        )
        return await self._response(gateway, client, state)

    async def remove_client(self, request: pb.RemoveClientRequest) -> pb.RemoveClientResponse:
        """Removes a client, and waits for the gateway to confirm it."""
        _check_name(request.name)
        caller = CALLER.get()
        owner = request.owner or caller.user.name
        if owner != caller.user.name:
            await caller.require(_LIST._replace(verb="delete", name=request.name))
        client = await self._records.remove(owner, request.name)
        state = await self._wait_for_peer(self._stored_gateway().node, client, is_present=False)
        has_answered = bool(state.public_key)
        is_confirmed = has_answered and _peer_of(state, client) is None
        return pb.RemoveClientResponse(problem="" if is_confirmed else state.problem)

    async def list_clients(self) -> pb.ListClientsResponse:
        """Returns the clients that the caller may see."""
        await self._credentials.catch_up()
        caller = CALLER.get()
        sees_all = await caller.may(_LIST)
        clients = [each for each in self._records.clients() if sees_all or each.owner == caller.user.name]
        if not clients:
            return pb.ListClientsResponse()
        gateway = self._stored_gateway()
        state = await self._state(gateway.node)
        status = await self._gateway_status(gateway, state)
        return pb.ListClientsResponse(
            clients=[self._client_status(each, status, state) for each in clients], gateway=status
        )

    async def get_gateway(self) -> pb.GatewayStatus:
        await self._credentials.catch_up()
        gateway = self._stored_gateway()
        return await self._gateway_status(gateway, await self._state(gateway.node))

    async def set_gateway(self, request: pb.SetGatewayRequest) -> pb.GatewayStatus:
        """Changes the gateway's settings. Another node must be able to serve as the gateway."""
        await self._credentials.catch_up()
        old = self._records.gateway()
        new: pb.Gateway = copy_of(old or pb.Gateway())
        if request.HasField("node"):
            new.node = request.node
        if request.HasField("endpoint"):
            new.endpoint = gateways.parse_endpoint(request.endpoint) if request.endpoint else ""
        if request.HasField("cidr"):
            new.cidr = await self._cidr(request.cidr)
        new = await self._completed(new, chooses_relay=old is None or request.HasField("node"))
        if old is None or new.node != old.node:
            await self._objects.get(NODE, "", new.node)
            await self._working_state(new.node)
        await self._records.set_gateway(old, new)
        enabled = [each for each in self._records.clients() if not self._records.why_disabled(each)]
        if enabled:
            state = await self._wait_for_peer(new.node, enabled[0], is_present=True)
        else:
            state = await self._state(new.node)
        return await self._gateway_status(new, state)

    async def query_gateway(self, node: str, context: Context | None) -> pb.GatewayState:
        """Asks a node's agent for its state as a gateway. If it does not answer, the result has no key."""
        hub = self._hub()
        if hub is None:
            request = pb.QueryGatewayRequest(node=node)
            return pb.GatewayState.FromString(
                await self._forwarding.unary(_VPN, "QueryGateway", request, context)
            )
        session = hub.session(node)
        if session is None:
            return pb.GatewayState(problem="its agent is not connected")
        report = await hub.usage_queries.ask_vpn(session)
        if report is None:
            return pb.GatewayState(problem=_NO_ANSWER)
        try:
            return pb.GatewayState.FromString(report.vpn)
        except PARSE_ERRORS:
            return pb.GatewayState(problem="its agent's answer cannot be decoded")

    async def _owner(self, wanted: pb.Ownership) -> Owner:
        caller = CALLER.get()
        if wanted.owner not in ("", caller.user.name):
            await caller.require(EVERYTHING)
        is_admin = await caller.may(EVERYTHING)
        await self._credentials.catch_up()
        return self._records.owner_for(caller, wanted, is_admin=is_admin)

    def _stored_gateway(self) -> pb.Gateway:
        gateway = self._records.gateway()
        if gateway is None:
            raise NotFound("the cluster has no VPN gateway yet: `orchestra vpn add NAME` sets one up")
        return gateway

    async def _completed(self, gateway: pb.Gateway, *, chooses_relay: bool) -> pb.Gateway:
        """Returns the settings with defaults for the node and the range."""
        nodes = (await self._objects.list(NODE)).items
        node = gateway.node or gateways.default_node(nodes)
        relay = gateways.relay_for(node, nodes) if chooses_relay else gateway.relay
        if chooses_relay and relay and not (await self._working_state(relay)).supports_relay:
            raise PreconditionFailed(f"the agent of the node {relay} is too old to relay the VPN: upgrade it")
        cidr = gateway.cidr or await self._cidr("")
        return pb.Gateway(node=node, endpoint=gateway.endpoint, cidr=cidr, relay=relay)

    async def _cidr(self, wanted: str) -> str:
        ranges = ranges_of(await self._objects.get(SERVICE_CIDR, "", KUBERNETES))
        services = service_networks((await self._objects.list(SERVICE_CIDR)).items)
        nodes = (await self._objects.list(NODE)).items
        in_use = [*ranges.pods, *ranges.pod_limits, *services, ranges.mesh or gateways.DEFAULT_MESH_CIDR]
        return gateways.choose_cidr(wanted, in_use, nodes)

    async def _state(self, node: str, role: str = "gateway") -> pb.GatewayState:
        """Like `query_gateway`, but with the master's own rights. A problem names the node."""
        previous_caller = CALLER.set(MasterCaller())
        try:
            state = await self.query_gateway(node, None)
        except ApiError as error:
            state = pb.GatewayState(problem=f"it cannot be asked: {error.message}")
        finally:
            CALLER.reset(previous_caller)
        if state.problem:
            state.problem = f"the {role} node {node}: {state.problem}"
        return state

    async def _working_state(self, node: str) -> pb.GatewayState:
        state = await self._wait_for_state(node, lambda state: True)
        if state.problem:
            raise _unusable(state)
        return state

    async def _wait_for_peer(self, node: str, client: pb.Client, *, is_present: bool) -> pb.GatewayState:
        """Waits until the gateway has a client, or has dropped it. Otherwise the result has a problem."""
        return await self._wait_for_state(
            node, lambda state: (_peer_of(state, client) is not None) == is_present
        )

    async def _wait_for_state(self, node: str, holds: Callable[[pb.GatewayState], bool]) -> pb.GatewayState:
        """Returns the first state that has a problem, or for which `holds` is true."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + _APPLY_SECONDS
        while True:
            state = await self._state(node)
            # A small machine needs longer than one query lasts to generate its key or to start WireGuard.
            is_busy = state.problem.endswith(_NO_ANSWER)
            if not is_busy and (state.problem or holds(state)):
                return state
            if loop.time() >= deadline:
                state.problem = state.problem or f"the gateway node {node}: it has not applied the change"
                return state
            await asyncio.sleep(_POLL_SECONDS)

    async def _gateway_status(self, gateway: pb.Gateway, state: pb.GatewayState) -> pb.GatewayStatus:
        nodes = (await self._objects.list(NODE)).items
        by_name = {each.metadata.name: each for each in nodes}
        node = by_name.get(gateway.node, core.Node())
        ranges = ranges_of(await self._objects.get(SERVICE_CIDR, "", KUBERNETES))
        services = service_networks((await self._objects.list(SERVICE_CIDR)).items)
        status = gateways.gateway_status(gateway, node, state, ranges, services, by_name.get(gateway.relay))
        if status.gateway.relay and not status.problem:
            status.problem = (await self._state(gateway.relay, "relay")).problem
        unserved = gateways.routes_problem(gateway.node, state, proxy_nodes(nodes))
        status.routes_problem = unserved or gateways.keys_problem(gateway.node, nodes)
        return status

    def _client_status(
        self, client: pb.Client, gateway: pb.GatewayStatus, state: pb.GatewayState
    ) -> pb.ClientStatus:
        peer = _peer_of(state, client)
        problem = self._records.why_disabled(client)
        # A handshake proves that the user has updated the key.
        has_connected = peer is not None and peer.last_handshake_seconds > 0
        if not problem and not has_connected and state.public_key not in (b"", client.gateway_key):
            problem = (
                "it was given the key of a former gateway: set the one from `orchestra vpn gateway`, "
                "or add the client again"
            )
        if not problem and peer is not None and peer.is_over_limit:
            problem = "it reaches nothing, because the roles of its owner name too many Services"
        if not problem and peer is not None and peer.has_too_many_routes:
            problem = "it reaches no Ingress or Gateway route, because the roles of its owner cover too many"
        cidr = IPv4Network(gateway.gateway.cidr)
        versions = sorted({ip_network(each).version for each in gateway.routes})
        addresses = [str(vpn.client_address(cidr, client.address, version)) for version in versions]
        return pb.ClientStatus(client=client, peer=peer, problem=problem, addresses=addresses)

    async def _response(
        self, gateway: pb.Gateway, client: pb.Client, state: pb.GatewayState
    ) -> pb.ClientResponse:
        status = await self._gateway_status(gateway, state)
        return pb.ClientResponse(client=self._client_status(client, status, state), gateway=status)


def _unusable(state: pb.GatewayState) -> PreconditionFailed:
    return PreconditionFailed(f"{state.problem} (`orchestra vpn gateway --node NODE` chooses another node)")
