"""Implements shell completion: `orchestra completion SHELL`, and the hidden command `orchestra __complete`.

`completion` prints a script for the user's shell. Whenever the user presses Tab, that script runs
`orchestra __complete -- WORD...` with the words typed so far, the last of which is incomplete or empty.
`__complete` prints one completion per line, optionally followed by a tab and a description. The single line
`:files` tells the script to complete file names instead.
"""

import asyncio
import os
from collections.abc import Callable, Mapping, Sequence
from functools import partial

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.cli.command import Command
from orchestra.cli.flags import GLOBAL_FLAGS, Flag, parse
from orchestra.cli.session import Session
from orchestra.objects.kinds import KINDS, NAMESPACE, NODE, POD, Kind, kind_named
from orchestra.objects.kinds.served import served_named

_FindCommand = Callable[[Sequence[str]], tuple[Command, list[str]]]

# The time limit of each API request. It is short, because the user is waiting after pressing Tab.
_TIMEOUT_SECONDS = 1.0
# Only this many objects are listed to complete a name.
_NAMES_MAX = 500

_BASH = r"""# bash completion for orchestra
# Use: source <(orchestra completion bash)
_orchestra() {
    local IFS=$'\n' current words
    # Words as the shell would split them, without breaking at = and :.
    words=("${COMP_WORDS[@]:1:COMP_CWORD}")
    current="${COMP_WORDS[COMP_CWORD]}"
    if declare -F _get_comp_words_by_ref >/dev/null 2>&1; then
        local cword
        _get_comp_words_by_ref -n "=:" -w words -c current -i cword
        words=("${words[@]:1:cword}")
    fi
    COMPREPLY=()
    local found
    found="$(orchestra __complete -- "${words[@]}" 2>/dev/null)" || return 0
    if [ "$found" = ":files" ]; then
        COMPREPLY=($(compgen -f -- "$current"))
        type compopt >/dev/null 2>&1 && compopt -o filenames
        return 0
    fi
    local line
    while read -r line; do
        [ -n "$line" ] && COMPREPLY+=("${line%%$'\t'*}")
    done <<<"$found"
    if [ "${#COMPREPLY[@]}" = 1 ]; then
        case "${COMPREPLY[0]}" in
            */ | *=) type compopt >/dev/null 2>&1 && compopt -o nospace ;;
        esac
    fi
    if declare -F __ltrim_colon_completions >/dev/null 2>&1; then
        __ltrim_colon_completions "$current"
    fi
    return 0
}
complete -F _orchestra orchestra
"""

_ZSH = r"""#compdef orchestra
# zsh completion for orchestra
# Use: source <(orchestra completion zsh)
_orchestra() {
    local -a found names described
    local line
    found=("${(@f)$(orchestra __complete -- "${(@)words[2,CURRENT]}" 2>/dev/null)}")
    if [[ "${found[1]}" == ":files" ]]; then
        _files
        return
    fi
    for line in "${found[@]}"; do
        [[ -z "$line" ]] && continue
        names+=("${line%%$'\t'*}")
        if [[ "$line" == *$'\t'* ]]; then
            described+=("${line%%$'\t'*}  -- ${line#*$'\t'}")
        else
            described+=("$line")
        fi
    done
    compadd -l -d described -- "${names[@]}"
}
if [ "$funcstack[1]" = "_orchestra" ]; then
    _orchestra
else
    compdef _orchestra orchestra
fi
"""

_FISH = r"""# fish completion for orchestra
# Use: orchestra completion fish | source
function __orchestra_complete
    set -l words (commandline -opc) (commandline -ct)
    set -e words[1]
    set -l found (orchestra __complete -- $words 2>/dev/null)
    if test "$found[1]" = ":files"
        __fish_complete_path (commandline -ct)
        return
    end
    printf '%s\n' $found
end
complete -c orchestra -f -a '(__orchestra_complete)'
"""

_POWERSHELL = r"""# PowerShell completion for orchestra
# Use: orchestra completion powershell | Out-String | Invoke-Expression
Register-ArgumentCompleter -Native -CommandName orchestra -ScriptBlock {
    param($current, $line, $cursor)
    $words = @($line.CommandElements | Select-Object -Skip 1 |
        Where-Object { $_.Extent.StartOffset -lt $cursor } | ForEach-Object { $_.Extent.Text })
    if (-not $current) {
        # Before 7.3, PowerShell drops an empty argument.
        $words += if ("$PSNativeCommandArgumentPassing" -in '', 'Legacy') { '""' } else { '' }
    }
    # Without any result, PowerShell offers files.
    orchestra __complete '--' @words 2>$null | Where-Object { $_ -ne ':files' } | ForEach-Object {
        $word, $about = $_ -split "`t", 2
        [System.Management.Automation.CompletionResult]::new($word, $word, 'ParameterValue', "$about ")
    }
}
"""

SCRIPTS = {"bash": _BASH, "zsh": _ZSH, "fish": _FISH, "powershell": _POWERSHELL}

# Commands whose arguments are a resource type and names.
_RESOURCE_COMMANDS = {
    "get", "describe", "delete", "edit", "label", "annotate", "patch", "scale", "wait", "autoscale",
    "explain", "expose", "taint", "why",
    "rollout status", "rollout history", "rollout undo", "rollout pause", "rollout resume", "rollout restart",
    "set env", "set image", "set resources", "set selector", "set serviceaccount",
}  # fmt: skip
# Commands whose argument is the name of a member of the Raft group.
_MEMBER_COMMANDS = {"member remove", "member promote", "member move-leader"}
# Commands and flags whose argument is a path.
_FILE_COMMANDS = {"snapshot save", "snapshot status", "snapshot restore", "snapshot list", "snapshot keys"}
_FILE_FLAGS = {"filename", "kustomize", "data-dir", "patch-file", "from-file", "from-env-file", "cert", "key"}
# Commands whose arguments are names of objects of one fixed kind.
_KIND_BY_COMMAND: dict[str, Kind] = {"logs": POD, "cordon": NODE, "uncordon": NODE, "drain": NODE}
_OUTPUT_FORMATS = ("json", "yaml", "kyaml", "name", "wide", "jsonpath=", "go-template=", "custom-columns=")


async def _print_script(session: Session) -> int:
    if len(session.arguments) != 1 or session.arguments[0] not in SCRIPTS:
        raise UsageError(f"name a shell: {', '.join(SCRIPTS)}")
    session.write(SCRIPTS[session.arguments[0]])
    return 0


async def _print_completions(verbs: Mapping[str, str], find_command: _FindCommand, session: Session) -> int:
    for line in await _completions_for(verbs, find_command, session, session.trailing_arguments or [""]):
        session.print_line(line)
    return 0


async def _completions_for(
    verbs: Mapping[str, str], find_command: _FindCommand, session: Session, words: Sequence[str]
) -> list[str]:
    """Returns the completions of the last word, each with an optional tab and description."""
    *before, current = words
    arguments = [word for word in before if not word.startswith("-")]
    if not arguments:
        if current.startswith("-"):
            return _complete_flag_names(GLOBAL_FLAGS, current)
        return [f"{verb}\t{summary}" for verb, summary in verbs.items() if verb.startswith(current)]
    try:
        command, words_without_verb = find_command(before)
    except (OrchestraError, ImportError):
        return []
    flags = (*command.flags, *GLOBAL_FLAGS)
    value_flag = _flag_expecting_value(flags, before[-1] if before else "")
    if value_flag is not None:
        return await _complete_flag_value(session, value_flag, current)
    if current.startswith("--") and "=" in current:
        name, _, value = current.partition("=")
        flag = next((flag for flag in flags if f"--{flag.name}" == name), None)
        return [f"{name}={each}" for each in await _complete_flag_value(session, flag, value)] if flag else []
    if current.startswith("-"):
        return _complete_flag_names(flags, current)
    if command.commands:
        subcommands = [sub.name.rsplit(" ", 1)[-1] for sub in command.commands]
        return [word for word in subcommands if word.startswith(current)]
    try:
        parsed = parse(flags, words_without_verb)
    except UsageError:
        return []
    if command.name == "completion":
        return [name for name in SCRIPTS if name.startswith(current)]
    if command.complete_argument is not None:
        return [word for word in command.complete_argument(parsed) if word.startswith(current)]
    if command.name in _MEMBER_COMMANDS:
        return await _complete_member_names(session, current) if not parsed.arguments else []
    if command.name in _FILE_COMMANDS or command.takes_files:
        return [":files"]
    return await _complete_resources(session, command.name, parsed.arguments, current, parsed.options)


def _takes_value(flag: Flag) -> bool:
    """Whether a flag requires a value. It is optional for a "level", and for a flag with an
    `implied_value`.
    """
    return flag.type not in ("bool", "level") and flag.implied_value is None


def _flag_expecting_value(flags: Sequence[Flag], word: str) -> Flag | None:
    """Returns the flag that `word` names if the next word is that flag's value, and otherwise None."""
    for flag in flags:
        if _takes_value(flag) and word in (f"--{flag.name}", f"-{flag.short}" if flag.short else ""):
            return flag
    return None


def _complete_flag_names(flags: Sequence[Flag], current: str) -> list[str]:
    completions = []
    for flag in flags:
        equals = "=" if _takes_value(flag) else ""
        if f"--{flag.name}".startswith(current):
            completions.append(f"--{flag.name}{equals}\t{flag.help}")
    return sorted(completions)


async def _complete_flag_value(session: Session, flag: Flag, current: str) -> list[str]:
    if flag.name in _FILE_FLAGS:
        return [":files"]
    if flag.name == "namespace":
        return await _complete_object_names(session, NAMESPACE, current, namespace="")
    if flag.name == "context":
        from orchestra.client.contexts import load_config

        return [name for name in load_config(os.environ).contexts if name.startswith(current)]
    choices = flag.choices
    if not choices and flag.name == "output":
        choices = _OUTPUT_FORMATS
    return [value for value in choices if value.startswith(current)]


async def _complete_resources(
    session: Session, command_name: str, words: Sequence[str], current: str, options: object
) -> list[str]:
    """Completes a resource type, a name, or TYPE/NAME. `words` are the arguments before `current`."""
    namespace = str(getattr(options, "namespace", "") or session.settings.namespace)
    if command_name in _KIND_BY_COMMAND:
        if "/" not in current:
            return await _complete_object_names(session, _KIND_BY_COMMAND[command_name], current, namespace)
    elif command_name not in _RESOURCE_COMMANDS:
        return []
    if "/" in current:
        word, _, prefix = current.partition("/")
        kind = await _resolve_kind(session, word)
        return (
            [f"{word}/{name}" for name in await _complete_object_names(session, kind, prefix, namespace)]
            if kind
            else []
        )
    if not words:
        # Only the last of several types is completed, as in `pods,ser`.
        head, comma, last = current.rpartition(",")
        built_in = [kind.plural for kind in KINDS]
        # All versions of a kind have the same `resource`.
        custom = dict.fromkeys(kind.resource for kind in await _custom_kinds(session))
        names = [*built_in, *custom]
        return [head + comma + name for name in names if name.startswith(last)]
    kind = await _resolve_kind(session, words[0])
    if kind is None or command_name == "explain":
        return []
    return [
        name
        for name in await _complete_object_names(session, kind, current, namespace)
        if name not in words[1:]
    ]


async def _custom_kinds(session: Session) -> Sequence[Kind]:
    """Returns the kinds of the cluster's CustomResourceDefinitions, or none if the server is too slow."""
    try:
        async with asyncio.timeout(_TIMEOUT_SECONDS):
            return await session.custom_kinds()
    except (OrchestraError, TimeoutError):
        return ()


async def _resolve_kind(session: Session, word: str) -> Kind | None:
    """Returns the built-in or else the custom kind that `word` names, such as `po` or `widgets`, or None."""
    built_in = kind_named(word)
    return built_in or served_named(await _custom_kinds(session), word)


async def _complete_member_names(session: Session, prefix: str) -> list[str]:
    """Returns the names of the Raft members that begin with `prefix`."""
    try:
        answer = await session.client.members(timeout=_TIMEOUT_SECONDS)
    except OrchestraError:
        return []
    return sorted(member.name for member in answer.members if member.name.startswith(prefix))


async def _complete_object_names(session: Session, kind: Kind, prefix: str, namespace: str) -> list[str]:
    """Returns the names of the objects that begin with `prefix`, or none if the server is too slow."""
    try:
        async with asyncio.timeout(_TIMEOUT_SECONDS):
            answer = await session.client.list(
                kind, namespace if kind.namespaced else "", limit=_NAMES_MAX, timeout=_TIMEOUT_SECONDS
            )
    except (OrchestraError, TimeoutError):
        return []
    return [obj.metadata.name for obj in answer.items if obj.metadata.name.startswith(prefix)]


def commands(verbs: Mapping[str, str], find_command: _FindCommand) -> tuple[Command, ...]:
    """Returns both commands. `verbs` has the summary of each verb."""
    return (
        Command(
            name="completion",
            summary="Print the shell completion code.",
            usage="(bash | zsh | fish | powershell)",
            flags=(),
            examples="""
            # In the current shell, or permanently in ~/.bashrc
            source <(orchestra completion bash)
            # In PowerShell, or permanently in its $PROFILE
            orchestra completion powershell | Out-String | Invoke-Expression
            """,
            run=_print_script,
        ),
        Command(
            name="__complete",
            summary="Print completions, for the completion scripts.",
            usage="-- WORD...",
            run=partial(_print_completions, verbs, find_command),
            takes_command=True,
        ),
    )
