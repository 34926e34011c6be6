"""Tracks the ports on which the proxy listens.

There are two types of front:

- If `target_port` is 0, clients connect directly to the node, and the proxy listens on the front's `port`.
- Otherwise, clients connect to `port` on a Service that exists for the Gateway. That Service forwards to
  `target_port` at the node's address, and the proxy listens there.

This module decides when to repeat the assignment of ports to fronts. It also opens the ports in the firewall
and records Events. The proxy outlives a restart of the agent, so the assignment is stored for the next agent
process.
"""

import asyncio
import contextlib
import json
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import asdict
from ipaddress import ip_address
from pathlib import Path
from typing import Final

from orchestra.base.log import get_logger
from orchestra.objects.pods.network import long_running_ports
from orchestra.pb import core
from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.desired import FrontListener
from orchestra_agent.features.ingress.ports import WILDCARD_ADDRESSES, PortAssignment, PortChooser
from orchestra_agent.features.ingress.reports import port_events
from orchestra_agent.network.fallback.loopback_block import ask_agents_to_free_port
from orchestra_agent.network.routing.firewall import FirewallMonitor
from orchestra_agent.network.services.catalog import ServiceKey
from orchestra_agent.network.services.endpoints import ProxyPort
from orchestra_agent.pod_model.lifecycle.instructions import RecordEvent
from orchestra_agent.settings import AgentSettings

log = get_logger("agent.proxy")

# The interval for retrying ports that are in use. They are polled, because the kernel has no notification for
# a socket that closes.
_TRY_AGAIN_S: Final = 0.9


class ListeningPorts:
    """The proxy's listening ports. Call `choose`, apply the result to the proxy, and then call `confirm`.

    After the agent restarts, `state_file` tells it which ports are in use by its own proxy.
    """

    def __init__(
        self,
        settings: AgentSettings,
        state_file: Path,
        firewall: FirewallMonitor,
        record_event: Callable[[RecordEvent], None],
        published_ports: Callable[[], Mapping[int, ServiceKey]],
    ) -> None:
        # Returns the Service of each TCP port that is published on this node.
        self._published_ports = published_ports
        self._node = settings.name
        self._ports = PortChooser(settings.proxy_ports)
        self._state_file = state_file
        self._firewall = firewall
        self._record_event = record_event
        # The assignment that the proxy uses, and the one that is in the state file.
        self.assignment = self._stored = _read_state_file(state_file)
        # The assignment that `choose` last computed, which may not be confirmed yet, its inputs, and its time
        # by the event loop's clock.
        self._last_assignment = PortAssignment()
        self._last_inputs: tuple[list[routes.Front], str, dict[int, str]] | None = None
        self._last_chosen_at = 0.0

    def is_at_stale_address(self, address: str) -> bool:
        """Returns whether the proxy listens on an IP address other than `address`, the node's current one."""
        hosts = {addresses[0][0] for addresses in self.assignment.listening.values()}
        return not hosts <= {address, *WILDCARD_ADDRESSES}

    async def choose(
        self, fronts: Collection[routes.Front], address: str, pods: Iterable[core.Pod], *, is_bound: bool
    ) -> PortAssignment:
        """Returns where to serve the fronts.

        `address` is the node's IP address. `is_bound` means that a proxy is running, and listens as
        `self.assignment` says.
        """
        before = self.assignment
        now = asyncio.get_running_loop().time()
        front_list = list(fronts)
        inputs = (front_list, address, _host_ports(pods, address))
        is_loopback = ip_address(address).is_loopback
        # In a development cluster, several nodes share one machine, each with its own loopback address. One
        # of them also listens on 127.0.0.1 and ::1. The others keep trying to, in case that node stops.
        wants_retry = bool(before.unserved or before.moved or is_loopback)
        is_due = wants_retry and now > self._last_chosen_at + _TRY_AGAIN_S
        if is_bound and not is_due and self._last_assignment == before and self._last_inputs == inputs:
            return before
        known_fronts = {*before.listening, *before.unserved} if is_bound else set()
        for front in front_list:
            if not (is_loopback or front.target_port or front.name in known_fronts):
                # This new front will bind 0.0.0.0, which fails if the port is in use at any address. An agent
                # on this machine may be listening on it at 127.x.y.z, to serve a Service there.
                await ask_agents_to_free_port(ProxyPort(self._ports.preferred_port(front), "TCP", address))
        published = {port: "/".join(key) for port, key in self._published_ports().items()}
        assignment = await asyncio.to_thread(
            self._ports.choose, *inputs, before, is_bound=is_bound, published=published
        )
        self._last_assignment = assignment
        self._last_inputs = inputs
        self._last_chosen_at = now
        self._store(assignment)
        return assignment

    def confirm(self, assignment: PortAssignment) -> None:
        """Records that the proxy now listens as `assignment` says. Updates the Events and the firewall."""
        before, self.assignment = self.assignment, assignment
        for event in port_events(self._node, before, assignment):
            self._record_event(event)
        primary = (addresses[0] for addresses in assignment.listening.values())
        self._firewall.open_ports(
            frozenset(port for host, port in primary if not ip_address(host).is_loopback)
        )

    def end(self) -> None:
        """Records that the node has no proxy any more."""
        self.close()
        self._store(PortAssignment())
        self.confirm(PortAssignment())

    def close(self) -> None:
        """Releases this node's locks on the ports of 127.0.0.1 and ::1, so that another node can use them."""
        self._ports.close()

    def _store(self, assignment: PortAssignment) -> None:
        if assignment == self._stored:
            return
        try:
            self._state_file.parent.mkdir(mode=0o711, exist_ok=True)
            unfinished = self._state_file.with_suffix(".tmp")
            unfinished.write_text(json.dumps(asdict(assignment)))
            unfinished.replace(self._state_file)
            self._stored = assignment
        except OSError as error:
            log.warning("cannot note the proxy's ports for the next agent", why=error)


def listeners(fronts: Mapping[str, routes.Front], assignment: PortAssignment) -> dict[str, FrontListener]:
    """Returns the fronts that are served, each with its addresses.

    If a front without a `target_port` was moved, all such fronts get `moved_ports`, which maps the requested
    port to the actual one. With {443: 8443}, for example, a redirect to HTTPS names the port 8443.
    """
    served = {
        name: FrontListener(fronts[name], addresses)
        for name, addresses in assignment.listening.items()
        if name in fronts
    }
    on_node_ports = {name: each for name, each in served.items() if not each.front.target_port}
    ports = {each.front.port: each.addresses[0][1] for each in on_node_ports.values()}
    moved = {port: actual for port, actual in ports.items() if port != actual}
    if moved:
        for name, each in on_node_ports.items():
            front = routes.Front(moved_ports=moved)
            front.MergeFrom(each.front)
            served[name] = FrontListener(front, each.addresses)
    return served


def _read_state_file(state_file: Path) -> PortAssignment:
    # A power cut may have damaged the file. No proxy survives a power cut, so an empty assignment is right.
    with contextlib.suppress(OSError, ValueError, TypeError, KeyError, AttributeError):
        stored = json.loads(state_file.read_text())
        listening = {
            front: tuple((str(ip_address(host)), int(port)) for host, port in addresses)
            for front, addresses in stored["listening"].items()
            if addresses
        }
        moved = {front: why for front, why in stored["moved"].items() if front in listening}
        return PortAssignment(listening, dict(stored["unserved"]), moved)
    return PortAssignment()


def _host_ports(pods: Iterable[core.Pod], address: str) -> dict[int, str]:
    """Returns the pod, as NAMESPACE/NAME, of each TCP hostPort that is in use at the node's address."""
    return {
        port.hostPort: f"{pod.metadata.namespace}/{pod.metadata.name}"
        for pod in pods
        for port in long_running_ports(pod.spec)
        if port.hostPort
        and port.protocol in ("", "TCP")
        and port.hostIP in ("", address, *WILDCARD_ADDRESSES)
    }
