"""Prints the logs of a Compose project's containers with their names.

Docker has one log for each container, and Kubernetes one for each of its runs. To follow a container across
restarts, its log is opened again for each run. All lines are requested with timestamps, by which those that
were printed already are recognized.
"""

import asyncio
import contextlib
from collections.abc import AsyncGenerator, Callable, Collection, Iterable, Mapping
from functools import partial
from typing import Final, NamedTuple

from orchestra.aio.waiting import first_of, in_daemon_thread
from orchestra.base.errors import ApiError, BadRequest, NotFound
from orchestra.base.units import NS_PER_SECOND
from orchestra.cli.session import Session
from orchestra.cli.standard_output import ByteWriter
from orchestra.client.waiting.watches import watch_objects_until
from orchestra.features.compose.commands.control.watching import key_of
from orchestra.features.compose.commands.projects import DeployedProject, Workload
from orchestra.features.compose.commands.workloads import is_finished, wanted_pods
from orchestra.features.compose.containers import ServiceContainer, list_containers
from orchestra.features.compose.requests import container_names, stopped_containers
from orchestra.objects.kinds import POD
from orchestra.objects.times import parse_rfc3339, time_from_ns
from orchestra.pb import core
from orchestra.pb.api_v1_logs_pb2 import DeletedPod

# ANSI's codes for cyan, yellow, green, magenta and blue.
_COLORS: Final = (36, 33, 32, 35, 34)
# A longer line is printed in parts.
_LINE_BYTES_MAX: Final = 1 << 20
_RETRY_SECONDS: Final = 2.0
_IDLE_POLL_SECONDS: Final = 0.2


class LogRange(NamedTuple):
    """Which lines to print. Times are in nanoseconds since the epoch, and None means no limit."""

    tail: int | None = None
    since_ns: int | None = None
    until_ns: int | None = None


class LogPrinter:
    """Writes lines to standard output, in the format that the flags ask for."""

    def __init__(self, session: Session, services: Collection[str]) -> None:
        options = session.options
        self._session = session
        self._sink = ByteWriter(session.out)
        wants_color = options.ansi == "always" or (options.ansi == "auto" and session.out.isatty())
        self._has_color = wants_color and not options.no_color
        self._width = max((len(f"{name}-1") for name in services), default=0)
        self._colors: dict[str, int] = {}
        self._writing = asyncio.Lock()
        self._write_count = 0

    async def print_lines(self, title: str, lines: list[tuple[bytes, bytes]]) -> None:
        """Prints the lines of a container. Each is a timestamp and a text."""
        options = self._session.options
        self._width = max(self._width, len(title))
        prefix = b"" if options.no_log_prefix else self._colored(title, f"{title:<{self._width}}  | ")
        texts = (stamp + b" " + text if options.timestamps else text for stamp, text in lines)
        await self._write(b"".join(prefix + text + b"\n" for text in texts))

    async def print_exit(self, container: ServiceContainer, title: str, code: int) -> None:
        again = " (restarting)" if container.state in ("restarting", "running") else ""
        await self._write(self._colored(title, f"{title} exited with code {code}{again}") + b"\n")

    async def _write(self, data: bytes) -> None:
        async with self._writing:
            if self._sink.may_block:
                # While the reader pauses, the logs of new containers must still be opened.
                await in_daemon_thread(partial(self._sink.write, data))
            else:
                self._sink.write(data)
            self._write_count += 1

    async def wait_until_quiet(self, seconds: float) -> None:
        """Returns once nothing has been printed, or waited to be, for this long."""
        count = -1
        while count != self._write_count or self._writing.locked():
            count = self._write_count
            await asyncio.sleep(seconds)

    def warn(self, title: str, error: ApiError) -> None:
        self._session.warn(f"warning: cannot read the log of {title}: {error.message}")

    def _colored(self, title: str, text: str) -> bytes:
        color = self._colors.setdefault(title, _COLORS[len(self._colors) % len(_COLORS)])
        return (f"\x1b[{color}m{text}\x1b[0m" if self._has_color else text).encode()


class ContainerLog:
    """Prints the log of one container, and no line twice."""

    def __init__(
        self,
        deployed: DeployedProject,
        container: ServiceContainer,
        printer: LogPrinter,
        log_range: LogRange,
        deleted: DeletedPod | None = None,
    ) -> None:
        self._deployed = deployed
        self._container = container
        self._deleted = deleted
        self._printer = printer
        self._range = log_range
        # The timestamp of the last line that was printed, and how many printed lines have it.
        self._last_stamp = b""
        self._last_stamp_count = 0

    async def print_previous_run(self) -> None:
        """Prints the run before the last restart, if the node still has its log."""
        if self._range.tail is None:
            with contextlib.suppress(BadRequest, NotFound):
                await self.print_run(previous=True)

    async def print_all_runs(self, *, follow: bool = False) -> None:
        """Prints the runs that the node still has. Raises: ApiError."""
        await self.print_run(follow=follow, all_runs=True)

    async def print_run(
        self, *, follow: bool = False, previous: bool = False, all_runs: bool = False
    ) -> None:
        """Prints the log of the container's newest run. Raises: ApiError."""
        until_ns = self._range.until_ns
        printed_until_ns = _parse_stamp(self._last_stamp)
        repeated = self._last_stamp_count
        async with contextlib.aclosing(self._batches(follow, previous, all_runs)) as batches:
            async for batch in batches:
                lines = batch
                if printed_until_ns:
                    lines = [line for line in lines if _parse_stamp(line[0]) >= printed_until_ns]
                    skipped = sum(stamp == self._last_stamp for stamp, _ in lines[:repeated])
                    repeated -= skipped
                    lines = lines[skipped:]
                if until_ns is not None:
                    lines = [line for line in lines if _parse_stamp(line[0]) < until_ns]
                if lines:
                    printed_until_ns = 0
                    if self._last_stamp != lines[-1][0]:
                        self._last_stamp = lines[-1][0]
                        self._last_stamp_count = 0
                    self._last_stamp_count += sum(stamp == self._last_stamp for stamp, _ in lines)
                    await self._printer.print_lines(self._container.title, lines)
        # The limit applies to the past. Later runs are printed whole.
        if follow:
            self._range = self._range._replace(tail=None)

    async def _batches(
        self, follow: bool, previous: bool, all_runs: bool
    ) -> AsyncGenerator[list[tuple[bytes, bytes]], None]:
        since_ns = self._range.since_ns
        stream = self._deployed.client.logs(
            self._deployed.namespace,
            self._container.pod.metadata.name,
            self._container.spec.name,
            follow=follow,
            previous=previous,
            tail_lines=self._range.tail,
            since_time=None if since_ns is None else time_from_ns(since_ns),
            timestamps=True,
            deleted=self._deleted,
            all_runs=all_runs,
        )
        rest = b""
        async with stream:
            async for data in stream:
                *lines, rest = (rest + data).split(b"\n")
                if len(rest) > _LINE_BYTES_MAX:
                    lines.append(rest)
                    rest = rest.partition(b" ")[0] + b" "
                yield [_split_stamp(line) for line in lines]
        if rest:
            yield [_split_stamp(rest)]


def _split_stamp(line: bytes) -> tuple[bytes, bytes]:
    stamp, _, text = line.partition(b" ")
    return stamp, text


def _parse_stamp(stamp: bytes) -> int:
    """Returns a timestamp in nanoseconds, or 0 if it is none."""
    try:
        seconds, nanos = parse_rfc3339(stamp.decode(errors="replace"))
    except ValueError:
        return 0
    return seconds * NS_PER_SECOND + nanos


class _Followed:
    """The newest state of a container whose log is followed."""

    def __init__(self, container: ServiceContainer) -> None:
        self.container = container
        self.is_gone = False
        # Whether a task follows the container. None does while it is stopped.
        self.has_task = False
        self.changed = asyncio.Event()

    async def wait_until(self, holds: Callable[[ServiceContainer], bool]) -> None:
        """Returns once the condition holds, or the pod is gone."""
        while not (self.is_gone or holds(self.container)):
            self.changed.clear()
            await self.changed.wait()


class LogFollower:
    """Follows the containers of some services, including those that start later.

    earlier_pods: those that existed before the command. The range's `tail` applies only to them.
    is_printed: whether a container's log is printed. The exits of all containers of `services` are noticed.
    on_exit: is called with a container and its exit code, after its last lines were printed.
    """

    def __init__(
        self,
        deployed: DeployedProject,
        services: Collection[str],
        printer: LogPrinter,
        log_range: LogRange,
        earlier_pods: Iterable[core.Pod],
        *,
        is_printed: Callable[[ServiceContainer], bool],
        on_exit: Callable[[ServiceContainer, int], None] = lambda container, code: None,
    ) -> None:
        self._deployed = deployed
        self._services = services
        self._printer = printer
        self._range = log_range
        earlier = list_containers(earlier_pods)
        # By key, how many runs of a container that does not run need no more attention.
        self._handled_runs = {
            key_of(each): each.exit_count
            for each in earlier
            if each.state == "created" or (each.state == "exited" and log_range.tail == 0)
        }
        self._earlier = set(map(key_of, earlier))
        self._is_printed = is_printed
        self._on_exit = on_exit
        # By the pod's uid and the container's name.
        self._followed: dict[tuple[str, str], _Followed] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._has_listed = False
        # The first error of a task, such as a closed standard output.
        self._failure: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    async def run(self) -> None:
        """Returns once no container of the services runs or is about to. Raises: OrchestraError, OSError."""
        deployed = self._deployed
        watch = watch_objects_until(
            deployed.client, POD, deployed.namespace, self._observe, None, labels=deployed.selector
        )
        try:
            await first_of(watch, self._failure, self._wait_until_idle())
        finally:
            for task in self._tasks:
                task.cancel()
            await asyncio.gather(*self._tasks, return_exceptions=True)

    def _observe(self, pods: Mapping[str, core.Pod]) -> bool:
        present = set()
        for container in list_containers(pods.values()):
            if self._services and container.service not in self._services:
                continue
            key = (container.pod.metadata.uid, container.spec.name)
            present.add(key)
            if key not in self._followed:
                self._followed[key] = _Followed(container)
            followed = self._followed[key]
            followed.container = container
            followed.changed.set()
            has_news = container.is_running or container.exit_count > self._handled_runs.get(key, 0)
            if has_news and not followed.has_task:
                followed.has_task = True
                task = asyncio.create_task(self._follow(followed))
                self._tasks.add(task)
                task.add_done_callback(self._forget)
        for key in self._followed.keys() - present:
            self._handled_runs.pop(key, None)
            gone = self._followed.pop(key)
            gone.is_gone = True
            gone.changed.set()
        self._has_listed = True
        return False

    def _forget(self, task: "asyncio.Task[None]") -> None:
        self._tasks.discard(task)
        error = None if task.cancelled() else task.exception()
        if error is not None and not self._failure.done():
            self._failure.set_exception(error)

    async def _wait_until_idle(self) -> None:
        while True:
            await asyncio.sleep(_IDLE_POLL_SECONDS)
            if self._tasks or not self._has_listed:
                continue
            workloads = await self._deployed.workloads(self._services)
            if any(map(self._may_run, workloads)):
                continue
            # A Job may have finished before the watch has brought its pod.
            containers = await self._deployed.containers(self._services)
            if not self._tasks and all(
                not each.is_running and each.exit_count <= self._handled_runs.get(key_of(each), 0)
                for each in containers
            ):
                return

    def _may_run(self, workload: Workload) -> bool:
        is_held = set(stopped_containers(workload)).issuperset(container_names(workload, self._services))
        return bool(wanted_pods(workload)) and not is_finished(workload) and not is_held

    async def _follow(self, followed: _Followed) -> None:
        """Prints each run of a container, and its exit. Returns when the container has stopped."""
        first = followed.container
        key = key_of(first)
        shows_past = key in self._earlier and key not in self._handled_runs
        log_range = self._range if shows_past else self._range._replace(tail=None)
        log = (
            ContainerLog(self._deployed, first, self._printer, log_range) if self._is_printed(first) else None
        )
        # The number of runs whose end has been handled.
        ended = first.status.restartCount
        has_missed_run = not shows_past and ended > self._handled_runs.get(key, 0)
        while not followed.is_gone:
            if log is not None and (followed.container.is_running or followed.container.exit_count):
                await self._print_run(
                    followed, log, first.title, with_previous=has_missed_run, all_runs=shows_past
                )
            shows_past = False
            await followed.wait_until(lambda each: each.exit_count > ended or each.state == "exited")  # noqa: B023
            container = followed.container
            has_missed_run = container.exit_count > ended + 1
            if container.exit_count > ended and container.last_exit is not None:
                if log is not None:
                    await self._printer.print_exit(container, first.title, container.last_exit.exitCode)
                self._on_exit(container, container.last_exit.exitCode)
            if container.state == "exited":
                if log is not None and has_missed_run:
                    await self._print_run(followed, log, first.title, with_previous=True)
                self._handled_runs[key] = container.exit_count
                followed.has_task = False
                return
            ended = container.exit_count
            await followed.wait_until(
                lambda each: each.is_running or each.exit_count > ended or each.state == "exited"  # noqa: B023
            )

    async def _print_run(
        self,
        followed: _Followed,
        log: ContainerLog,
        title: str,
        *,
        with_previous: bool,
        all_runs: bool = False,
    ) -> None:
        """Follows a run to its end. While its node cannot be reached, it warns once and keeps trying."""
        has_warned = False
        while True:
            try:
                if with_previous:
                    await log.print_previous_run()
                await (log.print_all_runs if all_runs else log.print_run)(follow=True)
                return
            except ApiError as error:
                if followed.is_gone or isinstance(error, NotFound):
                    return
                if not has_warned and followed.container.state != "removing":
                    self._printer.warn(title, error)
                    has_warned = True
                if not followed.container.is_running:
                    return
            await asyncio.sleep(_RETRY_SECONDS)
