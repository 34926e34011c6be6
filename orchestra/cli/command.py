"""Command: a verb's name, flags, help text and implementation."""

from collections.abc import Callable, Coroutine, Sequence
from typing import Any, NamedTuple

from orchestra.cli.flags import GLOBALS, Flag
from orchestra.cli.session import Session


class Command(NamedTuple):
    """One verb, or one with subcommands (`rollout status`).

    usage: the arguments after its name. examples: lines as typed, each below a comment.
    takes_command: the words after `--` are a command to run in a container; other verbs treat them as
    arguments.
    process: runs `up`, `master` or `agent`, which have their own event loop.
    is_short_read: whether a line calls only the client's `get` and `list`, a few times, before it prints.
    It may also run a command with the session's `reader`.
    """

    name: str
    summary: str
    usage: str = ""
    flags: tuple[Flag, ...] = ()
    examples: str = ""
    run: Callable[[Session], Coroutine[Any, Any, int]] | None = None
    commands: tuple["Command", ...] = ()
    process: Callable[[Session], int] | None = None
    takes_command: bool = False
    is_short_read: Callable[[Session], bool] | None = None

    def help(self) -> str:
        """The text of --help."""
        import textwrap

        parts = [self.summary]
        if self.examples:
            parts.append("Examples:\n" + textwrap.indent(textwrap.dedent(self.examples).strip("\n"), "  "))
        if self.commands:
            wide = max(len(command.name.rsplit(" ", 1)[-1]) for command in self.commands) + 2
            rows = [f"  {c.name.rsplit(' ', 1)[-1]:<{wide}}{c.summary}" for c in self.commands]
            parts.append("Available Commands:\n" + "\n".join(rows))
        if self.flags:
            parts.append("Options:\n" + _flag_help(self.flags))
        parts.append(f"Usage:\n  orchestra {self.name} {self.usage or '[options]'}")
        parts.append('Use "orchestra options" for the global options, which go with every command.')
        return "\n\n".join(parts) + "\n"


def _flag_help(flags: Sequence[Flag]) -> str:
    import textwrap

    rows = []
    for flag in sorted(flags, key=lambda flag: flag.name):
        start = flag.start
        if flag.shape == "bool":
            shown = str(start).lower()
        elif flag.shape == "duration":
            shown = f"{start:g}s"
        elif flag.shape in ("list", "array"):
            shown = "[]"
        else:
            shown = repr(start) if isinstance(start, str) else str(start)
        short = f"-{flag.short}, " if flag.short else ""
        text = textwrap.fill(_with_choices(flag), 96, initial_indent="\t", subsequent_indent="\t")
        rows.append(f"    {short}--{flag.name}={shown}:\n{text}")
    return "\n\n".join(rows)


def _with_choices(flag: Flag) -> str:
    """The flag's help, with its choices if the help does not name them."""
    complete = all(choice in flag.help for choice in flag.choices if choice != flag.start)
    return flag.help if complete else f"{flag.help} One of {', '.join(flag.choices)}."


def global_help() -> str:
    """The text of `orchestra options`."""
    return "The following options can be passed to any command:\n\n" + _flag_help(GLOBALS) + "\n"
