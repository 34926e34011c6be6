"""The checks of disks, volumes and backups."""

import asyncio
from collections import defaultdict
from collections.abc import AsyncIterator, Iterator, Sequence
from dataclasses import replace
from typing import Final

from orchestra.aio.time_slicing import yield_if_due
from orchestra.base.units import NS_PER_SECOND
from orchestra.features.diagnosis.control import disks
from orchestra.features.diagnosis.control.check import CheckContext, check
from orchestra.features.diagnosis.control.disks import Space
from orchestra.features.diagnosis.control.permissions import MEMBERS_RIGHT
from orchestra.features.diagnosis.model.volumes import claim_name, mirror_setup_problems, volume_problems
from orchestra.informers.folder_caches import FolderCaches
from orchestra.informers.volume_caches import VolumeCaches
from orchestra.objects import volumes
from orchestra.objects.kinds import NODE, PERSISTENT_VOLUME, PERSISTENT_VOLUME_CLAIM, POD, STORAGE_CLASS
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.problems.problem import Problem, Severity
from orchestra.objects.workloads.applications import ObjectName, application_of_pod
from orchestra.pb import storage

# A claim that is deleted together with its workload or its namespace may be deleted before their pods are.
_DELETION_GRACE_SECONDS: Final = 5
_INCOMPLETE_ON_NODE: Final = "backups/incomplete/"


def _with_users(cluster: CheckContext, problem: Problem) -> Problem:
    """Adds the pods that use a problem's claim, and the applications of all pods that it affects."""
    find = cluster.informers.find
    pods = list(filter(None, (find(POD, each.namespace, each.name) for each in problem.affects)))
    claim = problem.subject
    if claim is not None and claim.kind == PERSISTENT_VOLUME_CLAIM.kind:
        pods += VolumeCaches(cluster.informers).pods_using(f"{claim.namespace}/{claim.name}")
    applications = (application_of_pod(pod, find) for pod in pods)
    return replace(problem, affects=frozenset((*map(ObjectName.of, pods), *applications)))


def _disks_of(cluster: CheckContext, node: str) -> Iterator[tuple[str, Space]]:
    """Yields the folders of a node's StorageClasses, and "" for its agent's data directory."""
    if cluster.hub.session(node) is None:
        return
    usage = cluster.hub.usage(node)
    if usage is not None and usage.HasField("disk_used_bytes"):
        yield "", Space(usage.disk_used_bytes, usage.disk_free_bytes)
    for folder, (size, free) in cluster.hub.resources.folder_sizes(node).items():
        yield folder or "/", Space(size - free, free)


async def _claimed_volumes(cluster: CheckContext) -> dict[str, list[storage.PersistentVolume]]:
    """Returns the provisioned volumes by their nodes."""
    by_node = defaultdict(list)
    async for volume in cluster.informers.of(PERSISTENT_VOLUME).iterate():
        if volumes.node_of(volume) and claim_name(volume):
            by_node[volumes.node_of(volume)].append(volume)
    return by_node


async def _measure(
    cluster: CheckContext, node: str, wanted: Sequence[storage.PersistentVolume]
) -> dict[ObjectName, Space]:
    """Returns the space of those claims that the node's agent has measured."""
    claims = {each.metadata.name: claim for each in wanted if (claim := claim_name(each))}
    session = cluster.hub.session(node)
    report = await cluster.hub.usage_queries.ask_volumes(session, claims) if session and claims else None
    if report is None:
        return {}
    measured = (each for each in report.volumes if each.name in claims)
    return {claims[each.name]: Space(each.used_bytes, each.available_bytes) for each in measured}


def _class_folder(volume: storage.PersistentVolume) -> str:
    """Returns the folder as in `_disks_of`."""
    home = volumes.home_of(volume)
    return (home.rpartition("/")[0] or "/") if home.startswith("/") else ""


def _has_disk_pressure(cluster: CheckContext, name: str) -> bool:
    node = cluster.informers.find(NODE, "", name)
    conditions = node.status.conditions if node else ()
    return any((each.type, each.status) == ("DiskPressure", "True") for each in conditions)


@check("the nodes' disks", rest_seconds=2)
async def disk_space(cluster: CheckContext) -> AsyncIterator[Problem]:
    filling = []
    for node in sorted(cluster.informers.of(NODE).names()):
        await yield_if_due(for_response=True)
        for folder, space in _disks_of(cluster, node):
            has_pressure = not folder and _has_disk_pressure(cluster, node)
            if space.severity or has_pressure:
                filling.append((node, folder, space, has_pressure))
            elif space.severity is Severity.NONE:
                yield disks.disk_problem(node, folder, space, {})
    by_node = await _claimed_volumes(cluster) if filling else {}

    async def problems_of(node: str, folder: str, space: Space, has_pressure: bool) -> list[Problem]:
        stored = [each for each in by_node.get(node, ()) if _class_folder(each) == folder]
        used = {claim: each.used_bytes for claim, each in (await _measure(cluster, node, stored)).items()}
        disk = disks.disk_problem(node, folder, space, used, has_pressure=has_pressure)
        if space.severity is not Severity.PROBLEM:
            return [disk]
        # A mirrored volume has reserved its space.
        claims = filter(None, (claim_name(each) for each in stored if not volumes.is_mirrored(each)))
        return [disk, *(disks.claim_on_full_disk(claim, used.get(claim), disk) for claim in claims)]

    for problems in await asyncio.gather(*(problems_of(*each) for each in filling)):
        for problem in problems:
            yield _with_users(cluster, problem)


def _has_own_size(volume: storage.PersistentVolume) -> bool:
    return volumes.is_mirrored(volume) or volume.metadata.annotations.get(volumes.QUOTA) == "enforced"


@check("the volumes' space", PERSISTENT_VOLUME_CLAIM, rest_seconds=30)
async def volume_space(cluster: CheckContext) -> AsyncIterator[Problem]:
    by_node = await _claimed_volumes(cluster)
    requests = (_measure(cluster, node, list(filter(_has_own_size, own))) for node, own in by_node.items())
    for spaces in await asyncio.gather(*requests):
        for claim, space in spaces.items():
            if space.severity is not None:
                yield _with_users(cluster, disks.filling_volume(claim, space, space.severity))


@check("the workloads' data", POD)
async def data(cluster: CheckContext) -> AsyncIterator[Problem]:
    caches = FolderCaches(cluster.informers)
    erasures = caches.erasure_problems((cluster.now - _DELETION_GRACE_SECONDS) * NS_PER_SECOND)
    for problem in (*erasures, *caches.missing_data_problems()):
        yield _with_users(cluster, problem)


@check("the volumes", PERSISTENT_VOLUME)
async def copies(cluster: CheckContext) -> AsyncIterator[Problem]:
    nodes = set(cluster.informers.of(NODE).names())
    async for volume in cluster.informers.of(PERSISTENT_VOLUME).iterate():
        for problem in volume_problems(volume, has_node=volumes.node_of(volume) in nodes):
            yield _with_users(cluster, problem)


@check("the setup of mirrored volumes", NODE, PERSISTENT_VOLUME)
async def mirrors(cluster: CheckContext) -> AsyncIterator[Problem]:
    informers = cluster.informers
    names = {it.metadata.name for it in informers.of(STORAGE_CLASS).list() if volumes.is_mirrored_class(it)}
    async for claim in informers.of(PERSISTENT_VOLUME_CLAIM).iterate():
        if volumes.storage_class_name_of(claim) in names:
            for problem in mirror_setup_problems(informers.of(NODE).list(), len(cluster.masters.members())):
                yield problem
            return


@check("the backups", MEMBERS_RIGHT, POD, PERSISTENT_VOLUME)
async def backups(cluster: CheckContext) -> AsyncIterator[Problem]:
    report = await cluster.masters.backups()
    cluster.backup_time = report.last_time if report.destination and not report.is_paused else None
    for each in report.problems:
        node = cluster.informers.find(NODE, "", each.id.removeprefix(_INCOMPLETE_ON_NODE))
        yield Problem(
            each.id,
            Severity.WARNING if each.is_warning else Severity.PROBLEM,
            each.text,
            each.remedy,
            caused_by="" if node is None or is_ready(node) else f"node/{node.metadata.name}",
        )
