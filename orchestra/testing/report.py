"""Describes a test cluster after a failed test: its problems, their causes, and the logs."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Final

from orchestra.base.errors import ApiError
from orchestra.client import Client
from orchestra.features.chaos.engine.survey import find_weaknesses
from orchestra.objects.kinds import EVENT, POD
from orchestra.objects.pods.readiness import is_ready
from orchestra.pb import core
from orchestra.testing.errors import CommandError
from orchestra.testing.machines.machine import Machine

_PART_SECONDS: Final = 20.0
_PODS_MAX: Final = 8
_LOG_LINES: Final = 8
_LOG_BYTES: Final = 4096
_EVENTS_MAX: Final = 15
_CAUSES_MAX: Final = 3

# Runs `orchestra` with these arguments, and returns its output.
Run = Callable[[Sequence[str]], Awaitable[str]]


def section(title: str, lines: Iterable[str]) -> str:
    """Returns the lines indented below a title, or "" without lines."""
    body = "".join(f"  {line}\n" for text in lines for line in text.splitlines())
    return f"{title}:\n{body}" if body else ""


async def describe_cluster(client: Client, run: Run, machines: Iterable[Machine], *, had_faults: bool) -> str:
    """Returns all that can be found out. A part that fails, as without a leader, says so."""

    async def part(title: str, read: Awaitable[list[str]]) -> str:
        try:
            async with asyncio.timeout(_PART_SECONDS):
                return section(title, await read)
        except (ApiError, TimeoutError) as error:
            return section(title, [f"unknown: {str(error) or 'no master answers'}"])

    parts = [part("Weaknesses", _weaknesses(client))] if had_faults else []
    parts += [
        part("Problems", _problems(client, run)),
        part("Pods", _pods(run)),
        part("Warning events", _events(client)),
        part("Logs of pods", _pod_logs(client)),
    ]
    daemon_logs = (
        f"{each.name}: {line}" for each in machines for line in each.daemon.log_tail().splitlines()
    )
    return "".join(await asyncio.gather(*parts)) + section("Logs of masters and agents", daemon_logs)


async def _output_of(run: Run, *arguments: str) -> str:
    try:
        return await run(arguments)
    except CommandError as error:
        # `why` exits with 3 if it has found a problem.
        return error.stdout or error.stderr


async def _weaknesses(client: Client) -> list[str]:
    return [str(each) for each in await find_weaknesses(client)]


async def _problems(client: Client, run: Run) -> list[str]:
    problems = (await client.summary()).problems
    lines = [f"{each.id}: {each.text} {each.remedy}".strip() for each in problems]
    subjects = [each.subject for each in problems if each.subject.namespace][:_CAUSES_MAX]
    for subject in subjects:
        name = f"{subject.kind.lower()}/{subject.name}"
        lines.append(await _output_of(run, "why", name, "-n", subject.namespace))
    return lines


async def _pods(run: Run) -> list[str]:
    return (await _output_of(run, "get", "pods", "-A", "-o", "wide")).splitlines()[: 5 * _PODS_MAX]


async def _events(client: Client) -> list[str]:
    events = (await client.list(EVENT, fields="type=Warning")).items
    newest = sorted(events, key=lambda each: int(each.metadata.resourceVersion))[-_EVENTS_MAX:]
    return [
        f"{each.involvedObject.kind.lower()}/{each.involvedObject.name}: {each.message}" for each in newest
    ]


async def _pod_logs(client: Client) -> list[str]:
    pods = sorted((await client.list(POD)).items, key=is_ready)[:_PODS_MAX]
    logs = await asyncio.gather(
        *(_log(client, pod, each) for pod in pods for each in _started_containers(pod))
    )
    return [line for lines in logs for line in lines]


def _started_containers(pod: core.Pod) -> list[core.ContainerStatus]:
    statuses = [*pod.status.initContainerStatuses, *pod.status.containerStatuses]
    return [each for each in statuses if each.restartCount or not each.state.HasField("waiting")]


async def _log(client: Client, pod: core.Pod, container: core.ContainerStatus) -> list[str]:
    name = f"{pod.metadata.name}/{container.name}"
    stream = client.logs(
        pod.metadata.namespace,
        pod.metadata.name,
        container.name,
        tail_lines=_LOG_LINES,
        limit_bytes=_LOG_BYTES,
    )
    try:
        # A frozen node would not answer at all.
        async with asyncio.timeout(_PART_SECONDS / 4):
            data = b"".join([chunk async for chunk in stream])
    except (ApiError, TimeoutError) as error:
        return [f"{name}: no log ({str(error) or 'its node does not answer'})"]
    return [f"{name}: {line}" for line in data.decode(errors="replace").splitlines()]
