"""Runs the command of a parsed command line, prints its error if it fails, and defines the exit codes.

There are three ways to run an Invocation: `run_standalone` for a command that creates its own event loop,
`run_blocking` for a "short read", and `run` on asyncio for everything else. A short read is a command that
needs only a few requests, one after another, on a blocking socket. It need not be read-only: an `exec`
without stdin or a terminal can be one too.

A BrokenPipeError, as with `| head`, is passed on to `main.py`, which exits with PIPE_CLOSED.
"""

import sys
from collections.abc import Callable, Sequence
from typing import TextIO

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.base.system.portability import IS_LINUX, IS_WINDOWS, linux_only_error
from orchestra.cli.command import Command
from orchestra.cli.config import resolve_settings
from orchestra.cli.errors import explain_encoding_error, format_error
from orchestra.cli.flags import FILENAME, GLOBAL_FLAGS, parse
from orchestra.cli.ignored_input import refuse_ignored_input
from orchestra.cli.session import Session
from orchestra.cli.standard_output import write_text

OK = 0
FAILED = 1
USAGE = 2
# As in shells: 128 plus the number of SIGINT, SIGPIPE or SIGTERM.
INTERRUPTED = 130
PIPE_CLOSED = 141
TERMINATED = 143
_NON_LINUX_ADVICE = (
    f"run it in {'WSL 2' if IS_WINDOWS else 'a virtual machine'}, or launch a cluster on Linux machines from "
    "here with `orchestra fleet up USER@HOST...`"
)


class Invocation:
    """A command with its Session. `errors` is standard error."""

    def __init__(self, command: Command, session: Session, verbose: bool, errors: TextIO) -> None:
        self.command = command
        self.session = session
        self.verbose = verbose
        self.errors = errors

    @property
    def is_standalone(self) -> bool:
        """Whether the command creates its own event loop, as the server `orchestra master` does."""
        return self.command.run_standalone is not None

    @property
    def suits_blocking_client(self) -> bool:
        """Whether to use `run_blocking`, as for `get pods`."""
        options = self.session.options
        # With -v (verbosity) or --request-timeout, a command always runs on asyncio.
        return (
            self.command.suits_blocking_client is not None
            and not options.v
            and not options.request_timeout
            and self.command.suits_blocking_client(self.session)
        )

    def run_standalone(self) -> int:
        """Runs a standalone command. Returns the exit code."""
        assert self.command.run_standalone is not None
        try:
            if not IS_LINUX:
                raise linux_only_error(f"`orchestra {self.command.name}`", _NON_LINUX_ADVICE)
            return self.command.run_standalone(self.session)
        except BrokenPipeError:
            raise
        except Exception as error:  # noqa: BLE001 - the last place to turn a bug into an error message
            return self._report(error)

    def run_blocking(self) -> int | None:
        """Runs a short read without asyncio, whose import takes longer than the read.

        Returns the exit code, or None if `run` has to repeat the command. That happens in the cases that only
        the asyncio client handles, such as a list with several pages, or a server that cannot be reached.
        """
        from orchestra.aio.rpc.blocking import BlockingCallError
        from orchestra.client.blocking import BlockingReader

        assert self.command.run is not None
        try:
            reader = BlockingReader(self.session.settings.server, self.session.credentials)
        except OrchestraError as error:
            return self._report(error)
        with self.session.blocking(reader):
            request = self.command.run(self.session)
            try:
                # The blocking reader's coroutines never suspend, so one step runs the command to its end.
                request.send(None)
            except StopIteration as end:
                code: int = end.value
                return code
            except BlockingCallError:
                return None
            except BrokenPipeError:
                raise
            except Exception as error:  # noqa: BLE001 - the last place to turn a bug into an error message
                return self._report(error)
        raise AssertionError("a short read waits for an event loop")

    async def run(self) -> int:
        """Runs the command in the current event loop. Returns the exit code."""
        assert self.command.run is not None
        try:
            return await self.command.run(self.session)
        except BrokenPipeError:
            raise
        except Exception as error:  # noqa: BLE001 - the last place to turn a bug into an error message
            return self._report(error)
        finally:
            await self.session.close()

    def _report(self, error: Exception) -> int:
        return report_error(
            error, self.command.name, self.errors, self.verbose, lines=self.session.error_lines
        )


def report_error(
    error: Exception,
    verb: str,
    errors: TextIO,
    verbose: bool,
    lines: Callable[[Exception], list[str]] = format_error,
) -> int:
    """Prints the error of the command named `verb` to `errors`. Returns the exit code.

    `lines` turns the error into the lines to print.
    """
    error = explain_encoding_error(error)
    if isinstance(error, UsageError):
        errors.write(f"error: {error}{_help_hint(verb, str(error))}\n")
        return USAGE
    if verbose:
        import traceback

        errors.write("".join(traceback.format_exception(error)))
    for line in lines(error):
        errors.write(line + "\n")
    if not verbose and not isinstance(error, OrchestraError | OSError):
        errors.write("this is a defect of orchestra; -v shows where it happened\n")
    errors.flush()
    return FAILED


def _help_hint(verb: str, message: str) -> str:
    """A reference to the verb's help, unless the message has a hint already."""
    hinted = any(word in message for word in ("see orchestra", "did you mean", "--help", "unknown command"))
    return f" (see 'orchestra {verb} --help')" if verb and not hinted else ""


def parse_invocation(
    command: Command, arguments: Sequence[str], *, out: TextIO | None, err: TextIO | None
) -> Invocation | int:
    """Parses the words after a command's name. If they ask for help, it prints that, and returns OK."""
    parsed = parse((*command.flags, *GLOBAL_FLAGS), arguments)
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
    session = Session(parsed, settings, verb=command.name.split()[0], out=out, err=err)
    has_paths = command.takes_files or not parsed.given_flags.isdisjoint(("filename", "kustomize"))
    # An argument with a dot may be a file that lacks its -f.
    if FILENAME in command.flags and (has_paths or any("." in word for word in parsed.arguments[:1])):
        from orchestra.cli.resources.sources import gather_sources

        gather_sources(session, takes_files=command.takes_files)
    return Invocation(command, session, verbose=bool(options.v), errors=err or sys.stderr)


def _configure_logging(verbosity: int) -> None:
    if verbosity > 1:
        from orchestra.base.log import configure

        # -v=2 shows info messages (verbosity 1 of `configure`), and -v=3 also debug messages (2).
        configure(verbosity - 1)
