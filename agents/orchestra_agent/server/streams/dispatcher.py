"""Dispatches the streams that a node serves: logs, exec, attach, port-forward, image commands, volume copies.

The agent needs no connections from masters. For each client, the master sends a request over the session. The
agent then opens a new gRPC call with that request's id, and the master connects this call to the client.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any

from orchestra.aio.rpc.contract import Call, CallError
from orchestra.aio.rpc.metadata import OPEN_STREAM_ID
from orchestra.aio.waiting import spawn
from orchestra.base.errors import OrchestraError
from orchestra.base.log import get_logger
from orchestra.objects.pods.isolation import COPY_COMMAND
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import api_v1_logs_pb2 as api
from orchestra.pb import streams_v1_pb2 as streams
from orchestra_agent.images.contract import Images
from orchestra_agent.pods.context import WorkerContext
from orchestra_agent.server.streams.call import StreamCall

if TYPE_CHECKING:
    from orchestra.pb.agent_v1_pb2_grpc import AgentsAsyncStub
    from orchestra_agent.pods.worker import PodWorker

log = get_logger("agent.streams")

# The limit on concurrent streams, apart from those that MASTERS_STREAMS_MAX counts.
STREAMS_MAX = 256
# A master can reach webhooks and aggregated API servers through a port-forward stream of a node. The request
# for such a stream has `for_master` set. This is the limit on those streams.
MASTERS_STREAMS_MAX = 2048


class StreamServer:
    """Runs a task for each stream.

    `find_worker` returns the worker for a pod's uid, or None. `send_page` answers a request for a page of the
    kubelet's API. `execute_fault` answers an encoded command about a fault, and `copy_volume` runs an
    encoded command that copies a volume.
    """

    def __init__(
        self,
        find_worker: Callable[[str], PodWorker | None],
        images: Images,
        context: Callable[[], WorkerContext],
        send_page: Callable[[StreamCall, streams.KubeletRequest], Awaitable[None]],
        execute_fault: Callable[[bytes], Awaitable[bytes]],
        copy_volume: Callable[
            [StreamCall, bytes, WorkerContext, Callable[[str], PodWorker]], Awaitable[None]
        ],
    ) -> None:
        self._copy_volume = copy_volume
        self._execute_fault = execute_fault
        self._send_page = send_page
        self._images = images
        self._context = context
        self._find_worker = find_worker
        # All tasks by stream id, and the subset whose requests have `for_master` set.
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._master_tasks: set[asyncio.Task[None]] = set()

    @property
    def is_busy(self) -> bool:
        """Whether a stream is open."""
        return bool(self._tasks)

    def handle(self, message: wire.MasterMessage, stub: AgentsAsyncStub) -> None:
        """Handles an OpenLog, OpenStream or CloseStream."""
        if message.HasField("close_stream"):
            ended = self._tasks.get(message.close_stream.id)
            if ended is not None:
                ended.cancel()
            return
        id_ = message.open_log.id if message.HasField("open_log") else message.open_stream.id
        task = spawn(self._run_stream(id_, message, stub), "stream")
        self._tasks[id_] = task
        task.add_done_callback(lambda _: self._tasks.pop(id_, None))
        if message.open_stream.request.port.for_master:
            self._master_tasks.add(task)
            task.add_done_callback(self._master_tasks.discard)

    async def close(self) -> None:
        """Ends every stream."""
        tasks = list(self._tasks.values())
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def _run_stream(self, id_: str, message: wire.MasterMessage, stub: Any) -> None:
        """Opens the call to the master, serves the stream on it, and sends the final status."""
        is_log = message.HasField("open_log")
        method = stub.PushLog if is_log else stub.PushStream
        grpc_call: Call = method(metadata=((OPEN_STREAM_ID, id_),))
        task = asyncio.current_task()

        # Cancel the task when the call ends. It would not notice the end while it waits for container output.
        def cancel(_: object) -> None:
            if task is not None:
                task.cancel()

        grpc_call.add_done_callback(cancel)
        call = StreamCall(grpc_call)
        try:
            error_text = ""
            try:
                await self._serve(message, grpc_call, call)
            except OrchestraError as failure:
                error_text = str(failure)
            end = streams.StreamEnd(error=error_text)
            await grpc_call.write(api.LogChunk(end=end) if is_log else streams.StreamOutput(end=end))
            await grpc_call.done_writing()
            # The master closes the call when the client has read everything.
            await grpc_call.code()
        except asyncio.CancelledError:
            if not grpc_call.done():
                grpc_call.cancel()
        except Exception as error:  # noqa: BLE001 - Nothing awaits this task, so its errors are logged here.
            if grpc_call.done() or isinstance(error, CallError):
                log.debug("the client of a stream has gone", why=error)
            else:
                log.error("a stream failed", error)
                grpc_call.cancel()
        finally:
            await call.close()

    async def _serve(self, message: wire.MasterMessage, grpc_call: Call, call: StreamCall) -> None:
        """Serves one request of the master, by passing it to the module for its kind of stream.

        Each of these modules is loaded at its first use, which keeps an idle agent small.
        Raises: OrchestraError, whose text the client gets.
        """
        if message.open_stream.request.port.for_master:
            if len(self._master_tasks) > MASTERS_STREAMS_MAX:
                raise OrchestraError(
                    f"the masters have {MASTERS_STREAMS_MAX} connections to this node already"
                )
        elif len(self._tasks) - len(self._master_tasks) > STREAMS_MAX:
            raise OrchestraError(
                f"this node serves {STREAMS_MAX} logs, commands and connections already: close some"
            )
        if message.HasField("open_log"):
            from orchestra_agent.server.streams.logs import push_log

            await push_log(
                grpc_call, message.open_log, self._find_worker(message.open_log.uid), self._context()
            )
            return
        if message.open_stream.HasField("images"):
            from orchestra_agent.server.streams import image_commands

            context = self._context()
            # With --images=ignore, the agent refuses to pull images. "" allows pulls.
            pull_refusal = context.why_no_images if context.settings.ignores_images else ""
            await image_commands.run_command(call, message.open_stream.images, self._images, pull_refusal)
            return
        # `copy` is a serialized command for a volume copy, and is empty for other streams.
        if message.open_stream.copy:
            await self._copy_volume(call, message.open_stream.copy, self._context(), self._pod)
            return
        if message.open_stream.HasField("fault"):
            await call.send(data=await self._execute_fault(message.open_stream.fault))
            return
        request = message.open_stream.request
        if request.HasField("kubelet"):
            await self._send_page(call, request.kubelet)
        elif request.HasField("port"):
            from orchestra_agent.server.streams.port_forward import connect_node_port, connect_port

            # `port.node` is this node's name for a port of the node itself, and "" for a port of a pod.
            if request.port.node:
                await connect_node_port(call, self._context().node.address, request.port.port)
            else:
                await connect_port(call, request, self._pod(message.open_stream.uid))
        elif request.HasField("attach"):
            from orchestra_agent.server.streams.attach import attach

            await attach(call, request, self._pod(message.open_stream.uid))
        elif request.exec.command[:1] == [COPY_COMMAND]:
            from orchestra_agent.server.streams.file_copies import copy_files

            await copy_files(call, request, self._pod(message.open_stream.uid))
        else:
            from orchestra_agent.server.streams.exec import run_command

            await run_command(call, request, self._pod(message.open_stream.uid))

    def _pod(self, uid: str) -> PodWorker:
        worker = self._find_worker(uid)
        if worker is None:
            raise OrchestraError("the pod is not on this node any more")
        return worker
