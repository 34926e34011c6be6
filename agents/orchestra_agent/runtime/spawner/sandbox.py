"""A pod's sandbox: what its containers share."""

from __future__ import annotations

from orchestra_agent.runtime.spawner.pod_rootfs import PodRootfs
from orchestra_agent.runtime.spawner.state import Serializable
from orchestra_agent.runtime.spawner.user_namespaces import UserNamespace

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import ClassVar, Self


class Sandbox(Serializable):
    """One pod's sandbox. Open descriptors keep its namespaces alive without a process."""

    STATE_FIELDS: ClassVar = {"rootfs": "shared", "pause_pidfd": "pause", "lease_over": "over"}

    def __init__(self, pod: str) -> None:
        self.pod = pod
        # None without isolation.
        self.rootfs: PodRootfs | None = None
        self.host_pids = False
        # (descriptor, CLONE_NEW* flag) of each.
        self.namespaces: list[tuple[int, int]] = []
        # With `hostUsers: false`: the owner of the other namespaces.
        self.users: UserNamespace | None = None
        # With shareProcessNamespace: the PID namespace and its pause process, else -1.
        self.pid_namespace = -1
        self.pause_pidfd = -1
        # Where memory volumes are mounted.
        self.tmpfs: list[str] = []
        # The volumes in which mounts propagate between its containers.
        self.shared_volumes: list[str] = []
        # Whether the pod is killed when the node's lease expires, and whether that has happened.
        self.leased = self.lease_over = False

    @classmethod
    def empty(cls) -> Self:
        return cls("")

    @property
    def separate_pids(self) -> bool:
        """Whether each container has a PID namespace of its own."""
        return self.rootfs is not None and self.pid_namespace < 0 and not self.host_pids
