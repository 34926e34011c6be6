"""The methods of `Client` that reach pods: logs, evict, exec, attach, port-forward, and scaling up from zero.

Most return an `Exchange`, a bidirectional byte stream that is opened with `async with`.
"""

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from orchestra.aio.rpc.services import stub
from orchestra.client.connection import Connection
from orchestra.client.exchange import Exchange
from orchestra.client.forward import PortForward
from orchestra.client.streams import LogStream
from orchestra.pb import api_v1_pb2 as api
from orchestra.pb import core, meta, policy
from orchestra.pb import streams_v1_pb2 as streams

if TYPE_CHECKING:
    from orchestra.pb.drains_v1_pb2 import DrainProgress, DrainRequest


class PodCalls:
    """A mixin that adds the pod methods to `Client`, which sets `_connection`."""

    _connection: Connection

    async def evict(
        self,
        namespace: str,
        pod: str,
        *,
        grace_seconds: int | None = None,
        uid: str | None = None,
        dry_run: bool = False,
        timeout: float | None = None,
    ) -> tuple[core.Pod, bool]:
        """Deletes a pod if its PodDisruptionBudgets allow that.

        Returns the pod's last state, and True if the object was removed, or False if it is still terminating.

        Raises: TooManyRequests while a budget forbids it; NotFound; PreconditionFailed if the pod's uid is
        not `uid`.
        """
        options = meta.DeleteOptions(
            gracePeriodSeconds=grace_seconds,
            preconditions=meta.Preconditions(uid=uid),
            dryRun=["All"] if dry_run else [],
        )
        request = policy.Eviction(
            metadata=meta.ObjectMeta(namespace=namespace, name=pod), deleteOptions=options
        )
        answer = await self._connection.unary(
            lambda stubs: stubs.objects.Evict, request, write=True, timeout=timeout
        )
        return answer.object.pod, answer.removed

    async def drain_step(self, request: "DrainRequest", *, timeout: float | None = None) -> "DrainProgress":
        """Takes one step of a drain (see drains_v1.proto). Raises: NotSupported with masters up to 0.7.0."""
        from orchestra.pb import drains_v1_pb2

        service = drains_v1_pb2.DESCRIPTOR.services_by_name["Drains"]
        progress: DrainProgress = await self._connection.unary(
            lambda endpoint: stub(endpoint.channel, service, endpoint.metadata).Step,
            request,
            write=True,
            timeout=timeout,
        )
        return progress

    def exec(
        self,
        namespace: str,
        pod: str,
        command: Sequence[str],
        *,
        container: str = "",
        stdin: bool = False,
        tty: bool = False,
        size: tuple[int, int] = (0, 0),
        user: str = "",
        working_dir: str = "",
        env: Mapping[str, str] | None = None,
        keep_running: bool = False,
        detach: bool = False,
    ) -> Exchange:
        """Runs a command inside a running container.

            async with client.exec("default", "web-1", ["date"]) as command:
                print((await command.communicate()).stdout)

        container: may be left out if the pod has only one.
        stdin: the command reads the data passed to `Exchange.send`.
        tty: the command runs on a terminal with `size` (rows, columns), which mixes stderr into stdout.
        user, working_dir, env: as with `docker exec`. They need a container with Docker options.
        keep_running: if the caller disconnects, the command gets no SIGHUP, and its output is dropped.
        detach: the command has no streams, and `Exchange.exit_code` is 0 as soon as it has started.
        """
        request = streams.StreamRequest(namespace=namespace, pod=pod, container=container)
        request.exec.command.extend(command)
        request.exec.stdin = stdin
        request.exec.tty = tty
        request.exec.outlasts_call = request.exec.discards_output = keep_running
        request.exec.detach = detach
        request.exec.user = user
        request.exec.working_dir = working_dir
        request.exec.env.update(env or {})
        request.exec.size.rows, request.exec.size.columns = size
        return Exchange(self._connection, request)

    def attach(
        self,
        namespace: str,
        pod: str,
        *,
        container: str = "",
        stdin: bool = False,
        size: tuple[int, int] = (0, 0),
        from_start: bool = False,
        detach_at_end: bool = False,
    ) -> Exchange:
        """Attaches to a container's main process: reads its output and writes its input.

        stdin: needs `stdin: true` in the container's spec.
        size: the (rows, columns) of the container's terminal, if it has one.
        from_start: also yields earlier output, since the process started.
        detach_at_end: when the caller ends its input with `Exchange.end()`, the client detaches and the
            process keeps running, as with `kubectl attach`. For a container with `stdinOnce` and without a
            terminal, `end()` closes the process's stdin instead, and the client stays attached.

        The process waits while its output is not read. When it ends, `Exchange.exit_code` is its exit code.
        """
        request = streams.StreamRequest(namespace=namespace, pod=pod, container=container)
        request.attach.detach_at_end = detach_at_end
        request.attach.stdin = stdin
        request.attach.from_start = from_start
        request.attach.size.rows, request.attach.size.columns = size
        return Exchange(self._connection, request)

    async def send_signal(self, namespace: str, pod: str, number: int, *, container: str = "") -> None:
        """Sends a signal to the container that the pod's annotation orchestra.dev/await-attach names.

        number: as on Linux, whatever the caller's system is.
        Raises: BadRequest if the container does not run.
        """
        request = streams.StreamRequest(namespace=namespace, pod=pod, container=container)
        request.attach.signal = number
        # Opening the stream delivers the signal.
        async with Exchange(self._connection, request):
            pass

    def connect(self, namespace: str, pod: str, port: int) -> Exchange:
        """Opens one TCP connection to a port of a pod. The port need not be declared as a containerPort."""
        request = streams.StreamRequest(namespace=namespace, pod=pod)
        request.port.port = port
        return Exchange(self._connection, request)

    def use_service(self, namespace: str, name: str) -> Exchange:
        """Scales up a Service's workload that was scaled to zero, and keeps it up inside `async with`.

        The `async with` block begins once the Service has a ready endpoint, or at once if the workload does
        not use scale to zero.
        """
        request = streams.StreamRequest(namespace=namespace, use=streams.UseRequest(service=name))
        return Exchange(self._connection, request)

    def port_forward(
        self, namespace: str, pod: str, port: int, *, local_port: int = 0, address: str = "127.0.0.1"
    ) -> PortForward:
        """Listens on a local port and forwards connections to a port of a pod.

            async with client.port_forward("default", "web-1", 80) as forward:
                print(f"http://127.0.0.1:{forward.port}")

        local_port: 0 takes a free port.
        """
        return PortForward(lambda: self.connect(namespace, pod, port), address, local_port)

    def logs(
        self,
        namespace: str,
        pod: str,
        container: str = "",
        *,
        follow: bool = False,
        previous: bool = False,
        tail_lines: int | None = None,
        since_seconds: int | None = None,
        since_time: meta.Time | None = None,
        timestamps: bool = False,
        limit_bytes: int | None = None,
        deleted: api.DeletedPod | None = None,
        all_runs: bool = False,
    ) -> LogStream:
        """Streams a container's log: `async for data in client.logs("default", "web-1", follow=True)`.

        container: may be left out if the pod has only one.
        previous: streams the log of the run before the last restart.
        deleted: an item of `deleted_pods`, to stream the log that its node has kept.
        all_runs: begins with the earlier runs that the node still has.
        """
        options = api.LogOptions(
            container=container,
            follow=follow,
            previous=previous,
            tail_lines=tail_lines,
            since_seconds=since_seconds,
            since_time=since_time,
            timestamps=timestamps,
            limit_bytes=limit_bytes,
            all_runs=all_runs,
        )
        request = api.LogRequest(namespace=namespace, pod=pod, options=options)
        if deleted is not None:
            request.deleted_uid = deleted.uid
            request.deleted_node = deleted.node
        return LogStream(self._connection, request)

    async def deleted_pods(
        self,
        namespace: str,
        *,
        name: str = "",
        workload: str = "",
        controller_uid: str = "",
        labels: str = "",
        timeout: float | None = None,
    ) -> api.DeletedPodList:
        """Lists the deleted pods whose logs their nodes still keep, the newest first.

        workload: a kind and a name, such as "CronJob/backup".
        """
        request = api.DeletedPodsRequest(
            namespace=namespace,
            name=name,
            workload=workload,
            controller_uid=controller_uid,
            label_selector=labels,
        )
        return await self._connection.unary(
            lambda endpoint: endpoint.logs.ListDeleted, request, write=False, timeout=timeout
        )
