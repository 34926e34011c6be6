"""Implements `orchestra logs`, which prints or follows the output of containers, like `kubectl logs`.

For an Ingress or a Gateway route it prints the access log instead.
"""

import asyncio
import shlex
import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, cast

from orchestra.base.errors import ApiError, Forbidden, NotFound, OrchestraError, UsageError
from orchestra.base.units import NS_PER_SECOND
from orchestra.cli.command import Command
from orchestra.cli.errors import format_error
from orchestra.cli.flags import SELECTOR, Flag
from orchestra.cli.pods.pod_arguments import (
    DEFAULT_CONTAINER_ANNOTATION,
    no_pods_error,
    object_named,
    selected_pods,
)
from orchestra.cli.printing.tabs import align, printable
from orchestra.cli.resources.arguments import select_built_in
from orchestra.cli.session import Session
from orchestra.cli.standard_output import ByteWriter
from orchestra.objects.kinds import CRON_JOB, JOB, POD
from orchestra.objects.printers.ages import human_duration
from orchestra.objects.times import parse_time
from orchestra.objects.workloads.deleted_pods import find_run, is_failure, main_run, outcome_of
from orchestra.objects.workloads.pod_owners import WORKLOADS
from orchestra.pb import api_v1_logs_pb2 as logs
from orchestra.pb import core, meta
from orchestra.pb.api_v1_logs_pb2 import DeletedPod

if TYPE_CHECKING:
    from orchestra.pb import batch

# For the resource type of a route: a function that prints the log, given a name, a tail and a start time.
_RouteLog = Callable[[str], Callable[[Session, str, int | None, float], Awaitable[int]] | None]

# The default of --tail, in lines, with --selector or --all-pods.
_TAIL_WITH_SELECTOR = 10


@dataclass(frozen=True, slots=True)
class _LogSource:
    """One container whose log is printed."""

    pod: str
    container: str
    deleted: DeletedPod | None = None

    def prefix(self) -> bytes:
        return f"[pod/{self.pod}/{self.container}] ".encode()


@dataclass(frozen=True, slots=True)
class _LineRange:
    """The values of --tail, --since and --since-time. None means no limit."""

    tail: int | None
    since_seconds: int | None
    since_time: meta.Time | None

    def start(self) -> float:
        """Returns the Unix time before which lines are left out, or 0."""
        if self.since_time is not None:
            return self.since_time.seconds
        return time.time() - self.since_seconds if self.since_seconds else 0


def _line_range(session: Session) -> _LineRange:
    options = session.options
    if "since" in session.given_flags and options.since_time:
        raise UsageError("at most one of --since-time and --since may be specified")
    tail = options.tail if options.tail >= 0 else None
    if "tail" not in session.given_flags and (options.selector or options.all_pods):
        tail = _TAIL_WITH_SELECTOR
    if "tail" in session.given_flags and options.tail < -1:
        raise UsageError("--tail must be greater than or equal to -1")
    try:
        since_time = parse_time(options.since_time) if options.since_time else None
    except ValueError as error:
        raise UsageError(f"--since-time: {error}") from None
    seconds = None
    if "since" in session.given_flags:
        # `options.since` is in seconds. Round it up, because the API takes only whole seconds.
        seconds = -(-int(options.since * 1000) // 1000)
        if seconds <= 0:
            raise UsageError("--since must be greater than 0")
    return _LineRange(tail, seconds, since_time)


async def _find_pods(session: Session) -> Sequence[core.Pod | DeletedPod]:
    """Returns the pods that the arguments or --selector name, the preferred one first."""
    options = session.options
    if options.deleted:
        if deleted := await _find_deleted(session):
            return deleted
        subject = options.selector or session.arguments[0]
        raise OrchestraError(
            f"no logs of deleted pods are kept for {subject}: see `{_list_command(session)}`"
        )
    if options.selector:
        answer = await session.client.list(POD, session.namespace, labels=options.selector)
        if not answer.items:
            session.warn(f"No resources found in {session.settings.namespace} namespace.")
        return list(answer.items)
    argument = session.arguments[0]
    try:
        kind, obj = await object_named(session, argument)
    except NotFound:
        if deleted := await _find_deleted(session):
            return deleted
        raise
    if kind is POD:
        return [cast("core.Pod", obj)]
    if kind in (JOB, CRON_JOB):
        pods = await _pods_of_job(session, cast("batch.Job | batch.CronJob", obj))
    else:
        pods = await selected_pods(session.client, obj)
    if not pods:
        raise await no_pods_error(session.client, obj, argument)
    return pods


async def _pods_of_job(session: Session, obj: "batch.Job | batch.CronJob") -> Sequence[core.Pod | DeletedPod]:
    """Returns the pods of a Job or of a CronJob's last Job, or else their deleted pods."""
    from orchestra.client.waiting.jobs import NoJob, newest_job, pods_with_logs

    try:
        job = obj if isinstance(obj, JOB.message) else await newest_job(session.client, obj)
    except NoJob:
        if deleted := await _find_deleted(session):
            return deleted
        raise
    pods = await pods_with_logs(session.client, job)
    if not pods:
        return await _find_deleted(session, job.metadata.uid)
    # A container that could not start has an empty log, which would not show the reason.
    for status in pods[0].status.containerStatuses:
        terminated = status.state.terminated
        if terminated.reason == "StartError":
            session.warn(f'container "{status.name}" did not start: {terminated.message}')
    return pods


async def _find_sources(session: Session) -> list[_LogSource]:
    options = session.options
    arguments = session.arguments
    if options.selector and arguments:
        raise UsageError("only a selector (-l) or a POD name is allowed")
    if not options.selector and len(arguments) not in (1, 2):
        raise UsageError("expected 'logs [-f] [-p] (POD | TYPE/NAME) [-c CONTAINER]'")
    if arguments[1:] and options.container:
        raise UsageError("only one of -c or an inline [CONTAINER] arg is allowed")
    if options.container and options.all_containers:
        raise UsageError("--all-containers=true should not be specified with container name")
    container = options.container or next(iter(arguments[1:]), "")
    pods = await _find_pods(session)
    if len(pods) > 1 and not options.all_pods and not options.selector:
        if isinstance(pods[0], DeletedPod):
            listing = _list_command(session)
            session.warn(f"Found {len(pods)} deleted pods, using the newest. `{listing}` lists them.")
        else:
            session.warn(f"Found {len(pods)} pods, using pod/{pods[0].metadata.name}")
        pods = pods[:1]
    sources: list[_LogSource] = []
    for pod in pods:
        if isinstance(pod, DeletedPod):
            sources += (
                _LogSource(pod.name, name, pod) for name in _introduce_deleted(session, pod, container)
            )
        else:
            sources += (
                _LogSource(pod.metadata.name, name) for name in _choose_containers(session, pod, container)
            )
    return sources


def _choose_containers(session: Session, pod: core.Pod, container_name: str) -> list[str]:
    """Returns the containers whose logs to print: all, the named one, or the pod's default container."""
    regular = [container.name for container in pod.spec.containers]
    init = [container.name for container in pod.spec.initContainers]
    ephemeral = [container.ephemeralContainerCommon.name for container in pod.spec.ephemeralContainers]
    names = init + regular + ephemeral
    if session.options.all_containers:
        return names
    if container_name:
        if container_name not in names:
            raise OrchestraError(f"container {container_name} is not valid for pod {pod.metadata.name} "
                                 f"(it has: {', '.join(names)})")  # fmt: skip
        return [container_name]
    default = pod.metadata.annotations.get(DEFAULT_CONTAINER_ANNOTATION, "")
    if default in regular:
        return [default]
    if len(regular) + len(init) > 1:
        listed = ", ".join(regular + [f"{name} (init)" for name in init])
        session.warn(f'Defaulted container "{regular[0]}" out of: {listed}')
    return regular[:1]


async def _print_log(
    session: Session, sink: ByteWriter, source: _LogSource, line_range: _LineRange, prefixed: bool
) -> None:
    options = session.options
    partial_line = b""
    stream = session.client.logs(
        session.namespace,
        source.pod,
        source.container,
        follow=options.follow,
        previous=options.previous,
        tail_lines=line_range.tail,
        since_seconds=line_range.since_seconds,
        since_time=line_range.since_time,
        timestamps=options.timestamps,
        limit_bytes=options.limit_bytes or None,
        deleted=source.deleted,
    )
    async for data in stream:
        if not prefixed:
            sink.write(data)
            continue
        *lines, partial_line = (partial_line + data).split(b"\n")
        if lines:
            sink.write(b"".join(source.prefix() + line + b"\n" for line in lines))
    if partial_line:
        sink.write(source.prefix() + partial_line + b"\n")


async def _logs(route_log: _RouteLog, session: Session) -> int:
    options = session.options
    line_range = _line_range(session)
    type_name, slash, name = next(iter(session.arguments), "").partition("/")
    print_route_log = route_log(type_name) if slash else None
    if print_route_log:
        return await print_route_log(session, name, line_range.tail, line_range.start())
    if options.deleted and not session.arguments and not options.selector:
        await _print_deleted(session)
        return 0
    sources = await _find_sources(session)
    if options.follow and len(sources) > options.max_log_requests:
        raise OrchestraError(
            f"you are attempting to follow {len(sources)} log streams, but maximum allowed concurrency is "
            f"{options.max_log_requests}, use --max-log-requests to increase the limit"
        )
    prefixed = options.prefix or options.all_pods
    sink = ByteWriter(session.out)
    if options.follow and len(sources) > 1:
        return await _follow_all(session, sink, sources, line_range, prefixed)
    has_failed = False
    for source in sources:
        try:
            await _print_log(session, sink, source, line_range, prefixed)
        except ApiError as error:
            if len(sources) == 1 and not options.ignore_errors:
                raise
            session.warn_all(format_error(error))
            has_failed = not options.ignore_errors
    return 1 if has_failed else 0


async def _follow_all(
    session: Session, sink: ByteWriter, sources: Sequence[_LogSource], line_range: _LineRange, prefixed: bool
) -> int:
    """Follows several logs at once. If one fails, it reports that and keeps following the others."""

    async def follow(source: _LogSource) -> bool:
        try:
            await _print_log(session, sink, source, line_range, prefixed)
        except ApiError as error:
            session.warn_all(format_error(error))
            return False
        return True

    tasks = [asyncio.create_task(follow(source)) for source in sources]
    try:
        have_succeeded = await asyncio.gather(*tasks)
    finally:
        # Any other error, such as a closed standard output, ends all streams.
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)
    return 0 if all(have_succeeded) or session.options.ignore_errors else 1


def command(route_log: _RouteLog = lambda _: None) -> Command:
    return Command(
        "logs",
        "Print a container's standard output and standard error, or the access log of a route.",
        "[-f] [-p] (POD | TYPE/NAME | -l label) [-c CONTAINER] [options]",
        (
            Flag("all-containers", "Print the logs of all containers of the pod.", type="bool"),
            Flag("all-pods", "Print the logs of all pods of the workload. Implies --prefix.", type="bool"),
            Flag("container", "The container's name.", short="c"),
            Flag(
                "deleted",
                "Print the log of a pod that was deleted or replaced. Without a name or -l, list such pods.",
                type="bool",
            ),
            Flag("follow", "Keep printing new lines as they are written.", short="f", type="bool"),
            Flag("ignore-errors", "Do not fail if a container's log cannot be read.", type="bool"),
            Flag("limit-bytes", "The maximum number of bytes to print.", type="int", bits=64),
            Flag(
                "max-log-requests",
                "The maximum number of containers to follow at once.",
                type="int",
                default=5,
            ),
            Flag("prefix", "Print the pod and the container before each line.", type="bool"),
            Flag("previous", "Print the log of the container's previous run.", short="p", type="bool"),
            SELECTOR,
            Flag("since", "Only lines newer than a duration (5s, 2m, 3h).", type="duration"),
            Flag("since-time", "Only lines newer than a time (RFC 3339)."),
            Flag(
                "tail",
                "The number of lines to print from the end (-1: all; default with -l: 10).",
                type="int",
                default=-1,
                bits=64,
            ),
            Flag("timestamps", "Print the time before each line.", type="bool"),
        ),
        """
        # Follow a pod's output
        orchestra logs -f web-5d4f8-x2x9p
        # The last lines of a pod of a deployment
        orchestra logs deploy/web --tail=20
        # The output of the previous run, after a crash
        orchestra logs web-5d4f8-x2x9p -p
        # The output of the pod that a rollout has replaced
        orchestra logs deploy/web --deleted
        # All pods with a label
        orchestra logs -l app=web --prefix
        # The requests of an Ingress
        orchestra logs -f ingress/web
        """,
        partial(_logs, route_log),
    )


async def _find_deleted(session: Session, controller_uid: str = "") -> list[logs.DeletedPod]:
    """Returns deleted pods, the newest first: a given controller's, or else the pods in the arguments.

    Without --deleted this is only a fallback, which finds nothing where it would fail.
    """
    is_requested = session.options.deleted
    name = workload = ""
    if session.arguments and not controller_uid:
        argument = session.arguments[0]
        selection = await select_built_in(session, [argument if "/" in argument else f"pod/{argument}"])
        kind, target = selection.targets[0]
        if is_requested and kind not in (POD, *WORKLOADS):
            raise UsageError("--deleted takes a pod, a workload such as deploy/web, or a selector (-l)")
        name, workload = (target, "") if kind is POD else ("", f"{kind.kind}/{target}")
    try:
        found = await session.client.deleted_pods(
            session.namespace,
            name=name,
            workload=workload,
            controller_uid=controller_uid,
            labels=session.options.selector or "",
        )
    except ApiError as error:
        if is_requested:
            raise
        if not isinstance(error, Forbidden):
            session.warn(f"Warning: deleted pods were not searched: {error.message}")
        return []
    if found.missing_nodes:
        nodes = "1 node" if found.missing_nodes == 1 else f"{found.missing_nodes} nodes"
        session.warn(f"Warning: {nodes} could not be asked for the logs of deleted pods.")
    if found.has_more:
        session.warn(f"Warning: only the newest {len(found.pods)} deleted pods are included.")
    return list(found.pods)


def _list_command(session: Session) -> str:
    """Returns the command that lists the namespace's deleted pods."""
    return shlex.join(["orchestra", "logs", "--deleted", "-n", session.namespace, *session.cluster_flags])


def _age(session: Session, pod: logs.DeletedPod) -> str:
    return human_duration(max(0, int(session.now_ns() / NS_PER_SECOND - pod.deleted)))


async def _print_deleted(session: Session) -> None:
    """Prints a table of the namespace's deleted pods."""
    rows = []
    for pod in await _find_deleted(session):
        workload = pod.workloads[-1].lower() if pod.workloads else "<none>"
        rows.append(f"{pod.name}\t{workload}\t{outcome_of(pod)}\t{_age(session, pod)} ago\t{pod.node}\n")
    if rows:
        session.write(
            printable(align("".join(["NAME\tWORKLOAD\tSTATUS\tDELETED\tNODE\n", *rows]), padding=3))
        )
    else:
        session.warn(f"No logs of deleted pods are kept in the namespace {session.namespace}.")


def _introduce_deleted(session: Session, pod: logs.DeletedPod, container: str) -> list[str]:
    """Says on standard error what is left of a pod, and returns the containers whose logs to print."""
    ending = f"{outcome_of(pod)}: {pod.message}" if pod.message else outcome_of(pod)
    session.warn(printable(f"pod/{pod.name} was deleted {_age(session, pod)} ago ({ending})."))
    main = main_run(pod)
    if main is None:
        session.warn("It has printed nothing.")
        return []
    names = list(dict.fromkeys(run.container for run in pod.runs))
    chosen = names if session.options.all_containers else [container or main.container]
    if not container and chosen != names:
        session.warn(f'Defaulted container "{main.container}" out of: {", ".join(names)}')
    for name in chosen:
        run = find_run(pod, name, is_previous=session.options.previous)
        if run is None:
            continue
        if run.is_truncated:
            session.warn(f'Only the end of the log of container "{name}" was kept.')
        if run.reason == "StartError":
            session.warn(printable(f'container "{name}" did not start: {run.message}'))
        if name == main.container and is_failure(main) and main.is_previous and not run.is_previous:
            session.warn("This is its last run. Add --previous for the run that failed.")
    return chosen
