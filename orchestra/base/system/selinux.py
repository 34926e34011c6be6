"""Moves a master or an agent into an SELinux domain in which it can start other programs.

The policies of Fedora and RHEL give a service that they do not know the domain unconfined_service_t, which
suits it. Debian's leaves it in a domain of systemd. That is unconfined too, but from there nft, mount and the
programs of pods enter the narrow domains of the system's own services, and nft cannot even read its rules.
"""

import os
import sys
from pathlib import Path

_INIT_DOMAINS = ("init_t", "initrc_t")
# The domain of a command that root types.
_UNCONFINED = "unconfined_t"
# Only a program with certain labels can enter a domain. This one has such a label, wherever Orchestra is.
_ENTRYPOINT = "/usr/bin/env"


def suitable_context(current: str) -> str:
    """Returns the context into which a daemon should move, or "" if it should keep its current one."""
    fields = current.rstrip("\0\n").split(":")
    if len(fields) < 3 or fields[2] not in _INIT_DOMAINS:
        return ""
    fields[2] = _UNCONFINED
    return ":".join(fields)


def leave_init_domain() -> None:
    """Runs this process's command again in a suitable domain. Returns if it has one, or may not move."""
    try:
        if context := suitable_context(Path("/proc/self/attr/current").read_text()):
            _execute_in(context)
    except OSError as error:
        print(f"warning: SELinux does not let this process become {_UNCONFINED}: {error}", file=sys.stderr)


def _execute_in(context: str) -> None:
    next_context = Path("/proc/self/attr/exec")
    next_context.write_text(context)
    try:
        os.execv(_ENTRYPOINT, [_ENTRYPOINT, sys.executable, *sys.orig_argv[1:]])
    finally:
        # An empty line restores the policy's own choice.
        next_context.write_text("\n")
