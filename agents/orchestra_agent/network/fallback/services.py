"""Serves every Service at a loopback address, through the proxy, and says in events where."""

import asyncio
import itertools
import zlib
from collections.abc import Callable, Collection
from dataclasses import replace
from typing import Final

from orchestra.aio.waiting import first_of
from orchestra.base.addresses import LOOPBACK_BLOCKS
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core, discovery
from orchestra_agent.network.fallback.addresses import (
    PORTS_MAX,
    Assignment,
    LoopbackAddresses,
    Plan,
    decode_assignments,
)
from orchestra_agent.network.fallback.hosts import Name, headless_names
from orchestra_agent.network.fallback.loopback_block import Block
from orchestra_agent.network.fallback.remote_endpoints import Detours
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.services.catalog import ServiceKey
from orchestra_agent.network.services.endpoints import (
    ProxyPort,
    ProxyRoute,
    node_ports,
    proxied_ports,
    routes_of,
)
from orchestra_agent.network.userspace_proxy.proxy import NodePortProxy
from orchestra_agent.pod_model.lifecycle.instructions import RecordEvent

# How long a pod has to listen on a port that was left to it, and how often the agent looks.
_AWAITED_S: Final = 60.0
_LOOK_S: Final = 0.25
_HEADLESS_NAMES_MAX: Final = 1024
_NO_ROOM: Final = f"serves at most {PORTS_MAX} ports at loopback addresses, and has no room for this Service"
_LEFT_OUT: Final = (
    "cannot reach the pods that have addresses of their own. Give the Service the type NodePort"
)
_UNSEEN: Final = (
    "cannot see the use of this Service, whose pod listens on the Service's own port at every address. So "
    "the pods never sleep. Have them listen on another port"
)
_DEAF: Final = (
    "has left a port of this Service to a pod that does not listen on it. So the pods never sleep. Check the "
    "Service's targetPort"
)


class LoopbackServices:
    """Supplies the proxy's routes on a node without a pod network, until `close`.

    `seed` chooses the block of addresses, and differs between the agents of a machine. `stored` is what an
    earlier agent gave to `save`. `idle` says that no container runs, so that none knows a port and the ports
    may be chosen again. Raises: OSError.
    """

    def __init__(
        self,
        proxy: NodePortProxy,
        node: str,
        record: Callable[[core.Service, RecordEvent], None],
        save: Callable[[Callable[[], bytes]], None],
        *,
        seed: bytes,
        stored: bytes,
        idle: bool,
    ) -> None:
        self._proxy = proxy
        self._catalog = proxy.catalog
        self._node = node
        self._record = record
        self._save = save
        number, kept = (
            decode_assignments(stored)
            if stored
            else (LOOPBACK_BLOCKS[zlib.crc32(seed) % len(LOOPBACK_BLOCKS)], {})
        )
        if idle:
            kept = {key: Assignment(each.low, each.size) for key, each in kept.items()}
        self._block = Block(number)
        self._addresses = LoopbackAddresses(self._block.number, kept)
        self._detours = Detours()
        self._zone = ""
        self._plans: dict[ServiceKey, Plan] = {}
        self._headless: dict[ServiceKey, list[Name]] = {}
        self._without_room: dict[ServiceKey, None] = {}
        # The places that are left to pods, each with the loop time until which it is.
        self._awaited: dict[ProxyPort, float] = {}
        # The message of the last event, by Service and reason.
        self._said: dict[tuple[ServiceKey, str], str] = {}
        self._wake = asyncio.Event()
        # This event is set when the result of `names` has changed.
        self.names_changed = asyncio.Event()
        proxy.route_by(self._routes)
        for key in kept:
            proxy.reroute(key)

    def set_nodes(self, nodes: Collection[wire.NodeNetwork]) -> None:
        """Takes the ranges of all nodes. The caller must then `sync` the proxy."""
        self._detours = Detours(nodes, self._node, reaches=_is_reached)
        self._zone = next((node.zone for node in nodes if node.name == self._node), "")
        self._proxy.route_by(self._routes)

    def places(self, service: core.Service) -> list[tuple[ProxyPort, core.ServicePort]]:
        """Where this machine's programs find the ports of a Service."""
        key = (service.metadata.namespace, service.metadata.name)
        if key not in self._plans and key not in self._without_room:
            # A container may start before the proxy has seen the Service.
            self._plan(key, service)
        return self._plans[key].told if key in self._plans else []

    def names(self) -> list[Name]:
        """The names for /etc/hosts."""
        headless = itertools.islice(itertools.chain(*self._headless.values()), _HEADLESS_NAMES_MAX)
        return [*(Name(plan.host, key[1], key[0]) for key, plan in self._plans.items()), *headless]

    async def run(self) -> None:
        """Leaves ports to pods that need them, and takes them back where it can, until it is cancelled."""
        await first_of(self._block.serve(self._leave), self._look_again())

    def close(self) -> None:
        """Withdraws the routes and gives the block back. The proxy's next `sync` closes the sockets."""
        self._proxy.route_by(None)
        self._block.close()

    # -- routes ----------------------------------------------------------------------------------

    def _routes(self, key: ServiceKey) -> list[ProxyRoute]:
        service = self._catalog.service(key)
        slices = self._catalog.slices(key)
        self._plan(key, service)
        names = []
        routes = []
        left_out = False
        why_awake = ""
        if service is not None:
            if service.spec.clusterIP == "None":
                names = self._headless_names(key, headless_names(service, slices))
            places = node_ports(service) + (self._plans[key].listen if key in self._plans else [])
            # Connections that are held must outlast the moment in which their port is left to the new pod.
            unserved = self._unserved(key) if self._catalog.scales_to_zero(key) else []
            why_awake = self._why_awake(key, unserved)
            served = {place for place, _ in places}
            places = places + unserved
            offline = self._catalog.offline
            direct = routes_of(service, slices, self._node, places=places, zone=self._zone, offline=offline)
            for route, (_, port) in zip(direct, places, strict=True):
                reachable = self._detours.reachable(route.addresses, port.nodePort)
                left_out |= not port.nodePort and reachable != route.addresses
                routes.append(replace(route, addresses=reachable, listens=route.proxy_port in served))
        self._say(key, "Warning", "StaysAwake", why_awake)
        self._say(key, "Warning", "EndpointsUnreachable", _LEFT_OUT if left_out else "")
        if names != self._headless.get(key, []):
            self.names_changed.set()
            self._headless[key] = names
            if not names:
                del self._headless[key]
        return routes

    def _unserved(self, key: ServiceKey) -> list[tuple[ProxyPort, core.ServicePort]]:
        """Returns the places that clients are told, but where the proxy does not listen."""
        plan = self._plans.get(key)
        return [each for each in plan.told if each not in plan.listen] if plan else []

    def _why_awake(self, key: ServiceKey, unserved: list[tuple[ProxyPort, core.ServicePort]]) -> str:
        """Says why the proxy leaves a Service's ports unserved, unless a pod still has time to listen."""
        if not unserved:
            return ""
        if not self._plans[key].waits:
            return _UNSEEN
        is_awaited = any(place[:2] == own[:2] for place in self._awaited for own, _ in unserved)
        return "" if is_awaited else _DEAF

    def _headless_names(self, key: ServiceKey, listed: list[Name]) -> list[Name]:
        """Returns the names that lead somewhere. The proxy stands in for a sole pod that is apart."""
        plan = self._plans.get(key)
        if plan and len({each.address for each in listed}) == 1:
            return [each._replace(address=plan.host) for each in listed if each.name != key[1]]
        near = (each for each in listed if self._detours.node_of(each.address) is None)
        return [each for each in near if not netns.pod_network.is_internal_address(each.address)]

    def _plan(self, key: ServiceKey, service: core.Service | None) -> None:
        before = self._plans.pop(key, None)
        plan = None
        room = self._addresses.room
        self._without_room.pop(key, None)
        if service is None or not _needs_address(service, self._catalog.slices(key)):
            self._addresses.release(key)
        elif (plan := self._addresses.plan(service, self._catalog.slices(key), self._awaited)) is None:
            self._without_room[key] = None
        else:
            self._plans[key] = plan
            if plan.waits:
                self._wake.set()
        if self._addresses.room > room:
            for other in itertools.islice(self._without_room, self._addresses.room):
                self._proxy.reroute(other)
        if (before is None) != (plan is None):
            self.names_changed.set()
        if before != plan:
            self._save(self._addresses.dump)
        self._say(key, "Warning", "TooManyServices", _NO_ROOM if key in self._without_room else "")
        self._say(key, "Normal", "ServedOnLoopback", _describe(plan) if plan else "")

    def _say(self, key: ServiceKey, kind: str, reason: str, message: str) -> None:
        """Records an event, unless it repeats the last one. An empty `message` only forgets the last one."""
        before = self._said.pop((key, reason), "")
        service = self._catalog.service(key)
        if message and service is not None:
            self._said[key, reason] = message
            if message != before:
                lacks = (
                    "keeps its pod network from the machine"
                    if netns.pod_network.internal_ranges
                    else "has no pod network"
                )
                text = f"node {self._node} {lacks}: it {message}"
                self._record(service, RecordEvent(kind, reason, text, ""))

    # -- ports that pods need --------------------------------------------------------------------

    async def _leave(self, place: ProxyPort) -> None:
        self._awaited[place] = asyncio.get_running_loop().time() + _AWAITED_S
        self._wake.set()
        await self._reroute(lambda plan: any(own[:2] == place[:2] for own, _ in plan.listen))

    async def _look_again(self) -> None:
        """Plans the Services again that wait for a pod to listen on one of their ports.

        It polls, because the kernel does not tell when a program begins to listen.
        """
        while True:
            if not self._awaited:
                await self._wake.wait()
            await asyncio.sleep(_LOOK_S)
            self._wake.clear()
            now = asyncio.get_running_loop().time()
            self._awaited = {place: until for place, until in self._awaited.items() if until > now}
            await self._reroute(lambda plan: plan.waits)

    async def _reroute(self, matches: Callable[[Plan], bool]) -> None:
        keys = [key for key, plan in self._plans.items() if matches(plan)]
        for key in keys:
            self._proxy.reroute(key)
        if keys:
            await self._proxy.sync()


def _is_reached(node: str) -> bool:
    """Whether the proxy reaches the pods of the node at this address, through a pod network that is apart."""
    return bool(netns.pod_network.internal_ranges) and (
        netns.pod_network.tunnel_source is not None or node.startswith("127.")
    )


def _needs_address(service: core.Service, slices: Collection[discovery.EndpointSlice]) -> bool:
    """A headless Service needs one only if its pods are in a network that is apart."""
    hosts = (host for each in slices for endpoint in each.endpoints for host in endpoint.addresses)
    if service.spec.clusterIP == "None" and not any(map(netns.pod_network.is_internal_address, hosts)):
        return False
    return service.spec.type != "ExternalName" and bool(proxied_ports(service))


def _describe(plan: Plan) -> str:
    places = ", ".join(
        f"{port.port}/{place.protocol} at {place.host}:{place.port}" for place, port in plan.told
    )
    return f"serves port {places}" + "".join(
        f". It cannot use {port} itself: {why}" for port, why in plan.ceded.items()
    )
