"""Defines Purpose, which says what a machine is meant to run and so what counts as a fault there."""

from collections.abc import Mapping
from dataclasses import field
from typing import Final, NamedTuple

from orchestra.base.addresses import API_PORT, PEER_PORT
from orchestra.base.records import dataclass
from orchestra.hosts.services.layout import AGENT, DATA_DIRS, INSTALL_DIR, MASTER


class Port(NamedTuple):
    """A port that a role listens on."""

    protocol: str
    number: int
    role: str
    use: str

    def __str__(self) -> str:
        return f"{self.protocol.upper()} port {self.number}"


TUNNEL: Final = Port("udp", 4789, AGENT, "the pods' VXLAN tunnel")
WEB_PORTS: Final = (
    Port("tcp", 80, AGENT, "the proxy of routes"),
    Port("tcp", 443, AGENT, "the proxy of routes"),
)


@dataclass(frozen=True)
class Purpose:
    """The roles that a machine is meant to have, and their flags."""

    roles: frozenset[str] = frozenset((MASTER, AGENT))
    # The roles that are installed already, so that it is no fault if their ports are in use.
    installed: frozenset[str] = frozenset()
    # The flags of each role, by name.
    flags: Mapping[str, Mapping[str, object]] = field(default_factory=dict)

    def flag(self, role: str, name: str) -> str:
        return str(self.flags.get(role, {}).get(name) or "")

    @property
    def api(self) -> Port:
        return self._master_port("listen", API_PORT, "the master's API")

    @property
    def peer(self) -> Port:
        return self._master_port("peer-listen", PEER_PORT, "the traffic between masters")

    def _master_port(self, flag: str, default: int, use: str) -> Port:
        number = self.flag(MASTER, flag).rpartition(":")[2]
        is_port = number.isdecimal() and 0 < int(number) < 1 << 16
        return Port("tcp", int(number) if is_port else default, MASTER, use)

    @property
    def has_pod_network(self) -> bool:
        return AGENT in self.roles and self.flag(AGENT, "network") != "host"

    @property
    def new_ports(self) -> list[Port]:
        """The ports of the roles that are not installed yet, which have to be free."""
        ports = (self.api, self.peer, TUNNEL) if self.has_pod_network else (self.api, self.peer)
        return [port for port in ports if port.role in self.roles - self.installed]

    def data(self, role: str) -> str:
        """Returns the data directory of a role."""
        return self.flag(role, "data-dir") or DATA_DIRS[role]

    @property
    def folders(self) -> tuple[str, ...]:
        """The folders whose disks the doctor examines."""
        return (INSTALL_DIR, self.data(MASTER), self.data(AGENT))
