"""Holds the first packets of connections to sleeping Services in the kernel, until there is an endpoint.

The node's rules send such a packet to a queue in place of an endpoint. The holder asks the leader to wake the
Service. Once the rules have an endpoint that listens, the packet meets them again, and goes its ordinary way.
So no connection depends on the agent, and if a packet is lost with the agent, the client sends it again.
"""

import asyncio
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Final

from orchestra.aio.waiting import in_thread
from orchestra.base.log import get_logger
from orchestra_agent.network.netfilter.kernel_services import KernelServices
from orchestra_agent.network.netfilter.ruleset import Ruleset
from orchestra_agent.network.scale_to_zero import idle_time
from orchestra_agent.network.scale_to_zero.held_packets import Packet, WaitingRoom
from orchestra_agent.network.scale_to_zero.listening import until_listening
from orchestra_agent.network.scale_to_zero.packet_queue import PacketQueue, Verdict, open_queue
from orchestra_agent.network.scale_to_zero.waker import REPEAT_S, Sleepers
from orchestra_agent.network.services.catalog import ServiceCatalog, ServiceKey
from orchestra_agent.network.services.frontends import PROTOCOL_NUMBERS, NatFrontend, Rank
from orchestra_agent.pod_model.lifecycle.instructions import RecordEvent

log = get_logger("agent.sleepers")

# After reading this many packets, the holder lets other tasks run.
_PER_TURN: Final = 256
# A NetworkPolicy may drop the agent's try of a pod on another node, which delays the wake by this much.
_CONNECT_S: Final = 0.05


class Holder:
    """The way in through the kernel's rules: holds packets, and is a source of idle times for Sleepers.

    It has a timer only while packets wait. `record` sends an event about the node.
    """

    def __init__(
        self,
        sleepers: Sleepers,
        catalog: ServiceCatalog,
        kernel: KernelServices,
        record: Callable[[RecordEvent], None],
    ) -> None:
        self._sleepers = sleepers
        self._catalog = catalog
        self._kernel = kernel
        self._record = record
        self._loop = asyncio.get_running_loop()
        self._room = WaitingRoom()
        # The queue, and the model of the tables that lead to it.
        self._attached: tuple[PacketQueue, Ruleset] | None = None
        self._timer: asyncio.TimerHandle | None = None
        # The tasks that wait until an endpoint of a frontend listens.
        self._trying: dict[NatFrontend, asyncio.Task[None]] = {}
        # Whether the kernel has refused to hold packets. The node then keeps all Services awake.
        self._is_unable = False
        sleepers.add_source(self.idle_ms)

    async def attach(self, rules: Ruleset) -> None:
        """Leads new tables to a new queue."""
        self.detach()
        try:
            queue = await in_thread(open_queue, rules.layout)
        except OSError as error:
            message = (
                f"node {rules.layout.node} cannot hold connections, so it keeps all workloads awake: "
                f"{error}. Its kernel needs the modules nfnetlink_queue and nft_queue"
            )
            log.warning(message)
            self._record(RecordEvent("Warning", "CannotHoldConnections", message, ""))
            self._is_unable = True
        else:
            self._attached = queue, rules
            self._loop.add_reader(queue.fileno(), self._read)

    def detach(self) -> None:
        """Closes the queue, whose packets the kernel then drops."""
        if self._attached is not None:
            self._loop.remove_reader(self._attached[0].fileno())
            self._attached[0].close()
        if self._timer is not None:
            self._timer.cancel()
        while self._trying:
            self._trying.popitem()[1].cancel()
        self._attached, self._timer, self._room, self._is_unable = None, None, WaitingRoom(), False

    def release(self) -> None:
        """Lets the packets go on that the rules no longer hold."""
        if self._is_unable:
            self._schedule()
        if self._attached is None:
            return
        self._read()
        rules = self._attached[1]
        for service in self._room.services():
            for frontend in self._room.frontends(service) - self._trying.keys():
                if frontend.protocol == PROTOCOL_NUMBERS["TCP"] and _endpoints(frontend, rules):
                    self._trying[frontend] = asyncio.create_task(self._try(service, frontend, rules))
                else:
                    self._let_go(service, frontend)

    async def _try(self, service: ServiceKey, frontend: NatFrontend, rules: Ruleset) -> None:
        """Releases packets when a pod listens. After a refusal, their clients would pause for a second."""
        await until_listening(
            lambda: _endpoints(frontend, rules) if service in self._room else (), connect_s=_CONNECT_S
        )
        del self._trying[frontend]
        self._let_go(service, frontend)

    def _let_go(self, service: ServiceKey, frontend: NatFrontend) -> None:
        if self._attached is not None and service in self._room:
            queue, rules = self._attached
            for packet in () if rules.holds_connections(frontend) else self._room.take(service, {frontend}):
                queue.decide(packet.number, _onward(packet, rules))

    def _read(self) -> None:
        if self._attached is None:
            return
        queue, rules = self._attached
        for packet in queue.packets(_PER_TURN):
            # A packet whose Service has just gone waits for the next release too.
            service = rules.owner(packet.frontend) or ("", "")
            self._drop(self._room.add(service, packet, self._loop.time()))
            self._wake(service)
            self._schedule()

    def _drop(self, packets: Iterable[Packet]) -> None:
        for packet in packets:
            if self._attached is not None:
                self._attached[0].decide(packet.number, Verdict.DROP)

    def _wake(self, service: ServiceKey) -> None:
        self._sleepers.wake("/".join(service))

    def _schedule(self) -> None:
        if self._timer is None:
            self._timer = self._loop.call_later(REPEAT_S, self._tick)

    def _tick(self) -> None:
        self._timer = None
        if self._is_unable:
            wanted = [each for each in self._catalog.service_keys() if self._catalog.is_asleep(each)]
        else:
            self._drop(self._room.expire(self._loop.time()))
            # A packet may have entered the queue while the rules were changing.
            if self._kernel.is_current:
                self.release()
            wanted = self._room.services()
        for service in wanted:
            self._wake(service)
            self._schedule()

    async def idle_ms(self, services: Sequence[str]) -> Mapping[str, int]:
        """Returns for how long the kernel has carried no connection to each Service. Raises: OSError."""
        # The leader may have just withdrawn endpoints, and asks whether a connection has slipped in before.
        await self._kernel.wait_for_syncs()
        if not self._kernel.has_layout:
            return {}
        if self._attached is None or not self._kernel.is_current:
            return dict.fromkeys(services, 0)
        rules = self._attached[1]
        watched = {}
        for service in services:
            key = (service.partition("/")[0], service.partition("/")[2])
            slices = self._catalog.slices(key)
            servers = {host for each in slices for endpoint in each.endpoints for host in endpoint.addresses}
            if frontends := rules.frontends(key):
                watched[service] = idle_time.Watched(frontends, servers)
        held = {"/".join(each): 0 for each in self._room.services()}
        return await asyncio.to_thread(idle_time.idle_ms, rules.layout.names.table, watched) | held


def _endpoints(frontend: NatFrontend, rules: Ruleset) -> list[tuple[str, int]]:
    target = rules.target(frontend)
    return [(each.host, each.port) for each in target.endpoints] if target and target.scales_to_zero else []


def _onward(packet: Packet, rules: Ruleset) -> Verdict:
    """Returns the verdict on a packet that is no longer held.

    With the traffic policy Local, a LoadBalancer's address moves to a node that has an endpoint. If that is
    another node, this one routes the packet there, because the rest of the connection will not come here.
    """
    outside = rules.target(packet.frontend._replace(from_outside=True))
    family = rules.layout.family(packet.source.version)
    is_outside = packet.is_forwarded and family is not None and packet.source not in family.cluster_cidr
    inside = rules.target(packet.frontend)
    has_moved = outside is not None and outside.rank is Rank.LOAD_BALANCER and not outside.endpoints
    return Verdict.PASS if is_outside and has_moved and inside and inside.endpoints else Verdict.REPEAT
