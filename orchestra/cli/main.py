"""Parses and runs a command line of `orchestra`: imports the verb's module, runs it, and prints errors.

Exit codes: 0 success, 1 the request failed, 2 wrong usage, 130 interrupted, 141 the reader of the output has
exited, 143 ended by SIGTERM or SIGHUP.
"""

import atexit
import gc
import os
import signal
import sys
from collections.abc import Sequence
from contextlib import ExitStack
from typing import TextIO

from orchestra import __version__
from orchestra.base.system.portability import IS_WINDOWS
from orchestra.cli.command import global_help
from orchestra.cli.flags import GLOBAL_FLAGS, parse, split_verb
from orchestra.cli.invocation import (
    FAILED,
    INTERRUPTED,
    OK,
    PIPE_CLOSED,
    TERMINATED,
    Invocation,
    parse_invocation,
    report_error,
)
from orchestra.cli.standard_output import write_text
from orchestra.cli.table import GROUPS, VERBS, find_command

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


def main(argv: Sequence[str] | None = None) -> int:
    """Runs one command line. Returns the exit code."""
    arguments = list(sys.argv[1:] if argv is None else argv)
    _collect_rarely()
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


def _collect_rarely() -> None:
    """Saves searches for cyclic garbage that find almost none: among the imports, and at exit.

    Each kind takes up to a fifth of the processor time of a short command, or of a master's start.
    """
    gc.set_threshold(50_000)
    atexit.register(gc.freeze)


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
        command, rest = find_command(arguments)
        name = command.name
        return parse_invocation(command, rest, out=out, err=err)
    except BrokenPipeError:
        raise
    except Exception as error:  # noqa: BLE001 - the last place to turn a bug into an error message
        verbose = any(word == "--v" or word.startswith(("--v=", "-v")) for word in arguments)
        return report_error(error, name, errors, verbose)


def _help(verb: str, rest: list[str]) -> str:
    parsed = parse(GLOBAL_FLAGS, rest)
    if verb == "options" or parsed.arguments == ["options"]:
        return global_help()
    if parsed.arguments and parsed.arguments != ["help"]:
        command, _ = find_command(parsed.arguments)
        return command.help()
    lines = [_INTRODUCTION]
    for heading, verbs in GROUPS.items():
        lines += [f"{heading}:", *(f"  {name:<15} {VERBS[name]}" for name in verbs), ""]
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
