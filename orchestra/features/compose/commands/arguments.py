"""Rewrites a command line of `orchestra compose` from Docker Compose's syntax into that of `cli/flags.py`.

In Compose, the position of a flag decides its meaning: in `compose -f a.yaml logs -f`, the first -f names a
file and the second one follows the log. And everything after the service's name in `exec` and `run` is the
container's command.
"""

from collections.abc import Sequence
from typing import Final

from orchestra.base.errors import UsageError
from orchestra.cli.command import Command
from orchestra.cli.flags import GLOBAL_FLAGS, Flag

# Every subcommand takes these, before or after its name.
PROJECT_FLAGS: Final = (
    Flag("file", "A Compose file, or - for standard input. Further ones override it.", "f", type="array"),
    Flag("project-name", "The project's name (default: the key `name`, or the folder's name).", "p"),
    Flag("profile", "A profile to enable; may be repeated.", type="array"),
    Flag("env-file", "A file with variables, in place of .env; may be repeated.", type="array"),
    Flag("project-directory", "Where relative paths start (default: the folder of the first file)."),
    Flag("ansi", "When logs have colors.", default="auto", choices=("auto", "never", "always")),
    Flag("progress", "quiet prints no progress.", default="auto", choices=("auto", "tty", "plain", "quiet")),
    Flag("compatibility", "Accepted and ignored: the services' `deploy` keys always apply.", type="bool"),
)

# Compose's flags that have no counterpart, with advice. A key has the subcommands, and then the spellings.
_UNSUPPORTED: Final = {
    ("up", "--watch -w"): "run `orchestra compose up -d --build` after a change",
    ("up", "--always-recreate-deps"): "add --force-recreate, and name the dependencies too",
    ("up", "--menu"): "leave it out",
    ("exec", "--privileged"): "use `orchestra debug`, or set `privileged` in the file",
    ("run", "--env-from-file"): "put `env_file` into a second Compose file, and add the file with -f",
    ("build", "--push"): "every image is pushed to the cluster's own registry. Use your builder for others",
    ("build", "--check --print --provenance --sbom --memory -m"): "run your builder itself for that",
    ("config", "--hash"): "the label orchestra.dev/config-hash in `orchestra compose manifests` has it",
    (
        "config",
        "--resolve-image-digests --lock-image-digests",
    ): "`orchestra image ls -o json` has the digests",
    (
        "config",
        "--no-interpolate --no-normalize --no-consistency --no-path-resolution --no-env-resolution "
        "--variables --models --all-resources",
    ): "it prints only the fully resolved project, and --environment prints the variables",
    ("ls", "--filter"): "filter the output of --format=json",
    ("up down build pull", "--parallel"): "leave it out",
}


def normalize_arguments(group: Command, words: list[str]) -> list[str]:
    """Returns the words after `compose`, with the subcommand first. Raises: UsageError."""
    leading, rest = _split_flags((*PROJECT_FLAGS, *GLOBAL_FLAGS), words)
    if not rest:
        return words
    name, *rest = rest
    command = next((each for each in group.commands if each.name == f"{group.name} {name}"), None)
    if command is None:
        return [name]
    # A subcommand may use the same letters for flags of its own.
    leading = _with_long_names(leading)
    own_flags = rest
    if command.takes_command:
        own_flags, positional = _split_flags((*command.flags, *GLOBAL_FLAGS), rest)
        positional = positional[1:] if positional[:1] == ["--"] else positional
        container_command = positional[2:] if positional[1:2] == ["--"] else positional[1:]
        rest = [*own_flags, *positional[:1], "--", *container_command]
    _reject_unsupported(name, [*leading, *own_flags])
    return [name, *leading, *rest]


def _split_flags(flags: Sequence[Flag], words: list[str]) -> tuple[list[str], list[str]]:
    """Splits the words before the first positional argument. Of two flags with a letter, the first has it."""
    by_letter = {flag.short: flag for flag in reversed(flags) if flag.short}
    by_name = {f"--{flag.name}": flag for flag in flags}
    position = 0
    while position < len(words) and words[position].startswith("-") and words[position] not in ("-", "--"):
        word = words[position]
        position += 1
        if word.startswith("--"):
            flag = by_name.get(word)
        else:
            # In a cluster of letters such as -Te, the first flag with a value takes the rest as that value.
            with_value = (index for index, letter in enumerate(word) if _takes_value(by_letter.get(letter)))
            flag = by_letter.get(word[-1]) if next(with_value, 0) == len(word) - 1 else None
        if _takes_value(flag) or word == "--parallel" or _is_level(word, words[position : position + 1]):
            position += 1
    return words[:position], words[position:]


def _is_level(word: str, following: Sequence[str]) -> bool:
    """Whether a word is the flag for verbosity, and the next word its level, as in `-v 2`."""
    return word in ("-v", "--v") and bool(following) and following[0].isdecimal()


def _takes_value(flag: Flag | None) -> bool:
    return flag is not None and flag.type not in ("bool", "level")


def _with_long_names(leading: Sequence[str]) -> list[str]:
    """Rewrites the flags before the subcommand, such as `-f a.yaml` as `--file=a.yaml`."""
    flags = (*PROJECT_FLAGS, *GLOBAL_FLAGS)
    spellings = {f"--{flag.name}": flag for flag in flags} | {f"-{flag.short}": flag for flag in flags}
    result: list[str] = []
    remaining = iter(leading)
    for word in remaining:
        if word.isdecimal():
            # This is the level of the preceding -v.
            result[-1] += f"={word}"
            continue
        flag = spellings.get(word) or (None if word.startswith("--") else spellings.get(word[:2]))
        if flag is None:
            result.append(word)
        elif word in spellings:
            result.append(f"--{flag.name}={next(remaining)}" if _takes_value(flag) else f"--{flag.name}")
        elif flag.type == "level" and not word[2:].lstrip("=").isdecimal():
            result += [f"--{flag.name}"] * (len(word) - 1)
        else:
            result.append(f"--{flag.name}={word[2:].removeprefix('=')}")
    return result


def _reject_unsupported(subcommand: str, words: Sequence[str]) -> None:
    typed = {word.partition("=")[0] for word in words}
    for (subcommands, spellings), advice in _UNSUPPORTED.items():
        found = typed.intersection(spellings.split())
        if found and subcommand in subcommands.split():
            raise UsageError(f"`compose {subcommand}` has no {min(found)}: {advice}")
