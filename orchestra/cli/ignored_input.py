"""Refuses a command line of which a part would have no effect, before the command changes anything.

`tests/unit/cli/test_ignored_input.py` checks the tables against the code of every command.
"""

import os
import stat
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from typing import Final

from orchestra.base.errors import UsageError
from orchestra.base.system.portability import IS_LINUX
from orchestra.cli.command import Command
from orchestra.cli.flags import GLOBAL_FLAGS, Flag, ParsedArguments

# In these tables, the name of a group also stands for its subcommands.

# As in kubectl, these let the last of a repeated flag win, for the sake of aliases. They change no data, or
# run as daemons. So does any subcommand with one of the _READING_WORDS.
LENIENT: Final = (
    "__complete", "actors", "agent", "api-resources", "api-versions", "auth", "can-reach",
    "certificate dns providers", "certificate root", "cluster authority", "cluster-info", "completion",
    "compose config", "compose manifests", "compose port", "config current-context", "config get-contexts",
    "config view", "describe", "diff", "doctor", "events", "examples", "explain", "get", "master",
    "port-forward", "top", "wait", "why",
)  # fmt: skip
_READING_WORDS: Final = ("history", "list", "logs", "ls", "ps", "status", "version")
# These act on the whole cluster, although -n would suggest that they spare other namespaces. Commands that
# name nodes or other cluster-scoped objects accept -n, as in kubectl.
WITHOUT_NAMESPACE: Final = (
    "backup disable", "backup enable", "backup password", "certificate default", "certificate dns allow",
    "certificate dns remove", "certificate permit", "chaos undo", "cluster", "config delete-context",
    "config import", "config refresh", "config rename-context", "config use-context", "dashboard publish",
    "dashboard unpublish", "exposure close-inherited", "exposure route", "exposure trust", "image prune",
    "image rm", "logout", "member", "mesh", "notify add", "notify heartbeat", "notify remove", "notify test",
    "revoke", "sign-in", "snapshot keys", "snapshot restore", "snapshot restore-namespace", "snapshot save",
    "token", "user admit", "user revoke", "vpn gateway", "vpn remove", "vpn renew",
)  # fmt: skip
# These reach machines and not a cluster's API. Each has the only global flags that it reads.
ON_MACHINES: Final = {
    "down": "context server", "fleet": "context", "install": "", "mesh accept": "", "mesh request": "",
    "service": "", "uninstall": "", "up": "namespace",
}  # fmt: skip
# "A B: C D" means that each of A and B has an effect only together with C or D.
NEEDS: Final = {
    "apply": ("timeout: wait", "all prune-allowlist: prune"),
    "backup now": ("namespace: accept",),
    "cluster rotate-authority": ("force timeout: finish",),
    "create clusterrole": ("resource-name: resource",),
    "create token": ("bound-object-kind: bound-object-name",),
    "debug": ("pod-running-timeout: attach stdin",),
    "delete": ("timeout: wait",),
    "fleet up": (
        "at series key-file password-file s3-endpoint s3-region s3-credentials-file s3-ca-file: restore",
    ),
    "fleet upgrade": ("force: drain",),
    "node reboot": ("timeout: wait",),
    "run": ("pod-running-timeout: attach stdin",),
    "set env": ("resolve: list",),
    "snapshot restore": ("initial-cluster-token: initial-cluster",),
    **{
        f"volume {verb}": ("timeout: wait",)
        for verb in ("cancel", "convert", "move", "restore", "rm", "snapshot")
    },
}
# "A B: C D" means that each of A and B has no effect together with C or D.
EXCLUDES: Final = {
    "cluster secure": ("force: prepare",),
    "create secret docker-registry": (
        "docker-username docker-password docker-email docker-server: from-file",
    ),
    "down": ("context server: data-dir",),
    "fleet add": ("roles: filename",),
    "login": ("port: device",),
    "node reboot": ("timeout: cancel",),
    "run": ("output: attach stdin",),
    "snapshot save": ("key-file: no-keys", "context: data-dir"),
    "uninstall": ("delete-data force: only-contexts",),
}
_EXCLUDES_EVERYWHERE: Final = (
    "namespace: all-namespaces",
    "all-namespaces field-selector: filename kustomize",
)
# These only say how to reach or open something. A script may have defaults for them, and then name others.
OVERRIDABLE: Final = frozenset((
    "ca-file", "client-id", "client-secret-file", "credentials", "issuer", "password-file", "request-timeout",
    "s3-ca-file", "s3-credentials-file", "s3-endpoint", "s3-region",
))  # fmt: skip
# An empty value, as from an unset variable, would select everything, or the newest backup.
_NEVER_EMPTY: Final = ("at", "field-selector", "node", "pod-selector", "selector", "to", "to-namespace")


def is_among(name: str, names: Collection[str]) -> bool:
    """Whether a command, or a group that contains it, has one of the names."""
    return any(f"{name} ".startswith(f"{each} ") for each in names)


def is_lenient(name: str) -> bool:
    return is_among(name, LENIENT) or name.rpartition(" ")[2] in _READING_WORDS


def refuse_ignored_input(command: Command, parsed: ParsedArguments) -> None:
    """Raises UsageError for a flag or an input that the command would ignore."""
    if is_lenient(command.name):
        return
    flags = {flag.name: flag for flag in (*GLOBAL_FLAGS, *command.flags)}
    for problem in (*_value_problems(command, parsed, flags), *_combination_problems(command, parsed, flags)):
        raise UsageError(problem)
    if "stdin" in flags and "stdin" not in parsed.given_flags and _is_input_redirected():
        raise UsageError("standard input would be dropped: add -i to pass it on, or </dev/null to drop it")


def _value_problems(command: Command, parsed: ParsedArguments, flags: Mapping[str, Flag]) -> Iterator[str]:
    for name in sorted(parsed.overridden_flags - OVERRIDABLE):
        yield f"--{name} is given twice, and takes only one value"
    for name in sorted(parsed.given_flags.intersection(_NEVER_EMPTY)):
        if not getattr(parsed.options, flags[name].attribute):
            yield f"--{name} is empty"
    # Elsewhere `true` may be the name of a program.
    if not command.takes_command:
        for spelling, word in parsed.detached_values:
            yield f'"{word}" is not read as the value of {spelling}: write {spelling}={word}'


def _combination_problems(
    command: Command, parsed: ParsedArguments, flags: Mapping[str, Flag]
) -> Iterator[str]:
    name = command.name
    active = {each for each, flag in flags.items() if getattr(parsed.options, flag.attribute)}
    given = parsed.given_flags & active
    for group, read in ON_MACHINES.items():
        if is_among(name, (group,)):
            unread = {flag.name for flag in GLOBAL_FLAGS} - {"v", "request-timeout", *read.split()}
            for flag in sorted(given & unread):
                where = "the hosts of a fleet" if group == "fleet" else "this machine"
                yield f"`{name}` acts on {where}, so --{flag} would be ignored"
    if "namespace" in given and is_among(name, WITHOUT_NAMESPACE):
        yield f"`{name}` is not limited by --namespace, which would be ignored"
    for dependent, others in map(parse_rule, NEEDS.get(name, ())):
        if given & dependent and not active & others:
            yield f"--{min(given & dependent)} has no effect without --{' or --'.join(sorted(others))}"
    for dependent, others in map(parse_rule, (*EXCLUDES.get(name, ()), *_EXCLUDES_EVERYWHERE)):
        if given & dependent and given & others:
            yield f"--{min(given & dependent)} has no effect with --{min(given & others)}"


def parse_rule(rule: str) -> tuple[set[str], set[str]]:
    dependent, _, others = rule.partition(":")
    return set(dependent.split()), set(others.split())


def _is_input_redirected() -> bool:
    """Whether standard input has data that is meant for this command, and not for a loop around it."""
    with suppress(OSError):
        status = os.fstat(0)
        if stat.S_ISREG(status.st_mode):
            return status.st_size > 0 and os.lseek(0, 0, os.SEEK_CUR) == 0
        if IS_LINUX and stat.S_ISFIFO(status.st_mode):
            import select

            poll = select.poll()
            poll.register(0, select.POLLIN)
            has_data = any(events & select.POLLIN for _, events in poll.poll(0))
            return has_data and not os.path.samestat(status, os.stat(f"/proc/{os.getppid()}/fd/0"))
    return False
