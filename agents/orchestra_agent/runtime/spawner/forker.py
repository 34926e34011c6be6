"""Makes pod sandboxes, and starts containers and commands in them."""

from __future__ import annotations

import contextlib
import errno
import os
import resource
import signal
import time

from orchestra_agent.runtime.spawner import (
    cgroup_view,
    cgroups,
    child,
    device_rules,
    mapped_start,
    namespaces,
    privilege,
    process_tags,
    stdio,
    syscalls,
    volume_sources,
)
from orchestra_agent.runtime.spawner.capture import LogFile
from orchestra_agent.runtime.spawner.descriptors import close_all
from orchestra_agent.runtime.spawner.guard import Guard
from orchestra_agent.runtime.spawner.node_rootfs import NodeRootfs
from orchestra_agent.runtime.spawner.pid_namespaces import PidNamespaces
from orchestra_agent.runtime.spawner.pod_rootfs import PodRootfs
from orchestra_agent.runtime.spawner.prefork import PreforkedProcesses
from orchestra_agent.runtime.spawner.process import Process
from orchestra_agent.runtime.spawner.sandbox import Sandbox
from orchestra_agent.runtime.spawner.state import Serializable
from orchestra_agent.runtime.spawner.user_namespaces import UserNamespace

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any, ClassVar, Self

# Descriptors that are left for the spawner itself: one start takes seven for a while.
_DESCRIPTORS_RESERVED = 24
_CAP_MKNOD = 1 << 27


class Forker(Serializable):
    """Knows the node's root file system, PID namespaces and control groups. Does not wait for anything."""

    TRANSIENT = ("guard", "preforked", "spare_namespaces", "unstarted")
    STATE_FIELDS: ClassVar = {"node_rootfs": "ground", "pid_namespaces": "pids", "cgroups": "groups"}

    def __init__(self, node_tag: int, node_rootfs: NodeRootfs | None, data: str = "") -> None:
        self._node_tag = node_tag
        self._counter = 0
        # None without isolation.
        self.node_rootfs = node_rootfs
        self.pid_namespaces = PidNamespaces(node_rootfs.pause_program if node_rootfs is not None else "")
        self.preforked = PreforkedProcesses()
        self.spare_namespaces = namespaces.SpareNamespaces()
        # The pods that have recently got a sandbox, and no container yet.
        self.unstarted: set[str] = set()
        self.guard = Guard()
        # The agent's data directory, for seccomp profiles.
        self.data = data
        self.cgroups = cgroups.Cgroups()

    @classmethod
    def empty(cls) -> Self:
        return cls(0, None)

    def open(self) -> Self:
        """Makes the node's control group, and opens the spawner's PID namespace."""
        self.cgroups = cgroups.Cgroups.of(self._node_tag)
        self.cgroups.find_other_hierarchies(self._node_tag)
        self.pid_namespaces.open()
        return self

    def resume(self) -> None:
        """Completes the state taken over from an older version of the code."""
        process_tags.mark_spawner(self._node_tag)
        if self.node_rootfs is not None:
            self.node_rootfs.prepare_images()
            self.pid_namespaces.hide_network()
        if not self.cgroups.version:
            self.cgroups = cgroups.Cgroups.of(self._node_tag)
        self.cgroups.find_other_hierarchies(self._node_tag)

    def start_guard(self) -> None:
        """Makes sure that a container without a pause process ends with the spawner. Raises: OSError."""
        self.guard.start(self._node_tag)

    def reaped(self, pid: int) -> None:
        """Notes that a child of the spawner has ended."""
        for each in (self.pid_namespaces, self.preforked, self.guard):
            each.reaped(pid)

    def close(self) -> None:
        """Ends the spawner's own processes, and removes the node's control group. No container runs."""
        self.preforked.end()
        self.guard.end()
        self.pid_namespaces.close()
        self.cgroups.remove("", wait=True)

    def next_tag(self) -> int:
        """A tag for a new container. The counter starts again after four million."""
        self._counter = (self._counter + 1) % (1 << process_tags.COUNTER_BITS)
        return (self._node_tag << process_tags.COUNTER_BITS) | self._counter

    def _check_descriptors(self) -> None:
        """Refuses a start when few descriptors are left: reaping and killing need some.

        The kernel gives the lowest free number, so that tells how many are in use. Raises: OSError.
        """
        lowest = os.dup(self.pid_namespaces.own)
        os.close(lowest)
        if lowest + _DESCRIPTORS_RESERVED > resource.getrlimit(resource.RLIMIT_NOFILE)[0]:
            raise OSError(errno.EMFILE, "the node's spawner has too many open files: raise ulimit -n")

    # -- sandboxes -------------------------------------------------------------------------------

    def open_sandbox(self, request: dict[str, Any]) -> Sandbox:
        """Makes a pod's control group, memory volumes and namespaces. Raises: OSError."""
        sandbox = Sandbox(request["pod"])
        sandbox.leased = request.get("leased", False)
        self.cgroups.make(sandbox.pod, request.get("limits", {}))
        if self.node_rootfs is None:
            return sandbox
        self._check_descriptors()
        try:
            for path, size in request.get("tmpfs", ()):
                options = f"mode=0777,size={size}" if size else "mode=0777"
                syscalls.mount("orchestra", path, "tmpfs", syscalls.MS_NOSUID | syscalls.MS_NODEV, options)
                sandbox.tmpfs.append(path)
            name = str(self.next_tag())
            sandbox.rootfs = PodRootfs.make(self.node_rootfs, name, request.get("files") or {})
            sandbox.host_pids = bool(request.get("host_pids"))
            sandbox.rootfs.host_ipc = bool(request.get("host_ipc"))
            sandbox.rootfs.own_network = bool(request.get("own_network"))
            if request.get("user_ids"):
                sandbox.users = UserNamespace.make(sandbox.pod, request["user_ids"])
                sandbox.users.take_over(sandbox.rootfs.path)
            sandbox.namespaces = namespaces.make_shared(request, self.spare_namespaces, sandbox.users)
            if request.get("share_pids"):
                self._make_pid_namespace(sandbox)
        except OSError:
            self.close_sandbox(sandbox)
            raise
        self.unstarted.add(sandbox.pod)
        return sandbox

    def _make_pid_namespace(self, sandbox: Sandbox) -> None:
        pid, sandbox.pid_namespace = self.pid_namespaces.new(self.next_tag(), sandbox.users)
        # A pidfd, because the pid may be another process's by the time the pod is closed.
        sandbox.pause_pidfd = syscalls.pidfd_open(pid)

    def close_sandbox(self, sandbox: Sandbox) -> None:
        """Frees everything of a pod. Its containers have ended."""
        self.unstarted.discard(sandbox.pod)
        if sandbox.pause_pidfd >= 0:
            with contextlib.suppress(ProcessLookupError):
                syscalls.pidfd_send_signal(sandbox.pause_pidfd, signal.SIGKILL)
            os.close(sandbox.pause_pidfd)
        for fd, _ in sandbox.namespaces:
            os.close(fd)
        if sandbox.pid_namespace >= 0:
            os.close(sandbox.pid_namespace)
        volume_sources.unshare_volumes(sandbox.shared_volumes)
        for path in reversed(sandbox.tmpfs):
            with contextlib.suppress(OSError):
                syscalls.unmount(path)
        if sandbox.rootfs is not None:
            sandbox.rootfs.remove()
            sandbox.rootfs = None
        if sandbox.users is not None:
            sandbox.users.close()
            sandbox.users = None
        sandbox.namespaces.clear()
        sandbox.tmpfs.clear()
        sandbox.pid_namespace = sandbox.pause_pidfd = -1
        self.cgroups.remove(sandbox.pod, wait=True)

    # -- containers ------------------------------------------------------------------------------

    def start(self, sandbox: Sandbox, request: dict[str, Any], target: Process | None = None) -> Process:
        """Starts a container. Its `status_fd` tells later whether the program could be run. Raises: OSError.

        target: a container whose PID namespace it shares (orchestra debug --target).
        """
        self.unstarted.discard(sandbox.pod)
        self._check_descriptors()
        log = LogFile(request["log"], request["log_bytes_max"], request["log_files_max"])
        is_image = self.node_rootfs is not None and request.get("base") == "image"
        is_pid_1 = is_image and sandbox.separate_pids and target is None
        ends = stdio.for_container(request, own_terminal=is_image)
        tag = self.next_tag()
        pause_pid = 0
        pid_namespace = -1
        status = -1
        try:
            if self.node_rootfs is not None:
                if not is_image:
                    self.node_rootfs.read_mounts()
                self._deny_devices(request)
                volume_sources.share_volumes(request, sandbox.shared_volumes)
            if is_image:
                group = cgroups.group_of(request["container"])
                request["cgroup_view"] = self.cgroups.hierarchies.prepare(
                    group, request, sandbox.host_pids, self.cgroups.devices_group(group)
                )
            if is_pid_1:
                self.start_guard()
            request["filter"] = privilege.profile_of(request.get("security"), self.data)
            started = self._start_preforked(sandbox, request, tag, ends.inner) if target is None else None
            if started is not None:
                pid, status, pause_pid = started
            self.cgroups.make(cgroups.group_of(request["container"]), request.get("limits", {}))
            if started is not None:
                self.preforked.join_groups()
            elif is_pid_1 and sandbox.users is not None:
                pid, status = self._fork(sandbox, request, tag, ends.inner, first_of=sandbox.users)
            elif self.node_rootfs is None or sandbox.host_pids:
                pid, status = self._fork(sandbox, request, tag, ends.inner)
            else:
                if target is not None and sandbox.separate_pids:
                    pid_namespace = os.open(f"/proc/{target.pid}/ns/pid", os.O_RDONLY | os.O_CLOEXEC)
                elif sandbox.separate_pids and not is_pid_1:
                    pause_pid, pid_namespace = self.pid_namespaces.new(self.next_tag(), sandbox.users)
                namespace = sandbox.pid_namespace if pid_namespace < 0 else pid_namespace
                with self.pid_namespaces.entered(namespace):
                    pid, status = self._fork(sandbox, request, tag, ends.inner)
        except OSError:
            # The limit of processes is reached, say. The agent tries again.
            if pause_pid:
                os.kill(pause_pid, signal.SIGKILL)
            if status >= 0:
                self.preforked.end()
                os.close(status)
            ends.close_outer()
            log.close()
            self.cgroups.remove(cgroups.group_of(request["container"]))
            raise
        finally:
            ends.close_inner()
            if pid_namespace >= 0:
                os.close(pid_namespace)
        process = Process(request["container"], sandbox.pod, pid, tag, status, request)
        process.pause_pid = pause_pid
        process.is_pid_1 = is_pid_1
        process.own_pids = is_pid_1 or bool(pause_pid)
        process.log = log
        if request.get("own_terminal"):
            process.terminal_socket = ends.outer[0]
        else:
            process.capture(*ends.split())
        return process

    def _deny_devices(self, request: dict[str, Any]) -> None:
        """Keeps a container that is not privileged from the node's devices."""
        security = request.get("security")
        if not security or security["privileged"]:
            return
        group = cgroups.group_of(request["container"])
        rules = device_rules.rules_of(request)
        may_share = request.get("base") == "image" and cgroup_view.may_share_groups(security)
        if not self.cgroups.deny_devices(group, rules, may_share=may_share):
            # Then it has only the devices that are mounted for it.
            security["capabilities"] &= ~_CAP_MKNOD
            # An image may have some, and a pod may have made some in a volume on another node.
            request["no_devices_in_volumes"] = syscalls.is_host_root()

    def _start_preforked(
        self, sandbox: Sandbox, request: dict[str, Any], tag: int, inner: tuple[int, int, int]
    ) -> tuple[int, int, int] | None:
        """(pid, status descriptor, pause_pid) of the preforked process; None if it does not suit."""
        security = request.get("security") or {}
        node = self.node_rootfs
        pod = sandbox.rootfs
        if node is None or pod is None or not sandbox.separate_pids or sandbox.users is not None:
            return None
        if security.get("privileged") or security.get("unmasked"):
            return None
        for_image = request.get("base") == "image"
        if not self.preforked.of_kind(for_image=for_image).pid and self.unstarted and self._can_prefork(node):
            # What fails here is done by the ordinary start.
            with contextlib.suppress(OSError):
                self.preforked.fork_batch(
                    self.pid_namespaces, node, 1 + len(self.unstarted), for_image=for_image
                )
        preforked = self.preforked.of_kind(for_image=for_image)
        # Its mount namespace is older than the mounts of shared volumes.
        if not preforked.pid or sandbox.shared_volumes:
            return None
        status_r, status_w = os.pipe2(os.O_CLOEXEC | os.O_NONBLOCK)
        files = self.cgroups.join_files(cgroups.group_of(request["container"]))
        try:
            pid, pause_pid = preforked.start(
                {**request, "cgroup_files": files},
                (tag, self.next_tag()),
                sandbox.namespaces,
                node,
                pod,
                sandbox.tmpfs,
                inner,
                status_w,
            )
        except OSError:
            os.close(status_r)
            return None
        finally:
            os.close(status_w)
        return pid, status_r, pause_pid

    def prepare_next(self) -> None:
        """Prepares the next container's start, to shorten it. What fails here is done by that start."""
        node = self.node_rootfs
        if node is None:
            return
        with contextlib.suppress(OSError):
            if not self.unstarted:
                self.spare_namespaces.make()
            if self._can_prefork(node):
                self.preforked.fork(self.pid_namespaces, node, has_time=not self.unstarted)
            else:
                self.pid_namespaces.keep_spare()

    def _can_prefork(self, node: NodeRootfs) -> bool:
        # A process that is forked into its control group cannot exist before the group.
        return bool(node.overlay_options and node.has_layer and not self.cgroups.can_fork_into)

    def undo_preparation(self) -> None:
        """Undoes prepare_next() and start_guard(), for another version of the code. Raises: OSError."""
        self.preforked.end()
        self.spare_namespaces.close()
        self.guard.end()
        if self.node_rootfs is not None:
            self.node_rootfs.stop_sharing()

    # -- commands in containers ------------------------------------------------------------------

    def execute(self, sandbox: Sandbox, main: Process, request: dict[str, Any]) -> Process:
        """Starts a command in a running container. Raises: OSError."""
        self._check_descriptors()
        request = {
            **request,
            "env": main.environment,
            "cwd": main.directory,
            "security": main.security,
            "filter": main.filter,
            "oom_score": main.oom_score,
            "group": self.cgroups.group_of_commands(main.group, main.pid),
        }
        ends = stdio.for_command(request, f"/proc/{main.pid}/root")
        entered: list[int] = []
        try:
            if sandbox.rootfs is None:
                pid, status = self._fork(sandbox, request, main.tag, ends.inner)
            else:
                for name in ("mnt", "pid"):
                    entered.append(os.open(f"/proc/{main.pid}/ns/{name}", os.O_RDONLY | os.O_CLOEXEC))
                if (namespace := cgroup_view.namespace_of(main.pid)) >= 0:
                    entered.append(namespace)
                    request["cgroup_namespace"] = namespace
                with self.pid_namespaces.entered(entered[1]):
                    pid, status = self._fork(sandbox, request, main.tag, ends.inner, entered[0])
        except OSError:
            ends.close_outer()
            raise
        finally:
            ends.close_inner()
            close_all(entered)
        process = Process(f"{main.id}#{request['id']}", sandbox.pod, pid, main.tag, status, request)
        process.inside = main.id
        if "streams" in request:
            process.interactive = True
            process.client_fds = ends.outer
        else:
            process.output_fd = ends.outer[0]
            process.deadline = time.monotonic() + request["timeout_ms"] / 1000
        return process

    def _fork(
        self,
        sandbox: Sandbox,
        request: dict[str, Any],
        tag: int,
        inner: tuple[int, int, int],
        enter: int = -1,
        first_of: UserNamespace | None = None,
    ) -> tuple[int, int]:
        """(pid, status descriptor) of a process that runs child.run. Raises: OSError.

        first_of: it is to be PID 1 of a new namespace, which this user namespace owns.
        """
        status_r, status_w = os.pipe2(os.O_CLOEXEC)

        def run(request: dict[str, Any], enter: int, users: UserNamespace | None) -> None:
            child.run(
                request, tag=tag, namespaces=sandbox.namespaces, node=self.node_rootfs, pod=sandbox.rootfs,
                enter=enter, stdio=inner, status=status_w, users=users,
            )  # fmt: skip

        try:
            if first_of is not None:
                pid = mapped_start.start(first_of, self.cgroups, self.pid_namespaces, request, inner, run)
            else:
                pid, files = self.cgroups.fork(request.get("group") or cgroups.group_of(request["container"]))
                if pid == 0:
                    run({**request, "cgroup_files": files}, enter, sandbox.users)
        except OSError:
            os.close(status_r)
            raise
        finally:
            os.close(status_w)
        os.set_blocking(status_r, False)
        return pid, status_r
