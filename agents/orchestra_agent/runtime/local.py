"""The Runtime on this machine, through the node's spawner process.

With and without namespaces the code is the same: the spawner leaves out what the machine does not allow.
"""

import asyncio
import contextlib
import os
import socket
from collections.abc import AsyncIterator, Collection, Mapping, Sequence
from pathlib import Path

from orchestra.base.log import get_logger
from orchestra_agent.runtime import apparmor
from orchestra_agent.runtime.client import (
    CLOSE_TIMEOUT_S,
    REQUEST_TIMEOUT_S,
    RequestTimeout,
    SpawnerClient,
    exit_of,
)
from orchestra_agent.runtime.connection import SpawnerConnection
from orchestra_agent.runtime.contract import (
    Command,
    CommandResult,
    CommandStreams,
    ContainerSpec,
    ControlGroups,
    Exit,
    Lacks,
    Limits,
    Recovered,
    RunningContainer,
    RuntimeFailure,
    RuntimeLost,
    SandboxSpec,
    Usage,
    VolumeMount,
    fields_of,
)
from orchestra_agent.runtime.launcher import SpawnerFiles, clear_leftovers, spawner_program, start_spawner
from orchestra_agent.runtime.listening_sockets import OwnSockets
from orchestra_agent.runtime.spawner.descriptors import close_all
from orchestra_agent.runtime.spawner.syscalls import is_host_root

log = get_logger("agent.runtime")

_START_TIMEOUT_S = REQUEST_TIMEOUT_S
_OLD_SPAWNER = "this node's spawner could not be upgraded: restart the machine"


class LocalRuntime:
    """Implements Runtime by requests to the spawner. It is also the node-port proxy's SocketProvider."""

    def __init__(self, client: SpawnerClient) -> None:
        self._client = client
        self._isolation = "host"
        self.stacks_layers = False
        self.lacks = Lacks()
        self._cgroups = ControlGroups()
        self._confines = self._propagates = False
        # Where the spawner finds the node's mounts as they are now. It takes root to enter their namespace.
        self._agent = os.path.realpath("/proc/self") if is_host_root() else ""
        # The spawner's root directory and mount namespace, if it has one of its own.
        self._root_fds: list[int] = []

    @classmethod
    async def open(cls, data_dir: Path, runtime: str = "auto", linger_s: float = -1.0) -> "LocalRuntime":
        """Connects to the data directory's spawner. If none lives, kills a dead one's processes and
        starts one.

        runtime: `auto`, `host` or `namespaces`. linger_s: how long a spawner without an agent keeps its
        containers; negative: without limit.
        Raises: RuntimeFailure when the machine does not allow what is asked for.
        """
        data_dir.mkdir(parents=True, exist_ok=True)
        while (living := await cls.connect(data_dir)) is not None:
            try:
                upgraded = await living._upgraded(data_dir)
            except RuntimeLost as error:
                # It was ending: its socket exists a moment longer.
                log.warning("the spawner has just ended", why=error)
                await living.close(stop=False)
                continue
            if upgraded is None:
                break
            return upgraded
        cleared = await asyncio.to_thread(clear_leftovers, data_dir)
        if cleared:
            log.warning("killed processes that a dead spawner left", processes=cleared)
        child, connection = await asyncio.to_thread(start_spawner, SpawnerFiles(data_dir), runtime, linger_s)
        return cls(SpawnerClient(SpawnerConnection(connection), child))

    @classmethod
    async def connect(cls, data_dir: Path) -> "LocalRuntime | None":
        """Connects to a living spawner of the data directory, None if there is none."""
        if not data_dir.is_dir():
            return None
        connection = SpawnerFiles(data_dir).connect()
        return None if connection is None else cls(SpawnerClient(SpawnerConnection(connection)))

    async def _upgraded(self, data_dir: Path) -> "LocalRuntime | None":
        """The spawner with this agent's version of the code. Containers run on.

        None: it is older than 0.3.0 and cannot be upgraded, so it was ended with its containers.
        """
        program = await asyncio.to_thread(spawner_program)
        try:
            build = (await self._client.call("version"))["build"]
        except RuntimeLost:
            raise
        except RuntimeFailure as error:
            log.warning("the spawner is too old to be upgraded: its containers are restarted", why=error)
            await self.close(stop=True)
            return None
        if build == program[-1]:
            return self
        try:
            await self._client.call("renew", program=program)
        except RuntimeLost:
            # The connection ends with the older code.
            await self.close(stop=False)
        except RuntimeFailure as error:
            log.warning("the spawner could not be upgraded and keeps its older code", why=error)
            return self
        upgraded = await self.connect(data_dir)
        if upgraded is None:
            raise RuntimeLost("the spawner ended when a newer version took its place: see spawner.log")
        log.info("upgraded the spawner; its containers run on")
        return upgraded

    async def close(self, *, stop: bool) -> None:
        """Ends the connection. stop: ends every container and the spawner first."""
        await self._client.close(stop=stop)
        close_all(self._root_fds)
        self._root_fds = []

    @property
    def spawner_pid(self) -> int:
        """The spawner's pid if this process started it, otherwise 0."""
        return self._client.child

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
        if spec.user_ids and self.lacks.user_namespaces:
            raise RuntimeFailure(
                f"cannot make a user namespace for hostUsers: false: {self.lacks.user_namespaces}"
            )
        await self._client.call(
            "open",
            pod=spec.pod,
            hostname=spec.hostname,
            share_pids=spec.share_pids,
            tmpfs=[list(item) for item in spec.memory_volumes],
            limits=spec.limits.as_dict(),
            leased=spec.leased,
            files=dict(spec.files),
            host_names=spec.host_names,
            host_pids=spec.host_pids,
            host_ipc=spec.host_ipc,
            sysctls=dict(spec.sysctls),
            own_network=spec.own_network,
            user_ids=spec.user_ids,
        )

    async def network_namespace(self, pod: str) -> int:
        namespace: int = (await self._client.call("network", pod=pod))["given"][0]
        return namespace

    async def open_pod_file(self, pod: str, path: str) -> int | None:
        """A descriptor to change one of SandboxSpec.files; None if there is none. Raises: RuntimeFailure."""
        given: list[int] = (await self._client.call("file", pod=pod, path=path)).get("given", [])
        return given[0] if given else None

    async def close_sandbox(self, pod: str) -> None:
        await self._client.call("close", timeout_s=CLOSE_TIMEOUT_S, pod=pod)

    async def start(self, spec: ContainerSpec) -> RunningContainer:
        if spec.security is not None and spec.security.confined and not self._confines:
            raise RuntimeFailure(
                "this node cannot keep its files from a pod under Pod Security: its spawner has no "
                "namespaces, or could not be upgraded"
            )
        try:
            reply = await self._client.call(
                "start",
                timeout_s=_START_TIMEOUT_S,
                container=spec.container,
                pod=spec.pod,
                argv=list(spec.argv),
                env=dict(spec.environment),
                cwd=spec.working_directory,
                log=spec.log_path,
                log_bytes_max=spec.log_bytes_max,
                log_files_max=spec.log_files_max,
                scratch=spec.scratch,
                limits=spec.limits.as_dict(),
                oom_score=spec.oom_score,
                stdin=spec.stdin,
                tty=spec.tty,
                mounts=[self._row_of(mount) for mount in spec.mounts],
                agent=self._agent,
                beside=spec.target,
                base=spec.root.base,
                layers=spec.root.layers,
                shown=spec.root.shown,
                image_volumes=spec.root.image_volumes,
                security=fields_of(spec.security) if spec.security is not None else None,
            )
        except RequestTimeout:
            # The container may still start, and this agent would not know of it.
            self._client.post("kill", container=spec.container)
            raise
        return RunningContainer(reply["pid"], reply["started_ns"], user=tuple(reply.get("user", ())))

    def _row_of(self, mount: VolumeMount) -> list[object]:
        """A mount in a request. A spawner that could not be upgraded knows only the first fields."""
        row: list[object] = [mount.source, mount.target, mount.read_only, mount.volume, mount.follows_host]
        if self._propagates:
            return [*row, mount.kind, mount.is_bidirectional, mount.is_recursive, mount.options]
        if mount.is_bidirectional or mount.options:
            raise RuntimeFailure(
                f"this node cannot mount {mount.target} that way: its spawner could not be upgraded"
            )
        return row

    async def signal(self, container: str, number: int) -> None:
        await self._client.call("signal", container=container, signal=number)

    async def kill(self, container: str) -> None:
        await self._client.call("kill", container=container)

    def exits(self) -> AsyncIterator[Exit]:
        return self._client.exits()

    async def set_limits(self, name: str, limits: Limits) -> None:
        await self._client.call("limit", name=name, limits=limits.as_dict())

    async def stats(self, pod: str = "") -> Mapping[str, Usage]:
        reply = await self._client.call("stats", pod=pod)
        return {name: Usage(*found) for name, found in reply["usage"].items()}

    async def cgroup_folders(self) -> Mapping[str, str]:
        # No pod has this name, so that nothing is measured.
        return dict((await self._client.call("stats", pod="-")).get("folders", {}))

    async def process_id(self) -> int:
        return int((await self._client.call("stats", pod="-")).get("pid", 0))

    # -- commands and streams --------------------------------------------------------------------

    async def exec_sync(self, container: str, argv: Sequence[str], timeout_s: float) -> CommandResult:
        reply = await self._client.call(
            "execute",
            timeout_s=timeout_s + REQUEST_TIMEOUT_S,
            container=container,
            argv=list(argv),
            timeout_ms=max(1, int(timeout_s * 1000)),
        )
        return CommandResult(reply["code"], reply["output"], reply["timed_out"])

    async def exec(self, container: str, argv: Sequence[str], streams: CommandStreams) -> Command:
        reply = await self._client.call(
            "execute", container=container, argv=list(argv), streams=fields_of(streams)
        )
        made: Command = reply["made"]
        return made

    async def hang_up(self, command: str) -> None:
        await self._client.call("hang_up", command=command)

    async def attach(self, container: str) -> int:
        reply = await self._client.call("attach", container=container)
        return next(iter(reply.get("given", ())), -1)

    async def close_stdin(self, container: str) -> None:
        await self._client.call("end_input", container=container)

    # -- what outlives the agent -----------------------------------------------------------------

    def save_checkpoint(self, pod: str, checkpoint: str, settled: Sequence[str] = ()) -> None:
        self._client.post("remember", pod=pod, blob=checkpoint, settled=list(settled))

    async def delete_checkpoint(self, pod: str) -> None:
        await self._client.call("forget", pod=pod)

    async def recover(self) -> Recovered:
        reply = await self._client.call("list", agent=self._agent, try_users=True)
        self._propagates = reply.get("propagates", False)
        self._isolation = "namespaces" if reply["isolated"] else "host"
        self._confines = reply.get("confines", False)
        self.stacks_layers = reply.get("stacks_layers", False)
        no_apparmor = await asyncio.to_thread(apparmor.load_default)
        self.lacks = Lacks(
            apparmor=no_apparmor or ("" if reply.get("apparmor") else _OLD_SPAWNER),
            user_namespaces=reply.get("why_no_users", _OLD_SPAWNER),
        )
        if reply.get("read_only"):
            log.warning(
                "no overlayfs: containers without an image can only write to volumes, /tmp and /run",
                why=reply["read_only"],
            )
        version = reply.get("groups", 0)
        # A spawner that could not be upgraded may leave out these fields.
        missing = reply.get("groups_lacking", () if version else ("memory", "cpu", "pids"))
        self._cgroups = ControlGroups(version, reply.get("groups_missing", "not asked for"), tuple(missing))
        close_all(self._root_fds)
        self._root_fds = reply["given"]
        running: dict[str, RunningContainer] = {}
        exits: list[Exit] = []
        for found in reply["containers"]:
            if found["ended"]:
                exits.append(exit_of(found))
            else:
                signalled = found.get("signalled", False)
                running[found["container"]] = RunningContainer(
                    found["pid"], found["started_ns"], signalled, tuple(found.get("user", ()))
                )
        pods = frozenset(reply["pods"])
        return Recovered(reply["records"], pods, running, tuple(exits), reply.get("lease_ns", 0))

    async def pids(self, pods: set[str]) -> list[int]:
        reply = await self._client.call("list")
        close_all(reply["given"])
        running = (found for found in reply["containers"] if not found["ended"])
        return [found["pid"] for found in running if found["container"].partition("/")[0] in pods]

    async def set_lease(self, until_ns: int) -> None:
        await self._client.call("lease", until_ns=until_ns)

    async def set_death_notice(
        self, host: str, port: int, call: bytes, hold_s: float, tls: Sequence[str] = ()
    ) -> bool:
        reply = await self._client.call(
            "bequeath", host=host, port=port, words=call.decode("latin-1"), stays_s=hold_s, tls=list(tls)
        )
        return bool(reply.get("stays"))

    async def listen(self, host: str, port: int) -> socket.socket:
        """Returns a listening socket that the spawner holds too, so that it outlives the agent."""
        try:
            reply = await self._client.call("listen", host=host, port=port)
        except RuntimeLost as error:
            raise ConnectionResetError(str(error)) from None
        except RuntimeFailure as error:
            if error.errno:
                raise OSError(error.errno, os.strerror(error.errno)) from None
            # A spawner that could not be upgraded does not know this request.
            return await OwnSockets().listen(host, port)
        return socket.socket(fileno=reply["given"][0])

    async def dns_sockets(self, host: str) -> tuple[socket.socket, socket.socket]:
        """A UDP and a listening TCP socket at an address, the same for every agent. Raises: OSError."""
        try:
            udp, tcp = (await self._client.call("dns", host=host))["given"]
        except RuntimeFailure as error:
            raise OSError(f"no sockets for DNS: {error}") from None
        return socket.socket(fileno=udp), socket.socket(fileno=tcp)

    async def close_others(self, places: Collection[tuple[str, int]]) -> None:
        """Has the spawner close its listening sockets, except the ones at `places`."""
        with contextlib.suppress(RuntimeFailure):
            await self._client.call("keep_listening", places=[list(place) for place in places])
