"""Implements `orchestra compose logs`."""

import re
import shlex
from collections.abc import Collection
from datetime import datetime

from orchestra.base.errors import ApiError, OrchestraError, UsageError
from orchestra.base.units import NS_PER_SECOND
from orchestra.cli.flags import parse_duration
from orchestra.cli.session import Session
from orchestra.features.compose.commands.log_streams import ContainerLog, LogFollower, LogPrinter, LogRange
from orchestra.features.compose.commands.projects import DeployedProject, find_project, template_containers
from orchestra.features.compose.containers import ServiceContainer
from orchestra.objects.workloads.deleted_pods import find_run
from orchestra.pb.api_v1_logs_pb2 import DeletedPod


async def run_logs(session: Session) -> int:
    options = session.options
    services = session.arguments
    if options.index and len(services) != 1:
        raise UsageError("--index needs exactly one service")
    deployed, _ = await find_project(session, services)

    def is_printed(container: ServiceContainer) -> bool:
        return not container.is_one_off and options.index in (0, container.number)

    containers = list(filter(is_printed, await deployed.containers(services)))
    log_range = LogRange(
        _parse_tail(options.tail),
        parse_moment("--since", options.since, session.now_ns()),
        parse_moment("--until", options.until, session.now_ns()),
    )
    if options.index and not containers:
        raise OrchestraError(f"the service {services[0]} has no container number {options.index}")
    kept = await _kept_logs(deployed, services) if not options.index else []
    if not containers and not kept:
        listing = shlex.join(
            ["orchestra", "logs", "--deleted", "-n", deployed.namespace, *session.cluster_flags]
        )
        subject = ", ".join(services) or f"the project {deployed.name}"
        session.warn(f"No containers of {subject}. `{listing}` lists the removed ones.")
    printer = LogPrinter(session, {each.service for each in (*containers, *(each for each, _ in kept))})
    code = 0
    for container, deleted in kept:
        try:
            await ContainerLog(deployed, container, printer, log_range, deleted).print_run()
        except ApiError as error:
            printer.warn(container.title, error)
            code = 1
    if options.follow and log_range.until_ns is None:
        pods = [each.pod for each in containers]
        await LogFollower(deployed, services, printer, log_range, pods, is_printed=is_printed).run()
        return code
    for container in containers:
        if not (container.is_running or container.exit_count):
            continue
        log = ContainerLog(deployed, container, printer, log_range)
        try:
            await log.print_all_runs()
        except ApiError as error:
            printer.warn(container.title, error)
            code = 1
    return code


async def _kept_logs(
    deployed: DeployedProject, services: Collection[str]
) -> list[tuple[ServiceContainer, DeletedPod]]:
    """Returns the containers of the ended services without pods, if their nodes have kept the logs."""
    kept = []
    for job in await deployed.ended_without_pods(services):
        found = await deployed.client.deleted_pods(deployed.namespace, controller_uid=job.metadata.uid)
        for pod in found.pods[:1]:
            for each in template_containers(job, pod.name):
                is_asked = not services or each.service in services
                if is_asked and find_run(pod, each.spec.name, is_previous=False):
                    kept.append((each, pod))
    return kept


def _parse_tail(text: str) -> int | None:
    if text == "all" or re.fullmatch(r"-[0-9]+", text):
        return None
    if not re.fullmatch(r"[0-9]{1,15}", text):
        raise UsageError(f'invalid argument "{text}" for "--tail": must be a number of lines, or all')
    return int(text)


def parse_moment(flag: str, text: str, now_ns: int) -> int | None:
    """Parses a value of --since or --until into nanoseconds since the epoch. Raises: UsageError.

    As in Docker, it is a duration before now, a Unix time, or a date with an optional time and zone.
    """
    if not text:
        return None
    try:
        if re.fullmatch(r"[0-9]{1,11}(\.[0-9]+)?", text):
            return int(float(text) * NS_PER_SECOND)
        if re.match(r"[0-9]{4}-", text):
            return max(0, int(datetime.fromisoformat(text).timestamp() * NS_PER_SECOND))
        return max(0, now_ns - int(parse_duration(text) * NS_PER_SECOND))
    except (ValueError, OverflowError):
        raise UsageError(
            f'invalid argument "{text}" for "{flag}": write it like 2026-01-02T13:23:37Z, or like 42m'
        ) from None
