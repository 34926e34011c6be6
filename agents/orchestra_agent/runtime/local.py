"""Implements `contract.Runtime` by requests to the node's spawner.

An agent of another version upgrades the spawner in place when it connects. If that fails, the agent works
with the last release's spawner, so requests and keys, which `spawner.protocol` documents, cannot be renamed.

The lease's expiry (`lease_ns`, `until_ns`) is on CLOCK_BOOTTIME, whereas a container's `started_ns` counts
from the Unix epoch.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import math
import os
import shlex
import socket
from collections.abc import AsyncIterator, Callable, Collection, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, cast

from orchestra.base.log import get_logger
from orchestra.base.versions import too_old_message
from orchestra_agent.runtime import apparmor
from orchestra_agent.runtime.client import (
    CLOSE_TIMEOUT_S,
    REQUEST_TIMEOUT_S,
    RequestTimeout,
    SpawnerClient,
    exit_of,
)
from orchestra_agent.runtime.connection import FrameConnection
from orchestra_agent.runtime.contract import (
    CommandSettings,
    CommandStreams,
    ContainerSpec,
    ControlGroups,
    ExecResult,
    Exit,
    LeaseOver,
    LongLeaseState,
    OutputSubscription,
    RecoveredState,
    ResourceLimits,
    ResourceUsage,
    RunningCommand,
    RunningContainer,
    RuntimeFailure,
    RuntimeLost,
    SandboxSpec,
    Security,
    UnsupportedFeatures,
    VolumeMount,
)
from orchestra_agent.runtime.launcher import SpawnerFiles, clear_leftovers, spawner_program, start_spawner
from orchestra_agent.runtime.listening_sockets import OwnSockets
from orchestra_agent.runtime.spawner.linux.descriptors import close_all
from orchestra_agent.runtime.spawner.linux.syscalls import owns_mounts

if TYPE_CHECKING:
    from orchestra_agent.runtime.spawner.protocol import replies, request_parts, requests

log = get_logger("agent.runtime")

# The timeout of a container's start, which is the kubelet's for requests to its runtime. With cgroup v2, the
# container's process builds its root file system inside its own cgroup. On a busy node that takes long if the
# container requests little CPU.
_START_TIMEOUT_S = 120.0
# The timeout of a start that may copy an image's files into volumes, which can be gigabytes on an SD card.
_POPULATING_START_TIMEOUT_S = 900.0
# Only this text tells a spawner's refusal of a start from other errors with EPERM.
_LEASE_OVER = "the pod's lease is over: it may run elsewhere by now"


class LocalRuntime:
    """The Runtime of this machine. It also provides the listening sockets for Services' nodePorts and DNS."""

    def __init__(self, client: SpawnerClient) -> None:
        self._client = client
        # `recover` sets the next attributes from the spawner's reply.
        self._isolation = "host"
        # Whether a container's image may have several layers, which takes overlayfs.
        self.stacks_layers = False
        self.unsupported = UnsupportedFeatures()
        self._cgroups = ControlGroups()
        # False for a spawner of 0.7.0 that could not be upgraded.
        self._knows_views = False
        # Whether the spawner could not be upgraded. One of 0.7.0 holds only TCP sockets for the proxy, and
        # takes no sockets for DNS, no locks and no pulses.
        self._is_outdated = False
        self._own_locks: dict[str, int] = {}
        # Is called at the start of each container that needs later calls of `hide`.
        self.on_view: Callable[[], None] = lambda: None
        # This process's /proc/PID, or "" if it is not root. The spawner has its own mount namespace. It uses
        # this path to open hostPath volumes as the agent sees them, and to notice when a file system is
        # unmounted on the node, so that it can unmount its own copy.
        self._agent_proc = os.path.realpath("/proc/self") if owns_mounts() else ""
        # Descriptors of the spawner's root directory and mount namespace; empty if it has none of its own.
        self._root_fds: list[int] = []

    @classmethod
    async def open(
        cls, data_dir: Path, runtime: str = "auto", linger_s: float = -1.0, hidden: Sequence[Path] = ()
    ) -> LocalRuntime:
        """Connects to the spawner of this data directory, and upgrades it if its version differs.

        If no spawner runs, kills the processes that a dead one has left, and starts a new one. `runtime` is
        `namespaces`, `host` for plain processes, or `auto`. A spawner without an agent keeps its containers
        for `linger_s`, or indefinitely if that is negative. A new spawner hides the directories `hidden` from
        containers that run on the node's file system.

        Raises: RuntimeFailure if the machine does not allow that runtime, or the spawner is too old.
        """
        data_dir.mkdir(parents=True, exist_ok=True)
        while (running := await cls.connect(data_dir)) is not None:
            try:
                return await running._upgrade(data_dir)
            except RuntimeLost as error:
                # The spawner was already exiting when it accepted the connection.
                log.warning("the spawner has just ended", why=error)
                await running.close(stop=False)
            except (RuntimeFailure, asyncio.CancelledError):
                await running.close(stop=False)
                raise
        cleared = await asyncio.to_thread(clear_leftovers, data_dir)
        if cleared:
            log.warning("killed processes that a dead spawner left", processes=cleared)
        files = SpawnerFiles(data_dir)
        child, connection = await asyncio.to_thread(start_spawner, files, runtime, linger_s, hidden)
        return cls(SpawnerClient(FrameConnection(connection), files, child))

    @classmethod
    async def connect(cls, data_dir: Path) -> LocalRuntime | None:
        """Connects to the running spawner of the data directory. Returns None if there is none."""
        if not data_dir.is_dir():
            return None
        files = SpawnerFiles(data_dir)
        connection = files.connect()
        return None if connection is None else cls(SpawnerClient(FrameConnection(connection), files))

    @classmethod
    async def check_spawner(cls, data_dir: Path) -> None:
        """Raises RuntimeFailure if a spawner runs that is too old to be upgraded. It changes nothing."""
        if (running := await cls.connect(data_dir)) is None:
            return
        try:
            # A spawner that is exiting leaves nothing to upgrade.
            with contextlib.suppress(RuntimeLost):
                await running._refuse_if_too_old(data_dir)
        finally:
            await running.close(stop=False)

    async def _refuse_if_too_old(self, data_dir: Path) -> None:
        reply = await self._client.call("list", agent="", try_users=False)
        close_all(reply["given"])
        # A spawner does not tell its release, but 0.7.0 has introduced this key.
        if "long_leases" not in reply:
            refusal = too_old_message("the spawner of this node's pods")
            raise RuntimeFailure(
                f"{refusal}. To stop the pods and keep their volumes, restart the machine, or run "
                f"`orchestra agent --reset --data-dir {shlex.quote(str(data_dir))}` and join again"
            )

    async def _upgrade(self, data_dir: Path) -> LocalRuntime:
        """Upgrades the spawner to this agent's version, and returns the runtime to use."""
        program = await asyncio.to_thread(spawner_program)
        # The command line ends with a checksum of the spawner's code.
        if (await self._client.call("version"))["build"] == program[-1]:
            return self
        await self._refuse_if_too_old(data_dir)
        try:
            # "renew" makes the spawner execute `program` in place of itself.
            await self._client.call("renew", program=program)
        except RuntimeLost:
            # This is success: the connection closes when the spawner executes the new code.
            await self.close(stop=False)
        except RuntimeFailure as error:
            log.warning("the spawner could not be upgraded and keeps its older code", why=error)
            self._is_outdated = True
            return self
        upgraded = await self.connect(data_dir)
        if upgraded is None:
            raise RuntimeLost("the spawner ended when a newer version took its place: see spawner.log")
        log.info("upgraded the spawner; its containers run on")
        return upgraded

    async def close(self, *, stop: bool) -> None:
        """Closes the connection. With `stop`, first ends every container and the spawner."""
        await self._client.close(stop=stop)
        close_all(self._root_fds)
        self._root_fds = []
        close_all(self._own_locks.values())
        self._own_locks = {}

    @property
    def spawner_pid(self) -> int:
        """The spawner's pid if this process started it, otherwise 0."""
        return self._client.child

    @property
    def why_unresponsive(self) -> str:
        return self._client.watch.problem

    def follow_responsiveness(
        self, on_change: Callable[[], None], has_disk_failed: Callable[[], bool]
    ) -> None:
        self._client.watch.on_change = on_change
        self._client.watch.has_disk_failed = has_disk_failed

    async def ping(self) -> None:
        await self._client.call("version", timeout_s=math.inf)

    @property
    def isolation(self) -> str:
        return self._isolation

    @property
    def cgroups(self) -> ControlGroups:
        return self._cgroups

    @property
    def spawner_root(self) -> str:
        return f"/proc/self/fd/{self._root_fds[0]}" if self._root_fds else ""

    @property
    def mount_namespace(self) -> str:
        """A path by which other programs enter the spawner's mount namespace; "" if there is none."""
        return f"{os.path.realpath('/proc/self')}/fd/{self._root_fds[1]}" if self._root_fds[1:] else ""

    # -- pods and containers ---------------------------------------------------------------------

    async def open_sandbox(self, spec: SandboxSpec) -> None:
        why_unsupported = self.unsupported.user_namespaces
        if spec.user_ids and why_unsupported:
            raise RuntimeFailure(f"cannot make a user namespace for hostUsers: false: {why_unsupported}")
        await self._client.call(
            "open",
            pod=spec.pod,
            hostname=spec.hostname,
            share_pids=spec.share_pids,
            tmpfs=spec.memory_volumes,
            hugetlbfs=spec.huge_page_volumes,
            limits=_limit_values(spec.limits),
            huge_pages=spec.limits.huge_pages,
            leased=spec.leased,
            files=dict(spec.files),
            host_names=spec.host_names,
            host_pids=spec.host_pids,
            host_ipc=spec.host_ipc,
            sysctls=dict(spec.sysctls),
            own_network=spec.own_network,
            in_host_namespace=spec.in_host_namespace,
            user_ids=spec.user_ids,
        )

    async def guard_ports(self, pod: str, admissions: Sequence[request_parts.Admission]) -> None:
        # A spawner of 0.7.0 that could not be upgraded refuses the request, so the pod waits.
        await self._client.call("guard_ports", pod=pod, admissions=admissions)

    async def network_namespace(self, pod: str) -> int:
        return (await self._client.call("network", pod=pod))["given"][0]

    async def open_pod_file(self, pod: str, path: str) -> int | None:
        """Returns a descriptor to rewrite one of SandboxSpec.files, or None. Raises: RuntimeFailure."""
        fds = (await self._client.call("file", pod=pod, path=path))["given"]
        return fds[0] if fds else None

    async def close_sandbox(self, pod: str) -> None:
        await self._client.call("close", timeout_s=CLOSE_TIMEOUT_S, pod=pod)

    async def start(self, spec: ContainerSpec) -> RunningContainer:
        if spec.security is not None and spec.security.confined and self._isolation != "namespaces":
            raise RuntimeFailure(
                "this node cannot keep its files from a pod under Pod Security: its spawner has no namespaces"
            )
        view = spec.root.view
        if view is not None and (view["private"] or view["sockets"]) and not self._knows_views:
            raise RuntimeFailure(
                "cannot hide the node's private files: this node's spawner could not be upgraded: "
                "restart the machine"
            )
        if view is not None:
            self.on_view()
        populates = spec.docker is not None and spec.docker["populate"]
        try:
            reply = await self._client.call(
                "start",
                timeout_s=_POPULATING_START_TIMEOUT_S if populates else _START_TIMEOUT_S,
                container=spec.container,
                pod=spec.pod,
                argv=list(spec.argv),
                env=dict(spec.environment),
                cwd=spec.working_directory,
                log=spec.log_path,
                log_bytes_max=spec.log_bytes_max,
                log_files_max=spec.log_files_max,
                scratch=spec.scratch,
                limits=_limit_values(spec.limits),
                huge_pages=spec.limits.huge_pages,
                oom_score=spec.oom_score,
                stdin=spec.stdin,
                tty=spec.tty,
                hold_s=spec.hold_s,
                log_surplus_s=spec.log_surplus_s,
                mounts=[_mount_row(mount) for mount in spec.mounts],
                agent=self._agent_proc,
                beside=spec.target,
                base=spec.root.base,
                layers=spec.root.layers,
                shown=spec.root.shown,
                view=view,
                image_volumes=spec.root.image_volumes,
                security=_security_settings(spec.security) if spec.security is not None else None,
                docker=spec.docker,
                edits=spec.edits,
            )
        except RequestTimeout:
            # The container may still start, and this agent would not know of it.
            self._client.post("kill", container=spec.container)
            raise
        except RuntimeFailure as error:
            if str(error).endswith(_LEASE_OVER):
                raise LeaseOver(_LEASE_OVER) from None
            raise
        return RunningContainer(reply["pid"], reply["started_ns"], user=tuple(reply["user"]))

    async def hide(self, private: Mapping[str, int], sockets: Mapping[str, int]) -> None:
        """Hides the paths that are new since a container's start from it: see `ViewSettings`."""
        if self._knows_views:
            await self._client.call("hide", private=private, sockets=sockets)

    async def signal(self, container: str, number: int, grace_s: float = math.inf) -> None:
        await self._client.call("signal", container=container, signal=number, grace_s=grace_s)

    async def kill(self, container: str) -> None:
        await self._client.call("kill", container=container)

    def exits(self) -> AsyncIterator[Exit]:
        return self._client.exits()

    async def set_limits(self, name: str, limits: ResourceLimits) -> None:
        await self._client.call("limit", name=name, limits=_limit_values(limits))

    async def stats(self, pod: str = "", *, pods_only: bool = False) -> Mapping[str, ResourceUsage]:
        reply = await self._client.call("stats", pod=pod, pods_only=pods_only)
        return {name: ResourceUsage(*values) for name, values in reply["usage"].items()}

    async def cgroup_folders(self) -> Mapping[str, str]:
        return dict((await self._spawner_details())["folders"])

    async def process_id(self) -> int:
        return (await self._spawner_details())["pid"]

    async def _spawner_details(self) -> replies.StatsReply:
        # No pod has the name "-", so nothing is measured.
        return await self._client.call("stats", pod="-", pods_only=True)

    # -- commands and streams --------------------------------------------------------------------

    async def exec_sync(
        self, container: str, argv: Sequence[str], timeout_s: float, user: str = ""
    ) -> ExecResult:
        reply = await self._client.call(
            "execute",
            timeout_s=timeout_s + REQUEST_TIMEOUT_S,
            container=container,
            argv=list(argv),
            timeout_ms=max(1, int(timeout_s * 1000)),
            overrides=_overrides(CommandSettings(user, "", {}) if user else None),
        )
        return ExecResult(reply["code"], reply["output"], reply["timed_out"])

    async def exec(
        self,
        container: str,
        argv: Sequence[str],
        streams: CommandStreams,
        settings: CommandSettings | None = None,
    ) -> RunningCommand:
        reply = await self._client.call(
            "execute",
            container=container,
            argv=list(argv),
            streams={
                "stdin": streams.stdin,
                "tty": streams.tty,
                "rows": streams.rows,
                "columns": streams.columns,
            },
            overrides=_overrides(settings),
        )
        # "handle" is not from the spawner: `SpawnerClient` adds it to the reply.
        return reply["handle"]

    async def exec_detached(
        self, container: str, argv: Sequence[str], settings: CommandSettings | None = None
    ) -> None:
        await self._client.call(
            "execute",
            container=container,
            argv=list(argv),
            streams={"stdin": False, "tty": False, "rows": 0, "columns": 0},
            overrides=_overrides(settings),
            detached=True,
        )

    async def hang_up(self, command: str) -> None:
        await self._client.call("hang_up", command=command)

    async def attach(self, container: str) -> int:
        fds = (await self._client.call("attach", container=container))["given"]
        return fds[0] if fds else -1

    async def subscribe(self, container: str, *, closes_stdin: bool) -> OutputSubscription | None:
        try:
            reply = await self._client.call("subscribe", container=container, closes_stdin=closes_stdin)
        except RuntimeFailure as error:
            if error.errno == errno.ESRCH:
                return None
            raise
        log_end = reply["log_end"]
        return OutputSubscription(reply["given"][0], None if log_end is None else (log_end[0], log_end[1]))

    async def forward_signal(self, container: str, number: int) -> None:
        await self._client.call("forward_signal", container=container, signal=number)

    async def close_stdin(self, container: str) -> None:
        await self._client.call("end_input", container=container)

    # -- state and sockets that outlive the agent ------------------------------------------------

    def save_checkpoint(self, pod: str, checkpoint: str, recorded_exits: Sequence[str] = ()) -> None:
        self._client.post("remember", pod=pod, blob=checkpoint, settled=list(recorded_exits))

    async def delete_checkpoint(self, pod: str) -> None:
        await self._client.call("forget", pod=pod)

    async def recover(self) -> RecoveredState:
        # `try_users` makes the spawner test whether pods can have user namespaces.
        reply = await self._client.call("list", agent=self._agent_proc, try_users=True)
        self._knows_views = "views" in reply
        self._isolation = "namespaces" if reply["isolated"] else "host"
        self.stacks_layers = reply["stacks_layers"]
        why_no_apparmor = await asyncio.to_thread(apparmor.load_default)
        self.unsupported = UnsupportedFeatures(
            apparmor=why_no_apparmor, user_namespaces=reply["why_no_users"]
        )
        if reply["read_only"]:
            log.warning(
                "no overlayfs: containers without an image can only write to volumes, /tmp and /run",
                why=reply["read_only"],
            )
        self._cgroups = ControlGroups(
            reply["groups"], reply["groups_missing"], tuple(reply["groups_lacking"])
        )
        close_all(self._root_fds)
        self._root_fds = reply["given"]
        running: dict[str, RunningContainer] = {}
        exits: list[Exit] = []
        for state in reply["containers"]:
            if state["ended"]:
                exits.append(exit_of(state))
            else:
                running[state["container"]] = RunningContainer(
                    state["pid"],
                    state["started_ns"],
                    state["signalled"],
                    tuple(state["user"]),
                    has_view=self._knows_views and state["has_view"],
                    of_image=self._knows_views and state["of_image"],
                )
        pods = frozenset(reply["pods"])
        long_lease = LongLeaseState(**reply["long_lease"]) if reply["long_lease"] else None
        return RecoveredState(reply["records"], pods, running, tuple(exits), reply["lease_ns"], long_lease)

    async def pids(self, pods: set[str]) -> list[int]:
        """Returns the pids of these pods' running containers, whose names start with the pod's uid."""
        return [pid for name, pid in (await self._running_pids()).items() if name.partition("/")[0] in pods]

    async def proc_directory(self, container: str) -> str:
        return (await self.proc_directories()).get(container, "")

    async def proc_directories(self) -> dict[str, str]:
        running = await self._running_pids()
        return {name: f"{self.spawner_root}/proc/{pid}" for name, pid in running.items() if pid}

    async def _running_pids(self) -> dict[str, int]:
        reply = await self._client.call("list", agent="", try_users=False)
        close_all(reply["given"])
        return {state["container"]: state["pid"] for state in reply["containers"] if not state["ended"]}

    async def set_lease(self, until_ns: int) -> None:
        await self._client.call("lease", until_ns=until_ns)

    async def expect_absence(self, seconds: float) -> None:
        """Lets the containers outlive this agent for `seconds` more than `linger_s`."""
        await self._client.call("expect_absence", seconds=seconds)

    async def set_long_lease(self, state: LongLeaseState) -> None:
        await self._client.call("long_lease", lease=cast("requests.LongLease", state._asdict()))

    async def hold_locks(self, names: Collection[str], keeps_others: bool) -> set[str]:
        """Tries to take locks among the machine's nodes, and returns all that are held. Raises: OSError."""
        if self._is_outdated:
            from orchestra_agent.runtime.spawner.server import machine_locks

            kept = list(self._own_locks) if keeps_others else []
            return set(machine_locks.hold_only(self._own_locks, [*names, *kept]))
        try:
            reply = await self._client.call("hold_locks", names=list(names), keeps_others=keeps_others)
        except RuntimeFailure as error:
            raise OSError(str(error)) from None
        return set(reply["names"])

    async def hold_connection(self, fileno: Callable[[], int]) -> None:
        if self._is_outdated:
            return
        with socket.socket(fileno=(await self._client.call("hold_connection"))["given"][0]) as holder:
            if (fd := fileno()) >= 0:
                socket.send_fds(holder, [b"\0"], [fd])

    def pulse(self, *, has_session: bool) -> None:
        if not self._is_outdated:
            self._client.post("pulse", has_session=has_session)

    async def set_death_notice(
        self, host: str, port: int, call: bytes, hold_s: float, tls: Sequence[str] = ()
    ) -> None:
        await self._client.call(
            "bequeath", host=host, port=port, words=call.decode("latin-1"), stays_s=hold_s, tls=list(tls)
        )

    async def listen(self, host: str, port: int, protocol: str) -> socket.socket:
        """Returns a socket that the spawner holds too, so that it outlives the agent."""
        if self._is_outdated and protocol != "TCP":
            return await OwnSockets().listen(host, port, protocol)
        try:
            reply = await self._client.call("listen", host=host, port=port, protocol=protocol)
        except RuntimeLost as error:
            raise ConnectionResetError(str(error)) from None
        except RuntimeFailure as error:
            raise OSError(error.errno, os.strerror(error.errno) if error.errno else str(error)) from None
        return socket.socket(fileno=reply["given"][0])

    async def dns_sockets(
        self, host: str, offered: Sequence[int] = ()
    ) -> tuple[socket.socket, socket.socket]:
        """Returns the DNS server's UDP and TCP sockets, as in `DnsRequest`. Raises: OSError."""
        if self._is_outdated and offered:
            return socket.socket(fileno=os.dup(offered[0])), socket.socket(fileno=os.dup(offered[1]))
        try:
            udp, tcp = (await self._client.call("dns", host=host, descriptors=offered))["given"]
        except RuntimeFailure as error:
            raise OSError(f"no sockets for DNS: {error}") from None
        return socket.socket(fileno=udp), socket.socket(fileno=tcp)

    async def pod_socket(self, pod: str, path: Path) -> socket.socket:
        """Returns a pod's listening Unix socket, which outlives the agent. Raises: RuntimeFailure."""
        reply = await self._client.call("pod_socket", pod=pod, path=str(path))
        return socket.socket(fileno=reply["given"][0])

    async def close_others(self, places: Collection[tuple[str, int, str]]) -> None:
        """Makes the spawner close its sockets from `listen`, except those at these places."""
        kept = [each[:2] for each in places if each[2] == "TCP"] if self._is_outdated else list(places)
        with contextlib.suppress(RuntimeFailure):
            await self._client.call("keep_listening", places=kept)


def _mount_row(mount: VolumeMount) -> request_parts.MountRow:
    return (
        mount.source, mount.target, mount.read_only, mount.volume, mount.follows_host, mount.kind,
        mount.is_bidirectional, mount.is_recursive, mount.options,
    )  # fmt: skip


def _overrides(settings: CommandSettings | None) -> requests.CommandOverrides | None:
    if settings is None:
        return None
    return {"user": settings.user, "cwd": settings.working_directory, "env": dict(settings.environment)}


def _limit_values(limits: ResourceLimits) -> request_parts.LimitValues:
    values: dict[request_parts.LimitName, int] = {
        "cpu_request": limits.cpu_request,
        "cpu_limit": limits.cpu_limit,
        "memory": limits.memory,
        "pids": limits.pids,
    }
    if limits.swap:
        values["swap"] = limits.swap
    if limits.cpu_shares:
        values["cpu_shares"] = limits.cpu_shares
    if limits.swappiness is not None:
        values["swappiness"] = limits.swappiness
    return values


def _security_settings(security: Security) -> request_parts.SecuritySettings:
    return {
        "user": security.user,
        "group": security.group,
        "groups": security.groups,
        "named_groups": security.named_groups,
        "capabilities": security.capabilities,
        "privileged": security.privileged,
        "new_privileges": security.new_privileges,
        "read_only": security.read_only,
        "unmasked": security.unmasked,
        "seccomp": security.seccomp,
        "devices": security.devices,
        "image_user": security.image_user,
        "confined": security.confined,
        "keeps_groups": security.keeps_groups,
        "of_image": security.of_image,
        "apparmor": security.apparmor,
        "hides_accounts": security.hides_accounts,
        "is_ambient": security.is_ambient,
        "is_batch": security.is_batch,
        "group_names": security.group_names,
        "rlimits": security.rlimits,
        "cpus": security.cpus,
    }
