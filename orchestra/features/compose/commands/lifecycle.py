"""Implements `orchestra compose down`, which removes the deployed services."""

from collections.abc import Callable, Collection, Sequence
from dataclasses import replace
from typing import Literal

from orchestra.cli.local.progress import ProgressPrinter
from orchestra.cli.session import Session
from orchestra.client.waiting.missing_data import release_folders
from orchestra.features.compose import anonymous_volumes
from orchestra.features.compose.commands import workloads
from orchestra.features.compose.commands.control.stopping import grace_seconds_of, stop_containers
from orchestra.features.compose.commands.control.watching import send
from orchestra.features.compose.commands.facts import read_existing
from orchestra.features.compose.commands.projects import (
    DeployedProject,
    Workload,
    find_project,
    progress_of,
    services_of,
)
from orchestra.features.compose.containers import list_containers
from orchestra.features.compose.conversion.labels import DATA_LABEL, label_value
from orchestra.features.compose.conversion.plans import DownPlan, plan_down
from orchestra.features.compose.project import Project
from orchestra.features.compose.requests import annotation_patch, is_predecessor
from orchestra.objects.kinds import ApiObject
from orchestra.objects.pods.start_order import PROJECT_LABEL, SERVICE_LABEL
from orchestra.objects.volumes.folder_uses import compose_prefix
from orchestra.pb import core, storage

# Which volumes are deleted with their services.
Volumes = Literal["none", "anonymous", "all"]


async def run_down(session: Session) -> int:
    options = session.options
    deployed, project = await find_project(session, session.arguments)
    progress = progress_of(session)
    spared = await spared_services(
        deployed, project, session.arguments, removes_orphans=options.remove_orphans
    )
    # Empty means all.
    removed = session.arguments or list(project.model["services"] if project and spared else ())
    images = {}
    if options.rmi:
        from orchestra.features.compose.commands.control.image_removal import find_images, remove_images

        images = await find_images(deployed, project, removed, only_unnamed=options.rmi == "local")
    volumes: Volumes = "all" if options.volumes else "none"
    plan = await take_down(
        session,
        deployed,
        project,
        session.arguments,
        progress,
        volumes=volumes,
        spared=spared,
        is_dry_run=options.dry_run,
    )
    if options.volumes and not options.dry_run:
        await _release_bind_mounts(deployed, removed)
    if not plan.stages:
        progress.say(
            f"The project {deployed.name} has nothing to remove in the namespace {deployed.namespace}"
        )
    if spared:
        progress.say(describe_spared(spared))
    if plan.kept_claims and not session.arguments:
        progress.say(describe_kept(deployed, plan, volumes=options.volumes))
    if images:
        await remove_images(session, images, progress, is_dry_run=options.dry_run)
    return 0


async def spared_services(
    deployed: DeployedProject, project: Project | None, named: Sequence[str], *, removes_orphans: bool
) -> list[str]:
    """Returns the deployed services that `down` without names leaves: orphans, and inactive ones."""
    if project is None or named:
        return []
    pods = [services_of(each) for each in await deployed.workloads()]
    pods += [[each.service] for each in await deployed.containers() if each.is_one_off]
    # Services that share a pod are removed together.
    unused = {name for each in pods if project.model["services"].keys().isdisjoint(each) for name in each}
    return sorted(unused.intersection(project.disabled_services) if removes_orphans else unused)


def describe_spared(services: Sequence[str]) -> str:
    return (
        f"Kept the services that are orphans or in inactive profiles: {', '.join(services)}. "
        "`orchestra compose --profile '*' down --remove-orphans` removes them"
    )


async def _release_bind_mounts(deployed: DeployedProject, services: Sequence[str]) -> None:
    """Lets the next `up` of these services, or of all, start with whatever their folders then have."""
    project = label_value(deployed.name)
    prefixes = tuple(compose_prefix(project, label_value(it)) for it in services) or compose_prefix(project)
    await release_folders(
        deployed.client,
        deployed.namespace,
        lambda records: [each for each in records if any(use.startswith(prefixes) for use in each.uses)],
    )


async def take_down(
    session: Session,
    deployed: DeployedProject,
    project: Project | None,
    services: Sequence[str],
    progress: ProgressPrinter,
    *,
    volumes: Volumes = "none",
    spared: Collection[str] = (),
    keeps_one_offs: bool = False,
    is_dry_run: bool = False,
) -> DownPlan:
    """Removes these services or all, and prints the progress. Raises: OrchestraError."""
    grace_seconds = grace_seconds_of(session)
    plan = await plan_removal(
        deployed,
        services,
        volumes=volumes != "none",
        project=project,
        spared=spared,
        keeps_one_offs=keeps_one_offs,
    )
    if volumes == "anonymous":
        stages = [
            [
                obj
                for obj in stage
                if DATA_LABEL not in obj.metadata.labels or anonymous_volumes.is_anonymous(obj)
            ]
            for stage in plan.stages
        ]
        plan = replace(plan, stages=stages)
    suffix = " (dry run)" if is_dry_run else ""

    def report(obj: ApiObject) -> None:
        if isinstance(obj, Workload):
            progress.say(f"Service {', '.join(services_of(obj))}  Removed{suffix}")
        elif isinstance(obj, storage.PersistentVolumeClaim):
            progress.say(f"Volume {obj.metadata.name}  Removed{suffix}")
        elif isinstance(obj, core.Pod) and not is_predecessor(obj):
            progress.say(f"Container {obj.metadata.name}  Removed{suffix}")

    await remove(deployed, plan, report, progress, grace_seconds, is_dry_run=is_dry_run)
    return plan


async def plan_removal(
    deployed: DeployedProject,
    services: Sequence[str],
    *,
    volumes: bool,
    project: Project | None = None,
    spared: Collection[str] = (),
    keeps_one_offs: bool = False,
) -> DownPlan:
    """Returns the plan of `plan_down`, after a first stage with the pods that no workload owns."""
    existing = await read_existing(deployed)
    label = label_value(deployed.name)
    pods = [
        obj
        for obj in existing
        if isinstance(obj, core.Pod) and obj.metadata.labels.get(PROJECT_LABEL) == label
    ]
    labels = set(map(label_value, services))
    spared_labels = set(map(label_value, spared))
    pods = [pod for pod in pods if pod.metadata.labels.get(SERVICE_LABEL) not in spared_labels]
    ownerless = [
        pod
        for pod in filter(is_predecessor, pods)
        if not services or pod.metadata.labels.get(SERVICE_LABEL) in labels
    ]
    if not keeps_one_offs:
        one_offs = (each for each in list_containers(pods) if each.is_one_off and each.service not in spared)
        ownerless += [each.pod for each in one_offs if not services or each.service in services]
    uids = {pod.metadata.uid for pod in ownerless}
    existing = [obj for obj in existing if obj.metadata.uid not in uids]
    plan = plan_down(
        deployed.name,
        deployed.namespace,
        existing,
        services=services,
        volumes=volumes,
        project=project,
        spared=spared_labels,
    )
    return replace(plan, stages=[ownerless, *plan.stages]) if ownerless else plan


async def remove(
    deployed: DeployedProject,
    plan: DownPlan,
    report: Callable[[ApiObject], None],
    progress: ProgressPrinter,
    grace_seconds: int | None,
    *,
    is_dry_run: bool,
) -> None:
    """Carries a plan out, and reports each object once it and its pods are deleted."""
    await workloads.check_keeps_data(deployed, [obj for stage in plan.stages for obj in stage])
    remaining: list[ApiObject] = []
    for stage in plan.stages:
        stopping = [name for obj in stage if isinstance(obj, Workload) for name in services_of(obj)]
        if not is_dry_run:
            if stopping:
                progress.show(f"Stopping {', '.join(stopping)}")
            try:
                if stopping and grace_seconds is not None:
                    # A deletion cannot kill at once, and the controller's deletion sets the longest period.
                    await stop_containers(deployed, await deployed.pods(), stopping, grace_seconds)
                remaining += await workloads.delete_with_pods(deployed, stage, grace_seconds)
            finally:
                progress.clear()
        for obj in stage:
            report(obj)
    await workloads.wait_until_gone(deployed, remaining)
    if not is_dry_run:
        await _detach_anonymous_volumes(deployed, plan, progress)


async def _detach_anonymous_volumes(
    deployed: DeployedProject, plan: DownPlan, progress: ProgressPrinter
) -> None:
    removed = [obj for stage in plan.stages for obj in stage if isinstance(obj, Workload)]
    services = [name for workload in removed for name in services_of(workload)]
    claims = anonymous_volumes.claims_of(deployed.name, services, plan.kept_claims) if services else []
    left = list(filter(anonymous_volumes.is_left_by_down, claims))
    await send(
        deployed, (p for each in left for p in annotation_patch(each, anonymous_volumes.detachment(each)))
    )
    for claim in left:
        progress.say(f"Volume {claim.metadata.name}  Kept, but it is anonymous: `up` will create a new one")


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
