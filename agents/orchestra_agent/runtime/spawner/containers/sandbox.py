"""The spawner's record of a pod's sandbox, which is what the pod's containers share."""

from __future__ import annotations

from orchestra_agent.runtime.spawner.filesystem.pod_rootfs import PodRootfs
from orchestra_agent.runtime.spawner.isolation.user_namespaces import UserNamespace
from orchestra_agent.runtime.spawner.port_guard.guard import PortGuard
from orchestra_agent.runtime.spawner.state import Serializable

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import ClassVar, Self


class Sandbox(Serializable):
    """One pod's sandbox. Open file descriptors keep its namespaces alive without a process."""

    STATE_FIELDS: ClassVar = {"rootfs": "shared", "pause_pidfd": "pause", "lease_over": "over"}

    def __init__(self, pod: str) -> None:
        # The pod's uid.
        self.pod = pod
        # The files that all of the pod's containers share, such as /etc/hosts and /dev/shm. None if the node
        # runs containers without Linux namespaces.
        self.rootfs: PodRootfs | None = None
        # The pod's `hostPID`: whether its containers are in the node's PID namespace.
        self.host_pids = False
        # (file descriptor, CLONE_NEW* flag) of the pod's own UTS, IPC and network namespaces.
        self.namespaces: list[tuple[int, int]] = []
        # With `hostUsers: false`, the user namespace that owns the other namespaces.
        self.users: UserNamespace | None = None
        # With shareProcessNamespace, descriptors of the PID namespace and of its pause process. Otherwise -1.
        self.pid_namespace = -1
        self.pause_pidfd = -1
        # The mount points of the pod's emptyDir volumes in memory: each is a tmpfs or a hugetlbfs.
        self.tmpfs: list[str] = []
        # The directories of the volumes in which mounts propagate between its containers.
        self.shared_volumes: list[str] = []
        # Set if the pod shares the machine's network without having asked for it.
        self.port_guard: PortGuard | None = None
        # Whether the pod is killed when the node's lease expires.
        self.leased = False
        # Whether the node's lease has expired while this pod was `leased`. If so, no container may start in
        # this sandbox any more.
        self.lease_over = False

    @classmethod
    def empty(cls) -> Self:
        return cls("")

    @property
    def has_separate_pid_namespaces(self) -> bool:
        """Whether each container has a PID namespace of its own."""
        return self.rootfs is not None and self.pid_namespace < 0 and not self.host_pids
