"""Serves each Service at a loopback address through the userspace proxy, where cluster IPs do not work.

The module computes the proxy's routes (each a ProxyPort with its endpoints), provides the names for pods'
/etc/hosts, and records Events that tell users the addresses. Ports and each Service's plan come from
`addresses.py`.

The pod network of an agent that is not root is *hidden* in a separate network namespace, so that other
programs on the machine cannot reach pod IPs or cluster IPs. `netns.pod_network.internal_ranges` has the pod
CIDRs of a hidden network, and is empty on all other nodes.

While the proxy listens on a port at any loopback address, no pod on the host's network can bind that port at
0.0.0.0. So the proxy leaves a port free, and the plan's `waits_for_pod` is true, until a pod has bound it:

- if an agent on this machine (there may be several) has requested the port before starting the pod. Such a
  request expires after _KEEP_FREE_SECONDS.
- if the pod is an endpoint of the Service on this machine, with the same port number as the Service.
"""

import asyncio
import itertools
import zlib
from collections.abc import Callable, Collection
from dataclasses import replace
from typing import Final

from orchestra.aio.waiting import first_of
from orchestra.base.addresses import LOOPBACK_BLOCKS
from orchestra.objects.network.dns_aliases import aliases_of
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core, discovery
from orchestra_agent.network.fallback.addresses import (
    PORTS_MAX,
    Assignment,
    LoopbackAddresses,
    LoopbackPlan,
    decode_assignments,
    is_same_port,
)
from orchestra_agent.network.fallback.hosts import HostsEntry, alias_names, headless_names
from orchestra_agent.network.fallback.loopback_block import LoopbackBlock
from orchestra_agent.network.fallback.remote_endpoints import NodePortDetours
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

# How long a requested port is kept free for a pod, and how often to check whether the pod has bound it.
_KEEP_FREE_SECONDS: Final = 60.0
_POLL_INTERVAL_S: Final = 0.25
# The most /etc/hosts entries for all headless Services together, and likewise for all aliases.
_HEADLESS_NAMES_MAX: Final = 1024
# The messages of Events. Each continues a sentence such as "node NAME has no pod network: it ...".
_NO_ROOM: Final = f"serves at most {PORTS_MAX} ports at loopback addresses, and has no room for this Service"
# "Addresses of their own" means pod IPs, on other nodes that do have a pod network.
_ENDPOINTS_UNREACHABLE: Final = (
    "cannot reach the pods that have addresses of their own. Give the Service the type NodePort"
)
_PROXY_BYPASSED: Final = (
    "cannot tell whether this Service is in use, because a pod listens on the Service's own port at every "
    "address. So the pods never sleep. Have them listen on another port"
)
_POD_NOT_LISTENING: Final = (
    "has freed a port of this Service for a pod that does not listen on it. So the pods never sleep. Check "
    "the Service's targetPort"
)


class LoopbackServices:
    """Supplies the proxy's routes on a node whose pod network is missing or hidden, until `close`.

    `record` records an Event about a Service. `save` persists the assignments, and is passed a function that
    returns them as bytes. `stored` is those bytes from before the agent's restart. If it is empty, a hash of
    `seed` chooses the block, so the agents of a machine pass different seeds. `idle` means that no container
    runs on the node. No pod can then be using the stored substitute ports, so they are discarded.

    Raises: OSError.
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
        if stored:
            block_number, assignments = decode_assignments(stored)
        else:
            block_number = LOOPBACK_BLOCKS[zlib.crc32(seed) % len(LOOPBACK_BLOCKS)]
            assignments = {}
        if idle:
            # Keep only each Service's address and its number of ports.
            assignments = {key: Assignment(each.low, each.port_count) for key, each in assignments.items()}
        self._block = LoopbackBlock(block_number)
        self._addresses = LoopbackAddresses(self._block.number, assignments)
        self._detours = NodePortDetours()
        self._zone = ""
        # The Services that have a loopback address.
        self._plans: dict[ServiceKey, LoopbackPlan] = {}
        # The /etc/hosts entries of each headless Service that has any.
        self._headless: dict[ServiceKey, list[HostsEntry]] = {}
        # The DNS aliases of each Service that has any.
        self._aliases: dict[ServiceKey, list[str]] = {}
        # An ordered set of the Services that need an address, but have no plan since PORTS_MAX is reached.
        self._without_room: dict[ServiceKey, None] = {}
        # The ports on which pods are about to listen, each with the event loop time until which it is kept
        # free.
        self._awaited: dict[ProxyPort, float] = {}
        # The message of the last Event, by Service and reason.
        self._last_messages: dict[tuple[ServiceKey, str], str] = {}
        # Set when `_poll_awaited_ports` has work to do.
        self._needs_poll = asyncio.Event()
        # Set when the result of `names` has changed.
        self.names_changed = asyncio.Event()
        proxy.set_router(self._routes)
        # The Services that had addresses before the agent's restart, until the leader has listed all.
        self._inherited = list(assignments)
        self._free_inherited()

    @property
    def is_provisional(self) -> bool:
        """Whether the Services are those from the disk, which may lack some that running pods use."""
        return self._catalog.offline

    def _free_inherited(self) -> None:
        """Frees the addresses of the Services that were deleted while the agent was down."""
        if self._inherited and not self.is_provisional:
            self.names_changed.set()
            while self._inherited:
                self._proxy.reroute(self._inherited.pop())

    def set_nodes(self, nodes: Collection[wire.NodeNetwork]) -> None:
        """Applies the pod CIDRs and zones of all nodes. The caller must then `sync` the proxy."""
        self._detours = NodePortDetours(nodes, self._node, reaches=_can_reach_pods_of)
        self._zone = next((node.zone for node in nodes if node.name == self._node), "")
        # Setting the router again makes the proxy recompute the routes of all Services.
        self._proxy.set_router(self._routes)

    def proxy_ports(self, service: core.Service) -> list[tuple[ProxyPort, core.ServicePort]]:
        """Returns the address and port at which programs on this machine reach each port of a Service."""
        key = (service.metadata.namespace, service.metadata.name)
        if key not in self._plans and key not in self._without_room:
            # A container may start before the proxy has seen the Service.
            self._update_plan(key, service)
        return self._plans[key].advertised if key in self._plans else []

    def names(self) -> list[HostsEntry]:
        """Returns the entries for pods' /etc/hosts."""
        entries = [HostsEntry(plan.host, name, namespace) for (namespace, name), plan in self._plans.items()]
        entries += itertools.islice(itertools.chain(*self._headless.values()), _HEADLESS_NAMES_MAX)
        # A Service's name wins over an alias.
        aliases = (
            each
            for each in alias_names(entries, self._aliases)
            if self._catalog.service((each.namespace, each.name)) is None
        )
        return [*entries, *itertools.islice(aliases, _HEADLESS_NAMES_MAX)]

    async def run(self) -> None:
        """Frees ports for pods that need them, and takes them back when it can, until it is cancelled."""
        await first_of(self._block.serve(self._free_port), self._poll_awaited_ports())

    def dump(self) -> bytes:
        """Returns the current assignments, in the format of the argument `stored`."""
        return self._addresses.dump()

    def close(self) -> None:
        """Withdraws the routes and releases the block. The proxy's next `sync` closes the sockets."""
        self._proxy.set_router(None)
        self._block.close()

    # -- routes ----------------------------------------------------------------------------------

    def _routes(self, key: ServiceKey) -> list[ProxyRoute]:
        """Returns a Service's routes for the proxy, and updates its plan, names and Events on the way."""
        self._free_inherited()
        service = self._catalog.service(key)
        slices = self._catalog.slices(key)
        self._update_plan(key, service)
        names = []
        routes = []
        has_unreachable_endpoints = False
        why_awake = ""
        if service is not None:
            if service.spec.clusterIP == "None":
                names = self._reachable_headless_names(key, headless_names(service, slices))
            proxy_ports = node_ports(service) + (self._plans[key].listening if key in self._plans else [])
            # While a Service is scaled to zero, the proxy holds its clients' connections until a pod starts.
            # Removing the route would drop them. So a port on which the proxy has stopped listening, to free
            # the port for that pod, keeps its route, with `listens` false.
            unserved = self._unserved_ports(key) if self._catalog.scales_to_zero(key) else []
            why_awake = self._why_cannot_sleep(key, unserved)
            served = {proxy_port for proxy_port, _ in proxy_ports}
            proxy_ports = proxy_ports + unserved
            # While the catalog is a copy from disk that no master has confirmed, `routes_of` falls back to
            # endpoints that are not ready.
            offline = self._catalog.offline
            direct = routes_of(
                service,
                slices,
                self._node,
                ports=proxy_ports,
                zone=self._zone,
                offline=offline,
                site_nodes=self._catalog.site_nodes,
            )
            for route, (_, port) in zip(direct, proxy_ports, strict=True):
                reachable = self._detours.reachable(route.addresses, port.nodePort)
                if not port.nodePort and reachable != route.addresses:
                    has_unreachable_endpoints = True
                routes.append(replace(route, addresses=reachable, listens=route.proxy_port in served))
        self._record_once(key, "Warning", "StaysAwake", why_awake)
        self._record_once(
            key,
            "Warning",
            "EndpointsUnreachable",
            _ENDPOINTS_UNREACHABLE if has_unreachable_endpoints else "",
        )
        if names != self._headless.get(key, []):
            self.names_changed.set()
            self._headless[key] = names
            if not names:
                del self._headless[key]
        self._set_aliases(key, [] if service is None else aliases_of(service))
        return routes

    def _set_aliases(self, key: ServiceKey, aliases: list[str]) -> None:
        if self._aliases.pop(key, []) != aliases:
            self.names_changed.set()
        if aliases:
            self._aliases[key] = aliases

    def _unserved_ports(self, key: ServiceKey) -> list[tuple[ProxyPort, core.ServicePort]]:
        """Returns the ports that are advertised to clients, but on which the proxy does not listen."""
        plan = self._plans.get(key)
        return [each for each in plan.advertised if each not in plan.listening] if plan else []

    def _why_cannot_sleep(self, key: ServiceKey, unserved: list[tuple[ProxyPort, core.ServicePort]]) -> str:
        """Returns the Event's message if unserved ports keep a Service from scaling to zero, or else "".

        The proxy cannot measure the use of a port on which it does not listen. That is not reported while a
        pod still has time to bind the port.
        """
        if not unserved:
            return ""
        if not self._plans[key].waits_for_pod:
            return _PROXY_BYPASSED
        is_awaited = any(
            is_same_port(awaited, proxy_port) for awaited in self._awaited for proxy_port, _ in unserved
        )
        return "" if is_awaited else _POD_NOT_LISTENING

    def _reachable_headless_names(self, key: ServiceKey, entries: list[HostsEntry]) -> list[HostsEntry]:
        """Returns the /etc/hosts entries of a headless Service that programs on this machine can use."""
        plan = self._plans.get(key)
        _, service_name = key
        # A headless Service has a plan only if it has pods in the hidden network. If just one pod is ready,
        # the Service's loopback address leads to that pod, so the pod's DNS name can resolve to it.
        if plan and len({each.address for each in entries}) == 1:
            # The entry for the Service's own name is left out here, because `names` adds it.
            return [each._replace(address=plan.host) for each in entries if each.name != service_name]
        reachable = []
        for entry in entries:
            needs_detour = self._detours.node_of(entry.address) is not None
            if not needs_detour and not netns.pod_network.is_internal_address(entry.address):
                reachable.append(entry)
        return reachable

    def _update_plan(self, key: ServiceKey, service: core.Service | None) -> None:
        before = self._plans.pop(key, None)
        plan = None
        free_ports_before = self._addresses.free_ports
        self._without_room.pop(key, None)
        if service is None or not _needs_address(service, self._catalog.slices(key)):
            self._addresses.release(key)
        else:
            plan = self._addresses.plan(service, self._catalog.slices(key), self._awaited)
            if plan is None:
                self._without_room[key] = None
            else:
                self._plans[key] = plan
                if plan.waits_for_pod:
                    self._needs_poll.set()
        if self._addresses.free_ports > free_ports_before:
            for other in itertools.islice(self._without_room, self._addresses.free_ports):
                self._proxy.reroute(other)
        if (before is None) != (plan is None):
            self.names_changed.set()
        if before != plan:
            self._save(self._addresses.dump)
        self._record_once(key, "Warning", "TooManyServices", _NO_ROOM if key in self._without_room else "")
        self._record_once(key, "Normal", "ServedOnLoopback", _describe(plan) if plan else "")

    def _record_once(self, key: ServiceKey, event_type: str, reason: str, message: str) -> None:
        """Records an Event, unless it repeats the last one with this reason.

        An empty `message` means that the condition is over, so that its next occurrence is recorded again.
        """
        before = self._last_messages.pop((key, reason), "")
        service = self._catalog.service(key)
        if message and service is not None:
            self._last_messages[key, reason] = message
            if message != before:
                cause = (
                    "hides its pod network from the machine"
                    if netns.pod_network.internal_ranges
                    else "has no pod network"
                )
                text = f"node {self._node} {cause}: it {message}"
                self._record(service, RecordEvent(event_type, reason, text, container=""))

    # -- ports that pods need --------------------------------------------------------------------

    async def _free_port(self, proxy_port: ProxyPort) -> None:
        """Stops listening on a port number, at every loopback address, because a pod is about to bind it."""
        self._awaited[proxy_port] = asyncio.get_running_loop().time() + _KEEP_FREE_SECONDS
        self._needs_poll.set()
        await self._reroute(
            lambda plan: any(is_same_port(served, proxy_port) for served, _ in plan.listening)
        )

    async def _poll_awaited_ports(self) -> None:
        """Recomputes the plans that wait for a pod to listen on one of their ports.

        This polls, because the kernel sends no notification when a program begins to listen.
        """
        while True:
            if not self._awaited:
                await self._needs_poll.wait()
            await asyncio.sleep(_POLL_INTERVAL_S)
            self._needs_poll.clear()
            now = asyncio.get_running_loop().time()
            self._awaited = {proxy_port: until for proxy_port, until in self._awaited.items() if until > now}
            await self._reroute(lambda plan: plan.waits_for_pod)

    async def _reroute(self, matches: Callable[[LoopbackPlan], bool]) -> None:
        keys = [key for key, plan in self._plans.items() if matches(plan)]
        for key in keys:
            self._proxy.reroute(key)
        if keys:
            await self._proxy.sync()


def _can_reach_pods_of(node_address: str) -> bool:
    """Returns whether the proxy can reach another node's pods through this node's hidden pod network.

    That needs a VXLAN tunnel, unless the other node has a loopback address and thus runs on this machine.
    """
    return bool(netns.pod_network.internal_ranges) and (
        netns.pod_network.tunnel_source is not None or node_address.startswith("127.")
    )


def _needs_address(service: core.Service, slices: Collection[discovery.EndpointSlice]) -> bool:
    """Returns whether a Service needs a loopback address. A headless one does only if its pods are hidden."""
    hosts = (host for each in slices for endpoint in each.endpoints for host in endpoint.addresses)
    if service.spec.clusterIP == "None" and not any(map(netns.pod_network.is_internal_address, hosts)):
        return False
    return service.spec.type != "ExternalName" and bool(proxied_ports(service))


def _describe(plan: LoopbackPlan) -> str:
    ports = ", ".join(
        f"{port.port}/{proxy_port.protocol} at {proxy_port.host}:{proxy_port.port}"
        for proxy_port, port in plan.advertised
    )
    return f"serves port {ports}" + "".join(
        f". It cannot use {port} itself: {why}" for port, why in plan.ceded.items()
    )
