"""Finds the paths of this machine that containers must not see: homes, and all of Orchestra's state."""

import contextlib
import glob
import os
import pwd
import stat
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from orchestra.base.system import private_paths
from orchestra.base.system.private_paths import can_be_hidden, is_within
from orchestra_agent.node import user_ids
from orchestra_agent.runtime.launcher import neighbouring_directories
from orchestra_agent.runtime.spawner.linux import mountinfo
from orchestra_agent.settings import AgentSettings

_HOMES: Final = ("/root", "/home")
# The uids of people, as opposed to those of services and of `nobody`.
_FIRST_UID: Final = 1000
_NOBODY: Final = 65534
# These stay hidden even if a manifest names the home itself, and also where they are links to elsewhere.
_IN_HOME: Final = (*private_paths.STANDARD_IN_HOME, ".ssh")
_VARIABLES: Final = ("KUBECONFIG", "ORCHESTRA_CONFIG", "ORCHESTRA_STATE_DIR")
# Glob patterns for the sockets of container engines. A process that connects to one controls the machine.
_ENGINE_SOCKETS: Final = (
    "/run/docker.sock", "/var/run/docker.sock", "/run/docker/containerd/containerd.sock",
    "/run/containerd/containerd.sock", "/run/k3s/containerd/containerd.sock", "/run/crio/crio.sock",
    "/run/podman/podman.sock", "/run/user/*/docker.sock", "/run/user/*/podman/podman.sock",
)  # fmt: skip


class PrivatePaths(NamedTuple):
    """Real paths, which need not exist."""

    homes: frozenset[str]
    state: frozenset[str]

    def stamps(self) -> dict[str, int]:
        """Returns the paths as `ViewSettings.private` has them."""
        # A machine may have thousands of homes in /home.
        outermost = [each for each in self.homes if os.path.dirname(each) not in self.homes]
        return _stamps((*outermost, *self.state))


def find_private_paths(settings: AgentSettings, working_directory: str = "") -> PrivatePaths:
    """`working_directory` is a container's, and may be anybody's home. It blocks. Raises: OSError."""
    own_homes = set(_own_homes())
    searched = {*own_homes, working_directory} - {""}
    state: list[str | Path] = [
        *private_paths.STANDARD_PATHS,
        *neighbouring_directories(settings.data_dir.resolve()),
        *(f"{home}/{name}" for home in searched for name in _IN_HOME),
        *(path for name in _VARIABLES for path in os.environ.get(name, "").split(":") if path),
        *private_paths.recorded(of_all_users=user_ids.host_uid() == 0),
        settings.data_dir,
        settings.data_dir / "kubelet",
        settings.registries,
    ]
    if settings.node_log_dir is not None:
        state.append(settings.node_log_dir / "pods")
    mounts = mountinfo.read()
    return PrivatePaths(_real((*_HOMES, *own_homes, *_homes_of_people()), mounts), _real(state, mounts))


def engine_sockets() -> dict[str, int]:
    """Returns the sockets as `ViewSettings.sockets` has them."""
    return _stamps(os.path.realpath(path) for pattern in _ENGINE_SOCKETS for path in glob.glob(pattern))


def _own_homes() -> Iterator[str]:
    if os.environ.get("HOME", "").startswith("/"):
        yield os.environ["HOME"]
    uids = [user_ids.host_uid()]
    if os.environ.get("SUDO_UID", "").isdecimal():
        uids.append(int(os.environ["SUDO_UID"]))
    for uid in uids:
        # A uid needs no account.
        with contextlib.suppress(KeyError):
            yield pwd.getpwuid(uid).pw_dir


def _homes_of_people() -> Iterator[str]:
    # pwd.getpwall() would ask a directory server for all of its accounts.
    path = Path("/etc/passwd")
    if not path.exists():
        return
    for line in os.fsdecode(path.read_bytes()).splitlines():
        match line.split(":"):
            case [_, _, uid, _, _, home, _] if uid.isdecimal() and home.startswith("/"):
                if int(uid) == 0 or _FIRST_UID <= int(uid) != _NOBODY:
                    yield home


def _real(paths: Iterable[str | Path], mounts: Sequence[mountinfo.Mount]) -> frozenset[str]:
    real = filter(can_be_hidden, set(map(os.path.realpath, paths)))
    return frozenset(filter(can_be_hidden, (each for path in real for each in aliases(path, mounts))))


def aliases(path: str, mounts: Sequence[mountinfo.Mount]) -> set[str]:
    """Returns a real path, and the paths at which bind mounts show the same file."""
    enclosing = [each for each in mounts if is_within(path, each.point.rstrip("/"))]
    if not enclosing:
        return {path}
    own = max(reversed(enclosing), key=lambda each: len(each.point))
    inner = own.root.rstrip("/") + path.removeprefix(own.point.rstrip("/"))
    return {path} | {
        each.point.rstrip("/") + inner.removeprefix(each.root.rstrip("/")) or "/"
        for each in mounts
        if each.device == own.device and is_within(inner, each.root.rstrip("/"))
    }


def _stamps(paths: Iterable[str]) -> dict[str, int]:
    stamps = {}
    for path in paths:
        try:
            status = os.lstat(path)
        except OSError:
            stamps[path] = 0
        else:
            # A new file may get the inode of the one that it replaces.
            stamps[path] = status.st_ino + (0 if stat.S_ISDIR(status.st_mode) else status.st_mtime_ns)
    return stamps
