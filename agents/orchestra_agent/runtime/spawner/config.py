"""The type of the configuration that the spawner passes to each child that it forks.

A configuration has the entries of the agent's request, and additions that the spawner computes. Every key is
always present, and is read by subscript so that mypy checks its spelling.

Import this module only under `TYPE_CHECKING`: the spawner must not load `typing`, because more memory makes
each fork slower.
"""

from collections.abc import Iterable, Sequence
from typing import TypedDict

from orchestra_agent.runtime.spawner.protocol.requests import ReceivedStart

# What a container sees at /sys/fs/cgroup: a list of mounts, and whether it gets a cgroup namespace. Each
# mount is (its name below /sys/fs/cgroup or "" for that directory itself, the cgroup directory on the node
# that is bind-mounted there, whether it is writable).
CgroupView = tuple[Sequence[tuple[str, str, bool]], bool]


class SpawnerDecisions(TypedDict):
    """What the spawner adds to a request on its way to the forked child. The agent sends none of it."""

    # The compiled seccomp filter, or b"" for none.
    seccomp_filter: bytes
    # What to mount at /sys/fs/cgroup, if the container has an image.
    cgroup_view: CgroupView
    # The files that the child writes to in order to join its cgroups. In a child that was forked in advance,
    # before its request arrived, this is a generator that blocks until the cgroups exist.
    cgroup_files: Iterable[str]
    # For a command, the cgroup to join. With cgroup v2, this is the current cgroup of the container's main
    # process, which may have moved into a nested one. "" stands for the cgroup created for the container.
    cgroup: str
    # For a command, a descriptor of its container's cgroup namespace; -1 if there is none to join.
    cgroup_namespace_fd: int
    # Whether the image and the volumes are mounted with nodev, so that device files in them cannot be opened.
    # This is the fallback if the container has no cgroup that restricts its access to devices.
    no_devices_in_volumes: bool
    # The spawner's directory /proc/PID, through which the child reaches the spawner's mount namespace. The
    # child opens volumes with `mountPropagation: Bidirectional` there, so that mounts in them reach the pod's
    # other containers. It is set only if the container mounts a volume with propagation, and that volume is
    # not a hostPath. Otherwise it is "".
    spawner_proc: str
    # Whether the child creates its pseudo-terminal itself, in the container's /dev/pts. That is so for a
    # container with an image and `tty: true`.
    own_terminal: bool
    # With `hostUsers: false`, a container's PID 1 lacks the privileges to build its root file system, so a
    # second child builds it. In that child, this is the socket through which it sends the finished mount
    # namespace to PID 1. Otherwise -1.
    hand_over_fd: int
    # The socket through which the child sends its seccomp listener to the pod's port guard, or -1.
    port_guard_fd: int


class ProcessConfig(ReceivedStart, SpawnerDecisions):
    """Everything that a forked child needs in order to become a container, or a command in a container."""
