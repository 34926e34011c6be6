"""What the leader knows of the cluster when it plans a fault."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from orchestra.base.addresses import host_and_port, is_loopback
from orchestra.pb import core, storage
from orchestra.pb.faults_v1_holders_pb2 import Daemon
from orchestra.pb.mesh_v1_pb2 import Member


def node_party(name: str) -> str:
    return f"node/{name}"


def master_party(name: str) -> str:
    return f"master/{name}"


def party_text(party: str) -> str:
    """Returns "node NAME" or "master NAME"."""
    return party.replace("/", " ", 1)


def node_addresses(node: core.Node) -> list[str]:
    return [each.address for each in node.status.addresses if each.type in ("InternalIP", "ExternalIP")]


@dataclass(frozen=True)
class Master:
    name: str
    # HOST:PORT of its API, or "" if it advertises none; and those for Raft and the etcd API.
    api_address: str = ""
    other_addresses: Sequence[str] = ()
    is_voter: bool = True
    is_up: bool = True
    # None if it does not answer.
    daemon: Daemon | None = None

    def _endpoints(self) -> list[tuple[str, int]]:
        addresses = filter(None, (self.api_address, *self.other_addresses))
        return [host_and_port(each) for each in addresses if not each.startswith("unix:")]

    @property
    def hosts(self) -> list[str]:
        own = self.daemon.addresses if self.daemon else ()
        return list(dict.fromkeys((*(host for host, _ in self._endpoints()), *own)))

    @property
    def ports(self) -> list[int]:
        """Its API's port comes first."""
        own = self.daemon.ports if self.daemon else ()
        return list(dict.fromkeys((*own, *(port for _, port in self._endpoints()))))

    def shares_machine_with(self, node: core.Node) -> bool:
        """Whether it runs on a node's real machine. The processes of `orchestra up` count as separate."""
        addresses = node_addresses(node)
        has_address = not set(addresses).isdisjoint(self.hosts)
        if self.daemon is None:
            return has_address and not any(is_loopback(f"{each}:1") for each in addresses)
        if self.daemon.is_local or self.daemon.boot_id != node.status.nodeInfo.bootID:
            return False
        return has_address or any(is_loopback(f"{each}:1") for each in addresses)


@dataclass(frozen=True)
class Cluster:
    masters: Mapping[str, Master]
    nodes: Mapping[str, core.Node]
    # Whether the store is an external etcd, which one master is enough to serve.
    has_external_store: bool = False
    volumes: Sequence[storage.PersistentVolume] = ()
    classes: Sequence[storage.StorageClass] = ()
    mesh_members: Sequence[Member] = ()

    def machine_of(self, party: str) -> list[str]:
        """Returns a party, and then the others on its machine."""
        role, _, name = party.partition("/")
        if role == "node":
            node = self.nodes[name]
            others = [master_party(it.name) for it in self.masters.values() if it.shares_machine_with(node)]
        else:
            master = self.masters[name]
            others = [node_party(key) for key, node in self.nodes.items() if master.shares_machine_with(node)]
        return [party, *others]

    def masters_among(self, parties: Sequence[str]) -> list[Master]:
        return [each for each in self.masters.values() if master_party(each.name) in parties]

    def members_among(self, parties: Sequence[str]) -> list[Member]:
        wanted = set(parties)
        return [each for each in self.mesh_members if node_party(each.name) in wanted]

    def nodes_among(self, parties: Sequence[str]) -> list[core.Node]:
        wanted = set(parties)
        return [node for name, node in self.nodes.items() if node_party(name) in wanted]
