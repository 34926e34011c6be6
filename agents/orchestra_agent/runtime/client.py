"""Sends the agent's requests to the spawner, matches the replies to them, and receives the spawner's events.

The times `started_ns` and `exited_ns` are nanoseconds since the Unix epoch. The spawner is "lost" once the
connection has broken, a message could not be parsed, or `watch` has killed it. This client does not
reconnect.

No request times out while the spawner is silent, because it would still be carried out afterwards. The caller
waits until the spawner answers or is lost.

Most operations do what their names say. These are the others:

- `renew` upgrades the spawner: it executes another Orchestra version with execve(2), and keeps its children.
- `list` returns the spawner's pods and containers, so that a restarted agent can manage them again.
- `open` and `close` create and end a pod's sandbox. `network` returns a file descriptor of its network
  namespace. `file` returns one through which the agent can rewrite a pod's file, such as /etc/hosts.
- `attach` returns a descriptor of a container's standard input, and `end_input` closes that input.
  `subscribe` returns a pipe with its output.
- `remember` saves a pod's state in the spawner, so that it survives an agent restart. `forget` deletes that
  saved state.
- `limit` changes resource limits. `hang_up` ends a command whose client has disconnected.
- `lease` postpones the deadline at which the spawner kills the leased pods.
- `bequeath` stores a "death notice": a gRPC request that the spawner sends if the agent dies. It tells the
  control plane that the node's pods still run, and so need no replacements.
- `dns` returns the sockets for the agent's DNS server, and `listen` the listening socket for a Service's
  nodePort. `keep_listening` lists the nodePort sockets that are still needed; the spawner closes the others.
"""

from __future__ import annotations

import asyncio
import errno
import itertools
import json
import math
import os
from collections.abc import AsyncIterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Literal, Unpack, overload

from orchestra.aio.waiting import first_of
from orchestra.base.log import get_logger
from orchestra_agent.runtime.connection import FRAME_MAX, FrameConnection
from orchestra_agent.runtime.contract import Exit, RunningCommand, RuntimeFailure, RuntimeLost
from orchestra_agent.runtime.launcher import SpawnerFiles, clear_leftovers
from orchestra_agent.runtime.spawner.linux import syscalls
from orchestra_agent.runtime.spawner.linux.descriptors import close_all
from orchestra_agent.runtime.watch import SpawnerWatch

if TYPE_CHECKING:
    from orchestra_agent.runtime.spawner.protocol import replies, requests

    class _CommandReply(replies.ExecuteStreamingReply):
        """The spawner's reply, with the object that the client has created for the command."""

        handle: RunningCommand


log = get_logger("agent.runtime")

REQUEST_TIMEOUT_S = 30.0
# Killing containers can take a while on a machine that swaps.
CLOSE_TIMEOUT_S = 120.0
# How long to wait for the spawner to exit after it has closed the connection.
_REAP_TIMEOUT_S = 2.0
# The exit code of a container whose program could not be run.
_EXIT_CODE_NOT_RUN = 128


class RequestTimeout(RuntimeFailure):
    """The spawner answers, but has not completed this request in time. It may still do so."""


class SpawnerClient:
    """The client for one connection. A background task reads it, resolves replies and queues exits."""

    def __init__(self, connection: FrameConnection, files: SpawnerFiles, child: int = 0) -> None:
        # The spawner's pid if this process has started it, and so has to reap it; otherwise 0.
        self.child = child
        self._connection = connection
        self._files = files
        self.watch = SpawnerWatch(files, lambda: self.call("version", timeout_s=math.inf))
        # Request ids start at a random number, because replies to an earlier agent's requests may still come.
        self._ids = itertools.count(int.from_bytes(os.urandom(6), "big"))
        # The operation and the future reply of each unanswered request, by its id.
        self._pending: dict[int | None, tuple[str, asyncio.Future[replies.Reply]]] = {}
        self._timers: dict[int, asyncio.TimerHandle] = {}
        # The future exit code of each running `kubectl exec` command, by the id that the spawner gave it.
        self._commands: dict[str, asyncio.Future[int]] = {}
        # None means that the spawner is lost. The queue needs no size limit, as a container exits only once.
        self._exits: asyncio.Queue[Exit | None] = asyncio.Queue()
        # Whether the reply to `list` has arrived. Before that, errors that no caller awaits are ignored.
        self._has_list = False
        # Why the spawner is lost; "" while the connection works.
        self._why_lost = ""
        self._task = asyncio.get_running_loop().create_task(self._run(), name="spawner-client")

    # -- requests --------------------------------------------------------------------------------

    # The request and the reply of each operation. Only mypy reads these overloads.
    if TYPE_CHECKING:

        @overload
        async def call(
            self, op: Literal["hold_locks"], **fields: Unpack[requests.LocksRequest]
        ) -> replies.LocksReply: ...
        @overload
        async def call(self, op: Literal["hold_connection"]) -> replies.Reply: ...
        @overload
        async def call(self, op: Literal["version"], timeout_s: float = ...) -> replies.VersionReply: ...
        @overload
        async def call(
            self, op: Literal["renew"], **fields: Unpack[requests.RenewRequest]
        ) -> replies.Reply: ...
        @overload
        async def call(
            self, op: Literal["list"], **fields: Unpack[requests.ListRequest]
        ) -> replies.ListReply: ...
        @overload
        async def call(
            self, op: Literal["open"], **fields: Unpack[requests.OpenRequest]
        ) -> replies.Reply: ...
        @overload
        async def call(
            self,
            op: Literal["network", "close", "forget"],
            timeout_s: float = ...,
            **fields: Unpack[requests.PodRequest],
        ) -> replies.Reply: ...
        @overload
        async def call(
            self, op: Literal["file"], **fields: Unpack[requests.FileRequest]
        ) -> replies.Reply: ...
        @overload
        async def call(
            self, op: Literal["start"], timeout_s: float = ..., **fields: Unpack[requests.StartRequest]
        ) -> replies.StartReply: ...
        @overload
        async def call(
            self, op: Literal["kill", "attach", "end_input"], **fields: Unpack[requests.ContainerRequest]
        ) -> replies.Reply: ...
        @overload
        async def call(
            self, op: Literal["hide"], **fields: Unpack[requests.HideRequest]
        ) -> replies.Reply: ...
        @overload
        async def call(
            self, op: Literal["subscribe"], **fields: Unpack[requests.SubscribeRequest]
        ) -> replies.SubscribeReply: ...
        @overload
        async def call(
            self, op: Literal["signal"], **fields: Unpack[requests.StopRequest]
        ) -> replies.Reply: ...
        @overload
        async def call(
            self, op: Literal["forward_signal"], **fields: Unpack[requests.SignalRequest]
        ) -> replies.Reply: ...
        @overload
        async def call(
            self, op: Literal["limit"], **fields: Unpack[requests.LimitRequest]
        ) -> replies.Reply: ...
        @overload
        async def call(
            self, op: Literal["stats"], **fields: Unpack[requests.StatsRequest]
        ) -> replies.StatsReply: ...
        @overload
        async def call(
            self,
            op: Literal["execute"],
            timeout_s: float = ...,
            **fields: Unpack[requests.ExecuteSyncRequest],
        ) -> replies.ExecuteSyncReply: ...
        @overload
        async def call(
            self, op: Literal["execute"], **fields: Unpack[requests.ExecuteStreamingRequest]
        ) -> _CommandReply: ...
        @overload
        async def call(
            self, op: Literal["hang_up"], **fields: Unpack[requests.HangUpRequest]
        ) -> replies.Reply: ...
        @overload
        async def call(
            self, op: Literal["long_lease"], **fields: Unpack[requests.LongLeaseRequest]
        ) -> replies.Reply: ...
        @overload
        async def call(
            self, op: Literal["lease"], **fields: Unpack[requests.LeaseRequest]
        ) -> replies.Reply: ...
        @overload
        async def call(
            self, op: Literal["expect_absence"], **fields: Unpack[requests.AbsenceRequest]
        ) -> replies.Reply: ...
        @overload
        async def call(
            self, op: Literal["bequeath"], **fields: Unpack[requests.DeathNoticeRequest]
        ) -> replies.DeathNoticeReply: ...
        @overload
        async def call(
            self, op: Literal["pod_socket"], **fields: Unpack[requests.PodSocketRequest]
        ) -> replies.Reply: ...
        @overload
        async def call(
            self, op: Literal["dns"], *, descriptors: Sequence[int], **fields: Unpack[requests.DnsRequest]
        ) -> replies.Reply: ...
        @overload
        async def call(
            self, op: Literal["guard_ports"], **fields: Unpack[requests.GuardPortsRequest]
        ) -> replies.Reply: ...
        @overload
        async def call(
            self, op: Literal["listen"], **fields: Unpack[requests.ListenRequest]
        ) -> replies.Reply: ...
        @overload
        async def call(
            self, op: Literal["keep_listening"], **fields: Unpack[requests.KeepListeningRequest]
        ) -> replies.Reply: ...

    async def call(
        self,
        op: str,
        timeout_s: float = REQUEST_TIMEOUT_S,
        *,
        descriptors: Sequence[int] = (),
        **fields: object,
    ) -> replies.Reply:
        """Sends a request and returns its reply. Raises: RuntimeLost, RequestTimeout, RuntimeFailure."""
        if self._why_lost:
            raise RuntimeLost(self._why_lost)
        request_id = next(self._ids)
        future: asyncio.Future[replies.Reply] = asyncio.get_running_loop().create_future()
        self._pending[request_id] = (op, future)
        self._start_timer(request_id, timeout_s)
        try:
            self._send(request_id, op, fields, descriptors)
            return await future
        finally:
            self._pending.pop(request_id, None)
            self._timers.pop(request_id).cancel()

    def _start_timer(self, request_id: int, timeout_s: float) -> None:
        loop = asyncio.get_running_loop()
        self._timers[request_id] = loop.call_later(
            timeout_s, self._on_timeout, request_id, timeout_s, loop.time()
        )

    def _on_timeout(self, request_id: int, timeout_s: float, began: float) -> None:
        op, future = self._pending.get(request_id, ("", None))
        if future is None or future.done():
            return
        if self.watch.problem or self.watch.overdue_at > began:
            self._start_timer(request_id, timeout_s)
        else:
            future.set_exception(RequestTimeout(f"the spawner did not answer {op} within {timeout_s:g} s"))

    if TYPE_CHECKING:

        @overload
        def post(self, op: Literal["kill"], **fields: Unpack[requests.ContainerRequest]) -> None: ...
        @overload
        def post(self, op: Literal["pulse"], **fields: Unpack[requests.PulseRequest]) -> None: ...
        @overload
        def post(self, op: Literal["remember"], **fields: Unpack[requests.RememberRequest]) -> None: ...

    def post(self, op: str, **fields: object) -> None:
        """Sends a request that gets no reply. The spawner handles requests in order."""
        if not self._why_lost:
            self._send(None, op, fields)

    def _send(
        self, request_id: int | None, op: str, fields: Mapping[str, object], descriptors: Sequence[int] = ()
    ) -> None:
        envelope: requests.Envelope = {"op": op, "id": request_id}
        frame = json.dumps({**envelope, **fields}).encode()
        if len(frame) > FRAME_MAX:
            raise RuntimeFailure("command and environment together are larger than 8 MiB")
        self._connection.write(frame, descriptors)

    async def exits(self) -> AsyncIterator[Exit]:
        """Yields the exit of each container. Raises: RuntimeLost when the spawner is lost."""
        while True:
            container_exit = await self._exits.get()
            if container_exit is None:
                raise RuntimeLost(self._why_lost)
            yield container_exit

    # -- messages from the spawner ---------------------------------------------------------------

    async def _run(self) -> None:
        try:
            await first_of(self._read(), self.watch.run())
        except RuntimeLost:
            # `_read` has ended the watch's ping.
            return
        except Exception as error:  # noqa: BLE001 - the agent must learn that nobody reads any more
            log.error("the connection to the spawner has failed", error)
            self._mark_lost(f"the connection to the spawner has failed ({error!r})")
        if self.watch.has_killed:
            self._mark_lost(f"{self.watch.problem}, so it was killed")

    async def _read(self) -> None:
        try:
            while True:
                message = json.loads(await self._connection.read())
                self.watch.heard()
                header: replies.Header = message
                header = {"event": "", "given": 0, **header}
                if header["event"] == "exit":
                    self._exits.put_nowait(exit_of(message))
                elif header["event"] == "command":  # A command has exited.
                    self._on_command_exit(message)
                else:
                    self._on_reply(header, message)
        except OSError as error:
            self._mark_lost(f"the spawner is gone ({error})")
        except (ValueError, KeyError) as error:
            self._mark_lost(f"the spawner sent a message that this agent does not understand ({error!r})")

    def _on_command_exit(self, event: replies.CommandEvent) -> None:
        exit_code = self._commands.pop(event["command"], None)
        if exit_code is not None and not exit_code.done():
            exit_code.set_result(event["code"])

    def _on_reply(self, header: replies.Header, message: Any) -> None:
        """Passes a reply to its caller. `message` is parsed JSON, whose type depends on the request."""
        reply: replies.Reply = message
        # On the wire, `given` is the number of file descriptors that came with the reply. The caller gets the
        # descriptors themselves under that key.
        fd_count = header["given"] or 0
        fds = reply["given"] = self._connection.take_descriptors() if fd_count else []
        op, future = self._pending.pop(header["id"], ("", None))
        if future is None and self._has_list and not reply["ok"]:
            self._on_unexpected_error(message)
        if op == "list" and reply["ok"]:
            self._has_list = True
        if future is None or future.done():
            # The caller has timed out or was cancelled, or an earlier agent has sent the request.
            close_all(fds)
            return
        if not reply["ok"]:
            future.set_exception(_failure_of(message))
            return
        if len(fds) < fd_count:
            close_all(fds)
            future.set_exception(
                RuntimeFailure("the agent has too many open files: raise ulimit -n", errno.EMFILE)
            )
            return
        # Only a streaming `execute` returns descriptors. Its command still runs, and its exit comes later.
        if op == "execute" and fds:
            self._register_command(message)
        future.set_result(reply)

    def _on_unexpected_error(self, reply: replies.ProcessErrorReply) -> None:
        """Reports a failed start that no caller waits for as an exit.

        This happens if the agent has restarted while the spawner was starting a container. The reply to
        `list` has shown the container as running, so without an exit the agent would go on believing that.
        """
        # The reply may be a plain ErrorReply, which lacks the key "container".
        reply = {"container": "", **reply}
        if reply["container"]:
            self._exits.put_nowait(_failed_start(reply))

    def _register_command(self, reply: _CommandReply) -> None:
        # This cannot wait until the caller runs, because the next message may be the command's exit.
        exit_code = asyncio.get_running_loop().create_future()
        self._commands[reply["command"]] = exit_code
        reply["handle"] = RunningCommand(reply["command"], tuple(reply["given"]), exit_code)

    def _mark_lost(self, why: str) -> None:
        """Fails every pending request and command, and all later ones, with RuntimeLost."""
        self._why_lost = why
        futures: list[asyncio.Future[replies.Reply] | asyncio.Future[int]]
        futures = [future for _, future in self._pending.values()]
        futures += self._commands.values()
        for future in futures:
            if not future.done():
                future.set_exception(RuntimeLost(why))
                # Marks the exception as retrieved: a command's exit code may have no waiter.
                future.exception()
        self._pending.clear()
        self._commands.clear()
        self._exits.put_nowait(None)

    # -- closing ---------------------------------------------------------------------------------

    async def close(self, *, stop: bool) -> None:
        """Closes the connection. With `stop`, first ends every container and the spawner."""
        if stop and not self._why_lost:
            self.watch.is_ending = True
            self._send(None, "shutdown", {})
            await asyncio.wait([self._task], timeout=CLOSE_TIMEOUT_S)
        self._task.cancel()
        await asyncio.wait([self._task])
        self._connection.close()
        if self.watch.has_killed:
            await asyncio.to_thread(clear_leftovers, self._files.directory)
        if self.child and self._why_lost:
            await _reap(self.child)
            self.child = 0


async def _reap(child: int) -> None:
    """Waits up to 2 s for the spawner to exit. It lives on if it has only dropped this connection."""
    ended = asyncio.Event()
    loop = asyncio.get_running_loop()
    fd = syscalls.pidfd_open(child)
    loop.add_reader(fd, ended.set)
    try:
        async with asyncio.timeout(_REAP_TIMEOUT_S):
            await ended.wait()
        await asyncio.to_thread(os.waitpid, child, 0)
    except (TimeoutError, ChildProcessError):
        log.warning("the spawner has closed the connection but still runs", pid=child)
    finally:
        loop.remove_reader(fd)
        os.close(fd)


def _failure_of(reply: replies.ErrorReply) -> RuntimeFailure:
    # "stage" is the step that has failed, such as "volumes" or "exec".
    reply = {"errno": 0, "stage": "", **reply}
    return RuntimeFailure(reply["error"], reply["errno"], reply["stage"])


def _failed_start(reply: replies.ProcessErrorReply) -> Exit:
    why = f"{reply['stage']}: {reply['error']}"
    started_ns = reply["started_ns"]
    return Exit(
        reply["container"],
        reply["pod"],
        code=_EXIT_CODE_NOT_RUN,
        signal=0,
        started_ns=started_ns,
        exited_ns=started_ns,
        message=why,
    )


def exit_of(state: replies.ContainerRecord) -> Exit:
    """Converts the spawner's description of a container that has ended."""
    return Exit(
        state["container"],
        state["pod"],
        state["code"],
        state["signal"],
        state["started_ns"],
        state["exited_ns"],
        oom_killed=state["oom_killed"],
        user=tuple(state["user"]),
    )
