"""Implements `orchestra compose port` and `wait`."""

import re

from orchestra.base.addresses import host_port
from orchestra.base.errors import OrchestraError, UsageError
from orchestra.cli.session import Session
from orchestra.features.compose.commands.control import watching
from orchestra.features.compose.commands.lifecycle import take_down
from orchestra.features.compose.commands.listing import publishers_of
from orchestra.features.compose.commands.projects import find_project, progress_of
from orchestra.features.compose.commands.startup import describe_exit
from orchestra.features.compose.containers import ServiceContainer
from orchestra.pb import core


async def run_port(session: Session) -> int:
    options = session.options
    if len(session.arguments) != 2 or not re.fullmatch("[0-9]{1,5}", session.arguments[1]):
        raise UsageError(
            "name a service and one of its container's ports, as in: orchestra compose port web 80"
        )
    service = session.arguments[0]
    port = int(session.arguments[1])
    deployed, _ = await find_project(session, [service])
    snapshot = await watching.read_snapshot(deployed)
    running = (each for each in snapshot.containers([service]) if each.is_running)
    container = next((each for each in running if options.index in (0, each.number)), None)
    if container is None:
        which = f" number {options.index}" if options.index else ""
        raise OrchestraError(f'the container{which} of the service "{service}" is not running')
    publishers = publishers_of(container, [obj for obj in snapshot.objects if isinstance(obj, core.Service)])
    for each in publishers:
        if (each["TargetPort"], each["Protocol"]) == (port, options.protocol):
            session.print_line(host_port(each["URL"], each["PublishedPort"]))
            return 0
    listed = ", ".join(f"{each['TargetPort']}/{each['Protocol']}" for each in publishers) or "none"
    raise OrchestraError(
        f"{container.title} does not publish {port}/{options.protocol}. It publishes {listed}"
    )


async def run_wait(session: Session) -> int:
    """Waits for the next exit of each container. One that has exited already counts with its last exit."""
    services = session.arguments
    if not services:
        raise UsageError("name the services to wait for, as in: orchestra compose wait tests")
    deployed, project = await find_project(session, services)
    containers = watching.service_containers(await deployed.pods(), services)
    if not containers:
        raise OrchestraError(f"{', '.join(services)} has no container: use `orchestra compose up -d`")
    # The newest state of each container that has not exited yet, and the exits that it had at first.
    pending = {watching.key_of(each): each for each in containers}
    exit_counts = {key: each.exit_count for key, each in pending.items()}
    codes = []

    def note_exits(pods: list[core.Pod]) -> bool:
        current = {watching.key_of(each): each for each in watching.service_containers(pods, services)}
        for key in list(pending):
            container = pending[key] = current.get(key, pending[key])
            if key not in current or container.state == "exited" or container.exit_count > exit_counts[key]:
                del pending[key]
                codes.append(_exit_code(container))
                session.print_line(
                    f'container "{container.pod.metadata.name}" exited with status code {codes[-1]}'
                )
        return not pending

    await watching.pods_when(deployed, note_exits, seconds=None)
    if session.options.down_project:
        await take_down(session, deployed, project, (), progress_of(session))
    # Docker Compose returns the last code. A failure must not hide behind a later success.
    return next(filter(None, reversed(codes)), 0)


def _exit_code(container: ServiceContainer) -> int:
    if container.last_exit is None:
        why = describe_exit(container) if container.state == "exited" else "it has been removed"
        raise OrchestraError(f"{container.title} has no exit code: {why}")
    return container.last_exit.exitCode
