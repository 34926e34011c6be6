"""Gives a container the device files and the OCI hooks that a device plugin or a CDI spec has asked for.

`Edits` runs between fork and exec. The spawner imports this module only for the first such container.

Source: the OCI runtime specification, "POSIX-platform Hooks" and "State".
"""

from __future__ import annotations

import contextlib
import errno
import json
import os
import select
import signal
import stat

from orchestra_agent.runtime.spawner.defaults import security_of
from orchestra_agent.runtime.spawner.filesystem.volume_sources import MountSpec
from orchestra_agent.runtime.spawner.linux import syscalls
from orchestra_agent.runtime.spawner.linux.descriptors import close_others

TYPE_CHECKING = False
if TYPE_CHECKING:
    from orchestra_agent.runtime.spawner.config import ProcessConfig
    from orchestra_agent.runtime.spawner.protocol.request_parts import DeviceFile, EditSettings, HookSettings

# The hooks that run in the runtime's namespaces, in the order of their stages.
_RUNTIME_STAGES = ("prestart", "createRuntime")
# The namespaces that such a hook takes from the agent. A process cannot enter an outer PID namespace.
_RUNTIME_NAMESPACES = (
    ("net", syscalls.CLONE_NEWNET),
    ("uts", syscalls.CLONE_NEWUTS),
    ("ipc", syscalls.CLONE_NEWIPC),
    ("mnt", syscalls.CLONE_NEWNS),
)
# How much of the end of a failed hook's output is reported.
_OUTPUT_BYTES_MAX = 500


class Edits:
    """One container's edits. The methods are in the order in which they are called, and raise OSError."""

    def __init__(self, settings: EditSettings, config: ProcessConfig, root_id: int) -> None:
        """`root_id` is the node's uid and gid for the container's root, or 0 without a user namespace."""
        self._settings = settings
        self._config = config
        self._root_id = root_id
        self._devices_to_create: list[DeviceFile] = []

    def open_devices(self, volumes: list[tuple[int, MountSpec]]) -> None:
        """Adds the devices that have to be bind-mounted to the opened volumes. `/` is still the node's."""
        for device in self._settings["devices"]:
            if self._can_create(device["target"]):
                self._devices_to_create.append(device)
            else:
                source = device["source"]
                mount = MountSpec(source, device["target"], read_only=False, volume=source, kind="node")
                mount.in_image = self._config["base"] == "image"
                volumes.append((syscalls.clone_mount(source), mount))
        # One mount may be inside another.
        volumes.sort(key=lambda opened: opened[1].target.count("/"))

    def _can_create(self, target: str) -> bool:
        """Whether a path lies in the container's own /dev, and not in something of the node's."""
        mounted = security_of(self._config)["devices"]
        return (
            self._config["base"] == "image"
            and syscalls.is_host_root()
            and target.startswith("/dev/")
            and not any(f"{target}/".startswith(f"{path.rstrip('/')}/") for path in mounted)
        )

    def create_devices(self) -> None:
        """Creates device files in the container's root, before a volume can cover its /dev."""
        for device in self._devices_to_create:
            target = device["target"]
            os.makedirs(os.path.dirname(target), exist_ok=True)
            with contextlib.suppress(FileNotFoundError):
                os.unlink(target)
            os.mknod(target, device["mode"], device["number"])
            os.chown(target, self._root_id + device["uid"], self._root_id + device["gid"])
            os.chmod(target, stat.S_IMODE(device["mode"]))

    @property
    def has_create_hooks(self) -> bool:
        """Whether `run_create_hooks` has anything to run."""
        return bool(self._hooks(*_RUNTIME_STAGES, "createContainer"))

    @property
    def root_for_hooks(self) -> str:
        """The path at which hooks expect the container's root, since the bundle's config.json names it."""
        return f"{self._settings['bundle']}/rootfs"

    def run_create_hooks(self) -> None:
        """Runs the hooks that see the node's files, with the container's root at `root_for_hooks`."""
        # This /proc is the node's, so the link has the pid that the runtime sees.
        outer_pid = int(os.readlink("/proc/self"))
        for hook in self._hooks(*_RUNTIME_STAGES):
            _run(hook, self._state("creating", outer_pid), namespaces_of=self._config["agent"])
        for hook in self._hooks("createContainer"):
            _run(hook, self._state("creating", os.getpid()))

    def run_start_hooks(self) -> None:
        """Runs the hooks whose programs are in the container, with the container's privileges."""
        for hook in self._hooks("startContainer"):
            _run(hook, self._state("created", os.getpid()))

    def _hooks(self, *stages: str) -> list[HookSettings]:
        return [hook for stage in stages for hook in self._settings["hooks"] if hook["stage"] == stage]

    def _state(self, status: str, pid: int) -> bytes:
        return json.dumps({**self._settings["state"], "status": status, "pid": pid}).encode()


def _run(hook: HookSettings, state: bytes, namespaces_of: str = "") -> None:
    """Runs a hook, and raises OSError unless it succeeds. `namespaces_of` is a /proc/PID, or ""."""
    # A file, unlike a pipe, blocks neither a hook that writes much nor us if its children keep it open.
    output_fd = syscalls.memfd_create("hook")
    pid = os.fork()
    if pid == 0:
        _become_hook(hook, state, output_fd, namespaces_of)
    pidfd = syscalls.pidfd_open(pid)
    exits = select.poll()
    exits.register(pidfd, select.POLLIN)
    has_ended = bool(exits.poll(hook["timeout_s"] * 1000))
    if not has_ended:
        os.kill(pid, signal.SIGKILL)
    code = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
    start = max(0, os.fstat(output_fd).st_size - _OUTPUT_BYTES_MAX)
    output = os.pread(output_fd, _OUTPUT_BYTES_MAX, start).decode(errors="replace").strip()
    os.close(pidfd)
    os.close(output_fd)
    if code:
        outcome = f"exited with {code}" if has_ended else f"did not end within {hook['timeout_s']} s"
        details = f": {output}" if output else ""
        raise OSError(errno.EIO, f"the {hook['stage']} hook {hook['path']} {outcome}{details}")


def _become_hook(hook: HookSettings, state: bytes, output_fd: int, namespaces_of: str) -> None:
    """Executes a hook in a forked process. Never returns."""
    try:
        os.dup2(output_fd, 1)
        os.dup2(output_fd, 2)
        state_fd = syscalls.memfd_create("state")
        os.pwrite(state_fd, state, 0)
        os.dup2(state_fd, 0)
        close_others()
        if namespaces_of:
            root_fd = os.open(f"{namespaces_of}/root", os.O_RDONLY)
            for name, kind in _RUNTIME_NAMESPACES:
                syscalls.setns(os.open(f"{namespaces_of}/ns/{name}", os.O_RDONLY), kind)
            os.fchdir(root_fd)
            os.chroot(".")
        os.execve(hook["path"], list(hook["args"]), hook["env"])
    except (OSError, ValueError) as error:
        os.write(2, str(error).encode(errors="replace"))
    finally:
        os._exit(127)
