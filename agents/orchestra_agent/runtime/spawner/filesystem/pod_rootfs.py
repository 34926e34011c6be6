"""The pod's part of its containers' root file systems: /etc/hosts, /dev/shm, writable layers in memory."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Mapping

from orchestra_agent.runtime.spawner.filesystem.node_rootfs import NodeRootfs
from orchestra_agent.runtime.spawner.filesystem.overlay import make_like_host
from orchestra_agent.runtime.spawner.linux import syscalls
from orchestra_agent.runtime.spawner.state import Serializable

# This replaces `typing.TYPE_CHECKING`, to save the import of `typing`.
TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Self


class PodRootfs(Serializable):
    """A tmpfs of one pod at `path`, with these directories:

    names/   the pod's files about host names, such as /etc/hosts. A container without an image has this
             directory as a lower layer of its overlayfs. A container with an image has a mount for each file.
    shm/     the pod's /dev/shm.
    layers/  its containers' writable layers, if overlayfs cannot use the disk's file system for them.
    """

    # The class's name in earlier releases.
    STATE_NAME = "Shared"

    def __init__(self, name: str, path: str) -> None:
        # The last component of `path`: a number that the spawner assigns, not the pod's name.
        self.name = name
        self.path = path
        # The paths of the files in names/, as a container sees them.
        self.files: list[str] = []
        # hostIPC: whether containers get the node's /dev/shm instead of the pod's.
        self.host_ipc = False
        # Whether the pod has its own network namespace, so that /sys has to show its devices, not the node's.
        self.own_network = False
        # The same for a hostNetwork pod in the network namespace that its node has for such pods.
        self.in_host_namespace = False

    @classmethod
    def empty(cls) -> Self:
        return cls("", "")

    @classmethod
    def make(cls, node: NodeRootfs, name: str, files: Mapping[str, str]) -> Self:
        """Mounts the pod's tmpfs, and writes its own files there, such as /etc/hosts.

        `files` maps each file's path in a container to its text. Raises: OSError.
        """
        self = cls(name, f"{node.directory}/pods/{name}")
        os.mkdir(self.path)
        flags = syscalls.MS_NOSUID | syscalls.MS_NODEV
        syscalls.mount("orchestra", self.path, "tmpfs", flags, "mode=0711")
        os.mkdir(f"{self.path}/layers")
        os.mkdir(f"{self.path}/shm")
        os.chmod(f"{self.path}/shm", 0o1777)
        layer = f"{self.path}/names"
        os.mkdir(layer, 0o755)
        self.files = list(files)
        for path, text in files.items():
            make_like_host(layer, os.path.dirname(path))
            fd = os.open(layer + path, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o644)
            with open(fd, "wb") as file:
                file.write(text.encode())
        return self

    def files_of_images(self) -> dict[str, str]:
        """Returns the mounts for a container with an image, as {path in the container: path on the node}.

        A pod without its own network namespace (with hostNetwork, for example) gets copies of the node's host
        name and /etc/hosts, unless `files` has them.
        Raises: OSError.
        """
        sources = {path: f"{self.path}/names{path}" for path in self.files}
        if self.own_network:
            return sources
        for path in {"/etc/hostname", "/etc/hosts"} - sources.keys():
            sources[path] = f"{self.path}/{os.path.basename(path)}"
            with contextlib.suppress(FileExistsError), open(sources[path], "xb") as copy:
                if path == "/etc/hostname":
                    copy.write(os.fsencode(f"{os.uname().nodename}\n"))
                elif os.path.exists(path):
                    with open(path, "rb") as source:
                        copy.write(source.read())
        return sources

    def open_file(self, path: str) -> int:
        """Returns a file descriptor to read and write one of `files`. Raises: OSError."""
        return os.open(f"{self.path}/names{path}", os.O_RDWR | os.O_NOFOLLOW | os.O_CLOEXEC)

    def remove(self) -> None:
        """Unmounts the tmpfs."""
        syscalls.unmount(self.path)
        os.rmdir(self.path)
