"""The flags of `orchestra agent`, and the functions that check and parse their values.

Each function raises UsageError for a bad value. Most imports are lazy, because agents run on machines with
little memory.
"""

from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING

from orchestra.base.addresses import HEALTH_PORT
from orchestra.base.errors import UsageError
from orchestra.cli.daemons.flag_sources import CONFIG
from orchestra.cli.flags import IMAGES, METRICS_LISTEN, NETWORK, REGISTRIES, Flag
from orchestra.security.auth.tokens import parse_join_string

if TYPE_CHECKING:
    from orchestra_agent.node.pressure import EvictionSignal


def valid_name(name: str) -> str:
    from orchestra.objects.names import dns_subdomain

    if problem := dns_subdomain(name):
        raise UsageError(f'the node name "{name}" is not valid: {problem}')
    return name


def valid_public_address(value: str) -> str:
    from orchestra.objects.network.sites import ENDPOINT_SYNTAX, public_host

    try:
        if value:
            public_host(value)
    except ValueError:
        raise UsageError(f'--public-address must be {ENDPOINT_SYNTAX}, not "{value}"') from None
    return value


def parse_addresses(values: Sequence[str]) -> tuple[str, ...]:
    from orchestra.aio.rpc.channel import check_address

    return tuple(check_address(address) for address in values if address)


def parse_eviction(values: list[str]) -> "dict[EvictionSignal, str]":
    from orchestra_agent.node.pressure import parse_thresholds

    return parse_thresholds(values)


def _check_labels(values: list[str]) -> None:
    """Validates --labels. A master would disconnect an agent that sent it an invalid label after a SIGHUP."""
    from orchestra.objects.names import label_value, qualified_name, self_assigned_node_label

    for key, value in parse_pairs("--labels", values).items():
        if problem := qualified_name(key) or label_value(value):
            raise UsageError(f'"{key}={value}" is not valid: {problem}')
        if problem := self_assigned_node_label(key):
            raise UsageError(problem)
        # An agent with other labels saves the memory for the list of names.
        if "orchestra" in key.lower():
            from orchestra.objects.own_names.problems import problem_of
            from orchestra.objects.own_names.usages import Usage, is_own_key

            problem = problem_of(Usage("", "label", "Node", key, value)) if is_own_key(key) else ""
            if problem:
                raise UsageError(f'"{key}={value}" is not valid: {problem}')


def parse_pairs(flag: str, values: list[str]) -> dict[str, str]:
    pairs = {}
    for word in values:
        key, equals, value = word.partition("=")
        if not key or not equals:
            raise UsageError(f'{flag} takes KEY=VALUE,..., got "{word}"')
        pairs[key] = value
    return pairs


def parse_quantities(flag: str, values: list[str]) -> dict[str, str]:
    from orchestra.objects.quantity import NANO, parse_quantity

    found = parse_pairs(flag, values)
    for name, text in found.items():
        try:
            amount = parse_quantity(text)
        except ValueError as error:
            raise UsageError(f"{flag} {name}: {error}") from None
        if "/" in name and (amount.nanos < 0 or amount.nanos % NANO):
            raise UsageError(f'{flag} {name}: an extended resource is counted in whole numbers, got "{text}"')
    return found


def parse_log_size(text: str, flag: str = "container-log-max-size") -> int:
    from orchestra.objects.quantity import parse_quantity

    try:
        size = parse_quantity(text).value()
    except ValueError as error:
        raise UsageError(f"--{flag}: {error}") from None
    if size < 1 << 16:
        raise UsageError(f"--{flag} must be at least 64Ki, got {text}")
    return size


def parse_port_range(text: str) -> tuple[int, int]:
    low, _, high = text.partition("-")
    try:
        first = int(low)
        last = int(high)
    except ValueError:
        raise UsageError(f'--port-range takes FIRST-LAST, got "{text}"') from None
    if not 1024 <= first <= last <= 65535:
        raise UsageError(f"--port-range must lie between 1024 and 65535, got {text}")
    return first, last


def valid_port(flag: str, port: int) -> int:
    if not 0 <= port < 1 << 16:
        raise UsageError(f"{flag} takes a port from 1 to 65535, or 0 for none, got {port}")
    return port


def parse_proxy_ports(values: list[str]) -> dict[int, int]:
    found: dict[int, int] = {}
    for pair in parse_pairs("--proxy-ports", values).items():
        if not all(text.isdecimal() and len(text) < 6 and 0 < int(text) < 1 << 16 for text in pair):
            raise UsageError(f'--proxy-ports takes two ports from 1 to 65535, got "{"=".join(pair)}"')
        if int(pair[1]) in found.values():
            raise UsageError(f"--proxy-ports gives port {pair[1]} twice")
        found[int(pair[0])] = int(pair[1])
    return found


# If a flag has a `pair_separator` such as "=", the file of --config may write the list ["a=b"] as {a: b}.
FLAGS = (
    CONFIG,
    Flag("name", "The node's name (default: the machine's host name).", check=valid_name),
    Flag(
        "master",
        "The masters' addresses (HOST:PORT,...). If given, they replace those in the join string.",
        type="list",
        default=["127.0.0.1:7070"],
        check=parse_addresses,
    ),
    Flag(
        "local-master",
        "The loopback address of a master on this machine (HOST:PORT), which is tried before those "
        "of --master. The node then works even while the machine has no network connection. The default of "
        "--address is not taken from this connection.",
        check=lambda address: parse_addresses([address]),
    ),
    Flag("data-dir", "The directory for logs and volumes of pods (default: ./orchestra-agent-NAME)."),
    Flag(
        "manifest-dir",
        "The directory with manifests of static pods (default: manifests in the data directory).",
    ),
    Flag(
        "container-log-max-size",
        "The maximum size of a container's log file before it is rotated.",
        default="10Mi",
        check=parse_log_size,
    ),
    Flag(
        "container-log-max-files",
        "The number of log files for each run of a container. While a client that follows the log has yet to "
        "read older ones, and the disk has room, up to 100 are kept.",
        type="int",
        default=5,
    ),
    Flag(
        "deleted-pod-log-max-age",
        "How long the node keeps the logs of a deleted pod. With 0, it keeps none.",
        type="duration",
        default=7 * 24 * 3600.0,
    ),
    Flag(
        "deleted-pod-log-max-size",
        "The maximum size of the logs of all deleted pods on the node.",
        default="256Mi",
        check=partial(parse_log_size, flag="deleted-pod-log-max-size"),
    ),
    Flag(
        "node-log-dir",
        "The folder in which log collectors find containers' logs, under pods/ and containers/, or none. A "
        "relative path starts at the data directory (default: /var/log if the agent runs as root with the "
        "data directory /var/lib/orchestra-agent, else none).",
    ),
    Flag(
        "kubelet-dir",
        "The folder that pods see as /var/lib/kubelet, for storage drivers and device plugins. A relative "
        "path starts at the data directory (default: /var/lib/kubelet if the agent runs as root with the "
        "data directory /var/lib/orchestra-agent, else kubelet).",
    ),
    Flag("address", "The node's address (default: the local address of its connection to the master)."),
    Flag(
        "public-address",
        "The IP address or DNS name at which other sites reach this machine through NAT, as for a cloud VM "
        "or with dynamic DNS. It becomes the node's ExternalIP or ExternalDNS. Add :PORT if another UDP port "
        "is forwarded to WireGuard's port 7072.",
        check=valid_public_address,
    ),
    Flag(
        "capacity",
        "The node's capacity, also of extended resources (cpu=4,memory=8Gi,pods=110,example.com/dongle=2; "
        "default: the machine's).",
        type="list",
        pair_separator="=",
        check=partial(parse_quantities, "--capacity"),
    ),
    Flag(
        "reserved",
        "The part of the capacity that is reserved for the system (cpu=500m,memory=512Mi).",
        type="list",
        pair_separator="=",
        check=partial(parse_quantities, "--reserved"),
    ),
    Flag(
        "eviction-hard",
        "Thresholds below which pods are evicted, such as memory.available<200Mi,nodefs.available<15%. A "
        "signal that is not listed keeps its default: memory.available 15% (at most 100Mi), nodefs.available "
        "10% (at most 1Gi), nodefs.inodesFree 5% (at most 100000), pid.available 5% (at most 500).",
        type="list",
        pair_separator="<",
        check=parse_eviction,
    ),
    Flag("labels", "Labels of the node (k=v,...).", type="list", pair_separator="=", check=_check_labels),
    Flag(
        "runtime",
        "How pods are isolated: Linux namespaces, or plain processes (host). auto prefers namespaces.",
        default="auto",
        choices=("auto", "host", "namespaces"),
    ),
    NETWORK,
    Flag(
        "host-network",
        "Where hostNetwork pods run. machine: in the machine's network. namespace: in a separate network "
        "namespace for this node. `orchestra up` uses such namespaces so that nodes on one machine have "
        "their own ports.",
        default="machine",
        choices=("machine", "namespace"),
    ),
    IMAGES,
    REGISTRIES,
    Flag(
        "join",
        "The join string that `orchestra token create` prints (default: $ORCHESTRA_JOIN). It is not needed "
        "again once the node has joined.",
        check=parse_join_string,
    ),
    Flag("token", "The same as --join.", check=parse_join_string),
    # Where pods get no IP addresses of their own, as with --network=host, they share the node's network. The
    # agent then picks a free port for each containerPort that has no hostPort, so that replicas on one node
    # do not collide. This is an Orchestra feature, and not Kubernetes' `hostNetwork`.
    Flag(
        "port-range",
        "Where pods get no IP addresses of their own (see --network): the range of the node's ports that are "
        "assigned to their containerPorts (FIRST-LAST).",
        default="10000-19999",
        check=parse_port_range,
    ),
    Flag(
        "proxy-ports",
        "Serve Ingresses and Gateways on other ports of this node. With 80=8000,443=8001, their port 80 is "
        "served on 8000, and 443 on 8001.",
        type="list",
        pair_separator="=",
        check=parse_proxy_ports,
    ),
    Flag(
        "max-container-restart-period",
        "The maximum delay before a failing container is restarted.",
        type="duration",
        default=300.0,
    ),
    METRICS_LISTEN,
    Flag(
        "health-port",
        "The port for load balancers' /healthz, as with kube-proxy. 0 disables it, and also "
        "kube-proxy's status port 10249, which the agent otherwise serves.",
        type="int",
        default=HEALTH_PORT,
        check=lambda port: valid_port("--health-port", port),
    ),
    Flag(
        "kubelet-port",
        "The port of the kubelet's API, at which Prometheus and metrics-server scrape the node. 0 closes it. "
        "If it is taken, the agent uses a free port from 10270 to 10299.",
        type="int",
        default=10250,
        check=lambda port: valid_port("--kubelet-port", port),
    ),
    Flag(
        "shutdown-grace-period",
        "How long the shutdown of the machine waits for pods to end.",
        type="duration",
        default=60.0,
    ),
    Flag(
        "shutdown-grace-period-critical-pods",
        "The part of --shutdown-grace-period for pods with system-* priority classes, which stop last.",
        type="duration",
        default=10.0,
    ),
    Flag(
        "reboot-command",
        "The command that reboots this machine for `orchestra node reboot`, or none (default: "
        "systemctl reboot if the agent runs as a systemd unit, else none).",
    ),
    Flag("stop-pods", "Stop the pods when the agent stops.", type="bool"),
    Flag(
        "stop-pods-grace-period",
        "The longest time that --stop-pods gives a pod to exit. A shorter terminationGracePeriodSeconds "
        "takes precedence.",
        type="duration",
        default=3.0,
    ),
    Flag(
        "reset",
        "Stop the agent's pods and remove all its data but persistent volumes, then exit. It needs "
        "the --name or --data-dir with which the agent ran, and the agent must not be running.",
        type="bool",
    ),
    Flag("with-parent", "Stop when standard input is closed.", type="bool"),
)
