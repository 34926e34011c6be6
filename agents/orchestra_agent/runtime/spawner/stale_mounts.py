"""Lets go of the file systems that the node has unmounted.

Where the machine's mounts are private, as without systemd, `umount` does not reach the spawner's mount
namespace. Its copy would keep the disk in use, and unsafe to unplug.
"""

from __future__ import annotations

import contextlib
import os
import select
import sys

from orchestra_agent.runtime.spawner import mountinfo, own_program, syscalls
from orchestra_agent.runtime.spawner.node_rootfs import NodeRootfs
from orchestra_agent.runtime.spawner.poller import Poller
from orchestra_agent.runtime.spawner.prefork import PreforkedProcesses


class StaleMounts:
    """Watches the mounts of the agent."""

    def __init__(self, poller: Poller) -> None:
        self._poller = poller
        # The agent's mountinfo, -1 if there is none. It still works when that agent has ended.
        self._mountinfo = -1

    def follow(self, agent: str, node: NodeRootfs, preforked: PreforkedProcesses) -> None:
        """Begins to watch. agent: its directory in /proc. Raises: OSError."""

        def changed() -> None:
            shown = node.host_mounts
            has_detached = self._detach_stale(node.data)
            node.read_mounts()
            # These processes have copies too. They stay otherwise, because runc mounts a file at each start.
            if has_detached or shown != node.host_mounts:
                preforked.end()

        self.close()
        self._mountinfo = os.open(f"{agent}/mountinfo", os.O_RDONLY | os.O_CLOEXEC)
        self._poller.watch(self._mountinfo, changed, select.EPOLLPRI)
        changed()

    def close(self) -> None:
        """Stops watching."""
        if self._mountinfo >= 0:
            self._poller.forget(self._mountinfo)
            os.close(self._mountinfo)
            self._mountinfo = -1

    def _detach_stale(self, data: str) -> bool:
        """Returns whether there was any."""
        before = mountinfo.read()
        of_node = {(each.device, each.root, each.point) for each in mountinfo.read(self._mountinfo)}
        own = (f"{data}/spawner/", f"{data}/pods/", "/proc/", "/sys/")
        needed = [f"{path}/" for path in (data, own_program.path(), sys.prefix, __file__, "/dev")]
        stale = [
            each
            for each in before
            if (each.device, each.root, each.point) not in of_node
            and not f"{each.point}/".startswith(own)
            and not any(path.startswith(f"{each.point.rstrip('/')}/") for path in needed)
        ]
        # On a machine that shares its mounts, the kernel may have detached one between the two readings.
        left = {each.id for each in mountinfo.read()} if stale else set()
        for each in reversed(stale):
            if each.id in left:
                # It is gone if it was below another one.
                with contextlib.suppress(OSError):
                    syscalls.unmount(each.point)
        return bool(stale)
