"""Parses and runs a command line: imports the verb's module, runs it, and prints errors.

Exit codes: 0 success, 1 the request failed, 2 wrong usage, 130 interrupted.
"""

import importlib
import os
import signal
import sys
from collections.abc import Iterable, Sequence
from contextlib import ExitStack
from typing import TextIO

from orchestra.base.errors import UsageError
from orchestra.base.startup.garbage_collection import pause_collections, resume_collections
from orchestra.base.startup.lazy_modules import defer_standard_modules
from orchestra.base.startup.lazy_protobuf import defer_python_messages
from orchestra.base.system.portability import IS_WINDOWS
from orchestra.cli.command import Command, global_help
from orchestra.cli.config import settle
from orchestra.cli.flags import GLOBALS, Flag, parse, split_verb
from orchestra.cli.line import FAILED, INTERRUPTED, OK, PIPE_CLOSED, TERMINATED, Line, report
from orchestra.cli.session import Session
from orchestra.cli.sink import put

# Verb: its module in orchestra.cli, its group and its summary in --help. The module's COMMANDS has the rest.
_GROUPS = (
    "Cluster on this machine",
    "Basic Commands",
    "Deploy Commands",
    "Cluster Management Commands",
    "Access Commands",
    "Troubleshooting Commands",
    "Advanced Commands",
    "Settings Commands",
)
_RUN, _BASIC, _DEPLOY, _MANAGE, _ACCESS, _TROUBLE, _ADVANCED, _OTHER = _GROUPS
VERBS: dict[str, tuple[str, str, str]] = {
    "up": ("verbs.up", _RUN, "Run a whole cluster on this machine, and an application on it"),
    "master": ("daemons.master", _RUN, "Run a master"),
    "agent": ("daemons.agent", _RUN, "Run an agent: this machine becomes a node"),
    "service": ("verbs.service", _RUN, "Keep this machine's master or agent running, from each boot on"),
    "get": ("verbs.get", _BASIC, "Display one or many resources"),
    "create": ("verbs.create", _BASIC, "Create a resource from a file, from stdin or from flags"),
    "expose": ("verbs.expose", _BASIC, "Make a service for pods, and with --host a name with HTTPS"),
    "run": ("verbs.run", _BASIC, "Run one pod"),
    "explain": ("verbs.explain", _BASIC, "Get documentation for a resource and its fields"),
    "edit": ("verbs.edit", _BASIC, "Edit a resource on the server"),
    "delete": ("verbs.delete", _BASIC, "Delete resources by file, by name, or by label"),
    "push": ("verbs.push", _DEPLOY, "Make an image of a folder or a program, and store it with the masters"),
    "rollout": ("verbs.rollout", _DEPLOY, "Manage the rollout of a workload"),
    "set": ("verbs.set", _DEPLOY, "Change the image, variables or resources of a workload"),
    "autoscale": ("verbs.autoscale", _DEPLOY, "Set the size of a workload by its load"),
    "scale": (
        "verbs.scale",
        _DEPLOY,
        "Set a new size for a deployment, replica set or replication controller",
    ),
    "fleet": ("verbs.fleet", _MANAGE, "Launch a cluster on machines over SSH, and upgrade or extend it"),
    "cluster-info": ("verbs.cluster_info", _MANAGE, "Display the masters' addresses and their state"),
    "member": ("verbs.member", _MANAGE, "List and change the masters of the cluster"),
    "snapshot": ("verbs.snapshot", _MANAGE, "Save the whole store to a file, and restore it"),
    "volume": ("verbs.volume", _MANAGE, "Move, snapshot and restore the data of claims"),
    "cordon": ("verbs.cordon", _MANAGE, "Mark a node as unschedulable"),
    "uncordon": ("verbs.cordon", _MANAGE, "Mark a node as schedulable"),
    "drain": ("verbs.drain", _MANAGE, "Evict all pods from a node"),
    "node": ("verbs.node", _MANAGE, "Reboot nodes, one at a time"),
    "rebalance": ("verbs.rebalance", _MANAGE, "Spread pods over the nodes again"),
    "taint": ("verbs.taint", _MANAGE, "Update the taints of nodes"),
    "image": ("verbs.image", _MANAGE, "List, pull, remove, save and load images"),
    "token": ("verbs.credentials", _ACCESS, "Create, list and revoke join strings for new machines"),
    "user": ("verbs.credentials", _ACCESS, "Create, list and revoke the credentials of people"),
    "revoke": ("verbs.credentials", _ACCESS, "Shut a lost or stolen machine out"),
    "certificate": (
        "verbs.certificate",
        _ACCESS,
        "List HTTPS certificates, print their root, or decide on requests",
    ),
    "auth": ("verbs.auth", _ACCESS, "Show who you are, and what you may do"),
    "cluster": ("verbs.cluster", _ACCESS, "Close an open cluster, and replace its keys"),
    "dashboard": ("verbs.dashboard", _TROUBLE, "See the cluster in a browser, with its last 24 hours"),
    "doctor": ("verbs.doctor", _TROUBLE, "Find faults of this machine and of the cluster, with remedies"),
    "why": ("verbs.why", _TROUBLE, "Explain why a site or an application is down, or a pod gets no node"),
    "can-reach": ("verbs.can_reach", _TROUBLE, "Check whether network policies let a connection pass"),
    "describe": ("verbs.describe", _TROUBLE, "Show details of a resource or of a group of resources"),
    "logs": ("verbs.logs", _TROUBLE, "Print the output of a container"),
    "attach": ("verbs.attach", _TROUBLE, "Attach to a process that runs in a container"),
    "exec": ("verbs.exec", _TROUBLE, "Run a command in a container"),
    "debug": ("verbs.debug", _TROUBLE, "Debug a pod or a node with a container of your own"),
    "cp": ("verbs.cp", _TROUBLE, "Copy files and directories to and from containers"),
    "port-forward": ("verbs.port_forward", _TROUBLE, "Forward local ports to a pod"),
    "top": ("verbs.top", _TROUBLE, "Display the CPU and memory usage of nodes and pods"),
    "events": ("verbs.events", _TROUBLE, "List events"),
    "apply": ("verbs.apply", _ADVANCED, "Create or update resources from a file or stdin"),
    "diff": ("verbs.diff", _ADVANCED, "Show what apply would change"),
    "replace": ("verbs.replace", _ADVANCED, "Replace resources with those of a file or stdin"),
    "patch": ("verbs.patch", _ADVANCED, "Update fields of a resource"),
    "wait": ("verbs.wait", _ADVANCED, "Wait for a condition of one or many resources"),
    "label": ("verbs.label", _OTHER, "Update the labels of a resource"),
    "annotate": ("verbs.label", _OTHER, "Update the annotations of a resource"),
    "completion": ("verbs.completion", _OTHER, "Print the completion code for bash, zsh, fish or PowerShell"),
    "api-resources": ("verbs.api_resources", _OTHER, "Print the resources that the server knows"),
    "api-versions": ("verbs.api_resources", _OTHER, "Print the API versions that the server knows"),
    "config": ("verbs.config", _OTHER, "Show and change the configuration file"),
    "version": ("verbs.version", _OTHER, "Print the client's and the server's version"),
}
_HIDDEN = {"__complete": "verbs.completion"}


def main(argv: Sequence[str] | None = None) -> int:
    """Runs one command line. Returns the exit code."""
    arguments = list(sys.argv[1:] if argv is None else argv)
    _open_closed_streams()
    defer_standard_modules()
    defer_python_messages()
    for stream in (sys.stdout, sys.stderr):
        reconfigure = getattr(stream, "reconfigure", None)
        if reconfigure is not None:
            # As kubectl: output is the same in every locale and on every system, and can be read back.
            reconfigure(encoding="utf-8", errors="backslashreplace", newline="\n")
    if IS_WINDOWS and os.isatty(1):
        from orchestra.base.system import windows_console

        with windows_console.ansi_escapes_enabled():
            return _run_line(arguments)
    return _run_line(arguments)


def _run_line(arguments: Sequence[str]) -> int:
    try:
        line = read_line(arguments)
        if isinstance(line, int):
            return _flush(line)
        return _flush(line.process() if line.is_process else _run_request(line))
    except KeyboardInterrupt:
        return INTERRUPTED
    except BrokenPipeError:
        # The reader has gone, as with `| head`.
        _forget_output()
        return PIPE_CLOSED


def _run_request(line: Line) -> int:
    """Runs a request: a short read on a blocking socket if possible, everything else on asyncio."""
    code = line.run_blocking() if line.is_short_read else None
    if code is not None:
        return code
    import asyncio

    resume_collections()
    try:
        return asyncio.run(_interruptible(line))
    except asyncio.CancelledError:
        # SIGTERM or SIGHUP while the terminal was raw: `terminal.raw` has restored it.
        return TERMINATED


async def _interruptible(line: Line) -> int:
    """Runs a request until Ctrl-C. A second Ctrl-C ends the process at once.

    asyncio's own handler does not wake the loop if the signal arrives just before the loop waits.
    """
    import asyncio

    from orchestra.aio.signals import on_signals

    task, interrupted, handling = asyncio.current_task(), False, ExitStack()
    assert task is not None

    def interrupt() -> None:
        nonlocal interrupted
        interrupted = True
        handling.close()
        task.cancel()

    if signal.getsignal(signal.SIGINT) is not signal.SIG_IGN:
        handling.enter_context(on_signals(("SIGINT",), interrupt))
    try:
        return await line.run()
    except asyncio.CancelledError:
        if not interrupted:
            raise
        return INTERRUPTED
    finally:
        handling.close()


def _open_closed_streams() -> None:
    """Opens /dev/null for standard streams that the shell closed (`>&-`).

    Otherwise a connection could get the descriptor, and output would go there.
    """
    for descriptor in (0, 1, 2):
        try:
            os.fstat(descriptor)
        except OSError:
            # The lowest free number is this one.
            os.open(os.devnull, os.O_RDWR)
    sys.stdout = sys.stdout or os.fdopen(1, "w")
    sys.stderr = sys.stderr or os.fdopen(2, "w")


def _flush(code: int) -> int:
    try:
        sys.stdout.flush()
    except BrokenPipeError:
        raise
    except OSError as error:
        if code == OK:
            sys.stderr.write(f"error: cannot write to standard output: {error.strerror}\n")
        _forget_output()
        return code or FAILED
    return code


def _forget_output() -> None:
    """Keeps the interpreter from writing the failed output again when it exits."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), 1)


async def run(arguments: Sequence[str], *, out: TextIO | None = None, err: TextIO | None = None) -> int:
    """Runs one request in the current event loop. Returns the exit code."""
    line = read_line(arguments, out=out, err=err)
    return line if isinstance(line, int) else await line.run()


def read_line(
    arguments: Sequence[str], *, out: TextIO | None = None, err: TextIO | None = None
) -> Line | int:
    """Parses a line. Returns the exit code instead if it is wrong or only asks for help, which is printed."""
    errors = err or sys.stderr
    verb, rest = split_verb(GLOBALS, arguments)
    name = verb
    try:
        if not verb or verb in ("help", "options"):
            put(out or sys.stdout, _help(verb, rest))
            return OK
        command, rest = _find(verb, rest)
        name = command.name
        parsed = parse((*command.flags, *GLOBALS), rest)
        if not command.takes_command:
            parsed.words += parsed.trailing or []
            parsed.trailing = None
        options = parsed.options
        runs = command.run is not None or command.process is not None
        if options.help or not runs:
            put(out or sys.stdout, command.help())
            return OK
        if command.run is not None:
            _configure_logging(options.v)
        settings = settle(server=options.server, namespace=options.namespace, context=options.context)
        session = Session(parsed, settings, verb=name.split()[0], out=out, err=err)
        return Line(command, session, bool(options.v), errors)
    except BrokenPipeError:
        raise
    except Exception as error:  # noqa: BLE001 - the last place that can turn a defect into a sentence
        verbose = any(word == "--v" or word.startswith(("--v=", "-v")) for word in arguments)
        return report(error, name, errors, verbose)


def _configure_logging(verbosity: int) -> None:
    if verbosity > 1:
        from orchestra.base.log import configure

        configure(verbosity - 1)


def _unknown(word: str, known: Iterable[str], command: str) -> str:
    from orchestra.cli import kubectl
    from orchestra.objects.kinds import kind_named

    if command == "orchestra" and word in kubectl.VERBS:
        return f'unknown command "{word}" for "{command}": {kubectl.VERBS[word]}'
    if command == "orchestra create" and (kind := kind_named(word)) and kind.singular not in known:
        return f'unknown command "{word}" for "{command}": write a manifest of the {kind.kind}, and use -f'
    import difflib

    near = difflib.get_close_matches(word, known, 1, 0.6)
    hint = f', did you mean "{near[0]}"?' if near else f" (see {command} --help)"
    return f'unknown command "{word}" for "{command}"{hint}'


def find_command(arguments: Sequence[str]) -> tuple[Command, list[str]]:
    """The command that a line names, and the line's other words.

    Raises: UsageError for an unknown command.
    """
    return _find(*split_verb(GLOBALS, arguments))


def _find(verb: str, rest: list[str]) -> tuple[Command, list[str]]:
    """The command that the line names, and the line without its words."""
    if verb in _HIDDEN:
        module = _HIDDEN[verb]
    elif verb in VERBS:
        module = VERBS[verb][0]
    else:
        raise UsageError(_unknown(verb, VERBS, "orchestra"))
    commands: dict[str, Command] = {
        command.name: command for command in importlib.import_module(f"orchestra.cli.{module}").COMMANDS
    }
    command = commands[verb]
    while command.commands:
        word, remaining = split_verb((*_flags_inside(command), *GLOBALS), rest)
        found = next((sub for sub in command.commands if word and sub.name == f"{command.name} {word}"), None)
        if found is None:
            if word and not {"-h", "--help"}.intersection(rest):
                known = [sub.name.rpartition(" ")[2] for sub in command.commands]
                raise UsageError(_unknown(word, known, f"orchestra {command.name}"))
            break
        command = found
        rest = remaining
    return command, rest


def _flags_inside(command: Command) -> list[Flag]:
    """The flags of a command and of all commands in it: any may stand before the word that names one."""
    return [*command.flags, *(flag for sub in command.commands for flag in _flags_inside(sub))]


def _help(verb: str, rest: list[str]) -> str:
    if verb == "options":
        return global_help()
    parsed = parse(GLOBALS, rest)
    if parsed.words:
        command, _ = _find(parsed.words[0], parsed.words[1:])
        return command.help()
    lines = ["orchestra runs plain Linux processes as Kubernetes runs containers.", ""]
    for group in _GROUPS:
        lines.append(f"{group}:")
        for name, (_, its_group, summary) in VERBS.items():
            if its_group == group:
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
    from orchestra.base.startup.fast_imports import use_fast_imports
    from orchestra.base.startup.garbage_collection import skip_last_collections

    pause_collections()
    use_fast_imports()
    skip_last_collections()
    sys.exit(main())
