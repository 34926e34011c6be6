"""The settings of a node's agent."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from orchestra.security.auth.tokens import JoinString
from orchestra_agent.node.pressure import EvictionSignal

# Below Kubernetes' node ports (30000-32767) and Linux' ephemeral ports (32768-60999).
PORT_RANGE_DEFAULT = (20_000, 29_999)


@dataclass(frozen=True, slots=True)
class AgentSettings:
    """The settings of one agent."""

    # The name of the Node object.
    name: str
    # HOST:PORT of each known master.
    masters: Sequence[str]
    data_dir: Path
    # The node's IP address. With "", the agent uses the source address of its route to the masters.
    address: str = "127.0.0.1"
    # The address at which other sites reach this machine, as HOST or HOST:PORT, if it is not `address`.
    public_address: str = ""
    # The loopback HOST:PORT of a master on this machine, or "". It is dialled before `masters`, but does not
    # determine the node's address.
    local_master: str = ""
    # Overrides measured values, as in `{"cpu": "4", "memory": "8Gi", "pods": "110"}`.
    capacity: Mapping[str, str] = field(default_factory=dict)
    # The part of the capacity that is not allocatable to pods, as in `{"cpu": "500m", "memory": "1Gi"}`.
    reserved: Mapping[str, str] = field(default_factory=dict)
    labels: Mapping[str, str] = field(default_factory=dict)
    # How containers are isolated: `namespaces` (Linux namespaces), `host` (plain processes), or `auto`, which
    # tries namespaces first.
    runtime: str = "auto"
    # The value of --join, with which the node requests its certificate.
    join: JoinString | None = None
    # Whether a node without `join` requests its certificate without a token, from a master on its own
    # machine. This has an effect only if all `masters` are loopback addresses.
    joins_locally: bool = False
    # On a node where pods get no IP addresses of their own, the agent maps each containerPort to a free port
    # of the node. It picks the port from this range, which has to be outside the kernel's ephemeral range.
    port_range: tuple[int, int] = PORT_RANGE_DEFAULT
    # Whether SIGTERM and SIGINT stop the pods too. Otherwise the pods keep running, and the next agent with
    # this data directory takes them over.
    stop_pods_on_exit: bool = False
    # Whether it is an agent of `orchestra up`, which shares its machine with the cluster's other nodes.
    is_local: bool = False
    # The longest grace period of a pod that stops because of `stop_pods_on_exit`.
    exit_grace_seconds: float = 3.0
    # The time for stopping all pods when the machine shuts down.
    shutdown_seconds: float = 60.0
    # The part of `shutdown_seconds` that is reserved for critical pods, which stop last.
    shutdown_critical_seconds: float = 10.0
    # If no new agent starts within this time after the agent was killed, the spawner kills the containers. A
    # negative value means never. None means 15 s with `stop_pods_on_exit`, and otherwise never.
    linger_seconds: float | None = None
    # The working directory of containers that specify none. With "", each gets a private directory.
    working_directory: str = ""
    # The back-off between restarts of a crashing container, with Kubernetes' defaults: the first delay, the
    # longest delay, and how long a container has to run for the delay to be reset.
    backoff_initial_ms: int = 10_000
    backoff_max_ms: int = 300_000
    backoff_reset_ms: int = 600_000
    # The folder of static pods. None means `manifests` in the data directory.
    manifest_dir: Path | None = None
    # The agent saves its pods' specs on disk. After a reboot, it starts those pods if it reaches no master
    # within this time.
    master_wait_seconds: float = 5.0
    # Log rotation for each container: five files of 10 MiB.
    log_bytes_max: int = 10 << 20
    log_files_max: int = 5
    # The limits for the logs of all deleted pods together. With an age of 0, none are kept.
    deleted_log_seconds_max: float = 7 * 24 * 3600.0
    deleted_log_bytes_max: int = 256 << 20
    # The directory for container logs, such as /var/log, where collectors such as Fluent Bit look for them.
    # None keeps the logs in the pods' directories.
    node_log_dir: Path | None = None
    # The folder that pods see as /var/lib/kubelet. None means `kubelet` in the data directory.
    kubelet_dir: Path | None = None
    # Where a member of the mesh saves its nftables table, for `orchestra service guard` at the next boot.
    guard_file: Path | None = None
    # HOST:PORT at which to serve Prometheus metrics. With "", the code for metrics is not even imported.
    metrics_listen: str = ""
    # The limit on the processes and threads of one pod, or 0 for no limit.
    pod_pids_max: int = 4096
    # Eviction thresholds, as in `{EvictionSignal.MEMORY: "100Mi"}`. The defaults are in node/pressure.py.
    eviction: Mapping[EvictionSignal, str] = field(default_factory=dict)
    # The interval between checks of those thresholds.
    pressure_interval_seconds: float = 5.0
    # How long a pressure condition stays on the Node after its cause has ended.
    pressure_transition_seconds: float = 300.0
    # The flag --network: `auto` (route directly between nodes where that works), `vxlan` (always tunnel
    # between nodes) or `host` (pods get no IP addresses of their own, and use the node's).
    network: str = "auto"
    # The flag --host-network=namespace: hostNetwork pods share a network namespace that has the node's
    # address, instead of running in the machine's network. It is for nodes that share a machine.
    has_host_namespace: bool = False
    # The command that reboots the machine when the masters request it. Empty means never to reboot.
    reboot_command: Sequence[str] = ()
    # If true, no images are pulled, and containers run the machine's own programs.
    ignores_images: bool = False
    # The file that configures access to image registries.
    registries: Path = Path("/etc/orchestra/registries.yaml")
    # Overrides the ports at which this node serves Ingresses and Gateways: `{80: 8000}` serves the routes of
    # port 80 at port 8000.
    proxy_ports: Mapping[int, int] = field(default_factory=dict)
    # The port at which load balancers check whether the node serves Services, or 0 for none.
    health_port: int = 0
    # The port at which the node serves the kubelet's API, or 0 for none.
    kubelet_port: int = 0
