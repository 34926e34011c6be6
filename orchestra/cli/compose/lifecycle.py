"""Implements `orchestra compose down`, `stop`, `start` and `restart`, which act on the deployed services."""

import asyncio
import os
from collections.abc import Callable, Collection, Sequence
from dataclasses import replace
from typing import Final

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.cli.compose import workloads
from orchestra.cli.compose.facts import read_existing
from orchestra.cli.compose.projects import DeployedProject, Workload, find_project, progress_of, services_of
from orchestra.cli.compose.startup import Expectations, dependencies_of
from orchestra.cli.compose.waiting import wait_for_services
from orchestra.cli.local.progress import ProgressPrinter
from orchestra.cli.session import Session
from orchestra.compose.containers import ServiceContainer, list_containers
from orchestra.compose.conversion import DownPlan, plan_down
from orchestra.compose.project import Project
from orchestra.objects.kinds import POD, ApiObject, kind_of
from orchestra.objects.pods.phases import RESTART_REQUESTED
from orchestra.pb import batch, storage

# How long a restart may take beyond the container's grace period.
_RESTART_SECONDS: Final = 60
_POLL_SECONDS: Final = 0.1


def grace_seconds_of(session: Session) -> int | None:
    """Returns the value of --timeout, or None if it is not given."""
    if "timeout" not in session.given_flags:
        return None
    if session.options.timeout < 0:
        raise UsageError("--timeout may not be negative")
    return int(session.options.timeout)


async def run_down(session: Session) -> int:
    options = session.options
    deployed, project = await find_project(session, session.arguments)
    progress = progress_of(session)
    plan = await plan_removal(deployed, session.arguments, volumes=options.volumes, project=project)
    suffix = " (dry run)" if options.dry_run else ""

    def report(obj: ApiObject) -> None:
        if isinstance(obj, Workload):
            progress.say(f"Service {', '.join(services_of(obj))}  Removed{suffix}")
        elif isinstance(obj, storage.PersistentVolumeClaim):
            progress.say(f"Volume {obj.metadata.name}  Removed{suffix}")
        elif kind_of(obj) is POD:
            progress.say(f"Container {obj.metadata.name}  Removed{suffix}")

    await remove(deployed, plan, report, progress, grace_seconds_of(session), is_dry_run=options.dry_run)
    if not plan.stages:
        progress.say(
            f"The project {deployed.name} has nothing to remove in the namespace {deployed.namespace}"
        )
    if plan.kept_claims and not session.arguments:
        progress.say(describe_kept(deployed, plan, volumes=options.volumes))
    return 0


async def plan_removal(
    deployed: DeployedProject, services: Sequence[str], *, volumes: bool, project: Project | None = None
) -> DownPlan:
    """Returns the plan of `plan_down`, after a first stage with the pods of `compose run`."""
    one_offs = [each.pod for each in await deployed.containers(services) if each.is_one_off]
    uids = {pod.metadata.uid for pod in one_offs}
    existing = [obj for obj in await read_existing(deployed) if obj.metadata.uid not in uids]
    plan = plan_down(
        deployed.name, deployed.namespace, existing, services=services, volumes=volumes, project=project
    )
    return replace(plan, stages=[one_offs, *plan.stages]) if one_offs else plan


async def remove(
    deployed: DeployedProject,
    plan: DownPlan,
    report: Callable[[ApiObject], None],
    progress: ProgressPrinter,
    grace_seconds: int | None,
    *,
    is_dry_run: bool,
) -> None:
    """Carries a plan out, and reports each object once it is gone."""
    for stage in plan.stages:
        stopping = [name for obj in stage if isinstance(obj, Workload) for name in services_of(obj)]
        if not is_dry_run:
            if stopping:
                progress.show(f"Stopping {', '.join(stopping)}")
            try:
                await workloads.delete(deployed, stage, grace_seconds)
            finally:
                progress.clear()
        for obj in stage:
            report(obj)


def describe_kept(deployed: DeployedProject, plan: DownPlan, *, volumes: bool) -> str:
    names = ", ".join(claim.metadata.name for claim in plan.kept_claims)
    if volumes:
        lines = [
            f"Kept, since they hold bind mounts, are external, are in use or are not in the files: {names}"
        ]
        for name, sharers in plan.shared_claims.items():
            for namespace, _, claim in (each.partition("/") for each in sharers):
                lines.append(
                    f"A project in the namespace {namespace} shares {name}. To end that: "
                    f"`orchestra delete pvc {claim} -n {namespace}`"
                )
        return "\n".join(lines)
    return f"Kept the volumes: {names}. `{deployed.command} down --volumes` deletes them"


async def run_stop(session: Session) -> int:
    deployed, _ = await find_project(session, session.arguments)
    await stop_services(deployed, session.arguments, progress_of(session), grace_seconds_of(session))
    return 0


async def stop_services(
    deployed: DeployedProject, services: Collection[str], progress: ProgressPrinter, grace_seconds: int | None
) -> None:
    """Stops these services or all, each before those that it depends on."""
    found = await deployed.workloads(services)
    active = [each for each in found if not workloads.is_finished(each)]
    for stage in plan_down(deployed.name, deployed.namespace, active).stages:
        stopping = [obj for obj in stage if isinstance(obj, Workload)]
        names = [name for each in stopping for name in services_of(each)]
        progress.show(f"Stopping {', '.join(names)}")
        try:
            await workloads.stop(deployed, stopping, grace_seconds)
        finally:
            progress.clear()
        for name in names:
            progress.say(f"Service {name}  Stopped")


async def run_start(session: Session) -> int:
    options = session.options
    deployed, project = await find_project(session, session.arguments)
    named = await _deployed_workloads(deployed, project, session.arguments)
    all_workloads = {each.metadata.name: each for each in await deployed.workloads()}
    selected = list(named)
    for workload in selected:
        needed = (all_workloads.get(each.name) for each in dependencies_of(workload.spec.template))
        names = {each.metadata.name for each in selected}
        # A dependency that has succeeded need not run again, but one that has failed does.
        selected += [
            each
            for each in needed
            if each and each.metadata.name not in names and not workloads.has_succeeded(each)
        ]
    await _start(deployed, selected)
    await wait_for_services(
        deployed,
        [name for each in selected for name in services_of(each)],
        Expectations(needs_health=options.wait),
        progress_of(session),
        timeout_seconds=options.wait_timeout,
        ignores_dependencies=True,
    )
    return 0


async def _deployed_workloads(
    deployed: DeployedProject, project: Project | None, services: Sequence[str]
) -> list[Workload]:
    """Returns the workloads of these services, or of the enabled ones. Raises: OrchestraError."""
    # A task in an inactive profile, such as one that resets a database, must not run again unasked.
    found = await deployed.workloads(services or (project.model["services"] if project else ()))
    missing = set(services).difference(*map(services_of, found))
    if missing or not found:
        subject = f"the service {min(missing)}" if missing else f"the project {deployed.name}"
        raise OrchestraError(f"{subject} is not deployed: use `orchestra compose up -d`")
    return found


async def _start(deployed: DeployedProject, selected: Sequence[Workload]) -> None:
    # Dependencies come first, because a pod does not wait for a workload that still has zero replicas.
    stop_order = plan_down(deployed.name, deployed.namespace, selected).stages
    for workload in (obj for stage in reversed(stop_order) for obj in stage if isinstance(obj, Workload)):
        if isinstance(workload, batch.Job) and workloads.is_finished(workload):
            await workloads.run_again(deployed, workload)
        elif workloads.is_stopped(workload):
            await workloads.resume(deployed, workload)


async def run_restart(session: Session) -> int:
    deployed, project = await find_project(session, session.arguments)
    selected = await _deployed_workloads(deployed, project, session.arguments)
    services = list(session.arguments) or [name for each in selected for name in services_of(each)]
    if project is not None and not session.options.no_deps:
        services = with_restarted_dependents(project, services)
        selected = await deployed.workloads(services)
    progress = progress_of(session)
    containers = [each for each in await deployed.containers(services) if not each.is_one_off]
    await _start(deployed, selected)
    await _restart_in_place(
        deployed, [each for each in containers if each.state in ("running", "restarting")], progress
    )
    await wait_for_services(deployed, services, Expectations(), progress, ignores_dependencies=True)
    return 0


def with_restarted_dependents(project: Project, services: Sequence[str]) -> list[str]:
    """Adds the services that depend on one of these with `restart: true`."""
    found = list(services)
    for name in found:
        found += [
            other
            for other, service in project.model["services"].items()
            if other not in found
            and name in service.get("depends_on", {})
            and service["depends_on"][name].get("restart")
        ]
    return found


async def _restart_in_place(
    deployed: DeployedProject, containers: Sequence[ServiceContainer], progress: ProgressPrinter
) -> None:
    """Asks the nodes to restart containers, and waits until each has begun a new run."""
    request = os.urandom(8).hex()
    for each in containers:
        patch = {"metadata": {"annotations": {f"{RESTART_REQUESTED}.{each.spec.name}": request}}}
        await deployed.client.patch(POD, deployed.namespace, each.pod.metadata.name, patch, "merge")
    counts = {(each.pod.metadata.uid, each.spec.name): each.status.restartCount for each in containers}
    grace = max((each.pod.spec.terminationGracePeriodSeconds for each in containers), default=0)
    deadline = asyncio.get_running_loop().time() + grace + _RESTART_SECONDS
    while True:
        pending = [
            each
            for each in list_containers(await deployed.pods())
            if counts.get((each.pod.metadata.uid, each.spec.name)) == each.status.restartCount
            and each.state != "exited"
        ]
        if not pending:
            return
        progress.show(f"Restarting {', '.join(each.title for each in pending)}")
        if asyncio.get_running_loop().time() > deadline:
            progress.clear()
            raise OrchestraError(
                f"{pending[0].title} has not restarted. Its node {pending[0].pod.spec.nodeName} may be "
                "unreachable, or its agent too old: see `orchestra get nodes`"
            )
        await asyncio.sleep(_POLL_SECONDS)
