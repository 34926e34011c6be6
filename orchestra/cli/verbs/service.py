"""Implements `orchestra service`, which runs this machine's master or agent as a system service.

A "service" here is a unit of the init system, and not a Kubernetes Service. The package `hosts/services`
installs it under systemd. On a machine without systemd, Orchestra's own supervisor process runs the master or
agent, and cron or OpenRC starts that supervisor at boot. These commands are synchronous. Only `check` needs
a cluster.
"""

import os
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.cli.command import Command
from orchestra.cli.flags import Flag
from orchestra.cli.session import Session
from orchestra.hosts.services.definitions import check_program_path
from orchestra.hosts.services.layout import AGENT, ROLES, ServiceLayout
from orchestra.hosts.services.service import ServiceStatus, SystemService

# The exit code of `status` for a service that does not run, as with systemctl and init scripts.
_EXIT_NOT_RUNNING = 3
_TIMEOUT_MAX_SECONDS = 86_400


def _service_from_arguments(session: Session, *, needs_root: bool = True) -> SystemService:
    if len(session.arguments) != 1 or session.arguments[0] not in ROLES:
        got = f', got "{" ".join(session.arguments)}"' if session.arguments else ""
        raise UsageError(f"name one role, master or agent{got}")
    if needs_root and os.geteuid():
        raise OrchestraError("only root manages this machine's services: run it with sudo")
    # Imported here because it needs Linux, and `--help` works everywhere.
    from orchestra.hosts.services.init_systems import detect_service

    return detect_service(ServiceLayout(session.arguments[0]))


def _installed_service(session: Session) -> SystemService:
    service = _service_from_arguments(session)
    if not service.definition_path.exists():
        role = service.layout.role
        raise OrchestraError(f"the {role} is not installed: run `orchestra service install {role}` first")
    return service


def program_path_for_service(started_as: str) -> str:
    """Returns the path by which a service should start this program.

    `started_as` is the path by which this process was started. If the program is installed in
    `DIR/releases/VERSION/bin`, and `DIR/current` is a symbolic link (to the active version), the result is in
    `DIR/current/bin`. The service then runs the new version after an upgrade.
    """
    match Path(started_as).resolve().parts:
        case (*install_dir, "releases", _, "bin", name) if Path(*install_dir, "current").is_symlink():
            return str(Path(*install_dir, "current", "bin", name))
    return os.path.abspath(started_as)


def _install(session: Session) -> int:
    service = _service_from_arguments(session)
    program = os.path.abspath(session.options.program or program_path_for_service(sys.argv[0]))
    check_program_path(program)
    if not os.path.isfile(program) or not os.access(program, os.X_OK):
        raise OrchestraError(f"{program} is not a program: give the path of `orchestra` with --program")
    session.print_line(service.install(program))
    if not service.layout.config.exists():
        session.warn(f"Warning: {service.layout.config} does not exist: write the flags there first")
    return 0


def _start(session: Session, *, restart: bool = False) -> int:
    if not 0 < session.options.timeout <= _TIMEOUT_MAX_SECONDS:
        raise UsageError("--timeout must be more than 0s and at most 24h")
    service = _installed_service(session)
    service.start(session.options.timeout, restart=restart)
    session.print_line(f"the {service.layout.role} is {service.status().text}")
    return 0


def _reload(session: Session) -> int:
    service = _installed_service(session)
    role = service.layout.role
    status = service.status()
    if not status.pid:
        raise OrchestraError(f"the {role} is {status.text}; only one that runs can reload")
    service.reload()
    session.print_line(f"the {role} reads {service.layout.config} again: see `orchestra service logs {role}`")
    return 0


def _stop(session: Session) -> int:
    service = _service_from_arguments(session)
    service.stop()
    session.print_line(f"the {service.layout.role} is {_status_of(service).text}")
    return 0


def _status_of(service: SystemService) -> ServiceStatus:
    status = service.status()
    if status.pid or service.definition_path.exists():
        return status
    return ServiceStatus(pid=0, text="not installed")


def _status(session: Session) -> int:
    service = _service_from_arguments(session, needs_root=False)
    status = _status_of(service)
    if not session.options.pid:
        session.print_line(f"the {service.layout.role} is {status.text}")
    elif status.pid:
        session.print_line(str(status.pid))
    return 0 if status.pid else _EXIT_NOT_RUNNING


def _logs(session: Session) -> int:
    service = _installed_service(session)
    if session.options.follow:
        command = service.follow_command(session.options.tail)
        os.execvp(command[0], command)
    session.write(service.logs(session.options.tail))
    return 0


def _uninstall(session: Session) -> int:
    service = _service_from_arguments(session)
    result = (
        "uninstalled; its configuration and data stay"
        if service.definition_path.exists()
        else "not installed"
    )
    service.uninstall()
    session.print_line(f"the {service.layout.role} is {result}")
    return 0


def _supervise(session: Session) -> int:
    """Replaces this process with the supervisor, which runs the master or the agent as its child."""
    from orchestra.hosts.services.supervised import SupervisedService

    service = _installed_service(session)
    if not isinstance(service, SupervisedService):
        raise OrchestraError(f"systemd does that here: run `orchestra service start {service.layout.role}`")
    command = service.foreground_command()
    os.execv(command[0], command)


def _check(routing_limitations: Callable[[], list[str]], session: Session) -> int:
    from orchestra.cli.install.checking import check_agent

    service = _installed_service(session)
    if service.layout.role != AGENT:
        raise UsageError("only an agent runs pods: for the masters, run `orchestra doctor`")
    return check_agent(session, service.layout, routing_limitations)


def _guard(session: Session) -> int:
    layout = _service_from_arguments(session).layout
    if layout.role != AGENT:
        raise UsageError("only an agent encrypts the traffic between nodes")
    from orchestra.cli.install.guarding import guard_agent

    session.print_line(guard_agent(layout))
    return 0


def _subcommand(name: str, summary: str, handler: Callable[[Session], int], *flags: Flag) -> Command:
    example = f"# For this machine's agent\norchestra service {name} agent"
    return Command(
        f"service {name}", summary, "master|agent [options]", flags, example, run_standalone=handler
    )


_TIMEOUT = Flag("timeout", "How long to wait until the service is ready.", type="duration", default=120.0)


def command(routing_limitations: Callable[[], list[str]] = list) -> Command:
    """`routing_limitations` returns why this node cannot serve routes. It may block."""
    return Command(
        name="service",
        summary="Run this machine's master or agent as a system service, which starts at each boot.\n"
        "For the cluster's Services, see `orchestra get services`.",
        usage="COMMAND master|agent [options]",
        examples="""
    # Run an agent with the flags in /etc/orchestra/agent.yaml, at once and after each boot
    orchestra service install agent
    orchestra service start agent
    """,
        commands=(
            _subcommand(
                "install",
                "Install the service, to start at each boot with the flags in /etc/orchestra/master.yaml "
                "or agent.yaml.",
                _install,
                Flag("program", "The path of the `orchestra` to run (default: this one)."),
            ),
            _subcommand("start", "Start the service, and wait until it is ready.", _start, _TIMEOUT),
            _subcommand(
                "restart", "Restart the service. Pods keep running.", partial(_start, restart=True), _TIMEOUT
            ),
            _subcommand("reload", "Make the service read its configuration again.", _reload),
            _subcommand("stop", "Stop the service until the next start or boot. Pods keep running.", _stop),
            _subcommand(
                "status",
                "Print whether the service is running. The exit code is 0 if it is, and otherwise 3.",
                _status,
                Flag("pid", "Print only its process ID.", type="bool"),
            ),
            _subcommand(
                "check",
                "Run a test pod on this node, with an image that is made on the spot, a volume, DNS and a "
                "Service. Print what the node cannot do. The exit code is 1 if it runs no pod at all.",
                partial(_check, routing_limitations),
                Flag("timeout", "How long to wait for the pod.", type="duration", default=90.0),
                Flag("keep-image", "How long the node keeps the test image.", type="duration", default=0.0),
                Flag("json", "Print the result as JSON.", type="bool"),
            ),
            _subcommand(
                "logs",
                "Print the service's log.",
                _logs,
                Flag(
                    "tail",
                    "The number of lines to print from the end. -1 means all.",
                    type="int",
                    default=100,
                ),
                Flag("follow", "Keep printing new lines as they are written.", short="f", type="bool"),
            ),
            _subcommand(
                "uninstall", "Stop and remove the service. Its configuration, data and pods stay.", _uninstall
            ),
            _subcommand(
                "guard",
                "Block unencrypted traffic to the nodes that the agent reaches by WireGuard. The installed "
                "service runs this at boot, before the network is up.",
                _guard,
            ),
            _subcommand(
                "supervise",
                "Keep the master or agent running in the foreground, for an init system other than systemd.",
                _supervise,
            ),
        ),
    )
