"""Examines and mends the machine that this process runs on."""

import os
import re
import subprocess
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Final

import yaml

from orchestra.base.errors import OrchestraError
from orchestra.base.system import rootless
from orchestra.base.system.haproxy import NoHAProxy, find_haproxy
from orchestra.hosts.doctor.edge import web_port_findings
from orchestra.hosts.doctor.facts import Facts, parse_facts
from orchestra.hosts.doctor.purpose import Purpose
from orchestra.hosts.doctor.script import SCRIPT
from orchestra.hosts.services.layout import AGENT, ROLES, ServiceLayout
from orchestra.objects.findings.finding import Finding

# Matches the command line `orchestra ROLE`, also when it is run as a Python script or module.
_ROLE: Final = re.compile(r"(?:^|[/\0])orchestra(?:\.[\w.]+)?\0(master|agent)\0")
_FLAG: Final = re.compile(r"\0--(data-dir|network|proxy-ports)[=\0]([^\0]*)")


def _sh(script: str, *args: str, seconds: int) -> str:
    """Runs an sh script on this machine, and returns its output. Raises: OrchestraError."""
    try:
        done = subprocess.run(
            ["/bin/sh", "-c", script, "sh", *args],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            errors="replace",
            timeout=seconds,
            check=False,
        )
    except subprocess.TimeoutExpired:
        raise OrchestraError(f"a command hangs for {seconds}s: look for disk errors in `dmesg`") from None
    if done.returncode:
        raise OrchestraError(done.stderr.strip().rpartition("\n")[2] or f"exit code {done.returncode}")
    return done.stdout


def own_facts(purpose: Purpose) -> Facts:
    """Returns the facts of this machine. Raises: OrchestraError."""
    asked = time.time()
    return parse_facts(_sh(SCRIPT, "", *purpose.folders, seconds=120), asked, time.time())


def user_findings(purpose: Purpose) -> list[Finding]:
    """Returns what an agent would lack if this process's user ran it. An installed agent is root's."""
    if not os.geteuid() or AGENT not in purpose.roles or os.path.isdir(ServiceLayout(AGENT).config.parent):
        return []
    found = []
    why_no_ids = rootless.why_no_ids()
    why_no_network = rootless.why_no_network()
    if "install" in why_no_ids and "install" in why_no_network:
        # The first sentence names all packages.
        why_no_network = ""
    for why, follows in (
        (rootless.why_no_namespaces(), "images are ignored"),
        (why_no_ids, "images cannot change their user"),
        (why_no_network * purpose.has_pod_network, "pods get no addresses of their own"),
    ):
        problem, _, remedy = why.partition(": ")
        if why:
            found.append(Finding(f"{problem}, so without root {follows}", remedy, False))
    return found


def route_findings(facts: Facts, purpose: Purpose, *, has_routes: bool) -> list[Finding]:
    """Returns what keeps this machine's agent from serving routes, if the cluster or the agent has any."""
    # A node has no credentials to ask the cluster, but its agent has this file while it has routes.
    if AGENT not in purpose.roles or not (has_routes or os.path.exists(f"{purpose.data(AGENT)}/kept/proxy")):
        return []
    found = [] if purpose.flag(AGENT, "proxy-ports") else list(web_port_findings(facts))
    try:
        find_haproxy()
    except NoHAProxy as missing:
        found.append(Finding(f"{missing.why}, so this machine serves no routes", missing.remedy, False))
    return found


def apply_fix(finding: Finding) -> None:
    """Runs a finding's fix on this machine. Raises: OrchestraError."""
    _sh(finding.fix, seconds=600)


def _running() -> dict[str, dict[str, str]]:
    """The roles that have a process, with the flags that matter here."""
    found = {}
    for process in Path("/proc").glob("[0-9]*"):
        try:
            line = (process / "cmdline").read_text(errors="replace")
        except OSError:
            # It has ended, or is hidden from this user.
            continue
        role = _ROLE.search(line)
        if role and not _is_in_container(process):
            found[role[1]] = dict(_FLAG.findall(line))
    return found


def _is_in_container(process: Path) -> bool:
    try:
        return not (process / "ns/net").samefile("/proc/self/ns/net")
    except OSError:
        # Only root and the process's owner may look at its namespace.
        return False


def own_purpose() -> tuple[Purpose, list[Finding]]:
    """The roles that run or are configured here, and the faults of that set-up."""
    running = _running()
    found = []
    flags: dict[str, Mapping[str, object]] = dict(running)
    for role in ROLES:
        path = ServiceLayout(role).config
        try:
            settings = yaml.safe_load(path.read_bytes()) or {}
        except (FileNotFoundError, PermissionError):
            continue
        except (OSError, ValueError, yaml.YAMLError):
            # The parser's message would quote the file, which may hold a join string.
            settings = None
        if not isinstance(settings, dict):
            found.append(Finding(f"{path} is no YAML mapping", "write it as lines of `FLAG: VALUE`", True))
            settings = {}
        flags[role] = settings | running.get(role, {})
        if role not in running:
            remedy = f"see why with `orchestra service logs {role}`, then `orchestra service start {role}`"
            found.append(Finding(f"the {role} is set up here but does not run", remedy, True))
    # A configured agent counts as installed even when it is stopped, because its tunnel keeps the port.
    installed = running.keys() | (flags.keys() & {AGENT})
    return Purpose(frozenset(flags), frozenset(installed), flags), found
