"""Holds the first packets of connections to Services that are scaled to zero, until there is an endpoint.

While a Service sleeps, the node's nftables rules send the first packet of each connection to a netfilter
queue, and `PacketHolder` asks the leader to wake the Service. Once the rules forward to a pod and that pod
listens, the packet traverses the rules again. So the agent never proxies a connection. If the agent dies, a
held packet is lost and the client retransmits it. Packets are held only on nodes with a pod network.
"""

import asyncio
import struct
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from enum import IntEnum
from functools import partial
from ipaddress import ip_address
from typing import Final

from orchestra.aio.waiting import in_thread, spawn
from orchestra.base.log import get_logger
from orchestra.linux.rtnetlink import family_of
from orchestra_agent.features.scale_to_zero import idle_time
from orchestra_agent.features.scale_to_zero.held_packets import PACKETS_MAX, HeldPackets, Packet
from orchestra_agent.features.scale_to_zero.listening import until_listening
from orchestra_agent.features.scale_to_zero.waker import WAKE_REPEAT_S, ServiceWaker
from orchestra_agent.network.addressing.layout import NetworkLayout
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.netfilter.kernel_services import KernelServices
from orchestra_agent.network.netfilter.queues import NetfilterQueue
from orchestra_agent.network.netfilter.ruleset import Ruleset
from orchestra_agent.network.netfilter.sleep_rules import QUEUE_CHAIN
from orchestra_agent.network.services.catalog import ServiceCatalog, ServiceKey
from orchestra_agent.network.services.frontends import PROTOCOL_NUMBERS, NatFrontend, Rank
from orchestra_agent.pod_model.lifecycle.instructions import RecordEvent

log = get_logger("agent.sleepers")

# After reading this many packets, the holder yields to the event loop.
_PACKETS_PER_READ: Final = 256
# The timeout of a probe: a TCP connection that tests whether a pod listens. It is short, because a
# NetworkPolicy may drop the probe of a pod on another node, which delays the held packets by this much.
_CONNECT_S: Final = 0.05
_NF_INET_PRE_ROUTING: Final = 0
# The agent gets this much of each packet, which has room for IPv6's extension headers.
_COPIED_BYTES: Final = 256
# IPv6's hop-by-hop options, routing, and destination options headers.
_EXTENSION_HEADERS: Final = (0, 43, 60)
# Other programs number their queues from 0, so Orchestra's numbers start far above.
_FIRST_NUMBER = 0x4F52
# Several agents may run on one machine, so each adds its own offset, below this limit, to _FIRST_NUMBER.
_OFFSET_LIMIT = 8192


class PacketHolder:
    """Holds packets in the kernel, and reports the idle time of traffic through the nftables rules.

    `record` records an Event about the node.
    """

    def __init__(
        self,
        waker: ServiceWaker,
        catalog: ServiceCatalog,
        rule_writer: KernelServices,
        record: Callable[[RecordEvent], None],
    ) -> None:
        self._waker = waker
        self._catalog = catalog
        self._rule_writer = rule_writer
        self._record = record
        self._loop = asyncio.get_running_loop()
        # The packets in the queue that have been read and have had no verdict yet.
        self._held = HeldPackets()
        # The queue, and the rules that send packets to it; None while the holder is detached.
        self._attached: tuple[PacketQueue, Ruleset] | None = None
        # The timer for `_tick`. It runs only while there are Services to wake.
        self._timer: asyncio.TimerHandle | None = None
        # For each frontend, the task that waits until one of its endpoints listens.
        self._probes: dict[NatFrontend, asyncio.Task[None]] = {}
        # Whether the kernel has refused to create the queue. No connection could then wake a Service, so
        # `_tick` wakes all that sleep.
        self._is_unsupported = False
        waker.add_source(self.idle_ms)

    async def attach(self, rules: Ruleset) -> None:
        """Opens a new queue, and adds rules that send packets to it. The nftables tables must exist."""
        self.detach()
        try:
            queue = await in_thread(open_queue, rules.layout)
        except OSError as error:
            message = (
                f"node {rules.layout.node} cannot hold connections, so it keeps all workloads awake: "
                f"{error}. Its kernel needs the modules nfnetlink_queue and nft_queue"
            )
            log.warning(message)
            self._record(RecordEvent("Warning", "CannotHoldConnections", message, container=""))
            self._is_unsupported = True
        else:
            self._attached = queue, rules
            self._loop.add_reader(queue.fileno(), self._read)

    def detach(self) -> None:
        """Closes the queue, whose packets the kernel then drops."""
        if self._attached is not None:
            queue, _ = self._attached
            self._loop.remove_reader(queue.fileno())
            queue.close()
        if self._timer is not None:
            self._timer.cancel()
        while self._probes:
            _, probe = self._probes.popitem()
            probe.cancel()
        self._attached = None
        self._timer = None
        self._held = HeldPackets()
        self._is_unsupported = False

    def release(self) -> None:
        """Lets the packets continue whose Services no longer sleep. Call it after the rules have changed."""
        if self._is_unsupported:
            self._schedule()
        if self._attached is None:
            return
        self._read()
        _, rules = self._attached
        for service in self._held.services():
            for frontend in self._held.frontends(service) - self._probes.keys():
                if frontend.protocol == PROTOCOL_NUMBERS["TCP"] and _endpoints(frontend, rules):
                    self._probes[frontend] = spawn(
                        self._release_when_listening(service, frontend, rules),
                        "wake probe",
                        on_failure=partial(self._probes.pop, frontend, None),
                    )
                else:
                    self._release_frontend(service, frontend)

    async def _release_when_listening(
        self, service: ServiceKey, frontend: NatFrontend, rules: Ruleset
    ) -> None:
        """Releases a frontend's packets once a pod listens.

        A pod that does not listen yet answers a SYN with a TCP RST. The nftables rules drop that RST, so the
        connection survives, but it is delayed: the client retransmits its SYN only after a second.
        """
        await until_listening(
            lambda: _endpoints(frontend, rules) if service in self._held else (), connect_s=_CONNECT_S
        )
        del self._probes[frontend]
        self._release_frontend(service, frontend)

    def _release_frontend(self, service: ServiceKey, frontend: NatFrontend) -> None:
        """Releases a frontend's packets, unless the rules would only queue them again."""
        if self._attached is None or service not in self._held:
            return
        queue, rules = self._attached
        if not rules.holds_connections(frontend):
            for packet in self._held.take(service, {frontend}):
                queue.decide(packet.number, _release_verdict(packet, rules))

    def _read(self) -> None:
        if self._attached is None:
            return
        queue, rules = self._attached
        for packet in queue.packets(_PACKETS_PER_READ):
            # A packet whose Service was just deleted is filed under an empty key until the next `release`.
            service = rules.owner(packet.frontend) or ("", "")
            to_drop = self._held.add(service, packet, self._loop.time())
            self._drop(to_drop)
            self._wake(service)
            self._schedule()

    def _drop(self, packets: Iterable[Packet]) -> None:
        for packet in packets:
            if self._attached is not None:
                queue, _ = self._attached
                queue.decide(packet.number, PacketVerdict.DROP)

    def _wake(self, service: ServiceKey) -> None:
        self._waker.wake("/".join(service))

    def _schedule(self) -> None:
        if self._timer is None:
            self._timer = self._loop.call_later(WAKE_REPEAT_S, self._tick)

    def _tick(self) -> None:
        """Drops the packets that have been held too long, and repeats the requests to wake Services."""
        self._timer = None
        if self._is_unsupported:
            to_wake = [each for each in self._catalog.service_keys() if self._catalog.is_asleep(each)]
        else:
            self._drop(self._held.expire(self._loop.time()))
            # A packet may have entered the queue while the rules were changing.
            if self._rule_writer.is_current:
                self.release()
            to_wake = self._held.services()
        for service in to_wake:
            self._wake(service)
            self._schedule()

    async def idle_ms(self, services: Sequence[str]) -> Mapping[str, int]:
        """Returns for how many ms each Service (NAMESPACE/NAME) has had no connection. Raises: OSError."""
        # Before the leader scales a workload to zero, it marks the endpoints as not ready and asks for the
        # idle time once more. So wait for writes of nftables rules that are in progress: they may remove
        # those endpoints, and until then a new connection could reach a pod after the measurement.
        await self._rule_writer.wait_for_syncs()
        has_pod_network = self._rule_writer.has_layout
        if not has_pod_network:
            return {}
        if self._attached is None or not self._rule_writer.is_current:
            # The idle time is unknown, so report every Service as in use.
            return dict.fromkeys(services, 0)
        _, rules = self._attached
        watched = {}
        for service in services:
            namespace, _, name = service.partition("/")
            key = (namespace, name)
            slices = self._catalog.slices(key)
            endpoint_ips = {
                host for each in slices for endpoint in each.endpoints for host in endpoint.addresses
            }
            if frontends := rules.frontends(key):
                watched[service] = idle_time.WatchedService(frontends, endpoint_ips)
        # A Service with held packets is in use.
        in_use = {"/".join(each): 0 for each in self._held.services()}
        measured = await asyncio.to_thread(idle_time.idle_ms, rules.layout.names.table, watched)
        return measured | in_use


def _endpoints(frontend: NatFrontend, rules: Ruleset) -> list[tuple[str, int]]:
    """Returns the (host, port) of a frontend's endpoints, or none if its Service cannot scale to zero."""
    target = rules.target(frontend)
    return [(each.host, each.port) for each in target.endpoints] if target and target.scales_to_zero else []


class PacketVerdict(IntEnum):
    """What the kernel does with a queued packet: NF_DROP, NF_ACCEPT or NF_REPEAT."""

    DROP = 0
    # The packet skips the node's DNAT rules for Services, and is routed to its original destination.
    PASS = 1
    # The packet traverses those rules again, so that they can send it to a pod.
    REPEAT = 4


class PacketQueue(NetfilterQueue):
    """A node's queue, in the network namespace of the thread that created it.

    All methods block briefly, and raise OSError.
    """

    def __init__(self, layout: NetworkLayout) -> None:
        super().__init__(
            # The metric of this node's routes serves as the offset, because it differs from node to node.
            _FIRST_NUMBER + layout.names.route_metric % _OFFSET_LIMIT,
            # The agent leaves at most PACKETS_MAX packets waiting, and gives further ones the verdict DROP.
            # The queue is longer so that those still reach the agent, which then has their Service scaled up.
            length=2 * PACKETS_MAX,
            copied_bytes=_COPIED_BYTES,
        )

    def packets(self, limit: int) -> Iterator[Packet]:
        """Yields at most `limit` packets that have arrived. It drops packets whose ports it cannot read."""
        for each in self.receive(limit):
            try:
                yield _decode(each.id, each.data, each.size, is_forwarded=each.hook == _NF_INET_PRE_ROUTING)
            except (IndexError, struct.error):
                self.decide(each.id, PacketVerdict.DROP)


def _decode(packet_id: int, data: bytes, size: int, *, is_forwarded: bool) -> Packet:
    """Reads the addresses and ports from the start of an IPv4 or IPv6 packet.

    size: the length of the whole packet, of which `data` may be only the start.
    """
    ip_version = data[0] >> 4
    if ip_version == 4:
        protocol = data[9]
        offset = (data[0] & 15) * 4
        source = data[12:16]
        destination = data[16:20]
    else:
        protocol = data[6]
        offset = 40
        source = data[8:24]
        destination = data[24:40]
        while protocol in _EXTENSION_HEADERS:
            protocol = data[offset]
            offset += 8 + data[offset + 1] * 8
    source_port, port = struct.unpack_from("!HH", data, offset)
    frontend = NatFrontend(ip_address(destination), protocol, port)
    return Packet(packet_id, frontend, ip_address(source), source_port, size, is_forwarded)


@netns.in_pod_network
def open_queue(layout: NetworkLayout) -> PacketQueue:
    """Creates a queue, and adds the nftables rules that send it the packets for Services scaled to zero.

    The rules go into QUEUE_CHAIN, to which other rules of the table send only such packets.
    """
    queue = PacketQueue(layout)
    try:
        queue.add_rules(
            [family_of(each.gateway) for each in layout.families], layout.names.table, QUEUE_CHAIN
        )
    except OSError:
        queue.close()
        raise
    return queue


def _release_verdict(packet: Packet, rules: Ruleset) -> PacketVerdict:
    """Returns the verdict on a packet that is no longer held. Usually it traverses the rules again.

    As in MetalLB's layer 2 mode, one node answers ARP for a LoadBalancer's IP address. With
    externalTrafficPolicy Local, that must be a node with an endpoint. So if the woken pod runs on another
    node, that node takes over the address and will get the client's later packets. This node then routes
    the held packet there without DNAT.
    """
    # With externalTrafficPolicy Local, clients outside the cluster have a target of their own, with only this
    # node's endpoints. `inside` is the target for all other clients.
    outside = rules.target(packet.frontend._replace(from_outside=True))
    inside = rules.target(packet.frontend)
    family = rules.layout.family(packet.source.version)
    is_outside = packet.is_forwarded and family is not None and packet.source not in family.cluster_cidr
    # Whether the destination is a LoadBalancer's IP address for which this node has no local endpoint.
    has_moved = outside is not None and outside.rank is Rank.LOAD_BALANCER and not outside.endpoints
    if is_outside and has_moved and inside and inside.endpoints:
        return PacketVerdict.PASS
    return PacketVerdict.REPEAT
