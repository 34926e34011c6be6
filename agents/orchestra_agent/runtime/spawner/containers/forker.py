"""Creates pod sandboxes, and forks the processes of containers and of commands in them.

To shorten starts, processes are forked in advance where possible.

The "node's cgroup" contains the cgroups of all pods. A "group" is a cgroup, named by its path below that one.
A "pause process" is an idle PID 1 that keeps a PID namespace alive. A process's "status descriptor" is a pipe
through which it reports whether its program could be run.
"""

from __future__ import annotations

import contextlib
import errno
import os
import resource
import signal
import time

from orchestra_agent.runtime.spawner import defaults
from orchestra_agent.runtime.spawner.containers import child, stdio, user_namespace_start
from orchestra_agent.runtime.spawner.containers.log_capture import RotatingLogFile
from orchestra_agent.runtime.spawner.containers.pid_namespaces import PidNamespaces
from orchestra_agent.runtime.spawner.containers.prefork import PreforkedProcesses
from orchestra_agent.runtime.spawner.containers.process import SpawnedProcess
from orchestra_agent.runtime.spawner.containers.sandbox import Sandbox
from orchestra_agent.runtime.spawner.control_groups import cgroup_view, cgroups, device_rules
from orchestra_agent.runtime.spawner.filesystem import volume_sources
from orchestra_agent.runtime.spawner.filesystem.node_rootfs import NodeRootfs
from orchestra_agent.runtime.spawner.filesystem.pod_rootfs import PodRootfs
from orchestra_agent.runtime.spawner.guard import GuardProcess
from orchestra_agent.runtime.spawner.isolation import namespaces, privilege
from orchestra_agent.runtime.spawner.isolation.user_namespaces import UserNamespace
from orchestra_agent.runtime.spawner.linux import process_tags, syscalls
from orchestra_agent.runtime.spawner.linux.descriptors import close_all
from orchestra_agent.runtime.spawner.state import Serializable

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Mapping
    from typing import ClassVar, Self

    from orchestra_agent.runtime.spawner.config import ProcessConfig
    from orchestra_agent.runtime.spawner.protocol.requests import OpenRequest, ReceivedExecute

# File descriptors that the spawner keeps free for itself. Starting one container opens seven at its peak.
_DESCRIPTORS_RESERVED = 24
_CAP_MKNOD = 1 << 27


class Forker(Serializable):
    """Owns the node's root file system, PID namespaces and cgroups. It never waits for a container."""

    TRANSIENT = ("guard", "preforked", "spare_namespaces", "unstarted")
    STATE_FIELDS: ClassVar = {"node_rootfs": "ground", "pid_namespaces": "pids", "cgroups": "groups"}

    def __init__(self, node_tag: int, node_rootfs: NodeRootfs | None, data: str = "") -> None:
        # The two parts of the latest tag: a random number that identifies the node, and a counter.
        self._node_tag = node_tag
        self._counter = 0
        # None if the node runs containers without namespaces.
        self.node_rootfs = node_rootfs
        self.pid_namespaces = PidNamespaces(node_rootfs.pause_program if node_rootfs is not None else "")
        self.preforked = PreforkedProcesses()
        # Namespaces that are created in advance for the next pod.
        self.spare_namespaces = namespaces.SpareNamespaces()
        # The descriptor of the network namespace that a node of `orchestra up` has for its hostNetwork pods,
        # or -1 until a pod needs it.
        self.host_namespace = -1
        # The uids of the pods that have a sandbox, and whose first container is expected to start soon.
        self.unstarted: set[str] = set()
        self.guard = GuardProcess()
        # The path of the agent's data directory, in which seccomp profiles are looked up.
        self.data = data
        self.cgroups = cgroups.Cgroups()

    @classmethod
    def empty(cls) -> Self:
        return cls(0, None)

    def open(self) -> Self:
        """Creates the node's cgroup, and opens the spawner's PID namespace."""
        self.cgroups = cgroups.Cgroups.create(self._node_tag)
        self.cgroups.find_other_hierarchies(self._node_tag)
        self.pid_namespaces.open()
        return self

    def resume(self) -> None:
        """Finishes the setup, both in a new spawner and after the state of another version was loaded."""
        process_tags.mark_spawner(self._node_tag)
        if self.node_rootfs is not None:
            self.node_rootfs.prepare_images()
            self.node_rootfs.hide_kubelet_folder()
            # If pause processes ran in the node's network namespace, a container could read the node's
            # connections in /proc/1/net.
            self.pid_namespaces.hide_network()
        if not self.cgroups.version:
            self.cgroups = cgroups.Cgroups.create(self._node_tag)
        self.cgroups.find_other_hierarchies(self._node_tag)

    def start_guard(self) -> None:
        """Starts `guard`. Raises: OSError.

        A container that is PID 1 itself could otherwise outlive the spawner. One with a pause process cannot:
        that process ends when the spawner dies, and the kernel then kills the rest of its PID namespace.
        """
        self.guard.start(self._node_tag)

    def reaped(self, pid: int) -> None:
        """Notes that a child of the spawner has ended."""
        for each in (self.pid_namespaces, self.preforked, self.guard):
            each.reaped(pid)

    def close(self) -> None:
        """Ends the spawner's helper processes, and removes the node's cgroup. No container may be running."""
        self.preforked.end()
        self.guard.end()
        self.pid_namespaces.close()
        # The group "" is the node's own cgroup.
        self.cgroups.remove("", wait=True)

    def next_tag(self) -> int:
        """Returns a tag for a new container. The counter wraps around after four million."""
        self._counter = (self._counter + 1) % (1 << process_tags.COUNTER_BITS)
        return (self._node_tag << process_tags.COUNTER_BITS) | self._counter

    def _check_free_descriptors(self) -> None:
        """Refuses a start when few file descriptors are left, because reaping and killing need some.

        The kernel allocates the lowest free number, which shows how many are in use. Raises: OSError.
        """
        # Any open descriptor can be duplicated for this.
        lowest = os.dup(self.pid_namespaces.own)
        os.close(lowest)
        if lowest + _DESCRIPTORS_RESERVED > resource.getrlimit(resource.RLIMIT_NOFILE)[0]:
            raise OSError(errno.EMFILE, "the node's spawner has too many open files: raise ulimit -n")

    # -- sandboxes -------------------------------------------------------------------------------

    def open_sandbox(self, request: OpenRequest) -> Sandbox:
        """Creates a pod's cgroup, tmpfs volumes and namespaces. Raises: OSError."""
        sandbox = Sandbox(request["pod"])
        sandbox.leased = request["leased"]
        self.cgroups.make_pod(sandbox.pod, request["limits"], request["huge_pages"])
        if self.node_rootfs is None:
            return sandbox
        try:
            self._check_free_descriptors()
            for path, size in request["tmpfs"]:
                options = f"mode=0777,size={size}" if size else "mode=0777"
                syscalls.mount("orchestra", path, "tmpfs", syscalls.MS_NOSUID | syscalls.MS_NODEV, options)
                sandbox.tmpfs.append(path)
            for path, page_bytes in request["hugetlbfs"]:
                options = f"mode=0777,pagesize={page_bytes}"
                syscalls.mount(
                    "orchestra", path, "hugetlbfs", syscalls.MS_NOSUID | syscalls.MS_NODEV, options
                )
                sandbox.tmpfs.append(path)
            name = str(self.next_tag())
            sandbox.rootfs = PodRootfs.make(self.node_rootfs, name, request["files"])
            sandbox.host_pids = request["host_pids"]
            sandbox.rootfs.host_ipc = request["host_ipc"]
            sandbox.rootfs.own_network = request["own_network"]
            sandbox.rootfs.in_host_namespace = request["in_host_namespace"]
            # Set for `hostUsers: false`.
            if request["user_ids"]:
                sandbox.users = UserNamespace.make(sandbox.pod, request["user_ids"])
                sandbox.users.chown_tree(sandbox.rootfs.path)
            sandbox.namespaces = namespaces.make_shared(request, self.spare_namespaces, sandbox.users)
            if request["in_host_namespace"]:
                if self.host_namespace < 0:
                    self.host_namespace = namespaces.make_network()
                sandbox.namespaces.append((os.dup(self.host_namespace), syscalls.CLONE_NEWNET))
            if request["share_pids"]:
                self._make_pid_namespace(sandbox)
        except OSError:
            self.close_sandbox(sandbox)
            raise
        self.unstarted.add(sandbox.pod)
        return sandbox

    def _make_pid_namespace(self, sandbox: Sandbox) -> None:
        pid, sandbox.pid_namespace = self.pid_namespaces.new(self.next_tag(), sandbox.users)
        # A pidfd is kept, because the pid may belong to another process by the time the pod is closed.
        sandbox.pause_pidfd = syscalls.pidfd_open(pid)

    def close_sandbox(self, sandbox: Sandbox) -> None:
        """Frees all resources of a pod whose containers have ended."""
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

    def start(
        self, sandbox: Sandbox, config: ProcessConfig, target: SpawnedProcess | None = None
    ) -> SpawnedProcess:
        """Forks a container's process, whose `status_fd` later reports whether the program could be run.

        `target` is a container whose PID namespace it joins (`orchestra debug --target`). Raises: OSError.
        """
        self.unstarted.discard(sandbox.pod)
        self._check_free_descriptors()
        group = cgroups.group_of(config["container"])
        log = RotatingLogFile(
            config["log"], config["log_bytes_max"], config["log_files_max"], config["log_surplus_s"]
        )
        is_image = self.node_rootfs is not None and config["base"] == "image"
        # An image's program is PID 1 of its own namespace. Any other program gets a pause process as PID 1.
        is_pid_1 = is_image and sandbox.has_separate_pid_namespaces and target is None
        has_init = config["docker"] is not None and config["docker"]["init"]
        if has_init:
            # The child inherits this import. In a pod's user namespace, it may be unable to read the file.
            from orchestra_agent.runtime.spawner.isolation import init_process

            # The child turns itself into the init process. A pause process is the substitute for that.
            is_pid_1 = is_pid_1 and bool(init_process.program(os.uname().machine))
        if config["edits"] is not None:
            # The child inherits this import too.
            from orchestra_agent.runtime.spawner.containers import edits  # noqa: F401
        try:
            # For a container with `tty` and an image, this also sets `config["own_terminal"]`.
            streams = stdio.for_container(config, own_terminal=is_image)
        except OSError:
            log.close()
            raise
        tag = self.next_tag()
        pause_pid = 0
        pid_namespace = -1
        status_fd = -1
        try:
            if self.node_rootfs is not None:
                if not is_image:
                    self.node_rootfs.read_mounts()
                self._deny_devices(config)
                volume_sources.share_volumes(config, sandbox.shared_volumes)
            if is_image:
                config["cgroup_view"] = self.cgroups.hierarchies.prepare(
                    group, config, sandbox.host_pids, self.cgroups.devices_group(group)
                )
            if is_pid_1:
                self.start_guard()
            config["seccomp_filter"] = privilege.profile_of(config["security"], self.data)
            # A preforked process builds its root file system while the spawner creates its cgroup. It may
            # have been forked before the import of `init_process` or `edits`.
            may_prefork = target is None and not has_init and config["edits"] is None
            preforked = self._start_preforked(sandbox, config, tag, streams.inner) if may_prefork else None
            if preforked is not None:
                pid, status_fd, pause_pid = preforked
            as_docker = config["docker"] is not None
            self.cgroups.make_container(group, config["limits"], config["huge_pages"], as_docker=as_docker)
            if preforked is not None:
                self.preforked.join_groups()
            elif is_pid_1 and sandbox.users is not None:
                pid, status_fd = self._fork(sandbox, config, tag, streams.inner, pid_1_in=sandbox.users)
            elif self.node_rootfs is None or sandbox.host_pids:
                pid, status_fd = self._fork(sandbox, config, tag, streams.inner)
            else:
                if target is not None and sandbox.has_separate_pid_namespaces:
                    pid_namespace = os.open(f"/proc/{target.pid}/ns/pid", os.O_RDONLY | os.O_CLOEXEC)
                elif sandbox.has_separate_pid_namespaces and not is_pid_1:
                    pause_pid, pid_namespace = self.pid_namespaces.new(self.next_tag(), sandbox.users)
                # If the pod has no shared namespace either, this is -1, and the child is PID 1 of a new one.
                namespace = sandbox.pid_namespace if pid_namespace < 0 else pid_namespace
                with self.pid_namespaces.entered(namespace):
                    pid, status_fd = self._fork(sandbox, config, tag, streams.inner)
        except OSError:
            # For example, the limit of processes is reached. The agent retries.
            if pause_pid:
                os.kill(pause_pid, signal.SIGKILL)
            if status_fd >= 0:
                self.preforked.end()
                os.close(status_fd)
            streams.close_outer()
            log.close()
            self.cgroups.remove(group)
            raise
        finally:
            streams.close_inner()
            if pid_namespace >= 0:
                os.close(pid_namespace)
        process = SpawnedProcess(config["container"], sandbox.pod, pid, tag, status_fd, config)
        process.pause_pid = pause_pid
        process.is_pid_1 = is_pid_1
        process.has_pid_namespace = is_pid_1 or bool(pause_pid)
        process.log = log
        if config["own_terminal"]:
            # The child creates its terminal in the container's /dev/pts, and sends it through this socket.
            process.terminal_socket = streams.outer[0]
        else:
            stdin_fd, output_fds = streams.split()
            process.capture(stdin_fd, output_fds)
        return process

    def _deny_devices(self, config: ProcessConfig) -> None:
        """Denies a container that is not privileged access to the node's devices."""
        security = config["security"]
        if not security or security["privileged"]:
            return
        group = cgroups.group_of(config["container"])
        of_plugins = config["edits"]["mount_targets"] if config["edits"] is not None else ()
        own_mounts = [mount for mount in config["mounts"] if mount[1] not in of_plugins]
        rules = device_rules.rules_of(security["devices"], own_mounts, config["agent"])
        if config["docker"] is not None:
            rules += config["docker"]["device_rules"]
        if config["edits"] is not None:
            rules += device_rules.rules_of_files(config["edits"]["devices"])
        # In cgroup v1, containers that run images may share one `devices` cgroup, which saves creating one
        # for each. A container gets its own if it could change the shared one (CAP_SYS_ADMIN), or if a Pod
        # Security level is enforced on its pod.
        may_share = config["base"] == "image" and cgroup_view.may_share_groups(security)
        if not self.cgroups.deny_devices(group, rules, may_share=may_share):
            # No cgroup enforces the rules, so keep the container from creating device files.
            security["capabilities"] &= ~_CAP_MKNOD
            # Its image or its volumes may already contain some. If the spawner is root on the host, mount the
            # image and the volumes with nodev.
            config["no_devices_in_volumes"] = syscalls.is_host_root()

    def _start_preforked(
        self, sandbox: Sandbox, config: ProcessConfig, tag: int, stdio_fds: tuple[int, int, int]
    ) -> tuple[int, int, int] | None:
        """Turns a preforked process into the container, if a suitable one exists.

        Returns (its pid, its status descriptor, the pid of its pause process or 0), or else None.
        """
        security = defaults.security_of(config)
        node = self.node_rootfs
        pod = sandbox.rootfs
        if (
            node is None
            or pod is None
            or not sandbox.has_separate_pid_namespaces
            or sandbox.users is not None
            or sandbox.port_guard is not None
        ):
            return None
        if security["privileged"] or security["unmasked"]:
            return None
        for_image = config["base"] == "image"
        if not self.preforked.of_kind(for_image=for_image).pid and self.unstarted and self._can_prefork(node):
            # More pods are about to start. If this fails, each container is forked in the ordinary way.
            with contextlib.suppress(OSError):
                self.preforked.fork_batch(
                    self.pid_namespaces, node, 1 + len(self.unstarted), for_image=for_image
                )
        preforked = self.preforked.of_kind(for_image=for_image)
        # A preforked process already has its mount namespace, which lacks the MS_SHARED mounts of volumes.
        if not preforked.pid or sandbox.shared_volumes:
            return None
        status_r, status_w = os.pipe2(os.O_CLOEXEC | os.O_NONBLOCK)
        files = self.cgroups.join_files(cgroups.group_of(config["container"]))
        try:
            pid, pause_pid = preforked.start(
                {**config, "cgroup_files": files},
                # The second tag is for the container's pause process.
                (tag, self.next_tag()),
                sandbox.namespaces,
                node,
                pod,
                sandbox.tmpfs,
                stdio_fds,
                status_w,
            )
        except OSError:
            os.close(status_r)
            return None
        finally:
            os.close(status_w)
        return pid, status_r, pause_pid

    def prepare_next(self) -> None:
        """Does part of the next container's start in advance. If a step fails, that start does it itself."""
        node = self.node_rootfs
        if node is None:
            return
        with contextlib.suppress(OSError):
            if not self.unstarted:
                self.spare_namespaces.make()
            if self._can_prefork(node):
                # After a fork, the first write to each memory page is slow (copy-on-write). If no container
                # is about to start (`has_time`), the pages are copied now, so that a later start is faster.
                self.preforked.fork(self.pid_namespaces, node, has_time=not self.unstarted)
            else:
                # Starts only the pause process for the next container.
                self.pid_namespaces.keep_spare()

    def _can_prefork(self, node: NodeRootfs) -> bool:
        # Preforking needs overlayfs (`overlay_options` is empty without it), and the overlay layer that hides
        # the node's /tmp, /run and /dev from containers. It is not used if clone3 can start a process
        # directly in its cgroup (`can_fork_into`), because that cgroup does not exist in advance.
        return bool(node.overlay_options and node.has_node_layer and not self.cgroups.can_fork_into)

    def undo_preparation(self) -> None:
        """Undoes `prepare_next` and `start_guard` before an upgrade of the spawner. Raises: OSError."""
        self.preforked.end()
        self.spare_namespaces.close()
        self.guard.end()
        if self.node_rootfs is not None:
            # Preforking has made the mount that holds the pods' files shared (MS_SHARED). This undoes that.
            self.node_rootfs.stop_sharing()

    # -- commands in containers ------------------------------------------------------------------

    def execute(
        self, sandbox: Sandbox, container: SpawnedProcess, request: ReceivedExecute
    ) -> SpawnedProcess:
        """Starts a command in a running container. Raises: OSError."""
        self._check_free_descriptors()
        config: ProcessConfig = {
            **defaults.blank_config(),
            "id": request["id"],
            "container": request["container"],
            "argv": request["argv"],
            "env": container.environment,
            "cwd": container.working_directory,
            "security": defaults.completed_security(container.security),
            "seccomp_filter": container.seccomp_filter,
            "oom_score": container.oom_score,
            "view": container.view,
            # In cgroup v2 this is the main process's current cgroup, which may be below the container's.
            "cgroup": self.cgroups.group_of_commands(container.group, container.pid),
        }
        overrides = request["overrides"]
        if overrides is not None:
            config["env"] = {**config["env"], **overrides["env"]}
            config["cwd"] = overrides["cwd"] or config["cwd"]
            if overrides["user"]:
                if not config["security"]:
                    raise OSError(errno.EPERM, "this node cannot run a command as another user")
                # The child looks the names up in the container's /etc/passwd and /etc/group.
                config["security"] = {
                    **config["security"],
                    "user": None,
                    "group": None,
                    "image_user": overrides["user"],
                    "named_groups": ":" not in overrides["user"],
                }
        if request["streams"] is None:
            config["argv"] = [_expanded(word, container.environment) for word in config["argv"]]
        if request["detached"]:
            streams = stdio.discarding()
        else:
            streams = stdio.for_command(config, request["streams"], f"/proc/{container.pid}/root")
        namespace_fds: list[int] = []
        try:
            if sandbox.rootfs is None:
                pid, status_fd = self._fork(sandbox, config, container.tag, streams.inner)
            else:
                for name in ("mnt", "pid"):
                    namespace_fds.append(
                        os.open(f"/proc/{container.pid}/ns/{name}", os.O_RDONLY | os.O_CLOEXEC)
                    )
                mount_namespace, pid_namespace = namespace_fds
                if (cgroup_namespace := cgroup_view.namespace_of(container.pid)) >= 0:
                    namespace_fds.append(cgroup_namespace)
                    config["cgroup_namespace_fd"] = cgroup_namespace
                with self.pid_namespaces.entered(pid_namespace):
                    pid, status_fd = self._fork(
                        sandbox, config, container.tag, streams.inner, mount_namespace
                    )
        except OSError:
            streams.close_outer()
            raise
        finally:
            streams.close_inner()
            close_all(namespace_fds)
        process = SpawnedProcess(
            f"{container.id}#{request['id']}", sandbox.pod, pid, container.tag, status_fd, config
        )
        process.parent_container = container.id
        if request["streams"] is not None:
            # This is a `kubectl exec`, whose outer ends are passed on to the agent.
            process.interactive = True
            process.detached = request["detached"]
            process.client_fds = streams.outer
        else:
            process.output_fd = streams.outer[0]
            process.deadline = time.monotonic() + request["timeout_ms"] / 1000
        return process

    def _fork(
        self,
        sandbox: Sandbox,
        config: ProcessConfig,
        tag: int,
        stdio_fds: tuple[int, int, int],
        mount_namespace: int = -1,
        pid_1_in: UserNamespace | None = None,
    ) -> tuple[int, int]:
        """Forks a process that calls `child.run`. Returns its pid and its status descriptor. Raises: OSError.

        With `pid_1_in`, the process is PID 1 of a new PID namespace, which that user namespace owns.
        """
        status_r, status_w = os.pipe2(os.O_CLOEXEC)
        if sandbox.port_guard is not None:
            config["port_guard_fd"] = sandbox.port_guard.child_fd

        def run(config: ProcessConfig, mount_namespace: int, users: UserNamespace | None) -> None:
            child.run(
                config, tag=tag, namespaces=sandbox.namespaces, node=self.node_rootfs, pod=sandbox.rootfs,
                mount_namespace=mount_namespace, stdio=stdio_fds, status_fd=status_w, users=users,
            )  # fmt: skip

        try:
            if pid_1_in is not None:
                pid = user_namespace_start.start(
                    pid_1_in, self.cgroups, self.pid_namespaces, config, stdio_fds, run
                )
            else:
                pid, files = self.cgroups.fork(config["cgroup"] or cgroups.group_of(config["container"]))
                if pid == 0:
                    run({**config, "cgroup_files": files}, mount_namespace, sandbox.users)
        except OSError:
            os.close(status_r)
            raise
        finally:
            os.close(status_w)
        os.set_blocking(status_r, False)
        return pid, status_r


def _expanded(word: str, environment: Mapping[str, str]) -> str:
    """Returns a hook's or a probe's word, or the variable that it names (`isolation.ARGUMENT_PREFIX`)."""
    is_reference = word.startswith("$(ORCHESTRA_ARGUMENT_") and word.endswith(")")
    return environment.get(word[2:-1], word) if is_reference else word
