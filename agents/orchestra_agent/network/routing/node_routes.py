"""Keeps a node's devices and routes as they should be, and checks that packets really get through."""

import asyncio
import contextlib
import random
from collections.abc import Callable
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from orchestra.aio.waiting import first_of, in_thread
from orchestra.base.log import get_logger
from orchestra.linux import netlink, rtnetlink
from orchestra.linux.rtnetlink import Rtnetlink
from orchestra.objects.pods.path_faults import PathFault
from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.network import devices
from orchestra_agent.network.addressing.layout import NetworkLayout
from orchestra_agent.network.addressing.topology import Topology
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.pod_network.links import PodLinks
from orchestra_agent.network.routing import device_repair
from orchestra_agent.network.routing.host_route_owner import acquire_host_route_lock
from orchestra_agent.network.routing.peers import PeerRoutes, RouteOverrides, RoutingState
from orchestra_agent.node.address import is_assigned

if TYPE_CHECKING:
    from orchestra_agent.network.routing.paths.checks import PathChecks

log = get_logger("agent.network")

# Notifications are handled in batches: one change of the machine's network causes many, and each new pod
# causes some.
_BATCH_WAIT_S: Final = 0.25
_RETRY_S: Final = 5.0


class NodeRoutes:
    """The routes to other nodes, and the checks of those paths.

    `device_lock` is held while the layout changes. `is_connected` says whether a master keeps the topology
    current, and `changed` is called when `paths` or `faults` may have changed.
    """

    def __init__(
        self,
        peers: PeerRoutes,
        topology: Topology,
        pods: PodLinks,
        changing: asyncio.Lock,
        is_connected: Callable[[], bool],
        changed: Callable[[], None],
    ) -> None:
        self._peers = peers
        self._topology = topology
        self._pods = pods
        self._changing = changing
        self._is_connected = is_connected
        self._changed = changed
        self.paths = RoutingState()
        self._serves_host = self._had_rootless = False
        # None until there is a node on another machine.
        self._checks: PathChecks | None = None
        # The layout for the checks' sockets, or None while there is nothing to check.
        self._checked: NetworkLayout | None = None
        self._checked_changed = asyncio.Event()
        self._is_due = asyncio.Event()
        self._verdicts_changed = asyncio.Event()
        self._own_links: set[int] = set()

    @property
    def faults(self) -> list[PathFault]:
        """What is broken between this node and others."""
        return self._checks.faults() if self._checks is not None else []

    @property
    def deaf_nodes(self) -> list[str]:
        """The nodes that are not ready because they receive nothing."""
        return self._checks.deaf_nodes() if self._checks is not None else []

    def alarm(self) -> None:
        """Tries the paths at once, because there is a sign that a node is out of reach."""
        if self._checks is not None:
            self._checks.alarm()

    async def sync(self, layout: NetworkLayout | None) -> None:
        """Mends the devices and sets the routes. The caller holds `device_lock`. None ends the checks."""
        if layout is None:
            self.paths = RoutingState()
            self._check(None)
            return
        ways = dict(self._checks.ways) if self._checks is not None else None
        async with self._pods.device_lock:
            nodes = list(self._topology.nodes.values())
            if netns.pod_network.is_rootless:
                # The nodes of this machine need no routes, and from there they look like any other.
                nodes = [
                    each
                    for each in nodes
                    if netns.pod_network.tunnel_source and not is_assigned(each.address)
                ]
            try:
                self.paths, names = await in_thread(
                    self._sync, layout, nodes, self._pods.linked_pod_numbers(layout), ways
                )
            except OSError as error:
                # For example, a device has just gone.
                self.paths = replace(self.paths, error=f"routes cannot be set ({error.strerror or error})")
                return
            self._pods.mtu = self.paths.mtu
            await self._pods.reconnect(layout, names)
        self._check(layout if self.paths.each else None)

    @netns.in_pod_network
    def _sync(
        self,
        layout: NetworkLayout,
        nodes: list[wire.NodeNetwork],
        numbers: list[int],
        ways: RouteOverrides | None,
    ) -> tuple[RoutingState, set[str]]:
        names = layout.names
        with Rtnetlink() as kernel:
            found = device_repair.repair(kernel, layout, numbers)
            paths = self._peers.sync(kernel, found, layout, nodes, ways, serves_host=self._serves_host)
        has_rootless = any(each.is_rootless for each in nodes)
        if paths.tunnelled and (has_rootless or self._had_rootless):
            devices.set_checksum_offload(names.tunnel_device, not has_rootless)
            self._had_rootless = has_rootless
        own = (names.pod_device_prefix, names.tunnel_device)
        self._own_links = {link.ifindex for name, link in found.links.items() if name.startswith(own)}
        return paths, set(found.links)

    def _check(self, layout: NetworkLayout | None) -> None:
        if layout is not None and self._checks is None:
            from orchestra_agent.network.routing.paths.checks import PathChecks

            self._checks = PathChecks(self._is_awake, self._verdicts_changed.set, random.Random())
            self._checks.ways = dict(self.paths.ways)
        if self._checks is not None:
            self._checks.use(self.paths.each)
            self._verdicts_changed.set()
        if layout != self._checked:
            self._checked = layout
            self._checked_changed.set()

    def _is_awake(self, node: str) -> bool:
        return node in self._topology.ready_nodes and self._is_connected()

    # -- tasks -------------------------------------------------------------------------------------

    async def follow_kernel(self) -> None:
        """Syncs whenever the machine's network changes, until it is cancelled.

        A device that goes down loses its routes, and a new route may change the way to a node.
        """
        groups = rtnetlink.ALL_CHANGES
        with netlink.notifications(
            netlink.ROUTE,
            groups,
            self._notified,
            rtnetlink.SKIP_LEARNED_NEIGHBOURS,
            make_socket=netns.pod_network_socket,
        ):
            while True:
                self._is_due.clear()
                async with self._changing:
                    await self.sync(self._pods.layout)
                self._changed()
                await asyncio.sleep(_BATCH_WAIT_S)
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(_RETRY_S if self.paths.error else None):
                        await self._is_due.wait()
                # A sync reads the devices of all pods, and no new pod is connected meanwhile.
                await self._pods.wait_for_starts()

    def _notified(self, message: bytes) -> None:
        if rtnetlink.is_about_virtual_ip(message):
            return
        link = rtnetlink.link_of_neighbour(message)
        if link is None or link in self._own_links:
            self._is_due.set()

    async def serve_host(self) -> None:
        """Takes this node's turn at serving the machine's own connections, and keeps it."""
        with await acquire_host_route_lock(self._topology.cluster.pod_cidrs[0]):
            self._serves_host = True
            self._is_due.set()
            await asyncio.Event().wait()

    async def check_paths(self) -> None:
        """Runs the checks while there are nodes on other machines, until it is cancelled."""
        while True:
            self._checked_changed.clear()
            moved = self._checked_changed.wait()
            if self._checks is None or self._checked is None:
                await moved
            else:
                await first_of(moved, self._probe(self._checks, self._checked))

    async def _probe(self, checks: "PathChecks", layout: NetworkLayout) -> None:
        from orchestra_agent.network.routing.paths.sockets import ProbeSockets

        with contextlib.ExitStack() as stack:
            prober = checks.prober
            try:
                prober.wire = stack.enter_context(ProbeSockets(layout, prober.answered, prober.called))
            except PermissionError:
                log.warning("cannot check the paths to other nodes: the agent lacks CAP_NET_RAW")
                await asyncio.Event().wait()
            await checks.run()

    async def follow_checks(self) -> None:
        """Puts what the checks find into effect, until it is cancelled."""
        while await self._verdicts_changed.wait():
            self._verdicts_changed.clear()
            if self._checks is not None:
                self._pods.rules.set_unreachable_nodes(self._checks.silent_nodes())
                if self._checks.ways != self.paths.ways:
                    self._is_due.set()
                self._changed()
