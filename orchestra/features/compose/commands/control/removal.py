"""Implements `orchestra compose rm`, which removes the services whose containers do not run."""

import sys

from orchestra.aio.waiting import in_daemon_thread
from orchestra.cli.session import Session
from orchestra.features.compose import requests
from orchestra.features.compose.commands import workloads
from orchestra.features.compose.commands.control import watching
from orchestra.features.compose.commands.control.stopping import stop_services
from orchestra.features.compose.commands.lifecycle import Volumes, take_down
from orchestra.features.compose.commands.projects import (
    Workload,
    find_project,
    is_stopped,
    progress_of,
    services_of,
)


async def run_rm(session: Session) -> int:
    options = session.options
    deployed, project = await find_project(session, session.arguments)
    services = session.arguments or list(project.model["services"] if project else ())
    progress = progress_of(session)
    if options.stop:
        await stop_services(deployed, services, progress, None)
    snapshot = await watching.read_snapshot(deployed)
    removed = []
    for workload in snapshot.workloads(services):
        members = services_of(workload)
        named = [name for name in members if not services or name in services]
        if _is_idle(workload, members, snapshot) and named == members:
            removed += members
        elif idle := [name for name in named if _is_idle(workload, [name], snapshot)]:
            others = ", ".join(name for name in members if name not in idle)
            session.warn(f"warning: {', '.join(idle)} can only be removed together with {others}, in its pod")
    if not removed:
        progress.say("No stopped containers")
        return 0
    titles = [each.title for each in snapshot.containers(removed)] or removed
    session.print_line(f"Going to remove {', '.join(titles)}")
    if options.force or await _is_confirmed(session):
        volumes: Volumes = "anonymous" if options.volumes else "none"
        await take_down(session, deployed, project, removed, progress, volumes=volumes, keeps_one_offs=True)
    return 0


def _is_idle(workload: Workload, services: list[str], snapshot: watching.Snapshot) -> bool:
    """Whether the containers of these services do not run, and are not about to."""
    if is_stopped(workload) or workloads.is_finished(workload):
        return True
    is_held = set(requests.stopped_containers(workload)).issuperset(
        requests.container_names(workload, services)
    )
    states = {each.state for each in snapshot.containers(services)}
    return states <= {"exited", "created"} if is_held else states == {"exited"}


async def _is_confirmed(session: Session) -> bool:
    print("Are you sure? [y/N] ", end="", file=session.err, flush=True)
    answer = await in_daemon_thread(sys.stdin.readline)
    if not answer:
        session.warn("\nNothing was removed. --force removes without asking")
    return answer.strip().lower() in ("y", "yes")
