"""Generates the AppArmor profile for `appArmorProfile.type: RuntimeDefault`, and loads it into the kernel.

The profile forbids the same operations as the default profiles of Docker and containerd. Source:
apparmor.d(5).
"""

import subprocess
from pathlib import Path

from orchestra.base.system.rootless import find_program
from orchestra_agent.runtime.contract import APPARMOR_DISABLED_MESSAGE, DEFAULT_APPARMOR_PROFILE
from orchestra_agent.runtime.spawner.linux import syscalls

_ENABLED = Path("/sys/module/apparmor/parameters/enabled")
_POLICY = Path("/sys/kernel/security/apparmor")
_OWN_PROFILE = Path("/proc/self/attr/current")
# The file that defines AppArmor 3.0's feature set. The profile selects it with an `abi` rule. Otherwise a
# newer apparmor_parser would deny more than the profile intends, such as Unix sockets.
_ABI = Path("/etc/apparmor.d/abi/3.0")
_TIMEOUT_S = 60.0


def _patterns_except(folder: str, *names: str) -> list[str]:
    """Returns patterns that match the paths below a folder that begin with none of the names.

    AppArmor has no negation, so there is one pattern for each position at which a path can first differ.
    """
    prefixes = sorted({name[:length] for name in names for length in range(len(name))})
    patterns = []
    for prefix in prefixes:
        next_characters = sorted({name[len(prefix)] for name in names if name.startswith(prefix)})
        patterns.append(f"{folder}/{prefix}[^/{''.join(next_characters)}]**")
    return patterns


def default_profile(agent: str, *, has_abi: bool) -> str:
    """Returns the text of the profile.

    `agent` is the name of the agent's own profile, from which containers must accept signals. `has_abi` is
    whether the node has the file `_ABI`.
    """
    # In /proc and /sys, a container may write only to /proc/PID, /proc/sys/kernel/shm* and its cgroups.
    read_only = (
        "/proc/*",
        "/proc/[^1-9s/]*/**",
        "/proc/s[^y/]*/**",
        *_patterns_except("/proc/sys", "kernel/shm"),
        *_patterns_except("/sys", "fs/cgroup"),
    )
    hidden = (
        "/proc/kcore", "/proc/sysrq-trigger", "/sys/devices/virtual/powercap/**", "/sys/firmware/**",
        "/sys/kernel/security/**",
    )  # fmt: skip
    rules = (
        "capability", "file", "network", "umount", "deny mount",
        f"ptrace peer={DEFAULT_APPARMOR_PROFILE}", "ptrace (readby, tracedby)",
        f"signal peer={DEFAULT_APPARMOR_PROFILE}",
        *(f'signal (receive) peer="{sender}"' for sender in sorted({"unconfined", agent})),
        # The letters stand for read (r), write (w), lock (k), link (l) and execute (x).
        *(f"deny {path} wkl" for path in read_only),
        *(f"deny {path} rwklx" for path in hidden),
    )  # fmt: skip
    body = "".join(f"  {rule},\n" for rule in rules)
    head = f"profile {DEFAULT_APPARMOR_PROFILE} flags=(attach_disconnected, mediate_deleted)"
    abi = "abi <abi/3.0>,\n" if has_abi else ""
    return f"{abi}{head} {{\n{body}}}\n"


def load_default() -> str:
    """Loads the profile into the kernel. Returns "" on success, or else why this node cannot use AppArmor."""
    try:
        if not _POLICY.exists() or not _ENABLED.read_text().startswith("Y"):
            return APPARMOR_DISABLED_MESSAGE
        agent_profile = _OWN_PROFILE.read_text().strip().partition(" (")[0]
    except OSError:
        return APPARMOR_DISABLED_MESSAGE
    # Loading a profile needs the host's root user. Being root in a user namespace is not enough.
    if not syscalls.is_host_root():
        return "this node's agent runs as an ordinary user, or in an unprivileged container"
    if not (parser := find_program("apparmor_parser")):
        return "this node has no apparmor_parser: install the package apparmor"
    try:
        result = subprocess.run(
            [parser, "--replace", "--skip-cache"],
            input=default_profile(agent_profile, has_abi=_ABI.exists()).encode(),
            capture_output=True,
            timeout=_TIMEOUT_S,
            check=False,
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        return f"apparmor_parser failed: {error}"
    stderr = " ".join(result.stderr.decode(errors="replace").split())
    return f"apparmor_parser failed: {stderr}" if result.returncode else ""
