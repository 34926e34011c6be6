"""Confines restic to one volume.

restic opens files by their paths. A pod that puts a symbolic link in place of a folder while restic runs
could otherwise have any file of the node saved, or overwritten by a restore.
"""

import os
import stat
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

from orchestra.base.errors import OrchestraError
from orchestra_agent.features.volume_copies.copier.tree import handle_of
from orchestra_agent.runtime.spawner.filesystem.rootfs import pivot
from orchestra_agent.runtime.spawner.isolation import landlock
from orchestra_agent.runtime.spawner.linux import syscalls

# What a dynamically linked restic needs, or a shell script that starts it.
_SYSTEM_PATHS: Final = (
    "/bin", "/dev/null", "/lib", "/lib32", "/lib64", "/nix/store", "/usr/bin", "/usr/lib", "/usr/lib32",
    "/usr/lib64",
)  # fmt: skip


class Place(NamedTuple):
    """A file or a folder that restic sees. `status` identifies it, because its path may be redirected."""

    path: Path
    status: os.stat_result
    is_writable: bool = False


@dataclass(frozen=True, slots=True)
class Confinement:
    """What one run of restic sees, besides the node's programs and libraries. All paths are real."""

    program: Path
    # The folder for restic's temporary files. In a mount namespace they are in memory.
    work: Path
    places: Sequence[Place]

    def enter(self) -> None:
        """Confines this process, between fork and exec. A failure ends it with a message, as restic would."""
        try:
            self._enter()
        except (OSError, OrchestraError) as error:
            os.write(2, os.fsencode(f"cannot confine restic to the volume: {error}\n"))
            os._exit(1)

    def _enter(self) -> None:
        if _unshare_mounts():
            self._change_root()
            return
        # Landlock comes first, because in a user namespace all other users' files seem to be nobody's.
        version = syscalls.landlock_version()
        why_no_landlock = landlock.why_unusable(version, os.uname().machine)
        if not why_no_landlock:
            self._restrict(version)
        elif _unshare_mounts(with_users=True):
            self._change_root()
        else:
            raise OrchestraError(
                f"this machine denies user namespaces, and {why_no_landlock}: run the agent as root, or see "
                "`orchestra doctor`"
            )

    def _programs(self) -> list[Path]:
        bundle = self.program.parent.parent
        # Debian's restic is started by a script, beside the real program and its libraries.
        own = bundle if (bundle / "libexec/restic").is_file() else self.program
        return [each for each in (*map(Path, _SYSTEM_PATHS), own) if each.exists()]

    def _restrict(self, version: int) -> None:
        for place in self.places:
            _open(place)
        readable = [*self._programs(), *(each.path for each in self.places if not each.is_writable)]
        writable = [str(self.work), os.devnull]
        landlock.restrict(
            {
                "listed": [],
                "readable": [*map(os.path.realpath, readable)],
                "without_sockets": (),
                "read_only_volumes": [],
                "writable": writable,
            },
            version,
            is_command=False,
        )

    def _change_root(self) -> None:
        directory = os.getcwd()
        # By its path in the new root: the open file to mount there, or None for a tmpfs.
        sources: dict[Path, int | None] = {self.work: None}
        sources |= {each.path: _open(each) for each in self.places}
        for path in self._programs():
            if not any(map(path.is_relative_to, sources)):
                sources[path] = os.open(path, os.O_PATH)
        writable = {each.path for each in self.places if each.is_writable}
        root = str(self.work)
        syscalls.mount("orchestra", root, "tmpfs", data="mode=700")
        for path, fd in sorted(sources.items()):
            target = Path(f"{root}{path}")
            if fd is None or stat.S_ISDIR(os.fstat(fd).st_mode):
                target.mkdir(parents=True, exist_ok=True)
            elif not target.exists():
                target.parent.mkdir(parents=True, exist_ok=True)
                target.touch()
            if fd is None:
                syscalls.mount("orchestra", str(target), "tmpfs", data="mode=700")
            else:
                syscalls.mount(handle_of(fd), str(target), "", syscalls.MS_BIND | syscalls.MS_REC)
                if path not in writable:
                    syscalls.mount_read_only(str(target))
        if pivot(root):
            syscalls.unmount(".")
        os.chdir(directory)


def _open(place: Place) -> int:
    """Returns a descriptor, which exec closes. Raises: OrchestraError, OSError."""
    fd = os.open(place.path, os.O_PATH | os.O_NOFOLLOW)
    if stat.S_ISLNK(place.status.st_mode) or not os.path.samestat(os.fstat(fd), place.status):
        raise OrchestraError(f"{place.path} was moved or replaced meanwhile: try again")
    return fd


def _unshare_mounts(*, with_users: bool = False) -> bool:
    """Enters a new mount namespace, and returns whether this process may mount there."""
    user = os.geteuid()
    group = os.getegid()
    try:
        syscalls.unshare(syscalls.CLONE_NEWNS | (syscalls.CLONE_NEWUSER if with_users else 0))
        if with_users:
            Path("/proc/self/setgroups").write_text("deny")
            Path("/proc/self/uid_map").write_text(f"{user} {user} 1")
            Path("/proc/self/gid_map").write_text(f"{group} {group} 1")
        syscalls.mount("", "/", "", syscalls.MS_SLAVE | syscalls.MS_REC)
    except OSError:
        return False
    return True
