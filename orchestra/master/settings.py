"""The settings of a master, and the addresses derived from them. Addresses are HOST:PORT."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING

from orchestra.base.addresses import LOCAL_API_HOST
from orchestra.features.backups.control.settings import BackupSettings
from orchestra.features.maintenance.control.settings import MaintenanceSettings
from orchestra.objects.network.ranges import ClusterRanges
from orchestra.objects.pods.fencing import SITE_CUT_TIMEOUT_MS
from orchestra.security.access.filters.audit import AuditSettings
from orchestra.security.auth.limits import CallerLimits
from orchestra.security.auth.tokens import JoinString
from orchestra.security.pki.acme_settings import AcmeSettings
from orchestra.store.kv.etcd_access import OPEN_ACCESS, EtcdAccess

if TYPE_CHECKING:
    from orchestra.features.node_autoscaler.shapes import NodeAutoscalerSettings
    from orchestra.security.access.oidc.settings import AuthenticationSettings

# The interval of progress notifications on an idle watch of the etcd API. It is etcd's default.
PROGRESS_SECONDS = 600.0
# The default interval at which resource usage is sampled for the charts of the dashboard.
HISTORY_SECONDS = 30.0
# These can be listened on, but not connected to from other machines.
_WILDCARDS = ("0.0.0.0", "[::]", "::", "*")


@dataclass(frozen=True, slots=True)
class MasterSettings:
    name: str
    data_dir: Path
    # The address on which the API listens.
    listen: str
    # These two are None unless their flags are given. `ControllerSettings` describes them.
    node_eviction_grace_ms: int | None = None
    node_lease_ms: int | None = None
    # How long a site of which no node is connected keeps its pods.
    site_cut_timeout_ms: int = SITE_CUT_TIMEOUT_MS
    # The least time that an agent has to answer a ping. With 0, the cluster's size decides.
    node_ping_timeout_ms: int = 0
    # The API address that other machines use, or "" for the address in `listen`.
    advertise: str = ""
    # Whether `advertise` is an IP address of this machine that the machine may lose (--follow-address).
    follows_address: bool = False
    # The address on which Raft listens for other masters ("" for none), and the address that they dial.
    peer_listen: str = ""
    peer_advertise: str = ""
    # The peer address of each master by name, for a new cluster of several masters.
    initial_cluster: Mapping[str, str] = field(default_factory=dict)
    # Gives clusters with the same `initial_cluster` different ids, as in etcd. It is not a secret.
    initial_cluster_token: str = ""
    # The API addresses of running masters, whose cluster this master joins at its first start.
    join: tuple[str, ...] = ()
    # Whether this master stays a non-voting Raft member after it has joined.
    learner: bool = False
    # The address on which the embedded store serves etcd's API, or "" for none.
    etcd_listen: str = ""
    # The interval of progress notifications on an idle watch of that API.
    progress_seconds: float = PROGRESS_SECONDS
    # The address on which Prometheus metrics are served, or "" for none.
    metrics_listen: str = ""
    # The client addresses of an external etcd cluster. Empty for the embedded store.
    etcd: tuple[str, ...] = ()
    # The TLS settings and credentials for that etcd. The default has neither.
    etcd_access: EtcdAccess = OPEN_ACCESS
    # The pod and Service address ranges that the flags request. Those in effect are read from the store.
    ranges: ClusterRanges = field(default_factory=ClusterRanges)
    maintenance: MaintenanceSettings = field(default_factory=MaintenanceSettings)
    # None turns the node autoscaler off.
    node_autoscaler: "NodeAutoscalerSettings | None" = None
    # Whether a new cluster is created without TLS and authentication. An existing cluster ignores it.
    insecure: bool = False
    # The file with this master's private key and the cluster's signing and encryption keys. With an external
    # etcd it may be None, and the cluster's keys are then stored in etcd.
    key_file: Path | None = None
    # The token with which this master joins a cluster, and the public key of that cluster's CA.
    join_string: JoinString | None = None
    # The secret by which the masters of `initial_cluster` authenticate each other at their first start.
    founding_token: str = field(default="", repr=False)
    # Additional host names and IP addresses for the serving certificate.
    tls_names: tuple[str, ...] = ()
    # The address for kubeconfigs: a DNS name of all masters, a load balancer or a virtual IP. "" for none.
    cluster_address: str = ""
    # Floating IP addresses, each of which is assigned to one ready master at a time.
    virtual_ips: tuple[str, ...] = ()
    # Whether callers on this machine need no credentials if they run as root or as the master's system user.
    trusts_local: bool = True
    # The OpenID Connect providers of this master's flags or file, or None if it has neither.
    authentication: "AuthenticationSettings | None" = None
    # The limits on each user's requests to the API.
    caller_limits: CallerLimits = field(default_factory=CallerLimits)
    audit: AuditSettings = field(default_factory=AuditSettings)
    backups: BackupSettings | None = None
    # The ACME server, such as Let's Encrypt, from which the masters order certificates.
    acme: AcmeSettings | None = None
    # How often the leader samples the resource usage of pods and nodes, or 0 for never.
    history_seconds: float = HISTORY_SECONDS

    def api_address(self, port: int) -> str:
        """Returns the API address for other machines, or "" if it is unknown. `port` is the bound port."""
        if self.advertise:
            return self.advertise
        return "" if is_wildcard(self.listen) else f"{host_of(self.listen)}:{port}"

    def local_api_address(self, port: int) -> str:
        """Returns the address at which a process on this machine reaches the API."""
        return f"{'127.0.0.1' if is_wildcard(self.listen) else host_of(self.listen)}:{port}"

    @property
    def further_hosts(self) -> tuple[str, ...]:
        """Additional hosts on which the API listens, so that pods reach a master that listens on loopback.

        In a pod, 127.0.0.1 is the pod itself. So the master also listens on LOCAL_API_HOST (127.77.255.1).
        Although that is a loopback address too, Orchestra gives pods a route that sends it to their node.
        """
        return (LOCAL_API_HOST,) if host_of(self.listen) in ("127.0.0.1", "localhost") else ()

    @property
    def shared_hosts(self) -> tuple[str, ...]:
        """The hosts at which clients reach any master: that of the cluster's address, and the virtual IPs."""
        return (host_of(self.cluster_address), *self.virtual_ips) if self.cluster_address else ()

    def etcd_address(self, port: int) -> str:
        """Returns the address of the etcd API for other machines, or "". `port` is the bound port."""
        if not is_wildcard(self.etcd_listen):
            return f"{host_of(self.etcd_listen)}:{port}"
        return f"{host_of(self.advertise)}:{port}" if self.advertise else ""


def host_of(address: str) -> str:
    """HOST of HOST:PORT."""
    return address.rpartition(":")[0]


def is_wildcard(address: str) -> bool:
    """Whether an address means all interfaces of the machine."""
    return host_of(address) in _WILDCARDS
