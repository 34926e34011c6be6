"""The settings of a master, and the addresses derived from them."""

from collections.abc import Mapping
from dataclasses import field
from pathlib import Path
from typing import TYPE_CHECKING

from orchestra.base.addresses import LOCAL_API_HOST
from orchestra.base.records import dataclass
from orchestra.master.backups.settings import BackupSettings
from orchestra.objects.network.https import AcmeSettings
from orchestra.objects.network.ranges import ClusterRanges
from orchestra.objects.pods.fencing import LEASE_MS
from orchestra.security.access.filters.audit import AuditSettings
from orchestra.security.auth.limits import CallerLimits
from orchestra.security.auth.tokens import JoinString
from orchestra.store.kv.etcd_access import OPEN_ACCESS, EtcdAccess

if TYPE_CHECKING:
    from orchestra.control.node_autoscaler.shapes import Shape
    from orchestra.objects.nodes.maintenance_windows import Window

# How often an idle etcd watch is told of progress; etcd's default.
PROGRESS_SECONDS = 600.0
# A cluster with fewer nodes leaves most of one core idle.
SPLIT_NODES = 250
HISTORY_SECONDS = 30.0
# These can be listened on, but not connected to from other machines.
_WILDCARDS = ("0.0.0.0", "[::]", "::", "*")


@dataclass(frozen=True, slots=True)
class DemandSettings:
    """The program that adds and removes nodes, and the shapes that it can provide."""

    command: tuple[str, ...]
    shapes: "tuple[Shape, ...]"
    # How long a node has to be unneeded before it is drained.
    idle_seconds: float
    # How long the program may run, an ordered node may take to join, and a drain may last.
    timeout_seconds: float


@dataclass(frozen=True, slots=True)
class MaintenanceSettings:
    """What the leader does unasked. reboot_window: None for any time. rebalance_seconds: 0 for never."""

    auto_reboot: bool = False
    reboot_window: "Window | None" = None
    rebalance_seconds: float = 0
    demand: DemandSettings | None = None


@dataclass(frozen=True, slots=True)
class MasterSettings:
    """All settings of a master.

    advertise: the API address for other machines, "" for that in `listen`. initial_cluster: peer addresses by
    name, for a new cluster of several masters. join: API addresses of running masters. etcd: client addresses
    of an etcd cluster, empty for the embedded store. node_eviction_grace_ms: how long a node keeps its pods
    after its agent's stream closed. node_lease_ms: how long an agent without a master runs pods that must
    never run twice. ranges: what the flags ask for.

    insecure: a new cluster is an open one. key_file: None on etcd, if the keys are to be kept there.
    founding_token: the secret that the masters of `initial_cluster` share. tls_names: more names and
    addresses for the certificate. trusts_local: the peer rule holds.
    """

    name: str
    data_dir: Path
    listen: str
    node_eviction_grace_ms: int
    node_lease_ms: int = LEASE_MS
    advertise: str = ""
    peer_listen: str = ""
    peer_advertise: str = ""
    initial_cluster: Mapping[str, str] = field(default_factory=dict)
    initial_cluster_token: str = ""
    join: tuple[str, ...] = ()
    learner: bool = False
    etcd_listen: str = ""
    progress_seconds: float = PROGRESS_SECONDS
    metrics_listen: str = ""
    etcd: tuple[str, ...] = ()
    etcd_access: EtcdAccess = OPEN_ACCESS
    ranges: ClusterRanges = field(default_factory=ClusterRanges)
    maintenance: MaintenanceSettings = field(default_factory=MaintenanceSettings)
    insecure: bool = False
    key_file: Path | None = None
    join_string: JoinString | None = None
    founding_token: str = field(default="", repr=False)
    tls_names: tuple[str, ...] = ()
    # The HOST:PORT for kubeconfigs, which leads to a working master; "" if the cluster has none.
    cluster_address: str = ""
    # The addresses that one ready master holds at a time. See `virtual_ip.py`.
    virtual_ips: tuple[str, ...] = ()
    trusts_local: bool = True
    caller_limits: CallerLimits = field(default_factory=CallerLimits)
    audit: AuditSettings = field(default_factory=AuditSettings)
    backups: BackupSettings | None = None
    acme: AcmeSettings | None = None
    # How many processes the master runs as, or 0 for as many as suit the machine (`--processes=auto`).
    processes: int = 1
    # The master is one process until the cluster has this many nodes.
    split_nodes: int = SPLIT_NODES
    # How often the leader samples what pods and nodes use, or 0 for never.
    history_seconds: float = HISTORY_SECONDS

    def api_address(self, port: int) -> str:
        """The API address for other machines, "" if it is not known. port: the API server's."""
        if self.advertise:
            return self.advertise
        return "" if is_wildcard(self.listen) else f"{host_of(self.listen)}:{port}"

    @property
    def further_hosts(self) -> tuple[str, ...]:
        """The hosts at which the API listens apart from `listen`, on the same port, so that pods reach it."""
        return (LOCAL_API_HOST,) if host_of(self.listen) in ("127.0.0.1", "localhost") else ()

    def etcd_address(self, port: int) -> str:
        """The address of etcd's API for other machines, "" if it is not known. port: its own."""
        if not is_wildcard(self.etcd_listen):
            return f"{host_of(self.etcd_listen)}:{port}"
        return f"{host_of(self.advertise)}:{port}" if self.advertise else ""


def host_of(address: str) -> str:
    """HOST of HOST:PORT."""
    return address.rpartition(":")[0]


def is_wildcard(address: str) -> bool:
    """Whether an address means all interfaces of the machine."""
    return host_of(address) in _WILDCARDS
