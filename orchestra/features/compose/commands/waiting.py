"""Waits until the services of a Compose project have started, and explains a failure.

It reads the objects' states, prints the progress, and adds the last lines of a crashed container's log and
the cluster's warnings to an error.
"""

import asyncio
import contextlib
import time
from collections.abc import Collection, Sequence
from typing import Final

from orchestra.base.errors import ApiError, NotFound, Reported
from orchestra.base.units import NS_PER_SECOND
from orchestra.cli.local.progress import ProgressPrinter
from orchestra.features.compose.commands.projects import DeployedProject
from orchestra.features.compose.commands.startup import (
    STARTING,
    Expectations,
    StartupTracker,
    Status,
    Verdict,
    dependencies_of,
    observe,
    observe_ports,
)
from orchestra.features.compose.containers import ServiceContainer
from orchestra.objects.kinds import EVENT, POD, SERVICE
from orchestra.objects.pods import start_order
from orchestra.objects.pods.start_order import SERVICE_LABEL
from orchestra.objects.times import ns_of
from orchestra.pb import core

_POLL_SECONDS: Final = 0.02
_POLL_SECONDS_MAX: Final = 1.0
_LOG_LINES: Final = 15
_LOG_BYTES_MAX: Final = 8 << 10
# A pending state is shown only if it lasts this long, so that a quick start prints one line per container.
_SHOWN_AFTER_SECONDS: Final = 1.5
_STARTING_SHOWN_AFTER_SECONDS: Final = 5.0


async def wait_for_services(
    deployed: DeployedProject,
    services: Collection[str],
    expectations: Expectations,
    progress: ProgressPrinter,
    *,
    timeout_seconds: float = 0,
    ignores_dependencies: bool = False,
) -> None:
    """Waits until these services, or all, have started and their ports are published. Raises: Reported.

    timeout_seconds: 0 means that only a failure ends the wait.
    ignores_dependencies: the pods do not wait for services other than these.
    """
    tracker = StartupTracker(progress.began)
    began = time.monotonic()
    # The last text that was printed for each subject.
    printed: dict[str, str] = {}
    while True:
        workloads = await deployed.workloads(services)
        pods = await deployed.pods()
        published = await deployed.client.list(SERVICE, deployed.namespace, labels=deployed.selector)
        labels = {each.metadata.labels.get(SERVICE_LABEL, "") for each in workloads}
        # A one-off pod has no such label. It counts because it may require a service to be healthy.
        pods = [pod for pod in pods if pod.metadata.labels.get(SERVICE_LABEL) in (*labels, None)]
        if ignores_dependencies:
            await _drop_other_dependencies(deployed, pods, {each.metadata.name for each in workloads})
        statuses = observe(workloads, pods, expectations, deployed.client.now_ns() / NS_PER_SECOND)
        verdict = tracker.evaluate([*statuses, *observe_ports(published.items, labels)], time.monotonic())
        waited = time.monotonic() - began
        for status in verdict.reached:
            if printed.get(status.subject) != status.text:
                printed[status.subject] = status.text
                progress.say(f"{status.subject}  {status.text}")
        if verdict.failed or (verdict.pending and 0 < timeout_seconds < waited):
            progress.clear()
            raise Reported(await _report_lines(deployed, verdict, waited))
        if not verdict.pending:
            progress.clear()
            return
        first = max(verdict.pending, key=lambda status: status.text != STARTING)
        if waited > (_STARTING_SHOWN_AFTER_SECONDS if first.text == STARTING else _SHOWN_AFTER_SECONDS):
            more = f" (and {len(verdict.pending) - 1} more)" if len(verdict.pending) > 1 else ""
            progress.show(f"{first.subject}  {first.text}"[:100] + more)
        await asyncio.sleep(min(_POLL_SECONDS_MAX, _POLL_SECONDS + waited / 20))


async def _drop_other_dependencies(
    deployed: DeployedProject, pods: Sequence[core.Pod], kept: Collection[str]
) -> None:
    """Lets waiting pods start without the workloads that are not named in `kept`, for --no-deps."""
    for pod in filter(start_order.has_start_order_gate, pods):
        dependencies = dependencies_of(pod)
        remaining = [each for each in dependencies if each.name in kept]
        if remaining != dependencies and SERVICE_LABEL in pod.metadata.labels:
            annotations = {start_order.DEPENDS_ON: start_order.format_dependencies(remaining)}
            with contextlib.suppress(NotFound):
                await deployed.client.patch(
                    POD,
                    deployed.namespace,
                    pod.metadata.name,
                    {"metadata": {"annotations": annotations}},
                    "merge",
                )


async def _report_lines(deployed: DeployedProject, verdict: Verdict, waited: float) -> list[str]:
    lines = [] if verdict.failed else [f"error: the services have not started after {waited:.0f} s"]
    lines += await failure_lines(deployed, verdict.failed or verdict.pending)
    if verdict.failed:
        lines += [f"{status.subject}: {status.text}" for status in verdict.pending if status.text != STARTING]
    return [
        *lines,
        f"The project stays deployed. See `{deployed.command} ps -a` and `{deployed.command} logs`",
    ]


async def failure_lines(deployed: DeployedProject, statuses: Sequence[Status]) -> list[str]:
    """Returns an error line for each state, followed by what the cluster knows about its cause."""
    lines = []
    for status in statuses:
        lines += [f"error: {status.subject}: {status.text}", *await _details(deployed, status)]
    return lines


async def _details(deployed: DeployedProject, status: Status) -> list[str]:
    """Returns lines that show the cause of a state, which may be none."""
    container = status.container
    try:
        if container is not None and (status.is_crash or container.is_running):
            return await _last_log_lines(deployed, container)
        if container is not None:
            return await _newest_warning(
                deployed, f"involvedObject.uid={container.pod.metadata.uid}", status.text
            )
        if status.subject.startswith("Service"):
            return await _newest_warning(deployed, "reason=FailedCreate", status.text)
    except ApiError as error:
        return [f"  (no details: {error.message})"]
    return []


async def _last_log_lines(deployed: DeployedProject, container: ServiceContainer) -> list[str]:
    # The container may have been restarted a moment ago, and not have printed anything yet.
    for previous in (
        (False, True) if container.state == "restarting" and container.status.restartCount else (False,)
    ):
        stream = deployed.client.logs(
            deployed.namespace,
            container.pod.metadata.name,
            container.spec.name,
            previous=previous,
            tail_lines=_LOG_LINES,
            limit_bytes=_LOG_BYTES_MAX,
        )
        text = b"".join([data async for data in stream]).decode(errors="replace")
        if text:
            return [f"  {container.title} | {line}" for line in text.splitlines()]
    return []


async def _newest_warning(deployed: DeployedProject, fields: str, known_text: str) -> list[str]:
    """Returns the newest warning Event that a field selector matches, unless `known_text` has its message."""
    events = await deployed.client.list(EVENT, deployed.namespace, fields=f"type=Warning,{fields}")
    newest = sorted(events, key=lambda event: ns_of(event.lastTimestamp))[-1:]
    known = known_text.lower()
    return [f"  {it.message}" for it in newest if it.message.removeprefix("Error: ").lower() not in known]
