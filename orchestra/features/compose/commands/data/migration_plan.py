"""Plans the move of a project from Docker: which data is copied, to which node, and what forbids the move.

It does no I/O.
"""

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from orchestra.features.compose.commands.data.model import COPIED_FROM, DockerContainer, volume_for
from orchestra.features.compose.commands.projects import Workload
from orchestra.features.compose.conversion.binds import source_name
from orchestra.features.compose.conversion.placement import takes_new_pods
from orchestra.features.compose.conversion.plans import used_objects
from orchestra.features.compose.conversion.result import Conversion
from orchestra.features.compose.conversion.target import Target
from orchestra.features.compose.project import Project
from orchestra.objects import volumes
from orchestra.objects.pods.placement import selects_node
from orchestra.objects.volumes import LINK_PREFIX
from orchestra.objects.workloads.replica_claims import IDENTITY
from orchestra.pb import storage


class DockerState(NamedTuple):
    containers: Sequence[DockerContainer]
    volumes: Collection[str]
    # By the identity of its claim, each bind-mounted folder that exists, for a project that is not on a node.
    folders: Mapping[str, str]
    # The value for COPIED_FROM, or "" if the project has no containers.
    starts: str


class VolumeCopy(NamedTuple):
    claim: storage.PersistentVolumeClaim
    # The name of Docker's volume, or the absolute path of a bind-mounted folder.
    source: str
    # "" if no node can run the claim's pods.
    node: str

    @property
    def is_folder(self) -> bool:
        return self.claim.metadata.annotations[IDENTITY].startswith("folder:")


class MigrationPlan(NamedTuple):
    copies: Sequence[VolumeCopy]
    # The claims that an earlier run has filled, with data that Docker has not changed since.
    finished: Sequence[str]
    errors: Sequence[str]


def bind_sources(project: Project) -> dict[str, str]:
    """Returns the path of each bind mount, by the identity that its claim would have."""
    mounts = (mount for each in project.model["services"].values() for mount in each.get("volumes", ()))
    paths = (mount.get("source", "") for mount in mounts if mount["type"] == "bind")
    return {f"folder:{source_name(project, path)}": path for path in paths}


def plan_migration(
    project: Project, target: Target, conversion: Conversion, docker: DockerState
) -> MigrationPlan:
    stored = {
        obj.metadata.name: obj
        for obj in target.existing or ()
        if isinstance(obj, storage.PersistentVolumeClaim)
    }
    copies = []
    finished = []
    occupied = []
    for claim in conversion.objects:
        if not isinstance(claim, storage.PersistentVolumeClaim) or claim.spec.volumeName.startswith(
            LINK_PREFIX
        ):
            continue
        name = claim.metadata.name
        volume, _ = volume_for(claim, project, docker.containers)
        folder = docker.folders.get(claim.metadata.annotations.get(IDENTITY, ""), "")
        source = volume if volume in docker.volumes else folder
        if not source:
            continue
        old = stored.get(name)
        copied_from = None if old is None else old.metadata.annotations.get(COPIED_FROM)
        if is_unfilled(old):
            copies.append(VolumeCopy(claim, source, node_for(claim, target, conversion)))
        elif copied_from is not None and docker.starts in ("", copied_from):
            finished.append(name)
        else:
            occupied.append(name)
    errors = _obstacles(project, docker, copies)
    if occupied:
        errors.append(
            f"the project has data here already, which Docker's would replace: {', '.join(occupied)}. "
            "If you do not need it, run `orchestra compose down`, and "
            f"`orchestra delete pvc -n {conversion.namespace} {' '.join(occupied)}`"
        )
    return MigrationPlan(copies, finished, errors)


def is_unfilled(stored: storage.PersistentVolumeClaim | None) -> bool:
    """Whether a claim has no data yet, and waits for no restore."""
    if stored is None:
        return True
    if volumes.why_awaits_data(stored):
        return volumes.FIRST_COPY in stored.metadata.annotations
    return not stored.spec.volumeName


def _obstacles(project: Project, docker: DockerState, copies: Sequence[VolumeCopy]) -> list[str]:
    errors = [
        f"no ready node can run the services that use {each.source}" for each in copies if not each.node
    ]
    sources = {each.source for each in copies}
    for container in docker.containers:
        if not container.is_running:
            continue
        if container.project != project.name:
            errors += [
                f"Docker's container {container.name} writes to {mount.volume or mount.source}, "
                "which cannot be copied meanwhile: stop it first"
                for mount in container.mounts
                if mount.is_writable and (mount.volume or mount.source) in sources
            ]
        elif container.service in project.disabled_services:
            errors.append(
                f"Docker runs the service {container.service} too: enable its profile with --profile"
            )
        elif container.service not in project.model["services"]:
            errors.append(
                f"Docker runs the service {container.service}, which the files do not define: "
                f"add its file with -f, or run `docker stop {container.name}`"
            )
    return list(dict.fromkeys(errors))


def node_for(claim: storage.PersistentVolumeClaim, target: Target, conversion: Conversion) -> str:
    """Returns the node for a claim's data, preferably this machine."""
    selected = claim.metadata.annotations.get(volumes.SELECTED_NODE)
    if selected:
        return selected
    users = [
        obj.spec.template.spec
        for obj in conversion.objects
        if isinstance(obj, Workload) and ("PersistentVolumeClaim", claim.metadata.name) in used_objects(obj)
    ]
    fit = [
        node
        for node in target.nodes
        if takes_new_pods(node) and all(selects_node(each, node) for each in users)
    ]
    names = sorted(node.metadata.name for node in fit)
    return min(names, key=lambda name: name not in target.local_nodes, default="")


def stop_order(conversion: Conversion, containers: Sequence[DockerContainer]) -> list[DockerContainer]:
    """Returns the project's containers, each before those of the services that it depends on."""
    positions = {name: index for index, name in enumerate(conversion.services)}
    own = [each for each in containers if each.project == conversion.project]
    return sorted(own, key=lambda each: (not each.is_one_off, -positions.get(each.service, len(positions))))


def way_back(project: Project, containers: Sequence[DockerContainer]) -> list[str]:
    """Returns the commands that start the project in Docker again, with its restart policies."""
    own = [each for each in containers if each.project == project.name and not each.is_one_off]
    if not own:
        return [f"docker compose -p {project.name} up -d"]
    by_policy: dict[str, list[str]] = {}
    for container in own:
        policy = project.model["services"].get(container.service, {}).get("restart", "no")
        if policy != "no":
            by_policy.setdefault(policy, []).append(container.name)
    updates = [
        f"docker update --restart={policy} {' '.join(sorted(names))}" for policy, names in by_policy.items()
    ]
    return [*sorted(updates), f"docker compose -p {project.name} start"]
