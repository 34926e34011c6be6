"""The settings of an agent."""

from collections.abc import Mapping, Sequence
from dataclasses import field
from pathlib import Path

from orchestra.base.records import dataclass
from orchestra.security.auth.tokens import JoinString
from orchestra_agent.node.pressure import Signal

# Below Kubernetes' node ports (30000-32767) and Linux' ephemeral ports (32768-60999).
PORT_RANGE_DEFAULT = (20_000, 29_999)


@dataclass(frozen=True, slots=True)
class AgentSettings:
    """The settings of one agent.

    masters: HOST:PORT of each known master.
    joins_locally: without a join string, ask masters on this machine for a certificate before registering.
    address: where this node's pods and node ports answer; "" for the source address towards the masters.
    capacity: overrides measured values, as in `{"cpu": "4", "memory": "8Gi", "pods": "110"}`.
    reserved: the part of the capacity that pods cannot have, as in `{"cpu": "500m", "memory": "1Gi"}`.
    runtime: `namespaces`, `host`, or `auto`, which tries namespaces first.
    network: `auto`, `vxlan` or `host`, as the flag --network.
    port_range: for pods on the node's network. It has to be outside the kernel's ephemeral range.
    stop_pods_on_exit: SIGTERM and SIGINT stop the pods too. Otherwise they keep running, and the next agent
    of this data directory takes them over.
    exit_grace_seconds: the longest grace period of a pod then.
    shutdown_seconds: for stopping all pods when the machine shuts down. Critical pods stop last and have
    shutdown_critical_seconds of it.
    reboot_command: reboots the machine when the masters order it; empty if this agent may not.
    linger_seconds: how long containers outlive a killed agent; negative for any time. None: 15 s with
    stop_pods_on_exit, otherwise any time.
    working_directory: of containers without one; "" for a private directory of the container.
    backoff_*: of crash loops, with Kubernetes' defaults.
    manifest_dir: the folder of static pods; None for `manifests` in the data directory.
    master_wait_seconds: how long a booted node waits for a master before it starts its stored pods.
    log_bytes_max, log_files_max: of each container; five files of 10 MiB.
    node_log_dir: where log shippers find containers' logs; None keeps them in the pods' directories.
    metrics_listen: HOST:PORT for Prometheus; "" for no metrics, whose code is not imported then.
    health_port: where load balancers ask whether the node serves Services; 0 for nowhere.
    pod_pids_max: processes and threads of one pod; 0 for no limit.
    eviction: pressure thresholds, as in `{Signal.MEMORY: "100Mi"}`; the defaults are in node/pressure.py
    pressure_interval_seconds: between two checks. pressure_transition_seconds: how long a pressure condition
    outlasts its cause.
    proxy_ports: the ports of the node at which the proxy serves those of routes, as in `{80: 8000}`.
    """

    name: str
    masters: Sequence[str]
    data_dir: Path
    address: str = "127.0.0.1"
    capacity: Mapping[str, str] = field(default_factory=dict)
    reserved: Mapping[str, str] = field(default_factory=dict)
    labels: Mapping[str, str] = field(default_factory=dict)
    runtime: str = "auto"
    join: JoinString | None = None
    joins_locally: bool = False
    port_range: tuple[int, int] = PORT_RANGE_DEFAULT
    stop_pods_on_exit: bool = False
    exit_grace_seconds: float = 3.0
    shutdown_seconds: float = 60.0
    shutdown_critical_seconds: float = 10.0
    linger_seconds: float | None = None
    working_directory: str = ""
    backoff_initial_ms: int = 10_000
    backoff_max_ms: int = 300_000
    backoff_reset_ms: int = 600_000
    manifest_dir: Path | None = None
    master_wait_seconds: float = 5.0
    log_bytes_max: int = 10 << 20
    log_files_max: int = 5
    node_log_dir: Path | None = None
    metrics_listen: str = ""
    pod_pids_max: int = 4096
    eviction: Mapping[Signal, str] = field(default_factory=dict)
    pressure_interval_seconds: float = 5.0
    pressure_transition_seconds: float = 300.0
    network: str = "auto"
    reboot_command: Sequence[str] = ()
    ignores_images: bool = False
    registries: Path = Path("/etc/orchestra/registries.yaml")
    proxy_ports: Mapping[int, int] = field(default_factory=dict)
    health_port: int = 0
