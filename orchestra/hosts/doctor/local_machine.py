"""Examines and repairs the machine that this process runs on, for `orchestra doctor` and `orchestra up`.

This module does the checks' I/O: it runs the script that collects the facts, looks for running roles, and
runs fixes.
"""

import contextlib
import os
import re
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Final

import yaml

from orchestra.base.errors import OrchestraError
from orchestra.base.system import namespace_rules, rootless
from orchestra.hosts.doctor.facts import MachineFacts, parse_facts
from orchestra.hosts.doctor.purpose import MachinePurpose
from orchestra.hosts.doctor.script import FACTS_SCRIPT
from orchestra.hosts.services.layout import AGENT, ROLES, ServiceLayout
from orchestra.objects.problems.problem import Problem, Severity

# Matches the command line `orchestra ROLE`, also when it is run as a Python script or module.
_ROLE: Final = re.compile(r"(?:^|[/\0])orchestra(?:\.[\w.]+)?\0(master|agent)\0")
# Matches the flags that affect the checks. In /proc/PID/cmdline, NUL bytes separate the arguments.
_FLAG: Final = re.compile(r"\0--(data-dir|images|network|proxy-ports|runtime)[=\0]([^\0]*)")


def _sh(script: str, *args: str, seconds: int) -> str:
    """Runs an sh script on this machine, and returns its output. Raises: OrchestraError."""
    try:
        result = subprocess.run(
            ["/bin/sh", "-c", script, "sh", *args],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            errors="replace",
            timeout=seconds,
            check=False,
        )
    except subprocess.TimeoutExpired:
        raise OrchestraError(f"a command hangs for {seconds}s: look for disk errors in `dmesg`") from None
    if result.returncode:
        raise OrchestraError(result.stderr.strip().rpartition("\n")[2] or f"exit code {result.returncode}")
    return result.stdout


def local_facts(purpose: MachinePurpose) -> MachineFacts:
    """Returns the facts of this machine. Raises: OrchestraError."""
    started_at = time.time()
    # The script also runs on remote machines, where its first argument is $SSH_CONNECTION.
    ssh_connection = ""
    output = _sh(FACTS_SCRIPT, ssh_connection, *purpose.folders, seconds=120)
    return parse_facts(output, started_at, time.time())


def rootless_problems(purpose: MachinePurpose) -> list[Problem]:
    """Returns what a rootless agent would lack if the current user ran it.

    It returns nothing for root, and nothing if Orchestra is installed as a service, which runs as root.
    """
    if not os.geteuid() or AGENT not in purpose.roles or os.path.isdir(ServiceLayout(AGENT).config.parent):
        return []
    problems = []
    # Each reason has the form "PROBLEM: REMEDY", or is empty. "ids" are the user's subordinate uids and gids.
    why_no_ids = rootless.why_no_ids()
    why_no_network = rootless.why_no_network()
    if "install" in why_no_ids and "install" in why_no_network:
        # Both remedies are to install packages, and the command in `why_no_ids` installs all of them.
        why_no_network = ""
    for why, consequence in (
        # Without subordinate ids, a container has only one uid, and cannot switch to another.
        (why_no_ids, "images cannot change their user"),
        (why_no_network if purpose.has_pod_network else "", "pods get no addresses of their own"),
    ):
        cause, _, remedy = why.partition(": ")
        if why:
            problems.append(
                Problem(
                    "machine/rootless", Severity.WARNING, f"{cause}, so without root {consequence}", remedy
                )
            )
    return problems


def namespace_problems(purpose: MachinePurpose, try_namespaces: Callable[[], str]) -> Iterator[Problem]:
    """Yields a problem if an agent of the current user, or of the user of sudo, is denied namespaces.

    `try_namespaces` returns the error with which the current user fails to create them, or "".
    """
    ignores_images = purpose.flag(AGENT, "runtime") == "host" or purpose.flag(AGENT, "images") == "ignore"
    if AGENT not in purpose.roles or ignores_images:
        return
    # An installed agent runs as root, so ordinary users matter there only if they run agents too.
    is_installed = os.path.isdir(ServiceLayout(AGENT).config.parent)
    sudo_uid = os.environ.get("SUDO_UID", "")
    uid = os.geteuid() or (int(sudo_uid) if sudo_uid.isdecimal() else 0)
    is_user_relevant = uid != 0 and (not is_installed or _runs_agent(uid))
    program = namespace_rules.own_program()
    error = try_namespaces() if os.geteuid() == 0 or is_user_relevant else ""
    rules = namespace_rules.read_rules(uid)
    if error:
        denial = namespace_rules.explain_denial(namespace_rules.read_rules(os.geteuid()), error, program)
        cause = f"{denial.cause}, so containers with an image do not start"
    elif os.geteuid() == 0 and is_user_relevant and namespace_rules.lacks_profile(rules):
        denial = namespace_rules.apparmor_denial(uid, program)
        cause = f"{denial.cause}, so without root containers with an image do not start"
    else:
        return
    yield Problem("machine/namespaces", Severity.WARNING, cause, denial.remedy, fix=denial.fix)


def _runs_agent(uid: int) -> bool:
    for process in Path("/proc").glob("[0-9]*"):
        # The process may have exited.
        with contextlib.suppress(OSError):
            role = _ROLE.search((process / "cmdline").read_text(errors="replace"))
            if role and role[1] == AGENT and process.stat().st_uid == uid:
                return True
    return False


def apply_fix(problem: Problem) -> None:
    """Runs a problem's fix on this machine. Raises: OrchestraError."""
    _sh(problem.fix, seconds=600)


def _running_roles() -> dict[str, dict[str, str]]:
    """Returns the relevant command-line flags of each role that has a running process, by role."""
    found = {}
    for process in Path("/proc").glob("[0-9]*"):
        try:
            line = (process / "cmdline").read_text(errors="replace")
        except OSError:
            # The process has exited, or is hidden from this user.
            continue
        role = _ROLE.search(line)
        if role and not _is_in_container(process):
            found[role[1]] = dict(_FLAG.findall(line))
    return found


def _is_in_container(process: Path) -> bool:
    """Whether the process with this /proc folder is in another network namespace than the caller."""
    try:
        return not (process / "ns/net").samefile("/proc/self/ns/net")
    except OSError:
        # Only root and the process's owner may look at its namespace.
        return False


def local_purpose() -> tuple[MachinePurpose, list[Problem]]:
    """Returns the roles that run or are configured on this machine, and the problems of their set-up."""
    running = _running_roles()
    found = []
    flags: dict[str, Mapping[str, object]] = dict(running)
    for role in ROLES:
        path = ServiceLayout(role).config
        try:
            settings = yaml.safe_load(path.read_bytes()) or {}
        except (FileNotFoundError, PermissionError):
            continue
        except (OSError, ValueError, yaml.YAMLError):
            # The parser's message would quote the file, which may hold the secret for joining the cluster.
            settings = None
        if not isinstance(settings, dict):
            cause = f"{path} is not a YAML mapping"
            found.append(
                Problem(
                    f"machine/{role}/configuration",
                    Severity.FATAL,
                    cause,
                    "write it as lines of `FLAG: VALUE`",
                )
            )
            settings = {}
        flags[role] = settings | running.get(role, {})
        if role not in running:
            remedy = f"see why with `orchestra service logs {role}`, then `orchestra service start {role}`"
            found.append(
                Problem(
                    f"machine/{role}/stopped",
                    Severity.FATAL,
                    f"the {role} is set up here but does not run",
                    remedy,
                )
            )
    # A port that one of `roles_holding_ports` needs is expected to be in use, so the checks report no
    # conflict for it. A stopped agent counts, because its VXLAN device still occupies a UDP port.
    roles_holding_ports = running.keys() | (flags.keys() & {AGENT})
    return MachinePurpose(frozenset(flags), frozenset(roles_holding_ports), flags), found
