"""Finds out whether this machine can hold copies of mirrored volumes: the Node condition MirrorsSupported.

Every agent runs this, so it only reads a few files. It starts no program, loads no kernel module, and does
not import the rest of this package, whose requirements it checks. `orchestra.features.drbd.hosts` checks the
same on machines without an agent, and installs what is missing.
"""

import asyncio
import os
import shutil
from collections.abc import Callable, Iterator, Sequence
from functools import lru_cache
from pathlib import Path
from typing import Final

from orchestra.objects.times import time_from_ns
from orchestra.objects.volumes import MIRRORS_SUPPORTED
from orchestra.pb import core
from orchestra_agent.node import user_ids

_POLL_SECONDS: Final = 15.0
# The programs that mirrored volumes run, by the project that makes them.
_PROGRAMS: Final = {
    "drbd-utils": ("drbdsetup", "drbdmeta"),
    "e2fsprogs": ("mkfs.ext4", "resize2fs"),
    "util-linux": ("losetup", "mount", "umount"),
    "nftables": ("nft",),
}
_MODULES: Final = ("drbd", "loop")
# The kernel has this setting only in the machine's initial network namespace.
_INITIAL_NAMESPACE_FILE: Final = "proc/sys/net/core/netdev_max_backlog"


def missing_requirements(root: Path, kernel_release: str, search_path: Sequence[str]) -> str:
    """Returns what a machine lacks for an agent that runs as root, or "". `root` is "/", except in tests."""
    if not (root / _INITIAL_NAMESPACE_FILE).exists():
        # DRBD creates its sockets in the initial namespace, which does not have this node's address.
        return "the agent does not run in the machine's own network namespace"
    # A module that is built into the kernel counts as loaded.
    unloaded = [name for name in _MODULES if not (root / "sys/module" / name).is_dir()]
    files = _module_files(root / "lib/modules" / kernel_release / "modules.dep") if unloaded else {}
    missing = [
        project
        for project, names in _PROGRAMS.items()
        if not all(_has_program(name, search_path) for name in names)
    ]
    if unloaded and not shutil.which("modprobe", path=":".join(search_path)):
        missing.append("kmod")
    missing += [f"the kernel module {name}" for name in unloaded if name not in files]
    problems = [f"{_listed(missing)} not installed"] if missing else []
    return ", and ".join([*problems, *_conflicts(root, files.get("drbd", ""))])


def _listed(names: Sequence[str]) -> str:
    return f"{', '.join(names[:-1])} and {names[-1]} are" if len(names) > 1 else f"{names[0]} is"


def _has_program(name: str, search_path: Sequence[str]) -> bool:
    """Whether a program is installed. BusyBox's versions do not count, because they lack options."""
    path = shutil.which(name, path=":".join(search_path))
    return path is not None and os.path.basename(os.path.realpath(path)) != "busybox"


def _conflicts(root: Path, module_file: str) -> Iterator[str]:
    """Yields the signs that DRBD is set up for another purpose. `module_file` is "" if there is none."""
    version = _read(root / "sys/module/drbd/version")
    # A module from outside the kernel's own tree is DRBD 9, whose commands and protocol differ.
    is_foreign = (
        not version.startswith("8.4.") if version else module_file.partition("/")[0] not in ("", "kernel")
    )
    if is_foreign:
        yield "the kernel module drbd is not version 8.4, which comes with Linux"
    is_helper_disabled = _read(root / "sys/module/drbd/parameters/usermode_helper") == "disabled"
    if not is_helper_disabled and any((root / "etc/drbd.d").glob("*.res")):
        yield "/etc/drbd.d has other DRBD resources"


def _read(path: Path) -> str:
    try:
        return path.read_text(errors="replace").strip()
    except OSError:
        return ""


def _module_files(index: Path) -> dict[str, str]:
    """Returns the file that modprobe would load for each of _MODULES. `index` is the kernel's modules.dep."""
    try:
        return _read_index(index, index.stat().st_mtime_ns)
    except OSError:
        return {}


@lru_cache(maxsize=1)
def _read_index(index: Path, modified_ns: int) -> dict[str, str]:
    """Reads the index, which has thousands of lines. `modified_ns` only invalidates the cache."""
    found = {}
    with index.open(errors="replace") as lines:
        for line in lines:
            # A line is "FILE: DEPENDENCIES". The name of a compressed module goes on after ".ko".
            file = line.partition(":")[0]
            name = file.rpartition("/")[2].partition(".ko")[0]
            if name in _MODULES:
                found[name] = file
    return found


def _why_unsupported() -> str:
    if user_ids.host_uid():
        return "the agent does not run as root"
    if user_ids.is_container_root():
        return "the node is an unprivileged container, which cannot use DRBD: use a virtual machine"
    # These are the folders in which `programs.py` looks.
    return missing_requirements(Path("/"), os.uname().release, [*os.get_exec_path(), "/usr/sbin", "/sbin"])


class DrbdSupport:
    """Provides the Node condition. `changed` is called when it has changed."""

    def __init__(self, changed: Callable[[], None], check: Callable[[], str] = _why_unsupported) -> None:
        self._changed = changed
        self._check = check
        self._why = check()

    def condition(self, now_ns: int) -> core.NodeCondition:
        """Returns the condition. "False" is no fault, because most clusters have no mirrored volumes."""
        now = time_from_ns(now_ns)
        return core.NodeCondition(
            type=MIRRORS_SUPPORTED,
            status="False" if self._why else "True",
            reason="NotSetUp" if self._why else "DRBDAvailable",
            message=self._why or "the node can hold copies of mirrored volumes",
            lastHeartbeatTime=now,
            lastTransitionTime=now,
        )

    async def run(self) -> None:
        """Notices that packages have been installed or removed, until it is cancelled."""
        while True:
            await asyncio.sleep(_POLL_SECONDS)
            why = self._check()
            if why != self._why:
                self._why = why
                self._changed()
