"""Describes what a machine is meant to run, and so which ports and folders have to be checked on it."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from orchestra.base.addresses import API_PORT, KUBELET_PORT, PEER_PORT
from orchestra.hosts.services.layout import AGENT, DATA_DIRS, INSTALL_DIR, MASTER
from orchestra.objects.network.sites import MESH_PORT


class RolePort(NamedTuple):
    """A port that a role listens on."""

    protocol: str
    number: int
    role: str
    # What needs the port, for messages such as "nginx has TCP port 80, which {use} needs".
    use: str

    def __str__(self) -> str:
        return f"{self.protocol.upper()} port {self.number}"


VXLAN_PORT: Final = RolePort("udp", 4789, AGENT, "the pods' VXLAN tunnel")
WIREGUARD_PORT: Final = RolePort("udp", MESH_PORT, AGENT, "the mesh between sites")
# The ports of a node's proxy, which messages call "the proxy of routes".
WEB_PORTS: Final = (
    RolePort("tcp", 80, AGENT, "the proxy of routes"),
    RolePort("tcp", 443, AGENT, "the proxy of routes"),
)


@dataclass(frozen=True)
class MachinePurpose:
    """The roles that a machine is meant to have, and the command-line flags of each role's daemon."""

    roles: frozenset[str] = frozenset((MASTER, AGENT))
    # The roles that are installed already. It is not a problem if their ports are in use.
    installed: frozenset[str] = frozenset()
    # The values of the flags, by role and by name, as in flags["master"]["data-dir"] for --data-dir.
    flags: Mapping[str, Mapping[str, object]] = field(default_factory=dict)

    def flag(self, role: str, name: str) -> str:
        """Returns the value of a role's flag, or "" if it is not set."""
        return str(self.flags.get(role, {}).get(name) or "")

    @property
    def api_port(self) -> RolePort:
        return self._master_port("listen", API_PORT, "the master's API")

    @property
    def peer_port(self) -> RolePort:
        return self._master_port("peer-listen", PEER_PORT, "the traffic between masters")

    @property
    def kubelet_port(self) -> RolePort:
        """The port of the kubelet's API. Its number is 0 if the agent keeps it closed."""
        number = str(self.flags.get(AGENT, {}).get("kubelet-port", ""))
        return RolePort(
            "tcp", int(number) if number.isdecimal() else KUBELET_PORT, AGENT, "the kubelet's API"
        )

    def _master_port(self, flag: str, default: int, use: str) -> RolePort:
        """Returns the port of the master's HOST:PORT flag, or the default if the flag has no valid port."""
        number = self.flag(MASTER, flag).rpartition(":")[2]
        is_port = number.isdecimal() and 0 < int(number) < 1 << 16
        return RolePort("tcp", int(number) if is_port else default, MASTER, use)

    @property
    def has_pod_network(self) -> bool:
        """Whether the machine is a node whose pods get their own addresses, instead of the host's network."""
        return AGENT in self.roles and self.flag(AGENT, "network") != "host"

    @property
    def ports_to_be_bound(self) -> list[RolePort]:
        """The ports that have to be free: those of the roles that are not installed yet.

        WEB_PORTS are left out, because a node can run without them. `edge.py` only warns if they are in use.
        """
        ports = [self.api_port, self.peer_port, self.kubelet_port]
        if self.has_pod_network:
            ports.append(VXLAN_PORT)
        return [port for port in ports if port.role in self.roles - self.installed]

    @property
    def ports_for_other_machines(self) -> list[RolePort]:
        """The ports that a cluster of several machines needs, and that the agent does not open itself."""
        ports = [self.api_port, self.peer_port] if MASTER in self.roles else []
        return [*ports, VXLAN_PORT] if self.has_pod_network else ports

    def data_dir(self, role: str) -> str:
        return self.flag(role, "data-dir") or DATA_DIRS[role]

    @property
    def folders(self) -> tuple[str, ...]:
        """The folders whose disks are checked: where Orchestra is installed, and the data directories."""
        return (INSTALL_DIR, self.data_dir(MASTER), self.data_dir(AGENT))
