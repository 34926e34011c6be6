"""Parses and runs a command line of `orchestra`: imports the verb's module, runs it, and prints errors.

Exit codes: 0 success, 1 the request failed, 2 wrong usage, 130 interrupted, 141 the reader of the output has
exited, 143 ended by SIGTERM or SIGHUP.
"""

import importlib
import os
import signal
import sys
from collections.abc import Iterable, Sequence
from contextlib import ExitStack
from typing import TextIO

from orchestra import __version__
from orchestra.base.errors import UsageError
from orchestra.base.system.portability import IS_WINDOWS
from orchestra.cli.command import Command, global_help
from orchestra.cli.config import resolve_settings
from orchestra.cli.flags import FILENAME, GLOBAL_FLAGS, Flag, parse, split_verb
from orchestra.cli.ignored_input import refuse_ignored_input
from orchestra.cli.invocation import (
    FAILED,
    INTERRUPTED,
    OK,
    PIPE_CLOSED,
    TERMINATED,
    Invocation,
    report_error,
)
from orchestra.cli.session import Session
from orchestra.cli.standard_output import write_text

_INTRODUCTION = """\
Orchestra is a conformant Kubernetes in one Python package. It runs manifests, Helm charts and Compose files.

First steps:
  orchestra up -d           Start a cluster on this machine, to try things out
  sudo orchestra install    Or make this machine a permanent cluster
  orchestra compose up -d   Run the compose.yaml in this folder
  orchestra apply FILE      Run manifests or a Helm chart; `orchestra examples` has some
  orchestra status          See what runs, and at which addresses
  orchestra dashboard       See and change it in a browser
"""
# The headings in `orchestra --help`.
GROUPS = (
    "Cluster on this machine",
    "Basic Commands",
    "Deploy Commands",
    "Cluster Management Commands",
    "Access Commands",
    "Troubleshooting Commands",
    "Advanced Commands",
    "Settings Commands",
)
_LOCAL, _BASIC, _DEPLOY, _MANAGE, _ACCESS, _TROUBLE, _ADVANCED, _SETTINGS = GROUPS
# For each verb: its module relative to orchestra, its heading, and its summary in `orchestra --help`. The
# module's COMMANDS has the full definition. The summaries are here so that the help imports no verb.
VERBS: dict[str, tuple[str, str, str]] = {
    "up": ("cli.verbs.up", _LOCAL, "Run a whole cluster on this machine; with -d in the background"),
    "down": ("cli.verbs.down", _LOCAL, "Stop the cluster of `up`, and keep its data"),
    "status": (
        "features.diagnosis.commands.status",
        _LOCAL,
        "Show whether the cluster runs, its applications and its problems",
    ),
    "install": ("cli.verbs.install", _LOCAL, "Make this machine a permanent cluster, or join it to one"),
    "uninstall": ("cli.verbs.install", _LOCAL, "Remove Orchestra from this machine, and keep the volumes"),
    "master": ("cli.daemons.master", _LOCAL, "Run a master"),
    "agent": ("cli.daemons.agent", _LOCAL, "Run an agent: this machine becomes a node"),
    "service": ("cli.verbs.service", _LOCAL, "Run this machine's master or agent as a system service"),
    "apply": ("cli.verbs.apply", _BASIC, "Create or update resources from files, a kustomization or a chart"),
    "compose": (
        "features.compose.commands.commands",
        _BASIC,
        "Run a Compose project, with the commands of docker compose",
    ),
    "get": ("cli.verbs.get", _BASIC, "Display one or many resources"),
    "create": ("cli.verbs.create", _BASIC, "Create a resource from a file, from stdin or from flags"),
    "expose": ("cli.verbs.expose", _BASIC, "Create a service for pods, and with --host an HTTPS ingress"),
    "run": ("cli.verbs.run", _BASIC, "Run one pod"),
    "examples": ("cli.verbs.examples", _BASIC, "List, print or copy the examples that come with Orchestra"),
    "explain": ("cli.verbs.explain", _BASIC, "Get documentation for a resource and its fields"),
    "edit": ("cli.verbs.edit", _BASIC, "Edit a resource on the server"),
    "delete": ("cli.verbs.delete", _BASIC, "Delete resources by file, by name, or by label"),
    "push": (
        "features.registry.commands.push",
        _DEPLOY,
        "Make an image from a folder or a program, and push it to the masters",
    ),
    "rollout": ("cli.verbs.rollout", _DEPLOY, "Manage the rollout of a workload"),
    "set": ("cli.verbs.set", _DEPLOY, "Change the image, variables or resources of a workload"),
    "autoscale": ("cli.verbs.autoscale", _DEPLOY, "Scale a workload automatically according to its load"),
    "scale": ("cli.verbs.scale", _DEPLOY, "Set a new size for a workload"),
    "fleet": ("cli.verbs.fleet", _MANAGE, "Launch a cluster on machines over SSH, and upgrade or extend it"),
    "cluster-info": ("cli.verbs.cluster_info", _MANAGE, "Display the masters' addresses and their state"),
    "member": ("cli.verbs.member", _MANAGE, "List and change the masters of the cluster"),
    "mesh": ("features.mesh.commands.mesh", _MANAGE, "Show and change the encrypted network between sites"),
    "backup": (
        "features.backups.commands.backup",
        _MANAGE,
        "Turn on backups, list what they have, or restore from them",
    ),
    "snapshot": (
        "features.backups.commands.snapshot",
        _MANAGE,
        "Back up the cluster to a file, and restore it",
    ),
    "volume": (
        "features.volume_copies.commands.volume",
        _MANAGE,
        "Move, snapshot and restore the data of persistent volume claims",
    ),
    "cordon": ("cli.verbs.cordon", _MANAGE, "Mark a node as unschedulable"),
    "uncordon": ("cli.verbs.cordon", _MANAGE, "Mark a node as schedulable"),
    "drain": ("features.maintenance.commands.drain", _MANAGE, "Evict all pods from a node"),
    "node": ("features.maintenance.commands.node", _MANAGE, "Reboot nodes, one at a time"),
    "rebalance": ("features.maintenance.commands.rebalance", _MANAGE, "Spread pods over the nodes again"),
    "taint": ("cli.verbs.taint", _MANAGE, "Update the taints of nodes"),
    "image": ("cli.verbs.image", _MANAGE, "List, pull, remove, save and load images"),
    "login": (
        "features.sign_in.commands.login",
        _ACCESS,
        "Sign in with the cluster's OpenID Connect provider",
    ),
    "logout": ("features.sign_in.commands.login", _ACCESS, "Delete and revoke the tokens of `login`"),
    "sign-in": (
        "features.sign_in.commands.settings",
        _ACCESS,
        "Set and check the cluster's OpenID Connect provider",
    ),
    "token": (
        "cli.verbs.credentials",
        _ACCESS,
        "Create, list and revoke the tokens with which machines join",
    ),
    "user": ("cli.verbs.credentials", _ACCESS, "Create, list, revoke and admit people"),
    "exposure": ("cli.verbs.exposure", _ACCESS, "List and change what the internet can reach"),
    "vpn": ("features.vpn.commands.vpn", _ACCESS, "Connect laptops and phones to Services with WireGuard"),
    "revoke": ("cli.verbs.credentials", _ACCESS, "Revoke the access of a machine, a user or a join token"),
    "certificate": (
        "cli.verbs.certificate",
        _ACCESS,
        "Show HTTPS certificates, and approve or deny signing requests",
    ),
    "auth": ("cli.verbs.auth", _ACCESS, "Show who you are, and what you may do"),
    "cluster": ("cli.verbs.cluster", _ACCESS, "Secure an insecure cluster, and rotate its keys"),
    "dashboard": (
        "features.dashboard.commands.dashboard",
        _TROUBLE,
        "Open the cluster's dashboard in a browser",
    ),
    "doctor": (
        "features.diagnosis.commands.doctor",
        _TROUBLE,
        "Find problems of this machine and of the cluster, with remedies",
    ),
    "actors": ("cli.verbs.actors", _TROUBLE, "Show the supervision tree of a master or an agent"),
    "why": (
        "features.diagnosis.commands.why",
        _TROUBLE,
        "Explain why a site or an application is down, or a pod is unscheduled",
    ),
    "notify": (
        "features.diagnosis.commands.notify",
        _TROUBLE,
        "Send the cluster's problems to your phone, mail or chat",
    ),
    "chaos": (
        "features.chaos.commands.chaos",
        _TROUBLE,
        "Inject faults, and see whether applications survive a node's loss",
    ),
    "can-reach": (
        "features.diagnosis.commands.can_reach",
        _TROUBLE,
        "Check whether NetworkPolicies allow a connection",
    ),
    "describe": ("cli.verbs.describe", _TROUBLE, "Show details of a resource or of a group of resources"),
    "logs": ("cli.verbs.logs", _TROUBLE, "Print the output of a container"),
    "attach": ("cli.verbs.attach", _TROUBLE, "Attach to a process that runs in a container"),
    "exec": ("cli.verbs.exec", _TROUBLE, "Run a command in a container"),
    "debug": ("cli.verbs.debug", _TROUBLE, "Debug a pod with an additional container, or a node with a pod"),
    "cp": ("cli.verbs.cp", _TROUBLE, "Copy files and directories to and from containers"),
    "port-forward": ("cli.verbs.port_forward", _TROUBLE, "Forward local ports to a pod"),
    "top": ("cli.verbs.top", _TROUBLE, "Display the CPU and memory usage of nodes and pods"),
    "events": ("cli.verbs.events", _TROUBLE, "List events"),
    "diff": ("cli.verbs.diff", _ADVANCED, "Show what apply would change"),
    "replace": ("cli.verbs.replace", _ADVANCED, "Replace resources with those of a file or stdin"),
    "patch": ("cli.verbs.patch", _ADVANCED, "Update fields of a resource"),
    "wait": ("cli.verbs.wait", _ADVANCED, "Wait for a condition of one or many resources"),
    "label": ("cli.verbs.label", _SETTINGS, "Update the labels of a resource"),
    "annotate": ("cli.verbs.label", _SETTINGS, "Update the annotations of a resource"),
    "completion": (
        "cli.verbs.completion",
        _SETTINGS,
        "Print the completion code for bash, zsh, fish or PowerShell",
    ),
    "api-resources": ("cli.verbs.api_resources", _SETTINGS, "Print the resources that the server knows"),
    "api-versions": ("cli.verbs.api_resources", _SETTINGS, "Print the API versions that the server knows"),
    "config": ("cli.verbs.config", _SETTINGS, "Show and change the configuration file"),
    "version": ("cli.verbs.version", _SETTINGS, "Print the client's and the server's version"),
}
# Verbs that the help does not list, with their modules.
_HIDDEN_VERBS = {"__complete": "cli.verbs.completion"}


def main(argv: Sequence[str] | None = None) -> int:
    """Runs one command line. Returns the exit code."""
    arguments = list(sys.argv[1:] if argv is None else argv)
    _open_closed_streams()
    _configure_grpcio()
    _escape_proxy_logins()
    for stream in (sys.stdout, sys.stderr):
        reconfigure = getattr(stream, "reconfigure", None)
        if reconfigure is not None:
            # As with kubectl, the output is the same in every locale and on every system, and can be parsed.
            reconfigure(encoding="utf-8", errors="backslashreplace", newline="\n")
    if IS_WINDOWS and os.isatty(1):
        from orchestra.base.system import windows_console

        with windows_console.ansi_escapes_enabled():
            return _run_command_line(arguments)
    return _run_command_line(arguments)


def _configure_grpcio() -> None:
    """Sets defaults that grpcio reads once for the whole process, which is why the library must not."""
    # getaddrinfo(3) also finds mDNS names, such as raspberrypi.local.
    os.environ.setdefault("GRPC_DNS_RESOLVER", "native")
    # The log lines of its C core are not meant for users, and its fork hooks slow down every subprocess.
    os.environ.setdefault("GRPC_VERBOSITY", "NONE")
    os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "false")


def _escape_proxy_logins() -> None:
    """Makes every library and child process find the right host in a proxy's URL, whatever its password."""
    for name, url in os.environ.items():
        if name.lower() in ("http_proxy", "https_proxy", "all_proxy") and "@" in url:
            from orchestra.base.url_logins import with_escaped_proxy_login

            os.environ[name] = with_escaped_proxy_login(url)


def _run_command_line(arguments: Sequence[str]) -> int:
    try:
        invocation = parse_command_line(arguments)
        if isinstance(invocation, int):
            return _flush(invocation)
        code = invocation.run_standalone() if invocation.is_standalone else _run_async_command(invocation)
        return _flush(code)
    except KeyboardInterrupt:
        return INTERRUPTED
    except BrokenPipeError:
        # The process that read the output has exited, as with `| head`.
        _discard_output()
        return PIPE_CLOSED


def _run_async_command(invocation: Invocation) -> int:
    """Runs a command that is a coroutine, as all but the standalone ones are. Returns the exit code."""
    code = invocation.run_blocking() if invocation.suits_blocking_client else None
    if code is not None:
        return code
    import asyncio

    try:
        return asyncio.run(_run_interruptibly(invocation))
    except asyncio.CancelledError:
        # A command that puts the terminal in raw mode, such as `exec -it`, is cancelled by SIGTERM or SIGHUP.
        return TERMINATED


async def _run_interruptibly(invocation: Invocation) -> int:
    """Runs a command until it ends or Ctrl-C is pressed. A second Ctrl-C ends the process at once.

    It replaces the SIGINT handler of `asyncio.run`, which has a race: if the signal arrives just before the
    loop blocks in its selector, the loop sleeps on until some other event wakes it.
    """
    import asyncio

    from orchestra.aio.signals import on_signals

    task = asyncio.current_task()
    interrupted = False
    signal_handler = ExitStack()
    assert task is not None

    def interrupt() -> None:
        nonlocal interrupted
        interrupted = True
        signal_handler.close()
        task.cancel()

    if signal.getsignal(signal.SIGINT) is not signal.SIG_IGN:
        signal_handler.enter_context(on_signals(("SIGINT",), interrupt))
    try:
        return await invocation.run()
    except asyncio.CancelledError:
        if not interrupted:
            raise
        return INTERRUPTED
    finally:
        signal_handler.close()


def _open_closed_streams() -> None:
    """Opens /dev/null for standard streams that the shell closed (`>&-`).

    Otherwise a socket could get that file descriptor, and output would be sent to the socket.
    """
    for descriptor in (0, 1, 2):
        try:
            os.fstat(descriptor)
        except OSError:
            # The new file gets the lowest free number, which is `descriptor`.
            os.open(os.devnull, os.O_RDWR)
    sys.stdout = sys.stdout or os.fdopen(1, "w")
    sys.stderr = sys.stderr or os.fdopen(2, "w")


def _flush(code: int) -> int:
    """Flushes standard output. Returns the exit code, which becomes FAILED if the output is lost."""
    try:
        sys.stdout.flush()
    except BrokenPipeError:
        raise
    except OSError as error:
        if code == OK:
            sys.stderr.write(f"error: cannot write to standard output: {error.strerror}\n")
        _discard_output()
        return code or FAILED
    return code


def _discard_output() -> None:
    """Points stdout at /dev/null, so that Python's flush of the unwritten output at exit cannot fail."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), 1)


async def run(arguments: Sequence[str], *, out: TextIO | None = None, err: TextIO | None = None) -> int:
    """Runs one command line in the current event loop. Returns the exit code."""
    invocation = parse_command_line(arguments, out=out, err=err)
    return invocation if isinstance(invocation, int) else await invocation.run()


def parse_command_line(
    arguments: Sequence[str], *, out: TextIO | None = None, err: TextIO | None = None
) -> Invocation | int:
    """Parses a command line into an Invocation.

    If the command line is invalid or only asks for help, it prints the error or the help, and returns the
    exit code instead.
    """
    errors = err or sys.stderr
    verb, rest = split_verb(GLOBAL_FLAGS, arguments)
    name = verb
    try:
        # Docker and k3s also print their version for a lone -v.
        if not verb and ("--version" in rest or rest in (["-v"], ["-V"])):
            write_text(out or sys.stdout, f"orchestra version {__version__}\n")
            return OK
        if not verb or verb in ("help", "options"):
            write_text(out or sys.stdout, _help(verb, rest))
            return OK
        command, rest = _load_command(verb, rest)
        name = command.name
        parsed = parse((*command.flags, *GLOBAL_FLAGS), rest)
        # Only in verbs such as `exec` are the arguments after `--` a program to run in a container.
        if not command.takes_command:
            parsed.arguments += parsed.trailing_arguments or []
            parsed.trailing_arguments = None
        options = parsed.options
        # A command that only groups subcommands (its `commands`) has nothing to run.
        is_runnable = command.run is not None or command.run_standalone is not None
        if options.help or not is_runnable:
            write_text(out or sys.stdout, command.help())
            return OK
        refuse_ignored_input(command, parsed)
        if command.run is not None:
            _configure_logging(options.v)
        context = "" if command.names_fleet else options.context
        settings = resolve_settings(server=options.server, namespace=options.namespace, context=context)
        session = Session(parsed, settings, verb=name.split()[0], out=out, err=err)
        has_paths = command.takes_files or not parsed.given_flags.isdisjoint(("filename", "kustomize"))
        # An argument with a dot may be a file that lacks its -f.
        if FILENAME in command.flags and (has_paths or any("." in word for word in parsed.arguments[:1])):
            from orchestra.cli.resources.sources import gather_sources

            gather_sources(session, takes_files=command.takes_files)
        return Invocation(command, session, verbose=bool(options.v), errors=errors)
    except BrokenPipeError:
        raise
    except Exception as error:  # noqa: BLE001 - the last place to turn a bug into an error message
        verbose = any(word == "--v" or word.startswith(("--v=", "-v")) for word in arguments)
        return report_error(error, name, errors, verbose)


def _configure_logging(verbosity: int) -> None:
    if verbosity > 1:
        from orchestra.base.log import configure

        # -v=2 shows info messages (verbosity 1 of `configure`), and -v=3 also debug messages (2).
        configure(verbosity - 1)


def _unknown_command(word: str, known: Iterable[str], parent: str = "") -> UsageError:
    from orchestra.cli.unknown_commands import unknown_command_message

    return UsageError(unknown_command_message(word, known, parent))


def find_command(arguments: Sequence[str]) -> tuple[Command, list[str]]:
    """Returns the command that a command line names, and the remaining arguments.

    Raises: UsageError for an unknown command.
    """
    return _load_command(*split_verb(GLOBAL_FLAGS, arguments))


def _load_command(verb: str, rest: list[str]) -> tuple[Command, list[str]]:
    """Imports a verb, and returns its command or the subcommand named in `rest`, and the other arguments."""
    if verb in _HIDDEN_VERBS:
        module = _HIDDEN_VERBS[verb]
    elif verb in VERBS:
        module = VERBS[verb][0]
    else:
        raise _unknown_command(verb, VERBS)
    commands: dict[str, Command] = {
        command.name: command for command in importlib.import_module(f"orchestra.{module}").COMMANDS
    }
    command = commands[verb]
    if command.normalize_arguments is not None:
        rest = command.normalize_arguments(command, rest)
    while command.commands:
        word, remaining = split_verb((*_all_flags(command), *GLOBAL_FLAGS), rest)
        found = next((sub for sub in command.commands if word and sub.name == f"{command.name} {word}"), None)
        if found is None:
            if word and not {"-h", "--help"}.intersection(rest):
                known = [sub.name.rpartition(" ")[2] for sub in command.commands]
                raise _unknown_command(word, known, command.name)
            break
        command = found
        rest = remaining
    return command, rest


def _all_flags(command: Command) -> list[Flag]:
    """Returns the flags of a command and of its subcommands. Any of them may precede a subcommand's name."""
    return [*command.flags, *(flag for sub in command.commands for flag in _all_flags(sub))]


def _help(verb: str, rest: list[str]) -> str:
    parsed = parse(GLOBAL_FLAGS, rest)
    if verb == "options" or parsed.arguments == ["options"]:
        return global_help()
    if parsed.arguments and parsed.arguments != ["help"]:
        command, _ = _load_command(parsed.arguments[0], parsed.arguments[1:])
        return command.help()
    lines = [_INTRODUCTION]
    for group in GROUPS:
        lines.append(f"{group}:")
        for name, (_, verb_group, summary) in VERBS.items():
            if verb_group == group:
                lines.append(f"  {name:<15} {summary}")
        lines.append("")
    lines += [
        "Usage:",
        "  orchestra [command] [options]",
        "",
        'Use "orchestra <command> --help" for more about a command.',
        'Use "orchestra options" for the global options, which go with every command.',
    ]
    return "\n".join(lines) + "\n"


if __name__ == "__main__":
    sys.exit(main())
