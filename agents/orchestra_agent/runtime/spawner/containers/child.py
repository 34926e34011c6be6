"""What a container's process does between fork and exec, like `runc init`.

It enters the pod's namespaces, builds the root file system, joins its cgroups, drops privileges and executes
the program. A command, as for `kubectl exec`, takes the same path, but enters the container's root instead of
building one. The spawner has one thread, so Python may run in its forked child.
"""

from __future__ import annotations

import contextlib
import errno
import json
import os
import resource
import signal
import sys
from collections.abc import Callable, Mapping, Sequence

from orchestra_agent.runtime.spawner.containers import stdio as streams
from orchestra_agent.runtime.spawner.control_groups import cgroups
from orchestra_agent.runtime.spawner.defaults import security_of
from orchestra_agent.runtime.spawner.filesystem import idmapped_rootfs, private_paths, rootfs
from orchestra_agent.runtime.spawner.filesystem.node_rootfs import NodeRootfs
from orchestra_agent.runtime.spawner.filesystem.pod_rootfs import PodRootfs
from orchestra_agent.runtime.spawner.filesystem.volume_mounts import make_working_directory
from orchestra_agent.runtime.spawner.isolation import apparmor, landlock, privilege
from orchestra_agent.runtime.spawner.isolation.user_namespaces import UserNamespace
from orchestra_agent.runtime.spawner.linux import process_tags, syscalls
from orchestra_agent.runtime.spawner.linux.descriptors import close_others
from orchestra_agent.runtime.spawner.port_guard import interception

# This replaces `typing.TYPE_CHECKING`, to save the import of `typing`.
TYPE_CHECKING = False
if TYPE_CHECKING:
    from orchestra_agent.runtime.spawner.config import ProcessConfig
    from orchestra_agent.runtime.spawner.protocol.replies import ErrorDetails

EXIT_NOT_STARTED = 127
# Signals that Python ignores or the spawner handles.
_HANDLED = (signal.SIGCHLD, signal.SIGPIPE, signal.SIGXFSZ, signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


def _reset_signals() -> None:
    signal.set_wakeup_fd(-1)
    for number in _HANDLED:
        signal.signal(number, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_SETMASK, ())


def _use_own_null(*, as_pipe: bool) -> None:
    """Replaces the node's /dev/null as stdin, because uid 0 in a container could chmod it via /proc/self/fd.

    Stdin becomes the container's own /dev/null. With `as_pipe`, or if that file is unusable, it becomes an
    empty pipe, which is what containerd gives to the commands of `kubectl exec`.
    """
    try:
        fd = os.open("/dev/null", os.O_PATH | os.O_NOFOLLOW)
        # The container may have replaced its /dev/null by any other file.
        is_null = not as_pipe and os.fstat(fd).st_rdev == os.fstat(0).st_rdev
        os.close(fd)
        fd = os.open("/dev/null", os.O_RDWR | os.O_NOFOLLOW | os.O_NONBLOCK) if is_null else -1
    except OSError:
        fd = -1
    if fd < 0:
        fd, write = os.pipe()
        os.close(write)
    os.set_blocking(fd, True)
    os.dup2(fd, 0)
    os.close(fd)


def _raise_open_files_limit() -> None:
    # The shell that started the agent may have lowered the soft limit.
    with contextlib.suppress(ValueError, OSError):
        hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))


def _set_rlimits(rlimits: Sequence[tuple[str, int, int]]) -> None:
    """Sets resource limits, each given as (name, soft limit, hard limit). Raises: OSError."""
    for name, soft, hard in rlimits:
        try:
            resource.prlimit(0, getattr(resource, f"RLIMIT_{name.upper()}"), (soft, hard))
        except OSError as error:
            raise OSError(error.errno, f"{name}={soft}:{hard}: {error.strerror}") from None


def _enter_directory(directory: str, *, may_be_denied: bool) -> bool:
    """Changes the working directory. With `may_be_denied`, returns False on EACCES. Raises: OSError."""
    try:
        os.chdir(directory)
        # Fails for a directory outside of the root, such as /proc/1/cwd.
        os.getcwd()
    except OSError as error:
        if may_be_denied and error.errno == errno.EACCES:
            return False
        raise OSError(error.errno, f"{directory}: {error.strerror}") from None
    return True


def begin(node: NodeRootfs | None, config: ProcessConfig) -> None:
    """Takes the first steps, which do not depend on the pod, so that a preforked process can take them early.

    `node` is as for `run`, but None if this process builds no root file system. Of `config`, only `security`
    and `base` are read. Raises: OSError.
    """
    _reset_signals()
    os.setsid()
    # Mount points must get the mode 755, because the container's user has to traverse them.
    os.umask(0o022)
    syscalls.set_parent_death_signal(signal.SIGKILL)
    if node is not None:
        rootfs.stage(node, config)


def run(
    config: ProcessConfig,
    *,
    tag: int,
    namespaces: Sequence[tuple[int, int]],
    node: NodeRootfs | None,
    pod: PodRootfs | None,
    mount_namespace: int,
    stdio: tuple[int, int, int],
    status_fd: int,
    begin: Callable[[NodeRootfs | None, ProcessConfig], None] = begin,
    users: UserNamespace | None = None,
) -> None:
    """Becomes the container's program, and never returns. A failure is written to `status_fd` as JSON."""
    # tag: a number that identifies the container. `set_tag` stores it in RLIMIT_LOCKS, which the kernel
    #   ignores and child processes inherit. So the container's processes can be found even without cgroups.
    # namespaces: (file descriptor, CLONE_NEW* flag) of each of the pod's namespaces.
    # node: the directories and mounts that are used to build every container's root, with or without image.
    # pod: the pod's own files, such as /etc/hosts. `node` and `pod` are None on a node that runs containers
    #   as plain processes, without Linux namespaces.
    # mount_namespace: for a command, a descriptor of the running container's mount namespace; otherwise -1.
    # stdio: the descriptors for stdin (-1 for /dev/null), stdout and stderr.
    # begin: is called first. A preforked process passes its own, because it has already called the default.
    # users: the pod's user namespace, if it has one and this process is not in it yet.

    # The current step, which a failure's report names.
    step = "prepare"
    try:
        security = security_of(config)
        # `node` if this process builds a root file system, otherwise None.
        node_for_build = node if mount_namespace < 0 and pod is not None else None
        begin(node_for_build, config)
        process_tags.set_tag(tag)
        streams.use(*stdio)
        if config["port_guard_fd"] >= 0:
            step = "port guard"
            interception.install(config["port_guard_fd"])
        edits = None
        if config["edits"] is not None:
            from orchestra_agent.runtime.spawner.containers.edits import Edits

            edits = Edits(config["edits"], config, root_id=users.first_id if users else 0)
        has_create_hooks = node_for_build is not None and edits is not None and edits.has_create_hooks
        # Hooks would inherit the profile, which denies them mounts. With hooks, it is set after they have
        # run.
        if security["apparmor"] and not has_create_hooks:
            step = "appArmorProfile"
            apparmor.confine_next_program(security["apparmor"])
        step = "namespaces"
        for fd, kind in namespaces:
            syscalls.setns(fd, kind)
        docker = None
        if node_for_build is not None and pod is not None:
            step = "volumes"
            if config["docker"] is not None:
                from orchestra_agent.runtime.spawner.filesystem.docker_mounts import DockerMounts

                docker = DockerMounts(config["docker"], root_id=users.first_id if users else 0)
            # The volumes are only opened here. `rootfs.enter` mounts them later.
            if users is None:
                volumes = rootfs.build(node_for_build, pod, config)
            else:
                volumes = idmapped_rootfs.build(users, node_for_build, pod, config)
            if docker is not None:
                docker.open(volumes, f"{pod.path}/layers", nodev=config["no_devices_in_volumes"])
            if edits is not None:
                edits.open_devices(volumes)
        # This must precede the change of root, because the container sees /sys/fs/cgroup read-only.
        cgroups.join(config["cgroup_files"], config["oom_score"])
        if node_for_build is not None:
            rootfs.mount_cgroups(node_for_build, config)
        elif config["cgroup_namespace_fd"] >= 0:
            syscalls.setns(config["cgroup_namespace_fd"], syscalls.CLONE_NEWCGROUP)
        # In a PID namespace that it shares with others, the container has an init process already.
        needs_init = config["docker"] is not None and config["docker"]["init"] and os.getpid() == 1
        if needs_init:
            from orchestra_agent.runtime.spawner.isolation import init_process
        # Disables imports: after the change of root, an import would run a container's file with all
        # privileges.
        sys.meta_path.clear()
        if mount_namespace >= 0:
            # This also sets the root to the container's `/`, even if its program has called chroot since.
            syscalls.setns(mount_namespace, syscalls.CLONE_NEWNS)
        elif node_for_build is not None and edits is not None and has_create_hooks:
            node_root_fd = os.open("/", os.O_PATH | os.O_CLOEXEC)
            rootfs.enter(node_for_build, volumes, docker, edits.create_devices, keeps_node_root=True)
            step = "CDI"
            with rootfs.seen_from_node(node_root_fd, edits.root_for_hooks):
                edits.run_create_hooks()
                if security["apparmor"]:
                    step = "appArmorProfile"
                    apparmor.confine_next_program(security["apparmor"])
        elif node_for_build is not None:
            rootfs.enter(node_for_build, volumes, docker, edits.create_devices if edits else None)
        view = config["view"]
        if node_for_build is not None and view is not None:
            private_paths.mask_existing(private_paths.mounted_sockets(view["sockets"], view["host_paths"]))
        if config["own_terminal"]:
            step = "terminal"
            streams.use_own_terminal()
        # Through /proc/self/fd, an image's working directory or program could lead to the host's files. So
        # close all descriptors but stdio, `status_fd` and those that `users.enter` needs.
        close_others(status_fd, *(users.descriptors(config) if users else ()))
        of_image = security["of_image"]
        if pod is not None and stdio[0] < 0:
            _use_own_null(as_pipe=of_image and mount_namespace >= 0)
        step = "user"
        # This does not switch to the user yet.
        privilege.use_image_user(security)
        if users is not None:
            users.check_ids(security)
        step = "working directory"
        directory = config["cwd"] or "/"
        if node_for_build is not None:
            owner = users.node_ids(security) if users else (security["user"], security["group"])
            make_working_directory(directory, *owner)
            if config["base"] == "programs" and config["layers"]:
                # HOME need not be usable.
                with contextlib.suppress(OSError):
                    make_working_directory(config["env"].get("HOME", "/"), *owner)
            # This does nothing unless the container has readOnlyRootFilesystem.
            rootfs.make_read_only(node_for_build, config)
        if users is not None:
            step = "user namespace"
            users.enter(config, has_made_root=node_for_build is not None)
            step = "working directory"
        # On NFS, uid 0 may be denied a directory that the container's user can enter.
        is_entered = _enter_directory(directory, may_be_denied=True)
        if needs_init:
            step = "init"
            # This precedes the ulimits, which may forbid writing a file.
            init_fd = init_process.open_program()
        _raise_open_files_limit()
        if security["rlimits"]:
            step = "ulimits"
            _set_rlimits(security["rlimits"])
        if security["cpus"]:
            step = "cpuset"
            os.sched_setaffinity(0, security["cpus"])
        if view is not None and view["landlock"] is not None:
            step = "Landlock"
            landlock.restrict(
                view["landlock"], syscalls.landlock_version(), is_command=config["op"] != "start"
            )
        # Without security settings, the container keeps the agent's own user and privileges.
        if config["security"]:
            step = "security context"
            privilege.restrict(security, config["seccomp_filter"])
            # A change of user clears this setting: see prctl(2).
            syscalls.set_parent_death_signal(signal.SIGKILL)
        if not is_entered:
            step = "working directory"
            _enter_directory(directory, may_be_denied=False)
        if edits is not None:
            step = "CDI"
            edits.run_start_hooks()
        if needs_init:
            step = "init"
            init_process.fork_below_init(init_fd)
        step = "exec"
        argv = config["argv"]
        environment = config["env"]
        # Like runc, this also replaces an empty HOME in the container of an image.
        if "HOME" not in environment or (of_image and not environment["HOME"]):
            environment["HOME"] = privilege.home_of(os.geteuid())
        if mount_namespace < 0:
            _report_user(status_fd)
        exec_program(argv, environment)
    except BaseException as error:  # noqa: BLE001 - the spawner reports every failure to the agent
        number = error.errno if isinstance(error, OSError) else 0
        text = (error.strerror if isinstance(error, OSError) else None) or str(error) or type(error).__name__
        failure: ErrorDetails = {"stage": step, "errno": number or 0, "error": text}
        with contextlib.suppress(OSError):
            os.write(status_fd, json.dumps(failure).encode())
    finally:
        os._exit(EXIT_NOT_STARTED)


def _report_user(status_fd: int) -> None:
    """Sends the spawner the ids that the container sees, in a line `user UID GID GROUP...`."""
    # A seccomp profile may deny these calls. The container then runs without a user in its status.
    with contextlib.suppress(OSError):
        group = os.getegid()
        ids = (os.geteuid(), group, *sorted(set(os.getgroups()) - {group}))
        os.write(status_fd, f"user {' '.join(map(str, ids))}\n".encode())


def exec_program(argv: list[str], environment: Mapping[str, str]) -> None:
    """Executes the program. Raises: OSError, with ELIBACC if the program exists but not its interpreter."""
    program = find_program(argv[0], environment)
    try:
        os.execve(program, argv, environment)
    except FileNotFoundError:
        if os.path.exists(program):
            raise OSError(errno.ELIBACC, os.strerror(errno.ELIBACC)) from None
        raise


def find_program(name: str, environment: Mapping[str, str]) -> str:
    """Returns the first executable file of this name in $PATH, or the name itself if it has a slash.

    Raises FileNotFoundError if there is none. For a missing program, execvp(3) would report EACCES instead
    if a directory of $PATH cannot be searched.
    """
    if "/" in name:
        return name
    for folder in environment.get("PATH", os.defpath).split(":"):
        path = os.path.join(folder or ".", name)
        if os.path.isfile(path) and os.access(path, os.X_OK):
            return path
    raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT))


def run_pause(program: str = "") -> None:
    """Becomes the idle PID 1 of a PID namespace, by executing `program`, or `sleep` if that is empty."""
    try:
        _reset_signals()
        os.setsid()
        signal.signal(signal.SIGCHLD, signal.SIG_IGN)
        syscalls.set_parent_death_signal(signal.SIGKILL)
        null = os.open("/dev/null", os.O_RDWR)
        for fd in (0, 1, 2):
            os.dup2(null, fd)
        if program:
            os.execve(program, ["orchestra-pause"], {})
        os.execvpe("sleep", ["orchestra-pause", "2147483647"], {"PATH": os.defpath})
    finally:
        os._exit(EXIT_NOT_STARTED)
