"""Implements `orchestra agent`: converts the flags to AgentSettings, and starts the agent.

Most imports are lazy, because agents run on machines with little memory.
"""

import contextlib
import os
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

from orchestra.base import log as logging
from orchestra.base.errors import UsageError
from orchestra.cli.command import Command
from orchestra.cli.daemons.agent_flags import (
    FLAGS,
    parse_addresses,
    parse_eviction,
    parse_log_size,
    parse_pairs,
    parse_port_range,
    parse_proxy_ports,
    parse_quantities,
    valid_name,
    valid_port,
    valid_public_address,
)
from orchestra.cli.daemons.flag_sources import FlagSources
from orchestra.cli.session import Session
from orchestra.security.auth.tokens import JOIN_VARIABLE, JoinString, parse_join_string

if TYPE_CHECKING:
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
    "deleted-pod-log-max-age",
    "deleted-pod-log-max-size",
    "shutdown-grace-period",
    "shutdown-grace-period-critical-pods",
)


def run_agent_command(session: Session) -> int:
    """Runs an agent until it is stopped, or with --reset removes its data. Returns the exit code."""
    if session.arguments:
        raise UsageError(f"agent takes no arguments, got {session.arguments[0]!r}")
    if os.geteuid():
        from orchestra.base.system.namespace_rules import enter_profile

        enter_profile()
    environment = dict(os.environ)
    sources = FlagSources("agent", FLAGS, session.options, session.given_flags)
    if session.options.reset:
        import asyncio

        from orchestra_agent.daemon.reset import reset
        from orchestra_agent.network.rootless import user_namespace

        options = sources.read().options
        logging.configure(options.v + 1)
        # A rootless agent's pods create files under subordinate uids, which can be deleted only from within
        # a user namespace that maps those uids. This enters one, and does nothing for root.
        user_namespace.enter_for(_data_dir(options))
        asyncio.run(reset(_data_dir(options), session.print_line, _node_log_dir(options)))
        return 0
    from asyncio import Event

    from orchestra.cli.daemons.reloading import DaemonConfiguration
    from orchestra_agent.node import user_ids

    user_ids.resume_after_exec()
    config = DaemonConfiguration(sources, settings_of, RELOADABLE)
    options = config.options
    from orchestra.aio.lifetime import run_restarting
    from orchestra.aio.supervisor import Escalation
    from orchestra_agent.agent import NamespacesAllowed
    from orchestra_agent.daemon.background_log import logging_in_background
    from orchestra_agent.main import run_agent
    from orchestra_agent.runtime.spawner.linux.process_tags import tag_as_relay

    # A master on this machine requires no credentials from local processes of root or of its own Unix user.
    # But the agent also opens connections for other users, as for port-forward, and they must not inherit
    # that trust. This call marks the agent's process, so that a master requires credentials from it.
    tag_as_relay(is_relay=True)
    if user_ids.host_uid():
        from orchestra_agent.network.rootless.setup import enter_namespaces

        enter_namespaces(config.live.value)

    if user_ids.agent_namespace.user:
        environment[user_ids.HOST_UID_VARIABLE] = str(user_ids.agent_namespace.user)

    async def main(stop: Event, escalation: Escalation) -> int:
        with logging_in_background():
            async with config.reloading() as reloader:
                await run_agent(config.live.value, stop, config.live, [reloader], escalation)
        return 0

    try:
        return run_restarting(main, environment, with_parent=options.with_parent)
    except NamespacesAllowed:
        session.warn("the machine allows namespaces now: starting the agent again")
        os.execve(sys.executable, [sys.executable, *sys.orig_argv[1:]], environment)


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


def _guard_file(options: Any) -> Path | None:
    """Returns the file that `orchestra service guard` loads, if the agent has the service's --config."""
    from orchestra.hosts.services.layout import AGENT, ServiceLayout
    from orchestra_agent.node import user_ids

    config = Path(options.config).absolute()
    layouts = (ServiceLayout(AGENT, root) for root in config.parents if not user_ids.host_uid())
    return next((each.guard_rules for each in layouts if each.config == config), None)


def _is_system_service(options: Any) -> bool:
    """Whether the agent uses the system service's data directory, and root has started it."""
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
    if options.deleted_pod_log_max_age < 0:
        raise UsageError("--deleted-pod-log-max-age must not be negative")
    restart_max_ms = int(options.max_container_restart_period * 1000)
    if restart_max_ms < 1:
        raise UsageError("--max-container-restart-period must be at least 1ms")
    if options.shutdown_grace_period_critical_pods > options.shutdown_grace_period:
        raise UsageError("--shutdown-grace-period-critical-pods is a part of --shutdown-grace-period")
    name = valid_name(_node_name(options))
    join = _join_string(options, given_flags)
    return AgentSettings(
        name=name,
        masters=parse_addresses(_masters(options, given_flags, join)),
        data_dir=_data_dir(options),
        address=options.address,
        public_address=valid_public_address(options.public_address),
        local_master=options.local_master,
        capacity=parse_quantities("--capacity", options.capacity),
        reserved=parse_quantities("--reserved", options.reserved),
        metrics_listen=options.metrics_listen,
        health_port=valid_port("--health-port", options.health_port),
        kubelet_port=valid_port("--kubelet-port", options.kubelet_port),
        eviction=parse_eviction(options.eviction_hard),
        labels=parse_pairs("--labels", options.labels),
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
        port_range=parse_port_range(options.port_range),
        proxy_ports=parse_proxy_ports(options.proxy_ports),
        stop_pods_on_exit=options.stop_pods,
        is_local=options.with_parent and options.address.startswith("127."),
        exit_grace_seconds=options.stop_pods_grace_period,
        log_bytes_max=parse_log_size(options.container_log_max_size),
        log_files_max=options.container_log_max_files,
        deleted_log_seconds_max=options.deleted_pod_log_max_age,
        deleted_log_bytes_max=parse_log_size(options.deleted_pod_log_max_size, "deleted-pod-log-max-size"),
        node_log_dir=_node_log_dir(options),
        kubelet_dir=_kubelet_dir(options),
        guard_file=_guard_file(options),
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
    # --with-parent is set for the agents of `orchestra up`, which must not reboot the user's machine.
    if options.with_parent or text == "none":
        return ()
    if not text:
        return default_command()
    try:
        return tuple(shlex.split(text)) or default_command()
    except ValueError as error:
        raise UsageError(f"--reboot-command: {error}") from None


def _join_string(options: Any, given_flags: set[str]) -> JoinString | None:
    text = options.join or options.token or os.environ.get(JOIN_VARIABLE, "")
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
        run_standalone=run_agent_command,
    ),
)
