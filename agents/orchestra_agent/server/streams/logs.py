"""Serves `orchestra logs` and `kubectl logs` on a node: selects a container's log file, and streams it.

Each run has its own log. Every chunk carries a *position*, with which a client can resume after its
connection has broken.
"""

import time
from collections.abc import AsyncGenerator
from contextlib import aclosing
from dataclasses import replace
from pathlib import Path

from orchestra.aio.rpc.contract import Call
from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.times import ns_of
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import api_v1_logs_pb2 as api
from orchestra_agent.pod_model.lifecycle.states import ContainerState, Stage
from orchestra_agent.pod_model.lifecycle.status import waiting_reason
from orchestra_agent.pods.context import WorkerContext
from orchestra_agent.pods.logs.files import LogFailure, runs_of
from orchestra_agent.pods.logs.reader import LogPosition, LogQuery, read_log_with_positions
from orchestra_agent.pods.worker import PodWorker

_DEFAULT_CONTAINER = "kubectl.kubernetes.io/default-container"
# The kubelet's wording for these waiting reasons. Other reasons are shown as they are.
_WAITING_MESSAGES = {
    "ErrImagePull": "image can't be pulled",
    "ImagePullBackOff": "trying and failing to pull image",
}


def _format_timestamp(wall_ns: int) -> str:
    seconds, nanos = divmod(max(0, wall_ns), NS_PER_SECOND)
    return time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(seconds)) + f".{nanos:09d}Z"


def query_of(options: api.LogOptions, wall_ns: int, *, tty: bool = False) -> LogQuery:
    """Converts a client's log options into a query for the log reader. `wall_ns` is the current time."""
    since = ""
    resume_at = None
    if options.position:
        _, resume_at, since = parse_position(options.position)
    elif options.HasField("since_seconds"):
        since = _format_timestamp(wall_ns - options.since_seconds * NS_PER_SECOND)
    elif options.HasField("since_time"):
        since = _format_timestamp(ns_of(options.since_time))
    return LogQuery(
        follow=options.follow,
        tail_lines=options.tail_lines if options.HasField("tail_lines") else -1,
        since=since,
        timestamps=options.timestamps,
        limit_bytes=options.limit_bytes if options.HasField("limit_bytes") else -1,
        tty=tty,
        at=resume_at,
        as_records=options.as_records,
    )


def position_text(run: int, position: LogPosition, since: str) -> str:
    """Formats a position for clients: the run, the log file's inode, the byte offset in it, and `since`.

    `since` is the timestamp before which the client wants no lines, or "". A resumed query keeps it.
    """
    return f"{run}/{position.inode}/{position.offset}/{since}"


def parse_position(text: str) -> tuple[int, LogPosition, str]:
    """Parses the result of `position_text` into the run, the position and `since`. Raises: LogFailure."""
    parts = text.split("/", 3)
    if len(parts) != 4 or not all(part.isascii() and part.isdigit() and len(part) < 20 for part in parts[:3]):
        raise LogFailure(f'"{text[:64]}" is not a position in a log: use that of a log chunk')
    return int(parts[0]), LogPosition(int(parts[1]), int(parts[2])), parts[3]


def _state_of(worker: PodWorker, name: str) -> ContainerState:
    """Returns the state of the named container, or of the pod's default container if `name` is empty."""
    pod = worker.pod.metadata
    names = [c.plan.name for c in worker.state.containers]
    if not name:
        name = pod.annotations.get(_DEFAULT_CONTAINER, "")
        if not name and len(worker.state.app_containers) == 1:
            name = worker.state.app_containers[0].plan.name
    if not name:
        raise LogFailure(
            f"a container name must be specified for pod {pod.name}, choose one of: [{' '.join(names)}]"
        )
    state = worker.state.container(name)
    if state is None:
        raise LogFailure(
            f"container {name} is not valid for pod {pod.name}, choose one of: [{' '.join(names)}]"
        )
    return state


async def push_log(
    call: Call, request: wire.OpenLog, worker: PodWorker | None, context: WorkerContext
) -> None:
    """Sends a container's log, as fast as the client reads. Raises: LogFailure."""
    options = request.options
    # A pod that had ended before a shutdown of its node still exists, but has lost its directory.
    is_removed = worker is None or (
        worker.state.stage is Stage.CLOSED and not runs_of(worker.directory.logs / options.container)
    )
    archiver = context.log_archiver()
    kept = await archiver.find_log(request.uid, options) if is_removed and archiver is not None else None
    # A position refers to the pod's own files.
    if kept is not None and not options.position:
        chunks = _kept_chunks(*kept, options)
    elif worker is not None:
        chunks = log_chunks(worker, options)
    else:
        raise LogFailure("the pod is not on this node any more")
    async with aclosing(chunks):
        async for chunk in chunks:
            await call.write(chunk)


async def _kept_chunks(
    run: api.KeptRun, path: Path, options: api.LogOptions
) -> AsyncGenerator[api.LogChunk, None]:
    query = query_of(options, time.time_ns(), tty=run.tty)
    async with aclosing(read_log_with_positions(path, query, has_ended=lambda: True)) as pieces:
        async for data, _ in pieces:
            yield api.LogChunk(data=data, has_records=query.as_records)


async def log_chunks(worker: PodWorker, options: api.LogOptions) -> AsyncGenerator[api.LogChunk, None]:
    """Yields a container's log. The first chunk has no data, and comes at once. Raises: LogFailure."""
    pod = worker.pod.metadata.name
    state = _state_of(worker, options.container)
    name = state.plan.name
    # A log file is named after its run's number minus `log_offset`. The offset is 1 if the logs are kept in
    # the kubelet's layout, which begins with 0.log. Otherwise it is 0.
    file_numbers = runs_of(worker.directory.logs / name)
    log_offset = worker.directory.log_offset
    runs = [number + log_offset for number in file_numbers]
    # A run that is still starting has no log yet, so the previous run's log is the newest.
    wanted = state.run - 1 if options.previous or state.run not in runs else state.run
    if options.position:
        wanted = parse_position(options.position)[0]
    if options.previous and (wanted < 1 or wanted not in runs):
        raise LogFailure(f'previous terminated container "{name}" in pod "{pod}" not found')
    if wanted not in runs and state.is_running:
        raise LogFailure(
            f'the log of container "{name}" in pod "{pod}" has been removed from its node: a new one '
            "begins with the container's next output"
        )
    if wanted not in runs:
        why = waiting_reason(worker.state, state)
        message = _WAITING_MESSAGES.get(why, why)
        raise LogFailure(f'container "{name}" in pod "{pod}" is waiting to start: {message}')

    def ended() -> bool:
        return state.run != wanted or not state.is_active

    query = query_of(options, time.time_ns(), tty=worker.runner.manifest_of(name).tty)
    if options.all_runs:
        query = replace(query, earlier=tuple(worker.directory.earlier_logs(name, wanted)))
    async with aclosing(read_log_with_positions(worker.directory.log(name, wanted), query, ended)) as pieces:
        async for data, position in pieces:
            yield api.LogChunk(
                data=data, position=position_text(wanted, position, query.since), has_records=query.as_records
            )
