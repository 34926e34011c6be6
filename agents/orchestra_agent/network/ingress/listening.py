"""Keeps track of where a node's proxy listens, and tells the firewall, users and the next agent."""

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
from orchestra_agent.network.fallback.loopback_block import ask_agents_to_free_port
from orchestra_agent.network.ingress.haproxy.desired import Listener
from orchestra_agent.network.ingress.ports import EVERYWHERE, Choice, Ports
from orchestra_agent.network.ingress.reports import port_events
from orchestra_agent.network.routing.firewall import FirewallMonitor
from orchestra_agent.network.services.endpoints import ProxyPort
from orchestra_agent.pod_model.lifecycle.instructions import RecordEvent
from orchestra_agent.settings import AgentSettings

log = get_logger("agent.proxy")

# Taken ports are polled, because the kernel has no notification for a socket that closes.
_TRY_AGAIN_S: Final = 0.9


class Listening:
    """The ports of a node's proxy. Call `choose`, have the proxy follow, and then call `confirm`.

    `notes` is a file in which the next agent finds which ports are the proxy's own.
    """

    def __init__(
        self,
        settings: AgentSettings,
        notes: Path,
        firewall: FirewallMonitor,
        say: Callable[[RecordEvent], None],
    ) -> None:
        self._node = settings.name
        self._ports = Ports(settings.proxy_ports)
        self._notes = notes
        self._firewall = firewall
        self._say = say
        self.choice = self._noted = _read(notes)
        # The choice that was confirmed last, with what it was made from and when.
        self._last: tuple[Choice, object, float] = (Choice(), None, 0.0)

    def is_elsewhere(self, address: str) -> bool:
        """Returns whether the proxy listens at an address that is not the node's any more."""
        return not {found[0][0] for found in self.choice.listening.values()} <= {address, *EVERYWHERE}

    async def choose(
        self, fronts: Collection[routes.Front], address: str, pods: Iterable[core.Pod], *, is_bound: bool
    ) -> Choice:
        """Returns where to serve the fronts. `is_bound` says that a proxy listens as `choice` says."""
        before = self.choice
        now = asyncio.get_running_loop().time()
        given = (list(fronts), address, _host_ports(pods, address))
        is_local = ip_address(address).is_loopback
        # On loopback, the node that serves localhost may have ended.
        is_due = bool(before.unserved or before.moved or is_local) and now > self._last[2] + _TRY_AGAIN_S
        if is_bound and not is_due and self._last[:2] == (before, given):
            return before
        known = {*before.listening, *before.unserved} if is_bound else set()
        for front in given[0]:
            if not (is_local or front.target_port or front.name in known):
                await ask_agents_to_free_port(ProxyPort(self._ports.own_port(front), "TCP", address))
        choice = await asyncio.to_thread(self._ports.choose, *given, before, is_bound=is_bound)
        self._last = choice, given, now
        self._note(choice)
        return choice

    def confirm(self, choice: Choice) -> None:
        """Notes that the proxy listens as a choice says."""
        before, self.choice = self.choice, choice
        for event in port_events(self._node, before, choice):
            self._say(event)
        first = (found[0] for found in choice.listening.values() if not ip_address(found[0][0]).is_loopback)
        self._firewall.open_ports(frozenset(port for _, port in first))

    def end(self) -> None:
        """Notes that the node has no proxy any more."""
        self.close()
        self._note(Choice())
        self.confirm(Choice())

    def close(self) -> None:
        """Gives up what this agent holds for the proxy."""
        self._ports.close()

    def _note(self, choice: Choice) -> None:
        if choice == self._noted:
            return
        try:
            self._notes.parent.mkdir(mode=0o711, exist_ok=True)
            unfinished = self._notes.with_suffix(".tmp")
            unfinished.write_text(json.dumps(asdict(choice)))
            unfinished.replace(self._notes)
            self._noted = choice
        except OSError as error:
            log.warning("cannot note the proxy's ports for the next agent", why=error)


def listeners(fronts: Mapping[str, routes.Front], choice: Choice) -> dict[str, Listener]:
    """Returns the fronts that are served. Those of the nodes say where the node has its moved ports."""
    served = {name: Listener(fronts[name], at) for name, at in choice.listening.items() if name in fronts}
    of_nodes = {name: each for name, each in served.items() if not each.front.target_port}
    ports = {each.front.port: each.addresses[0][1] for each in of_nodes.values()}
    moved = {port: actual for port, actual in ports.items() if port != actual}
    for name, each in of_nodes.items() if moved else ():
        front = routes.Front(moved_ports=moved)
        front.MergeFrom(each.front)
        served[name] = Listener(front, each.addresses)
    return served


def _read(notes: Path) -> Choice:
    # A power cut may have damaged the file. No proxy runs then, and the ports are chosen again.
    with contextlib.suppress(OSError, ValueError, TypeError, KeyError, AttributeError):
        noted = json.loads(notes.read_text())
        listening = {
            front: tuple((str(ip_address(host)), int(port)) for host, port in found)
            for front, found in noted["listening"].items()
            if found
        }
        moved = {front: why for front, why in noted["moved"].items() if front in listening}
        return Choice(listening, dict(noted["unserved"]), moved)
    return Choice()


def _host_ports(pods: Iterable[core.Pod], address: str) -> dict[int, str]:
    return {
        port.hostPort: f"{pod.metadata.namespace}/{pod.metadata.name}"
        for pod in pods
        for port in long_running_ports(pod.spec)
        if port.hostPort and port.protocol in ("", "TCP") and port.hostIP in ("", address, *EVERYWHERE)
    }
