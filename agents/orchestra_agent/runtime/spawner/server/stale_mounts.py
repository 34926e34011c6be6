"""Unmounts the spawner's copies of file systems that the node has unmounted.

The spawner has its own mount namespace, with a copy of each of the node's mounts. If those have private mount
propagation (the default on a node without systemd), `umount` on the node leaves the copy mounted. The copy
would keep the disk in use, and unsafe to unplug.
"""

from __future__ import annotations

import contextlib
import os
import select
import sys

from orchestra_agent.runtime.spawner import own_program
from orchestra_agent.runtime.spawner.containers.prefork import PreforkedProcesses
from orchestra_agent.runtime.spawner.filesystem.node_rootfs import NodeRootfs
from orchestra_agent.runtime.spawner.linux import mountinfo, syscalls
from orchestra_agent.runtime.spawner.server.poller import Poller


class StaleMounts:
    """Watches the mount table of the agent, which sees the mounts of the node itself."""

    def __init__(self, poller: Poller) -> None:
        self._poller = poller
        # A descriptor of the agent's /proc/PID/mountinfo, or -1. It stays readable after the agent exits.
        self._mountinfo = -1

    def follow(self, agent: str, rootfs: NodeRootfs, preforked: PreforkedProcesses) -> None:
        """Begins to watch. Raises: OSError.

        `agent` is the agent's directory in /proc.
        """

        def changed() -> None:
            mounts_before = rootfs.host_mounts
            has_detached = self._detach_stale(rootfs.data_directory)
            rootfs.read_mounts()
            # Each preforked process has its own copy of the mounts. They are killed only if their copies are
            # out of date, because unrelated changes are frequent: Docker, for example, makes some for each
            # container it starts.
            if has_detached or mounts_before != rootfs.host_mounts:
                preforked.end()

        self.close()
        self._mountinfo = os.open(f"{agent}/mountinfo", os.O_RDONLY | os.O_CLOEXEC)
        self._poller.watch(self._mountinfo, changed, select.EPOLLPRI)
        changed()

    def close(self) -> None:
        if self._mountinfo >= 0:
            self._poller.forget(self._mountinfo)
            os.close(self._mountinfo)
            self._mountinfo = -1

    def _detach_stale(self, data_directory: str) -> bool:
        """Detaches the mounts that the node no longer has. Returns whether there were any."""
        before = mountinfo.read()
        node_mounts = {(each.device, each.root, each.point) for each in mountinfo.read(self._mountinfo)}
        # The spawner's own mounts stay, and so do those that contain a path that it needs, such as that of
        # its Python interpreter.
        own = (f"{data_directory}/spawner/", f"{data_directory}/pods/", "/proc/", "/sys/")
        needed = [f"{path}/" for path in (data_directory, own_program.path(), sys.prefix, __file__, "/dev")]
        stale = [
            each
            for each in before
            if (each.device, each.root, each.point) not in node_mounts
            and not f"{each.point}/".startswith(own)
            and not any(path.startswith(f"{each.point.rstrip('/')}/") for path in needed)
        ]
        # With shared mount propagation, the node's `umount` also removes the spawner's copy, possibly after
        # `before` was read. Skip the mounts that are already gone.
        remaining_ids = {each.id for each in mountinfo.read()} if stale else set()
        for each in reversed(stale):
            if each.id in remaining_ids:
                # This fails if the mount has already been detached together with its parent mount.
                with contextlib.suppress(OSError):
                    syscalls.unmount(each.point)
        return bool(stale)
