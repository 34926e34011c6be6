"""Loads the AppArmor profile that the type RuntimeDefault stands for.

It forbids what the default profiles of container engines forbid. Source: apparmor.d(5).
"""

import subprocess
from pathlib import Path

from orchestra.base.system.rootless import program
from orchestra_agent.runtime.contract import DEFAULT_APPARMOR, NO_APPARMOR
from orchestra_agent.runtime.spawner import syscalls

_ENABLED = Path("/sys/module/apparmor/parameters/enabled")
_POLICY = Path("/sys/kernel/security/apparmor")
_OWN_PROFILE = Path("/proc/self/attr/current")
# Without this line a newer parser restricts more than the rules say, such as Unix sockets.
_ABI = Path("/etc/apparmor.d/abi/3.0")
_TIMEOUT_S = 60.0


def _all_but(folder: str, *names: str) -> list[str]:
    """Patterns for each path below a folder that begins with none of the names. AppArmor has no negation."""
    beginnings = sorted({name[:length] for name in names for length in range(len(name))})
    patterns = []
    for start in beginnings:
        following = sorted({name[len(start)] for name in names if name.startswith(start)})
        patterns.append(f"{folder}/{start}[^/{''.join(following)}]**")
    return patterns


def default_profile(agent: str, *, has_abi: bool) -> str:
    """The profile's text. agent: the profile of the agent, which signals containers."""
    # A container writes only to its processes' folders, its shared memory's limits and its control groups.
    read_only = (
        "/proc/*",
        "/proc/[^1-9s/]*/**",
        "/proc/s[^y/]*/**",
        *_all_but("/proc/sys", "kernel/shm"),
        *_all_but("/sys", "fs/cgroup"),
    )
    hidden = (
        "/proc/kcore", "/proc/sysrq-trigger", "/sys/devices/virtual/powercap/**", "/sys/firmware/**",
        "/sys/kernel/security/**",
    )  # fmt: skip
    rules = (
        "capability", "file", "network", "umount", "deny mount",
        f"ptrace peer={DEFAULT_APPARMOR}", "ptrace (readby, tracedby)",
        f"signal peer={DEFAULT_APPARMOR}",
        *(f'signal (receive) peer="{sender}"' for sender in sorted({"unconfined", agent})),
        *(f"deny {path} wkl" for path in read_only),
        *(f"deny {path} rwklx" for path in hidden),
    )  # fmt: skip
    body = "".join(f"  {rule},\n" for rule in rules)
    head = f"profile {DEFAULT_APPARMOR} flags=(attach_disconnected, mediate_deleted)"
    return "abi <abi/3.0>,\n" * has_abi + f"{head} {{\n{body}}}\n"


def load_default() -> str:
    """Loads the profile into the kernel. Returns why containers cannot have profiles here, "" if they can."""
    try:
        if not _POLICY.exists() or not _ENABLED.read_text().startswith("Y"):
            return NO_APPARMOR
        agent = _OWN_PROFILE.read_text().strip().partition(" (")[0]
    except OSError:
        return NO_APPARMOR
    if not syscalls.is_host_root():
        return "this node's agent runs as an ordinary user"
    if not (parser := program("apparmor_parser")):
        return "this node has no apparmor_parser: install the package apparmor"
    try:
        done = subprocess.run(
            [parser, "--replace", "--skip-cache"],
            input=default_profile(agent, has_abi=_ABI.exists()).encode(),
            capture_output=True,
            timeout=_TIMEOUT_S,
            check=False,
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        return f"apparmor_parser failed: {error}"
    said = " ".join(done.stderr.decode(errors="replace").split())
    return f"apparmor_parser failed: {said}" if done.returncode else ""
