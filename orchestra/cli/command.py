"""The definition of a command of the `orchestra` command line, and the formatting of its help.

`table.py` gets each verb's commands from the verb's module.
"""

from collections.abc import Callable, Coroutine, Iterable, Sequence
from typing import Any, NamedTuple

from orchestra.base.errors import UsageError
from orchestra.cli.flags import GLOBAL_FLAGS, Flag, ParsedArguments, split_verb
from orchestra.cli.session import Session


class Command(NamedTuple):
    """A verb such as `get`, a group of subcommands such as `rollout`, or a subcommand.

    A group has `commands`. Any other command has either `run` or `run_standalone`, which return the exit
    code. A group may have `run` too, for a command line without a subcommand.
    """

    # The full name, such as "rollout status".
    name: str
    summary: str
    # The synopsis of the arguments that follow the name.
    usage: str = ""
    flags: tuple[Flag, ...] = ()
    # Example command lines, each below a shell comment that explains it.
    examples: str = ""
    run: Callable[[Session], Coroutine[Any, Any, int]] | None = None
    commands: tuple["Command", ...] = ()
    # Takes the place of `run` in a command that creates its own event loop, such as `orchestra up`. Such a
    # command fails with an error on any system other than Linux.
    run_standalone: Callable[[Session], int] | None = None
    # Whether the arguments after `--` are a command to run in a container. Otherwise they are ordinary
    # arguments.
    takes_command: bool = False
    # Returns whether to try this invocation with a blocking API client, which saves the time to import
    # asyncio. If that client cannot handle it, the command starts over with the asyncio client.
    suits_blocking_client: Callable[[Session], bool] | None = None
    # Whether positional arguments are further values of -f, as in `apply web.yaml`.
    takes_files: bool = False
    # Whether --context names a fleet, which has no context until it is launched.
    names_fleet: bool = False
    # For a group whose command lines follow another program's syntax: rewrites the words after its name.
    normalize_arguments: Callable[["Command", list[str]], list[str]] | None = None
    # For a shell's completion: returns the candidates for the next argument, given the command line so far.
    complete_argument: Callable[[ParsedArguments], Sequence[str]] | None = None

    def help(self) -> str:
        """The text of --help."""
        import textwrap

        from orchestra.cli.common_flags import split_common

        parts = [self.summary]
        if self.examples:
            parts.append("Examples:\n" + textwrap.indent(textwrap.dedent(self.examples).strip("\n"), "  "))
        if self.commands:
            names = [command.name.rsplit(" ", 1)[-1] for command in self.commands]
            width = max(map(len, names)) + 2
            rows = [
                f"  {name:<{width}}{command.summary}"
                for name, command in zip(names, self.commands, strict=True)
            ]
            parts.append("Available Commands:\n" + "\n".join(rows))
        common, others = split_common(self.name, self.flags)
        if common:
            parts.append("Options:\n" + _flag_help(common))
        if others:
            heading = "More options" if common else "Options"
            parts.append(f"{heading}:\n{_flag_help(others)}")
        parts.append(f"Usage:\n  orchestra {self.name} {self.usage or '[options]'}")
        parts.append('Use "orchestra options" for the global options, which go with every command.')
        return "\n\n".join(parts) + "\n"


def find_subcommand(command: Command, rest: list[str]) -> tuple[Command, list[str]]:
    """Returns the subcommand named in `rest`, or else the command itself, and the other arguments."""
    if command.normalize_arguments is not None:
        rest = command.normalize_arguments(command, rest)
    while command.commands:
        word, remaining = split_verb((*_all_flags(command), *GLOBAL_FLAGS), rest)
        found = next((sub for sub in command.commands if word and sub.name == f"{command.name} {word}"), None)
        if found is None:
            if word and not {"-h", "--help"}.intersection(rest):
                known = [sub.name.rpartition(" ")[2] for sub in command.commands]
                raise unknown_command(word, known, command.name)
            break
        command = found
        rest = remaining
    return command, rest


def _all_flags(command: Command) -> list[Flag]:
    """Returns the flags of a command and of its subcommands. Any of them may precede a subcommand's name."""
    return [*command.flags, *(flag for sub in command.commands for flag in _all_flags(sub))]


def unknown_command(word: str, known: Iterable[str], parent: str = "") -> UsageError:
    from orchestra.cli.unknown_commands import unknown_command_message

    return UsageError(unknown_command_message(word, known, parent))


def _flag_help(flags: Sequence[Flag]) -> str:
    import textwrap

    rows = []
    for flag in flags:
        default = flag.default_value
        if flag.type == "bool":
            shown = str(default).lower()
        elif flag.type == "duration":
            # The value is a number of seconds.
            shown = f"{default:g}s"
        elif flag.type in ("list", "array"):
            # Both types may be repeated, and a "list" is also split at commas.
            shown = "[]"
        else:
            shown = repr(default) if isinstance(default, str) else str(default)
        short = f"-{flag.short}, " if flag.short else ""
        text = textwrap.fill(help_with_choices(flag), 96, initial_indent="\t", subsequent_indent="\t")
        rows.append(f"    {short}--{flag.name}={shown}:\n{text}")
    return "\n\n".join(rows)


def help_with_choices(flag: Flag) -> str:
    """The flag's help, with its choices if the help does not name them."""
    complete = all(choice in flag.help for choice in flag.choices if choice != flag.default_value)
    return flag.help if complete else f"{flag.help} One of {', '.join(filter(None, flag.choices))}."


def global_help() -> str:
    """The text of `orchestra options`."""
    flags = sorted(GLOBAL_FLAGS, key=lambda flag: flag.name)
    return "The following options can be passed to any command:\n\n" + _flag_help(flags) + "\n"
