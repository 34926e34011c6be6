"""Generates the reference pages of the commands, and of the flags of masters and agents.

Both come from the `Command` and `Flag` definitions that also produce `--help`.
"""

import textwrap
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import Final

from orchestra.cli.command import Command, help_with_choices
from orchestra.cli.common_flags import split_common
from orchestra.cli.daemons import agent, master_flags
from orchestra.cli.daemons.flag_sources import FORBIDDEN_KEYS
from orchestra.cli.flags import GLOBAL_FLAGS, Flag
from orchestra.cli.table import GROUPS, VERBS, find_command
from orchestra.hosts.services.layout import FLAG_VARIABLE_PREFIXES
from scripts.reference_pages.markdown import code, escaped, page, table

_SOURCE: Final = "the definitions in orchestra/cli"
# The flags that a reload applies, by the command of the daemon.
_DAEMONS: Final = {"master": master_flags.RELOADABLE, "agent": agent.RELOADABLE}
_PLACEHOLDERS: Final = {"int": "NUMBER", "level": "NUMBER", "duration": "DURATION", "list": "LIST"}
_NOTATION: Final = (
    "A `DURATION` is written like `30s`, `5m` or `1h30m`. A `LIST` is separated by commas, and its flag may be\n"
    "repeated. A flag without a value is a switch, which `--FLAG=false` turns off."
)


def commands_page() -> str:
    """Returns the page of all commands."""
    blocks = [
        "`orchestra COMMAND --help` prints the same texts. [The glossary](../glossary.md) has their terms.",
        _NOTATION,
        "Where the column Default is empty and the text names no default, a switch is off, a number or a\n"
        "duration is 0, and any other flag is unset.",
    ]
    for group, verbs in GROUPS.items():
        rows = [(f"[`{verb}`](#orchestra-{verb})", escaped(summary)) for verb, summary in verbs.items()]
        blocks.append(table((group.capitalize(), "Purpose"), rows))
    global_flags = sorted(GLOBAL_FLAGS, key=lambda flag: flag.name)
    blocks += ["## Global flags", "Every command takes these flags.", _flag_table(global_flags)]
    for verb in sorted(VERBS):
        command, _ = find_command([verb])
        blocks += _command_blocks(command, "##")
    return page("Commands", _SOURCE, blocks)


def _command_blocks(command: Command, heading: str) -> Iterator[str]:
    yield f"{heading} orchestra {command.name}"
    yield from map(escaped, command.summary.split("\n\n"))
    yield f"```text\norchestra {command.name} {command.usage or '[options]'}\n```"
    if command.name in _DAEMONS:
        yield f"Its flags are in [Flags of masters and agents](flags.md#orchestra-{command.name})."
    else:
        yield from _common_first(command, _flag_table)
    if command.examples:
        yield f"```sh\n{textwrap.dedent(command.examples).strip()}\n```"
    listed: list[Command] = []
    for subcommand in command.commands:
        original = next((each for each in listed if _is_alias(subcommand, each)), None)
        if original is None:
            listed.append(subcommand)
            yield from _command_blocks(subcommand, "###")
        else:
            yield f"`orchestra {subcommand.name}` is the same as `orchestra {original.name}`."


def _is_alias(command: Command, of: Command) -> bool:
    return (command.summary, command.usage, command.flags) == (of.summary, of.usage, of.flags)


def _common_first(command: Command, make_table: Callable[[Iterable[Flag]], str]) -> Iterator[str]:
    """Yields the tables of a command's flags, grouped as in its `--help`."""
    common, others = split_common(command.name, command.flags)
    if common:
        yield make_table(common)
        yield "More flags:"
    yield make_table(others)


def _flag_table(flags: Iterable[Flag]) -> str:
    rows = [(_spelling(flag), _default(flag), escaped(help_with_choices(flag))) for flag in flags]
    return table(("Flag", "Default", "Meaning"), rows)


def _spelling(flag: Flag) -> str:
    placeholder = _PLACEHOLDERS.get(flag.type, "VALUE")
    if flag.type == "bool":
        value = ""
    elif flag.type == "level" or flag.implied_value is not None:
        value = f"[={placeholder}]"
    else:
        value = f" {placeholder}"
    short = f"`-{flag.short}`, " if flag.short else ""
    return f"{short}`--{flag.name}{value}`"


def _default(flag: Flag) -> str:
    """Returns a flag's default as one would type it, or "" if it is empty, zero or false."""
    default = flag.default_value
    if not default:
        return ""
    if flag.type == "bool":
        return code("true")
    if flag.type in ("list", "array"):
        return code(",".join(default))
    if flag.type == "duration":
        for unit, seconds in (("h", 3600), ("m", 60)):
            if default % seconds == 0:
                return code(f"{default / seconds:g}{unit}")
        return code(f"{default:g}s")
    return code(str(default))


def daemon_flags_page() -> str:
    """Returns the page of the flags of `orchestra master` and `orchestra agent`."""
    blocks = [
        "A flag can also be set by its environment variable, or by its key in the file of `--config`.\n"
        "[Configuring masters and agents](configuration.md) has their precedence, the file's format, and how to\n"
        "reload it.",
        _NOTATION,
    ]
    for name in _DAEMONS:
        command, _ = find_command([name])
        blocks += [f"## orchestra {name}", *_common_first(command, partial(_daemon_flag_table, name))]
    return page("Flags of masters and agents", _SOURCE, blocks)


def _daemon_flag_table(daemon: str, flags: Iterable[Flag]) -> str:
    rows = []
    for flag in flags:
        sources = []
        # Only the command line takes --reset.
        if flag.name != "reset":
            sources.append(code(FLAG_VARIABLE_PREFIXES[daemon] + flag.attribute.upper()))
        if flag.name not in FORBIDDEN_KEYS:
            sources.append(code(f"{flag.name}:"))
        meaning = escaped(help_with_choices(flag))
        if flag.pair_separator:
            meaning += " In the file, it may be a map."
        if flag.name in _DAEMONS[daemon]:
            meaning += " It can be reloaded without a restart."
        rows.append((_spelling(flag), "<br>".join(sources), _default(flag), meaning))
    return table(("Flag", "Variable and key", "Default", "Meaning"), rows)
