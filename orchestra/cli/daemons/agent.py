"""Implements `orchestra agent`, which runs a node: converts the flags to AgentSettings, and starts the agent.

The agent is Orchestra's equivalent of the kubelet and kube-proxy, and a "master" is a control plane server. A
"join string" is the output of `orchestra token create`: a bootstrap token, the cluster CA's public key and
the masters' addresses. `options` has an attribute for each flag's value, and `given_flags` names the flags
that were set explicitly. Most imports are lazy, because agents run on machines with little memory.
"""

import asyncio
import contextlib
import os
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from orchestra.base import log as logging
from orchestra.base.errors import UsageError
from orchestra.cli.command import Command
from orchestra.cli.daemons.flag_sources import CONFIG, FlagSources
from orchestra.cli.daemons.reloading import DaemonConfiguration
from orchestra.cli.flags import IMAGES, METRICS_LISTEN, NETWORK, REGISTRIES, Flag
from orchestra.cli.session import Session
from orchestra.security.auth.tokens import JOIN_VARIABLE, JoinString, is_join_string, parse_join_string

if TYPE_CHECKING:
    from orchestra_agent.node.pressure import EvictionSignal
    from orchestra_agent.settings import AgentSettings

# The initial delay of CrashLoopBackOff. It doubles with each further restart.
_RESTART_FIRST_MS = 10_000
# The flags that SIGHUP can change. The agent's components read them at each use, or are notified of a change.
RELOADABLE = (
    "labels",
    "eviction-hard",
    "registries",
    "container-log-max-size",
    "container-log-max-files",
    "shutdown-grace-period",
    "shutdown-grace-period-critical-pods",
)


def run_agent_command(session: Session) -> int:
    """Runs an agent until it is stopped, or with --reset removes its data. Returns the exit code."""
    if session.arguments:
        raise UsageError(f"agent takes no arguments, got {session.arguments[0]!r}")
    # Flags come from the command line, from environment variables, and from the file of --config.
    sources = FlagSources("agent", FLAGS, session.options, session.given_flags)
    if session.options.reset:
        from orchestra_agent.daemon.reset import reset
        from orchestra_agent.network.rootless import user_namespace

        options = sources.read().options
        # Raise the verbosity of -v by one level for a reset.
        logging.configure(options.v + 1)
        # A rootless agent's pods create files under subordinate uids, which can be deleted only from within
        # a user namespace that maps those uids. This enters one, and does nothing for root.
        user_namespace.enter_for(_data_dir(options))
        asyncio.run(reset(_data_dir(options), session.print_line, _node_log_dir(options)))
        return 0
    # `config.live` holds the current AgentSettings in its `value`. While the block `config.reloading()` runs,
    # SIGHUP reads the flags again and replaces that value.
    config = DaemonConfiguration(sources, settings_of, RELOADABLE)
    options = config.options
    if options.token and not is_join_string(options.token):
        # Only a warning: Orchestra 0.3.0 accepted any text here, and its command lines must keep working.
        session.warn("warning: --token is ignored: it takes the whole string of `orchestra token create`")
    from orchestra.aio.lifetime import run_until_stopped
    from orchestra_agent.main import run_agent
    from orchestra_agent.runtime.spawner.linux.process_tags import tag_as_relay

    # A master on this machine requires no credentials from local processes of root or of its own Unix user.
    # But the agent also opens connections for other users, as for port-forward, and they must not inherit
    # that trust. This call marks the agent's process, so that a master requires credentials from it.
    tag_as_relay(is_relay=True)
    if os.geteuid():
        from orchestra_agent.network.rootless.setup import enter_namespaces

        # A rootless agent needs Linux namespaces of its own.
        enter_namespaces(config.live.value)

    async def main(stop: asyncio.Event) -> int:
        async with config.reloading():
            await run_agent(config.live.value, stop, config.live)
        return 0

    # SIGINT and SIGTERM set `stop`. With --with-parent, so does the end of stdin, a pipe from the parent.
    return run_until_stopped(main, with_parent=options.with_parent)


def _node_name(options: Any) -> str:
    return options.name or os.uname().nodename.split(".")[0].lower()


def _data_dir(options: Any) -> Path:
    return Path(options.data_dir or f"./orchestra-agent-{_node_name(options)}").absolute()


def _node_log_dir(options: Any) -> Path | None:
    """Returns the directory in which log collectors such as Fluent Bit find containers' logs, or None.

    Only the agent that is installed as a system service writes to /var/log by default. Other agents may share
    the machine, or run in tests.
    """
    if options.node_log_dir:
        return None if options.node_log_dir == "none" else _data_dir(options) / str(options.node_log_dir)
    return Path("/var/log") if _is_system_service(options) else None


def _kubelet_dir(options: Any) -> Path | None:
    """Returns the folder that pods see as /var/lib/kubelet, or None for one in the data directory."""
    if options.kubelet_dir:
        return _data_dir(options) / str(options.kubelet_dir)
    return Path("/var/lib/kubelet") if _is_system_service(options) else None


def _is_system_service(options: Any) -> bool:
    """Whether the agent uses the system service's data directory, and is root outside any user namespace."""
    from orchestra.hosts.services.layout import AGENT, DATA_DIRS
    from orchestra_agent.node import user_ids

    return _data_dir(options) == Path(DATA_DIRS[AGENT]) and not user_ids.host_uid()


def settings_of(options: Any, given_flags: set[str]) -> "AgentSettings":
    """Validates the flags, and returns the settings that they describe.

    Raises: UsageError.
    """
    from orchestra_agent.settings import AgentSettings

    if options.container_log_max_files < 2:
        raise UsageError("--container-log-max-files must be at least 2")
    restart_max_ms = int(options.max_container_restart_period * 1000)
    if restart_max_ms < 1:
        raise UsageError("--max-container-restart-period must be at least 1ms")
    if options.shutdown_grace_period_critical_pods > options.shutdown_grace_period:
        raise UsageError("--shutdown-grace-period-critical-pods is a part of --shutdown-grace-period")
    name = _valid_name(_node_name(options))
    join = _join_string(options, given_flags)
    return AgentSettings(
        name=name,
        masters=_addresses(_masters(options, given_flags, join)),
        data_dir=_data_dir(options),
        address=options.address,
        local_master=options.local_master,
        capacity=_quantities("--capacity", options.capacity),
        reserved=_quantities("--reserved", options.reserved),
        metrics_listen=options.metrics_listen,
        health_port=_port("--health-port", options.health_port),
        kubelet_port=_port("--kubelet-port", options.kubelet_port),
        eviction=_thresholds(options.eviction_hard),
        labels=_parse_pairs("--labels", options.labels),
        runtime=options.runtime,
        network=options.network,
        has_host_namespace=_has_host_namespace(options),
        ignores_images=options.images == "ignore",
        registries=Path(options.registries).absolute(),
        manifest_dir=Path(options.manifest_dir).absolute() if options.manifest_dir else None,
        join=join,
        # Without a join string, still request a certificate if all masters are at loopback addresses.
        joins_locally=True,
        reboot_command=_reboot_command(options),
        port_range=_port_range(options.port_range),
        proxy_ports=_proxy_ports(options.proxy_ports),
        stop_pods_on_exit=options.stop_pods,
        exit_grace_seconds=options.stop_pods_grace_period,
        log_bytes_max=_log_size(options.container_log_max_size),
        log_files_max=options.container_log_max_files,
        node_log_dir=_node_log_dir(options),
        kubelet_dir=_kubelet_dir(options),
        backoff_initial_ms=min(_RESTART_FIRST_MS, restart_max_ms),
        backoff_max_ms=restart_max_ms,
        shutdown_seconds=options.shutdown_grace_period,
        shutdown_critical_seconds=options.shutdown_grace_period_critical_pods,
    )


def _has_host_namespace(options: Any) -> bool:
    if options.host_network == "machine":
        return False
    if not options.address.startswith("127.") or options.address.startswith("127.0.0."):
        raise UsageError(
            "--host-network=namespace is for nodes that share a machine: it needs a loopback --address "
            "outside of 127.0.0.0/24, such as 127.77.0.12"
        )
    return True


def _reboot_command(options: Any) -> Sequence[str]:
    import shlex

    from orchestra_agent.node.reboots import default_command

    text = options.reboot_command
    # --with-parent is set for the agents of `orchestra up`, which runs a whole cluster on the user's machine.
    # They must not reboot that machine.
    if options.with_parent or text == "none":
        return ()
    try:
        return tuple(shlex.split(text)) or default_command()
    except ValueError as error:
        raise UsageError(f"--reboot-command: {error}") from None


def _join_string(options: Any, given_flags: set[str]) -> JoinString | None:
    token = options.token if is_join_string(options.token) else ""
    text = options.join or token or os.environ.get(JOIN_VARIABLE, "")
    return parse_join_string(text) if text or "join" in given_flags else None


def _masters(options: Any, given_flags: set[str], join: JoinString | None) -> Sequence[str]:
    """Returns the masters' addresses: from --master, else the join string, else the agent's last run.

    The last run's addresses are not used if the node joined without a token at the default of --master.
    """
    from orchestra_agent.masters.identity.files import IdentityFiles

    from_flag: list[str] = options.master
    if "master" in given_flags:
        return from_flag
    if join is not None and join.masters:
        return join.masters
    # If the saved state is unreadable, fall back to the default of --master.
    with contextlib.suppress(OSError, ValueError):
        state = IdentityFiles(_data_dir(options)).load_state()
        # `joined_by` is the id of the token with which the node joined or, without a token, the value of
        # --master at that time. `from_flag` is the flag's default here.
        joined_at_default_without_token = state.joined_by == ",".join(from_flag)
        if state.masters and not joined_at_default_without_token:
            return state.masters.split(",")
    return from_flag


def _valid_name(name: str) -> str:
    from orchestra.objects.names import dns_subdomain

    if problem := dns_subdomain(name):
        raise UsageError(f'the node name "{name}" is not valid: {problem}')
    return name


def _addresses(values: Sequence[str]) -> tuple[str, ...]:
    from orchestra.aio.rpc.channel import check_address

    return tuple(check_address(address) for address in values if address)


def _thresholds(values: list[str]) -> "dict[EvictionSignal, str]":
    from orchestra_agent.node.pressure import parse_thresholds

    return parse_thresholds(values)


def _check_labels(values: list[str]) -> None:
    """Validates --labels. A master would disconnect an agent that sent it an invalid label after a SIGHUP."""
    from orchestra.objects.names import label_value, qualified_name, self_assigned_node_label

    for key, value in _parse_pairs("--labels", values).items():
        if problem := qualified_name(key) or label_value(value):
            raise UsageError(f'"{key}={value}" is not valid: {problem}')
        # This check rejects the labels that a node must not give itself.
        if problem := self_assigned_node_label(key):
            raise UsageError(problem)


def _parse_pairs(flag: str, values: list[str]) -> dict[str, str]:
    pairs = {}
    for word in values:
        key, equals, value = word.partition("=")
        if not key or not equals:
            raise UsageError(f'{flag} takes KEY=VALUE,..., got "{word}"')
        pairs[key] = value
    return pairs


def _quantities(flag: str, values: list[str]) -> dict[str, str]:
    from orchestra.objects.quantity import NANO, parse_quantity

    found = _parse_pairs(flag, values)
    for name, text in found.items():
        try:
            amount = parse_quantity(text)
        except ValueError as error:
            raise UsageError(f"{flag} {name}: {error}") from None
        # `nanos` is the amount in billionths, and NANO is a billion.
        if "/" in name and (amount.nanos < 0 or amount.nanos % NANO):
            raise UsageError(f'{flag} {name}: an extended resource is counted in whole numbers, got "{text}"')
    return found


def _log_size(text: str) -> int:
    from orchestra.objects.quantity import parse_quantity

    try:
        size = parse_quantity(text).value()
    except ValueError as error:
        raise UsageError(f"--container-log-max-size: {error}") from None
    if size < 1 << 16:
        raise UsageError(f"--container-log-max-size must be at least 64Ki, got {text}")
    return size


def _port_range(text: str) -> tuple[int, int]:
    low, _, high = text.partition("-")
    try:
        first = int(low)
        last = int(high)
    except ValueError:
        raise UsageError(f'--port-range takes FIRST-LAST, got "{text}"') from None
    if not 1024 <= first <= last <= 65535:
        raise UsageError(f"--port-range must lie between 1024 and 65535, got {text}")
    return first, last


def _port(flag: str, port: int) -> int:
    if not 0 <= port < 1 << 16:
        raise UsageError(f"{flag} takes a port from 1 to 65535, or 0 for none, got {port}")
    return port


def _proxy_ports(values: list[str]) -> dict[int, int]:
    found: dict[int, int] = {}
    for pair in _parse_pairs("--proxy-ports", values).items():
        if not all(text.isdecimal() and len(text) < 6 and 0 < int(text) < 1 << 16 for text in pair):
            raise UsageError(f'--proxy-ports takes two ports from 1 to 65535, got "{"=".join(pair)}"')
        if int(pair[1]) in found.values():
            raise UsageError(f"--proxy-ports gives port {pair[1]} twice")
        found[int(pair[0])] = int(pair[1])
    return found


# If a flag has a `pair_separator` such as "=", the file of --config may write the list ["a=b"] as {a: b}.
FLAGS = (
    CONFIG,
    Flag("name", "The node's name (default: the machine's host name).", check=_valid_name),
    Flag(
        "master",
        "The masters' addresses (HOST:PORT,...). If given, they replace those in the join string.",
        type="list",
        default=["127.0.0.1:7070"],
        check=_addresses,
    ),
    Flag(
        "local-master",
        "The loopback address of a master on this machine (HOST:PORT), which is tried before those "
        "of --master. The node then works even while the machine has no network connection. The default of "
        "--address is not taken from this connection.",
        check=lambda address: _addresses([address]),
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
        check=_log_size,
    ),
    Flag(
        "container-log-max-files",
        "The maximum number of log files for each run of a container.",
        type="int",
        default=5,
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
        "capacity",
        "The node's capacity, also of extended resources (cpu=4,memory=8Gi,pods=110,example.com/dongle=2; "
        "default: the machine's).",
        type="list",
        pair_separator="=",
        check=partial(_quantities, "--capacity"),
    ),
    Flag(
        "reserved",
        "The part of the capacity that is reserved for the system (cpu=500m,memory=512Mi).",
        type="list",
        pair_separator="=",
        check=partial(_quantities, "--reserved"),
    ),
    Flag(
        "eviction-hard",
        "Thresholds below which pods are evicted, such as memory.available<200Mi,nodefs.available<15%. A "
        "signal that is not listed keeps its default: memory.available 5% (at most 100Mi), nodefs.available "
        "10% (at most 1Gi), nodefs.inodesFree 5% (at most 100000), pid.available 5% (at most 500).",
        type="list",
        pair_separator="<",
        check=_thresholds,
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
    Flag("token", "The same as --join."),
    # Where pods get no IP addresses of their own, as with --network=host, they share the node's network. The
    # agent then picks a free port for each containerPort that has no hostPort, so that replicas on one node
    # do not collide. This is an Orchestra feature, and not Kubernetes' `hostNetwork`.
    Flag(
        "port-range",
        "Where pods get no IP addresses of their own (see --network): the range of the node's ports that are "
        "assigned to their containerPorts (FIRST-LAST).",
        default="10000-19999",
        check=_port_range,
    ),
    Flag(
        "proxy-ports",
        "Serve Ingresses and Gateways on other ports of this node. With 80=8000,443=8001, their port 80 is "
        "served on 8000, and 443 on 8001.",
        type="list",
        pair_separator="=",
        check=_proxy_ports,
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
        default=10256,
        check=lambda port: _port("--health-port", port),
    ),
    Flag(
        "kubelet-port",
        "The port of the kubelet's API, at which Prometheus and metrics-server scrape the node. 0 closes it. "
        "If it is taken, the agent uses a free port from 10270 to 10299.",
        type="int",
        default=10250,
        check=lambda port: _port("--kubelet-port", port),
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

COMMANDS = (
    Command(
        name="agent",
        summary="Run an agent: this machine becomes a node of the cluster and runs pods.",
        usage="[options]",
        flags=FLAGS,
        examples="""
    # On a Raspberry Pi, with the string that `orchestra token create` has printed
    orchestra agent --name pi-kitchen --join "$STRING" --labels place=kitchen

    # To remove the node from the cluster, run orchestra delete node pi-kitchen, and then on its machine
    orchestra agent --name pi-kitchen --reset
    """,
        # Unlike other commands, this one is called outside an event loop, and creates its own.
        run_standalone=run_agent_command,
    ),
)
