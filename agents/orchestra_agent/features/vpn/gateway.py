"""Runs the VPN's gateway on this node: a WireGuard device, and the nftables table that filters its packets.

The device and the table keep working while the agent restarts. The gateway fails closed: the table is written
before the device is created, and the device is deleted if the table cannot be written. `routes.py` covers a
table that another program deletes, and `route_guard.py` the clients' use of Ingresses and Gateway routes.
"""

import asyncio
import contextlib
import socket
import time
from collections.abc import Iterable, Mapping
from ipaddress import IPv4Address, IPv4Network, ip_network
from typing import Final

from google.protobuf.message import DecodeError

from orchestra.aio.actor import Actor
from orchestra.aio.waiting import in_thread
from orchestra.base.log import get_logger
from orchestra.linux import netlink
from orchestra.linux.ip import Ip, IpNetwork
from orchestra.linux.netlink import NETFILTER, Netlink
from orchestra.linux.rtnetlink import Rtnetlink
from orchestra.objects.network import vpn
from orchestra.objects.network.sites import public_host
from orchestra.objects.network.vpn import VPN_PORT
from orchestra.pb import vpn_v1_pb2 as pb
from orchestra_agent.features.mesh.device import WireGuardDevice
from orchestra_agent.features.mesh.keys import KeyPair
from orchestra_agent.features.mesh.wireguard.config import KEY_BYTES, PeerState, WantedPeer
from orchestra_agent.features.vpn import destinations, files, routes, table
from orchestra_agent.features.vpn.route_guard import RouteGuard, RoutePolicy, forget_connections
from orchestra_agent.network import devices
from orchestra_agent.network.addressing.layout import DeviceRange, FamilyRanges, NetworkLayout
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.netfilter import conntrack, nftables
from orchestra_agent.network.netfilter.base_rules import family_keyword
from orchestra_agent.network.node_network import NodeNetwork
from orchestra_agent.network.services.catalog import ServiceKey
from orchestra_agent.node.address import source_address
from orchestra_agent.settings import AgentSettings

log = get_logger("agent.vpn")

# How often the device and the table are checked, and a failure is retried.
_CHECK_SECONDS: Final = 5.0
# After an update, the next one waits for this many times its duration, and for at most the second number.
_PAUSE_FACTOR: Final = 2
_PAUSE_SECONDS_MAX: Final = 2.0
# This chain always has rules, unless another program has flushed the table.
RELAY_CHAIN: Final = "to_gateway"


def decode_config(encoded: bytes) -> pb.GatewayConfig:
    """Decodes and validates a configuration. Raises: DecodeError, ValueError."""
    config = pb.GatewayConfig.FromString(encoded)
    cidr = IPv4Network(config.cidr)
    if not 1 < cidr.num_addresses <= vpn.IPV6_CIDR.num_addresses:
        raise ValueError("the range has the wrong size")
    for peer in config.peers:
        has_access = peer.access < len(config.accesses)
        if not has_access or IPv4Address(peer.address) not in cidr or len(peer.public_key) != KEY_BYTES:
            raise ValueError("a client is invalid")
    return config


class VpnGateway(Actor):
    """Makes the kernel follow the configuration and the Services.

    `synced` is set once a master has sent all Services.
    """

    def __init__(self, settings: AgentSettings, network: NodeNetwork, synced: asyncio.Event) -> None:
        self._settings = settings
        self._network = network
        self._names = network.names
        self._synced = synced
        self._device = WireGuardDevice(self._names.vpn_device, vpn.VPN_PORT)
        self._key: KeyPair | None = None
        # None while the node is not the gateway, or if its configuration is damaged.
        self._config: pb.GatewayConfig | None = None
        # Set whenever `_config` is a gateway's. `_guard` gets it once the kernel has the same clients.
        self._policy: RoutePolicy | None = None
        # Whether the disk lacks the latest change of `_config`.
        self._needs_saving = False
        # Whether the device may have the address and the route of an earlier range of the clients.
        self._has_old_range = False
        # The ports of all Services, for the address ranges `_families`. It is empty without a configuration.
        self._services: dict[ServiceKey, tuple[destinations.ServicePort, ...]] = {}
        self._families: tuple[FamilyRanges, ...] = ()
        # The destinations of each access in `_config`. None if they must be computed again.
        self._accesses: list[destinations.ResolvedAccess] | None = None
        # What this agent process has last written to the table.
        self._written: table.TableContent | None = None
        # The same for a relay.
        self._relay_table = ""
        # Whether the table from before the agent's restart may stay. The saved Services may be older than it.
        self._keeps_inherited_table = False
        # The clients that the kernel accepted after the last update. `_config` may be newer.
        self._peers: list[pb.PeerState] = []
        # Why the last update has failed, or "".
        self._problem = ""
        self._wake = asyncio.Event()
        self._lock = asyncio.Lock()
        self._guard = RouteGuard(network.proxy_link, network.catalog, self.wake)
        self._guard.on_clients = network.servers.netd.settings("vpn-names").set_clients
        network.catalog.subscribe(self._service_changed)

    @property
    def has_config(self) -> bool:
        """Whether the node is the gateway or its relay, as far as it knows."""
        return self._config is not None

    def restore(self) -> None:
        """Loads the saved configuration. If it is damaged, the gateway stops until a master sends another."""
        try:
            self._set_config(decode_config(files.load_config(self._settings.data_dir)))
            self._keeps_inherited_table = True
            # That table lets clients through to the proxy, which must therefore keep its restrictions.
            self._guard.set_policy(self._policy)
        except (OSError, DecodeError, ValueError) as error:
            log.warning("cannot read the VPN's saved configuration: waiting for a master", why=error)
            self.configure(None)

    def configure(self, encoded: bytes | None) -> None:
        """Sets the encoded GatewayConfig from a master. None stops the gateway."""
        config = None if encoded is None else decode_config(encoded)
        if config is None or config != self._config:
            self._needs_saving = True
            self._set_config(config)

    def _set_config(self, config: pb.GatewayConfig | None) -> None:
        if config is not None and self._config is not None and config.cidr != self._config.cidr:
            self._has_old_range = True
        self._config = config
        config = None if config is None or config.relay_to else config
        own_host = public_host(self._settings.public_address) if self._settings.public_address else ""
        self._policy = None if config is None else RoutePolicy(config, own_host)
        self._accesses = None
        self._network.serve_vpn_dns(None if config is None else IPv4Network(config.cidr))
        # A firewall that drops by default already forwards the packets of Services and pods.
        inputs = [f"-p udp -m udp --dport {vpn.VPN_PORT}", f"-i {self._names.vpn_device}"]
        matches = {"INPUT": inputs, "OUTPUT": [f"-p udp -m udp --sport {vpn.VPN_PORT}"]}
        if config is None:
            self._network.firewall.accept("vpn", {})
        else:
            clients = [DeviceRange(vpn.client_range(IPv4Network(config.cidr), each)) for each in (4, 6)]
            self._network.firewall.accept("vpn", matches, clients)
        self.wake()

    def wake(self) -> None:
        """Schedules an update."""
        self._wake.set()

    def _service_changed(self, key: ServiceKey) -> None:
        if not self._families:
            return
        catalog = self._network.catalog
        service = catalog.service(key)
        ports = () if service is None else destinations.ports_of(service, catalog.slices(key), self._families)
        # Most changes concern only the endpoints behind a cluster IP.
        if ports != self._services.get(key, ()):
            if ports:
                self._services[key] = ports
            else:
                del self._services[key]
            self._accesses = None
            self.wake()

    def _follow_services(self, families: tuple[FamilyRanges, ...]) -> None:
        if families != self._families:
            self._families = families
            self._services = {}
            self._accesses = None
            for key in self._network.catalog.service_keys():
                self._service_changed(key)

    async def run(self) -> None:
        """Updates the kernel after each change, and repairs it regularly. It runs until it is cancelled."""
        await self._wake.wait()
        table_name = self._names.vpn_table.encode()

        def notified(notification: bytes) -> None:
            # `nft flush ruleset` cuts the clients off, so that must be noticed at once.
            if not notification or table_name in notification:
                self.wake()

        with netlink.notifications(netlink.NETFILTER, nftables.NOTIFICATION_GROUP, notified):
            while True:
                self._wake.clear()
                began = time.monotonic()
                await self._update()
                await asyncio.sleep(min((time.monotonic() - began) * _PAUSE_FACTOR, _PAUSE_SECONDS_MAX))
                is_idle = self._config is None and not self._problem and not self._needs_saving
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(None if is_idle else _CHECK_SECONDS):
                        await self._wake.wait()

    async def state(self) -> pb.GatewayState:
        """Applies any pending change, and returns the state for the masters."""
        await self._update()
        address = await in_thread(self._own_address)
        state = pb.GatewayState(
            problem=self._why_unsuitable() or self._problem,
            address=address,
            supports_routes=True,
            supports_relay=True,
        )
        try:
            async with self._lock:
                state.public_key = (await self._load_key()).public
        except OSError as error:
            state.problem = f"it cannot store its key: {error}"
        state.peers.extend(self._peers)
        return state

    def _own_address(self) -> str:
        """Returns the machine's address on its own network. It blocks."""
        layout = self._network.pods.layout
        if layout is None:
            return ""
        if not layout.address.is_loopback:
            return str(layout.address)
        # The nodes of a local cluster have loopback addresses, which no other machine can reach.
        with Rtnetlink() as kernel:
            defaults = [each for each in kernel.routes() if not each.to.prefixlen and each.via is not None]
        defaults.sort(key=lambda each: (each.to.version, each.metric))
        return source_address([f"[{each.via}]:{vpn.VPN_PORT}" for each in defaults]) or str(layout.address)

    def _why_unsuitable(self) -> str:
        if netns.pod_network.is_rootless:
            return "its agent does not run as root"
        if self._network.pods.layout is None:
            return f"it has no pod network: {self._network.condition().message}"
        return ""

    async def _load_key(self) -> KeyPair:
        if self._key is None:
            self._key = await in_thread(files.load_or_create_key, self._settings.data_dir)
        return self._key

    def _resolved(self, config: pb.GatewayConfig) -> list[destinations.ResolvedAccess]:
        if self._accesses is None:
            self._accesses = destinations.resolve(config.accesses, self._services)
        return self._accesses

    async def _update(self) -> None:
        async with self._lock:
            await self._save()
            layout = self._network.pods.layout
            problem = ""
            try:
                if self._has_old_range:
                    await self._stop()
                    self._has_old_range = False
                if self._config is None or layout is None or self._why_unsuitable():
                    await self._stop()
                elif self._policy is None:
                    await self._relay(self._config.relay_to, layout)
                else:
                    await self._serve(self._config, self._policy, layout)
            except OSError as error:
                problem = str(error)
            if problem and problem != self._problem:
                log.warning("the VPN's gateway does not work", why=problem)
            self._problem = problem

    async def _save(self) -> None:
        """Saves the configuration before it is applied, so that the disk is never older than the kernel."""
        if not self._needs_saving:
            return
        self._needs_saving = False
        data_dir = self._settings.data_dir
        try:
            if self._config is None:
                await in_thread(files.delete_config, data_dir)
            else:
                await in_thread(files.save_config, data_dir, self._config.SerializeToString())
        except OSError as error:
            self._needs_saving = True
            log.warning("cannot save the VPN's configuration", why=error)

    async def _stop(self) -> None:
        self._follow_services(())
        self._written = None
        self._peers = []
        await in_thread(devices.remove_vpn, self._names)
        self._guard.set_policy(None)

    async def _relay(self, gateway: str, layout: NetworkLayout) -> None:
        wanted = relay_table(layout, map(ip_network, self._network.topology.node(gateway).pod_cidrs))
        exists = await in_thread(nftables.has_rules, 0, self._names.vpn_table, RELAY_CHAIN)
        if not exists or wanted != self._relay_table:
            await self._stop()
            await in_thread(nftables.commit, [wanted])
            await in_thread(_forget_flows)
            self._relay_table = wanted

    async def _serve(self, config: pb.GatewayConfig, policy: RoutePolicy, layout: NetworkLayout) -> None:
        self._follow_services(layout.families)
        self._guard.versions = tuple(family.version for family in layout.families)
        now = int(time.time())
        peers = [each for each in config.peers if not 0 < each.expires_seconds <= now]
        accesses = self._resolved(config)
        content = table.TableContent(
            self._names,
            layout.families,
            IPv4Network(config.cidr),
            {each.address: table.Client(each.access, each.expires_seconds) for each in peers},
            tuple(each.destinations for each in accesses),
            self._guard.admitted(policy),
            self._guard.proxy_ports(),
        )
        try:
            key = await self._load_key()
            await self._write_table(content, now)
        except OSError:
            self._written = None
            self._peers = []
            await in_thread(devices.remove_vpn, self._names)
            raise
        in_device = await in_thread(self._configure_device, key, content, peers)
        # An inherited table would let a demoted client connect again before the proxy knows of its loss.
        if not self._keeps_inherited_table:
            if demoted := self._guard.demoted(policy):
                await in_thread(forget_connections, set(demoted), self._guard.entry_addresses())
            self._guard.set_policy(policy)
        self._peers = [
            pb.PeerState(
                public_key=peer.public_key,
                last_handshake_seconds=in_device[peer.public_key].handshake_at,
                services=accesses[peer.access].services,
                is_over_limit=accesses[peer.access].is_over_limit,
                has_too_many_routes=self._guard.is_over_limit(peer.address),
                expires_seconds=peer.expires_seconds,
            )
            for peer in peers
            # WireGuard ignores a peer that has the device's own key.
            if peer.public_key in in_device
        ]

    async def _write_table(self, content: table.TableContent, now_seconds: int) -> None:
        exists = await in_thread(nftables.has_rules, 0, self._names.vpn_table, table.MAIN_CHAIN)
        self._keeps_inherited_table &= exists and not self._synced.is_set()
        if exists and (self._keeps_inherited_table or content == self._written):
            return
        if not exists:
            await in_thread(routes.check_range_is_free, content.cidr)
        await in_thread(nftables.commit, table.replace_commands(content, now_seconds))
        self._written = content

    def _configure_device(
        self, key: KeyPair, content: table.TableContent, peers: list[pb.Peer]
    ) -> Mapping[bytes, PeerState]:
        """Creates or repairs the device, its routes and its peers, and returns the peers. It blocks."""
        cidr = content.cidr
        versions = [family.version for family in content.families]
        addresses = [vpn.gateway_address(cidr, version) for version in versions]
        link = self._device.ensure(key.private, addresses, vpn.VPN_MTU)
        routes.sync_routes(content, link.ifindex)
        wanted = {
            peer.public_key: WantedPeer(
                frozenset(ip_network(vpn.client_address(cidr, peer.address, each)) for each in versions)
            )
            for peer in peers
        }
        state = self._device.read()
        if self._device.set_peers(wanted, state):
            state = self._device.read()
        return state.peers


def relay_table(layout: NetworkLayout, gateway_cidrs: Iterable[IpNetwork]) -> str:
    """Returns the nft text of the table. `gateway_cidrs` are the pod ranges of the gateway's node.

    The node gets neither the gateway's key nor its clients. The packets cross the pod network, from this
    node's address in it to that of the gateway's node. The rules take the place of a gateway's, in the same
    table.
    """
    targets: dict[int, Ip] = {cidr.version: cidr[1] for cidr in gateway_cidrs}
    arriving = []
    leaving = []
    for family in layout.families:
        if target := targets.get(family.version):
            ip = family_keyword(family.version)
            arriving.append(f"meta nfproto ipv{family.version} dnat {ip} to {target}")
            leaving.append(f"{ip} daddr {target} udp dport {VPN_PORT} snat {ip} to {family.gateway}")
    return f"""table inet {layout.names.vpn_table} {{
    # Both come before the NAT of Services (-100 and 100).
    chain {RELAY_CHAIN} {{
        type nat hook prerouting priority -110;
        udp dport {VPN_PORT} fib daddr type local jump redirected
    }}
    chain redirected {{ {"".join(f"{rule}; " for rule in arriving)} }}
    chain from_relay {{ type nat hook postrouting priority 90; {"".join(f"{rule}; " for rule in leaving)} }}
    }}"""


def _forget_flows() -> None:
    """Deletes the tracking of clients' packets, which would keep its old translation. It blocks.

    Raises: OSError.
    """
    # The dump is still being read during the deletions, so they use a second socket.
    with Netlink(NETFILTER) as listing, Netlink(NETFILTER) as deleting:
        for family in (socket.AF_INET, socket.AF_INET6):
            for flow in map(conntrack.decode_entry, conntrack.dump_entries(listing, family)):
                if flow.protocol == socket.IPPROTO_UDP and flow.original_destination.port == VPN_PORT:
                    conntrack.delete(deleting, flow)
