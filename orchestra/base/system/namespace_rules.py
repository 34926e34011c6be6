"""Finds which of a machine's rules denies a user Linux namespaces, and the command that lifts it.

Ubuntu allows them only to programs whose AppArmor profile has the rule `userns`. A profile attaches to an
executable file and is inherited, so one for Python would lift the restriction for every script of every user.
Orchestra's profile attaches to a *launcher* instead: a script in a folder of root that only one user can run,
and through which that user's agents start themselves again.

Source: user_namespaces(7), apparmor.d(5).
"""

import os
import shlex
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

NESTING_REMEDY: Final = (
    "run `incus config set NAME security.nesting=true` on its host "
    "(Proxmox: `pct set ID --features nesting=1`), and restart it"
)
_PROFILE_FILE: Final = "/etc/apparmor.d/orchestra-rootless"
# A launcher's path is this prefix and its user's id.
_LAUNCHER_PREFIX: Final = "/usr/local/libexec/orchestra/rootless-"
_PROFILE: Final = f"""\
# Lets Orchestra's agents create user namespaces without root. It restricts nothing.
abi <abi/4.0>,
include <tunables/global>

profile orchestra-rootless {_LAUNCHER_PREFIX}[0-9]* flags=(unconfined) {{
  userns,

  include if exists <local/orchestra-rootless>
}}
"""
# Has the pid of the process that has gone through the launcher, which must not do so again.
_LAUNCHED_VARIABLE: Final = "ORCHESTRA_LAUNCHED_PID"
_CAP_SYS_ADMIN: Final = 21
_APPARMOR_SYSCTL: Final = "kernel.apparmor_restrict_unprivileged_userns"
# The sysctls that deny namespaces with the value 0, each with a value that allows them.
_SYSCTLS_OF_USERS: Final = {"kernel.unprivileged_userns_clone": 1, "user.max_user_namespaces": 15000}
_SYSCTLS_OF_ALL: Final = {f"user.max_{kind}_namespaces": 15000 for kind in ("mnt", "pid", "uts", "ipc")}


@dataclass(frozen=True)
class NamespaceRules:
    """The settings that decide whether one user can create namespaces."""

    uid: int
    # Those of the sysctls that apply to the user, and are 0.
    zero_sysctls: tuple[str, ...] = ()
    is_restricted_by_apparmor: bool = False
    # When the user's launcher was written, or 0 if there is none.
    launcher_written_ns: int = 0
    # The manager of the container that the machine is, such as "docker" or "lxc"; or "".
    container: str = ""
    has_seccomp_filter: bool = False


class Denial(NamedTuple):
    """Why namespaces are denied. The texts are as in a Finding."""

    cause: str
    remedy: str
    # A script for root that removes the cause, or "" if the remedy is a human's decision.
    fix: str = ""

    def __str__(self) -> str:
        return f"{self.cause}: {self.remedy}"


def read_rules(uid: int) -> NamespaceRules:
    """Reads the rules for a user. The seccomp filter and the capabilities are those of this process."""
    sysctls = _SYSCTLS_OF_USERS | _SYSCTLS_OF_ALL if uid else _SYSCTLS_OF_ALL
    launcher = Path(f"{_LAUNCHER_PREFIX}{uid}")
    status = dict(line.partition(":\t")[::2] for line in _read("/proc/self/status").splitlines())
    has_seccomp_filter = status.get("Seccomp") == "2"
    may_have_sys_admin = int(status.get("CapBnd", "0"), 16) >> _CAP_SYS_ADMIN & 1
    return NamespaceRules(
        uid,
        zero_sysctls=tuple(name for name in sysctls if _sysctl(name) == "0"),
        is_restricted_by_apparmor=uid != 0 and _sysctl(_APPARMOR_SYSCTL) == "1",
        launcher_written_ns=launcher.stat().st_mtime_ns if os.path.exists(launcher) else 0,
        container=_container_manager(is_confined=has_seccomp_filter or not may_have_sys_admin),
        has_seccomp_filter=has_seccomp_filter,
    )


def explain_denial(rules: NamespaceRules, error: str, program: str) -> Denial:
    """Explains why creating namespaces has failed with `error`. `program` is a result of `own_program`."""
    if rules.zero_sysctls:
        allowing = _SYSCTLS_OF_USERS | _SYSCTLS_OF_ALL
        settings = " ".join(f"{name}={allowing[name]}" for name in rules.zero_sysctls)
        where = " on the container's host" if rules.container else ""
        return Denial(
            f"the sysctl {rules.zero_sysctls[0]}=0 forbids namespaces",
            f"run `sudo sysctl -w {settings}`{where} (a file in /etc/sysctl.d keeps that after a reboot)",
        )
    # A container also shows its host's AppArmor sysctl, so this comes first.
    if rules.container.startswith("lxc"):
        return Denial("this system container may not nest namespaces", NESTING_REMEDY)
    if rules.container:
        tool = "podman" if rules.container == "podman" else "docker"
        return Denial(
            "the container in which Orchestra runs may not create namespaces",
            f"start it with `{tool} run --privileged`",
        )
    if rules.is_restricted_by_apparmor:
        return apparmor_denial(rules.uid, program)
    if rules.has_seccomp_filter:
        return Denial(
            f"namespaces are denied ({error}), probably by a seccomp filter",
            "start Orchestra outside of its sandbox, or without its systemd unit's RestrictNamespaces",
        )
    remedy = "run Orchestra with `sudo`" if rules.uid else "give Orchestra the capability CAP_SYS_ADMIN"
    return Denial(f"namespaces are denied ({error})", remedy)


def lacks_profile(rules: NamespaceRules) -> bool:
    """Whether AppArmor restricts the user, as root finds: only root can list the loaded profiles."""
    if not rules.is_restricted_by_apparmor or rules.container:
        return False
    is_loaded = "orchestra-rootless (" in _read("/sys/kernel/security/apparmor/profiles")
    return not (is_loaded and rules.launcher_written_ns)


def apparmor_denial(uid: int, program: str) -> Denial:
    """Returns the denial by AppArmor, whose fix loads the profile and gives the user a launcher."""
    # The launcher appears last, because a waiting agent then tries again.
    fix = f"""set -e
export PATH="$PATH:/usr/sbin:/sbin"
umask 022
printf %s {shlex.quote(_PROFILE)} >{_PROFILE_FILE}
apparmor_parser --replace {_PROFILE_FILE}
launcher={_LAUNCHER_PREFIX}{uid}
mkdir -p "${{launcher%/*}}"
printf '#!/bin/sh\\nexec "$@"\\n' | install -m 500 -o {uid} /dev/stdin "$launcher.new"
mv "$launcher.new" "$launcher"
"""
    return Denial("AppArmor denies ordinary users namespaces", f"run `sudo {program} doctor --fix`", fix)


def own_program() -> str:
    """Returns the command that runs this Orchestra under sudo, whose PATH has no virtual environment."""
    script = Path(sys.executable).with_name("orchestra")
    return shlex.join([str(script)] if script.exists() else [sys.executable, "-P", "-m", "orchestra"])


def launcher_words() -> list[str]:
    """Returns the words that precede a command line to give it the profile; none if that is not needed."""
    launcher = f"{_LAUNCHER_PREFIX}{os.geteuid()}"
    return [launcher] if os.access(launcher, os.X_OK) and _sysctl(_APPARMOR_SYSCTL) == "1" else []


def enter_profile() -> None:
    """Starts this program again through the user's launcher, unless it has done so or needs none."""
    has_launched = os.environ.pop(_LAUNCHED_VARIABLE, "") == str(os.getpid())
    launcher = [] if has_launched else launcher_words()
    if launcher:
        command = [*launcher, sys.executable, *sys.orig_argv[1:]]
        os.execve(command[0], command, {**os.environ, _LAUNCHED_VARIABLE: str(os.getpid())})


def _container_manager(*, is_confined: bool) -> str:
    """`is_confined` means a seccomp filter or no CAP_SYS_ADMIN, as Docker's default containers have."""
    manager = _read("/run/systemd/container")
    if manager.startswith("lxc"):
        return manager
    # A virtual machine that was made from an image also has these files.
    if is_confined and os.path.exists("/run/.containerenv"):
        return "podman"
    return "docker" if is_confined and os.path.exists("/.dockerenv") else ""


def _sysctl(name: str) -> str:
    return _read(f"/proc/sys/{name.replace('.', '/')}")


def _read(path: str) -> str:
    try:
        return Path(path).read_text(errors="replace").strip()
    except OSError:
        return ""
